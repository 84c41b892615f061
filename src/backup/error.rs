//! The error type of backups and restores: a message for the operator, and a kind for callers.

use std::fmt::Display;

use quorate_core::model::Lineage;

/// What callers must tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// An object is missing, or does not match its hash. Other objects may replace it.
    Damaged,
    /// A request has failed, so nothing is known about what it asked for.
    Unavailable,
    /// No private key was given that decrypts the backup.
    MissingKey,
    /// No log has the requested state.
    NotCovered,
    /// The backup location belongs to another cluster.
    OtherCluster,
    /// The command line is wrong.
    Usage,
    Other,
}

/// Why a backup cannot be written, read or removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct BackupError {
    pub kind: ErrorKind,
    pub message: String,
    pub hint: Option<String>,
    /// The cluster's code for programs, if the error is the cluster's.
    pub reason: Option<Box<str>>,
    /// The states that can be restored instead, each as cluster and index. They complete the hint.
    pub alternatives: Vec<(Lineage, u64)>,
}

impl BackupError {
    /// An error of no particular kind.
    pub fn new(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Other, message: message.into(), hint: None, reason: None, alternatives: Vec::new() }
    }

    pub(crate) fn cannot(doing: &str, what: impl Display, cause: impl Display) -> Self {
        Self::new(format!("cannot {doing} {what}: {cause}"))
    }

    pub(crate) fn damaged(object: impl Display, what: impl Display) -> Self {
        Self::new(format!("{object} is damaged: {what}")).of_kind(ErrorKind::Damaged).hint(
            "`quorate backup verify` shows which backups are intact, and `quorate restore --at` restores one of them",
        )
    }

    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    pub fn of_kind(self, kind: ErrorKind) -> Self {
        Self { kind, ..self }
    }
}

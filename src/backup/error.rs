//! The one error of this crate, in words for an operator.

use std::fmt::Display;

/// Why a backup cannot be written, read or removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ArchiveError {
    /// What is wrong, and where.
    pub message: String,
    /// What to do.
    pub hint: Option<&'static str>,
}

impl ArchiveError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None }
    }

    pub(crate) fn cannot(doing: &str, what: impl Display, cause: impl Display) -> Self {
        Self::new(format!("cannot {doing} {what}: {cause}"))
    }

    pub(crate) fn hint(self, hint: &'static str) -> Self {
        Self { hint: Some(hint), ..self }
    }
}

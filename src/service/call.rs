//! `Call`, the parameters of a request besides its message: the store, the deadlines, and the freshness, schema version
//! and past time that its headers ask for.

use std::time::Instant;

use quorate_consistency::Requirement;
use quorate_convert::StalenessBound;
use quorate_core::model::{Language, Revision, SchemaVersionId, StoreId, TimestampMs};

/// The parameters of a request besides its content.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    pub store: StoreId,
    /// The language of that store, which determines the valid names.
    pub language: Language,
    /// When its answer becomes useless.
    pub deadline: Instant,
    /// When a stream that answers it must have ended; `None` if it may continue as long as it is read.
    pub stream_deadline: Option<Instant>,
    /// The greatest age of the state that answers it, whatever else it asks for.
    pub staleness: StalenessBound,
    /// Whether it is a read that names no consistency, its headers ask for full consistency, or one of its zookies is from
    /// another cluster.
    pub is_full: bool,
    /// The newest revision that any of its zookies names in this cluster.
    pub at_least: Revision,
    /// Whether one of its zookies is from another Quorate cluster.
    pub has_other_cluster: bool,
    /// The store that its zookies were looked up in, and the version of that store's zookie history; `None` without zookies.
    pub zookie_version: Option<(StoreId, Revision)>,
    /// The released version of the schema that it is evaluated under; `None` for the active one.
    pub version: Option<SchemaVersionId>,
    /// What it says about the past.
    pub past: Past,
    pub store_use: StoreUse,
}

impl Call {
    /// Raises the weakest requirement to full consistency, if [`Self::is_full`].
    pub(crate) fn strengthen(self, requirement: Requirement) -> Requirement {
        let is_raised = self.is_full && requirement == Requirement::MinimizeLatency;
        if is_raised { Requirement::FullyConsistent } else { requirement }
    }
}

/// What a call needs of its store, which determines whether a store that is moving or sealed serves the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StoreUse {
    /// Evaluated permissions, or a stream from which others evaluate them.
    #[default]
    Decisions,
    /// Relationships and schemas.
    Data,
    /// Settings and history.
    Administration,
}

/// What a call says about the past. The default says nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Past {
    /// The time that stands for an exact zookie. Expirations are compared with it, too.
    pub at: Option<TimestampMs>,
    /// Whether the call says that it is about the past, with a key that may. Nobody is let in by its answer, so what
    /// protects the present, such as floors, does not apply.
    pub is_declared: bool,
}

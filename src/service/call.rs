//! The parameters of a request besides its content: its store, its deadlines, and what its headers ask of the state.

use std::time::{Duration, Instant};

use quorate_consistency::Requirement;
use quorate_convert::ExtraFreshness;
use quorate_core::model::{Error, ErrorCode, Language, SchemaVersionId, StoreId, TimestampMs};

/// The parameters of a request besides its content.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    /// The store that it is about.
    pub store: StoreId,
    /// The language of that store, which determines the valid names.
    pub language: Language,
    /// When its answer becomes useless.
    pub deadline: Instant,
    /// When a stream that answers it must have ended; `None` if it may continue as long as it is read.
    pub stream_deadline: Option<Instant>,
    /// The greatest age of the state that answers it, whatever else it asks for.
    pub staleness: StalenessBound,
    /// What it demands of a fully consistent or an exact state.
    pub extra: ExtraFreshness,
    /// The released version of the schema that it is evaluated under; `None` for the active one.
    pub version: Option<SchemaVersionId>,
    /// What it says about the past.
    pub past: Past,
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

/// What a client demands beyond the consistency of its request. It only makes an answer fresher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StalenessBound {
    /// No bound.
    #[default]
    None,
    /// No older than this.
    Within {
        /// The maximum age.
        bound: Duration,
        /// Whether the node must not ask the leader for it.
        local_only: bool,
    },
    /// At most this many log entries behind.
    Lag(u64),
    /// An invalid bound; the request is refused.
    Malformed,
}

impl StalenessBound {
    /// The bound as a requirement of its own.
    pub fn requirement(self) -> Result<Option<Requirement>, Error> {
        match self {
            Self::None => Ok(None),
            Self::Within { bound, local_only } => Ok(Some(Requirement::MaxStaleness { bound, local_only })),
            Self::Lag(entries) => Ok(Some(Requirement::MaxLag(entries))),
            Self::Malformed => {
                const MESSAGE: &str = "the limit of staleness is invalid: use either quorate-max-staleness, a number with \
                                       ms or s such as 250ms, or quorate-max-lag, a number of log entries; \
                                       quorate-local-only: true needs quorate-max-staleness";
                Err(Error::new(ErrorCode::InvalidArgument, MESSAGE))
            }
        }
    }
}

//! The command that changes a store's properties, but not its content: for example, it sets a size limit, makes the
//! store read-only, or completes a restore. The command also brings the state of a store that moves here.

use quorate_core::model::{Counter, SilenceLimit, SourceName, StoreId, StoreName, StoreUlid};
use serde::{Deserialize, Serialize};

use crate::{KeyedRequest, Outcome, SourceState, StoreStatus};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterStore {
    pub store: StoreId,
    pub change: StoreAlteration,
}

/// What is changed. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreAlteration {
    /// Gives an incomplete store its name, from when on it decides.
    Complete { name: StoreName },
    /// Replaces the limit of its relationships.
    SetLimit {
        /// `None` for no limit.
        relationships: Option<u64>,
    },
    /// Completes the count of a store that is older than counting. Has no effect a second time.
    Count {
        /// The relationships that it had when the counting began.
        earlier: i64,
    },
    /// Like `Complete`, and records the entry, so that queries about earlier states can be refused.
    CompleteCopy {
        name: StoreName,
        /// The store that this is a copy of, directly or through other copies.
        origin: StoreUlid,
    },
    /// Refuses all writes but those of a migration.
    MakeReadOnly {
        /// The name of the migration's API key.
        writer: String,
    },
    /// Ends `MakeReadOnly`, and refuses the writes of that migration.
    Promote,
    /// Replaces the state and the peer, if the store's status still has this version.
    SetState(StoreStatus),
    /// Writes state of the store's old cluster, while the store is receiving.
    Receive { request: KeyedRequest, state: MovedState },
}

/// State that a move copies beside schemas and relationships. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MovedState {
    /// Replaces the sources and the counters.
    Settings {
        sources: Vec<MovedSource>,
        /// Sorted by name.
        counters: Vec<Counter>,
        /// Whether all relationships and rows have arrived. If not, the store is left without sources.
        is_final: bool,
    },
    /// Keys of the sources' row data, each with its new value, or with `None` to delete the key.
    RowData(Vec<(Vec<u8>, Option<Vec<u8>>)>),
    /// Requests that took effect at the old cluster, and so must not take effect here.
    Requests(Vec<(KeyedRequest, Outcome)>),
}

/// A source without its rows, as the old cluster has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedSource {
    pub name: SourceName,
    pub state: SourceState,
    pub silence_limit: Option<SilenceLimit>,
}

impl StoreAlteration {
    /// The idempotent request whose only effect this is. Only the state of a move has one.
    pub fn request(&self) -> Option<&KeyedRequest> {
        if let Self::Receive { request, .. } = self { Some(request) } else { None }
    }
}

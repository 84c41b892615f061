//! The command that changes a store's properties, but not its content: for example, it sets a size limit, makes the
//! store read-only, or completes a restore.

use quorate_core::model::{StoreId, StoreName, StoreUlid};
use serde::{Deserialize, Serialize};

use crate::{FeatureLevel, StoreStatus};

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
}

impl StoreAlteration {
    /// The level that the state must have before this may be proposed.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            Self::Complete { .. } | Self::SetLimit { .. } | Self::Count { .. } => FeatureLevel::STORE_SIZES,
            Self::CompleteCopy { .. } => FeatureLevel::STORE_COPIES,
            Self::MakeReadOnly { .. } | Self::Promote => FeatureLevel::READ_ONLY_STORES,
            Self::SetState(_) => FeatureLevel::STORE_STATES,
        }
    }
}

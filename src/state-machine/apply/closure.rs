//! Stores whether the cluster is *closed*: after a restore or a recovery, it answers no queries until an operator has
//! repeated the lost revocations, and opens it. The mark is a record in the default store's key-value table, under the key `Q`.
//!
//! Invariant: only the offline creation of a cluster sets the mark. So a cluster that is open stays open, and no stream or
//! query that has begun needs to look again.

use std::sync::Arc;

use quorate_core::model::StoreId;
use quorate_storage::store::{KeyValues, StateBatch, StoreError};

use super::ClusterSettings;
use crate::{Outcome, codec};

const KEY: &[u8] = b"Q";

/// Whether a restored or recovered cluster answers queries from its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitialAccess {
    /// Needs [`FeatureLevel::CLOSED_CLUSTERS`](crate::FeatureLevel::CLOSED_CLUSTERS), since earlier versions ignore the mark.
    Closed,
    Open,
}

impl InitialAccess {
    /// Sets or removes the mark. The original of an open cluster may have been closed.
    pub fn write<B: StateBatch>(self, batch: &mut B) -> Result<(), StoreError> {
        let record = (self == Self::Closed).then(|| codec::encode(&()));
        batch.put_value(StoreId::DEFAULT, KEY, record.as_deref())
    }
}

pub(super) fn is_closed(state: &dyn KeyValues) -> Result<bool, StoreError> {
    Ok(state.stored_value(StoreId::DEFAULT, KEY)?.is_some())
}

pub(super) fn open<B: StateBatch>(batch: &mut B, settings: &mut Arc<ClusterSettings>) -> Result<Outcome, StoreError> {
    if settings.is_closed {
        batch.put_value(StoreId::DEFAULT, KEY, None)?;
        *settings = Arc::new(ClusterSettings { is_closed: false, ..ClusterSettings::clone(settings) });
    }
    Ok(Outcome::Done)
}

//! Records the periods about which a restored or recovered cluster knows nothing: the old cluster's writes after the
//! state was taken are lost. The gaps are stored in the key-value table of the default store, so later backups have
//! them too. Earlier builds ignore them.
//!
//! ```text
//! R | milliseconds    a gap, by its end
//! ```

use std::ops::ControlFlow;

use quorate_core::model::{StoreId, TimestampMs};
use quorate_state_machine::codec;
use quorate_storage::store::{KeyValues, StateBatch, StoreError};
use serde::{Deserialize, Serialize};

const PREFIX: u8 = b'R';

/// The time between a state and the founding of a cluster from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeGap {
    /// The last time that is known.
    pub after: TimestampMs,
    /// The first time that is known again.
    pub before: TimestampMs,
}

fn key(TimestampMs(millis): TimestampMs) -> Vec<u8> {
    [&[PREFIX][..], &millis.to_be_bytes()].concat()
}

impl TimeGap {
    pub(super) fn record<B: StateBatch>(self, batch: &mut B) -> Result<(), StoreError> {
        batch.put_value(StoreId::DEFAULT, &key(self.before), Some(&codec::encode(&self)))
    }

    /// The gap that `time` lies in, if there is one.
    pub fn around(key_values: &dyn KeyValues, time: TimestampMs) -> Result<Option<Self>, StoreError> {
        let mut found = Ok(None);
        key_values.kept(StoreId::DEFAULT, &key(time), &[PREFIX + 1], &mut |_, record| {
            found =
                codec::decode::<Self>(record).map(|gap| Some(gap).filter(|gap| gap.after < time && time < gap.before));
            if matches!(found, Ok(None)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        found.map_err(|error| StoreError::Corrupt { location: "times of restores", what: error.to_string() })
    }
}

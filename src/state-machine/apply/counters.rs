//! Registers and unregisters relationship counters (named filters whose matches clients can count). The state machine
//! only stores the filters, and counts nothing.

use quorate_core::model::{Counter, Revision, limits};
use quorate_storage::store::{StateBatch, StoreError};

use crate::{ChangeCounter, Outcome, Refusal};

/// Changes the counters at `at`. They stay sorted by name, so that every node finds and inserts a name at the same
/// position.
pub(super) fn change<B: StateBatch>(
    batch: &mut B,
    at: Revision,
    change: &ChangeCounter,
) -> Result<Outcome, StoreError> {
    let mut counters = batch.counters(change.store)?;
    let index = counters.binary_search_by(|counter| counter.name.cmp(&change.name));
    match (&change.filter, index) {
        (Some(_), Ok(_)) => return Ok(Outcome::Refused(Refusal::CounterExists)),
        (None, Err(_)) => return Ok(Outcome::Refused(Refusal::UnknownCounter)),
        (Some(_), Err(_)) if counters.len() >= limits::COUNTERS_PER_STORE => {
            let limit = limits::COUNTERS_PER_STORE as u64;
            return Ok(Outcome::Refused(Refusal::TooManyCounters { limit }));
        }
        (Some(filter), Err(index)) => {
            counters.insert(index, Counter { name: change.name.clone(), filter: filter.clone() });
        }
        (None, Ok(index)) => {
            counters.remove(index);
        }
    }
    batch.put_counters(change.store, at, &counters)?;
    Ok(Outcome::Done)
}

//! Finds the revision that a store had at a given time, by binary search in the store's changelog.
//!
//! The times in the changelog never decrease, except where an operator has set the log's time back (a *repair*). The
//! search begins after the last repair, and earlier times are refused. A store that was restored from a backup has only
//! a part of its data until the restore completes, so its earlier revisions are refused too.

use std::ops::ControlFlow;

use quorate_core::model::{Error, ErrorCode, Revision, StoreId, TimestampMs};
use quorate_core::mutant::Mutant;
use quorate_raft::TimeGap;
use quorate_state_machine::{RestoredStore, StoreState, StoreStatus, last_noted, log_time, timed_since};
use quorate_storage::store::{ExpiredChanges, KeyValues, StateStore, StoreCatalog, StoreError};

/// The earliest readable revision that has all changes of the store `id` and of suspensions up to `time`, and no later
/// one.
pub fn revision_at(store: &dyn StateStore, id: StoreId, time: TimestampMs) -> Result<Revision, Error> {
    let too_early = |why: &str, earliest: TimestampMs, advice: &str| {
        let asked = time.to_rfc3339();
        let earliest = earliest.to_rfc3339();
        let message = format!("the state at {asked} is not known: {why} {earliest}; {advice}");
        Error::new(ErrorCode::RevisionExpired, message).with("earliest_time", earliest)
    };
    let Some((since, began)) = timed_since(store)? else {
        return Err(Error::new(ErrorCode::WrongState, "the cluster keeps no times yet; see `quorate cluster upgrade`"));
    };
    if time < began {
        let advice = "name a later time: nothing is known from before the upgrade, or a repair of the log's time";
        return Err(too_early("the cluster has kept the times of writes only since", began, advice));
    }
    require_past(store, store, id)?;
    // A restore from before a repair may have any time, and precedes every time that can be asked for.
    let restored = restored(store, id)?.filter(|restored| restored.completed_at > since);
    if let Some(restored) = restored.filter(|restored| time < restored.time) {
        return Err(before_restore(&time.to_rfc3339(), restored));
    }
    // A gap that began before a repair may end at a wrong time.
    if let Some(gap) = TimeGap::around(store, time)?.filter(|gap| gap.after >= began) {
        return Err(lost_time(time, gap));
    }
    let oldest = store.oldest();
    let mut high = store.applied();
    let expired = match store.expired_changes(id)? {
        // A later time than the log's is from before a repair.
        ExpiredChanges::Until(last) if oldest > since && last <= log_time(store)? => Some(last),
        ExpiredChanges::Until(_) | ExpiredChanges::Unknown => None,
    };
    // Notes from before `since` may have any time. One that is earlier than all later ones ends the search, and changes nothing.
    let suspended = last_noted(store, |at, made| made < began || (at > since && (made <= time || at <= oldest)))?;
    if let Some(last) = expired.max(suspended.map(|(_, made)| made)).filter(|last| time < *last) {
        return Err(too_early("the retained history begins at", last, "ask the first backup after that time"));
    }
    // The changes up to `low` are not later than `time`, and those above `high` are.
    let mut low = oldest.max(since).max(suspended.map(|(at, _)| at).unwrap_or_default());
    low = low.max(restored.map(|restored| restored.completed_at).unwrap_or_default());
    while low < high {
        let middle = Revision::new(low.index() + (high.index() - low.index()) / 2);
        match first_change(store, id, middle, high)? {
            Some((at, made)) if made <= time => low = at,
            Some(_) | None => high = middle,
        }
    }
    Ok(low)
}

/// Whether a move or `store restore` is still filling the store.
pub fn is_incomplete_copy(catalog: &dyn StoreCatalog, state: &dyn KeyValues, id: StoreId) -> Result<bool, StoreError> {
    Ok(StoreStatus::read(state, id)?.state == StoreState::Receiving
        || catalog.store(id)?.is_some_and(|record| record.is_incomplete()))
}

/// Refuses an incomplete copy: the original never had any of the copy's states.
pub(crate) fn require_past(catalog: &dyn StoreCatalog, state: &dyn KeyValues, id: StoreId) -> Result<(), Error> {
    const MESSAGE: &str = "the store is still being restored or moved here at that time, and this incomplete copy has no \
                           past; query the original store, or a backup of the original";
    if is_incomplete_copy(catalog, state, id)? { Err(Error::new(ErrorCode::WrongState, MESSAGE)) } else { Ok(()) }
}

/// Refuses a state of a restored store from before the store was complete.
pub fn require_complete(state: &dyn KeyValues, id: StoreId, at: Revision) -> Result<(), Error> {
    match restored(state, id)?.filter(|restored| at < restored.completed_at) {
        Some(restored) => Err(before_restore(&format!("index {at}"), restored)),
        None => Ok(()),
    }
}

fn restored(state: &dyn KeyValues, id: StoreId) -> Result<Option<RestoredStore>, StoreError> {
    if Mutant::RestoredStoreAnswersEarly.is_on() {
        return Ok(None);
    }
    RestoredStore::read(state, id)
}

fn before_restore(asked: &str, restored: RestoredStore) -> Error {
    let earliest = restored.time.to_rfc3339();
    let message = format!(
        "the state at {asked} is not known: this store was restored, moved here or refilled, and its history begins at \
         {earliest} (index {}); name a later state, or query the original store in the backup",
        restored.completed_at
    );
    Error::new(ErrorCode::RevisionExpired, message).with("earliest_time", earliest)
}

fn lost_time(time: TimestampMs, gap: TimeGap) -> Error {
    let after = gap.after.to_rfc3339();
    let before = gap.before.to_rfc3339();
    let message = format!(
        "the state at {} is not known: the cluster was restored at {before} from a state of {after}, and lacks what \
         happened in between; name another time, or search the audit logs of the old cluster",
        time.to_rfc3339()
    );
    Error::new(ErrorCode::RevisionExpired, message).with("unknown_after", after).with("unknown_before", before)
}

/// The first change in `(after, through]` that has a time.
fn first_change(
    store: &dyn StateStore,
    id: StoreId,
    after: Revision,
    through: Revision,
) -> Result<Option<(Revision, TimestampMs)>, StoreError> {
    let mut found = None;
    store.changes(id, after, through, &mut |at, change| {
        found = change.time.map(|time| (at, time));
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(found)
}

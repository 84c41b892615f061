//! Applies and stores suspensions: blocks that deny one subject everything, whatever its relationships say. All are in
//! memory; each is also a record in the key-value table of the default store, which always exists.
//!
//! ```text
//! x                          the first state whose suspensions are all known
//! x | from | type \0 id      a suspension; `from` has 8 bytes, big-endian
//! ```
//!
//! A suspension that has ended is kept for as long as a revision in which it was in force can be read.

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::model::{
    ObjectRef, Revision, StoreId, Suspension, SuspensionHistory, SuspensionScope, SuspensionStart, SuspensionTerms,
    limits,
};
use quorate_storage::store::{StateBatch, StateStore, StoreError};

use super::command_context::CommandContext;
use super::suspension_actors;
use crate::{ChangeSuspensions, Outcome, Refusal, SuspensionChange, codec};

const KEY_VALUE_STORE: StoreId = StoreId::DEFAULT;
const PREFIX: u8 = b'x';
/// The last part of the limit, which only operators can use: suspensions of users who left a directory must leave room
/// for the response to an incident.
const RESERVED: usize = 1_000;

fn key(suspension: &Suspension) -> Vec<u8> {
    key_with(PREFIX, suspension)
}

pub(super) fn key_with(prefix: u8, Suspension { subject, from, .. }: &Suspension) -> Vec<u8> {
    let object_type = subject.object_type.as_str().as_bytes();
    let id = subject.object_id.as_str().as_bytes();
    [&[prefix], &from.index().to_be_bytes()[..], object_type, &[0], id].concat()
}

pub fn read<S: StateStore>(store: &S) -> Result<SuspensionHistory, StoreError> {
    let mut history = SuspensionHistory::default();
    let mut read = Ok(());
    store.kept(KEY_VALUE_STORE, &[PREFIX], &[PREFIX + 1], &mut |key, value| {
        read = match key {
            [PREFIX] => codec::decode(value).map(|first| history.complete_from = first),
            _ => codec::decode(value).map(|suspension| history.insert(suspension)),
        };
        if read.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    read.map_err(|error| StoreError::Corrupt { location: "suspensions", what: error.to_string() })?;
    Ok(history)
}

/// Suspends subjects, or ends suspensions.
pub(super) fn change<B: StateBatch>(
    batch: &mut B,
    history: &mut Arc<SuspensionHistory>,
    context: CommandContext<'_>,
    ChangeSuspensions { scope, subjects, change }: &ChangeSuspensions,
) -> Result<Outcome, StoreError> {
    let mut subjects: Vec<&ObjectRef> = subjects.iter().collect();
    if let SuspensionChange::Extend(new) = change {
        subjects.retain(|subject| !history.in_force(*scope, subject).iter().any(|old| old.terms.outlasts(new)));
    }
    let ends = |terms: &SuspensionTerms| match change {
        SuspensionChange::Suspend(new) | SuspensionChange::Extend(new) => terms.origin == new.origin,
        SuspensionChange::Resume { origin } => terms.origin == *origin,
        SuspensionChange::Expire { until } => terms.until.is_some_and(|end| end <= *until),
    };
    let ending = |subject: &ObjectRef| {
        let mut in_force = history.in_force(*scope, subject);
        in_force.retain(|suspension| !suspension.terms.is_of_primary() && ends(&suspension.terms));
        in_force
    };
    let ending: Vec<Vec<Arc<Suspension>>> = subjects.iter().copied().map(ending).collect();
    let count = ending.iter().map(Vec::len).sum::<usize>();
    let terms = match change {
        SuspensionChange::Suspend(terms) | SuspensionChange::Extend(terms) => Some(terms),
        SuspensionChange::Resume { .. } | SuspensionChange::Expire { .. } => None,
    };
    if let Some(terms) = terms {
        let limit = limits::SUSPENSIONS - if terms.origin.is_some() { RESERVED } else { 0 };
        let added = subjects.len().saturating_sub(count);
        if added > 0 && history.count_in_force() + added > limit {
            return Ok(Outcome::Refused(Refusal::TooManySuspensions { limit: limit as u64 }));
        }
    }
    let changed = Arc::make_mut(history);
    for (subject, ending) in subjects.into_iter().zip(ending) {
        for before in &ending {
            changed.remove(before);
            put(batch, changed, Suspension { to: Some(context.at), ..Suspension::clone(before) })?;
        }
        if let Some(terms) = terms {
            let start = ending.first().map_or(SuspensionStart { index: context.at, time: context.now }, |it| it.start);
            let subject = subject.clone();
            let terms = Arc::clone(terms);
            let new = Suspension { subject, scope: *scope, terms, start, from: context.at, to: None };
            suspension_actors::put(batch, context, &new)?;
            put(batch, changed, new)?;
        }
    }
    forget_ended(batch, history, Revision::ZERO)?;
    Ok(if terms.is_some() { Outcome::Done } else { Outcome::Deleted { count: count as u64, partial: false } })
}

/// Forgets the ended suspensions that hold in no state from `oldest` on. If too many ended suspensions remain, also
/// forgets those that ended first.
pub(super) fn forget_ended<B: StateBatch>(
    batch: &mut B,
    history: &mut Arc<SuspensionHistory>,
    oldest: Revision,
) -> Result<(), StoreError> {
    let before = history.complete_from;
    while let Some(first) = history.first_ended()
        && let Some(to) = first.to.filter(|to| *to <= oldest || history.count_ended() > limits::ENDED_SUSPENSIONS)
    {
        let history = Arc::make_mut(history);
        history.complete_from = to;
        delete(batch, history, &first)?;
    }
    if history.complete_from == before {
        return Ok(());
    }
    batch.put_value(KEY_VALUE_STORE, &[PREFIX], Some(&codec::encode(&history.complete_from)))
}

/// Removes the suspensions of a store that is deleted.
pub(super) fn forget<B: StateBatch>(
    batch: &mut B,
    history: &mut Arc<SuspensionHistory>,
    store: StoreId,
) -> Result<(), StoreError> {
    let mut gone: Vec<Arc<Suspension>> = history.of_scope(SuspensionScope::Store(store)).cloned().collect();
    gone.sort_by_cached_key(|suspension| key(suspension));
    gone.iter().try_for_each(|suspension| delete(batch, Arc::make_mut(history), suspension))
}

pub(super) fn put<B: StateBatch>(
    batch: &mut B,
    history: &mut SuspensionHistory,
    new: Suspension,
) -> Result<(), StoreError> {
    batch.put_value(KEY_VALUE_STORE, &key(&new), Some(&codec::encode(&new)))?;
    history.insert(new);
    Ok(())
}

fn delete<B: StateBatch>(batch: &mut B, history: &mut SuspensionHistory, gone: &Suspension) -> Result<(), StoreError> {
    history.remove(gone);
    suspension_actors::delete(batch, gone)?;
    batch.put_value(KEY_VALUE_STORE, &key(gone), None)
}

//! Writes what a step brings to a copy. The primary has accepted all of it in this very order, so nothing is validated again.

use std::sync::Arc;

use quorate_core::model::{
    ObjectRef, Revision, Rollout, SchemaVersionId, StoreId, Suspension, SuspensionHistory, SuspensionScope,
    SuspensionStart, SuspensionTerms, TupleFilter, TupleKey, TupleUpdate, limits,
};
use quorate_storage::store::{StateBatch, StateStore, StoreError};

use super::super::command_context::CommandContext;
use super::super::{RestoredStore, history, preconditions, schema_versions, suspensions, tuples};
use crate::{CopiedRollout, DeleteStep, DeleteTuples, Outcome, Refusal, WriteTuples};

/// The relationships that one step deletes before a fill.
const CLEARED_PER_STEP: u64 = 10_000;

/// Reads the committed state, so it must be the first entry of its batch.
pub(super) fn clear<S: StateStore>(
    state: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    store: StoreId,
    after: Option<&TupleKey>,
) -> Result<Outcome, StoreError> {
    let delete = DeleteTuples {
        store,
        preconditions: Vec::new(),
        filter: TupleFilter::default(),
        limit: CLEARED_PER_STEP,
        allow_partial: true,
        metadata_json: String::new(),
        request: None,
    };
    tuples::delete_step(state, batch, context, &DeleteStep { delete, after: after.cloned() }, None)
}

pub(super) fn write_tuples<S: StateStore>(
    state: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    store: StoreId,
    updates: &[TupleUpdate],
    metadata_json: &str,
) -> Result<Outcome, StoreError> {
    let write = WriteTuples {
        store,
        schema_revision: preconditions::schema_in_force(batch, store)?.unwrap_or_default(),
        preconditions: Vec::new(),
        updates: updates.to_vec(),
        metadata_json: metadata_json.to_owned(),
        request: None,
    };
    tuples::write(state, batch, context, &write, None)
}

/// Reads the committed state, so it must be the first entry of its batch.
pub(super) fn write_schema<S: StateStore>(
    state: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    store: StoreId,
    text: &str,
) -> Result<Outcome, StoreError> {
    let active = state.view(store, state.applied())?.metadata().schema()?;
    if active.is_none_or(|active| *active.text != *text) {
        batch.put_schema(store, context.at, text)?;
        context.date_schema(batch, store)?;
        batch.put_change(store, context.at, &context.schema_change(String::new()))?;
    }
    Ok(Outcome::Done)
}

pub(super) fn set_rollout<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    wanted: Option<&CopiedRollout>,
) -> Result<Outcome, StoreError> {
    let mut releases = batch.releases(store)?.as_deref().cloned().unwrap_or_default();
    let former = releases.rollout;
    releases.rollout = wanted.map(|CopiedRollout { written_at, text, by, share }| {
        let version = SchemaVersionId::new(*written_at, text);
        let started_at = former.filter(|it| it.version == version).map_or(context.at, |it| it.started_at);
        Rollout { version, by: *by, share: *share, started_at }
    });
    if releases.rollout == former {
        return Ok(Outcome::Done);
    }
    let version_of = |rollout: Option<Rollout>| rollout.map(|it| it.version);
    let (ended, started) = (version_of(former), version_of(releases.rollout));
    if ended != started {
        releases.kept.retain(|kept| kept.released || Some(kept.id) != ended);
        if let Some((version, CopiedRollout { text, .. })) = started.zip(wanted) {
            releases.stricter_since = context.at;
            if releases.kept(version).is_none()
                && let Some(refusal) =
                    schema_versions::keep(batch, store, &mut releases, context, version, text, false)?
            {
                return Ok(Outcome::Refused(refusal));
            }
            RestoredStore::note_copied_version(batch, store, context.level, version)?;
        }
    }
    batch.put_releases(store, context.at, &releases)?;
    batch.put_change(store, context.at, &context.schema_change(String::new()))?;
    Ok(Outcome::Done)
}

/// Makes the primary's suspensions of some subjects equal to `wanted`. During a fill, a new one also replaces an earlier copy of
/// itself that lasts no longer. Such a copy has the same reason, with the mark of the primary.
pub(super) fn set_suspensions<B: StateBatch>(
    batch: &mut B,
    history: &mut Arc<SuspensionHistory>,
    context: CommandContext<'_>,
    store: StoreId,
    wanted: &[(ObjectRef, Vec<SuspensionTerms>)],
    is_fill: bool,
) -> Result<Outcome, StoreError> {
    let scope = SuspensionScope::Store(store);
    let (mut ending, mut beginning) = (Vec::new(), Vec::new());
    for (subject, all) in wanted {
        let held = history.in_force(scope, subject);
        let missing = all.iter().filter(|terms| held.iter().all(|it| *it.terms != **terms));
        let new = missing.max_by_key(|terms| (terms.until.is_none(), terms.until));
        let is_earlier_copy = |own: &SuspensionTerms| {
            new.is_some_and(|new| own.origin == new.origin && own.reason == new.reason && !own.outlasts(new))
        };
        let ends = |own: &SuspensionTerms| {
            if own.is_of_primary() { !all.contains(own) } else { is_fill && is_earlier_copy(own) }
        };
        let first = ending.len();
        ending.extend(held.iter().filter(|it| ends(&it.terms)).cloned());
        if let Some(terms) = new {
            let now = SuspensionStart { index: context.at, time: context.now };
            let start = ending.get(first).map_or(now, |replaced| replaced.start);
            let (subject, terms) = (subject.clone(), Arc::new(terms.clone()));
            beginning.push(Suspension { subject, scope, terms, start, from: context.at, to: None });
        }
    }
    let added = beginning.len().saturating_sub(ending.len());
    if added > 0 && history.count_in_force() + added > limits::SUSPENSIONS {
        return Ok(Outcome::Refused(Refusal::TooManySuspensions { limit: limits::SUSPENSIONS as u64 }));
    }
    replace(batch, history, context, &ending, beginning)?;
    Ok(Outcome::Done)
}

/// Ends the store's suspensions that have such terms.
pub(super) fn end_suspensions<B: StateBatch>(
    batch: &mut B,
    history: &mut Arc<SuspensionHistory>,
    context: CommandContext<'_>,
    store: StoreId,
    ends: impl Fn(&SuspensionTerms) -> bool,
) -> Result<(), StoreError> {
    let ending = in_force(history, store, ends);
    replace(batch, history, context, &ending, Vec::new())
}

/// Makes the primary's suspensions ordinary ones, which end at their time, or when their origin resumes the subject.
pub(super) fn release_suspensions<B: StateBatch>(
    batch: &mut B,
    history: &mut Arc<SuspensionHistory>,
    store: StoreId,
    key: &str,
) -> Result<(), StoreError> {
    for copied in in_force(history, store, SuspensionTerms::is_of_primary) {
        let changed = Arc::make_mut(history);
        changed.remove(&copied);
        let terms = Arc::new(SuspensionTerms { key: key.to_owned(), ..SuspensionTerms::clone(&copied.terms) });
        suspensions::put(batch, changed, Suspension { terms, ..Suspension::clone(&copied) })?;
    }
    Ok(())
}

/// The store's own suspensions in force that have such terms, in the same order on every node.
fn in_force(
    history: &SuspensionHistory,
    store: StoreId,
    is_wanted: impl Fn(&SuspensionTerms) -> bool,
) -> Vec<Arc<Suspension>> {
    let all = history.of_scope(SuspensionScope::Store(store));
    let mut found: Vec<_> = all.filter(|it| it.to.is_none() && is_wanted(&it.terms)).cloned().collect();
    found.sort_by(|one, other| (one.from, &one.subject).cmp(&(other.from, &other.subject)));
    found
}

fn replace<B: StateBatch>(
    batch: &mut B,
    history: &mut Arc<SuspensionHistory>,
    context: CommandContext<'_>,
    ending: &[Arc<Suspension>],
    beginning: Vec<Suspension>,
) -> Result<(), StoreError> {
    if ending.is_empty() && beginning.is_empty() {
        return Ok(());
    }
    history::note_time(batch, context)?;
    let changed = Arc::make_mut(history);
    for before in ending {
        changed.remove(before);
        suspensions::put(batch, changed, Suspension { to: Some(context.at), ..Suspension::clone(before) })?;
    }
    beginning.into_iter().try_for_each(|new| suspensions::put(batch, changed, new))?;
    suspensions::forget_ended(batch, history, Revision::ZERO)
}

//! The steps that every command passes through, in their order. Each step is a function in the file of its subject, and
//! knows the command only by its descriptor.

use std::cell::Cell;
use std::sync::Arc;

use quorate_core::model::{Revision, TimestampMs};
use quorate_storage::store::{StateStore, StoreError};

use super::cached_state::CachedState;
use super::command_context::CommandContext;
use super::{
    cluster_keys, execution, history, idempotency, intents, jobs, read_only_stores, store_sizes, stores, trail,
};
use crate::commands::descriptor::Descriptor;
use crate::entry::LogPosition;
use crate::{Applied, Command, CommandBody, KeyRefusal, Outcome, Refusal};

pub(super) fn apply_command<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    state: &mut CachedState,
    position: LogPosition,
    command: &Command,
) -> Result<Applied, StoreError> {
    let descriptor = &command.body.descriptor();
    let change = command.body.change();
    let level = state.settings.level;
    let is_first_command = state.applied.cluster_time == TimestampMs(0);
    state.applied.cluster_time = state.applied.cluster_time.max(command.proposed_at);
    let now = state.applied.cluster_time;
    let sources = Arc::clone(&state.sources);
    let author_of_job = jobs::author_of(&state.jobs, change);
    let context = CommandContext {
        at: Revision::new(position.index),
        now,
        write_time: history::keeps_write_time(store, descriptor.store, level)?.then_some(now),
        author: history::author(&command.body, level),
        op_id: command.op_id,
        level,
        term: position.term,
        is_first_command,
        sources: &sources,
        is_in_changelog: &Cell::new(false),
        growth: &Cell::new(0),
    };

    let applied = if cluster_keys::is_by_removed_key(batch, context, change)? {
        Applied::first(context.at, Outcome::Refused(Refusal::ClusterKey(KeyRefusal::AuthorRemoved)))
    } else if stores::is_unknown(store, descriptor.store, level)? {
        Applied::first(context.at, Outcome::Refused(Refusal::UnknownStore))
    } else {
        idempotency::once(batch, state, context, descriptor.keyed(), change.may_reuse_key(), |batch, state| {
            execute_if_allowed(store, batch, state, context, descriptor, change)
        })?
    };

    history::begin_at_raise(batch, context, state.settings.level)?;
    store_sizes::count(batch, context, descriptor.store, state.settings.level)?;
    // A repair has changed the time.
    let context = CommandContext { now: state.applied.cluster_time, ..context };
    let context = CommandContext { author: author_of_job.as_ref().or(context.author), ..context };
    trail::record_command(store, batch, state, context, descriptor, change, &applied)?;
    idempotency::forget(batch, &mut state.applied, context)?;
    Ok(applied)
}

/// The steps that a repeated request skips. `change` is the command without its author.
fn execute_if_allowed<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    state: &mut CachedState,
    context: CommandContext<'_>,
    descriptor: &Descriptor<'_>,
    change: &CommandBody,
) -> Result<Outcome, StoreError> {
    if descriptor.level > context.level {
        return Ok(Outcome::Refused(Refusal::WrongLevel { current: context.level }));
    }
    if let Some(id) = descriptor.store
        && let Some(refusal) = read_only_stores::refuse(batch, context, id, descriptor.exemption)?
    {
        return Ok(Outcome::Refused(refusal));
    }
    if let Some(refusal) = jobs::refuse(&state.jobs, descriptor.store, change) {
        return Ok(Outcome::Refused(refusal));
    }
    let outcome = execution::execute(store, batch, state, context, change)?;
    jobs::follow(batch, &mut state.jobs, context, (descriptor, change), &outcome)?;
    if outcome.refusal().is_none() {
        intents::record_command(batch, context, descriptor)?;
    }
    Ok(outcome)
}

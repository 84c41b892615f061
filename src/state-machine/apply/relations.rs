//! Applies the commands that set the subjects of one relation, and that move tuples between relations. Both are ordinary
//! writes otherwise. Both read the committed state, so each must be the first entry of its batch.

use std::collections::BTreeSet;

use quorate_core::model::{Tuple, TupleKey, TupleUpdate, UpdateKind};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateStore, StoreError};

use super::command_context::CommandContext;
use super::prescan::PrescanDelta;
use super::{history, intents, tuples};
use crate::{DeleteTuples, MoveTuples, Outcome, Refusal, SetTuples, WriteTuples};

pub(super) fn set<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    SetTuples { write, filter, limit }: &SetTuples,
    since: Option<&PrescanDelta<'_>>,
) -> Result<Outcome, StoreError> {
    let deletion = DeleteTuples {
        store: write.store,
        preconditions: write.preconditions.clone(),
        filter: filter.clone(),
        limit: *limit,
        allow_partial: false,
        metadata_json: String::new(),
        request: None,
    };
    let view = store.view(write.store, store.applied())?;
    let mut others = match tuples::matches(&*view, context, &deletion, since)? {
        Ok(present) => present.tuples,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    let kept: BTreeSet<&TupleKey> = write.updates.iter().map(|update| &update.tuple.key).collect();
    others.retain(|tuple| !kept.contains(&tuple.key));
    if Mutant::SetKeepsUsersets.is_on() {
        others.retain(|tuple| tuple.key.subject.relation.is_none());
    }
    let delete = |tuple: Tuple| TupleUpdate { kind: UpdateKind::Delete, tuple: Tuple::unqualified(tuple.key) };
    let updates = others.into_iter().map(delete).chain(write.updates.iter().cloned()).collect();
    let outcome = tuples::write(store, batch, context, &WriteTuples { updates, ..write.clone() }, since)?;
    if let Some(refusal) = outcome.refusal() {
        intents::record_refused_filter(batch, context, &deletion, refusal)?;
    }
    Ok(outcome)
}

pub(super) fn move_step<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    MoveTuples { planned_at, write }: &MoveTuples,
) -> Result<Outcome, StoreError> {
    if history::has_changed_since(store, batch, *planned_at, write)? && !Mutant::MoveIgnoresLaterWrites.is_on() {
        return Ok(Outcome::Refused(Refusal::ValidationOutdated));
    }
    tuples::write(store, batch, context, write, None)
}

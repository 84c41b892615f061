//! Applies the commands for OpenFGA stores, such as writes of authorization models and of tuples.

use quorate_core::model::{ModelUlid, Qualifiers, StoreId, TimestampMs, Tuple, TupleUpdate, UpdateKind};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StateStore, StoreError, metadata_of};

use super::command_context::CommandContext;
use super::intents::IdleUpdates;
use super::{preconditions, stores};
use crate::{OpenfgaChange, OpenfgaWrite, Outcome, Refusal, WriteModel};

/// Applies a change to an OpenFGA store.
pub(super) fn change<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    change: &OpenfgaChange,
) -> Result<Outcome, StoreError> {
    match change {
        OpenfgaChange::CreateStore { create, label } => stores::create(store, batch, context, create, label),
        OpenfgaChange::WriteModel(write) | OpenfgaChange::WriteModelOnce { write, .. } => {
            write_model(batch, context, write)
        }
        OpenfgaChange::ReplaceModel { write, replaces, request: _ } => {
            match preconditions::schema(batch, write.store, *replaces)? {
                Some(_) if Mutant::ReplaceAnyModel.is_on() => write_model(batch, context, write),
                Some(refusal) => Ok(Outcome::Refused(refusal)),
                None => write_model(batch, context, write),
            }
        }
        OpenfgaChange::WriteTuples(write) => write_tuples(batch, context, write, &[]),
        OpenfgaChange::WriteDated { write, times } => write_tuples(batch, context, write, times),
        OpenfgaChange::WriteAssertions { store, model, bytes } => {
            write_assertions(batch, context, *store, *model, bytes)
        }
    }
}

fn write_assertions<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    model: ModelUlid,
    bytes: &[u8],
) -> Result<Outcome, StoreError> {
    batch.put_assertions(store, context.at, model, bytes)?;
    Ok(Outcome::Done)
}

fn write_model<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    write: &WriteModel,
) -> Result<Outcome, StoreError> {
    let WriteModel { store, id, text } = write;
    if batch.has_model(*store, *id)? {
        return Ok(Outcome::Refused(Refusal::ModelExists));
    }
    batch.put_model(*store, context.at, context.at, *id, text)?;
    context.date_schema(batch, *store)?;
    batch.put_change(*store, context.at, &context.schema_change(metadata_of(context.now)))?;
    Ok(Outcome::Done)
}

/// Checks the whole write against the state before it writes anything. No tuple occurs twice in the write. The tuples
/// to write may bring their own times from an earlier system; these times are never in the future.
fn write_tuples<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    write: &OpenfgaWrite,
    times: &[Option<TimestampMs>],
) -> Result<Outcome, StoreError> {
    let OpenfgaWrite { store, latest, deletes, ignores_missing, writes, ignores_existing, request: _ } = write;
    if let Some(refusal) =
        latest.map(|latest| preconditions::schema(batch, *store, Some(latest))).transpose()?.flatten()
    {
        return Ok(Outcome::Refused(refusal));
    }
    if let Some(refusal) = context.sources.refuse(*store, write.keys()) {
        return Ok(Outcome::Refused(refusal));
    }
    let counts = |it: &Qualifiers| !it.expired(context.now);
    let mut updates = Vec::with_capacity(deletes.len() + writes.len());
    let mut idle = IdleUpdates::default();
    let mut refusal = None;
    for key in deletes {
        match batch.lookup(*store, key)?.filter(counts) {
            Some(qualifiers) => {
                let tuple = Tuple { key: key.clone(), qualifiers };
                updates.push(TupleUpdate { kind: UpdateKind::Delete, tuple });
            }
            None => {
                idle.deletions.push(key);
                refusal = refusal.or_else(|| (!ignores_missing).then(|| Refusal::TupleMissing { key: key.clone() }));
            }
        }
    }
    let first = updates.len();
    let mut own_times = Vec::new();
    for (index, tuple) in writes.iter().enumerate() {
        let key = || tuple.key.clone();
        match batch.lookup(*store, &tuple.key)?.filter(counts) {
            None => {
                updates.push(TupleUpdate { kind: UpdateKind::Touch, tuple: tuple.clone() });
                own_times.push(times.get(index).copied().flatten());
            }
            Some(_) if !ignores_existing => {
                idle.touches.push(&tuple.key);
                refusal = refusal.or_else(|| Some(Refusal::AlreadyExists { key: key() }));
            }
            Some(current) if current == tuple.qualifiers => idle.touches.push(&tuple.key),
            Some(_) => refusal = refusal.or_else(|| Some(Refusal::TupleDiffers { key: key() })),
        }
    }
    if let Some(refusal) = refusal {
        idle.record_refused(batch, context, *store)?;
        return Ok(Outcome::Refused(refusal));
    }
    idle.record(batch, context, *store)?;
    let (deleted, written) = updates.split_at(first);
    for TupleUpdate { tuple, .. } in deleted {
        context.grow(-1);
        batch.delete(*store, context.at, &tuple.key)?;
    }
    for (TupleUpdate { tuple, .. }, own) in written.iter().zip(own_times) {
        let time = own.zip(context.write_time).map(|(own, now)| own.min(now)).or(context.tuple_time());
        // It may replace one that has expired.
        context.grow(batch.lookup(*store, &tuple.key)?.is_none().into());
        batch.put_at_time(*store, context.at, tuple, time)?;
    }
    if !updates.is_empty() {
        batch.put_change(*store, context.at, &context.change(updates, metadata_of(context.now)))?;
    }
    Ok(Outcome::Done)
}

//! The node's part of `quorate store restore`: fills a new store with the *records* of another store, such as its
//! schemas and relationships. Until the restore completes it, the new store is *incomplete* and decides nothing.
//!
//! The original store had accepted these records, perhaps through another protocol, from a connector, or under an earlier
//! schema. So they are not validated like a client's write: only records that would harm a node are refused.
//!
//! Invariant: every call can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, ViewSource, Zookie};
use quorate_core::model::{
    Counter, Error, ErrorCode, IdempotencyKey, Language, ObjectRef, Revision, Rollout, SchemaVersionId, StoreId,
    StoreName, StoreRecord, StoreRef, StoreUlid, Suspension, SuspensionHistory, SuspensionScope, TimestampMs, Tuple,
    TupleUpdate, UpdateKind, limits,
};
use quorate_core::schema;
use quorate_state_machine::{
    ChangeCounter, ChangeReleases, CommandBody, DeletedCopy, DeletedStore, KeyedRequest, OpenfgaChange, OpenfgaWrite,
    Refusal, ReleaseChange, RestoredStore, StartRollout, StoreAlteration, WriteModel, WriteTuples,
};

use super::{StoreRecords, StoreService, unknown};
use crate::Call;
use crate::backend::ReadContext;

/// The most deleted copies in an answer, and the most subjects of each.
const REPORTED: usize = 100;

/// The store that a restore copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginalStore {
    pub ulid: StoreUlid,
    pub name: StoreName,
    /// Its own origin if it is a restored store, else its id.
    pub origin: StoreUlid,
}

/// A restored store that is complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedStore {
    /// A state in which the store has its name.
    pub zookie: Zookie,
    /// The suspensions that deleted copies of the original had, the newest copy first.
    pub missing: Vec<MissingSuspensions>,
}

/// The suspensions of a deleted copy that a restored store lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingSuspensions {
    /// The deleted copy, and the number of its suspensions that are missing.
    pub copy: DeletedCopy,
    /// The first of their subjects. Empty if history no longer has the copy; the suspensions may then be missing or not.
    pub subjects: Vec<ObjectRef>,
}

fn invalid(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorCode::InvalidArgument, format!("nothing was written: {why}"))
}

impl StoreService {
    /// Writes encoded [`StoreRecords`] into an incomplete store.
    pub fn fill_store<'a>(
        &'a self,
        call: Call,
        called: &'a StoreRef,
        records: Vec<u8>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let store = self.find_newest_store(called, call.deadline).await?;
            if !store.is_incomplete() {
                let message = format!("nothing was written: {called} is complete; only a new store can be filled");
                return Err(Error::new(ErrorCode::WrongState, message));
            }
            let call = Call { store: store.id, language: store.language, ..call };
            let state = self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let command = move || command(&state, store.language, &records);
            let command = self.backend.pool.run(call.deadline, command).await?;
            match self.backend.propose(call, command).await?.outcome.refusal() {
                // An earlier attempt has written these records.
                None | Some(Refusal::ModelExists | Refusal::CounterExists | Refusal::RolloutUnderWay { .. }) => Ok(()),
                Some(Refusal::UnknownStore) => Err(unknown(called)),
                Some(refusal) => Err(invalid(format_args!("the records do not fit the store: {refusal:?}"))),
            }
        })
    }

    /// Gives an incomplete store its name. Succeeds also if it has that name already.
    pub fn complete_store<'a>(
        &'a self,
        call: Call,
        called: &'a StoreRef,
        name: StoreName,
        original: Option<OriginalStore>,
    ) -> BoxFuture<'a, Result<CompletedStore, Error>> {
        Box::pin(async move {
            let StoreRecord { id, ulid, .. } = self.find_newest_store(called, call.deadline).await?;
            let views = Arc::clone(self.backend.views()?);
            let origin = original.as_ref().map_or(ulid, |original| original.origin);
            let change = StoreAlteration::CompleteCopy { name: name.clone(), origin };
            let search =
                move || original.map_or(Ok(Vec::new()), |original| missing_suspensions(&*views, &original, id));
            let missing = self.backend.pool.run(call.deadline, search).await?;
            let (store, zookie, refusal) = self.alter(call, called, change).await?;
            let completed = CompletedStore { zookie, missing };
            match refusal {
                None => Ok(completed),
                Some(Refusal::StoreExists) => {
                    let message = format!("the store stays incomplete: the name {name} is already in use");
                    Err(Error::new(ErrorCode::StoreExists, message).with("name", name))
                }
                Some(_) if store.name == name && !store.is_incomplete() => Ok(completed),
                Some(_) => Err(Error::new(ErrorCode::WrongState, format!("{called} is complete, and keeps its name"))),
            }
        })
    }

    /// The store that `store` was restored from, directly or through other copies.
    pub fn origin(&self, store: StoreId) -> Result<Option<StoreUlid>, Error> {
        let Ok(views) = self.backend.views() else { return Ok(None) };
        Ok(RestoredStore::read(views.key_values(), store)?.map(|restored| restored.origin))
    }
}

/// The command that writes the `encoded` records into the store of `state`. Parses schemas: not for network threads.
fn command(state: &ReadContext, language: Language, encoded: &[u8]) -> Result<CommandBody, Error> {
    let store = state.store;
    let schema_revision = state.validation_revision(state.view.metadata().schema_revision()?);
    let readable = |text: String| {
        schema::read(language, &text)?;
        Ok::<_, Error>(text)
    };
    let release = |change| CommandBody::from(ChangeReleases { store, change });
    Ok(match (StoreRecords::decode(encoded)?, language) {
        (StoreRecords::Schema { written_at, text }, Language::Spicedb) => {
            release(ReleaseChange::Restore { written_at, text: readable(text)?, is_active: true })
        }
        (StoreRecords::Model { id, text }, Language::Openfga) => {
            OpenfgaChange::WriteModel(WriteModel { store, id, text: readable(text)? }).into()
        }
        (StoreRecords::Assertions { model, bytes }, Language::Openfga) => {
            OpenfgaChange::WriteAssertions { store, model, bytes }.into()
        }
        (StoreRecords::Schema { .. }, Language::Openfga)
        | (StoreRecords::Model { .. } | StoreRecords::Assertions { .. }, Language::Spicedb) => {
            return Err(invalid("the records are of a store with another schema language"));
        }
        (StoreRecords::KeptSchema { written_at, text, is_released }, _) => {
            let text = readable(text)?;
            release(if is_released {
                ReleaseChange::Release { version: SchemaVersionId::new(written_at, &text), text: Some(text) }
            } else {
                ReleaseChange::Restore { written_at, text, is_active: false }
            })
        }
        (StoreRecords::Rollout(Rollout { version, by, share, .. }), _) => {
            release(ReleaseChange::StartRollout(StartRollout {
                version,
                by,
                share,
                replaces: schema_revision,
                orphan_guards: Vec::new(),
                validated_at: Revision::ZERO,
                expired_by: TimestampMs::default(),
            }))
        }
        (StoreRecords::Counter(Counter { name, filter }), _) => {
            ChangeCounter { store, name, filter: Some(filter), request: None }.into()
        }
        (StoreRecords::Relationships(page), _) => {
            let (tuples, times): (Vec<Tuple>, _) = page.into_iter().unzip();
            check_page(tuples.iter())?;
            // An attempt that arrives late must not bring back what was deleted in the complete store.
            let digest = blake3::hash(encoded);
            let key = IdempotencyKey::new(&format!("restore-{}", digest.to_hex()))?;
            let request = Some(KeyedRequest { key, digest: *digest.as_bytes() });
            match language {
                Language::Spicedb => CommandBody::WriteTuples(WriteTuples {
                    store,
                    schema_revision: schema_revision.unwrap_or_default(),
                    preconditions: Vec::new(),
                    updates: tuples.into_iter().map(|tuple| TupleUpdate { kind: UpdateKind::Touch, tuple }).collect(),
                    metadata_json: String::new(),
                    request,
                }),
                Language::Openfga => {
                    let write = OpenfgaWrite {
                        store,
                        latest: None,
                        deletes: Vec::new(),
                        ignores_missing: true,
                        writes: tuples,
                        ignores_existing: true,
                        request,
                    };
                    OpenfgaChange::WriteDated { write, times }.into()
                }
            }
        }
    })
}

/// Refuses relationships that one log entry cannot carry, or that a node cannot store.
pub(super) fn check_page<'t>(tuples: impl ExactSizeIterator<Item = &'t Tuple> + Clone) -> Result<(), Error> {
    let bytes: usize = tuples.clone().map(Tuple::text_bytes).sum();
    if tuples.len() > limits::IMPORT_ENTRY_TUPLES || bytes > limits::IMPORT_ENTRY_BYTES {
        return Err(invalid(format_args!("{} relationships of {bytes} bytes are too many for one call", tuples.len())));
    }
    let mut keys = BTreeSet::new();
    for Tuple { key, qualifiers } in tuples {
        if !keys.insert(key) {
            return Err(invalid(format_args!("`{key}` comes twice")));
        }
        if qualifiers.caveat.as_ref().is_some_and(|caveat| u16::try_from(caveat.name.len()).is_err()) {
            return Err(invalid(format_args!("the name of the caveat of `{key}` is too long")));
        }
    }
    Ok(())
}

/// The suspensions that the deleted copies of `original` had, and that the store `restored` lacks. A later store with the
/// name of the original counts as a copy: earlier feature levels record no origin. Reads a disk.
fn missing_suspensions(
    views: &dyn ViewSource,
    original: &OriginalStore,
    restored: StoreId,
) -> Result<Vec<MissingSuspensions>, Error> {
    let (state, present, now) = (views.key_values(), views.suspensions(), views.clock_time());
    let is_missing = |old: &Suspension| {
        let end = |suspension: &Suspension| suspension.terms.until.unwrap_or(TimestampMs(u64::MAX));
        let held = present.in_force(SuspensionScope::Store(restored), &old.subject);
        old.to.is_none() && end(old) > now && held.iter().all(|held| end(held) < end(old))
    };
    let mut found = BTreeMap::new();
    for copy in DeletedCopy::list(state, original.origin)? {
        found.insert(copy.ulid, MissingSuspensions { copy, subjects: Vec::new() });
    }
    for id in views.directory().deleted_stores()? {
        let mut history = SuspensionHistory::default();
        let Some(DeletedStore { record, .. }) = DeletedStore::read(state, id, &mut history)? else { continue };
        let origin = RestoredStore::read(state, id)?.map(|restored| restored.origin);
        if origin == Some(original.origin) || record.name == original.name {
            let missing = history.of_scope(SuspensionScope::Store(id)).filter(|old| is_missing(old));
            let subjects: BTreeSet<ObjectRef> = missing.map(|old| old.subject.clone()).collect();
            let copy = DeletedCopy { ulid: record.ulid, name: record.name, suspensions: subjects.len() as u64 };
            found.insert(
                record.ulid,
                MissingSuspensions { copy, subjects: subjects.into_iter().take(REPORTED).collect() },
            );
        }
    }
    // Ids are ordered by time. The original itself knows what became of the suspensions of its predecessors.
    let later = found.into_values().rev().filter(|it| it.copy.ulid > original.ulid && it.copy.suspensions > 0);
    Ok(later.take(REPORTED).collect())
}

#[cfg(test)]
mod tests;

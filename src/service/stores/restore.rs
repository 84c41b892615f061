//! The node's part of `quorate store restore`: fills a new store with the *records* of another store, such as its
//! schemas and relationships. Until the restore completes it, the new store is *incomplete* and decides nothing.
//!
//! The original store had accepted these records, perhaps through another protocol, from a connector, or under an earlier
//! schema. So they are not validated like a client's write: only records that would harm a node are refused.
//!
//! Invariant: every call can be repeated.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{
    Counter, Error, ErrorCode, IdempotencyKey, Language, Revision, Rollout, SchemaVersionId, StoreId, StoreName,
    StoreRef, StoreUlid, TimestampMs, Tuple, TupleUpdate, UpdateKind, limits,
};
use quorate_core::schema;
use quorate_state_machine::{
    ChangeCounter, ChangeReleases, CommandBody, KeyedRequest, OpenfgaChange, OpenfgaWrite, Refusal, ReleaseChange,
    RestoredStore, StartRollout, StoreAlteration, StoreState, StoreStatus, WriteModel, WriteTuples,
};

use super::deleted_copies::MissingSuspensions;
use super::{StoreRecords, StoreService, unknown};
use crate::Call;
use crate::backend::ReadContext;

/// The store that a restore copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginalStore {
    pub ulid: StoreUlid,
    /// Tells it from other stores with its id: a store keeps its id when it moves away and back.
    pub created_at: Revision,
    pub name: StoreName,
    /// Its own origin if it is a restored store, else its id.
    pub origin: StoreUlid,
    /// If the store is sealed: the other side of its move, which is empty if it has not moved.
    pub seal: Option<String>,
    /// Whether the restore goes on if the suspensions of a deleted copy are unknown.
    pub without_later_suspensions: bool,
}

/// A restored store that is complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedStore {
    /// A state in which the store has its name.
    pub zookie: Zookie,
    /// The suspensions that deleted copies of the original had, the newest copy first.
    pub missing: Vec<MissingSuspensions>,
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

    /// Gives an incomplete store its name, after the suspensions of deleted copies and the seal of `original`. Succeeds also if
    /// it has that name already.
    pub fn complete_store<'a>(
        &'a self,
        call: Call,
        called: &'a StoreRef,
        name: StoreName,
        original: Option<OriginalStore>,
    ) -> BoxFuture<'a, Result<CompletedStore, Error>> {
        Box::pin(async move {
            let copy = self.find_newest_store(called, call.deadline).await?;
            let origin = original.as_ref().map_or(copy.ulid, |original| original.origin);
            let change = StoreAlteration::CompleteCopy { name: name.clone(), origin };
            let mut missing = Vec::new();
            if let Some(original) = original {
                missing = self.inherit_suspensions(call, &copy, &original).await?;
                let status = self.status(copy.id)?;
                if let Some(peer) = original.seal.filter(|_| copy.is_incomplete() && status.state == StoreState::Open) {
                    self.set_status(call, called, StoreStatus { state: StoreState::Sealed, peer, ..status }).await?;
                }
            }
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

#[cfg(test)]
mod tests;

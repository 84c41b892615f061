//! The nodes' part of `quorate store move`: exports the state of a store that no other call shows completely, and imports that
//! state at the new cluster. These are the sources with their rows, schema versions with their ids, counters, and idempotency keys.
//!
//! Rows have no changelog. So they are exported in key ranges, each with a digest, and a later round gets only the ranges whose
//! digest has changed. The last round runs while the store is paused.
//!
//! Invariant: each export takes effect once, so a delayed import cannot replace what a later round has written.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, ViewSource};
use quorate_core::model::{
    Counter, Error, ErrorCode, IdempotencyKey, Language, Lineage, Revision, SchemaVersionId, SourceName, StoreId,
    StoreRef, limits,
};
use quorate_core::schema;
use quorate_state_machine::{
    AlterStore, ChangeReleases, CommandBody, KeyedRequest, MovedSource, MovedState, Outcome, Refusal, ReleaseChange,
    SourceRefusal, StoreAlteration, StoreState, codec, is_row_data, visit_row_data,
};
use quorate_storage::store::{ReadView, RequestPage};
use quorate_wire::quorate::v1::export_store_request::Part;
use quorate_wire::quorate::v1::{ExportStoreResponse, RowRange};
use serde::{Deserialize, Serialize};

use super::StoreService;
use crate::Call;
use crate::sources::may_have_strays;

/// The size of a new range of row data. A range is split once it has grown to twice this size.
const RANGE_BYTES: usize = 256 << 10;
/// The most bytes of keys that one log entry deletes.
const DELETED_BYTES: usize = 1 << 20;

/// The bytes between the two clusters.
#[derive(Debug, Serialize, Deserialize)]
struct Export {
    /// Random. The import's idempotency key is made of this number.
    id: u128,
    records: Records,
}

/// Variants are appended, since the two clusters may differ in version.
#[derive(Debug, Serialize, Deserialize)]
enum Records {
    Settings {
        cluster: Lineage,
        sources: Vec<MovedSource>,
        counters: Vec<Counter>,
        is_final: bool,
    },
    Schema {
        written_at: Revision,
        text: String,
        role: SchemaRole,
    },
    Requests(Vec<(KeyedRequest, Outcome)>),
    /// All row data with keys in `from..until`.
    RowData {
        from: Vec<u8>,
        until: Vec<u8>,
        entries: BTreeMap<Vec<u8>, Vec<u8>>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum SchemaRole {
    Active,
    Released,
    Candidate,
}

impl Records {
    fn exported(self) -> ExportStoreResponse {
        ExportStoreResponse {
            records: codec::encode(&Export { id: rand::random(), records: self }),
            ..Default::default()
        }
    }
}

fn invalid(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorCode::InvalidArgument, format!("nothing was written: {why}"))
}

impl StoreService {
    /// Reads one part of a store, from a state with all acknowledged writes.
    pub fn export_store<'a>(
        &'a self,
        call: Call,
        called: &'a StoreRef,
        part: Part,
    ) -> BoxFuture<'a, Result<ExportStoreResponse, Error>> {
        Box::pin(async move {
            let call = self.call_about(call, called).await?;
            let view = self.backend.read_context(call, Requirement::FullyConsistent).await?.view;
            let views = Arc::clone(self.backend.views()?);
            let export = move || match part {
                Part::Settings(settings) => export_settings(&*views, &*view, call.store, settings.is_final),
                Part::ActiveSchema(_) => export_schema(&*view, None),
                Part::KeptSchema(id) => export_schema(&*view, Some(id.parse()?)),
                Part::IdempotencyKeysAfter(index) => export_requests(&*views, call.store, Revision::new(index)),
                Part::Rows(range) => export_rows(&*views, call.store, range),
            };
            self.backend.pool.run(call.deadline, export).await
        })
    }

    /// Writes an export into a store that is receiving. Returns whether the same part must be exported and imported again.
    pub fn import_store<'a>(
        &'a self,
        call: Call,
        called: &'a StoreRef,
        records: Vec<u8>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let call = self.call_about(call, called).await?;
            self.backend.read_context(call, Requirement::FullyConsistent).await?;
            if self.status(call.store)?.state != StoreState::Receiving {
                let message = format!("nothing was written: the store {called} is not receiving a move");
                return Err(Error::new(ErrorCode::WrongState, message));
            }
            let views = Arc::clone(self.backend.views()?);
            let prepare = move || import_command(&*views, call.store, call.language, &records);
            let (command, is_partial) = self.backend.pool.run(call.deadline, prepare).await?;
            let applied = self.backend.propose(call, command).await?;
            match applied.outcome.refusal() {
                // The attempt that took effect may have been partial.
                None => Ok(is_partial || applied.repeated),
                Some(Refusal::Source(SourceRefusal::TooMany { limit })) => {
                    let message = format!("the store's sources would exceed this cluster's limit of {limit} sources");
                    Err(Error::new(ErrorCode::WrongState, message))
                }
                Some(refusal) => Err(invalid(format_args!("the records do not fit the store: {refusal:?}"))),
            }
        })
    }

    async fn call_about(&self, call: Call, called: &StoreRef) -> Result<Call, Error> {
        let store = self.find_store(called, call.deadline).await?;
        Ok(Call { store: store.id, language: store.language, ..call })
    }
}

fn export_settings(
    views: &dyn ViewSource,
    view: &dyn ReadView,
    store: StoreId,
    is_final: bool,
) -> Result<ExportStoreResponse, Error> {
    let silence_limits = views.silence_limits(store).unwrap_or_default();
    let mut sources = Vec::new();
    for (name, state) in quorate_state_machine::sources(views.key_values(), store)? {
        // The new cluster writes all relationships anew, so it could not tell these from those of rows, and would keep them.
        if may_have_strays(view, &state)? {
            let message = format!(
                "the source {name} has not finished its reconcile, so its relations may have relationships that no row gives; \
                 let its connector finish (see `quorate connect sources list`), or remove the source with --keep-relationships"
            );
            return Err(Error::new(ErrorCode::WrongState, message).with("source", name));
        }
        let silence_limit = silence_limits.iter().find(|limit| limit.source == name).cloned();
        sources.push(MovedSource { name, state, silence_limit });
    }
    let counters = view.metadata().counters()?;
    Ok(Records::Settings { cluster: views.lineage(), sources, counters, is_final }.exported())
}

/// Exports a kept version, or else the active one. A version that was retired meanwhile has no records.
fn export_schema(view: &dyn ReadView, kept: Option<SchemaVersionId>) -> Result<ExportStoreResponse, Error> {
    let metadata = view.metadata();
    let (stored, role) = match kept {
        None => (metadata.schema()?, SchemaRole::Active),
        Some(id) => {
            let releases = metadata.releases()?.unwrap_or_default();
            let Some(kept) = releases.kept(id) else { return Ok(ExportStoreResponse::default()) };
            (
                metadata.kept_schema(kept.kept_at)?,
                if kept.released { SchemaRole::Released } else { SchemaRole::Candidate },
            )
        }
    };
    let stored = stored.ok_or_else(|| Error::new(ErrorCode::SchemaNotFound, "the store has no such schema"))?;
    let written_at = kept.map_or(stored.written_at, SchemaVersionId::written_at);
    Ok(Records::Schema { written_at, text: stored.text.to_string(), role }.exported())
}

fn export_requests(views: &dyn ViewSource, store: StoreId, after: Revision) -> Result<ExportStoreResponse, Error> {
    let index =
        views.requests().ok_or_else(|| Error::new(ErrorCode::WrongState, "only a cluster's stores can move"))?;
    let RequestPage { requests, through, has_more } = index.requests_after(store, after)?;
    let mut moved = Vec::with_capacity(requests.len());
    for (key, record) in requests {
        let request = KeyedRequest { key, digest: record.digest };
        let outcome = quorate_state_machine::recall(&record, &request, record.at)?.outcome;
        // An undo names a zookie of this cluster, so the new cluster refuses its repetition anyway.
        if !matches!(outcome, Outcome::Undone { .. }) {
            moved.push((request, outcome));
        }
    }
    let exported = if moved.is_empty() { ExportStoreResponse::default() } else { Records::Requests(moved).exported() };
    Ok(ExportStoreResponse { through: through.index(), has_more, ..exported })
}

/// Exports the beginning of a range, unless the caller has the digest of all of it.
fn export_rows(views: &dyn ViewSource, store: StoreId, asked: RowRange) -> Result<ExportStoreResponse, Error> {
    let max_bytes = if asked.digest.is_empty() { RANGE_BYTES } else { 2 * RANGE_BYTES };
    let (from, mut until) = (asked.from.clone(), asked.until.clone());
    let (mut entries, mut hash, mut bytes) = (Vec::new(), blake3::Hasher::new(), 0);
    visit_row_data(views.key_values(), store, &asked.from, &asked.until, &mut |key, value| {
        if bytes >= max_bytes {
            until = key.to_vec();
            return ControlFlow::Break(());
        }
        bytes += key.len() + value.len();
        for part in [key, value] {
            hash.update(&(part.len() as u64).to_be_bytes()).update(part);
        }
        entries.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })?;
    let range = RowRange { from: from.clone(), until: until.clone(), digest: hash.finalize().as_bytes().to_vec() };
    let exported = if range == asked {
        ExportStoreResponse::default()
    } else {
        Records::RowData { from, until, entries: entries.into_iter().collect() }.exported()
    };
    Ok(ExportStoreResponse { has_more: range.until != asked.until, range: Some(range), ..exported })
}

/// The command that imports the `encoded` export, and whether the command leaves a part undone. The old cluster had accepted these
/// records, so only those are refused that would harm a node.
fn import_command(
    views: &dyn ViewSource,
    store: StoreId,
    language: Language,
    encoded: &[u8],
) -> Result<(CommandBody, bool), Error> {
    let Export { id, records } =
        codec::decode(encoded).map_err(|error| invalid(format_args!("{error}; upgrade the new cluster")))?;
    let mut is_partial = false;
    let state = match records {
        Records::Schema { written_at, text, role } => {
            schema::read(language, &text)?;
            let change = match role {
                SchemaRole::Released => {
                    ReleaseChange::Release { version: SchemaVersionId::new(written_at, &text), text: Some(text) }
                }
                SchemaRole::Active if language == Language::Openfga => return Err(invalid("a model is no schema")),
                SchemaRole::Active | SchemaRole::Candidate => {
                    ReleaseChange::Restore { written_at, text, is_active: role == SchemaRole::Active }
                }
            };
            return Ok((ChangeReleases { store, change }.into(), false));
        }
        Records::Settings { cluster, mut sources, counters, is_final } => {
            if counters.len() > limits::COUNTERS_PER_STORE || !counters.is_sorted_by(|a, b| a.name < b.name) {
                return Err(invalid("the counters are damaged"));
            }
            for MovedSource { name, state, .. } in &mut sources {
                SourceName::new(name.as_str())?;
                if state.relations.is_empty() || state.number > u64::MAX / 2 {
                    return Err(invalid(format_args!("the source {name} is damaged")));
                }
                // A source that was last opened before a restore stays due for a reconcile.
                if state.cluster_lineage == cluster {
                    state.cluster_lineage = views.lineage();
                }
            }
            MovedState::Settings { sources, counters, is_final }
        }
        Records::Requests(requests) => {
            for (request, _) in &requests {
                IdempotencyKey::new(request.key.as_str())?;
            }
            MovedState::Requests(requests)
        }
        Records::RowData { from, until, mut entries } => {
            if !entries.iter().all(|(key, value)| is_row_data(key, value)) {
                return Err(invalid("the rows are damaged"));
            }
            let (mut changes, mut deleted_bytes) = (Vec::new(), 0);
            visit_row_data(views.key_values(), store, &from, &until, &mut |key, value| {
                match entries.get(key) {
                    Some(wanted) if wanted == value => drop(entries.remove(key)),
                    Some(_) => {}
                    None => {
                        deleted_bytes += key.len();
                        changes.push((key.to_vec(), None));
                    }
                }
                if deleted_bytes < DELETED_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            is_partial = deleted_bytes >= DELETED_BYTES;
            changes.extend(entries.into_iter().map(|(key, value)| (key, Some(value))));
            MovedState::RowData(changes)
        }
    };
    let key = IdempotencyKey::new(&format!("move-{id:032x}"))?;
    let request = KeyedRequest { key, digest: *blake3::hash(encoded).as_bytes() };
    Ok((AlterStore { store, change: StoreAlteration::Receive { request, state } }.into(), is_partial))
}

#[cfg(test)]
mod tests;

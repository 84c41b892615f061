//! Reads and encodes the records that `quorate store restore` copies from a backup into a new store: schema versions,
//! OpenFGA models and their assertions, a rollout, counters, and relationships.
//!
//! Floors (minimum consistency levels) and suspensions are not among the records: a restore merges those of several
//! snapshots. Nor are the sources of connectors, since their rows have no history, and so need not match the
//! relationships of the snapshot that is copied.

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::model::{
    Counter, Error, ErrorCode, Language, ModelUlid, Revision, Rollout, SchemaVersionId, StoreRecord, TimestampMs,
    Tuple, TupleFilter, TupleKey,
};
use quorate_state_machine::codec;
use quorate_storage::store::{ReadView, StoredModel};
use serde::{Deserialize, Serialize};

/// A page of relationships ends at this number, or at [`PAGE_BYTES`].
const PAGE_TUPLES: usize = if cfg!(test) { 2 } else { 5_000 };
const PAGE_BYTES: usize = 1 << 20;

/// Records that one log entry writes. Variants are appended, since the command and the node may differ in version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreRecords {
    /// The active schema, in SpiceDB's language.
    Schema {
        /// The entry that wrote the text, which is part of the version's id.
        written_at: Revision,
        text: String,
    },
    /// An OpenFGA model. The last one is the active one.
    Model {
        id: ModelUlid,
        text: String,
    },
    Assertions {
        model: ModelUlid,
        bytes: Vec<u8>,
    },
    /// A candidate or a released version.
    KeptSchema {
        /// The entry that wrote the text, which is part of the version's id.
        written_at: Revision,
        text: String,
        /// Whether clients may name the version.
        is_released: bool,
    },
    /// The rollout of a kept version.
    Rollout(Rollout),
    Counter(Counter),
    /// Relationships. In a store for OpenFGA models, each has the time of its write.
    Relationships(Vec<(Tuple, Option<TimestampMs>)>),
}

impl StoreRecords {
    /// The bytes that `FillStore` carries.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        codec::decode(bytes).map_err(|error| {
            let message = format!("nothing was written: {error}; use the same version of `quorate` as the node");
            Error::new(ErrorCode::InvalidArgument, message)
        })
    }
}

/// Reads all records of one state of a store.
#[derive(Clone)]
pub struct StoreReader {
    pub store: StoreRecord,
    pub view: Arc<dyn ReadView>,
}

impl StoreReader {
    /// Passes the records to `send`, in the order in which they must be written. Stops at the first error. Reads a disk.
    pub fn read(&self, send: &mut dyn FnMut(StoreRecords) -> Result<(), Error>) -> Result<(), Error> {
        let metadata = self.view.metadata();
        match self.store.language {
            Language::Openfga => self.read_models(send)?,
            Language::Spicedb => {
                if let Some(schema) = metadata.schema()? {
                    send(StoreRecords::Schema { written_at: schema.written_at, text: schema.text.to_string() })?;
                }
            }
        }
        let releases = metadata.releases()?.unwrap_or_default();
        for kept in &releases.kept {
            let missing = |id: SchemaVersionId| Error::new(ErrorCode::Internal, format!("the schema {id} is missing"));
            let text = metadata.kept_schema(kept.kept_at)?.ok_or_else(|| missing(kept.id))?.text.to_string();
            send(StoreRecords::KeptSchema { written_at: kept.id.written_at(), text, is_released: kept.released })?;
        }
        if let Some(rollout) = releases.rollout {
            send(StoreRecords::Rollout(rollout))?;
        }
        for counter in metadata.counters()? {
            send(StoreRecords::Counter(counter))?;
        }
        let mut after = None;
        loop {
            let page = self.relationships_after(after.as_ref())?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = Some(last.key.clone());
            send(StoreRecords::Relationships(page))?;
        }
    }

    /// Sends the oldest model first, and holds one text at a time.
    fn read_models(&self, send: &mut dyn FnMut(StoreRecords) -> Result<(), Error>) -> Result<(), Error> {
        let models = self.view.metadata().models();
        let (mut bounds, mut before) = (Vec::new(), Revision::new(u64::MAX));
        while let Some(model) = models.list(before, 1)?.pop() {
            bounds.push(std::mem::replace(&mut before, model.schema.revision));
        }
        for before in bounds.into_iter().rev() {
            for StoredModel { id, schema } in models.list(before, 1)? {
                send(StoreRecords::Model { id, text: schema.text.to_string() })?;
                let bytes = models.assertions(id)?;
                if !bytes.is_empty() {
                    send(StoreRecords::Assertions { model: id, bytes })?;
                }
            }
        }
        Ok(())
    }

    fn relationships_after(&self, after: Option<&TupleKey>) -> Result<Vec<(Tuple, Option<TimestampMs>)>, Error> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        self.view.tuples().scan(&TupleFilter::default(), after, &mut |row| {
            bytes += row.tuple.text_bytes();
            rows.push(row);
            if rows.len() < PAGE_TUPLES && bytes < PAGE_BYTES {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        let mut page = Vec::with_capacity(rows.len());
        for row in rows {
            let time = match self.store.language {
                Language::Spicedb => None,
                Language::Openfga => {
                    self.view.metadata().write_time(&row.tuple.key, row.written_at)?.or(Some(self.store.ulid.time()))
                }
            };
            page.push((row.tuple, time));
        }
        Ok(page)
    }
}

//! Copies the parts of a moving store that pass between the clusters in their own encoding: sources with their rows, schema
//! versions, counters, and idempotency keys. Each round copies only what has changed since the round before.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_core::model::Language;
use quorate_wire::quorate::v1::export_store_request::Part;
use quorate_wire::quorate::v1::{
    ExportStoreRequest, ExportStoreResponse, ExportedSettings, ImportStoreRequest, ListSchemaVersionsRequest,
    ListSchemaVersionsResponse, RetireSchemaRequest, RowRange,
};

use crate::initial_copy::IN_FLIGHT;
use crate::retry_budget::retry;
use crate::store_restore::{PATIENCE, language_of};
use crate::store_state::StoreHandle;

/// The progress of one run.
pub(super) struct MovedStateCopy {
    source: Connection,
    target: Connection,
    store: String,
    language: Language,
    /// The index in the source's log up to which the target has the idempotency keys.
    keys_through: u64,
    /// The ranges of all rows, each with the digest of what the target has there.
    ranges: Vec<RowRange>,
}

async fn export(source: &Connection, store: &str, part: Part) -> Result<ExportStoreResponse, Failure> {
    let request = ExportStoreRequest { store: store.to_owned(), part: Some(part) };
    Ok(retry(source, PATIENCE, async |node| node.stores().export_store(request.clone()).await).await?)
}

/// Fails if a source of the store cannot move.
pub(super) async fn require_exportable(source: &StoreHandle) -> Result<(), Failure> {
    let exported = export(&source.calls, &source.store.id, Part::Settings(ExportedSettings { is_final: false })).await;
    exported.map(drop).map_err(|failure| failure.at("the store cannot move"))
}

async fn schema_versions(side: &Connection) -> Result<ListSchemaVersionsResponse, Failure> {
    let request = ListSchemaVersionsRequest { limit: 1, ..Default::default() };
    Ok(retry(side, PATIENCE, async |node| node.schema_versions().list_schema_versions(request.clone()).await).await?)
}

impl MovedStateCopy {
    /// Copies rows and idempotency keys for the first time. Fails at once if the target has no room for the sources. Afterwards no
    /// source owns a relation at the target, whatever an earlier run has left there.
    pub(super) async fn begin(source: &StoreHandle, target: &StoreHandle) -> Result<Self, Failure> {
        let mut copy = Self {
            source: source.calls.clone(),
            target: target.calls.clone(),
            store: source.store.id.clone(),
            language: language_of(&source.store),
            keys_through: 0,
            ranges: vec![RowRange { from: Vec::new(), until: vec![u8::MAX], digest: Vec::new() }],
        };
        copy.transfer(Part::Settings(ExportedSettings { is_final: false })).await?;
        copy.copy_rows().await?;
        copy.copy_keys().await?;
        Ok(copy)
    }

    pub(super) async fn catch_up(&mut self) -> Result<(), Failure> {
        self.copy_kept_schemas().await?;
        self.copy_rows().await?;
        self.copy_keys().await
    }

    /// Copies the rest. The source must be paused, and the target must have its schema and all its relationships.
    pub(super) async fn finish(&mut self) -> Result<(), Failure> {
        self.catch_up().await?;
        if self.language == Language::Spicedb {
            self.transfer(Part::ActiveSchema(true)).await?;
        }
        self.transfer(Part::Settings(ExportedSettings { is_final: true })).await.map(drop)
    }

    /// Exports a part, and imports it. Returns the export without its records.
    async fn transfer(&self, mut part: Part) -> Result<ExportStoreResponse, Failure> {
        loop {
            let mut exported = export(&self.source, &self.store, part.clone()).await?;
            if exported.records.is_empty() {
                return Ok(exported);
            }
            let request =
                ImportStoreRequest { store: self.store.clone(), records: std::mem::take(&mut exported.records) };
            let imported =
                retry(&self.target, PATIENCE, async |node| node.stores().import_store(request.clone()).await).await;
            if !imported.map_err(|error| Failure::from(error).at("the target"))?.is_partial {
                return Ok(exported);
            }
            // The target has a part of this export now, so the digest of an earlier one says nothing about the target.
            if let Part::Rows(range) = &mut part {
                range.digest.clear();
            }
        }
    }

    async fn copy_keys(&mut self) -> Result<(), Failure> {
        loop {
            let page = self.transfer(Part::IdempotencyKeysAfter(self.keys_through)).await?;
            self.keys_through = page.through;
            if !page.has_more {
                return Ok(());
            }
        }
    }

    async fn copy_rows(&mut self) -> Result<(), Failure> {
        let known = std::mem::take(&mut self.ranges);
        let ranges = stream::iter(known).map(|range| self.copy_range(range)).buffered(IN_FLIGHT).try_concat().await?;
        self.ranges = ranges;
        Ok(())
    }

    /// Returns the range with its new digest; in several parts if it has grown.
    async fn copy_range(&self, mut rest: RowRange) -> Result<Vec<RowRange>, Failure> {
        let mut copied = Vec::new();
        loop {
            let page = self.transfer(Part::Rows(rest.clone())).await?;
            let range = page.range.ok_or_else(|| Failure::new("the source's answer has no range of rows"))?;
            rest = RowRange { from: range.until.clone(), until: rest.until, digest: Vec::new() };
            copied.push(range);
            if !page.has_more {
                return Ok(copied);
            }
        }
    }

    async fn copy_kept_schemas(&self) -> Result<(), Failure> {
        let (wanted, held) = (schema_versions(&self.source).await?.kept, schema_versions(&self.target).await?.kept);
        for retired in held.iter().filter(|held| wanted.iter().all(|it| it.id != held.id)) {
            let request = RetireSchemaRequest { version: retired.id.clone() };
            self.target.write(async |node| node.schema_versions().retire_schema(request.clone()).await).await?;
        }
        for version in &wanted {
            if !held.iter().any(|it| it.id == version.id && it.released == version.released) {
                self.transfer(Part::KeptSchema(version.id.clone())).await?;
            }
        }
        Ok(())
    }
}

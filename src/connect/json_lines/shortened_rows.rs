//! Keeps track of the stored rows whose lines were too large, so that a source does not count as current while it may lack a ban.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_wire::quorate::v1::{self as wire, row_change};

use super::large_line::{MissingRelations, shorten};
use super::line::LineChange;
use super::{Session, TABLE};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::relation_effects::RelationEffects;

/// How often the connector asks whether a new schema has turned missing relationships into restrictions.
const SCHEMA_POLL_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct ShortenedRows {
    by_key: BTreeMap<String, MissingRelations>,
    /// The key of a row that may lack restrictions.
    incomplete: Option<String>,
    polled: Option<Instant>,
}

impl ShortenedRows {
    pub(super) fn has_all_restrictions(&self) -> bool {
        self.incomplete.is_none()
    }

    /// The keys of those `rows` that are shortened, or replace a shortened row.
    pub(super) fn keys_among(&self, rows: &[LineChange]) -> Vec<String> {
        let concerned = rows.iter().filter(|row| row.is_too_large || self.by_key.contains_key(&row.change.key));
        concerned.map(|row| row.change.key.clone()).collect()
    }

    fn add(&mut self, stored: impl IntoIterator<Item = wire::SourceRow>) {
        let missing = |row: wire::SourceRow| Some((row.key, serde_json::from_slice(&row.content).ok()?));
        self.by_key.extend(stored.into_iter().filter_map(missing));
    }

    pub(super) fn is_poll_due(&self) -> bool {
        !self.by_key.is_empty() && self.polled.is_none_or(|at| at.elapsed() >= SCHEMA_POLL_INTERVAL)
    }

    /// The status of the source; empty if it lacks no restriction.
    pub(super) fn trouble(&self) -> String {
        let trouble = self.incomplete.as_ref().map(|key| {
            format!("the row {key:.40} is too large, and may lack bans; the source is silent until that row is divided")
        });
        trouble.unwrap_or_default()
    }
}

impl<C: ConnectorApi> Session<'_, '_, C> {
    pub(super) async fn shorten_large_rows(&mut self, rows: &mut [LineChange]) -> Result<(), ConnectorError> {
        if !rows.iter().any(|row| row.is_too_large) {
            return Ok(());
        }
        let effects = RelationEffects::new(&self.job.mapping, &self.lease.current_effects().await?);
        for LineChange { change, is_unread, .. } in rows.iter_mut().filter(|row| row.is_too_large) {
            let Some(row_change::Change::Fails(fails)) = &mut change.change else { continue };
            let stored = self.stored_row(&change.key).await?.map(|row| row.relationships).unwrap_or_default();
            let missing = shorten(fails, &stored, &effects);
            let missing = if *is_unread { MissingRelations::Any } else { missing };
            change.content = serde_json::to_vec(&missing).expect("names are always JSON");
            (self.listener)(ConnectorEvent::Note(format!("the row {:.40} fails: {}", change.key, fails.reason)));
        }
        Ok(())
    }

    async fn stored_row(&self, key: &str) -> Result<Option<wire::SourceRow>, ConnectorError> {
        let (table, keys) = (TABLE.to_owned(), vec![key.to_owned()]);
        let request = wire::ReadSourceRowsRequest { table, keys, limit: 1, ..Default::default() };
        Ok(self.lease.rows(request).await?.rows.pop())
    }

    /// Reads back the rows that were just sent, since the cluster ignores an outdated line.
    pub(super) async fn update_shortened_rows(&mut self, keys: &[String]) -> Result<(), ConnectorError> {
        for key in keys {
            let stored = self.stored_row(key).await?;
            self.shortened.by_key.remove(key);
            self.shortened.add(stored);
        }
        if keys.is_empty() { Ok(()) } else { self.find_incomplete_row().await }
    }

    /// Reads all shortened rows from the cluster, since a rotated file lacks the earlier lines.
    pub(super) async fn read_shortened_rows(&mut self) -> Result<(), ConnectorError> {
        self.shortened.by_key.clear();
        let mut request = wire::ReadSourceRowsRequest { only_unapplied: true, ..Default::default() };
        while self.lease.counts().dead + self.lease.counts().retries > 0 {
            let page = self.lease.rows(request.clone()).await?;
            self.shortened.add(page.rows);
            if page.cursor.is_empty() {
                break;
            }
            request.cursor = page.cursor;
            self.lease.keep().await?;
        }
        self.find_incomplete_row().await
    }

    /// Compares the shortened rows with the present schema, and reports a changed result.
    pub(super) async fn find_incomplete_row(&mut self) -> Result<(), ConnectorError> {
        let effects = if self.shortened.by_key.is_empty() { Vec::new() } else { self.lease.current_effects().await? };
        self.shortened.polled = Some(Instant::now());
        let found = self.shortened.by_key.iter().find(|(_, missing)| missing.may_restrict(&effects));
        let found = found.map(|(key, _)| key.clone());
        if found == self.shortened.incomplete {
            return Ok(());
        }
        self.shortened.incomplete = found;
        if !self.shortened.has_all_restrictions() {
            (self.listener)(ConnectorEvent::Note(self.shortened.trouble()));
        }
        self.store_as(Vec::new(), wire::JobMark::Unspecified).await
    }
}

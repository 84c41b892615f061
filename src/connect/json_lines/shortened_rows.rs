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

    /// Whether storing `row` can change the shortened rows.
    pub(super) fn is_changed_by(&self, row: &LineChange) -> bool {
        row.is_too_large || self.by_key.contains_key(&row.change.key)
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
        let effects = self.lease.current_effects().await?;
        for LineChange { change, is_unread, .. } in rows.iter_mut().filter(|row| row.is_too_large) {
            let Some(row_change::Change::Fails(fails)) = &mut change.change else { continue };
            let (table, keys) = (TABLE.to_owned(), vec![change.key.clone()]);
            let stored =
                self.lease.rows(wire::ReadSourceRowsRequest { table, keys, limit: 1, ..Default::default() }).await?;
            let stored = stored.rows.into_iter().next().map(|row| row.relationships).unwrap_or_default();
            let missing = shorten(fails, &stored, &effects);
            let missing = if *is_unread { MissingRelations::Any } else { missing };
            change.content = serde_json::to_vec(&missing).expect("names are always JSON");
            (self.listener)(ConnectorEvent::Note(format!("the row {:.40} fails: {}", change.key, fails.reason)));
        }
        Ok(())
    }

    /// Reads the shortened rows from the cluster, since a line may be outdated, and a rotated file lacks the earlier lines.
    pub(super) async fn read_shortened_rows(&mut self) -> Result<(), ConnectorError> {
        self.shortened.by_key.clear();
        let mut request = wire::ReadSourceRowsRequest { only_unapplied: true, ..Default::default() };
        while self.lease.counts().dead + self.lease.counts().retries > 0 {
            let page = self.lease.rows(request.clone()).await?;
            let missing = |row: wire::SourceRow| Some((row.key, serde_json::from_slice(&row.content).ok()?));
            self.shortened.by_key.extend(page.rows.into_iter().filter_map(missing));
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

//! A row that was not seen is not a deleted row. After a reload, the sweep removes all rows that the reload did not find.
//! If the topic of bans was deleted, that would lift every ban.
//!
//! So after a [`Loss`], the connector *holds* the unseen rows whose removal can give access, and does not sweep. A held row
//! is released when a message about that row arrives. The hold ends when all are released, or when an operator confirms the
//! removal. The reconcile stays open meanwhile: a restarted connector reloads and finds the same rows, and a confirmation
//! covers this reload only.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::time::{Duration, Instant};

use quorate_core::model::may_remove_rows;
use quorate_core::mutant::Mutant;
use quorate_wire::quorate::v1 as wire;
use serde::{Deserialize, Serialize};

use super::ingest::{TopicIngester, row_digest};
use super::relation_effects::Relation;
use super::tables::{COLUMNS, Tables};
use crate::change::{Change, RowVersion, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::ingest::{Position, Source};
use crate::mapping::TableName;
use crate::row::RowKey;
use crate::row_relationships::PREFERRED_CALL_ROWS;

const CONFIRMATION_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Why a topic may lack rows that its table has. Of several losses, the first one here counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Loss {
    Truncated,
    Expired,
    Replaced,
    Missing,
    UnfinishedSnapshot,
    NotInSnapshot,
    /// The stored rows came from elsewhere.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Truncated => "has lost its last messages, as after an unclean leader election",
            Self::Expired => "has lost its beginning",
            Self::Replaced => "was deleted and created again",
            Self::Missing => "was deleted, or not created yet",
            Self::UnfinishedSnapshot => "has an unfinished snapshot",
            Self::NotInSnapshot => "has no row of Debezium's last snapshot",
            Self::Unknown => "is not the topic that the stored rows came from",
        })
    }
}

/// The losses by topic.
pub(super) type Losses = BTreeMap<String, Loss>;

pub(super) fn add_loss(losses: &mut Losses, topic: &str, loss: Loss) {
    let known = losses.entry(topic.to_owned()).or_insert(loss);
    *known = loss.min(*known);
}

/// A table and a key, as the cluster stores them.
type RowId = (String, String);

/// The unseen rows that wait for a confirmation.
pub(super) struct HeldRows {
    cause: String,
    /// The rows that only restrict, and the rows that also grant.
    restrictions: BTreeSet<RowId>,
    mixed: BTreeSet<RowId>,
    /// The other unseen rows, if they are too many to be removed without a confirmation.
    others: BTreeSet<RowId>,
    polled: Instant,
}

impl HeldRows {
    pub(super) fn contains(&self, row: &wire::SourceRow) -> bool {
        let row = (row.table.clone(), row.key.clone());
        self.restrictions.contains(&row) || self.mixed.contains(&row)
    }

    pub(super) fn release(&mut self, table: &str, key: &str) {
        let row = (table.to_owned(), key.to_owned());
        for rows in [&mut self.restrictions, &mut self.mixed, &mut self.others] {
            rows.remove(&row);
        }
    }

    fn count(&self) -> u64 {
        (self.restrictions.len() + self.mixed.len() + self.others.len()) as u64
    }

    pub(super) fn trouble(&self, source: &str) -> String {
        let held = self.restrictions.len() + self.mixed.len();
        let pending = match self.mixed.len() + self.others.len() {
            0 => String::new(),
            rows => format!(". A revocation is pending for {rows} unseen rows that may grant access"),
        };
        format!(
            "{}: {held} rows that were not seen are kept, because their removal can give access{pending}. Have Debezium \
             take a snapshot; to remove the rows that are still missing then: quorate connect sources confirm {source}",
            self.cause
        )
    }
}

/// What a reload with losses must know to find the rows to hold.
#[derive(Default)]
pub(super) struct IncompleteRead {
    /// The restricting relations that depend on a topic with a loss, each with that loss in words.
    causes: BTreeMap<Relation, String>,
    /// The digests of the rows that were sent.
    pub(super) seen: HashSet<u128>,
}

impl<C: ConnectorApi> TopicIngester<'_, C> {
    /// Prepares a reload with these losses, before its first row is stored.
    pub(super) async fn expect_losses(&mut self, losses: &Losses, tables: &Tables) -> Result<(), ConnectorError> {
        if Mutant::UnseenBansAreDeleted.is_on() {
            return Ok(());
        }
        let mut read = IncompleteRead::default();
        let mut incomplete = BTreeSet::new();
        for (topic, loss) in losses {
            let Some(table) = tables.name(topic) else { continue };
            for relation in self.source.effects.restrictions(table) {
                read.causes.entry(relation.clone()).or_insert_with(|| format!("topic {topic:.100} {loss}"));
                incomplete.extend((*loss != Loss::Unknown).then(|| relation.clone()));
            }
            // Otherwise a ban in an intact topic would be lost with the row that it looks up.
            if self.source.effects.is_looked_up_by_restriction(&table.to_string()) {
                self.learn_values(table).await?;
            }
        }
        let relation = |(object_type, relation): Relation| wire::SourceRelation { object_type, relation };
        self.lease.incomplete = incomplete.into_iter().map(relation).collect();
        self.source.incomplete = Some(read).filter(|read| !read.causes.is_empty());
        Ok(())
    }

    /// After a reload: holds the unseen rows whose removal can give access. Revocations do not wait with them, unless the
    /// sweep would ask too.
    pub(super) async fn hold_unseen(&mut self) -> Result<(), ConnectorError> {
        let Some(IncompleteRead { causes, seen }) = self.source.incomplete.take() else { return Ok(()) };
        let (restrictions, mixed, others) = Default::default();
        let mut held = HeldRows { cause: String::new(), restrictions, mixed, others, polled: Instant::now() };
        let (mut all, mut cursor) = (0, Vec::new());
        loop {
            let page = self.page("", cursor).await?;
            all += page.rows.len() as u64;
            let is_unseen =
                |row: &wire::SourceRow| row.table != COLUMNS && !seen.contains(&row_digest(&row.table, &row.key));
            for row in page.rows.into_iter().filter(is_unseen) {
                let effects = &self.source.effects;
                let rows = match effects.relations(&row).iter().find_map(|relation| causes.get(relation)) {
                    None => &mut held.others,
                    Some(cause) => {
                        held.cause.clone_from(cause);
                        if effects.of_row(&row).grants { &mut held.mixed } else { &mut held.restrictions }
                    }
                };
                rows.insert((row.table, row.key));
            }
            self.send_heartbeat().await?;
            if page.cursor.is_empty() {
                break;
            }
            cursor = page.cursor;
        }
        if held.cause.is_empty() {
            return Ok(());
        }
        // Rows that no table of a mapping can have, such as those of JSON lines, are left to the sweep. So are late rows.
        if may_remove_rows(held.others.len() as u64, all) {
            let late = &self.source.late.removals;
            let is_gone = |(table, _): &RowId| {
                TableName::parse(table).is_some_and(|name| name.to_string() == *table) && !late.contains_key(table)
            };
            let removed: Vec<RowId> = held.others.extract_if(.., is_gone).collect();
            self.lease.findings.differences += removed.len() as u64;
            self.remove_unseen(&removed).await?;
        }
        (self.listener)(ConnectorEvent::Note(held.trouble(self.source.name())));
        self.lease.findings.unconfirmed = held.count();
        self.source.held = Some(held);
        self.store(Vec::new(), self.position.clone()).await
    }

    /// Ends the hold if no row is held any more, or the removal is confirmed. The sweep then removes what is left.
    pub(super) async fn review_held(&mut self) -> Result<(), ConnectorError> {
        let Some(held) = &mut self.source.held else { return Ok(()) };
        self.lease.findings.unconfirmed = held.count();
        if !(held.restrictions.is_empty() && held.mixed.is_empty()) {
            if held.polled.elapsed() < CONFIRMATION_POLL_INTERVAL {
                return Ok(());
            }
            held.polled = Instant::now();
            if !self.lease.is_confirmed().await? {
                return Ok(());
            }
        }
        let held = self.source.held.take().into_iter().flat_map(|held| held.restrictions.into_iter().chain(held.mixed));
        // A sweep would not derive the rows again that look these rows up.
        let looked_up: Vec<RowId> =
            held.filter(|(table, _)| self.source.effects.is_looked_up_by_restriction(table)).collect();
        self.remove_unseen(&looked_up).await?;
        self.lease.findings.unconfirmed = 0;
        self.store(Vec::new(), self.position.clone()).await
    }

    /// Removes rows with the version that the sweep would give them.
    async fn remove_unseen(&mut self, rows: &[RowId]) -> Result<(), ConnectorError> {
        let version = RowVersion { commit: self.source.swept_at(&self.position), part: u64::MAX };
        let gone = |(table, key): &RowId| {
            Some((TableName::parse(table)?, RowKey::stored(key), Change { version, state: State::Gone }))
        };
        for rows in rows.chunks(PREFERRED_CALL_ROWS) {
            self.changes(rows.iter().filter_map(gone).collect(), Position::next_step).await?;
        }
        Ok(())
    }
}

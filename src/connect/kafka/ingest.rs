//! Writes the Kafka connector's batches of row changes to the cluster, each with the offsets after it.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use quorate_wire::quorate::v1 as wire;

use super::change_batches::Batch;
use super::position::TopicsPosition;
use crate::change::Change;
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::health::{Assessment, Health};
use crate::ingest::{self, Position, Source, SweepProgress};
use crate::mapping::{BoundTable, TableName};
use crate::row::RowKey;
use crate::row_relationships::{MAX_CALL_ROWS, stored};
use crate::source_lease::PositionUpdate;

/// The only writer of a topic's changes.
pub(super) type TopicIngester<'c, C> = ingest::Ingester<'c, C, Topics>;

pub(super) struct Topics {
    name: String,
    health: Health,
    linked: Vec<TableName>,
    /// The bound mappings of the tables, from the columns in their messages.
    pub(super) bound: BTreeMap<String, Arc<BoundTable>>,
    /// Whether everything before the position is stored, and not only a part of all rows.
    pub(super) is_whole: bool,
    /// The number of messages that are not stored yet.
    pub(super) behind: u64,
    /// When the last change was committed, in milliseconds since 1970.
    committed: Option<i64>,
}

impl Topics {
    pub(super) fn new(name: &str, linked: Vec<TableName>, health: Health) -> Self {
        let name = name.to_owned();
        Self { name, health, linked, bound: BTreeMap::new(), is_whole: false, behind: 0, committed: None }
    }
}

pub(super) fn time_text(position: &TopicsPosition) -> String {
    let time = i64::try_from(position.time).ok().and_then(|time| Timestamp::from_millisecond(time).ok());
    time.filter(|_| position.time > 0).map(|time| time.to_string()).unwrap_or_default()
}

impl Source for Topics {
    type Position = TopicsPosition;

    const REPEATS: bool = true;

    fn name(&self) -> &str {
        &self.name
    }

    fn mark(&self, position: &TopicsPosition) -> PositionUpdate {
        let committed_at = self.committed.map(|time| prost_types::Timestamp {
            seconds: time.div_euclid(1_000),
            nanos: i32::try_from(time.rem_euclid(1_000) * 1_000_000).expect("below a thousand million"),
        });
        let Assessment { trouble, is_reliable } = self.health.assess();
        let progress =
            wire::SourceProgress { position: time_text(position), committed_at, behind: self.behind, trouble };
        let complete_to = if self.is_whole && is_reliable { position.complete_to } else { 0 };
        PositionUpdate {
            position: position.to_bytes(),
            complete_to,
            settled_below: position.order.settled_below(),
            progress,
        }
    }

    fn swept_at(&self, position: &TopicsPosition) -> u64 {
        position.since.saturating_sub(1)
    }

    fn linked(&self) -> Vec<TableName> {
        self.linked.clone()
    }

    fn stored(&self, row: &wire::SourceRow) -> Option<(TableName, RowKey, Change)> {
        self.bound.get(&row.table).map(|table| stored(table, row))
    }
}

impl<C: ConnectorApi> TopicIngester<'_, C> {
    /// Stores a batch, or does other work that is due. `is_awaited` if a client waits for the time of the position.
    pub(super) async fn work(&mut self, batch: Batch, is_awaited: bool) -> Result<(), ConnectorError> {
        if batch.messages > 0 || !batch.beside.is_empty() {
            self.batch(batch, false).await?;
        } else if (is_awaited && batch.position.complete_to > self.position.complete_to)
            || self.lease.silence() > self.lease.heartbeat()
        {
            self.store(Vec::new(), batch.position).await?;
        }
        if self.has_retries() {
            self.retry().await?;
        }
        if self.sweeping.as_ref().is_some_and(SweepProgress::is_due) {
            self.sweep().await?;
        }
        self.report_unapplied();
        Ok(())
    }

    /// Stores a batch with the position after it, or as a part of all rows.
    pub(super) async fn batch(&mut self, batch: Batch, is_part: bool) -> Result<(), ConnectorError> {
        let Batch { changes, beside, renewed, committed, position, bound, .. } = batch;
        let rows = changes.len();
        self.source.bound.extend(bound);
        self.source.committed = committed.or(self.source.committed);
        // Partly stored batches are read again after a crash, and their versions must not be used twice.
        self.position.order.clone_from(&position.order);
        for rows in beside.chunks(MAX_CALL_ROWS) {
            self.store(rows.to_vec(), self.position.clone().next_step()).await?;
        }
        let mut changes = changes.into_ordered();
        self.complete(&mut changes).await?;
        if is_part {
            // Rows that a snapshot did not have are removed after all rows were read.
            self.changes(changes, Position::next_step).await?;
        } else if renewed.is_empty() {
            self.changes(changes, |_| position.clone()).await?;
        } else {
            self.changes(changes, Position::next_step).await?;
            for (table, version) in &renewed {
                self.empty(table, *version).await?;
            }
            self.store(Vec::new(), position).await?;
        }
        if rows > 0 && !is_part {
            (self.listener)(ConnectorEvent::Stored { position: time_text(&self.position), rows, behind: 0 });
        }
        Ok(())
    }

    /// Sends a heartbeat to the cluster if one is due.
    pub(super) async fn send_heartbeat(&mut self) -> Result<(), ConnectorError> {
        if self.lease.silence() > self.lease.heartbeat() {
            self.store(Vec::new(), self.position.clone()).await?;
        }
        Ok(())
    }
}

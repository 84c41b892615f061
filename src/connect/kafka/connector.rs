//! Follows topics: first everything that they have, then every message until it is stopped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::{SourceFindings, limits};
use quorate_wire::quorate::v1 as wire;
use tokio_util::sync::CancellationToken;

use super::address::Address;
use super::broker::{Broker, Offsets, PartitionEnd, Topic};
use super::change_batches::BatchBuilder;
use super::ingest::{TopicIngester, Topics, time_text};
use super::partition_merge::{PartitionMerge, now};
use super::position::TopicsPosition;
use super::tables::{COLUMNS, Tables};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::ingest::SweepProgress;
use crate::mapping::Mapping;
use crate::retry::{AttemptProgress, Connector, persist};
use crate::source_lease::{SourceClaim, SourceLease};
use crate::source_registration::{reason_text, register_again, relations};

/// How often all topics are read again, to compare them with the cluster.
const COMPARED_EVERY: Duration = Duration::from_secs(24 * 3600);
/// How many existing topics an error lists.
const SHOWN: usize = 20;

/// What to follow, and how.
#[derive(Debug, Clone)]
pub struct KafkaConnector {
    /// The brokers.
    pub address: Address,
    /// The mapping of the rows.
    pub mapping: Arc<Mapping>,
    /// The claim of the process that follows them.
    pub claim: SourceClaim,
    /// Read all messages again, whatever is stored.
    pub reconcile: bool,
    /// Stop once everything is stored that existed at the start.
    pub once: bool,
    /// Treat the topics as complete, even if their beginning is missing.
    pub is_full: bool,
    /// Read all topics again once a day, to compare them with the cluster.
    pub compares: bool,
}

/// The state of the brokers.
struct BrokerState {
    broker: Broker,
    topics: BTreeMap<String, Topic>,
    first: Offsets,
    last: Offsets,
    /// How long deletions stay readable.
    keeps_deletions: Duration,
}

impl KafkaConnector {
    /// Follows the topics until `stop`. Returns an error if somebody must change something before it can begin.
    pub async fn follow<C: ConnectorApi>(
        self,
        cluster: &C,
        tell: EventListener<'_>,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        let again = self.reconcile.then(|| "--reconcile was given".to_owned());
        persist(self, again, cluster, tell, stop).await
    }
}

impl BrokerState {
    async fn look(address: &Address, tables: &Tables) -> Result<Self, ConnectorError> {
        let names = tables.topics();
        let broker = Broker::connect(address).await?;
        let topics = broker.topics(&names).await?;
        if topics.is_empty() {
            let mut others = broker.names().await?;
            others.truncate(SHOWN);
            return Err(ConnectorError::Setup(format!(
                "there is no topic {}; is {:?} the topic.prefix of Debezium? Existing topics: {}",
                names.join(", "),
                address.prefix,
                others.join(", ")
            )));
        }
        let first = broker.offsets(&topics, PartitionEnd::First).await?;
        let last = broker.offsets(&topics, PartitionEnd::Last).await?;
        let keeps_deletions = broker.keeps_deletions(topics.keys()).await;
        Ok(Self { broker, topics, first, last, keeps_deletions })
    }

    /// Why reading cannot continue at `place`, if it cannot.
    fn lacks(&self, place: &TopicsPosition) -> Option<String> {
        for (name, (id, _)) in &place.topics {
            if self.topics.get(name).is_none_or(|topic| topic.id != *id) {
                return Some(format!("topic {name} was deleted or replaced"));
            }
        }
        for ((name, partition), first) in &self.first {
            let next = place.next(name, *partition).unwrap_or_default();
            if next < *first {
                return Some(format!("topic {name} has deleted messages that were not read"));
            }
            if self.last.get(&(name.clone(), *partition)).is_some_and(|last| next > *last) {
                return Some(format!("topic {name} ends before the last read position"));
            }
        }
        self.forgets(place)
    }

    /// Compaction removes a deletion after a while. A connector that reads later misses it.
    fn forgets(&self, place: &TopicsPosition) -> Option<String> {
        let age = Duration::from_millis(now().saturating_sub(place.time));
        let said = || {
            format!("the topics were not read since {}, and they keep deletions for a shorter time", time_text(place))
        };
        (age > self.keeps_deletions).then(said)
    }

    /// Checks that the topics have all rows.
    fn judge(&self) -> Result<(), ConnectorError> {
        let Some(((name, partition), first)) = self.first.iter().find(|(_, first)| **first > 0) else { return Ok(()) };
        Err(ConnectorError::Setup(format!(
            "topic {name} has lost its beginning (partition {partition} starts at offset {first}), so rows may be \
             missing: have Debezium read the tables again, and start once with --full. With retention.ms=-1, this \
             does not happen again"
        )))
    }

    /// Whether the topics still have their beginning, so that rows that are not in them are gone.
    async fn has_all_rows(&self) -> Result<bool, ConnectorError> {
        let first = self.broker.offsets(&self.topics, PartitionEnd::First).await?;
        Ok(first.values().all(|first| *first == 0))
    }

    /// The offsets at which to continue from `place`.
    fn next(&self, place: &TopicsPosition) -> Offsets {
        self.first.keys().map(|at| (at.clone(), place.next(&at.0, at.1).unwrap_or_default())).collect()
    }
}

/// Whether a comparison at this time, in milliseconds since 1970, is due again.
fn is_old(compared_at: u64, now: u64) -> bool {
    Duration::from_millis(now.saturating_sub(compared_at)) >= COMPARED_EVERY
}

impl Connector for KafkaConnector {
    fn claim(&mut self) -> &mut SourceClaim {
        &mut self.claim
    }

    async fn attempt<C: ConnectorApi>(
        &self,
        cluster: &C,
        tell: EventListener<'_>,
        stop: &CancellationToken,
        again: Option<&str>,
        progress: &mut AttemptProgress,
    ) -> Result<(), ConnectorError> {
        register_again(cluster, &self.mapping, &mut progress.is_registered).await?;
        let mut tables = Tables::new(&self.mapping, &self.address.prefix);
        let found = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            found = BrokerState::look(&self.address, &tables) => found?,
        };
        // The position has the identities of the topics.
        let lineage = format!("kafka {}", self.address.prefix);
        let mapping = blake3::hash(self.mapping.canonical().as_bytes()).as_bytes().to_vec();
        let (hold, opened) =
            SourceLease::open(cluster, &self.claim, mapping, lineage, relations(&self.mapping)).await?;
        let stored = TopicsPosition::read(&opened.position);
        let phase = opened.phase();
        let reason = match (&stored, phase) {
            (_, wire::ReconcilePhase::Due | wire::ReconcilePhase::Sending) => {
                Some(opened.reasons().next().map_or("the previous read was not finished", reason_text).to_owned())
            }
            (None, _) => Some("the cluster has no position for it".to_owned()),
            (Some(place), _) => again.map(str::to_owned).or_else(|| found.lacks(place)),
        };
        let place = stored.unwrap_or_default();
        let topics = Topics::new(self.mapping.source(), tables.linked());
        let mut sender = TopicIngester::new(hold, place.clone(), topics, tell, false);
        if reason.is_none() {
            tables.learn(&columns(&sender).await?);
            sender.source.bound.extend(tables.bound());
            sender.learn().await?;
            sender.sweeping = (phase == wire::ReconcilePhase::Sweeping).then(SweepProgress::default);
        }
        let mut feed = BatchBuilder::new(tables, place);
        if let Some(reason) = reason {
            if !self.is_full {
                found.judge()?;
            }
            tell(ConnectorEvent::Reading { reason });
            let BrokerState { broker, topics, first, .. } = &found;
            if !super::initial_load::read(broker, topics, first, &mut feed, &mut sender, tell, stop).await? {
                sender.hold.release().await;
                return Ok(());
            }
            progress.has_all = true;
            sender.sweeping = Some(SweepProgress::default());
            let wire::SourceCounts { applied, parked, dead, retries, .. } = *sender.hold.counts();
            // The rows that the topics do not have any more are added when they are removed.
            sender.hold.findings = SourceFindings {
                compared_at: now(),
                compared_rows: applied + parked + dead + retries,
                ..SourceFindings::default()
            };
        }
        for (name, topic) in &found.topics {
            feed.place.topics.entry(name.clone()).or_default().0.clone_from(&topic.id);
        }
        let place = feed.place.clone();
        if place.to_bytes().len() > limits::SOURCE_POSITION_BYTES {
            let said = "the topics have more partitions than one source can follow: divide the mapping into several";
            return Err(ConnectorError::Setup(said.to_owned()));
        }
        sender.source.is_whole = true;
        tell(ConnectorEvent::Following { from: time_text(&place) });
        progress.follows = true;
        let next = found.next(&place);
        let reader = PartitionMerge::new(&found.broker, &self.address.prefix, found.topics.clone(), &next).await?;
        self.tail(&found, reader, feed, sender, stop).await
    }
}

/// Reads the columns of the tables that the cluster has stored.
async fn columns<C: ConnectorApi>(sender: &TopicIngester<'_, C>) -> Result<Vec<wire::SourceRow>, ConnectorError> {
    let mut request = wire::ReadSourceRowsRequest { table: COLUMNS.to_owned(), ..Default::default() };
    let mut rows = Vec::new();
    loop {
        let page = sender.hold.rows(request.clone()).await?;
        rows.extend(page.rows);
        if page.cursor.is_empty() {
            return Ok(rows);
        }
        request.cursor = page.cursor;
    }
}

impl KafkaConnector {
    /// Follows new messages. Reads the next batch while one is stored.
    async fn tail<C: ConnectorApi>(
        &self,
        found: &BrokerState,
        mut reader: PartitionMerge<'_>,
        mut feed: BatchBuilder,
        mut sender: TopicIngester<'_, C>,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        let since = now();
        let mut had_news = false;
        let mut compared_at = Some(sender.hold.findings.compared_at).filter(|at| *at > 0).unwrap_or(since);
        while !stop.is_cancelled() {
            if self.once && sender.place.time >= since && sender.sweeping.is_none() {
                break;
            }
            let batch = feed.take();
            // A client that waits for a point in time should not have to wait for the next heartbeat.
            let is_awaited = self.once || std::mem::replace(&mut had_news, batch.messages > 0);
            sender.source.behind = reader.behind();
            let is_read = CancellationToken::new();
            let storing = async {
                sender.work(batch, is_awaited).await?;
                // Sends heartbeats during long reads, so that no other connector takes over.
                while is_read.run_until_cancelled(tokio::time::sleep(sender.hold.heartbeat())).await.is_some() {
                    sender.beat().await?;
                }
                Ok::<_, ConnectorError>(())
            };
            let reading = async {
                let read = reader.fill(&mut feed).await;
                is_read.cancel();
                read
            };
            let (stored, read) = tokio::join!(storing, reading);
            stored?;
            read?;
            // The messages are stored as complete up to that time, so there must not be another topic or partition.
            self.look(found, &reader, &feed).await?;
            if self.compares && !self.once && sender.sweeping.is_none() && is_old(compared_at, now()) {
                if found.has_all_rows().await? {
                    let said = "all topics are read again, to compare them with the cluster once a day";
                    return Err(ConnectorError::Altered(said.to_owned()));
                }
                compared_at = now();
            }
        }
        sender.hold.release().await;
        Ok(())
    }

    /// Checks that no topic or partition was added or replaced.
    async fn look(
        &self,
        found: &BrokerState,
        reader: &PartitionMerge<'_>,
        feed: &BatchBuilder,
    ) -> Result<(), ConnectorError> {
        let topics = found.broker.topics(&feed.tables.topics()).await?;
        for (name, known) in reader.topics() {
            if topics.get(name).is_none_or(|topic| topic.id != known.id) {
                return Err(ConnectorError::Altered(format!("topic {name} was deleted or replaced")));
            }
        }
        if let Some((name, _)) = topics.iter().find(|(name, topic)| reader.topics().get(*name) != Some(*topic)) {
            let news = if reader.topics().contains_key(name) { "has more partitions" } else { "was created" };
            return Err(ConnectorError::Later(format!("topic {name} {news}")));
        }
        found.forgets(&feed.place).map_or(Ok(()), |said| Err(ConnectorError::Altered(said)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_compared_once_a_day() {
        const DAY: u64 = 24 * 3600 * 1000;
        assert!(is_old(7, 7 + DAY) && !is_old(8, 7 + DAY));
        assert!(!is_old(DAY, 0), "a clock that was put back");
    }
}

//! What the brokers have when the Kafka connector connects, and how that differs from the connector's stored position:
//! whether reading can continue, and which topics have lost messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::address::Address;
use super::broker::{Broker, LeaderEpochs, Offsets, PartitionEnd, Topic};
use super::held_rows::{Loss, Losses, add_loss};
use super::ingest::time_text;
use super::partition_merge::now;
use super::position::{Epochs, NO_EPOCH, TopicsPosition};
use super::tables::Tables;
use crate::error::ConnectorError;

/// How many existing topics an error lists.
const MAX_LISTED_TOPICS: usize = 20;

pub(super) struct BrokerState {
    pub(super) broker: Broker,
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) first: Offsets,
    /// From [`Self::compare_ends`]: the ends of the partitions at `time` or later, and the epochs of their leaders.
    pub(super) last: Offsets,
    pub(super) leaders: LeaderEpochs,
    pub(super) time: u64,
    /// How long deletions stay readable.
    keeps_deletions: Duration,
}

/// The loss that `--full` excuses: the first offsets when the process started, by topic, its id, and partition.
#[derive(Debug, Default)]
pub(super) struct ExcusedLoss(BTreeMap<(String, String, usize), i64>);

impl BrokerState {
    pub(super) async fn read(address: &Address, tables: &Tables) -> Result<Self, ConnectorError> {
        let names = tables.topics();
        let broker = Broker::connect(address).await?;
        let topics = broker.topics(&names).await?;
        if topics.is_empty() {
            let mut others = broker.names().await?;
            others.truncate(MAX_LISTED_TOPICS);
            return Err(ConnectorError::Setup(format!(
                "there is no topic {}; is {:?} the topic.prefix of Debezium? Existing topics: {}",
                names.join(", "),
                address.prefix,
                others.join(", ")
            )));
        }
        let first = broker.offsets(&topics, PartitionEnd::First).await?;
        let keeps_deletions = broker.keeps_deletions(topics.keys()).await;
        Ok(Self { broker, topics, first, last: Offsets::new(), leaders: LeaderEpochs::new(), time: 0, keeps_deletions })
    }

    /// Whether a new client, with the current password and certificates, finds the same topics at `address`.
    pub(super) async fn is_at(&self, address: &Address) -> Result<bool, ConnectorError> {
        let names: Vec<String> = self.topics.keys().cloned().collect();
        Ok(Broker::connect(address).await?.topics(&names).await? == self.topics)
    }

    pub(super) fn has_topic(&self, name: &str, id: &str) -> bool {
        self.topics.get(name).is_some_and(|topic| topic.id == id)
    }

    /// The topics with several partitions.
    pub(super) fn partitioned(&self) -> BTreeSet<String> {
        self.topics.iter().filter(|(_, topic)| topic.partitions > 1).map(|(name, _)| name.clone()).collect()
    }

    /// Reads the ends of the partitions. Returns the partitions that have lost messages from before `position`, each with the
    /// offset up to which its log is unchanged. Ends from before the position was known would look like such a loss.
    pub(super) async fn compare_ends(&mut self, position: &TopicsPosition) -> Result<Offsets, ConnectorError> {
        self.time = now();
        (self.last, self.leaders) = self.broker.ends(&self.topics).await?;
        let mut found = Offsets::new();
        for (partition @ (name, at), last) in &self.last {
            let is_same = position.topics.get(name).is_some_and(|(id, _)| self.has_topic(name, id));
            let Some(next) = position.next(name, *at).filter(|_| is_same) else { continue };
            let epochs = position.epochs(name, *at);
            let mut unchanged = None;
            if self.leaders.get(partition).is_some_and(|leader| *leader > epochs.leader) {
                unchanged = self.broker.truncation(partition, epochs, next).await?;
            }
            found.extend(unchanged.or((next > *last).then_some(0)).map(|unchanged| (partition.clone(), unchanged)));
        }
        Ok(found)
    }

    /// Why reading cannot continue at `position`, if it cannot.
    pub(super) fn reason_to_reload(&self, position: &TopicsPosition, truncations: &Offsets) -> Option<String> {
        if let Some((name, _)) = position.topics.iter().find(|(name, (id, _))| !self.has_topic(name, id)) {
            return Some(format!("topic {name} was deleted or replaced"));
        }
        for ((name, partition), first) in &self.first {
            if position.next(name, *partition).unwrap_or_default() < *first {
                return Some(format!("topic {name} has deleted messages that were not read"));
            }
        }
        truncations.keys().next().map(|(name, _)| format!("topic {name} {}", Loss::Truncated))
    }

    /// The position at which a reload begins: a new generation, with the offsets of `stored` that still mean the same messages.
    pub(super) fn position_for_reload(&self, stored: &TopicsPosition, truncations: &Offsets) -> TopicsPosition {
        let mut position = stored.for_reload();
        for (name, (id, offsets)) in stored.topics.iter().filter(|(name, (id, _))| self.has_topic(name, id)) {
            position.topics.entry(name.clone()).or_default().0.clone_from(id);
            for (at, next) in offsets.iter().enumerate() {
                let partition = (name.clone(), at);
                position.pass(name, at, *truncations.get(&partition).unwrap_or(next));
                let leader = self.leaders.get(&partition).copied().unwrap_or(NO_EPOCH);
                position.set_epochs(name, at, Epochs { leader, message: NO_EPOCH });
            }
        }
        position
    }

    /// The number of offsets between the beginnings and the ends of all partitions.
    pub(super) fn offset_count(&self) -> u64 {
        let length = |(partition, first): (_, &i64)| u64::try_from(self.last.get(partition)? - first).ok();
        self.first.iter().filter_map(length).sum()
    }

    /// The losses of the topics in `names` since `position`, and earlier ones whose reconcile has not ended.
    pub(super) fn losses(
        &self,
        names: &[String],
        position: &TopicsPosition,
        truncations: &Offsets,
        has_rows: bool,
    ) -> Losses {
        let mut losses = position.losses.clone();
        for name in names {
            let loss = match position.topics.get(name) {
                _ if !self.topics.contains_key(name) => Some(Loss::Missing),
                Some((id, _)) => (!self.has_topic(name, id)).then_some(Loss::Replaced),
                None => has_rows.then_some(Loss::Unknown),
            };
            loss.into_iter().for_each(|loss| add_loss(&mut losses, name, loss));
        }
        for ((name, _), _) in self.first.iter().filter(|(_, first)| **first > 0) {
            add_loss(&mut losses, name, Loss::Expired);
        }
        for (name, _) in truncations.keys() {
            add_loss(&mut losses, name, Loss::Truncated);
        }
        losses
    }

    /// Why deletions after `position` may have been missed: compaction removes each of them after a while.
    pub(super) fn missed_deletions(&self, position: &TopicsPosition) -> Option<String> {
        let age = Duration::from_millis(now().saturating_sub(position.time));
        let message = || {
            format!(
                "the topics were not read since {}, and they keep deletions for a shorter time",
                time_text(position)
            )
        };
        (age > self.keeps_deletions).then(message)
    }

    /// Excuses the messages that are missing now.
    pub(super) fn excuse(&self) -> ExcusedLoss {
        ExcusedLoss(self.first.iter().map(|(partition, first)| (self.by_id(partition), *first)).collect())
    }

    fn by_id(&self, (name, partition): &(String, usize)) -> (String, String, usize) {
        (name.clone(), self.topics.get(name).map(|topic| topic.id.clone()).unwrap_or_default(), *partition)
    }

    /// Checks that the topics lack only the `excused` messages, and those before `consumed`, which the cluster has stored.
    pub(super) fn validate(
        &self,
        excused: &ExcusedLoss,
        consumed: Option<&TopicsPosition>,
    ) -> Result<(), ConnectorError> {
        let may_begin_at = |partition: &(String, usize)| {
            let (name, at) = partition;
            let consumed =
                consumed.filter(|position| position.topics.get(name).is_some_and(|(id, _)| self.has_topic(name, id)));
            let next = consumed.and_then(|position| position.next(name, *at));
            excused.0.get(&self.by_id(partition)).copied().max(next).unwrap_or_default()
        };
        let Some(((name, partition), first)) =
            self.first.iter().find(|&(partition, first)| *first > may_begin_at(partition))
        else {
            return Ok(());
        };
        Err(ConnectorError::Setup(format!(
            "topic {name} has lost its beginning (partition {partition} starts at offset {first}), so rows may be \
             missing: have Debezium read the tables again, and start once with --full. With retention.ms=-1, this \
             does not happen again"
        )))
    }

    /// Whether the topics still have their beginning, so that they can be read again.
    pub(super) async fn has_all_rows(&self) -> Result<bool, ConnectorError> {
        let first = self.broker.offsets(&self.topics, PartitionEnd::First).await?;
        Ok(first.values().all(|first| *first <= 0))
    }

    /// The offsets at which to continue from `position`.
    pub(super) fn next(&self, position: &TopicsPosition) -> Offsets {
        self.first.keys().map(|at| (at.clone(), position.next(&at.0, at.1).unwrap_or_default())).collect()
    }
}

//! Merges all partitions that the Kafka connector reads into one sequence, in the order in which messages were sent.
//! Otherwise, a grant in one topic could take effect before a denial in another one, for as long as there is a backlog.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_core::model::millis;

use super::broker::{Broker, Offsets, PartitionConsumer, PartitionEnd, Topic};
use super::change_batches::{BatchBuilder, Message};
use super::transactions::Transactions;
use crate::error::ConnectorError;

/// The most messages that wait for those of other partitions.
const MAX_WAITING_MESSAGES: usize = 20_000;

/// Several partitions, read as one sequence.
pub(super) struct PartitionMerge<'b> {
    broker: &'b Broker,
    topics: BTreeMap<String, Topic>,
    log: PartitionConsumer,
    parts: BTreeMap<(String, usize), Part>,
    /// The time at which the ends of the partitions were last read.
    time: u64,
    /// Whether messages before these ends remain.
    has_more: bool,
    /// The messages of each transaction, if Debezium reports them.
    transactions: Option<Transactions>,
}

#[derive(Default)]
struct Part {
    /// Messages that were received but not passed on, each with its transaction.
    waiting: VecDeque<(Message, Option<String>)>,
    /// The offset after all waiting messages, and after entries that consumers never receive.
    position: i64,
    end: i64,
    is_held: bool,
}

enum Next {
    Message(String, usize),
    /// It may be in a partition whose messages have not arrived, or its transaction is incomplete.
    Unknown,
    /// No message remains before the known ends.
    Nothing,
}

/// Milliseconds since 1970.
pub(super) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    millis(since)
}

impl<'b> PartitionMerge<'b> {
    /// Starts reading at `offsets`, which name all partitions of `topics`. `prefix` is the prefix of the topic names.
    pub(super) async fn new(
        broker: &'b Broker,
        prefix: &str,
        topics: BTreeMap<String, Topic>,
        offsets: &Offsets,
    ) -> Result<Self, ConnectorError> {
        // Without permission to see this topic, transactions are not put together.
        let counted = broker.topics(&[Transactions::topic(prefix)]).await.unwrap_or_default();
        let names = topics.keys().cloned().collect();
        let transactions = (!counted.is_empty()).then(|| Transactions::new(prefix, names));
        // Earlier counts belong to transactions that are already complete.
        let mut all = broker.offsets(&counted, PartitionEnd::Last).await?;
        all.extend(offsets.iter().map(|(partition, offset)| (partition.clone(), *offset)));
        let log = broker.log(&all).await?;
        let part = |(partition, offset): (&(String, usize), &i64)| {
            (partition.clone(), Part { position: *offset, end: *offset, ..Part::default() })
        };
        let parts = offsets.iter().map(part).collect();
        Ok(Self { broker, topics, log, parts, time: 0, has_more: false, transactions })
    }

    pub(super) fn topics(&self) -> &BTreeMap<String, Topic> {
        &self.topics
    }

    /// The number of existing messages that were not passed on.
    pub(super) fn behind(&self) -> u64 {
        let left = |part: &Part| (part.end - part.position).max(0).unsigned_abs() + part.waiting.len() as u64;
        self.parts.values().map(left).sum()
    }

    /// Passes the available messages to `builder` until it is full. Waits a while if there are none.
    pub(super) async fn fill(&mut self, builder: &mut BatchBuilder) -> Result<(), ConnectorError> {
        if !self.has_more {
            if self.time > 0 {
                self.poll().await?;
            }
            self.read_end_offsets().await?;
        }
        while !builder.is_full() {
            match self.next() {
                Next::Message(topic, partition) => {
                    let part = self.parts.get_mut(&(topic, partition));
                    let message = part.and_then(|part| part.waiting.pop_front());
                    let (message, _) = message.expect("the next message was found there");
                    builder.read(&message).map_err(ConnectorError::Stuck)?;
                }
                Next::Unknown => {
                    self.pause_leading_partitions().await;
                    self.poll().await?;
                }
                Next::Nothing => {
                    self.has_more = false;
                    // Entries that consumers never receive may follow the last message.
                    self.parts.iter().for_each(|((topic, at), part)| builder.position.pass(topic, *at, part.position));
                    builder.position.time = builder.position.time.max(self.time);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Reads the current ends of the partitions.
    async fn read_end_offsets(&mut self) -> Result<(), ConnectorError> {
        self.time = now();
        for (partition, end) in self.broker.offsets(&self.topics, PartitionEnd::Last).await? {
            let Some(part) = self.parts.get_mut(&partition) else { continue };
            if end < part.position {
                return Err(ConnectorError::Altered(format!(
                    "topic {} ends before the last read position",
                    partition.0
                )));
            }
            part.end = end;
        }
        self.has_more = true;
        Ok(())
    }

    fn next(&self) -> Next {
        let mut first: Option<(&Message, &Option<String>)> = None;
        for part in self.parts.values() {
            match part.waiting.front() {
                Some((message, transaction)) if first.is_none_or(|(first, _)| message.time < first.time) => {
                    first = Some((message, transaction));
                }
                None if part.position < part.end => return Next::Unknown,
                Some(_) | None => {}
            }
        }
        let Some((message, transaction)) = first else { return Next::Nothing };
        match (&self.transactions, transaction) {
            (Some(all), Some(transaction)) if !all.is_whole(transaction, message, now()) => Next::Unknown,
            _ => Next::Message(message.topic.clone(), message.partition),
        }
    }

    /// Pauses the partitions that are ahead of others.
    async fn pause_leading_partitions(&mut self) {
        let max_waiting = (MAX_WAITING_MESSAGES / self.parts.len().max(1)).max(1);
        for ((topic, at), part) in &mut self.parts {
            let is_held = part.waiting.len() > max_waiting;
            if is_held != part.is_held {
                self.log.set_paused(topic, *at, is_held).await;
                part.is_held = is_held;
            }
        }
    }

    async fn poll(&mut self) -> Result<(), ConnectorError> {
        for message in self.log.next().await? {
            let Some(part) = self.parts.get_mut(&(message.topic.clone(), message.partition)) else {
                self.transactions.iter_mut().for_each(|transactions| transactions.learn(&message));
                continue;
            };
            part.position = message.offset + 1;
            let transaction = self.transactions.as_mut().and_then(|transactions| transactions.note(&message));
            part.waiting.push_back((message, transaction));
        }
        for ((topic, at), part) in &mut self.parts {
            if part.waiting.is_empty() && part.position < part.end {
                part.position = part.position.max(self.log.position(topic, *at).await.unwrap_or_default());
            }
        }
        Ok(())
    }
}

//! Merges all partitions that the Kafka connector reads into one sequence, in the order in which messages were sent.
//! Otherwise, a grant in one topic could take effect before a denial in another one, for as long as there is a backlog.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use quorate_io::wall_clock;

use super::broker::{Broker, Offsets, PartitionConsumer, PartitionEnd, Topic};
use super::change_batches::{BatchBuilder, Message};
use super::transactions::Transactions;
use crate::error::ConnectorError;
use crate::health::Duty;

/// The most messages that wait for those of other partitions.
const MAX_WAITING_MESSAGES: usize = 20_000;
/// How long [`PartitionMerge::fill`] waits for its first message.
const MAX_FILL_WAIT: Duration = Duration::from_secs(2);
const HELD_BACK: &str = "a producer's open transaction holds back later messages; find it with kafka-transactions.sh";

/// Several partitions, read as one sequence.
pub(super) struct PartitionMerge<'b> {
    broker: &'b Broker,
    topics: BTreeMap<String, Topic>,
    log: PartitionConsumer,
    parts: BTreeMap<(String, usize), Part>,
    /// The time at which the ends of the partitions were last read.
    time: u64,
    /// The high watermarks at that time, and the oldest ones that are not reached yet, with their time. While transactions
    /// overlap, the newest are never reached.
    watermarks: Offsets,
    awaited: Option<(u64, Offsets)>,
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
    wall_clock().0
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
        Ok(Self {
            broker,
            topics,
            log,
            parts,
            time: 0,
            watermarks: Offsets::new(),
            awaited: None,
            has_more: false,
            transactions,
        })
    }

    pub(super) fn topics(&self) -> &BTreeMap<String, Topic> {
        &self.topics
    }

    /// The number of existing messages that were not passed on.
    pub(super) fn behind(&self) -> u64 {
        let left = |(partition, part): (&(String, usize), &Part)| {
            let end = self.watermarks.get(partition).map_or(part.end, |high| part.end.max(*high));
            (end - part.position).max(0).unsigned_abs() + part.waiting.len() as u64
        };
        self.parts.iter().map(left).sum()
    }

    /// Passes the available messages to `builder` until it is full. Waits a while if there are none.
    pub(super) async fn fill(&mut self, builder: &mut BatchBuilder) -> Result<(), ConnectorError> {
        if !self.has_more {
            if self.time > 0 {
                self.poll().await?;
            }
            self.read_end_offsets().await?;
        }
        let mut empty_since = Some(Instant::now());
        while !builder.is_full() {
            match self.next() {
                Next::Message(topic, partition) => {
                    let part = self.parts.get_mut(&(topic, partition));
                    let message = part.and_then(|part| part.waiting.pop_front());
                    let (message, _) = message.expect("the next message was found there");
                    builder.read(&message).map_err(ConnectorError::Stuck)?;
                    empty_since = None;
                }
                // The caller reports the lag. Later, a batch could end within a transaction.
                Next::Unknown if empty_since.is_some_and(|since| since.elapsed() > MAX_FILL_WAIT) => break,
                Next::Unknown => {
                    self.pause_leading_partitions().await;
                    self.poll().await?;
                }
                Next::Nothing => {
                    self.has_more = false;
                    // Entries that consumers never receive may follow the last message.
                    self.parts.iter().for_each(|((topic, at), part)| builder.position.pass(topic, *at, part.position));
                    builder.position.time = builder.position.time.max(self.time);
                    builder.position.complete_to = builder.position.complete_to.max(self.reach_watermarks());
                    break;
                }
            }
        }
        Ok(())
    }

    /// Once all readable messages are passed on: the time of the newest high watermarks that are reached, or 0.
    fn reach_watermarks(&mut self) -> u64 {
        for (partition @ (topic, at), part) in &self.parts {
            let duty = Duty::Fetch(topic.clone(), *at);
            if self.watermarks.get(partition).is_some_and(|high| part.position < *high) {
                self.broker.health.begin(duty, Some(HELD_BACK.to_owned()));
            } else {
                self.broker.health.finish(&duty);
            }
        }
        let is_reached =
            |ends: &Offsets| self.parts.iter().all(|(at, part)| ends.get(at).is_some_and(|end| part.position >= *end));
        let earlier = self.awaited.take_if(|(_, ends)| is_reached(ends));
        if is_reached(&self.watermarks) {
            return self.time;
        }
        self.awaited.get_or_insert_with(|| (self.time, self.watermarks.clone()));
        earlier.map_or(0, |(time, _)| time)
    }

    /// Reads the current ends of the partitions.
    async fn read_end_offsets(&mut self) -> Result<(), ConnectorError> {
        self.time = now();
        self.watermarks = self.broker.offsets(&self.topics, PartitionEnd::HighWatermark).await?;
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
        let before: Vec<_> = self.parts.values().map(|part| part.waiting.is_empty().then_some(part.position)).collect();
        for message in self.log.next().await? {
            let Some(part) = self.parts.get_mut(&(message.topic.clone(), message.partition)) else {
                self.transactions.iter_mut().for_each(|transactions| transactions.learn(&message));
                continue;
            };
            part.position = message.offset + 1;
            let transaction = self.transactions.as_mut().and_then(|transactions| transactions.note(&message));
            part.waiting.push_back((message, transaction));
        }
        for ((partition @ (topic, at), part), before) in self.parts.iter_mut().zip(before) {
            if part.waiting.is_empty() && part.position < part.end {
                part.position = part.position.max(self.log.position(topic, *at).await.unwrap_or_default());
            }
            match before {
                Some(before) if part.position > before => self.log.note_progress(partition),
                Some(before) if before < part.end => self.log.note_stall(partition)?,
                Some(_) | None => {}
            }
        }
        Ok(())
    }
}

//! Merges all partitions that the Kafka connector reads into one sequence, in the order in which messages were sent.
//! Otherwise, a grant in one topic could take effect before a denial in another one, for as long as there is a backlog.
//!
//! Brokers answer at different moments: a grant may arrive from one broker, although its ban reached another broker just
//! after that broker had answered. So a message is passed on only once it is *settled*: the ends of all partitions were read
//! after the message existed. Whatever was acknowledged before the message was sent lies before these ends.
//!
//! A batch ends between two transactions if it can. Otherwise, and within a snapshot, the batch says that its job goes on.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use quorate_io::wall_clock;
use quorate_wire::quorate::v1::JobMark;

use super::broker::{Broker, Offsets, PartitionConsumer, PartitionEnd, Topic};
use super::change_batches::{BatchBuilder, Message};
use super::held_rows::Loss;
use super::position::{Epochs, TopicsPosition};
use super::transactions::{TRANSACTION_TIMEOUT, Transactions};
use crate::error::ConnectorError;
use crate::health::Duty;

/// The most messages that wait for those of other partitions.
const MAX_WAITING_MESSAGES: usize = 20_000;
/// How long [`PartitionMerge::fill`] waits for its first message.
const MAX_FILL_WAIT: Duration = Duration::from_secs(2);
/// The pause before the brokers are asked again for the topic of transactions, after an error. They log each refusal.
const TRANSACTION_TOPIC_RETRY: Duration = Duration::from_secs(60);
/// After so many messages, the connector may be behind a transaction that Debezium is still sending.
const MANY_MESSAGES: usize = 1_000;
const HELD_BACK: &str = "a producer's open transaction holds back later messages; find it with kafka-transactions.sh";

/// Several partitions, read as one sequence.
pub(super) struct PartitionMerge<'b> {
    broker: &'b Broker,
    topics: BTreeMap<String, Topic>,
    log: PartitionConsumer,
    parts: BTreeMap<(String, usize), Part>,
    /// The time at which the ends of the partitions were last read.
    time: u64,
    /// The same by the monotonic clock, and the last such time whose high watermarks are reached.
    ends_read_at: Instant,
    reached_at: Option<Instant>,
    /// The high watermarks at that time, and the oldest ones that are not reached yet, with their time. While transactions
    /// overlap, the newest are never reached.
    watermarks: Offsets,
    awaited: Option<(u64, Instant, Offsets)>,
    /// Whether messages before these ends remain.
    has_more: bool,
    /// The messages of each transaction, if Debezium reports them.
    transactions: Option<Transactions>,
    /// Otherwise: when the brokers last failed to tell whether the topic of transactions exists.
    transaction_topic_failed: Option<Instant>,
    /// The transactions with messages in the current batch or job, and the last message of that.
    begun: HashSet<String>,
    last: Option<LastMessage>,
}

struct LastMessage {
    time: i64,
    transaction: Option<String>,
    passed_at: Instant,
}

impl LastMessage {
    /// Whether the next message would still be in time. The producer's clock may be ahead.
    fn is_recent(&self) -> bool {
        let age = Duration::from_millis(now().saturating_sub(u64::try_from(self.time).unwrap_or_default()));
        age.max(self.passed_at.elapsed()) <= TRANSACTION_TIMEOUT
    }
}

#[derive(Default)]
struct Part {
    /// Messages that were received but not passed on, each with its transaction.
    waiting: VecDeque<(Message, Option<String>)>,
    /// The offset after all waiting messages, and after entries that consumers never receive.
    position: i64,
    /// The end at the merge's `time`, and the latest known end.
    end: i64,
    latest_end: i64,
    /// The messages before this offset are settled.
    settled: i64,
    epochs: Epochs,
    is_held: bool,
}

impl Part {
    /// The offset after the messages that were passed on.
    fn passed(&self) -> i64 {
        self.waiting.front().map_or(self.position, |(message, _)| message.offset)
    }

    /// Notes the epoch of a leader. A new leader must have all messages that were received.
    async fn follow_leader(
        &mut self,
        broker: &Broker,
        partition: &(String, usize),
        epoch: i32,
    ) -> Result<(), ConnectorError> {
        if epoch > self.epochs.leader {
            if broker.truncation(partition, self.epochs, self.position).await?.is_some() {
                return Err(truncated(partition));
            }
            self.epochs.leader = epoch;
        }
        Ok(())
    }
}

fn truncated((topic, _): &(String, usize)) -> ConnectorError {
    ConnectorError::Altered(format!("topic {topic} {}", Loss::Truncated))
}

enum Next {
    Message(String, usize),
    /// It may be in a partition whose messages have not arrived, or its transaction is incomplete.
    Unknown,
    /// The first of the waiting messages is not settled.
    Unsettled,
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
        position: &TopicsPosition,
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
            let epochs = position.epochs(&partition.0, partition.1);
            (
                partition.clone(),
                Part { position: *offset, end: *offset, latest_end: *offset, epochs, ..Part::default() },
            )
        };
        let parts = offsets.iter().map(part).collect();
        Ok(Self {
            broker,
            topics,
            log,
            parts,
            time: 0,
            ends_read_at: Instant::now(),
            reached_at: None,
            watermarks: Offsets::new(),
            awaited: None,
            has_more: false,
            transactions,
            transaction_topic_failed: None,
            begun: HashSet::new(),
            last: None,
        })
    }

    pub(super) fn topics(&self) -> &BTreeMap<String, Topic> {
        &self.topics
    }

    /// Whether the topic of transactions has appeared since the start. Debezium creates it with its first change.
    pub(super) async fn has_new_transaction_topic(&mut self, prefix: &str) -> bool {
        let must_pause = self.transaction_topic_failed.is_some_and(|at| at.elapsed() < TRANSACTION_TOPIC_RETRY);
        if self.transactions.is_some() || prefix.is_empty() || must_pause {
            return false;
        }
        let found = self.broker.topics(&[Transactions::topic(prefix)]).await;
        self.transaction_topic_failed = found.is_err().then(Instant::now);
        found.is_ok_and(|topics| !topics.is_empty())
    }

    /// A time at which the topics had no other messages than those that were passed on.
    pub(super) fn reached_at(&self) -> Option<Instant> {
        self.reached_at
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
            if self.time > 0 && self.parts.values().all(|part| part.waiting.is_empty()) {
                self.poll(false).await?;
            }
            (self.time, self.ends_read_at) = (now(), Instant::now());
            self.watermarks = self.broker.offsets(&self.topics, PartitionEnd::HighWatermark).await?;
            self.read_end_offsets().await?;
            self.parts.values_mut().for_each(|part| part.end = part.latest_end);
            self.has_more = true;
        }
        let is_in_job = builder.open_job.is_some();
        if !is_in_job {
            self.begun.clear();
            self.last = None;
        }
        let (since, mut passed) = (Instant::now(), 0);
        let job_continues = loop {
            if builder.is_full() {
                break !self.begun.is_empty() || builder.is_in_snapshot;
            }
            let seeks_end = is_in_job || (!self.begun.is_empty() && builder.is_half_full());
            match self.next() {
                Next::Message(..) if seeks_end && !builder.is_in_snapshot && self.is_between_transactions() => {
                    break false;
                }
                Next::Message(topic, partition) => {
                    let part = self.parts.get_mut(&(topic, partition));
                    let message = part.and_then(|part| part.waiting.pop_front());
                    let (message, transaction) = message.expect("the next message was found there");
                    self.begun.extend(transaction.clone());
                    self.last = Some(LastMessage { time: message.time, transaction, passed_at: Instant::now() });
                    builder.read(&message).map_err(ConnectorError::Stuck)?;
                    passed += 1;
                }
                // The caller reports the lag. Later, a batch could end within a transaction.
                Next::Unknown if passed == 0 && since.elapsed() > MAX_FILL_WAIT => break is_in_job,
                Next::Unknown => {
                    self.pause_leading_partitions().await;
                    self.poll(true).await?;
                }
                Next::Unsettled => self.read_end_offsets().await?,
                Next::Nothing => {
                    self.has_more = false;
                    // Entries that consumers never receive may follow the last message.
                    self.parts.iter().for_each(|((topic, at), part)| builder.position.pass(topic, *at, part.passed()));
                    builder.position.time = builder.position.time.max(self.time);
                    builder.position.complete_to = builder.position.complete_to.max(self.reach_watermarks());
                    let may_be_behind = passed >= if is_in_job { 1 } else { MANY_MESSAGES };
                    let is_alive = may_be_behind || self.last.as_ref().is_some_and(LastMessage::is_recent);
                    break is_alive && (builder.is_in_snapshot || self.lacks_events());
                }
            }
        };
        builder.open_job =
            job_continues.then_some(if builder.is_in_snapshot { JobMark::Reloads } else { JobMark::Continues });
        self.parts.iter().for_each(|((topic, at), part)| builder.position.set_epochs(topic, *at, part.epochs));
        Ok(())
    }

    /// Whether the transaction of the last message may have further events.
    fn lacks_events(&self) -> bool {
        let transaction = self.last.as_ref().and_then(|last| last.transaction.as_deref());
        self.transactions.as_ref().zip(transaction).is_some_and(|(all, transaction)| !all.has_all_events(transaction))
    }

    /// Whether the next message of each partition is later than the last one, and of a transaction that has not begun.
    fn is_between_transactions(&self) -> bool {
        self.parts.values().filter_map(|part| part.waiting.front()).all(|(message, transaction)| {
            !self.has_time_of_last(message) && transaction.as_ref().is_none_or(|id| !self.begun.contains(id))
        })
    }

    fn has_time_of_last(&self, message: &Message) -> bool {
        self.last.as_ref().is_some_and(|last| last.time == message.time)
    }

    /// Once all readable messages are passed on: the time of the newest high watermarks that are reached, or 0.
    fn reach_watermarks(&mut self) -> u64 {
        for (partition @ (topic, at), part) in &self.parts {
            let duty = Duty::Fetch(topic.clone(), *at);
            if self.watermarks.get(partition).is_some_and(|high| part.passed() < *high) {
                self.broker.health.begin(duty, Some(HELD_BACK.to_owned()));
            } else {
                self.broker.health.finish(&duty);
            }
        }
        let is_reached =
            |ends: &Offsets| self.parts.iter().all(|(at, part)| ends.get(at).is_some_and(|end| part.passed() >= *end));
        let earlier = self.awaited.take_if(|(.., ends)| is_reached(ends));
        if is_reached(&self.watermarks) {
            self.reached_at = Some(self.ends_read_at);
            return self.time;
        }
        self.awaited.get_or_insert_with(|| (self.time, self.ends_read_at, self.watermarks.clone()));
        let Some((time, at, _)) = earlier else { return 0 };
        self.reached_at = Some(at);
        time
    }

    /// Reads the current ends of the partitions, which settles all messages that were known to exist.
    async fn read_end_offsets(&mut self) -> Result<(), ConnectorError> {
        let (ends, leaders) = self.broker.ends(&self.topics).await?;
        for (partition, part) in &mut self.parts {
            let (Some(end), Some(leader)) = (ends.get(partition), leaders.get(partition)) else {
                return Err(ConnectorError::Later(format!("no broker reports the end of topic {}", partition.0)));
            };
            part.follow_leader(self.broker, partition, *leader).await?;
            if *end < part.position {
                return Err(truncated(partition));
            }
            part.settled = part.latest_end.max(part.position);
            part.latest_end = *end;
        }
        Ok(())
    }

    fn next(&self) -> Next {
        let mut first: Option<(&Message, &Option<String>, &Part)> = None;
        for part in self.parts.values() {
            match part.waiting.front() {
                Some((message, transaction)) if first.is_none_or(|(first, ..)| message.time < first.time) => {
                    first = Some((message, transaction, part));
                }
                None if part.position < part.latest_end => return Next::Unknown,
                Some(_) | None => {}
            }
        }
        let Some((message, transaction, part)) = first else { return Next::Nothing };
        if self.parts.values().all(|part| part.passed() >= part.end) && !self.continues_batch(message) {
            return Next::Nothing;
        }
        match (&self.transactions, transaction) {
            (Some(all), Some(transaction)) if !all.is_whole(transaction, message, now()) => Next::Unknown,
            _ if message.offset >= part.settled => Next::Unsettled,
            _ => Next::Message(message.topic.clone(), message.partition),
        }
    }

    /// Whether a batch must not end before `next`: within a transaction, or between messages whose times tell no order.
    fn continues_batch(&self, next: &Message) -> bool {
        let mut waiting = self.parts.values().flat_map(|part| &part.waiting);
        self.has_time_of_last(next)
            || waiting.any(|(_, transaction)| transaction.as_ref().is_some_and(|id| self.begun.contains(id)))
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

    async fn poll(&mut self, is_behind: bool) -> Result<(), ConnectorError> {
        let before: Vec<_> = self.parts.values().map(|part| part.waiting.is_empty().then_some(part.position)).collect();
        for message in self.log.next(is_behind).await? {
            let partition = (message.topic.clone(), message.partition);
            let Some(part) = self.parts.get_mut(&partition) else {
                self.transactions.iter_mut().for_each(|transactions| transactions.learn(&message));
                continue;
            };
            // The library goes back without an error when it finds a truncation.
            if message.offset < part.position {
                return Err(truncated(&partition));
            }
            part.follow_leader(self.broker, &partition, message.epoch).await?;
            part.epochs.message = message.epoch;
            part.position = message.offset + 1;
            let transaction = self.transactions.as_mut().and_then(|transactions| transactions.note(&message));
            part.waiting.push_back((message, transaction));
        }
        for ((partition @ (topic, at), part), before) in self.parts.iter_mut().zip(before) {
            if part.waiting.is_empty() && part.position < part.latest_end {
                part.position = part.position.max(self.log.position(topic, *at).await.unwrap_or_default());
            }
            match before {
                Some(before) if part.position > before => self.log.note_progress(partition),
                Some(before) if before < part.latest_end => self.log.note_stall(partition)?,
                Some(_) | None => {}
            }
        }
        Ok(())
    }
}

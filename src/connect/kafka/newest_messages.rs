//! Finds the newest message of each row in Kafka topics, in a first pass over all messages.
//!
//! That is not always the row's last message. Example: an update revokes Bob's grant. Debezium crashes, and has repeated the
//! grant, but not yet the update. So an event is skipped if the topic has the same event already, and the row's newest event is
//! no earlier in the database's log. Both conditions are needed. After a move of the database, new events can look early. After
//! compaction, the copy of the grant can look new, and then the copy of the update must count.

use std::cmp::Ordering;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::num::NonZeroU64;

use quorate_core::mutant::Mutant;

use super::change_batches::Message;
use super::message::{CommitOrder, Envelope, Operation, Origin, SnapshotMarker};
use super::snapshots::{DebeziumSnapshots, SnapshotTimes};
use super::verdicts::LaterEvent;

/// At least this many of the last events are remembered, in at most 20 MB. Debezium repeats about a minute of events.
const REMEMBERED_EVENTS: usize = 900_000;

type KeyDigest = [u8; 16];

fn digest(key: &[u8]) -> KeyDigest {
    *blake3::hash(key).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

/// The place of an event in the database's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct LogPlace {
    position: NonZeroU64,
    /// The number of the change within its transaction; 0 if changes are not counted.
    change: u64,
    /// In milliseconds since 1970.
    committed: i64,
}

impl LogPlace {
    fn of(origin: &Origin) -> Option<Self> {
        let change = match origin.commits {
            CommitOrder::Binlog { change, .. } => change.unwrap_or_default(),
            CommitOrder::After(_) => 0,
        };
        Some(Self { position: NonZeroU64::new(origin.position?)?, change, committed: origin.time? })
    }

    /// Positions begin again on a new server, and clocks can be wrong, so both must agree.
    fn is_at_or_before(self, other: Self) -> bool {
        (self.position, self.change) <= (other.position, other.change) && self.committed <= other.committed
    }
}

/// The digests of the last events.
#[derive(Default)]
struct RecentEvents {
    newer: HashSet<u64>,
    older: HashSet<u64>,
}

impl RecentEvents {
    /// Remembers an event, and returns whether it was known.
    fn repeats(&mut self, event: impl Hash) -> bool {
        if self.newer.len() >= REMEMBERED_EVENTS {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        let mut hasher = DefaultHasher::new();
        event.hash(&mut hasher);
        let digest = hasher.finish();
        !self.newer.insert(digest) || self.older.contains(&digest)
    }
}

/// The newest message of a row.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewestMessage {
    partition: u32,
    offset: i64,
    /// When its event was first sent, in milliseconds since 1970.
    sent: i64,
    place: Option<LogPlace>,
    is_deletion: bool,
    /// Whether the row's last message was a deletion, skipped or not. The tombstone after it adds nothing, and has no place.
    expects_tombstone: bool,
}

impl NewestMessage {
    fn of(message: &Message, envelope: Option<&Envelope>) -> Self {
        let is_deletion = envelope.is_some_and(|envelope| envelope.operation == Operation::Delete);
        Self {
            partition: u32::try_from(message.partition).unwrap_or(u32::MAX),
            offset: message.offset,
            sent: message.time,
            place: envelope.and_then(|envelope| LogPlace::of(&envelope.origin)),
            is_deletion,
            expects_tombstone: is_deletion,
        }
    }

    /// Whether a known event from `origin` says nothing new about this row.
    fn covers(&self, origin: &Origin) -> bool {
        let Some((place, own)) = LogPlace::of(origin).zip(self.place) else { return false };
        // Without their numbers, different changes of a row can have the same place in a binlog.
        let is_ambiguous = matches!(origin.commits, CommitOrder::Binlog { change: None, .. }) && place == own;
        place.is_at_or_before(own) && !is_ambiguous
    }
}

/// A TRUNCATE: the time of its message, and its position and time in the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Truncation {
    sent: i64,
    pub(super) position: Option<u64>,
    pub(super) committed: Option<i64>,
}

impl Truncation {
    fn place(self) -> Option<LogPlace> {
        Some(LogPlace { position: NonZeroU64::new(self.position?)?, change: 0, committed: self.committed? })
    }

    /// The later one of two. A repeated truncation is not later than its original.
    fn later(self, other: Self) -> Self {
        match self.place().zip(other.place()) {
            Some((own, others)) if own == others => self.min(other),
            Some((own, others)) if own.is_at_or_before(others) => other,
            Some((own, others)) if others.is_at_or_before(own) => self,
            Some(_) | None => self.max(other),
        }
    }
}

#[derive(Clone, Copy)]
struct LastMessage {
    offset: i64,
    time: i64,
    is_deletion: bool,
}

/// The newest messages of one topic.
#[derive(Default)]
pub(super) struct TopicMessages {
    rows: HashMap<KeyDigest, NewestMessage>,
    truncation: Option<Truncation>,
    snapshots: SnapshotTimes,
    /// By partition.
    last: BTreeMap<usize, LastMessage>,
    /// The time after which compaction last removed a message.
    compacted: Option<i64>,
}

impl TopicMessages {
    /// In the second pass: the record of `message`, if that is the newest message of its row.
    pub(super) fn take(&mut self, message: &Message) -> Option<NewestMessage> {
        let Some(key) = &message.key else {
            let envelope = message.envelope();
            let is_truncation = envelope.is_some_and(|envelope| envelope.operation == Operation::Truncate);
            return (!is_truncation).then(|| NewestMessage::of(message, envelope.as_ref()));
        };
        let Entry::Occupied(entry) = self.rows.entry(digest(key)) else { return None };
        let NewestMessage { partition, offset, is_deletion, .. } = *entry.get();
        // Since the first pass, compaction may have removed a deletion, and left its tombstone.
        let stands_in = is_deletion && message.value.is_none() && message.offset > offset;
        let is_newest = partition as usize == message.partition && (offset == message.offset || stands_in);
        is_newest.then(|| entry.remove())
    }

    /// What has followed `message`, whose record is `newest`.
    pub(super) fn later_event(&self, message: &Message, newest: &NewestMessage) -> Option<LaterEvent> {
        let is_truncated = self.truncation.is_some_and(|truncation| {
            let follows = |(truncation, row): (LogPlace, LogPlace)| {
                truncation.position < row.position && truncation.is_at_or_before(row)
            };
            let is_sent_before = match newest.sent.cmp(&truncation.sent) {
                Ordering::Less => true,
                Ordering::Equal => message.envelope().is_some_and(|it| it.origin.position < truncation.position),
                Ordering::Greater => false,
            };
            is_sent_before && !truncation.place().zip(newest.place).is_some_and(follows)
        });
        let SnapshotTimes { any, probably_finished, finished } = self.snapshots;
        let sent = Some(newest.sent);
        if is_truncated || sent < finished {
            Some(LaterEvent::Removal)
        } else if sent < probably_finished {
            Some(LaterEvent::ProbablyFinishedSnapshot)
        } else {
            (sent < any).then_some(LaterEvent::UnfinishedSnapshot)
        }
    }

    /// Whether a truncation or a complete snapshot has followed any message.
    pub(super) fn is_removed(&self, message: &Message) -> bool {
        let record = NewestMessage::of(message, message.envelope().as_ref());
        self.later_event(message, &record) == Some(LaterEvent::Removal)
    }

    /// The last truncation, unless a snapshot has followed it.
    pub(super) fn truncation_after_snapshots(&self) -> Option<Truncation> {
        self.truncation.filter(|truncation| Some(truncation.sent) > self.snapshots.any)
    }

    /// The partitions that end with a deletion, whose tombstone is still to come.
    pub(super) fn partitions_before_a_tombstone(&self) -> BTreeSet<usize> {
        self.last.iter().filter(|(_, last)| last.is_deletion).map(|(partition, _)| *partition).collect()
    }
}

/// A share of all keys: those whose digests have the bits of `selector` where `mask` has a 1. By default, all keys.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct KeyShare {
    mask: u64,
    selector: u64,
}

impl KeyShare {
    pub(super) fn has(self, key: &[u8]) -> bool {
        self.has_digest(&digest(key))
    }

    /// The number of shares of this size.
    pub(super) fn parts(self) -> u64 {
        self.mask.saturating_add(1)
    }

    fn has_digest(self, digest: &KeyDigest) -> bool {
        (u128::from_le_bytes(*digest) as u64 ^ self.selector) & self.mask == 0
    }
}

/// The newest messages of all topics.
#[derive(Default)]
pub(super) struct NewestMessages {
    topics: HashMap<String, TopicMessages>,
    events: RecentEvents,
    pub(super) snapshots: DebeziumSnapshots,
    /// The keys whose messages are found.
    pub(super) share: KeyShare,
}

impl NewestMessages {
    /// Notes the next message of a partition.
    pub(super) fn note(&mut self, message: &Message) {
        let envelope = message.envelope();
        let next = NewestMessage::of(message, envelope.as_ref());
        envelope.iter().for_each(|envelope| self.snapshots.note(message, envelope));
        let topic = self.topics.entry(message.topic.clone()).or_default();
        let last = LastMessage { offset: message.offset, time: message.time, is_deletion: next.is_deletion };
        let before_gap = topic.last.insert(message.partition, last).filter(|before| before.offset + 1 < last.offset);
        topic.compacted = topic.compacted.max(before_gap.map(|before| before.time));
        let Some(key) = message.key.as_deref().map(digest) else {
            if let Some(Envelope { operation: Operation::Truncate, origin }) = envelope {
                let truncation = Truncation { sent: message.time, position: origin.position, committed: origin.time };
                topic.truncation = Some(topic.truncation.map_or(truncation, |known| known.later(truncation)));
            }
            return;
        };
        if !self.share.has_digest(&key) {
            return;
        }
        let change = envelope.map(|envelope| envelope.origin).filter(|origin| origin.snapshot == SnapshotMarker::No);
        let is_known = change.is_some() && self.events.repeats((&message.topic, key, next.place));
        let is_known = if Mutant::OlderRowsWin.is_on() { false } else { is_known };
        let newest = match topic.rows.entry(key) {
            Entry::Vacant(entry) => {
                entry.insert(next);
                return;
            }
            Entry::Occupied(entry) => entry.into_mut(),
        };
        if std::mem::take(&mut newest.expects_tombstone) && message.value.is_none() {
            return;
        }
        if is_known && change.is_some_and(|origin| newest.covers(&origin)) {
            newest.expects_tombstone = next.is_deletion;
            // Compaction keeps the copy of an event, and may remove the original before the second pass.
            if next.place == newest.place {
                *newest = NewestMessage { sent: newest.sent.min(next.sent), ..next };
            }
        } else if newest.partition == next.partition || newest.sent <= next.sent {
            // A row moves to another partition if partitions are added.
            *newest = next;
        }
    }

    /// Halves the share until at most `max_keys` keys remain. Consecutive selectors choose all shares in turn.
    pub(super) fn limit(&mut self, max_keys: usize, selector: u64) {
        while self.topics.values().map(|topic| topic.rows.len()).sum::<usize>() > max_keys && self.share.mask < u64::MAX
        {
            let share = KeyShare { mask: (self.share.mask << 1) | 1, selector };
            for topic in self.topics.values_mut() {
                topic.rows.retain(|key, _| share.has_digest(key));
                topic.rows.shrink_to_fit();
            }
            self.share = share;
        }
    }

    /// After the first pass: the messages of `topic`, for the second pass.
    pub(super) fn take_topic(&mut self, topic: &str) -> TopicMessages {
        self.events = RecentEvents::default();
        let messages = self.topics.remove(topic).unwrap_or_default();
        TopicMessages { snapshots: self.snapshots.times(topic, messages.compacted), ..messages }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages of one row. `u3` is an update at the position and the time 3, and `-` a tombstone.
    fn messages(events: &str, is_binlog: bool) -> Vec<Message> {
        let message = |(offset, event): (i64, &str)| {
            let (op, at) = event.split_at(1);
            let position = if is_binlog { r#""file":"bin.1","pos""# } else { r#""lsn""# };
            let value = format!(r#"{{"op":"{op}","after":{{}},"source":{{{position}:{at},"ts_ms":{at}}}}}"#);
            let (key, value) = ((op != "t").then(|| b"1".to_vec()), (op != "-").then(|| value.into_bytes()));
            Message { topic: "a".to_owned(), partition: 0, offset, epoch: 0, time: offset, key, value }
        };
        (0..).zip(events.split(' ')).map(message).collect()
    }

    /// The offsets that the second pass takes from `second`, each with whether its row was removed later.
    fn taken(first: &[Message], second: &[Message]) -> Vec<(i64, bool)> {
        let mut newest = NewestMessages::default();
        first.iter().for_each(|message| newest.note(message));
        let mut topic = newest.take_topic("a");
        let take = |message: &Message| {
            let found = topic.take(message)?;
            Some((message.offset, topic.later_event(message, &found).is_some()))
        };
        second.iter().filter_map(take).collect()
    }

    #[test]
    fn repeated_events_do_not_count() {
        for (events, offset, is_removed, why) in [
            ("c1 u2 c1", 1, false, "the update is still to be repeated"),
            ("c1 u2 c1 u2", 3, false, "the copy outlasts compaction"),
            ("u2 c1 u2", 2, false, "the first original was compacted"),
            ("c8 u9 u1", 2, false, "the database has moved"),
            ("c1 d2 -", 1, false, "only the deletion has a position"),
            ("c1 d2 - c3 c1 d2 -", 3, false, "the tombstone is repeated too"),
            ("c1 -", 1, false, "the deletion was compacted"),
            ("c1 t2 c1", 2, true, "the truncation is still to be repeated"),
            ("t1 c2 t1", 1, false, "the insertion is still to be repeated"),
            ("c2 t1 c2", 2, false, "the original truncation has expired"),
            ("t1 c2 t3 t1", 1, true, "the second truncation is still to be repeated"),
        ] {
            let messages = messages(events, false);
            assert_eq!(taken(&messages, &messages), [(offset, is_removed)], "{events}: {why}");
        }
    }

    #[test]
    fn uncounted_changes_at_one_position_of_a_binlog_are_no_repetitions() {
        for (events, offset) in [("u1 d1 - u1", 3), ("u1 u2 u1", 1)] {
            let messages = messages(events, true);
            assert_eq!(taken(&messages, &messages), [(offset, false)], "{events}");
        }
    }

    #[test]
    fn a_tombstone_stands_in_for_a_deletion_that_was_compacted_between_the_passes() {
        let messages = messages("c1 d2 -", false);
        assert_eq!(taken(&messages, &messages[2..]), [(2, false)]);
    }

    #[test]
    fn consecutive_selectors_cover_all_keys_within_the_limit() {
        let template = messages("c1", false).remove(0);
        let keyed = |offset: i64| Message { offset, key: Some(offset.to_string().into_bytes()), ..template.clone() };
        let messages: Vec<Message> = (0..300).map(keyed).collect();
        let mut covered = Vec::new();
        for selector in 20_000..20_004 {
            let mut newest = NewestMessages::default();
            for message in &messages {
                newest.note(message);
                newest.limit(100, selector);
            }
            let (share, mut topic) = (newest.share, newest.take_topic("a"));
            assert!(topic.rows.len() <= 100);
            for message in &messages {
                let is_taken = topic.take(message).is_some();
                assert_eq!(is_taken, share.has(message.offset.to_string().as_bytes()));
                covered.extend(is_taken.then_some(message.offset));
            }
        }
        covered.sort_unstable();
        assert_eq!(covered, Vec::from_iter(0..300));
    }
}

//! Finds Debezium's snapshots in topics that are read from their beginning. Debezium takes a snapshot when it has missed changes,
//! so a row is gone if its last message is older than the last snapshot of its table. Times are those of messages, in
//! milliseconds since 1970.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::change_batches::Message;
use super::held_rows::Loss;
use super::late_rows::QUIET_TIME_MS;
use super::message::{Envelope, SnapshotMarker};

/// When the last snapshot of a table began, for three degrees of completeness; `None` without such a snapshot.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SnapshotTimes {
    pub(super) any: Option<i64>,
    /// Debezium has gone on to another table, or compaction may have removed the table's last row.
    pub(super) probably_finished: Option<i64>,
    /// The topic has the table's last row.
    pub(super) finished: Option<i64>,
}

/// All snapshots, by their position in the database's log.
#[derive(Debug, Default)]
pub(super) struct DebeziumSnapshots {
    known: HashMap<u64, TableSnapshots>,
    /// The time of the latest row of any snapshot, by topic.
    latest_rows: HashMap<String, i64>,
}

#[derive(Debug, Default)]
struct TableSnapshots {
    /// The topics with rows of it, and the time of the first one, in milliseconds since 1970.
    topics: BTreeMap<String, i64>,
    /// Whether it read all tables, and finished.
    has_all: bool,
    has_ended: bool,
    /// The topics whose last row is there. The end of the snapshot may arrive in one topic before the rest of another.
    complete: BTreeSet<String>,
}

impl TableSnapshots {
    /// Whether Debezium has got beyond the table of `topic`, which it began at `since`.
    fn has_passed(&self, topic: &str, since: i64) -> bool {
        self.has_ended || self.complete.contains(topic) || self.topics.values().any(|other| *other > since)
    }
}

impl DebeziumSnapshots {
    /// Notes a message if it is a row of a snapshot.
    pub(super) fn note(&mut self, message: &Message, envelope: &Envelope) {
        let origin = envelope.origin;
        let Some(position) = origin.position.filter(|_| envelope.is_in_snapshot()) else { return };
        let latest = self.latest_rows.entry(message.topic.clone()).or_insert(message.time);
        *latest = message.time.max(*latest);
        let known = self.known.entry(position).or_default();
        let since = known.topics.entry(message.topic.clone()).or_insert(message.time);
        *since = message.time.min(*since);
        if origin.snapshot != SnapshotMarker::Whole {
            known.complete.insert(message.topic.clone());
        }
        if origin.snapshot == SnapshotMarker::End {
            known.has_ended = true;
            known.has_all = origin.is_anew;
        }
    }

    /// The snapshots of a topic's table, each with its time.
    fn of(&self, topic: &str) -> impl Iterator<Item = (i64, &TableSnapshots)> {
        self.known.values().filter_map(move |known| {
            // Nothing is sent about empty tables.
            let of_all = || known.topics.values().min().filter(|_| known.has_all);
            Some((*known.topics.get(topic).or_else(of_all)?, known))
        })
    }

    /// `compacted` is the time after which compaction last removed a message of `topic`.
    pub(super) fn times(&self, topic: &str, compacted: Option<i64>) -> SnapshotTimes {
        let mut times = SnapshotTimes::default();
        for (since, snapshot) in self.of(topic) {
            times.any = times.any.max(Some(since));
            if snapshot.has_passed(topic, since) || compacted >= Some(since) {
                times.probably_finished = times.probably_finished.max(Some(since));
            }
            if snapshot.complete.contains(topic) {
                times.finished = times.finished.max(Some(since));
            }
        }
        times
    }

    /// Why the last snapshot of a topic's table does not prove that its missing rows are gone, if it does not.
    pub(super) fn loss(&self, topic: &str) -> Option<Loss> {
        let (_, last) =
            self.of(topic).max_by_key(|(since, _)| *since).filter(|(_, last)| !last.complete.contains(topic))?;
        Some(if last.topics.contains_key(topic) { Loss::UnfinishedSnapshot } else { Loss::NotInSnapshot })
    }

    /// Whether a topic got a row of a snapshot so shortly before `now` that rows of other partitions may still arrive.
    pub(super) fn is_recent(&self, topic: &str, now: u64) -> bool {
        self.latest_rows.get(topic).is_some_and(|time| now.saturating_sub(time.unsigned_abs()) < QUIET_TIME_MS)
    }

    /// The position of a snapshot whose last rows are still to come, and the topics with rows of it.
    pub(super) fn unfinished(&self) -> Option<(u64, impl Iterator<Item = &String>)> {
        let begun = |known: &TableSnapshots| known.topics.values().min().copied();
        let (position, last) = self.known.iter().max_by_key(|(_, known)| begun(known))?;
        (!last.has_ended || last.complete.len() < last.topics.len()).then_some((*position, last.topics.keys()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(topic: &str, partition: usize, offset: i64, time: i64, marker: &str, position: u64) -> Message {
        let source = format!(r#"{{"snapshot":"{marker}","lsn":{position},"sequence":"[null,\"{position}\"]"}}"#);
        let value = format!(r#"{{"op":"r","after":{{"id":{offset}}},"source":{source}}}"#).into_bytes();
        Message { topic: topic.to_owned(), partition, offset, epoch: 0, time, key: None, value: Some(value) }
    }

    #[test]
    fn the_last_snapshot_sets_the_cutoff_time_for_the_rows_of_each_topic() {
        let mut snapshots = DebeziumSnapshots::default();
        let unfinished = |snapshots: &DebeziumSnapshots| {
            snapshots.unfinished().map(|(position, topics)| (position, topics.cloned().collect::<Vec<_>>()))
        };
        let since = |snapshots: &DebeziumSnapshots, topic: &str| snapshots.times(topic, None).any;
        let note = |snapshots: &mut DebeziumSnapshots, message: Message| {
            snapshots.note(&message, &message.envelope().expect("it has one"));
        };
        assert_eq!((since(&snapshots, "a"), unfinished(&snapshots)), (None, None));
        // Partitions are read one after another.
        for (partition, offset, time, marker, position) in [
            (1, 0, 1_010, "true", 100),
            (1, 1, 1_012, "true", 100),
            (1, 2, 9_003, "true", 500),
            (1, 3, 9_004, "false", 520),
            (0, 0, 1_000, "first", 100),
            (0, 1, 1_020, "last", 100),
            (0, 2, 9_001, "true", 500),
        ] {
            note(&mut snapshots, row("a", partition, offset, time, marker, position));
        }
        assert_eq!((since(&snapshots, "a"), since(&snapshots, "b")), (Some(9_001), Some(1_000)));
        assert_eq!(unfinished(&snapshots), Some((500, vec!["a".to_owned()])));
        note(&mut snapshots, row("b", 0, 0, 9_005, "last", 500));
        assert_eq!(["a", "b", "c"].map(|topic| since(&snapshots, topic)), [9_001, 9_005, 9_001].map(Some));
        let losses = ["a", "b", "c"].map(|topic| snapshots.loss(topic));
        assert_eq!(losses, [Some(Loss::UnfinishedSnapshot), None, Some(Loss::NotInSnapshot)]);
        assert_eq!(unfinished(&snapshots), Some((500, vec!["a".to_owned(), "b".to_owned()])), "the rest of a is late");
        note(&mut snapshots, row("a", 0, 3, 9_004, "last_in_data_collection", 500));
        assert_eq!(unfinished(&snapshots), None);
        assert!(snapshots.is_recent("a", 10_000) && !snapshots.is_recent("a", 9_004 + QUIET_TIME_MS));
    }
}

//! The Kafka connector's checkpoint, which the cluster stores together with the rows: the next offset of each
//! partition, and the state that orders the versions of rows. A *generation* is the leading part of a version (see
//! `version_order`).

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::model::limits;
use serde::{Deserialize, Serialize};

use super::change_batches::Message;
use super::held_rows::{Losses, OpenReconcile};
use super::late_rows::DelayedRemovals;
use super::skipped_deletions::SkippedDeletions;
use super::version_order::VersionOrder;
use crate::ingest::Position;

pub(super) const NO_EPOCH: i32 = -1;
/// What the findings add to a stored position, at most.
const FINDINGS_BYTES: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct TopicsPosition {
    /// The identity of each topic, and the next offsets of its partitions.
    pub(super) topics: BTreeMap<String, (String, Vec<i64>)>,
    /// Everything that could be read at this time is stored, in milliseconds since 1970.
    pub(super) time: u64,
    /// The same for all acknowledged messages, also those behind an open transaction; 0 if that is unknown.
    #[serde(skip)]
    pub(super) complete_to: u64,
    /// Counts the calls that did not advance the offsets.
    step: u64,
    pub(super) order: VersionOrder,
    /// The generation in which all rows were last read.
    pub(super) since: u64,
    /// The topics with rows of Debezium's current snapshot: the first generation of these rows, and the snapshot's
    /// position in the log.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) snapshots: BTreeMap<String, (u64, u64)>,
    /// Truncated tables, by topic, with the position in the log. Earlier events may still arrive from other partitions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) emptied: BTreeMap<String, u64>,
    /// The partitions whose last message was a deletion, by topic. A redundant message without a value follows it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) deleted: BTreeMap<String, BTreeSet<usize>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) verified: Option<Verification>,
    /// The leader epochs of the offsets in `topics`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    epochs: BTreeMap<String, Vec<Epochs>>,
    /// The losses whose reconcile has not ended.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) losses: Losses,
    #[serde(default, skip_serializing_if = "OpenReconcile::is_empty")]
    pub(super) reconcile: OpenReconcile,
    #[serde(default, skip_serializing_if = "SkippedDeletions::is_empty")]
    pub(super) skipped: SkippedDeletions,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) delayed: DelayedRemovals,
    /// See [`Position::has_whole_joins`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    whole_joins: bool,
}

/// Identifies the log that an offset belongs to: after an unclean election, other messages get the same offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(i32, i32)", into = "(i32, i32)")]
pub(super) struct Epochs {
    /// The last leader that is known to have all messages before the offset.
    pub(super) leader: i32,
    /// The leader that appended the last of these messages.
    pub(super) message: i32,
}

impl Default for Epochs {
    fn default() -> Self {
        Self { leader: NO_EPOCH, message: NO_EPOCH }
    }
}

impl From<(i32, i32)> for Epochs {
    fn from((leader, message): (i32, i32)) -> Self {
        Self { leader, message }
    }
}

impl From<Epochs> for (i32, i32) {
    fn from(Epochs { leader, message }: Epochs) -> Self {
        (leader, message)
    }
}

/// The result of the last comparison with the database behind the topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// When it ended, in milliseconds since 1970.
    pub at: u64,
    pub rows: u64,
    pub differences: u64,
}

impl TopicsPosition {
    /// Reads the bytes of [`Self::to_bytes`]; `None` for any others.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let bytes = serde_json::to_vec(self).expect("texts and numbers are always JSON");
        let fits = bytes.len() + FINDINGS_BYTES <= limits::SOURCE_POSITION_BYTES;
        if !fits && !self.reconcile.is_empty() {
            // A restarted connector then reloads, and finds the incomplete snapshots again.
            let mut smaller = Self { reconcile: OpenReconcile::default(), ..self.clone() };
            smaller.losses.retain(|_, loss| !loss.is_of_snapshot());
            return smaller.to_bytes();
        }
        if fits || self.epochs.is_empty() {
            return bytes;
        }
        // A source with so many partitions keeps working, and notices a truncation only while its connector runs.
        Self { epochs: BTreeMap::new(), ..self.clone() }.to_bytes()
    }

    pub(super) fn epochs(&self, topic: &str, partition: usize) -> Epochs {
        self.epochs.get(topic).and_then(|epochs| epochs.get(partition)).copied().unwrap_or_default()
    }

    pub(super) fn set_epochs(&mut self, topic: &str, partition: usize, epochs: Epochs) {
        let all = self.epochs.entry(topic.to_owned()).or_default();
        if all.len() <= partition {
            all.resize(partition + 1, Epochs::default());
        }
        all[partition] = epochs;
    }

    /// The next offset of a partition; `None` for an unknown partition.
    pub(super) fn next(&self, topic: &str, partition: usize) -> Option<i64> {
        self.topics.get(topic)?.1.get(partition).copied()
    }

    /// Whether `message` lies before the offsets, so that a connector has applied it.
    pub(super) fn has_consumed(&self, message: &Message) -> bool {
        Some(message.offset) < self.next(&message.topic, message.partition)
    }

    /// Advances the next offset of a partition to `next`, if that is further.
    pub(super) fn pass(&mut self, topic: &str, partition: usize, next: i64) {
        let (_, offsets) = self.topics.entry(topic.to_owned()).or_default();
        if offsets.len() <= partition {
            offsets.resize(partition + 1, 0);
        }
        offsets[partition] = offsets[partition].max(next);
    }

    /// The position for reading all rows again: newer than everything before.
    pub(super) fn for_reload(&self) -> Self {
        let mut order = self.order.clone();
        let since = order.next().commit;
        Self { order, since, step: self.step + 1, verified: self.verified, ..Self::default() }
    }

    /// Goes on after all rows were read: `snapshot` is the position of Debezium's unfinished snapshot, and the topics with
    /// rows of it. Its next rows are newer than all that was read.
    pub(super) fn resume<'t>(&mut self, snapshot: Option<(u64, impl Iterator<Item = &'t String>)>) {
        self.order.end_snapshot();
        let since = self.since;
        self.snapshots = snapshot.map_or_else(BTreeMap::new, |(position, topics)| {
            topics.map(|topic| (topic.clone(), (since, position))).collect()
        });
    }
}

impl Position for TopicsPosition {
    fn next_step(self) -> Self {
        Self { step: self.step + 1, ..self }
    }

    fn has_whole_joins(&self) -> bool {
        self.whole_joins
    }

    fn with_whole_joins(self, whole_joins: bool) -> Self {
        Self { whole_joins, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_positions_round_trip() {
        let mut position = TopicsPosition::default();
        position.pass("crm.public.folders", 2, 17);
        position.pass("crm.public.folders", 2, 16);
        assert_eq!(position.topics["crm.public.folders"].1, [0, 0, 17]);
        assert_eq!((position.next("crm.public.folders", 1), position.next("crm.public.folders", 3)), (Some(0), None));
        position.order.next();
        let position = position.next_step();
        assert_eq!(TopicsPosition::read(&position.to_bytes()), Some(position.clone()));
        assert_eq!(
            String::from_utf8_lossy(&position.to_bytes()),
            r#"{"topics":{"crm.public.folders":["",[0,0,17]]},"time":0,"step":1,"order":{"generation":1,"server":0,"newest":0,"beside":0},"since":0}"#
        );
        assert_eq!(TopicsPosition::read(br#"{"lsn":"1/AB","step":3,"snapshot":"0/7"}"#), None);
    }

    #[test]
    fn epochs_are_stored_beside_the_offsets_while_they_fit() {
        let stored = concat!(
            r#"{"topics":{"a":["1",[4,7]]},"time":0,"step":1,"#,
            r#""order":{"generation":1,"server":0,"newest":0,"beside":0},"since":0}"#
        );
        let stored = stored.as_bytes();
        let mut position = TopicsPosition::read(stored).expect("as 1.3.0 wrote it");
        assert_eq!(position.epochs("a", 1), Epochs::default());
        position.set_epochs("a", 1, Epochs { leader: 3, message: 2 });
        let appended = br#","epochs":{"a":[[-1,-1],[3,2]]}}"#;
        assert_eq!(position.to_bytes(), [&stored[..stored.len() - 1], &appended[..]].concat());
        assert_eq!(TopicsPosition::read(&position.to_bytes()).as_ref(), Some(&position));
        for partition in 0..1_500 {
            position.pass("a", partition, 123_456_789);
            position.set_epochs("a", partition, Epochs { leader: 3, message: 2 });
        }
        assert!(position.to_bytes().len() <= limits::SOURCE_POSITION_BYTES);
    }
}

//! A compact form of a node's trail (its change log files), with hashes in place of the text, so that an hour's run can
//! keep the trail of every node.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use super::{LogEntry, Qualifiers, Relationship, Store, Update};

/// What one node's trail had at the end of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trail {
    /// The node, counted from 1. A node that was replaced goes on with the trail of its predecessor.
    pub node: usize,
    /// The index that all nodes had applied by then.
    pub through: u64,
    /// Whether history ended during the run. Otherwise a node can get every change.
    pub may_have_gaps: bool,
    /// Its whole lines, in their order.
    pub lines: Vec<TrailLine>,
}

/// One line. The names in files are short, since there are millions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrailLine {
    /// The entry.
    #[serde(rename = "i")]
    pub index: u64,
    /// The entry of the change before it; for a gap, the last one before the gap.
    #[serde(rename = "p")]
    pub previous: u64,
    /// The number of the lines of the entry before this one.
    #[serde(rename = "b", default, skip_serializing_if = "is_zero")]
    pub parts_before: u32,
    /// The number of those after it.
    #[serde(rename = "a", default, skip_serializing_if = "is_zero")]
    pub parts_after: u32,
    /// What it says.
    #[serde(rename = "c")]
    pub content: TrailContent,
    /// A hash of its text without the hash chain.
    #[serde(rename = "h")]
    pub hash: u32,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// What a line says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrailContent {
    /// The changes after `previous` and up to `index` are missing.
    Gap,
    /// Relationships of a store changed; with their [`UpdateSum`].
    Updates(Store, UpdateSum),
    /// Something about the schema of a store changed.
    Schema(Store),
    /// Something that no watch reports.
    Other,
}

/// The sum of the hashes of updates. So the parts of a large change add up to it, and an update that is there twice shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UpdateSum(u32);

/// The first bytes of the hash of a text.
pub fn short_hash(text: &str) -> u32 {
    u32::from_le_bytes(*blake3::hash(text.as_bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

impl UpdateSum {
    /// The sum of updates as a trail has them.
    pub fn of_texts<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Self {
        texts.into_iter().fold(Self::default(), |sum, text| sum.plus(Self(short_hash(text.as_ref()))))
    }

    /// The sum that a trail must have for an entry of the log.
    pub fn of_entry(entry: &LogEntry) -> Self {
        Self::of_texts(entry.updates.iter().map(text_of))
    }

    /// The sum of both.
    pub fn plus(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }
}

/// An update as a trail must have it: with the name of its caveat, and without the value.
fn text_of(update: &Update) -> String {
    let (verb, Relationship { kind, id, relation, subject, terms }) = match update {
        Update::Touch(relationship) => ("touch", relationship),
        Update::Delete(relationship) => ("delete", relationship),
    };
    let Qualifiers { level, time } = terms;
    let mut text = format!("{verb} {kind}:{id}#{relation}@{subject}");
    if level.is_some() {
        text.push_str("[enough]");
    }
    if let Some(time) = time {
        write!(text, "[expires at {time} ms]").expect("writing to a string");
    }
    text
}

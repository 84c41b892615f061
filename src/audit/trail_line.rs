//! The format of one line of the *trail*: the log of every change of the cluster, which nodes write to files for
//! auditing.
//!
//! Invariant: except for gaps, a line is a function of the replicated state. So all nodes have equal lines at one
//! [`TrailPosition`], whatever their settings and clocks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The `kind` of every line of the trail.
pub const TRAIL_KIND: &str = "trail";
/// The cause of a gap without changes, which says that the cluster has lost the changes in the lines before it.
pub const HISTORY_REPLACED: &str = "history_replaced";

/// The kind of event that a line of the trail records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrailEvent {
    /// Relationships were written or deleted by name.
    Write,
    /// Relationships were deleted by a filter.
    Delete,
    /// A write was taken back.
    Undo,
    Expire,
    /// A source, or rows of it, changed.
    Source,
    /// A schema or model was written, or a version of it kept, rolled out, tried or dropped.
    Schema,
    /// The floors of a store were replaced.
    Floors,
    /// A counter was registered or unregistered.
    Counter,
    /// A store was created or deleted.
    Store,
    Suspend,
    /// Suspensions were ended by a caller.
    Resume,
    /// Suspensions ended because their time was over.
    SuspensionEnd,
    /// An enforcement point, or the mode of a type, changed.
    Enforcement,
    /// A node was admitted or placed, or the members changed.
    Members,
    /// The feature level, the home region, the regions with local reads or the log's time was set.
    Cluster,
    /// The cluster was founded from a backup, which has the entries up to `index`.
    Restore,
    /// The cluster was founded from a member's state, which has the entries up to `index`.
    Recover,
    /// The changes above `previous` and up to `index`, if there were any, are not in this trail.
    Gap,
    /// An event of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Where a line stands among the changes of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TrailPosition {
    /// The lineage, as `cluster status` prints it.
    pub lineage: String,
    /// The index of the log entry.
    pub index: u64,
    /// The number of the line among those of the entry, from 1.
    pub part: u32,
}

/// A change that took effect, or a part of a large one, or a gap.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TrailLine {
    /// The log's time at the entry, in RFC 3339. For a gap: when the node noticed it.
    pub time: String,
    /// [`TRAIL_KIND`].
    pub kind: String,
    /// The lineage of the cluster that made the change.
    pub lineage: String,
    /// The index of the log entry.
    pub index: u64,
    /// The index of the change before this one: a line is missing if the line before has a lower `index`. For a gap: the
    /// last index before it.
    pub previous: u64,
    /// The number of this line among those of the entry, from 1.
    pub part: u32,
    /// The number of lines of the entry.
    pub parts: u32,
    pub event: TrailEvent,
    /// The id of the store; `None` for the default store, and for what concerns no single store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The name of the store at that time, also `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_name: Option<String>,
    /// The zookie of the change, if it is about a store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zookie: Option<String>,
    /// The name of the key; `None` for what the cluster did by itself.
    pub key: Option<String>,
    /// On whose behalf the key claimed to act.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// The reason that the caller gave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The caller's `quorate-operation`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// What else the event has, such as the digest of a schema. Each part repeats it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<String, Value>,
    /// The relationships that changed, each as `touch R` or `delete R`, without the values of caveats.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relationships: Vec<String>,
    /// The subjects whose suspensions began, changed or ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<String>,
}

impl TrailLine {
    /// `None` if the text is not a line of a trail. The fields of the hash chain are ignored.
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str::<Self>(text).ok().filter(|line| line.kind == TRAIL_KIND)
    }

    /// The position, at which all nodes have equal lines. A gap has none.
    pub fn position(&self) -> Option<TrailPosition> {
        let position = TrailPosition { lineage: self.lineage.clone(), index: self.index, part: self.part };
        (self.event != TrailEvent::Gap).then_some(position)
    }

    /// For people, if this is a gap with the cause [`HISTORY_REPLACED`].
    pub fn replaced_history(&self) -> Option<String> {
        let through = self
            .details
            .get("lost_through")
            .filter(|_| self.details.get("cause").is_some_and(|it| it == HISTORY_REPLACED))?;
        let first = self.index.saturating_add(1);
        Some(format!(
            "the cluster's volumes were set back: it has lost the changes from index {first} to {through} before this line"
        ))
    }

    /// Encodes the line, with its line break. Equal lines give equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write_to(&mut bytes);
        bytes
    }

    /// Appends [`TrailLine::to_bytes`].
    pub fn write_to(&self, bytes: &mut Vec<u8>) {
        serde_json::to_writer(&mut *bytes, self).expect("a line is plain data with string keys");
        bytes.push(b'\n');
    }
}

//! Defines feature levels: numbered sets of features that a whole cluster can rely on, even while its nodes run
//! different versions of the binary.
//!
//! A level is a promise about replicated bytes. If binaries below some level would not apply a command, or would apply
//! it differently, then the command is proposed only once the *state* has that level
//! ([`CommandBody::level`](super::CommandBody::level)). The state reaches it by a command of its own, when every member
//! supports it. So no two versions ever apply the same entry with different effects. A level is never lowered: data
//! written under it may be meaningless to a binary below it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A feature level. Numbers are append-only; the constants describe what each adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeatureLevel(u32);

impl FeatureLevel {
    /// Everything from before levels were introduced. A state that names no level has this one.
    pub const FIRST: Self = Self(1);
    /// The localities of nodes and the home region are replicated.
    pub const LOCALITIES: Self = Self(2);
    /// Apply ignores expired relationships, and they are removed; deletions are reported with the qualifiers of the
    /// relationship.
    pub const EXPIRATION: Self = Self(3);
    /// A deletion by filter names its starting point, so that a deletion in steps can continue.
    pub const DELETION_IN_STEPS: Self = Self(4);
    /// The annotation of a permission can name a type with a prefix. This needs a level because a schema is replicated
    /// as text, and every node reads it.
    pub const PREFIXED_ANNOTATIONS: Self = Self(4);
    /// The matches of wide filters are searched before a change is proposed.
    pub const PRESCANNED_CHANGES: Self = Self(4);
    /// There are stores beside the default one.
    pub const STORES: Self = Self(4);
    /// A store has versions of its schema beside the active one.
    pub const SCHEMA_VERSIONS: Self = Self(5);
    /// Apply limits how much may have been written since a change was prescanned.
    pub const BOUNDED_PRESCANS: Self = Self(5);
    /// A part of the checks can be tried with another schema.
    pub const SHADOWS: Self = Self(5);
    /// Relationships can follow a user's source, and are then owned by its rows.
    pub const INGESTION: Self = Self(6);
    /// Enforcement points are registered, and writes can wait for them.
    pub const POINTS: Self = Self(6);
    /// The schema of a store can be in the language of OpenFGA.
    pub const LANGUAGES: Self = Self(6);
    /// An enforcement point can continue without the cluster; no write waits for it.
    pub const UNAWAITED_POINTS: Self = Self(7);
    /// Deleted rows are forgotten if their source repeats nothing older.
    pub const SETTLED_DELETIONS: Self = Self(7);
    /// Models and candidates are written once, however often their client sends them; a model can be a candidate.
    pub const KEYED_MODELS: Self = Self(7);
    /// Stores with models keep when each relationship was written, for as long as it exists.
    pub const WRITE_TIMES: Self = Self(8);
    /// Subjects can be suspended.
    pub const SUSPENSIONS: Self = Self(9);
    /// A write keeps its time, key and reason, for as long as one of its relationships exists.
    pub const PROVENANCE: Self = Self(9);
    /// Schemas can have attributes, and an update can replace the value of one.
    pub const ATTRIBUTES: Self = Self(9);
    /// Writes that change nothing leave intents, which an undo obeys.
    pub const INTENTS: Self = Self(10);
    /// Every command names its author, and each change that takes effect is recorded for the trail of changes.
    pub const TRAIL: Self = Self(10);
    /// A suspension can be made so that it shortens none.
    pub const SUSPENSION_EXTENSIONS: Self = Self(10);
    /// A row of a source can give relationships while it is listed as failed, or as waiting for a schema.
    pub const PARTIAL_ROWS: Self = Self(10);
    /// An operator can set the log's time back.
    pub const TIME_REPAIR: Self = Self(10);
    /// A model can be written on the condition that a certain one is the latest.
    pub const MODEL_REPLACEMENTS: Self = Self(10);
    /// The nodes of some regions can hold read leases, and writes wait for them.
    pub const LOCAL_READS: Self = Self(11);
    /// Every undo leaves an intent, and so does a write that is refused because what it asks for is so already.
    pub const UNDO_INTENTS: Self = Self(11);
    /// Each state of the retained history keeps a hash of the log up to it.
    pub const HISTORY_HASHES: Self = Self(11);
    /// Attributes can have any constant as default, permissions can ask `has`, and an unreadable value is marked.
    pub const ATTRIBUTE_DEFAULTS: Self = Self(12);
    /// Continuous backups say how far they are, a deleted store keeps its restrictions, and a store can be filled before it
    /// answers.
    pub const CONTINUOUS_BACKUP: Self = Self(12);
    /// The relationships of each store are counted, and can have a limit.
    pub const STORE_SIZES: Self = Self(12);
    /// A restored store records its origin and when it was complete, and keeps the ids of its schema versions.
    pub const STORE_COPIES: Self = Self(13);
    /// The cluster knows the time of the last full backup in each backup location.
    pub const FULL_BACKUP_AGE: Self = Self(13);
    /// One entry deletes an object wherever it is the resource or the subject.
    pub const OBJECT_DELETION: Self = Self(13);
    /// A source can have a maximum silence.
    pub const MAX_SILENCE: Self = Self(13);
    /// A store can be read-only for everybody but a migration.
    pub const READ_ONLY_STORES: Self = Self(13);
    /// A store can be paused and sealed, for a move to another cluster.
    pub const STORE_STATES: Self = Self(14);
    /// A store moves with its sources, schema versions, counters and idempotency keys, and the beginning of a pause is recorded.
    pub const MOVED_STATE: Self = Self(15);
    /// The idempotency keys of changes to suspensions, and of undos, are remembered.
    pub const KEYED_SUSPENSIONS_AND_UNDOS: Self = Self(16);
    /// A moved or restored store records which schema versions came from the original.
    pub const COPIED_SCHEMA_VERSIONS: Self = Self(16);
    /// A restored or recovered cluster is closed to queries until an operator opens it.
    pub const CLOSED_CLUSTERS: Self = Self(17);
    /// A read-only store keeps the position of its primary, and can have a maximum silence.
    pub const COPY_POSITIONS: Self = Self(17);
    /// A connector chooses the maximum silence of its source, and can report during a reconcile that the source is current.
    pub const CHOSEN_SILENCES: Self = Self(17);
    /// The state has API keys, and the names of deleted stores.
    pub const CLUSTER_KEYS: Self = Self(17);
    /// The author of a command can name its cluster key, and an actor.
    pub const EXTENDED_AUTHORS: Self = Self(17);
    /// The commands that set the subjects of a relation, and that move relationships to other relations.
    pub const RELATION_COMMANDS: Self = Self(17);
    /// In OpenFGA's `Write`, other content under a remembered idempotency key is a new write.
    pub const REUSABLE_IDEMPOTENCY_KEYS: Self = Self(17);
    /// Changes that take several entries are staged, and published at their end.
    pub const STAGED_JOBS: Self = Self(17);
    /// Nodes return the cursors of depth-first lookups, and page tokens of AuthZEN that contain a cursor of subjects.
    pub const RESUMABLE_LISTS: Self = Self(17);
    /// A row that a sweep has removed comes back with the same version only while all rows are read.
    pub const LASTING_SWEEPS: Self = Self(17);

    /// The lowest level at which a node serves data. A leader raises a lower level by itself, and a peer that does not support
    /// this level is refused. Logs and states of lower levels still open.
    pub const OLDEST_SERVED: Self = Self(16);
    /// The highest level that this binary implements.
    pub const NEWEST: Self = Self(17);

    pub fn new(number: u32) -> Self {
        Self(number)
    }

    pub fn number(self) -> u32 {
        self.0
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The levels that a binary can be a member at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupportedLevels {
    pub lowest: FeatureLevel,
    pub highest: FeatureLevel,
}

impl SupportedLevels {
    /// The levels of a binary that announces none: it predates feature levels.
    pub const UNANNOUNCED: Self = Self { lowest: FeatureLevel::FIRST, highest: FeatureLevel::FIRST };
    /// The levels that this binary implements.
    pub const OURS: Self = Self { lowest: FeatureLevel::FIRST, highest: FeatureLevel::NEWEST };

    /// The levels of this binary. Builds with debug assertions set the highest one to `QUORATE_MAX_FEATURE_LEVEL`,
    /// so that a test can run a cluster of mixed versions with one binary; release builds ignore the variable.
    pub fn supported_here() -> Self {
        let highest = if cfg!(debug_assertions) { max_of_test() } else { None };
        Self { highest: highest.unwrap_or(Self::OURS.highest), ..Self::OURS }
    }

    /// Whether a binary that supports these can be a member at `level`.
    pub fn include(self, level: FeatureLevel) -> bool {
        (self.lowest..=self.highest).contains(&level)
    }
}

fn max_of_test() -> Option<FeatureLevel> {
    let number = std::env::var("QUORATE_MAX_FEATURE_LEVEL").ok()?.parse().ok()?;
    Some(FeatureLevel(number))
}

impl fmt::Display for SupportedLevels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.lowest, self.highest)
    }
}

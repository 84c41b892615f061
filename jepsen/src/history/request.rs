//! The requests that a client can send in a chaos run, and the workloads and stores that they belong to. Also `Row`,
//! one version of a row in the source (the external data that connectors import).

use serde::{Deserialize, Serialize};

use super::{Floors, FloorsInForce, Mode, Relationship, VersionChange};

/// One change of a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Update {
    /// Write it, whether it exists or not.
    Touch(Relationship),
    /// Remove it, whether it exists or not.
    Delete(Relationship),
}

/// A write of relationships, all or nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The operation's own name, which the log carries too. A retry has the name of the first attempt.
    pub op: String,
    /// Relationships that must exist right before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only_if: Vec<Relationship>,
    /// What it changes.
    pub updates: Vec<Update>,
    /// Its idempotency key, under which all attempts together have one effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
    /// If it is sent as an undo: the index of the write that it takes back. `updates` are then what that must change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<u64>,
}

impl Write {
    /// The only type whose relationships are taken back, at most once for each object.
    pub const UNDONE_KIND: &'static str = "record";

    /// The name of the undo of a write to this object. An undo has no metadata, so the object identifies it in the log.
    pub fn name_of_undo(id: &str) -> String {
        format!("undo {id}")
    }
}

/// A request of a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Change relationships.
    Write(Write),
    /// Put this version of the test's schema into force.
    Schema {
        /// The operation's own name.
        op: String,
        version: usize,
    },
    /// Change the versions of the schema beside the active one, or a rollout.
    Version {
        /// The operation's own name.
        op: String,
        change: VersionChange,
    },
    /// Put these floors into force, and no others.
    Floors {
        /// By type.
        floors: Floors,
        /// The floors that they replace; `None` if there were none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replaces: Option<FloorsInForce>,
    },
    /// Suspend a user, or end that.
    Suspension {
        /// Id of the user.
        user: String,
        suspends: bool,
    },
    /// Decide these queries, all on one state.
    Check {
        /// The promise.
        mode: Mode,
        #[serde(rename = "questions")]
        queries: Vec<Relationship>,
    },
    /// Decide these queries by the named version of the schema, whatever a rollout says.
    Pinned {
        /// The promise.
        mode: Mode,
        /// The version's name.
        version: String,
        #[serde(rename = "questions")]
        queries: Vec<Relationship>,
    },
    /// Decide whether content may be changed. Its zookie is stored with the content.
    ContentCheck {
        #[serde(rename = "question")]
        query: Relationship,
    },
    /// List the relationships of a type, or of one object of it.
    List {
        /// The promise.
        mode: Mode,
        /// Type of the objects.
        kind: String,
        /// One object only.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        id: Option<String>,
        /// Read in pages of this size, each from another node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        page: Option<u32>,
    },
    /// Find the objects of a type on which a user has a permission.
    Resources {
        /// The promise.
        mode: Mode,
        /// Type of the objects.
        kind: String,
        permission: String,
        /// Id of the user.
        user: String,
        /// Read in pages of this size, each from another node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        page: Option<u32>,
    },
    /// Find the users who have a permission on an object.
    Subjects {
        /// The promise.
        mode: Mode,
        /// Type of the object.
        kind: String,
        /// Id of the object.
        id: String,
        permission: String,
    },
    /// Expand a permission on an object.
    Expand {
        /// The promise.
        mode: Mode,
        /// Type of the object.
        kind: String,
        /// Id of the object.
        id: String,
        permission: String,
    },
}

impl Request {
    /// Lists the relationships of a type, or of one object of it, in one page.
    pub fn list(mode: Mode, kind: &str, id: Option<&str>) -> Self {
        Self::List { mode, kind: kind.to_owned(), id: id.map(str::to_owned), page: None }
    }

    /// Its name in a history.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Write(_) => "write",
            Self::Schema { .. } => "schema",
            Self::Version { change, .. } => change.label(),
            Self::Floors { .. } => "floors",
            Self::Suspension { suspends: true, .. } => "suspend",
            Self::Suspension { suspends: false, .. } => "resume",
            Self::Check { .. } => "check",
            Self::Pinned { .. } => "pinned-check",
            Self::ContentCheck { .. } => "content-check",
            Self::List { .. } => "list",
            Self::Resources { .. } => "resources",
            Self::Subjects { .. } => "subjects",
            Self::Expand { .. } => "expand",
        }
    }

    pub fn write(&self) -> Option<&Write> {
        if let Self::Write(write) = self { Some(write) } else { None }
    }

    /// The version that it puts into force, if it is a schema.
    pub fn schema_version(&self) -> Option<usize> {
        if let Self::Schema { version, .. } = self { Some(*version) } else { None }
    }

    pub fn version_change(&self) -> Option<&VersionChange> {
        if let Self::Version { change, .. } = self { Some(change) } else { None }
    }

    /// The version that it names, by the cluster's name for it.
    pub fn named_version(&self) -> Option<&str> {
        match self {
            Self::Version { change, .. } => change.names(),
            Self::Pinned { version, .. } => Some(version),
            Self::Write(_)
            | Self::Schema { .. }
            | Self::Floors { .. }
            | Self::Suspension { .. }
            | Self::Check { .. }
            | Self::ContentCheck { .. }
            | Self::List { .. }
            | Self::Resources { .. }
            | Self::Subjects { .. }
            | Self::Expand { .. } => None,
        }
    }

    /// The promise that it asks for, if it is a read.
    pub fn mode(&self) -> Option<Mode> {
        match self {
            Self::Check { mode, .. }
            | Self::Pinned { mode, .. }
            | Self::List { mode, .. }
            | Self::Resources { mode, .. }
            | Self::Subjects { mode, .. }
            | Self::Expand { mode, .. } => Some(*mode),
            Self::ContentCheck { .. } => Some(Mode::Full),
            Self::Write(_)
            | Self::Schema { .. }
            | Self::Version { .. }
            | Self::Floors { .. }
            | Self::Suspension { .. } => None,
        }
    }

    /// Whether it is read page by page.
    pub fn is_paged(&self) -> bool {
        matches!(self, Self::List { page: Some(_), .. } | Self::Resources { page: Some(_), .. })
    }

    /// The types of the objects that a read is about.
    pub fn kinds(&self) -> Vec<&str> {
        match self {
            Self::Check { queries, .. } | Self::Pinned { queries, .. } => {
                queries.iter().map(|query| query.kind.as_str()).collect()
            }
            Self::ContentCheck { query } => vec![&query.kind],
            Self::List { kind, .. }
            | Self::Resources { kind, .. }
            | Self::Subjects { kind, .. }
            | Self::Expand { kind, .. } => vec![kind],
            Self::Write(_)
            | Self::Schema { .. }
            | Self::Version { .. }
            | Self::Floors { .. }
            | Self::Suspension { .. } => Vec::new(),
        }
    }
}

/// The store that a request is about.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Store {
    /// The default store, which always exists.
    #[default]
    Default,
    /// Another one, in which objects have the same names.
    Tenant,
}

impl Store {
    /// The types that are listed to see all of its data. Passes are not among them: no listing has expired relationships.
    pub fn listed_kinds(self) -> &'static [&'static str] {
        match self {
            Self::Default => &[
                "seat", "team", "desk", "register", "document", "folder", "group", "memo", "marker", "chain", "vault",
                "ledger", "till", "door", "badge", "record", "user",
            ],
            Self::Tenant => &["document", "folder"],
        }
    }

    /// Whether it is the default store, which a request need not name.
    pub fn is_default(&self) -> bool {
        *self == Self::Default
    }
}

/// The workload that a request belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Writes before all others begin.
    Setup,
    /// Compare and set by preconditions.
    Register,
    /// Ordered changes of permissions across two objects.
    EnemyA,
    /// Revocation, content check, content stored with its zookie, and a reader elsewhere.
    EnemyB,
    /// Swaps that no reader may see half of.
    Swap,
    /// Such swaps, seen by lookups, expansions and bulk checks.
    Lookup,
    /// Chains of writes, one after the other.
    Order,
    /// Reads no older than a bound.
    Stale,
    /// Reads that ask for less than the floor of their type.
    Floor,
    /// Repeated reads of one state.
    Exact,
    /// Writes that are retried under one idempotency key.
    Retry,
    /// Schemas that change.
    Schema,
    /// Relationships that count for some levels only.
    Caveat,
    /// Relationships that expire.
    Expiration,
    /// Data of one store, asked about in both.
    Store,
    /// Revocations that wait until every edge decides by them, and edges that are asked about them.
    Edge,
    /// Suspensions that wait for all nodes and edges, and queries about the suspended.
    Suspension,
    /// Attributes that change, a write that is taken back, and queries about the times in between.
    Attribute,
    /// Requests after an idle time.
    Idle,
    /// Reads by which the harness checks the end of a run.
    Audit,
}

impl Workload {
    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Setup => "setup",
            Self::Register => "register",
            Self::EnemyA => "enemy-a",
            Self::EnemyB => "enemy-b",
            Self::Swap => "swap",
            Self::Lookup => "lookup",
            Self::Order => "order",
            Self::Stale => "stale",
            Self::Floor => "floor",
            Self::Exact => "exact",
            Self::Retry => "retry",
            Self::Schema => "schema",
            Self::Caveat => "caveat",
            Self::Expiration => "expiration",
            Self::Store => "store",
            Self::Edge => "edge",
            Self::Suspension => "suspension",
            Self::Attribute => "attribute",
            Self::Idle => "idle",
            Self::Audit => "audit",
        }
    }
}

// The rows of a source, as lines for a connector.

/// One version of a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub key: String,
    /// Its number, which grows with each change of the row.
    pub version: u64,
    /// The relationships that it gives; none if the row is deleted.
    pub relationships: Vec<Relationship>,
    /// When the source heard that every edge decides by this state, by the clock of the history; only with SCIM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enforced_at: Option<u64>,
}

impl Row {
    /// The type whose relationships the source gives.
    pub const KIND: &'static str = "badge";
    /// The source's name in the cluster.
    pub const SOURCE: &'static str = "rows";
    /// The table with the rows, if the source is a database.
    pub const TABLE: &'static str = "badges";
    /// The file with the lines, in the folder of a run. For a database, it is the record of what was committed.
    pub const FILE: &'static str = "rows.jsonl";
}

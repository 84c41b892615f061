//! The answers and failures that a client can get, as the history of a chaos run records them.

use serde::{Deserialize, Serialize};

use super::{Relationship, Subject};

/// Metadata of an answer to a read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadMetadata {
    /// The index that the node had applied when the request arrived, as it reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<u64>,
    /// What a floor raised the request to, as the node reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raised: Option<String>,
    /// Of decisions, the positions of those that depend on a value that was not given. They do not allow anything.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditional: Vec<usize>,
}

/// The expansion of a permission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Tree {
    /// The subjects of a relation of an object.
    Leaf {
        /// Type of the object.
        kind: String,
        /// Id of the object.
        id: String,
        relation: String,
        /// In the order of the answer.
        subjects: Vec<Subject>,
    },
    /// Any of these.
    Union(Vec<Tree>),
    /// All of these.
    Intersection(Vec<Tree>),
    /// The first without the others.
    Exclusion(Vec<Tree>),
}

/// An answer that a client got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// The answer to a write, a schema or floors, which are in force.
    Written {
        /// The first index at which they are.
        index: u64,
        /// Whether the answer says that it repeats an earlier one.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        replayed: bool,
        /// Whether every edge decides by the write, if the request waited for that.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        enforced: Option<bool>,
    },
    /// The answer to a change of versions: one was kept, released or retired, or its rollout changed.
    Version {
        /// The index of the change.
        index: u64,
        /// The name that the cluster gave to the version.
        name: String,
    },
    /// Decisions.
    Decided {
        /// The index of their state.
        index: u64,
        #[serde(flatten)]
        beside: ReadMetadata,
        /// In the order of the queries.
        allowed: Vec<bool>,
    },
    /// Relationships.
    Listed {
        /// The index of their state. An empty listing does not name it.
        index: Option<u64>,
        #[serde(flatten)]
        beside: ReadMetadata,
        /// In the order of the answer.
        relationships: Vec<Relationship>,
    },
    /// Objects or subjects.
    Found {
        /// The index of their state; `None` if nothing was found.
        index: Option<u64>,
        #[serde(flatten)]
        beside: ReadMetadata,
        /// In the order of the answer.
        ids: Vec<String>,
    },
    /// A tree.
    Expanded {
        /// The index of its state.
        index: u64,
        #[serde(flatten)]
        beside: ReadMetadata,
        /// The whole tree.
        tree: Tree,
    },
}

impl Answer {
    /// The answer to a write, a schema or floors that took effect now.
    pub fn written(index: u64) -> Self {
        Self::Written { index, replayed: false, enforced: None }
    }

    /// The index that it names.
    pub fn index(&self) -> Option<u64> {
        match self {
            Self::Written { index, .. }
            | Self::Version { index, .. }
            | Self::Decided { index, .. }
            | Self::Expanded { index, .. } => Some(*index),
            Self::Listed { index, .. } | Self::Found { index, .. } => *index,
        }
    }

    /// Its metadata; `None` if it does not answer a read.
    pub fn beside(&self) -> Option<&ReadMetadata> {
        match self {
            Self::Written { .. } | Self::Version { .. } => None,
            Self::Decided { beside, .. }
            | Self::Listed { beside, .. }
            | Self::Found { beside, .. }
            | Self::Expanded { beside, .. } => Some(beside),
        }
    }

    /// The index that the node had applied when the request arrived.
    pub fn applied(&self) -> Option<u64> {
        self.beside().and_then(|beside| beside.applied)
    }
}

/// Why there is no answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The reason, in one word.
    pub reason: String,
    /// The message of the error.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl Failure {
    /// The reason for a precondition that did not hold.
    pub const PRECONDITION: &'static str = "WRITE_OR_DELETE_PRECONDITION_FAILURE";
    /// The reason where the state at a zookie is no longer kept.
    pub const EXPIRED: &'static str = "REVISION_EXPIRED";
    /// The reason where an idempotency key was used for another write.
    pub const KEY_REUSED: &'static str = "IDEMPOTENCY_KEY_REUSED";
    /// The reason where a floor forbids a read of one state.
    pub const BELOW_FLOOR: &'static str = "BELOW_FLOOR";
    /// The reason where a request names a state from before the suspension of its subject.
    pub const SUSPENDED: &'static str = "SUBJECT_SUSPENDED";
    /// The reason where a request names a version of the schema that is not released, or does not exist.
    pub const UNKNOWN_VERSION: &'static str = "UNKNOWN_SCHEMA_VERSION";
    /// The reason where a rollout prevents a change, or a change needs a rollout and there is none.
    pub const WRONG_STATE: &'static str = "WRONG_STATE";
    /// The reason where a request names a time that the node's clock has not reached.
    pub const INVALID: &'static str = "INVALID_ARGUMENT";
    /// The harness's own: the answer contradicts itself, or lacks a mandatory part.
    pub const NONSENSE: &'static str = "nonsense";

    /// Whether it depends on the versions of a schema. It does not say in which state.
    pub fn is_of_versions(&self) -> bool {
        [Self::UNKNOWN_VERSION, Self::WRONG_STATE].contains(&self.reason.as_str())
    }
}

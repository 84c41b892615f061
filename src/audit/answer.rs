//! The field `answer` of an audit log line: the result of a call, as servers write it and as the audit search reads it.
//! The JSON has no tag, so a variant must be declared before any variant whose fields it includes.

use std::borrow::Cow;

use quorate_core::model::Decision;
use serde::{Deserialize, Serialize};

use crate::summary::ListSize;

/// What a call answers, beyond its outcome.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum AnswerSummary {
    /// The answer to one check, or to a gateway.
    Check(CheckAnswer),
    /// The answers to the checks that the request lists. A line about denials lists only these, and counts all `denied`.
    Checks {
        decisions: Vec<CheckAnswer>,
        #[serde(flatten)]
        size: ListSize,
        #[serde(skip_serializing_if = "Option::is_none")]
        denied: Option<u64>,
    },
    /// The `updates` that an undo makes, or would make.
    Undo {
        updates: Vec<String>,
        #[serde(flatten)]
        size: ListSize,
    },
    Deleted {
        deleted: u64,
        partial: bool,
    },
    /// The number of suspensions that have `ended`.
    Resumed {
        ended: u64,
    },
    Swept {
        rows: u64,
        relationships: u64,
        done: bool,
    },
    SourceRemoved {
        rows: u64,
        done: bool,
    },
    RowsRetried {
        applied: u64,
        handed_back: u64,
    },
    ClusterFormed {
        lineage: String,
        node_id: u64,
    },
    LeaderTransferred {
        leader: u64,
        term: u64,
        changed: bool,
    },
    MemberChanged {
        changed: bool,
    },
    Snapshot {
        snapshot: u64,
        purged: u64,
    },
    /// The name of the shadow that was `stopped`, if one ran.
    ShadowStopped {
        #[serde(deserialize_with = "Option::deserialize")]
        stopped: Option<String>,
    },
}

/// The answer to a check or to a gateway. Not an enum, since lines of later versions may have further answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CheckAnswer(Cow<'static, str>);

impl CheckAnswer {
    pub const ALLOWED: Self = Self(Cow::Borrowed("allowed"));
    pub const DENIED: Self = Self(Cow::Borrowed("denied"));
    pub const CONDITIONAL: Self = Self(Cow::Borrowed("conditional"));
    /// The query failed within a bulk check.
    pub const ERROR: Self = Self(Cow::Borrowed("error"));
    /// A gateway's rule allows everybody.
    pub const OPEN: Self = Self(Cow::Borrowed("open"));
    /// Another system decides about the gateway's request.
    pub const OFF: Self = Self(Cow::Borrowed("off"));
    /// The gateway's request names no subject.
    pub const ANONYMOUS: Self = Self(Cow::Borrowed("anonymous"));
    /// No decision about the gateway's request was possible.
    pub const UNAVAILABLE: Self = Self(Cow::Borrowed("unavailable"));

    pub fn name(&self) -> &str {
        &self.0
    }

    pub fn is_allowed(&self) -> bool {
        [Self::ALLOWED, Self::OPEN, Self::OFF].contains(self)
    }
}

/// For users of `quorate-edge` who name an answer by its text.
impl From<&'static str> for CheckAnswer {
    fn from(name: &'static str) -> Self {
        Self(Cow::Borrowed(name))
    }
}

impl From<&Decision> for CheckAnswer {
    fn from(decision: &Decision) -> Self {
        match decision {
            Decision::Allowed => Self::ALLOWED,
            Decision::Denied => Self::DENIED,
            Decision::Conditional { .. } => Self::CONDITIONAL,
        }
    }
}

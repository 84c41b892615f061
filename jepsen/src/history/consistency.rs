//! Consistency types of a recorded history: the mode that a read asks for (also called its "promise"), and floors (the
//! minimum consistency levels of object types).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The index of a zookie that a client sends, and where the client got it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The index that it names.
    pub index: u64,
    /// The operation that answered with it, by the index of its invocation in the history.
    pub from: u64,
}

/// The promise that a read asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Linearizable. Half of the clients ask nodes for it by naming no consistency.
    Full,
    /// At least as fresh as a zookie.
    Fresh(Token),
    /// At exactly the state that a zookie names.
    Exact(Token),
    /// No older than so many milliseconds.
    Stale(u64),
    /// No more than so many entries behind what is committed.
    Lag(u64),
    /// Whatever the node has, within its configured ceiling.
    Minimal,
    /// At the state of this time, in milliseconds since 1970.
    Past(u64),
}

impl Mode {
    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Fresh(_) => "fresh",
            Self::Exact(_) => "exact",
            Self::Stale(_) => "stale",
            Self::Lag(_) => "lag",
            Self::Minimal => "minimal",
            Self::Past(_) => "past",
        }
    }
}

/// The floor of a type: the least that every answer about its objects promises.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Floor {
    /// As for [`Mode::Full`].
    Full,
    /// As for [`Mode::Stale`].
    Stale(u64),
}

pub type Floors = BTreeMap<String, Floor>;

/// Floors that a cluster says are in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloorsInForce {
    /// The index that set them.
    pub since: u64,
    /// All of them.
    pub floors: Floors,
}

//! Observations that a fault records about extra processes that it started: copies of a node, nodes started from old
//! data, and nodes restored from a backup. These processes are not members of the cluster, so their answers are kept
//! with the fault instead of in the history.

use serde::{Deserialize, Serialize};

use super::{Relationship, Store};

/// Something that must hold during a fault, and whether it did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    /// What must hold.
    pub what: String,
    /// Whether it did.
    pub held: bool,
    /// Whether another fault at the same time is an excuse.
    pub only_alone: bool,
}

impl Expectation {
    /// One that must hold whatever else happens.
    pub fn always(what: &str, held: bool) -> Self {
        Self { what: what.to_owned(), held, only_alone: false }
    }

    /// One that must hold if there is no other fault.
    pub fn alone(what: &str, held: bool) -> Self {
        Self { what: what.to_owned(), held, only_alone: true }
    }
}

/// A backup that reported success, and what a node that was restored from it has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredBackup {
    /// The index that the backup names.
    pub index: u64,
    /// Why it could not be restored or read.
    pub failure: Option<String>,
    /// What was read.
    pub listings: Vec<ListingDigest>,
}

/// All relationships of a type, in a size that does not grow with the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListingDigest {
    pub store: Store,
    /// The type.
    pub kind: String,
    /// How many relationships there are.
    pub count: usize,
    /// A hash of them, whatever their order.
    pub hash: String,
}

impl ListingDigest {
    pub fn of(store: Store, kind: &str, relationships: impl IntoIterator<Item = Relationship>) -> Self {
        let mut lines: Vec<String> = relationships.into_iter().map(String::from).collect();
        lines.sort_unstable();
        let hash = blake3::hash(lines.join("\n").as_bytes()).to_string();
        Self { store, kind: kind.to_owned(), count: lines.len(), hash }
    }
}

//! The scopes of API keys and tokens. A scope is a kind of call that a client may make, such as `read` or `write`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A kind of call. None implies another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Checks, lookups and watches; reading relationships and the schema.
    Read,
    /// Writing and deleting relationships.
    Write,
    /// Writing the schema and its versions; shadows, which show requests of others; sources and counters.
    Schema,
    /// Administration of the cluster: members, snapshots, floors, stores, keys; also backups.
    Admin,
    /// Running a connector: sending and reading a source's rows. Writes only the relations that the source owns.
    Connect,
    /// Being an enforcement point: writes may wait for one.
    Edge,
    /// Suspending subjects, and resuming them.
    Suspend,
    /// Point-in-time queries, which minimum consistency levels (floors) do not restrict.
    Audit,
    /// Making backups, which contain everything.
    Backup,
}

impl Scope {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::Read,
        Self::Write,
        Self::Schema,
        Self::Admin,
        Self::Connect,
        Self::Edge,
        Self::Suspend,
        Self::Audit,
        Self::Backup,
    ];
}

impl FromStr for Scope {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|scope| scope.to_string() == name).ok_or_else(|| format!("{name:?} is not a scope"))
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Schema => "schema",
            Self::Admin => "admin",
            Self::Connect => "connect",
            Self::Edge => "edge",
            Self::Suspend => "suspend",
            Self::Audit => "audit",
            Self::Backup => "backup",
        })
    }
}

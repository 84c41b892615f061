//! The section `[reads]` of a node's configuration: the default consistency and the maximum staleness of reads, and how
//! zookies of other clusters are treated.

use serde::{Deserialize, Serialize};

use super::section::section;
use super::{ConfigError, invalid};

/// The consistency of a read that names none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum DefaultConsistency {
    /// Linearizable.
    Full,
    /// The node's own replica, within the maximum staleness.
    Fast,
}

/// What a node does with a read that carries a zookie of another cluster, or a token of SpiceDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum ForeignZookies {
    /// Answer with full consistency in this cluster.
    Full,
    /// Refuse the read with FOREIGN_ZOOKIE.
    Refuse,
}

section! {
    /// Freshness of a node's own state.
    #[derive(Debug)]
    ReadsSection, ReadsOverrides, "reads" {
        /// Consistency of reads that name none; OpenFGA's API always has full [default: full]
        #[arg(value_name = "MODE")]
        default_consistency: DefaultConsistency = DefaultConsistency::Full, "default-consistency", "QUORATE_DEFAULT_CONSISTENCY";
        /// Maximum staleness, in milliseconds, of watches and of reads from the node's own replica [default: 10000]
        #[arg(value_name = "MS")]
        max_staleness_ms: u64 = 10_000, "max-staleness-ms", "QUORATE_MAX_STALENESS_MS";
        /// Time, in milliseconds, between two checks of how old the node's state is [default: 200]
        #[arg(value_name = "MS")]
        freshness_poll_ms: u64 = 200, "freshness-poll-ms", "QUORATE_FRESHNESS_POLL_MS";
        /// How to treat reads with a zookie of another cluster, also those that edges forward [default: full]
        #[arg(value_name = "MODE")]
        foreign_zookies: ForeignZookies = ForeignZookies::Full, "foreign-zookies", "QUORATE_FOREIGN_ZOOKIES";
    }
}

impl ReadsSection {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if !(10..=60_000).contains(&self.freshness_poll_ms) {
            let problem = format!("is {}; use 10 to 60000 (a minute)", self.freshness_poll_ms);
            return Err(invalid("reads.freshness_poll_ms", problem));
        }
        if self.max_staleness_ms < self.freshness_poll_ms || self.max_staleness_ms > 86_400_000 {
            let problem = format!(
                "is {}; use at least reads.freshness_poll_ms ({}), or every read asks the leader, and at most 86400000 (a \
                 day)",
                self.max_staleness_ms, self.freshness_poll_ms
            );
            return Err(invalid("reads.max_staleness_ms", problem));
        }
        Ok(())
    }
}

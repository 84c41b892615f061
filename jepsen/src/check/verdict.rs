//! The properties that the chaos tests check, and the verdict on one property: how often it could have been broken
//! ("opportunities"), how often it was broken, and the first violations as examples.

use serde::{Deserialize, Serialize};

/// Violations of one property that are shown; the others are counted.
const SHOWN: usize = 20;

/// The properties that are checked; [`Property::statement`] has their full statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Property {
    /// Fully consistent reads are as new as every earlier answer.
    RealTime,
    /// Registers are linearizable, by a search.
    Registers,
    /// Answers are the oracle's.
    Answers,
    /// Reads are as fresh as their zookies.
    Freshness,
    /// Revoked users stay out, checked without indexes.
    NeverRegranted,
    /// Zookies of content checks are as new as every earlier answer.
    ContentTokens,
    /// Writes have distinct indexes, in the order of real time.
    WriteOrder,
    /// A zookie names one state.
    Exact,
    /// Reads keep their bounds and the ceiling.
    Staleness,
    /// Answers are as fresh as the floors of their types.
    Floors,
    /// Relationships with a level count from that level on.
    Caveats,
    /// Relationships expire on time, and are removed once.
    Expiration,
    /// Writes are atomic.
    Atomic,
    /// Readers see writes in one order, checked without indexes.
    Order,
    /// Watches report the log.
    Watch,
    /// The trail of each node has the log.
    Trail,
    /// Acknowledged changes take effect once, failed ones never.
    ExactlyOnce,
    /// An idempotency key has one effect.
    Keys,
    /// The version that answers changes at one index on all nodes.
    Versions,
    /// Stores are apart.
    Stores,
    /// Edges and nodes let nobody in after a revocation that waited for them.
    Enforced,
    /// Nobody lets in a user after a suspension that waited for all.
    Suspended,
    /// Answers of edges are right and fresh.
    Edges,
    /// Relationships of a source follow its rows.
    Sources,
    /// A backup that reported success has the state of its index.
    Backups,
    /// Copies, old images and slow disks harm no other node.
    Contained,
    /// Nodes at the same index have the same state.
    HashChain,
    /// Processes do not end by themselves.
    Processes,
    /// Idle nodes and edges serve.
    Served,
    /// Memory and open files level off.
    Footprint,
}

impl Property {
    /// All of them, in the order of reports.
    pub const ALL: [Self; 30] = [
        Self::RealTime,
        Self::Registers,
        Self::Answers,
        Self::Freshness,
        Self::NeverRegranted,
        Self::ContentTokens,
        Self::WriteOrder,
        Self::Exact,
        Self::Staleness,
        Self::Floors,
        Self::Caveats,
        Self::Expiration,
        Self::Atomic,
        Self::Order,
        Self::Watch,
        Self::Trail,
        Self::ExactlyOnce,
        Self::Keys,
        Self::Versions,
        Self::Stores,
        Self::Enforced,
        Self::Suspended,
        Self::Edges,
        Self::Sources,
        Self::Backups,
        Self::Contained,
        Self::HashChain,
        Self::Processes,
        Self::Served,
        Self::Footprint,
    ];

    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::RealTime => "real-time",
            Self::Registers => "registers",
            Self::Answers => "answers",
            Self::Freshness => "freshness",
            Self::NeverRegranted => "never-regranted",
            Self::ContentTokens => "content-tokens",
            Self::WriteOrder => "write-order",
            Self::Exact => "exact",
            Self::Staleness => "staleness",
            Self::Floors => "floors",
            Self::Caveats => "caveats",
            Self::Expiration => "expiration",
            Self::Atomic => "atomic",
            Self::Order => "order",
            Self::Watch => "watch",
            Self::Trail => "trail",
            Self::ExactlyOnce => "exactly-once",
            Self::Keys => "keys",
            Self::Versions => "versions",
            Self::Stores => "stores",
            Self::Enforced => "enforced",
            Self::Suspended => "suspended",
            Self::Edges => "edges",
            Self::Sources => "sources",
            Self::Backups => "backups",
            Self::Contained => "contained",
            Self::HashChain => "hash-chain",
            Self::Processes => "processes",
            Self::Served => "served",
            Self::Footprint => "footprint",
        }
    }

    /// Whether it is checked by the indexes that the cluster names.
    pub fn trusts_indexes(self) -> bool {
        match self {
            Self::Registers
            | Self::NeverRegranted
            | Self::Exact
            | Self::Caveats
            | Self::Atomic
            | Self::Order
            // Only what stores share is checked by indexes.
            | Self::Stores
            | Self::Enforced
            | Self::Suspended
            | Self::Contained
            | Self::Processes
            | Self::Served
            | Self::Footprint => false,
            Self::RealTime
            | Self::Answers
            | Self::Freshness
            | Self::ContentTokens
            | Self::WriteOrder
            | Self::Staleness
            | Self::Floors
            // Its answers are checked without indexes, but only the log shows when something was removed.
            | Self::Expiration
            | Self::Watch
            | Self::Trail
            | Self::ExactlyOnce
            | Self::Keys
            | Self::Versions
            | Self::Edges
            | Self::Sources
            | Self::Backups
            | Self::HashChain => true,
        }
    }

    /// Whether it cannot be checked without the whole log.
    pub fn needs_log(self) -> bool {
        matches!(
            self,
            Self::Answers | Self::Versions | Self::Edges | Self::Sources | Self::Watch | Self::Trail | Self::Backups
        )
    }

    /// Its statement, in a line.
    pub fn statement(self) -> &'static str {
        match self {
            Self::RealTime => "a fully consistent read is not older than anything that was answered before it began",
            Self::Registers => "each register is linearizable, by search over its operations alone",
            Self::Answers => "each answer is the oracle's answer on the state and under the schema of its index",
            Self::Freshness => "a read with a zookie is at least as fresh as the zookie",
            Self::NeverRegranted => {
                "nobody is let in after a revocation that comes before the content, whatever indexes say"
            }
            Self::ContentTokens => "the zookie of a content check is not older than anything answered before it began",
            Self::WriteOrder => "writes have indexes of their own, in the order of real time",
            Self::Exact => "a zookie or a time names one state: the same answers, on every node, every time",
            Self::Staleness => "a bounded read is no older than its bound, in time or in entries, nor than the ceiling",
            Self::Floors => {
                "an answer about a type with a floor is as fresh as the floor, and says where it was raised"
            }
            Self::Caveats => {
                "what counts from a level on counts for nobody below it, and is open for who says no level"
            }
            Self::Expiration => {
                "what ends by itself counts until then and no longer, and is removed once, unless it was renewed"
            }
            Self::Atomic => "no reader sees half of a write, in whatever way it looks",
            Self::Order => "no reader sees a write without those before it, and no two see writes in different orders",
            Self::Watch => "a watch tells the log: all of it, once, in order, in whole transactions",
            Self::Trail => "the trail of each node has the log, once and in order, but for the gaps that it states",
            Self::ExactlyOnce => "what is acknowledged is in the log once, at its index; what failed is not",
            Self::Keys => {
                "one idempotency key has one effect, all its answers name it, and nothing else is done under it"
            }
            Self::Versions => {
                "who is answered by which version of the schema changes at one index, for all nodes alike"
            }
            Self::Stores => "no answer in one store shows what was written in another, and both go by one log",
            Self::Enforced => "after a revocation that waited, no edge and no node lets in whom it shut out",
            Self::Suspended => {
                "after a suspension that waited, no node or edge lets the user in, in any kind of answer"
            }
            Self::Edges => {
                "each answer of an edge is the oracle's on the state of its index, as fresh as asked for and as the ceiling"
            }
            Self::Sources => {
                "relationships of a source are those of its newest rows, and what a row took away never comes back"
            }
            Self::Backups => "a backup that reports success can be restored, and has the state of its index",
            Self::Contained => {
                "a copy takes no part, a node that lost entries is fenced, slow disks stop no reads, and a slow leader \
                 hands over"
            }
            Self::HashChain => "nodes that have applied the same have the same state",
            Self::Processes => {
                "no node or edge ends by itself, panics, is fenced or differs from the others, unless its disk was harmed"
            }
            Self::Served => {
                "after a time in which nobody asked, every node takes a write, and every node and edge answers a check; \
                 beside a slow leader, the other voters serve"
            }
            Self::Footprint => "memory and open files of a node that stays up come to rest",
        }
    }
}

/// One violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anomaly {
    pub what: String,
    /// The operations in it, by the indexes of their invocations.
    pub operations: Vec<u64>,
}

/// The verdict on one property.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub property: Property,
    /// How often it could have been broken.
    pub opportunities: u64,
    /// How often it was broken.
    pub violations: u64,
    /// The first violations.
    pub examples: Vec<Anomaly>,
    /// How often it could not be decided.
    pub undecided: u64,
}

impl Verdict {
    /// The verdict before any check.
    pub(super) fn new(property: Property) -> Self {
        Self { property, opportunities: 0, violations: 0, examples: Vec::new(), undecided: 0 }
    }

    /// Counts an opportunity, and a violation unless `holds`.
    pub(super) fn expect(&mut self, holds: bool, operations: &[u64], what: impl FnOnce() -> String) {
        self.opportunities += 1;
        if !holds {
            self.violation(operations, what());
        }
    }

    /// Counts a violation. Its opportunity was counted before, or there is none.
    pub(super) fn violation(&mut self, operations: &[u64], what: String) {
        self.violations += 1;
        if self.examples.len() < SHOWN {
            self.examples.push(Anomaly { what, operations: operations.to_vec() });
        }
    }

    /// Greatest likely frequency of violations (95 % confidence). `None` after a violation, or without opportunities.
    pub fn upper_bound(&self) -> Option<f64> {
        // The rule of three.
        (self.violations == 0 && self.opportunities > 0).then(|| (3.0 / self.opportunities as f64).min(1.0))
    }
}

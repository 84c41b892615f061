//! The table of mutants (deliberate bugs in the binary). Each has a plan (the faults and settings of a run that reveals
//! the bug), and the properties whose checkers must catch it.

use quorate_jepsen::check::Property;
use quorate_jepsen::history::FaultKind;
use quorate_jepsen::runner::CEILING_MS;

/// Log entries between snapshots, unless a plan says otherwise.
const SNAPSHOT_AFTER: u64 = 1_000;

/// The plan of a run that reveals a bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) faults: &'static [FaultKind],
    pub(super) seconds: u64,
    pub(super) snapshot_after: u64,
    /// The nodes' `reads.max_staleness_ms`.
    pub(super) ceiling_ms: u64,
    /// How many edges and connectors there are.
    pub(super) edges: usize,
    pub(super) connectors: usize,
    /// Whether two of the voters are distant, and have local reads.
    pub(super) has_local_reads: bool,
}

/// A deliberate bug.
pub(super) struct Mutant {
    pub(super) id: &'static str,
    pub(super) name: &'static str,
    pub(super) bug: &'static str,
    pub(super) plan: Plan,
    /// The properties that it breaks. At least one of them must be seen broken.
    pub(super) meant: &'static [Property],
    /// Whether it is among those that every change is tested with.
    pub(super) is_quick: bool,
}

const CALM: Plan = Plan {
    faults: &[],
    seconds: 20,
    snapshot_after: SNAPSHOT_AFTER,
    ceiling_ms: CEILING_MS,
    edges: 0,
    connectors: 0,
    has_local_reads: false,
};
/// For bugs that need two events at the same moment, or a rare sequence.
const CALM_FOR_LONG: Plan = Plan { seconds: 60, ..CALM };
const LAGGING: Plan = Plan { faults: &[FaultKind::Lagging], seconds: 20, ..CALM };
const POWER_CUTS: Plan = Plan { faults: &[FaultKind::PowerCut], seconds: 25, ..CALM };
const CHANGES_OF_LEADER: Plan = Plan { faults: &[FaultKind::Kill, FaultKind::Pause], seconds: 30, ..CALM };
const LEFT_ALONE: Plan = Plan { faults: &[FaultKind::LeaderAlone, FaultKind::Pause], seconds: 25, ..CALM };
/// A node that was away for a moment needs a snapshot, since the log that it missed is gone.
const SNAPSHOTS: Plan = Plan { faults: &[FaultKind::Install], seconds: 30, snapshot_after: 40, ..CALM };
/// An edge hears of nothing, or missed something, and still gets queries.
const EDGES_CUT: Plan = Plan { faults: &[FaultKind::EdgeCut, FaultKind::EdgePause], seconds: 40, edges: 2, ..CALM };
/// The usual maximum staleness ends with an edge's lease, and would hide that the edge ignores the lease.
const EDGES_CUT_AND_STALE: Plan = Plan { ceiling_ms: 30_000, ..EDGES_CUT };
const EDGES_RESTARTED: Plan = Plan { faults: &[FaultKind::EdgeKill], seconds: 60, edges: 2, ..CALM };
/// A leader dies while an edge hears no node.
const EDGES_AND_LEADERS: Plan = Plan { faults: &[FaultKind::EdgeCut, FaultKind::Kill], seconds: 90, edges: 3, ..CALM };
/// One of the edges follows another one.
const EDGES_BELOW: Plan = Plan { faults: &[FaultKind::EdgeCut, FaultKind::EdgeKill], seconds: 90, edges: 3, ..CALM };
/// Lost rows show only at the end.
const ROWS: Plan = Plan { faults: &[FaultKind::ConnectorKill], seconds: 25, connectors: 2, ..CALM };
const DAMAGE: Plan = Plan { faults: &[FaultKind::Damage], seconds: 60, ..CALM };
/// Passes are still written and asked about after the clocks have returned.
const CLOCK_JUMP: Plan = Plan { faults: &[FaultKind::ClockJump], seconds: 25, ..CALM };
const DEAF: Plan = Plan { faults: &[FaultKind::Deaf], seconds: 30, edges: 2, ..CALM };
const OLD_IMAGES: Plan = Plan { faults: &[FaultKind::OldImage], seconds: 40, ..CALM };
const NODE_COPIES: Plan = Plan { faults: &[FaultKind::NodeCopy], seconds: 40, ..CALM };
const SLOW_DISKS: Plan = Plan { faults: &[FaultKind::SlowDisk], seconds: 40, ..CALM };
const RELAY_MOVES: Plan = Plan { faults: &[FaultKind::RelayMove], seconds: 90, edges: 3, ..CALM };
const EDGE_COPIES: Plan = Plan { faults: &[FaultKind::EdgeCopy], seconds: 50, edges: 1, ..CALM };
/// Writes are awaited only where there is an edge.
const LAGGING_AND_AWAITED: Plan = Plan { edges: 1, ..LAGGING };
const REMOVALS: Plan = Plan { faults: &[FaultKind::Replace], seconds: 70, ..CALM };
/// A holder goes on answering while it lacks what the others show.
const LOCAL_READS: Plan = Plan { faults: &[FaultKind::HolderCut], seconds: 60, has_local_reads: true, ..CALM };

pub(super) const MUTANTS: [Mutant; 47] = [
    Mutant {
        id: "M1",
        name: "skip-wait",
        bug: "a read with a zookie does not wait for it",
        plan: LAGGING,
        meant: &[Property::Freshness],
        is_quick: true,
    },
    Mutant {
        id: "M2",
        name: "local-token",
        bug: "a content check answers from what the node has",
        plan: LAGGING,
        meant: &[Property::ContentTokens, Property::RealTime, Property::NeverRegranted],
        is_quick: true,
    },
    Mutant {
        id: "M3",
        name: "cache-without-index",
        bug: "decisions are remembered, and the key lacks the index",
        plan: CALM,
        meant: &[Property::NeverRegranted, Property::Answers],
        is_quick: false,
    },
    Mutant {
        id: "M4",
        name: "mixed-snapshots",
        bug: "each query of a bulk check is answered from a snapshot of its own",
        plan: CALM,
        meant: &[Property::Answers, Property::Atomic, Property::Order],
        is_quick: false,
    },
    Mutant {
        id: "M5",
        name: "ack-before-fsync",
        bug: "writes are acknowledged before they are on disk",
        plan: POWER_CUTS,
        meant: &[Property::ExactlyOnce, Property::WriteOrder],
        is_quick: true,
    },
    Mutant {
        id: "M6",
        name: "index-before-data",
        bug: "how far a node has applied is safe before what it applied",
        plan: CHANGES_OF_LEADER,
        meant: &[Property::Answers, Property::Watch, Property::Exact],
        is_quick: false,
    },
    Mutant {
        id: "M7",
        name: "no-quorum",
        bug: "a leader does not ask whether it still leads",
        plan: LEFT_ALONE,
        meant: &[Property::RealTime, Property::Registers],
        is_quick: true,
    },
    Mutant {
        id: "M8",
        name: "watch-off-by-one",
        bug: "a watch that goes on leaves out one index",
        plan: CALM,
        meant: &[Property::Watch],
        is_quick: false,
    },
    Mutant {
        id: "M9",
        name: "dedupe-in-memory",
        bug: "which requests took effect is known to the leader's process alone",
        plan: CHANGES_OF_LEADER,
        meant: &[Property::Keys],
        is_quick: false,
    },
    Mutant {
        id: "M10",
        name: "validated-at-propose",
        bug: "preconditions are evaluated where a write is proposed, and not where it is applied",
        plan: CALM,
        meant: &[Property::ExactlyOnce, Property::Registers],
        is_quick: false,
    },
    Mutant {
        id: "M11",
        name: "stale-schema",
        bug: "a check takes the schema that was used last, whichever is in force",
        plan: CALM,
        meant: &[Property::Answers],
        is_quick: false,
    },
    Mutant {
        id: "M12",
        name: "snapshot-without-keys",
        bug: "a snapshot that is installed lacks the requests that are remembered",
        plan: SNAPSHOTS,
        meant: &[Property::HashChain, Property::Keys],
        is_quick: false,
    },
    Mutant {
        id: "M13",
        name: "remove-early",
        bug: "what has expired is removed without a time of grace",
        plan: CALM,
        meant: &[Property::Expiration],
        is_quick: false,
    },
    Mutant {
        id: "M14",
        name: "remove-replaced",
        bug: "a removal takes what was renewed since it was found",
        plan: CALM_FOR_LONG,
        meant: &[Property::Expiration],
        is_quick: false,
    },
    Mutant {
        id: "M15",
        name: "remove-untold",
        bug: "the removal of what has expired is not told to watchers",
        plan: CALM,
        meant: &[Property::Expiration],
        is_quick: false,
    },
    Mutant {
        id: "M16",
        name: "remove-told-twice",
        bug: "the removal of what has expired is told to watchers twice",
        plan: CALM,
        meant: &[Property::Expiration],
        is_quick: false,
    },
    Mutant {
        id: "M17",
        name: "foreign-store",
        bug: "a check is answered from the default store, whichever it is about",
        plan: CALM,
        meant: &[Property::Stores, Property::Answers],
        is_quick: false,
    },
    Mutant {
        id: "M18",
        name: "graph-misses-entry",
        bug: "the graph in memory misses some entries of the log",
        plan: CALM,
        meant: &[Property::Answers, Property::Freshness],
        is_quick: false,
    },
    Mutant {
        id: "M19",
        name: "wrong-version",
        bug: "while a version of the schema is rolled out, each client is answered by the version meant for the others",
        plan: CALM,
        meant: &[Property::Versions],
        is_quick: false,
    },
    Mutant {
        id: "M20",
        name: "lease-without-end",
        bug: "an edge answers when its lease is over",
        plan: EDGES_CUT_AND_STALE,
        meant: &[Property::Enforced],
        is_quick: true,
    },
    Mutant {
        id: "M21",
        name: "silent-point-ignored",
        bug: "a leader does not wait for an edge that is silent",
        plan: EDGES_CUT,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M22",
        name: "lease-before-start",
        bug: "an edge that was just started answers from its copy on the disk",
        plan: EDGES_RESTARTED,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M23",
        name: "leases-end-with-leader",
        bug: "a new leader does not wait for edges that have a lease of the one before",
        plan: EDGES_AND_LEADERS,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M24",
        name: "older-rows-win",
        bug: "an older state of a row takes the place of a newer one",
        plan: ROWS,
        meant: &[Property::Sources],
        is_quick: true,
    },
    Mutant {
        id: "M25",
        name: "deleted-rows-forgotten",
        bug: "of a row that is gone nothing is kept, so an older state brings it back",
        plan: ROWS,
        meant: &[Property::Sources],
        is_quick: false,
    },
    Mutant {
        id: "M26",
        name: "rows-share-nothing",
        bug: "what several rows give goes with the first of them",
        plan: ROWS,
        meant: &[Property::Sources],
        is_quick: false,
    },
    Mutant {
        id: "M27",
        name: "position-alone",
        bug: "how far a source was read is stored before its rows",
        plan: ROWS,
        meant: &[Property::Sources],
        is_quick: false,
    },
    Mutant {
        id: "M28",
        name: "relay-confirms-alone",
        bug: "an edge does not ask those that follow it before it says that it decides by a write",
        plan: EDGES_BELOW,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M29",
        name: "lease-outlasts-relay",
        bug: "an edge gives those that follow it longer leases than its own",
        plan: EDGES_BELOW,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M30",
        name: "leases-end-with-relay",
        bug: "nobody waits for those that followed an edge which has ended",
        plan: EDGES_BELOW,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M31",
        name: "suspended-are-listed",
        bug: "a node's lookup of subjects forgets the suspensions",
        plan: CALM,
        meant: &[Property::Suspended],
        is_quick: false,
    },
    Mutant {
        id: "M32",
        name: "unverified-tables",
        bug: "tables are hashed and taken in without a look at their blocks",
        plan: DAMAGE,
        meant: &[Property::Backups],
        is_quick: false,
    },
    Mutant {
        id: "M33",
        name: "follow-clock-jump",
        bug: "the log's time follows a jump of all clocks",
        plan: CLOCK_JUMP,
        meant: &[Property::Expiration],
        is_quick: false,
    },
    Mutant {
        id: "M34",
        name: "edge-without-ceiling",
        bug: "an edge allows from a state of any age",
        plan: DEAF,
        meant: &[Property::Edges],
        is_quick: false,
    },
    Mutant {
        id: "M35",
        name: "fence-in-memory",
        bug: "a restart lifts a fence",
        plan: OLD_IMAGES,
        meant: &[Property::Contained],
        is_quick: false,
    },
    Mutant {
        id: "M36",
        name: "copies-take-part",
        bug: "a copy of a node ignores that its original answers",
        plan: NODE_COPIES,
        meant: &[Property::Contained],
        is_quick: false,
    },
    Mutant {
        id: "M37",
        name: "confirm-waits-for-disk",
        bug: "the confirmation of a leader waits for the disks of the voters",
        plan: SLOW_DISKS,
        meant: &[Property::Contained],
        is_quick: false,
    },
    Mutant {
        id: "M38",
        name: "relay-forgets-followers",
        bug: "an edge that registers anew forgets the leases of those that follow it",
        plan: RELAY_MOVES,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M39",
        name: "successor-from-a-copy",
        bug: "an edge with a copied folder ends the registration of the original",
        plan: EDGE_COPIES,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M40",
        name: "await-skips-nodes",
        bug: "an awaited write waits for no node",
        plan: LAGGING_AND_AWAITED,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M41",
        name: "await-skips-removed",
        bug: "an awaited write does not wait for a node that was just removed",
        plan: REMOVALS,
        meant: &[Property::Enforced],
        is_quick: false,
    },
    Mutant {
        id: "M42",
        name: "undo-ignores-intents",
        bug: "an undo gives back what a later deletion did not find",
        plan: CALM_FOR_LONG,
        meant: &[Property::Answers],
        is_quick: false,
    },
    Mutant {
        id: "M43",
        name: "trail-skips-entry",
        bug: "the trail of changes skips one entry in fifty",
        plan: CALM,
        meant: &[Property::Trail],
        is_quick: false,
    },
    Mutant {
        id: "M46",
        name: "backup-skips-entry",
        bug: "the log of a continuous backup lacks one entry in fifty",
        // The first restore from the log starts the backup, and so replays only a few entries.
        plan: Plan { faults: &[FaultKind::Backup], seconds: 90, ..CALM },
        meant: &[Property::Backups],
        is_quick: false,
    },
    Mutant {
        id: "M44",
        name: "write-skips-holders",
        bug: "a write is acknowledged before the holders of read leases have it",
        plan: LOCAL_READS,
        meant: &[Property::RealTime, Property::Registers],
        is_quick: false,
    },
    Mutant {
        id: "M45",
        name: "reads-do-not-wait",
        bug: "a linearizable read shows what a holder of a read lease lacks",
        plan: LOCAL_READS,
        meant: &[Property::RealTime, Property::Registers],
        is_quick: false,
    },
    Mutant {
        id: "M47",
        name: "default-read-is-local",
        bug: "a read that names no consistency answers from what the node has",
        plan: LAGGING,
        meant: &[Property::RealTime, Property::Registers],
        is_quick: false,
    },
];

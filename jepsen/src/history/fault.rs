//! The kinds of faults that a chaos run injects, and the record of one injected fault and its effect.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Expectation, RestoredBackup};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// `kill -9` and a restart.
    Kill,
    /// A process is suspended for longer than an election takes.
    Pause,
    /// A clean stop and a restart.
    Restart,
    /// A clean stop and a restart of every node, one after another.
    Rolling,
    LeaderAlone,
    /// A minority is apart from the rest.
    Split,
    /// Packets pass in one direction only.
    OneWay,
    /// A node does not hear of the leader and still serves clients.
    Lagging,
    /// Two halves that do not hear each other, and one node that hears both.
    Bridge,
    /// Each node hears its two neighbours only.
    Ring,
    /// Nodes are cut off one by one, and come back in another order.
    Swizzle,
    /// Cut and healed, again and again.
    Flapping,
    /// Part of the packets is lost.
    Loss,
    /// Packets are late, and overtake each other.
    Delay,
    /// Wall clocks jump, or run too fast or too slow.
    Clock,
    /// Data that was not flushed to the disks is lost.
    PowerCut,
    /// A disk takes no flush for a while.
    Freeze,
    /// A disk has no room.
    DiskFull,
    /// Bytes of a node's files are wrong, or their end is missing.
    BitFlip,
    /// A snapshot is written and the log before it purged.
    Snapshot,
    /// The leader hands over to another node.
    Transfer,
    /// A voter loses its vote, and gets it back.
    Membership,
    /// A node comes back after the log that it lacks was purged everywhere.
    Install,
    /// An edge is suspended for longer than its lease lasts.
    EdgePause,
    /// An edge ends, and starts again, with its copy on the disk or without one.
    EdgeKill,
    /// An edge hears none of the nodes, and still serves clients.
    EdgeCut,
    /// The node that an edge follows is suspended for longer than the edge's lease lasts.
    FollowedPause,
    /// The connector that holds the source is suspended until another one takes over.
    ConnectorPause,
    /// The connector that holds the source is killed.
    ConnectorKill,
    /// The connector that holds the source hears none of the nodes.
    ConnectorCut,
    /// A node accepts no connections of other nodes, while its own ones work.
    Deaf,
    /// An edge that serves another one goes to an edge that was just cut off, and back, within one lease.
    RelayMove,
    /// A second edge starts from a copy of the folder of one that is cut off.
    EdgeCopy,
    /// An edge is suspended until history has ended behind it. With this fault, a run keeps seconds of history.
    HistoryEnd,
    /// Each flush of the leader, or of so many followers that every majority has one, takes seconds.
    SlowDisk,
    /// The wall clocks of all nodes jump ahead by years, and return.
    ClockJump,
    /// Bits flip in the tables of a running node, which is asked for a backup and a snapshot, and then replaced.
    Damage,
    /// A copy of the data of a node is started beside it.
    NodeCopy,
    /// A node starts from an older image of its data, and is then replaced.
    OldImage,
    /// A member is removed, and joins again with an empty folder.
    Replace,
    /// A backup is made, and restored beside the cluster.
    Backup,
    /// A holder of a read lease is cut off for longer than that lasts, alone or with the leader, and still serves clients.
    HolderCut,
    /// A holder of a read lease is suspended for longer than that lasts.
    HolderPause,
    /// Some regions, or all, lose their local reads, and get them back.
    LocalReads,
    /// The leader is far from all others, or is stopped for most of the time, and stays so after it has handed over.
    SlowLeader,
}

impl FaultKind {
    /// All of them, in the order of reports.
    pub const ALL: [Self; 45] = [
        Self::Kill,
        Self::Pause,
        Self::Restart,
        Self::Rolling,
        Self::LeaderAlone,
        Self::Split,
        Self::OneWay,
        Self::Lagging,
        Self::Bridge,
        Self::Ring,
        Self::Swizzle,
        Self::Flapping,
        Self::Loss,
        Self::Delay,
        Self::Clock,
        Self::PowerCut,
        Self::Freeze,
        Self::DiskFull,
        Self::BitFlip,
        Self::Snapshot,
        Self::Transfer,
        Self::Membership,
        Self::Install,
        Self::EdgePause,
        Self::EdgeKill,
        Self::EdgeCut,
        Self::FollowedPause,
        Self::ConnectorPause,
        Self::ConnectorKill,
        Self::ConnectorCut,
        Self::Deaf,
        Self::RelayMove,
        Self::EdgeCopy,
        Self::HistoryEnd,
        Self::SlowDisk,
        Self::ClockJump,
        Self::Damage,
        Self::NodeCopy,
        Self::OldImage,
        Self::Replace,
        Self::Backup,
        Self::HolderCut,
        Self::HolderPause,
        Self::LocalReads,
        Self::SlowLeader,
    ];

    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Restart => "restart",
            Self::Rolling => "rolling",
            Self::LeaderAlone => "leader-alone",
            Self::Split => "split",
            Self::OneWay => "one-way",
            Self::Lagging => "lagging",
            Self::Bridge => "bridge",
            Self::Ring => "ring",
            Self::Swizzle => "swizzle",
            Self::Flapping => "flapping",
            Self::Loss => "loss",
            Self::Delay => "delay",
            Self::Clock => "clock",
            Self::PowerCut => "power-cut",
            Self::Freeze => "freeze",
            Self::DiskFull => "disk-full",
            Self::BitFlip => "bit-flip",
            Self::Snapshot => "snapshot",
            Self::Transfer => "transfer",
            Self::Membership => "membership",
            Self::Install => "install",
            Self::EdgePause => "edge-pause",
            Self::EdgeKill => "edge-kill",
            Self::EdgeCut => "edge-cut",
            Self::FollowedPause => "followed-pause",
            Self::ConnectorPause => "connector-pause",
            Self::ConnectorKill => "connector-kill",
            Self::ConnectorCut => "connector-cut",
            Self::Deaf => "deaf",
            Self::RelayMove => "relay-move",
            Self::EdgeCopy => "edge-copy",
            Self::HistoryEnd => "history-end",
            Self::SlowDisk => "slow-disk",
            Self::ClockJump => "clock-jump",
            Self::Damage => "damage",
            Self::NodeCopy => "node-copy",
            Self::OldImage => "old-image",
            Self::Replace => "replace",
            Self::Backup => "backup",
            Self::HolderCut => "holder-cut",
            Self::HolderPause => "holder-pause",
            Self::LocalReads => "local-reads",
            Self::SlowLeader => "slow-leader",
        }
    }

    /// How many edges it needs.
    pub fn min_edges(self) -> usize {
        let hits_one = matches!(
            self,
            Self::EdgePause | Self::EdgeKill | Self::EdgeCut | Self::FollowedPause | Self::EdgeCopy | Self::HistoryEnd
        );
        if self == Self::RelayMove { 3 } else { usize::from(hits_one) }
    }

    /// Whether it is a procedure of several steps, which takes ten seconds or more.
    pub fn is_long(self) -> bool {
        matches!(self, Self::ClockJump | Self::Damage | Self::NodeCopy | Self::OldImage | Self::SlowLeader)
            || matches!(self, Self::EdgeCopy | Self::HistoryEnd | Self::SlowDisk | Self::Replace | Self::Backup)
    }

    /// Whether a quick run has it.
    pub fn is_quick(self) -> bool {
        !self.is_long() && !matches!(self, Self::Deaf | Self::RelayMove)
    }

    /// Whether all other faults wait for it.
    pub fn is_exclusive(self) -> bool {
        self == Self::SlowLeader
    }

    /// Whether only a run with local reads can have it.
    pub fn needs_local_reads(self) -> bool {
        matches!(self, Self::HolderCut | Self::HolderPause | Self::LocalReads)
    }

    /// Whether it hits a connector.
    pub fn is_of_connectors(self) -> bool {
        matches!(self, Self::ConnectorPause | Self::ConnectorKill | Self::ConnectorCut)
    }

    /// Whether it is a fault of the network that keeps some nodes from hearing others.
    pub fn is_partition(self) -> bool {
        matches!(
            self,
            Self::LeaderAlone
                | Self::Split
                | Self::OneWay
                | Self::Lagging
                | Self::Bridge
                | Self::Ring
                | Self::Swizzle
                | Self::Flapping
                | Self::Deaf
                | Self::HolderCut
        )
    }

    /// Whether it separates the nodes that it hits from a majority, in both directions.
    pub fn makes_minority(self) -> bool {
        matches!(self, Self::LeaderAlone | Self::Split | Self::Flapping)
    }
}

/// One fault, from its beginning to its end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FaultRecord {
    pub kind: FaultKind,
    /// The nodes that it hit, counted from 1.
    pub nodes: Vec<usize>,
    /// The leader when it began, if known.
    pub leader: Option<usize>,
    /// When it began, in nanoseconds since the beginning.
    pub from: u64,
    /// When it ended.
    pub until: u64,
    /// Whether it had an effect: packets were dropped, a process ended, unflushed bytes were lost. `None` if unknown.
    pub effective: Option<bool>,
    /// Time from its end until a write was acknowledged again, in nanoseconds.
    pub recovered_after: Option<u64>,
    /// Details for the report.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub detail: Value,
}

impl FaultRecord {
    /// The field of `detail` with the greatest offset of a wrong clock; negative if the clock was behind.
    pub const OFF_BY_MS: &'static str = "off by, in ms";
    /// The field of `detail` with the [`Expectation`]s of the fault.
    pub const EXPECTATIONS: &'static str = "expectations";
    /// The field of `detail` with a [`RestoredBackup`].
    pub const BACKUP: &'static str = "backup";
    /// How long after its end a fault may still disturb the cluster.
    pub const AFTERMATH_NS: u64 = 5_000_000_000;

    /// Whether none of the others among `all` faults may have disturbed the cluster during this one.
    pub fn is_alone(&self, all: &[Self]) -> bool {
        // A fault overlaps itself.
        all.iter().filter(|other| other.from <= self.until && self.from <= other.until + Self::AFTERMATH_NS).count()
            == 1
    }

    /// What had to hold during the fault.
    pub fn expectations(&self) -> Vec<Expectation> {
        self.detail.get(Self::EXPECTATIONS).and_then(|field| Vec::deserialize(field).ok()).unwrap_or_default()
    }

    /// The backup that was made during the fault, if one reported success.
    pub fn backup(&self) -> Option<RestoredBackup> {
        RestoredBackup::deserialize(self.detail.get(Self::BACKUP)?).ok()
    }

    /// The greatest offset of a clock, if it was reported.
    pub fn off_by_ms(&self) -> Option<i64> {
        self.detail.get(Self::OFF_BY_MS)?.as_i64()
    }
}

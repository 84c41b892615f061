//! Recovers from the permanent loss of a quorum: reports which data a stopped surviving node holds, and creates
//! ("founds") a new one-node cluster from that data.
//!
//! The whole log is kept. Entries beyond the index that the node knew to be committed have an unknown outcome: any of
//! them may have been acknowledged, and this node would have committed them as a leader. Dropping them could lose
//! promised writes; keeping them breaks no promise, since no client was told that they failed. Their zookies are not
//! kept: the lost majority may have committed other entries, such as revocations, at the same indexes.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use openraft::EntryPayload;
use openraft::storage::{LogState, RaftLogReader, RaftLogStorage};
use quorate_core::model::{Lineage, NodeId, NodeIdentity, Revision, data_directory};
use quorate_state_machine::apply::{AppliedState, Applier, Apply, ApplyError};
use quorate_state_machine::{FoundingKind, InitialAccess, NodeAddress};
use quorate_storage::store::{CheckpointStore, RocksStore, StoreError, StoreOptions};

use super::new_cluster;
use super::new_cluster::{NewCluster, PreviousCluster, found, previous_clusters};
use crate::fencing::abandonment::abandoned_clusters;
use crate::log::{LogError, LogStore};
use crate::openraft_types::{LogId, StoredMembership, log_id_at, meta_of, to_apply};
use crate::replica::{log_dir, state_dir};
use crate::replica_error::ReplicaError;
use crate::snapshot::SnapshotDirectory;
use crate::{Fence, identity};

/// The number of bytes of the log that are applied at a time.
const PIECE_BYTES: usize = 2 << 20;

/// Why no cluster can be founded from a node.
#[derive(Debug, thiserror::Error)]
pub enum SurvivorError {
    /// Its databases cannot be opened or written.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    /// Its state cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Its log cannot be read, or the new directory cannot be written.
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("node {node_id} has applied nothing of its cluster's log: choose another node, or restore a backup")]
    Empty { node_id: NodeId },
    /// Its log needs another version of this binary.
    #[error("{0}")]
    Level(String),
    /// The node was removed while the cluster still existed.
    #[error("node {node_id} was removed from its cluster, and does not have later writes: choose another node")]
    NotAMember { node_id: NodeId },
    /// It is the only voter, and can work alone.
    #[error("node {node_id} is the only voter of its cluster, and can work without the others: start it")]
    NothingLost { node_id: NodeId },
    /// The log was purged beyond the end of both its state and its snapshot.
    #[error(
        "the state of node {node_id} ends at index {applied}, but its log begins after {purged}: the entries in between \
         are lost, so the rest of its data cannot be trusted. Choose another node, or restore a backup"
    )]
    Gap {
        node_id: NodeId,
        /// The last index of the state.
        applied: u64,
        /// The last purged index of the log.
        purged: u64,
    },
}

impl SurvivorError {
    fn from_apply(error: ApplyError) -> Self {
        match error {
            ApplyError::Store(error) => Self::Store(error),
            ApplyError::Level { .. } => Self::Level(error.to_string()),
            ApplyError::Gap { .. } => Self::Io(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }
}

/// A member that is not in the new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostMember {
    /// Its id, which is never assigned again.
    pub node_id: NodeId,
    pub address: NodeAddress,
    /// Whether it voted.
    pub voter: bool,
}

/// The data that a stopped node holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurvivalReport {
    pub membership: NodeIdentity,
    /// The end of its log, or of its state if that is later.
    pub last: Revision,
    /// The term of the last entry. Of two survivors, the one with the later term has more; with equal terms, the one
    /// with the later end.
    pub last_term: u64,
    /// The last index that it knew to be committed; later entries have an unknown outcome.
    pub committed: Revision,
    /// The last index that it had applied.
    pub applied: Revision,
    /// The number of entries that contradict a later snapshot, and so were never committed; they are left out.
    pub contradicted: u64,
    pub lost: Vec<LostMember>,
    /// Why the node is fenced, if it is. The new cluster has no fence.
    pub fence: Option<Fence>,
    /// Whether its log has lost the record of its synced end, so that acknowledged entries may be missing after `last`.
    pub end_unverified: bool,
}

impl SurvivalReport {
    /// The last index at which zookies of the old cluster are known to name this node's history.
    pub fn zookies_kept_through(&self) -> Revision {
        match self.fence {
            None | Some(Fence::Copy { .. } | Fence::LostEntries { .. } | Fence::Abandoned { .. }) => self.committed,
            // Other voters have committed other entries, from an unknown index on.
            Some(Fence::LeaderLacksEntry { .. } | Fence::HashDiffers { .. }) => Revision::ZERO,
        }
    }
}

/// What becomes of the cluster that a node is recovered from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OldCluster {
    /// Its members are fenced as soon as one of them reaches the new cluster.
    Abandoned,
    /// It goes on, and the new cluster is a clone.
    Kept,
}

/// The open databases of a stopped node.
pub struct Survivor {
    log: LogStore,
    state: Arc<RocksStore>,
    options: StoreOptions,
    members: StoredMembership,
    term: u64,
    report: SurvivalReport,
}

impl Survivor {
    /// Opens the databases in `dir`, which belong to `membership`, as a start of the node would, and examines them.
    pub async fn open(dir: &Path, membership: NodeIdentity, options: StoreOptions) -> Result<Self, SurvivorError> {
        crate::disk::release_ballast(dir);
        let (log, end_unverified) = match LogStore::open(&log_dir(dir)) {
            Err(LogError::SyncFileLost) => (LogStore::open_remains(&log_dir(dir)), true),
            opened => (opened, false),
        };
        let mut log = log.map_err(ReplicaError::from)?;
        let state = Arc::new(RocksStore::open(&state_dir(dir), options.clone())?);
        identity::check(&log, &*state, membership)?;
        let mut applied = Applier::open(Arc::clone(&state))?.state().clone();
        let snapshot = SnapshotDirectory::open(&dir.join(data_directory::SNAPSHOTS))?.current();
        if let Some(newer) = snapshot.filter(|snapshot| snapshot.meta.last_log_id > applied.last.map(log_id_at)) {
            // The installation of this snapshot was interrupted. The next start would also finish it.
            state.install(newer.snapshot.path())?;
            applied = Applier::open(Arc::clone(&state))?.state().clone();
        }
        let node_id = membership.node_id;
        let last_applied = applied.last.map(log_id_at).ok_or(SurvivorError::Empty { node_id })?;
        let LogTail { last, contradicted } = tail(&mut log, node_id, last_applied).await?;
        let members = members_at_the_end(&log, &applied, last)?;
        let committed = log.read_committed().await?.filter(|id| *id <= last).max(Some(last_applied));
        let vote = log.read_vote().await?;
        let report = SurvivalReport {
            membership,
            last: Revision::new(last.index),
            last_term: last.leader_id.term,
            committed: Revision::new(committed.map_or(0, |id| id.index)),
            applied: Revision::new(last_applied.index),
            contradicted,
            lost: lost(&members, node_id),
            fence: log.fence().map_err(ReplicaError::from)?,
            end_unverified,
        };
        if members.get_node(&node_id).is_none() || applied.retired.contains(&node_id) {
            return Err(SurvivorError::NotAMember { node_id });
        }
        let term = vote.map_or(0, |vote| vote.leader_id.term);
        Ok(Self { log, state, options, members, term, report })
    }

    /// Refuses a node that is its whole quorum, and intact. Such a node needs no recovery, but can be cloned.
    pub fn require_loss(&self) -> Result<(), SurvivorError> {
        let node_id = self.report.membership.node_id;
        let is_intact = self.report.fence.is_none() && !self.report.end_unverified;
        if is_intact && self.members.voter_ids().eq([node_id]) {
            Err(SurvivorError::NothingLost { node_id })
        } else {
            Ok(())
        }
    }

    /// The data that the node holds.
    pub fn report(&self) -> &SurvivalReport {
        &self.report
    }

    /// Writes the databases of a new cluster, with this node as the only member, to the directory `into`: the whole state,
    /// and the whole log applied to it. They are synced; the names in `into` are not.
    pub async fn found(
        self,
        lineage: Lineage,
        into: &Path,
        access: InitialAccess,
        old_cluster: OldCluster,
    ) -> Result<NodeIdentity, SurvivorError> {
        let node_id = self.report.membership.node_id;
        let membership = NodeIdentity { lineage, node_id };
        let checkpoint = into.join("checkpoint");
        self.state.checkpoint(&checkpoint)?;
        let state = Arc::new(RocksStore::open(&state_dir(into), self.options)?);
        state.install(&checkpoint)?;
        fs::remove_dir_all(&checkpoint)?;
        let mut applier = Applier::open(Arc::clone(&state))?;
        let mut from = self.report.applied.index() + 1;
        let end = self.report.last.index() + 1;
        while from < end {
            let piece = self.log.read(from, end, PIECE_BYTES)?;
            let Some(last) = piece.last() else {
                let what = format!("entry {from} of the log is missing");
                return Err(io::Error::new(io::ErrorKind::InvalidData, what).into());
            };
            from = last.log_id.index + 1;
            applier.apply(&Vec::from_iter(piece.into_iter().map(to_apply))).map_err(SurvivorError::from_apply)?;
        }
        let address = self.members.get_node(&node_id).cloned().unwrap_or_default();
        let log = LogStore::open(&log_dir(into)).map_err(ReplicaError::from)?;
        let old =
            PreviousCluster { lineage: self.report.membership.lineage, through: self.report.zookies_kept_through() };
        let abandoned = match old_cluster {
            OldCluster::Abandoned => [abandoned_clusters(&*state)?, vec![old.lineage]].concat(),
            OldCluster::Kept => Vec::new(),
        };
        let founding = NewCluster {
            membership,
            address,
            term: self.term,
            previous_clusters: new_cluster::record(previous_clusters(&*state)?, old),
            taken: None,
            kind: FoundingKind::Recovery,
            from: old.lineage,
            access,
            abandoned,
        };
        found(&state, &log, applier.state().clone(), &founding).await?;
        state.sync()?;
        Ok(membership)
    }
}

/// The part of the log after the state.
struct LogTail {
    /// Its last entry, or the state's if the log adds none.
    last: LogId,
    /// The number of entries after the state that do not follow from it.
    contradicted: u64,
}

async fn tail(log: &mut LogStore, node_id: NodeId, applied: LogId) -> Result<LogTail, SurvivorError> {
    let LogState { last_purged_log_id: purged, last_log_id: last } = log.get_log_state().await?;
    let Some(last) = last.filter(|last| last.index > applied.index) else {
        return Ok(LogTail { last: applied, contradicted: 0 });
    };
    let known = log.read(applied.index, applied.index + 1, usize::MAX)?;
    let there = known.first().map(|entry| entry.log_id).or(purged.filter(|id| id.index == applied.index));
    match there {
        Some(same) if same == applied => Ok(LogTail { last, contradicted: 0 }),
        // The log matching property (Raft paper, section 5.3): entries that follow a different entry than the one
        // committed at its index were never committed.
        Some(_) => Ok(LogTail { last: applied, contradicted: last.index - applied.index }),
        None => {
            let purged = purged.map_or(0, |id| id.index);
            Err(SurvivorError::Gap { node_id, applied: applied.index, purged })
        }
    }
}

/// The members according to the last entry about them, committed or not.
fn members_at_the_end(log: &LogStore, applied: &AppliedState, last: LogId) -> io::Result<StoredMembership> {
    let mut members = meta_of(applied).last_membership;
    let mut from = applied.revision().index() + 1;
    let end = last.index + 1;
    while from < end {
        let piece = log.read(from, end, PIECE_BYTES)?;
        let Some(next) = piece.last().map(|entry| entry.log_id.index + 1) else { break };
        for entry in piece {
            if let EntryPayload::Membership(changed) = entry.payload {
                members = StoredMembership::new(Some(entry.log_id), changed);
            }
        }
        from = next;
    }
    Ok(members)
}

fn lost(members: &StoredMembership, survivor: NodeId) -> Vec<LostMember> {
    let voters: Vec<NodeId> = members.voter_ids().collect();
    let others = members.nodes().filter(|(id, _)| **id != survivor);
    let lost = |(id, address): (&NodeId, &NodeAddress)| LostMember {
        node_id: *id,
        address: address.clone(),
        voter: voters.contains(id),
    };
    others.map(lost).collect()
}

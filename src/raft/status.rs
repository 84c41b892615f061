//! The status that a replica reports about itself and the cluster, as plain values: role, term, log positions and
//! members.

use std::sync::Arc;
use std::time::Duration;

use openraft::metrics::RaftMetrics;
use openraft::{Instant as _, ServerState};
use quorate_core::model::{Lineage, Locality, NodeId, Revision};
use quorate_runtime::telemetry::{Warning, WarningKind};
use quorate_state_machine::apply::ClusterSettings;
use quorate_state_machine::{NodeAddress, SupportedLevels};
use quorate_storage::store::Footprint;

use crate::LocalReadStatus;
use crate::handover::Handover;
use crate::network::RoundTrips;
use crate::openraft_types::TypeConfig;
use crate::state_machine::AppliedMark;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Replicates and has no vote.
    Learner,
    Follower,
    Candidate,
    Leader,
    Stopped,
    Removed,
    /// Neither votes nor answers.
    Fenced,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    pub node_id: NodeId,
    pub address: NodeAddress,
    pub voter: bool,
    /// Its locality, as far as that is replicated.
    pub locality: Locality,
    /// The last log index known to be on it; only the leader knows.
    pub matched: Option<u64>,
    /// Its round-trip time from this node, if measured.
    pub round_trip: Option<Duration>,
}

/// A replica's view of itself and the cluster at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub lineage: Lineage,
    pub node_id: NodeId,
    pub role: Role,
    pub term: u64,
    pub leader: Option<NodeId>,
    /// If this node leads others: the time since it sent the last request that a majority of the voters has answered.
    pub confirmed: Option<Duration>,
    /// The last change of the leader that this node started by itself.
    pub last_handover: Option<Handover>,
    /// End of its log.
    pub last_log: u64,
    /// The last index that it knows to be committed.
    pub committed: u64,
    /// The last index it applied, and the hash chain there.
    pub applied: AppliedMark,
    /// The oldest revision that can still be read on it.
    pub oldest: Revision,
    /// The last index in its snapshot.
    pub snapshot: u64,
    /// The last index it purged.
    pub purged: u64,
    pub members: Vec<MemberStatus>,
    /// Entries appended to its log since it started.
    pub log_entries_appended: u64,
    /// Fsyncs of its log since it started.
    pub log_fsyncs: u64,
    pub store: Footprint,
    /// The cluster's settings that it has applied.
    pub settings: Arc<ClusterSettings>,
    /// Local reads, as it knows them.
    pub local_reads: LocalReadStatus,
    /// The feature levels that its binary supports.
    pub supported: SupportedLevels,
    /// What an operator should look at.
    pub warnings: Vec<Warning>,
}

/// The parts of a [`ReplicaStatus`] that openraft's metrics lack.
pub(crate) struct LocalStatus {
    pub(crate) oldest: Revision,
    pub(crate) applied: AppliedMark,
    pub(crate) store: Footprint,
    pub(crate) settings: Arc<ClusterSettings>,
    pub(crate) local_reads: LocalReadStatus,
    pub(crate) supported: SupportedLevels,
    pub(crate) round_trips: RoundTrips,
    pub(crate) warnings: Vec<Warning>,
    pub(crate) log_entries_appended: u64,
    pub(crate) log_fsyncs: u64,
}

impl ReplicaStatus {
    /// Adds a warning if this node leads and has not heard from a majority within `lease`.
    pub(crate) fn warn_of_silence(&mut self, lease: Duration) {
        if let Some(silent) = self.confirmed.filter(|confirmed| *confirmed > lease) {
            self.warnings.push(WarningKind::MajoritySilent.says(format!(
                "node {} leads, but has not reached a majority of the voters for {:.1} s: writes and fully consistent \
                 reads wait",
                self.node_id,
                silent.as_secs_f64()
            )));
        }
    }

    pub(crate) fn new(lineage: Lineage, removed: bool, metrics: &RaftMetrics<TypeConfig>, local: LocalStatus) -> Self {
        let LocalStatus {
            oldest,
            applied,
            store,
            settings,
            local_reads,
            supported,
            round_trips,
            warnings,
            log_entries_appended,
            log_fsyncs,
        } = local;
        let index = |id: &Option<super::openraft_types::LogId>| id.as_ref().map_or(0, |id| id.index);
        let membership = metrics.membership_config.membership();
        let voters: std::collections::BTreeSet<NodeId> = membership.voter_ids().collect();
        // The leader does not know the last index of a member that it has not heard from.
        let matched = |id: &NodeId| Some(metrics.replication.as_ref()?.get(id)?.as_ref()?.index);
        let members = membership.nodes().map(|(id, address)| MemberStatus {
            node_id: *id,
            address: address.clone(),
            voter: voters.contains(id),
            locality: settings.localities.get(id).cloned().unwrap_or_default(),
            matched: matched(id),
            round_trip: round_trips.get(id).copied(),
        });
        let leads_others = metrics.state == ServerState::Leader && voters.len() > 1;
        Self {
            lineage,
            node_id: metrics.id,
            role: match metrics.state {
                _ if removed => Role::Removed,
                ServerState::Learner => Role::Learner,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Leader => Role::Leader,
                ServerState::Shutdown => Role::Stopped,
            },
            term: metrics.current_term,
            leader: metrics.current_leader,
            confirmed: metrics.last_quorum_acked.filter(|_| leads_others).map(|at| at.elapsed()),
            last_handover: None,
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: index(&metrics.cluster_committed).max(index(&metrics.local_committed)),
            applied,
            oldest,
            snapshot: index(&metrics.snapshot),
            purged: index(&metrics.purged),
            members: members.collect(),
            log_entries_appended,
            log_fsyncs,
            store,
            supported,
            settings,
            local_reads,
            warnings,
        }
    }
}

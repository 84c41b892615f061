//! *Founds* a cluster, as the last step of a restore or recovery: turns a node's database at one index into that of a
//! new cluster with one member and an empty log. The new cluster remembers the previous ones whose zookies stay valid.
//!
//! What remains: everything that can be read, at its old index. What is new: the lineage (the cluster's id), so that no
//! zookie or message of the old cluster is accepted as one of this cluster; the members, of which there is one; the
//! log, which begins after the index; and the terms, which are above all terms that the state knows of.
//!
//! The new cluster may lack revocations, so it starts closed unless the operator asks otherwise. Earlier versions would ignore
//! that, so a lower feature level is raised here, before any node can serve the state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::errors::ErrorSource as _;
use quorate_core::model::{Lineage, NodeId, NodeIdentity, Revision, TimestampMs};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::wall_clock;
use quorate_state_machine::apply::{AppliedState, Applier, Apply as _, ClusterSettings, HolderTable};
use quorate_state_machine::entry::{Entry, LogPosition, Members, Payload};
use quorate_state_machine::{
    Command, FeatureLevel, Founding, FoundingKind, InitialAccess, NodeAddress, RaiseLevel, TrailHead, codec,
};
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use super::TimeGap;
use crate::fencing::abandonment::write_abandoned;
use crate::log::{LogError, LogStore};
use crate::openraft_types::{Vote, log_id_at};
use crate::replica_error::ReplicaError;
use crate::{Cause, identity};

/// Added to the hash chain, to distinguish the new cluster's history from the old one's.
const CHAIN: &[u8] = b"a cluster was founded";

/// The properties of the new cluster.
#[derive(Debug, Clone)]
pub(super) struct NewCluster {
    /// The new cluster's lineage, and its member's id.
    pub(super) membership: NodeIdentity,
    /// The addresses of its only member.
    pub(super) address: NodeAddress,
    /// A term that the member may have voted in.
    pub(super) term: u64,
    /// The record of the clusters whose zookies remain valid.
    pub(super) previous_clusters: Vec<u8>,
    /// When the state was taken from the old cluster, if that is known.
    pub(super) taken: Option<TimestampMs>,
    pub(super) kind: FoundingKind,
    /// The lineage of the old cluster.
    pub(super) from: Lineage,
    pub(super) access: InitialAccess,
    /// The clusters whose members are fenced when they reach the new one.
    pub(super) abandoned: Vec<Lineage>,
}

/// Turns `state`, whose applied record is `applied`, and the empty `log` into those of a new cluster. The caller syncs
/// both.
pub(super) async fn found<S: StateStore>(
    state: &Arc<S>,
    log: &LogStore,
    mut applied: AppliedState,
    founding: &NewCluster,
) -> Result<(), ReplicaError> {
    let NewCluster { membership: NodeIdentity { lineage, node_id }, address, term, previous_clusters, taken, .. } =
        founding;
    let nothing = || ReplicaError::Start(Cause::from_string("nothing was ever applied to this state"));
    let last = applied.last.ok_or_else(nothing)?;
    applied.retired.extend(applied.members.nodes.keys());
    applied.retired.remove(node_id);
    applied.next_node_id = applied.next_node_id.max(node_id.next());
    let nodes = BTreeMap::from([(*node_id, address.clone())]);
    applied.members = Members { voters: vec![BTreeSet::from([*node_id])], nodes };
    applied.members_since = Some(last);
    let mut hash = blake3::Hasher::new();
    hash.update(CHAIN).update(&applied.chain).update(&lineage.0.to_be_bytes()).update(&node_id.0.to_be_bytes());
    applied.chain = *hash.finalize().as_bytes();

    let level = ClusterSettings::read(&**state)?.level;
    let mut batch = state.batch();
    batch.put_meta(MetaKey::Applied, &codec::encode_at(level, &applied))?;
    batch.put_meta(MetaKey::Identity, &identity::of_state(*lineage))?;
    batch.put_meta(MetaKey::Cluster, previous_clusters)?;
    if level >= FeatureLevel::PROVENANCE {
        TimeGap { after: applied.cluster_time.max(taken.unwrap_or_default()), before: wall_clock() }
            .record(&mut batch)?;
    }
    // The regions stay, as the home region does. Holders are processes of the old cluster, which no write here concerns.
    let table = HolderTable::read(&**state)?;
    if !table.holders.is_empty() {
        HolderTable { holders: BTreeMap::new(), ..table }.write(&mut batch)?;
    }
    let time = wall_clock().max(applied.cluster_time);
    if let Some(TrailHead { newest, .. }) = TrailHead::read(&**state)? {
        let NewCluster { kind, from, .. } = *founding;
        Founding { kind, from, lineage: *lineage, through: applied.revision(), newest, time }
            .record(&**state, &mut batch)?;
    }
    let access = if Mutant::RestoredClusterIsOpen.is_on() { InitialAccess::Open } else { founding.access };
    access.write(&mut batch)?;
    write_abandoned(&mut batch, &founding.abandoned)?;
    batch.commit(applied.revision())?;
    // The raise and the first election are in later terms: no log id of the old cluster is used again.
    let term = (*term).max(last.term);
    let last = if access == InitialAccess::Closed && level < FeatureLevel::CLOSED_CLUSTERS {
        raise_level(state, LogPosition { term: term + 1, index: last.index + 1 }, *node_id, time)?
    } else {
        last
    };
    let vote = Vote::new(term.max(last.term), *node_id);
    log.begin_after(log_id_at(last), vote).await.map_err(LogError::from)?;
    log.write_identity(&identity::of_log(founding.membership)).await?;
    Ok(())
}

/// Applies the raise to the level of closed clusters as the entry at `position`, which is returned. Only apply knows all that
/// begins with each level in between.
fn raise_level<S: StateStore>(
    state: &Arc<S>,
    position: LogPosition,
    member: NodeId,
    time: TimestampMs,
) -> Result<LogPosition, ReplicaError> {
    let raise = RaiseLevel { to: FeatureLevel::CLOSED_CLUSTERS, members: BTreeSet::from([member]) };
    let payload = Payload::Command(Command::new(rand::random(), time, Arc::new(raise.into())));
    let failed =
        |why: String| ReplicaError::Start(Cause::from_string(format!("cannot raise the feature level: {why}")));
    let applied = Applier::open(Arc::clone(state))?.apply(&[Entry { position, payload }]);
    let applied = applied.map_err(|error| failed(error.to_string()))?;
    match applied.iter().find_map(|applied| applied.outcome.refusal()) {
        Some(refusal) => Err(failed(format!("{refusal:?}"))),
        None => Ok(position),
    }
}

// The clusters that a restore or a recovery has replaced with this one.
//
// Up to the last shared index, a zookie of a previous cluster names the same state here. Beyond that index, this cluster's
// indexes belong to other entries: the state that such a zookie saw is lost, and no state of this cluster will ever
// contain it. The new lineage in every zookie of this cluster distinguishes the two, so an index is never taken for
// the other cluster's.

/// The maximum number of previous clusters that are remembered; the oldest are dropped first, and their zookies become foreign.
pub(super) const MAX_PREVIOUS_CLUSTERS: usize = 1_000;

/// A cluster that this one replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousCluster {
    pub lineage: Lineage,
    /// The last index that both are known to share; zero if none is known.
    pub through: Revision,
}

/// The clusters that the one in `store` replaces, the oldest first.
pub fn previous_clusters(store: &dyn StateStore) -> Result<Vec<PreviousCluster>, StoreError> {
    let Some(record) = store.meta(MetaKey::Cluster)? else { return Ok(Vec::new()) };
    codec::decode(&record).map_err(|error| StoreError::Corrupt { location: "forebears", what: error.to_string() })
}

/// The record of a cluster that continues `last`, whose own previous clusters are `before`.
pub(super) fn record(mut before: Vec<PreviousCluster>, last: PreviousCluster) -> Vec<u8> {
    before.push(last);
    let spare = before.len().saturating_sub(MAX_PREVIOUS_CLUSTERS);
    codec::encode(&before.split_off(spare))
}

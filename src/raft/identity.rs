//! Stamps a node's Raft log and state database with their owner: the cluster's id (its *lineage*) and, for the log, the
//! node's id. The stamp is written once and compared at every start, so that the data of two nodes is never mixed.

use quorate_core::model::{Lineage, NodeId, NodeIdentity, Revision};
use quorate_state_machine::codec;
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError};

use crate::log::{LogError, LogStore};
use crate::replica_error::ReplicaError;

/// Marks an empty log and an empty state as belonging to `membership`. The log's mark is synced.
pub(crate) async fn write(
    log: &LogStore,
    state: &impl StateStore,
    membership: NodeIdentity,
) -> Result<(), ReplicaError> {
    log.write_identity(&of_log(membership)).await?;
    let mut batch = state.batch();
    batch.put_meta(MetaKey::Identity, &of_state(membership.lineage))?;
    Ok(batch.commit(Revision::ZERO)?)
}

/// The mark of a log.
pub(crate) fn of_log(NodeIdentity { lineage, node_id }: NodeIdentity) -> Vec<u8> {
    codec::encode(&(lineage, node_id))
}

/// The mark of a state. Only the lineage: a state is sent between nodes as snapshots.
pub(crate) fn of_state(lineage: Lineage) -> Vec<u8> {
    codec::encode(&lineage)
}

/// Refuses data that does not belong to `expected`.
pub(crate) fn check(log: &LogStore, state: &impl StateStore, expected: NodeIdentity) -> Result<(), ReplicaError> {
    let NodeIdentity { lineage, node_id } = expected;
    let name = |(lineage, node_id): (Lineage, NodeId)| format!("node {node_id} of cluster {lineage:016x}");
    let found: Option<(Lineage, NodeId)> = match log.identity()? {
        None => None,
        Some(bytes) => Some(codec::decode(&bytes).map_err(|source| LogError::Record { what: "identity", source })?),
    };
    if found != Some((lineage, node_id)) {
        let found = found.map_or_else(|| "nobody".into(), name);
        return Err(ReplicaError::Foreign { what: "the log", found, expected: name((lineage, node_id)) });
    }
    let cluster = |lineage: Lineage| format!("cluster {lineage:016x}");
    let found: Option<Lineage> = match state.meta(MetaKey::Identity)? {
        None => None,
        Some(bytes) => Some(
            codec::decode(&bytes)
                .map_err(|error| StoreError::Corrupt { location: "identity", what: error.to_string() })?,
        ),
    };
    if found != Some(lineage) {
        let found = found.map_or_else(|| "nobody".into(), cluster);
        return Err(ReplicaError::Foreign { what: "the state", found, expected: cluster(lineage) });
    }
    Ok(())
}

//! Implements `ClusterAdmin` for the in-memory test server: each store reports itself as the leader of a cluster of
//! one. It joins no node, and no node joins it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorate_consistency::ViewSource as _;
use quorate_core::model::{Error, ErrorCode, LocalityName, NodeId};
use quorate_service::{
    BackupRequest, BackupStream, ClusterAdmin, JoinAs, MemberChange, MemberChangeResult, MemberReport, NodeGauges,
    NodePosition,
};
use quorate_wire::quorate::v1 as wire;

use super::key_store::TestStore;
use crate::node::status::waiting_status;

/// The administration of one store, or of none.
pub(in crate::node) struct StoreAdmin {
    store: Option<Arc<TestStore>>,
    address: String,
}

impl StoreAdmin {
    /// For a store that is served at `address`.
    pub(super) fn new(store: Arc<TestStore>, address: String) -> Self {
        Self { store: Some(store), address }
    }

    /// For clients without a key.
    pub(in crate::node) fn nobody(address: String) -> Self {
        Self { store: None, address }
    }
}

fn refuse<T: Send + 'static>() -> BoxFuture<'static, Result<T, Error>> {
    const MESSAGE: &str = "this is a server for tests, with a store in memory for each key: it has no cluster to administer, and \
                           keeps nothing (`quorate dev` starts a cluster)";
    std::future::ready(Err(Error::new(ErrorCode::WrongState, MESSAGE))).boxed()
}

impl ClusterAdmin for StoreAdmin {
    fn init(&self) -> BoxFuture<'_, Result<wire::InitResponse, Error>> {
        refuse()
    }

    fn join(
        &self,
        _: Vec<String>,
        _: JoinAs,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<wire::JoinProgress, Error>>, Error>> {
        refuse()
    }

    fn status(&self) -> BoxFuture<'_, Result<wire::StatusResponse, Error>> {
        // The counts of the process are of all stores together.
        let waiting = wire::StatusResponse { checks_answered: Some(0), writes_committed: Some(0), ..waiting_status() };
        let Some(store) = &self.store else { return std::future::ready(Ok(waiting)).boxed() };
        let applied = store.applied();
        let (node_id, index) = (NodeId::FIRST.0, applied.revision.index());
        let member = wire::Member {
            node_id,
            client_address: self.address.clone(),
            voter: true,
            matched_index: Some(index),
            ..Default::default()
        };
        let status = wire::StatusResponse {
            state: wire::status_response::State::Leader.into(),
            node_id,
            lineage: format!("{:016x}", store.lineage()),
            term: 1,
            leader_id: node_id,
            last_log_index: index,
            committed_index: index,
            applied_index: index,
            state_hash: blake3::Hash::from_bytes(applied.chain).to_hex().to_string(),
            members: vec![member],
            state_age_ms: Some(0),
            feature_level: waiting.highest_feature_level,
            ..waiting
        };
        std::future::ready(Ok(status)).boxed()
    }

    fn gauges(&self) -> NodeGauges {
        NodeGauges { state_age: self.store.as_ref().map(|_| Duration::ZERO), ..NodeGauges::default() }
    }

    fn ask_members(&self, _: Duration) -> BoxFuture<'_, Vec<MemberReport>> {
        std::future::ready(Vec::new()).boxed()
    }

    fn position(&self) -> Option<NodePosition> {
        let applied = self.store.as_ref()?.applied().revision;
        Some(NodePosition { node_id: NodeId::FIRST, applied })
    }

    fn change_members(&self, _: MemberChange, _: Instant) -> BoxFuture<'_, Result<MemberChangeResult, Error>> {
        refuse()
    }

    fn set_home_region(&self, _: Option<LocalityName>, _: Instant) -> BoxFuture<'_, Result<bool, Error>> {
        refuse()
    }

    fn backup(&self, _: BackupRequest) -> BoxFuture<'_, Result<BackupStream, Error>> {
        refuse()
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<wire::SnapshotResponse, Error>> {
        refuse()
    }
}

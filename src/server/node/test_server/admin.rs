//! The cluster status of a test server's store: it leads, alone. It joins no node, and no node joins it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorate_consistency::ViewSource as _;
use quorate_core::model::{Error, ErrorCode, Locality, LocalityName};
use quorate_raft::{NodeId, SupportedLevels};
use quorate_service::{
    BackupRequest, BackupStream, ClusterAdmin, ClusterFormed, ClusterStatus, JoinAs, JoinProgress, MemberChange,
    MemberChangeResult, MemberReport, MemberStatus, NodePosition, NodeState, SnapshotTaken, Work,
};

use super::key_store::TestStore;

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
    fn init(&self) -> BoxFuture<'_, Result<ClusterFormed, Error>> {
        refuse()
    }

    fn join(
        &self,
        _: Vec<String>,
        _: JoinAs,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<JoinProgress, Error>>, Error>> {
        refuse()
    }

    fn status(&self) -> BoxFuture<'_, Result<ClusterStatus, Error>> {
        let level = SupportedLevels::supported_here().highest;
        let none = ClusterStatus::waiting(Work::default(), level);
        let Some(store) = &self.store else { return std::future::ready(Ok(none)).boxed() };
        let applied = store.applied();
        let node_id = NodeId::FIRST;
        let member = MemberStatus {
            node_id,
            client_address: self.address.clone(),
            peer_address: String::new(),
            voter: true,
            locality: Locality::default(),
            matched: Some(applied.revision),
            round_trip: None,
        };
        let status = ClusterStatus {
            state: NodeState::Leader,
            node_id,
            lineage: Some(store.lineage()),
            term: 1,
            leader_id: Some(node_id),
            last_log: applied.revision,
            committed: applied.revision,
            applied: applied.revision,
            state_hash: blake3::Hash::from_bytes(applied.chain).to_hex().to_string(),
            members: vec![member],
            state_age: Some(Duration::ZERO),
            feature_level: Some(level),
            ..none
        };
        std::future::ready(Ok(status)).boxed()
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

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotTaken, Error>> {
        refuse()
    }
}

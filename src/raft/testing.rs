//! For tests: replicas that elect quickly, and a network that answers as a test wants.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_core::model::{
    Lineage, NodeId, NodeIdentity, ObjectRef, RelationName, Revision, StoreId, SubjectRef, Tuple, TupleKey,
    TupleUpdate, UpdateKind,
};
use quorate_state_machine::{CommandBody, NodeAddress, WriteTuples};
use quorate_storage::store::StoreOptions;
use quorate_wire::quorate::peer::{Envelope, Reply, SnapshotPart};
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    Announcement, CallError, Connections, HistoryOptions, PeerServer, Replica, ReplicaOptions, Rpc, Transport,
};

/// A replica in `dir` that announces nothing, and keeps nothing of its log behind a snapshot.
pub fn quick_replica(dir: &Path, membership: NodeIdentity) -> ReplicaOptions {
    ReplicaOptions {
        dir: dir.to_owned(),
        membership,
        peer_address: None,
        heartbeat: Duration::from_millis(50),
        election_timeout: (Duration::from_millis(400), Duration::from_millis(800)),
        slow_leader_handover: true,
        snapshot_after_entries: 1000,
        keep_entries: 0,
        keep_log_bytes: 1 << 30,
        waiting_writes: 16,
        history: HistoryOptions {
            retain: Duration::from_secs(60),
            retain_entries: 1000,
            max_age: None,
            remove_expired_after: None,
        },
        store: StoreOptions::default(),
        disk: crate::DiskOptions::default(),
        graph_bytes: 1 << 20,
        announcement: Announcement::none(),
    }
}

/// A member of a cluster of one in `dir`, and its service for other nodes. If a test plays another leader, the member
/// follows it however slow the machine is: it never stands for a second election.
pub async fn lone_member(dir: &Path) -> (PeerServer, Arc<Replica>) {
    let membership = NodeIdentity { lineage: Lineage(7), node_id: NodeId::FIRST };
    let election_timeout = (Duration::from_secs(1800), Duration::from_secs(3600));
    let options = ReplicaOptions { election_timeout, ..quick_replica(dir, membership) };
    Replica::format(dir, membership, &options.store).await.unwrap();
    let replica = Replica::open(options, Arc::new(Connections::default())).await.unwrap();
    replica.bootstrap(NodeAddress::default()).await.unwrap();
    // openraft lets the only voter stand at once, whatever the timeout.
    replica.raft.runtime_config().elect(false);
    let server = PeerServer::default();
    server.serve_for(Arc::clone(&replica));
    (server, replica)
}

/// Answers every message with a function.
pub struct Answers<F>(pub F);

impl<F> Transport for Answers<F>
where
    F: Fn(Rpc, String, Envelope) -> BoxFuture<'static, Result<Reply, CallError>> + Send + Sync + 'static,
{
    fn call(&self, rpc: Rpc, address: &str, envelope: Envelope) -> BoxFuture<'_, Result<Reply, CallError>> {
        (self.0)(rpc, address.to_owned(), envelope)
    }

    fn send_snapshot(&self, address: &str, _: ReceiverStream<SnapshotPart>) -> BoxFuture<'_, Result<Reply, CallError>> {
        self.call(Rpc::Snapshot, address, Envelope::default())
    }
}

/// A write of so many tuples to a store.
pub fn write(store: u32, tuples: usize) -> CommandBody {
    let key = TupleKey {
        resource: ObjectRef::new("doc", "a").unwrap(),
        relation: RelationName::new("viewer").unwrap(),
        subject: SubjectRef::new("user", "ann", "").unwrap(),
    };
    CommandBody::WriteTuples(WriteTuples {
        store: StoreId::new(store),
        schema_revision: Revision::ZERO,
        preconditions: Vec::new(),
        updates: vec![TupleUpdate { kind: UpdateKind::Delete, tuple: Tuple::unqualified(key) }; tuples],
        metadata_json: String::new(),
        request: None,
    })
}

//! Tests the long-lived message stream between two nodes, over real sockets.

use std::collections::BTreeSet;

use futures::future::join_all;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::AppendEntriesRequest;
use openraft::vote::RaftLeaderId as _;
use openraft::{ChangeMembers, EntryPayload};
use quorate_core::model::NodeId;
use quorate_runtime::security::{ConnectionLimits, Listener, ListenerSettings, Protocol, TlsFiles};
use quorate_state_machine::{NodeAddress, codec};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::Server;
use tower::Service as _;

use crate::formats::{AppendResponse, encode_append};
use crate::network::connections::*;
use crate::network::envelope::MessageKind;
use crate::openraft_types::{Entry, LogId, TypeConfig, Vote, record_of};
use crate::state_machine::metrics_of;
use crate::testing::lone_member;
use crate::{PeerServer, Replica};

const LIMIT: Duration = Duration::from_secs(10);
/// The calls of the service, by their names.
const EXCHANGE: &str = "Exchange";
const READ_INDEX: &str = "ReadIndex";

/// A member of a cluster of one, which counts its calls.
struct Member {
    address: String,
    replica: Arc<Replica>,
    calls: Arc<Calls>,
    stop: CancellationToken,
    serving: JoinHandle<Result<(), tonic::transport::Error>>,
    _dir: TempDir,
}

#[derive(Default)]
struct Calls {
    by_name: Mutex<BTreeMap<String, usize>>,
}

impl Member {
    async fn start(tls: Option<Arc<Tls>>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (server, replica) = lone_member(dir.path()).await;
        let leads = replica.raft.wait(Some(LIMIT));
        leads.metrics(|metrics| metrics.last_applied.is_some_and(|id| id.index >= 1), "a leader").await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("localhost:{}", listener.local_addr().unwrap().port());
        let limits = ConnectionLimits { max_total: 10, max_per_address: None };
        let settings = ListenerSettings { name: "test", protocol: Protocol::Http2, limits, tls };
        let listener = Listener::new(listener, settings).unwrap();
        let calls = Arc::new(Calls::default());
        let stop = CancellationToken::new();
        let serving = tokio::spawn(serve(listener, server, Arc::clone(&calls), stop.clone()));
        Self { address, replica, calls, stop, serving, _dir: dir }
    }

    fn calls(&self, name: &str) -> usize {
        self.calls.by_name.lock().get(name).copied().unwrap_or(0)
    }

    /// A query for the read index of this member.
    fn query(&self) -> Envelope {
        let to = self.replica.peers.me().node_id;
        self.replica.peers.envelope(to, MessageKind::ReadIndex, codec::encode(&()))
    }

    async fn ask(&self, connections: &Connections, query: Envelope) -> Result<Reply, CallError> {
        let asked = connections.call(Rpc::ReadIndex, &self.address, query);
        tokio::time::timeout(LIMIT, asked).await.expect("an answer")
    }

    /// Asks over a connection that has ended. The HTTP/2 client notices that a moment after its socket is closed, in a task of
    /// its own, and until then loses what it is given.
    async fn ask_after_the_end(&self, connections: &Connections) -> Result<Reply, CallError> {
        let asking = async {
            loop {
                match self.ask(connections, self.query()).await {
                    Err(CallError::Lost { .. }) => tokio::task::yield_now().await,
                    outcome => return outcome,
                }
            }
        };
        tokio::time::timeout(LIMIT, asking).await.expect("a new connection")
    }
}

/// Serves as a node does, behind a layer that counts the calls.
async fn serve(
    listener: Listener,
    server: PeerServer,
    calls: Arc<Calls>,
    stop: CancellationToken,
) -> Result<(), tonic::transport::Error> {
    let counted = tower::layer::layer_fn(move |routes: Routes| {
        let calls = Arc::clone(&calls);
        tower::service_fn(move |request: http::Request<Body>| {
            let name = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
            *calls.by_name.lock().entry(name).or_default() += 1;
            let mut routes = routes.clone();
            async move { routes.call(request).await }
        })
    });
    let streams = server.clone();
    let stop = async move {
        stop.cancelled().await;
        streams.end_streams();
    };
    let router = Server::builder().layer(counted).add_service(server.into_service());
    router.serve_with_incoming_shutdown(listener.into_stream(), stop).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_share_a_stream_and_an_oversized_one_is_a_unary_call() {
    let member = Member::start(None).await;
    let connections = Connections::new(None);
    for _ in 0..5 {
        member.ask(&connections, member.query()).await.unwrap();
    }
    assert_eq!((member.calls(EXCHANGE), member.calls(READ_INDEX)), (1, 0));
    let long = Envelope { payload: vec![0; RECORD_BYTES + 1], ..member.query() };
    member.ask(&connections, long).await.unwrap();
    assert_eq!((member.calls(EXCHANGE), member.calls(READ_INDEX)), (1, 1));
    member.replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_that_come_together_open_one_stream() {
    let member = Member::start(None).await;
    let connections = Connections::new(None);
    let replies = join_all((0..50).map(|_| member.ask(&connections, member.query()))).await;
    assert!(replies.iter().all(Result::is_ok), "{replies:?}");
    assert_eq!(member.calls(EXCHANGE), 1);
    member.replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_that_follow_one_another_on_the_stream_of_the_log_are_all_accepted() {
    let member = Member::start(None).await;
    let connections = Connections::new(None);
    let mut last = metrics_of(&member.replica.raft).last_applied.unwrap();
    let term = last.leader_id.term + 1;
    // The next entry of a later leader.
    let mut append = || {
        let log_id = LogId { leader_id: LeaderId::new(term, NodeId(2)).to_committed(), index: last.index + 1 };
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(term, NodeId(2)),
            prev_log_id: Some(std::mem::replace(&mut last, log_id)),
            entries: vec![Entry { log_id, payload: EntryPayload::Blank }],
            leader_commit: None,
        };
        let payload = encode_append(&request, &[record_of(&request.entries[0])]);
        Envelope { from: 2, kind: MessageKind::Append as u32, payload, ..member.query() }
    };
    member.ask(&connections, member.query()).await.unwrap();
    assert!(connections.ordered_stream(&member.address).is_none(), "the log has a stream of its own");
    connections.call(Rpc::Raft, &member.address, member.query()).await.unwrap();
    let stream = connections.ordered_stream(&member.address).expect("the node has said that it keeps the order");
    let replies = join_all((0..250).map(|_| stream.enqueue(append())));
    for reply in tokio::time::timeout(LIMIT, replies).await.expect("all are answered") {
        assert_eq!(codec::decode(&reply.unwrap().payload), Ok(AppendResponse::Success));
    }
    let connection = connections.connection(TrafficClass::Log, &member.address).unwrap();
    connection.state.lock().unanswered_since = monotonic().checked_sub(LONG_SILENCE);
    assert!(connections.ordered_stream(&member.address).is_none(), "a silent connection is left to be replaced");
    member.replica.shutdown().await;
}

/// Also as the first message, which then opens no stream.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_message_is_checked_for_cluster_addressee_and_kind() {
    let member = Member::start(None).await;
    let connections = Connections::new(None);
    let foreign = || {
        let of = member.query();
        let lineage = of.lineage + 1;
        let to = of.to + 1;
        [Envelope { lineage, ..of.clone() }, Envelope { to, ..of.clone() }, Envelope { kind: 999, ..of }]
    };
    for is_open in [false, true] {
        for (at, message) in foreign().into_iter().enumerate() {
            let refused = member.ask(&connections, message).await.unwrap_err();
            assert_eq!(matches!(refused, CallError::Refused { .. }), at < 2, "{refused}");
            assert_eq!(matches!(refused, CallError::NotUnderstood { .. }), at == 2, "{refused}");
            let connection = connections.connection(TrafficClass::Control, &member.address).unwrap();
            assert_eq!(matches!(*connection.stream.lock(), StreamState::Open(_)), is_open);
        }
        member.ask(&connections, member.query()).await.unwrap();
    }
    assert_eq!((member.calls(EXCHANGE), member.calls(READ_INDEX)), (4, 0), "three were refused");
    member.replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_hears_so_over_the_stream_that_it_has() {
    let member = Member::start(None).await;
    let connections = Connections::new(None);
    let query = || Envelope { from: 2, ..member.query() };
    let change = |change| member.replica.raft.change_membership(change, true);
    change(ChangeMembers::AddNodes(BTreeMap::from([(NodeId(2), NodeAddress::default())]))).await.unwrap();
    member.ask(&connections, query()).await.unwrap();
    let index = change(ChangeMembers::RemoveNodes(BTreeSet::from([NodeId(2)]))).await.unwrap().log_id.index;
    member.replica.applied().wait_for(|mark| mark.revision.index() >= index).await.unwrap();
    let removal = NodeRemoval::new(member.replica.peers.me().lineage, NodeId(2));
    let removed = Err(CallError::Removed { address: member.address.clone(), removal });
    assert_eq!(member.ask(&connections, query()).await, removed);
    assert_eq!(member.ask(&Connections::new(None), query()).await, removed);
    assert_eq!((member.calls(EXCHANGE), member.calls(READ_INDEX)), (2, 0));
    member.replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_stream_does_not_keep_a_node_from_stopping() {
    let mut member = Member::start(None).await;
    let connections = Connections::new(None);
    member.ask(&connections, member.query()).await.unwrap();
    member.stop.cancel();
    let ended = tokio::time::timeout(LIMIT, &mut member.serving).await;
    ended.expect("it ends while the other node has the stream").unwrap().unwrap();
    // Until this side has noticed the end too, a message would go into the old connection, and be lost.
    tokio::time::timeout(LIMIT, connections.interrupted(&member.address)).await.expect("the connection ends");
    let connection = connections.connection(TrafficClass::Control, &member.address).unwrap();
    let is_closed = || matches!(&*connection.stream.lock(), StreamState::Open(stream) if stream.is_closed());
    while !is_closed() {
        tokio::task::yield_now().await;
    }
    let error = member.ask_after_the_end(&connections).await.unwrap_err();
    assert!(matches!(error, CallError::NobodyListens { .. }), "{error}");
    member.replica.shutdown().await;
}

/// Passes connections on until it is told to cut them.
async fn start_proxy(to: String, cut: CancellationToken) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("localhost:{}", listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        let mut cut = Some(cut);
        while let Ok((mut from, _)) = listener.accept().await {
            let to = to.clone();
            let cut = cut.take().unwrap_or_default();
            tokio::spawn(async move {
                let mut to = TcpStream::connect(to).await.unwrap();
                cut.run_until_cancelled(tokio::io::copy_bidirectional(&mut from, &mut to)).await;
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_stream_that_broke_the_next_message_opens_another() {
    let mut member = Member::start(None).await;
    let connections = Connections::new(None);
    let cut = CancellationToken::new();
    member.address = start_proxy(member.address.clone(), cut.clone()).await;
    member.ask(&connections, member.query()).await.unwrap();
    let connection = connections.connection(TrafficClass::Control, &member.address).unwrap();
    cut.cancel();
    tokio::time::timeout(LIMIT, connection.sockets().closed()).await.expect("the connection ends");
    let is_closed = || matches!(&*connection.stream.lock(), StreamState::Open(stream) if stream.is_closed());
    while !is_closed() {
        tokio::task::yield_now().await;
    }
    member.ask_after_the_end(&connections).await.unwrap();
    assert_eq!((member.calls(EXCHANGE), member.calls(READ_INDEX)), (2, 0));
    member.replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_ends_when_certificates_are_renewed() {
    let directory = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let file = |name: &str, content: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    };
    let certificate = file("c.pem", made.cert.pem());
    let key = file("c.key", made.signing_key.serialize_pem());
    let files = TlsFiles { certificate: certificate.clone(), key, ca: Some(file("ca.pem", made.cert.pem())) };
    let load = || Arc::new(Tls::load(files.clone(), Protocol::Http2, quorate_io::Role::Peer(None)).unwrap());
    let member = Member::start(Some(load())).await;
    let ours = load();
    let connections = Connections::new(Some(Arc::clone(&ours)));
    for _ in 0..2 {
        member.ask(&connections, member.query()).await.unwrap();
    }
    let before = connections.connection(TrafficClass::Control, &member.address).unwrap().sockets();
    file("ca.pem", made.cert.pem() + &made.cert.pem());
    assert!(ours.reload().unwrap());
    member.ask(&connections, member.query()).await.unwrap();
    assert_eq!((member.calls(EXCHANGE), member.calls(READ_INDEX)), (2, 0));
    tokio::time::timeout(LIMIT, before.closed()).await.expect("the connection with the old certificate ends");
    member.replica.shutdown().await;
}

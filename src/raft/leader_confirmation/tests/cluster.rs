//! A cluster for tests in simulated time: logs and states in memory, and a network with distances.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_core::model::{Lineage, Locality, LocalityName, NodeId, NodeIdentity, Revision, TimestampMs};
use quorate_runtime::clock::{WallClock, monotonic};
use quorate_state_machine::{CommandBody, NodeAddress, SupportedLevels};
use quorate_storage::store::MemoryStore;
use quorate_wire::quorate::peer::peer_service_server::PeerService;
use quorate_wire::quorate::peer::{Envelope, Reply, SnapshotPart};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use crate::log::{Completion, EntryVisitor, LogChange, LogDevice, LogSpace};
use crate::members::JoinRequest;
use crate::network::{MessageKind, OrderedStream};
use crate::simulation::ReplicaDependencies;
use crate::testing::quick_replica;
use crate::{Announcement, CallError, PeerServer, Propose as _, Replica, ReplicaOptions, Rpc, Transport};

const LIMIT: Duration = Duration::from_secs(20);

/// A member of a cluster. The first one leads.
#[derive(Clone, Copy)]
pub(crate) struct Member {
    /// A message takes the sum of its sender's and its receiver's milliseconds.
    distance: u64,
    is_voter: bool,
    region: Option<&'static str>,
}

impl Member {
    pub(crate) const fn voter(distance: u64) -> Self {
        Self { distance, is_voter: true, region: None }
    }

    pub(crate) const fn learner(distance: u64) -> Self {
        Self { is_voter: false, ..Self::voter(distance) }
    }

    pub(crate) const fn in_region(self, region: &'static str) -> Self {
        Self { region: Some(region), ..self }
    }
}

pub(crate) fn address(id: u64) -> NodeAddress {
    NodeAddress { client: format!("client-{id}:1"), peer: format!("node-{id}:1") }
}

pub(crate) fn is(message: &Envelope, kind: MessageKind) -> bool {
    message.kind == kind as u32
}

pub(crate) struct Cluster {
    pub(crate) net: Arc<Net>,
    pub(crate) nodes: Vec<Arc<Replica>>,
    clock: Arc<Clock>,
    dir: TempDir,
}

impl Cluster {
    /// Returns once the members have measured their round trips. Their ids count from 1.
    pub(crate) async fn start(members: &[Member]) -> Self {
        let net = Arc::new(Net {
            members: (1..).zip(members).map(|(id, member)| (id, (*member, PeerServer::default()))).collect(),
            is_lost: Mutex::new(Box::new(|_| false)),
            is_held: watch::Sender::new(|_| false),
            append_delays: Mutex::default(),
            sent: Mutex::default(),
            turns: (1..).zip(members).map(|(id, _)| (id, tokio::sync::Mutex::default())).collect(),
        });
        let clock = Arc::new(Clock(monotonic(), Mutex::default()));
        let mut cluster = Self { net, nodes: Vec::new(), clock: Arc::clone(&clock), dir: tempfile::tempdir().unwrap() };
        for (node_id, member) in (1..).zip(members) {
            let dir = cluster.dir.path().join(node_id.to_string());
            let region = member.region.map(|region| LocalityName::new(region).unwrap());
            let options = ReplicaOptions {
                heartbeat: Duration::from_millis(100),
                election_timeout: (Duration::from_secs(1), Duration::from_secs(2)),
                keep_entries: 1000,
                waiting_writes: 1000,
                graph_bytes: 0,
                announcement: Announcement { levels: SupportedLevels::OURS, locality: Locality { region, zone: None } },
                ..quick_replica(&dir, NodeIdentity { lineage: Lineage(7), node_id: NodeId(node_id) })
            };
            let parts = ReplicaDependencies {
                log: Arc::new(MemoryLog::default()),
                state: Arc::new(MemoryStore::default()),
                transport: cluster.transport(),
                clock: Arc::clone(&clock) as _,
            };
            parts.format(options.membership).await.unwrap();
            let replica = parts.start(options).await.unwrap();
            cluster.net.members[&node_id].1.serve_for(Arc::clone(&replica));
            cluster.net.members[&node_id].1.report_with(Vec::new);
            cluster.nodes.push(replica);
            if node_id == 1 {
                cluster.node(1).bootstrap(address(1)).await.unwrap();
                cluster.write(1).await.unwrap();
            } else {
                let joining = JoinRequest {
                    node_id: NodeId(node_id),
                    address: address(node_id),
                    voter: member.is_voter,
                    levels: SupportedLevels::OURS,
                };
                cluster.node(1).members.promote_here(joining).await.unwrap();
            }
        }
        sleep(Duration::from_secs(5)).await;
        cluster.net.sent.lock().clear();
        cluster
    }

    pub(crate) fn node(&self, id: u64) -> &Arc<Replica> {
        &self.nodes[usize::try_from(id).unwrap() - 1]
    }

    /// Sets the wall clocks of all nodes ahead.
    pub(crate) fn jump_clocks(&self, by: Duration) {
        *self.clock.1.lock() += by;
    }

    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(Arc::clone(&self.net))
    }

    /// The index of a write at this node, if it is acknowledged.
    pub(crate) async fn write(&self, id: u64) -> Option<Revision> {
        let body = CommandBody::AdvanceWatermark { oldest: Revision::ZERO };
        self.node(id).proposer().propose(body, monotonic() + LIMIT).await.ok().map(|applied| applied.revision)
    }

    /// How long it takes this node to get a read index and to apply it.
    pub(crate) async fn read(&self, id: u64) -> Duration {
        let begun = monotonic();
        let index = self.node(id).read_index().get(begun + LIMIT).await.unwrap();
        self.node(id).applied().wait_for(|mark| mark.revision >= index).await.unwrap();
        monotonic() - begun
    }

    /// Cuts the first node off, but for the messages that `passes` selects, until the others have replaced it.
    pub(crate) async fn depose_first(&self, passes: fn(&Envelope) -> bool) {
        self.net.lose(move |message| (message.from == 1 || message.to == 1) && !passes(message));
        self.replace_first().await;
    }

    /// Returns once another leader has acknowledged a write, while the first node believes that it leads.
    pub(crate) async fn replace_first(&self) {
        let first = address(1).peer;
        let elected = self.node(2).leader.await_other_leader(NodeId(1), &first);
        tokio::time::timeout(LIMIT, elected).await.expect("the others elect a leader");
        self.write(2).await.expect("they are a majority");
        assert!(self.node(1).leader.leads());
    }
}

type Selection = Box<dyn Fn(&Envelope) -> bool + Send>;

pub(crate) struct Net {
    members: BTreeMap<u64, (Member, PeerServer)>,
    is_lost: Mutex<Selection>,
    is_held: watch::Sender<fn(&Envelope) -> bool>,
    /// By node: how much longer the log takes to reach it than other messages.
    append_delays: Mutex<BTreeMap<u64, Duration>>,
    /// The kinds of all messages.
    sent: Mutex<Vec<u32>>,
    /// Keeps the order of the appends to each node.
    turns: BTreeMap<u64, tokio::sync::Mutex<()>>,
}

impl Net {
    /// Loses these messages from now on, and no others.
    pub(crate) fn lose(&self, is_lost: impl Fn(&Envelope) -> bool + Send + 'static) {
        *self.is_lost.lock() = Box::new(is_lost);
    }

    /// Holds back the replies to these messages, and delivers all others.
    pub(crate) fn hold_replies(&self, is_held: fn(&Envelope) -> bool) {
        self.is_held.send_replace(is_held);
    }

    pub(crate) fn delay_appends(&self, to: u64, by: Duration) {
        self.append_delays.lock().insert(to, by);
    }

    pub(crate) fn count(&self, kind: MessageKind) -> usize {
        self.sent.lock().iter().filter(|sent| **sent == kind as u32).count()
    }

    async fn deliver(self: Arc<Self>, rpc: Rpc, message: Envelope) -> Result<Reply, Status> {
        self.sent.lock().push(message.kind);
        let is_lost = self.is_lost.lock()(&message);
        let Some((receiver, server)) = self.members.get(&message.to).filter(|_| !is_lost) else {
            return std::future::pending().await;
        };
        let way = Duration::from_millis(self.members[&message.from].0.distance + receiver.distance);
        let delay = self.append_delays.lock().get(&message.to).copied().filter(|_| rpc == Rpc::Raft);
        let arrives = monotonic() + way + delay.unwrap_or_default();
        let turn = if rpc == Rpc::Raft { Some(self.turns[&message.to].lock().await) } else { None };
        sleep_until(arrives.into()).await;
        let request = Request::new(message.clone());
        let reply = match rpc {
            Rpc::Heartbeat | Rpc::Raft | Rpc::Snapshot => PeerService::raft(server, request).await,
            Rpc::Propose => server.propose(request).await,
            Rpc::ProposeMany => server.propose_many(request).await,
            Rpc::ReadIndex => server.read_index(request).await,
            Rpc::Status => server.status(request).await,
            Rpc::Points => server.points(request).await,
            Rpc::Admit | Rpc::Promote | Rpc::ChangeMembers => Err(Status::unimplemented("the members stay")),
        };
        drop(turn);
        sleep(way).await;
        self.is_held.subscribe().wait_for(|is_held| !is_held(&message)).await.expect("the network has the sender");
        reply.map(tonic::Response::into_inner)
    }
}

impl Transport for Arc<Net> {
    fn call(&self, rpc: Rpc, address: &str, envelope: Envelope) -> BoxFuture<'_, Result<Reply, CallError>> {
        let address = address.to_owned();
        let reply = Arc::clone(self).deliver(rpc, envelope);
        async move { reply.await.map_err(|status| CallError::from_status(address, &status)) }.boxed()
    }

    fn send_snapshot(&self, _: &str, _: ReceiverStream<SnapshotPart>) -> BoxFuture<'_, Result<Reply, CallError>> {
        unreachable!("the log is kept")
    }

    fn ordered_stream(&self, address: &str) -> Option<Arc<dyn OrderedStream>> {
        Some(Arc::new(AppendStream { net: Arc::clone(self), address: address.to_owned() }))
    }
}

struct AppendStream {
    net: Arc<Net>,
    address: String,
}

impl OrderedStream for AppendStream {
    fn id(&self) -> usize {
        1
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn enqueue(&self, envelope: Envelope) -> BoxFuture<'static, Result<Reply, CallError>> {
        let (net, address) = (Arc::clone(&self.net), self.address.clone());
        tokio::spawn(async move { net.call(Rpc::Raft, &address, envelope).await }).map(Result::unwrap).boxed()
    }
}

/// A wall clock that follows the simulated time, and the sum of its jumps.
struct Clock(Instant, Mutex<Duration>);

impl WallClock for Clock {
    fn now(&self) -> TimestampMs {
        TimestampMs(1_700_000_000_000 + u64::try_from((monotonic() - self.0 + *self.1.lock()).as_millis()).unwrap())
    }
}

type Key = (LogSpace, Vec<u8>);

/// A device whose syncs take no time.
#[derive(Default)]
struct MemoryLog(Mutex<BTreeMap<Key, Vec<u8>>>);

fn entries(from: &[u8], end: &[u8]) -> std::ops::Range<Key> {
    (LogSpace::Entries, from.to_vec())..(LogSpace::Entries, end.to_vec())
}

impl LogDevice for MemoryLog {
    fn write(&self, changes: Vec<LogChange>) -> io::Result<()> {
        let mut content = self.0.lock();
        for change in changes {
            match change {
                LogChange::Put { space, key, value } => drop(content.insert((space, key), value)),
                LogChange::RemoveEntries { from, end } => {
                    let removed = entries(&from, &end);
                    content.retain(|key, _| !removed.contains(key));
                }
            }
        }
        Ok(())
    }

    fn sync(&self, done: Completion) {
        done(Ok(()));
    }

    fn get(&self, space: LogSpace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().get(&(space, key.to_vec())).cloned())
    }

    fn scan(&self, from: &[u8], end: &[u8], visit: EntryVisitor<'_>) -> io::Result<()> {
        let _ = self.0.lock().range(entries(from, end)).try_for_each(|((_, key), value)| visit(key, value));
        Ok(())
    }

    fn last(&self, from: &[u8], end: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().range(entries(from, end)).next_back().map(|(_, value)| value.clone()))
    }
}

//! A simulated node: the product's Raft replica, views (read-only snapshots) and services over a simulated disk,
//! network and clock, in its own runtime.
//!
//! A crash drops the runtime with everything in it. A paused node does not run; afterwards its clock jumps, like that
//! of a stopped process. The parts are assembled as in `quorate::node`.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_consistency::{ReplicaChanges, ReplicaViews, StalenessOptions};
use quorate_core::model::{Lineage, Locality, LocalityName, NodeId, NodeIdentity, TimestampMs};
use quorate_raft::simulation::{ReplicaDependencies, asks_for_vote, delegates_snapshot};
use quorate_raft::{
    Announcement, CallError, Enrollment, HistoryOptions, Opening, PeerServer, Propose, Replica, ReplicaOptions,
    ReplicaStatus, Rpc, request_admission,
};
use quorate_runtime::clock::{WallClock, monotonic};
use quorate_service::{ServiceLimits, Services};
use quorate_state_machine::{NodeAddress, SupportedLevels};
use quorate_storage::store::{MemoryStore, StoreOptions};
use quorate_wire::quorate::peer::Reply;
use quorate_wire::quorate::peer::peer_service_server::PeerService;
use rand::RngExt;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Status};

use crate::disk::Disk;
use crate::history::EPOCH;
use crate::invariants::clock_jumps::JUMP_MS;
use crate::local_reads::DRIFT;
use crate::net::{Answered, CLIENTS, Net, Packet, Vote, Wire, address_of};
use crate::volumes::copy_directory;

const LINEAGE: Lineage = Lineage(0x51e);
/// How long expired tuples are kept.
pub const GRACE: Duration = Duration::from_millis(1000);
/// The maximum staleness that the nodes are configured with.
pub const CEILING: Duration = Duration::from_millis(1500);

/// A wall clock that faults can move.
#[derive(Default)]
pub struct Clock {
    now: AtomicU64,
    off: AtomicI64,
    /// The jump that it has made together with the others.
    jump: AtomicU64,
}

impl WallClock for Clock {
    fn now(&self) -> TimestampMs {
        let now = EPOCH + self.now.load(Ordering::Relaxed) + self.jump.load(Ordering::Relaxed);
        TimestampMs(now.saturating_add_signed(self.off.load(Ordering::Relaxed)))
    }
}

/// What survives a crash.
pub struct DurableState {
    log: Arc<Disk>,
    state: Arc<MemoryStore>,
    /// The state when its disk was last complete.
    saved: Arc<Mutex<MemoryStore>>,
    dir: PathBuf,
    membership: Arc<Mutex<Option<NodeIdentity>>>,
    /// Whether it has finished joining the cluster.
    joined: Arc<Mutex<bool>>,
}

struct Running {
    runtime: Runtime,
    begun: tokio::time::Instant,
    booted: u64,
    peers: PeerServer,
    services: Arc<Services>,
    replica: Arc<Mutex<Option<Arc<Replica>>>>,
}

pub struct Node {
    pub id: usize,
    /// Whether it becomes a voter; else it stays a learner.
    pub voter: bool,
    /// Its `cluster.peers`; without them, it does what an operator would tell it.
    listed: Vec<String>,
    net: Net,
    kept: DurableState,
    clock: Arc<Clock>,
    /// The rate of its monotonic clock, in thousandths.
    pub rate: u64,
    /// The region that it names when it starts.
    pub region: &'static str,
    settings: Settings,
    /// How much later than other messages the log reaches it, and what is held back, with the time when it came.
    log_delay: u64,
    late_log: VecDeque<(u64, Packet)>,
    /// The time until which it ran.
    ran: u64,
    running: Option<Running>,
    paused: bool,
    /// Whether its volume is a copy of another's, or an old image of its own.
    pub runs_from_image: bool,
}

/// How the nodes of a run are configured.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub snapshot_after_entries: u64,
    pub keep_entries: u64,
    /// The time until which no node raises the feature level, so that a whole cluster forms at the first level.
    pub old_until: u64,
    /// With local reads, the slowest rate of a monotonic clock. The others are close to it.
    pub slowest_rate: Option<u64>,
}

impl Node {
    pub fn new(id: usize, voter: bool, net: Net, dir: PathBuf, settings: Settings) -> Self {
        let rate = any_rate(&net, settings);
        let kept = DurableState {
            log: Arc::new(Disk::new(id, net.clone())),
            state: Arc::default(),
            saved: Arc::default(),
            dir,
            membership: Arc::default(),
            joined: Arc::default(),
        };
        Self {
            id,
            voter,
            listed: Vec::new(),
            net,
            kept,
            clock: Arc::default(),
            rate,
            region: if id.is_multiple_of(2) { "east" } else { "west" },
            settings,
            log_delay: 0,
            late_log: VecDeque::new(),
            ran: 0,
            running: None,
            paused: false,
            runs_from_image: false,
        }
    }

    /// Gives its next processes the addresses of the hosts `voters`.
    pub fn list_voters(&mut self, voters: impl IntoIterator<Item = usize>) {
        self.listed = voters.into_iter().map(address_of).collect();
    }

    /// An empty node on another host that belongs to no cluster of this run, with the hosts `listed` as its `cluster.peers`.
    pub fn outsider(&self, id: usize, listed: &[usize]) -> Self {
        let dir = self.kept.dir.with_extension(format!("outsider-{id}"));
        let node = Self::new(id, true, self.net.unobserved(), dir, self.settings);
        Self { listed: listed.iter().copied().map(address_of).collect(), ..node }
    }

    /// An empty node on the new host `id`, in this node's region.
    pub fn newcomer(&self, id: usize, voter: bool) -> Self {
        let dir = self.kept.dir.with_file_name(id.to_string());
        Self { region: self.region, ..Self::new(id, voter, self.net.clone(), dir, self.settings) }
    }

    pub fn lists_voters(&self) -> bool {
        !self.listed.is_empty()
    }

    pub fn is_up(&self) -> bool {
        self.running.is_some()
    }

    pub fn is_paused(&self) -> bool {
        self.paused
    }

    pub fn pause(&mut self, paused: bool) {
        self.paused = paused;
    }

    /// Ends a pause of `ms`, of which its monotonic clock shows nothing.
    pub fn thaw(&mut self, ms: u64) {
        self.paused = false;
        self.running.as_mut().expect("the node is up").booted += ms;
    }

    /// Holds appends and snapshots back for `ms`. Heartbeats and leases pass.
    pub fn delay_log(&mut self, ms: u64) {
        self.log_delay = ms;
    }

    pub fn log(&self) -> &Disk {
        &self.kept.log
    }

    pub fn move_clock(&self, off: i64) {
        self.clock.off.store(off, Ordering::Relaxed);
        self.net.observe(|observer| observer.clocks.moved(self.id, self.rate, self.net.now(), off));
    }

    /// Lets its clock jump until the time `until`. Only under a process that has read it before: any other believes it.
    pub fn jump_clock(&self, until: u64) {
        if self.replica().is_some() {
            self.clock.jump.store(JUMP_MS, Ordering::Relaxed);
            let now = self.net.now();
            self.net.observe(|observer| observer.clocks.doubted(self.id, self.rate, now..until));
            self.net.observe(|observer| observer.clocks.jumped(self.id, now));
        }
    }

    pub fn return_clock(&self) {
        self.clock.jump.store(0, Ordering::Relaxed);
        let now = self.net.now();
        self.net.observe(|observer| observer.clocks.returned(self.id, now));
    }

    /// The status of its replica, by its own clock: the node goes on from each reading if it distrusts the next.
    pub fn status(&self) -> Option<ReplicaStatus> {
        let _clock = self.running.as_ref()?.runtime.enter();
        Some(self.replica()?.status())
    }

    pub fn replica(&self) -> Option<Arc<Replica>> {
        self.running.as_ref().and_then(|running| running.replica.lock().clone())
    }

    /// Asks it once to give local reads to these regions. The task says whether that was acknowledged.
    pub fn switch_local_reads(&self, regions: &[&str]) -> Option<JoinHandle<bool>> {
        let replica = self.replica()?;
        let regions = regions.iter().map(|region| LocalityName::new(region).expect("a name")).collect();
        Some(self.spawn(async move {
            replica.read_leases().set_local_reads(regions, monotonic() + Duration::from_secs(5)).await.is_ok()
        }))
    }

    pub fn has_joined(&self) -> bool {
        *self.kept.joined.lock()
    }

    /// Whether it must run now: a message has arrived, or its timers have waited for `longest`.
    pub fn is_due(&self, longest: u64) -> bool {
        self.net.now() >= self.ran + longest || self.net.is_due(self.id)
    }

    /// Saves the state to its disk, as happens from time to time.
    pub fn save(&mut self) {
        *self.kept.saved.lock() = self.kept.state.fork();
    }

    /// Ends the process at once. With `power` the machine stops, too: of the state, only what its disk had survives.
    pub fn crash(&mut self, power: bool) {
        let Some(running) = self.running.take() else { return };
        self.paused = false;
        drop(running);
        self.late_log.clear();
        self.net.crashed(self.id);
        // The log's own buffer is in the process, so unsynced writes may be lost either way.
        self.kept.log.crash();
        let state = if power { self.kept.saved.lock().fork() } else { self.kept.state.fork() };
        self.kept.state = Arc::new(state);
        self.net.observe(|observer| observer.replaced(self.id));
    }

    /// What a power cut would leave of its volume now, for the host `id`, with the files in `dir`.
    fn volume_image(&self, id: usize, dir: PathBuf) -> DurableState {
        copy_directory(&self.kept.dir, &dir);
        let saved = self.kept.saved.lock();
        DurableState {
            log: Arc::new(self.kept.log.image(id)),
            state: Arc::new(saved.fork()),
            saved: Arc::new(Mutex::new(saved.fork())),
            dir,
            membership: Arc::new(Mutex::new(*self.kept.membership.lock())),
            joined: Arc::new(Mutex::new(true)),
        }
    }

    pub fn image(&self) -> DurableState {
        self.volume_image(self.id, self.kept.dir.with_extension("image"))
    }

    /// Gives a node that is down an image of its volume.
    pub fn put_back(&mut self, image: DurableState) {
        self.kept = image;
        self.runs_from_image = true;
    }

    /// A node on the host `id` with a copy of this node's volume.
    pub fn copy_to(&self, id: usize) -> Self {
        let dir = self.kept.dir.with_extension("copy");
        let mut copy = Self::new(id, self.voter, self.net.clone(), dir.clone(), self.settings);
        copy.region = self.region;
        copy.put_back(self.volume_image(id, dir));
        self.net.observe(|observer| observer.replaced(id));
        copy
    }

    /// Gives a node that is down an empty volume.
    pub fn wipe(&mut self) {
        let dir = self.kept.dir.with_extension(format!("empty-{}", self.net.now()));
        self.kept = Self::new(self.id, self.voter, self.net.clone(), dir, self.settings).kept;
        self.runs_from_image = false;
    }

    /// Runs `task` in the process of a node that is up.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.running.as_ref().expect("the node is up").runtime.spawn(task)
    }

    pub fn boot(&mut self) {
        self.clock.now.store(self.net.now(), Ordering::Relaxed);
        self.return_clock();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime of one thread needs nothing");
        let limits = ServiceLimits {
            concurrent_evaluations: 0,
            evaluation_wait: Duration::from_secs(1),
            request_timeout: Duration::from_secs(2),
        };
        // There is little data, so the limit is low: filters with more rows are evaluated before the proposal.
        let services = Arc::new(Services::new(limits).with_near_rows(2));
        let peers = PeerServer::default();
        let replica = Arc::default();
        let boot = Boot {
            id: self.id,
            net: self.net.clone(),
            log: Arc::clone(&self.kept.log),
            state: Arc::clone(&self.kept.state),
            saved: Arc::clone(&self.kept.saved),
            clock: Arc::clone(&self.clock),
            membership: Arc::clone(&self.kept.membership),
            voter: self.voter,
            listed: self.listed.clone(),
            region: self.region,
            joined: Arc::clone(&self.kept.joined),
            peers: peers.clone(),
            services: Arc::clone(&services),
            replica: Arc::clone(&replica),
            dir: self.kept.dir.clone(),
            settings: self.settings,
        };
        let begun = runtime.block_on(async { tokio::time::Instant::now() });
        runtime.spawn(boot.run());
        self.running = Some(Running { runtime, begun, booted: self.net.now(), peers, services, replica });
    }

    /// Runs the node until the present.
    pub fn run(&mut self) {
        let now = self.net.now();
        self.ran = now;
        // A paused process reads neither clock, so its status must not see one go on without the other.
        if !self.paused || self.running.is_none() {
            self.clock.now.store(now, Ordering::Relaxed);
        }
        let Some(running) = &self.running else {
            for packet in self.net.due(self.id) {
                self.refuse(packet);
            }
            return;
        };
        if self.paused {
            return;
        }
        let until = running.begun + Duration::from_millis((now - running.booted) * self.rate / 1000);
        let is_late = self.log_delay > 0 || !self.late_log.is_empty();
        let (late, mut packets): (Vec<_>, Vec<_>) =
            self.net.due(self.id).into_iter().partition(|packet| is_late && is_of_log(packet));
        self.late_log.extend(late.into_iter().map(|packet| (now, packet)));
        let due = self.late_log.partition_point(|(came, _)| came + self.log_delay <= now);
        packets.extend(self.late_log.drain(..due).map(|(_, packet)| packet));
        running.runtime.block_on(async {
            let behind = until.saturating_duration_since(tokio::time::Instant::now());
            if behind > Duration::from_millis(25) {
                // It was paused, so all its timers are due at once.
                tokio::time::advance(behind).await;
            }
            for packet in packets {
                self.deliver(running, packet);
            }
            tokio::time::sleep_until(until).await;
        });
    }

    /// Answers for a process that does not run.
    fn refuse(&self, packet: Packet) {
        let call = match packet {
            Packet::Peer { call, .. } | Packet::Snapshot { call, .. } | Packet::Client { call, .. } => call,
            Packet::Frame(frame) => frame.call,
            Packet::Answer { .. } | Packet::Event { .. } | Packet::SnapshotParts { .. } => return,
        };
        let to = self.net.caller(call);
        self.net.answer(self.id, to, call, Answered::Broken { sent: false });
    }

    fn deliver(&self, running: &Running, packet: Packet) {
        let net = self.net.clone();
        let me = self.id;
        match packet {
            Packet::Answer { call, answer } => net.answered(call, answer),
            Packet::Event { .. } => {}
            Packet::Frame(frame) => {
                if !(frame.arrive)(&running.peers) {
                    net.answer(me, frame.caller, frame.call, Answered::Broken { sent: true });
                }
            }
            Packet::Client { call, request } => {
                let services = Arc::clone(&running.services);
                tokio::spawn(async move {
                    let answer = request(services).await;
                    net.answer(me, CLIENTS, call, Answered::Client(answer));
                });
            }
            Packet::Peer { call, rpc, envelope } => {
                let peers = running.peers.clone();
                let to = net.caller(call);
                let vote = asks_for_vote(&envelope).then_some(Vote { voter: me, candidate: to });
                net.count("snapshots delegated", u64::from(delegates_snapshot(&envelope)));
                tokio::spawn(async move {
                    let request = Request::new(envelope);
                    let reply = match rpc {
                        Rpc::Heartbeat | Rpc::Raft | Rpc::Snapshot => peers.raft(request).await,
                        Rpc::Propose => peers.propose(request).await,
                        Rpc::ProposeMany => peers.propose_many(request).await,
                        Rpc::ReadIndex => peers.read_index(request).await,
                        Rpc::Admit => peers.admit(request).await,
                        Rpc::Promote => peers.promote(request).await,
                        Rpc::ChangeMembers => peers.change_members(request).await,
                        Rpc::Status => peers.status(request).await,
                        Rpc::Points => peers.points(request).await,
                    };
                    net.answer(me, to, call, Answered::Peer(outcome(me, reply.map(tonic::Response::into_inner))));
                    if let Some(vote) = vote {
                        net.voted(vote);
                    }
                });
            }
            Packet::SnapshotParts { parts, transfer } => parts.into_iter().for_each(|part| _ = transfer.send(part)),
            Packet::Snapshot { call, parts, later } => {
                let peers = running.peers.clone();
                let to = net.caller(call);
                tokio::spawn(async move {
                    // The parts arrive over some time, so a crash may leave half of a snapshot.
                    let parts = tokio_stream::iter(parts).chain(UnboundedReceiverStream::new(later));
                    let slowly = parts.then(|part| async {
                        tokio::time::sleep(Duration::from_millis(3)).await;
                        Ok(part)
                    });
                    let reply = peers.take_snapshot(Box::pin(slowly)).await;
                    net.count("snapshots sent", 1);
                    net.observe(|observer| observer.replaced(me));
                    net.answer(me, to, call, Answered::Peer(outcome(me, reply)));
                });
            }
        }
    }
}

fn is_of_log(packet: &Packet) -> bool {
    matches!(packet, Packet::Frame(_) | Packet::Snapshot { .. } | Packet::Peer { rpc: Rpc::Raft, .. })
}

fn outcome(me: usize, reply: Result<Reply, Status>) -> Result<Reply, CallError> {
    reply.map_err(|status| CallError::from_status(address_of(me), &status))
}

/// Everything that a process does after its start.
struct Boot {
    id: usize,
    net: Net,
    log: Arc<Disk>,
    state: Arc<MemoryStore>,
    saved: Arc<Mutex<MemoryStore>>,
    clock: Arc<Clock>,
    membership: Arc<Mutex<Option<NodeIdentity>>>,
    voter: bool,
    listed: Vec<String>,
    region: &'static str,
    joined: Arc<Mutex<bool>>,
    peers: PeerServer,
    services: Arc<Services>,
    replica: Arc<Mutex<Option<Arc<Replica>>>>,
    dir: PathBuf,
    settings: Settings,
}

impl Boot {
    fn foundation(&self) -> ReplicaDependencies<MemoryStore> {
        ReplicaDependencies {
            log: Arc::clone(&self.log) as _,
            state: Arc::clone(&self.state),
            transport: Arc::new(Wire::new(self.net.clone(), self.id)),
            clock: Arc::clone(&self.clock) as _,
        }
    }

    fn address(&self) -> NodeAddress {
        NodeAddress { client: format!("client-{}:1", self.id), peer: address_of(self.id) }
    }

    fn enrollment(&self) -> Option<Enrollment> {
        let listed = Some(self.listed.clone()).filter(|listed| !listed.is_empty())?;
        let enrollment =
            Enrollment::new(self.foundation().transport, self.address(), announcement(self.region), listed);
        self.peers.introduce_as(enrollment.introduction());
        Some(enrollment)
    }

    async fn become_member(&self, enrollment: Option<&Enrollment>) -> NodeIdentity {
        let membership = if let Some(enrollment) = enrollment {
            loop {
                let entered = match enrollment.await_opening(true).await {
                    Opening::Form => {
                        Some(NodeIdentity { lineage: Lineage(self.net.moment().number), node_id: NodeId::FIRST })
                    }
                    Opening::Join(cluster) => enrollment.enter(&cluster).await,
                };
                if let Some(membership) = entered {
                    break membership;
                }
            }
        } else if self.id == 1 {
            NodeIdentity { lineage: LINEAGE, node_id: NodeId::FIRST }
        } else {
            let transport = Arc::new(Wire::new(self.net.clone(), self.id));
            loop {
                match request_admission(
                    Arc::clone(&transport) as _,
                    &[address_of(1)],
                    self.address(),
                    announcement(self.region),
                )
                .await
                {
                    Ok(membership) => break membership,
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                }
            }
        };
        self.foundation().format(membership).await.expect("an empty disk can be formatted");
        *self.saved.lock() = self.state.fork();
        *self.membership.lock() = Some(membership);
        membership
    }

    async fn run(self) {
        let enrollment = self.enrollment();
        let known = *self.membership.lock();
        let membership = match known {
            Some(membership) => membership,
            None => self.become_member(enrollment.as_ref()).await,
        };
        let options = ReplicaOptions {
            dir: self.dir.clone(),
            membership,
            peer_address: Some(address_of(self.id)),
            heartbeat: Duration::from_millis(100),
            election_timeout: (Duration::from_millis(1000), Duration::from_millis(2000)),
            slow_leader_handover: true,
            snapshot_after_entries: self.settings.snapshot_after_entries,
            keep_entries: self.settings.keep_entries,
            keep_log_bytes: 1 << 30,
            waiting_writes: 1000,
            history: HistoryOptions {
                retain: Duration::from_secs(3600),
                retain_entries: 100_000,
                max_age: None,
                remove_expired_after: Some(GRACE),
            },
            store: StoreOptions::default(),
            disk: quorate_raft::DiskOptions::default(),
            // Every other node has the graph in memory, so that nodes with and without it must agree.
            graph_bytes: if self.id % 2 == 1 { 64 << 20 } else { 0 },
            announcement: announcement(self.region),
        };
        let replica = match self.foundation().start(options).await {
            Ok(replica) => replica,
            Err(error) => return self.net.observe(|o| o.violation("start", format!("node {}: {error}", self.id))),
        };
        if membership.node_id == NodeId::FIRST {
            replica.bootstrap(self.address()).await.expect("the first node begins the cluster");
        }
        self.peers.serve_for(Arc::clone(&replica));
        self.peers.report_with(Vec::new);
        replica.announce_address(self.address());
        let log: Arc<dyn Propose> = Arc::clone(replica.proposer()) as _;
        let freshness = StalenessOptions { ceiling: CEILING, poll: Duration::from_millis(200) };
        let views = Arc::new(ReplicaViews::new(&replica, freshness));
        self.services.attach_points(Arc::clone(replica.points()));
        self.services.attach(Arc::clone(&views) as _, log, Arc::new(ReplicaChanges::new(&replica)));
        *self.replica.lock() = Some(Arc::clone(&replica));
        let services = Arc::clone(&self.services);
        tokio::spawn(async move {
            views.catch_up().await;
            services.set_ready(true);
            views.keep_fresh().await;
        });
        let net = self.net.clone();
        let id = self.id;
        let failing = Arc::clone(&replica);
        tokio::spawn(async move {
            if let Some(reason) = failing.failed().await {
                net.observe(|observer| observer.violation("no node stops by itself", format!("node {id}: {reason}")));
            }
        });
        match enrollment {
            Some(enrollment) => enrollment.complete(replica.members()).await,
            None => self.promote(&replica).await,
        }
        *self.joined.lock() = true;
        while self.net.now() < self.settings.old_until {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        replica.raise_old_level();
    }

    async fn promote(&self, replica: &Replica) {
        let first = self.id == 1;
        while !first && !*self.joined.lock() {
            let seeds = [address_of(1)];
            let deadline = monotonic() + Duration::from_secs(20);
            let joined = replica.members().request_promotion(&seeds, self.address(), self.voter, deadline).await;
            *self.joined.lock() = joined.is_ok();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// The announcement of a node.
fn announcement(region: &str) -> Announcement {
    let locality = Locality { region: Some(LocalityName::new(region).expect("a name")), zone: None };
    Announcement { levels: SupportedLevels::supported_here(), locality }
}

/// A monotonic clock's rate: right, a little wrong, or very wrong.
fn any_rate(net: &Net, settings: Settings) -> u64 {
    net.random(|rng| match (settings.slowest_rate, rng.random_range(0..10)) {
        (None, 0..4) => 1000,
        (None, 4..8) => rng.random_range(950..1050),
        (None, _) => rng.random_range(700..1400),
        (Some(slowest), 0..4) => slowest,
        (Some(slowest), 4..8) => slowest + DRIFT,
        (Some(slowest), _) => slowest + rng.random_range(0..DRIFT),
    })
}

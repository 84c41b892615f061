//! One member of the cluster: its log, its state, its Raft instance, and its interfaces.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use openraft::storage::RaftLogStorage;
use quorate_core::model::SuspensionHistory;
use quorate_runtime::clock::{SystemClock, WallClock, monotonic};
use quorate_runtime::log_warn;
use quorate_runtime::telemetry::WarningKind;
use quorate_storage::graph::Graphs;
use quorate_storage::recent_changes::RecentChanges;
use quorate_storage::store::{CheckpointStore, Footprint, MetaKey, RocksStore, StateStore, StoreOptions};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use crate::apply::{ClusterSettings, FloorTable, HolderTable, RunningShadows};
use crate::disk_health::DiskHealth;
use crate::election::{heartbeats, timeouts};
use crate::enforcement::EnforcementPoints;
use crate::expiration::ExpirationTask;
use crate::fencing::{RecentHashes, Standing};
use crate::history_retention::{HistoryOptions, WatermarkTask};
use crate::leader::LeaderWatch;
use crate::log::{LogCounters, LogStore};
use crate::log_retention::{CatchUpRetention, LogPurger, LogRetention, SnapshotTransfers};
use crate::network::{ActiveDelegations, AdmitReply, Network, PeerIdentity, Peers, Transport};
use crate::node_clock::NodeClock;
use crate::openraft_types::TypeConfig;
use crate::proposal::{Applied, Propose};
use crate::propose::Proposer;
use crate::read_index::ReadIndex;
use crate::read_leases::{LeaseDependencies, ReadLeases, StableIndex};
use crate::replica_error::{ReplicaError, cause_of};
use crate::replica_options::{NodeIdentity, ReplicaOptions};
use crate::snapshot::SnapshotFolder;
use crate::state_machine::{AppliedMark, Raft, StateMachine};
use crate::status::{LocalStatus, ReplicaStatus};
use crate::tasks;
use crate::{
    CommandBody, NodeAddress, Outcome, SourceSummary, blocking, enforcement, graph_loader, history_retention, identity,
    suspension_expiry,
};

type Metrics = RaftMetrics<TypeConfig>;

/// A running member of a cluster.
pub struct Replica {
    peers: Arc<Peers>,
    raft: Raft,
    log: LogStore,
    hashes: Arc<RecentHashes>,
    store: Arc<dyn StateStore>,
    graphs: Arc<Graphs>,
    recent_changes: Arc<RecentChanges>,
    checkpoints: Arc<dyn CheckpointStore>,
    snapshots: Arc<SnapshotFolder>,
    proposer: Arc<Proposer>,
    read_index: ReadIndex,
    applied: watch::Receiver<AppliedMark>,
    floors: watch::Receiver<Arc<FloorTable>>,
    shadows: Arc<RunningShadows>,
    suspensions: watch::Receiver<Arc<SuspensionHistory>>,
    points: Arc<EnforcementPoints>,
    read_leases: Arc<ReadLeases>,
    holders: watch::Receiver<Arc<HolderTable>>,
    retired: watch::Receiver<Arc<BTreeSet<u64>>>,
    settings: watch::Receiver<Arc<ClusterSettings>>,
    counters: Arc<LogCounters>,
    history: HistoryOptions,
    clock: Arc<NodeClock>,
    disk: DiskHealth,
    leader: LeaderWatch,
    /// When this node last accepted a message from a leader.
    heard_leader: parking_lot::Mutex<Instant>,
    /// The lock for changes to the members or of the leader: one at a time.
    changing: Mutex<()>,
    delegations: ActiveDelegations,
    kept_log: Arc<LogRetention>,
    /// The member for which more of the log is kept than usual.
    kept: watch::Receiver<Option<CatchUpRetention>>,
    /// Stops the tasks of the replica.
    stopping: CancellationToken,
}

impl Replica {
    /// Creates the empty databases of a new member and marks them as its own, synced. The node must not act as this
    /// member before this has returned.
    pub async fn format(dir: &Path, membership: NodeIdentity, store: &StoreOptions) -> Result<(), ReplicaError> {
        let log = LogStore::open(&log_dir(dir))?;
        let state = RocksStore::open(&state_dir(dir), store.clone())?;
        identity::write(&log, &state, membership).await?;
        state.sync()?;
        Ok(())
    }

    /// Opens the databases and starts Raft. Boxed, or each crate that awaits it would compile openraft's core again.
    pub fn open(
        options: ReplicaOptions,
        transport: Arc<dyn Transport>,
    ) -> BoxFuture<'static, Result<Arc<Self>, ReplicaError>> {
        Box::pin(Self::open_databases(options, transport))
    }

    async fn open_databases(options: ReplicaOptions, transport: Arc<dyn Transport>) -> Result<Arc<Self>, ReplicaError> {
        crate::disk::release_ballast(&options.dir);
        let log = LogStore::open(&log_dir(&options.dir))?;
        let (dir, disk, device) = (options.dir.clone(), options.disk, log.device());
        let state = Arc::new(RocksStore::open(&state_dir(&options.dir), options.store.clone())?);
        let look_every = options.history.sample_interval();
        let replica = Self::start(options, log, Arc::clone(&state), transport, Arc::new(SystemClock)).await?;
        replica.run_beside(history_retention::collect(state, look_every));
        replica.watch_disk(&dir, disk, device);
        replica.check_own_address().await;
        Ok(replica)
    }

    /// Starts Raft with its dependencies.
    pub(crate) async fn start<S: CheckpointStore>(
        options: ReplicaOptions,
        log: LogStore,
        state: Arc<S>,
        transport: Arc<dyn Transport>,
        clock: Arc<dyn WallClock>,
    ) -> Result<Arc<Self>, ReplicaError> {
        let NodeIdentity { lineage, node_id } = options.membership;
        identity::check(&log, &*state, options.membership)?;
        let snapshots = SnapshotFolder::open(&options.dir.join("snapshots")).map_err(ReplicaError::Snapshots)?;
        let snapshots = Arc::new(snapshots);
        let (graphs, wanted) = graph_loader::graphs_of(&*state, options.graph_bytes);
        let recent_changes = RecentChanges::follow(&*state, Some(Arc::clone(&graphs) as _));
        let supported = options.announcement.levels;
        let identity = PeerIdentity { lineage, node_id };
        let fence = log.fence()?;
        if let Some(fence) = &fence {
            log_warn!("this node is fenced: {fence}");
        }
        let standing = Standing::new(fence, options.peer_address.clone());
        let peers = Arc::new(Peers::new(identity, options.announcement.clone(), transport).with_standing(standing));
        let machine = StateMachine::open(Arc::clone(&state), Arc::clone(&snapshots), supported)?;
        let machine = machine.recording(Arc::clone(&recent_changes));
        let settings = machine.watch_settings();
        let level = settings.borrow().level;
        if !supported.include(level) {
            return Err(ReplicaError::Level { level, supported });
        }
        let applied = machine.watch();
        let hashes = machine.recent_hashes();
        let floors = machine.watch_floors();
        let retired = machine.watch_retired();
        let shadows = machine.shadows();
        let counters = log.counters();
        let time_of_day = Arc::clone(&clock);
        let clock = Arc::new(NodeClock::open(clock, &options.dir));
        let state_writes = machine.write_timer();
        let disk = DiskHealth { dir: options.dir.clone(), log: log.counters(), log_device: log.device(), state_writes };
        let table = machine.watch_points();
        let holders = machine.watch_holders();
        let suspensions = machine.watch_suspensions();
        cover_state(&log, &machine, &state, &snapshots).await?;
        let home = settings.borrow().home_region.clone();
        let abroad = home.is_some() && options.announcement.locality.region != home;
        let config = timeouts::raft_config(&options, abroad)?;
        let transfers = Arc::new(SnapshotTransfers::default());
        let network = Network::new(Arc::clone(&peers), Arc::clone(&transfers));
        let raft = Raft::new(node_id, Arc::new(config), network, log.clone(), machine)
            .await
            .map_err(|error| ReplicaError::Start(error.to_string()))?;
        let leader = LeaderWatch::new(raft.server_metrics());
        tasks::spawn(leader.clone().log_changes(node_id));
        tasks::spawn(leader.clone().publish_addresses(Arc::clone(&peers)));
        let calls = Arc::clone(&peers);
        let stamps = Arc::clone(&clock);
        let known = settings.clone();
        let stable = Arc::new(StableIndex::new(peers.process(), applied.clone(), holders.clone()));
        let awaited = Arc::clone(&stable);
        let proposer =
            Proposer::new(raft.clone(), calls, leader.clone(), stamps, known, awaited, options.waiting_writes);
        let proposer = Arc::new(proposer);
        let read_index = ReadIndex::start(Arc::clone(proposer.confirmation()), Arc::clone(&peers), leader.clone());
        let points = EnforcementPoints::start(enforcement::PointDependencies {
            raft: raft.clone(),
            peers: Arc::clone(&peers),
            leader: leader.clone(),
            proposer: Arc::clone(&proposer),
            applied: applied.clone(),
            table,
            retired: retired.clone(),
        });
        let stopping = CancellationToken::new();
        let for_leases = LeaseDependencies {
            peers: Arc::clone(&peers),
            leader: leader.clone(),
            proposer: Arc::clone(&proposer),
            read_index: read_index.clone(),
            stable,
            applied: applied.clone(),
            table: holders.clone(),
            settings: settings.clone(),
            snapshots: Arc::clone(&snapshots),
            time_of_day,
        };
        let read_leases = ReadLeases::start(for_leases, &stopping);
        let (keeping, kept) = watch::channel(None);
        let kept_log = LogRetention { transfers, budget: options.keep_log_bytes, dir: log_dir(&options.dir) };
        let kept_log = Arc::new(kept_log);
        let keeper = LogPurger {
            raft: raft.clone(),
            log: Arc::clone(&kept_log),
            snapshots: Arc::clone(&snapshots),
            entries: options.keep_entries,
            kept: keeping,
        };
        tasks::spawn_until(&stopping, keeper.run());
        let beating = heartbeats::send_heartbeats(raft.clone(), leader.clone(), options.heartbeat);
        tasks::spawn_until(&stopping, beating);
        let advance = WatermarkTask {
            options: options.history,
            node_id,
            store: Arc::clone(&state) as _,
            applied: applied.clone(),
            leader: leader.clone(),
            proposer: Arc::clone(&proposer),
        };
        tasks::spawn_until(&stopping, advance.run());
        if options.graph_bytes > 0 {
            let graphs = Arc::clone(&graphs);
            let store = Arc::clone(&state) as Arc<dyn StateStore>;
            let filling = graph_loader::fill_graphs(graphs, store, wanted, stopping.clone());
            tasks::spawn_until(&stopping, filling);
        }
        let removal = ExpirationTask {
            options: options.history,
            store: Arc::clone(&state) as _,
            applied: applied.clone(),
            settings: settings.clone(),
            leader: leader.clone(),
            proposer: Arc::clone(&proposer),
        };
        tasks::spawn_until(&stopping, removal.run());
        let expiry = suspension_expiry::run(suspensions.clone(), leader.clone(), Arc::clone(&proposer));
        tasks::spawn_until(&stopping, expiry);
        let checkpoints: Arc<dyn CheckpointStore> = Arc::clone(&state) as _;
        let store: Arc<dyn StateStore> = state;
        let changing = Mutex::new(());
        let replica = Arc::new(Self {
            peers,
            raft,
            log,
            hashes,
            store,
            graphs,
            recent_changes,
            checkpoints,
            snapshots,
            proposer,
            read_index,
            applied,
            floors,
            shadows,
            suspensions,
            points,
            read_leases,
            holders,
            retired,
            settings,
            counters,
            history: options.history,
            clock,
            disk,
            leader,
            heard_leader: parking_lot::Mutex::new(monotonic()),
            changing,
            delegations: ActiveDelegations::default(),
            kept_log,
            kept,
            stopping,
        });
        replica.check_address().await;
        replica.run_beside(Self::run_comparisons(Arc::downgrade(&replica)));
        if let Some(own) = replica.standing().peer_address() {
            replica.run_beside(Self::run_discovery(Arc::downgrade(&replica), own.to_owned()));
        }
        replica.run_beside(Self::finish_joint_changes(Arc::downgrade(&replica), replica.leader.clone()));
        replica.run_beside(Self::run_leader_placement(Arc::downgrade(&replica), replica.leader.clone()));
        replica.run_beside(Self::measure_round_trips(Arc::downgrade(&replica), replica.leader.clone()));
        replica.run_beside(Self::replicate_localities(Arc::downgrade(&replica), replica.leader.clone()));
        replica.run_beside(Self::watch_leader_exit(Arc::downgrade(&replica), replica.leader.clone()));
        replica.run_beside(Self::hand_over_on_stall(Arc::downgrade(&replica)));
        replica.run_beside(Self::monitor_clock(Arc::downgrade(&replica)));
        if !abroad {
            replica.run_beside(Self::run_first_candidacy(Arc::downgrade(&replica), replica.leader.clone()));
        }
        Ok(replica)
    }

    /// Makes this node the only voter of a new cluster. Does nothing if the cluster has already begun.
    pub async fn bootstrap(&self, address: NodeAddress) -> Result<(), ReplicaError> {
        let start = |error: String| ReplicaError::Start(error);
        if self.raft.is_initialized().await.map_err(|error| start(error.to_string()))? {
            return Ok(());
        }
        let members = std::collections::BTreeMap::from([(self.peers.me().node_id, address)]);
        self.raft.initialize(members).await.map_err(|error| start(error.to_string()))
    }

    /// Reports to the cluster, from now on, that this node is reached at `address`, if the cluster knows another
    /// address.
    pub fn announce_address(self: &Arc<Self>, address: NodeAddress) {
        self.run_beside(Self::keep_address(Arc::downgrade(self), self.leader.clone(), address));
    }

    /// The cluster's lineage.
    #[must_use]
    pub fn lineage(&self) -> u64 {
        self.peers.me().lineage
    }

    /// This node's id in it.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.peers.me().node_id
    }

    /// The state store.
    #[must_use]
    pub fn store(&self) -> &Arc<dyn StateStore> {
        &self.store
    }

    /// The graphs in memory in front of the state store.
    #[must_use]
    pub fn graphs(&self) -> &Arc<Graphs> {
        &self.graphs
    }

    /// When the parts of the state last changed.
    #[must_use]
    pub fn recent_changes(&self) -> &Arc<RecentChanges> {
        &self.recent_changes
    }

    /// How much history this node would keep as the leader.
    #[must_use]
    pub fn history(&self) -> HistoryOptions {
        self.history
    }

    /// The proposer, for writes.
    #[must_use]
    pub fn proposer(&self) -> &Arc<Proposer> {
        &self.proposer
    }

    /// The read index, for linearizable reads.
    #[must_use]
    pub fn read_index(&self) -> &ReadIndex {
        &self.read_index
    }

    /// This node's wall clock, without the jumps that it doubts.
    #[must_use]
    pub fn clock(&self) -> Arc<dyn WallClock> {
        Arc::clone(&self.clock) as _
    }

    pub(crate) fn node_clock(&self) -> &Arc<NodeClock> {
        &self.clock
    }

    pub(crate) fn disk(&self) -> &DiskHealth {
        &self.disk
    }

    /// Follows what this node has applied.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<AppliedMark> {
        self.applied.clone()
    }

    /// Follows the floors that this node has applied. Never behind [`Replica::applied`].
    #[must_use]
    pub fn floors(&self) -> watch::Receiver<Arc<FloorTable>> {
        self.floors.clone()
    }

    /// Follows the suspensions that this node has applied. Never behind [`Replica::applied`].
    #[must_use]
    pub fn suspensions(&self) -> watch::Receiver<Arc<SuspensionHistory>> {
        self.suspensions.clone()
    }

    /// The running shadows, as far as this node has applied.
    #[must_use]
    pub fn shadows(&self) -> Arc<RunningShadows> {
        Arc::clone(&self.shadows)
    }

    /// The enforcement points.
    #[must_use]
    pub fn points(&self) -> &Arc<EnforcementPoints> {
        &self.points
    }

    /// This node's read lease, and the stable index.
    #[must_use]
    pub fn read_leases(&self) -> &Arc<ReadLeases> {
        &self.read_leases
    }

    /// Follows the regions with local reads, and the holders of read leases. Never behind [`Replica::applied`].
    #[must_use]
    pub fn watch_holders(&self) -> watch::Receiver<Arc<HolderTable>> {
        self.holders.clone()
    }

    /// The cluster's settings, as far as this node has applied.
    #[must_use]
    pub fn settings(&self) -> Arc<ClusterSettings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Follows the cluster's settings.
    #[must_use]
    pub fn watch_settings(&self) -> watch::Receiver<Arc<ClusterSettings>> {
        self.settings.clone()
    }

    /// Whether this program can continue from the state in `folder`.
    pub(crate) fn snapshot_fits(&self, folder: &Path) -> Result<(), ReplicaError> {
        let settings = match self.checkpoints.peek(folder, MetaKey::Settings)? {
            Some(record) => ClusterSettings::decode(&record)?,
            None => ClusterSettings::default(),
        };
        let level = settings.level;
        let supported = self.peers.announcement().levels;
        if supported.include(level) { Ok(()) } else { Err(ReplicaError::Level { level, supported }) }
    }

    /// Follows whether this node was removed from its cluster. Then it does not know later writes, and must not answer
    /// for the cluster.
    #[must_use]
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.peers.removed()
    }

    /// The status of this node and the cluster, as this node knows it.
    #[must_use]
    pub fn status(&self) -> ReplicaStatus {
        let metrics = self.metrics();
        let entries = self.counters.entries.load(Ordering::Relaxed);
        let fsyncs = self.counters.fsyncs.load(Ordering::Relaxed);
        let [graph, graph_relationships] = self.graphs.size().map(|size| size as u64);
        let footprint = Footprint { graph, graph_relationships, ..self.store.footprint() };
        let oldest = self.store.oldest();
        let applied = *self.applied.borrow();
        let removed = *self.peers.removed().borrow();
        let too_far = self.too_far().map(|found| WarningKind::TooFar.says(found));
        let kept = self.kept.borrow().as_ref().map(|kept| WarningKind::CatchingUp.says(kept));
        let not_made =
            self.snapshots.build_status().watch().borrow().as_ref().map(|why| WarningKind::SnapshotFails.says(why));
        let wrong_clock = self.wrong_clock().map(|wrong| WarningKind::ClockWrong.says(wrong));
        let gone = removed.then(|| WarningKind::Removed.says(REMOVED));
        let warnings = gone.into_iter().chain(too_far).chain(kept).chain(not_made).chain(wrong_clock).collect();
        let local = LocalStatus {
            oldest,
            applied,
            store: footprint,
            settings: self.settings(),
            local_reads: self.read_leases.status(),
            supported: self.peers.announcement().levels,
            round_trips: self.peers.round_trips(),
            warnings,
            log_entries_appended: entries,
            log_fsyncs: fsyncs,
        };
        let mut status = ReplicaStatus::new(self.lineage(), removed, &metrics, local);
        status.warnings.extend(self.disk.warning(monotonic()).into_iter().chain(self.time_warning()));
        status.warn_of_silence(self.election_timeout());
        status.warnings.extend(self.snapshots.damage().get().map(|damage| WarningKind::FileDamaged.says(damage)));
        status.warnings.extend(self.peers.disks().warning());
        self.add_standing(&mut status);
        status
    }

    /// The sources of all stores, as far as this node has applied.
    #[must_use]
    pub fn source_summary(&self) -> SourceSummary {
        let now = self.clock.now().max(self.applied.borrow().cluster_time);
        // A store that cannot be read stops the node by itself.
        SourceSummary::read(&*self.store, now).unwrap_or_default()
    }

    /// Waits until the replica fails, and returns the reason. A replica that was shut down has not failed.
    pub async fn failed(&self) -> Option<ReplicaError> {
        // These metrics change with the leader and end with the replica. The full metrics change with each entry, and
        // would wake this task as often.
        let mut changes = self.leader.clone();
        loop {
            let lives = changes.changed().await;
            if let Err(fatal) = self.metrics().running_state {
                return match fatal {
                    openraft::errors::Fatal::Stopped => None,
                    other => Some(ReplicaError::Stopped(cause_of(&other))),
                };
            }
            // A clean stop is reported before the metrics end; an end without a report means a panic.
            if !lives {
                return Some(ReplicaError::Stopped("the replica stopped unexpectedly".into()));
            }
        }
    }

    /// Stops the replica. Everything acknowledged is already on disk.
    pub async fn shutdown(&self) {
        self.read_leases.resign().await;
        self.stopping.cancel();
        if let Err(error) = self.raft.shutdown().await {
            log_warn!(%error, "the replica did not stop cleanly");
        }
    }

    pub(crate) fn identity(&self) -> PeerIdentity {
        self.peers.me()
    }

    pub(crate) fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) fn log(&self) -> &LogStore {
        &self.log
    }

    pub(crate) fn standing(&self) -> &Standing {
        self.peers.standing()
    }

    pub(crate) fn recent_hashes(&self) -> &RecentHashes {
        &self.hashes
    }

    /// The removed members, as far as this node has applied.
    pub(crate) fn retired(&self) -> Arc<BTreeSet<u64>> {
        Arc::clone(&self.retired.borrow())
    }

    pub(crate) fn leader(&self) -> &LeaderWatch {
        &self.leader
    }

    pub(crate) fn changing(&self) -> &Mutex<()> {
        &self.changing
    }

    pub(crate) fn heard_leader(&self) -> &parking_lot::Mutex<Instant> {
        &self.heard_leader
    }

    pub(crate) fn delegations(&self) -> &ActiveDelegations {
        &self.delegations
    }

    /// Runs `task` until the replica is shut down.
    pub(crate) fn run_beside(&self, task: impl Future<Output = ()> + Send + 'static) {
        tasks::spawn_until(&self.stopping, task);
    }

    pub(crate) fn kept_log(&self) -> &LogRetention {
        &self.kept_log
    }

    /// Returns a copy of the metrics: holding the reference would block openraft's writer.
    pub(crate) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The same store as [`Replica::store`].
    pub(crate) fn checkpoints(&self) -> &Arc<dyn CheckpointStore> {
        &self.checkpoints
    }

    pub(crate) fn snapshots(&self) -> &Arc<SnapshotFolder> {
        &self.snapshots
    }

    pub(crate) async fn admit(&self, address: NodeAddress, deadline: Instant) -> Result<AdmitReply, String> {
        match self.proposer.propose(self.authored(CommandBody::AdmitNode(address)), deadline).await {
            Ok(Applied { outcome: Outcome::Admitted { node_id }, .. }) => {
                Ok(AdmitReply { lineage: self.lineage(), node_id })
            }
            Ok(Applied { outcome, .. }) => Err(format!("the cluster answered an admission with {outcome:?}")),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// What a removed node tells its operator.
const REMOVED: &str = "this node was removed from the cluster; to use its machine again, join it as a new node with an \
                       empty data folder";

/// Makes a snapshot if the state is ahead of the log. openraft then purges the log up to the state, and a follower that
/// is further behind needs a snapshot that reaches as far.
async fn cover_state(
    log: &LogStore,
    machine: &StateMachine,
    store: &Arc<impl CheckpointStore>,
    snapshots: &Arc<SnapshotFolder>,
) -> Result<(), ReplicaError> {
    let end = log.clone().get_log_state().await.map_err(ReplicaError::Snapshots)?;
    let covered = snapshots.current().and_then(|snapshot| snapshot.meta.last_log_id);
    let applied = machine.last_applied();
    if covered >= applied || (applied <= end.last_log_id && covered >= end.last_purged_log_id) {
        return Ok(());
    }
    let store = Arc::clone(store);
    let snapshots = Arc::clone(snapshots);
    blocking::run_blocking(move || snapshots.build(&*store)).await.map_err(ReplicaError::Snapshots)?;
    Ok(())
}

/// The folder of the log of the node in `dir`.
pub(crate) fn log_dir(dir: &Path) -> PathBuf {
    dir.join("log")
}

/// The folder of its state.
pub(crate) fn state_dir(dir: &Path) -> PathBuf {
    dir.join("state")
}

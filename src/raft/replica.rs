//! `Replica`, one running member of the cluster: opens the log and the state database, starts Raft and the background
//! tasks, and gives access to writes, reads and administration.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::errors::{ErrorSource as _, Fatal, RaftError};
use openraft::storage::RaftLogStorage;
use quorate_core::model::{Lineage, NodeId, NodeIdentity, StoreName, data_directory};
use quorate_runtime::clock::{SystemClock, WallClock, monotonic};
use quorate_runtime::log_warn;
use quorate_runtime::telemetry::WarningKind;
use quorate_state_machine::apply::ClusterSettings;
use quorate_state_machine::{CopyRecord, CopySummary, FeatureLevel, NodeAddress, SourceSummary, long_paused_stores};
use quorate_storage::graph::Graphs;
use quorate_storage::recent_changes::RecentChanges;
use quorate_storage::store::{
    CheckpointStore, Collector, Footprint, RequestIndex, RocksStore, StateStore, StoreOptions,
};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use crate::disk::Compactor;
use crate::disk_fault::Cause;
use crate::disk_health::DiskHealth;
use crate::election::probes::Probes;
use crate::election::{Elections, heartbeats, timeouts};
use crate::enforcement::{EnforcementPoints, PointDependencies};
use crate::expiration::ExpirationTask;
use crate::fencing::{Fencing, Standing};
use crate::handover::Handovers;
use crate::history_retention::{HistoryAges, HistoryOptions, Retention, WatermarkTask};
use crate::history_samples::SampleFile;
use crate::leader::LeaderWatch;
use crate::log::LogStore;
use crate::log_retention::{LogPurger, LogRetention, SnapshotTransfers};
use crate::members::{
    Discovery, LocalityTask, MemberChangeError, MemberChanges, PlacementTask, RecentCommits, StallTask,
};
use crate::network::{ActiveDelegations, CommitDemand, Network, Peers, Transport, announce_demand};
use crate::node_clock::{ClockMonitor, NodeClock};
use crate::openraft_types::TypeConfig;
use crate::propose::Proposer;
use crate::read_index::ReadIndex;
use crate::read_leases::{LeaseDependencies, ReadLeases, StableIndex};
use crate::recovery::LogExport;
use crate::replica_error::ReplicaError;
use crate::replica_options::ReplicaOptions;
use crate::snapshot::{SnapshotDirectory, Snapshots};
use crate::state_machine::{AppliedMark, AppliedTables, Raft, StateMachine, election_timeout, metrics_of};
use crate::status::{LocalStatus, ReplicaStatus};
use crate::store_counting::CountingTask;
use crate::tasks;
use crate::time_repair::TimeRepair;
use crate::{blocking, graph_loader, history_retention, identity, suspension_expiry};

/// A part or a task, from clones of the handles that it names, and other fields after the `;`.
macro_rules! assemble {
    ($part:ident { $($handle:ident),+ $(; $($field:ident: $value:expr),+)? }) => {
        $part { $($handle: $handle.clone(),)+ $($($field: $value),+)? }
    };
}

/// A running member of a cluster. It assembles its parts, and starts their tasks; none of them knows it.
pub struct Replica {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) tables: AppliedTables,
    store: Arc<dyn StateStore>,
    requests: Option<Arc<dyn RequestIndex>>,
    graphs: Arc<Graphs>,
    recent_changes: Arc<RecentChanges>,
    history: HistoryOptions,
    retention: Arc<parking_lot::Mutex<Retention>>,
    proposer: Arc<Proposer>,
    read_index: ReadIndex,
    points: Arc<EnforcementPoints>,
    read_leases: Arc<ReadLeases>,
    pub(crate) members: Arc<MemberChanges>,
    pub(crate) fencing: Arc<Fencing>,
    pub(crate) elections: Arc<Elections>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) disk: Arc<DiskHealth>,
    /// Unset in a simulation.
    pub(crate) compactor: OnceLock<Arc<Compactor>>,
    clock_monitor: ClockMonitor,
    time_repair: TimeRepair,
    log_export: LogExport,
    /// Stops the tasks of the replica.
    stopping: CancellationToken,
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.stopping.cancel();
    }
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
        let requests = Some(Arc::clone(&state) as Arc<dyn RequestIndex>);
        let replica = Self::start(options, log, Arc::clone(&state), requests, transport, Arc::new(SystemClock)).await?;
        let collector = Arc::new(parking_lot::Mutex::new(Collector::new(state)));
        let retention = Arc::clone(&replica.retention);
        replica.run_beside(history_retention::collect(Arc::clone(&collector), Arc::clone(&retention), look_every));
        replica.run_beside(SampleFile::new(&state_dir(&dir), replica.lineage()).keep_saving(retention, look_every));
        replica.watch_disk(&dir, disk, device, collector);
        replica.fencing.check_own_address().await;
        Ok(replica)
    }

    /// Starts Raft with its dependencies.
    pub(crate) async fn start<S: CheckpointStore>(
        options: ReplicaOptions,
        log: LogStore,
        state: Arc<S>,
        requests: Option<Arc<dyn RequestIndex>>,
        transport: Arc<dyn Transport>,
        clock: Arc<dyn WallClock>,
    ) -> Result<Arc<Self>, ReplicaError> {
        let node_id = options.membership.node_id;
        identity::check(&log, &*state, options.membership)?;
        let directory =
            SnapshotDirectory::open(&options.dir.join(data_directory::SNAPSHOTS)).map_err(ReplicaError::Snapshots)?;
        let directory = Arc::new(directory);
        let (graphs, wanted) = graph_loader::graphs_of(&*state, options.graph_bytes);
        let recent_changes = RecentChanges::follow(&*state, Some(Arc::clone(&graphs) as _));
        let supported = options.announcement.levels;
        let fence = log.fence()?;
        if let Some(fence) = &fence {
            log_warn!("this node is fenced: {fence}");
        }
        let standing = Standing::new(fence, options.peer_address.clone());
        let peers =
            Arc::new(Peers::new(options.membership, options.announcement.clone(), transport).with_standing(standing));
        let machine = StateMachine::open(Arc::clone(&state), Arc::clone(&directory), supported)?;
        let machine = machine.recording(Arc::clone(&recent_changes)).reading(log.clone());
        let tables = machine.watch();
        let level = tables.settings().level;
        if !supported.include(level) {
            return Err(ReplicaError::Level { level, supported });
        }
        let time_of_day = Arc::clone(&clock);
        let clock = Arc::new(NodeClock::open(clock, &options.dir));
        let state_writes = machine.write_timer();
        let disk = DiskHealth { dir: options.dir.clone(), log: log.counters(), log_device: log.device(), state_writes };
        let disk = Arc::new(disk);
        cover_state(&log, &machine, &state, &directory).await?;
        let home = tables.settings().home_region.clone();
        let abroad = home.is_some() && options.announcement.locality.region != home;
        let config = timeouts::raft_config(&options, abroad)?;
        let heartbeat_limit = Duration::from_millis(timeouts::raft_config(&options, false)?.heartbeat_interval);
        let transfers = Arc::new(SnapshotTransfers::default());
        let network = Network::new(Arc::clone(&peers), Arc::clone(&transfers));
        let raft = Raft::new(node_id, Arc::new(config), network, log.clone(), machine).await.map_err(start_error)?;
        let leader = LeaderWatch::new(raft.server_metrics());
        tasks::spawn(leader.clone().log_changes(node_id));
        tasks::spawn(leader.clone().publish_addresses(Arc::clone(&peers)));
        let stable = Arc::new(StableIndex::new(peers.process(), tables.applied.clone(), tables.holders.clone()));
        let (calls, stamps, awaited) = (Arc::clone(&peers), Arc::clone(&clock), Arc::clone(&stable));
        let known = tables.settings.clone();
        let proposer =
            Proposer::new(raft.clone(), calls, leader.clone(), stamps, known, awaited, options.waiting_writes);
        let proposer = Arc::new(proposer);
        let read_index = ReadIndex::start(Arc::clone(proposer.confirmation()), Arc::clone(&peers), leader.clone());
        let stopping = CancellationToken::new();
        let points = EnforcementPoints::start(assemble!(PointDependencies {
            raft, peers, leader, proposer;
            applied: tables.applied.clone(), table: tables.points.clone(), retired: tables.retired.clone()
        }));
        let for_leases = assemble!(LeaseDependencies {
            peers, leader, proposer, read_index, stable, time_of_day;
            applied: tables.applied.clone(), table: tables.holders.clone(), settings: tables.settings.clone(),
            snapshots: Arc::clone(&directory)
        });
        let read_leases = ReadLeases::start(for_leases, &stopping);
        let (budget, dir) = (options.keep_log_bytes, log_dir(&options.dir));
        let kept_log = Arc::new(LogRetention {
            transfers,
            budget,
            dir,
            kept: watch::Sender::default(),
            readers: parking_lot::Mutex::default(),
        });
        let store = Arc::clone(&state) as Arc<dyn StateStore>;
        let fencing = Arc::new(assemble!(Fencing { raft, peers, leader, tables, log, stopping }));
        let discovery = Arc::new(assemble!(Discovery { raft, peers, leader, fencing; listed: OnceLock::new() }));
        let longest_silence = options.election_timeout.1;
        let probes = Probes::new(
            raft.clone(),
            Arc::clone(&peers),
            leader.clone(),
            Arc::clone(&disk),
            longest_silence,
            heartbeat_limit,
        );
        let samples = SampleFile::new(&state_dir(&options.dir), options.membership.lineage).load(store.applied());
        let replica = Arc::new(Self {
            members: Arc::new(assemble!(MemberChanges {
                raft, peers, leader, tables, proposer, read_index, read_leases, fencing, discovery;
                recent_commits: RecentCommits::default(), turn: Mutex::default()
            })),
            elections: Arc::new(assemble!(Elections {
                raft, peers, leader, tables; probes: Arc::new(probes), handovers: Arc::new(Handovers::new())
            })),
            log_export: assemble!(LogExport {
                log, kept_log, store, tables, read_index, proposer, fencing;
                lineage: options.membership.lineage, clock: Arc::clone(&clock) as _
            }),
            snapshots: Arc::new(assemble!(Snapshots {
                raft, peers, tables, directory, kept_log, disk, read_index, stopping;
                checkpoints: state, delegations: ActiveDelegations::default()
            })),
            clock_monitor: assemble!(ClockMonitor { clock, peers, leader, tables }),
            time_repair: assemble!(TimeRepair { clock, peers, leader, tables, proposer, read_index, store }),
            disk,
            compactor: OnceLock::new(),
            history: options.history,
            retention: Arc::new(parking_lot::Mutex::new(Retention::new(options.history, monotonic(), samples))),
            raft,
            peers,
            leader,
            tables,
            store,
            requests,
            graphs,
            recent_changes,
            proposer,
            read_index,
            points,
            read_leases,
            fencing,
            stopping,
        });
        replica.start_upkeep(&options);
        if options.graph_bytes > 0 {
            let (graphs, store) = (Arc::clone(&replica.graphs), Arc::clone(&replica.store));
            replica.run_beside(graph_loader::fill_graphs(graphs, store, wanted, replica.stopping.clone()));
        }
        replica.fencing.check_address().await;
        replica.start_watching_members(&options, abroad);
        Ok(replica)
    }

    /// Starts the tasks that keep the log, the leader's followers and the state in order.
    fn start_upkeep(&self, options: &ReplicaOptions) {
        let Self { raft, leader, tables, store, retention, proposer, stopping, .. } = self;
        let AppliedTables { applied, settings, suspensions, .. } = tables;
        let Snapshots { kept_log: log, directory: snapshots, .. } = &*self.snapshots;
        self.run_beside(assemble!(LogPurger { raft, log, snapshots, store; entries: options.keep_entries }).run());
        self.run_beside(heartbeats::send_heartbeats(raft.clone(), leader.clone(), options.heartbeat));
        self.run_beside(announce_demand(Arc::clone(&self.peers), leader.clone()));
        let advance = assemble!(WatermarkTask {
            store, applied, suspensions, retention, leader, proposer; options: self.history, node_id: self.node_id()
        });
        self.run_beside(advance.run());
        self.run_beside(
            assemble!(ExpirationTask { store, applied, settings, leader, proposer; options: self.history }).run(),
        );
        self.run_beside(assemble!(CountingTask { store, tables, leader, proposer, stopping }).run());
        self.run_beside(suspension_expiry::run(suspensions.clone(), leader.clone(), Arc::clone(proposer)));
    }

    /// Starts the tasks that look at the other members, and at who should lead.
    fn start_watching_members(&self, options: &ReplicaOptions, abroad: bool) {
        let Self { raft, peers, leader, tables, proposer, members, elections, disk, .. } = self;
        self.run_beside(Arc::clone(&self.fencing).run_comparisons());
        if let Some(own) = peers.standing().peer_address() {
            self.run_beside(Arc::clone(&members.discovery).run(own.to_owned()));
        }
        self.run_beside(Arc::clone(members).finish_joint_changes());
        let Elections { probes, handovers, .. } = &**elections;
        self.run_beside(Arc::clone(probes).run());
        self.run_beside(Arc::clone(elections).run_takeovers());
        let placement = assemble!(PlacementTask {
            members, probes, handovers; log: Arc::clone(&disk.log), hands_over_when_slow: options.slow_leader_handover
        });
        self.run_beside(placement.run());
        self.run_beside(Arc::clone(elections).measure_round_trips());
        self.run_beside(assemble!(LocalityTask { peers, leader, tables, proposer }).run());
        self.run_beside(Arc::clone(elections).watch_leader_exit());
        self.run_beside(assemble!(StallTask { raft, peers, leader, tables, proposer, disk, handovers }).run());
        self.run_beside(self.clock_monitor.clone().run());
        if !abroad {
            self.run_beside(Arc::clone(elections).run_first_candidacy());
        }
    }

    /// Makes this node the only voter of a new cluster. Does nothing if the cluster has already begun.
    pub async fn bootstrap(&self, address: NodeAddress) -> Result<(), ReplicaError> {
        if self.raft.is_initialized().await.map_err(|fatal| ReplicaError::Start(Cause::of(&fatal)))? {
            return Ok(());
        }
        let members = std::collections::BTreeMap::from([(self.peers.node_id(), address)]);
        self.raft.initialize(members).await.map_err(start_error)
    }

    /// Reports to the cluster, from now on, that this node is reached at `address`, if the cluster knows another
    /// address.
    pub fn announce_address(&self, address: NodeAddress) {
        self.run_beside(Arc::clone(&self.members).keep_address(address));
    }

    /// From now on, raises a feature level at which no data is served, whenever this node leads.
    pub fn raise_old_level(&self) {
        if self.peers.announcement().levels.include(FeatureLevel::OLDEST_SERVED) {
            self.run_beside(Arc::clone(&self.members).raise_old_level());
        }
    }

    /// Reports the condition of the disk in the log and the metrics, from now on. Must not be called on the threads of
    /// Raft: they may all be waiting for the disk.
    pub fn monitor_disk(&self) {
        self.run_beside(Arc::clone(&self.disk).report(Arc::clone(&self.snapshots.checkpoints)));
    }

    /// The cluster's lineage.
    pub fn lineage(&self) -> Lineage {
        self.peers.me().lineage
    }

    pub fn node_id(&self) -> NodeId {
        self.peers.node_id()
    }

    pub fn store(&self) -> &Arc<dyn StateStore> {
        &self.store
    }

    /// The idempotency keys in the state store; `None` in a simulation.
    pub fn requests(&self) -> Option<Arc<dyn RequestIndex>> {
        self.requests.clone()
    }

    /// The graphs in memory in front of the state store.
    pub fn graphs(&self) -> &Arc<Graphs> {
        &self.graphs
    }

    /// When the parts of the state last changed.
    pub fn recent_changes(&self) -> &Arc<RecentChanges> {
        &self.recent_changes
    }

    /// How much history this node would keep as the leader.
    pub fn history(&self) -> HistoryOptions {
        self.history
    }

    pub fn history_ages(&self) -> HistoryAges {
        HistoryAges(Arc::clone(&self.retention))
    }

    /// The proposer, for writes.
    pub fn proposer(&self) -> &Arc<Proposer> {
        &self.proposer
    }

    /// The read index, for linearizable reads.
    pub fn read_index(&self) -> &ReadIndex {
        &self.read_index
    }

    /// This node's wall clock, without the jumps that it distrusts.
    pub fn clock(&self) -> Arc<dyn WallClock> {
        Arc::clone(&self.clock_monitor.clock) as _
    }

    /// Follows what this node has applied.
    pub fn applied(&self) -> watch::Receiver<AppliedMark> {
        self.tables.applied.clone()
    }

    /// For whoever waits on [`Replica::applied`] on behalf of a client.
    pub fn commit_demand(&self) -> &Arc<CommitDemand> {
        self.peers.commit_demand()
    }

    /// Follows the tables that this node has applied.
    pub fn tables(&self) -> &AppliedTables {
        &self.tables
    }

    /// For changes to the members, and of the leader.
    pub fn members(&self) -> &Arc<MemberChanges> {
        &self.members
    }

    /// This node's fence.
    pub fn fencing(&self) -> &Arc<Fencing> {
        &self.fencing
    }

    /// This node's snapshots.
    pub fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// For continuous backups.
    pub fn log_export(&self) -> &LogExport {
        &self.log_export
    }

    /// For wrong clocks.
    pub fn time_repair(&self) -> &TimeRepair {
        &self.time_repair
    }

    pub fn points(&self) -> &Arc<EnforcementPoints> {
        &self.points
    }

    /// This node's read lease, and the stable index.
    pub fn read_leases(&self) -> &Arc<ReadLeases> {
        &self.read_leases
    }

    /// The cluster's settings, as far as this node has applied.
    pub fn settings(&self) -> Arc<ClusterSettings> {
        self.tables.settings()
    }

    /// Follows whether this node was removed from its cluster. Then it does not know later writes, and must not answer
    /// for the cluster.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.peers.removed()
    }

    /// The status of this node and the cluster, as this node knows it.
    pub fn status(&self) -> ReplicaStatus {
        let metrics = metrics_of(&self.raft);
        let entries = self.disk.log.entries.load(Ordering::Relaxed);
        let fsyncs = self.disk.log.fsyncs.load(Ordering::Relaxed);
        let [graph, graph_relationships] = self.graphs.size().map(|size| size as u64);
        let footprint = Footprint { graph, graph_relationships, ..self.store.footprint() };
        let oldest = self.store.oldest();
        let applied = *self.tables.applied.borrow();
        let removed = *self.peers.removed().borrow();
        let too_far = self.elections.too_far().map(|found| WarningKind::TooFar.says(found));
        let kept = self.snapshots.kept_log.kept.borrow().as_ref().map(|kept| WarningKind::CatchingUp.says(kept));
        let directory = &self.snapshots.directory;
        let not_made =
            directory.build_status().watch().borrow().as_ref().map(|why| WarningKind::SnapshotFails.says(why));
        let wrong_clock = self.peers.wrong_clock().map(|wrong| WarningKind::ClockWrong.says(wrong));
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
        status.warnings.extend(self.disk.warning(monotonic()).into_iter().chain(self.clock_monitor.time_warning()));
        status.last_handover = self.elections.handovers.last();
        status.warn_of_silence(election_timeout(&self.raft));
        status.warnings.extend(directory.damage().get().map(|damage| WarningKind::FileDamaged.says(damage)));
        let no_room = directory.shortage().map(|shortage| WarningKind::DiskFull.says(shortage));
        status.warnings.extend(no_room.or_else(|| self.peers.disks().warning()));
        self.fencing.add_standing(&mut status, self.members.discovery.move_warnings());
        status
    }

    /// The sources of all stores, as far as this node has applied.
    pub fn source_summary(&self) -> SourceSummary {
        let now = self.clock().now().max(self.tables.applied.borrow().cluster_time);
        // A store that cannot be read stops the node by itself.
        SourceSummary::read(&*self.store, now).unwrap_or_default()
    }

    /// The stores whose writes have been paused for longer than a move takes, as far as this node has applied.
    pub fn long_paused_stores(&self) -> Vec<StoreName> {
        let now = self.clock().now().max(self.tables.applied.borrow().cluster_time);
        long_paused_stores(&*self.store, now).unwrap_or_default()
    }

    /// The read-only stores, as far as this node has applied.
    pub fn copies(&self) -> Vec<CopySummary> {
        let now = self.clock().now().max(self.tables.applied.borrow().cluster_time);
        CopyRecord::list(&*self.store, now).unwrap_or_default()
    }

    /// Waits until the replica fails, and returns the reason. A replica that was shut down has not failed.
    pub async fn failed(&self) -> Option<ReplicaError> {
        // These metrics change with the leader and end with the replica. The full metrics change with each entry, and
        // would wake this task as often.
        let mut changes = self.leader.clone();
        loop {
            let lives = changes.changed().await;
            if let Err(fatal) = metrics_of(&self.raft).running_state {
                return match fatal {
                    Fatal::Stopped => None,
                    other => Some(ReplicaError::Stopped(Cause::of(&other))),
                };
            }
            // A clean stop is reported before the metrics end; an end without a report means a panic.
            if !lives {
                return Some(ReplicaError::Stopped(Cause::from_string("the replica stopped unexpectedly")));
            }
        }
    }

    /// For a node that is about to stop: see [`MemberChanges::hand_over`].
    pub async fn hand_over(&self) -> Result<Option<NodeId>, MemberChangeError> {
        self.members.hand_over().await
    }

    /// Stops the replica. Everything acknowledged is already on disk.
    pub async fn shutdown(&self) {
        self.read_leases.resign().await;
        self.stopping.cancel();
        if let Err(error) = self.raft.shutdown().await {
            log_warn!(%error, "the replica did not stop cleanly");
        }
    }

    /// Runs `task` until the replica is shut down.
    pub(crate) fn run_beside(&self, task: impl Future<Output = ()> + Send + 'static) {
        tasks::spawn_until(&self.stopping, task);
    }
}

/// What a removed node tells its operator.
const REMOVED: &str = "this node was removed from the cluster; to use its machine again, join it as a new node with an \
                       empty data directory";

fn start_error<E: std::error::Error>(error: RaftError<TypeConfig, E>) -> ReplicaError {
    ReplicaError::Start(match error {
        RaftError::Fatal(fatal) => Cause::of(&fatal),
        RaftError::APIError(refusal) => Cause::from_string(refusal),
    })
}

/// Makes a snapshot if the state is ahead of the log. openraft then purges the log up to the state, and a follower that
/// is further behind needs a snapshot that reaches as far.
async fn cover_state(
    log: &LogStore,
    machine: &StateMachine,
    store: &Arc<impl CheckpointStore>,
    snapshots: &Arc<SnapshotDirectory>,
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

/// The directory of the log of the node in `dir`.
pub(crate) fn log_dir(dir: &Path) -> PathBuf {
    dir.join(data_directory::LOG)
}

/// The directory of its state.
pub(crate) fn state_dir(dir: &Path) -> PathBuf {
    dir.join(data_directory::STATE)
}

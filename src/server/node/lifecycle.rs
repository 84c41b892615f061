//! The lifecycle of a node: it waits, becomes a member once, and stays one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use quorate_consistency::{ReplicaChanges, ReplicaViews, StalenessOptions, ViewSource as _};
use quorate_core::model::NodeIdentity;
use quorate_raft::{
    Announcement, Connections, DiskOptions, Enrollment, HistoryOptions, PeerServer, Propose, Replica, ReplicaError,
    ReplicaOptions,
};
use quorate_runtime::config::NodeConfig;
use quorate_runtime::log_warn;
use quorate_runtime::telemetry::{LastHour, LocalityLabels, METRICS};
use quorate_service::Services;
use quorate_state_machine::{FeatureLevel, NodeAddress, SupportedLevels};
use quorate_storage::store::StoreOptions;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, MutexGuard, SetOnce};

use super::identity::{DataDir, Identity, IdentityError, Origin};
use super::key_watch::KeyDifferences;
use super::raft_runtime::run_on;

/// Why a node could not become a member.
#[derive(Debug, thiserror::Error)]
pub(super) enum LifecycleError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
}

/// Whether a node belongs to a cluster. It waits at first, becomes a member once, and stays one.
pub(super) enum MembershipState<'a> {
    /// It belongs to no cluster, and can form or join one.
    Waiting,
    Member(&'a Member),
}

/// The parts that a node has once it is a member.
pub(super) struct Member {
    pub(super) replica: Arc<Replica>,
    views: Arc<ReplicaViews>,
}

impl Member {
    /// The maximum possible age of the node's state; `None` while it is unknown.
    pub(super) fn state_age(&self) -> Option<Duration> {
        self.views.age()
    }
}

/// A node, with its membership once it has one.
pub(super) struct Node {
    config: NodeConfig,
    data: DataDir,
    address: NodeAddress,
    services: Arc<Services>,
    peers: PeerServer,
    connections: Arc<Connections>,
    enrollment: Option<Arc<Enrollment>>,
    raft: Handle,
    member: SetOnce<Member>,
    /// Set once the services are attached, which needs [`FeatureLevel::OLDEST_SERVED`].
    serving: Arc<SetOnce<()>>,
    /// Held while the node's membership changes.
    transition: Mutex<()>,
    last_hour: LastHour,
    pub(super) key_differences: KeyDifferences,
}

/// The exclusive right to change a node's membership.
pub(super) struct Transition<'a> {
    node: &'a Node,
    _turn: MutexGuard<'a, ()>,
}

impl<'a> Transition<'a> {
    /// Makes the waiting node a member: first the databases and the identity, aside and then put in place at once, then
    /// Raft. A node that is killed meanwhile still waits, or is a member.
    pub(super) async fn become_member(
        &self,
        membership: NodeIdentity,
        origin: Origin,
    ) -> Result<&'a Member, LifecycleError> {
        let node = self.node;
        let making = node.data.begin_founding()?;
        Replica::format(&making, membership, &node.store_options()).await?;
        let identity = Identity { membership, origin };
        node.data.decide_founding(identity)?;
        node.start(identity).await
    }

    /// The member that runs, or else the one that the data directory records, started: a waiting node has one there if it became
    /// a member, and could not be started then. To become one anew would give it another id, and set this data aside.
    pub(super) async fn resume(&self) -> Result<Option<&'a Member>, LifecycleError> {
        if let Some(member) = self.node.member.get() {
            return Ok(Some(member));
        }
        self.node.data.finish_founding()?;
        self.node.resume().await
    }
}

impl Node {
    pub(super) fn new(
        config: NodeConfig,
        data: DataDir,
        address: NodeAddress,
        services: Arc<Services>,
        peers: PeerServer,
        connections: Arc<Connections>,
        raft: Handle,
    ) -> Self {
        let region = config.node.region.clone();
        let zone = config.node.zone.clone();
        METRICS.locality.get_or_create(&LocalityLabels { region, zone }).set(1);
        let listed = Some(config.cluster.peers.clone()).filter(|listed| !listed.is_empty());
        let enrollment = listed.map(|listed| {
            Arc::new(Enrollment::new(Arc::clone(&connections) as _, address.clone(), announcement(&config), listed))
        });
        if let Some(enrollment) = &enrollment {
            peers.introduce_as(enrollment.introduction());
        }
        Self {
            config,
            data,
            address,
            services,
            peers,
            connections,
            enrollment,
            raft,
            member: SetOnce::new(),
            serving: Arc::new(SetOnce::new()),
            transition: Mutex::new(()),
            key_differences: KeyDifferences::default(),
            last_hour: LastHour::default(),
        }
    }

    /// The samples of this node's last hour.
    pub(super) fn last_hour(&self) -> &LastHour {
        &self.last_hour
    }

    pub(super) fn address(&self) -> &NodeAddress {
        &self.address
    }

    /// What this node reports about itself to the others.
    pub(super) fn announcement(&self) -> Announcement {
        announcement(&self.config)
    }

    /// The configuration that the node was started with.
    pub(super) fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// What brings the node into its cluster, if it has `cluster.peers`.
    pub(super) fn enrollment(&self) -> Option<&Enrollment> {
        self.enrollment.as_deref()
    }

    pub(super) fn connections(&self) -> Arc<Connections> {
        Arc::clone(&self.connections)
    }

    /// Whether the node is a member now.
    pub(super) fn membership_state(&self) -> MembershipState<'_> {
        self.member.get().map_or(MembershipState::Waiting, MembershipState::Member)
    }

    /// Waits until the node is a member.
    pub(super) async fn membership(&self) -> &Member {
        self.member.wait().await
    }

    /// Waits until the node serves data.
    pub(super) async fn serving(&self) {
        self.serving.wait().await;
    }

    /// Waits until the node has caught up with its cluster.
    pub(super) async fn caught_up(&self) {
        // The sender lives as long as the node, so there is never an error.
        let _ = self.services.readiness().wait_for(|ready| *ready).await;
    }

    /// The right to change the node's membership; `None` while another task has it.
    pub(super) fn transition(&self) -> Option<Transition<'_>> {
        let turn = self.transition.try_lock().ok()?;
        Some(Transition { node: self, _turn: turn })
    }

    /// Waits for the right to change the node's membership.
    pub(super) async fn next_transition(&self) -> Transition<'_> {
        Transition { node: self, _turn: self.transition.lock().await }
    }

    /// Resumes the membership that the data directory records, if any.
    pub(super) async fn resume(&self) -> Result<Option<&Member>, LifecycleError> {
        match self.data.identity()? {
            None => Ok(None),
            Some(identity) => self.start(identity).await.map(Some),
        }
    }

    async fn start(&self, identity: Identity) -> Result<&Member, LifecycleError> {
        let raft = &self.config.raft;
        let history = &self.config.history;
        let options = ReplicaOptions {
            dir: self.data.path().to_owned(),
            membership: identity.membership,
            peer_address: Some(self.address.peer.clone()),
            heartbeat: Duration::from_millis(raft.heartbeat_ms),
            election_timeout: (
                Duration::from_millis(raft.election_timeout_min_ms),
                Duration::from_millis(raft.election_timeout_max_ms),
            ),
            slow_leader_handover: raft.slow_leader_handover,
            snapshot_after_entries: raft.snapshot_after_entries,
            keep_entries: raft.keep_entries,
            keep_log_bytes: raft.keep_log_mib << 20,
            waiting_writes: self.config.limits.waiting_writes,
            history: HistoryOptions {
                retain: Duration::from_millis(history.retain_ms),
                retain_entries: history.retained_entries(),
                max_age: history.max_age(),
                remove_expired_after: history.remove_expired.then(|| Duration::from_millis(history.expired_grace_ms)),
            },
            store: self.store_options(),
            disk: DiskOptions {
                reserve_percent: self.config.store.disk_reserve_percent,
                scrub_interval: Duration::from_millis(self.config.store.scrub_interval_ms),
                compaction_interval: Duration::from_millis(self.config.store.compaction_interval_ms),
            },
            graph_bytes: self.config.cache.graph.bytes(),
            announcement: self.announcement(),
        };
        let connections = self.connections();
        let address = self.address.clone();
        let open = async move {
            let replica = Replica::open(options, connections).await?;
            match identity.origin {
                // After the first start, this does nothing, unless that start was interrupted.
                Origin::Init => replica.bootstrap(address).await?,
                // A cluster founded offline has its addresses from before, if any: the new ones are announced below.
                Origin::Join | Origin::Recover | Origin::Restore => {}
            }
            Ok::<_, ReplicaError>(replica)
        };
        let replica = run_on(&self.raft, open).await?;
        self.peers.serve_for(Arc::clone(&replica));
        replica.announce_address(self.address.clone());
        replica.monitor_disk();
        replica.raise_old_level();
        let reads = &self.config.reads;
        let freshness = StalenessOptions {
            ceiling: Duration::from_millis(reads.max_staleness_ms),
            poll: Duration::from_millis(reads.freshness_poll_ms),
        };
        let views = Arc::new(ReplicaViews::new(&replica, freshness));
        let fresh = Arc::clone(&views);
        let services = Arc::clone(&self.services);
        let readiness = Readiness {
            views: Arc::downgrade(&views),
            replica: Arc::downgrade(&replica),
            enrollment: self.enrollment.clone(),
            serving: Arc::clone(&self.serving),
        };
        self.attach_services(&replica, Arc::clone(&views), readiness.clone());
        tokio::spawn(report_readiness(Arc::clone(&self.services), readiness.clone()));
        tokio::spawn(async move {
            fresh.catch_up().await;
            // At once: clients that wait for the node need not wait for the next check in `report_readiness`.
            services.set_ready(readiness.is_ready() == Some(true));
            fresh.keep_fresh().await;
        });
        let first = self.member.set(Member { replica, views }).is_ok();
        assert!(first, "transitions are serialized and a member never becomes one again");
        Ok(self.membership().await)
    }

    /// Attaches the services as soon as the applied feature level is one at which data is served.
    fn attach_services(&self, replica: &Replica, views: Arc<ReplicaViews>, readiness: Readiness) {
        let log: Arc<dyn Propose> = Arc::clone(replica.proposer()) as _;
        let changes = Arc::new(ReplicaChanges::new(replica));
        let points = Arc::clone(replica.points());
        let services = Arc::clone(&self.services);
        let jobs = replica.tables().jobs.clone();
        let attach = move || {
            services.attach_points(points);
            let publisher = services.jobs.publisher(jobs);
            services.attach(views, log, changes);
            tokio::spawn(publisher);
            // Only this closure sets it.
            let _ = readiness.serving.set(());
            services.set_ready(readiness.is_ready() == Some(true));
        };
        if replica.settings().level >= FeatureLevel::OLDEST_SERVED {
            attach();
            return;
        }
        let mut settings = replica.tables().settings.clone();
        let applied = settings.clone();
        self.services.explain_absence(move || unserved_level(applied.borrow().level));
        tokio::spawn(async move {
            loop {
                let reached = settings.wait_for(|it| it.level >= FeatureLevel::OLDEST_SERVED).map(|it| it.is_ok());
                match tokio::time::timeout(UNSERVED_LEVEL_WARNING_INTERVAL, reached).await {
                    Ok(true) => return attach(),
                    Ok(false) => return,
                    Err(_) => {
                        log_warn!(reason = %unserved_level(settings.borrow().level), "this node serves no data yet")
                    }
                }
            }
        });
    }

    fn store_options(&self) -> StoreOptions {
        let store = &self.config.store;
        let bytes = |mib: u64| usize::try_from(mib << 20).unwrap_or(usize::MAX);
        StoreOptions {
            block_cache_bytes: bytes(store.block_cache_mib),
            write_buffer_bytes: bytes(store.write_buffer_mib),
            ..StoreOptions::default()
        }
    }
}

fn announcement(config: &NodeConfig) -> Announcement {
    Announcement { levels: SupportedLevels::supported_here(), locality: config.node.locality() }
}

const UNSERVED_LEVEL_WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Why a member whose state is at `level` serves no data, and the remedy.
fn unserved_level(level: FeatureLevel) -> String {
    format!(
        "this node is at feature level {level}, and serves data only from level {} on. A node that joins gets there when \
         it has received the cluster's data. Otherwise a leader of this version raises the level by itself, once a majority of the \
         voters runs; if the leader runs an earlier version, run `quorate cluster upgrade`",
        FeatureLevel::OLDEST_SERVED
    )
}

/// Interval of the checks whether the node's state is fresh enough for requests.
const READINESS_INTERVAL: Duration = Duration::from_millis(250);

/// What decides whether a member is ready for requests.
#[derive(Clone)]
struct Readiness {
    views: Weak<ReplicaViews>,
    replica: Weak<Replica>,
    enrollment: Option<Arc<Enrollment>>,
    serving: Arc<SetOnce<()>>,
}

impl Readiness {
    /// `None` once the member has stopped.
    fn is_ready(&self) -> Option<bool> {
        let (views, replica) = (self.views.upgrade()?, self.replica.upgrade()?);
        let awaits_vote = self.enrollment.as_ref().is_some_and(|it| it.awaits_vote(replica.members()));
        Some(self.serving.get().is_some() && views.is_fresh() && !awaits_vote)
    }

    /// Whether the node has caught up once since its start, and has then lost its cluster: no leader confirms the node's state, or
    /// the node was removed or fenced.
    fn is_cut_off(&self) -> bool {
        self.views.upgrade().is_some_and(|views| views.age().is_some() && !views.is_fresh())
    }
}

/// Reports whether the node is ready for requests, as long as its views exist. So an isolated or removed node sends its
/// clients elsewhere by itself.
async fn report_readiness(services: Arc<Services>, readiness: Readiness) {
    let mut ticks = tokio::time::interval(READINESS_INTERVAL);
    while let Some(ready) = readiness.is_ready() {
        services.set_ready(ready);
        services.set_cut_off(readiness.is_cut_off());
        ticks.tick().await;
    }
}

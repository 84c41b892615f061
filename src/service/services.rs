//! Assembles the services of a node over one [`Backend`], and connects them to the node's lifecycle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_consistency::{ChangeSource, ViewSource};
use quorate_raft::{EnforcementPoints, Propose};
use quorate_runtime::config::{DefaultConsistency, ForeignZookies, OpenfgaSection};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::backend::Backend;
use crate::openfga::OpenfgaService;
use crate::overload::AdmissionControl;
use crate::{
    CheckService, CounterService, EnforcementService, FloorService, HistoryService, JobService, KeyService,
    LookupService, PlaygroundService, ReleaseService, SchemaService, ServiceLimits, ShadowService, SourceService,
    StoreService, SuspensionService, TupleService, VersionService, WatchService,
};

/// The use cases, by area. Created when the node starts, so that the public API can listen. While the node is not a
/// member of a cluster, all answers are `Unavailable`, until [`Services::attach`].
pub struct Services {
    /// Answers checks, one or many at once.
    pub checks: CheckService,
    /// Looks up resources and subjects, and expands permissions.
    pub lookups: LookupService,
    /// Writes, deletes, reads, imports and exports tuples.
    pub tuples: TupleService,
    /// Registers counters, and counts their tuples.
    pub counters: CounterService,
    /// Reads and replaces the active schema, previews changes, and answers queries about its content.
    pub schemas: SchemaService,
    /// Lists, reads and compares the versions of a schema.
    pub versions: VersionService,
    /// Keeps, releases and rolls out versions beside the active schema.
    pub releases: ReleaseService,
    /// Evaluates checks under another schema as well, and reports the differences.
    pub shadows: ShadowService,
    /// Lists, finds, creates and deletes stores.
    pub stores: StoreService,
    /// Creates, lists and removes the API keys that the cluster stores.
    pub keys: KeyService,
    /// Registers sources, and stores and reconciles their rows.
    pub sources: SourceService,
    /// Stages and publishes changes that take several log entries.
    pub jobs: JobService,
    /// Suspends and resumes subjects.
    pub suspensions: SuspensionService,
    pub floors: FloorService,
    /// Feeds enforcement points, administers them, and waits for them after a write.
    pub enforcement: EnforcementService,
    /// Shows who wrote which relationship, and takes writes back.
    pub history: HistoryService,
    /// Streams changes to watchers.
    pub watches: WatchService,
    /// Validates files that a client sends.
    pub playground: PlaygroundService,
    /// The use cases of OpenFGA's clients.
    pub openfga: OpenfgaService,
    pub(crate) backend: Arc<Backend>,
    pub(crate) default_consistency: DefaultConsistency,
    pub(crate) foreign_zookies: ForeignZookies,
    ready: watch::Sender<bool>,
    is_draining: AtomicBool,
    cut_off_since: watch::Sender<Option<Instant>>,
}

impl Services {
    /// The use cases of a node that is not a member yet.
    pub fn new(limits: ServiceLimits) -> Self {
        Self::with_backend(Backend::new(limits))
    }

    pub(crate) fn with_backend(backend: Backend) -> Self {
        let backend = Arc::new(backend);
        let lookups = LookupService::new(&backend);
        let stores = StoreService::new(&backend);
        let versions = VersionService::new(&backend);
        let shadows = ShadowService::new(&backend, &versions);
        let checks = CheckService::new(&backend, &shadows);
        let openfga = OpenfgaService::new(&backend, &checks, &lookups, &stores);
        let schemas = SchemaService::new(&backend, &openfga);
        Self {
            releases: ReleaseService::new(&backend, &schemas, &versions),
            tuples: TupleService::new(&backend),
            counters: CounterService::new(&backend),
            keys: KeyService::new(&backend),
            sources: SourceService::new(&backend),
            jobs: JobService::new(&backend),
            suspensions: SuspensionService::new(&backend),
            floors: FloorService::new(&backend),
            enforcement: EnforcementService::new(&backend),
            history: HistoryService::new(&backend),
            watches: WatchService::new(&backend),
            playground: PlaygroundService::new(&backend),
            checks,
            lookups,
            schemas,
            versions,
            shadows,
            stores,
            openfga,
            backend,
            default_consistency: DefaultConsistency::Full,
            foreign_zookies: ForeignZookies::Full,
            ready: watch::Sender::new(false),
            is_draining: AtomicBool::new(false),
            cut_off_since: watch::Sender::new(None),
        }
    }

    /// Sets how many stored rows apply reads at most for one filter, as if each took long.
    pub fn with_near_rows(mut self, near_rows: usize) -> Self {
        self.tuples.near_rows = near_rows;
        self
    }

    /// Sets the limits of OpenFGA's protocol.
    pub fn with_openfga_limits(mut self, limits: OpenfgaSection) -> Self {
        self.openfga.limits = limits;
        self
    }

    pub fn with_default_consistency(mut self, default_consistency: DefaultConsistency) -> Self {
        self.default_consistency = default_consistency;
        self
    }

    pub fn with_foreign_zookies(mut self, foreign_zookies: ForeignZookies) -> Self {
        self.foreign_zookies = foreign_zookies;
        self
    }

    /// The use cases of another store in the same process, on the same threads.
    pub fn beside(&self) -> Self {
        let mut other = Self::with_backend(Backend::with_pool(self.backend.limits, self.backend.pool.clone()));
        other.playground = self.playground.beside(&other.backend);
        other.with_openfga_limits(self.openfga.limits.clone())
    }

    /// Connects the node's own parts, once it is a member of a cluster. Only the first call has an effect: a node never
    /// changes its cluster.
    pub fn attach(&self, views: Arc<dyn ViewSource>, log: Arc<dyn Propose>, changes: Arc<dyn ChangeSource>) {
        self.backend.attach(views, log, changes);
    }

    /// Sets the message of the errors until [`Services::attach`], for a node that is a member already. Only the first call
    /// has an effect.
    pub fn explain_absence(&self, explain: impl Fn() -> String + Send + Sync + 'static) {
        let _ = self.backend.absence.set(Box::new(explain));
    }

    /// Connects the cluster's enforcement points. Must precede [`Services::attach`]: no write is answered without them.
    pub fn attach_points(&self, points: Arc<EnforcementPoints>) {
        self.backend.attach_points(points);
    }

    /// Sets whether the node is ready for requests.
    pub fn set_ready(&self, ready: bool) {
        self.ready.send_if_modified(|known| {
            let ready = ready && !self.is_draining.load(Ordering::Relaxed);
            std::mem::replace(known, ready) != ready
        });
    }

    /// Reports the node as not ready from now on. Requests are still served.
    pub fn drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
        self.set_ready(false);
    }

    /// Whether the node is ready for requests, now and from now on.
    pub fn readiness(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Sets whether the node has lost its cluster, as opposed to being unready while it starts or stops.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.cut_off_since.send_if_modified(|since| {
            let has_changed = since.is_some() != is_cut_off;
            if has_changed {
                *since = is_cut_off.then(Instant::now);
            }
            has_changed
        });
    }

    /// Since when the node has been without its cluster; `None` while the node is not cut off.
    pub fn cut_off_since(&self) -> watch::Receiver<Option<Instant>> {
        self.cut_off_since.subscribe()
    }

    /// The admission control, which can refuse requests before they are read.
    pub fn admission_control(&self) -> AdmissionControl {
        AdmissionControl(Arc::clone(&self.backend))
    }

    /// Time limit of a request if the client sets none.
    pub fn request_timeout(&self) -> Duration {
        self.backend.limits.request_timeout
    }

    /// Ends everything that has no end of its own, because this node stops.
    pub fn stop(&self) {
        self.backend.stopping.cancel();
        self.shadows.stop();
    }
}

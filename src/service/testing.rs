//! A node for tests: a log of one member, applied in memory. It can lag, refuse, and apply others' commands first.

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_consistency::{ChangeSource, Changes, LocalView, Requirement, ViewSource, await_stable};
use quorate_core::model::{
    Error, ErrorCode, Floors, Language, Lineage, ObjectRef, RelationName, Revision, StoreId, SubjectRef,
    SuspensionHistory, TimestampMs, Tuple, TupleKey, TupleUpdate, UpdateKind,
};
use quorate_raft::{DiskShortage, Propose, ProposeError};
use quorate_runtime::clock::wall_clock;
use quorate_state_machine::{
    Applied, CommandBody, FeatureLevel, RaiseLevel, Shadow, WriteSchema, apply_alone, apply_at, floors_of, level_of,
    log_time_of, shadow_of, suspensions_of,
};
use quorate_storage::recent_changes::{RecentChanges, TrackedView};
use quorate_storage::store::{ExpiredChanges, KeyValues, MemoryStore, ReadView, StateBatch, StateStore, StoreCatalog};
use tokio::sync::watch;

use crate::backend::Backend;
use crate::{Call, Past, ServiceLimits, Services, StalenessBound};

/// The lineage of every [`TestNode`], as its zookies carry it.
pub const LINEAGE: u64 = 0x51;
/// The age up to which the node answers without asking.
pub const CEILING: Duration = Duration::from_secs(10);
const STORE: StoreId = StoreId::DEFAULT;

/// The schema that most tests use.
pub const SCHEMA: &str = "
    definition user {}
    definition group { relation member: user }
    definition document {
        relation owner: user
        relation viewer: user | user:* | group#member
        permission view = viewer + owner
    }";

/// A member of a cluster of one, in memory, which applies each proposal at once.
#[derive(Default)]
pub struct TestNode {
    store: Arc<MemoryStore>,
    /// The revision that is applied.
    mark: watch::Sender<Revision>,
    /// Every view that was asked for, in order.
    pub asked: Mutex<Vec<Requirement>>,
    /// The deadline of the last view.
    pub waited_until: Mutex<Option<Instant>>,
    /// Commands of other clients: each view applies one of them first.
    pub meanwhile: Mutex<VecDeque<CommandBody>>,
    /// One proposal at a time.
    log: Mutex<()>,
    /// The state that reads with minimal latency get, if not the latest.
    pub lags_at: Mutex<Option<Revision>>,
    /// The largest leader time, as if it had come with the log.
    pub cluster_time: Mutex<TimestampMs>,
    /// How far this node's clock is ahead of the leader's.
    pub ahead_ms: Mutex<u64>,
    /// The error for the next proposal.
    pub fails_with: Mutex<Option<ProposeError>>,
    /// The shortage of disk space that it reports.
    pub shortage: Mutex<Option<DiskShortage>>,
    /// Commands of other clients: each proposal applies one of them first.
    pub others: Mutex<VecDeque<CommandBody>>,
    /// The stable index, while a holder of a read lease is behind. Proposals do not wait for it.
    pub stable: Mutex<Option<Revision>>,
    /// Whether that holder applies what is waited for; otherwise each wait ends as at its deadline.
    pub holder_responds: Mutex<bool>,
    /// The number of views that may have rested on a read lease.
    pub local_views: Mutex<usize>,
    recent_changes: OnceLock<Arc<RecentChanges>>,
}

impl TestNode {
    /// A member with use cases attached.
    pub fn start() -> (Arc<Self>, Arc<Services>) {
        Self::start_with(Services::new(limits()))
    }

    /// The same, but streams end soon if their reader reads nothing.
    pub fn start_impatient() -> (Arc<Self>, Arc<Services>) {
        let mut backend = Backend::new(limits());
        backend.reader_timeout = Duration::from_millis(200);
        Self::start_with(Services::with_backend(backend))
    }

    /// A member at the first feature level, for tests that need the data of a lower level. See [`Self::raise`].
    pub fn start_at_first_level() -> (Arc<Self>, Arc<Services>) {
        Self::default().attach(Services::new(limits()))
    }

    /// A member that `services` are attached to.
    pub fn start_with(services: Services) -> (Arc<Self>, Arc<Services>) {
        Self::at_newest_level().attach(services)
    }

    /// A member without services. Its level was raised at index 0, so the first entry of a test has the index 1.
    pub fn at_newest_level() -> Self {
        let node = Self::default();
        let raise = CommandBody::RaiseLevel(RaiseLevel { to: FeatureLevel::NEWEST, members: BTreeSet::new() });
        apply_at(&node.store, 0, TimestampMs(0), raise);
        node
    }

    fn attach(self, services: Services) -> (Arc<Self>, Arc<Services>) {
        let node = Arc::new(self);
        let services = Arc::new(services);
        services.attach(node.clone(), node.clone(), node.clone());
        services.set_ready(true);
        (node, services)
    }

    /// Refuses the next proposal, as a leader without a quorum does.
    pub fn refuse_next_proposal(&self) {
        *self.fails_with.lock() = Some(ProposeError::NotProposed("no quorum".to_owned()));
    }

    /// The index of the last entry.
    pub fn applied(&self) -> Revision {
        self.store.applied()
    }

    /// Writes a tuple without any checks.
    pub fn put(&self, tuple: Tuple) {
        let revision = Revision::new(self.store.applied().index() + 1);
        let mut batch = self.store.batch();
        batch.put(STORE, revision, &tuple).expect("writes");
        batch.commit(revision).expect("commits");
    }

    /// Raises the feature level, as the next entry of the log.
    pub fn raise(&self, to: FeatureLevel) {
        self.apply(CommandBody::RaiseLevel(RaiseLevel { to, members: BTreeSet::new() }));
    }

    /// Makes all that is applied stable, and nothing that follows.
    pub fn hold_stable_index(&self) {
        self.recent_changes.get_or_init(|| RecentChanges::follow(&*self.store, None));
        *self.stable.lock() = Some(self.applied());
    }

    /// Applies `body` as the next entry of the log.
    pub fn apply(&self, body: CommandBody) -> Applied {
        if let Some(recent_changes) = self.recent_changes.get().filter(|_| body.concerns_every_check()) {
            recent_changes.note_change_of_everything(Revision::new(self.applied().index() + 1));
        }
        let proposed_at = wall_clock().max(*self.cluster_time.lock());
        let applied = apply_alone(&self.store, proposed_at, body);
        self.mark.send_replace(applied.revision);
        applied
    }
}

impl Propose for TestNode {
    fn disk_shortage(&self) -> Option<DiskShortage> {
        self.shortage.lock().clone()
    }

    fn propose(&self, body: CommandBody, _: Instant) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        async move {
            let _turn = self.log.lock();
            if let Some(error) = self.fails_with.lock().take() {
                return Err(error);
            }
            if let Some(other) = self.others.lock().pop_front() {
                self.apply(other);
            }
            Ok(self.apply(body))
        }
        .boxed()
    }
}

impl ViewSource for TestNode {
    fn view(
        &self,
        store: StoreId,
        requirement: Requirement,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Arc<dyn ReadView>, Error>> {
        self.asked.lock().push(requirement);
        *self.waited_until.lock() = Some(deadline);
        if let Some(other) = self.meanwhile.lock().pop_front() {
            self.apply(other);
        }
        let applied = self.applied();
        let revision = match requirement {
            Requirement::FullyConsistent | Requirement::MaxStaleness { .. } | Requirement::MaxLag(_) => Ok(applied),
            Requirement::MinimizeLatency => Ok(self.lags_at.lock().unwrap_or(applied)),
            Requirement::AtLeastAsFresh(asked) if asked <= applied => {
                // The applied state only grows.
                let mut lags_at = self.lags_at.lock();
                *lags_at = lags_at.map(|at| at.max(asked));
                Ok(lags_at.unwrap_or(applied))
            }
            Requirement::AtExactSnapshot(asked) if asked <= applied => Ok(asked),
            Requirement::AtLeastAsFresh(_) | Requirement::AtExactSnapshot(_) => {
                Err(Error::new(ErrorCode::ZookieFromFuture, "from the future"))
            }
        };
        async move {
            let view = self.store.view(store, revision?)?;
            if requirement == Requirement::FullyConsistent {
                await_stable(self, view.revision(), deadline).await?;
            }
            Ok(view)
        }
        .boxed()
    }

    fn local_view(&self, store: StoreId, _: Revision, deadline: Instant) -> BoxFuture<'_, Result<LocalView, Error>> {
        *self.local_views.lock() += 1;
        async move {
            let Some(recent_changes) = self.recent_changes.get().filter(|_| !self.is_stable(self.applied())) else {
                return self.view(store, Requirement::FullyConsistent, deadline).await.map(LocalView::Stable);
            };
            let view = self.store.view(store, self.applied())?;
            Ok(LocalView::Unstable(TrackedView::new(view, store, Arc::clone(recent_changes))))
        }
        .boxed()
    }

    fn is_stable(&self, revision: Revision) -> bool {
        self.stable.lock().is_none_or(|stable| revision <= stable)
    }

    fn becomes_stable(&self, revision: Revision, _: Instant) -> BoxFuture<'_, bool> {
        if *self.holder_responds.lock() && !self.is_stable(revision) {
            *self.stable.lock() = Some(revision);
        }
        futures::future::ready(self.is_stable(revision)).boxed()
    }

    fn stored_revision(&self) -> Result<Revision, Error> {
        Ok(self.applied())
    }

    fn floors(&self, store: StoreId) -> Arc<Floors> {
        floors_of(&self.store, store)
    }

    fn suspensions(&self) -> Arc<SuspensionHistory> {
        suspensions_of(&self.store)
    }

    fn shadow(&self, store: StoreId) -> Option<Arc<Shadow>> {
        shadow_of(&self.store, store)
    }

    fn directory(&self) -> &dyn StoreCatalog {
        &*self.store
    }

    fn key_values(&self) -> &dyn KeyValues {
        &*self.store
    }

    fn ceiling(&self) -> Duration {
        CEILING
    }

    fn age(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn lineage(&self) -> Lineage {
        Lineage(LINEAGE)
    }

    fn level(&self) -> FeatureLevel {
        level_of(&self.store)
    }

    fn now(&self) -> TimestampMs {
        let TimestampMs(own) = wall_clock();
        TimestampMs(own + *self.ahead_ms.lock()).max(*self.cluster_time.lock())
    }

    fn log_time(&self) -> TimestampMs {
        log_time_of(&self.store).max(*self.cluster_time.lock())
    }
}

impl ChangeSource for TestNode {
    fn applied_after(&self, revision: Revision) -> BoxFuture<'_, Result<(), Error>> {
        let mut mark = self.mark.subscribe();
        async move {
            mark.wait_for(|applied| *applied > revision).await.expect("the node outlives what waits for it");
            Ok(())
        }
        .boxed()
    }

    fn remembered(&self, _: StoreId, _: Revision, _: usize) -> Result<Option<Changes>, Error> {
        Ok(None)
    }

    fn changes(&self, store: StoreId, after: Revision, max_records: usize) -> Result<Changes, Error> {
        let mut changes = Changes { records: Vec::new(), through: self.applied() };
        self.store.changes(store, after, changes.through, &mut |at, record| {
            if changes.records.len() == max_records {
                changes.through = changes.records.last().map_or(after, |(last, _)| *last);
                return ControlFlow::Break(());
            }
            changes.records.push((at, Arc::new(record)));
            ControlFlow::Continue(())
        })?;
        Ok(changes)
    }

    fn state(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.store) as _
    }

    fn revision_at(&self, store: StoreId, time: TimestampMs) -> Result<Revision, Error> {
        quorate_consistency::revision_at(&*self.store, store, time)
    }

    fn expired_until(&self, store: StoreId) -> Result<TimestampMs, Error> {
        match self.store.expired_changes(store)? {
            ExpiredChanges::Until(last) => Ok(last),
            ExpiredChanges::Unknown => Ok(self.log_time()),
        }
    }
}

/// Limits that no test reaches by accident.
pub fn limits() -> ServiceLimits {
    let wait = Duration::from_secs(20);
    ServiceLimits { concurrent_evaluations: 2, evaluation_wait: wait, request_timeout: wait }
}

/// A call to the default store, with ample time.
pub fn call() -> Call {
    let deadline = Instant::now() + Duration::from_secs(20);
    let language = Language::Spicedb;
    let staleness = StalenessBound::None;
    Call {
        store: STORE,
        language,
        deadline,
        stream_deadline: None,
        staleness,
        is_full: false,
        at_least: Default::default(),
        has_other_cluster: false,
        zookie_version: None,
        version: None,
        past: Past::default(),
        store_use: Default::default(),
    }
}

/// `document:a#viewer@user:b`, `…@group:g#member`.
pub fn key(text: &str) -> TupleKey {
    let (resource, rest) = text.split_once('#').expect("has a relation");
    let (relation, subject) = rest.split_once('@').expect("has a subject");
    let (subject, subject_relation) = subject.split_once('#').unwrap_or((subject, ""));
    let object = |text: &str| text.split_once(':').map(|(kind, id)| (kind.to_owned(), id.to_owned())).expect("type:id");
    let (resource_type, resource_id) = object(resource);
    let (subject_type, subject_id) = object(subject);
    TupleKey {
        resource: ObjectRef::new(&resource_type, &resource_id).expect("valid"),
        relation: RelationName::new(relation).expect("valid"),
        subject: SubjectRef::new(&subject_type, &subject_id, subject_relation).expect("valid"),
    }
}

/// An update of the tuple that `text` spells, as for [`key`].
pub fn update(kind: UpdateKind, text: &str) -> TupleUpdate {
    TupleUpdate { kind, tuple: Tuple::unqualified(key(text)) }
}

/// Another client's schema change, without conditions.
pub fn schema_change(node: &TestNode, text: &str) -> CommandBody {
    let current = node.store.view(STORE, node.applied()).expect("readable");
    CommandBody::WriteSchema(WriteSchema {
        store: STORE,
        replaces: current.metadata().schema().expect("readable").map(|schema| schema.revision),
        orphan_guards: Vec::new(),
        validated_at: current.revision(),
        expired_by: TimestampMs(0),
        text: text.to_owned(),
        request: None,
    })
}

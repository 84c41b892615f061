//! The main loop of the SCIM connector, which holds the lease on a source (the cluster's record of one identity
//! provider). Applies queued requests, one after the other, to the *directory* (the users and groups in memory), and
//! answers each request once the cluster has stored its changes. If storing fails, the directory is dropped and read
//! again from the cluster. After a change of the mapping, all rows are derived again, as one job before the
//! first request. Where the cluster stages no jobs, requests go on meanwhile, unless the new mapping
//! [adopts](super::adoption) relationships.
//!
//! At the first connection and after a restore, the stored rows may differ from the provider's. The source is
//! then *incomplete*, and a new *round* (a full resync) begins: every row that the provider writes or asks for by name
//! is marked with that round. When an operator confirms that everything was sent, the unmarked rows are removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{Method, StatusCode};
use jiff::Timestamp;
use quorate_core::model::limits;
use quorate_core::mutant::Mutant;
use quorate_wire::quorate::v1 as wire;
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use super::adoption::{AdoptionApi, StoredRelationships};
use super::attributes::ResourceKind;
use super::batch::Batch;
use super::directory::{Directory, RowId, SubjectState};
use super::leavers::{Leavers, RevocationApi};
use super::message::{ScimError, ScimRequest, ScimResponse, shown};
use super::operations::{Operations, check_version, is_write, split_path};
use super::position::{LINEAGE, ScimPosition};
use super::server::{Job, ScimEndpoint, Server, StoredState};
use super::tables::{ScimTables, restore, row_of, table_and_key};
use crate::cluster_api::{ClusterError, ConnectorApi};
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::mapping::Mapping;
use crate::retry::{AttemptProgress, Connector, follow_with_retries};
use crate::row_relationships::PREFERRED_CALL_ROWS;
use crate::source_lease::{PositionUpdate, SourceClaim, SourceLease, SweepResult};
use crate::source_registration::Registration;

/// The most rows that one call reads. Each may have 16 KiB, but has a few hundred bytes.
const MAX_ROWS_PER_READ: u32 = 2_000;
/// The most requests that wait for their turn; further ones wait for a place.
const MAX_QUEUED_REQUESTS: usize = 256;
/// The time between two looks whether somebody has confirmed.
const CONFIRMATION_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The most calls of a sweep between two requests.
const SWEEP_CALLS_PER_TURN: usize = 4;

pub struct ScimConnector {
    /// The mapping, with its settings for SCIM.
    pub mapping: Arc<Mapping>,
    /// The mapping, bound to the tables.
    pub tables: ScimTables,
    pub claim: SourceClaim,
    pub endpoint: ScimEndpoint,
    /// Let the provider send everything again, even if nothing seems to be missing.
    pub reconcile: bool,
}

/// Whether the users that are about to be removed are suspended. A failure does not stop the connector.
enum Suspensions {
    Stored,
    Failed(ClusterError),
}

impl ScimConnector {
    /// Serves the provider until `stop`: by itself while it holds the source, and otherwise by the connector that does.
    pub async fn follow<C: ConnectorApi + RevocationApi + AdoptionApi>(
        self,
        cluster: Arc<C>,
        listener: EventListener<'_>,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        let Self { mapping, tables, claim, endpoint, reconcile } = self;
        let (jobs, queue) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let (server, port) = Server::open(endpoint, &mapping, &claim, Arc::clone(&cluster), jobs).await?;
        listener(ConnectorEvent::Note(format!("SCIM is served at {}", server.base())));
        let reload_reason = reconcile.then(|| "it was asked for".to_owned());
        let holder = Holder { mapping, tables, claim, server: Arc::clone(&server), queue: Mutex::new(queue) };
        let closed = stop.child_token();
        let follow = async {
            let _closes = closed.clone().drop_guard();
            follow_with_retries(holder, reload_reason, &*cluster, listener, stop).await
        };
        tokio::join!(follow, server.serve(port, listener, &closed)).0
    }
}

/// The part of a connector that holds the source, or tries to.
struct Holder<R> {
    mapping: Arc<Mapping>,
    tables: ScimTables,
    claim: SourceClaim,
    server: Arc<Server<R>>,
    queue: Mutex<mpsc::Receiver<Job>>,
}

impl<R: ConnectorApi + RevocationApi + AdoptionApi> Connector for Holder<R> {
    fn claim(&mut self) -> &mut SourceClaim {
        &mut self.claim
    }

    async fn attempt<C: ConnectorApi>(
        &self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
        reload_reason: Option<&str>,
        progress: &mut AttemptProgress,
    ) -> Result<(), ConnectorError> {
        let registration = Registration::prepare(cluster, &self.mapping, &mut progress.is_registered).await?;
        let digest = blake3::hash(self.mapping.canonical().as_bytes()).as_bytes().to_vec();
        let opened =
            registration.open(cluster, &self.claim, digest, LINEAGE.to_owned(), &mut progress.has_opened).await;
        if matches!(opened, Ok(_) | Err(ConnectorError::Held { .. })) {
            self.server.accept_mapping();
        }
        let (mut lease, opened) = opened?;
        lease.listener = Some(listener);
        let is_in_job = lease.is_staging();
        let position = ScimPosition::read(&opened.position);
        let directory = Directory::default();
        let leavers = Leavers::new(&*self.server.cluster, self.mapping.source());
        let is_settled = opened.phase() == wire::ReconcilePhase::None;
        let mut session = Session {
            holder: self,
            lease,
            position,
            directory,
            leavers,
            newest: None,
            is_settled,
            underived: Vec::new(),
            sweep_cursor: None,
            is_in_job,
            listener,
        };
        let mut queue = self.queue.lock().await;
        let ended = async {
            session.begin(&opened, reload_reason.is_some()).await?;
            progress.has_all = true;
            progress.follows = true;
            while session.is_in_job || (session.position.adopts && session.position.is_deriving) {
                if stop.is_cancelled() {
                    return Ok(());
                }
                session.maintain().await?;
            }
            self.server.holds(true);
            session.serve(&mut queue, stop).await
        };
        let ended = ended.await;
        self.server.holds(false);
        // Their senders try again, here or elsewhere.
        while queue.try_recv().is_ok() {}
        session.lease.release().await;
        ended
    }
}

/// The time for which one connector holds the source.
struct Session<'s, C, R> {
    holder: &'s Holder<R>,
    lease: SourceLease<'s, C>,
    position: ScimPosition,
    directory: Directory,
    leavers: Leavers<'s, R>,
    /// A state with all changes of rows and suspensions, those of earlier connectors included.
    newest: Option<Arc<StoredState>>,
    /// Whether no reconcile is under way.
    is_settled: bool,
    /// The rows that the present mapping has yet to derive, the next one last.
    underived: Vec<RowId>,
    /// Where the sweep continues, while it can.
    sweep_cursor: Option<Vec<u8>>,
    /// Whether the upkeep has more changes that belong to the stored ones. No request is answered meanwhile.
    is_in_job: bool,
    listener: EventListener<'s>,
}

/// A request that was performed on the directory, and whose answer waits for the cluster.
struct Performed {
    job: Job,
    response: ScimResponse,
    /// Whether the answer says that something holds now, even if that is no change.
    is_write: bool,
    /// The subjects whose suspension it decides.
    subjects: Vec<String>,
}

impl<C: ConnectorApi, R: ConnectorApi + RevocationApi + AdoptionApi> Session<'_, C, R> {
    fn source(&self) -> &str {
        self.holder.mapping.source()
    }

    /// Reads the directory, and does what an earlier connector may have left undone.
    async fn begin(&mut self, opened: &wire::SourceOpened, is_asked: bool) -> Result<(), ConnectorError> {
        self.position.adopts &= !self.is_settled;
        if is_asked || opened.phase() == wire::ReconcilePhase::Due {
            let begins_round = |reason| match reason {
                wire::ReconcileReason::MappingChanged => false,
                // The cluster reports the source as new until the reconcile ends.
                wire::ReconcileReason::New => !self.lease.findings.incomplete,
                _ => true,
            };
            if is_asked || opened.reasons().any(begins_round) {
                self.position.round += 1;
                self.lease.findings.incomplete = true;
            }
            self.position.is_deriving = true;
            self.is_settled = false;
            self.lease.begin_reconcile(self.lease.findings.within(self.position.to_bytes())).await?;
        }
        let mut stored = (self.position.is_deriving && !self.position.adopts).then(StoredRelationships::default);
        let unfinished = self.load(&mut stored).await?;
        if let Some(stored) = stored {
            self.position.adopts = self.adopts_from_clients(&stored).await? || self.adopts_from_tables(&stored).await?;
        }
        self.finish(unfinished).await?;
        if self.position.is_deriving {
            self.underived = self.directory.rows_before(u64::MAX).collect();
            self.underived.reverse();
        }
        if self.lease.findings.incomplete {
            (self.listener)(ConnectorEvent::Incomplete { source: self.source().to_owned() });
        }
        self.maintain().await?;
        self.store(Batch::default()).await
    }

    /// Whether a relation of the mapping has relationships, although no row gives any. Without an answer, it may have some.
    async fn adopts_from_clients(&mut self, stored: &StoredRelationships) -> Result<bool, ConnectorError> {
        let mut gained = self.holder.mapping.relations();
        gained.retain(|relation| !stored.has_relation(relation));
        for (object_type, relation) in gained {
            let asking = self.holder.server.cluster.has_relationships(object_type.as_str(), relation.as_str());
            if !matches!(tokio::time::timeout(self.lease.heartbeat(), asking).await, Ok(Ok(false))) {
                return Ok(true);
            }
            self.keep().await?;
        }
        Ok(false)
    }

    /// Whether a row gives a relationship that so far only the rows of another table give.
    async fn adopts_from_tables(&mut self, stored: &StoredRelationships) -> Result<bool, ConnectorError> {
        let holder = self.holder;
        for table in holder.mapping.tables() {
            let moved = stored.relations_moved_to(table);
            if moved.is_empty() {
                continue;
            }
            let rows: Vec<RowId> =
                self.directory.rows_before(u64::MAX).filter(|row| table.name.name == table_and_key(row).0).collect();
            for row in rows {
                let tuples = holder.tables.relationships(&self.directory, &row).and_then(Result::ok);
                if tuples.iter().flatten().any(|tuple| stored.contains(&tuple.key, &moved)) {
                    return Ok(true);
                }
                self.keep().await?;
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(false)
    }

    /// Reads the directory, and fills `stored`, if that is wanted. Returns the ids of the users and groups of a change that was
    /// stored only in part.
    async fn load(&mut self, stored: &mut Option<StoredRelationships>) -> Result<Vec<String>, ConnectorError> {
        let mut unfinished = Vec::new();
        let mut request = wire::ReadSourceRowsRequest { limit: MAX_ROWS_PER_READ, ..Default::default() };
        loop {
            let page = self.lease.rows(request.clone()).await?;
            // Rows of another kind of source are not sent again, and go with the reconcile.
            let foreign =
                page.rows.iter().find(|row| !restore(&self.holder.tables, &mut self.directory, row) && self.is_settled);
            if let Some(wire::SourceRow { table, key, .. }) = foreign {
                return Err(ConnectorError::Setup(format!(
                    "the row {key} of {table} cannot be read; use a newer version"
                )));
            }
            if let Some(since) = self.position.unfinished_since {
                for row in page.rows.iter().filter(|row| row.version >= since).filter_map(row_of) {
                    if let RowId::User(id) | RowId::Group(id) = row {
                        unfinished.push(id);
                    }
                }
            }
            if let Some(stored) = stored.as_mut() {
                page.rows.into_iter().for_each(|row| stored.add(row));
            }
            self.directory.take_changed();
            self.keep().await?;
            if page.cursor.is_empty() {
                self.directory.round = self.position.round;
                return Ok(unfinished);
            }
            request.cursor = page.cursor;
        }
    }

    /// Derives the `unfinished` users and groups again, with the rows that depend on them. A repeated request cannot do that: it
    /// finds its group renamed already, for example, while the members still have the former name.
    async fn finish(&mut self, unfinished: Vec<String>) -> Result<(), ConnectorError> {
        unfinished.iter().for_each(|id| self.directory.touch(id));
        let rows = self.directory.take_changed();
        if !rows.is_empty() {
            self.store_rows(rows.into_iter().collect()).await?;
        }
        self.position.unfinished_since = None;
        Ok(())
    }

    /// Renews the lease if a heartbeat is due.
    async fn keep(&mut self) -> Result<(), ConnectorError> {
        if self.lease.silence() < self.lease.heartbeat() { Ok(()) } else { self.store(Batch::default()).await }
    }

    async fn serve(&mut self, queue: &mut mpsc::Receiver<Job>, stop: &CancellationToken) -> Result<(), ConnectorError> {
        let mut looks = tokio::time::interval(CONFIRMATION_POLL_INTERVAL.min(self.lease.heartbeat()));
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            // If the feature level rises while rows are derived, the rest is a job, which would only stage a request's changes.
            while self.is_in_job {
                if stop.is_cancelled() {
                    return Ok(());
                }
                self.maintain().await?;
            }
            let mut jobs = Vec::new();
            let has_backlog = self.position.is_deriving || self.sweep_cursor.is_some();
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                _ = looks.tick() => {}
                _ = queue.recv_many(&mut jobs, MAX_QUEUED_REQUESTS) => {}
                () = tokio::task::yield_now(), if has_backlog => {}
            }
            // Before requests too: after a pause of this process, another connector may have changed everything.
            self.keep().await?;
            if jobs.is_empty() {
                self.maintain().await?;
                self.report_current().await?;
                // Upkeep that takes longer than its interval would be due again at once, and no request would get its turn.
                looks.reset();
            } else {
                // A sender that has given up may have sent newer requests since.
                jobs.retain(|job| !job.answer.is_closed());
                let jobs = self.prepare_deletions(jobs).await?;
                self.perform_all(jobs).await?;
            }
        }
    }

    /// The source is current while it is served, unless rows or relationships that the provider has not sent wait for their removal.
    async fn report_current(&mut self) -> Result<(), ConnectorError> {
        let findings = &self.lease.findings;
        let has_unsent = findings.unconfirmed > 0 && !Mutant::UnsentRowsAreCurrent.is_on();
        let no_grant_is_missing =
            findings.incomplete && !has_unsent && !self.position.adopts && !self.position.is_deriving;
        if self.lease.is_report_due() && (self.is_settled || no_grant_is_missing) {
            self.lease.report_current(Instant::now(), no_grant_is_missing).await?;
        }
        Ok(())
    }

    fn operations(&mut self) -> Operations<'_> {
        Operations::new(&mut self.directory, &self.holder.tables, self.holder.server.base(), self.position.version + 1)
    }

    /// The id of the user that `request` deletes.
    fn deleted_user(&self, request: &ScimRequest) -> Option<String> {
        let (endpoint, id) = split_path(&request.path);
        let user = self.directory.get(id?).filter(|resource| resource.kind() == ResourceKind::User)?;
        let is_deletion =
            request.method == Method::DELETE && endpoint.eq_ignore_ascii_case(ResourceKind::User.endpoint());
        id.filter(|_| is_deletion && check_version(user, request).is_ok()).map(str::to_owned)
    }

    /// Suspends the users that `jobs` delete, and puts those jobs first, so that no other one changes these users in between.
    /// All of them wait for their answers, so any order is one in which they could have arrived.
    async fn prepare_deletions(&mut self, jobs: Vec<Job>) -> Result<Vec<Job>, ConnectorError> {
        let (mut deletions, others): (Vec<Job>, Vec<Job>) =
            jobs.into_iter().partition(|job| self.deleted_user(&job.request).is_some());
        let users: Vec<String> = deletions.iter().filter_map(|job| self.deleted_user(&job.request)).collect();
        if let Suspensions::Failed(error) = self.deactivate(users).await? {
            for job in std::mem::take(&mut deletions) {
                let response = self.unfinished(&job.request, &error);
                drop(job.answer.send((response, None)));
            }
        }
        deletions.extend(others);
        Ok(deletions)
    }

    /// Performs requests, and stores what they change together. Reads wait for that too, since they may have seen it.
    async fn perform_all(&mut self, jobs: Vec<Job>) -> Result<(), ConnectorError> {
        let mut batch = Batch::default();
        let mut all = Vec::new();
        for job in jobs {
            all.push(self.perform(job));
            self.add_changes(&mut batch).await?;
        }
        if !batch.is_empty() {
            self.store(batch).await?;
        } else if all.iter().any(|performed| performed.is_write) {
            self.confirm_lease().await?;
        }
        let subjects = all.iter().flat_map(|performed| performed.subjects.iter().cloned()).collect();
        let followed = self.follow(subjects).await;
        for Performed { job, response, is_write, subjects } in all {
            let is_pending = subjects.iter().any(|subject| self.leavers.is_pending(subject));
            let is_suspended = |subject: &String| self.directory.subject_state(subject) == SubjectState::Suspended;
            let may_revoke = is_write && (job.request.method != Method::POST || subjects.iter().any(is_suspended));
            let answer = match &followed {
                Err(error) if is_pending => (self.unfinished(&job.request, error), None),
                Ok(()) | Err(_) => (response, self.newest.clone().filter(|_| may_revoke)),
            };
            drop(job.answer.send(answer));
        }
        Ok(())
    }

    fn perform(&mut self, job: Job) -> Performed {
        let mut operations = self.operations();
        let result = operations.perform(&job.request);
        let Operations { warning, written_id, .. } = operations;
        self.record(&job.request, &result, warning);
        let is_write = written_id.is_some() || (result.is_ok() && is_write(&job.request));
        let subjects = written_id.map(|id| self.subjects_of(&id)).unwrap_or_default();
        Performed { job, response: result.unwrap_or_else(ScimResponse::from), is_write, subjects }
    }

    /// The subjects that a user has or had.
    fn subjects_of(&self, id: &str) -> Vec<String> {
        self.directory.get(id).map(|user| user.subjects().cloned().collect()).unwrap_or_default()
    }

    /// Adds the rows that have changed in the directory to `batch`, which is stored first if they do not fit.
    async fn add_changes(&mut self, batch: &mut Batch) -> Result<(), ConnectorError> {
        let changed = self.directory.take_changed();
        // Each state of a resource needs an ETag of its own.
        self.position.version += u64::from(!changed.is_empty());
        let later = Batch::new(&self.holder.tables, &self.directory, changed);
        if !batch.has_room_for(&later) {
            self.store(std::mem::take(batch)).await?;
        }
        batch.append(later);
        self.keep().await
    }

    /// Proves by a linearizable read that this directory is still the newest.
    async fn confirm_lease(&mut self) -> Result<(), ConnectorError> {
        let request = wire::ListSourcesRequest { source: self.source().to_owned() };
        let listed = self.holder.server.cluster.list(request).await;
        let is_held = |source: &wire::Source| {
            source.epoch == self.lease.epoch()
                && source.holder == self.holder.claim.holder
                && source.position == self.lease.position()
                && source.phase() != wire::ReconcilePhase::Due
                && !source.removing
        };
        if listed.is_ok_and(|listed| listed.sources.iter().any(is_held)) {
            return Ok(());
        }
        // The answer to an entry says what is wrong.
        self.store(Batch::default()).await
    }

    /// Suspends and resumes `subjects` as the stored rows say.
    async fn follow(&mut self, subjects: BTreeSet<String>) -> Result<(), ClusterError> {
        let changes = self.leavers.follow(&self.directory, subjects).await;
        if let Some(zookie) = changes.zookie {
            self.newest = Some(StoredState::new(zookie));
        }
        changes.error.map_or(Ok(()), Err)
    }

    /// The answer if a suspension did not follow its row. Other requests go on: they may shut somebody out, too.
    fn unfinished(&mut self, request: &ScimRequest, error: &ClusterError) -> ScimResponse {
        let detail = format!("the user's relationships are changed, but not yet its suspension; try again: {error}");
        let error = ScimError::new(StatusCode::SERVICE_UNAVAILABLE, detail);
        self.record(request, &Err(error.clone()), None);
        error.into()
    }

    /// Notes a call for people.
    fn record(&mut self, request: &ScimRequest, performed: &Result<ScimResponse, ScimError>, warning: Option<String>) {
        let call = format!("{:.0}: {} {}", Timestamp::now(), shown(request.method.as_str()), shown(&request.path));
        let problem = match performed {
            Ok(_) => warning,
            // Providers ask for what does not exist, to test the connection.
            Err(error) if error.status == StatusCode::NOT_FOUND && !is_write(request) => None,
            Err(error) => Some(format!("{} {}", error.status.as_str(), error.detail)),
        };
        if let Some(problem) = problem {
            let failure = format!("{call}: {problem}");
            (self.listener)(ConnectorEvent::Trouble(failure.clone()));
            self.position.last_failure = Some(failure);
        }
        self.position.last_call = Some(call);
    }

    /// Suspends users that are about to be removed. After the removal, nothing would show that a suspension is still
    /// missing.
    async fn deactivate(&mut self, users: Vec<String>) -> Result<Suspensions, ConnectorError> {
        if users.is_empty() {
            return Ok(Suspensions::Stored);
        }
        let mut batch = Batch::default();
        let mut subjects = BTreeSet::new();
        for id in users {
            self.directory.deactivate(&id);
            subjects.extend(self.subjects_of(&id));
            self.add_changes(&mut batch).await?;
        }
        self.store(batch).await?;
        self.leavers.note_deletion(&self.directory, &subjects);
        Ok(self.follow(subjects).await.map_or_else(Suspensions::Failed, |()| Suspensions::Stored))
    }

    /// Stores the present state of `rows`.
    async fn store_rows(&mut self, rows: Vec<RowId>) -> Result<(), ConnectorError> {
        self.store(Batch::new(&self.holder.tables, &self.directory, rows)).await
    }

    async fn store(&mut self, batch: Batch) -> Result<(), ConnectorError> {
        let has_changes = !batch.is_empty();
        self.position.version += u64::from(has_changes);
        let version = self.position.version;
        let calls = batch.into_calls(version, self.lease.stages_jobs());
        let (count, unfinished) = (calls.len(), self.position.unfinished_since);
        for (at, call) in calls.into_iter().enumerate() {
            self.position.unfinished_since = unfinished.or((at + 1 < count).then_some(version));
            // Each call with changes needs a position of its own.
            self.position.version += u64::from(at > 0);
            self.position.peer = Some(self.holder.server.peer());
            self.position.peer_epoch = Some(self.lease.epoch());
            self.position.peer_listen = Some(self.holder.server.listen_address());
            let progress = wire::SourceProgress { position: format!("change {version}"), ..Default::default() };
            let job = if self.is_in_job || at + 1 < count { wire::JobMark::Continues } else { wire::JobMark::Ends };
            let position = self.position.to_bytes();
            let mark = PositionUpdate { position, settled_below: version, progress, complete_to: 0, job };
            let had_job = self.lease.has_job();
            let stored = self.lease.store(call, mark).await?;
            if has_changes || had_job || self.newest.is_none() {
                self.newest = Some(StoredState::new(stored.zookie));
            }
        }
        Ok(())
    }

    /// Lets the next changes wait for the end of the upkeep.
    fn begin_job(&mut self) {
        self.is_in_job = self.lease.stages_jobs();
    }

    /// Does the next step of the upkeep, and publishes its job after the last one.
    async fn maintain(&mut self) -> Result<(), ConnectorError> {
        loop {
            self.upkeep().await?;
            if !self.is_in_job || self.position.is_deriving {
                return Ok(());
            }
            if self.sweep_cursor.is_none() {
                self.is_in_job = false;
                return self.store(Batch::default()).await;
            }
        }
    }

    /// Does what no request asks for: suspensions that are missing, rows that are to be tried again, and the next step of a
    /// reconcile.
    async fn upkeep(&mut self) -> Result<(), ConnectorError> {
        self.position.last_refusal = self.holder.server.last_refusal().or(self.position.last_refusal.take());
        let differing = self.leavers.compare(&mut self.directory).await?;
        for subjects in differing.chunks(limits::SUSPENDED_PER_CALL) {
            if let Err(error) = self.follow(subjects.iter().cloned().collect()).await {
                (self.listener)(ConnectorEvent::Trouble(format!(
                    "the suspension of a user cannot be changed: {error}"
                )));
                break;
            }
            self.keep().await?;
        }
        if self.lease.counts().retries > 0 {
            self.begin_job();
            self.retry().await?;
        }
        if self.position.is_deriving {
            self.begin_job();
            let rows = self.underived.split_off(self.underived.len().saturating_sub(PREFERRED_CALL_ROWS));
            self.store_rows(rows).await?;
            // The sweep would remove the rows that are not derived yet.
            if !self.underived.is_empty() {
                return Ok(());
            }
            self.underived.shrink_to_fit();
            self.position.is_deriving = false;
        }
        if self.lease.findings.incomplete {
            let request = wire::ListSourcesRequest { source: self.source().to_owned() };
            let listed = self.holder.server.cluster.list(request).await?;
            if !listed.sources.iter().any(|source| source.confirmed) {
                self.lease.findings.unconfirmed = self.directory.rows_before(self.position.round).count() as u64;
                return Ok(());
            }
            if let Suspensions::Failed(error) = self.remove_unsent().await? {
                (self.listener)(ConnectorEvent::Trouble(format!(
                    "a user that did not come cannot be suspended: {error}"
                )));
                return Ok(());
            }
        }
        if self.is_settled { Ok(()) } else { self.sweep().await }
    }

    /// Continues to remove what the reconcile did not store again.
    async fn sweep(&mut self) -> Result<(), ConnectorError> {
        let mut cursor = self.sweep_cursor.take().unwrap_or_default();
        for _ in 0..SWEEP_CALLS_PER_TURN {
            match self.lease.sweep(self.position.version, false, &mut cursor).await? {
                SweepResult::Done => {
                    self.is_settled = true;
                    self.position.adopts = false;
                    self.begin_job();
                    return self.store(Batch::default()).await;
                }
                SweepResult::More => self.begin_job(),
                // Others wrote relationships that the source owns now; the findings say so.
                SweepResult::Asks(_) => return Ok(()),
            }
        }
        self.sweep_cursor = Some(cursor);
        Ok(())
    }

    /// Removes what the provider has not named in this round, which makes the source complete.
    async fn remove_unsent(&mut self) -> Result<Suspensions, ConnectorError> {
        let unsent: Vec<RowId> = self.directory.rows_before(self.position.round).collect();
        for rows in unsent.chunks(PREFERRED_CALL_ROWS) {
            let users = rows.iter().filter_map(|row| if let RowId::User(id) = row { Some(id.clone()) } else { None });
            if let Suspensions::Failed(error) = self.deactivate(users.collect()).await? {
                return Ok(Suspensions::Failed(error));
            }
        }
        self.begin_job();
        for rows in unsent.chunks(PREFERRED_CALL_ROWS) {
            for row in rows {
                match row {
                    RowId::User(id) | RowId::Group(id) => self.operations().delete(id),
                    RowId::Membership { group, member } => self.operations().remove_member(group, member),
                }
            }
            let changed = self.directory.take_changed();
            self.store_rows(changed.into_iter().collect()).await?;
        }
        self.lease.findings.incomplete = false;
        self.lease.findings.unconfirmed = 0;
        self.store(Batch::default()).await?;
        (self.listener)(ConnectorEvent::Note(format!(
            "the source is complete; {} rows did not come, and were removed",
            unsent.len()
        )));
        Ok(Suspensions::Stored)
    }

    async fn retry(&mut self) -> Result<(), ConnectorError> {
        let mut request =
            wire::ReadSourceRowsRequest { only_unapplied: true, limit: MAX_ROWS_PER_READ, ..Default::default() };
        loop {
            let page = self.lease.rows(request.clone()).await?;
            let handed_back = page.rows.iter().filter(|row| row.state() == wire::RowState::Retry);
            self.store_rows(handed_back.filter_map(row_of).collect()).await?;
            if page.cursor.is_empty() {
                return Ok(());
            }
            request.cursor = page.cursor;
        }
    }
}

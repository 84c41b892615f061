//! Holds a source for an identity provider: performs one request after the other on the directory, and answers when the
//! cluster has stored what it changed. If that fails, the directory is dropped and read again.
//!
//! At the first connection and after a restore, nobody knows what the provider has. The source is *incomplete* then, and a
//! new round begins: whatever the provider writes or asks for by name belongs to it. When somebody confirms that
//! everything was sent, the rest is removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use jiff::Timestamp;
use quorate_wire::quorate::v1::{self as wire, row_change};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use super::attributes::ResourceKind;
use super::directory::{Directory, Resource, RowId};
use super::leavers::{Leavers, RevocationApi};
use super::message::{ScimError, ScimRequest, ScimResponse, shown};
use super::operations::{Operations, check_version, is_write, split};
use super::position::{LINEAGE, ScimPosition, incomplete};
use super::server::{Job, ScimEndpoint, Server};
use super::tables::{ScimTables, restore, row_of};
use crate::cluster_api::{ClusterError, ConnectorApi};
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::mapping::Mapping;
use crate::retry::{AttemptProgress, Connector, follow_with_retries};
use crate::row_relationships::{PREFERRED_CALL_ROWS, calls};
use crate::source_lease::{PositionUpdate, SourceClaim, SourceLease, SweepResult};
use crate::source_registration::{register_again, relations};

/// The most rows that one call reads. Each may have 16 KiB, but has a few hundred bytes.
const MAX_ROWS_PER_READ: u32 = 2_000;
/// The most requests that wait for their turn; further ones wait for a place.
const MAX_QUEUED_REQUESTS: usize = 256;
/// The time between two looks whether somebody has confirmed.
const CONFIRMATION_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What to serve, and where.
pub struct ScimConnector {
    /// The mapping, with its settings for SCIM.
    pub mapping: Arc<Mapping>,
    /// The mapping, bound to the tables.
    pub tables: ScimTables,
    /// The claim of this process.
    pub claim: SourceClaim,
    /// The port for the provider.
    pub endpoint: ScimEndpoint,
    /// Let the provider send everything again, even if nothing seems to be missing.
    pub reconcile: bool,
}

impl ScimConnector {
    /// Serves the provider until `stop`: by itself while it holds the source, and otherwise by the connector that does.
    pub async fn follow<C: ConnectorApi + RevocationApi>(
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

impl<R: ConnectorApi + RevocationApi> Connector for Holder<R> {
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
        register_again(cluster, &self.mapping, &mut progress.is_registered).await?;
        let digest = blake3::hash(self.mapping.canonical().as_bytes()).as_bytes().to_vec();
        let (lease, opened) =
            SourceLease::open(cluster, &self.claim, digest, LINEAGE.to_owned(), relations(&self.mapping)).await?;
        let position = ScimPosition::read(&opened.position);
        let directory = Directory::default();
        let leavers = Leavers::new(&*self.server.cluster, self.mapping.source(), &self.tables);
        let is_settled = opened.phase() == wire::ReconcilePhase::None;
        let mut session = Session { holder: self, lease, position, directory, leavers, is_settled, listener };
        let mut queue = self.queue.lock().await;
        let ended = async {
            session.begin(&opened, reload_reason.is_some()).await?;
            progress.has_all = true;
            progress.follows = true;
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
    /// Whether no reconcile is under way.
    is_settled: bool,
    listener: EventListener<'s>,
}

impl<C: ConnectorApi, R: ConnectorApi + RevocationApi> Session<'_, C, R> {
    fn source(&self) -> &str {
        self.holder.mapping.source()
    }

    /// Reads the directory, and does what an earlier connector may have left undone.
    async fn begin(&mut self, opened: &wire::SourceOpened, is_asked: bool) -> Result<(), ConnectorError> {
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
        self.load().await?;
        if self.position.is_deriving {
            let all: Vec<RowId> = self.directory.rows_before(u64::MAX).collect();
            for rows in all.chunks(PREFERRED_CALL_ROWS) {
                self.store(rows.iter().cloned().collect()).await?;
            }
            self.position.is_deriving = false;
        }
        if self.lease.findings.incomplete {
            (self.listener)(ConnectorEvent::Note(incomplete(self.source())));
        }
        self.maintain().await?;
        self.store(BTreeSet::new()).await.map(drop)
    }

    async fn load(&mut self) -> Result<(), ConnectorError> {
        let mut request = wire::ReadSourceRowsRequest { limit: MAX_ROWS_PER_READ, ..Default::default() };
        loop {
            let page = self.lease.rows(request.clone()).await?;
            // Rows of another kind of source are not sent again, and go with the reconcile.
            let foreign = page.rows.iter().find(|row| !restore(&mut self.directory, row) && self.is_settled);
            if let Some(wire::SourceRow { table, key, .. }) = foreign {
                return Err(ConnectorError::Setup(format!(
                    "the row {key} of {table} cannot be read; use a newer version"
                )));
            }
            self.directory.take_changed();
            self.keep().await?;
            if page.cursor.is_empty() {
                self.directory.round = self.position.round;
                return Ok(());
            }
            request.cursor = page.cursor;
        }
    }

    /// Renews the lease if a heartbeat is due.
    async fn keep(&mut self) -> Result<(), ConnectorError> {
        if self.lease.silence() < self.lease.heartbeat() { Ok(()) } else { self.store(BTreeSet::new()).await.map(drop) }
    }

    async fn serve(&mut self, queue: &mut mpsc::Receiver<Job>, stop: &CancellationToken) -> Result<(), ConnectorError> {
        let mut looks = tokio::time::interval(CONFIRMATION_POLL_INTERVAL.min(self.lease.heartbeat()));
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let job = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                _ = looks.tick() => None,
                job = queue.recv() => job,
            };
            // Before a request too: after a pause of this process, another connector may have changed everything.
            self.keep().await?;
            match job {
                None => self.maintain().await?,
                // Its sender has given up, and may have sent newer requests since.
                Some(job) if job.answer.is_closed() => {}
                Some(job) => drop(job.answer.send(self.perform(&job.request).await?)),
            }
        }
    }

    fn operations(&mut self) -> Operations<'_> {
        let tables = &self.holder.tables;
        let base = self.holder.server.base();
        let version = self.position.version + 1;
        Operations { directory: &mut self.directory, tables, base, version, now: Timestamp::now(), warning: None }
    }

    async fn perform(&mut self, request: &ScimRequest) -> Result<(ScimResponse, Option<String>), ConnectorError> {
        let id = split(&request.path).1.unwrap_or(&request.new_id);
        let is_user = split(&request.path).0.eq_ignore_ascii_case(ResourceKind::User.endpoint());
        let target = self.directory.get(id).filter(|resource| check_version(resource, request).is_ok());
        if request.method == Method::DELETE
            && is_user
            && target.is_some()
            && let Err(error) = self.deactivate(id).await?
        {
            return Ok((self.unfinished(request, &error), None));
        }
        let mut operations = self.operations();
        let performed = operations.perform(request);
        let warning = operations.warning;
        self.record(request, &performed, warning);
        let changed = self.directory.take_changed();
        let is_stored = performed.is_ok() && is_write(request);
        let response = performed.unwrap_or_else(ScimResponse::from);
        if !is_stored && changed.is_empty() {
            return Ok((response, None));
        }
        // Also if nothing changed: only the cluster can tell that this directory is still the newest.
        let stored = self.store(changed).await?;
        let suspended = if is_stored { self.leavers.follow(&self.directory, id).await } else { Ok(None) };
        let suspended = match suspended {
            Ok(zookie) => zookie,
            Err(error) => return Ok((self.unfinished(request, &error), None)),
        };
        let may_revoke = is_stored && (request.method != Method::POST || suspended.is_some());
        Ok((response, may_revoke.then(|| suspended.unwrap_or(stored))))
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

    /// Suspends a user that is about to be removed. After the removal, nothing would show that the suspension is still
    /// missing.
    async fn deactivate(&mut self, id: &str) -> Result<Result<(), ClusterError>, ConnectorError> {
        let user = self.directory.get(id).filter(|resource| resource.kind() == ResourceKind::User);
        let Some(user) = user.filter(|_| self.holder.tables.suspends()) else { return Ok(Ok(())) };
        let mut user = Resource { is_active: false, ..user.clone() };
        user.attributes["active"] = false.into();
        self.directory.put(id, user);
        self.directory.touch_dependents(id);
        let changed = self.directory.take_changed();
        self.store(changed).await?;
        Ok(self.leavers.follow(&self.directory, id).await.map(drop))
    }

    /// Stores the present state of `rows`, and returns a zookie with it.
    async fn store(&mut self, rows: BTreeSet<RowId>) -> Result<String, ConnectorError> {
        self.position.version += u64::from(!rows.is_empty());
        let version = self.position.version;
        let changes = rows.iter().map(|row| (row, self.holder.tables.change(&self.directory, row, version)));
        let mut zookie = String::new();
        for (at, call) in split_into_calls(changes.collect()).into_iter().enumerate() {
            // Each call with changes needs a position of its own.
            self.position.version += u64::from(at > 0);
            self.position.peer = Some(self.holder.server.peer());
            let progress = wire::SourceProgress { position: format!("change {version}"), ..Default::default() };
            let mark =
                PositionUpdate { position: self.position.to_bytes(), settled_below: version, progress, complete_to: 0 };
            zookie = self.lease.store(call, mark).await?.zookie;
        }
        Ok(zookie)
    }

    /// Does what no request asks for: suspensions that are missing, rows that are to be tried again, and a reconcile.
    async fn maintain(&mut self) -> Result<(), ConnectorError> {
        self.position.last_refusal = self.holder.server.last_refusal().or(self.position.last_refusal.take());
        for id in self.leavers.compare(&self.directory).await? {
            if let Err(error) = self.leavers.follow(&self.directory, &id).await {
                (self.listener)(ConnectorEvent::Trouble(format!(
                    "the suspension of a user cannot be changed: {error}"
                )));
                break;
            }
            self.keep().await?;
        }
        if self.lease.counts().retries > 0 {
            self.retry().await?;
        }
        if self.lease.findings.incomplete {
            let request = wire::ListSourcesRequest { source: self.source().to_owned() };
            let listed = self.holder.server.cluster.list(request).await?;
            if !listed.sources.iter().any(|source| source.confirmed) {
                self.lease.findings.unconfirmed = self.directory.rows_before(self.position.round).count() as u64;
                return Ok(());
            }
            if let Err(error) = self.remove_unsent().await? {
                (self.listener)(ConnectorEvent::Trouble(format!(
                    "a user that did not come cannot be suspended: {error}"
                )));
                return Ok(());
            }
        }
        let mut cursor = Vec::new();
        while !self.is_settled {
            match self.lease.sweep(self.position.version, false, &mut cursor).await? {
                SweepResult::Done => self.is_settled = true,
                SweepResult::More => {}
                // Others wrote relationships that the source owns now; the findings say so.
                SweepResult::Asks(_) => break,
            }
        }
        Ok(())
    }

    /// Removes what the provider has not named in this round, which makes the source complete.
    async fn remove_unsent(&mut self) -> Result<Result<(), ClusterError>, ConnectorError> {
        let unsent: Vec<RowId> = self.directory.rows_before(self.position.round).collect();
        for rows in unsent.chunks(PREFERRED_CALL_ROWS) {
            for row in rows {
                match row {
                    RowId::User(id) | RowId::Group(id) => {
                        if let Err(error) = self.deactivate(id).await? {
                            return Ok(Err(error));
                        }
                        self.operations().delete(id);
                    }
                    RowId::Membership { group, member } => self.operations().remove_member(group, member),
                }
            }
            let changed = self.directory.take_changed();
            self.store(changed).await?;
        }
        self.lease.findings.incomplete = false;
        self.lease.findings.unconfirmed = 0;
        self.store(BTreeSet::new()).await?;
        (self.listener)(ConnectorEvent::Note(format!(
            "the source is complete; {} rows did not come, and were removed",
            unsent.len()
        )));
        Ok(Ok(()))
    }

    async fn retry(&mut self) -> Result<(), ConnectorError> {
        let mut request =
            wire::ReadSourceRowsRequest { only_unapplied: true, limit: MAX_ROWS_PER_READ, ..Default::default() };
        loop {
            let page = self.lease.rows(request.clone()).await?;
            let handed_back = page.rows.iter().filter(|row| row.state() == wire::RowState::Retry);
            self.store(handed_back.filter_map(row_of).collect()).await?;
            if page.cursor.is_empty() {
                return Ok(());
            }
            request.cursor = page.cursor;
        }
    }
}

/// Divides changes into calls. Where they do not fit into one, the connector may die between two: so those that shut
/// somebody out come first, no membership is stored without its group, and memberships stay together if they can.
fn split_into_calls(changes: Vec<(&RowId, wire::RowChange)>) -> Vec<Vec<wire::RowChange>> {
    let mut resources = Vec::new();
    let mut leaving = Vec::new();
    let mut staying = Vec::new();
    let mut gone = Vec::new();
    for (row, change) in changes {
        let gives = matches!(&change.change, Some(row_change::Change::Gives(gives)) if !gives.relationships.is_empty());
        match (row, &change.change) {
            (RowId::Membership { .. }, _) if gives => staying.push(change),
            (RowId::Membership { .. }, _) => leaving.push(change),
            (RowId::User(_) | RowId::Group(_), Some(row_change::Change::Gone(_))) => gone.push(change),
            (RowId::User(_) | RowId::Group(_), _) => resources.push(change),
        }
    }
    leaving.append(&mut staying);
    let parts = [resources, leaving, gone];
    let whole = calls(parts.concat());
    if whole.len() == 1 { whole } else { parts.into_iter().filter(|part| !part.is_empty()).flat_map(calls).collect() }
}

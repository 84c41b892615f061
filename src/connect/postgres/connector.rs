//! The main loop of the PostgreSQL connector. Validates the server, the tables and the publication, and takes the lease
//! on the source (the cluster's record of this database). Then stores a snapshot of the tables in the mapping file, and
//! every later change until the connector is stopped.
//!
//! The server is allowed to discard only what the cluster has stored. So the slot never holds more than the changes in
//! progress, the server can shut down at any time, and if this process dies, the next one continues at the cluster's
//! position.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use quorate_wire::quorate::v1 as wire;
use tokio_util::sync::CancellationToken;

use super::address::{Address, IS_READ_ONLY};
use super::catalog::validate_server;
use super::change_batches::BatchBuilder;
use super::comparison::RowComparison;
use super::connection::Connection;
use super::ddl_detection::DdlDetector;
use super::error::PostgresError;
use super::ingest::{Database, DatabaseIngester};
use super::initial_load::{InitialLoad, OvertakenRows};
use super::log_probes::Prober;
use super::open_transactions::wait_for_slot;
use super::pgoutput::lsn_text;
use super::position::DatabasePosition;
use super::publication::{ServerObjects, publish, test_publication, unpublish_keyless_tables};
use super::replication::{Replication, stream_failure};
use super::replication_slot;
use super::replication_slot::{ServerIdentity, own_name};
use super::session::Session;
use super::slot_placement::{SlotHost, SlotPlacement};
use super::tables::{MappingMismatch, Tables};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::ingest::SweepProgress;
use crate::mapping::Mapping;
use crate::mapping_change::{refusal, with_other_mapping};
use crate::retry::{AttemptProgress, Connector, follow_with_retries};
use crate::source_lease::{SourceClaim, SourceLease};
use crate::source_registration::{Registration, reason_text};

impl PostgresConnector {
    /// Follows the database until `stop`. Returns an error if somebody must change something before it can begin.
    pub async fn follow<C: ConnectorApi>(
        self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        let reload_reason = self.reconcile.then(|| "--reconcile was given".to_owned());
        let follower = Follower { job: self, slots: SlotPlacement::default(), logged: Mutex::default() };
        follow_with_retries(follower, reload_reason, cluster, listener, stop).await
    }
}

/// A connector, and what it remembers from one attempt to the next.
struct Follower {
    job: PostgresConnector,
    slots: SlotPlacement,
    /// The notes about the server that are in the log already.
    logged: Mutex<BTreeSet<String>>,
}

impl Connector for Follower {
    fn claim(&mut self) -> &mut SourceClaim {
        &mut self.job.claim
    }

    async fn attempt<C: ConnectorApi>(
        &self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
        reload_reason: Option<&str>,
        progress: &mut AttemptProgress,
    ) -> Result<(), ConnectorError> {
        let (job, began) = (&self.job, Instant::now());
        let prepared = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            prepared = PreparedDatabase::make(self, cluster, listener, &mut progress.is_registered) => prepared?,
        };
        let (mut lease, followed, start) = prepared.open(job, cluster, reload_reason, &mut progress.has_opened).await?;
        let PreparedDatabase { tables, names, server, host, .. } = &prepared;
        let followed = &followed;
        let are_all_stored = CancellationToken::new();
        let (ingester, load) = match start {
            StartPosition::Continue { position, is_sweeping } => {
                followed.resume(position.catalog);
                let database = Database::new(tables, followed, server.end);
                let mut ingester = DatabaseIngester::new(lease, position, database, listener, job.confirmed);
                ingester.sweeping = is_sweeping.then(SweepProgress::default);
                ingester.note_interruption();
                ingester.learn().await?;
                ingester.source.is_whole = true;
                ingester.resume().await?;
                are_all_stored.cancel();
                (ingester, None)
            }
            StartPosition::Snapshot(reason) => {
                listener(ConnectorEvent::Reading { reason });
                let snapshot = self.slots.create(host, &names.slot);
                let snapshot = wait_for_slot(snapshot, &host.address, &mut lease, listener).await?;
                let position = DatabasePosition { lsn: snapshot.start, snapshot: snapshot.start, ..Default::default() };
                let load = InitialLoad::begin(snapshot, tables).await?;
                let mut database = Database::new(tables, followed, 0);
                database.overtaken = OvertakenRows::new(tables, are_all_stored.clone());
                let mut ingester = DatabaseIngester::new(lease, position, database, listener, job.confirmed);
                ingester.lease.begin_reconcile(position.to_bytes()).await?;
                (ingester, Some(load))
            }
        };

        let mut connection = Connection::open_bounded(&host.address, true).await?;
        // Further connections look for the stream's host in the configured address.
        connection.endpoint = host.endpoint;
        let session = &Session::of(&mut connection).await?;
        let reached = replication_slot::identify(&mut connection).await?;
        if (&reached.system, &reached.timeline) != (&server.system, &server.timeline) {
            return Err(PostgresError::Moved(job.address.to_string()).into());
        }
        let started = replication_slot::start(&mut connection, &names.slot, &names.publication, ingester.position.lsn);
        started.await.map_err(stream_failure)?;
        if load.is_none() {
            listener(ConnectorEvent::Following { from: lsn_text(ingester.position.lsn) });
        }
        let until = job.once.then_some(server.end);
        let builder = BatchBuilder::new(tables.mapping().clone(), tables.followed());
        let (load, rows) = load.unzip();
        let journal = ingester.source.journal.clone();
        let health = &ingester.source.health.clone();
        let comparison = RowComparison {
            stream: session,
            health,
            address: &job.address,
            tables,
            cluster,
            journal: journal.clone(),
            requests: followed.requests().clone(),
            catalog: followed,
            cluster_time: ingester.lease.cluster_time.subscribe(),
            is_on: job.compares && !job.once,
            listener,
        };
        let comparison = async {
            are_all_stored.cancelled().await;
            comparison.run().await
        };
        let (probes, cluster_time) = (ingester.source.probes.clone(), ingester.lease.cluster_time.subscribe());
        let prober = Prober { address: &job.address, stream: session, catalog: followed, tables, names, probes };
        let stream = Replication::new(connection, builder, journal, ingester.position.lsn, until).with_rows(rows);
        let drop_unused_slot = async {
            self.slots.drop_unused(host, &names.slot, listener).await;
            std::future::pending::<Infallible>().await
        };
        let ended = tokio::select! {
            ingester = stream.run(ingester, stop) => ingester,
            error = read(load, tables, listener) => Err(error.into()),
            never = comparison => match never {},
            never = drop_unused_slot => match never {},
            never = health.log_trouble(listener) => match never {},
            error = prober.run(cluster_time, health, listener) => Err(error.into()),
        };
        progress.has_all = are_all_stored.is_cancelled();
        progress.follows = are_all_stored.is_cancelled();
        let mut lease = ended?.lease;
        let is_at_end = job.once && !stop.is_cancelled() && !prepared.is_standby;
        if is_at_end && !followed.has_gap() && health.assess().is_reliable {
            lease.report_last(began).await?;
        }
        lease.release().await;
        Ok(())
    }
}

/// Reads all rows, if they are to be read. Returns only if that fails.
async fn read(load: Option<InitialLoad>, tables: &Tables, listener: EventListener<'_>) -> PostgresError {
    if let Some(load) = load
        && let Err(error) = load.read(tables, listener).await
    {
        return error;
    }
    std::future::pending().await
}

// What a connector for PostgreSQL is to do.

#[derive(Debug, Clone)]
pub struct PostgresConnector {
    pub address: Address,
    pub mapping: Arc<Mapping>,
    /// The claim of the process that follows it.
    pub claim: SourceClaim,
    /// The name of the replication slot, if it is not derived from the name of the source.
    pub slot: Option<String>,
    /// A publication that somebody else made.
    pub publication: Option<String>,
    /// Read all rows again, whatever is stored.
    pub reconcile: bool,
    /// Stop once everything is stored that existed at the start.
    pub once: bool,
    /// Remove everything that the database does not have, however much that is.
    pub confirmed: bool,
    /// Compare all rows with the cluster, all the time.
    pub compares: bool,
}

// Prepares to follow a database: checks the server, the tables and the publication, opens the source, and decides
// where to start.

/// A database that can be followed.
pub(super) struct PreparedDatabase {
    pub(super) tables: Tables,
    pub(super) names: ServerObjects,
    pub(super) server: ServerIdentity,
    is_standby: bool,
    host: SlotHost,
    registration: Registration,
}

pub(super) enum StartPosition {
    /// With the changes after this position.
    Continue { position: DatabasePosition, is_sweeping: bool },
    /// By reading all rows, for this reason.
    Snapshot(String),
}

/// The timeline from which the cluster has its rows; `None` if the cluster has no rows of the system of `server`.
fn stored_timeline(known: &wire::Source, server: &ServerIdentity) -> Option<u32> {
    known.lineage.strip_prefix(&format!("postgresql {}/", server.system))?.split_once('/')?.0.parse().ok()
}

/// Whether the cluster has a later state of the database than `server`.
fn is_ahead(known: &wire::Source, server: &ServerIdentity) -> bool {
    let lsn = DatabasePosition::read(&known.position).unwrap_or_default().lsn;
    stored_timeline(known, server).map(|timeline| (timeline, lsn))
        > Some((server.timeline.parse().unwrap_or_default(), server.end))
}

impl From<MappingMismatch> for ConnectorError {
    fn from(mismatch: MappingMismatch) -> Self {
        PostgresError::from(mismatch).into()
    }
}

impl PreparedDatabase {
    /// Checks the database. Calls the cluster first: while the cluster does not respond, the database is not queried.
    async fn make<C: ConnectorApi>(
        Follower { job, slots, logged }: &Follower,
        cluster: &C,
        listener: EventListener<'_>,
        is_registered: &mut bool,
    ) -> Result<Self, ConnectorError> {
        let source = job.mapping.source();
        let registration = Registration::prepare(cluster, &job.mapping, is_registered).await?;
        let mut connection = Connection::open_bounded(&job.address, true).await?;
        let notes = validate_server(&mut connection).await?;
        let server = replication_slot::identify(&mut connection).await?;
        let name = own_name(source, &server.system, &job.address.database, &registration.sources);
        let names = ServerObjects {
            slot: job.slot.clone().unwrap_or_else(|| name.clone()),
            publication: job.publication.clone().unwrap_or(name),
            is_ours: job.publication.is_none(),
        };
        let known = registration.known();
        // `is_registered` stays false for a key that may not list the sources, and so cannot tell.
        let timeline = known.and_then(|known| stored_timeline(known, &server));
        let must_reload = *is_registered && timeline < server.timeline.parse::<u32>().ok();
        let host = slots.accept(&mut connection, &job.address, &names.slot, must_reload).await?;
        let is_standby = connection.is_true("pg_is_in_recovery()").await?;
        if is_standby && job.claim.max_silence_ms.is_some_and(|limit| limit > 0) {
            return Err(ConnectorError::Setup(format!(
                "{} leads to a standby, which cannot show that it has all of the primary's changes, so the source would never be \
                 known to be current: follow the primary, or choose --max-silence off",
                job.address
            )));
        }
        for note in notes {
            if logged.lock().unwrap_or_else(PoisonError::into_inner).insert(note.clone()) {
                listener(ConnectorEvent::Note(note));
            }
        }
        if names.is_ours
            && let Some(note) = unpublish_keyless_tables(&mut connection, &names.publication, &job.mapping).await?
        {
            listener(ConnectorEvent::Note(note));
        }
        let tables = Tables::read(&mut connection, &job.mapping).await?;
        let is_read_only = connection.is_true(IS_READ_ONLY).await?;
        // A stale DNS record may lead back to a former primary, whose rows would bring back revoked access.
        if is_read_only && !job.reconcile && known.is_some_and(|known| is_ahead(known, &server)) {
            return Err(ConnectorError::Later(format!(
                "{} leads to a read-only server that lacks changes which the cluster has: point it at the primary, or accept \
                 the older rows with --reconcile",
                job.address
            )));
        }
        if with_other_mapping(&registration.sources, source, &tables.digest()).is_some() {
            match test_publication(&mut connection, &names.publication, names.is_ours, &job.mapping).await {
                Err(PostgresError::Setup(finding)) => return Err(refusal(finding)),
                tested => tested?,
            }
        }
        connection.close().await;
        Ok(Self { tables, names, server, is_standby, host, registration })
    }

    /// Identifies the database. One that was reset to an earlier state counts as another.
    fn lineage(&self, job: &PostgresConnector) -> String {
        let ServerIdentity { system, timeline, end } = &self.server;
        let database = &job.address.database;
        let name = format!("postgresql {system}/{timeline}/{database}/{}", self.names.slot);
        let Some(known) = self.registration.known().filter(|known| known.lineage.starts_with(&name)) else {
            return name;
        };
        let was_put_back = DatabasePosition::read(&known.position).is_some_and(|position| position.lsn > *end);
        if was_put_back {
            format!("{name} put back to {}", super::pgoutput::lsn_text(*end))
        } else {
            known.lineage.clone()
        }
    }

    /// Opens the source, and publishes its tables. `reload_reason` is the reason to read all rows, if known.
    pub(super) async fn open<'c, C: ConnectorApi>(
        &self,
        job: &PostgresConnector,
        cluster: &'c C,
        reload_reason: Option<&str>,
        has_opened: &mut bool,
    ) -> Result<(SourceLease<'c, C>, DdlDetector, StartPosition), ConnectorError> {
        let (lease, opened) =
            self.registration.open(cluster, &job.claim, self.tables.digest(), self.lineage(job), has_opened).await?;
        // What is published can be altered at any time.
        let mut connection = Connection::open_bounded(&self.host.address, false).await?;
        publish(&mut connection, &self.names, &job.mapping).await?;
        let followed = DdlDetector::read(&mut connection, &self.tables, &self.names.publication).await?;
        connection.close().await;
        let start = self.start(reload_reason, &opened, &followed);
        Ok((lease, followed, start))
    }

    fn start(&self, reload_reason: Option<&str>, opened: &wire::SourceOpened, followed: &DdlDetector) -> StartPosition {
        let snapshot = |reason: &str| StartPosition::Snapshot(reason.to_owned());
        match opened.phase() {
            wire::ReconcilePhase::Due | wire::ReconcilePhase::Sending => {
                let reason = opened.reasons().next().map_or("the previous read was not finished", reason_text);
                return snapshot(reason);
            }
            wire::ReconcilePhase::Unspecified | wire::ReconcilePhase::None | wire::ReconcilePhase::Sweeping => {}
        }
        let Some(position) = DatabasePosition::read(&opened.position) else {
            return snapshot("the cluster has no position for it");
        };
        match &self.host.slot {
            _ if reload_reason.is_some() => snapshot(reload_reason.unwrap_or_default()),
            _ if !followed.has_tables_of(position.catalog) => snapshot("mapped tables were replaced by others"),
            _ if position.repairing => snapshot("a repair was interrupted"),
            None => snapshot("the replication slot no longer exists"),
            Some(slot) if !slot.is_usable => snapshot("the server has deleted changes that were not read"),
            Some(slot) if slot.confirmed > position.lsn => {
                snapshot("another client has read changes from the replication slot")
            }
            Some(_) => {
                StartPosition::Continue { position, is_sweeping: opened.phase() == wire::ReconcilePhase::Sweeping }
            }
        }
    }
}

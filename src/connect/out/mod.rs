//! Outputs: processes that export the cluster's changes to a *target* (a PostgreSQL database, a file or a webhook) that
//! cannot follow the cluster itself. Keeps the order of the log, writes whole transactions if the target supports them,
//! and never sends more than the target accepts.
//!
//! [`OutputConfig`] defines what is written, and [`OutputTarget`] where. The target's position is stored in its own
//! transaction, or in a file next to it, so that the next process loses nothing. [`permissions`] writes computed
//! permissions, instead of the changes themselves.

mod change_stream;
mod config;
mod http;
mod journal;
mod json_lines;
mod metrics;
pub mod permissions;
mod position_file;
mod postgres_rows;
mod statement_template;
mod webhook;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_core::model::Backoff;
use quorate_io::{Proxy, Reloading};
use tokio_util::sync::CancellationToken;

use self::change_stream::{OutputRun, follow};
pub use self::config::{OutputConfig, OutputContent, RelationshipSelection, SubjectKinds};
pub use self::http::{Url, UrlError};
pub use self::journal::RelationshipFormat;
use self::json_lines::JsonLinesFile;
pub use self::metrics::Metrics;
use self::permissions::Permissions;
use self::postgres_rows::PostgresRows;
pub use self::webhook::Secret;
use self::webhook::{Webhook, WebhookOptions};
pub use crate::cluster_api::{ChangeStreamError, MessageStream, StoreApi};
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::health::Duty;
pub use crate::health::target_trouble;
use crate::postgres::{self, Address, LastCommit, OutputPosition, PositionTable};

/// The pauses between attempts, and the same for failures that somebody has to correct.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
const SETUP_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(150));
/// Applications wait for closed permission tables. So the pause is this long, plus a multiple of the time that the attempt
/// took if it loaded all relationships in vain.
const CLOSED_PAUSE: Duration = Duration::from_secs(1);
const CLOSED_PAUSE_FACTOR: u32 = 4;
/// The same pause for other outputs.
const SETUP_PAUSE: Duration = Duration::from_secs(10);
/// The time limit for work in progress after a stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub enum OutputTarget {
    Postgres(Address),
    Hook {
        url: Url,
        proxy: Option<Proxy>,
        /// Signs the deliveries.
        secret: Reloading<Secret>,
        position: PathBuf,
    },
    Lines(PathBuf),
}

const STANDBY: &str = "another process writes there; this one takes over when it stops";
const STALLED: &str = "another session has held the lock meanwhile: check the active process; if that process hangs or is \
    gone, end the process and its session";

#[derive(Debug)]
pub struct OutputConnector {
    pub outline: OutputConfig,
    pub to: OutputTarget,
    pub show: RelationshipFormat,
    /// Stop when the target has everything that the cluster has at the start.
    pub once: bool,
    /// The functions of permission tables fail once the tables have not been current for this long.
    pub max_silence: Option<Duration>,
}

impl OutputConnector {
    /// Keeps the target up to date until `stop`. Returns an error if somebody must change something first.
    pub async fn run<S: StoreApi>(
        &self,
        store: &S,
        listener: EventListener<'_>,
        metrics: &Metrics,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        let run = OutputRun { listener, metrics, stop, once: self.once };
        let mut backoff = BACKOFF;
        let mut setup_backoff = SETUP_BACKOFF;
        let mut has_worked = false;
        let last_commit = LastCommit::default();
        metrics.health().begin(Duty::Write, None);
        loop {
            let before = metrics.progress();
            let snapshots = metrics.snapshots.get();
            let begun = Instant::now();
            let ended = tokio::select! {
                ended = self.attempt(store, &run, &last_commit) => ended,
                never = metrics.health().log_trouble(listener) => match never {},
                // The next run continues at the last stored position.
                () = shutdown_deadline(stop) => return Ok(()),
            };
            let Err(trouble) = ended else { return Ok(()) };
            let mut cost = if metrics.snapshots.get() == snapshots { Duration::ZERO } else { begun.elapsed() };
            if metrics.progress() != before {
                cost = Duration::ZERO;
                backoff.reset();
                setup_backoff.reset();
                has_worked = true;
            }
            let is_standby = matches!(trouble, ConnectorError::Held { .. });
            metrics.attempt_ended(is_standby);
            let message = if is_standby {
                let Some(status) = stop.run_until_cancelled(self.check_as_standby(metrics)).await else {
                    return Ok(());
                };
                status
            } else {
                metrics.health().begin(Duty::Write, Some(trouble.to_string()));
                trouble.to_string()
            };
            has_worked |= is_standby && !self.once;
            let wait = match &trouble {
                ConnectorError::Setup(_) if !has_worked => return Err(trouble),
                ConnectorError::Setup(_) if matches!(self.outline.what(), OutputContent::Permissions { .. }) => {
                    setup_backoff.next_pause().min(CLOSED_PAUSE + cost * CLOSED_PAUSE_FACTOR)
                }
                ConnectorError::Setup(_) => setup_backoff.next_pause().min(SETUP_PAUSE + cost * CLOSED_PAUSE_FACTOR),
                ConnectorError::Held { .. }
                | ConnectorError::Lost(_)
                | ConnectorError::Replaced(_)
                | ConnectorError::Altered(_)
                | ConnectorError::Stuck(_)
                | ConnectorError::Later(_) => backoff.next_pause(),
            };
            listener(ConnectorEvent::Trouble(message));
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Renews a standby's health from the target's position, since a lock does not show that anybody writes. Returns the line
    /// for the log.
    async fn check_as_standby(&self, metrics: &Metrics) -> String {
        let cause = match reached(self.outline.name(), &self.to).await {
            Ok(position) => {
                if let Some(current_at) = position.and_then(|position| Instant::now().checked_sub(position.age?)) {
                    metrics.is_current(current_at);
                }
                STALLED.to_owned()
            }
            Err(error) => format!("the position cannot be read: {error}"),
        };
        metrics.health().begin(Duty::Write, Some(cause));
        let trouble = metrics.health().assess().trouble;
        if trouble.is_empty() { STANDBY.to_owned() } else { format!("{STANDBY}; {trouble}") }
    }

    async fn attempt<S: StoreApi>(
        &self,
        store: &S,
        run: &OutputRun<'_>,
        last_commit: &LastCommit,
    ) -> Result<(), ConnectorError> {
        let name = self.outline.name();
        let changes = match (self.outline.what(), &self.to) {
            (OutputContent::Changes(changes), _) => changes,
            (OutputContent::Permissions { questions, max_rows }, OutputTarget::Postgres(address)) => {
                let permissions = Permissions { questions, max_rows: *max_rows, max_silence: self.max_silence };
                return write_to_database(address, name, last_commit, run, |locked| {
                    permissions::follow(store, locked, permissions, run)
                })
                .await;
            }
            (OutputContent::Permissions { .. }, OutputTarget::Hook { .. } | OutputTarget::Lines(_)) => {
                return Err(ConnectorError::Setup(
                    "permissions become tables; name a database: postgresql://…".to_owned(),
                ));
            }
        };
        if !changes.sql().is_empty() && !matches!(self.to, OutputTarget::Postgres(_)) {
            return Err(ConnectorError::Setup("statements are for a database; name one: postgresql://…".to_owned()));
        }
        match &self.to {
            OutputTarget::Postgres(address) => {
                let kinds = if changes.statements.is_empty() {
                    SubjectKinds::new()
                } else {
                    changes.subject_kinds(&store.schema().await?).map_err(ConnectorError::Setup)?
                };
                let write = |locked| async move {
                    let mut rows = PostgresRows::new(locked, changes, kinds)?;
                    follow(store, changes, &mut rows, run).await?;
                    rows.leave().await;
                    Ok(())
                };
                write_to_database(address, name, last_commit, run, write).await?;
            }
            OutputTarget::Hook { url, proxy, secret, position } => {
                let proxy = proxy.as_ref();
                let settings = changes.settings();
                let opening = WebhookOptions { name, url, proxy, secret, position, show: self.show, settings };
                follow(store, changes, &mut Webhook::open(opening, run.metrics)?, run).await?;
            }
            OutputTarget::Lines(file) => {
                follow(store, changes, &mut JsonLinesFile::open(file, self.show, changes.settings())?, run).await?;
            }
        }
        Ok(())
    }
}

/// Locks the schema of the output `name`, and runs `write` for as long as `address` leads to the server with that lock.
async fn write_to_database<F: Future<Output = Result<(), ConnectorError>>>(
    address: &Address,
    name: &str,
    last_commit: &LastCommit,
    run: &OutputRun<'_>,
    write: impl FnOnce(PositionTable) -> F,
) -> Result<(), ConnectorError> {
    let locked = PositionTable::lock(address, name, last_commit.clone()).await?;
    let (session, free_connections) = (locked.session(), locked.free_connections());
    tokio::select! {
        ended = write(locked) => ended,
        moved = session.lost(address, free_connections, run.metrics.health(), run.listener) => Err(moved),
    }
}

/// Returns when the time limit after `stop` has passed.
async fn shutdown_deadline(stop: &CancellationToken) {
    stop.cancelled().await;
    tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
}

/// The position of the output `name` in the target; `None` if it never wrote anything.
pub async fn reached(name: &str, to: &OutputTarget) -> Result<Option<OutputPosition>, ConnectorError> {
    match to {
        OutputTarget::Postgres(address) => Ok(postgres::reached(address, name).await?),
        OutputTarget::Hook { position, .. } => Webhook::read_position(position),
        OutputTarget::Lines(file) => JsonLinesFile::read_position(file),
    }
}

/// The log index in a zookie; 0 if the zookie is invalid.
pub fn index_of(zookie: &str) -> u64 {
    change_stream::index(zookie).index()
}

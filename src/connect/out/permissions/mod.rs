//! The output that materializes permissions as tables in the user's PostgreSQL, so that an application can filter its
//! own rows by a join.
//!
//! The relationships behind the permissions are kept in memory, as in an edge (Quorate's sidecar). At the start, and
//! when the schema changes, all rows are computed and compared with the tables; after that, only the rows that a change
//! can affect.
//! Each transaction in the database brings the tables to the state of one index of the log. During a rollout, the tables have
//! the rows of both schema versions, and list what both allow.
//!
//! Invariant: an attempt that ends with an error *closes* the tables (makes the SQL functions that read them fail),
//! unless the cluster is only unavailable, or another process has taken over. Applications then get an error in place
//! of grants that may be revoked, until a later attempt has compared all rows.

mod deadlines;
mod refresh;
mod rows;
mod sets;
mod subject_check;
mod subject_evaluation;
mod table_plan;
mod tables;
mod terms;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_convert::{to_stored_tuple, to_suspension_update};
use quorate_core::model::{
    Language, ObjectRef, Revision, SchemaVersionId, SuspendedSubjects, SuspensionUpdateKind, TimestampMs, TupleKey,
    millis,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::{Question, Schema};
use quorate_edge::{PartialReplica, PartialReplicaState};
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{FollowScope, PointQuestion};
pub use table_plan::{TableKind, TablePlan};
pub use tables::function_name;
pub use terms::Term;

use self::deadlines::Deadlines;
use self::refresh::{RefreshScope, work};
use self::rows::RowBatch;
use self::table_plan::TablePlans;
use self::tables::{Tables, validate_names};
use super::change_stream::{LagMeter, OutputRun, POLL_INTERVAL, index};
use crate::cluster_api::{ChangeStreamError, MessageStream as _, StoreApi};
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::postgres::{OutputPosition, PositionTable, PostgresError};

/// The most changed relationships collected before their rows are computed.
const MAX_PENDING_CHANGES: usize = 5_000;
/// The pauses before the first attempt to continue with the state in memory, and before further ones.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often, at least, the output learns that it is current within its maximum silence.
const POLLS_PER_MAX_SILENCE: u32 = 5;
/// The settings stored with the position.
pub(super) const SETTINGS: &str = "permissions";

#[derive(Debug, Clone, Copy)]
pub(super) struct Permissions<'p> {
    pub(super) questions: &'p [Question],
    pub(super) max_rows: u64,
    pub(super) max_silence: Option<Duration>,
}

impl Permissions<'_> {
    fn lag_meter(&self) -> LagMeter {
        LagMeter::new(self.max_silence.map_or(POLL_INTERVAL, |limit| POLL_INTERVAL.min(limit / POLLS_PER_MAX_SILENCE)))
    }
}

/// Why a permission cannot be a table. The message names the permission, and says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TablePlanError(String);

pub fn plan_tables(schema: &Schema, questions: &[Question]) -> Result<Vec<TablePlan>, TablePlanError> {
    let table_plans = TablePlans::new(schema, questions).map_err(TablePlanError)?.all;
    validate_names(&table_plans).map_err(TablePlanError)?;
    Ok(table_plans)
}

/// Why the tables cannot be updated.
enum RefreshError {
    /// A call or the stream to the cluster failed; the state in memory is still valid.
    Stream(ConnectorError),
    /// The output has received something that it cannot bring into the tables.
    Other(ConnectorError),
}

impl From<ConnectorError> for RefreshError {
    fn from(trouble: ConnectorError) -> Self {
        Self::Other(trouble)
    }
}

impl From<ChangeStreamError> for RefreshError {
    fn from(ended: ChangeStreamError) -> Self {
        Self::Stream(ended.into())
    }
}

/// Changes that were received and are not in the tables yet.
#[derive(Default)]
struct UnappliedChanges {
    touched: BTreeSet<TupleKey>,
    /// The relationships that will expire. The cluster removes them only later, and no row says that a ban ends.
    expiring: BTreeMap<TupleKey, TimestampMs>,
    /// The subjects that were suspended or resumed.
    subjects: BTreeSet<ObjectRef>,
    /// Whether a stream has sent all suspensions again. A node of another version may list other spellings of their ids.
    has_repeated_suspensions: bool,
    /// The suspensions that the tables have.
    written_suspensions: Option<SuspendedSubjects>,
    /// Whether all rows must be compared with the tables.
    is_whole: bool,
    /// Whether the relationships in memory are being replaced.
    is_loading: bool,
    /// The index of the entry that wrote the current schema.
    schema: Option<u64>,
    /// The version of a rollout that the tables have rows for, and whether they also have those of the active version.
    written_rollout: Option<(SchemaVersionId, bool)>,
    /// The language of the schema, which says what ids may look like.
    language: Option<Language>,
}

impl UnappliedChanges {
    fn note(&mut self, message: &Message) -> Result<(), ConnectorError> {
        match message {
            Message::Following(following) => self.is_loading = !following.continues,
            Message::Schema(schema) => {
                self.language = Language::ALL.into_iter().find(|language| language.name() == schema.language);
                self.is_loading |= schema.reloads;
                if schema.reloads {
                    self.expiring.clear();
                }
                let is_new = self.schema.replace(schema.written_at) != Some(schema.written_at);
                let is_new = if Mutant::TablesIgnoreSchemaChanges.is_on() { false } else { is_new };
                self.is_whole |= is_new;
            }
            Message::Relationships(page) => {
                for relationship in page.relationships.iter().filter(|it| it.optional_expires_at.is_some()) {
                    self.note_expiration(relationship.clone())?;
                }
            }
            Message::Loaded(_) => self.is_whole |= std::mem::take(&mut self.is_loading),
            Message::Changes(changes) => {
                for update in &changes.updates {
                    let key = self.note_expiration(update.relationship.clone().unwrap_or_default())?;
                    self.touched.insert(key);
                }
            }
            Message::Suspensions(suspensions) => {
                let update = to_suspension_update(suspensions).map_err(|error| ConnectorError::Setup(error.message))?;
                self.has_repeated_suspensions |= update.kind == SuspensionUpdateKind::LastPage;
                if update.kind == SuspensionUpdateKind::Change {
                    self.subjects.extend(update.subjects.into_iter().map(|(subject, _)| subject));
                }
            }
            // The store is deleted, or the state in memory is not part of the cluster's history.
            Message::Fenced(fenced) if fenced.discard => return Err(ConnectorError::Later(fenced.reason.clone())),
            Message::Progress(_)
            | Message::Modes(_)
            | Message::Floors(_)
            | Message::Registered(_)
            | Message::Granted(_)
            | Message::Fenced(_) => {}
        }
        Ok(())
    }

    /// Takes the subjects whose rows must be written, so that the tables have the suspensions `current`.
    fn take_subjects(&mut self, current: &SuspendedSubjects) -> BTreeSet<ObjectRef> {
        let written = self.written_suspensions.replace(current.clone());
        if std::mem::take(&mut self.has_repeated_suspensions)
            && let Some(written) = written
        {
            let differs = |subject: &&ObjectRef| written.status(subject).is_some() != current.status(subject).is_some();
            self.subjects.extend(written.subjects().chain(current.subjects()).filter(differs).cloned());
        }
        std::mem::take(&mut self.subjects)
    }

    /// Records when a relationship expires, if it does. Returns its key.
    fn note_expiration(&mut self, relationship: Relationship) -> Result<TupleKey, ConnectorError> {
        let tuple = to_stored_tuple(relationship).map_err(|error| ConnectorError::Setup(error.message))?;
        match tuple.qualifiers.expires_at {
            Some(expires_at) => self.expiring.insert(tuple.key.clone(), expires_at),
            None => self.expiring.remove(&tuple.key),
        };
        Ok(tuple.key)
    }

    /// Counts the relationships that have expired by `now` as changed.
    fn expire(&mut self, now: TimestampMs) {
        self.touched.extend(self.expiring.extract_if(.., |_, expires_at| *expires_at <= now).map(|(key, _)| key));
    }
}

struct TableUpdater<'f, S> {
    store: &'f S,
    run: &'f OutputRun<'f>,
    permissions: Permissions<'f>,
    position_table: PositionTable,
    held: PartialReplica,
    heard: UnappliedChanges,
    tables: Option<(Arc<[TablePlans]>, Tables)>,
    lag: LagMeter,
    /// The deadlines that the database has.
    deadlines: Option<Deadlines>,
    /// The state that the tables have, or will have with the next commit; `None` until the current stream has sent one.
    state: Option<Arc<PartialReplicaState>>,
}

/// Keeps the tables up to date with the cluster, until `run.stop`.
pub(super) async fn follow<S: StoreApi>(
    store: &S,
    position_table: PositionTable,
    permissions: Permissions<'_>,
    run: &OutputRun<'_>,
) -> Result<(), ConnectorError> {
    run.metrics.is_active();
    position_table.require_settings(|settings| settings == SETTINGS)?;
    let held = PartialReplica::default();
    let heard = UnappliedChanges::default();
    let lag = permissions.lag_meter();
    let mut updater = TableUpdater {
        store,
        run,
        permissions,
        position_table,
        held,
        heard,
        tables: None,
        lag,
        deadlines: None,
        state: None,
    };
    let ended = match updater.follow_streams().await {
        Ok(()) => Ok(()),
        Err(RefreshError::Stream(outage @ ConnectorError::Later(_))) => Err(outage),
        Err(RefreshError::Other(held @ ConnectorError::Held { .. })) => Err(held),
        Err(RefreshError::Stream(error) | RefreshError::Other(error)) => Err(updater.fail_closed(error).await),
    };
    updater.position_table.release().await;
    ended
}

impl<S: StoreApi> TableUpdater<'_, S> {
    /// Follows one stream after another, for as long as they can continue from the state in memory.
    async fn follow_streams(&mut self) -> Result<(), RefreshError> {
        let newest = if self.run.once { Some(self.store.newest().await) } else { None };
        let until = newest.transpose().map_err(ChangeStreamError::Failed)?.as_deref().map(index);
        let mut stream = self.store.follow(self.scope()).await?;
        // One such error may come from a connection that broke. A second one in the same state will not pass by itself.
        let mut refused_at = None;
        loop {
            let error = match self.listen(&mut stream, until).await {
                Err(RefreshError::Stream(error)) => error,
                ended => return ended,
            };
            let at = self.held.reached().map(|held| held.index);
            if matches!(error, ConnectorError::Setup(_)) && refused_at.replace(at) == Some(at) {
                return Err(RefreshError::Stream(error));
            }
            (self.run.listener)(ConnectorEvent::Trouble(error.to_string()));
            self.run.metrics.failures.inc();
            match self.reopen_stream().await? {
                Some(next) => stream = next,
                None => return Ok(()),
            }
        }
    }

    /// Closes the tables because of `error`. Returns the error that ends the attempt.
    async fn fail_closed(&mut self, error: ConnectorError) -> ConnectorError {
        if Mutant::TablesStayOpen.is_on() {
            return error;
        }
        match self.position_table.close_functions(&error.to_string()).await {
            Ok(false) => error,
            Ok(true) => {
                const CLOSED: &str =
                    "the permission tables are closed: their functions fail until all rows are compared";
                (self.run.listener)(ConnectorEvent::Trouble(CLOSED.to_owned()));
                error
            }
            Err(PostgresError::Superseded) => ConnectorError::target_locked(),
            Err(failure) => {
                let message = format!("{error}; the permission tables could not be closed, and still grant: {failure}");
                if failure.is_transient() { ConnectorError::Later(message) } else { ConnectorError::Setup(message) }
            }
        }
    }

    fn scope(&self) -> FollowScope {
        let question = |question: &Question| PointQuestion {
            resource_type: question.definition.to_string(),
            permission: question.member.as_ref().map(ToString::to_string).unwrap_or_default(),
        };
        let questions = self.permissions.questions.iter().map(question).collect();
        FollowScope { questions, held: self.held.reached(), knows_suspensions: true, knows_additions: false }
    }

    /// Reopens the stream at any node, keeping the state in memory; `None` if it was stopped.
    async fn reopen_stream(&mut self) -> Result<Option<S::Scope>, ChangeStreamError> {
        self.lag = self.permissions.lag_meter();
        self.state = None;
        let mut pause = FIRST_RETRY_PAUSE;
        loop {
            tokio::select! {
                () = self.run.stop.cancelled() => return Ok(None),
                () = tokio::time::sleep(std::mem::replace(&mut pause, RETRY_PAUSE)) => {}
            }
            match self.store.follow(self.scope()).await {
                Ok(stream) => return Ok(Some(stream)),
                Err(ChangeStreamError::Failed(error)) if error.is_transient => {}
                Err(ended) => return Err(ended),
            }
        }
    }

    async fn listen(&mut self, stream: &mut S::Scope, until: Option<Revision>) -> Result<(), RefreshError> {
        loop {
            let mut is_due = false;
            tokio::select! {
                biased;
                () = self.run.stop.cancelled() => return Ok(()),
                () = self.lag.tick() => {
                    let at = self.state.as_ref().map(|state| state.zookie().revision).unwrap_or_default();
                    self.lag.poll_newest_state(self.store, at).await.map_err(RefreshError::Stream)?;
                    is_due = true;
                }
                message = stream.next() => self.receive(message?)?,
            }
            // Messages that are already available are included.
            while self.heard.touched.len() + self.heard.subjects.len() < MAX_PENDING_CHANGES {
                let Ok(message) = tokio::time::timeout(Duration::ZERO, stream.next()).await else { break };
                self.receive(message?)?;
            }
            if self.heard.is_loading {
                self.state = None;
            } else if let Some(state) = self.held.state() {
                self.lag.reach(state.zookie().revision);
                self.state = Some(Arc::new(state));
            }
            // Without knowing up to when the state is current, nobody can tell which bans have ended.
            let Some((state, current)) = self.state.clone().zip(self.lag.current()) else { continue };
            let zookie = state.zookie();
            let at = zookie.revision;
            let now = TimestampMs(state.now().0.saturating_sub(millis(current.elapsed())));
            if self.deadlines.as_ref().is_none_or(|written| written.current != current) {
                self.heard.expire(now);
            }
            is_due |= self.write(Arc::clone(&state), now).await?;
            is_due |= self.write_deadlines(&state, current).await?;
            let is_done = until.is_some_and(|until| until <= at);
            if is_due || is_done {
                let since = Instant::now();
                let age = self.lag.age();
                // No process continues from this position: each begins by comparing all rows.
                let reached = OutputPosition {
                    zookie: zookie.encode(),
                    history_hash: String::new(),
                    settings: SETTINGS.to_owned(),
                    age,
                };
                self.position_table.commit(reached).await?;
                self.lag.settled(since, at, self.run.metrics);
            }
            if is_done {
                return Ok(());
            }
        }
    }

    fn receive(&mut self, message: Message) -> Result<(), ConnectorError> {
        self.lag.note_message();
        self.heard.note(&message)?;
        self.held.take(message).map_err(|error| ConnectorError::Later(error.to_string()))
    }

    /// Writes when the functions must begin to fail; returns false if that has not changed.
    async fn write_deadlines(&mut self, state: &PartialReplicaState, current: Instant) -> Result<bool, ConnectorError> {
        let Some((versions, _)) = &self.tables else { return Ok(false) };
        let function = |table_plan: &TablePlan| {
            let refusal = state.refusal(&table_plan.definition, &table_plan.member);
            (function_name(table_plan), refusal.map(|(from, error)| (from, error.message)))
        };
        let functions = versions[0].all.iter().map(function).collect();
        let max_silence = self.permissions.max_silence;
        let deadlines = Deadlines { current, max_silence, versions: versions.len(), functions };
        if self.deadlines.as_ref() == Some(&deadlines) {
            return Ok(false);
        }
        deadlines.write(&mut self.position_table).await?;
        self.deadlines = Some(deadlines);
        Ok(true)
    }

    /// Writes the changes of `state`, which is current up to `now`, that the tables lack; returns false if there are none.
    async fn write(&mut self, state: Arc<PartialReplicaState>, now: TimestampMs) -> Result<bool, ConnectorError> {
        let rollout = state.rollout().map(|rollout| (rollout.version, rollout.divides_checks()));
        self.heard.is_whole |= std::mem::replace(&mut self.heard.written_rollout, rollout) != rollout;
        let is_whole = std::mem::take(&mut self.heard.is_whole) || self.tables.is_none();
        let touched = std::mem::take(&mut self.heard.touched);
        let subjects = self.heard.take_subjects(state.suspended());
        if is_whole {
            (self.run.listener)(ConnectorEvent::Note("all rows are computed and compared".to_owned()));
            self.run.metrics.snapshots.inc();
            let Permissions { questions, max_rows, .. } = self.permissions;
            let versions = state.plans().into_iter().map(|plan| TablePlans::new(plan.schema(), questions));
            let versions: Arc<[TablePlans]> = versions.collect::<Result<_, _>>().map_err(ConnectorError::Setup)?;
            validate_names(&versions[0].all).map_err(ConnectorError::Setup)?;
            let language = self.heard.language.unwrap_or(Language::Spicedb);
            let tables = Tables::make(&mut self.position_table, &versions, max_rows, language).await?;
            (self.tables, self.deadlines) = (Some((versions, tables)), None);
        } else if touched.is_empty() && subjects.is_empty() {
            return Ok(false);
        }
        let Some((versions, tables)) = &mut self.tables else { return Ok(false) };
        let wanted = if is_whole { RefreshScope::All } else { RefreshScope::Touched(touched, subjects) };
        const NO_THREAD: &str = "no thread could be started to compute the rows";
        let parts = work(state, Arc::clone(versions), now, wanted);
        let mut parts = parts.map_err(|error| ConnectorError::Later(format!("{NO_THREAD}: {error}")))?;
        let mut is_done = false;
        while let Some(part) = parts.recv().await {
            let part = part.map_err(|error| ConnectorError::Setup(error.message))?;
            is_done = matches!(part, RowBatch::Done);
            self.run.metrics.changes.inc_by(tables.write(&mut self.position_table, &part).await? as u64);
        }
        if !is_done {
            return Err(ConnectorError::Later("the rows were not computed completely".to_owned()));
        }
        tables.finish(&mut self.position_table).await?;
        Ok(true)
    }
}

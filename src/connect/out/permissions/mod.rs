//! Who may do what, as tables in the user's PostgreSQL, so that a query filters a page of rows by a join.
//!
//! The relationships behind the permissions are kept in memory, as in an edge. At the start, and when the schema
//! changes, all rows are computed and compared with the tables; after that, only the rows that a change can affect.
//! Each transaction in the database brings the tables to the state of one index of the log.

mod refresh;
mod rows;
mod sets;
mod subject_evaluation;
mod table_plan;
mod tables;
mod terms;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_convert::{to_stored_tuple, to_suspension_update};
use quorate_core::model::{ObjectRef, Revision, SuspensionUpdateKind, TupleKey};
use quorate_core::schema::{Question, Schema};
use quorate_edge::{PartialReplica, PartialReplicaState};
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{FollowScope, PointQuestion};
pub use table_plan::{TableKind, TablePlan};
pub use tables::function_name;
pub use terms::Term;

use self::refresh::{RefreshScope, work};
use self::rows::RowBatch;
use self::table_plan::TablePlans;
use self::tables::{Tables, validate_names};
use super::change_stream::{LagMeter, OutputRun, index};
use crate::cluster_api::{ChangeStreamError, MessageStream as _, StoreApi};
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::postgres::{Address, OutputPosition, PositionTable};

/// The most changed relationships collected before their rows are computed.
const MAX_PENDING_CHANGES: usize = 5_000;
/// The pause between two attempts to continue with the state in memory.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The settings stored with the position.
pub(super) const SETTINGS: &str = "permissions";

/// The content of the tables.
#[derive(Debug, Clone, Copy)]
pub(super) struct Permissions<'p> {
    pub(super) name: &'p str,
    pub(super) questions: &'p [Question],
    pub(super) max_rows: u64,
}

/// Why a permission cannot be a table. The message names the permission, and says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TablePlanError(String);

/// Plans the tables for `questions`.
pub fn plan_tables(schema: &Schema, questions: &[Question]) -> Result<Vec<TablePlan>, TablePlanError> {
    let table_plans = TablePlans::new(schema, questions).map_err(TablePlanError)?.all;
    validate_names(&table_plans).map_err(TablePlanError)?;
    Ok(table_plans)
}

/// Why the tables cannot be updated.
enum RefreshError {
    /// The stream from the cluster failed; the state in memory is still valid.
    Stream(ConnectorError),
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
    /// The subjects that were suspended or resumed.
    subjects: BTreeSet<ObjectRef>,
    /// Whether all rows must be compared with the tables.
    is_whole: bool,
    /// Whether the relationships in memory are being replaced.
    is_loading: bool,
    /// The index of the entry that wrote the current schema.
    schema: Option<u64>,
}

impl UnappliedChanges {
    fn note(&mut self, message: &Message) -> Result<(), ConnectorError> {
        match message {
            Message::Following(following) => self.is_loading = !following.continues,
            Message::Schema(schema) => {
                self.is_loading |= schema.reloads;
                self.is_whole |= self.schema.replace(schema.written_at) != Some(schema.written_at);
            }
            Message::Loaded(_) => self.is_whole |= std::mem::take(&mut self.is_loading),
            Message::Changes(changes) => {
                for update in &changes.updates {
                    let tuple = to_stored_tuple(update.relationship.clone().unwrap_or_default());
                    self.touched.insert(tuple.map_err(|error| ConnectorError::Setup(error.message))?.key);
                }
            }
            Message::Suspensions(suspensions) => {
                let update = to_suspension_update(suspensions).map_err(|error| ConnectorError::Setup(error.message))?;
                // A stream that continues repeats pages of suspensions that are already known.
                if update.kind == SuspensionUpdateKind::Change {
                    self.subjects.extend(update.subjects.into_iter().map(|(subject, _)| subject));
                }
            }
            Message::Relationships(_)
            | Message::Progress(_)
            | Message::Modes(_)
            | Message::Floors(_)
            | Message::Registered(_)
            | Message::Granted(_)
            | Message::Fenced(_) => {}
        }
        Ok(())
    }
}

struct TableUpdater<'f, S> {
    store: &'f S,
    run: &'f OutputRun<'f>,
    permissions: Permissions<'f>,
    position_table: PositionTable,
    held: PartialReplica,
    heard: UnappliedChanges,
    tables: Option<(Arc<TablePlans>, Tables)>,
    lag: LagMeter,
    /// The state that the tables have, or will have with the next commit.
    at: Option<(Revision, String)>,
}

/// Keeps the tables up to date with the cluster, until `run.stop`.
pub(super) async fn follow<S: StoreApi>(
    store: &S,
    address: &Address,
    permissions: Permissions<'_>,
    run: &OutputRun<'_>,
) -> Result<(), ConnectorError> {
    let until = if run.once { Some(index(&store.newest().await?)) } else { None };
    let position_table = PositionTable::lock(address, permissions.name).await?;
    position_table.is_for(|settings| settings == SETTINGS)?;
    let held = PartialReplica::default();
    let heard = UnappliedChanges::default();
    let lag = LagMeter::new();
    let mut follower =
        TableUpdater { store, run, permissions, position_table, held, heard, tables: None, lag, at: None };
    let mut stream = store.follow(follower.scope()).await?;
    loop {
        match follower.listen(&mut stream, until).await {
            Ok(()) => {
                follower.position_table.release().await;
                return Ok(());
            }
            Err(RefreshError::Stream(trouble)) if follower.tables.is_some() => {
                (run.listener)(ConnectorEvent::Trouble(trouble.to_string()));
                run.metrics.failures.inc();
                match follower.reopen_stream().await? {
                    Some(next) => stream = next,
                    None => return Ok(()),
                }
            }
            Err(RefreshError::Stream(trouble) | RefreshError::Other(trouble)) => return Err(trouble),
        }
    }
}

impl<S: StoreApi> TableUpdater<'_, S> {
    fn scope(&self) -> FollowScope {
        let question = |question: &Question| PointQuestion {
            resource_type: question.definition.to_string(),
            permission: question.member.as_ref().map(ToString::to_string).unwrap_or_default(),
        };
        let questions = self.permissions.questions.iter().map(question).collect();
        FollowScope { questions, held: self.held.reached(), knows_suspensions: true }
    }

    /// Reopens the stream at any node, keeping the state in memory; `None` if it was stopped.
    async fn reopen_stream(&mut self) -> Result<Option<S::Scope>, ConnectorError> {
        self.lag = LagMeter::new();
        loop {
            match self.store.follow(self.scope()).await {
                Ok(stream) => return Ok(Some(stream)),
                Err(ChangeStreamError::Failed(error)) if error.is_transient => {}
                Err(ended) => return Err(ended.into()),
            }
            tokio::select! {
                () = self.run.stop.cancelled() => return Ok(None),
                () = tokio::time::sleep(RETRY_PAUSE) => {}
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
                    let at = self.at.as_ref().map(|(at, _)| *at).unwrap_or_default();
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
            let state = if self.heard.is_loading { None } else { self.held.state() };
            if let Some(state) = state {
                let zookie = state.zookie();
                self.at = Some((zookie.revision, zookie.encode()));
                self.lag.reach(zookie.revision);
                is_due |= self.write(state).await?;
            }
            let Some((at, zookie)) = self.at.clone().filter(|_| self.tables.is_some()) else { continue };
            let is_done = until.is_some_and(|until| until <= at);
            if is_due || is_done {
                let since = Instant::now();
                let age = self.lag.age();
                // No process continues from this position: each begins by comparing all rows.
                let reached =
                    OutputPosition { zookie, history_hash: String::new(), settings: SETTINGS.to_owned(), age };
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

    /// Writes the changes of `state` that the tables lack; returns false if there are none.
    async fn write(&mut self, state: PartialReplicaState) -> Result<bool, ConnectorError> {
        let is_whole = std::mem::take(&mut self.heard.is_whole) || self.tables.is_none();
        let touched = std::mem::take(&mut self.heard.touched);
        let subjects = std::mem::take(&mut self.heard.subjects);
        if is_whole {
            (self.run.listener)(ConnectorEvent::Note("all rows are computed and compared".to_owned()));
            self.run.metrics.snapshots.inc();
            let Permissions { questions, max_rows, .. } = self.permissions;
            let table_plans = TablePlans::new(state.plan().schema(), questions).map_err(ConnectorError::Setup)?;
            validate_names(&table_plans.all).map_err(ConnectorError::Setup)?;
            let tables = Tables::make(&mut self.position_table, &table_plans.all, max_rows).await?;
            self.tables = Some((Arc::new(table_plans), tables));
        } else if touched.is_empty() && subjects.is_empty() {
            return Ok(false);
        }
        let Some((table_plans, tables)) = &mut self.tables else { return Ok(false) };
        let wanted = if is_whole { RefreshScope::All } else { RefreshScope::Touched(touched, subjects) };
        const NO_THREAD: &str = "no thread could be started to compute the rows";
        let parts = work(Arc::new(state), Arc::clone(table_plans), wanted);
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

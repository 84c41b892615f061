//! The service for sources, used by connectors and operators. A *source* is a database, topic or file whose rows a
//! connector turns into relationships; a row *gives* those relationships.
//!
//! Read in this order: `lease` (which connector may send rows), `ingest` (incoming rows), `row_validation` and `marks`
//! (which relationships the schema lets a row give), `reconcile` (rows that the source no longer has), `retry` (rows
//! that wait or failed), `tombstones` (deleted rows),
//! `wait` (checks that must see a commit), `silence` (a bound on the delay), `jobs` (changes that take
//! several entries), `rows` and this file
//! (listing stored rows and sources).

mod ingest;
mod jobs;
mod lease;
mod marks;
mod reconcile;
mod removal;
mod retry;
mod row_log;
mod row_validation;
mod rows;
mod silence;
#[cfg(test)]
mod tests;
mod tombstones;
mod wait;

use std::sync::Arc;

use futures::future::BoxFuture;
pub use ingest::IngestResult;
pub use jobs::JobMark;
pub use lease::{OpenRequest, OpenResult, SourceRegistration};
pub(crate) use marks::unmarked_value;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Error, ErrorCode, SilenceLimit, SourceName, StoreId, TypeRelation};
use quorate_state_machine::{
    ChangeRefusal, ChangeSource, JobPart, ProposalResult, SilenceChoice, SourceChange, SourceRefusal, SourceReport,
};
pub use quorate_state_machine::{
    Ingest, Phase, ReconcileReason, Row, RowChange, RowState, RowUpdate, SourceBound, SourceCounts, SourceHealth,
    SourceLeaseToken, SourceProgress, SourceState, SourceSummary,
};
pub(crate) use reconcile::may_have_strays;
pub use reconcile::{SweepAnswer, SweepRequest};
pub use removal::RemovalProgress;
pub use retry::RetryResult;
pub use row_validation::{RowRemainder, RowRemainders};
pub use rows::{ReadRows, RowPage};
pub use wait::WaitForSource;

use self::row_log::EntryRows;
use self::tombstones::Cleanups;
use crate::backend::{Backend, proposal_result};
use crate::{Call, JobService, JobStatus};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedSource {
    pub name: SourceName,
    pub state: SourceState,
    /// Whether a connector holds it now.
    pub is_held: bool,
    pub silence_limit: Option<SilenceLimit>,
    /// Who has decided on that limit.
    pub silence_choice: SilenceChoice,
    /// Whether that limit is exceeded now.
    pub is_unavailable: bool,
    /// Its job, while that is being staged or published.
    pub job: Option<JobStatus>,
    /// The first state that includes its position.
    pub zookie: Zookie,
}

/// The outcome of a change to a source, unless it was refused because of the schema.
type SourceChangeResult = (Result<SourceReport, SourceRefusal>, ProposalResult<ChangeSource>);

fn unknown(source: &SourceName) -> Error {
    Error::new(ErrorCode::UnknownSource, format!("there is no source {source}; register it first"))
        .with("source", source)
}

/// The error for a relation that the source does not own.
fn not_owned(source: &SourceName, relation: &TypeRelation) -> Error {
    let message =
        format!("nothing was changed: the source {source} does not own {relation}; register it with this relation");
    Error::new(ErrorCode::InvalidArgument, message).with("source", source).with("relation", relation)
}

/// The error for a refusal which shows that the caller and this node disagree on the state of the source.
fn unexpected(source: &SourceName, refusal: &SourceRefusal) -> Error {
    if let SourceRefusal::UnfinishedJob { job } = refusal {
        return crate::jobs::unfinished(*job);
    }
    Error::new(
        ErrorCode::Conflict,
        format!("the source {source} was changed at the same time ({refusal:?}); try again"),
    )
}

/// Registers sources, and stores and reconciles their rows.
pub struct SourceService {
    jobs: JobService,
    backend: Arc<Backend>,
    cleanups: Arc<Cleanups>,
}

impl SourceService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { jobs: JobService::new(backend), backend: Arc::clone(backend), cleanups: Arc::default() }
    }

    /// Finds a source in a state that satisfies `requirement`.
    async fn find_source(
        &self,
        call: Call,
        requirement: Requirement,
        source: &SourceName,
    ) -> Result<SourceState, Error> {
        self.backend.read_context(call, requirement).await?;
        let views = Arc::clone(self.backend.views()?);
        let name = source.clone();
        let find = move || Ok(quorate_state_machine::find_source(views.key_values(), call.store, &name)?);
        let found = self.backend.pool.run(call.deadline, find).await?;
        if requirement == Requirement::FullyConsistent {
            self.backend.await_stable_state(call.deadline).await?;
        }
        found.ok_or_else(|| unknown(source))
    }

    /// Makes a change to a source that no schema validates.
    async fn change_source(
        &self,
        call: Call,
        source: &SourceName,
        change: SourceChange,
    ) -> Result<SourceChangeResult, Error> {
        self.change_in_job(call, source, change, None).await
    }

    /// The same for a change that is part of the source's job.
    async fn change_in_job(
        &self,
        call: Call,
        source: &SourceName,
        change: SourceChange,
        part: Option<JobPart>,
    ) -> Result<SourceChangeResult, Error> {
        let mut rows = EntryRows::from_change(&change);
        self.read_rows_before(call, source, rows.as_mut()).await;
        let change = ChangeSource { store: call.store, source: source.clone(), change };
        let applied = self.backend.propose(call, jobs::source_command(change, part)).await?;
        EntryRows::note_outcome(&mut rows, &applied.outcome);
        let done = proposal_result::<ChangeSource>(applied)?;
        self.note_rows(call, source, rows.filter(|_| done.outcome.is_ok()), done.revision).await;
        let outcome = match done.outcome.clone() {
            Ok(report) => Ok(report),
            Err(ChangeRefusal::Source(SourceRefusal::Unknown)) => return Err(unknown(source)),
            Err(ChangeRefusal::Source(refusal)) => Err(refusal),
            Err(ChangeRefusal::SchemaChanged { .. }) => {
                const MESSAGE: &str = "nothing was changed: the schema changed at the same time; try again";
                return Err(Error::new(ErrorCode::Conflict, MESSAGE));
            }
        };
        Ok((outcome, done))
    }

    /// The first state that includes the change.
    fn changed(&self, store: StoreId, done: &ProposalResult<ChangeSource>) -> Result<Zookie, Error> {
        Ok(self.backend.receipt(store, done.revision, done.repeated)?.zookie)
    }

    /// The sources of the store, or one of them.
    pub fn list_sources(
        &self,
        call: Call,
        only: Option<SourceName>,
    ) -> BoxFuture<'_, Result<Vec<ListedSource>, Error>> {
        Box::pin(async move {
            self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let views = Arc::clone(self.backend.views()?);
            let list = move || Ok(quorate_state_machine::sources(views.key_values(), call.store)?);
            let mut found = self.backend.pool.run(call.deadline, list).await?;
            self.backend.await_stable_state(call.deadline).await?;
            if let Some(only) = only {
                found.retain(|(name, _)| *name == only);
                if found.is_empty() {
                    return Err(unknown(&only));
                }
            }
            let now = self.backend.views()?.now();
            let latest = self.backend.views()?.time_bounds().latest;
            let mut listed = Vec::new();
            for (name, state) in found {
                let silence_choice = self.silence_choice(call, &name, state.number).await?;
                let is_held = state.is_held(now);
                let zookie = self.backend.zookie(call.store, state.stored_at)?;
                let silence_limit = self.silence_limit(call.store, &name);
                let is_unavailable = silence_limit.as_ref().is_some_and(|limit| limit.is_exceeded(latest));
                listed.push(ListedSource {
                    job: self.jobs.of_source(call.store, &name)?,
                    name,
                    state,
                    is_held,
                    silence_limit,
                    silence_choice,
                    is_unavailable,
                    zookie,
                });
            }
            Ok(listed)
        })
    }
}

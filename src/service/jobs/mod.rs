//! The service for *jobs*: changes to tuples that take several log entries. No query allows what neither the state before a job nor
//! the state after it allows.
//!
//! This file has the calls of a client's job; those of a source's job are in `sources`. `plan` chooses the next step of a
//! publication, and `publisher` is the leader's task that proposes the steps.

mod plan;
mod publisher;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use foldhash::{HashSet, HashSetExt as _};
use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{
    Effect, Error, ErrorCode, JobGate, Language, Revision, SourceName, StoreId, TimestampMs, TupleFilter, TupleUpdate,
    TypeRelation, UpdateKind, limits,
};
use quorate_core::schema::JobOrder;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{
    ChangeJob, EarlyRevocations, FeatureLevel, Job, JobChange, JobPart, JobRefusal, JobState, Refusal, StageUpdates,
    StoreJobs,
};

use crate::backend::{Backend, is_lack_of_space};
use crate::tuples::validation;
use crate::{Call, TupleService, WriteTuples};

/// How long a call waits for a publication.
const WAIT: Duration = Duration::from_secs(2);
/// How often changes are validated at most, if the schema keeps changing meanwhile.
const ATTEMPTS: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobPhase {
    Staging,
    Publishing,
    Published,
    Discarded,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobStatus {
    pub id: u64,
    pub phase: JobPhase,
    /// The source whose rows it changes.
    pub source: Option<SourceName>,
    /// The net changes that are not published yet.
    pub staged: u64,
    /// The changes that are written.
    pub published: u64,
    /// Whether dependent queries fail now.
    pub fails_queries: bool,
    /// The first state with all of it, once it is published. After a call that writes at once: the state with its updates.
    pub zookie: Option<Zookie>,
    /// A state with nothing of it.
    pub zookie_before: Zookie,
    pub began_at: TimestampMs,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobList {
    pub open: Vec<JobStatus>,
    /// The gates that history still has.
    pub gates: Vec<JobGate>,
}

/// One call of a client's job.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StageChanges {
    pub job: u64,
    /// The number of the job's earlier calls that succeeded.
    pub sequence: u64,
    pub updates: Vec<TupleUpdate>,
    /// Whether changes that can only take access away are written at once.
    pub revoke_early: bool,
    pub ends: bool,
    /// In a store with models: when each update was made in another system. Empty, or one for each update.
    pub written_at: Vec<Option<TimestampMs>>,
    /// In a store with models: whether the latest model need not accept the updates.
    pub any_model: bool,
    /// Whether the updates are written at once. Such a call has no sequence number.
    pub write_now: bool,
}

/// Stages and publishes jobs.
#[derive(Clone)]
pub struct JobService {
    backend: Arc<Backend>,
}

impl JobService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend) }
    }

    /// Begins a job, whose writes get this metadata: a JSON object, or empty. A job that will read and delete the matches of
    /// filters names them here.
    pub fn begin(
        &self,
        call: Call,
        metadata_json: String,
        filters: Vec<TupleFilter>,
    ) -> BoxFuture<'_, Result<JobStatus, Error>> {
        Box::pin(async move {
            if filters.len() > Job::DELETION_FILTERS {
                let (count, limit) = (filters.len(), Job::DELETION_FILTERS);
                let message = format!("the job has {count} deletion_filters; send at most {limit}");
                return Err(Error::new(ErrorCode::InvalidArgument, message));
            }
            validation::check_metadata(&metadata_json)?;
            let object = || serde_json::from_str::<serde_json::Map<String, serde_json::Value>>(&metadata_json);
            if !metadata_json.is_empty() && object().is_err() {
                return Err(Error::new(ErrorCode::InvalidArgument, "metadata_json is not a JSON object"));
            }
            let begin = if filters.is_empty() {
                JobChange::Begin { metadata_json }
            } else {
                JobChange::BeginDeletion { metadata_json, filters }
            };
            let (at, refusal) = self.propose(call, begin).await?;
            refusal.map_or_else(|| self.status(call.store, at.index()), |refusal| Err(refused(0, refusal)))
        })
    }

    /// Stages changes, all or none. A call that ends the job waits briefly for its publication.
    pub fn stage(&self, call: Call, request: StageChanges) -> BoxFuture<'_, Result<JobStatus, Error>> {
        Box::pin(async move {
            check_shape(call.language, &request)?;
            let StageChanges { job, sequence, updates, revoke_early, ends, written_at, any_model, write_now } = request;
            let write = Arc::new(WriteTuples { updates, ..WriteTuples::default() });
            let mut requirement = Requirement::MinimizeLatency;
            for _ in 0..ATTEMPTS {
                let (schema_revision, updates) = if any_model || write.updates.is_empty() {
                    (None, write.updates.clone())
                } else {
                    TupleService::new(&self.backend).validate_staged(call, requirement, &write).await?
                };
                let mut early = None;
                if revoke_early && !updates.is_empty() {
                    let keys = updates.iter().map(|update| &update.tuple.key);
                    let relations = keys.map(|key| TypeRelation {
                        object_type: key.resource.object_type.clone(),
                        relation: key.relation.clone(),
                    });
                    let relations: BTreeSet<TypeRelation> = relations.collect();
                    early = Some(self.early_revocations(call, relations, false).await?);
                }
                let part = JobPart { continues: !ends, early };
                let times = written_at.clone();
                let stage = StageUpdates { job, sequence, schema_revision, updates, times, part, write_now };
                let refusal = match self.propose(call, JobChange::Stage(stage)).await {
                    Ok((_, None)) if self.status(call.store, job)?.phase == JobPhase::Discarded => {
                        return Err(unknown(job));
                    }
                    Ok((at, None)) if write_now && !ends => {
                        let zookie = Some(self.backend.zookie(call.store, at)?);
                        return Ok(JobStatus { zookie, ..self.status(call.store, job)? });
                    }
                    Ok((_, refusal)) => refusal,
                    Err(error) if write_now || !is_lack_of_space(&error) => return Err(error),
                    // An earlier attempt may have used up the space. After a refusal, the client would give this number to its
                    // next changes, which would then count as a repetition.
                    Err(error) => {
                        self.backend.read_context(call, Requirement::FullyConsistent).await?;
                        if self.jobs(call.store)?.find(job).is_none_or(|job| job.calls <= sequence) {
                            return Err(error);
                        }
                        None
                    }
                };
                match refusal {
                    None if ends => return self.finished_status(call, job).await,
                    None => return self.status(call.store, job),
                    Some(Refusal::SchemaChanged { .. }) => requirement = Requirement::FullyConsistent,
                    Some(refusal) => return Err(refused(job, refusal)),
                }
            }
            Err(Error::new(ErrorCode::Conflict, "nothing was staged: the schema kept changing; try again"))
        })
    }

    /// The status of a job once it is finished, or else after a short time.
    pub fn wait(&self, call: Call, job: u64) -> BoxFuture<'_, Result<JobStatus, Error>> {
        Box::pin(async move {
            self.require_level(call).await?;
            self.backend.read_context(call, Requirement::FullyConsistent).await?;
            self.finished_status(call, job).await
        })
    }

    /// Discards a job, unless it has ended.
    pub fn abandon(&self, call: Call, job: u64) -> BoxFuture<'_, Result<JobStatus, Error>> {
        Box::pin(async move {
            let (_, refusal) = self.propose(call, JobChange::Abandon { job }).await?;
            refusal.map_or_else(|| self.status(call.store, job), |refusal| Err(refused(job, refusal)))
        })
    }

    /// The open jobs of the store, and the gates in its history.
    pub fn list(&self, call: Call) -> BoxFuture<'_, Result<JobList, Error>> {
        Box::pin(async move {
            self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let jobs = self.jobs(call.store)?;
            let open = jobs.open().map(|job| self.status_of(call.store, &jobs, job)).collect::<Result<_, Error>>()?;
            Ok(JobList { open, gates: jobs.gates.clone() })
        })
    }

    /// Whether the cluster stages jobs, as far as this node has applied.
    pub fn is_available(&self) -> bool {
        self.backend.views().is_ok_and(|views| views.level() >= FeatureLevel::STAGED_JOBS)
    }

    /// The open job of a source, as far as this node has applied.
    pub fn of_source(&self, store: StoreId, source: &SourceName) -> Result<Option<JobStatus>, Error> {
        let Some(jobs) = self.backend.views()?.jobs(store)? else { return Ok(None) };
        jobs.of_source(source).map(|job| self.status_of(store, &jobs, job)).transpose()
    }

    /// Waits briefly while the job of a source is being published, in a state that includes the entry at `after`. Returns the
    /// job if it is still open.
    pub(crate) async fn await_source(
        &self,
        call: Call,
        source: &SourceName,
        after: Revision,
    ) -> Result<Option<JobStatus>, Error> {
        self.backend.views()?.view(call.store, Requirement::AtLeastAsFresh(after), call.deadline).await?;
        if let Some(job) = self.of_source(call.store, source)?.filter(|job| job.phase == JobPhase::Publishing) {
            self.await_end(call, job.id).await?;
        }
        self.of_source(call.store, source)
    }

    /// The changes among those of `relations` that can only take access away, under all schemas in use.
    pub(crate) async fn early_revocations(
        &self,
        call: Call,
        relations: BTreeSet<TypeRelation>,
        is_beside: bool,
    ) -> Result<EarlyRevocations, Error> {
        let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
        let classify = move || {
            let versions = read_context.versions_in_use()?;
            let order = JobOrder::of(versions.iter().map(|ready| ready.schema()));
            let (mut bans, grants): (BTreeSet<_>, _) = relations.into_iter().partition(|it| order.may_restrict(it));
            bans.retain(|it| {
                let member = (it.object_type.clone(), it.relation.clone());
                order.only_restricts(it) && (is_beside || !order.is_read_for_anybody(&member))
            });
            let schema_revision = read_context.validation_revision(read_context.view.metadata().schema_revision()?);
            Ok(EarlyRevocations { schema_revision, grants, bans, is_beside })
        };
        self.backend.pool.run(call.deadline, classify).await
    }

    async fn require_level(&self, call: Call) -> Result<(), Error> {
        self.backend.require_level(call.deadline, FeatureLevel::STAGED_JOBS, "jobs need").await
    }

    /// Proposes a change, and waits until this node has applied it. Returns its index, and why it was refused.
    async fn propose(&self, call: Call, change: JobChange) -> Result<(Revision, Option<Refusal>), Error> {
        self.require_level(call).await?;
        let applied = self.backend.propose(call, ChangeJob { store: call.store, change }.into()).await?;
        self.backend.read_context(call, Requirement::AtLeastAsFresh(applied.revision)).await?;
        Ok((applied.revision, applied.outcome.refusal().cloned()))
    }

    async fn finished_status(&self, call: Call, job: u64) -> Result<JobStatus, Error> {
        self.await_end(call, job).await?;
        let status = self.status(call.store, job)?;
        if let Some(zookie) = status.zookie {
            self.backend.receipt(call.store, zookie.revision, false)?;
        }
        Ok(status)
    }

    /// Waits briefly while a job is open. Where no leader's task publishes jobs, as in a server for tests, the caller does.
    async fn await_end(&self, call: Call, id: u64) -> Result<(), Error> {
        let until = monotonic() + WAIT.min(call.deadline.saturating_duration_since(monotonic()) / 2);
        let changes = self.backend.changes()?;
        loop {
            let applied = self.backend.read_context(call, Requirement::MinimizeLatency).await?.view.revision();
            let Some(job) = self.jobs(call.store)?.find(id).filter(|job| job.is_open()).cloned() else {
                return self.backend.await_stable_state(call.deadline).await;
            };
            if monotonic() >= until {
                return Ok(());
            }
            if job.is_publishing() && !self.backend.has_publisher.load(Ordering::Relaxed) {
                Box::pin(self.advance(call.store, job)).await?;
            } else if let Ok(waited) = tokio::time::timeout_at(until.into(), changes.applied_after(applied)).await {
                waited?;
            }
        }
    }

    fn jobs(&self, store: StoreId) -> Result<Arc<StoreJobs>, Error> {
        Ok(self.backend.views()?.jobs(store)?.unwrap_or_default())
    }

    fn status(&self, store: StoreId, id: u64) -> Result<JobStatus, Error> {
        let jobs = self.jobs(store)?;
        self.status_of(store, &jobs, jobs.find(id).ok_or_else(|| unknown(id))?)
    }

    fn status_of(&self, store: StoreId, jobs: &StoreJobs, job: &Job) -> Result<JobStatus, Error> {
        let (phase, zookie) = match job.state {
            JobState::Staging => (JobPhase::Staging, None),
            JobState::Publishing(_) => (JobPhase::Publishing, None),
            JobState::Published(at) => (JobPhase::Published, Some(self.backend.zookie(store, at)?)),
            JobState::Discarded => (JobPhase::Discarded, None),
        };
        Ok(JobStatus {
            id: job.id,
            phase,
            source: job.source.clone(),
            staged: if job.is_open() { job.changes } else { 0 },
            published: job.published,
            fails_queries: jobs.is_gated(job.id),
            zookie,
            zookie_before: self.backend.zookie(store, Revision::new(job.id.saturating_sub(1)))?,
            began_at: job.began_at,
        })
    }
}

fn unknown(job: u64) -> Error {
    let message = format!(
        "there is no job {job} of this key: it was abandoned, had no call for 5 minutes, lost a relation to a \
         source, contradicted another job, or ended over 10 minutes ago; begin another job"
    );
    Error::new(ErrorCode::UnknownJob, message)
}

/// The error of a command that must wait until a job is finished.
pub(crate) fn unfinished(job: u64) -> Error {
    let message =
        format!("nothing was changed: the job {job} is still being staged or published; see `quorate cluster status`");
    Error::new(ErrorCode::Unavailable, message).with_effect(Effect::None)
}

fn refused(job: u64, refusal: Refusal) -> Error {
    let (code, why) = match refusal {
        Refusal::AlreadyExists { key } => return validation::already_exists(&key),
        Refusal::OwnedBySource { relation, source } => return validation::owned(&relation, &source),
        Refusal::Job(JobRefusal::Unknown) => return unknown(job),
        Refusal::Job(JobRefusal::Unfinished { job }) => return unfinished(job),
        Refusal::Job(JobRefusal::OutOfOrder { expected }) => {
            (ErrorCode::InvalidArgument, format!("the job {job} has ended, or expects the sequence number {expected}"))
        }
        Refusal::Job(JobRefusal::TooMany { limit }) => {
            (ErrorCode::ResourceExhausted, format!("the store has {limit} unfinished jobs; try again later"))
        }
        Refusal::Job(JobRefusal::TooManyRelations { limit }) => {
            (ErrorCode::InvalidArgument, format!("the job {job} has over {limit} kinds of relationships; split it"))
        }
        other => (ErrorCode::Conflict, format!("the store was changed at the same time ({other:?}); try again")),
    };
    Error::new(code, format!("nothing was staged: {why}")).with_effect(Effect::None)
}

/// Checks everything that needs no state.
fn check_shape(
    language: Language,
    StageChanges { updates, written_at, any_model, .. }: &StageChanges,
) -> Result<(), Error> {
    let invalid = |message: String| Err(Error::new(ErrorCode::InvalidArgument, message));
    if language != Language::Openfga && (*any_model || !written_at.is_empty()) {
        return invalid("any_model and written_at need a store with OpenFGA's models".to_owned());
    }
    if !written_at.is_empty() && written_at.len() != updates.len() {
        return invalid(format!("written_at has {} times for {} updates", written_at.len(), updates.len()));
    }
    let bytes: usize = updates.iter().map(|update| update.tuple.text_bytes()).sum();
    let (max_count, max_bytes) =
        (limits::IMPORT_ENTRY_TUPLES, limits::IMPORT_ENTRY_BYTES + limits::RELATIONSHIP_CONTEXT_BYTES);
    // An import closes its batch with the relationship that reaches the limit.
    let last = updates.last().map_or(0, |update| update.tuple.text_bytes());
    if updates.len() > max_count || bytes - last > max_bytes {
        let count = updates.len();
        let message =
            format!("the call has {count} updates with {bytes} bytes; send at most {max_count} with {max_bytes}");
        return Err(Error::new(ErrorCode::TooManyUpdates, message));
    }
    if updates
        .iter()
        .filter_map(|it| it.tuple.qualifiers.caveat.as_ref())
        .any(|it| *any_model && it.context_json.len() > limits::RELATIONSHIP_CONTEXT_BYTES)
    {
        return invalid(format!("a relationship has a context of over {} bytes", limits::RELATIONSHIP_CONTEXT_BYTES));
    }
    let mut seen = HashSet::with_capacity(updates.len());
    match updates.iter().find(|update| !seen.insert(&update.tuple.key)) {
        None => Ok(()),
        Some(TupleUpdate { kind: UpdateKind::Create, tuple }) => Err(validation::already_exists(&tuple.key)),
        Some(TupleUpdate { tuple, .. }) => {
            let message = format!("the call has more than one update of `{}`; leave one out", tuple.key);
            Err(Error::new(ErrorCode::DuplicateUpdate, message).with("relationship", &tuple.key))
        }
    }
}

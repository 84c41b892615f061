//! Imports a stream of new tuples, however long, with CREATE semantics.
//!
//! The tuples that fit into one log entry are written atomically. A longer stream becomes several entries, since a
//! single one would block all other writes, and memory, for as long as the client sends. If a relation of the store restricts,
//! these entries are staged as a job, and a stream that fails writes nothing. Otherwise each is written at once: if one is refused,
//! those before it stay, and the error has the number of their tuples.
//!
//! An entry is refused for lack of space only if it can only grant access. The import then goes on, since later entries
//! may have bans, and fails at its end.

use std::hash::BuildHasher as _;
use std::time::{Duration, Instant};

use foldhash::HashSet;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Effect, Error, ErrorCode, Revision, Tuple, TupleUpdate, TypeRelation, UpdateKind, limits};
use quorate_core::schema::JobOrder;
use quorate_runtime::clock::monotonic;
use quorate_runtime::sharing::Client;
use quorate_state_machine::FeatureLevel;
use tokio::time::timeout;

use super::write::WriteTuples;
use super::{TupleService, validation};
use crate::Call;
use crate::backend::is_lack_of_space;
use crate::jobs::{JobPhase, JobService, JobStatus, StageChanges};

/// An import ends if its client sends nothing for this long.
const SENDER_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest time without a call to the job of a slow stream. With [`SENDER_TIMEOUT`], that is well before the job is discarded.
const KEEP_ALIVE: Duration = Duration::from_millis(limits::JOB_IDLE_MS / 5);
/// How often a call of the job is made at most, if the cluster is slow or elects a leader.
const STEP_ATTEMPTS: usize = 5;
/// A batch with more tuples will probably fill an entry, so it gets that room at once, and is not copied again as it grows.
const LONG_IMPORT_TUPLES: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImportAnswer {
    pub count: u64,
    /// The state that has all of them.
    pub zookie: Zookie,
}

/// Tuples that wait to become one entry.
#[derive(Default)]
struct ImportBatch {
    updates: Vec<TupleUpdate>,
    /// The hashes of their keys, which take a twelfth of the memory of the keys.
    hashes: HashSet<u64>,
    bytes: usize,
}

impl ImportBatch {
    /// Adds a tuple. One that the portion already has counts as existing, as it would with an entry in between.
    fn add(&mut self, tuple: Tuple) -> Result<(), Error> {
        let hash = self.hashes.hasher().hash_one(&tuple.key);
        if !self.hashes.insert(hash) && self.updates.iter().any(|update| update.tuple.key == tuple.key) {
            return Err(validation::already_exists(&tuple.key));
        }
        if self.updates.len() == LONG_IMPORT_TUPLES {
            self.updates.reserve_exact(limits::IMPORT_ENTRY_TUPLES - LONG_IMPORT_TUPLES);
        }
        self.bytes += tuple.text_bytes();
        self.updates.push(TupleUpdate { kind: UpdateKind::Create, tuple });
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.updates.len() >= limits::job_entry_changes() || self.bytes >= limits::IMPORT_ENTRY_BYTES
    }
}

/// How far an import has come.
#[derive(Default)]
struct ImportProgress {
    /// The tuples that are stored, from the beginning of the stream and without a gap.
    loaded: u64,
    /// The refusal of the first entry that was skipped.
    skipped: Option<Error>,
    /// The tuples that were stored after that.
    loaded_later: u64,
    /// The first and the last entry that was stored.
    written: Option<(Zookie, Zookie)>,
    /// Whether the stream has exceeded one entry, which decides if there is a job.
    is_long: bool,
    /// The job, until it ends. Meanwhile the counts are of staged tuples.
    job: Option<ImportJob>,
}

struct ImportJob {
    id: u64,
    sequence: u64,
    last_call: Instant,
}

impl TupleService {
    /// Creates the tuples of `batches`.
    ///
    /// The deadline of `call` is for the whole import; one entry has at most the time of one request.
    pub fn import_tuples<'a>(
        &'a self,
        call: Call,
        batches: impl Stream<Item = Result<Vec<Tuple>, Error>> + Send + 'a,
    ) -> BoxFuture<'a, Result<ImportAnswer, Error>> {
        self.import_tuples_boxed(call, batches.boxed())
    }

    fn import_tuples_boxed<'a>(
        &'a self,
        call: Call,
        batches: BoxStream<'a, Result<Vec<Tuple>, Error>>,
    ) -> BoxFuture<'a, Result<ImportAnswer, Error>> {
        Box::pin(async move {
            const BUSY: &str = "nothing was imported: this node has too many imports in progress; try again later";
            let _permit = self
                .imports
                .try_claim(&Client::current(), 1)
                .ok_or_else(|| Error::new(ErrorCode::ResourceExhausted, BUSY).with_effect(Effect::None))?;
            let mut progress = ImportProgress::default();
            let ended = self.import_all(call, batches, &mut progress).await;
            let ended = match progress.job.take() {
                Some(job) => self.end_job(call, job, ended, &mut progress).await,
                None => ended,
            };
            if let Some(error) = ended.err().or(progress.skipped.take()) {
                return Err(partial_import_error(error, &progress));
            }
            let zookie = match progress.written {
                Some((_, last)) => last,
                None => self.write_tuples(self.step_of_import(call), WriteTuples::default()).await?.zookie,
            };
            Ok(ImportAnswer { count: progress.loaded, zookie })
        })
    }

    async fn import_all(
        &self,
        call: Call,
        mut batches: BoxStream<'_, Result<Vec<Tuple>, Error>>,
        progress: &mut ImportProgress,
    ) -> Result<(), Error> {
        const STALLED: &str = "no relationships arrived for too long; send them faster, or end the stream";
        const LATE: &str = "the deadline passed before the stream of relationships ended; use a longer deadline";
        let mut pending = ImportBatch::default();
        loop {
            let wait = SENDER_TIMEOUT.min(call.deadline.saturating_duration_since(monotonic()));
            let batch = timeout(wait, batches.next());
            let late = |_| {
                let message = if wait < SENDER_TIMEOUT { LATE } else { STALLED };
                Error::new(ErrorCode::DeadlineExceeded, message)
            };
            let Some(batch) = batch.await.map_err(late)? else { break };
            for tuple in batch? {
                // A full entry waits for the next tuple: a stream that ends here needs no job, which would triple its cost.
                if pending.is_full() {
                    if !std::mem::replace(&mut progress.is_long, true) {
                        progress.job = self.begin_job(call).await?;
                    }
                    self.create(call, std::mem::take(&mut pending), progress).await?;
                }
                pending.add(tuple)?;
            }
            if let Some(job) = progress.job.as_mut().filter(|job| monotonic() >= job.last_call + KEEP_ALIVE) {
                self.stage(call, job, Vec::new(), false).await?;
            }
        }
        self.create(call, pending, progress).await
    }

    async fn create(&self, call: Call, pending: ImportBatch, progress: &mut ImportProgress) -> Result<(), Error> {
        let count = pending.updates.len() as u64;
        if count == 0 {
            return Ok(());
        }
        let stored = match &mut progress.job {
            Some(job) => self.stage(call, job, pending.updates, false).await.map(|_| None),
            None => {
                let request = WriteTuples { updates: pending.updates, ..WriteTuples::default() };
                self.propose_write(self.step_of_import(call), request).await.map(|receipt| Some(receipt.zookie))
            }
        };
        match stored {
            Ok(zookie) => {
                let loaded = if progress.skipped.is_some() { &mut progress.loaded_later } else { &mut progress.loaded };
                *loaded += count;
                progress.written = zookie.map(|last| (progress.written.map_or(last, |(first, _)| first), last));
            }
            Err(error) if is_lack_of_space(&error) => _ = progress.skipped.get_or_insert(error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Begins a job, unless the order of new tuples does not matter in this store, or the cluster has no jobs yet.
    async fn begin_job(&self, call: Call) -> Result<Option<ImportJob>, Error> {
        let call = self.step_of_import(call);
        let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
        if self.backend.views()?.level() < FeatureLevel::STAGED_JOBS {
            return Ok(None);
        }
        let restricts = move || {
            let versions = read_context.versions_in_use()?;
            let order = JobOrder::of(versions.iter().map(|ready| ready.schema()));
            let mut definitions = versions.iter().flat_map(|ready| ready.schema().definitions.values());
            Ok(definitions.any(|definition| {
                definition.members.iter().filter(|(_, member)| member.written().is_some()).any(|(name, _)| {
                    order.may_restrict(&TypeRelation { object_type: definition.name.clone(), relation: name.clone() })
                })
            }))
        };
        if !self.backend.pool.run(call.deadline, restricts).await? {
            return Ok(None);
        }
        let begun = JobService::new(&self.backend).begin(call, String::new(), Vec::new()).await?;
        Ok(Some(ImportJob { id: begun.id, sequence: 0, last_call: monotonic() }))
    }

    async fn stage(
        &self,
        call: Call,
        job: &mut ImportJob,
        updates: Vec<TupleUpdate>,
        ends: bool,
    ) -> Result<JobStatus, Error> {
        let changes = StageChanges { job: job.id, sequence: job.sequence, updates, ends, ..StageChanges::default() };
        let jobs = JobService::new(&self.backend);
        let status = self.repeat_step(call, |step| jobs.stage(step, changes.clone())).await?;
        (job.sequence, job.last_call) = (job.sequence + 1, monotonic());
        unless_discarded(status)
    }

    /// Makes a call of a job, which may be repeated. A client would have to send its whole stream again.
    async fn repeat_step<'a>(
        &self,
        call: Call,
        step: impl Fn(Call) -> BoxFuture<'a, Result<JobStatus, Error>>,
    ) -> Result<JobStatus, Error> {
        let mut attempts = 1;
        loop {
            match step(self.step_of_import(call)).await {
                Err(error) if is_late(&error) && attempts < STEP_ATTEMPTS && monotonic() < call.deadline => {
                    attempts += 1
                }
                answer => return answer,
            }
        }
    }

    /// Publishes the job of a stream that has ended, and discards that of a stream that has failed.
    async fn end_job(
        &self,
        call: Call,
        mut job: ImportJob,
        streamed: Result<(), Error>,
        progress: &mut ImportProgress,
    ) -> Result<(), Error> {
        let jobs = JobService::new(&self.backend);
        if let Err(mut error) = streamed {
            *progress = ImportProgress::default();
            // The deadline of the import may have passed. If this fails, the job is discarded once it has been idle.
            let deadline = monotonic() + self.backend.limits.request_timeout;
            let _ = jobs.abandon(Call { deadline, ..call }, job.id).await;
            if error.code == ErrorCode::OutcomeUnknown {
                error = Error::new(ErrorCode::Unavailable, "no majority confirmed a part of the stream in time");
            }
            error.message.push_str("; no relationship of the stream was imported, so send all of them again");
            return Err(error.with_effect(Effect::None));
        }
        let published = async {
            let mut status = self.stage(call, &mut job, Vec::new(), true).await?;
            loop {
                if let Some(last) = status.zookie.filter(|_| status.phase == JobPhase::Published) {
                    let before = status.zookie_before;
                    let first = Zookie { revision: Revision::new(before.revision.index() + 1), ..before };
                    return Ok::<_, Error>((first, last));
                }
                if monotonic() >= call.deadline {
                    return Err(Error::new(ErrorCode::DeadlineExceeded, "the deadline has passed"));
                }
                status = unless_discarded(self.repeat_step(call, |step| jobs.wait(step, job.id)).await?)?;
            }
        };
        match published.await {
            Ok(written) => {
                progress.written = (progress.loaded + progress.loaded_later > 0).then_some(written);
                Ok(())
            }
            Err(error) => {
                *progress = ImportProgress::default();
                let message = format!(
                    "the stream has arrived, and the cluster imports all of it or none; read before you send it again: {}",
                    error.message
                );
                Err(Error::new(ErrorCode::OutcomeUnknown, message))
            }
        }
    }

    /// The call for one step of an import, which has at most the time of one request.
    fn step_of_import(&self, call: Call) -> Call {
        Call { deadline: call.deadline.min(monotonic() + self.backend.limits.request_timeout), ..call }
    }
}

fn is_late(error: &Error) -> bool {
    matches!(error.code, ErrorCode::OutcomeUnknown | ErrorCode::DeadlineExceeded | ErrorCode::Unavailable)
}

fn unless_discarded(status: JobStatus) -> Result<JobStatus, Error> {
    match status.phase {
        JobPhase::Discarded => Err(Error::new(ErrorCode::WrongState, "the job of the import was abandoned")),
        JobPhase::Staging | JobPhase::Publishing | JobPhase::Published => Ok(status),
    }
}

/// Adds to `error` how much the import has stored.
fn partial_import_error(mut error: Error, progress: &ImportProgress) -> Error {
    let ImportProgress { loaded, loaded_later, .. } = *progress;
    let existing = error.details.iter().find(|(name, _)| *name == "relationship").map(|(_, key)| key.clone());
    if let (ErrorCode::AlreadyExists, Some(key)) = (error.code, existing) {
        // The advice for a write does not help: an import has no TOUCH.
        error.message = format!(
            "nothing was written: could not CREATE relationship `{key}`, as it already existed, or comes twice; \
             an import only creates, so leave it out"
        );
    }
    let advice = match error.code {
        ErrorCode::OutcomeUnknown => "the next ones may have been imported too, so read before you continue".to_owned(),
        _ if loaded_later > 0 => format!(
            "so were {loaded_later} later ones, in parts that can take access away; continue after the first {loaded}, by \
             writes with TOUCH"
        ),
        _ => "continue after them".to_owned(),
    };
    if let Some((first, last)) = progress.written {
        // What is said of the refused entry is not true of the whole import.
        let claims = ["nothing was written: ", "nothing was changed: "];
        let why = claims.iter().find_map(|claim| error.message.strip_prefix(claim)).unwrap_or(&error.message);
        error.message = format!("{why}; the first {loaded} relationships of the stream were imported: {advice}");
        let before = Zookie { revision: Revision::new(first.revision.index().saturating_sub(1)), ..first };
        error = error.with_effect(Effect::Partial).with("zookie", last.encode()).with("zookie_before", before.encode());
    }
    error.with("relationships_loaded", loaded).with("relationships_written", loaded + loaded_later)
}

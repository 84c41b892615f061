//! The calls of one job. Each of them can be repeated, whatever its outcome was.

use std::pin::pin;
use std::time::Duration;

use indicatif::ProgressBar;
use parking_lot::Mutex;
use prost::Message as _;
use prost_types::Timestamp;
use quorate_core::model::{Backoff, limits};
use quorate_wire::authzed::v1::{RelationshipFilter, RelationshipUpdate};
use quorate_wire::quorate::v1::{
    self as wire, AbandonJobRequest, BeginJobRequest, JobPhase, StageChangesRequest, WaitForJobRequest,
};
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use crate::call_error::CallError;
use crate::connection::{Connection, NodeClient};
use crate::wait_notes::WaitNotes;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// The longest time without a call, well before the cluster discards a job.
const KEEP_ALIVE: Duration = Duration::from_millis(limits::JOB_IDLE_MS / 5);
/// The most bytes of one call. The cluster counts them differently, so this leaves a margin.
const CALL_BYTES: usize = limits::IMPORT_ENTRY_BYTES / 2;
/// How long the cluster gets to discard a job at once. Otherwise it does so when the job has been idle.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(3);

/// Makes a call that can be repeated, and retries it for up to `patience`.
pub(super) async fn repeat<T, F, Answer>(cluster: &Connection, patience: Duration, call: F) -> Result<T, CallError>
where
    F: Fn(NodeClient) -> Answer,
    Answer: Future<Output = Result<Response<T>, Status>>,
{
    let (began, mut backoff, mut notes) = (Instant::now(), BACKOFF, WaitNotes::default());
    loop {
        match cluster.read(&call).await {
            Err(error) if error.is_transient() && began.elapsed() + backoff.peek() <= patience => {
                notes.note(error.to_string());
                tokio::time::sleep(backoff.next_pause()).await;
            }
            answer => return answer,
        }
    }
}

/// Whether the server stages jobs. Other products do not, nor does a cluster below feature level 17.
pub async fn has_jobs(cluster: &Connection, patience: Duration) -> Result<bool, CallError> {
    match repeat(cluster, patience, async |node| node.jobs().wait_for_job(WaitForJobRequest { job: 0 }).await).await {
        Err(error) if matches!(error.code(), Code::Unimplemented | Code::FailedPrecondition) => Ok(false),
        Err(error) if error.is_transient() => Err(error),
        // There is no such job. If the key may have none at all, the first call of a real job says so.
        Ok(_) | Err(_) => Ok(true),
    }
}

/// Whether changes were refused because they only grant, and the disks or their store are full.
pub fn is_lack_of_space(error: &CallError) -> bool {
    matches!(error.detail("limit_of").as_deref(), Some("disk" | "relationships"))
}

/// The states around a published job.
#[derive(Debug, Clone)]
pub struct Published {
    /// A state with nothing of the job.
    pub zookie_before: String,
    /// A state with all of it.
    pub zookie: String,
}

/// A job that the cluster has begun.
#[derive(Clone)]
pub(super) struct OpenJob {
    id: u64,
    sequence: u64,
    last_call: Instant,
    zookie_before: String,
}

/// A job, which begins with its first change. Its calls must not overlap, unless they write at once.
pub struct Job {
    cluster: Connection,
    patience: Duration,
    metadata_json: String,
    revokes_early: bool,
    open: Mutex<Option<OpenJob>>,
}

impl Job {
    /// Each call is retried for up to `patience`.
    pub fn new(cluster: &Connection, patience: Duration) -> Self {
        Self {
            cluster: cluster.clone(),
            patience,
            metadata_json: String::new(),
            revokes_early: false,
            open: Mutex::default(),
        }
    }

    /// With the transaction metadata that watchers get: a JSON object, or empty.
    pub fn with_metadata(self, metadata_json: String) -> Self {
        Self { metadata_json, ..self }
    }

    /// Writes at once what can only take access away. That stays if the job is abandoned.
    pub fn revoking_early(self) -> Self {
        Self { revokes_early: true, ..self }
    }

    pub fn has_begun(&self) -> bool {
        self.open.lock().is_some()
    }

    /// A state with nothing of the job, once it has begun.
    pub fn zookie_before(&self) -> Option<String> {
        self.open.lock().as_ref().map(|open| open.zookie_before.clone())
    }

    /// Stages any number of updates, which must name each relationship once. After a lack of space the rest is still staged,
    /// since it may have bans.
    pub async fn stage(&self, updates: Vec<RelationshipUpdate>) -> Result<(), CallError> {
        self.stage_all(updates.into_iter().map(|update| (update, None)).collect(), false).await
    }

    /// The same for the copies of OpenFGA's tuples, which any model of the store may have accepted, each with its time.
    pub async fn stage_copies(&self, updates: Vec<(RelationshipUpdate, Option<Timestamp>)>) -> Result<(), CallError> {
        self.stage_all(updates, true).await
    }

    async fn stage_all(
        &self,
        updates: Vec<(RelationshipUpdate, Option<Timestamp>)>,
        any_model: bool,
    ) -> Result<(), CallError> {
        let mut rest = updates.into_iter().peekable();
        let mut skipped = Ok(());
        while rest.peek().is_some() {
            let mut request = StageChangesRequest { any_model, revoke_early: self.revokes_early, ..Default::default() };
            let mut bytes = 0;
            while request.updates.len() < limits::job_entry_changes()
                && bytes < CALL_BYTES
                && let Some((update, time)) = rest.next()
            {
                bytes += update.encoded_len();
                request.updates.push(update);
                request.written_at.extend(any_model.then(|| time.unwrap_or_default()));
            }
            match self.send(request).await {
                Ok(_) => {}
                Err(error) if is_lack_of_space(&error) => skipped = skipped.and(Err(error)),
                Err(error) => return Err(error),
            }
        }
        skipped
    }

    /// Writes the updates of one call at once, without those that others have named since the job began. Returns the zookie.
    pub(super) async fn write_now(&self, updates: Vec<RelationshipUpdate>) -> Result<String, CallError> {
        let job = self.begin().await?.id;
        let request = StageChangesRequest { job, updates, write_now: true, ..Default::default() };
        let written =
            repeat(&self.cluster, self.patience, async |node| node.jobs().stage_changes(request.clone()).await);
        let job = unless_discarded(written.await?.job)?;
        if let Some(open) = &mut *self.open.lock() {
            open.last_call = Instant::now();
        }
        Ok(job.zookie)
    }

    /// Keeps the job from being discarded until `work`, which must not end the job, is done.
    pub async fn while_waiting<T>(&self, work: impl Future<Output = T>) -> Result<T, CallError> {
        let mut work = pin!(work);
        loop {
            let due = self.open.lock().as_ref().map_or_else(Instant::now, |open| open.last_call) + KEEP_ALIVE;
            if Instant::now() < due
                && let Ok(done) = tokio::time::timeout_at(due, &mut work).await
            {
                return Ok(done);
            }
            if self.has_begun() {
                self.write_now(Vec::new()).await?;
            }
        }
    }

    /// Ends the job, and waits until the cluster has published it. `None` if nothing was staged.
    pub async fn publish(&self, bar: &ProgressBar) -> Result<Option<Published>, CallError> {
        if !self.has_begun() {
            return Ok(None);
        }
        bar.set_message("publishing the staged changes");
        let mut job = self.send(StageChangesRequest { ends: true, ..Default::default() }).await?;
        while job.phase() != JobPhase::Published {
            bar.set_message(format!(
                "publishing: {} changes written, {} left",
                job.published_changes, job.staged_changes
            ));
            let request = WaitForJobRequest { job: job.id };
            let waited = repeat(&self.cluster, self.patience, async |node| node.jobs().wait_for_job(request).await);
            job = unless_discarded(waited.await?.job)?;
        }
        Ok(Some(Published { zookie_before: job.zookie_before, zookie: job.zookie }))
    }

    /// Discards what is staged. Has no effect on a job that is being published.
    pub async fn abandon(&self) {
        let Some(job) = self.open.lock().as_ref().map(|open| open.id) else { return };
        let call = self.cluster.read(async |node| node.jobs().abandon_job(AbandonJobRequest { job }).await);
        let _ = tokio::time::timeout(ABANDON_TIMEOUT, call).await; // An idle job is discarded anyway.
    }

    async fn send(&self, request: StageChangesRequest) -> Result<wire::Job, CallError> {
        let open = self.begin().await?;
        let request = StageChangesRequest { job: open.id, sequence: open.sequence, ..request };
        let staged =
            repeat(&self.cluster, self.patience, async |node| node.jobs().stage_changes(request.clone()).await);
        let job = unless_discarded(staged.await?.job)?;
        *self.open.lock() = Some(OpenJob { sequence: open.sequence + 1, last_call: Instant::now(), ..open });
        Ok(job)
    }

    /// Begins the job, unless it has begun.
    pub(super) async fn begin(&self) -> Result<OpenJob, CallError> {
        if let Some(open) = self.open.lock().clone() {
            return Ok(open);
        }
        self.begin_anew(&[]).await
    }

    /// Begins a job that deletes the matches of `deletion_filters`, if there are any. An earlier job must be finished; its
    /// `zookie_before` stays.
    pub(super) async fn begin_anew(&self, deletion_filters: &[RelationshipFilter]) -> Result<OpenJob, CallError> {
        let request =
            BeginJobRequest { metadata_json: self.metadata_json.clone(), deletion_filters: deletion_filters.to_vec() };
        let begun = repeat(&self.cluster, self.patience, async |node| node.jobs().begin_job(request.clone()).await);
        let job = unless_discarded(begun.await?.job)?;
        let zookie_before = self.zookie_before().unwrap_or(job.zookie_before);
        let open = OpenJob { id: job.id, sequence: 0, last_call: Instant::now(), zookie_before };
        *self.open.lock() = Some(open.clone());
        Ok(open)
    }
}

fn unless_discarded(job: Option<wire::Job>) -> Result<wire::Job, CallError> {
    const MESSAGE: &str =
        "the cluster has discarded the staged changes, since the job was abandoned or idle for too long";
    job.filter(|job| job.phase() != JobPhase::Discarded)
        .ok_or_else(|| CallError::in_stream(Status::failed_precondition(MESSAGE)))
}

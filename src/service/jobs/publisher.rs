//! The leader's task for jobs: publishes those that have ended, discards those that their clients have abandoned, and removes what
//! finished ones have left. Each job gets one step in turn.
//!
//! Invariant: all progress is in the replicated state, and apply refuses a step that was planned for another version of its job. So
//! any node may propose any step at any time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{Error, Language, Revision, StoreId, TimestampMs, limits};
use quorate_core::schema::JobOrder;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_state_machine::{ChangeJob, Job, JobChange, JobRecords, JobState, JobTable};
use tokio::sync::watch;

use super::JobService;
use super::plan::Planner;
use crate::{Call, Past, StalenessBound, StoreUse, with_author};

/// How long the plan of one step may take: it can read the whole job.
const PLAN_TIME: Duration = Duration::from_secs(600);
/// The pause after a failure, and of a node that sees work but does not lead.
const PAUSE: Duration = Duration::from_millis(100);
/// How often the task looks for jobs that have become overdue.
const IDLE_PAUSE: Duration = Duration::from_secs(10);

impl JobService {
    /// The task, which follows the applied jobs in `table` until the node stops.
    pub fn publisher(&self, mut table: watch::Receiver<Arc<JobTable>>) -> BoxFuture<'static, ()> {
        self.backend.has_publisher.store(true, Ordering::Relaxed);
        let (backend, stopping) = (Arc::downgrade(&self.backend), self.backend.stopping.clone());
        let work = async move {
            let mut has_failed = false;
            loop {
                let jobs = Arc::clone(&table.borrow_and_update());
                let Some(backend) = backend.upgrade() else { return };
                let round = Self { backend }.round(&jobs).await;
                if let Some(error) = round.as_ref().err().filter(|_| !has_failed) {
                    log_warn!(%error, "a step of a job has failed, and is tried again");
                }
                has_failed = round.is_err();
                let pause = round.unwrap_or(PAUSE);
                if let Ok(Err(_)) = tokio::time::timeout(pause, table.changed()).await {
                    return;
                }
            }
        };
        stopping.run_until_cancelled_owned(work).map(drop).boxed()
    }

    /// Gives each job that needs it one step. Returns how long to wait, unless the jobs change.
    async fn round(&self, table: &JobTable) -> Result<Duration, Error> {
        let now = self.backend.views()?.now();
        let mut result = Ok(IDLE_PAUSE);
        for (store, jobs) in table {
            for job in jobs.jobs.iter().filter(|job| needs_step(job, now)) {
                if !self.backend.leads() {
                    return Ok(PAUSE);
                }
                // A job whose step fails must not hold up the others.
                result = result.and(self.advance(*store, job.clone()).await.map(|()| PAUSE));
            }
        }
        result
    }

    /// Plans and proposes the next step of a job.
    pub(super) async fn advance(&self, store: StoreId, job: Job) -> Result<(), Error> {
        // Taken after the job was read: a later change of the schema gives the job another version.
        let read_context = self.backend.read_context(self.own_call(store), Requirement::FullyConsistent).await?;
        let views = Arc::clone(self.backend.views()?);
        let plan = move || {
            let records = JobRecords { key_values: views.key_values(), store, job: job.id };
            let entry_changes = limits::job_entry_changes();
            if let JobState::Publishing(cursor) = &job.state {
                let versions = read_context.versions_in_use()?;
                let order = JobOrder::of(versions.iter().map(|ready| ready.schema()));
                return Ok(JobChange::Publish(
                    Planner { records, order: &order, entry_changes }.step(&job, cursor.clone())?,
                ));
            }
            let (leftovers, last) = if job.has_leftovers() {
                records.leftovers(limits::IMPORT_ENTRY_TUPLES, limits::IMPORT_ENTRY_BYTES)?
            } else {
                (Vec::new(), false)
            };
            Ok(JobChange::Clear { job: job.id, leftovers, last })
        };
        let change = self.backend.pool.run(monotonic() + PLAN_TIME, plan).await?;
        let call = self.own_call(store);
        // A store that has been closed to the job's author meanwhile must still get the rest.
        let applied = with_author(None, self.backend.propose(call, ChangeJob { store, change }.into())).await?;
        self.backend.views()?.view(store, Requirement::AtLeastAsFresh(applied.revision), call.deadline).await.map(drop)
    }

    fn own_call(&self, store: StoreId) -> Call {
        Call {
            store,
            language: Language::Spicedb,
            deadline: monotonic() + self.backend.limits.request_timeout,
            stream_deadline: None,
            staleness: StalenessBound::None,
            is_full: false,
            at_least: Revision::ZERO,
            has_other_cluster: false,
            zookie_version: None,
            version: None,
            past: Past::default(),
            store_use: StoreUse::Administration,
        }
    }
}

fn needs_step(job: &Job, now: TimestampMs) -> bool {
    job.is_publishing() || job.has_leftovers() || job.is_overdue(now)
}

//! Maintains the stored rows of a source (a database, topic or file that a connector reads): retries rows that wait
//! for a schema that accepts them, and hands failed rows back to the connector to resend.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{Error, Revision, RowName, SourceName, limits};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{SourceChange, SourceRefusal};

use super::row_validation::ActiveSchemas;
use super::{JobMark, Row, RowState, SourceCounts, SourceService, SourceState, unexpected};
use crate::Call;

/// How long a connector's call applies waiting rows.
const TURN: Duration = Duration::from_secs(1);

/// The result of trying rows again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetryResult {
    /// Rows that the schema accepts by now.
    pub applied: u64,
    /// Failed rows, which the connector must send again.
    pub handed_back: u64,
}

/// The unapplied rows that are tried again.
#[derive(Debug, Default)]
struct RetryBatch {
    accepted: Vec<RowName>,
    failed: Vec<RowName>,
    /// The schema that validated them.
    revision: Option<Revision>,
    /// Whether all rows that wait for a schema were checked.
    all: bool,
    /// Whether more rows are accepted than fit into one entry.
    has_more: bool,
}

impl SourceService {
    /// Tries rows again: only those with this table and this key, if given.
    pub fn retry_rows(
        &self,
        call: Call,
        source: SourceName,
        table: Option<String>,
        key: Option<String>,
    ) -> BoxFuture<'_, Result<RetryResult, Error>> {
        Box::pin(async move {
            let state = self.find_source(call, Requirement::FullyConsistent, &source).await?;
            let within = move |row: &RowName| {
                table.as_ref().is_none_or(|table| row.table() == table)
                    && key.as_ref().is_none_or(|key| row.key() == key)
            };
            let mut result = RetryResult::default();
            loop {
                let tried = self.scan_unapplied(call, &state, within.clone()).await?;
                // The rows may have been applied just now, and then nothing is proposed.
                self.backend.await_stable_state(call.deadline).await?;
                let (applied, handed_back) = (tried.accepted.len() as u64, tried.failed.len() as u64);
                let Some(revision) = tried.revision.filter(|_| applied + handed_back > 0) else { return Ok(result) };
                let (_, continues) = self.apply_retry(call, &source, revision, tried).await?;
                result =
                    RetryResult { applied: result.applied + applied, handed_back: result.handed_back + handed_back };
                if !continues {
                    return Ok(result);
                }
            }
        })
    }

    /// Applies one entry of a retry, which is a job if it takes several. Returns the counts, and whether another entry must follow.
    async fn apply_retry(
        &self,
        call: Call,
        source: &SourceName,
        schema_revision: Revision,
        RetryBatch { accepted, failed, all, has_more, .. }: RetryBatch,
    ) -> Result<(SourceCounts, bool), Error> {
        let retry = SourceChange::Retry { schema_revision, accepted, all, handed_back: failed };
        let part = self.part_of_job(call, source, if has_more { JobMark::Continues } else { JobMark::None }).await?;
        let (mut outcome, mut done) = self.change_in_job(call, source, retry.clone(), part.clone()).await?;
        if matches!(outcome, Err(SourceRefusal::UnfinishedJob { .. })) {
            self.jobs.await_source(call, source, done.revision).await?;
            (outcome, done) = self.change_in_job(call, source, retry, part).await?;
        }
        let report = outcome.map_err(|refusal| unexpected(source, &refusal))?;
        self.changed(call.store, &done)?;
        self.jobs.await_source(call, source, done.revision).await?;
        Ok((report.counts, has_more && report.rows > 0))
    }

    /// Applies rows that waited for a schema, if the schema is another one than `validated_under`, which validated them
    /// last.
    pub(super) async fn accept_rows(
        &self,
        call: Call,
        source: &SourceName,
        validated_under: Option<Revision>,
    ) -> Result<Option<SourceCounts>, Error> {
        let read_context = self.backend.read_context(call, Requirement::MinimizeLatency).await?;
        let current = self
            .backend
            .pool
            .run(call.deadline, move || Ok(ActiveSchemas::from_read_context(&read_context)?.revision))
            .await?;
        if current == validated_under {
            return Ok(None);
        }
        let state = self.find_source(call, Requirement::FullyConsistent, source).await?;
        let end = monotonic() + TURN;
        loop {
            let tried = self.scan_unapplied(call, &state, |_| true).await?;
            let Some(revision) = tried.revision.filter(|revision| Some(*revision) != state.validated_by) else {
                return Ok(None);
            };
            let (counts, continues) =
                self.apply_retry(call, source, revision, RetryBatch { failed: Vec::new(), ..tried }).await?;
            // The connector must be heard within its lease. Its next call continues the job.
            if !continues || monotonic() >= end {
                return Ok(Some(counts));
            }
        }
    }

    async fn scan_unapplied(
        &self,
        call: Call,
        state: &SourceState,
        within: impl Fn(&RowName) -> bool + Send + 'static,
    ) -> Result<RetryBatch, Error> {
        let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
        let views = Arc::clone(self.backend.views()?);
        let number = state.number;
        let look = move || {
            let schemas = ActiveSchemas::from_read_context(&read_context)?;
            let mut tried = RetryBatch { revision: schemas.revision, all: true, ..RetryBatch::default() };
            let key_values = views.key_values();
            let max_allowed = usize::try_from(limits::PARKED_ROWS + limits::DEAD_ROWS).unwrap_or(usize::MAX);
            let mut relationships = 0;
            for name in quorate_state_machine::unapplied_rows(
                quorate_state_machine::SourceRows { key_values, store: call.store, number },
                None,
                max_allowed,
            )? {
                if !within(&name) {
                    tried.all = false;
                    continue;
                }
                let row = quorate_state_machine::find_row(key_values, call.store, number, &name)?;
                match row.map(|Row { state, .. }| state) {
                    Some(RowState::Unaccepted { tuples, .. })
                        if !tried.has_more && schemas.refuse(&tuples).is_none() =>
                    {
                        if relationships > 0 && relationships + tuples.len() > limits::job_entry_changes() {
                            (tried.all, tried.has_more) = (false, true);
                            continue;
                        }
                        relationships += tuples.len();
                        tried.accepted.push(name);
                    }
                    Some(RowState::Failed { .. }) => tried.failed.push(name),
                    Some(
                        RowState::Unaccepted { .. }
                        | RowState::Applied(_)
                        | RowState::Waits { .. }
                        | RowState::Retried { .. }
                        | RowState::Gone { .. },
                    )
                    | None => {}
                }
            }
            Ok(tried)
        };
        self.backend.pool.run(call.deadline, look).await
    }
}

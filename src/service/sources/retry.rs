//! Maintains the stored rows of a source (a database, topic or file that a connector reads): retries rows that wait
//! for a schema that accepts them, hands failed rows back to the connector to resend, and forgets deleted rows that
//! the source no longer repeats.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Error, Revision, RowName, SourceName, TimestampMs, limits};
use quorate_state_machine::SourceChange;

use super::row_validation::ActiveSchemas;
use super::{Row, RowState, SourceCounts, SourceService, SourceState, unexpected};
use crate::Call;

/// Relationships of waiting rows that one entry applies.
const AT_ONCE: usize = limits::IMPORT_ENTRY_TUPLES;
/// Deleted rows that one entry forgets.
const FORGOTTEN: usize = 2_000;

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
            let tried = self.scan_unapplied(call, &state, within).await?;
            // The rows may have been applied just now, and then nothing is proposed.
            self.backend.await_stable_state(call.deadline).await?;
            let (Some(revision), all) = (tried.revision, tried.all) else { return Ok(RetryResult::default()) };
            let applied = tried.accepted.len() as u64;
            let handed_back = tried.failed.len() as u64;
            if applied + handed_back == 0 {
                return Ok(RetryResult::default());
            }
            let retry = SourceChange::Retry {
                schema_revision: revision,
                accepted: tried.accepted,
                all,
                handed_back: tried.failed,
            };
            let (outcome, done) = self.change_source(call, &source, retry).await?;
            outcome.map_err(|refusal| unexpected(&source, &refusal))?;
            let _: Zookie = self.changed(call.store, &done)?;
            Ok(RetryResult { applied, handed_back })
        })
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
        let tried = self.scan_unapplied(call, &state, |_| true).await?;
        let Some(revision) = tried.revision.filter(|revision| Some(*revision) != state.validated_by) else {
            return Ok(None);
        };
        let retry = SourceChange::Retry {
            schema_revision: revision,
            accepted: tried.accepted,
            all: tried.all,
            handed_back: Vec::new(),
        };
        let (outcome, _) = self.change_source(call, source, retry).await?;
        Ok(outcome.ok().map(|report| report.counts))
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
                    Some(RowState::Unaccepted { tuples, .. }) if relationships + tuples.len() > AT_ONCE => {
                        tried.all = false;
                    }
                    Some(RowState::Unaccepted { tuples, .. }) if schemas.refuse(&tuples).is_none() => {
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

    /// Forgets the versions of deleted rows, if the source repeats nothing older.
    pub(super) async fn forget_deleted(&self, call: Call, source: &SourceName) -> Result<(), Error> {
        let views = Arc::clone(self.backend.views()?);
        let name = source.clone();
        let find = move || {
            let Some(state) = quorate_state_machine::find_source(views.key_values(), call.store, &name)? else {
                return Ok(Vec::new());
            };
            let source_rows = quorate_state_machine::SourceRows {
                key_values: views.key_values(),
                store: call.store,
                number: state.number,
            };
            // The oldest deletions come first: if one may be repeated, later ones may be, too.
            for name in quorate_state_machine::tombstones(source_rows, TimestampMs(u64::MAX), 1)? {
                let row = quorate_state_machine::find_row(views.key_values(), call.store, state.number, &name)?;
                if row.is_some_and(|row| !state.is_settled(&row)) {
                    return Ok(Vec::new());
                }
            }
            Ok(quorate_state_machine::tombstones(source_rows, TimestampMs(u64::MAX), FORGOTTEN)?)
        };
        let rows = self.backend.pool.run(call.deadline, find).await?;
        if !rows.is_empty() {
            let (outcome, _) = self.change_source(call, source, SourceChange::Forget { rows }).await?;
            outcome.map_err(|refusal| unexpected(source, &refusal))?;
        }
        Ok(())
    }
}

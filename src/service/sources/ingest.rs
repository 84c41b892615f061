//! Rows of a source: validated by the schema here, and by their stored state where the log is applied.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::{HashSet, HashSetExt as _};
use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Error, ErrorCode, Revision, Tuple, TupleKey, limits};
use quorate_raft::{ChangeRefusal, Ingest, ProposalResult, ReconcileReason, SourceBound, SourceRefusal, SourceReport};
use quorate_runtime::telemetry::METRICS;

use super::row_log::EntryRows;
use super::{RowChange, RowUpdate, SourceCounts, SourceLeaseToken, SourceService, not_owned, unexpected, unknown};
use crate::Call;
use crate::backend::{ReadContext, proposal_result};
use crate::schema_cache::ReadySchema;

/// How often rows are validated at most, if the schema keeps changing meanwhile.
const ATTEMPTS: usize = 5;

/// The result of sending rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IngestResult {
    /// They are stored.
    Stored {
        /// The first state that includes them.
        zookie: Zookie,
        /// Whether they were stored before.
        repeated: bool,
        /// Rows that were stored in a newer version already.
        outdated: u64,
        /// The counts of the source now.
        counts: SourceCounts,
    },
    /// Another position is stored.
    Elsewhere(Vec<u8>),
    /// Another connector holds the source.
    Lost(SourceLeaseToken),
    /// The source would have too many of something.
    Full {
        /// The kind of items.
        what: SourceBound,
        /// The limit.
        limit: u64,
    },
    /// The source must be reconciled first.
    ReconcileDue(BTreeSet<ReconcileReason>),
}

impl SourceService {
    /// Stores rows with the relationships that they give, once, however often they are sent. Whether the schema accepts
    /// them is determined here.
    pub fn ingest(&self, call: Call, ingest: Ingest) -> BoxFuture<'_, Result<IngestResult, Error>> {
        Box::pin(async move {
            let sent = ingest.changes.len() as u64;
            let ingested = self.store_rows(call, ingest).await?;
            METRICS.sources.count(match &ingested {
                IngestResult::Stored { repeated: false, outdated, .. } => {
                    METRICS.sources.rows.inc_by(sent - outdated);
                    METRICS.sources.outdated.inc_by(*outdated);
                    "stored"
                }
                IngestResult::Stored { .. } => "repeated",
                IngestResult::Elsewhere(_) => "elsewhere",
                IngestResult::Lost(_) => "lost",
                IngestResult::Full { .. } => "full",
                IngestResult::ReconcileDue(_) => "unreconciled",
            });
            Ok(ingested)
        })
    }

    /// Does the same as `ingest`, without counting it in the metrics.
    pub(super) async fn store_rows(&self, call: Call, mut ingest: Ingest) -> Result<IngestResult, Error> {
        self.require_sources(call).await?;
        check_shape(&mut ingest)?;
        let mut rows = EntryRows::from_ingest(&ingest);
        self.read_rows_before(call, &ingest.source, rows.as_mut()).await;
        let mut requirement = Requirement::MinimizeLatency;
        for _ in 0..ATTEMPTS {
            (ingest.changes, ingest.schema_revision) = self.validate_rows(call, requirement, ingest.changes).await?;
            let done = proposal_result::<Ingest>(self.backend.propose(call, ingest.clone().into()).await?)?;
            match &done.outcome {
                Err(ChangeRefusal::SchemaChanged { current }) => {
                    requirement = current.map_or(Requirement::FullyConsistent, Requirement::AtLeastAsFresh);
                }
                Err(ChangeRefusal::Source(refusal)) => {
                    // The first attempt, whose answer was lost, may have no line that says what it changed.
                    if let SourceRefusal::Elsewhere { position, stored_at } = refusal {
                        self.note_rows(call, &ingest.source, rows.filter(|_| *position == ingest.to), *stored_at).await;
                    }
                    return self.refused(call, &ingest, refusal).await;
                }
                Ok(report) => {
                    self.note_rows(call, &ingest.source, rows, done.revision).await;
                    return self.stored(call, &ingest, &done, report).await;
                }
            }
        }
        const MESSAGE: &str = "nothing was stored: the schema kept changing; try again";
        Err(Error::new(ErrorCode::Conflict, MESSAGE))
    }

    /// Marks the rows that the schema does not accept, and returns the revision by which apply knows that schema.
    async fn validate_rows(
        &self,
        call: Call,
        requirement: Requirement,
        changes: Vec<RowChange>,
    ) -> Result<(Vec<RowChange>, Option<Revision>), Error> {
        let brings = |change: &RowChange| matches!(change.state, RowUpdate::Gives(_) | RowUpdate::Unaccepted { .. });
        if !changes.iter().any(brings) {
            return Ok((changes, None));
        }
        let read_context = self.backend.read_context(call, requirement).await?;
        let validate = move || {
            let schemas = ActiveSchemas::from_read_context(&read_context)?;
            let validated = |mut change: RowChange| {
                change.state = schemas.validate(change.state);
                change
            };
            Ok((changes.into_iter().map(validated).collect(), schemas.revision))
        };
        self.backend.pool.run(call.deadline, validate).await
    }

    async fn stored(
        &self,
        call: Call,
        ingest: &Ingest,
        done: &ProposalResult<Ingest>,
        report: &SourceReport,
    ) -> Result<IngestResult, Error> {
        let zookie = self.backend.receipt(call.store, done.revision, done.repeated)?.zookie;
        let counts = self.maintain(call, ingest, report).await.unwrap_or(report.counts);
        Ok(IngestResult::Stored { zookie, repeated: false, outdated: report.outdated, counts })
    }

    /// Maintains a source whenever its connector sends something: applies rows that a schema accepts by now, and
    /// forgets old versions of deleted rows. What fails here is done the next time.
    async fn maintain(&self, call: Call, ingest: &Ingest, report: &SourceReport) -> Option<SourceCounts> {
        if report.counts.gone > 0 && ingest.settled_below > 0 {
            self.forget_deleted(call, &ingest.source).await.ok()?;
        }
        if report.counts.unaccepted == 0 {
            return None;
        }
        self.accept_rows(call, &ingest.source, report.validated_by).await.ok()?
    }

    async fn refused(&self, call: Call, ingest: &Ingest, refusal: &SourceRefusal) -> Result<IngestResult, Error> {
        match refusal {
            SourceRefusal::Unknown => Err(unknown(&ingest.source)),
            SourceRefusal::Lost(session) => Ok(IngestResult::Lost(session.clone())),
            // The answer to the first attempt was lost.
            SourceRefusal::Elsewhere { position, stored_at } if *position == ingest.to => {
                let at_least = Requirement::AtLeastAsFresh(*stored_at);
                let counts = self.find_source(call, at_least, &ingest.source).await?.counts;
                let zookie = self.backend.receipt(call.store, *stored_at, true)?.zookie;
                Ok(IngestResult::Stored { zookie, repeated: true, outdated: 0, counts })
            }
            SourceRefusal::Elsewhere { position, .. } => Ok(IngestResult::Elsewhere(position.clone())),
            SourceRefusal::ReconcileDue { reasons } => Ok(IngestResult::ReconcileDue(reasons.clone())),
            SourceRefusal::Full { what, limit } => Ok(IngestResult::Full { what: *what, limit: *limit }),
            SourceRefusal::NotOwned { relation } => Err(not_owned(&ingest.source, relation)),
            SourceRefusal::OwnedBy { .. }
            | SourceRefusal::TooMany { .. }
            | SourceRefusal::WouldSweep { .. }
            | SourceRefusal::NoReconcile => Err(unexpected(&ingest.source, refusal)),
        }
    }
}

/// The schemas that validate a write: the active one, and one that is being rolled out.
pub(super) struct ActiveSchemas {
    schemas: Vec<Arc<ReadySchema>>,
    /// The revision by which apply knows them; `None` if there is no schema.
    pub(super) revision: Option<Revision>,
}

impl ActiveSchemas {
    /// The schemas of a state. Reads storage and may compile.
    pub(super) fn from_read_context(read_context: &ReadContext) -> Result<Self, Error> {
        let active = read_context.active_schema()?;
        let revision = read_context.validation_revision(active.revision);
        let next = read_context.rollout().map(|(_, version)| read_context.ready(version)).transpose()?;
        Ok(Self { schemas: std::iter::once(active).chain(next).collect(), revision })
    }

    /// Why they do not accept these relationships, if they do not.
    pub(super) fn refuse(&self, tuples: &[Tuple]) -> Option<String> {
        if self.revision.is_none() && !tuples.is_empty() {
            return Some("there is no schema yet".to_owned());
        }
        let refuse = |ready: &Arc<ReadySchema>| {
            tuples.iter().find_map(|tuple| Some(ready.schema().check_tuple(tuple).err()?.message))
        };
        self.schemas.iter().find_map(refuse).map(cut)
    }

    fn validate(&self, state: RowUpdate) -> RowUpdate {
        let tuples = match state {
            RowUpdate::Gives(tuples) | RowUpdate::Unaccepted { tuples, .. } => tuples,
            RowUpdate::Gone | RowUpdate::Waits { .. } | RowUpdate::Fails { .. } => return state,
        };
        match self.refuse(&tuples) {
            None => RowUpdate::Gives(tuples),
            Some(reason) => RowUpdate::Unaccepted { tuples, reason },
        }
    }
}

/// Cuts a reason to the size that is stored.
fn cut(mut reason: String) -> String {
    let end = reason.floor_char_boundary(limits::SOURCE_REASON_BYTES);
    reason.truncate(end);
    reason
}

/// Checks limits that need no state. Marks a row as failed if it gives one relationship in two ways.
fn check_shape(ingest: &mut Ingest) -> Result<(), Error> {
    let refuse = |message: String| Err(Error::new(ErrorCode::InvalidArgument, message));
    let position = limits::SOURCE_POSITION_BYTES;
    if ingest.to.len() > position {
        return refuse(format!("`to` has {} bytes; the limit is {position}", ingest.to.len()));
    }
    let count = ingest.changes.len();
    let max_allowed = limits::ROWS_PER_INGEST;
    if count > max_allowed {
        return refuse(format!("the request has {count} changes, but the limit is {max_allowed}; send them in parts"));
    }
    if count > 0 && ingest.from == ingest.to {
        return refuse("`to` is the same position as `from`; a request with changes needs another one".to_owned());
    }
    let mut seen = HashSet::with_capacity(count);
    let mut bytes = 0;
    for change in &mut ingest.changes {
        if !seen.insert(&change.row) {
            return refuse(format!("the row {} is sent twice; send its last state only", change.row));
        }
        if change.content.len() > limits::ROW_CONTENT_BYTES {
            let bytes = change.content.len();
            let max_allowed = limits::ROW_CONTENT_BYTES;
            return refuse(format!(
                "the content of the row {} has {bytes} bytes; the limit is {max_allowed}",
                change.row
            ));
        }
        match &mut change.state {
            RowUpdate::Gives(tuples) | RowUpdate::Unaccepted { tuples, .. } => {
                bytes += tuples.iter().map(Tuple::text_bytes).sum::<usize>();
                if tuples.len() > limits::RELATIONSHIPS_PER_ROW {
                    let max_allowed = limits::RELATIONSHIPS_PER_ROW;
                    return refuse(format!("the row {} gives more than {max_allowed} relationships", change.row));
                }
                if let Some(key) = once(tuples) {
                    let reason = cut(format!("it gives `{key}` twice, with different conditions"));
                    change.state = RowUpdate::Fails { reason };
                }
            }
            RowUpdate::Waits { reason } | RowUpdate::Fails { reason } => *reason = cut(std::mem::take(reason)),
            RowUpdate::Gone => {}
        }
    }
    let max_allowed = limits::IMPORT_ENTRY_BYTES + limits::RELATIONSHIP_CONTEXT_BYTES;
    if bytes > max_allowed && count > 1 {
        return refuse(format!(
            "the changes have about {bytes} bytes of relationships; send at most {max_allowed} at once"
        ));
    }
    if let Some(progress) = &mut ingest.progress {
        progress.position.truncate(progress.position.floor_char_boundary(limits::SOURCE_HOLDER_BYTES));
        progress.trouble = cut(std::mem::take(&mut progress.trouble));
    }
    Ok(())
}

/// Removes duplicates, and returns the first relationship that occurs in two ways.
fn once(tuples: &mut Vec<Tuple>) -> Option<TupleKey> {
    if tuples.len() < 2 {
        return None;
    }
    tuples.sort_by(|a, b| a.key.cmp(&b.key));
    tuples.dedup();
    tuples.windows(2).find(|pair| pair[0].key == pair[1].key).map(|pair| pair[0].key.clone())
}

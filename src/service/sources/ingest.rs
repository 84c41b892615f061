//! Stores the rows that a connector sends from a source (a database, topic or file whose rows become relationships).
//!
//! This file validates the rows against the schema; the state machine checks them against the stored rows when it
//! applies the log entry. The *remainder* of a row is the part that is known although some of the row is unusable.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::{HashSet, HashSetExt as _};
use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Error, ErrorCode, Revision, RowName, SourceName, Tuple, TypeRelation, limits};
use quorate_core::schema::Schema;
use quorate_runtime::telemetry::METRICS;
use quorate_state_machine::{
    ChangeRefusal, Ingest, Outcome, ProposalResult, ReconcileReason, SourceBound, SourceRefusal, SourceReport,
};

use super::jobs::{JobMark, rows_command};
use super::marks::{MarkedAttributes, with_marks};
use super::row_log::EntryRows;
use super::row_validation::{ActiveSchemas, RowRemainder, RowRemainders, cut, sort_and_find_conflicts};
use super::{RowChange, RowUpdate, SourceCounts, SourceLeaseToken, SourceService, not_owned, unexpected, unknown};
use crate::backend::proposal_result;
use crate::{Call, JobStatus};

/// How often rows are validated at most, if the schema keeps changing meanwhile.
const ATTEMPTS: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IngestResult {
    Stored {
        /// The first state that includes them.
        zookie: Zookie,
        /// Whether they were stored before.
        repeated: bool,
        /// Rows that were stored in a newer version already.
        outdated: u64,
        /// The counts of the source now.
        counts: SourceCounts,
        /// The source's job, while it is being staged or published. The zookie then lacks changes.
        job: Option<JobStatus>,
    },
    /// Nothing was stored, since the source's job is still being published.
    Publishing,
    /// Another position is stored.
    Elsewhere(Vec<u8>),
    /// Another connector holds the source.
    Lost(SourceLeaseToken),
    /// The source would have too many of something.
    Full { what: SourceBound, limit: u64 },
    /// The source must be reconciled first.
    ReconcileDue(BTreeSet<ReconcileReason>),
}

/// The rows of an ingest, as its connector sent them.
struct SentRows {
    changes: Vec<RowChange>,
    remainders: RowRemainders,
    /// The relations of the source, if a row may omit values.
    owned: Vec<TypeRelation>,
}

impl SentRows {
    /// One of the changes as the log gets it.
    fn validate(
        &self,
        RowChange { row, version, state: sent, content }: &RowChange,
        schemas: &ActiveSchemas,
        attributes: &MarkedAttributes,
    ) -> Result<RowChange, Error> {
        let remainder = self.remainders.get(row);
        let mut state = schemas.validate(sent, remainder);
        let given: &[Tuple] = match &state {
            RowUpdate::Gives(given)
            | RowUpdate::FailsInPart { given, .. }
            | RowUpdate::UnacceptedInPart { given, .. } => given,
            RowUpdate::Gone | RowUpdate::Waits { .. } | RowUpdate::Fails { .. } | RowUpdate::Unaccepted { .. } => &[],
        };
        let mut marks = attributes.needed(row, sent, remainder, given, &self.owned, schemas)?;
        marks.retain(|mark| schemas.accepts(mark));
        // What the connector has marked stays unknown when a schema accepts the rest.
        if let RowUpdate::Unaccepted { tuples, .. } | RowUpdate::UnacceptedInPart { tuples, .. } = &mut state {
            let named = remainder.into_iter().flat_map(|remainder| &remainder.marks);
            tuples.extend(named.filter(|mark| marks.contains(mark)).cloned());
            sort_and_find_conflicts(tuples);
        }
        Ok(RowChange {
            row: row.clone(),
            version: *version,
            state: with_marks(state, &marks),
            content: content.clone(),
        })
    }
}

impl SourceService {
    /// Stores rows with the relationships that they give, once, however often they are sent. Whether the schema accepts
    /// them is determined here.
    pub fn ingest(&self, call: Call, ingest: Ingest) -> BoxFuture<'_, Result<IngestResult, Error>> {
        self.ingest_with_remainders(call, ingest, RowRemainders::default(), JobMark::None)
    }

    /// Like [`Self::ingest`], with what is known of the rows that fail, and the place of the call in a job.
    pub fn ingest_with_remainders(
        &self,
        call: Call,
        ingest: Ingest,
        remainders: RowRemainders,
        mark: JobMark,
    ) -> BoxFuture<'_, Result<IngestResult, Error>> {
        Box::pin(async move {
            let sent = ingest.changes.len() as u64;
            let ingested = self.store_rows(call, ingest, remainders, mark).await?;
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
                IngestResult::Publishing => "publishing",
                IngestResult::ReconcileDue(_) => "unreconciled",
            });
            Ok(ingested)
        })
    }

    /// Does the same as `ingest`, without counting it in the metrics.
    pub(super) async fn store_rows(
        &self,
        call: Call,
        mut ingest: Ingest,
        mut remainders: RowRemainders,
        mark: JobMark,
    ) -> Result<IngestResult, Error> {
        check_shape(&mut ingest, &mut remainders)?;
        let owned = self.recall_rows(call, &ingest, &mut remainders).await?;
        let mut rows = EntryRows::from_ingest(&ingest, &remainders);
        self.read_rows_before(call, &ingest.source, rows.as_mut()).await;
        let mut requirement = Requirement::MinimizeLatency;
        let has_rows = !ingest.changes.is_empty();
        let mark =
            if !has_rows && matches!(mark, JobMark::Reloads | JobMark::Beside) { JobMark::Continues } else { mark };
        let awaits = mark == JobMark::Ends || (mark == JobMark::None && has_rows);
        let mut has_waited = false;
        let sent = Arc::new(SentRows { changes: std::mem::take(&mut ingest.changes), remainders, owned });
        for _ in 0..ATTEMPTS {
            let (changes, schema_revision) = self.validate_rows(call, requirement, &sent).await?;
            if let Some(rows) = &mut rows {
                rows.add_marks(&changes);
            }
            let validated = Ingest { changes, schema_revision, ..ingest.clone() };
            let part = self.part_of_job(call, &ingest.source, mark).await?;
            let applied = self.backend.propose(call, rows_command(validated, part)).await?;
            EntryRows::note_outcome(&mut rows, &applied.outcome);
            let has_job = matches!(applied.outcome, Outcome::SourceStaged(_));
            let done = proposal_result::<Ingest>(applied)?;
            match &done.outcome {
                Err(ChangeRefusal::Source(SourceRefusal::UnfinishedJob { .. })) if !has_waited => {
                    has_waited = true;
                    if self.jobs.await_source(call, &ingest.source, done.revision).await?.is_some() {
                        return Ok(IngestResult::Publishing);
                    }
                }
                Err(ChangeRefusal::SchemaChanged { current }) => {
                    requirement = current.map_or(Requirement::FullyConsistent, Requirement::AtLeastAsFresh);
                }
                Err(ChangeRefusal::Source(refusal)) => {
                    // The first attempt, whose answer was lost, may have no line that says what it changed.
                    if let SourceRefusal::Elsewhere { position, stored_at } = refusal {
                        self.note_rows(call, &ingest.source, rows.filter(|_| *position == ingest.to), *stored_at).await;
                    }
                    let refused = self.refused(call, &ingest, refusal).await?;
                    return self.with_job(call, &ingest.source, refused, awaits).await;
                }
                Ok(report) => {
                    self.note_rows(call, &ingest.source, rows, done.revision).await;
                    let stored = self.stored(call, &ingest, &done, report).await?;
                    return if has_job {
                        self.with_job(call, &ingest.source, stored, awaits).await
                    } else {
                        Ok(stored)
                    };
                }
            }
        }
        const MESSAGE: &str = "nothing was stored: the schema kept changing; try again";
        Err(Error::new(ErrorCode::Conflict, MESSAGE))
    }

    /// Adds to the remainders of rows that may omit values what they gave before, and then returns the relations of the
    /// source. Only the holder changes rows, and apply refuses this ingest if it has stored another one meanwhile.
    async fn recall_rows(
        &self,
        call: Call,
        ingest: &Ingest,
        remainders: &mut RowRemainders,
    ) -> Result<Vec<TypeRelation>, Error> {
        let may_omit = |change: &&RowChange| match remainders.get(&change.row) {
            Some(remainder) => remainder.may_omit_values(),
            None => matches!(change.state, RowUpdate::Fails { .. }),
        };
        let names: Vec<RowName> = ingest.changes.iter().filter(may_omit).map(|change| change.row.clone()).collect();
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let source = self.find_source(call, Requirement::FullyConsistent, &ingest.source).await?;
        let owned =
            source.relations.iter().filter(|owned| !owned.leaving).map(|owned| owned.relation.clone()).collect();
        let views = Arc::clone(self.backend.views()?);
        let read = move || {
            let is_owned = |tuple: &&Tuple| {
                let owned = source.owned(tuple.key.resource.object_type.as_str(), tuple.key.relation.as_str());
                owned.is_some_and(|owned| !owned.leaving)
            };
            let mut earlier: Vec<(RowName, Vec<Tuple>)> = Vec::new();
            for name in names {
                if let Some(row) =
                    quorate_state_machine::find_row(views.key_values(), call.store, source.number, &name)?
                {
                    earlier.push((name, row.state.given().iter().filter(is_owned).cloned().collect()));
                }
            }
            Ok(earlier)
        };
        let earlier: Vec<(RowName, Vec<Tuple>)> = self.backend.pool.run(call.deadline, read).await?;
        for (name, given) in earlier {
            let remainder = remainders.entry(name).or_default();
            remainder.earlier_resources = given.iter().map(|tuple| tuple.key.resource.clone()).collect();
            if !remainder.was_read {
                remainder.uncertain.extend(given);
            }
        }
        Ok(owned)
    }

    /// The rows as the log gets them, and the revision by which apply knows the schema that validated them.
    async fn validate_rows(
        &self,
        call: Call,
        requirement: Requirement,
        sent: &Arc<SentRows>,
    ) -> Result<(Vec<RowChange>, Option<Revision>), Error> {
        let brings = |change: &RowChange| match change.state {
            RowUpdate::Gone => false,
            RowUpdate::Waits { .. } | RowUpdate::Fails { .. } => sent.remainders.contains_key(&change.row),
            RowUpdate::Gives(_)
            | RowUpdate::Unaccepted { .. }
            | RowUpdate::FailsInPart { .. }
            | RowUpdate::UnacceptedInPart { .. } => true,
        };
        if !sent.changes.iter().any(brings) {
            return Ok((sent.changes.clone(), None));
        }
        let read_context = self.backend.read_context(call, requirement).await?;
        // The threads of the pool give way to all others, so on a busy machine a source would fall behind there, with its
        // revocations. Accepting rows costs less than this thread has spent on decoding them. All else is left to the pool.
        if let Some(ready) = read_context.sole_cached_schema()
            && let Some(revision) = read_context.validation_revision(ready.revision)
            && sent.remainders.is_empty()
            && sent.changes.iter().all(|change| is_accepted(ready.schema(), &change.state))
        {
            return Ok((sent.changes.clone(), Some(revision)));
        }
        let sent = Arc::clone(sent);
        let validate = move || {
            let schemas = ActiveSchemas::from_read_context(&read_context)?;
            let attributes = MarkedAttributes::of_all_versions(&read_context)?;
            let changes = sent.changes.iter().map(|change| sent.validate(change, &schemas, &attributes));
            Ok((changes.collect::<Result<Vec<_>, Error>>()?, schemas.revision))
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
        Ok(IngestResult::Stored { zookie, repeated: false, outdated: report.outdated, counts, job: None })
    }

    /// Adds the source's job to the result of a call that is stored, after a brief wait for its publication if `awaits`.
    async fn with_job(
        &self,
        call: Call,
        source: &SourceName,
        mut result: IngestResult,
        awaits: bool,
    ) -> Result<IngestResult, Error> {
        let IngestResult::Stored { zookie, job, .. } = &mut result else { return Ok(result) };
        let stored = Requirement::AtLeastAsFresh(zookie.revision);
        self.backend.read_context(call, stored).await?;
        *job = if awaits {
            self.jobs.await_source(call, source, zookie.revision).await?
        } else {
            self.jobs.of_source(call.store, source)?
        };
        if job.is_none() {
            zookie.revision = zookie.revision.max(self.find_source(call, stored, source).await?.stored_at);
        }
        Ok(result)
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
                Ok(IngestResult::Stored { zookie, repeated: true, outdated: 0, counts, job: None })
            }
            SourceRefusal::Elsewhere { position, .. } => Ok(IngestResult::Elsewhere(position.clone())),
            SourceRefusal::ReconcileDue { reasons } => Ok(IngestResult::ReconcileDue(reasons.clone())),
            SourceRefusal::Full { what, limit } => Ok(IngestResult::Full { what: *what, limit: *limit }),
            SourceRefusal::UnfinishedJob { .. } => Ok(IngestResult::Publishing),
            SourceRefusal::NotOwned { relation } => Err(not_owned(&ingest.source, relation)),
            SourceRefusal::OwnedBy { .. }
            | SourceRefusal::TooMany { .. }
            | SourceRefusal::WouldSweep { .. }
            | SourceRefusal::NoReconcile => Err(unexpected(&ingest.source, refusal)),
        }
    }
}

/// Whether validation by `schema` certainly leaves a row as it was sent.
fn is_accepted(schema: &Schema, state: &RowUpdate) -> bool {
    match state {
        RowUpdate::Gives(tuples) => tuples.iter().all(|tuple| schema.check_tuple(tuple).is_ok()),
        RowUpdate::Gone | RowUpdate::Waits { .. } => true,
        RowUpdate::Unaccepted { .. }
        | RowUpdate::UnacceptedInPart { .. }
        | RowUpdate::Fails { .. }
        | RowUpdate::FailsInPart { .. } => false,
    }
}

/// Checks limits that need no state. Marks a row as failed if it gives one relationship in two ways.
fn check_shape(ingest: &mut Ingest, remainders: &mut RowRemainders) -> Result<(), Error> {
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
    let mut bytes = 0_usize;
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
        let remainder = remainders.get(&change.row).into_iter().flat_map(RowRemainder::tuples);
        let sizes = change.state.tuples().chain(remainder).map(Tuple::text_bytes);
        if sizes.inspect(|size| bytes += *size).count() > limits::RELATIONSHIPS_PER_ROW {
            let max_allowed = limits::RELATIONSHIPS_PER_ROW;
            return refuse(format!("the row {} gives more than {max_allowed} relationships", change.row));
        }
        match &mut change.state {
            RowUpdate::Gives(tuples)
            | RowUpdate::Unaccepted { tuples, .. }
            | RowUpdate::UnacceptedInPart { tuples, .. } => {
                if let Some(key) = sort_and_find_conflicts(tuples).first() {
                    let reason = cut(format!("it gives `{key}` twice, with different conditions"));
                    let remainder = remainders.entry(change.row.clone()).or_default();
                    remainder.made = std::mem::take(tuples);
                    remainder.was_read = true;
                    change.state = RowUpdate::Fails { reason };
                }
            }
            RowUpdate::Waits { reason } | RowUpdate::Fails { reason } | RowUpdate::FailsInPart { reason, .. } => {
                *reason = cut(std::mem::take(reason));
            }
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

//! Reconciles the stored rows with their source (a database, topic or file that a connector reads). The connector sends
//! all rows again; then a *sweep* removes the rows that were not sent, and *strays*: relationships that other writers
//! left in the source's relations. The state machine checks each removal again when it applies the log entry.
//!
//! The cursor has the sweep's next position. Without it, more is searched than necessary, but nothing else is removed.

use std::ops::ControlFlow;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{
    Effect, Error, ErrorCode, Revision, RowName, SourceName, TupleFilter, TupleKey, TypeRelation, limits,
    may_remove_rows,
};
use quorate_state_machine::{JobPart, JobRecords, SourceChange, SourceRefusal, SweepStep};
use quorate_storage::store::ReadView;
use quorate_wire::quorate::v1 as wire;
use serde::{Deserialize, Serialize};

use super::{Ingest, IngestResult, JobMark, Phase, SourceLeaseToken, SourceService, SourceState, unexpected};
use crate::{Call, JobPhase};

/// Rows, and relationships, that one entry removes at most.
const ROWS: usize = 2_000;
/// Stored rows that one call reads.
const MAX_ROWS_READ: usize = 200_000;
/// The share of the rows that may be removed by default, in hundredths of a percent.
const SHARE: u32 = 500;
const WHOLE: u32 = 10_000;
/// Limits for the examples of what would be removed.
const EXAMPLES: usize = 5;
const EXAMPLE_CHARS: usize = 300;
const CURSOR_BYTES: usize = 32 << 10;

/// A connector's request for a part of a sweep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SweepRequest {
    pub source: SourceName,
    /// The session of the connector.
    pub session: SourceLeaseToken,
    /// The version as of which the rows are deleted.
    pub version: u64,
    /// The share that may be removed, in hundredths of a percent; 0 for the default.
    pub share: u32,
    /// Whether all rows may be removed.
    pub confirmed: bool,
    /// The cursor from the previous answer.
    pub cursor: Vec<u8>,
    /// The relations in which the removal of any stray needs a confirmation.
    pub incomplete: Vec<wire::SourceRelation>,
    /// Whether the source's job stays open after the sweep.
    pub job_continues: bool,
}

/// The result of a request for a part of a sweep.
#[derive(Debug, Clone, PartialEq)]
pub enum SweepAnswer {
    /// Some of it was removed, or all that was left.
    Swept(wire::Swept),
    /// Another connector holds the source.
    Lost(SourceLeaseToken),
    /// A person should look at it first.
    Asks(wire::SweepAsks),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum SweepPosition {
    /// Nothing is removed yet: first, the relationships that others wrote are counted.
    Look(StrayCount),
    /// After this row.
    Row {
        after: Option<RowName>,
        /// Whether there may be relationships that others wrote.
        strays: bool,
    },
    /// In this relation of the source, after this relationship.
    Stray(usize, Option<TupleKey>),
}

/// The relationships counted so far, in relations that the source has owned only lately.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct StrayCount {
    /// The position of the current relation in the source's list.
    relation: usize,
    /// The last relationship that was read.
    after: Option<TupleKey>,
    /// The number that others wrote.
    strays: u64,
    /// The number of all.
    all: u64,
    examples: Vec<String>,
    /// Whether one of the strays is in a relation that the connector could not read completely.
    #[serde(default)]
    is_incomplete: bool,
}

impl SweepPosition {
    fn from_cursor(cursor: &[u8]) -> Result<Self, Error> {
        const MESSAGE: &str = "the cursor is not from this call; use the one from the last answer, or none";
        let damaged = || Error::new(ErrorCode::InvalidCursor, MESSAGE);
        match cursor {
            [] => Ok(Self::Row { after: None, strays: true }),
            long if long.len() > CURSOR_BYTES => Err(damaged()),
            cursor => serde_json::from_slice(cursor).map_err(|_| damaged()),
        }
    }

    fn cursor(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("names are text")
    }
}

/// The rows and relationships to remove next, and the position to continue at; `None` at the end.
type SweepBatch = (Vec<RowName>, Vec<TupleKey>, Option<SweepPosition>);

impl SourceService {
    /// Begins a reconcile: from now on, rows are sent again. Returns their number, or the current session if another
    /// connector holds the source.
    pub fn begin_reconcile(
        &self,
        call: Call,
        source: SourceName,
        session: SourceLeaseToken,
        position: Vec<u8>,
    ) -> BoxFuture<'_, Result<Result<u64, SourceLeaseToken>, Error>> {
        Box::pin(async move {
            let max_allowed = limits::SOURCE_POSITION_BYTES;
            if position.len() > max_allowed {
                let message = format!("position has {} bytes; the limit is {max_allowed}", position.len());
                return Err(Error::new(ErrorCode::InvalidArgument, message));
            }
            let begin = SourceChange::BeginReconcile { session, position };
            let (outcome, done) = self.change_source(call, &source, begin).await?;
            match outcome {
                Ok(report) => self.changed(call.store, &done).map(|_| Ok(report.counts.unsent)),
                Err(SourceRefusal::Lost(session)) => Ok(Err(session)),
                Err(refusal) => Err(unexpected(&source, &refusal)),
            }
        })
    }

    /// Allows the current reconcile to remove whatever it finds; `false` if there is none.
    pub fn confirm_sweep(&self, call: Call, source: SourceName) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let (outcome, done) = self.change_source(call, &source, SourceChange::ConfirmSweep).await?;
            match outcome {
                Ok(_) => self.changed(call.store, &done).map(|_| true),
                Err(SourceRefusal::NoReconcile) => Ok(false),
                Err(refusal) => Err(unexpected(&source, &refusal)),
            }
        })
    }

    /// Removes a part of what was not sent again.
    pub fn sweep(&self, call: Call, request: SweepRequest) -> BoxFuture<'_, Result<SweepAnswer, Error>> {
        Box::pin(async move {
            const DUE: &str = "no reconcile is under way: begin one, and send the rows of the source";
            let mut next = SweepPosition::from_cursor(&request.cursor)?;
            let state = self.find_source(call, Requirement::FullyConsistent, &request.source).await?;
            let swept = |done, cursor| -> Result<SweepAnswer, Error> {
                let zookie = self.backend.zookie(call.store, state.stored_at)?.encode();
                Ok(SweepAnswer::Swept(wire::Swept { done, cursor, zookie, ..Default::default() }))
            };
            match state.phase {
                // The job is still being published, or the answer to the last part was lost.
                Phase::Idle => {
                    return self.after_sweep(call, &request.source, state.stored_at).await.map(SweepAnswer::Swept);
                }
                Phase::Due => return Err(Error::new(ErrorCode::WrongState, DUE)),
                Phase::Sending => {
                    let mut strays = true;
                    let mut looked = StrayCount::default();
                    if !request.confirmed && !state.confirmed {
                        if let SweepPosition::Look(before) = next {
                            looked = before;
                        }
                        let (now, is_all) = self.count_strays(call, &request, &state, looked).await?;
                        if !is_all {
                            return match self.renew_lease(call, &request, &state).await? {
                                Some(session) => Ok(SweepAnswer::Lost(session)),
                                None => swept(false, SweepPosition::Look(now).cursor()),
                            };
                        }
                        (looked, strays) = (now.clone(), now.strays > 0);
                    }
                    if let Some(answer) = self.start_sweep(call, &request, &state, looked).await? {
                        return Ok(answer);
                    }
                    next = SweepPosition::Row { after: None, strays };
                }
                Phase::Sweeping => {}
            }
            self.continue_sweep(call, request, &state, next).await
        })
    }

    /// Renews the connector's lease while nothing is removed yet. Returns the session of another holder, if any.
    async fn renew_lease(
        &self,
        call: Call,
        request: &SweepRequest,
        state: &SourceState,
    ) -> Result<Option<SourceLeaseToken>, Error> {
        let alive = Ingest {
            store: call.store,
            source: request.source.clone(),
            session: request.session.clone(),
            schema_revision: None,
            from: state.position.clone(),
            to: state.position.clone(),
            changes: Vec::new(),
            progress: None,
            complete_to: 0,
            settled_below: 0,
        };
        Ok(match self.store_rows(call, alive, super::RowRemainders::default(), JobMark::None).await? {
            IngestResult::Lost(session) => Some(session),
            // If the position is another one, the holder was heard just now.
            IngestResult::Stored { .. }
            | IngestResult::Elsewhere(_)
            | IngestResult::Full { .. }
            | IngestResult::Publishing
            | IngestResult::ReconcileDue(_) => None,
        })
    }

    /// Removes the next part, wherever the sweep is.
    async fn continue_sweep(
        &self,
        call: Call,
        SweepRequest { source, session, version, cursor, job_continues, .. }: SweepRequest,
        state: &SourceState,
        next: SweepPosition,
    ) -> Result<SweepAnswer, Error> {
        let (rows, strays, next) = self.find_unsent(call, state, next).await?;
        let step = SweepStep { session, version, rows, strays, last: next.is_none() };
        let part = self.part_of_job(call, &source, JobMark::Reloads).await?;
        let part = part.map(|part| JobPart { continues: job_continues, ..part });
        let (outcome, done) = self.change_in_job(call, &source, SourceChange::Sweep(step), part).await?;
        let report = match outcome {
            Ok(report) => report,
            Err(SourceRefusal::Lost(session)) => return Ok(SweepAnswer::Lost(session)),
            Err(SourceRefusal::UnfinishedJob { .. }) => {
                let swept = self.after_sweep(call, &source, done.revision).await?;
                return Ok(SweepAnswer::Swept(wire::Swept { done: false, cursor, ..swept }));
            }
            Err(SourceRefusal::Full { limit, .. }) => {
                let message = format!("nothing was removed: the source would have more than {limit} deleted rows");
                return Err(Error::new(ErrorCode::ResourceExhausted, message).with_effect(Effect::None));
            }
            Err(refusal) => return Err(unexpected(&source, &refusal)),
        };
        // Rows that are left at the end came while the sweep was elsewhere.
        let next = next.unwrap_or(SweepPosition::Row { after: None, strays: false });
        let zookie = self.changed(call.store, &done)?.encode();
        let swept = if report.finished {
            self.after_sweep(call, &source, done.revision).await?
        } else {
            wire::Swept { cursor: next.cursor(), zookie, ..Default::default() }
        };
        Ok(SweepAnswer::Swept(wire::Swept { removed_rows: report.rows, removed_relationships: report.strays, ..swept }))
    }

    /// The answer once nothing is left to remove after the entry at `last`: the sweep is done when its job is published.
    async fn after_sweep(&self, call: Call, source: &SourceName, last: Revision) -> Result<wire::Swept, Error> {
        let job = self.jobs.await_source(call, source, last).await?;
        let stored_at = self.find_source(call, Requirement::AtLeastAsFresh(last), source).await?.stored_at;
        let zookie = self.backend.zookie(call.store, last.max(stored_at))?.encode();
        let done = job.is_none_or(|job| job.phase == JobPhase::Staging);
        Ok(wire::Swept { done, zookie, ..Default::default() })
    }

    /// Begins to remove, and returns `None`. If that is too much, or the source is lost, returns the answer.
    async fn start_sweep(
        &self,
        call: Call,
        request: &SweepRequest,
        state: &SourceState,
        StrayCount { strays, all, mut examples, is_incomplete, .. }: StrayCount,
    ) -> Result<Option<SweepAnswer>, Error> {
        let rows = state.counts.unsent;
        let of_rows = state.counts.rows();
        let share = if request.share == 0 { SHARE } else { request.share.min(WHOLE) };
        let share = if request.confirmed || state.confirmed { WHOLE } else { share };
        if is_incomplete || u128::from(strays) * u128::from(WHOLE) > u128::from(all) * u128::from(share) {
            let asks = wire::SweepAsks { rows, of_rows, relationships: strays, of_relationships: all, examples };
            return Ok(Some(SweepAnswer::Asks(asks)));
        }
        let share = if request.share == 0 { share.max(share_of_few(rows, of_rows)) } else { share };
        let start = SourceChange::StartSweep { session: request.session.clone(), share };
        match self.change_source(call, &request.source, start).await?.0 {
            Ok(_) => Ok(None),
            Err(SourceRefusal::Lost(session)) => Ok(Some(SweepAnswer::Lost(session))),
            Err(SourceRefusal::WouldSweep { rows, of_rows }) => {
                let (unsent, _, _) =
                    self.find_unsent(call, state, SweepPosition::Row { after: None, strays: false }).await?;
                examples.extend(unsent.iter().take(EXAMPLES).map(ToString::to_string));
                let asks = wire::SweepAsks { rows, of_rows, relationships: strays, of_relationships: all, examples };
                Ok(Some(SweepAnswer::Asks(asks)))
            }
            Err(refusal) => Err(unexpected(&request.source, &refusal)),
        }
    }

    /// Continues to count the relationships that were written before the source owned their relation, as they will be after
    /// the source's job. Returns whether all were counted.
    async fn count_strays(
        &self,
        call: Call,
        SweepRequest { source, incomplete, .. }: &SweepRequest,
        state: &SourceState,
        mut looked: StrayCount,
    ) -> Result<(StrayCount, bool), Error> {
        if unsettled(state).next().is_none() {
            return Ok((looked, true));
        }
        let view = self.backend.read_context(call, Requirement::FullyConsistent).await?.view;
        let state = state.clone();
        let is_listed = |owned: &TypeRelation| {
            incomplete
                .iter()
                .any(|it| it.object_type == owned.object_type.as_str() && it.relation == owned.relation.as_str())
        };
        let incomplete: Vec<TypeRelation> =
            state.relations.iter().map(|owned| owned.relation.clone()).filter(is_listed).collect();
        let views = Arc::clone(self.backend.views()?);
        let job = views.jobs(call.store)?.and_then(|jobs| jobs.of_source(source).map(|job| (job.id, job.growth)));
        let look = move || {
            let staged = job.map(|(job, _)| JobRecords { key_values: views.key_values(), store: call.store, job });
            let is_staged = |row: &TupleKey| staged.is_some_and(|it| matches!(it.change(row), Ok(Some(_))));
            let next = visit_relations(&*view, &state, looked.relation, looked.after.take(), &mut |row, is_stray| {
                let is_stray = is_stray && !is_staged(row);
                looked.all += 1;
                looked.strays += u64::from(is_stray);
                looked.is_incomplete |= is_stray
                    && incomplete
                        .iter()
                        .any(|it| it.object_type == row.resource.object_type && it.relation == row.relation);
                if is_stray && looked.examples.len() < EXAMPLES {
                    looked.examples.push(row.to_string().chars().take(EXAMPLE_CHARS).collect());
                }
                false
            })?;
            let is_all = next.is_none();
            if let Some((relation, after)) = next {
                (looked.relation, looked.after) = (relation, Some(after));
            } else if let Some((_, growth)) = job {
                looked.all = looked.all.saturating_add_signed(growth);
            }
            Ok((looked, is_all))
        };
        self.backend.pool.run(call.deadline, look).await
    }

    async fn find_unsent(&self, call: Call, state: &SourceState, next: SweepPosition) -> Result<SweepBatch, Error> {
        let view = self.backend.read_context(call, Requirement::FullyConsistent).await?.view;
        let views = Arc::clone(self.backend.views()?);
        let state = state.clone();
        let find = move || {
            let (from, after) = match next {
                SweepPosition::Row { after, strays } if state.counts.unsent > 0 => {
                    let source_rows = quorate_state_machine::SourceRows {
                        key_values: views.key_values(),
                        store: call.store,
                        number: state.number,
                    };
                    let after = after.as_ref().map(RowName::as_str);
                    let (rows, last) = quorate_state_machine::unsent_rows(
                        source_rows,
                        after,
                        state.round,
                        rows_per_step(),
                        MAX_ROWS_READ,
                    )?;
                    let then = if strays { Some(SweepPosition::Stray(0, None)) } else { None };
                    return Ok((
                        rows,
                        Vec::new(),
                        last.map(|last| SweepPosition::Row { after: Some(last), strays }).or(then),
                    ));
                }
                SweepPosition::Row { strays: false, .. } => return Ok((Vec::new(), Vec::new(), None)),
                SweepPosition::Row { strays: true, .. } | SweepPosition::Look(_) => (0, None),
                SweepPosition::Stray(relation, after) => (relation, after),
            };
            let mut strays = Vec::new();
            let next = visit_relations(&*view, &state, from, after, &mut |row, is_stray| {
                strays.extend(is_stray.then(|| row.clone()));
                strays.len() >= rows_per_step()
            })?;
            Ok((Vec::new(), strays, next.map(|(relation, after)| SweepPosition::Stray(relation, Some(after)))))
        };
        self.backend.pool.run(call.deadline, find).await
    }
}

pub(super) fn rows_per_step() -> usize {
    ROWS.min(limits::job_entry_changes())
}

/// The share that `gone` of `all` rows are, if so few may be removed; 0 otherwise.
fn share_of_few(gone: u64, all: u64) -> u32 {
    let share = u128::from(gone) * u128::from(WHOLE);
    let share = if may_remove_rows(gone, all) { share.div_ceil(u128::from(all.max(1))) } else { 0 };
    u32::try_from(share).unwrap_or(WHOLE)
}

/// The relations that may have relationships written by others, with their positions.
fn unsettled(state: &SourceState) -> impl Iterator<Item = (usize, &quorate_state_machine::OwnedRelation)> {
    state.relations.iter().enumerate().filter(|(_, owned)| !owned.reconciled && !owned.leaving)
}

/// Whether the relations of a source have strays, or too many relationships to rule that out in one call. Reads a disk.
pub(crate) fn may_have_strays(view: &dyn ReadView, state: &SourceState) -> Result<bool, Error> {
    Ok(visit_relations(view, state, 0, None, &mut |_, is_stray| is_stray)?.is_some())
}

fn filter(TypeRelation { object_type, relation }: &TypeRelation) -> TupleFilter {
    TupleFilter { resource_type: Some(object_type.clone()), relation: Some(relation.clone()), ..TupleFilter::default() }
}

/// Visits relationships in relations that the source has owned only lately, from a position on, and says whether others
/// wrote them. Ends when `visit` has enough, and returns the position to continue at.
fn visit_relations(
    view: &dyn ReadView,
    state: &SourceState,
    from: usize,
    after: Option<TupleKey>,
    visit: &mut dyn FnMut(&TupleKey, bool) -> bool,
) -> Result<Option<(usize, TupleKey)>, Error> {
    let mut left = MAX_ROWS_READ;
    for (source_rows, owned) in unsettled(state).filter(|(source_rows, _)| *source_rows >= from) {
        let after = after.as_ref().filter(|_| source_rows == from);
        let mut last = None;
        let more = view.tuples().scan_some(&filter(&owned.relation), after, left.max(1), &mut |row| {
            left = left.saturating_sub(1);
            if visit(&row.tuple.key, row.written_at < owned.since) {
                last = Some(row.tuple.key);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        if let Some(after) = last.or(more) {
            return Ok(Some((source_rows, after)));
        }
    }
    Ok(None)
}

//! Reconciles (fully resynchronizes) a source, which is a database or topic that a connector reads. The connector sends
//! all rows again, and a *sweep* then removes the rows that were not sent again.

use std::sync::Arc;

use quorate_core::model::RowVersion;
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::change_set::ChangeSet;
use super::ingest::{is_kept, record_heartbeat, session};
use super::ownership::{self, SourceTable};
use super::reference_counts::remove_strays;
use crate::sources::{Phase, Row, RowState, SourceLeaseToken, SourceRefusal, SourceReport, SourceState, SweepStep};

/// 100 %, in hundredths of a percent.
const WHOLE: u64 = 10_000;

/// Begins a reconcile: from now on, rows are sent again.
pub(super) fn begin(
    state: &mut SourceState,
    context: CommandContext<'_>,
    by: &SourceLeaseToken,
    position: &[u8],
) -> Option<SourceRefusal> {
    if let Some(refusal) = session(state, by) {
        return Some(refusal);
    }
    state.round = state.round.saturating_add(1);
    (state.phase, state.confirmed) = (Phase::Sending, false);
    (state.position, state.stored_at) = (position.to_vec(), context.at);
    state.counts.unsent = state.counts.rows();
    record_heartbeat(state, context);
    None
}

/// Starts the removal of rows that were not sent again, if their share is not too large.
pub(super) fn start_sweep(state: &mut SourceState, by: &SourceLeaseToken, share: u32) -> Option<SourceRefusal> {
    if let Some(refusal) = session(state, by) {
        return Some(refusal);
    }
    if !is_under_way(state) {
        return Some(SourceRefusal::NoReconcile);
    }
    let unsent = state.counts.unsent;
    let rows = state.counts.rows();
    let is_much = u128::from(unsent) * u128::from(WHOLE) > u128::from(rows) * u128::from(share);
    if state.phase == Phase::Sending && is_much && !state.confirmed {
        return Some(SourceRefusal::WouldSweep { rows: unsent, of_rows: rows });
    }
    state.phase = Phase::Sweeping;
    None
}

/// Confirms a removal that exceeds the allowed share.
pub(super) fn confirm(state: &mut SourceState) -> Option<SourceRefusal> {
    if !is_under_way(state) {
        return Some(SourceRefusal::NoReconcile);
    }
    state.confirmed = true;
    None
}

fn is_under_way(state: &SourceState) -> bool {
    match state.phase {
        Phase::Sending | Phase::Sweeping => true,
        Phase::Idle | Phase::Due => false,
    }
}

/// Removes a part of the rows that were not sent again, and ends the reconcile when none are left.
pub(super) fn sweep<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    draft: &mut ChangeSet<'_>,
    context: CommandContext<'_>,
    step: &SweepStep,
    report: &mut SourceReport,
) -> Result<Option<SourceRefusal>, StoreError> {
    if let Some(refusal) = session(&draft.state, &step.session) {
        return Ok(Some(refusal));
    }
    if draft.state.phase != Phase::Sweeping {
        return Ok(Some(SourceRefusal::NoReconcile));
    }
    let before = draft.state.counts;
    let known = draft.rows(batch, step.rows.iter())?;
    for (name, row) in step.rows.iter().zip(known) {
        let round = draft.state.round;
        let Some(row) = row.filter(|row| row.state.is_there() && row.round < round) else { continue };
        // No state older than the snapshot may bring the row back.
        let snapshot = RowVersion { number: step.version, part: u64::MAX };
        let is_comparable = row.round >= draft.state.comparable_since;
        let version = if is_comparable { snapshot.max(row.version) } else { snapshot };
        let next = Row { round, version, state: RowState::Gone { since: context.now }, content: Vec::new() };
        let next = Some(next).filter(|next| is_kept(&draft.state, context.level, next));
        draft.replace(batch, name, Some(row), next)?;
    }
    if let Some(refusal) = draft.too_many(&before) {
        return Ok(Some(refusal));
    }
    let (count, updates) =
        remove_strays(batch, (draft.store, &draft.state), context, &step.strays, draft.stager.as_deref_mut())?;
    report.strays = count;
    draft.updates.extend(updates);
    record_heartbeat(&mut draft.state, context);
    if step.last && draft.state.counts.unsent == 0 {
        settle(batch, table, draft)?;
        report.finished = true;
    }
    Ok(None)
}

/// Ends the reconcile: releases the relations that the source is leaving, and marks the others as settled.
fn settle<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    draft: &mut ChangeSet<'_>,
) -> Result<(), StoreError> {
    let state = &mut draft.state;
    state.phase = Phase::Idle;
    state.confirmed = false;
    state.reasons.clear();
    let had = state.relations.len();
    state.relations.retain(|owned| !owned.leaving);
    for owned in &mut state.relations {
        owned.reconciled = true;
    }
    if state.relations.len() < had {
        let left = draft.state.relations.iter().map(|owned| &owned.relation);
        ownership::set(batch, table, draft.store, draft.name, left)?;
    }
    Ok(())
}

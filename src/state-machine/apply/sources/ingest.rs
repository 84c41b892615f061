//! Applies a batch of rows that a connector has read from a source (an external database or topic), together with the
//! connector's read position. Each batch is applied once, and each row only in its newest state.

use quorate_core::model::{TimestampMs, Tuple, TypeRelation};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::super::jobs::Stager;
use super::super::preconditions;
use super::change_set::ChangeSet;
use super::refused;
use crate::sources::{
    Ingest, Phase, Row, RowChange, RowState, RowUpdate, SourceKey, SourceLeaseToken, SourceRefusal, SourceReport,
    SourceState,
};
use crate::{FeatureLevel, Outcome};

pub(super) fn ingest<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    ingest: &Ingest,
    stager: Option<&mut Stager>,
) -> Result<Outcome, StoreError> {
    let Some(mut draft) = ChangeSet::read(batch, ingest.store, &ingest.source)? else {
        return Ok(refused(SourceRefusal::Unknown));
    };
    draft.stager = stager;
    if let Some(refusal) = refusal_of(&draft.state, ingest) {
        return Ok(refused(refusal));
    }
    if Mutant::PositionAlone.is_on() {
        draft.state.position.clone_from(&ingest.to);
        batch.put_value(ingest.store, &SourceKey::Source(&ingest.source).key(), Some(&draft.state.encode()))?;
    }
    if let Some(revision) = ingest.schema_revision
        && let Some(refusal) = preconditions::schema(batch, ingest.store, Some(revision))?
    {
        return Ok(Outcome::Refused(refusal));
    }
    draft.state.settled_below = draft.state.settled_below.max(ingest.settled_below);
    let before = draft.state.counts;
    let known = draft.rows_before(batch, &ingest.changes)?;
    let mut report = SourceReport::default();
    for (change, known) in ingest.changes.iter().zip(known) {
        if known.as_ref().is_some_and(|known| !draft.is_newer(context.level, change.version, known)) {
            report.outdated += 1;
            continue;
        }
        let next = next(&draft.state, change, known.as_ref(), context.now);
        let next = Some(next).filter(|next| is_kept(&draft.state, context.level, next));
        let next = if Mutant::DeletedRowsForgotten.is_on() { next.filter(|next| next.state.is_there()) } else { next };
        draft.replace(batch, &change.row, known, next)?;
    }
    if let Some(refusal) = draft.too_many(&before) {
        return Ok(refused(refusal));
    }
    advance(&mut draft.state, context, ingest, before.unaccepted == 0);
    Ok(Outcome::SourceChanged(draft.write(batch, context, report)?))
}

/// Refuses a sender that does not hold the source, or that does not know its read position.
fn refusal_of(state: &SourceState, ingest: &Ingest) -> Option<SourceRefusal> {
    if let Some(refusal) = session(state, &ingest.session) {
        return Some(refusal);
    }
    if state.position != ingest.from {
        return Some(SourceRefusal::Elsewhere { position: state.position.clone(), stored_at: state.stored_at });
    }
    let is_silent = ingest.changes.is_empty() && ingest.from == ingest.to;
    if state.phase == Phase::Due && !is_silent {
        return Some(SourceRefusal::ReconcileDue { reasons: state.reasons.clone() });
    }
    let not_owned = |Tuple { key, .. }: &Tuple| {
        let object_type = &key.resource.object_type;
        let relation = &key.relation;
        let owned = state.owned(object_type.as_str(), relation.as_str());
        let missing = || TypeRelation { object_type: object_type.clone(), relation: relation.clone() };
        owned.is_none_or(|owned| owned.leaving).then(missing)
    };
    let relation = ingest.changes.iter().flat_map(|change| change.state.tuples()).find_map(not_owned)?;
    Some(SourceRefusal::NotOwned { relation })
}

/// Refuses a session that no longer holds the source, or any session while the source is being removed.
pub(super) fn session(state: &SourceState, session: &SourceLeaseToken) -> Option<SourceRefusal> {
    let is_held = state.removal_keeps_relationships.is_none() && state.session == *session && session.epoch > 0;
    (!is_held).then(|| SourceRefusal::Lost(state.session.clone()))
}

/// Whether the row must be kept. A deleted row keeps its version while an older state of it may still arrive.
pub(super) fn is_kept(state: &SourceState, level: FeatureLevel, row: &Row) -> bool {
    row.state.is_there() || level < FeatureLevel::SETTLED_DELETIONS || !state.is_settled(row)
}

/// The state of a row after a change.
fn next(state: &SourceState, change: &RowChange, known: Option<&Row>, now: TimestampMs) -> Row {
    // A row that waited before keeps its starting time.
    let since = match known.map(|known| &known.state) {
        Some(
            RowState::Unaccepted { since, .. }
            | RowState::Waits { since, .. }
            | RowState::Failed { since, .. }
            | RowState::Retried { since, .. },
        ) => *since,
        Some(RowState::Applied(_) | RowState::Gone { .. }) | None => now,
    };
    let mut content = change.content.clone();
    let version = change.version;
    let state_of_row = match &change.state {
        RowUpdate::Gives(tuples) => RowState::Applied(tuples.clone()),
        RowUpdate::Gone => {
            content.clear();
            RowState::Gone { since: now }
        }
        RowUpdate::Unaccepted { tuples, reason } => {
            RowState::Unaccepted { tuples: tuples.clone(), given: Vec::new(), reason: reason.clone(), since }
        }
        RowUpdate::UnacceptedInPart { given, tuples, reason } => {
            RowState::Unaccepted { tuples: tuples.clone(), given: given.clone(), reason: reason.clone(), since }
        }
        RowUpdate::Waits { reason } => RowState::Waits { reason: reason.clone(), since },
        RowUpdate::Fails { reason } => RowState::Failed { given: Vec::new(), reason: reason.clone(), since },
        RowUpdate::FailsInPart { given, reason } => {
            RowState::Failed { given: given.clone(), reason: reason.clone(), since }
        }
    };
    Row { round: state.round, version, state: state_of_row, content }
}

/// Stores the read position of the source, and that its holder was heard from. `had_none` says that no row waited for a
/// schema before.
fn advance(state: &mut SourceState, context: CommandContext<'_>, ingest: &Ingest, had_none: bool) {
    if state.position != ingest.to || !ingest.changes.is_empty() {
        state.position.clone_from(&ingest.to);
        state.stored_at = context.at;
    }
    if ingest.complete_to > state.complete_to.0 {
        state.complete_to = (ingest.complete_to, context.at);
    }
    if let Some(progress) = &ingest.progress {
        state.progress.clone_from(progress);
    }
    record_heartbeat(state, context);
    if had_none {
        state.validated_by = ingest.schema_revision;
    }
}

/// Records that the holder was heard from just now.
pub(super) fn record_heartbeat(state: &mut SourceState, context: CommandContext<'_>) {
    state.heard_at = context.now;
    state.lapses_at = TimestampMs(context.now.0.saturating_add(state.hold_ms));
}

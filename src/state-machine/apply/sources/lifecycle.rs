//! Applies the commands that manage a source (a database or topic that a connector reads) and carry no rows, such as
//! registering the source, opening it for a connector, retrying rows, and removing the source.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::model::{Lineage, Revision, RowName, SourceName, StoreId, TimestampMs, Tuple, TypeRelation, limits};
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::super::jobs::Stager;
use super::super::preconditions;
use super::change_set::ChangeSet;
use super::ingest::{record_heartbeat, session};
use super::ownership::{self, SourceTable};
use super::silence::Decision;
use super::{reconcile, refused, silence};
use crate::sources::{
    ChangeSource, OpenSource, OwnedRelation, Phase, ReconcileReason, Row, RowState, SourceChange, SourceKey,
    SourceLeaseToken, SourceRefusal, SourceReport, SourceState, is_leftover,
};
use crate::{FeatureLevel, Outcome};

pub(super) fn change<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
    ChangeSource { store, source, change }: &ChangeSource,
    stager: Option<&mut Stager>,
) -> Result<Outcome, StoreError> {
    if let SourceChange::Register { relations } = change {
        return register(batch, table, context, *store, source, relations);
    }
    let Some(mut draft) = ChangeSet::read(batch, *store, source)? else { return Ok(refused(SourceRefusal::Unknown)) };
    draft.stager = stager;
    let mut report = SourceReport::default();
    let refusal = match change {
        SourceChange::Register { .. } => None, // Dealt with above.
        SourceChange::Open(open_by) => open(&mut draft.state, context, open_by),
        SourceChange::Release(by) => {
            let refusal = session(&draft.state, by);
            if refusal.is_none() {
                draft.state.session = SourceLeaseToken { epoch: by.epoch.saturating_add(1), holder: String::new() };
                draft.state.lapses_at = TimestampMs(0);
            }
            refusal
        }
        SourceChange::BeginReconcile { session, position } => {
            reconcile::begin(&mut draft.state, context, session, position)
        }
        SourceChange::StartSweep { session, share } => reconcile::start_sweep(&mut draft.state, session, *share),
        SourceChange::ConfirmSweep => reconcile::confirm(&mut draft.state),
        SourceChange::Sweep(step) => reconcile::sweep(batch, table, &mut draft, context, step, &mut report)?,
        SourceChange::Retry { schema_revision, accepted, all, handed_back } => {
            if let Some(refusal) = preconditions::schema(batch, *store, Some(*schema_revision))? {
                return Ok(Outcome::Refused(refusal));
            }
            retry(batch, &mut draft, accepted, handed_back)?;
            if *all {
                draft.state.validated_by = Some(*schema_revision);
            }
            None
        }
        SourceChange::Forget { rows } => {
            forget(batch, &mut draft, context, rows)?;
            None
        }
        SourceChange::Remove { keep } => {
            if draft.state.removal_keeps_relationships.is_none() {
                draft.state.removal_keeps_relationships = Some(*keep);
                draft.state.session =
                    SourceLeaseToken { epoch: draft.state.session.epoch.saturating_add(1), holder: String::new() };
                draft.state.lapses_at = TimestampMs(0);
            }
            None
        }
        SourceChange::RemoveStep { rows, others, last } => {
            return remove(batch, table, draft, context, rows, others, *last);
        }
        SourceChange::SetMaxSilence { max_silence_ms } => {
            silence::decide(batch, table, context, &draft, Decision::Operator(*max_silence_ms))?;
            None
        }
        SourceChange::ClearMaxSilence => {
            silence::decide(batch, table, context, &draft, Decision::Clear)?;
            None
        }
        SourceChange::ChooseMaxSilence { session: by, max_silence_ms } => {
            let refusal = session(&draft.state, by);
            if refusal.is_none() {
                silence::decide(batch, table, context, &draft, Decision::Connector(*max_silence_ms))?;
            }
            refusal
        }
        SourceChange::Current { session: by, time } | SourceChange::CurrentInReconcile { session: by, time } => {
            let refusal = session(&draft.state, by);
            // Until a reconcile has ended, rows that the source no longer has may still grant access.
            let is_settled = match draft.state.phase {
                Phase::Idle => true,
                Phase::Sending => matches!(change, SourceChange::CurrentInReconcile { .. }),
                Phase::Due | Phase::Sweeping => false,
            };
            // A job may have staged revocations.
            if refusal.is_none() && is_settled && draft.stager.is_none() {
                silence::record_current(batch, table, context, (*store, source), *time)?;
            }
            refusal
        }
    };
    match refusal {
        Some(refusal) => Ok(refused(refusal)),
        None => Ok(Outcome::SourceChanged(draft.write(batch, context, report)?)),
    }
}

/// After the log's time was set back: frees each source that was read at the wrong time, and makes it due for a reconcile.
/// Its lease would last until that time, and its rows gave no relationships that seemed to have expired.
pub(in crate::apply) fn repair_time<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
) -> Result<(), StoreError> {
    silence::repair_time(batch, table, context.now)?;
    for (store, name) in context.sources.sources() {
        let Some(mut draft) = ChangeSet::read(batch, store, &name)? else { continue };
        let state = &mut draft.state;
        if state.heard_at > context.now && state.removal_keeps_relationships.is_none() {
            state.session = SourceLeaseToken { epoch: state.session.epoch.saturating_add(1), holder: String::new() };
            (state.lapses_at, state.heard_at) = (TimestampMs(0), context.now);
            state.phase = Phase::Due;
            state.reasons.insert(ReconcileReason::ClusterRestored);
            draft.write(batch, context, SourceReport::default())?;
        }
    }
    Ok(())
}

/// Adds a source, or changes what it owns.
fn register<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
    store: StoreId,
    source: &SourceName,
    relations: &BTreeSet<TypeRelation>,
) -> Result<Outcome, StoreError> {
    for relation in relations {
        let owner = table.owner(store, relation.object_type.as_str(), relation.relation.as_str());
        if let Some(owner) = owner.filter(|owner| *owner != source) {
            return Ok(refused(SourceRefusal::OwnedBy { relation: relation.clone(), source: owner.clone() }));
        }
    }
    let known = ChangeSet::read(batch, store, source)?;
    let is_new = known.is_none();
    if is_new && !table.has_room(store, source) {
        return Ok(refused(SourceRefusal::TooMany { limit: limits::SOURCES as u64 }));
    }
    let mut draft = match known {
        Some(known) => known,
        None => {
            let number = free_number(batch, table, store, context.at)?;
            ChangeSet::of(store, source, SourceState { number, ..SourceState::new(context.at) })
        }
    };
    if draft.state.removal_keeps_relationships.is_some() {
        return Ok(refused(SourceRefusal::Lost(draft.state.session)));
    }
    let has_changed = own(&mut draft.state, context.at, relations);
    if has_changed {
        ownership::set(batch, table, store, source, draft.state.relations.iter().map(|owned| &owned.relation))?;
    }
    // Both facts go into one report: a new source has changed too.
    let report = SourceReport { finished: is_new, strays: u64::from(has_changed), ..SourceReport::default() };
    Ok(Outcome::SourceChanged(draft.write(batch, context, report)?))
}

/// The number of a new source: the index of its entry, unless a source that moved here has that number from another log.
fn free_number<B: StateBatch>(
    batch: &mut B,
    table: &SourceTable,
    store: StoreId,
    at: Revision,
) -> Result<u64, StoreError> {
    let mut taken = BTreeSet::new();
    for (_, name) in table.sources().iter().filter(|(of, _)| *of == store) {
        taken.extend(ChangeSet::read(batch, store, name)?.map(|source| source.state.number));
    }
    let mut number = at.index();
    while taken.contains(&number) {
        number += 1;
    }
    Ok(number)
}

/// Sets the relations that a source owns from `at` on; returns whether they changed.
fn own(state: &mut SourceState, at: Revision, relations: &BTreeSet<TypeRelation>) -> bool {
    let mut has_changed = false;
    for owned in &mut state.relations {
        let leaving = !relations.contains(&owned.relation);
        has_changed |= owned.leaving != leaving;
        owned.leaving = leaving;
    }
    for relation in relations {
        if state.owned(relation.object_type.as_str(), relation.relation.as_str()).is_none() {
            let owned = OwnedRelation { relation: relation.clone(), since: at, reconciled: false, leaving: false };
            state.relations.push(owned);
            state.relations.sort_by(|a, b| a.relation.cmp(&b.relation));
            has_changed = true;
        }
    }
    // A source that was never read needs its first reconcile anyway.
    if has_changed && state.round > 0 {
        state.phase = Phase::Due;
        state.reasons.insert(ReconcileReason::MappingChanged);
    }
    has_changed
}

/// Sets the holder, and finds out whether the source must be reconciled.
fn open(state: &mut SourceState, context: CommandContext<'_>, by: &OpenSource) -> Option<SourceRefusal> {
    if state.removal_keeps_relationships.is_some() || state.session.epoch != by.replaces {
        return Some(SourceRefusal::Lost(state.session.clone()));
    }
    let is_owned = |relation: &&TypeRelation| {
        let owned = state.owned(relation.object_type.as_str(), relation.relation.as_str());
        owned.is_some_and(|owned| !owned.leaving)
    };
    if let Some(relation) = by.relations.iter().find(|relation| !is_owned(relation)) {
        return Some(SourceRefusal::NotOwned { relation: relation.clone() });
    }
    // A source that was never opened has nothing to compare with.
    let is_first = state.cluster_lineage == Lineage::NONE;
    let reasons = [
        (ReconcileReason::MappingChanged, state.mapping != by.mapping),
        (ReconcileReason::SourceChanged, state.source_lineage != by.lineage),
        (ReconcileReason::ClusterRestored, state.cluster_lineage != by.cluster),
    ];
    for (reason, _) in reasons.into_iter().filter(|(_, is_so)| *is_so && !is_first) {
        state.phase = Phase::Due;
        state.reasons.insert(reason);
    }
    if state.source_lineage != by.lineage {
        state.comparable_since = state.round.saturating_add(1);
        (state.settled_below, state.complete_to) = (0, (0, context.at));
    }
    state.session = SourceLeaseToken { epoch: by.replaces.saturating_add(1), holder: by.holder.clone() };
    (state.hold_ms, state.cluster_lineage) = (by.hold_ms, by.cluster);
    state.mapping.clone_from(&by.mapping);
    state.source_lineage.clone_from(&by.lineage);
    record_heartbeat(state, context);
    None
}

/// Applies rows that the schema now accepts, and hands failed rows back to the connector.
fn retry<B: StateBatch>(
    batch: &mut B,
    draft: &mut ChangeSet<'_>,
    accepted: &[RowName],
    handed_back: &[RowName],
) -> Result<(), StoreError> {
    let known = draft.rows(batch, accepted.iter().chain(handed_back))?;
    for (name, row) in accepted.iter().chain(handed_back).zip(known) {
        let Some(row) = row else { continue };
        let state = match row.state.clone() {
            RowState::Unaccepted { tuples, .. } if owns_relations(&draft.state, &tuples) => RowState::Applied(tuples),
            RowState::Failed { given, reason, since } => RowState::Retried { given, reason, since },
            // The row was sent again in the meantime.
            RowState::Unaccepted { .. }
            | RowState::Applied(_)
            | RowState::Waits { .. }
            | RowState::Retried { .. }
            | RowState::Gone { .. } => continue,
        };
        let next = Row { state, ..row.clone() };
        draft.replace(batch, name, Some(row), Some(next))?;
    }
    Ok(())
}

/// Whether the source still owns the relations of all these tuples.
fn owns_relations(state: &SourceState, tuples: &[Tuple]) -> bool {
    tuples.iter().all(|Tuple { key, .. }| {
        let owned = state.owned(key.resource.object_type.as_str(), key.relation.as_str());
        owned.is_some_and(|owned| !owned.leaving)
    })
}

/// Forgets versions of deleted rows that the source does not repeat. Below [`FeatureLevel::SETTLED_DELETIONS`], the
/// rows must also have been deleted long ago.
fn forget<B: StateBatch>(
    batch: &mut B,
    draft: &mut ChangeSet<'_>,
    context: CommandContext<'_>,
    rows: &[RowName],
) -> Result<(), StoreError> {
    let known = draft.rows(batch, rows.iter())?;
    for (name, row) in rows.iter().zip(known) {
        let Some(row) = row else { continue };
        let RowState::Gone { since } = row.state else { continue };
        let is_old = context.level >= FeatureLevel::SETTLED_DELETIONS
            || since.0.saturating_add(limits::DELETED_ROW_MS) <= context.now.0;
        if is_old && draft.state.is_settled(&row) {
            draft.forget(name, Some(row), None);
        }
    }
    Ok(())
}

/// Removes a part of the data of a source that is being removed, and in the last step the source itself.
fn remove<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    mut draft: ChangeSet<'_>,
    context: CommandContext<'_>,
    rows: &[RowName],
    others: &[Vec<u8>],
    last: bool,
) -> Result<Outcome, StoreError> {
    let Some(keep) = draft.state.removal_keeps_relationships else {
        return Ok(refused(SourceRefusal::Lost(draft.state.session)));
    };
    let known = draft.rows(batch, rows.iter())?;
    for (name, row) in rows.iter().zip(known) {
        match row {
            Some(row) if keep => draft.forget(name, Some(row), None),
            Some(row) => draft.replace(batch, name, Some(row), None)?,
            None => {}
        }
    }
    let store = draft.store;
    let source = draft.name;
    let number = draft.state.number;
    let counts = draft.state.counts;
    // The source owns its relations until its job has deleted their relationships.
    let is_published = draft.stager.as_ref().is_none_or(|stager| stager.job.changes == 0);
    let is_empty = last && counts.rows() == 0 && counts.gone == 0 && is_published;
    let mut report = draft.write(batch, context, SourceReport::default())?;
    for key in others.iter().filter(|key| is_leftover(key, number)) {
        batch.put_value(store, key, None)?;
    }
    if is_empty {
        batch.put_value(store, &SourceKey::Source(source).key(), None)?;
        silence::forget_choice(batch, context, store, number)?;
        ownership::set(batch, table, store, source, std::iter::empty())?;
        report.finished = true;
    }
    Ok(Outcome::SourceChanged(report))
}

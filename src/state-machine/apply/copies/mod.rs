//! Applies the commands of a *copy*: a read-only store that follows a store of another cluster, its *primary*.
//!
//! Invariant: a complete copy has exactly the primary's relationships, schema, rollout and suspensions at its position, and
//! perhaps some parts of the next change. A step is refused unless it continues from the position, and so is every other write.
//!
//! ```text
//! Begin ──► clearing ──► filling ──► complete ──► promoted: the position is frozen
//!   └──────────────────► adopting ──┘
//! ```

mod bounds;
mod content;
mod record;
mod zookie_history;

use quorate_core::model::{Revision, StoreId, StoreRecord, SuspensionTerms, TimestampMs};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StateStore, StoreError};
pub use record::{CopyPhase, CopyRecord, CopySummary, Following, FrozenPosition};
pub use zookie_history::{CopyOrigin, IncludedHistory, Inclusion, LostZookies, ZookieHistory};

use super::cached_state::CachedState;
use super::command_context::CommandContext;
use super::{StoreState, StoreStatus, jobs, read_only_stores, store_states, stores};
use crate::{
    AlterStore, ChangeCopy, CopyChange, CopyContent, CopyRefusal, CopyStep, FeatureLevel, Outcome, Refusal,
    StoreAlteration,
};

/// The frozen positions that a store keeps.
const PROMOTIONS: usize = 16;

fn refused(refusal: CopyRefusal) -> Outcome {
    Outcome::Refused(Refusal::Copy(refusal))
}

/// Whether the store takes no write that names no position.
pub(super) fn has_position<B: StateBatch>(batch: &mut B, store: StoreId) -> Result<bool, StoreError> {
    Ok(CopyRecord::of_batch(batch, store)?.following.is_some_and(|following| !following.is_move))
}

/// One command's work on one copy.
struct CopyEdit<'a, 'b, 's, S: StateStore + 's> {
    state: &'a S,
    batch: &'a mut S::Batch<'s>,
    cached: &'a mut CachedState,
    context: CommandContext<'b>,
    store: StoreId,
    record: CopyRecord,
}

pub(super) fn change<S: StateStore>(
    state: &S,
    batch: &mut S::Batch<'_>,
    cached: &mut CachedState,
    context: CommandContext<'_>,
    ChangeCopy { store, change }: &ChangeCopy,
) -> Result<Outcome, StoreError> {
    if !read_only_stores::is_read_only(batch, *store)? {
        // The first attempt of this call may have promoted the store.
        return Ok(if *change == CopyChange::PromoteAnyway {
            Outcome::Done
        } else {
            refused(CopyRefusal::NotReadOnly)
        });
    }
    let record = CopyRecord::of_batch(batch, *store)?;
    let mut edit = CopyEdit { state, batch, cached, context, store: *store, record };
    let outcome = edit.change(change)?;
    if outcome.refusal().is_none() {
        edit.finish()?;
    }
    Ok(outcome)
}

/// Alters a store, unless that would open an incomplete copy, and keeps the record of a copy true.
pub(super) fn alter_store<S: StateStore>(
    state: &S,
    batch: &mut S::Batch<'_>,
    cached: &mut CachedState,
    context: CommandContext<'_>,
    alter: &AlterStore,
) -> Result<Outcome, StoreError> {
    let may_open = matches!(alter.change, StoreAlteration::Promote | StoreAlteration::SetState(_));
    let closes = matches!(alter.change, StoreAlteration::MakeReadOnly { .. });
    if context.level < FeatureLevel::COPY_POSITIONS || !(may_open || closes) {
        return stores::alter(state, batch, (&mut cached.applied, &mut cached.sources), context, alter);
    }
    let (store, record) = (alter.store, CopyRecord::of_batch(batch, alter.store)?);
    if may_open && record.is_incomplete() && !Mutant::IncompleteCopyIsPromoted.is_on() {
        return Ok(refused(CopyRefusal::Incomplete));
    }
    let was_read_only = read_only_stores::is_read_only(batch, store)?;
    let outcome = stores::alter(state, batch, (&mut cached.applied, &mut cached.sources), context, alter)?;
    if outcome.refusal().is_some() {
        return Ok(outcome);
    }
    let is_promoted = was_read_only && !read_only_stores::is_read_only(batch, store)?;
    let is_receiving = status(batch, store)?.state == StoreState::Receiving;
    let mut edit = CopyEdit { state, batch, cached, context, store, record };
    // A move needs its position only while it copies.
    let has_moved = edit.record.following.take_if(|it| it.is_move && !is_receiving).is_some();
    if is_promoted {
        edit.promote()?;
    }
    if is_promoted || has_moved || closes {
        edit.finish()?;
    }
    Ok(outcome)
}

fn status<B: StateBatch>(batch: &mut B, store: StoreId) -> Result<StoreStatus, StoreError> {
    StoreStatus::decode(batch.cached_value(store, store_states::KEY)?)
}

impl<S: StateStore> CopyEdit<'_, '_, '_, S> {
    fn change(&mut self, change: &CopyChange) -> Result<Outcome, StoreError> {
        match *change {
            CopyChange::OfferMaxSilence { .. } if self.record.max_silence_ms.is_some_and(|limit| limit > 0) => {}
            CopyChange::SetMaxSilence { max_silence_ms } | CopyChange::OfferMaxSilence { max_silence_ms } => {
                self.record.max_silence_ms = Some(max_silence_ms);
                bounds::set_limit(self.batch, &mut self.cached.sources, self.context, self.store, max_silence_ms)?;
            }
            CopyChange::Begin { copy_id, .. }
                if self.record.following.as_ref().is_some_and(|it| it.copy_id == copy_id) => {}
            CopyChange::Begin { copy_id, position, is_verified, ref origin } => {
                let StoreStatus { state, peer, .. } = status(self.batch, self.store)?;
                let is_move = state == StoreState::Receiving && !peer.is_empty();
                let phase = match state {
                    StoreState::Open if is_verified => CopyPhase::Adopting,
                    StoreState::Open | StoreState::Receiving if !is_verified => CopyPhase::Clearing,
                    state => return Ok(Outcome::Refused(Refusal::StoreNotOpen(state))),
                };
                if phase == CopyPhase::Clearing && !is_move {
                    if self.cached.sources.has_sources(self.store) {
                        return Ok(refused(CopyRefusal::HasSources));
                    }
                    self.set_state(StoreState::Receiving)?;
                    super::jobs::discard_before_fill(self.batch, &mut self.cached.jobs, self.context, self.store)?;
                }
                self.drop_position()?;
                self.record.promoted_at = Revision::ZERO;
                origin.record(self.batch, (self.store, self.context.at), is_move)?;
                let (history, is_of_primary) = (&mut self.cached.suspensions, SuspensionTerms::is_of_primary);
                content::end_suspensions(self.batch, history, self.context, self.store, is_of_primary)?;
                let (local_index, gate) = (self.context.at, Vec::new());
                self.record.following =
                    Some(Following { position, local_index, phase, is_move, copy_id, run: 0, is_split: false, gate });
            }
            CopyChange::Step(ref step) => return self.step(step),
            CopyChange::Forget if self.record.is_incomplete() => return Ok(refused(CopyRefusal::Incomplete)),
            CopyChange::Forget => {
                self.drop_position()?;
                self.release_suspensions()?;
            }
            CopyChange::Current { .. } if self.record.following.is_some() => {
                return Ok(refused(CopyRefusal::HasPosition));
            }
            CopyChange::Current { time } => self.record_current(time)?,
            CopyChange::PromoteAnyway => {
                if self.record.is_incomplete() {
                    self.drop_position()?;
                    self.set_state(StoreState::Open)?;
                }
                read_only_stores::promote(self.batch, self.store)?;
                self.promote()?;
            }
        }
        Ok(Outcome::Done)
    }

    fn step(&mut self, step: &CopyStep) -> Result<Outcome, StoreError> {
        let Some(mut following) = self.record.following.clone().filter(|it| it.copy_id == step.copy_id) else {
            return Ok(refused(CopyRefusal::OtherPosition));
        };
        let (held, to) = (following.position, step.to);
        let advances = to.index > step.from;
        if advances && held == to && following.run == step.run {
            return Ok(Outcome::Done);
        }
        let is_of_primary = (held.lineage, held.store) == (to.lineage, to.store);
        let continues = is_of_primary && held.index == step.from && (advances || held == to);
        if !continues && !Mutant::CopyIgnoresPosition.is_on() {
            return Ok(refused(CopyRefusal::OtherPosition));
        }
        let outcome = self.write_content(&mut following, &step.content)?;
        if outcome.refusal().is_some() {
            return Ok(outcome);
        }
        // A part may arrive late, or a second time. So only the end of its transaction opens what a part has closed.
        let has_tuples = matches!(step.content, CopyContent::Tuples { .. });
        following.is_split = if has_tuples { !advances && !following.is_being_filled() } else { following.is_split };
        let mut gate = step.gate.clone();
        if following.is_split || !advances {
            gate.extend(following.gate.iter().cloned());
        }
        gate.sort();
        gate.dedup();
        if gate != following.gate {
            jobs::mirror_gate(self.batch, &mut self.cached.jobs, self.context, self.store, &gate)?;
        }
        if let Some(time) = step.current_at.filter(|_| !following.is_being_filled()) {
            self.record_current(time)?;
        }
        let local_index = if step.content == CopyContent::Nothing { following.local_index } else { self.context.at };
        self.record.following = Some(Following { position: to, local_index, run: step.run, gate, ..following });
        Ok(outcome)
    }

    fn write_content(&mut self, following: &mut Following, content: &CopyContent) -> Result<Outcome, StoreError> {
        let (state, context, store) = (self.state, self.context, self.store);
        match (content, following.phase) {
            (CopyContent::Clear { after }, CopyPhase::Clearing) => {
                let outcome = content::clear(state, self.batch, context, store, after.as_ref())?;
                if matches!(outcome, Outcome::Deleted { .. }) {
                    following.phase = CopyPhase::Filling;
                }
                Ok(outcome)
            }
            (_, CopyPhase::Clearing) => Ok(refused(CopyRefusal::OtherPosition)),
            // The last two are repetitions.
            (CopyContent::Nothing | CopyContent::Clear { .. }, _)
            | (CopyContent::Complete { .. }, CopyPhase::Complete) => Ok(Outcome::Done),
            (CopyContent::Tuples { updates, metadata_json }, _) => {
                content::write_tuples(state, self.batch, context, store, updates, metadata_json)
            }
            (CopyContent::Schema { text }, _) => content::write_schema(state, self.batch, context, store, text),
            (CopyContent::Rollout(rollout), _) => content::set_rollout(self.batch, context, store, rollout.as_ref()),
            (CopyContent::Suspensions(wanted), phase) => {
                let (history, is_fill) = (&mut self.cached.suspensions, phase != CopyPhase::Complete);
                content::set_suspensions(self.batch, history, context, store, wanted, is_fill)
            }
            (CopyContent::Complete { mark }, CopyPhase::Filling | CopyPhase::Adopting) => {
                let is_left_over = |terms: &SuspensionTerms| {
                    !mark.is_empty() && !terms.is_of_primary() && terms.reason.ends_with(mark)
                };
                content::end_suspensions(self.batch, &mut self.cached.suspensions, context, store, is_left_over)?;
                if following.is_being_filled() && !following.is_move {
                    self.set_state(StoreState::Open)?;
                }
                following.phase = CopyPhase::Complete;
                Ok(Outcome::Done)
            }
        }
    }

    fn record_current(&mut self, time: TimestampMs) -> Result<(), StoreError> {
        let (now, known) = (self.context.now, self.record.current_at);
        let time = time.min(now);
        // A time in the future is from before a repair of the log's time.
        self.record.current_at = if known > now { time } else { known.max(time) };
        bounds::record_current(self.batch, &mut self.cached.sources, self.context, self.store, time)
    }

    /// Freezes the position of a store that has just been promoted, and lifts what only a copy has.
    fn promote(&mut self) -> Result<(), StoreError> {
        let (at, record) = (self.context.at, &mut self.record);
        if let Some((position, local_index)) = record.position() {
            record.promotions.push(FrozenPosition { position, local_index, promoted_at: at });
            record.promotions.drain(..record.promotions.len().saturating_sub(PROMOTIONS));
        }
        // A store that was only read-only for a while still has its own changes since the promotion before.
        let was_migrated = record.following.is_some() || record.current_at > TimestampMs(0);
        if was_migrated || record.promoted_at == Revision::ZERO {
            record.promoted_at = at;
        }
        (record.max_silence_ms, record.current_at) = (None, TimestampMs(0));
        record.set_read_only(self.batch, self.store, None)?;
        bounds::set_limit(self.batch, &mut self.cached.sources, self.context, self.store, 0)?;
        self.drop_position()?;
        self.release_suspensions()
    }

    fn drop_position(&mut self) -> Result<(), StoreError> {
        if self.record.following.take().is_some_and(|following| !following.gate.is_empty()) {
            jobs::mirror_gate(self.batch, &mut self.cached.jobs, self.context, self.store, &[])?;
        }
        Ok(())
    }

    fn release_suspensions(&mut self) -> Result<(), StoreError> {
        let writer = read_only_stores::writer(self.batch, self.store)?;
        content::release_suspensions(self.batch, &mut self.cached.suspensions, self.store, &writer)
    }

    fn set_state(&mut self, state: StoreState) -> Result<(), StoreError> {
        let ulid = self.state.store(self.store)?.unwrap_or_else(StoreRecord::of_default).ulid;
        let new = StoreStatus { state, peer: String::new(), ..status(self.batch, self.store)? };
        store_states::set(self.batch, self.context, (self.store, ulid), &new).map(drop)
    }

    /// Writes the record. The target of a move is read-only too, but nobody expects it to be current.
    fn finish(mut self) -> Result<(), StoreError> {
        let StoreStatus { state, peer, .. } = status(self.batch, self.store)?;
        let is_moving = state != StoreState::Open && !peer.is_empty();
        if self.record.read_only_at.is_none() && !is_moving && read_only_stores::is_read_only(self.batch, self.store)? {
            self.record.set_read_only(self.batch, self.store, Some(self.context.now))?;
        }
        self.record.write(self.batch, self.store)
    }
}

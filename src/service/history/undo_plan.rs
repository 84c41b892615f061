//! Plans one part of an undo against the latest state: the outcome for each relationship, and the command that applies it.
//!
//! Example: a write added a grant for `eve` and deleted a grant for `tom`. The undo always deletes the grant for `eve`, even if
//! she has rewritten it since. The undo restores the grant for `tom` only if no later write has deleted that grant again, and
//! only if the grant admits nobody new (`new_access`).

use std::cell::Cell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;

use quorate_consistency::{Change, Zookie};
use quorate_core::model::{
    Author, Error, ErrorCode, Revision, SourceName, Tuple, TupleKey, TupleUpdate, UpdateKind, limits,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::Schema;
use quorate_state_machine::{CommandBody, GuardedUndo, KeyedRequest, SourceState, UndoTuples, WriteTuples};
use quorate_storage::store::intents::{self, IntentKind};
use quorate_storage::store::{ChangeRecord, KeyValues, StoreError};

use super::effects::{Audience, Effect, Effects, Precision, Side};
use super::later_writes::{LaterWrites, UndoRange, previous};
use super::new_access::{NewAccess, Suspect};
use super::reversal::{Reversal, ReversalReader};
use super::states::{States, stored_values};
use super::undo_changes::UndoChanges;
use super::undo_cursor::{Pass, UndoCursor};
use super::undo_request::{Undo, UndoAnswer, UndoResult, Undone};
use crate::backend::ReadContext;
use crate::tuples::attributes;

/// Updates of a write that one part takes back.
const PART_UPDATES: usize = if cfg!(test) { 3 } else { 5_000 };
/// Writes that one call looks through for the next of an operation.
const WRITES_AT_ONCE: usize = if cfg!(test) { 2 } else { 1_000 };
/// The updates of other writes that one part reads at most, and the differences that it lists.
const MAX_LATER_UPDATES: usize = 1_000_000;
const MAX_DIFFERENCES: usize = if cfg!(test) { 20 } else { 100_000 };

/// What a part is planned for.
pub(super) enum Purpose {
    /// For a command with this idempotency key, or for a dry run.
    Proposal(Option<KeyedRequest>),
    /// For the answer to a repetition of the part that took effect at this revision.
    Replay(Revision),
}

/// The part that begins at `from`, and its command if it has one. `states` are that before the writes, and the latest.
pub(super) fn plan(
    request: &Undo,
    range: UndoRange,
    from: UndoCursor,
    purpose: Purpose,
    [earlier, latest]: [&ReadContext; 2],
    key_values: &dyn KeyValues,
    changes: &UndoChanges,
) -> Result<(UndoAnswer, Option<CommandBody>), Error> {
    let zookie = latest.zookie;
    let (keyed, applied_at) = match purpose {
        Purpose::Proposal(keyed) => (keyed, None),
        Purpose::Replay(at) => (None, Some(at)),
    };
    let replayed = applied_at.is_some();
    let (at, change) = match next_write(range, latest, changes, from.after)? {
        NextWrite::Found(write) => write,
        NextWrite::NoneThrough(_) if range.operation.is_none() => return Err(no_write(range.through)),
        NextWrite::NoneThrough(after) => {
            let mut next = from;
            (next.after, next.updates) = (after, 0);
            let cursor = next.encode(range);
            let (tuples, write, operation_since) = Default::default();
            return Ok((
                UndoAnswer { tuples, write, cursor, zookie, replayed, has_intents: true, operation_since },
                None,
            ));
        }
    };
    if change.author.as_ref().is_some_and(|author| author.moved_from.is_some()) {
        let message = format!(
            "nothing was written: the write at index {at} is a step of a move, which cannot be undone; move the relationships back"
        );
        return Err(Error::new(ErrorCode::InvalidArgument, message));
    }
    let readers = [earlier.view.tuples(), latest.view.tuples()];
    let active = latest.active_schema()?;
    let rolled_out = latest.rollout().map(|(_, version)| latest.ready(version)).transpose()?;
    let planner = Planner {
        request,
        at,
        earlier,
        latest,
        changes,
        later: LaterWrites::read(range, latest.store, latest.view.metadata(), key_values, applied_at)?,
        effects: Effects::new(earlier, latest, [&*readers[0], &*readers[1]])?,
        sources: quorate_state_machine::sources(key_values, latest.store)?,
        schemas: [&active].into_iter().chain(&rolled_out).map(|ready| ready.schema()).collect(),
    };
    let mut next = from;
    let mut part = planner.read_part(&change.updates, &mut next)?;
    changes.keep(latest.store, at, &change, next.after < at);
    let is_whole = range.operation.is_none() && from == UndoCursor::start(range) && next.after == at;
    planner.select(&mut part, &mut next, is_whole)?;
    let (deletions, touches) = planner.withhold(&mut part, next, is_whole)?;
    planner.mark_remaining_access(&mut part)?;
    next.has_remainder |= part.iter().any(|reversal| reversal.leaves_access);
    planner.mark_exclusions_that_grant(&mut part)?;

    let tuples: Vec<Undone> = part.iter().flat_map(Reversal::results).collect();
    let (intents_since, undos_since) = (intents::since(key_values)?, intents::undos_since(key_values)?);
    let mut updates = attributes::marked(active.schema(), &tuples.iter().filter_map(update_of).collect::<Vec<_>>());
    // Updates for intents are not marked, so that they replace no value.
    let unowned = part.iter().filter(|reversal| intents_since.is_some() && planner.owner(reversal.key()).is_none());
    updates.extend(unowned.flat_map(Reversal::intent_updates));
    // Also an undo that changes nothing is recorded: from then on, its write is no later change for other undos.
    let needs_record = undos_since.is_some() && from.pass == Pass::Taking && next.after == at;
    let has_effect = needs_record || !updates.is_empty();
    // A part without an effect may have one when it is repeated. So its key is remembered, by a command that leaves no intent.
    let command = (has_effect || keyed.is_some()).then(|| {
        let schema_revision = latest.validation_revision(active.revision).unwrap_or_default();
        let (preconditions, metadata_json, request) = (Vec::new(), String::new(), keyed);
        let write =
            WriteTuples { store: latest.store, schema_revision, preconditions, updates, metadata_json, request };
        let undo = UndoTuples { of: at, planned_at: zookie.revision, write };
        match intents_since.filter(|_| has_effect) {
            Some(_) => CommandBody::GuardedUndo(GuardedUndo { undo, deletions, touches }),
            None => CommandBody::UndoTuples(undo),
        }
    });
    // In OpenFGA's protocol, a repeated revocation is refused. A move copies only changes.
    let known_since = if active.model.is_some() { undos_since } else { intents_since };
    let is_copy = change.author.as_ref().is_some_and(|author| author.operation == Author::MOVE);
    let has_intents = known_since.is_some_and(|since| since < at) && !is_copy;
    let write = Some((at, change.write_record()));
    let is_named_alone = range.operation.is_none() && from == UndoCursor::start(range);
    let first = if is_named_alone { planner.later.unfinished_operation(at, zookie.revision)? } else { None };
    let operation_since = first.map(|first| Zookie { revision: previous(first), ..zookie });
    Ok((
        UndoAnswer { tuples, write, cursor: next.encode(range), zookie, replayed, has_intents, operation_since },
        command,
    ))
}

enum NextWrite {
    Found(Change),
    NoneThrough(Revision),
}

fn next_write(
    range: UndoRange,
    latest: &ReadContext,
    changes: &UndoChanges,
    mut after: Revision,
) -> Result<NextWrite, Error> {
    for _ in 0..WRITES_AT_ONCE {
        let next = changes.next(latest.store, after)?;
        let Some((at, change)) = next.filter(|(at, _)| *at <= range.through) else {
            return Ok(NextWrite::NoneThrough(range.through));
        };
        if !change.updates.is_empty() && range.has(at, change.author.as_ref().map_or(0, |author| author.operation)) {
            return Ok(NextWrite::Found((at, change)));
        }
        after = at;
    }
    Ok(NextWrite::NoneThrough(after))
}

/// The tuples that must get no intent between the plan and its entry: of a deletion, and of a touch.
type Guards = (BTreeSet<TupleKey>, BTreeSet<TupleKey>);

struct Planner<'a> {
    request: &'a Undo,
    /// The write that the part belongs to.
    at: Revision,
    earlier: &'a ReadContext,
    latest: &'a ReadContext,
    changes: &'a UndoChanges,
    later: LaterWrites<'a>,
    effects: Effects<'a>,
    sources: Vec<(SourceName, SourceState)>,
    /// Those that must accept a tuple: the active one first.
    schemas: Vec<&'a Schema>,
}

impl<'a> Planner<'a> {
    fn states<'r>(&self, reversals: impl Iterator<Item = &'r Reversal>) -> States<'a> {
        States::new(&*self.earlier.view, &*self.latest.view, reversals.map(|it| (&it.current[..], &it.target[..])))
    }

    /// The states in which only attributes may be read. That is all which the effect of a change depends on.
    fn attribute_states(&self, part: &[Reversal]) -> States<'a> {
        self.states(part.iter().filter(|it| self.effects.is_attribute(it.key())))
    }

    /// The effect of what the undo does.
    fn effect(&self, reversal: &Reversal, states: &States<'_>, by: Precision) -> Result<Effect, StoreError> {
        self.effects.of(reversal.key(), (&reversal.current, &states.now), (&reversal.target, &states.planned), by)
    }

    fn owner(&self, TupleKey { resource, relation, .. }: &TupleKey) -> Option<&SourceName> {
        let owns = |state: &SourceState| state.owned(resource.object_type.as_str(), relation.as_str()).is_some();
        self.sources.iter().find(|(_, state)| owns(state)).map(|(name, _)| name)
    }

    /// The reversals of the updates from `cursor` on, which moves behind them.
    fn read_part(&self, updates: &[TupleUpdate], cursor: &mut UndoCursor) -> Result<Vec<Reversal>, StoreError> {
        // The updates of a single attribute go together, with the first.
        let mut values: HashMap<_, Vec<usize>> = HashMap::new();
        for TupleUpdate { tuple: Tuple { key, .. }, .. } in updates.iter().skip(cursor.updates).take(PART_UPDATES) {
            if attributes::is_single(self.schemas[0], key) {
                values.insert((&key.resource, &key.relation), Vec::new());
            }
        }
        if !values.is_empty() {
            for (position, TupleUpdate { tuple: Tuple { key, .. }, .. }) in updates.iter().enumerate() {
                if let Some(all) = values.get_mut(&(&key.resource, &key.relation)) {
                    all.push(position);
                }
            }
        }
        let (earlier, latest) = (&*self.earlier.view, &*self.latest.view);
        let reader = ReversalReader { earlier, latest, later: &self.later, now: self.latest.now };
        let mut part = Vec::new();
        let mut bytes = 0;
        for (position, update) in updates.iter().enumerate().skip(cursor.updates).take(PART_UPDATES) {
            if bytes >= limits::IMPORT_ENTRY_BYTES {
                break;
            }
            cursor.updates += 1;
            let single = values.get(&(&update.tuple.key.resource, &update.tuple.key.relation));
            let own = match single {
                Some(all) if all[0] != position => continue,
                Some(all) => all.iter().map(|position| updates[*position].clone()).collect(),
                None => vec![update.clone()],
            };
            let Some(mut reversal) = reader.read(self.at, own, single.is_some())? else { continue };
            bytes += reversal
                .before
                .iter()
                .chain(&reversal.current)
                .chain([&update.tuple])
                .map(Tuple::text_bytes)
                .sum::<usize>();
            if let Some(moved_at) = reversal.moved_at.filter(|_| !reversal.written.is_empty()) {
                reversal.keep_current(UndoResult::Moved(moved_at));
            } else if let Some(obstacle) = self.obstacle(&reversal).filter(|_| reversal.changes_cell()) {
                reversal.keep_current(obstacle);
            }
            part.push(reversal);
        }
        (cursor.after, cursor.updates) =
            if cursor.updates < updates.len() { (previous(self.at), cursor.updates) } else { (self.at, 0) };
        Ok(part)
    }

    /// Why something cannot become what it was, whatever that would do.
    fn obstacle(&self, reversal: &Reversal) -> Option<UndoResult> {
        let key @ TupleKey { resource, relation, .. } = reversal.key();
        if let Some(source) = self.owner(key) {
            return Some(UndoResult::OwnedBySource(source.clone()));
        }
        if reversal.is_changed_since {
            return Some(UndoResult::ChangedSince);
        }
        let refusal = match &reversal.before[..] {
            [] => None,
            [tuple] => {
                self.schemas.iter().find_map(|schema| schema.check_tuple(tuple).err()).map(|error| error.message)
            }
            _ => Some(format!("`{resource}#{relation}` had several values, and can have only one now")),
        };
        refusal.map(UndoResult::RefusedBySchema)
    }

    /// Leaves out all values that `part` restores to a set, if they do not all fit.
    fn apply_set_limit(&self, part: &mut [Reversal]) -> Result<(), StoreError> {
        let states = self.attribute_states(part);
        for reversal in part.iter_mut().filter(|it| it.changes_cell() && !it.is_single_valued && !it.target.is_empty())
        {
            let key @ TupleKey { resource, relation, .. } = reversal.key();
            let max_values = limits::VALUES_PER_SET;
            if self.schemas[0].attribute(resource.object_type.as_str(), relation.as_str()).is_some()
                && stored_values(&states.planned, key)?.len() > max_values
            {
                let why =
                    format!("`{resource}#{relation}` would have more than {max_values} values; delete some first");
                reversal.keep_current(UndoResult::RefusedBySchema(why));
            }
        }
        Ok(())
    }

    /// Keeps what belongs to the pass of `cursor`, or all if the undo has no other part; and notes what later parts must know.
    fn select(&self, part: &mut Vec<Reversal>, cursor: &mut UndoCursor, is_whole: bool) -> Result<(), StoreError> {
        if cursor.pass == Pass::Taking {
            self.apply_set_limit(part)?;
        }
        let states = self.attribute_states(part);
        for reversal in std::mem::take(part) {
            if matches!(reversal.obstacle, Some(UndoResult::OwnedBySource(_) | UndoResult::RefusedBySchema(_))) {
                let (was, is): (Side<'_>, Side<'_>) =
                    ((&reversal.before[..], &states.before), (&reversal.current[..], &states.now));
                cursor.lacks_restriction |=
                    !reversal.before.is_empty() && self.effects.of(reversal.key(), was, is, Precision::Tuples)?.gives;
            }
            let pass = Pass::of(self.effect(&reversal, &states, Precision::Schema)?);
            // Once its set has a value, another one may only take access.
            let is_overdue = pass == Pass::Taking && reversal.changes_cell() && !self.request.dry_run;
            if is_whole || pass == cursor.pass || is_overdue {
                part.push(reversal);
            } else if pass > cursor.pass {
                cursor.defer_to(pass);
            }
        }
        Ok(())
    }

    /// Takes out of `part` what would break the first rule.
    fn withhold(&self, part: &mut [Reversal], cursor: UndoCursor, is_whole: bool) -> Result<Guards, Error> {
        let states = self.attribute_states(part);
        let mut giving = Vec::new();
        for (position, reversal) in part.iter().enumerate() {
            let effect = self.effect(reversal, &states, Precision::Tuples)?;
            giving.extend(effect.gives.then_some((position, effect)));
        }
        let mut deletions: BTreeSet<_> = giving.iter().flat_map(|(at, _)| part[*at].restored_keys()).cloned().collect();
        let mut touches: BTreeSet<_> = giving.iter().flat_map(|(at, _)| part[*at].replaced_keys()).cloned().collect();
        let deleted = self.later.intents(IntentKind::Deletion, &deletions, self.at)?;
        let touched = self.later.intents(IntentKind::Touch, &touches, self.at)?;
        let revocation = |reversal: &Reversal| reversal.contradicting_write(&deleted, &touched);
        let relation = |it: &Reversal| (it.key().resource.clone(), it.key().relation.clone());
        let unopposed = giving.iter().map(|(position, _)| &part[*position]).filter(|it| revocation(it).is_none());
        let refilled: HashSet<_> = unopposed.filter(|it| !it.target.is_empty()).map(relation).collect();
        let mut suspects = Vec::new();
        for (position, effect) in giving {
            let reversal = &mut part[position];
            let mut revocation = revocation(reversal);
            // Where another value ends the emptiness of a set, this one may only exclude.
            if revocation.is_some() && refilled.contains(&relation(reversal)) {
                let (from, to): (Side<'_>, Side<'_>) =
                    ((&reversal.current[..], &states.planned), (&reversal.target[..], &states.planned));
                let gives = self.effects.of(reversal.key(), from, to, Precision::Tuples)?.gives;
                revocation = revocation.filter(|_| gives);
            }
            let lacks_restriction = cursor.lacks_restriction && !effect.takes && !self.request.allows_new_access;
            let Some(objection) = revocation
                .map(UndoResult::Contradicted)
                .or(lacks_restriction.then_some(UndoResult::WithoutRestriction))
            else {
                suspects.push(Suspect { position, objection: None });
                continue;
            };
            for key in reversal.restored_keys().chain(reversal.replaced_keys()) {
                deletions.remove(key);
                touches.remove(key);
            }
            // A member leaves a group that both grants and excludes if that lets in nobody. A later part could change that.
            if is_whole && effect.takes && reversal.target.is_empty() && self.effects.grants_outright(reversal.key())? {
                suspects.push(Suspect { position, objection: Some(objection) });
            } else {
                self.delete_or_keep(reversal, &states, objection)?;
            }
        }
        self.withhold_new_access(part, suspects, cursor, is_whole)?;
        Ok((deletions, touches))
    }

    /// For a change that must not be made: deletes the current tuple if the change would also take access, and a deletion only takes.
    fn delete_or_keep(&self, reversal: &mut Reversal, states: &States<'_>, why: UndoResult) -> Result<(), StoreError> {
        let (current, nothing): (Side<'_>, Side<'_>) = ((&reversal.current[..], &states.now), (&[][..], &states.now));
        let is_exchange = !reversal.current.is_empty() && !reversal.target.is_empty();
        if !is_exchange || !self.effect(reversal, states, Precision::Tuples)?.takes {
            reversal.keep_current(why);
        } else if !self.effects.of(reversal.key(), current, nothing, Precision::Tuples)?.gives {
            reversal.keep_current(why);
            reversal.target.clear();
        } else {
            reversal.keep_current(match why {
                UndoResult::Contradicted(at) if !reversal.is_single_valued => UndoResult::Unordered(at),
                why => why,
            });
        }
        Ok(())
    }

    /// Repeats the search until the rest is safe: a change that is left out may have been the reason why another one was.
    fn withhold_new_access(
        &self,
        part: &mut [Reversal],
        mut suspects: Vec<Suspect>,
        cursor: UndoCursor,
        is_whole: bool,
    ) -> Result<(), Error> {
        // The other parts matter only if they have left something, or have yet to take it. A dry run supposes that they do not.
        let skips_own = is_whole || self.request.dry_run || (cursor.pass == Pass::Giving && !cursor.has_remainder);
        let keys: Vec<&TupleKey> = suspects.iter().map(|suspect| part[suspect.position].key()).collect();
        let before = self.earlier.active_schema()?;
        let earlier = (!self.request.allows_new_access).then_some(before.plan.schema());
        let earlier = if Mutant::UndoIgnoresWiderSchema.is_on() { None } else { earlier };
        let search = NewAccess {
            effects: &self.effects,
            schemas: [before.schema(), self.schemas[0]],
            differences: self.differences(&keys, skips_own)?,
            earlier,
            now: self.latest.now,
            reads: Cell::new(0),
        };
        loop {
            self.apply_set_limit(part)?;
            suspects.retain(|suspect| part[suspect.position].obstacle.is_none());
            if suspects.is_empty() {
                return Ok(());
            }
            let states = self.states(part.iter());
            let found = search.find(part, &suspects, &states)?;
            if found.is_empty() {
                return Ok(());
            }
            for (position, why) in found {
                self.delete_or_keep(&mut part[position], &states, why)?;
            }
        }
    }

    /// The tuples that were changed since the state before, as far as that may give access to those whom `suspects` concern.
    fn differences(&self, suspects: &[&TupleKey], skips_own: bool) -> Result<Option<BTreeSet<TupleKey>>, Error> {
        let mut concerned = Some(HashSet::new());
        for key in suspects {
            match (self.effects.audience(key)?, &mut concerned) {
                (Audience::One(subject), Some(subjects)) => subjects.extend([subject]),
                _ => concerned = None,
            }
        }
        let range = self.later.range;
        let skips_others = if Mutant::UndoIgnoresLaterGrants.is_on() { true } else { self.request.allows_new_access };
        let end = if skips_others { range.through } else { self.latest.zookie.revision };
        let mut differences = BTreeSet::new();
        let mut read = 0;
        if suspects.is_empty() {
            return Ok(Some(differences));
        }
        let mut add = |at: Revision, change: ChangeRecord| -> Result<bool, StoreError> {
            let is_own = range.has(at, change.author.as_ref().map_or(0, |author| author.operation));
            if (if is_own { skips_own } else { skips_others }) || self.later.is_own_undo(at)? {
                return Ok(true);
            }
            read += if is_own { 0 } else { change.updates.len() };
            for TupleUpdate { kind, tuple: Tuple { key, .. } } in change.updates {
                let is_concerned = match (self.effects.audience(&key)?, &concerned) {
                    (Audience::One(subject), Some(subjects)) => subjects.contains(subject),
                    _ => true,
                };
                if is_concerned && (kind != UpdateKind::Delete || self.effects.may_give_by_deletion(&key)?) {
                    differences.insert(key);
                }
            }
            Ok(read <= MAX_LATER_UPDATES && differences.len() <= MAX_DIFFERENCES)
        };
        // Otherwise each part would decode all of the writes, and all earlier parts.
        let is_skipped = |at| {
            self.later.is_own_undo(at).unwrap_or(false)
                || (skips_own && self.later.is_being_undone(at).unwrap_or(false))
        };
        let mut is_within_limits = Ok(true);
        self.changes.source.state().changes_at(
            self.latest.store,
            range.since,
            end,
            &|at| !is_skipped(at),
            &mut |at, change| {
                is_within_limits = add(at, change);
                if matches!(is_within_limits, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            },
        )?;
        Ok(is_within_limits?.then_some(differences))
    }

    /// Marks what the write gave, and the undo does not take.
    fn mark_remaining_access(&self, part: &mut [Reversal]) -> Result<(), StoreError> {
        let States { before, now, planned } = &self.attribute_states(part);
        for reversal in part.iter_mut().filter(|reversal| reversal.is_moved() || reversal.target != reversal.before) {
            let gives = |to| {
                self.effects.of(reversal.key(), (&reversal.before, before), to, Precision::Tuples).map(|it| it.gives)
            };
            reversal.leaves_access =
                gives((&reversal.written, now))? && (reversal.is_moved() || gives((&reversal.target, planned))?);
        }
        Ok(())
    }

    /// Marks what was treated as a ban, and gives access if it is a right: what the write added and the undo leaves, and what
    /// the undo restores against a later revocation.
    fn mark_exclusions_that_grant(&self, part: &mut [Reversal]) -> Result<(), StoreError> {
        let States { before, now, planned } = &self.attribute_states(part);
        let mut widened = Vec::new();
        for reversal in part.iter_mut() {
            let key = reversal.key();
            let (was, will_be): (Side<'_>, Side<'_>) =
                ((&reversal.before[..], before), (&reversal.target[..], planned));
            if self.effects.widens(key, was, will_be)? {
                reversal.leaves_access |= self.effects.widens(key, was, (&reversal.written[..], now))?;
            } else if self.effects.widens(key, (&reversal.current[..], now), will_be)? {
                widened.push(reversal);
            }
        }
        let keys = widened.iter().map(|reversal| reversal.key().clone()).collect();
        let deleted = self.later.intents(IntentKind::Deletion, &keys, self.at)?;
        let touched = self.later.intents(IntentKind::Touch, &keys, self.at)?;
        for reversal in widened {
            reversal.overrides_revocation = reversal.contradicting_write(&deleted, &touched).is_some();
        }
        Ok(())
    }
}

fn update_of(Undone { tuple, result, .. }: &Undone) -> Option<TupleUpdate> {
    match result {
        UndoResult::Restored => Some(TupleUpdate { kind: UpdateKind::Touch, tuple: tuple.clone() }),
        UndoResult::Deleted => {
            Some(TupleUpdate { kind: UpdateKind::Delete, tuple: Tuple::unqualified(tuple.key.clone()) })
        }
        UndoResult::AsBefore
        | UndoResult::ChangedSince
        | UndoResult::Contradicted(_)
        | UndoResult::Moved(_)
        | UndoResult::OwnedBySource(_)
        | UndoResult::RefusedBySchema(_)
        | UndoResult::NewAccess(_)
        | UndoResult::WithoutRestriction
        | UndoResult::Unordered(_)
        | UndoResult::TooManyConsequences => None,
    }
}

fn no_write(at: Revision) -> Error {
    let message = format!(
        "nothing was written: the entry at index {at} changed no relationship of this store; name the zookie that the \
         write itself returned"
    );
    Error::new(ErrorCode::InvalidArgument, message)
}

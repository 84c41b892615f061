//! The simulation's oracle: a reference model that replays the committed log to compute the expected states and
//! answers. It is as simple as possible, and does not use the product's own code for that.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::model::{
    Precondition, PreconditionKind, Qualifiers, Revision, StoreRecord, SubjectRelationFilter, TimestampMs, Tuple,
    TupleFilter, TupleKey, TupleUpdate, UpdateKind,
};
use quorate_raft::simulation::LoggedEntry;
use quorate_state_machine::{
    ChangeReleases, CommandBody, DeleteStep, DeleteTuples, FilterMatches, OpenfgaChange, PrescanResult,
    PrescannedChange, TupleChange, WriteSchema, WriteTuples,
};

use crate::history::{Seen, Verdict, WallClocks};
use crate::schema_versions::{ActiveSchemas, VersionChangeResult, Versions};
use crate::suspensions::Suspended;
use crate::workload::{Query, WITHOUT_BANNED, op_of};

/// A tuple with its qualifiers, and whether it was written or deleted. A new schema counts as written.
pub type Change = (bool, String);

/// How a new schema appears among the changes of a watcher.
pub const SCHEMA: &str = "schema";

/// The effect of one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    pub index: u64,
    /// The number that its client gave the change.
    pub op: Option<u64>,
    pub key: Option<String>,
    /// Whether the cluster made it without a request.
    pub unasked: bool,
    /// Whether it took effect.
    pub done: bool,
    /// How many tuples a deletion by filter removed.
    pub count: Option<u64>,
    /// What it changed.
    pub changes: Vec<Change>,
}

/// All states of one store in a run.
#[derive(Default)]
pub struct Model {
    pub effects: Vec<Effect>,
    /// The versions of each tuple, with their indexes.
    history: BTreeMap<TupleKey, Vec<(u64, Option<Qualifiers>)>>,
    /// Which schema answers a check.
    pub active_schemas: ActiveSchemas,
    /// Who is denied everything.
    pub suspended: Suspended,
    /// The cluster's time, by index.
    times: Vec<(u64, u64)>,
    clocks: WallClocks,
    /// The cluster's removals of expired tuples: index, time by which they had expired, and number of tuples.
    pub removals: Vec<(u64, TimestampMs, u64)>,
    /// How many changes had wide filters that were evaluated before the proposal.
    pub prescanned: u64,
    /// How many expired tuples were created anew.
    pub replaced: u64,
    /// How many tuples were renewed after the cluster had found them for removal.
    pub renewed: u64,
    /// Indexes whose entries are unknown.
    pub missing: Vec<u64>,
    /// The index at which the store was deleted.
    pub deleted: Option<u64>,
}

/// The state while the log is replayed.
struct State {
    tuples: BTreeMap<TupleKey, Qualifiers>,
    schema: Option<Revision>,
    time: TimestampMs,
    /// The keys of the changes that took effect.
    keys: BTreeSet<String>,
    /// The index of the last write of each tuple.
    written: BTreeMap<TupleKey, u64>,
    versions: Versions,
}

impl Default for State {
    fn default() -> Self {
        Self {
            tuples: BTreeMap::new(),
            schema: None,
            time: TimestampMs(0),
            keys: BTreeSet::new(),
            written: BTreeMap::new(),
            versions: Versions::default(),
        }
    }
}

/// The change of a tuple, as a watcher receives it.
pub fn change(update: &TupleUpdate) -> Change {
    (update.kind != UpdateKind::Delete, name(&update.tuple))
}

/// A tuple and its qualifiers, as text.
pub fn name(Tuple { key, qualifiers }: &Tuple) -> String {
    let caveat = qualifiers.caveat.as_ref().map(|caveat| format!("[{}:{}]", caveat.name, caveat.context_json));
    let expires = qualifiers.expires_at.map(|at| format!("[until {}]", at.0));
    format!("{key}{}{}", caveat.unwrap_or_default(), expires.unwrap_or_default())
}

impl Model {
    /// Replays the log for `store`: only the entries about this store, and those about the whole cluster.
    pub fn replay(log: &[LoggedEntry], clocks: WallClocks, store: &StoreRecord) -> Self {
        let mut model = Self { clocks, ..Self::default() };
        let mut state = State::default();
        let mut expected = 0;
        for entry in log {
            model.missing.extend(expected..entry.index);
            expected = entry.index + 1;
            let Some(command) = &entry.command else { continue };
            state.time = state.time.max(command.proposed_at);
            if let CommandBody::RepairTime(repair) = &*command.body
                && repair.to < repair.from
                && repair.from <= state.time
            {
                state.time = repair.to;
            }
            model.times.push((entry.index, state.time.0));
            if matches!(&*command.body, CommandBody::DeleteStore(delete) if delete.ulid == store.ulid) {
                model.deleted.get_or_insert(entry.index);
            }
            if command.body.store().is_some_and(|about| about != store.id || model.deleted.is_some()) {
                continue;
            }
            if let CommandBody::ChangeReleases(change) = &*command.body {
                model.change_versions(&mut state, entry.index, change);
                continue;
            }
            if let CommandBody::ChangeSuspensions(change) = command.body.change() {
                model.suspended.change(entry.index, change);
            }
            let Some(CommandResult { op, done, count, updates }) = state.decide(&command.body) else { continue };
            let key = command.body.keyed().map(|(_, request)| request.key.as_str().to_owned());
            let repeated = key.as_ref().is_some_and(|key| state.keys.contains(key));
            let done = done && !repeated;
            let unasked = matches!(&*command.body, CommandBody::RemoveExpired(_));
            let mut effect = Effect { index: entry.index, op, key, unasked, done, count: None, changes: Vec::new() };
            if done {
                model.note(&state, entry.index, &command.body, count);
                state.keys.extend(effect.key.clone());
                effect.count = count;
                effect.changes = model.write(&mut state, entry.index, updates);
                if let CommandBody::WriteSchema(write) = &*command.body {
                    state.schema = Some(Revision::new(entry.index));
                    model.active_schemas.enforce(entry.index, write.text.contains(WITHOUT_BANNED));
                    effect.changes = vec![(true, SCHEMA.to_owned())];
                }
                if matches!(&*command.body, CommandBody::Modelled(_)) {
                    state.schema = Some(Revision::new(entry.index));
                }
            }
            model.effects.push(effect);
        }
        model
    }

    /// Watchers are notified if another version may answer somebody from then on.
    fn change_versions(&mut self, state: &mut State, index: u64, change: &ChangeReleases) {
        let mut versions = std::mem::take(&mut state.versions);
        let came = versions.change(index, change, state.schema, state.time, |filter| state.is_there(filter));
        state.versions = versions;
        if let VersionChangeResult::InForce { without_banned } = came {
            state.schema = Some(Revision::new(index));
            self.active_schemas.enforce(index, without_banned);
        }
        if !matches!(came, VersionChangeResult::ToNothing) {
            self.active_schemas.note(index, &state.versions);
            let changes = vec![(true, SCHEMA.to_owned())];
            self.effects.push(Effect { index, op: None, key: None, unasked: true, done: true, count: None, changes });
        }
    }

    /// Counts the cases with expired tuples, before the command changes the state.
    fn note(&mut self, state: &State, index: u64, body: &CommandBody, count: Option<u64>) {
        self.prescanned += u64::from(matches!(body, CommandBody::Prescanned(_)));
        if let CommandBody::RemoveExpired(remove) = body {
            self.removals.push((index, remove.until, count.unwrap_or(0)));
            let is_renewed = |key: &&TupleKey| state.tuples.get(*key).is_some_and(|it| !is_over(it, remove.until));
            self.renewed += remove.keys.iter().filter(is_renewed).count() as u64;
        }
        if let CommandBody::WriteTuples(write) = body {
            let created = write.updates.iter().filter(|update| update.kind == UpdateKind::Create);
            self.replaced += created.filter(|update| state.tuples.contains_key(&update.tuple.key)).count() as u64;
        }
    }

    fn write(&mut self, state: &mut State, index: u64, updates: Vec<TupleUpdate>) -> Vec<Change> {
        let mut changes = Vec::new();
        for mut update in updates {
            if update.kind == UpdateKind::Delete {
                update.tuple.qualifiers = state.tuples.get(&update.tuple.key).cloned().unwrap_or_default();
            }
            let Tuple { key, qualifiers } = &update.tuple;
            let next = (update.kind != UpdateKind::Delete).then(|| qualifiers.clone());
            if state.tuples.get(key) == next.as_ref() {
                continue;
            }
            match &next {
                Some(qualifiers) => {
                    state.tuples.insert(key.clone(), qualifiers.clone());
                    state.written.insert(key.clone(), index);
                }
                None => _ = state.tuples.remove(key),
            }
            self.history.entry(key.clone()).or_default().push((index, next));
            changes.push(change(&update));
        }
        changes
    }

    fn tuple(&self, key: &TupleKey, index: u64) -> Option<&Qualifiers> {
        latest(self.history.get(key)?, index)?.as_ref()
    }

    /// All tuples of the state at `index`, expired ones too.
    pub fn state(&self, index: u64) -> Vec<Tuple> {
        let tuple = |key: &TupleKey| self.tuple(key, index).map(|q| Tuple { key: key.clone(), qualifiers: q.clone() });
        self.history.keys().filter_map(tuple).collect()
    }

    /// The earliest and the latest time by which an answer from the state at `index` may check expirations: a node uses
    /// its own clock, or the log's time if its clock is behind.
    pub fn times(&self, index: u64, seen: &Seen) -> [TimestampMs; 2] {
        self.with_log_time(index, seen, self.clocks.range(seen.node, seen.begun.ms, seen.ended.ms))
    }

    /// The same for a check, which allows only what it would allow with and without a jump that its node distrusts. Only grants
    /// expire here.
    pub fn times_of_check(&self, index: u64, seen: &Seen) -> [TimestampMs; 2] {
        self.with_log_time(index, seen, self.clocks.range_of_grants(seen.node, seen.begun.ms, seen.ended.ms))
    }

    fn with_log_time(&self, index: u64, seen: &Seen, (earliest, last): (u64, u64)) -> [TimestampMs; 2] {
        let cluster = |index: u64| latest(&self.times, index).copied().unwrap_or(0);
        [TimestampMs(earliest.max(cluster(index))), TimestampMs(last.max(cluster(seen.highest)))]
    }

    /// Whether a check has another result than right after the write of the tuple, because the tuple has expired.
    pub fn hangs_on_time(&self, query: &Query, index: u64, seen: &Seen) -> bool {
        let viewer = self.tuple(&query.tuple("viewer"), index);
        viewer.is_some_and(|qualifiers| is_over(qualifiers, self.times(index, seen)[0]))
    }

    /// The possible results of a check on the state at `index`, one for each of the times.
    pub fn verdicts(&self, query: &Query, index: u64, times: [TimestampMs; 2]) -> [Verdict; 2] {
        if self.suspended.has(&query.item().subject.object, index) {
            return [Verdict::Denied; 2];
        }
        let without_banned = self.active_schemas.without_banned(query, index);
        let banned = without_banned && self.tuple(&query.tuple("banned"), index).is_some();
        let viewer = self.tuple(&query.tuple("viewer"), index);
        times.map(|now| match viewer {
            Some(qualifiers) if !banned && !is_over(qualifiers, now) => on_day(qualifiers, query.today),
            Some(_) | None => Verdict::Denied,
        })
    }
}

/// The result of a client's command, as if it were the first with its key.
struct CommandResult {
    op: Option<u64>,
    done: bool,
    count: Option<u64>,
    updates: Vec<TupleUpdate>,
}

fn delete_of(key: TupleKey) -> TupleUpdate {
    TupleUpdate { kind: UpdateKind::Delete, tuple: Tuple::unqualified(key) }
}

impl CommandResult {
    /// A deletion by filter that removes these tuples, with the number that counts; refused if `None`.
    fn removal(delete: &DeleteTuples, removed: Option<(Vec<TupleKey>, usize)>) -> Self {
        let count = removed.as_ref().map(|(_, count)| *count as u64);
        let done = removed.is_some();
        let updates = removed.into_iter().flat_map(|(keys, _)| keys).map(delete_of).collect();
        Self { op: op_of(&delete.metadata_json), done, count, updates }
    }
}

impl State {
    fn decide(&mut self, body: &CommandBody) -> Option<CommandResult> {
        match body {
            CommandBody::WriteTuples(write) => {
                let op = op_of(&write.metadata_json);
                let updates = write.updates.clone();
                Some(CommandResult { op, done: self.allows(write), count: None, updates })
            }
            CommandBody::DeleteTuples(delete) => Some(CommandResult::removal(delete, self.removes(delete))),
            CommandBody::DeleteStep(step) => Some(CommandResult::removal(&step.delete, self.removes_some(step, None))),
            CommandBody::Prescanned(PrescannedChange { change, found }) => {
                let mut result = self.decide_prescanned(change, found);
                if !self.knows(change, found) {
                    (result.done, result.count, result.updates) = (false, None, Vec::new());
                }
                Some(result)
            }
            CommandBody::WriteSchema(write) => {
                let op = op_of(&write.text);
                let done = self.allows_schema(write);
                Some(CommandResult { op, done, count: None, updates: Vec::new() })
            }
            CommandBody::Modelled(change) => self.decide_model(change),
            CommandBody::RemoveExpired(remove) => {
                let is_over = |key: &&TupleKey| self.tuples.get(*key).is_some_and(|it| is_over(it, remove.until));
                let updates: Vec<_> = remove.keys.iter().filter(is_over).cloned().map(delete_of).collect();
                Some(CommandResult { op: None, done: true, count: Some(updates.len() as u64), updates })
            }
            CommandBody::RaiseLevel(_)
            | CommandBody::ChangeCounter(_)
            | CommandBody::AdmitNode(_)
            | CommandBody::AdvanceWatermark { .. }
            | CommandBody::SetFloors(_)
            | CommandBody::SetLocality { .. }
            | CommandBody::SetHomeRegion { .. }
            | CommandBody::RepairTime(_)
            | CommandBody::OpenCluster
            | CommandBody::ChangeCopy(_)
            | CommandBody::ChangeKeys(_)
            | CommandBody::DeleteObject(_)
            | CommandBody::SetTuples(_)
            | CommandBody::MoveTuples(_)
            | CommandBody::AnnounceMemberChange
            | CommandBody::ChangeBackups(_)
            | CommandBody::AlterStore(_)
            | CommandBody::ChangeReadLeases(_)
            | CommandBody::CreateStore(_)
            | CommandBody::DeleteStore(_)
            | CommandBody::SetShadow(_)
            | CommandBody::ChangeSuspensions(_)
            | CommandBody::KeyedSuspensions { .. }
            | CommandBody::ChangeReleases(_)
            | CommandBody::ChangePoints(_)
            | CommandBody::Ingest(_)
            | CommandBody::ChangeJob(_)
            | CommandBody::ChangeSource(_)
            | CommandBody::Authored(_)
            | CommandBody::GuardedUndo(_)
            | CommandBody::UndoTuples(_) => None,
        }
    }

    /// The result of the write of a model. The clients change nothing else in a store of models.
    fn decide_model(&self, change: &OpenfgaChange) -> Option<CommandResult> {
        let (write, done) = match change {
            OpenfgaChange::WriteModel(write) | OpenfgaChange::WriteModelOnce { write, .. } => (write, true),
            OpenfgaChange::ReplaceModel { write, replaces, .. } => {
                (write, *replaces == self.versions.validating_schema(self.schema))
            }
            OpenfgaChange::CreateStore { .. }
            | OpenfgaChange::WriteTuples(_)
            | OpenfgaChange::WriteDated { .. }
            | OpenfgaChange::WriteAssertions { .. } => return None,
        };
        Some(CommandResult { op: op_of(&write.text), done, count: None, updates: Vec::new() })
    }

    /// The result of a change that was checked before. A step goes no further than that verdict did.
    fn decide_prescanned(&mut self, change: &TupleChange, found: &PrescanResult) -> CommandResult {
        let plain = match change {
            TupleChange::Write(write) => CommandBody::WriteTuples(write.clone()),
            TupleChange::Delete(delete) => CommandBody::DeleteTuples(delete.clone()),
            TupleChange::Set(set) => CommandBody::SetTuples(set.clone()),
            TupleChange::DeleteStep(step) => {
                let end = found.removed.as_ref().filter(|found| !found.all).and_then(|found| found.keys.last());
                return CommandResult::removal(&step.delete, self.removes_some(step, end));
            }
        };
        self.decide(&plain).expect("a client asked for it")
    }

    /// Whether the findings decide the change: they are complete, or a tuple that matches now is in them or is newer.
    fn knows(&self, change: &TupleChange, found: &PrescanResult) -> bool {
        let is_seen = |filter: &TupleFilter, known: &FilterMatches| {
            let is_known = |key: &TupleKey| known.keys.contains(key) || self.written[key] > found.at.index();
            self.tuples.iter().any(|(key, it)| !is_over(it, self.time) && is_known(key) && matches(filter, key, it))
        };
        let conditions = change.preconditions().iter().zip(&found.conditions);
        let decided = conditions.filter_map(|(condition, matches)| Some((condition, matches.as_ref()?)));
        // One that may stop at its limit removes the first matches of now, whatever was found before.
        let needs_all = matches!(change, TupleChange::Delete(delete) if !delete.allow_partial);
        decided.into_iter().all(|(condition, matches)| matches.all || is_seen(&condition.filter, matches))
            && (!needs_all || found.removed.as_ref().is_none_or(|matches| matches.all))
    }

    fn is_there(&self, filter: &TupleFilter) -> bool {
        self.tuples.iter().any(|(key, qualifiers)| !is_over(qualifiers, self.time) && matches(filter, key, qualifiers))
    }

    fn holds(&self, conditions: &[Precondition]) -> bool {
        conditions.iter().all(|it| self.is_there(&it.filter) == (it.kind == PreconditionKind::MustMatch))
    }

    fn allows(&self, write: &WriteTuples) -> bool {
        let stands = |it: &Qualifiers| !is_over(it, self.time);
        let exists = |update: &TupleUpdate| {
            update.kind == UpdateKind::Create && self.tuples.get(&update.tuple.key).is_some_and(stands)
        };
        Some(write.schema_revision) == self.versions.validating_schema(self.schema)
            && self.holds(&write.preconditions)
            && !write.updates.iter().any(exists)
    }

    fn allows_schema(&self, write: &WriteSchema) -> bool {
        write.replaces == self.versions.validating_schema(self.schema)
            && !self.versions.is_rolling()
            && self.time >= write.expired_by
            && !write.orphan_guards.iter().any(|guard| self.is_there(guard))
    }

    /// The tuples that a deletion by filter removes, and how many of them count; `None` if it is refused.
    fn removes(&self, delete: &DeleteTuples) -> Option<(Vec<TupleKey>, usize)> {
        if !self.holds(&delete.preconditions) {
            return None;
        }
        let limit = usize::try_from(delete.limit).expect("small");
        let mut keys = Vec::new();
        let mut count = 0;
        for (key, qualifiers) in self.tuples.iter().filter(|(key, it)| matches(&delete.filter, key, it)) {
            if !is_over(qualifiers, self.time) {
                if count == limit && !delete.allow_partial {
                    return None;
                }
                if count == limit {
                    break;
                }
                count += 1;
            }
            keys.push(key.clone());
        }
        Some((keys, count))
    }

    /// The same for a step of a deletion: it begins after a tuple, and ends when enough is removed.
    fn removes_some(
        &self,
        DeleteStep { delete, after }: &DeleteStep,
        end: Option<&TupleKey>,
    ) -> Option<(Vec<TupleKey>, usize)> {
        if !self.holds(&delete.preconditions) {
            return None;
        }
        let mut keys = Vec::new();
        let mut count = 0;
        let is_behind = |key: &TupleKey| after.as_ref().is_none_or(|after| key > after);
        let is_within = |key: &TupleKey| is_behind(key) && end.is_none_or(|end| key <= end);
        let behind = self.tuples.iter().filter(|(key, _)| is_within(key));
        for (key, qualifiers) in behind.filter(|(key, it)| matches(&delete.filter, key, it)) {
            if count as u64 == delete.limit {
                break;
            }
            count += usize::from(!is_over(qualifiers, self.time));
            keys.push(key.clone());
        }
        Some((keys, count))
    }
}

/// The last of `values` up to `index`.
pub fn latest<T>(values: &[(u64, T)], index: u64) -> Option<&T> {
    let upto = values.partition_point(|(at, _)| *at <= index);
    values[..upto].last().map(|(_, value)| value)
}

/// Whether the tuple has expired.
pub fn is_over(qualifiers: &Qualifiers, now: TimestampMs) -> bool {
    qualifiers.expires_at.is_some_and(|at| at <= now)
}

/// The result of the caveat.
fn on_day(qualifiers: &Qualifiers, today: Option<i64>) -> Verdict {
    let Some(caveat) = &qualifiers.caveat else { return Verdict::Allowed };
    let day = caveat.context_json.strip_prefix("{\"day\":").and_then(|rest| rest.strip_suffix('}'));
    match (day, today) {
        (Some(day), Some(today)) if day == today.to_string() => Verdict::Allowed,
        (Some(_), Some(_)) => Verdict::Denied,
        (None, _) | (_, None) => Verdict::Conditional,
    }
}

fn matches(filter: &TupleFilter, key: &TupleKey, qualifiers: &Qualifiers) -> bool {
    let TupleFilter { resource_type, resource_id, resource_id_prefix, relation, subject, traits } = filter;
    assert!(resource_id_prefix.is_none(), "the workload asks for no prefix");
    let subject_fits = subject.as_ref().is_none_or(|subject| {
        // All subjects of the workload are objects themselves.
        let relation_fits = !matches!(subject.relation, SubjectRelationFilter::Relation(_));
        relation_fits
            && subject.subject_type == key.subject.object.object_type
            && subject.subject_id.as_ref().is_none_or(|id| *id == key.subject.object.object_id)
    });
    let traits_fit = traits.as_ref().is_none_or(|traits| {
        let caveat = qualifiers.caveat.as_ref().map(|caveat| &caveat.name);
        traits.caveat.as_ref() == caveat && traits.expires == qualifiers.expires_at.is_some()
    });
    subject_fits
        && traits_fit
        && resource_type.as_ref().is_none_or(|wanted| *wanted == key.resource.object_type)
        && resource_id.as_ref().is_none_or(|wanted| *wanted == key.resource.object_id)
        && relation.as_ref().is_none_or(|wanted| *wanted == key.relation)
}

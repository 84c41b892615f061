//! Finds the changes of an undo that would admit a subject who was denied both before the write and before the undo.
//!
//! Example: Tom was a viewer of `document:plan`, and banned. A write deleted his grant, and a later write lifted the ban.
//! Restoring the grant would give Tom access that he never had.
//!
//! So new access needs two things at one permission, object and subject: a change of the undo that grants, and a *difference*
//! from the state before the write that grants too. Only where both meet are the three states (`states`) evaluated, for every
//! future time and each outcome of the caveats. A change that is not proved safe within the limits is not made.
//!
//! A later version of the schema is a difference too. For it, a second comparison evaluates the state before the write under
//! the schema of that time.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;

use quorate_core::caveat::{Caveat, CaveatContext, ParameterType};
use quorate_core::engine::{Budget, CheckContext, Plan, check};
use quorate_core::model::{
    Decision, Error, ObjectId, ObjectRef, RelationName, SubjectRef, TimestampMs, Tuple, TupleFilter, TupleKey, TypeName,
};
use quorate_core::schema::{AttributeHolder, Call, Member, Rewrite, Schema, TypeMember};
use quorate_storage::store::{StoreError, TupleReader};

use super::effects::{Audience, Effects, Gain, Target, Version};
use super::reversal::Reversal;
use super::states::{Assumptions, States, stored_values, subject_of};
use super::undo_request::UndoResult;

/// The rows that all comparisons of one part read at most.
const MAX_READS: u64 = 1_000_000;
/// The caveats whose outcomes are tried for one query at most.
const MAX_CAVEATS: usize = 10;

/// A change that may give access.
pub(super) struct Suspect {
    pub(super) position: usize,
    /// A later revocation. Then the change may let in nobody, not even those who had access before the write.
    pub(super) objection: Option<UndoResult>,
}

/// Why a change is not shown to be safe.
#[derive(Clone)]
enum Unsafe {
    /// This query may get an allow.
    Admits(Box<TupleKey>),
    TooMuchWork,
    Failed(Error),
}

impl From<StoreError> for Unsafe {
    fn from(error: StoreError) -> Self {
        Self::Failed(error.into())
    }
}

/// The search, for one part of an undo.
pub(super) struct NewAccess<'a> {
    pub(super) effects: &'a Effects<'a>,
    /// The schemas that were active before the write, and now. They say what each state can have stored.
    pub(super) schemas: [&'a Schema; 2],
    /// The places that may differ from before the write, beside those of the part; `None` if they are too many to list.
    pub(super) differences: Option<BTreeSet<TupleKey>>,
    /// The schema from before the write, unless what later versions give more is meant.
    pub(super) earlier: Option<&'a Arc<Schema>>,
    pub(super) now: TimestampMs,
    pub(super) reads: Cell<u64>,
}

impl NewAccess<'_> {
    /// The positions of the `suspects` that must be left out, each with the reason.
    pub(super) fn find(
        &self,
        part: &[Reversal],
        suspects: &[Suspect],
        states: &States<'_>,
    ) -> Result<BTreeMap<usize, UndoResult>, Error> {
        let mut found = BTreeMap::new();
        let versions = &self.effects.versions;
        let later = versions.iter().filter(|version| version.is_later && self.earlier.is_some());
        for (version, earlier) in versions.iter().map(|it| (it, None)).chain(later.map(|it| (it, self.earlier))) {
            let mut comparison = Comparison::new(self, version, earlier, states);
            if let Some(earlier) = earlier {
                comparison.list_redefined(earlier)?;
            } else if let Some(differences) = &self.differences {
                comparison.list_differences(differences.iter().chain(part.iter().map(Reversal::key)))?;
            }
            for Suspect { position, objection } in suspects {
                if found.contains_key(position) || (earlier.is_some() && objection.is_some()) {
                    continue;
                }
                let why = match comparison.examine(&part[*position], objection.is_some()) {
                    Ok(()) => continue,
                    Err(Unsafe::Admits(query)) => UndoResult::NewAccess(query),
                    Err(Unsafe::TooMuchWork) => UndoResult::TooManyConsequences,
                    Err(Unsafe::Failed(error)) => return Err(error),
                };
                found.insert(*position, objection.clone().unwrap_or(why));
            }
        }
        Ok(found)
    }

    fn spend(&self, reads: u64) -> Result<(), Unsafe> {
        self.reads.set(self.reads.get() + reads);
        if self.reads.get() > MAX_READS { Err(Unsafe::TooMuchWork) } else { Ok(()) }
    }
}

/// Those whom some differences concern; `None` for anybody.
type Subjects = Option<HashSet<ObjectRef>>;

/// The search under one version.
struct Comparison<'a> {
    search: &'a NewAccess<'a>,
    version: &'a Version,
    /// The schema for the state before the write, if it is not that of `version`.
    earlier: Option<&'a Arc<Schema>>,
    states: &'a States<'a>,
    /// The differences that give access, in groups that reach the same targets.
    groups: Vec<Subjects>,
    /// The groups that reach each target.
    reached: HashMap<TypeMember, HashMap<Option<ObjectId>, Vec<usize>>>,
    /// For a gain of the undo, where it meets each group.
    meetings: HashMap<Gain, Rc<BTreeMap<usize, BTreeSet<Target>>>>,
    verdicts: HashMap<(TupleKey, bool), Result<(), Unsafe>>,
    /// For the state before the write and for the others: with the real caveats, and with caveats that hold.
    plans: OnceCell<[[Plan; 2]; 2]>,
}

impl<'a> Comparison<'a> {
    fn new(
        search: &'a NewAccess<'a>,
        version: &'a Version,
        earlier: Option<&'a Arc<Schema>>,
        states: &'a States<'a>,
    ) -> Self {
        let (groups, reached, meetings, verdicts, plans) = Default::default();
        Self { search, version, earlier, states, groups, reached, meetings, verdicts, plans }
    }

    /// What the version defines otherwise than `earlier` concerns anybody, at any object.
    fn list_redefined(&mut self, earlier: &Schema) -> Result<(), StoreError> {
        for member in self.search.effects.redefined(self.version, earlier)? {
            self.reached.entry(member).or_default().insert(None, vec![self.groups.len()]);
        }
        self.groups.push(None);
        Ok(())
    }

    fn list_differences<'k>(&mut self, keys: impl Iterator<Item = &'k TupleKey>) -> Result<(), StoreError> {
        let effects = self.search.effects;
        let States { before, planned, .. } = self.states;
        let mut positions: HashMap<Gain, usize> = HashMap::new();
        for key in keys {
            let [old, new] = [self.stored_at(before, key)?, self.stored_at(planned, key)?];
            let Some(gain) = effects.gain(self.version, key, (&old, before), (&new, planned))? else { continue };
            if !positions.contains_key(&gain) {
                for (member, id) in effects.targets(self.version, &gain)? {
                    self.reached.entry(member).or_default().entry(id).or_default().push(self.groups.len());
                }
                positions.insert(gain.clone(), self.groups.len());
                self.groups.push(Some(HashSet::new()));
            }
            match (effects.audience(key)?, &mut self.groups[positions[&gain]]) {
                (Audience::One(subject), Some(subjects)) => subjects.extend([subject.clone()]),
                (_, subjects) => *subjects = None,
            }
        }
        Ok(())
    }

    /// What stands in the place of `key`.
    fn stored_at(&self, state: &dyn TupleReader, key: &TupleKey) -> Result<Vec<Tuple>, StoreError> {
        let attribute = self.version.schema.attribute(key.resource.object_type.as_str(), key.relation.as_str());
        if attribute.is_some_and(|of| !of.is_set) {
            return stored_values(state, key);
        }
        let stored = state.lookup(key)?.filter(|qualifiers| !qualifiers.expired(self.search.now));
        Ok(stored.map(|qualifiers| Tuple { key: key.clone(), qualifiers }).into_iter().collect())
    }

    /// Where `gain` meets each group of differences.
    fn meetings(&mut self, gain: Gain) -> Result<Rc<BTreeMap<usize, BTreeSet<Target>>>, Unsafe> {
        if let Some(known) = self.meetings.get(&gain) {
            return Ok(Rc::clone(known));
        }
        let mut meetings: BTreeMap<usize, BTreeSet<Target>> = BTreeMap::new();
        for (member, id) in self.search.effects.targets(self.version, &gain)? {
            let Some(reached) = self.reached.get(&member) else { continue };
            let met: Vec<(&Option<ObjectId>, &Vec<usize>)> = match &id {
                Some(_) => [&id, &None].into_iter().filter_map(|id| reached.get_key_value(id)).collect(),
                None => reached.iter().collect(),
            };
            for (other, groups) in met {
                self.search.spend(groups.len() as u64)?;
                for group in groups {
                    meetings.entry(*group).or_default().insert((member.clone(), id.clone().or_else(|| other.clone())));
                }
            }
        }
        Ok(Rc::clone(self.meetings.entry(gain).or_insert(Rc::new(meetings))))
    }

    /// Shows that a change lets in nobody new. `is_strict` compares with the present state alone.
    fn examine(&mut self, reversal: &Reversal, is_strict: bool) -> Result<(), Unsafe> {
        let (effects, key) = (self.search.effects, reversal.key());
        let States { now, planned, .. } = self.states;
        let [old, new] = [self.stored_at(now, key)?, self.stored_at(planned, key)?];
        let Some(gain) = effects.gain(self.version, key, (&old, now), (&new, planned))? else { return Ok(()) };
        if is_strict || (self.search.differences.is_none() && self.earlier.is_none()) {
            return effects
                .targets(self.version, &gain)?
                .iter()
                .try_for_each(|target| self.ask_all(key, target, None, is_strict));
        }
        if self.groups.is_empty() {
            return Ok(());
        }
        for (group, targets) in self.meetings(gain)?.iter() {
            let subjects: Option<Vec<ObjectRef>> = match (&self.groups[*group], effects.audience(key)?) {
                (Some(subjects), Audience::One(subject)) if !subjects.contains(subject) => continue,
                (Some(subjects), Audience::Members | Audience::Anybody) => Some(subjects.iter().cloned().collect()),
                (None, _) | (_, Audience::One(_)) => None,
            };
            targets.iter().try_for_each(|target| self.ask_all(key, target, subjects.as_deref(), false))?;
        }
        Ok(())
    }

    /// Asks about `target` for `subjects`, or else for all whom a change of `key` concerns.
    fn ask_all(
        &mut self,
        key: &TupleKey,
        target: &Target,
        subjects: Option<&[ObjectRef]>,
        is_strict: bool,
    ) -> Result<(), Unsafe> {
        let ((object_type, permission), id) = target;
        let resources = match id {
            Some(id) => [ObjectRef { object_type: object_type.clone(), object_id: id.clone() }].into(),
            None => self.objects(object_type, None)?,
        };
        for resource in resources {
            let subjects: BTreeSet<ObjectRef> =
                match (subjects, self.search.effects.audience(key)?, &key.subject.relation) {
                    (Some(subjects), ..) => subjects.iter().cloned().collect(),
                    (None, Audience::One(subject), _) => [subject.clone()].into(),
                    (None, Audience::Members, Some(relation)) => {
                        let members = self.subjects_below(&key.subject.object, relation)?;
                        let has_anybody = members.iter().any(|member| member.object_id.is_wildcard());
                        if has_anybody { &members | &self.subjects_below(&resource, permission)? } else { members }
                    }
                    (None, ..) => self.subjects_below(&resource, permission)?,
                };
            for subject in
                subjects.into_iter().filter(|it| self.version.schema.definitions.contains_key(&it.object_type))
            {
                self.search.spend(1)?;
                let subject = SubjectRef::direct(subject);
                let asked = (TupleKey { resource: resource.clone(), relation: permission.clone(), subject }, is_strict);
                if !self.verdicts.contains_key(&asked) {
                    self.verdicts.insert(asked.clone(), self.ask(&asked.0, is_strict));
                }
                self.verdicts[&asked].clone()?;
            }
        }
        Ok(())
    }

    /// The objects of a type that have tuples, perhaps in one relation; and the wildcard, which stands for all others.
    fn objects(&self, object_type: &TypeName, relation: Option<&RelationName>) -> Result<BTreeSet<ObjectRef>, Unsafe> {
        let filter = TupleFilter {
            resource_type: Some(object_type.clone()),
            relation: relation.cloned(),
            ..TupleFilter::default()
        };
        let mut objects = BTreeSet::from([anybody(object_type)]);
        for state in [&self.states.before, &self.states.now] {
            let left = usize::try_from(MAX_READS.saturating_sub(self.search.reads.get())).unwrap_or_default();
            let mut rows = 0;
            let rest = state.scan_some(&filter, None, left.max(1), &mut |row| {
                rows += 1;
                objects.insert(row.tuple.key.resource);
                ControlFlow::Continue(())
            })?;
            self.search.spend(if rest.is_some() { MAX_READS } else { rows } + 1)?;
        }
        Ok(objects)
    }

    /// All subjects for which a member of an object can differ from what it is for a wildcard, and those wildcards.
    fn subjects_below(&self, object: &ObjectRef, member: &RelationName) -> Result<BTreeSet<ObjectRef>, Unsafe> {
        let schema = &self.version.schema;
        let mut subjects = BTreeSet::new();
        let mut open = vec![(object.clone(), member.clone())];
        let mut seen = HashSet::new();
        let mut calls = HashSet::new();
        while let Some(next) = open.pop() {
            let (object, name) = &next;
            let Some(member) = schema.member(object.object_type.as_str(), name.as_str()) else { continue };
            if !seen.insert(next.clone()) {
                continue;
            }
            let leaves = match member {
                Member::Relation(_) => vec![&Rewrite::Written],
                Member::Permission(permission) => permission.rewrite.leaves(),
            };
            for leaf in leaves {
                match leaf {
                    Rewrite::Written => {
                        for SubjectRef { object, relation } in self.named(object, name)? {
                            match relation {
                                Some(relation) => open.push((object, relation)),
                                None => subjects.extend([object]),
                            }
                        }
                    }
                    Rewrite::Computed(other) => open.push((object.clone(), other.clone())),
                    Rewrite::Arrow { tupleset, target, .. } => {
                        open.extend(self.named(object, tupleset)?.into_iter().map(|it| (it.object, target.clone())));
                    }
                    Rewrite::Itself => subjects.extend([object.clone()]),
                    Rewrite::Call(call) => {
                        subjects.extend(schema.definitions.keys().map(anybody));
                        for read in call.attributes().filter(|read| read.holder == AttributeHolder::Subject) {
                            let has_it = |of: &&TypeName| schema.attribute(of.as_str(), read.name.as_str()).is_some();
                            calls.extend(
                                schema.definitions.keys().filter(has_it).map(|of| (of.clone(), read.name.clone())),
                            );
                        }
                    }
                    Rewrite::Nil | Rewrite::Union(_) | Rewrite::Intersection(_) | Rewrite::Exclusion(..) => {}
                }
            }
        }
        for (object_type, attribute) in calls {
            subjects.extend(self.objects(&object_type, Some(&attribute))?);
        }
        Ok(subjects)
    }

    /// The subjects of a relation in any of the states.
    fn named(&self, object: &ObjectRef, relation: &RelationName) -> Result<BTreeSet<SubjectRef>, Unsafe> {
        let mut named = BTreeSet::new();
        for state in [&self.states.before, &self.states.now] {
            state.subjects(object, relation, &mut |row| {
                named.extend(subject_of(row));
                if self.search.spend(1).is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        self.search.spend(1).map(|()| named)
    }

    /// Shows that the planned state allows a query only when and where another state does.
    fn ask(&self, query: &TupleKey, is_strict: bool) -> Result<(), Unsafe> {
        let [real, holding] = self.plans.get_or_init(|| {
            let real = [self.earlier.unwrap_or(&self.version.schema), &self.version.schema];
            let [active_before, active] = self.search.schemas;
            [real.map(Arc::clone), real.map(|schema| Arc::new(with_holding_caveats(schema)))]
                .map(|[before, other]| [Plan::beside(before, active_before), Plan::beside(other, active)])
        });
        // Each case is a time, and perhaps outcomes of caveats.
        let mut cases: Vec<(TimestampMs, Option<Assumptions>)> = vec![(self.search.now, None)];
        while let Some((time, assumed)) = cases.pop() {
            let fixed = assumed.as_ref().map(Vec::len);
            self.states.assume(assumed);
            let safe_until = self.safe_until(if fixed.is_some() { holding } else { real }, query, time, is_strict);
            let met = self.states.assume(None);
            match (safe_until?, fixed) {
                (Safety::Unproved, None) => cases.push((time, Some(Vec::new()))),
                (Safety::Until(until), None) => cases.extend(until.map(|until| (until, None))),
                (Safety::Until(until), Some(fixed)) if met.len() <= MAX_CAVEATS => {
                    for failing in fixed..met.len() {
                        cases.push((time, Some([&met[..failing], &[(met[failing].0.clone(), false)]].concat())));
                    }
                    cases.extend(until.map(|until| (until, Some(met))));
                }
                (_, Some(_)) => return Err(Unsafe::Admits(Box::new(query.clone()))),
            }
        }
        Ok(())
    }

    /// A query is safe while the planned state denies it, or another state allows it.
    fn safe_until(
        &self,
        [plan_before, plan]: &[Plan; 2],
        TupleKey { resource, relation, subject }: &TupleKey,
        time: TimestampMs,
        is_strict: bool,
    ) -> Result<Safety, Unsafe> {
        let States { before, now, planned } = self.states;
        let context = CheckContext::without_suspensions(time, CaveatContext::new());
        let (resource, subject) = (&or_stranger(resource), &SubjectRef::direct(or_stranger(&subject.object)));
        let proofs = [
            (plan, planned, Decision::Denied),
            (plan, now, Decision::Allowed),
            (plan_before, before, Decision::Allowed),
        ];
        for (plan, state, wanted) in proofs.into_iter().take(if is_strict { 2 } else { 3 }) {
            // A check that fails proves nothing.
            let Ok(outcome) = check(plan, state, resource, relation, subject, &context, &Budget::default()) else {
                self.search.spend(MAX_READS / 100)?;
                continue;
            };
            self.search.spend(outcome.reads + 1)?;
            if outcome.decision == wanted {
                return Ok(Safety::Until(outcome.holds_until));
            }
        }
        Ok(Safety::Unproved)
    }
}

enum Safety {
    Unproved,
    /// `None` is for ever.
    Until(Option<TimestampMs>),
}

fn anybody(object_type: &TypeName) -> ObjectRef {
    ObjectRef { object_type: object_type.clone(), object_id: ObjectId::wildcard() }
}

/// In place of a wildcard, an object that no tuple names.
fn or_stranger(object: &ObjectRef) -> ObjectRef {
    if !object.object_id.is_wildcard() {
        return object.clone();
    }
    let id = format!("{:032x}", rand::random::<u128>());
    ObjectRef::kept(object.object_type.as_str(), &id).expect("digits are an id")
}

/// The same schema, in which the caveats of tuples always hold. One that a permission calls stays as it is.
fn with_holding_caveats(schema: &Schema) -> Schema {
    let members = schema.definitions.values().flat_map(|definition| definition.members.values());
    let mut called = HashSet::new();
    for member in members {
        let Member::Permission(permission) = member else { continue };
        for leaf in permission.rewrite.leaves() {
            if let Rewrite::Call(call) = leaf
                && let Call::Caveat { name, .. } = &**call
            {
                called.insert(name);
            }
        }
    }
    let parameters = [("_unused".to_owned(), ParameterType::Bool)].into();
    let mut holding = schema.clone();
    for (name, caveat) in holding.caveats.iter_mut().filter(|(name, _)| !called.contains(name)) {
        *caveat = Arc::new(Caveat::compile(name, &parameters, "true").expect("a constant compiles"));
    }
    holding
}

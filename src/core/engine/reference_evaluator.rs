//! The reference evaluator, against which tests compare the engine: computes, for every relation and permission of
//! every object, the whole set of its subjects, each with its value in Kleene's three-valued logic.
//!
//! It shares neither code nor method with the engine: sets instead of queries, iteration instead of search, three
//! values instead of two queries. A set says for each of its subjects whether it is certainly in the set or depends
//! on conditions. Values are ordered (out, open, in), union takes the greater, intersection the lesser, and without
//! exclusion the sets grow from nothing to the least fixpoint. Exclusion follows the well-founded semantics, computed
//! by the alternating fixpoint (van Gelder, 1989): an overestimate of what is excluded gives an underestimate of all
//! sets, and the other way round, until neither changes. If both then differ, the value is undefined: it would follow
//! from its own opposite. In addition, [`ReferenceEvaluator::stratified`] says whether a node can meet an exclusion in a cycle
//! at all.
//!
//! A *call* (an operand that attributes decide) is the set of all subjects for which it holds. Where it is unknown, a
//! subject is in the set for excluding and not in the one for granting.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{ObjectId, ObjectRef, RelationName, SubjectRef, TupleKey, TypeName};
use crate::schema::{
    AllowedSubject, ArrowKind, Call, Definition, Member, Permission, Relation, Rewrite, Schema, WildcardSubjects,
};

pub type ObjectMember = (ObjectRef, RelationName);

/// A member of an object (a *spot*), and whether its set is used for excluding.
type Role = (ObjectMember, bool);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TupleVerdict {
    Yes,
    /// It exists, but its caveat is false.
    No,
    /// It depends on these parameters; [`FAILED`] is among them if its caveat fails.
    Open(BTreeSet<String>),
}

/// Says whether a call holds for an object and a subject; `None` if that is unknown.
pub type Calls<'a> = &'a dyn Fn(&Call, &ObjectRef, &SubjectRef) -> Option<TupleVerdict>;

/// Stands for a failed caveat among the names that a value depends on.
pub const FAILED: &str = "!";

/// How certainly a subject is in a set; it is out if it is not listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    Open,
    In,
}

type Subjects = BTreeMap<SubjectRef, Value>;
type Sets = BTreeMap<Role, Subjects>;
type Names = BTreeMap<(Role, SubjectRef), BTreeSet<String>>;

/// What the reference says of one query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Truth {
    /// The subject has the member.
    True,
    False,
    /// It depends on these names.
    Open(BTreeSet<String>),
    /// The answer would follow from its own opposite.
    Undefined,
}

/// Every answer over one schema and one set of tuples.
pub struct ReferenceEvaluator {
    least: Sets,
    greatest: Sets,
    names: Names,
    unstratified: BTreeSet<Role>,
}

impl ReferenceEvaluator {
    /// Evaluates over the objects of `universe`, which has every object that a tuple or a query names. `tuples` has
    /// no expired ones.
    ///
    /// `strange` has the tuples that the schema does not accept, if any: none of these grants anything, but each still
    /// excludes. So each spot then has two sets, one for granting and one for excluding.
    pub fn new(
        schema: &Schema,
        tuples: &[(TupleKey, TupleVerdict)],
        universe: &BTreeSet<ObjectRef>,
        strange: Option<&BTreeSet<TupleKey>>,
        calls: Calls<'_>,
    ) -> Self {
        let has_sides = strange.is_some() || schema.outline.uses_attributes;
        let (schema, origins) = &with_named_right_sides(schema);
        let world = World { schema, origins, tuples, universe, strange, calls, has_sides };
        let mut least = Sets::new();
        loop {
            let greatest = world.grow(&least);
            let next = world.grow(&greatest);
            if next == least {
                let unstratified = world.unstratified();
                let names = world.names(&least);
                return Self { least, greatest, names, unstratified };
            }
            least = next;
        }
    }

    pub fn truth(&self, spot: &ObjectMember, subject: &SubjectRef) -> Truth {
        let goal = (spot.clone(), false);
        match (value(&self.least, &goal, subject), value(&self.greatest, &goal, subject)) {
            (Some(Value::In), Some(Value::In)) => Truth::True,
            (Some(Value::Open), Some(Value::Open)) => {
                Truth::Open(self.names.get(&(goal, subject.clone())).cloned().unwrap_or_default())
            }
            (None, None) => Truth::False,
            _ => Truth::Undefined,
        }
    }

    /// Whether no exclusion that `spot` depends on, however remotely, is in a cycle with its right side.
    pub fn stratified(&self, spot: &ObjectMember) -> bool {
        !self.unstratified.contains(&(spot.clone(), false))
    }
}

fn value(sets: &Sets, goal: &Role, subject: &SubjectRef) -> Option<Value> {
    sets.get(goal)?.get(subject).copied()
}

fn unite(into: &mut Subjects, other: Subjects) {
    for (subject, value) in other {
        let held = into.entry(subject).or_insert(value);
        *held = value.max(*held);
    }
}

fn intersect(left: Subjects, right: &Subjects) -> Subjects {
    let both = |(subject, value): (SubjectRef, Value)| right.get(&subject).map(|other| (subject, value.min(*other)));
    left.into_iter().filter_map(both).collect()
}

fn subtract(left: Subjects, right: &Subjects) -> Subjects {
    let rest = |(subject, value): (SubjectRef, Value)| match right.get(&subject) {
        None => Some((subject, value)),
        Some(Value::Open) => Some((subject, Value::Open)),
        Some(Value::In) => None,
    };
    left.into_iter().filter_map(rest).collect()
}

/// For each permission that stands for a part of another permission: the name under which the other permission's tuples are
/// written.
type Origins = BTreeMap<(TypeName, RelationName), RelationName>;

/// Gives the right side of every exclusion a permission of its own, so that negation applies to names only.
fn with_named_right_sides(schema: &Schema) -> (Schema, Origins) {
    let mut definitions = BTreeMap::new();
    let mut origins = Origins::new();
    for (name, definition) in &schema.definitions {
        let mut members = definition.members.clone();
        // Attributes are read only by calls, so they get no sets of subjects.
        members.retain(|_, member| member.attribute().is_none());
        let mut fresh = BTreeMap::new();
        for (member_name, member) in &mut members {
            if let Member::Permission(permission) = member {
                let known = fresh.len();
                let written = permission.written.as_ref();
                permission.rewrite = name_right_sides(&permission.rewrite, written, &mut fresh);
                let parts = (known..fresh.len()).map(|part| ((name.clone(), right_side(part)), member_name.clone()));
                origins.extend(parts);
            }
        }
        members.extend(fresh);
        definitions.insert(name.clone(), Definition { name: name.clone(), members });
    }
    let caveats = schema.caveats.clone();
    let everyone = schema.everyone;
    (Schema { definitions, caveats, everyone, ..Schema::default() }, origins)
}

fn right_side(number: usize) -> RelationName {
    RelationName::new(&format!("right_side{number}")).unwrap()
}

fn name_right_sides(
    rewrite: &Rewrite,
    written: Option<&Relation>,
    fresh: &mut BTreeMap<RelationName, Member>,
) -> Rewrite {
    let mut each =
        |operands: &[Rewrite]| operands.iter().map(|operand| name_right_sides(operand, written, fresh)).collect();
    match rewrite {
        Rewrite::Nil
        | Rewrite::Itself
        | Rewrite::Written
        | Rewrite::Computed(_)
        | Rewrite::Arrow { .. }
        | Rewrite::Call(_) => rewrite.clone(),
        Rewrite::Union(operands) => Rewrite::Union(each(operands)),
        Rewrite::Intersection(operands) => Rewrite::Intersection(each(operands)),
        Rewrite::Exclusion(left, right) => {
            let left = name_right_sides(left, written, fresh);
            let right = name_right_sides(right, written, fresh);
            let name = right_side(fresh.len());
            fresh.insert(name.clone(), Member::Permission(Permission { rewrite: right, written: written.cloned() }));
            Rewrite::Exclusion(Box::new(left), Box::new(Rewrite::Computed(name)))
        }
    }
}

struct World<'a> {
    schema: &'a Schema,
    origins: &'a Origins,
    tuples: &'a [(TupleKey, TupleVerdict)],
    universe: &'a BTreeSet<ObjectRef>,
    /// The tuples that the schema does not accept, if that matters.
    strange: Option<&'a BTreeSet<TupleKey>>,
    calls: Calls<'a>,
    /// Whether each spot has two sets.
    has_sides: bool,
}

impl World<'_> {
    fn goals(&self) -> impl Iterator<Item = (Role, &Member)> {
        let sides: &[bool] = if self.has_sides { &[false, true] } else { &[false] };
        self.universe.iter().flat_map(move |object| {
            let members = self.schema.definitions.get(&object.object_type).into_iter().flat_map(|d| &d.members);
            let spots = members.map(|(name, member)| ((object.clone(), name.clone()), member));
            spots.flat_map(move |(spot, member)| sides.iter().map(move |takes| ((spot.clone(), *takes), member)))
        })
    }

    /// Whether the right side of an exclusion is used for excluding.
    fn turned(&self, takes: bool) -> bool {
        self.has_sides && !takes
    }

    /// The least sets, if the subjects in `excluded` are excluded.
    fn grow(&self, excluded: &Sets) -> Sets {
        let mut sets = Sets::new();
        loop {
            let mut next = Sets::new();
            for (goal, member) in self.goals() {
                let mut subjects = match member {
                    Member::Relation(_) => self.relation(&goal, &sets),
                    Member::Permission(permission) => self.rewrite(&goal, &permission.rewrite, &sets, excluded),
                };
                let (object, name) = goal.0.clone();
                subjects.insert(SubjectRef { object, relation: Some(name) }, Value::In);
                next.insert(goal, subjects);
            }
            if next == sets {
                return sets;
            }
            sets = next;
        }
    }

    fn relation(&self, goal: &Role, sets: &Sets) -> Subjects {
        let mut subjects = Subjects::new();
        for (subject, holds) in self.admitted(goal) {
            let led = self.led_to(subject, sets, goal.1);
            unite(&mut subjects, limited(led, holds));
        }
        subjects
    }

    /// All subjects that a tuple's subject stands for.
    fn led_to(&self, subject: &SubjectRef, sets: &Sets, takes: bool) -> Subjects {
        if subject.is_wildcard() {
            return self.everyone(&subject.object.object_type);
        }
        let mut subjects = Subjects::from([(subject.clone(), Value::In)]);
        if let Some(relation) = &subject.relation {
            unite(&mut subjects, set(sets, &subject.object, relation, takes));
        }
        subjects
    }

    /// All objects of a type, and also their usersets if wildcards stand for them.
    fn everyone(&self, object_type: &TypeName) -> Subjects {
        self.everyone_of(object_type, self.schema.everyone == WildcardSubjects::WithUsersets)
    }

    fn everyone_of(&self, object_type: &TypeName, with_usersets: bool) -> Subjects {
        let members = &self.schema.definitions[object_type].members;
        let of_type = self.universe.iter().filter(|object| object.object_type == *object_type);
        let subjects = of_type.flat_map(|object| {
            let names = members.keys().filter(move |_| with_usersets);
            let usersets = names.map(|name| SubjectRef { object: object.clone(), relation: Some(name.clone()) });
            usersets.chain([SubjectRef::direct(object.clone())])
        });
        subjects.map(|subject| (subject, Value::In)).collect()
    }

    fn rewrite(&self, at: &Role, rewrite: &Rewrite, sets: &Sets, excluded: &Sets) -> Subjects {
        let ((object, name), takes) = at;
        match rewrite {
            Rewrite::Nil => Subjects::new(),
            Rewrite::Itself => Subjects::from([(SubjectRef::direct(object.clone()), Value::In)]),
            Rewrite::Written => self.relation(at, sets),
            Rewrite::Call(call) => {
                let all = self.schema.definitions.keys().flat_map(|of| self.everyone_of(of, true).into_keys());
                let valued = all.filter_map(|subject| match (self.calls)(call, object, &subject) {
                    Some(TupleVerdict::Yes) => Some((subject, Value::In)),
                    Some(TupleVerdict::Open(_)) => Some((subject, Value::Open)),
                    Some(TupleVerdict::No) => None,
                    None => takes.then_some((subject, Value::In)),
                });
                valued.collect()
            }
            Rewrite::Computed(name) => set(sets, object, name, *takes),
            Rewrite::Arrow { tupleset, target, kind } => {
                let from = ((object.clone(), tupleset.clone()), *takes);
                let mut each = self.hops(&from).map(|(to, holds)| limited(set(sets, to, target, *takes), holds));
                match kind {
                    ArrowKind::Any => each.fold(Subjects::new(), union),
                    ArrowKind::All => {
                        each.next().map_or_else(Subjects::new, |first| each.fold(first, |a, b| intersect(a, &b)))
                    }
                }
            }
            Rewrite::Union(operands) => {
                operands.iter().map(|it| self.rewrite(at, it, sets, excluded)).fold(Subjects::new(), union)
            }
            Rewrite::Intersection(operands) => {
                let mut each = operands.iter().map(|operand| self.rewrite(at, operand, sets, excluded));
                each.next().map_or_else(Subjects::new, |first| each.fold(first, |a, b| intersect(a, &b)))
            }
            Rewrite::Exclusion(left, right) => {
                let other = ((object.clone(), name.clone()), self.turned(*takes));
                let left = self.rewrite(at, left, sets, excluded);
                subtract(left, &self.rewrite(&other, right, excluded, excluded))
            }
        }
    }

    /// The names that each open value depends on, given all values: those of a part count if the part is open itself.
    fn names(&self, sets: &Sets) -> Names {
        let mut names = Names::new();
        loop {
            let mut next = Names::new();
            for (goal, member) in self.goals() {
                let open = sets[&goal].iter().filter(|(_, value)| **value == Value::Open);
                for (subject, _) in open {
                    let given = SubjectResults { sets, names: &names, subject };
                    let found = match member {
                        Member::Relation(_) => self.names_of_relation(&goal, &given),
                        Member::Permission(permission) => self.names_of_rewrite(&goal, &permission.rewrite, &given),
                    };
                    next.insert((goal.clone(), subject.clone()), found);
                }
            }
            if next == names {
                return names;
            }
            names = next;
        }
    }

    fn names_of_relation(&self, goal: &Role, given: &SubjectResults<'_>) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for (subject, holds) in self.admitted(goal) {
            let led = self.led_to(subject, given.sets, goal.1).get(given.subject).copied();
            let below = subject.relation.as_ref().map(|relation| ((subject.object.clone(), relation.clone()), goal.1));
            found.extend(given.names_of_tuple(holds, led, below));
        }
        found
    }

    fn names_of_rewrite(&self, at: &Role, rewrite: &Rewrite, given: &SubjectResults<'_>) -> BTreeSet<String> {
        let here = self.rewrite(at, rewrite, given.sets, given.sets).get(given.subject).copied();
        if here != Some(Value::Open) {
            return BTreeSet::new();
        }
        let ((object, name), takes) = at;
        match rewrite {
            Rewrite::Nil | Rewrite::Itself => BTreeSet::new(),
            Rewrite::Written => self.names_of_relation(at, given),
            Rewrite::Call(call) => match (self.calls)(call, object, given.subject) {
                Some(TupleVerdict::Open(names)) => names,
                Some(TupleVerdict::Yes | TupleVerdict::No) | None => BTreeSet::new(),
            },
            Rewrite::Computed(name) => given.names_at(((object.clone(), name.clone()), *takes)),
            Rewrite::Arrow { tupleset, target, kind: _ } => {
                let from = ((object.clone(), tupleset.clone()), *takes);
                let each = self.hops(&from).map(|(to, holds)| {
                    let below = ((to.clone(), target.clone()), *takes);
                    given.names_of_tuple(holds, value(given.sets, &below, given.subject), Some(below))
                });
                each.flatten().collect()
            }
            Rewrite::Union(operands) | Rewrite::Intersection(operands) => {
                operands.iter().flat_map(|operand| self.names_of_rewrite(at, operand, given)).collect()
            }
            Rewrite::Exclusion(left, right) => {
                let other = ((object.clone(), name.clone()), self.turned(*takes));
                let mut found = self.names_of_rewrite(at, left, given);
                found.extend(self.names_of_rewrite(&other, right, given));
                found
            }
        }
    }

    /// The subjects of the tuples under a member, as far as the member admits them. If acceptance matters, a tuple that is not
    /// accepted exists but does not hold, unless it excludes.
    fn admitted(&self, ((object, name), takes): &Role) -> impl Iterator<Item = (&SubjectRef, &TupleVerdict)> {
        let written = self.schema.member(object.object_type.as_str(), name.as_str()).and_then(Member::written);
        let name = self.origins.get(&(object.object_type.clone(), name.clone())).unwrap_or(name).clone();
        let here = self.tuples.iter().filter(move |(key, _)| key.resource == *object && key.relation == name);
        here.filter_map(move |(key, holds)| match (written?, self.strange) {
            (_, Some(strange)) if !takes && strange.contains(key) => Some((&key.subject, &TupleVerdict::No)),
            (_, Some(_)) => Some((&key.subject, holds)),
            (relation, None) => relation.allows(&kind(&key.subject)).then_some((&key.subject, holds)),
        })
    }

    fn hops(&self, goal: &Role) -> impl Iterator<Item = (&ObjectRef, &TupleVerdict)> {
        self.admitted(goal)
            .filter(|(subject, _)| !subject.is_wildcard())
            .map(|(subject, holds)| (&subject.object, holds))
    }

    /// What a member depends on; `true` marks the right side of an exclusion.
    fn dependencies(&self, goal: &Role, member: &Member) -> Vec<(Role, bool)> {
        match member {
            Member::Relation(_) => self.usersets(goal).map(|userset| (userset, false)).collect(),
            Member::Permission(permission) => {
                let mut found = Vec::new();
                self.mentioned(goal, &permission.rewrite, false, &mut found);
                found
            }
        }
    }

    fn usersets(&self, goal: &Role) -> impl Iterator<Item = Role> {
        let takes = goal.1;
        let counting = self.admitted(goal).filter(|(_, holds)| **holds != TupleVerdict::No);
        counting.filter_map(move |(subject, _)| Some(((subject.object.clone(), subject.relation.clone()?), takes)))
    }

    fn mentioned(&self, at: &Role, rewrite: &Rewrite, negated: bool, found: &mut Vec<(Role, bool)>) {
        let ((object, name), takes) = at;
        match rewrite {
            Rewrite::Nil | Rewrite::Itself | Rewrite::Call(_) => {}
            Rewrite::Written => found.extend(self.usersets(at).map(|userset| (userset, negated))),
            Rewrite::Computed(name) => found.push((((object.clone(), name.clone()), *takes), negated)),
            Rewrite::Arrow { tupleset, target, kind: _ } => {
                let from = ((object.clone(), tupleset.clone()), *takes);
                let followed = self.hops(&from).filter(|(_, holds)| **holds != TupleVerdict::No);
                found.extend(followed.map(|(object, _)| (((object.clone(), target.clone()), *takes), negated)));
            }
            Rewrite::Union(operands) | Rewrite::Intersection(operands) => {
                operands.iter().for_each(|operand| self.mentioned(at, operand, negated, found));
            }
            Rewrite::Exclusion(left, right) => {
                let other = ((object.clone(), name.clone()), self.turned(*takes));
                self.mentioned(at, left, negated, found);
                self.mentioned(&other, right, true, found);
            }
        }
    }

    /// Every place from which an exclusion in a cycle with its right side can be reached.
    fn unstratified(&self) -> BTreeSet<Role> {
        let edges: BTreeMap<Role, Vec<(Role, bool)>> =
            self.goals().map(|(goal, member)| (goal.clone(), self.dependencies(&goal, member))).collect();
        let reached: BTreeMap<&Role, BTreeSet<&Role>> =
            edges.keys().map(|goal| (goal, reachable(&edges, goal))).collect();
        let guilty: BTreeSet<&Role> = edges
            .iter()
            .filter(|(goal, out)| {
                out.iter().any(|(to, negated)| {
                    *negated && (to == *goal || reached.get(to).is_some_and(|back| back.contains(goal)))
                })
            })
            .map(|(goal, _)| goal)
            .collect();
        let tainted = |goal: &Role| guilty.contains(goal) || reached[goal].iter().any(|to| guilty.contains(to));
        edges.keys().filter(|goal| tainted(goal)).cloned().collect()
    }
}

/// One subject's values and names so far.
struct SubjectResults<'g> {
    sets: &'g Sets,
    names: &'g Names,
    subject: &'g SubjectRef,
}

impl SubjectResults<'_> {
    fn names_at(&self, goal: Role) -> BTreeSet<String> {
        self.names.get(&(goal, self.subject.clone())).cloned().unwrap_or_default()
    }

    /// The names for a tuple that leads to a set in which the subject has the value `led`; `below` says which set.
    fn names_of_tuple(&self, holds: &TupleVerdict, led: Option<Value>, below: Option<Role>) -> BTreeSet<String> {
        let (Some(led), true) = (led, *holds != TupleVerdict::No) else { return BTreeSet::new() };
        let mut found = BTreeSet::new();
        if let TupleVerdict::Open(names) = holds {
            found.extend(names.iter().cloned());
        }
        if let (Value::Open, Some(below)) = (led, below) {
            found.extend(self.names_at(below));
        }
        found
    }
}

fn limited(subjects: Subjects, holds: &TupleVerdict) -> Subjects {
    match holds {
        TupleVerdict::Yes => subjects,
        TupleVerdict::No => Subjects::new(),
        TupleVerdict::Open(_) => subjects.into_keys().map(|subject| (subject, Value::Open)).collect(),
    }
}

fn union(mut left: Subjects, right: Subjects) -> Subjects {
    unite(&mut left, right);
    left
}

fn reachable<'a>(edges: &'a BTreeMap<Role, Vec<(Role, bool)>>, from: &Role) -> BTreeSet<&'a Role> {
    let mut seen = BTreeSet::new();
    let mut queue: Vec<&Role> = edges.get(from).into_iter().flatten().map(|(to, _)| to).collect();
    while let Some(goal) = queue.pop() {
        if seen.insert(goal) {
            queue.extend(edges.get(goal).into_iter().flatten().map(|(to, _)| to));
        }
    }
    seen
}

fn set(sets: &Sets, object: &ObjectRef, member: &RelationName, takes: bool) -> Subjects {
    sets.get(&((object.clone(), member.clone()), takes)).cloned().unwrap_or_default()
}

fn kind(subject: &SubjectRef) -> AllowedSubject {
    let object_type: TypeName = subject.object.object_type.clone();
    match &subject.relation {
        Some(relation) => AllowedSubject::Userset(object_type, relation.clone()),
        None if subject.object.object_id.as_str() == ObjectId::WILDCARD => AllowedSubject::Wildcard(object_type),
        None => AllowedSubject::Direct(object_type),
    }
}

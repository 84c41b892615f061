//! Generates random schemas and *claims* (invariants and assumptions) in both schema languages, for the prover's tests.
//! Each schema uses a random subset of the language, since a small one that has only recursion finds other bugs than
//! one that has everything.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use quorate_core::caveat::ValueType;
use quorate_core::model::{CaveatName, RelationName, TypeName};
use quorate_core::schema::{
    AllowedSubject, ArrowKind, AttributeDefault, AttributeType, Call, Definition, Implication, Member, Permission,
    Relation, Rewrite, Schema, TypeRestriction, spicedb,
};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::json;

use super::dependencies::self_excluding;
use super::text::reread;

const PERMISSIONS: [&str; 5] = ["edit", "view", "share", "audit", "manage"];

/// The caveats, attributes and calls of random schemas. Groups lack attributes, so some subjects cannot have a value.
static DECLARED: LazyLock<Schema> = LazyLock::new(|| {
    let text = "
        use attributes
        caveat holds(flag bool) { flag }
        caveat at_least(have int, need int) { have >= need }
        caveat among(many list<int>, one int) { one in many }
        definition user { attribute level: int; attribute flag: bool; attribute tags: set<int> }
        definition group { attribute flag: bool }
        definition folder {
            attribute level: int; attribute flag: bool
            permission calls = flag + subject.flag + holds(flag) + holds(subject.flag) + holds(context.open) +
                at_least(level, 1) + at_least(level, 2) + at_least(1, level) + at_least(subject.level, 1) +
                at_least(subject.level, level) + at_least(level, subject.level) + at_least(context.hour, level) +
                among(subject.tags, level) + among(subject.tags, 1) +
                has(level) + has(flag) + has(subject.level) + has(subject.flag) + has(subject.tags)
        }";
    spicedb::parse(text).expect("a valid schema")
});

/// The parts of the language that a schema uses.
#[derive(Debug, Clone)]
pub(super) struct Features {
    pub(super) is_model: bool,
    all: bool,
    itself: bool,
    wildcards: bool,
    usersets: bool,
    caveats: bool,
    expirations: bool,
    /// Few, so that the same call stands in several places.
    pub(super) calls: Vec<Rewrite>,
}

impl Features {
    fn random(rng: &mut StdRng) -> Self {
        let is_model = rng.random_bool(0.25);
        let share = *pick(rng, &[0.0, 0.2, 0.35, 0.6]);
        let Some(Member::Permission(calls)) = DECLARED.member("folder", "calls") else { panic!("it is declared") };
        let calls = calls.rewrite.leaves();
        let count = if !is_model && rng.random_bool(share) { rng.random_range(1..=3) } else { 0 };
        Self {
            is_model,
            all: !is_model && rng.random_bool(0.4),
            itself: !is_model && rng.random_bool(share),
            wildcards: rng.random_bool(share),
            usersets: rng.random_bool(share + 0.2),
            caveats: rng.random_bool(share),
            expirations: !is_model && rng.random_bool(share),
            calls: (0..count).map(|_| (*pick(rng, &calls)).clone()).collect(),
        }
    }

    /// Those that a change of `schema` may use: what it has, and at times more.
    pub(super) fn of(schema: &Schema, rng: &mut StdRng) -> Self {
        let is_model = schema.outline.is_model;
        let members = schema.definitions.values().flat_map(|it| it.members.values());
        let leaves: Vec<&Rewrite> = members.filter_map(rewrite_of).flat_map(Rewrite::leaves).collect();
        let has_all = leaves.iter().any(|it| matches!(it, Rewrite::Arrow { kind: ArrowKind::All, .. }));
        Self {
            is_model,
            all: has_all,
            itself: leaves.contains(&&Rewrite::Itself),
            wildcards: rng.random_bool(0.5),
            usersets: rng.random_bool(0.5),
            caveats: true,
            expirations: !is_model && rng.random_bool(0.3),
            calls: leaves.into_iter().filter(|it| matches!(it, Rewrite::Call(_))).cloned().collect(),
        }
    }
}

pub(super) fn pick<'a, T>(rng: &mut StdRng, among: &'a [T]) -> &'a T {
    among.choose(rng).expect("there is one")
}

pub(super) fn type_name(text: &str) -> TypeName {
    TypeName::new(text).expect("a valid name")
}

pub(super) fn relation_name(text: &str) -> RelationName {
    RelationName::new(text).expect("a valid name")
}

pub(super) fn rewrite_of(member: &Member) -> Option<&Rewrite> {
    match member {
        Member::Relation(_) => None,
        Member::Permission(permission) => Some(&permission.rewrite),
    }
}

/// The relations and permissions of a definition.
pub(super) fn member_names(definition: &Definition) -> Vec<RelationName> {
    definition.members.iter().filter(|(_, it)| it.attribute().is_none()).map(|(name, _)| name.clone()).collect()
}

pub(super) fn minus(base: Rewrite, removed: Rewrite) -> Rewrite {
    Rewrite::Exclusion(Box::new(base), Box::new(removed))
}

pub(super) fn random_operator(rng: &mut StdRng, left: Rewrite, right: Rewrite) -> Rewrite {
    match rng.random_range(0..7) {
        0..3 => Rewrite::Union(vec![left, right]),
        3..5 => Rewrite::Intersection(vec![left, right]),
        _ => minus(left, right),
    }
}

/// A valid schema. One in thirty may exclude itself.
pub(super) fn random_schema(rng: &mut StdRng) -> Schema {
    let features = Features::random(rng);
    let may_exclude_itself = rng.random_ratio(1, 30);
    let mut attempts = (0..1000).filter_map(|_| reread(&draft(rng, &features, may_exclude_itself)).ok());
    attempts.next().expect("most drafts are valid")
}

fn draft(rng: &mut StdRng, features: &Features, may_exclude_itself: bool) -> Schema {
    let mut schema = Schema::default();
    schema.outline.is_model = features.is_model;
    schema.outline.uses_attributes = !features.calls.is_empty();
    if features.caveats || schema.outline.uses_attributes {
        schema.caveats = DECLARED.caveats.clone();
    }
    let mut sizes = vec![("folder", rng.random_range(2..=PERMISSIONS.len())), ("user", 0)];
    match rng.random_range(0..10) {
        0..3 => sizes = vec![("folder", rng.random_range(1..=3)), ("group", rng.random_range(1..=2)), ("user", 0)],
        3 => sizes = vec![("folder", rng.random_range(1..=3)), ("user", 1)],
        _ => {}
    }
    for (name, permissions) in &sizes {
        let relations = ["parent", "owner", "viewer", "link"].into_iter();
        let relations =
            relations.take(if *permissions == 0 { 0 } else { rng.random_range(2..=4).min(permissions + 2) });
        let mut members: BTreeMap<_, _> =
            relations.map(|it| (relation_name(it), Member::Relation(Relation::of(Vec::new())))).collect();
        let empty = Member::Permission(Permission::computed(Rewrite::Nil));
        members.extend(PERMISSIONS[..*permissions].iter().map(|it| (relation_name(it), empty.clone())));
        let attributes = DECLARED.definitions[*name].members.iter().filter(|_| schema.outline.uses_attributes);
        members
            .extend(attributes.filter_map(|(name, it)| Some((name.clone(), random_attribute(rng, it.attribute()?)))));
        schema.definitions.insert(type_name(name), Definition { name: type_name(name), members });
    }
    for definition in schema.clone().definitions.values() {
        for name in member_names(definition).into_iter().filter(|it| !PERMISSIONS.contains(&it.as_str())) {
            let is_followed = ["parent", "link"].contains(&name.as_str());
            let relation = random_relation(rng, &schema, features, is_followed.then_some(&definition.name));
            *member_mut(&mut schema, &definition.name, &name) = Member::Relation(relation);
        }
    }
    let is_tangled = rng.random_bool(0.25);
    for (rank, name) in PERMISSIONS.map(relation_name).iter().enumerate() {
        for (object_type, _) in sizes.iter().filter(|(_, permissions)| rank < *permissions) {
            let object_type = type_name(object_type);
            for _ in 0..20 {
                let later = if is_tangled { &[] } else { &PERMISSIONS[rank + 1..] };
                let scope = Scope { schema: &schema, features, object_type: &object_type, own: Some(name), later };
                let permission = scope.permission(rng);
                *member_mut(&mut schema, &object_type, name) = Member::Permission(permission);
                if may_exclude_itself || self_excluding(&schema, &schema).is_empty() {
                    break;
                }
            }
        }
    }
    schema
}

/// An attribute, of which half have a default.
pub(super) fn random_attribute(rng: &mut StdRng, of: AttributeType) -> Member {
    let constants = match of.value {
        _ if of.is_set => [json!([]), json!([1]), json!([0, 2])],
        ValueType::Bool => [json!(true), json!(true), json!(false)],
        _ => [json!(0), json!(1), json!(2)],
    };
    let default = rng.random_bool(0.5).then(|| AttributeDefault::new(of, pick(rng, &constants)).ok());
    Member::Relation(Relation::of_attribute(of, default.flatten()))
}

pub(super) fn member_mut<'a>(schema: &'a mut Schema, object_type: &TypeName, name: &RelationName) -> &'a mut Member {
    schema.definitions.get_mut(object_type).and_then(|it| it.members.get_mut(name)).expect("the schema has it")
}

/// A relation for users, or one that leads to further objects of the type `followed`.
pub(super) fn random_relation(
    rng: &mut StdRng,
    schema: &Schema,
    features: &Features,
    followed: Option<&TypeName>,
) -> Relation {
    let first = followed.cloned().unwrap_or_else(|| type_name("user"));
    let mut allowed = vec![with_traits(rng, schema, features, AllowedSubject::Direct(first))];
    while rng.random_bool(0.45) {
        let kind = random_kind(rng, schema, features);
        let fits = match kind.subject {
            AllowedSubject::Direct(_) => true,
            AllowedSubject::Wildcard(_) => followed.is_none(),
            AllowedSubject::Userset(..) => followed.is_none() || !features.is_model,
        };
        if fits && !allowed.contains(&kind) {
            allowed.push(kind);
        }
    }
    Relation::of(allowed)
}

pub(super) fn random_kind(rng: &mut StdRng, schema: &Schema, features: &Features) -> TypeRestriction {
    let definitions: Vec<&Definition> =
        schema.definitions.values().filter(|it| !schema.is_value_type(it.name.as_str())).collect();
    let definition = *pick(rng, &definitions);
    let of = definition.name.clone();
    let subject = match member_names(definition).choose(rng) {
        _ if features.wildcards && rng.random_bool(0.4) => AllowedSubject::Wildcard(of),
        Some(name) if features.usersets && rng.random_bool(0.8) => AllowedSubject::Userset(of, name.clone()),
        Some(_) | None => AllowedSubject::Direct(of),
    };
    with_traits(rng, schema, features, subject)
}

pub(super) fn with_traits(
    rng: &mut StdRng,
    schema: &Schema,
    features: &Features,
    subject: AllowedSubject,
) -> TypeRestriction {
    let caveats: Vec<&CaveatName> = schema.caveats.keys().collect();
    let caveat = caveats.choose(rng).filter(|_| features.caveats && rng.random_bool(0.5)).map(|it| (*it).clone());
    TypeRestriction { subject, caveat, expires: features.expirations && rng.random_bool(0.4) }
}

/// What a random expression may name.
pub(super) struct Scope<'a> {
    pub(super) schema: &'a Schema,
    pub(super) features: &'a Features,
    pub(super) object_type: &'a TypeName,
    /// The permission that it is for. Arrows often lead back to it.
    pub(super) own: Option<&'a RelationName>,
    /// Permissions that are seldom named, so that recursion lies in layers.
    pub(super) later: &'a [&'a str],
}

impl Scope<'_> {
    fn permission(&self, rng: &mut StdRng) -> Permission {
        let rewrite = match self.own.filter(|_| rng.random_bool(0.5)) {
            Some(own) => {
                let step = self.arrow(rng, "parent", own.clone());
                let base = self.expression(rng, 1, true);
                let guard = self.expression(rng, 1, true);
                match rng.random_range(0..6) {
                    0 | 1 => Rewrite::Union(vec![base, step]),
                    2 => Rewrite::Union(vec![base, Rewrite::Intersection(vec![guard, step])]),
                    3 => Rewrite::Union(vec![base, minus(step, guard)]),
                    4 => minus(Rewrite::Union(vec![base, step]), guard),
                    _ => Rewrite::Intersection(vec![Rewrite::Union(vec![base, step]), guard]),
                }
            }
            None => self.expression(rng, 2, false),
        };
        if self.features.is_model && rng.random_bool(0.3) {
            let written = Some(random_relation(rng, self.schema, self.features, None));
            return Permission { rewrite: random_operator(rng, Rewrite::Written, rewrite), written };
        }
        Permission::computed(rewrite)
    }

    /// An expression of at most `depth` levels of operators. With `is_excluded`, it seldom leads to the own permission.
    pub(super) fn expression(&self, rng: &mut StdRng, depth: usize, is_excluded: bool) -> Rewrite {
        if depth == 0 || rng.random_bool(if depth == 1 { 0.6 } else { 0.15 }) {
            return self.leaf(rng, is_excluded);
        }
        let left = self.expression(rng, depth - 1, is_excluded);
        match rng.random_range(0..7) {
            0..3 => Rewrite::Union(vec![left, self.expression(rng, depth - 1, is_excluded)]),
            3..5 => Rewrite::Intersection(vec![left, self.expression(rng, depth - 1, is_excluded)]),
            _ => minus(left, self.expression(rng, depth - 1, true)),
        }
    }

    fn leaf(&self, rng: &mut StdRng, is_excluded: bool) -> Rewrite {
        let definition = &self.schema.definitions[self.object_type];
        let has_attributes = |call: &Call| call.attributes().all(|it| definition.members.contains_key(&it.name));
        match (rng.random_range(0..40), self.features.calls.choose(rng)) {
            (0, _) if !self.features.is_model => return Rewrite::Nil,
            (1..6, _) if self.features.itself => return Rewrite::Itself,
            (6..16, Some(leaf @ Rewrite::Call(call))) if has_attributes(call) => return leaf.clone(),
            _ => {}
        }
        let steps = self.steps();
        if !steps.is_empty() && rng.random_bool(0.5) {
            let (tupleset, to) = *pick(rng, &steps);
            let own = self.own.filter(|own| !is_excluded && to.members.contains_key(*own) && rng.random_bool(0.4));
            let target = own.cloned().unwrap_or_else(|| self.name(rng, to));
            return self.arrow(rng, tupleset.as_str(), target);
        }
        Rewrite::Computed(self.name(rng, definition))
    }

    /// The relations that an arrow can follow, each with a type that it leads to.
    fn steps(&self) -> Vec<(&RelationName, &Definition)> {
        let mut steps = Vec::new();
        for (name, member) in &self.schema.definitions[self.object_type].members {
            let Member::Relation(Relation { allowed, attribute: None, .. }) = member else { continue };
            let can_follow = allowed.iter().all(|it| match it.subject {
                AllowedSubject::Direct(_) => true,
                AllowedSubject::Wildcard(_) => false,
                AllowedSubject::Userset(..) => !self.features.is_model,
            });
            let types = allowed.iter().filter_map(|it| self.schema.definitions.get(it.subject.subject_type()));
            steps.extend(types.filter(|it| can_follow && !member_names(it).is_empty()).map(|it| (name, it)));
        }
        steps
    }

    fn arrow(&self, rng: &mut StdRng, tupleset: &str, target: RelationName) -> Rewrite {
        let kind = if self.features.all && rng.random_bool(0.4) { ArrowKind::All } else { ArrowKind::Any };
        Rewrite::Arrow { tupleset: RelationName::kept(tupleset).expect("a valid name"), target, kind }
    }

    fn name(&self, rng: &mut StdRng, definition: &Definition) -> RelationName {
        let names = member_names(definition);
        loop {
            let name = pick(rng, &names);
            let is_rare =
                self.own == Some(name) || ["parent", "link"].iter().chain(self.later).any(|it| *it == name.as_str());
            if !is_rare || rng.random_bool(0.1) {
                return name.clone();
            }
        }
    }
}

/// A claim with small sides, of which a fair share is true.
pub(super) fn random_claim(rng: &mut StdRng, schema: &Schema) -> Implication {
    let definitions: Vec<&Definition> = schema.definitions.values().filter(|it| !member_names(it).is_empty()).collect();
    let object_type = &pick(rng, &definitions).name;
    let features = &Features::of(schema, rng);
    let scope = Scope { schema, features, object_type, own: None, later: &["owner", "viewer"] };
    let wider = Scope { later: &[], ..scope };
    let mut premise = scope.expression(rng, 0, false);
    let mut conclusion = if rng.random_bool(0.15) { Rewrite::Nil } else { scope.expression(rng, 0, false) };
    while rng.random_bool(0.4) {
        let more = wider.expression(rng, 1, false);
        match rng.random_range(0..4) {
            0 => premise = minus(premise, more),
            1 => conclusion = Rewrite::Union(vec![conclusion, more]),
            _ => premise = Rewrite::Intersection(vec![premise, more]),
        }
    }
    Implication { object_type: object_type.clone(), premise, conclusion }
}

/// An assumption, mostly about relations, as people state them.
pub(super) fn random_assumption(rng: &mut StdRng, schema: &Schema) -> Implication {
    let claim = random_claim(rng, schema);
    let features = &Features::of(schema, rng);
    let scope = Scope { schema, features, object_type: &claim.object_type, own: None, later: &PERMISSIONS };
    let premise = if rng.random_bool(0.7) { scope.expression(rng, 1, false) } else { claim.premise };
    Implication { premise, ..claim }
}

//! A bit-parallel evaluator for the prover's tests: evaluates schemas for one subject in a whole batch of *worlds*
//! (small data sets) at once, far faster than the reference evaluator. It only proposes worlds: the reference evaluator
//! confirms each that counts, and is compared with it on random ones.
//!
//! It shares nothing with the prover. Every relation and permission of every object is a gate, and the gates are
//! iterated to their fixpoint.

use std::ops::Range;

use foldhash::HashMap;
use quorate_core::caveat::{ArgumentValue, Caveat, CaveatContext, CaveatOutcome, ValueType};
use quorate_core::model::{
    CaveatUse, ObjectId, ObjectRef, Qualifiers, RelationName, SubjectRef, Tuple, TupleKey, TypeName,
};
use quorate_core::schema::{
    AllowedSubject, Argument, ArrowKind, AttributeDefault, AttributeHolder, AttributeRef, AttributeType, Call,
    InvalidTuples, Member, Rewrite, Schema, TypeRestriction, WildcardSubjects,
};
use serde_json::Value as Json;

use super::reference::{defines, json_of};
use super::worlds::{Alternative, Batch, Lanes, Space};
use crate::Example;

/// The number of a gate.
pub(super) type Wire = usize;

const FALSE: Wire = 0;
const TRUE: Wire = 1;

enum Gate {
    Any(Vec<Wire>),
    All(Vec<Wire>),
    Minus(Wire, Wire),
}

/// The schemas of a case, with stored contexts for their caveats.
pub(super) struct Schemas<'a> {
    all: Vec<&'a Schema>,
    /// For each caveat, one context for each way in which it can fall, with whether it holds in each schema.
    contexts: HashMap<&'a str, Vec<(String, Vec<bool>)>>,
}

impl<'a> Schemas<'a> {
    pub(super) fn new(all: Vec<&'a Schema>) -> Self {
        let mut contexts = HashMap::<&str, Vec<(String, Vec<bool>)>>::default();
        for (name, caveat) in all.iter().flat_map(|it| &it.caveats) {
            let known = contexts.entry(name.as_str()).or_default();
            for context in contexts_of(caveat) {
                let evaluate = |it: &Caveat| it.evaluate_within(&context, &CaveatContext::new(), &mut 1_000_000);
                let holds = |schema: &&Schema| {
                    schema.caveats.get(name).is_none_or(|it| evaluate(it) == Ok(CaveatOutcome::True))
                };
                let results: Vec<bool> = all.iter().map(holds).collect();
                if known.iter().all(|(_, other)| *other != results) {
                    known.push((context.to_json_text(), results));
                }
            }
        }
        Self { all, contexts }
    }
}

/// The ids of the values that are tried.
fn ids(of: ValueType) -> &'static [&'static str] {
    match of {
        ValueType::Bool => &["true", "false"],
        ValueType::Int | ValueType::Uint => &["0", "1", "2"],
        ValueType::String => &["a", "b"],
        ValueType::Double | ValueType::Timestamp | ValueType::Duration | ValueType::IpAddress => {
            panic!("no values of type {of} are tried")
        }
    }
}

fn contexts_of(caveat: &Caveat) -> Vec<CaveatContext> {
    let mut maps = vec![serde_json::Map::new()];
    for (name, of) in caveat.parameters() {
        let of = AttributeType::of_parameter(of).expect("a type whose values are tried");
        let values = ids(of.value).iter().map(|id| json_of(of.value, id));
        let values: Vec<Json> = values.map(|it| if of.is_set { Json::Array(vec![it]) } else { it }).collect();
        let extended = |map: &serde_json::Map<_, _>, value: &Json| {
            map.clone().into_iter().chain([(name.clone(), value.clone())]).collect()
        };
        maps = maps.iter().flat_map(|map| values.iter().map(move |value| extended(map, value))).collect();
    }
    maps.into_iter().map(|map| CaveatContext::from_map(map).expect("a small context")).collect()
}

/// Where an expression is read.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Place {
    side: usize,
    object: ObjectRef,
    /// Whether it is used for excluding, where a call without a value holds and a relationship need not be accepted.
    excludes: bool,
}

/// What a schema makes of one key.
#[derive(Clone, Copy)]
struct Row {
    exists: Wire,
    is_absent: Wire,
    /// For granting, and for excluding.
    counts: [Wire; 2],
}

/// The values that an argument can have, each with the wire that says so; `None` is no usable value.
type Values = Vec<(Wire, Option<ArgumentValue>)>;

pub(super) struct Circuit<'a> {
    schemas: &'a Schemas<'a>,
    subject: SubjectRef,
    objects_per_type: usize,
    pub(super) space: Space,
    wires: usize,
    /// The wires that are set by a batch, each with the alternatives that set it.
    inputs: Vec<(Wire, Vec<usize>)>,
    /// Operands come first, unless they are in a circle.
    gates: Vec<(Wire, Gate)>,
    members: HashMap<(Place, RelationName), Wire>,
    rows: HashMap<TupleKey, Vec<Row>>,
    attributes: HashMap<(ObjectRef, RelationName), Range<usize>>,
    parameters: HashMap<String, Range<usize>>,
}

/// The value of each wire in each world. The two differ where a value would follow from its own opposite.
pub(super) struct Bounds {
    pub(super) certain: Vec<Lanes>,
    pub(super) possible: Vec<Lanes>,
}

pub(super) fn object(object_type: &TypeName, number: usize) -> ObjectRef {
    ObjectRef { object_type: object_type.clone(), object_id: ObjectId::new(&format!("o{number}")).expect("a valid id") }
}

impl<'a> Circuit<'a> {
    pub(super) fn new(schemas: &'a Schemas<'a>, subject: &SubjectRef, objects_per_type: usize) -> Self {
        Self {
            schemas,
            subject: subject.clone(),
            objects_per_type,
            space: Space::default(),
            wires: 2,
            inputs: Vec::new(),
            gates: vec![(TRUE, Gate::All(Vec::new()))],
            members: HashMap::default(),
            rows: HashMap::default(),
            attributes: HashMap::default(),
            parameters: HashMap::default(),
        }
    }

    pub(super) fn objects(&self, object_type: &TypeName) -> Vec<ObjectRef> {
        (0..self.objects_per_type).map(|number| object(object_type, number)).collect()
    }

    /// Whether the subject has `rewrite` on `object` in the schema `side`.
    pub(super) fn has(&mut self, side: usize, object: &ObjectRef, rewrite: &Rewrite) -> Wire {
        if !defines(self.schemas.all[side], &self.subject) {
            return FALSE;
        }
        self.rewrite(&Place { side, object: object.clone(), excludes: false }, None, rewrite)
    }

    /// The alternating fixpoint, as in the reference evaluator.
    pub(super) fn evaluate(&self, batch: &Batch) -> Bounds {
        let mut certain = vec![0; self.wires];
        for (wire, positions) in &self.inputs {
            certain[*wire] = positions.iter().fold(0, |lanes, position| lanes | batch[*position]);
        }
        loop {
            let possible = self.grow(certain.clone(), &certain);
            let next = self.grow(certain.clone(), &possible);
            if next == possible || next == certain {
                return Bounds { certain: next, possible };
            }
            certain = next;
        }
    }

    fn grow(&self, mut values: Vec<Lanes>, excluded: &[Lanes]) -> Vec<Lanes> {
        loop {
            let mut grown = 0;
            for (wire, gate) in &self.gates {
                let value = match gate {
                    Gate::Any(operands) => operands.iter().fold(0, |lanes, it| lanes | values[*it]),
                    Gate::All(operands) => operands.iter().fold(Lanes::MAX, |lanes, it| lanes & values[*it]),
                    Gate::Minus(base, removed) => values[*base] & !excluded[*removed],
                };
                grown |= value ^ values[*wire];
                values[*wire] = value;
            }
            if grown == 0 {
                return values;
            }
        }
    }

    fn wire(&mut self) -> Wire {
        self.wires += 1;
        self.wires - 1
    }

    fn gate(&mut self, gate: Gate) -> Wire {
        let wire = self.wire();
        self.gates.push((wire, gate));
        wire
    }

    fn input(&mut self, positions: Vec<usize>) -> Wire {
        let wire = self.wire();
        self.inputs.push((wire, positions));
        wire
    }

    fn any(&mut self, mut operands: Vec<Wire>) -> Wire {
        operands.retain(|it| *it != FALSE);
        match operands[..] {
            [] => FALSE,
            [only] => only,
            _ => self.gate(Gate::Any(operands)),
        }
    }

    fn all(&mut self, operands: Vec<Wire>) -> Wire {
        if operands.contains(&FALSE) { FALSE } else { self.gate(Gate::All(operands)) }
    }

    fn member(&mut self, at: &Place, name: &RelationName) -> Wire {
        let Some(member) = self.schemas.all[at.side].member(at.object.object_type.as_str(), name.as_str()) else {
            return FALSE;
        };
        if self.subject.object == at.object && self.subject.relation.as_ref() == Some(name) {
            return TRUE;
        }
        if let Some(wire) = self.members.get(&(at.clone(), name.clone())) {
            return *wire;
        }
        let wire = self.wire();
        self.members.insert((at.clone(), name.clone()), wire);
        let body = match member {
            Member::Relation(_) => self.written(at, name),
            Member::Permission(permission) if at.excludes && permission.written.is_none() => {
                let ways = vec![self.rewrite(at, Some(name), &permission.rewrite), self.written(at, name)];
                self.any(ways)
            }
            Member::Permission(permission) => self.rewrite(at, Some(name), &permission.rewrite),
        };
        self.gates.push((wire, Gate::Any(vec![body])));
        wire
    }

    fn rewrite(&mut self, at: &Place, own: Option<&RelationName>, rewrite: &Rewrite) -> Wire {
        let mut each = |operands: &[Rewrite]| operands.iter().map(|it| self.rewrite(at, own, it)).collect();
        match rewrite {
            Rewrite::Nil => FALSE,
            Rewrite::Itself => Wire::from(self.subject == SubjectRef::direct(at.object.clone())),
            Rewrite::Written => self.written(at, own.expect("only a permission is written to")),
            Rewrite::Computed(name) => self.member(at, name),
            Rewrite::Arrow { tupleset, target, kind } => self.arrow(at, tupleset, target, *kind),
            Rewrite::Call(call) => self.call(at, call),
            Rewrite::Union(operands) => {
                let operands = each(operands);
                self.any(operands)
            }
            Rewrite::Intersection(operands) => {
                let operands = each(operands);
                self.all(operands)
            }
            Rewrite::Exclusion(base, removed) => {
                let excludes = !at.excludes && !self.schemas.all[at.side].outline.is_model;
                let base = self.rewrite(at, own, base);
                let removed = self.rewrite(&Place { excludes, ..at.clone() }, own, removed);
                self.gate(Gate::Minus(base, removed))
            }
        }
    }

    fn ignores_stale(&self, side: usize) -> bool {
        self.schemas.all[side].invalid_tuples == InvalidTuples::Ignored
    }

    fn allowed(&self, side: usize, object: &ObjectRef, name: &RelationName) -> &'a [TypeRestriction] {
        let member = self.schemas.all[side].member(object.object_type.as_str(), name.as_str());
        member.and_then(Member::written).map_or(&[], |it| &it.allowed)
    }

    /// All subjects that can be stored under the name.
    fn subjects(&self, at: &Place, name: &RelationName) -> Vec<SubjectRef> {
        let mut subjects = Vec::new();
        for allowed in (0..self.schemas.all.len()).flat_map(|side| self.allowed(side, &at.object, name)) {
            let (objects, relation) = match &allowed.subject {
                AllowedSubject::Direct(of) => (self.objects(of), None),
                AllowedSubject::Userset(of, name) => (self.objects(of), Some(name)),
                AllowedSubject::Wildcard(of) => {
                    (vec![ObjectRef { object_type: of.clone(), object_id: ObjectId::wildcard() }], None)
                }
            };
            subjects.extend(objects.into_iter().map(|object| SubjectRef { object, relation: relation.cloned() }));
        }
        subjects.sort();
        subjects.dedup();
        subjects
    }

    fn written(&mut self, at: &Place, name: &RelationName) -> Wire {
        let covers_usersets = self.schemas.all[at.side].everyone == WildcardSubjects::WithUsersets;
        let mut ways = Vec::new();
        for named in self.subjects(at, name) {
            let leads = match &named.relation {
                Some(_) if !defines(self.schemas.all[at.side], &named) => Wire::from(at.excludes),
                Some(member) => self.member(&Place { object: named.object.clone(), ..at.clone() }, member),
                None if named.is_wildcard() => Wire::from(
                    named.object.object_type == self.subject.object.object_type
                        && (covers_usersets || self.subject.relation.is_none()),
                ),
                None => Wire::from(named == self.subject),
            };
            if leads != FALSE {
                let counts = self.row(at, name, named).counts[usize::from(at.excludes)];
                ways.push(if leads == TRUE { counts } else { self.all(vec![counts, leads]) });
            }
        }
        self.any(ways)
    }

    fn arrow(&mut self, at: &Place, tupleset: &RelationName, target: &RelationName, kind: ArrowKind) -> Wire {
        let mut ways = Vec::new();
        let mut present = Vec::new();
        for named in self.subjects(at, tupleset).into_iter().filter(|it| !it.is_wildcard()) {
            let there = if self.schemas.all[at.side].definitions.contains_key(&named.object.object_type) {
                self.member(&Place { object: named.object.clone(), ..at.clone() }, target)
            } else {
                Wire::from(at.excludes)
            };
            let row = self.row(at, tupleset, named);
            let way = self.all(vec![row.counts[usize::from(at.excludes)], there]);
            present.push(row.exists);
            ways.push(if kind == ArrowKind::All { self.any(vec![row.is_absent, way]) } else { way });
        }
        if kind == ArrowKind::Any {
            return self.any(ways);
        }
        ways.push(self.any(present));
        self.all(ways)
    }

    /// A key can hold whatever one of the schemas accepts. The other ignores it, or lets it exclude only.
    fn row(&mut self, at: &Place, name: &RelationName, subject: SubjectRef) -> Row {
        let key = TupleKey { resource: at.object.clone(), relation: name.clone(), subject };
        if let Some(rows) = self.rows.get(&key) {
            return rows[at.side];
        }
        let sides = 0..self.schemas.all.len();
        let kind = AllowedSubject::of(&key.subject);
        let accepted = sides.clone().flat_map(|side| self.allowed(side, &at.object, name));
        let mut accepted: Vec<&TypeRestriction> = accepted.filter(|it| Some(&it.subject) == kind.as_ref()).collect();
        accepted.sort();
        accepted.dedup();
        let mut alternatives = vec![Alternative::Stored(Vec::new())];
        // For each alternative and schema in which it exists: whether it is accepted, and whether its caveat holds.
        let mut states = vec![vec![None; sides.len()]];
        for allowed in accepted {
            let plain = [(String::new(), vec![true; sides.len()])];
            let contexts = allowed.caveat.as_ref().map_or(&plain[..], |it| &self.schemas.contexts[it.as_str()]);
            for (context_json, holds) in contexts {
                let caveat = allowed.caveat.as_ref();
                let caveat = caveat.map(|it| CaveatUse { name: it.to_string(), context_json: context_json.clone() });
                let qualifiers = Qualifiers { caveat, expires_at: allowed.expires.then_some(Example::EXPIRATION) };
                alternatives.push(Alternative::Stored(vec![Tuple { key: key.clone(), qualifiers }]));
                let state = |side| {
                    let is_accepted = self.allowed(side, &at.object, name).contains(allowed);
                    (is_accepted || !self.ignores_stale(side)).then_some((is_accepted, holds[side]))
                };
                states.push(sides.clone().map(state).collect());
            }
        }
        let positions = self.space.add(Some(name), alternatives);
        let mut input = |side: usize, is_wanted: fn(Option<(bool, bool)>) -> bool| {
            self.input(positions.clone().zip(&states).filter(|(_, it)| is_wanted(it[side])).map(|it| it.0).collect())
        };
        let rows = sides.map(|side| Row {
            exists: input(side, |it| it.is_some()),
            is_absent: input(side, |it| it.is_none()),
            counts: [input(side, |it| it == Some((true, true))), input(side, |it| it.is_some_and(|(_, holds)| holds))],
        });
        let rows: Vec<Row> = rows.collect();
        self.rows.entry(key).or_insert(rows)[at.side]
    }

    fn call(&mut self, at: &Place, call: &Call) -> Wire {
        let (caveat, arguments) = match call {
            Call::Has(read) => (None, vec![self.presence(at, read)]),
            Call::Flag(flag) => (None, vec![self.values(at, &Argument::Attribute(flag.clone()), AttributeType::BOOL)]),
            Call::Caveat { name, arguments } => {
                let caveat = &self.schemas.all[at.side].caveats[name];
                let values = caveat.parameters().iter().map(|(parameter, of)| {
                    let (_, argument) = arguments.iter().find(|it| it.0 == *parameter).expect("each has an argument");
                    self.values(at, argument, AttributeType::of_parameter(of).expect("a type whose values are tried"))
                });
                (Some(caveat), values.collect())
            }
        };
        let mut combinations: Vec<Values> = vec![Vec::new()];
        for values in &arguments {
            let longer = |known: &Values| {
                values.iter().map(|it| [&known[..], std::slice::from_ref(it)].concat()).collect::<Vec<_>>()
            };
            combinations = combinations.iter().flat_map(longer).collect();
        }
        let mut ways = Vec::new();
        for combination in combinations {
            let (wires, values): (Vec<Wire>, Vec<Option<ArgumentValue>>) = combination.into_iter().unzip();
            let holds = match caveat {
                _ if values.iter().any(Option::is_none) => at.excludes,
                None => values.iter().flatten().all(|it| it.as_bool() == Some(true)),
                Some(caveat) => caveat.call(values, &mut 1_000_000).expect("it does not fail") == CaveatOutcome::True,
            };
            if holds {
                ways.push(self.all(wires));
            }
        }
        self.any(ways)
    }

    fn values(&mut self, at: &Place, argument: &Argument, of: AttributeType) -> Values {
        let from_json = |json: &Json| ArgumentValue::from_id(of.value, json.to_string().trim_matches('"'));
        match argument {
            Argument::Constant(json) => vec![(TRUE, from_json(json))],
            Argument::Context(name) => {
                let sent = ids(of.value).iter().map(|id| Alternative::Sent(name.clone(), json_of(of.value, id)));
                let positions =
                    self.parameters.entry(name.clone()).or_insert_with(|| self.space.add(None, sent.collect())).clone();
                let value = |position: usize| {
                    let Alternative::Sent(_, json) = &self.space.alternatives[position] else { panic!("it is sent") };
                    let value = from_json(json);
                    (self.input(vec![position]), value)
                };
                positions.map(value).collect()
            }
            Argument::Attribute(read) => self
                .stored(at, read, |_, default, tuples| stored_value(of, default, tuples))
                .unwrap_or_else(|| vec![(TRUE, stored_value(of, None, &[]))]),
        }
    }

    fn presence(&mut self, at: &Place, read: &AttributeRef) -> Values {
        let is_present = |of, _: Option<&AttributeDefault>, tuples: &[Tuple]| {
            (tuples.is_empty() || stored_value(of, None, tuples).is_some())
                .then(|| ArgumentValue::from_bool(!tuples.is_empty()))
        };
        self.stored(at, read, is_present).unwrap_or_else(|| vec![(TRUE, Some(ArgumentValue::from_bool(false)))])
    }

    /// What `value` makes of each way in which an attribute can be stored; `None` if the holder has no such attribute.
    fn stored(
        &mut self,
        at: &Place,
        read: &AttributeRef,
        value: impl Fn(AttributeType, Option<&AttributeDefault>, &[Tuple]) -> Option<ArgumentValue>,
    ) -> Option<Values> {
        let holder = match read.holder {
            AttributeHolder::Object => at.object.clone(),
            AttributeHolder::Subject => self.subject.relation.is_none().then(|| self.subject.object.clone())?,
        };
        let schema = self.schemas.all[at.side];
        let of = schema.attribute(holder.object_type.as_str(), read.name.as_str())?;
        let default = schema.attribute_default(holder.object_type.as_str(), read.name.as_str());
        let positions = self.attribute(holder, &read.name);
        let each = |position: usize| {
            let Alternative::Stored(mut tuples) = self.space.alternatives[position].clone() else {
                panic!("it is stored")
            };
            tuples.retain(|it| !self.ignores_stale(at.side) || schema.check_tuple(it).is_ok());
            (self.input(vec![position]), value(of, default, &tuples))
        };
        Some(positions.map(each).collect())
    }

    /// An attribute has no value, one, two, or the mark, of its type in any of the schemas.
    fn attribute(&mut self, holder: ObjectRef, name: &RelationName) -> Range<usize> {
        let types = self.schemas.all.iter().filter_map(|it| it.attribute(holder.object_type.as_str(), name.as_str()));
        let mut types: Vec<ValueType> = types.map(|it| it.value).collect();
        types.dedup();
        let add = || {
            let mut alternatives = vec![Alternative::Stored(Vec::new())];
            for of in types {
                let tuple = |id: &&str| {
                    let subject = SubjectRef::new(of.name(), id, "").expect("a valid value");
                    Tuple::unqualified(TupleKey { resource: holder.clone(), relation: name.clone(), subject })
                };
                let stored = ids(of).chunks(1).chain([&ids(of)[..2], &[ValueType::UNKNOWN_ID]]);
                alternatives.extend(stored.map(|ids| Alternative::Stored(ids.iter().map(tuple).collect())));
            }
            self.space.add(Some(name), alternatives)
        };
        self.attributes.entry((holder.clone(), name.clone())).or_insert_with(add).clone()
    }
}

fn stored_value(of: AttributeType, default: Option<&AttributeDefault>, tuples: &[Tuple]) -> Option<ArgumentValue> {
    let value = |it: &ObjectRef| {
        ArgumentValue::from_id(of.value, it.object_id.as_str()).filter(|_| it.object_type.as_str() == of.value.name())
    };
    let mut values: Vec<_> = tuples.iter().map(|it| value(&it.key.subject.object)).collect::<Option<_>>()?;
    match values.len() {
        0 if default.is_some() => default.map(AttributeDefault::value),
        0 => (of == AttributeType::BOOL).then(|| ArgumentValue::from_bool(false)),
        _ if of.is_set => Some(ArgumentValue::from_set(values)),
        1 => values.pop(),
        _ => None,
    }
}

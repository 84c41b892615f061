//! Encodes all *worlds* (data sets over a few objects of each type, with or without cycles) as a SAT circuit, for the
//! prover's search for counterexamples. A solution of the circuit is turned into relationships.
//!
//! Example: with two documents and two users, `relation viewer: user` has four possible relationships (*rows*), each an
//! input of the circuit. `viewer - banned` on one document is then a gate: the subject's `viewer` row is stored, and
//! its `banned` row is not.
//!
//! Nothing here can make a proof wrong, and the engine confirms each example.

use std::collections::BTreeMap;

use foldhash::HashMap;
use quorate_core::caveat::{Caveat, CaveatContext, ValueType};
use quorate_core::model::{CaveatName, CaveatUse, Qualifiers, RelationName, TypeName};
use quorate_core::schema::{AllowedSubject, AttributeHolder, Schema};
use serde_json::{Map, Value as Json};

use crate::budget::{Exhausted, Meter};
use crate::circuit::{Circuit, Lit};
use crate::components::{components, is_cycle};
use crate::formula::Node;
use crate::interner::Interner;
use crate::proof_result::Example;
use crate::subjects::{Askers, SubjectKind};
use crate::system::Cone;
use crate::values::{Constraint, Term, find_values, spellings, stored_context};
use crate::vocabulary::{Atom, Attribute, Invocation, Label, LabelId, Operand};

/// The most objects of each type, since each has a bit in a word.
pub(crate) const MAX_OBJECTS: usize = 63;

/// For a caveat and a result: the context to store, as text; `None` if no values were found.
pub(crate) type StoredContexts = HashMap<(CaveatName, bool), Option<String>>;

/// An object: its type, and its number among those of the type.
pub(crate) type Object = (TypeName, usize);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    Object(Object, Option<RelationName>),
    /// A wildcard or a value: its type and id.
    Spelled(TypeName, String),
}

/// A relationship between objects that have no names yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Relationship {
    pub(crate) resource: Object,
    pub(crate) relation: RelationName,
    pub(crate) target: Target,
    pub(crate) qualifiers: Qualifiers,
}

/// A relationship that may be stored.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) is_stored: Lit,
    /// Without its value, if [`Row::unknown`] is set.
    pub(crate) relationship: Relationship,
    /// The unknown for its value, if it is of an attribute other than a `bool`.
    unknown: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Unknown {
    /// The attribute of the object with this number.
    Attribute(Attribute, usize),
    Context(String),
}

/// The rows of one attribute of one object, of which at most one is stored.
#[derive(Debug, Clone, Copy)]
struct StoredAttribute {
    /// The unknown for its value.
    unknown: usize,
    is_stored: Lit,
    /// Whether the marker of an unreadable value is stored. The marker represents every kind of unusable value.
    is_marked: Lit,
    /// For a `bool`.
    is_true: Lit,
}

/// A call on one object, by one subject.
struct Instance<'a> {
    caveat: &'a Caveat,
    invocation: &'a Invocation,
    /// The numbers of the object and of the subject; 0 for one that is not read.
    holders: [usize; 2],
    holds: Lit,
    /// Whether each of its attributes has a value.
    is_known: Lit,
}

/// The circuit.
pub(crate) struct World<'a> {
    pub(crate) circuit: Circuit,
    pub(crate) rows: Vec<Row>,
    /// Whether some data is ruled out only because no values were found for it.
    pub(crate) lacks_values: bool,
    schemas: [&'a Schema; 2],
    /// The number of objects of each type.
    size: usize,
    /// Whether each relationship leads to an object with a higher number. Recursion then needs no rounds.
    is_acyclic: bool,
    contexts: &'a mut StoredContexts,
    objects: HashMap<Object, Lit>,
    edges: HashMap<(LabelId, usize, usize), Lit>,
    /// The rows of each key, which differ in their qualifiers.
    keys: HashMap<(&'a TypeName, &'a RelationName, &'a AllowedSubject, usize, usize), Vec<Lit>>,
    /// For each unknown that is an attribute: what is stored for it.
    attributes: HashMap<usize, StoredAttribute>,
    unknowns: Interner<Unknown>,
    results: HashMap<(&'a Invocation, [usize; 2]), Lit>,
    instances: Vec<Instance<'a>>,
}

impl<'a> World<'a> {
    pub(crate) fn new(
        schemas: [&'a Schema; 2],
        size: usize,
        is_acyclic: bool,
        contexts: &'a mut StoredContexts,
    ) -> Self {
        Self {
            circuit: Circuit::new(),
            rows: Vec::new(),
            lacks_values: false,
            schemas,
            size,
            is_acyclic,
            contexts,
            objects: HashMap::default(),
            edges: HashMap::default(),
            keys: HashMap::default(),
            attributes: HashMap::default(),
            unknowns: Interner::default(),
            results: HashMap::default(),
            instances: Vec::new(),
        }
    }

    /// For each part of the cone and each object, whether the part holds for the subject with this number. `roots` are the
    /// parts that are wanted, each with how many of the objects it is wanted for.
    pub(crate) fn evaluate(
        &mut self,
        cone: &Cone<'a>,
        roots: &[(usize, usize)],
        kind: &SubjectKind,
        subject: usize,
        meter: &mut Meter<'_>,
    ) -> Result<Vec<Vec<Lit>>, Exhausted> {
        let askers = Askers::Kind(kind.clone());
        let wanted = self.wanted(cone, roots, &cone.possible(&askers, meter)?);
        let mut values = vec![vec![self.circuit.constant(false); self.size]; wanted.len()];
        meter.spend(2 * wanted.len())?;
        if self.is_acyclic {
            for object in (0..self.size).rev() {
                for part in (0..wanted.len()).filter(|part| wanted[*part] >> object & 1 == 1) {
                    values[part][object] = self.value(cone, part, &askers, [object, subject], &values, meter)?;
                }
                self.circuit.charge(meter)?;
            }
            return Ok(values);
        }
        for component in components(&cone.inputs) {
            let rounds = rounds(cone, &component, self.size, |part| wanted[part] != 0);
            for part in (0..rounds).flat_map(|_| component.iter().copied()) {
                for object in (0..self.size).filter(|object| wanted[part] >> object & 1 == 1) {
                    values[part][object] = self.value(cone, part, &askers, [object, subject], &values, meter)?;
                }
                self.circuit.charge(meter)?;
            }
        }
        Ok(values)
    }

    /// Whether a part holds, given the values of its inputs. `holders` are the numbers of the object and of the subject.
    fn value(
        &mut self,
        cone: &Cone<'a>,
        part: usize,
        askers: &Askers,
        holders: [usize; 2],
        values: &[Vec<Lit>],
        meter: &mut Meter<'_>,
    ) -> Result<Lit, Exhausted> {
        let object = holders[0];
        let inputs = cone.inputs[part].iter().map(|input| values[*input][object]);
        Ok(match cone.node(part) {
            Node::Atom(id) => {
                let atom = cone.vocabulary.atom(*id);
                match askers.value_of(atom) {
                    Some(value) => self.circuit.constant(value),
                    None => self.atom(cone, atom, holders, meter)?,
                }
            }
            Node::Not(_) => !self.circuit.or(inputs.collect()),
            Node::And(_) => self.circuit.and(inputs.collect()),
            Node::Or(_) | Node::Here(_) => self.circuit.or(inputs.collect()),
            Node::Any(label, _) => self.any(cone, *label, object, &values[cone.inputs[part][0]], meter)?,
            Node::Every(label, _) => {
                let lacks: Vec<Lit> = values[cone.inputs[part][0]].iter().map(|it| !*it).collect();
                !self.any(cone, *label, object, &lacks, meter)?
            }
        })
    }

    /// For each part, a bit for each object on which its value matters and may be true.
    fn wanted(&self, cone: &Cone<'_>, roots: &[(usize, usize)], possible: &[bool]) -> Vec<u64> {
        let first = |objects: usize| (1_u64 << objects) - 1;
        let mut wanted = vec![0; possible.len()];
        let mut open: Vec<(usize, u64)> = roots.iter().map(|(part, objects)| (*part, first(*objects))).collect();
        while let Some((part, mut objects)) = open.pop() {
            if possible[part] && objects & !wanted[part] != 0 {
                wanted[part] |= objects;
                if matches!(cone.node(part), Node::Any(..) | Node::Every(..)) {
                    let skipped = if self.is_acyclic { objects.trailing_zeros() as usize + 1 } else { 0 };
                    objects = first(self.size) & !first(skipped);
                }
                open.extend(cone.inputs[part].iter().map(|input| (*input, objects)));
            }
        }
        wanted
    }

    /// Whether a relationship with the label leads from the object to one whose literal in `targets` is true.
    fn any(
        &mut self,
        cone: &Cone<'a>,
        label: LabelId,
        from: usize,
        targets: &[Lit],
        meter: &mut Meter<'_>,
    ) -> Result<Lit, Exhausted> {
        let never = self.circuit.constant(false);
        let mut ways = Vec::new();
        for (to, target) in targets
            .iter()
            .enumerate()
            .skip(if self.is_acyclic { from + 1 } else { 0 })
            .filter(|(_, target)| **target != never)
        {
            let edge = self.edge(cone, label, from, to, meter)?;
            ways.push(self.circuit.and(vec![edge, *target]));
        }
        Ok(self.circuit.or(ways))
    }

    fn edge(
        &mut self,
        cone: &Cone<'a>,
        id: LabelId,
        from: usize,
        to: usize,
        meter: &mut Meter<'_>,
    ) -> Result<Lit, Exhausted> {
        if let Some(known) = self.edges.get(&(id, from, to)) {
            return Ok(*known);
        }
        let label = cone.vocabulary.label(id);
        let Some(qualifiers) = qualifiers(label, self.schemas, self.contexts, meter)? else {
            self.lacks_values |= label.holds[0] == label.holds[1];
            return Ok(self.circuit.constant(false));
        };
        let target = match label.kind.subject.clone() {
            AllowedSubject::Direct(of) => Target::Object((of, to), None),
            AllowedSubject::Userset(of, name) => Target::Object((of, to), Some(name)),
            AllowedSubject::Wildcard(of) => Target::Spelled(of, "*".to_owned()),
        };
        let resource = (label.object_type.clone(), from);
        let is_stored = self.row(Relationship { resource, relation: label.relation.clone(), target, qualifiers }, None);
        let rivals = self.keys.entry((&label.object_type, &label.relation, &label.kind.subject, from, to)).or_default();
        rivals.iter().for_each(|rival| self.circuit.require(vec![!*rival, !is_stored]));
        rivals.push(is_stored);
        self.edges.insert((id, from, to), is_stored);
        Ok(is_stored)
    }

    /// A literal that is true if a stored relationship names the object.
    pub(crate) fn exists(&mut self, object: Object) -> Lit {
        *self.objects.entry(object).or_insert_with(|| self.circuit.input())
    }

    fn row(&mut self, relationship: Relationship, unknown: Option<usize>) -> Lit {
        let is_stored = self.circuit.input();
        let target = if let Target::Object(object, _) = &relationship.target { Some(object) } else { None };
        for object in target.into_iter().chain([&relationship.resource]) {
            let exists = self.exists(object.clone());
            self.circuit.require(vec![!is_stored, exists]);
        }
        self.rows.push(Row { is_stored, relationship, unknown });
        is_stored
    }

    /// An atom that the kind of the subject does not decide. `holders` are the numbers of the object and of the subject.
    fn atom(
        &mut self,
        cone: &Cone<'a>,
        atom: &'a Atom,
        holders: [usize; 2],
        meter: &mut Meter<'_>,
    ) -> Result<Lit, Exhausted> {
        Ok(match atom {
            Atom::IsSubject { .. } | Atom::SubjectHasType { .. } => self.circuit.constant(holders[0] == holders[1]),
            Atom::Wildcard(label) => self.edge(cone, *label, holders[0], 0, meter)?,
            Atom::Flag(attribute) => self.attribute(attribute, holders).is_true,
            Atom::Stored(attribute) => self.attribute(attribute, holders).is_stored,
            Atom::Unusable(attribute) => self.attribute(attribute, holders).is_marked,
            Atom::Holds { invocation, version } => {
                let of_holder = |holder, number| if invocation.reads(holder) { number } else { 0 };
                let holders =
                    [of_holder(AttributeHolder::Object, holders[0]), of_holder(AttributeHolder::Subject, holders[1])];
                let defined = |side: usize| self.schemas[side].caveats.get(&invocation.caveat);
                let caveat = defined(version.unwrap_or(0)).or(defined(1)).expect("a schema defines what it calls");
                // Both versions of a caveat share the literal, so no example rests on their difference.
                let holds = *self.results.entry((invocation, holders)).or_insert_with(|| self.circuit.input());
                let known = invocation
                    .attributes()
                    .map(|(it, default)| self.has_value(it, default.is_some(), holders))
                    .collect();
                let is_known = self.circuit.and(known);
                self.instances.push(Instance { caveat, invocation, holders, holds, is_known });
                holds
            }
        })
    }

    fn has_value(&mut self, attribute: &Attribute, has_default: bool, holders: [usize; 2]) -> Lit {
        let StoredAttribute { is_stored, is_marked, .. } = self.attribute(attribute, holders);
        if has_default { !is_marked } else { self.circuit.and(vec![is_stored, !is_marked]) }
    }

    fn attribute(&mut self, attribute: &Attribute, holders: [usize; 2]) -> StoredAttribute {
        let holder = holders[usize::from(attribute.is_of_subject)];
        let stored = Attribute { is_of_subject: false, ..attribute.clone() };
        let unknown = self.unknowns.intern(Unknown::Attribute(stored, holder)) as usize;
        if let Some(known) = self.attributes.get(&unknown) {
            return *known;
        }
        let values: &[&str] = if attribute.is_bool() { &["true", "false"] } else { &[""] };
        let value_type = TypeName::new(attribute.value_type.name()).expect("the names of value types are valid");
        let mut rows: Vec<Lit> = Vec::new();
        for id in [ValueType::UNKNOWN_ID].iter().chain(values) {
            let relationship = Relationship {
                resource: (attribute.holder_type.clone(), holder),
                relation: attribute.name.clone(),
                target: Target::Spelled(value_type.clone(), (*id).to_owned()),
                qualifiers: Qualifiers::default(),
            };
            let row = self.row(relationship, id.is_empty().then_some(unknown));
            rows.iter().for_each(|rival| self.circuit.require(vec![!*rival, !row]));
            rows.push(row);
        }
        let stored =
            StoredAttribute { unknown, is_marked: rows[0], is_true: rows[1], is_stored: self.circuit.or(rows) };
        self.attributes.insert(unknown, stored);
        stored
    }

    /// The literals that decide which data a solution stands for, each as it is true in the last one.
    pub(crate) fn choices(&self) -> Vec<Lit> {
        let all = self.rows.iter().map(|row| row.is_stored).chain(self.instances.iter().map(|it| it.holds));
        all.map(|literal| self.as_chosen(literal)).collect()
    }

    fn as_chosen(&self, literal: Lit) -> Lit {
        if self.circuit.is_true(literal) { literal } else { !literal }
    }

    /// The relationships and the context of the last solution. `None` if no values were found that give the calls their
    /// results; the solver then learns to avoid these results.
    pub(crate) fn data(
        &mut self,
        meter: &mut Meter<'_>,
    ) -> Result<Option<(Vec<Relationship>, CaveatContext)>, Exhausted> {
        meter.spend(self.rows.len() / 8 + self.instances.len())?;
        let known: Vec<usize> =
            (0..self.instances.len()).filter(|at| self.circuit.is_true(self.instances[*at].is_known)).collect();
        let constraints: Vec<_> = known.into_iter().map(|at| self.constraint(at)).collect();
        let mut values = BTreeMap::new();
        for group in groups(&constraints) {
            let group: Vec<_> = group.into_iter().filter_map(|at| constraints.get(at)).collect();
            match self.values_for(&group, meter)? {
                Some(found) => values.extend(found),
                None => return self.learn_conflict(group, meter).map(|()| None),
            }
        }
        let mut relationships = Vec::new();
        for Row { relationship, unknown, .. } in self.rows.iter().filter(|row| self.circuit.is_true(row.is_stored)) {
            let (Some(unknown), Target::Spelled(value_type, _)) = (unknown, &relationship.target) else {
                relationships.push(relationship.clone());
                continue;
            };
            let Unknown::Attribute(attribute, _) = self.unknowns.get(*unknown as u32) else { continue };
            let of = attribute.value_type;
            // Where no call reads it, because another of its attributes is unknown, any value will do.
            let any = ["1", "1s", "2030-01-01T00:00:00Z", "10.0.0.1"].into_iter().find_map(|it| of.spell(it).ok());
            for id in values.get(unknown).and_then(|it| spellings(of, it)).unwrap_or(any.into_iter().collect()) {
                relationships
                    .push(Relationship { target: Target::Spelled(value_type.clone(), id), ..relationship.clone() });
            }
        }
        let context = values.into_iter().filter_map(|(unknown, value)| match self.unknowns.get(unknown as u32) {
            Unknown::Context(name) => Some((name.clone(), value)),
            Unknown::Attribute(..) => None,
        });
        Ok(Some((relationships, CaveatContext::from_map(context.collect::<Map<_, _>>()).unwrap_or_default())))
    }

    /// What the last solution asks of a call, and the literals by which it does.
    fn constraint(&mut self, instance: usize) -> (Constraint<'a>, Vec<Lit>) {
        let Instance { caveat, invocation, holders, holds, is_known } = self.instances[instance];
        let mut reasons = vec![is_known, self.as_chosen(holds)];
        let mut arguments = Vec::new();
        for (parameter, operand) in &invocation.operands {
            let term = match operand {
                Operand::Constant(text) => Term::Known(text.parse().unwrap_or_default()),
                Operand::Context(name) => Term::Unknown(self.unknowns.intern(Unknown::Context(name.clone())) as usize),
                Operand::Attribute(attribute, default) => {
                    let StoredAttribute { unknown, is_stored, is_true, .. } = self.attribute(attribute, holders);
                    reasons.push(self.as_chosen(is_stored));
                    match default.as_ref().filter(|_| !self.circuit.is_true(is_stored)) {
                        Some(default) => Term::Known(default.json.parse().unwrap_or_default()),
                        None if attribute.is_bool() => {
                            reasons.push(self.as_chosen(is_true));
                            Term::Known(self.circuit.is_true(is_true).into())
                        }
                        None => Term::Unknown(unknown),
                    }
                }
            };
            arguments.push((parameter.as_str(), term));
        }
        (Constraint { caveat, arguments, holds: self.circuit.is_true(holds) }, reasons)
    }

    fn values_for(
        &self,
        group: &[&(Constraint<'_>, Vec<Lit>)],
        meter: &mut Meter<'_>,
    ) -> Result<Option<BTreeMap<usize, Json>>, Exhausted> {
        let is_storable = |unknown: usize, json: &Json| match self.unknowns.get(unknown as u32) {
            Unknown::Attribute(attribute, _) => spellings(attribute.value_type, json).is_some(),
            Unknown::Context(_) => true,
        };
        find_values(&group.iter().map(|it| &it.0).collect::<Vec<_>>(), &is_storable, meter)
    }

    /// Shrinks the constraints to a minimal set for which no values are found, and forbids that set in the solver.
    fn learn_conflict(
        &mut self,
        mut group: Vec<&(Constraint<'_>, Vec<Lit>)>,
        meter: &mut Meter<'_>,
    ) -> Result<(), Exhausted> {
        self.lacks_values = true;
        for at in (0..group.len()).rev() {
            let left_out = group.remove(at);
            if self.values_for(&group, meter)?.is_some() {
                group.insert(at, left_out);
            }
        }
        self.circuit.require(group.iter().flat_map(|it| &it.1).map(|reason| !*reason).collect());
        Ok(())
    }
}

/// What a relationship needs to have the label; `None` if no values were found for its caveat.
pub(crate) fn qualifiers(
    label: &Label,
    schemas: [&Schema; 2],
    contexts: &mut StoredContexts,
    meter: &mut Meter<'_>,
) -> Result<Option<Qualifiers>, Exhausted> {
    let expires_at = label.kind.expires.then_some(Example::EXPIRATION);
    let Some(name) = &label.kind.caveat else { return Ok(Some(Qualifiers { caveat: None, expires_at })) };
    // An example does not rest on the difference between two versions of a caveat.
    let [holds, also] = label.holds;
    if holds != also {
        return Ok(None);
    }
    let key = (name.clone(), holds);
    if !contexts.contains_key(&key) {
        let versions: Vec<&Caveat> = schemas.iter().filter_map(|it| Some(&**it.caveats.get(name)?)).collect();
        let text = |context: CaveatContext| if context.is_empty() { String::new() } else { context.to_json_text() };
        contexts.insert(key.clone(), stored_context(&versions, holds, meter)?.map(text));
    }
    let caveat = contexts[&key].clone().map(|context_json| CaveatUse { name: name.to_string(), context_json });
    Ok(caveat.map(|caveat| Qualifiers { caveat: Some(caveat), expires_at }))
}

/// How often a component is evaluated. Until the least solution is reached, each round makes a variable true on one more object.
fn rounds(cone: &Cone<'_>, component: &[usize], size: usize, is_wanted: impl Fn(usize) -> bool) -> usize {
    if !is_cycle(component, &cone.inputs) {
        return 1;
    }
    let recursive = component.iter().filter(|part| is_wanted(**part) && cone.node(**part).variable().is_some());
    let mut bodies: Vec<usize> = recursive.map(|part| cone.inputs[*part][0]).collect();
    bodies.sort_unstable();
    bodies.dedup();
    1 + size * bodies.len()
}

/// About how many gates the worlds with cycles take, with `size` objects of each type.
pub(crate) fn gates(cone: &Cone<'_>, size: usize) -> usize {
    components(&cone.inputs).iter().map(|it| rounds(cone, it, size, |_| true) * it.len() * size * size).sum()
}

/// The indexes of the constraints, in groups that share no unknown.
fn groups(constraints: &[(Constraint<'_>, Vec<Lit>)]) -> Vec<Vec<usize>> {
    let mut first_readers = HashMap::default();
    let mut edges = vec![Vec::new(); constraints.len()];
    for (at, (constraint, _)) in constraints.iter().enumerate() {
        for (unknown, _) in constraint.unknowns() {
            let first = *first_readers.entry(unknown).or_insert(at);
            edges[at].push(first);
            edges[first].push(at);
        }
    }
    components(&edges)
}

//! What is computed from a tuple under one version of the schema: follows it upwards, and counts the exclusions on the way.
//!
//! The schema says which relations and permissions it can reach, and the stored tuples say of which objects. Where they are
//! too many to read, it reaches any object, so nothing that depends on it is ever missed.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::rc::Rc;

use quorate_core::model::{ObjectId, RelationName, SubjectFilter, SubjectRelationFilter, TupleFilter, TypeName};
use quorate_core::schema::{
    AllowedSubject, Argument, ArrowKind, AttributeHolder, AttributeRef, Call, Definition, Member, Rewrite, Schema,
};
use quorate_storage::store::{StoreError, TupleReader};

/// The stored rows that one [`InfluenceGraph`] reads at most, and at most for one step.
const MAX_ROWS: usize = 200_000;
const MAX_ROWS_PER_STEP: usize = 10_000;

/// A relation or permission of a type.
pub(super) type TypeMember = (TypeName, RelationName);

/// What follows from more of a relation: another tuple, a greater value, or `true` in place of `false`.
pub(super) struct Influence {
    /// All that is computed from it, and itself.
    pub(super) nodes: Vec<Node>,
    /// Whether it may give a permission.
    pub(super) permits: bool,
    /// Whether it may take one.
    pub(super) restricts: bool,
}

/// How a member follows what it is computed from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sign {
    Same,
    Opposite,
    Either,
}

impl Sign {
    fn times(self, other: Self) -> Self {
        match (self, other) {
            (Self::Either, _) | (_, Self::Either) => Self::Either,
            (Self::Same, Self::Same) | (Self::Opposite, Self::Opposite) => Self::Same,
            (Self::Same, Self::Opposite) | (Self::Opposite, Self::Same) => Self::Opposite,
        }
    }

    /// Whether a path is negative after this step; both values if that is unknown.
    fn after(self, is_negative: bool) -> impl Iterator<Item = bool> {
        let same = (self != Self::Opposite).then_some(is_negative);
        same.into_iter().chain((self != Self::Same).then_some(!is_negative))
    }
}

/// The objects that a step leads to.
enum Step {
    SameObject,
    AnyObject,
    /// Those whose tuples in this relation name the object.
    Naming(RelationName, SubjectRelationFilter),
}

struct Edge {
    to: TypeMember,
    sign: Sign,
    step: Step,
}

/// A member of one object, or of any, and whether an odd number of exclusions lies on the way to it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub(super) member: TypeMember,
    pub(super) id: Option<ObjectId>,
    pub(super) is_negative: bool,
}

/// Where a walk begins: at one object, or at any.
type Start = (TypeMember, Option<ObjectId>);

/// For each member of a schema, the members that are computed from it.
#[derive(Default)]
pub(super) struct InfluenceGraph {
    edges: HashMap<TypeMember, Vec<Edge>>,
    permissions: HashSet<TypeMember>,
    /// How permissions that can be written follow their own tuples.
    written: HashMap<TypeMember, Sign>,
    /// The left sides of arrows.
    tuplesets: HashSet<TypeMember>,
    known: RefCell<HashMap<Start, Rc<Influence>>>,
    rows_read: Cell<usize>,
}

impl InfluenceGraph {
    pub(super) fn of(schema: &Schema) -> Self {
        let mut graph = Self::default();
        graph.add(schema);
        graph
    }

    fn add(&mut self, schema: &Schema) {
        for definition in schema.definitions.values() {
            for (name, member) in &definition.members {
                let to = (definition.name.clone(), name.clone());
                if let Member::Permission(permission) = member {
                    self.permissions.insert(to.clone());
                    self.add_rewrite(schema, definition, &to, &permission.rewrite, Sign::Same);
                }
                let sign = self.written.get(&to).copied().unwrap_or(Sign::Same);
                for allowed in member.written().into_iter().flat_map(|relation| &relation.allowed) {
                    if let AllowedSubject::Userset(of, relation) = &allowed.subject {
                        let step = Step::Naming(name.clone(), SubjectRelationFilter::Relation(relation.clone()));
                        self.link(of, relation, Edge { to: to.clone(), sign, step });
                    }
                }
            }
        }
    }

    fn link(&mut self, object_type: &TypeName, member: &RelationName, edge: Edge) {
        self.edges.entry((object_type.clone(), member.clone())).or_default().push(edge);
    }

    /// A valid schema bounds the depth.
    fn add_rewrite(
        &mut self,
        schema: &Schema,
        definition: &Definition,
        to: &TypeMember,
        rewrite: &Rewrite,
        sign: Sign,
    ) {
        let edge = |sign, step| Edge { to: to.clone(), sign, step };
        match rewrite {
            Rewrite::Nil | Rewrite::Itself => {}
            Rewrite::Written => {
                let known = self.written.entry(to.clone()).or_insert(sign);
                if *known != sign {
                    *known = Sign::Either;
                }
            }
            Rewrite::Computed(name) => self.link(&definition.name, name, edge(sign, Step::SameObject)),
            Rewrite::Arrow { tupleset, target, kind } => {
                // With `all`, the first object gives the permission, and each further one may take it.
                let of_tupleset = if *kind == ArrowKind::All { Sign::Either } else { sign };
                self.link(&definition.name, tupleset, edge(of_tupleset, Step::SameObject));
                self.tuplesets.insert((definition.name.clone(), tupleset.clone()));
                let relation = definition.members.get(tupleset).and_then(Member::written);
                for allowed in relation.into_iter().flat_map(|relation| &relation.allowed) {
                    let step = Step::Naming(tupleset.clone(), SubjectRelationFilter::Any);
                    self.link(allowed.subject.subject_type(), target, edge(sign, step));
                }
            }
            Rewrite::Call(call) => {
                for (AttributeRef { holder, name }, of_value) in attributes(schema, call) {
                    let sign = sign.times(of_value);
                    match holder {
                        AttributeHolder::Object => self.link(&definition.name, name, edge(sign, Step::SameObject)),
                        AttributeHolder::Subject => {
                            for of in schema.definitions.keys() {
                                if schema.attribute(of.as_str(), name.as_str()).is_some() {
                                    self.link(of, name, edge(sign, Step::AnyObject));
                                }
                            }
                        }
                    }
                }
            }
            Rewrite::Union(operands) | Rewrite::Intersection(operands) => {
                for operand in operands {
                    self.add_rewrite(schema, definition, to, operand, sign);
                }
            }
            Rewrite::Exclusion(base, removed) => {
                self.add_rewrite(schema, definition, to, base, sign);
                self.add_rewrite(schema, definition, to, removed, sign.times(Sign::Opposite));
            }
        }
    }

    pub(super) fn is_permission(&self, member: &TypeMember) -> bool {
        self.permissions.contains(member)
    }

    pub(super) fn is_tupleset(&self, member: &TypeMember) -> bool {
        self.tuplesets.contains(member)
    }

    /// Whether an attribute is read only where its holder is the subject of the question.
    pub(super) fn is_of_subjects(&self, attribute: &TypeMember) -> bool {
        self.edges.get(attribute).into_iter().flatten().all(|edge| matches!(edge.step, Step::AnyObject))
    }

    /// The influence of a member of one object, as the tuples of all `states` together connect it; without an object, by the
    /// schema alone. Every call must name the same states.
    pub(super) fn influence(
        &self,
        member: &TypeMember,
        id: Option<&ObjectId>,
        states: &[&dyn TupleReader],
    ) -> Result<Rc<Influence>, StoreError> {
        let start = (member.clone(), id.cloned());
        if let Some(known) = self.known.borrow().get(&start) {
            return Ok(Rc::clone(known));
        }
        let own = self.written.get(member).copied().unwrap_or(Sign::Same);
        let first = |is_negative| Node { member: member.clone(), id: id.cloned(), is_negative };
        let mut open: Vec<Node> = own.after(false).map(first).collect();
        let mut seen: HashSet<Node> = open.iter().cloned().collect();
        let mut nodes = Vec::new();
        while let Some(node) = open.pop() {
            for edge in self.edges.get(&node.member).into_iter().flatten() {
                for id in edge.targets(&node, states, &self.rows_read)? {
                    let next = |is_negative| Node { member: edge.to.clone(), id: id.clone(), is_negative };
                    open.extend(edge.sign.after(node.is_negative).map(next).filter(|next| seen.insert(next.clone())));
                }
            }
            nodes.push(node);
        }
        let permits = nodes.iter().any(|node| !node.is_negative && self.is_permission(&node.member));
        let restricts = nodes.iter().any(|node| node.is_negative);
        let influence = Rc::new(Influence { nodes, permits, restricts });
        self.known.borrow_mut().insert(start, Rc::clone(&influence));
        Ok(influence)
    }
}

impl Edge {
    /// The objects that it leads to from `node`; `None` stands for any.
    fn targets(
        &self,
        node: &Node,
        states: &[&dyn TupleReader],
        rows_read: &Cell<usize>,
    ) -> Result<Vec<Option<ObjectId>>, StoreError> {
        let (relation, of_subject) = match &self.step {
            Step::SameObject => return Ok(vec![node.id.clone()]),
            Step::AnyObject => return Ok(vec![None]),
            Step::Naming(relation, of_subject) => (relation, of_subject),
        };
        if node.id.is_none() || rows_read.get() >= MAX_ROWS {
            return Ok(vec![None]);
        }
        let subject_type = node.member.0.clone();
        let filter = TupleFilter {
            resource_type: Some(self.to.0.clone()),
            relation: Some(relation.clone()),
            subject: Some(SubjectFilter { subject_type, subject_id: node.id.clone(), relation: of_subject.clone() }),
            ..TupleFilter::default()
        };
        let mut found = Vec::new();
        for tuples in states {
            let rest = tuples.scan_some(&filter, None, MAX_ROWS_PER_STEP, &mut |row| {
                found.push(Some(row.tuple.key.resource.object_id));
                ControlFlow::Continue(())
            })?;
            if rest.is_some() {
                rows_read.set(rows_read.get() + MAX_ROWS_PER_STEP);
                return Ok(vec![None]);
            }
        }
        rows_read.set(rows_read.get() + found.len() + 1);
        Ok(found)
    }
}

/// The attributes that a call reads, each with how the result follows its value.
fn attributes<'c>(schema: &Schema, call: &'c Call) -> Vec<(&'c AttributeRef, Sign)> {
    let (name, arguments) = match call {
        Call::Flag(flag) => return vec![(flag, Sign::Same)],
        // A first value can be less than the default that it replaces.
        Call::Has(read) => return vec![(read, Sign::Either)],
        Call::Caveat { name, arguments } => (name, arguments),
    };
    let mut read = Vec::new();
    for (parameter, argument) in arguments {
        if let Argument::Attribute(attribute) = argument {
            let sign = match schema.caveats.get(name).and_then(|caveat| caveat.rises_with(parameter)) {
                Some(true) => Sign::Same,
                Some(false) => Sign::Opposite,
                None => Sign::Either,
            };
            read.push((attribute, sign));
        }
    }
    read
}

/// The attributes that a call reads of the subject, for each type that has them.
pub(super) fn attributes_of_subjects(schema: &Schema, call: &Call) -> Vec<TypeMember> {
    let read = attributes(schema, call).into_iter().filter(|(it, _)| it.holder == AttributeHolder::Subject);
    let members = read.flat_map(|(it, _)| schema.definitions.keys().map(|of| (of.clone(), it.name.clone())));
    members.filter(|(of, name)| schema.attribute(of.as_str(), name.as_str()).is_some()).collect()
}

//! Plans the permission tables that an output keeps in PostgreSQL: decides from the schema how each permission is
//! stored as rows, and which objects a changed relationship can affect.
//!
//! If a permission consists only of unions, objects grant it to *sets*: relations of objects that name subjects
//! directly. The members of a set are stored once, however many objects use it. An exclusion between unions has sets on
//! both sides. Any other permission has a row for each subject.

use std::collections::{BTreeSet, HashMap, HashSet};

use quorate_core::model::{
    ObjectRef, RelationName, SubjectFilter, SubjectRelationFilter, TupleFilter, TupleKey, TypeName,
};
use quorate_core::schema::{
    AllowedSubject, ArrowKind, AttributeHolder, AttributeRef, Member, Question, Relation, Rewrite, Schema,
    subject_types,
};
use quorate_core::store::{StoreError, TupleReader};

use super::terms::{Term, terms};

/// A relation or permission of a type.
pub(super) type TypeMember = (TypeName, RelationName);
/// A relation or permission of an object.
pub(super) type Node = (ObjectRef, RelationName);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TablePlan {
    pub definition: TypeName,
    pub member: RelationName,
    pub kind: TableKind,
}

/// How a permission becomes rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableKind {
    /// A row for each set whose members have it.
    Sets,
    /// For each term, a row for each set that is granted it, and for each set that is excluded.
    Exclusions(Vec<Term>),
    /// A row for each subject that has it.
    Each {
        /// The possible types of these subjects.
        subjects: Vec<TypeName>,
        /// Whether relationships that expire can affect it.
        expires: bool,
        /// Whether it can be granted to everyone of a type.
        everyone: bool,
    },
}

impl TableKind {
    /// Whether rows name sets, not subjects.
    pub(super) fn has_sets(&self) -> bool {
        match self {
            Self::Sets | Self::Exclusions(_) => true,
            Self::Each { .. } => false,
        }
    }
}

/// All permissions of an output, and the relations that they depend on.
#[derive(Debug, Default)]
pub(super) struct TablePlans {
    pub(super) all: Vec<TablePlan>,
    /// From a relation or permission to those that depend on it.
    up: HashMap<TypeMember, Vec<Dependent>>,
    /// Relations that arrows follow, and attributes: a relationship there affects all subjects.
    followed: HashSet<TypeMember>,
    /// Relations whose subjects are members of sets.
    pub(super) sets: HashSet<TypeMember>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Dependent {
    /// On the same object.
    Same(RelationName),
    /// `to` on the objects whose `relation` names the object, as a subject with `subject_relation`.
    Named { of: TypeName, relation: RelationName, subject_relation: Option<RelationName>, to: RelationName },
}

#[derive(Default)]
struct Dependencies {
    type_members: BTreeSet<TypeMember>,
    is_union: bool,
    expires: bool,
    everyone: bool,
    /// An attribute of the subject that a call reads.
    of_subject: Option<AttributeRef>,
}

impl TablePlans {
    /// Builds the shapes from `schema`. An error names the permission, and says what to do.
    pub(super) fn new(schema: &Schema, questions: &[Question]) -> Result<Self, String> {
        let mut table_plans = Self::default();
        for question in questions {
            let table_plan = table_plans
                .table_plan(schema, question)
                .map_err(|why| format!("{question} cannot be a table: {why}"))?;
            table_plans.all.push(table_plan);
        }
        Ok(table_plans)
    }

    fn table_plan(&mut self, schema: &Schema, question: &Question) -> Result<TablePlan, String> {
        let Question { definition, member } = question;
        let member = member.clone().ok_or("name a permission of the type")?;
        if schema.member(definition.as_str(), member.as_str()).is_none() {
            return Err("the schema has no such permission".to_owned());
        }
        if is_own(schema, definition, &member) {
            const OWN: &str = "by `self`, every object has it on itself, and the cluster does not know all objects";
            return Err(OWN.to_owned());
        }
        let met = self.collect_dependencies(schema, (definition.clone(), member.clone()));
        if let Some(read) = met.of_subject {
            return Err(format!("it reads `{read}`, so a change of one subject could change the rows of all objects"));
        }
        let by_sets = if met.is_union {
            Some(TableKind::Sets)
        } else {
            terms(schema, definition, &member, has_only_unions).map(TableKind::Exclusions)
        };
        if let Some(kind) = by_sets {
            let is_relation = |type_member: &&TypeMember| written(schema, type_member).is_some();
            self.sets.extend(met.type_members.iter().filter(is_relation).cloned());
            return Ok(TablePlan { definition: definition.clone(), member, kind });
        }
        let subjects = subject_types(schema, definition, &member).into_iter().cloned().collect();
        let kind = TableKind::Each { subjects, expires: met.expires, everyone: met.everyone };
        Ok(TablePlan { definition: definition.clone(), member, kind })
    }

    /// Collects everything that `start` depends on, and records the reverse dependencies.
    fn collect_dependencies(&mut self, schema: &Schema, start: TypeMember) -> Dependencies {
        let mut met = Dependencies { is_union: true, ..Dependencies::default() };
        let mut open = vec![start.clone()];
        met.type_members.insert(start);
        while let Some(type_member) = open.pop() {
            let mut below = Vec::new();
            if let Some(relation) = written(schema, &type_member) {
                met.expires |= relation.allowed.iter().any(|allowed| allowed.expires);
                met.everyone |=
                    relation.allowed.iter().any(|allowed| matches!(allowed.subject, AllowedSubject::Wildcard(_)));
                for allowed in &relation.allowed {
                    if let AllowedSubject::Userset(object_type, member) = &allowed.subject {
                        let (of, relation) = type_member.clone();
                        let subject_relation = Some(member.clone());
                        let up = Dependent::Named { of, relation: relation.clone(), subject_relation, to: relation };
                        below.push(((object_type.clone(), member.clone()), up));
                    }
                }
            }
            if let Some(Member::Permission(permission)) = schema.member(type_member.0.as_str(), type_member.1.as_str())
            {
                met.is_union &= is_union(&permission.rewrite);
                for leaf in permission.rewrite.leaves() {
                    match leaf {
                        Rewrite::Computed(name) => {
                            below.push(((type_member.0.clone(), name.clone()), Dependent::Same(type_member.1.clone())));
                        }
                        Rewrite::Arrow { tupleset, target, .. } => {
                            self.arrow(schema, &type_member, tupleset, target, &mut below, &mut met);
                        }
                        Rewrite::Call(call) => {
                            met.everyone = true;
                            for read in call.attributes() {
                                let attribute = (type_member.0.clone(), read.name.clone());
                                match read.holder {
                                    AttributeHolder::Subject => met.of_subject = Some(read.clone()),
                                    AttributeHolder::Object => {
                                        self.followed.insert(attribute.clone());
                                        below.push((attribute, Dependent::Same(type_member.1.clone())));
                                    }
                                }
                            }
                        }
                        Rewrite::Nil
                        | Rewrite::Itself
                        | Rewrite::Written
                        | Rewrite::Union(_)
                        | Rewrite::Intersection(_)
                        | Rewrite::Exclusion(..) => {}
                    }
                }
            }
            for (child, up) in below {
                let ups = self.up.entry(child.clone()).or_default();
                if !ups.contains(&up) {
                    ups.push(up);
                }
                if met.type_members.insert(child.clone()) {
                    open.push(child);
                }
            }
        }
        met
    }

    fn arrow(
        &mut self,
        schema: &Schema,
        (object_type, member): &TypeMember,
        tupleset: &RelationName,
        target: &RelationName,
        below: &mut Vec<(TypeMember, Dependent)>,
        met: &mut Dependencies,
    ) {
        let followed = (object_type.clone(), tupleset.clone());
        let Some(relation) = written(schema, &followed) else { return };
        for allowed in &relation.allowed {
            met.expires |= allowed.expires;
            let subject_relation = match &allowed.subject {
                AllowedSubject::Userset(_, relation) => Some(relation.clone()),
                AllowedSubject::Direct(_) | AllowedSubject::Wildcard(_) => None,
            };
            let subject_type = allowed.subject.subject_type();
            if schema.member(subject_type.as_str(), target.as_str()).is_some() {
                let of = object_type.clone();
                let relation = tupleset.clone();
                let to = member.clone();
                let up = Dependent::Named { of, relation, subject_relation, to };
                below.push(((subject_type.clone(), target.clone()), up));
            }
        }
        // A relationship that the arrow follows changes the permission itself, and nothing that it depends on.
        let ups = self.up.entry(followed.clone()).or_default();
        let up = Dependent::Same(member.clone());
        if !ups.contains(&up) {
            ups.push(up);
        }
        self.followed.insert(followed);
    }

    /// Whether a relationship affects other subjects, and not only its own.
    pub(super) fn affects_other_subjects(&self, key: &TupleKey) -> bool {
        let type_member = (key.resource.object_type.clone(), key.relation.clone());
        key.subject.relation.is_some() || self.followed.contains(&type_member)
    }

    /// Everything that depends on `starts`, including `starts`.
    pub(super) fn above(
        &self,
        view: &dyn TupleReader,
        starts: impl IntoIterator<Item = Node>,
    ) -> Result<HashSet<Node>, StoreError> {
        let mut seen: HashSet<Node> = starts.into_iter().collect();
        let mut open: Vec<Node> = seen.iter().cloned().collect();
        while let Some((object, member)) = open.pop() {
            let Some(ups) = self.up.get(&(object.object_type.clone(), member)) else { continue };
            for up in ups {
                let mut meet = |node: Node| {
                    if seen.insert(node.clone()) {
                        open.push(node);
                    }
                };
                match up {
                    Dependent::Same(name) => meet((object.clone(), name.clone())),
                    Dependent::Named { of, relation, subject_relation, to } => {
                        let by = subject_relation.clone();
                        let subject = SubjectFilter {
                            subject_type: object.object_type.clone(),
                            subject_id: Some(object.object_id.clone()),
                            relation: by.map_or(SubjectRelationFilter::Direct, SubjectRelationFilter::Relation),
                        };
                        let filter = TupleFilter {
                            resource_type: Some(of.clone()),
                            relation: Some(relation.clone()),
                            subject: Some(subject),
                            ..TupleFilter::default()
                        };
                        view.scan(&filter, None, &mut |row| {
                            meet((row.tuple.key.resource, to.clone()));
                            std::ops::ControlFlow::Continue(())
                        })?;
                    }
                }
            }
        }
        Ok(seen)
    }
}

pub(super) fn written<'s>(schema: &'s Schema, (object_type, name): &TypeMember) -> Option<&'s Relation> {
    schema.member(object_type.as_str(), name.as_str())?.written()
}

/// Whether a relation or permission, and all that it depends on, consists only of unions.
pub(super) fn has_only_unions(schema: &Schema, definition: &TypeName, member: &RelationName) -> bool {
    TablePlans::default().collect_dependencies(schema, (definition.clone(), member.clone())).is_union
}

fn is_union(rewrite: &Rewrite) -> bool {
    match rewrite {
        Rewrite::Nil | Rewrite::Written | Rewrite::Computed(_) | Rewrite::Arrow { kind: ArrowKind::Any, .. } => true,
        Rewrite::Union(operands) => operands.iter().all(is_union),
        Rewrite::Itself
        | Rewrite::Call(_)
        | Rewrite::Arrow { kind: ArrowKind::All, .. }
        | Rewrite::Intersection(_)
        | Rewrite::Exclusion(..) => false,
    }
}

/// Whether an object can have `member` on itself without any relationship.
fn is_own(schema: &Schema, definition: &TypeName, member: &RelationName) -> bool {
    let mut seen = HashSet::from([member.clone()]);
    let mut open = vec![member.clone()];
    while let Some(name) = open.pop() {
        let Some(Member::Permission(permission)) = schema.member(definition.as_str(), name.as_str()) else { continue };
        for leaf in permission.rewrite.leaves() {
            if *leaf == Rewrite::Itself {
                return true;
            }
            if let Rewrite::Computed(name) = leaf
                && seen.insert(name.clone())
            {
                open.push(name.clone());
            }
        }
    }
    false
}

//! Lists the subjects (*members*) that have a relation or permission on an object, with the relations that make them
//! members, for the `validation` block of a validation file. The candidates are all subjects that relationships name on
//! the way down from that permission. A *place* is a relation or permission of one object.

use std::collections::{BTreeSet, HashSet};

use quorate_core::model::{Decision, Error, ErrorCode, ObjectId, ObjectRef, SubjectRef};
use quorate_core::schema::{AttributeHolder, Member, Rewrite, subject_types};

use super::data::{ObjectRelation, SandboxData};
use super::membership_trace::{MembershipAnswer, MembershipTracer, RowIndex, TracedSubject};

/// A subject that has a relation or permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// An object, a subject set such as `group:eng#member`, or a wildcard.
    pub subject: SubjectRef,
    /// Whether the membership depends on parameters of caveats.
    pub conditional: bool,
    /// The exceptions, if the subject is a wildcard.
    pub excluded: Vec<WildcardException>,
    /// The relations whose relationships name the subject.
    pub usersets: BTreeSet<ObjectRelation>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WildcardException {
    pub subject: SubjectRef,
    /// Whether the exclusion depends on parameters of caveats.
    pub conditional: bool,
}

/// Returns all members of `userset` that relationships name, in the order of their names. Caveats are not evaluated.
pub(super) fn members(facts: &SandboxData<'_>, userset: &ObjectRelation) -> Result<Vec<Membership>, Error> {
    facts.plan.schema().check_member(&userset.object.object_type, &userset.relation)?;
    let named = named_below(facts, userset)?;
    let mut members = Vec::new();
    let mut index = RowIndex::default();
    for subject in &named {
        let who = if subject.is_wildcard() {
            TracedSubject::Everyone { wildcard: subject.clone(), someone: anyone_else(&named, subject) }
        } else {
            TracedSubject::One(subject.clone())
        };
        let trace = MembershipTracer::new(facts, &who, &mut index).at(userset)?;
        if trace.holds == MembershipAnswer::No || !trace.named {
            continue;
        }
        let conditional = trace.holds == MembershipAnswer::Perhaps;
        let excluded = match who {
            TracedSubject::Everyone { .. } => excluded(facts, userset, &named, subject, conditional)?,
            TracedSubject::One(_) => Vec::new(),
        };
        members.push(Membership { subject: subject.clone(), conditional, excluded, usersets: trace.usersets });
    }
    Ok(members)
}

/// Returns a subject of the type of `everyone` that no relationship names: it has only what wildcards grant.
fn anyone_else(named: &BTreeSet<SubjectRef>, everyone: &SubjectRef) -> SubjectRef {
    let of_id = |number: usize| {
        let object_id = ObjectId::new(&format!("someone_else_{number}")).expect("letters and digits are an id");
        SubjectRef::direct(ObjectRef { object_type: everyone.object.object_type.clone(), object_id })
    };
    let free = (0..=named.len()).map(of_id).find(|subject| !named.contains(subject));
    free.expect("there is one more of these than there are names")
}

/// Returns the named subjects that do not have what the wildcard grants.
fn excluded(
    facts: &SandboxData<'_>,
    userset: &ObjectRelation,
    named: &BTreeSet<SubjectRef>,
    everyone: &SubjectRef,
    conditional_for_all: bool,
) -> Result<Vec<WildcardException>, Error> {
    let object_type = &everyone.object.object_type;
    let mut excluded = Vec::new();
    for subject in named {
        if subject.is_wildcard() || subject.relation.is_some() || subject.object.object_type != *object_type {
            continue;
        }
        let conditional = match facts.decide(userset, subject)? {
            Decision::Allowed => continue,
            Decision::Conditional { .. } if conditional_for_all => continue,
            Decision::Conditional { .. } => true,
            Decision::Denied => false,
        };
        excluded.push(WildcardException { subject: subject.clone(), conditional });
    }
    Ok(excluded)
}

// Finds every subject that is named by the relationships below a relation or permission. Does not check whether the
// subject is a member.

/// The maximum number of places that are visited.
const MAX_PLACES: usize = 100_000;

/// Returns all subjects named below `start`.
pub(super) fn named_below(facts: &SandboxData<'_>, start: &ObjectRelation) -> Result<BTreeSet<SubjectRef>, Error> {
    let mut walk =
        SubjectSearch { facts, has_calls: false, named: BTreeSet::new(), seen: HashSet::new(), waiting: Vec::new() };
    walk.visit(start.clone());
    while let Some(userset) = walk.waiting.pop() {
        walk.member(&userset)?;
    }
    // A call can grant to everyone.
    if walk.has_calls {
        let types = subject_types(facts.plan.schema(), &start.object.object_type, &start.relation).into_iter().cloned();
        let everyone = types.map(|object_type| ObjectRef { object_type, object_id: ObjectId::wildcard() });
        walk.named.extend(everyone.map(SubjectRef::direct));
    }
    Ok(walk.named)
}

struct SubjectSearch<'a> {
    facts: &'a SandboxData<'a>,
    has_calls: bool,
    named: BTreeSet<SubjectRef>,
    seen: HashSet<ObjectRelation>,
    waiting: Vec<ObjectRelation>,
}

impl SubjectSearch<'_> {
    fn visit(&mut self, userset: ObjectRelation) {
        if self.seen.insert(userset.clone()) {
            self.waiting.push(userset);
        }
    }

    fn member(&mut self, userset: &ObjectRelation) -> Result<(), Error> {
        if self.seen.len() > MAX_PLACES {
            let message = format!("more than {MAX_PLACES} relations of objects contribute; test a smaller part");
            return Err(Error::new(ErrorCode::ResourceExhausted, message));
        }
        let facts = self.facts;
        match facts.member(userset) {
            // An object type without this relation contributes nothing.
            None => Ok(()),
            Some(Member::Relation(_)) => self.relation(userset),
            Some(Member::Permission(permission)) => self.rewrite(userset, &permission.rewrite),
        }
    }

    fn relation(&mut self, userset: &ObjectRelation) -> Result<(), Error> {
        for subject in self.facts.subjects(userset)? {
            if let Some(relation) = &subject.relation {
                self.visit(ObjectRelation { object: subject.object.clone(), relation: relation.clone() });
            }
            self.named.insert(subject);
        }
        Ok(())
    }

    /// The recursion is as deep as the nesting of a permission's operators, which the parser limits.
    fn rewrite(&mut self, at: &ObjectRelation, rewrite: &Rewrite) -> Result<(), Error> {
        let object = &at.object;
        match rewrite {
            Rewrite::Nil => Ok(()),
            Rewrite::Written => self.relation(at),
            Rewrite::Call(call) => {
                self.has_calls = true;
                for read in call.attributes().filter(|read| read.holder == AttributeHolder::Subject) {
                    self.named.extend(self.facts.holders(&read.name).into_iter().map(SubjectRef::direct));
                }
                Ok(())
            }
            Rewrite::Itself => {
                self.named.insert(SubjectRef::direct(object.clone()));
                Ok(())
            }
            Rewrite::Computed(relation) => {
                self.visit(ObjectRelation { object: object.clone(), relation: relation.clone() });
                Ok(())
            }
            Rewrite::Arrow { tupleset, target, kind: _ } => {
                let through = ObjectRelation { object: object.clone(), relation: tupleset.clone() };
                for subject in self.facts.subjects(&through)? {
                    self.visit(ObjectRelation { object: subject.object, relation: target.clone() });
                }
                Ok(())
            }
            Rewrite::Union(operands) | Rewrite::Intersection(operands) => {
                operands.iter().try_for_each(|operand| self.rewrite(at, operand))
            }
            Rewrite::Exclusion(kept, taken_away) => {
                self.rewrite(at, kept)?;
                self.rewrite(at, taken_away)
            }
        }
    }
}

//! Finds, for validation files, the relationships that make a subject a member of a relation or permission: follows the
//! branches of the permission that include it, down to the relations whose tuples name it. A *place* is a relation or
//! permission of one object.
//!
//! The engine decides whether the subject has a relation or permission, as for any check. This module evaluates only
//! the operators between them, to find the branches that contribute.

use std::collections::{BTreeSet, HashMap};

use quorate_core::engine::Verdict;
use quorate_core::model::{Decision, Error, ErrorCode, ObjectRef, SubjectRef};
use quorate_core::schema::{ArrowKind, AttributeHolder, Call, Member, Rewrite};

use super::data::{ObjectRelation, SandboxData};

#[derive(Debug, Clone)]
pub(super) enum TracedSubject {
    /// A single subject.
    One(SubjectRef),
    /// All subjects of a type. `someone` is one of them that no tuple names.
    Everyone { wildcard: SubjectRef, someone: SubjectRef },
}

impl TracedSubject {
    fn asked(&self) -> &SubjectRef {
        match self {
            Self::One(subject) => subject,
            Self::Everyone { wildcard: _, someone } => someone,
        }
    }

    fn named(&self) -> &SubjectRef {
        match self {
            Self::One(subject) => subject,
            Self::Everyone { wildcard, someone: _ } => wildcard,
        }
    }
}

/// Whether the subject has a relation or permission. `Perhaps` means under conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MembershipAnswer {
    No,
    Perhaps,
    Yes,
}

/// The result for the subject in one branch.
#[derive(Debug, Clone)]
pub(super) struct MembershipTrace {
    pub(super) holds: MembershipAnswer,
    /// Whether tuples name the subject itself. If not, only a wildcard can include it.
    pub(super) named: bool,
    pub(super) usersets: BTreeSet<ObjectRelation>,
    /// If the branch includes everyone else but not the subject: the places that exclude it by name. If the whole
    /// branch is then excluded from another one, these places are the reason that the subject remains.
    spared: BTreeSet<ObjectRelation>,
}

impl MembershipTrace {
    fn nothing(holds: MembershipAnswer) -> Self {
        Self { holds, named: false, usersets: BTreeSet::new(), spared: BTreeSet::new() }
    }

    fn here(userset: &ObjectRelation, named: bool) -> Self {
        Self { named, usersets: BTreeSet::from([userset.clone()]), ..Self::nothing(MembershipAnswer::Yes) }
    }

    /// Combines several branches with the result `holds`. Only branches that include the subject count; if any names
    /// it, those with only a wildcard do not.
    fn join(holds: MembershipAnswer, branches: Vec<Self>) -> Self {
        let mut joined = Self::nothing(holds);
        joined.named = branches.iter().any(|branch| branch.holds > MembershipAnswer::No && branch.named);
        for branch in branches {
            if holds == MembershipAnswer::No {
                joined.spared.extend(branch.spared);
            } else if branch.holds > MembershipAnswer::No && branch.named == joined.named {
                joined.usersets.extend(branch.usersets);
            }
        }
        joined
    }

    /// Combines branches of which one must hold.
    fn any_of(branches: Vec<Self>) -> Self {
        Self::join(branches.iter().map(|branch| branch.holds).max().unwrap_or(MembershipAnswer::No), branches)
    }

    /// Combines branches that must all hold.
    fn all_of(branches: Vec<Self>) -> Self {
        Self::join(branches.iter().map(|branch| branch.holds).min().unwrap_or(MembershipAnswer::No), branches)
    }

    fn except(self, taken_away: Self) -> Self {
        match taken_away.holds {
            // The subject is included through a wildcard, and remains because `taken_away` excludes it by name.
            MembershipAnswer::No
                if self.holds > MembershipAnswer::No && !self.named && !taken_away.spared.is_empty() =>
            {
                Self { named: true, usersets: taken_away.spared, ..self }
            }
            MembershipAnswer::No => self,
            MembershipAnswer::Perhaps if taken_away.named => {
                let mut left = Self { holds: self.holds.min(MembershipAnswer::Perhaps), ..self };
                left.usersets.extend(taken_away.usersets);
                left
            }
            MembershipAnswer::Perhaps => Self { holds: self.holds.min(MembershipAnswer::Perhaps), ..self },
            MembershipAnswer::Yes if self.holds > MembershipAnswer::No && !self.named && taken_away.named => {
                Self { spared: taken_away.usersets, ..Self::nothing(MembershipAnswer::No) }
            }
            MembershipAnswer::Yes => Self::nothing(MembershipAnswer::No),
        }
    }
}

/// The maximum nesting of places and operators. A level takes under 4 KiB of [`STACK_BYTES`](quorate_core::engine::STACK_BYTES),
/// of which a check at the deepest one may take two thirds.
const MAX_DEPTH: usize = 2_000;

/// The relationships of the places that were traced, so that each place is read once for all subjects.
#[derive(Default)]
pub(super) struct RowIndex(HashMap<ObjectRelation, IndexedRows>);

/// The subjects of one place, each with whether its relationship has a caveat.
struct IndexedRows {
    objects: HashMap<SubjectRef, bool>,
    /// Subject sets and wildcards, which may include any subject.
    sets: Vec<(SubjectRef, bool)>,
}

impl IndexedRows {
    fn new(rows: Vec<(SubjectRef, bool)>) -> Self {
        let (sets, objects): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|(subject, _)| subject.relation.is_some() || subject.is_wildcard());
        Self { objects: objects.into_iter().collect(), sets }
    }

    /// The rows that may include `subject`.
    fn concerning(&self, subject: &SubjectRef) -> Vec<(SubjectRef, bool)> {
        let own = self.objects.get(subject).map(|conditional| (subject.clone(), *conditional));
        self.sets.iter().cloned().chain(own).collect()
    }
}

pub(super) struct MembershipTracer<'a> {
    facts: &'a SandboxData<'a>,
    who: &'a TracedSubject,
    index: &'a mut RowIndex,
    /// The results by place. A place that is still being traced has a preliminary result without places, which ends
    /// cycles.
    known: HashMap<ObjectRelation, MembershipTrace>,
    depth: usize,
}

impl<'a> MembershipTracer<'a> {
    pub(super) fn new(facts: &'a SandboxData<'a>, who: &'a TracedSubject, index: &'a mut RowIndex) -> Self {
        Self { facts, who, index, known: HashMap::new(), depth: 0 }
    }

    /// Traces the subject at `userset`.
    ///
    /// The recursion is as deep as the longest chain of places, which is limited.
    pub(super) fn at(&mut self, userset: &ObjectRelation) -> Result<MembershipTrace, Error> {
        if let Some(known) = self.known.get(userset) {
            return Ok(known.clone());
        }
        let facts = self.facts;
        let Some(member) = facts.member(userset) else { return Ok(MembershipTrace::nothing(MembershipAnswer::No)) };
        let holds = match facts.decide(userset, self.who.asked())? {
            Decision::Denied => MembershipAnswer::No,
            Decision::Conditional { .. } => MembershipAnswer::Perhaps,
            Decision::Allowed => MembershipAnswer::Yes,
        };
        self.known.insert(userset.clone(), MembershipTrace::nothing(holds));
        let found = match member {
            Member::Relation(_) => self.below(|tracer| tracer.relation(userset))?,
            Member::Permission(permission) => self.rewrite(userset, &permission.rewrite)?,
        };
        let found = MembershipTrace { holds, ..found };
        self.known.insert(userset.clone(), found.clone());
        Ok(found)
    }

    /// Does `trace` one level further down.
    fn below(
        &mut self,
        trace: impl FnOnce(&mut Self) -> Result<MembershipTrace, Error>,
    ) -> Result<MembershipTrace, Error> {
        if self.depth >= MAX_DEPTH {
            let message =
                format!("relationships and operators are nested more than {MAX_DEPTH} levels deep; use assertions");
            return Err(Error::new(ErrorCode::DepthExceeded, message));
        }
        self.depth += 1;
        let traced = trace(self);
        self.depth -= 1;
        traced
    }

    fn relation(&mut self, userset: &ObjectRelation) -> Result<MembershipTrace, Error> {
        let mut branches = Vec::new();
        if !self.index.0.contains_key(userset) {
            self.index.0.insert(userset.clone(), IndexedRows::new(self.facts.rows(userset)?));
        }
        for (subject, conditional) in self.index.0[userset].concerning(self.who.named()) {
            let mut branch = if subject == *self.who.named() {
                MembershipTrace::here(userset, true)
            } else if let Some(relation) = subject.relation {
                self.at(&ObjectRelation { object: subject.object, relation })?
            } else if subject.is_wildcard() && self.is_object_of_type(&subject.object) {
                MembershipTrace::here(userset, false)
            } else {
                continue;
            };
            if conditional {
                branch.holds = branch.holds.min(MembershipAnswer::Perhaps);
            }
            branches.push(branch);
        }
        Ok(MembershipTrace::any_of(branches))
    }

    /// A call names a subject by the attributes that it has, and everyone by the permission itself.
    fn call(&self, userset: &ObjectRelation, call: &Call) -> Result<MembershipTrace, Error> {
        let holds = match self.facts.call(userset, call, self.who.asked())? {
            Verdict::False => return Ok(MembershipTrace::nothing(MembershipAnswer::No)),
            Verdict::Open => MembershipAnswer::Perhaps,
            Verdict::True => MembershipAnswer::Yes,
        };
        let TracedSubject::One(subject) = self.who else {
            return Ok(MembershipTrace { holds, ..MembershipTrace::here(userset, true) });
        };
        let mut usersets = BTreeSet::new();
        for read in
            call.attributes().filter(|read| read.holder == AttributeHolder::Subject && subject.relation.is_none())
        {
            let own = ObjectRelation { object: subject.object.clone(), relation: read.name.clone() };
            if !self.facts.subjects(&own)?.is_empty() {
                usersets.insert(own);
            }
        }
        Ok(MembershipTrace { named: !usersets.is_empty(), usersets, ..MembershipTrace::nothing(holds) })
    }

    fn is_object_of_type(&self, wildcard: &ObjectRef) -> bool {
        let named = self.who.named();
        named.relation.is_none() && named.object.object_type == wildcard.object_type
    }

    fn rewrite(&mut self, userset: &ObjectRelation, rewrite: &Rewrite) -> Result<MembershipTrace, Error> {
        self.below(|tracer| tracer.operator(userset, rewrite))
    }

    fn operator(&mut self, userset: &ObjectRelation, rewrite: &Rewrite) -> Result<MembershipTrace, Error> {
        match rewrite {
            Rewrite::Nil => Ok(MembershipTrace::nothing(MembershipAnswer::No)),
            Rewrite::Itself if *self.who.named() == SubjectRef::direct(userset.object.clone()) => {
                Ok(MembershipTrace::here(userset, true))
            }
            Rewrite::Itself => Ok(MembershipTrace::nothing(MembershipAnswer::No)),
            Rewrite::Written => self.relation(userset),
            Rewrite::Call(call) => self.call(userset, call),
            Rewrite::Computed(relation) => {
                self.at(&ObjectRelation { object: userset.object.clone(), relation: relation.clone() })
            }
            Rewrite::Arrow { tupleset, target, kind } => {
                let through = ObjectRelation { object: userset.object.clone(), relation: tupleset.clone() };
                let subjects = self.facts.subjects(&through)?;
                let targets =
                    subjects.into_iter().map(|s| ObjectRelation { object: s.object, relation: target.clone() });
                let branches = targets.map(|target| self.at(&target)).collect::<Result<Vec<_>, _>>()?;
                Ok(match kind {
                    ArrowKind::Any => MembershipTrace::any_of(branches),
                    ArrowKind::All => MembershipTrace::all_of(branches),
                })
            }
            Rewrite::Union(operands) => Ok(MembershipTrace::any_of(self.rewrites(userset, operands)?)),
            Rewrite::Intersection(operands) => Ok(MembershipTrace::all_of(self.rewrites(userset, operands)?)),
            Rewrite::Exclusion(kept, taken_away) => {
                Ok(self.rewrite(userset, kept)?.except(self.rewrite(userset, taken_away)?))
            }
        }
    }

    fn rewrites(&mut self, userset: &ObjectRelation, operands: &[Rewrite]) -> Result<Vec<MembershipTrace>, Error> {
        operands.iter().map(|operand| self.rewrite(userset, operand)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_reads_no_rows_of_other_members() {
        let row = |of: &str, id: &str, relation: &str| (SubjectRef::new(of, id, relation).expect("valid"), id == "7");
        let sets = [row("team", "a", "member"), row("user", "*", "")];
        let rows =
            IndexedRows::new((0..3_000).map(|id| row("user", &id.to_string(), "")).chain(sets.clone()).collect());
        let member = row("user", "7", "");
        assert_eq!(rows.concerning(&member.0), [sets[0].clone(), sets[1].clone(), member.clone()]);
        assert_eq!(rows.concerning(&sets[0].0), sets);
    }
}

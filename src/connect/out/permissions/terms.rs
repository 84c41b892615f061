//! Rewrites a permission with exclusions as a union of *terms*, each a union minus a union, for an output's permission
//! tables. Both sides of a term are stored as usersets, so the number of rows grows with the number of relationships.
//!
//! `owner + (viewer + edit - banned)`, with `edit = writer - banned`, has two terms: `owner`, and `viewer + writer - banned`.

use std::collections::BTreeSet;

use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::{AllowedSubject, ArrowKind, Member, Rewrite, Schema};

/// The most terms of a permission: rows name their term by one digit.
const MAX_TERMS: usize = 10;
/// The most operators and operands that are visited. This also ends a permission that refers to itself.
const MAX_STEPS: usize = 200;

/// Whoever is in one of `grants` and in none of `bans` has the permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Term {
    pub(super) grants: BTreeSet<Operand>,
    pub(super) bans: BTreeSet<Operand>,
}

/// A part of a permission below which there are only unions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operand {
    /// A relation or permission of the same object.
    Member(RelationName),
    /// Only the relationships that are written to it.
    Written(RelationName),
    /// `tupleset->target`.
    Arrow { tupleset: RelationName, target: RelationName },
}

/// Tells whether a relation or permission, and all that it depends on, consists only of unions.
type UnionTest = fn(&Schema, &TypeName, &RelationName) -> bool;

/// The terms of a permission; `None` if it has no such form.
pub(super) fn terms(
    schema: &Schema,
    definition: &TypeName,
    member: &RelationName,
    has_only_unions: UnionTest,
) -> Option<Vec<Term>> {
    Splitter { schema, definition, has_only_unions, steps: MAX_STEPS }
        .member(member)
        .filter(|terms| terms.len() <= MAX_TERMS)
}

struct Splitter<'s> {
    schema: &'s Schema,
    definition: &'s TypeName,
    has_only_unions: UnionTest,
    /// The steps that are left.
    steps: usize,
}

impl Splitter<'_> {
    fn member(&mut self, name: &RelationName) -> Option<Vec<Term>> {
        let schema = self.schema;
        if (self.has_only_unions)(schema, self.definition, name) {
            return Some(granted_by(Operand::Member(name.clone())));
        }
        let Some(Member::Permission(permission)) = schema.member(self.definition.as_str(), name.as_str()) else {
            return None;
        };
        self.rewrite(name, &permission.rewrite)
    }

    fn rewrite(&mut self, of: &RelationName, rewrite: &Rewrite) -> Option<Vec<Term>> {
        self.steps = self.steps.checked_sub(1)?;
        let schema = self.schema;
        match rewrite {
            Rewrite::Nil => Some(Vec::new()),
            Rewrite::Computed(name) => self.member(name),
            Rewrite::Written => {
                let mut allowed = schema.member(self.definition.as_str(), of.as_str())?.written()?.allowed.iter();
                let is_plain = allowed.all(|allowed| match &allowed.subject {
                    AllowedSubject::Userset(object_type, member) => (self.has_only_unions)(schema, object_type, member),
                    AllowedSubject::Direct(_) | AllowedSubject::Wildcard(_) => true,
                });
                is_plain.then(|| granted_by(Operand::Written(of.clone())))
            }
            Rewrite::Arrow { tupleset, target, kind: ArrowKind::Any } => {
                let mut allowed = schema.member(self.definition.as_str(), tupleset.as_str())?.written()?.allowed.iter();
                let is_plain =
                    allowed.all(|allowed| (self.has_only_unions)(schema, allowed.subject.subject_type(), target));
                is_plain.then(|| granted_by(Operand::Arrow { tupleset: tupleset.clone(), target: target.clone() }))
            }
            Rewrite::Union(operands) => {
                let terms: Option<Vec<Vec<Term>>> = operands.iter().map(|operand| self.rewrite(of, operand)).collect();
                Some(merged(terms?.into_iter().flatten()))
            }
            Rewrite::Exclusion(base, removed) => {
                let mut terms = self.rewrite(of, base)?;
                for removed in self.rewrite(of, removed)? {
                    // An exception from a ban gives access back, which no term can say.
                    if !removed.bans.is_empty() {
                        return None;
                    }
                    terms.iter_mut().for_each(|term| term.bans.extend(removed.grants.iter().cloned()));
                }
                Some(merged(terms))
            }
            Rewrite::Itself
            | Rewrite::Call(_)
            | Rewrite::Arrow { kind: ArrowKind::All, .. }
            | Rewrite::Intersection(_) => None,
        }
    }
}

fn granted_by(operand: Operand) -> Vec<Term> {
    vec![Term { grants: BTreeSet::from([operand]), bans: BTreeSet::new() }]
}

/// Joins the terms that have the same bans.
fn merged(terms: impl IntoIterator<Item = Term>) -> Vec<Term> {
    let mut merged: Vec<Term> = Vec::new();
    for term in terms {
        match merged.iter_mut().find(|known| known.bans == term.bans) {
            Some(known) => known.grants.extend(term.grants),
            None => merged.push(term),
        }
    }
    merged
}

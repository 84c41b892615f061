//! Decides whether relationships can move from one relation to others without changing any permission.
//!
//! Example: with `view = member + staff`, a relationship can move from `member` to `staff`. With `edit = member` beside that,
//! the move would revoke `edit`; with `audit = staff`, the move would grant `audit`.
//!
//! The rule: every union that uses the source also uses a target in the same way, and the other way round.

use std::collections::{BTreeMap, BTreeSet};

use super::{AllowedSubject, ArrowKind, Definition, Member, Rewrite, Schema};
use crate::model::{RelationName, TypeName};

/// A move of all relationships of `source` to each of `targets`, which are other relations of the same type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelationMove {
    pub object_type: TypeName,
    pub source: RelationName,
    pub targets: BTreeSet<RelationName>,
}

/// How an operand uses one of the move's relations, `X`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Usage<'a> {
    /// `X`
    Direct,
    /// `X->target`
    Tupleset { target: &'a RelationName },
    /// `tupleset->X`
    ArrowTarget { tupleset: &'a RelationName },
}

impl Usage<'_> {
    fn operand(self, relation: &RelationName) -> String {
        match self {
            Self::Direct => relation.to_string(),
            Self::Tupleset { target } => format!("{relation}->{target}"),
            Self::ArrowTarget { tupleset } => format!("{tupleset}->{relation}"),
        }
    }
}

impl RelationMove {
    /// Fails with the reason if the move could change a permission under `schema`.
    pub fn check(&self, schema: &Schema) -> Result<(), String> {
        self.check_relations(schema)?;
        for definition in schema.definitions.values() {
            for (name, member) in &definition.members {
                let problem = self.check_member(definition, member);
                problem.map_err(|problem| format!("`{}#{name}` {problem}", definition.name))?;
            }
        }
        Ok(())
    }

    /// The source, and then the targets.
    pub fn relations(&self) -> impl Iterator<Item = &RelationName> {
        [&self.source].into_iter().chain(&self.targets)
    }

    fn involves(&self, relation: &RelationName) -> bool {
        *relation == self.source || self.targets.contains(relation)
    }

    fn check_relations(&self, schema: &Schema) -> Result<(), String> {
        let object_type = &self.object_type;
        let member = |relation: &RelationName| schema.member(object_type.as_str(), relation.as_str());
        // An early version may know none of the relations.
        if self.relations().all(|relation| member(relation).is_none()) {
            return Ok(());
        }
        self.relations().try_for_each(|relation| match member(relation) {
            Some(Member::Relation(stored)) if stored.attribute.is_none() => Ok(()),
            Some(Member::Relation(_)) => Err(format!("`{object_type}#{relation}` is an attribute, which cannot move")),
            Some(Member::Permission(_)) => Err(format!("`{object_type}#{relation}` is computed, not a plain relation")),
            None => Err(format!("`{object_type}#{relation}` does not exist")),
        })
    }

    fn check_member(&self, definition: &Definition, member: &Member) -> Result<(), String> {
        for allowed in member.written().iter().flat_map(|relation| &relation.allowed) {
            if let AllowedSubject::Userset(object_type, relation) = &allowed.subject
                && *object_type == self.object_type
                && self.involves(relation)
            {
                return Err(format!("allows `{}` as a subject, and subjects are not renamed", allowed.subject));
            }
        }
        let Member::Permission(permission) = member else { return Ok(()) };
        unions(&permission.rewrite).iter().try_for_each(|operands| self.check_union(definition, operands))
    }

    fn check_union(&self, definition: &Definition, operands: &[&Rewrite]) -> Result<(), String> {
        let mut used: BTreeMap<Usage<'_>, Vec<&RelationName>> = BTreeMap::new();
        for operand in operands {
            if let Some((usage, relation)) = self.usage(definition, operand)? {
                used.entry(usage).or_default().push(relation);
            }
        }
        for (usage, relations) in used {
            let missing = if !relations.contains(&&self.source) {
                Some(&self.source)
            } else {
                self.targets.first().filter(|_| !relations.iter().any(|relation| self.targets.contains(*relation)))
            };
            if let Some(missing) = missing {
                let (present, missing) = (usage.operand(relations[0]), usage.operand(missing));
                return Err(format!("uses `{present}` alone; write `{present} + {missing}` there"));
            }
        }
        Ok(())
    }

    /// How `operand` uses one of the move's relations, if at all.
    fn usage<'a>(
        &self,
        definition: &Definition,
        operand: &'a Rewrite,
    ) -> Result<Option<(Usage<'a>, &'a RelationName)>, String> {
        let is_own_type = definition.name == self.object_type;
        match operand {
            Rewrite::Computed(name) => Ok((is_own_type && self.involves(name)).then_some((Usage::Direct, name))),
            Rewrite::Arrow { tupleset, target, kind } => {
                let followed = definition.members.get(tupleset).and_then(Member::written);
                let mut allowed = followed.into_iter().flat_map(|relation| &relation.allowed);
                let on_left = is_own_type && self.involves(tupleset);
                let on_right =
                    self.involves(target) && allowed.any(|it| *it.subject.subject_type() == self.object_type);
                match (on_left, on_right, kind) {
                    (false, false, _) => Ok(None),
                    (_, _, ArrowKind::All) => Err(format!("uses `{tupleset}.all({target})`, which no union preserves")),
                    (true, true, ArrowKind::Any) => {
                        Err(format!("uses `{tupleset}->{target}`, whose two sides would move"))
                    }
                    (true, false, ArrowKind::Any) => Ok(Some((Usage::Tupleset { target }, tupleset))),
                    (false, true, ArrowKind::Any) => Ok(Some((Usage::ArrowTarget { tupleset }, target))),
                }
            }
            // A call reads only attributes.
            Rewrite::Nil | Rewrite::Itself | Rewrite::Written | Rewrite::Call(_) => Ok(None),
            Rewrite::Union(_) | Rewrite::Intersection(_) | Rewrite::Exclusion(..) => Ok(None),
        }
    }
}

/// The leaves of `rewrite`, grouped by the union that they are operands of. In `a - b - c`, the union is `b + c`.
fn unions(rewrite: &Rewrite) -> Vec<Vec<&Rewrite>> {
    let mut found = Vec::new();
    let mut pending = vec![vec![rewrite]];
    while let Some(mut operands) = pending.pop() {
        let mut leaves = Vec::new();
        while let Some(operand) = operands.pop() {
            match operand {
                Rewrite::Union(inner) => operands.extend(inner),
                Rewrite::Intersection(inner) => pending.extend(inner.iter().map(|part| vec![part])),
                Rewrite::Exclusion(..) => {
                    let (mut base, mut excluded) = (operand, Vec::new());
                    while let Rewrite::Exclusion(left, right) = base {
                        excluded.push(&**right);
                        base = left;
                    }
                    pending.extend([vec![base], excluded]);
                }
                Rewrite::Nil
                | Rewrite::Itself
                | Rewrite::Written
                | Rewrite::Computed(_)
                | Rewrite::Arrow { .. }
                | Rewrite::Call(_) => leaves.push(operand),
            }
        }
        found.push(leaves);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::spicedb;

    /// Checks the move of `org#old` to `targets`, with more lines in `org` and in `doc`.
    fn check(targets: &[&str], in_org: &str, in_doc: &str) -> Result<(), String> {
        let text = format!(
            "definition user {{}}
             definition team {{ relation old: user }}
             definition org {{
                 relation old: user | org
                 relation new: user | org
                 relation other: user | org
                 relation guest: user
                 {in_org}
             }}
             definition doc {{
                 relation org: org
                 relation team: team
                 {in_doc}
             }}"
        );
        let name = |name: &&str| RelationName::new(name).expect("valid");
        let object_type = TypeName::new("org").expect("valid");
        let moved = RelationMove { object_type, source: name(&"old"), targets: targets.iter().map(name).collect() };
        moved.check(&spicedb::parse(&text).expect("valid"))
    }

    #[test]
    fn a_move_is_accepted_if_each_union_has_both_sides() {
        for (in_org, in_doc) in [
            ("", ""),
            ("permission can = old + guest + new", ""),
            ("permission can = (old + (guest + new)) & other", ""),
            ("permission can = guest - (old + new)", ""),
            ("permission can = guest - old - other - new", ""),
            ("permission can = old->guest + new->guest", ""),
            ("", "permission can = org->old + org->new"),
            ("", "permission can = team->old"),
        ] {
            assert_eq!(check(&["new"], in_org, in_doc), Ok(()), "{in_org}{in_doc}");
        }
        assert_eq!(check(&["new", "other"], "permission read = old + new\npermission edit = old + other", ""), Ok(()));
    }

    #[test]
    fn a_move_that_could_change_a_permission_is_refused_with_the_place() {
        for (in_org, in_doc, expected) in [
            ("permission can = old", "", "`org#can` uses `old` alone; write `old + new` there"),
            ("permission can = new", "", "`org#can` uses `new` alone; write `new + old` there"),
            ("permission can = guest - old", "", "uses `old` alone"),
            ("permission can = old & new", "", " alone"),
            ("permission can = old - new", "", " alone"),
            ("permission can = guest - (old - new)", "", " alone"),
            ("permission can = (old & guest) + new", "", " alone"),
            ("permission can = old->guest + new", "", " alone"),
            ("permission can = old->guest + new->other", "", " alone"),
            ("permission can = old.all(guest) + new.all(guest)", "", ".all(guest)`"),
            ("permission can = old->old + new->new", "", "whose two sides would move"),
            ("", "permission can = org->old", "`doc#can` uses `org->old` alone; write `org->old + org->new` there"),
            ("", "permission can = org.all(old) + org.all(new)", "which no union preserves"),
            ("", "relation viewer: org#old | org#new", "`doc#viewer` allows `org#old` as a subject"),
            ("", "relation viewer: org#new", "`doc#viewer` allows `org#new` as a subject"),
        ] {
            let problem = check(&["new"], in_org, in_doc).expect_err(expected);
            assert!(problem.contains(expected), "{in_org}{in_doc}: {problem}");
        }
        assert_eq!(check(&["absent"], "", ""), Err("`org#absent` does not exist".to_owned()));
        assert!(check(&["can"], "permission can = guest", "").is_err_and(|problem| problem.contains("is computed")));
    }
}

//! Finds the *members* (relations and permissions) that exclude themselves, directly or through others. The prover's
//! tests use them to judge whether a query may be left undecided.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::{AllowedSubject, InvalidTuples, Member, Permission, Rewrite, Schema, TypeRestriction};

pub(super) type MemberName = (TypeName, RelationName);

/// The members that stand on the right side of one of their own exclusions, however remotely, where also the relationships of
/// `other` can be stored.
pub(super) fn self_excluding(schema: &Schema, other: &Schema) -> BTreeSet<MemberName> {
    let other = (schema.invalid_tuples == InvalidTuples::Never).then_some(other);
    let mut edges = BTreeMap::new();
    for definition in schema.definitions.values() {
        for (name, member) in &definition.members {
            let mut reader = Mentions { schema, other, object_type: &definition.name, name, found: Vec::new() };
            if let Member::Permission(permission) = member {
                reader.read(&permission.rewrite, false);
            }
            if !matches!(member, Member::Permission(Permission { written: Some(_), .. })) {
                reader.read(&Rewrite::Written, false);
            }
            edges.insert((definition.name.clone(), name.clone()), reader.found);
        }
    }
    let excludes_itself = |start: &&MemberName| {
        let mut seen = BTreeSet::new();
        let mut open = vec![(*start, false)];
        while let Some((member, is_excluded)) = open.pop() {
            let next = edges.get(member).into_iter().flatten().map(|(to, excludes)| (to, is_excluded || *excludes));
            open.extend(next.filter(|it| seen.insert(*it)));
        }
        seen.contains(&(*start, true))
    };
    edges.keys().filter(excludes_itself).cloned().collect()
}

/// The members that a rewrite names, each with whether it is on the right side of an exclusion.
struct Mentions<'a> {
    schema: &'a Schema,
    other: Option<&'a Schema>,
    object_type: &'a TypeName,
    name: &'a RelationName,
    found: Vec<(MemberName, bool)>,
}

impl<'a> Mentions<'a> {
    fn stored(&self, name: &RelationName) -> Vec<&'a TypeRestriction> {
        let members = [self.schema]
            .into_iter()
            .chain(self.other)
            .filter_map(|it| it.member(self.object_type.as_str(), name.as_str()));
        members.filter_map(Member::written).flat_map(|it| &it.allowed).collect()
    }

    fn read(&mut self, rewrite: &Rewrite, is_excluded: bool) {
        match rewrite {
            Rewrite::Nil | Rewrite::Itself | Rewrite::Call(_) => {}
            Rewrite::Written => {
                for allowed in self.stored(self.name) {
                    if let AllowedSubject::Userset(of, name) = &allowed.subject {
                        self.found.push(((of.clone(), name.clone()), is_excluded));
                    }
                }
            }
            Rewrite::Computed(name) => self.found.push(((self.object_type.clone(), name.clone()), is_excluded)),
            Rewrite::Arrow { tupleset, target, .. } => {
                let types = self.stored(tupleset).into_iter().map(|it| it.subject.subject_type());
                self.found.extend(types.map(|of| ((of.clone(), target.clone()), is_excluded)));
            }
            Rewrite::Union(operands) | Rewrite::Intersection(operands) => {
                operands.iter().for_each(|operand| self.read(operand, is_excluded));
            }
            Rewrite::Exclusion(base, removed) => {
                self.read(base, is_excluded);
                self.read(removed, true);
            }
        }
    }
}

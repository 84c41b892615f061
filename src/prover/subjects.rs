//! Lists the kinds of subject that the schema prover considers: each object type and each userset. One proof is about
//! one kind, or about a whole *tier*: all objects, the usersets that a relation accepts, or all other usersets. The
//! *askers* are the subjects that a proof is about.
//!
//! Example: with `relation viewer: user | group#member` on `document`, the first tier is `user`, `group` and
//! `document`, the second is `group#member`, and the third is `document#viewer`, which a check can name but no relation
//! stores.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::{HashMap, HashSet};
use quorate_core::model::{RelationName, TypeName};
use quorate_core::mutant::Mutant;
use quorate_core::schema::{AllowedSubject, Member, Schema};

use crate::vocabulary::{Atom, Tier};

/// The objects of a type, or one userset of each.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct SubjectKind {
    pub(crate) object_type: TypeName,
    pub(crate) relation: Option<RelationName>,
    pub(crate) tier: Tier,
    /// For each schema, whether it defines this kind. A schema denies everything to a kind that it does not define.
    pub(crate) is_known: [bool; 2],
}

/// The subjects that one proof is about.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Askers {
    Kind(SubjectKind),
    /// All kinds of a tier. Atoms that differ between these kinds stay unassigned, so a proof holds for each kind.
    Tier(Tier),
}

impl Askers {
    pub(crate) fn tier(&self) -> Tier {
        match self {
            Self::Kind(kind) => kind.tier,
            Self::Tier(tier) => *tier,
        }
    }

    /// The value of `atom`, if it is the same for all these subjects in all data.
    pub(crate) fn value_of(&self, atom: &Atom) -> Option<bool> {
        match (atom, self) {
            (Atom::IsSubject { object_type, relation, .. }, Self::Kind(kind)) => {
                (*object_type != kind.object_type || *relation != kind.relation).then_some(false)
            }
            (Atom::IsSubject { tier, .. }, Self::Tier(own)) => (tier != own).then_some(false),
            (Atom::SubjectHasType { object_type, with_usersets }, Self::Kind(kind)) => {
                Some(*object_type == kind.object_type && (*with_usersets || kind.relation.is_none()))
            }
            (Atom::SubjectHasType { with_usersets, .. }, Self::Tier(own)) => {
                (!with_usersets && *own != Tier::Objects).then_some(false)
            }
            (Atom::Wildcard(_) | Atom::Flag(_) | Atom::Stored(_) | Atom::Unusable(_) | Atom::Holds { .. }, _) => None,
        }
    }
}

/// All kinds of subject of two schemas.
#[derive(Debug)]
pub(crate) struct Subjects {
    /// Sorted by tier. Within a tier, types that look like people come first, since they make the best counterexamples.
    pub(crate) kinds: Vec<SubjectKind>,
    /// Queries cover the tiers up to this one, and ignore subjects of later tiers.
    pub(crate) last_tier: Tier,
    accepted: BTreeSet<(TypeName, RelationName)>,
    /// The positions in `kinds` for each type.
    by_type: HashMap<TypeName, Vec<usize>>,
    /// The positions in `kinds` for each tier and each value of [`SubjectKind::is_known`].
    by_schemas: BTreeMap<(Tier, [bool; 2]), Vec<usize>>,
}

impl Subjects {
    pub(crate) fn of(schemas: [&Schema; 2], last_tier: Tier) -> Self {
        let definitions = || schemas.into_iter().flat_map(|schema| schema.definitions.values());
        let allowed = definitions().flat_map(|it| it.members.values()).filter_map(Member::written);
        let accepted: BTreeSet<_> = allowed
            .flat_map(|relation| &relation.allowed)
            .filter_map(|kind| match &kind.subject {
                AllowedSubject::Userset(object_type, name) => Some((object_type.clone(), name.clone())),
                AllowedSubject::Direct(_) | AllowedSubject::Wildcard(_) => None,
            })
            .collect();
        let (kinds, by_type, by_schemas) = Default::default();
        let mut subjects = Self { kinds, last_tier, accepted, by_type, by_schemas };
        let mut seen = HashSet::default();
        for schema in schemas {
            for (object_type, definition) in &schema.definitions {
                let usersets = definition.members.iter().filter(|(_, it)| it.attribute().is_none());
                for relation in [None].into_iter().chain(usersets.map(|(name, _)| Some(name))) {
                    let tier = relation.map_or(Tier::Objects, |name| subjects.tier_of(object_type, name));
                    let is_known = schemas.map(|it| match relation {
                        None => it.definitions.contains_key(object_type),
                        Some(name) => it.member(object_type.as_str(), name.as_str()).is_some(),
                    });
                    // These kinds count only if both schemas define them. Otherwise each new permission, and the first
                    // attribute of a type, would add a kind of subject.
                    let is_by_product = tier == Tier::OtherUsersets || schema.is_value_type(object_type.as_str());
                    let asks = tier <= last_tier && (is_known == [true; 2] || !is_by_product);
                    if asks && seen.insert((object_type, relation)) {
                        let object_type = object_type.clone();
                        subjects.kinds.push(SubjectKind { object_type, relation: relation.cloned(), tier, is_known });
                    }
                }
            }
        }
        // Computed once for each type, not for each kind, since `is_person` reads all members of the type.
        let people: HashSet<_> = definitions().map(|it| &it.name).filter(|name| is_person(schemas, name)).collect();
        subjects.kinds.sort_by_cached_key(|kind| {
            (kind.tier, !kind.object_type.as_str().ends_with("user"), !people.contains(&kind.object_type))
        });
        if Mutant::NoUsersetSubjects.is_on() {
            subjects.kinds.retain(|kind| kind.tier == Tier::Objects);
        }
        if Mutant::OneTypeOfSubject.is_on() {
            let first = subjects.kinds.first().cloned();
            subjects.kinds.retain(|kind| kind.tier != Tier::Objects || Some(kind) == first.as_ref());
        }
        if Mutant::UnknownSubjectsAreKnown.is_on() {
            subjects.kinds.iter_mut().for_each(|kind| kind.is_known = [true; 2]);
        }
        for (position, kind) in subjects.kinds.iter().enumerate() {
            subjects.by_type.entry(kind.object_type.clone()).or_default().push(position);
            subjects.by_schemas.entry((kind.tier, kind.is_known)).or_default().push(position);
        }
        subjects
    }

    /// Kinds of `tier`, in their order, among which is the first of each [class](Mentions::representatives). Their number
    /// depends on `mentions`, and not on the size of the schemas.
    pub(crate) fn candidates(&self, tier: Tier, mentions: &Mentions<'_>) -> Vec<&SubjectKind> {
        let named: HashSet<&TypeName> =
            mentions.kinds.iter().map(|(object_type, _)| *object_type).chain(mentions.types.iter().copied()).collect();
        let mut positions: Vec<usize> =
            named.iter().filter_map(|name| self.by_type.get(*name)).flatten().copied().collect();
        positions.retain(|at| self.kinds[*at].tier == tier);
        for (_, alike) in self.by_schemas.range((tier, [false; 2])..=(tier, [true; 2])) {
            positions.extend(alike.iter().copied().find(|at| !named.contains(&self.kinds[*at].object_type)));
        }
        positions.sort_unstable();
        positions.into_iter().map(|at| &self.kinds[at]).collect()
    }

    pub(crate) fn tier_of(&self, object_type: &TypeName, name: &RelationName) -> Tier {
        let is_accepted = self.accepted.contains(&(object_type.clone(), name.clone()));
        if is_accepted { Tier::AcceptedUsersets } else { Tier::OtherUsersets }
    }
}

/// Whether the objects of a type look like people. That decides only the order and the names in examples.
pub(crate) fn is_person(schemas: [&Schema; 2], object_type: &TypeName) -> bool {
    let has_no_relation = |schema: &Schema| {
        let mut members = schema.definitions.get(object_type).into_iter().flat_map(|it| it.members.values());
        !schema.is_value_type(object_type.as_str())
            && members.all(|member| member.written().is_none() || member.attribute().is_some())
    };
    object_type.as_str().ends_with("user") || schemas.into_iter().all(has_no_relation)
}

/// The kinds and types of subject that some formulas name. The formulas treat all other kinds alike.
#[derive(Debug, Default)]
pub(crate) struct Mentions<'a> {
    kinds: HashSet<(&'a TypeName, Option<&'a RelationName>)>,
    types: HashSet<&'a TypeName>,
}

impl<'a> Mentions<'a> {
    /// Collects the names from the atoms of the formulas.
    pub(crate) fn of(atoms: impl Iterator<Item = &'a Atom>) -> Self {
        let mut mentions = Self::default();
        for atom in atoms {
            if let Atom::IsSubject { object_type, relation, .. } = atom {
                mentions.kinds.insert((object_type, relation.as_ref()));
            } else if let Atom::SubjectHasType { object_type, .. } = atom {
                mentions.types.insert(object_type);
            }
        }
        mentions
    }

    /// The first of each class of `kinds`, which are of one tier. Within a class, [`Askers::value_of`] is the same for each
    /// of the atoms, and the same schemas know the subject. A proof uses nothing else of a kind, so it holds for the class.
    pub(crate) fn representatives<'k>(&self, kinds: impl Iterator<Item = &'k SubjectKind>) -> Vec<&'k SubjectKind> {
        let mut seen = HashSet::default();
        let is_new = |kind: &&'k SubjectKind| {
            self.kinds.contains(&(&kind.object_type, kind.relation.as_ref()))
                || seen.insert((self.types.contains(&kind.object_type).then_some(&kind.object_type), kind.is_known))
        };
        kinds.filter(is_new).collect()
    }
}

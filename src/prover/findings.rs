//! Finds the probable mistakes in a schema (*findings*) that take a proof, such as a permission that no subject can
//! have, or an operand that never matters. Only proved findings are reported.
//!
//! Example: in `view = viewer + (viewer & editor)`, the second operand never matters. To show that, the operand is
//! removed, and the prover proves that the whole permission implies the remainder, `viewer`.

use std::collections::BTreeSet;

use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::{AllowedSubject, AttributeHolder, Member, Rewrite, Schema};

use crate::budget::{Budget, Exhausted, Meter};
use crate::formula::Formula;
use crate::prover::Prover;
use crate::query::Query;
use crate::subjects::is_person;
use crate::translation::Reading;
use crate::vocabulary::{Atom, Tier, Vocabulary};

/// The limit on findings. It exceeds the number of warnings that are shown, since comments in the schema can silence
/// some.
const MAX_FINDINGS: usize = 1000;

/// What was found in a schema.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// First the findings that grant access to unintended subjects.
    pub found: Vec<Finding>,
    /// Whether all permissions were looked at.
    pub is_complete: bool,
}

/// A part of a permission that is probably a mistake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The type that has the permission.
    pub object_type: TypeName,
    pub permission: RelationName,
    /// Where the part begins, as an index into `Rewrite::leaves`; `None` for the whole permission.
    pub leaf: Option<usize>,
    pub kind: FindingKind,
}

/// What is odd about a part of a permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FindingKind {
    /// No object can have the permission, whatever is stored.
    NobodyCanHave,
    /// The permission is the same without this operand. At most one is reported for a permission.
    OperandNeverMatters(Rewrite),
    /// An arrow leads to a type whose objects are subjects too, and its target there does not depend on who asks.
    ArrowIgnoresSubject {
        /// The left side of the arrow.
        tupleset: RelationName,
        /// Its right side.
        target: RelationName,
        /// The type that it leads to.
        subject_type: TypeName,
        /// Whether wildcards alone decide the target, and no call.
        by_wildcard: bool,
    },
}

/// Finds the parts of a valid schema that are probably mistakes, as far as the budget reaches.
pub fn findings(schema: &Schema, budget: &Budget) -> Findings {
    let mut meter = Meter::new(budget);
    let Ok(prover) = Prover::of_schema(schema, &mut meter) else { return Findings::default() };
    let mut inspection = Inspection { schema, prover, meter, found: Vec::new() };
    // What was found before the steps ran out is still true.
    let is_complete = inspection.run().is_ok() && inspection.meter.left() > 0;
    Findings { found: inspection.found, is_complete }
}

/// A permission: its type, its name and its rewrite.
type Rule<'a> = (&'a TypeName, &'a RelationName, &'a Rewrite);

fn rules(schema: &Schema) -> impl Iterator<Item = Rule<'_>> {
    schema.definitions.values().flat_map(|definition| {
        definition.members.iter().filter_map(|(name, member)| match member {
            Member::Permission(permission) => Some((&definition.name, name, &permission.rewrite)),
            Member::Relation(_) => None,
        })
    })
}

/// The kinds of subject that a member accepts.
fn accepted<'a>(
    schema: &'a Schema,
    object_type: &TypeName,
    name: &RelationName,
) -> impl Iterator<Item = &'a AllowedSubject> + use<'a> {
    let written = schema.member(object_type.as_str(), name.as_str()).and_then(Member::written);
    written.into_iter().filter(|it| it.attribute.is_none()).flat_map(|it| &it.allowed).map(|it| &it.subject)
}

/// The types that are probably the subjects of checks, such as `user`. Not `folder`, if only `parent` accepts folders
/// and only arrows read `parent`.
fn plain_subjects(schema: &Schema) -> BTreeSet<&TypeName> {
    let mut followed = BTreeSet::new();
    let mut operands = BTreeSet::new();
    let mut read_of_subject = BTreeSet::new();
    let mut plain = BTreeSet::new();
    for (object_type, name, rewrite) in rules(schema) {
        for leaf in rewrite.leaves() {
            match leaf {
                Rewrite::Arrow { tupleset, .. } => _ = followed.insert((object_type, tupleset)),
                Rewrite::Computed(operand) => _ = operands.insert((object_type, operand)),
                Rewrite::Written => _ = operands.insert((object_type, name)),
                Rewrite::Itself => _ = plain.insert(object_type),
                Rewrite::Call(call) => {
                    let read = call.attributes().filter(|it| it.holder == AttributeHolder::Subject);
                    read_of_subject.extend(read.map(|it| &it.name));
                }
                Rewrite::Nil | Rewrite::Union(_) | Rewrite::Intersection(_) | Rewrite::Exclusion(..) => {}
            }
        }
    }
    for (object_type, definition) in &schema.definitions {
        for (name, member) in &definition.members {
            if member.attribute().is_some() && read_of_subject.contains(name) {
                plain.insert(object_type);
            }
            if operands.contains(&(object_type, name)) || !followed.contains(&(object_type, name)) {
                let objects =
                    accepted(schema, object_type, name).filter(|it| !matches!(it, AllowedSubject::Userset(..)));
                plain.extend(objects.map(AllowedSubject::subject_type));
            }
        }
    }
    // Every schema has subjects. If only arrows lead to them, take the types that look like people.
    if plain.is_empty() {
        plain.extend(schema.definitions.keys().filter(|it| is_person([schema; 2], it)));
    }
    plain
}

/// The types whose wildcard some relation accepts.
fn wildcard_types(schema: &Schema) -> BTreeSet<&TypeName> {
    let members = schema.definitions.values().flat_map(|it| it.members.keys().map(move |name| (&it.name, name)));
    let subjects = members.flat_map(|(object_type, name)| accepted(schema, object_type, name));
    subjects.filter(|it| matches!(it, AllowedSubject::Wildcard(_))).map(AllowedSubject::subject_type).collect()
}

/// Whether the atom can be true for one subject, and false for another subject of the same type.
fn tells_subjects_apart(atom: &Atom) -> bool {
    match atom {
        Atom::IsSubject { relation, .. } => relation.is_none(),
        Atom::Flag(attribute) | Atom::Stored(attribute) | Atom::Unusable(attribute) => attribute.is_of_subject,
        Atom::Holds { invocation, .. } => invocation.reads(AttributeHolder::Subject),
        Atom::SubjectHasType { .. } | Atom::Wildcard(_) => false,
    }
}

/// Whether the atom is a relationship to all objects of the type.
fn is_wildcard_of(vocabulary: &Vocabulary, atom: &Atom, object_type: &TypeName) -> bool {
    matches!(atom, Atom::Wildcard(label) if vocabulary.label(*label).kind.subject.subject_type() == object_type)
}

struct Inspection<'a> {
    schema: &'a Schema,
    prover: Prover<'a>,
    meter: Meter<'a>,
    found: Vec<Finding>,
}

/// A permission without one of its operands.
struct Shortened<'a> {
    operand: &'a Rewrite,
    /// The index of the operand's first leaf.
    leaf: usize,
    rest: Rewrite,
    /// Whether the rest can only allow more than the whole; otherwise only less.
    is_wider: bool,
}

impl Inspection<'_> {
    fn run(&mut self) -> Result<(), Exhausted> {
        let schema = self.schema;
        let mut plain = plain_subjects(schema);
        if !schema.outline.uses_attributes {
            let wildcards = wildcard_types(schema);
            plain.retain(|it| wildcards.contains(it));
        }
        rules(schema).try_for_each(|rule| self.inspect_arrows(rule, &plain))?;
        let mut alive = Vec::new();
        for rule in rules(schema) {
            if !self.is_dead(rule)? {
                alive.push(rule);
            }
        }
        for rule in alive {
            self.inspect_operands(rule, rule.2, 0, false, &|rest| rest)?;
        }
        Ok(())
    }

    fn report(
        &mut self,
        (object_type, name, _): Rule<'_>,
        leaf: Option<usize>,
        kind: FindingKind,
    ) -> Result<(), Exhausted> {
        self.found.push(Finding { object_type: object_type.clone(), permission: name.clone(), leaf, kind });
        if self.found.len() < MAX_FINDINGS { Ok(()) } else { Err(Exhausted) }
    }

    fn inspect_arrows(&mut self, rule: Rule<'_>, plain: &BTreeSet<&TypeName>) -> Result<(), Exhausted> {
        for (leaf, part) in rule.2.leaves().into_iter().enumerate() {
            let Rewrite::Arrow { tupleset, target, .. } = part else { continue };
            let types = accepted(self.schema, rule.0, tupleset).map(AllowedSubject::subject_type);
            for subject_type in types.filter(|it| plain.contains(it)) {
                if let Some(by_wildcard) = self.ignores_subject(subject_type, target)? {
                    let kind = FindingKind::ArrowIgnoresSubject {
                        tupleset: tupleset.clone(),
                        target: target.clone(),
                        subject_type: subject_type.clone(),
                        by_wildcard,
                    };
                    self.report(rule, Some(leaf), kind)?;
                    break;
                }
            }
        }
        Ok(())
    }

    /// `Some` if the member is the same for all subjects of a type, since only calls or wildcards decide it;
    /// `Some(true)` if wildcards alone do. Only wildcards of `object_type` count: a role with `relation read: user:*`
    /// is meant to ignore the subject.
    fn ignores_subject(&mut self, object_type: &TypeName, name: &RelationName) -> Result<Option<bool>, Exhausted> {
        let formula = self.prover.term(0, object_type, name).formula;
        let cone = self.prover.system.cone(&self.prover.translation.vocabulary, [formula], &mut self.meter)?;
        let has_call = cone.atoms().any(|it| matches!(it, Atom::Flag(_) | Atom::Stored(_) | Atom::Holds { .. }));
        let has_wildcard = cone.atoms().any(|it| is_wildcard_of(cone.vocabulary, it, object_type));
        Ok(((has_call || has_wildcard) && !cone.atoms().any(tells_subjects_apart)).then_some(!has_call))
    }

    /// Reports a permission that nobody can have, unless it is `nil` on purpose, or schema validation already warns of
    /// its arrow.
    fn is_dead(&mut self, rule: Rule<'_>) -> Result<bool, Exhausted> {
        self.meter.spend(1)?;
        let (object_type, name, rewrite) = rule;
        let premise = self.prover.term(0, object_type, name);
        let mut conclusion = premise.clone();
        conclusion.formula = Formula::FALSE;
        let query = Query { object_type: object_type.clone(), premise, conclusion };
        if !self.prover.proves(&query, Tier::Objects, &mut self.meter) {
            return Ok(false);
        }
        let translated =
            self.prover.translation.rewrite(&Reading::asked(0, object_type, name), rewrite, &mut self.meter)?;
        if translated != Formula::FALSE {
            self.report(rule, None, FindingKind::NobodyCanHave)?;
        }
        Ok(true)
    }

    /// Reports the first operand within `part` that never matters, and returns whether there is one. `rebuild` gives the
    /// permission with something else in the place of `part`. The depth of a rewrite bounds the recursion.
    fn inspect_operands(
        &mut self,
        rule: Rule<'_>,
        part: &Rewrite,
        mut leaf: usize,
        is_negated: bool,
        rebuild: &dyn Fn(Rewrite) -> Rewrite,
    ) -> Result<bool, Exhausted> {
        let operands: Vec<&Rewrite> = match part {
            Rewrite::Union(operands) | Rewrite::Intersection(operands) => operands.iter().collect(),
            Rewrite::Exclusion(base, removed) => vec![base, removed],
            Rewrite::Nil
            | Rewrite::Itself
            | Rewrite::Written
            | Rewrite::Computed(_)
            | Rewrite::Arrow { .. }
            | Rewrite::Call(_) => {
                return Ok(false);
            }
        };
        let is_exclusion = matches!(part, Rewrite::Exclusion(..));
        let replaced = |at: usize, by: Option<Rewrite>| {
            let mut rest: Vec<Rewrite> = operands.iter().copied().cloned().collect();
            rest.splice(at..=at, by);
            rebuild(match (part, &mut rest[..]) {
                (_, [only]) => only.clone(),
                (Rewrite::Exclusion(..), [base, removed]) => {
                    Rewrite::Exclusion(base.clone().into(), removed.clone().into())
                }
                (Rewrite::Union(_), _) => Rewrite::Union(rest),
                _ => Rewrite::Intersection(rest),
            })
        };
        for (at, operand) in operands.iter().copied().enumerate() {
            let is_wider = matches!(part, Rewrite::Union(_)) == is_negated;
            // Skip an operand that is always false: it is `nil` on purpose, or has a warning of its own.
            if self.formula(rule, operand, is_negated != (is_exclusion && at == 1))? != Formula::FALSE {
                if (!is_exclusion || at == 1)
                    && self.is_same(rule, Shortened { operand, leaf, rest: replaced(at, None), is_wider })?
                {
                    return Ok(true);
                }
                let is_negated = is_negated != (is_exclusion && at == 1);
                if self.inspect_operands(rule, operand, leaf, is_negated, &|by| replaced(at, Some(by)))? {
                    return Ok(true);
                }
            }
            leaf += operand.leaves().len();
        }
        Ok(false)
    }

    fn formula(
        &mut self,
        (object_type, name, _): Rule<'_>,
        part: &Rewrite,
        excludes: bool,
    ) -> Result<Formula, Exhausted> {
        let Prover { translation, system, .. } = &mut self.prover;
        let at = Reading { excludes, ..Reading::asked(0, object_type, name) };
        let translated = translation.rewrite(&at, part, &mut self.meter)?;
        system.import(translation, translated, &mut self.meter)
    }

    /// Reports the operand if the permission is the same without it in both polarities: in a check, and on the right
    /// side of an exclusion, where a call with an unknown result counts as true.
    fn is_same(&mut self, rule: Rule<'_>, shortened: Shortened<'_>) -> Result<bool, Exhausted> {
        let (object_type, name, rewrite) = rule;
        let Shortened { operand, leaf, rest, is_wider } = shortened;
        for excludes in [false, true] {
            let reading = Reading { excludes, ..Reading::asked(0, object_type, name) };
            let Some(variable) = self.prover.translation.find(reading.clone()) else { continue };
            let mut terms = [(); 2].map(|()| self.prover.term_of(reading.clone()));
            if terms[0].paradox.is_some() {
                return Ok(false);
            }
            terms[usize::from(is_wider)].formula = self.formula(rule, rewrite, excludes)?;
            terms[usize::from(!is_wider)].formula = self.formula(rule, &rest, excludes)?;
            let [premise, conclusion] = terms;
            let query = Query { object_type: object_type.clone(), premise, conclusion };
            let is_same = self.prover.proves(&query, Tier::AcceptedUsersets, &mut self.meter)
                && (!self.prover.system.is_recursive[variable.0] || self.is_same_throughout(&reading, &rest)?);
            if !is_same {
                return Ok(false);
            }
        }
        self.report(rule, Some(leaf), FindingKind::OperandNeverMatters(operand.clone()))?;
        Ok(true)
    }

    /// Compares the schema with a copy in which `rest` replaces a recursive permission. The first comparison does not
    /// suffice there: its recursive references still meant the whole permission, and the removed operand may be the
    /// base case.
    fn is_same_throughout(&mut self, at: &Reading, rest: &Rewrite) -> Result<bool, Exhausted> {
        let mut changed = self.schema.clone();
        if let Some(Member::Permission(permission)) =
            changed.definitions.get_mut(&at.object_type).and_then(|it| it.members.get_mut(&at.name))
        {
            permission.rewrite = rest.clone();
        }
        let mut prover = Prover::of_change(self.schema, &changed, &mut self.meter)?;
        Ok([0, 1].into_iter().all(|side| {
            let [premise, conclusion] = [side, 1 - side].map(|side| prover.term_of(Reading { side, ..at.clone() }));
            let query = Query { object_type: at.object_type.clone(), premise, conclusion };
            prover.proves(&query, Tier::AcceptedUsersets, &mut self.meter)
        }))
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::Language;
    use quorate_core::schema::{openfga, spicedb};

    use super::*;

    fn shown(schema: &Schema, budget: &Budget) -> Vec<String> {
        let show = |Finding { object_type, permission, leaf, kind }| {
            let what = match kind {
                FindingKind::NobodyCanHave => "nobody".to_owned(),
                FindingKind::OperandNeverMatters(operand) => format!("without {}", operand.to_text(Language::Spicedb)),
                FindingKind::ArrowIgnoresSubject { tupleset, target, subject_type, by_wildcard } => {
                    format!("{tupleset} to {subject_type}#{target}{}", if by_wildcard { ", a wildcard" } else { "" })
                }
            };
            format!("{object_type}#{permission} {leaf:?}: {what}")
        };
        findings(schema, budget).found.into_iter().map(show).collect()
    }

    fn in_folder(permissions: &str) -> Vec<String> {
        let text = format!(
            "definition user {{}}\ndefinition team {{}}\ndefinition folder {{ relation parent: folder; relation owner: user; \
             relation viewer: user; relation banned: user; relation team: team; {permissions} }}"
        );
        shown(&spicedb::parse(&text).expect("valid"), &Budget::for_warnings())
    }

    #[test]
    fn a_permission_that_nobody_can_have_is_found() {
        for dead in ["owner & team", "owner - (owner + viewer)", "owner & parent->view"] {
            assert_eq!(in_folder(&format!("permission view = {dead}")), ["folder#view None: nobody"], "{dead}");
        }
        for meant in ["nil", "parent->veiw", "owner & viewer", "owner + nil", "owner - parent->view"] {
            assert_eq!(in_folder(&format!("permission view = {meant}")), [""; 0], "{meant}");
        }
    }

    #[test]
    fn an_operand_that_never_matters_is_found_with_its_place() {
        for (rewrite, expected) in [
            ("viewer + edit + owner", "Some(2): without owner"),
            ("(viewer + banned) - banned", "Some(1): without banned"),
            ("viewer - (banned + team)", "Some(2): without team"),
            ("edit & owner", "Some(0): without edit"),
            ("viewer + (viewer & owner)", "Some(1): without viewer & owner"),
            ("owner + parent->owner + parent->view", "Some(1): without parent->owner"),
        ] {
            let found = in_folder(&format!("permission edit = owner + parent->edit; permission view = {rewrite}"));
            assert_eq!(found, [format!("folder#view {expected}")], "{rewrite}");
        }
    }

    #[test]
    fn the_end_of_a_recursion_matters() {
        assert_eq!(in_folder("permission edit = owner + view; permission view = viewer + edit"), [""; 0]);
    }

    #[test]
    fn an_operand_that_only_excludes_matters() {
        let found = |view: &str| {
            let text = format!(
                "use attributes\ncaveat high(level int) {{ level > 1 }}\ndefinition user {{ attribute level: int }}\n\
                 definition robot {{}}\ndefinition doc {{ relation viewer: robot; relation bot: robot; relation banned: robot; \
                 permission blocked = banned + (bot & high(subject.level)); permission view = viewer {view} blocked }}"
            );
            shown(&spicedb::parse(&text).expect("valid"), &Budget::for_warnings())
        };
        assert_eq!(found("+"), ["doc#blocked Some(1): without bot & high(subject.level)"]);
        assert_eq!(found("-"), [""; 0]);
    }

    #[test]
    fn models_have_findings_too() {
        let model = "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define owner: [user]\n    \
                     define editor: [user] or owner\n    define viewer: [user] or editor or owner\n";
        let found = shown(&openfga::parse(model).expect("valid"), &Budget::for_warnings());
        assert_eq!(found, ["doc#viewer Some(2): without owner"]);
    }

    #[test]
    fn an_arrow_to_users_whose_target_ignores_the_subject_is_found() {
        let found = |boss: &str, club: &str| {
            let text = format!(
                "use attributes\nuse self\ndefinition user {{ attribute chief: bool; permission boss = {boss} }}\n\
                 definition league {{ attribute open: bool; permission view = open }}\n\
                 definition club {{ relation member: user; {club} }}"
            );
            shown(&spicedb::parse(&text).expect("valid"), &Budget::for_warnings())
        };
        let expected = ["club#manage Some(0): member to user#boss"];
        assert_eq!(found("chief", "permission manage = member->boss"), expected);
        let with_league =
            "relation league: league; permission view = member + league->view; permission manage = member->boss";
        assert_eq!(found("chief", with_league), expected);
        assert_eq!(found("chief & self", with_league), [""; 0]);
        assert_eq!(found("subject.chief", with_league), [""; 0]);
    }

    #[test]
    fn an_arrow_to_a_wildcard_of_users_is_found() {
        let found = |admin: &str, manage: &str| {
            let text = format!(
                "definition user {{ relation admin: {admin} }}\ndefinition role {{ relation manage: user:* }}\n\
                 definition club {{ relation member: user; relation role: role; relation earlier_role: role; \
                 permission manage = {manage} }}"
            );
            shown(&spicedb::parse(&text).expect("valid"), &Budget::for_warnings())
        };
        let expected = ["club#manage Some(0): member to user#admin, a wildcard"];
        assert_eq!(found("user:*", "member->admin"), expected);
        assert_eq!(found("user", "member->admin"), [""; 0]);
        assert_eq!(found("user | user:*", "member->admin"), [""; 0]);
        assert_eq!(found("user:* | role:*", "member & role->manage"), [""; 0]);
        let model = "model\n  schema 1.1\ntype user\n  relations\n    define admin: [user:*]\ntype club\n  relations\n    \
                     define member: [user]\n    define manage: admin from member\n";
        assert_eq!(shown(&openfga::parse(model).expect("valid"), &Budget::for_warnings()), expected);
    }

    #[test]
    fn an_exhausted_budget_gives_a_prefix_of_the_findings() {
        let text = "definition user {}\ndefinition doc { relation owner: user; relation viewer: user; \
                    permission edit = owner - owner; permission view = viewer + owner; permission read = view + owner }";
        let schema = spicedb::parse(text).expect("valid");
        let all = shown(&schema, &Budget::for_warnings());
        assert_eq!(all, ["doc#edit None: nobody", "doc#read Some(1): without owner"]);
        assert_eq!(shown(&schema, &Budget { steps: 0, ..Budget::default() }), [""; 0]);
        for steps in (0..3000).step_by(7) {
            assert!(all.starts_with(&shown(&schema, &Budget { steps, ..Budget::default() })), "{steps}");
        }
    }
}

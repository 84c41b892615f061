//! Translates two schemas to the prover's equations over the same data: one for each *member* (relation or permission),
//! schema and *polarity* (granting or excluding).
//!
//! Example: `view = viewer - banned` becomes "`viewer`, read as granting, and not `banned`, read as excluding". The
//! readings differ for a relationship that only the other schema accepts: in SpiceDB's language it grants nothing, but
//! still bans.
//!
//! The data is any set of relationships that either schema accepts. Each schema reads them as `Plan::beside` does, and every
//! rule here mirrors one of `src/core/engine/plan/compile.rs`. For a fixed subject and request, the least solution of the
//! equations is then what the engine answers. A caveat that fails with an error is neither true nor false in the
//! engine; an answer that the engine gives nevertheless is the same whether the caveat holds or not, so one of the two
//! covers it.

use std::collections::BTreeMap;
use std::rc::Rc;

use foldhash::HashMap;
use quorate_core::model::{CaveatName, RelationName, TypeName};
use quorate_core::mutant::Mutant;
use quorate_core::schema::{
    AllowedSubject, Argument, ArrowKind, AttributeDefault, AttributeHolder, AttributeRef, AttributeType, Call,
    InvalidTuples, Member, Rewrite, Schema, TypeRestriction, WildcardSubjects,
};

use crate::budget::{Exhausted, Meter};
use crate::formula::{Formula, Formulas, Node, Variable};
use crate::interner::Interner;
use crate::subjects::Subjects;
use crate::values::result_for_default;
use crate::vocabulary::{Atom, Attribute, DefaultValue, Invocation, Label, LabelId, Operand, Side, Tier, Vocabulary};

/// The cost of a leaf, which hashes names.
const STEPS_PER_LEAF: usize = 4;

/// A member as one schema reads it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Reading {
    pub(crate) side: Side,
    pub(crate) object_type: TypeName,
    pub(crate) name: RelationName,
    /// Whether the member is on the right side of an odd number of exclusions. There, calls with an unknown result and
    /// relationships that the schema does not accept count as true.
    pub(crate) excludes: bool,
}

impl Reading {
    /// The reading at the root of a check, outside any exclusion.
    pub(crate) fn asked(side: Side, object_type: &TypeName, name: &RelationName) -> Self {
        Self { side, object_type: object_type.clone(), name: name.clone(), excludes: false }
    }

    fn of(&self, object_type: &TypeName, name: &RelationName) -> Self {
        Self { object_type: object_type.clone(), name: name.clone(), ..*self }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Meaning {
    Member(Reading),
    /// The objects of which a formula without variables holds.
    Fact(Formula),
}

/// The equations of two schemas, which may be the same.
#[derive(Debug)]
pub(crate) struct Translation<'a> {
    pub(crate) schemas: [&'a Schema; 2],
    pub(crate) subjects: Subjects,
    pub(crate) vocabulary: Vocabulary,
    pub(crate) formulas: Formulas,
    /// The right side of each equation.
    pub(crate) bodies: Vec<Formula>,
    variables: Interner<Meaning>,
    labels: HashMap<(TypeName, RelationName), Rc<[LabelId]>>,
    changed_caveats: HashMap<CaveatName, bool>,
    /// For each schema: the types that have an attribute of a name.
    holders: [HashMap<&'a RelationName, Vec<&'a TypeName>>; 2],
}

impl<'a> Translation<'a> {
    /// Translates each member of the first `sides` schemas, for subjects up to `last_tier`.
    pub(crate) fn new(
        schemas: [&'a Schema; 2],
        sides: usize,
        last_tier: Tier,
        meter: &mut Meter<'_>,
    ) -> Result<Self, Exhausted> {
        let mut this = Self {
            schemas,
            subjects: Subjects::of(schemas, last_tier),
            vocabulary: Vocabulary::default(),
            formulas: Formulas::new(),
            bodies: Vec::new(),
            variables: Interner::default(),
            labels: HashMap::default(),
            changed_caveats: HashMap::default(),
            holders: Default::default(),
        };
        for (side, schema) in schemas.into_iter().enumerate().take(sides) {
            for (object_type, definition) in &schema.definitions {
                for (name, member) in &definition.members {
                    if member.attribute().is_some() {
                        this.holders[side].entry(name).or_default().push(object_type);
                    } else {
                        this.variable(Meaning::Member(Reading::asked(side, object_type, name)));
                    }
                }
            }
        }
        while this.bodies.len() < this.variables.len() {
            let body = match this.variables.get(this.bodies.len() as u32).clone() {
                Meaning::Member(reading) => this.member(&reading, meter)?,
                Meaning::Fact(formula) => formula,
            };
            this.bodies.push(body);
        }
        Ok(this)
    }

    /// The variable of a member; `None` if the schema lacks it, or it is an attribute.
    pub(crate) fn find(&self, reading: Reading) -> Option<Variable> {
        self.schemas[reading.side]
            .attribute(reading.object_type.as_str(), reading.name.as_str())
            .is_none()
            .then_some(())?;
        self.variables.find(&Meaning::Member(reading)).map(|number| Variable(number as usize))
    }

    /// The member that a variable stands for, if any.
    pub(crate) fn reading(&self, variable: Variable) -> Option<&Reading> {
        match self.variables.get(variable.0 as u32) {
            Meaning::Member(reading) => Some(reading),
            Meaning::Fact(_) => None,
        }
    }

    fn variable(&mut self, meaning: Meaning) -> Variable {
        Variable(self.variables.intern(meaning) as usize)
    }

    fn atom(&mut self, atom: Atom) -> Formula {
        self.formulas.leaf(Node::Atom(self.vocabulary.add_atom(atom)))
    }

    fn is_subject(&mut self, object_type: &TypeName) -> Formula {
        self.atom(Atom::IsSubject { object_type: object_type.clone(), relation: None, tier: Tier::Objects })
    }

    /// The object has a relationship with this label, to an object in the set.
    fn any(&mut self, label: LabelId, set: Meaning) -> Formula {
        let variable = self.variable(set);
        self.formulas.leaf(Node::Any(label, variable))
    }

    fn member(&mut self, at: &Reading, meter: &mut Meter<'_>) -> Result<Formula, Exhausted> {
        let member = self.schemas[at.side].member(at.object_type.as_str(), at.name.as_str());
        let mut reasons = Vec::new();
        match member.expect("only members of the schema get a variable") {
            Member::Relation(_) => reasons.push(self.stored(at, meter)?),
            Member::Permission(permission) => {
                reasons.push(self.rewrite(at, &permission.rewrite, meter)?);
                // What the other schema stores under the name of this permission still excludes.
                if permission.written.is_none() {
                    reasons.push(self.stored(at, meter)?);
                }
            }
        }
        // The subject `document:d#view` always has `view` on `document:d`, whatever the rewrite says. That also covers
        // a relationship that names the userset.
        let tier = self.subjects.tier_of(&at.object_type, &at.name);
        let can_be_subject = if Mutant::UsersetLacksItself.is_on() { false } else { tier <= self.subjects.last_tier };
        if can_be_subject {
            let object_type = at.object_type.clone();
            reasons.push(self.atom(Atom::IsSubject { object_type, relation: Some(at.name.clone()), tier }));
        }
        Ok(self.formulas.or(reasons))
    }

    /// Translates a part of the permission `at`. Front ends limit the depth of a rewrite, which bounds the recursion.
    pub(crate) fn rewrite(
        &mut self,
        at: &Reading,
        rewrite: &Rewrite,
        meter: &mut Meter<'_>,
    ) -> Result<Formula, Exhausted> {
        meter.spend(STEPS_PER_LEAF)?;
        self.formulas.check_size()?;
        let mut each = |operands: &[Rewrite]| -> Result<Vec<Formula>, Exhausted> {
            operands.iter().map(|operand| self.rewrite(at, operand, meter)).collect()
        };
        Ok(match rewrite {
            Rewrite::Nil => Formula::FALSE,
            Rewrite::Itself => self.is_subject(&at.object_type),
            Rewrite::Written => self.stored(at, meter)?,
            Rewrite::Call(call) => self.call(at, call, meter)?,
            Rewrite::Computed(name) => {
                let variable = self.variable(Meaning::Member(at.of(&at.object_type, name)));
                self.formulas.leaf(Node::Here(variable))
            }
            Rewrite::Arrow { tupleset, target, kind } => self.arrow(at, tupleset, target, *kind, meter)?,
            Rewrite::Union(operands) => {
                let operands = each(operands)?;
                self.formulas.or(operands)
            }
            Rewrite::Intersection(operands) => {
                let operands = each(operands)?;
                self.formulas.and(operands)
            }
            Rewrite::Exclusion(base, removed) => {
                let base = self.rewrite(at, base, meter)?;
                let removed = self.rewrite(&Reading { excludes: !at.excludes, ..at.clone() }, removed, meter)?;
                let kept = self.formulas.not(removed);
                self.formulas.and(vec![base, kept])
            }
        })
    }

    /// The labels of all relationships that either schema accepts for this relation.
    fn labels(&mut self, object_type: &TypeName, relation: &RelationName) -> Rc<[LabelId]> {
        let key = (object_type.clone(), relation.clone());
        if let Some(known) = self.labels.get(&key) {
            return Rc::clone(known);
        }
        let mut kinds = BTreeMap::<&TypeRestriction, [bool; 2]>::new();
        for (side, schema) in self.schemas.into_iter().enumerate() {
            let written = schema.member(object_type.as_str(), relation.as_str()).and_then(Member::written);
            written.into_iter().flat_map(|it| &it.allowed).for_each(|it| kinds.entry(it).or_default()[side] = true);
        }
        if Mutant::OnlyCommonRelationships.is_on() {
            kinds.retain(|_, is_accepted| *is_accepted == [true; 2]);
        }
        let mut labels = Vec::new();
        for (kind, is_accepted) in kinds {
            const STATES: [[bool; 2]; 4] = [[true, true], [false, false], [true, false], [false, true]];
            let states = match &kind.caveat {
                Some(name) if self.has_changed(name) => 4,
                Some(_) if Mutant::CaveatsAlwaysHold.is_on() => 1,
                Some(_) => 2,
                None => 1,
            };
            for holds in STATES.into_iter().take(states) {
                let (object_type, relation) = key.clone();
                let kind = kind.clone();
                labels.push(self.vocabulary.add_label(Label { object_type, relation, kind, is_accepted, holds }));
            }
        }
        Rc::clone(self.labels.entry(key).or_insert(labels.into()))
    }

    /// Whether both schemas define the caveat, and it may give them different results. Blanks and lines of comment do not
    /// count. The canonical text tells blanks within quotes; by itself, it would not tell `-(a.b)` from `(-a).b`.
    fn has_changed(&mut self, name: &CaveatName) -> bool {
        let [old, new] = self.schemas;
        let without_layout = |expression: &str| -> String {
            let lines = expression.split(['\n', '\r']).filter(|line| !line.trim_start().starts_with("//"));
            lines.flat_map(str::split_whitespace).collect()
        };
        let differs = || match (old.caveats.get(name), new.caveats.get(name)) {
            _ if Mutant::ChangedCaveatIsSame.is_on() => false,
            (Some(before), Some(after)) if before != after => {
                old.outline.is_model != new.outline.is_model
                    || before.parameters() != after.parameters()
                    || without_layout(before.expression()) != without_layout(after.expression())
                    || before.canonical_expression() != after.canonical_expression()
            }
            _ => false,
        };
        *self.changed_caveats.entry(name.clone()).or_insert_with(differs)
    }

    /// Whether a relationship counts; `None` if the schema does not see it at all.
    fn counts(&self, at: &Reading, label: &Label) -> Option<bool> {
        let schema = self.schemas[at.side];
        if label.is_accepted[at.side] {
            return Some(label.holds[at.side]);
        }
        let is_ignored = if Mutant::StaleTuplesAlwaysExclude.is_on() {
            false
        } else {
            schema.invalid_tuples == InvalidTuples::Ignored
        };
        if is_ignored {
            return None;
        }
        // Nobody escapes a ban because this schema does not accept it, or does not know its caveat.
        let lacks_caveat = label.kind.caveat.as_ref().is_some_and(|name| !schema.caveats.contains_key(name));
        if Mutant::StaleTuplesNeverExclude.is_on() {
            return Some(false);
        }
        Some(at.excludes && (lacks_caveat || label.holds[at.side]))
    }

    /// The formula for "a relationship stored in the relation `at` includes the subject".
    fn stored(&mut self, at: &Reading, meter: &mut Meter<'_>) -> Result<Formula, Exhausted> {
        let schema = self.schemas[at.side];
        let mut reasons = Vec::new();
        for id in self.labels(&at.object_type, &at.name).iter().copied() {
            meter.spend(STEPS_PER_LEAF)?;
            let label = self.vocabulary.label(id);
            if self.counts(at, label) != Some(true) {
                continue;
            }
            reasons.push(match label.kind.subject.clone() {
                AllowedSubject::Direct(object_type) => {
                    let is_subject = self.is_subject(&object_type);
                    self.any(id, Meaning::Fact(is_subject))
                }
                AllowedSubject::Wildcard(object_type) => {
                    let with_usersets = schema.everyone == WildcardSubjects::WithUsersets;
                    let with_usersets = if Mutant::WildcardsWithoutUsersets.is_on() { false } else { with_usersets };
                    let both = [Atom::Wildcard(id), Atom::SubjectHasType { object_type, with_usersets }];
                    let both = both.map(|atom| self.atom(atom));
                    self.formulas.and(both.into())
                }
                AllowedSubject::Userset(of, name) if schema.member(of.as_str(), name.as_str()).is_some() => {
                    self.any(id, Meaning::Member(at.of(&of, &name)))
                }
                // A userset that this schema does not define excludes everyone.
                AllowedSubject::Userset(..) => self.any(id, Meaning::Fact(Formula::TRUE)),
            });
        }
        Ok(self.formulas.or(reasons))
    }

    /// `.all` needs one relationship that leads to the target, and none that does not.
    fn arrow(
        &mut self,
        at: &Reading,
        tupleset: &RelationName,
        target: &RelationName,
        kind: ArrowKind,
        meter: &mut Meter<'_>,
    ) -> Result<Formula, Exhausted> {
        let schema = self.schemas[at.side];
        let mut some = Vec::new();
        let mut all = Vec::new();
        for id in self.labels(&at.object_type, tupleset).iter().copied() {
            meter.spend(STEPS_PER_LEAF)?;
            let label = self.vocabulary.label(id);
            let is_wildcard = matches!(label.kind.subject, AllowedSubject::Wildcard(_));
            let Some(counts) = self.counts(at, label).filter(|_| !is_wildcard) else { continue };
            let to = label.kind.subject.subject_type();
            let set = match schema.definitions.get(to) {
                _ if !counts => None,
                Some(definition) => definition.members.contains_key(target).then(|| Meaning::Member(at.of(to, target))),
                // A type that this schema does not define excludes everyone.
                None => Some(Meaning::Fact(Formula::TRUE)),
            };
            match (kind, set) {
                (ArrowKind::Any, Some(set)) => some.push(self.any(id, set)),
                (ArrowKind::Any, None) => {}
                (ArrowKind::All, Some(set)) => {
                    let variable = self.variable(set);
                    some.push(self.formulas.leaf(Node::Any(id, variable)));
                    all.push(self.formulas.leaf(Node::Every(id, variable)));
                }
                (ArrowKind::All, None) if Mutant::AllSkipsDeadEnds.is_on() => {}
                (ArrowKind::All, None) => {
                    let exists = self.any(id, Meaning::Fact(Formula::TRUE));
                    all.push(self.formulas.not(exists));
                }
            }
        }
        if Mutant::AllOfNothing.is_on() && kind == ArrowKind::All {
            return Ok(self.formulas.and(all));
        }
        all.push(self.formulas.or(some));
        Ok(self.formulas.and(all))
    }

    /// What `subject.x` is depends on the type of the subject, so there is a case for each type that has such an attribute.
    fn call(&mut self, at: &Reading, call: &Call, meter: &mut Meter<'_>) -> Result<Formula, Exhausted> {
        let sides = if Mutant::SubjectAttributesOfEitherSchema.is_on() { 0..2 } else { at.side..at.side + 1 };
        let of_subject = call.attributes().filter(|read| read.holder == AttributeHolder::Subject);
        let holders =
            of_subject.flat_map(|read| self.holders[sides.clone()].iter().filter_map(|it| it.get(&read.name)));
        let mut types: Vec<&TypeName> = holders.flatten().copied().collect();
        meter.spend(STEPS_PER_LEAF * (1 + types.len()) * (1 + call.to_string().len() / 16))?;
        types.sort_unstable();
        types.dedup();
        let mut cases = Vec::new();
        let mut otherwise = vec![self.call_by(at, call, None, meter)?];
        for object_type in types {
            let has_type = self.atom(Atom::SubjectHasType { object_type: object_type.clone(), with_usersets: false });
            let value = self.call_by(at, call, Some(object_type), meter)?;
            cases.push(self.formulas.and(vec![has_type, value]));
            otherwise.push(self.formulas.not(has_type));
        }
        cases.push(self.formulas.and(otherwise));
        Ok(self.formulas.or(cases))
    }

    /// A call for a subject of this type; `None` for one that has none of the attributes.
    fn call_by(
        &mut self,
        at: &Reading,
        call: &Call,
        subject_type: Option<&TypeName>,
        meter: &mut Meter<'_>,
    ) -> Result<Formula, Exhausted> {
        let unknown_counts = if Mutant::UnknownCallIsFalse.is_on() { false } else { at.excludes };
        let (unknown, holds) = match call {
            Call::Flag(read) | Call::Has(read) => {
                let Some(attribute) = self.attribute(at, read, subject_type) else { return Ok(Formula::FALSE) };
                self.fact(at.side, attribute, matches!(call, Call::Has(_)))
            }
            Call::Caveat { name, arguments } => match self.operands(at, name, arguments, subject_type) {
                Some(operands) => self.invocation(at.side, Invocation { caveat: name.clone(), operands }, meter)?,
                None => (Formula::TRUE, Formula::FALSE),
            },
        };
        if unknown_counts {
            return Ok(self.formulas.or(vec![unknown, holds]));
        }
        let known = self.formulas.not(unknown);
        Ok(self.formulas.and(vec![known, holds]))
    }

    /// Two formulas for `has(attribute)`, or for a `bool` attribute used as an operand: when the result is unknown, and
    /// when it is true if known.
    fn fact(&mut self, side: Side, attribute: Attribute, is_presence: bool) -> (Formula, Formula) {
        let stored = self.atom(Atom::Stored(attribute.clone()));
        let unknown = self.unknown(&attribute, true);
        let default = self.default(side, &attribute);
        if is_presence {
            return match default {
                Some(_) if Mutant::DefaultIsPresent.is_on() => (unknown, Formula::TRUE),
                _ if Mutant::UnusableIsAbsent.is_on() => {
                    let usable = self.formulas.not(unknown);
                    (Formula::FALSE, self.formulas.and(vec![stored, usable]))
                }
                _ => (unknown, stored),
            };
        }
        let otherwise = Formula::of(default.and_then(|it| it.value().as_bool()) == Some(true));
        let flag = self.atom(Atom::Flag(attribute));
        (unknown, self.formulas.choice(stored, flag, otherwise))
    }

    /// Two formulas for a call of a caveat: when the result is unknown, and when it is true if known.
    ///
    /// A default counts only where nothing is stored. So where each attribute is stored whose default differs between the
    /// schemas, both make the same call: that without these defaults.
    fn invocation(
        &mut self,
        side: Side,
        mut invocation: Invocation,
        meter: &mut Meter<'_>,
    ) -> Result<(Formula, Formula), Exhausted> {
        let unknown = invocation.attributes().map(|(it, default)| self.unknown(it, default.is_some())).collect();
        let unknown = self.formulas.or(unknown);
        if Mutant::CallsIgnoreArguments.is_on() {
            invocation.operands.iter_mut().for_each(|(_, operand)| *operand = Operand::Constant(false.to_string()));
        }
        let version = self.has_changed(&invocation.caveat).then_some(side);
        let constant = self.result_for_default(side, &invocation, meter)?;
        let mut of_stored = invocation.clone();
        let mut stored = Vec::new();
        for (_, operand) in &mut of_stored.operands {
            if let Operand::Attribute(attribute, default @ Some(_)) = operand
                && (constant.is_some() || self.default(0, attribute) != self.default(1, attribute))
            {
                *default = None;
                stored.push(self.atom(Atom::Stored(attribute.clone())));
            }
        }
        let holds = self.atom(Atom::Holds { invocation: of_stored, version });
        if stored.is_empty() {
            return Ok((unknown, holds));
        }
        let stored = self.formulas.and(stored);
        let otherwise = constant.map_or_else(|| self.atom(Atom::Holds { invocation, version }), Formula::of);
        Ok((unknown, self.formulas.choice(stored, holds, otherwise)))
    }

    /// The result where nothing is stored, if the call reads one attribute, which has a default, and otherwise constants.
    fn result_for_default(
        &self,
        side: Side,
        invocation: &Invocation,
        meter: &mut Meter<'_>,
    ) -> Result<Option<bool>, Exhausted> {
        let mut attributes = invocation.attributes();
        let (Some((attribute, _)), None) = (attributes.next(), attributes.next()) else { return Ok(None) };
        let Some(default) = self.default(side, attribute) else { return Ok(None) };
        result_for_default(&self.schemas[side].caveats[&invocation.caveat], invocation, &default.value(), meter)
    }

    /// The attribute has no value.
    fn unknown(&mut self, attribute: &Attribute, has_default: bool) -> Formula {
        if has_default && Mutant::DefaultHidesUnusable.is_on() {
            return Formula::FALSE;
        }
        let [stored, unusable] = [Atom::Stored, Atom::Unusable].map(|atom| self.atom(atom(attribute.clone())));
        self.formulas.choice(stored, unusable, Formula::of(!has_default))
    }

    /// The default in one schema. A `bool` that declares none is false.
    fn default(&self, side: Side, attribute: &Attribute) -> Option<AttributeDefault> {
        let side = if Mutant::DefaultsAreEqual.is_on() { 0 } else { side };
        let declared = self.schemas[side].attribute_default(attribute.holder_type.as_str(), attribute.name.as_str());
        let of_bool = || AttributeDefault::new(AttributeType::BOOL, &false.into()).ok();
        declared.cloned().or_else(|| attribute.is_bool().then(of_bool)?)
    }

    /// `None` if the call is unknown, since the subject cannot have an attribute that has no default.
    fn operands(
        &self,
        at: &Reading,
        caveat: &CaveatName,
        arguments: &[(String, Argument)],
        subject_type: Option<&TypeName>,
    ) -> Option<Vec<(String, Operand)>> {
        let parameters = self.schemas[at.side].caveats[caveat].parameters();
        let mut operands = Vec::new();
        for (parameter, argument) in arguments {
            let operand = match argument {
                Argument::Context(name) => Operand::Context(name.clone()),
                Argument::Constant(json) => Operand::Constant(json.to_string()),
                Argument::Attribute(read) => match self.attribute(at, read, subject_type) {
                    Some(attribute) => {
                        let default = self.default(at.side, &attribute);
                        let default = default.map(|it| DefaultValue { ids: it.ids().to_vec(), json: it.to_string() });
                        Operand::Attribute(attribute, default)
                    }
                    None if AttributeType::of_parameter(&parameters[parameter]) == Some(AttributeType::BOOL) => {
                        Operand::Constant(false.to_string())
                    }
                    None => return None,
                },
            };
            operands.push((parameter.clone(), operand));
        }
        operands.sort_by(|a, b| a.0.cmp(&b.0));
        Some(operands)
    }

    fn attribute(&self, at: &Reading, read: &AttributeRef, subject_type: Option<&TypeName>) -> Option<Attribute> {
        let is_of_subject = read.holder == AttributeHolder::Subject;
        let holder_type = if is_of_subject { subject_type? } else { &at.object_type }.clone();
        let in_schema = |side: Side| self.schemas[side].attribute(holder_type.as_str(), read.name.as_str());
        let declared = in_schema(at.side);
        let declared = if Mutant::SubjectAttributesOfEitherSchema.is_on() {
            declared.or(in_schema(1 - at.side))
        } else {
            declared
        };
        let AttributeType { value, is_set } = declared?;
        Some(Attribute { is_of_subject, holder_type, name: read.name.clone(), value_type: value, is_set })
    }
}

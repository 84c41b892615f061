//! Validates a model by the rules that OpenFGA has for writing one.
//!
//! One rule is looser here. If two parts of a relation lead to the same other relation, OpenFGA finds no entry point,
//! although there is one. Such models are accepted.

use std::collections::HashSet;

use super::cycles;
use super::error::{ModelRule, RuleViolation};
use super::model::{At, Model, Restriction, Subjects, Userset};
use super::names::{NamedRelation, Names, RelationId};
use crate::model::limits;

/// What OpenFGA allows in the place of a condition's name.
pub(super) const EXPRESSION: &str = "$expression";
pub(super) const EXPRESSION_UNSUPPORTED: &str = "`$expression`, with which a tuple brings its own condition, is experimental in \
                                                 OpenFGA and not supported; define the condition in the model";

/// The names of `model`, if it is valid. Otherwise the error is about the first faulty relation in the text.
pub(super) fn validate(model: &Model) -> Result<Names<'_>, RuleViolation> {
    let At { value: version, span } = &model.schema_version;
    if !["1.1", "1.2"].contains(&version.as_str()) {
        let shown: String = version.chars().take(80).collect();
        let message = format!("schema version {shown:?} is not supported: write 1.1 or 1.2");
        return Err(RuleViolation::new(ModelRule::SchemaVersion, *span, message));
    }
    if model.types.is_empty() {
        return Err(RuleViolation::new(ModelRule::Missing, *span, "the model has no types: define at least one"));
    }
    let names = Names::of(model)?;
    let validator = Validator { tuplesets: tuplesets(&names), names: &names };
    let mut ways = 0;
    for (id, named) in names.relations.iter().enumerate() {
        for leaf in named.relation.userset.leaves() {
            ways += validator.leaf(named, leaf)?;
            if ways > limits::ARROW_TARGETS {
                let message = format!(
                    "`from` has more than {} possible targets in this model; allow fewer types in the relations after \
                     `from`",
                    limits::ARROW_TARGETS
                );
                return Err(RuleViolation::new(ModelRule::TooLarge, named.relation.name.span, message));
            }
        }
        operators(named, &named.relation.userset)?;
        validator.restrictions(id, named)?;
    }
    if let Some((id, span)) = cycles::circle(&names) {
        let message = format!("relation {} is computed from itself (a potential loop)", shown(&names.relations[id]));
        return Err(RuleViolation::new(ModelRule::Entrypoint, span, message));
    }
    if let Some(named) = cycles::without_entry(&names).map(|id| &names.relations[id]) {
        let message = format!(
            "nobody can ever have relation {} (no entrypoint): allow types for it, or for a relation that it is computed \
             from",
            shown(named)
        );
        return Err(RuleViolation::new(ModelRule::Entrypoint, named.relation.name.span, message));
    }
    Ok(names)
}

fn shown(named: &NamedRelation<'_>) -> String {
    format!("`{}` of type `{}`", named.relation.name.value, named.of.name.value)
}

/// The relations that `from` follows.
fn tuplesets(names: &Names<'_>) -> HashSet<RelationId> {
    let mut found = HashSet::new();
    for named in &names.relations {
        for leaf in named.relation.userset.leaves() {
            if let Userset::From { tupleset, .. } = leaf {
                found.extend(names.relation_id(&named.of.name.value, &tupleset.value));
            }
        }
    }
    found
}

/// Refuses operators that lack operands.
fn operators(named: &NamedRelation<'_>, userset: &Userset) -> Result<(), RuleViolation> {
    let mut open = vec![userset];
    while let Some(next) = open.pop() {
        match next {
            Userset::This(_) | Userset::Computed(_) | Userset::From { .. } => {}
            Userset::Union(operands, span) | Userset::Intersection(operands, span) => {
                if operands.len() < 2 {
                    let message = format!("relation {} has an operator with less than two operands", shown(named));
                    return Err(RuleViolation::new(ModelRule::Userset, *span, message));
                }
                open.extend(operands);
            }
            Userset::Difference(base, removed) => open.extend([base.as_ref(), removed.as_ref()]),
        }
    }
    Ok(())
}

struct Validator<'a, 'm> {
    names: &'a Names<'m>,
    tuplesets: HashSet<RelationId>,
}

impl Validator<'_, '_> {
    /// Checks that the relations that `leaf` names exist. Returns the number of its possible targets.
    fn leaf(&self, named: &NamedRelation<'_>, leaf: &Userset) -> Result<usize, RuleViolation> {
        let of = named.of.name.value.as_str();
        let known = |name: &At<String>| {
            self.names.relation(of, &name.value).ok_or_else(|| {
                let hint = self.names.suggest_relation(of, &name.value);
                let message = format!("relation `{}` is not defined in type `{of}`{hint}", quoted(&name.value));
                RuleViolation::new(ModelRule::Missing, name.span, message)
            })
        };
        match leaf {
            Userset::Computed(name) if name.value == named.relation.name.value => {
                let message = format!("relation {} is defined as itself", shown(named));
                Err(RuleViolation::new(ModelRule::Userset, name.span, message))
            }
            Userset::Computed(name) => known(name).map(|_| 0).map_err(|fault| self.with_brackets(fault, &name.value)),
            Userset::From { target, tupleset } => {
                let followed = known(tupleset)?;
                if !followed.relation.userset.is_this() {
                    let message = format!(
                        "relation {} is used after `from`, so it must have types and cannot be computed",
                        shown(followed)
                    );
                    return Err(RuleViolation::new(ModelRule::TuplesetNotDirect, tupleset.span, message));
                }
                match self.names.followed(of, &tupleset.value, &target.value).count() {
                    0 => {
                        let at = target.span;
                        let target = quoted(&target.value);
                        let message = format!("no type that {} allows has a relation `{target}`", shown(followed));
                        Err(RuleViolation::new(ModelRule::Target, at, message))
                    }
                    _ => Ok(followed.relation.restrictions.len()),
                }
            }
            Userset::This(_) | Userset::Union(..) | Userset::Intersection(..) | Userset::Difference(..) => Ok(0),
        }
    }

    /// Adds what to write if a missing relation has the name of a type.
    fn with_brackets(&self, mut fault: RuleViolation, name: &str) -> RuleViolation {
        if self.names.type_name(name).is_some() {
            fault.message.push_str(&format!("; to let tuples name a `{0}`, write `[{0}]`", quoted(name)));
        }
        fault
    }

    fn restrictions(&self, id: RelationId, named: &NamedRelation<'_>) -> Result<(), RuleViolation> {
        let relation = named.relation;
        let written = relation.userset.leaves().into_iter().find_map(|leaf| match leaf {
            Userset::This(span) => Some(*span),
            Userset::Computed(_)
            | Userset::From { .. }
            | Userset::Union(..)
            | Userset::Intersection(..)
            | Userset::Difference(..) => None,
        });
        match (written, relation.restrictions.first()) {
            (Some(span), None) => {
                let message = format!("relation {} can be written, but has no types: name at least one", shown(named));
                return Err(RuleViolation::new(ModelRule::WithoutTypes, span, message));
            }
            (None, Some(restriction)) => {
                let message = format!("relation {} is only computed, but has types", shown(named));
                return Err(RuleViolation::new(ModelRule::WithoutTypes, restriction.span, message));
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
        let is_tupleset = self.tuplesets.contains(&id);
        relation.restrictions.iter().try_for_each(|restriction| self.restriction(named, restriction, is_tupleset))
    }

    fn restriction(
        &self,
        named: &NamedRelation<'_>,
        at: &At<Restriction>,
        is_tupleset: bool,
    ) -> Result<(), RuleViolation> {
        let Restriction { subject_type, subjects, condition } = &at.value;
        let refuse = |rule, message: String| Err(RuleViolation::new(rule, at.span, message));
        if self.names.type_name(subject_type).is_none() {
            let hint = self.names.suggest_type(subject_type);
            return refuse(ModelRule::Type, format!("type `{}` is not defined{hint}", quoted(subject_type)));
        }
        if is_tupleset && *subjects != Subjects::Objects {
            let message = format!("relation {} is used after `from`, so it can only allow objects", shown(named));
            return refuse(ModelRule::Type, message);
        }
        if let Subjects::Userset(relation) = subjects
            && self.names.relation(subject_type, relation).is_none()
        {
            let hint = self.names.suggest_relation(subject_type, relation);
            let message = format!("relation `{}` is not defined in type `{subject_type}`{hint}", quoted(relation));
            return refuse(ModelRule::Type, message);
        }
        if let Some(condition) = condition
            && self.names.condition(condition).is_none()
        {
            let message = match condition.as_str() {
                EXPRESSION => EXPRESSION_UNSUPPORTED.to_owned(),
                _ => format!("condition `{}` is not defined", quoted(condition)),
            };
            return refuse(ModelRule::Condition, message);
        }
        Ok(())
    }
}

/// A name from a text, cut to a length that a person would read.
fn quoted(name: &str) -> String {
    name.chars().take(80).collect()
}

//! Indexes the types, relations and conditions of an OpenFGA model by name, and checks that each name is valid and
//! unique.

use std::collections::HashMap;

use super::error::{ModelRule, RuleViolation};
use super::model::{At, Condition, Model, Relation, Restriction, Subjects, TypeDefinition};
use crate::model::{CaveatName, RelationName, TypeName};
use crate::schema::spelling::{closest, did_you_mean};

/// The index of a relation in the order of the model.
pub(super) type RelationId = usize;

/// The longest names, in characters, as in OpenFGA.
const TYPE_CHARS: usize = 254;
const RELATION_CHARS: usize = 50;

#[derive(Debug)]
pub(super) struct Names<'m> {
    types: HashMap<&'m str, TypeName>,
    by_name: HashMap<(&'m str, &'m str), RelationId>,
    conditions: HashMap<&'m str, CaveatName>,
    pub(super) relations: Vec<NamedRelation<'m>>,
}

#[derive(Debug)]
pub(super) struct NamedRelation<'m> {
    pub(super) of: &'m TypeDefinition,
    pub(super) relation: &'m Relation,
    pub(super) name: RelationName,
}

impl<'m> Names<'m> {
    pub(super) fn of(model: &'m Model) -> Result<Self, RuleViolation> {
        let mut names =
            Self { types: HashMap::new(), by_name: HashMap::new(), conditions: HashMap::new(), relations: Vec::new() };
        for of in &model.types {
            names.add_type(of)?;
            for relation in &of.relations {
                names.add_relation(of, relation)?;
            }
        }
        model.conditions.iter().try_for_each(|condition| names.add_condition(condition))?;
        Ok(names)
    }

    fn add_type(&mut self, of: &'m TypeDefinition) -> Result<(), RuleViolation> {
        let At { value: name, span } = &of.name;
        let refuse = |rule, message: String| Err(RuleViolation::new(rule, *span, message));
        if is_reserved(name) {
            return refuse(ModelRule::ReservedType, "a type cannot be named `self` or `this`".to_owned());
        }
        let known = match check(name, "type", TYPE_CHARS).map(|()| TypeName::kept(name)) {
            Ok(Ok(known)) => known,
            Ok(Err(error)) => return refuse(ModelRule::Name, error.to_string()),
            Err(message) => return refuse(ModelRule::Name, message),
        };
        match self.types.insert(name, known) {
            None => Ok(()),
            Some(_) => refuse(ModelRule::Duplicate, format!("type `{name}` is defined twice")),
        }
    }

    fn add_relation(&mut self, of: &'m TypeDefinition, relation: &'m Relation) -> Result<(), RuleViolation> {
        let type_name = of.name.value.as_str();
        let At { value: name, span } = &relation.name;
        let refuse = |rule, message: String| Err(RuleViolation::new(rule, *span, message));
        if is_reserved(name) {
            return refuse(ModelRule::ReservedRelation, "a relation cannot be named `self` or `this`".to_owned());
        }
        let known = match check(name, "relation", RELATION_CHARS).map(|()| RelationName::kept(name)) {
            Ok(Ok(known)) => known,
            Ok(Err(error)) => return refuse(ModelRule::Name, error.to_string()),
            Err(message) => return refuse(ModelRule::Name, message),
        };
        if self.by_name.insert((type_name, name.as_str()), self.relations.len()).is_some() {
            return refuse(ModelRule::Duplicate, format!("relation `{name}` is defined twice in type `{type_name}`"));
        }
        self.relations.push(NamedRelation { of, relation, name: known });
        Ok(())
    }

    fn add_condition(&mut self, condition: &'m Condition) -> Result<(), RuleViolation> {
        let At { value: key, span } = &condition.key;
        let refuse = |rule, message: String| Err(RuleViolation::new(rule, *span, message));
        if condition.name != *key {
            let message = format!("condition `{key}` also has the name `{}`: use one name", condition.name);
            return refuse(ModelRule::ConditionName, message);
        }
        let known = match CaveatName::new(key) {
            Ok(known) => known,
            Err(error) => return refuse(ModelRule::Name, error.to_string()),
        };
        match self.conditions.insert(key, known) {
            None => Ok(()),
            Some(_) => refuse(ModelRule::Duplicate, format!("condition `{key}` is defined twice")),
        }
    }

    /// The end of the message about the unknown type `name`.
    pub(super) fn suggest_type(&self, name: &str) -> String {
        did_you_mean(closest(name, self.types.keys().copied()))
    }

    /// The end of the message about the unknown relation `name` of the type `of`.
    pub(super) fn suggest_relation(&self, of: &str, name: &str) -> String {
        let relations = self.relations.iter().filter(|named| named.of.name.value == of);
        did_you_mean(closest(name, relations.map(|named| named.name.as_str())))
    }

    pub(super) fn type_name(&self, name: &str) -> Option<&TypeName> {
        self.types.get(name)
    }

    pub(super) fn condition(&self, name: &str) -> Option<&CaveatName> {
        self.conditions.get(name)
    }

    pub(super) fn relation_id(&self, of: &str, name: &str) -> Option<RelationId> {
        self.by_name.get(&(of, name)).copied()
    }

    pub(super) fn relation(&self, of: &str, name: &str) -> Option<&NamedRelation<'m>> {
        self.relations.get(self.relation_id(of, name)?)
    }

    /// The relation that a restriction of the form `type#relation` refers to.
    pub(super) fn userset(&self, restriction: &Restriction) -> Option<RelationId> {
        match &restriction.subjects {
            Subjects::Objects | Subjects::Everyone => None,
            Subjects::Userset(relation) => self.relation_id(&restriction.subject_type, relation),
        }
    }

    /// The relations that `target from tupleset` leads to.
    pub(super) fn followed(&self, of: &str, tupleset: &str, target: &str) -> impl Iterator<Item = RelationId> {
        let restrictions = self.relation(of, tupleset).into_iter().flat_map(|named| &named.relation.restrictions);
        restrictions.filter_map(move |it| self.relation_id(&it.value.subject_type, target))
    }
}

fn is_reserved(name: &str) -> bool {
    matches!(name, "self" | "this")
}

fn check(name: &str, kind: &str, limit: usize) -> Result<(), String> {
    let is_allowed = |c: char| !c.is_whitespace() && !c.is_control() && !":#@*".contains(c);
    if (1..=limit).contains(&name.chars().count()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    let shown: String = name.chars().take(80).collect();
    Err(format!("{shown:?} is not a valid name of a {kind}: use 1 to {limit} characters, without : # @ * and blanks"))
}

//! Writes an OpenFGA model in the DSL, as OpenFGA's official transformer does: relations and conditions are sorted by
//! name, and a relation's directly related types (`[user]`) come first.

use std::fmt::Write as _;

use super::error::Unwritable;
use super::model::{Condition, Model, Relation, Restriction, Subjects, TypeDefinition, Userset};
use super::text_cursor::is_word;

impl Model {
    /// The model as text. Fails for models that are only possible in JSON, for example with types in the middle of an
    /// operator or with names in other alphabets.
    pub fn to_dsl(&self) -> Result<String, Unwritable> {
        let is_modular = self.types.iter().any(|of| of.origin.module.is_some());
        let mut text = format!("model\n  schema {}\n", self.schema_version.value);
        let mut types: Vec<&TypeDefinition> = self.types.iter().collect();
        if is_modular {
            types.sort_by_key(|of| (&of.origin.module, &of.origin.file, &of.name.value));
        }
        for of in types {
            write_type(of, is_modular, &mut text)?;
        }
        let mut conditions: Vec<&Condition> = self.conditions.iter().collect();
        conditions.sort_by_key(|it| (&it.origin.module, &it.origin.file, &it.name));
        for condition in conditions {
            write_condition(condition, &mut text)?;
        }
        Ok(text)
    }
}

/// `name`, if it is possible in the text of a model.
fn word(name: &str) -> Result<&str, Unwritable> {
    if is_word(name) {
        return Ok(name);
    }
    let shown: String = name.chars().take(80).collect();
    Err(Unwritable(format!("the name {shown:?} is only possible in the JSON of a model, not in its text")))
}

fn write_type(of: &TypeDefinition, is_modular: bool, text: &mut String) -> Result<(), Unwritable> {
    let type_name = word(&of.name.value)?;
    let _ = write!(text, "\ntype {type_name}\n");
    let mut relations: Vec<&Relation> = of.relations.iter().collect();
    relations.sort_by_key(|it| {
        let module = &it.origin.module;
        let file = &it.origin.file;
        (is_modular.then_some((module, file)), &it.name.value)
    });
    if !relations.is_empty() {
        text.push_str("  relations\n");
    }
    for relation in relations {
        let name = word(&relation.name.value)?;
        if !can_be_text(&relation.userset) {
            return Err(Unwritable(format!(
                "relation `{name}` of type `{type_name}` has its types in a place that is only possible in the JSON of a \
                 model, not in its text"
            )));
        }
        let _ = write!(text, "    define {name}: ");
        write_userset(&relation.userset, relation, false, text)?;
        text.push('\n');
    }
    Ok(())
}

/// Whether the types that can be written are named at most once, and first.
fn can_be_text(userset: &Userset) -> bool {
    match userset.leaves().into_iter().filter(|leaf| leaf.is_this()).count() {
        0 => true,
        1 => begins_with_this(userset),
        _ => false,
    }
}

/// The order of a union or an intersection does not matter, so the types that can be written are moved to its front.
fn begins_with_this(userset: &Userset) -> bool {
    match userset {
        Userset::This(_) => true,
        Userset::Computed(_) | Userset::From { .. } => false,
        Userset::Union(operands, _) | Userset::Intersection(operands, _) => {
            operands.iter().any(Userset::is_this) || operands.first().is_some_and(begins_with_this)
        }
        Userset::Difference(base, _) => begins_with_this(base),
    }
}

/// Reading limits the depth of a userset, which bounds the recursion.
fn write_userset(userset: &Userset, of: &Relation, inside: bool, text: &mut String) -> Result<(), Unwritable> {
    let (operands, operator): (Vec<&Userset>, &str) = match userset {
        Userset::This(_) => {
            text.push('[');
            for (span, restriction) in of.restrictions.iter().enumerate() {
                text.push_str(if span == 0 { "" } else { ", " });
                write_restriction(&restriction.value, text)?;
            }
            text.push(']');
            return Ok(());
        }
        Userset::Computed(name) => {
            text.push_str(word(&name.value)?);
            return Ok(());
        }
        Userset::From { target, tupleset } => {
            let _ = write!(text, "{} from {}", word(&target.value)?, word(&tupleset.value)?);
            return Ok(());
        }
        Userset::Union(operands, _) => (this_first(operands), " or "),
        Userset::Intersection(operands, _) => (this_first(operands), " and "),
        Userset::Difference(base, removed) => (vec![base, removed], " but not "),
    };
    text.push_str(if inside { "(" } else { "" });
    for (span, operand) in operands.into_iter().enumerate() {
        text.push_str(if span == 0 { "" } else { operator });
        write_userset(operand, of, true, text)?;
    }
    text.push_str(if inside { ")" } else { "" });
    Ok(())
}

fn this_first(operands: &[Userset]) -> Vec<&Userset> {
    let mut ordered: Vec<&Userset> = operands.iter().collect();
    if let Some(span) = operands.iter().position(Userset::is_this) {
        ordered[..=span].rotate_right(1);
    }
    ordered
}

fn write_restriction(restriction: &Restriction, text: &mut String) -> Result<(), Unwritable> {
    text.push_str(word(&restriction.subject_type)?);
    match &restriction.subjects {
        Subjects::Objects => {}
        Subjects::Everyone => text.push_str(":*"),
        Subjects::Userset(relation) => {
            let _ = write!(text, "#{}", word(relation)?);
        }
    }
    if let Some(condition) = &restriction.condition {
        let _ = write!(text, " with {}", word(condition)?);
    }
    Ok(())
}

fn write_condition(condition: &Condition, text: &mut String) -> Result<(), Unwritable> {
    let mut parameters: Vec<_> = condition.parameters.iter().collect();
    parameters.sort_by_key(|(name, _)| &name.value);
    let parameters: Vec<String> = parameters
        .into_iter()
        .map(|(name, of)| Ok(format!("{}: {of}", word(&name.value)?)))
        .collect::<Result<_, _>>()?;
    let name = word(&condition.name)?;
    let expression = &condition.expression.value;
    if parameters.is_empty() {
        return Err(Unwritable(format!(
            "condition `{name}` has no parameters, which is only possible in the JSON of a \
                                       model"
        )));
    }
    let _ = write!(text, "\ncondition {name}({}) {{\n  {expression}\n}}\n", parameters.join(", "));
    Ok(())
}

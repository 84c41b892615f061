//! Applies SCIM operations to a user's multi-valued attributes: email addresses and roles. At most one element of a
//! list is primary. A role is created only from a value in a request, never from a filter in a path.

use std::collections::BTreeSet;

use serde_json::Value;

use super::attributes::{Attribute, is_marked_deleted, named, unwrapped_role};
use super::edits::{Operation, merge, set};
use super::filter::Path;
use super::message::{ScimError, elements};

/// The most elements of a list.
const MAX_ELEMENTS: usize = 1_000;
/// The `type` of the roles that Entra sends.
const ENTRA_ROLE: &str = "WindowsAzureActiveDirectoryRole";

/// `list` after an operation.
pub(super) fn changed_list(
    op: Operation,
    path: &Path,
    value: &Value,
    mut list: Vec<Value>,
) -> Result<Vec<Value>, ScimError> {
    let attribute = path.attribute;
    let is_meant = |element: &Value| path.filter.as_ref().is_none_or(|filter| filter.matches(element));
    match (op, &path.filter, path.part) {
        (Operation::Replace, None, None) => {
            let before = std::mem::replace(&mut list, attribute.read_all(value)?);
            replace_list(attribute, &before, &mut list);
        }
        (Operation::Add, None, None) => {
            let gone: Value = elements(value).iter().filter(|element| is_marked_deleted(element)).cloned().collect();
            remove(attribute, &mut list, &gone)?;
            for element in attribute.read_all(value)?.into_iter().take(MAX_ELEMENTS + 1) {
                add(attribute, &mut list, element);
            }
        }
        (Operation::Remove, None, None) if is_empty_list(value) && !list.is_empty() => {
            return Err(empty_removal(attribute));
        }
        (Operation::Remove, None, None) if !value.is_null() => remove(attribute, &mut list, value)?,
        (Operation::Remove, _, None) => list.retain(|element| !is_meant(element)),
        (Operation::Replace, Some(_), None) if attribute.read_all(value)?.is_empty() => {
            list.retain(|element| !is_meant(element));
        }
        _ => {
            let mut meant: Vec<usize> = (0..list.len()).filter(|at| is_meant(&list[*at])).collect();
            if meant.is_empty() && op != Operation::Remove {
                meant.push(list.len());
                list.push(new_element(op, path)?);
            }
            for at in &meant {
                let element = list[*at].as_object_mut().expect("the elements of all lists are objects");
                match path.part {
                    Some(part) => set(element, part, if op == Operation::Remove { &Value::Null } else { value })?,
                    None => merge(element, attribute, &attribute.read_one(value)?.unwrap_or_default())?,
                }
                unwrap_role(attribute, &mut list[*at]);
            }
            if let Some(at) = meant.into_iter().find(|at| is_primary(&list[*at])) {
                keep_primary(&mut list, at);
            }
        }
    }
    if list.len() > MAX_ELEMENTS {
        return Err(ScimError::invalid("invalidValue", format!("{} has too many values", attribute.name)));
    }
    Ok(list)
}

pub(super) fn is_empty_list(value: &Value) -> bool {
    value.as_array().is_some_and(Vec::is_empty)
}

/// A removal with an empty list means all elements to some clients, and none to others.
pub(super) fn empty_removal(attribute: &Attribute) -> ScimError {
    let detail =
        format!("the list of {} to remove is empty; name those that go, or omit the value for all", attribute.name);
    ScimError::invalid("invalidValue", detail)
}

/// The element for a path whose filter finds none. Entra sets `emails[type eq "work"].value` and
/// `roles[primary eq "True"].value` whether or not there is such an element.
fn new_element(op: Operation, path: &Path) -> Result<Value, ScimError> {
    let equalities = path.filter.as_ref().map(|filter| filter.equalities()).unwrap_or_default();
    let is_single_role = matches!(equalities.as_slice(), [("primary", Value::Bool(true))]);
    let may_create = op == Operation::Add || path.attribute.name != "roles" || is_single_role;
    if path.filter.as_ref().is_some_and(|filter| filter.reads("value") || !may_create) {
        let detail =
            format!("the filter finds none of the {0}; to give one, add it with the path {0}", path.attribute.name);
        return Err(ScimError::invalid("noTarget", detail));
    }
    Ok(Value::Object(equalities.into_iter().map(|(name, value)| (name.to_owned(), value.clone())).collect()))
}

fn add(attribute: &Attribute, list: &mut Vec<Value>, mut element: Value) {
    if unwrap_role(attribute, &mut element) && list.iter().any(|known| known["value"] == element["value"]) {
        return;
    }
    // Entra calls a role primary if the user has only that one, and does not remove the one before.
    if is_primary(&element) && element["type"] == ENTRA_ROLE {
        list.retain(|known| !is_primary(known));
    }
    let at = list.iter().position(|known| *known == element).unwrap_or(list.len());
    if at == list.len() {
        list.push(element);
    }
    if is_primary(&list[at]) {
        keep_primary(list, at);
    }
}

/// Removes the elements that have the same `value` as one of `gone`.
fn remove(attribute: &Attribute, list: &mut Vec<Value>, gone: &Value) -> Result<(), ScimError> {
    let part = named(attribute.parts(), "value").expect("the elements of all lists have a value");
    let canonical = |element: &Value| element["value"].as_str().map(|text| part.canonical(text));
    let mut values = BTreeSet::new();
    for element in elements(gone) {
        let value = attribute.read_one(element)?.as_ref().and_then(canonical);
        values.insert(value.ok_or_else(|| {
            ScimError::invalid("invalidValue", format!("each of the {} that are to go needs its value", attribute.name))
        })?);
    }
    list.retain(|element| canonical(element).is_none_or(|value| !values.contains(&value)));
    Ok(())
}

/// Prepares a whole list that takes the place of `before`. Of several primary elements, a new one counts, or else the one that
/// counted before, or else the first: so the same list has the same effect when it is sent again.
pub(super) fn replace_list(attribute: &Attribute, before: &[Value], list: &mut [Value]) {
    for element in list.iter_mut() {
        unwrap_role(attribute, element);
    }
    let rank = |element: &Value| match before.iter().find(|known| known["value"] == element["value"]) {
        None => 0,
        Some(known) if is_primary(known) => 1,
        Some(_) => 2,
    };
    if let Some(at) = (0..list.len()).filter(|at| is_primary(&list[*at])).min_by_key(|at| rank(&list[*at])) {
        keep_primary(list, at);
    }
}

/// Without its flag, Entra changes a user's single role by adding the new one, and never removes the one before. So the only
/// role that a request adds in that spelling takes the place of the primary one. A user whose other roles are all not primary
/// has several by design, and keeps them.
pub(super) fn keep_single_role(roles: &mut Vec<Value>, name: &str) {
    // Earlier builds stored Entra's texts as they came, and these never counted as roles.
    let is_other = |other: &str| other != name && unwrapped_role(other).is_none();
    let others: Vec<&Value> = roles.iter().filter(|role| role["value"].as_str().is_some_and(is_other)).collect();
    if others.is_empty() || others.into_iter().any(is_primary) {
        roles.retain(|role| role["value"] == name || !is_primary(role));
        if let Some(at) = roles.iter().position(|role| role["value"] == name) {
            roles[at]["primary"] = true.into();
            keep_primary(roles, at);
        }
    }
}

fn is_primary(element: &Value) -> bool {
    element["primary"] == true
}

/// Leaves only the element at `kept` primary.
fn keep_primary(list: &mut [Value], kept: usize) {
    for (at, element) in list.iter_mut().enumerate() {
        if at != kept && is_primary(element) {
            element["primary"] = false.into();
        }
    }
}

/// Gives a role in Entra's own spelling its name as its value. False for any other element.
fn unwrap_role(attribute: &Attribute, element: &mut Value) -> bool {
    let name = element["value"].as_str().filter(|_| attribute.name == "roles").and_then(unwrapped_role);
    let Some(name) = name else { return false };
    element["value"] = name.into();
    true
}

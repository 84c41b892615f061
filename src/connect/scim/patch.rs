//! The next state of a user or a group: from a whole document, or from the operations of a PATCH (RFC 7644, section
//! 3.5.2). Nothing else is changed until all of it was read.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::attributes::{Attribute, ResourceKind, named, read_object};
use super::filter::{Filter, FilterError, Path};
use super::message::{ScimError, field, shown};

/// The most operations in one request: one for each member that a request can change at once.
const MAX_OPERATIONS: usize = 20_000;
/// The most elements of a list other than members.
const MAX_ELEMENTS: usize = 1_000;
/// How many members the filters of one request may look at, unless they name them.
const MAX_FILTERED_MEMBERS: usize = 1_000_000;

/// What a user or a group is to become.
#[derive(Debug, Default)]
pub(super) struct Draft {
    /// The attributes that a provider can set, without members.
    pub(super) attributes: Map<String, Value>,
    /// Whether all earlier members go, unless they are added again.
    pub(super) clears_members: bool,
    pub(super) removed: BTreeSet<String>,
    pub(super) added: BTreeSet<String>,
    /// The members that filters have looked at.
    filtered: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Add,
    Replace,
    Remove,
}

impl Draft {
    /// Reads a whole document.
    pub(super) fn from_document(kind: ResourceKind, document: &Value) -> Result<Self, ScimError> {
        let mut attributes = read_object(kind.attributes(), document)?;
        let members = attributes.remove("members").unwrap_or_default();
        let added = ids(members.as_array().map_or(&[], Vec::as_slice));
        Self { attributes, clears_members: true, added, ..Self::default() }.named(kind, "invalidValue")
    }

    /// Applies the operations of `request` to a resource with these attributes and members.
    pub(super) fn patched(
        kind: ResourceKind,
        attributes: &Value,
        members: &[&str],
        request: &Value,
    ) -> Result<Self, ScimError> {
        let operations =
            field(request, "Operations").and_then(Value::as_array).filter(|all| all.len() <= MAX_OPERATIONS);
        let operations = operations.ok_or_else(|| {
            ScimError::invalid(
                "invalidSyntax",
                format!("Operations must be a list of at most {MAX_OPERATIONS} operations"),
            )
        })?;
        let mut draft = Self { attributes: read_object(kind.attributes(), attributes)?, ..Self::default() };
        for operation in operations {
            draft.perform(kind, members, operation)?;
        }
        // Reading the attributes again drops those that have become empty.
        draft.attributes = read_object(kind.attributes(), &Value::Object(draft.attributes))?;
        draft.named(kind, "mutability")
    }

    fn named(self, kind: ResourceKind, keyword: &'static str) -> Result<Self, ScimError> {
        let name = kind.name_attribute();
        if self.attributes.contains_key(name) {
            Ok(self)
        } else {
            Err(ScimError::invalid(keyword, format!("a {} needs a {name}", kind.name())))
        }
    }

    fn perform(&mut self, kind: ResourceKind, members: &[&str], operation: &Value) -> Result<(), ScimError> {
        let name = field(operation, "op").and_then(Value::as_str).unwrap_or_default();
        let op = match name.to_ascii_lowercase().as_str() {
            "add" => Operation::Add,
            "replace" => Operation::Replace,
            "remove" => Operation::Remove,
            _ => {
                let detail = format!("op must be add, replace or remove, not {:?}", shown(name));
                return Err(ScimError::invalid("invalidSyntax", detail));
            }
        };
        let value = field(operation, "value").unwrap_or(&Value::Null);
        let targets: Vec<(&str, &Value)> = match (field(operation, "path").and_then(Value::as_str), value) {
            (Some(path), _) if !path.is_empty() => vec![(path, value)],
            _ if op == Operation::Remove => return Err(ScimError::invalid("noTarget", "remove needs a path")),
            // Entra has whole paths as the names here.
            (_, Value::Object(values)) => values.iter().map(|(path, value)| (path.as_str(), value)).collect(),
            _ => return Err(ScimError::invalid("invalidValue", "without a path, the value must be an object")),
        };
        for (path, value) in targets {
            match Path::parse(kind, path) {
                Ok(path) if path.attribute.name == "members" => self.change_members(op, &path, value, members)?,
                Ok(path) if path.parents.first().unwrap_or(&path.attribute).is_read_only() => {}
                Ok(path) => self.change(op, &path, value)?,
                // A request that also shuts somebody out must not fail for what is not stored.
                Err(FilterError::UnknownAttribute(_)) if !path.to_ascii_lowercase().starts_with("members") => {}
                Err(error) => return Err(ScimError::invalid("invalidPath", format!("in {:?}: {error}", shown(path)))),
            }
        }
        Ok(())
    }

    fn change_members(&mut self, op: Operation, path: &Path, value: &Value, members: &[&str]) -> Result<(), ScimError> {
        if path.part.is_some() && (op != Operation::Remove || path.filter.is_none()) {
            return Err(ScimError::invalid("mutability", "members can only be added and removed as a whole"));
        }
        let named = ids(&path.attribute.read_all(value)?);
        let gone = match (op, &path.filter) {
            (Operation::Add, _) => BTreeSet::new(),
            (Operation::Remove | Operation::Replace, Some(filter)) => self.matching(filter, members)?,
            // Entra lists the members to remove in the value; without a value, all members are removed.
            (Operation::Remove, None) if !value.is_null() => named.clone(),
            (Operation::Remove | Operation::Replace, None) => {
                self.clears_members = true;
                std::mem::take(&mut self.added)
            }
        };
        for id in gone {
            self.added.remove(&id);
            self.removed.insert(id);
        }
        if op != Operation::Remove {
            self.added.extend(named);
        }
        Ok(())
    }

    fn matching(&mut self, filter: &Filter, members: &[&str]) -> Result<BTreeSet<String>, ScimError> {
        let named = filter.equalities().into_iter().find(|(name, _)| *name == "value").and_then(|(_, id)| id.as_str());
        let candidates: Vec<&str> = match named {
            Some(id) => vec![id],
            None => members.iter().copied().chain(self.added.iter().map(String::as_str)).collect(),
        };
        self.filtered += candidates.len();
        if self.filtered > MAX_FILTERED_MEMBERS {
            return Err(ScimError::invalid("tooMany", "name the members that go: members[value eq \"ID\"]"));
        }
        Ok(candidates.into_iter().filter(|id| filter.matches(&json!({ "value": id }))).map(str::to_owned).collect())
    }

    fn change(&mut self, op: Operation, path: &Path, value: &Value) -> Result<(), ScimError> {
        let mut object = &mut self.attributes;
        for parent in &path.parents {
            object = inner(object, parent);
        }
        if !path.attribute.is_list {
            return set(object, path.attribute, if op == Operation::Remove { &Value::Null } else { value });
        }
        let before = object.remove(path.attribute.name).unwrap_or_default();
        let after = changed_list(op, path, value, path.attribute.read_all(&before)?)?;
        if after.len() > MAX_ELEMENTS {
            return Err(ScimError::invalid("invalidValue", format!("{} has too many values", path.attribute.name)));
        }
        object.insert(path.attribute.name.to_owned(), after.into());
        Ok(())
    }
}

/// The ids in members that were read.
fn ids(members: &[Value]) -> BTreeSet<String> {
    members.iter().filter_map(|member| member["value"].as_str()).map(str::to_owned).collect()
}

/// The value of a complex attribute, which is made if it has none.
fn inner<'m>(object: &'m mut Map<String, Value>, attribute: &Attribute) -> &'m mut Map<String, Value> {
    let value = object.entry(attribute.name).or_insert_with(|| Map::new().into());
    value.as_object_mut().expect("only objects are stored for complex attributes")
}

/// Sets an attribute that is no list. The parts of a complex one that `value` does not name stay.
fn set(object: &mut Map<String, Value>, attribute: &Attribute, value: &Value) -> Result<(), ScimError> {
    if let (Value::Object(_), [_, ..]) = (value, attribute.parts()) {
        return merge(inner(object, attribute), attribute, value);
    }
    match attribute.read_one(value)? {
        Some(value) => object.insert(attribute.name.to_owned(), value),
        None => object.remove(attribute.name),
    };
    Ok(())
}

/// Sets the parts of a complex `attribute` that `value` names.
fn merge(object: &mut Map<String, Value>, attribute: &Attribute, value: &Value) -> Result<(), ScimError> {
    let values = value.as_object().into_iter().flatten();
    let mut known = values.filter_map(|(name, value)| Some((named(attribute.parts(), name)?, value)));
    known.try_for_each(|(part, value)| set(object, part, value))
}

fn changed_list(op: Operation, path: &Path, value: &Value, mut list: Vec<Value>) -> Result<Vec<Value>, ScimError> {
    let is_meant = |element: &Value| path.filter.as_ref().is_none_or(|filter| filter.matches(element));
    match (op, &path.filter, path.part) {
        (Operation::Replace, None, None) => return path.attribute.read_all(value),
        (Operation::Add, None, None) => {
            for element in path.attribute.read_all(value)?.into_iter().take(MAX_ELEMENTS + 1) {
                if !list.contains(&element) {
                    list.push(element);
                }
            }
        }
        (Operation::Remove, None, None) if !value.is_null() => {
            let gone = ids(&path.attribute.read_all(value)?);
            list.retain(|element| element["value"].as_str().is_none_or(|value| !gone.contains(value)));
        }
        (Operation::Remove, _, None) => list.retain(|element| !is_meant(element)),
        _ => {
            let mut meant: Vec<usize> = (0..list.len()).filter(|at| is_meant(&list[*at])).collect();
            // Entra sets `emails[type eq "work"].value` whether or not there is such an address.
            if meant.is_empty() && op != Operation::Remove {
                let equalities = path.filter.iter().flat_map(|filter| filter.equalities());
                meant.push(list.len());
                list.push(Value::Object(equalities.map(|(name, value)| (name.to_owned(), value.clone())).collect()));
            }
            for at in meant {
                let element = list[at].as_object_mut().expect("the elements of all lists are objects");
                match path.part {
                    Some(part) => set(element, part, if op == Operation::Remove { &Value::Null } else { value })?,
                    None => merge(element, path.attribute, &path.attribute.read_one(value)?.unwrap_or_default())?,
                }
            }
        }
    }
    Ok(list)
}

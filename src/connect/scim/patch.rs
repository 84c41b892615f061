//! Computes the new state of a SCIM user or group, from a whole document or from the operations of a PATCH (RFC 7644,
//! section 3.5.2). The stored state is not changed until the whole request has been parsed.
//!
//! Invariant: an operation that may be meant to revoke access is applied or refused, never skipped.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::attributes::{
    Attribute, EMPLOYEE, ENTERPRISE, ResourceKind, is_marked_deleted, named, read_object, referenced_id, unwrapped_role,
};
use super::edits::{Operation, inner, set};
use super::filter::{Filter, FilterError, Path};
use super::lists::{changed_list, empty_removal, is_empty_list, keep_single_role, replace_list};
use super::message::{ScimError, elements, field, shown};
use super::operations::Operations;

/// The most operations in one request: one for each member that a request can change at once.
const MAX_OPERATIONS: usize = 20_000;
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
    /// The roles that were added in Entra's own spelling.
    wrapped_roles: Vec<String>,
}

/// The resource that a PATCH is about.
struct Patched<'p> {
    operations: &'p Operations<'p>,
    kind: ResourceKind,
    id: &'p str,
}

impl Draft {
    /// Reads a whole document for a resource with the attributes `before`.
    pub(super) fn from_document(kind: ResourceKind, before: &Value, document: &Value) -> Result<Self, ScimError> {
        let mut draft = Self { clears_members: true, ..Self::default() };
        for (name, value) in entries(kind, document) {
            let attribute = match Path::parse(kind, name) {
                Ok(Path { parents, attribute, filter: None, part: None }) if parents.is_empty() => attribute,
                Err(error @ FilterError::UnknownAttribute(_)) if resembles(name, access_attributes(kind)) => {
                    return Err(invalid_path(name, &error));
                }
                Ok(_) | Err(_) => continue,
            };
            if attribute.name == "members" {
                draft.added.extend(member_ids(attribute, value, |member| !is_marked_deleted(member))?);
            } else if !attribute.is_read_only()
                && let Some(mut value) = attribute.read(value)?
            {
                if let Value::Array(list) = &mut value {
                    replace_list(attribute, elements(&before[attribute.name]), list);
                }
                draft.attributes.insert(attribute.name.to_owned(), value);
            }
        }
        if kind == ResourceKind::User && deactivates(document, false) {
            draft.attributes.insert("active".to_owned(), false.into());
        }
        if let Some(known) = before.get("externalId") {
            draft.attributes.entry("externalId").or_insert_with(|| known.clone());
        }
        draft.named(kind, "invalidValue")
    }

    /// Applies the operations of `request` to the resource `id`.
    pub(super) fn patched(
        operations: &Operations<'_>,
        kind: ResourceKind,
        id: &str,
        request: &Value,
    ) -> Result<Self, ScimError> {
        let all = field(request, "Operations").and_then(Value::as_array).filter(|all| all.len() <= MAX_OPERATIONS);
        let all = all.ok_or_else(|| {
            ScimError::invalid(
                "invalidSyntax",
                format!("Operations must be a list of at most {MAX_OPERATIONS} operations"),
            )
        })?;
        let before = &operations.directory.get(id).expect("it was just found").attributes;
        let mut draft = Self { attributes: read_object(kind.attributes(), before)?, ..Self::default() };
        let patched = Patched { operations, kind, id };
        for operation in all {
            draft.perform(&patched, operation)?;
        }
        if let ([role], Some(Value::Array(roles))) = (draft.wrapped_roles.as_slice(), draft.attributes.get_mut("roles"))
        {
            keep_single_role(roles, role);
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

    fn perform(&mut self, patched: &Patched<'_>, operation: &Value) -> Result<(), ScimError> {
        let kind = patched.kind;
        let op = Operation::read(operation)?;
        let has_path = field(operation, "path").is_some();
        for (text, value) in targets(kind, op, operation)? {
            if let Some(path) = manager_of_reference(kind, text) {
                self.change_manager(patched, op, &path, value)?;
                continue;
            }
            match Path::parse(kind, text) {
                Ok(path) if path.attribute.name == "members" => self.change_members(patched, op, &path, value)?,
                Ok(path) if path.parents.first().unwrap_or(&path.attribute).is_read_only() => {}
                Ok(path)
                    if path.attribute.name == "active"
                        && (op == Operation::Remove || (has_path && value.is_null())) =>
                {
                    return Err(ScimError::invalid("mutability", "active cannot be removed; replace it with false"));
                }
                Ok(path) => self.change(op, &path, value)?,
                Err(FilterError::UnknownAttribute(_))
                    if kind == ResourceKind::User
                        && has_path
                        && op != Operation::Add
                        && resembles(text, &["groups", "group"]) =>
                {
                    let detail = "the groups of a user cannot be changed here; change the members of each group";
                    return Err(ScimError::invalid("mutability", detail));
                }
                Err(error @ FilterError::UnknownAttribute(_))
                    if kind == ResourceKind::User
                        && op != Operation::Add
                        && (has_path || value.is_null() || is_empty_list(value))
                        && ends_like_stored(text) =>
                {
                    return Err(invalid_path(text, &error));
                }
                // Ignore attributes that we do not store. An error would also reject a deactivation in the same
                // request.
                Err(FilterError::UnknownAttribute(_)) if !resembles(text, access_attributes(kind)) => {}
                Err(FilterError::UnknownPart(_)) if kind == ResourceKind::User && op != Operation::Remove => {}
                Err(error) => return Err(invalid_path(text, &error)),
            }
        }
        Ok(())
    }

    /// Changes the manager by the path of its `$ref`. Providers also send an empty address, or one of their own, beside the id;
    /// that does not replace a manager whom the request has just set.
    fn change_manager(
        &mut self,
        patched: &Patched<'_>,
        op: Operation,
        path: &Path,
        address: &Value,
    ) -> Result<(), ScimError> {
        let directory = &*patched.operations.directory;
        let id =
            elements(address).first().and_then(Value::as_str).map(referenced_id).filter(|_| op != Operation::Remove);
        let present = self.attributes.get(ENTERPRISE).and_then(|employee| employee["manager"]["value"].as_str());
        let is_new = present.is_some() && present != directory.get(patched.id).and_then(|user| user.manager());
        if is_new && id.is_none_or(|id| directory.get(id).is_none()) {
            return Ok(());
        }
        self.change(op, path, &id.into())
    }

    fn change_members(
        &mut self,
        patched: &Patched<'_>,
        op: Operation,
        path: &Path,
        value: &Value,
    ) -> Result<(), ScimError> {
        if path.part.is_some() && (op != Operation::Remove || path.filter.is_none()) {
            return Err(ScimError::invalid("mutability", "members can only be added and removed as a whole"));
        }
        let goes = |member: &Value| op == Operation::Remove || is_marked_deleted(member);
        let mut gone = member_ids(path.attribute, value, goes)?;
        for member in elements(value).iter().filter(|member| path.filter.is_none() && goes(member)) {
            if member_ids(path.attribute, member, |_| true)?.is_empty() {
                return Err(ScimError::invalid(
                    "invalidValue",
                    "a member that is to go needs its id as value, or a $ref",
                ));
            }
        }
        gone.iter().try_for_each(|id| patched.check_member_id(id))?;
        match (op, &path.filter) {
            (Operation::Add, _) => {}
            (Operation::Remove | Operation::Replace, Some(filter)) => gone.extend(self.matching(patched, filter)?),
            (Operation::Remove, None)
                if is_empty_list(value) && patched.operations.directory.members(patched.id).next().is_some() =>
            {
                return Err(empty_removal(path.attribute));
            }
            // Entra lists the members to remove in the value; without a value, all members are removed.
            (Operation::Remove, None) if !value.is_null() => {}
            (Operation::Remove | Operation::Replace, None) => {
                self.clears_members = true;
                self.added.clear();
            }
        }
        for id in gone {
            self.added.remove(&id);
            self.removed.insert(id);
        }
        self.added.extend(member_ids(path.attribute, value, |member| !goes(member))?);
        Ok(())
    }

    fn matching(&mut self, patched: &Patched<'_>, filter: &Filter) -> Result<BTreeSet<String>, ScimError> {
        let named = filter.candidates(&|name: &str, value: &str| match name {
            "value" => Some(vec![value.to_owned()]),
            "$ref" => Some(vec![referenced_id(value).to_owned()]),
            _ => None,
        });
        named.iter().flatten().try_for_each(|id| patched.check_member_id(id))?;
        let mut candidates = named.unwrap_or_else(|| {
            let members = patched.operations.directory.members(patched.id).map(str::to_owned);
            members.chain(self.added.iter().cloned()).collect()
        });
        self.filtered += candidates.len();
        if self.filtered > MAX_FILTERED_MEMBERS {
            return Err(ScimError::invalid("tooMany", "name the members that go: members[value eq \"ID\"]"));
        }
        candidates.retain(|id| filter.matches(&patched.operations.member(id)));
        Ok(candidates)
    }

    fn change(&mut self, op: Operation, path: &Path, value: &Value) -> Result<(), ScimError> {
        let mut object = &mut self.attributes;
        for parent in &path.parents {
            object = inner(object, parent);
        }
        if !path.attribute.is_list {
            return set(object, path.attribute, if op == Operation::Remove { &Value::Null } else { value });
        }
        if op == Operation::Add && path.names() == ["roles"] && path.filter.is_none() {
            let roles = path.attribute.read_all(value)?;
            self.wrapped_roles.extend(roles.iter().filter_map(|role| unwrapped_role(role["value"].as_str()?)));
        }
        let before = object.remove(path.attribute.name).unwrap_or_default();
        let after = changed_list(op, path, value, path.attribute.read_all(&before)?)?;
        object.insert(path.attribute.name.to_owned(), after.into());
        Ok(())
    }
}

impl Patched<'_> {
    /// Checks a member that is to be removed. An unknown id is fine: that member is gone already. A member that is
    /// named by anything but its id is refused, since the removal would silently leave the member in the group.
    fn check_member_id(&self, text: &str) -> Result<(), ScimError> {
        let directory = &*self.operations.directory;
        if directory.get(text).is_some() {
            return Ok(());
        }
        let folded = text.trim().to_lowercase();
        let mut meant = vec![referenced_id(&folded)];
        for kind in ResourceKind::ALL {
            for name in [kind.name_attribute(), "externalId", "emails"] {
                meant.extend(directory.find(kind, name, &folded).into_iter().flatten());
            }
        }
        match meant.into_iter().find(|member| directory.membership(self.id, member).is_some()) {
            Some(id) => {
                let detail = format!("name the member {:?} by its id, which is {id}", shown(text));
                Err(ScimError::invalid("invalidValue", detail))
            }
            None => Ok(()),
        }
    }
}

/// Whether a request about a user says `active: false`, even if other parts are invalid. In a PATCH, the last operation
/// on `active` decides.
pub(super) fn deactivates(request: &Value, is_patch: bool) -> bool {
    let kind = ResourceKind::User;
    let active = |(text, value): (&str, &Value)| {
        let path = Path::parse(kind, text).ok().filter(|path| path.attribute.name == "active")?;
        path.attribute.read_one(value).ok()??.as_bool()
    };
    if !is_patch {
        return entries(kind, request).into_iter().filter_map(active).any(|is_active| !is_active);
    }
    let operations = field(request, "Operations").map_or(&[][..], elements);
    let written =
        operations.iter().flat_map(|operation| targets(kind, Operation::Replace, operation).unwrap_or_default());
    written.rev().find_map(active) == Some(false)
}

/// The paths that an operation names, each with its value.
fn targets(kind: ResourceKind, op: Operation, operation: &Value) -> Result<Vec<(&str, &Value)>, ScimError> {
    let value = field(operation, "value").unwrap_or(&Value::Null);
    match field(operation, "path").and_then(Value::as_str) {
        Some(path) if !is_whole(kind, path) => Ok(vec![(path, value)]),
        _ if op == Operation::Remove => Err(ScimError::invalid("noTarget", "remove needs a path")),
        // Entra has whole paths as the names here.
        _ if value.is_object() => Ok(entries(kind, value)),
        _ => Err(ScimError::invalid("invalidValue", "without a path, the value must be an object")),
    }
}

/// The path of the manager, if `text` is that of its `$ref`.
fn manager_of_reference(kind: ResourceKind, text: &str) -> Option<Path> {
    let (parent, part) = text.trim().rsplit_once(['.', '/'])?;
    Path::parse(kind, parent).ok().filter(|path| part.eq_ignore_ascii_case("$ref") && path.attribute.is_manager())
}

/// Whether `path` names the resource itself: by nothing, or by its schema.
fn is_whole(kind: ResourceKind, path: &str) -> bool {
    let path = path.trim().trim_matches(['/', ':']);
    path.is_empty() || path.eq_ignore_ascii_case(kind.urn())
}

/// The names and values in an object, including those below the name of the resource's schema.
fn entries(kind: ResourceKind, object: &Value) -> Vec<(&str, &Value)> {
    let mut found = Vec::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        if is_whole(kind, name) {
            found.extend(entries(kind, value));
        } else {
            found.push((name.as_str(), value));
        }
    }
    found
}

/// The attributes by which providers take access away.
fn access_attributes(kind: ResourceKind) -> &'static [&'static str] {
    match kind {
        ResourceKind::User => &["active", "roles", "emails"],
        ResourceKind::Group => &["members", "member"],
    }
}

/// Whether a path that was not understood may mean one of `names`, as `User.active` does.
fn resembles(path: &str, names: &[&str]) -> bool {
    standard_words(path).iter().any(|word| names.contains(&word.as_str()))
}

/// Whether a path that was not understood may mean a stored attribute of a user, as `role` and `User.department` do.
/// Mappings can grant access by such attributes.
fn ends_like_stored(path: &str) -> bool {
    let words = standard_words(path);
    let last = words.iter().rfind(|word| !["value", "ref"].contains(&word.as_str()));
    last.is_some_and(|last| {
        ["role", "email", "title", "usertype"].contains(&last.as_str()) || named(EMPLOYEE, last).is_some()
    })
}

/// The words of a path before its filter, in lower case. None for a customer's own extension, whose names mean something else.
fn standard_words(path: &str) -> Vec<String> {
    let path = path.split('[').next().unwrap_or(path).to_ascii_lowercase();
    let is_standard = !path.starts_with("urn:") || path.contains(":core:") || path.contains(":extension:enterprise:");
    let words = path.split(|c: char| !c.is_alphanumeric() && c != '_' && c != '-');
    words.filter(|word| is_standard && !word.is_empty()).map(str::to_owned).collect()
}

fn invalid_path(path: &str, error: &FilterError) -> ScimError {
    ScimError::invalid("invalidPath", format!("in {:?}: {error}", shown(path)))
}

/// The ids of the `chosen` among `members`.
fn member_ids(
    attribute: &Attribute,
    members: &Value,
    chosen: impl Fn(&Value) -> bool,
) -> Result<BTreeSet<String>, ScimError> {
    let mut ids = BTreeSet::new();
    for member in elements(members).iter().filter(|member| chosen(member)) {
        let member = attribute.read_one(member)?.unwrap_or_default();
        ids.extend(member["value"].as_str().or_else(|| member["$ref"].as_str().map(referenced_id)).map(str::to_owned));
    }
    Ok(ids)
}

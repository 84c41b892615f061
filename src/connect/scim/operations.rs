//! Executes SCIM requests (RFC 7644, section 3) on the *directory*, the connector's users and groups in memory. A
//! refused request changes nothing, except that `active: false` always takes effect. This module does not depend on the
//! cluster or the network.

use http::{Method, StatusCode};
use jiff::Timestamp;
use quorate_core::model::limits;
use quorate_core::mutant::Mutant;
use serde_json::{Value, json};

use super::attributes::ResourceKind;
use super::directory::{Directory, Resource, RowId};
use super::discovery;
use super::message::{ScimError, ScimRequest, ScimResponse, shown};
use super::patch::{Draft, deactivates};
use super::search::Parameters;
use super::tables::{ScimTables, content};

/// Room for the fields that the connector changes in a stored resource: its version, its round and `is_successor`.
const RESERVED_BYTES: usize = 64;

pub(super) struct Operations<'o> {
    pub(super) directory: &'o mut Directory,
    tables: &'o ScimTables,
    /// The URL of the SCIM server, for the locations of resources.
    pub(super) base_url: &'o str,
    /// The version (entity tag) of the resources that this request changes.
    version: u64,
    now: Timestamp,
    /// For the operator: what was ignored or missing in a request that succeeded.
    pub(super) warning: Option<String>,
    /// The id of the resource that was written, even if that changed nothing.
    pub(super) written_id: Option<String>,
}

/// What a request does to the members of a group.
struct MemberChanges<'d> {
    /// Includes those that are members already.
    added: Vec<&'d str>,
    /// Ids to add that name no resource.
    unknown: Vec<&'d str>,
    removed: Vec<String>,
}

/// The parts of a path: the endpoint, and perhaps an id.
pub(super) fn split_path(path: &str) -> (&str, Option<&str>) {
    let path = path.trim_matches('/');
    path.split_once('/').map_or((path, None), |(endpoint, id)| (endpoint, Some(id)))
}

/// Whether `request` is meant to change something.
pub(super) fn is_write(request: &ScimRequest) -> bool {
    request.method != Method::GET && !request.path.ends_with("/.search")
}

impl<'o> Operations<'o> {
    pub(super) fn new(directory: &'o mut Directory, tables: &'o ScimTables, base_url: &'o str, version: u64) -> Self {
        Self { directory, tables, base_url, version, now: Timestamp::now(), warning: None, written_id: None }
    }

    pub(super) fn perform(&mut self, request: &ScimRequest) -> Result<ScimResponse, ScimError> {
        let (endpoint, id) = split_path(&request.path);
        let query = Parameters(request.query.iter().map(|(name, value)| (name.clone(), json!(value))).collect());
        let Some(kind) = ResourceKind::ALL.into_iter().find(|kind| kind.endpoint().eq_ignore_ascii_case(endpoint))
        else {
            return match (discovery::document(self.base_url, endpoint, id), &request.method) {
                (Some(document), &Method::GET) => Ok(document),
                (None, &Method::POST) if endpoint == ".search" => {
                    self.search(&ResourceKind::ALL, &Parameters(json_body(request)?))
                }
                (Some(_), _) => Err(ScimError::wrong_method()),
                (None, _) => Err(ScimError::new(StatusCode::NOT_FOUND, "there is nothing here; try /Users or /Groups")),
            };
        };
        match (&request.method, id) {
            (&Method::GET, None) => self.search(&[kind], &query),
            (&Method::POST, Some(".search")) => self.search(&[kind], &Parameters(json_body(request)?)),
            (&Method::POST, None) => {
                self.create(kind, request)?;
                Ok(ScimResponse { status: StatusCode::CREATED, ..self.answer(&request.new_id, &query) })
            }
            (&Method::GET | &Method::PUT | &Method::PATCH | &Method::DELETE, Some(id)) => {
                self.perform_on_resource(kind, id, request, &query)
            }
            _ => Err(ScimError::wrong_method()),
        }
    }

    /// Executes a request whose path names one resource.
    fn perform_on_resource(
        &mut self,
        kind: ResourceKind,
        id: &str,
        request: &ScimRequest,
        query: &Parameters,
    ) -> Result<ScimResponse, ScimError> {
        let Some(resource) = self.directory.get(id).filter(|resource| resource.kind() == kind) else {
            if request.method == Method::DELETE && request.is_repeated {
                return Ok(ScimResponse::empty(StatusCode::NO_CONTENT));
            }
            return Err(ScimError::new(StatusCode::NOT_FOUND, format!("there is no {} {}", kind.name(), shown(id))));
        };
        check_version(resource, request)?;
        let client_has_version = request.if_none_match.as_deref().is_some_and(|tags| has_version(resource, tags));
        match request.method {
            Method::DELETE => {
                self.delete(id);
                return Ok(ScimResponse::empty(StatusCode::NO_CONTENT));
            }
            Method::PUT | Method::PATCH => self.update(kind, id, request)?,
            _ => self.directory.confirm(id),
        }
        let status = match request.method {
            Method::GET if client_has_version => StatusCode::NOT_MODIFIED,
            // A group may have many members, and the request did not ask for them.
            Method::PATCH if kind == ResourceKind::Group && query.paths("attributes").is_empty() => {
                StatusCode::NO_CONTENT
            }
            _ => return Ok(self.answer(id, query)),
        };
        Ok(ScimResponse { etag: self.directory.get(id).map(etag), ..ScimResponse::empty(status) })
    }

    fn create(&mut self, kind: ResourceKind, request: &ScimRequest) -> Result<(), ScimError> {
        let id = &request.new_id;
        let draft = Draft::from_document(kind, &Value::Null, &json_body(request)?)?;
        let Some(mut created) = self.directory.get(id).cloned() else { return self.write(kind, id, draft) };
        // The request is a retry. The resource's row was stored first, so the rest of the request may be missing.
        if let Some(replaced) = self.inherit_from_inactive_user(id, &mut created) {
            self.delete(&replaced);
        }
        for member in &draft.added {
            if self.directory.get(member).is_some() {
                self.confirm_membership(id, member);
            }
        }
        self.written_id = Some(id.clone());
        Ok(())
    }

    fn update(&mut self, kind: ResourceKind, id: &str, request: &ScimRequest) -> Result<(), ScimError> {
        let body = json_body(request)?;
        let before = &self.directory.get(id).expect("it was just found").attributes;
        let is_patch = request.method == Method::PATCH;
        let draft =
            if is_patch { Draft::patched(self, kind, id, &body) } else { Draft::from_document(kind, before, &body) };
        let Err(mut error) = draft.and_then(|draft| self.write(kind, id, draft)) else { return Ok(()) };
        // The answer stays an error: the rest of the request may revoke access too.
        if kind == ResourceKind::User && deactivates(&body, is_patch) {
            if self.directory.deactivate(id) {
                self.update_stored_version(id);
            }
            self.written_id = Some(id.to_owned());
            error.detail = format!("the user is deactivated, but nothing else was changed: {}", error.detail);
        }
        Err(error)
    }

    /// Adds a new resource, unless the mapping cannot use it. An update with such a problem is not refused, since it
    /// may also revoke access: its row then gives no relationships, and is listed among the failed rows.
    fn insert(&mut self, id: &str, resource: Resource) -> Result<(), ScimError> {
        let kind = resource.kind();
        // The resource is stored before the check, because the mapping may look it up.
        self.directory.put(id, resource);
        self.check_mapping(kind, id).map_err(|problem| {
            self.directory.discard(id);
            ScimError::invalid(
                "invalidValue",
                format!("the connector's mapping cannot use this {}: {problem}", kind.name()),
            )
        })
    }

    fn check_mapping(&self, kind: ResourceKind, id: &str) -> Result<(), String> {
        let resource = self.directory.get(id).expect("it was just written");
        self.tables.relationships(self.directory, &RowId::resource(kind, id)).transpose()?;
        self.tables.suspended(self.directory, resource)?;
        self.tables.membership_relationships(self.directory, id, resource).map(drop)
    }

    /// The resource `id` with these attributes, and with the creation time, activity and former subjects of its stored version.
    fn updated_resource(&self, kind: ResourceKind, id: &str, mut attributes: Value) -> Resource {
        let before = self.directory.get(id);
        let meta = || json!({ "resourceType": kind.name(), "created": format!("{:.3}", self.now) });
        attributes["id"] = id.into();
        attributes["meta"] = before.map_or_else(meta, |before| before.attributes["meta"].clone());
        let is_active = attributes["active"].as_bool().unwrap_or(before.is_none_or(|before| before.is_active));
        if kind == ResourceKind::User {
            attributes["active"] = is_active.into();
        }
        let round = self.directory.round;
        let mut resource = Resource { attributes, is_active, round, ..before.cloned().unwrap_or_default() };
        let subject = self.tables.subject(self.directory, &resource);
        if subject != resource.subject {
            if Mutant::LeaverForgetsNames.is_on() {
                resource.subject = None;
            }
            if let Some(former) = resource.subject.take() {
                resource.former_subjects.insert(former, resource.is_successor);
            }
            resource.former_subjects.retain(|former, _| Some(former) != subject.as_ref());
            resource.is_successor = subject.as_deref().is_some_and(|subject| self.directory.was_deleted(subject));
            resource.subject = subject;
        }
        resource
    }

    /// If an inactive user has the `externalId` of `new_user`, gives `new_user` that user's subjects, whose suspension may be
    /// pending, but no groups. Returns the id of the inactive user, whom the caller deletes.
    ///
    /// Both are the same person, who returns under another `userName`. Okta never deletes, so nothing else would free the id.
    fn inherit_from_inactive_user(&self, id: &str, new_user: &mut Resource) -> Option<String> {
        let conflicts = self.directory.conflicts(id, new_user);
        let [("externalId", other)] = conflicts.as_slice() else { return None };
        let inactive_user = self.directory.get(other).filter(|inactive_user| !inactive_user.is_active)?;
        if inactive_user.attributes["externalId"] != new_user.attributes["externalId"] {
            return None;
        }
        for subject in inactive_user.subjects() {
            if new_user.subject.as_ref() == Some(subject) {
                new_user.is_successor = true;
            } else {
                new_user.former_subjects.insert(subject.clone(), true);
            }
        }
        Some((*other).to_owned())
    }

    fn member_changes<'d>(&self, group: &str, draft: &'d Draft) -> MemberChanges<'d> {
        let (added, unknown) =
            draft.added.iter().map(String::as_str).partition(|member| self.directory.get(member).is_some());
        let mut removed: Vec<&str> = if draft.clears_members {
            self.directory.members(group).collect()
        } else {
            draft.removed.iter().map(String::as_str).collect()
        };
        removed.retain(|member| self.directory.membership(group, member).is_some() && !draft.added.contains(*member));
        MemberChanges { added, unknown, removed: removed.into_iter().map(str::to_owned).collect() }
    }

    /// Creates or replaces a resource with its members. All checks come before the first change.
    fn write(&mut self, kind: ResourceKind, id: &str, mut draft: Draft) -> Result<(), ScimError> {
        let before = self.directory.get(id);
        let mut resource = self.updated_resource(kind, id, Value::Object(std::mem::take(&mut draft.attributes)));
        let replaced = match before {
            Some(before) => {
                self.check_external_id(id, before, &resource)?;
                None
            }
            None => self.inherit_from_inactive_user(id, &mut resource),
        };

        let members = self.member_changes(id, &draft);
        let has_same_attributes = before.is_some_and(|before| before.attributes == resource.attributes);
        let adds_member = members.added.iter().any(|member| self.directory.membership(id, member).is_none());
        if !has_same_attributes || adds_member || !members.removed.is_empty() {
            self.set_version(&mut resource);
        }
        if replaced.is_none() {
            self.check_uniqueness(id, &resource)?;
        }
        check_size(&resource)?;

        let read_by_other_rows = |resource: &Resource| (resource.is_active, self.tables.looked_up(resource));
        let affects_other_rows = before.map(read_by_other_rows) != Some(read_by_other_rows(&resource));
        let lacks_external_id = kind == ResourceKind::User && resource.attributes["externalId"].is_null();
        if before.is_none() {
            self.insert(id, resource)?;
        } else if before != Some(&resource) {
            self.directory.put(id, resource);
        }
        if let Some(replaced) = replaced {
            self.delete(&replaced);
        }
        if affects_other_rows {
            self.directory.touch_dependents(id);
        }
        members.removed.iter().for_each(|member| self.directory.leave(id, member));
        for member in members.added {
            self.confirm_membership(id, member);
        }
        // Not refused: Okta gives up a group whose push failed, and with it all later removals.
        self.warning = members.unknown.first().map(|first| {
            format!(
                "{} members are no users or groups here, and were left out, such as {}",
                members.unknown.len(),
                shown(first)
            )
        });
        if lacks_external_id && self.tables.reads_external_id() {
            self.warning = Some(format!(
                "the User {id} has no externalId, by which the mapping names people; let the provider send one"
            ));
        }
        self.written_id = Some(id.to_owned());
        Ok(())
    }

    /// Adds a membership if it is missing, and records that the provider still has the membership and the member.
    pub(super) fn confirm_membership(&mut self, group: &str, member: &str) {
        self.directory.join(group, member, self.directory.round);
        self.directory.confirm(member);
    }

    /// Gives `resource` the version and the time of this request.
    fn set_version(&self, resource: &mut Resource) {
        let meta = &mut resource.attributes["meta"];
        meta["lastModified"] = format!("{:.3}", self.now).into();
        meta["version"] = format!("W/\"{}\"", self.version).into();
    }

    /// Gives a stored resource a new version.
    fn update_stored_version(&mut self, id: &str) {
        if let Some(mut resource) = self.directory.get(id).cloned() {
            self.set_version(&mut resource);
            self.directory.put(id, resource);
        }
    }

    /// Refuses a change of `externalId`.
    ///
    /// Providers look a new person or group up by name, and update what they find. Another `externalId` is the only sign
    /// that a new person would inherit the access of somebody else.
    fn check_external_id(&self, id: &str, before: &Resource, after: &Resource) -> Result<(), ScimError> {
        let Some(external_id) = before.attributes["externalId"].as_str() else { return Ok(()) };
        if Mutant::NameIsAPerson.is_on() {
            return Ok(());
        }
        if after.attributes["externalId"] == external_id || self.tables.allows_external_id_change {
            return Ok(());
        }
        let kind = before.kind();
        Err(ScimError::taken(format!(
            "the {} {id} has the externalId {:?}, which cannot change. If this is another one with the same {}, rename the \
             earlier one at the provider, or delete it with DELETE /{}/{id}; then provision again. For a planned change of \
             ids, set allow_external_id_change = true in [scim] of the mapping",
            kind.name(),
            shown(external_id),
            kind.name_attribute(),
            kind.endpoint(),
        )))
    }

    fn check_uniqueness(&self, id: &str, resource: &Resource) -> Result<(), ScimError> {
        let Some((name, other)) = self.directory.conflicts(id, resource).into_iter().next() else { return Ok(()) };
        let kind = resource.kind();
        let value = shown(resource.attributes[name].as_str().unwrap_or_default());
        let mut detail = format!("the {} {other} has the {name} {value:?} already, in some case", kind.name());
        if self.directory.get(other).is_some_and(|other| !other.is_active) {
            detail += &format!("; it is inactive: activate it if it is the same person, or else DELETE /Users/{other}");
        }
        Err(ScimError::taken(detail))
    }

    /// Removes a resource; its groups get a new version.
    pub(super) fn delete(&mut self, id: &str) {
        for group in self.directory.groups(id).map(str::to_owned).collect::<Vec<_>>() {
            self.remove_member(&group, id);
        }
        self.directory.remove(id);
    }

    pub(super) fn remove_member(&mut self, group: &str, member: &str) {
        self.directory.leave(group, member);
        self.update_stored_version(group);
    }
}

fn check_size(resource: &Resource) -> Result<(), ScimError> {
    let max_bytes = limits::ROW_CONTENT_BYTES - RESERVED_BYTES;
    let bytes = content(resource).len();
    if bytes <= max_bytes {
        return Ok(());
    }
    let kind = resource.kind().name();
    let former = if resource.former_subjects.is_empty() { "" } else { ", with the names that it had before," };
    let detail = format!("the attributes of this {kind}{former} have {bytes} bytes; send at most {max_bytes}");
    Err(ScimError::invalid("invalidValue", detail))
}

fn json_body(request: &ScimRequest) -> Result<Value, ScimError> {
    let text = request.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&request.body);
    let object = serde_json::from_slice(text).map(Value::Object);
    object.map_err(|error| ScimError::invalid("invalidSyntax", format!("the body is not a JSON object: {error}")))
}

pub(super) fn etag(resource: &Resource) -> String {
    resource.attributes["meta"]["version"].as_str().unwrap_or_default().to_owned()
}

/// Whether a header with entity tags names the version of `resource`.
fn has_version(resource: &Resource, tags: &str) -> bool {
    let current = etag(resource);
    tags.split(',')
        .map(str::trim)
        .any(|tag| tag == "*" || tag.trim_start_matches("W/") == current.trim_start_matches("W/"))
}

/// Refuses a request that is meant for another version of `resource`.
pub(super) fn check_version(resource: &Resource, request: &ScimRequest) -> Result<(), ScimError> {
    if request.if_match.as_deref().is_none_or(|tags| has_version(resource, tags)) {
        Ok(())
    } else {
        Err(ScimError::new(StatusCode::PRECONDITION_FAILED, "it has changed since; read it again"))
    }
}

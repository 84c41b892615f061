//! The operations of SCIM on a directory (RFC 7644, section 3). A request that is refused changes nothing. Must not know
//! the cluster or the network.

use http::{Method, StatusCode};
use jiff::Timestamp;
use quorate_core::model::limits;
use serde_json::{Value, json};

use super::attributes::{ENTERPRISE, ResourceKind};
use super::directory::{Directory, Resource, RowId};
use super::discovery;
use super::filter::{Filter, Path};
use super::message::{MAX_PAGE_RESOURCES, ScimError, ScimRequest, ScimResponse, field, shown};
use super::patch::Draft;
use super::tables::{ScimTables, content};

const DEFAULT_PAGE_RESOURCES: usize = 100;
/// The most attributes that a request asks for, or excludes.
const MAX_SELECTED_ATTRIBUTES: usize = 100;
/// What a resource may still grow by after it was accepted: its version and its round get more digits.
const SPARE_BYTES: usize = 64;

/// Performs one request.
pub(super) struct Operations<'o> {
    pub(super) directory: &'o mut Directory,
    pub(super) tables: &'o ScimTables,
    /// The address that paths are appended to.
    pub(super) base: &'o str,
    /// The version of what changes now.
    pub(super) version: u64,
    pub(super) now: Timestamp,
    /// What was left out of a request that succeeded, for people.
    pub(super) warning: Option<String>,
}

/// The parameters of a search, from a query or from a body.
struct Parameters(Value);

/// The parts of a path: the endpoint, and perhaps an id.
pub(super) fn split(path: &str) -> (&str, Option<&str>) {
    let path = path.trim_matches('/');
    path.split_once('/').map_or((path, None), |(endpoint, id)| (endpoint, Some(id)))
}

/// Whether `request` is meant to change something.
pub(super) fn is_write(request: &ScimRequest) -> bool {
    request.method != Method::GET && !request.path.ends_with("/.search")
}

impl Operations<'_> {
    pub(super) fn perform(&mut self, request: &ScimRequest) -> Result<ScimResponse, ScimError> {
        let (endpoint, id) = split(&request.path);
        let query = Parameters(request.query.iter().map(|(name, value)| (name.clone(), json!(value))).collect());
        let Some(kind) = ResourceKind::ALL.into_iter().find(|kind| kind.endpoint().eq_ignore_ascii_case(endpoint))
        else {
            return match (discovery::document(self.base, endpoint, id), &request.method) {
                (Some(document), &Method::GET) => Ok(document),
                (None, &Method::POST) if endpoint == ".search" => {
                    self.search(&ResourceKind::ALL, &Parameters(body(request)?))
                }
                (Some(_), _) => Err(ScimError::wrong_method()),
                (None, _) => Err(ScimError::new(StatusCode::NOT_FOUND, "there is nothing here; try /Users or /Groups")),
            };
        };
        match (&request.method, id) {
            (&Method::GET, None) => self.search(&[kind], &query),
            (&Method::POST, Some(".search")) => self.search(&[kind], &Parameters(body(request)?)),
            (&Method::POST, None) => {
                self.create(kind, request)?;
                Ok(ScimResponse { status: StatusCode::CREATED, ..self.answer(&request.new_id, &query) })
            }
            (&Method::GET | &Method::PUT | &Method::PATCH | &Method::DELETE, Some(id)) => {
                self.on_one(kind, id, request, &query)
            }
            _ => Err(ScimError::wrong_method()),
        }
    }

    fn on_one(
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
        let is_known = request.if_none_match.as_deref().is_some_and(|tags| has_version(resource, tags));
        match request.method {
            Method::DELETE => {
                self.delete(id);
                return Ok(ScimResponse::empty(StatusCode::NO_CONTENT));
            }
            Method::PUT => self.write(kind, id, Draft::from_document(kind, &body(request)?)?)?,
            Method::PATCH => {
                let members: Vec<&str> = self.directory.members(id).collect();
                self.write(kind, id, Draft::patched(kind, &resource.attributes, &members, &body(request)?)?)?;
            }
            _ => self.directory.confirm(id),
        }
        let status = match request.method {
            Method::GET if is_known => StatusCode::NOT_MODIFIED,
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
        if self.directory.get(id).is_some() {
            return Ok(());
        }
        self.write(kind, id, Draft::from_document(kind, &body(request)?)?)?;
        // Only now can the new resource's rows be derived. A later change with such a problem is not refused, since it
        // may also shut somebody out: the row gives nothing then, and is listed.
        self.check_mapping(kind, id).map_err(|problem| {
            self.directory.remove(id);
            self.directory.take_changed();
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

    /// Creates or changes a resource.
    fn write(&mut self, kind: ResourceKind, id: &str, draft: Draft) -> Result<(), ScimError> {
        let before = self.directory.get(id);
        let meta = json!({ "resourceType": kind.name(), "created": format!("{:.3}", self.now) });
        let mut attributes = Value::Object(draft.attributes);
        attributes["id"] = id.into();
        attributes["meta"] = before.map_or(meta, |before| before.attributes["meta"].clone());
        let is_active = attributes["active"].as_bool().unwrap_or(before.is_none_or(|before| before.is_active));
        let mut resource = Resource { attributes, is_active, round: self.directory.round };

        let (added, unknown): (Vec<&str>, Vec<&str>) =
            draft.added.iter().map(String::as_str).partition(|member| self.directory.get(member).is_some());
        let candidates: Vec<&str> = if draft.clears_members {
            self.directory.members(id).collect()
        } else {
            draft.removed.iter().map(String::as_str).collect()
        };
        let is_member = |member: &&str| self.directory.membership(id, member).is_some();
        let goes = |member: &&str| is_member(member) && !draft.added.contains(*member);
        let removed: Vec<String> = candidates.into_iter().filter(goes).map(str::to_owned).collect();
        let is_same = before.is_some_and(|before| before.attributes == resource.attributes);
        if !is_same || !removed.is_empty() || !added.iter().all(is_member) {
            self.stamp(&mut resource);
        }
        self.check(id, &resource)?;

        let matters = |resource: &Resource| (resource.is_active, self.tables.looked_up(resource));
        let concerns_others = before.map(matters) != Some(matters(&resource));
        if before != Some(&resource) {
            self.directory.put(id, resource);
        }
        if concerns_others {
            self.directory.touch_dependents(id);
        }
        removed.iter().for_each(|member| self.directory.leave(id, member));
        for member in added {
            self.confirm_membership(id, member);
        }
        // Not refused: Okta gives up a group whose push failed, and with it all later removals.
        self.warning = unknown.first().map(|first| {
            format!(
                "{} members are no users or groups here, and were left out, such as {}",
                unknown.len(),
                shown(first)
            )
        });
        Ok(())
    }

    fn confirm_membership(&mut self, group: &str, member: &str) {
        self.directory.join(group, member, self.directory.round);
        self.directory.confirm(member);
    }

    fn stamp(&self, resource: &mut Resource) {
        let meta = &mut resource.attributes["meta"];
        meta["lastModified"] = format!("{:.3}", self.now).into();
        meta["version"] = format!("W/\"{}\"", self.version).into();
    }

    fn check(&self, id: &str, resource: &Resource) -> Result<(), ScimError> {
        let kind = resource.kind().name();
        if let Some((name, other)) = self.directory.conflict(id, resource) {
            let value = shown(resource.attributes[name].as_str().unwrap_or_default());
            return Err(ScimError::taken(format!("the {kind} {other} has the {name} {value:?} already, in some case")));
        }
        let max_bytes = limits::ROW_CONTENT_BYTES - SPARE_BYTES;
        match content(resource).len() {
            bytes if bytes > max_bytes => {
                let detail = format!("the attributes of this {kind} have {bytes} bytes; send at most {max_bytes}");
                Err(ScimError::invalid("invalidValue", detail))
            }
            _ => Ok(()),
        }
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
        if let Some(mut resource) = self.directory.get(group).cloned() {
            self.stamp(&mut resource);
            self.directory.put(group, resource);
        }
    }

    fn search(&mut self, kinds: &[ResourceKind], parameters: &Parameters) -> Result<ScimResponse, ScimError> {
        let start = parameters.number("startIndex")?.unwrap_or(1).max(1);
        let count = parameters.number("count")?.unwrap_or(DEFAULT_PAGE_RESOURCES).min(MAX_PAGE_RESOURCES);
        let mut found = Vec::new();
        let mut errors = Vec::new();
        for kind in kinds {
            match field(&parameters.0, "filter").and_then(Value::as_str).map(|text| Filter::parse(*kind, text)) {
                None => found.extend(self.directory.all(*kind).map(|(id, _)| id.to_owned())),
                Some(Ok(filter)) => found.extend(self.filtered(*kind, &filter)),
                Some(Err(error)) => errors.push(error),
            }
        }
        // Among several kinds, a filter need only fit one.
        if let Some(error) = errors.first().filter(|_| errors.len() == kinds.len()) {
            return Err(ScimError::invalid("invalidFilter", error.to_string()));
        }
        let page = found.iter().skip(start - 1).take(count).filter_map(|id| self.answer(id, parameters).body);
        Ok(ScimResponse::list(page.collect(), start, found.len()))
    }

    /// The ids of the resources that match.
    fn filtered(&mut self, kind: ResourceKind, filter: &Filter) -> Vec<String> {
        let equalities = filter.equalities();
        let equal = |wanted: &str| equalities.iter().find(|(name, _)| *name == wanted)?.1.as_str();
        let by_name = |name: &'static str| equal(name).map(|value| self.directory.find(kind, name, value));
        let named = equal("id").map(Some).or_else(|| by_name(kind.name_attribute())).or_else(|| by_name("externalId"));
        let matches = |(id, resource): &(&str, &Resource)| match filter.reads("members") {
            _ if resource.kind() != kind => false,
            true => filter.matches(&self.with_members(id, resource)),
            false => filter.matches(&resource.attributes),
        };
        let Some(named) = named else {
            return self.directory.all(kind).filter(matches).map(|(id, _)| id.to_owned()).collect();
        };
        let named = named.and_then(|id| Some((id, self.directory.get(id)?)));
        let Some(id) = named.filter(matches).map(|(id, _)| id.to_owned()) else { return Vec::new() };
        // A provider that sends everything again only looks for what has not changed.
        self.directory.confirm(&id);
        if let Some(member) = equal("members").filter(|member| self.directory.membership(&id, member).is_some()) {
            self.confirm_membership(&id, member);
        }
        vec![id]
    }

    fn location(&self, id: &str) -> Option<String> {
        Some(format!("{}/{}/{id}", self.base, self.directory.get(id)?.kind().endpoint()))
    }

    fn with_members(&self, id: &str, resource: &Resource) -> Value {
        let mut document = resource.attributes.clone();
        let member = |member: &str| json!({ "value": member, "$ref": self.location(member) });
        // Okta wants the list even if it is empty.
        if resource.kind() == ResourceKind::Group {
            document["members"] = self.directory.members(id).map(member).collect();
        }
        document
    }

    /// A resource that exists, with the attributes that `parameters` ask for.
    fn answer(&self, id: &str, parameters: &Parameters) -> ScimResponse {
        let resource = self.directory.get(id).expect("it was just found or written");
        let kind = resource.kind();
        let names = |parameter: &str| -> Vec<Vec<&str>> {
            parameters
                .paths(parameter)
                .into_iter()
                .filter_map(|path| Some(Path::parse(kind, path).ok()?.names()))
                .collect()
        };
        let excluded = names("excludedAttributes");
        let mut wanted = names("attributes");
        let is_chosen = !parameters.paths("attributes").is_empty();
        let has_members =
            !excluded.contains(&vec!["members"]) && (!is_chosen || wanted.iter().any(|path| path[0] == "members"));
        let mut document = if has_members { self.with_members(id, resource) } else { resource.attributes.clone() };
        document["meta"]["location"] = self.location(id).into();
        if is_chosen {
            wanted.push(vec!["id"]);
            select(&mut document, &wanted, true);
        }
        select(&mut document, &excluded, false);
        document["id"] = id.into();
        document["schemas"] = [kind.urn()].into_iter().chain(document.get(ENTERPRISE).map(|_| ENTERPRISE)).collect();
        ScimResponse { etag: Some(etag(resource)), location: self.location(id), ..ScimResponse::ok(document) }
    }
}

/// Keeps only what `paths` name, or only all else.
fn select(value: &mut Value, paths: &[Vec<&str>], keeps: bool) {
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(|element| select(element, paths, keeps)),
        Value::Object(object) => object.retain(|name, value| {
            let below =
                paths.iter().filter_map(|path| path.split_first().filter(|(first, _)| **first == name.as_str()));
            let below: Vec<Vec<&str>> = below.map(|(_, rest)| rest.to_vec()).collect();
            if below.is_empty() || below.iter().any(Vec::is_empty) {
                return below.is_empty() != keeps;
            }
            select(value, &below, keeps);
            true
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn body(request: &ScimRequest) -> Result<Value, ScimError> {
    let text = request.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&request.body);
    let object = serde_json::from_slice(text).map(Value::Object);
    object.map_err(|error| ScimError::invalid("invalidSyntax", format!("the body is not a JSON object: {error}")))
}

fn etag(resource: &Resource) -> String {
    resource.attributes["meta"]["version"].as_str().unwrap_or_default().to_owned()
}

/// Whether a header with entity tags names the version of `resource`.
fn has_version(resource: &Resource, tags: &str) -> bool {
    let own = etag(resource);
    tags.split(',').map(str::trim).any(|tag| tag == "*" || tag.trim_start_matches("W/") == own.trim_start_matches("W/"))
}

/// Refuses a request that is meant for another version of `resource`.
pub(super) fn check_version(resource: &Resource, request: &ScimRequest) -> Result<(), ScimError> {
    if request.if_match.as_deref().is_none_or(|tags| has_version(resource, tags)) {
        Ok(())
    } else {
        Err(ScimError::new(StatusCode::PRECONDITION_FAILED, "it has changed since; read it again"))
    }
}

impl Parameters {
    /// A number; one below 0 counts as 0.
    fn number(&self, name: &str) -> Result<Option<usize>, ScimError> {
        let Some(value) = field(&self.0, name) else { return Ok(None) };
        let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
        let number =
            number.ok_or_else(|| ScimError::invalid("invalidValue", format!("{name} must be a whole number")))?;
        Ok(Some(usize::try_from(number).unwrap_or(0)))
    }

    /// Paths in a list, or in a text with commas.
    fn paths(&self, name: &str) -> Vec<&str> {
        let Some(value) = field(&self.0, name) else { return Vec::new() };
        let texts =
            value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str);
        texts
            .flat_map(|text| text.split(','))
            .filter(|path| !path.trim().is_empty())
            .take(MAX_SELECTED_ATTRIBUTES)
            .collect()
    }
}

//! Searches the SCIM connector's users and groups, and returns them with the attributes that a request asks for (RFC
//! 7644, section 3.4). The filters that identity providers usually send use an index; only other filters scan all
//! users, or all members, once for all their pages.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::attributes::{ENTERPRISE, ResourceKind};
use super::directory::{PagedSearch, Resource};
use super::filter::{Filter, Path};
use super::message::{MAX_PAGE_RESOURCES, ScimError, ScimResponse, elements, field};
use super::operations::{Operations, etag};

const DEFAULT_PAGE_RESOURCES: usize = 100;
/// The most attributes that a request asks for, or excludes.
const MAX_SELECTED_ATTRIBUTES: usize = 100;

/// The parameters of a search, from a query or from a body.
pub(super) struct Parameters(pub(super) Value);

impl Operations<'_> {
    pub(super) fn search(
        &mut self,
        kinds: &[ResourceKind],
        parameters: &Parameters,
    ) -> Result<ScimResponse, ScimError> {
        let start = parameters.number("startIndex")?.unwrap_or(1).max(1);
        let count = parameters.number("count")?.unwrap_or(DEFAULT_PAGE_RESOURCES).min(MAX_PAGE_RESOURCES);
        let filter = field(&parameters.0, "filter").and_then(Value::as_str);
        let found = filter.map(|text| self.matching_for_page(kinds, text, start, count)).transpose()?;
        let lists: Vec<&[String]> = match &found {
            Some(found) => vec![&found[..]],
            None => kinds.iter().map(|kind| self.directory.ids(*kind)).collect(),
        };
        let total = lists.iter().map(|ids| ids.len()).sum();
        let page = lists.into_iter().flatten().skip(start - 1).take(count);
        Ok(ScimResponse::list(page.filter_map(|id| self.answer(id, parameters).body).collect(), start, total))
    }

    /// Like [`Self::matching`], but further pages use the result of an earlier one while the directory is unchanged.
    fn matching_for_page(
        &mut self,
        kinds: &[ResourceKind],
        text: &str,
        start: usize,
        count: usize,
    ) -> Result<Arc<[String]>, ScimError> {
        let earlier = self.directory.paged_search.as_ref();
        if let Some(search) = earlier.filter(|search| start > 1 && search.kinds == kinds && search.filter == text) {
            return Ok(Arc::clone(&search.ids));
        }
        let ids: Arc<[String]> = self.matching(kinds, text)?.into();
        if ids.len() > count.max(1) {
            let search = PagedSearch { kinds: kinds.to_vec(), filter: text.to_owned(), ids: Arc::clone(&ids) };
            self.directory.paged_search = Some(search);
        }
        Ok(ids)
    }

    /// The ids of the resources that match the filter `text`. Among several kinds, it need only fit one.
    fn matching(&mut self, kinds: &[ResourceKind], text: &str) -> Result<Vec<String>, ScimError> {
        let mut found = Vec::new();
        let mut errors = Vec::new();
        for kind in kinds {
            match Filter::parse(*kind, text) {
                Ok(filter) => found.extend(self.filtered(*kind, &filter)),
                Err(error) => errors.push(error),
            }
        }
        match errors.first().filter(|_| errors.len() == kinds.len()) {
            Some(error) => Err(ScimError::invalid("invalidFilter", error.to_string())),
            None => Ok(found),
        }
    }

    fn filtered(&mut self, kind: ResourceKind, filter: &Filter) -> Vec<String> {
        let candidates = self.candidates(kind, filter);
        let candidates = candidates.unwrap_or_else(|| self.directory.ids(kind).iter().cloned().collect());
        let found: Vec<String> = candidates.into_iter().filter(|id| self.is_match(kind, id, filter)).collect();
        // A provider that sends everything again only looks for what has not changed.
        let equalities = filter.equalities();
        let names = ["id", "externalId", kind.name_attribute(), "emails", "employeeNumber"];
        if let [id] = found.as_slice()
            && equalities.iter().any(|(name, _)| names.contains(name))
        {
            self.directory.confirm(id);
            let members = equalities.iter().filter(|(name, _)| *name == "members");
            for member in members.filter_map(|(_, member)| member.as_str()) {
                if self.directory.membership(id, member).is_some() {
                    self.confirm_membership(id, member);
                }
            }
        }
        found
    }

    /// Ids among which all matches are; `None` if no index helps.
    pub(super) fn candidates(&self, kind: ResourceKind, filter: &Filter) -> Option<BTreeSet<String>> {
        filter.candidates(&|name: &str, value: &str| match name {
            "id" => Some(vec![value.to_owned()]),
            "members" => Some(self.directory.groups(value).map(str::to_owned).collect()),
            _ => Some(self.directory.find(kind, name, value)?.into_iter().map(str::to_owned).collect()),
        })
    }

    fn is_match(&self, kind: ResourceKind, id: &str, filter: &Filter) -> bool {
        let Some(resource) = self.directory.get(id).filter(|resource| resource.kind() == kind) else { return false };
        if !filter.reads("members") {
            return filter.matches(&resource.attributes);
        }
        let members: Vec<&str> = match filter.named_members() {
            Some(named) => named.into_iter().filter(|member| self.directory.membership(id, member).is_some()).collect(),
            None => self.directory.members(id).collect(),
        };
        let mut document = resource.attributes.clone();
        document["members"] = members.into_iter().map(|member| self.member(member)).collect();
        filter.matches(&document)
    }

    /// A member as filters see it.
    pub(super) fn member(&self, id: &str) -> Value {
        let kind = self.directory.get(id).map(|resource| resource.kind().name());
        json!({ "value": id, "$ref": self.location(id), "type": kind })
    }

    fn location(&self, id: &str) -> Option<String> {
        Some(format!("{}/{}/{id}", self.base_url, self.directory.get(id)?.kind().endpoint()))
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
    pub(super) fn answer(&self, id: &str, parameters: &Parameters) -> ScimResponse {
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
    pub(super) fn paths(&self, name: &str) -> Vec<&str> {
        let Some(value) = field(&self.0, name) else { return Vec::new() };
        let texts = elements(value).iter().filter_map(Value::as_str);
        texts
            .flat_map(|text| text.split(','))
            .filter(|path| !path.trim().is_empty())
            .take(MAX_SELECTED_ATTRIBUTES)
            .collect()
    }
}

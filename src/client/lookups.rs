//! The two lookups, and their results. A conditional result is no permission, so it is left out.

use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::LookupPermissionship;

use crate::query::query_options;
use crate::relationships::Relationship;
use crate::requests::{Object, Subject};
use crate::validity::Validity;

/// The query for the resources on which a subject has a permission. Its default consistency is that of a
/// [`Check`](crate::Check).
#[derive(Debug, Clone)]
pub struct ResourceLookup {
    pub(crate) request: wire::LookupResourcesRequest,
    pub(crate) contextual: Vec<Relationship>,
    pub(crate) validity: Validity,
}

impl ResourceLookup {
    /// Asks for the resources of `resource_type` on which `subject` has `permission`.
    #[must_use]
    pub fn new(resource_type: impl Into<String>, permission: impl Into<String>, subject: impl Into<Subject>) -> Self {
        let Subject(subject, validity) = subject.into();
        let request = wire::LookupResourcesRequest {
            resource_object_type: resource_type.into(),
            permission: permission.into(),
            subject: Some(subject),
            ..Default::default()
        };
        Self { request, contextual: Vec::new(), validity }
    }

    query_options!();

    /// Asks for one page of 1 to 1,000 results. `cursor` is [`Resources::next_page`] of the previous page, or `None` for the
    /// first page. All pages have the state of the first.
    #[must_use]
    pub fn page(mut self, size: u32, cursor: Option<String>) -> Self {
        self.request.optional_limit = size;
        self.request.optional_cursor = cursor.map(|token| wire::Cursor { token });
        self
    }
}

/// The result of a [`ResourceLookup`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resources {
    /// The ids of the resources, not sorted.
    pub ids: Vec<String>,
    /// The cursor of the next [page](ResourceLookup::page), if there may be one. Go by this, not by the number of ids.
    pub next_page: Option<String>,
}

impl Resources {
    pub(crate) fn new(lookup: &ResourceLookup, found: Vec<wire::LookupResourcesResponse>) -> Self {
        let is_full = u32::try_from(found.len()) == Ok(lookup.request.optional_limit);
        let cursor = found.last().filter(|_| is_full).and_then(|last| last.after_result_cursor.clone());
        let allowed = found.into_iter().filter(|it| it.permissionship() == LookupPermissionship::HasPermission);
        Self { ids: allowed.map(|it| it.resource_object_id).collect(), next_page: cursor.map(|it| it.token) }
    }
}

/// The query for the subjects that have a permission on a resource. Its default consistency is that of a
/// [`Check`](crate::Check).
#[derive(Debug, Clone)]
pub struct SubjectLookup {
    pub(crate) request: wire::LookupSubjectsRequest,
    pub(crate) contextual: Vec<Relationship>,
    pub(crate) validity: Validity,
}

impl SubjectLookup {
    /// Asks for the subjects of `subject_type` that have `permission` on `resource`.
    #[must_use]
    pub fn new(resource: &Object, permission: impl Into<String>, subject_type: impl Into<String>) -> Self {
        let request = wire::LookupSubjectsRequest {
            resource: Some(resource.0.clone()),
            permission: permission.into(),
            subject_object_type: subject_type.into(),
            ..Default::default()
        };
        Self { request, contextual: Vec::new(), validity: Validity::Valid }
    }

    query_options!();
}

/// The result of a [`SubjectLookup`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subjects {
    /// The ids of the subjects, not sorted. The wildcard `*` is never among them.
    pub ids: Vec<String>,
    /// If a wildcard gives the permission to all subjects of the type: the ids of those that are, or may be, excluded.
    pub everyone_except: Option<Vec<String>>,
}

impl Subjects {
    pub(crate) fn new(found: Vec<wire::LookupSubjectsResponse>) -> Self {
        let mut subjects = Self { ids: Vec::new(), everyone_except: None };
        for response in found {
            let allowed = response.subject.filter(|it| it.permissionship() == LookupPermissionship::HasPermission);
            let Some(subject) = allowed else { continue };
            if subject.subject_object_id == "*" {
                let excluded = response.excluded_subjects.into_iter().map(|it| it.subject_object_id);
                subjects.everyone_except.get_or_insert_default().extend(excluded);
            } else {
                subjects.ids.push(subject.subject_object_id);
            }
        }
        subjects
    }
}

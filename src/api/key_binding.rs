//! Keys that are bound to types and calls: which calls they can make at all.
//!
//! Invariant: a key that is bound to types is refused every call that is in neither table here, before its message is
//! read. So a new call is closed to such keys until it says how it obeys the binding.

use quorate_core::model::{Error, KeyBinding, SubjectRef};
use quorate_runtime::security::Scope;
use quorate_service::{CheckItem, ExpandedBody, ExpandedTree, Watch};
use tonic::Request;

use crate::history_metadata::takes_past;
use crate::methods::{CallInfo, Method};

/// Calls by service.
type Calls = &'static [(&'static str, &'static [&'static str])];

/// Calls that get the [`binding`] of their request, and hold the request and the answer to its types.
const OBEY_TYPES: Calls = &[
    (
        "authzed.api.v1.PermissionsService",
        &[
            "CheckPermission",
            "CheckBulkPermissions",
            "ExpandPermissionTree",
            "LookupResources",
            "LookupSubjects",
            "ReadRelationships",
            "ExportBulkRelationships",
            "WriteRelationships",
            "DeleteRelationships",
            "ImportBulkRelationships",
        ],
    ),
    ("authzed.api.v1.WatchService", &["Watch"]),
    (
        "authzed.api.v1.ExperimentalService",
        &["BulkExportRelationships", "BulkCheckPermission", "BulkImportRelationships"],
    ),
    (
        "openfga.v1.OpenFGAService",
        &[
            "Read",
            "Write",
            "Check",
            "BatchCheck",
            "Expand",
            "ListObjects",
            "StreamedListObjects",
            "ListUsers",
            "ReadChanges",
        ],
    ),
    ("quorate.v1.ConsistencyService", &["ContentChangeCheck"]),
    ("quorate.v1.HistoryService", &["ReadRelationshipLog"]),
    ("quorate.v1.SchemaShadowService", &["CheckUnderSchema"]),
    // The types are those of the subjects.
    ("quorate.v1.SuspensionService", &["Suspend", "Resume"]),
    // The first two by the limits of enforcement points, which have the types of the binding.
    ("quorate.v1.EdgeService", &["Follow", "DigestScope", "SetPointMode"]),
    (
        "quorate.v1.ConnectorService",
        &[
            "RegisterSource",
            "RemoveSource",
            "ListSources",
            "OpenSource",
            "ReleaseSource",
            "Ingest",
            "BeginReconcile",
            "Sweep",
            "ConfirmSweep",
            "ReadSourceRows",
            "RetryRows",
        ],
    ),
];

/// Calls that change nothing, and show no relationships and no objects: schemas, and the state of the cluster.
const WITHOUT_OBJECTS: Calls = &[
    (
        "authzed.api.v1.SchemaService",
        &["ReadSchema", "ReflectSchema", "DiffSchema", "ComputablePermissions", "DependentRelations"],
    ),
    (
        "authzed.api.v1.ExperimentalService",
        &[
            "ExperimentalReflectSchema",
            "ExperimentalComputablePermissions",
            "ExperimentalDependentRelations",
            "ExperimentalDiffSchema",
        ],
    ),
    ("openfga.v1.OpenFGAService", &["ReadAuthorizationModel", "ReadAuthorizationModels", "GetStore", "ListStores"]),
    ("quorate.v1.SchemaPlanService", &["ValidateFiles"]),
    ("quorate.v1.ConsistencyService", &["GetFloors"]),
    (
        "quorate.v1.SchemaVersionService",
        &["ListSchemaVersions", "ReadSchemaVersion", "DiffSchemaVersions", "GetRollout"],
    ),
    ("quorate.v1.EdgeService", &["ListPoints", "WaitEnforced"]),
    ("quorate.v1.StoreService", &["GetStore", "ListStores"]),
    ("quorate.v1.ClusterService", &["Status", "Overview"]),
    ("quorate.v1.ConnectorService", &["WaitForSource"]),
];

/// Whether a key that is bound to types can make this call.
pub(crate) fn admits_types(service: &str, name: &str) -> bool {
    OBEY_TYPES.iter().chain(WITHOUT_OBJECTS).any(|(of, names)| *of == service && names.contains(&name))
}

/// Refuses a call that a key with this binding cannot make, whatever its message is. `None` is a call that is not served.
pub(crate) fn admit(binding: &KeyBinding, method: Option<&Method>) -> Result<(), Error> {
    let (full_name, name) = method.map_or(("this call", "this call"), |method| (&method.full_name, method.name));
    binding.require_call(full_name)?;
    if method.is_some_and(|method| method.admits_types) { Ok(()) } else { binding.require_all_types(name) }
}

/// The binding of a request's key, in the scope of its call.
pub(crate) fn binding<T>(request: &Request<T>) -> KeyBinding {
    CallInfo::binding(request.extensions())
}

/// A call that keys can be bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServedCall {
    /// Such as `authzed.api.v1.PermissionsService/CheckPermission`.
    pub full_name: &'static str,
    /// The scope that it needs.
    pub scope: Scope,
    /// Whether a key that is bound to types can make it.
    pub admits_types: bool,
    /// Whether it can be about the past, and then needs [`Scope::Audit`] instead.
    pub takes_past: bool,
}

/// All calls that need a key, in order of their names.
#[must_use]
pub fn served_calls() -> Vec<ServedCall> {
    let describe = |method: &'static Method| ServedCall {
        full_name: &method.full_name,
        scope: Method::needed(Some(method)),
        admits_types: method.admits_types,
        takes_past: takes_past(method),
    };
    let mut calls: Vec<ServedCall> = Method::all().map(describe).collect();
    calls.sort_unstable_by_key(|call| call.full_name);
    calls
}

/// Refuses all of the checks if one is about another type.
pub(crate) fn require_checks(binding: &KeyBinding, checks: &[CheckItem]) -> Result<(), Error> {
    binding.require_all(checks.iter().map(|check| &check.resource.object_type))
}

/// Refuses a watch that names other types, or none.
pub(crate) fn require_watch(binding: &KeyBinding, watch: &Watch) -> Result<(), Error> {
    if watch.object_types.is_empty() && watch.filters.is_empty() {
        return binding.require_named(None);
    }
    binding.require_all(&watch.object_types)?;
    watch.filters.iter().try_for_each(|filter| binding.require_named(filter.resource_type.as_ref()))
}

/// Replaces each part of a tree that is about another type by the userset that it stands for, so the tree means the same.
/// The evaluator bounds the depth.
pub(crate) fn redact_tree(binding: &KeyBinding, tree: &mut ExpandedTree) {
    if !binding.covers(tree.object.object_type.as_str()) {
        let userset = SubjectRef { object: tree.object.clone(), relation: Some(tree.relation.clone()) };
        tree.body = ExpandedBody::Subjects(vec![userset]);
    }
    match &mut tree.body {
        ExpandedBody::Union(below) | ExpandedBody::Intersection(below) | ExpandedBody::Exclusion(below) => {
            below.iter_mut().for_each(|tree| redact_tree(binding, tree));
        }
        ExpandedBody::Subjects(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::TypeName;

    use super::*;

    #[test]
    fn the_tables_name_served_calls_and_every_other_call_is_refused() {
        let method = |service: &str, name: &str| Method::at(&format!("/{service}/{name}"));
        for (calls, may_change) in [(OBEY_TYPES, true), (WITHOUT_OBJECTS, false)] {
            for (service, name) in calls.iter().flat_map(|(of, names)| names.iter().map(move |name| (of, name))) {
                assert!(method(service, name).is_some_and(|it| may_change || !it.changes()), "{service}/{name}");
            }
        }
        let binding =
            KeyBinding::new("the key docs", "any", Some(vec![TypeName::new("document").expect("valid")]), None);
        for (service, name) in [
            ("authzed.api.v1.SchemaService", "WriteSchema"),
            ("authzed.api.v1.ExperimentalService", "ExperimentalCountRelationships"),
            ("openfga.v1.OpenFGAService", "ReadAssertions"),
            ("quorate.v1.BackupService", "CreateBackup"),
            ("quorate.v1.SchemaShadowService", "ListShadowDifferences"),
            ("quorate.v1.LaterService", "CheckPermission"),
        ] {
            let refused = admit(&binding, method(service, name)).expect_err(name);
            assert!(refused.message.contains("cannot be limited to types"), "{refused}");
            assert_eq!(admit(&KeyBinding::default(), method(service, name)), Ok(()));
        }
    }
}

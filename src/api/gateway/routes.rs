//! Maps the HTTP paths of the JSON gateway to gRPC methods: SpiceDB's own paths, and those of Quorate under `/quorate`.
//! Each call is a POST with the request as its body.

use http::uri::PathAndQuery;
use prost_reflect::MethodDescriptor;

use crate::methods;

/// The package of the calls of SpiceDB.
const AUTHZED: &str = "authzed.api.v1";
/// The package of Quorate's own calls.
const QUORATE: &str = "quorate.v1";

/// Path, service, method.
type Route = (&'static str, &'static str, &'static str);

/// Calls of [`QUORATE`], without those that only operators, edges and connectors make.
const OWN_ROUTES: &[Route] = &[
    ("/quorate/v1/cluster/status", "ClusterService", "Status"),
    ("/quorate/v1/cluster/overview", "ClusterService", "Overview"),
    ("/quorate/v1/contentchangecheck", "ConsistencyService", "ContentChangeCheck"),
    ("/quorate/v1/floors/get", "ConsistencyService", "GetFloors"),
    ("/quorate/v1/floors/set", "ConsistencyService", "SetFloors"),
    ("/quorate/v1/permissions/filter", "FilterService", "FilterResources"),
    ("/quorate/v1/objects/delete", "ObjectService", "DeleteObject"),
    ("/quorate/v1/relations/set", "RelationService", "SetRelation"),
    ("/quorate/v1/relations/move", "RelationService", "MoveRelation"),
    ("/quorate/v1/relationships/log", "HistoryService", "ReadRelationshipLog"),
    ("/quorate/v1/relationships/undo", "HistoryService", "UndoRelationships"),
    ("/quorate/v1/subjects/suspend", "SuspensionService", "Suspend"),
    ("/quorate/v1/subjects/resume", "SuspensionService", "Resume"),
    ("/quorate/v1/subjects/suspensions", "SuspensionService", "ListSuspensions"),
    ("/quorate/v1/points/list", "EdgeService", "ListPoints"),
    ("/quorate/v1/points/waitenforced", "EdgeService", "WaitEnforced"),
    ("/quorate/v1/validate", "SchemaPlanService", "ValidateFiles"),
    ("/quorate/v1/keys/create", "ClusterKeyService", "CreateKey"),
    ("/quorate/v1/keys/list", "ClusterKeyService", "ListKeys"),
    ("/quorate/v1/keys/remove", "ClusterKeyService", "RemoveKey"),
    ("/quorate/v1/stores/get", "StoreService", "GetStore"),
    ("/quorate/v1/stores/list", "StoreService", "ListStores"),
    ("/quorate/v1/stores/create", "StoreService", "CreateStore"),
    ("/quorate/v1/stores/delete", "StoreService", "DeleteStore"),
    ("/quorate/v1/relationships/deleted", "HistoryService", "ListDeletedRelationships"),
    ("/quorate/v1/schema/plan", "SchemaPlanService", "PlanSchema"),
    ("/quorate/v1/schema/replace", "SchemaVersionService", "ReplaceSchema"),
    ("/quorate/v1/schema/versions/list", "SchemaVersionService", "ListSchemaVersions"),
    ("/quorate/v1/schema/versions/read", "SchemaVersionService", "ReadSchemaVersion"),
    ("/quorate/v1/sources/list", "ConnectorService", "ListSources"),
    ("/quorate/v1/sources/rows", "ConnectorService", "ReadSourceRows"),
    ("/quorate/v1/sources/wait", "ConnectorService", "WaitForSource"),
];

/// Calls of [`AUTHZED`].
const ROUTES: [Route; 27] = [
    ("/v1/permissions/check", "PermissionsService", "CheckPermission"),
    ("/v1/permissions/checkbulk", "PermissionsService", "CheckBulkPermissions"),
    ("/v1/permissions/expand", "PermissionsService", "ExpandPermissionTree"),
    ("/v1/permissions/resources", "PermissionsService", "LookupResources"),
    ("/v1/permissions/subjects", "PermissionsService", "LookupSubjects"),
    ("/v1/relationships/read", "PermissionsService", "ReadRelationships"),
    ("/v1/relationships/write", "PermissionsService", "WriteRelationships"),
    ("/v1/relationships/delete", "PermissionsService", "DeleteRelationships"),
    ("/v1/relationships/importbulk", "PermissionsService", "ImportBulkRelationships"),
    ("/v1/relationships/exportbulk", "PermissionsService", "ExportBulkRelationships"),
    ("/v1/schema/read", "SchemaService", "ReadSchema"),
    ("/v1/schema/write", "SchemaService", "WriteSchema"),
    ("/v1/schema/reflectschema", "SchemaService", "ReflectSchema"),
    ("/v1/schema/diffschema", "SchemaService", "DiffSchema"),
    ("/v1/schema/permissions/computable", "SchemaService", "ComputablePermissions"),
    ("/v1/schema/permissions/dependent", "SchemaService", "DependentRelations"),
    ("/v1/watch", "WatchService", "Watch"),
    ("/v1/experimental/relationships/bulkimport", "ExperimentalService", "BulkImportRelationships"),
    ("/v1/experimental/relationships/bulkexport", "ExperimentalService", "BulkExportRelationships"),
    ("/v1/experimental/permissions/bulkcheckpermission", "ExperimentalService", "BulkCheckPermission"),
    ("/v1/experimental/reflectschema", "ExperimentalService", "ExperimentalReflectSchema"),
    ("/v1/experimental/diffschema", "ExperimentalService", "ExperimentalDiffSchema"),
    ("/v1/experimental/permissions/computable", "ExperimentalService", "ExperimentalComputablePermissions"),
    ("/v1/experimental/permissions/dependent", "ExperimentalService", "ExperimentalDependentRelations"),
    ("/v1/experimental/registerrelationshipcounter", "ExperimentalService", "ExperimentalRegisterRelationshipCounter"),
    ("/v1/experimental/countrelationships", "ExperimentalService", "ExperimentalCountRelationships"),
    (
        "/v1/experimental/unregisterrelationshipcounter",
        "ExperimentalService",
        "ExperimentalUnregisterRelationshipCounter",
    ),
];

/// One call that the JSON gateway passes on.
#[derive(Debug, Clone)]
pub(super) struct JsonCall {
    pub(super) path: &'static str,
    pub(super) grpc_path: PathAndQuery,
    /// The entry in the table of calls.
    pub(super) called: Option<&'static methods::Method>,
    pub(super) descriptor: MethodDescriptor,
}

impl JsonCall {
    /// The call `name` of a service, served at `path`.
    pub(super) fn new(path: &'static str, service: &str, name: &str) -> Self {
        let found = quorate_convert::descriptors()
            .get_service_by_name(service)
            .and_then(|all| all.methods().find(|m| m.name() == name));
        let grpc_path = format!("/{service}/{name}");
        Self {
            path,
            called: methods::Method::at(&grpc_path),
            grpc_path: grpc_path.parse().expect("names of calls are made of letters and dots"),
            descriptor: found.expect("the table names calls that the protocol has; a test holds it to that"),
        }
    }
}

/// All calls, in the order of the tables.
pub(super) fn methods() -> Vec<JsonCall> {
    let method =
        |(package, (path, service, name)): (&str, Route)| JsonCall::new(path, &format!("{package}.{service}"), name);
    let own = OWN_ROUTES.iter().map(|route| (QUORATE, *route));
    ROUTES.into_iter().map(|route| (AUTHZED, route)).chain(own).map(method).collect()
}

/// The gRPC path of the call at a path of the JSON gateway.
#[cfg(test)]
pub(crate) fn grpc_path(path: &str) -> Option<String> {
    methods().into_iter().find(|method| method.path == path).map(|method| method.grpc_path.to_string())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_call_of_the_protocols_has_one_path() {
        let paths: BTreeSet<&str> = ROUTES.iter().chain(OWN_ROUTES).map(|(path, _, _)| *path).collect();
        assert_eq!(paths.len(), ROUTES.len() + OWN_ROUTES.len(), "no path twice");
        let served: BTreeSet<String> = methods().into_iter().map(|m| m.descriptor.full_name().to_owned()).collect();
        let services = quorate_convert::descriptors().services().filter(|service| {
            service.parent_file().package_name() == AUTHZED || service.full_name() == "quorate.v1.ConsistencyService"
        });
        let looks = [
            "quorate.v1.ClusterService.Status",
            "quorate.v1.ClusterService.Overview",
            "quorate.v1.FilterService.FilterResources",
            "quorate.v1.ObjectService.DeleteObject",
            "quorate.v1.RelationService.SetRelation",
            "quorate.v1.RelationService.MoveRelation",
            "quorate.v1.HistoryService.ReadRelationshipLog",
            "quorate.v1.HistoryService.UndoRelationships",
            "quorate.v1.SuspensionService.Suspend",
            "quorate.v1.SuspensionService.Resume",
            "quorate.v1.SuspensionService.ListSuspensions",
            "quorate.v1.EdgeService.ListPoints",
            "quorate.v1.EdgeService.WaitEnforced",
            "quorate.v1.SchemaPlanService.ValidateFiles",
            "quorate.v1.ClusterKeyService.CreateKey",
            "quorate.v1.ClusterKeyService.ListKeys",
            "quorate.v1.ClusterKeyService.RemoveKey",
            "quorate.v1.StoreService.GetStore",
            "quorate.v1.StoreService.ListStores",
            "quorate.v1.StoreService.CreateStore",
            "quorate.v1.StoreService.DeleteStore",
            "quorate.v1.HistoryService.ListDeletedRelationships",
            "quorate.v1.SchemaPlanService.PlanSchema",
            "quorate.v1.SchemaVersionService.ReplaceSchema",
            "quorate.v1.SchemaVersionService.ListSchemaVersions",
            "quorate.v1.SchemaVersionService.ReadSchemaVersion",
            "quorate.v1.ConnectorService.ListSources",
            "quorate.v1.ConnectorService.ReadSourceRows",
            "quorate.v1.ConnectorService.WaitForSource",
        ];
        let looks = looks.map(str::to_owned);
        let all: BTreeSet<String> = services
            .flat_map(|s| s.methods().map(|m| m.full_name().to_owned()).collect::<Vec<_>>())
            .chain(looks)
            .collect();
        assert_eq!(served, all);
    }
}

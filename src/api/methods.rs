//! The table of served calls, with their static properties. A call is looked up once, when its request arrives, and the
//! result is attached to the request.

use std::sync::{Arc, LazyLock};

use foldhash::HashMap;
use http::{Extensions, Request};
use quorate_core::model::{KeyBinding, SourceName, StoreRef};
use quorate_runtime::security::{PointQuota, Scope, TokenIdentity};

use crate::key_binding;
use crate::quotas::StoreRates;

/// Calls by service, with the scope that each needs. Calls not named here need [`Scope::Admin`].
const TABLE: &[(&str, &[&str], Scope)] = &[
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
        ],
        Scope::Read,
    ),
    (
        "authzed.api.v1.PermissionsService",
        &["WriteRelationships", "DeleteRelationships", "ImportBulkRelationships"],
        Scope::Write,
    ),
    (
        "authzed.api.v1.SchemaService",
        &["ReadSchema", "ReflectSchema", "DiffSchema", "ComputablePermissions", "DependentRelations"],
        Scope::Read,
    ),
    ("authzed.api.v1.SchemaService", &["WriteSchema"], Scope::Schema),
    ("authzed.api.v1.WatchService", &["Watch"], Scope::Read),
    (
        "authzed.api.v1.ExperimentalService",
        &[
            "BulkExportRelationships",
            "BulkCheckPermission",
            "ExperimentalReflectSchema",
            "ExperimentalComputablePermissions",
            "ExperimentalDependentRelations",
            "ExperimentalDiffSchema",
            "ExperimentalCountRelationships",
        ],
        Scope::Read,
    ),
    ("authzed.api.v1.ExperimentalService", &["BulkImportRelationships"], Scope::Write),
    (
        "authzed.api.v1.ExperimentalService",
        &["ExperimentalRegisterRelationshipCounter", "ExperimentalUnregisterRelationshipCounter"],
        Scope::Schema,
    ),
    (
        OPENFGA,
        &[
            "Read",
            "Check",
            "BatchCheck",
            "Expand",
            "ListObjects",
            "StreamedListObjects",
            "ListUsers",
            "ReadChanges",
            "ReadAuthorizationModel",
            "ReadAuthorizationModels",
            "ReadAssertions",
            "GetStore",
            "ListStores",
        ],
        Scope::Read,
    ),
    (OPENFGA, &["Write"], Scope::Write),
    (OPENFGA, &["WriteAuthorizationModel", "WriteAssertions"], Scope::Schema),
    (OPENFGA, &["CreateStore", "UpdateStore", "DeleteStore"], Scope::Admin),
    ("quorate.v1.ConsistencyService", &["ContentChangeCheck", "GetFloors"], Scope::Read),
    ("quorate.v1.HistoryService", &["ReadRelationshipLog"], Scope::Read),
    ("quorate.v1.HistoryService", &["UndoRelationships"], Scope::Write),
    ("quorate.v1.SchemaPlanService", &["PlanSchema"], Scope::Schema),
    ("quorate.v1.SchemaPlanService", &["ValidateFiles"], Scope::Read),
    (
        "quorate.v1.SchemaVersionService",
        &["ListSchemaVersions", "ReadSchemaVersion", "DiffSchemaVersions", "GetRollout"],
        Scope::Read,
    ),
    ("quorate.v1.SchemaShadowService", &["StartShadow", "StopShadow", "ListShadowDifferences"], Scope::Schema),
    ("quorate.v1.SchemaShadowService", &["GetShadow", "CheckUnderSchema"], Scope::Read),
    (
        "quorate.v1.SchemaVersionService",
        &["KeepSchema", "ReleaseSchema", "RetireSchema", "StartRollout", "StepRollout", "FinishRollout", "StopRollout"],
        Scope::Schema,
    ),
    ("quorate.v1.ConsistencyService", &["SetFloors"], Scope::Admin),
    ("quorate.v1.EdgeService", &["Follow", "DigestScope"], Scope::Edge),
    ("quorate.v1.EdgeService", &["ListPoints", "WaitEnforced"], Scope::Read),
    ("quorate.v1.EdgeService", &["RemovePoint", "SetPointMode"], Scope::Admin),
    ("quorate.v1.SuspensionService", &["Suspend", "Resume", "ListSuspensions"], Scope::Suspend),
    (STORES, &["GetStore", "ListStores"], Scope::Read),
    (STORES, &["CreateStore", "DeleteStore"], Scope::Admin),
    (BACKUPS, &["CreateBackup"], Scope::Admin),
    (KEYS, &["ListKeyUse"], Scope::Read),
    ("quorate.v1.ClusterService", &["Status", "Overview"], Scope::Read),
    (CONNECTORS, &["ListSources", "WaitForSource"], Scope::Read),
    (CONNECTORS, &["RegisterSource", "RemoveSource"], Scope::Schema),
    (
        CONNECTORS,
        &[
            "OpenSource",
            "ReleaseSource",
            "Ingest",
            "BeginReconcile",
            "Sweep",
            "ConfirmSweep",
            "ReadSourceRows",
            "RetryRows",
        ],
        Scope::Connect,
    ),
    (
        "quorate.v1.ClusterService",
        &["Init", "Join", "TransferLeader", "Promote", "Demote", "Remove", "Upgrade", "SetHomeRegion", "Snapshot"],
        Scope::Admin,
    ),
];

/// Calls that change nothing, but need a key for more than reading: they help the authors of schemas, or show other
/// clients' requests, rows of their databases, or why somebody is suspended.
const READ_ONLY: [&str; 4] = ["PlanSchema", "ListShadowDifferences", "ReadSourceRows", "ListSuspensions"];

/// The service for operators.
const ADMINISTRATION: &str = "quorate.v1.ClusterService";
/// The service for sources of relationships.
const CONNECTORS: &str = "quorate.v1.ConnectorService";
/// The service for backups, which contain all stores.
const BACKUPS: &str = "quorate.v1.BackupService";
/// The service for keys, which belong to no store.
const KEYS: &str = "quorate.v1.KeyService";
/// The service for stores.
const STORES: &str = "quorate.v1.StoreService";
const OPENFGA: &str = "openfga.v1.OpenFGAService";

static METHODS: LazyLock<HashMap<String, Method>> = LazyLock::new(|| {
    let describe = |service: &'static str, name: &'static str, scope| {
        let full_name = format!("{service}/{name}");
        let admits_types = key_binding::admits_types(service, name);
        let kind = CallKind::of(name);
        let checks = Checks::of(name);
        (format!("/{full_name}"), Method { full_name, service, name, scope, kind, admits_types, checks })
    };
    let rows = TABLE.iter();
    rows.flat_map(|(service, names, scope)| names.iter().map(move |name| describe(service, name, *scope))).collect()
});

/// A served call.
#[derive(Debug)]
pub(crate) struct Method {
    /// `authzed.api.v1.PermissionsService/CheckPermission`.
    pub(crate) full_name: String,
    /// `authzed.api.v1.PermissionsService`.
    pub(crate) service: &'static str,
    /// The name within the service.
    pub(crate) name: &'static str,
    scope: Scope,
    /// The way in which the node handles the call.
    pub(crate) kind: CallKind,
    /// Whether a key that is bound to types can make the call.
    pub(crate) admits_types: bool,
    /// How many checks the call has; `None` if it is about something else.
    pub(crate) checks: Option<Checks>,
}

/// The number of checks in a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checks {
    /// One.
    One,
    /// A list.
    Many,
}

impl Checks {
    fn of(name: &str) -> Option<Self> {
        match name {
            "CheckPermission" | "ContentChangeCheck" | "Check" => Some(Self::One),
            "CheckBulkPermissions" | "BulkCheckPermission" | "BatchCheck" => Some(Self::Many),
            _ => None,
        }
    }
}

/// The way in which the node handles a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// No special handling.
    Plain,
    /// The call always runs on the evaluation threads, which has a cost. A single check mostly does not.
    Evaluated,
    /// The client sends a stream of messages.
    Import,
    /// The call stays open as long as the client wants.
    Watch,
    /// Like `Watch`, and the client may also send messages as slowly as it wants.
    Follow,
    /// The call reports progress, so its answer begins before the result is known.
    Reports,
}

impl CallKind {
    fn of(name: &str) -> Self {
        match name {
            "Watch" => Self::Watch,
            "Follow" => Self::Follow,
            "Join" => Self::Reports,
            "ImportBulkRelationships" | "BulkImportRelationships" => Self::Import,
            "CheckBulkPermissions"
            | "BulkCheckPermission"
            | "ExpandPermissionTree"
            | "LookupResources"
            | "LookupSubjects"
            | "BatchCheck"
            | "Expand"
            | "ListObjects"
            | "StreamedListObjects"
            | "ListUsers" => Self::Evaluated,
            _ => Self::Plain,
        }
    }
}

impl Method {
    /// The call at `path`, if it is served.
    pub(crate) fn at(path: &str) -> Option<&'static Self> {
        METHODS.get(path)
    }

    /// All served calls.
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        METHODS.values()
    }

    /// The scope that a key needs for a call.
    pub(crate) fn needed(method: Option<&Self>) -> Scope {
        method.map_or(Scope::Admin, |method| method.scope)
    }

    /// Whether the call is for operators, who must have access even to an overloaded node.
    pub(crate) fn is_administration(&self) -> bool {
        self.service == ADMINISTRATION
    }

    /// Whether a request may have contextual relationships.
    pub(crate) fn takes_relationships(&self) -> bool {
        const QUESTIONS: [&str; 6] = [
            "CheckPermission",
            "CheckBulkPermissions",
            "BulkCheckPermission",
            "ExpandPermissionTree",
            "LookupResources",
            "LookupSubjects",
        ];
        QUESTIONS.contains(&self.name)
    }

    /// Whether a request may name a schema version to use.
    pub(crate) fn takes_version(&self) -> bool {
        const JUDGED: [&str; 14] = [
            "CheckPermission",
            "CheckBulkPermissions",
            "BulkCheckPermission",
            "ContentChangeCheck",
            "ExpandPermissionTree",
            "LookupResources",
            "LookupSubjects",
            "WriteRelationships",
            "ReflectSchema",
            "ComputablePermissions",
            "DependentRelations",
            "ExperimentalReflectSchema",
            "ExperimentalComputablePermissions",
            "ExperimentalDependentRelations",
        ];
        JUDGED.contains(&self.name)
    }

    /// Whether the call is about one store, not about the whole cluster.
    pub(crate) fn is_of_one_store(&self) -> bool {
        const OF_ALL: [&str; 4] = ["ListStores", "CreateStore", "UpdateStore", "DeleteStore"];
        ![ADMINISTRATION, BACKUPS, KEYS].contains(&self.service) && !OF_ALL.contains(&self.name)
    }

    /// Whether the call changes something.
    pub(crate) fn changes(&self) -> bool {
        ![Scope::Read, Scope::Edge].contains(&self.scope) && !READ_ONLY.contains(&self.name)
    }

    /// Whether a failed call had no effect, unless its error says otherwise. A change to the cluster may have begun.
    pub(crate) fn is_plain(&self) -> bool {
        !self.is_administration()
    }
}

/// The data about a call that is attached to its request.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallInfo {
    /// The called method; `None` if it is not served.
    pub(crate) method: Option<&'static Method>,
    /// The name of the request's key, once it was checked.
    pub(crate) key: Option<Arc<str>>,
    /// Who holds the token, if the key is one.
    pub(crate) token: Option<Arc<TokenIdentity>>,
    /// The stores that this key may access; `None` for all of them.
    pub(crate) bound: Option<Arc<[StoreRef]>>,
    /// The sources that this key may access with calls for connectors; `None` for all of them.
    pub(crate) sources: Option<Arc<[SourceName]>>,
    /// The limits on enforcement points with this key.
    pub(crate) points: Option<Arc<PointQuota>>,
    /// The request rates of stores, if they are limited.
    pub(crate) rates: Option<Arc<StoreRates>>,
    /// The types and calls that this key is limited to.
    pub(crate) binding: KeyBinding,
}

impl CallInfo {
    /// The method that `request` calls, looked up on first use.
    pub(crate) fn method<B>(request: &mut Request<B>) -> Option<&'static Method> {
        if let Some(called) = request.extensions().get::<Self>() {
            return called.method;
        }
        let method = Method::at(request.uri().path());
        request.extensions_mut().insert(Self { method, ..Self::default() });
        method
    }

    /// The binding of the key of the request that has these extensions.
    pub(crate) fn binding(extensions: &Extensions) -> KeyBinding {
        extensions.get::<Self>().map(|called| called.binding.clone()).unwrap_or_default()
    }

    /// Attaches this data to a request.
    pub(crate) fn put_into(self, extensions: &mut Extensions) {
        match extensions.get_mut::<Self>() {
            Some(known) => *known = self,
            None => _ = extensions.insert(self),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost_reflect::DescriptorPool;

    use super::*;

    fn at(path: &str) -> Option<&'static Method> {
        Method::at(path)
    }

    fn needed(path: &str) -> Scope {
        Method::needed(at(path))
    }

    /// A new call must get a scope in the table.
    #[test]
    fn every_call_has_a_place() {
        let pool = DescriptorPool::decode(quorate_wire::FILE_DESCRIPTOR_SET).expect("the descriptors are usable");
        let mut served = BTreeSet::new();
        for service in pool.services() {
            if ["authzed.api.v1", "openfga.v1", "quorate.v1"].contains(&service.package_name()) {
                served
                    .extend(service.methods().map(|method| (service.full_name().to_owned(), method.name().to_owned())));
            }
        }
        let all = TABLE.iter().flat_map(|(of, methods, _)| methods.iter().map(|name| (*of).to_owned() + "/" + name));
        let named: Vec<String> = all.collect();
        let served: BTreeSet<String> = served.into_iter().map(|(service, method)| service + "/" + &method).collect();
        assert_eq!(named.iter().cloned().collect::<BTreeSet<_>>(), served);
        assert_eq!(named.len(), served.len(), "one is named twice: {named:?}");
        let all: Vec<&Method> = served.iter().map(|path| at(&format!("/{path}")).expect("it is described")).collect();
        assert!(all.iter().zip(&served).all(|(method, path)| method.full_name == *path));
        // The names with special handling must exist.
        let apart = |kind| all.iter().filter(|method| method.kind == kind).count();
        assert_eq!(
            [CallKind::Watch, CallKind::Follow, CallKind::Import, CallKind::Reports, CallKind::Evaluated].map(apart),
            [1, 1, 2, 1, 10]
        );
        assert!(all.iter().filter(|method| method.is_administration()).count() >= 8);
        // A key that is bound to a store cannot make calls about others.
        for method in &all {
            let is_of_all = [
                "ClusterService/",
                "BackupService/",
                "/CreateStore",
                "/ListStores",
                "/UpdateStore",
                "/DeleteStore",
                "KeyService/",
            ];
            let is_of_one = !is_of_all.iter().any(|part| method.full_name.contains(part));
            assert_eq!(method.is_of_one_store(), is_of_one, "{}", method.full_name);
        }
        assert_eq!(needed("/quorate.v1.ClusterService/Remove"), Scope::Admin);
        assert_eq!(needed("/authzed.api.v1.SchemaService/WriteSchema"), Scope::Schema);
        assert!(at("/quorate.v1.ClusterService/Remove").expect("there").changes());
        for reads in ["SchemaPlanService/PlanSchema", "ClusterService/Status", "ConsistencyService/GetFloors"] {
            assert!(!at(&format!("/quorate.v1.{reads}")).expect("there").changes(), "{reads}");
        }
        for odd in ["", "/", "no/such", "/authzed.api.v1.SchemaService/", "/authzed.api.v1.SchemaService/ReadSchema/x"]
        {
            assert!(at(odd).is_none() && needed(odd) == Scope::Admin, "{odd}");
        }
    }

    /// Checks the names of calls, so that no mistake in the table gives a read key more rights.
    #[test]
    fn a_key_to_read_changes_nothing_and_one_to_write_writes_relationships_only() {
        let all = || TABLE.iter().flat_map(|(of, methods, _)| methods.iter().map(|name| (*of, *name)));
        let path = |(of, name): (&str, &str)| format!("/{of}/{name}");
        let calls = |wanted: Scope| all().filter(move |call| needed(&path(*call)) == wanted);
        const READS: [&str; 14] = [
            "Check",
            "Lookup",
            "Read",
            "Export",
            "Expand",
            "Reflect",
            "Diff",
            "Computable",
            "Dependent",
            "Count",
            "Get",
            "List",
            "Watch",
            "Wait",
        ];
        for (of, name) in calls(Scope::Read) {
            let begins = ["Experimental", "Bulk", "Batch", "Streamed"];
            let plain = begins.iter().fold(name, |name, begin| name.trim_start_matches(begin));
            let reads = READS.iter().any(|verb| plain.starts_with(verb));
            let tells = ["Status", "Overview", "ContentChangeCheck", "ValidateFiles"].contains(&name);
            assert!(reads || tells, "{of}/{name}");
        }
        for (of, name) in calls(Scope::Write) {
            let writes = (of.starts_with("authzed.") && name.ends_with("Relationships"))
                || name == "UndoRelationships"
                || (of, name) == (OPENFGA, "Write");
            assert!(writes, "{of}/{name}");
        }
        for (of, name) in calls(Scope::Schema) {
            let changes = ["Schema", "Counter", "Shadow", "Rollout", "AuthorizationModel", "Assertions", "Source"]
                .iter()
                .any(|end| name.ends_with(end));
            assert!(changes || READ_ONLY.contains(&name), "{of}/{name}");
        }
        for call in all() {
            let method = at(&path(call)).expect("it is described");
            let looks = [Scope::Read, Scope::Edge].contains(&needed(&path(call))) || READ_ONLY.contains(&call.1);
            assert_eq!(method.changes(), !looks, "{call:?}");
            // Except in the service for operators, a failed call has begun nothing.
            assert_eq!(method.is_plain(), call.0 != "quorate.v1.ClusterService", "{call:?}");
        }
    }

    #[test]
    fn a_call_is_looked_up_once_and_keeps_what_is_known_of_it() {
        let mut request = Request::new(());
        *request.uri_mut() = "/authzed.api.v1.WatchService/Watch".parse().expect("a path");
        assert_eq!(CallInfo::method(&mut request).map(|method| method.kind), Some(CallKind::Watch));
        *request.uri_mut() = "/no/such".parse().expect("a path");
        let method = CallInfo::method(&mut request);
        assert_eq!(method.map(|method| method.name), Some("Watch"), "it is not looked up again");
        let called = CallInfo { method, key: Some("billing".into()), ..CallInfo::default() };
        called.put_into(request.extensions_mut());
        let known = request.extensions().get::<CallInfo>().expect("it goes along");
        assert_eq!((known.method.map(|method| method.name), known.key.as_deref()), (Some("Watch"), Some("billing")));
    }
}

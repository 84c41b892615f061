//! Tests the table of gRPC methods against the protobuf definitions, and against rules that no row may break.

use std::collections::BTreeSet;

use super::*;

const OPENFGA: &str = "openfga.v1.OpenFGAService";
const READ_ONLY: &[&str] = &[
    "ListKeys",
    "ReportCopy",
    "ExportStore",
    "Report",
    "ReadLog",
    "ListBackups",
    "ReportBackup",
    "ReadTrail",
    "PlanSchema",
    "ListShadowDifferences",
    "ReadSourceRows",
    "ListSuspensions",
];

fn at(path: &str) -> Option<&'static Method> {
    Method::at(path)
}

fn needed(path: &str) -> Scope {
    Method::needed(at(path))
}

#[test]
fn checks_writes_and_lists_of_every_protocol_count_in_the_latencies_of_the_last_hour() {
    let names = |group| {
        let names = Method::all().filter(|method| method.latency_group() == Some(group)).map(|method| method.name);
        names.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        [LatencyGroup::Checks, LatencyGroup::Writes, LatencyGroup::Lists].map(names),
        [
            "BatchCheck BulkCheckPermission Check CheckBulkPermissions CheckPermission ContentChangeCheck",
            "DeleteObject DeleteRelationships SetRelation Write WriteRelationships",
            "ListObjects ListUsers LookupResources LookupSubjects StreamedListObjects",
        ]
    );
}

#[test]
fn a_closed_cluster_serves_no_read_but_those_of_schemas_and_settings() {
    let names = |wanted: fn(&Method) -> bool| {
        let names = Method::all().filter(|method| wanted(method)).map(|method| method.name);
        names.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        names(|method| matches!(method.scope, Scope::Read | Scope::Edge) && !method.is_query()),
        "ComputablePermissions DependentRelations DiffSchema DiffSchemaVersions ExperimentalComputablePermissions \
         ExperimentalDependentRelations ExperimentalDiffSchema ExperimentalReflectSchema GetFloors GetRollout GetStore \
         ListJobs ListKeyUse ListPoints ListSchemaVersions ListSources ListStores Overview ReadAuthorizationModel \
         ReadAuthorizationModels ReadSchema ReadSchemaVersion ReflectSchema Status ValidateFiles WaitEnforced WaitForJob \
         WaitForSource"
    );
    assert_eq!(names(|method| method.decides() && !method.is_query()), "");
    assert_eq!(
        names(|method| method.is_query() && method.feeds_copy()),
        "DigestScope Follow ReadChanges Watch WatchStore"
    );
}

/// A new call must get a row in the table.
#[test]
fn every_served_call_has_one_row_in_the_table() {
    let pool = quorate_convert::descriptors();
    let mut served = BTreeSet::new();
    for service in pool.services() {
        if ["authzed.api.v1", "openfga.v1", "quorate.v1"].contains(&service.package_name()) {
            served.extend(service.methods().map(|method| (service.full_name().to_owned(), method.name().to_owned())));
        }
    }
    let all = TABLE.iter().flat_map(|(of, rows)| rows.iter().map(|row| (*of).to_owned() + "/" + row.0));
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
        [2, 1, 2, 1, 11]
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
            "/FillStore",
            "/CompleteStore",
            "/SetStoreLimit",
            "/SetStoreReadOnly",
            "/SetStoreState",
            "/ExportStore",
            "/ImportStore",
            "KeyService/",
            "/ReadTrail",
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
    for odd in ["", "/", "no/such", "/authzed.api.v1.SchemaService/", "/authzed.api.v1.SchemaService/ReadSchema/x"] {
        assert!(at(odd).is_none() && needed(odd) == Scope::Admin, "{odd}");
    }
}

/// Checks the names of calls, so that no mistake in the table gives a read key more rights.
#[test]
fn a_key_to_read_changes_nothing_and_one_to_write_writes_relationships_only() {
    let all = || TABLE.iter().flat_map(|(of, rows)| rows.iter().map(|row| (*of, row.0)));
    let path = |(of, name): (&str, &str)| format!("/{of}/{name}");
    let calls = |wanted: Scope| all().filter(move |call| needed(&path(*call)) == wanted);
    const READS: [&str; 15] = [
        "Check",
        "Lookup",
        "Filter",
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
            || ["UndoRelationships", "SetRelation", "MoveRelation", "DeleteObject"].contains(&name)
            || of == "quorate.v1.JobService"
            || (of, name) == (OPENFGA, "Write");
        assert!(writes, "{of}/{name}");
    }
    for (of, name) in calls(Scope::Schema) {
        let changes = ["Schema", "Counter", "Shadow", "Rollout", "AuthorizationModel", "Assertions", "Source", "Copy"]
            .iter()
            .any(|end| name.ends_with(end));
        assert!(changes || READ_ONLY.contains(&name), "{of}/{name}");
    }
    for call in all() {
        let method = at(&path(call)).expect("it is described");
        let looks = [Scope::Read, Scope::Edge].contains(&needed(&path(call))) || READ_ONLY.contains(&call.1);
        assert_eq!(method.changes(), !looks, "{call:?}");
        // Except in the service for operators, a failed call has begun nothing.
        assert_eq!(method.fails_without_effect(), call.0 != "quorate.v1.ClusterService", "{call:?}");
    }
}

#[test]
fn only_calls_that_change_nothing_are_about_the_past_or_open_to_all_types() {
    for method in Method::all() {
        let must_not_change = method.takes_past() || method.type_rule == TypeRule::NoObjects;
        assert!(!(must_not_change && method.changes()), "{}", method.full_name);
        assert!(!method.takes_past() || method.scope == Scope::Read, "{}", method.full_name);
    }
}

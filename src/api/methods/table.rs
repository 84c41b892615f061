//! The table of served gRPC methods: one row for each, with all that the middleware must know about the call, such as
//! the *scope* (`read`, `write`, `admin`, …) that an API key needs for it.
//!
//! Invariant: a call without a row is refused, and a row has no default for its scope, its stores or its types. So a new
//! call is closed until its row says who may make it. Likewise it refuses the metadata that its row does not list, wherever
//! that could matter: see `headers/names.rs`.

use quorate_runtime::security::Scope::{self, Admin, Backup, Connect, Edge, Read, Schema, Suspend, Write};

use self::CallKind::{Evaluated, Follow, Import, Reports, Watch};
use self::Extent::{Cluster, Store};
use self::Property::{
    AlsoReads, AlsoWrites, AnyExporter, AnyState, AnyWriter, Await, Compiles, Contextual, CopiesSuspensions,
    DecidesNothing, Evaluates, Exports, Idempotency, Kind, Lookup, ManyChecks, MayShorten, NewId, NoSchema, NoSnapshot,
    OneCheck, Page, Past, ReadOnly, Relations, Repeatable, Short, TupleWrite, Unlogged, Unsampled, Version, WriteTimes,
};
use self::TypeRule::{AllTypes, NoObjects, Obeys};

/// The name of a call within its service, the scope that it needs, and the rest.
pub(super) type Row = (&'static str, Scope, Extent, TypeRule, &'static [Property]);

/// What a call is about. Keys that are bound to stores cannot make calls about the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Store,
    Cluster,
}

/// How a call treats a key that is bound to types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TypeRule {
    /// The handler gets the binding, and limits the request and the answer to its types.
    Obeys,
    /// The call changes nothing, and shows no relationships and no objects: only schemas, or the state of the cluster.
    NoObjects,
    /// The call concerns all types, so such a key is refused before the message is read.
    AllTypes,
}

/// What only some calls have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Property {
    /// The node handles the call in a special way.
    Kind(CallKind),
    /// The call is one check, for the audit log.
    OneCheck,
    /// The call is a list of checks, for the audit log.
    ManyChecks,
    /// The call lists resources or subjects, for the latencies in the console.
    Lookup,
    /// The call writes or deletes relationships in one request, for the latencies in the console.
    TupleWrite,
    /// Most such calls need little work, so they take the short path: see `direct_routes.rs`.
    Short,
    /// The handler checks each relation that the write changes. Other writes refuse a key that is bound to relations.
    Relations,
    /// The call reads a page of relationships.
    Page,
    /// A request may have contextual relationships.
    Contextual,
    /// A request has the text of a schema, which takes far more memory once it is compiled.
    Compiles,
    /// A request may name a schema version to use.
    Version,
    /// A request may be about the past.
    Past,
    /// The answer to the write can wait for enforcement points and nodes.
    Await,
    /// No decision depends on what the write changes, so there is nothing to wait for.
    DecidesNothing,
    /// With an idempotency key, the write takes effect once.
    Idempotency,
    /// The write accepts an idempotency key without remembering it. That is sound only if a late repetition can neither
    /// bring access back nor delete newer data. A call that sets a value, or that deletes by name, is not repeatable.
    Repeatable,
    /// A request with an idempotency key may ask to shorten suspensions.
    MayShorten,
    /// A request may choose the id of what it creates.
    NewId,
    /// A request may say when its relationships were written.
    WriteTimes,
    /// The answer depends neither on the schema nor on the relationships of the store.
    NoSchema,
    /// The call lists changes, and cannot begin with all relationships.
    NoSnapshot,
    /// The call changes nothing, but needs a key for more than reading: it helps the authors of schemas, or shows other
    /// clients' requests, rows of their databases, or why somebody is suspended.
    ReadOnly,
    /// The answer of a write shows relationships, so the key needs the scope `read` too.
    AlsoReads,
    /// The call writes relationships and schemas, so the key needs the scopes `write` and `schema` too.
    AlsoWrites,
    /// The call carries suspensions too, if the key has the scope `suspend`.
    CopiesSuspensions,
    /// The call tells what `quorate-await` tells about a write, so any key that can await a write may make it.
    AnyWriter,
    /// The call returns a whole state, or its changes, from which a client can make a copy.
    Exports,
    /// The call tells which states must not be copied, so any key that can make a call with `Exports` may make it.
    AnyExporter,
    /// The call is about settings or history, so it may read a sealed store.
    AnyState,
    /// The call evaluates permissions, although its kind and its limits are not those of a check.
    Evaluates,
    /// The audit log counts the call as a change, but the call writes nothing to the Raft log.
    Unlogged,
    /// The call shows all relationships, their changes or their past, so the audit log has a line for each one.
    Unsampled,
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

pub(super) const ADMINISTRATION: &str = "quorate.v1.ClusterService";

#[rustfmt::skip]
pub(super) const TABLE: &[(&str, &[Row])] = &[
    ("authzed.api.v1.PermissionsService", &[
        ("CheckPermission", Read, Store, Obeys, &[OneCheck, Contextual, Version, Past, Short]),
        ("CheckBulkPermissions", Read, Store, Obeys, &[ManyChecks, Kind(Evaluated), Contextual, Version, Past]),
        ("ExpandPermissionTree", Read, Store, Obeys, &[Kind(Evaluated), Contextual, Version, Past]),
        ("LookupResources", Read, Store, Obeys, &[Lookup, Kind(Evaluated), Contextual, Version, Past, Short]),
        ("LookupSubjects", Read, Store, Obeys, &[Lookup, Kind(Evaluated), Contextual, Version, Past, Short]),
        ("ReadRelationships", Read, Store, Obeys, &[Page, Past]),
        ("ExportBulkRelationships", Read, Store, Obeys, &[Exports, Past, Unsampled]),
        ("WriteRelationships", Write, Store, Obeys, &[Relations, TupleWrite, Version, Await, Idempotency, Short]),
        ("DeleteRelationships", Write, Store, Obeys, &[Relations, TupleWrite, Await, Idempotency]),
        ("ImportBulkRelationships", Write, Store, Obeys, &[Relations, Kind(Import), Await]),
    ]),
    ("authzed.api.v1.SchemaService", &[
        ("ReadSchema", Read, Store, NoObjects, &[Past]),
        ("ReflectSchema", Read, Store, NoObjects, &[Version, Past]),
        ("DiffSchema", Read, Store, NoObjects, &[Past, Compiles]),
        ("ComputablePermissions", Read, Store, NoObjects, &[Version, Past]),
        ("DependentRelations", Read, Store, NoObjects, &[Version, Past]),
        ("WriteSchema", Schema, Store, AllTypes, &[Await, Idempotency, Compiles]),
    ]),
    ("authzed.api.v1.WatchService", &[
        ("Watch", Read, Store, Obeys, &[Kind(Watch), Exports, Unsampled]),
    ]),
    ("authzed.api.v1.ExperimentalService", &[
        ("BulkExportRelationships", Read, Store, Obeys, &[Exports, Past, Unsampled]),
        ("BulkCheckPermission", Read, Store, Obeys, &[ManyChecks, Kind(Evaluated), Contextual, Version, Past]),
        ("ExperimentalReflectSchema", Read, Store, NoObjects, &[Version, Past]),
        ("ExperimentalComputablePermissions", Read, Store, NoObjects, &[Version, Past]),
        ("ExperimentalDependentRelations", Read, Store, NoObjects, &[Version, Past]),
        ("ExperimentalDiffSchema", Read, Store, NoObjects, &[Past, Compiles]),
        ("ExperimentalCountRelationships", Read, Store, AllTypes, &[]),
        ("BulkImportRelationships", Write, Store, Obeys, &[Relations, Kind(Import), Await]),
        ("ExperimentalRegisterRelationshipCounter", Schema, Store, AllTypes, &[DecidesNothing, Idempotency]),
        ("ExperimentalUnregisterRelationshipCounter", Schema, Store, AllTypes, &[DecidesNothing, Idempotency]),
    ]),
    ("openfga.v1.OpenFGAService", &[
        ("Read", Read, Store, Obeys, &[Page]),
        ("Check", Read, Store, Obeys, &[OneCheck, Short]),
        ("BatchCheck", Read, Store, Obeys, &[ManyChecks, Kind(Evaluated)]),
        ("Expand", Read, Store, Obeys, &[Kind(Evaluated)]),
        ("ListObjects", Read, Store, Obeys, &[Lookup, Kind(Evaluated), Short]),
        ("StreamedListObjects", Read, Store, Obeys, &[Lookup, Kind(Evaluated)]),
        ("ListUsers", Read, Store, Obeys, &[Lookup, Kind(Evaluated), Short]),
        ("ReadChanges", Read, Store, Obeys, &[Exports, Unsampled, NoSnapshot]),
        ("ReadAuthorizationModel", Read, Store, NoObjects, &[]),
        ("ReadAuthorizationModels", Read, Store, NoObjects, &[]),
        ("ReadAssertions", Read, Store, AllTypes, &[]),
        ("GetStore", Read, Store, NoObjects, &[NoSchema, AnyState]),
        ("ListStores", Read, Cluster, NoObjects, &[]),
        ("Write", Write, Store, Obeys, &[Relations, TupleWrite, Await, Idempotency, WriteTimes, Short]),
        ("WriteAuthorizationModel", Schema, Store, AllTypes, &[Await, Idempotency, NewId]),
        ("WriteAssertions", Schema, Store, AllTypes, &[DecidesNothing]),
        ("CreateStore", Admin, Cluster, AllTypes, &[DecidesNothing, NewId]),
        ("UpdateStore", Admin, Cluster, AllTypes, &[]),
        ("DeleteStore", Admin, Cluster, AllTypes, &[]),
    ]),
    ("quorate.v1.ConsistencyService", &[
        ("ContentChangeCheck", Read, Store, Obeys, &[OneCheck, Version]),
        ("GetFloors", Read, Store, NoObjects, &[AnyState]),
        ("SetFloors", Admin, Store, AllTypes, &[Await]),
    ]),
    ("quorate.v1.FilterService", &[
        ("FilterResources", Read, Store, Obeys, &[Kind(Evaluated), Contextual, Version, Past]),
    ]),
    ("quorate.v1.ObjectService", &[
        // The object can be a subject of any resource type.
        ("DeleteObject", Write, Store, AllTypes, &[TupleWrite, Await, Idempotency]),
    ]),
    ("quorate.v1.RelationService", &[
        ("SetRelation", Write, Store, Obeys, &[Relations, TupleWrite, Await, Idempotency]),
        // A step moves only what is in the source at that moment, and changes no permission.
        ("MoveRelation", Write, Store, AllTypes, &[AlsoReads, DecidesNothing, Repeatable]),
    ]),
    ("quorate.v1.JobService", &[
        // A late repetition begins an empty job, or has an old sequence number. `WaitEnforced` takes a published job's zookie.
        ("BeginJob", Write, Store, Obeys, &[Relations, DecidesNothing, Repeatable]),
        ("StageChanges", Write, Store, Obeys, &[Relations, Repeatable]),
        ("AbandonJob", Write, Store, Obeys, &[Relations, DecidesNothing, Repeatable]),
        ("WaitForJob", Read, Store, NoObjects, &[AnyWriter, AnyState]),
        ("ListJobs", Read, Store, NoObjects, &[AnyExporter, AnyState]),
    ]),
    ("quorate.v1.HistoryService", &[
        ("ReadRelationshipLog", Read, Store, Obeys, &[Past, Unsampled, AnyState]),
        ("ListDeletedRelationships", Read, Store, Obeys, &[Past, Unsampled, AnyState]),
        ("UndoRelationships", Write, Store, AllTypes, &[AlsoReads, Await, Idempotency]),
        ("ReadTrail", Admin, Cluster, AllTypes, &[ReadOnly, Unsampled]),
    ]),
    ("quorate.v1.SchemaPlanService", &[
        ("PlanSchema", Schema, Store, AllTypes, &[ReadOnly, Compiles]),
        ("ValidateFiles", Read, Store, NoObjects, &[NoSchema, AnyState, Compiles]),
    ]),
    ("quorate.v1.SchemaVersionService", &[
        ("ListSchemaVersions", Read, Store, NoObjects, &[AnyState]),
        ("ReadSchemaVersion", Read, Store, NoObjects, &[AnyState]),
        ("DiffSchemaVersions", Read, Store, NoObjects, &[]),
        ("GetRollout", Read, Store, NoObjects, &[AnyState]),
        ("ReplaceSchema", Schema, Store, AllTypes, &[Await, Idempotency, Compiles]),
        ("KeepSchema", Schema, Store, AllTypes, &[DecidesNothing, Idempotency, Compiles]),
        ("ReleaseSchema", Schema, Store, AllTypes, &[Await]),
        ("RetireSchema", Schema, Store, AllTypes, &[Await]),
        ("StartRollout", Schema, Store, AllTypes, &[Await]),
        ("StepRollout", Schema, Store, AllTypes, &[Await]),
        ("FinishRollout", Schema, Store, AllTypes, &[Await]),
        ("StopRollout", Schema, Store, AllTypes, &[Await]),
    ]),
    ("quorate.v1.SchemaShadowService", &[
        ("StartShadow", Schema, Store, AllTypes, &[DecidesNothing]),
        ("StopShadow", Schema, Store, AllTypes, &[DecidesNothing]),
        ("ListShadowDifferences", Schema, Store, AllTypes, &[ReadOnly]),
        ("GetShadow", Read, Store, AllTypes, &[]),
        ("CheckUnderSchema", Read, Store, Obeys, &[Evaluates, Past]),
    ]),
    ("quorate.v1.EdgeService", &[
        // These two by the limits of enforcement points, which have the types of the binding.
        ("Follow", Edge, Store, Obeys, &[Kind(Follow), Unsampled]),
        ("DigestScope", Edge, Store, Obeys, &[]),
        ("ListPoints", Read, Store, NoObjects, &[AnyState]),
        ("WaitEnforced", Read, Store, NoObjects, &[AnyWriter]),
        ("RemovePoint", Admin, Store, AllTypes, &[DecidesNothing, AnyState]),
        ("SetPointMode", Admin, Store, Obeys, &[Await]),
    ]),
    ("quorate.v1.SuspensionService", &[
        // The types are those of the subjects.
        ("Suspend", Suspend, Store, Obeys, &[Await, Idempotency, MayShorten, AnyState]),
        ("Resume", Suspend, Store, Obeys, &[Await, Idempotency, AnyState]),
        ("ListSuspensions", Suspend, Store, AllTypes, &[ReadOnly, AnyState]),
    ]),
    ("quorate.v1.StoreService", &[
        ("GetStore", Read, Store, NoObjects, &[NoSchema, AnyState]),
        ("ListStores", Read, Cluster, NoObjects, &[]),
        ("CreateStore", Admin, Cluster, AllTypes, &[DecidesNothing, Repeatable, NewId]),
        ("DeleteStore", Admin, Cluster, AllTypes, &[]),
        ("FillStore", Admin, Cluster, AllTypes, &[AlsoWrites, DecidesNothing]),
        ("CompleteStore", Admin, Cluster, AllTypes, &[]),
        ("SetStoreLimit", Admin, Cluster, AllTypes, &[DecidesNothing]),
        ("SetStoreReadOnly", Admin, Cluster, AllTypes, &[DecidesNothing]),
        ("SetStoreState", Admin, Cluster, AllTypes, &[Await]),
        ("ExportStore", Admin, Cluster, AllTypes, &[ReadOnly, Unsampled]),
        ("ImportStore", Admin, Cluster, AllTypes, &[AlsoWrites, DecidesNothing]),
        ("WatchStore", Read, Store, AllTypes, &[Kind(Watch), Unsampled, NoSnapshot, CopiesSuspensions]),
        ("WriteCopy", Schema, Store, AllTypes, &[AlsoWrites, CopiesSuspensions]),
        // A sign of life, several times a second: it changes nothing that an auditor asks about.
        ("ReportCopy", Schema, Store, AllTypes, &[AlsoWrites, ReadOnly]),
    ]),
    ("quorate.v1.BackupService", &[
        ("CreateBackup", Backup, Cluster, AllTypes, &[Unlogged]),
        ("ReadLog", Backup, Cluster, AllTypes, &[ReadOnly, Unsampled]),
        ("ListBackups", Backup, Cluster, AllTypes, &[ReadOnly]),
        // A sign of life, every few seconds: it changes nothing that an auditor asks about.
        ("ReportBackup", Backup, Cluster, AllTypes, &[ReadOnly]),
        ("ForgetBackup", Backup, Cluster, AllTypes, &[DecidesNothing]),
    ]),
    ("quorate.v1.ClusterKeyService", &[
        ("CreateKey", Admin, Cluster, AllTypes, &[DecidesNothing, Idempotency]),
        ("ListKeys", Admin, Cluster, AllTypes, &[ReadOnly, Unsampled]),
        // A removal always waits for the nodes, and no edge knows the key.
        ("RemoveKey", Admin, Cluster, AllTypes, &[DecidesNothing, Idempotency]),
    ]),
    ("quorate.v1.KeyService", &[
        ("ListKeyUse", Read, Cluster, AllTypes, &[]),
    ]),
    (ADMINISTRATION, &[
        ("Status", Read, Cluster, NoObjects, &[]),
        ("Overview", Read, Cluster, NoObjects, &[]),
        ("Init", Admin, Cluster, AllTypes, &[]),
        ("Join", Admin, Cluster, AllTypes, &[Kind(Reports)]),
        ("TransferLeader", Admin, Cluster, AllTypes, &[]),
        ("Promote", Admin, Cluster, AllTypes, &[]),
        ("Demote", Admin, Cluster, AllTypes, &[]),
        ("Remove", Admin, Cluster, AllTypes, &[]),
        ("Unfence", Admin, Cluster, AllTypes, &[]),
        ("Upgrade", Admin, Cluster, AllTypes, &[]),
        ("Open", Admin, Cluster, AllTypes, &[]),
        ("SetHomeRegion", Admin, Cluster, AllTypes, &[]),
        ("SetLocalReads", Admin, Cluster, AllTypes, &[]),
        ("ConfirmTime", Admin, Cluster, AllTypes, &[]),
        ("RepairTime", Admin, Cluster, AllTypes, &[]),
        ("Snapshot", Admin, Cluster, AllTypes, &[]),
        ("Compact", Admin, Cluster, AllTypes, &[]),
        ("Report", Admin, Cluster, AllTypes, &[ReadOnly]),
    ]),
    ("quorate.v1.ConnectorService", &[
        ("ListSources", Read, Store, Obeys, &[AnyState]),
        ("WaitForSource", Read, Store, NoObjects, &[]),
        ("RegisterSource", Schema, Store, Obeys, &[DecidesNothing]),
        ("RemoveSource", Schema, Store, Obeys, &[AnyState]),
        ("SetMaxSilence", Admin, Store, Obeys, &[]),
        ("OpenSource", Connect, Store, Obeys, &[DecidesNothing]),
        ("ReleaseSource", Connect, Store, Obeys, &[DecidesNothing]),
        ("Ingest", Connect, Store, Obeys, &[]),
        ("BeginReconcile", Connect, Store, Obeys, &[DecidesNothing]),
        ("Sweep", Connect, Store, Obeys, &[]),
        ("ConfirmSweep", Connect, Store, Obeys, &[]),
        ("ReadSourceRows", Connect, Store, Obeys, &[ReadOnly]),
        ("RetryRows", Connect, Store, Obeys, &[]),
    ]),
];

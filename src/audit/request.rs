//! The field `what` of an audit log line: a summary of the request, as servers write it and as the audit search reads
//! it.
//!
//! The JSON has no tag, so a reader takes the first variant whose fields are there, and ignores further fields. A
//! variant must therefore stand before those whose fields it includes. Names of fields never change.

use quorate_core::engine::{ResourceQuery, SubjectQuery};
use quorate_core::model::{SubjectRelationFilter, TupleFilter};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::summary::{ListSize, TruncatedList, is_default};

/// What a call asks for. Queries and relationships are written as `document:plan#viewer@user:tom`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum RequestSummary {
    /// One check, with those values of its `context` that may appear.
    Check {
        check: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        context: Option<Value>,
        #[serde(skip_serializing_if = "Option::is_none")]
        brought: Option<ContextualRelationships>,
        #[serde(flatten)]
        gateway: Option<Box<GatewayRequest>>,
    },
    /// A bulk check.
    Checks {
        checks: Vec<String>,
        #[serde(flatten)]
        size: ListSize,
        #[serde(skip_serializing_if = "Option::is_none")]
        brought: Option<ContextualRelationships>,
    },
    /// A request of a gateway that stands for no query.
    Gateway(GatewayRequest),
    Lookup {
        #[serde(flatten)]
        query: Lookup,
        #[serde(skip_serializing_if = "Option::is_none")]
        brought: Option<ContextualRelationships>,
    },
    /// A write or an import. Each of its `relationships` begins with `create`, `touch` or `delete`.
    Write {
        /// The relation whose other subjects the write deletes.
        #[serde(skip_serializing_if = "Option::is_none")]
        set_relation: Option<FilterSummary>,
        relationships: Vec<String>,
        #[serde(flatten)]
        size: ListSize,
        #[serde(default, skip_serializing_if = "is_default")]
        preconditions: usize,
        #[serde(skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<String>,
    },
    Delete {
        delete: FilterSummary,
        #[serde(default, skip_serializing_if = "is_default")]
        limit: usize,
        #[serde(default, skip_serializing_if = "is_default")]
        preconditions: usize,
        #[serde(skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<String>,
    },
    /// The deletion of an object, with all its relationships.
    DeleteObject {
        delete_object: String,
        #[serde(default)]
        dry_run: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<String>,
    },
    /// One page of a move of relationships to other relations.
    MoveRelation {
        move_relation: FilterSummary,
        to: Vec<String>,
        #[serde(default)]
        dry_run: bool,
    },
    Read {
        read: FilterSummary,
    },
    Export {
        export: ExportScope,
    },
    /// An undo of the write with this zookie. The answer lists what it changes.
    Undo {
        undo: String,
        #[serde(default)]
        dry_run: bool,
    },
    /// A suspension, or, without `terms`, its end.
    Suspension {
        subjects: Vec<String>,
        #[serde(flatten)]
        size: ListSize,
        #[serde(default)]
        all_stores: bool,
        origin: Option<String>,
        #[serde(flatten)]
        terms: Option<SuspensionSummary>,
    },
    /// A call about a source, with the `rows` that it changed. Further lines of the call have only `rows`.
    Source {
        source: String,
        #[serde(flatten)]
        request: Option<SourceRequest>,
        #[serde(flatten)]
        rows: Option<ChangedRows>,
    },
    /// A call that names no relationships and no subjects.
    Admin(AdminRequest),
    /// The last line of a change that has more parts than it may have lines.
    PartsLeftOut {
        left_out: String,
    },
    /// Stands for the request in a line that was too long.
    LeftOut(String),
}

/// The relationships that came with a query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ContextualRelationships {
    pub relationships: Vec<String>,
    #[serde(flatten)]
    pub size: ListSize,
}

/// The request of a gateway's client, `why` it was not allowed, and the `mode` if the gateway ignores the answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatewayRequest {
    pub request: HttpRequest,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
}

impl GatewayRequest {
    /// The `mode` of a request that passes whatever the answer is.
    pub const SHADOW: &str = "shadow";
}

/// A request to an application, without its query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HttpRequest {
    pub method: String,
    pub host: Option<String>,
    pub path: String,
}

/// A query whose answer is a list or a tree. It lacks the ids that it asks for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Lookup {
    Resources { lookup_resources: String },
    Subjects { lookup_subjects: String },
    Expand { expand: String },
}

/// The parts of a filter that are set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FilterSummary {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_id_prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relation: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<SubjectFilterSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    traits: Option<TraitFilterSummary>,
}

/// The parts of a filter of subjects that are set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SubjectFilterSummary {
    pub subject_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject_id: Option<String>,
    #[serde(default)]
    relation: SubjectRelationFilter,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct TraitFilterSummary {
    #[serde(skip_serializing_if = "Option::is_none")]
    caveat: Option<String>,
    expires: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ExportScope {
    Everything,
    #[serde(untagged)]
    Filter(Box<FilterSummary>),
}

/// Why subjects are suspended, and `until` when.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SuspensionSummary {
    pub reason: String,
    pub until: Option<String>,
}

/// What a call does with a source. A confirmation of a sweep has no fields of its own.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum SourceRequest {
    Register {
        relations: Vec<String>,
    },
    Remove {
        keep_relationships: bool,
    },
    Open {
        holder: String,
        take_over: bool,
    },
    /// A release, or the beginning of a reconcile.
    Session {
        holder: String,
    },
    Ingest {
        rows: usize,
    },
    Sweep {
        share: u32,
        confirmed: bool,
    },
    Retry {
        table: String,
    },
    MaxSilence {
        max_silence_ms: u64,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        clear: bool,
    },
}

/// The rows of a source that `changed` relationships, or why they are `left_out`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ChangedRows {
    Listed { changed: Vec<ChangedRow> },
    LeftOut { left_out: String },
}

/// The updates that a row caused. `table` and `key` are `None` for relationships that no row gave.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ChangedRow {
    pub table: Option<String>,
    pub key: Option<String>,
    pub relationships: Vec<String>,
}

/// A change of a schema, of a store, or of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum AdminRequest {
    Schema {
        schema: SchemaDigest,
        #[serde(skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<String>,
    },
    /// A call about a version of the schema; a rollout begins with a `share` of the requests.
    SchemaVersion {
        schema_version: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        share: Option<String>,
    },
    Shadow {
        shadow: String,
        share: String,
    },
    RolloutShare {
        share: String,
    },
    /// Without a `filter`, the counter is unregistered.
    Counter {
        counter: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        filter: Option<Box<FilterSummary>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<String>,
    },
    /// The new set of all floors of the store.
    Floors {
        floors: Vec<String>,
        #[serde(flatten)]
        size: ListSize,
    },
    /// The number of `assertions` that are written for a model of OpenFGA.
    Assertions {
        model: String,
        assertions: usize,
    },
    CreateStore {
        name: String,
        language: String,
    },
    CompleteStore {
        store: String,
        new_name: String,
    },
    FillStore {
        store: String,
        record_bytes: usize,
    },
    StoreLimit {
        store: String,
        #[serde(deserialize_with = "Option::deserialize")]
        relationship_limit: Option<u64>,
    },
    StoreReadOnly {
        store: String,
        #[serde(deserialize_with = "Option::deserialize")]
        only_writer: Option<String>,
    },
    StoreState {
        store: String,
        store_state: String,
    },
    /// The creation of a cluster key with these `scopes`, or its removal.
    ApiKey {
        api_key: String,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        scopes: Vec<String>,
    },
    ForgetBackup {
        place: String,
    },
    DeleteStore {
        store: String,
    },
    PointMode {
        r#type: String,
        mode: String,
    },
    RemovePoint {
        point: String,
    },
    Join {
        peers: Vec<String>,
        #[serde(flatten)]
        size: ListSize,
        learner: bool,
    },
    /// A promotion, a demotion or a removal.
    Member {
        node_id: u64,
    },
    Upgrade {
        feature_level: u32,
    },
    // `deserialize_with` makes a field required although it may be null. Otherwise every object would be one of these.
    TransferLeader {
        #[serde(deserialize_with = "Option::deserialize")]
        to: Option<u64>,
    },
    HomeRegion {
        #[serde(deserialize_with = "Option::deserialize")]
        home_region: Option<String>,
    },
    LocalReads {
        local_reads: Vec<String>,
    },
    RepairTime {
        dry_run: bool,
    },
}

/// A schema, by the digest and the size of its text.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SchemaDigest {
    pub blake3: String,
    pub bytes: usize,
}

impl RequestSummary {
    pub fn check(check: String) -> Self {
        Self::Check { check, context: None, brought: None, gateway: None }
    }

    /// A bulk check of these queries.
    pub fn checks(queries: &TruncatedList) -> Self {
        Self::Checks { checks: queries.shown().to_vec(), size: queries.size(), brought: None }
    }

    /// A write of these updates, without conditions.
    pub fn write(updates: &TruncatedList) -> Self {
        let relationships = updates.shown().to_vec();
        Self::Write { set_relation: None, relationships, size: updates.size(), preconditions: 0, idempotency_key: None }
    }

    /// What stands for the parts of a change beyond the last line that it may have.
    pub fn parts_left_out() -> Self {
        Self::PartsLeftOut { left_out: "the call changed more than its lines can hold".to_owned() }
    }

    pub fn source(source: &str, request: impl Into<Option<SourceRequest>>) -> Self {
        Self::Source { source: source.to_owned(), request: request.into(), rows: None }
    }

    /// The contextual relationships, if the request is a query that has some.
    pub(crate) fn contextual(&self) -> Option<&ContextualRelationships> {
        match self {
            Self::Check { brought, .. } | Self::Checks { brought, .. } | Self::Lookup { brought, .. } => {
                brought.as_ref()
            }
            _ => None,
        }
    }

    /// Adds contextual relationships to a query.
    pub fn with_contextual(mut self, relationships: &TruncatedList) -> Self {
        if let Self::Check { brought, .. } | Self::Checks { brought, .. } | Self::Lookup { brought, .. } = &mut self {
            *brought = ContextualRelationships::from_list(relationships);
        }
        self
    }

    /// The request of a gateway's client, if a gateway asks.
    pub fn gateway(&self) -> Option<&GatewayRequest> {
        match self {
            Self::Check { gateway, .. } => gateway.as_deref(),
            Self::Gateway(gateway) => Some(gateway),
            _ => None,
        }
    }
}

impl ContextualRelationships {
    /// `None` for an empty list.
    pub(crate) fn from_list(list: &TruncatedList) -> Option<Self> {
        (list.size().count > 0).then(|| Self { relationships: list.shown().to_vec(), size: list.size() })
    }
}

impl From<AdminRequest> for RequestSummary {
    fn from(request: AdminRequest) -> Self {
        Self::Admin(request)
    }
}

impl From<Lookup> for RequestSummary {
    fn from(query: Lookup) -> Self {
        Self::Lookup { query, brought: None }
    }
}

impl From<&TupleFilter> for FilterSummary {
    fn from(filter: &TupleFilter) -> Self {
        let TupleFilter { resource_type, resource_id, resource_id_prefix, relation, subject, traits } = filter;
        Self {
            resource_type: resource_type.as_ref().map(|name| name.as_str().to_owned()),
            resource_id: resource_id.as_ref().map(|id| id.as_str().to_owned()),
            resource_id_prefix: resource_id_prefix.clone(),
            relation: relation.as_ref().map(|name| name.as_str().to_owned()),
            subject: subject.as_ref().map(|subject| SubjectFilterSummary {
                subject_type: subject.subject_type.as_str().to_owned(),
                subject_id: subject.subject_id.as_ref().map(|id| id.as_str().to_owned()),
                relation: subject.relation.clone(),
            }),
            traits: traits
                .as_ref()
                .map(|traits| TraitFilterSummary { caveat: traits.caveat.clone(), expires: traits.expires }),
        }
    }
}

pub fn resource_lookup(query: &ResourceQuery) -> RequestSummary {
    let ResourceQuery { resource_type, permission, subject } = query;
    Lookup::Resources { lookup_resources: format!("{resource_type}#{permission}@{subject}") }.into()
}

pub fn subject_lookup(query: &SubjectQuery) -> RequestSummary {
    let SubjectQuery { resource, permission, subject_type, subject_relation } = query;
    let relation = subject_relation.as_ref().map(|relation| format!("#{relation}")).unwrap_or_default();
    Lookup::Subjects { lookup_subjects: format!("{resource}#{permission}@{subject_type}{relation}") }.into()
}

//! The rules for the fields of each request and of the parts of a model, in the order in which OpenFGA's servers check
//! them. Rules that need a model or the store are checked later.

use std::collections::BTreeMap;

use prost_types::Timestamp;
use quorate_core::model::TimestampMs;
use quorate_runtime::clock::wall_clock;
use quorate_wire::openfga::v1::condition_param_type_ref::TypeName;
use quorate_wire::openfga::v1::relation_reference::RelationOrWildcard;
use quorate_wire::openfga::v1::userset::Userset as Definition;
use quorate_wire::openfga::v1::{
    Assertion, AssertionTupleKey, BatchCheckItem, BatchCheckRequest, CheckRequest, CheckRequestTupleKey, Condition,
    ConditionMetadata, ConditionParamTypeRef, ConsistencyPreference, ContextualTupleKeys, CreateStoreRequest,
    DeleteStoreRequest, Difference, ExpandRequest, ExpandRequestTupleKey, GetStoreRequest, ListObjectsRequest,
    ListStoresRequest, ListUsersRequest, Metadata, Object, ObjectRelation, ReadAssertionsRequest,
    ReadAuthorizationModelRequest, ReadAuthorizationModelsRequest, ReadChangesRequest, ReadRequest,
    ReadRequestTupleKey, RelationMetadata, RelationReference, RelationshipCondition, SourceInfo,
    StreamedListObjectsRequest, TupleKey, TupleKeyWithoutCondition, TupleToUserset, TypeDefinition, UserTypeFilter,
    Userset, Usersets, WriteAssertionsRequest, WriteAuthorizationModelRequest, WriteRequest, WriteRequestDeletes,
    WriteRequestWrites,
};

use super::validation::{FieldValidator, Pattern, Validate, well_formed};

const CONTEXTUAL_TUPLES: usize = 100;
/// The limit is lower than in other requests.
const CONTEXTUAL_TUPLES_OF_ASSERTION: usize = 20;
const ASSERTIONS: usize = 100;
const USER_BYTES: usize = 512;

well_formed! {
    CreateStoreRequest(it, fields) { fields.text("Name", &it.name, Pattern::StoreName) }

    GetStoreRequest(it, fields) { fields.text("StoreId", &it.store_id, Pattern::Id) }

    DeleteStoreRequest(it, fields) { fields.text("StoreId", &it.store_id, Pattern::Id) }

    ListStoresRequest(it, fields) {
        fields.page(it.page_size);
        fields.token(&it.continuation_token);
        fields.optional("Name", &it.name, Pattern::StoreName)
    }

    ReadAuthorizationModelRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.text("Id", &it.id, Pattern::Id)
    }

    ReadAuthorizationModelsRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.page(it.page_size);
        fields.token(&it.continuation_token)
    }

    WriteAuthorizationModelRequest(it, fields) {
        const VERSIONS: [&str; 3] = ["1.0", "1.1", "1.2"];
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.at_least("TypeDefinitions", it.type_definitions.len(), 1);
        fields.each("TypeDefinitions", &it.type_definitions);
        let is_known = VERSIONS.contains(&it.schema_version.as_str());
        fields.rule("SchemaVersion", is_known, "value must be in list [1.0 1.1 1.2]");
        conditions(fields, &it.conditions)
    }

    WriteAssertionsRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.text("AuthorizationModelId", &it.authorization_model_id, Pattern::Id);
        fields.at_most("Assertions", it.assertions.len(), ASSERTIONS);
        fields.each("Assertions", &it.assertions)
    }

    Assertion(it, fields) {
        fields.required("TupleKey", it.tuple_key.as_ref());
        fields.at_most("ContextualTuples", it.contextual_tuples.len(), CONTEXTUAL_TUPLES_OF_ASSERTION);
        fields.each("ContextualTuples", &it.contextual_tuples)
    }

    AssertionTupleKey(it, fields) {
        fields.text("Object", &it.object, Pattern::Object);
        fields.text("Relation", &it.relation, Pattern::Relation);
        fields.text("User", &it.user, Pattern::User)
    }

    ReadAssertionsRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.text("AuthorizationModelId", &it.authorization_model_id, Pattern::Id)
    }

    WriteRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.inner("Writes", it.writes.as_ref());
        fields.inner("Deletes", it.deletes.as_ref());
        fields.optional("AuthorizationModelId", &it.authorization_model_id, Pattern::Id)
    }

    WriteRequestWrites | WriteRequestDeletes(it, fields) {
        fields.at_least("TupleKeys", it.tuple_keys.len(), 1);
        fields.each("TupleKeys", &it.tuple_keys)
    }

    TupleKey(it, fields) {
        fields.bytes("User", &it.user, USER_BYTES);
        fields.optional("Relation", &it.relation, Pattern::Relation);
        fields.optional("Object", &it.object, Pattern::Object);
        fields.inner("Condition", it.condition.as_ref())
    }

    TupleKeyWithoutCondition(it, fields) {
        fields.bytes("User", &it.user, USER_BYTES);
        fields.optional("Relation", &it.relation, Pattern::Relation);
        fields.optional("Object", &it.object, Pattern::Object)
    }

    RelationshipCondition(it, fields) { fields.text("Name", &it.name, Pattern::Condition) }

    ContextualTupleKeys(it, fields) {
        fields.at_most("TupleKeys", it.tuple_keys.len(), CONTEXTUAL_TUPLES);
        fields.each("TupleKeys", &it.tuple_keys)
    }

    ReadRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.inner("TupleKey", it.tuple_key.as_ref());
        fields.page(it.page_size);
        fields.token(&it.continuation_token);
        fields.known::<ConsistencyPreference>("Consistency", it.consistency)
    }

    ReadRequestTupleKey(it, fields) {
        if !it.user.is_empty() {
            fields.bytes("User", &it.user, USER_BYTES);
            fields.text("User", &it.user, Pattern::TypedUser);
        }
        fields.optional("Relation", &it.relation, Pattern::Relation);
        fields.optional("Object", &it.object, Pattern::Object)
    }

    ReadChangesRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.optional("Type", &it.r#type, Pattern::TypeOfChanges);
        // The message differs from that of other requests, and so does the code.
        let is_page = it.page_size.is_none_or(|size| size > 0);
        fields.rule("PageSize", is_page, "value must be greater than or equal to 1");
        fields.page(it.page_size.filter(|size| *size > 0));
        fields.token(&it.continuation_token);
        let is_past = it.start_time.as_ref().is_none_or(is_past);
        fields.rule("StartTime", is_past, "value must be less than now")
    }

    CheckRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.required("TupleKey", it.tuple_key.as_ref());
        fields.inner("ContextualTuples", it.contextual_tuples.as_ref());
        fields.optional("AuthorizationModelId", &it.authorization_model_id, Pattern::Id);
        fields.known::<ConsistencyPreference>("Consistency", it.consistency)
    }

    CheckRequestTupleKey(it, fields) {
        fields.text("User", &it.user, Pattern::User);
        fields.text("Relation", &it.relation, Pattern::Relation);
        fields.text("Object", &it.object, Pattern::Object)
    }

    BatchCheckRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.at_least("Checks", it.checks.len(), 1);
        fields.each("Checks", &it.checks);
        fields.optional("AuthorizationModelId", &it.authorization_model_id, Pattern::Id);
        fields.known::<ConsistencyPreference>("Consistency", it.consistency)
    }

    BatchCheckItem(it, fields) {
        fields.required("TupleKey", it.tuple_key.as_ref());
        fields.inner("ContextualTuples", it.contextual_tuples.as_ref());
        fields.text("CorrelationId", &it.correlation_id, Pattern::CorrelationId)
    }

    ExpandRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.required("TupleKey", it.tuple_key.as_ref());
        fields.optional("AuthorizationModelId", &it.authorization_model_id, Pattern::Id);
        fields.known::<ConsistencyPreference>("Consistency", it.consistency);
        fields.inner("ContextualTuples", it.contextual_tuples.as_ref())
    }

    ExpandRequestTupleKey(it, fields) {
        fields.optional("Relation", &it.relation, Pattern::Relation);
        fields.optional("Object", &it.object, Pattern::Object)
    }

    ListObjectsRequest | StreamedListObjectsRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.optional("AuthorizationModelId", &it.authorization_model_id, Pattern::Id);
        fields.text("Type", &it.r#type, Pattern::Type);
        fields.text("Relation", &it.relation, Pattern::Relation);
        fields.bytes_between("User", &it.user, 1, USER_BYTES);
        fields.inner("ContextualTuples", it.contextual_tuples.as_ref());
        fields.known::<ConsistencyPreference>("Consistency", it.consistency)
    }

    ListUsersRequest(it, fields) {
        fields.text("StoreId", &it.store_id, Pattern::Id);
        fields.optional("AuthorizationModelId", &it.authorization_model_id, Pattern::Id);
        fields.required("Object", it.object.as_ref());
        fields.text("Relation", &it.relation, Pattern::Relation);
        fields.exactly("UserFilters", it.user_filters.len(), 1);
        fields.each("UserFilters", &it.user_filters);
        fields.at_most("ContextualTuples", it.contextual_tuples.len(), CONTEXTUAL_TUPLES);
        fields.each("ContextualTuples", &it.contextual_tuples);
        fields.known::<ConsistencyPreference>("Consistency", it.consistency)
    }

    Object(it, fields) {
        fields.text("Type", &it.r#type, Pattern::Type);
        fields.text("Id", &it.id, Pattern::ObjectId)
    }

    UserTypeFilter(it, fields) {
        fields.text("Type", &it.r#type, Pattern::Type);
        fields.optional("Relation", &it.relation, Pattern::Relation)
    }
}

fn is_past(time: &Timestamp) -> bool {
    let TimestampMs(now) = wall_clock();
    let seconds = i64::try_from(now / 1_000).unwrap_or(i64::MAX);
    time.seconds < seconds || time.seconds == seconds && i64::from(time.nanos) < (now % 1_000) as i64 * 1_000_000
}

// The parts of an authorization model. The schema compiler checks the consistency of the model.

const CONDITIONS: usize = 25;
const PARAMETERS: usize = 25;
const GENERIC_TYPES: usize = 5;
const EXPRESSION_BYTES: usize = 512;
const OBJECT_BYTES: usize = 256;
const RELATION_BYTES: usize = 50;

/// Validates each value of a map, and its name.
fn map<M: Validate, V: Validate>(
    fields: &FieldValidator<M>,
    field: &str,
    all: &BTreeMap<String, V>,
    names: Option<Pattern>,
) {
    for (name, value) in all {
        let entry = format!("{field}[{name}]");
        if let Some(pattern) = names {
            fields.text(&entry, name, pattern);
        }
        fields.inner(&entry, Some(value));
    }
}

fn conditions<M: Validate>(fields: &FieldValidator<M>, all: &BTreeMap<String, Condition>) {
    fields.pairs("Conditions", all.len(), CONDITIONS);
    map(fields, "Conditions", all, Some(Pattern::Relation));
}

well_formed! {
    TypeDefinition(it, fields) {
        fields.text("Type", &it.r#type, Pattern::Type);
        map(fields, "Relations", &it.relations, Some(Pattern::Relation));
        fields.inner("Metadata", it.metadata.as_ref())
    }

    Metadata(it, fields) {
        map(fields, "Relations", &it.relations, None);
        fields.optional("Module", &it.module, Pattern::Relation);
        fields.inner("SourceInfo", it.source_info.as_ref())
    }

    RelationMetadata(it, fields) {
        fields.each("DirectlyRelatedUserTypes", &it.directly_related_user_types);
        fields.optional("Module", &it.module, Pattern::Relation);
        fields.inner("SourceInfo", it.source_info.as_ref())
    }

    SourceInfo(it, fields) { fields.optional("File", &it.file, Pattern::File) }

    RelationReference(it, fields) {
        fields.text("Type", &it.r#type, Pattern::Type);
        fields.optional("Condition", &it.condition, Pattern::Relation);
        match &it.relation_or_wildcard {
            Some(RelationOrWildcard::Relation(relation)) => fields.optional("Relation", relation, Pattern::Relation),
            Some(RelationOrWildcard::Wildcard(_)) | None => {}
        }
    }

    Userset(it, fields) {
        match &it.userset {
            None | Some(Definition::This(_)) => {}
            Some(Definition::ComputedUserset(inner)) => fields.inner("ComputedUserset", Some(inner)),
            Some(Definition::TupleToUserset(inner)) => fields.inner("TupleToUserset", Some(inner)),
            Some(Definition::Union(inner)) => fields.inner("Union", Some(inner)),
            Some(Definition::Intersection(inner)) => fields.inner("Intersection", Some(inner)),
            Some(Definition::Difference(inner)) => fields.inner("Difference", Some(inner.as_ref())),
        }
    }

    Usersets(it, fields) { fields.each("Child", &it.child) }

    Difference(it, fields) {
        fields.required("Base", it.base.as_deref());
        fields.required("Subtract", it.subtract.as_deref())
    }

    ObjectRelation(it, fields) {
        fields.bytes("Object", &it.object, OBJECT_BYTES);
        fields.bytes("Relation", &it.relation, RELATION_BYTES)
    }

    TupleToUserset(it, fields) {
        fields.required("Tupleset", it.tupleset.as_ref());
        fields.required("ComputedUserset", it.computed_userset.as_ref())
    }

    Condition(it, fields) {
        fields.text("Name", &it.name, Pattern::Relation);
        fields.bytes("Expression", &it.expression, EXPRESSION_BYTES);
        fields.pairs("Parameters", it.parameters.len(), PARAMETERS);
        map(fields, "Parameters", &it.parameters, Some(Pattern::Relation));
        fields.inner("Metadata", it.metadata.as_ref())
    }

    ConditionMetadata(it, fields) {
        fields.optional("Module", &it.module, Pattern::Relation);
        fields.inner("SourceInfo", it.source_info.as_ref())
    }

    ConditionParamTypeRef(it, fields) {
        fields.known::<TypeName>("TypeName", it.type_name);
        fields.at_most("GenericTypes", it.generic_types.len(), GENERIC_TYPES);
        fields.each("GenericTypes", &it.generic_types)
    }
}

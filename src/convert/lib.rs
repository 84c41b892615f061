//! Converts between the messages of the protocols and the types of the product: relationships, contexts of caveats,
//! explanations of checks, errors and zookies. Nodes and edges both use it, so that they answer the same.

mod addition;
mod checks;
mod descriptors;
mod enforcement_point;
mod errors;
mod explanations;
mod filters;
mod freshness;
mod json;
mod lookups;
mod reflection;
mod relationship_count;
mod relationships;
mod request_headers;
mod revision_metadata;
mod staleness;
mod status_size;
mod suspensions;
mod zookie;
mod zookie_list;

pub use addition::AdditionWindow;
pub use checks::{from_decision, from_missing, to_check_item, to_check_items, to_decision, to_request_context};
pub use descriptors::{descriptors, message_json};
pub use enforcement_point::{
    RelationshipDigest, from_questions, require_supported_point, to_predecessor, to_questions,
};
pub use errors::{stated_effect, to_rpc_status, to_status};
pub use explanations::{
    ExplanationForm, ExplanationOutline, ExplanationRecipient, Note, from_explanation, typed_explanation,
};
pub use filters::to_column_storage;
pub use freshness::{Consistency, RequiredFreshness, from_consistency, has_own_names, to_consistency};
pub use json::{from_context, from_json_text, to_context, to_json_text};
pub use lookups::{
    encode_batch, encode_found_resource, encode_found_subject, is_of_known_objects, to_resource_query,
    to_subject_query, with_known_objects,
};
pub use reflection::{from_caveat, from_definition, from_planned, from_schema_change};
pub use relationship_count::require_announced_relationships;
pub use relationships::{
    from_object, from_subject, from_timestamp, from_tuple, to_permission, to_resource, to_stored_tuple, to_subject,
    to_timestamp, to_tuple,
};
pub use request_headers::{bearer, metadata_value, named_store, to_metadata};
pub use revision_metadata::{add_history_hash, history_hash, record_field, revision_metadata, text_field};
pub use staleness::StalenessBound;
pub use status_size::bound_status;
pub use suspensions::{from_suspension_update, to_suspension_update};
pub use zookie::{ZedToken, Zookie, ZookieError, is_of_spicedb};
pub use zookie_list::ZookieList;

//! Lookups: from messages to questions, and from results to messages.

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{ExcludedSubject, FoundSubject, ResourceQuestion, SubjectQuestion};
use quorate_core::model::{Decision, Error, Language, ObjectId, RelationName, TypeName};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::LookupPermissionship;
use quorate_wire::authzed::v1::lookup_subjects_request::WildcardOption;
use tonic::Response;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::checks::{from_missing, to_request_context};
use crate::relationships::{required, to_permission, to_resource, to_subject};

/// The question of a lookup of resources in a store of this language.
pub fn to_resource_question(
    language: Language,
    request: &wire::LookupResourcesRequest,
) -> Result<(ResourceQuestion, CaveatContext), Error> {
    let question = ResourceQuestion {
        resource_type: TypeName::of(language, required("resource_object_type", &request.resource_object_type)?)?,
        permission: to_permission(language, &request.permission)?,
        subject: to_subject(language, request.subject.clone())?,
    };
    Ok((question, to_request_context(request.context.as_ref())?))
}

/// The question of a lookup of subjects, and whether wildcards are wanted among them.
pub fn to_subject_question(
    language: Language,
    request: &wire::LookupSubjectsRequest,
) -> Result<(SubjectQuestion, CaveatContext, bool), Error> {
    let subject_relation = Some(request.optional_subject_relation.as_str()).filter(|name| !name.is_empty());
    let question = SubjectQuestion {
        resource: to_resource(language, request.resource.clone())?,
        permission: to_permission(language, &request.permission)?,
        subject_type: TypeName::of(language, required("subject_object_type", &request.subject_object_type)?)?,
        subject_relation: subject_relation.map(|name| RelationName::of(language, name)).transpose()?,
    };
    let wildcards = request.wildcard_option() != WildcardOption::ExcludeWildcards;
    Ok((question, to_request_context(request.context.as_ref())?, wildcards))
}

/// One message of the answer to a lookup of resources. `zookie` is the token, which all messages share.
pub fn from_found_resource(
    zookie: &str,
    id: &ObjectId,
    decision: &Decision,
    cursor: Option<String>,
) -> wire::LookupResourcesResponse {
    wire::LookupResourcesResponse {
        looked_up_at: Some(wire::ZedToken { token: zookie.to_owned() }),
        resource_object_id: id.as_str().to_owned(),
        permissionship: to_permissionship(decision).into(),
        partial_caveat_info: from_missing(decision),
        after_result_cursor: cursor.map(|token| wire::Cursor { token }),
    }
}

/// One message of the answer to a lookup of subjects, the fields of earlier versions included. `zookie` is the token,
/// which all messages share.
#[allow(deprecated, reason = "clients of earlier versions read these fields")]
pub fn from_found_subject(zookie: &str, found: FoundSubject, cursor: Option<String>) -> wire::LookupSubjectsResponse {
    let excluded: Vec<wire::ResolvedSubject> = found.excluded.into_iter().map(to_excluded).collect();
    let subject = to_resolved(&found.id, &found.decision);
    wire::LookupSubjectsResponse {
        looked_up_at: Some(wire::ZedToken { token: zookie.to_owned() }),
        subject_object_id: subject.subject_object_id.clone(),
        excluded_subject_ids: excluded.iter().map(|subject| subject.subject_object_id.clone()).collect(),
        permissionship: subject.permissionship,
        partial_caveat_info: subject.partial_caveat_info.clone(),
        subject: Some(subject),
        excluded_subjects: excluded,
        after_result_cursor: cursor.map(|token| wire::Cursor { token }),
    }
}

fn to_permissionship(decision: &Decision) -> LookupPermissionship {
    match decision {
        Decision::Allowed => LookupPermissionship::HasPermission,
        Decision::Conditional { .. } => LookupPermissionship::ConditionalPermission,
        // A lookup never returns a denial, and clients must not take one for a permission.
        Decision::Denied => LookupPermissionship::Unspecified,
    }
}

fn to_resolved(id: &ObjectId, decision: &Decision) -> wire::ResolvedSubject {
    wire::ResolvedSubject {
        subject_object_id: id.as_str().to_owned(),
        permissionship: to_permissionship(decision).into(),
        partial_caveat_info: from_missing(decision),
    }
}

/// The decision in the message is about the exclusion, not about the permission.
fn to_excluded(excluded: ExcludedSubject) -> wire::ResolvedSubject {
    let exclusion = match excluded.missing {
        missing if missing.is_empty() => Decision::Allowed,
        missing => Decision::Conditional { missing },
    };
    to_resolved(&excluded.id, &exclusion)
}

/// Metadata of an answer to LookupResources: the list went through the objects that are the resource of a relationship, and
/// others may have the permission too.
const KNOWN_OBJECTS: &str = "quorate-known-objects";

/// Whether the metadata of an answer says that its list has only known objects.
pub fn is_of_known_objects(metadata: &MetadataMap) -> bool {
    metadata.contains_key(KNOWN_OBJECTS)
}

/// Says that in `answer`, if it is so.
pub fn with_known_objects<T>(mut answer: Response<T>, is_of_known_objects: bool) -> Response<T> {
    if is_of_known_objects {
        answer.metadata_mut().insert(KNOWN_OBJECTS, MetadataValue::from_static("true"));
    }
    answer
}

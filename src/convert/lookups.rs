//! Lookups: from messages to queries, and from results to messages.

use prost::Message as _;
use prost::bytes::Bytes;
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{ExcludedSubject, FoundSubject, ResourceQuery, SubjectQuery};
use quorate_core::model::{Decision, Error, Language, ObjectId, RelationName, TypeName};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::LookupPermissionship;
use quorate_wire::authzed::v1::lookup_subjects_request::WildcardOption;
use quorate_wire::metadata;
use tonic::Response;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::checks::{from_missing, to_request_context};
use crate::relationships::{required, to_permission, to_resource, to_subject};

/// Room for a result with its zookie, its cursor and an id of a usual length.
const USUAL_MESSAGE_BYTES: usize = 192;
/// Why encoding cannot fail.
const GROWS: &str = "a vector grows as needed";

/// The query of a lookup of resources in a store of this language.
pub fn to_resource_query(
    language: Language,
    request: &wire::LookupResourcesRequest,
) -> Result<(ResourceQuery, CaveatContext), Error> {
    let query = ResourceQuery {
        resource_type: TypeName::of(language, required("resource_object_type", &request.resource_object_type)?)?,
        permission: to_permission(language, &request.permission)?,
        subject: to_subject(language, request.subject.clone())?,
    };
    Ok((query, to_request_context(request.context.as_ref())?))
}

/// The query of a lookup of subjects, and whether wildcards are wanted among them.
pub fn to_subject_query(
    language: Language,
    request: &wire::LookupSubjectsRequest,
) -> Result<(SubjectQuery, CaveatContext, bool), Error> {
    let subject_relation = Some(request.optional_subject_relation.as_str()).filter(|name| !name.is_empty());
    let query = SubjectQuery {
        resource: to_resource(language, request.resource.clone())?,
        permission: to_permission(language, &request.permission)?,
        subject_type: TypeName::of(language, required("subject_object_type", &request.subject_object_type)?)?,
        subject_relation: subject_relation.map(|name| RelationName::of(language, name)).transpose()?,
    };
    let wildcards = request.wildcard_option() != WildcardOption::ExcludeWildcards;
    Ok((query, to_request_context(request.context.as_ref())?, wildcards))
}

/// Encodes one message for each of `items`. The messages share one buffer.
pub fn encode_batch<T>(items: Vec<T>, encode: impl Fn(T, &mut Vec<u8>)) -> Vec<Bytes> {
    let mut buffer = Vec::with_capacity(items.len() * USUAL_MESSAGE_BYTES);
    let mut lengths = Vec::with_capacity(items.len());
    for item in items {
        let start = buffer.len();
        encode(item, &mut buffer);
        lengths.push(buffer.len() - start);
    }
    let mut buffer = Bytes::from(buffer);
    lengths.into_iter().map(|length| buffer.split_to(length)).collect()
}

/// Appends a `LookupResourcesResponse` to `out`. The usual result, an unconditional permission, is written without building the
/// message, whose strings would be copies.
pub fn encode_found_resource(
    zookie: &str,
    id: &ObjectId,
    decision: &Decision,
    cursor: Option<&str>,
    out: &mut Vec<u8>,
) {
    if !matches!(decision, Decision::Allowed) {
        return from_found_resource(zookie, id, decision, cursor).encode(out).expect(GROWS);
    }
    put_token(1, zookie, out); // looked_up_at
    put_text(2, id.as_str(), out); // resource_object_id
    out.extend(has_permission(3)); // permissionship
    if let Some(cursor) = cursor {
        put_token(5, cursor, out); // after_result_cursor
    }
}

/// Appends a `LookupSubjectsResponse` to `out`, as [`encode_found_resource`] does.
pub fn encode_found_subject(zookie: &str, found: FoundSubject, cursor: Option<&str>, out: &mut Vec<u8>) {
    if !matches!(found.decision, Decision::Allowed) || !found.excluded.is_empty() {
        return from_found_subject(zookie, found, cursor).encode(out).expect(GROWS);
    }
    let id = found.id.as_str();
    put_token(1, zookie, out); // looked_up_at
    put_text(2, id, out); // subject_object_id
    out.extend(has_permission(4)); // permissionship
    begin_field(6, text_bytes(id) + has_permission(2).len(), out); // subject
    put_text(1, id, out); // subject.subject_object_id
    out.extend(has_permission(2)); // subject.permissionship
    if let Some(cursor) = cursor {
        put_token(8, cursor, out); // after_result_cursor
    }
}

/// Writes the tag and the length of a string or a message. `number` is below 16, so the tag is one byte.
fn begin_field(number: u8, length: usize, out: &mut Vec<u8>) {
    const LENGTH_DELIMITED: u8 = 2;
    let tag = (number << 3) | LENGTH_DELIMITED;
    if let Ok(one_byte @ ..0x80) = u8::try_from(length) {
        return out.extend_from_slice(&[tag, one_byte]);
    }
    out.push(tag);
    prost::encode_length_delimiter(length, out).expect(GROWS);
}

fn put_text(number: u8, text: &str, out: &mut Vec<u8>) {
    begin_field(number, text.len(), out);
    out.extend_from_slice(text.as_bytes());
}

/// How many bytes [`put_text`] writes.
fn text_bytes(text: &str) -> usize {
    1 + prost::length_delimiter_len(text.len()) + text.len()
}

/// Writes a `ZedToken` or a `Cursor`.
fn put_token(number: u8, token: &str, out: &mut Vec<u8>) {
    begin_field(number, text_bytes(token), out);
    put_text(1, token, out);
}

/// The bytes of a field with the value `LOOKUP_PERMISSIONSHIP_HAS_PERMISSION`.
fn has_permission(number: u8) -> [u8; 2] {
    [number << 3, LookupPermissionship::HasPermission as u8]
}

fn from_found_resource(
    zookie: &str,
    id: &ObjectId,
    decision: &Decision,
    cursor: Option<&str>,
) -> wire::LookupResourcesResponse {
    wire::LookupResourcesResponse {
        looked_up_at: Some(wire::ZedToken { token: zookie.to_owned() }),
        resource_object_id: id.as_str().to_owned(),
        permissionship: to_permissionship(decision).into(),
        partial_caveat_info: from_missing(decision),
        after_result_cursor: cursor.map(|token| wire::Cursor { token: token.to_owned() }),
    }
}

#[allow(deprecated, reason = "clients of earlier versions read these fields")]
fn from_found_subject(zookie: &str, found: FoundSubject, cursor: Option<&str>) -> wire::LookupSubjectsResponse {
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
        after_result_cursor: cursor.map(|token| wire::Cursor { token: token.to_owned() }),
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

/// Whether the metadata of an answer says that its list has only known objects.
pub fn is_of_known_objects(metadata: &MetadataMap) -> bool {
    metadata.contains_key(metadata::KNOWN_OBJECTS)
}

/// Says that in `answer`, if it is so.
pub fn with_known_objects<T>(mut answer: Response<T>, is_of_known_objects: bool) -> Response<T> {
    if is_of_known_objects {
        answer.metadata_mut().insert(metadata::KNOWN_OBJECTS, MetadataValue::from_static("true"));
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ids and cursors have each length around 128, where a length takes a second byte.
    #[test]
    fn a_batch_has_the_bytes_that_prost_gives_its_messages() {
        let decisions = [Decision::Allowed, Decision::Denied, Decision::Conditional { missing: vec!["ip".to_owned()] }];
        let mut results = Vec::new();
        for length in (1..140).chain([1024]) {
            let id = ObjectId::new(&"a".repeat(length)).expect("valid");
            let exclusion = ExcludedSubject { id: id.clone(), missing: Vec::new() };
            for decision in &decisions {
                for excluded in [Vec::new(), vec![exclusion.clone()]] {
                    let found = FoundSubject { id: id.clone(), decision: decision.clone(), excluded, position: None };
                    results.extend([(found.clone(), None), (found, Some("c".repeat(length)))]);
                }
            }
        }
        let resources = encode_batch(results.clone(), |(found, cursor), out| {
            encode_found_resource("zookie", &found.id, &found.decision, cursor.as_deref(), out);
        });
        let subjects = encode_batch(results.clone(), |(found, cursor), out| {
            encode_found_subject("zookie", found, cursor.as_deref(), out);
        });
        assert_eq!((resources.len(), subjects.len()), (results.len(), results.len()));
        for (at, (found, cursor)) in results.into_iter().enumerate() {
            let resource = from_found_resource("zookie", &found.id, &found.decision, cursor.as_deref());
            assert_eq!(resources[at], resource.encode_to_vec(), "{resource:?}");
            let subject = from_found_subject("zookie", found, cursor.as_deref());
            assert_eq!(subjects[at], subject.encode_to_vec(), "{subject:?}");
        }
    }
}

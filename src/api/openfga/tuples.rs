//! Handles the tuple calls of `openfga.v1`: `Write`, `Read` and `ReadChanges`.

use std::sync::Arc;

use prost::Message;
use prost_types::Timestamp;
use quorate_audit::RequestSummary;
use quorate_core::model::{TimestampMs, Tuple, TupleFilter, TupleKey, TypeName};
use quorate_runtime::request_attributes::{note_request, note_unsampled};
use quorate_service::Services;
use quorate_service::openfga::{OpenfgaError, Read, ReadChanges, Write};
use quorate_wire::metadata;
use quorate_wire::openfga::v1 as wire;
use quorate_wire::openfga::v1::{
    ErrorCode, ReadChangesRequest, ReadChangesResponse, ReadRequest, ReadResponse, WriteRequest, WriteResponse,
};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::convert::{from_change, from_time, from_tuple, invalid, to_filter, to_time, to_tuple};
use super::error_codes::{RequestKind, from_error};
use super::request_context::{consistency, model, resolve_store, with_model, with_state};
use super::{convert, names};
use crate::audit::summary;
use crate::headers;
use crate::key_binding::binding;

/// The maximum size of a condition's context stored with a tuple.
const CONTEXT_BYTES: usize = 32 << 10;

pub(super) async fn write(
    services: &Arc<Services>,
    request: Request<WriteRequest>,
) -> Result<Response<WriteResponse>, Status> {
    let key = headers::idempotency_key(request.metadata())?;
    let awaits = headers::awaits(request.metadata())?;
    let times = write_times(request.metadata())?;
    let binding = binding(&request)?;
    let (call, message) = resolve_store(services, request).await?;
    let deletes = message.deletes.as_ref().is_some_and(|deletes| !deletes.tuple_keys.is_empty());
    let write = Write { key, times, ..to_write(message)? };
    check_times(&write)?;
    if deletes && write.deletes.is_empty() && write.writes.is_empty() {
        // None of the tuples can exist, and the request allows missing ones.
        let mut response = Response::new(WriteResponse {});
        awaits.answer_at_once(response.metadata_mut().as_mut());
        return Ok(response);
    }
    note_request(|| {
        let mut changes = summary::changed(&write.deletes, |key| format!("delete {key}"));
        for tuple in &write.writes {
            summary::add_changed(&mut changes, || format!("create {}", summary::tuple(tuple)));
        }
        RequestSummary::write(&changes)
    });
    let keys = write.deletes.iter().chain(write.writes.iter().map(|tuple| &tuple.key));
    binding.require_tuples(keys).map_err(from_error)?;
    let additions = awaits.additions(write.deletes.iter().map(|_| None).chain(write.writes.iter().map(Some)));
    let written = services.openfga.write(call, write).await;
    let (written, model) = written.map_err(|problem| RequestKind::Write.refuse(problem))?;
    let response = with_state(headers::answer(WriteResponse {}, written.replayed), written.zookie);
    let response = if let Some(model) = model { with_model(response, model) } else { response };
    let awaits = awaits.unless_granted(services, call, written.zookie, additions).await;
    awaits.wait_and_answer_openfga(services, call, written.zookie, response).await
}

fn write_times(metadata: &MetadataMap) -> Result<Vec<Option<TimestampMs>>, Status> {
    let Some(value) = metadata.get(metadata::WRITE_TIMES) else { return Ok(Vec::new()) };
    let time = |text: &str| match text.trim() {
        "" => Some(None),
        text => text.parse().ok().map(|millis| Some(TimestampMs(millis))),
    };
    let times = value.to_str().ok().and_then(|text| text.split(',').map(time).collect());
    times.ok_or_else(|| invalid(format!("{}: not milliseconds since 1970, separated by commas", metadata::WRITE_TIMES)))
}

fn check_times(Write { writes, times, .. }: &Write) -> Result<(), Status> {
    if times.is_empty() || times.len() == writes.len() {
        return Ok(());
    }
    Err(invalid(format!("{} has {} times for {} written tuples", metadata::WRITE_TIMES, times.len(), writes.len())))
}

fn to_write(message: WriteRequest) -> Result<Write, Status> {
    let WriteRequest { store_id: _, writes, deletes, authorization_model_id } = message;
    let writes = writes.unwrap_or_default();
    let deletes = deletes.unwrap_or_default();
    let ignore_existing = ignores("on_duplicate", &writes.on_duplicate)?;
    let ignore_missing = ignores("on_missing", &deletes.on_missing)?;
    let model = model(&authorization_model_id)?;
    let writes = writes.tuple_keys.into_iter().map(to_written).collect::<Result<_, _>>()?;
    let deletes = deletes.tuple_keys.iter().filter_map(|tuple| to_deleted(tuple, ignore_missing).transpose());
    let deletes = deletes.collect::<Result<_, _>>()?;
    Ok(Write { model, deletes, writes, times: Vec::new(), ignore_missing, ignore_existing, key: None })
}

fn to_written(tuple: wire::TupleKey) -> Result<Tuple, Status> {
    let context = tuple.condition.as_ref().and_then(|condition| condition.context.as_ref());
    let bytes = context.map_or(0, Message::encoded_len);
    let written = to_tuple(tuple, ErrorCode::ValidationError)?;
    if bytes > CONTEXT_BYTES {
        let cause = format!("condition context size limit exceeded: {bytes} bytes exceeds {CONTEXT_BYTES} bytes");
        return Err(invalid(format!("Invalid tuple '{}'. Reason: {cause}", written.key)));
    }
    Ok(written)
}

/// Converts a tuple to delete. Of invalid names, OpenFGA refuses only users; with other invalid names, the tuple counts
/// as missing.
fn to_deleted(tuple: &wire::TupleKeyWithoutCondition, may_be_missing: bool) -> Result<Option<TupleKey>, Status> {
    let wire::TupleKeyWithoutCondition { user, relation, object } = tuple;
    match names::key(object, relation, user) {
        Ok(key) => Ok(Some(key)),
        Err(error @ names::InvalidName::User) => {
            Err(invalid(format!("Invalid tuple '{object}#{relation}@{user}'. Reason: {error}")))
        }
        Err(_) if may_be_missing => Ok(None),
        Err(_) => Err(RequestKind::Write.refuse(OpenfgaError::missing(user, relation, object))),
    }
}

/// Whether an option is `ignore`; the alternative, and the default, is `error`.
fn ignores(option: &str, value: &str) -> Result<bool, Status> {
    match value {
        "ignore" => Ok(true),
        "" | "error" => Ok(false),
        other => Err(invalid(format!("invalid {option} option: {other}"))),
    }
}

pub(super) async fn read(
    services: &Arc<Services>,
    request: Request<ReadRequest>,
) -> Result<Response<ReadResponse>, Status> {
    let consistency = consistency(request.metadata(), request.get_ref().consistency);
    let binding = binding(&request)?;
    let (call, message) = resolve_store(services, request).await?;
    let ReadRequest { store_id: _, tuple_key, page_size, continuation_token, consistency: _ } = message;
    let filter = to_filter(tuple_key)?;
    note_request(|| summary::read(&filter));
    // Without a filter, this is OpenFGA's export.
    if filter == TupleFilter::default() {
        note_unsampled(summary::read(&filter));
    }
    binding.require_named(filter.resource_type.as_ref()).map_err(from_error)?;
    let read = Read { consistency, filter, cursor: continuation_token, limit: convert::size(page_size) };
    let page = services.openfga.read(call, read).await.map_err(|problem| RequestKind::Query.refuse(problem))?;
    let tuples = page
        .items
        .into_iter()
        .map(|(tuple, written)| wire::Tuple { key: Some(from_tuple(tuple)), timestamp: Some(from_time(written)) });
    Ok(Response::new(ReadResponse { tuples: tuples.collect(), continuation_token: page.cursor }))
}

pub(super) async fn read_changes(
    services: &Arc<Services>,
    request: Request<ReadChangesRequest>,
) -> Result<Response<ReadChangesResponse>, Status> {
    let binding = binding(&request)?;
    let (call, message) = resolve_store(services, request).await?;
    let ReadChangesRequest { store_id: _, r#type, page_size, continuation_token, start_time } = message;
    let object_type = Some(r#type).filter(|name| !name.is_empty()).map(|name| TypeName::kept(&name)).transpose();
    let follow = ReadChanges {
        object_type: object_type.map_err(|error| invalid(error.to_string()))?,
        // A token already says where to continue.
        start: start_time.filter(|_| continuation_token.is_empty()).map(to_start).transpose()?.flatten(),
        cursor: continuation_token,
        limit: convert::size(page_size),
    };
    binding.require_named(follow.object_type.as_ref()).map_err(from_error)?;
    let page = services.openfga.read_changes(call, follow).await;
    let page = page.map_err(|problem| RequestKind::Query.refuse(problem))?;
    let changes = page.items.into_iter().map(from_change).collect();
    Ok(Response::new(ReadChangesResponse { changes, continuation_token: page.cursor }))
}

/// The time from which on changes are asked for, if it is one.
fn to_start(time: Timestamp) -> Result<Option<TimestampMs>, Status> {
    /// The seconds of what Go sends for no time.
    const NONE: i64 = -62_135_596_800;
    match time {
        Timestamp { seconds: NONE, nanos: 0 } => Ok(None),
        Timestamp { seconds: ..0, .. } => Err(RequestKind::Query.refuse(OpenfgaError::InvalidStartTime)),
        time => Ok(Some(to_time(time))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::number_of;
    use super::*;

    fn tuple(user: &str) -> wire::TupleKey {
        let text = |text: &str| text.to_owned();
        wire::TupleKey { user: text(user), relation: text("viewer"), object: text("document:1"), condition: None }
    }

    fn writes(tuple_keys: Vec<wire::TupleKey>) -> WriteRequest {
        let writes = wire::WriteRequestWrites { tuple_keys, on_duplicate: String::new() };
        WriteRequest { writes: Some(writes), ..WriteRequest::default() }
    }

    fn refused(request: WriteRequest) -> (&'static str, String) {
        let status = to_write(request).expect_err("refused");
        (number_of(&status).shown().code, status.message().to_owned())
    }

    #[test]
    fn the_context_of_a_condition_has_a_size_limit() {
        let with = |length: usize| {
            let context = quorate_convert::from_json_text(&serde_json::json!({ "a": "b".repeat(length) }).to_string());
            let condition = Some(wire::RelationshipCondition { name: "late".to_owned(), context });
            writes(vec![wire::TupleKey { condition, ..tuple("user:anne") }])
        };
        assert_eq!(to_write(with(CONTEXT_BYTES - 20)).expect("valid").writes.len(), 1);
        let (code, message) = refused(with(CONTEXT_BYTES));
        assert_eq!(code, "validation_error");
        assert!(message.contains("condition context size limit exceeded: 327"), "{message}");
    }

    #[test]
    fn a_tuple_that_cannot_exist_counts_as_missing() {
        let deletes = |user: &str, object: &str, option: &str| {
            let tuple =
                wire::TupleKeyWithoutCondition { user: user.into(), relation: "viewer".into(), object: object.into() };
            let deletes = wire::WriteRequestDeletes { tuple_keys: vec![tuple], on_missing: option.to_owned() };
            WriteRequest { deletes: Some(deletes), ..WriteRequest::default() }
        };
        for (user, object) in [("anne", "document:1"), ("user:anne", "document:*"), ("user:anne", "document")] {
            assert_eq!(to_write(deletes(user, object, "ignore")).expect("valid").deletes, []);
            let (code, message) = refused(deletes(user, object, ""));
            assert_eq!(code, "write_failed_due_to_invalid_input");
            assert!(message.starts_with("cannot delete a tuple which does not exist: user: "), "{message}");
        }
        assert_eq!(refused(deletes("a:b:c", "document:1", "ignore")).0, "validation_error");
    }

    #[test]
    fn changes_begin_in_1970_at_the_earliest() {
        let start =
            |text: &str| to_start(text.parse().expect("a time")).map_err(|status| number_of(&status).shown().code);
        assert_eq!(start("1970-01-01T00:00:01Z"), Ok(Some(TimestampMs(1_000))));
        assert_eq!(start("0001-01-01T00:00:00Z"), Ok(None), "no time, in Go");
        for early in ["1969-12-31T23:59:59.5Z", "0001-01-01T00:00:00.5Z"] {
            assert_eq!(start(early), Err("invalid_start_time"), "{early}");
        }
    }

    #[test]
    fn a_malformed_tuple_and_an_unknown_option_are_named() {
        let message = "Invalid tuple 'document:1#viewer@a:b:c'. Reason: the 'user' field is malformed".to_owned();
        assert_eq!(refused(writes(vec![tuple("a:b:c")])), ("validation_error", message));
        let mut odd = writes(vec![tuple("user:anne")]);
        odd.writes.as_mut().expect("there").on_duplicate = "replace".to_owned();
        assert_eq!(refused(odd), ("validation_error", "invalid on_duplicate option: replace".to_owned()));
    }
}

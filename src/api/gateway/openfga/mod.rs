//! The protocol of OpenFGA as JSON over HTTP, with its own paths and formats: the routes, and the writing of answers and
//! errors. `queries.rs` parses requests.

use std::collections::BTreeMap;

use axum::Router;
use axum::body::Body;
use axum::extract::RawPathParams;
use axum::routing::{MethodFilter, any, on};
use http::{HeaderMap, Request, Response, StatusCode, Version};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, ReflectMessage as _, Value};
use quorate_convert::to_json_text;
use quorate_runtime::log_error;
use serde::ser::{Error as _, SerializeMap as _};
use serde::{Serialize, Serializer};
use serde_json::json;
use tonic::Status;

use super::dispatch::{JsonGateway, last, stamp_request};
use crate::gateway::dispatch::{ResponseMessages, refuse_with, respond};
use crate::gateway::lines::LineFormat;
use crate::gateway::routes::JsonCall;
use crate::openfga::{HttpError, is_unread, number_of};
use crate::request_id::HEADER as REQUEST_ID;

mod queries;

/// The calls, and the refusal of all others below `/stores`.
pub(super) fn router(gateway: JsonGateway) -> Router {
    let router = all().into_iter().fold(Router::new(), |router, route| {
        let path = route.method.path;
        let verb = route.verb;
        let gateway = gateway.clone();
        let handle =
            async move |names: RawPathParams, request: Request<Body>| pass(gateway, route, &names, request).await;
        router.route(path, on(verb, handle))
    });
    router
        .route("/stores/{store_id}/{*rest}", any(async || unknown()))
        .method_not_allowed_fallback(async || refuse(&Status::unimplemented("Method Not Allowed")))
}

/// The answer at a path that nobody serves.
pub(super) fn unknown() -> Response<Body> {
    refuse(&Status::not_found("Not Found"))
}

async fn pass(gateway: JsonGateway, route: Route, names: &RawPathParams, request: Request<Body>) -> Response<Body> {
    let (mut parts, body) = request.into_parts();
    stamp_request(&mut parts);
    let given = names.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let query = parts.uri.query().unwrap_or_default().to_owned();
    let parse = queries::parser(given, query, &parts.method);
    let is_stream = route.method.descriptor.is_server_streaming();
    let mut response = match gateway.ask(&route.method, &parts, body, parse).await {
        Ok(answer) if is_stream => stream(answer, parts.version).await,
        Ok(answer) => single(answer, route.success).await,
        Err(status) => refused(&status, is_stream),
    };
    if let Some(id) = parts.headers.remove(REQUEST_ID) {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    response
}

/// The answer to a request that failed before its first message.
fn refused(status: &Status, is_stream: bool) -> Response<Body> {
    let response = if is_stream && !is_unread(status) { refuse_stream(status) } else { refuse(status) };
    // The services name the request in their answers. A status without its name is from before them, and the rest of the
    // request may still arrive.
    if status.metadata().contains_key("x-request-id") { response } else { last(response) }
}

// Answers and errors in the format of OpenFGA.

/// The one answer of a call.
pub(super) async fn single(mut answer: ResponseMessages, success: StatusCode) -> Response<Body> {
    match answer.only_message().await.and_then(|message| message.into_json(write)) {
        Ok(_) if success == StatusCode::NO_CONTENT => empty(answer.headers),
        Ok(text) => respond(success, answer.headers, Body::from(text)),
        Err(status) => refuse(&status),
    }
}

fn empty(headers: HeaderMap) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    *response.headers_mut() = headers;
    response
}

/// Writes a line for each answer; an error is the last line.
async fn stream(answer: ResponseMessages, version: Version) -> Response<Body> {
    const LINES: LineFormat = LineFormat { message: write, error_line: late_error_line, is_error_skipped: true };
    LINES.list(answer, version).await.unwrap_or_else(|status| refuse_stream(&status))
}

/// The answer to a streaming request that failed before its first message.
pub(super) fn refuse_stream(status: &Status) -> Response<Body> {
    refuse_with(status, number_of(status).shown().http, error_line(status))
}

fn error_line(status: &Status) -> Vec<u8> {
    format!("{}\n", json!({ "error": stream_error(status) })).into_bytes()
}

/// The SDK for Python skips an `error`, and before 0.11 ignores a broken connection. But a `result` that is null raises.
fn late_error_line(status: &Status) -> Vec<u8> {
    format!("{}\n", json!({ "error": stream_error(status), "result": null })).into_bytes()
}

/// An error in a stream has the gRPC code.
fn stream_error(status: &Status) -> serde_json::Value {
    json!({ "code": number_of(status).grpc_code() as i32, "message": message(status), "details": [] })
}

/// The answer to a request that failed.
pub(super) fn refuse(status: &Status) -> Response<Body> {
    let HttpError { code, http } = number_of(status).shown();
    refuse_with(status, http, json!({ "code": code, "message": message(status) }).to_string().into_bytes())
}

/// The innermost problem, without the messages around it.
fn message(status: &Status) -> &str {
    status.message().rsplit("| caused by:").next().unwrap_or_default().trim()
}

fn write(message: &DynamicMessage) -> Result<Vec<u8>, Status> {
    serde_json::to_vec(&OpenfgaJson(message)).map_err(|error| {
        log_error!(%error, message = message.descriptor().full_name(), "an answer cannot be written as JSON");
        Status::internal("Internal Server Error")
    })
}

// The paths and verbs of the calls of `openfga.v1`.

const SERVICE: &str = "openfga.v1.OpenFGAService";
const GET: MethodFilter = MethodFilter::GET;
const POST: MethodFilter = MethodFilter::POST;
const PUT: MethodFilter = MethodFilter::PUT;
const PATCH: MethodFilter = MethodFilter::PATCH;
const DELETE: MethodFilter = MethodFilter::DELETE;

/// Path, verb, method, and the HTTP code of success.
const ROUTES: [(&str, MethodFilter, &str, StatusCode); 19] = [
    ("/stores", GET, "ListStores", StatusCode::OK),
    ("/stores", POST, "CreateStore", StatusCode::CREATED),
    ("/stores/{store_id}", GET, "GetStore", StatusCode::OK),
    ("/stores/{store_id}", PATCH, "UpdateStore", StatusCode::OK),
    ("/stores/{store_id}", DELETE, "DeleteStore", StatusCode::NO_CONTENT),
    ("/stores/{store_id}/authorization-models", GET, "ReadAuthorizationModels", StatusCode::OK),
    ("/stores/{store_id}/authorization-models", POST, "WriteAuthorizationModel", StatusCode::CREATED),
    ("/stores/{store_id}/authorization-models/{id}", GET, "ReadAuthorizationModel", StatusCode::OK),
    ("/stores/{store_id}/assertions/{authorization_model_id}", GET, "ReadAssertions", StatusCode::OK),
    ("/stores/{store_id}/assertions/{authorization_model_id}", PUT, "WriteAssertions", StatusCode::NO_CONTENT),
    ("/stores/{store_id}/write", POST, "Write", StatusCode::OK),
    ("/stores/{store_id}/read", POST, "Read", StatusCode::OK),
    ("/stores/{store_id}/changes", GET, "ReadChanges", StatusCode::OK),
    ("/stores/{store_id}/check", POST, "Check", StatusCode::OK),
    ("/stores/{store_id}/batch-check", POST, "BatchCheck", StatusCode::OK),
    ("/stores/{store_id}/expand", POST, "Expand", StatusCode::OK),
    ("/stores/{store_id}/list-objects", POST, "ListObjects", StatusCode::OK),
    ("/stores/{store_id}/streamed-list-objects", POST, "StreamedListObjects", StatusCode::OK),
    ("/stores/{store_id}/list-users", POST, "ListUsers", StatusCode::OK),
];

#[derive(Debug, Clone)]
pub(super) struct Route {
    pub(super) verb: MethodFilter,
    pub(super) method: JsonCall,
    /// The HTTP code of a successful answer.
    pub(super) success: StatusCode,
}

pub(super) fn all() -> Vec<Route> {
    let route = |(path, verb, name, success)| Route { verb, method: JsonCall::new(path, SERVICE, name), success };
    ROUTES.into_iter().map(route).collect()
}

// Messages as JSON in OpenFGA's format: unset fields are written as an empty value or `null`, since some clients
// cannot read answers without them.

pub(super) struct OpenfgaJson<'a>(pub(super) &'a DynamicMessage);

impl Serialize for OpenfgaJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let message = self.0;
        let descriptor = message.descriptor();
        if descriptor.full_name() == "google.protobuf.Struct" {
            // Writes integers as integers, and sorts the names.
            let object: prost_types::Struct = message.transcode_to().map_err(S::Error::custom)?;
            let text = to_json_text(Some(&object)).map_err(S::Error::custom)?;
            let value: serde_json::Value = serde_json::from_str(&text).map_err(S::Error::custom)?;
            return value.serialize(serializer);
        }
        if descriptor.full_name().starts_with("google.protobuf.") {
            return message.serialize(serializer);
        }
        let mut members = serializer.serialize_map(None)?;
        for field in descriptor.fields() {
            let is_message = matches!(field.kind(), Kind::Message(_)) && !field.is_list() && !field.is_map();
            match message.has_field(&field) {
                false if field.containing_oneof().is_some() => {}
                false if is_message => members.serialize_entry(field.json_name(), &())?,
                _ => members.serialize_entry(field.json_name(), &FieldJson(&message.get_field(&field), &field))?,
            }
        }
        members.end()
    }
}

struct FieldJson<'a>(&'a Value, &'a FieldDescriptor);

impl Serialize for FieldJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(value, field) = self;
        match value {
            Value::Message(message) => OpenfgaJson(message).serialize(serializer),
            Value::List(items) => serializer.collect_seq(items.iter().map(|item| FieldJson(item, field))),
            Value::Map(entries) => {
                let Kind::Message(entry) = field.kind() else { return Err(S::Error::custom("a map without entries")) };
                let field = entry.map_entry_value_field();
                let entries = entries.iter().filter_map(|(key, value)| match key {
                    MapKey::String(name) => Some((name, FieldJson(value, &field))),
                    _ => None,
                });
                entries.collect::<BTreeMap<_, _>>().serialize(serializer)
            }
            Value::EnumNumber(number) => match field.kind() {
                Kind::Enum(names) => match names.get_value(*number) {
                    Some(value) => serializer.serialize_str(value.name()),
                    None => serializer.serialize_i32(*number),
                },
                _ => serializer.serialize_i32(*number),
            },
            Value::Bool(value) => serializer.serialize_bool(*value),
            Value::String(text) => serializer.serialize_str(text),
            Value::I32(number) => serializer.serialize_i32(*number),
            // The protocol has no such values.
            Value::I64(_) | Value::U32(_) | Value::U64(_) | Value::F32(_) | Value::F64(_) | Value::Bytes(_) => {
                Err(S::Error::custom("a kind of value that the protocol does not have"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use http::header::CONNECTION;
    use quorate_wire::openfga::v1::batch_check_single_result::CheckResult;
    use quorate_wire::openfga::v1::{
        BatchCheckResponse, BatchCheckSingleResult, CheckError, CheckResponse, ErrorCode, ReadResponse,
        RelationshipCondition, Tuple, TupleKey, TypeDefinition, Userset, check_error, userset,
    };

    use super::*;

    #[test]
    fn only_a_request_that_was_not_read_ends_its_connection() {
        for is_stream in [false, true] {
            let mut status = Status::invalid_argument("no");
            assert!(refused(&status, is_stream).headers().contains_key(CONNECTION));
            status.metadata_mut().insert("x-request-id", "one".parse().expect("text"));
            let answered = refused(&status, is_stream);
            assert!(!answered.headers().contains_key(CONNECTION));
            assert_eq!(answered.headers().get_all(REQUEST_ID).iter().count(), 1);
        }
    }

    #[test]
    fn every_call_has_a_path_whose_names_are_fields() {
        let routes = all();
        let served: BTreeSet<&str> = routes.iter().map(|route| route.method.descriptor.name()).collect();
        let service = quorate_convert::descriptors().get_service_by_name(SERVICE).expect("it is served");
        assert_eq!(served.len(), service.methods().len());
        for Route { method, .. } in &routes {
            for name in method.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')) {
                assert!(method.descriptor.input().get_field_by_name(name).is_some(), "{}", method.path);
            }
        }
    }

    fn text<M: prost::Message>(name: &str, message: &M) -> String {
        let descriptor =
            quorate_convert::descriptors().get_message_by_name(&format!("openfga.v1.{name}")).expect("it exists");
        let message = DynamicMessage::decode(descriptor, message.encode_to_vec().as_slice()).expect("the same");
        serde_json::to_string(&OpenfgaJson(&message)).expect("JSON")
    }

    /// The expected text is in the format of OpenFGA's source.
    #[test]
    fn unset_fields_are_written_with_their_defaults() {
        assert_eq!(text("CheckResponse", &CheckResponse::default()), r#"{"allowed":false,"resolution":""}"#);
        assert_eq!(text("ReadResponse", &ReadResponse::default()), r#"{"tuples":[],"continuation_token":""}"#);
        let key = TupleKey { user: "user:a".to_owned(), ..TupleKey::default() };
        let timestamp = Some(prost_types::Timestamp { seconds: 1_633_534_331, nanos: 128_000_000 });
        let read = ReadResponse { tuples: vec![Tuple { key: Some(key), timestamp }], ..ReadResponse::default() };
        let key = r#"{"user":"user:a","relation":"","object":"","condition":null}"#;
        let tuple = format!(r#"{{"key":{key},"timestamp":"2021-10-06T15:32:11.128Z"}}"#);
        assert_eq!(text("ReadResponse", &read), format!(r#"{{"tuples":[{tuple}],"continuation_token":""}}"#));
        let computed = quorate_wire::openfga::v1::ObjectRelation { object: String::new(), relation: "a".to_owned() };
        let computed = Userset { userset: Some(userset::Userset::ComputedUserset(computed)) };
        let this = Userset { userset: Some(userset::Userset::This(Default::default())) };
        let relations = [("b".to_owned(), computed), ("a".to_owned(), this)].into();
        let definition = TypeDefinition { r#type: "t".to_owned(), relations, metadata: None };
        let relations = r#"{"a":{"this":{}},"b":{"computedUserset":{"object":"","relation":"a"}}}"#;
        let expected = format!(r#"{{"type":"t","relations":{relations},"metadata":null}}"#);
        assert_eq!(text("TypeDefinition", &definition), expected);
    }

    #[test]
    fn values_of_conditions_are_written_as_they_came() {
        let context = quorate_convert::from_json_text(r#"{"b":[1,2.5,{"c":null}],"a":-3}"#);
        let condition = RelationshipCondition { name: "low".to_owned(), context };
        let expected = r#"{"name":"low","context":{"a":-3,"b":[1,2.5,{"c":null}]}}"#;
        assert_eq!(text("RelationshipCondition", &condition), expected);
    }

    #[test]
    fn only_the_set_field_of_a_oneof_is_written() {
        let code = Some(check_error::Code::InputError(ErrorCode::ValidationError.into()));
        let error = CheckError { message: "no".to_owned(), code };
        let of = |result| BatchCheckSingleResult { check_result: Some(result) };
        let result =
            [("2".to_owned(), of(CheckResult::Error(error))), ("1".to_owned(), of(CheckResult::Allowed(false)))];
        let expected =
            r#"{"result":{"1":{"allowed":false},"2":{"error":{"input_error":"validation_error","message":"no"}}}}"#;
        assert_eq!(text("BatchCheckResponse", &BatchCheckResponse { result: result.into() }), expected);
    }
}

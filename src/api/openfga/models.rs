//! Authorization models and their assertions: conversion between the messages and the form in which a store keeps them.

use std::sync::Arc;

use prost::Message as _;
use prost_reflect::DynamicMessage;
use quorate_audit::AdminRequest;
use quorate_core::model::limits::ASSERTIONS_BYTES;
use quorate_core::schema::openfga::Model;
use quorate_runtime::log_error;
use quorate_runtime::request_attributes::note_request;
use quorate_service::Services;
use quorate_service::openfga::{CheckQuery, StoredModel};
use quorate_wire::openfga::v1::{
    Assertion, Assertions, AuthorizationModel, ErrorCode, InternalErrorCode, ReadAssertionsRequest,
    ReadAssertionsResponse, WriteAssertionsRequest, WriteAssertionsResponse, WriteAuthorizationModelRequest,
};
use tonic::{Request, Response, Status};

use super::convert::{invalid, to_request_context, to_tuple};
use super::error_codes::{RequestKind, refuse};
use super::names;
use super::request_context::{named_model, resolve_store, with_model, with_state};

const NAME: &str = "openfga.v1.AuthorizationModel";
const MODEL_BYTES: usize = 256 << 10;

/// The JSON of a new model, which has no id yet.
pub(super) fn to_text(request: WriteAuthorizationModelRequest, max_types: usize) -> Result<String, Status> {
    let WriteAuthorizationModelRequest { store_id: _, type_definitions, schema_version, conditions } = request;
    if type_definitions.len() > max_types {
        let message = format!(
            "The number of type definitions in an authorization model exceeds the allowed limit of {max_types}; raise \
             --openfga-max-types-per-authorization-model"
        );
        return Err(refuse(ErrorCode::ExceededEntityLimit, message));
    }
    let model = AuthorizationModel { id: String::new(), schema_version, type_definitions, conditions };
    // In OpenFGA, the measured model already has its id.
    let bytes = model.encoded_len() + 28;
    if bytes > MODEL_BYTES {
        let message = format!("model exceeds size limit: {bytes} bytes vs {MODEL_BYTES} bytes");
        return Err(refuse(ErrorCode::ExceededEntityLimit, message));
    }
    let message = DynamicMessage::decode(descriptor(), model.encode_to_vec().as_slice()).map_err(broken)?;
    // Converted to a value first, which sorts the names: the maps of a message are unordered.
    serde_json::to_value(&message).map(|value| value.to_string()).map_err(broken)
}

/// The message of a model. A model from a file may be stored in the modelling language itself.
pub(super) fn from_stored(stored: &StoredModel) -> Result<AuthorizationModel, Status> {
    let message = if stored.schema.text.trim_start().starts_with('{') {
        read(&mut serde_json::Deserializer::from_str(&stored.schema.text))
    } else {
        read(Model::read(&stored.schema.text).map_err(broken)?.to_json())
    };
    let model: AuthorizationModel = message.map_err(broken)?.transcode_to().map_err(broken)?;
    Ok(AuthorizationModel { id: stored.id.to_string(), ..model })
}

fn read<'de, D: serde::Deserializer<'de>>(json: D) -> Result<DynamicMessage, D::Error> {
    let options = prost_reflect::DeserializeOptions::new().deny_unknown_fields(false);
    DynamicMessage::deserialize_with_options(descriptor(), json, &options)
}

fn descriptor() -> prost_reflect::MessageDescriptor {
    quorate_convert::descriptors().get_message_by_name(NAME).expect("it is a message of the protocol")
}

/// The status for exceeding a limit.
pub(super) fn too_many(what: &str, max_count: usize) -> Status {
    refuse(ErrorCode::ExceededEntityLimit, format!("The number of {what} exceeds the allowed limit of {max_count}"))
}

/// The status for a failed conversion between messages of the same definition, which is a bug of this node.
fn broken(error: impl std::fmt::Display) -> Status {
    log_error!(%error, "an authorization model cannot be converted");
    refuse(InternalErrorCode::InternalError, "Internal Server Error")
}

// The assertions of a model: checks with their expected results.

pub(super) async fn write(
    services: &Arc<Services>,
    request: Request<WriteAssertionsRequest>,
) -> Result<Response<WriteAssertionsResponse>, Status> {
    let (call, message) = resolve_store(services, request).await?;
    let model = named_model(&message.authorization_model_id)?;
    let assertions = Assertions { assertions: message.assertions };
    if assertions.assertions.iter().map(Assertion::encoded_len).sum::<usize>() > ASSERTIONS_BYTES {
        return Err(too_many("bytes", ASSERTIONS_BYTES));
    }
    let bytes = assertions.encode_to_vec();
    note_request(|| AdminRequest::Assertions { model: model.to_string(), assertions: assertions.assertions.len() });
    let asserted: Vec<CheckQuery> = assertions.assertions.into_iter().map(to_asserted).collect::<Result<_, _>>()?;
    let written = services.openfga.write_assertions(call, model, &asserted, bytes).await;
    let written = written.map_err(|problem| RequestKind::Write.refuse(problem))?;
    Ok(with_model(with_state(Response::new(WriteAssertionsResponse {}), written), model))
}

fn to_asserted(assertion: Assertion) -> Result<CheckQuery, Status> {
    let key = assertion.tuple_key.unwrap_or_default();
    let key = names::key(&key.object, &key.relation, &key.user).map_err(|error| invalid(error.to_string()))?;
    let tuple = |tuple| to_tuple(tuple, ErrorCode::ValidationError);
    let contextual = assertion.contextual_tuples.into_iter().map(tuple).collect::<Result<_, _>>()?;
    Ok(CheckQuery { key, contextual, context: to_request_context(assertion.context.as_ref())? })
}

pub(super) async fn read_assertions(
    services: &Arc<Services>,
    request: Request<ReadAssertionsRequest>,
) -> Result<Response<ReadAssertionsResponse>, Status> {
    let (call, message) = resolve_store(services, request).await?;
    let model = named_model(&message.authorization_model_id)?;
    let bytes = services.openfga.read_assertions(call, model).await.map_err(|it| RequestKind::Query.refuse(it))?;
    let kept = Assertions::decode(bytes.as_slice()).map_err(|error| {
        log_error!(%error, "the assertions of a model cannot be read");
        refuse(InternalErrorCode::InternalError, "Internal Server Error")
    })?;
    let authorization_model_id = message.authorization_model_id;
    let message = ReadAssertionsResponse { authorization_model_id, assertions: kept.assertions };
    Ok(with_model(Response::new(message), model))
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Language, ModelUlid, Revision};
    use quorate_service::openfga::StoredSchema;

    use super::*;

    const TYPES: usize = 100;

    /// A request with the empty fields that clients send.
    const REQUEST: &str = r#"{
        "schema_version": "1.1",
        "type_definitions": [
            { "type": "user", "relations": {}, "metadata": null },
            {
                "type": "document",
                "relations": {
                    "writer": { "this": {} },
                    "owner": { "this": {} },
                    "viewer": { "union": { "child": [
                        { "this": {} },
                        { "computedUserset": { "object": "", "relation": "writer" } },
                        { "tupleToUserset": {
                            "tupleset": { "object": "", "relation": "owner" },
                            "computedUserset": { "object": "", "relation": "viewer" }
                        } }
                    ] } }
                },
                "metadata": { "relations": {
                    "writer": { "directly_related_user_types": [{ "type": "user", "condition": "" }], "module": "" },
                    "owner": { "directly_related_user_types": [{ "type": "document" }] },
                    "viewer": { "directly_related_user_types": [{ "type": "user", "wildcard": {} }] }
                }, "module": "", "source_info": null }
            }
        ],
        "conditions": { "late": {
            "name": "late",
            "expression": "hour > 20",
            "parameters": { "hour": { "type_name": "TYPE_NAME_INT", "generic_types": [] } }
        } }
    }"#;

    #[test]
    fn a_model_comes_back_as_it_was_written() {
        let request = quorate_convert::descriptors()
            .get_message_by_name("openfga.v1.WriteAuthorizationModelRequest")
            .expect("there");
        let request = DynamicMessage::deserialize(request, &mut serde_json::Deserializer::from_str(REQUEST));
        let request: WriteAuthorizationModelRequest = request.expect("its JSON").transcode_to().expect("the same");
        let text = to_text(request.clone(), TYPES).expect("small enough");
        assert_eq!(text, to_text(request.clone(), TYPES).expect("small enough"), "one text for one model");
        assert!(text.contains("\"owner\"") && text.find("\"owner\"") < text.find("\"writer\""), "{text}");
        let schema = quorate_core::schema::openfga::parse(&text).expect("the language reads it");
        assert_eq!(schema.definitions.len(), 2);

        let id = ModelUlid::parse("01G5JAVJ41T49E9TT3SKVS7X1J").expect("an id");
        let revision = Revision::new(7);
        let language = Language::Openfga;
        let schema = |text: &str| StoredSchema { revision, written_at: revision, language, text: text.into() };
        let stored = |text: &str| StoredModel { id, schema: schema(text) };
        let model = from_stored(&stored(&text)).expect("it was one");
        assert_eq!(model.id, "01G5JAVJ41T49E9TT3SKVS7X1J");
        assert_eq!((model.type_definitions, model.conditions), (request.type_definitions, request.conditions));

        let written = from_stored(&stored("model\n  schema 1.1\ntype user\n")).expect("the language itself");
        assert_eq!(written.type_definitions[0].r#type, "user");
    }

    #[test]
    fn a_model_is_bounded() {
        let of = |types: usize, name: &str| {
            let definition =
                |at| quorate_wire::openfga::v1::TypeDefinition { r#type: format!("{name}{at}"), ..Default::default() };
            WriteAuthorizationModelRequest {
                type_definitions: (0..types).map(definition).collect(),
                ..Default::default()
            }
        };
        let refused = to_text(of(TYPES + 1, "a"), TYPES).expect_err("too many");
        assert!(refused.message().contains("exceeds the allowed limit of 100;"), "{}", refused.message());
        let refused = to_text(of(TYPES, &"a".repeat(MODEL_BYTES / TYPES)), TYPES).expect_err("too long");
        assert!(refused.message().starts_with("model exceeds size limit"), "{}", refused.message());
    }
}

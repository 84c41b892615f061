//! Parses and writes messages as proto3 JSON for the HTTP API, using the protobuf descriptors: names in lowerCamelCase,
//! enums by name, 64-bit numbers as text.
//!
//! Unknown fields are refused: a misspelled filter must not become a wider filter. `spare_fields.rs` has the exceptions. A
//! field that occurs twice is refused, too.
//! Answers include empty values, as SpiceDB's do, but omit absent messages, for which SpiceDB writes `null`.
//! `typed/` has a fast path for the messages with many items.

use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor, ReflectMessage as _};
use quorate_convert::{descriptors, message_json};
use quorate_runtime::log_error;
use tonic::{Code, Status};

use super::json_limits::{not_json, scan_limits};
use super::spare_fields::without_spare_fields;
use super::typed;
use crate::quotas::MemoryShare;

/// A request, which consists of both parts. No field is in both.
#[derive(Debug)]
pub(super) struct ParsedMessage {
    pub(super) fields: DynamicMessage,
    /// The fields that the fast path has parsed, as protobuf.
    pub(super) encoded: Vec<u8>,
}

impl From<DynamicMessage> for ParsedMessage {
    fn from(fields: DynamicMessage) -> Self {
        Self { fields, encoded: Vec::new() }
    }
}

#[cfg(test)]
impl ParsedMessage {
    /// The message after it was encoded and decoded.
    pub(super) fn received(&self) -> DynamicMessage {
        let bytes = [prost::Message::encode_to_vec(&self.fields), self.encoded.clone()].concat();
        DynamicMessage::decode(self.fields.descriptor(), bytes.as_slice())
            .expect("what is deeper than the other side takes is refused before")
    }
}

pub(super) fn status_descriptor() -> MessageDescriptor {
    descriptors().get_message_by_name("google.rpc.Status").expect("responses of the protocol hold it")
}

/// Parses the message in `text`, after taking its memory from `share`. An empty text is an empty message.
pub(super) fn parse(message: MessageDescriptor, text: &[u8], share: &mut MemoryShare) -> Result<ParsedMessage, Status> {
    parse_as(message, text, share, &DeserializeOptions::new())
}

/// Like [`parse`], for protocols whose clients may send unknown fields.
pub(super) fn parse_known(
    message: MessageDescriptor,
    text: &[u8],
    share: &mut MemoryShare,
) -> Result<ParsedMessage, Status> {
    parse_as(message, text, share, &DeserializeOptions::new().deny_unknown_fields(false))
}

fn parse_as(
    message: MessageDescriptor,
    text: &[u8],
    share: &mut MemoryShare,
    options: &DeserializeOptions,
) -> Result<ParsedMessage, Status> {
    let text = readable(text)?;
    if text.trim_ascii().is_empty() {
        return Ok(DynamicMessage::new(message).into());
    }
    scan_limits(&message, text, share)?;
    if let Some(encoded) = typed::parse(message.full_name(), text) {
        return Ok(ParsedMessage { fields: DynamicMessage::new(message), encoded });
    }
    let mut json = serde_json::Deserializer::from_slice(text);
    let parsed = DynamicMessage::deserialize_with_options(message.clone(), &mut json, options)
        .and_then(|parsed| json.end().map(|()| parsed));
    let parsed = parsed.or_else(|error| match without_spare_fields(&message, text, share) {
        Some(json) => DynamicMessage::deserialize_with_options(message, json, options),
        None => Err(error),
    });
    parsed.map(ParsedMessage::from).map_err(|error| not_json(&error))
}

/// A byte-order mark, with which some editors and shells begin a text.
pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The text of a body without a byte-order mark. Refuses other encodings by their name, since the parser would only say
/// that the first character is wrong.
pub(super) fn readable(text: &[u8]) -> Result<&[u8], Status> {
    let wrong = match text {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, _, ..] | [_, 0, ..] => "UTF-16: send UTF-8",
        [0x1f, 0x8b, ..] => "compressed: send it as it is",
        _ => return Ok(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)),
    };
    Err(Status::invalid_argument(format!("the body is {wrong}")))
}

/// The JSON of `message`.
pub(super) fn write(message: &DynamicMessage) -> Result<Vec<u8>, Status> {
    message_json(message).map_err(|error| {
        log_error!(%error, message = message.descriptor().full_name(), "an answer cannot be written as JSON");
        Status::internal("the answer cannot be written as JSON; use gRPC")
    })
}

/// The JSON of an error: code, message, and the details that a gRPC client would get.
pub(super) fn write_status(status: &Status) -> Vec<u8> {
    let detailed = DynamicMessage::decode(status_descriptor(), status.details()).ok();
    // Details that cannot be shown must not hide the error itself.
    detailed.filter(|_| !status.details().is_empty()).and_then(|detailed| write(&detailed).ok()).unwrap_or_else(|| {
        let text = serde_json::json!({ "code": status.code() as i32, "message": status.message(), "details": [] });
        text.to_string().into_bytes()
    })
}

/// The HTTP code for a gRPC code, as in common gateways.
pub(super) fn http_code(code: Code) -> http::StatusCode {
    use http::StatusCode as Http;
    match code {
        Code::Ok => Http::OK,
        Code::Cancelled => Http::from_u16(499).expect("three digits"), // "client closed request"; it has no name
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => Http::BAD_REQUEST,
        Code::Unauthenticated => Http::UNAUTHORIZED,
        Code::PermissionDenied => Http::FORBIDDEN,
        Code::NotFound => Http::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => Http::CONFLICT,
        Code::ResourceExhausted => Http::TOO_MANY_REQUESTS,
        Code::Unimplemented => Http::NOT_IMPLEMENTED,
        Code::Unavailable => Http::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => Http::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => Http::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Error, ErrorCode};

    use super::*;
    use crate::quotas::MemoryBudget;
    use crate::to_status;

    fn round_trip(message: &str, text: &str) -> Result<String, Status> {
        let message = descriptors().get_message_by_name(&format!("authzed.api.v1.{message}")).expect("it exists");
        let parsed = parse(message, text.as_bytes(), &mut MemoryBudget::default().share())?;
        Ok(String::from_utf8(write(&parsed.received())?).expect("JSON is text"))
    }

    #[test]
    fn messages_are_proto3_json() {
        let cases = [
            // Empty values are written, absent messages are not.
            ("ReadSchemaResponse", "", r#"{"schemaText":""}"#),
            ("Consistency", " \n", "{}"),
            ("Consistency", r#"{"fullyConsistent":true}"#, r#"{"fullyConsistent":true}"#),
            // Both spellings of a name, an enum by name or number, 64 bits as text or number.
            (
                "DeleteRelationshipsResponse",
                r#"{"deletion_progress":1,"relationshipsDeletedCount":18446744073709551615}"#,
                r#"{"deletionProgress":"DELETION_PROGRESS_COMPLETE","relationshipsDeletedCount":"18446744073709551615"}"#,
            ),
            (
                "ContextualizedCaveat",
                r#"{"caveatName":"c","context":{"a":[1,"x",null,{"b":true}]}}"#,
                r#"{"caveatName":"c","context":{"a":[1.0,"x",null,{"b":true}]}}"#,
            ),
            (
                "Relationship",
                r#"{"optionalExpiresAt":"2030-01-02T03:04:05.5Z"}"#,
                r#"{"relation":"","optionalExpiresAt":"2030-01-02T03:04:05.500Z"}"#,
            ),
        ];
        for (message, text, expected) in cases {
            assert_eq!(round_trip(message, text).expect(text), expected, "{message} {text}");
        }
    }

    #[test]
    fn the_refusal_of_a_wrong_encoding_names_that_encoding() {
        let of = |bytes: &[u8]| readable(bytes).map(<[u8]>::to_vec).map_err(|refused| refused.message().to_owned());
        for text in ["", "{", "{}", "\u{feff}{}"] {
            assert_eq!(of(text.as_bytes()), Ok(text.trim_start_matches('\u{feff}').as_bytes().to_vec()), "{text:?}");
        }
        for (bytes, expected) in [
            (&b"\xff\xfe{\0}\0"[..], "UTF-16"),
            (&b"\xfe\xff\0{\0}"[..], "UTF-16"),
            (&b"{\0}\0"[..], "UTF-16"),
            (&b"\x1f\x8b\x08\0"[..], "compressed"),
        ] {
            assert!(of(bytes).is_err_and(|message| message.contains(expected)), "{bytes:?}");
        }
    }

    #[test]
    fn json_that_does_not_match_the_request_is_refused() {
        let deep = format!(r#"{{"context":{{"a":{}{}}}}}"#, "[".repeat(5000), "]".repeat(5000));
        for text in [
            "{",
            "[]",
            "{} {}",
            r#"{"permision":"view"}"#,
            r#"{"permission":1}"#,
            r#"{"consistency":{"fullyConsistent":"yes"}}"#,
            r#"{"consistency":{"fullyConsistent":true,"minimizeLatency":true}}"#,
            r#"{"permission":"view","permission":"edit"}"#,
            deep.as_str(),
        ] {
            let refused = round_trip("CheckPermissionRequest", text).expect_err("refused");
            assert_eq!(refused.code(), Code::InvalidArgument, "{text}");
            assert!(refused.message().len() < 400, "{}", refused.message().len());
        }
    }

    #[test]
    fn an_error_shows_what_a_grpc_client_would_get() {
        let error = Error::new(ErrorCode::UnknownDefinition, "no such type").with("definition_name", "document");
        let text = String::from_utf8(write_status(&to_status(error))).expect("JSON is text");
        let expected = concat!(
            r#"{"code":9,"message":"no such type","details":[{"@type":"type.googleapis.com/google.rpc.ErrorInfo","#,
            r#""reason":"ERROR_REASON_UNKNOWN_DEFINITION","domain":"authzed.com","#,
            r#""metadata":{"definition_name":"document"}}]}"#
        );
        assert_eq!(text, expected);
        let plain = write_status(&Status::not_found("Not Found"));
        assert_eq!(plain, br#"{"code":5,"details":[],"message":"Not Found"}"#);
    }
}

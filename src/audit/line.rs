//! One line of the audit log, and its encoding. Its content comes from clients or from the data; JSON keeps it on one
//! line.

use std::ops::Not;

use http::{HeaderName, HeaderValue};
use jiff::Timestamp;
use quorate_wire::metadata;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use tonic::Code;

use crate::answer::AnswerSummary;
use crate::request::RequestSummary;

/// [`metadata::ACTOR`], as the name of a header.
pub const ACTOR: HeaderName = HeaderName::from_static(metadata::ACTOR);
/// The maximum length of an actor; a longer one is cut.
const ACTOR_BYTES: usize = 256;
/// The maximum length of a client's request id; a longer one is replaced.
const REQUEST_ID_BYTES: usize = 128;
/// The maximum length of a line. A longer line is written without the details of the request, and says so.
const MAX_LINE_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Change,
    Read,
    /// A call that was refused before it ran.
    Refused,
}

impl Kind {
    pub(crate) const ALL: [Self; 3] = [Self::Change, Self::Read, Self::Refused];

    pub fn name(self) -> &'static str {
        match self {
            Self::Change => "change",
            Self::Read => "read",
            Self::Refused => "refused",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It was accepted, and a later line has the result.
    Begun,
    Done,
    /// A part of it took effect.
    Partly,
    /// It failed and had no effect.
    Refused,
    /// It failed, and may have begun something.
    Failed,
    /// Whether it took effect is not known.
    Unknown,
}

/// Why a check has a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Selection {
    /// Its call is in the sample of all reads.
    Sample,
    Denied,
    /// All checks of its resource's type are recorded.
    Type,
}

/// A relationship on the way from the resource of an allowed check to its subject.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PathStep {
    pub relationship: String,
    /// The index of the change that wrote it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_at: Option<u64>,
    /// Whether it came with the query, and is not stored.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub brought: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caveat: Option<String>,
    /// The values that the caveat was evaluated with, as far as they may appear.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub values: Option<Value>,
}

/// The actor that this metadata names.
pub fn actor(value: &HeaderValue) -> String {
    let bytes = value.as_bytes();
    String::from_utf8_lossy(bytes.get(..ACTOR_BYTES).unwrap_or(bytes)).into_owned()
}

/// Whether a client's `x-request-id` is harmless enough to be kept.
pub fn is_request_id(value: &HeaderValue) -> bool {
    !value.is_empty() && value.len() <= REQUEST_ID_BYTES && value.as_bytes().iter().all(u8::is_ascii_graphic)
}

/// The name of a code in gRPC.
pub fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

#[derive(Debug, Clone, Default, Serialize)]
pub struct Caller {
    /// `x-request-id`.
    pub request_id: String,
    /// The name of the key; `None` for an unknown key, and for a token.
    pub key: Option<String>,
    /// The holder of a valid token. It has a field of its own, since a subject can be spelled like the name of a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<TokenHolder>,
    /// On whose behalf the caller says that it calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// The address that the connection came from.
    pub peer: Option<String>,
    /// `grpc`, `json` or `gateway`.
    pub via: &'static str,
    /// Service and method.
    pub method: String,
    /// Whether the call asks about an earlier state, so that its answer says nothing about access now.
    #[serde(skip_serializing_if = "Not::not")]
    pub past: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenHolder {
    /// The value of `iss`.
    pub issuer: String,
    /// The value of `sub`, or of the claim that takes its place.
    pub subject: String,
}

/// A line of the audit log.
#[derive(Debug, Clone, Serialize)]
pub struct Line {
    /// The time at which the line was made, by the clock of its machine.
    #[serde(serialize_with = "rfc3339")]
    pub time: Timestamp,
    pub kind: Kind,
    /// The node that received the call; `None` while it is not a member, and on an edge.
    pub node: Option<u64>,
    /// The name of the edge that received the call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edge: Option<String>,
    #[serde(flatten)]
    pub caller: Caller,
    /// The id of the store, if the call named one or its key is bound to one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The name of that store; edges do not know it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "sorted")]
    pub what: Option<RequestSummary>,
    /// The consistency in effect for a read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "sorted")]
    pub answer: Option<AnswerSummary>,
    /// Why a check has this line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selected: Option<Selection>,
    /// The relationships that allowed a check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<Vec<PathStep>>,
    /// Whether the check should have a path, but all or part of it is missing.
    #[serde(skip_serializing_if = "Not::not")]
    pub path_incomplete: bool,
    /// Whether an edge has the answer from the cluster.
    #[serde(skip_serializing_if = "Not::not")]
    pub forwarded: bool,
    /// The number of a line that continues the first one of a change, from 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part: Option<usize>,
    /// In a first line whose list is continued, the number of all lines of the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts: Option<usize>,
    /// The reason that the caller gave for a change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_reason: Option<String>,
    pub outcome: Outcome,
    /// The code, as gRPC writes it.
    pub code: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The index of the first log entry, if the call caused several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_index: Option<u64>,
    /// The log index at which the call took effect, or that a read was answered from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The zookie that a change was answered with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zookie: Option<String>,
    /// Whether the call repeated an earlier one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repetition: Option<bool>,
    /// The number of refused calls since the previous such line that got no line, because there were too many.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suppressed: Option<u64>,
}

pub(crate) fn rfc3339<S: Serializer>(time: &Timestamp, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(&format_args!("{time:.6}"))
}

/// Writes a value with its fields in alphabetical order, as `what` and `answer` have them in all versions.
fn sorted<S: Serializer>(value: &impl Serialize, to: S) -> Result<S::Ok, S::Error> {
    serde_json::to_value(value).map_err(serde::ser::Error::custom)?.serialize(to)
}

/// The kind of the line of a [`Gap`].
pub(crate) const GAP: &str = "gap";

/// What an output has missed since its last such line.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Gap {
    pub instance: String,
    /// The number of lines that were lost.
    pub lost: u64,
    /// The number of denied calls that got no line, because there were too many.
    pub suppressed: u64,
    /// Whether the process before this one ended without stopping. Then more may be lost than is counted.
    #[serde(skip_serializing_if = "Not::not")]
    pub killed: bool,
}

impl Gap {
    /// Encodes the line, with the current time and its line break.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct GapLine<'a> {
            #[serde(serialize_with = "rfc3339")]
            time: Timestamp,
            kind: &'static str,
            #[serde(flatten)]
            gap: &'a Gap,
        }
        let line = GapLine { time: Timestamp::now(), kind: GAP, gap: self };
        let mut bytes = serde_json::to_vec(&line).expect("a line is plain data with string keys");
        bytes.push(b'\n');
        bytes
    }
}

impl Line {
    /// The line of a call that has just succeeded, without any details.
    pub fn new(kind: Kind, caller: Caller) -> Self {
        Self {
            time: Timestamp::now(),
            kind,
            node: None,
            edge: None,
            caller,
            store: None,
            store_name: None,
            what: None,
            consistency: None,
            answer: None,
            selected: None,
            path: None,
            path_incomplete: false,
            forwarded: false,
            part: None,
            parts: None,
            write_reason: None,
            outcome: Outcome::Done,
            code: "OK",
            reason: None,
            first_index: None,
            index: None,
            zookie: None,
            repetition: None,
            suppressed: None,
        }
    }

    /// Encodes the line, with its line break.
    pub fn to_bytes(&self) -> Vec<u8> {
        let write = |line: &Self| serde_json::to_vec(line).expect("a line is plain data with string keys");
        let mut bytes = write(self);
        if bytes.len() >= MAX_LINE_BYTES {
            let what = Some(RequestSummary::LeftOut(format!("left out: the line had {} bytes", bytes.len())));
            bytes = write(&Self { what, answer: None, path: None, ..self.clone() });
        }
        bytes.push(b'\n');
        bytes
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn line(query: String) -> Line {
        let caller = Caller {
            request_id: "r\n\"1".to_owned(),
            key: Some("billing".to_owned()),
            token: None,
            actor: None,
            peer: Some("10.0.0.1:5".to_owned()),
            via: "grpc",
            method: "a/B".to_owned(),
            past: false,
        };
        Line {
            time: Timestamp::from_millisecond(1_750_000_000_123).expect("in range"),
            node: Some(2),
            what: Some(RequestSummary::check(query)),
            index: Some(7),
            repetition: Some(false),
            ..Line::new(Kind::Change, caller)
        }
    }

    #[test]
    fn a_line_is_one_json_object_whatever_is_in_it() {
        let bytes = line("a\nb".to_owned()).to_bytes();
        let text = String::from_utf8(bytes).expect("JSON is text");
        assert_eq!(text.matches('\n').count(), 1);
        let read: Value = serde_json::from_str(&text).expect("JSON");
        let expected = json!({
            "time": "2025-06-15T15:06:40.123000Z", "kind": "change", "node": 2, "request_id": "r\n\"1",
            "key": "billing", "peer": "10.0.0.1:5", "via": "grpc", "method": "a/B", "what": { "check": "a\nb" },
            "outcome": "done", "code": "OK", "index": 7, "repetition": false,
        });
        assert_eq!(read, expected);
    }

    #[test]
    fn an_oversized_line_drops_the_request_but_keeps_key_and_index() {
        let bytes = line("x".repeat(MAX_LINE_BYTES)).to_bytes();
        assert!(bytes.len() < 1024);
        let read: Value = serde_json::from_slice(&bytes).expect("JSON");
        assert_eq!((&read["key"], &read["index"]), (&json!("billing"), &json!(7)));
        assert!(read["what"].as_str().expect("text").starts_with("left out"));
    }
}

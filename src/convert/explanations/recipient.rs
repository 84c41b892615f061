//! Prepares the explanation of a check for one client: in the form that the request asks for, and redacted to
//! the object types that the client's API key is bound to. Nodes and edges send every explanation through an
//! [`ExplanationRecipient`].
//!
//! The typed forms (a `quorate.v1.Explanation` as protobuf or JSON) have no call of their own. They replace the debug
//! trace in the calls that have one, so a key's scopes and bindings, minimum consistency levels, quotas and the audit
//! log cannot differ between the forms. Those messages are SpiceDB's, and get no extra field: the explanation is the
//! `source` field of a trace's only step, whose `trace_operation_id` names the encoding.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost_reflect::DynamicMessage;
use quorate_core::model::KeyBinding;
use quorate_wire::authzed::v1::{CheckDebugTrace, DebugInformation};
use quorate_wire::metadata;
use quorate_wire::quorate::v1::Explanation;
use tonic::codegen::http::{HeaderMap, HeaderName};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{IntoRequest, Request};

use super::redaction::redact;
use super::trace::to_trace;
use crate::descriptors::{descriptors, message_json};

const TYPED: &str = "typed";
const JSON: &str = "json";

/// The values of `trace_operation_id` for the typed forms.
const AS_PROTOBUF: &str = "quorate.v1.Explanation+base64";
const AS_JSON: &str = "quorate.v1.Explanation+json";

/// The form in which a request with tracing gets its explanations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExplanationForm {
    /// A trace of SpiceDB's protocol.
    Trace,
    /// A `quorate.v1.Explanation`, as protobuf in Base64.
    Typed,
    /// A `quorate.v1.Explanation`, as JSON: for clients without protobuf, such as the console.
    Json,
}

impl ExplanationForm {
    /// The form that a request with this metadata asks for.
    pub fn from_metadata(metadata: &MetadataMap) -> Self {
        static PROOF_HEADER: HeaderName = HeaderName::from_static(metadata::PROOF);
        let headers: &HeaderMap = metadata.as_ref();
        match headers.get(&PROOF_HEADER).and_then(|form| form.to_str().ok()) {
            Some(TYPED) => Self::Typed,
            Some(JSON) => Self::Json,
            Some(_) | None => Self::Trace,
        }
    }

    /// Makes a request ask for this form.
    pub fn request<T>(self, request: impl IntoRequest<T>) -> Request<T> {
        let mut request = request.into_request();
        let form = match self {
            Self::Trace => return request,
            Self::Typed => TYPED,
            Self::Json => JSON,
        };
        request.metadata_mut().insert(metadata::PROOF, MetadataValue::from_static(form));
        request
    }
}

/// The typed explanation in an answer; `None` if the server has sent a trace instead.
pub fn typed_explanation(debug: &DebugInformation) -> Option<Explanation> {
    let step = debug.check.as_ref().filter(|step| step.trace_operation_id == AS_PROTOBUF)?;
    Explanation::decode(STANDARD.decode(&step.source).ok()?.as_slice()).ok()
}

/// The JSON of an explanation, as the gateway spells messages; `None` for a value that JSON cannot express.
fn to_json(explanation: &Explanation) -> Option<String> {
    let descriptor = descriptors().get_message_by_name("quorate.v1.Explanation").expect("it is in proof.proto");
    let mut message = DynamicMessage::new(descriptor);
    message.transcode_from(explanation).ok()?;
    String::from_utf8(message_json(&message).ok()?).ok()
}

/// The step that carries an encoded explanation.
fn carrier(encoding: &str, source: String) -> CheckDebugTrace {
    CheckDebugTrace { trace_operation_id: encoding.to_owned(), source, ..CheckDebugTrace::default() }
}

/// The client that explanations are for.
#[derive(Debug, Clone, Copy)]
pub struct ExplanationRecipient<'a> {
    pub binding: &'a KeyBinding,
    /// The form that it asks for.
    pub form: ExplanationForm,
}

impl ExplanationRecipient<'_> {
    /// As much of an explanation as the key may read, in the requested form.
    pub fn debug_information(self, mut explanation: Explanation, schema_used: String) -> DebugInformation {
        redact(&mut explanation, self.binding);
        let check = match self.form {
            ExplanationForm::Trace => to_trace(&explanation),
            ExplanationForm::Typed => Some(carrier(AS_PROTOBUF, STANDARD.encode(explanation.encode_to_vec()))),
            ExplanationForm::Json => to_json(&explanation).map(|json| carrier(AS_JSON, json)),
        };
        DebugInformation { check, schema_used }
    }

    /// The form in which an edge asks a node for this client: only [`ExplanationForm::Typed`] can be redacted.
    pub fn upstream_form(self) -> ExplanationForm {
        if self.binding.types().is_some() { ExplanationForm::Typed } else { self.form }
    }

    /// What the client gets of a node's answer to a request in the [upstream form](Self::upstream_form). A trace cannot be
    /// redacted, so a key that is bound to types gets none.
    pub fn relay(self, debug: DebugInformation) -> DebugInformation {
        if self.binding.types().is_none() {
            return debug;
        }
        match typed_explanation(&debug) {
            Some(explanation) => self.debug_information(explanation, debug.schema_used),
            None => DebugInformation { check: None, ..debug },
        }
    }
}

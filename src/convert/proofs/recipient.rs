//! Who gets a proof: the form that the request asks for, and the binding of its key. Nodes and edges hand out every
//! proof through a [`ProofRecipient`].
//!
//! The typed form has no call of its own. It takes the place of the trace in the calls that have one, so scopes,
//! bindings, floors, quotas and the audit log cannot differ between the forms.

use prost::Message as _;
use prost_types::Any;
use quorate_core::model::KeyBinding;
use quorate_wire::authzed::v1::DebugInformation;
use quorate_wire::quorate::v1::Explanation;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{IntoRequest, Request};

use super::redaction::redact;
use super::trace::{to_trace, without_reasons};

/// The metadata that chooses the form. Earlier nodes and edges ignore it; such an edge would refuse a name that begins
/// with `quorate-`.
const FORM: &str = "x-quorate-proof";
const TYPED: &str = "typed";
const EXPLANATION_TYPE_URL: &str = "type.googleapis.com/quorate.v1.Explanation";

/// The form in which a request with tracing gets its proofs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProofForm {
    /// A trace of SpiceDB's protocol.
    Trace,
    /// A `quorate.v1.Explanation`.
    Typed,
}

impl ProofForm {
    /// The form that a request with this metadata asks for.
    #[must_use]
    pub fn from_metadata(metadata: &MetadataMap) -> Self {
        if metadata.get(FORM).is_some_and(|form| form.as_bytes() == TYPED.as_bytes()) {
            Self::Typed
        } else {
            Self::Trace
        }
    }

    /// Makes a request ask for this form.
    #[must_use]
    pub fn request<T>(self, request: impl IntoRequest<T>) -> Request<T> {
        let mut request = request.into_request();
        if self == Self::Typed {
            request.metadata_mut().insert(FORM, MetadataValue::from_static(TYPED));
        }
        request
    }
}

/// The typed explanation in an answer; `None` if the server has sent a trace instead.
#[must_use]
pub fn typed_explanation(debug: &DebugInformation) -> Option<Explanation> {
    let packed = debug.quorate_explanation.as_ref().filter(|packed| packed.type_url == EXPLANATION_TYPE_URL)?;
    Explanation::decode(packed.value.as_slice()).ok()
}

/// The client that proofs are for.
#[derive(Debug, Clone, Copy)]
pub struct ProofRecipient<'a> {
    /// The binding of its key.
    pub binding: &'a KeyBinding,
    /// The form that it asks for.
    pub form: ProofForm,
}

impl ProofRecipient<'_> {
    /// As much of an explanation as the key may read, in the requested form.
    #[must_use]
    pub fn debug_information(self, mut explanation: Explanation, schema_used: String) -> DebugInformation {
        redact(&mut explanation, self.binding);
        match self.form {
            ProofForm::Trace => {
                DebugInformation { check: to_trace(&explanation), schema_used, quorate_explanation: None }
            }
            ProofForm::Typed => {
                let packed = Any { type_url: EXPLANATION_TYPE_URL.to_owned(), value: explanation.encode_to_vec() };
                DebugInformation { check: None, schema_used, quorate_explanation: Some(packed) }
            }
        }
    }

    /// The form in which an edge asks a node for this client: only the typed one can be redacted.
    #[must_use]
    pub fn upstream_form(self) -> ProofForm {
        if self.binding.types().is_some() { ProofForm::Typed } else { self.form }
    }

    /// What the client gets of a node's answer to a request in the [upstream form](Self::upstream_form). An earlier node
    /// sends a trace whatever was asked; of that, a key that is bound to types gets only the result.
    #[must_use]
    pub fn relay(self, debug: DebugInformation) -> DebugInformation {
        if self.binding.types().is_none() {
            return debug;
        }
        match typed_explanation(&debug) {
            Some(explanation) => self.debug_information(explanation, debug.schema_used),
            None => DebugInformation { check: debug.check.map(without_reasons), quorate_explanation: None, ..debug },
        }
    }
}

//! Converts an authorization decision to HTTP for a gateway (a reverse proxy): the headers that a gateway adds to an
//! allowed request, or the response to a denied one.
//! Detailed reasons are only for operators, since they name headers, claims and rules.
//!
//! Invariant: all of these headers are always set, and never empty. If one were missing, a gateway would forward the client's
//! own header; and some gateways drop empty headers.

use http::{HeaderName, HeaderValue, StatusCode};

use crate::gate_decision::{GateDecision, Grant, OriginalRequest};

/// Filters of the log know this code by this name.
const LOG_TARGET: &str = "quorate_gate::gate";

/// The headers, in the order of the values from `granted`.
pub const GRANTED: [HeaderName; 5] = [
    HeaderName::from_static("x-quorate-decision"),
    HeaderName::from_static("x-quorate-subject"),
    HeaderName::from_static("x-quorate-resource"),
    HeaderName::from_static("x-quorate-permission"),
    HeaderName::from_static("x-quorate-zookie"),
];

/// The value of a header without information.
const NOTHING: HeaderValue = HeaderValue::from_static("-");

/// The headers and their values for a request that may pass.
pub(crate) fn granted(grant: &Grant) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
    let value = |text: String| {
        HeaderValue::try_from(text.into_bytes()).ok().filter(|value| !value.is_empty()).unwrap_or(NOTHING)
    };
    let (decision, answered) = match grant {
        Grant::Open => ("open", None),
        Grant::Answered { item, zookie } => ("allowed", Some((item, zookie))),
        Grant::Elsewhere(None) => ("off", None),
        Grant::Elsewhere(Some(own)) => match own.as_ref() {
            GateDecision::Allowed(Grant::Answered { item, zookie }) => ("shadow-allowed", Some((item, zookie))),
            GateDecision::Allowed(Grant::Open | Grant::Elsewhere(_)) => ("shadow-allowed", None),
            GateDecision::Denied(_) | GateDecision::AmbiguousId(_) | GateDecision::Anonymous(_) => {
                ("shadow-denied", None)
            }
            GateDecision::Unavailable(_) => ("shadow-undecided", None),
        },
    };
    let decision = HeaderValue::from_static(decision);
    let values = match answered {
        None => [decision, NOTHING, NOTHING, NOTHING, NOTHING],
        Some((item, zookie)) => [
            decision,
            value(item.subject.to_string()),
            value(item.resource.to_string()),
            value(item.permission.to_string()),
            value(zookie.clone()),
        ],
    };
    GRANTED.into_iter().zip(values)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeniedResponse {
    pub(crate) code: StatusCode,
    pub(crate) text: &'static str,
}

/// Returns the grant of an allowed request, and a refusal for everything else.
pub(crate) fn grant(decision: GateDecision, original: &OriginalRequest<'_>) -> Result<Grant, DeniedResponse> {
    let (refused, why) = match decision {
        GateDecision::Allowed(grant) => return Ok(grant),
        GateDecision::Denied(why) => (DeniedResponse { code: StatusCode::FORBIDDEN, text: "access denied\n" }, why),
        GateDecision::AmbiguousId(why) => {
            let text =
                "access denied: an id contains =, and the setting id_escaping is missing in the gateway's rules\n";
            (DeniedResponse { code: StatusCode::FORBIDDEN, text }, why)
        }
        GateDecision::Anonymous(why) => {
            (DeniedResponse { code: StatusCode::UNAUTHORIZED, text: "credentials needed\n" }, why)
        }
        GateDecision::Unavailable(why) => {
            let text = "access cannot be decided now; try again later\n";
            (DeniedResponse { code: StatusCode::SERVICE_UNAVAILABLE, text }, why)
        }
    };
    let path = original.target.split('?').next().unwrap_or_default();
    tracing::debug!(target: LOG_TARGET, code = refused.code.as_u16(), method = original.method, path, why, "a request does \
        not pass");
    Err(refused)
}

//! Converts the checks of gateways and AuthZEN to requests of `authzed.api.v1`, and the responses to decisions. A node
//! sends these requests to its own services, and an edge (a sidecar) sends them to a node.

use prost::Message as _;
use quorate_convert::{from_context, from_object, from_subject, to_decision, to_request_context};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Decision, Error, limits};
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as PairResponse;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsPair, CheckBulkPermissionsRequest, CheckBulkPermissionsRequestItem,
    CheckBulkPermissionsResponse, CheckPermissionRequest, CheckPermissionResponse, Consistency,
};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::decide::{Answer, Answers, Cause, DecisionError};

/// Refuses a context that is too large for a request.
pub fn limit_context(context: &CaveatContext) -> Result<(), Error> {
    if context.is_empty() { Ok(()) } else { to_request_context(Some(&from_context(context))).map(drop) }
}

/// The size of a context in a request.
pub(crate) fn context_bytes(context: &CaveatContext) -> usize {
    from_context(context).encoded_len()
}

/// Refuses a request whose checks have this many `bytes` of context together, if that is too much.
pub(crate) fn limit_contexts(bytes: usize) -> Result<(), DecisionError> {
    if bytes <= limits::AUTHZEN_CONTEXTS_BYTES {
        return Ok(());
    }
    let message = format!(
        "the contexts and properties of all checks are too large together: the limit is {} MiB, and shared ones count for each \
         check; split the request, or omit unused values",
        limits::AUTHZEN_CONTEXTS_BYTES >> 20
    );
    Err(DecisionError::new(Cause::Malformed, message))
}

fn bulk_item(item: &CheckItem) -> CheckBulkPermissionsRequestItem {
    CheckBulkPermissionsRequestItem {
        resource: Some(from_object(&item.resource)),
        permission: item.permission.to_string(),
        subject: Some(from_subject(&item.subject)),
        context: (!item.context.is_empty()).then(|| from_context(&item.context)),
    }
}

/// The request for one check, without a trace.
pub fn check_request(item: &CheckItem, consistency: Option<Consistency>) -> CheckPermissionRequest {
    let CheckBulkPermissionsRequestItem { resource, permission, subject, context } = bulk_item(item);
    CheckPermissionRequest { consistency, resource, permission, subject, context, with_tracing: false }
}

/// The request for several checks, without traces.
pub fn bulk_check_request(items: &[CheckItem], consistency: Option<Consistency>) -> CheckBulkPermissionsRequest {
    CheckBulkPermissionsRequest { consistency, items: items.iter().map(bulk_item).collect(), with_tracing: false }
}

/// The result of one check in a bulk response.
pub fn bulk_decision(pair: &CheckBulkPermissionsPair) -> Result<Decision, DecisionError> {
    match &pair.response {
        Some(PairResponse::Item(item)) => {
            to_decision(item.permissionship(), item.partial_caveat_info.as_ref()).ok_or_else(no_decision)
        }
        Some(PairResponse::Error(error)) => {
            let details = error.encode_to_vec().into();
            Err(DecisionError::from_status(&Status::with_details(Code::from(error.code), &error.message, details)))
        }
        None => Err(no_decision()),
    }
}

fn no_decision() -> DecisionError {
    DecisionError::unavailable("a node answered without a decision")
}

impl TryFrom<CheckPermissionResponse> for Answer {
    type Error = DecisionError;

    fn try_from(response: CheckPermissionResponse) -> Result<Self, DecisionError> {
        let decision = to_decision(response.permissionship(), response.partial_caveat_info.as_ref());
        Ok(Self { decision: decision.ok_or_else(no_decision)?, zookie: response.checked_at.unwrap_or_default().token })
    }
}

impl From<CheckBulkPermissionsResponse> for Answers {
    fn from(response: CheckBulkPermissionsResponse) -> Self {
        let decisions = response.pairs.iter().map(bulk_decision).collect();
        Self { decisions, zookie: response.checked_at.unwrap_or_default().token }
    }
}

impl DecisionError {
    /// What a failed call means for a client of another protocol.
    pub fn from_status(status: &Status) -> Self {
        let reason = status.get_details_error_info().map(|info| info.reason).unwrap_or_default();
        let retry_after = status.get_details_retry_info().and_then(|info| info.retry_delay);
        Self { cause: Cause::from_status(status.code(), &reason), message: status.message().to_owned(), retry_after }
    }
}

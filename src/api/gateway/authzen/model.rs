//! Answers AuthZEN queries under the OpenFGA authorization model that a header names, as OpenFGA's own AuthZEN does.
//! These queries go to the gRPC service of OpenFGA's protocol, the only one whose requests can name a model.

use http::HeaderMap;
use quorate_core::model::{Decision, RelationName, StoreUlid, TypeName};
use quorate_gate::{Answers, Cause, DecisionError, QueryContext};
use quorate_service::CheckItem;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::metadata;
use quorate_wire::openfga::v1::batch_check_single_result::CheckResult;
use quorate_wire::openfga::v1::check_error::Code;
use quorate_wire::openfga::v1::{
    BatchCheckItem, BatchCheckRequest, BatchCheckSingleResult, CheckRequestTupleKey, ConsistencyPreference, ErrorCode,
    ReadAuthorizationModelRequest,
};

use super::backend::GrpcBackend;
use crate::openfga::MODEL;
use crate::shared_checks::SharedChecks;

/// The calls that answer such queries.
pub(super) const CHECKS: &str = "/openfga.v1.OpenFGAService/BatchCheck";
pub(super) const MODELS: &str = "/openfga.v1.OpenFGAService/ReadAuthorizationModel";

/// The model that a request names.
#[derive(Debug)]
pub(super) struct NamedModel {
    store: StoreUlid,
    id: String,
}

/// Whether a request names a model.
pub(super) fn is_named(headers: &HeaderMap) -> bool {
    headers.get_all(MODEL).iter().any(|model| !model.is_empty())
}

impl NamedModel {
    /// The model of `store` that a request with these headers names; `None` for the latest.
    pub(super) fn find(headers: &HeaderMap, store: StoreUlid) -> Result<Option<Self>, DecisionError> {
        let mut named = headers.get_all(MODEL).iter().filter(|model| !model.is_empty());
        match (named.next(), named.next()) {
            (None, _) => Ok(None),
            (Some(id), None) => Ok(Some(Self { store, id: String::from_utf8_lossy(id.as_bytes()).into_owned() })),
            (Some(_), Some(_)) => {
                const MESSAGE: &str = "Openfga-Authorization-Model-Id is given twice; name one model";
                Err(DecisionError::new(Cause::Malformed, MESSAGE))
            }
        }
    }

    /// Answers queries from one state.
    pub(super) async fn check_all(
        &self,
        backend: &GrpcBackend,
        queries: Vec<CheckItem>,
        asking: &QueryContext<'_>,
    ) -> Result<Answers, DecisionError> {
        let count = queries.len();
        let check = |(at, query): (usize, &CheckItem)| BatchCheckItem {
            tuple_key: Some(CheckRequestTupleKey {
                user: query.subject.to_string(),
                relation: query.permission.to_string(),
                object: query.resource.to_string(),
            }),
            contextual_tuples: None,
            context: None,
            correlation_id: at.to_string(),
        };
        // A zookie is passed on as a header.
        let consistency = match backend.consistency(&asking.freshness).and_then(|mode| mode.requirement) {
            Some(Requirement::FullyConsistent(_)) => ConsistencyPreference::HigherConsistency,
            Some(Requirement::MinimizeLatency(_)) => ConsistencyPreference::MinimizeLatency,
            Some(Requirement::AtLeastAsFresh(_) | Requirement::AtExactSnapshot(_)) | None => {
                ConsistencyPreference::Unspecified
            }
        };
        let message = BatchCheckRequest {
            store_id: self.store.to_string(),
            checks: queries.iter().enumerate().map(check).collect(),
            authorization_model_id: self.id.clone(),
            consistency: consistency.into(),
        };
        let mut request = backend.request(CHECKS, message)?;
        request.extensions_mut().insert(SharedChecks(queries.into()));
        let answer =
            backend.openfga().batch_check(request).await.map_err(|status| DecisionError::from_status(&status))?;
        let zookie = answer
            .metadata()
            .get(metadata::ZOOKIE)
            .and_then(|zookie| zookie.to_str().ok())
            .unwrap_or_default()
            .to_owned();
        let mut results = answer.into_inner().result;
        let decisions = (0..count).map(|at| decision(results.remove(&at.to_string()))).collect();
        Ok(Answers { decisions, zookie })
    }

    /// The relations of a type in this model.
    pub(super) async fn relations(
        &self,
        backend: &GrpcBackend,
        of: &TypeName,
    ) -> Result<Vec<RelationName>, DecisionError> {
        let message = ReadAuthorizationModelRequest { store_id: self.store.to_string(), id: self.id.clone() };
        let request = backend.request(MODELS, message)?;
        let answer = backend
            .openfga()
            .read_authorization_model(request)
            .await
            .map_err(|status| DecisionError::from_status(&status))?;
        let model = answer.into_inner().authorization_model.unwrap_or_default();
        let definition = model.type_definitions.into_iter().find(|definition| definition.r#type == of.as_str());
        let names = definition.into_iter().flat_map(|definition| definition.relations.into_keys());
        let name =
            |name: String| RelationName::kept(&name).map_err(|error| DecisionError::unavailable(error.to_string()));
        names.map(name).collect()
    }
}

/// Converts a result to a decision. An error of the query means that the model does not know it, or lacks a value.
fn decision(result: Option<BatchCheckSingleResult>) -> Result<Decision, DecisionError> {
    const TOO_COMPLEX: i32 = ErrorCode::AuthorizationModelResolutionTooComplex as i32;
    match result.and_then(|result| result.check_result) {
        Some(CheckResult::Allowed(true)) => Ok(Decision::Allowed),
        Some(CheckResult::Allowed(false)) => Ok(Decision::Denied),
        Some(CheckResult::Error(error)) => {
            let cause = match error.code {
                Some(Code::InputError(code)) if code != TOO_COMPLEX => Cause::Unfit,
                Some(Code::InputError(_) | Code::InternalError(_)) | None => Cause::Unavailable,
            };
            Err(DecisionError::new(cause, error.message))
        }
        None => Err(DecisionError::unavailable("a query was not answered")),
    }
}

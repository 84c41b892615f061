//! Handles the query calls of `openfga.v1`: `Check`, `BatchCheck`, `Expand`, and the lists of objects and users.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_audit::RequestSummary;
use quorate_core::model::{KeyBinding, ObjectRef, RelationName, TypeName, limits};
use quorate_runtime::request_attributes::note_request;
use quorate_service::openfga::{CheckQuery, ModelAnswer, ObjectStream, OpenfgaError, QueryOptions};
use quorate_service::{Call, Consistency, ResourceQuery, Services, SubjectQuery};
use quorate_wire::openfga::v1::batch_check_single_result::CheckResult;
use quorate_wire::openfga::v1::{
    BatchCheckItem, BatchCheckRequest, BatchCheckResponse, BatchCheckSingleResult, CheckError, CheckRequest,
    CheckRequestTupleKey, CheckResponse, ContextualTupleKeys, ErrorCode, ExpandRequest, ExpandResponse,
    InternalErrorCode, ListObjectsRequest, ListObjectsResponse, ListUsersRequest, ListUsersResponse,
    StreamedListObjectsRequest, StreamedListObjectsResponse, UsersetTree, check_error,
};
use tonic::{Request, Response, Status};

use super::convert::{from_tree, from_user, invalid, to_contextual, to_contextual_list, to_query, to_request_context};
use super::error_codes::{RequestKind, from_error, refuse};
use super::request_context::{consistency, model, model_response, resolve_store};
use super::{ErrorNumber, names, number_of};
use crate::audit::summary;
use crate::key_binding::binding;
use crate::shared_checks::SharedChecks;

/// The maximum size of the names in a list that is sent as one message.
const LIST_BYTES: usize = limits::MESSAGE_BYTES;
const TOO_LONG: &str = "there are more objects than one answer can hold; use StreamedListObjects";

fn refuse_query(problem: OpenfgaError) -> Status {
    RequestKind::Query.refuse(problem)
}

fn refuse_list(problem: OpenfgaError) -> Status {
    RequestKind::List.refuse(problem)
}

/// The options of a query whose contextual tuples are in a message of their own.
fn query_options(
    consistency: Consistency,
    model_id: &str,
    tuples: Option<ContextualTupleKeys>,
    context: Option<&prost_types::Struct>,
) -> Result<QueryOptions, Status> {
    Ok(QueryOptions {
        model: model(model_id)?,
        consistency,
        contextual: to_contextual(tuples)?,
        context: to_request_context(context)?,
    })
}

pub(super) async fn check(
    services: &Arc<Services>,
    request: Request<CheckRequest>,
) -> Result<Response<CheckResponse>, Status> {
    let consistency = consistency(request.metadata(), request.get_ref().consistency);
    let binding = binding(&request)?;
    let (call, message) = resolve_store(services, request).await?;
    let CheckRequestTupleKey { user, relation, object } = message.tuple_key.unwrap_or_default();
    let query = to_query(&object, &relation, &user)?;
    let tuples = message.contextual_tuples;
    let context = message.context.as_ref();
    let options = query_options(consistency, &message.authorization_model_id, tuples, context)?;
    note_request(|| RequestSummary::check(query.to_string()));
    binding.require(&query.resource.object_type).map_err(from_error)?;
    let answer = services.openfga.check(call, options, query).await.map_err(refuse_query)?;
    Ok(model_response(answer, |allowed| CheckResponse { allowed, resolution: String::new() }))
}

pub(super) async fn batch_check(
    services: &Arc<Services>,
    request: Request<BatchCheckRequest>,
) -> Result<Response<BatchCheckResponse>, Status> {
    let consistency = consistency(request.metadata(), request.get_ref().consistency);
    let binding = binding(&request)?;
    let shared = request.extensions().get::<SharedChecks>().cloned();
    let (call, message) = resolve_store(services, request).await?;
    let BatchCheckRequest { store_id: _, checks, authorization_model_id, consistency: _ } = message;
    validate_batch(&checks, services.openfga.limits.max_checks_per_batch_check)?;
    let model = model(&authorization_model_id)?;
    let mut results = BTreeMap::new();
    let mut ids = Vec::new();
    let mut queries = Vec::new();
    for (at, item) in checks.into_iter().enumerate() {
        let id = item.correlation_id.clone();
        // An error in one query does not affect the others.
        match to_check_query(item) {
            Ok(mut query) => {
                if let Some(check) = shared.as_ref().and_then(|shared| shared.0.get(at)) {
                    query.context = check.context.clone();
                }
                ids.push(id);
                queries.push(query);
            }
            Err(status) => _ = results.insert(id, failed(&status)),
        }
    }
    note_request(|| {
        let mut asked = summary::TruncatedList::default();
        queries.iter().for_each(|it| asked.add(|| it.key.to_string()));
        RequestSummary::checks(&asked)
    });
    binding.require_all(queries.iter().map(|it| &it.key.resource.object_type)).map_err(from_error)?;
    let answer = services.openfga.check_many(call, model, consistency, queries).await.map_err(refuse_query)?;
    Ok(model_response(answer, |answers| {
        let answers = answers.into_iter().map(|answer| match answer {
            Ok(allowed) => BatchCheckSingleResult { check_result: Some(CheckResult::Allowed(allowed)) },
            Err(problem) => failed(&refuse_query(problem)),
        });
        results.extend(ids.into_iter().zip(answers));
        BatchCheckResponse { result: results }
    }))
}

/// Checks the size of a batch, and that each query has an id, by which clients find its result.
fn validate_batch(checks: &[BatchCheckItem], max_checks: usize) -> Result<(), Status> {
    if checks.len() > max_checks {
        let count = checks.len();
        return Err(invalid(format!(
            "batchCheck received {count} checks, the maximum allowed is {max_checks}; split the batch, or raise \
             --openfga-max-checks-per-batch-check"
        )));
    }
    let mut seen = HashSet::new();
    match checks.iter().find(|item| !seen.insert(item.correlation_id.as_str())) {
        Some(twice) => Err(invalid(format!("received duplicate correlation id: {}", twice.correlation_id))),
        None => Ok(()),
    }
}

/// Converts one item of a batch check to a query.
fn to_check_query(item: BatchCheckItem) -> Result<CheckQuery, Status> {
    let CheckRequestTupleKey { user, relation, object } = item.tuple_key.unwrap_or_default();
    Ok(CheckQuery {
        key: to_query(&object, &relation, &user)?,
        contextual: to_contextual(item.contextual_tuples)?,
        context: to_request_context(item.context.as_ref())?,
    })
}

/// The result of a query that could not be answered.
fn failed(status: &Status) -> BatchCheckSingleResult {
    let number = number_of(status);
    let code = match (input(number), internal(number)) {
        (Some(input), _) => check_error::Code::InputError(input.into()),
        (None, internal) => {
            check_error::Code::InternalError(internal.unwrap_or(InternalErrorCode::InternalError).into())
        }
    };
    let error = CheckError { message: status.message().to_owned(), code: Some(code) };
    BatchCheckSingleResult { check_result: Some(CheckResult::Error(error)) }
}

fn input(number: ErrorNumber) -> Option<ErrorCode> {
    ErrorCode::from_str_name(number.shown().code)
}

fn internal(number: ErrorNumber) -> Option<InternalErrorCode> {
    InternalErrorCode::from_str_name(number.shown().code)
}

pub(super) async fn expand(
    services: &Arc<Services>,
    request: Request<ExpandRequest>,
) -> Result<Response<ExpandResponse>, Status> {
    let consistency = consistency(request.metadata(), request.get_ref().consistency);
    let binding = binding(&request)?;
    let (call, message) = resolve_store(services, request).await?;
    let key = message.tuple_key.unwrap_or_default();
    if key.object.is_empty() || key.relation.is_empty() {
        const MISSING: &str = "Invalid input. Make sure you provide an object and a relation";
        return Err(refuse(ErrorCode::InvalidExpandInput, MISSING));
    }
    let object = names::object(&key.object).map_err(|error| invalid(error.to_string()))?;
    let relation = names::relation(&key.relation).map_err(|error| invalid(error.to_string()))?;
    let model_id = &message.authorization_model_id;
    let tuples = message.contextual_tuples;
    let options = query_options(consistency, model_id, tuples, None)?;
    note_request(|| summary::expand(&object, &relation));
    // The tree has one level: it shows relationships of this object alone.
    binding.require(&object.object_type).map_err(from_error)?;
    let answer = services.openfga.expand(call, options, object, relation).await;
    let answer = answer.map_err(|problem| RequestKind::Tree.refuse(problem))?;
    Ok(model_response(answer, |tree| ExpandResponse { tree: Some(UsersetTree { root: Some(from_tree(tree)) }) }))
}

async fn find_objects(
    services: &Arc<Services>,
    call: Call,
    binding: &KeyBinding,
    consistency: Consistency,
    message: StreamedListObjectsRequest,
) -> Result<ModelAnswer<ObjectStream>, Status> {
    let invalid_name = |error: quorate_core::model::NameError| invalid(error.to_string());
    let subject = names::user(&message.user).map_err(|error| invalid(format!("invalid 'user' value: {error}")))?;
    let query = ResourceQuery {
        resource_type: TypeName::kept(&message.r#type).map_err(invalid_name)?,
        permission: RelationName::kept(&message.relation).map_err(invalid_name)?,
        subject,
    };
    let tuples = message.contextual_tuples;
    let context = message.context.as_ref();
    let options = query_options(consistency, &message.authorization_model_id, tuples, context)?;
    note_request(|| summary::resources(&query));
    binding.require(&query.resource_type).map_err(from_error)?;
    services.openfga.list_objects(call, options, query).await.map_err(refuse_list)
}

/// All objects, or an error: a truncated list would look complete.
pub(super) async fn list_objects(
    services: &Arc<Services>,
    request: Request<ListObjectsRequest>,
) -> Result<Response<ListObjectsResponse>, Status> {
    let consistency = consistency(request.metadata(), request.get_ref().consistency);
    let binding = binding(&request)?;
    let (call, message) = resolve_store(services, request).await?;
    let message = StreamedListObjectsRequest {
        store_id: message.store_id,
        authorization_model_id: message.authorization_model_id,
        r#type: message.r#type,
        relation: message.relation,
        user: message.user,
        contextual_tuples: message.contextual_tuples,
        context: message.context,
        consistency: message.consistency,
    };
    let ModelAnswer { value: mut found, model, zookie } =
        find_objects(services, call, &binding, consistency, message).await?;
    let mut all = Vec::new();
    let mut bytes = 0;
    while let Some(batch) = found.try_next().await.map_err(|error| refuse_list(error.into()))? {
        bytes += batch.iter().map(String::len).sum::<usize>();
        if bytes > LIST_BYTES {
            return Err(refuse(ErrorCode::ExceededEntityLimit, TOO_LONG));
        }
        all.extend(batch);
    }
    Ok(model_response(ModelAnswer { value: all, model, zookie }, |objects| ListObjectsResponse { objects }))
}

pub(super) async fn stream_objects(
    services: &Arc<Services>,
    request: Request<StreamedListObjectsRequest>,
) -> Result<Response<BoxStream<'static, Result<StreamedListObjectsResponse, Status>>>, Status> {
    let consistency = consistency(request.metadata(), request.get_ref().consistency);
    let binding = binding(&request)?;
    let (call, message) = resolve_store(services, request).await?;
    let found = find_objects(services, call, &binding, consistency, message).await?;
    Ok(model_response(found, |found| {
        let batches = found.map_err(|error| refuse_list(error.into()));
        let messages =
            |batch: Vec<String>| stream::iter(batch).map(|object| Ok(StreamedListObjectsResponse { object }));
        batches.map_ok(messages).try_flatten().boxed()
    }))
}

pub(super) async fn list_users(
    services: &Arc<Services>,
    request: Request<ListUsersRequest>,
) -> Result<Response<ListUsersResponse>, Status> {
    let consistency = consistency(request.metadata(), request.get_ref().consistency);
    let binding = binding(&request)?;
    let (call, message) = resolve_store(services, request).await?;
    let invalid_name = |error: quorate_core::model::NameError| invalid(error.to_string());
    let object = message.object.unwrap_or_default();
    let filter = message.user_filters.into_iter().next();
    let filter = filter.unwrap_or_default();
    let relation = Some(filter.relation).filter(|relation| !relation.is_empty());
    let query = SubjectQuery {
        resource: ObjectRef::kept(&object.r#type, &object.id).map_err(invalid_name)?,
        permission: RelationName::kept(&message.relation).map_err(invalid_name)?,
        subject_type: TypeName::kept(&filter.r#type).map_err(invalid_name)?,
        subject_relation: relation.map(|relation| RelationName::kept(&relation)).transpose().map_err(invalid_name)?,
    };
    let options = QueryOptions {
        model: model(&message.authorization_model_id)?,
        consistency,
        contextual: to_contextual_list(message.contextual_tuples)?,
        context: to_request_context(message.context.as_ref())?,
    };
    note_request(|| summary::subjects(&query));
    binding.require(&query.resource.object_type).map_err(from_error)?;
    let answer = services.openfga.list_users(call, options, query).await.map_err(refuse_list)?;
    Ok(model_response(answer, |users| ListUsersResponse { users: users.into_iter().map(from_user).collect() }))
}

//! Handles the calls of `openfga.v1` that create, read, list and delete stores, and that write and read authorization
//! models.

use std::sync::Arc;

use quorate_audit::AdminRequest;
use quorate_core::model::{ModelUlid, StoreUlid, TimestampMs};
use quorate_runtime::request_attributes::note_request;
use quorate_service::openfga::{ListStores, ModelAnswer, Store};
use quorate_service::{Services, StoreState};
use quorate_wire::openfga::v1::{
    CreateStoreRequest, CreateStoreResponse, DeleteStoreRequest, DeleteStoreResponse, GetStoreRequest,
    GetStoreResponse, ListStoresRequest, ListStoresResponse, ReadAuthorizationModelRequest,
    ReadAuthorizationModelResponse, ReadAuthorizationModelsRequest, ReadAuthorizationModelsResponse,
    Store as StoreMessage, WriteAuthorizationModelRequest, WriteAuthorizationModelResponse,
};
use tonic::{Request, Response, Status};

use super::convert::from_time;
use super::error_codes::{RequestKind, from_error};
use super::request_context::{named_model, new_id, resolve_store, store_ulid, with_model, with_state};
use super::validation::Validate as _;
use super::{convert, models};
use crate::audit::summary;
use crate::authzed::{cluster_call, fresh_call};
use crate::headers;

/// The requested id of a new store.
pub(crate) fn new_store_id<T>(request: &Request<T>) -> Result<Option<StoreUlid>, Status> {
    let id = new_id(request.metadata(), StoreUlid::parse)?;
    if id.is_some_and(|id| id == StoreUlid::DEFAULT || id.time() == TimestampMs::END_OF_CALENDAR) {
        const MESSAGE: &str = "quorate-new-id cannot be the id of a store: use a ULID that is not all zeros, and whose time is \
                               before the year 10000";
        return Err(convert::invalid(MESSAGE));
    }
    Ok(id)
}

pub(super) async fn create(
    services: &Arc<Services>,
    request: Request<CreateStoreRequest>,
) -> Result<Response<CreateStoreResponse>, Status> {
    request.get_ref().check()?;
    let (call, id) = (cluster_call(services, &request), new_store_id(&request)?);
    let name = request.into_inner().name;
    note_request(|| AdminRequest::CreateStore { name: name.clone(), language: "openfga".to_owned() });
    let created = services.openfga.create_store(call, name, id).await.map_err(|it| RequestKind::Query.refuse(it))?;
    let Store { id: _, ulid, name, created_at } = created;
    let created_at = Some(from_time(created_at));
    Ok(Response::new(CreateStoreResponse { id: ulid.to_string(), name, created_at, updated_at: created_at }))
}

pub(super) async fn get(
    services: &Arc<Services>,
    request: Request<GetStoreRequest>,
) -> Result<Response<GetStoreResponse>, Status> {
    let (call, message) = resolve_store(services, request).await?;
    services.await_zookies(call).await.map_err(from_error)?;
    let found = services.openfga.find_store(store_ulid(&message)?, call.deadline).await;
    let StoreMessage { id, name, created_at, updated_at, deleted_at } =
        from_store(found.map_err(|problem| RequestKind::Query.refuse(problem))?);
    Ok(Response::new(GetStoreResponse { id, name, created_at, updated_at, deleted_at }))
}

pub(super) async fn list(
    services: &Arc<Services>,
    request: Request<ListStoresRequest>,
) -> Result<Response<ListStoresResponse>, Status> {
    request.get_ref().check()?;
    let call = fresh_call(services, &request).await.map_err(from_error)?;
    let ListStoresRequest { page_size, continuation_token, name } = request.into_inner();
    let page_size = convert::size(page_size);
    let after = convert::after(&continuation_token, StoreUlid::parse)?;
    let name = Some(name).filter(|name| !name.is_empty());
    let listing = ListStores { after, name, limit: page_size };
    let stores = services.openfga.list_stores(call, listing).await.map_err(|it| RequestKind::Query.refuse(it))?;
    let continuation_token = convert::token(&stores, |store| store.ulid);
    let stores = stores.items.into_iter().map(from_store).collect();
    Ok(Response::new(ListStoresResponse { stores, continuation_token }))
}

/// Deletes a store. A missing store counts as deleted.
pub(super) async fn delete(
    services: &Arc<Services>,
    request: Request<DeleteStoreRequest>,
) -> Result<Response<DeleteStoreResponse>, Status> {
    request.get_ref().check()?;
    let call = cluster_call(services, &request);
    let ulid = store_ulid(request.get_ref())?;
    note_request(|| AdminRequest::DeleteStore { store: ulid.to_string() });
    services.openfga.delete_store(call, ulid).await.map_err(|problem| RequestKind::Query.refuse(problem))?;
    Ok(Response::new(DeleteStoreResponse {}))
}

fn from_store(Store { id: _, ulid, name, created_at }: Store) -> StoreMessage {
    let created_at = Some(from_time(created_at));
    StoreMessage { id: ulid.to_string(), name, created_at, updated_at: created_at, deleted_at: None }
}

pub(super) async fn write_model(
    services: &Arc<Services>,
    request: Request<WriteAuthorizationModelRequest>,
) -> Result<Response<WriteAuthorizationModelResponse>, Status> {
    let id = new_id(request.metadata(), ModelUlid::parse)?;
    let key = headers::idempotency_key(request.metadata())?;
    let awaits = headers::awaits(request.metadata())?;
    let (call, message) = resolve_store(services, request).await?;
    // A store that moves here keeps the models that its old cluster has accepted.
    let is_moving = services.stores.status(call.store).is_ok_and(|status| status.state == StoreState::Receiving);
    let max_types = if is_moving { usize::MAX } else { services.openfga.limits.max_types_per_authorization_model };
    let text = models::to_text(message, max_types)?;
    note_request(|| summary::schema(&text, key.as_ref()));
    let written = services.openfga.write_model_once(call, text, id, key).await;
    let ModelAnswer { value: replayed, model, zookie } =
        written.map_err(|problem| RequestKind::Query.refuse(problem))?;
    let message = WriteAuthorizationModelResponse { authorization_model_id: model.to_string() };
    let response = with_model(with_state(headers::answer(message, replayed), zookie), model);
    awaits.wait_and_answer_openfga(services, call, zookie, response).await
}

pub(super) async fn read_model(
    services: &Arc<Services>,
    request: Request<ReadAuthorizationModelRequest>,
) -> Result<Response<ReadAuthorizationModelResponse>, Status> {
    let (call, message) = resolve_store(services, request).await?;
    let stored = services.openfga.read_model(call, named_model(&message.id)?).await;
    let model = models::from_stored(&stored.map_err(|problem| RequestKind::Query.refuse(problem))?)?;
    Ok(Response::new(ReadAuthorizationModelResponse { authorization_model: Some(model) }))
}

pub(super) async fn list_models(
    services: &Arc<Services>,
    request: Request<ReadAuthorizationModelsRequest>,
) -> Result<Response<ReadAuthorizationModelsResponse>, Status> {
    let (call, message) = resolve_store(services, request).await?;
    let page_size = convert::size(message.page_size);
    let after = convert::after(&message.continuation_token, ModelUlid::parse)?;
    let stored = services.openfga.list_models(call, after, page_size).await;
    let stored = stored.map_err(|problem| RequestKind::Query.refuse(problem))?;
    let continuation_token = convert::token(&stored, |model| model.id);
    let authorization_models = stored.items.iter().map(models::from_stored).collect::<Result<_, _>>()?;
    Ok(Response::new(ReadAuthorizationModelsResponse { authorization_models, continuation_token }))
}

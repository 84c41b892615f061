//! `openfga.v1.OpenFGAService`: dispatches each call to its module, and names the store in the answer.

use std::sync::Arc;

use futures::stream::BoxStream;
use quorate_io::detach_stream;
use quorate_service::Services;
use quorate_wire::CallMessage;
use quorate_wire::openfga::v1 as wire;
use quorate_wire::openfga::v1::open_fga_service_server::OpenFgaService;
use tonic::{Request, Response, Status};

use super::request_context::StoreHeader;
use super::{models, queries, stores, tuples};

pub(crate) struct Openfga {
    services: Arc<Services>,
}

impl Openfga {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        Self { services }
    }
}

impl OpenFgaService for Openfga {
    async fn read(&self, request: Request<wire::ReadRequest>) -> Result<Response<wire::ReadResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(tuples::read(&self.services, request).await)
    }

    async fn write(&self, request: Request<wire::WriteRequest>) -> Result<Response<wire::WriteResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(tuples::write(&self.services, request).await)
    }

    async fn check(&self, request: Request<wire::CheckRequest>) -> Result<Response<wire::CheckResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(queries::check(&self.services, request).await)
    }

    async fn batch_check(
        &self,
        request: Request<wire::BatchCheckRequest>,
    ) -> Result<Response<wire::BatchCheckResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(queries::batch_check(&self.services, request).await)
    }

    async fn expand(&self, request: Request<wire::ExpandRequest>) -> Result<Response<wire::ExpandResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(queries::expand(&self.services, request).await)
    }

    async fn read_authorization_models(
        &self,
        request: Request<wire::ReadAuthorizationModelsRequest>,
    ) -> Result<Response<wire::ReadAuthorizationModelsResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(stores::list_models(&self.services, request).await)
    }

    async fn read_authorization_model(
        &self,
        request: Request<wire::ReadAuthorizationModelRequest>,
    ) -> Result<Response<wire::ReadAuthorizationModelResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(stores::read_model(&self.services, request).await)
    }

    async fn write_authorization_model(
        &self,
        request: Request<wire::WriteAuthorizationModelRequest>,
    ) -> Result<Response<wire::WriteAuthorizationModelResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(stores::write_model(&self.services, request).await)
    }

    async fn write_assertions(
        &self,
        request: Request<wire::WriteAssertionsRequest>,
    ) -> Result<Response<wire::WriteAssertionsResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(models::write(&self.services, request).await)
    }

    async fn read_assertions(
        &self,
        request: Request<wire::ReadAssertionsRequest>,
    ) -> Result<Response<wire::ReadAssertionsResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(models::read_assertions(&self.services, request).await)
    }

    async fn read_changes(
        &self,
        request: Request<wire::ReadChangesRequest>,
    ) -> Result<Response<wire::ReadChangesResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(tuples::read_changes(&self.services, request).await)
    }

    async fn create_store(
        &self,
        request: Request<wire::CreateStoreRequest>,
    ) -> Result<Response<wire::CreateStoreResponse>, Status> {
        stores::create(&self.services, request).await
    }

    async fn update_store(
        &self,
        _: Request<wire::UpdateStoreRequest>,
    ) -> Result<Response<wire::UpdateStoreResponse>, Status> {
        Err(Status::unimplemented("a store keeps its name; create another one"))
    }

    async fn delete_store(
        &self,
        request: Request<wire::DeleteStoreRequest>,
    ) -> Result<Response<wire::DeleteStoreResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(stores::delete(&self.services, request).await)
    }

    async fn get_store(
        &self,
        request: Request<wire::GetStoreRequest>,
    ) -> Result<Response<wire::GetStoreResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(stores::get(&self.services, request).await)
    }

    async fn list_stores(
        &self,
        request: Request<wire::ListStoresRequest>,
    ) -> Result<Response<wire::ListStoresResponse>, Status> {
        stores::list(&self.services, request).await
    }

    async fn list_objects(
        &self,
        request: Request<wire::ListObjectsRequest>,
    ) -> Result<Response<wire::ListObjectsResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(queries::list_objects(&self.services, request).await)
    }

    async fn list_users(
        &self,
        request: Request<wire::ListUsersRequest>,
    ) -> Result<Response<wire::ListUsersResponse>, Status> {
        let store = StoreHeader::by(&request);
        store.on(queries::list_users(&self.services, request).await)
    }

    type StreamedListObjectsStream = BoxStream<'static, Result<wire::StreamedListObjectsResponse, Status>>;

    async fn streamed_list_objects(
        &self,
        request: Request<wire::StreamedListObjectsRequest>,
    ) -> Result<Response<Self::StreamedListObjectsStream>, Status> {
        let store = StoreHeader::by(&request);
        let response = store.on(queries::stream_objects(&self.services, request).await)?;
        Ok(detach_stream(response, CallMessage::into_bytes))
    }
}

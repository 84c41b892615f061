//! `quorate.v1.StoreService`.

use std::sync::Arc;

use quorate_audit::AdminRequest;
use quorate_core::model::{Error, ErrorCode, Language, StoreName, StoreRecord, StoreRef};
use quorate_runtime::request_attributes::note_what;
use quorate_service::{CreatedStore, Services, StoreList};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::store_service_server::StoreService;
use tonic::{Request, Response, Status};

use crate::authzed::cluster_call;
use crate::store_selector::StoreSelector;
use crate::to_status;

/// Serves the calls for stores.
pub(crate) struct Stores {
    services: Arc<Services>,
}

impl Stores {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        Self { services }
    }
}

#[tonic::async_trait]
impl StoreService for Stores {
    async fn get_store(
        &self,
        request: Request<wire::GetStoreRequest>,
    ) -> Result<Response<wire::GetStoreResponse>, Status> {
        let asked = StoreSelector::from_request(request.metadata(), request.extensions());
        let call = cluster_call(&self.services, &request);
        let store = asked.find(&self.services, call).await.map_err(to_status)?;
        Ok(Response::new(wire::GetStoreResponse { store: Some(from_store(store)) }))
    }

    async fn list_stores(
        &self,
        request: Request<wire::ListStoresRequest>,
    ) -> Result<Response<wire::ListStoresResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let wire::ListStoresRequest { after, limit } = request.into_inner();
        let after = if after.is_empty() { None } else { Some(to_name(&after).map_err(to_status)?) };
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let StoreList { stores, zookie } =
            self.services.stores.list_stores(call, after, limit).await.map_err(to_status)?;
        let stores = stores.into_iter().map(from_store).collect();
        Ok(Response::new(wire::ListStoresResponse { stores, zookie: zookie.encode() }))
    }

    async fn create_store(
        &self,
        request: Request<wire::CreateStoreRequest>,
    ) -> Result<Response<wire::CreateStoreResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let wire::CreateStoreRequest { name, language } = request.into_inner();
        let name = to_name(&name).map_err(to_status)?;
        let language = to_language(&language).map_err(to_status)?;
        note_what(|| AdminRequest::CreateStore {
            name: name.as_str().to_owned(),
            language: language.name().to_owned(),
        });
        let created = self.services.stores.create_store(call, name, language).await;
        let CreatedStore { store, zookie } = created.map_err(to_status)?;
        Ok(Response::new(wire::CreateStoreResponse { store: Some(from_store(store)), zookie: zookie.encode() }))
    }

    async fn delete_store(
        &self,
        request: Request<wire::DeleteStoreRequest>,
    ) -> Result<Response<wire::DeleteStoreResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let called: StoreRef = request.into_inner().store.parse().map_err(|error| to_status(Error::from(error)))?;
        note_what(|| AdminRequest::DeleteStore { store: called.to_string() });
        let (store, zookie) = self.services.stores.delete_store(call, &called).await.map_err(to_status)?;
        Ok(Response::new(wire::DeleteStoreResponse { store: Some(from_store(store)), zookie: zookie.encode() }))
    }
}

fn to_name(text: &str) -> Result<StoreName, Error> {
    Ok(StoreName::new(text)?)
}

/// The language of a new store.
fn to_language(text: &str) -> Result<Language, Error> {
    if text.is_empty() {
        return Ok(Language::Spicedb);
    }
    if let Some(known) = Language::ALL.into_iter().find(|language| language.name() == text) {
        return Ok(known);
    }
    let [one, other] = Language::ALL.map(Language::name);
    let message = format!("there is no schema language {text:?}; use {one} or {other}");
    Err(Error::new(ErrorCode::InvalidArgument, message))
}

fn from_store(StoreRecord { id: _, ulid, name, label: _, language, created_at }: StoreRecord) -> wire::Store {
    wire::Store {
        id: ulid.to_string(),
        name: name.to_string(),
        language: language.name().to_owned(),
        created_at: created_at.index(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_without_a_language_has_that_of_spicedb() {
        assert_eq!([to_language(""), to_language("spicedb")], [Ok(Language::Spicedb), Ok(Language::Spicedb)]);
        assert_eq!(to_language("openfga"), Ok(Language::Openfga));
        let refused = to_language("rego").expect_err("it is none of a store");
        assert!(refused.message.contains("spicedb or openfga"), "{refused}");
    }
}

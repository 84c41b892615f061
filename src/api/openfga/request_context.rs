//! Finds the store of an OpenFGA request, and handles Quorate's metadata. A request can ask for a consistency, and for
//! the id of a new store or model; an answer names the snapshot and the model that it is based on.

use std::sync::Arc;

use quorate_consistency::Zookie;
use quorate_convert::RequiredFreshness;
use quorate_core::model::{ErrorCode, Language, ModelUlid, StoreRef, StoreUlid};
use quorate_service::openfga::{self, ModelAnswer};
use quorate_service::{Call, Consistency, Services};
use quorate_wire::metadata;
use quorate_wire::openfga::v1 as wire;
use quorate_wire::openfga::v1::{
    BatchCheckRequest, CheckRequest, ConsistencyPreference, DeleteStoreRequest, ExpandRequest, GetStoreRequest,
    ListObjectsRequest, ListUsersRequest, NotFoundErrorCode, ReadAssertionsRequest, ReadAuthorizationModelRequest,
    ReadAuthorizationModelsRequest, ReadChangesRequest, ReadRequest, StreamedListObjectsRequest,
    WriteAssertionsRequest, WriteAuthorizationModelRequest, WriteRequest,
};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};

use super::error_codes::{from_error, refuse};
use super::validation::Validate;
use crate::authzed::call_with_freshness;
use crate::store_selector::StoreSelector;

/// In an answer: the model that was used.
pub(crate) const MODEL: &str = "openfga-authorization-model-id";
/// In an answer, also in an error: the store of the request.
pub(crate) const STORE: &str = "openfga-store-id";

/// A message about one store.
pub(super) trait StoreScoped {
    fn store_id(&self) -> &str;

    /// Whether the message asks for the node's replica.
    fn minimizes_latency(&self) -> bool;
}

macro_rules! of_store {
    ($($message:ident $(.$preference:ident)?),* $(,)?) => {
        $(impl StoreScoped for $message {
            fn store_id(&self) -> &str {
                &self.store_id
            }

            fn minimizes_latency(&self) -> bool {
                [$(self.$preference())?].contains(&ConsistencyPreference::MinimizeLatency)
            }
        })*
    };
}

of_store!(
    BatchCheckRequest.consistency,
    CheckRequest.consistency,
    DeleteStoreRequest,
    ExpandRequest.consistency,
    GetStoreRequest,
    ListObjectsRequest.consistency,
    ListUsersRequest.consistency,
    ReadAssertionsRequest,
    ReadAuthorizationModelRequest,
    ReadAuthorizationModelsRequest,
    ReadChangesRequest,
    ReadRequest.consistency,
    StreamedListObjectsRequest.consistency,
    WriteAssertionsRequest,
    WriteAuthorizationModelRequest,
    WriteRequest,
);

/// The store that a request names, for its answer.
pub(super) struct StoreHeader(Option<MetadataValue<Ascii>>);

impl StoreHeader {
    pub(super) fn by<M: StoreScoped>(request: &Request<M>) -> Self {
        let ulid = StoreUlid::parse(request.get_ref().store_id());
        Self(ulid.map(|ulid| ulid.to_string().parse().expect("an id is plain text")))
    }

    /// Names the store in the answer.
    pub(super) fn on<A>(self, mut answered: Result<Response<A>, Status>) -> Result<Response<A>, Status> {
        if let Some(store) = self.0 {
            let metadata = match &mut answered {
                Ok(response) => response.metadata_mut(),
                Err(status) => status.metadata_mut(),
            };
            metadata.insert(STORE, store);
        }
        answered
    }
}

/// Validates the message of `request`, and returns it with its call in the store that it names, if the key may access
/// that store.
pub(super) async fn resolve_store<M: Validate + StoreScoped>(
    services: &Arc<Services>,
    request: Request<M>,
) -> Result<(Call, M), Status> {
    request.get_ref().check()?;
    let ulid = store_ulid(request.get_ref())?;
    // The message names the store, whatever `quorate-store` says: clients send that with all their calls.
    let asked = StoreSelector::from_request(request.metadata(), request.extensions()).about(StoreRef::Ulid(ulid));
    let own = request.get_ref().minimizes_latency().then_some(Consistency::MinimizeLatency);
    let (call, required) = call_with_freshness(services, &request, own).map_err(from_error)?;
    let found = asked.find(services, call).await.map_err(|error| match error.code {
        ErrorCode::UnknownStore => no_store(),
        _ => from_error(error),
    })?;
    match found.language {
        Language::Openfga => {
            let (call, message) = (Call { store: found.id, language: found.language, ..call }, request.into_inner());
            Ok((services.with_zookies(call, &required).await.map_err(from_error)?, message))
        }
        Language::Spicedb => {
            let message = format!("store {ulid} is one of SpiceDB's language: use it with the authzed API");
            Err(refuse(NotFoundErrorCode::StoreIdNotFound, message))
        }
    }
}

/// The id of the store that `message` names. A malformed id counts as that of a missing store.
pub(super) fn store_ulid(message: &impl StoreScoped) -> Result<StoreUlid, Status> {
    StoreUlid::parse(message.store_id()).ok_or_else(no_store)
}

fn no_store() -> Status {
    refuse(NotFoundErrorCode::StoreIdNotFound, "Store ID not found")
}

/// The requested id of a new store or model, for those that had an id elsewhere.
pub(super) fn new_id<T>(metadata: &MetadataMap, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Status> {
    let Some(text) = metadata.get(metadata::NEW_ID) else { return Ok(None) };
    let refuse = || refuse(wire::ErrorCode::ValidationError, format!("{} is not an id: use a ULID", metadata::NEW_ID));
    text.to_str().ok().and_then(parse).map(Some).ok_or_else(refuse)
}

/// The model that a request names; `None` for the latest one.
pub(super) fn model(id: &str) -> Result<Option<ModelUlid>, Status> {
    if id.is_empty() { Ok(None) } else { named_model(id).map(Some) }
}

pub(super) fn named_model(id: &str) -> Result<ModelUlid, Status> {
    const CODE: wire::ErrorCode = wire::ErrorCode::AuthorizationModelNotFound;
    ModelUlid::parse(id).ok_or_else(|| refuse(CODE, format!("Authorization Model '{id}' not found")))
}

/// The consistency of an answer. By default, clients see all earlier writes, on any node.
pub(super) fn consistency(metadata: &MetadataMap, preference: i32) -> Consistency {
    // The middleware has refused malformed headers.
    let of_headers = RequiredFreshness::of_metadata(metadata).map_or(openfga::CONSISTENCY, |it| it.consistency);
    match (ConsistencyPreference::try_from(preference), of_headers) {
        (Ok(ConsistencyPreference::HigherConsistency), _)
        | (Ok(ConsistencyPreference::Unspecified) | Err(_), Consistency::MinimizeLatency) => openfga::CONSISTENCY,
        (_, of_headers) => of_headers,
    }
}

/// Adds the state to an answer.
pub(super) fn with_state<M>(mut response: Response<M>, zookie: Zookie) -> Response<M> {
    response.metadata_mut().insert(metadata::ZOOKIE, zookie.encode().parse().expect("a zookie is plain text"));
    response
}

/// An answer with its state and the model that was used.
pub(super) fn model_response<T, M>(answer: ModelAnswer<T>, message: impl FnOnce(T) -> M) -> Response<M> {
    let ModelAnswer { value, model, zookie } = answer;
    with_model(with_state(Response::new(message(value)), zookie), model)
}

/// Adds the model to an answer.
pub(crate) fn with_model<M>(mut response: Response<M>, model: ModelUlid) -> Response<M> {
    response.metadata_mut().insert(MODEL, model.to_string().parse().expect("an id is plain text"));
    response
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Lineage, Revision, StoreId};

    use super::*;

    #[test]
    fn the_default_consistency_is_fully_consistent() {
        let mut metadata = MetadataMap::new();
        for (preference, expected) in [
            (ConsistencyPreference::Unspecified, Consistency::FullyConsistent),
            (ConsistencyPreference::MinimizeLatency, Consistency::MinimizeLatency),
            (ConsistencyPreference::HigherConsistency, Consistency::FullyConsistent),
        ] {
            assert_eq!(consistency(&metadata, preference.into()), expected);
        }
        let token =
            Zookie { lineage: Lineage(1), shard: 0, revision: Revision::new(5), store: StoreId::DEFAULT }.encode();
        metadata.insert("quorate-zookie", token.parse().expect("plain text"));
        let fresh = Consistency::AtLeastAsFresh(token);
        assert_eq!(consistency(&metadata, 0), fresh);
        assert_eq!(consistency(&metadata, ConsistencyPreference::MinimizeLatency.into()), fresh);
        let all = consistency(&metadata, ConsistencyPreference::HigherConsistency.into());
        assert_eq!(all, Consistency::FullyConsistent);
    }
}

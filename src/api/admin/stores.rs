//! The gRPC handlers of `quorate.v1.StoreService`: create, list, restore, limit and delete stores. A *store* is one
//! schema with its relationships.

use quorate_audit::AdminRequest;
use quorate_core::model::{Error, ErrorCode, Language, Revision, StoreName, StoreRecord, StoreRef, StoreUlid};
use quorate_runtime::request_attributes::note_request;
use quorate_service::{
    Call, CompletedStore, CreatedStore, MissingSuspensions, OriginalStore, StalenessBound, StoreList, StoreState,
    StoreStatus, check_max_silence,
};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::store_service_server::StoreService;
use tonic::{Request, Response, Status};

use super::{Handlers, copies};
use crate::authzed::{call_with_freshness, cluster_call, fresh_call};
use crate::call_info::CallInfo;
use crate::headers::{awaits, idempotency_key};
use crate::store_selector::StoreSelector;
use crate::to_status;

/// The longest display name of a restored store.
const DISPLAY_NAME_BYTES: usize = 256;
/// The longest name of a migration's key, and of a move's peer.
const WRITER_BYTES: usize = 512;
const STATES: [(wire::StoreState, StoreState); 4] = [
    (wire::StoreState::Open, StoreState::Open),
    (wire::StoreState::Receiving, StoreState::Receiving),
    (wire::StoreState::Paused, StoreState::Paused),
    (wire::StoreState::Sealed, StoreState::Sealed),
];

impl Handlers {
    fn with_size(&self, store: StoreRecord) -> Result<wire::Store, Error> {
        let size = self.services.stores.size(store.id)?;
        let origin_id = self.services.stores.origin(store.id)?.map(|origin| origin.to_string()).unwrap_or_default();
        let status = self.services.stores.status(store.id)?;
        Ok(wire::Store {
            state: STATES.iter().find(|(_, state)| *state == status.state).map_or(0, |(sent, _)| *sent as i32),
            state_version: status.version.index(),
            move_peer: status.peer,
            relationships: size.relationships(),
            relationship_limit: size.limit,
            origin_id,
            copy: self.services.stores.copy_status(store.id)?,
            only_writer: self.services.stores.only_writer(store.id)?,
            ..from_store(store)
        })
    }
}

impl StoreService for Handlers {
    type WatchStoreStream = copies::StoreChanges;

    async fn watch_store(
        &self,
        request: Request<wire::WatchStoreRequest>,
    ) -> Result<Response<Self::WatchStoreStream>, Status> {
        copies::watch_store(&self.services, request).await
    }

    async fn write_copy(
        &self,
        request: Request<wire::WriteCopyRequest>,
    ) -> Result<Response<wire::WriteCopyResponse>, Status> {
        copies::write_copy(&self.services, request).await
    }

    async fn report_copy(
        &self,
        request: Request<wire::ReportCopyRequest>,
    ) -> Result<Response<wire::ReportCopyResponse>, Status> {
        copies::report_copy(&self.services, request).await
    }

    async fn get_store(
        &self,
        request: Request<wire::GetStoreRequest>,
    ) -> Result<Response<wire::GetStoreResponse>, Status> {
        let asked = StoreSelector::from_request(request.metadata(), request.extensions());
        let (call, required) = call_with_freshness(&self.services, &request, None).map_err(to_status)?;
        // The default store always exists, so a node can answer before it has joined a cluster.
        let is_bounded = call.is_full || required.zookies.is_some() || call.staleness != StalenessBound::None;
        if is_bounded || !asked.is_default() {
            self.services.stores.await_fresh_stores(call).await.map_err(to_status)?;
        }
        let store = asked.find(&self.services, call).await.map_err(to_status)?;
        self.services.with_zookies(Call { store: store.id, ..call }, &required).await.map_err(to_status)?;
        let zookie_history = self.services.stores.zookie_history(store.id).map_err(to_status)?;
        Ok(Response::new(wire::GetStoreResponse {
            zookie_history,
            store: Some(self.with_size(store).map_err(to_status)?),
        }))
    }

    async fn list_stores(
        &self,
        request: Request<wire::ListStoresRequest>,
    ) -> Result<Response<wire::ListStoresResponse>, Status> {
        let call = fresh_call(&self.services, &request).await.map_err(to_status)?;
        let wire::ListStoresRequest { after, limit } = request.into_inner();
        let after = if after.is_empty() { None } else { Some(to_name(&after).map_err(to_status)?) };
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let StoreList { stores, zookie } =
            self.services.stores.list_stores(call, after, limit).await.map_err(to_status)?;
        let stores =
            stores.into_iter().map(|store| self.with_size(store)).collect::<Result<_, _>>().map_err(to_status)?;
        Ok(Response::new(wire::ListStoresResponse { stores, zookie: zookie.encode() }))
    }

    async fn create_store(
        &self,
        request: Request<wire::CreateStoreRequest>,
    ) -> Result<Response<wire::CreateStoreResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        idempotency_key(request.metadata())?;
        let id = crate::openfga::new_store_id(&request)?;
        let wire::CreateStoreRequest { name, language, incomplete, display_name, reuse_name } = request.into_inner();
        if incomplete && !name.is_empty() {
            return Err(to_status(Error::new(
                ErrorCode::InvalidArgument,
                "CompleteStore names an incomplete store; omit `name`",
            )));
        }
        let valid = (!incomplete).then(|| to_name(&name)).transpose().map_err(to_status)?;
        let language = to_language(&language).map_err(to_status)?;
        let max_bytes =
            if (incomplete || id.is_some()) && language == Language::Openfga { DISPLAY_NAME_BYTES } else { 0 };
        if display_name.len() > max_bytes {
            let message = format!(
                "`display_name` is only for an incomplete store with the language openfga, and has at most \
                 {DISPLAY_NAME_BYTES} bytes"
            );
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, message)));
        }
        note_request(|| AdminRequest::CreateStore { name, language: language.name().to_owned() });
        if let Some(name) = valid.as_ref().filter(|_| !reuse_name) {
            self.services.keys.require_unclaimed(call, name, id.as_slice()).await.map_err(to_status)?;
        }
        let created = self.services.stores.create(call, valid, id, language, display_name).await;
        let CreatedStore { store, zookie } = created.map_err(to_status)?;
        Ok(Response::new(wire::CreateStoreResponse { store: Some(from_store(store)), zookie: zookie.encode() }))
    }

    async fn delete_store(
        &self,
        request: Request<wire::DeleteStoreRequest>,
    ) -> Result<Response<wire::DeleteStoreResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let called: StoreRef = request.into_inner().store.parse().map_err(|error| to_status(Error::from(error)))?;
        note_request(|| AdminRequest::DeleteStore { store: called.to_string() });
        let (store, zookie) = self.services.stores.delete_store(call, &called).await.map_err(to_status)?;
        Ok(Response::new(wire::DeleteStoreResponse { store: Some(from_store(store)), zookie: zookie.encode() }))
    }

    async fn fill_store(
        &self,
        request: Request<wire::FillStoreRequest>,
    ) -> Result<Response<wire::FillStoreResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let wire::FillStoreRequest { store, records } = request.into_inner();
        let called: StoreRef = store.parse().map_err(|error| to_status(Error::from(error)))?;
        note_request(|| AdminRequest::FillStore { store: called.to_string(), record_bytes: records.len() });
        self.services.stores.fill_store(call, &called, records).await.map_err(to_status)?;
        Ok(Response::new(wire::FillStoreResponse {}))
    }

    async fn complete_store(
        &self,
        request: Request<wire::CompleteStoreRequest>,
    ) -> Result<Response<wire::CompleteStoreResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let wire::CompleteStoreRequest { store, name, original, reuse_name, without_later_suspensions } =
            request.into_inner();
        let called: StoreRef = store.parse().map_err(|error| to_status(Error::from(error)))?;
        let name = to_name(&name).map_err(to_status)?;
        note_request(|| AdminRequest::CompleteStore { store: called.to_string(), new_name: name.to_string() });
        let original =
            original.as_ref().map(|it| to_original(it, without_later_suspensions)).transpose().map_err(to_status)?;
        if !reuse_name {
            let copy = self.services.stores.find_store(&called, call.deadline).await.map_err(to_status)?;
            let own = Vec::from_iter([copy.ulid].into_iter().chain(original.as_ref().map(|original| original.origin)));
            self.services.keys.require_unclaimed(call, &name, &own).await.map_err(to_status)?;
        }
        let CompletedStore { zookie, missing } =
            self.services.stores.complete_store(call, &called, name, original).await.map_err(to_status)?;
        let deleted_copies = missing.into_iter().map(from_missing).collect();
        Ok(Response::new(wire::CompleteStoreResponse {
            zookie: zookie.encode(),
            // The command line of 1.7.0 warns without this.
            refuses_earlier_states: true,
            deleted_copies,
        }))
    }

    async fn set_store_limit(
        &self,
        request: Request<wire::SetStoreLimitRequest>,
    ) -> Result<Response<wire::SetStoreLimitResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let wire::SetStoreLimitRequest { store, relationships } = request.into_inner();
        let called: StoreRef = store.parse().map_err(|error| to_status(Error::from(error)))?;
        note_request(|| AdminRequest::StoreLimit { store: called.to_string(), relationship_limit: relationships });
        let store = self.services.stores.set_limit(call, &called, relationships).await.map_err(to_status)?;
        // This node may not have applied the change yet.
        let store = wire::Store { relationship_limit: relationships, ..self.with_size(store).map_err(to_status)? };
        Ok(Response::new(wire::SetStoreLimitResponse { store: Some(store) }))
    }

    async fn set_store_read_only(
        &self,
        request: Request<wire::SetStoreReadOnlyRequest>,
    ) -> Result<Response<wire::SetStoreReadOnlyResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let own_key = CallInfo::from_extensions(request.extensions()).map_err(to_status)?.key.clone();
        let wire::SetStoreReadOnlyRequest { store, read_only, writer, max_silence_ms, lose_uncopied_bans } =
            request.into_inner();
        let max_silence_ms =
            max_silence_ms.filter(|_| read_only).map(check_max_silence).transpose().map_err(to_status)?;
        let called: StoreRef = store.parse().map_err(|error| to_status(Error::from(error)))?;
        if writer.len() > WRITER_BYTES || writer.contains(char::is_control) || !(read_only || writer.is_empty()) {
            let message = format!(
                "`writer` needs `read_only`, and is the name of a key: one line of at most {WRITER_BYTES} bytes"
            );
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, message)));
        }
        let writer = if writer.is_empty() { own_key.as_deref().unwrap_or_default().to_owned() } else { writer };
        let only_writer = read_only.then_some(writer);
        note_request(|| AdminRequest::StoreReadOnly { store: called.to_string(), only_writer: only_writer.clone() });
        let stores = &self.services.stores;
        let store = if lose_uncopied_bans && !read_only {
            stores.promote_anyway(call, &called).await
        } else {
            stores.set_only_writer(call, &called, only_writer.clone()).await
        };
        let store = store.map_err(to_status)?;
        let has_limit = match max_silence_ms {
            Some(limit) => stores.set_max_silence(call, store.id, limit).await.map_err(to_status)?,
            None => false,
        };
        // This node may not have applied the changes yet.
        let mut store = wire::Store { only_writer, ..self.with_size(store).map_err(to_status)? };
        if has_limit {
            store.copy.get_or_insert_default().max_silence_ms = max_silence_ms;
        }
        Ok(Response::new(wire::SetStoreReadOnlyResponse { store: Some(store) }))
    }

    async fn set_store_state(
        &self,
        request: Request<wire::SetStoreStateRequest>,
    ) -> Result<Response<wire::SetStoreStateResponse>, Status> {
        let (mut call, awaits) = (cluster_call(&self.services, &request), awaits(request.metadata())?);
        let wire::SetStoreStateRequest { store, state, move_peer, expected_version } = request.into_inner();
        let called: StoreRef = store.parse().map_err(|error| to_status(Error::from(error)))?;
        let known = STATES.into_iter().find(|(sent, _)| *sent as i32 == state);
        let Some((_, new)) = known.filter(|_| move_peer.len() <= WRITER_BYTES) else {
            let message = format!("`state` must be set, and `move_peer` has at most {WRITER_BYTES} bytes");
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, message)));
        };
        note_request(|| AdminRequest::StoreState { store: called.to_string(), store_state: new.name().to_owned() });
        let version = Revision::new(expected_version);
        let status = StoreStatus { state: new, peer: move_peer.clone(), version, run: String::new() };
        let (store, zookie) = self.services.stores.set_status(call, &called, status).await.map_err(to_status)?;
        call.store = store.id;
        // This node may not have applied the change yet.
        let state_version = zookie.revision.index();
        let store = Some(wire::Store { state, state_version, move_peer, ..self.with_size(store).map_err(to_status)? });
        let response = Response::new(wire::SetStoreStateResponse { store, zookie: zookie.encode() });
        awaits.wait_and_answer(&self.services, call, zookie, response).await
    }

    async fn export_store(
        &self,
        request: Request<wire::ExportStoreRequest>,
    ) -> Result<Response<wire::ExportStoreResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let wire::ExportStoreRequest { store, part } = request.into_inner();
        let called: StoreRef = store.parse().map_err(|error| to_status(Error::from(error)))?;
        let part = part.ok_or_else(|| to_status(Error::new(ErrorCode::InvalidArgument, "`part` must be set")))?;
        self.services.stores.export_store(call, &called, part).await.map(Response::new).map_err(to_status)
    }

    async fn import_store(
        &self,
        request: Request<wire::ImportStoreRequest>,
    ) -> Result<Response<wire::ImportStoreResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let wire::ImportStoreRequest { store, records } = request.into_inner();
        let called: StoreRef = store.parse().map_err(|error| to_status(Error::from(error)))?;
        note_request(|| AdminRequest::FillStore { store: called.to_string(), record_bytes: records.len() });
        let is_partial = self.services.stores.import_store(call, &called, records).await.map_err(to_status)?;
        Ok(Response::new(wire::ImportStoreResponse { is_partial }))
    }
}

fn to_name(text: &str) -> Result<StoreName, Error> {
    Ok(StoreName::new(text)?)
}

fn to_original(store: &wire::Store, without_later_suspensions: bool) -> Result<OriginalStore, Error> {
    let to_id = |text: &str| {
        StoreUlid::parse(text)
            .ok_or_else(|| Error::new(ErrorCode::InvalidArgument, "an id in `original` is not a ULID"))
    };
    let ulid = to_id(&store.id)?;
    let origin = if store.origin_id.is_empty() { ulid } else { to_id(&store.origin_id)? };
    let seal = (store.state() == wire::StoreState::Sealed).then(|| store.move_peer.clone());
    if store.move_peer.len() > WRITER_BYTES {
        let message = format!("`move_peer` in `original` has more than {WRITER_BYTES} bytes");
        return Err(Error::new(ErrorCode::InvalidArgument, message));
    }
    let created_at = Revision::new(store.created_at);
    Ok(OriginalStore { ulid, created_at, name: to_name(&store.name)?, origin, seal, without_later_suspensions })
}

fn from_missing(MissingSuspensions { copy, subjects }: MissingSuspensions) -> wire::DeletedStoreCopy {
    wire::DeletedStoreCopy {
        id: copy.ulid.to_string(),
        name: copy.name.to_string(),
        suspensions: copy.suspensions,
        subjects: subjects.iter().map(ToString::to_string).collect(),
    }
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

fn from_store(StoreRecord { id: _, ulid, name, label, language, created_at }: StoreRecord) -> wire::Store {
    wire::Store {
        id: ulid.to_string(),
        name: name.to_string(),
        language: language.name().to_owned(),
        created_at: created_at.index(),
        display_name: label,
        ..wire::Store::default()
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

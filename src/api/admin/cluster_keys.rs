//! The gRPC handlers of `quorate.v1.ClusterKeyService`: create, list and remove the API keys that the cluster stores.
//!
//! Invariant: a caller gives no right that it lacks itself.

use std::sync::Arc;

use quorate_audit::AdminRequest;
use quorate_core::model::{ClusterKeyRecord, Error, ErrorCode, StoreRecord, StoreRef};
use quorate_runtime::request_attributes::note_request;
use quorate_runtime::security::{Denied, KeyEntry, Keyring, Scope, check_cluster_key_name};
use quorate_service::Services;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::cluster_key_service_server::ClusterKeyService;
use tonic::{Request, Response, Status};

use super::history::from_record;
use crate::authzed::cluster_call;
use crate::headers::{bearer, idempotency_key};
use crate::to_status;

/// Serves the cluster keys to administrators.
pub(crate) struct ClusterKeys {
    keyring: Arc<Keyring>,
    services: Arc<Services>,
}

impl ClusterKeys {
    pub(crate) fn new(keyring: Arc<Keyring>, services: Arc<Services>) -> Self {
        Self { keyring, services }
    }

    /// Refuses a caller that lacks `scope`, or has it with a limit. `purpose` begins the refusal.
    fn require_unlimited<T>(&self, request: &Request<T>, scope: Scope, purpose: &str) -> Result<(), Status> {
        let error = match self.keyring.admit(bearer(request.metadata().as_ref()), scope) {
            Ok(holder) if holder.is_unlimited(scope) => return Ok(()),
            Ok(_) | Err(Denied::Scope { .. } | Denied::TokenScope { .. }) => {
                let message = format!("{purpose}, the caller needs the scope {scope} without limits");
                Error::new(ErrorCode::ScopeMissing, message).with("scope", scope)
            }
            Err(denied) => denied.into(),
        };
        Err(to_status(error))
    }
}

impl ClusterKeyService for ClusterKeys {
    async fn create_key(
        &self,
        request: Request<wire::CreateKeyRequest>,
    ) -> Result<Response<wire::CreateKeyResponse>, Status> {
        let (call, key) = (cluster_call(&self.services, &request), idempotency_key(request.metadata())?);
        self.require_unlimited(&request, Scope::Admin, "to create keys")?;
        let entry = KeyEntry::from_request(request.get_ref()).map_err(to_status)?;
        note_request(|| AdminRequest::ApiKey {
            api_key: entry.name.clone(),
            scopes: entry.scopes.iter().map(Scope::to_string).collect(),
        });
        // An administrator makes backups too.
        for scope in entry.scopes.iter().filter(|scope| **scope != Scope::Backup) {
            self.require_unlimited(&request, *scope, "to give a key a scope")?;
        }
        let created = self.services.keys.create(call, entry, key).await.map_err(to_status)?;
        Ok(Response::new(wire::CreateKeyResponse { key: Some(KeyEntry::from(&created).to_message()) }))
    }

    async fn list_keys(
        &self,
        request: Request<wire::ListKeysRequest>,
    ) -> Result<Response<wire::ListKeysResponse>, Status> {
        const BOTH: &str = "give at most one of `store` and `created_by`";
        let call = cluster_call(&self.services, &request);
        self.require_unlimited(&request, Scope::Admin, "to list keys")?;
        let wire::ListKeysRequest { after, limit, store, created_by, with_hashes } = request.into_inner();
        if !store.is_empty() && !created_by.is_empty() {
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, BOTH)));
        }
        let store = (!store.is_empty())
            .then(|| store.parse::<StoreRef>())
            .transpose()
            .map_err(|error| to_status(Error::from(error)))?;
        let created_by = Some(created_by).filter(|name| !name.is_empty());
        let page = self.services.keys.list(call, store, created_by, after, limit as usize).await.map_err(to_status)?;
        let keys = page.keys.into_iter().map(|key| from_listed(key.record, key.stores, with_hashes)).collect();
        Ok(Response::new(wire::ListKeysResponse { keys, next: page.next.unwrap_or_default(), total: page.total }))
    }

    async fn remove_key(
        &self,
        request: Request<wire::RemoveKeyRequest>,
    ) -> Result<Response<wire::RemoveKeyResponse>, Status> {
        let (call, key) = (cluster_call(&self.services, &request), idempotency_key(request.metadata())?);
        self.require_unlimited(&request, Scope::Admin, "to remove keys")?;
        let name = request.into_inner().name;
        check_cluster_key_name(&name).map_err(to_status)?;
        note_request(|| AdminRequest::ApiKey { api_key: name.clone(), scopes: Vec::new() });
        let removed = self.services.keys.remove(call, name, key).await.map_err(to_status)?;
        Ok(Response::new(wire::RemoveKeyResponse {
            key: removed.key.map(|key| from_listed(key.record, key.stores, false)),
            created_keys: removed.created_keys,
        }))
    }
}

fn from_listed(record: ClusterKeyRecord, stores: Vec<(StoreRecord, String)>, with_hash: bool) -> wire::StoredKey {
    let entry = KeyEntry::from(&record.key);
    let store = |(StoreRecord { ulid, name, .. }, moved_to): (StoreRecord, String)| wire::KeyStore {
        id: ulid.to_string(),
        name: name.to_string(),
        moved_to,
    };
    wire::StoredKey {
        key: Some(entry.to_message()),
        created: Some(from_record(record.created)),
        stores: stores.into_iter().map(store).collect(),
        metrics_id: entry.metrics_id().unwrap_or_default(),
        secret_hash: if with_hash { entry.hash } else { String::new() },
    }
}

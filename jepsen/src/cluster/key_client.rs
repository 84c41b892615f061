//! The harness's client for cluster keys: API keys that the cluster stores.

use std::time::Duration;

use tonic::{Code, Request, Status};

use super::client::Client;
use super::wire::quorate::v1::cluster_key_service_client::ClusterKeyServiceClient;
use super::wire::quorate::v1::store_service_client::StoreServiceClient;
use super::wire::quorate::v1::{ClusterKey, CreateKeyRequest, GetStoreRequest, RemoveKeyRequest};

/// Time limit of a removal, which waits out a silent node.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Creates a key that may read. A repetition succeeds too.
    pub async fn create_key(&self, name: &str, secret: &str) -> Result<(), Status> {
        let key = ClusterKey {
            name: name.to_owned(),
            scopes: vec!["read".to_owned()],
            all_stores: true,
            ..Default::default()
        };
        let request = CreateKeyRequest { key: Some(key), secret: secret.to_owned(), secret_hash: String::new() };
        ClusterKeyServiceClient::new(self.channel.clone()).create_key(self.timed(request)).await.map(drop)
    }

    /// Succeeds once no node accepts the key, also if an earlier attempt has removed it.
    pub async fn remove_key(&self, name: &str) -> Result<(), Status> {
        let mut request = Self::rpc(RemoveKeyRequest { name: name.to_owned() });
        request.set_timeout(REMOVAL_TIMEOUT);
        match ClusterKeyServiceClient::new(self.channel.clone()).remove_key(request).await {
            Err(status) if status.code() != Code::NotFound => Err(status),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Whether the node accepts a key; `None` if it does not decide. The call needs nothing but the key, not even a fresh state.
    pub async fn accepts_key(&self, secret: &str) -> Option<bool> {
        let mut request: Request<_> = self.timed(GetStoreRequest {});
        request.metadata_mut().insert("authorization", format!("Bearer {secret}").parse().ok()?);
        match StoreServiceClient::new(self.channel.clone()).get_store(request).await {
            Ok(_) => Some(true),
            Err(status) => matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated).then_some(false),
        }
    }
}

//! The client and its settings.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_convert::to_decision;
use quorate_core::model::{Decision, IdempotencyKey, StoreRef};
use quorate_io::ClientTls;
use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::error::{Error, ErrorKind};
use crate::internal::{
    Attempt, CallKind, DEFAULT_TIMEOUT, Failover, IDEMPOTENCY_KEY_HEADER, MAX_TIMEOUT, STORE_HEADER, SetupError,
    Timeout, TlsSource, authorization, endpoint, to_metadata,
};
use crate::requests::{Check, Write};

/// A client of one cluster. It connects when it is first used, and its clones share the connections.
#[derive(Debug, Clone)]
pub struct Client {
    failover: Arc<Failover>,
    /// The key and the store.
    metadata: MetadataMap,
}

impl Client {
    /// Begins a client of the cluster with these nodes, which are tried in this order.
    ///
    /// An endpoint is `https://HOST:PORT` with TLS, `http://HOST:PORT` without, or `HOST:PORT`, which uses TLS if
    /// [`ClientBuilder::certificate_authorities`] or a [`ClientBuilder::client_certificate`] are set. A key goes to another
    /// machine without TLS only with `http://`.
    #[must_use]
    pub fn builder(endpoints: impl IntoIterator<Item = impl Into<String>>) -> ClientBuilder {
        ClientBuilder {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            key: None,
            store: None,
            timeout: DEFAULT_TIMEOUT,
            authorities: None,
            identity: None,
            files: None,
        }
    }

    /// Asks a node, and the others in turn if that one is unavailable. Only [`Decision::Allowed`] grants access.
    ///
    /// # Errors
    /// If a node refuses the check, or none answers it in time.
    pub async fn check(&self, check: &Check) -> Result<Decision, Error> {
        let send = |attempt: Attempt| {
            let mut node = PermissionsServiceClient::new(attempt.channel(self.metadata.clone()));
            let request = check.request.clone();
            async move { node.check_permission(request).await }
        };
        let answer = self.failover.call(CallKind::Read, send).await.map_err(Error::from_call)?.into_inner();
        to_decision(answer.permissionship(), answer.partial_caveat_info.as_ref())
            .ok_or_else(|| Error::new(ErrorKind::Internal, "the answer has no decision that this client knows"))
    }

    /// Makes the changes, and returns the zookie of the state that has them. While their outcome is unknown, they are sent
    /// again, to any node, until the timeout. If the future is dropped, they may or may not take effect.
    ///
    /// # Errors
    /// If a node refuses the write, or none confirms it in time. See [`Error::effect`].
    pub async fn write(&self, write: &Write) -> Result<String, Error> {
        let key =
            IdempotencyKey::new(&write.idempotency_key).map_err(|error| Error::new(ErrorKind::InvalidInput, error))?;
        let mut metadata = self.metadata.clone();
        metadata.insert(IDEMPOTENCY_KEY_HEADER, to_metadata(&key));
        if write.is_awaited {
            metadata.insert("quorate-await", to_metadata(&"required"));
        }
        let send = |attempt: Attempt| {
            let mut node = PermissionsServiceClient::new(attempt.channel(metadata.clone()));
            let request = write.request.clone();
            async move { node.write_relationships(request).await }
        };
        let answer = self.failover.call(CallKind::KeyedWrite, send).await.map_err(Error::from_call)?;
        Ok(answer.into_inner().written_at.unwrap_or_default().token)
    }
}

/// The settings of a [`Client`].
#[derive(Clone)]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    key: Option<String>,
    store: Option<String>,
    timeout: Duration,
    authorities: Option<Certificate>,
    identity: Option<Identity>,
    files: Option<ClientTls>,
}

impl ClientBuilder {
    /// The bearer key or token that every call carries.
    #[must_use]
    pub fn key(self, key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// The store, by name or id. By default, the store that the key is bound to, else `default`.
    #[must_use]
    pub fn store(self, store: impl Into<String>) -> Self {
        Self { store: Some(store.into()), ..self }
    }

    /// The time limit of a call with all of its attempts: 10 seconds by default, 30 days at most.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(MAX_TIMEOUT), ..self }
    }

    /// The CAs to trust for the certificates of nodes, in PEM, instead of the system's.
    #[must_use]
    pub fn certificate_authorities(self, pem: impl AsRef<[u8]>) -> Self {
        Self { authorities: Some(Certificate::from_pem(pem)), ..self }
    }

    /// The client's certificate and its private key, in PEM, for nodes that require one.
    #[must_use]
    pub fn client_certificate(self, certificate: impl AsRef<[u8]>, private_key: impl AsRef<[u8]>) -> Self {
        Self { identity: Some(Identity::from_pem(certificate, private_key)), ..self }
    }

    /// Uses TLS with files that can be rotated while the client runs, instead of [`Self::certificate_authorities`] and
    /// [`Self::client_certificate`].
    #[must_use]
    pub fn tls_files(self, files: ClientTls) -> Self {
        Self { files: Some(files), ..self }
    }

    /// Builds the client, without connecting yet.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`], if a setting cannot be used, or outside of a Tokio runtime.
    pub fn build(self) -> Result<Client, Error> {
        tokio::runtime::Handle::try_current().map_err(|error| Error::new(ErrorKind::InvalidInput, error))?;
        let mut metadata = MetadataMap::new();
        if let Some(key) = &self.key {
            metadata.insert("authorization", authorization(key).map_err(Error::from_setup)?);
        }
        if let Some(store) = &self.store {
            let store: StoreRef = store.parse().map_err(|error| Error::new(ErrorKind::InvalidInput, error))?;
            metadata.insert(STORE_HEADER, to_metadata(&store));
        }
        let failover = self.failover().map_err(Error::from_setup)?;
        Ok(Client { failover: Arc::new(failover), metadata })
    }

    fn failover(&self) -> Result<Failover, SetupError> {
        let prefers_tls = self.authorities.is_some() || self.identity.is_some() || self.files.is_some();
        let mut nodes = Vec::new();
        for name in &self.endpoints {
            let tls = || {
                Ok::<_, SetupError>(self.files.clone().map_or_else(|| TlsSource::Fixed(self.tls()), TlsSource::Files))
            };
            nodes.push((name.clone(), endpoint(name, self.key.is_some(), prefers_tls, tls)?));
        }
        Failover::new(nodes, Timeout::Total(self.timeout))
    }

    fn tls(&self) -> ClientTlsConfig {
        let tls = match &self.authorities {
            Some(authorities) => ClientTlsConfig::new().ca_certificate(authorities.clone()),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        match &self.identity {
            Some(identity) => tls.identity(identity.clone()),
            None => tls,
        }
    }
}

/// Omits the keys, so that they never reach a log.
impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

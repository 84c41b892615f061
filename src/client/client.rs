//! The client and its settings.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_convert::to_decision;
use quorate_core::model::{Decision, IdempotencyKey, StoreRef};
use quorate_io::{ClientTls, Resolver};
use quorate_wire::authzed::v1::PartialCaveatInfo;
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as ItemResponse;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use quorate_wire::quorate::v1::filter_service_client::FilterServiceClient;
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};
use tonic::{Response, Status, Streaming};

use crate::error::{Error, ErrorKind};
use crate::filters::{Condition, Filter};
use crate::internal::{
    Attempt, CallKind, DEFAULT_TIMEOUT, IDEMPOTENCY_KEY_HEADER, MAX_TIMEOUT, NodeChannel, STORE_HEADER, SetupError,
    TlsSource, authorization, endpoint, to_metadata,
};
use crate::lookups::{ResourceLookup, Resources, SubjectLookup, Subjects};
use crate::nodes::Nodes;
use crate::requests::{Check, Write, bulk_request};

/// The longest message that is read. A filter, a bulk check or a wildcard's exclusions can exceed tonic's 4 MiB.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A client of one cluster. It connects when it is first used, and its clones share the connections.
#[derive(Debug, Clone)]
pub struct Client {
    nodes: Arc<Nodes>,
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
            resolver: Resolver::shared().clone(),
        }
    }

    /// Asks a node, and the others in turn if that one is unavailable. Only [`Decision::Allowed`] grants access.
    ///
    /// # Errors
    /// If a node refuses the check, or none answers it in time.
    pub async fn check(&self, check: &Check) -> Result<Decision, Error> {
        let send = |channel: NodeChannel| {
            let request = check.request.clone();
            async move { permissions(channel).check_permission(request).await }
        };
        let answer = self.read(send).await?;
        decision(answer.permissionship(), answer.partial_caveat_info.as_ref())
    }

    /// Makes up to 10,000 checks in one state, and returns their results in the same order. The state is as fresh as each
    /// check requires: if they name different zookies, it is fully consistent.
    ///
    /// # Errors
    /// If a node refuses the whole call, or none answers it in time. A check that fails alone has its error in the list.
    pub async fn check_bulk(&self, checks: &[Check]) -> Result<Vec<Result<Decision, Error>>, Error> {
        if checks.is_empty() {
            return Ok(Vec::new());
        }
        let send = |channel: NodeChannel| {
            let request = bulk_request(checks);
            async move { permissions(channel).check_bulk_permissions(request).await }
        };
        let pairs = self.read(send).await?.pairs;
        if pairs.len() != checks.len() {
            return Err(Error::new(ErrorKind::Internal, "the answer has another number of results than checks"));
        }
        let results = pairs.into_iter().map(|pair| match pair.response {
            Some(ItemResponse::Item(item)) => decision(item.permissionship(), item.partial_caveat_info.as_ref()),
            Some(ItemResponse::Error(status)) => Err(Error::from_item(&status)),
            None => decision(Permissionship::Unspecified, None),
        });
        Ok(results.collect())
    }

    /// Returns the whole list, or the whole [page](ResourceLookup::page). If a node fails meanwhile, the next starts again.
    ///
    /// # Errors
    /// If a node refuses the lookup, or none finishes it in time.
    pub async fn lookup_resources(&self, lookup: &ResourceLookup) -> Result<Resources, Error> {
        let send = |channel: NodeChannel| {
            let request = lookup.request.clone();
            async move {
                let response = permissions(channel).lookup_resources(request).await?;
                read_to_end(response.into_inner()).await
            }
        };
        Ok(Resources::new(lookup, self.read(send).await?))
    }

    /// Returns the whole list. If a node fails meanwhile, the next starts again.
    ///
    /// # Errors
    /// If a node refuses the lookup, or none finishes it in time.
    pub async fn lookup_subjects(&self, lookup: &SubjectLookup) -> Result<Subjects, Error> {
        let send = |channel: NodeChannel| {
            let request = lookup.request.clone();
            async move {
                let response = permissions(channel).lookup_subjects(request).await?;
                read_to_end(response.into_inner()).await
            }
        };
        Ok(Subjects::new(self.read(send).await?))
    }

    /// Returns a condition for your own database. Ask for a new one for each query.
    ///
    /// # Errors
    /// If a node refuses the filter, or none answers in time. Never run the query without its condition.
    pub async fn filter(&self, filter: &Filter) -> Result<Condition, Error> {
        let send = |channel: NodeChannel| {
            let mut node = FilterServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
            let request = filter.request.clone();
            async move { node.filter_resources(request).await }
        };
        Condition::new(self.read(send).await?)
    }

    /// Makes the changes, and returns the zookie of the state that has them. While their outcome is unknown, they are sent
    /// again, to any node, until the timeout. If the future is dropped, they may or may not take effect.
    ///
    /// # Errors
    /// If a node refuses the write, or none confirms it in time. See [`Error::effect`].
    pub async fn write(&self, write: &Write) -> Result<String, Error> {
        if write.has_empty_pattern_part {
            return Err(Error::new(ErrorKind::InvalidInput, "a precondition has an empty type, id or relation"));
        }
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
        let answer = self.nodes.call(CallKind::KeyedWrite, send).await.map_err(Error::from_call)?;
        Ok(answer.into_inner().written_at.unwrap_or_default().token)
    }

    async fn read<T, Answer>(&self, send: impl Fn(NodeChannel) -> Answer) -> Result<T, Error>
    where
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let send = |attempt: Attempt| send(attempt.channel(self.metadata.clone()));
        Ok(self.nodes.call(CallKind::Read, send).await.map_err(Error::from_call)?.into_inner())
    }
}

fn permissions(channel: NodeChannel) -> PermissionsServiceClient<NodeChannel> {
    PermissionsServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

fn decision(found: Permissionship, missing: Option<&PartialCaveatInfo>) -> Result<Decision, Error> {
    to_decision(found, missing)
        .ok_or_else(|| Error::new(ErrorKind::Internal, "the answer has no decision that this client knows"))
}

/// Reads a list within its attempt: so a list that breaks off is retried, and no unread list holds up the connection.
async fn read_to_end<T>(mut list: Streaming<T>) -> Result<Response<Vec<T>>, Status> {
    let mut all = Vec::new();
    while let Some(message) = list.message().await? {
        all.push(message);
    }
    Ok(Response::new(all))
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
    resolver: Resolver,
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

    /// For tests whose names change their addresses. Not a part of the crate's interface.
    #[doc(hidden)]
    #[must_use]
    pub fn resolver(self, resolver: Resolver) -> Self {
        Self { resolver, ..self }
    }

    /// Builds the client, without connecting yet. Its connections run on the current Tokio runtime, and end with it.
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
        let nodes = self.nodes().map_err(Error::from_setup)?;
        Ok(Client { nodes: Arc::new(nodes), metadata })
    }

    fn nodes(&self) -> Result<Nodes, SetupError> {
        let prefers_tls = self.authorities.is_some() || self.identity.is_some() || self.files.is_some();
        let mut nodes = Vec::new();
        for name in &self.endpoints {
            let tls = || {
                Ok::<_, SetupError>(self.files.clone().map_or_else(|| TlsSource::Fixed(self.tls()), TlsSource::Files))
            };
            nodes.push((name.clone(), endpoint(name, self.key.is_some(), prefers_tls, tls)?));
        }
        Nodes::new(nodes, self.resolver.clone(), self.timeout)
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

//! The settings of a client: those that it is built with, and those that a clone can change.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use quorate_core::model::StoreRef;
use quorate_io::{ClientTls, Resolver};
use quorate_wire::metadata;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue, MetadataMap};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::client::{Client, Wait};
use crate::error::{Error, ErrorKind};
use crate::internal::{DEFAULT_TIMEOUT, MAX_TIMEOUT, SetupError, TlsSource, authorization, endpoint, to_metadata};
use crate::nodes::Nodes;

const DEFAULT_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The metadata whose values are free text.
const TEXT_HEADERS: [&str; 2] = [metadata::ACTOR, metadata::REASON];
/// What is percent-encoded in free text, besides all that is not ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// The metadata that only the client sets, besides the names that begin with `grpc-`.
const RESERVED_HEADERS: [&str; 6] =
    ["authorization", "content-type", "te", "user-agent", metadata::STORE, metadata::WATCH_SNAPSHOT];

impl Client {
    /// Begins a client of the cluster with these nodes, which are tried in this order.
    ///
    /// An endpoint is `https://HOST:PORT` with TLS, `http://HOST:PORT` without, or `HOST:PORT`, which uses TLS if
    /// [`ClientBuilder::certificate_authorities`] or a [`ClientBuilder::client_certificate`] are set. A key goes to another
    /// machine without TLS only with `http://`.
    ///
    /// ```no_run
    /// use quorate_client::Client;
    ///
    /// # async fn run(key: String) -> Result<(), quorate_client::Error> {
    /// let nodes = ["https://quorate-1:50051", "https://quorate-2:50051", "https://quorate-3:50051"];
    /// let client = Client::builder(nodes).key(key).store("notes").build()?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn builder(endpoints: impl IntoIterator<Item = impl Into<String>>) -> ClientBuilder {
        ClientBuilder {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            key: None,
            store: None,
            timeout: DEFAULT_TIMEOUT,
            wait_timeout: DEFAULT_WAIT_TIMEOUT,
            wait: Wait::IfRevoking,
            authorities: None,
            identity: None,
            files: None,
            resolver: Resolver::shared().clone(),
        }
    }

    /// A clone whose calls all have this time limit, also those that wait for enforcement. Like every clone, it is cheap, and
    /// shares the connections and what is known about the nodes.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let timeout = timeout.min(MAX_TIMEOUT);
        Self { timeout, wait_timeout: timeout, ..self.clone() }
    }

    /// A clone with another key or token. A running watch keeps the key that it began with.
    ///
    /// ```no_run
    /// # fn run(client: quorate_client::Client, renewed_token: &str) -> Result<(), quorate_client::Error> {
    /// let client = client.with_key(renewed_token)?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`], if the key cannot be sent, or would go to another machine [without TLS](Self::builder).
    pub fn with_key(&self, key: &str) -> Result<Self, Error> {
        self.nodes.refuse_exposed_key().map_err(Error::from_setup)?;
        let mut client = self.clone();
        client.metadata.insert("authorization", authorization(key).map_err(Error::from_setup)?);
        Ok(client)
    }

    /// A clone for another store, by name or id.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`], if no store can have this name, such as an empty one.
    pub fn with_store(&self, store: &str) -> Result<Self, Error> {
        let store: StoreRef = store.parse().map_err(|error| Error::new(ErrorKind::InvalidInput, error))?;
        let mut client = self.clone();
        client.metadata.insert(metadata::STORE, to_metadata(&store));
        Ok(client)
    }

    /// A clone whose calls the audit log attributes to `actor`, which may be any text.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`], if `actor` is empty.
    pub fn with_actor(&self, actor: &str) -> Result<Self, Error> {
        self.with_metadata(metadata::ACTOR, actor)
    }

    /// A clone whose calls carry this metadata, such as `traceparent` or `quorate-reason`, instead of an earlier value.
    /// `docs/reference/metadata.md` lists Quorate's names. A reason may be any text; other values are printable ASCII.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`], if the value is empty or cannot be sent, or the name is binary or one that the client sets.
    pub fn with_metadata(&self, name: &str, value: &str) -> Result<Self, Error> {
        let invalid = |problem: &str| Error::new(ErrorKind::InvalidInput, format!("the metadata {name:?} {problem}"));
        let key: AsciiMetadataKey = name.parse().map_err(|_| invalid("has a malformed or a binary name"))?;
        if key.as_str().starts_with("grpc-") || RESERVED_HEADERS.contains(&key.as_str()) {
            return Err(invalid("is set by the client itself"));
        }
        let is_text = TEXT_HEADERS.contains(&key.as_str());
        let value = if is_text { utf8_percent_encode(value.trim(), ESCAPED).to_string() } else { value.to_owned() };
        let value = Some(value).filter(|value| !value.is_empty() && value.is_ascii());
        let value: Option<AsciiMetadataValue> = value.and_then(|value| value.parse().ok());
        let mut client = self.clone();
        client
            .metadata
            .insert(key, value.ok_or_else(|| invalid("needs a value of printable ASCII that is not empty"))?);
        Ok(client)
    }
}

/// The settings of a [`Client`].
#[derive(Clone)]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    key: Option<String>,
    store: Option<String>,
    timeout: Duration,
    wait_timeout: Duration,
    wait: Wait,
    authorities: Option<Certificate>,
    identity: Option<Identity>,
    files: Option<ClientTls>,
    resolver: Resolver,
}

// Programs may build a client inside `catch_unwind`. The resolver changes its state in single steps, so no panic leaves half of one.
impl std::panic::UnwindSafe for ClientBuilder {}
impl std::panic::RefUnwindSafe for ClientBuilder {}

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

    /// The time limit of a call that waits for enforcement, and of a watch without a node: 60 seconds by default.
    /// [`Client::write`] and [`Client::write_schema`] must be stored within the [other limit](Self::timeout).
    #[must_use]
    pub fn wait_timeout(self, timeout: Duration) -> Self {
        Self { wait_timeout: timeout.min(MAX_TIMEOUT), ..self }
    }

    /// No call waits for enforcement, except a write with [`await_enforced`](crate::Write::await_enforced). After a revocation,
    /// edges and reads from a replica may then allow a moment longer.
    #[must_use]
    pub fn no_wait(self) -> Self {
        Self { wait: Wait::Never, ..self }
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
        let nodes = Arc::new(self.nodes().map_err(Error::from_setup)?);
        let client =
            Client { nodes, metadata, timeout: self.timeout, wait_timeout: self.wait_timeout, wait: self.wait };
        match &self.store {
            Some(store) => client.with_store(store),
            None => Ok(client),
        }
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
        Nodes::new(nodes, self.resolver.clone())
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

//! Opens gRPC channels whose host names are looked up by the [`Resolver`], and whose TLS follows its files.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use http::uri::Scheme;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::ConnectError;
use tonic::transport::{Channel, Endpoint, Error};
use tower::ServiceExt as _;
use tower::util::BoxService;

use crate::BoxError;
use crate::client_tls::ClientTls;
use crate::resolver::{Resolver, TcpConnector};

/// The host that tonic reports for a Unix socket.
const UNIX_SOCKET_HOST: &str = "tonic";

/// A gRPC server, and how to connect to it.
#[derive(Debug, Clone)]
pub struct GrpcEndpoint {
    pub endpoint: Endpoint,
    /// For an address with `https`, replaces the endpoint's own TLS settings, which cannot change.
    pub tls: Option<ClientTls>,
}

impl From<Endpoint> for GrpcEndpoint {
    fn from(endpoint: Endpoint) -> Self {
        Self { endpoint, tls: None }
    }
}

impl GrpcEndpoint {
    /// Like [`Endpoint::connect_lazy`].
    pub fn connect_lazy(&self) -> Channel {
        self.connect_lazy_with(Resolver::shared())
    }

    /// The same with this resolver.
    pub fn connect_lazy_with(&self, resolver: &Resolver) -> Channel {
        match (self.tls_connector(resolver), self.for_resolver()) {
            (Some(tls), _) => Channel::new(tls, self.endpoint.clone()),
            (None, Some(endpoint)) => endpoint.connect_with_connector_lazy(self.tcp_connector(resolver)),
            (None, None) => self.endpoint.connect_lazy(),
        }
    }

    /// Like [`Endpoint::connect`].
    pub fn connect(&self) -> futures::future::BoxFuture<'_, Result<Channel, Error>> {
        let resolver = Resolver::shared();
        match (self.tls_connector(resolver), self.for_resolver()) {
            (Some(tls), _) => Box::pin(Channel::connect(tls, self.endpoint.clone())),
            (None, Some(endpoint)) => {
                Box::pin(async move { endpoint.connect_with_connector(self.tcp_connector(resolver)).await })
            }
            (None, None) => Box::pin(self.endpoint.connect()),
        }
    }

    /// The name to look up; `None` for an IP address or a Unix socket.
    pub fn host_name(&self) -> Option<&str> {
        let is_name =
            |host: &&str| *host != UNIX_SOCKET_HOST && !host.starts_with('[') && host.parse::<IpAddr>().is_err();
        self.endpoint.uri().host().filter(is_name)
    }

    /// The endpoint for [`Self::tcp_connector`]; `None` if there is no name to look up.
    fn for_resolver(&self) -> Option<Endpoint> {
        self.host_name()?;
        // Around a connector of ours, the endpoint's timeout would include the lookup.
        Some(self.endpoint.clone().connect_timeout(Duration::MAX))
    }

    fn tcp_connector(&self, resolver: &Resolver) -> TcpConnector {
        let mut tcp = resolver.connector();
        tcp.set_nodelay(self.endpoint.get_tcp_nodelay());
        tcp.set_keepalive(self.endpoint.get_tcp_keepalive());
        tcp.set_keepalive_interval(self.endpoint.get_tcp_keepalive_interval());
        tcp.set_keepalive_retries(self.endpoint.get_tcp_keepalive_retries());
        tcp.set_connect_timeout(self.endpoint.get_connect_timeout());
        tcp
    }

    /// Its errors are those of tonic's own connector, by which callers know that nothing was sent.
    fn tls_connector(
        &self,
        resolver: &Resolver,
    ) -> Option<BoxService<Uri, TokioIo<TlsStream<TcpStream>>, ConnectError>> {
        let tls = self.tls.clone().filter(|_| self.endpoint.uri().scheme() == Some(&Scheme::HTTPS))?;
        let tcp = self.tcp_connector(resolver);
        Some(tower::service_fn(move |uri| connect_tls(tcp.clone(), tls.clone(), uri)).map_err(ConnectError).boxed())
    }
}

async fn connect_tls(tcp: TcpConnector, tls: ClientTls, uri: Uri) -> Result<TokioIo<TlsStream<TcpStream>>, BoxError> {
    let name = ServerName::try_from(uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned())?;
    let socket = tcp.oneshot(uri).await?.into_inner();
    let stream = TlsConnector::from(Arc::clone(&tls.0)).connect(name, socket).await?;
    stream.get_ref().1.alpn_protocol().ok_or("HTTP/2 was not negotiated")?;
    Ok(TokioIo::new(stream))
}

//! Opens the connections of the HTTP client: TCP to the server or its proxy, then TLS to the server if the address needs it.
//!
//! With TLS, a proxy gets `CONNECT` and sees only encrypted bytes. Without, it gets the request itself: proxies usually
//! refuse tunnels to ports other than 443.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::Uri;
use http::uri::Scheme;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tower::{Service, ServiceExt as _};

use crate::BoxError;
use crate::proxy::ProxyServer;
use crate::resolver::Resolver;

/// Opens a connection with all its layers, within `timeout`.
#[derive(Clone)]
pub(super) struct Connector {
    https: HttpsConnector<TcpConnector>,
    timeout: Option<Duration>,
}

impl Connector {
    pub(super) fn new(tls: ClientConfig, proxy: Option<ProxyServer>, timeout: Option<Duration>) -> Self {
        Self { https: HttpsConnector::from((TcpConnector { proxy }, tls)), timeout }
    }
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<ClientStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.https.poll_ready(context)
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        let connecting = self.https.call(destination);
        let Some(timeout) = self.timeout else { return connecting };
        Box::pin(async move { tokio::time::timeout(timeout, connecting).await? })
    }
}

/// Opens the layer below TLS.
#[derive(Clone)]
struct TcpConnector {
    proxy: Option<ProxyServer>,
}

impl Service<Uri> for TcpConnector {
    type Response = ClientStream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<ClientStream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        Box::pin(connect(destination, self.proxy.clone()))
    }
}

async fn connect(destination: Uri, proxy: Option<ProxyServer>) -> Result<ClientStream, BoxError> {
    let mut tcp = Resolver::shared().connector();
    // HTTP/1.1 has no pings, by which a server that has vanished would be noticed.
    tcp.set_keepalive(Some(Duration::from_secs(5)));
    tcp.set_keepalive_interval(Some(Duration::from_secs(3)));
    tcp.set_keepalive_retries(Some(3));
    let Some(ProxyServer { url, authorization }) = proxy else {
        return Ok(ClientStream { io: tcp.oneshot(destination).await?, is_to_proxy: false });
    };
    if destination.scheme() != Some(&Scheme::HTTPS) {
        return Ok(ClientStream { io: tcp.oneshot(url.uri().clone()).await?, is_to_proxy: true });
    }
    let mut tunnel = Tunnel::new(url.uri().clone(), tcp);
    if let Some(authorization) = authorization {
        tunnel = tunnel.with_auth(authorization);
    }
    Ok(ClientStream { io: tunnel.oneshot(destination).await?, is_to_proxy: false })
}

/// A TCP stream that tells the library whether a proxy reads the requests, which then need an absolute address.
pub(super) struct ClientStream {
    io: TokioIo<TcpStream>,
    is_to_proxy: bool,
}

impl Connection for ClientStream {
    fn connected(&self) -> Connected {
        self.io.connected().proxy(self.is_to_proxy)
    }
}

impl Read for ClientStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, into)
    }
}

impl Write for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

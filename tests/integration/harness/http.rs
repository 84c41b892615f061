//! A raw HTTP/1.1 client for tests. It sends requests to a node's gateway (its HTTP API), including malformed ones, and
//! reads a node's metrics.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::certificates::Authority;
use super::node::Node;
use super::wait::within;

const PATIENCE: Duration = Duration::from_secs(20);

/// Sends `request` and reads until the other side closes.
pub(crate) async fn exchange(address: &str, request: &[u8]) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request).await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// The same over TLS, with a server whose certificate is from `authority`.
pub(crate) async fn exchange_over_tls(address: &str, authority: &Authority, request: &[u8]) -> String {
    send_over_tls(address, authority, request).await.await
}

/// Sends `request`, and returns the future of its response.
pub(crate) async fn send_over_tls(address: &str, authority: &Authority, request: &[u8]) -> BoxFuture<'static, String> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem().as_bytes()).expect("PEM")).expect("a CA");
    let provider = Arc::new(quorate_io::crypto_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("there are versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connection = TcpStream::connect(address).await.expect("it listens");
    let name = ServerName::try_from("localhost").expect("a name");
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, connection).await.expect("a handshake");
    stream.write_all(request).await.expect("it is taken");
    // TLS keeps what the socket did not take at once, and reading does not send it.
    stream.flush().await.expect("it is sent");
    Box::pin(async move {
        let mut answer = Vec::new();
        // A peer that closes without a farewell is common in HTTP/1.1.
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    })
}

/// The value of a node's metric; `name` is the beginning of its line, with the labels. 0 if it does not exist yet.
pub(crate) async fn metric(node: &Node, name: &str) -> f64 {
    let request = b"GET /metrics HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n";
    let scraped = within("the metrics", PATIENCE, exchange(&node.metrics_address(), request)).await;
    let text = scraped.expect("the metrics are served");
    let line = text.lines().find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(' ')));
    line.map_or(0.0, |line| line.rsplit(' ').next().and_then(|value| value.parse().ok()).expect("a number"))
}

/// The code and the text of the answer to a POST, or to a GET if the body is null.
pub(crate) fn http(address: &str, key: &str, path: &str, body: &serde_json::Value) -> (u16, String) {
    let agent = ureq::Agent::config_builder().http_status_as_error(false).timeout_global(Some(super::SETTLE_LIMIT));
    let (verb, body) = if body.is_null() { ("GET", String::new()) } else { ("POST", body.to_string()) };
    let request = ::http::Request::builder().method(verb).uri(format!("http://{address}{path}"));
    let request = request.header("authorization", format!("Bearer {key}")).header("content-type", "application/json");
    let mut answer = agent.build().new_agent().run(request.body(body).unwrap()).expect("it answers");
    (answer.status().as_u16(), answer.body_mut().read_to_string().expect("text"))
}

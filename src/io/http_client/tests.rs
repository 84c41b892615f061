//! The client against servers and proxies on the loopback address.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use http::StatusCode;
use hyper_util::client::proxy::matcher::Matcher;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::proxy::server_from_variables;
use crate::{Certificate, TlsFiles, TlsListener, client_config, fingerprint, pinned_client_config};

const NO_CONTENT: &str = "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
/// `ann:secret`, as a proxy gets it, in lower case.
const AUTHORIZATION: &str = "proxy-authorization: basic yw5uonnly3jlda==";

/// A server or a proxy, with the heads of its requests in lower case.
struct Server {
    address: SocketAddr,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Server {
    /// Answers each request with `response`. With `tunnel_to`, it then relays the connection to that address.
    async fn start(response: &str, certificate: Option<Arc<Certificate>>, tunnel_to: Option<SocketAddr>) -> Self {
        let listener = TlsListener::new(TcpListener::bind("127.0.0.1:0").await.expect("a free port"), certificate);
        let server = Self { address: listener.address().expect("bound"), heads: Arc::default() };
        let heads = Arc::clone(&server.heads);
        let response = response.to_owned();
        tokio::spawn(async move {
            loop {
                let Ok(mut stream) = listener.accept(|_| {}).await.establish().await else { continue };
                let head = read_head(&mut stream).await;
                heads.lock().expect("nobody panics with it").push(head);
                stream.write_all(response.as_bytes()).await.expect("the client waits");
                stream.flush().await.expect("the client waits");
                if let Some(address) = tunnel_to {
                    let mut server = TcpStream::connect(address).await.expect("it listens");
                    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut stream, &mut server).await });
                }
            }
        });
        server
    }

    fn url(&self, scheme: &str) -> HttpUrl {
        format!("{scheme}://{}/a?b", self.address).parse().expect("valid")
    }

    fn as_proxy(&self) -> Proxy {
        format!("http://{}", self.address).parse().expect("valid")
    }

    /// This server as the proxy for `destination`, as a variable with a password names it.
    fn as_proxy_in_variables(&self, destination: &HttpUrl) -> Option<ProxyServer> {
        let variables = Matcher::builder().all(format!("http://ann:secret@{}", self.address)).build_lossy();
        server_from_variables(&variables, destination).expect("usable")
    }

    fn heads(&self) -> Vec<String> {
        self.heads.lock().expect("nobody panics with it").clone()
    }
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.expect("a whole head"));
    }
    String::from_utf8(head).expect("text").to_lowercase()
}

/// A self-signed certificate for the loopback address, and a configuration that trusts it.
fn self_signed() -> (Arc<Certificate>, ClientConfig) {
    let directory = tempfile::tempdir().expect("a directory");
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("a certificate");
    let files = TlsFiles { certificate: directory.path().join("c.pem"), key: directory.path().join("c.key"), ca: None };
    std::fs::write(&files.certificate, made.cert.pem()).expect("writable");
    std::fs::write(&files.key, made.signing_key.serialize_pem()).expect("writable");
    let config = client_config(Some(&files.certificate), None, "").expect("a CA");
    (Arc::new(Certificate::load(files).expect("good files")), config)
}

async fn get(client: &HttpClient) -> Result<StatusCode, HttpError> {
    let response = tokio::time::timeout(Duration::from_secs(30), client.send(Request::new(Bytes::new()))).await;
    response.expect("an outcome").map(|response| response.status())
}

#[tokio::test]
async fn a_redirect_is_returned_and_not_followed() {
    let other = Server::start(NO_CONTENT, None, None).await;
    let redirect = format!("HTTP/1.1 307 Moved\r\nlocation: http://{}/\r\ncontent-length: 0\r\n\r\n", other.address);
    let server = Server::start(&redirect, None, None).await;
    let client = HttpClient::new(server.url("http"), None, None).expect("no proxy");
    assert_eq!(get(&client).await.expect("a response"), StatusCode::TEMPORARY_REDIRECT);
    assert!(server.heads()[0].starts_with("get /a?b http/1.1\r\n"), "{:?}", server.heads());
    assert!(other.heads().is_empty());
}

#[tokio::test]
async fn without_tls_a_proxy_gets_the_request_itself() {
    let server = Server::start(NO_CONTENT, None, None).await;
    let proxy = Server::start(NO_CONTENT, None, None).await;
    let url = server.url("http");
    let named = HttpClient::new(url.clone(), None, Some(&proxy.as_proxy())).expect("usable");
    let with_password = HttpClient::build(url.clone(), None, proxy.as_proxy_in_variables(&url), None);
    for client in [named, with_password] {
        assert_eq!(get(&client).await.expect("a response"), StatusCode::NO_CONTENT);
    }
    let heads = proxy.heads();
    assert!(heads[0].starts_with(&format!("get http://{}/a?b http/1.1\r\n", server.address)), "{heads:?}");
    assert!(!heads[0].contains("proxy-authorization") && heads[1].contains(AUTHORIZATION), "{heads:?}");
    assert!(server.heads().is_empty());
}

#[tokio::test]
async fn with_tls_a_proxy_gets_a_tunnel_and_the_server_no_password() {
    let (certificate, config) = self_signed();
    let server = Server::start(NO_CONTENT, Some(certificate), None).await;
    let proxy = Server::start("HTTP/1.1 200 OK\r\n\r\n", None, Some(server.address)).await;
    let url = server.url("https");
    let client = HttpClient::build(url.clone(), Some(config), proxy.as_proxy_in_variables(&url), None);
    assert_eq!(get(&client).await.expect("a response"), StatusCode::NO_CONTENT);
    let head = &proxy.heads()[0];
    assert!(head.starts_with(&format!("connect {} ", server.address)) && head.contains(AUTHORIZATION), "{head}");
    let head = &server.heads()[0];
    assert!(head.starts_with("get /a?b ") && !head.contains("proxy-authorization"), "{head}");
}

#[tokio::test]
async fn a_proxy_that_refuses_is_named_and_not_bypassed() {
    let (certificate, config) = self_signed();
    let server = Server::start(NO_CONTENT, Some(certificate), None).await;
    let proxy = Server::start("HTTP/1.1 407 Who\r\n\r\n", None, None).await;
    let client = HttpClient::new(server.url("https"), Some(config), Some(&proxy.as_proxy())).expect("usable");
    let error = get(&client).await.expect_err("refused").to_string();
    assert!(error.contains(&proxy.address.to_string()) && error.contains("authorization required"), "{error}");
    assert!(server.heads().is_empty());
}

#[tokio::test]
async fn only_the_pinned_certificate_is_accepted() {
    let (certificate, _) = self_signed();
    let (other, _) = self_signed();
    let pin = |certificate: &Certificate| Some(pinned_client_config(&fingerprint(&certificate.own())));
    let server = Server::start(NO_CONTENT, Some(Arc::clone(&certificate)), None).await;
    let client = |tls| HttpClient::direct(server.url("https"), tls, Duration::from_secs(20));
    assert!(matches!(get(&client(pin(&other))).await, Err(HttpError::Connect(_))));
    assert!(matches!(get(&client(None)).await, Err(HttpError::Connect(_))));
    assert_eq!(get(&client(pin(&certificate))).await.expect("a response"), StatusCode::NO_CONTENT);
    assert_eq!(server.heads().len(), 1);
}

#[tokio::test]
async fn the_connect_timeout_includes_the_handshake() {
    let frozen = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("https://{}", frozen.local_addr().expect("bound")).parse().expect("valid");
    let client = HttpClient::direct(url, None, Duration::from_millis(50));
    assert!(matches!(get(&client).await, Err(HttpError::Connect(_))));
}

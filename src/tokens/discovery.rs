//! Fetches the public keys of an issuer: OpenID Connect Discovery 1.0 names their address.
//!
//! Only addresses from the configuration and from the issuer's own description are fetched, never one from a token. They
//! need TLS, unless the issuer runs on this machine. Redirections are not followed.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use http::header::{ACCEPT, HOST, USER_AGENT};
use http::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The most bytes of a description, and of a set of keys.
const DOCUMENT_BYTES: usize = 1 << 20;
const DESCRIPTION: &str = "/.well-known/openid-configuration";

/// Where the keys of an issuer are published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerAddress {
    pub(crate) issuer: String,
    ca: Option<PathBuf>,
}

impl IssuerAddress {
    /// The address of the issuer that tokens name as `issuer`. `ca` has the authorities for its certificate, in place of the
    /// system's.
    pub fn new(issuer: &str, ca: Option<PathBuf>) -> Result<Self, String> {
        let has_query = Target::parse(issuer, true)?.uri.query().is_some();
        if has_query || issuer.ends_with(DESCRIPTION) {
            Err(format!("{issuer} is not the address of an issuer; write what `iss` says in its tokens"))
        } else {
            Ok(Self { issuer: issuer.to_owned(), ca })
        }
    }

    /// Fetches the JSON Web Key Set. The caller limits the time.
    pub(crate) async fn fetch_keys(&self) -> Result<Bytes, String> {
        let address = format!("{}{DESCRIPTION}", self.issuer.trim_end_matches('/'));
        let described = Target::parse(&address, true)?;
        let description = described.get(self.ca.as_deref()).await?;
        let description: Value = serde_json::from_slice(&description).map_err(|_| format!("{address} is not JSON"))?;
        let text = |name| description.get(name).and_then(Value::as_str).filter(|text| text.len() <= 2_000);
        // Section 4.3: a description of another issuer must not be used.
        match (text("issuer"), text("jwks_uri")) {
            (Some(issuer), Some(keys)) if issuer == self.issuer => {
                Target::parse(keys, !described.is_encrypted)?.get(self.ca.as_deref()).await
            }
            (Some(issuer), Some(_)) => Err(format!("{address} describes the issuer {issuer:?}; write exactly that")),
            (_, _) => Err(format!("{address} lacks `issuer` or `jwks_uri`")),
        }
    }
}

/// An address that may be fetched.
struct Target {
    uri: Uri,
    host: String,
    is_encrypted: bool,
}

impl Target {
    /// With `may_be_local`, an address on this machine needs no TLS.
    fn parse(text: &str, may_be_local: bool) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not an address like https://login.example.com");
        let uri: Uri = text.parse().map_err(|_| wrong())?;
        let authority = uri.authority().filter(|authority| !authority.as_str().contains('@')).ok_or_else(wrong)?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let is_encrypted = match uri.scheme_str() {
            Some("https") => true,
            Some("http") if is_local && may_be_local => false,
            Some("http") => {
                return Err(format!("{text:?} needs https: whoever can change the answer could sign tokens"));
            }
            Some(_) | None => return Err(wrong()),
        };
        Ok(Self { uri, host, is_encrypted })
    }

    async fn get(&self, ca: Option<&Path>) -> Result<Bytes, String> {
        let answer = async {
            let port = self.uri.port_u16().unwrap_or(if self.is_encrypted { 443 } else { 80 });
            let tcp = TcpStream::connect((self.host.as_str(), port)).await?;
            if !self.is_encrypted {
                return self.exchange(tcp).await;
            }
            let tls = TlsConnector::from(Arc::new(client_config(ca)?));
            self.exchange(tls.connect(ServerName::try_from(self.host.clone())?, tcp).await?).await
        };
        answer.await.map_err(|error| format!("{}: {error}", self.uri))
    }

    async fn exchange(&self, stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<Bytes, axum::BoxError> {
        let request = Request::get(self.uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, self.uri.authority().map_or("", |authority| authority.as_str()))
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .body(Body::empty())?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The connection ends with the sender, whose request gets its errors.
        let answer = async move {
            let (head, body) = sender.send_request(request).await?.into_parts();
            if head.status != StatusCode::OK {
                return Err(axum::BoxError::from(format!("the answer is {}", head.status)));
            }
            Ok(axum::body::to_bytes(Body::new(body), DOCUMENT_BYTES).await?)
        };
        tokio::join!(answer, connection).0
    }
}

fn client_config(ca: Option<&Path>) -> Result<ClientConfig, String> {
    let trusted = match ca {
        Some(path) => {
            let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
            read.map_err(|error| format!("cannot read {}: {error}", path.display()))?
        }
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    if roots.add_parsable_certificates(trusted).0 == 0 {
        return Err(
            "there is no authority to trust: install the system's certificates, or name a file as `ca`".to_owned()
        );
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    Ok(config.expect("the provider has them").with_root_certificates(roots).with_no_client_auth())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_over_tls_or_from_this_machine() {
        for (issuer, is_valid) in [
            ("https://login.example.com/tenant/v2.0", true),
            ("http://127.0.0.1:8080/realms/acme", true),
            ("http://[::1]:8080", true),
            ("http://login.example.com", false),
            ("http://localhost.example.com", false),
            ("https://ann@login.example.com", false),
            ("https://login.example.com/.well-known/openid-configuration", false),
            ("login.example.com", false),
        ] {
            assert_eq!(IssuerAddress::new(issuer, None).is_ok(), is_valid, "{issuer}");
        }
        assert!(Target::parse("http://127.0.0.1/keys", false).is_err(), "an issuer with TLS cannot name this");
    }
}

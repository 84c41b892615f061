//! Fetches the public keys of an issuer: OpenID Connect Discovery 1.0 names their address.
//!
//! Only addresses from the configuration and from the issuer's own description are fetched, never one from a token. They
//! need TLS, unless the issuer runs on this machine. Redirections are not followed.

use std::path::PathBuf;
use std::sync::OnceLock;

use axum::body::{Body, Bytes};
use http::header::ACCEPT;
use http::{Request, StatusCode};
use quorate_io::{HttpClient, HttpUrl, HttpUrlError, Proxy, client_config, is_loopback};
use rustls::ClientConfig;
use serde_json::Value;

/// The size limit of a description, and of a set of keys.
const MAX_DOCUMENT_BYTES: usize = 1 << 20;
const DESCRIPTION_PATH: &str = "/.well-known/openid-configuration";

/// Where the keys of an issuer are published.
#[derive(Debug, Clone)]
pub struct IssuerAddress {
    pub(crate) issuer: String,
    ca: Option<PathBuf>,
    proxy: Option<Proxy>,
    /// Kept between fetches, so that a damaged `ca` does not replace a good one.
    tls: OnceLock<ClientConfig>,
}

impl PartialEq for IssuerAddress {
    fn eq(&self, other: &Self) -> bool {
        (&self.issuer, &self.ca, &self.proxy) == (&other.issuer, &other.ca, &other.proxy)
    }
}

/// Why keys are not fetched from an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IssuerAddressError {
    /// The text is not an address of HTTP.
    #[error("{0:?} is not an address like https://login.example.com")]
    Form(String),
    /// The port is out of range.
    #[error("{0:?} has a port that is not a number from 1 to 65535")]
    Port(String),
    #[error("{0:?} needs https: whoever can change the answer could sign tokens")]
    Plaintext(String),
    /// The address has a query, or is that of the issuer's description.
    #[error("{0} is not the address of an issuer; write what `iss` says in its tokens")]
    NotIssuer(String),
}

impl IssuerAddress {
    /// The address of the issuer that tokens name as `issuer`. `ca` has the CAs for its certificate, in place of the
    /// system's.
    pub fn new(issuer: &str, ca: Option<PathBuf>) -> Result<Self, IssuerAddressError> {
        if parse_url(issuer, true)?.uri().query().is_some() || issuer.ends_with(DESCRIPTION_PATH) {
            return Err(IssuerAddressError::NotIssuer(issuer.to_owned()));
        }
        Ok(Self { issuer: issuer.to_owned(), ca, proxy: None, tls: OnceLock::new() })
    }

    /// Sets the proxy for addresses with TLS.
    pub fn with_proxy(self, proxy: Option<Proxy>) -> Self {
        Self { proxy, ..self }
    }

    /// Fetches the JSON Web Key Set. The caller limits the time.
    pub(crate) async fn fetch_keys(&self) -> Result<Bytes, String> {
        let address = format!("{}{DESCRIPTION_PATH}", self.issuer.trim_end_matches('/'));
        let url = parse_url(&address, true).map_err(|error| error.to_string())?;
        let description = self.fetch(&url).await?;
        let description: Value = serde_json::from_slice(&description).map_err(|_| format!("{address} is not JSON"))?;
        let text = |name| description.get(name).and_then(Value::as_str).filter(|text| text.len() <= 2_000);
        // Section 4.3: a description of another issuer must not be used.
        match (text("issuer"), text("jwks_uri")) {
            (Some(issuer), Some(keys)) if issuer == self.issuer => {
                self.fetch(&parse_url(keys, !url.is_encrypted()).map_err(|error| error.to_string())?).await
            }
            (Some(issuer), Some(_)) => Err(format!("{address} describes the issuer {issuer:?}; write exactly that")),
            (_, _) => Err(format!("{address} lacks `issuer` or `jwks_uri`")),
        }
    }

    async fn fetch(&self, url: &HttpUrl) -> Result<Bytes, String> {
        self.get(url).await.map_err(|error| format!("{}: {error}", url.uri()))
    }

    async fn get(&self, url: &HttpUrl) -> Result<Bytes, axum::BoxError> {
        let client = if url.is_encrypted() {
            if self.tls.get().is_none() {
                let _ = self.tls.set(client_config(self.ca.as_deref(), None, "name a file as `ca`")?);
            }
            HttpClient::new(url.clone(), self.tls.get().cloned(), self.proxy.as_ref())?
        } else {
            // Without TLS, the request must stay on this machine: a proxy could answer with keys of its own.
            HttpClient::new(url.clone(), None, None)?
        };
        let request = Request::builder().header(ACCEPT, "application/json").body(Bytes::new())?;
        let (head, body) = client.send(request).await?.into_parts();
        if head.status != StatusCode::OK {
            return Err(format!("the answer is {}", head.status).into());
        }
        Ok(axum::body::to_bytes(Body::new(body), MAX_DOCUMENT_BYTES).await?)
    }
}

/// An address that may be fetched. With `may_be_local`, an address on this machine needs no TLS.
fn parse_url(text: &str, may_be_local: bool) -> Result<HttpUrl, IssuerAddressError> {
    match text.parse::<HttpUrl>() {
        Ok(url) if url.is_encrypted() || (may_be_local && is_loopback(url.host())) => Ok(url),
        Ok(_) => Err(IssuerAddressError::Plaintext(text.to_owned())),
        Err(HttpUrlError::Port) => Err(IssuerAddressError::Port(text.to_owned())),
        Err(_) => Err(IssuerAddressError::Form(text.to_owned())),
    }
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
            ("https://login.example.com:80443", false),
        ] {
            assert_eq!(IssuerAddress::new(issuer, None).is_ok(), is_valid, "{issuer}");
        }
        assert!(parse_url("http://127.0.0.1/keys", false).is_err(), "an issuer with TLS cannot name this");
    }

    /// Serves `status` with a `Location` for every path, and returns the address.
    async fn serve(status: StatusCode, location: String) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let respond = move || std::future::ready((status, [(http::header::LOCATION, location.clone())]));
        tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(respond)).await });
        url
    }

    #[tokio::test]
    async fn neither_a_redirect_nor_a_proxy_can_answer_for_a_local_issuer() {
        let other = serve(StatusCode::OK, "/".to_owned()).await;
        let issuer = serve(StatusCode::FOUND, other.clone()).await;
        let address = IssuerAddress::new(&issuer, None).expect("valid").with_proxy(Some(other.parse().expect("valid")));
        let error = address.fetch_keys().await.expect_err("there is no description");
        assert!(error.ends_with("the answer is 302 Found"), "{error}");
    }
}

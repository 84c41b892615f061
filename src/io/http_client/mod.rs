//! The HTTP/1.1 client, for issuers' keys, webhooks and the requests that SCIM connectors forward.
//!
//! It follows no redirect, uses a proxy only if it is given one, and repeats no request that may have been sent. Its
//! callers limit the time of an exchange and the size of a response.

mod connector;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::time::Duration;

use http::header::{HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Response};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;

use self::connector::Connector;
use crate::client_tls::config_without_trust;
use crate::http_url::HttpUrl;
use crate::proxy::{Proxy, ProxyError, ProxyServer};

/// A client for one address. It keeps its connection for the next request.
pub struct HttpClient {
    url: HttpUrl,
    proxy: Option<ProxyServer>,
    client: Client<Connector, Full<Bytes>>,
}

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// There was no connection, so nothing was sent.
    #[error("{0}")]
    Connect(String),
    /// The request may have arrived.
    #[error("{0}")]
    Exchange(String),
}

impl HttpClient {
    /// A client that connects through `proxy`, if there is one for `url`. Without `tls`, no server of `https` is trusted.
    pub fn new(url: HttpUrl, tls: Option<ClientConfig>, proxy: Option<&Proxy>) -> Result<Self, ProxyError> {
        let proxy = proxy.map_or(Ok(None), |proxy| proxy.server_for(&url))?;
        Ok(Self::build(url, tls, proxy, None))
    }

    /// A client without a proxy, which gives up a connection that is not established within `connect_timeout`.
    pub fn direct(url: HttpUrl, tls: Option<ClientConfig>, connect_timeout: Duration) -> Self {
        Self::build(url, tls, None, Some(connect_timeout))
    }

    fn build(url: HttpUrl, tls: Option<ClientConfig>, proxy: Option<ProxyServer>, timeout: Option<Duration>) -> Self {
        let connector = Connector::new(tls.unwrap_or_else(config_without_trust), proxy.clone(), timeout);
        Self { url, proxy, client: Client::builder(TokioExecutor::new()).build(connector) }
    }

    /// Sends `request` to the address of the client, whatever its own URI is.
    pub async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Incoming>, HttpError> {
        *request.uri_mut() = self.url.uri().clone();
        let headers = request.headers_mut();
        headers.insert(USER_AGENT, HeaderValue::from_static(concat!("quorate/", env!("CARGO_PKG_VERSION"))));
        // As it is written: the library would drop a default port.
        if let Some(host) = self.url.uri().authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
            headers.entry(HOST).or_insert(host);
        }
        // In a tunnel, the header would reach the server instead of the proxy.
        if !self.url.is_encrypted()
            && let Some(authorization) = self.proxy.as_ref().and_then(|proxy| proxy.authorization.clone())
        {
            headers.insert(PROXY_AUTHORIZATION, authorization);
        }
        self.client.request(request.map(Full::new)).await.map_err(|error| self.describe(&error))
    }

    /// The library's own message names only the step that failed; the reason is among its sources.
    fn describe(&self, error: &legacy::Error) -> HttpError {
        let mut cause: &dyn Error = error.source().unwrap_or(error);
        if !error.is_connect() {
            return HttpError::Exchange(cause.to_string());
        }
        while let Some(source) = cause.source() {
            cause = source;
        }
        HttpError::Connect(match &self.proxy {
            Some(proxy) => format!("through the proxy {}: {cause}", proxy.url),
            None => cause.to_string(),
        })
    }
}

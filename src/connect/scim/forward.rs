//! Forwards a SCIM request from a standby connector to the active one (the holder of the lease), never through a proxy.
//! The active connector is authenticated by the certificate fingerprint that it has stored in the cluster, not by a CA:
//! the certificate is for the public name, which both connectors share.

use std::time::Duration;

use axum::body::{Body, Bytes};
use http::{Request, Response};
use hyper_util::client::legacy::connect::capture_connection;
use quorate_io::{HttpClient, HttpUrl, pinned_client_config};
use serde::{Deserialize, Serialize};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Peer {
    /// `host:port`.
    pub(super) address: String,
    /// The [`quorate_io::fingerprint`] of its certificate; `None` if it serves without TLS.
    pub(super) certificate: Option<String>,
}

/// Why an attempt gave no response.
pub(super) enum NoResponse {
    /// Nobody got the request.
    NotSent,
    /// The request may have taken effect.
    Unknown,
}

impl Peer {
    /// Sends `request`, whose URI is a path and a query, on a new connection. Stops waiting when `cancelled` is ready.
    pub(super) async fn forward(
        &self,
        mut request: Request<Bytes>,
        cancelled: impl Future<Output = ()>,
    ) -> Result<Response<Body>, NoResponse> {
        let scheme = if self.certificate.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}{}", self.address, request.uri()).parse::<HttpUrl>();
        let tls = self.certificate.as_deref().map(pinned_client_config);
        let client = HttpClient::direct(url.map_err(|_| NoResponse::NotSent)?, tls, CONNECT_TIMEOUT);
        let connection = capture_connection(&mut request);
        let response = tokio::select! {
            response = client.send(request) => response.ok(),
            () = cancelled => None,
        };
        match response {
            Some(response) => Ok(response.map(Body::new)),
            None if connection.connection_metadata().is_none() => Err(NoResponse::NotSent),
            None => Err(NoResponse::Unknown),
        }
    }
}

//! Prepares connections to nodes: whether an endpoint uses TLS, and when a key may be sent without it.

use std::net::IpAddr;
use std::time::Duration;

use quorate_io::{ClientTls, GrpcEndpoint};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{ClientTlsConfig, Endpoint};

/// The prefix of an endpoint with TLS.
pub const HTTPS: &str = "https://";
/// The prefix of an endpoint that is deliberately without TLS, even if others on the network can then read the key.
pub const HTTP: &str = "http://";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the settings of a client cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The list of endpoints is empty.
    #[error("no endpoint is named")]
    NoEndpoint,
    /// The text, and why it is not an address.
    #[error("{0:?} is not an endpoint: {1}")]
    Malformed(String, tonic::transport::Error),
    /// The key would go to this address without TLS, which the endpoint does not ask for explicitly.
    #[error(
        "{0} is another machine, and without TLS others on the network could read the key: use https://{0}, or http://{0} \
         to send the key anyway"
    )]
    KeyWithoutTls(String),
    /// Why the certificates cannot be used.
    #[error("TLS cannot be used: {0}")]
    Tls(String),
    /// The key is not a value of a header.
    #[error("the key cannot be sent: it contains characters that are not allowed in a header")]
    UnsendableKey,
}

/// Where a client's certificates come from.
#[derive(Debug)]
pub enum TlsSource {
    /// From files, for each connection.
    Files(ClientTls),
    /// From memory.
    Fixed(ClientTlsConfig),
}

/// Prepares a connection to `name`, which is `HOST:PORT`, `https://HOST:PORT` or `http://HOST:PORT`. `has_key` says
/// whether a key is sent there, and `prefers_tls` whether the first form uses TLS. `tls` is called only if TLS is used.
pub fn endpoint<E: From<SetupError>>(
    name: &str,
    has_key: bool,
    prefers_tls: bool,
    tls: impl FnOnce() -> Result<TlsSource, E>,
) -> Result<GrpcEndpoint, E> {
    if has_key {
        refuse_exposed_key(name, prefers_tls)?;
    }
    let (address, uses_tls) = match (name.strip_prefix(HTTPS), name.strip_prefix(HTTP)) {
        (Some(address), _) => (address, true),
        (None, Some(address)) => (address, false),
        (None, None) => (name, prefers_tls),
    };
    let tls = uses_tls.then(tls).transpose()?;
    let scheme = if uses_tls { HTTPS } else { HTTP };
    let endpoint = Endpoint::from_shared(format!("{scheme}{address}"))
        .map_err(|error| SetupError::Malformed(name.to_owned(), error))?
        // So that the status of the cluster can name the processes that an upgrade has left behind.
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .expect("a version is plain text")
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true);
    let tls = match tls {
        None => return Ok(endpoint.into()),
        Some(TlsSource::Files(tls)) => return Ok(GrpcEndpoint { endpoint, tls: Some(tls) }),
        Some(TlsSource::Fixed(tls)) => tls,
    };
    endpoint.tls_config(tls).map(GrpcEndpoint::from).map_err(|error| {
        // The outermost error says only that there is one.
        let mut cause: &dyn std::error::Error = &error;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        SetupError::Tls(cause.to_string()).into()
    })
}

/// Fails if a key would go to another machine without TLS, although the endpoint `name` does not ask for that.
pub(crate) fn refuse_exposed_key(name: &str, prefers_tls: bool) -> Result<(), SetupError> {
    let has_scheme = name.starts_with(HTTPS) || name.starts_with(HTTP);
    if has_scheme || prefers_tls || is_loopback(name) {
        Ok(())
    } else {
        Err(SetupError::KeyWithoutTls(name.to_owned()))
    }
}

/// Whether data sent to `address` stays on this machine.
fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.is_loopback())
}

/// The value of the header `authorization` for a key or token.
pub fn authorization(key: &str) -> Result<MetadataValue<Ascii>, SetupError> {
    // A key from a file ends with a line break. Servers take a header with other characters than ASCII for none.
    let text = Some(format!("Bearer {}", key.trim_end())).filter(|text| text.is_ascii());
    let mut value: MetadataValue<Ascii> = text.and_then(|text| text.parse().ok()).ok_or(SetupError::UnsendableKey)?;
    value.set_sensitive(true);
    Ok(value)
}

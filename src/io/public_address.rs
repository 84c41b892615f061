//! The URL at which clients reach a listener, for responses that must contain the server's own address.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use http::Uri;

/// The address where clients reach a listener: a scheme and a host, and a path if a proxy adds one. It comes from the
/// configuration. A request cannot tell it: a client writes any `Host`, and a proxy often its own name for the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicAddress(String);

impl PublicAddress {
    /// The address of a listener that clients reach directly; `None` if it accepts connections at all addresses of the
    /// machine.
    pub fn of_listener(at: SocketAddr, has_tls: bool) -> Option<Self> {
        let scheme = if has_tls { "https" } else { "http" };
        (!at.ip().is_unspecified()).then(|| Self(format!("{scheme}://{at}")))
    }
}

impl FromStr for PublicAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORM: &str = "write it as clients do, https://HOST or http://HOST:PORT, without ? and #";
        let parts = text.trim_end_matches('/').parse::<Uri>().map_err(|_| FORM.to_owned())?.into_parts();
        let is_http = parts.scheme.as_ref().is_some_and(|scheme| ["http", "https"].contains(&scheme.as_str()));
        let has_user = parts.authority.as_ref().is_none_or(|authority| authority.as_str().contains('@'));
        if !is_http || has_user || text.contains(['?', '#']) {
            return Err(FORM.to_owned());
        }
        Ok(Self(text.trim_end_matches('/').to_owned()))
    }
}

impl fmt::Display for PublicAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

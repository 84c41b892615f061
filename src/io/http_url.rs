//! The address of an HTTP resource, validated once.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use http::Uri;
use http::uri::{InvalidUri, Scheme};

/// An address with the scheme `http` or `https`, a host, a port in range, and no credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpUrl(Uri);

/// Why a text is not an [`HttpUrl`]. No message repeats the text, which may contain a secret.
#[derive(Debug, thiserror::Error)]
pub enum HttpUrlError {
    #[error("this is not an address: {0}")]
    Syntax(InvalidUri),
    /// The host is missing, or the scheme is not that of HTTP.
    #[error("the address must begin with http:// or https:// and a host")]
    NotHttp,
    /// The text has a user or a password.
    #[error("others can read a password in the address")]
    Credentials,
    /// The port is out of range.
    #[error("the port must be a number from 1 to 65535")]
    Port,
}

impl FromStr for HttpUrl {
    type Err = HttpUrlError;

    fn from_str(text: &str) -> Result<Self, HttpUrlError> {
        let uri: Uri = text.parse().map_err(HttpUrlError::Syntax)?;
        let authority = uri.authority().ok_or(HttpUrlError::NotHttp)?;
        if authority.as_str().contains('@') {
            return Err(HttpUrlError::Credentials);
        }
        if authority.host().is_empty() || !matches!(uri.scheme_str(), Some("http" | "https")) {
            return Err(HttpUrlError::NotHttp);
        }
        // `Uri` treats a port that it cannot parse as missing. An empty one does mean the default (RFC 3986, 3.2.3).
        let has_port = !matches!(authority.as_str().strip_prefix(authority.host()), Some("" | ":"));
        if has_port && authority.port_u16().is_none_or(|port| port == 0) {
            return Err(HttpUrlError::Port);
        }
        Ok(Self(uri))
    }
}

impl HttpUrl {
    /// The whole address, with its query.
    pub fn uri(&self) -> &Uri {
        &self.0
    }

    /// Whether the scheme is `https`.
    pub fn is_encrypted(&self) -> bool {
        self.0.scheme() == Some(&Scheme::HTTPS)
    }

    /// The host; an address of IPv6 is in brackets.
    pub fn host(&self) -> &str {
        self.0.host().expect("parsing has required a host")
    }
}

/// Omits the query, which may contain a secret.
impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, default_port) = if self.is_encrypted() { ("https", 443) } else { ("http", 80) };
        write!(f, "{scheme}://{}:{}{}", self.host(), self.0.port_u16().unwrap_or(default_port), self.0.path())
    }
}

impl fmt::Debug for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Whether a connection to `host` stays on this machine. An address of IPv6 may be in brackets.
pub fn is_loopback(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_shown_with_its_port_and_without_its_query() {
        for (text, shown) in [
            ("https://hooks.internal/quorate?token=abc", "https://hooks.internal:443/quorate"),
            ("http://127.0.0.1:65535", "http://127.0.0.1:65535/"),
            ("http://localhost:/a", "http://localhost:80/a"),
            ("http://[::1]:8080/a", "http://[::1]:8080/a"),
            ("https://[::1]", "https://[::1]:443/"),
        ] {
            assert_eq!(text.parse::<HttpUrl>().expect(text).to_string(), shown);
        }
    }

    #[test]
    fn a_port_out_of_range_is_refused() {
        for text in ["http://localhost:80800/a", "https://localhost:65536", "http://[::1]:80800", "http://localhost:0"]
        {
            assert!(matches!(text.parse::<HttpUrl>(), Err(HttpUrlError::Port)), "{text}");
        }
        for text in ["http://localhost:x/a", "http://localhost:-1", "ftp://localhost", "localhost:80", "/a"] {
            assert!(text.parse::<HttpUrl>().is_err(), "{text}");
        }
    }
}

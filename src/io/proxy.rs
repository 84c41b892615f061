//! The setting that names an HTTP proxy. Without it none is used, whatever `HTTPS_PROXY` and the like say: a variable that
//! was set for other programs must not redirect an issuer's keys or a store's changes.

use std::str::FromStr;

use http::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;

use crate::http_url::{HttpUrl, HttpUrlError};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proxy {
    /// The one that `HTTPS_PROXY`, `HTTP_PROXY` or `ALL_PROXY` names, except for the hosts in `NO_PROXY`.
    Environment,
    /// The one at this address, for every host.
    Address(Box<HttpUrl>),
}

/// Why a proxy cannot be used. No message repeats its address, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// The setting has neither form.
    #[error("a proxy is written as http://HOST:PORT, with a port from 1 to 65535, or as `environment`")]
    Form,
    /// The setting has a user or a password.
    #[error("others can read a password in the address of a proxy; put it into HTTPS_PROXY, and write `environment`")]
    Credentials,
    /// A variable names a proxy of another kind, or with a port out of range.
    #[error("the proxy in the environment must be http://HOST:PORT, with a port from 1 to 65535")]
    Environment,
}

#[derive(Debug, Clone)]
pub(crate) struct ProxyServer {
    pub(crate) url: HttpUrl,
    /// The value of `Proxy-Authorization`.
    pub(crate) authorization: Option<HeaderValue>,
}

impl FromStr for Proxy {
    type Err = ProxyError;

    fn from_str(text: &str) -> Result<Self, ProxyError> {
        if text == "environment" {
            return Ok(Self::Environment);
        }
        parse_address(text).map(|url| Self::Address(Box::new(url)))
    }
}

impl Proxy {
    /// The proxy for requests to `destination`; `None` for a direct connection.
    pub(crate) fn server_for(&self, destination: &HttpUrl) -> Result<Option<ProxyServer>, ProxyError> {
        match self {
            Self::Environment => server_from_variables(&Matcher::from_env(), destination),
            Self::Address(url) => Ok(Some(ProxyServer { url: HttpUrl::clone(url), authorization: None })),
        }
    }
}

pub(crate) fn server_from_variables(
    variables: &Matcher,
    destination: &HttpUrl,
) -> Result<Option<ProxyServer>, ProxyError> {
    let Some(proxy) = variables.intercept(destination.uri()) else { return Ok(None) };
    let url = parse_address(&proxy.uri().to_string()).map_err(|_| ProxyError::Environment)?;
    Ok(Some(ProxyServer { url, authorization: proxy.basic_auth().cloned() }))
}

fn parse_address(text: &str) -> Result<HttpUrl, ProxyError> {
    match text.parse::<HttpUrl>() {
        Ok(url) if !url.is_encrypted() && url.uri().path() == "/" && url.uri().query().is_none() => Ok(url),
        Err(HttpUrlError::Credentials) => Err(ProxyError::Credentials),
        Ok(_) | Err(_) => Err(ProxyError::Form),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_names_a_proxy_or_the_environment() {
        assert_eq!("environment".parse::<Proxy>(), Ok(Proxy::Environment));
        assert!(matches!("http://localhost:3128".parse::<Proxy>(), Ok(Proxy::Address(_))));
        assert_eq!("http://ann:secret@localhost:3128".parse::<Proxy>(), Err(ProxyError::Credentials));
        for text in ["", "localhost:3128", "https://localhost:3128", "http://localhost:80800", "http://localhost/a"] {
            assert_eq!(text.parse::<Proxy>(), Err(ProxyError::Form), "{text}");
        }
    }

    #[test]
    fn variables_can_exempt_a_host_and_an_unusable_proxy_is_not_skipped() {
        let destination: HttpUrl = "https://localhost:8443".parse().expect("valid");
        let has_proxy = |proxy: &str, exempt: &str| {
            let variables = Matcher::builder().https(proxy.to_owned()).no(exempt.to_owned()).build_lossy();
            server_from_variables(&variables, &destination).map(|server| server.is_some())
        };
        assert_eq!(has_proxy("http://127.0.0.1:3128", ""), Ok(true));
        assert_eq!(has_proxy("http://127.0.0.1:3128", "localhost"), Ok(false));
        assert_eq!(has_proxy("socks5://127.0.0.1:1080", ""), Err(ProxyError::Environment));
        assert_eq!(has_proxy("http://127.0.0.1:80800", ""), Err(ProxyError::Environment));
    }
}

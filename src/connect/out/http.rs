//! The HTTP client of a webhook output: parses the webhook's URL, and sends POST requests with limits of time and size.

use std::sync::OnceLock;
use std::time::Duration;

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Bytes;
use quorate_io::{HttpClient, HttpUrl, HttpUrlError, Proxy, client_config};
use rustls::ClientConfig;

use crate::tls::CA_HINT;

/// The time limit for a connection and a whole exchange on it.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The rest of a longer response is not read.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url(HttpUrl);

/// Why a text is not a valid address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UrlError(String);

#[derive(Debug)]
pub(super) struct HttpResponse {
    pub(super) status: StatusCode,
    /// The requested delay, if there is one.
    pub(super) retry_after: Option<Duration>,
    /// The beginning of the text, for people.
    pub(super) text: String,
}

pub(super) struct WebhookClient {
    client: HttpClient,
    /// Whether the last exchange may have left its connection open.
    may_reuse_connection: bool,
}

impl Url {
    /// Whether `text` has the scheme of an HTTP address.
    pub fn is_meant(text: &str) -> bool {
        text.starts_with("https://") || text.starts_with("http://")
    }

    pub fn parse(text: &str) -> Result<Self, UrlError> {
        const FORM: &str = "write it as https://host/path";
        text.parse::<HttpUrl>().map(Self).map_err(|error| {
            UrlError(match error {
                HttpUrlError::Syntax(_) | HttpUrlError::Port => format!("{error}; {FORM}"),
                HttpUrlError::NotHttp => FORM.to_owned(),
                HttpUrlError::Credentials => format!("{error}; deliveries are signed instead"),
            })
        })
    }
}

/// Omits the query, which may contain a secret.
impl std::fmt::Display for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl WebhookClient {
    pub(super) fn new(Url(url): &Url, proxy: Option<&Proxy>) -> Result<Self, String> {
        // Each attempt of an output has a new client, which must not forget the last good CAs of the system.
        static TLS: OnceLock<ClientConfig> = OnceLock::new();
        if url.is_encrypted() && TLS.get().is_none() {
            let _ = TLS.set(client_config(None, None, CA_HINT).map_err(|error| error.to_string())?);
        }
        let tls = TLS.get().cloned();
        let client = HttpClient::new(url.clone(), tls, proxy).map_err(|error| error.to_string())?;
        Ok(Self { client, may_reuse_connection: false })
    }

    /// Posts a document. An error says why there was no response; the document may have arrived nevertheless.
    pub(super) async fn post(&mut self, headers: &HeaderMap, body: &Bytes) -> Result<HttpResponse, String> {
        let mut outcome = self.exchange(headers, body).await;
        // The server may have just closed the kept connection. Every request can be sent twice.
        if outcome.is_err() && self.may_reuse_connection {
            outcome = self.exchange(headers, body).await;
        }
        self.may_reuse_connection = outcome.is_ok();
        outcome
    }

    async fn exchange(&self, headers: &HeaderMap, body: &Bytes) -> Result<HttpResponse, String> {
        let mut request = Request::new(body.clone());
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        request.headers_mut().extend(headers.clone());
        let exchange = async {
            let (head, body) = self.client.send(request).await.map_err(|error| error.to_string())?.into_parts();
            let retry_after = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            // A longer response is valid, too, but then the connection is not kept.
            let text = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map(|body| body.to_bytes());
            let text = shown(&text.unwrap_or_default());
            Ok(HttpResponse { status: head.status, retry_after: retry_after.map(Duration::from_secs), text })
        };
        let outcome = tokio::time::timeout(EXCHANGE_TIMEOUT, exchange).await;
        outcome.unwrap_or_else(|_| Err(format!("no answer within {} seconds", EXCHANGE_TIMEOUT.as_secs())))
    }
}

/// The beginning of a response for a log, in one line and without codes for terminals.
fn shown(text: &[u8]) -> String {
    let plain = |c: char| if c.is_control() { ' ' } else { c };
    let line: String = String::from_utf8_lossy(text).chars().map(plain).collect();
    line.trim().chars().take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_cannot_write_lines_into_a_log() {
        assert_eq!(shown(b"\x1b[2Jno\nerror: all is lost\n"), "[2Jno error: all is lost");
        assert_eq!(shown("é".repeat(300).as_bytes()).chars().count(), 200);
    }

    #[test]
    fn a_webhook_url_needs_a_host_and_is_shown_without_secrets() {
        for (text, shown) in [
            ("https://hooks.internal/quorate?token=abc", "https://hooks.internal:443/quorate"),
            ("http://127.0.0.1:8080", "http://127.0.0.1:8080/"),
            ("http://[::1]:8080/a", "http://[::1]:8080/a"),
        ] {
            assert_eq!(Url::parse(text).expect(text).to_string(), shown);
        }
        for (text, message) in [
            ("https://a:secret@host/", "signed"),
            ("https://", "https://host/path"),
            ("/a", "https://"),
            ("http://127.0.0.1:80800/", "65535"),
        ] {
            let error = Url::parse(text).expect_err(text).to_string();
            assert!(error.contains(message) && !error.contains("secret@"), "{text}: {error}");
        }
    }
}

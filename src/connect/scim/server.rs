//! The SCIM connector's HTTP server: checks the identity provider's token, and routes each request to the active
//! connector (the holder of the lease), which may be this process. While no connector is active, a request waits, since
//! Okta gives up on a group whose push has failed. If a connector is still loading after that wait, the answer is 429, which
//! Okta repeats by itself.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::response::IntoResponse as _;
use http::header::{
    AUTHORIZATION, CONTENT_TYPE, ETAG, HOST, IF_MATCH, IF_NONE_MATCH, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE,
};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode};
use jiff::Timestamp;
use quorate_core::text_encoding;
use quorate_io::{Certificate, HttpListener, ReloadStatus, fingerprint};
use quorate_wire::metadata;
use quorate_wire::quorate::v1::{ListSourcesRequest, Source};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::forward::{NoResponse, Peer};
use super::leavers::RevocationApi;
use super::message::{ScimError, ScimRequest, ScimResponse};
use super::position::ScimPosition;
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::mapping::Mapping;
use crate::metrics::readiness;
use crate::source_lease::SourceClaim;
use crate::tls::decode;

/// The path that all others are below.
const BASE: &str = "/scim/v2";
/// The largest body: 20,000 members with long names.
const MAX_BODY_BYTES: usize = 8 << 20;
/// The most requests whose bodies are in memory; others wait.
const MAX_CONCURRENT_REQUESTS: usize = 64;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a request waits for a connector to hold the source, and the time between two attempts.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long an attempt that has begun may take beyond that.
const LAST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// The time between two readings of the token and the certificate.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// How long a request that has waited in vain asks the cluster for the reason.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a standby waits for the cluster at a probe, and repeats its answer.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const MIN_TOKEN_BYTES: usize = 32;

/// Headers between connectors: the request was passed on, and creates this id; it was tried before; the response is
/// only that the connector does not hold the source.
const NEW_ID: &str = "quorate-scim-id";
const REPEATED: &str = "quorate-scim-repeated";
const NOT_HELD: &str = "quorate-scim-not-held";
/// The metadata of a node's writes that a client would rely on in vain.
const UNSUPPORTED: [&str; 4] = [metadata::AWAIT, metadata::IDEMPOTENCY_KEY, metadata::SCHEMA_VERSION, metadata::STORE];

/// The tokens that a provider may present: the lines of a file.
#[derive(Debug)]
pub struct BearerTokens {
    file: PathBuf,
    hashes: Mutex<Vec<blake3::Hash>>,
}

/// Why the file of [`BearerTokens`] cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {}: {problem}", file.display())]
pub struct TokenFileError {
    file: PathBuf,
    problem: String,
}

impl BearerTokens {
    pub fn load(file: &Path) -> Result<Self, TokenFileError> {
        let tokens = Self { file: file.to_owned(), hashes: Mutex::default() };
        tokens.reload().map(|()| tokens)
    }

    /// Reads the file again. After an error, the tokens of before stay.
    fn reload(&self) -> Result<(), TokenFileError> {
        let refuse = |problem: String| TokenFileError { file: self.file.clone(), problem };
        let text = text_encoding::from_file(&self.file).map_err(|error| refuse(error.to_string()))?;
        let tokens: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        if tokens.is_empty() || tokens.iter().any(|token| token.len() < MIN_TOKEN_BYTES) {
            let problem = format!(
                "each line is a token of at least {MIN_TOKEN_BYTES} characters; `openssl rand -hex 32` makes one"
            );
            return Err(refuse(problem));
        }
        *self.hashes.lock().expect("nobody panics with it") =
            tokens.iter().map(|token| blake3::hash(token.as_bytes())).collect();
        Ok(())
    }

    /// Whether the value of an `Authorization` header has one of them. Hashes are compared in constant time.
    fn admits(&self, header: &str) -> bool {
        // One of Okta's templates sends what was typed, without a scheme.
        let token = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let hash = blake3::hash(token.map_or(header, |(_, token)| token).trim().as_bytes());
        self.hashes.lock().expect("nobody panics with it").contains(&hash)
    }
}

#[derive(Debug)]
pub struct ScimEndpoint {
    pub listen: std::net::SocketAddr,
    /// The host by which other connectors reach it, with a port unless it is that of `listen`.
    pub advertise: String,
    /// Its certificate; `None` to serve without TLS.
    pub certificate: Option<Arc<Certificate>>,
    pub tokens: BearerTokens,
}

/// A request that waits for its turn.
pub(super) struct Job {
    pub(super) request: ScimRequest,
    /// Gets the response, and a state with its effect if it may have revoked something. Dropped if the outcome is unknown.
    pub(super) answer: oneshot::Sender<(ScimResponse, Option<Arc<StoredState>>)>,
}

/// A state of the cluster that answers wait for. Requests that change nothing share it, and only the first of them waits.
#[derive(Debug)]
pub(super) struct StoredState {
    zookie: String,
    is_enforced: AtomicBool,
}

impl StoredState {
    pub(super) fn new(zookie: String) -> Arc<Self> {
        Arc::new(Self { zookie, is_enforced: AtomicBool::new(false) })
    }
}

/// What all requests share.
pub(super) struct Server<C> {
    pub(super) cluster: Arc<C>,
    endpoint: ScimEndpoint,
    /// The address for other connectors, and the one for the provider.
    address: String,
    base: String,
    listens_since: Timestamp,
    claim: SourceClaim,
    awaits: bool,
    /// Whether this connector holds the source, and has read it.
    is_holder: watch::Sender<bool>,
    is_mapping_accepted: AtomicBool,
    /// Whether requests could reach a holder of the source at the last probe, and when that was.
    knows_holder: tokio::sync::Mutex<Option<(Instant, bool)>>,
    jobs: mpsc::Sender<Job>,
    permits: Semaphore,
    last_refusal: Mutex<Option<Timestamp>>,
}

impl<C: ConnectorApi + RevocationApi> Server<C> {
    pub(super) async fn open(
        endpoint: ScimEndpoint,
        mapping: &Mapping,
        claim: &SourceClaim,
        cluster: Arc<C>,
        jobs: mpsc::Sender<Job>,
    ) -> Result<(Arc<Self>, HttpListener), ConnectorError> {
        let unusable = |error| ConnectorError::Setup(format!("cannot listen on {}: {error}", endpoint.listen));
        let port = HttpListener::open(endpoint.listen, endpoint.certificate.clone(), true).await.map_err(unusable)?;
        let has_port = endpoint.advertise.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let address = if has_port {
            endpoint.advertise.clone()
        } else {
            format!("{}:{}", endpoint.advertise, port.address().map_err(unusable)?.port())
        };
        let scheme = if endpoint.certificate.is_some() { "https" } else { "http" };
        let origin =
            mapping.scim().and_then(|scim| scim.url.clone()).unwrap_or_else(|| format!("{scheme}://{address}"));
        let base = format!("{}{BASE}", origin.trim_end_matches('/').trim_end_matches(BASE));
        let awaits = mapping.scim().is_some_and(|scim| scim.await_enforced);
        let claim = claim.clone();
        let is_holder = watch::Sender::new(false);
        let permits = Semaphore::new(MAX_CONCURRENT_REQUESTS);
        Ok((
            Arc::new(Self {
                cluster,
                endpoint,
                address,
                base,
                listens_since: Timestamp::now(),
                claim,
                awaits,
                is_holder,
                is_mapping_accepted: AtomicBool::new(false),
                knows_holder: tokio::sync::Mutex::default(),
                jobs,
                permits,
                last_refusal: Mutex::default(),
            }),
            port,
        ))
    }

    pub(super) fn base(&self) -> &str {
        &self.base
    }

    pub(super) fn listen_address(&self) -> std::net::SocketAddr {
        self.endpoint.listen
    }

    pub(super) fn peer(&self) -> Peer {
        let certificate = self.endpoint.certificate.as_ref().map(|certificate| fingerprint(&certificate.own()));
        Peer { address: self.address.clone(), certificate }
    }

    /// When somebody last presented a wrong token.
    pub(super) fn last_refusal(&self) -> Option<String> {
        self.last_refusal.lock().expect("nobody panics with it").map(|time| format!("{time:.0}"))
    }

    /// Until the mapping is checked, the connector is not ready, so that a rolling update stops at a bad edit.
    pub(super) fn accept_mapping(&self) {
        self.is_mapping_accepted.store(true, Ordering::Relaxed);
    }

    pub(super) fn holds(&self, is_holder: bool) {
        self.is_holder.send_replace(is_holder);
    }

    /// Serves until `stop`, with the tokens and the certificate that are in their files.
    pub(super) async fn serve(
        self: &Arc<Self>,
        port: HttpListener,
        listener: EventListener<'_>,
        stop: &CancellationToken,
    ) {
        let server = Arc::clone(self);
        let router = Router::new().fallback(move |request: Request<Body>| async move { server.respond(request).await });
        let reload = async {
            let status = ReloadStatus::default();
            loop {
                tokio::time::sleep(RELOAD_INTERVAL).await;
                let certificate = self.endpoint.certificate.as_ref().and_then(|certificate| certificate.reload().err());
                let tokens = status.record(self.endpoint.tokens.reload()).err().map(|error| error.to_string());
                for problem in tokens.into_iter().chain(certificate.map(|error| error.to_string())) {
                    listener(ConnectorEvent::Trouble(format!("{problem}; what was read before stays in use")));
                }
            }
        };
        tokio::select! {
            () = port.serve(router, stop.clone()) => {}
            _ = reload => {}
        }
    }

    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        match head.uri.path() {
            "/healthz" | "/livez" => return Response::new(Body::from("ok\n")),
            "/readyz" => return readiness(self.is_ready().await).into_response(),
            _ => {}
        }
        if !header(&head, AUTHORIZATION.as_str()).is_some_and(|value| self.endpoint.tokens.admits(&value)) {
            if head.headers.contains_key(AUTHORIZATION) {
                *self.last_refusal.lock().expect("nobody panics with it") = Some(Timestamp::now());
            }
            let detail = "the token is missing or wrong; enter a line of the connector's token_file at the provider";
            return to_http(ScimError::new(StatusCode::UNAUTHORIZED, detail).into());
        }
        let _permit = self.permits.acquire().await;
        let request = match tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, MAX_BODY_BYTES)).await {
            Ok(Ok(body)) => read(&head, body),
            Ok(Err(_)) => Err(ScimError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the body is cut off, or has more than {MAX_BODY_BYTES} bytes"),
            )),
            Err(_) => Err(ScimError::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time")),
        };
        match request {
            Ok(request) => self.deliver(&head, request).await,
            Err(error) => to_http(error.into()),
        }
    }

    /// Whether requests can reach a connector that holds the source. One that is still loading counts, since a load balancer
    /// would otherwise answer with an error that no provider repeats soon. A probe needs no token, so probes share one answer.
    async fn is_ready(&self) -> bool {
        if *self.is_holder.borrow() {
            return true;
        }
        if !self.is_mapping_accepted.load(Ordering::Relaxed) {
            return false;
        }
        let mut known = self.knows_holder.lock().await;
        if known.is_none_or(|(at, _)| at.elapsed() >= PROBE_INTERVAL) {
            let source = self.held_source(PROBE_INTERVAL).await;
            *known = Some((Instant::now(), source.is_some_and(|source| !self.shares_address_with_holder(&source))));
        }
        known.is_some_and(|(_, knows)| knows)
    }

    /// Whether another connector holds `source`, and advertises this connector's address, so that nothing can be forwarded.
    fn shares_address_with_holder(&self, source: &Source) -> bool {
        let ScimPosition { peer, peer_epoch, peer_listen, .. } = ScimPosition::read(&source.position);
        // After a crash, the holder is this connector's former process, and requests only wait until that lease lapses.
        let start = (self.listens_since.as_second(), self.listens_since.subsec_nanosecond());
        let may_be_predecessor = peer_listen.is_none_or(|listen| listen == self.endpoint.listen)
            && source.heard_at.as_ref().is_some_and(|heard| (heard.seconds, heard.nanos) < start);
        source.holder != self.claim.holder
            && !may_be_predecessor
            && peer_epoch.is_none_or(|epoch| epoch == source.epoch)
            && peer.is_some_and(|peer| peer.address == self.address)
    }

    /// The source, if the cluster says within `timeout` that a connector has the lease, be it this one.
    async fn held_source(&self, timeout: Duration) -> Option<Source> {
        let listed = self.cluster.list(ListSourcesRequest { source: self.claim.source.clone() });
        tokio::time::timeout(timeout, listed).await.ok()?.ok()?.sources.into_iter().find(|source| source.held)
    }

    /// The other connector that holds the source.
    async fn holder(&self) -> Option<Peer> {
        let listed = self.cluster.list(ListSourcesRequest { source: self.claim.source.clone() }).await.ok()?;
        let source = listed.sources.into_iter().find(|source| source.held && source.holder != self.claim.holder)?;
        ScimPosition::read(&source.position).peer.filter(|peer| peer.address != self.address)
    }

    /// Tries until some connector has answered.
    async fn deliver(&self, head: &Parts, mut request: ScimRequest) -> Response<Body> {
        let deadline = Instant::now() + TAKEOVER_TIMEOUT;
        let is_passed_on = head.headers.contains_key(NEW_ID);
        loop {
            let is_holder = *self.is_holder.borrow();
            let attempt = async {
                match (is_holder, is_passed_on) {
                    (true, _) => self.perform(&request).await,
                    (false, false) => self.forward(head, &request).await,
                    (false, true) => Err(NoResponse::NotSent),
                }
            };
            match tokio::time::timeout_at(deadline + LAST_ATTEMPT_TIMEOUT, attempt).await {
                Ok(Ok(response)) => return response,
                Ok(Err(NoResponse::NotSent)) => {}
                Ok(Err(NoResponse::Unknown)) | Err(_) => request.is_repeated = true,
            }
            if is_passed_on || Instant::now() >= deadline {
                let is_held = !is_passed_on && self.held_source(DIAGNOSIS_TIMEOUT).await.is_some();
                // Only this repetition has the id of what the first attempt has created, so it waits longer.
                if !(is_held && request.is_repeated && Instant::now() < deadline + LAST_ATTEMPT_TIMEOUT) {
                    return unserved(&request, is_held);
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn perform(&self, request: &ScimRequest) -> Result<Response<Body>, NoResponse> {
        let (answer, answered) = oneshot::channel();
        let performed = async {
            self.jobs.send(Job { request: request.clone(), answer }).await.ok()?;
            answered.await.ok()
        };
        let mut is_holder = self.is_holder.subscribe();
        let (response, revoked) = tokio::select! {
            biased;
            performed = performed => performed.ok_or(NoResponse::Unknown)?,
            _ = is_holder.wait_for(|is_holder| !is_holder) => return Err(NoResponse::Unknown),
        };
        if let Some(state) = revoked.filter(|state| self.awaits && !state.is_enforced.load(Ordering::Acquire)) {
            if let Err(error) = self.cluster.await_enforced(&state.zookie).await {
                let detail = format!("the change is stored, but not known to be enforced everywhere: {error}");
                return Ok(to_http(ScimError::new(StatusCode::SERVICE_UNAVAILABLE, detail).into()));
            }
            state.is_enforced.store(true, Ordering::Release);
        }
        Ok(to_http(response))
    }

    async fn forward(&self, head: &Parts, request: &ScimRequest) -> Result<Response<Body>, NoResponse> {
        let peer = self.holder().await.ok_or(NoResponse::NotSent)?;
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let mut passed =
            Request::builder().method(&head.method).uri(path).header(HOST, "connector").header(NEW_ID, &request.new_id);
        for name in [AUTHORIZATION, IF_MATCH, IF_NONE_MATCH] {
            passed = head.headers.get_all(&name).iter().fold(passed, |passed, value| passed.header(&name, value));
        }
        let passed = if request.is_repeated { passed.header(REPEATED, "true") } else { passed };
        let passed = passed.body(request.body.clone()).map_err(|_| NoResponse::NotSent)?;
        let mut is_holder = self.is_holder.subscribe();
        // If this connector has taken the source over, the peer is frozen, and can store nothing any more.
        let taken_over = async { _ = is_holder.wait_for(|is_holder| *is_holder).await };
        let response = peer.forward(passed, taken_over).await?;
        match response.headers().get(NOT_HELD) {
            None => Ok(response),
            Some(outcome) if outcome == "unsent" => Err(NoResponse::NotSent),
            Some(_) => Err(NoResponse::Unknown),
        }
    }
}

/// The answer to a request that no connector has served. `is_held` says that one has the lease.
fn unserved(request: &ScimRequest, is_held: bool) -> Response<Body> {
    let (outcome, not_held) =
        if request.is_repeated { ("the outcome is unknown", "unknown") } else { ("nothing was changed", "unsent") };
    let (status, problem) = if is_held {
        (StatusCode::TOO_MANY_REQUESTS, "the active connector is still loading the directory, or cannot be reached")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "no connector can write to the cluster")
    };
    let detail = format!("{problem}, and {outcome}; try again, or see `quorate connect sources list`");
    let mut response = to_http(ScimError::new(status, detail).into());
    response.headers_mut().insert(NOT_HELD, HeaderValue::from_static(not_held));
    response
}

fn header(head: &Parts, name: &str) -> Option<String> {
    head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}

fn read(head: &Parts, body: Bytes) -> Result<ScimRequest, ScimError> {
    let decoded = |text: &str| {
        decode(text).map_err(|_| ScimError::invalid("invalidSyntax", "the address is not encoded rightly"))
    };
    let path = head.uri.path().strip_prefix(BASE);
    let path = path
        .ok_or_else(|| ScimError::new(StatusCode::NOT_FOUND, format!("the base address of SCIM ends with {BASE}")))?;
    let parameter = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decoded(name)?, decoded(&value.replace('+', " "))?))
    };
    if let Some(name) = UNSUPPORTED.into_iter().find(|name| head.headers.contains_key(*name)) {
        return Err(ScimError::invalid("invalidSyntax", format!("{name} is not supported by SCIM; omit it")));
    }
    let is_id = |id: &String| id.len() == new_id().len() && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    Ok(ScimRequest {
        method: head.method.clone(),
        path: decoded(path)?,
        query: head.uri.query().unwrap_or_default().split('&').map(parameter).collect::<Result<_, ScimError>>()?,
        if_match: header(head, IF_MATCH.as_str()),
        if_none_match: header(head, IF_NONE_MATCH.as_str()),
        body,
        new_id: header(head, NEW_ID).filter(is_id).unwrap_or_else(new_id),
        is_repeated: head.headers.contains_key(REPEATED),
    })
}

/// An id that was never given before: the time, and 52 random bits. It is short, so that the relationships of 20,000
/// members fit into one call.
pub(super) fn new_id() -> String {
    format!("{:011x}{:013x}", Timestamp::now().as_millisecond(), rand::random::<u64>() >> 12)
}

fn to_http(ScimResponse { status, body, etag, location }: ScimResponse) -> Response<Body> {
    let fixed = |is_so: bool, value: &str| is_so.then(|| value.to_owned());
    let headers = [
        (CONTENT_TYPE, fixed(body.is_some(), "application/scim+json")),
        (WWW_AUTHENTICATE, fixed(status == StatusCode::UNAUTHORIZED, "Bearer")),
        (RETRY_AFTER, fixed([StatusCode::SERVICE_UNAVAILABLE, StatusCode::TOO_MANY_REQUESTS].contains(&status), "5")),
        (ETAG, etag),
        (LOCATION, location.filter(|_| status == StatusCode::CREATED)),
    ];
    let mut response = Response::new(body.map_or_else(Body::empty, |body| body.to_string().into()));
    *response.status_mut() = status;
    response
        .headers_mut()
        .extend(headers.into_iter().filter_map(|(name, value)| Some((name, value?.try_into().ok()?))));
    response
}

//! Classifies a failed call of the client: whether it may be retried, whether it took effect, and which message to
//! show.
//!
//! The rule is decided here, once: a read, or a write with an idempotency key, may be sent again; any other write only
//! if it certainly had no effect.

use std::fmt;
use std::time::Duration;

use quorate_core::model::Effect;
use quorate_wire::metadata;
use rustls::AlertDescription;
use tonic::{Code, ConnectError, Status};
use tonic_types::StatusExt as _;

/// What messages call a node whose endpoint is not known.
const UNKNOWN_ENDPOINT: &str = "the node";

/// Whether a call changes anything. This decides what a missing answer means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    /// A read.
    Read,
    /// A write without an idempotency key.
    Write,
    /// A write with an idempotency key: it takes effect once, however often it is sent.
    KeyedWrite,
}

/// How far a failed call got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// There was no connection to send the call on.
    NotSent,
    /// The server answered with an error.
    Answered,
    /// The call was sent, and no answer arrived.
    Lost,
}

/// What one attempt has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// Certainly nothing.
    Unchanged,
    /// A part of the write.
    Partial,
    /// The request has failed for good, but no node vouches that nothing has changed: for example, a proxy has refused the key.
    Failed,
    /// The write may have taken effect, or may still do so.
    Unknown,
}

/// The TLS alerts of a server that rejects the client's certificate, or requires one. In TLS 1.3 they arrive after the
/// client has finished the handshake. Such a server has processed nothing that was sent with it.
const CERTIFICATE_ALERTS: [AlertDescription; 8] = [
    AlertDescription::CertificateRequired,
    AlertDescription::BadCertificate,
    AlertDescription::UnsupportedCertificate,
    AlertDescription::CertificateRevoked,
    AlertDescription::CertificateExpired,
    AlertDescription::CertificateUnknown,
    AlertDescription::UnknownCA,
    AlertDescription::DecryptError,
];

/// Returns the TLS alert in `error`. HTTP/2 keeps only the text of a connection error, not the error itself.
fn certificate_alert(error: &(dyn std::error::Error + 'static)) -> Option<rustls::Error> {
    let text = error.to_string();
    CERTIFICATE_ALERTS.into_iter().map(rustls::Error::AlertReceived).find(|alert| text.contains(&alert.to_string()))
}

/// The causes of `status`, outermost first. A status from the server has none; a status made by the client has its
/// error.
fn causes(status: &Status) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(std::error::Error::source(status), |error| error.source())
}

/// Whether the connection closed while the call was still queued for it, or the server announced that it would not
/// process the call (RFC 9113, section 6.8).
fn closed_before(error: &(dyn std::error::Error + 'static)) -> bool {
    error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled)
        || error.downcast_ref::<h2::Error>().is_some_and(|error| error.is_go_away() && error.is_remote())
}

/// Whether the server uses another protocol than HTTP/2: the first bytes of its answer were read as the length of a
/// frame. Such a server cannot have understood the call.
fn is_not_http2(error: &(dyn std::error::Error + 'static)) -> bool {
    let error = error.downcast_ref::<h2::Error>();
    error.is_some_and(|error| error.is_library() && error.reason() == Some(h2::Reason::FRAME_SIZE_ERROR))
}

/// Whether the server closed the connection instead of answering. It may have processed the call before.
fn hung_up(error: &(dyn std::error::Error + 'static)) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    let error = error.downcast_ref::<std::io::Error>();
    error.is_some_and(|error| matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof))
}

/// Whether the connection closed before the server took the call. A new connection may serve it.
pub(super) fn came_too_late(status: &Status) -> bool {
    causes(status).any(closed_before)
}

fn delivery(status: &Status) -> Delivery {
    if causes(status).next().is_none() {
        return Delivery::Answered;
    }
    let is_unsent = |error: &(dyn std::error::Error + 'static)| {
        error.is::<ConnectError>() || closed_before(error) || is_not_http2(error) || certificate_alert(error).is_some()
    };
    if causes(status).any(is_unsent) { Delivery::NotSent } else { Delivery::Lost }
}

/// The TLS error, if that is why the call failed.
fn tls_problem(status: &Status) -> Option<rustls::Error> {
    causes(status).find_map(|error| {
        // For an I/O error, `source` skips the error that it wraps.
        let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        let problem = inner.and_then(|inner| inner.downcast_ref::<rustls::Error>());
        problem.cloned().or_else(|| certificate_alert(error))
    })
}

/// A server that is not the public API of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WrongServer {
    /// Speaks gRPC, but serves other calls, such as the port for other nodes.
    OtherCalls,
    /// Does not speak gRPC, such as the JSON gateway.
    OtherProtocol,
}

/// What went wrong with a call, in as many cases as need different advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The handshake of TLS failed.
    Tls,
    /// The server has TLS but shares no protocol with the client, such as the JSON gateway, which has only HTTP/1.1.
    TlsWithoutGrpc,
    /// The server does not speak HTTP/2 without TLS.
    NotHttp2,
    /// The connection closed before the call was sent.
    ClosedBeforeCall,
    /// There was no connection, or the node did not answer a probe.
    Unreachable,
    /// A write may or may not have taken effect.
    OutcomeUnknown,
    /// The server closed the connection instead of answering a read.
    HungUp,
    /// No answer to a read arrived.
    NoAnswer,
    /// The server is not the public API of a node.
    WrongServer,
    /// The server answered with an error.
    Refusal,
}

/// A call that failed on every node that could be asked.
#[derive(Debug)]
pub struct CallError {
    kind: CallKind,
    delivery: Delivery,
    endpoint: String,
    status: Status,
    /// Whether another attempt of the same call may have taken effect.
    follows_doubt: bool,
}

impl CallError {
    /// Interprets `status` for a call of this `kind` to `endpoint`.
    pub fn new(kind: CallKind, endpoint: &str, status: Status) -> Self {
        Self { kind, delivery: delivery(&status), endpoint: endpoint.to_owned(), status, follows_doubt: false }
    }

    /// The error for an endpoint that accepts connections, but did not even answer a probe within `timeout`. So the call
    /// was not sent.
    pub fn silent(kind: CallKind, endpoint: &str, timeout: Duration) -> Self {
        let status = Status::unavailable(format!("it sent nothing within {timeout:?}"));
        Self { delivery: Delivery::NotSent, ..Self::new(kind, endpoint, status) }
    }

    /// The error for a call that was sent, and whose answer is no longer awaited.
    pub(super) fn lost(kind: CallKind, endpoint: &str, status: Status) -> Self {
        Self { delivery: Delivery::Lost, ..Self::new(kind, endpoint, status) }
    }

    /// An error in the middle of a stream of answers.
    pub fn in_stream(status: Status) -> Self {
        Self::new(CallKind::Read, UNKNOWN_ENDPOINT, status)
    }

    /// The server's reason without its prefix, such as `UNKNOWN_DEFINITION`.
    pub fn reason(&self) -> Option<String> {
        let info = self.status.get_details_error_info()?;
        Some(info.reason.strip_prefix("ERROR_REASON_").unwrap_or(&info.reason).to_owned())
    }

    /// The server's status code, or the client's if the call failed before the server answered.
    pub fn code(&self) -> Code {
        self.status.code()
    }

    pub(crate) fn status(&self) -> &Status {
        &self.status
    }

    /// The message of the status, for people.
    pub fn message(&self) -> &str {
        self.status.message()
    }

    /// The status for a server that passes the failure on to its own client.
    pub fn into_status(self) -> Status {
        if self.timed_out() && !self.is_answer() {
            return Status::unavailable("the cluster did not answer in time");
        }
        if self.wrong_server() == Some(WrongServer::OtherProtocol) {
            return Status::unavailable("a proxy or another server answered instead of the cluster");
        }
        self.status
    }

    /// The endpoint that was called; `None` for an error in a stream.
    pub fn endpoint(&self) -> Option<&str> {
        Some(&*self.endpoint).filter(|endpoint| *endpoint != UNKNOWN_ENDPOINT)
    }

    /// The name of the status code, such as `PERMISSION_DENIED`.
    pub fn code_name(&self) -> String {
        let mut name = String::new();
        for (at, letter) in format!("{:?}", self.code()).char_indices() {
            if at > 0 && letter.is_uppercase() {
                name.push('_');
            }
            name.push(letter.to_ascii_uppercase());
        }
        name
    }

    /// A detail of the server's error, by its name in `ErrorInfo.metadata`.
    pub fn detail(&self, name: &str) -> Option<String> {
        self.status.get_details_error_info()?.metadata.remove(name)
    }

    /// The effect of a write, if the node states it. Its message then says the same.
    pub fn stated_effect(&self) -> Option<Effect> {
        self.detail(Effect::DETAIL).filter(|_| self.kind != CallKind::Read).map(|value| Effect::from_detail(&value))
    }

    /// Every verdict about a failed write comes from here: its effect, its exit code, and whether it is sent again.
    fn outcome(&self) -> Outcome {
        match self.delivery {
            _ if self.kind == CallKind::Read => Outcome::Unchanged,
            Delivery::NotSent => Outcome::Unchanged,
            Delivery::Lost => Outcome::Unknown,
            Delivery::Answered => match (self.stated_effect(), self.reason().as_deref()) {
                (Some(Effect::Unknown), _) | (_, Some("OUTCOME_UNKNOWN")) => Outcome::Unknown,
                (Some(Effect::Partial), _) => Outcome::Partial,
                (Some(Effect::None), _) => Outcome::Unchanged,
                _ if self.detail("relationships_loaded").is_some_and(|count| count != "0") => Outcome::Partial,
                (None, Some("INTERNAL")) => Outcome::Unknown,
                // An error without a reason is not a node's: a proxy may have passed the write on.
                (None, None) if self.code() == Code::Unavailable || self.timed_out() || self.is_unexplained() => {
                    Outcome::Unknown
                }
                (None, None | Some("ANOTHER_LEADS")) => Outcome::Failed,
                (None, Some(_)) => Outcome::Unchanged,
            },
        }
    }

    /// What the call has changed, over all of its attempts: [`Effect::None`] only where that is certain.
    pub fn effect(&self) -> Effect {
        match self.outcome() {
            _ if self.follows_doubt => Effect::Unknown,
            Outcome::Unchanged => Effect::None,
            Outcome::Partial => Effect::Partial,
            Outcome::Failed | Outcome::Unknown => Effect::Unknown,
        }
    }

    /// Whether a node has answered that it cannot serve now: it is stale, stopping or without a quorum.
    pub fn is_of_unavailable_node(&self) -> bool {
        self.code() == Code::Unavailable && self.reason().is_some() && self.detail("store_state").is_none()
    }

    /// Whether a proxy has answered that it cannot reach its node.
    pub fn is_bad_gateway(&self) -> bool {
        self.is_answer() && self.code() == Code::Unavailable && self.reason().is_none()
    }

    /// Whether the answer is INTERNAL or UNKNOWN without a reason. Some proxies report a broken stream so.
    pub fn is_unexplained(&self) -> bool {
        self.is_answer()
            && matches!(self.code(), Code::Internal | Code::Unknown)
            && self.reason().is_none()
            && self.wrong_server().is_none()
    }

    /// What went wrong.
    pub fn fault(&self) -> Fault {
        match self.delivery {
            Delivery::NotSent => match tls_problem(&self.status) {
                Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => Fault::TlsWithoutGrpc,
                Some(_) => Fault::Tls,
                None if causes(&self.status).any(is_not_http2) => Fault::NotHttp2,
                None if came_too_late(&self.status) => Fault::ClosedBeforeCall,
                None => Fault::Unreachable,
            },
            _ if self.outcome_unknown() => Fault::OutcomeUnknown,
            Delivery::Lost if causes(&self.status).any(hung_up) => Fault::HungUp,
            Delivery::Lost => Fault::NoAnswer,
            Delivery::Answered if self.wrong_server().is_some() => Fault::WrongServer,
            Delivery::Answered => Fault::Refusal,
        }
    }

    /// Whether the write is stored, but was not enforced everywhere before the deadline.
    pub fn is_not_enforced(&self) -> bool {
        // OpenFGA's errors have no reason.
        self.reason().as_deref() == Some("NOT_ENFORCED")
            || self.status.metadata().get(metadata::ENFORCED).is_some_and(|enforced| enforced == "false")
    }

    /// Whether the cluster does not take an idempotency key with this call.
    pub(super) fn refuses_idempotency_key(&self) -> bool {
        self.detail("metadata").as_deref() == Some(metadata::IDEMPOTENCY_KEY)
    }

    /// Whether the requested thing does not exist, such as a schema before the first one is written.
    pub fn is_not_found(&self) -> bool {
        self.status.code() == Code::NotFound
    }

    /// Whether another node may be asked: the call changed nothing, or cannot take effect twice.
    pub fn another_may_answer(&self) -> bool {
        match (self.delivery, self.kind) {
            (Delivery::NotSent, _) => true,
            (Delivery::Answered, CallKind::KeyedWrite) if self.retry_may_settle() => true,
            (Delivery::Answered, kind) => match self.wrong_server() {
                // A server that lacks the call did nothing.
                Some(WrongServer::OtherCalls) => true,
                Some(WrongServer::OtherProtocol) => kind == CallKind::Read,
                None => {
                    self.code() == Code::Unavailable
                        && (kind == CallKind::KeyedWrite || self.outcome() == Outcome::Unchanged)
                }
            },
            (Delivery::Lost, CallKind::Read | CallKind::KeyedWrite) => !self.timed_out(),
            (Delivery::Lost, CallKind::Write) => false,
        }
    }

    /// Whether no server answered at all, for example because the address belongs to something else.
    pub fn reached_no_server(&self) -> bool {
        self.is_unsent() || causes(&self.status).any(hung_up)
    }

    /// Whether the server answered, if only with an error.
    pub(crate) fn is_answer(&self) -> bool {
        self.delivery == Delivery::Answered
    }

    /// Whether there was no connection to send the call on.
    pub fn is_unsent(&self) -> bool {
        self.delivery == Delivery::NotSent
    }

    /// Why there was no connection to send the call on, such as an expired certificate; `None` if there was one.
    pub fn no_connection(&self) -> Option<String> {
        self.is_unsent().then(|| self.cause())
    }

    /// The error of TLS, or else the last cause, which shows whether nobody listens, the network is down, or the name is
    /// unknown.
    fn cause(&self) -> String {
        let last = || causes(&self.status).last().map_or_else(|| self.status.message().to_owned(), ToString::to_string);
        tls_problem(&self.status).map_or_else(last, |problem| problem.to_string())
    }

    /// Returns the same error for a call that could be sent to none of `endpoints`.
    #[must_use]
    pub(super) fn at_all(self, endpoints: &[String]) -> Self {
        Self { endpoint: endpoints.join(", "), ..self }
    }

    /// Returns the same error for a call whose other attempts may have taken effect, or certainly have not.
    #[must_use]
    pub(super) fn after_attempts(self, may_have_effect: bool) -> Self {
        Self { follows_doubt: may_have_effect, ..self }
    }

    /// The kind of server, if it does not look like the public API of a node.
    fn wrong_server(&self) -> Option<WrongServer> {
        if self.delivery != Delivery::Answered || self.reason().is_some() {
            return None;
        }
        // How the client reports bytes that are not a gRPC message, such as the start of a web page or of JSON.
        const NOT_GRPC: [&str; 2] = ["invalid compression flag", "invalid content-type"];
        match self.status.code() {
            Code::Unimplemented => Some(WrongServer::OtherCalls),
            _ if NOT_GRPC.iter().any(|sign| self.status.message().contains(sign)) => Some(WrongServer::OtherProtocol),
            _ => None,
        }
    }

    /// Whether the same call may succeed later. Only for calls that may be repeated whatever their outcome.
    pub fn is_transient(&self) -> bool {
        // Disks and stores get room when somebody makes it.
        if matches!(self.detail("limit_of").as_deref(), Some("disk" | "relationships")) {
            return false;
        }
        self.delivery != Delivery::Answered
            || self.retry_may_settle()
            || self.timed_out()
            || matches!(self.status.code(), Code::Unavailable | Code::ResourceExhausted | Code::Aborted)
    }

    /// Whether the server refused the content or the size of the call. It may accept a smaller part.
    pub fn is_refusal(&self) -> bool {
        self.delivery == Delivery::Answered
            && !self.outcome_unknown()
            && self.wrong_server().is_none()
            && matches!(
                self.status.code(),
                Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange | Code::NotFound
            )
    }

    /// A server that ends a call at its deadline may also answer CANCELLED.
    pub(crate) fn timed_out(&self) -> bool {
        matches!(self.status.code(), Code::DeadlineExceeded | Code::Cancelled)
    }

    /// Whether the outcome is unknown, and a retry may tell it. A bug would only be hit again.
    fn retry_may_settle(&self) -> bool {
        self.outcome_unknown() && !self.is_unexplained() && self.reason().as_deref() != Some("INTERNAL")
    }

    /// Whether a write found no node to serve it, and certainly changed nothing.
    pub fn was_not_served(&self) -> bool {
        self.kind != CallKind::Read
            && self.effect() == Effect::None
            && (self.is_unsent() || self.code() == Code::Unavailable)
    }

    /// Whether a write got no answer, or one that leaves its outcome open. See [`Self::effect`] for certainty of the opposite.
    pub fn outcome_unknown(&self) -> bool {
        self.outcome() == Outcome::Unknown
    }
}

impl std::error::Error for CallError {}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = match self.status.message() {
            "" => self.status.code().description(),
            message => message,
        };
        let endpoint = &self.endpoint;
        let reason = self.reason().unwrap_or_else(|| self.code_name());
        match self.fault() {
            Fault::Tls | Fault::TlsWithoutGrpc => write!(f, "TLS with {endpoint} failed: {}", self.cause()),
            Fault::NotHttp2 => write!(f, "{endpoint} does not speak HTTP/2 without TLS"),
            Fault::ClosedBeforeCall => write!(f, "{endpoint} closed the connection before the call was sent"),
            Fault::Unreachable => write!(f, "no node answers at {endpoint}: {}", self.cause()),
            Fault::OutcomeUnknown if self.reason().is_none() => write!(
                f,
                "{endpoint} did not answer ({message}); the write may or may not have taken effect (OUTCOME_UNKNOWN)"
            ),
            Fault::HungUp => write!(f, "{endpoint} closed the connection without an answer"),
            Fault::NoAnswer => {
                let cause =
                    causes(&self.status).last().map(ToString::to_string).filter(|cause| !message.contains(cause));
                let why = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
                write!(f, "{endpoint} did not answer: {message}{why}")
            }
            Fault::WrongServer => write!(f, "{endpoint} is not the client address of a node: {message} ({reason})"),
            Fault::OutcomeUnknown | Fault::Refusal => write!(f, "{message} ({reason})"),
        }
    }
}

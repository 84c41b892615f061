//! What a failed call means for its caller: whether it may be repeated, whether its outcome is known, and which message
//! a person gets.
//!
//! The rule is decided here, once: a read, or a write with an idempotency key, may be sent again; any other write only
//! if it certainly had no effect.

use std::time::Duration;

use rustls::AlertDescription;
use tonic::{Code, ConnectError, Status};
use tonic_types::StatusExt;

use super::failure::Failure;

/// Whether a call changes anything. This decides what a missing answer means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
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

/// The TLS alerts of a server that rejects the client's certificate, or requires one. In TLS 1.3 they arrive after the
/// client has finished the handshake. Such a server has processed nothing that was sent with it.
const REFUSALS: [AlertDescription; 8] = [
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
fn refusal(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    let said = error.to_string();
    REFUSALS.into_iter().map(|alert| rustls::Error::AlertReceived(alert).to_string()).find(|alert| said.contains(alert))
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
fn speaks_otherwise(error: &(dyn std::error::Error + 'static)) -> bool {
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
        error.is::<ConnectError>() || closed_before(error) || speaks_otherwise(error) || refusal(error).is_some()
    };
    if causes(status).any(is_unsent) { Delivery::NotSent } else { Delivery::Lost }
}

/// The TLS error, if that is why the call failed.
fn tls_problem(status: &Status) -> Option<String> {
    causes(status).find_map(|error| {
        // For an I/O error, `source` skips the error that it wraps.
        let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        let problem = inner.and_then(|inner| inner.downcast_ref::<rustls::Error>());
        problem.map(ToString::to_string).or_else(|| refusal(error))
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

/// A call that failed on every node that could be asked.
#[derive(Debug)]
pub(super) struct CallError {
    effect: Effect,
    delivery: Delivery,
    endpoint: String,
    status: Status,
}

impl CallError {
    /// Interprets `status` for a call of this `effect` to `endpoint`.
    pub(super) fn new(effect: Effect, endpoint: &str, status: Status) -> Self {
        Self { effect, delivery: delivery(&status), endpoint: endpoint.to_owned(), status }
    }

    /// The error for an endpoint that accepts connections, but did not even answer about its health within `limit`.
    /// So the call was not sent.
    pub(super) fn silent(effect: Effect, endpoint: &str, limit: Duration) -> Self {
        let status = Status::unavailable(format!("it sent nothing within {limit:?}"));
        Self { effect, delivery: Delivery::NotSent, endpoint: endpoint.to_owned(), status }
    }

    /// The error for a node that fell silent after the call was sent to it.
    pub(super) fn fell_silent(effect: Effect, endpoint: &str) -> Self {
        let status = Status::unavailable("it has fallen silent");
        Self { effect, delivery: Delivery::Lost, endpoint: endpoint.to_owned(), status }
    }

    /// An error in the middle of a stream of answers.
    pub(super) fn in_stream(status: Status) -> Self {
        Self::new(Effect::Read, "the node", status)
    }

    /// The server's reason without its prefix, such as `UNKNOWN_DEFINITION`.
    pub(super) fn reason(&self) -> Option<String> {
        let info = self.status.get_details_error_info()?;
        Some(info.reason.strip_prefix("ERROR_REASON_").unwrap_or(&info.reason).to_owned())
    }

    /// The server's status code, or the client's if the call failed before the server answered.
    pub(super) fn code(&self) -> Code {
        self.status.code()
    }

    pub(super) fn message(&self) -> &str {
        self.status.message()
    }

    /// Whether the requested thing does not exist, such as a schema before the first one is written.
    pub(super) fn is_not_found(&self) -> bool {
        self.status.code() == Code::NotFound
    }

    /// Whether another node may be asked: the call changed nothing, or cannot take effect twice.
    pub(super) fn another_may_answer(&self) -> bool {
        match (self.delivery, self.effect) {
            (Delivery::NotSent, _) => true,
            (Delivery::Answered, Effect::KeyedWrite) if self.outcome_unknown() => true,
            // By contract, a server that answers UNAVAILABLE did nothing. The same holds for one that lacks the call.
            (Delivery::Answered, effect) => {
                self.status.code() == Code::Unavailable
                    || match self.wrong_server() {
                        Some(WrongServer::OtherCalls) => true,
                        Some(WrongServer::OtherProtocol) => effect == Effect::Read,
                        None => false,
                    }
            }
            (Delivery::Lost, Effect::Read | Effect::KeyedWrite) => !self.timed_out(),
            (Delivery::Lost, Effect::Write) => false,
        }
    }

    /// Whether no server answered at all, for example because the address belongs to something else.
    pub(super) fn met_nobody(&self) -> bool {
        self.is_unsent() || causes(&self.status).any(hung_up)
    }

    /// Whether the connection closed before the server took the call. A new connection may serve it.
    pub(super) fn came_too_late(&self) -> bool {
        came_too_late(&self.status)
    }

    /// Whether the server answered, if only with an error.
    pub(super) fn is_answer(&self) -> bool {
        self.delivery == Delivery::Answered
    }

    /// Whether there was no connection to send the call on.
    pub(super) fn is_unsent(&self) -> bool {
        self.delivery == Delivery::NotSent
    }

    /// Why there was no connection to send the call on, such as an expired certificate; `None` if there was one.
    pub(super) fn no_connection(&self) -> Option<String> {
        if self.is_unsent() { tls_problem(&self.status).or_else(|| Some(self.root())) } else { None }
    }

    /// The last cause: it shows whether nobody listens, the network is down, or the name is unknown.
    fn root(&self) -> String {
        causes(&self.status).last().map_or_else(|| self.status.message().to_owned(), ToString::to_string)
    }

    /// Returns the same error for a call that could be sent to none of `endpoints`.
    #[must_use]
    pub(super) fn of_all(self, endpoints: &[String]) -> Self {
        Self { endpoint: endpoints.join(", "), ..self }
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
    pub(super) fn is_transient(&self) -> bool {
        self.delivery != Delivery::Answered
            || self.outcome_unknown()
            || matches!(
                self.status.code(),
                Code::Unavailable | Code::ResourceExhausted | Code::Aborted | Code::DeadlineExceeded
            )
    }

    /// Whether the server refused the content or the size of the call. It may accept a smaller part.
    pub(super) fn is_refusal(&self) -> bool {
        self.delivery == Delivery::Answered
            && !self.outcome_unknown()
            && self.wrong_server().is_none()
            && matches!(
                self.status.code(),
                Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange | Code::NotFound
            )
    }

    fn timed_out(&self) -> bool {
        matches!(self.status.code(), Code::DeadlineExceeded | Code::Cancelled)
    }

    /// Whether a write certainly had no effect: it was not sent, or the server answered that it is unavailable, which by
    /// contract means that it did nothing.
    pub(super) fn had_no_effect(&self) -> bool {
        let is_refusal = self.is_answer() && self.status.code() == Code::Unavailable && !self.outcome_unknown();
        self.effect != Effect::Read && (self.is_unsent() || is_refusal)
    }

    /// Whether a write may have taken effect although the call failed.
    pub(super) fn outcome_unknown(&self) -> bool {
        if self.effect == Effect::Read {
            return false;
        }
        match self.delivery {
            Delivery::NotSent => false,
            Delivery::Lost => true,
            // A timeout without a reason comes from a component that did not know the outcome of the write.
            Delivery::Answered => match self.reason() {
                Some(reason) => reason == "OUTCOME_UNKNOWN",
                None => self.timed_out(),
            },
        }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let reason = error.reason().unwrap_or_else(|| {
            if error.outcome_unknown() { "OUTCOME_UNKNOWN".to_owned() } else { code_name(error.status.code()) }
        });
        Self::explaining(error).because(reason)
    }
}

impl Failure {
    fn explaining(error: CallError) -> Self {
        let said = match error.status.message() {
            "" => error.status.code().description(),
            message => message,
        };
        let endpoint = &error.endpoint;
        match error.delivery {
            Delivery::NotSent => {
                if let Some(problem) = tls_problem(&error.status) {
                    let hint = if problem.contains(NO_GRPC) { PORT_HINT } else { TLS_HINT };
                    return Self::new(format!("TLS with {endpoint} failed: {problem}")).hint(hint);
                }
                if causes(&error.status).any(speaks_otherwise) {
                    let message = format!("{endpoint} does not speak HTTP/2 without TLS");
                    return Self::new(message).hint(CLOSED_HINT);
                }
                if came_too_late(&error.status) {
                    return Self::new(format!("{endpoint} closed the connection before the call was sent"))
                        .hint(CLOSED_HINT);
                }
                return Self::new(format!("no node answers at {endpoint}: {}", error.root()))
                    .hint("is the node running? choose other nodes with --endpoint or QUORATE_ENDPOINT");
            }
            Delivery::Lost if error.outcome_unknown() => {
                return Self::unknown(format!(
                    "{endpoint} did not answer ({said}); the write may or may not have taken effect (OUTCOME_UNKNOWN)"
                ))
                .hint(UNKNOWN_HINT);
            }
            Delivery::Lost if causes(&error.status).any(hung_up) => {
                return Self::new(format!("{endpoint} closed the connection without an answer")).hint(CLOSED_HINT);
            }
            Delivery::Lost => {
                let cause = causes(&error.status).last().map(ToString::to_string).filter(|cause| !said.contains(cause));
                let why = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
                return Self::new(format!("{endpoint} did not answer: {said}{why}")).hint(
                    "try again with a longer --timeout or another --endpoint; for a node with TLS, use https://HOST:PORT",
                );
            }
            Delivery::Answered => {}
        }
        let reason = error.reason();
        let message = match &reason {
            Some(reason) => format!("{said} ({reason})"),
            None => format!("{said} ({})", code_name(error.status.code())),
        };
        if error.outcome_unknown() {
            return Self::unknown(message).hint(UNKNOWN_HINT);
        }
        if error.wrong_server().is_some() {
            return Self::new(format!("{endpoint} is not the client address of a node: {message}")).hint(PORT_HINT);
        }
        let failure = Self::new(message);
        if error.status.get_details_error_info().is_some_and(|info| info.metadata.contains_key("earliest_time")) {
            return failure.hint("`--backup FOLDER` asks the first backup after that time");
        }
        match hint(error.status.code(), reason.as_deref()) {
            Some(hint) => failure.hint(hint),
            None => failure.hint_at_look_alike(),
        }
    }
}

const TLS_HINT: &str = "--ca names the certificate authorities to trust; --certificate and --certificate-key are for \
                        nodes that require a client certificate; for a node without TLS, use http://HOST:PORT";

/// The TLS alert of a server that shares no protocol with the client, such as the gateway, which has only HTTP/1.1.
const NO_GRPC: &str = "NoApplicationProtocol";

const PORT_HINT: &str = "use the client address of a node, not its address for other nodes, the JSON gateway, the console \
                         or metrics";

const CLOSED_HINT: &str = "if the node uses TLS, write https://HOST:PORT; if it requires a client certificate, add \
                           --certificate and --certificate-key; otherwise check that this is its client address, and that \
                           it is not stopping";

const UNKNOWN_HINT: &str = "the write may still take effect: read with --consistency full to see; repeating a touch or a \
                            delete is safe";

fn hint(code: Code, reason: Option<&str>) -> Option<&'static str> {
    match (code, reason) {
        (Code::Unauthenticated, _) => Some("pass the cluster's key with --key or QUORATE_KEY, or a current token"),
        (Code::PermissionDenied, Some("SCOPE_MISSING")) => {
            // The key lacks the scope, or is bound to other stores, types or calls: the message says which.
            Some(
                "use a key with this scope; `quorate key list` shows what keys can do, `quorate key create` creates one",
            )
        }
        (Code::PermissionDenied, _) => {
            Some("the node does not know this key: see [client] keys and key_file in its configuration")
        }
        (_, Some("UNKNOWN_DEFINITION" | "UNKNOWN_RELATION_OR_PERMISSION" | "INVALID_SUBJECT_TYPE")) => {
            Some("`quorate schema read` shows what the schema allows")
        }
        (_, Some("ATTEMPT_TO_RECREATE_RELATIONSHIP")) => {
            Some("`quorate relationship touch` writes a relationship whether or not it exists")
        }
        (_, Some("BELOW_FLOOR")) => Some(
            "with a key of the scope audit, --at and --past ask about the past; `quorate floor list` shows the floors",
        ),
        (_, Some("UNKNOWN_STORE")) => Some("`quorate store list` shows the existing stores"),
        (_, Some("UNKNOWN_SOURCE")) => Some("`quorate connect sources register MAPPING` creates a source"),
        (_, Some("UNKNOWN_SCHEMA_VERSION")) => Some("`quorate schema versions` shows the existing versions"),
        // The message itself says what to do.
        (_, Some("UNKNOWN_NODE")) => None,
        (Code::NotFound, _) => Some("is there a schema? `quorate schema write FILE` writes one"),
        (Code::Unavailable, _) => {
            Some("`quorate cluster status` shows whether there is a leader; try again, or another --endpoint")
        }
        (Code::ResourceExhausted, _) => Some("the node is busy: try again a little later"),
        (Code::DeadlineExceeded, _) => Some("try again, with a longer --timeout"),
        (_, Some("ZOOKIE_FROM_FUTURE")) => {
            Some("omit the zookie, use `--consistency full`, and keep the zookie of the answer")
        }
        (Code::OutOfRange, _) => Some("use a newer zookie, or `--consistency fresh`"),
        _ => None,
    }
}

fn code_name(code: Code) -> String {
    let mut name = String::new();
    for (at, letter) in format!("{code:?}").char_indices() {
        if at > 0 && letter.is_uppercase() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

#[cfg(test)]
mod tests;

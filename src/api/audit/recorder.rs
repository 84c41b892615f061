//! The middleware that writes calls to the audit log, one JSON *line* each. It decides which calls get a line, takes
//! the caller from the connection and the headers, and takes the outcome from the response.
//!
//! Invariant: a change whose client got an answer has a line, or, if lines are not required, was counted as lost. A
//! change that its client cancelled has a line that says so. A check whose line is required is not answered without it.
//! Exports, watches and queries about the past are not sampled: each has a line before its answer begins.

use std::net::SocketAddr;
use std::sync::Arc;

use http::{Extensions, HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt as _;
use quorate_audit::{ACTOR, AuditLog, AuditWriteFailed, Caller, Kind, Line, Outcome, QueueSlot, RequestSummary, actor};
use quorate_core::model::{Effect, Error, ErrorCode};
use quorate_runtime::request_attributes::{
    RequestAttributes, begin_decisions, begin_record, note_key, note_write_reason, noted, to_record, with_decisions,
};
use quorate_runtime::security::{ConnectionHandle, TokenIdentity};
use quorate_runtime::telemetry::may_trace;
use quorate_service::ClusterAdmin;
use tonic::body::Body;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::call_info::CallInfo;
use crate::headers::{author, is_about_past};
use crate::methods::{CallKind, Checks, Method};
use crate::middleware::{AnswerFuture, Middleware, boxed};
use crate::request_id::HEADER as REQUEST_ID;
use crate::response::{code_name, has_ended};
use crate::to_status;

/// Makes the audit lines of a node, if it has an audit log.
#[derive(Clone)]
pub(crate) struct Recorder(Option<Arc<Inner>>);

struct Inner {
    audit_log: Arc<AuditLog>,
    node: Arc<dyn ClusterAdmin>,
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() { "Recorder" } else { "Recorder(off)" })
    }
}

/// A call to record that has not ended.
struct OpenRecord {
    inner: Arc<Inner>,
    kind: Kind,
    caller: Caller,
    /// The notes about the call, if it was served and its answer is still being sent.
    served: Option<RequestAttributes>,
    slot: Option<QueueSlot>,
    /// Whether it is a read that always gets a line.
    is_unsampled: bool,
    is_over: bool,
}

impl Recorder {
    pub(crate) fn new(audit_log: Option<Arc<AuditLog>>, node: Arc<dyn ClusterAdmin>) -> Self {
        Self(audit_log.map(|audit_log| Arc::new(Inner { audit_log, node })))
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// The recorder of a node without an audit log.
    #[cfg(test)]
    pub(crate) fn off() -> Self {
        Self(None)
    }

    /// The kind of the call's line, if the call is to be recorded.
    fn wants(&self, method: &Method, headers: &HeaderMap) -> Option<Kind> {
        let inner = self.0.as_ref()?;
        if method.changes() {
            return Some(Kind::Change);
        }
        (method.is_unsampled() || is_about_past(headers) || inner.audit_log.takes_this_read()).then_some(Kind::Read)
    }

    pub(crate) fn refuse(&self, caller: impl FnOnce() -> Caller, status: &Status) {
        let Some(inner) = &self.0 else { return };
        inner.audit_log.write_refused(|| {
            let ending = CallOutcome::from_headers(status.clone().into_http::<()>().headers(), true);
            line(inner, Kind::Refused, caller(), RequestAttributes::NONE, ending)
        });
    }

    /// Runs a call and records it.
    pub(crate) async fn record<E>(
        &self,
        kind: Kind,
        method: &Method,
        caller: Caller,
        call: impl Future<Output = Result<Response<Body>, E>>,
    ) -> Result<Response<Body>, E> {
        let Some(inner) = self.0.clone() else { return call.await };
        let slot = match kind {
            Kind::Change => match inner.audit_log.reserve_slot().await {
                Ok(slot) => slot,
                Err(AuditWriteFailed) => return Ok(refuse_unrecorded(&inner, caller)),
            },
            Kind::Read | Kind::Refused => None,
        };
        begin_record(inner.audit_log.policy());
        let is_unsampled = method.is_unsampled() || caller.past;
        let open = OpenRecord { inner, kind, caller, served: None, slot, is_unsampled, is_over: false };
        let response = call.await?;
        if method.kind == CallKind::Reports && !has_ended(response.headers()) {
            return Ok(open.follow(response));
        }
        let ending = CallOutcome::from_headers(response.headers(), method.fails_without_effect());
        match open.end(ending.clone()).await {
            Err(AuditWriteFailed) if matches!(ending.outcome, Outcome::Done | Outcome::Partly) => {
                Ok(unrecorded_effect())
            }
            Ok(()) | Err(AuditWriteFailed) => Ok(response),
        }
    }
}

fn line(inner: &Inner, kind: Kind, caller: Caller, notes: RequestAttributes, ending: CallOutcome) -> Line {
    let CallOutcome { outcome, code, reason } = ending;
    let is_read = kind == Kind::Read;
    Line {
        node: inner.node.position().map(|position| position.node_id.0),
        store: notes.store.map(|store| store.to_string()),
        store_name: notes.store_name.map(|name| name.to_string()),
        what: notes.what.map(|what| *what),
        consistency: is_read.then_some(notes.consistency),
        answer: notes.answer.map(|answer| *answer),
        write_reason: notes.write_reason,
        outcome,
        code,
        reason,
        first_index: notes.first_effect.filter(|first| notes.effect != Some(*first)),
        index: if is_read { notes.read_at } else { notes.effect },
        zookie: notes.zookie,
        repetition: notes.repetition,
        ..Line::new(kind, caller)
    }
}

/// The lines of a call: its first one, with the first part if that is about the same entry, and one for each other part.
fn with_parts(mut first: Line, parts: Vec<(u64, RequestSummary)>) -> Vec<Line> {
    let mut parts = parts.into_iter().peekable();
    let bare =
        parts.peek().map(|_| Line { what: None, answer: None, first_index: None, zookie: None, ..first.clone() });
    if let Some(RequestSummary::Source { rows, .. }) = &mut first.what
        && let Some((_, RequestSummary::Source { rows: changed, .. })) =
            parts.next_if(|(index, _)| first.index == Some(*index))
    {
        *rows = changed;
    }
    let further = parts.zip(2..).filter_map(|((index, what), part)| {
        Some(Line { what: Some(what), index: Some(index), part: Some(part), ..bare.clone()? })
    });
    std::iter::once(first).chain(further).collect()
}

/// The result of a call whose key is bound to other types or stores, which only its message could tell.
fn refusal_of_key(headers: &HeaderMap) -> Option<CallOutcome> {
    let ending = has_ended(headers).then(|| CallOutcome::from_headers(headers, true));
    ending.filter(|ending| ending.reason.as_deref() == Some("SCOPE_MISSING"))
}

/// Runs a call with checks. Whether it gets lines depends on their decisions.
async fn record_checks<E>(
    inner: &Inner,
    checks: Checks,
    is_past: bool,
    caller: impl FnOnce() -> Caller,
    call: impl Future<Output = Result<Response<Body>, E>>,
) -> Result<Response<Body>, E> {
    const MESSAGE: &str = "this node must record checks of this type in its audit log, but cannot write the log; try \
                           another node";
    let begin = if is_past { AuditLog::begin_listed_decisions } else { AuditLog::begin_decisions };
    let decisions = begin(&inner.audit_log, checks == Checks::Many);
    if decisions.is_sampled() {
        begin_record(inner.audit_log.policy());
    }
    begin_decisions(decisions);
    let response = call.await?;
    if let Some(ending) = refusal_of_key(response.headers()) {
        inner.audit_log.write_refused(|| line(inner, Kind::Refused, caller(), to_record(), ending));
        return Ok(response);
    }
    if with_decisions(|decisions| decisions.is_wanted()) != Some(true) {
        return Ok(response);
    }
    let mut notes = to_record();
    let Some(decisions) = notes.decisions.take() else { return Ok(response) };
    let is_required = decisions.is_required();
    let call_line = || line(inner, Kind::Read, caller(), notes, CallOutcome::from_headers(response.headers(), true));
    let lines = inner.audit_log.lines_of(*decisions, call_line);
    if is_past && !is_required {
        Box::pin(inner.audit_log.write_read(&lines)).await;
    } else if !is_required {
        inner.audit_log.write_later(None, &lines);
    } else if Box::pin(inner.audit_log.write_checks(&lines)).await.is_err() {
        return Ok(to_status(Error::new(ErrorCode::Unavailable, MESSAGE)).into_http());
    }
    Ok(response)
}

/// Refuses a change that could not be recorded. The refusal itself is recorded as soon as possible, which also shows
/// the writer that it can write again.
fn refuse_unrecorded(inner: &Inner, caller: Caller) -> Response<Body> {
    const MESSAGE: &str = "nothing was changed: this node must record every change in its audit log, but cannot write the \
                           log; try another node";
    let status = to_status(Error::new(ErrorCode::Unavailable, MESSAGE).with_effect(Effect::None));
    let response = status.into_http();
    let ending = CallOutcome::from_headers(response.headers(), true);
    inner.audit_log.write_later(None, &[line(inner, Kind::Change, caller, RequestAttributes::NONE, ending)]);
    response
}

/// The answer to a change that took effect although its line could not be written: an effect is not confirmed unless it
/// is recorded.
fn unrecorded_effect() -> Response<Body> {
    const MESSAGE: &str =
        "the change may have taken effect, but this node could not record it in its audit log; read to see";
    to_status(Error::new(ErrorCode::OutcomeUnknown, MESSAGE)).into_http()
}

impl OpenRecord {
    fn lines(&mut self, ending: CallOutcome) -> Vec<Line> {
        let mut notes = self.served.take().unwrap_or_else(to_record);
        let parts = std::mem::take(&mut notes.parts);
        let further_items = notes.further_items.take();
        let mut first = line(&self.inner, self.kind, self.caller.clone(), notes, ending);
        let further = further_items.map(|items| items.into_lines(&mut first)).unwrap_or_default();
        let mut lines = with_parts(first, parts);
        lines.extend(further);
        lines
    }

    /// Writes the line; for a change, waits until it was written to the operating system.
    async fn end(mut self, ending: CallOutcome) -> Result<(), AuditWriteFailed> {
        self.is_over = true;
        let lines = self.lines(ending);
        let audit_log = Arc::clone(&self.inner.audit_log);
        let slot = self.slot.take();
        match self.kind {
            Kind::Change => audit_log.write(slot, &lines).await,
            Kind::Read if self.is_unsampled => {
                audit_log.write_read(&lines).await;
                Ok(())
            }
            Kind::Read | Kind::Refused => {
                audit_log.write_later(slot, &lines);
                Ok(())
            }
        }
    }

    /// For a call that reports progress: writes a line at its beginning, and one at its end.
    fn follow(mut self, response: Response<Body>) -> Response<Body> {
        let notes = to_record();
        self.served = Some(notes.clone());
        let begun = self.lines(CallOutcome { outcome: Outcome::Begun, code: "OK", reason: None });
        self.inner.audit_log.write_later(None, &begun);
        // The rest is served outside of the call, where its notes are not accessible.
        self.served = Some(notes);
        let mut open = Some(self);
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                if let Some(trailers) = frame.trailers_ref()
                    && let Some(open) = open.take()
                {
                    open.end_with(trailers);
                }
                frame
            }))
        })
    }

    fn end_with(mut self, trailers: &HeaderMap) {
        self.is_over = true;
        let lines = self.lines(CallOutcome::from_headers(trailers, false));
        self.inner.audit_log.write_later(self.slot.take(), &lines);
    }
}

/// Writes the line of a call whose client disconnected before the answer.
impl Drop for OpenRecord {
    fn drop(&mut self) {
        if !self.is_over && self.kind == Kind::Change {
            let lines = self.lines(CallOutcome::abandoned());
            self.inner.audit_log.write_later(self.slot.take(), &lines);
        }
    }
}

// The result of a call, read from its answer, so that the audit log matches what the client received.

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CallOutcome {
    pub(super) outcome: Outcome,
    pub(super) code: &'static str,
    pub(super) reason: Option<String>,
}

impl CallOutcome {
    /// The result of a call whose client did not wait for the answer.
    pub(super) fn abandoned() -> Self {
        Self { outcome: Outcome::Unknown, code: "CANCELLED", reason: None }
    }

    /// Reads the result from the trailers, or from the headers of an answer without a body. `fails_without_effect` means that a
    /// failed call had no effect unless its error says otherwise.
    pub(super) fn from_headers(headers: &HeaderMap, fails_without_effect: bool) -> Self {
        let status = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok);
        let Some(status) = status else { return Self { outcome: Outcome::Done, code: "OK", reason: None } };
        let details = status.get_details_error_info();
        let reason = details.as_ref().map(|info| info.reason.clone());
        let is_unknown = matches!(reason.as_deref(), Some("OUTCOME_UNKNOWN" | "INTERNAL") | None);
        let outcome = match quorate_convert::stated_effect(&status) {
            _ if is_unknown => Outcome::Unknown,
            _ if reason.as_deref() == Some("NOT_ENFORCED") => Outcome::Done,
            Some(Effect::Unknown) => Outcome::Unknown,
            Some(Effect::Partial) => Outcome::Partly,
            Some(Effect::None) => Outcome::Refused,
            None if fails_without_effect => Outcome::Refused,
            None => Outcome::Failed,
        };
        Self { outcome, code: code_name(status.code()), reason }
    }
}

// The caller, for the audit log, from the connection and the headers.

/// The client's address of a request to the JSON gateway. The JSON gateway passes it on to the services.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerAddress(pub(crate) SocketAddr);

/// The caller of a request; `key` is the name of the key, if known.
pub(crate) fn caller(
    extensions: &Extensions,
    headers: &HeaderMap,
    method: Option<&Method>,
    key: Option<&str>,
) -> Caller {
    Origin::from_request(extensions, headers).caller(method, key)
}

/// `caller` as the holder of `token`, if there is one.
pub(crate) fn with_token(caller: Caller, token: Option<&TokenIdentity>) -> Caller {
    match token {
        Some(token) => Caller { key: None, token: Some(token.holder.clone()), ..caller },
        None => caller,
    }
}

/// What a request says about its caller, not put into words yet: most checks get no line.
struct Origin {
    request_id: Option<HeaderValue>,
    actor: Option<HeaderValue>,
    peer: Option<SocketAddr>,
    is_json: bool,
    is_past: bool,
    token: Option<Arc<TokenIdentity>>,
}

impl Origin {
    fn from_request(extensions: &Extensions, headers: &HeaderMap) -> Self {
        let json_peer = extensions.get::<PeerAddress>().map(|peer| peer.0);
        Self {
            request_id: headers.get(REQUEST_ID).cloned(),
            actor: headers.get(ACTOR).cloned(),
            peer: json_peer.or_else(|| extensions.get::<ConnectionHandle>().map(ConnectionHandle::from)),
            is_json: json_peer.is_some(),
            is_past: is_about_past(headers),
            token: extensions.get::<CallInfo>().and_then(|called| called.token.clone()),
        }
    }

    fn caller(&self, method: Option<&Method>, key: Option<&str>) -> Caller {
        let caller = Caller {
            request_id: self.request_id.as_ref().and_then(|id| id.to_str().ok()).unwrap_or_default().to_owned(),
            key: key.map(str::to_owned),
            token: None,
            actor: self.actor.as_ref().map(actor),
            peer: self.peer.map(|address| address.to_string()),
            via: if self.is_json { "json" } else { "grpc" },
            // The client chooses the name of an unknown method, which may have any length.
            method: method.map_or("other", |method| method.full_name.as_str()).to_owned(),
            past: self.is_past,
        };
        with_token(caller, self.token.as_deref())
    }
}

// A service whose calls are recorded. It runs inside of the key check, so that the caller is known.

impl<In> Middleware<In> for Recorder {
    fn handle<E, F>(&self, request: Request<In>, call: impl FnOnce(Request<In>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        // Traces name the key too.
        if self.0.is_none() && !may_trace() {
            return boxed(call(request));
        }
        let called = request.extensions().get::<CallInfo>();
        let (method, key) = called.map_or((None, None), |called| (called.method, called.key.clone()));
        if let (Some(inner), Some(checks)) = (&self.0, method.and_then(|method| method.checks)) {
            let inner = Arc::clone(inner);
            let origin = Origin::from_request(request.extensions(), request.headers());
            let call = call(request);
            return Box::pin(async move {
                key.iter().for_each(note_key);
                record_checks(&inner, checks, origin.is_past, || origin.caller(method, key.as_deref()), call).await
            });
        }
        let recorded = method.and_then(|method| {
            let kind = self.wants(method, request.headers())?;
            let caller = caller(request.extensions(), request.headers(), Some(method), key.as_deref());
            Some((kind, method, caller, self.clone()))
        });
        let is_change = matches!(recorded, Some((Kind::Change, ..)));
        let stated = is_change.then(|| author(request.headers(), None).ok()).flatten();
        let write_reason = stated.map(|author| author.reason).filter(|reason| !reason.is_empty());
        let unsampled = self.0.as_ref().filter(|_| recorded.is_none()).map(|inner| {
            (Arc::clone(inner), Origin::from_request(request.extensions(), request.headers()), key.clone())
        });
        // The call does nothing before it is polled. If it must be recorded but cannot be, it is never polled.
        let call = call(request);
        let note = move || {
            if let Some(key) = &key {
                note_key(key);
            }
        };
        // Two futures, because the one that records is large, and most calls are not recorded.
        match recorded {
            Some((kind, method, caller, recorder)) => Box::pin(async move {
                note();
                write_reason.into_iter().for_each(note_write_reason);
                recorder.record(kind, method, caller, call).await
            }),
            None => Box::pin(async move {
                note();
                let response = call.await?;
                let Some((inner, origin, key)) = unsampled else { return Ok(response) };
                let call_line =
                    |kind, ending| line(&inner, kind, origin.caller(method, key.as_deref()), to_record(), ending);
                if let Some(ending) = refusal_of_key(response.headers()) {
                    inner.audit_log.write_refused(|| call_line(Kind::Refused, ending));
                } else if noted(|notes| notes.what.is_some()) == Some(true) {
                    let read = Box::new(call_line(Kind::Read, CallOutcome::from_headers(response.headers(), true)));
                    Box::pin(inner.audit_log.write_read(std::slice::from_ref(&*read))).await;
                }
                Ok(response)
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::poll_fn;
    use std::path::{Path, PathBuf};
    use std::task::Poll;

    use quorate_audit::AuditOptions;
    use quorate_core::model::{Error, ErrorCode};
    use serde_json::{Value, json};
    use tonic::Code;

    use super::*;
    use crate::tests::TestAdmin;
    use crate::to_status;

    /// The recorder of a node that requires a line for each change.
    fn recorder(path: PathBuf) -> Recorder {
        let options = AuditOptions { required: true, ..AuditOptions::of_file(path) };
        Recorder::new(Some(Arc::new(AuditLog::open(options).expect("it can be opened"))), Arc::new(TestAdmin))
    }

    fn caller() -> Caller {
        super::super::caller(&http::Extensions::new(), &HeaderMap::new(), Some(write()), Some("k"))
    }

    fn write() -> &'static Method {
        Method::at("/authzed.api.v1.PermissionsService/WriteRelationships").expect("one of ours")
    }

    /// The code of the answer to a recorded change with this result.
    async fn change(recorder: &Recorder, ending: Result<(), ErrorCode>) -> Code {
        let answer = async {
            let failed = ending.map_err(|code| to_status(Error::new(code, "why")).into_http());
            Ok::<_, Infallible>(failed.map_or_else(|refused| refused, |()| Response::new(Body::empty())))
        };
        let answer =
            recorder.record(Kind::Change, write(), caller(), answer).await.unwrap_or_else(|never| match never {});
        Status::from_header_map(answer.headers()).map_or(Code::Ok, |status| status.code())
    }

    async fn lines(recorder: &Recorder, path: &Path) -> Vec<Value> {
        recorder.0.as_ref().expect("it is on").audit_log.flush().await;
        let text = std::fs::read_to_string(path).expect("a file");
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    /// `/dev/full` refuses all data, like a full disk.
    #[tokio::test]
    async fn an_unrecorded_change_has_an_unknown_outcome_and_later_changes_are_refused() {
        let recorder = recorder("/dev/full".into());
        let unknown = to_status(Error::new(ErrorCode::OutcomeUnknown, "")).code();
        assert_eq!(change(&recorder, Ok(())).await, unknown, "it took effect, and has no line");
        let never = poll_fn(|_| -> Poll<Result<Response<Body>, Infallible>> { panic!("it was begun") });
        let refused = recorder.record(Kind::Change, write(), caller(), never).await;
        let refused = refused.unwrap_or_else(|never| match never {});
        assert_eq!(Status::from_header_map(refused.headers()).map(|s| s.code()), Some(Code::Unavailable));
    }

    /// A call without effect may be answered without a line.
    #[tokio::test]
    async fn an_unrecorded_refusal_keeps_its_status() {
        let recorder = recorder("/dev/full".into());
        assert_eq!(change(&recorder, Err(ErrorCode::PreconditionFailed)).await, Code::FailedPrecondition);
    }

    #[tokio::test]
    async fn a_change_that_its_client_gave_up_has_a_line() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("audit.log");
        let recorder = recorder(path.clone());
        assert_eq!(change(&recorder, Ok(())).await, Code::Ok);
        let pending = std::future::pending::<Result<Response<Body>, Infallible>>();
        let mut call = Box::pin(recorder.record(Kind::Change, write(), caller(), pending));
        assert!(futures::poll!(&mut call).is_pending(), "it was begun");
        drop(call);
        let found = lines(&recorder, &path).await;
        let outcomes: Vec<&Value> = found.iter().map(|line| &line["outcome"]).collect();
        assert_eq!(outcomes, [&json!("done"), &json!("unknown")], "{found:?}");
    }

    #[tokio::test]
    async fn a_change_refused_during_an_audit_failure_is_recorded_later() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = directory.path().join("home");
        let away = directory.path().join("away");
        std::fs::create_dir(&home).expect("writable");
        let path = home.join("audit.log");
        let recorder = recorder(path.clone());
        let audit_log = &recorder.0.as_ref().expect("it is on").audit_log;
        // The directory goes while the change runs: any earlier, and the change might not begin.
        let answer = async {
            std::fs::rename(&home, &away).expect("writable");
            audit_log.reopen();
            Ok::<_, Infallible>(Response::new(Body::empty()))
        };
        let answer = recorder.record(Kind::Change, write(), caller(), answer).await;
        assert!(has_ended(answer.unwrap_or_else(|never| match never {}).headers()), "it has no line yet");
        assert_eq!(change(&recorder, Ok(())).await, Code::Unavailable);
        std::fs::rename(&away, &home).expect("writable");
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        while audit_log.reserve_slot().await.is_err() {
            assert!(std::time::Instant::now() < deadline, "it is never written again");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        let found = lines(&recorder, &path).await;
        let outcomes: Vec<&Value> = found.iter().map(|line| &line["outcome"]).collect();
        assert_eq!(outcomes, [&json!("done"), &json!("refused")], "{found:?}");
    }

    #[test]
    fn the_recorded_outcome_follows_the_status_of_the_response() {
        let of = |error: Error, fails_without_effect| {
            let headers = to_status(error).into_http::<()>().headers().clone();
            CallOutcome::from_headers(&headers, fails_without_effect)
        };
        let cases = [
            (ErrorCode::PreconditionFailed, true, Outcome::Refused),
            (ErrorCode::Unavailable, true, Outcome::Refused),
            (ErrorCode::Unavailable, false, Outcome::Failed),
            (ErrorCode::OutcomeUnknown, true, Outcome::Unknown),
            (ErrorCode::OutcomeUnknown, false, Outcome::Unknown),
            (ErrorCode::Internal, true, Outcome::Unknown),
        ];
        for (code, fails_without_effect, expected) in cases {
            assert_eq!(of(Error::new(code, "why"), fails_without_effect).outcome, expected, "{code:?}");
        }
        let unavailable = Error::new(ErrorCode::Unavailable, "nothing was changed: why");
        assert_eq!(of(unavailable.clone(), false).outcome, Outcome::Failed, "the words do not count");
        assert_eq!(of(unavailable.clone().with_effect(Effect::None), false).outcome, Outcome::Refused);
        assert_eq!(of(unavailable.with_effect(Effect::Unknown), true).outcome, Outcome::Unknown);
        let stopped = Error::new(ErrorCode::AlreadyExists, "why");
        assert_eq!(of(stopped.clone(), true).outcome, Outcome::Refused);
        let partly = CallOutcome {
            outcome: Outcome::Partly,
            code: "ALREADY_EXISTS",
            reason: Some("ERROR_REASON_ATTEMPT_TO_RECREATE_RELATIONSHIP".to_owned()),
        };
        assert_eq!(of(stopped.with_effect(Effect::Partial), true), partly);
        assert_eq!(CallOutcome::from_headers(&HeaderMap::new(), true).outcome, Outcome::Done);
    }
}

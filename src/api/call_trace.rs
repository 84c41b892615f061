//! A span for each call, which continues the client's trace (`traceparent`). It contains no names of objects and
//! subjects.

use futures::TryFutureExt as _;
use http::{Request, Response};
use quorate_runtime::request_attributes::noted;
use quorate_runtime::telemetry::{TRACE, TRACEPARENT, continue_trace, may_trace};
use tonic::Code;
use tonic::body::Body;
use tracing::{Instrument as _, Span, field};

use crate::methods::Method;
use crate::response::{code_name, follow};

/// Records the call that gets `answer` in its span. Runs inside of the step that counts calls, and so can read the notes
/// about a call.
pub(crate) fn traced<E, F>(span: Span, answer: F) -> impl Future<Output = Result<Response<Body>, E>> + Send + 'static
where
    E: Send + 'static,
    F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
{
    let of_call = span.clone();
    let call = answer.map_ok(move |response: Response<Body>| {
        noted(|notes| {
            if let Some(store) = notes.store {
                span.record("quorate.store", field::display(store));
            }
            span.record("quorate.consistency", notes.consistency);
            span.record("quorate.index", notes.index());
            span.record("quorate.key", notes.key.as_deref());
        });
        // The span ends with the body, after which the code follows.
        follow(response, move |code| note_code(&span, code))
    });
    call.instrument(of_call)
}

/// The span of a call; disabled if nobody traces, and for unknown calls.
pub(crate) fn span_of<In>(request: &Request<In>, method: Option<&Method>) -> Span {
    let Some(method) = method.filter(|_| may_trace()) else { return Span::none() };
    let span = tracing::trace_span!(
        target: TRACE,
        "request",
        otel.name = method.full_name.as_str(),
        otel.kind = "server",
        otel.status_code = field::Empty,
        rpc.system = "grpc",
        rpc.grpc.status_code = field::Empty,
        quorate.code = field::Empty,
        quorate.consistency = field::Empty,
        quorate.index = field::Empty,
        quorate.key = field::Empty,
        quorate.store = field::Empty,
    );
    let parent = request.headers().get(TRACEPARENT).and_then(|parent| parent.to_str().ok());
    continue_trace(&span, parent.unwrap_or_default());
    span
}

fn note_code(span: &Span, code: Code) {
    span.record("rpc.grpc.status_code", code as i32);
    span.record("quorate.code", code_name(code));
    // By the conventions for RPC, a client's error is no error of the server.
    let is_fault = matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    );
    if is_fault {
        span.record("otel.status_code", "ERROR");
    }
}

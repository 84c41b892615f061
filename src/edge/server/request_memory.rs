//! An edge's memory for requests: for their bytes, and for what those are decoded to. The requests are counted, and refused if they
//! can never fit, by the same code and limits as at a node. Waiting requests are served in order.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use axum::BoxError;
use axum::body::{Bytes, HttpBody};
use http::{Request, Response};
use quorate_convert::to_status;
use quorate_core::model::{Error, ErrorCode, limits};
use quorate_io::process_memory;
use quorate_wire::request_messages::{RequestMemory, RequestMessages};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::BoxFuture;

/// A claim is small if this many of its size fit into the limit.
const SMALL_CLAIMS: usize = 32;

struct Budgets {
    /// The most that one request may take when it is decoded.
    limit: usize,
    bodies: Semaphore,
    large: Semaphore,
    /// Of their own, so that small requests do not wait for a large one.
    small: Semaphore,
}

/// Memory belongs to the process, however many edges it runs.
static BUDGETS: LazyLock<Budgets> = LazyLock::new(|| {
    let limit = process_memory::request_limit();
    let bodies = Semaphore::new(process_memory::bodies_limit());
    Budgets { limit, bodies, large: Semaphore::new(limit), small: Semaphore::new(limit / 4) }
});

/// The memory of one request. Clones share it; the last one releases it on drop.
#[derive(Clone, Default)]
pub(super) struct Claims(Arc<Mutex<Permits>>);

#[derive(Default)]
struct Permits {
    body: Option<SemaphorePermit<'static>>,
    decoded: Option<SemaphorePermit<'static>>,
}

impl Claims {
    fn permits(&self) -> MutexGuard<'_, Permits> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn count(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a request has limits")
}

fn no_memory() -> Status {
    const MESSAGE: &str = "the requests that the edge is reading need more memory than it has for them; send a smaller request, \
                           or try again later";
    to_status(Error::new(ErrorCode::ResourceExhausted, MESSAGE))
}

impl RequestMemory for Claims {
    fn limit(&self) -> usize {
        BUDGETS.limit
    }

    fn hold(&self, bytes: usize) -> Result<(), Status> {
        let mut permits = self.permits();
        let held = permits.body.as_ref().map_or(0, SemaphorePermit::num_permits);
        let lacking = bytes.saturating_sub(limits::GRPC_FREE_BYTES + held);
        if lacking > 0 {
            let more = BUDGETS.bodies.try_acquire_many(count(lacking)).map_err(|_| no_memory())?;
            match &mut permits.body {
                Some(permit) => permit.merge(more),
                None => permits.body = Some(more),
            }
        }
        Ok(())
    }

    fn reserve(&self, bytes: usize) -> BoxFuture<(), Status> {
        let claims = self.clone();
        let budget = if bytes <= BUDGETS.limit / SMALL_CLAIMS { &BUDGETS.small } else { &BUDGETS.large };
        Box::pin(async move {
            let waited = timeout(limits::REQUEST_MEMORY_WAIT, budget.acquire_many(count(bytes))).await;
            claims.permits().decoded = Some(waited.ok().and_then(Result::ok).ok_or_else(no_memory)?);
            Ok(())
        })
    }

    fn release(&self) {
        self.permits().decoded = None;
    }
}

/// Passes a gRPC request to `call`, with each message once there is memory to decode it.
pub(super) fn within_memory<B, E, F>(
    request: Request<B>,
    call: impl FnOnce(Request<Body>) -> F,
) -> impl Future<Output = Result<Response<Body>, E>> + Send + 'static
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
    E: Send + 'static,
    F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
{
    let (claims, method) = (Claims::default(), request.uri().clone());
    // Health needs no key, and must not use up the memory of those who have one.
    let max_bytes =
        if method.path().starts_with("/grpc.health.") { limits::GRPC_FREE_BYTES } else { limits::MESSAGE_BYTES };
    let counted = |body| RequestMessages::new(Body::new(body), method, max_bytes, None, Some(claims.clone()));
    let answer = call(request.map(counted).map(Body::new));
    async move {
        let mut answer = pin!(answer);
        let mut late = None;
        let answer = poll_fn(|context| {
            let polled = answer.as_mut().poll(context);
            // Half a message must not hold its memory for ever. A whole one may also wait for room.
            if polled.is_pending() && claims.permits().body.is_some() {
                let late =
                    late.get_or_insert_with(|| Box::pin(sleep(limits::MESSAGE_TIMEOUT + limits::REQUEST_MEMORY_WAIT)));
                if late.as_mut().poll(context).is_ready() {
                    let error =
                        Error::new(ErrorCode::DeadlineExceeded, "this request did not arrive completely in time");
                    return Poll::Ready(Ok(to_status(error).into_http()));
                }
            }
            polled
        })
        .await;
        // No request must wait for a stream, which may never end.
        *claims.permits() = Permits::default();
        answer
    }
}

//! Metrics of calls: their results, their duration from their arrival, and their CPU time on the network threads.

use std::future::poll_fn;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::Either;
use http::{Request, Response};
use quorate_runtime::clock::thread_cpu_time;
use quorate_runtime::request_attributes::{RequestAttributes, RequestName, with_notes};
use quorate_runtime::sharing::{Client, count_cpu};
use quorate_runtime::telemetry::{LatencyGroup, MethodMetrics, count_latency, count_outcome};
use tonic::Code;
use tonic::body::Body;

use crate::deadline::arrival;
use crate::methods::Method;
use crate::response::code_name;

/// For health, reflection, and unknown calls.
static OTHER: MethodMetrics = MethodMetrics::new("other");
/// The CPU time of one call in so many is measured: reading that clock costs a good part of a check.
const CPU_SAMPLE: u32 = 128;
/// The most that one sample counts for, so that a single large write does not look like a flood.
const MAX_SAMPLED_CPU: Duration = Duration::from_micros(500);

/// A call whose duration is measured.
pub(crate) struct CallTimer {
    begin: Instant,
    group: Option<LatencyGroup>,
    /// Dropped with the call if its client disconnects before the answer.
    open: CallCounter,
}

impl CallTimer {
    /// Begins to measure the call of `request`.
    pub(crate) fn begin<In>(request: &Request<In>, method: Option<&'static Method>) -> Self {
        let begin = arrival(request.extensions());
        let open = CallCounter { metrics: method.map_or(&OTHER, |method| &method.metrics), code: "CANCELLED" };
        Self { begin, group: method.and_then(Method::latency_group), open }
    }

    /// Measures the time until `answer`. What comes with the answer must be told its code, and kept until it was sent.
    pub(crate) fn end<E, F>(
        self,
        name: Option<RequestName>,
        answer: F,
    ) -> impl Future<Output = Result<(Response<Body>, CallCounter), E>> + Send + 'static
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        with_notes(name, answer).map(move |(answer, consistency)| {
            let open = self.stop(consistency);
            answer.map(|response| (response, open))
        })
    }

    fn stop(self, consistency: &'static str) -> CallCounter {
        let time = self.begin.elapsed();
        self.open.metrics.observe(consistency, time);
        if let Some(group) = self.group {
            count_latency(group, time);
        }
        self.open
    }
}

/// Counts a call that has ended before it was begun.
pub(crate) fn count_call<In>(request: &Request<In>, code: Code) {
    CallTimer::begin(request, Method::from_request(request)).stop(RequestAttributes::NONE.consistency).ends_with(code);
}

/// Charges the client of a sample of calls for the CPU time of `answer`.
pub(crate) fn sampling_cpu<F: Future>(answer: F) -> impl Future<Output = F::Output> {
    if !rand::random::<u32>().is_multiple_of(CPU_SAMPLE) {
        return Either::Left(answer);
    }
    let (mut answer, mut cpu) = (Box::pin(answer), Duration::ZERO);
    Either::Right(poll_fn(move |context| {
        let before = thread_cpu_time();
        let polled = answer.as_mut().poll(context);
        cpu += thread_cpu_time().saturating_sub(before);
        if polled.is_ready() {
            count_cpu(&Client::current(), cpu.min(MAX_SAMPLED_CPU) * CPU_SAMPLE);
        }
        polled
    }))
}

/// A call that has not ended. It is counted when this is dropped.
pub(crate) struct CallCounter {
    metrics: &'static MethodMetrics,
    code: &'static str,
}

impl CallCounter {
    pub(crate) fn ends_with(&mut self, code: Code) {
        self.code = code_name(code);
    }
}

impl Drop for CallCounter {
    fn drop(&mut self) {
        self.metrics.count(self.code);
        count_outcome(self.code);
    }
}

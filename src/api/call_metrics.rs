//! Metrics of calls: their results and their duration.

use std::time::Instant;

use futures::FutureExt as _;
use http::{Request, Response};
use quorate_runtime::request_attributes::{RequestName, with_notes};
use quorate_runtime::telemetry::{
    CallLabels, LatencyGroup, LatencyLabels, METRICS, count_latency, count_outcome, seconds,
};
use tonic::Code;
use tonic::body::Body;

use crate::methods::Method;
use crate::response::code_name;

/// The method name for health, reflection, and unknown calls.
const OTHER: &str = "other";

/// A call whose duration is measured.
pub(crate) struct CallTimer {
    begin: Instant,
    group: Option<LatencyGroup>,
    /// Dropped with the call if its client disconnects before the answer.
    open: CallCounter,
}

impl CallTimer {
    /// Begins to measure the call of `request`.
    pub(crate) fn begin<In>(request: &mut Request<In>) -> Self {
        let begin = Instant::now();
        let method = Method::from_request(request);
        let open = CallCounter { method: method.map_or(OTHER, |method| method.name), code: "CANCELLED" };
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
        let Self { begin, group, open } = self;
        with_notes(name, answer).map(move |(answer, consistency)| {
            let labels = LatencyLabels { method: open.method, consistency };
            let time = begin.elapsed();
            METRICS.call_duration.get_or_create(&labels).observe(seconds(time));
            if let Some(group) = group {
                count_latency(group, time);
            }
            answer.map(|response| (response, open))
        })
    }
}

/// Counts a call that has ended before it was begun.
pub(crate) fn count_call(method: Option<&Method>, code: Code) {
    drop(CallCounter { method: method.map_or(OTHER, |method| method.name), code: code_name(code) });
}

/// A call that has not ended. It is counted when this is dropped.
pub(crate) struct CallCounter {
    method: &'static str,
    code: &'static str,
}

impl CallCounter {
    pub(crate) fn ends_with(&mut self, code: Code) {
        self.code = code_name(code);
    }
}

impl Drop for CallCounter {
    fn drop(&mut self) {
        METRICS.calls.get_or_create(&CallLabels { method: self.method, code: self.code }).inc();
        count_outcome(self.code);
    }
}

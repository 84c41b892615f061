//! Traces: the path of a request through the nodes and the time of each part, sent to a collector by OTLP over gRPC.
//!
//! Spans are those of `tracing` under the target [`TRACE`]. Without a collector, spans are off, and each costs only the
//! read of a number. Names of objects and subjects are in no span. Spans that the collector does not accept wait in a
//! bounded queue, and are dropped when it is full.

use std::path::PathBuf;
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator as _};
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracerProvider};
use quorate_io::{ClientTls, ClientTlsError, GrpcEndpoint};
use tonic::transport::Endpoint;
use tracing::level_filters::LevelFilter;
use tracing::{Level, Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{Layer, filter};

use crate::log_warn;

/// The target of spans that are traced.
pub const TRACE: &str = "quorate::trace";
/// The header that continues a trace, named as in the standard (W3C Trace Context).
pub const TRACEPARENT: &str = "traceparent";
/// The maximum length of a valid `traceparent`. Those of the standard's only version have 55 bytes.
const MAX_TRACEPARENT_BYTES: usize = 128;

/// Spans that may wait for the collector; more are dropped.
const MAX_QUEUED_SPANS: usize = 4096;
/// Spans that are sent in one message.
const MAX_BATCH_SPANS: usize = 512;
/// The time between two messages if there are few spans.
const SEND_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for the collector to accept a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the last messages when the node stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The target and selection of traces.
#[derive(Debug, Clone, PartialEq)]
pub struct TraceOptions {
    /// `http://HOST:PORT` or `https://HOST:PORT` of a collector that speaks OTLP over gRPC.
    pub endpoint: String,
    /// CAs in PEM, one of which must have signed the collector's certificate; `None` for those of the system.
    pub ca: Option<PathBuf>,
    /// The fraction to trace of the requests that no client traces already: 0.0 to 1.0.
    pub ratio: f64,
    /// `service.name`.
    pub service: String,
    /// `service.instance.id`: the name of the node.
    pub instance: String,
}

/// An error in the setup of traces.
#[derive(Debug, thiserror::Error)]
pub enum TracesError {
    /// The endpoint is invalid.
    #[error("traces.endpoint: {0}")]
    Endpoint(#[from] tonic::transport::Error),
    /// The file of CAs cannot be read.
    #[error("traces.ca: {0}")]
    Authorities(#[from] ClientTlsError),
    /// The exporter does not start.
    #[error("traces: {0}")]
    Exporter(#[from] opentelemetry_otlp::ExporterBuildError),
}

/// The sender of traces to a collector.
#[derive(Debug)]
pub struct Traces {
    provider: SdkTracerProvider,
}

impl Traces {
    /// Starts the sender, without connecting yet. Must be called within the runtime, which runs the connection.
    pub fn start(options: &TraceOptions) -> Result<Self, TracesError> {
        let endpoint =
            Endpoint::from_shared(options.endpoint.clone())?.connect_timeout(SEND_TIMEOUT).timeout(SEND_TIMEOUT);
        let tls = options.endpoint.starts_with("https://").then(|| ClientTls::for_collector(options.ca.as_deref()));
        let channel = GrpcEndpoint { endpoint, tls: tls.transpose()? }.connect_lazy();
        let exporter = opentelemetry_otlp::SpanExporter::builder()
            .with_tonic()
            .with_channel(channel)
            .with_timeout(SEND_TIMEOUT)
            .build()?;
        let batches = BatchConfigBuilder::default()
            .with_max_queue_size(MAX_QUEUED_SPANS)
            .with_max_export_batch_size(MAX_BATCH_SPANS)
            .with_scheduled_delay(SEND_INTERVAL)
            .build();
        let resource = Resource::builder_empty()
            .with_service_name(options.service.clone())
            .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
            .with_attribute(KeyValue::new("service.instance.id", options.instance.clone()))
            .build();
        let provider = SdkTracerProvider::builder()
            .with_span_processor(BatchSpanProcessor::builder(exporter).with_batch_config(batches).build())
            .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(options.ratio))))
            .with_resource(resource)
            .build();
        Ok(Self { provider })
    }

    /// The subscriber layer that collects spans.
    pub(super) fn layer<S>(&self) -> impl Layer<S> + use<S>
    where
        S: Subscriber + for<'span> LookupSpan<'span>,
    {
        tracing_opentelemetry::layer()
            .with_tracer(self.provider.tracer("quorate"))
            .with_location(false)
            .with_threads(false)
            .with_tracked_inactivity(false)
            .with_level(false)
            .with_target(false)
            .with_context_activation(false)
            .with_filter(filter::filter_fn(|metadata| metadata.target() == TRACE))
    }

    /// Sends the remaining spans, for a bounded time.
    pub async fn stop(self) {
        // The shutdown blocks until the sending thread ends, which may wait for a collector.
        let stopped = tokio::task::spawn_blocking(move || self.provider.shutdown_with_timeout(FLUSH_TIMEOUT));
        match tokio::time::timeout(FLUSH_TIMEOUT, stopped).await {
            Ok(Ok(Ok(()))) => {}
            Ok(Ok(Err(error))) => log_warn!(%error, "the last traces were not sent"),
            Ok(Err(_)) | Err(_) => log_warn!("the last traces were not sent"),
        }
    }
}

/// Creates a span for a part of a traced request. Creates none outside of a trace, as in a node's background work.
#[macro_export]
macro_rules! part_of_trace {
    ($name:literal $($fields:tt)*) => {
        if $crate::telemetry::may_trace() && !tracing::Span::current().is_disabled() {
            tracing::trace_span!(target: $crate::telemetry::TRACE, $name $($fields)*)
        } else {
            tracing::Span::none()
        }
    };
}

/// Whether spans may be wanted at all: the cheap check before the exact one.
pub fn may_trace() -> bool {
    LevelFilter::current() >= Level::TRACE
}

struct TraceParent(String);

impl Extractor for TraceParent {
    fn get(&self, key: &str) -> Option<&str> {
        (key == TRACEPARENT).then_some(self.0.as_str())
    }

    fn keys(&self) -> Vec<&str> {
        vec![TRACEPARENT]
    }
}

impl Injector for TraceParent {
    fn set(&mut self, key: &str, value: String) {
        if key == TRACEPARENT {
            self.0 = value;
        }
    }
}

/// The `traceparent` that continues the trace of `span` elsewhere; empty if the span is in no trace.
pub fn traceparent(span: &Span) -> String {
    let mut parent = TraceParent(String::new());
    if !span.is_disabled() {
        TraceContextPropagator::new().inject_context(&span.context(), &mut parent);
    }
    parent.0
}

/// Makes `span`, which must not have begun, a part of the trace `traceparent`. An invalid `traceparent` is ignored.
pub fn continue_trace(span: &Span, traceparent: &str) {
    if span.is_disabled() || traceparent.is_empty() || traceparent.len() > MAX_TRACEPARENT_BYTES {
        return;
    }
    let context = TraceContextPropagator::new().extract(&TraceParent(traceparent.to_owned()));
    // An error means that nobody collects spans.
    let _ = span.set_parent(context);
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::TraceContextExt as _;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[tokio::test]
    async fn a_trace_continues_from_a_valid_traceparent() {
        let options = TraceOptions {
            endpoint: "http://127.0.0.1:1".to_owned(),
            ca: None,
            ratio: 0.0,
            service: "quorate".to_owned(),
            instance: "a".to_owned(),
        };
        let traces = Traces::start(&options).expect("an endpoint");
        let subscriber = tracing_subscriber::registry().with(traces.layer());
        tracing::subscriber::with_default(subscriber, || {
            assert!(part_of_trace!("alone").is_disabled(), "nobody asked for it");
            let request = tracing::trace_span!(target: TRACE, "request");
            continue_trace(&request, PARENT);
            let part = request.in_scope(|| part_of_trace!("part"));
            let first = traceparent(&request);
            let second = traceparent(&part);
            assert_eq!(first[..36], PARENT[..36]);
            assert_eq!((&second[..36], &second[52..]), (&PARENT[..36], "-01"), "sampled as the client wishes");
            assert!(first != second && first != PARENT);
            for nonsense in ["", "nonsense", &PARENT.replace('-', ":"), &"0".repeat(1000)] {
                let request = tracing::trace_span!(target: TRACE, "request");
                continue_trace(&request, nonsense);
                assert_ne!(traceparent(&request).get(..36), Some(&PARENT[..36]));
                assert!(!request.context().span().span_context().is_remote());
            }
        });
        let before = std::time::Instant::now();
        traces.stop().await;
        assert!(before.elapsed() < 2 * FLUSH_TIMEOUT, "nobody is at the endpoint");
        assert_eq!(traceparent(&Span::none()), "");
    }
}

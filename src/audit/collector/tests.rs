//! Tests the audit log's output to OpenTelemetry: its settings, and an in-process collector that accepts, rejects, or
//! is down.

use std::sync::Arc;
use std::time::{Duration, Instant};

use opentelemetry_proto::tonic::collector::logs::v1::logs_service_server::{LogsService, LogsServiceServer};
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value::StringValue;
use parking_lot::Mutex;
use serde_json::Value;
use tonic::transport::server::{Server, TcpIncoming};
use tonic::{Code, Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::headers;
use crate::queue::QUEUE_CALLS;
use crate::{AuditLog, AuditOptions, AuditWriteFailed, Caller, CollectorOptions, Kind, Line};

/// What the collector has, and how it answers.
#[derive(Default)]
struct State {
    lines: Vec<Value>,
    /// The error for every message.
    error: Option<Code>,
    /// The pause that it asks for with the error.
    pause: Option<Duration>,
    /// The size of the lines of a message from which it answers with this code.
    limit: Option<(usize, Code)>,
    /// When it has answered with the error.
    refusals: Vec<Instant>,
}

#[derive(Clone, Default)]
struct Collector(Arc<Mutex<State>>);

#[tonic::async_trait]
impl LogsService for Collector {
    /// Takes all records but those whose request id is `odd`.
    async fn export(
        &self,
        request: Request<ExportLogsServiceRequest>,
    ) -> Result<Response<ExportLogsServiceResponse>, Status> {
        let mut state = self.0.lock();
        if let Some(code) = state.error {
            state.refusals.push(Instant::now());
            let details = state.pause.map(|pause| ErrorDetails::with_retry_info(Some(pause))).unwrap_or_default();
            return Err(Status::with_error_details(code, "not now", details));
        }
        let scopes = request.into_inner().resource_logs.into_iter().flat_map(|logs| logs.scope_logs);
        let records: Vec<_> = scopes.flat_map(|scope| scope.log_records).collect();
        let bodies = records.iter().filter_map(|record| record.body.as_ref()?.value.as_ref());
        let bytes: usize = bodies.map(|body| if let StringValue(text) = body { text.len() } else { 0 }).sum();
        if let Some((_, code)) = state.limit.filter(|(limit, _)| bytes > *limit) {
            return Err(Status::new(code, "too large"));
        }
        let mut rejected_log_records = 0;
        for record in records {
            assert!(record.time_unix_nano > 0);
            let Some(StringValue(body)) = record.body.and_then(|body| body.value) else {
                panic!("the body is no text")
            };
            let line: Value = serde_json::from_str(&body).expect("JSON");
            if line["request_id"] == "odd" { rejected_log_records += 1 } else { state.lines.push(line) }
        }
        let partial_success = Some(ExportLogsPartialSuccess { rejected_log_records, error_message: String::new() });
        Ok(Response::new(ExportLogsServiceResponse { partial_success }))
    }
}

impl Collector {
    /// Serves until the test ends.
    async fn start(&self) -> Option<CollectorOptions> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
        let server = Server::builder().add_service(LogsServiceServer::new(self.clone()));
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        Some(CollectorOptions::new(&endpoint, None).expect("valid"))
    }

    /// Waits until it has this many lines of calls, and knows of this many lost ones.
    async fn has(&self, expected: (u64, u64)) {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let found = self.0.lock().lines.iter().fold((0, 0), |(calls, lost), line| match line["lost"].as_u64() {
                Some(more) => (calls, lost + more),
                None => (calls + u64::from(line["kind"] != "process"), lost),
            });
            if found == expected {
                return;
            }
            assert!(Instant::now() < deadline, "it has {found:?}, not {expected:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

fn line(kind: Kind, request_id: &str) -> [Line; 1] {
    [Line::new(kind, Caller { request_id: request_id.to_owned(), ..Caller::default() })]
}

#[tokio::test]
async fn an_unavailable_collector_costs_the_file_no_line_and_learns_of_its_gap() {
    let collector = Collector::default();
    let directory = tempfile::tempdir().expect("a directory");
    collector.0.lock().error = Some(Code::Unavailable);
    let path = directory.path().join("audit.log");
    let options = AuditOptions { collector: collector.start().await, ..AuditOptions::of_file(path.clone()) };
    let log = AuditLog::open(options).expect("it opens");
    // Each change waits for the file, so its queue never fills.
    let rounds = QUEUE_CALLS as u64 / 500;
    let reads = 499;
    for _ in 0..rounds {
        (0..reads).for_each(|_| log.write_later(None, &line(Kind::Read, "read")));
        log.write(None, &line(Kind::Change, "change")).await.expect("it is not required");
    }
    let sent = rounds * (reads + 1);
    let lost = log.metrics().collector.lost.get();
    assert!(lost > 0);
    collector.0.lock().error = None;
    collector.has((sent - lost, lost)).await;
    log.flush().await;
    assert_eq!(std::fs::read_to_string(&path).expect("a file").lines().count() as u64, sent);
}

#[tokio::test]
async fn a_rejected_line_is_counted_and_fails_a_call_that_requires_it() {
    let collector = Collector::default();
    let options = AuditOptions { collector: collector.start().await, ..AuditOptions::default() };
    let log = AuditLog::open(options).expect("it opens");
    assert_eq!(log.write_checks(&line(Kind::Read, "odd")).await, Err(AuditWriteFailed));
    collector.has((0, 1)).await;
    collector.0.lock().error = Some(Code::InvalidArgument);
    log.write_later(None, &line(Kind::Read, "never taken"));
    let deadline = Instant::now() + Duration::from_secs(30);
    while log.metrics().collector.lost.get() < 2 {
        assert!(Instant::now() < deadline, "it is not counted");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(log.write_checks(&line(Kind::Read, "refused")).await, Err(AuditWriteFailed));
    collector.0.lock().error = None;
    collector.has((0, 2)).await;
    while log.write_checks(&line(Kind::Read, "taken")).await.is_err() {
        assert!(Instant::now() < deadline, "it never works again");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(collector.0.lock().lines.iter().any(|line| line["request_id"] == "taken"));
}

#[tokio::test]
async fn a_message_that_is_too_large_is_split_and_a_line_that_is_too_large_is_counted() {
    for code in [Code::ResourceExhausted, Code::OutOfRange] {
        let collector = Collector::default();
        collector.0.lock().limit = Some((2000, code));
        let options = AuditOptions { collector: collector.start().await, ..AuditOptions::default() };
        let log = AuditLog::open(options).expect("it opens");
        let id = |number: usize| if number == 20 { "x".repeat(3000) } else { number.to_string() };
        let lines: Vec<Line> = (0..50).flat_map(|number| line(Kind::Change, &id(number))).collect();
        log.write_later(None, &lines);
        collector.has((49, 1)).await;
        let state = collector.0.lock();
        let found: Vec<&str> = state.lines.iter().filter_map(|line| line["request_id"].as_str()).collect();
        assert_eq!(found, (0..50).filter(|number| *number != 20).map(id).collect::<Vec<_>>(), "{code:?}");
    }
}

#[tokio::test]
async fn attempts_become_rarer_and_wait_as_long_as_the_collector_asks() {
    let second = Duration::from_secs(1);
    let growing = [200, 400, 800].map(Duration::from_millis);
    for (code, pause, least) in
        [(Code::Unavailable, None, growing), (Code::ResourceExhausted, Some(second), [second; 3])]
    {
        let collector = Collector::default();
        *collector.0.lock() = State { error: Some(code), pause, ..State::default() };
        let options = AuditOptions { collector: collector.start().await, ..AuditOptions::default() };
        let log = AuditLog::open(options).expect("it opens");
        log.write_later(None, &line(Kind::Change, "waits"));
        let deadline = Instant::now() + Duration::from_secs(30);
        while collector.0.lock().refusals.len() <= least.len() {
            assert!(Instant::now() < deadline, "{code:?} is not tried again");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        collector.0.lock().error = None;
        collector.has((1, 0)).await;
        let pauses: Vec<Duration> = collector.0.lock().refusals.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert!(pauses.iter().zip(least).all(|(pause, least)| *pause >= least), "{code:?}: {pauses:?}");
    }
}

#[tokio::test]
async fn lines_unsent_at_a_stop_are_reported_as_a_gap_by_the_next_process() {
    let directory = tempfile::tempdir().expect("a directory");
    let away = Collector::default();
    away.0.lock().error = Some(Code::Unavailable);
    let back = Collector::default();
    for collector in [&away, &back] {
        let options = AuditOptions { collector: collector.start().await, ..AuditOptions::default() };
        let log = AuditLog::open(options).expect("it opens");
        log.start(Some(directory.path()));
        log.write_later(None, &line(Kind::Change, "change"));
        if collector.0.lock().error.is_none() {
            // The start, the change and the stop of the first process.
            collector.has((1, 3)).await;
        }
        log.stop(None).await;
    }
    assert!(back.0.lock().lines.iter().all(|line| line["killed"].is_null()));
}

#[test]
fn an_address_is_a_host_and_nothing_more() {
    for good in ["http://127.0.0.1:4317", "https://collector.example/"] {
        assert!(CollectorOptions::new(good, None).is_ok(), "{good}");
    }
    for bad in ["", "collector:4317", "http://", "http://collector:4318/v1/logs", "https://me:pw@collector"] {
        assert!(CollectorOptions::new(bad, None).is_err(), "{bad}");
    }
    assert!(CollectorOptions::new("http://collector:4317", Some("ca.pem".into())).is_err());
}

#[test]
fn headers_are_written_as_for_every_exporter() {
    let found = headers("Authorization=Bearer%20a=, x-tenant = b,").expect("valid");
    assert!(found["authorization"] == "Bearer a=" && found["x-tenant"] == "b");
    assert_eq!(headers("").map(|none| none.len()), Some(0));
    assert!(headers("token").is_none() && headers("a=%0a").is_none());
}

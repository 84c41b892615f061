//! An audit log with a collector of this process, which accepts, rejects, or is away.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::post;
use parking_lot::Mutex;
use serde_json::Value;
use tonic::service::Routes;
use tonic::transport::server::{Server, TcpIncoming};
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::otlp::{EXPORT, ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse};
use crate::queue::QUEUE_CALLS;
use crate::{AuditLog, AuditOptions, AuditWriteFailed, Caller, CollectorOptions, Kind, Line};

/// What the collector has, and how it answers.
#[derive(Default)]
struct State {
    lines: Vec<Value>,
    /// The error for every message.
    error: Option<Code>,
}

#[derive(Clone, Default)]
struct Collector(Arc<Mutex<State>>);

impl Collector {
    /// Takes all records but those whose request id is `odd`.
    fn export(&self, request: ExportLogsServiceRequest) -> Result<ExportLogsServiceResponse, Status> {
        let mut state = self.0.lock();
        if let Some(code) = state.error {
            return Err(Status::new(code, "not now"));
        }
        let scopes = request.resource_logs.into_iter().flat_map(|logs| logs.scope_logs);
        let mut rejected_log_records = 0;
        for record in scopes.flat_map(|scope| scope.log_records) {
            assert!(record.time_unix_nano > 0);
            let body = record.body.and_then(|body| body.string_value).expect("a text");
            let line: Value = serde_json::from_str(&body).expect("JSON");
            if line["request_id"] == "odd" { rejected_log_records += 1 } else { state.lines.push(line) }
        }
        let partial_success = Some(ExportLogsPartialSuccess { rejected_log_records, error_message: String::new() });
        Ok(ExportLogsServiceResponse { partial_success })
    }

    /// Serves until the test ends.
    async fn start(&self) -> Option<CollectorOptions> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
        let collector = self.clone();
        let service = tower::service_fn(move |request: Request<ExportLogsServiceRequest>| {
            std::future::ready(collector.export(request.into_inner()).map(Response::new))
        });
        let export = move |request: http::Request<axum::body::Body>| async move {
            let codec = ProstCodec::<ExportLogsServiceResponse, ExportLogsServiceRequest>::default();
            tonic::server::Grpc::new(codec).unary(service, request).await
        };
        let server = Server::builder().add_routes(Routes::from(Router::new().route(EXPORT, post(export))));
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        Some(CollectorOptions::new(&endpoint, None).expect("valid"))
    }

    /// Waits until it has this many lines of calls, and knows of this many lost ones.
    async fn has(&self, expected: (u64, u64)) {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let found = self.0.lock().lines.iter().fold((0, 0), |(calls, lost), line| match line["lost"].as_u64() {
                Some(more) => (calls, lost + more),
                None => (calls + 1, lost),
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
async fn a_collector_that_is_away_costs_the_file_nothing_and_learns_what_it_missed() {
    let collector = Collector::default();
    let folder = tempfile::tempdir().expect("a folder");
    collector.0.lock().error = Some(Code::Unavailable);
    let path = folder.path().join("audit.log");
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
async fn what_a_collector_rejects_is_counted_and_fails_a_call_that_requires_its_line() {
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

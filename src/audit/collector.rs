//! Sends audit lines to an OpenTelemetry collector, by OTLP over gRPC. Each line is the body of one record.
//!
//! Lines are sent again as long as the protocol allows it ("Failures" and "Throttling" in the specification of OTLP). So
//! the collector may get a line twice, if its answer is lost.
//! OpenTelemetry's SDK drops records without saying which, so this file makes the call itself.

use std::error::Error as _;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::logs::v1::logs_service_client::LogsServiceClient;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs, SeverityNumber};
use opentelemetry_proto::tonic::resource::v1::Resource;
use percent_encoding::percent_decode_str;
use quorate_io::{ClientTls, GrpcEndpoint};
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

use crate::error::WriteError;
use crate::stored_line::LineHead;

/// Time limit for the collector to accept a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// How often in a row one line is sent that is refused as OUT_OF_RANGE. The protocol allows to repeat it, but some
/// collectors say so of a message that they will never take.
const MAX_OUT_OF_RANGE: u32 = 4;
/// OpenTelemetry's variables for headers, such as a token. The first that is set counts.
const HEADER_VARIABLES: [&str; 2] = ["OTEL_EXPORTER_OTLP_LOGS_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CollectorOptions {
    endpoint: Uri,
    ca: Option<PathBuf>,
}

impl CollectorOptions {
    /// The collector at `endpoint`. One of the CAs in the file `ca` must have signed its certificate; without
    /// the file, one of the system's.
    pub fn new(endpoint: &str, ca: Option<PathBuf>) -> Result<Self, &'static str> {
        // The message omits the value, because it may contain a password.
        const FORM: &str = "is not the address of a collector that speaks OTLP over gRPC; use http://HOST:PORT or \
                            https://HOST:PORT, without a path";
        let endpoint: Uri = endpoint.parse().map_err(|_| FORM)?;
        let has_host = endpoint.authority().is_some_and(|at| !at.host().is_empty() && !at.as_str().contains('@'));
        match endpoint.scheme_str() {
            Some("http") if ca.is_some() => Err("begins with http://, so its CAs have no use; use https://"),
            Some("http" | "https") if has_host && endpoint.path() == "/" => Ok(Self { endpoint, ca }),
            Some(_) | None => Err(FORM),
        }
    }
}

/// A collector. The connection is made when it is needed.
pub(crate) struct Collector {
    endpoint: GrpcEndpoint,
    client: Option<LogsServiceClient<Channel>>,
    metadata: MetadataMap,
    resource: Resource,
    /// How often the last line was refused as OUT_OF_RANGE.
    out_of_range: u32,
}

impl Collector {
    /// Prepares to send the lines of the process `instance`.
    pub(crate) fn open(options: &CollectorOptions, instance: &str) -> io::Result<Self> {
        let endpoint = Endpoint::from(options.endpoint.clone()).connect_timeout(SEND_TIMEOUT);
        let tls =
            (options.endpoint.scheme_str() == Some("https")).then(|| ClientTls::for_collector(options.ca.as_deref()));
        let endpoint = GrpcEndpoint { endpoint, tls: tls.transpose().map_err(io::Error::other)? };
        let set = HEADER_VARIABLES.into_iter().find_map(|name| Some((name, std::env::var(name).ok()?)));
        let (name, text) = set.unwrap_or_default();
        let invalid = || io::Error::other(format!("{name} is invalid; write it as NAME=VALUE,NAME=VALUE"));
        let metadata = MetadataMap::from_headers(headers(&text).ok_or_else(invalid)?);
        let attributes = vec![
            attribute("service.name", "quorate"),
            attribute("service.version", env!("CARGO_PKG_VERSION")),
            attribute("service.instance.id", instance),
        ];
        Ok(Self {
            endpoint,
            client: None,
            metadata,
            resource: Resource { attributes, ..Resource::default() },
            out_of_range: 0,
        })
    }

    /// Sends whole lines, and waits for the collector's answer.
    pub(crate) async fn send(&mut self, lines: &[u8]) -> Result<(), WriteError> {
        let log_records: Vec<LogRecord> = String::from_utf8_lossy(lines).lines().map(record).collect();
        let count = log_records.len() as u64;
        let scope = Some(InstrumentationScope { name: "quorate.audit".to_owned(), ..InstrumentationScope::default() });
        let scope_logs = vec![ScopeLogs { scope, log_records, ..ScopeLogs::default() }];
        let resource = Some(self.resource.clone());
        let resource_logs = vec![ResourceLogs { resource, scope_logs, ..ResourceLogs::default() }];
        let mut request = Request::new(ExportLogsServiceRequest { resource_logs });
        *request.metadata_mut() = self.metadata.clone();
        let client = self.client.get_or_insert_with(|| LogsServiceClient::new(self.endpoint.connect_lazy()));
        let answer = tokio::time::timeout(SEND_TIMEOUT, client.export(request)).await;
        let out_of_range = std::mem::take(&mut self.out_of_range);
        match answer {
            Ok(Ok(answer)) => match answer.into_inner().partial_success.filter(|it| it.rejected_log_records > 0) {
                None => Ok(()),
                Some(partial) => {
                    let lines = partial.rejected_log_records.unsigned_abs().min(count);
                    Err(WriteError::Rejected { lines, why: partial.error_message })
                }
            },
            Ok(Err(status)) => {
                self.out_of_range = if status.code() == Code::OutOfRange && count == 1 { out_of_range + 1 } else { 0 };
                let error = write_error(&status, count, self.out_of_range);
                self.out_of_range %= MAX_OUT_OF_RANGE;
                Err(error)
            }
            Err(_) => {
                // The connection may be dead without anybody having said so.
                self.client = None;
                Err(WriteError::Failed { why: format!("no answer within {SEND_TIMEOUT:?}"), pause: None })
            }
        }
    }
}

/// What the protocol makes of the error for a message of this many `lines`.
fn write_error(status: &Status, lines: u64, out_of_range: u32) -> WriteError {
    let why = status.source().map_or_else(|| status.message().to_owned(), with_causes);
    let why = format!("{:?}: {why}", status.code());
    let retry = status.get_details_retry_info();
    let pause = retry.as_ref().and_then(|retry| retry.retry_delay);
    match status.code() {
        // An error of this side has a source.
        _ if status.source().is_some() => WriteError::Failed { why, pause },
        Code::ResourceExhausted | Code::OutOfRange if retry.is_some() => WriteError::Failed { why, pause },
        Code::ResourceExhausted | Code::OutOfRange if lines > 1 => WriteError::TooLarge,
        Code::OutOfRange if out_of_range < MAX_OUT_OF_RANGE => WriteError::Failed { why, pause },
        Code::Cancelled | Code::DeadlineExceeded | Code::Aborted | Code::Unavailable | Code::DataLoss => {
            WriteError::Failed { why, pause }
        }
        _ => WriteError::Rejected { lines, why },
    }
}

fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut causes: Vec<String> =
        std::iter::successors(Some(error), |error| (*error).source()).map(ToString::to_string).collect();
    causes.dedup();
    causes.join(": ")
}

/// Reads `name=value,name=value`, with percent-encoded values.
fn headers(text: &str) -> Option<HeaderMap> {
    let header = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let mut value = HeaderValue::from_bytes(&percent_decode_str(value.trim()).collect::<Vec<u8>>()).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name.trim()).ok()?, value))
    };
    text.split(',').filter(|pair| !pair.trim().is_empty()).map(header).collect()
}

fn record(line: &str) -> LogRecord {
    let head = LineHead::parse(line).unwrap_or_default();
    let time = head.time().and_then(|time| u64::try_from(time.as_nanosecond()).ok()).unwrap_or(0);
    let severity = if head.is_gap() { SeverityNumber::Warn } else { SeverityNumber::Info };
    LogRecord {
        time_unix_nano: time,
        severity_number: severity.into(),
        body: Some(text_value(line)),
        attributes: vec![attribute("quorate.audit.kind", head.kind)],
        observed_time_unix_nano: time,
        ..LogRecord::default()
    }
}

fn text_value(text: &str) -> AnyValue {
    AnyValue { value: Some(any_value::Value::StringValue(text.to_owned())) }
}

fn attribute(key: &str, text: &str) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(text_value(text)), ..KeyValue::default() }
}

#[cfg(test)]
mod tests;

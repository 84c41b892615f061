//! The sections `[traces]`, `[log]` and `[metrics]` of a node's configuration: traces of requests for a collector, the
//! node's log, and the endpoint for monitoring.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::section::section;
use super::{ConfigError, OptionalListen, ValueError, invalid};
use crate::telemetry::TraceOptions;

/// A fraction, stored in millionths so that values can be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub struct Ratio(u32);

impl Ratio {
    const WHOLE: f64 = 1e6;
    const FORM: &str = "write a fraction from 0 to 1, for example 0.01";

    /// The fraction from 0.0 to 1.0.
    pub fn value(self) -> f64 {
        f64::from(self.0) / Self::WHOLE
    }
}

impl TryFrom<f64> for Ratio {
    type Error = ValueError;

    fn try_from(value: f64) -> Result<Self, ValueError> {
        if !(0.0..=1.0).contains(&value) {
            return Err(ValueError(Self::FORM.to_owned()));
        }
        // Between 0 and a million.
        Ok(Self((value * Self::WHOLE).round() as u32))
    }
}

impl From<Ratio> for f64 {
    fn from(ratio: Ratio) -> Self {
        ratio.value()
    }
}

impl FromStr for Ratio {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        text.parse::<f64>().map_err(|_| ValueError(Self::FORM.to_owned()))?.try_into()
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value().fmt(f)
    }
}

section! {
    /// Traces for an OpenTelemetry collector.
    #[derive(Debug)]
    TracesSection, TracesOverrides, "traces" {
        /// Collector that speaks OTLP over gRPC, as http://HOST:PORT or https://HOST:PORT; off: no traces [default: off]
        #[arg(value_name = "URL")]
        endpoint: String = TracesSection::OFF.to_owned(), "traces-endpoint", "QUORATE_TRACES_ENDPOINT";
        /// CA certificates to trust for the collector, in PEM; without them, those of the system
        #[arg(value_name = "FILE")]
        ca: PathBuf = PathBuf::new(), "traces-ca", "QUORATE_TRACES_CA";
        /// Fraction of the requests to trace, in addition to those that clients trace [default: 0.01]
        #[arg(value_name = "RATIO")]
        ratio: Ratio = Ratio(10_000), "traces-ratio", "QUORATE_TRACES_RATIO";
        /// Name of the cluster in traces [default: quorate]
        #[arg(value_name = "NAME")]
        service: String = "quorate".to_owned(), "traces-service", "QUORATE_TRACES_SERVICE";
    }
}

impl TracesSection {
    const OFF: &str = "off";

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let is_endpoint = ["http://", "https://"]
            .iter()
            .any(|scheme| self.endpoint.strip_prefix(scheme).is_some_and(|rest| !rest.is_empty()));
        if self.endpoint != Self::OFF && !is_endpoint {
            // The message omits the value, because it may contain a password.
            return Err(invalid(
                "traces.endpoint",
                "is not the address of a collector; use http://HOST:PORT, https://HOST:PORT, or off",
            ));
        }
        if self.service.is_empty() {
            return Err(invalid("traces.service", "is empty; give the cluster a name"));
        }
        Ok(())
    }

    /// The options for traces, if they are on. `instance` distinguishes the node from the others.
    pub fn options(&self, instance: &str) -> Option<TraceOptions> {
        (self.endpoint != Self::OFF).then(|| TraceOptions {
            endpoint: self.endpoint.clone(),
            ca: (!self.ca.as_os_str().is_empty()).then(|| self.ca.clone()),
            ratio: self.ratio.value(),
            service: self.service.clone(),
            instance: instance.to_owned(),
        })
    }
}

// `[log]`: the node's log on standard error.

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// openraft logs every heartbeat that a stopped node does not answer. The node itself logs the important facts.
const DEFAULT_FILTER: &str = "info,openraft=error";

section! {
    /// Level and format of the log.
    #[derive(Debug)]
    LogSection, LogOverrides, "log" {
        /// Log level, or `target=level` pairs separated by commas [default: info,openraft=error]
        #[arg(value_name = "FILTER")]
        filter: String = DEFAULT_FILTER.to_owned(), "log", "QUORATE_LOG";
        /// Format of log lines [default: text]
        #[arg(value_name = "FORMAT")]
        format: LogFormat = LogFormat::Text, "log-format", "QUORATE_LOG_FORMAT";
    }
}

impl LogSection {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        match tracing_subscriber::EnvFilter::try_new(&self.filter) {
            Ok(_) => Ok(()),
            Err(error) => {
                let problem =
                    format!("is {:?}, which is not a filter ({error}); try info or quorate=debug", self.filter);
                Err(invalid("log.filter", problem))
            }
        }
    }
}

// `[metrics]`: the endpoint for monitoring.

section! {
    /// Metrics, liveness and readiness, over plain HTTP without a key.
    #[derive(Debug)]
    MetricsSection, MetricsOverrides, "metrics" {
        /// Address for /metrics, /healthz and /readyz (port 0: any free port), or off [default: off]
        #[arg(value_name = "HOST:PORT")]
        listen: OptionalListen = OptionalListen::Off, "metrics-listen", "QUORATE_METRICS_LISTEN";
    }
}

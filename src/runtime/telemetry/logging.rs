//! Sets up logging to standard error, since standard output is for machine-readable results. A thread that logs or
//! panics never waits for the process that reads the log.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Write as _;
use std::panic::PanicHookInfo;

use jiff::Timestamp;
use serde_json::json;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

use super::log_output::LogOutput;
use super::log_queue::LineQueue;
use super::log_request::WithRequest;
use super::traces::Traces;
use crate::log_warn;

/// The lines of this process on their way to standard error.
static LINES: LineQueue = LineQueue::new();

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineFormat {
    Text,
    Json,
}

/// An error at the start of logging.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    #[error("the log filter {filter:?} is not valid: {problem}")]
    Filter { filter: String, problem: String },
    /// Logging has already been started in this process.
    #[error("logging was already started")]
    AlreadyStarted,
    /// The thread that writes the lines cannot be started.
    #[error("cannot start the thread that writes the log: {0}")]
    Thread(std::io::Error),
}

/// Writes the last lines when it is dropped.
struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        finish_log();
    }
}

/// Starts logging to standard error, and tracing to `traces`, if set. `filter` has the syntax of
/// `tracing_subscriber::EnvFilter`.
///
/// If this is called within a runtime, the end of the runtime waits for the last lines as [`finish_log`] does.
pub fn start_logging(filter: &str, format: LineFormat, traces: Option<&Traces>) -> Result<(), LoggingError> {
    let filter = read_filter(filter)?;
    let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
    let lines = tracing_subscriber::fmt::layer().with_writer(|| &LINES);
    let lines = match format {
        // Logs often go to files, which must have no colour codes.
        LineFormat::Text => lines
            .with_ansi(is_terminal)
            .map_event_format(|inner| WithRequest { inner: inner.with_ansi(is_terminal), format })
            .boxed(),
        LineFormat::Json => {
            lines.json().flatten_event(true).map_event_format(|inner| WithRequest { inner, format }).boxed()
        }
    };
    let registry = tracing_subscriber::registry().with(lines.with_filter(filter));
    registry.with(traces.map(Traces::layer)).try_init().map_err(|_| LoggingError::AlreadyStarted)?;
    let writer = std::thread::Builder::new().name("log".to_owned());
    let log = LogOutput { to: std::io::stderr(), has_colours: is_terminal };
    writer.spawn(move || LINES.write_to(log, report_gap)).map_err(LoggingError::Thread)?;
    std::panic::set_hook(Box::new(move |panic| log_panic(panic, format)));
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        let farewell = FlushOnDrop;
        // A runtime that ends drops its tasks.
        runtime.spawn(async move {
            let _farewell = farewell;
            std::future::pending::<()>().await;
        });
    }
    Ok(())
}

/// Reads a filter, in which spaces after commas mean nothing, and `warning`, `infos` or `err` the level that they are
/// called after. To the library, any word that is no level names a part of the program: it would log that part, which does
/// not exist, and nothing else.
fn read_filter(filter: &str) -> Result<EnvFilter, LoggingError> {
    let parts = filter.split(',').map(str::trim);
    let parts = parts.map(|part| meant_level(part).unwrap_or(part));
    EnvFilter::try_new(parts.collect::<Vec<_>>().join(","))
        .map_err(|error| LoggingError::Filter { filter: filter.to_owned(), problem: error.to_string() })
}

/// The level that a word means: it begins the word, or the word begins it.
fn meant_level(word: &str) -> Option<&'static str> {
    let word = word.to_ascii_lowercase();
    let is_meant = |level: &&str| word.starts_with(level) || (word.len() > 2 && level.starts_with(&word));
    let level = ["error", "warn", "info", "debug", "trace"].into_iter().find(is_meant);
    level.filter(|_| word.bytes().all(|byte| byte.is_ascii_alphabetic()))
}

/// Adds a panic to the log, whatever the filter. Not through `tracing`: the panic may have come from formatting a line,
/// with locks held that the next line needs.
fn log_panic(panic: &PanicHookInfo<'_>, format: LineFormat) {
    let thread = std::thread::current();
    let mut text = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &format!("\nstack backtrace:\n{backtrace}");
    }
    if format == LineFormat::Json {
        let time = Timestamp::now().to_string();
        text = json!({ "timestamp": time, "level": "ERROR", "message": text, "target": "panic" }).to_string();
    }
    text.push('\n');
    // The queue takes a line, or drops it.
    let _ = (&LINES).write_all(text.as_bytes());
}

fn report_gap(lines: u64) {
    log_warn!(lines, "lines of this log were dropped, because they were not read in time");
}

/// Waits until all lines so far are written; for a bounded time, since there may be no reader. Call this before the
/// process ends in any other way than with its runtime.
pub fn finish_log() {
    LINES.finish();
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn a_filter_of_warnings_lets_them_through() {
        for filter in ["warn", "warning", "WARNING", "openraft=error, warn"] {
            let read = read_filter(filter).expect("a filter");
            assert_eq!(read.max_level_hint(), Some(tracing::level_filters::LevelFilter::WARN), "{filter}");
        }
    }

    #[test]
    fn a_mistyped_level_is_the_one_that_was_meant() {
        use tracing::level_filters::LevelFilter;
        for (filter, level) in [
            ("infos", LevelFilter::INFO),
            ("openraft=error, Warnings", LevelFilter::WARN),
            ("err", LevelFilter::ERROR),
            ("DEBUG", LevelFilter::DEBUG),
            ("off", LevelFilter::OFF),
        ] {
            assert_eq!(read_filter(filter).expect("a filter").max_level_hint(), Some(level), "{filter}");
        }
        // Parts of the program.
        for (filter, directive) in [("openraft", "openraft=trace"), ("tonic=debug, infos", "tonic=debug")] {
            assert!(read_filter(filter).expect("a filter").to_string().contains(directive), "{filter}");
        }
    }

    /// Set in the process that logs. The other one does not read its log.
    const LOGS: &str = "QUORATE_TEST_LOGS";

    #[test]
    fn a_process_goes_on_and_ends_though_nobody_reads_its_log() {
        if std::env::var_os(LOGS).is_some() {
            start_logging("info", LineFormat::Text, None).expect("nothing else logs in this process");
            let panics = || std::thread::spawn(|| panic!("as it should")).join().expect_err("it panics");
            panics();
            // More than the pipe and the queue hold.
            let long = "x".repeat(1000);
            for number in 0..10_000 {
                tracing::info!(number, "{long}");
            }
            panics();
            finish_log();
            return;
        }
        let this = "telemetry::logging::tests::a_process_goes_on_and_ends_though_nobody_reads_its_log";
        let mut process = Command::new(std::env::current_exe().expect("it runs"));
        process.args([this, "--exact"]).env(LOGS, "").stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = process.spawn().expect("it runs already");
        let deadline = Instant::now() + Duration::from_secs(60);
        let ended = loop {
            match process.try_wait().expect("it is a child") {
                None if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(20)),
                ended => break ended,
            }
        };
        if ended.is_none() {
            process.kill().expect("it is a child");
        }
        assert!(ended.is_some_and(|status| status.success()), "{ended:?}");
        let mut log = String::new();
        process.stderr.take().expect("a pipe").read_to_string(&mut log).expect("text");
        assert!(log.contains("number=0\n") && log.contains("number=1\n"), "{log}");
        assert!(log.contains("' panicked at ") && log.contains(":\nas it should\n"), "{log}");
    }
}

//! `quorate connect run`: runs a connector, which derives relationships from the rows of a source (a database, Kafka
//! topics, a SCIM identity provider or a file), and shows its progress.

use std::collections::HashMap;
use std::io::{self, IsTerminal as _};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::max_silence::{MaxSilence, MaxSilenceArgs};
use quorate_cli_common::output::note;
use quorate_cli_common::shutdown::stop_without_parent;
use quorate_connect::error::ConnectorError;
use quorate_connect::events::ConnectorEvent;
use quorate_connect::metrics::{ConnectorMetrics, Metered};
use quorate_connect::source_lease::SourceClaim;
use quorate_connect::{json_lines, kafka, postgres, scim};
use quorate_core::model::StoreRef;
use quorate_validation::text_format::relationship_syntax::{NamingRules, parse_tuple};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::check::{await_cluster, for_store};
use super::max_silence;
use super::scim::ScimArgs;
use super::source_args::{Location, SourceArgs, failed, host_name, invalid_mapping, missing};
use crate::ConnectorClient;

const EXAMPLES: &str = "\
Examples:
  export QUORATE_MAX_SILENCE=15m
  quorate connect run crm.toml --source postgresql://quorate@db.internal/crm
  quorate connect run crm.toml --source kafka://quorate@broker.internal:9092/crm
  quorate connect run idp.toml       serves SCIM, if the mapping has [scim]
  quorate connect run hr.toml --source changes.jsonl
  quorate connect run hr.toml --source all.jsonl --full

The first run reads all rows, then every change. A later run continues where the last one stopped, on any machine. For high \
availability, run several connectors for the same source: one is active, and a standby takes over when the active one stops.

A connector that keeps following needs --max-silence, unless its source has a limit already. A run that ends by itself leaves \
the limit as it is.

The password comes from PGPASSWORD, KAFKA_PASSWORD or --password-file. Ctrl-C stops after the current rows are \
stored.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RunArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    max_silence: MaxSilenceArgs,
    /// Name of this connector; after a crash, one with the same name continues at once [default: a new one]
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    /// Time without a heartbeat after which another connector takes over
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_takeover)]
    takeover: Duration,
    /// Stop when the cluster has everything that is in the source now
    #[arg(long)]
    once: bool,
    /// Read all rows again, even if nothing seems to be missing
    #[arg(long)]
    reconcile: bool,
    /// Name of the replication slot [default: derived from the name of the source]
    #[arg(long, value_name = "NAME")]
    slot: Option<String>,
    /// Use this publication, which must have all mapped tables, instead of creating one
    #[arg(long, value_name = "NAME")]
    publication: Option<String>,
    /// Follow a database without comparing all its rows with the cluster
    #[arg(long)]
    no_comparison: bool,
    /// The input is complete: delete relationships of rows that it does not contain
    #[arg(long)]
    full: bool,
    /// Serve metrics for Prometheus at this address, under /metrics
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<SocketAddr>,
    #[command(flatten)]
    scim: ScimArgs,
    /// Stop when standard input ends, which means that the parent process has gone
    #[arg(long, hide = true)]
    exit_with_parent: bool,
}

/// Reads the name of a connector, as far as the cluster takes it.
fn parse_name(text: &str) -> Result<String, String> {
    if (1..=200).contains(&text.len()) { Ok(text.to_owned()) } else { Err("use 1 to 200 bytes".to_owned()) }
}

/// Reads a time that the cluster takes.
fn parse_takeover(text: &str) -> Result<Duration, String> {
    let time = parse_timeout(text)?;
    let is_taken = (Duration::from_secs(1)..=Duration::from_secs(600)).contains(&time);
    if is_taken { Ok(time) } else { Err("use 1s to 10m".to_owned()) }
}

pub(super) async fn run(connection: &ConnectionArgs, args: RunArgs) -> Result<Exit, Failure> {
    let (mapping, location) = args.source.read()?;
    let location = location.ok_or_else(missing)?;
    if args.full && matches!(&location, Location::Lines(file) if file == Path::new("-")) {
        discard_input().await;
        const MESSAGE: &str = "--full needs a file: on standard input, an export that breaks off looks complete, and its missing \
                               bans would be deleted";
        return Err(
            Failure::usage(MESSAGE).hint("write the export to a file; if that succeeds, name the file with --source")
        );
    }
    let metrics = Arc::new(ConnectorMetrics::new(mapping.source()));
    if let Some(at) = args.metrics {
        tokio::spawn(Arc::clone(&metrics).serve(listen_for_metrics(at).await?));
    }
    let cluster = Metered { cluster: ConnectorClient::open(connection)?, metrics: Arc::clone(&metrics) };
    let holder = args.name.clone().unwrap_or_else(|| format!("{}:{:08x}", host_name(), rand::random::<u32>()));
    let follows = !args.once && !(args.full && matches!(location, Location::Lines(_) | Location::Scim(_)));
    let max_silence_ms = args.max_silence.chosen().filter(|_| follows).map(MaxSilence::millis);
    let source = mapping.source().to_owned();
    let claim = SourceClaim { source, holder, lapses_after: args.takeover, take_over: false, max_silence_ms };
    let stop = CancellationToken::new();
    let listening = stop_when_asked(stop.clone())?;
    if args.exit_with_parent {
        stop_without_parent(stop.clone(), || ());
    }
    let has_arrays = matches!(location, Location::Postgres(_) | Location::Kafka(_));
    let reading = async {
        if follows && max_silence_ms.is_none() {
            max_silence::require_limit(&cluster, &claim.source).await?;
        }
        if has_arrays && mapping.has_context_columns() {
            await_cluster(connection).await?;
        }
        for_store(connection, mapping).await
    };
    let Some(read) = stop.run_until_cancelled(reading).await else { return Ok(Exit::Done) };
    let (mapping, schema) = read?;
    let screen = ProgressDisplay::new(connection);
    let on_event = |news: ConnectorEvent| {
        metrics.observe(&news);
        screen.show(&news);
    };
    let ended = match location {
        Location::Postgres(address) => {
            let RunArgs { slot, publication, reconcile, once, no_comparison, .. } = args;
            let job = postgres::PostgresConnector {
                address,
                mapping,
                claim,
                slot,
                publication,
                reconcile,
                once,
                confirmed: false,
                compares: !no_comparison,
            };
            job.follow(&cluster, &on_event, &stop).await
        }
        Location::Kafka(address) => {
            let RunArgs { reconcile, once, full: is_full, no_comparison, .. } = args;
            let compares = !no_comparison;
            let job = kafka::KafkaConnector { address, mapping, claim, reconcile, once, is_full, compares };
            job.follow(&cluster, &on_event, &stop).await
        }
        Location::Scim(_) if args.once || args.full => {
            Err(ConnectorError::Setup("an identity provider calls at any time: leave out --once and --full".to_owned()))
        }
        Location::Scim(settings) => {
            let file = &args.source.mapping;
            let tables = scim::ScimTables::bind(&mapping).map_err(|problems| invalid_mapping(file, &problems))?;
            if let Some(problem) = schema.as_ref().and_then(|schema| mapping.validate_suspend(schema)) {
                return Err(invalid_mapping(file, &[problem]));
            }
            let endpoint = args.scim.endpoint(file, &settings)?;
            let job = scim::ScimConnector { mapping, tables, claim, endpoint, reconcile: args.reconcile };
            job.follow(Arc::new(cluster), &on_event, &stop).await
        }
        Location::Lines(file) => {
            // Only by SpiceDB's rules is `double:1.5` no id, and so a value.
            let parse: json_lines::Parse = if schema.is_some_and(|schema| schema.outline.uses_attributes) {
                |text| NamingRules::Spicedb.tuple(text).map_err(|error| error.to_string())
            } else {
                |text| parse_tuple(text).map_err(|error| error.to_string())
            };
            let job = json_lines::JsonLinesConnector { file, mapping, claim, parse, is_full: args.full, follows };
            job.follow(&cluster, &on_event, &stop).await
        }
    };
    listening.abort();
    screen.clear();
    ended.map(|()| Exit::Done).map_err(|trouble| failed(&trouble))
}

/// Reads standard input to its end, if that comes soon. The program that writes there then finishes, instead of hiding a refusal
/// behind its own error about a broken pipe.
async fn discard_input() {
    const PATIENCE: Duration = Duration::from_secs(2);
    if io::stdin().is_terminal() {
        return;
    }
    // Not a task of the runtime, whose shutdown would wait for the read.
    let (done, ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || done.send(io::copy(&mut io::stdin(), &mut io::sink()).is_ok()));
    let _ = tokio::time::timeout(PATIENCE, ended).await;
}

/// Opens the port for metrics.
pub(super) async fn listen_for_metrics(at: SocketAddr) -> Result<TcpListener, Failure> {
    let listener = TcpListener::bind(at).await;
    let listener = listener.map_err(|error| Failure::usage(format!("cannot serve metrics at {at}: {error}")))?;
    // Port 0 means any free port, so print the actual one.
    note(format_args!("metrics at {}", listener.local_addr().unwrap_or(at)));
    Ok(listener)
}

/// Cancels `stop` at the first signal, and ends the process at the second, which comes from someone who does not want
/// to wait.
pub(super) fn stop_when_asked(stop: CancellationToken) -> Result<tokio::task::JoinHandle<()>, Failure> {
    let mut interrupt = Interrupt::listen()?;
    Ok(tokio::spawn(async move {
        interrupt.asked().await;
        stop.cancel();
        interrupt.asked_again().await;
        std::process::exit(interrupt.exit().code().into());
    }))
}

/// Shows the progress: on a terminal in one line that changes, otherwise in occasional lines.
pub(super) struct ProgressDisplay {
    bar: Option<ProgressBar>,
    last: Mutex<ProgressState>,
    /// The store that suggested commands name.
    store: Option<StoreRef>,
}

#[derive(Default)]
struct ProgressState {
    logged_at: HashMap<String, Instant>,
    at: Option<Instant>,
    rows: usize,
    /// Progress since the last line about it.
    unreported: Option<String>,
}

/// The time after which the same message is shown again.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// The time between two progress lines in a log.
const LOG_EVERY: Duration = Duration::from_secs(60);

impl ProgressDisplay {
    pub(super) fn new(connection: &ConnectionArgs) -> Self {
        let style = ProgressStyle::with_template("{spinner}  {wide_msg}").expect("the template is a constant");
        let bar = io::stderr().is_terminal().then(|| ProgressBar::new_spinner().with_style(style));
        Self { bar, last: Mutex::default(), store: connection.store().cloned() }
    }

    pub(super) fn show(&self, news: &ConnectorEvent) {
        let mut last = self.last.lock();
        let (text, is_progress) = match news {
            ConnectorEvent::Stored { position, rows, behind } => {
                last.rows += rows;
                let all = ConnectorEvent::Stored { position: position.clone(), rows: last.rows, behind: *behind };
                (all.to_string(), true)
            }
            ConnectorEvent::Read { .. } | ConnectorEvent::Staged { .. } | ConnectorEvent::Publishing { .. } => {
                (news.to_string(), true)
            }
            ConnectorEvent::Note(_)
            | ConnectorEvent::Reading { .. }
            | ConnectorEvent::Following { .. }
            | ConnectorEvent::Asks { .. }
            | ConnectorEvent::Unapplied { .. }
            | ConnectorEvent::Incomplete { .. }
            | ConnectorEvent::Trouble(_) => (news.in_store(self.store.as_ref()).to_string(), false),
        };
        if is_progress {
            if let Some(bar) = &self.bar {
                bar.set_message(quorate_core::text_encoding::printable(&text).into_owned());
                bar.tick();
                return;
            }
            if last.at.is_some_and(|at| at.elapsed() < LOG_EVERY) {
                last.unreported = Some(text);
                return;
            }
            last.at = Some(Instant::now());
            last.unreported = None;
        }
        // Repeated messages, such as those of retries, are shown only occasionally.
        last.logged_at.retain(|_, at| at.elapsed() < REPEAT_AFTER);
        if last.logged_at.contains_key(&text) {
            return;
        }
        last.logged_at.insert(text.clone(), Instant::now());
        match &self.bar {
            Some(bar) => bar.suspend(|| note(&text)),
            None => note(&text),
        }
    }

    /// Ends the display. A log also gets the last progress.
    pub(super) fn clear(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
        if let Some(text) = self.last.lock().unreported.take() {
            note(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_refuse_names_and_takeover_times_outside_the_clusters_limits() {
        assert_eq!(parse_takeover("10m"), Ok(Duration::from_secs(600)));
        for bad in ["500ms", "11m", "soon"] {
            assert!(parse_takeover(bad).is_err(), "{bad}");
        }
        assert!(parse_name("first").is_ok() && parse_name("").is_err() && parse_name(&"x".repeat(201)).is_err());
    }
}

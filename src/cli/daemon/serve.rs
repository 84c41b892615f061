//! `quorate serve`: runs one node, until a signal asks it to stop.

use std::path::PathBuf;

use quorate::node;
use quorate::node::Shutdown;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::file_permissions;
use quorate_cli_common::output::print_line;
use quorate_cli_common::shutdown::{end_after_grace, stop_on_signals, stop_without_parent};
use quorate_raft::DiskFault;
use quorate_runtime::config::{ConfigError, LogFormat, NodeOverrides};
use quorate_runtime::telemetry;
use quorate_runtime::telemetry::finish_log;

const EXAMPLES: &str = "\
Examples:
  quorate serve --config /etc/quorate.toml
  quorate serve --data-dir ./n1 --key secret --client-listen 127.0.0.1:7001 --peer-listen 127.0.0.1:7101
  quorate serve --config /etc/quorate.toml --print-config   shows the effective settings

Flags take precedence over variables, variables over the file, and the file over defaults.
The node prints `ready client=ADDR peer=ADDR [gateway=ADDR] state=waiting|member` when it accepts requests.
A new node waits until `quorate cluster init` or `quorate cluster join` makes it a member.";

/// The arguments of `quorate serve`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct ServeArgs {
    /// Configuration file (TOML)
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print the effective configuration, without keys, and exit
    #[arg(long)]
    print_config: bool,
    /// Stop when standard input ends, which means that the parent process has gone
    #[arg(long, hide = true)]
    exit_with_parent: bool,
    #[command(flatten)]
    node: NodeOverrides,
}

/// Omits the keys, so that they never reach a log.
impl std::fmt::Debug for ServeArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServeArgs").field("config", &self.config).finish_non_exhaustive()
    }
}

pub(super) async fn run(args: ServeArgs) -> Result<Exit, Failure> {
    let usage = |error: ConfigError| Failure::usage(error.to_string());
    let file = args.config.as_deref().map(NodeOverrides::from_file).transpose().map_err(usage)?.unwrap_or_default();
    let overrides = args.node.over(file);
    if args.print_config {
        // Print the configuration before validating it: whoever has to correct it needs to see it.
        print_line(quorate_io::without_secrets(overrides.clone().with_defaults().to_toml().trim_end()))?;
        overrides.resolve().map_err(usage)?;
        return Ok(Exit::Done);
    }
    let config = overrides.resolve().map_err(usage)?;
    let format = match config.log.format {
        LogFormat::Text => telemetry::LineFormat::Text,
        LogFormat::Json => telemetry::LineFormat::Json,
    };
    let traces = config.traces.options(&config.client.advertise);
    let traces = traces.as_ref().map(telemetry::Traces::start).transpose();
    let traces = traces.map_err(|error| Failure::usage(error.to_string()))?;
    let started = telemetry::start_logging(&config.log.filter, format, traces.as_ref());
    started.map_err(|error| Failure::new(error.to_string()))?;

    let shutdown = Shutdown::default();
    stop_on_signals(&shutdown.of_node, finish_log)?;
    if args.exit_with_parent {
        // The other nodes have the same parent.
        stop_without_parent(shutdown.of_all.clone(), finish_log);
    }
    let data_dir = config.data_dir.clone();
    let served = node::serve(config, shutdown).await;
    if let Some(traces) = traces {
        traces.stop().await;
    }
    served.map(|()| Exit::Done).map_err(|error| {
        // The message about the failure comes after the log, and may wait for ever for somebody who reads it.
        telemetry::finish_log();
        std::thread::spawn(|| end_after_grace(finish_log));
        let failure = Failure::new(error.to_string());
        let advice = error.disk_fault().and_then(|fault| match fault {
            DiskFault::Denied => file_permissions::advice(&data_dir).or_else(|| {
                let is_of_audit = matches!(error, node::ServeError::Audit(_) | node::ServeError::Trail(_));
                (!is_of_audit)
                    .then(|| "check the owner of that path; --data-dir chooses another data directory".to_owned())
            }),
            DiskFault::Damaged => Some(damage_advice(&data_dir)),
        });
        match advice {
            Some(advice) => failure.hint(advice),
            None => failure,
        }
    })
}

fn damage_advice(data_dir: &std::path::Path) -> String {
    format!(
        "do not repair or restore files in {}: replace this node, as \"A disk is corrupt\" in docs/runbook.md describes",
        data_dir.display()
    )
}

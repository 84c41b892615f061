//! `quorate bench`: puts a load on a cluster, or on anything else that speaks `authzed.api.v1`; measures latency and
//! cost, and verifies the answers.
//!
//! Read the modules in this order: `dataset` (the data, and the right answers) → `workload`, `operation_sequence` (the
//! requests) → `operation` (one request) → `arrival_schedule`, `load_generator` (when they are sent) → `measurements` →
//! `report`, `plot`. `ab_comparison` alternates between two variants of a load. `new_enemy` measures nothing: it
//! searches for stale allows (checks that still allow after a revocation).

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod ab_comparison;
mod arrival_schedule;
mod connection;
mod dataset;
mod dataset_import;
mod enforcement_points;
mod etcd;
mod load_generator;
mod measurements;
mod messages;
mod new_enemy;
mod new_enemy_calls;
mod openfga;
mod operation;
mod operation_sequence;
mod plot;
mod prepared_workload;
mod report;
mod run;
mod shadow_overhead;
mod target;
mod workload;

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use quorate_cli_common::command::{CommandFuture, Run};
use quorate_cli_common::connection::{ConnectionArgs, parse_endpoint};
use quorate_cli_common::duration::parse_timeout;
use run::run;
use workload::{Workload, WorkloadArgs};

const EXAMPLES: &str = "\
Examples:
  quorate bench --workload flat --tuples 100000 --endpoint 10.0.0.1:50051,10.0.0.2:50051
  quorate bench --workload nested-groups --depth 16 --consistency full --clients 1,8,64
  quorate bench --workload mix --rate 100,1000,10000 --plot mix.html
  quorate bench --workload flat --pid 4711 --json > flat.json    also measures that process
  quorate bench --workload flat --shadow                         also measures with a shadow of all checks
  quorate bench --workload write --points 100 --clients 1        with 100 enforcement points
  quorate bench --workload flat --openfga --pid 4711             also measures the same over openfga.v1
  quorate bench --workload flat --openfga-only --endpoint 127.0.0.1:8081
  quorate bench --workload write --etcd --endpoint 127.0.0.1:2379
  quorate bench --workload new-enemy --seconds 600 --endpoint 10.0.0.1:50051,10.0.0.2:50051

A benchmark needs a cluster to itself: it loads its own schema and relationships, or uses those of an earlier run. The \
same --tuples and --seed always produce the same data. Every answer is verified: the first wrong one ends the run with \
exit code 1.
With --clients, each client sends its next request when it has the answer to the last one. With --rate, operations start \
on schedule even if earlier ones are still running, and latencies count from the scheduled time.
The workload new-enemy can share a cluster: it creates the store quorate-new-enemy, or that of --store, and deletes it at the \
end. It exits with 1 if a check allows what was revoked. The key needs the scopes admin, schema, write and read.";

/// A load on a cluster, and its result.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct BenchArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Kind of requests
    #[arg(long, value_enum, value_name = "NAME")]
    workload: Workload,
    #[command(flatten)]
    what: WorkloadArgs,
    /// Consistency of reads; fresh and exact use the zookie of the loaded data, or --zookie
    #[arg(long, value_enum, value_name = "MODE", default_value = "minimize")]
    consistency: ReadConsistency,
    /// Zookie for fresh and exact [default: that of the loaded data]
    #[arg(long, value_name = "ZOOKIE")]
    zookie: Option<String>,
    /// Number of relationships to load
    #[arg(long, value_name = "COUNT", default_value_t = 100_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(dataset::MIN_RELATIONSHIPS..=100_000_000))]
    tuples: u64,
    /// Seed of the data and of the order of requests
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
    /// Load nothing; use the data that an earlier run loaded
    #[arg(long)]
    no_load: bool,
    /// Number of clients, each with one open request; separate several numbers with commas, to measure one after the other
    /// [default: 64; with --rate, at most 512; for new-enemy, 1]
    #[arg(long, value_name = "COUNT", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=10_000))]
    clients: Vec<u16>,
    /// Operations per second, started on schedule; separate several rates with commas, to measure one after the other
    #[arg(long, value_name = "RATE", value_delimiter = ',')]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Vec<u32>,
    /// Start with 100 operations per second, and double the rate until the cluster is overloaded
    #[arg(long, conflicts_with = "rate")]
    sweep: bool,
    /// Number of connections, spread over the endpoints
    #[arg(long, value_name = "COUNT", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=1024))]
    connections: u16,
    /// Threads of the load generator [default: one for every two CPUs]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: Option<u16>,
    /// Warm-up, which is not measured
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "2s")]
    warm_up: Duration,
    /// Seconds to measure each number of clients or rate
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Process id of a server on this machine, to measure its CPU time and memory; can be repeated
    #[arg(long, value_name = "PID")]
    pid: Vec<u32>,
    /// Write an HTML page that plots latency against load
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Measure each load in turn without and with a schema shadow of all checks
    #[arg(long, conflicts_with = "etcd")]
    shadow: bool,
    /// Simulate this many enforcement points, for which every write waits
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["etcd", "shadow"], value_parser = clap::value_parser!(u16).range(1..))]
    points: Option<u16>,
    /// Measure each level over authzed.api.v1 and over openfga.v1 in turns, and compare the CPU time of the --pid; openfga.v1
    /// needs a store of its own, which is created
    #[arg(long, conflicts_with_all = ["etcd", "shadow", "points"], requires = "pid")]
    openfga: bool,
    /// Check over openfga.v1 only: the endpoint is an OpenFGA server with the data, copied by `quorate migrate to-openfga`
    /// from a cluster where --openfga loaded it
    #[arg(long, conflicts_with_all = ["etcd", "shadow", "points", "openfga"])]
    openfga_only: bool,
    /// The endpoint is an etcd server: `write` puts keys, `flat` gets them, `mix` does both
    #[arg(long)]
    etcd: bool,
    /// For new-enemy: edges to check too, which follow the scratch store; separate several with commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = parse_endpoint)]
    edge: Vec<String>,
}

impl BenchArgs {
    /// What an interrupted run leaves behind; `None` for the workload that cleans up itself.
    pub fn interruption_hint(&self) -> Option<&'static str> {
        let hint = "the loaded data stays in the cluster, and the next run with the same data uses it";
        (self.workload != Workload::NewEnemy).then_some(hint)
    }
}

/// The consistency of reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ReadConsistency {
    /// Names no consistency, so the server's default applies
    Default,
    /// The node's own state
    Minimize,
    /// At the zookie or later
    Fresh,
    /// Includes every write acknowledged before
    Full,
    /// At exactly the zookie
    Exact,
}

impl Run for BenchArgs {
    fn run(self) -> CommandFuture {
        Box::pin(run(self))
    }
}

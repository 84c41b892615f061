//! `quorate dev`: a whole cluster on this machine, to try things out. Each node is a separate process.
//!
//! It has no special access: it starts the nodes with `quorate serve`, and forms and uses the cluster through the
//! public protocols. A cluster from an earlier start continues.

mod formation;
mod layout;
mod process;
mod quickstart;

use std::path::PathBuf;
use std::process::ExitStatus;

use layout::{Directory, OptionalServices};
use process::{NodeExit, NodeProcess};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{counted, note, print_line};
use quorate_runtime::config::{OpenfgaOverrides, parse_key};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

const EXAMPLES: &str = "\
Examples:
  quorate dev
  quorate dev --nodes 5 --dir /tmp/five --base-port 7000
  quorate dev --no-example --gateway
  quorate dev --console
  quorate dev --fresh --no-example      start over, empty, to use your own schema

Node N serves clients at base port + N - 1. From there, the port for other nodes is 100 higher, that for JSON over HTTP \
50 higher, and that of the web console 70 higher. Ctrl-C stops all nodes; the data is kept for the next start.

For application tests, `quorate serve-testing` gives each test its own empty store, in one process.";

/// Few enough for a laptop, and for the 100 ports between the first client port and the first peer port.
const MAX_NODES: i64 = 9;
/// The smallest cluster that continues if one node is killed.
const FEWEST_TO_SPARE_ONE: usize = 3;

/// The arguments of `quorate dev`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct DevArgs {
    /// Number of nodes [default: 3, or as many as the directory holds]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=MAX_NODES))]
    nodes: Option<u16>,
    /// Directory for the data and the logs of all nodes
    #[arg(long, value_name = "DIR", default_value = "./quorate-data")]
    dir: PathBuf,
    /// Port of the first node's public API [default: 50051, or that of the cluster in the directory]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=65_400))]
    base_port: Option<u16>,
    /// Also serve the API as JSON over HTTP
    #[arg(long)]
    gateway: bool,
    /// Also serve the web console
    #[arg(long)]
    console: bool,
    /// Start over: first remove the data of earlier starts from the directory
    #[arg(long)]
    fresh: bool,
    /// Do not load the example schema and relationships
    #[arg(long)]
    no_example: bool,
    /// API key that clients must present; history and the audit log call it `dev`
    #[arg(long, value_name = "KEY", default_value = "quorate-dev", value_parser = parse_key)]
    key: String,
    #[command(flatten)]
    openfga: OpenfgaOverrides,
}

pub(super) async fn run(args: DevArgs) -> Result<Exit, Failure> {
    let mut stop = StopSignals::watch()?;
    let openfga = args.openfga.clone().validated().map_err(|error| Failure::usage(error.to_string()))?;
    let fronts = OptionalServices { json_gateway: args.gateway, console: args.console };
    let directory = Directory::open(&args.dir, args.nodes, args.base_port, args.fresh)?.with_fronts(fronts);
    layout::check_free(directory.node_layouts())?;
    if args.fresh && directory.clear()? {
        print_line(format_args!("Removed the data of an earlier start from {}", directory.path().display()))?;
    }
    directory.record()?;

    let mut nodes = Nodes::start(&directory, &args.key, &openfga.to_flags())?;
    let outcome = tokio::select! {
        ready = make_ready(&directory, &args, &mut nodes) => ready.map(|()| StartupResult::Ready),
        () = stop.recv() => Ok(StartupResult::Interrupted),
    };
    let outcome = match outcome {
        Ok(StartupResult::Ready) => nodes.watch(&mut stop).await,
        Ok(StartupResult::Interrupted) => Ok(()),
        Err(failure) => Err(failure),
    };
    nodes.stop().await?;
    outcome.map(|()| Exit::Done)
}

/// How starting up ended.
enum StartupResult {
    Ready,
    Interrupted,
}

async fn make_ready(directory: &Directory, args: &DevArgs, nodes: &mut Nodes) -> Result<(), Failure> {
    let layout = directory.layout();
    let nodes_here = counted(layout.nodes.into(), "node", "nodes");
    print_line(format_args!("Starting {nodes_here}, with all data in {}", directory.path().display()))?;
    nodes.wait_until_they_listen().await?;
    let node_layouts: Vec<_> = directory.node_layouts().collect();
    let work = async {
        let leader = formation::form(&node_layouts, &args.key, directory.path()).await?;
        Ok::<_, Failure>((
            leader,
            quickstart::walk(&node_layouts, &args.key, args.no_example, &directory.loading()).await?,
        ))
    };
    let (leader, example) = tokio::select! {
        done = work => done?,
        exited = nodes.exits.recv() => return Err(nodes.explain_early_exit(exited)),
    };
    let leader = nodes.running.iter().find(|node| node.node_layout().number == leader);
    let victim = leader.filter(|_| node_layouts.len() >= FEWEST_TO_SPARE_ONE).and_then(NodeProcess::victim);
    quickstart::print_next_steps(&node_layouts, &args.key, example, victim)?;
    print_line("cluster ready")
}

/// The signals that ask the program to stop: Ctrl-C, or SIGTERM.
pub(super) struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl StopSignals {
    pub(super) fn watch() -> Result<Self, Failure> {
        let watch = |kind| signal(kind).map_err(|error| Failure::new(format!("cannot watch for signals: {error}")));
        Ok(Self { interrupt: watch(SignalKind::interrupt())?, terminate: watch(SignalKind::terminate())? })
    }

    pub(super) async fn recv(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// The node processes. Dropping this kills them; [`Nodes::stop`] stops them cleanly.
struct Nodes {
    running: Vec<NodeProcess>,
    exits: mpsc::Receiver<NodeExit>,
}

impl Nodes {
    fn start(directory: &Directory, key: &str, flags: &[String]) -> Result<Self, Failure> {
        let (sender, exits) = mpsc::channel(directory.layout().nodes.into());
        let key_file = directory.write_key_file(key)?;
        let mut running = Vec::new();
        for node_layout in directory.node_layouts() {
            running.push(NodeProcess::start(node_layout, &key_file, flags, sender.clone())?);
        }
        Ok(Self { running, exits })
    }

    async fn wait_until_they_listen(&mut self) -> Result<(), Failure> {
        for at in 0..self.running.len() {
            let exited = tokio::select! {
                listening = self.running[at].wait_until_it_listens() => match listening {
                    Ok(()) => continue,
                    Err(failure) => return Err(failure),
                },
                exited = self.exits.recv() => exited,
            };
            return Err(self.explain_early_exit(exited));
        }
        Ok(())
    }

    /// The failure if a node ended before the cluster was ready. The other nodes are then stopped.
    fn explain_early_exit(&self, exited: Option<NodeExit>) -> Failure {
        match exited {
            Some(exited) => {
                const HINT: &str = "the other nodes are stopped; correct this and start again, or add --fresh if the data is \
                                    not needed";
                Failure::new(self.describe(&exited)).hint(HINT)
            }
            None => Failure::new("all nodes ended"),
        }
    }

    fn describe(&self, exited: &NodeExit) -> String {
        let node_layout =
            self.running.iter().map(NodeProcess::node_layout).find(|node_layout| node_layout.number == exited.number);
        let (log, tail) = match node_layout {
            Some(node_layout) => (node_layout.log.display().to_string(), process::tail(&node_layout.log)),
            None => (String::new(), String::new()),
        };
        note(format_args!("--- the last lines of {log}:\n{tail}---"));
        format!(
            "node {} stopped unexpectedly ({}); its log is {log}",
            exited.number,
            describe_exit(exited.status.as_ref())
        )
    }

    /// Waits for a request to stop. Reports a node that ends; the others continue, as in any cluster.
    async fn watch(&mut self, stop: &mut StopSignals) -> Result<(), Failure> {
        let mut left = self.running.len();
        while left > 0 {
            let exited = tokio::select! {
                () = stop.recv() => return Ok(()),
                exited = self.exits.recv() => exited,
            };
            let Some(exited) = exited else { break };
            left -= 1;
            note(self.describe(&exited));
            if left > 0 {
                note("the other nodes continue; to restart it with its data, press Ctrl-C and run `quorate dev` again");
            }
        }
        Err(Failure::new("all nodes stopped unexpectedly"))
    }

    async fn stop(self) -> Result<(), Failure> {
        print_line("Stopping all nodes")?;
        let stops = self.running.into_iter().map(NodeProcess::stop);
        let clean = futures::future::join_all(stops).await.into_iter().all(|clean| clean);
        print_line(if clean {
            "All nodes have stopped; the data is kept"
        } else {
            "All nodes have stopped, some only when killed; the data is kept"
        })
    }
}

fn describe_exit(status: Option<&ExitStatus>) -> String {
    status.map_or_else(|| "exit status unknown".to_owned(), ToString::to_string)
}

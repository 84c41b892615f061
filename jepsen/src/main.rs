//! The `quorate-jepsen` command line: `run` makes a chaos run, `check` checks a recorded run again, and `mutants` tests
//! that the harness catches deliberate bugs.
//!
//! Exit codes: 0 valid, 1 invalid, 2 unknown, 3 there was no run to check. Of `mutants`: 0 if every bug was caught, else 1.

mod mutants;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use quorate_jepsen::check::{Record, RunResult, Thresholds, Validity, Verdict, mutants_of, verify};
use quorate_jepsen::cluster::{Capabilities, Regions, enter_own_network, sweep, system};
use quorate_jepsen::history::FaultKind;
use quorate_jepsen::nemesis::{least, least_faults, schedule, spaced};
use quorate_jepsen::report;
use quorate_jepsen::runner::{CEILING_MS, Options, RunError, SourceKind, run};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use self::mutants::Mutants;

/// There was no run to check.
const NO_RUN: u8 = 3;

#[derive(Parser)]
#[command(about, version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Form a cluster, put it under load and faults, check what it answered. Of an option that is given twice the last one
    /// counts.
    #[command(args_override_self = true)]
    Run(Run),
    /// Run against each of the bugs that can be built into the binary; each must be caught by the property it breaks.
    Mutants(Mutants),
    /// Check once more what a run recorded in DIR.
    Check {
        /// The folder of the run.
        dir: PathBuf,
        /// Tell so many lies in the record as well, one at a time, each of which must be found.
        #[arg(long, default_value_t = 0)]
        lies: usize,
        /// What must have been seen; unless given, what was demanded when it ran.
        #[arg(long)]
        expect: Option<Expect>,
    },
}

#[derive(Args)]
struct Run {
    /// The binary under test.
    #[arg(long)]
    binary: PathBuf,
    /// An earlier program, of version 1.7.0 or later. Every other node begins with it, and each restart by a fault changes a
    /// node's program.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "mutant")]
    earlier: Option<PathBuf>,
    /// Name of the test.
    #[arg(long, default_value = "chaos")]
    name: String,
    /// Where reports go.
    #[arg(long, default_value = "store")]
    store: PathBuf,
    /// How many nodes vote.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=7))]
    voters: u8,
    /// How many learners there are beside them: a region that only reads.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=2))]
    learners: u8,
    /// How many edges decide beside the cluster. Every third one follows the one before it, all others the nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(0..=9))]
    edges: u8,
    /// How many connectors compete for a source whose rows change all the time; with 0 there is none.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(0..=9))]
    connectors: u8,
    /// The kind of that source.
    #[arg(long, default_value = "file")]
    source: SourceKind,
    /// How long clients and faults are at work, at least.
    #[arg(long, default_value_t = 170)]
    seconds: u64,
    /// From which the schedule follows; at random, unless given.
    #[arg(long)]
    seed: Option<u64>,
    /// How many times the usual number of clients.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=40))]
    clients: u8,
    /// How many further clients grant, revoke and then store content. Half of their requests are writes, of the others a fifth.
    #[arg(long, default_value_t = 0)]
    writers: u8,
    /// Milliseconds that a client waits between two requests.
    #[arg(long, default_value_t = 5)]
    pace_ms: u64,
    /// Which faults, with commas; `none` for none, unless given, all that this machine allows, and in a quick run
    /// only the quick ones.
    #[arg(long, value_delimiter = ',')]
    faults: Option<Vec<String>>,
    /// Seconds between two faults of a track, at least. With any, faults of single kinds are not demanded.
    #[arg(long, default_value_t = 0)]
    apart: u64,
    /// How far each region is from the first, one way, in milliseconds, with commas; between two others it is the difference.
    /// Nodes are dealt out in turn. Needs root.
    #[arg(long, value_delimiter = ',', value_name = "MS", value_parser = clap::value_parser!(u64).range(0..=1_000))]
    regions: Vec<u64>,
    /// KiB that pass from one region to a node in another each second; as many as there are, unless given.
    #[arg(long, value_name = "KIB", requires = "regions", value_parser = clap::value_parser!(u64).range(1..))]
    narrow: Option<u64>,
    /// The regions, counted from 1 and with commas, whose nodes hold read leases. Faults switch that off and on.
    #[arg(long, value_delimiter = ',', value_name = "REGION", requires = "regions", conflicts_with = "earlier")]
    local_reads: Vec<usize>,
    /// Seconds in which nobody asks anything, before the load and after it; then every node must serve.
    #[arg(long, default_value_t = 0)]
    idle: u64,
    /// The bug that the binary is asked to have; it must be built with such bugs.
    #[arg(long)]
    mutant: Option<String>,
    /// What must be seen for a run to be valid: nothing, or as much as a quick run, one of a release, a soak, or one with
    /// writes that wait for distant regions must have.
    #[arg(long, default_value = "none")]
    expect: Expect,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Expect {
    None,
    Quick,
    Release,
    Soak,
    Distant,
}

fn main() -> ExitCode {
    let command = Cli::parse().command;
    // Before the runtime starts its threads, which would stay in the machine's network.
    if !matches!(command, Command::Check { .. })
        && let Err(error) = enter_own_network()
    {
        return no_run(&format!("there was no run: no network namespace can be made: {error}"));
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return no_run(&error.to_string()),
    };
    match command {
        Command::Run(arguments) => runtime.block_on(start(arguments)),
        Command::Mutants(arguments) => runtime.block_on(hunt(arguments)),
        Command::Check { dir, lies, expect } => again(&dir, lies, expect),
    }
}

fn no_run(why: &str) -> ExitCode {
    eprintln!("{why}");
    ExitCode::from(NO_RUN)
}

fn again(folder: &Path, lies: usize, expect: Option<Expect>) -> ExitCode {
    let mut record = match Record::read(folder) {
        Ok(record) => record,
        Err(error) => return no_run(&error.to_string()),
    };
    if let Some(expect) = expect {
        let settings = &mut record.settings;
        let faults: Vec<FaultKind> = settings.thresholds.by_kind.keys().copied().collect();
        if faults.is_empty() {
            return no_run(
                "which kinds of faults this run was to have is not recorded, so nothing else can be expected of it",
            );
        }
        let extent = Extent {
            seconds: settings.seconds,
            voters: settings.voters,
            learners: settings.learners,
            apart: 0,
            is_far: !settings.regions.is_empty(),
            has_local_reads: !settings.local_reads.regions.is_empty(),
            has_edges: !record.edges.is_empty(),
            has_source: !record.rows.is_empty(),
        };
        // These kinds were possible where it ran.
        settings.thresholds = thresholds(expect, &extent, &Capabilities::firm(), &faults);
    }
    if lies > 0 { tell_lies(&record, lies) } else { conclude(folder, &record) }
}

/// Checks that the checkers find lies in this very record, which must be clean.
fn tell_lies(record: &Record, count: usize) -> ExitCode {
    if verify(record).valid == Validity::Invalid {
        return no_run("a record with violations in it is not one to tell lies in");
    }
    let mut lies = mutants_of(record);
    lies.shuffle(&mut StdRng::seed_from_u64(record.settings.seed));
    lies.truncate(count);
    let told = lies.len();
    let missed: Vec<_> = lies.into_iter().filter(|lie| verify(&lie.tell(record)).valid != Validity::Invalid).collect();
    println!("{} of {told} lies were found", told - missed.len());
    for lie in &missed {
        println!("not found: {lie:?}");
    }
    ExitCode::from(u8::from(!missed.is_empty()))
}

async fn start(arguments: Run) -> ExitCode {
    let mut faults = match faults(arguments.faults.as_deref()) {
        Ok(faults) => faults,
        Err(why) => return no_run(&why),
    };
    let has_edges = arguments.edges > 0;
    let has_source = arguments.connectors > 0;
    let only_quick = arguments.faults.is_none() && matches!(arguments.expect, Expect::Quick);
    faults.retain(|kind| kind.min_edges() <= usize::from(arguments.edges) && (has_source || !kind.is_of_connectors()));
    let has_local_reads = !arguments.local_reads.is_empty();
    faults.retain(|kind| has_local_reads || !kind.needs_local_reads());
    faults.retain(|kind| kind.is_quick() || !only_quick);
    clean_up();
    let ground = Capabilities::find();
    if !ground.may_skip_missing() {
        return no_run(&format!("not possible here: {}", ground.not_tested().join("; ")));
    }
    let regions = Regions { at_ms: arguments.regions, link_kib: arguments.narrow, local_reads: arguments.local_reads };
    let nodes = 1..=usize::from(arguments.voters + arguments.learners);
    let is_empty = |region: &&usize| nodes.clone().all(|node| regions.of(node) != Some(**region));
    if let Some(region) = regions.local_reads.iter().find(is_empty) {
        return no_run(&format!(
            "--local-reads: no node is in region {region}; they count from 1, in the order of --regions"
        ));
    }
    if let (true, Err(why)) = (regions.are_apart(), &ground.queues) {
        return no_run(&format!("nodes cannot be far apart here: {why}"));
    }
    let folder = arguments.store.join(&arguments.name).join(system("date -u +%Y%m%dT%H%M%SZ"));
    let folder = match std::fs::create_dir_all(&folder).and_then(|()| folder.canonicalize()) {
        Ok(folder) => folder,
        Err(error) => return no_run(&format!("{}: {error}", folder.display())),
    };
    let binary = match arguments.binary.canonicalize() {
        Ok(binary) => binary,
        Err(error) => return no_run(&format!("{}: {error}", arguments.binary.display())),
    };
    let earlier = match arguments.earlier.as_deref().map(Path::canonicalize).transpose() {
        Ok(earlier) => earlier,
        Err(error) => return no_run(&format!("the earlier program: {error}")),
    };
    let seed = arguments.seed.unwrap_or_else(rand::random);
    let extent = Extent {
        seconds: arguments.seconds,
        voters: usize::from(arguments.voters),
        learners: usize::from(arguments.learners),
        apart: arguments.apart,
        is_far: regions.are_apart(),
        has_local_reads,
        has_edges,
        has_source,
    };
    let expected = thresholds(arguments.expect, &extent, &ground, &faults);
    let options = Options {
        test: arguments.name,
        binary,
        earlier,
        voters: usize::from(arguments.voters),
        learners: usize::from(arguments.learners),
        edges: usize::from(arguments.edges),
        connectors: usize::from(arguments.connectors),
        source: arguments.source,
        seconds: arguments.seconds,
        seed,
        folder: folder.clone(),
        mutant: arguments.mutant,
        looks_for: Vec::new(),
        factor: usize::from(arguments.clients),
        writers: usize::from(arguments.writers),
        pace: Duration::from_millis(arguments.pace_ms),
        faults,
        apart: Duration::from_secs(arguments.apart),
        regions,
        idle: Duration::from_secs(arguments.idle),
        snapshot_after: 1_000,
        ceiling_ms: CEILING_MS,
        thresholds: expected,
        command: std::env::args().collect::<Vec<_>>().join(" "),
        versions: vec![
            ("harness".to_owned(), env!("CARGO_PKG_VERSION").to_owned()),
            ("commit".to_owned(), system("git rev-parse HEAD")),
            ("kernel".to_owned(), system("uname -sr")),
            ("processors".to_owned(), system("nproc")),
        ],
    };
    eprintln!(
        "{}: {} voters, {} learners, {} s, seed {seed}; writing to {}",
        options.test,
        options.voters,
        options.learners,
        options.seconds,
        folder.display()
    );
    eprintln!("Ctrl-C ends the load and checks what has run; a second Ctrl-C aborts");
    let Interrupts { first, second } = Interrupts::listen();
    match run(&options, &first, second.clone()).await {
        Ok(record) => {
            // The checkers can take minutes. The cluster is removed by now, and `check` can read the record later.
            tokio::spawn(async move {
                second.cancelled().await;
                std::process::exit(NO_RUN.into());
            });
            conclude(&folder, &record)
        }
        Err(error @ RunError::Interrupted) => no_run(&error.to_string()),
        Err(error) => no_run(&format!("there was no run: {error}")),
    }
}

async fn hunt(arguments: Mutants) -> ExitCode {
    clean_up();
    mutants::catch_all(arguments, Interrupts::listen().first).await.unwrap_or_else(|why| no_run(&why))
}

/// Removes what killed runs left behind.
fn clean_up() {
    for leftover in sweep() {
        eprintln!("removed, left behind by an earlier run: {leftover}");
    }
}

/// Each Ctrl-C cancels one token. SIGTERM cancels both.
#[derive(Clone, Default)]
struct Interrupts {
    first: CancellationToken,
    second: CancellationToken,
}

impl Interrupts {
    fn listen() -> Self {
        let interrupts = Self::default();
        tokio::spawn(interrupts.clone().cancel_on_signals());
        interrupts
    }

    async fn cancel_on_signals(self) {
        let (Ok(mut int), Ok(mut term)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) else {
            return;
        };
        let twice = async {
            int.recv().await;
            self.first.cancel();
            int.recv().await;
        };
        tokio::select! {
            () = twice => {}
            _ = term.recv() => {}
        }
        self.second.cancel();
        self.first.cancel();
    }
}

fn faults(wanted: Option<&[String]>) -> Result<Vec<FaultKind>, String> {
    let Some(names) = wanted else { return Ok(FaultKind::ALL.to_vec()) };
    let find = |name: &String| {
        let known = || FaultKind::ALL.map(FaultKind::name).join(", ");
        FaultKind::ALL
            .into_iter()
            .find(|kind| kind.name() == name)
            .ok_or_else(|| format!("there is no fault {name:?}; there are {}, and none", known()))
    };
    names.iter().filter(|name| *name != "none").map(find).collect()
}

/// The size of a run.
struct Extent {
    seconds: u64,
    voters: usize,
    learners: usize,
    /// Seconds between two faults of a track.
    apart: u64,
    /// Whether nodes are far apart.
    is_far: bool,
    /// Whether regions have local reads.
    has_local_reads: bool,
    /// Whether there are edges.
    has_edges: bool,
    /// Whether there are connectors.
    has_source: bool,
}

/// The least that a run must have seen, in proportion to its length; for faults, according to its schedule.
fn thresholds(expect: Expect, extent: &Extent, ground: &Capabilities, faults: &[FaultKind]) -> Thresholds {
    // What a second brings: acknowledged writes, decisions, whole chains, waits (in ten seconds), entries that are watched.
    let (writes, checks, chains, waits, entries) = match expect {
        Expect::None => return Thresholds::default(),
        Expect::Quick => (10, 200, 1, 5, 60),
        Expect::Release => (110, 550, 8, 27, 330),
        Expect::Soak => (110, 550, 8, 0, 330),
        Expect::Distant => (10, 200, 1, 5, 30),
    };
    let Extent { seconds, voters, learners, apart, is_far, has_local_reads, has_edges, has_source } = *extent;
    let (by_kind, least_of_all) = if apart == 0 {
        (least(seconds, voters, ground, faults), least_faults(seconds, voters, ground, faults))
    } else {
        let planned = schedule(0, seconds, voters, ground, faults);
        let planned = spaced(planned, Duration::from_secs(apart)).concat().len() as u64;
        (BTreeMap::new(), planned * 3 / 4)
    };
    // One long life of each node at least, with two comparisons.
    let long_lives = 2 * (voters + learners) as u64;
    // An undo follows several acknowledged writes in a row, which a slow machine under faults may seldom give.
    let is_quick = matches!(expect, Expect::Quick);
    Thresholds {
        writes: seconds * writes,
        checks: seconds * checks,
        chains: seconds * chains,
        waits: seconds * waits / 10,
        watch_entries: seconds * entries,
        lookups: seconds * 2,
        replays: seconds / 2,
        raised: seconds,
        floor_changes: seconds / 10,
        rollouts: seconds / 20,
        pinned: seconds / 10,
        conditional: seconds / 2,
        removals: seconds / 5,
        late_packets: if is_far { seconds * 10 } else { 0 },
        reads_by_lease: if has_local_reads { seconds * 5 } else { 0 },
        early_answers: if has_local_reads { seconds / 2 } else { 0 },
        lost_leases: if has_local_reads && faults.contains(&FaultKind::HolderCut) { seconds / 120 } else { 0 },
        elsewhere: seconds,
        by_learners: if learners > 0 { seconds * 2 } else { 0 },
        by_edges: if has_edges { seconds * 5 } else { 0 },
        enforced: if has_edges { seconds / 4 } else { 0 },
        of_source: if has_source { seconds } else { 0 },
        undos: if is_quick { 0 } else { seconds / 30 },
        past: if is_quick { 0 } else { seconds / 10 },
        opportunities: 5,
        footprints: if matches!(expect, Expect::Soak) { long_lives } else { 0 },
        faults: least_of_all.max(by_kind.values().sum()),
        partitions: by_kind.iter().filter(|(kind, _)| kind.is_partition()).map(|(_, least)| least).sum(),
        leader_in_minority: by_kind.get(&FaultKind::LeaderAlone).copied().unwrap_or_default(),
        by_kind,
    }
}

fn conclude(folder: &Path, record: &Record) -> ExitCode {
    let run_result = verify(record);
    say(record, &run_result);
    match report::write(folder, record, &run_result) {
        Ok(()) => println!("report: {}", folder.join("report.html").display()),
        // The verdict stands, whether or not it can be shown.
        Err(error) => eprintln!("the report is not complete: {error}"),
    }
    ExitCode::from(run_result.valid.exit_code())
}

fn say(record: &Record, run_result: &RunResult) {
    for verdict in &run_result.verdicts {
        let undecided =
            if verdict.undecided > 0 { format!(", {} undecided", verdict.undecided) } else { String::new() };
        println!(
            "{:>9} opportunities {:>5} violations{undecided}  {}",
            verdict.opportunities,
            verdict.violations,
            verdict.property.statement()
        );
        for anomaly in verdict.examples.iter().take(5) {
            println!("          {} (operations {:?})", anomaly.what, anomaly.operations);
        }
    }
    let counts: Vec<String> = run_result.counts.iter().map(|(what, count)| format!("{what} {count}")).collect();
    println!("seen: {}", counts.join(", "));
    for short in &run_result.shortfalls {
        println!("too few: {} {}, and {} are needed", short.what, short.seen, short.needed);
    }
    if let Some(why) = &record.settings.incomplete {
        println!("the end of the run is not known: {why}");
    }
    let sum = |of: fn(&Verdict) -> u64| run_result.verdicts.iter().map(of).sum::<u64>();
    let seen = |what: &str| run_result.counts.get(what).copied().unwrap_or_default();
    println!(
        "{:?} (seed {}): {} writes, {} checks, {} violations in {} opportunities",
        run_result.valid,
        record.settings.seed,
        seen("writes"),
        seen("checks"),
        sum(|verdict| verdict.violations),
        sum(|verdict| verdict.opportunities)
    );
}

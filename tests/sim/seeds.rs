//! Runs the simulation's seeds, each in its own process, two at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use nix::time::ClockId;
use nix::unistd::Pid;
use parking_lot::Mutex;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::trace::Tracing;
use crate::{cluster_keys, liveness, member_changes, run, stability};

const SEEDS: u64 = 200;
/// The seeds of the other modes that run with them.
const LIVENESS_SEEDS: usize = 40;
const STABILITY_SEEDS: usize = 20;
const MEMBERSHIP_SEEDS: usize = 20;
const KEY_SEEDS: usize = 10;
const AT_ONCE: usize = 2;
/// The least time between two lines of progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(15);
/// The processor time after which a run counts as one that spins.
const MAX_PROCESSOR_TIME: Duration = Duration::from_secs(120);
/// The time after which a run counts as one that waits forever, however busy the machine is.
const MAX_TIME: Duration = Duration::from_secs(1_800);

/// What the run of a seed tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunMode {
    Safety,
    Liveness,
    Stability,
    Membership,
    Keys,
}

impl RunMode {
    pub fn of(seed: u64) -> Self {
        match seed {
            ..liveness::FIRST_SEED => Self::Safety,
            liveness::FIRST_SEED..stability::FIRST_SEED => Self::Liveness,
            stability::FIRST_SEED..member_changes::FIRST_SEED => Self::Stability,
            member_changes::FIRST_SEED..cluster_keys::FIRST_SEED => Self::Membership,
            cluster_keys::FIRST_SEED.. => Self::Keys,
        }
    }
}

/// The process of one seed. Prints one line about it, and exits with 1 if an invariant was broken.
pub fn child(dir: &Path) -> ExitCode {
    let seed = number("QUORATE_SIM_SEED").expect("the parent names a seed");
    let tracing = match std::env::var("QUORATE_SIM_TRACE").as_deref() {
        Ok("print") => Tracing::Print,
        Ok(_) => Tracing::Hash,
        Err(_) => Tracing::Off,
    };
    if tracing == Tracing::Print {
        // The debug lines say why leadership does not move. `EnvFilter` would change the run, since it creates hash maps.
        let targets: Targets =
            "info,quorate::raft::election=debug,quorate::raft::members=debug".parse().expect("targets");
        let lines = tracing_subscriber::fmt::layer().without_time().with_writer(std::io::stderr);
        tracing_subscriber::registry().with(lines).with(targets).init();
    }
    // Tasks swallow panics, but none is expected here.
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        default(info);
        println!("seed {seed}: panic: {info}");
        std::process::exit(1);
    }));
    let outcome = run::run(seed, dir, tracing);
    println!("seed {seed}: trace {}; {}", outcome.trace.as_deref().unwrap_or("not kept"), outcome.report);
    // Only the first of each: one bug breaks the same invariant repeatedly, and others that may say more about it.
    let mut said = BTreeSet::new();
    for violation in outcome.violations.iter().filter(|violation| said.insert(violation.invariant)) {
        println!("seed {seed}: {} is broken: {}", violation.invariant, violation.what);
    }
    ExitCode::from(u8::from(!outcome.violations.is_empty()))
}

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, and not a number")))
}

/// Counters that must not be 0 after many runs, or the runs prove nothing.
const NEEDED: [&str; 55] = [
    "answers of points",
    "answers that hang on time",
    "appends that overlapped",
    "boots with wrong clocks",
    "bounded answers of learners",
    "bounded reads refused",
    "bursts of writes",
    "changes of region",
    "clusters that formed by themselves",
    "copies",
    "members replaced",
    "models replaced",
    "old images",
    "prescanned changes",
    "checks ahead of a rollout",
    "checks that wait",
    "clocks that jumped together",
    "deletions gone on with",
    "early answers",
    "expired and created anew",
    "expired and removed",
    "expired and renewed before the removal",
    "faults",
    "holders given up",
    "keys refused",
    "leases released",
    "leases that ran out",
    "messages lost",
    "positions of a source",
    "reads beside slow disks",
    "reads of registers",
    "reads under a lease",
    "refused by the living",
    "repairs of the time",
    "repeated at once",
    "repetitions acknowledged",
    "replacements that came second",
    "schemas",
    "schemas replaced",
    "scripted histories",
    "snapshots delegated",
    "snapshots sent",
    "states refused for a suspension",
    "stores created",
    "stores deleted",
    "streams",
    "streams of the log broken",
    "suspensions ended by time",
    "suspensions enforced",
    "transactions",
    "unsynced writes lost",
    "volumes lost",
    "voters that lost power",
    "writes enforced",
    "zookies that went back",
];
/// The same for the liveness mode.
const NEEDED_FOR_LIVENESS: [&str; 3] = [
    "healthy clusters that kept their leader",
    "members of a quorum that needed a snapshot",
    "quorums that served beside permanent faults",
];
const NEEDED_FOR_STABILITY: [&str; 2] = ["bytes of snapshots on narrow uplinks", "operations under one leader"];
const NEEDED_FOR_MEMBERSHIP: [&str; 1] = ["changes of members beside a lagging node"];
const NEEDED_FOR_KEYS: [&str; 3] = ["keys accepted", "keys that a node could not verify", "removed keys refused"];
/// From this number on, runs are many.
const MANY: usize = 100;

/// The output of one process.
pub struct ProcessOutput {
    seed: u64,
    good: bool,
    pub text: String,
}

pub struct Processes {
    directory: PathBuf,
    entropy: PathBuf,
    /// The bug in each of them, if it is not the one of this process.
    pub mutant: Option<&'static str>,
}

impl Processes {
    pub fn new() -> Self {
        let memory = Path::new("/dev/shm");
        let root = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
        let directory = root.join(format!("quorate-sim-{}", std::process::id()));
        fs::create_dir_all(&directory).expect("a directory for the runs can be made");
        let entropy = directory.join("entropy.so");
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sim/entropy.c");
        let compiled = Command::new("cc").args(["-O1", "-shared", "-fPIC", "-o"]).arg(&entropy).arg(source).status();
        assert!(compiled.is_ok_and(|status| status.success()), "tests/sim/entropy.c does not compile with cc");
        Self { directory, entropy, mutant: None }
    }

    pub fn run(&self, seed: u64, turn: u64, tracing: Tracing) -> ProcessOutput {
        let dir = self.directory.join(format!("{seed}-{turn}"));
        let output = self.directory.join(format!("{seed}-{turn}.out"));
        fs::create_dir_all(&dir).expect("the directory is writable");
        let mut command = Command::new(std::env::current_exe().expect("this process knows its program"));
        command.env("QUORATE_SIM_DIR", &dir).env("QUORATE_SIM_SEED", seed.to_string());
        command.env("LD_PRELOAD", &self.entropy).stdin(Stdio::null());
        command.envs(self.mutant.map(|name| ("QUORATE_MUTANT", name)));
        command.stdout(fs::File::create(&output).expect("the directory is writable"));
        match tracing {
            Tracing::Off => _ = command.stderr(Stdio::null()),
            Tracing::Hash => _ = command.stderr(Stdio::null()).env("QUORATE_SIM_TRACE", "hash"),
            Tracing::Print => _ = command.env("QUORATE_SIM_TRACE", "print"),
        }
        let mut process = command.spawn().expect("this program can be started again");
        let begun = Instant::now();
        let mut timeout = String::new();
        let good = loop {
            let used = processor_time(process.id());
            match process.try_wait().expect("the process is ours") {
                Some(status) => break status.success(),
                None if used > MAX_PROCESSOR_TIME || begun.elapsed() > MAX_TIME => {
                    timeout = format!(
                        "seed {seed} timed out after {:.0?}, with {used:.0?} of processor time\n",
                        begun.elapsed()
                    );
                    process.kill().and_then(|()| process.wait()).expect("the process is ours");
                    break false;
                }
                None => std::thread::sleep(Duration::from_millis(20)),
            }
        };
        let text = fs::read_to_string(&output).unwrap_or_default() + &timeout;
        fs::remove_dir_all(&dir).and_then(|()| fs::remove_file(&output)).expect("the directory is writable");
        ProcessOutput { seed, good, text }
    }
}

/// What a process has used so far; nothing if it has ended.
fn processor_time(pid: u32) -> Duration {
    let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(pid.cast_signed()));
    clock.and_then(ClockId::now).map_or(Duration::ZERO, Duration::from)
}

impl Drop for Processes {
    fn drop(&mut self) {
        // Anything left over is in memory, and is gone after a restart of the machine at the latest.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// The seeds that failed before, or reach a rare state: the first word of each line of `seeds/*.txt`.
pub fn kept() -> Vec<u64> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sim/seeds");
    let mut files: Vec<PathBuf> = fs::read_dir(directory)
        .expect("the directory of kept seeds is there")
        .map(|entry| entry.expect("readable").path())
        .collect();
    files.retain(|path| path.extension().is_some_and(|ending| ending == "txt"));
    files.sort();
    let texts = files.iter().map(|path| fs::read_to_string(path).expect("a kept seed is text"));
    let lines: Vec<String> = texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>()).collect();
    let seeds = lines.iter().filter(|line| !line.starts_with('#') && !line.trim().is_empty());
    seeds.map(|line| line.split_whitespace().next().unwrap_or_default().parse().expect("a seed is a number")).collect()
}

/// Runs all requested seeds.
pub fn parent() -> ExitCode {
    let processes = Processes::new();
    if let Some(seed) = number("QUORATE_SIM_SEED") {
        let said = processes.run(seed, 0, Tracing::Print);
        print!("{}", said.text);
        return ExitCode::from(u8::from(!said.good));
    }
    let first = number("QUORATE_SIM_FIRST").unwrap_or(1);
    let more = number("QUORATE_SIM_SEEDS");
    let mut seeds: VecDeque<u64> = kept().into_iter().chain(first..first + more.unwrap_or(SEEDS)).collect();
    if more.is_none() {
        seeds.extend((liveness::FIRST_SEED..).take(LIVENESS_SEEDS));
        seeds.extend((stability::FIRST_SEED..).take(STABILITY_SEEDS));
        seeds.extend((member_changes::FIRST_SEED..).take(MEMBERSHIP_SEEDS));
        seeds.extend((cluster_keys::FIRST_SEED..).take(KEY_SEEDS));
    }
    let count = seeds.len();
    let mut needed = Vec::new();
    for (mode, enough, counters) in [
        (RunMode::Safety, MANY, &NEEDED[..]),
        (RunMode::Liveness, LIVENESS_SEEDS, &NEEDED_FOR_LIVENESS),
        (RunMode::Stability, STABILITY_SEEDS, &NEEDED_FOR_STABILITY),
        (RunMode::Membership, MEMBERSHIP_SEEDS, &NEEDED_FOR_MEMBERSHIP),
        (RunMode::Keys, KEY_SEEDS, &NEEDED_FOR_KEYS),
    ] {
        if seeds.iter().filter(|seed| RunMode::of(**seed) == mode).count() >= enough {
            needed.extend_from_slice(counters);
        }
    }
    let begun = Instant::now();
    let same = same_twice(&processes, first);
    let seeds = Mutex::new(seeds);
    let failed = Mutex::new(Vec::new());
    let totals = Mutex::new(BTreeMap::new());
    // How many seeds have ended, and when that was last printed.
    let progress = Mutex::new((0_usize, begun));
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                loop {
                    let Some(seed) = seeds.lock().pop_front() else { return };
                    let said = processes.run(seed, 0, Tracing::Off);
                    add(&mut totals.lock(), &said.text);
                    if !said.good {
                        println!(
                            "{}",
                            if said.text.is_empty() { format!("seed {seed} died") } else { said.text.clone() }
                        );
                        failed.lock().push(said);
                    }
                    let mut progress = progress.lock();
                    progress.0 += 1;
                    if progress.1.elapsed() >= PROGRESS_EVERY {
                        progress.1 = Instant::now();
                        let (ended, failures) = (progress.0, failed.lock().len());
                        println!("{ended} of {count} seeds in {} s, {failures} failed", begun.elapsed().as_secs());
                    }
                }
            });
        }
    });
    let failed: Vec<u64> = failed.lock().iter().map(|said| said.seed).collect();
    let took = begun.elapsed().as_secs_f64();
    let totals = totals.into_inner();
    println!("{}", totals.iter().map(|(what, sum)| format!("{what}: {sum}")).collect::<Vec<_>>().join(", "));
    needed.retain(|what| totals.get(*what).copied().unwrap_or(0) == 0);
    let vacuous = !needed.is_empty();
    if vacuous {
        println!("{needed:?} never happened, so these runs prove too little");
    }
    println!("{count} seeds in {took:.1} s ({:.1} a second); failed: {failed:?}", count as f64 / took);
    if !same {
        println!("a seed does not give the same run twice, so failures cannot be repeated");
    }
    ExitCode::from(u8::from(!failed.is_empty() || !same || vacuous))
}

/// Adds up the counters that a process printed.
fn add(totals: &mut BTreeMap<String, u64>, text: &str) {
    let report = text.lines().next().and_then(|line| line.split_once("; ")).map_or("", |(_, report)| report);
    for (what, number) in report.split(", ").filter_map(|part| part.split_once(": ")) {
        *totals.entry(what.to_owned()).or_default() += number.parse().unwrap_or(0);
    }
}

/// Whether a seed gives the same trace twice, and the next seed a different one.
fn same_twice(processes: &Processes, seed: u64) -> bool {
    let trace = |seed: u64, turn: u64| {
        let text = processes.run(seed, turn, Tracing::Hash).text;
        text.split("trace ").nth(1).and_then(|rest| rest.split(';').next().map(str::to_owned))
    };
    let one = trace(seed, 1);
    let again = trace(seed, 2);
    let other = trace(seed + 1, 1);
    one.is_some() && one == again && one != other
}

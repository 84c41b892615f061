//! One node: a process of the binary under test, its configuration file, its data and its logs.

use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use super::client::{Client, KEY};
use super::faults::Fault;
use super::wait::{eventually, logged};

/// The longest that a node may take from the start of its process until it accepts connections.
const START_LIMIT: Duration = Duration::from_secs(30);
/// The longest that a clean stop may take.
const STOP_LIMIT: Duration = Duration::from_secs(20);
/// The unit of processor time in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// The environment variable with flags for every node, to run all tests with another setting.
const MORE_FLAGS: &str = "TEST_SERVE_FLAGS";

/// The path of the binary under test: that in `TEST_PROGRAM`, such as a release build, or else the one built with the tests.
pub(crate) fn program() -> String {
    std::env::var("TEST_PROGRAM").unwrap_or_else(|_| env!("CARGO_BIN_EXE_quorate").to_owned())
}

/// The binary under test.
pub(crate) fn binary() -> Command {
    let mut command = Command::new(program());
    // The caller's environment must not influence a test.
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
        command.env_remove(name);
    }
    // So the tests need no more than 2 GiB of free space. The reserve of a small disk is the same as by default.
    command.env("QUORATE_DISK_RESERVE_PERCENT", "1");
    // Tests of a limit choose their own.
    command.env("QUORATE_MAX_SILENCE", "off");
    command.stdin(Stdio::null());
    command
}

/// Settings that differ from the defaults; `None` leaves the default.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    pub(crate) snapshot_after_entries: Option<u64>,
    pub(crate) keep_entries: Option<u64>,
    pub(crate) request_timeout_ms: Option<u64>,
    /// Whether the node serves the JSON gateway, on a port that the system chooses.
    pub(crate) gateway: bool,
    pub(crate) max_staleness_ms: Option<u64>,
    /// More flags of `quorate serve`.
    pub(crate) flags: Vec<String>,
    /// Milliseconds and entries for which history is kept.
    pub(crate) history: Option<(u64, u64)>,
}

/// A node process with its files. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) data: PathBuf,
    pub(crate) client_address: String,
    pub(crate) peer_address: String,
    /// More flags of its next process.
    pub(crate) flags: Vec<String>,
    /// The highest feature level that its next process supports, to act as an earlier or a later version.
    pub(crate) max_level: Option<u32>,
    /// How far ahead the wall clock of its next process is.
    pub(crate) clock_ahead_ms: Option<u64>,
    /// Environment variables of its next process that name files.
    pub(crate) variables: Vec<(&'static str, PathBuf)>,
    config: PathBuf,
    home: PathBuf,
    process: Option<Child>,
}

impl Node {
    /// Writes the configuration; starts nothing.
    pub(crate) fn prepare(home: &Path, name: &str, client: String, peer: String, settings: &Settings) -> Self {
        let home = home.join(name);
        fs::create_dir_all(&home).expect("the test's folder is writable");
        let data = home.join("data");
        let config = home.join("quorate.toml");
        let mut text = format!("data_dir = {data:?}\n");
        let mut raft = String::from("[raft]\n");
        if let Some(entries) = settings.snapshot_after_entries {
            writeln!(raft, "snapshot_after_entries = {entries}").expect("writing to a string");
        }
        if let Some(entries) = settings.keep_entries {
            writeln!(raft, "keep_entries = {entries}").expect("writing to a string");
        }
        let mut limits = String::from("[limits]\n");
        if let Some(ms) = settings.request_timeout_ms {
            writeln!(limits, "request_timeout_ms = {ms}").expect("writing to a string");
        }
        let mut reads = String::from("[reads]\n");
        if let Some(ms) = settings.max_staleness_ms {
            writeln!(reads, "max_staleness_ms = {ms}").expect("writing to a string");
        }
        write!(
            text,
            "[client]\nlisten = {client:?}\nkeys = [{KEY:?}]\n[peer]\nlisten = {peer:?}\n{raft}{limits}{reads}"
        )
        .expect("writing to a string");
        // Every other node has the graph in memory, so that nodes with and without it must agree.
        if !name.ends_with(['1', '3', '5', '7', '9']) {
            text.push_str("[cache]\ngraph = 0\n");
        }
        if settings.gateway {
            text.push_str("[gateway]\nlisten = \"127.0.0.1:0\"\n");
        }
        if let Some((ms, entries)) = settings.history {
            writeln!(text, "[history]\nretain_ms = {ms}\nretain_entries = {entries}").expect("writing to a string");
        }
        fs::write(&config, text).expect("the test's folder is writable");
        // Flushed, since an operator wrote it long before a power cut, which is only about what the node flushes.
        File::open(&config).and_then(|file| file.sync_all()).expect("a file can be flushed");
        let name = name.to_owned();
        let flags = settings.flags.clone();
        Self {
            name,
            data,
            client_address: client,
            peer_address: peer,
            flags,
            max_level: None,
            clock_ahead_ms: None,
            variables: Vec::new(),
            config,
            home,
            process: None,
        }
    }

    /// Starts the process and waits until it accepts connections. Returns its state: `waiting` or `member`.
    pub(crate) async fn start(&mut self) -> String {
        self.spawn();
        self.ready().await
    }

    /// Starts the process.
    pub(crate) fn spawn(&mut self) {
        assert!(self.process.is_none(), "{} runs already", self.name);
        let out = File::create(self.out_path()).expect("the test's folder is writable");
        // The log continues over restarts: what happened before a kill often explains a failure after it.
        let log =
            OpenOptions::new().append(true).create(true).open(self.log_path()).expect("the test's folder is writable");
        let mut command = binary();
        command.args(["serve", "--exit-with-parent", "--config"]).arg(&self.config);
        command.args(std::env::var(MORE_FLAGS).unwrap_or_default().split_whitespace()).args(&self.flags);
        if let Some(level) = self.max_level {
            command.env("QUORATE_MAX_FEATURE_LEVEL", level.to_string());
        }
        if let Some(ms) = self.clock_ahead_ms {
            command.env("QUORATE_CLOCK_AHEAD_MS", ms.to_string());
        }
        command.envs(self.variables.iter().cloned());
        // The node ends when this pipe closes, so none is left behind, however this process ends.
        let process = command.stdin(Stdio::piped()).stdout(out).stderr(log).spawn();
        self.process = Some(process.expect("the binary under test starts"));
    }

    /// Waits until the process that was spawned accepts connections.
    pub(crate) async fn ready(&mut self) -> String {
        let name = self.name.clone();
        let out = self.out_path();
        let process = self.process.as_mut().expect("it was spawned");
        eventually(&format!("{name} is ready"), START_LIMIT, async || {
            let ended = process.try_wait().expect("a child can be asked");
            assert!(ended.is_none(), "{name} ended instead of starting: {ended:?}");
            let text = fs::read_to_string(&out).unwrap_or_default();
            let line = text.lines().find(|line| line.starts_with("ready ")).map(str::to_owned);
            line.and_then(|line| Some(line.split_once("state=")?.1.trim().to_owned())).ok_or(text)
        })
        .await
    }

    /// The address of the running process's JSON gateway.
    pub(crate) fn gateway_address(&self) -> String {
        let out = fs::read_to_string(self.out_path()).unwrap_or_default();
        let address = out.split_whitespace().find_map(|word| word.strip_prefix("gateway="));
        address.expect("a node with a gateway says where it is").to_owned()
    }

    /// The address of the running process's metrics.
    pub(crate) fn metrics_address(&self) -> String {
        let out = fs::read_to_string(self.out_path()).unwrap_or_default();
        let address = out.split_whitespace().find_map(|word| word.strip_prefix("metrics="));
        address.expect("a node with metrics says where they are").to_owned()
    }

    /// Whether a process was started, and has neither been killed nor awaited since.
    pub(crate) fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// The id of the running process.
    pub(crate) fn pid(&self) -> u32 {
        self.process.as_ref().expect("it runs").id()
    }

    /// Sends a signal to the running process.
    pub(crate) fn inflict(&self, fault: Fault) {
        fault.inflict(self.pid());
    }

    /// Kills the process (`kill -9`), and waits for its end.
    pub(crate) fn kill(&mut self) {
        self.inflict(Fault::Kill);
        self.process.take().expect("it runs").wait().expect("a killed child ends");
    }

    /// Asks the process to stop, and waits until it has.
    pub(crate) async fn stop(&mut self) -> ExitStatus {
        self.inflict(Fault::Terminate);
        self.ended().await
    }

    /// Waits until the process ends by itself.
    pub(crate) async fn ended(&mut self) -> ExitStatus {
        let mut process = self.process.take().expect("it runs");
        eventually(&format!("{} stops", self.name), STOP_LIMIT, async || {
            process.try_wait().expect("a child can be asked").ok_or("it still runs")
        })
        .await
    }

    /// User and system time of the process until now.
    pub(crate) fn processor_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("the node runs");
        let after_name = stat.rsplit(')').next().expect("a name in parentheses");
        let fields: Vec<&str> = after_name.split_whitespace().collect();
        let ticks: u32 = fields[11..13].iter().map(|field| field.parse::<u32>().expect("a number")).sum();
        TICK * ticks
    }

    /// The resident memory of the process, in bytes.
    pub(crate) fn resident_bytes(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the node runs");
        let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("a process has memory");
        let kilobytes = line.split_whitespace().nth(1).expect("a number follows the name");
        1024 * kilobytes.parse::<u64>().expect("a number")
    }

    /// How many files the process has open.
    pub(crate) fn open_files(&self) -> usize {
        fs::read_dir(format!("/proc/{}/fd", self.pid())).expect("the node runs").count()
    }

    /// A new client of this node.
    pub(crate) fn client(&self) -> Client {
        Client::new(&self.client_address)
    }

    /// All that the node logged, over all its processes.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    pub(crate) async fn logs(&self, words: &str) {
        logged(words, || self.log()).await;
    }

    fn log_path(&self) -> PathBuf {
        self.home.join("log")
    }

    fn out_path(&self) -> PathBuf {
        self.home.join("out")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Both fail only if the process is gone already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

//! Starts, signals and kills one process of the binary under test, and reads its log. Despite the name, a `Node` may
//! also be an edge (a sidecar) or a connector (a process that imports external data).

use std::fs::{self, File, OpenOptions};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::clock::{Clock, forget};
use super::command::child_command;
use super::disk::Disk;
use super::resource_usage;
use super::slow_disk::SlowDisk;

/// A node process and what belongs to it. Dropping it kills the process, then unmounts its disk.
#[derive(Debug)]
pub struct Node {
    process: Option<Child>,
    paused: bool,
    /// How many processes were started. The system reuses the ids of processes, so those cannot tell them apart.
    starts: u32,
    /// Its files are damaged for good: it must not be started with them.
    retired: bool,
    binary: PathBuf,
    /// The program that it changes to when it is upgraded, or goes back.
    other_binary: Option<PathBuf>,
    /// When it changed between the two, starting with the first change to the other program.
    binary_changes: Vec<Instant>,
    namespace: Option<String>,
    mutant: Option<String>,
    clock: Option<Clock>,
    arguments: Vec<String>,
    data: PathBuf,
    logs: PathBuf,
    disk: Option<Disk>,
}

/// The parts of a node.
pub(super) struct Parts<'a> {
    pub(super) binary: &'a Path,
    pub(super) namespace: Option<String>,
    pub(super) mutant: Option<String>,
    pub(super) clock: Option<Clock>,
    /// Arguments of the binary.
    pub(super) arguments: Vec<String>,
    /// Folder of its data.
    pub(super) data: PathBuf,
    /// Folder of its logs.
    pub(super) logs: PathBuf,
    pub(super) disk: Option<Disk>,
}

impl Node {
    /// Creates the folder for its logs; starts nothing.
    pub(super) fn prepare(parts: Parts<'_>) -> std::io::Result<Self> {
        fs::create_dir_all(&parts.logs)?;
        Ok(Self {
            process: None,
            paused: false,
            starts: 0,
            retired: false,
            binary: parts.binary.to_owned(),
            other_binary: None,
            binary_changes: Vec::new(),
            namespace: parts.namespace,
            mutant: parts.mutant,
            clock: parts.clock,
            arguments: parts.arguments,
            data: parts.data,
            logs: parts.logs,
            disk: parts.disk,
        })
    }

    /// Lets it change between its program and this one.
    pub(super) fn offer_binary(&mut self, other: PathBuf) {
        self.other_binary = Some(other);
    }

    /// Makes the next start use the other program, if there is one.
    pub fn change_binary(&mut self) {
        if let Some(other) = &mut self.other_binary {
            std::mem::swap(&mut self.binary, other);
            self.binary_changes.push(Instant::now());
        }
    }

    /// When it changed to the other program, each with when it changed back, if it did.
    pub fn periods_with_other_binary(&self) -> impl Iterator<Item = (Instant, Option<Instant>)> {
        self.binary_changes.chunks(2).map(|period| (period[0], period.get(1).copied()))
    }

    /// The arguments of its program.
    pub(super) fn arguments(&self) -> &[String] {
        &self.arguments
    }

    /// Delays each of its flushes, until the returned value is dropped.
    pub fn slow_down(&self, delay: Duration) -> std::io::Result<SlowDisk> {
        let process = self.process.as_ref().ok_or_else(|| std::io::Error::other("the node does not run"))?;
        SlowDisk::attach(process.id(), delay, self.logs.join("slow-flushes"))
    }

    /// Starts the process, if it does not run.
    pub fn start(&mut self) -> std::io::Result<()> {
        if self.process.is_some() {
            return Ok(());
        }
        if self.retired {
            return Err(std::io::Error::other("the harness harmed its files and could not undo it"));
        }
        // If this fails, the files only stay where they are.
        let _ = super::trail_files::archive(&self.data, &self.logs);
        // The log continues over restarts: what happened before a kill often explains a failure after it.
        let append = |name: &str| OpenOptions::new().append(true).create(true).open(self.logs.join(name));
        let out: File = append("out")?;
        let log: File = append("log")?;
        let mut command = match &self.namespace {
            Some(namespace) => {
                let mut command = child_command("nsenter");
                command.arg(format!("--net=/run/netns/{namespace}")).arg(&self.binary);
                command
            }
            None => child_command(&self.binary),
        };
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        // For connectors. An earlier release ignores the variable, and would refuse a flag.
        command.env("QUORATE_MAX_SILENCE", "off");
        if let Some(mutant) = &self.mutant {
            command.env("QUORATE_MUTANT", mutant);
        }
        if let Some(clock) = &self.clock {
            command.envs(clock.environment());
        }
        command.args(&self.arguments);
        // The process ends when this pipe closes, so none is left behind, however this program ends.
        self.process = Some(command.stdin(Stdio::piped()).stdout(out).stderr(log).spawn()?);
        self.starts += 1;
        Ok(())
    }

    /// Whether a process was started and has not ended.
    pub fn runs(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// The number of its start, its resident memory in KiB, and how many files it has open. `None` when it does not run.
    pub fn footprint(&self) -> Option<(u32, u64, u64)> {
        let process = self.process.as_ref()?.id();
        resource_usage::of(process).map(|(resident_kib, files)| (self.starts, resident_kib, files))
    }

    /// Kills the process (`kill -9`) and waits for its end. Returns whether it ran until then.
    pub fn kill(&mut self) -> bool {
        let ran = self.runs();
        self.paused = false;
        if let Some(mut process) = self.process.take() {
            // Both fail only if the process is gone already.
            let _ = process.kill();
            let _ = process.wait();
            if self.clock.is_some() {
                forget(process.id());
            }
        }
        ran
    }

    /// Kills the process, which cannot be started again until [`Node::remove_data`].
    pub fn retire(&mut self) {
        self.kill();
        self.retired = true;
    }

    /// Kills the process and removes its data, so that the next start is that of a new node.
    pub fn remove_data(&mut self) -> std::io::Result<()> {
        self.kill();
        fs::remove_dir_all(&self.data)?;
        self.retired = false;
        Ok(())
    }

    /// Whether it is [retired](Node::retire).
    pub fn is_retired(&self) -> bool {
        self.retired
    }

    /// Asks the process to stop. [`Node::kill`] must follow after a while.
    pub fn terminate(&self) {
        self.signal(Signal::SIGTERM);
    }

    /// Suspends the process.
    pub fn pause(&mut self) {
        self.signal(Signal::SIGSTOP);
        self.paused = true;
    }

    /// Resumes a suspended process.
    pub fn resume(&mut self) {
        if std::mem::take(&mut self.paused) {
            self.signal(Signal::SIGCONT);
        }
    }

    fn signal(&self, signal: Signal) {
        let id = self.process.as_ref().and_then(|process| i32::try_from(process.id()).ok());
        if let Some(id) = id {
            // Fails only if the process is gone, which other code notices.
            let _ = kill(Pid::from_raw(id), signal);
        }
    }

    /// Its disk, if it has one of its own.
    pub fn disk(&self) -> Option<&Disk> {
        self.disk.as_ref()
    }

    /// The folder of its data.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The length of its log, in bytes.
    pub fn log_length(&self) -> u64 {
        fs::metadata(self.logs.join("log")).map_or(0, |log| log.len())
    }

    /// Its log, from this byte on.
    pub fn log_after(&self, from: u64) -> String {
        String::from_utf8_lossy(&self.bytes_after(from)).into_owned()
    }

    /// The whole lines of its log from this byte on, and the position after them.
    pub fn lines_after(&self, from: u64) -> (String, u64) {
        let bytes = self.bytes_after(from);
        let whole = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        (String::from_utf8_lossy(&bytes[..whole]).into_owned(), from + whole as u64)
    }

    fn bytes_after(&self, from: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        let read = File::open(self.logs.join("log"))
            .and_then(|mut log| log.seek(SeekFrom::Start(from)).and_then(|_| log.read_to_end(&mut bytes)));
        // A log that does not exist yet is empty.
        if read.is_err() {
            bytes.clear();
        }
        bytes
    }

    /// The last lines of its log.
    pub fn last_words(&self) -> String {
        let log = fs::read_to_string(self.logs.join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
impl Node {
    /// One that does not run, with its logs in this folder. Once started, it runs until it is killed.
    pub(crate) fn for_test(logs: &Path) -> Self {
        let binary = Path::new("/bin/cat");
        let data = logs.join("data");
        let namespace = None;
        let mutant = None;
        let clock = None;
        let disk = None;
        let arguments = Vec::new();
        let parts = Parts { binary, namespace, mutant, clock, arguments, data, logs: logs.to_owned(), disk };
        Self::prepare(parts).expect("a folder for tests can be written")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_ended_for_good_does_not_start_and_its_log_is_read_by_whole_lines() {
        let logs = std::env::temp_dir().join(format!("quorate-node-{}", std::process::id()));
        let mut node = Node::for_test(&logs);
        assert_eq!(node.lines_after(0), (String::new(), 0));
        fs::write(logs.join("log"), "one\nthread panicked\nhal").unwrap();
        assert_eq!(node.lines_after(4), ("thread panicked\n".to_owned(), 20));
        node.retire();
        assert!(node.is_retired() && node.start().is_err() && !node.runs());
        fs::remove_dir_all(logs).unwrap();
    }
}

//! Starts, watches and stops one node as a process.
//!
//! A node never outlives this process: its standard input is a pipe without data, which closes when this process ends
//! for whatever reason (`serve --exit-with-parent`). Closing it also stops all nodes together: on a signal, the leader
//! would look for a successor among nodes that are stopping too.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use quorate_cli_common::failure::Failure;
use quorate_io::variable;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::layout::NodeLayout;

/// Opening a large store after a crash takes time, but on a laptop less than this.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// A node that does not stop in this time is killed. That does not damage its data.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The limits for showing the end of a log.
const TAIL_BYTES: u64 = 4096;
const TAIL_LINES: usize = 12;
const TAIL_LINE_CHARS: usize = 300;
/// At most 1 GiB, so that 2 GiB of free space are enough on a disk of any size. The default is up to 5 GiB.
const DISK_RESERVE_PERCENT: &str = "1";
/// openraft logs its whole state at every start, which would hide the messages of this product.
const QUIET_LOG: &str = "info,openraft=warn";

#[derive(Debug)]
pub(super) struct NodeExit {
    pub(super) number: u16,
    /// `None` if the system did not report it.
    pub(super) status: Option<ExitStatus>,
}

/// A process that the user may kill, to see what happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KillTarget {
    pub(super) number: u16,
    pub(super) process: u32,
}

pub(super) struct NodeProcess {
    node_layout: NodeLayout,
    /// `None` if the process ended before its id was read.
    process: Option<u32>,
    listening: Option<oneshot::Receiver<()>>,
    stop: oneshot::Sender<()>,
    /// Returns whether the node stopped by itself after the request.
    watcher: JoinHandle<bool>,
}

impl NodeProcess {
    /// Starts the node, with further `flags`. If it ends unexpectedly, this is sent to `exits`.
    pub(super) fn start(
        node_layout: NodeLayout,
        key_file: &Path,
        flags: &[String],
        exits: mpsc::Sender<NodeExit>,
    ) -> Result<Self, Failure> {
        let number = node_layout.number;
        let mut child = spawn(&node_layout, key_file, flags)
            .map_err(|error| Failure::new(format!("cannot start node {number}: {error}")))?;
        let process = child.id();
        let stdout = child.stdout.take().expect("standard output was asked for as a pipe");
        let (listens, listening) = oneshot::channel();
        tokio::spawn(follow(stdout, listens));
        let (stop, asked) = oneshot::channel();
        let watcher = tokio::spawn(watch(child, number, asked, exits));
        Ok(Self { node_layout, process, listening: Some(listening), stop, watcher })
    }

    pub(super) fn node_layout(&self) -> &NodeLayout {
        &self.node_layout
    }

    /// The process for the user to kill.
    pub(super) fn victim(&self) -> Option<KillTarget> {
        Some(KillTarget { number: self.node_layout.number, process: self.process? })
    }

    /// Waits until the node accepts requests. If the node ends before, this never returns; its end is sent to `exits`.
    pub(super) async fn wait_until_it_listens(&mut self) -> Result<(), Failure> {
        let Some(listening) = self.listening.take() else {
            return Ok(());
        };
        match tokio::time::timeout(START_TIMEOUT, listening).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => std::future::pending().await,
            Err(_) => {
                let number = self.node_layout.number;
                let log = self.node_layout.log.display();
                let seconds = START_TIMEOUT.as_secs();
                Err(Failure::new(format!("node {number} did not start within {seconds} s; its log is {log}")))
            }
        }
    }

    /// Asks the node to stop and waits for it. Returns whether it stopped by itself.
    pub(super) async fn stop(self) -> bool {
        // No receiver: the node has already ended.
        let _ = self.stop.send(());
        self.watcher.await.unwrap_or(false)
    }
}

fn spawn(node_layout: &NodeLayout, key_file: &Path, flags: &[String]) -> io::Result<Child> {
    let log = OpenOptions::new().create(true).append(true).open(&node_layout.log)?;
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg("serve")
        .arg("--exit-with-parent")
        .args(["--disk-reserve-percent", DISK_RESERVE_PERCENT])
        .args(flags)
        .arg("--data-dir")
        .arg(&node_layout.data)
        .args(["--client-listen", &node_layout.client.to_string()])
        .args(["--peer-listen", &node_layout.peer.to_string()]);
    // Only Linux tells a node which user a connection comes from.
    if !cfg!(target_os = "linux") {
        command.arg("--peer-plaintext");
    }
    if let Some(json_gateway) = node_layout.json_gateway {
        command.args(["--gateway-listen", &json_gateway.to_string()]);
    }
    if let Some(console) = node_layout.console {
        command.args(["--console-listen", &console.to_string()]);
    }
    // Remove settings that are meant for commands or for another node. Keep those for logs.
    for (name, _) in std::env::vars_os() {
        let quorate = name.to_string_lossy().starts_with("QUORATE_");
        if quorate && !["QUORATE_LOG", "QUORATE_LOG_FORMAT"].iter().any(|kept| name == *kept) {
            command.env_remove(name);
        }
    }
    if variable("QUORATE_LOG").is_none() {
        command.env("QUORATE_LOG", QUIET_LOG);
    }
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        // As in the unit and the image in deploy/.
        command.env("MALLOC_ARENA_MAX", "2");
    }
    command
        .arg("--key-file")
        .arg(key_file)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(log)
        // Ctrl-C must reach only this process, which then stops the nodes itself.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Reads the node's output to the end: a full pipe would block the node.
async fn follow(stdout: ChildStdout, listens: oneshot::Sender<()>) {
    let mut listens = Some(listens);
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if line.starts_with("ready ")
            && let Some(listens) = listens.take()
        {
            // No receiver: nobody waits any more.
            let _ = listens.send(());
        }
    }
}

/// Owns the process. Returns whether it stopped by itself after the request.
async fn watch(mut child: Child, number: u16, asked: oneshot::Receiver<()>, exits: mpsc::Sender<NodeExit>) -> bool {
    // Take standard input out of the child: `Child::wait` would close it, and so ask the node to stop.
    let stdin = child.stdin.take();
    tokio::select! {
        status = child.wait() => {
            // No receiver: this process is ending anyway.
            let _ = exits.send(NodeExit { number, status: status.ok() }).await;
            return true;
        }
        _ = asked => {}
    }
    drop(stdin);
    if let Ok(ended) = tokio::time::timeout(STOP_TIMEOUT, child.wait()).await {
        return ended.is_ok_and(|status| status.success());
    }
    // This fails only if the child has ended in the meantime.
    let _ = child.kill().await;
    false
}

/// The last lines of a log, each with a line break.
pub(super) fn tail(log: &Path) -> String {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let text = match read() {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) => format!("(cannot be read: {error})"),
    };
    let lines: Vec<_> = text.lines().collect();
    let first = lines.len().saturating_sub(TAIL_LINES);
    lines[first..].iter().map(|line| line.chars().take(TAIL_LINE_CHARS).chain(['\n']).collect::<String>()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_short_whatever_the_log_is() {
        let log = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(tail(log.path()), "");
        let lines: String = (0..5000).map(|n| format!("line {n}\n")).collect();
        std::fs::write(log.path(), lines).unwrap();
        let shown = tail(log.path());
        assert_eq!(shown.lines().count(), TAIL_LINES);
        assert!(shown.ends_with("line 4999\n"));
        assert!(tail(Path::new("/no/such/log")).starts_with("(cannot be read"));
    }
}

//! Detects which kinds of fault injection this machine supports: network namespaces, packet delays, fake clocks and
//! delayed system calls.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::command::{exists, run};

/// How the nodes run, and which faults are possible. For an impossible one it has the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capabilities {
    /// Each node has its own network namespace and file system; else nodes are plain processes on the loopback device.
    pub namespaces: Result<(), String>,
    /// This program can delay packets.
    pub queues: Result<(), String>,
    /// This library can show a process another time.
    pub clocks: Result<PathBuf, String>,
    /// This program can delay the system calls of a node.
    pub tracing: Result<(), String>,
}

/// Programs without which there are no namespaces and disks.
const NEEDED: [&str; 6] = ["ip", "nft", "mkfs.ext4", "mount", "umount", "fsfreeze"];

/// Where distributions put libfaketime, in the form for programs with threads.
const FAKETIME: [&str; 6] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
    "/usr/lib64/libfaketimeMT.so.1",
    "/usr/local/lib/faketime/libfaketimeMT.so.1",
];

impl Capabilities {
    /// What this machine allows.
    pub fn find() -> Self {
        let namespaces = namespaces();
        let queues = namespaces.clone().and_then(|()| queues());
        let library = FAKETIME.into_iter().map(Path::new).find(|path| path.is_file());
        let clocks = library.map(Path::to_owned).ok_or_else(|| "libfaketime is not there".to_owned());
        // Like namespaces, attaching to a process needs root.
        let tracer = if exists("strace") { Ok(()) } else { Err("missing programs: strace".to_owned()) };
        let tracing = namespaces.clone().and(tracer);
        Self { namespaces, queues, clocks, tracing }
    }

    /// The faults that are not tested here, in words for a report.
    pub fn not_tested(&self) -> Vec<String> {
        let mut words = Vec::new();
        if let Err(why) = &self.namespaces {
            words.push(format!("partitions, packet loss and delay, power cuts, frozen and full disks: {why}"));
        } else if let Err(why) = &self.queues {
            words.push(format!("delayed and reordered packets: {why}"));
        }
        if let Err(why) = &self.clocks {
            words.push(format!("wall clocks that jump or drift: {why}"));
        }
        if let Err(why) = &self.tracing {
            words.push(format!("slow disks: {why}"));
        }
        words
    }

    /// Reports the faults that are not tested here. Returns whether the rule for skipped tests allows a run without them.
    pub fn may_skip_missing(&self) -> bool {
        let missing = self.not_tested().join("; ");
        let rule = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/harness/skip");
        missing.is_empty() || Command::new(rule).arg("faults").arg(&missing).status().is_ok_and(|it| it.success())
    }

    /// A machine where every fault is possible.
    pub fn firm() -> Self {
        Self { namespaces: Ok(()), queues: Ok(()), clocks: Ok(PathBuf::new()), tracing: Ok(()) }
    }

    #[cfg(test)]
    pub(crate) fn bare() -> Self {
        let no = || "nothing is there".to_owned();
        Self { namespaces: Err(no()), queues: Err(no()), clocks: Err(no()), tracing: Err(no()) }
    }
}

pub(super) fn namespaces() -> Result<(), String> {
    // The owner of this entry is the user who runs this process.
    if std::fs::metadata("/proc/self").map_or(true, |process| process.uid() != 0) {
        return Err("this is not root".to_owned());
    }
    let missing: Vec<&str> = NEEDED.into_iter().filter(|program| !exists(program)).collect();
    if !missing.is_empty() {
        return Err(format!("missing programs: {}", missing.join(", ")));
    }
    run("ip netns list").map(drop).map_err(|error| error.to_string())
}

/// Tries it in a temporary namespace: only a trial shows whether the kernel can hand packets over.
fn queues() -> Result<(), String> {
    if !exists("iptables") {
        return Err("missing programs: iptables".to_owned());
    }
    let trial = "unshare --net iptables -w -A INPUT -j NFQUEUE --queue-num 0 --queue-bypass";
    run(trial).map(drop).map_err(|error| error.to_string())
}

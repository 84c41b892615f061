//! Simulates a slow disk: `strace` delays a process's fsyncs, while reads and writes to the page cache stay fast.

use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use super::command::child_command;

const FLUSHES: &str = "fsync,fdatasync";

/// Delays the flushes of one process. Dropping it lets the process go on at its own speed.
#[derive(Debug)]
pub struct SlowDisk {
    tracer: Child,
    /// The file with a line for each flush.
    trace: PathBuf,
}

impl SlowDisk {
    pub(super) fn attach(process: u32, delay: Duration, trace: PathBuf) -> std::io::Result<Self> {
        let tracer = child_command("strace")
            .args(["--follow-forks", "-qq"])
            .arg(format!("--trace={FLUSHES}"))
            .arg(format!("--inject={FLUSHES}:delay_exit={}", delay.as_micros()))
            .arg(format!("--attach={process}"))
            .arg("--output")
            .arg(&trace)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { tracer, trace })
    }

    /// How many flushes were delayed so far.
    pub fn delayed(&self) -> usize {
        std::fs::read_to_string(&self.trace).unwrap_or_default().matches("DELAYED").count()
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // Both fail only if the tracer is gone already.
        let _ = self.tracer.kill();
        let _ = self.tracer.wait();
    }
}

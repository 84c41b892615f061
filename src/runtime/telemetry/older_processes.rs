//! Tracks the edges (sidecars), connectors and backup processes that use this node and run an older version than the
//! node, so that an operator can find those that an upgrade has left behind.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Longer than the pause between two calls of a standby.
const REMEMBERED: Duration = Duration::from_secs(60);
const MAX_PROCESSES: usize = 256;
const MAX_TEXT_CHARS: usize = 300;

static HEARD: Mutex<BTreeMap<OlderProcess, Instant>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct OlderProcess {
    /// `edge`, `connector` or `backup`.
    pub kind: &'static str,
    pub name: String,
    /// `None` for 1.1.0 and earlier, if the process does not name its version.
    pub version: Option<String>,
}

/// Notes that a process is in use, if it is older than this node.
pub fn note_process(kind: &'static str, version: Option<&str>, name: impl FnOnce() -> String) {
    if version.is_some_and(|version| !is_older(version, env!("CARGO_PKG_VERSION"))) {
        return;
    }
    let short = |text: &str| text.chars().filter(|it| !it.is_control()).take(MAX_TEXT_CHARS).collect();
    let process = OlderProcess { kind, name: short(&name()), version: version.map(short) };
    let mut heard = HEARD.lock();
    heard.retain(|_, at| at.elapsed() < REMEMBERED);
    if heard.len() < MAX_PROCESSES || heard.contains_key(&process) {
        heard.insert(process, Instant::now());
    }
}

/// The older processes of the last minute.
pub fn older_processes() -> Vec<OlderProcess> {
    HEARD.lock().iter().filter(|(_, at)| at.elapsed() < REMEMBERED).map(|(process, _)| process.clone()).collect()
}

/// False for a text that is no version.
fn is_older(version: &str, than: &str) -> bool {
    let numbers = |text: &str| text.split(['.', '-', '+']).take(3).map(|part| part.parse().ok()).collect();
    let (version, than): (Option<Vec<u64>>, _) = (numbers(version), numbers(than));
    version.is_some() && version < than
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        for (version, expected) in [("1.9.7", true), ("1.10.0", false), ("2.0.0-rc1", false), ("", false), ("x", false)]
        {
            assert_eq!(is_older(version, "1.10.0"), expected, "{version}");
        }
    }
}

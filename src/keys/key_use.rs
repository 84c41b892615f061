//! Records when each API key was last presented to this process, and keeps these times in a file across restarts.
//!
//! The file is only for people who look for unused keys. So it is not synced, and without it, or with a damaged one, the
//! observation begins again.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use quorate_io::atomic_file::{self, Access, Durability};
use quorate_wire::quorate::v1 as wire;
use serde::{Deserialize, Serialize};

/// The name of the file, in the directory of a node or an edge.
pub const KEY_USE_FILE: &str = "key-use.json";

/// The time in seconds since 1970.
pub(super) fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// The last use of one key, in seconds since 1970; 0 for none.
#[derive(Debug, Default)]
pub(super) struct LastUse(AtomicU64);

impl LastUse {
    /// Notes a use. All threads share the value, so it is written once a second, not by each call.
    pub(super) fn note(&self, time_s: u64) {
        if self.0.load(Relaxed) < time_s {
            self.0.store(time_s, Relaxed);
        }
    }

    pub(super) fn get(&self) -> Option<u64> {
        Some(self.0.load(Relaxed)).filter(|time_s| *time_s != 0)
    }
}

/// The last uses of all keys. Times are in seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUses {
    /// Earlier uses are not known.
    pub observed_since: u64,
    /// The keys that were presented since then, by name.
    pub last_used: BTreeMap<String, u64>,
}

impl KeyUses {
    /// Reads the file in `directory`; `None` if it is missing or damaged.
    pub(super) fn read(directory: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(directory.join(KEY_USE_FILE)).ok()?).ok()
    }

    /// Replaces the file in `directory`.
    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        let path = directory.join(KEY_USE_FILE);
        let bytes = serde_json::to_vec(self)?;
        atomic_file::replace(&path, &path.with_extension("tmp"), &bytes, Access::OwnerOnly, Durability::Unsynced)
    }

    /// The answer to `ListKeyUse`, without other nodes.
    pub fn into_message(self) -> wire::ListKeyUseResponse {
        let time = |time_s: u64| Some(prost_types::Timestamp { seconds: time_s.try_into().ok()?, nanos: 0 });
        let keys = self.last_used.into_iter().map(|(name, time_s)| wire::KeyUse { name, last_used: time(time_s) });
        wire::ListKeyUseResponse {
            keys: keys.collect(),
            observed_since: time(self.observed_since),
            other_nodes: Vec::new(),
        }
    }
}

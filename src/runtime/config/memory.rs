//! The sections `[cache]` and `[store]` of a node's configuration: the memory for caches and for RocksDB, and the
//! settings for the database's disk.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

pub use quorate_io::process_memory::buffer_size;
use quorate_io::process_memory::{self, AMPLE_MIB, machine_memory, shrunk, usable, usable_at_start, usable_with};
use serde::{Deserialize, Serialize};

use super::section::section;
use super::{ConfigError, ValueError, invalid, variable};
use crate::{log_info, log_warn};

/// An amount of memory: a part of what the process may use, or in MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "MemoryText", into = "String")]
pub enum MemorySize {
    /// Per cent of the usable memory, less what a node needs for its work.
    Percent(u8),
    /// MiB.
    Mib(u64),
}

/// The value as written in a file.
#[derive(Deserialize)]
#[serde(untagged, expecting = "write a whole number of MiB, or a percentage such as \"25%\"")]
enum MemoryText {
    Number(u64),
    Text(String),
}

/// One TiB: a larger value is probably a wrong unit.
const MAX_MIB: u64 = 1 << 20;
/// The process needs the rest for everything else.
const MAX_PERCENT: u8 = 80;

/// What a small node needs under load, without any copies of data.
const WORKING_BYTES: u64 = 192 << 20;
/// Each CPU brings five or six threads, and each busy thread keeps a heap of its own.
const MIB_PER_CPU: u64 = 32;

fn share(percent: u8, usable_bytes: u64) -> u64 {
    usable_bytes.saturating_sub(WORKING_BYTES) * u64::from(percent) / 100
}

impl MemorySize {
    /// The number of bytes on this machine.
    pub fn bytes(self) -> usize {
        let bytes = match self {
            Self::Percent(0) => 0,
            Self::Percent(percent) => share(percent, usable()),
            Self::Mib(mib) => mib << 20,
        };
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }
}

impl FromStr for MemorySize {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let wrong =
            || format!("write 0% to {MAX_PERCENT}% of the memory, or 0 to {MAX_MIB} for MiB, for example 25% or 512");
        let found = match text.strip_suffix('%') {
            Some(percent) => percent.parse().ok().filter(|percent| *percent <= MAX_PERCENT).map(Self::Percent),
            None => text.parse().ok().filter(|mib| *mib <= MAX_MIB).map(Self::Mib),
        };
        found.ok_or_else(wrong).map_err(ValueError)
    }
}

impl TryFrom<MemoryText> for MemorySize {
    type Error = ValueError;

    fn try_from(written: MemoryText) -> Result<Self, ValueError> {
        match written {
            MemoryText::Number(mib) => mib.to_string().parse(),
            MemoryText::Text(text) => text.parse(),
        }
    }
}

impl fmt::Display for MemorySize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Percent(percent) => write!(f, "{percent}%"),
            Self::Mib(mib) => mib.fmt(f),
        }
    }
}

impl From<MemorySize> for String {
    fn from(memory: MemorySize) -> Self {
        memory.to_string()
    }
}

/// Makes the budgets of this process follow `limits.memory_mib`. Must be called before any budget is computed.
pub fn limit_memory(mib: u64) {
    process_memory::state(mib);
    let memory_mib = usable() >> 20;
    if mib == 0 && Some(usable()) == machine_memory() && variable("KUBERNETES_SERVICE_HOST").is_some() {
        log_warn!(
            memory_mib,
            "this pod has no memory limit, so the caches follow the memory of its whole machine; set limits.memory_mib \
             (`memoryMiB` in the Helm chart)"
        );
    } else {
        log_info!(memory_mib, "the caches and buffers follow this much memory");
    }
}

/// Whether the process has less than 1 GiB of memory, as far as that is known before flags and files are read.
pub(crate) fn is_memory_scarce() -> bool {
    usable_at_start() >> 20 < AMPLE_MIB
}

/// The number of CPUs that sizes threads and queues: those of the process, but no more than its memory can feed. For example,
/// a container of 256 MiB on a machine with 64 CPUs counts 8.
pub fn usable_cpus() -> usize {
    static CPUS: LazyLock<usize> = LazyLock::new(|| {
        cpus_within(std::thread::available_parallelism().map_or(1, usize::from), usable_at_start() >> 20)
    });
    *CPUS
}

fn cpus_within(cpus: usize, memory_mib: u64) -> usize {
    usize::try_from(memory_mib / MIB_PER_CPU).map_or(cpus, |fed| cpus.min(fed)).max(1)
}

section! {
    /// Memory for copies of data in the database.
    #[derive(Debug)]
    CacheSection, CacheOverrides, "cache" {
        /// Memory for relationships, so that checks need not read the database: in MiB, or as a percentage; 0: off [default:
        /// 25%]
        #[arg(value_name = "MIB|PERCENT%")]
        graph: MemorySize = MemorySize::Percent(25), "cache-graph", "QUORATE_CACHE_GRAPH";
    }
}

// `[store]`: the memory that RocksDB may use, and its disk.

/// One TiB: a larger value is probably a wrong unit.
const MAX_STORE_MIB: u64 = 1 << 20;
/// The block cache and the write buffers of a node with ample memory.
const STORE_BUFFER_MIB: usize = 64;
/// Half of the disk.
const MAX_RESERVE_PERCENT: u8 = 50;

section! {
    /// Memory and disk of the embedded database.
    #[derive(Debug)]
    StoreSection, StoreOverrides, "store" {
        /// Memory for blocks read from disk, in MiB [default: 64, or a sixteenth of the memory]
        #[arg(value_name = "MIB")]
        block_cache_mib: u64 = STORE_BUFFER_MIB as u64, "block-cache-mib", "QUORATE_BLOCK_CACHE_MIB";
        /// Memory for writes that are not yet in a table file, in MiB [default: 64, or a sixteenth of the memory]
        #[arg(value_name = "MIB")]
        write_buffer_mib: u64 = STORE_BUFFER_MIB as u64, "write-buffer-mib", "QUORATE_WRITE_BUFFER_MIB";
        /// Share of the disk that is reserved for writes that revoke access; 0: none [default: 5]
        #[arg(value_name = "PERCENT")]
        disk_reserve_percent: u8 = 5, "disk-reserve-percent", "QUORATE_DISK_RESERVE_PERCENT";
        /// Interval at which all files are read to find corruption [default: 86400000]
        #[arg(value_name = "MS")]
        scrub_interval_ms: u64 = 86_400_000, "scrub-interval-ms", "QUORATE_SCRUB_INTERVAL_MS";
        /// Longest interval between full compactions, which remove deleted data from the disk; 0: none [default: 604800000]
        #[arg(value_name = "MS")]
        compaction_interval_ms: u64 = 604_800_000, "compaction-interval-ms", "QUORATE_COMPACTION_INTERVAL_MS";
    }
}

impl StoreOverrides {
    /// The defaults that follow from `limits.memory_mib`.
    pub(super) fn for_memory(stated_mib: u64) -> Self {
        let mib = Some(shrunk(STORE_BUFFER_MIB, usable_with(stated_mib)) as u64);
        Self { block_cache_mib: mib, write_buffer_mib: mib, ..Self::default() }
    }
}

impl StoreSection {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        for (key, value) in
            [("store.block_cache_mib", self.block_cache_mib), ("store.write_buffer_mib", self.write_buffer_mib)]
        {
            if !(1..=MAX_STORE_MIB).contains(&value) {
                return Err(invalid(key, format!("is {value}; use 1 to {MAX_STORE_MIB}")));
            }
        }
        if self.disk_reserve_percent > MAX_RESERVE_PERCENT {
            let what = format!("is {}; use 0 to {MAX_RESERVE_PERCENT}", self.disk_reserve_percent);
            return Err(invalid("store.disk_reserve_percent", what));
        }
        if (1..1_000).contains(&self.compaction_interval_ms) {
            let what = format!("is {}; use at least 1000 (a second), or 0 for none", self.compaction_interval_ms);
            return Err(invalid("store.compaction_interval_ms", what));
        }
        if self.scrub_interval_ms == 0 {
            return Err(invalid("store.scrub_interval_ms", "is 0; use at least 1".to_owned()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_memory_size_is_a_percentage_or_a_number_of_mib() {
        for (text, memory) in
            [("25%", MemorySize::Percent(25)), ("512", MemorySize::Mib(512)), ("0", MemorySize::Mib(0))]
        {
            assert_eq!(text.parse(), Ok(memory));
            assert_eq!(memory.to_string(), text);
        }
        for bad in ["", "%", "81%", "-1", "1GiB", "0.5", "2000000"] {
            assert!(bad.parse::<MemorySize>().is_err(), "{bad:?}");
        }
        assert_eq!(MemorySize::Mib(3).bytes(), 3 << 20);
        assert_eq!(MemorySize::Percent(0).bytes(), 0);
        let some = MemorySize::Percent(10).bytes();
        let more = MemorySize::Percent(20).bytes();
        assert!(some > 1 << 20 && more > some && more < 1 << 50);
    }

    #[test]
    fn buffers_shrink_with_the_memory() {
        assert_eq!([16, 256, 512, 1_024, 65_536].map(|mib: u64| shrunk(64, mib << 20)), [4, 16, 32, 64, 64]);
        assert_eq!([128, 256, 512, 65_536].map(|mib: u64| share(25, mib << 20) >> 20), [0, 16, 80, 16_336]);
    }

    #[test]
    fn little_memory_limits_the_cpus_that_count() {
        assert_eq!(
            [0, 31, 256, 1_024, 2_047, 2_048, 65_536].map(|mib| cpus_within(64, mib)),
            [1, 1, 8, 32, 63, 64, 64]
        );
        assert_eq!([1, 2, 8].map(|cpus| cpus_within(cpus, 256)), [1, 2, 8]);
    }

    #[test]
    fn a_memory_size_in_toml_is_a_number_or_a_string() {
        let graph = |text: &str| toml::from_str::<CacheOverrides>(text).map(|cache| cache.graph);
        assert_eq!(graph("graph = 0").unwrap(), Some(MemorySize::Mib(0)));
        assert_eq!(graph("graph = \"10%\"").unwrap(), Some(MemorySize::Percent(10)));
        assert!(graph("graph = \"much\"").is_err());
        let printed = toml::to_string(&CacheOverrides::default().resolve()).unwrap();
        assert_eq!(printed, "graph = \"25%\"\n");
        assert_eq!(graph(&printed).unwrap(), Some(MemorySize::Percent(25)));
    }
}

//! How much memory this process may use, and the sizes that follow from that. Nodes and edges size their budgets by it.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::model::limits;

/// From this much memory on, nothing is made smaller.
pub const AMPLE_MIB: u64 = 1_024;
/// The assumed memory if the system does not report it.
const UNKNOWN: u64 = 1 << 30;

/// The value of a node's `limits.memory_mib`. Like the limit of a control group, it is a property of the whole process.
static STATED_MIB: AtomicU64 = AtomicU64::new(0);

/// Limits the memory to `mib`, unless that is 0. Must be called before any budget is computed.
pub fn state(mib: u64) {
    STATED_MIB.store(mib, Ordering::Relaxed);
}

/// The memory of the process, in bytes.
pub fn usable() -> u64 {
    match STATED_MIB.load(Ordering::Relaxed) {
        0 => usable_at_start(),
        mib => usable_with(mib),
    }
}

/// The same, as far as it is known before flags and files are read.
pub fn usable_at_start() -> u64 {
    let stated = std::env::var("QUORATE_MEMORY_MIB").ok().and_then(|mib| mib.parse().ok());
    usable_with(stated.unwrap_or(0))
}

/// The least of the machine's memory, the limit of the process's control groups, and `stated_mib` unless that is 0.
pub fn usable_with(stated_mib: u64) -> u64 {
    let stated = (stated_mib > 0).then(|| stated_mib.saturating_mul(1 << 20));
    let limit = group_limit(&read(Path::new("/proc/self/cgroup")), Path::new("/sys/fs/cgroup"));
    [stated, limit, machine_memory()].into_iter().flatten().min().unwrap_or(UNKNOWN)
}

pub fn machine_memory() -> Option<u64> {
    read(Path::new("/proc/meminfo")).lines().find_map(|line| {
        let kib = line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB")?;
        kib.trim().parse::<u64>().ok().map(|kib| kib << 10)
    })
}

/// The size of a buffer that has the size `full` in a process with 1 GiB of memory or more. With less, all buffers shrink
/// in proportion, down to a sixteenth.
pub fn buffer_size(full: usize) -> usize {
    shrunk(full, usable())
}

/// The same for a process with `usable_bytes`.
pub fn shrunk(full: usize, usable_bytes: u64) -> usize {
    let mib = (usable_bytes >> 20).clamp(AMPLE_MIB / 16, AMPLE_MIB);
    usize::try_from(full as u64 * mib / AMPLE_MIB).unwrap_or(full)
}

/// The most memory that one decoded request may take. The longest message fits if it consists of texts.
pub fn request_limit() -> usize {
    buffer_size(limits::REQUEST_MEMORY_BYTES).max(4 * limits::MESSAGE_BYTES)
}

/// The memory for the bytes of all requests that are not decoded yet. The longest message fits.
pub fn bodies_limit() -> usize {
    buffer_size(limits::GRPC_BODIES_BYTES).max(2 * limits::MESSAGE_BYTES)
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The lowest memory limit of control groups below `root`: `0::/name` in version 2, `4:memory:/name` in version 1.
fn group_limit(groups: &str, root: &Path) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let (controller, name) = line.split_once(':')?.1.split_once(":/")?;
        let (directory, files) = match controller {
            "" => (root.join(name), [("memory.max", ""), ("memory.high", "")]),
            // The second has the limit of parents that a container cannot see.
            "memory" => (
                root.join("memory").join(name),
                [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit")],
            ),
            _ => return None,
        };
        let number = |path: &Path, label: &str| {
            read(path).lines().find_map(|line| line.strip_prefix(label)?.trim().parse::<u64>().ok())
        };
        directory
            .ancestors()
            .flat_map(|directory| files.map(|(file, label)| number(&directory.join(file), label)))
            .flatten()
            .min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_of_control_groups_limit_the_memory() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("outer/memory.max", "4096\n");
        write("outer/inner/memory.max", "max\n");
        // In a container, only the root of its own group may be visible.
        write("memory/memory.limit_in_bytes", "8192\n");
        let limit = |groups: &str| group_limit(groups, root.path());
        assert_eq!(limit("0::/outer/inner\n"), Some(4096));
        assert_eq!(limit("5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n0::/none\n"), Some(8192));
        assert_eq!(limit("0::/none\n"), None);
        assert_eq!(limit(""), None);
        write("outer/memory.high", "2048\n");
        write("memory/memory.stat", "cache 1\nhierarchical_memory_limit 1024\n");
        assert_eq!([limit("0::/outer/inner\n"), limit("4:memory:/docker/a\n")], [Some(2048), Some(1024)]);
    }
}

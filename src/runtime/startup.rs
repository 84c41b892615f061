//! Prepares the process for any command, before it has threads: its allocators, huge pages, and its limit of open files.
//!
//! Only `main` calls this. A library, such as an embedded edge, must change nothing about its process.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::is_memory_scarce;

/// With these, the allocators of our code and of RocksDB keep little freed memory. By default, they keep enough during an
/// import to get a small node killed. With any delay, mimalloc keeps 100 MiB more during large deletions.
const FRUGAL_ALLOCATORS: [(&str, &str); 2] = [("MIMALLOC_PURGE_DELAY", "0"), ("MALLOC_ARENA_MAX", "2")];
/// The limits of open files to try if the system names no maximum, or refuses it. On macOS there is none by default, the limit
/// in force is 256, and the kernel refuses more than a number of its own, which is normally no less than the last one of these.
const SENSIBLE_FILE_LIMITS: [u64; 2] = [1 << 16, 10_240];

/// The first step of `main`. If the system refuses a part of it, the program works as it is.
pub fn prepare_process() {
    if is_memory_scarce() {
        restart_with_frugal_allocators();
    }
    #[cfg(target_os = "linux")]
    disable_huge_pages();
    raise_file_limit();
}

/// Allocators read their settings before `main`, so the program begins again, in the same process, with those that are missing.
fn restart_with_frugal_allocators() {
    let missing: Vec<_> = FRUGAL_ALLOCATORS.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()).collect();
    let mut arguments = std::env::args_os();
    // The loader removes the second from the environment of a program with capabilities, which must not begin again for ever.
    if missing.first() == FRUGAL_ALLOCATORS.first()
        && let (Ok(program), Some(name)) = (std::env::current_exe(), arguments.next())
    {
        let _ = Command::new(program).arg0(name).args(arguments).envs(missing).exec();
    }
}

/// The kernels of Debian and RHEL give transparent huge pages unasked. Each busy thread then holds mostly empty pages of
/// 2 MiB: with 64 CPUs, a node takes five times the memory. mimalloc's own variable leaves the choice to the user.
#[cfg(target_os = "linux")]
fn disable_huge_pages() {
    if crate::config::variable("MIMALLOC_ALLOW_THP").is_none() {
        let _ = nix::sys::prctl::set_thp_disable(true);
    }
}

/// Raises the soft limit of open files as far as the system allows: systemd and containerd set it to 1,024. Listeners warn
/// if the limit in force is too low.
fn raise_file_limit() {
    let Rlimit { current: Some(soft), maximum } = getrlimit(Resource::Nofile) else { return };
    for wanted in higher_file_limits(soft, maximum) {
        if setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).is_ok() {
            break;
        }
    }
}

/// The limits above `soft` to try, the highest first.
fn higher_file_limits(soft: u64, maximum: Option<u64>) -> Vec<u64> {
    let is_allowed = |wanted: &u64| *wanted > soft && maximum.is_none_or(|maximum| *wanted <= maximum);
    maximum.into_iter().chain(SENSIBLE_FILE_LIMITS).filter(is_allowed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_limit_is_raised_even_if_the_system_names_no_maximum() {
        let higher = higher_file_limits;
        assert_eq!(higher(256, None), SENSIBLE_FILE_LIMITS);
        assert_eq!(higher(20_000, None), [1 << 16]);
        assert_eq!(higher(1_024, Some(4_096)), [4_096], "never above the maximum");
        assert_eq!(higher(1_024, Some(1 << 20)), [1 << 20, 1 << 16, 10_240]);
        assert!(higher(4_096, Some(4_096)).is_empty() && higher(1 << 20, None).is_empty());
    }
}

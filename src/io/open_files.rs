//! Reads the process's limit of open files, and tells a listener when too few descriptors are left for a new connection.

use std::os::fd::{AsFd, AsRawFd as _};

use rustix::process::{Resource, getrlimit};

/// The descriptors that clients must not take. The process needs them for its own calls: an edge, to reconnect to its node.
const SPARE_DESCRIPTORS: u64 = 64;

/// The soft limit of open files.
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Whether a new connection would take one of the spare descriptors, which are those with the highest numbers.
///
/// The system always assigns the lowest free number, so a copy of any open descriptor shows it. That also counts the
/// connections of other listeners, and the files of an application that embeds an edge.
pub(crate) fn only_spare_ones_are_free(open: impl AsFd) -> bool {
    let lowest_free = open.as_fd().try_clone_to_owned().map(|copy| u64::from(copy.as_raw_fd().unsigned_abs()));
    !lowest_free.is_ok_and(|number| number < limit().saturating_sub(SPARE_DESCRIPTORS))
}

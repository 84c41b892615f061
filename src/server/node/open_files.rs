//! Raises this process's limit of open files, and caps the connections by it: a node whose clients use up the file
//! descriptors could not open the files of its database.

use quorate_runtime::security::ConnectionLimits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::peer_listener;

/// For the operator's machines: a scraper, probes, people.
pub(super) const METRICS_CONNECTIONS: ConnectionLimits = ConnectionLimits { max_total: 128, max_per_address: None };
/// One file in `RESERVED_PART` is reserved for other uses than connections, and at least `MIN_RESERVED`.
const RESERVED_PART: u64 = 4;
const MIN_RESERVED: u64 = 128;
/// The limits to try if the system names no maximum, or refuses it. On macOS there is none by default, the limit in force
/// is 256, and the kernel refuses more than a number of its own, which is normally no less than the last one of these.
const SENSIBLE: [u64; 2] = [1 << 16, 10_240];
/// The minimum number of connections for a client listener, whatever the system allows.
const MIN_CONNECTIONS: usize = 16;

/// Raises the limit of open files as far as the system allows, and returns it.
pub(super) fn raise() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let Some(soft) = current else { return u64::MAX };
    let mut refused = None;
    for wanted in higher(soft, maximum) {
        match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }) {
            // Read again, since a system may silently set less.
            Ok(()) => return getrlimit(Resource::Nofile).current.unwrap_or(wanted),
            Err(error) => refused = Some(error),
        }
    }
    if let Some(error) = refused {
        tracing::warn!(%error, soft, "the limit of open files cannot be raised");
    }
    soft
}

/// The limits above `soft` to try, the highest first.
fn higher(soft: u64, maximum: Option<u64>) -> Vec<u64> {
    let is_allowed = |wanted: &u64| *wanted > soft && maximum.is_none_or(|maximum| *wanted <= maximum);
    maximum.into_iter().chain(SENSIBLE).filter(is_allowed).collect()
}

/// The connections that each of the client `listeners` may have, if `wanted` are configured and `files` may be open.
pub(super) fn connections(wanted: usize, listeners: usize, files: u64) -> usize {
    let reserved = (files / RESERVED_PART).max(MIN_RESERVED);
    let others = peer_listener::CONNECTIONS.max_total.min(max_share(files))
        + METRICS_CONNECTIONS.max_total.min(max_share(files));
    let left = files.saturating_sub(reserved).saturating_sub(others as u64);
    let each = usize::try_from(left).unwrap_or(usize::MAX) / listeners.max(1);
    let fits = wanted.min(each.max(MIN_CONNECTIONS));
    if fits < wanted {
        tracing::warn!(
            files,
            wanted,
            fits,
            "limits.connections exceeds the system's limit of open files; the smaller number applies"
        );
    }
    fits
}

/// The most connections that are counted for one of the other listeners: a sixteenth of all files.
fn max_share(files: u64) -> usize {
    usize::try_from(files / 16).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_limit_is_raised_even_if_the_system_names_no_maximum() {
        assert_eq!(higher(256, None), SENSIBLE);
        assert_eq!(higher(20_000, None), [1 << 16]);
        assert_eq!(higher(1_024, Some(4_096)), [4_096], "never above the maximum");
        assert_eq!(higher(1_024, Some(1 << 20)), [1 << 20, 1 << 16, 10_240]);
        assert!(higher(4_096, Some(4_096)).is_empty() && higher(1 << 20, None).is_empty());
    }

    #[test]
    fn connections_leave_room_for_the_database() {
        assert_eq!(connections(10_000, 2, 1 << 20), 10_000);
        assert_eq!(connections(10_000, 1, u64::MAX), 10_000);
        let few = connections(10_000, 2, 1_024);
        assert!(few >= 200 && 2 * few <= 1_024 * 3 / 4, "{few}");
        assert_eq!(connections(10_000, 1, 64), MIN_CONNECTIONS);
        assert_eq!(connections(5, 1, 64), 5);
    }
}

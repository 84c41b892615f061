//! Caps the connections by this process's limit of open files: a node whose clients use up the file descriptors could not
//! open the files of its database.

use quorate_runtime::security::ConnectionLimits;

use super::peer_listener;

/// For the operator's machines: a scraper, probes, people.
pub(super) const METRICS_CONNECTIONS: ConnectionLimits = ConnectionLimits { max_total: 128, max_per_address: None };
/// One file in `RESERVED_PART` is reserved for other uses than connections, and at least `MIN_RESERVED`.
const RESERVED_PART: u64 = 4;
const MIN_RESERVED: u64 = 128;
/// The minimum number of connections for a client listener, whatever the system allows.
const MIN_CONNECTIONS: usize = 16;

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
    fn connections_leave_room_for_the_database() {
        assert_eq!(connections(10_000, 2, 1 << 20), 10_000);
        assert_eq!(connections(10_000, 1, u64::MAX), 10_000);
        let few = connections(10_000, 2, 1_024);
        assert!(few >= 200 && 2 * few <= 1_024 * 3 / 4, "{few}");
        assert_eq!(connections(10_000, 1, 64), MIN_CONNECTIONS);
        assert_eq!(connections(5, 1, 64), 5);
    }
}

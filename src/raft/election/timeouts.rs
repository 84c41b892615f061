//! The settings for openraft: when to stand for election, when to make a snapshot, how much log to keep.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::replica_error::ReplicaError;
use crate::replica_options::ReplicaOptions;

/// Returns openraft's shortest and longest election timeout, in milliseconds, for a node that stands for election after
/// a silence of `shortest` to `longest`. Openraft waits twice: first for its longest timeout, during which all nodes
/// stay with the leader, and then for a time between the two. So each is set to half. The shortest is also the time
/// that a voter has to answer.
///
/// A node outside of the home region begins after those inside have had their turn, and stays with the leader only
/// until the first of them begins, so that it can vote for that candidate. With 1000 and 2000 ms, openraft's timeouts are 500
/// and 1000, and nodes inside begin 1500 to 2000 ms after they last heard from the leader; outside, the timeouts are
/// 1000 and 1500: such a node stays with the leader for 1500 ms and begins after 2500 to 3000.
fn election_timeout((shortest, longest): (Duration, Duration), abroad: bool) -> (u64, u64) {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX / 4);
    // Rounded so that the timeouts differ if the silences do, and no wait is shorter than `shortest`.
    let shortest = millis(shortest) / 2;
    let longest = millis(longest).div_ceil(2);
    if abroad { (longest, longest + shortest) } else { (shortest, longest) }
}

/// Returns how long openraft's leader waits for the answer to a heartbeat, in milliseconds, if a heartbeat is sent
/// every `heartbeat` and the lease lasts for `lease`.
///
/// openraft calls this the heartbeat interval, and a heartbeat's call is cancelled after it. So a node can lead only if a
/// majority of the voters answers within this time. That must be possible for distant voters too, so the limit is not
/// the short time between two heartbeats; `heartbeats::send_heartbeats` sends those. The limit is two fifths of the lease:
/// if answers take three tenths, a lost heartbeat does not end the lease, since the previous and the next one are
/// answered within the other three fifths; and an answer that is late by a tenth still counts. The limit must end before
/// `shortest`, openraft's shortest election timeout.
fn answer_limit(heartbeat: u64, shortest: u64, lease: u64) -> u64 {
    heartbeat.max(lease * 2 / 5).min(shortest - 1)
}

/// openraft's settings, for a node that is outside of the home region or not.
pub(crate) fn raft_config(options: &ReplicaOptions, abroad: bool) -> Result<Config, ReplicaError> {
    let (shortest, longest) = election_timeout(options.election_timeout, abroad);
    let heartbeat = u64::try_from(options.heartbeat.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: format!("{:016x}", options.membership.lineage),
        heartbeat_interval: answer_limit(heartbeat, shortest, longest),
        election_timeout_min: shortest,
        election_timeout_max: longest,
        enable_heartbeat: false,
        // A node that was cut off must not depose a healthy leader when it comes back (Raft dissertation, section 9.6).
        enable_pre_vote: Some(true),
        // A leader without answers from a majority is silent for this long, so that the others can elect a reachable
        // leader. Then it sends again for as long, to find its followers if they elected nobody.
        quorum_loss_probe_interval: Some(2 * longest),
        // Otherwise a former leader would start an election at once, without a pre-vote, and before it has found out whether it
        // is a copy or has lost entries.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_after_entries),
        // `log_retention` decides how much of the log is kept.
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: 1024,
        ..Config::default()
    };
    config.validate().map_err(|error| ReplicaError::Settings(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCES: [(u64, u64); 6] = [(1000, 2000), (500, 1000), (300, 301), (301, 302), (30, 31), (100, 600_000)];

    fn timeout((shortest, longest): (u64, u64), abroad: bool) -> (u64, u64) {
        election_timeout((Duration::from_millis(shortest), Duration::from_millis(longest)), abroad)
    }

    #[test]
    fn a_node_stands_for_election_within_the_silence_that_was_asked_for() {
        for (shortest, longest) in SILENCES {
            let (wait, lease) = timeout((shortest, longest), false);
            assert!(wait < lease, "openraft wants some time between the two");
            assert!(wait + lease >= shortest, "{shortest}: {}", wait + lease);
            // openraft's random timeout is below the end of its range.
            assert!(lease + lease - 1 <= longest, "{longest}: {}", lease + lease - 1);
        }
    }

    #[test]
    fn one_heartbeat_may_be_lost_however_far_away_the_voters_are_that_a_leader_can_lead() {
        // With the defaults, voters that are 300 ms away are among them.
        let (shortest, lease) = timeout((1000, 2000), false);
        assert_eq!(answer_limit(100, shortest, lease), 400);
        for silence in SILENCES {
            for abroad in [false, true] {
                let (shortest, lease) = timeout(silence, abroad);
                let limit = answer_limit(1, shortest, lease);
                assert!(limit < shortest, "openraft wants some time between the two");
                let answered = lease * 3 / 10;
                assert!(answered + limit + answered <= lease, "{silence:?}: {limit}");
            }
        }
        assert_eq!(answer_limit(450, 500, 1000), 450, "never before the next heartbeat");
    }

    #[test]
    fn who_is_abroad_stands_for_election_after_those_at_home_and_votes_for_them_at_once() {
        for silence in SILENCES {
            let (home_wait, home_lease) = timeout(silence, false);
            let home_first = home_lease + home_wait;
            let home_last = home_lease + home_lease;
            let (wait, lease) = timeout(silence, true);
            assert!(wait < lease, "openraft wants some time between the two");
            assert!(
                lease <= home_first,
                "it holds to the leader until somebody at home stands for election, and no longer"
            );
            assert!(lease + wait > home_last, "those at home come first");
        }
    }
}

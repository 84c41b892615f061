//! Converts the status of a Raft replica to the status message of `quorate.v1`.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::model::{LocalityName, millis};
use quorate_raft::{LocalReadStatus, MemberStatus, ReplicaStatus, Role, SnapshotProgress};
use quorate_runtime::telemetry::{Event, Latency, METRICS, OlderProcess, Sample};
use quorate_state_machine::SupportedLevels;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::status_response::State;

/// The status of a node that belongs to no cluster.
pub(super) fn waiting_status() -> wire::StatusResponse {
    wire::StatusResponse {
        state: State::Waiting.into(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        checks_answered: Some(METRICS.checks.get()),
        writes_committed: Some(METRICS.writes.get()),
        leader_changes: Some(METRICS.leader_changes.get()),
        highest_feature_level: SupportedLevels::supported_here().highest.number(),
        ..Default::default()
    }
}

/// The status of a cluster member. Leaves out the warnings, the continuous backups, and `last_hour` (the per-minute
/// statistics), which are added later.
pub(super) fn member_status(status: &ReplicaStatus, state_age: Option<Duration>) -> wire::StatusResponse {
    let state = match status.role {
        Role::Learner => State::Learner,
        Role::Follower => State::Follower,
        Role::Candidate => State::Candidate,
        Role::Leader => State::Leader,
        Role::Stopped => State::Faulted,
        Role::Removed => State::Removed,
        Role::Fenced => State::Fenced,
    };
    wire::StatusResponse {
        state: state.into(),
        node_id: status.node_id.0,
        lineage: format!("{:016x}", status.lineage),
        term: status.term,
        leader_id: status.leader.unwrap_or_default().0,
        last_log_index: status.last_log,
        committed_index: status.committed,
        applied_index: status.applied.revision.index(),
        snapshot_index: status.snapshot,
        purged_index: status.purged,
        oldest_index: status.oldest.index(),
        state_hash: blake3::Hash::from_bytes(status.applied.chain).to_hex().to_string(),
        members: status.members.iter().map(from_member).collect(),
        log_entries_appended: status.log_entries_appended,
        log_fsyncs: status.log_fsyncs,
        state_age_ms: state_age.map(millis),
        feature_level: status.settings.level.number(),
        highest_feature_level: status.supported.highest.number(),
        home_region: name_or_empty(status.settings.home_region.as_ref()),
        closed: status.settings.is_closed,
        local_reads: from_local_reads(&status.local_reads),
        confirmed_ms: status.confirmed.map(millis),
        last_handover: status.last_handover.as_ref().map(|handover| wire::LeaderHandover {
            reason: handover.reason.code().to_owned(),
            from_node_id: handover.from.0,
            to_node_id: handover.to.0,
            detail: handover.detail.clone(),
            age_ms: millis(handover.age),
        }),
        ..waiting_status()
    }
}

fn name_or_empty(name: Option<&LocalityName>) -> String {
    name.map(ToString::to_string).unwrap_or_default()
}

fn from_member(member: &MemberStatus) -> wire::Member {
    wire::Member {
        node_id: member.node_id.0,
        client_address: member.address.client.clone(),
        peer_address: member.address.peer.clone(),
        voter: member.voter,
        matched_index: member.matched,
        region: name_or_empty(member.locality.region.as_ref()),
        zone: name_or_empty(member.locality.zone.as_ref()),
        round_trip_ms: member.round_trip.map(millis),
    }
}

/// `None` while no region has local reads, and no write waits for an earlier lease.
fn from_local_reads(status: &LocalReadStatus) -> Option<wire::LocalReads> {
    let is_on = !status.regions.is_empty() || !status.holders.is_empty();
    let mut awaited = BTreeMap::new();
    for (node_id, progress) in status.holders.iter().filter_map(|holder| Some((holder.node_id.0, holder.progress?))) {
        // After a crash, a node is listed with two processes. The earlier one comes first, and holds writes up.
        awaited.entry(node_id).or_insert(wire::LeaseHolder { node_id, applied_index: progress.applied.index() });
    }
    is_on.then(|| wire::LocalReads {
        regions: status.regions.iter().map(ToString::to_string).collect(),
        lease_ms: status.lease_left.map(millis),
        lease_missing_ms: status.lease_missing.map(millis),
        stable_index: status.stable.index(),
        reads_by_lease: METRICS.local_reads.by_lease.get(),
        reads_by_read_index: METRICS.local_reads.by_read_index.get(),
        awaited: awaited.into_values().collect(),
    })
}

fn from_latency(Latency { calls, median, p99 }: Latency) -> wire::Latency {
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    wire::Latency { calls, median_us: micros(median), p99_us: micros(p99) }
}

pub(super) fn from_sample(sample: Sample) -> wire::Sample {
    wire::Sample {
        minute_ms: sample.minute_ms,
        checks: sample.checks.map(from_latency),
        writes: sample.writes.map(from_latency),
        lists: sample.lists.map(from_latency),
        errors: sample.errors,
        refusals: sample.refusals,
        cores: sample.cores,
        memory_bytes: sample.memory_bytes,
        disk_free_bytes: sample.disk.map_or(0, |disk| disk.free_bytes),
        disk_total_bytes: sample.disk.map_or(0, |disk| disk.total_bytes),
    }
}

pub(super) fn from_arrival(SnapshotProgress { from, bytes, total }: SnapshotProgress) -> wire::IncomingSnapshot {
    wire::IncomingSnapshot { from_node_id: from.0, bytes, total_bytes: total }
}

pub(super) fn from_event(Event { time_ms, kind, message }: Event) -> wire::ClusterEvent {
    wire::ClusterEvent { time_ms, kind: kind.code().to_owned(), message }
}

pub(super) fn from_process(OlderProcess { kind, name, version }: OlderProcess) -> wire::OlderProcess {
    wire::OlderProcess { kind: kind.to_owned(), name, version: version.unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_core::model::{Locality, Revision, TimestampMs};
    use quorate_raft::{AppliedMark, HolderProgress, HolderStatus};
    use quorate_runtime::telemetry::DiskSpace;
    use quorate_service::{ContinuousBackup, FeatureLevel, Footprint, Lineage, NodeId};
    use quorate_state_machine::{ClusterSettings, NodeAddress};

    use super::*;

    #[test]
    fn every_field_of_a_status_reaches_the_message() {
        let (name, ms) = (|name: &str| LocalityName::new(name).ok(), Duration::from_millis);
        let member = MemberStatus {
            node_id: NodeId(2),
            address: NodeAddress { client: "c:1".to_owned(), peer: "p:1".to_owned() },
            voter: true,
            matched: Some(14),
            round_trip: Some(ms(18)),
            locality: Locality { region: name("north"), zone: name("n-1") },
        };
        let process = |applied| HolderStatus {
            node_id: NodeId(31),
            registered_at: Revision::ZERO,
            progress: Some(HolderProgress { applied: Revision::new(applied), lease_left: ms(0), delay: ms(0) }),
        };
        let settings =
            ClusterSettings { level: FeatureLevel::new(2), home_region: name("south"), ..Default::default() };
        let status = ReplicaStatus {
            role: Role::Leader,
            node_id: NodeId(2),
            lineage: Lineage(0xab),
            term: 3,
            leader: Some(NodeId(4)),
            last_log: 5,
            committed: 6,
            applied: AppliedMark { revision: Revision::new(7), chain: [0xcd; 32], cluster_time: TimestampMs(0) },
            oldest: Revision::new(12),
            snapshot: 8,
            purged: 9,
            members: vec![member],
            log_entries_appended: 10,
            log_fsyncs: 11,
            store: Footprint::default(),
            settings: Arc::new(settings),
            supported: SupportedLevels { lowest: FeatureLevel::FIRST, highest: FeatureLevel::new(3) },
            local_reads: LocalReadStatus {
                regions: name("west").into_iter().collect(),
                lease_left: Some(ms(27)),
                lease_missing: Some(ms(33)),
                stable: Revision::new(28),
                holders: vec![process(32), process(40)],
            },
            confirmed: Some(ms(19)),
            last_handover: None,
            warnings: Vec::new(),
        };
        let found = member_status(&status, Some(ms(13)));
        assert_eq!((found.state(), found.node_id, found.term, found.leader_id), (State::Leader, 2, 3, 4));
        assert_eq!((found.last_log_index, found.committed_index, found.applied_index), (5, 6, 7));
        assert_eq!((found.snapshot_index, found.purged_index, found.oldest_index), (8, 9, 12));
        assert_eq!((found.log_entries_appended, found.log_fsyncs), (10, 11));
        assert_eq!((found.lineage.as_str(), found.state_hash.as_str()), ("00000000000000ab", &*"cd".repeat(32)));
        assert_eq!((found.members[0].matched_index, found.members[0].round_trip_ms), (Some(14), Some(18)));
        assert_eq!((found.confirmed_ms, found.state_age_ms), (Some(19), Some(13)));
        assert_eq!((found.members[0].region.as_str(), found.members[0].zone.as_str()), ("north", "n-1"));
        assert_eq!((found.feature_level, found.highest_feature_level, found.home_region.as_str()), (2, 3, "south"));
        assert_eq!(found.version, env!("CARGO_PKG_VERSION"));
        let reads = found.local_reads.expect("a region has local reads");
        assert_eq!((reads.lease_ms, reads.lease_missing_ms, reads.stable_index), (Some(27), Some(33), 28));
        assert_eq!(reads.regions, ["west"]);
        assert_eq!(reads.awaited, [wire::LeaseHolder { node_id: 31, applied_index: 32 }]);
    }

    #[test]
    fn every_field_of_a_sample_and_of_a_backup_reaches_the_message() {
        let found = from_sample(Sample {
            minute_ms: 20,
            checks: Some(Latency { calls: 21, median: Duration::from_micros(22), p99: Duration::from_micros(23) }),
            writes: None,
            lists: None,
            errors: 27,
            refusals: 28,
            cores: 0.5,
            memory_bytes: 24,
            disk: Some(DiskSpace { free_bytes: 25, total_bytes: 26 }),
        });
        let sample = wire::Sample {
            minute_ms: 20,
            checks: Some(wire::Latency { calls: 21, median_us: 22, p99_us: 23 }),
            writes: None,
            lists: None,
            errors: 27,
            refusals: 28,
            cores: 0.5,
            memory_bytes: 24,
            disk_free_bytes: 25,
            disk_total_bytes: 26,
        };
        assert_eq!(found, sample);
        let backup = ContinuousBackup {
            place: "s3://bucket".to_owned(),
            through: Some(Revision::new(34)),
            lag: Duration::from_millis(35),
            reported_at: Revision::new(36),
            is_stopped: true,
            full: Some((Duration::from_millis(37), Duration::ZERO)),
        };
        let found = backup.into_message();
        assert_eq!((found.place.as_str(), found.index, found.lag_ms), ("s3://bucket", 34, 35));
        assert_eq!((found.reported_index, found.stopped, found.full_backup_age_ms), (36, true, Some(37)));
    }
}

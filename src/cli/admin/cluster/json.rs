//! The state of the cluster with its problems as JSON, for programs.

use quorate_wire::quorate::v1::{LocalReads, Problem, StatusResponse};
use serde_json::{Value, json};

use super::overview::{ClusterOverview, state_name};
use super::problems::problems;

/// The state as JSON.
pub(super) fn to_json(view: &ClusterOverview) -> Value {
    let members: Vec<_> = view
        .rows()
        .map(|(member, said)| {
            json!({
                "node_id": member.node_id,
                "client_address": member.client_address,
                "peer_address": member.peer_address,
                "voter": member.voter,
                "region": member.region,
                "zone": member.zone,
                "matched_index": member.matched_index,
                "round_trip_ms": member.round_trip_ms,
                "lag": said.and_then(|said| view.lag(said)),
                "waiting_to_join": view.is_empty(member.node_id),
                "status": said.map(status_json),
            })
        })
        .collect();
    let mut json = status_json(view.asked());
    json["members"] = Value::Array(members);
    json["problems"] = problems(view).iter().map(problem_json).collect();
    json
}

fn status_json(said: &StatusResponse) -> Value {
    json!({
        "node_id": said.node_id,
        "state": state_name(said.state()),
        "lineage": said.lineage,
        "term": said.term,
        "leader_id": said.leader_id,
        "last_log_index": said.last_log_index,
        "committed_index": said.committed_index,
        "oldest_index": said.oldest_index,
        "applied_index": said.applied_index,
        "snapshot_index": said.snapshot_index,
        "purged_index": said.purged_index,
        "state_hash": said.state_hash,
        "log_entries_appended": said.log_entries_appended,
        "log_fsyncs": said.log_fsyncs,
        "version": said.version,
        "state_age_ms": said.state_age_ms,
        "checks_answered": said.checks_answered,
        "writes_committed": said.writes_committed,
        "leader_changes": said.leader_changes,
        "feature_level": said.feature_level,
        "highest_feature_level": said.highest_feature_level,
        "home_region": said.home_region,
        "local_reads": said.local_reads.as_ref().map(local_reads_json),
        "backups": Vec::from_iter(said.backups.iter().map(|backup| {
            json!({ "place": backup.place, "index": backup.index, "lag_ms": backup.lag_ms, "stopped": backup.stopped, "full_backup_age_ms": backup.full_backup_age_ms })
        })),
        "confirmed_ms": said.confirmed_ms,
        "warnings": said.warnings,
        "warning_codes": said.warning_codes,
    })
}

fn local_reads_json(said: &LocalReads) -> Value {
    let awaited = said.awaited.iter().map(|it| json!({ "node_id": it.node_id, "applied_index": it.applied_index }));
    json!({
        "regions": said.regions,
        "lease_ms": said.lease_ms,
        "lease_missing_ms": said.lease_missing_ms,
        "stable_index": said.stable_index,
        "reads_by_lease": said.reads_by_lease,
        "reads_by_read_index": said.reads_by_read_index,
        "awaited": awaited.collect::<Vec<_>>(),
    })
}

/// A problem for programs.
fn problem_json(problem: &Problem) -> Value {
    json!({
        "code": problem.code,
        "node_id": problem.node_id,
        "message": problem.message,
        "warning": Some(&problem.warning).filter(|warning| !warning.is_empty()),
        "critical": problem.critical,
        "runbook": problem.runbook,
    })
}

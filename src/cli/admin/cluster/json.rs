//! Formats the status of the cluster and its problems as JSON, for `quorate cluster status` and `report`.

use quorate_wire::quorate::v1::{LeaderHandover, LocalReads, OpenJob, Problem, StatusResponse};
use serde_json::{Value, json};

use super::overview::{ClusterOverview, state_name};
use super::problems::problems;

pub(super) fn to_json(view: &ClusterOverview) -> Value {
    let members: Vec<_> = view
        .rows()
        .map(|(member, status)| {
            json!({
                "node_id": member.node_id,
                "client_address": member.client_address,
                "peer_address": member.peer_address,
                "voter": member.voter,
                "region": member.region,
                "zone": member.zone,
                "matched_index": member.matched_index,
                "round_trip_ms": member.round_trip_ms,
                "lag": status.and_then(|status| view.lag(status)),
                "waiting_to_join": view.is_empty(member.node_id),
                "reached": view.is_reached(member.node_id),
                "status": status.map(status_json),
            })
        })
        .collect();
    let mut json = status_json(view.asked());
    json["members"] = Value::Array(members);
    json["problems"] = problems(view).iter().map(problem_json).collect();
    let process = |(kind, name, version): (&str, &str, &str)| json!({ "kind": kind, "name": name, "version": Some(version).filter(|version| !version.is_empty()) });
    json["older_processes"] = view.older_processes().into_iter().map(process).collect();
    json
}

fn status_json(status: &StatusResponse) -> Value {
    json!({
        "node_id": status.node_id,
        "state": state_name(status.state()),
        "lineage": status.lineage,
        "term": status.term,
        "leader_id": status.leader_id,
        "last_log_index": status.last_log_index,
        "committed_index": status.committed_index,
        "oldest_index": status.oldest_index,
        "applied_index": status.applied_index,
        "snapshot_index": status.snapshot_index,
        "purged_index": status.purged_index,
        "state_hash": status.state_hash,
        "log_entries_appended": status.log_entries_appended,
        "log_fsyncs": status.log_fsyncs,
        "version": status.version,
        "state_age_ms": status.state_age_ms,
        "checks_answered": status.checks_answered,
        "writes_committed": status.writes_committed,
        "leader_changes": status.leader_changes,
        "last_handover": status.last_handover.as_ref().map(handover_json),
        "feature_level": status.feature_level,
        "highest_feature_level": status.highest_feature_level,
        "closed": status.closed,
        "home_region": status.home_region,
        "local_reads": status.local_reads.as_ref().map(local_reads_json),
        "backups": Vec::from_iter(status.backups.iter().map(|backup| {
            json!({ "place": backup.place, "index": backup.index, "lag_ms": backup.lag_ms, "stopped": backup.stopped, "full_backup_age_ms": backup.full_backup_age_ms })
        })),
        "jobs": Vec::from_iter(status.jobs.iter().map(job_json)),
        "incoming_snapshot": status.incoming_snapshot.map(|snapshot| {
            json!({ "from_node_id": snapshot.from_node_id, "bytes": snapshot.bytes, "total_bytes": snapshot.total_bytes })
        }),
        "confirmed_ms": status.confirmed_ms,
        "warnings": status.warnings,
        "warning_codes": status.warning_codes,
    })
}

fn handover_json(handover: &LeaderHandover) -> Value {
    json!({
        "reason": handover.reason,
        "from_node_id": handover.from_node_id,
        "to_node_id": handover.to_node_id,
        "detail": handover.detail,
        "age_ms": handover.age_ms,
    })
}

fn local_reads_json(status: &LocalReads) -> Value {
    let awaited = status.awaited.iter().map(|it| json!({ "node_id": it.node_id, "applied_index": it.applied_index }));
    json!({
        "regions": status.regions,
        "lease_ms": status.lease_ms,
        "lease_missing_ms": status.lease_missing_ms,
        "stable_index": status.stable_index,
        "reads_by_lease": status.reads_by_lease,
        "reads_by_read_index": status.reads_by_read_index,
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

fn job_json(job: &OpenJob) -> Value {
    json!({
        "store": job.store,
        "id": job.id,
        "source": Some(&job.source).filter(|source| !source.is_empty()),
        "phase": if job.publishing { "publishing" } else { "staging" },
        "staged_changes": job.staged_changes,
        "published_changes": job.published_changes,
        "fails_queries": job.fails_queries,
    })
}

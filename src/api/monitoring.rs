//! The monitoring endpoint: metrics, liveness and readiness. Plain HTTP without a key: no answer contains an object or
//! a subject.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use quorate_core::model::Revision;
use quorate_runtime::clock::wall_clock;
use quorate_runtime::telemetry::{
    METRICS, MemberLabels, PartLabels, PositionLabels, ProblemLabels, RoleLabels, seconds,
};
use quorate_service::{ClusterAdmin, ClusterStatus, NodeState, SourceHealth, SourceSummary};
use quorate_wire::quorate::v1::{OverviewResponse, Problem};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::admin::Cluster;
use crate::problems::voters_down;

const TEXT: &str = "text/plain; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The least time between two looks at the members: this port needs no key.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// The routes for monitoring `node`.
pub(crate) fn router(node: Arc<dyn ClusterAdmin>, readiness: watch::Receiver<bool>) -> Router {
    let ready = readiness.clone();
    let asked = Arc::clone(&node);
    let looks = Arc::new(Semaphore::new(1));
    let metrics = move || {
        // In the background: a scrape does not wait for a member that is down.
        if let Ok(turn) = Arc::clone(&looks).try_acquire_owned() {
            tokio::spawn(observe_problems(Arc::clone(&node), turn));
        }
        let node = Arc::clone(&node);
        let readiness = readiness.clone();
        async move {
            let is_ready = *readiness.borrow();
            observe(node.as_ref(), is_ready).await;
            respond(StatusCode::OK, OPEN_METRICS, METRICS.render())
        }
    };
    let readyz = move || {
        let node = Arc::clone(&asked);
        let is_ready = *ready.borrow();
        async move {
            let (code, mut text) = if is_ready {
                (StatusCode::OK, "ready\n".to_owned())
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned())
            };
            for warning in node.status().await.map(|status| status.warnings).unwrap_or_default() {
                text.push_str(&format!("warning: {}\n", warning.text));
            }
            respond(code, TEXT, text)
        }
    };
    Router::new()
        .route("/metrics", get(metrics))
        // A node that can no longer keep its guarantees stops by itself, so any answer means that it is alive.
        .route("/healthz", get(async || respond(StatusCode::OK, TEXT, "alive\n".to_owned())))
        .route("/readyz", get(readyz))
}

fn respond(status: StatusCode, kind: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// Sets the metrics that are current values.
pub(crate) async fn observe(node: &dyn ClusterAdmin, is_ready: bool) {
    METRICS.ready.set(i64::from(is_ready));
    let Ok(status) = node.status().await else { return };
    let role = role_name(status.state);
    for known in ROLES {
        METRICS.role.get_or_create(&RoleLabels { role: known }).set(i64::from(known == role));
    }
    METRICS.voters.set(count(status.members.iter().filter(|member| member.voter).count()));
    METRICS.term.set(gauge(status.term));
    METRICS.feature_level.set(status.feature_level.map_or(0, |level| i64::from(level.number())));
    METRICS.leader_known.set(i64::from(status.leader_id.is_some()));
    for (position, at) in positions(&status) {
        METRICS.position.get_or_create(&PositionLabels { position }).set(gauge(at.index()));
    }
    // Removes old values, of a time as the leader or of removed members.
    METRICS.member_lag.clear();
    for member in &status.members {
        if let Some(matched) = member.matched {
            let lag = status.last_log.index().saturating_sub(matched.index());
            METRICS.member_lag.get_or_create(&MemberLabels { member: member.node_id.0 }).set(gauge(lag));
        }
    }
    observe_leases(&status);
    METRICS.data.set_backups(status.backups.iter().map(|backup| (backup.place.as_str(), backup.lag, backup.full)));
    let sizes = node.store_sizes().into_iter();
    METRICS.data.set_stores(sizes.filter_map(|(ulid, size)| Some((ulid, size.relationships()?, size.limit))).collect());
    // An unknown age must not appear as 0.
    METRICS.state_age.set(status.state_age.map_or(f64::NAN, seconds));
    for (part, bytes) in [
        ("memtables", status.store.memtables),
        ("block_cache", status.store.block_cache),
        ("files", status.store.files),
        ("pending_compaction", status.store.pending_compaction),
        ("graph", status.store.graph),
    ] {
        METRICS.store_bytes.get_or_create(&PartLabels { part }).set(gauge(bytes));
    }
    METRICS.graph_relationships.set(gauge(status.store.graph_relationships));
    let SourceSummary { health, findings } = node.source_summary();
    for state in SourceHealth::ALL {
        METRICS.sources.set(state.name(), gauge(health.get(&state).copied().unwrap_or_default()));
    }
    METRICS.sources.unconfirmed.set(gauge(findings.unconfirmed));
    METRICS.sources.differences.set(gauge(findings.differences));
    let compared = Some(findings.compared_at).filter(|at| *at > 0);
    let age = compared.map(|at| Duration::from_millis(wall_clock().0.saturating_sub(at)));
    METRICS.sources.comparison_age.set(age.map_or(f64::NAN, seconds));
}

async fn observe_problems(node: Arc<dyn ClusterAdmin>, _turn: OwnedSemaphorePermit) {
    if let Ok(OverviewResponse { asked, members, problems }) = Cluster::poll_members(node.as_ref()).await {
        METRICS.voters_down.set(count(asked.map_or(0, |asked| voters_down(&asked, &members))));
        METRICS.problems.clear();
        for Problem { code, warning, runbook, .. } in problems {
            METRICS.problems.get_or_create(&ProblemLabels { code, warning, runbook }).inc();
        }
    }
    // A node that stops does not wait for the pause.
    drop(node);
    tokio::time::sleep(LOOK_INTERVAL).await;
}

fn observe_leases(status: &ClusterStatus) {
    let (metrics, own) = (&METRICS.local_reads, status.local_reads.as_ref());
    let is_held = own.is_some_and(|own| own.lease.is_some());
    metrics.lease_held.set(i64::from(is_held));
    metrics.lease_expected.set(i64::from(is_held || own.is_some_and(|own| own.lease_missing.is_some())));
    metrics.holder_lag.clear();
    for (member, applied) in own.into_iter().flat_map(|own| &own.awaited) {
        let lag = status.committed.index().saturating_sub(applied.index());
        metrics.holder_lag.get_or_create(&MemberLabels { member: member.0 }).set(gauge(lag));
    }
}

fn count(value: usize) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn gauge(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn positions(status: &ClusterStatus) -> [(&'static str, Revision); 6] {
    [
        ("log", status.last_log),
        ("committed", status.committed),
        ("applied", status.applied),
        ("snapshot", status.snapshot),
        ("purged", status.purged),
        ("oldest", status.oldest),
    ]
}

const ROLES: [&str; 8] = ["waiting", "learner", "follower", "candidate", "leader", "faulted", "removed", "fenced"];

fn role_name(state: NodeState) -> &'static str {
    match state {
        NodeState::Waiting => "waiting",
        NodeState::Learner => "learner",
        NodeState::Follower => "follower",
        NodeState::Candidate => "candidate",
        NodeState::Leader => "leader",
        NodeState::Faulted => "faulted",
        NodeState::Removed => "removed",
        NodeState::Fenced => "fenced",
    }
}

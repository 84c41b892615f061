//! The monitoring endpoint: metrics, liveness and readiness. Plain HTTP without a key: no answer names an object, a
//! subject or a tenant.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use quorate_io::gauge_value;
use quorate_runtime::clock::wall_clock;
use quorate_runtime::telemetry::{
    CopyLabels, METRICS, MemberLabels, PartLabels, PositionLabels, ProblemLabels, RoleLabels, WarningKind, seconds,
};
use quorate_service::{ClusterAdmin, NodeGauges, SourceHealth, SourceSummary};
use quorate_wire::quorate::v1::{OverviewResponse, Problem, StatusResponse};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::admin::overview;
use crate::problems::voters_down;

const TEXT: &str = "text/plain; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The least time between two looks at the members: this port needs no key.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// In place of the warning about a refused file, whose reason can name the key or the store of a tenant.
const REFUSED_FILE: &str = "a new file is not in use: `quorate cluster status` says why";
const ROLES: [&str; 8] = ["waiting", "learner", "follower", "candidate", "leader", "faulted", "removed", "fenced"];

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
            let (code, mut text) = readiness_answer(is_ready);
            let StatusResponse { warnings, warning_codes, .. } = node.status().await.unwrap_or_default();
            for (warning, kind) in warnings.iter().zip(&warning_codes) {
                let warning = if kind == WarningKind::SecretRefused.code() { REFUSED_FILE } else { warning.as_str() };
                text.push_str(&format!("warning: {warning}\n"));
            }
            respond(code, TEXT, text)
        }
    };
    Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(alive))
        .route("/livez", get(alive))
        .route("/readyz", get(readyz))
}

/// Adds the probes to a port for clients. They get no warnings, which name addresses and paths.
pub(crate) fn with_probes(router: Router, readiness: &watch::Receiver<bool>) -> Router {
    let readiness = readiness.clone();
    let readyz = async move || {
        let (code, text) = readiness_answer(*readiness.borrow());
        respond(code, TEXT, text)
    };
    router.route("/livez", get(alive)).route("/readyz", get(readyz))
}

/// A node that can no longer keep its guarantees stops by itself, so any answer means that it is alive.
async fn alive() -> Response<Body> {
    respond(StatusCode::OK, TEXT, "alive\n".to_owned())
}

fn readiness_answer(is_ready: bool) -> (StatusCode, String) {
    if is_ready {
        (StatusCode::OK, "ready\n".to_owned())
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned())
    }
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
    let role = status.state().as_str_name().trim_start_matches("STATE_").to_lowercase();
    for known in ROLES {
        METRICS.role.get_or_create(&RoleLabels { role: known }).set(i64::from(role == known));
    }
    METRICS.voters.set(gauge_value(status.members.iter().filter(|member| member.voter).count()));
    METRICS.term.set(gauge_value(status.term));
    METRICS.feature_level.set(i64::from(status.feature_level));
    METRICS.leader_known.set(i64::from(status.leader_id != 0));
    for (position, at) in [
        ("log", status.last_log_index),
        ("committed", status.committed_index),
        ("applied", status.applied_index),
        ("snapshot", status.snapshot_index),
        ("purged", status.purged_index),
        ("oldest", status.oldest_index),
    ] {
        METRICS.position.get_or_create(&PositionLabels { position }).set(gauge_value(at));
    }
    // Removes old values, of a time as the leader or of removed members.
    METRICS.member_lag.clear();
    for member in &status.members {
        if let Some(matched) = member.matched_index {
            let lag = status.last_log_index.saturating_sub(matched);
            METRICS.member_lag.get_or_create(&MemberLabels { member: member.node_id }).set(gauge_value(lag));
        }
    }
    observe_leases(&status);
    let NodeGauges { store, state_age, backups, store_sizes, clients } = node.gauges();
    METRICS.set_clients(clients);
    METRICS.data.set_backups(backups.iter().map(|backup| (backup.place.as_str(), backup.lag, backup.full)));
    let sizes = store_sizes.into_iter();
    METRICS.data.set_stores(sizes.filter_map(|(ulid, size)| Some((ulid, size.relationships()?, size.limit))).collect());
    // An unknown age must not appear as 0.
    METRICS.state_age.set(state_age.map_or(f64::NAN, seconds));
    METRICS.not_caught_up.set(i64::from(status.node_id != 0 && state_age.is_none()));
    let missing = status.incoming_snapshot.map_or(0, |snapshot| snapshot.total_bytes.saturating_sub(snapshot.bytes));
    METRICS.snapshot_missing.set(gauge_value(missing));
    for (part, bytes) in [
        ("memtables", store.memtables),
        ("block_cache", store.block_cache),
        ("files", store.files),
        ("pending_compaction", store.pending_compaction),
        ("graph", store.graph),
    ] {
        METRICS.store_bytes.get_or_create(&PartLabels { part }).set(gauge_value(bytes));
    }
    METRICS.graph_relationships.set(gauge_value(store.graph_relationships));
    let SourceSummary { health, findings, unavailable, overdue, .. } = node.source_summary();
    for state in SourceHealth::ALL {
        METRICS.sources.set(state.name(), gauge_value(health.get(&state).copied().unwrap_or_default()));
    }
    METRICS.sources.unavailable.set(gauge_value(unavailable));
    METRICS.sources.overdue.set(gauge_value(overdue));
    METRICS.sources.unconfirmed.set(gauge_value(findings.unconfirmed));
    METRICS.sources.differences.set(gauge_value(findings.differences));
    let compared = Some(findings.compared_at).filter(|at| *at > 0);
    let age = compared.map(|at| Duration::from_millis(wall_clock().0.saturating_sub(at)));
    METRICS.sources.comparison_age.set(age.map_or(f64::NAN, seconds));
    METRICS.copy_position.clear();
    METRICS.copy_age.clear();
    for copy in node.copies() {
        // This port needs no key, so it shows no tenant's name.
        let labels = CopyLabels { store: copy.store.ulid.to_string() };
        if let Some(position) = copy.position {
            METRICS.copy_position.get_or_create(&labels).set(gauge_value(position.index()));
        }
        if let Some(age_ms) = copy.age_ms {
            METRICS.copy_age.get_or_create(&labels).set(gauge_value(age_ms / 1000));
        }
    }
}

async fn observe_problems(node: Arc<dyn ClusterAdmin>, _turn: OwnedSemaphorePermit) {
    if let Ok(OverviewResponse { asked, members, problems, .. }) = overview(node.as_ref()).await {
        METRICS.voters_down.set(gauge_value(asked.map_or(0, |asked| voters_down(&asked, &members))));
        METRICS.problems.clear();
        for Problem { code, warning, runbook, .. } in problems {
            METRICS.problems.get_or_create(&ProblemLabels { code, warning, runbook }).inc();
        }
    }
    // A node that stops does not wait for the pause.
    drop(node);
    tokio::time::sleep(LOOK_INTERVAL).await;
}

fn observe_leases(status: &StatusResponse) {
    let (metrics, own) = (&METRICS.local_reads, status.local_reads.as_ref());
    let is_held = own.is_some_and(|own| own.lease_ms.is_some());
    metrics.lease_held.set(i64::from(is_held));
    metrics.lease_expected.set(i64::from(is_held || own.is_some_and(|own| own.lease_missing_ms.is_some())));
    metrics.holder_lag.clear();
    for holder in own.into_iter().flat_map(|own| &own.awaited) {
        let lag = status.committed_index.saturating_sub(holder.applied_index);
        metrics.holder_lag.get_or_create(&MemberLabels { member: holder.node_id }).set(gauge_value(lag));
    }
}

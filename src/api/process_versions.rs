//! Reads the version of a connector or backup process from the `user-agent` of its calls, so that the cluster's status
//! can name the processes that are older than the node. A backup process also says whether it refuses a new secret.

use std::net::SocketAddr;

use quorate_io::{REFUSAL_HEADER, note_remote_refusal};
use quorate_runtime::security::ConnectionHandle;
use quorate_runtime::telemetry::note_process;
use tonic::Request;

/// Notes the connector that makes `request`.
pub(crate) fn note_connector<T>(request: &Request<T>, source: &str, holder: &str) {
    note(request, "connector", || format!("{holder} of the source {source}"));
}

/// Notes the backup process that makes `request`. Only its host tells it from another one.
pub(crate) fn note_backup<T>(request: &Request<T>) {
    if let Some(peer) = request.extensions().get::<ConnectionHandle>().map(ConnectionHandle::from) {
        note(request, "backup", || format!("at {}", SocketAddr::ip(&peer)));
        if request.metadata().contains_key(REFUSAL_HEADER) {
            note_remote_refusal(format!("the log of the backup process at {} names the file", peer.ip()));
        }
    }
}

/// Up to 1.1.0, our processes named only their gRPC library. Other user agents are not ours.
fn note<T>(request: &Request<T>, kind: &'static str, name: impl FnOnce() -> String) {
    let agent = request.metadata().get("user-agent").and_then(|agent| agent.to_str().ok());
    match agent.and_then(|agent| agent.split(' ').next()?.split_once('/')) {
        Some(("quorate", version)) => note_process(kind, Some(version), name),
        Some(("tonic", _)) => note_process(kind, None, name),
        _ => {}
    }
}

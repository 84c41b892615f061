//! The choice of a maximum silence in `quorate connect run`: when a connector can start without one, and the warning while the
//! cluster does not accept it.

use std::sync::Once;
use std::time::Duration;

use quorate_cli_common::failure::Failure;
use quorate_cli_common::max_silence::MaxSilence;
use quorate_cli_common::output::note;
use quorate_connect::cluster_api::{ClusterResult, ConnectorApi};
use quorate_wire::quorate::v1::{self as wire, ingest_response};

/// Refuses to follow a source without a choice, unless the source has a limit. Waits while the cluster cannot tell.
pub(super) async fn require_limit(cluster: &impl ConnectorApi, source: &str) -> Result<(), Failure> {
    const PAUSE: Duration = Duration::from_secs(2);
    let mut is_noted = false;
    loop {
        match has_limit(cluster, source).await {
            Ok(true) => return Ok(()),
            Err(error) if error.is_transient => {
                if !std::mem::replace(&mut is_noted, true) {
                    note(format_args!("waiting for the cluster, to see whether --max-silence is needed: {error}"));
                }
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => return Err(Failure::new(error.message)),
            Ok(false) => return Err(MaxSilence::missing(&format!("the source {source}"))),
        }
    }
}

async fn has_limit(cluster: &impl ConnectorApi, source: &str) -> ClusterResult<bool> {
    match cluster.list(wire::ListSourcesRequest::default()).await {
        Ok(listed) => Ok(listed.sources.iter().any(|known| known.name == source && known.max_silence_ms > 0)),
        // The key has only the scope `connect`.
        Err(error) if error.is_denied => {
            let source = source.to_owned();
            let request = wire::ReadSourceRowsRequest { source, only_unapplied: true, limit: 1, ..Default::default() };
            Ok(cluster.rows(request).await?.max_silence_ms > 0)
        }
        Err(error) => Err(error),
    }
}

/// Warns once if the cluster has stored a call, but not the limit in it. The connector repeats its choice with each call.
pub(super) fn warn_unless_accepted(request: &wire::IngestRequest, answer: &wire::IngestResponse) {
    static WARNING: Once = Once::new();
    if request.max_silence_ms.is_some_and(|limit| limit > 0)
        && matches!(&answer.result, Some(ingest_response::Result::Stored(stored)) if !stored.max_silence_accepted)
    {
        WARNING.call_once(|| {
            note(
                "warning: --max-silence has no effect until the cluster is at feature level 17; the connector sets the limit \
                 after `quorate cluster upgrade`",
            );
        });
    }
}

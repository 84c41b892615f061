//! Lets a stopping edge leave its cluster for good, so that a replaced pod does not keep its slot among the enforcement
//! points.
//!
//! Invariant: the edge leaves only once nothing can answer from its data any more: not this process, no follower, and no
//! next process with the copy on disk. While something can, the responses to awaited writes must name the edge.

use std::time::Duration;

use quorate_core::enforcement::Predecessor;
use quorate_wire::quorate::v1::FollowScope;
use tokio::time::timeout;

use crate::lease_session::LeaseSession;
use crate::shared::Shared;
use crate::upstream::{StreamEnd, open_stream};

/// The time limit for all nodes together.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the copy on disk is deleted, and then ends the registration, trying the node at `first` before the others.
pub(crate) async fn leave(shared: &Shared, scope: FollowScope, first: usize, predecessor: Option<Predecessor>) {
    shared.set_agreed_staleness(None);
    if shared.settings.folder.is_some() {
        let mut is_deleted = shared.is_copy_deleted.subscribe();
        if !is_deleted.wait_for(Option::is_some).await.is_ok_and(|is_deleted| *is_deleted == Some(true)) {
            return;
        }
    }
    // An edge registers only with a state. A follower may have got a lease while this edge was stopping.
    if shared.state.load().is_none() || !shared.downstream.is_alone() {
        return;
    }
    let count = shared.cluster.endpoints.nodes.len();
    let tries = async {
        let first = shared.cluster.healthy(first).await;
        let mut result = Err(StreamEnd::Silent);
        for at in first..first + count {
            result = leave_at(shared, scope.clone(), at % count, predecessor).await;
            if result.is_ok() {
                break;
            }
        }
        result
    };
    match timeout(DEPARTURE_TIMEOUT, tries).await.unwrap_or(Err(StreamEnd::Silent)) {
        Ok(()) => tracing::info!("the edge has left the cluster"),
        Err(error) => tracing::warn!(
            %error,
            "the edge could not leave the cluster; if `quorate edge status` lists it, free its slot with `quorate edge \
             remove {:016x}`",
            shared.instance
        ),
    }
}

/// Uses a stream of its own, since the edge may stop between two streams. Registering again changes nothing, and tells the
/// node which registration ends. The node ends the stream without an error once it has processed all messages.
async fn leave_at(
    shared: &Shared,
    scope: FollowScope,
    at: usize,
    predecessor: Option<Predecessor>,
) -> Result<(), StreamEnd> {
    let (to_node, mut messages) = open_stream(shared, scope, at).await?;
    LeaseSession::new(to_node).leave_for_good(shared, predecessor);
    loop {
        match messages.message().await {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(()),
            Err(status) => return Err(StreamEnd::ByNode(status)),
        }
    }
}

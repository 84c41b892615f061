//! Compares this edge's answers and relationships with the cluster's at the same index. A difference is not lag, but a
//! bug on either side.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_convert::{Consistency, RelationshipDigest, from_consistency, from_decision, from_questions};
use quorate_core::engine::{Budget, CheckItem};
use quorate_gate::check_request;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use quorate_wire::quorate::v1::DigestScopeRequest;
use quorate_wire::quorate::v1::edge_service_client::EdgeServiceClient;
use tokio::sync::mpsc;

use crate::shared::{SampledAnswer, Shared};
use crate::state::State;

/// The time limit for one answer of the cluster.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for the cluster to hash everything that an edge holds.
pub(crate) const DIGEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Compares until the edge stops.
pub(crate) async fn run(shared: Arc<Shared>, mut samples: mpsc::Receiver<SampledAnswer>) {
    tokio::select! {
        () = shared.stop.cancelled() => {}
        () = compare(&shared, &mut samples) => {}
    }
}

async fn compare(shared: &Arc<Shared>, samples: &mut mpsc::Receiver<SampledAnswer>) {
    let every = shared.settings.compare_all_every;
    let far = Duration::from_secs(365 * 24 * 3600);
    let mut all = Box::pin(tokio::time::sleep(if every.is_zero() { far } else { every }));
    loop {
        tokio::select! {
            Some(sample) = samples.recv() => compare_answer(shared, sample).await,
            () = &mut all => {
                compare_digest(shared).await;
                all.as_mut().reset(tokio::time::Instant::now() + every);
            }
        }
    }
}

async fn compare_answer(shared: &Arc<Shared>, SampledAnswer { item, decision, state }: SampledAnswer) {
    let request = check_request(&item, Some(from_consistency(Consistency::AtExactSnapshot(state.zookie.encode()))));
    let ask = shared.cluster.read(request, CHECK_TIMEOUT, |channel, request| {
        async move { PermissionsServiceClient::new(channel).check_permission(request).await }.boxed()
    });
    // The cluster may not have this state any more, or no node may respond: neither says anything about this edge.
    let Ok(answer) = ask.await else { return };
    shared.metrics.compared.inc();
    let theirs = answer.permissionship();
    if from_decision(&decision) == theirs || current_answer(&state, &item) == Some(theirs) {
        return;
    }
    let CheckItem { resource, permission, subject, .. } = &item;
    let ours = from_decision(&decision).as_str_name();
    let theirs = theirs.as_str_name();
    shared.handle_divergence(&format!(
        "{resource}#{permission}@{subject} at index {}: {ours}, not {theirs}",
        state.revision()
    ));
}

/// The answer as of now: relationships that it depends on may have expired since.
fn current_answer(state: &State, item: &CheckItem) -> Option<Permissionship> {
    state.check(item, &Budget::default()).ok().map(|decision| from_decision(&decision))
}

async fn compare_digest(shared: &Arc<Shared>) {
    let Some(state) = shared.state.load_full().filter(|_| !shared.is_discarded()) else { return };
    let index = state.revision().index();
    let questions = from_questions(&shared.settings.questions);
    let ask = shared.cluster.read(DigestScopeRequest { questions, index }, DIGEST_TIMEOUT, |channel, request| {
        async move { EdgeServiceClient::new(channel).digest_scope(request).await }.boxed()
    });
    let own = tokio::task::spawn_blocking(move || {
        let mut digest = RelationshipDigest::default();
        state.all(&mut |row| {
            digest.add(&row.tuple);
            ControlFlow::Continue(())
        });
        digest
    });
    let (Ok(theirs), Ok(own)) = tokio::join!(ask, own) else { return };
    let Some(theirs) = RelationshipDigest::new(&theirs.digest, theirs.relationships) else { return };
    shared.metrics.states_compared.inc();
    if own != theirs {
        let own = own.relationships();
        let theirs = theirs.relationships();
        shared.handle_divergence(&format!(
            "what it holds at index {index}: {own} relationships, where the cluster has {theirs}"
        ));
    }
}

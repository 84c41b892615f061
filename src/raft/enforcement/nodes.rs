//! Lets a change wait for the nodes, too: until no node answers from a state before the change.
//!
//! A node that does not respond is waited out. A node counts the age of its state from its last confirmation by a
//! quorum, and a node that lacks the change got that confirmation before the change was committed. So it stops
//! answering within the ceiling.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_core::model::{Revision, StoreId};
use quorate_runtime::clock::monotonic;

use super::messages::PointRequest;
use super::{Enforcement, EnforcementPoints};
use crate::codec;
use crate::leader::LeaderWatch;
use crate::network::{MessageKind, Peers, Rpc};

/// How long a node waits for the entry before it reports that it lacks the entry.
const APPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause before a node is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The clock of another node may be slower than this one by one part in this many.
const DRIFT: u32 = 20;

impl EnforcementPoints {
    /// Waits until every point of `store`, or of all stores, decides by the entry at `at`, and until every node has
    /// applied it or can no longer answer from a state that is `ceiling` old. This node must have applied it.
    pub async fn enforced_with_nodes(
        self: &Arc<Self>,
        store: Option<StoreId>,
        at: Revision,
        ceiling: Duration,
        deadline: Instant,
    ) -> Enforcement {
        let stores: BTreeSet<StoreId> = match store {
            Some(store) => [store].into(),
            None => self.table().registered().map(|(_, point)| point.store).collect(),
        };
        let of_stores = join_all(stores.into_iter().map(|store| self.enforced(store, at, deadline)));
        let (of_stores, missing_nodes) = tokio::join!(of_stores, self.missing_nodes(at, ceiling, deadline));
        let mut all = Enforcement { enforced: missing_nodes.is_empty(), missing_nodes, ..Enforcement::default() };
        for of_store in of_stores {
            all.enforced &= of_store.enforced;
            all.missing.extend(of_store.missing);
            all.unawaited.extend(of_store.unawaited);
        }
        all
    }

    /// The nodes that may still answer from a state before `at` at the deadline.
    async fn missing_nodes(&self, at: Revision, ceiling: Duration, deadline: Instant) -> Vec<u64> {
        let me = self.peers.me().node_id;
        let too_old = monotonic() + ceiling + ceiling / DRIFT;
        let others = self.leader.members().into_iter().filter(|member| *member != me);
        let waits = others.map(|member| async move {
            let asking = tokio::time::timeout_at(too_old.min(deadline).into(), self.applied_by(member, at));
            (asking.await.is_err() && deadline < too_old).then_some(member)
        });
        join_all(waits).await.into_iter().flatten().collect()
    }

    /// Returns once `member` has said that it has applied the entry at `at`.
    async fn applied_by(&self, member: u64, at: Revision) {
        while ask_if_applied(&self.peers, &self.leader, member, at).await != Some(true) {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Whether `member` applies the entry at `at` within [`APPLY_TIMEOUT`]; `None` if it does not answer.
pub(crate) async fn ask_if_applied(peers: &Peers, leader: &LeaderWatch, member: u64, at: Revision) -> Option<bool> {
    let address = leader.address_of(member)?;
    let asked = codec::encode(&PointRequest::Applied { at, timeout: APPLY_TIMEOUT });
    let reply = peers.call(Rpc::Points, &address.peer, member, MessageKind::Points, asked, APPLY_TIMEOUT * 2).await;
    codec::decode(&reply.ok()?).ok()
}

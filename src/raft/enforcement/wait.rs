//! Lets a write wait until each enforcement point of its store has the write or has lost its lease. A point is a
//! process, such as an edge, that answers checks from its own copy of the data. The wait runs on the node that received
//! the write, and asks the leader which points are missing. *Unawaited* points, which continue without the cluster, are
//! only reported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_core::enforcement::DRIFT_PERCENT;
use quorate_core::model::{Error, ErrorCode, NodeId, PointName, Revision, StoreId};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{ChangePoints, PointChange, codec};
use serde::de::DeserializeOwned;

use super::EnforcementPoints;
use super::messages::{LeaseRemainder, MissingPoints, PointRequest, PointState, PointStates};
use crate::Propose as _;
use crate::network::{MessageKind, Rpc};

/// Time limit for one query to the leader: after that, another node may lead.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before the same leader is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The result of waiting for a write to be enforced.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Enforcement {
    /// Whether every enforcement point and node decides by the write, or can allow nothing any more.
    pub enforced: bool,
    /// The points that may still allow something without the write, as far as they are known.
    pub missing: Vec<PointName>,
    /// The points that no write waits for: they continue without the cluster, by older states.
    pub unawaited: Vec<PointName>,
    /// The nodes that may still answer without the write.
    pub missing_nodes: Vec<NodeId>,
    /// The longest time for which a write waits for a node that does not respond.
    pub max_node_wait: Duration,
}

impl EnforcementPoints {
    /// Waits until every point of `store` decides by the write at `at`, or can allow nothing any more. At the deadline,
    /// reports which points are missing.
    pub async fn enforced(self: &Arc<Self>, store: StoreId, at: Revision, deadline: Instant) -> Enforcement {
        let done = || Enforcement { enforced: true, unawaited: self.unawaited(store), ..Enforcement::default() };
        // Only a state that includes the write shows which points were registered before it.
        let is_known = self.has_applied(at, deadline).await;
        let registered = self.registered_before(store, at);
        if is_known && registered.is_empty() {
            return done();
        }
        let mut missing: Vec<u64> = registered;
        while monotonic() < deadline {
            let left = deadline.saturating_duration_since(monotonic()).min(REQUEST_TIMEOUT);
            // Leaves time for the answer to arrive.
            let timeout = left - (left / 10).min(Duration::from_millis(50));
            let answer: Option<MissingPoints> =
                self.ask_leader(&PointRequest::Await { store, at, timeout }, deadline).await;
            match answer {
                Some(Ok(still)) if still.is_empty() => return done(),
                Some(Ok(still)) => missing = still,
                Some(Err(_)) | None => {
                    let pause = RETRY_PAUSE.min(deadline.saturating_duration_since(monotonic()));
                    tokio::time::sleep(pause).await;
                }
            }
        }
        let table = self.table();
        let missing = missing.into_iter().filter_map(|instance| Some(table.get(instance)?.name.clone())).collect();
        Enforcement { enforced: false, missing, unawaited: self.unawaited(store), ..Enforcement::default() }
    }

    /// Waits until no lease of length `lease` from before this node's start can last; false if the deadline comes first.
    /// If the volumes of all nodes were set back meanwhile, the log lacks the points that registered last.
    pub async fn outlast_earlier_leases(&self, lease: Duration, deadline: Instant) -> bool {
        let end = self.begun + lease + lease * DRIFT_PERCENT / 100;
        if !self.has_restarted || monotonic() >= end {
            return true;
        }
        tokio::time::sleep_until(end.min(deadline).into()).await;
        end <= deadline
    }

    fn unawaited(&self, store: StoreId) -> Vec<PointName> {
        let table = self.table();
        let of_store = table.registered().filter(|(_, record)| record.store == store);
        let unawaited = of_store.filter(|(point, _)| table.max_staleness(point.instance).is_some());
        unawaited.map(|(_, record)| record.name.clone()).collect()
    }

    fn registered_before(&self, store: StoreId, at: Revision) -> Vec<u64> {
        let table = self.table();
        let awaited = table.awaited().filter(|(point, record)| record.store == store && point.at < at.index());
        awaited.map(|(point, _)| point.instance).collect()
    }

    /// What the leader knows of the points of `store`.
    pub async fn survey(self: &Arc<Self>, store: StoreId, deadline: Instant) -> Result<Vec<(u64, PointState)>, Error> {
        while monotonic() < deadline {
            match self.ask_leader::<PointStates>(&PointRequest::Survey(store), deadline).await {
                Some(Ok(known)) => return Ok(known),
                Some(Err(_)) | None => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        Err(Error::new(ErrorCode::Unavailable, "no leader could be asked about the enforcement points in time"))
    }

    /// The points that are in shadow mode by themselves, here and at those of `nodes` that answer.
    pub async fn in_shadow_mode(&self, nodes: &BTreeSet<NodeId>) -> BTreeSet<u64> {
        self.ask_others(nodes, &PointRequest::InShadowMode)
            .await
            .into_iter()
            .chain(self.here.in_shadow_mode())
            .collect()
    }

    /// The same for the points that distrust a jump of their clock, each with that jump in milliseconds.
    pub async fn clock_jumps(&self, nodes: &BTreeSet<NodeId>) -> BTreeMap<u64, i64> {
        self.ask_others(nodes, &PointRequest::ClockJumps).await.into_iter().chain(self.here.clock_jumps()).collect()
    }

    /// Joins the lists with which the other `nodes` answer.
    async fn ask_others<T: DeserializeOwned>(&self, nodes: &BTreeSet<NodeId>, request: &PointRequest) -> Vec<T> {
        let me = self.peers.node_id();
        let others = nodes.clone().into_iter().filter(|node_id| *node_id != me);
        let answers = others.map(|node_id| self.ask_node::<Vec<T>>(node_id, request));
        join_all(answers).await.into_iter().flatten().flatten().collect()
    }

    /// Asks another node once; `None` if no answer arrived.
    pub(super) async fn ask_node<T: DeserializeOwned>(&self, node_id: NodeId, request: &PointRequest) -> Option<T> {
        let address = self.leader.address_of(node_id)?.peer;
        let asked = codec::encode(request);
        // A follower may not know the version of another one, and the refusal of an earlier version is no failure.
        let reply = self.peers.ask(Rpc::Points, &address, node_id, MessageKind::Points, asked, REQUEST_TIMEOUT);
        codec::decode(&reply.await.ok()?.payload).ok()
    }

    /// Removes a point unless it has a lease, which shows that it still runs.
    pub async fn remove_if_silent(
        self: &Arc<Self>,
        store: StoreId,
        instance: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let states = self.survey(store, deadline).await?;
        if states.iter().any(|(known, state)| *known == instance && !state.lease_left.is_zero()) {
            return Ok(());
        }
        self.remove(store, instance, deadline).await
    }

    /// Ends the lease of a point, waits until it has expired, and removes the point.
    pub async fn remove(self: &Arc<Self>, store: StoreId, instance: u64, deadline: Instant) -> Result<(), Error> {
        const LATE: &str = "the point was not removed, because its lease did not end before the deadline; try again";
        let Some(registered_at) = self.table().get(instance).map(|point| point.registered_at) else { return Ok(()) };
        while monotonic() < deadline {
            let left = match self.ask_leader::<LeaseRemainder>(&PointRequest::End { store, instance }, deadline).await {
                Some(Ok(left)) if left.is_zero() => {
                    return self.forget(store, instance, registered_at, deadline).await;
                }
                Some(Ok(left)) => left,
                Some(Err(_)) | None => RETRY_PAUSE,
            };
            tokio::time::sleep(left.min(deadline.saturating_duration_since(monotonic()))).await;
        }
        Err(Error::new(ErrorCode::DeadlineExceeded, LATE))
    }

    /// Removes a point that allows nothing any more.
    pub(super) async fn forget(
        &self,
        store: StoreId,
        instance: u64,
        registered_at: Revision,
        deadline: Instant,
    ) -> Result<(), Error> {
        let forget = ChangePoints { store, change: PointChange::Forget { instance, registered_at } };
        self.proposer.propose(forget.into(), deadline).await?;
        Ok(())
    }

    /// Asks the current leader; `None` if no answer arrived.
    pub(super) async fn ask_leader<T: DeserializeOwned>(
        self: &Arc<Self>,
        asked: &PointRequest,
        deadline: Instant,
    ) -> Option<T> {
        let (leader, address) = self.leader.wait(deadline).await?;
        let left = deadline.saturating_duration_since(monotonic()).min(REQUEST_TIMEOUT * 2);
        let me = self.peers.node_id();
        let reply = if leader == me {
            tokio::time::timeout(left, self.answer(me, asked.clone())).await.ok()?
        } else {
            tokio::select! {
                reply = self.peers.call(Rpc::Points, &address.peer, leader, MessageKind::Points, codec::encode(asked), left) => {
                    reply.ok()?
                }
                () = self.leader.await_other_leader(leader, &address.peer) => return None,
            }
        };
        codec::decode(&reply).ok()
    }
}

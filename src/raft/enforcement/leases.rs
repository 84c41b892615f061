//! On the leader: grants leases to enforcement points, and tracks which points a write still waits for. A point is a
//! process, such as an edge, that answers checks from its own copy of the data, and may allow requests only under a
//! lease. The leader *evicts* a point that stays silent: it records that the lease has expired, so writes stop waiting
//! for it.
//!
//! Invariant: decisions about silent points take effect through a log entry that is valid in this term only. So a
//! deposed leader that does not know it yet evicts no point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quorate_core::enforcement::{LeaseTable, PointReadiness, PointRegistration};
use quorate_core::model::{NodeId, Revision, StoreId};
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_runtime::telemetry::METRICS;
use quorate_state_machine::apply::PointTable;
use quorate_state_machine::{ChangePoints, PointChange, codec};

use super::EnforcementPoints;
use super::messages::{
    Confirmations, LeaseRemainder, MissingPoints, PointRequest, PointState, PointStates, Renewal, RenewalResult,
    RenewalResults,
};
use crate::network::{MessageKind, Rejection, Rpc};
use crate::tasks;
use crate::{Propose as _, ProposeError};

/// Time limit for applying what a majority has confirmed.
pub(super) const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for evicting a point.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between two queries to a node that has nothing new to report.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of concurrent queries to one node.
const QUERIES: usize = 8;
/// Time limit for a node to report what its points confirm.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// Points that were silent for this long are evicted even if no write waits for them, since each occupies a slot.
const MAX_SILENCE: Duration = Duration::from_secs(60);

/// The points as the leader of a term knows them.
#[derive(Default)]
pub(super) struct LeaderLeases {
    leases: LeaseTable,
    /// The table that the lease table was last updated from.
    table: Arc<PointTable>,
    /// The revisions that writes wait for, each with the number of those writes.
    awaited: BTreeMap<(StoreId, Revision), usize>,
    /// The members that are being asked what their points confirm.
    asked: BTreeSet<NodeId>,
    /// The member that each point is connected to.
    point_nodes: BTreeMap<u64, NodeId>,
}

impl LeaderLeases {
    /// The last revision that a write waits for, by store.
    fn wanted(&self) -> Vec<(StoreId, Revision)> {
        let last: BTreeMap<StoreId, Revision> = self.awaited.keys().copied().collect();
        last.into_iter().collect()
    }
}

impl EnforcementPoints {
    /// Answers a query from another node, or from this one.
    pub(crate) async fn answer(self: &Arc<Self>, from: NodeId, asked: PointRequest) -> Vec<u8> {
        match asked {
            PointRequest::Renew(renewals) => codec::encode(&self.grant(from, &renewals).await),
            PointRequest::Await { store, at, timeout } => codec::encode(&self.missing_after(store, at, timeout).await),
            PointRequest::Confirm(awaited) => codec::encode(&self.here.ask(&awaited).await),
            PointRequest::Survey(store) => codec::encode(&self.known(store)),
            PointRequest::End { store, instance } => codec::encode(&self.end(store, instance).await),
            PointRequest::Applied { at, timeout } => codec::encode(&self.has_applied(at, monotonic() + timeout).await),
            PointRequest::Silence { node_id, at } => codec::encode(&self.silence(node_id, at).await),
            PointRequest::InShadowMode => codec::encode(&self.here.in_shadow_mode()),
            PointRequest::ClockJumps => codec::encode(&self.here.clock_jumps()),
            PointRequest::RequireIfStale { at, ceiling } => {
                codec::encode(&self.replica_age.require_if_stale(at, ceiling))
            }
            PointRequest::Stopped { process, term } => {
                self.read_indexes.lock().record_stop(from, process, term);
                codec::encode(&())
            }
        }
    }

    /// Runs `with` on the lease table of this term; refuses if this node does not lead.
    fn as_leader<T>(&self, with: impl FnOnce(&mut LeaderLeases, Duration) -> T) -> Result<T, Rejection> {
        // Read under the lock, so that the lease table never goes back to an older table.
        let mut leader_leases = self.leader_leases.lock();
        let term = self.leader.leads_in().ok_or(Rejection::NotLeader { leader: self.leader.current() })?;
        let table = self.table();
        let now = self.now();
        if leader_leases.leases.term() != term || !Arc::ptr_eq(&leader_leases.table, &table) {
            leader_leases.leases.follow(term, table.registered().map(|(point, _)| point), now);
            leader_leases.point_nodes.retain(|instance, _| table.get(*instance).is_some());
            leader_leases.table = table;
        }
        Ok(with(&mut leader_leases, now))
    }

    async fn grant(&self, from: NodeId, renewals: &[Renewal]) -> RenewalResults {
        let term = self.leader.leads_in();
        let arrived = self.now();
        let confirmed = self.proposer.confirmation().confirm().await;
        // A point that another leader has evicted is not registered in the state that holds what the majority confirmed.
        let is_current = match &confirmed {
            Ok(index) => self.has_applied(*index, monotonic() + APPLY_TIMEOUT).await,
            Err(_) => false,
        };
        let leases = self.as_leader(|leader_leases, _| {
            // The state is current only if this node still leads in the same term: otherwise another leader may have
            // evicted points in between.
            let asked = (is_current && term == Some(leader_leases.leases.term())).then_some(arrived);
            let grant = |renewal: &Renewal| {
                leader_leases.leases.confirm(renewal.instance, renewal.confirmed);
                leader_leases.point_nodes.insert(renewal.instance, from);
                let Renewal { instance, registered_at, .. } = *renewal;
                match leader_leases.leases.grant(instance, registered_at.index(), arrived, asked) {
                    true => RenewalResult::Granted,
                    false if asked.is_some() && !leader_leases.table.is_registered(instance, registered_at) => {
                        RenewalResult::Evicted
                    }
                    false => RenewalResult::NotNow,
                }
            };
            renewals.iter().map(grant).collect()
        })?;
        self.confirmed.send_modify(|count| *count += 1);
        Ok(leases)
    }

    /// The points that may still allow something without the write at `at`. Returns as soon as there are none, and at
    /// the latest after `timeout`.
    async fn missing_after(self: &Arc<Self>, store: StoreId, at: Revision, timeout: Duration) -> MissingPoints {
        let until = monotonic() + timeout;
        if !self.has_applied(at, until).await {
            return Err(Rejection::NotConfirmed("the leader has not applied the write yet".into()));
        }
        let mut confirmed = self.confirmed.subscribe();
        let mut table = self.table.clone();
        let _waiting = AwaitingWrite::begin(self, store, at)?;
        loop {
            let awaited = self.as_leader(|leader_leases, now| {
                let of_store = leader_leases.table.awaited().filter(|(_, point)| point.store == store);
                let readiness = |(point, _): (PointRegistration, _)| {
                    (point, leader_leases.leases.readiness(point, at.index(), now))
                };
                let missing = of_store.map(readiness).filter(|(_, readiness)| *readiness != PointReadiness::Decides);
                missing.collect::<Vec<(PointRegistration, PointReadiness)>>()
            })?;
            let left = until.saturating_duration_since(monotonic());
            if awaited.is_empty() || left.is_zero() {
                return Ok(awaited.into_iter().map(|(point, _)| point.instance).collect());
            }
            let mut next = left;
            let mut silent = Vec::new();
            for (point, readiness) in awaited {
                match readiness {
                    PointReadiness::MayAllow(longest) => next = next.min(longest),
                    PointReadiness::Silent => silent.push(self.evict(store, point)),
                    PointReadiness::Decides => {}
                }
            }
            if !silent.is_empty() {
                // All at once: when a network is cut, many points fall silent together.
                join_all(silent).await.into_iter().collect::<Result<(), Rejection>>()?;
                continue;
            }
            tokio::select! {
                _ = confirmed.changed() => {}
                // The pattern skips an error: after the end of the replica, `changed` fails at once, and the loop would spin.
                Ok(()) = table.changed() => {}
                () = tokio::time::sleep(next) => {}
            }
        }
    }

    /// Evicts a silent point by a log entry.
    async fn evict(
        &self,
        store: StoreId,
        PointRegistration { instance, at, .. }: PointRegistration,
    ) -> Result<(), Rejection> {
        let term = self.as_leader(|leader_leases, _| {
            leader_leases.leases.evict(instance, at);
            leader_leases.leases.term()
        })?;
        let change = PointChange::Evict { instance, registered_at: Revision::new(at), term };
        let body = ChangePoints { store, change }.into();
        match self.proposer.propose(body, monotonic() + EVICTION_TIMEOUT).await {
            Ok(applied) if applied.outcome.refusal().is_none() => {
                METRICS.points.fenced.inc();
                log_warn!(instance, %store, "an enforcement point did not renew its lease and was fenced");
                // The next access to the table picks up what was applied.
                let _ = self.has_applied(applied.revision, monotonic() + APPLY_TIMEOUT).await;
                Ok(())
            }
            // The term has changed, or the outcome is unknown: the current leader checks the point again.
            Ok(_) | Err(ProposeError::Unknown(_)) => Err(eviction_failed()),
            Err(
                ProposeError::NotProposed(_)
                | ProposeError::Overloaded
                | ProposeError::TooLarge { .. }
                | ProposeError::Expired,
            ) => {
                self.as_leader(|leader_leases, _| leader_leases.leases.keep(instance, at))?;
                Err(eviction_failed())
            }
        }
    }

    /// Stops renewing the lease of a point, and evicts the point once the lease has ended.
    async fn end(&self, store: StoreId, instance: u64) -> LeaseRemainder {
        let readiness = self.as_leader(|leader_leases, now| {
            let (point, _) = leader_leases.table.registered().find(|(point, _)| point.instance == instance)?;
            leader_leases.leases.evict(point.instance, point.at);
            Some((point, leader_leases.leases.readiness(point, u64::MAX, now)))
        })?;
        match readiness {
            Some((_, PointReadiness::MayAllow(left))) => Ok(left),
            Some((point, PointReadiness::Silent)) => self.evict(store, point).await.map(|()| Duration::ZERO),
            Some((_, PointReadiness::Decides)) | None => Ok(Duration::ZERO),
        }
    }

    /// The registered points whose leases have ended; none unless this node leads.
    pub(super) fn without_lease(&self) -> BTreeSet<u64> {
        let silent = self.as_leader(|leader_leases, now| {
            let registered = leader_leases.table.registered().map(|(point, _)| point);
            let silent = registered.filter(|point| leader_leases.leases.known(*point, now).1.is_zero());
            silent.map(|point| point.instance).collect::<BTreeSet<u64>>()
        });
        silent.unwrap_or_default()
    }

    fn known(&self, store: StoreId) -> PointStates {
        self.as_leader(|leader_leases, now| {
            let of_store = leader_leases.table.registered().filter(|(_, point)| point.store == store);
            let state = |(point, _): (PointRegistration, _)| {
                let (confirmed, lease_left) = leader_leases.leases.known(point, now);
                let node = leader_leases.point_nodes.get(&point.instance).copied().unwrap_or_default();
                (point.instance, PointState { confirmed, lease_left, node })
            };
            of_store.map(state).collect()
        })
    }

    /// Asks a member what its points confirm, as long as any write waits for points. The query for a later write
    /// does not wait for the answer about an earlier one, which a silent point may delay.
    async fn poll_member(self: Arc<Self>, member: NodeId) {
        let mut begun = self.begun_waiting.subscribe();
        let mut asked = Vec::new();
        let mut answers = FuturesUnordered::new();
        let mut again = monotonic();
        loop {
            let Some(wanted) = self.awaited_revisions(member) else { return };
            let is_due = answers.is_empty() && monotonic() >= again;
            if is_due || wanted != asked && answers.len() < QUERIES {
                answers.push(self.ask_member(member, wanted.clone()));
                asked = wanted;
            }
            tokio::select! {
                Some(found) = answers.next() => {
                    // After a complete answer, nothing new is expected until another write waits.
                    let is_complete = found.as_ref().is_none_or(|found| found.complete);
                    again = monotonic() + if is_complete { POLL_INTERVAL } else { Duration::ZERO };
                    if let Some(found) = found {
                        let mut leader_leases = self.leader_leases.lock();
                        found.points.into_iter().for_each(|(instance, index)| leader_leases.leases.confirm(instance, index));
                        drop(leader_leases);
                        self.confirmed.send_modify(|count| *count += 1);
                    }
                }
                _ = begun.changed() => {}
                () = tokio::time::sleep_until(again.into()), if answers.is_empty() => {}
            }
        }
    }

    /// The last revisions that writes wait for, by store, for the task that asks `member`. `None` if no write waits:
    /// then the task ends, and the next write starts a new one.
    fn awaited_revisions(&self, member: NodeId) -> Option<Vec<(StoreId, Revision)>> {
        let mut leader_leases = self.leader_leases.lock();
        let wanted = leader_leases.wanted();
        if wanted.is_empty() {
            leader_leases.asked.remove(&member);
            return None;
        }
        Some(wanted)
    }

    async fn ask_member(&self, member: NodeId, wanted: Vec<(StoreId, Revision)>) -> Option<Confirmations> {
        if member == self.peers.node_id() {
            return Some(self.here.ask(&wanted).await);
        }
        let address = self.leader.address_of(member)?.peer;
        let payload = codec::encode(&PointRequest::Confirm(wanted));
        let reply =
            self.peers.call(Rpc::Points, &address, member, MessageKind::Points, payload, REPORT_TIMEOUT).await.ok()?;
        codec::decode(&reply).ok()
    }
}

fn eviction_failed() -> Rejection {
    Rejection::NotConfirmed("an enforcement point that does not respond could not be fenced".into())
}

/// A write that waits for points at the leader.
struct AwaitingWrite<'a> {
    points: &'a EnforcementPoints,
    what: (StoreId, Revision),
}

impl<'a> AwaitingWrite<'a> {
    fn begin(points: &'a Arc<EnforcementPoints>, store: StoreId, at: Revision) -> Result<Self, Rejection> {
        let members = points.leader.members();
        let new: Vec<NodeId> = points.as_leader(|leader_leases, _| {
            *leader_leases.awaited.entry((store, at)).or_default() += 1;
            members.into_iter().filter(|member| leader_leases.asked.insert(*member)).collect()
        })?;
        for member in new {
            tasks::spawn(Arc::clone(points).poll_member(member));
        }
        // Wakes the tasks that already ask members: they have a new revision to ask for.
        points.begun_waiting.send_modify(|count| *count += 1);
        Ok(Self { points, what: (store, at) })
    }
}

impl Drop for AwaitingWrite<'_> {
    fn drop(&mut self) {
        let mut leader_leases = self.points.leader_leases.lock();
        if let Some(count) = leader_leases.awaited.get_mut(&self.what) {
            *count -= 1;
            if *count == 0 {
                leader_leases.awaited.remove(&self.what);
            }
        }
    }
}

/// Evicts points that were silent for long, while this node leads.
pub(super) async fn evict_silent_points(points: Weak<EnforcementPoints>) {
    loop {
        tokio::time::sleep(MAX_SILENCE / 6).await;
        let Some(points) = points.upgrade() else { return };
        let silent = points.as_leader(|leader_leases, now| {
            let is_silent = |point: PointRegistration| {
                // A point that continues without the cluster may allow something for longer than its lease.
                let max_silence =
                    leader_leases.table.max_staleness(point.instance).unwrap_or_default().max(MAX_SILENCE);
                let before = now.checked_sub(max_silence);
                before.is_some_and(|before| {
                    leader_leases.leases.readiness(point, u64::MAX, before) == PointReadiness::Silent
                })
            };
            let silent = leader_leases.table.registered().filter(|(point, _)| is_silent(*point));
            silent.map(|(point, record)| (record.store, point)).collect::<Vec<_>>()
        });
        for (store, point) in silent.unwrap_or_default() {
            if points.evict(store, point).await.is_err() {
                break;
            }
        }
    }
}

//! On the leader: grants read leases, which let a node (a *holder*) answer linearizable reads without asking the
//! leader. The leader also learns what the holders have applied, tells all members the *stable index* (the last index
//! that every holder has applied), and *evicts* holders whose leases have ended: it removes them, so that writes stop
//! waiting for them.
//!
//! Invariant: a holder stops counting only when the entry that evicts it is applied, and that entry is valid in this term only.
//! So a deposed leader that does not know it yet cannot declare an index stable too early.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_core::enforcement::{HolderRegistration, LeaseGrantor, LeaseRefusal, READ_LEASE};
use quorate_core::model::{NodeId, Revision};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_runtime::telemetry::METRICS;
use quorate_state_machine::apply::{HolderRecord, HolderTable};
use quorate_state_machine::{ChangeReadLeases, CommandBody};
use tokio::time::{sleep, timeout};

use super::applied_history::AppliedHistory;
use super::messages::{LeaseMessage, RenewalAnswer};
use super::notifier::keep_informed;
use super::{CALL_TIMEOUT, HolderProgress, HolderStatus, RETRY_PAUSE, ReadLeases};
use crate::attempt::Attempt;
use crate::tasks::{self, Unattended};

/// A holder that lacks an entry of this age gets no lease. So a write waits at most for this time, for a lease with its margin,
/// and for the entry that evicts.
pub(super) const MAX_LAG: Duration = Duration::from_secs(1);
/// A holder that falls behind again within this time is not trusted as soon as the first time.
pub(super) const RELAPSE: Duration = Duration::from_secs(20);
/// Time limit for evicting a holder, before it is proposed again.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The holders as the leader of a term knows them.
#[derive(Default)]
pub(super) struct GrantorState {
    leases: LeaseGrantor,
    /// The table that `leases` was last updated from.
    table: Arc<HolderTable>,
    history: AppliedHistory,
    /// The last term in which this node is known to have applied all entries of earlier ones.
    caught_up_in: Option<u64>,
    /// The holders that were refused for being behind, by instance, each with the time of its next grant.
    recoveries: BTreeMap<u64, Option<Duration>>,
}

impl GrantorState {
    /// The answer to a holder. One that falls behind again within [`RELAPSE`] is told that it is evicted, so that it releases
    /// its lease and serves its probation: otherwise it would delay writes each time.
    fn answer(&mut self, instance: u64, decision: Result<u64, LeaseRefusal>, now: Duration) -> RenewalAnswer {
        self.recoveries
            .retain(|instance, at| self.table.holders.contains_key(instance) && at.is_none_or(|at| now < at + RELAPSE));
        match decision {
            Ok(floor) => {
                self.recoveries.entry(instance).and_modify(|at| *at = at.or(Some(now)));
                RenewalAnswer::Granted { floor: Revision::new(floor) }
            }
            Err(LeaseRefusal::Behind) => match self.recoveries.entry(instance).or_default() {
                None => RenewalAnswer::NotNow,
                Some(_) => RenewalAnswer::Evicted,
            },
            Err(LeaseRefusal::NotConfirmed) => RenewalAnswer::NotNow,
            Err(LeaseRefusal::Evicted) => RenewalAnswer::Evicted,
        }
    }
}

impl ReadLeases {
    /// Runs `with` on the state of this term, and then updates the stable index; `None` if this node does not lead.
    fn as_leader<T>(&self, with: impl FnOnce(&mut GrantorState, Duration) -> T) -> Option<T> {
        // All is read under the lock, so that the state never goes back; and the index before the table, which is never behind.
        let mut state = self.grantor.lock();
        let term = self.node.leader.leads_in()?;
        let applied = self.applied();
        let table = self.table();
        let now = monotonic().saturating_duration_since(self.begun);
        if state.leases.term() != term || !Arc::ptr_eq(&state.table, &table) {
            state.leases.follow(term, table.registered().map(|(holder, _)| holder), now);
            state.table = table;
        }
        // What this process held before it led delays no write, even until its release is committed.
        let GrantorState { leases, table, .. } = &mut *state;
        for (own, _) in table.registered().filter(|(_, holder)| holder.process == self.node.peers.process()) {
            leases.report(own.instance, applied.index());
        }
        state.history.record(applied, now);
        let result = with(&mut state, now);
        self.node.stable.raise(Revision::new(state.leases.stable(applied.index())));
        Some(result)
    }

    /// Records what a holder has applied. Returns whether this node leads, and knows the holder.
    pub(super) fn record_report(&self, instance: u64, applied: Revision) -> bool {
        self.as_leader(|state, _| state.leases.report(instance, applied.index())) == Some(true)
    }

    /// Decides about a request for a lease.
    pub(super) async fn grant(&self, instance: u64, applied: Revision) -> RenewalAnswer {
        self.try_grant(instance, applied).await.unwrap_or(RenewalAnswer::NotNow)
    }

    async fn try_grant(&self, instance: u64, applied: Revision) -> Option<RenewalAnswer> {
        let (term, arrived, is_caught_up) = self.as_leader(|state, now| {
            state.leases.report(instance, applied.index());
            let term = state.leases.term();
            (term, now, state.caught_up_in == Some(term))
        })?;
        let floor = if Mutant::ReadLeaseWithoutMajority.is_on() {
            self.applied()
        } else {
            self.node.proposer.confirmation().confirm().await.ok()?
        };
        // An earlier leader may have evicted the holder. Evictions of this term are known before they are proposed, so later grants
        // need not wait for apply: an entry that takes long would cost every holder its registration.
        let is_caught_up = if Mutant::ReadLeaseDespiteFence.is_on() { true } else { is_caught_up };
        if !is_caught_up && !self.has_applied(floor, monotonic() + CALL_TIMEOUT).await {
            return None;
        }
        self.as_leader(|state, now| {
            state.caught_up_in = state.caught_up_in.max(Some(term));
            let due = state.history.older_than(MAX_LAG, now);
            let is_confirmed = state.leases.term() == term;
            let decision = state.leases.grant(instance, arrived, is_confirmed, floor.index(), due.index());
            state.answer(instance, decision, now)
        })
    }

    /// The holders with their progress; `None` if this node does not lead.
    pub(super) fn holders_as_leader(&self) -> Option<Vec<HolderStatus>> {
        self.as_leader(|state, now| {
            let status = |(holder, record): (HolderRegistration, &HolderRecord)| {
                let applied = Revision::new(state.leases.reported(holder));
                let delay = state.history.age_of_next(applied, now);
                let progress = HolderProgress { applied, lease_left: state.leases.remainder(holder, now), delay };
                HolderStatus { node_id: record.node_id, registered_at: record.registered_at, progress: Some(progress) }
            };
            state.table.registered().map(status).collect()
        })
    }

    /// Asks a member that is about to be removed to release its lease. If it does not, the lease is waited out.
    pub(crate) async fn dismiss(&self, node_id: NodeId) {
        if node_id != self.node.peers.me().node_id && self.table().names(&self.settings(), node_id) {
            let _: Option<bool> = self.call(node_id, LeaseMessage::Resign).await;
        }
    }

    /// Does the leader's work whenever this node leads and there are holders, until Raft ends.
    pub(super) async fn run_grantor(self: Arc<Self>) {
        let (mut leader, mut table) = (self.node.leader.clone(), self.node.table.clone());
        loop {
            let is_empty = table.borrow().holders.is_empty();
            let is_needed = !is_empty && leader.leads();
            let lives = tokio::select! {
                biased;
                lives = leader.changed() => lives,
                lives = async { table.wait_for(|table| table.holders.is_empty() != is_empty).await.is_ok() } => lives,
                () = self.lead_holders(), if is_needed => false,
            };
            if !lives {
                return;
            }
            if is_needed && table.borrow().holders.is_empty() {
                tasks::spawn(Arc::clone(&self).announce_last());
            }
        }
    }

    /// Tells all members what the end of the last holder has made stable. Others learn that from the log, but not one whose log
    /// is stalled, and its clients' writes wait.
    async fn announce_last(self: Arc<Self>) {
        let notification = LeaseMessage::Stable(self.stable());
        join_all(self.other_members().map(|member| self.call::<bool>(member, notification))).await;
    }

    fn other_members(&self) -> impl Iterator<Item = NodeId> {
        let me = self.node.peers.me().node_id;
        self.node.leader.members().into_iter().filter(move |member| *member != me)
    }

    /// The leader's work for the current members. Ends only with the state machine.
    async fn lead_holders(self: &Arc<Self>) {
        let announcing = join_all(self.other_members().map(|member| {
            let notify = move |index| async move { self.call(member, LeaseMessage::Stable(index)).await == Some(true) };
            keep_informed(self.node.stable.announced(), |index| *index, notify)
        }));
        tokio::select! {
            biased;
            () = self.follow_applied() => {}
            _ = futures::future::join(self.evict_silent(), announcing) => {}
        }
    }

    /// Updates the stable index with each applied entry: a holder may have reported it already, or be evicted by it.
    async fn follow_applied(&self) {
        let mut applied = self.node.applied.clone();
        loop {
            self.as_leader(|_, _| ());
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Evicts each holder as soon as its lease has certainly ended, also if no write waits: the next one need not.
    async fn evict_silent(self: &Arc<Self>) {
        loop {
            let found = self.as_leader(|state, now| {
                let silent = state.leases.evict_silent(now);
                let with_node =
                    |holder: HolderRegistration| Some((holder, state.table.holders.get(&holder.instance)?.node_id));
                let silent: Vec<_> = silent.into_iter().filter_map(with_node).collect();
                (state.leases.term(), silent, state.leases.next_expiry(now))
            });
            let pause = match found {
                // A holder that registers meanwhile has more time than all others.
                Some((_, silent, expiry)) if silent.is_empty() => expiry.unwrap_or(READ_LEASE),
                Some((term, silent, _)) => {
                    // The entry that evicts the last holder ends this task, before its proposal is answered.
                    let evict = |(holder, node_id)| Unattended::new(Arc::clone(self).evict(holder, node_id, term));
                    join_all(silent.into_iter().map(evict)).await;
                    RETRY_PAUSE
                }
                None => RETRY_PAUSE,
            };
            sleep(pause).await;
        }
    }

    async fn evict(
        self: Arc<Self>,
        HolderRegistration { instance, at }: HolderRegistration,
        node_id: NodeId,
        term: u64,
    ) {
        let body = CommandBody::from(ChangeReadLeases::Evict { instance, registered_at: Revision::new(at), term });
        let proposed = timeout(EVICTION_TIMEOUT, self.node.proposer.propose_here(rand::random(), body)).await;
        if matches!(proposed, Ok(Attempt::Applied(applied)) if applied.outcome.refusal().is_none()) {
            METRICS.local_reads.fenced.inc();
            log_warn!(
                member = node_id.0,
                "a holder of a read lease was silent or behind; writes no longer wait for it"
            );
        }
    }
}

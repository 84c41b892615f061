//! Obtains and keeps this node's read lease, which lets the node (a *holder*) answer linearizable reads without asking
//! the leader. A node in a region with local reads shows that it keeps up with the log, registers, renews its lease,
//! and reports each index that it has applied. A report does not wait for running reads: those began before the write
//! was done.
//!
//! A lease is dropped here before the entry that releases it is proposed. If the node cannot propose that entry, writes
//! wait until the lease has expired.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::enforcement::{ClockReading, LeaseHolder, READ_LEASE};
use quorate_core::model::{Revision, limits};
use quorate_runtime::clock::monotonic;
use quorate_runtime::{log_debug, log_info, log_warn};
use quorate_state_machine::ChangeReadLeases;
use quorate_state_machine::apply::ClusterSettings;
use tokio::time::{sleep, sleep_until, timeout};

use super::grantor::{MAX_LAG, RELAPSE};
use super::messages::{LeaseMessage, RenewalAnswer};
use super::notifier::keep_informed;
use super::{CALL_TIMEOUT, RETRY_PAUSE, ReadLeases};
use crate::tasks::Unattended;
use crate::{Propose as _, ProposeError};

/// The interval between two renewals. A lease outlasts one that fails.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// For how long a node must have kept up before its first lease.
const FIRST_PROBATION: Duration = Duration::from_secs(1);
/// The same after it was evicted. That delayed all writes, so it doubles if the node is evicted again within [`RELAPSE`].
const MIN_PROBATION: Duration = Duration::from_secs(5);
const MAX_PROBATION: Duration = Duration::from_secs(40);
/// A process registers no earlier after its start. Probation is kept in memory, and each crash of a holder delays all writes.
const MIN_UPTIME: Duration = MIN_PROBATION;
/// The interval between two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A node keeps up if it gets a read index and applies it within this time: well within what the leader demands of a holder.
const PROBE_TIMEOUT: Duration = MAX_LAG.saturating_sub(Duration::from_millis(250));
/// How often a node looks whether it may hold a lease, for reasons that wake nobody. Only while regions are named.
const ELIGIBILITY_INTERVAL: Duration = Duration::from_millis(250);
/// For how long a node that has resigned asks for no lease. By then it has stopped or was removed, or that has failed.
const RESIGNATION: Duration = Duration::from_secs(30);

impl ReadLeases {
    /// The index at which a linearizable read may be evaluated without asking the leader, if this node has a usable lease. It
    /// covers all that was stable when this was called, so call it after the request has arrived.
    pub fn local_revision(&self) -> Option<Revision> {
        self.lease().map(|(applied, _)| applied)
    }

    /// The applied index, and for how long it may be read under a lease.
    pub(super) fn lease(&self) -> Option<(Revision, Duration)> {
        if !self.may_hold.load(Ordering::Relaxed) {
            return None;
        }
        let applied = self.applied();
        let holder = *self.holder.lock();
        let left = holder.remainder(applied.index(), self.read_clocks());
        (!left.is_zero()).then_some((applied, left))
    }

    /// Drops this node's lease, and asks for no other for a while. Returns when writes no longer wait for the node, or after a
    /// second. For a node that is about to stop: otherwise, all writes would wait its lease out.
    pub async fn resign(&self) {
        *self.resigned_until.lock() = Some(monotonic() + RESIGNATION);
        // If this fails, the leader evicts the holder.
        let _ = timeout(CALL_TIMEOUT, self.release()).await;
    }

    fn read_clocks(&self) -> ClockReading {
        ClockReading { monotonic: self.booted.age(), time_of_day: Duration::from_millis(self.node.time_of_day.now().0) }
    }

    pub(super) fn settings(&self) -> Arc<ClusterSettings> {
        Arc::clone(&self.node.settings.borrow())
    }

    /// Whether this node is in a region with local reads, and does not lead. After a restart in another region, the log still
    /// has the old one for a moment.
    fn is_expected(&self) -> bool {
        let table = self.table();
        let own = self.node.peers.announcement().locality.region.as_ref();
        own.is_some_and(|region| table.regions.contains(region))
            && table.names(&self.settings(), self.node.peers.me().node_id)
            && !self.node.leader.leads()
    }

    /// Looks whether this node lacks a lease that it should have, and returns for how long.
    pub(super) fn lease_missing(&self) -> Option<Duration> {
        let is_missing = self.is_expected() && self.lease().is_none();
        let (now, mut since) = (monotonic(), self.missing_since.lock());
        *since = since.or(Some(now)).filter(|_| is_missing);
        since.map(|since| now.saturating_duration_since(since))
    }

    /// Whether this node should ask for leases. A damaged one may stop at any entry, and all writes would wait for it.
    fn is_eligible(&self) -> bool {
        self.is_expected()
            && self.resigned_until.lock().is_none_or(|until| monotonic() >= until)
            && self.node.peers.standing().fence().is_none()
            && !*self.node.peers.removed().borrow()
            && self.node.snapshots.damage().get().is_none()
    }

    /// Returns once [`ReadLeases::is_eligible`] says `wanted`; false if Raft ends before.
    async fn await_eligibility(&self, wanted: bool) -> bool {
        let (mut leader, mut table) = (self.node.leader.clone(), self.node.table.clone());
        loop {
            let has_regions = !table.borrow_and_update().regions.is_empty();
            self.lease_missing();
            if self.is_eligible() == wanted {
                return true;
            }
            let lives = tokio::select! {
                biased;
                lives = leader.changed() => lives,
                changed = table.changed() => changed.is_ok(),
                () = sleep(ELIGIBILITY_INTERVAL), if has_regions => true,
            };
            if !lives {
                return false;
            }
        }
    }

    /// Holds leases whenever this node is eligible, until Raft ends.
    pub(super) async fn run_holder(self: Arc<Self>) {
        while self.await_eligibility(true).await {
            let lives = tokio::select! {
                biased;
                lives = self.await_eligibility(false) => lives,
                () = self.hold_leases() => false,
            };
            if !lives {
                break;
            }
            self.release().await;
        }
        self.drop_lease();
    }

    /// Registers and holds a lease, again after each eviction.
    async fn hold_leases(&self) {
        let mut probation = FIRST_PROBATION;
        loop {
            self.keep_up_for(probation).await;
            let instance = rand::random();
            *self.holder.lock() = LeaseHolder::new(instance);
            self.may_hold.store(true, Ordering::Relaxed);
            let begun = monotonic();
            // Reports begin with the proposal: writes wait for them from its entry on, before its answer is here.
            let was_granted = tokio::select! {
                biased;
                was_granted = self.register_and_renew(instance) => was_granted,
                () = self.report(instance) => return,
            };
            let has_resigned = self.holder.lock().instance().is_none();
            self.release().await;
            probation = next_probation(probation, monotonic().duration_since(begun));
            if was_granted && !has_resigned {
                log_warn!(
                    ?probation,
                    "this node was too late for its read lease, and asks the leader until it has kept up"
                );
            }
        }
    }

    /// Returns once every probe has succeeded for `probation`, and there is room for another holder.
    async fn keep_up_for(&self, probation: Duration) {
        let mut since = None;
        loop {
            let asked = monotonic();
            let deadline = asked + PROBE_TIMEOUT;
            let keeps_up = match self.node.read_index.get(deadline).await {
                Ok(index) => self.has_applied(index, deadline).await,
                Err(_) => false,
            };
            since = since.or(Some(asked)).filter(|_| keeps_up);
            let has_room = self.table().holders.len() < limits::READ_LEASE_HOLDERS;
            let is_proven = since.is_some_and(|since| asked >= (since + probation).max(self.begun + MIN_UPTIME));
            if has_room && is_proven && self.is_eligible() {
                return;
            }
            sleep_until((asked + PROBE_INTERVAL).into()).await;
        }
    }

    /// Registers `instance`, and renews its lease until the leader says that it is evicted. Returns whether it ever got one.
    async fn register_and_renew(&self, instance: u64) -> bool {
        let (node_id, process) = (self.node.peers.me().node_id, self.node.peers.process());
        let register = ChangeReadLeases::Register { instance, node_id, process };
        match self.node.proposer.propose(register.into(), monotonic() + CALL_TIMEOUT).await {
            Ok(applied) if applied.outcome.refusal().is_none() => {}
            // The answer to the first renewal tells.
            Err(ProposeError::Unknown(_)) => {}
            failed => {
                log_debug!(?failed, "this node was not registered for a read lease");
                return false;
            }
        }
        let mut was_granted = false;
        loop {
            let next = monotonic() + RENEWAL_INTERVAL;
            let asked = self.read_clocks();
            match self.ask_leader(LeaseMessage::Renew { instance, applied: self.applied() }).await {
                Some(RenewalAnswer::Granted { floor }) => {
                    let (applied, now) = (self.applied(), self.read_clocks());
                    self.holder.lock().accept(instance, floor.index(), asked, applied.index(), now);
                    if !std::mem::replace(&mut was_granted, true) {
                        log_info!("this node holds a read lease");
                    }
                    sleep_until(next.into()).await;
                }
                Some(RenewalAnswer::Evicted) => return was_granted,
                // Without a leader the lease ends, but the registration stays: the next leader grants one at once.
                Some(RenewalAnswer::NotNow) | None => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Asks the current leader for a lease; `None` if no answer arrived, or another node leads by now.
    async fn ask_leader(&self, renewal: LeaseMessage) -> Option<RenewalAnswer> {
        let (leader, address) = self.node.leader.current()?;
        tokio::select! {
            biased;
            answer = self.call(leader, renewal) => answer,
            () = self.node.leader.await_other_leader(leader, &address.peer) => None,
        }
    }

    /// Tells whoever leads what this node has applied, until Raft ends.
    async fn report(&self, instance: u64) {
        // Every write waits for these reports.
        let _waiter = self.node.peers.commit_demand().waiter();
        let mut leader = self.node.leader.clone();
        loop {
            let to = leader.current().map(|(id, _)| id);
            let notify = move |applied| async move {
                let Some(to) = to else { return false };
                self.call(to, LeaseMessage::Applied { instance, applied }).await == Some(true)
            };
            // A new leader, or the same in a new term, knows nothing yet, and its first writes wait.
            let lives = tokio::select! {
                biased;
                lives = leader.changed() => lives,
                () = keep_informed(self.node.applied.clone(), |mark| mark.revision, notify) => false,
            };
            if !lives {
                return;
            }
        }
    }

    /// Drops the lease, and returns the instance that may be registered.
    fn drop_lease(&self) -> Option<u64> {
        self.may_hold.store(false, Ordering::Relaxed);
        self.holder.lock().release()
    }

    /// Drops the lease, and says so in the log. After a lease's time, the leader has evicted the holder anyway.
    async fn release(&self) {
        let Some(instance) = self.drop_lease() else { return };
        let proposer = Arc::clone(&self.node.proposer);
        let deadline = monotonic() + READ_LEASE;
        Unattended::new(async move {
            while monotonic() < deadline {
                let attempt_ends = deadline.min(monotonic() + CALL_TIMEOUT);
                if proposer.propose(ChangeReadLeases::Release { instance }.into(), attempt_ends).await.is_ok() {
                    log_info!("this node holds no read lease, and no write waits for it");
                    return;
                }
                sleep(RETRY_PAUSE).await;
            }
        })
        .await;
    }
}

/// The probation after a registration that has lasted for `held`, and had followed one of `last`.
fn next_probation(last: Duration, held: Duration) -> Duration {
    if held < RELAPSE { (2 * last).clamp(MIN_PROBATION, MAX_PROBATION) } else { MIN_PROBATION }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_evicted_again_and_again_waits_longer_each_time() {
        let second = Duration::from_secs(1);
        let relapses = std::iter::successors(Some(FIRST_PROBATION), |last| Some(next_probation(*last, 3 * second)));
        assert_eq!(relapses.take(6).map(|probation| probation.as_secs()).collect::<Vec<_>>(), [1, 5, 10, 20, 40, 40]);
        assert_eq!(next_probation(MAX_PROBATION, RELAPSE), MIN_PROBATION);
    }
}

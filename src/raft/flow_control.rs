//! Flow control of bulk writes, such as imports: the leader proposes them at the pace of the slowest voter that is in
//! service.
//!
//! An entry commits once a majority has it on disk, and that takes far less time than applying thousands of tuples. Left to
//! itself, an import would run at the pace of the leader, and a linearizable read on a slower follower would wait behind
//! seconds of entries. So the leader proposes a bulk write only while few tuples of earlier ones are unapplied somewhere.
//! "Few" follows the measured pace, which falls as the store grows and compactions take their share. Small writes never
//! wait here.
//!
//! A write that is larger than the window (the allowed number of unapplied tuples) is followed by the next one shortly
//! before the voters should have applied it. So the next write is replicated meanwhile, and at most two such writes are
//! unapplied.
//!
//! A voter that is down, cut off or catching up must not stop the work. It is not waited for until it keeps up again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_core::model::{NodeId, Revision};
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_info;
use quorate_state_machine::{Applied, CommandBody, Outcome, TupleChange};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::enforcement::ask_if_applied;
use crate::leader::LeaderWatch;
use crate::network::Peers;
use crate::state_machine::named_tuples;
use crate::tasks;

/// A write of at least this many tuples is a bulk write.
const BULK_TUPLES: usize = 100;
/// A bulk write is proposed while fewer tuples are unapplied than the voters apply in this time.
const WINDOW: Duration = Duration::from_millis(50);
/// The smallest window. Slow fsyncs look like a slow pace too, and several writes must still be able to share an fsync.
const MIN_TUPLES: usize = 1_000;
/// The largest window: more gains no throughput, and the pace may fall at any moment.
const MAX_TUPLES: usize = 3_000;
/// The window grows by this many tuples for each millisecond to the most distant voter: tuples in transit delay no reader.
const TUPLES_PER_MS: usize = 100;
/// How often a voter is asked before it counts as catching up.
const ATTEMPTS: usize = 4;

/// The other voters of a leader.
trait Followers: Send + Sync {
    /// The voters that can be asked what they have applied.
    fn ids(&self) -> BTreeSet<NodeId>;

    /// The round-trip time of the most distant voter.
    fn distance(&self) -> Duration;

    /// Whether `voter` applies the entry at `at` within half a second; `None` if it does not answer.
    fn has_applied(&self, voter: NodeId, at: Revision) -> BoxFuture<'_, Option<bool>>;
}

/// The voters of this node's cluster.
struct PeerFollowers {
    peers: Arc<Peers>,
    leader: LeaderWatch,
}

impl Followers for PeerFollowers {
    fn ids(&self) -> BTreeSet<NodeId> {
        let heard = self.peers.heard();
        let others = self.leader.voters().into_iter().flatten().filter(|voter| *voter != self.peers.node_id());
        others.filter(|voter| heard.contains_key(voter)).collect()
    }

    fn distance(&self) -> Duration {
        let round_trips = self.peers.round_trips();
        self.ids().iter().filter_map(|voter| round_trips.get(voter).copied()).max().unwrap_or_default()
    }

    fn has_applied(&self, voter: NodeId, at: Revision) -> BoxFuture<'_, Option<bool>> {
        ask_if_applied(&self.peers, &self.leader, voter, at).boxed()
    }
}

/// The flow control of one node, which acts while the node leads.
pub(crate) struct FlowControl {
    followers: Arc<dyn Followers>,
    /// Bulk writes wait in the order of their arrival. Each has a permit of the proposer, which bounds their number.
    queue: tokio::sync::Mutex<()>,
    /// The tuples of bulk writes that were proposed, and that some voter has not applied.
    unapplied: watch::Sender<usize>,
    /// The window in tuples, by the pace of the last bulk write.
    window: AtomicUsize,
    pace: Mutex<Pace>,
    /// The voters that are not waited for.
    lagging: Mutex<BTreeSet<NodeId>>,
    /// The lagging voters that are being asked whether they keep up again.
    probed: Mutex<BTreeSet<NodeId>>,
}

/// How fast the voters apply writes that are larger than any window.
#[derive(Default)]
struct Pace {
    /// The tuples of the last admitted write, and when it was admitted.
    newest: Option<(usize, Instant)>,
    /// When the voters finished the previous write.
    finished: Option<Instant>,
    /// The time for each tuple of the last large write.
    per_tuple: Option<Duration>,
}

impl Pace {
    fn finish(&mut self, tuples: usize, since: Instant, now: Instant) {
        let begun = self.finished.replace(now).map_or(since, |finished| finished.max(since));
        if tuples > MAX_TUPLES {
            self.per_tuple = Some(now.saturating_duration_since(begun).div_f64(tuples as f64));
        }
    }

    /// The time until the next write may follow, if the `unapplied` tuples are those of one large write.
    fn until_next(&self, unapplied: usize, now: Instant) -> Option<Duration> {
        let (tuples, since) = self.newest.filter(|(tuples, _)| *tuples == unapplied && *tuples > MAX_TUPLES)?;
        let begun = self.finished.map_or(since, |finished| finished.max(since));
        Some(self.per_tuple?.mul_f64(tuples as f64).saturating_sub(now.saturating_duration_since(begun) + WINDOW))
    }
}

/// The tuples of one write, which count as unapplied while this lives.
pub(crate) struct Reservation {
    flow: Arc<FlowControl>,
    tuples: usize,
    /// When the write was admitted, and the unapplied tuples that it had to wait for, its own included.
    since: Instant,
    backlog: usize,
}

impl Reservation {
    /// Counts `tuples` instead of the number that was expected.
    fn corrected(mut self, tuples: usize) -> Self {
        let expected = std::mem::replace(&mut self.tuples, tuples);
        self.backlog = self.backlog - expected + tuples;
        self.flow.unapplied.send_modify(|unapplied| *unapplied = *unapplied - expected + tuples);
        self
    }

    /// Ends the reservation, since all voters that serve have applied the write, and sizes the window by how long they took.
    fn complete(self) {
        let took = monotonic().saturating_duration_since(self.since);
        let tuples = self.backlog as u128 * WINDOW.as_micros() / took.as_micros().max(1);
        let tuples = usize::try_from(tuples).unwrap_or(usize::MAX);
        self.flow.window.store(tuples.clamp(MIN_TUPLES, MAX_TUPLES), Ordering::Relaxed);
        self.flow.pace.lock().finish(self.tuples, self.since, monotonic());
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.flow.unapplied.send_modify(|unapplied| *unapplied -= self.tuples);
    }
}

impl FlowControl {
    pub(crate) fn new(peers: Arc<Peers>, leader: LeaderWatch) -> Arc<Self> {
        Self::of(Arc::new(PeerFollowers { peers, leader }))
    }

    fn of(followers: Arc<dyn Followers>) -> Arc<Self> {
        let (queue, unapplied, pace, lagging, probed) = Default::default();
        Arc::new(Self { followers, queue, unapplied, window: AtomicUsize::new(MAX_TUPLES), pace, lagging, probed })
    }

    /// Waits until a write of `tuples` may be proposed.
    pub(crate) async fn admit(self: &Arc<Self>, tuples: usize) -> Reservation {
        let _first = self.queue.lock().await;
        let millis = usize::try_from(self.followers.distance().as_millis()).unwrap_or(usize::MAX);
        let window = || self.window.load(Ordering::Relaxed).saturating_add(millis.saturating_mul(TUPLES_PER_MS));
        let mut changes = self.unapplied.subscribe();
        loop {
            let unapplied = *changes.borrow_and_update();
            if unapplied < window() {
                break;
            }
            let until_next = self.pace.lock().until_next(unapplied, monotonic());
            match until_next {
                Some(wait) => {
                    let Ok(_changed) = timeout(wait, changes.changed()).await else { break };
                }
                None => changes.changed().await.expect("the sender is here"),
            }
        }
        self.pace.lock().newest = Some((tuples, monotonic()));
        self.reserve(tuples)
    }

    /// Keeps the tuples of a write that this node has applied counted as unapplied, until the other voters have applied
    /// them too. For a deletion by filter, their number is known only now.
    pub(crate) fn applied_here(self: &Arc<Self>, reserved: Option<Reservation>, applied: &Applied) {
        let reservation = match &applied.outcome {
            _ if applied.repeated => None,
            Outcome::Refused(_) => None,
            Outcome::Deleted { count, .. } | Outcome::DeletedThrough { count, .. } => {
                let count = bulk(usize::try_from(*count).unwrap_or(usize::MAX));
                count.map(|tuples| reserved.unwrap_or_else(|| self.reserve(0)).corrected(tuples))
            }
            _ => reserved,
        };
        let Some(reservation) = reservation else { return };
        let flow = Arc::clone(self);
        let at = applied.revision;
        tasks::spawn(async move {
            join_all(flow.followers.ids().into_iter().map(|voter| flow.wait_for(voter, at))).await;
            reservation.complete();
        });
    }

    fn reserve(self: &Arc<Self>, tuples: usize) -> Reservation {
        self.unapplied.send_modify(|unapplied| *unapplied += tuples);
        Reservation { flow: Arc::clone(self), tuples, since: monotonic(), backlog: *self.unapplied.borrow() }
    }

    /// Returns once `voter` has applied the entry at `at`, or counts as lagging.
    async fn wait_for(self: &Arc<Self>, voter: NodeId, at: Revision) {
        for _ in 0..ATTEMPTS {
            if self.lagging.lock().contains(&voter) {
                return self.probe(voter, at);
            }
            match self.followers.has_applied(voter, at).await {
                Some(true) => return,
                Some(false) => {}
                None => break,
            }
        }
        if self.lagging.lock().insert(voter) {
            log_info!(target_node = voter.0, "bulk writes do not wait for a voter until it has caught up");
        }
    }

    /// Asks a lagging voter whether it keeps up again, while nobody waits for the answer.
    fn probe(self: &Arc<Self>, voter: NodeId, at: Revision) {
        if !self.probed.lock().insert(voter) {
            return;
        }
        let flow = Arc::clone(self);
        tasks::spawn(async move {
            if flow.followers.has_applied(voter, at).await == Some(true) {
                flow.lagging.lock().remove(&voter);
            }
            flow.probed.lock().remove(&voter);
        });
    }
}

fn bulk(tuples: usize) -> Option<usize> {
    (tuples >= BULK_TUPLES).then_some(tuples)
}

/// The number of tuples of a bulk write; `None` for any other command. A deletion by filter that is not a step of a longer one
/// never waits: most of them revoke a few relationships.
pub(crate) fn bulk_tuples(body: &CommandBody) -> Option<usize> {
    let of_step = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
    bulk(match body.change() {
        CommandBody::WriteTuples(write) => write.updates.len(),
        CommandBody::DeleteStep(step) => of_step(step.delete.limit),
        CommandBody::Prescanned(prescanned) => match &prescanned.change {
            TupleChange::Write(write) => write.updates.len(),
            TupleChange::DeleteStep(step) => of_step(step.delete.limit),
            TupleChange::Delete(_) | TupleChange::Set(_) => 0,
        },
        other => named_tuples(other).unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    const MAX_WAIT: Duration = Duration::from_millis(500);
    const ENTRY_TUPLES: usize = 1_000;

    /// One follower, which applies an entry in the time that `apply` says; it is frozen while that is `None`.
    struct Follower {
        committed: watch::Sender<u64>,
        applied: watch::Sender<u64>,
        apply: watch::Sender<Option<Duration>>,
        distance: Duration,
    }

    impl Followers for Follower {
        fn ids(&self) -> BTreeSet<NodeId> {
            [NodeId(2)].into()
        }

        fn distance(&self) -> Duration {
            self.distance
        }

        fn has_applied(&self, _: NodeId, at: Revision) -> BoxFuture<'_, Option<bool>> {
            async move {
                sleep(self.distance).await;
                if self.apply.borrow().is_none() {
                    sleep(2 * MAX_WAIT).await;
                    return None;
                }
                let mut applied = self.applied.subscribe();
                Some(timeout(MAX_WAIT, applied.wait_for(|applied| *applied >= at.index())).await.is_ok())
            }
            .boxed()
        }
    }

    fn start(apply: Option<Duration>, distance: Duration) -> (Arc<Follower>, Arc<FlowControl>) {
        let (committed, applied) = Default::default();
        let follower = Arc::new(Follower { committed, applied, apply: watch::Sender::new(apply), distance });
        let applying = Arc::clone(&follower);
        tokio::spawn(async move {
            for index in 1..=u64::MAX {
                applying.committed.subscribe().wait_for(|committed| *committed >= index).await.unwrap();
                let takes = applying.apply.subscribe().wait_for(Option::is_some).await.unwrap().unwrap();
                sleep(takes).await;
                applying.applied.send_replace(index);
            }
        });
        (Arc::clone(&follower), FlowControl::of(follower))
    }

    /// Writes entries that the leader applies in 2 ms. Returns how long that took, and the most entries that the
    /// follower lacked.
    async fn import(follower: &Follower, flow: &Arc<FlowControl>, entries: u64) -> (Duration, u64) {
        let begun = Instant::now();
        let mut behind = 0;
        for _ in 0..entries {
            let reserved = flow.admit(ENTRY_TUPLES).await;
            sleep(ms(2)).await;
            follower.committed.send_modify(|committed| *committed += 1);
            let index = *follower.committed.borrow();
            behind = behind.max(index - *follower.applied.borrow());
            flow.applied_here(Some(reserved), &Applied::first(Revision::new(index), Outcome::Done));
        }
        (begun.elapsed(), behind)
    }

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_voter_is_never_more_than_the_window_behind() {
        let (follower, flow) = start(Some(ms(40)), Duration::ZERO);
        let (took, behind) = import(&follower, &flow, 100).await;
        assert_eq!(behind, 3);
        assert!(took < ms(100 * 41), "it always has work: {took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_follows_the_pace() {
        let (follower, flow) = start(Some(ms(10)), Duration::ZERO);
        for (apply_ms, entries) in [(10, 3), (40, 2), (90, 1), (10, 3)] {
            follower.apply.send_replace(Some(ms(apply_ms)));
            import(&follower, &flow, 10).await;
            assert_eq!(import(&follower, &flow, 20).await.1, entries, "at {apply_ms} ms an entry");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_write_is_replicated_while_the_end_of_the_previous_one_is_applied() {
        let (follower, flow) = start(Some(ms(200)), Duration::ZERO);
        let begun = Instant::now();
        for index in 1..=50_u64 {
            if index == 49 {
                let took = begun.elapsed();
                assert!(took < ms(48 * 205), "the follower always has work: {took:?}");
                follower.apply.send_replace(Some(ms(900)));
            }
            let reserved = flow.admit(20_000).await;
            assert!(index - *follower.applied.borrow() <= 2, "at most two are unapplied, however slow the follower is");
            sleep(ms(40)).await;
            follower.committed.send_replace(index);
            flow.applied_here(Some(reserved), &Applied::first(Revision::new(index), Outcome::Done));
        }
        let _next = flow.admit(20_000).await;
        assert!(*follower.applied.borrow() >= 49);
    }

    #[tokio::test(start_paused = true)]
    async fn distance_does_not_slow_the_work_down() {
        let (follower, flow) = start(Some(ms(10)), ms(200));
        let (took, _) = import(&follower, &flow, 500).await;
        assert!(took < ms(500 * 11), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_voter_is_waited_for_once_and_again_when_it_has_caught_up() {
        let (follower, flow) = start(None, Duration::ZERO);
        let (took, _) = import(&follower, &flow, 200).await;
        assert!(took < ms(1_700), "{took:?}");

        follower.apply.send_replace(Some(ms(40)));
        let (took, _) = import(&follower, &flow, 200).await;
        assert!(took < ms(700), "it is catching up: {took:?}");

        follower.applied.subscribe().wait_for(|applied| *applied == 400).await.unwrap();
        import(&follower, &flow, 1).await;
        sleep(MAX_WAIT).await;
        assert_eq!(import(&follower, &flow, 100).await.1, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_that_answers_but_applies_nothing_is_not_waited_for_long() {
        let (follower, flow) = start(Some(Duration::from_secs(3_600)), Duration::ZERO);
        let (took, _) = import(&follower, &flow, 100).await;
        assert!((ms(2_000)..ms(2_400)).contains(&took), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn flow_control_counts_a_deletion_by_its_removed_tuples() {
        let (_follower, flow) = start(Some(ms(40)), Duration::ZERO);
        let deleted = |count| Applied::first(Revision::new(1), Outcome::Deleted { count, partial: false });
        flow.applied_here(Some(flow.admit(ENTRY_TUPLES).await), &deleted(3));
        assert_eq!(*flow.unapplied.borrow(), 0);
        flow.applied_here(None, &deleted(50_000));
        assert_eq!(*flow.unapplied.borrow(), 50_000);
    }
}

//! Admits the proposals of clients, and sheds those of the heaviest clients while commits do not keep up.
//!
//! Proposals that arrive faster than they commit wait in Raft, in order: if that continues, each write is slower than
//! the previous one, until the limit of writes in flight is reached. Proposals that commit late are the sign of this.
//! Proposals that do not commit at all are no sign, because there may be no leader at the moment, and they are served
//! once there is one.
//!
//! Bulk writes and small writes each have their own limit and their own backlog. So no bulk write gets a small write refused.
//! A backlog refuses only clients that have at least the average number of writes in flight. It then keeps as many writes in flight as
//! commit with a short wait (Little's law), for a few seconds; a backlog that ended with the first quick write would return at once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_runtime::sharing::{Claim, Client, FairLimit, count_refusal};
use quorate_state_machine::CommandBody;

use crate::flow_control::bulk_tuples;

/// A proposal that takes longer than this to be answered is late.
const MAX_LATENCY: Duration = Duration::from_millis(500);
/// A backlog exists once everything has been late for this long: after an election, waiting proposals are late, but
/// soon done.
const BACKLOG_DELAY: Duration = Duration::from_secs(1);
/// With at most this many proposals in flight, another proposal is always accepted: its latency shows whether the
/// backlog is gone.
const ALWAYS_ACCEPTED: usize = 64;
/// How long a backlog lasts after the last late proposal.
const BACKLOG_TIME: Duration = Duration::from_secs(5);
/// During a backlog, a write should take this much longer than without load.
const TARGET_WAIT: Duration = Duration::from_millis(200);

/// The writes of clients that are in flight on one node.
pub(crate) struct WriteAdmission {
    small: WriteClass,
    bulk: WriteClass,
}

struct WriteClass {
    in_flight: FairLimit,
    backlog: Arc<OverloadDetector>,
    /// A backlog never refuses a client with at most this many writes in flight.
    protected: usize,
}

/// The place of one write, released on drop.
pub(crate) struct AdmittedWrite {
    _place: Claim,
    backlog: Arc<OverloadDetector>,
    since: Instant,
    /// The writes of its class that were in flight when it was admitted.
    ahead: usize,
}

impl WriteAdmission {
    pub(crate) fn new(limit: usize) -> Self {
        let class = |protected| WriteClass { in_flight: FairLimit::new(limit), backlog: Arc::default(), protected };
        Self { small: class(ALWAYS_ACCEPTED), bulk: class(0) }
    }

    /// `None` if the write is shed.
    pub(crate) fn admit(&self, body: &CommandBody, now: Instant) -> Option<AdmittedWrite> {
        let is_bulk = bulk_tuples(body).is_some();
        let may_shed = is_bulk
            || (self.may_shed_small()
                && !matches!(body.change(), CommandBody::ChangeSuspensions(_) | CommandBody::KeyedSuspensions { .. }));
        let class = if is_bulk { &self.bulk } else { &self.small };
        // All are changes, so none needs protection from reads.
        let mut client = Client { is_change: false, ..Client::current() };
        let is_local = !client.key.is_empty();
        if !is_local {
            // A forwarded write has its client only in its command.
            let store = body.store().map(|store| format!("#{store}")).unwrap_or_default();
            client = Client::new(&store, body.author().map_or("", |author| author.key.as_str()));
        }
        let admitted = class.admit(&client, may_shed, now);
        if admitted.is_none() && is_local {
            count_refusal(&client);
        }
        admitted
    }

    /// Whether a small write of `client` would be shed, unless it is a suspension. Calls `client` only during a backlog.
    pub(crate) fn sheds_small(&self, client: &dyn Fn() -> Option<Client>, now: Instant) -> bool {
        self.small.sheds(client, now) && self.may_shed_small()
    }

    /// Beside bulk writes, small writes may be late through no fault of their clients.
    fn may_shed_small(&self) -> bool {
        self.bulk.in_flight.held() == 0
    }
}

impl WriteClass {
    fn sheds(&self, client: &dyn Fn() -> Option<Client>, now: Instant) -> bool {
        self.backlog.has_backlog(self.in_flight.held(), now)
            && client().is_some_and(|client| self.in_flight.is_heavy(&client, self.protected))
    }

    fn admit(&self, client: &Client, may_shed: bool, now: Instant) -> Option<AdmittedWrite> {
        if self.sheds(&|| may_shed.then(|| client.clone()), now) {
            return None;
        }
        Some(AdmittedWrite {
            ahead: self.in_flight.held(),
            _place: self.in_flight.try_claim(client, 1)?,
            backlog: Arc::clone(&self.backlog),
            since: now,
        })
    }
}

impl AdmittedWrite {
    pub(crate) fn committed(self, now: Instant) {
        self.backlog.through(self.since, self.ahead, now);
    }
}

/// Tracks how late proposals are.
#[derive(Debug, Default)]
struct OverloadDetector(Mutex<Latencies>);

#[derive(Debug, Default)]
struct Latencies {
    /// The end of the first proposal in the current, unbroken series of late ones.
    late_since: Option<Instant>,
    backlog_until: Option<Instant>,
    /// The latency of the last proposal that had few others ahead of it.
    unloaded: Duration,
    /// So many proposals in flight would wait for [`TARGET_WAIT`].
    target_in_flight: usize,
}

impl OverloadDetector {
    /// Records that a proposal made at `proposed`, with others `ahead` of it, is done.
    fn through(&self, proposed: Instant, ahead: usize, now: Instant) {
        let (mut state, latency) = (self.0.lock(), now.saturating_duration_since(proposed));
        state.late_since = (latency > MAX_LATENCY).then(|| state.late_since.unwrap_or(now));
        if ahead <= ALWAYS_ACCEPTED {
            state.unloaded = latency.min(MAX_LATENCY);
        }
        let target = ahead as u128 * (state.unloaded + TARGET_WAIT).as_micros() / latency.as_micros().max(1);
        state.target_in_flight = usize::try_from(target).unwrap_or(usize::MAX);
    }

    /// Whether there is a backlog, with this many proposals in flight.
    fn has_backlog(&self, in_flight: usize, now: Instant) -> bool {
        let mut state = self.0.lock();
        if in_flight == 0 {
            // Earlier proposals say nothing about the next burst.
            (state.late_since, state.backlog_until) = (None, None);
        }
        if in_flight <= ALWAYS_ACCEPTED {
            return false;
        }
        if state.late_since.is_some_and(|since| now.saturating_duration_since(since) > BACKLOG_DELAY) {
            state.backlog_until = Some(now + BACKLOG_TIME);
        }
        in_flight > state.target_in_flight && state.backlog_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::write;

    #[test]
    fn a_backlog_exists_only_while_all_proposals_have_been_late_for_long() {
        let backlog = OverloadDetector::default();
        let begin = Instant::now();
        let at = |ms: u64| begin + Duration::from_millis(ms);
        assert!(!backlog.has_backlog(10_000, at(0)));
        // A burst after an election.
        backlog.through(at(0), 1_000, at(2_000));
        backlog.through(at(100), 1_000, at(2_100));
        assert!(!backlog.has_backlog(10_000, at(2_200)));
        backlog.through(at(2_150), 1_000, at(2_250));
        assert!(!backlog.has_backlog(10_000, at(9_000)), "one of them was not late");
        // The lateness continues.
        backlog.through(at(9_000), 1_000, at(9_600));
        backlog.through(at(9_900), 1_000, at(10_500));
        assert!(!backlog.has_backlog(10_000, at(10_600)));
        assert!(backlog.has_backlog(10_000, at(10_601)) && !backlog.has_backlog(ALWAYS_ACCEPTED, at(10_601)));
        backlog.through(at(10_650), 1_000, at(10_700));
        assert!(!backlog.has_backlog(4_000, at(10_700)) && backlog.has_backlog(4_001, at(10_700)), "200 ms of writes");
        assert!(!backlog.has_backlog(10_000, at(10_601) + BACKLOG_TIME));
    }

    #[test]
    fn distance_is_no_backlog() {
        let (backlog, begin) = (OverloadDetector::default(), Instant::now());
        let at = |ms: u64| begin + Duration::from_millis(ms);
        backlog.through(at(0), 1, at(400));
        backlog.through(at(0), 1_000, at(600));
        assert!(!backlog.has_backlog(1_000, at(2_000)) && backlog.has_backlog(1_001, at(2_000)));
    }

    #[test]
    fn one_late_write_gets_no_later_burst_refused() {
        let (admission, begin) = (WriteAdmission::new(1_000), Instant::now());
        admission.admit(&write(2, 1_000), begin).unwrap().committed(begin + 2 * MAX_LATENCY);
        let burst = (0..200).map_while(|_| admission.admit(&write(2, 1_000), begin + 3_600 * BACKLOG_DELAY));
        assert_eq!(burst.collect::<Vec<_>>().len(), 200);
    }

    #[test]
    fn many_stores_with_a_few_bulk_writes_each_are_shed_too() {
        let (admission, begin) = (WriteAdmission::new(1_000), Instant::now());
        let admit = |store, now| admission.admit(&write(store, 1_000), now);
        let mut open: Vec<_> = (0..120).map(|number| admit(2 + number % 40, begin).unwrap()).collect();
        open.remove(0).committed(begin + 2 * MAX_LATENCY);
        let later = begin + 10 * BACKLOG_DELAY;
        assert!(admit(3, later).is_none() && admit(99, later).is_some());
    }

    #[test]
    fn neither_a_full_limit_nor_a_backlog_gets_the_writes_of_another_client_refused() {
        for tuples in [1, 1_000] {
            let (admission, flood) = (WriteAdmission::new(1_000), write(2, tuples));
            let begin = Instant::now();
            let later = begin + 10 * BACKLOG_DELAY;
            let admit =
                |body: &CommandBody, count| (0..count).map_while(|_| admission.admit(body, later)).collect::<Vec<_>>();
            let assert_only_the_flood_is_refused = || {
                assert!(admit(&flood, 1).is_empty());
                assert_eq!([1, 1_000].map(|tuples| admit(&write(3, tuples), 100).len()), [100, 100]);
                assert_eq!(admit(&write(2, 1), 1).len(), usize::from(tuples > 1), "a bulk writer can still revoke");
            };
            let first = admission.admit(&flood, begin).unwrap();
            let mut open = admit(&flood, 2_000);
            assert_eq!(open.len(), 999);
            assert_only_the_flood_is_refused();
            open.truncate(200);
            assert_eq!(admit(&flood, 1).len(), 1, "nothing is late yet");
            let sheds_early = |store| admission.sheds_small(&|| Some(Client::new(store, "")), later);
            assert!(!sheds_early("#2"));
            first.committed(begin + 2 * MAX_LATENCY);
            assert_eq!([sheds_early("#2"), sheds_early("#3")], [tuples == 1, false]);
            assert_only_the_flood_is_refused();
            let _bulk = admit(&write(3, 1_000), 1);
            assert_eq!(admit(&write(2, 1), 1).len(), 1, "the bulk write may be why small writes are late");
        }
    }
}

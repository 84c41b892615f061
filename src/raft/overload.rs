//! Admits the proposals of clients, and sheds those of the heaviest clients while commits do not keep up.
//!
//! Proposals that arrive faster than they commit wait in Raft, in order: if that continues, each write is slower than
//! the previous one, until the limit of writes in flight is reached. Proposals that commit late are the sign of this.
//! Proposals that do not commit at all are no sign, because there may be no leader at the moment, and they are served
//! once there is one.
//!
//! Bulk writes and small writes each have their own limit and their own backlog. So no bulk write gets a small write refused.
//! A backlog refuses only clients that have at least the average number of writes in flight.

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
/// A few bulk writes at once are no flood: each deletion with a limit of 100 is one.
const PROTECTED_BULK_WRITES: usize = 3;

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
}

impl WriteAdmission {
    pub(crate) fn new(limit: usize) -> Self {
        let class = |protected| WriteClass { in_flight: FairLimit::new(limit), backlog: Arc::default(), protected };
        Self { small: class(ALWAYS_ACCEPTED), bulk: class(PROTECTED_BULK_WRITES) }
    }

    /// `None` if the write is shed.
    pub(crate) fn admit(&self, body: &CommandBody, now: Instant) -> Option<AdmittedWrite> {
        let is_bulk = bulk_tuples(body).is_some();
        // Beside bulk writes, small writes may be late through no fault of their clients.
        let may_shed =
            is_bulk || (self.bulk.in_flight.held() == 0 && !matches!(body.change(), CommandBody::ChangeSuspensions(_)));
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
}

impl WriteClass {
    fn admit(&self, client: &Client, may_shed: bool, now: Instant) -> Option<AdmittedWrite> {
        if may_shed
            && self.backlog.has_backlog(self.in_flight.held(), now)
            && self.in_flight.is_heavy(client, self.protected)
        {
            return None;
        }
        Some(AdmittedWrite {
            _place: self.in_flight.try_claim(client, 1)?,
            backlog: Arc::clone(&self.backlog),
            since: now,
        })
    }
}

impl AdmittedWrite {
    pub(crate) fn committed(self, now: Instant) {
        self.backlog.through(self.since, now);
    }
}

/// Tracks how late proposals are.
#[derive(Debug, Default)]
struct OverloadDetector {
    /// The end of the first proposal in the current, unbroken series of late ones.
    late_since: Mutex<Option<Instant>>,
}

impl OverloadDetector {
    /// Records that a proposal made at `proposed` is done.
    fn through(&self, proposed: Instant, now: Instant) {
        let mut late_since = self.late_since.lock();
        if now.saturating_duration_since(proposed) <= MAX_LATENCY {
            *late_since = None;
        } else {
            late_since.get_or_insert(now);
        }
    }

    /// Whether there is a backlog, with this many proposals in flight.
    fn has_backlog(&self, in_flight: usize, now: Instant) -> bool {
        in_flight > ALWAYS_ACCEPTED
            && self.late_since.lock().is_some_and(|since| now.saturating_duration_since(since) > BACKLOG_DELAY)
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
        backlog.through(at(0), at(2_000));
        backlog.through(at(100), at(2_100));
        assert!(!backlog.has_backlog(10_000, at(2_200)));
        backlog.through(at(2_150), at(2_250));
        assert!(!backlog.has_backlog(10_000, at(9_000)), "one of them was not late");
        // The lateness continues.
        backlog.through(at(9_000), at(9_600));
        backlog.through(at(9_900), at(10_500));
        assert!(!backlog.has_backlog(10_000, at(10_600)));
        assert!(backlog.has_backlog(10_000, at(10_601)) && !backlog.has_backlog(ALWAYS_ACCEPTED, at(10_601)));
        backlog.through(at(10_650), at(10_700));
        assert!(!backlog.has_backlog(10_000, at(10_700)));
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
            first.committed(begin + 2 * MAX_LATENCY);
            assert_only_the_flood_is_refused();
            let _bulk = admit(&write(3, 1_000), 1);
            assert_eq!(admit(&write(2, 1), 1).len(), 1, "the bulk write may be why small writes are late");
        }
    }
}

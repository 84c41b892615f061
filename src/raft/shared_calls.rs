//! Coalesces concurrent requests: one remote call is made, and all callers that were waiting when it began share its
//! answer. This is used for read index requests, and for a leader's queries to one voter.
//!
//! Invariant: no caller gets the answer of a call that began before the caller asked. That answer could be older than a
//! write that the caller knows of.
//!
//! If the round trip is short (a *near* call), callers wait for the calls under way, and many share the next one.
//! *Distant* calls overlap, spread evenly over the round trip: with 160 ms, one begins at most every 10 ms, and no
//! caller waits longer than that for its call to begin. This module does not depend on the content of the calls.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tracing::{Instrument as _, Span};

/// How many may wait for the next call.
const MAX_WAITING: usize = 1 << 16;
/// Calls that may be under way at once.
const MAX_CALLS: u32 = 16;
/// A round trip below this is near: overlapping would save less time than its messages cost.
pub(crate) const NEAR: Duration = Duration::from_millis(5);
/// The shortest time between two distant calls.
const MIN_GAP: Duration = Duration::from_millis(2);
/// A near call that takes this long may be lost, and holds up the next one no longer.
const OVERDUE: Duration = Duration::from_millis(50);
/// The round trip is that of the quickest call in the last two periods of this length in which any was answered.
const PERIOD: Duration = Duration::from_secs(1);

/// The result of a call, or why there is none.
pub(crate) type Answer<T> = Result<T, String>;

/// A waiting caller: the channel for the answer, and the span that the call may be shown in.
type Waiter<T> = (oneshot::Sender<Answer<T>>, Span);

/// The handle by which calls are asked for.
#[derive(Clone)]
pub(crate) struct SharedCalls<T> {
    queue: mpsc::Sender<Waiter<T>>,
}

impl<T: Clone> SharedCalls<T> {
    /// Returns the handle, and the work that makes the calls until the last handle is dropped. Up to `near_calls` near calls
    /// are under way at once.
    pub(crate) fn new<F>(near_calls: usize, call: impl Fn() -> F) -> (Self, impl Future<Output = ()>)
    where
        F: Future<Output = Answer<T>>,
    {
        let (queue, waiting) = mpsc::channel(MAX_WAITING);
        (Self { queue }, serve(waiting, Pace::new(near_calls), call))
    }

    /// Asks for the answer of a call that begins after now. The channel ends without one if the work has ended.
    pub(crate) fn ask(&self, span: Span) -> Result<oneshot::Receiver<Answer<T>>, TrySendError<()>> {
        let (sender, answer) = oneshot::channel();
        self.queue.try_reserve()?.send((sender, span));
        Ok(answer)
    }
}

async fn serve<T: Clone, F>(mut queue: mpsc::Receiver<Waiter<T>>, mut pace: Pace, call: impl Fn() -> F)
where
    F: Future<Output = Answer<T>>,
{
    let mut calls = FuturesUnordered::new();
    // Who waits for each call that is under way, by its number.
    let mut batches: VecDeque<(u64, Vec<Waiter<T>>)> = VecDeque::new();
    let mut next: Vec<Waiter<T>> = Vec::new();
    let mut number = 0;
    loop {
        let now = monotonic();
        let due = pace.next_call(calls.len(), now).filter(|_| !next.is_empty());
        if due.is_some_and(|due| due <= now) {
            // The invariant rests on closing the batch before its call is made.
            next.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(MAX_WAITING));
            next.retain(|(reply, _)| !reply.is_closed());
            if !next.is_empty() {
                // The call is shown in one trace: that of the first who is traced.
                let traced = next.iter().map(|(_, span)| span).find(|span| !span.is_disabled()).cloned();
                number += 1;
                batches.push_back((number, std::mem::take(&mut next)));
                pace.last_call = now;
                let answer = call().instrument(traced.unwrap_or_else(Span::none));
                calls.push(async move { (number, now, answer.await) });
            }
            continue;
        }
        tokio::select! {
            biased;
            Some((ended, begun, answer)) = calls.next() => {
                if answer.is_ok() {
                    pace.record(begun, monotonic());
                }
                // A result is also good for those who asked earlier, and whose own call is late or lost.
                let is_good_for = |call: u64| if Mutant::ReadJoinsEarlierRound.is_on() { true } else { call < ended };
                batches.retain_mut(|(call, batch)| {
                    let is_answered = *call == ended || (answer.is_ok() && is_good_for(*call));
                    if is_answered {
                        reply(batch, &answer);
                    }
                    !is_answered
                });
                if Mutant::ReadJoinsEarlierRound.is_on() {
                    reply(&mut next, &answer);
                }
            }
            taken = queue.recv_many(&mut next, MAX_WAITING), if next.is_empty() => if taken == 0 {
                return;
            },
            () = tokio::time::sleep_until(due.unwrap_or(now).into()), if due.is_some() => {}
        }
    }
}

fn reply<T: Clone>(batch: &mut Vec<Waiter<T>>, answer: &Answer<T>) {
    for (reply, _) in batch.drain(..) {
        // Whoever stopped waiting has dropped their end of the channel.
        let _ = reply.send(answer.clone());
    }
}

/// Decides when the next call may begin. The calls themselves measure the round trip: a call to a near leader is a distant
/// one if its voters are far away.
struct Pace {
    near_calls: usize,
    last_call: Instant,
    period_begun: Instant,
    /// The quickest call of this period, and of the one before. The extra time of slower ones is not due to distance.
    quickest: [Option<Duration>; 2],
}

impl Pace {
    fn new(near_calls: usize) -> Self {
        let now = monotonic();
        Self { near_calls, last_call: now, period_begun: now, quickest: [None; 2] }
    }

    fn record(&mut self, begun: Instant, now: Instant) {
        if now >= self.period_begun + PERIOD {
            (self.period_begun, self.quickest) = (now, [None, self.quickest[0]]);
        }
        let took = now.saturating_duration_since(begun);
        self.quickest[0] = Some(self.quickest[0].map_or(took, |quickest| quickest.min(took)));
    }

    /// When a call may begin beside `under_way` others; `None` if one of them must end first.
    fn next_call(&self, under_way: usize, now: Instant) -> Option<Instant> {
        let round_trip = self.quickest.into_iter().flatten().min().unwrap_or_default();
        let (at_once, gap) =
            if round_trip < NEAR { (self.near_calls, OVERDUE) } else { (1, MIN_GAP.max(round_trip / MAX_CALLS)) };
        (under_way < MAX_CALLS as usize).then(|| if under_way < at_once { now } else { self.last_call + gap })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Calls that answer with the time at which they began, each after as many milliseconds as `takes` says for its number;
    /// and their count.
    fn calls(takes: fn(u64) -> u64) -> (SharedCalls<Instant>, Arc<AtomicU64>) {
        let count = Arc::new(AtomicU64::new(0));
        let counting = Arc::clone(&count);
        let (calls, serving) = SharedCalls::new(1, move || {
            let (number, begun) = (counting.fetch_add(1, Ordering::SeqCst), monotonic());
            async move {
                sleep(ms(takes(number))).await;
                Ok(begun)
            }
        });
        tokio::spawn(serving);
        (calls, count)
    }

    /// Asks once in each of `millis` milliseconds, checks the invariant, and returns the longest wait.
    async fn longest_wait(calls: &SharedCalls<Instant>, millis: u64) -> Duration {
        let waits = (0..millis).map(|after| async move {
            sleep(ms(after)).await;
            let asked = monotonic();
            let begun = calls.ask(Span::none()).unwrap().await.unwrap().unwrap();
            assert!(begun >= asked, "answered by a call that began {:?} before", asked - begun);
            monotonic() - asked
        });
        join_all(waits).await.into_iter().max().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn near_calls_are_made_one_at_a_time() {
        let (calls, count) = calls(|_| 4);
        assert!(longest_wait(&calls, 400).await <= ms(8));
        assert_eq!(count.load(Ordering::SeqCst), 101);
    }

    #[tokio::test(start_paused = true)]
    async fn distant_calls_are_spread_over_the_round_trip() {
        let (calls, count) = calls(|_| 160);
        longest_wait(&calls, 1).await;
        assert!(longest_wait(&calls, 1600).await <= ms(170));
        assert!(count.load(Ordering::SeqCst) <= 162, "{count:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_pace_follows_a_leader_that_moves_away() {
        let (calls, _) = calls(|number| if number < 10 { 1 } else { 160 });
        longest_wait(&calls, 2200).await;
        assert!(longest_wait(&calls, 500).await <= ms(170));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_call_is_made_up_for_by_the_next() {
        let (calls, _) = calls(|number| if number == 3 { 60_000 } else { 1 });
        assert!(longest_wait(&calls, 20).await <= OVERDUE + ms(2));
    }

    #[tokio::test(start_paused = true)]
    async fn calls_without_an_answer_are_bounded() {
        let (calls, count) = calls(|_| 60_000);
        tokio::time::timeout(ms(10_000), longest_wait(&calls, 5_000)).await.unwrap_err();
        assert_eq!(count.load(Ordering::SeqCst), u64::from(MAX_CALLS));
    }

    #[test]
    #[should_panic(expected = "answered by a call that began")]
    fn joining_an_earlier_call_is_caught() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        Mutant::ReadJoinsEarlierRound.during(|| runtime.block_on(async { longest_wait(&calls(|_| 160).0, 400).await }));
    }
}

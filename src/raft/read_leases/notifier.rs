//! Keeps another node informed of a log index that only grows. Read leases use this in both directions: a lease holder
//! reports its applied index, and the leader announces the stable index (the last index that every holder has applied).
//!
//! A write waits for these messages, so none waits for the answer to the one before it. They may overtake each other, since the
//! receiver keeps the highest index.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_core::model::Revision;
use quorate_runtime::clock::monotonic;
use tokio::sync::watch;
use tokio::time::sleep_until;

use super::RETRY_PAUSE;

/// The most messages that wait for their answers.
const MAX_IN_FLIGHT: usize = 48;
/// While messages are under way, new ones are spread so that about this many fill a round trip.
const PER_ROUND_TRIP: u32 = 32;
/// The bounds of the time between two such messages.
const MIN_SPACING: Duration = Duration::from_millis(1);
const MAX_SPACING: Duration = Duration::from_millis(10);
/// How often an index is repeated: a message may be lost, and a receiver that has restarted knows nothing.
const REPEAT_INTERVAL: Duration = Duration::from_millis(200);

/// Calls `tell` with the index of each new value of `source`, until that ends. `tell` says whether the other node took note.
pub(super) async fn keep_informed<T, F: Future<Output = bool>>(
    mut source: watch::Receiver<T>,
    index_of: fn(&T) -> Revision,
    notify: impl Fn(Revision) -> F,
) {
    let mut calls = FuturesUnordered::new();
    let mut notified = None;
    let mut spacing = MIN_SPACING;
    let mut last_sent = monotonic();
    let mut paused_until = last_sent;
    loop {
        let newest = index_of(&source.borrow_and_update());
        let is_notified = notified == Some(newest);
        let pause = match (is_notified, calls.is_empty()) {
            (true, _) => REPEAT_INTERVAL,
            (false, false) => spacing,
            (false, true) => Duration::ZERO,
        };
        let due = paused_until.max(last_sent + pause);
        let has_room = calls.len() < MAX_IN_FLIGHT;
        let now = monotonic();
        if has_room && now >= due {
            let call = notify(newest);
            calls.push(async move { (call.await, now) });
            (notified, last_sent) = (Some(newest), now);
            continue;
        }
        tokio::select! {
            biased;
            Some((took_note, sent)) = calls.next() => {
                if took_note {
                    spacing = (monotonic().duration_since(sent) / PER_ROUND_TRIP).clamp(MIN_SPACING, MAX_SPACING);
                } else {
                    (notified, paused_until) = (None, monotonic() + RETRY_PAUSE);
                }
            }
            changed = source.changed(), if is_notified => {
                if changed.is_err() {
                    return;
                }
            }
            () = sleep_until(due.into()), if has_room => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// The times and indexes of the messages, if an index comes every `interval` for a second, and answers take `round_trip`.
    async fn messages(interval: Duration, round_trip: Duration, takes_note: bool) -> Vec<(Duration, u64)> {
        let (sender, source) = watch::channel(Revision::ZERO);
        let sent = Mutex::new(Vec::new());
        let begun = Instant::now();
        let informing = keep_informed(
            source,
            |index| *index,
            |index| {
                sent.lock().push((begun.elapsed(), index.index()));
                async move {
                    sleep(round_trip).await;
                    takes_note
                }
            },
        );
        let counting = async {
            for index in 1..=1_000 / u64::try_from(interval.as_millis()).unwrap() {
                sleep(interval).await;
                sender.send_replace(Revision::new(index));
            }
            sleep(Duration::from_millis(450)).await;
        };
        tokio::select! {
            () = informing => unreachable!("the source is open"),
            () = counting => {}
        }
        sent.into_inner()
    }

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[tokio::test(start_paused = true)]
    async fn an_index_leaves_at_once_while_others_are_under_way_and_is_repeated() {
        let at_once = (0..=50).map(|index| (ms(20 * index), index));
        let expected: Vec<_> = at_once.chain([(ms(1_200), 50), (ms(1_400), 50)]).collect();
        assert_eq!(messages(ms(20), ms(150), true).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn many_indexes_are_spread_over_the_round_trip() {
        let sent = messages(ms(1), ms(160), true).await;
        let settled: Vec<_> = sent.iter().filter(|(at, _)| (ms(400)..ms(1_000)).contains(at)).collect();
        assert!(settled.len() > 100 && settled.windows(2).all(|pair| pair[1].0 == pair[0].0 + ms(5)), "{settled:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_silent_or_refuses_gets_few_messages() {
        assert_eq!(messages(ms(1), ms(5_000), true).await.len(), MAX_IN_FLIGHT);
        let refused = messages(ms(1), Duration::ZERO, false).await;
        assert!((25..=31).contains(&refused.len()), "{refused:?}");
    }
}

//! Flow control for an *addition*: the relationships of the relations that a schema change adds to the scope of an
//! enforcement point.
//!
//! The point keeps answering meanwhile, and the renewals of its lease share the stream with the relationships. The
//! buffers of HTTP/2 and TCP hold megabytes, which take longer than a lease on a narrow link. So the point acknowledges
//! what it has received, and the sender keeps only as much in flight as the link has carried in the last half second.
//! The window grows only if that period is longer than a round trip, so a distant point gets one and a half round trips.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_core::store::TupleRow;

/// About the longest time for which a renewal waits behind relationships.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(500);
/// What may always be in flight.
const MIN_WINDOW_BYTES: usize = 64 << 10;
/// A batch ends with the relationship that reaches this size.
const BATCH_BYTES: usize = 32 << 10;
/// How much a period of more than a round trip overstates a narrow link: the batches at both of its ends count whole.
/// Less than [`MIN_WINDOW_BYTES`], or the window of a distant point would never grow.
const MARGIN_BYTES: usize = 56 << 10;

/// The batches of the additions on one stream that the point has not acknowledged yet.
#[derive(Debug, Default)]
pub struct AdditionWindow {
    /// When each was sent, and its size; oldest first.
    in_flight: VecDeque<(Instant, usize)>,
    shortest_round_trip: Duration,
    /// Whether the oldest batch in flight had none ahead of it. Its round trip then replaces the shortest, since routes change.
    was_idle: bool,
    acknowledged: u64,
    /// When the latest batches were acknowledged, each with its size.
    recent: VecDeque<(Instant, usize)>,
}

impl AdditionWindow {
    /// A stream ends if its point acknowledges nothing for this long, since an addition retains old data.
    pub const TIMEOUT: Duration = Duration::from_secs(60);

    /// Splits `rows` into the batches to send.
    pub fn batches(rows: Vec<TupleRow>) -> Vec<Vec<TupleRow>> {
        let mut batches = Vec::new();
        let mut batch = Vec::new();
        let mut bytes = 0;
        for row in rows {
            bytes += row.tuple.text_bytes();
            batch.push(row);
            if bytes >= BATCH_BYTES {
                batches.push(std::mem::take(&mut batch));
                bytes = 0;
            }
        }
        if !batch.is_empty() {
            batches.push(batch);
        }
        batches
    }

    /// Whether another batch may be sent. Only an acknowledgement makes room.
    pub fn has_room(&self, now: Instant) -> bool {
        let carried = |period: Duration| -> usize {
            self.recent.iter().filter(|(at, _)| *at + period > now).map(|(_, bytes)| bytes).sum()
        };
        let in_flight: usize = self.in_flight.iter().map(|(_, bytes)| bytes).sum();
        in_flight < MIN_WINDOW_BYTES.max(carried(MAX_QUEUE_DELAY)) || in_flight + MARGIN_BYTES < carried(self.period())
    }

    /// The time whose acknowledgements make up the window. On a narrow link, most of a round trip is the transmission of the batch
    /// itself, so adding all of [`MAX_QUEUE_DELAY`] would lengthen the queue there.
    fn period(&self) -> Duration {
        let round_trip = self.shortest_round_trip;
        MAX_QUEUE_DELAY.max(round_trip + MAX_QUEUE_DELAY.min(round_trip / 2))
    }

    /// Records a batch, before it is sent.
    pub fn send(&mut self, batch: &[TupleRow], now: Instant) {
        self.was_idle |= self.in_flight.is_empty();
        self.in_flight.push_back((now, batch.iter().map(|row| row.tuple.text_bytes()).sum()));
    }

    /// Records that the point has received so many batches since the stream began.
    pub fn acknowledge(&mut self, batches: u64, now: Instant) {
        let period = self.period();
        self.recent.retain(|(at, _)| *at + period > now);
        while self.acknowledged < batches
            && let Some((sent_at, bytes)) = self.in_flight.pop_front()
        {
            let round_trip = now.saturating_duration_since(sent_at);
            if std::mem::take(&mut self.was_idle) || round_trip < self.shortest_round_trip {
                self.shortest_round_trip = round_trip;
            }
            self.acknowledged += 1;
            self.recent.push_back((now, bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{ObjectRef, RelationName, Revision, SubjectRef, Tuple, TupleKey};

    use super::*;

    fn rows(count: usize) -> Vec<TupleRow> {
        let key = TupleKey {
            resource: ObjectRef::new("document", &"a".repeat(900)).expect("valid"),
            relation: RelationName::new("viewer").expect("valid"),
            subject: SubjectRef::new("user", "tom", "").expect("valid"),
        };
        vec![TupleRow { tuple: Tuple::unqualified(key), written_at: Revision::new(1) }; count]
    }

    /// Sends 20 MB over a simulated link. Returns the time that this takes, and the longest queue before the link.
    fn transfer(bytes_per_second: u32, round_trip: Duration) -> (Duration, Duration) {
        let batches = AdditionWindow::batches(rows(20_000));
        assert_eq!(batches.iter().map(Vec::len).sum::<usize>(), 20_000);
        let mut window = AdditionWindow::default();
        // An earlier addition on this stream had a shorter route.
        window.send(&batches[0], Instant::now());
        window.acknowledge(1, Instant::now());
        let begun = Instant::now() + Duration::from_secs(60);
        let (mut now, mut link_is_free) = (begun, begun);
        let mut acknowledgements = VecDeque::new();
        let mut longest_queue = Duration::ZERO;
        for (number, batch) in (2..).zip(&batches) {
            while !window.has_room(now) {
                let (at, batches) = acknowledgements.pop_front().expect("something is in flight");
                now = at;
                window.acknowledge(batches, now);
            }
            window.send(batch, now);
            let bytes = u32::try_from(batch.len() * 1000).expect("small");
            link_is_free = link_is_free.max(now) + Duration::from_secs(1) * bytes / bytes_per_second;
            longest_queue = longest_queue.max(link_is_free - now);
            acknowledgements.push_back((link_is_free + round_trip, number));
        }
        (link_is_free - begun, longest_queue)
    }

    #[test]
    fn a_narrow_link_has_a_short_queue_and_a_distant_wide_link_is_filled() {
        for (bytes_per_second, round_trip_ms) in
            [(75_000, 1), (125_000, 1), (500_000, 1), (500_000, 150), (12_500_000, 150)]
        {
            let (time, queue) = transfer(bytes_per_second, Duration::from_millis(round_trip_ms));
            let at_full_speed = Duration::from_secs(20_000_000) / bytes_per_second;
            assert!(queue < Duration::from_secs(1), "{bytes_per_second}: {queue:?}");
            assert!(time < at_full_speed + Duration::from_secs(2), "{bytes_per_second}: {time:?}");
        }
    }

    #[test]
    fn the_window_grows_however_long_a_round_trip_is() {
        for round_trip in [500, 600, 1_200].map(Duration::from_millis) {
            let (time, _) = transfer(12_500_000, round_trip);
            assert!(time < 20 * round_trip, "{round_trip:?}: {time:?}");
            for bytes_per_second in [125_000, 500_000] {
                let (_, queue) = transfer(bytes_per_second, round_trip);
                assert!(queue < Duration::from_millis(1_500), "{round_trip:?}, {bytes_per_second}: {queue:?}");
            }
        }
    }

    #[test]
    fn a_link_that_carries_one_batch_a_second_never_queues_a_third() {
        let (mut window, begun) = (AdditionWindow::default(), Instant::now());
        window.send(&rows(34), begun);
        // The first acknowledgement is late: its batch ends in a frame of HTTP/2 that the second batch fills.
        for (batches, time_ms) in (0..).zip([0, 1_300, 2_000, 3_000, 4_000, 5_000]) {
            let now = begun + Duration::from_millis(time_ms);
            window.acknowledge(batches, now);
            assert!(window.has_room(now), "{time_ms}");
            window.send(&rows(34), now);
            assert!(!window.has_room(now), "{time_ms}");
        }
    }

    #[test]
    fn batches_that_were_not_sent_cannot_be_acknowledged() {
        let mut window = AdditionWindow::default();
        let now = Instant::now();
        window.acknowledge(u64::MAX, now);
        window.send(&rows(100), now);
        assert!(!window.has_room(now));
        window.acknowledge(1, now);
        assert!(window.has_room(now));
    }
}

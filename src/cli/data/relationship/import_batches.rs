//! Sends several batches of an import at the same time, and returns the answers in the order of the file.
//!
//! The cluster may apply them in any order, and a batch may be sent again after later ones. So a batch waits if it
//! names a relationship that is also in an open batch, one without an answer yet. Thus, the last line of each
//! relationship always counts. Without repeated relationships, no batch waits.

use std::collections::HashSet;
use std::collections::hash_map::RandomState;
use std::future::Future;
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use futures::stream::FuturesOrdered;
use futures::{Stream, StreamExt};
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::idempotency_key::WriteKey;
use quorate_cli_common::wait_notes::WaitNotes;
use quorate_core::caveat::ValueType;
use quorate_core::model::{Backoff, Tuple};
use quorate_validation::text_format::line_reader::LineError;
use quorate_wire::authzed::v1::{WriteRelationshipsRequest, ZedToken};

use crate::batch_reader::Batch;

pub(super) type BatchAnswer<T, E> = (Batch<Tuple>, Result<T, E>);

/// The batches that are being sent, a moving window over the file.
pub(super) struct InFlightBatches<S, F, A: Future> {
    batches: S,
    send: F,
    size: usize,
    on_their_way: FuturesOrdered<A>,
    /// Hashes of the relationships in open batches. A collision only causes an unnecessary wait.
    busy: HashSet<u64>,
    hasher: RandomState,
    held: Option<Batch<Tuple>>,
    ended: bool,
    failed: Option<LineError>,
}

impl<S, F, A, T, E> InFlightBatches<S, F, A>
where
    S: Stream<Item = Result<Batch<Tuple>, LineError>> + Unpin,
    F: Fn(Batch<Tuple>) -> A,
    A: Future<Output = BatchAnswer<T, E>>,
{
    /// Sends `batches` with `send`, at most `size` at a time.
    pub(super) fn new(batches: S, size: usize, send: F) -> Self {
        assert!(size > 0, "nothing would ever be sent");
        Self {
            batches,
            send,
            size,
            on_their_way: FuturesOrdered::new(),
            busy: HashSet::new(),
            hasher: RandomState::new(),
            held: None,
            ended: false,
            failed: None,
        }
    }

    /// Returns the next answer, in the order of the file; `None` at the end. An error of the file comes after the
    /// answers to all batches before it.
    pub(super) async fn next(&mut self) -> Option<Result<BatchAnswer<T, E>, LineError>> {
        loop {
            self.start_held();
            let may_read = self.held.is_none() && !self.ended && self.on_their_way.len() < self.size;
            tokio::select! {
                Some(answer) = self.on_their_way.next() => {
                    for hash in self.hashes(&answer.0) {
                        self.busy.remove(&hash);
                    }
                    return Some(Ok(answer));
                }
                batch = self.batches.next(), if may_read => match batch {
                    Some(Ok(batch)) => self.held = Some(batch),
                    Some(Err(error)) => (self.failed, self.ended) = (Some(error), true),
                    None => self.ended = true,
                },
                else => return self.failed.take().map(Err),
            }
        }
    }

    /// Sends no further batches. Open ones are still answered.
    pub(super) fn stop(&mut self) {
        self.held = None;
        self.ended = true;
    }

    /// Sends the waiting batch if there is room, and none of its relationships is in an open batch.
    fn start_held(&mut self) {
        let Some(batch) = self.held.take_if(|_| self.on_their_way.len() < self.size) else { return };
        let hashes = self.hashes(&batch);
        if hashes.iter().any(|hash| self.busy.contains(hash)) {
            self.held = Some(batch);
            return;
        }
        self.busy.extend(hashes);
        self.on_their_way.push_back((self.send)(batch));
    }

    fn hashes(&self, batch: &Batch<Tuple>) -> Vec<u64> {
        // The later value of an attribute replaces the earlier one, so they must arrive in order too.
        let hash = |Tuple { key, .. }: &Tuple| match ValueType::of_name(key.subject.object.object_type.as_str()) {
            Some(_) => self.hasher.hash_one((&key.resource, &key.relation)),
            None => self.hasher.hash_one(key),
        };
        batch.items.iter().map(hash).collect()
    }
}

// Sends one batch of an import until it is written, or further attempts are pointless.
//
// Each batch has its own idempotency key, and takes effect once. So even a batch with an unknown outcome can be sent
// again, without restoring relationships that others have deleted since.

/// With the pauses below, this is long enough for an election and a restart.
const MAX_ATTEMPTS: u32 = 10;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// The result of a batch that was written.
pub(super) struct WrittenBatch {
    pub(super) zookie: Option<ZedToken>,
    /// Whether it can take access away, and was not enforced before its deadline.
    pub(super) needs_wait: bool,
    /// The time from the first attempt to the answer.
    pub(super) took: Duration,
    /// The number of attempts after the first.
    pub(super) retries: u32,
}

impl WrittenBatch {
    /// Combines this result with `later`, which was sent after it.
    pub(super) fn and(self, later: Self) -> Self {
        Self {
            zookie: later.zookie,
            needs_wait: self.needs_wait || later.needs_wait,
            took: self.took + later.took,
            retries: self.retries + later.retries,
        }
    }
}

/// Sends `request` under a new idempotency key, with retries.
pub(super) async fn send(cluster: &Connection, request: WriteRelationshipsRequest) -> Result<WrittenBatch, CallError> {
    let started = Instant::now();
    let key = WriteKey::random();
    let mut retries = 0;
    let mut notes = WaitNotes::default();
    let mut unknown = None;
    loop {
        let attempt =
            cluster.write_once(&key, async |node| node.permissions().write_relationships(request.clone()).await).await;
        let written = |zookie, needs_wait| WrittenBatch { zookie, needs_wait, took: started.elapsed(), retries };
        match attempt {
            Ok(answer) => return Ok(written(answer.written_at, false)),
            // The batch is stored, and later ones may have bans too.
            Err(error) if error.is_not_enforced() => {
                return Ok(written(error.detail("zookie").map(|token| ZedToken { token }), true));
            }
            Err(error) if error.is_transient() && retries + 1 < MAX_ATTEMPTS => {
                notes.note(error.to_string());
                tokio::time::sleep(BACKOFF.nth(retries)).await;
                retries += 1;
                unknown = unknown.or(Some(error).filter(CallError::outcome_unknown));
            }
            // This attempt says nothing about an earlier one.
            Err(error) if error.is_transient() => return Err(unknown.unwrap_or(error)),
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::collections::HashMap;

    use super::*;
    use crate::batch_reader::{Batches, Duplicates};

    /// Sends the batches of `text`, each of which takes less time than the one before. Returns the final caveat of each
    /// relationship, the maximum number of open batches, the lines in the order of their answers, and any error.
    async fn send(text: &str, batch: usize, size: usize) -> (HashMap<String, String>, usize, Vec<u64>, Option<String>) {
        let state = RefCell::new(HashMap::new());
        let busy = Cell::new(0);
        let max_open = Cell::new(0);
        let started = Cell::new(0);
        let batches = futures::stream::iter(Batches::new(text.as_bytes(), batch, Duplicates::Drop, 0));
        let mut window = InFlightBatches::new(batches, size, |batch: Batch<Tuple>| {
            let state = &state;
            let busy = &busy;
            let max_open = &max_open;
            started.set(started.get() + 1);
            let turns = 1000 - 10 * started.get();
            busy.set(busy.get() + 1);
            max_open.set(max_open.get().max(busy.get()));
            async move {
                for _ in 0..turns {
                    tokio::task::yield_now().await;
                }
                for tuple in &batch.items {
                    let caveat = tuple.qualifiers.caveat.as_ref().map(|caveat| caveat.name.clone());
                    state.borrow_mut().insert(tuple.key.to_string(), caveat.unwrap_or_default());
                }
                busy.set(busy.get() - 1);
                (batch, Ok::<(), ()>(()))
            }
        });
        let mut lines = Vec::new();
        let mut failed = None;
        while let Some(answer) = window.next().await {
            match answer {
                Ok((batch, _)) => lines.push(batch.last_line),
                Err(error) => failed = Some(error.to_string()),
            }
        }
        drop(window);
        (state.into_inner(), max_open.get(), lines, failed)
    }

    #[tokio::test]
    async fn the_last_line_of_a_relationship_counts_however_long_each_takes() {
        let lines = |limit: &str| (0..10).map(|n| format!("vault:{n}#keeper@user:zed{limit}\n")).collect::<String>();
        let text = ["[one]", "[two]", "[three]", ""].map(lines).concat();
        for (batch, size) in [(1, 64), (3, 8), (10, 2), (7, 1)] {
            let (state, _, answered, failed) = send(&text, batch, size).await;
            assert_eq!(state.len(), 10);
            assert!(state.values().all(String::is_empty), "{batch} {size}: {state:?}");
            assert!(answered.is_sorted() && answered.last() == Some(&40), "{answered:?}");
            assert_eq!(failed, None);
        }
    }

    #[tokio::test]
    async fn batches_without_repeated_relationships_are_sent_concurrently() {
        let text: String = (0..40).map(|n| format!("vault:{n}#keeper@user:zed\n")).collect();
        let (state, max_open, answered, _) = send(&text, 4, 8).await;
        assert_eq!((state.len(), max_open, answered.len()), (40, 8, 10));
    }

    #[tokio::test]
    async fn an_invalid_line_is_reported_after_earlier_batches_are_written() {
        let text = "vault:1#keeper@user:zed\nvault:2#keeper@user:zed\nnonsense\nvault:3#keeper@user:zed\n";
        let (state, _, answered, failed) = send(text, 1, 8).await;
        assert_eq!((state.len(), answered), (2, vec![1, 2]));
        assert!(failed.expect("told").starts_with("line 3:"));
    }
}

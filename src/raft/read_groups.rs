//! Lets the reads that arrive together ask for a read index together.
//!
//! A connection often delivers several checks at once. If the first one woke Raft's thread at once, a call would begin without the
//! others, and their answers would leave in separate writes. So the first read starts a task on its own thread, which lets all
//! ready tasks run, and then asks once for the whole *group*. That task also has the group's only timer.
//!
//! Invariant: a group is closed before it asks, so the invariant of `shared_calls` holds for each of its reads.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::thread::ThreadId;
use std::time::Instant;

use parking_lot::Mutex;
use quorate_runtime::clock::monotonic;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::timeout_at;
use tracing::Span;

use crate::shared_calls::{Answer, SharedCalls};
use crate::tasks;

/// Why a read got no call's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unanswered {
    Late,
    TooMany,
    Stopped,
}

type Outcome<T> = Result<Answer<T>, Unanswered>;

struct Read<T> {
    reply: oneshot::Sender<Outcome<T>>,
    deadline: Instant,
    span: Span,
}

type Group<T> = Mutex<Vec<Read<T>>>;

pub(crate) struct ReadGroups<T> {
    calls: SharedCalls<T>,
    /// The groups that have not asked yet, each owned by its task. Each thread has its own, so a busy thread delays no other's reads.
    open: Mutex<HashMap<ThreadId, Weak<Group<T>>>>,
}

impl<T: Clone + Send + 'static> ReadGroups<T> {
    pub(crate) fn new(calls: SharedCalls<T>) -> Arc<Self> {
        Arc::new(Self { calls, open: Mutex::default() })
    }

    /// The answer of a call that begins after now.
    pub(crate) async fn ask(self: &Arc<Self>, deadline: Instant, span: Span) -> Outcome<T> {
        let (reply, outcome) = oneshot::channel();
        self.join(Read { reply, deadline, span });
        outcome.await.unwrap_or(Err(Unanswered::Stopped))
    }

    fn join(self: &Arc<Self>, read: Read<T>) {
        let (thread, mut open) = (std::thread::current().id(), self.open.lock());
        if let Some(group) = open.get(&thread).and_then(Weak::upgrade) {
            return group.lock().push(read);
        }
        let (groups, group) = (Arc::clone(self), Arc::new(Mutex::new(vec![read])));
        open.insert(thread, Arc::downgrade(&group));
        drop(open);
        tasks::spawn(async move {
            yield_now().await;
            groups.open.lock().remove(&thread);
            let reads = std::mem::take(&mut *group.lock());
            groups.answer(reads).await;
        });
    }

    async fn answer(&self, mut reads: Vec<Read<T>>) {
        let traced = reads.iter().map(|read| &read.span).find(|span| !span.is_disabled());
        let mut answer = match self.calls.ask(traced.cloned().unwrap_or_else(Span::none)) {
            Ok(answer) => answer,
            Err(TrySendError::Full(())) => return reply(reads, &Err(Unanswered::TooMany)),
            Err(TrySendError::Closed(())) => return reply(reads, &Err(Unanswered::Stopped)),
        };
        reads.sort_by_key(|read| Reverse(read.deadline));
        while let Some(first_deadline) = reads.last().map(|read| read.deadline) {
            if let Ok(answer) = timeout_at(first_deadline.into(), &mut answer).await {
                return reply(reads, &answer.map_err(|_| Unanswered::Stopped));
            }
            let now = monotonic().max(first_deadline);
            let in_time = reads.partition_point(|read| read.deadline > now);
            reply(reads.split_off(in_time), &Err(Unanswered::Late));
        }
    }
}

fn reply<T: Clone>(reads: Vec<Read<T>>, outcome: &Outcome<T>) {
    for read in reads {
        // Whoever stopped waiting has dropped their end of the channel.
        let _ = read.reply.send(outcome.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const CALL_TIME: Duration = Duration::from_millis(4);

    /// Each call answers with its number, and with the time at which it began.
    fn groups() -> (Arc<ReadGroups<(u64, Instant)>>, tokio::task::JoinHandle<()>) {
        let count = AtomicU64::new(0);
        let (calls, serving) = SharedCalls::new(1, move || {
            let answer = (count.fetch_add(1, Ordering::SeqCst), monotonic());
            async move {
                sleep(CALL_TIME).await;
                Ok(answer)
            }
        });
        (ReadGroups::new(calls), tokio::spawn(serving))
    }

    #[tokio::test(start_paused = true)]
    async fn each_read_of_a_group_keeps_its_own_deadline() {
        let ((groups, _), begun) = (groups(), monotonic());
        let reads = [9, 1, 3, 1, 5].map(async |limit_ms| {
            let outcome = groups.ask(begun + Duration::from_millis(limit_ms), Span::none()).await;
            (outcome.map(|answer| answer.unwrap().0), (monotonic() - begun).as_millis())
        });
        let late = Err(Unanswered::Late);
        assert_eq!(join_all(reads).await, [(Ok(0), 4), (late, 1), (late, 3), (late, 1), (Ok(0), 4)]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_read_joins_a_group_that_has_asked() {
        let (groups, _) = groups();
        let reads = (0..40).map(async |after_ms| {
            sleep(Duration::from_millis(after_ms / 2)).await;
            let asked = monotonic();
            let (_, begun) = groups.ask(asked + 3 * CALL_TIME, Span::none()).await.unwrap().unwrap();
            assert!(begun >= asked, "answered by a call that began {:?} before", asked - begun);
        });
        join_all(reads).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_outlives_its_first_read_and_ends_with_the_calls() {
        let ((groups, serving), deadline) = (groups(), monotonic() + 9 * CALL_TIME);
        let ask = || groups.ask(deadline, Span::none());
        assert!(futures::poll!(Box::pin(ask())).is_pending());
        assert!(ask().await.is_ok());
        let stop = async {
            sleep(CALL_TIME / 2).await;
            serving.abort();
        };
        assert_eq!(tokio::join!(ask(), stop).0, Err(Unanswered::Stopped));
        assert_eq!(ask().await, Err(Unanswered::Stopped));
    }
}

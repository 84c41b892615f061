//! The memory for answers that their clients have not read yet: the queues of lists, watches and edges, and the transport's buffers.
//!
//! Example: twenty watches hang, and a write of 1,000 relationships arrives. Each watch reads ahead only while a third of the memory
//! stays free. So a watch that keeps up finds room, although it has the same key.
//!
//! 1. Bytes are charged while they are held ([`UnreadBytes`]).
//! 2. An answer whose client has read everything needs no room for a small item, and waits in order for a large one.
//! 3. When the memory is full, the answers that hold most and are not being read are evicted ([`UnreadAnswer::evicted`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::poll_fn;
use futures::{FutureExt as _, Stream};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Claim, Client, FairLimit, count_refusal};
use crate::request_attributes::take_unread_answer;
use crate::telemetry::METRICS;

/// An answer is *stalled* when its client has read nothing of it for this long. The node only sees that a client extends its
/// flow-control window, which many do once half is used: every 6 s, with a window of 1 MiB that is read at 85 kB a second.
const STALL_TIME: Duration = Duration::from_secs(10);
/// How often a stalled answer checks whether it is evicted.
const STALL_CHECK: Duration = Duration::from_secs(1);
const BUDGET_NAME: &str = "unread_answers";

/// The memory budget that all unread answers share. Clones are handles to the same budget.
#[derive(Debug, Clone)]
pub struct UnreadMemory(Arc<Budget>);

#[derive(Debug)]
struct Budget {
    limit: FairLimit,
    bytes: usize,
    /// The size and the address of each stalled answer of a heavy client.
    stalled: Mutex<BTreeSet<(usize, usize)>>,
}

/// The unread part of one call's answer. The service and the transport each have a clone.
#[derive(Debug, Clone)]
pub struct UnreadAnswer {
    state: Arc<AnswerState>,
    client: Client,
}

#[derive(Debug)]
struct AnswerState {
    budget: Arc<Budget>,
    bytes: AtomicUsize,
    emptied: Notify,
    last_read: Mutex<Instant>,
}

/// Some bytes of an answer, which are charged until this is dropped.
#[derive(Debug)]
pub struct UnreadBytes {
    state: Arc<AnswerState>,
    claim: Claim,
}

impl UnreadMemory {
    pub fn new(bytes: usize) -> Self {
        let limit = FairLimit::new(bytes).with_gauge(BUDGET_NAME, 1);
        Self(Arc::new(Budget { limit, bytes, stalled: Mutex::default() }))
    }

    /// Begins an answer to `client`.
    pub fn open(&self, client: Client) -> UnreadAnswer {
        let state = AnswerState {
            budget: Arc::clone(&self.0),
            bytes: AtomicUsize::new(0),
            emptied: Notify::new(),
            last_read: Mutex::new(Instant::now()),
        };
        UnreadAnswer { state: Arc::new(state), client }
    }

    /// The answer of the call that this task serves, for the call's first stream. Any other stream is an answer of its own.
    pub fn of_call(&self) -> UnreadAnswer {
        let client = Client::current();
        match take_unread_answer() {
            Some(UnreadAnswer { state, .. }) => UnreadAnswer { state, client },
            None => self.open(client),
        }
    }

    /// Whether `client` leaves answers unread faster than they are evicted.
    pub fn is_flooded_by(&self, client: &Client) -> bool {
        self.held() >= 2 * self.0.bytes && self.0.limit.is_heavy(client, 0)
    }

    /// The bytes of all answers.
    pub fn held(&self) -> usize {
        self.0.limit.held()
    }
}

impl PartialEq for UnreadAnswer {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.state, &other.state)
    }
}

impl UnreadAnswer {
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Another answer to the same client. A stream waits until its own answer is read, so whoever collects the stream charges this.
    pub fn sibling(&self) -> Self {
        UnreadMemory(Arc::clone(&self.state.budget)).open(self.client.clone())
    }

    /// The bytes that the client has not read.
    pub fn bytes(&self) -> usize {
        self.state.bytes.load(Ordering::Acquire)
    }

    /// Charges bytes that exist already, even beyond the limit.
    pub fn charge(&self, bytes: usize) -> UnreadBytes {
        let claim = self.state.budget.limit.claim_for(self.client.clone());
        let mut charged = UnreadBytes { state: Arc::clone(&self.state), claim };
        charged.resize(bytes);
        charged
    }

    /// Waits in order until there is room for `bytes`, and charges them. Only an answer that holds nothing may wait.
    pub async fn await_room(&self, bytes: usize) -> UnreadBytes {
        let Budget { limit, bytes: budget, .. } = &*self.state.budget;
        let mut claim = limit.claim_for(self.client.clone());
        claim.grow(bytes.min(budget / 4), BUDGET_NAME).await;
        self.state.bytes.fetch_add(claim.amount(), Ordering::AcqRel);
        let mut charged = UnreadBytes { state: Arc::clone(&self.state), claim };
        charged.resize(bytes);
        charged
    }

    /// Notes that the client has taken a part.
    pub fn note_read(&self) {
        *self.state.last_read.lock() = Instant::now();
    }

    /// Returns when the client has read everything.
    pub async fn emptied(&self) {
        let emptied = self.state.emptied.notified();
        if self.bytes() > 0 {
            emptied.await;
        }
    }

    /// Returns when the client has read nothing for `time`, counted from now at the earliest.
    pub async fn unread_for(&self, time: Duration) {
        let mut since = Instant::now();
        loop {
            sleep_until(since + time).await;
            let last_read = *self.state.last_read.lock();
            if last_read <= since {
                return;
            }
            since = last_read;
        }
    }

    /// Returns when the answer must end to make room for others. To be awaited only while the answer waits for its client.
    pub async fn evicted(&self) {
        let budget = &*self.state.budget;
        loop {
            self.unread_for(STALL_TIME).await;
            let stalled_at = Instant::now();
            while *self.state.last_read.lock() < stalled_at {
                let rank = (self.bytes(), Arc::as_ptr(&self.state).addr());
                let listed =
                    (rank.0 > 0 && budget.limit.is_heavy(&self.client, 0)).then(|| Stalled::list(budget, rank));
                sleep(STALL_CHECK).await;
                if *self.state.last_read.lock() < stalled_at && listed.is_some_and(|listed| listed.must_go()) {
                    METRICS.answers_evicted.inc();
                    return count_refusal(&self.client);
                }
            }
        }
    }

    /// For a transport that polls `body` only while its client reads, and cannot end one answer alone: calls `close` if the answer
    /// is evicted between two polls.
    pub fn closing_if_evicted<S: Stream>(
        self,
        body: S,
        close: impl FnOnce() + Send + 'static,
    ) -> impl Stream<Item = S::Item> {
        let (is_sending, mut sending) = watch::channel(false);
        let unread = self.clone();
        tokio::spawn(async move {
            while sending.wait_for(|is_sending| *is_sending).await.is_ok() {
                let is_dropped = tokio::select! {
                    biased;
                    is_dropped = sending.wait_for(|is_sending| !is_sending).map(|waited| waited.is_err()) => is_dropped,
                    () = unread.evicted() => return close(),
                };
                // The channel keeps its last value, so the loop's condition would hold for ever.
                if is_dropped {
                    return;
                }
            }
        });
        let mut body = Box::pin(body);
        poll_fn(move |context| {
            let next = body.as_mut().poll_next(context);
            self.note_read();
            is_sending.send_if_modified(|was| std::mem::replace(was, next.is_ready()) != next.is_ready());
            next
        })
    }
}

/// An entry in [`Budget::stalled`], removed on drop.
struct Stalled<'a> {
    budget: &'a Budget,
    rank: (usize, usize),
}

impl<'a> Stalled<'a> {
    fn list(budget: &'a Budget, rank: (usize, usize)) -> Self {
        budget.stalled.lock().insert(rank);
        Self { budget, rank }
    }

    /// Whether this answer must be evicted: evicting all larger stalled answers would not free enough memory.
    fn must_go(&self) -> bool {
        let mut lacking = self.budget.limit.lacking();
        for (bytes, _) in self.budget.stalled.lock().iter().rev().take_while(|rank| **rank > self.rank) {
            lacking = lacking.saturating_sub(*bytes);
            if lacking == 0 {
                break;
            }
        }
        lacking > 0
    }
}

impl Drop for Stalled<'_> {
    fn drop(&mut self) {
        self.budget.stalled.lock().remove(&self.rank);
    }
}

impl UnreadBytes {
    pub fn amount(&self) -> usize {
        self.claim.amount()
    }

    /// Charges `bytes` more, if that leaves a third of the memory for answers whose clients keep up.
    pub fn try_read_ahead(&mut self, bytes: usize) -> bool {
        let Budget { limit, bytes: budget, .. } = &*self.state.budget;
        let has_room =
            bytes == 0 || (limit.admits(self.claim.client(), bytes + budget / 3) && self.claim.try_grow(bytes));
        if has_room {
            self.state.bytes.fetch_add(bytes, Ordering::AcqRel);
        }
        has_room
    }

    /// Makes this a charge of `bytes`, even beyond the limit.
    pub fn resize(&mut self, bytes: usize) {
        let before = self.amount();
        self.claim.resize(bytes);
        if bytes >= before {
            self.state.bytes.fetch_add(bytes - before, Ordering::AcqRel);
        } else if self.state.bytes.fetch_sub(before - bytes, Ordering::AcqRel) == before - bytes {
            self.state.emptied.notify_waiters();
        }
    }
}

impl Drop for UnreadBytes {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};
    use tokio::task::JoinHandle;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// An answer with `bytes` that nobody reads. The task ends when the answer is evicted.
    fn hang(memory: &UnreadMemory, store: &str, bytes: usize) -> JoinHandle<()> {
        let answer = memory.open(Client::new(store, "app"));
        let unread = answer.charge(bytes);
        tokio::spawn(async move {
            answer.evicted().await;
            drop(unread);
        })
    }

    #[test]
    fn reading_ahead_leaves_room_for_an_answer_that_keeps_up() {
        let memory = UnreadMemory::new(300);
        let mut hung = memory.open(Client::new("acme", "app")).charge(0);
        while hung.try_read_ahead(1) {}
        assert_eq!(hung.amount(), 200);
        let healthy = memory.open(Client::new("acme", "app"));
        let room = healthy.await_room(70).now_or_never().expect("the last third is free");
        assert_eq!((healthy.bytes(), memory.held()), (70, 270));
        let mut emptied = Box::pin(healthy.emptied());
        assert!(emptied.as_mut().now_or_never().is_none());
        drop((room, hung));
        assert!(emptied.now_or_never().is_some() && memory.held() == 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_is_not_polled_is_closed_and_an_idle_one_is_not() {
        let memory = UnreadMemory::new(100);
        for is_idle in [true, false] {
            let answer = memory.open(Client::default());
            let (_unread, (close, mut closed)) = (answer.charge(200), tokio::sync::oneshot::channel());
            let body = stream::iter([1]).chain(stream::pending());
            let mut body = Box::pin(answer.closing_if_evicted(body, move || _ = close.send(())));
            assert_eq!(body.next().await, Some(1));
            assert!(!is_idle || body.next().now_or_never().is_none());
            sleep(MINUTE).await;
            assert_eq!(closed.try_recv().is_ok(), !is_idle);
        }
    }

    #[tokio::test]
    async fn no_task_outlives_a_body_however_that_ends() {
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        for polls in 0..=2 {
            let answer = UnreadMemory::new(100).open(Client::default());
            let mut body = Box::pin(answer.closing_if_evicted(stream::iter([1]), || panic!("nothing is evicted")));
            for _ in 0..polls {
                body.next().await;
            }
            assert_eq!(tasks(), 1);
            drop(body);
            tokio::task::yield_now().await;
            assert_eq!(tasks(), 0, "after {polls} polls");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_as_many_of_the_largest_stalled_answers_are_evicted_as_a_waiter_needs() {
        let memory = UnreadMemory::new(400);
        let hung = [("acme", 40), ("acme", 90), ("quiet", 100), ("acme", 50)]
            .map(|(store, bytes)| hang(&memory, store, bytes));
        let slow = memory.open(Client::new("acme", "app"));
        let _unread = slow.charge(120);
        let reading = async {
            loop {
                // As a steady reader whose library extends a large window only now and then.
                sleep(Duration::from_secs(9)).await;
                slow.note_read();
            }
        };
        let waiting = async {
            sleep(MINUTE).await;
            assert!(!hung.iter().any(JoinHandle::is_finished), "nothing is lacking");
            let _room = memory.open(Client::new("acme", "app")).await_room(100).await;
            sleep(MINUTE).await;
            assert_eq!(hung.each_ref().map(JoinHandle::is_finished), [false, true, false, true]);
        };
        tokio::select! {
            () = slow.evicted() => panic!("the largest answer is being read"),
            () = reading => {}
            () = waiting => {}
        }
    }
}

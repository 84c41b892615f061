//! Lets the task of a list wait for a permit of its client's [`ConcurrencyLimit`], and tells that limit how the list ends.
//!
//! A client has one limit for each kind of list ([`Work`]), so that too many long lists delay no short one.
//!
//! Invariant: a limit exists only while one of its lists has a permit.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::clock::monotonic;
use quorate_runtime::sharing::Client;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use super::concurrency_limit::{ConcurrencyLimit, Ending, List, MinLimit};
use super::evaluation_pool::shed;
use super::fair_queue::Work;
use crate::stream_sender::StreamError;

type Waiter = oneshot::Sender<()>;
type LimitName = (Client, Work);

/// The concurrency limits of all clients.
#[derive(Debug)]
pub(crate) struct ListPermits {
    limits: Mutex<HashMap<LimitName, ConcurrencyLimit<Waiter>>>,
    next_number: AtomicU64,
    min_limit: MinLimit,
    max_wait: Duration,
}

/// Lets a list run. Dropping the permit without [`Self::end`] means that the list's client has gone.
pub(crate) struct ListPermit {
    permits: Arc<ListPermits>,
    name: LimitName,
    list: List,
    deadline: Option<Instant>,
    is_waiting: bool,
    ending: Ending,
}

impl ListPermits {
    /// A cancellation within `max_wait` is no loss.
    pub(super) fn new(min_limit: MinLimit, max_wait: Duration) -> Arc<Self> {
        Arc::new(Self { limits: Mutex::default(), next_number: AtomicU64::new(0), min_limit, max_wait })
    }

    pub(crate) fn new_list(&self, is_first_page: bool) -> List {
        List { number: self.next_number.fetch_add(1, Ordering::Relaxed), began: monotonic(), is_first_page }
    }

    /// Waits until `list`, a list of this task's client, may run its batches as `work`. Fails at the `deadline`, or at
    /// once if too many lists wait.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        list: List,
        work: Work,
        deadline: Option<Instant>,
    ) -> Result<ListPermit, Error> {
        let (permits, name) = (Arc::clone(self), (Client::current(), work));
        let mut permit = ListPermit { permits, name, list, deadline, is_waiting: true, ending: Ending::Cancelled };
        let (waiter, granted) = oneshot::channel();
        // Without room, the waiter is dropped, which ends the wait below at once, with a refusal.
        permit.update(|limit| if limit.has_room_for(list) { limit.enter(list, waiter) } else { Vec::new() });
        let is_granted = match deadline {
            Some(deadline) => timeout_at(deadline.into(), granted).await.is_ok_and(|granted| granted.is_ok()),
            None => granted.await.is_ok(),
        };
        permit.is_waiting = false;
        if is_granted { Ok(permit) } else { Err(shed(&permit.name.0, self.max_wait)) }
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.limits.lock().is_empty()
    }

    /// Returns once `count` lists wait for permits.
    #[cfg(test)]
    pub(crate) async fn await_waiting_lists(&self, count: usize) {
        let deadline = monotonic() + Duration::from_secs(60);
        while self.limits.lock().values().map(ConcurrencyLimit::waiting_lists).sum::<usize>() < count {
            assert!(monotonic() < deadline, "fewer than {count} lists wait");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

impl ListPermit {
    /// Waits for the list's reader or for memory. If that takes time, another list gets the permit, and a failure is no loss.
    pub(crate) async fn release_while<R>(
        &self,
        wait: impl Future<Output = Result<R, StreamError>>,
    ) -> Result<R, StreamError> {
        let mut wait = pin!(wait);
        if let Poll::Ready(done) = futures::poll!(&mut wait) {
            return done;
        }
        self.update(|limit| limit.pause(self.list));
        let done = wait.await?;
        self.update(|limit| limit.resume(self.list));
        Ok(done)
    }

    pub(crate) fn end<R>(mut self, result: &Result<R, StreamError>) {
        self.ending = match result {
            Ok(_) => Ending::Complete,
            Err(Some(error)) if error.code == ErrorCode::DeadlineExceeded => Ending::Late,
            Err(Some(_)) => Ending::Failed,
            Err(None) => Ending::Cancelled,
        };
    }

    /// Changes the list's limit, and wakes the lists that get permits.
    fn update(&self, change: impl FnOnce(&mut ConcurrencyLimit<Waiter>) -> Vec<Waiter>) {
        let ListPermits { limits, min_limit, max_wait, .. } = &*self.permits;
        let mut limits = limits.lock();
        let limit = limits.entry(self.name.clone()).or_insert_with(|| ConcurrencyLimit::new(*min_limit, *max_wait));
        let granted = change(limit);
        if limit.is_idle() {
            limits.remove(&self.name);
        }
        drop(limits);
        for waiter in granted {
            let _ = waiter.send(()); // A list that has just gone returns its permit itself.
        }
    }
}

impl Drop for ListPermit {
    fn drop(&mut self) {
        let now = monotonic();
        let is_late = self.ending == Ending::Cancelled && self.deadline.is_some_and(|deadline| deadline <= now);
        self.update(|limit| limit.leave(self.list, if is_late { Ending::Late } else { self.ending }, now));
        if self.is_waiting {
            // The client is not there to get the error, but the metrics count the list.
            drop(shed(&self.name.0, self.permits.max_wait));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_runtime::telemetry::METRICS;

    use super::*;

    const MAX_WAIT: Duration = Duration::from_secs(1);

    /// `None` if the list would wait.
    fn try_acquire(permits: &Arc<ListPermits>) -> Option<ListPermit> {
        permits.acquire(permits.new_list(true), Work::LongList, None).now_or_never().map(|it| it.expect("no deadline"))
    }

    fn late() -> Result<(), StreamError> {
        Err(Some(Error::new(ErrorCode::DeadlineExceeded, "late")))
    }

    /// Permits whose limit is one, and the list that has that permit.
    fn after_a_loss() -> (Arc<ListPermits>, ListPermit) {
        let permits = ListPermits::new(MinLimit::new(1, 1), MAX_WAIT);
        let [lost, running] = [(); 2].map(|()| try_acquire(&permits).expect("no limit yet"));
        lost.end(&late());
        (permits, running)
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_queue_refuses_a_new_list_at_once_but_no_later_page() {
        let (permits, running) = after_a_loss();
        let acquire = |is_first_page, deadline| {
            Box::pin(permits.acquire(permits.new_list(is_first_page), Work::LongList, deadline))
        };
        let mut waiting = Vec::from_iter((0..512).map(|_| acquire(true, None)));
        assert!(waiting.iter_mut().all(|list| list.now_or_never().is_none()));
        for deadline in [None, Some(monotonic() + MAX_WAIT * 60)] {
            let refused = acquire(true, deadline).now_or_never().expect("no wait");
            assert_eq!(refused.err().map(|error| error.code), Some(ErrorCode::ResourceExhausted));
        }
        assert!(acquire(false, None).now_or_never().is_some_and(|page| page.is_ok()));
        drop((waiting, running));
        assert!(permits.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_that_waits_in_vain_is_refused_at_its_deadline_and_counts_as_shed() {
        let (permits, running) = after_a_loss();
        let shed = METRICS.evaluations_shed.get();
        assert!(try_acquire(&permits).is_none());
        assert!(METRICS.evaluations_shed.get() > shed, "its client has cancelled");
        let deadline = monotonic() + MAX_WAIT * 60;
        let refused = permits.acquire(permits.new_list(true), Work::LongList, Some(deadline)).await;
        assert_eq!(refused.err().map(|error| error.code), Some(ErrorCode::ResourceExhausted));
        assert!(monotonic() >= deadline && METRICS.evaluations_shed.get() > shed + 1);
        drop(running);
        assert!(permits.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_list_is_a_loss_only_after_a_long_time() {
        for (age, is_loss) in [(MAX_WAIT / 2, false), (MAX_WAIT * 2, true)] {
            let permits = ListPermits::new(MinLimit::new(1, 1), MAX_WAIT);
            let [dropped, _running] = [(); 2].map(|()| try_acquire(&permits).expect("no limit yet"));
            tokio::time::advance(age).await;
            drop(dropped);
            assert_eq!(try_acquire(&permits).is_none(), is_loss);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_releases_its_permit_only_if_it_really_waits_for_its_reader() {
        let (permits, running) = after_a_loss();
        let mut next = pin!(permits.acquire(permits.new_list(true), Work::LongList, None));
        assert!(futures::poll!(&mut next).is_pending());
        assert_eq!(running.release_while(async { Ok(()) }).await, Ok(()));
        assert!(futures::poll!(&mut next).is_pending());
        assert!(running.release_while(std::future::pending::<Result<(), _>>()).now_or_never().is_none());
        assert!(futures::poll!(&mut next).is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn a_deadline_that_passes_while_a_list_waits_for_its_reader_is_no_loss() {
        let permits = ListPermits::new(MinLimit::new(1, 1), MAX_WAIT);
        let [unread, _running] = [(); 2].map(|()| try_acquire(&permits).expect("no limit yet"));
        let result = unread.release_while(tokio::time::sleep(MAX_WAIT * 2).map(|()| late())).await;
        unread.end(&result);
        assert!(try_acquire(&permits).is_some());
    }
}

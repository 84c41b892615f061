//! The adaptive concurrency limit of one client's lists.
//!
//! Lists take turns batch by batch. So if a client asks for twice as many lists as the node can make, all of them get slower, until
//! none ends in time. But a job with 150 workers looks the same, and loses nothing. So there is no limit until a list is *lost*: its
//! deadline passes, or its client gives up, while the node works on the list.
//!
//! Example: 60 lists run, and one is lost. The limit is now 59, and each further loss lowers it by one. New lists wait for a *permit*,
//! which goes to the newest, since that has the most time left. Every second complete list raises the limit by one, for the oldest
//! waiting list. That list is a cheap probe: under overload it is soon lost, and the limit falls again.
//!
//! Invariant: a list waits only while others have permits. The limit reads no clock, and is generic over its waiters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// So many complete lists raise the limit by one. With 3, the oldest lists of a job that needs half of its timeout would still reach
/// their deadlines long after an overload.
const COMPLETIONS_PER_PERMIT: u32 = 2;
/// A waiting list keeps one of its connection's 1,024 streams, and a revocation on that connection needs one too. With 256,
/// a job of 400 workers that retry at once would never recover from an overload.
const MAX_WAITING_LISTS: usize = 512;

/// How far losses lower the limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct MinLimit {
    /// One list for each thread of the pool. After a single timeout, two huge lists must not keep all other lists waiting.
    after_one_loss: usize,
    /// Enough lists to keep the CPUs busy. With one list for each thread, every list would share its CPU with several others, which
    /// is an overload already for lists that need a tenth of their timeout.
    after_many_losses: usize,
}

impl MinLimit {
    /// Without threads, there is no limit.
    pub(super) fn new(cpus: usize, threads: usize) -> Self {
        match threads {
            0 => Self { after_one_loss: usize::MAX, after_many_losses: usize::MAX },
            _ => Self { after_one_loss: threads, after_many_losses: cpus.max(2).min(threads) },
        }
    }
}

/// One call that lists results: a whole list, or a page.
#[derive(Debug, Clone, Copy)]
pub(crate) struct List {
    /// Younger lists have higher numbers.
    pub(super) number: u64,
    pub(super) began: Instant,
    /// A later page never waits, or the work on its earlier pages could be wasted.
    pub(super) is_first_page: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Complete,
    /// Its deadline has passed.
    Late,
    /// Its client has gone, which is how a timeout looks over HTTP.
    Cancelled,
    /// An error that says nothing about the load.
    Failed,
}

/// Each method returns the waiters of the lists that get a permit.
#[derive(Debug)]
pub(super) struct ConcurrencyLimit<T> {
    limit: usize,
    min_limit: MinLimit,
    /// A client that cancels within this time has lost interest, and not patience.
    max_wait: Duration,
    /// Since the limit last rose.
    completions: u32,
    /// The numbers of the lists with a permit. Paused and exempt lists have none.
    permit_holders: BTreeSet<u64>,
    waiting: BTreeMap<u64, T>,
}

impl<T> ConcurrencyLimit<T> {
    pub(super) fn new(min_limit: MinLimit, max_wait: Duration) -> Self {
        let (permit_holders, waiting) = (BTreeSet::new(), BTreeMap::new());
        Self { limit: usize::MAX, min_limit, max_wait, completions: 0, permit_holders, waiting }
    }

    /// Whether no list has a permit, and so none waits. The overload is then over, and the owner drops the limit.
    pub(super) fn is_idle(&self) -> bool {
        self.permit_holders.is_empty()
    }

    #[cfg(test)]
    pub(super) fn waiting_lists(&self) -> usize {
        self.waiting.len()
    }

    /// Whether `list` may enter. A full queue refuses the new list, and not the oldest: only an old list is a cheap probe.
    pub(super) fn has_room_for(&self, list: List) -> bool {
        !list.is_first_page || self.waiting.len() < MAX_WAITING_LISTS
    }

    pub(super) fn enter(&mut self, list: List, waiter: T) -> Vec<T> {
        if list.is_first_page {
            self.waiting.insert(list.number, waiter);
            return self.grant_free_permits(Vec::new());
        }
        self.permit_holders.insert(list.number);
        vec![waiter]
    }

    /// Takes back the permit of a list that waits for its reader or for memory, and so needs no CPU.
    pub(super) fn pause(&mut self, list: List) -> Vec<T> {
        self.permit_holders.remove(&list.number);
        self.grant_free_permits(Vec::new())
    }

    /// A list that has sent results continues at once, even above the limit. It has a permit then, even if it was exempt before.
    pub(super) fn resume(&mut self, list: List) -> Vec<T> {
        self.permit_holders.insert(list.number);
        Vec::new()
    }

    /// Ends a list. If its client has given up, older lists become exempt; if the list also had a permit, the limit falls. A complete
    /// list may raise the limit.
    pub(super) fn leave(&mut self, list: List, ending: Ending, now: Instant) -> Vec<T> {
        let had_permit = self.permit_holders.remove(&list.number);
        let was_waiting = self.waiting.remove(&list.number).is_some();
        let has_given_up = self.has_given_up(list, ending, now);
        if has_given_up && had_permit {
            let MinLimit { after_one_loss, after_many_losses } = self.min_limit;
            self.limit = (self.limit - 1).min(self.permit_holders.len().max(after_one_loss)).max(after_many_losses);
        }
        if has_given_up && (had_permit || was_waiting) {
            self.exempt_lists_older_than(list);
        }
        let probe = if ending == Ending::Complete && list.is_first_page { self.count_completion() } else { None };
        self.grant_free_permits(Vec::from_iter(probe))
    }

    /// Whether the list's client has run out of time or patience.
    fn has_given_up(&self, list: List, ending: Ending, now: Instant) -> bool {
        match ending {
            Ending::Late => true,
            Ending::Cancelled => now.saturating_duration_since(list.began) > self.max_wait,
            Ending::Complete | Ending::Failed => false,
        }
    }

    /// Lists that have outlasted a younger one have more time. They continue without permits, or a few huge lists could hold all.
    fn exempt_lists_older_than(&mut self, list: List) {
        self.permit_holders = self.permit_holders.split_off(&list.number);
    }

    /// Returns the waiter of the oldest list, if the limit rises.
    fn count_completion(&mut self) -> Option<T> {
        self.completions = (self.completions + 1) % COMPLETIONS_PER_PERMIT;
        if self.completions > 0 {
            return None;
        }
        self.limit = self.limit.saturating_add(1);
        let (oldest, waiter) = self.waiting.pop_first()?;
        self.permit_holders.insert(oldest);
        Some(waiter)
    }

    fn grant_free_permits(&mut self, mut granted: Vec<T>) -> Vec<T> {
        while self.permit_holders.len() < self.limit
            && let Some((number, waiter)) = self.waiting.pop_last()
        {
            self.permit_holders.insert(number);
            granted.push(waiter);
        }
        granted
    }
}

//! Orders the evaluations that wait for a thread: start-time fair queueing by CPU time (Goyal et al., 1996), first
//! among stores, and within a store among API keys. The *changes* of a store (calls that modify something) queue apart
//! from its reads. A key has a [`WaitQueue`] for each kind of [`Work`], and each of these queues gets the share of one key.
//!
//! Each store and key has a virtual time, which grows by the CPU time of its jobs, and the lowest goes next. The cost of a job is
//! known only at its end, so the job is charged an estimate when it begins. A store or key that was idle starts at the
//! virtual time of the waiting ones, and so saves up no credit.
//!
//! A job cannot be interrupted. So that long ones keep nobody waiting, a client without a running job may use a spare thread.
//!
//! Invariant: memory is proportional to the jobs that wait or run. The queue reads no clock, and is generic over its
//! jobs.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::time::{Duration, Instant};

use ecow::EcoString;
use quorate_runtime::sharing::Client;

use super::wait_queue::{Dequeued, Wait, WaitQueue};

/// The estimate for the first job of a client.
const FIRST_ESTIMATE: Duration = Duration::from_millis(1);
/// An estimate is an exponential moving average over about this many jobs.
const ESTIMATE_JOBS: u32 = 4;
/// There are as many spare threads as regular ones, within these bounds.
const MIN_SPARE_THREADS: usize = 2;
const MAX_SPARE_THREADS: usize = 16;
/// So many idle stores keep their virtual time, and so many idle keys of each store.
const IDLE_MEMBERS: usize = 64;

/// The name of a store, and whether the jobs are its changes.
type Group = (EcoString, bool);

/// The name of a key, and which of its queues.
type QueueName = (EcoString, Work);

/// The kinds of work that wait apart, so that too much of one kind gets no other refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Work {
    /// New calls, and the steps of streams that have no result yet.
    Call,
    /// Exports, and the later steps of watches and of reads of relationships.
    Stream,
    /// The first batch of lookups that have found results inline.
    ShortList,
    /// The later batches of lookups without a limit.
    LongList,
    /// The later batches of lookups with a limit.
    LongPage,
}

/// A backlogged queue of new calls aims at the longest wait divided by this number.
const CALL_WAIT_DIVISOR: u32 = 20;

pub(crate) struct FairQueue<J> {
    stores: Level<Group, Level<QueueName, ClientJobs<J>>>,
    threads: usize,
    running: usize,
    /// The longest time that a read waits.
    max_wait: Duration,
}

struct ClientJobs<J> {
    queue: WaitQueue<J>,
    estimate: Duration,
}

impl<J> Default for ClientJobs<J> {
    fn default() -> Self {
        Self { queue: WaitQueue::default(), estimate: FIRST_ESTIMATE }
    }
}

/// A job that has a thread, until it is given to [`FairQueue::finish`].
pub(crate) struct Running {
    group: Group,
    key: QueueName,
    charged: Duration,
}

impl<J> FairQueue<J> {
    /// A queue that runs `threads` jobs at a time, and some more on spare threads.
    pub(crate) fn new(threads: usize, max_wait: Duration) -> Self {
        Self { stores: Level::default(), threads, running: 0, max_wait }
    }

    /// The most jobs that run at a time.
    pub(crate) fn threads_with_spares(&self) -> usize {
        self.threads + self.threads.clamp(MIN_SPARE_THREADS, MAX_SPARE_THREADS)
    }

    pub(crate) fn push(&mut self, client: &Client, work: Work, job: J, wait: Wait, now: Instant) {
        self.stores.enter(&group_of(client)).enter(&queue_name(client, work)).queue.push(job, wait, now);
    }

    /// The queue of new calls; `None` if `client` has made none for long.
    pub(crate) fn calls_of(&mut self, client: &Client) -> Option<&mut WaitQueue<J>> {
        let keys = &mut self.stores.members.get_mut(&group_of(client))?.inner;
        Some(&mut keys.members.get_mut(&queue_name(client, Work::Call))?.inner.queue)
    }

    /// Whether a bulk check, an expansion or a list may be read.
    pub(crate) fn admits_call(&mut self, client: &Client, now: Instant) -> bool {
        let max_wait = self.max_wait;
        self.calls_of(client).is_none_or(|queue| queue.admits(now, max_wait, max_wait / CALL_WAIT_DIVISOR))
    }

    /// The client to run next. The search passes only members with running jobs, and those are few.
    fn next(&self) -> Option<(&Group, &QueueName)> {
        let is_spare = self.running >= self.threads;
        // Half of the spare threads are kept for stores without any, so that many keys gain a store little.
        let is_for_idle_stores = self.running >= self.threads.midpoint(self.threads_with_spares());
        if self.running >= self.threads_with_spares() {
            return None;
        }
        self.stores
            .in_turn(is_for_idle_stores)
            .find_map(|(group, keys)| Some((group, keys.in_turn(is_spare).next()?.0)))
    }

    pub(crate) fn can_pop(&self) -> bool {
        self.next().is_some()
    }

    /// The next job, if it may have a thread.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<(Dequeued<J>, Running)> {
        let (group, key) = self.next().map(|(group, key)| (group.clone(), key.clone()))?;
        let charged = self.stores.members[&group].inner.members[&key].inner.estimate;
        let own = self.stores.begin(&group, charged).begin(&key, charged);
        let job = own.queue.pop(now).expect("a member has a turn only while it has jobs");
        if key.1 == Work::Call && !job.is_late {
            own.queue.count_served();
        }
        self.running += 1;
        Some((job, Running { group, key, charged }))
    }

    pub(crate) fn finish(&mut self, Running { group, key, charged }: Running, cpu: Duration) {
        let own = self.stores.end(&group, charged, cpu).end(&key, charged, cpu);
        own.estimate = (own.estimate * (ESTIMATE_JOBS - 1) + cpu) / ESTIMATE_JOBS;
        self.running -= 1;
    }
}

fn group_of(client: &Client) -> Group {
    (client.store.clone(), client.is_change)
}

fn queue_name(client: &Client, work: Work) -> QueueName {
    (client.key.clone(), work)
}

/// A virtual time, and a number that orders equal times by arrival.
type Turn = (Duration, u64);

/// Those that share equally: all stores, or the keys of one.
struct Level<K, V> {
    members: HashMap<K, Member<V>>,
    /// The members that have waiting jobs.
    turns: BTreeMap<Turn, K>,
    /// The lowest virtual time of a waiting member, when the last job began.
    clock: Duration,
    turns_given: u64,
    /// The members that were not idle when idle ones were last forgotten.
    kept: usize,
}

#[derive(Default)]
struct Member<V> {
    time: Duration,
    turn: Option<Turn>,
    waiting: usize,
    running: usize,
    inner: V,
}

impl<K, V> Default for Level<K, V> {
    fn default() -> Self {
        Self { members: HashMap::new(), turns: BTreeMap::new(), clock: Duration::ZERO, turns_given: 0, kept: 0 }
    }
}

impl<K: Clone + Eq + Hash, V: Default> Level<K, V> {
    /// The members with waiting jobs, in their order; optionally only those that have no thread.
    fn in_turn(&self, without_thread: bool) -> impl Iterator<Item = (&K, &V)> {
        let members = self.turns.values().map(|name| (name, &self.members[name]));
        members
            .filter(move |(_, member)| !without_thread || member.running == 0)
            .map(|(name, member)| (name, &member.inner))
    }

    fn enter(&mut self, name: &K) -> &mut V {
        if self.members.len() > 2 * self.kept + IDLE_MEMBERS {
            self.members.retain(|_, member| member.waiting + member.running > 0);
            self.kept = self.members.len();
        }
        let clock = self.clock;
        self.update(name, |member| {
            member.time = member.time.max(clock);
            member.waiting += 1;
        })
    }

    fn begin(&mut self, name: &K, estimate: Duration) -> &mut V {
        if let Some(((lowest, _), _)) = self.turns.first_key_value() {
            self.clock = self.clock.max(*lowest);
        }
        self.update(name, |member| {
            member.time += estimate;
            member.waiting -= 1;
            member.running += 1;
        })
    }

    fn end(&mut self, name: &K, estimate: Duration, cpu: Duration) -> &mut V {
        self.update(name, |member| {
            member.time = (member.time + cpu).saturating_sub(estimate);
            member.running -= 1;
        })
    }

    /// Changes a member, and its turn accordingly.
    fn update(&mut self, name: &K, change: impl FnOnce(&mut Member<V>)) -> &mut V {
        let member = self.members.entry(name.clone()).or_default();
        change(member);
        if member.turn.map(|(time, _)| time) != (member.waiting > 0).then_some(member.time) {
            if let Some(turn) = member.turn.take() {
                self.turns.remove(&turn);
            }
            if member.waiting > 0 {
                self.turns_given += 1;
                self.turns.insert(*member.turn.insert((member.time, self.turns_given)), name.clone());
            }
        }
        &mut member.inner
    }
}

#[cfg(test)]
mod tests;

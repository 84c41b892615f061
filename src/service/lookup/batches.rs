//! Runs a lookup in batches. Results that are very cheap are found *inline*, on the network thread that received the
//! request, and the rest on the evaluation pool.
//!
//! A list that is not complete after its first batch on the pool is *long*. A long list needs a permit, and so does the first batch of a
//! list with inline results: see `overload/list_permits.rs`. A list waits for its permits before it has sent a result. Until its first
//! result, a list's batches wait among its client's new calls.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_consistency::ViewSource;
use quorate_core::engine::{BatchContext, CancelToken, LookupBudget, LookupError};
use quorate_core::model::{Error, TimestampMs};
use quorate_runtime::clock::{monotonic, thread_cpu_time};
use quorate_runtime::sharing::Client;
use quorate_runtime::telemetry::part_of_trace;
use quorate_storage::store::{ReadView, StorageTier, TupleReader};

use super::{BATCHES_AHEAD, LookupService};
use crate::Call;
use crate::answer_bytes::StreamItem;
use crate::backend::{ReadContext, SchemaChoice};
use crate::cursor::Cursor;
use crate::overload::{EvaluationPool, List, Work};
use crate::schema_cache::ReadySchema;
use crate::stream_sender::{StreamError, StreamReceiver, StreamSender};
use crate::walk_memory::{FREE_OBJECTS, Walk};

/// The longest time that a lookup takes on a network thread.
const INLINE_TIME: Duration = Duration::from_micros(300);
/// The longest schema for which a lookup begins there: it looks at all that leads to the permission.
const INLINE_SCHEMA_BYTES: usize = 32 << 10;

/// A lookup that began where its request arrived.
struct InlineLookup<T, L, N> {
    ready: Arc<ReadySchema>,
    found: Vec<T>,
    /// What it continues with, if there may be more.
    left: Option<(L, N)>,
}

impl LookupService {
    /// Streams the results of a lookup, which continues after `cursor` if there is one. A `limit` of 0 is none. `begin`
    /// can be called twice.
    pub(super) async fn stream_lookup<T, L, B, N>(
        &self,
        call: Call,
        read_context: ReadContext,
        version: SchemaChoice,
        (cursor, limit): (Option<&str>, usize),
        begin: B,
        next: N,
    ) -> Result<StreamReceiver<Vec<T>>, Error>
    where
        T: Send + 'static,
        Vec<T>: StreamItem,
        L: Walk,
        B: Fn(&ReadySchema, LookupBudget) -> Result<L, LookupError> + Send + 'static,
        N: FnMut(L, &ReadySchema, &dyn TupleReader, &BatchContext) -> Result<Batch<T, L>, LookupError>
            + Clone
            + Send
            + 'static,
    {
        let advice = "continue after the last cursor";
        let (sender, batches) = StreamSender::new(BATCHES_AHEAD, self.backend.stream_limits(call, advice));
        let previous: Option<L> =
            cursor.map(Cursor::decode).transpose()?.and_then(|cursor| self.backend.pool.walks.resume(&cursor));
        let begun =
            previous.is_none().then(|| self.begin_inline(call, &read_context, version, &begin, next.clone())).flatten();
        let (mut progress, found, lookup, next) = match begun {
            Some(InlineLookup { found, left: None, .. }) => {
                if !found.is_empty() {
                    sender.send_first(found);
                }
                sender.end(Ok(()));
                return Ok(batches);
            }
            Some(InlineLookup { ready, found, left: Some((lookup, next)) }) => {
                self.backend.pool.admit_decoded(call.deadline).await?;
                (self.progress(call, read_context.view, ready)?, found, lookup, next)
            }
            None => {
                let begin = move |ready: &ReadySchema| begin(ready, LookupBudget::default());
                let (progress, lookup) = self.begin_lookup(call, read_context, version, begin).await?;
                (progress, Vec::new(), previous.into_iter().fold(lookup, L::continuing), next)
            }
        };
        progress.is_first_page = cursor.is_none();
        if limit > 0 {
            progress.queue = Work::LongPage;
        }
        // Boxed, so that the futures of lookups that end inline stay small.
        Box::pin(progress.start(sender, found, lookup, next)).await?;
        Ok(batches)
    }

    /// Finds the first results, if that needs next to no time, no disk, and little stack. Most lookups have few, and
    /// are complete then. All other cases, errors included, are left to the pool.
    fn begin_inline<T, L, N>(
        &self,
        call: Call,
        read_context: &ReadContext,
        version: SchemaChoice,
        begin: impl Fn(&ReadySchema, LookupBudget) -> Result<L, LookupError>,
        mut next: N,
    ) -> Option<InlineLookup<T, L, N>>
    where
        N: FnMut(L, &ReadySchema, &dyn TupleReader, &BatchContext) -> Result<Batch<T, L>, LookupError>,
    {
        // The checks by a rollout's other version have no brief budget.
        let is_divided = read_context.rollout().is_some_and(|(rollout, _)| rollout.divides_checks());
        if is_divided || !self.backend.pool.has_time() || monotonic() >= call.deadline {
            return None;
        }
        let ready = read_context.cached_schema(version).filter(|ready| ready.text.len() <= INLINE_SCHEMA_BYTES)?;
        let now = call.past.at.map_or(self.backend.views().ok()?.time_bounds(), Into::into);
        let batch_context = BatchContext { now, ..BatchContext::default() };
        let bounds = LookupBudget { brief_until: Some(Instant::now() + INLINE_TIME), ..LookupBudget::default() };
        let look_up = || {
            let lookup = begin(&ready, bounds)?;
            next(lookup, &ready, &*read_context.view.reader(StorageTier::Memory), &batch_context)
        };
        let batch = part_of_trace!("evaluate").in_scope(|| catch_unwind(AssertUnwindSafe(look_up))).ok()?.ok()?;
        let (found, left) = batch.unwrap_or_default();
        Some(InlineLookup { ready, found, left: left.map(|lookup| (lookup, next)) })
    }

    /// Checks the query of a lookup, and returns what the lookup continues with.
    pub(crate) async fn begin_lookup<L: Send + 'static>(
        &self,
        call: Call,
        read_context: ReadContext,
        version: SchemaChoice,
        begin: impl FnOnce(&ReadySchema) -> Result<L, LookupError> + Send + 'static,
    ) -> Result<(BatchRunner, L), Error> {
        self.backend.pool.admit_decoded(call.deadline).await?;
        let view = Arc::clone(&read_context.view);
        let begin = move || {
            let ready = read_context.ready(version)?;
            let lookup = begin(&ready)?;
            Ok((ready, lookup))
        };
        let (ready, lookup) = self.backend.pool.run(call.deadline, begin).await?;
        Ok((self.progress(call, view, ready)?, lookup))
    }

    fn progress(&self, call: Call, view: Arc<dyn ReadView>, ready: Arc<ReadySchema>) -> Result<BatchRunner, Error> {
        Ok(BatchRunner {
            pool: self.backend.pool.clone(),
            queue: Work::LongList,
            is_first_page: true,
            deadline: call.stream_deadline,
            batch_timeout: self.backend.limits.request_timeout,
            views: Arc::clone(self.backend.views()?),
            at: call.past.at,
            view,
            ready,
        })
    }
}

/// The parts that the batches of a lookup share.
pub(crate) struct BatchRunner {
    pool: EvaluationPool,
    /// Where the batches after the first one wait.
    queue: Work,
    is_first_page: bool,
    /// The client's deadline for the whole list.
    deadline: Option<Instant>,
    batch_timeout: Duration,
    /// Provides the time. What has expired when a batch is made does not count in it.
    views: Arc<dyn ViewSource>,
    /// The time that counts instead, if the lookup is about one.
    at: Option<TimestampMs>,
    view: Arc<dyn ReadView>,
    ready: Arc<ReadySchema>,
}

/// The results of a batch, and the lookup if it may have more.
type Batch<T, L> = Option<(Vec<T>, Option<L>)>;

/// What a batch leaves to do.
struct Remainder<L, N> {
    lookup: L,
    next: N,
    /// The CPU time of that batch.
    cpu: Duration,
}

impl BatchRunner {
    /// Runs the first batch, which adds to what was `found` inline, and gives the other batches a task. Fails if the list is refused.
    pub(crate) async fn start<T, L, N>(
        self,
        mut batches: StreamSender<Vec<T>>,
        mut found: Vec<T>,
        lookup: L,
        next: N,
    ) -> Result<(), Error>
    where
        T: Send + 'static,
        Vec<T>: StreamItem,
        L: Walk,
        N: FnMut(L, &ReadySchema, &dyn TupleReader, &BatchContext) -> Result<Batch<T, L>, LookupError> + Send + 'static,
    {
        let permits = &self.pool.lists;
        let list = permits.new_list(self.is_first_page);
        // The walk of an earlier page can be large.
        let mut memory = self.pool.walks.claim_for(Client::current(), &self.ready.plan);
        memory.worked(&lookup, Duration::ZERO);
        let mut first_permit = None;
        if !found.is_empty() {
            batches.first_queue = Work::ShortList;
            first_permit = Some(permits.acquire(list, Work::ShortList, self.deadline).await?);
        }
        let until_seen = lookup.objects() + FREE_OBJECTS;
        let left = self.run_batch(&batches, lookup, next, until_seen).await.map(|(more, left)| {
            found.extend(more);
            left
        });
        if let Some(permit) = first_permit {
            permit.end(&left);
        }
        drop(memory);
        batches.later_queue = self.queue;
        match left {
            // A long list waits for its permit in its own task, so that the response's headers leave: an edge waits only briefly for those.
            Ok(Some(left)) => {
                tokio::spawn(Client::current().serve(async move {
                    let ended = self.run_long_list(&batches, list, found, left).await;
                    batches.end(ended);
                }));
            }
            ended => {
                if !found.is_empty() {
                    batches.send_first(found);
                }
                batches.end(ended.map(drop));
            }
        }
        Ok(())
    }

    /// Waits for a permit, sends what was `found` so far, and runs the other batches.
    async fn run_long_list<T, L, N>(
        &self,
        batches: &StreamSender<Vec<T>>,
        list: List,
        found: Vec<T>,
        Remainder { mut lookup, mut next, cpu }: Remainder<L, N>,
    ) -> Result<(), StreamError>
    where
        T: Send + 'static,
        Vec<T>: StreamItem,
        L: Walk,
        N: FnMut(L, &ReadySchema, &dyn TupleReader, &BatchContext) -> Result<Batch<T, L>, LookupError> + Send + 'static,
    {
        let mut memory = self.pool.walks.claim_for(Client::current(), &self.ready.plan);
        memory.worked(&lookup, cpu);
        // For the memory limits, waiting for a permit is like waiting for a reader: the results are unread, and the walk is idle.
        let mut unsent = batches.no_memory();
        unsent.resize(found.bytes());
        let permit = batches.while_read(self.pool.lists.acquire(list, self.queue, self.deadline));
        let permit = memory.await_reader(&mut lookup, permit).await?;
        drop(unsent);
        let other_batches = async {
            if !found.is_empty() {
                batches.reserve_slot().await?.send(found);
            }
            loop {
                let slot = permit.release_while(memory.await_reader(&mut lookup, batches.reserve())).await?;
                let until_seen = permit.release_while(batches.pause_until(memory.await_room(&mut lookup))).await?;
                let (found, left) = self.run_batch(batches, lookup, next, until_seen).await?;
                if !found.is_empty() {
                    slot.send(found);
                }
                let Some(left) = left else { return Ok(()) };
                memory.worked(&left.lookup, left.cpu);
                (lookup, next) = (left.lookup, left.next);
            }
        };
        let ended = other_batches.await;
        permit.end(&ended);
        ended
    }

    async fn run_batch<T, L, N>(
        &self,
        batches: &StreamSender<Vec<T>>,
        lookup: L,
        mut next: N,
        until_seen: usize,
    ) -> Result<(Vec<T>, Option<Remainder<L, N>>), StreamError>
    where
        T: Send + 'static,
        Vec<T>: StreamItem,
        L: Walk,
        N: FnMut(L, &ReadySchema, &dyn TupleReader, &BatchContext) -> Result<Batch<T, L>, LookupError> + Send + 'static,
    {
        let (view, ready, views, at) =
            (Arc::clone(&self.view), Arc::clone(&self.ready), Arc::clone(&self.views), self.at);
        let work = move |cancel_token: &CancelToken| {
            let now = at.map_or_else(|| views.time_bounds(), Into::into);
            let batch_context = BatchContext { now, cancel_token: cancel_token.clone(), until_seen: Some(until_seen) };
            let cpu_before = thread_cpu_time();
            let (found, lookup) = next(lookup, &ready, &*view.tuples(), &batch_context)?.unwrap_or_default();
            let cpu = thread_cpu_time().saturating_sub(cpu_before);
            Ok((found, lookup.map(|lookup| Remainder { lookup, next, cpu })))
        };
        batches.step(&self.pool, self.batch_timeout, work).await
    }
}

#[cfg(test)]
mod tests {
    use quorate_consistency::Requirement;
    use quorate_core::engine::Plan;

    use super::*;
    use crate::testing::{TestNode, call, limits};
    use crate::{ServiceLimits, Services};

    struct EmptyWalk;

    impl Walk for EmptyWalk {
        fn objects(&self) -> usize {
            0
        }

        fn bytes(&self) -> usize {
            0
        }

        fn forget(&mut self, _: &Plan) {}

        fn continuing(self, previous: Self) -> Self {
            previous
        }
    }

    #[tokio::test]
    async fn a_list_with_inline_results_waits_apart_from_new_calls() {
        let (_, services) =
            TestNode::start_with(Services::new(ServiceLimits { concurrent_evaluations: 1, ..limits() }));
        services.schemas.write_schema(call(), "definition user {}".to_owned()).await.expect("valid");
        let backend = &services.lookups.backend;
        let context = backend.read_context(call(), Requirement::FullyConsistent).await.expect("a state");
        let begun = services.lookups.begin_lookup(call(), context, SchemaChoice::Active, |_| Ok(EmptyWalk));
        let (runner, walk) = begun.await.expect("admitted");
        let (release, held) = std::sync::mpsc::channel::<()>();
        let mut other_call = Box::pin(backend.pool.run(call().deadline, move || Ok(held.recv())));
        assert!(futures::poll!(&mut other_call).is_pending());
        let (sender, mut results) = StreamSender::new(BATCHES_AHEAD, backend.stream_limits(call(), "ask again"));
        let started = runner
            .start(sender, vec!["inline".to_owned()], walk, |_, _, _, _| Ok(Some((vec!["pool".to_owned()], None))));
        started.await.expect("admitted");
        assert_eq!(results.recv().await.expect("a batch").expect("in time"), ["inline", "pool"]);
        drop(release);
    }
}

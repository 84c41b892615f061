//! Frees the ids of deleted objects, which a graph keeps for its whole life: a thread *rebuilds* the graph from one of
//! its views, while the stream's task goes on applying changes to the old graph. The changes are also queued, and
//! replayed on the new graph before it replaces the old one. Nobody else notices: both graphs show the same states.
//!
//! Example: after 1,000 sessions have ended, a thread counts the unused ids at index 70. They take a third of the graph,
//! so it copies the rest, and replays the changes up to 73. The stream's task replays 74 and swaps the graphs.
//!
//! Invariant: whatever puts relationships into the graph is replayed, or cancels the rebuild. So a load and an addition
//! cancel it: the new graph would lack their bans.

use std::thread;

use quorate_core::graph::{GraphFull, GraphRevision, GraphView, GraphWriter, RelationSet, UsedIds};
use quorate_core::model::{Revision, TupleUpdate};
use quorate_core::mutant::Mutant;
use tokio::sync::{mpsc, oneshot};

use super::Content;

/// The unused ids are counted after one update for this many relationships, so a count costs little for each update.
const RELATIONSHIPS_PER_UPDATE: usize = 8;
/// In a small graph, they are counted after this many updates.
const MIN_UPDATES: usize = 1_000;
/// A graph is rebuilt if unused ids take one in this many of its bytes, and at least [`MIN_UNUSED_BYTES`].
const BYTES_PER_UNUSED_BYTE: usize = 3;
const MIN_UNUSED_BYTES: usize = 64 << 10;
/// A rebuild is given up when more updates have arrived than this, plus the number that makes the next count due.
const MAX_QUEUED_UPDATES: usize = 100_000;

/// The updates of one index.
type Change = (Revision, Vec<TupleUpdate>);

/// The rebuilds of one graph, of which one runs at a time.
#[derive(Default)]
pub(super) struct Rebuilds {
    /// Updates since the last count of unused ids began.
    updates: usize,
    running: Option<RunningRebuild>,
    /// The graph before the last swap, kept until readers have a state of the new one.
    replaced: Option<GraphWriter>,
}

/// The stream's side of a rebuild. Dropping it cancels the rebuild.
struct RunningRebuild {
    changes: mpsc::UnboundedSender<Change>,
    /// How many more updates may be queued.
    room: usize,
    rebuilt: oneshot::Receiver<RebuiltGraph>,
}

/// The thread's side of a rebuild.
pub(super) struct RebuildJob {
    view: GraphView,
    /// The size of the view's graph.
    bytes: usize,
    reached: GraphRevision,
    changes: mpsc::UnboundedReceiver<Change>,
    rebuilt: oneshot::Sender<RebuiltGraph>,
}

/// The new graph, and the changes that it still lacks.
struct RebuiltGraph {
    writer: GraphWriter,
    changes: mpsc::UnboundedReceiver<Change>,
}

impl Rebuilds {
    /// Notes `updates`, which the old graph has applied.
    pub(super) fn record(&mut self, index: Revision, updates: Vec<TupleUpdate>) {
        self.updates = self.updates.saturating_add(updates.len());
        let Some(running) = &mut self.running else { return };
        if let Some(room) = running.room.checked_sub(updates.len().max(1)) {
            running.room = room;
            // The thread may have found that a rebuild is not worthwhile.
            let _ = running.changes.send((index, updates));
        } else {
            tracing::warn!("changes arrive faster than the ids of deleted objects can be freed; the next try follows");
            self.running = None;
        }
    }

    /// Cancels the rebuild, if one runs. The unused ids are counted again as soon as possible.
    pub(super) fn cancel(&mut self) {
        self.running = None;
        self.updates = usize::MAX;
    }
}

impl Content {
    /// Swaps in a graph that has been rebuilt, or starts a rebuild that is due. Never waits. Must not be called during
    /// a load or an addition.
    pub(super) fn free_unused_ids(&mut self) {
        // Freeing millions of ids takes a while.
        if let Some(replaced) = self.rebuilds.replaced.take() {
            spawn(move || drop(replaced));
        }
        self.end_rebuild();
        if self.rebuilds.running.is_none() && self.rebuilds.updates >= self.updates_per_count() {
            let job = self.begin_rebuild();
            spawn(move || job.run());
        }
    }

    fn updates_per_count(&self) -> usize {
        (self.writer.size().relationships / RELATIONSHIPS_PER_UPDATE).max(MIN_UPDATES)
    }

    pub(super) fn begin_rebuild(&mut self) -> RebuildJob {
        let (changes, queued) = mpsc::unbounded_channel();
        let (done, rebuilt) = oneshot::channel();
        let room = MAX_QUEUED_UPDATES + self.updates_per_count();
        self.rebuilds.running = Some(RunningRebuild { changes, room, rebuilt });
        self.rebuilds.updates = 0;
        let bytes = self.writer.size().bytes;
        RebuildJob { view: self.publish(), bytes, reached: self.reached.clone(), changes: queued, rebuilt: done }
    }

    /// If the thread has ended, swaps in its graph.
    fn end_rebuild(&mut self) {
        let Some(running) = &mut self.rebuilds.running else { return };
        let rebuilt = match running.rebuilt.try_recv() {
            Ok(rebuilt) => Some(rebuilt),
            Err(oneshot::error::TryRecvError::Closed) => None,
            Err(oneshot::error::TryRecvError::Empty) => return,
        };
        self.rebuilds.running = None;
        let Some(mut rebuilt) = rebuilt else { return };
        if Mutant::RebuildMissesChanges.is_on() {
            rebuilt.changes = mpsc::unbounded_channel().1;
        }
        if rebuilt.replay(|| false).is_err() {
            return;
        }
        // A schema may have dropped relations meanwhile. They are among the leftovers.
        rebuilt.writer.narrow(self.at, RelationSet::Only(self.schemas.relations.clone()));
        let (before, after) = (self.writer.size().bytes, rebuilt.writer.size().bytes);
        tracing::debug!(before, after, "the graph in memory was rebuilt without the ids of deleted objects");
        self.rebuilds.replaced = Some(std::mem::replace(&mut self.writer, rebuilt.writer));
        self.is_new = true;
    }
}

impl RebuildJob {
    /// Counts the unused ids, and rebuilds the graph if that is worthwhile.
    fn run(self) {
        let used = UsedIds::of(&self.view);
        if used.unused_bytes() >= (self.bytes / BYTES_PER_UNUSED_BYTE).max(MIN_UNUSED_BYTES) {
            self.rebuild(used);
        }
    }

    fn rebuild(self, used: UsedIds) {
        let Self { view, reached, changes, rebuilt: done, bytes: _ } = self;
        let Some(writer) = used.rebuild(reached, || done.is_closed()) else { return };
        // They keep the pages that the old graph has replaced since.
        drop((view, used));
        let mut rebuilt = RebuiltGraph { writer, changes };
        if rebuilt.replay(|| done.is_closed()).is_ok() {
            // The rebuild may have been cancelled.
            let _ = done.send(rebuilt);
        }
    }

    /// Rebuilds the graph on this thread, however few ids are unused.
    #[cfg(test)]
    pub(super) fn force(self) {
        let used = UsedIds::of(&self.view);
        self.rebuild(used);
    }
}

impl RebuiltGraph {
    /// Applies the queued changes until there are none.
    fn replay(&mut self, is_cancelled: impl Fn() -> bool) -> Result<(), GraphFull> {
        while !is_cancelled()
            && let Ok((index, updates)) = self.changes.try_recv()
        {
            self.writer.update_all(index, &updates)?;
        }
        Ok(())
    }
}

/// Without a thread, `work` is dropped: a rebuild ends, and a replaced graph is freed here.
fn spawn(work: impl FnOnce() + Send + 'static) {
    if let Err(error) = thread::Builder::new().name("quorate-rebuild".to_owned()).spawn(work) {
        tracing::warn!(%error, "no thread could be started to free the ids of deleted objects");
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use quorate_core::engine::Budget;
    use quorate_core::model::Decision;
    use quorate_wire::quorate::v1::follow_response::Message;

    use super::*;
    use crate::state::State;
    use crate::state_builder::StateBuilder;
    use crate::testing::{RELATIONS, SCHEMA, changes, check_item, following, loaded, schema, take, tuple, until};

    fn empty() -> StateBuilder {
        let mut builder = StateBuilder::default();
        take(&mut builder, [following(false), schema(1, SCHEMA, &RELATIONS, true), loaded(1)]).expect("in order");
        builder
    }

    fn content(builder: &mut StateBuilder) -> &mut Content {
        builder.held.as_mut().expect("it is loaded")
    }

    /// Writes or deletes Tom's access to some documents.
    fn documents(index: u64, sign: char, numbers: Range<u64>) -> Message {
        let updates: Vec<String> = numbers.map(|it| format!("{sign}document:{it:036}#viewer@user:tom")).collect();
        changes(index, &updates.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn may_view(state: &State, number: u64) -> bool {
        let item = check_item(&format!("document:{number:036}#view@user:tom"));
        state.check(&item, &Budget::default()).expect("an answer") == Decision::Allowed
    }

    /// The newest state once no thread works any more.
    async fn settled(builder: &mut StateBuilder) -> State {
        let mut newest = None;
        until(|| {
            if let Some(state) = builder.state() {
                newest = Some(state);
            }
            let rebuilds = &content(builder).rebuilds;
            rebuilds.running.is_none() && rebuilds.replaced.is_none()
        })
        .await;
        newest.expect("something has changed")
    }

    #[tokio::test]
    async fn memory_levels_off_while_ids_come_and_go() {
        const LIVE: u64 = 500;
        let mut builder = empty();
        take(&mut builder, [documents(2, '+', 0..LIVE)]).expect("in order");
        let first = settled(&mut builder).await;
        for round in 1..20 {
            let (ended, begun) = ((round - 1) * LIVE..round * LIVE, round * LIVE..(round + 1) * LIVE);
            take(&mut builder, [documents(2 * round + 1, '+', begun), documents(2 * round + 2, '-', ended)])
                .expect("in order");
            let state = settled(&mut builder).await;
            assert!(state.size.bytes < first.size.bytes + 2 * MIN_UNUSED_BYTES, "round {round}: {:?}", state.size);
            assert_eq!((state.revision().index(), state.changed.index()), (2 * round + 2, 2 * round + 2));
            assert!(may_view(&state, round * LIVE) && !may_view(&state, round * LIVE - 1));
        }
        assert!(may_view(&first, 0), "a state outlives its graph");
    }

    #[tokio::test]
    async fn a_graph_is_rebuilt_only_if_unused_ids_take_a_third_of_it() {
        let mut builder = empty();
        take(&mut builder, [documents(2, '+', 0..10_000), documents(3, '-', 0..2_000)]).expect("in order");
        assert_eq!(settled(&mut builder).await.size.ids, 10_001);
        take(&mut builder, [documents(4, '-', 2_000..6_000)]).expect("in order");
        assert_eq!(settled(&mut builder).await.size.ids, 4_001, "without a later message");
    }

    #[tokio::test]
    async fn a_load_cancels_a_rebuild_and_one_that_breaks_off_lets_it_begin_again() {
        let mut builder = empty();
        take(&mut builder, [documents(2, '+', 0..2_000), documents(3, '-', 1..2_000)]).expect("in order");
        let job = content(&mut builder).begin_rebuild();
        take(&mut builder, [schema(4, SCHEMA, &RELATIONS, true)]).expect("in order");
        assert!(job.rebuilt.is_closed());
        assert_eq!(builder.state().expect("news").size.ids, 2_001);
        assert!(content(&mut builder).rebuilds.running.is_none(), "none begins during the load");
        take(&mut builder, [following(true)]).expect("in order");
        assert_eq!(settled(&mut builder).await.size.ids, 2);
    }

    #[test]
    fn a_rebuild_that_falls_too_far_behind_is_given_up() {
        let mut builder = empty();
        let job = content(&mut builder).begin_rebuild();
        let kind = quorate_core::model::UpdateKind::Touch;
        let update = TupleUpdate { kind, tuple: tuple("document:a#viewer@user:tom") };
        let rebuilds = &mut content(&mut builder).rebuilds;
        rebuilds.record(Revision::new(2), vec![update.clone(); MAX_QUEUED_UPDATES + MIN_UPDATES]);
        assert!(!job.rebuilt.is_closed());
        rebuilds.record(Revision::new(3), vec![update]);
        assert!(job.rebuilt.is_closed());
    }
}

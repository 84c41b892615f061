//! Keeps the revision of the last changelog record (the *head*) of each store. So a write wakes only the watches of its own
//! store, and a reader learns without the database that its store has not changed.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_core::model::{Revision, StoreId};
use tokio::sync::watch;

use crate::store::{CommittedChange, StoreChange};

pub struct ChangelogHeads(Mutex<Heads>);

#[derive(Default)]
struct Heads {
    by_store: BTreeMap<StoreId, Revision>,
    /// An upper bound on the heads of all other stores.
    of_others: Revision,
    /// All commits up to this revision are recorded.
    through: Revision,
    /// Each channel is used once, for the last revision before its store changes.
    waiting: BTreeMap<StoreId, watch::Sender<Revision>>,
}

impl Heads {
    fn at(applied: Revision) -> Self {
        Self { of_others: applied, through: applied, ..Self::default() }
    }

    fn is_unchanged(&self, store: StoreId, after: Revision) -> bool {
        *self.by_store.get(&store).unwrap_or(&self.of_others) <= after
    }
}

impl ChangelogHeads {
    pub(super) fn new(applied: Revision) -> Self {
        Self(Mutex::new(Heads::at(applied)))
    }

    /// Whether `store` certainly has no record in `(after, through]`.
    pub fn is_unchanged(&self, store: StoreId, after: Revision, through: Revision) -> bool {
        let heads = self.0.lock();
        through <= heads.through && heads.is_unchanged(store, after)
    }

    /// Waits until `store` may have a record after `after`. Returns a revision up to which the store has none.
    pub async fn await_change(&self, store: StoreId, after: Revision) -> Revision {
        let mut next = {
            let mut heads = self.0.lock();
            if !heads.is_unchanged(store, after) {
                return after;
            }
            heads.waiting.entry(store).or_default().subscribe()
        };
        // No sender is dropped before it has sent.
        let _ = next.changed().await;
        after.max(*next.borrow())
    }

    pub(super) fn committed(&self, changes: &[CommittedChange], applied: Revision) {
        let mut heads = self.0.lock();
        for CommittedChange { store, at, .. } in changes.iter().filter(|it| it.change == StoreChange::Logged) {
            heads.by_store.insert(*store, *at);
            if let Some(waiting) = heads.waiting.remove(store) {
                waiting.send_replace(heads.through);
            }
        }
        for deletion in changes.iter().filter(|it| it.change == StoreChange::DeleteStore) {
            heads.by_store.remove(&deletion.store);
            heads.of_others = applied;
        }
        heads.through = applied;
    }

    pub(super) fn replaced(&self, applied: Revision) {
        let before = std::mem::replace(&mut *self.0.lock(), Heads::at(applied));
        for waiting in before.waiting.into_values() {
            waiting.send_replace(before.through);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    const QUIET: StoreId = StoreId::new(2);
    const BUSY: StoreId = StoreId::new(3);

    fn commit(heads: &ChangelogHeads, store: StoreId, index: u64, changes: &[StoreChange]) {
        let at = Revision::new(index);
        let changes: Vec<_> = changes.iter().cloned().map(|change| CommittedChange { store, at, change }).collect();
        heads.committed(&changes, at);
    }

    #[test]
    fn a_watch_sleeps_through_the_writes_of_other_stores_and_misses_none_of_its_own() {
        let at = Revision::new;
        let context = &mut Context::from_waker(Waker::noop());
        let changes: [fn(&ChangelogHeads); 3] = [
            |heads| (21..=22).for_each(|index| commit(heads, QUIET, index, &[StoreChange::Logged])),
            |heads| commit(heads, QUIET, 22, &[StoreChange::DeleteStore, StoreChange::Logged]),
            |heads| heads.replaced(Revision::new(22)),
        ];
        for change in changes {
            let heads = ChangelogHeads::new(at(10));
            assert!(!heads.is_unchanged(QUIET, at(9), at(10)), "nothing is known of the time before the start");
            let mut waiting = pin!(heads.await_change(QUIET, at(10)));
            for index in 11..=20 {
                commit(&heads, BUSY, index, &[StoreChange::Logged]);
                assert_eq!(waiting.as_mut().poll(context), Poll::Pending);
            }
            assert!(heads.is_unchanged(QUIET, at(10), at(20)) && !heads.is_unchanged(QUIET, at(10), at(21)));
            change(&heads);
            assert_eq!(waiting.poll(context), Poll::Ready(at(20)));
            assert!(!heads.is_unchanged(QUIET, at(20), at(22)));
            assert_eq!(pin!(heads.await_change(QUIET, at(20))).poll(context), Poll::Ready(at(20)));
        }
    }
}

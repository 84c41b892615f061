//! Sorts the suspensions in force, which the history keeps in hash maps. A list of several pages is sorted once, and used until
//! the suspensions change.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_core::model::{ObjectRef, StoreId, Suspension, SuspensionHistory, SuspensionScope, limits};

/// Sorted by subject, and then by the entry that set the terms.
pub(super) type SortedList = Arc<[Arc<Suspension>]>;

/// The scopes whose suspensions hold in `store`, or in any store.
fn scopes(history: &SuspensionHistory, store: Option<StoreId>) -> Vec<SuspensionScope> {
    store.map_or_else(|| history.scopes().collect(), |store| SuspensionScope::covering(store).into())
}

/// The suspensions of `subjects` in force in `store`, or in any store.
pub(super) fn of_subjects(
    history: &SuspensionHistory,
    store: Option<StoreId>,
    subjects: &BTreeSet<ObjectRef>,
) -> Vec<Arc<Suspension>> {
    let mut found = Vec::new();
    for scope in scopes(history, store) {
        // Thousands of stores may have one suspension each. So the shorter list is visited.
        if history.of_scope(scope).nth(subjects.len()).is_some() {
            found.extend(subjects.iter().flat_map(|subject| history.in_force(scope, subject)));
        } else {
            found.extend(
                history.of_scope(scope).filter(|it| it.to.is_none() && subjects.contains(&it.subject)).cloned(),
            );
        }
    }
    found
}

pub(super) fn sorted<'a>(suspensions: impl Iterator<Item = &'a Arc<Suspension>>) -> SortedList {
    let mut found: Vec<Arc<Suspension>> = suspensions.cloned().collect();
    found.sort_unstable_by(|a, b| (&a.subject, a.from).cmp(&(&b.subject, b.from)));
    found.into()
}

struct KeptList {
    /// Each change makes a new history, so its address tells whether the list still holds.
    history: Weak<SuspensionHistory>,
    store: Option<StoreId>,
    sorted: SortedList,
}

/// The last list that had several pages.
#[derive(Default)]
pub(super) struct PagedList(Mutex<Option<KeptList>>);

impl PagedList {
    /// All suspensions in force in `store`, or in any store.
    pub(super) fn get_or_sort(&self, history: &Arc<SuspensionHistory>, store: Option<StoreId>) -> SortedList {
        let address = Arc::downgrade(history);
        if let Some(kept) = self.0.lock().as_ref().filter(|kept| kept.history.ptr_eq(&address) && kept.store == store) {
            return Arc::clone(&kept.sorted);
        }
        let all = scopes(history, store).into_iter().flat_map(|scope| history.of_scope(scope));
        let sorted = sorted(all.filter(|it| it.to.is_none()));
        if sorted.len() > limits::SUSPENDED_PER_CALL {
            *self.0.lock() = Some(KeptList { history: address, store, sorted: Arc::clone(&sorted) });
        }
        sorted
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Revision, SuspensionStart, SuspensionTerms, TimestampMs};

    use super::*;

    fn suspension(number: usize) -> Suspension {
        let from = Revision::new(1);
        Suspension {
            subject: ObjectRef::new("user", &format!("u{number}")).expect("valid"),
            scope: SuspensionScope::Store(StoreId::DEFAULT),
            terms: Arc::new(SuspensionTerms { origin: None, key: String::new(), reason: String::new(), until: None }),
            start: SuspensionStart { index: from, time: TimestampMs(1) },
            from,
            to: None,
        }
    }

    #[test]
    fn the_suspensions_of_subjects_are_found_among_few_and_among_many() {
        let mut history = SuspensionHistory::default();
        (1..50).for_each(|number| history.insert(suspension(number)));
        let other_store = StoreId::new(2);
        for scope in [SuspensionScope::Store(StoreId::DEFAULT), SuspensionScope::Store(other_store)] {
            history.insert(Suspension { scope, to: Some(Revision::new(2)), ..suspension(0) });
        }
        history.insert(Suspension { scope: SuspensionScope::Store(other_store), ..suspension(7) });
        let subjects = [0, 7, 99].map(|number| suspension(number).subject).into();
        let found = [Some(StoreId::DEFAULT), Some(other_store), None].map(|it| of_subjects(&history, it, &subjects));
        assert_eq!(found.each_ref().map(Vec::len), [1, 1, 2]);
        assert!(found.iter().flatten().all(|it| it.subject == suspension(7).subject));
    }

    #[test]
    fn a_long_list_is_sorted_once_until_the_suspensions_change() {
        const COUNT: usize = limits::SUSPENDED_PER_CALL + 2;
        let mut history = Arc::new(SuspensionHistory::default());
        (0..COUNT).for_each(|number| Arc::make_mut(&mut history).insert(suspension(number)));
        let (list, store) = (PagedList::default(), Some(StoreId::DEFAULT));
        let first = list.get_or_sort(&history, store);
        assert!(first.len() == COUNT && first.is_sorted_by_key(|it| it.subject.clone()));
        assert!(list.get_or_sort(&history, Some(StoreId::new(2))).is_empty(), "another store has its own list");
        assert!(Arc::ptr_eq(&first, &list.get_or_sort(&history, store)));
        // As apply changes it.
        Arc::make_mut(&mut history).remove(&suspension(0));
        assert_eq!(list.get_or_sort(&history, store)[..], first[1..]);
    }
}

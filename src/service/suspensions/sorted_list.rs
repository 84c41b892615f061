//! Sorts the suspensions in force, which the history keeps in hash maps. A list of several pages is sorted once, and used until
//! the suspensions change.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_core::model::{StoreId, Suspension, SuspensionHistory, SuspensionScope, limits};

/// Sorted by subject, and then by the entry that set the terms.
pub(super) type SortedList = Arc<[Arc<Suspension>]>;

/// The `wanted` suspensions in force in `store`, or in any store.
pub(super) fn sort(
    history: &SuspensionHistory,
    store: Option<StoreId>,
    wanted: impl Fn(&Suspension) -> bool,
) -> SortedList {
    let scopes: Vec<SuspensionScope> =
        store.map_or_else(|| history.scopes().collect(), |store| SuspensionScope::covering(store).into());
    let all = scopes.into_iter().flat_map(|scope| history.of_scope(scope));
    sorted(all.filter(|it| it.to.is_none() && wanted(it)))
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
        let sorted = sort(history, store, |_| true);
        if sorted.len() > limits::SUSPENDED_PER_CALL {
            *self.0.lock() = Some(KeptList { history: address, store, sorted: Arc::clone(&sorted) });
        }
        sorted
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{ObjectRef, Revision, SuspensionStart, SuspensionTerms, TimestampMs};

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

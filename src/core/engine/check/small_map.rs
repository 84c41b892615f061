//! A map for the intermediate results of one check. Most checks have only a few entries: these are stored inline,
//! without an allocation, and are found by linear search. Larger maps use a hash table from a pool.

use std::hash::Hash;

use foldhash::HashMap;
use smallvec::SmallVec;

/// The most entries that stand in a list.
pub(super) const INLINE_ENTRIES: usize = 8;

#[derive(Debug)]
pub(super) struct SmallMap<K, V> {
    few: SmallVec<(K, V), INLINE_ENTRIES>,
    /// If there is one, it has all entries.
    many: Option<Box<HashMap<K, V>>>,
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self { few: SmallVec::new(), many: None }
    }
}

impl<K: Copy + Eq + Hash, V> SmallMap<K, V> {
    pub(super) fn len(&self) -> usize {
        self.many.as_ref().map_or(self.few.len(), |many| many.len())
    }

    /// Removes all entries. Keeps the allocated memory, unless the table is large.
    pub(super) fn clear(&mut self) {
        self.few.clear();
        empty(&mut self.many);
    }

    fn position(&self, key: &K) -> Option<usize> {
        self.few.iter().position(|(known, _)| known == key)
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        match &self.many {
            Some(many) => many.get(key),
            None => self.position(key).map(|at| &self.few[at].1),
        }
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match &mut self.many {
            Some(many) => many.get_mut(key),
            None => self.few.iter_mut().find(|(known, _)| known == key).map(|(_, value)| value),
        }
    }

    /// The value of `key`. Makes it first if there is none.
    pub(super) fn get_or_insert_with(&mut self, key: K, make: impl FnOnce() -> V) -> &mut V {
        let at = match self.position(&key) {
            Some(at) => at,
            None => {
                if let Some(many) = Self::large(&mut self.few, &mut self.many) {
                    return many.entry(key).or_insert_with(make);
                }
                self.few.push((key, make()));
                self.few.len() - 1
            }
        };
        &mut self.few[at].1
    }

    /// Adds an entry, or replaces that of the same key.
    pub(super) fn insert(&mut self, key: K, value: V) {
        if let Some(at) = self.position(&key) {
            self.few[at].1 = value;
        } else if let Some(many) = Self::large(&mut self.few, &mut self.many) {
            many.insert(key, value);
        } else {
            self.few.push((key, value));
        }
    }

    pub(super) fn remove(&mut self, key: &K) {
        if let Some(many) = &mut self.many {
            many.remove(key);
        } else if let Some(at) = self.position(key) {
            self.few.swap_remove(at);
        }
    }

    /// The hash table, if one more entry does not fit into the list.
    fn large<'t>(
        few: &mut SmallVec<(K, V), INLINE_ENTRIES>,
        many: &'t mut Option<Box<HashMap<K, V>>>,
    ) -> Option<&'t mut HashMap<K, V>> {
        if many.is_none() && few.len() == INLINE_ENTRIES {
            *many = Some(Box::new(few.drain(..).collect()));
        }
        many.as_deref_mut()
    }
}

// A pool of hash tables, so that evaluations do not allocate.

/// A larger table costs more to empty than a new one costs to fill.
const MAX_POOLED_ENTRIES: usize = 1024;

/// Empties a table. Keeps the allocated memory, unless the table is large.
pub(super) fn empty<K, V>(table: &mut Option<Box<HashMap<K, V>>>) {
    if let Some(entries) = table {
        if entries.capacity() > MAX_POOLED_ENTRIES {
            *table = None;
        } else {
            entries.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_map_keeps_its_entries_at_every_size() {
        for entries in [0, 1, INLINE_ENTRIES, INLINE_ENTRIES + 1, 40] {
            let mut table = SmallMap::default();
            for again in 0..2 {
                for key in 0..entries {
                    table.insert(key, (key, again));
                }
            }
            assert_eq!(table.len(), entries);
            for key in 0..entries {
                assert_eq!(table.get(&key), Some(&(key, 1)), "{key} of {entries}");
                *table.get_mut(&key).expect("it is there") = (key, 2);
                assert_eq!(*table.get_or_insert_with(key, || (0, 0)), (key, 2), "{key} of {entries}");
            }
            assert_eq!(table.get(&entries), None);
            assert_eq!(*table.get_or_insert_with(entries, || (0, 3)), (0, 3));
            for key in 0..=entries {
                table.remove(&key);
                assert_eq!((table.get(&key), table.len()), (None, entries - key));
            }
            // It is as good as new.
            table.insert(7, (0, 0));
            assert_eq!((table.len(), table.get(&7)), (1, Some(&(0, 0))));
            table.clear();
            assert_eq!((table.len(), table.get(&7)), (0, None));
        }
    }

    #[test]
    fn only_a_small_table_keeps_its_memory() {
        for (entries, keeps) in [(0, false), (9, true), (2 * MAX_POOLED_ENTRIES, false)] {
            let mut table = Some(Box::new((0..entries).map(|entry| (entry, ())).collect::<HashMap<usize, ()>>()));
            empty(&mut table);
            assert!(table.as_ref().is_none_or(|table| table.is_empty()), "{entries}");
            assert_eq!(table.is_some_and(|table| table.capacity() > 0), keeps, "{entries}");
        }
    }
}

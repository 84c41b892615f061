//! Keeps in memory the tuples that a write batch has read and written, so that the batch sees its own writes.
//!
//! The overlay has two lists. A *slot* has the newest version of one tuple. A *pending version* is a write that has yet to enter
//! the batch. Keys are encoded once, into buffers that the next batch uses again.
//!
//! The state machine looks tuples up in the order in which it has prefetched them. So a look-up first tries the slot after the
//! previous one, and only then the hash table.

use std::hash::BuildHasher as _;

use foldhash::HashMap;
use quorate_core::model::{Revision, StoreId, TupleKey};
use rocksdb::WriteBatch;

use super::super::{ScanOrder, StorageTier, StoreError};
use super::byte_list::{ByteList, kept_capacity, recycle};
use super::instance::DatabaseInstance;
use super::keys;
use super::mvcc::{LATEST, LiveVersion};
use super::options::Family;
use super::shared_iterator::SharedIterator;

#[derive(Default)]
pub(super) struct TupleOverlay {
    slots: Vec<Slot>,
    /// For each slot, the key by resource that seeks the tuple's newest version.
    slot_keys: ByteList,
    /// Slots by the hash of their keys. A collision takes the next free hash (linear probing). Never iterated.
    slots_by_hash: HashMap<u64, usize>,
    previous_slot: usize,
    /// The pending versions: their keys in both orders, and their values.
    by_resource: ByteList,
    by_subject: ByteList,
    values: ByteList,
    /// The sort rank and the index of each pending version of a prefetched tuple.
    ranked_versions: Vec<(usize, usize)>,
}

struct Slot {
    /// `None` if the tuple does not exist.
    live: Option<LiveVersion>,
    /// The place of a prefetched tuple in the order of keys. It saves sorting the keys again for the write.
    sort_rank: Option<usize>,
}

enum Search {
    Found { slot: usize },
    Absent { free_hash: u64 },
}

impl TupleOverlay {
    /// Encodes a tuple's key at the end of `slot_keys`, and searches for it. The caller pops the key, or adds its slot.
    fn push_key_and_search(&mut self, store: StoreId, key: &TupleKey) -> Search {
        self.slot_keys.push(|bytes| keys::append_tuple_key(bytes, store, ScanOrder::ByResource, key, LATEST));
        let encoded = self.slot_keys.get(self.slots.len());
        let mut hash = self.slots_by_hash.hasher().hash_one(encoded);
        while let Some(&slot) = self.slots_by_hash.get(&hash) {
            if self.slot_keys.get(slot) == encoded {
                return Search::Found { slot };
            }
            hash = hash.wrapping_add(1);
        }
        Search::Absent { free_hash: hash }
    }

    /// The slot of a tuple, if it has one.
    pub(super) fn find(&mut self, store: StoreId, key: &TupleKey) -> Option<usize> {
        if self.slots.is_empty() {
            return None;
        }
        let search = self.push_key_and_search(store, key);
        self.slot_keys.pop();
        match search {
            Search::Found { slot } => Some(slot),
            Search::Absent { .. } => None,
        }
    }

    /// The slot of a tuple, and whether the slot is new. In a new slot, the tuple does not exist.
    pub(super) fn find_or_add(&mut self, store: StoreId, key: &TupleKey) -> (usize, bool) {
        match self.push_key_and_search(store, key) {
            Search::Found { slot } => {
                self.slot_keys.pop();
                (slot, false)
            }
            Search::Absent { free_hash } => {
                let slot = self.slots.len();
                self.slots_by_hash.insert(free_hash, slot);
                self.slots.push(Slot { live: None, sort_rank: None });
                (slot, true)
            }
        }
    }

    /// Like [`Self::find_or_add`], for a tuple that is probably `offset` slots after that of the previous call.
    pub(super) fn find_or_add_near(&mut self, offset: usize, store: StoreId, key: &TupleKey) -> (usize, bool) {
        let guess = self.previous_slot + offset;
        let is_hit = guess < self.slots.len() && keys::is_key_by_resource(self.slot_keys.get(guess), store, key);
        let (slot, is_new) = if is_hit { (guess, false) } else { self.find_or_add(store, key) };
        self.previous_slot = slot;
        (slot, is_new)
    }

    /// The total length of the keys of all slots.
    pub(super) fn key_bytes(&self) -> usize {
        self.slot_keys.total_bytes()
    }

    /// The newest version of the tuple in `slot`.
    pub(super) fn live(&mut self, slot: usize) -> &mut Option<LiveVersion> {
        &mut self.slots[slot].live
    }

    /// Reads those of `tuples` that have no slot yet from the database, in the order of their keys.
    pub(super) fn prefetch(
        &mut self,
        database: &DatabaseInstance,
        tuples: &mut dyn Iterator<Item = (StoreId, &TupleKey)>,
    ) -> Result<(), StoreError> {
        let first_new = self.slots.len();
        for (store, key) in tuples {
            self.find_or_add(store, key);
        }
        let sorted_slots = self.slot_keys.sorted(first_new..self.slot_keys.len());
        if sorted_slots.is_empty() {
            return Ok(());
        }
        for (rank, slot) in (first_new..).zip(&sorted_slots) {
            self.slots[*slot].sort_rank = Some(rank);
        }
        let mut iterator = SharedIterator::new(database.db(), ScanOrder::ByResource, StorageTier::Disk);
        let slots = &mut self.slots;
        iterator.newest_of_all(&self.slot_keys, &sorted_slots, &mut |slot, live| slots[slot].live = live)
    }

    /// Makes room for a pending version of each of `tuples`, with `value`.
    pub(super) fn reserve_versions(&mut self, tuples: &[TupleKey], value: &[u8]) {
        let key_bytes = tuples.iter().map(keys::tuple_key_bytes).sum();
        self.by_resource.reserve(tuples.len(), key_bytes);
        self.by_subject.reserve(tuples.len(), key_bytes);
        self.values.reserve(tuples.len(), tuples.len() * value.len());
    }

    /// Adds a pending version of a tuple. If the tuple has a `slot`, its encoded key is used again.
    pub(super) fn add_version(
        &mut self,
        slot: Option<usize>,
        store: StoreId,
        at: Revision,
        key: &TupleKey,
        value: &[u8],
    ) {
        if let Some(rank) = slot.and_then(|slot| self.slots[slot].sort_rank) {
            self.ranked_versions.push((rank, self.values.len()));
        }
        let slot_key = slot.map(|slot| self.slot_keys.get(slot));
        self.by_resource.push(|bytes| match slot_key {
            Some(slot_key) => keys::append_other_version(bytes, slot_key, at),
            None => keys::append_tuple_key(bytes, store, ScanOrder::ByResource, key, at),
        });
        self.by_subject.push(|bytes| keys::append_tuple_key(bytes, store, ScanOrder::BySubject, key, at));
        self.values.push(|bytes| bytes.extend_from_slice(value));
    }

    /// Writes the pending versions in the order of their keys, so that RocksDB inserts each near the previous one. Two writes to
    /// one key keep their order, so the later one wins.
    pub(super) fn write(&mut self, database: &DatabaseInstance, batch: &mut WriteBatch) {
        let versions = 0..self.values.len();
        let resource_order = if self.ranked_versions.len() == versions.len() {
            self.ranked_versions.sort_unstable();
            self.ranked_versions.iter().map(|(_, version)| *version).collect()
        } else {
            self.by_resource.sorted(versions.clone())
        };
        for (family, keys, order) in [
            (Family::TuplesByResource, &self.by_resource, resource_order),
            (Family::TuplesBySubject, &self.by_subject, self.by_subject.sorted(versions)),
        ] {
            let family = database.handle(family);
            for version in order {
                batch.put_cf(family, keys.get(version), self.values.get(version));
            }
        }
    }

    /// The key by resource and the value of each pending version, in the order in which they were added.
    pub(super) fn versions(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        (0..self.values.len()).map(|version| (self.by_resource.get(version), self.values.get(version)))
    }

    /// Empties the overlay for the next batch.
    pub(super) fn recycled(mut self) -> Self {
        let Self { slots, slot_keys, slots_by_hash, previous_slot, by_resource, by_subject, values, ranked_versions } =
            &mut self;
        slots_by_hash.clear();
        slots_by_hash.shrink_to(kept_capacity(slots.len()));
        *previous_slot = 0;
        recycle(slots);
        recycle(ranked_versions);
        [slot_keys, by_resource, by_subject, values].into_iter().for_each(ByteList::recycle);
        self
    }
}

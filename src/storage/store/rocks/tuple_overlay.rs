//! Holds in memory the tuples that a write batch has read and written, so that the batch sees its own writes. The key
//! of a tuple is encoded and sorted once in each order (by resource and by subject), into buffers that
//! the next batch uses again.
//!
//! The state machine looks tuples up in the order in which it has fetched them. So the overlay first tries the position
//! after the previous look-up, and only then its hash table.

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
    /// The key by resource that seeks the newest version of each known tuple.
    keys: ByteList,
    known: Vec<KnownTuple>,
    /// Positions by the hash of their keys; where a hash is taken, by the next free number. Never iterated.
    positions: HashMap<u64, usize>,
    /// The position of the previous look-up.
    previous: usize,
    /// The new versions: their keys in both orders, and their values.
    by_resource: ByteList,
    by_subject: ByteList,
    values: ByteList,
    /// The rank and the position of each new version of a fetched tuple.
    ranked: Vec<(usize, usize)>,
}

struct KnownTuple {
    live: Option<LiveVersion>,
    /// Its place in the order of keys, if it was fetched.
    rank: Option<usize>,
}

impl TupleOverlay {
    /// Appends a tuple's key to `keys`, and returns the tuple's position, or else the free number for it in `positions`.
    fn search(&mut self, store: StoreId, key: &TupleKey) -> Result<usize, u64> {
        self.keys.push(|bytes| keys::append_tuple_key(bytes, store, ScanOrder::ByResource, key, LATEST));
        let wanted = self.keys.get(self.known.len());
        let mut hash = self.positions.hasher().hash_one(wanted);
        while let Some(&position) = self.positions.get(&hash) {
            if self.keys.get(position) == wanted {
                return Ok(position);
            }
            hash = hash.wrapping_add(1);
        }
        Err(hash)
    }

    /// The position of a tuple, if it is known.
    pub(super) fn find(&mut self, store: StoreId, key: &TupleKey) -> Option<usize> {
        if self.known.is_empty() {
            return None;
        }
        let found = self.search(store, key);
        self.keys.pop();
        found.ok()
    }

    /// The position of a tuple, and whether the tuple was unknown. Then it counts as absent until it is set.
    pub(super) fn find_or_add(&mut self, store: StoreId, key: &TupleKey) -> (usize, bool) {
        match self.search(store, key) {
            Ok(position) => {
                self.keys.pop();
                (position, false)
            }
            Err(hash) => {
                let position = self.known.len();
                self.positions.insert(hash, position);
                self.known.push(KnownTuple { live: None, rank: None });
                (position, true)
            }
        }
    }

    /// Like [`Self::find_or_add`], for a tuple that is probably `step` positions after that of the previous look-up.
    pub(super) fn find_or_add_near(&mut self, step: usize, store: StoreId, key: &TupleKey) -> (usize, bool) {
        let guess = self.previous + step;
        let is_right = guess < self.known.len() && keys::is_key_by_resource(self.keys.get(guess), store, key);
        let found = if is_right { (guess, false) } else { self.find_or_add(store, key) };
        self.previous = found.0;
        found
    }

    /// The length of the keys of all known tuples.
    pub(super) fn key_bytes(&self) -> usize {
        self.keys.total_bytes()
    }

    /// The newest version of the tuple at `position`.
    pub(super) fn live(&mut self, position: usize) -> &mut Option<LiveVersion> {
        &mut self.known[position].live
    }

    /// Reads those of `wanted` that are unknown.
    pub(super) fn fetch(
        &mut self,
        generation: &DatabaseInstance,
        wanted: &mut dyn Iterator<Item = (StoreId, &TupleKey)>,
    ) -> Result<(), StoreError> {
        let first = self.known.len();
        for (store, key) in wanted {
            self.find_or_add(store, key);
        }
        let sorted = self.keys.sorted(first..self.keys.len());
        if sorted.is_empty() {
            return Ok(());
        }
        for (rank, position) in (first..).zip(&sorted) {
            self.known[*position].rank = Some(rank);
        }
        let mut seeker = SharedIterator::new(generation.db(), ScanOrder::ByResource, StorageTier::Disk);
        let known = &mut self.known;
        seeker.newest_of_all(&self.keys, &sorted, &mut |position, live| known[position].live = live)
    }

    /// Adds a version of a tuple, whose position is given if the tuple is known.
    pub(super) fn add_version(
        &mut self,
        position: Option<usize>,
        store: StoreId,
        at: Revision,
        key: &TupleKey,
        value: &[u8],
    ) {
        self.ranked
            .extend(position.and_then(|position| self.known[position].rank).map(|rank| (rank, self.values.len())));
        let known = position.map(|position| self.keys.get(position));
        self.by_resource.push(|bytes| match known {
            Some(newest) => keys::append_other_version(bytes, newest, at),
            None => keys::append_tuple_key(bytes, store, ScanOrder::ByResource, key, at),
        });
        self.by_subject.push(|bytes| keys::append_tuple_key(bytes, store, ScanOrder::BySubject, key, at));
        self.values.push(|bytes| bytes.extend_from_slice(value));
    }

    /// Writes the new versions in the order of their keys: the engine then finds the place of each near that of the previous
    /// one. Of two writes to one key, the later one stays later, and counts.
    pub(super) fn write(&mut self, generation: &DatabaseInstance, batch: &mut WriteBatch) {
        let all = 0..self.values.len();
        let by_resource = if self.ranked.len() == all.len() {
            self.ranked.sort_unstable();
            self.ranked.iter().map(|(_, position)| *position).collect()
        } else {
            self.by_resource.sorted(all.clone())
        };
        for (family, keys, sorted) in [
            (Family::TuplesByResource, &self.by_resource, by_resource),
            (Family::TuplesBySubject, &self.by_subject, self.by_subject.sorted(all)),
        ] {
            let family = generation.handle(family);
            for position in sorted {
                batch.put_cf(family, keys.get(position), self.values.get(position));
            }
        }
    }

    /// The key by resource and the value of each new version, in the order in which they were added.
    pub(super) fn versions(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        (0..self.values.len()).map(|position| (self.by_resource.get(position), self.values.get(position)))
    }

    /// Empties the overlay for the next batch.
    pub(super) fn recycled(mut self) -> Self {
        let Self { keys, known, positions, previous, by_resource, by_subject, values, ranked } = &mut self;
        positions.clear();
        positions.shrink_to(kept_capacity(known.len()));
        *previous = 0;
        recycle(known);
        recycle(ranked);
        [keys, by_resource, by_subject, values].into_iter().for_each(ByteList::recycle);
        self
    }
}

//! Reads many tuples with one RocksDB iterator, because opening an iterator costs about as much as reading with it.
//!
//! The iterator is bounded only by a *group* of keys (those with the same bloom filter prefix), so many deletions
//! behind the requested tuples could delay it. It stops after a few deletions, and a second iterator with tight bounds
//! does the rest of the read. A reader of memory only has no second iterator: see [`may_retry`].

use quorate_core::model::{Revision, StoreId, TupleKey};

use super::super::{ScanOrder, StorageTier, StoreError};
use super::byte_list::ByteList;
use super::database::{Database, read_error};
use super::keys::{self, Prefix};
use super::mvcc::{self, LiveVersion, RawIterator, ScanEnd, SeekRange, Visit};

/// The maximum number of consecutive deletions that the iterator skips.
const MAX_SKIPPED_DELETIONS: u64 = 32;

/// From this number of tuples in one lookup on, it is worth trying whether they are adjacent in key order.
const MIN_BATCH: usize = 32;
/// The number of seeks after which it is decided whether the tuples are adjacent.
const TRIAL_SEEKS: usize = 4;
/// The tuples that one seek across groups must serve. Such a seek uses no bloom filter, so it costs several times as
/// much as a seek that does.
const MIN_TUPLES_PER_SEEK: usize = 8;

/// Looks tuples up, one after the other, and walks over groups of them.
pub(super) struct SharedIterator<'a> {
    db: &'a Database,
    order: ScanOrder,
    reach: StorageTier,
    iterator: RawIterator<'a>,
}

impl<'a> SharedIterator<'a> {
    pub(super) fn new(db: &'a Database, order: ScanOrder, reach: StorageTier) -> Self {
        Self {
            db,
            order,
            reach,
            iterator: mvcc::iterate_tuples(db, order, SeekRange::OneGroup, MAX_SKIPPED_DELETIONS, reach),
        }
    }

    /// The order of the keys that it reads.
    pub(super) fn order(&self) -> ScanOrder {
        self.order
    }

    /// The newest version of `key` at or below `revision`.
    pub(super) fn newest(
        &mut self,
        store: StoreId,
        key: &TupleKey,
        revision: Revision,
    ) -> Result<Option<LiveVersion>, StoreError> {
        let newest = keys::tuple_key(store, self.order, key, revision);
        self.iterator.seek(&newest);
        self.found(&self.iterator, &newest)
    }

    /// Calls `visit` with the position of each of `disk_keys` that `sorted` lists in key order, and the version that the key
    /// seeks. If a seek finds nothing between two tuples of a group, it serves both: many new tuples of one resource cost
    /// little more than one.
    pub(super) fn newest_of_all(
        &mut self,
        disk_keys: &ByteList,
        sorted: &[usize],
        visit: &mut dyn FnMut(usize, Option<LiveVersion>),
    ) -> Result<(), StoreError> {
        let done = if sorted.len() < MIN_BATCH { 0 } else { self.lookup_adjacent(disk_keys, sorted, visit)? };
        let mut sought: Option<&[u8]> = None;
        for &position in &sorted[done..] {
            let disk_key = disk_keys.get(position);
            let same_group = sought.is_some_and(|sought| keys::group(sought) == keys::group(disk_key));
            if !same_group || !is_behind(&self.iterator, disk_key) {
                self.iterator.seek(disk_key);
                sought = Some(disk_key);
            }
            visit(position, self.found(&self.iterator, disk_key)?);
        }
        Ok(())
    }

    /// Looks up tuples as long as most of them lie side by side between two stored tuples, as those of an import do:
    /// one seek serves all tuples in such a gap, whatever their groups. Returns how many tuples were looked up.
    fn lookup_adjacent(
        &self,
        disk_keys: &ByteList,
        sorted: &[usize],
        visit: &mut dyn FnMut(usize, Option<LiveVersion>),
    ) -> Result<usize, StoreError> {
        let mut iterator = mvcc::iterate_tuples(self.db, self.order, SeekRange::Any, MAX_SKIPPED_DELETIONS, self.reach);
        let mut searches = 0;
        for (done, &position) in sorted.iter().enumerate() {
            let disk_key = disk_keys.get(position);
            if searches == 0 || !is_behind(&iterator, disk_key) {
                if searches >= TRIAL_SEEKS && done < searches * MIN_TUPLES_PER_SEEK {
                    return Ok(done);
                }
                iterator.seek(disk_key);
                searches += 1;
            }
            visit(position, self.found(&iterator, disk_key)?);
        }
        Ok(sorted.len())
    }

    /// Visits the tuples of one group from `from` on, as [`mvcc::pass`] does.
    pub(super) fn pass(
        &mut self,
        from: &[u8],
        revision: Revision,
        within: &Prefix,
        rows: usize,
        visit: &mut Visit<'_>,
    ) -> Result<ScanEnd, StoreError> {
        self.iterator.seek(from);
        mvcc::pass(&mut self.iterator, self.order, revision, within, rows, visit)
    }

    /// Reads the tuple's version from `iterator`, which is at the first key from `newest` on.
    fn found(&self, iterator: &RawIterator<'_>, newest: &[u8]) -> Result<Option<LiveVersion>, StoreError> {
        let (tuple, _) = keys::split_version(self.order, newest)?;
        match iterator.item() {
            Some((found, value)) => match keys::split_version(self.order, found)? {
                (of, at) if of == tuple => mvcc::live(self.order, at, value),
                (..) => Ok(None),
            },
            None => match iterator.status() {
                Ok(()) => Ok(None),
                Err(_) if may_retry(self.reach) => {
                    let (key, revision) = keys::decode_tuple_key(self.order, newest)?;
                    mvcc::newest(self.db, keys::store_of(newest)?, &key, revision, self.reach)
                }
                Err(error) => Err(read_error(error)),
            },
        }
    }
}

/// Whether a bounded iterator continues where the shared one has stopped. It gets past deletions, or reports the same error.
///
/// RocksDB reports `Incomplete` for too many deletions, and for a block that is not cached. A reader that may use the disk gets
/// only the first kind. A reader of memory only nearly always gets the second, at which another iterator would stop too; and it
/// runs on a network thread, which must not skip any number of deletions either.
pub(super) fn may_retry(reach: StorageTier) -> bool {
    reach == StorageTier::Disk
}

/// Whether `iterator`, after a search for an earlier key, is at the first key from `disk_key` on, or has no more keys.
fn is_behind(iterator: &RawIterator<'_>, disk_key: &[u8]) -> bool {
    match iterator.key() {
        Some(found) => found >= disk_key,
        None => iterator.status().is_ok(),
    }
}

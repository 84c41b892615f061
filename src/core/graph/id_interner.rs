//! Maps object ids to numbers and back, for the in-memory graph. Numbers are assigned in order of arrival. One writer
//! extends both tables while any number of readers use them: a slot is written once, after everything that it refers
//! to.
//!
//! Neither table grows in one step: with ten million ids, that would block the writer. Texts are stored in pieces. The
//! hash table moves a few slots to a larger one with every new id, and both are searched until all have moved.

use std::hash::BuildHasher;
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use foldhash::fast::RandomState;

use super::entry::{GraphFull, Id};
use crate::model::ObjectId;

/// Even the smallest store has a whole piece.
const IDS_PER_CHUNK: usize = 128;
/// Pieces in the first row; each row has twice as many as the one before.
const FIRST_ROW: usize = 16;
/// As many rows as 2³² ids need.
const ROWS: usize = 22;

type IdChunk = Box<[OnceLock<ObjectId>]>;

/// The text of each number.
#[derive(Debug)]
pub(super) struct Texts {
    rows: [OnceLock<Box<[OnceLock<IdChunk>]>>; ROWS],
}

fn empty<T>(count: usize) -> Box<[OnceLock<T>]> {
    (0..count).map(|_| OnceLock::new()).collect()
}

impl Texts {
    fn new() -> Self {
        Self { rows: std::array::from_fn(|_| OnceLock::new()) }
    }

    /// The row, the piece in the row, and the position in the piece.
    fn slot(id: Id) -> (usize, usize, usize) {
        let piece = id.0 as usize / IDS_PER_CHUNK;
        let slot = id.0 as usize % IDS_PER_CHUNK;
        let row = (piece / FIRST_ROW + 1).ilog2() as usize;
        (row, piece - FIRST_ROW * ((1 << row) - 1), slot)
    }

    pub(super) fn get(&self, id: Id) -> &ObjectId {
        let (row, piece, slot) = Self::slot(id);
        let piece = self.rows[row].get().and_then(|row| row[piece].get());
        piece.and_then(|piece| piece[slot].get()).expect("a number is given out after its text was put down")
    }

    fn put(&self, id: Id, text: ObjectId) {
        let (row, piece, slot) = Self::slot(id);
        let row = self.rows[row].get_or_init(|| empty(FIRST_ROW << row));
        let known = row[piece].get_or_init(|| empty(IDS_PER_CHUNK))[slot].set(text);
        assert!(known.is_ok(), "a number is given out once");
    }
}

/// A hash table. A free slot is 0; a used one has the upper half of the hash, and the number plus one.
#[derive(Debug)]
struct Slots {
    bits: u32,
    segments: Box<[OnceLock<Box<[AtomicU64]>>]>,
}

const FIRST_BITS: u32 = 6;
const SEGMENT_BITS: u32 = 12;

impl Slots {
    fn new(bits: u32) -> Self {
        Self { bits, segments: empty(1 << bits.saturating_sub(SEGMENT_BITS)) }
    }

    fn len(&self) -> usize {
        1 << self.bits
    }

    fn load(&self, at: usize) -> u64 {
        let segment = self.segments[at >> SEGMENT_BITS].get();
        segment.map_or(0, |segment| segment[at % (1 << SEGMENT_BITS)].load(Ordering::Acquire))
    }

    /// The slot at which the search for a hash begins. Only its upper half is needed.
    fn home(&self, hash: u64) -> usize {
        (hash >> (u64::BITS - self.bits)) as usize
    }

    /// The slots in the order in which a hash is searched.
    fn probe(&self, hash: u64) -> impl Iterator<Item = usize> {
        let begin = self.home(hash);
        let last = self.len() - 1;
        (0..=last).map(move |step| (begin + step) & last)
    }

    fn find(&self, hash: u64, is_it: impl Fn(Id) -> bool) -> Option<Id> {
        for at in self.probe(hash) {
            let slot = self.load(at);
            if slot == 0 {
                return None;
            }
            let id = Id((slot as u32).wrapping_sub(1));
            if slot >> 32 == hash >> 32 && is_it(id) {
                return Some(id);
            }
        }
        None
    }

    fn insert(&self, slot: u64) {
        let free = self.probe(slot).find(|at| self.load(*at) == 0).expect("it grows before it is full");
        let size = self.len().min(1 << SEGMENT_BITS);
        let segment =
            self.segments[free >> SEGMENT_BITS].get_or_init(|| (0..size).map(|_| AtomicU64::new(0)).collect());
        segment[free % (1 << SEGMENT_BITS)].store(slot, Ordering::Release);
    }
}

/// The number of each text. A clone has all ids that were known when it was made, and may have more.
#[derive(Debug, Clone)]
pub(super) struct Ids {
    hasher: RandomState,
    texts: Arc<Texts>,
    slots: Arc<Slots>,
    /// The previous hash table, and how many of its slots have moved.
    moving: Option<(Arc<Slots>, usize)>,
    count: u32,
    text_bytes: usize,
}

/// Slots that move with each new id. All have moved in time: the next table is needed only after more than half as many
/// new ids as the old one has slots.
const SLOTS_MOVED_PER_INSERT: usize = 16;

impl Ids {
    pub(super) fn new() -> Self {
        let slots = Arc::new(Slots::new(FIRST_BITS));
        Self {
            hasher: RandomState::default(),
            texts: Arc::new(Texts::new()),
            slots,
            moving: None,
            count: 0,
            text_bytes: 0,
        }
    }

    pub(super) fn text(&self, id: Id) -> &ObjectId {
        self.texts.get(id)
    }

    pub(super) fn find(&self, text: &str) -> Option<Id> {
        self.find_hashed(self.hasher.hash_one(text), text)
    }

    fn find_hashed(&self, hash: u64, text: &str) -> Option<Id> {
        let is_it = |id| self.texts.get(id).as_str() == text;
        let before = || self.moving.as_ref().and_then(|(before, _)| before.find(hash, is_it));
        self.slots.find(hash, is_it).or_else(before)
    }

    /// Brings what [`Self::number`] reads for `ids` into the CPU's cache. In a large table, each search waits twice for
    /// memory; in these short loops, many of those waits overlap.
    pub(super) fn prefetch<'a>(&self, ids: impl Iterator<Item = &'a ObjectId>) {
        let hashes: Vec<u64> = ids.map(|id| self.hasher.hash_one(id.as_str())).collect();
        black_box(hashes.iter().fold(0_u64, |all, hash| all ^ self.slots.load(self.slots.home(*hash))));
        let known: Vec<Id> = hashes.iter().filter_map(|hash| self.slots.find(*hash, |_| true)).collect();
        black_box(known.iter().map(|id| self.texts.get(*id).as_str().len()).sum::<usize>());
    }

    /// The number of an id, a new one if it has none. Only the one writer may call this.
    pub(super) fn number(&mut self, id: &ObjectId) -> Result<Id, GraphFull> {
        let hash = self.hasher.hash_one(id.as_str());
        if let Some(known) = self.find_hashed(hash, id.as_str()) {
            return Ok(known);
        }
        let next = self.count.checked_add(1).ok_or(GraphFull("ids"))?;
        self.make_room()?;
        let number = Id(self.count);
        self.texts.put(number, id.clone());
        self.slots.insert((hash >> 32 << 32) | u64::from(next));
        self.count = next;
        self.text_bytes += id.heap_bytes();
        Ok(number)
    }

    fn make_room(&mut self) -> Result<(), GraphFull> {
        if let Some((before, moved)) = &mut self.moving {
            let until = before.len().min(*moved + SLOTS_MOVED_PER_INSERT);
            (*moved..until)
                .map(|at| before.load(at))
                .filter(|slot| *slot != 0)
                .for_each(|slot| self.slots.insert(slot));
            *moved = until;
            if until == before.len() {
                self.moving = None;
            }
        } else if self.count as usize >= self.slots.len() / 8 * 5 {
            if self.slots.bits == 32 {
                return Err(GraphFull("ids"));
            }
            let larger = Arc::new(Slots::new(self.slots.bits + 1));
            self.moving = Some((std::mem::replace(&mut self.slots, larger), 0));
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.count as usize
    }

    /// The bytes of the texts, and of the tables.
    pub(super) fn bytes(&self) -> [usize; 2] {
        let pieces = self.len().div_ceil(IDS_PER_CHUNK) * IDS_PER_CHUNK * size_of::<OnceLock<ObjectId>>();
        let before = self.moving.as_ref().map_or(0, |(before, _)| before.len());
        [self.text_bytes, pieces + (self.slots.len() + before) * size_of::<u64>()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_slots_follow_each_other_without_a_gap() {
        let mut row = 0;
        let mut piece = 0;
        let mut slot = 0;
        for id in 0..200_000 {
            assert_eq!(Texts::slot(Id(id)), (row, piece, slot), "{id}");
            slot += 1;
            if slot == IDS_PER_CHUNK {
                (piece, slot) = (piece + 1, 0);
            }
            if piece == FIRST_ROW << row {
                (row, piece) = (row + 1, 0);
            }
        }
        let (row, piece, _) = Texts::slot(Id(u32::MAX));
        assert!(row < ROWS && piece < FIRST_ROW << row);
    }

    /// Clones made on the way keep what they had, and are not disturbed by later ids.
    #[test]
    fn a_number_is_found_by_its_text_however_much_is_added() {
        let id = |n: u32| ObjectId::new(&format!("id{n}")).unwrap();
        let mut ids = Ids::new();
        let mut copies = Vec::new();
        for n in 0..30_000 {
            assert_eq!(ids.find(id(n).as_str()), None);
            assert_eq!(ids.number(&id(n)).unwrap(), Id(n));
            assert_eq!(ids.number(&id(n / 2)).unwrap(), Id(n / 2));
            if n % 1_777 == 0 {
                copies.push((n, ids.clone()));
            }
        }
        copies.push((29_999, ids));
        for (last, copy) in copies {
            for n in 0..=last {
                assert_eq!(copy.find(id(n).as_str()), Some(Id(n)), "{n} of {last}");
                assert_eq!(copy.text(Id(n)), &id(n));
            }
        }
    }
}

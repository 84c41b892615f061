//! Tracks, on a node, which log entries were sent to one enforcement point (a process, such as an edge, that answers
//! checks from its own copy of the data), and which index the point has confirmed. From these the node derives the
//! index that the point *decides by*: the point's answers are the same as from the data at that index, or at a later
//! one.
//!
//! Example: an edge holds only `document#view`, and index 41 changes an invoice. The edge answers the same with and without
//! that entry, so the node confirms index 41 on its behalf, even if the edge is silent or has stopped.

use crate::mutant::Mutant;

/// What a node has told a point, and what the point has confirmed. Indexes never go back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct DeliveryState {
    /// The last entry that concerns the point: it changed something that the point's answers depend on.
    concerned: u64,
    /// Every entry up to this index was examined.
    read: u64,
    confirmed: u64,
    /// The last index that the point was asked to confirm.
    asked: u64,
    /// The index that the point decided by before the entry at `concerned`.
    settled: u64,
}

impl DeliveryState {
    /// For a point that begins with the state at `index`.
    pub fn from(index: u64) -> Self {
        Self { concerned: index, read: index, confirmed: 0, asked: 0, settled: 0 }
    }

    /// Records that the entry at `index` concerns the point. Must be called before [`DeliveryState::read`] covers that entry.
    pub fn concern(&mut self, index: u64) {
        self.settled = self.decides_by();
        self.concerned = self.concerned.max(index);
    }

    /// Records that every entry up to `index` was examined.
    pub fn read(&mut self, index: u64) {
        self.read = self.read.max(index);
    }

    /// Records that the point was asked to confirm everything up to `index`.
    pub fn ask(&mut self, index: u64) {
        self.asked = self.asked.max(index);
    }

    /// Whether the entry at `index` was examined, but the point was not asked to confirm it.
    pub fn is_unasked(&self, index: u64) -> bool {
        self.read >= index && self.asked < index
    }

    /// Records that the point no longer answers from a state before `index`.
    pub fn confirm(&mut self, index: u64) {
        self.confirmed = self.confirmed.max(index);
    }

    /// The index that the point itself has confirmed.
    pub fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// Whether the point has confirmed everything that concerns it, as far as the log was read for it.
    pub fn is_current(&self) -> bool {
        self.confirmed >= self.concerned
    }

    /// The index that the point decides by, at least: its answers are the same as from the state there.
    pub fn decides_by(&self) -> u64 {
        let read = if self.is_current() { self.read } else { 0 };
        let read = if Mutant::PointSpokenForEarly.is_on() { self.read } else { read };
        self.confirmed.max(self.settled).max(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_need_not_confirm_entries_that_do_not_concern_it() {
        let mut told = DeliveryState::from(5);
        told.read(7);
        assert_eq!(told.decides_by(), 0, "it may still answer from an earlier state");
        told.confirm(5);
        assert_eq!(told.decides_by(), 7);
        told.concern(8);
        told.read(9);
        assert_eq!((told.decides_by(), told.is_current()), (7, false), "it is to confirm the eighth");
        told.confirm(8);
        assert_eq!(told.decides_by(), 9);
        told.confirm(12);
        assert_eq!(told.decides_by(), 12, "it has heard more elsewhere");
    }

    #[test]
    fn a_point_is_asked_once_to_confirm_an_examined_entry() {
        let mut told = DeliveryState::from(5);
        assert!(told.is_unasked(5) && !told.is_unasked(6), "the sixth is yet to be read");
        told.read(6);
        assert!(told.is_unasked(6));
        told.ask(6);
        assert!(!told.is_unasked(5) && !told.is_unasked(6));
        assert_eq!(told.decides_by(), 0, "a query is no answer");
    }
}

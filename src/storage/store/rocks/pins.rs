//! Tracks which revisions are being read. Each reader holds a *pin* on its revision, and the garbage collector keeps
//! the data of that revision until all its pins are dropped.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::model::Revision;

/// Readers by revision.
#[derive(Debug, Default)]
pub(super) struct Pins {
    readers: Mutex<BTreeMap<Revision, usize>>,
}

/// One reader, counted until dropped.
#[derive(Debug)]
pub(super) struct Pin {
    pins: Arc<Pins>,
    revision: Revision,
}

impl Pins {
    pub(super) fn pin(self: &Arc<Self>, revision: Revision) -> Pin {
        *self.readers.lock().entry(revision).or_insert(0) += 1;
        Pin { pins: Arc::clone(self), revision }
    }

    /// Blocks new pins, and calls of `oldest`, until the returned guard is dropped.
    #[cfg(test)]
    pub(super) fn stopped(&self) -> impl Drop + '_ {
        self.readers.lock()
    }

    pub(super) fn oldest(&self) -> Option<Revision> {
        self.readers.lock().keys().next().copied()
    }
}

impl Pin {
    pub(super) fn revision(&self) -> Revision {
        self.revision
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut readers = self.pins.readers.lock();
        if let Some(count) = readers.get_mut(&self.revision) {
            *count -= 1;
            if *count == 0 {
                readers.remove(&self.revision);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_reader_counts_until_all_of_its_revision_are_gone() {
        let pins = Arc::new(Pins::default());
        let at = Revision::new(3);
        let newer = Revision::new(9);
        let first = pins.pin(at);
        let second = pins.pin(newer);
        let third = pins.pin(at);
        assert_eq!(pins.oldest(), Some(at));
        drop(first);
        assert_eq!(pins.oldest(), Some(at));
        drop(third);
        assert_eq!(pins.oldest(), Some(newer));
        drop(second);
        assert_eq!(pins.oldest(), None);
    }
}

//! Simulates local reads (reads under a lease) in a synthetic record, a simulated valid run that tests the checkers.
//! Two of three nodes answer linearizable reads from any state that contradicts no earlier answer. A check constrains
//! later reads only by its decisions, not by its index.

use super::{Simulation, Slot};
use crate::check::Settings;

/// The regions with local reads. Each has the node of its number.
const HOLDERS: [usize; 2] = [2, 3];

pub(super) fn name_regions(settings: &mut Settings) {
    settings.regions = vec![0, 1, 2];
    settings.local_reads.regions = HOLDERS.to_vec();
}

impl Simulation {
    /// Notes that no linearizable read after `slot` may be of a state before the one at `place`.
    pub(super) fn show(&mut self, slot: Slot, place: usize) {
        if let Some(shown) = &mut self.shown {
            shown.push((slot.end, place));
        }
    }

    /// The place of the oldest state that a linearizable read may be of.
    pub(super) fn oldest_linearizable(&self, slot: Slot) -> usize {
        match self.shown.as_ref().filter(|_| HOLDERS.contains(&slot.node())) {
            Some(shown) => {
                shown.iter().filter(|(end, _)| *end < slot.start).map(|(_, place)| *place).max().unwrap_or(0)
            }
            None => self.states.len() - 1,
        }
    }
}

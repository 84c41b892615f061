//! Adds a second store (tenant) to a synthetic record (a simulated valid run that tests the checkers). At the end of
//! the run, a user is granted access in one store, and checked in both.

use std::collections::BTreeMap;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::{MS, Simulation, Slot};
use crate::history::{FloorsInForce, Mode, Relationship, Update, Workload};
use crate::oracle::{ActiveSchemas, State};

/// How often.
const TURNS: u64 = 3;

impl Simulation {
    /// What happened there.
    pub(super) fn elsewhere(&mut self) -> Self {
        let answered = self.operations.iter().map(|operation| operation.end).max().unwrap_or_default();
        let (last, changed, ..) = *self.latest();
        let begun = answered.max(changed);
        let slot = |n: u64| {
            let start = begun + (n + 1) * MS;
            Slot { index: 950_000 + n, process: 950_000 + n, start, at: start + 10, end: start + 20 }
        };
        let mut tenant = Self {
            random: StdRng::seed_from_u64(last),
            states: vec![(last, begun, State::default(), ActiveSchemas::alone(0))],
            operations: Vec::new(),
            log: Vec::new(),
            edges: Vec::new(),
            rows: Vec::new(),
            chains: BTreeMap::new(),
            floors: vec![FloorsInForce { since: 0, floors: BTreeMap::new() }],
            names: 1_000_000,
            shown: None,
        };
        tenant.schema(slot(0), 0, false);
        for turn in 0..TURNS {
            let (writer, reader) = if turn % 2 == 0 { (&mut tenant, &mut *self) } else { (&mut *self, &mut tenant) };
            let step = |n: u64| slot(10 * (turn + 1) + n);
            let granted = Relationship::of(&format!("document:store{turn}#viewer@user:u"));
            let query = format!("document:store{turn}#view@user:u");
            writer.follow(reader, step(0).at);
            writer.write(step(0), Workload::Store, vec![], vec![Update::Touch(granted)], None);
            reader.follow(writer, step(0).at);
            writer.check(step(1), Workload::Store, Mode::Full, &[&query]);
            reader.check(step(2), Workload::Store, Mode::Full, &[&query]);
        }
        tenant
    }

    /// Both stores share one log: this store has no change at the other's last index, and is applied up to there.
    fn follow(&mut self, other: &Self, at: u64) {
        let (last, ..) = *other.latest();
        let (own, _, state, version) = self.latest().clone();
        if last > own {
            self.states.push((last, at, state, version));
        }
    }
}

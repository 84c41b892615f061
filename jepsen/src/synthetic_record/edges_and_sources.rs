//! Adds three scenarios to a synthetic record (a simulated valid run that tests the checkers): an edge (sidecar) that
//! is queried before and after a revocation that waited for it; a row of a connector's source (its external data) that
//! changes and is then redelivered; and a user who is suspended for a while.

use super::{MS, Simulation, Slot};
use crate::history::{Answer, LogEntry, Mode, Operation, Outcome, Relationship, Request, Row, Update, Workload};

/// How often.
const TURNS: u64 = 3;
/// The number behind those of the nodes.
const EDGE: usize = 4;

impl Simulation {
    pub(super) fn beside(&mut self) {
        let answered = self.operations.iter().map(|operation| operation.end).max().unwrap_or_default();
        for turn in 0..TURNS {
            let slot = |n: u64| {
                let number = 700_000 + 10 * turn + n;
                let start = answered + (10 * turn + n + 1) * MS;
                Slot { index: number, process: number, start, at: start + 10, end: start + 20 }
            };
            let viewer = Relationship::of(&format!("document:edge{turn}#viewer@user:edge{turn}"));
            let query = format!("document:edge{turn}#view@user:edge{turn}");
            self.write(slot(0), Workload::Edge, vec![], vec![Update::Touch(viewer.clone())], None);
            self.ask_edge(slot(1), &query);
            self.change_row(slot(2).at, turn + 1);
            self.write(slot(3), Workload::Edge, vec![], vec![Update::Delete(viewer)], None);
            let revocation = self.operations.last_mut().map(|operation| &mut operation.outcome);
            if let Some(Outcome::Ok(Answer::Written { enforced, .. })) = revocation {
                *enforced = Some(true);
            }
            self.ask_edge(slot(4), &query);

            let user = format!("out{turn}");
            let viewer = Relationship::of(&format!("document:{user}#viewer@user:{user}"));
            self.write(slot(5), Workload::Suspension, vec![], vec![Update::Touch(viewer)], None);
            for (at, suspends) in [(6, true), (8, false)] {
                self.suspend(slot(at), &user, suspends);
                self.check(
                    slot(at + 1),
                    Workload::Suspension,
                    Mode::Full,
                    &[&format!("document:{user}#view@user:{user}")],
                );
            }
        }
    }

    fn suspend(&mut self, slot: Slot, user: &str, suspends: bool) {
        let (_, _, mut state, active_schemas) = self.latest().clone();
        state.suspend(user, suspends);
        let answer = Answer::Written {
            index: self.commit(slot.at, state, active_schemas),
            replayed: false,
            enforced: Some(true),
        };
        self.push(
            slot,
            Workload::Suspension,
            Request::Suspension { user: user.to_owned(), suspends },
            Outcome::Ok(answer),
        );
    }

    fn ask_edge(&mut self, slot: Slot, query: &str) {
        self.check(slot, Workload::Edge, Mode::Full, &[query]);
        let asked = self.operations.pop().expect("it was asked just now");
        self.edges.push(Operation { node: EDGE, ..asked });
    }

    /// Replaces the state of the row. The source repeats the first state afterwards.
    fn change_row(&mut self, at: u64, version: u64) {
        let gives = |version: u64| Relationship::of(&format!("{}:r#holder@user:v{version}", Row::KIND));
        let said =
            |version: u64| Row { key: "r".to_owned(), version, relationships: vec![gives(version)], enforced_at: None };
        let (_, _, mut state, active_schemas) = self.latest().clone();
        let gone = (version > 1).then(|| Update::Delete(gives(version - 1)));
        let updates: Vec<Update> = gone.into_iter().chain([Update::Touch(gives(version))]).collect();
        state.apply(&updates);
        let index = self.commit(at, state, active_schemas);
        let op = Some(LogEntry::name_of_source(Row::SOURCE));
        self.log.push(LogEntry { index, op, updates, schema: false });
        self.rows.extend([said(version), said(1)]);
    }
}

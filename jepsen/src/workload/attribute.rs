//! The workload for attributes, undo and point-in-time reads. A `record` object has a level, and its readers have
//! clearances. A mistaken write raises the level and swaps a reader; the write is then undone, sometimes after a later
//! write has changed a part of it. After each write, nodes and edges (sidecars) are asked who may read. At the end,
//! nodes are asked about the times between the writes.

use std::time::Duration;

use rand::RngExt as _;

use super::ClientProcess;
use crate::history::{Mode, Outcome, Relationship, Request, Token, Update, Write};

/// Distance of a time that is asked about from the writes before and after it: more than the checkers allow clocks to differ.
const APART: Duration = Duration::from_millis(40);
/// Queries after each write.
const QUERIES: usize = 2;

/// One record, and the times between its writes.
struct Episode {
    /// Decides what happens before the undo. In turn, so that a short run has each variant.
    number: u64,
    name: String,
    times: Vec<u64>,
}

pub(super) async fn run(mut hand: ClientProcess) {
    for number in 0.. {
        if hand.is_over() {
            return;
        }
        let mut episode = Episode { number, name: hand.name(), times: Vec::new() };
        // After an unknown outcome nobody knows what an undo must change, so the writes end there.
        episode.change(&mut hand).await;
        for time in &episode.times {
            let node = hand.any_member();
            hand.check(node, Mode::Past(*time), &episode.queries()).await;
        }
    }
}

impl Episode {
    fn relationship(&self, text: &str) -> Relationship {
        Relationship::of(&text.replace('*', &self.name))
    }

    fn touch(&self, text: &str) -> Update {
        Update::Touch(self.relationship(text))
    }

    fn delete(&self, text: &str) -> Update {
        Update::Delete(self.relationship(text))
    }

    fn queries(&self) -> Vec<Relationship> {
        ["low", "old", "new"].iter().map(|user| self.relationship(&format!("record:*#read@user:*-{user}"))).collect()
    }

    async fn change(&mut self, hand: &mut ClientProcess) -> Option<Token> {
        const LEVEL: &str = "record:*#level@int:2";
        const OLD: &str = "record:*#reader@user:*-old";
        const NEW: &str = "record:*#reader@user:*-new";
        let first = [
            LEVEL,
            OLD,
            "record:*#reader@user:*-low",
            "user:*-low#clearance@int:4",
            "user:*-old#clearance@int:9",
            "user:*-new#clearance@int:7",
        ];
        let first: Vec<Update> = first.iter().map(|text| self.touch(text)).collect();
        self.write(hand, first, None).await?;
        let mistake = vec![self.touch("record:*#level@int:7"), self.delete(OLD), self.touch(NEW)];
        let mistake = self.write(hand, mistake, None).await?;
        let mut undone = vec![self.delete(NEW)];
        match self.number % 4 {
            // What was changed since stays as it is, even if it only went to and fro.
            0 => {
                undone.push(self.touch(LEVEL));
                for update in [self.touch(OLD), self.delete(OLD)] {
                    self.write(hand, vec![update], None).await?;
                }
            }
            1 => {
                undone.push(self.touch(OLD));
                let raised = vec![self.touch("record:*#level@int:8")];
                self.write(hand, raised, None).await?;
            }
            // A deletion that finds nothing speaks against the undo, too.
            2 => {
                undone.push(self.touch(LEVEL));
                let repeated = vec![self.delete(OLD)];
                self.write(hand, repeated, None).await?;
            }
            _ => undone.extend([self.touch(LEVEL), self.touch(OLD)]),
        }
        self.write(hand, undone, Some(mistake.index)).await
    }

    /// Writes or takes back, and asks about the new state. Returns the zookie, if the write was acknowledged.
    async fn write(&mut self, hand: &mut ClientProcess, updates: Vec<Update>, undoes: Option<u64>) -> Option<Token> {
        let op = if undoes.is_some() { Write::name_of_undo(&self.name) } else { hand.name() };
        let write = Write { op, only_if: vec![], updates, idempotency_key: None, undoes };
        let node = hand.any_member();
        let (from, Outcome::Ok(answer)) = hand.ask(node, Request::Write(write)).await else { return None };
        let written = Token { index: answer.index()?, from };
        for _ in 0..QUERIES {
            let mode = if hand.random.random_bool(0.5) { Mode::Fresh(written) } else { Mode::Minimal };
            let asked = hand.any_node();
            hand.check(asked, mode, &self.queries()).await;
        }
        tokio::time::sleep(APART).await;
        self.times.push(hand.stage.recorder.wall_ms());
        tokio::time::sleep(APART).await;
        Some(written)
    }
}

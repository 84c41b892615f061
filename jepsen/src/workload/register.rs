//! The register workload, for linearizability: each register holds one value, which clients read and compare-and-set.
//! Clients move to a new register before the history of the old one is too long to search.
//!
//! With local reads (reads under a lease), clients also run a check on the value that they have read: only a check may
//! be answered at an index that not every lease holder has applied yet.

use rand::RngExt as _;

use super::ClientProcess;
use crate::history::{Answer, Mode, Outcome, Relationship, Request, Update, Write};

/// Operations of one client on one register. Two clients share it: below what the search takes.
const OPERATIONS: u64 = 40;

pub(super) async fn run(mut hand: ClientProcess) {
    // The clients of this workload use the same register at about the same time.
    for round in 0..hand.stage.registers * OPERATIONS {
        if hand.is_over() {
            return;
        }
        let register = format!("r{}", round / OPERATIONS);
        let read = Request::list(Mode::Full, "register", Some(&register));
        let node = hand.any_node();
        let (_, outcome) = hand.ask(node, read).await;
        let Outcome::Ok(Answer::Listed { relationships, .. }) = outcome else { continue };
        let value = |name: &str| Relationship::of(&format!("register:{register}#value@value:{name}"));
        let new = value(&hand.name());
        // The checkers notice a register without a value.
        let Some(old) = relationships.into_iter().next() else { continue };
        if !hand.stage.cluster.local_read_regions().is_empty() {
            let other = hand.other_node(node);
            hand.check(other, Mode::Full, std::slice::from_ref(&old)).await;
            // Writes wait for the holders, and what must not happen is a read of the other client meanwhile.
            if hand.random.random_bool(0.75) {
                continue;
            }
        }
        // Now and then a comparison that should fail.
        let expected = if hand.random.random_bool(0.1) { value("nothing") } else { old };
        let updates = vec![Update::Delete(expected.clone()), Update::Touch(new)];
        let write = Write { op: hand.name(), only_if: vec![expected], updates, idempotency_key: None, undoes: None };
        let node = hand.any_node();
        hand.ask(node, Request::Write(write)).await;
    }
}

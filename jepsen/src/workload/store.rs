//! The workload for the isolation of stores (tenants): two stores have objects of the same names. A user is granted
//! access in one store, and checked in both.

use rand::RngExt as _;

use super::ClientProcess;
use crate::history::{Mode, Relationship, Request, Update};

/// Queries to each store after each write.
const QUERIES: usize = 2;

/// One client in each store.
pub(super) async fn run(mut hands: [ClientProcess; 2]) {
    while !hands[0].is_over() {
        let name = hands[0].name();
        let granted = Relationship::of(&format!("document:{name}#viewer@user:{name}"));
        let query = Relationship::of(&format!("document:{name}#view@user:{name}"));
        // The stores take turns.
        hands.swap(0, 1);
        let [writer, reader] = &mut hands;
        let node = writer.any_node();
        let written = writer.write(node, vec![Update::Touch(granted)]).await;
        for _ in 0..QUERIES {
            for hand in [&mut *writer, &mut *reader] {
                // Both stores share the log, so this index is valid in both.
                let mode = match (hand.random.random_range(0..4), written) {
                    (0 | 1, Some(token)) => Mode::Fresh(token),
                    (2, _) => Mode::Full,
                    (_, _) => Mode::Minimal,
                };
                let node = hand.any_node();
                if hand.random.random_bool(0.7) {
                    hand.check(node, mode, std::slice::from_ref(&query)).await;
                } else {
                    hand.ask(node, Request::list(mode, "document", Some(&name))).await;
                }
            }
        }
    }
}

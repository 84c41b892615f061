//! The caveat workload. A `door` has a guest relationship whose caveat demands a minimum `level`. The client raises
//! that minimum, then adds a `barred` relationship. After each write, it checks with levels below, between and above
//! the minimums, and with no level, mostly in one bulk check.

use rand::RngExt as _;

use super::ClientProcess;
use crate::history::{Mode, Relationship, Update};

/// Readers of one door after each change of it.
const READERS: usize = 3;

pub(super) async fn run(mut hand: ClientProcess) {
    while !hand.is_over() {
        let name = hand.name();
        let low: u32 = hand.random.random_range(1..50);
        let high: u32 = hand.random.random_range(low + 1..99);
        let door = |relation: &str, level: u32| {
            Relationship::of(&format!("door:{name}#{relation}@user:{name}[level:{level}]"))
        };
        // After an unknown outcome nobody knows which level counts, so the next door follows.
        for granted in [door("guest", low), door("guest", high), door("barred", 99)] {
            let node = hand.any_node();
            let Some(written) = hand.write(node, vec![Update::Touch(granted)]).await else { break };
            for _ in 0..READERS {
                let mode = match hand.random.random_range(0..4) {
                    0 | 1 => Mode::Fresh(written),
                    2 => Mode::Full,
                    _ => Mode::Minimal,
                };
                let relation = if hand.random.random_bool(0.5) { "guest" } else { "enter" };
                let levels = [low - 1, low, high - 1, high, 99].map(|level| door(relation, level));
                let unsaid = Relationship::of(&format!("door:{name}#{relation}@user:{name}"));
                let queries: Vec<Relationship> = levels.into_iter().chain([unsaid]).collect();
                let node = hand.any_node();
                if hand.random.random_bool(0.7) {
                    hand.check(node, mode, &queries).await;
                } else {
                    let one = hand.random.random_range(0..queries.len());
                    hand.check(node, mode, &queries[one..=one]).await;
                }
            }
        }
    }
}

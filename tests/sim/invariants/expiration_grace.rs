//! Invariant: a minority of wrong clocks cannot remove a relationship before it has expired. A majority of the voters'
//! clocks must have reached the time that a removal names, plus the grace period.

use std::collections::BTreeMap;

use crate::history::WallClocks;
use crate::model::Model;
use crate::node::GRACE;

/// `first_seen` has the time at which each entry was first seen to be applied. The first `voters` nodes vote.
pub fn broken(model: &Model, first_seen: &BTreeMap<u64, u64>, clocks: &WallClocks, voters: usize) -> Vec<String> {
    let grace = u64::try_from(GRACE.as_millis()).expect("short");
    let mut broken = Vec::new();
    for (index, until, _) in &model.removals {
        let seen = first_seen.get(index).copied().unwrap_or(0);
        // The latest time that each clock showed until then.
        let mut said: Vec<u64> = (1..=voters).map(|node| clocks.range(node, 0, seen).1).collect();
        said.sort_unstable();
        let confirmed = said[voters - 1 - voters / 2];
        if until.0 + grace > confirmed {
            broken.push(format!("entry {index} removes what expired by {}, and a majority said {confirmed}", until.0));
        }
    }
    broken
}

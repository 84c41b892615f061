//! Checks that edges are as fresh as requested. The replay checks whether their answers are right at their index.

use super::real_time_order::at_least;
use super::timeline::Timeline;
use super::{Property, Record, Verdict};
use crate::history::Mode;

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Edges);
    let timeline = Timeline::of(&record.operations);
    for operation in &record.edges {
        match operation.request.mode() {
            Some(Mode::Fresh(token)) => {
                at_least(&mut verdict, operation, (token.index, token.from), "and it asked for at least");
            }
            Some(Mode::Full) => {
                let least = timeline.before(operation.start);
                at_least(&mut verdict, operation, least, "and before it began there was an answer of");
            }
            // An edge has no ceiling.
            Some(Mode::Exact(_) | Mode::Stale(_) | Mode::Lag(_) | Mode::Minimal) | None => {}
        }
    }
    verdict
}

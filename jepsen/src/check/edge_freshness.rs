//! Checks that the answers of edges (sidecars with a partial replica) are as fresh as requested, and allow nothing from
//! a state older than the ceiling (the configured maximum staleness). `replay.rs` checks whether the answers are right.

use super::real_time_order::{at_least, older};
use super::timeline::Timeline;
use super::{Property, Record, Verdict};
use crate::history::{Answer, Mode};

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Edges);
    let timeline = Timeline::of(record);
    let ceiling_ms = record.settings.ceiling_ms;
    let too_old = format!("allows something, and {ceiling_ms} ms before it began there was an answer of");
    for operation in &record.edges {
        match operation.request.mode() {
            Some(Mode::Fresh(token)) => {
                at_least(&mut verdict, operation, (token.index, token.from), "and it asked for at least");
            }
            Some(Mode::Full) => {
                let least = timeline.owed_by(operation, operation.start);
                at_least(&mut verdict, operation, least, "and before it began there was an answer of");
            }
            Some(Mode::Stale(_) | Mode::Lag(_) | Mode::Minimal) => {}
            Some(Mode::Exact(_) | Mode::Past(_)) | None => continue,
        }
        if operation.answer().is_some_and(allows) {
            at_least(
                &mut verdict,
                operation,
                timeline.owed_by(operation, older(operation.start, ceiling_ms)),
                &too_old,
            );
        }
    }
    verdict
}

fn allows(answer: &Answer) -> bool {
    match answer {
        Answer::Decided { allowed, .. } => allowed.contains(&true),
        Answer::Found { ids, .. } => !ids.is_empty(),
        Answer::Written { .. } | Answer::Version { .. } | Answer::Listed { .. } | Answer::Expanded { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Outcome, ReadMetadata, Request};
    use crate::synthetic_record;

    #[test]
    fn an_edge_allows_nothing_from_a_state_beyond_the_ceiling() {
        let mut record = synthetic_record::clean(1, 10);
        for (allowed, violations) in [(false, 0), (true, 1)] {
            let asked = &mut record.edges[0];
            asked.request = Request::Check { mode: Mode::Minimal, queries: Vec::new() };
            let beside = ReadMetadata::default();
            asked.outcome = Outcome::Ok(Answer::Decided { index: 1, beside, allowed: vec![allowed] });
            assert_eq!(check(&record).violations, violations);
        }
    }
}

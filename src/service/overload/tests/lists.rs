//! Tests the concurrency limit of lists: floods keep most of the capacity, and clients that did nothing wrong lose nothing.

use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::simulation::{Flow, Kind, LIST, ListShape, Outcome, SECOND, Violation, ensure, run, run_with_pause};
use super::{are_answered, flood, goodput};

const SEEDS: u64 = 2;
const OVER_HTTP: ListShape = ListShape { sends_timeout: false, ..LIST };

/// Lists at `load` times the capacity.
fn lists(shape: ListShape, load: f64, timeout: Duration, duration: Duration) -> Flow {
    Flow { timeout: Some(timeout), work: duration.mul_f64(load), duration, ..flood(Kind::List(shape), load) }
}

/// A job that needs half of its timeout, and runs for so many timeouts.
fn job(workers: usize, timeouts: u32) -> Flow {
    let timeout = Kind::List(LIST).work().mul_f64(2.0 * workers as f64);
    Flow { workers, ..lists(LIST, 0.0, timeout, timeout * timeouts) }
}

fn are_answered_from(outcomes: &[Outcome], from: Duration) -> bool {
    are_answered(&Vec::from_iter(outcomes.iter().copied().filter(|outcome| outcome.sent >= from)))
}

fn floods(random: &mut StdRng) -> Result<(), Violation> {
    let inline = ListShape { has_inline_results: true, ..LIST };
    let short = ListShape { batches: 1, batch_time: SECOND / 30, ..inline };
    let paged = ListShape { batches: 3, batch_time: SECOND / 100, pages: 3, ..inline };
    let read_slowly = ListShape { reading_time: SECOND / 100, ..LIST };
    let of_three_seconds = ListShape { batches: 30, batch_time: SECOND / 10, ..LIST };
    let usual = [LIST, OVER_HTTP, inline, short, paged, read_slowly].map(|it| lists(it, 2.0, SECOND * 3, SECOND * 24));
    for flow in usual.into_iter().chain([lists(of_three_seconds, 2.0, SECOND * 60, SECOND * 600)]) {
        ensure(goodput(flow, random)?.0 >= 0.7, "a flood of lists gets most of the capacity")?;
    }
    let noisy = lists(OVER_HTTP, 3.0, SECOND * 3, SECOND * 10);
    let quiet = Flow { store: "quiet", ..lists(LIST, 0.05, SECOND * 3, SECOND * 10) };
    ensure(are_answered(&run(&[quiet, noisy], random)?[0]), "a quiet store loses nothing")
}

/// In these runs no list is lost, so the simulation demands that none waits.
fn jobs_without_overload(random: &mut StdRng) -> Result<(), Violation> {
    for workers in [20, 60, 150] {
        ensure(are_answered(&run(&[job(workers, 2)], random)?[0]), "a job that fits loses nothing")?;
    }
    let unread = ListShape { reading_time: SECOND * 3600, ..LIST };
    for (shape, timeout) in [(unread, SECOND * 3), (OVER_HTTP, SECOND / 5)] {
        let outcomes = run(&[job(60, 3), lists(shape, 0.2, timeout, SECOND * 8)], random)?;
        ensure(are_answered(&outcomes[0]), "unread lists and early cancellations cost a job nothing")?;
    }
    Ok(())
}

fn jobs_after_overload(random: &mut StdRng) -> Result<(), Violation> {
    for workers in [20, 60, 150] {
        let job = job(workers, 10);
        let timeout = job.duration / 10;
        let (overload, recovered) = (timeout..timeout * 3, timeout * 7);
        let flood = Flow { start: overload.start, ..lists(LIST, 2.0, timeout, timeout * 2) };
        for outcomes in [run(&[job, flood], random)?, run_with_pause(&[job], overload, random)?] {
            ensure(!are_answered(&outcomes[0]), "a flood or a pause costs a job some lists")?;
            ensure(are_answered_from(&outcomes[0], recovered), "a job recovers within four timeouts")?;
        }
    }
    Ok(())
}

fn medium_lists_beside_huge_ones(random: &mut StdRng) -> Result<(), Violation> {
    let huge = Flow { workers: 10, timeout: None, ..lists(ListShape { batches: 1_000, ..LIST }, 0.0, SECOND, SECOND) };
    let too_long = ListShape { batches: 200, ..LIST };
    let burst = lists(too_long, 0.0, SECOND * 2, Duration::ZERO);
    let lost = Flow { start: SECOND * 2, work: Kind::List(too_long).work() * 3, ..burst };
    let medium = Flow { start: SECOND * 5, ..lists(LIST, 0.1, SECOND * 3, SECOND * 10) };
    let outcomes = run(&[medium, lost, huge], random)?;
    ensure(outcomes[1].iter().all(|outcome| !outcome.is_answered), "three lists are lost")?;
    ensure(are_answered(&outcomes[0]), "huge lists block no medium list")
}

fn first_violation() -> Option<(u64, Violation)> {
    let trials = [jobs_without_overload, medium_lists_beside_huge_ones, jobs_after_overload, floods];
    let trial = |seed| trials.iter().try_for_each(|trial| trial(&mut StdRng::seed_from_u64(seed)));
    (0..SEEDS).find_map(|seed| Some((seed, trial(seed).err()?)))
}

#[test]
fn the_rules_of_lists_hold() {
    assert_eq!(first_violation(), None);
}

/// If eight such lists shared the CPU, next to none would end in time.
#[test]
fn a_flood_of_lists_that_need_a_seventh_of_their_timeout_keeps_most_of_the_capacity() -> Result<(), Violation> {
    let costly = ListShape { batches: 30, batch_time: SECOND / 100, ..LIST };
    for part in [7, 9] {
        let timeout = Kind::List(costly).work() * part;
        let (share, _) = goodput(lists(costly, 2.0, timeout, timeout * 40), &mut StdRng::seed_from_u64(1))?;
        assert!(share >= 0.7, "lists that need 1/{part} of their timeout get {share} of the capacity");
    }
    Ok(())
}

/// The two huge lists are younger than the lost list, so they keep their permits.
#[test]
fn one_lost_list_leaves_room_beside_two_huge_ones() -> Result<(), Violation> {
    let huge = ListShape { batches: 2_000, ..LIST };
    let lost = Flow { workers: 1, ..lists(huge, 0.0, SECOND * 2, SECOND) };
    let younger = Flow { workers: 2, timeout: None, start: SECOND, ..lost };
    let medium = Flow { start: SECOND * 3, ..lists(LIST, 0.1, SECOND * 3, SECOND * 5) };
    let outcomes = run(&[medium, lost, younger], &mut StdRng::seed_from_u64(1))?;
    ensure(matches!(outcomes[1][..], [Outcome { is_answered: false, .. }]), "one list is lost")?;
    ensure(!outcomes[0].is_empty() && are_answered(&outcomes[0]), "two huge lists block no medium list")
}

/// Without a bound on waiting lists, this flood keeps about 2,000 lists open.
#[test]
fn a_lasting_flood_leaves_streams_for_revocations() -> Result<(), Violation> {
    const STREAMS_OF_A_CONNECTION: usize = 1_024;
    let random = &mut StdRng::seed_from_u64(1);
    let flow = lists(ListShape { batches: 30, ..LIST }, 5.0, SECOND * 40, SECOND * 400);
    let outcomes = run(&[flow], random)?.remove(0);
    for at in (200..400).step_by(20).map(|second| SECOND * second) {
        let open = outcomes.iter().filter(|list| (list.sent..list.ended).contains(&at)).count();
        assert!(open < STREAMS_OF_A_CONNECTION * 3 / 4, "{open} lists are open after {at:?}");
    }
    let second_half = flow.duration / 2..flow.duration;
    let complete = outcomes.iter().filter(|list| list.is_answered && second_half.contains(&list.ended)).count();
    let share = flow.kind.work().div_duration_f64(flow.duration / 2) * complete as f64;
    assert!(share >= 0.6, "five times the capacity gets {share} of the capacity");
    Ok(())
}

/// The client nearest to the bound on waiting lists.
#[test]
fn a_job_with_hundreds_of_workers_recovers_from_a_flood() -> Result<(), Violation> {
    let (job, random) = (job(400, 10), &mut StdRng::seed_from_u64(1));
    let timeout = job.duration / 10;
    let flood = Flow { start: timeout, ..lists(LIST, 2.0, timeout, timeout * 2) };
    ensure(are_answered_from(&run(&[job, flood], random)?[0], timeout * 7), "a job recovers within four timeouts")
}

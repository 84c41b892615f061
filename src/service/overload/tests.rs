//! Tests the queues under seeded random workloads, for the overloaded client and for its bystanders.

mod lists;
mod simulation;

use std::time::Duration;

use quorate_core::mutant::Mutant;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use simulation::{Flow, Kind, LIST, Outcome, SECOND, Violation, ensure, run};

const SEEDS: u64 = 40;
const FLOOD_TIME: Duration = Duration::from_secs(6);

/// So many times the node's capacity.
fn flood(kind: Kind, load: f64) -> Flow {
    Flow {
        kind,
        store: "noisy",
        timeout: Some(SECOND),
        connections: 4,
        work: FLOOD_TIME.mul_f64(load),
        workers: 0,
        start: Duration::ZERO,
        duration: FLOOD_TIME,
    }
}

fn random_flood(load: f64, random: &mut StdRng) -> Flow {
    let kind = *[Kind::Check, Kind::ColdCheck, Kind::Bulk, Kind::List(LIST), Kind::Write].choose(random).unwrap();
    let timeout = *[Some(SECOND / 10), Some(SECOND), Some(SECOND * 5), None].choose(random).unwrap();
    let timeout = timeout.map(|timeout| timeout.max(kind.work() * 30));
    Flow { timeout, connections: *[1, 4, 24, 200].choose(random).unwrap(), ..flood(kind, load) }
}

fn are_answered(outcomes: &[Outcome]) -> bool {
    !outcomes.is_empty() && outcomes.iter().all(|outcome| outcome.is_answered)
}

/// One or two floods of one key beside bystanders, and a burst alone.
fn bystanders_and_bursts(seed: u64) -> Result<(), Violation> {
    let random = &mut StdRng::seed_from_u64(seed);
    let (load, count) = (*[1.3, 2.0, 3.0].choose(random).unwrap(), random.random_range(1..=2_u32));
    let floods: Vec<Flow> = (0..count).map(|_| random_flood(load / f64::from(count), random)).collect();
    let quiet = Flow { store: "quiet", ..flood(Kind::Check, 0.01) };
    let revoker = Flow { connections: 1, ..flood(Kind::Write, 0.002) };
    let outcomes = run(&[&[quiet, revoker], &floods[..]].concat(), random)?;
    ensure(are_answered(&outcomes[0]), "a quiet store loses nothing")?;
    // Among hundreds of connections that write, the revoker is over its own share.
    let writers: usize = floods.iter().filter(|it| it.kind == Kind::Write).map(|it| it.connections).sum();
    ensure(writers > 50 || are_answered(&outcomes[1]), "revocations on their own connection succeed")?;
    let work = floods[0].timeout.unwrap_or(SECOND).min(SECOND).mul_f64(random.random_range(0.4..0.7));
    let burst = run(&[Flow { work, duration: Duration::ZERO, ..floods[0] }], random)?;
    ensure(are_answered(&burst[0]), "a burst that fits its deadline is answered")
}

/// What a flood gets in its second half: the part of the capacity, and the median latency.
fn goodput(flow: Flow, random: &mut StdRng) -> Result<(f64, Duration), Violation> {
    let half = flow.duration / 2;
    let outcomes = run(&[flow], random)?.remove(0);
    let answered = outcomes.iter().filter(|it| it.is_answered && (half..flow.duration).contains(&it.ended));
    let mut latencies: Vec<Duration> = answered.map(|it| it.ended - it.sent).collect();
    latencies.sort_unstable();
    let median = latencies.get(latencies.len() / 2).copied().unwrap_or_default();
    Ok((flow.kind.work().div_duration_f64(half) * latencies.len() as f64, median))
}

fn overloaded_clients(seed: u64) -> Result<(), Violation> {
    let random = &mut StdRng::seed_from_u64(seed);
    let lists =
        |timeout| Flow { timeout, work: FLOOD_TIME * 8, duration: FLOOD_TIME * 4, ..flood(Kind::List(LIST), 2.0) };
    for (flow, max_median) in [
        (flood(Kind::Check, 1.3), SECOND / 5),
        (flood(Kind::ColdCheck, 1.3), SECOND / 5),
        (flood(Kind::Bulk, 3.0), SECOND / 5),
        (flood(Kind::Write, 2.0), SECOND),
        (lists(Some(SECOND)), SECOND),
        (lists(Some(SECOND * 3)), SECOND * 2),
    ] {
        let (part, median) = goodput(flow, random)?;
        ensure(part >= 0.7, "a flood gets most of the capacity")?;
        ensure(median <= max_median, "a flood's answers are quick")?;
    }
    for timeout in [None, Some(SECOND * 12)] {
        let job = run(&[Flow { timeout, ..flood(Kind::List(LIST), 2.0) }], random)?;
        ensure(are_answered(&job[0]), "lists that all meet their deadlines are not refused")?;
    }
    let lists = Flow { timeout: None, duration: Duration::ZERO, ..flood(Kind::List(LIST), 0.5) };
    let outcomes = run(&[lists, Flow { timeout: None, ..flood(Kind::Bulk, 0.05) }], random)?;
    ensure(are_answered(&outcomes.concat()), "a burst of long lists gets nothing refused")
}

fn first_violation() -> Option<(u64, Violation)> {
    let trial =
        |seed| bystanders_and_bursts(seed).and_then(|()| if seed == 0 { overloaded_clients(seed) } else { Ok(()) });
    (0..SEEDS).find_map(|seed| Some((seed, trial(seed).err()?)))
}

#[test]
fn the_rules_hold_under_random_workloads() {
    assert_eq!(first_violation(), None);
}

#[test]
fn each_mutant_breaks_a_rule() {
    for mutant in Mutant::OVERLOAD {
        let violation = mutant.during(first_violation);
        assert!(violation.is_some(), "{mutant:?}");
    }
}

//! Model-checks the lease protocol of enforcement points (processes, such as edges, that answer checks from their own
//! copy of the data) with stateright: no point may allow access after its revocation was reported as enforced. Each
//! small scenario has one revocation, and runs the product's own [`EnforcementPoint`](super::EnforcementPoint),
//! [`Relay`](super::Relay), [`LeaseTable`](super::LeaseTable) and [`DeliveryState`](super::DeliveryState). `world` has
//! the transitions; this file has the scenarios and the properties.
//!
//! Clocks stay at one value, and a tick moves all recorded times back instead. So there are finitely many states, and
//! the search covers runs of any length.

use crate::mutant::Mutant;
use stateright::{Checker as _, Model, Property};
use world::Upstream::{Cluster, Relay};
use world::{Step, Upstream, World};

mod world;

/// A search that takes this many steps is too slow for every commit.
const MAX_STEPS: usize = 3_000_000;
const SAFE: &str = "no point allows what was revoked";
const ENFORCED: &str = "the revocation is enforced";

/// What may happen in a world, besides lost messages and clocks that drift.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hazard {
    /// A grant arrives any time later.
    SlowGrants,
    /// A check takes any time.
    SlowChecks,
    /// The machine of a point sleeps.
    Sleep,
    /// A leader does not know that it was replaced, and the entry that evicts a point is under way for any time.
    DeposedLeader,
    /// A node tells a point of a registration that has ended.
    LaggingNode,
    /// A point stops, and leaves if it may.
    Stop,
    /// The last point starts later, in the directory of the first or in a copy of it.
    Successor,
    /// A node confirms entries for a point, which may not hold what was revoked.
    PartialScope,
    /// Nobody waits for the revocation, so only the ceiling bounds a stale answer.
    Unawaited,
    /// The first point does not register again once it was evicted.
    FirstStaysEvicted,
    /// The first point never gets the revocation.
    FirstIsDeaf,
}

#[derive(Debug, Clone, Copy)]
struct Scenario {
    /// For each point, whom it may follow. It begins with the first, and may move at any time.
    upstreams: &'static [&'static [Upstream]],
    /// How often the leader changes at most.
    elections: u64,
    hazards: &'static [Hazard],
}

impl Scenario {
    fn has(&self, hazard: Hazard) -> bool {
        self.hazards.contains(&hazard)
    }
}

const LEADERS: Scenario =
    Scenario { upstreams: &[&[Cluster]], elections: 2, hazards: &[Hazard::DeposedLeader, Hazard::SlowGrants] };
const CHECKS: Scenario = Scenario {
    upstreams: &[&[Cluster]],
    elections: 1,
    hazards: &[Hazard::SlowChecks, Hazard::SlowGrants, Hazard::Sleep, Hazard::LaggingNode],
};
const SCOPE: Scenario =
    Scenario { upstreams: &[&[Cluster]], elections: 1, hazards: &[Hazard::PartialScope, Hazard::SlowChecks] };
const CEILING: Scenario = Scenario { upstreams: &[&[Cluster]], elections: 1, hazards: &[Hazard::Unawaited] };
const DIRECTORIES: Scenario =
    Scenario { upstreams: &[&[Cluster], &[Cluster]], elections: 1, hazards: &[Hazard::Successor] };
/// A relay, and a point that moves between it and the cluster.
const RELAY: Scenario =
    Scenario { upstreams: &[&[Cluster], &[Relay(0), Cluster]], elections: 1, hazards: &[Hazard::Stop] };

/// A relay that moves between the cluster and another relay, with a point below it.
fn moving_relay(elections: u64, hazards: &'static [Hazard]) -> Scenario {
    Scenario { upstreams: &[&[Cluster], &[Cluster, Relay(0)], &[Relay(1)]], elections, hazards }
}

/// The protocol in one kind of world, perhaps without one of its rules.
struct Protocol {
    scenario: Scenario,
    dropped: Option<Mutant>,
}

impl Protocol {
    /// A rule is dropped for one thread, and the search has threads of its own.
    fn under_rules<T>(&self, run: impl FnOnce() -> T) -> T {
        match self.dropped {
            Some(rule) => rule.during(run),
            None => run(),
        }
    }
}

impl Model for Protocol {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        self.under_rules(|| World::starts(&self.scenario))
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        self.under_rules(|| world.steps(&self.scenario, steps));
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        self.under_rules(|| world.after(&self.scenario, step))
    }

    fn within_boundary(&self, world: &World) -> bool {
        world.is_open()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![Property::<Self>::always(SAFE, |_, world| !world.is_violated)];
        if self.dropped.is_none() {
            properties.push(Property::<Self>::sometimes(ENFORCED, |_, world| world.is_enforced));
        }
        properties
    }
}

/// The shortest run in which a point allows what was revoked; `None` if there is none.
fn counterexample(scenario: Scenario, dropped: Option<Mutant>) -> Option<Vec<Step>> {
    let search = Protocol { scenario, dropped }.checker().target_state_count(MAX_STEPS).spawn_bfs().join();
    let found = search.discovery(SAFE).map(stateright::Path::into_actions);
    println!("without {dropped:?}: {} states, {} steps: {found:?}", search.unique_state_count(), search.state_count());
    if found.is_none() {
        assert!(search.state_count() < MAX_STEPS, "the search of {scenario:?} was not complete");
        assert!(dropped.is_some() || search.discovery(ENFORCED).is_some(), "no write ends in {scenario:?}");
    }
    found
}

#[test]
fn no_point_of_a_node_allows_what_was_revoked() {
    for scenario in [LEADERS, CHECKS, SCOPE, CEILING, DIRECTORIES] {
        assert_eq!(counterexample(scenario, None), None, "{scenario:?}");
    }
}

#[test]
fn no_point_that_moves_allows_what_was_revoked() {
    assert_eq!(counterexample(RELAY, None), None);
}

#[test]
fn nothing_revoked_is_allowed_below_a_relay_that_moves() {
    assert_eq!(counterexample(moving_relay(0, &[Hazard::FirstStaysEvicted]), None), None);
}

#[test]
fn nothing_revoked_is_allowed_below_a_relay_that_moves_while_the_other_is_deaf() {
    assert_eq!(counterexample(moving_relay(1, &[Hazard::FirstStaysEvicted, Hazard::FirstIsDeaf]), None), None);
}

#[test]
fn nothing_revoked_is_allowed_below_a_relay_that_moves_to_a_lagging_node() {
    assert_eq!(counterexample(moving_relay(0, &[Hazard::FirstStaysEvicted, Hazard::LaggingNode]), None), None);
}

#[test]
fn nothing_revoked_is_allowed_below_a_relay_that_moves_under_two_leaders() {
    assert_eq!(counterexample(moving_relay(1, &[Hazard::FirstStaysEvicted]), None), None);
}

#[test]
fn nothing_revoked_is_allowed_below_a_relay_that_moves_while_the_other_is_evicted() {
    assert_eq!(counterexample(moving_relay(0, &[]), None), None);
}

#[test]
fn each_rule_that_is_dropped_has_a_counterexample() {
    let scenario = |rule| match rule {
        Mutant::LeasesEndWithLeader | Mutant::LeaseWithoutMajority | Mutant::PointGivenUpLate => LEADERS,
        Mutant::PointConfirmsEarly
        | Mutant::LeaseAsleep
        | Mutant::LeaseLookedAtOnce
        | Mutant::LeaseWithoutMargin
        | Mutant::LeaseFromReply
        | Mutant::PointAnswersFromBefore
        | Mutant::LeaseWithoutEnd
        | Mutant::SilentPointIgnored => CHECKS,
        Mutant::PointSpokenForEarly | Mutant::PointAsksWhoIsBehind => SCOPE,
        Mutant::EdgeWithoutCeiling => CEILING,
        Mutant::LeaseBeforeStart | Mutant::SuccessorFromACopy => DIRECTORIES,
        Mutant::RelayConfirmsAlone | Mutant::LeaseOutlastsRelay | Mutant::LeasesEndWithRelay => RELAY,
        Mutant::RelayForgetsFollowers => moving_relay(0, &[Hazard::FirstStaysEvicted]),
        other => panic!("{other:?} has no scenario"),
    };
    let rules = Mutant::BARRIER.iter().copied();
    let unneeded: Vec<Mutant> = rules.filter(|rule| counterexample(scenario(*rule), Some(*rule)).is_none()).collect();
    assert_eq!(unneeded, [], "nothing shows that these are needed");
}

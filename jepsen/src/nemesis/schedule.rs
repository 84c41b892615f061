//! Generates the fault schedule of a chaos run from its seed: the kinds, order, durations and spacing of the faults.
//!
//! The schedule has several tracks (sequences of faults that run concurrently). A track is divided into rounds, and a
//! round into slots of equal length, with one fault each. A table lists the faults of a round; the seed decides their
//! order, not their number. After each fault, the track is idle for the rest of the slot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::cluster::Capabilities;
use crate::history::FaultKind;

/// A planned fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// When, counted from the beginning of the run.
    pub at: Duration,
    pub kind: FaultKind,
    /// How long it lasts.
    pub lasts: Duration,
    /// Whether it hits the leader, if that can be chosen.
    pub on_leader: bool,
    /// Whether it is the last of its kind.
    pub is_last: bool,
}

/// How many faults of each kind a round has.
type Round = &'static [(FaultKind, usize)];

/// Faults of the network. A node that is cut off from the leader and still serves its clients is the most telling.
const NETWORK: Round = &[
    (FaultKind::LeaderAlone, 2),
    (FaultKind::OneWay, 2),
    (FaultKind::Lagging, 2),
    (FaultKind::Delay, 2),
    (FaultKind::Split, 1),
    (FaultKind::Bridge, 1),
    (FaultKind::Ring, 1),
    (FaultKind::Swizzle, 1),
    (FaultKind::Flapping, 1),
    (FaultKind::Loss, 1),
    (FaultKind::Deaf, 1),
    (FaultKind::HolderCut, 2),
];

/// Faults of processes and disks. Pauses and kills are the most frequent.
const NODES: Round = &[
    (FaultKind::Pause, 5),
    (FaultKind::Kill, 5),
    (FaultKind::PowerCut, 3),
    (FaultKind::Restart, 1),
    (FaultKind::Freeze, 1),
    (FaultKind::DiskFull, 1),
    (FaultKind::BitFlip, 1),
    (FaultKind::Install, 1),
    (FaultKind::Rolling, 1),
    (FaultKind::HolderPause, 1),
];

/// Changes during the other faults that stop no node.
const MEANWHILE: Round = &[
    (FaultKind::Clock, 2),
    (FaultKind::Transfer, 2),
    (FaultKind::Membership, 1),
    (FaultKind::Snapshot, 1),
    (FaultKind::LocalReads, 2),
];

/// Faults of edges and connectors.
const BESIDE: Round = &[
    (FaultKind::EdgePause, 3),
    (FaultKind::EdgeKill, 3),
    (FaultKind::EdgeCut, 3),
    (FaultKind::FollowedPause, 3),
    (FaultKind::ConnectorKill, 2),
    (FaultKind::ConnectorPause, 1),
    (FaultKind::ConnectorCut, 1),
    (FaultKind::RelayMove, 1),
];

/// Long procedures. They share one spare process, so no other track may have one of them.
const PROCEDURES: Round = &[
    (FaultKind::SlowDisk, 1),
    (FaultKind::ClockJump, 1),
    (FaultKind::Damage, 1),
    (FaultKind::NodeCopy, 1),
    (FaultKind::OldImage, 1),
    (FaultKind::Replace, 1),
    (FaultKind::Backup, 1),
    (FaultKind::EdgeCopy, 1),
    (FaultKind::HistoryEnd, 1),
    (FaultKind::SlowLeader, 1),
];

const TRACKS: [Round; 5] = [NETWORK, NODES, MEANWHILE, BESIDE, PROCEDURES];

/// How long a round is to take, about.
const ROUND: Duration = Duration::from_secs(150);
/// Over how many rounds a long run spreads one of [`PROCEDURES`]. The other faults of a node wait while a procedure occupies
/// it, and with one procedure after the other they fall behind.
const PROCEDURE_ROUNDS: u32 = 3;
/// Shorter slots would leave the cluster no time to recover; there are fewer faults instead.
const SHORTEST_SLOT: Duration = Duration::from_secs(6);
/// With longer slots a track would be idle.
const LEISURELY_SLOT: Duration = Duration::from_millis(7_500);
const LEISURELY_LONG_SLOT: Duration = Duration::from_secs(15);
/// The part of a run, in percent, in which faults begin. The rest is for faults that take longer than their slots.
const BUSY_PERCENT: u32 = 92;

/// What a fault requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    Nothing,
    Namespaces,
    Queues,
    Clocks,
    Tracing,
}

fn need(kind: FaultKind) -> Need {
    match kind {
        FaultKind::Kill
        | FaultKind::Pause
        | FaultKind::Restart
        | FaultKind::Rolling
        | FaultKind::BitFlip
        | FaultKind::Snapshot
        | FaultKind::Transfer
        | FaultKind::Membership
        | FaultKind::Install
        | FaultKind::EdgePause
        | FaultKind::EdgeKill
        | FaultKind::FollowedPause
        | FaultKind::ConnectorPause
        | FaultKind::ConnectorKill
        | FaultKind::HistoryEnd
        | FaultKind::Damage
        | FaultKind::NodeCopy
        | FaultKind::OldImage
        | FaultKind::Replace
        | FaultKind::Backup
        | FaultKind::HolderPause
        | FaultKind::LocalReads => Need::Nothing,
        FaultKind::LeaderAlone
        | FaultKind::Split
        | FaultKind::OneWay
        | FaultKind::Lagging
        | FaultKind::Bridge
        | FaultKind::Ring
        | FaultKind::Swizzle
        | FaultKind::Flapping
        | FaultKind::Loss
        | FaultKind::PowerCut
        | FaultKind::Freeze
        | FaultKind::DiskFull
        | FaultKind::EdgeCut
        | FaultKind::ConnectorCut
        | FaultKind::Deaf
        | FaultKind::HolderCut
        | FaultKind::RelayMove
        | FaultKind::EdgeCopy => Need::Namespaces,
        FaultKind::Delay | FaultKind::SlowLeader => Need::Queues,
        FaultKind::Clock | FaultKind::ClockJump => Need::Clocks,
        FaultKind::SlowDisk => Need::Tracing,
    }
}

/// Whether this machine allows a fault.
pub fn possible(kind: FaultKind, ground: &Capabilities) -> bool {
    match need(kind) {
        Need::Nothing => true,
        Need::Namespaces => ground.namespaces.is_ok(),
        Need::Queues => ground.queues.is_ok(),
        Need::Clocks => ground.clocks.is_ok(),
        Need::Tracing => ground.tracing.is_ok(),
    }
}

/// The fewest nodes for a fault: a ring of three cuts nothing, and two voters cannot spare one.
fn fewest_nodes(kind: FaultKind) -> usize {
    let four = matches!(kind, FaultKind::Ring | FaultKind::Membership);
    let three = matches!(
        kind,
        FaultKind::Damage | FaultKind::OldImage | FaultKind::Replace | FaultKind::SlowDisk | FaultKind::SlowLeader
    );
    if four {
        4
    } else if three {
        3
    } else {
        1
    }
}

/// The faults of a round that are possible and wanted, by track.
fn rounds(nodes: usize, ground: &Capabilities, wanted: &[FaultKind]) -> Vec<Vec<(FaultKind, usize)>> {
    let can = |kind: FaultKind| possible(kind, ground) && nodes >= fewest_nodes(kind) && wanted.contains(&kind);
    TRACKS.iter().map(|round| round.iter().copied().filter(|(kind, _)| can(*kind)).collect()).collect()
}

fn number_of_rounds(seconds: u64) -> u32 {
    u32::try_from(seconds / ROUND.as_secs()).unwrap_or(u32::MAX).max(1)
}

/// Over how many rounds of a run of this length `round` is spread.
fn spread(round: &[(FaultKind, usize)], seconds: u64) -> u32 {
    let is_long = round.iter().any(|(kind, _)| kind.is_long());
    if is_long && number_of_rounds(seconds) >= PROCEDURE_ROUNDS { PROCEDURE_ROUNDS } else { 1 }
}

/// The tracks of a run of this length. Every kind comes as often as a round demands, if there is time for all.
pub fn schedule(seed: u64, seconds: u64, nodes: usize, ground: &Capabilities, wanted: &[FaultKind]) -> Vec<Vec<Step>> {
    let mut random = StdRng::seed_from_u64(seed);
    let tracks = rounds(nodes, ground, wanted).into_iter().map(|round| track(&mut random, seconds, &round));
    tracks.filter(|track| !track.is_empty()).collect()
}

/// The least number of effective faults that a run of this length must have had, by kind: for a long run, all of its
/// schedule; for a short one, what its tracks have time for with any seed. One in ten may have hit a node that was
/// down, or a cluster without a leader. A long fault needs several steps to work, so half of those may fail.
pub fn least(seconds: u64, nodes: usize, ground: &Capabilities, wanted: &[FaultKind]) -> BTreeMap<FaultKind, u64> {
    let each = |(kind, planned): (FaultKind, u64)| {
        let missed = if kind.is_long() { planned.div_ceil(2) } else { planned / 10 };
        (kind, planned - missed - u64::from(may_miss(kind) && planned > 0))
    };
    let of_track = |round: Vec<(FaultKind, usize)>| -> Vec<(FaultKind, u64)> {
        if round.is_empty() || seconds >= ROUND.as_secs() {
            let whole = u64::from(number_of_rounds(seconds) / spread(&round, seconds));
            return round.into_iter().map(|(kind, count)| (kind, count as u64 * whole)).collect();
        }
        let busy = busy(seconds);
        let (smaller, times) = fill(&round, 1, busy);
        let slots: usize = smaller.iter().map(|(_, count)| count).sum();
        let has_room = slots_that_fit(busy / times) >= slots;
        let times = u64::from(times) * u64::from(has_room);
        smaller.into_iter().map(|(kind, count)| (kind, count as u64 * times)).collect()
    };
    rounds(nodes, ground, wanted).into_iter().flat_map(of_track).map(each).collect()
}

/// The least number of effective faults that a run of this length must have had, of all kinds.
pub fn least_faults(seconds: u64, nodes: usize, ground: &Capabilities, wanted: &[FaultKind]) -> u64 {
    let planned = schedule(0, seconds, nodes, ground, wanted).iter().flatten().count() as u64;
    let sure = least(seconds, nodes, ground, wanted).values().sum::<u64>();
    if seconds >= ROUND.as_secs() { sure } else { planned - planned.div_ceil(4) }
}

/// The tracks with at least this time between two faults; faults that come sooner are left out.
pub fn spaced(mut tracks: Vec<Vec<Step>>, apart: Duration) -> Vec<Vec<Step>> {
    for track in &mut tracks {
        let mut last: Option<Duration> = None;
        track.retain(|step| {
            let is_due = step.at >= last.map_or(apart, |last| last + apart);
            last = if is_due { Some(step.at) } else { last };
            is_due
        });
    }
    tracks
}

/// Whether such a fault may have no effect in a good run: no node may read the damage, no connector may be at work, no
/// node may hold a lease, or the cluster may have no leader by which an edge could go on.
fn may_miss(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::BitFlip | FaultKind::FollowedPause | FaultKind::HolderCut | FaultKind::HolderPause)
        || kind.is_of_connectors()
}

/// Divides a round into smaller ones of the same proportions. Returns one, and how many a track has time for.
fn fill(round: &[(FaultKind, usize)], rounds: u32, busy: Duration) -> (Vec<(FaultKind, usize)>, u32) {
    let common = round.iter().map(|(_, count)| *count).fold(0, divisor).max(1);
    let smaller: Vec<(FaultKind, usize)> = round.iter().map(|(kind, count)| (*kind, count / common)).collect();
    let slots: usize = smaller.iter().map(|(_, count)| count).sum();
    let least = rounds.saturating_mul(u32::try_from(common).unwrap_or(u32::MAX));
    let slot = if round.iter().any(|(kind, _)| kind.is_long()) { LEISURELY_LONG_SLOT } else { LEISURELY_SLOT };
    let fit = busy.as_millis() / (slot.as_millis() * slots as u128);
    (smaller, least.max(u32::try_from(fit).unwrap_or(u32::MAX)).max(1))
}

/// The part of a run in which faults begin.
fn busy(seconds: u64) -> Duration {
    Duration::from_secs(seconds) * BUSY_PERCENT / 100
}

/// How many faults a round of this length has time for.
fn slots_that_fit(length: Duration) -> usize {
    usize::try_from(length.as_millis() / SHORTEST_SLOT.as_millis()).unwrap_or(usize::MAX).max(1)
}

/// The greatest common divisor.
fn divisor(a: usize, b: usize) -> usize {
    if b == 0 { a } else { divisor(b, a % b) }
}

fn track(random: &mut StdRng, seconds: u64, round: &[(FaultKind, usize)]) -> Vec<Step> {
    if round.is_empty() {
        return Vec::new();
    }
    let busy = busy(seconds);
    let (round, rounds) = fill(round, number_of_rounds(seconds), busy);
    let rounds = rounds / spread(&round, seconds);
    let length = busy / rounds;
    let mut turns: BTreeMap<FaultKind, bool> =
        round.iter().map(|(kind, _)| (*kind, random.random_range(0..2) == 0)).collect();
    let mut steps = Vec::new();
    for number in 0..rounds {
        let mut kinds: Vec<FaultKind> = round.iter().flat_map(|(kind, count)| vec![*kind; *count]).collect();
        kinds.shuffle(random);
        kinds.truncate(slots_that_fit(length));
        let Ok(slots) = u32::try_from(kinds.len()) else { continue };
        for (slot, kind) in (0..).zip(kinds) {
            let slot_length = length / slots;
            let begins = length * number + slot_length * slot;
            // Begins at most a quarter of a slot late, and lasts no longer than half a slot.
            let late = slot_length * random.random_range(0..25) / 100;
            let longest = (slot_length / 2).min(Duration::from_secs(5)).as_millis();
            let longest = u64::try_from(longest).unwrap_or(u64::MAX).max(1_600);
            let lasts = Duration::from_millis(random.random_range(1_500..longest));
            let turn = turns.entry(kind).or_default();
            *turn = !*turn;
            steps.push(Step { at: begins + late, kind, lasts, on_leader: *turn, is_last: false });
        }
    }
    let mut later = BTreeSet::new();
    for step in steps.iter_mut().rev() {
        step.is_last = later.insert(step.kind);
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600;
    const QUICK: u64 = 170;

    fn of(seed: u64, seconds: u64) -> Vec<Step> {
        schedule(seed, seconds, 5, &Capabilities::firm(), &FaultKind::ALL).concat()
    }

    fn count(steps: &[Step], which: impl Fn(&Step) -> bool) -> usize {
        steps.iter().filter(|step| which(step)).count()
    }

    #[test]
    fn a_schedule_follows_from_its_seed() {
        assert_eq!(of(7, QUICK), of(7, QUICK));
        assert_ne!(of(7, QUICK), of(8, QUICK));
        assert!(schedule(7, QUICK, 5, &Capabilities::firm(), &[]).is_empty());
    }

    #[test]
    fn a_quick_schedule_has_the_required_faults_with_any_seed() {
        for seed in 0..200 {
            let steps = of(seed, QUICK);
            for (kind, least) in [
                (FaultKind::LeaderAlone, 2),
                (FaultKind::OneWay, 2),
                (FaultKind::Lagging, 1),
                (FaultKind::Pause, 5),
                (FaultKind::Kill, 5),
                (FaultKind::PowerCut, 3),
                (FaultKind::Delay, 2),
                (FaultKind::Install, 1),
                (FaultKind::Transfer, 2),
                (FaultKind::Membership, 1),
            ] {
                assert!(count(&steps, |step| step.kind == kind) >= least, "{kind:?} with seed {seed}");
            }
            assert!(count(&steps, |step| step.kind.is_partition()) >= 6);
            assert!(steps.len() >= 24);
            for kind in FaultKind::ALL {
                assert!(steps.iter().any(|step| step.kind == kind), "{kind:?} with seed {seed}");
            }
            for kind in [FaultKind::OneWay, FaultKind::Pause, FaultKind::Kill] {
                assert!(count(&steps, |step| step.kind == kind && step.on_leader) >= 1, "{kind:?} with seed {seed}");
            }
        }
    }

    #[test]
    fn an_hour_long_schedule_has_hundreds_of_faults_with_time_to_recover() {
        let steps = of(3, HOUR);
        assert!(steps.len() >= 400, "{}", steps.len());
        assert_eq!(count(&steps, |step| step.is_last), FaultKind::ALL.len());
        for track in schedule(3, HOUR, 5, &Capabilities::firm(), &FaultKind::ALL) {
            for pair in track.windows(2) {
                let free = pair[1].at.checked_sub(pair[0].at + pair[0].lasts).expect("they follow each other");
                assert!(free >= Duration::from_millis(1_500), "{pair:?}");
            }
            assert!(track.last().expect("there is one").at < Duration::from_secs(HOUR));
        }
    }

    #[test]
    fn faults_can_be_kept_apart() {
        let apart = Duration::from_secs(100);
        let tracks = || schedule(3, HOUR, 5, &Capabilities::firm(), &[FaultKind::Restart]);
        assert_eq!(spaced(tracks(), Duration::ZERO), tracks());
        let track = spaced(tracks(), apart).concat();
        assert!((25..36).contains(&track.len()), "{}", track.len());
        assert!(track.windows(2).all(|pair| pair[1].at - pair[0].at >= apart) && track[0].at >= apart);
    }

    #[test]
    fn schedule_omits_faults_that_the_machine_or_cluster_size_rules_out() {
        let plain = schedule(7, QUICK, 5, &Capabilities::bare(), &FaultKind::ALL).concat();
        assert!(plain.iter().all(|step| need(step.kind) == Need::Nothing) && !plain.is_empty());
        assert!(
            least(QUICK, 5, &Capabilities::bare(), &FaultKind::ALL).keys().all(|kind| need(*kind) == Need::Nothing)
        );
        let three = schedule(7, QUICK, 3, &Capabilities::firm(), &FaultKind::ALL).concat();
        assert!(three.iter().all(|step| step.kind != FaultKind::Ring));
    }

    #[test]
    fn schedule_has_at_least_the_faults_that_the_thresholds_demand() {
        for seconds in [QUICK, 2 * QUICK, HOUR] {
            let steps = of(1, seconds);
            let demanded = least(seconds, 5, &Capabilities::firm(), &FaultKind::ALL);
            for (kind, least) in &demanded {
                assert!(count(&steps, |step| step.kind == *kind) as u64 >= *least, "{kind:?}");
            }
            assert!(demanded.values().sum::<u64>() >= 24 * seconds / QUICK);
        }
        // A short run has to have what it has time for, and so many of all that it cannot have been idle.
        for (seconds, kinds) in [(20, &[FaultKind::Kill][..]), (60, &FaultKind::ALL), (149, &FaultKind::ALL)] {
            let demanded = least(seconds, 5, &Capabilities::firm(), kinds);
            for seed in 0..20 {
                let steps = schedule(seed, seconds, 5, &Capabilities::firm(), kinds).concat();
                for (kind, least) in &demanded {
                    assert!(count(&steps, |step| step.kind == *kind) as u64 >= *least, "{kind:?} in {seconds} s");
                }
                assert!(steps.len() as u64 >= least_faults(seconds, 5, &Capabilities::firm(), kinds));
            }
            assert!(least_faults(seconds, 5, &Capabilities::firm(), kinds) >= seconds / 15, "{seconds} s");
            assert!(demanded.values().sum::<u64>() > 0, "{seconds} s");
        }
    }

    #[test]
    fn a_short_schedule_of_one_fault_kind_repeats_it() {
        for kind in FaultKind::ALL {
            let seconds = if kind.is_long() { 40 } else { 20 };
            assert!(schedule(1, seconds, 5, &Capabilities::firm(), &[kind]).concat().len() >= 2, "{kind:?}");
        }
    }
}

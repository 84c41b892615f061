//! Deliberate bugs (`src/core/mutant/table.rs`): the simulation must find each, by an invariant that the bug breaks. A
//! simulation that passes in spite of them proves nothing.

use std::collections::BTreeMap;
use std::fs;
use std::process::ExitCode;

use crate::local_reads::Scenario;
use crate::seeds::{Processes, kept};
use crate::trace::Tracing;
use crate::{cluster_keys, liveness, member_changes, stability};

/// Bugs, each with the invariant that finds it.
const MUTANTS: [(&str, &str); 26] = [
    ("fence-in-memory", "lost entries fence a node"),
    ("copies-take-part", "a member is one process"),
    ("forms-beside-silence", "one cluster"),
    ("replaces-two-at-once", "one voter at a time"),
    ("admits-any-list", "only the listed cluster"),
    ("keeps-wrong-connection", "right names heal"),
    ("remove-early", "nothing too early"),
    ("remove-replaced", "watch completeness"),
    ("remove-untold", "watch completeness"),
    ("remove-told-twice", "watch completeness"),
    ("follow-clock-jump", "a jump leaves nothing behind"),
    ("doubt-keeps-grants", "no new enemy"),
    ("doubt-ends-suspensions", "a doubt ends no suspension"),
    ("confirm-waits-for-disk", "reads need no disk"),
    ("commit-index-stays-held", "commit indexes arrive"),
    ("no-quorum", "no new enemy"),
    ("foreign-store", "stores apart"),
    ("wrong-version", "no new enemy"),
    ("replace-any-model", "only the named is replaced"),
    ("replace-any-schema", "only the named is replaced"),
    ("graph-misses-entry", "no new enemy"),
    ("point-confirms-early", "revocation barrier"),
    ("older-rows-win", "rows of a source"),
    ("deleted-rows-forgotten", "rows of a source"),
    ("rows-share-nothing", "rows of a source"),
    ("position-alone", "rows of a source"),
];
/// The same for bugs that only a run with local reads can show: one for each rule of leases, and two of early answers.
const MUTANTS_OF_LOCAL_READS: [(&str, &str); 10] = [
    ("write-skips-holders", "no new enemy"),
    ("reads-do-not-wait", "registers"),
    ("reads-do-not-wait", "linearizable answers"),
    ("read-lease-from-reply", "registers"),
    ("read-lease-without-majority", "registers"),
    ("read-lease-without-floor", "registers"),
    ("read-leases-end-with-leader", "registers"),
    ("read-lease-without-margin", "registers"),
    ("reverse-reads-unnoticed", "registers"),
    ("schema-change-unnoticed", "registers"),
];
/// The bugs that only the liveness mode can show.
const MUTANTS_OF_LIVENESS: [&str; 3] = ["follows-unresponsive-leader", "home-ignores-latency", "snapshot-starts-over"];
/// The same for the stability mode.
const MUTANTS_OF_STABILITY: [&str; 3] = ["own-queue-counts", "restart-ends-leader-lease", "downtime-counts"];
/// The same for the mode with cluster keys.
const MUTANTS_OF_KEYS: [(&str, &str); 4] = [
    ("removed-key-works", cluster_keys::STAYS_OUT),
    ("removed-key-commits", cluster_keys::STAYS_OUT),
    ("stale-node-accepts-keys", cluster_keys::STAYS_OUT),
    ("new-key-refused", cluster_keys::WORKS),
];
/// One of this many seeds, or a kept seed, must find a bug.
const SEEDS: u64 = 200;
/// The seed that last found each bug, in lines of the form `MUTANT, INVARIANT: SEED`.
const CATCHING_SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sim/mutant_seeds.txt");
/// A search prints its progress after this many seeds.
const PROGRESS_SEEDS: usize = 10;

fn read_catching_seeds() -> BTreeMap<String, u64> {
    let text = fs::read_to_string(CATCHING_SEEDS).expect("the file of the mutants' seeds is readable");
    let entries = text.lines().map(|line| line.split_once(": ").expect("each line has a bug and a seed"));
    entries.map(|(bug, seed)| (bug.to_owned(), seed.parse().expect("a seed is a number"))).collect()
}

fn record_catching_seed(bug: String, seed: u64) {
    let mut seeds = read_catching_seeds();
    seeds.insert(bug, seed);
    let lines: Vec<String> = seeds.iter().map(|(bug, seed)| format!("{bug}: {seed}\n")).collect();
    match fs::write(CATCHING_SEEDS, lines.concat()) {
        Ok(()) => println!("  recorded in {CATCHING_SEEDS}"),
        Err(error) => println!("  not recorded in {CATCHING_SEEDS}: {error}"),
    }
}

/// Runs seeds against each bug until it is found, beginning with the seed that found it last.
pub fn parent() -> ExitCode {
    let mut processes = Processes::new();
    let mut all = true;
    let only = std::env::var("QUORATE_SIM_MUTANTS").unwrap_or_default();
    let is_wanted = |mutant: &str| only.split(',').any(|part| mutant.contains(part));
    let usual: Vec<u64> = (1..=SEEDS).chain(kept()).collect();
    let with_local_reads: Vec<u64> = usual.iter().copied().filter(|seed| Scenario::of(*seed).is_some()).collect();
    let of_liveness: Vec<u64> = (liveness::FIRST_SEED..liveness::FIRST_SEED + SEEDS).collect();
    let of_stability: Vec<u64> = (stability::FIRST_SEED..stability::FIRST_SEED + SEEDS).collect();
    let of_membership: Vec<u64> = (member_changes::FIRST_SEED..member_changes::FIRST_SEED + SEEDS).collect();
    let of_keys: Vec<u64> = (cluster_keys::FIRST_SEED..cluster_keys::FIRST_SEED + SEEDS).collect();
    let bugs = (MUTANTS.map(|bug| (bug, &usual)).into_iter())
        .chain(MUTANTS_OF_LOCAL_READS.map(|bug| (bug, &with_local_reads)))
        .chain(MUTANTS_OF_LIVENESS.map(|mutant| ((mutant, liveness::INVARIANT), &of_liveness)))
        .chain(MUTANTS_OF_STABILITY.map(|mutant| ((mutant, stability::INVARIANT), &of_stability)))
        .chain(MUTANTS_OF_KEYS.map(|bug| (bug, &of_keys)))
        .chain([(("lag-counts-entries", member_changes::INVARIANT), &of_membership)]);
    for ((mutant, invariant), seeds) in bugs.filter(|((mutant, _), _)| is_wanted(mutant)) {
        processes.mutant = Some(mutant);
        let broken = format!("{invariant} is broken");
        let bug = format!("{mutant}, {invariant}");
        let last = read_catching_seeds().get(&bug).copied();
        let mut found = None;
        for (tried, seed) in last.into_iter().chain(seeds.iter().copied()).enumerate() {
            if processes.run(seed, 0, Tracing::Off).text.contains(&broken) {
                found = Some(seed);
                break;
            }
            if (tried + 1).is_multiple_of(PROGRESS_SEEDS) {
                println!("{mutant}: {} seeds tried", tried + 1);
            }
        }
        match found {
            Some(seed) => println!("{mutant}: {broken}, seed {seed}"),
            None => println!("{mutant}: not found by {SEEDS} seeds"),
        }
        if let Some(seed) = found.filter(|_| found != last) {
            record_catching_seed(bug, seed);
        }
        all &= found.is_some();
    }
    ExitCode::from(u8::from(!all))
}

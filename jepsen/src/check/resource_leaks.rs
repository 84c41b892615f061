//! Checks for leaks: the memory and open files (the "footprint") of a long-running node must level off.

use std::collections::BTreeMap;

use super::{Property, Record, Verdict};
use crate::history::ResourceUsage;

/// How long a process must have lived to show anything: caches and buffers fill at first.
const LONG_NS: u64 = 600_000_000_000;
/// How far the last quarter of a life may be above its second one, in percent.
const GROWTH_PERCENT: u64 = 25;
/// Growth that is allowed on top of that, however small the value was.
const GROWTH_KIB: u64 = 32 * 1024;
const GROWTH_FILES: u64 = 32;

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Footprint);
    for ((node, process), life) in lives(&record.footprints) {
        let early = quarter(&life, 1);
        let late = quarter(&life, 3);
        for (what, of, slack) in [
            ("KiB resident", resident as fn(&ResourceUsage) -> u64, GROWTH_KIB),
            ("open files", files as fn(&ResourceUsage) -> u64, GROWTH_FILES),
        ] {
            let before = median(early, of);
            let after = median(late, of);
            verdict.expect(after <= before + before * GROWTH_PERCENT / 100 + slack, &[], || {
                format!(
                    "node {node}, process {process}: {before} {what} in the second quarter of its life, {after} in its \
                         last"
                )
            });
        }
    }
    verdict
}

fn resident(footprint: &ResourceUsage) -> u64 {
    footprint.resident_kib
}

fn files(footprint: &ResourceUsage) -> u64 {
    footprint.files
}

/// The footprints of each process that lived long, by node and process.
fn lives(footprints: &[ResourceUsage]) -> BTreeMap<(usize, u32), Vec<ResourceUsage>> {
    let mut lives: BTreeMap<(usize, u32), Vec<ResourceUsage>> = BTreeMap::new();
    for footprint in footprints {
        lives.entry((footprint.node, footprint.process)).or_default().push(*footprint);
    }
    lives.retain(|_, life| life[life.len() - 1].time - life[0].time >= LONG_NS && life.len() >= 8);
    lives
}

fn quarter(life: &[ResourceUsage], number: usize) -> &[ResourceUsage] {
    &life[life.len() * number / 4..life.len() * (number + 1) / 4]
}

fn median(life: &[ResourceUsage], of: fn(&ResourceUsage) -> u64) -> u64 {
    let mut values: Vec<u64> = life.iter().map(of).collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic_record;

    fn growing(kib_each: u64, files_each: u64, step_ns: u64) -> Record {
        let mut record = synthetic_record::clean(1, 1);
        record.footprints = (0..40)
            .map(|at| ResourceUsage {
                time: at * step_ns,
                node: 1,
                process: 7,
                resident_kib: 100_000 + at * kib_each,
                files: 50 + at * files_each,
            })
            .collect();
        record
    }

    #[test]
    fn leak_checker_reports_growth_only_in_long_lived_processes() {
        for (kib, files, step, opportunities, violations) in [
            (0, 0, 20_000_000_000, 2, 0),
            (1_000, 1, 20_000_000_000, 2, 0),
            (10_000, 1, 20_000_000_000, 2, 1),
            (0, 5, 20_000_000_000, 2, 1),
            (10_000, 5, 20_000_000_000, 2, 2),
            (10_000, 5, 2_000_000_000, 0, 0),
        ] {
            let verdict = check(&growing(kib, files, step));
            assert_eq!((verdict.opportunities, verdict.violations), (opportunities, violations), "{kib} {files}");
        }
    }
}

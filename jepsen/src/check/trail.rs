//! Checks each node's trail (its change log files). A trail must have every entry of the log once, in order and with
//! all its updates, except in gaps that the trail declares. All nodes must have the same lines.

use std::collections::{BTreeMap, HashMap};

use super::{Property, Record, Verdict};
use crate::history::{LogEntry, Store, Trail, TrailContent, TrailLine, UpdateSum};

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Trail);
    if record.known_log().is_none() || record.trails.is_empty() {
        return verdict;
    }
    let mut logs = vec![(Store::Default, record.log.as_slice())];
    logs.extend(record.elsewhere.as_ref().map(|elsewhere| (Store::Tenant, elsewhere.log.as_slice())));
    let entries = logs.iter().flat_map(|(store, log)| log.iter().map(|entry| (entry.index, content_of(*store, entry))));
    let oracle = Oracle { entries: entries.collect(), stores: logs.iter().map(|(store, _)| *store).collect() };
    let mut hashes = HashMap::new();
    for trail in &record.trails {
        let changes = changes(&mut verdict, trail);
        compare(&mut verdict, trail, &changes, &oracle);
        for line in trail.lines.iter().filter(|line| line.content != TrailContent::Gap) {
            let (first, hash) = *hashes.entry((line.index, line.parts_before)).or_insert((trail.node, line.hash));
            if hash != line.hash {
                verdict.violation(&[], format!("nodes {first} and {} have other lines of {}", trail.node, line.index));
            }
        }
    }
    verdict
}

/// What every trail must have.
struct Oracle {
    entries: BTreeMap<u64, TrailContent>,
    /// The stores whose logs are known.
    stores: Vec<Store>,
}

/// What a trail must say of an entry.
fn content_of(store: Store, entry: &LogEntry) -> TrailContent {
    if entry.schema { TrailContent::Schema(store) } else { TrailContent::Updates(store, UpdateSum::of_entry(entry)) }
}

/// The whole changes and the gaps of a trail, each as one line. Reports lines that do not follow each other.
fn changes(verdict: &mut Verdict, trail: &Trail) -> Vec<TrailLine> {
    let node = trail.node;
    let mut changes: Vec<TrailLine> = Vec::with_capacity(trail.lines.len());
    let mut unfinished: Option<TrailLine> = None;
    for line in &trail.lines {
        let last = changes.last().map_or(0, |change| change.index);
        let mut change = *line;
        // A gap may begin with a change whose last parts were lost in a crash.
        let begun = unfinished.take().filter(|_| line.content != TrailContent::Gap);
        let is_next_part = begun.map_or(line.parts_before == 0, |begun| {
            begun.index == line.index && begun.parts_before + 1 == line.parts_before
        });
        if !is_next_part || line.previous != last || line.index <= last {
            verdict.violation(&[], format!("the trail of node {node} goes on after {last} with {line:?}"));
        }
        if line.content == TrailContent::Gap && !trail.may_have_gaps {
            verdict.violation(&[], format!("the trail of node {node} has a gap, although history has all: {line:?}"));
        }
        if let (Some(TrailContent::Updates(_, before)), TrailContent::Updates(store, sum)) =
            (begun.map(|begun| begun.content), line.content)
        {
            change.content = TrailContent::Updates(store, before.plus(sum));
        }
        if line.parts_after > 0 {
            unfinished = Some(change);
        } else {
            changes.push(change);
        }
    }
    changes
}

fn compare(verdict: &mut Verdict, trail: &Trail, changes: &[TrailLine], oracle: &Oracle) {
    let node = trail.node;
    let mut rest = changes.iter().peekable();
    for (index, expected) in oracle.entries.range(..=trail.through) {
        while rest.next_if(|change| change.index < *index).is_some() {}
        match rest.peek() {
            Some(gap) if gap.content == TrailContent::Gap && gap.previous < *index => {}
            Some(change) if change.index == *index => verdict.expect(change.content == *expected, &[], || {
                format!("the trail of node {node} has {change:?}, and the log {expected:?}")
            }),
            Some(_) | None => {
                verdict.expect(false, &[], || format!("the trail of node {node} lacks {index}, and states no gap"));
            }
        }
    }
    for change in changes.iter().filter(|change| change.index <= trail.through) {
        if let TrailContent::Updates(store, _) = change.content
            && oracle.stores.contains(&store)
            && !oracle.entries.contains_key(&change.index)
        {
            verdict.violation(&[], format!("the trail of node {node} has {}, which is not in the log", change.index));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic_record;

    fn violations(harm: impl FnOnce(&mut Trail)) -> u64 {
        let mut record = synthetic_record::clean(1, 12);
        harm(&mut record.trails[1]);
        check(&record).violations
    }

    /// Puts a gap in the place of the third line and the fourth.
    fn state_gap(trail: &mut Trail) {
        let first = trail.lines.remove(2);
        trail.lines[2] = TrailLine { previous: first.previous, content: TrailContent::Gap, ..trail.lines[2] };
    }

    #[test]
    fn only_a_stated_gap_excuses_a_missing_change() {
        assert_eq!(violations(|_| {}), 0);
        let with_short_history = |trail: &mut Trail| {
            trail.may_have_gaps = true;
            state_gap(trail);
        };
        assert_eq!(violations(with_short_history), 0);
        assert!(violations(state_gap) > 0);
        let hide = |trail: &mut Trail| {
            let hidden = trail.lines.remove(2);
            trail.lines[2].previous = hidden.previous;
        };
        assert!(violations(hide) > 0);
        assert!(violations(|trail| trail.lines.truncate(3)) > 0);
    }

    #[test]
    fn trail_checker_reports_repeated_reordered_partial_or_differing_lines() {
        let harms: [fn(&mut Trail); 5] = [
            |trail| trail.lines.insert(2, trail.lines[2]),
            |trail| trail.lines.swap(2, 3),
            |trail| trail.lines[2].parts_after = 1,
            |trail| trail.lines[2].hash += 1,
            |trail| trail.lines[2].content = TrailContent::Updates(Store::Default, UpdateSum::of_texts(["other"])),
        ];
        for (number, harm) in harms.into_iter().enumerate() {
            assert!(violations(harm) > 0, "{number}");
        }
    }
}

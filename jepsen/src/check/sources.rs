//! Checks the relationships that connectors derive from the rows of a source (an external file, database or identity
//! provider). A relationship of an outdated row version must never come back, even briefly. At the end, the cluster
//! must have exactly the relationships of the newest versions of all rows.

use std::collections::{BTreeMap, BTreeSet};

use super::{Property, Record, Verdict};
use crate::history::{LogEntry, Relationship, Row, Update};

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Sources);
    let Some(log) = record.known_log() else { return verdict };
    let mut there: BTreeSet<&Relationship> = BTreeSet::new();
    let mut newest: BTreeMap<&str, u64> = BTreeMap::new();
    for entry in log.iter().filter(|entry| entry.is_of_source()) {
        for update in &entry.updates {
            match update {
                Update::Touch(given) => {
                    there.insert(given);
                    came(&mut verdict, entry, given, &mut newest);
                }
                Update::Delete(gone) => {
                    there.remove(gone);
                }
            }
        }
    }
    // During a run, some rows are still on their way.
    if !record.rows.is_empty() {
        at_the_end(&mut verdict, &record.rows, &there);
    }
    verdict
}

/// Checks that a relationship unique to one version of a row is written once, and after those of earlier versions.
fn came<'a>(verdict: &mut Verdict, entry: &LogEntry, given: &'a Relationship, newest: &mut BTreeMap<&'a str, u64>) {
    let named = given.subject.id.strip_prefix('v').and_then(|version| version.parse::<u64>().ok());
    // A user of an identity provider holds the badge of the same name, in the first state alone.
    let Some(version) = named.or((given.subject.id == given.id).then_some(1)) else { return };
    let before = newest.get(given.id.as_str()).copied().unwrap_or_default();
    verdict.expect(version > before, &[], || {
        format!("at {}, {given} came back, and state {before} of its row had been there", entry.index)
    });
    newest.insert(&given.id, version.max(before));
}

fn at_the_end(verdict: &mut Verdict, rows: &[Row], there: &BTreeSet<&Relationship>) {
    let mut last: BTreeMap<&str, &Row> = BTreeMap::new();
    for row in rows {
        let known = last.entry(&row.key).or_insert(row);
        if row.version > known.version {
            *known = row;
        }
    }
    let wanted: BTreeSet<&Relationship> = last.values().flat_map(|row| &row.relationships).collect();
    for relationship in wanted.union(there) {
        let is_wanted = wanted.contains(relationship);
        let is_there = there.contains(relationship);
        verdict.expect(is_wanted == is_there, &[], || {
            if is_there {
                format!("{relationship} is there at the end, and no row gives it")
            } else {
                format!("{relationship} is not there at the end, and a row gives it")
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic_record;

    /// What the log has in each entry, with a sign before each user, against the states of one row.
    fn violations(log: &[&[&str]], states: &[(u64, &str)]) -> u64 {
        let badge = |user: &str| Relationship::of(&format!("{}:r#holder@user:{user}", Row::KIND));
        let update = |text: &&str| match text.split_at(1) {
            ("+", user) => Update::Touch(badge(user)),
            (_, user) => Update::Delete(badge(user)),
        };
        let entry = |(index, updates): (u64, &&[&str])| {
            let op = Some(LogEntry::name_of_source(Row::SOURCE));
            LogEntry { index, op, updates: updates.iter().map(update).collect(), schema: false }
        };
        let row = |(version, gives): &(u64, &str)| {
            let relationships = gives.split_whitespace().map(badge).collect();
            Row { key: "r".to_owned(), version: *version, relationships, enforced_at: None }
        };
        let log = (1..).zip(log).map(entry).collect();
        let rows = states.iter().map(row).collect();
        check(&Record { log, rows, ..synthetic_record::clean(1, 1) }).violations
    }

    #[test]
    fn source_checker_reports_resurrected_relationships_and_a_wrong_final_state() {
        let states = [(1, "v1"), (2, "v2 s1"), (1, "v1"), (3, "s1")];
        type Case<'a> = (&'a str, &'a [&'a [&'a str]], u64);
        let cases: [Case; 6] = [
            ("in turn", &[&["+v1"], &["-v1", "+v2", "+s1"], &["-v2"]], 0),
            ("one was left out", &[&["+v1"], &["-v1", "+s1"]], 0),
            ("an older one won", &[&["+v2", "+s1"], &["-v2", "-s1", "+v1"]], 3),
            ("for a moment", &[&["+v1"], &["-v1"], &["+v1"], &["-v1", "+s1"]], 1),
            ("a leaver came back", &[&["+r"], &["-r"], &["+r"], &["-r", "+s1"]], 1),
            ("never stored", &[&["+v1"]], 2),
        ];
        for (name, log, expected) in cases {
            assert_eq!(violations(log, &states), expected, "{name}");
        }
    }
}

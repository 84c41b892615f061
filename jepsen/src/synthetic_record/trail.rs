//! Adds complete trails (the nodes' change logs) to a synthetic record, a simulated valid run that tests the checkers.

use crate::check::Record;
use crate::history::{LogEntry, Store, Trail, TrailContent, TrailLine, UpdateSum};

/// The record with the trails of two nodes.
pub(super) fn with_trails(record: Record) -> Record {
    let elsewhere = record.elsewhere.iter().flat_map(|elsewhere| &elsewhere.log).map(|entry| (Store::Tenant, entry));
    let mut entries: Vec<(Store, &LogEntry)> = record.log.iter().map(|entry| (Store::Default, entry)).collect();
    entries.extend(elsewhere);
    entries.sort_by_key(|(_, entry)| entry.index);
    let mut lines = Vec::new();
    let mut previous = 0;
    for (store, entry) in entries {
        let updates = TrailContent::Updates(store, UpdateSum::of_entry(entry));
        let content = if entry.schema { TrailContent::Schema(store) } else { updates };
        lines.push(TrailLine { index: entry.index, previous, parts_before: 0, parts_after: 0, content, hash: 7 });
        previous = entry.index;
    }
    let trail = |node| Trail { node, through: previous, may_have_gaps: false, lines: lines.clone() };
    Record { trails: vec![trail(1), trail(2)], ..record }
}

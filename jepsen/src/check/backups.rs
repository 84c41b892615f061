//! Checks the backups made during a chaos run. A backup that reported success must be restorable, must equal the
//! replayed log at the backup's index, and must be no older than any answer given before the backup began.

use super::timeline::Timeline;
use super::{Property, Record, Verdict};
use crate::history::{ListingDigest, RestoredBackup, Store};
use crate::oracle::State;

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Backups);
    let timeline = Timeline::of(record);
    let mut backups = Vec::new();
    for fault in &record.faults {
        let Some(backup) = fault.backup() else { continue };
        let index = backup.index;
        verdict.expect(backup.failure.is_none(), &[], || {
            let failure = backup.failure.as_deref().unwrap_or_default();
            format!("the backup of node {:?} at {index} reported success, and {failure}", fault.nodes)
        });
        let (least, by) = timeline.before(fault.from);
        verdict.expect(index >= least, &[by], || format!("a backup is of {index}, and {least} was answered before"));
        backups.push(backup);
    }
    backups.sort_by_key(|backup| backup.index);
    compare(&mut verdict, Store::Default, record, &backups);
    if let Some(elsewhere) = &record.elsewhere {
        compare(&mut verdict, Store::Tenant, elsewhere, &backups);
    }
    verdict
}

/// Compares backups, which are in order, with the log of one store. The replay checks that the log says what was asked for.
fn compare(verdict: &mut Verdict, store: Store, record: &Record, backups: &[RestoredBackup]) {
    let Some(log) = record.known_log() else { return };
    let mut entries = log.iter().peekable();
    let mut state = State::default();
    for backup in backups {
        while let Some(entry) = entries.next_if(|entry| entry.index <= backup.index) {
            state.apply(&entry.updates);
        }
        for found in backup.listings.iter().filter(|listing| listing.store == store) {
            let right = ListingDigest::of(store, &found.kind, state.list(&found.kind, None));
            verdict.expect(*found == right, &[], || {
                format!("the backup at {} has {found:?}, and the oracle {right:?}", backup.index)
            });
        }
    }
}

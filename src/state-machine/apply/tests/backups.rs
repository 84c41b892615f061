//! Tests how one continuous backup process takes over a *place* (backup location) from another.

use super::*;
use crate::{BackupProgress, ChangeBackups, FullBackup, read_backups, read_full_backups};

fn report(place: &str, process: u64, replaces: u64, through: Option<u64>, is_last: bool) -> CommandBody {
    let progress = through.map(|index| BackupProgress { through: Revision::new(index), until: TimestampMs(index) });
    ChangeBackups::Report { place: place.to_owned(), process, replaces: Revision::new(replaces), progress, is_last }
        .into()
}

#[test]
fn another_process_takes_over_only_from_the_last_report_or_after_an_end() {
    let store = Arc::new(MemoryStore::new());
    let mut applier = Applier::open(Arc::clone(&store)).unwrap();
    let mut indexes = 1..;
    let mut is_taken =
        |body| applier.apply(&[entry(indexes.next().unwrap(), body)]).unwrap()[0].outcome == Outcome::Done;
    assert!(!is_taken(report("a", 7, 0, None, false)), "below its level");
    assert!(is_taken(raise(12, &[])));
    assert!(is_taken(report("a", 7, 0, None, false)) && is_taken(report("a", 7, 0, Some(3), false)));
    assert!(!is_taken(report("a", 8, 3, None, false)), "entry 4 is a later report");
    assert!(is_taken(report("a", 8, 4, None, false)) && !is_taken(report("a", 7, 0, Some(9), false)));
    assert!(is_taken(report("a", 8, 0, None, true)) && is_taken(report("a", 7, 0, None, false)));
    assert_eq!(read_backups(&*store).unwrap()["a"].progress.unwrap().through, Revision::new(3));
    let others =
        (0..limits::BACKUP_LOCATIONS).filter(|number| is_taken(report(&number.to_string(), 7, 0, None, false)));
    assert_eq!(others.count(), limits::BACKUP_LOCATIONS - 1);
    let full = FullBackup { taken: TimestampMs(5), interval_ms: 6 };
    let record = |place: &str| ChangeBackups::RecordFull { place: place.to_owned(), full }.into();
    assert!(!is_taken(record("a")), "below its level");
    assert!(is_taken(raise(13, &[])) && is_taken(record("a")) && is_taken(record("unknown")));
    assert_eq!(read_full_backups(&*store).unwrap(), [("a".to_owned(), full)].into());
    assert!(is_taken(ChangeBackups::Forget { place: "a".to_owned() }.into()));
    assert!(!read_backups(&*store).unwrap().contains_key("a") && read_full_backups(&*store).unwrap().is_empty());
}

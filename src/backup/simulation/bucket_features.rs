//! Tests backups in simulated buckets as companies set them up: with a long retention period, with locks, with versioning.

use std::collections::BTreeSet;
use std::time::Duration;

use super::bucket::archive;
use super::{World, pause, simulate};
use crate::Schedule;

/// The backups of which something was requested since the last call.
fn take_names(requests: &parking_lot::Mutex<Vec<String>>) -> BTreeSet<String> {
    let requests = std::mem::take(&mut *requests.lock());
    requests
        .iter()
        .filter_map(|path| path.split('/').next())
        .filter(|name| name.len() > 40)
        .map(str::to_owned)
        .collect()
}

#[test]
fn a_takeover_and_the_checks_read_no_old_backup() {
    simulate(0, async |mut world: World| {
        let restart = |world: &mut World, full_every| {
            world.schedule =
                Schedule { keep: Duration::from_secs(86_400), full_every: Duration::from_secs(full_every) };
            (0..2).for_each(|number| world.kill(number, 0));
        };
        restart(&mut world, 20);
        pause(200).await;
        restart(&mut world, 3_600);
        take_names(&world.bucket.lists);
        pause(30).await;
        let listing = archive(world.bucket.objects.fork()).listing().await.unwrap();
        let (finished, unfinished): (Vec<_>, Vec<_>) = listing.entries.iter().partition(|it| !it.is_unfinished());
        assert!(finished.len() >= 8, "{}", finished.len());
        let last = |count| {
            BTreeSet::from_iter(finished.iter().rev().take(count).chain(&unfinished).map(|entry| entry.name.clone()))
        };
        assert_eq!(take_names(&world.bucket.lists), last(2), "a new process lists no old log");

        take_names(&world.bucket.reads);
        world.write_and_wait(15).await.unwrap();
        pause(130).await;
        assert_eq!(take_names(&world.bucket.lists), last(1), "a check lists the current log");
        assert_eq!(take_names(&world.bucket.reads), last(1), "and reads no old manifest again");

        let process = world.site().status.process;
        let active = world.current().processes.iter().position(|(it, _)| *it.process.borrow() == process).unwrap();
        world.kill(active, 1_000);
        world.write_and_wait(15).await.unwrap();
        assert_eq!(take_names(&world.bucket.lists), last(2), "the standby lists no old log");
        assert_eq!(take_names(&world.bucket.reads), last(2), "and has read the old manifests while it waited");
    });
}

#[test]
fn a_locked_bucket_accepts_a_repeated_upload_only_of_the_same_content() {
    simulate(0, async |world: World| {
        world.bucket.weather.lock().refuses_overwrites = true;
        let archive = archive(world.connect());
        for _ in 0..2 {
            archive.put("object", b"same".into()).await.unwrap();
        }
        let refused = archive.put("object", b"else".into()).await.unwrap_err();
        assert!(refused.message.starts_with("cannot write") && refused.message.contains("locked"), "{refused}");
    });
}

#[test]
fn a_process_warns_once_of_a_bucket_with_versioning() {
    simulate(0, async |world: World| {
        let warnings = || world.bucket.notes.lock().iter().filter(|line| line.contains("keeps versions")).count();
        assert_eq!(warnings(), 0);
        world.bucket.weather.lock().keeps_versions = true;
        pause(150).await;
        assert_eq!(warnings(), 1);
    });
}

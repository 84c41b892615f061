//! Tests continuous backups under failures: damaged backup objects, changed encryption keys, and an old cluster that
//! comes back after a restore. A restore gives the latest state, or an error with the cause.

use std::fs;
use std::path::Path;

use super::bucket::{PRIVATE, PUBLIC};
use super::{ANN, LIMIT, Place, TOM, now, set, shipped, write};
use crate::harness::{Cluster, Fault, SCHEMA, Settings, copy_directory, delete, eventually, run_at, touch};

/// The private key of this one is lost.
const OTHER_PUBLIC: &str = "age17u6mtlkfek7cluv4vs0xmhrdprqsh47zl8ndf2sjhp796qnwmy0q25uqzr";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_previous_full_backup_and_both_logs_replace_a_damaged_one_on_a_new_volume_without_its_marker() {
    let mut cluster = Cluster::form(1).await;
    let place = Place::directory();
    fs::create_dir_all(Path::new(&place.address).join("lost+found")).unwrap();
    write(&cluster, 0, TOM).await;
    let shipper = place.ship(&cluster, &["--full-every", "2s"]);
    shipper.writes_bases(3).await;
    shipper.stop().await;
    fs::remove_file(Path::new(&place.address).join("quorate-backups")).unwrap();
    assert_eq!(place.backup("verify", &["--restore"]).await.code, Some(0));
    let shipper = place.ship(&cluster, &[]);
    shipper.says("going on").await;
    write(&cluster, 0, ANN).await;
    let before = now().await;
    cluster.client(0).write([delete(TOM)]).await.unwrap();
    shipper.stop().await;
    let file = place.file(place.bases().await.last().unwrap());
    let mut bytes = fs::read(&file).unwrap();
    bytes[20] ^= 1;
    fs::write(file, bytes).unwrap();
    assert_eq!(place.restore(&mut cluster, &[]).await.0, set(&[ANN]));
    assert_eq!(place.restore(&mut cluster, &["--at", &before]).await.0, set(&[ANN, TOM]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_site_that_comes_back_does_not_bury_the_restored_one() {
    let old = Cluster::form(1).await;
    let mut new = Cluster::form_beside(&old, 1).await;
    let (place, singles, aside) = (Place::directory(), Place::directory(), Place::directory());
    write(&old, 0, TOM).await;
    let mut old_shipper = place.ship(&old, &["--full-every", "3s"]);
    old_shipper.says("wrote the full backup").await;
    let before_the_restore = now().await;
    shipped(&old, 0, &old.client(0).write([touch(TOM)]).await.unwrap()).await;
    Fault::Pause.inflict(old_shipper.child.id());
    place.restore(&mut new, &[]).await;
    let after_the_restore = now().await;
    write(&new, 0, ANN).await;
    new.client(0).write([delete(ANN)]).await.unwrap();
    let replaced = old.status(0).await.lineage;
    let shipper = place.ship(&new, &["--replace-cluster", &replaced]);
    shipper.says("wrote the full backup").await;
    shipped(&new, 0, &new.client(0).write([delete(TOM)]).await.unwrap()).await;
    Fault::Resume.inflict(old_shipper.child.id());
    let status = eventually("its end", LIMIT, async || old_shipper.child.try_wait().unwrap().ok_or("it runs")).await;
    assert!(!status.success() && old_shipper.said().contains("was not restored from it"), "{}", old_shipper.said());

    // A process that never looks again would have written this.
    let later = aside.ship(&old, &[]);
    later.says("wrote the full backup").await;
    later.stop().await;
    let name = aside.bases().await[0]["name"].as_str().unwrap().to_owned();
    copy_directory(&Path::new(&aside.address).join(&name), &Path::new(&place.address).join(&name));
    for cluster in [&old, &new, &old] {
        let created =
            run_at(cluster, 0, &["backup", "create", "--to", &singles.address, "--replace-cluster", &replaced]).await;
        assert_eq!(created.code, Some(0), "{created:?}");
    }
    shipper.stop().await;
    let earlier = place.restore_to(&aside.home.path().join("earlier"), &["--at", &before_the_restore]).await;
    assert!(earlier.code == Some(0) && !earlier.err.contains("has replaced"), "{earlier:?}");
    // The old site has a log for that time, and the new cluster has none.
    let between = place.restore_to(&aside.home.path().join("between"), &["--at", &after_the_restore]).await;
    assert!(between.code != Some(0) && between.err.contains("no log of a continuous backup covers"), "{between:?}");
    for location in [place, singles] {
        assert_eq!(location.restore(&mut new, &[]).await.0, set(&[]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_restore_of_a_store_names_the_key_that_it_lacks() {
    let cluster = Cluster::form(1).await;
    let place = Place::directory();
    let key = place.home.path().join("key").display().to_string();
    fs::write(&key, PRIVATE).unwrap();
    assert_eq!(run_at(&cluster, 0, &["store", "create", "acme"]).await.code, Some(0));
    let schema = place.home.path().join("schema.zed").display().to_string();
    fs::write(&schema, SCHEMA).unwrap();
    assert_eq!(run_at(&cluster, 0, &["schema", "write", &schema, "--store", "acme"]).await.code, Some(0));
    let shipper = place.ship(&cluster, &["--encrypt-to", PUBLIC]);
    shipper.says("wrote the full backup").await;
    let at = now().await;
    shipper.stop().await;
    let shipper = place.ship(&cluster, &["--encrypt-to", OTHER_PUBLIC]);
    shipper.says("wrote the full backup").await;
    assert_eq!(run_at(&cluster, 0, &["store", "delete", "acme", "--yes"]).await.code, Some(0));
    shipper.stop().await;
    let restore = ["store", "restore", "acme", "--from", &place.address, "--at", &at, "--decrypt-with", &key];
    let refused = run_at(&cluster, 0, &restore).await;
    assert!(refused.code == Some(1) && refused.err.contains(OTHER_PUBLIC), "{refused:?}");
    assert!(refused.err.contains("--decrypt-with") && !refused.err.contains("--without-later"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_retention_applies_although_no_full_backup_can_be_written() {
    let mut cluster = Cluster::form(1).await;
    let mut place = Place::directory();
    write(&cluster, 0, TOM).await;
    let shipper = place.ship(&cluster, &["--full-every", "2s"]);
    shipper.writes_bases(4).await;
    shipper.stop().await;
    cluster.nodes[0].kill();
    cluster.nodes[0].start().await;
    write(&cluster, 0, ANN).await;
    cluster.client(0).snapshot().await.unwrap();
    // Like a full volume, this fails every full backup.
    let no_directory = place.home.path().join("file");
    fs::write(&no_directory, "").unwrap();
    place.variables.push(("TMPDIR", no_directory.display().to_string()));
    let shipper = place.ship(&cluster, &["--full-every", "2s", "--keep", "1s"]);
    shipper.says("cannot write a full backup").await;
    assert!(shipper.said().contains("removed "), "{}", shipper.said());
    drop(shipper);
    place.variables.clear();
    assert_eq!(place.restore(&mut cluster, &[]).await.0, set(&[TOM]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_waits_only_for_the_log_that_is_not_shipped() {
    let flags = ["--history-retain-ms", "1000", "--history-retain-entries", "3"].map(str::to_owned).into();
    let cluster = Cluster::form_with(1, Settings { flags, ..Settings::default() }).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &[]);
    shipper.says("wrote the full backup").await;
    shipped(&cluster, 0, &write(&cluster, 0, TOM).await).await;
    Fault::Pause.inflict(shipper.child.id());
    let deleted = cluster.client(0).write([delete(TOM)]).await.unwrap();
    let compact = async || run_at(&cluster, 0, &["cluster", "compact", "--zookie", &deleted.token]).await;
    eventually("a refusal for the backup", LIMIT, async || {
        write(&cluster, 0, ANN).await;
        let refused = compact().await;
        assert_ne!(refused.code, Some(0), "{refused:?}");
        refused.out.contains("still needs the log").then_some(()).ok_or(refused)
    })
    .await;
    Fault::Resume.inflict(shipper.child.id());
    eventually("a compaction", LIMIT, async || {
        Some(compact().await).filter(|ran| ran.code != Some(0)).map_or(Ok(()), Err)
    })
    .await;
    shipped(&cluster, 0, &write(&cluster, 0, ANN).await).await;
    assert_eq!(place.bases().await.len(), 1, "its log has no gap");
}

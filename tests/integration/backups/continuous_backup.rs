//! Tests `quorate backup run` (the shipper), which writes a base (a full backup) and then copies the Raft log after it
//! to a place (the backup location). The cluster, or one store, can then be restored to any point in time.

mod bad_days;
mod bucket;
mod one_store;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use quorate_consistency::Zookie;
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::wire::authzed::ZedToken;
use crate::harness::{
    Cluster, Fault, KEY, Load, Ran, SCHEMA, SETTLE_LIMIT, Settings, binary, copy_directory, delete, eventually,
    exactly, filter, fully, metric, put_back, run_at, run_command, touch,
};

const LIMIT: Duration = Duration::from_secs(90);
const TOM: &str = "document:plan#viewer@user:tom";
const ANN: &str = "document:plan#viewer@user:ann";

/// A backup location, with the settings that commands need to reach it.
struct Place {
    home: TempDir,
    address: String,
    variables: Vec<(&'static str, String)>,
}

impl Place {
    fn directory() -> Self {
        let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        Self { address: home.path().join("backups").display().to_string(), home, variables: Vec::new() }
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = binary();
        command.args(words).envs(self.variables.iter().cloned());
        command
    }

    /// Runs `quorate backup VERB PLACE`.
    async fn backup(&self, verb: &str, more: &[&str]) -> Ran {
        run_command(self.command(&[&["backup", verb, &self.address], more].concat()), LIMIT).await
    }

    async fn bases(&self) -> Vec<Value> {
        let listed = self.backup("list", &["--json"]).await;
        let mut bases: Vec<Value> = listed.out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        bases.sort_by_key(|base| base["log"]["from"].as_str().and_then(|time| time.parse::<jiff::Timestamp>().ok()));
        bases
    }

    fn shipper(&self, cluster: &Cluster, more: &[&str]) -> Command {
        let endpoints = Vec::from_iter(cluster.nodes.iter().map(|node| node.client_address.as_str())).join(",");
        self.command(
            &[&["backup", "run", "--to", &self.address, "--key", KEY, "--endpoint", &endpoints], more].concat(),
        )
    }

    fn ship(&self, cluster: &Cluster, more: &[&str]) -> Shipper {
        let log = self.home.path().join(format!("{:x}.log", rand::random::<u64>()));
        let child =
            self.shipper(cluster, more).stderr(File::create(&log).expect("writable")).spawn().expect("it starts");
        Shipper { child, log }
    }

    async fn restore_to(&self, data: &Path, more: &[&str]) -> Ran {
        let mut command = self.command(&[&["restore", "--json", "--from", &self.address], more].concat());
        command.arg("--data-dir").arg(data);
        run_command(command, LIMIT).await
    }

    /// Makes the first node one of a new cluster, and returns its documents and what the command said.
    async fn restore(&self, cluster: &mut Cluster, more: &[&str]) -> (BTreeSet<String>, Value) {
        cluster.nodes.iter_mut().filter(|node| node.runs()).for_each(|node| node.kill());
        fs::remove_dir_all(&cluster.nodes[0].data).expect("it is there");
        let restored = self.restore_to(&cluster.nodes[0].data, &[more, &["--open"]].concat()).await;
        assert_eq!(restored.code, Some(0), "{restored:?}");
        cluster.nodes[0].start().await;
        let client = cluster.client(0);
        let read = eventually("a read", SETTLE_LIMIT, async || client.read(filter("document"), fully()).await).await;
        (read.0.into_iter().collect(), restored.json())
    }

    /// The largest file of a base in a directory.
    fn file(&self, base: &Value) -> PathBuf {
        let directory = Path::new(&self.address).join(base["name"].as_str().expect("a name")).join("files");
        let files = fs::read_dir(directory).expect("files").map(|entry| entry.expect("readable"));
        files.max_by_key(|entry| entry.metadata().expect("readable").len()).expect("a file").path()
    }

    /// The objects with the log of a base in a directory, in order.
    fn segments(&self, base: &Value) -> Vec<PathBuf> {
        let directory = Path::new(&self.address).join(base["name"].as_str().expect("a name")).join("log");
        let all: BTreeSet<PathBuf> =
            fs::read_dir(directory).expect("a log").map(|entry| entry.expect("readable").path()).collect();
        all.into_iter().collect()
    }
}

/// A running `quorate backup run`. Dropping it kills it.
struct Shipper {
    child: Child,
    log: PathBuf,
}

impl Shipper {
    fn said(&self) -> String {
        fs::read_to_string(&self.log).expect("readable")
    }

    async fn says(&self, words: &str) {
        eventually(words, LIMIT, async || Some(self.said()).filter(|said| !said.contains(words)).map_or(Ok(()), Err))
            .await;
    }

    async fn writes_bases(&self, count: usize) {
        let written = || self.said().matches("wrote the full backup").count();
        eventually("more bases", LIMIT, async || (written() >= count).then_some(()).ok_or_else(|| self.said())).await;
    }

    async fn stop(mut self) {
        Fault::Terminate.inflict(self.child.id());
        let status =
            eventually("its end", LIMIT, async || self.child.try_wait().expect("a child").ok_or("it runs")).await;
        assert!(status.success() && self.said().contains("has all up to"), "{}", self.said());
    }
}

impl Drop for Shipper {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn index_of(token: &ZedToken) -> u64 {
    Zookie::decode(&token.token).expect("a zookie").revision.index()
}

/// Waits until the cluster knows that its backup has the write.
async fn shipped(cluster: &Cluster, node: usize, write: &ZedToken) {
    eventually("the backup has the write", LIMIT, async || {
        let backups = cluster.status(node).await.backups;
        if backups.iter().any(|backup| backup.index >= index_of(write)) { Ok(()) } else { Err(backups) }
    })
    .await;
}

async fn write(cluster: &Cluster, node: usize, tuple: &str) -> ZedToken {
    eventually("a write", SETTLE_LIMIT, async || cluster.client(node).write([touch(tuple)]).await).await
}

/// A time after all writes so far, and before all later ones.
async fn now() -> String {
    let millisecond = || jiff::Timestamp::now().as_millisecond();
    let time = millisecond() + 1;
    eventually("a later time", LIMIT, async || (millisecond() > time).then_some(()).ok_or(())).await;
    jiff::Timestamp::from_millisecond(time).expect("a time").to_string()
}

fn set(tuples: &[&str]) -> BTreeSet<String> {
    tuples.iter().map(ToString::to_string).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_state_comes_back_although_the_backup_and_the_leader_were_killed() {
    let settings = Settings { snapshot_after_entries: Some(50), keep_entries: Some(1_000), ..Settings::default() };
    let mut cluster = Cluster::form_with(3, settings).await;
    let place = Place::directory();
    let first = place.ship(&cluster, &[]);
    first.says("wrote the full backup").await;
    let second = place.ship(&cluster, &[]);
    second.says("this one waits").await;

    let mut load = Load::start(&cluster.clients(), 1);
    load.progress(40).await;
    let granted = write(&cluster, 0, TOM).await;
    load.progress(40).await;
    load.stop().await;
    let documents = async |cluster: &Cluster, node: usize, at: &ZedToken| -> BTreeSet<String> {
        let read = eventually("a read", SETTLE_LIMIT, async || {
            cluster.client(node).read(filter("document"), exactly(at)).await
        });
        read.await.0.into_iter().collect()
    };
    let at_grant = documents(&cluster, 0, &granted).await;
    let before = write(&cluster, 0, ANN).await;
    let (noon, at_noon) = (now().await, documents(&cluster, 0, &before).await);
    assert!(!second.said().contains("backing up"), "only one is active: {}", second.said());
    drop(first);
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let others = cluster.others(&[leader]);
    let other = cluster.leader_among(&others).await;
    let revoked = cluster.client(other).write([delete(TOM)]).await.unwrap();
    let at_end = documents(&cluster, other, &revoked).await;
    shipped(&cluster, other, &revoked).await;
    assert!(second.said().contains("going on after entry") && place.bases().await.len() == 1, "{}", second.said());
    let status = run_at(&cluster, other, &["cluster", "status"]).await;
    assert!(status.out.contains(&format!("backup to {}: up to index", place.address)), "{status:?}");
    drop(second);

    for more in [&[][..], &["--restore"]] {
        let verified = place.backup("verify", more).await;
        assert_eq!(verified.code, Some(0), "{verified:?}");
    }
    let (found, said) = place.restore(&mut cluster, &["--at", &granted.token]).await;
    assert_eq!((found, said["index"].as_u64()), (at_grant, Some(index_of(&granted))));
    let (found, said) = place.restore(&mut cluster, &["--at", &noon]).await;
    let last_write: jiff::Timestamp = said["last_write"].as_str().unwrap().parse().unwrap();
    assert!(found == at_noon && last_write <= noon.parse().unwrap(), "{said}");
    for time in ["2020-01-01T00:00:00Z", "2200-01-01T00:00:00Z"] {
        let refused = place.restore_to(&place.home.path().join("none"), &["--at", time]).await;
        assert!(refused.code == Some(1) && refused.err.contains("no log of a continuous backup covers"), "{refused:?}");
    }
    assert!(at_end.contains(ANN) && !at_end.contains(TOM));
    let (found, said) = place.restore(&mut cluster, &[]).await;
    assert_eq!(found, at_end);

    // The restored cluster goes on in the same place if it names the old one, and an empty one must not.
    let old = said["old_lineage"].as_str().unwrap();
    let refused = run_command(place.shipper(&cluster, &[]), LIMIT).await;
    assert!(refused.code == Some(1) && refused.err.contains(&format!("--replace-cluster {old}")), "{refused:?}");
    let again = place.ship(&cluster, &["--replace-cluster", old]);
    again.says("wrote the full backup").await;
    let last = write(&cluster, 0, "document:new#viewer@user:max").await;
    again.stop().await;
    let empty = Cluster::form_beside(&cluster, 1).await;
    let refused =
        run_command(place.shipper(&empty, &["--replace-cluster", said["lineage"].as_str().unwrap()]), LIMIT).await;
    assert!(refused.code == Some(1) && refused.err.contains("was not restored from it"), "{refused:?}");
    let refused = run_at(&empty, 0, &["backup", "create", "--to", &place.address]).await;
    assert!(refused.code == Some(1) && refused.err.contains("was not restored from it"), "{refused:?}");
    assert_eq!(empty.status(0).await.backups, []);
    let (found, said) = place.restore(&mut cluster, &[]).await;
    assert!(
        found.contains("document:new#viewer@user:max") && said["index"].as_u64() >= Some(index_of(&last)),
        "{said}"
    );
    assert_eq!(run_at(&cluster, 0, &["backup", "forget", "s3://other"]).await.code, Some(1));
    assert_eq!(run_at(&cluster, 0, &["backup", "forget", &place.address]).await.code, Some(0));
    assert_eq!(cluster.status(0).await.backups, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_has_moved_on_or_back_gets_a_new_base() {
    let mut cluster =
        Cluster::form_with(1, Settings { flags: vec!["--metrics-listen=127.0.0.1:0".into()], ..Settings::default() })
            .await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &[]);
    shipper.says("wrote the full backup").await;
    shipped(&cluster, 0, &write(&cluster, 0, TOM).await).await;
    let lag = metric(&cluster.nodes[0], &format!("quorate_backup_lag_seconds{{place=\"{}\"}}", place.address)).await;
    assert!(lag < 120.0, "{lag}");
    eventually("the age of the full backup", LIMIT, async || {
        cluster.status(0).await.backups[0].full_backup_age_ms.ok_or(())
    })
    .await;
    for (name, range) in [("age", 0.0..600.0), ("interval", 86_400.0..86_401.0)] {
        let name = format!("quorate_backup_full_{name}_seconds{{place=\"{}\"}}", place.address);
        assert!(range.contains(&metric(&cluster.nodes[0], &name).await), "{name}");
    }

    // A node keeps the log for a backup that is held up.
    Fault::Pause.inflict(shipper.child.id());
    let meanwhile = write(&cluster, 0, "document:other#viewer@user:tom").await;
    cluster.client(0).snapshot().await.unwrap();
    Fault::Resume.inflict(shipper.child.id());
    shipped(&cluster, 0, &meanwhile).await;
    shipper.stop().await;
    assert_eq!(place.bases().await.len(), 1);

    // But not beyond its restart.
    let image = place.home.path().join("image");
    cluster.nodes[0].stop().await;
    copy_directory(&cluster.nodes[0].data, &image);
    cluster.nodes[0].start().await;
    write(&cluster, 0, ANN).await;
    let in_gap = now().await;
    cluster.client(0).snapshot().await.unwrap();
    let shipper = place.ship(&cluster, &[]);
    shipper.says("no longer has the next one").await;
    shipper.says("wrote the full backup").await;
    shipper.stop().await;
    let listed = place.backup("list", &[]).await;
    assert!(place.bases().await[1]["log"]["gap_before"].is_object() && listed.out.contains("\ngap "), "{listed:?}");
    assert_eq!(place.restore_to(&place.home.path().join("none"), &["--at", &in_gap]).await.code, Some(1));

    // The volume goes back, and the cluster uses the same indexes for other writes.
    let shipped_index = cluster.status(0).await.applied_index;
    cluster.nodes[0].kill();
    put_back(&image, &cluster.nodes[0].data);
    cluster.nodes[0].start().await;
    while index_of(&write(&cluster, 0, "document:other#viewer@user:tom").await) <= shipped_index {}
    cluster.client(0).write([delete(TOM)]).await.unwrap();
    let shipper = place.ship(&cluster, &[]);
    shipper.says("has another history").await;
    shipper.says("wrote the full backup").await;
    shipper.stop().await;
    assert_eq!(place.restore(&mut cluster, &[]).await.0, set(&["document:other#viewer@user:tom"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_removes_old_full_backups_and_leaves_no_gap() {
    let mut cluster = Cluster::form(1).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &["--keep", "4s", "--full-every", "2s"]);
    shipper.says("wrote the full backup").await;
    write(&cluster, 0, TOM).await;
    shipper.says("removed ").await;
    shipper.stop().await;
    let bases = place.bases().await;
    assert!(bases.len() >= 3 && bases.iter().all(|base| base["log"]["gap_before"].is_null()), "{bases:?}");
    assert_eq!(place.restore(&mut cluster, &[]).await.0, set(&[TOM]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_base_is_removed_in_favour_of_a_damaged_one() {
    let cluster = Cluster::form(1).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &["--full-every", "1s"]);
    shipper.writes_bases(6).await;
    shipper.stop().await;
    let bases = place.bases().await;
    // The last stays whole, so that the backup goes on behind it.
    for base in &bases[1..bases.len() - 1] {
        let mut bytes = fs::read(place.file(base)).unwrap();
        bytes[0] ^= 1;
        fs::write(place.file(base), bytes).unwrap();
    }
    let shipper = place.ship(&cluster, &["--keep", "1s"]);
    shipper.says("an older full backup stays").await;
    shipped(&cluster, 0, &write(&cluster, 0, TOM).await).await;
    shipper.stop().await;
    assert_eq!(place.bases().await[0]["name"], bases[0]["name"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_base_that_has_lost_a_file_is_followed_by_a_new_one() {
    let mut cluster = Cluster::form(1).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &[]);
    shipper.says("wrote the full backup").await;
    shipper.stop().await;
    let lost = place.file(&place.bases().await[0]);
    fs::remove_file(&lost).unwrap();
    assert!(place.backup("list", &[]).await.err.contains("cannot be restored"));
    write(&cluster, 0, TOM).await;
    let shipper = place.ship(&cluster, &[]);
    shipper.says("is missing or truncated").await;
    shipper.says("wrote the full backup").await;
    shipper.stop().await;

    fs::write(lost.parent().unwrap().with_file_name("manifest"), "damaged").unwrap();
    let listed = place.backup("list", &[]).await;
    assert!(
        listed.code == Some(1) && listed.out.contains("restorable") && listed.err.contains("damaged"),
        "{listed:?}"
    );
    assert_eq!(place.restore(&mut cluster, &[]).await.0, set(&[TOM]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_and_restore_fail_on_a_damaged_or_incomplete_log() {
    let mut cluster = Cluster::form(1).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &[]);
    shipper.says("wrote the full backup").await;
    for tuple in [TOM, ANN] {
        shipped(&cluster, 0, &write(&cluster, 0, tuple).await).await;
    }
    shipper.stop().await;
    let segments = place.segments(&place.bases().await[0]);
    let fails = async |words: &str| {
        let data = place.home.path().join("none");
        for ran in [place.backup("verify", &["--restore"]).await, place.restore_to(&data, &[]).await] {
            assert!(ran.code == Some(1) && ran.err.contains(words), "{words}: {ran:?}");
        }
    };
    let whole = fs::read(&segments[0]).unwrap();
    fs::write(&segments[0], [&whole[1..], b"!"].concat()).unwrap();
    fails("does not match its hash").await;
    assert_eq!(place.backup("verify", &[]).await.code, Some(1));
    fs::remove_file(&segments[0]).unwrap();
    fails("lacks the entries after").await;
    assert_eq!(place.backup("verify", &[]).await.code, Some(1));
    fs::write(&segments[0], whole).unwrap();

    cluster.nodes[0].stop().await;
    cluster.nodes[0].variables.push(("QUORATE_MUTANT", "backup-skips-entry".into()));
    cluster.nodes[0].start().await;
    let shipper = place.ship(&cluster, &[]);
    shipper.says("going on").await;
    for _ in 0..60 {
        write(&cluster, 0, TOM).await;
    }
    shipper.stop().await;
    fails("is missing").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_does_not_silently_fall_back_to_an_older_full_backup() {
    let cluster = Cluster::form(1).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &["--full-every", "1s"]);
    shipper.writes_bases(2).await;
    shipper.stop().await;
    let shipper = place.ship(&cluster, &[]);
    shipper.says("going on").await;
    for tuple in [TOM, ANN] {
        shipped(&cluster, 0, &write(&cluster, 0, tuple).await).await;
    }
    shipper.stop().await;
    let segments = place.segments(place.bases().await.last().expect("a base"));
    let (last, earlier) = segments.split_last().expect("a log");
    let is_refused = async || {
        let ran = place.restore_to(&place.home.path().join("none"), &[]).await;
        assert!(ran.code == Some(1) && ran.err.contains("lacks the entries after"), "{ran:?}");
    };
    earlier.iter().for_each(|segment| fs::remove_file(segment).unwrap());
    is_refused().await;

    // An hour later, and without its manifest.
    let mut parts = Vec::from_iter(last.file_name().unwrap().to_str().unwrap().split('-').map(str::to_owned));
    parts[4] = (parts[4].parse::<u64>().unwrap() + 3_600_000).to_string();
    fs::rename(last, last.with_file_name(parts.join("-"))).unwrap();
    fs::remove_file(last.parent().unwrap().with_file_name("manifest")).unwrap();
    is_refused().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_log_is_kept_for_a_backup_that_has_not_read_since_a_restart() {
    let flags = ["--keep-log-mib=16", "--request-timeout-ms=60000", "--metrics-listen=127.0.0.1:0"];
    let mut cluster =
        Cluster::form_with(1, Settings { flags: flags.map(str::to_owned).into(), ..Settings::default() }).await;
    let place = Place::directory();
    let shipper = place.ship(&cluster, &[]);
    shipped(&cluster, 0, &write(&cluster, 0, TOM).await).await;
    shipper.stop().await;
    cluster.nodes[0].kill();
    cluster.nodes[0].start().await;
    let unshipped = index_of(&write(&cluster, 0, ANN).await) as f64;
    let noise: String = (0..100_000).map(|_| format!("{:032x}", rand::random::<u128>())).collect();
    for round in 0..26 {
        cluster.client(0).write_schema(&format!("{SCHEMA}\n// {round} {noise}\n")).await.unwrap();
    }
    let (size, purged) = ("quorate_store_bytes{part=\"log\"}", "quorate_log_position{position=\"purged\"}");
    let node = &cluster.nodes[0];
    // The node purges what the backup has.
    eventually("a purge of the large log", LIMIT, async || {
        let seen = (metric(node, size).await, metric(node, purged).await);
        if seen.1 > 0.0 { Ok(()) } else { Err(seen) }
    })
    .await;
    assert!(metric(node, purged).await < unshipped);
    assert_eq!(run_at(&cluster, 0, &["backup", "forget", &place.address]).await.code, Some(0));
    eventually("a purge of the rest", LIMIT, async || (metric(node, purged).await > unshipped).then_some(()).ok_or(()))
        .await;
}

//! Tests that a full disk causes no outage. The nodes' data is on small in-memory file systems, which needs root.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use tonic::{Code, Status};

use crate::harness::wire::authzed::ZedToken;
use crate::harness::{Client, Cluster, SETTLE_LIMIT, Settings, delete, eventually, fully, metric, run_at, skip, touch};

/// File systems that are unmounted when this is dropped.
#[derive(Default)]
struct SmallDisks(RefCell<Vec<PathBuf>>);

impl SmallDisks {
    fn mount(&self, at: &Path) -> bool {
        fs::create_dir_all(at).expect("the test's folder is writable");
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=32m,nr_inodes=1000", "none"]).arg(at).output();
        self.0.borrow_mut().push(at.to_owned());
        mounted.is_ok_and(|ended| ended.status.success())
    }

    /// A cluster with one for each node; `None` if this user cannot mount any.
    async fn cluster(size: usize) -> Option<(Cluster, Self)> {
        let probe = tempfile::tempdir().expect("a directory");
        if !Self::default().mount(probe.path()) {
            skip("mount", "a test of full disks cannot mount a file system");
            return None;
        }
        let disks = Self::default();
        let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
        let cluster = Cluster::form_each(size, Settings { flags, ..Settings::default() }, |_, node| {
            assert!(disks.mount(&node.data))
        })
        .await;
        Some((cluster, disks))
    }
}

impl Drop for SmallDisks {
    fn drop(&mut self) {
        for at in self.0.get_mut() {
            // Lazily: the nodes may still run.
            let _ = Command::new("umount").arg("-l").arg(at).output();
        }
    }
}

/// Writes a hundred relationships whose ids do not compress.
async fn write_many(client: &Client, relation: &str, round: usize) -> Result<ZedToken, Status> {
    let id = |n: usize| {
        (0..8).map(|part| blake3::hash(format!("{round} {n} {part}").as_bytes()).to_string()).collect::<String>()
    };
    client.write((0..100).map(|n| touch(&format!("document:{}#{relation}@user:bob", id(n))))).await
}

/// Takes up to `max_bytes` of the disk with `folder`.
fn take_space(directory: &Path, max_bytes: usize) {
    let mut file = File::create(directory.join("foreign")).expect("there is room for a name");
    (0..max_bytes / 4096).take_while(|_| file.write_all(&[1; 4096]).is_ok()).for_each(drop);
}

async fn may_view(client: &Client, user: &str) -> bool {
    let check = format!("document:plan#view@user:{user}");
    eventually("a check", SETTLE_LIMIT, async || client.check(&check, fully()).await).await.allowed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_runaway_import_is_refused_while_checks_and_revocations_go_on() {
    let Some((cluster, _disks)) = SmallDisks::cluster(3).await else { return };
    let client = cluster.client(cluster.others(&[cluster.leader().await])[0]);
    client.write(["tom", "ann"].map(|user| touch(&format!("document:plan#viewer@user:{user}")))).await.unwrap();
    let mut round = 0;
    let refused = loop {
        round += 1;
        assert!(round < 500, "the disks do not fill up");
        if let Err(refused) = write_many(&client, "viewer", round).await {
            break refused;
        }
    };
    assert!(round > 5 && refused.code() == Code::ResourceExhausted, "{round}: {refused:?}");
    assert!(refused.message().contains("nearly full"), "{refused:?}");
    assert!(may_view(&client, "tom").await && may_view(&client, "ann").await);
    client.write([delete("document:plan#viewer@user:tom")]).await.expect("a deletion");
    client.write([touch("document:plan#banned@user:ann")]).await.expect("a ban");
    for client in cluster.clients() {
        assert!(!may_view(&client, "tom").await && !may_view(&client, "ann").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joiner_without_room_for_the_snapshot_says_so_and_gets_no_vote() {
    let mut cluster = Cluster::form(1).await;
    let (joiner, disks) = (cluster.prepare_one_more(), SmallDisks::default());
    let data = cluster.nodes[joiner].data.clone();
    if !disks.mount(&data) {
        return skip("mount", "a test of full disks cannot mount a file system");
    }
    for round in 0..40 {
        write_many(&cluster.client(0), "viewer", round).await.unwrap();
    }
    cluster.client(0).snapshot().await.unwrap();
    take_space(&data, 28 << 20);
    cluster.nodes[joiner].start().await;
    let join = ["cluster", "join", "--peer", &cluster.nodes[0].peer_address];
    let refused = run_at(&cluster, joiner, &join).await;
    assert!(refused.code != Some(0) && refused.err.contains("disk is too small"), "{refused:?}");
    cluster.client(0).write([touch("document:plan#viewer@user:tom")]).await.expect("the first node needs no other");

    let status = run_at(&cluster, 0, &["cluster", "status", "--json"]).await;
    assert!(status.out.contains("NODE_NOT_CAUGHT_UP") && status.out.contains("disk is too small"), "{status:?}");
    let member = &status.json()["members"][1];
    assert!(member["voter"] == false && member["status"]["state_age_ms"].is_null(), "{member}");
    let compacted = run_at(&cluster, 0, &["cluster", "compact", "--node", "2"]).await;
    assert!(compacted.out.contains("is receiving a snapshot"), "{compacted:?}");

    fs::remove_file(data.join("foreign")).unwrap();
    let joined = run_at(&cluster, joiner, &join).await;
    assert!(joined.out.contains("is a voter") && may_view(&cluster.client(joiner), "tom").await, "{joined:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_go_on_while_a_majority_has_room() {
    let Some((cluster, _disks)) = SmallDisks::cluster(3).await else { return };
    let leader = cluster.leader().await;
    let followers = cluster.others(&[leader]);
    let grant = async |index: usize| cluster.client(index).write([touch("document:plan#viewer@user:tom")]).await;
    for (done, index) in followers.iter().enumerate() {
        take_space(&cluster.nodes[*index].data, 20 << 20);
        eventually("the node warns", SETTLE_LIMIT, async || {
            let codes = cluster.status(*index).await.warning_codes;
            let is_below = metric(&cluster.nodes[*index], "quorate_disk_below_reserve").await == 1.0;
            if codes == ["DISK_FULL"] && is_below { Ok(()) } else { Err(codes) }
        })
        .await;
        if done == 0 {
            grant(*index).await.expect("two of three have room");
        }
    }
    for index in 0..3 {
        let refused = eventually("a refusal", SETTLE_LIMIT, async || grant(index).await.err().ok_or("accepted")).await;
        assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "document:plan#viewer@user:ann\ndocument:plan#banned@user:tom\n").unwrap();
    let path = file.path().to_str().expect("a plain name");
    let imported =
        run_at(&cluster, leader, &["relationship", "import", path, "--batch", "1", "--in-flight", "1"]).await;
    assert!(imported.code == Some(1) && !imported.err.contains("--skip"), "{imported:?}");
    let client = cluster.client(leader);
    assert!(!may_view(&client, "tom").await && !may_view(&client, "ann").await, "only the ban is imported");
    fs::remove_file(cluster.nodes[followers[0]].data.join("foreign")).unwrap();
    eventually("there is room again", SETTLE_LIMIT, async || grant(followers[1]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_filled_its_disk_starts_again_on_it() {
    for by_itself in [true, false] {
        let Some((mut cluster, _disks)) = SmallDisks::cluster(1).await else { return };
        let client = cluster.client(0);
        client.write([touch("document:plan#viewer@user:tom")]).await.unwrap();
        // Bans are never refused.
        for round in 0.. {
            assert!(round < 1000, "the disk does not fill up");
            if round == 20 && !by_itself {
                take_space(&cluster.nodes[0].data, 64 << 20);
            }
            if write_many(&client, "banned", round).await.is_err() {
                break;
            }
        }
        assert!(!cluster.nodes[0].ended().await.success());
        assert!(cluster.nodes[0].log().contains("No space left"));

        cluster.nodes[0].start().await;
        let client = cluster.client(0);
        assert!(may_view(&client, "tom").await);
        client.write([delete("document:plan#viewer@user:tom")]).await.expect("a deletion");
        assert!(!may_view(&client, "tom").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_without_inodes_is_warned_of() {
    let Some((cluster, _disks)) = SmallDisks::cluster(1).await else { return };
    let foreign = cluster.nodes[0].data.join("foreign");
    fs::create_dir(&foreign).unwrap();
    let warns = async |expected: &[&str]| {
        eventually(&format!("the node warns of {expected:?}"), SETTLE_LIMIT, async || {
            let status = cluster.status(0).await;
            if status.warning_codes == expected { Ok(status.warnings.join("\n")) } else { Err(status.warnings) }
        })
        .await
    };
    let created = (0..1000).take_while(|name| File::create(foreign.join(name.to_string())).is_ok()).count();
    let warning = warns(&["DISK_FULL"]).await;
    assert!(created < 1000 && warning.contains("inodes free of 1000"), "{created}: {warning}");
    fs::remove_dir_all(&foreign).unwrap();
    warns(&[]).await;
}

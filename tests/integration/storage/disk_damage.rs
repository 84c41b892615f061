//! Tests that file corruption does not spread from one node's disk, or from one backup directory. A backup that reports
//! success can be restored, and is marked if it may be stale.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde_json::Value;

use crate::harness::{
    Client, Cluster, KEY, Ran, SETTLE_LIMIT, Settings, delete, eventually, filter, fully, metric, run, run_at, touch,
};

const LIMIT: Duration = Duration::from_secs(60);
const DOCUMENTS: usize = 1000;

fn text(path: &Path) -> &str {
    path.to_str().expect("the test's folders have plain names")
}

/// All files and directories below a directory.
fn tree(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| tree(&path).into_iter().chain([path])).collect()
}

/// The largest table file of relationships below a directory.
fn largest_table(directory: &Path) -> PathBuf {
    let family = b"tuples_by_resource";
    let tables = tree(directory).into_iter().filter_map(|path| {
        let content = fs::read(&path).ok().filter(|_| path.extension().is_none_or(|ending| ending == "sst"))?;
        // The number that ends every table file.
        let is_table = content.ends_with(&0x88e2_41b7_85f4_cff7_u64.to_le_bytes());
        (is_table && content.windows(family.len()).any(|part| part == family)).then_some((content.len(), path))
    });
    tables.max().expect("there is one").1
}

/// Flips a bit in place, so that all links to the file have it.
fn flip(path: &Path, at: u64) {
    let file = File::options().read(true).write(true).open(path).expect("writable");
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).expect("it is long enough");
    file.write_all_at(&[byte[0] ^ 4], at).expect("writable");
}

async fn fill(client: &Client) {
    client.write((0..DOCUMENTS).map(|n| touch(&format!("document:d{n}#viewer@user:u{n}")))).await.unwrap();
}

async fn back_up(cluster: &Cluster, index: usize, to: &Path) -> Ran {
    run_at(cluster, index, &["backup", "create", "--to", text(to), "--json"]).await
}

async fn restore(from: &Path, data: &Path) -> Ran {
    run(&["restore", "--from", text(from), "--data-dir", text(data), "--json"], LIMIT).await
}

/// Waits until the node warns of `file`, in its status and in its log.
async fn await_damage(cluster: &Cluster, index: usize, file: &Path) {
    let name = text(Path::new(file.file_name().expect("it has a name")));
    eventually("the node names its damaged file", SETTLE_LIMIT, async || {
        let status = cluster.status(index).await;
        let names = |said: &str| said.contains("own disk") && said.contains(name);
        let has_code = status.warning_codes.iter().any(|code| code == "FILE_DAMAGED");
        let is_told = status.warnings.iter().any(|said| names(said)) && cluster.nodes[index].log().lines().any(names);
        if has_code && is_told { Ok(()) } else { Err(status.warnings) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_damaged_file_hands_over_and_does_not_spread_the_damage() {
    let mut cluster = Cluster::form_with(3, Settings { keep_entries: Some(1), ..Settings::default() }).await;
    let home = tempfile::tempdir().unwrap();
    let damaged = cluster.leader().await;
    let others = cluster.others(&[damaged]);
    let (whole, absent) = (others[0], others[1]);
    fill(&cluster.client(damaged)).await;
    let had = cluster.assert_same_state().await;
    assert!(cluster.nodes[absent].stop().await.success());
    // Makes it write table files, which no snapshot has yet.
    assert_eq!(back_up(&cluster, damaged, &home.path().join("first")).await.code, Some(0));
    let file = largest_table(&cluster.nodes[damaged].data.join("state"));
    flip(&file, 100);

    cluster.client(damaged).snapshot().await.expect_err("the file is damaged");
    await_damage(&cluster, damaged, &file).await;
    eventually("it hands over", SETTLE_LIMIT, async || {
        (cluster.leader().await == whole).then_some(()).ok_or("it leads")
    })
    .await;
    let directory = home.path().join("second");
    let ran = back_up(&cluster, damaged, &directory).await;
    assert!(ran.code == Some(1) && ran.err.contains("damaged"), "{ran:?}");
    let both = [damaged, whole].map(|index| cluster.nodes[index].client_address.clone()).join(",");
    let ran =
        run(&["backup", "create", "--to", text(&directory), "--endpoint", &both, "--key", KEY, "--json"], LIMIT).await;
    assert_eq!(ran.json()["node_id"], cluster.status(whole).await.node_id, "{ran:?}");

    eventually("the log that the absent node needs is purged", SETTLE_LIMIT, async || {
        // Far from the damaged block: a node that needs it to apply an entry stops.
        cluster.client(whole).write([delete("document:z#viewer@user:z")]).await.map_err(|error| error.to_string())?;
        cluster.client(whole).snapshot().await.map_err(|error| error.to_string())?;
        let purged = cluster.status(whole).await.purged_index;
        if purged > had + 1 { Ok(()) } else { Err(purged.to_string()) }
    })
    .await;
    cluster.nodes[absent].start().await;
    cluster.assert_same_state().await;
    cluster.nodes[absent].logs("installed a snapshot").await;
    let read = async || cluster.client(absent).read(filter("document"), fully()).await;
    assert_eq!(eventually("it reads all", SETTLE_LIMIT, read).await.0.len(), DOCUMENTS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrubbing_finds_damage_in_unread_files() {
    let flags = ["--scrub-interval-ms", "100", "--metrics-listen", "127.0.0.1:0"].map(str::to_owned).into();
    let cluster = Cluster::form_with(1, Settings { flags, ..Settings::default() }).await;
    fill(&cluster.client(0)).await;
    let data = &cluster.nodes[0].data;
    let write_ahead = tree(&data.join("log")).into_iter().filter(|path| path.extension().is_some_and(|it| it == "log"));
    let mut write_ahead = write_ahead.max();
    assert!(write_ahead.is_some() && !cluster.nodes[0].log().contains("own disk"));
    for at in [8, 100] {
        // The write-ahead log first: a snapshot replaces it.
        let file = match write_ahead.take() {
            Some(file) => file,
            None => {
                cluster.client(0).snapshot().await.unwrap();
                largest_table(&data.join("state"))
            }
        };
        flip(&file, at);
        await_damage(&cluster, 0, &file).await;
        assert_eq!(metric(&cluster.nodes[0], "quorate_file_damaged").await, 1.0);
        flip(&file, at);
        eventually("a pass finds all files whole", SETTLE_LIMIT, async || {
            let codes = cluster.status(0).await.warning_codes;
            if codes.is_empty() { Ok(()) } else { Err(codes) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_after_a_snapshot_is_detected_by_a_backup_or_a_joining_node() {
    for by_backup in [true, false] {
        let mut cluster = Cluster::form(1).await;
        let home = tempfile::tempdir().unwrap();
        fill(&cluster.client(0)).await;
        cluster.client(0).snapshot().await.unwrap();
        let file = largest_table(&cluster.nodes[0].data.join("state"));
        flip(&file, 100);
        if by_backup {
            let ran = back_up(&cluster, 0, home.path()).await;
            assert!(ran.code == Some(1) && ran.err.contains("own disk"), "{ran:?}");
            await_damage(&cluster, 0, &file).await;
            continue;
        }
        let new = cluster.prepare_one_more();
        cluster.nodes[new].start().await;
        let joining = cluster.client(new);
        tokio::select! {
            joined = joining.join(vec![cluster.nodes[0].peer_address.clone()], true) => panic!("it joined: {joined:?}"),
            () = await_damage(&cluster, 0, &file) => {}
        }
        assert!(!cluster.nodes[new].log().contains("installed a snapshot"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_does_not_share_the_damage_of_earlier_ones() {
    let cluster = Cluster::form(1).await;
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join("backups");
    fill(&cluster.client(0)).await;
    assert_eq!(back_up(&cluster, 0, &directory).await.code, Some(0));
    let object = largest_table(&directory.join("objects"));
    flip(&object, 100);
    cluster.client(0).write([touch("document:more#viewer@user:tom")]).await.unwrap();
    let ran = back_up(&cluster, 0, &directory).await;
    assert!(ran.code == Some(0) && ran.err.contains("fetched again"), "{ran:?}");

    // Both are whole now, and verifying them takes no right to write: not even the time of a directory changes.
    let times = || -> Vec<(PathBuf, SystemTime)> {
        tree(&directory)
            .into_iter()
            .map(|path| (path.clone(), fs::metadata(path).unwrap().modified().unwrap()))
            .collect()
    };
    let before = times();
    let reader = File::open(directory.join("quorate-backups")).unwrap();
    reader.lock_shared().unwrap();
    let ran = run(&["backup", "verify", text(&directory)], LIMIT).await;
    assert!(ran.code == Some(0) && ran.out.lines().count() == 2, "{ran:?}");
    assert_eq!(times(), before);
    assert_eq!(restore(&directory, &home.path().join("whole")).await.code, Some(0));

    // As an earlier version made it of a damaged file: the hash is that of the damage.
    flip(&object, 100);
    let old = text(Path::new(object.file_name().unwrap()));
    let new = blake3::hash(&fs::read(&object).unwrap()).to_hex().to_string();
    fs::create_dir_all(directory.join("objects").join(&new[..2])).unwrap();
    fs::rename(&object, directory.join("objects").join(&new[..2]).join(&new)).unwrap();
    for manifest in tree(&directory.join("backups")) {
        let body = fs::read_to_string(&manifest).unwrap().split_once('\n').unwrap().1.replace(old, &new);
        fs::write(manifest, format!("quorate backup 1 blake3 {}\n{body}", blake3::hash(body.as_bytes()).to_hex()))
            .unwrap();
    }
    let data = home.path().join("damaged");
    for ran in [restore(&directory, &data).await, run(&["backup", "verify", text(&directory)], LIMIT).await] {
        assert!(ran.code == Some(1) && ran.err.contains("damaged") && ran.err.contains(".sst"), "{ran:?}");
    }
    assert!(!data.join("identity").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_node_backs_up_only_with_stale_and_restore_prefers_a_current_backup() {
    let mut cluster = Cluster::form(3).await;
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join("backups");
    let leader = cluster.leader().await;
    let behind = cluster.others(&[leader])[0];
    cluster.client(leader).write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    cluster.assert_same_state().await;
    assert!(cluster.nodes[behind].stop().await.success());
    cluster.client(leader).write([delete("document:plan#viewer@user:tom")]).await.unwrap();
    let current = back_up(&cluster, leader, &directory).await.json();
    for index in cluster.others(&[behind]) {
        cluster.nodes[index].kill();
    }
    cluster.nodes[behind].start().await;

    let refused = back_up(&cluster, behind, &directory).await;
    assert!(refused.code == Some(1) && refused.err.contains("--stale"), "{refused:?}");
    let stale = run_at(&cluster, behind, &["backup", "create", "--to", text(&directory), "--stale", "--json"]).await;
    assert!(stale.json()["stale"] == true && current["stale"] == false, "{stale:?} {current}");
    let listed = run(&["backup", "list", text(&directory), "--json"], LIMIT).await;
    let marks: Vec<Value> =
        listed.out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["stale"].clone()).collect();
    assert_eq!(marks, [true, false], "{listed:?}");
    assert_eq!(restore(&directory, &home.path().join("default")).await.json()["name"], current["name"]);
    let index = stale.json()["index"].to_string();
    let data = home.path().join("named");
    let ran = run(&["restore", "--from", text(&directory), "--data-dir", text(&data), "--at", &index], LIMIT).await;
    assert!(ran.code == Some(0) && ran.err.contains("stale"), "{ran:?}");
}

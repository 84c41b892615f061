//! Tests the trail (the change log that each node writes to files). Each node's trail has every change of the cluster
//! once and in order, despite kills, restores and floods of denied requests, and marks any gap.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_wire::quorate::v1::history_service_client::HistoryServiceClient;
use serde_json::{Value, json};
use tonic::Request;
use tonic::transport::Channel;

use crate::harness::wire::cluster::{ReadTrailRequest, ReadTrailResponse};
use crate::harness::{
    Cluster, KEY, Load, Node, Ran, SCHEMA, SETTLE_LIMIT, Settings, binary, copy_directory, eventually, filter, fully,
    minimize, put_back, run, run_at, run_command, touch,
};

const KEY_NAME: &str = "client.keys[0]";

fn directory(node: &Node) -> PathBuf {
    node.data.with_extension("trail")
}

fn with_trail(_: usize, node: &mut Node) {
    node.flags.push(format!("--audit-changes={}", directory(node).display()));
}

fn files(node: &Node) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory(node)).into_iter().flatten();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// The whole lines of a node's trail, without their hash chain.
fn lines(node: &Node) -> Vec<Value> {
    let text: String = files(node).iter().map(|path| fs::read_to_string(path).unwrap_or_default() + "\n").collect();
    let mut lines: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    for line in &mut lines {
        assert!(line.as_object_mut().unwrap().remove("chain").is_some(), "{line}");
    }
    lines
}

async fn read_trail(node: &Node, after_index: u64, limit: u32) -> Result<ReadTrailResponse, tonic::Status> {
    let channel = Channel::from_shared(format!("http://{}", node.client_address)).unwrap().connect_lazy();
    let mut client = HistoryServiceClient::new(channel);
    let mut request = Request::new(ReadTrailRequest { after_index, limit });
    request.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().unwrap());
    client.read_trail(request).await.map(tonic::Response::into_inner)
}

/// The trail of a node, once it ends with the newest change of the cluster.
async fn whole(node: &Node) -> Vec<Value> {
    eventually("the trail has the newest change", SETTLE_LIMIT, async || {
        let end = read_trail(node, 0, 0).await.map_err(|status| status.to_string())?;
        let lines = lines(node);
        let is_whole = lines.last().is_some_and(|last| {
            last["lineage"] == end.lineage.as_str()
                && last["index"].as_u64() >= Some(end.newest_index)
                && last["part"] == last["parts"]
        });
        if is_whole { Ok(lines) } else { Err(format!("{end:?}, but {:?}", lines.last())) }
    })
    .await
}

async fn must(cluster: &Cluster, index: usize, args: &[&str]) -> Ran {
    let ran = run_at(cluster, index, args).await;
    assert_eq!(ran.code, Some(0), "{args:?}: {ran:?}");
    ran
}

fn has(line: &Value, expected: &Value) -> bool {
    match expected {
        Value::Object(fields) => fields.iter().all(|(name, value)| has(&line[name], value)),
        other => line == other,
    }
}

/// The one line that has these fields.
fn only<'a>(lines: &'a [Value], expected: &Value) -> &'a Value {
    let found: Vec<&Value> = lines.iter().filter(|line| has(line, expected)).collect();
    assert_eq!(found.len(), 1, "{expected} in {lines:#?}");
    found[0]
}

fn relationships(lines: &[Value]) -> Vec<&str> {
    let lists = lines.iter().filter_map(|line| line["relationships"].as_array());
    lists.flatten().map(|text| text.as_str().unwrap()).collect()
}

/// Each change names the one before it.
fn assert_continuous(lines: &[Value]) {
    let mut last = &json!(0);
    for line in lines {
        assert_eq!(&line["previous"], last, "{line}");
        if line["part"] == line["parts"] {
            last = &line["index"];
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_change_has_its_time_key_and_reason() {
    let settings = Settings { flags: vec!["--history-expired-grace-ms=1000".into()], ..Settings::default() };
    let cluster = Cluster::form_each(1, settings, with_trail).await;
    let node = &cluster.nodes[0];
    let began = jiff::Timestamp::now();
    let eve = "document:pay#viewer@user:eve";
    must(&cluster, 0, &["relationship", "touch", eve, "--reason", "stand-in"]).await;
    must(&cluster, 0, &["relationship", "delete", eve, "--reason", "is back"]).await;
    let many: Vec<String> = (0..250).map(|number| format!("document:d{number}#viewer@user:ann")).collect();
    cluster.client(0).write(many.iter().map(|text| touch(text)).collect::<Vec<_>>()).await.unwrap();
    must(&cluster, 0, &["relationship", "delete", "--subject-type", "user", "--subject-id", "ann", "--yes"]).await;
    let so_far = whole(node).await;
    let deletion = only(&so_far, &json!({ "event": "delete", "part": 1, "parts": 3 }));
    must(&cluster, 0, &["relationship", "undo", deletion["zookie"].as_str().unwrap(), "--yes"]).await;
    must(&cluster, 0, &["floor", "set", "document=fully-consistent"]).await;
    must(&cluster, 0, &["subject", "suspend", "user:tom", "--reason", "phished", "--all-stores"]).await;
    must(&cluster, 0, &["subject", "resume", "user:tom", "--all-stores"]).await;
    must(&cluster, 0, &["subject", "suspend", "user:kim", "--reason", "on leave", "--until", "2s"]).await;
    must(&cluster, 0, &["store", "create", "acme"]).await;
    let schema = node.data.with_extension("zed");
    let expiring = "use expiration\ndefinition user {}\ndefinition door { relation guest: user with expiration }";
    fs::write(&schema, expiring).unwrap();
    must(&cluster, 0, &["schema", "write", schema.to_str().unwrap(), "--store", "acme"]).await;
    let guest = format!("door:1#guest@user:eve[expiration:{:.0}]", jiff::Timestamp::now() + Duration::from_secs(3));
    must(&cluster, 0, &["relationship", "touch", &guest, "--store", "acme"]).await;
    eventually("what ends by itself has ended", SETTLE_LIMIT, async || {
        let events: BTreeSet<String> = lines(node).iter().map(|line| line["event"].to_string()).collect();
        if events.contains("\"expire\"") && events.contains("\"suspension_end\"") { Ok(()) } else { Err(events) }
    })
    .await;
    must(&cluster, 0, &["store", "delete", "acme", "--yes"]).await;

    let lines = whole(node).await;
    assert_continuous(&lines);
    let digest = blake3::hash(SCHEMA.as_bytes()).to_hex();
    for expected in [
        json!({ "event": "schema", "store_name": "default", "details": { "schema": { "blake3": digest.as_str() } } }),
        json!({ "event": "write", "reason": "stand-in", "relationships": [format!("touch {eve}")] }),
        json!({ "event": "delete", "reason": "is back", "relationships": [format!("delete {eve}")] }),
        json!({ "event": "delete", "part": 3, "details": { "filter": { "subject": { "subject_id": "ann" } } } }),
        json!({ "event": "floors", "details": { "floors": ["document=fully_consistent"] } }),
        json!({ "event": "suspend", "subjects": ["user:tom"], "reason": "phished", "store_name": null }),
        json!({ "event": "resume", "subjects": ["user:tom"], "details": { "all_stores": true } }),
        json!({ "event": "store", "store_name": "acme", "details": { "action": "create" } }),
        json!({ "event": "write", "store_name": "acme" }),
        json!({ "event": "store", "store_name": "acme", "details": { "action": "delete" } }),
    ] {
        assert_eq!(only(&lines, &expected)["key"], KEY_NAME, "{expected}");
    }
    only(&lines, &json!({ "event": "suspension_end", "subjects": ["user:kim"], "key": null }));
    only(&lines, &json!({ "event": "expire", "store_name": "acme", "key": null }));
    let time: jiff::Timestamp =
        only(&lines, &json!({ "reason": "stand-in" }))["time"].as_str().unwrap().parse().unwrap();
    assert!(began - Duration::from_secs(1) < time && time < jiff::Timestamp::now(), "{time}");
    for (event, verb) in [("write", "touch"), ("delete", "delete"), ("undo", "touch")] {
        let of_event: Vec<Value> = lines.iter().filter(|line| line["event"] == event).cloned().collect();
        let found = relationships(&of_event);
        assert!(many.iter().all(|text| found.contains(&format!("{verb} {text}").as_str())), "{event}: {found:?}");
    }
    let told = read_trail(node, 0, 1_000).await.unwrap().lines;
    assert_eq!(told.iter().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<Value>>(), lines);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_have_every_write_once_after_kills_and_the_members_with_their_key() {
    let mut cluster = Cluster::form_each(3, Settings::default(), with_trail).await;
    let mut load = Load::start(&cluster.clients(), 2);
    for _ in 0..2 {
        load.progress(60).await;
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill();
        // As after a power cut: the end is gone, and the last line is torn.
        let file = fs::File::options().write(true).open(files(&cluster.nodes[leader]).last().unwrap()).unwrap();
        file.set_len(file.metadata().unwrap().len() * 2 / 3).unwrap();
        cluster.nodes[leader].start().await;
    }
    load.progress(60).await;
    load.stop().await;
    let followers = cluster.others(&[cluster.leader().await]);
    let demoted = cluster.status(followers[0]).await.node_id.to_string();
    must(&cluster, followers[1], &["cluster", "demote", &demoted]).await;
    cluster.assert_same_state().await;

    let lines = whole(&cluster.nodes[0]).await;
    assert_continuous(&lines);
    let (stored, _) = cluster.client(0).read(filter("document"), fully()).await.unwrap();
    let written = relationships(&lines);
    assert_eq!((written.len(), written.iter().collect::<BTreeSet<_>>().len()), (stored.len(), stored.len()));
    let members: Vec<&Value> = lines.iter().filter(|line| line["event"] == "members").collect();
    assert_eq!(members.len(), 7, "two were admitted, added and promoted, and one demoted: {members:#?}");
    assert!(members.iter().all(|line| line["key"] == KEY_NAME), "{members:#?}");
    let voters = |field: &str| {
        members[6]["details"][field].as_array().unwrap().iter().filter(|member| member["voter"] == true).count()
    };
    assert_eq!((voters("before"), voters("members")), (3, 2));
    for node in &cluster.nodes[1..] {
        assert_eq!(whole(node).await, lines, "{}", node.name);
    }
}

async fn offline(args: &[&str], data: &Path) {
    let mut command = binary();
    command.args(args).arg("--data-dir").arg(data);
    let ran = run_command(command, Duration::from_secs(60)).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

async fn grant(cluster: &Cluster, name: &str) {
    cluster.leader().await;
    cluster.client(0).write([touch(&format!("document:{name}#viewer@user:tom"))]).await.unwrap();
}

/// The documents that were granted, and the foundings between them.
fn story(lines: &[Value]) -> Vec<String> {
    let told = lines.iter().filter_map(|line| match line["event"].as_str()? {
        "write" => line["relationships"][0].as_str()?.split([':', '#']).nth(1),
        event @ ("restore" | "recover" | "gap") => Some(event),
        _ => None,
    });
    told.map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_trail_records_restores_and_recoveries_and_keeps_the_lost_changes() {
    let mut cluster = Cluster::form_each(1, Settings::default(), with_trail).await;
    let data = cluster.nodes[0].data.clone();
    let backups = data.with_extension("backups").display().to_string();
    grant(&cluster, "kept").await;
    must(&cluster, 0, &["backup", "create", "--to", &backups]).await;
    grant(&cluster, "lost").await;
    for name in ["first", "second"] {
        assert!(cluster.nodes[0].stop().await.success());
        fs::remove_dir_all(&data).unwrap();
        offline(&["restore", "--from", &backups], &data).await;
        cluster.nodes[0].start().await;
        grant(&cluster, name).await;
    }
    let lineage = cluster.status(0).await.lineage;
    // A lone voter needs no recovery.
    let other = cluster.add_node().await;
    cluster.assert_same_state().await;
    drop(cluster.nodes.remove(other));
    cluster.nodes[0].kill();
    offline(&["recover", "--abandon-cluster", &lineage], &data).await;
    cluster.nodes[0].start().await;
    // That change is a line too, and must not come after the first copy of the trail.
    eventually("the recovered node has stored its address", SETTLE_LIMIT, async || {
        let members = cluster.status(0).await.members;
        if members.iter().any(|member| member.peer_address == cluster.nodes[0].peer_address) {
            Ok(())
        } else {
            Err(members)
        }
    })
    .await;
    grant(&cluster, "last").await;
    let old = whole(&cluster.nodes[0]).await;
    assert_eq!(story(&old), ["kept", "lost", "restore", "first", "restore", "second", "recover", "last"]);
    only(&old, &json!({ "event": "recover", "details": { "from_lineage": lineage } }));
    must(&cluster, 0, &["audit", "verify", "--cluster", directory(&cluster.nodes[0]).to_str().unwrap()]).await;

    assert!(cluster.nodes[0].stop().await.success());
    fs::remove_dir_all(directory(&cluster.nodes[0])).unwrap();
    cluster.nodes[0].start().await;
    let new = whole(&cluster.nodes[0]).await;
    assert_eq!(story(&new), ["kept", "restore", "second", "recover", "last"]);
    assert!(new.iter().all(|line| old.contains(line)), "a change has one line, whenever it is copied: {new:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_trail_marks_a_gap_for_collected_history() {
    let settings = Settings { history: Some((1_000, 2)), ..Settings::default() };
    let mut cluster = Cluster::form_with(1, settings).await;
    grant(&cluster, "missed").await;
    let missed = read_trail(&cluster.nodes[0], 0, 0).await.unwrap().newest_index;
    for name in ["a", "b", "c"] {
        grant(&cluster, name).await;
    }
    eventually("history is released", SETTLE_LIMIT, async || {
        let oldest = cluster.status(0).await.oldest_index;
        if oldest >= missed { Ok(()) } else { Err(oldest) }
    })
    .await;
    assert!(cluster.nodes[0].stop().await.success());
    with_trail(0, &mut cluster.nodes[0]);
    cluster.nodes[0].start().await;
    grant(&cluster, "late").await;

    let lines = whole(&cluster.nodes[0]).await;
    assert_continuous(&lines);
    let ended = json!({ "event": "gap", "details": { "cause": "history_ended" } });
    assert!(lines.iter().any(|line| has(line, &ended) && line["index"].as_u64() >= Some(missed)), "{lines:#?}");
    assert_eq!(story(&lines).last().map(String::as_str), Some("late"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_flood_of_denials_pushes_a_change_out() {
    let adapt = |index: usize, node: &mut Node| {
        with_trail(index, node);
        node.flags.push(format!("--audit-file={}", node.data.with_extension("audit").display()));
        node.flags.extend(["--audit-max-mib=1", "--audit-keep-files=0"].map(str::to_owned));
    };
    let cluster = Cluster::form_each(1, Settings::default(), adapt).await;
    let node = &cluster.nodes[0];
    grant(&cluster, "payment").await;
    let client = cluster.client(0);
    let denied = format!("document:{}#view@user:eve", "x".repeat(1_000));
    eventually("denials have rotated the grant out of the audit log", Duration::from_secs(60), async || {
        for _ in 0..100 {
            assert!(!client.check(&denied, minimize()).await.unwrap().allowed);
        }
        let text = fs::read_to_string(node.data.with_extension("audit")).unwrap_or_default();
        if text.contains("document:payment") { Err(text.len()) } else { Ok(()) }
    })
    .await;
    assert_eq!(story(&whole(node).await), ["payment"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_rewrites_trail_files_that_were_deleted_emptied_or_moved() {
    let cluster = Cluster::form_each(1, Settings::default(), with_trail).await;
    let node = &cluster.nodes[0];
    grant(&cluster, "payment").await;
    let before = whole(node).await;
    let newest = || files(node).pop().unwrap();
    fs::remove_file(newest()).unwrap();
    assert_eq!(whole(node).await, before, "deleted");
    fs::File::create(newest()).unwrap();
    assert_eq!(whole(node).await, before, "emptied");
    fs::rename(directory(node), node.data.with_extension("moved")).unwrap();
    assert_eq!(whole(node).await, before, "moved");
    node.logs("was deleted, moved or shortened").await;
    assert!(fs::File::open(directory(node)).unwrap().try_lock().is_err(), "the new directory is locked, too");
    must(&cluster, 0, &["audit", "verify", "--cluster", directory(node).to_str().unwrap()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_start_without_a_directory_of_its_own() {
    let cluster = Cluster::form_each(1, Settings::default(), with_trail).await;
    let node = &cluster.nodes[0];
    let data = node.data.with_extension("second").display().to_string();
    for (directory, problem) in [(directory(node), "another process"), (files(node).remove(0), "audit.changes")] {
        let listen = ["--client-listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
        let serve = ["serve", "--key", KEY, "--data-dir", &data, "--audit-changes", directory.to_str().unwrap()];
        let ran = run(&[&serve[..], &listen[..]].concat(), Duration::from_secs(20)).await;
        assert!(ran.code != Some(0) && ran.err.contains(problem), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_volume_is_set_back_the_trail_says_so_and_misses_no_change() {
    // The new history ends before the old one, or beyond it.
    for (lost, later) in [(9, 1), (1, 4)] {
        let mut cluster = Cluster::form_each(1, Settings::default(), with_trail).await;
        let write = async |cluster: &Cluster, name: &str, count: usize| {
            for number in 0..count {
                must(cluster, 0, &["relationship", "touch", &format!("document:{name}{number}#viewer@user:tom")]).await;
            }
        };
        write(&cluster, "kept", 1).await;
        let image = cluster.nodes[0].data.with_extension("image");
        cluster.nodes[0].stop().await;
        copy_directory(&cluster.nodes[0].data, &image);
        cluster.nodes[0].start().await;
        write(&cluster, "lost", lost).await;
        whole(&cluster.nodes[0]).await;
        cluster.nodes[0].stop().await;
        put_back(&image, &cluster.nodes[0].data);
        cluster.nodes[0].start().await;
        write(&cluster, "later", later).await;
        let found = eventually("the later changes are copied", SETTLE_LIMIT, async || {
            let found = lines(&cluster.nodes[0]);
            if relationships(&found).len() == 1 + lost + later { Ok(found) } else { Err(found) }
        })
        .await;
        only(&found, &json!({ "event": "gap", "details": { "cause": "history_replaced" } }));
        let trail = directory(&cluster.nodes[0]);
        let searched =
            run(&["audit", "search", trail.to_str().unwrap(), "--resource", "document:later0"], SETTLE_LIMIT).await;
        assert!(searched.out.contains("later0") && searched.err.contains("volumes were set back"), "{searched:?}");
    }
}

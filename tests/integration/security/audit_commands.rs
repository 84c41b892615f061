//! Tests `quorate audit search` and `quorate audit verify` on the audit logs and trails (change logs) of real nodes.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_audit::{SegmentDirectory, SegmentOptions, TrailEvent, TrailLine};
use serde_json::Value;

use crate::harness::{Cluster, Ran, SCHEMA, SETTLE_LIMIT, Settings, eventually, run, run_at};

/// A cluster whose node N has its audit file in `directory/logN`, and its trail in `directory/trailN`.
async fn cluster(size: usize, directory: &Path) -> Cluster {
    let cluster = Cluster::form_each(size, Settings::default(), |index, node| {
        fs::create_dir(directory.join(format!("log{index}"))).unwrap();
        let [file, trail] =
            [format!("log{index}/audit.log"), format!("trail{index}")].map(|name| text(&directory.join(name)));
        node.flags.extend(["--audit-file".to_owned(), file, "--audit-changes".to_owned(), trail]);
    })
    .await;
    fs::write(directory.join("schema.zed"), SCHEMA).unwrap();
    done(&cluster, &format!("schema write {}/schema.zed", directory.display())).await;
    cluster
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

async fn done(cluster: &Cluster, line: &str) -> Ran {
    let ran = run_at(cluster, 0, &line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran
}

async fn audit(line: &str) -> Ran {
    run(&["audit"].into_iter().chain(line.split(' ')).collect::<Vec<_>>(), SETTLE_LIMIT).await
}

/// The text of the only file of a trail, once that has `last`.
async fn trail_with(directory: &Path, last: &str) -> String {
    eventually("the trail has the last change", SETTLE_LIMIT, async || {
        let files = directory.read_dir().into_iter().flatten().flatten();
        let mut files: Vec<PathBuf> = files.map(|entry| entry.path()).collect();
        files.sort();
        let all: String = files.iter().map(|file| fs::read_to_string(file).unwrap_or_default()).collect();
        if all.contains(last) && all.ends_with('\n') { Ok(all) } else { Err(all) }
    })
    .await
}

/// A new directory with one file.
fn directory_with(directory: &Path, name: &str, content: &str) -> String {
    fs::create_dir(directory.join(name)).unwrap();
    fs::write(directory.join(name).join("audit.log"), content).unwrap();
    text(&directory.join(name))
}

/// A new directory with the lines of a trail, under a new chain.
fn forged_trail(directory: &Path, name: &str, content: &str) -> String {
    let options = SegmentOptions { directory: directory.join(name), name: "changes", max_bytes: u64::MAX, keep: None };
    let lines: Vec<u8> = content.lines().flat_map(|line| TrailLine::parse(line).unwrap().to_bytes()).collect();
    SegmentDirectory::open(options).unwrap().append(&lines).unwrap();
    text(&directory.join(name))
}

fn has_note(ran: &Ran, kind: &str) -> bool {
    let report: Value = ran.json();
    report["notes"].as_array().unwrap().iter().any(|note| note["kind"] == kind)
}

fn without(content: &str, word: &str) -> String {
    content.split_inclusive('\n').filter(|line| !line.contains(word)).collect()
}

/// The kind of the first fault, which must agree with the exit code.
fn first_fault(ran: &Ran) -> Option<String> {
    let report: Value = ran.json();
    let kind = report["faults"][0]["kind"].as_str().map(str::to_owned);
    assert!(ran.code == Some(if kind.is_some() { 3 } else { 0 }) && report["intact"] == kind.is_none(), "{ran:?}");
    kind
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_finds_stores_by_name_and_gives_zookies_that_undo_takes() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().display();
    let cluster = &cluster(1, directory.path()).await;
    done(cluster, "store create acme").await;
    done(cluster, &format!("schema write {home}/schema.zed --store acme")).await;
    let grants = [("acme", "document:5#viewer@user:tom"), ("default", "document:6#viewer@user:ann")];
    done(cluster, &format!("relationship touch {} --store acme --reason HR-1", grants[0].1)).await;
    done(cluster, &format!("relationship touch {} --reason HR-1", grants[1].1)).await;
    trail_with(&directory.path().join("trail0"), "user:ann").await;
    for (store, grant) in grants {
        let mut zookies = Vec::new();
        for files in ["log0", "trail0"] {
            let ran = audit(&format!("search {home}/{files} --kind change --resource document --store {store}")).await;
            let rows: Vec<&str> = ran.out.lines().collect();
            let [header, row] = rows[..] else { panic!("{ran:?}") };
            let cell = |name: &str| row[header.find(name).unwrap()..].split(' ').next().unwrap().to_owned();
            assert!(cell("STORE") == store && row.ends_with(&format!("touch {grant}: HR-1")), "{ran:?}");
            assert_eq!(ran.err, "");
            zookies.push(cell("ZOOKIE"));
        }
        assert_eq!(zookies[0], zookies[1]);
        let undo = done(cluster, &format!("relationship undo {} --store {store} --dry-run", zookies[0])).await;
        assert!((undo.out + &undo.err).contains(grant), "{store}");
    }
    let early = audit(&format!("search {home}/log0 --since 30d")).await;
    assert!(early.code == Some(0) && early.err.contains("after --since"), "{early:?}");
    let late = audit(&format!("search {home}/log0 --since {}", jiff::Timestamp::now())).await;
    assert!(!late.err.contains("after --since"), "{late:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_that_was_taken_out_changed_or_moved_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = cluster(1, directory.path()).await;
    for who in ["ann", "eve", "bob", "tom"] {
        done(&cluster, &format!("relationship touch document:5#viewer@user:{who}")).await;
    }
    cluster.nodes[0].stop().await;
    let log = fs::read_to_string(directory.path().join("log0/audit.log")).unwrap();
    let mut lines: Vec<&str> = log.split_inclusive('\n').collect();
    let eve = lines.iter().position(|line| line.contains("user:eve")).unwrap();
    lines.swap(eve, eve + 1);
    for (name, content, expected) in [
        ("intact", log.clone(), None),
        ("missing", without(&log, "user:eve"), Some("missing")),
        ("changed", log.replace("user:eve", "user:zoe"), Some("changed")),
        ("moved", lines.concat(), Some("out_of_order")),
    ] {
        let copy = directory_with(directory.path(), name, &content);
        let verified = audit(&format!("verify {copy} --json")).await;
        assert_eq!(first_fault(&verified).as_deref(), expected, "{verified:?}");
        let searched = audit(&format!("search {copy} --kind change --resource document:5")).await;
        assert_eq!(
            (searched.code, searched.err.contains("chain is broken")),
            (Some(0), expected.is_some()),
            "{searched:?}"
        );
    }
    let ran = audit(&format!("verify {}/missing", directory.path().display())).await;
    assert!(ran.out.lines().next().unwrap().contains(&format!("audit.log:{}: missing", eve + 1)), "{ran:?}");
    // An earlier copy vouches for the beginning of a file, and only for the same lines in the same order.
    let earlier: String = log.split_inclusive('\n').take(eve + 2).collect();
    let inserted = r#"{"time":"2026-12-01T10:00:00Z","kind":"change"}"#.to_owned() + "\n";
    let original: Vec<&str> = log.split_inclusive('\n').collect();
    for (name, content, is_fault) in [
        ("earlier", earlier, false),
        ("other-order", lines[..eve + 2].concat(), true),
        ("other-lines", original[..eve].concat() + &inserted + original[eve], true),
    ] {
        let copy = directory_with(directory.path(), name, &content);
        let ran = audit(&format!("verify {copy} {}/intact --json", directory.path().display())).await;
        assert_eq!((first_fault(&ran).is_some(), has_note(&ran, "shorter_copy")), (is_fault, !is_fault), "{ran:?}");
    }
    let empty = audit(&format!("verify {}", directory_with(directory.path(), "empty", ""))).await;
    assert_eq!(empty.code, Some(1), "{empty:?}");
    let nothing = audit(&format!("search {}/empty", directory.path().display())).await;
    assert!(nothing.err.contains("the files are empty"), "{nothing:?}");
    let unchained = audit(&format!("verify {} --json", directory_with(directory.path(), "unchained", &inserted))).await;
    assert!(unchained.code == Some(0) && has_note(&unchained, "earlier_build"), "{unchained:?}");
    assert_eq!(unchained.json()["intact"], false, "nothing is proved");
    let appended =
        audit(&format!("verify {} --json", directory_with(directory.path(), "more", &(log.clone() + &inserted)))).await;
    assert!(appended.code == Some(0) && appended.json()["intact"] == false, "{appended:?}");

    let own = SegmentOptions { directory: directory.path().join("own"), name: "line", max_bytes: u64::MAX, keep: None };
    let time = serde_json::from_str::<Value>(original[eve]).unwrap()["time"].clone();
    SegmentDirectory::open(own)
        .unwrap()
        .append(format!("{{\"time\":{time},\"kind\":\"change\"}}\n").as_bytes())
        .unwrap();
    let chained = fs::read_to_string(directory.path().join("own/line-000000000001.log")).unwrap();
    let joined = directory_with(
        directory.path(),
        "joined",
        &[&original[..eve], &[chained.as_str()][..], &original[eve..]].concat().concat(),
    );
    let ran = audit(&format!("verify {joined} --json")).await;
    assert!(has_note(&ran, "new_chain"), "a line with a chain of its own: {ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_trail_differs_from_other_trails_and_from_the_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().display();
    let cluster = &cluster(2, directory.path()).await;
    for who in ["ann", "eve", "bob", "tom"] {
        done(cluster, &format!("relationship touch document:5#viewer@user:{who}")).await;
    }
    let trail = trail_with(&directory.path().join("trail0"), "user:tom").await;
    trail_with(&directory.path().join("trail1"), "user:tom").await;
    let with_cluster = async |files: &str| {
        let args: Vec<&str> = ["audit", "verify", "--json", "--cluster"].into_iter().chain(files.split(' ')).collect();
        run_at(cluster, 1, &args).await
    };
    let both = format!("{home}/trail0 {home}/trail1");
    assert_eq!(first_fault(&with_cluster(&both).await), None);
    let found = audit(&format!("search {both} --subject user:eve --json")).await;
    assert_eq!(found.out.lines().count(), 1, "each change once: {found:?}");

    let unchained = |line: &str| format!("{}}}\n", line.rsplit_once(r#","chain":"#).unwrap().0);
    let stripped = directory_with(directory.path(), "stripped", &trail.lines().map(unchained).collect::<String>());
    assert_eq!(first_fault(&audit(&format!("verify {stripped} --json")).await).as_deref(), Some("changed"));

    // Under a new chain, a file has no fault of its own.
    let renamed = forged_trail(directory.path(), "renamed", &trail.replace("user:eve", "user:zoe"));
    assert_eq!(first_fault(&audit(&format!("verify {renamed} --json")).await), None);
    let shortened = forged_trail(directory.path(), "shortened", &without(&trail, "user:eve"));
    for (files, expected) in [(&renamed, "different_change"), (&shortened, "missing_change")] {
        let compared = audit(&format!("verify {files} {home}/trail1 --json")).await;
        assert_eq!(first_fault(&compared).as_deref(), Some(expected), "{compared:?}");
        assert_eq!(first_fault(&with_cluster(files).await).as_deref(), Some(expected));
    }
    let eve = trail.lines().find(|line| line.contains("user:eve")).unwrap();
    let change = TrailLine::parse(eve).unwrap();
    let as_text = |line: TrailLine| serde_json::to_string(&line).unwrap();
    let gap = as_text(TrailLine { event: TrailEvent::Gap, relationships: Vec::new(), ..change.clone() });
    let hidden = forged_trail(directory.path(), "hidden", &trail.replace(eve, &gap));
    assert_eq!(first_fault(&with_cluster(&hidden).await).as_deref(), Some("false_gap"));
    let foreign = as_text(TrailLine { lineage: "1".repeat(16), ..change });
    let late = forged_trail(directory.path(), "late", &trail[trail.find(eve).unwrap()..]);
    assert_eq!(first_fault(&with_cluster(&late).await).as_deref(), Some("cut_beginning"));
    let (older, newer) = trail.split_at(trail.find(eve).unwrap());
    fs::create_dir(directory.path().join("months")).unwrap();
    fs::write(format!("{home}/months/changes-1.log"), older).unwrap();
    fs::write(format!("{home}/months/changes-2.log"), newer).unwrap();
    let month = with_cluster(&format!("{home}/months/changes-2.log")).await;
    assert!(has_note(&month, "late_start") && !month.out.contains("cut_beginning"), "{month:?}");
    for (note, content) in [
        ("late_start", trail[trail.find(eve).unwrap()..].to_owned()),
        ("new_lineage", trail.replace(eve, &format!("{foreign}\n{eve}"))),
    ] {
        let ran = with_cluster(&forged_trail(directory.path(), note, &content)).await;
        assert!(has_note(&ran, note), "{ran:?}");
    }
    let end = trail[..trail.find("user:tom").unwrap()].rfind('\n').unwrap();
    let cut = directory_with(directory.path(), "cut", &trail[..=end]);
    assert_eq!(first_fault(&audit(&format!("verify {cut} --json")).await), None);
    assert_eq!(first_fault(&with_cluster(&cut).await).as_deref(), Some("early_end"));
    let beside = directory_with(directory.path(), "beside", &trail);
    fs::write(format!("{beside}/audit.log.bak"), &trail[..=end]).unwrap();
    assert_eq!(first_fault(&with_cluster(&beside).await), None, "an earlier copy is not the end");
    let emptied = forged_trail(directory.path(), "emptied", "");
    assert_eq!(first_fault(&with_cluster(&format!("{emptied} {home}/trail1")).await).as_deref(), Some("early_end"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_hides_no_forgery() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().display();
    let mut cluster = cluster(1, directory.path()).await;
    let grant = |who: &str| format!("relationship touch document:5#viewer@user:{who}");
    for who in ["kim", "ann", "eve"] {
        done(&cluster, &grant(who)).await;
    }
    done(&cluster, &format!("backup create --to {home}/backups")).await;
    done(&cluster, "relationship delete document:5#viewer@user:kim").await;
    cluster.nodes[0].stop().await;
    let data = text(&cluster.nodes[0].data);
    fs::remove_dir_all(&data).unwrap();
    let restored = run(&["restore", "--from", &format!("{home}/backups"), "--data-dir", &data], SETTLE_LIMIT).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");
    cluster.nodes[0].start().await;
    cluster.leader().await;
    done(&cluster, &grant("bob")).await;
    done(&cluster, &grant("tom")).await;
    // The restored node tells its address, and a copy from before that would end early.
    trail_with(&directory.path().join("trail0"), r#""event":"members""#).await;
    let trail = trail_with(&directory.path().join("trail0"), "user:tom").await;
    let found = audit(&format!("search {home}/trail0 --subject user:kim")).await;
    assert!(found.out.contains("delete ") && found.err.contains("were lost then"), "{found:?}");
    let later = audit(&format!("search {home}/trail0 --subject user:bob")).await;
    assert!(later.err.lines().count() == 1 && later.err.contains("has a gap"), "{later:?}");
    let above = audit(&format!("search {home}")).await;
    assert!(above.err.contains("trail0 was not read"), "{above:?}");

    let ann = trail.lines().find(|line| line.contains("user:ann")).unwrap();
    let gap = TrailLine { event: TrailEvent::Gap, relationships: Vec::new(), ..TrailLine::parse(ann).unwrap() };
    for (name, content, expected) in [
        ("same", trail.clone(), None),
        ("gap", trail.replace(ann, &serde_json::to_string(&gap).unwrap()), Some("false_gap")),
        ("last-before", without(&without(&trail, "user:eve"), "delete document"), Some("missing_change")),
        ("first-after", without(&without(&trail, "from_lineage"), "user:bob"), Some("missing_change")),
    ] {
        let forged = forged_trail(directory.path(), name, &content);
        let ran = run_at(&cluster, 0, &["audit", "verify", "--json", "--cluster", &forged]).await;
        assert_eq!(first_fault(&ran).as_deref(), expected, "{name}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_between_a_backup_and_its_restore_is_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().display();
    let mut cluster = cluster(1, directory.path()).await;
    let before = jiff::Timestamp::now();
    done(&cluster, "relationship touch document:5#viewer@user:ann").await;
    done(&cluster, &format!("backup create --to {home}/backups")).await;
    let from = jiff::Timestamp::now();
    done(&cluster, "relationship touch document:5#viewer@user:eve").await;
    let until = jiff::Timestamp::now();
    cluster.nodes[0].stop().await;
    let data = text(&cluster.nodes[0].data);
    fs::remove_dir_all(&data).unwrap();
    fs::remove_dir_all(directory.path().join("trail0")).unwrap();
    let restored = run(&["restore", "--from", &format!("{home}/backups"), "--data-dir", &data], SETTLE_LIMIT).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");
    cluster.nodes[0].start().await;
    cluster.leader().await;
    let after = jiff::Timestamp::now();
    done(&cluster, "relationship touch document:5#viewer@user:bob").await;
    trail_with(&directory.path().join("trail0"), "user:bob").await;
    for (query, has_gap) in [
        ("--subject user:eve".to_owned(), true),
        (format!("--since {from} --until {until}"), true),
        (format!("--until {before}"), false),
        (format!("--since {after}"), false),
    ] {
        let ran = audit(&format!("search {home}/trail0 {query}")).await;
        assert_eq!(ran.err.contains("up to the restore"), has_gap, "{query}: {ran:?}");
    }
    let verified = done(&cluster, &format!("audit verify {home}/trail0 --cluster --json")).await;
    assert!(has_note(&verified, "gap"), "{verified:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trail_below_the_given_directory_is_verified() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().display();
    let mut cluster = cluster(1, directory.path()).await;
    for who in ["eve", "tom"] {
        done(&cluster, &format!("relationship touch document:5#viewer@user:{who}")).await;
    }
    let trail = trail_with(&directory.path().join("trail0"), "user:tom").await;
    cluster.nodes[0].stop().await;
    fs::create_dir_all(format!("{home}/log0/node/changes")).unwrap();
    fs::create_dir(format!("{home}/log0/older")).unwrap();
    fs::write(format!("{home}/log0/older/audit.log"), "").unwrap();
    for (content, expected) in [(trail.clone(), None), (without(&trail, "user:eve"), Some("missing"))] {
        fs::write(format!("{home}/log0/node/changes/changes-000000000001.log"), content).unwrap();
        for given in ["log0", "log0/node"] {
            let ran = audit(&format!("verify {home}/{given} --json")).await;
            assert_eq!(
                (first_fault(&ran).as_deref(), has_note(&ran, "not_read")),
                (expected, given == "log0"),
                "{ran:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_for_an_email_address_shows_its_grant_and_the_changes_that_ended_it() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().display();
    let cluster = &cluster(1, directory.path()).await;
    fs::write(directory.path().join("next.zed"), format!("{SCHEMA}\ndefinition robot {{}}")).unwrap();
    done(cluster, "store create acme").await;
    done(cluster, &format!("schema write {home}/schema.zed --store acme")).await;
    done(cluster, "relationship touch document:5#viewer@user:tom=40example=2Ecom --store acme").await;
    let granted = jiff::Timestamp::now();
    let end = (granted + std::time::Duration::from_secs(86_400)).strftime("%FT%T").to_string();
    done(cluster, &format!("subject suspend user:tom=40example=2Ecom --store acme --reason stolen --until {end}Z"))
        .await;
    for store in ["default", "acme"] {
        done(cluster, &format!("schema write {home}/next.zed --store {store}")).await;
    }
    done(cluster, "store delete acme --yes").await;
    trail_with(&directory.path().join("trail0"), r#""action":"delete""#).await;
    let until = format!(" until {end}");
    for (files, expected) in [
        ("trail0", ["touch document:5", &until, r#""action":"write""#, r#""action":"delete""#]),
        ("log0", ["touch document:5", &until, "Schema {", "DeleteStore"]),
    ] {
        for (since, skipped) in [(String::new(), 0), (format!(" --since {granted}"), 1)] {
            let ran =
                audit(&format!("search {home}/{files} --kind change --subject user:tom@example.com{since}")).await;
            let rows: Vec<&str> = ran.out.lines().skip(1).collect();
            let expected = &expected[skipped..];
            assert!(
                rows.len() == expected.len() && rows.iter().zip(expected).all(|(row, it)| row.contains(it)),
                "{ran:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_explanation_has_the_time_key_and_reason_of_its_writes() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &cluster(1, directory.path()).await;
    done(cluster, "relationship touch document:5#viewer@group:eng#member --reason HR-1").await;
    done(cluster, "relationship touch group:eng#member@user:tom").await;
    let ran = done(cluster, "permission check document:5 view user:tom --explain").await;
    for (relationship, reason) in [("viewer@group:eng#member at ", ": HR-1"), ("member@user:tom at ", "")] {
        let index = ran.out.lines().find_map(|line| Some(line.split_once(relationship)?.1)).expect(relationship);
        let is_record = |line: &str| {
            line.starts_with(&format!("at {index}: 2")) && line.ends_with(&format!("Z by client.keys[0]{reason}"))
        };
        assert!(ran.out.lines().any(is_record), "{ran:?}");
    }
}

//! Tests an auditor's queries about past states (by time, from a backup, and under a floor, the minimum consistency
//! level of a type), access reviews, and undoing writes.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Cluster, KEY, Ran, SETTLE_LIMIT, Settings, eventually, run};

const LIMIT: Duration = Duration::from_secs(30);
const SCHEMA: &str = "
definition user {}
definition group {
    relation member: user
}
definition payment {
    relation approver: user | group#member
    relation viewer: user:*
    relation banned: user
    permission approve = approver - banned
    permission view = viewer - banned
}";

async fn create_key(file: &Path, name: &str, scopes: &str) -> String {
    let ran = run(&["key", "create", name, "--scope", scopes, "--append-to", file.to_str().unwrap()], LIMIT).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran.out.trim().to_owned()
}

/// Runs a command line, whose words are divided by single spaces.
async fn quorate(cluster: &Cluster, key: &str, line: &str) -> Ran {
    let mut args: Vec<&str> = line.split(' ').collect();
    args.extend(["--endpoint", &cluster.nodes[0].client_address, "--key", key]);
    run(&args, LIMIT).await
}

async fn done(cluster: &Cluster, key: &str, line: &str) -> Ran {
    let ran = quorate(cluster, key, line).await;
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran
}

fn documents(ran: &Ran) -> Vec<Value> {
    ran.out.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {ran:?}"))).collect()
}

/// A time after all writes so far, and before all later ones.
async fn moment() -> String {
    let now = jiff::Timestamp::now().as_millisecond();
    eventually("the clock moves", LIMIT, async || {
        if jiff::Timestamp::now().as_millisecond() > now { Ok(()) } else { Err("it stands") }
    })
    .await;
    jiff::Timestamp::from_millisecond(now).unwrap().to_string()
}

async fn write_schema(cluster: &Cluster, directory: &Path) {
    std::fs::write(directory.join("schema.zed"), SCHEMA).unwrap();
    done(cluster, KEY, &format!("schema write {}/schema.zed", directory.display())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_auditor_can_query_past_access_and_the_writes_that_granted_it() {
    let directory = tempfile::tempdir().unwrap();
    let keys = directory.path().join("keys.toml");
    let backups = directory.path().join("backups").display().to_string();
    let hr = &create_key(&keys, "hr", "write").await;
    let reader = &create_key(&keys, "reader", "read").await;
    let auditor = &create_key(&keys, "auditor", "audit").await;
    let flags = vec!["--key-file".to_owned(), keys.display().to_string()];
    let cluster = &Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
    write_schema(cluster, directory.path()).await;
    done(cluster, KEY, "floor set payment=fully-consistent").await;
    done(cluster, hr, "relationship touch group:finance#member@user:ada --reason Zoë,100%").await;
    let rights = "payment:5#approver@group:finance#member payment:5#viewer@user:* payment:5#banned@user:eve";
    let granted = done(cluster, KEY, &format!("relationship touch {rights} --json")).await.json();
    let then = moment().await;
    let revoked = done(cluster, hr, "relationship delete group:finance#member@user:ada --json").await.json();

    let check = "permission check payment:5 approve user:ada";
    assert_eq!(quorate(cluster, reader, check).await.code, Some(3));
    let answer = done(cluster, auditor, &format!("{check} --at {then} --json")).await.json();
    assert_eq!((&answer["past"], &answer["at"], &answer["zookie"]), (&json!(true), &json!(then), &granted["zookie"]));
    let before = revoked["zookie_before"].as_str().unwrap();
    done(cluster, auditor, &format!("{check} --zookie {before} --past")).await;
    for (key, line, reason) in [
        (reader, format!("{check} --at {then}"), "floor"),
        (reader, format!("{check} --zookie {before} --past"), "SCOPE_MISSING"),
        (auditor, check.to_owned(), "SCOPE_MISSING"),
        (hr, format!("relationship undo {before} --dry-run"), "SCOPE_MISSING"),
    ] {
        let ran = quorate(cluster, key, &line).await;
        assert!(ran.code == Some(1) && ran.err.contains(reason), "{line}: {ran:?}");
    }
    // A type without a floor needs no more than `read`.
    let listed = done(cluster, reader, &format!("relationship read --resource-type group --at {then}")).await;
    assert_eq!(listed.out, "group:finance#member@user:ada\n");

    let review = format!("permission review payment:5 --at {then} --format csv");
    let report = done(cluster, auditor, &review).await.out;
    let lines: Vec<&str> = report.lines().skip(1).collect();
    let expected = [
        ("payment:5,approve,user:ada,,payment:5#approver@group:finance#member,", "Z,client.keys[0],,"),
        ("payment:5,approve,user:ada,,group:finance#member@user:ada,", "Z,hr,\"Zoë,100%\","),
        ("payment:5,view,user:*,except user:eve,payment:5#viewer@user:*,", "Z,client.keys[0],,"),
    ];
    let fits = lines.iter().zip(expected).all(|(line, (start, end))| line.starts_with(start) && line.ends_with(end));
    assert!(fits && lines.len() == expected.len(), "{report}");
    let of_ada = documents(&done(cluster, auditor, &format!("permission review user:ada --at {then} --json")).await);
    let could: Vec<_> =
        of_ada.iter().map(|it| format!("{} {}", it["resource"], it["permission"]).replace('"', "")).collect();
    assert_eq!(could, ["group:finance member", "payment:5 approve", "payment:5 view"]);

    // JSON over HTTP: answers say what they are about, and no spelling of the header gets around the scope.
    let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
    let post = |key: &str, path: &str, past: &str| {
        let object = |kind, id| json!({ "objectType": kind, "objectId": id });
        let body = json!({ "resource": object("payment", "5"), "permission": "approve", "subject": { "object": object("user", "ada") } });
        let request = agent.post(format!("http://{}{path}", cluster.nodes[0].gateway_address()));
        let request =
            request.header("Authorization", format!("Bearer {key}")).header("Content-Type", "application/json");
        let answer = request.header("quorate-at", &then).header(past, "true").send(body.to_string()).unwrap();
        (
            answer.status().as_u16(),
            answer.headers().contains_key("quorate-at") && answer.headers().contains_key("quorate-past"),
        )
    };
    assert_eq!(post(auditor, "/v1/permissions/check", "quorate-past"), (200, true));
    assert_eq!(post(reader, "/v1/permissions/check", "Grpc-Metadata-quorate-past"), (403, false));
    assert_eq!(post(KEY, "/quorate/v1/contentchangecheck", "quorate-past"), (400, false));
    assert_eq!(post(KEY, "/access/v1/evaluation", "quorate-past"), (400, false));

    // The backup gives the same report, with no cluster, and stays as it is.
    done(cluster, KEY, &format!("backup create --to {backups}")).await;
    let from_backup =
        async |line: String| run(&line.split(' ').chain(["--backup", &backups]).collect::<Vec<_>>(), LIMIT).await;
    assert_eq!(from_backup(review).await.out, report);
    assert_eq!(from_backup(format!("{check} --zookie {before}")).await.code, Some(0));
    let later = from_backup(format!("{check} --at {}", jiff::Timestamp::now() + Duration::from_secs(60))).await;
    assert!(later.code == Some(1) && later.err.contains("no backup from after"), "{later:?}");
    assert_eq!(run(&["backup", "verify", &backups], LIMIT).await.code, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_review_names_the_deletions_of_exclusions() {
    const SCHEMA: &str = "
definition user {}
definition group { relation member: user }
definition bank { relation barred: user }
definition payment {
    relation approver: user
    relation banned: user | group#member
    relation bank: bank
    permission approve = approver - banned - bank->barred
}";
    let directory = tempfile::tempdir().unwrap();
    let cluster = &Cluster::form(1).await;
    std::fs::write(directory.path().join("schema.zed"), SCHEMA).unwrap();
    done(cluster, KEY, &format!("schema write {}/schema.zed", directory.path().display())).await;
    let kept = "payment:5#banned@group:left#member bank:b#barred@user:dan payment:5#approver@user:fay";
    let deleted = [
        ("ann", "payment:5#banned@user:ann"),
        ("bob", "group:left#member@user:bob"),
        ("cat", "payment:5#banned@group:gone#member group:gone#member@user:cat"),
        ("dan", "payment:5#bank@bank:b"),
    ];
    done(cluster, KEY, &format!("relationship touch {kept}")).await;
    for (who, relationships) in deleted {
        done(cluster, KEY, &format!("relationship touch {relationships}")).await;
        done(cluster, KEY, &format!("relationship delete {relationships} --reason pardon-{who}")).await;
        done(cluster, KEY, &format!("relationship touch payment:5#approver@user:{who}")).await;
    }
    let then = moment().await;
    done(cluster, KEY, "relationship touch payment:5#banned@user:fay").await;
    done(cluster, KEY, "relationship delete payment:5#banned@user:fay").await;

    let review = done(cluster, KEY, &format!("permission review payment:5 --at {then} --json")).await;
    let grants = documents(&review);
    assert_eq!(grants.len(), 5, "{review:?}");
    for (grant, (who, expected)) in grants.iter().zip(deleted.into_iter().chain([("fay", "")])) {
        let found = grant["deleted_exclusions"].as_array().unwrap();
        let text = |it: &Value| format!("{}#{}@{}", it["resource"], it["relation"], it["subject"]).replace('"', "");
        assert_eq!(found.iter().map(text).collect::<Vec<_>>().join(" "), expected, "{review:?}");
        assert!(found.iter().all(|it| it["write"]["reason"] == format!("pardon-{who}")), "{review:?}");
    }
    let table = done(cluster, KEY, "permission review --subject user:fay").await;
    assert!(table.out.contains("deleted payment:5#banned@user:fay") && table.err.is_empty(), "{table:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_review_names_the_writes_that_lifted_a_flag_or_weakened_a_ban() {
    const SCHEMA: &str = r#"use attributes
use expiration
caveat never(is_so bool) { is_so }
caveat among(one string, all list<string>) { one in all }
definition user {
    attribute blocked: bool
    attribute barred_from: set<string>
    attribute nickname: string
}
definition payment {
    relation approver: user | user with expiration
    relation banned: user | user with expiration | user with never
    attribute frozen: bool
    permission approve = approver - banned - subject.blocked - among("payments", subject.barred_from) - frozen
}"#;
    let directory = tempfile::tempdir().unwrap();
    let settings = Settings { flags: vec!["--history-expired-grace-ms=1000".into()], ..Settings::default() };
    let cluster = &Cluster::form_with(1, settings).await;
    std::fs::write(directory.path().join("schema.zed"), SCHEMA).unwrap();
    done(cluster, KEY, &format!("schema write {}/schema.zed", directory.path().display())).await;
    let after = |seconds| format!("[expiration:{:.0}]", jiff::Timestamp::now() + Duration::from_secs(seconds));
    let (soon, tomorrow) = (after(3), after(86_400));
    // Each write has the reason `-`, but for those that a review must name.
    for line in [
        "touch payment:5#banned@user:ann payment:5#banned@user:bob payment:5#banned@user:cat --reason -".to_owned(),
        format!("touch payment:5#banned@user:ann{soon} --reason ann"),
        r#"touch payment:5#banned@user:bob[never:{"is_so":false}] --reason bob"#.to_owned(),
        format!("touch payment:5#banned@user:cat{tomorrow} payment:5#approver@user:hal{soon} --reason -"),
        "delete payment:5#banned@user:cat --reason cat".to_owned(),
        "touch user:dan#blocked@bool:true user:eve#blocked@bool:true user:hal#blocked@bool:false --reason -".to_owned(),
        "delete user:dan#blocked@bool:true --reason dan".to_owned(),
        "touch user:eve#blocked@bool:false --reason eve".to_owned(),
        "touch user:fay#barred_from@string:payments user:hal#barred_from@string:wiki user:hal#nickname@string:h --reason -"
            .to_owned(),
        "delete user:fay#barred_from@string:payments --reason fay".to_owned(),
        "delete user:hal#barred_from@string:wiki user:hal#nickname@string:h user:hal#blocked@bool:false --reason -".to_owned(),
        "touch payment:6#frozen@bool:true payment:6#approver@user:gus --reason -".to_owned(),
        "touch payment:6#frozen@bool:false --reason gus".to_owned(),
    ] {
        done(cluster, KEY, &format!("relationship {line}")).await;
    }
    let people = ["ann", "bob", "cat", "dan", "eve", "fay", "hal"];
    // A set without values is unknown, and excludes.
    let grants =
        people.map(|who| format!("payment:5#approver@user:{who} user:{who}#barred_from@string:roof")).join(" ");
    done(cluster, KEY, &format!("relationship touch {grants} user:gus#barred_from@string:roof")).await;
    let review = eventually("the ban is over", SETTLE_LIMIT, async || {
        let review = done(cluster, KEY, "permission review payment:5 --json").await;
        if documents(&review).len() == people.len() { Ok(review) } else { Err(review) }
    })
    .await;
    assert_eq!(review.err, "");
    let frozen = done(cluster, KEY, "permission review --subject user:gus --json").await;
    for grant in documents(&review).iter().chain(&documents(&frozen)) {
        let who = grant["subject"].as_str().unwrap().trim_start_matches("user:");
        let found = grant["deleted_exclusions"].as_array().unwrap().iter();
        let found: Vec<Value> = found.map(|it| json!([it["write"]["reason"], it["replaced"]])).collect();
        let expected = (who != "hal").then(|| json!([who, matches!(who, "ann" | "bob")]));
        assert_eq!(found, expected.as_slice(), "{grant}");
    }
    assert_eq!(documents(&frozen).len(), 1);
    let table = done(cluster, KEY, "permission review --subject user:ann").await;
    assert!(table.out.contains("replaced payment:5#banned@user:ann"), "{table:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_review_names_the_writes_that_lifted_or_shortened_a_suspension() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys.toml");
    let (desk, reader) = (create_key(&file, "desk", "suspend").await, create_key(&file, "reader", "read").await);
    let settings = Settings { flags: vec![format!("--key-file={}", file.display())], ..Settings::default() };
    let cluster = &Cluster::form_with(1, settings).await;
    std::fs::write(directory.path().join("schema.zed"), SCHEMA).unwrap();
    done(cluster, KEY, &format!("schema write {}/schema.zed", directory.path().display())).await;
    let grants = ["ann", "bob", "cat", "dan"].map(|who| format!("payment:5#approver@user:{who}")).join(" ");
    done(cluster, KEY, &format!("relationship touch {grants}")).await;
    for (key, line) in [
        (KEY, "suspend user:ann user:bob --reason stolen"),
        (KEY, "suspend user:ann --reason reworded"),
        (KEY, "suspend user:dan --reason stolen --all-stores"),
        (KEY, "suspend user:cat --reason pause --until 3s"),
        (&desk, "resume user:ann"),
        (&desk, "resume user:dan --all-stores"),
        (&desk, "suspend user:bob --reason soon --until 3s --shorten"),
    ] {
        done(cluster, key, &format!("subject {line}")).await;
    }
    let review = eventually("the suspensions are over", SETTLE_LIMIT, async || {
        let review = done(cluster, &reader, "permission review payment:5 --json").await;
        if documents(&review).len() == 4 { Ok(review) } else { Err(review) }
    })
    .await;
    let lifted = |grant: &Value| -> Value {
        grant["lifted_suspensions"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| json!([it["write"]["key"], it["shortened"]]))
            .collect()
    };
    let found: Value = documents(&review).iter().map(lifted).collect();
    assert_eq!(found, json!([[["desk", false]], [["desk", true]], [], [["desk", false]]]), "{review:?}");
    let table = done(cluster, &reader, "permission review --subject user:bob").await;
    assert!(table.out.contains("shortened suspension of user:bob") && table.err.is_empty(), "{table:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_outlive_history() {
    let directory = tempfile::tempdir().unwrap();
    let settings = Settings { history: Some((1_000, 1)), ..Settings::default() };
    let cluster = Cluster::form_with(1, settings).await;
    write_schema(&cluster, directory.path()).await;
    let early = moment().await;
    done(&cluster, KEY, "relationship touch payment:5#approver@user:bob --reason why").await;
    let index = cluster.status(0).await.applied_index;
    for number in 0..2 {
        done(&cluster, KEY, &format!("relationship touch payment:{number}#approver@user:cy")).await;
    }
    eventually("history has lost the write", SETTLE_LIMIT, async || {
        let oldest = cluster.status(0).await.oldest_index;
        if oldest >= index { Ok(()) } else { Err(oldest) }
    })
    .await;
    let log = done(&cluster, KEY, "relationship log payment:5 --json").await;
    let reasons: Vec<_> =
        documents(&log).iter().map(|it| (it["subject"].clone(), it["write"]["reason"].clone())).collect();
    assert_eq!(reasons, [(json!("user:bob"), json!("why"))]);
    let ran = quorate(&cluster, KEY, &format!("relationship log payment:5 --at {early}")).await;
    assert!(ran.code == Some(1) && ran.err.contains("REVISION_EXPIRED"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_and_an_import_are_taken_back_by_the_command_that_they_print() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &Cluster::form(1).await;
    write_schema(cluster, directory.path()).await;
    let all = async || done(cluster, KEY, "relationship read --all --consistency full").await.out;
    let undo_of =
        |ran: &Ran| ran.err.split_once("to undo: quorate ").unwrap_or_else(|| panic!("{ran:?}")).1.trim().to_owned();
    done(cluster, KEY, "relationship touch payment:3#approver@user:ada").await;
    let file = directory.path().join("rights.txt");
    std::fs::write(&file, (0..7).map(|n| format!("payment:{n}#approver@user:ada\n")).collect::<Vec<_>>().concat())
        .unwrap();
    let imported = done(cluster, KEY, &format!("relationship import {} --batch 2", file.display())).await;
    let with_import = all().await;
    let deleted = done(cluster, KEY, "relationship delete --resource-type payment --yes").await;

    let undo = undo_of(&deleted);
    assert_eq!(quorate(cluster, KEY, &undo).await.code, Some(2), "it asks first");
    let dry_run = done(cluster, KEY, &format!("{undo} --dry-run")).await.out;
    assert!(dry_run.contains("7 relationships would be restored") && all().await.is_empty(), "{dry_run}");
    assert!(dry_run.contains("0 deleted; 0 unchanged, 0 skipped"), "{dry_run}");
    assert!(deleted.err.contains("previous zookie: "), "{deleted:?}");
    let refused = quorate(cluster, "wrong", &undo).await;
    assert!(
        refused.err.contains("error: the API key is not valid") && !refused.err.contains("preshared"),
        "{refused:?}"
    );
    let undone = done(cluster, KEY, &format!("{undo} --yes --await-enforced")).await;
    assert_eq!(all().await, with_import);
    let again = done(cluster, KEY, &format!("{} --dry-run", undo_of(&undone))).await.out;
    assert!(again.contains("would be restored, 7 deleted"), "{again}");

    // The deletion and its undo are no changes since the import.
    let left = documents(&done(cluster, KEY, &format!("{} --yes --json", undo_of(&imported))).await).pop().unwrap();
    assert_eq!((&left["left"], &left["deleted"]), (&json!(0), &json!(6)));
    let before = all().await;
    assert_eq!(before.trim(), "payment:3#approver@user:ada");
    std::fs::write(&file, "group:a#member@user:b\ngroup:b#member@user:b\npayment:3#approver@user:ada\nwrong\n")
        .unwrap();
    let import = format!("relationship import {} --batch 1", file.display());
    let failed = quorate(cluster, KEY, &import).await;
    assert!(failed.code == Some(2) && all().await == before, "the wrong line may be a ban: {failed:?}");
    cluster.client(0).write_schema(&SCHEMA.replace(" - banned", "")).await.unwrap();
    let failed = quorate(cluster, KEY, &import).await;
    assert!(failed.code == Some(2) && all().await != before, "{failed:?}");
    let undo = undo_of(&failed);
    done(cluster, KEY, &format!("{} --yes", undo.lines().next().unwrap())).await;
    assert_eq!(all().await, before);
}

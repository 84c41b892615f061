//! Tests suspensions (blocks that deny one subject everything) on real nodes: `quorate subject`, every protocol,
//! unresponsive nodes, restarts, and API keys.

use serde_json::{Value, json};
use tonic::Code;

use crate::harness::{
    Cluster, Fault, KEY, Ran, SETTLE_LIMIT, Settings, eventually, exactly, filter, fully, minimize, reason_of, run,
    run_at, touch,
};

const TUPLE: &str = "document:plan#viewer@user:tom";
const QUERY: &str = "document:plan#view@user:tom";
const SUSPEND: &str = "subject suspend user:tom --reason stolen";

/// Runs a command whose words have no spaces at the first node.
async fn command(cluster: &Cluster, line: &str) -> Ran {
    run_at(cluster, 0, &line.split(' ').collect::<Vec<_>>()).await
}

/// The same for one that must succeed. Returns what it printed.
async fn done(cluster: &Cluster, line: &str) -> String {
    let ran = command(cluster, line).await;
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran.out
}

async fn allows(cluster: &Cluster, node: usize) -> Result<bool, Code> {
    cluster.client(node).check(QUERY, minimize()).await.map(|answer| answer.allowed).map_err(|status| status.code())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_lets_in_a_subject_after_its_suspension_was_awaited() {
    let mut cluster = Cluster::form_with(3, Settings { max_staleness_ms: Some(6000), ..Settings::default() }).await;
    let before = cluster.client(0).write([touch(TUPLE)]).await.expect("valid");
    for _ in 0..2 {
        done(&cluster, &format!("{SUSPEND} --await-enforced")).await;
        for node in 0..3 {
            assert_eq!(allows(&cluster, node).await, Ok(false), "node {node}");
            let earlier = cluster.client(node).check(QUERY, exactly(&before)).await.expect_err("it has no answer");
            assert_eq!(reason_of(&earlier).as_deref(), Some("SUBJECT_SUSPENDED"), "{earlier:?}");
        }
        done(&cluster, "subject resume user:tom --await-enforced").await;
        for node in 0..3 {
            assert_eq!(allows(&cluster, node).await, Ok(true), "node {node}");
        }
    }

    // A silent node is named if there is no time to wait it out, and otherwise has no answer afterwards.
    let silent = cluster.others(&[0, cluster.leader().await])[0];
    cluster.nodes[silent].inflict(Fault::Pause);
    let hurried = command(&cluster, &format!("{SUSPEND} --await-enforced --timeout 1500ms --json")).await;
    assert_eq!(hurried.json()["missing_nodes"], json!([silent + 1]), "{hurried:?}");
    assert_ne!(hurried.code, Some(0), "{hurried:?}");
    done(&cluster, &format!("{SUSPEND} --await-enforced")).await;
    cluster.nodes[silent].inflict(Fault::Resume);
    assert_ne!(allows(&cluster, silent).await, Ok(true));

    // It outlasts a restart, and the relationship is still there.
    cluster.assert_same_state().await;
    cluster.nodes[0].kill();
    cluster.nodes[0].start().await;
    let answer =
        eventually("the node answers", SETTLE_LIMIT, async || cluster.client(0).check(QUERY, fully()).await).await;
    assert!(!answer.allowed);
    assert_eq!(cluster.client(0).read(filter("document"), fully()).await.expect("it answers").0, [TUPLE]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_show_suspended_subjects_and_since_when() {
    let cluster = Cluster::form(1).await;
    cluster.client(0).write([touch(TUPLE), touch("document:open#viewer@user:*")]).await.expect("valid");
    assert_eq!(done(&cluster, "subject list").await, "nobody is suspended\n");
    let ran = command(&cluster, "subject suspend user:tom user:tmo --reason stolen").await;
    assert!(ran.code == Some(0) && ran.err.contains("names user:tmo;"), "{ran:?}");
    done(&cluster, "subject resume user:tmo").await;
    let ran = command(&cluster, "subject suspend user:a@b --reason stolen --all-stores").await;
    assert!(ran.code == Some(0) && ran.err.contains("a=40b"), "other stores have another id: {ran:?}");
    done(&cluster, "subject resume user:a@b --all-stores").await;
    // A store that is named as well, as by QUORATE_STORE, does not disturb the wait.
    done(&cluster, "store create shop").await;
    done(&cluster, "subject suspend user:eve --reason stolen --all-stores --store shop --await-enforced").await;
    done(&cluster, "subject resume user:eve --all-stores --store shop --await-enforced").await;

    let listed = command(&cluster, "subject list --json").await.json();
    assert_eq!((&listed["subject"], &listed["reason"]), (&json!("user:tom"), &json!("stolen")), "{listed}");
    assert!(listed["key"].as_str().is_some_and(|key| !key.is_empty()), "{listed}");
    let explained = command(&cluster, "permission check document:open view user:tom --explain").await;
    let since = format!("user:tom is suspended since {}", &listed["since"].as_str().expect("a time")[..19]);
    assert!(explained.code == Some(3) && explained.out.contains(&since), "{since}: {explained:?}");
    assert!(!done(&cluster, "permission lookup-resources document view user:tom").await.contains("document:"));
    let everybody = command(&cluster, "permission lookup-subjects document:open view user").await;
    assert!(everybody.out.contains("user:*") && everybody.out.contains("tom"), "tom is the exception: {everybody:?}");

    // With an end, it goes by itself.
    done(&cluster, &format!("{SUSPEND} --until 2s --shorten")).await;
    eventually("the suspension has ended", SETTLE_LIMIT, async || match allows(&cluster, 0).await {
        Ok(true) => Ok(()),
        other => Err(other),
    })
    .await;
    assert_eq!(done(&cluster, "subject list").await, "nobody is suspended\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspension_in_all_stores_holds_in_later_ones_and_in_every_protocol() {
    let cluster = Cluster::form_with(1, Settings { gateway: true, ..Settings::default() }).await;
    let post = |path: &str, body: Value| -> Value {
        let request = ureq::post(format!("http://{}{path}", cluster.nodes[0].gateway_address()));
        let request =
            request.header("Authorization", format!("Bearer {KEY}")).header("Content-Type", "application/json");
        let mut response = request.send(body.to_string()).unwrap_or_else(|error| panic!("{path}: {error}"));
        serde_json::from_str(&response.body_mut().read_to_string().expect("text")).expect("JSON")
    };
    cluster.client(0).write([touch(TUPLE)]).await.expect("valid");
    let subjects = json!([{ "objectType": "user", "objectId": "tom" }]);
    post("/quorate/v1/subjects/suspend", json!({ "subjects": subjects, "reason": "stolen", "allStores": true }));

    let store = format!("/stores/{}", post("/stores", json!({ "name": "later" }))["id"].as_str().expect("an id"));
    let viewer = json!({ "viewer": { "directly_related_user_types": [{ "type": "user" }] } });
    let document =
        json!({ "type": "document", "relations": { "viewer": { "this": {} } }, "metadata": { "relations": viewer } });
    let model = json!({ "schema_version": "1.1", "type_definitions": [{ "type": "user" }, document] });
    post(&format!("{store}/authorization-models"), model);
    let tuple = |id: &str| json!({ "user": "user:tom", "relation": "viewer", "object": format!("document:{id}") });
    post(&format!("{store}/write"), json!({ "writes": { "tuple_keys": [tuple("plan")] } }));

    let tom = json!({ "type": "user", "id": "tom" });
    let plan = json!({ "type": "document", "id": "plan" });
    let view = json!({ "name": "view" });
    let lets_in = || {
        let fga = |call: &str, body: Value| post(&format!("{store}/{call}"), body);
        let authzen = |call: &str, subject: &Value, resource: &Value| {
            post(&format!("/access/v1/{call}"), json!({ "subject": subject, "action": view, "resource": resource }))
        };
        let contextual = json!({ "tuple_key": tuple("new"), "contextual_tuples": { "tuple_keys": [tuple("new")] } });
        let batch = json!({ "checks": [{ "tuple_key": tuple("plan"), "correlation_id": "1" }] });
        let objects = json!({ "type": "document", "relation": "viewer", "user": "user:tom" });
        let users = json!({ "object": plan, "relation": "viewer", "user_filters": [{ "type": "user" }] });
        [
            fga("check", json!({ "tuple_key": tuple("plan") }))["allowed"] == true,
            fga("check", contextual)["allowed"] == true,
            fga("batch-check", batch)["result"]["1"]["allowed"] == true,
            fga("list-objects", objects).to_string().contains("plan"),
            fga("list-users", users).to_string().contains("tom"),
            authzen("evaluation", &tom, &plan)["decision"] == true,
            authzen("search/resource", &tom, &json!({ "type": "document" })).to_string().contains("plan"),
            authzen("search/subject", &json!({ "type": "user" }), &plan).to_string().contains("tom"),
            post("/access/v1/search/action", json!({ "subject": tom, "resource": plan })).to_string().contains("view"),
        ]
    };
    assert_eq!(lets_in(), [false; 9]);
    let in_one = done(&cluster, "subject resume user:tom").await;
    assert!(in_one.contains("user:tom is still suspended with --all-stores"), "{in_one}");
    done(&cluster, "subject resume user:tom --all-stores").await;
    assert_eq!(lets_in(), [true; 9]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_ends_its_own_suspensions_and_never_those_of_an_incident() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("keys.toml").display().to_string();
    let key = async |words: &[&str]| {
        let ran = run(&[&["key", "create"], words, &["--append-to", &file]].concat(), SETTLE_LIMIT).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.out.trim().to_owned()
    };
    let application = key(&["application", "--scope", "read,write,schema"]).await;
    let oncall = key(&["oncall", "--scope", "suspend"]).await;
    let directory = key(&["directory", "--scope", "suspend", "--source", "hr"]).await;
    let flags = vec!["--key-file".to_owned(), file.clone()];
    let cluster = Cluster::form_with(1, Settings { flags, ..Settings::default() }).await;
    cluster.client(0).write([touch(TUPLE)]).await.expect("valid");
    let with = async |key: &str, line: &str| {
        let connection = ["--endpoint", &cluster.nodes[0].client_address, "--key", key];
        run(&line.split(' ').chain(connection).collect::<Vec<_>>(), SETTLE_LIMIT).await
    };

    assert_eq!(with(&oncall, &format!("{SUSPEND} --await-enforced")).await.code, Some(0));
    assert_eq!(with(&directory, &format!("{SUSPEND} --origin hr")).await.code, Some(0));
    let listed = with(&oncall, "subject list").await;
    assert!(listed.out.contains("oncall") && listed.out.contains("directory"), "{listed:?}");
    for (key, why) in [(&application, "lacks the scope suspend"), (&directory, "bound to sources")] {
        let refused = with(key, "subject resume user:tom").await;
        assert!(refused.code == Some(1) && refused.err.contains(why), "{refused:?}");
    }
    let own = with(&directory, "subject resume user:tom --origin hr").await;
    assert!(own.out.starts_with("1 suspension ended\nuser:tom is still suspended"), "{own:?}");
    assert_eq!(allows(&cluster, 0).await, Ok(false));
    assert_eq!(with(&oncall, "subject resume user:tom").await.code, Some(0));
    assert_eq!(allows(&cluster, 0).await, Ok(true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_can_skip_and_list_the_relationships_that_a_source_owns() {
    let cluster = Cluster::form(1).await;
    let others = ["document:plan#owner@user:tom", "group:eng#member@user:tom", "group:eng#member@user:ada"];
    cluster.client(0).write(others.map(touch)).await.expect("valid");
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("writable");
        path.display().to_string()
    };
    let mapping = write("crm.toml", "source = \"crm\"\nrelations = [\"document#viewer\"]".to_owned());
    let rows = write("crm.jsonl", format!("{}\n", json!({ "key": "1", "version": 1, "relationships": [TUPLE] })));
    let ran = run_at(&cluster, 0, &["connect", "run", &mapping, "--source", &rows, "--once"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");

    let delete = "relationship delete --subject-type user --subject-id tom --yes";
    let refused = command(&cluster, delete).await;
    assert!(refused.code == Some(1) && refused.err.contains("--skip-owned"), "{refused:?}");
    let out = done(&cluster, &format!("{delete} --skip-owned --await-enforced")).await;
    assert!(out.starts_with("2 relationships deleted") && out.contains(&format!("{TUPLE} (source crm)")), "{out}");
    let left = async |of: &str| cluster.client(0).read(filter(of), fully()).await.expect("it answers").0;
    assert_eq!([left("document").await, left("group").await].concat(), [TUPLE, others[2]]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_changes_the_suspensions_that_it_names_and_reports_those_that_it_shortens() {
    let cluster = Cluster::form(1).await;
    let directory = tempfile::tempdir().expect("a directory");
    let file = |text: &str| {
        let path = directory.path().join("subjects");
        std::fs::write(&path, text).expect("writable");
        format!("--file {}", path.display())
    };
    let listed = async |reason: &str| {
        let all = done(&cluster, "subject list --all-stores --json").await;
        all.lines()
            .filter(|line| line.contains(&format!("\"reason\":\"{reason}\"")))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    done(&cluster, "store create portal").await;
    done(
        &cluster,
        &format!("subject suspend --reason fraud {}", file("#,subject,store\r\n1,user:tom,Oslo 2\r\n2,user:eve,\r\n")),
    )
    .await;
    for staff in [r#"{"subject":"user:eve","store":"portal"}"#, "subject,store\nuser:ada,default\nuser:eve,portal\n"] {
        let refused = command(&cluster, &format!("subject suspend --reason fraud {}", file(staff))).await;
        assert!(refused.code == Some(2) && refused.err.contains("names another store"), "{refused:?}");
    }
    done(&cluster, &format!("subject suspend --reason fraud {}", file("subject,store\nuser:eve,default\n"))).await;
    let fraud = listed("fraud").await;
    assert_eq!(fraud.len(), 2);
    for flags in ["user:tom --store portal", "user:eve --origin hr", "user:tom --all-stores"] {
        done(&cluster, &format!("subject suspend --reason leave {flags}")).await;
    }
    let leave = listed("leave").await.join("\n");
    let table = "subject,store,origin\nuser:tom,portal,\nuser:eve,default,hr\nuser:tom,(all),-\n";
    for (text, flags) in [(&*leave, ""), (&*leave, " --store default"), (table, " --await-enforced")] {
        let resumed = command(&cluster, &format!("subject resume --json {}{flags}", file(text))).await.json();
        assert_eq!(resumed["ended"], 3, "{resumed}");
        assert!(!resumed["remaining"].to_string().contains("leave"), "{resumed}");
        assert_eq!((listed("leave").await.len(), &listed("fraud").await), (0, &fraud));
        done(&cluster, &format!("subject suspend --reason leave {}", file(&leave))).await;
        assert_eq!((listed("leave").await.len(), &listed("fraud").await), (3, &fraud));
    }
    let unclear = command(&cluster, &format!("subject resume {}", file("subject,store\nuser:tom,\n"))).await;
    assert!(unclear.code == Some(2) && unclear.err.contains("line 2: the store is empty"), "{unclear:?}");
    let unclear = command(&cluster, &format!("subject resume {}", file("subject,origin\nuser:eve,hr\n"))).await;
    assert!(unclear.code == Some(2) && unclear.err.contains("give both, or rename it"), "{unclear:?}");

    let on_leave = format!("subject suspend --reason leave --until 30d {}", file("user:ada\nuser:tom\n"));
    assert_eq!(command(&cluster, &format!("{on_leave} --json")).await.json()["longer_suspended"], json!(["user:tom"]));
    assert_eq!(listed("fraud").await, fraud);
    let on_leave = format!("{on_leave} --shorten");
    let ran = command(&cluster, &on_leave).await;
    assert!(
        ran.err.contains("shortens the suspension of user:tom, which was without an end (reason: fraud)"),
        "{ran:?}"
    );
    assert_eq!(ran.err.matches("shortens").count(), 1, "{ran:?}");
    assert_eq!(command(&cluster, &format!("{on_leave} --json")).await.json()["shortened"], json!([]));
    let earlier = command(&cluster, "subject suspend user:ada --reason leave --until 1d --shorten --json").await.json();
    assert_eq!(earlier["shortened"][0]["subject"], "user:ada", "{earlier}");

    let schema = file("definition robot {}");
    done(&cluster, &format!("schema write {} --store portal", schema.trim_start_matches("--file "))).await;
    for (flags, expected) in [(" --all-stores", json!(["usr"])), ("", json!(["robot", "usr"]))] {
        let ran =
            command(&cluster, &format!("subject suspend usr:al user:al robot:r2 --reason left --json{flags}")).await;
        assert_eq!(ran.json()["unknown_types"], expected, "{ran:?}");
        assert!(ran.err.contains("type `usr`"), "{ran:?}");
    }
}

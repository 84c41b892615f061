//! Tests that an output never takes one subject for another: neither by statements that omit the subject's type, nor in a permission
//! table that is asked for an id which the store cannot hold.

use super::*;
use crate::harness::logged;

const SHARES: &str = r#"name = "shares"
[statements."document#banned"]
touch = "INSERT INTO shares VALUES ({resource_id}, {subject_id}) ON CONFLICT DO NOTHING"
delete = "DELETE FROM shares WHERE document = {resource_id} AND who = {subject_id}"
clear = "DELETE FROM shares"
"#;

async fn tables() -> Option<Tables> {
    let mut bench = Bench::new().await;
    let postgres = Postgres::start(bench.cluster.spare_addresses().0).await?;
    Some(Tables { bench, postgres })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_without_the_subjects_type_are_refused_once_there_are_several() {
    const REFUSAL: &str = "document#banned has subjects of several kinds (group#member, user)";
    let Some(tables) = tables().await else { return };
    let Tables { bench, postgres } = &tables;
    postgres.sql("CREATE TABLE shares (document text, who text, PRIMARY KEY (document, who))");
    let rows = || postgres.sql("SELECT string_agg(document || who, ' ' ORDER BY document, who) FROM shares");
    bench.write("shares.toml", SHARES);
    bench.cluster.client(0).write([touch("document:a#banned@user:7")]).await.expect("valid");
    let mut output = bench.spawn(tables.command("run", "shares.toml", &[]));
    eventually("the first row", SETTLE_LIMIT, async || if rows() == "a7" { Ok(()) } else { Err(bench.log()) }).await;

    let schema = SCHEMA.replace("banned: user", "banned: user | group#member");
    bench.cluster.client(0).write_schema(&schema).await.expect("valid");
    bench.cluster.client(0).write([touch("document:b#banned@group:7#member")]).await.expect("valid");
    logged(REFUSAL, || bench.log()).await;
    output.kill().await.expect("it runs");
    for (command, flags) in [("check", &[][..]), ("run", &["--once"])] {
        let ran = tables.run(command, "shares.toml", flags).await;
        assert!(ran.code == Some(2) && ran.err.contains(REFUSAL), "{ran:?}");
    }
    assert_eq!(rows(), "a7");

    bench.write("shares.toml", &SHARES.replace("{subject_id}", "{subject_type} || {subject_id}"));
    let ran = tables.run("run", "shares.toml", &["--once"]).await;
    assert_eq!((ran.code, rows().as_str()), (Some(0), "auser7 bgroup7"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permission_table_refuses_the_ids_that_its_store_refuses() {
    let Some(tables) = tables().await else { return };
    let Tables { bench, postgres } = &tables;
    let model = "model\n  schema 1.1\ntype user\ntype document\n  relations\n    define view: [user, user:*]\n";
    bench.write("wiki.fga", model);
    let model = bench.path("wiki.fga").display().to_string();
    for args in [
        &["store", "create", "wiki", "--language", "openfga"][..],
        &["schema", "write", &model, "--store", "wiki"],
        &["relationship", "touch", "document:a#view@user:*", "--store", "wiki"],
        &["relationship", "touch", "document:a#viewer@user:*"],
    ] {
        let ran = run_at(&bench.cluster, 0, args).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
    let [longest, too_long] = [1_024, 1_025].map(|length| "x".repeat(length));
    let everywhere = ["ada", "A1/_|-=+", "eve=40example=2Ecom", "*", longest.as_str()];
    let in_openfga = ["eve@example.com", "Zoë", "à€", "a*"];
    let nowhere = ["", "a b", "a:b", "eve#1234", "ada\n", "a\u{A0}b", "\u{3000}", too_long.as_str()];
    for (name, store) in [("pages", "default"), ("wiki", "wiki")] {
        bench.write("tables.toml", &format!("name = \"{name}\"\npermissions = [\"document#view\"]"));
        for (command, flags) in [("run", &["--once", "--store", store][..]), ("status", &["--store", store])] {
            let ran = tables.run(command, "tables.toml", flags).await;
            assert_eq!(ran.code, Some(0), "{ran:?}");
        }
        let list = |subject: &str| format!("SELECT DISTINCT object_id FROM quorate_{name}.document_view({subject})");
        for id in everywhere.iter().chain(&in_openfga).chain(&nowhere) {
            let hex: Vec<String> = format!("user:{id}").bytes().map(|byte| format!("{byte:02x}")).collect();
            let listed = postgres.try_sql(&list(&format!("convert_from(decode('{}', 'hex'), 'UTF8')", hex.concat())));
            if everywhere.contains(id) || store == "wiki" && in_openfga.contains(id) {
                assert_eq!(listed.as_deref(), Ok("a"), "{store}: {id:?}");
            } else {
                assert!(
                    listed.as_ref().is_err_and(|error| error.contains("cannot be a subject")),
                    "{store}: {id:?}: {listed:?}"
                );
            }
        }
        assert!(postgres.try_sql(&list("'ada'")).is_err(), "it has no type");
        assert_eq!(postgres.sql(&list("NULL")), "");
        let plan = postgres.sql(&format!("EXPLAIN {}", list("'user:ada'")));
        assert!(!plan.contains("Function Scan") && !plan.contains("accepts"), "the function is inlined: {plan}");
    }
}

//! `quorate permission filter --verify`, against a real PostgreSQL and against CSV files.

use std::time::Duration;

use tempfile::TempDir;

use crate::harness::{Cluster, KEY, Postgres, Settings, binary, run_command, touch};

const SCHEMA: &str = "use attributes
caveat small(amount int) { amount < 100 }
definition user {}
definition team { relation manager: user }
definition expense {
    relation team: team
    relation submitter: user
    relation banned: user
    attribute amount: int
    attribute paid: bool
    permission approve = team->manager - submitter - banned
    permission pay = (team->manager & small(amount)) - paid
}";
const A: &str = "1b4e28ba-2fa1-41d2-883f-0016d3cca427";
const B: &str = "6fa459ea-ee8a-4ca4-894e-db77e160355e";
const C: &str = "9c5b94b1-35ad-49bb-b118-8e8fc24abf80";
const D: &str = "d3cca427-35ad-49bb-b118-8e8fc24abf80";

/// Ann may approve `A`. She has submitted `B`, is banned from `C`, and `D` is of another team of hers.
async fn cluster() -> Cluster {
    let cluster = Cluster::form_with(1, Settings::default()).await;
    cluster.client(0).write_schema(SCHEMA).await.expect("valid");
    let tuples = [
        "team:1#manager@user:ann".to_owned(),
        "team:2#manager@user:ann".to_owned(),
        format!("expense:{A}#team@team:1"),
        format!("expense:{B}#team@team:1"),
        format!("expense:{C}#team@team:1"),
        format!("expense:{D}#team@team:2"),
        format!("expense:{B}#submitter@user:ann"),
        format!("expense:{C}#banned@user:ann"),
        format!("expense:{A}#amount@int:20"),
        format!("expense:{B}#amount@int:100"),
        format!("expense:{C}#amount@int:3"),
        format!("expense:{C}#paid@bool:true"),
    ];
    cluster.client(0).write(tuples.map(|tuple| touch(&tuple))).await.expect("valid");
    cluster
}

/// Runs `permission filter expense …`, which must end with `code`, and print each of `expected`, but no password.
async fn verify(cluster: &Cluster, password: &str, arguments: &str, code: i32, expected: &[&str]) {
    let mut command = binary();
    command.args(["permission", "filter", "expense"]).args(arguments.split(' ')).args(["--consistency", "full"]);
    command.args(["--endpoint", &cluster.nodes[0].client_address, "--key", KEY]).env("PGPASSWORD", password);
    let ran = run_command(command, Duration::from_secs(60)).await;
    let printed = format!("{}{}", ran.out, ran.err);
    let is_right = expected.iter().all(|words| printed.contains(words)) && !printed.contains("secret");
    assert!(ran.code == Some(code) && is_right, "{arguments}: {ran:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_in_postgresql_is_compared_with_checks() {
    let mut cluster = cluster().await;
    let Some(mut postgres) = Postgres::start(cluster.spare_addresses().0).await else { return };
    postgres.sql(&format!(
        "CREATE TABLE expenses (id uuid, team_id int, submitter text);
         INSERT INTO expenses VALUES ('{A}', 1, NULL), ('{B}', 1, 'Ann'), ('{C}', 1, 'bob'), ('{D}', 2, 'bob');
         CREATE VIEW digits AS SELECT replace(id::text, '-', '') AS id, team_id, submitter FROM expenses;
         CREATE VIEW moved AS SELECT id, 3 AS team_id, submitter FROM expenses;
         CREATE VIEW empty AS SELECT * FROM expenses WHERE false;
         CREATE SEQUENCE counter;
         CREATE VIEW writing AS SELECT * FROM expenses WHERE nextval('counter') > 0"
    ));
    let (url, password) = (postgres.url(), postgres.secret().1);
    let plain = format!("approve user:ann --verify {url} --columns team=e.team_id:integer,submitter");
    let (lower, clean) = (format!("{plain}:lower --table"), "0 differences, 0 misspelled ids");
    let own = format!("row {B}: the filter selects it, but a check");
    for (arguments, code, expected) in [
        (format!("{plain} --table expenses"), 1, &[own.as_str(), "use --columns submitter:lower"][..]),
        (format!("{lower} public.expenses"), 0, &["compared 4 rows, of which the filter selects 2", clean][..]),
        (format!("{lower} expenses --fixed team=1"), 0, &["selects 1", clean][..]),
        (format!("{lower} expenses --sample 2 --json"), 0, &["\"rows\":2", "\"differences\":[]"][..]),
        (format!("{lower} digits"), 1, &["2 differences, 4 misspelled ids", "use --id-type uuid-hex"][..]),
        (format!("{lower} digits --json"), 1, &[C, "\"remedy\":\"--id-type uuid-hex\""][..]),
        (format!("{lower} digits --id-type uuid-hex"), 0, &[clean][..]),
        (format!("{lower} moved"), 1, &["a check allows it, but the filter does not select it"][..]),
        (format!("{lower} empty"), 1, &["nothing was verified"][..]),
        (format!("{lower} writing"), 1, &["read-only transaction"][..]),
        (format!("{lower} absent\";--"), 1, &["does not exist"][..]),
        (plain.clone(), 2, &["--table"][..]),
    ] {
        verify(&cluster, password, &arguments, code, expected).await;
    }
    let right = format!("{lower} expenses");
    verify(&cluster, "a wrong secret", &right, 1, &["password authentication failed"]).await;
    for source in [url.replace('@', ":secret/1@"), "mysql://app:secret@127.0.0.1/app".to_owned()] {
        verify(&cluster, password, &right.replace(&url, &source), 2, &[]).await;
    }
    postgres.stop().await;
    verify(&cluster, password, &right, 1, &["no connection to"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_of_a_csv_file_are_compared_with_checks() {
    let cluster = cluster().await;
    let home = TempDir::new().expect("a directory");
    let file = home.path().join("rows.csv");
    let rows = format!(
        "ID;note;team;submitter;amount;paid\r\n{A};\"a;\nb\";1;\\N;20;0\r\n{B};;1;Ann;100;f\r\n{C};;1;bob;3;1\r\n{D};;2;;NULL;\r\n"
    );
    let in_utf16: Vec<u8> = "\u{feff}".encode_utf16().chain(rows.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    let (approve, pay) = ("approve user:ann --columns team,submitter", "pay user:ann --columns team,amount,paid");
    let lower = format!("{approve}:lower");
    for (content, arguments, code, expected) in [
        (rows.clone().into_bytes(), approve, 1, "1 difference, 1 misspelled id"),
        (in_utf16, lower.as_str(), 0, "compared 4 rows, of which the filter selects 2"),
        (rows.clone().into_bytes(), pay, 0, "compared 4 rows, of which the filter selects 1"),
        (rows.replace(";100;", ";99;").into_bytes(), pay, 1, "the filter selects it, but a check does not allow it"),
        (rows.replace(A, "a b").into_bytes(), pay, 1, "no object can have its id"),
        (rows.replace(";100;", ";many;").into_bytes(), pay, 2, "line 4: \"many\" is not of the type of `amount`"),
        (rows.replace(";100;", ";").into_bytes(), pay, 2, "line 4 has 5 cells"),
        (rows.replace("amount", "sum").into_bytes(), pay, 2, "lacks `amount`"),
        (Vec::new(), pay, 1, "nothing was verified"),
        (b"id\n1\n2\n".to_vec(), "approve user:ann", 1, "nothing was verified"),
    ] {
        std::fs::write(&file, content).expect("writable");
        verify(&cluster, "", &format!("{arguments} --verify {}", file.display()), code, &[expected]).await;
    }
    // The filter and the check agree, since both miss this ban.
    let ban = format!("expense:{}#banned@user:ann", A.to_uppercase());
    cluster.client(0).write([touch(&ban)]).await.expect("valid");
    std::fs::write(&file, &rows).expect("writable");
    let expected = ["0 differences, 1 misspelled id", "rewrite the relationships"];
    verify(&cluster, "", &format!("{lower} --verify {}", file.display()), 1, &expected).await;
}

//! Tests `quorate permission filter --verify`, which compares the rows that a list filter selects with the results of
//! checks, against a real PostgreSQL and against CSV files.

use std::time::Duration;

use tempfile::TempDir;

use crate::harness::{Cluster, KEY, Postgres, Settings, binary, run_command, touch};

const SCHEMA: &str = "use attributes
caveat small(amount int) { amount < 100 }
caveat over(due timestamp, now timestamp) { due <= now }
definition user {}
definition team { relation manager: user }
definition expense {
    relation team: team
    relation submitter: user
    relation banned: user
    attribute amount: int
    attribute paid: bool
    attribute due: timestamp
    permission remind = team->manager & over(due, context.now)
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
        format!("expense:{A}#due@timestamp:2030-01-01T00=3A00=3A00Z"),
    ];
    cluster.client(0).write(tuples.map(|tuple| touch(&tuple))).await.expect("valid");
    cluster
}

/// Runs `permission filter expense …`, which must end with `code`, and print each of `expected`, but no password. Returns the
/// flags that it advises.
async fn verify(cluster: &Cluster, password: &str, arguments: &str, code: i32, expected: &[&str]) -> Option<String> {
    let mut command = binary();
    command.args(["permission", "filter", "expense"]).args(arguments.split(' ')).args(["--consistency", "full"]);
    command.args(["--endpoint", &cluster.nodes[0].client_address, "--key", KEY]).env("PGPASSWORD", password);
    let ran = run_command(command, Duration::from_secs(60)).await;
    let printed = format!("{}{}", ran.out, ran.err);
    let is_right = expected.iter().all(|words| printed.contains(words)) && !printed.contains("secret");
    assert!(ran.code == Some(code) && is_right, "{arguments}: {ran:#?}");
    ran.out.lines().find_map(|line| line.strip_prefix("use ")).map(str::to_owned)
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
        (
            format!("{plain} --table expenses"),
            1,
            &[own.as_str(), "use --columns submitter:lower,team=e.team_id:integer\n"][..],
        ),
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
    let (user, server) = url.trim_start_matches("postgresql://").split_once('@').expect("it has a user");
    let server = server.split('?').next().expect("it has a beginning");
    let escaped: String =
        password.bytes().flat_map(|byte| format!("%{byte:02X}").into_bytes()).map(char::from).collect();
    postgres.sql("CREATE SCHEMA crm; CREATE VIEW crm.expenses AS SELECT * FROM public.expenses LIMIT 3");
    for source in [
        format!("postgresql://{user}:{escaped}@{server}?schema=crm&connection_limit=5"),
        format!("jdbc:postgresql://{server}?user={user}&password={escaped}&currentSchema=crm"),
    ] {
        verify(&cluster, "a wrong secret", &right.replace(&url, &source), 0, &["compared 3 rows"]).await;
    }
    postgres.stop().await;
    verify(&cluster, password, &right, 1, &["no connection to"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_description_is_compared_with_the_catalog_and_the_advice_leads_to_a_clean_run() {
    let mut cluster = cluster().await;
    let Some(mut postgres) = Postgres::start(cluster.spare_addresses().0).await else { return };
    postgres.sql(&format!(
        "CREATE DOMAIN moment AS timestamptz;
         CREATE TYPE answer AS ENUM ('yes', 'no');
         CREATE TABLE t (id uuid PRIMARY KEY, team int, due moment, plain timestamp, paid char(1), submitter text, amount real);
         INSERT INTO t VALUES ('{A}', 1, '2030-01-01Z', '2030-01-01', 'N', NULL, 20), ('{B}', 1, NULL, NULL, 'N', ' Ann', 100),
             ('{C}', 1, NULL, NULL, 'Y', 'bob', 3);
         CREATE VIEW v AS SELECT upper(id::text)::varchar(36) AS id, team::text, submitter, (paid = 'Y')::int AS paid,
             CASE paid WHEN 'Y' THEN 'yes' ELSE 'no' END::answer, ARRAY[team] AS teams FROM t"
    ));
    let (url, password) = (postgres.url(), postgres.secret().1);
    let remind = r#"remind user:ann --context {"now":"2030-01-01T01:00:00Z"}"#;
    let (pay, approve) = ("pay user:ann", "approve user:ann");
    for (query, table, given, problem, advice) in [
        (remind, "t", "--columns due:timestamp,team", "due: its type is moment", "--columns due:timestamptz,team"),
        (remind, "t", "--columns due=plain", "timestamp without time zone", "--columns due=plain:timestamp"),
        (pay, "t", "--columns paid:boolean", "character(1)", "--columns paid:text:true=Y:false=N"),
        (pay, "t", "--columns paid:true=y:false=n", "it has Y and N", "--columns paid:text:true=Y:false=N"),
        (pay, "t", "--columns team:bigint:not-null", "can be NULL", "--columns team:integer"),
        (pay, "t", "--id-type uuid-hex:not-null", "its type is uuid", "--id-type uuid:not-null"),
        (pay, "v --id-type lower", "--columns paid", "its type is integer", "--columns paid:integer"),
        (pay, "v --id-type lower", "--columns paid=answer", "answer", "--columns paid=answer:text:true=yes:false=no"),
        (
            approve,
            "v",
            "--id-type uuid:not-null --columns submitter,team:integer",
            "character varying(36)",
            "--id-type text:not-null:lower --columns submitter:trim:lower,team:text",
        ),
    ] {
        let command = format!("{query} --verify {url} --table {table}");
        let advised = verify(&cluster, password, &format!("{command} {given}"), 1, &[problem]).await;
        assert_eq!(advised.as_deref(), Some(advice), "{given}");
        for flags in [advice.to_owned(), format!("{given} {advice}")] {
            verify(&cluster, password, &format!("{command} {flags}"), 0, &["compared 3 rows"]).await;
        }
    }
    for (table, given) in [("t", "amount,paid:true=Y:false=N"), ("v --id-type lower", "paid:integer,team=teams")] {
        let command = format!("{pay} --verify {url} --table {table}");
        let advised = verify(&cluster, password, &format!("{command} --columns {given}"), 1, &["leave it out"]).await;
        verify(&cluster, password, &format!("{command} {}", advised.expect("advice")), 0, &["compared 3 rows"]).await;
    }
    postgres.stop().await;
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
    let (lower, yes_no) = (format!("{approve}:lower"), format!("{pay}:true=Y:false=N"));
    let plain = format!("id,team,amount,paid\n{A},1,20,N\n{B},1,100\n{C},1,3,Y\n");
    let saved = format!("sep=;\nExpenses of May\n{}\n;;;\n# the end\n(3 rows)\n", plain.replace(',', ";"));
    for (content, arguments, code, expected) in [
        (rows.clone().into_bytes(), approve, 1, "1 difference, 1 misspelled id"),
        (in_utf16, lower.as_str(), 0, "compared 4 rows, of which the filter selects 2"),
        (rows.clone().into_bytes(), pay, 0, "compared 4 rows, of which the filter selects 1"),
        (rows.replace(";100;", ";99;").into_bytes(), pay, 1, "the filter selects it, but a check does not allow it"),
        (rows.replace(A, "a b").into_bytes(), pay, 1, "no object can have its id"),
        (rows.replace(";100;", ";many;").into_bytes(), pay, 2, "line 4: \"many\" is not of the type of `amount`"),
        (rows.replace(";100;", ";;100;").into_bytes(), pay, 2, "line 4: the cell \"f\" is in a column without a name"),
        (rows.replace("Ann", " ann").into_bytes(), approve, 1, "use --columns submitter:trim,team\n"),
        (plain.clone().into_bytes(), pay, 1, "use --columns amount,paid:text:true=Y:false=N,team\n"),
        (saved.into_bytes(), yes_no.as_str(), 0, "compared 3 rows, of which the filter selects 1"),
        (plain.replace(',', ", ").into_bytes(), yes_no.as_str(), 0, "compared 3 rows, of which the filter selects 1"),
        (rows.replace("amount", "sum").into_bytes(), pay, 2, "must name the columns: id, amount, paid, team"),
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

//! Tests that a command does what it says, or fails: it neither undoes a revocation, nor lifts a ban, nor suggests a command that
//! would do something else.

use std::time::Duration;

use tempfile::TempDir;

use crate::harness::{Cluster, KEY, Ran, Settings, binary, eventually, run_command};

const LIMIT: Duration = Duration::from_secs(60);
const VIEWERS: &str = "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n";

/// A cluster, and the directory in which its commands run.
struct Operator {
    cluster: Cluster,
    home: TempDir,
}

impl Operator {
    fn of(cluster: Cluster) -> Self {
        Self { cluster, home: TempDir::new().unwrap() }
    }

    fn save(&self, name: &str, text: &str) {
        std::fs::write(self.home.path().join(name), text).unwrap();
    }

    /// Runs the words after `quorate` as a shell reads them.
    async fn run(&self, line: &str) -> Ran {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &format!("exec \"$0\" {line}")]).arg(binary().get_program()).env_clear();
        shell.env("QUORATE_ENDPOINT", &self.cluster.nodes[0].client_address).env("QUORATE_KEY", KEY);
        shell.current_dir(self.home.path()).stdin(std::process::Stdio::null());
        run_command(shell, LIMIT).await
    }

    async fn done(&self, line: &str) -> Ran {
        let ran = self.run(line).await;
        assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
        ran
    }

    async fn fails(&self, line: &str, words: &str) -> Ran {
        let ran = self.run(line).await;
        assert!(ran.code != Some(0) && ran.err.contains(words), "{line}: {ran:?}");
        ran
    }

    /// The ids of the users in the relationships of the store `wiki`.
    async fn users(&self) -> Vec<String> {
        let read = self.done("relationship read --all --store wiki").await;
        let mut users: Vec<String> =
            read.out.lines().filter_map(|line| Some(line.split_once("@user:")?.1.to_owned())).collect();
        users.sort();
        users
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_migration_from_openfga_keeps_the_changes_after_the_cutover() {
    let old = Operator::of(Cluster::form(1).await);
    let new = Operator::of(Cluster::form_beside(&old.cluster, 1).await);
    old.save("model.fga", VIEWERS);
    old.done("store create wiki --language openfga").await;
    old.done("schema write model.fga --store wiki").await;
    old.done("relationship touch doc:1#viewer@user:ann doc:1#viewer@user:leaver --store wiki").await;
    let migrate = format!("migrate from-openfga --from {} --from-key {KEY}", old.cluster.nodes[0].client_address);
    new.done(&migrate).await;
    old.done("relationship touch doc:1#viewer@user:bob --store wiki").await;
    new.done(&migrate).await;
    assert_eq!(new.users().await, ["ann", "bob", "leaver"]);

    new.done("relationship delete doc:1#viewer@user:leaver doc:1#viewer@user:bob --store wiki").await;
    new.done("relationship touch doc:1#viewer@user:newcomer --store wiki").await;
    old.done("relationship delete doc:1#viewer@user:ann --store wiki").await;
    for flags in ["", "--follow", "--replace"] {
        let ran = new.fails(&format!("{migrate} {flags}"), "3 tuples of store").await;
        assert!(ran.err.contains("doc:1#viewer@user:leaver") && ran.err.contains("user:newcomer"), "{ran:?}");
        assert_eq!(new.users().await, ["newcomer"], "only the source's revocation has arrived");
    }
    new.fails(&format!("{migrate} --state fresh"), "is in use here").await;
    new.done("relationship delete doc:1#viewer@user:newcomer --store wiki").await;
    new.fails(&format!("{migrate} --state fresh"), "is in use here").await;
    assert!(new.users().await.is_empty(), "a store in which all was revoked is not a new one");

    new.done(&format!("{migrate} --state fresh --replace")).await;
    assert_eq!(new.users().await, ["bob", "leaver"]);
    new.done("relationship touch doc:1#viewer@user:stray --store wiki").await;
    new.done("store read-only wiki --max-silence off").await;
    new.done(&format!("{migrate} --state fresh")).await;
    assert_eq!(new.users().await, ["bob", "leaver"], "a read-only copy is repaired");
}

fn rooms(ban: &str, member: &str, parameters: &str) -> String {
    format!(
        "model\n  schema 1.1\ntype user\ntype group\n  relations\n    define member: [{member}]\ntype room\n  relations\n    \
         define guest: [user, user with late]\n    define barred: [{ban}]\n    define enter: guest but not barred\n\
         condition late({parameters}) {{\n  hour > 20\n}}\n"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_model_that_lifts_a_stored_ban_needs_a_flag() {
    const BAN: &str = "user, user with late, group#member";
    const PARAMETERS: &str = "hour: int, ticket: string, note: string";
    let operator = Operator::of(Cluster::form(1).await);
    operator.done("store create wiki --language openfga").await;
    operator.save("model.fga", &rooms(BAN, "user", PARAMETERS));
    operator.done("schema write model.fga --store wiki").await;
    let stored = r#"room:1#barred@user:eve 'room:1#barred@user:tom[late:{"ticket":"7"}]' room:1#barred@group:g#member \
                    group:g#member@user:max 'room:1#guest@user:ann[late:{"note":"x"}]'"#;
    operator.done(&format!("relationship touch {stored} --store wiki")).await;
    for (model, ban) in [
        (rooms("user with late, group#member", "user", PARAMETERS), "room:1#barred@user:eve"),
        (rooms(BAN, "user", "hour: int, note: string"), "room:1#barred@user:tom"),
        (rooms(BAN, "user", "hour: int, ticket: bool, note: string"), "room:1#barred@user:tom"),
        (rooms("user, user with late", "user", PARAMETERS), "room:1#barred@group:g#member"),
        (rooms(BAN, "user with late", PARAMETERS), "group:g#member@user:max"),
    ] {
        operator.save("model.fga", &model);
        operator.fails("schema write model.fga --store wiki", ban).await;
        operator.fails("schema write model.fga --store wiki --dry-run", ban).await;
        let kept = operator.done("schema write model.fga --store wiki --candidate --json").await.json();
        let start =
            format!("schema rollout start {} --by subject --share 1% --store wiki", kept["version"].as_str().unwrap());
        operator.fails(&start, ban).await;
        operator.done(&format!("{start} --lift-bans")).await;
        operator.done("schema rollout back --store wiki").await;
    }
    // Only a grant stores a value for this parameter.
    operator.save("model.fga", &rooms(BAN, "user", "hour: int, ticket: string"));
    operator.done("schema write model.fga --store wiki").await;
    operator.save("model.fga", &rooms(BAN, "user", "hour: int"));
    operator.done("schema write model.fga --store wiki --lift-bans").await;

    operator.save("model.fga", &rooms("group#member", "user", "hour: int"));
    operator.done("schema write model.fga --store wiki --lift-bans").await;
    for count in [1, 0] {
        let deleted = operator.done("relationship delete room:1#barred@user:eve --store wiki --json").await;
        assert_eq!(deleted.json()["deleted"], count, "the model need not accept what is deleted");
    }
}

const SHELVES: &str = "definition user {}\ndefinition team { relation member: user }\n\
                       definition shelf { relation keeper: team#member\n relation reader: user }";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deletion_of_a_relationship_that_cannot_exist_fails() {
    let operator = Operator::of(Cluster::form(1).await);
    operator.save("schema.zed", SHELVES);
    operator.done("schema write schema.zed").await;
    operator.done("relationship touch shelf:a#keeper@team:night#member").await;
    for words in ["team:night", "user:ann", "'user:*'", "team:night --skip-owned"] {
        let ran = operator.fails(&format!("relationship delete shelf:a#keeper@{words}"), "team#member").await;
        assert!(ran.code == Some(1) && ran.out.is_empty(), "{ran:?}");
    }
    for count in [1, 0] {
        let deleted = operator.done("relationship delete shelf:a#keeper@team:night#member --json").await;
        assert_eq!(deleted.json()["deleted"], count);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suggested_commands_run_as_printed() {
    let operator = Operator::of(Cluster::form(1).await);
    let id = operator.done("store create wiki").await.out.trim().to_owned();
    let first_command = |ran: Ran| ran.err.split("`quorate ").nth(1).unwrap().split('`').next().unwrap().to_owned();
    operator.save("it's a schema.zed", SHELVES);
    let misplaced = operator.fails("relationship import \"it's a schema.zed\" --store wiki", "is a schema").await;
    operator.done(&first_command(misplaced)).await;
    let unknown = operator.fails("relationship touch shelf:a#raeder@user:ann --store wiki", "did you mean").await;
    assert!(operator.done(&first_command(unknown)).await.out.contains("shelf"));
    operator.fails("relationship touch shelf:a reader 'user:auth0|1'", "`'shelf:a#reader@user:auth0|1'`").await;

    operator.done("relationship touch 'shelf:a#reader@user:auth0|1' --store wiki").await;
    let swapped = operator.fails("permission check 'user:auth0|1' reader shelf:a --store wiki", "comes first").await;
    operator.done(swapped.err.split("comes first: quorate ").nth(1).unwrap().trim()).await;

    operator.save("next.zed", &format!("{SHELVES}\ndefinition room {{}}"));
    let kept = operator.done("schema write next.zed --candidate --store wiki --json").await.json();
    let version = kept["version"].as_str().unwrap();
    operator.done(&format!("schema rollout start {version} --by subject --share 1% --store wiki")).await;
    operator.done(&first_command(operator.fails("schema write next.zed --store wiki", "rolled out").await)).await;

    // A row may name its store by the id, and the command by the name.
    operator.save("leavers.csv", &format!("subject,store\nuser:tom,{id}\nuser:eve,wiki\n"));
    operator.done("subject suspend --file leavers.csv --reason left --store wiki").await;
    operator.fails("subject suspend --file leavers.csv --reason left", "line 2: the row names another store").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_is_undone_by_its_id_alone() {
    let operator = Operator::of(Cluster::form(1).await);
    operator.done("store create wiki").await;
    operator.save("schema.zed", SHELVES);
    operator.done("schema write schema.zed --store wiki").await;
    operator.done("relationship touch shelf:a#reader@user:ann --store wiki").await;
    operator.save("list.txt", &(0..1005).map(|n| format!("shelf:a#reader@user:u{n}\n")).collect::<String>());
    let imported = operator.done("relationship import list.txt --store wiki --json").await.json();
    let words: Vec<&str> = imported["undo"].as_str().unwrap().split(' ').collect();
    let operation = words[words.iter().position(|word| *word == "--operation").unwrap() + 1];
    operator.fails(&format!("relationship undo --operation {operation} --yes"), "no write of this operation").await;
    operator.done(&format!("relationship undo --operation {operation} --store wiki --yes")).await;
    assert_eq!(operator.users().await, ["ann"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_undo_of_an_operation_whose_beginning_has_left_history_fails() {
    let flags = ["--history-retain-ms", "3000", "--history-retain-entries", "3"].map(str::to_owned).to_vec();
    let operator = Operator::of(Cluster::form_with(1, Settings { flags, ..Settings::default() }).await);
    operator.save("schema.zed", SHELVES);
    operator.done("schema write schema.zed").await;
    let mut permissions = operator.cluster.client(0).permissions.clone();
    let mut write = async |user: &str| {
        let updates = vec![crate::harness::touch(&format!("shelf:a#reader@user:{user}"))];
        let message = crate::harness::wire::authzed::WriteRelationshipsRequest { updates, ..Default::default() };
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("quorate-operation", "7".parse().unwrap());
        permissions.write_relationships(request).await.unwrap().into_inner().written_at.unwrap().token
    };
    let first = write("first").await;
    let mut count = 0;
    eventually("the first write leaves the history", LIMIT, async || {
        count += 1;
        write(&format!("u{count}")).await;
        let undone = operator.run(&format!("relationship undo {first} --dry-run")).await;
        if undone.err.contains("history no longer") { Ok(()) } else { Err(undone.err) }
    })
    .await;
    write("last").await;
    operator.fails("relationship undo --operation 7 --yes", "history").await;
    operator.done("permission check shelf:a reader user:last").await;
}

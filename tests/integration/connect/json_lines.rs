//! Tests that a second connector takes over a JSON Lines file from the first, and continues reading it.

use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;

use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::harness::{Cluster, KEY, SETTLE_LIMIT, binary, eventually, filter, fully};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_connector_goes_on_with_the_file() {
    let cluster = Cluster::form(1).await;
    let home = TempDir::new().expect("there is room");
    let mapping = home.path().join("hr.toml");
    let file = home.path().join("changes.jsonl");
    let log = home.path().join("log");
    std::fs::write(&mapping, "source = \"hr\"\nrelations = [\"document#viewer\"]").expect("writable");
    std::fs::write(&file, "").expect("writable");
    let open = |path: &Path| std::fs::OpenOptions::new().append(true).create(true).open(path).expect("writable");
    let start = |name: &str| -> Child {
        let mut command = binary();
        command.args(["connect", "run", "--name", name, "--takeover", "2s", "--endpoint"]);
        command.args([&cluster.nodes[0].client_address, "--key", KEY]).arg(&mapping).arg("--source").arg(&file);
        command.stdin(Stdio::null()).stderr(open(&log));
        Command::from(command).kill_on_drop(true).spawn().expect("the binary starts")
    };
    let told = |user: &str| {
        let line =
            format!("{{\"key\":\"{user}\",\"version\":1,\"relationships\":[\"document:a#viewer@user:{user}\"]}}");
        writeln!(open(&file), "{line}").expect("writable");
    };
    let stored = async |count: usize| {
        eventually("the lines are stored", SETTLE_LIMIT, async || {
            let (texts, _) = cluster.client(0).read(filter("document"), fully()).await.map_err(|e| e.to_string())?;
            let log = || std::fs::read_to_string(&log).unwrap_or_default();
            if texts.len() == count { Ok(()) } else { Err(format!("{texts:?}\n{}", log())) }
        })
        .await;
    };

    told("ada");
    let mut first = start("first");
    stored(1).await;
    let mut second = start("second");
    eventually("the second one waits", SETTLE_LIMIT, async || {
        let said = std::fs::read_to_string(&log).expect("readable");
        if said.contains("first holds the source") { Ok(()) } else { Err(said) }
    })
    .await;
    first.kill().await.expect("it runs");
    told("bob");
    stored(2).await;
    assert_eq!(second.try_wait().expect("a child can be asked"), None, "it goes on");
}

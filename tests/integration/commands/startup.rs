//! Tests what every command does to its process first: it raises the limit of open files, and turns off huge pages.

use std::fs;
use std::process::{Command, Stdio};

use tokio::net::TcpListener;

use crate::harness::{SETTLE_LIMIT, program, within};

/// The value behind `label` in a file of `/proc`, with single spaces.
fn field(process: &str, file: &str, label: &str) -> String {
    let text = fs::read_to_string(format!("/proc/{process}/{file}")).expect("the process runs");
    let value = text.lines().find_map(|line| line.strip_prefix(label)).expect("Linux 5 reports it");
    value.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The limits of open files of a command that started with 100 of 200, and whether it may have huge pages.
async fn observe(variables: &[(&str, &str)]) -> [String; 2] {
    let silent_node = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = silent_node.local_addr().expect("it is bound").to_string();
    let mut command = Command::new("prlimit");
    command.args([
        "--nofile=100:200",
        &program(),
        "schema",
        "read",
        "--key=any",
        "--timeout=60s",
        "--endpoint",
        &endpoint,
    ]);
    command.env_remove("MIMALLOC_ALLOW_THP").envs(variables.iter().copied());
    let mut process = command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().expect("util-linux has prlimit");
    let _connection = within("the command connects", SETTLE_LIMIT, silent_node.accept()).await.expect("accepted");
    let id = process.id().to_string();
    let seen = [field(&id, "limits", "Max open files"), field(&id, "status", "THP_enabled:")];
    process.kill().expect("it runs");
    process.wait().expect("it ends");
    seen
}

#[tokio::test]
async fn every_command_raises_its_limit_of_open_files_and_has_no_huge_pages() {
    assert_eq!(observe(&[]).await, ["200 200 files", "0"]);
    // With little memory, the program begins again.
    assert_eq!(observe(&[("QUORATE_MEMORY_MIB", "256")]).await, ["200 200 files", "0"]);
}

#[tokio::test]
async fn the_variable_of_the_allocator_keeps_huge_pages() {
    let inherited = field("self", "status", "THP_enabled:");
    assert_eq!(observe(&[("MIMALLOC_ALLOW_THP", "1")]).await[1], inherited);
}

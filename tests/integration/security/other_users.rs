//! Another Unix user of the machine can neither read a node's data, nor join the node through its loopback peer port.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::unistd::{User, geteuid};

use crate::harness::{Cluster, Settings, run_at, skip, touch};

/// Prints the first byte that a server sends. A server of HTTP/2 begins with its settings, unless it closes the connection.
const FIRST_BYTE: &str = r#"exec 3<>"/dev/tcp/${0%:*}/${0#*:}" && head -c 1 <&3"#;

fn is_served(user: &User, address: &str) -> bool {
    let mut command = Command::new("/bin/bash");
    command.args(["-c", FIRST_BYTE, address]).current_dir("/").uid(user.uid.as_raw()).gid(user.gid.as_raw());
    !command.output().expect("bash starts").stdout.is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_port_serves_another_user_only_with_plaintext() {
    if !geteuid().is_root() {
        return skip("root", "only root can connect as another user");
    }
    let [root, nobody] = ["root", "nobody"].map(|name| User::from_name(name).unwrap().expect("a usual user"));
    let mut cluster = Cluster::form(1).await;
    let node = &mut cluster.nodes[0];
    assert!(is_served(&root, &node.peer_address));
    assert!(!is_served(&nobody, &node.peer_address));
    node.logs("it comes from another Unix user").await;

    node.stop().await;
    node.flags.push("--peer-plaintext=true".to_owned());
    node.start().await;
    assert!(is_served(&nobody, &node.peer_address), "as a local proxy with a user of its own needs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_is_private_in_a_directory_that_is_open_to_everybody() {
    let cluster = Cluster::form_each(1, Settings::default(), |_, node| {
        fs::create_dir_all(&node.data).unwrap();
        fs::set_permissions(&node.data, Permissions::from_mode(0o777)).unwrap();
    })
    .await;
    cluster.client(0).write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    let ran = run_at(&cluster, 0, &["cluster", "snapshot"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let entries = fs::read_dir(&cluster.nodes[0].data).unwrap().map(Result::unwrap);
    let open = entries.filter(|entry| entry.metadata().unwrap().permissions().mode() & 0o077 != 0);
    let has_data = |name: &OsString| !["ballast", "identity", "lock"].iter().any(|without_data| name == without_data);
    let with_data: Vec<_> = open.map(|entry| entry.file_name()).filter(has_data).collect();
    assert!(with_data.is_empty(), "{with_data:?}");
}

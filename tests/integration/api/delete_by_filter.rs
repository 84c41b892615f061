//! Tests `quorate relationship delete` with a filter: the command prints how many relationships match, and deletes them
//! after a confirmation or with `--yes`.

use std::fs::File;
use std::io::Write as _;
use std::time::Duration;

use nix::pty::openpty;

use crate::harness::{Cluster, KEY, Ran, binary, fully, run_at, run_command, touch};

const FILTER: [&str; 6] = ["relationship", "delete", "--resource-type", "document", "--resource-id", "plan"];

/// The command on a terminal where somebody types `answer`.
async fn answered(cluster: &Cluster, answer: &str, flags: &[&str]) -> Ran {
    let terminal = openpty(None, None).expect("the system has pseudo-terminals");
    let mut command = binary();
    command
        .args(FILTER)
        .args(flags)
        .args(["--endpoint", &cluster.nodes[0].client_address, "--key", KEY])
        .stdin(terminal.slave);
    File::from(terminal.master.try_clone().expect("a descriptor can be doubled"))
        .write_all(format!("{answer}\n").as_bytes())
        .expect("a terminal takes keys");
    run_command(command, Duration::from_secs(20)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delete_by_filter_counts_the_matches_and_asks_for_confirmation() {
    let cluster = Cluster::form(1).await;
    let client = cluster.client(0);
    let viewers = ["a", "b", "c"].map(|name| format!("document:plan#viewer@user:{name}"));
    client.write(viewers.iter().map(|it| touch(it))).await.expect("a good write");
    client.write([touch("document:other#viewer@user:a")]).await.expect("a good write");
    let left = async || {
        let said =
            run_at(&cluster, 0, &["relationship", "read", "--resource-type", "document", "--consistency", "full"]);
        said.await.out.lines().count()
    };

    let unasked = run_at(&cluster, 0, &FILTER).await;
    assert_eq!(unasked.code, Some(2), "{unasked:?}");
    assert!(unasked.err.contains("3 relationships match") && unasked.err.contains("--yes"), "{unasked:?}");
    let declined = answered(&cluster, "n", &[]).await;
    assert!(declined.code == Some(0) && declined.out.contains("nothing was deleted"), "{declined:?}");
    assert_eq!(answered(&cluster, "n", &["--await-enforced"]).await.code, Some(1), "no revocation is enforced");
    assert_eq!(left().await, 4);
    let agreed = answered(&cluster, "y", &[]).await;
    assert!(agreed.code == Some(0) && agreed.out.starts_with("3 relationships deleted\n"), "{agreed:?}");
    assert_eq!(left().await, 1);
    assert!(client.check("document:other#view@user:a", fully()).await.expect("an answer").allowed);

    let rest = run_at(&cluster, 0, &["relationship", "delete", "--subject-type", "user", "--yes", "--json"]).await;
    assert_eq!((rest.code, rest.json()["deleted"].as_u64()), (Some(0), Some(1)), "{rest:?}");
    for wrong in [&["relationship", "delete"][..], &["relationship", "delete", "document:a#viewer@user:b", "--yes"]] {
        assert_eq!(run_at(&cluster, 0, wrong).await.code, Some(2), "{wrong:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_is_one_write_unless_steps_are_asked_for() {
    let cluster = Cluster::form(1).await;
    for (more, is_one_write) in [(&["--yes"][..], true), (&["--yes", "--in-steps"], false)] {
        for part in 0..3 {
            let viewers = (0..900).map(|n| touch(&format!("document:plan#viewer@user:u{part}-{n}")));
            cluster.client(0).write(viewers).await.expect("a good write");
        }
        let before = cluster.status(0).await.applied_index;
        let ran = run_at(&cluster, 0, &[&FILTER, more].concat()).await;
        assert!(ran.code == Some(0) && ran.out.starts_with("2700 relationships deleted\n"), "{ran:?}");
        let writes = cluster.status(0).await.applied_index - before;
        assert_eq!(writes < 3, is_one_write, "{writes} entries");
    }
}

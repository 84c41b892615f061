//! Limits how many tests run node processes at once: each test first takes a turn (a share of a semaphore). Tests
//! mostly wait, but elections have time limits, so a machine with two processors runs four single nodes, or two
//! clusters, or one test about load or timing.

use tokio::sync::{Semaphore, SemaphorePermit};

const SHARES: u32 = 4;
static MACHINE: Semaphore = Semaphore::const_new(SHARES as usize);

/// The modules whose tests are about load or timing, and so have the machine to themselves.
const ALONE: [&str; 17] = [
    "cluster::leader_failover",
    "cluster::members",
    "cluster::slow_leader",
    "consistency::defaults",
    "consistency::local_reads",
    "consistency::staleness",
    "cost",
    "edges::silent_nodes",
    "load::bench",
    "load::connections",
    "load::flow_control",
    "load::idle_watchers",
    "load::isolation",
    "load::overload",
    "load::quotas",
    "storage::group_commit",
    "storage::slow_disks",
];

/// A share of the machine, until it is dropped.
pub(crate) type Turn = SemaphorePermit<'static>;

/// Takes a turn, for a test that starts processes itself. A cluster takes its turn on its own.
pub(crate) async fn turn() -> Turn {
    turn_for(3).await
}

/// Takes a turn for so many nodes.
pub(super) async fn turn_for(nodes: usize) -> Turn {
    // The test runner names a test's thread after it.
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    let is_alone = ALONE.iter().any(|module| test.starts_with(&format!("{module}::")));
    let shares = match nodes {
        _ if is_alone => SHARES,
        1 => 1,
        _ => 2,
    };
    MACHINE.acquire_many(shares).await.expect("it is never closed")
}

#[test]
fn the_modules_that_run_alone_exist() {
    let listed = std::process::Command::new(std::env::current_exe().unwrap()).arg("--list").output().unwrap().stdout;
    let listed = String::from_utf8(listed).unwrap();
    for module in ALONE {
        assert!(listed.lines().any(|test| test.starts_with(&format!("{module}::"))), "{module}");
    }
}

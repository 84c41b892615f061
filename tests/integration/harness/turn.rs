//! How many tests have node processes at a time. Most of a test is waiting, but elections have time limits: so a machine
//! of two processors takes four single nodes, or two clusters, or one test about load or timing.

use tokio::sync::{Semaphore, SemaphorePermit};

const SHARES: u32 = 4;
static MACHINE: Semaphore = Semaphore::const_new(SHARES as usize);

/// The modules whose tests are about load or timing, and so have the machine to themselves.
const ALONE: [&str; 9] = [
    "cost",
    "flow_control",
    "group_commit",
    "idle_watchers",
    "leader_failover",
    "local_reads",
    "overload",
    "slow_disks",
    "staleness",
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
    let is_alone = std::thread::current()
        .name()
        .and_then(|test| test.split("::").next())
        .is_some_and(|module| ALONE.contains(&module));
    let shares = match nodes {
        _ if is_alone => SHARES,
        1 => 1,
        _ => 2,
    };
    MACHINE.acquire_many(shares).await.expect("it is never closed")
}

#[test]
fn the_modules_that_run_alone_exist() {
    for module in ALONE {
        assert!(include_str!("../main.rs").contains(&format!("mod {module};")), "{module}");
    }
}

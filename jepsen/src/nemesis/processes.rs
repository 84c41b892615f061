//! Injects process and clock faults: kills, pauses, restarts, and wall clocks that jump or drift. Each fault restarts
//! the processes that it stopped.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::sync::MutexGuard;
use tokio::task::JoinSet;

use super::injection::Injection;
use crate::cluster::Node;
use crate::history::FaultRecord;
use crate::workload::RunContext;

pub(super) async fn kill(stage: &RunContext, victim: usize, lasts: Duration) -> Injection {
    let mut node = stage.cluster.node(victim).lock().await;
    let ran = node.kill();
    stage.wait(lasts / 4).await;
    let started = node.start();
    Injection { nodes: vec![victim], effective: Some(ran && started.is_ok()), detail: Value::Null }
}

pub(super) async fn pause(stage: &RunContext, victim: usize, lasts: Duration) -> Injection {
    let mut node = stage.cluster.node(victim).lock().await;
    let ran = node.runs();
    node.pause();
    stage.wait(lasts).await;
    node.resume();
    Injection { nodes: vec![victim], effective: Some(ran), detail: Value::Null }
}

/// How long a node may take to stop before it is killed.
const STOPPING: Duration = Duration::from_secs(15);

/// Stops a node and starts it again, with its other program if it has two. Returns whether it ran and started, and whether
/// it stopped in time.
async fn stop_and_start(node: &mut Node) -> (bool, bool) {
    let ran = node.runs();
    node.terminate();
    let began = Instant::now();
    while node.runs() && began.elapsed() < STOPPING {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let clean = !node.runs();
    node.kill();
    node.change_binary();
    (node.start().is_ok() && ran, clean)
}

pub(super) async fn restart(stage: &RunContext, victim: usize) -> Injection {
    let mut node = stage.cluster.node(victim).lock().await;
    let (restarted, clean) = stop_and_start(&mut node).await;
    Injection { nodes: vec![victim], effective: Some(restarted), detail: json!({ "stopped in time": clean }) }
}

/// How long to wait for a node to answer again, before the next one is restarted.
pub(super) const BACK: Duration = Duration::from_secs(10);

/// Restarts every node, each when the one before it answers again, as in a rollout of a new version.
pub(super) async fn rolling(stage: &RunContext, order: &[usize]) -> Injection {
    let mut all = true;
    let mut clean = true;
    for victim in order {
        let mut node = stage.cluster.node(*victim).lock().await;
        let (restarted, stopped) = stop_and_start(&mut node).await;
        drop(node);
        let answers = answers(stage, *victim, BACK).await;
        all &= restarted && answers;
        clean &= stopped;
        if stage.stop.is_cancelled() {
            return Injection { nodes: order.to_vec(), effective: Some(false), detail: json!({ "cut short": true }) };
        }
    }
    Injection { nodes: order.to_vec(), effective: Some(all), detail: json!({ "stopped in time": clean }) }
}

/// Whether a node answers within a while.
pub(super) async fn answers(stage: &RunContext, number: usize, within: Duration) -> bool {
    let asked = async {
        while stage.cluster.client(number).status().await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(within, asked).await.is_ok()
}

/// Time between two changes of a clock that goes wrong, and between two looks at it.
const TICK: Duration = Duration::from_millis(250);
/// A smaller offset may be nothing but a line that was delayed.
const NOTICEABLE: f64 = 1.5;
/// The least time that a clock is wrong: a process looks at it once a second, and a drift takes time to show.
const LONG_JUMP: Duration = Duration::from_secs(3);
const LONG_DRIFT: Duration = Duration::from_secs(7);
/// How long a node may take to log something.
const LOGGING: Duration = Duration::from_secs(2);

/// The log carries the time of a majority of the clocks, which never goes back: after a jump ahead nothing expires
/// until the right time has caught up. So if most clocks go wrong and other faults of clocks follow, they jump ahead by
/// no more than this many seconds.
const SHORT_JUMP: f64 = 5.0;

/// How a clock goes wrong.
pub(super) enum ClockFault {
    /// By this many seconds at once.
    Jump(f64),
    /// By this many seconds each second.
    Drift(f64),
}

impl ClockFault {
    /// Chooses by the random number `luck`. `carries_on`: most clocks go wrong, and not for the last time.
    pub(super) fn new(luck: u64, carries_on: bool) -> Self {
        // When a jump is over, the clock jumps back.
        let jumps: [f64; 6] = [90.0, -90.0, 3_600.0, -3_600.0, 86_400.0, -400.0];
        match luck / 64 % 3 {
            0 => Self::Drift(if (luck / 256).is_multiple_of(2) { 1.0 } else { -0.5 }),
            _ => {
                let jump = jumps[usize::try_from(luck / 256 % jumps.len() as u64).unwrap_or_default()];
                Self::Jump(if carries_on { jump.min(SHORT_JUMP) } else { jump })
            }
        }
    }

    fn offset(&self, elapsed: Duration) -> f64 {
        match self {
            Self::Jump(seconds) => *seconds,
            Self::Drift(rate) => rate * elapsed.as_secs_f64(),
        }
    }
}

/// The part of a clock's offset that is certain, if a line written within `window` seems to be this far ahead.
fn certain(ahead: f64, window: Duration) -> f64 {
    ahead.signum() * (ahead.abs() - window.as_secs_f64()).max(0.0)
}

/// The time until a process has read the file with its offset again.
const CLOCK_CACHE: Duration = Duration::from_millis(1_200);

/// Takes the lock of the clocks, when the nodes of the last drift have seen its end, as its record says. A node that went from a
/// drift straight into a jump would doubt the jump, and go on with the only other time that it knows: the one that had drifted.
pub(super) async fn lock_clocks(stage: &RunContext) -> MutexGuard<'_, Vec<usize>> {
    let mut drifted = stage.cluster.clock_lock().lock().await;
    if !drifted.is_empty() {
        stage.wait(CLOCK_CACHE).await;
    }
    for number in std::mem::take(&mut *drifted) {
        answers(stage, number, BACK).await;
    }
    drifted
}

/// Makes clocks wrong for a while. This had an effect if the logs show it.
pub(super) async fn clock(stage: &RunContext, victims: &[usize], lasts: Duration, wrong: ClockFault) -> Injection {
    let clocks: Vec<_> = victims.iter().filter_map(|victim| Some((*victim, stage.cluster.clock(*victim)?))).collect();
    if clocks.is_empty() {
        return Injection::none("no clock that can be set");
    }
    let lasts = lasts.max(if matches!(wrong, ClockFault::Drift(_)) { LONG_DRIFT } else { LONG_JUMP });
    let began = Instant::now();
    let mut furthest = 0.0_f64;
    let mut complaints = Vec::new();
    let mut asked = JoinSet::new();
    while began.elapsed() < lasts && !stage.stop.is_cancelled() {
        for (_, clock) in &clocks {
            complaints.extend(clock.set(wrong.offset(began.elapsed())).err().map(|error| error.to_string()));
        }
        if asked.is_empty() && began.elapsed() >= lasts / 4 * 3 {
            // The node logs a snapshot, so there is a line with its time. The snapshot runs in the background.
            for (victim, _) in &clocks {
                let client = stage.cluster.client(*victim);
                asked.spawn(async move {
                    let _ = tokio::time::timeout(LOGGING, client.snapshot()).await;
                });
            }
        }
        // Only what is logged from here to the next look counts.
        let looked = Instant::now();
        let logged = clocks.iter().map(|(_, clock)| clock.logged()).collect::<Vec<u64>>();
        stage.wait(TICK).await;
        for ((_, clock), from) in clocks.iter().zip(logged) {
            let ahead = certain(clock.ahead(from).unwrap_or_default(), looked.elapsed());
            furthest = if ahead.abs() > furthest.abs() { ahead } else { furthest };
        }
    }
    for (_, clock) in &clocks {
        complaints.extend(clock.set(0.0).err().map(|error| error.to_string()));
    }
    let how = match wrong {
        ClockFault::Jump(seconds) => format!("a jump of {seconds} s"),
        ClockFault::Drift(rate) => format!("at {} times the rate", 1.0 + rate),
    };
    // The offset that was set, whether or not a log shows it.
    let off_by_ms = (wrong.offset(began.elapsed()) * 1000.0) as i64;
    let detail = json!({
        "how": how,
        "seconds ahead, at most": furthest,
        (FaultRecord::OFF_BY_MS): off_by_ms,
        "complaints": complaints,
    });
    Injection { nodes: victims.to_vec(), effective: Some(furthest.abs() >= NOTICEABLE), detail }
}

/// How far all clocks jump together, in seconds, and for how long.
const THREE_YEARS: f64 = 3.0 * 365.0 * 86_400.0;
const JUMP_OF_ALL: Duration = Duration::from_secs(6);

/// Makes all clocks jump ahead and return. No node starts meanwhile: it could not tell the jump from its downtime.
pub(super) async fn clock_jump(stage: &RunContext, all: &[usize]) -> Injection {
    let _clocks = lock_clocks(stage).await;
    let mut nodes = Vec::new();
    // Locked in the order of their numbers, to avoid deadlocks.
    for number in all {
        nodes.push(stage.cluster.node(*number).lock().await);
    }
    for number in all {
        if !answers(stage, *number, BACK).await {
            return Injection::none("a node was not well");
        }
    }
    clock(stage, all, JUMP_OF_ALL, ClockFault::Jump(THREE_YEARS)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_a_log_line_is_not_taken_for_a_clock_offset() {
        let window = Duration::from_secs(2);
        assert!(certain(-2.0, window).abs() < NOTICEABLE && certain(-3.0, window).abs() < NOTICEABLE);
        assert!(certain(-3.5, window) <= -NOTICEABLE && certain(90.0, window) >= NOTICEABLE);
    }

    #[test]
    fn clocks_jump_and_drift_both_ways() {
        let offsets = |carries_on| -> Vec<f64> {
            let wrong = (0..4_096).map(|luck| ClockFault::new(luck * 64, carries_on));
            wrong.map(|wrong| wrong.offset(Duration::from_secs(4))).collect()
        };
        for expected in [4.0, -2.0, 90.0, -90.0, 3_600.0, -3_600.0, 86_400.0, -400.0] {
            assert!(offsets(false).contains(&expected), "{expected}");
            assert_eq!(offsets(true).contains(&expected), expected <= SHORT_JUMP, "{expected}");
        }
    }
}

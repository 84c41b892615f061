//! The nemesis (Jepsen's word for the fault injector): runs the schedule of faults that follows from the seed.
//!
//! The schedule has five concurrent tracks (sequences of faults): network; processes and disks; faults that stop no
//! node; edges (sidecars) and connectors; and long procedures. "Overtime" extends a run that has exercised too little.

mod disks;
mod edges_and_connectors;
mod injection;
mod local_reads;
mod members;
mod network;
mod processes;
mod schedule;
mod slow_leader;
mod volumes;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
pub use schedule::{Step, least, least_faults, possible, schedule, spaced};
use serde_json::json;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::history::{FaultKind, FaultRecord};
use crate::workload::RunContext;

/// How long a fault waits for a leader to be known.
const LEADER: Duration = Duration::from_secs(5);
/// The least pause before the next fault, if one took longer than its slot.
const BREATH: Duration = Duration::from_secs(1);

/// What the tracks of a run share.
#[derive(Clone, Default)]
pub struct Progress {
    /// How long the schedule lasts.
    pub planned: Duration,
    /// How often each kind must have had an effect.
    pub needed: BTreeMap<FaultKind, u64>,
    /// The faults that have ended.
    pub faults: Arc<Mutex<Vec<FaultRecord>>>,
    /// Each running fault holds this: an [exclusive](FaultKind::is_exclusive) one for writing.
    pub turn: Arc<RwLock<()>>,
    /// Is cancelled when the load goes on beyond the schedule for more of anything, which must not come from a calm cluster.
    pub overtime: CancellationToken,
    /// Is cancelled when the load stops.
    pub stop: CancellationToken,
}

/// Runs one track of the schedule until the load stops, and undoes all that it did.
pub async fn run(stage: RunContext, track: u64, steps: Vec<Step>, progress: Progress) {
    let mut random = StdRng::seed_from_u64(stage.seed.wrapping_add(track));
    follow(&steps, &progress, |step| inject(&stage, step, random.random_range(0..u64::MAX))).await;
}

/// After the last step, it repeats the kinds that have had an effect too seldom; once the planned time is over, it leaves out
/// all others. In overtime, it begins again.
async fn follow<F: Future<Output = FaultRecord>>(
    steps: &[Step],
    progress: &Progress,
    mut inject: impl FnMut(Step) -> F,
) {
    let Progress { planned, needed, faults, turn, overtime, stop } = progress;
    let lock = || faults.lock().expect("nothing panics while it holds the faults");
    while !steps.is_empty() {
        let began = tokio::time::Instant::now();
        let repeated = std::iter::from_fn(|| repetition(steps, needed, &lock()));
        for step in steps.iter().copied().chain(repeated) {
            if began.elapsed() > *planned && !is_missing(step.kind, needed, &lock()) {
                continue;
            }
            let at = (began + step.at).max(tokio::time::Instant::now() + BREATH);
            let due = async {
                tokio::time::sleep_until(at).await;
                if !step.kind.is_exclusive() {
                    return (Some(turn.read().await), None);
                }
                let alone = turn.write().await;
                tokio::time::sleep(Duration::from_nanos(FaultRecord::AFTERMATH_NS) + BREATH).await;
                (None, Some(alone))
            };
            let Some(_turn) = stop.run_until_cancelled(due).await else { return };
            let record = inject(step).await;
            lock().push(record);
        }
        if stop.run_until_cancelled(overtime.cancelled()).await.is_none() {
            return;
        }
    }
}

/// Whether a kind of fault has had an effect less often than is needed.
fn is_missing(kind: FaultKind, needed: &BTreeMap<FaultKind, u64>, faults: &[FaultRecord]) -> bool {
    needed.get(&kind).is_some_and(|needed| effective(kind, faults) < *needed)
}

/// How often a kind of fault has had an effect.
pub fn effective(kind: FaultKind, faults: &[FaultRecord]) -> u64 {
    faults.iter().filter(|fault| fault.kind == kind && fault.effective == Some(true)).count() as u64
}

/// The step of a track to do again. Of several missing kinds, it is the one that was not tried for the longest time.
fn repetition(steps: &[Step], needed: &BTreeMap<FaultKind, u64>, faults: &[FaultRecord]) -> Option<Step> {
    let missing = steps.iter().filter(|step| step.is_last && is_missing(step.kind, needed, faults));
    missing.min_by_key(|step| faults.iter().rposition(|fault| fault.kind == step.kind)).copied()
}

/// Injects one fault, and notes its beginning and its end in the history.
async fn inject(stage: &RunContext, step: Step, luck: u64) -> FaultRecord {
    let name = step.kind.name();
    let leader = leader(stage).await;
    let from = stage.recorder.now();
    stage.recorder.note(name, json!({"phase": "begin", "leader": leader}));
    let injected = injection::inflict(stage, step, leader, luck).await;
    let until = stage.recorder.now();
    stage.recorder.note(
        name,
        json!({"phase": "end", "nodes": injected.nodes, "effective": injected.effective, "detail": injected.detail}),
    );
    FaultRecord {
        kind: step.kind,
        nodes: injected.nodes,
        leader,
        from,
        until,
        effective: injected.effective,
        recovered_after: None,
        detail: injected.detail,
    }
}

/// The leader, as soon as there is one.
async fn leader(stage: &RunContext) -> Option<usize> {
    let asked = async {
        loop {
            if let Some(leader) = stage.cluster.leader().await {
                return leader;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(LEADER, asked).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Capabilities;

    fn record(kind: FaultKind, effective: bool) -> FaultRecord {
        let nodes = vec![1];
        let effective = Some(effective);
        let detail = serde_json::Value::Null;
        FaultRecord { kind, nodes, leader: None, from: 0, until: 1, effective, recovered_after: None, detail }
    }

    #[test]
    fn faults_without_an_effect_are_repeated_in_turn_until_there_are_enough() {
        use FaultKind::{Install, Kill, Restart, Split};
        let steps = schedule(11, 170, 5, &Capabilities::firm(), &[Restart, Install, Kill]).concat();
        // No step of this track is a split.
        let needed = BTreeMap::from([(Restart, 1), (Install, 1), (Split, 1)]);
        let mut faults = vec![record(Restart, false), record(Kill, false), record(Install, false)];
        for (kind, effective) in [(Restart, false), (Install, true), (Restart, true)] {
            assert_eq!(repetition(&steps, &needed, &faults).map(|step| step.kind), Some(kind));
            faults.push(record(kind, effective));
        }
        assert_eq!(repetition(&steps, &needed, &faults), None);
        assert!(is_missing(Split, &needed, &faults) && !is_missing(Kill, &needed, &faults));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_leader_is_the_only_fault_at_its_time() {
        let tracks = schedule(11, 150, 5, &Capabilities::firm(), &[FaultKind::Kill, FaultKind::SlowLeader]);
        let progress = Progress { planned: Duration::from_secs(150), ..Progress::default() };
        let began = tokio::time::Instant::now();
        let now = || u64::try_from(began.elapsed().as_nanos()).unwrap();
        let inject = async |step: Step| {
            let from = now();
            tokio::time::sleep(step.lasts).await;
            let record = FaultRecord { from, until: now(), ..record(step.kind, true) };
            // This clock stands still otherwise, and the next fault would begin at the very end of this one.
            tokio::time::sleep(Duration::from_millis(1)).await;
            record
        };
        let all = futures::future::join_all(tracks.iter().map(|steps| follow(steps, &progress, inject)));
        tokio::time::timeout(2 * progress.planned, all).await.expect_err("the tracks wait for overtime");
        let faults = progress.faults.lock().unwrap();
        let (slow, kills): (Vec<_>, Vec<_>) = faults.iter().partition(|fault| fault.kind.is_exclusive());
        assert!(slow.len() > 2 && kills.len() > 2, "{faults:?}");
        assert!(slow.iter().all(|fault| fault.is_alone(&faults)), "{faults:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn faults_go_on_in_overtime_and_only_then() {
        let steps = schedule(11, 60, 5, &Capabilities::firm(), &[FaultKind::Kill]).concat();
        let progress = Progress { planned: Duration::from_secs(60), ..Progress::default() };
        let count = || progress.faults.lock().unwrap().len();
        let load = async {
            tokio::time::sleep(3 * progress.planned).await;
            assert_eq!(count(), steps.len());
            progress.overtime.cancel();
            tokio::time::sleep(3 * progress.planned).await;
            assert!(count() >= 4 * steps.len(), "{} of {} in each pass", count(), steps.len());
            progress.stop.cancel();
        };
        let inject = |step: Step| std::future::ready(record(step.kind, true));
        tokio::join!(follow(&steps, &progress, inject), follow(&[], &progress, inject), load);
    }
}

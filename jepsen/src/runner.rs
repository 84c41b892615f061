//! Drives one chaos run: forms the cluster, runs the workloads and faults, waits for the cluster to settle (`ending.rs`),
//! and writes the record for the checkers. The load continues in "overtime" while the run has too few faults or
//! operations.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::check::{
    LocalReads, OperationCounts, Property, Record, RecordError, ReleasePeriod, Settings, Thresholds, verify,
};
use crate::cluster::{Capabilities, Cluster, ClusterError, Plan, Postgres, Regions, SourceLocation};
use crate::ending::{self, Ending, Logs};
use crate::history::{FaultKind, FaultRecord, Operation, Outcome, Request, Row, Store};
use crate::monitor::Monitor;
use crate::nemesis;
use crate::workload::{self, LogCapture, Recorder, RunContext, SourceTable, begin_source, provide, watch};

/// Time between two counts of the operations, and two checks whether a property of `looks_for` is broken.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// How long such a check may wait for the log.
const LOOK_LIMIT: Duration = Duration::from_secs(3);
/// How long connectors may take to read the rest of the source after all faults, and the time between two looks at
/// their progress.
const SOURCE_LIMIT: Duration = Duration::from_secs(60);
const LOOK_AT_SOURCE: Duration = Duration::from_millis(200);
/// How much longer than planned a short load may last (a long one may last twice as long), and the time between two counts
/// meanwhile.
const OVERTIME: Duration = Duration::from_secs(120);
const COUNT_EVERY: Duration = Duration::from_secs(1);
/// The least time between two reports of what a run in overtime waits for.
const REPORT_EVERY: Duration = Duration::from_secs(15);
/// The time between two lines of progress before that.
const PROGRESS_EVERY: Duration = Duration::from_secs(60);
/// How long clients may take to end after the load stops.
const LAST_ANSWERS: Duration = Duration::from_secs(20);
/// How many watchers there are. The last of them watches the other store.
const WATCHERS: u64 = 4;
/// The usual `reads.max_staleness_ms` of a run.
pub const CEILING_MS: u64 = 3_000;
/// How long an expired relationship is kept: short enough that a run sees removals, and long enough that some are
/// renewed before.
const EXPIRED_GRACE_MS: u64 = 1_500;
/// How long history is kept if it is to end during the run: longer than the capture of the log ever lags.
const SHORT_HISTORY: Duration = Duration::from_secs(8);

/// A kind of source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum SourceKind {
    /// A file of lines, which is renamed and replaced meanwhile.
    File,
    /// A table in PostgreSQL, which is renamed and altered meanwhile.
    Postgres,
    /// An identity provider, whose leavers must pass no edge once it has its answer.
    Scim,
}

/// The options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// Its name.
    pub test: String,
    /// The binary under test.
    pub binary: PathBuf,
    /// An earlier program, which some nodes run.
    pub earlier: Option<PathBuf>,
    /// How many voters.
    pub voters: usize,
    /// How many learners beside them.
    pub learners: usize,
    /// How many edges beside the cluster.
    pub edges: usize,
    /// How many connectors; if there are any, there is a source.
    pub connectors: usize,
    /// The kind of that source.
    pub source: SourceKind,
    /// How long clients and faults are at work, at least.
    pub seconds: u64,
    /// Seed of all random choices.
    pub seed: u64,
    /// Folder for everything that is written.
    pub folder: PathBuf,
    /// The deliberate bug to switch on in the binary.
    pub mutant: Option<String>,
    /// The run may end as soon as one of these is broken.
    pub looks_for: Vec<Property>,
    /// How many times the usual number of clients.
    pub factor: usize,
    /// How many further clients mostly write.
    pub writers: usize,
    /// How long a client waits between two requests.
    pub pace: Duration,
    /// The kinds of faults.
    pub faults: Vec<FaultKind>,
    /// The least time between two faults of a track.
    pub apart: Duration,
    /// The regions of the nodes.
    pub regions: Regions,
    /// The idle time before the load, and after it.
    pub idle: Duration,
    /// Log entries between snapshots.
    pub snapshot_after: u64,
    /// The nodes' `reads.max_staleness_ms`.
    pub ceiling_ms: u64,
    /// What must be seen.
    pub thresholds: Thresholds,
    /// The command line.
    pub command: String,
    /// Versions that are known before the cluster is asked.
    pub versions: Vec<(String, String)>,
}

/// Why there is no record.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The cluster did not form.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The cluster accepts no writes, or no source can be written.
    #[error("{0}")]
    SetUp(String),
    /// The record cannot be written, or the events do not make operations.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The run was interrupted.
    #[error("interrupted; everything that was made is removed again")]
    Interrupted,
}

/// Does a run. The record is also written to the folder. `end_load` ends the load early, and still gives a record.
pub async fn run(
    options: &Options,
    end_load: &CancellationToken,
    interrupted: CancellationToken,
) -> Result<Record, RunError> {
    let ground = Capabilities::find();
    let doing = perform(options, &ground, end_load);
    tokio::select! {
        done = doing => done,
        // Dropping the other future ends the processes, and removes disks and network.
        () = interrupted.cancelled() => Err(RunError::Interrupted),
    }
}

async fn perform(options: &Options, ground: &Capabilities, end_load: &CancellationToken) -> Result<Record, RunError> {
    let database = match options.source {
        SourceKind::Postgres => Some(Arc::new(Postgres::start(&options.folder.join("postgres.log")).await?)),
        SourceKind::File | SourceKind::Scim => None,
    };
    let plan = Plan {
        source: match &database {
            Some(database) => SourceLocation::Database(database.url()),
            None if options.source == SourceKind::Scim => SourceLocation::Provider,
            None => SourceLocation::File,
        },
        binary: options.binary.clone(),
        earlier: options.earlier.clone(),
        has_moving_relays: options.faults.contains(&FaultKind::RelayMove),
        history: options.faults.contains(&FaultKind::HistoryEnd).then_some(SHORT_HISTORY),
        voters: options.voters,
        learners: options.learners,
        edges: options.edges,
        connectors: options.connectors,
        folder: options.folder.clone(),
        snapshot_after: options.snapshot_after,
        ceiling_ms: options.ceiling_ms,
        expired_grace_ms: EXPIRED_GRACE_MS,
        regions: options.regions.clone(),
        mutant: options.mutant.clone(),
        faketime: ground.clocks.clone().ok(),
    };
    let cluster = Arc::new(Cluster::form(ground, &plan).await?);
    let stage = RunContext {
        cluster: Arc::clone(&cluster),
        recorder: Arc::new(Recorder::begin(&options.folder).map_err(RecordError::Unwritten)?),
        uncounted: Arc::default(),
        stop: CancellationToken::new(),
        seed: options.seed,
        registers: 20 + options.seconds,
        pace: options.pace,
        grace_ms: EXPIRED_GRACE_MS,
        tokens: Arc::default(),
        suspects: Arc::default(),
        versions: Arc::default(),
        watches: Arc::default(),
        watched: Arc::default(),
        entries: Arc::default(),
        capture: plan.history.map(|history| Arc::new(LogCapture::new(history))),
        incidents: Arc::default(),
        clients_of_faults: Arc::default(),
    };
    // An early return also ends the tasks.
    let _stop = stage.stop.clone().drop_guard();
    let mut captures = capture_logs(&stage);
    workload::set_up(&stage).await.map_err(RunError::SetUp)?;
    cluster.begin_local_reads().await?;
    cluster.settled().await?;
    let source = (options.connectors > 0).then(|| source(&stage, options, database.clone())).transpose();
    let source = source.map_err(|error| RunError::SetUp(format!("no source can be written: {error}")))?;
    cluster.start_beside().await?;
    let mut keeper = JoinSet::new();
    let kept = Arc::clone(&cluster);
    keeper.spawn(async move { kept.keep_connectors().await });
    if !options.idle.is_zero() {
        workload::idle(&stage, 0, options.idle).await;
    }

    let lookout = Arc::new(Monitor::default());
    let faults = Arc::new(Mutex::new(Vec::new()));
    let mut nemeses = JoinSet::new();
    let tracks = nemesis::schedule(options.seed, options.seconds, options.voters, ground, &options.faults);
    let progress = nemesis::Progress {
        planned: Duration::from_secs(options.seconds),
        needed: options.thresholds.by_kind.clone(),
        faults: Arc::clone(&faults),
        turn: Arc::default(),
        overtime: CancellationToken::new(),
        stop: stage.stop.clone(),
    };
    for (track, steps) in (1..).zip(nemesis::spaced(tracks, options.apart)) {
        nemeses.spawn(nemesis::run(stage.clone(), track, steps, progress.clone()));
    }
    let mut tasks = workload::start(&stage, options.factor, options.writers);
    if let Some(source) = source {
        tasks.spawn(source);
    }
    for number in 1..=WATCHERS {
        let store = if number == WATCHERS { Store::Tenant } else { Store::Default };
        tasks.spawn(watch(stage.clone(), store, number, Duration::ZERO));
    }
    if let Some(history) = plan.history {
        tasks.spawn(watch(stage.clone(), Store::Default, WATCHERS + 1, 2 * history));
    }
    let on_the = stage.clone();
    let look = Arc::clone(&lookout);
    tasks.spawn(async move { look.stand(&on_the).await });
    let mut counts = OperationCounts::default();
    let begun = Instant::now();
    let loaded = until_ended(&stage, end_load, load(&stage, options, &lookout, &faults, &mut counts)).await;
    let seconds = loaded.unwrap_or_else(|| begun.elapsed().as_secs());
    let planned_end = Instant::now();
    if seconds == options.seconds {
        until_ended(&stage, end_load, overtime(&stage, options, &lookout, &progress, &mut counts)).await;
    }
    let overtime_seconds = planned_end.elapsed().as_secs();

    eprintln!("the load has ended; waiting for the cluster to settle");
    stage.stop.cancel();
    // Faults end first, since each undoes itself.
    let mut panics: Vec<String> = Vec::new();
    while let Some(ended) = nemeses.join_next().await {
        panics.extend(panicked(ended));
    }
    let ended = async {
        while let Some(ended) = tasks.join_next().await {
            panics.extend(panicked(ended));
        }
    };
    let _ = tokio::time::timeout(LAST_ANSWERS, ended).await;
    tasks.abort_all();
    while let Some(ended) = tasks.join_next().await {
        panics.extend(panicked(ended));
    }
    end_source(&stage, &plan, keeper).await?;
    let Ending { logs, longest_log, mut failures } = ending::find(&stage, &lookout, options.idle).await;
    captures.shutdown().await;
    lookout.look(&stage);
    // A task that has panicked may have left out of the record what the log is compared with.
    let has_whole_log = logs.is_some() && panics.is_empty();
    let logs = logs.unwrap_or_default();
    failures.extend(panics.into_iter().next());
    let incomplete = (!failures.is_empty()).then(|| failures.join("\n"));
    eprintln!("reading and checking the history");
    let operations = stage.recorder.operations()?;
    let faults = std::mem::take(&mut *faults.lock().expect("nothing panics while it holds the faults"));
    let faults = with_recovery(faults, &operations);
    let not_tested = ground.not_tested();
    let mut versions = options.versions.clone();
    versions.push(("quorate".to_owned(), cluster.version().to_owned()));
    let mut endings = lookout.endings();
    endings.append(&mut stage.incidents.lock().expect("nothing panics while it holds the incidents"));
    let begun_ms = stage.recorder.begun_ms();
    let clock_error_ms = stage.recorder.clock_error_ms();
    let late_packets = cluster.network().map_or(0, |network| network.between_regions().late);
    let settings = Settings {
        begun_ms,
        clock_error_ms,
        late_packets,
        local_reads: lookout.local_reads(options.regions.local_reads.clone()),
        seconds,
        overtime_seconds,
        versions,
        earlier_release: periods_of_earlier_release(&stage).await,
        not_tested,
        incomplete,
        has_whole_log,
        longest_log,
        endings,
        ..settings(options)
    };
    let watches = std::mem::take(&mut *stage.watches.lock().expect("nothing panics while it holds the watches"));
    let footprints = lookout.footprints();
    let chain = lookout.chain();
    let edges = Vec::new();
    let elsewhere = None;
    let rows = Record::rows_in(&options.folder).map_err(RecordError::File)?;
    let log = logs.here;
    let trails = logs.trails;
    let record =
        Record { settings, operations, log, watches, trails, chain, faults, footprints, edges, rows, elsewhere };
    let record = record.divided(logs.elsewhere);
    record.write(&options.folder)?;
    Ok(record)
}

async fn periods_of_earlier_release(stage: &RunContext) -> Vec<ReleasePeriod> {
    let time_of = |instant| stage.recorder.time_of(instant);
    let mut periods = Vec::new();
    for node in 1..=stage.cluster.size() {
        for (from, until) in stage.cluster.node(node).lock().await.periods_with_other_binary() {
            periods.push(ReleasePeriod { node, from: time_of(from), until: until.map(time_of) });
        }
    }
    periods
}

/// Does `work`, unless the user ends the load, or a fault does because the run can no longer be valid.
async fn until_ended<T>(stage: &RunContext, end_load: &CancellationToken, work: impl Future<Output = T>) -> Option<T> {
    end_load.run_until_cancelled(stage.stop.run_until_cancelled(work)).await.flatten()
}

/// Starts the tasks that capture the logs, if history is short. Dropping them ends them.
fn capture_logs(stage: &RunContext) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let Some(capture) = &stage.capture else { return tasks };
    for node in 1..=stage.cluster.size() {
        for store in [Store::Default, Store::Tenant] {
            tasks.spawn(Arc::clone(capture).follow(stage.clone(), store, node));
        }
    }
    tasks
}

/// Makes the source with its first rows. Returns the task that changes it.
fn source(
    stage: &RunContext,
    options: &Options,
    database: Option<Arc<Postgres>>,
) -> io::Result<BoxFuture<'static, ()>> {
    Ok(match database {
        Some(database) => Box::pin(SourceTable::begin(database, &options.folder, options.seed)?.change(stage.clone())),
        None if options.source == SourceKind::Scim => {
            Box::pin(provide(stage.clone(), File::create(options.folder.join(Row::FILE))?))
        }
        None => Box::pin(begin_source(&options.folder, options.seed)?.change(stage.clone())),
    })
}

/// The settings, as far as they are known before the end.
fn settings(options: &Options) -> Settings {
    Settings {
        test: options.test.clone(),
        seed: options.seed,
        command: options.command.clone(),
        voters: options.voters,
        learners: options.learners,
        seconds: options.seconds,
        overtime_seconds: 0,
        ceiling_ms: options.ceiling_ms,
        begun_ms: 0,
        clock_error_ms: 0,
        expired_grace_ms: EXPIRED_GRACE_MS,
        regions: options.regions.at_ms.clone(),
        late_packets: 0,
        local_reads: LocalReads { regions: options.regions.local_reads.clone(), ..LocalReads::default() },
        versions: options.versions.clone(),
        earlier_release: Vec::new(),
        mutant: options.mutant.clone(),
        not_tested: Vec::new(),
        incomplete: None,
        has_whole_log: false,
        longest_log: None,
        endings: Vec::new(),
        thresholds: options.thresholds.clone(),
    }
}

/// Waits until the load is over, or until a property of `looks_for` is broken. Returns the seconds under load.
async fn load(
    stage: &RunContext,
    options: &Options,
    lookout: &Monitor,
    faults: &Mutex<Vec<FaultRecord>>,
    counts: &mut OperationCounts,
) -> u64 {
    let begun = Instant::now();
    let whole = Duration::from_secs(options.seconds);
    // A fault is known only when it has ended, and during a jump of the clocks right answers look wrong.
    let may_end_early = !options.looks_for.is_empty() && !options.faults.contains(&FaultKind::ClockJump);
    let mut next_report = PROGRESS_EVERY;
    while begun.elapsed() + LOOK_EVERY < whole {
        tokio::time::sleep(LOOK_EVERY).await;
        let so_far = faults.lock().expect("nothing panics while it holds the faults").clone();
        count_operations(stage, options, counts);
        if begun.elapsed() >= next_report {
            eprintln!(
                "{} of {} s: {}, {} faults",
                begun.elapsed().as_secs(),
                options.seconds,
                counts.summary(),
                so_far.len()
            );
            next_report += PROGRESS_EVERY;
        }
        if may_end_early && is_seen(stage, options, lookout, so_far).await {
            return begun.elapsed().as_secs();
        }
    }
    tokio::time::sleep(whole.saturating_sub(begun.elapsed())).await;
    options.seconds
}

/// Lets the load go on until the run has the faults and the operations that it needs: a slow machine takes longer for both.
async fn overtime(
    stage: &RunContext,
    options: &Options,
    lookout: &Monitor,
    progress: &nemesis::Progress,
    counts: &mut OperationCounts,
) {
    let thresholds = &options.thresholds;
    let end = Instant::now() + OVERTIME.max(Duration::from_secs(options.seconds));
    let mut next_report = Instant::now();
    while Instant::now() < end {
        count_operations(stage, options, counts);
        let faults = progress.faults.lock().expect("nothing panics while it holds the faults").clone();
        let has_all_kinds =
            thresholds.by_kind.iter().all(|(kind, needed)| nemesis::effective(*kind, &faults) >= *needed);
        let local_reads = lookout.local_reads(options.regions.local_reads.clone());
        let so_far =
            Record { faults, ..Record::new(Settings { local_reads, ..settings(options) }, Vec::new(), Vec::new()) };
        let watched = stage.watched.load(Ordering::Relaxed);
        let missing = thresholds.missing_so_far(counts, &so_far, watched);
        if missing.is_empty() {
            return;
        }
        // A missing kind comes sooner if the other tracks rest. They may, unless the operations of that time are needed.
        if has_all_kinds || !thresholds.without_faults().missing_so_far(counts, &so_far, watched).is_empty() {
            progress.overtime.cancel();
        }
        if next_report <= Instant::now() {
            let all: Vec<String> =
                missing.iter().map(|it| format!("{}: {} of {}", it.what, it.seen, it.needed)).collect();
            let left = end.saturating_duration_since(Instant::now()).as_secs();
            eprintln!("overtime, for at most {left} s more; waiting for {}", all.join("; "));
            next_report = Instant::now() + REPORT_EVERY;
        }
        tokio::time::sleep(COUNT_EVERY).await;
    }
}

/// Adds the operations that have ended since the last call to `counts`.
fn count_operations(stage: &RunContext, options: &Options, counts: &mut OperationCounts) {
    let operations =
        std::mem::take(&mut *stage.uncounted.lock().expect("nothing panics while it holds the operations"));
    counts.add(&Record::new(settings(options), operations, Vec::new()).divided(Vec::new()));
}

/// Whether a property of `looks_for` is broken in what happened so far, up to some index. This only decides when a run
/// may end; its result is checked by the whole record.
async fn is_seen(stage: &RunContext, options: &Options, lookout: &Monitor, faults: Vec<FaultRecord>) -> bool {
    let statuses = stage.cluster.statuses().await;
    let Some((node, status)) = statuses.into_iter().max_by_key(|(_, status)| status.applied) else { return false };
    let through = status.applied;
    let Ok(Ok(mut logs)) = tokio::time::timeout(LOOK_LIMIT, Logs::told(stage, node, through)).await else {
        return false;
    };
    logs.here.retain(|entry| entry.index <= through);
    logs.elsewhere.retain(|entry| entry.index <= through);
    // Read after the log, so that every operation in the log has begun.
    let Ok(mut operations) = stage.recorder.operations() else { return false };
    // An outcome without an index may be of a later state than this one.
    let is_told = |operation: &Operation| match &operation.outcome {
        Outcome::Ok(answer) => answer.index().is_some_and(|index| index <= through),
        Outcome::Fail(failure) => !failure.is_of_versions(),
        Outcome::Info(_) => true,
    };
    operations.retain(is_told);
    let chain = lookout.chain();
    let settings = Settings { begun_ms: stage.recorder.begun_ms(), ..settings(options) };
    let record = Record { chain, faults, ..Record::new(settings, operations, logs.here) };
    let record = record.divided(logs.elsewhere);
    let Ok(run_result) = tokio::task::spawn_blocking(move || verify(&record)).await else { return false };
    options.looks_for.iter().any(|property| run_result.of(*property).is_some_and(|verdict| verdict.violations > 0))
}

/// Waits until the source is stored to its end, then ends the connectors: from then on only requests write. If that
/// takes too long, the checkers see what is missing.
async fn end_source(stage: &RunContext, plan: &Plan, mut keeper: JoinSet<()>) -> Result<(), RecordError> {
    let lines = Record::rows_in(&plan.folder)?.len() as u64;
    let is_stored = async || match &plan.source {
        SourceLocation::Database(url) => stage.cluster.has_caught_up(plan, url).await,
        // It had an answer to each request.
        SourceLocation::Provider => true,
        SourceLocation::File => stage.cluster.stored().await.is_some_and(|stored| stored.lines >= lines),
    };
    let read = async {
        while !is_stored().await {
            tokio::time::sleep(LOOK_AT_SOURCE).await;
        }
    };
    if lines > 0 {
        let _ = tokio::time::timeout(SOURCE_LIMIT, read).await;
    }
    keeper.shutdown().await;
    for number in stage.cluster.connectors() {
        stage.cluster.node(number).lock().await.kill();
    }
    Ok(())
}

/// The message of a task of the harness that panicked; `None` for a task that was cancelled.
fn panicked(ended: Result<(), JoinError>) -> Option<String> {
    let error = ended.err().filter(JoinError::is_panic)?;
    Some(format!("a task of the harness did not do its part: {error}"))
}

/// Adds to each fault the time until a write that began after it was acknowledged.
fn with_recovery(mut faults: Vec<FaultRecord>, operations: &[Operation]) -> Vec<FaultRecord> {
    faults.sort_by_key(|fault| fault.from);
    let writes = operations.iter().filter(|o| matches!(o.request, Request::Write(_)) && o.answer().is_some());
    let writes: Vec<Range<u64>> = writes.map(|write| write.start..write.end).collect();
    for fault in &mut faults {
        let later = writes.iter().filter(|write| write.start >= fault.until);
        fault.recovered_after = later.map(|write| write.end - fault.until).min();
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panicked_task_is_distinguished_from_a_finished_or_cancelled_one() {
        let mut tasks = JoinSet::new();
        tasks.spawn(async { panic!("oh") });
        assert!(tasks.join_next().await.and_then(panicked).is_some());
        tasks.spawn(async {});
        assert_eq!(tasks.join_next().await.and_then(panicked), None);
        tasks.spawn(std::future::pending());
        tasks.abort_all();
        assert_eq!(tasks.join_next().await.and_then(panicked), None);
    }
}

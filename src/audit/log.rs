//! `AuditLog`, through which a server writes audit lines: decides which calls get a line, and for which output (a file
//! or an OpenTelemetry collector) a call waits.
//!
//! Each output has its own queue, so that a slow collector costs the file no line. Calls wait only for the first
//! output: the file, or, if there is none and their line is required, the collector.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use governor::clock::DefaultClock;
use parking_lot::Mutex;

use crate::collector::Collector;
use crate::file::FileSink;
use crate::process_event::{Credential, ProcessEvent, credential_events};
use crate::queue::{CallLines, Queue};
use crate::rate_limit::LineRateLimit;
use crate::writer::Sink;
use crate::{
    AuditMetrics, AuditPolicy, AuditTarget, AuditWriteFailed, CollectorOptions, Decisions, Kind, Line, QueueSlot,
};

/// The most lines a second about refused calls.
const REFUSED_PER_SECOND: u32 = 10;

/// The options of an audit log. It needs a file, a collector, or both.
#[derive(Debug, Clone, Default)]
pub struct AuditOptions {
    /// The file, or standard output.
    pub target: Option<AuditTarget>,
    pub collector: Option<CollectorOptions>,
    /// The name of this process, for the collector and for `gap` lines.
    pub instance: String,
    /// Whether changes are refused if their line cannot be written.
    pub required: bool,
    pub policy: AuditPolicy,
    pub metrics: AuditMetrics,
}

impl AuditOptions {
    /// The options of a log in one file that grows.
    pub fn of_file(path: PathBuf) -> Self {
        Self { target: Some(AuditTarget::File { path, most_bytes: 0, keep: 0 }), ..Self::default() }
    }
}

/// An audit log. Its writers run until this is dropped.
pub struct AuditLog {
    first: Queue,
    /// The collector, if there is a file, too.
    second: Option<Queue>,
    has_file: bool,
    required: bool,
    policy: Arc<AuditPolicy>,
    metrics: AuditMetrics,
    refusals: LineRateLimit,
    denials: LineRateLimit,
    instance: String,
    /// The credentials as the lines so far have them.
    credentials: Mutex<Option<Vec<Credential>>>,
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuditLog").field("policy", &self.policy).finish_non_exhaustive()
    }
}

impl AuditLog {
    /// Opens the file and starts the writers. The collector need not be reachable yet.
    pub fn open(options: AuditOptions) -> io::Result<Self> {
        let AuditOptions { target, collector, instance, required, policy, metrics } = options;
        let file =
            target.map(|target| Queue::start(Sink::File(FileSink::open(target)?), metrics.file.clone(), &instance));
        let collector = collector.map(|options| {
            let sink = Sink::Collector(Box::new(Collector::open(&options, &instance)?));
            Queue::start(sink, metrics.collector.clone(), &instance)
        });
        let has_file = file.is_some();
        let mut queues = file.into_iter().chain(collector);
        Ok(Self {
            first: queues.next().ok_or_else(|| io::Error::other("it has neither a file nor a collector"))??,
            second: queues.next().transpose()?,
            has_file,
            required,
            refusals: LineRateLimit::new(REFUSED_PER_SECOND, DefaultClock::default()),
            denials: LineRateLimit::new(policy.denied_per_second, DefaultClock::default()),
            policy: Arc::new(policy),
            metrics,
            instance,
            credentials: Mutex::new(None),
        })
    }

    /// Writes that the process has started. In its `directory`, if it has one, the log keeps how many lines still wait, so
    /// that those which a restart loses become a `gap` line.
    pub fn start(&self, directory: Option<&Path>) {
        if let Some(directory) = directory {
            self.queues().for_each(|queue| queue.status.keep_backlog_in(directory));
        }
        self.write_events(&[ProcessEvent::Start { version: env!("CARGO_PKG_VERSION"), pid: std::process::id() }]);
    }

    /// Writes that the process stops, because of a `fault` or on request, and waits for all lines, for a bounded time.
    pub async fn stop(&self, fault: Option<&str>) {
        self.write_events(&[ProcessEvent::Stop { fault }]);
        self.flush().await;
        self.queues().for_each(|queue| queue.status.save_backlog(true));
    }

    /// Writes how the credentials of the process differ from those of the last call; at the first call, all of them.
    pub fn write_credentials(&self, now: Vec<Credential>) {
        let mut known = self.credentials.lock();
        self.write_events(&credential_events(known.as_deref(), &now));
        *known = Some(now);
    }

    fn write_events(&self, events: &[ProcessEvent<'_>]) {
        if events.is_empty() {
            return;
        }
        let bytes: Vec<u8> = events.iter().flat_map(|event| event.to_bytes(&self.instance)).collect();
        // As changes, they may use the whole queue.
        let lines = CallLines { kind: Kind::Change, count: events.len() as u64, bytes: bytes.into() };
        for queue in self.queues() {
            queue.put(None, &lines, None);
        }
    }

    pub fn policy(&self) -> &Arc<AuditPolicy> {
        &self.policy
    }

    pub fn metrics(&self) -> &AuditMetrics {
        &self.metrics
    }

    fn queues(&self) -> impl Iterator<Item = &Queue> {
        std::iter::once(&self.first).chain(&self.second)
    }

    /// Whether a read is in the sample.
    pub fn takes_this_read(&self) -> bool {
        self.policy.reads_sampled > 0 && rand::random_range(0..self.policy.reads_sampled) == 0
    }

    /// Whether the rate allows one more line about a denial. If not, the denial is counted.
    pub fn admits_denial(&self) -> bool {
        let is_admitted = self.denials.admit().is_some();
        if !is_admitted {
            self.metrics.suppressed.inc();
            for queue in self.queues() {
                queue.status.suppressed.fetch_add(1, Ordering::AcqRel);
            }
        }
        is_admitted
    }

    /// Begins to note the decisions of a call with one check, or with many.
    pub fn begin_decisions(&self, is_bulk: bool) -> Decisions {
        Decisions::new(Arc::clone(&self.policy), self.takes_this_read(), is_bulk)
    }

    /// The same for a call that gets a line whatever its decisions are.
    pub fn begin_listed_decisions(&self, is_bulk: bool) -> Decisions {
        Decisions::new(Arc::clone(&self.policy), true, is_bulk)
    }

    /// The lines that these decisions get, if any. Each is made from that of the `call`.
    pub fn lines_of(&self, decisions: Decisions, call: impl FnOnce() -> Line) -> Vec<Line> {
        decisions.into_lines(|| self.admits_denial(), call)
    }

    fn changes_wait(&self) -> bool {
        self.has_file || self.required
    }

    /// Reserves a slot for the lines of an upcoming change, if there is one. After an error the change must not be made.
    pub async fn reserve_slot(&self) -> Result<Option<QueueSlot>, AuditWriteFailed> {
        if self.changes_wait() { self.first.reserve(self.required).await } else { Ok(None) }
    }

    /// Writes the lines of a change, and waits until the operating system has them. If lines are required, fails when
    /// that takes too long or is impossible; they may still be written later.
    pub async fn write(&self, slot: Option<QueueSlot>, lines: &[Line]) -> Result<(), AuditWriteFailed> {
        if !self.changes_wait() {
            self.write_later(slot, lines);
            return Ok(());
        }
        let Some(lines) = self.encode(lines) else { return Ok(()) };
        self.first.write(slot, &lines, self.required).await
    }

    /// Writes the lines of checks that are required, and waits for that. After an error they must not be answered.
    pub async fn write_checks(&self, lines: &[Line]) -> Result<(), AuditWriteFailed> {
        let slot = self.first.reserve(true).await?;
        let Some(lines) = self.encode(lines) else { return Ok(()) };
        self.first.write(slot, &lines, true).await
    }

    /// Writes the lines of a read that always gets one. It waits for the file like a change, so that no flood of other reads
    /// takes its place, but never fails.
    pub async fn write_read(&self, lines: &[Line]) {
        if !self.has_file || self.first.is_failing() {
            return self.write_later(None, lines);
        }
        let slot = self.first.reserve(false).await.unwrap_or_default();
        if let Some(lines) = self.encode(lines) {
            // Lines that are not required cannot fail.
            let _ = self.first.write(slot, &lines, false).await;
        }
    }

    /// Writes the lines of a call without waiting for anything.
    pub fn write_later(&self, slot: Option<QueueSlot>, lines: &[Line]) {
        if let Some(lines) = self.encode(lines) {
            self.first.put(slot, &lines, None);
        }
    }

    /// Writes the line of a refused call without waiting. The number of such lines is limited.
    pub fn write_refused(&self, line: impl FnOnce() -> Line) {
        let Some(suppressed) = self.refusals.admit() else { return };
        let suppressed = Some(suppressed).filter(|count| *count > 0);
        self.write_later(None, &[Line { suppressed, ..line() }]);
    }

    /// Encodes and counts the lines of a call, and gives the second output its copy.
    fn encode(&self, lines: &[Line]) -> Option<CallLines> {
        let kind: Kind = lines.first()?.kind;
        let count: u64 = lines.len() as u64;
        self.metrics.count(kind, count);
        let bytes = lines.iter().map(Line::to_bytes).collect::<Vec<_>>().concat();
        let lines = CallLines { kind, count, bytes: bytes.into() };
        if let Some(second) = &self.second {
            second.put(None, &lines, None);
        }
        Some(lines)
    }

    /// Opens the file's path again before the next line.
    pub fn reopen(&self) {
        if self.has_file {
            self.first.reopen();
        }
    }

    /// Waits until all earlier lines are written, for a bounded time.
    pub async fn flush(&self) {
        for queue in self.queues() {
            queue.flush().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use serde_json::Value;

    use super::*;
    use crate::Caller;
    use crate::queue::{QUEUE_CALLS, QUEUE_CALLS_READS, WRITE_TIMEOUT};

    fn line(kind: Kind, request_id: &str) -> Line {
        Line::new(kind, Caller { request_id: request_id.to_owned(), ..Caller::default() })
    }

    fn audit_log(path: PathBuf, required: bool) -> AuditLog {
        AuditLog::open(AuditOptions { required, ..AuditOptions::of_file(path) }).expect("the directory is writable")
    }

    fn lines(path: &Path) -> Vec<Value> {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    fn ids(path: &Path) -> Vec<String> {
        lines(path).iter().filter_map(|line| line["request_id"].as_str().map(str::to_owned)).collect()
    }

    /// The sum of a field of the `gap` lines.
    fn gaps(path: &Path, field: &str) -> u64 {
        lines(path).iter().filter(|line| line["kind"] == "gap").filter_map(|line| line[field].as_u64()).sum()
    }

    #[tokio::test]
    async fn the_line_of_a_change_is_in_the_file_when_write_returns() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("audit.log");
        let audit_log = audit_log(path.clone(), true);
        for number in 0..20 {
            let slot = audit_log.reserve_slot().await.expect("it is written");
            audit_log.write(slot, &[line(Kind::Change, &number.to_string())]).await.expect("it is written");
            assert_eq!(ids(&path).len(), number + 1);
        }
        audit_log.write_later(None, &[line(Kind::Read, "read")]);
        audit_log.flush().await;
        assert_eq!(ids(&path).last().map(String::as_str), Some("read"));
    }

    /// `/dev/full` refuses all data, like a full disk.
    #[tokio::test]
    async fn a_write_failure_stops_changes_only_if_lines_are_required() {
        for required in [false, true] {
            let audit_log = audit_log("/dev/full".into(), required);
            let slot = audit_log.reserve_slot().await.expect("nothing is known yet");
            let written = audit_log.write(slot, &[line(Kind::Change, "first")]).await;
            assert_eq!(written, if required { Err(AuditWriteFailed) } else { Ok(()) });
            let slot = audit_log.reserve_slot().await;
            assert_eq!(slot.is_ok(), !required);
            // More lines than the queue has slots: nobody waits, and the lost lines are counted.
            let before = audit_log.metrics.file.lost.get();
            let begin = Instant::now();
            for _ in 0..2 * QUEUE_CALLS {
                audit_log.write_later(None, &[line(Kind::Read, "read")]);
            }
            assert!(audit_log.metrics.file.lost.get() - before >= QUEUE_CALLS_READS as u64);
            if !required {
                let slot = audit_log.reserve_slot().await.expect("the other half is for changes");
                assert!(slot.is_some());
                audit_log.write(slot, &[line(Kind::Change, "second")]).await.expect("lines are not required");
            }
            assert!(begin.elapsed() < WRITE_TIMEOUT);
            for _ in 0..QUEUE_CALLS {
                audit_log.write_later(None, &[line(Kind::Change, "more")]);
            }
            let written = audit_log.write(None, &[line(Kind::Change, "last")]).await;
            assert_eq!(written, if required { Err(AuditWriteFailed) } else { Ok(()) }, "there is no place for it");
        }
    }

    #[tokio::test]
    async fn queued_lines_are_written_once_the_file_is_writable_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = directory.path().join("home");
        let away = directory.path().join("away");
        std::fs::create_dir(&home).expect("writable");
        let path = home.join("audit.log");
        let audit_log = audit_log(path.clone(), true);
        let slot = audit_log.reserve_slot().await.expect("nothing is wrong yet");
        std::fs::rename(&home, &away).expect("writable");
        audit_log.reopen();
        let written = audit_log.write(slot, &[line(Kind::Change, "waits")]).await;
        assert_eq!(written, Err(AuditWriteFailed));
        assert!(audit_log.reserve_slot().await.is_err());
        std::fs::rename(&away, &home).expect("writable");
        let deadline = Instant::now() + Duration::from_secs(10);
        while audit_log.reserve_slot().await.is_err() {
            assert!(Instant::now() < deadline, "it is never written again");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        audit_log.flush().await;
        assert_eq!(ids(&path), ["waits"]);
    }

    #[tokio::test]
    async fn a_flood_of_refusals_leaves_a_few_lines() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("audit.log");
        let audit_log = audit_log(path.clone(), false);
        for _ in 0..1000 {
            audit_log.write_refused(|| line(Kind::Refused, "stranger"));
        }
        audit_log.flush().await;
        let written = ids(&path).len();
        assert!((1..1000).contains(&written), "{written}");
    }

    #[tokio::test]
    async fn every_line_is_in_the_file_or_counted_there() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = directory.path().join("home");
        let away = directory.path().join("away");
        std::fs::create_dir(&home).expect("writable");
        let path = home.join("audit.log");
        let audit_log = audit_log(path.clone(), false);
        std::fs::rename(&home, &away).expect("writable");
        audit_log.reopen();
        let sent = 2 * QUEUE_CALLS as u64;
        (0..sent).for_each(|_| audit_log.write_later(None, &[line(Kind::Read, "read")]));
        let refused = (0..100_000).filter(|_| !audit_log.admits_denial()).count() as u64;
        std::fs::rename(&away, &home).expect("writable");
        let lost = audit_log.metrics.file.lost.get();
        let deadline = Instant::now() + Duration::from_secs(20);
        assert!(lost > 0 && refused > 0 && audit_log.metrics.suppressed.get() == refused);
        // Nothing more is sent, and nobody flushes: the writer says it by itself.
        let is_told = || std::fs::read_to_string(&path).is_ok_and(|text| text.contains("gap") && text.ends_with('\n'));
        while !is_told() {
            assert!(Instant::now() < deadline, "the file is never told");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        audit_log.flush().await;
        let found = (ids(&path).len() as u64, gaps(&path, "lost"), gaps(&path, "suppressed"));
        assert_eq!(found, (sent - lost, lost, refused));
    }
}

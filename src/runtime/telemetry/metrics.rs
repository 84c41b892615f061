//! Metrics: the names, meanings and units of all of them. `docs/reference/metrics.md` lists them, and a test keeps both
//! consistent.
//!
//! Events are counted where they happen. Current values (indexes, lag, sizes) are set when the metrics are read. Each
//! process has one set of metrics, since it has one node.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use quorate_audit::{AuditMetrics, TrailMetrics};
use quorate_core::model::StoreUlid;

use super::data_metrics::DataMetrics;
use super::local_read_metrics::LocalReadMetrics;
use super::metric_types::{MemberLabels, Seconds, latency};
use super::process;
use super::stall_metrics::StallMetrics;

/// A call, by its method and result.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CallLabels {
    /// The method's name, without its service.
    pub method: &'static str,
    /// The code, as gRPC writes it.
    pub code: &'static str,
}

/// A call, by its method and consistency.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct LatencyLabels {
    /// The method's name, without its service.
    pub method: &'static str,
    /// The consistency that was in effect; `none` for a call that reads no state.
    pub consistency: &'static str,
}

/// The role of a node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RoleLabels {
    /// waiting, learner, follower, candidate, leader, faulted, removed or fenced.
    pub role: &'static str,
}

/// A kind of problem, as the status of the cluster names it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ProblemLabels {
    /// Its code.
    pub code: String,
    /// What a node warns of, or empty.
    pub warning: String,
    /// The page and section of its runbook.
    pub runbook: String,
}

/// A position in the log.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PositionLabels {
    /// log, committed, applied, snapshot, purged or oldest.
    pub position: &'static str,
}

/// The location of the node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct LocalityLabels {
    /// Its region; empty for none.
    pub region: String,
    /// Its zone; empty for none.
    pub zone: String,
}

/// A part of the store, or of its disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PartLabels {
    /// memtables, block_cache, files, pending_compaction, graph or log; free or total of a disk.
    pub part: &'static str,
}

/// A listener.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ConnectionLabels {
    /// client, gateway, metrics or peer.
    pub listener: &'static str,
}

/// A connection that the node ended or refused.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ConnectionEndLabels {
    /// client, gateway, metrics or peer.
    pub listener: &'static str,
    /// full, address_full, gave_way, silent, stalled or greedy.
    pub reason: &'static str,
}

/// A request refused because of a limit.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RefusalLabels {
    /// The limit: key_rate, store_rate, node_rate, key_concurrency, node_concurrency, watches or memory.
    pub limit: &'static str,
}

/// The result of trying a check with a shadow schema.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ShadowLabels {
    /// same, different or dropped.
    pub outcome: &'static str,
}

/// A certificate that is in force.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CertificateLabels {
    /// client or peer; the gateway uses the certificate for clients.
    pub listener: &'static str,
    /// own or authority.
    pub kind: &'static str,
}

/// An issuer of tokens.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct IssuerLabels {
    /// Its name in the key file.
    pub issuer: String,
}

/// The version of the program.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BuildLabels {
    version: &'static str,
}

/// All metrics of the process.
pub struct Metrics {
    registry: Registry,
    /// Calls that ended.
    pub calls: Family<CallLabels, Counter>,
    /// Calls that named a store, or whose key is bound to one.
    pub store_calls: StoreCalls,
    /// Time until the answer, or the first message of a stream.
    pub call_duration: Family<LatencyLabels, Histogram, fn() -> Histogram>,
    /// Time for which reads waited for a state that is fresh enough.
    pub freshness_wait: Histogram,
    /// Checks answered; each check in a bulk request counts.
    pub checks: Counter,
    /// Committed changes by clients of this node.
    pub writes: Counter,
    /// Checks to be tried with a shadow schema.
    pub shadow_checks: Family<ShadowLabels, Counter>,
    /// Checks that a shadow schema would answer differently.
    pub shadow_differences: ShadowDifferences,
    /// Enforcement points.
    pub points: PointMetrics,
    /// Read leases, and the waits for their holders.
    pub local_reads: LocalReadMetrics,
    /// The sizes of the stores, and the continuous backups.
    pub data: DataMetrics,
    /// Rows of sources.
    pub sources: SourceMetrics,
    /// Evaluations that were refused because too many waited.
    pub evaluations_refused: Counter,
    /// Evaluations that were cancelled because they waited too long, or refused because they would have.
    pub evaluations_shed: Counter,
    /// Evaluations that run or wait.
    pub evaluations: Gauge,
    /// Connections that are open.
    pub connections: Family<ConnectionLabels, Gauge>,
    /// Connections that the node ended or refused.
    pub connections_ended: Family<ConnectionEndLabels, Counter>,
    /// Requests that were refused, by the limit that they met.
    pub requests_refused: Family<RefusalLabels, Counter>,
    /// Watches that are open.
    pub watches: Gauge,
    /// Time of an fsync of the log.
    pub log_sync: Histogram,
    /// Stalls of the disk and of the databases.
    pub stalls: StallMetrics,
    /// The jump of the wall clock that the node doubts.
    pub clock_jump: Seconds,
    /// 1 while the log's time is ahead of the clocks.
    pub log_time_ahead: Gauge,
    /// Time for applying a batch of entries.
    pub apply: Histogram,
    /// Entries applied.
    pub entries_applied: Counter,
    /// Expired relationships that this node removed as the leader.
    pub expired_removed: Counter,
    /// Expired relationships that are not removed yet.
    pub expired_waiting: Gauge,
    /// Time since the oldest of them expired.
    pub expired_oldest: Seconds,
    /// The number of times that the leader, as this node sees it, changed or was lost.
    pub leader_changes: Counter,
    /// Hashes of other members that this node compared with its own.
    pub hash_comparisons: Counter,
    /// Members whose hash differed from this node's when last compared.
    pub members_differing: Gauge,
    /// The problems of the cluster, as this node last saw them.
    pub problems: Family<ProblemLabels, Gauge>,
    /// The voters in the membership that this node knows.
    pub voters: Gauge,
    /// Those of them that could not vote when this node last polled the members.
    pub voters_down: Gauge,
    /// 1 for the current role of the node.
    pub role: Family<RoleLabels, Gauge>,
    /// 1 while the node is ready for requests.
    pub ready: Gauge,
    /// The Raft term.
    pub term: Gauge,
    /// 1 while a leader is known.
    pub leader_known: Gauge,
    /// The cluster's feature level.
    pub feature_level: Gauge,
    /// 1, with the location of the node in the labels.
    pub locality: Family<LocalityLabels, Gauge>,
    /// Positions in the log.
    pub position: Family<PositionLabels, Gauge>,
    /// Entries that a member lacks, on the leader.
    pub member_lag: Family<MemberLabels, Gauge>,
    /// Time since a member last had all entries, on the leader.
    pub member_lateness: Family<MemberLabels, Seconds>,
    /// The maximum possible age of the node's state.
    pub state_age: Seconds,
    /// Bytes of the store's parts.
    pub store_bytes: Family<PartLabels, Gauge>,
    /// Bytes of the disk with the data folder.
    pub disk_bytes: Family<PartLabels, Gauge>,
    /// Its inodes.
    pub disk_inodes: Family<PartLabels, Gauge>,
    /// Relationships that the graph in memory holds.
    pub graph_relationships: Gauge,
    /// 1 while no snapshot can be made.
    pub snapshot_failing: Gauge,
    /// 1 while the free space of the disk is below the reserve.
    pub disk_below_reserve: Gauge,
    /// 1 while a file is known to be damaged.
    pub file_damaged: Gauge,
    /// Passes over all files that found them whole.
    pub scrubs: Counter,
    /// The metrics of the audit log.
    pub audit: AuditMetrics,
    /// The metrics of the trail of changes.
    pub trail: TrailMetrics,
    /// The expiry of certificates, in seconds since 1970.
    pub certificate_not_after: Family<CertificateLabels, Seconds>,
    /// When issuers of tokens last answered, in seconds since 1970.
    pub issuer_contact: Family<IssuerLabels, Seconds>,
    /// Lines of the log on standard error that were dropped.
    pub stderr_lines_lost: Counter,
    process_memory: Gauge,
    process_files: Gauge,
    process_time: Seconds,
}

/// The metrics of this process.
pub static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::new);

impl Metrics {
    fn new() -> Self {
        let metrics = Self {
            registry: Registry::with_prefix("quorate"),
            calls: Family::default(),
            store_calls: StoreCalls::default(),
            call_duration: Family::new_with_constructor(latency),
            freshness_wait: latency(),
            checks: Counter::default(),
            writes: Counter::default(),
            shadow_checks: Family::default(),
            shadow_differences: ShadowDifferences::default(),
            points: PointMetrics::default(),
            local_reads: LocalReadMetrics::default(),
            data: DataMetrics::default(),
            sources: SourceMetrics::default(),
            evaluations_refused: Counter::default(),
            evaluations_shed: Counter::default(),
            evaluations: Gauge::default(),
            connections: Family::default(),
            connections_ended: Family::default(),
            requests_refused: Family::default(),
            watches: Gauge::default(),
            log_sync: latency(),
            stalls: StallMetrics::default(),
            clock_jump: Seconds::default(),
            log_time_ahead: Gauge::default(),
            apply: latency(),
            entries_applied: Counter::default(),
            expired_removed: Counter::default(),
            expired_waiting: Gauge::default(),
            expired_oldest: Seconds::default(),
            leader_changes: Counter::default(),
            hash_comparisons: Counter::default(),
            members_differing: Gauge::default(),
            problems: Family::default(),
            voters: Gauge::default(),
            voters_down: Gauge::default(),
            role: Family::default(),
            ready: Gauge::default(),
            term: Gauge::default(),
            leader_known: Gauge::default(),
            feature_level: Gauge::default(),
            locality: Family::default(),
            position: Family::default(),
            member_lag: Family::default(),
            member_lateness: Family::default(),
            state_age: Seconds::default(),
            store_bytes: Family::default(),
            disk_bytes: Family::default(),
            disk_inodes: Family::default(),
            graph_relationships: Gauge::default(),
            snapshot_failing: Gauge::default(),
            disk_below_reserve: Gauge::default(),
            file_damaged: Gauge::default(),
            scrubs: Counter::default(),
            audit: AuditMetrics::default(),
            trail: TrailMetrics::default(),
            certificate_not_after: Family::default(),
            issuer_contact: Family::default(),
            stderr_lines_lost: Counter::default(),
            process_memory: Gauge::default(),
            process_files: Gauge::default(),
            process_time: Seconds::default(),
        };
        metrics.registered()
    }

    fn registered(mut self) -> Self {
        let r = &mut self.registry;
        r.register("calls", "Calls that ended, by method and code", self.calls.clone());
        let stores = "Calls that named a store, or whose key is bound to one, by its id";
        r.register("store_calls", stores, self.store_calls.calls.clone());
        let duration = "Time until the answer or the first message of a stream, by method and consistency";
        r.register_with_unit("call_duration", duration, Unit::Seconds, self.call_duration.clone());
        let wait = "Time for which reads waited until the node's state was fresh enough";
        r.register_with_unit("freshness_wait", wait, Unit::Seconds, self.freshness_wait.clone());
        r.register("checks", "Checks answered; each check in a bulk request counts", self.checks.clone());
        r.register("writes", "Committed changes by clients of this node", self.writes.clone());
        let refused = "Evaluations refused with RESOURCE_EXHAUSTED, because too many waited";
        r.register("evaluations_refused", refused, self.evaluations_refused.clone());
        let shed = "Evaluations refused with RESOURCE_EXHAUSTED, because they waited too long or would have";
        r.register("evaluations_shed", shed, self.evaluations_shed.clone());
        r.register("evaluations", "Evaluations that run or wait", self.evaluations.clone());
        self.points.register(r);
        self.local_reads.register(r);
        self.data.register(r);
        self.sources.register(r);
        self.stalls.register(r);
        self.register_shadows();
        self.register_bounds();
        self.register_expired();
        self.register_security();
        let r = &mut self.registry;
        r.register_with_unit("log_sync", "Time of an fsync of the log", Unit::Seconds, self.log_sync.clone());
        let apply = "Time in which a batch of log entries was applied";
        r.register_with_unit("apply", apply, Unit::Seconds, self.apply.clone());
        r.register("entries_applied", "Log entries applied since the start", self.entries_applied.clone());
        let changes = "Times that the leader, as this node sees it, changed or was lost";
        r.register("leader_changes", changes, self.leader_changes.clone());
        let compared = "Hashes of other members that this node compared with its own";
        r.register("hash_comparisons", compared, self.hash_comparisons.clone());
        let differing = "Members whose hash differed from this node's when last compared";
        r.register("members_differing", differing, self.members_differing.clone());
        r.register("problems", "Problems of the cluster, as this node last saw them", self.problems.clone());
        r.register("voters", "Voters in the membership that this node knows", self.voters.clone());
        r.register("voters_down", "Voters that were down at the last poll of the members", self.voters_down.clone());
        r.register("role", "1 for the current role of the node", self.role.clone());
        r.register("ready", "1 while the node accepts requests, as /readyz reports", self.ready.clone());
        r.register("term", "The Raft term", self.term.clone());
        r.register("leader_known", "1 while a leader is known", self.leader_known.clone());
        r.register("feature_level", "The cluster's feature level", self.feature_level.clone());
        r.register("locality", "1, with the region and the zone of the node", self.locality.clone());
        r.register("log_position", "Positions in the log, as indexes", self.position.clone());
        let lag = "Log entries by which a member is behind, as far as the leader knows; only reported by the leader";
        r.register("member_lag_entries", lag, self.member_lag.clone());
        let late = "Time for which a member has been behind; only reported by the leader";
        r.register_with_unit("member_lag", late, Unit::Seconds, self.member_lateness.clone());
        let age = "Maximum age of the node's state, by its own clock";
        r.register_with_unit("state_age", age, Unit::Seconds, self.state_age.clone());
        r.register_with_unit("store", "Sizes of the store's parts", Unit::Bytes, self.store_bytes.clone());
        r.register_with_unit("disk", "Space on the disk with the data folder", Unit::Bytes, self.disk_bytes.clone());
        r.register("disk_inodes", "Inodes of the disk with the data folder", self.disk_inodes.clone());
        let failing = "1 while no snapshot can be created, so that the log grows";
        let held = "Relationships that the graph in memory holds";
        r.register("graph_relationships", held, self.graph_relationships.clone());
        r.register("snapshot_failing", failing, self.snapshot_failing.clone());
        r.register(
            "disk_below_reserve",
            "1 while the free space is below the reserve",
            self.disk_below_reserve.clone(),
        );
        r.register("file_damaged", "1 while a file of this node is known to be damaged", self.file_damaged.clone());
        r.register("scrubs", "Passes over all files that found them whole", self.scrubs.clone());
        let lost = "Lines of the log on standard error that were dropped, because they were not read in time";
        r.register("stderr_lines_lost", lost, self.stderr_lines_lost.clone());
        let memory = "Memory that the process uses";
        r.register_with_unit("process_resident_memory", memory, Unit::Bytes, self.process_memory.clone());
        r.register("process_open_files", "File descriptors that are open", self.process_files.clone());
        let time = "Processor time of the process, user and system";
        r.register_with_unit("process_cpu", time, Unit::Seconds, self.process_time.clone());
        let build = Family::<BuildLabels, Gauge>::default();
        build.get_or_create(&BuildLabels { version: env!("CARGO_PKG_VERSION") }).set(1);
        r.register("build_info", "1, with the version of the program", build);
        self
    }

    /// Registers the metrics of shadow schemas.
    fn register_shadows(&mut self) {
        let r = &mut self.registry;
        let tried = "Checks sampled for a schema shadow, by whether its answer is the same; dropped if the node was \
                     busy";
        r.register("shadow_checks", tried, self.shadow_checks.clone());
        let differences =
            "Checks that a schema shadow would answer differently, by the id of the store and what it would do";
        r.register("shadow_differences", differences, self.shadow_differences.checks.clone());
    }

    /// Registers the metrics of connections and limits.
    fn register_bounds(&mut self) {
        let r = &mut self.registry;
        r.register("connections", "Connections that are open, by listener", self.connections.clone());
        let ended = "Connections that the node refused or closed, by listener and reason";
        r.register("connections_ended", ended, self.connections_ended.clone());
        let refused = "Requests refused with RESOURCE_EXHAUSTED before they were read, by the limit that they exceeded";
        r.register("requests_refused", refused, self.requests_refused.clone());
        r.register("watches", "Watches that are open", self.watches.clone());
    }

    /// Registers the metrics of expired relationships, which only the leader sets.
    fn register_expired(&mut self) {
        let r = &mut self.registry;
        let removed = "Expired relationships that the node removed as the leader";
        r.register("expired_removed", removed, self.expired_removed.clone());
        let waiting = "Expired relationships that are due to be removed, counted up to 100000; only reported by the \
                       leader";
        r.register("expired_waiting", waiting, self.expired_waiting.clone());
        let oldest = "Time since the oldest of the expired relationships expired; only reported by the leader";
        r.register_with_unit("expired_oldest", oldest, Unit::Seconds, self.expired_oldest.clone());
        let jump = "Size of the jump of the wall clock that the node doubts; negative for a jump back";
        r.register_with_unit("clock_jump", jump, Unit::Seconds, self.clock_jump.clone());
        r.register("log_time_ahead", "1 while the log's time is ahead of the clocks", self.log_time_ahead.clone());
    }

    /// Registers the metrics of the audit log and the certificates.
    fn register_security(&mut self) {
        let r = &mut self.registry;
        self.audit.register(r);
        self.trail.register(r);
        let ends = "Time at which the first certificate of a listener expires, in seconds since 1970, by owner";
        let end = self.certificate_not_after.clone();
        r.register_with_unit("certificate_not_after_timestamp", ends, Unit::Seconds, end);
        let contact =
            "Time at which the keys of an issuer of tokens were last fetched, in seconds since 1970; 0 for never";
        r.register_with_unit("issuer_contact_timestamp", contact, Unit::Seconds, self.issuer_contact.clone());
    }

    /// Renders all metrics as text (OpenMetrics 1.0). The caller must set the current values first.
    pub fn render(&self) -> String {
        let process = process::observe();
        self.process_memory.set(process.resident_bytes);
        self.process_files.set(process.open_files);
        self.process_time.set(process.time.as_secs_f64());
        let mut text = String::new();
        text::encode(&mut text, &self.registry).expect("writing to a string");
        text
    }
}

/// Converts a duration to seconds, as histograms need them.
pub fn seconds(duration: Duration) -> f64 {
    duration.as_secs_f64()
}

// Metrics of enforcement points, and of the writes that wait for them.

/// A write that waited for enforcement points.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct EnforcementLabels {
    /// enforced or missing.
    pub outcome: &'static str,
}

/// The metrics of enforcement points.
pub struct PointMetrics {
    /// Registered points that are connected to this node.
    pub connected: Gauge,
    /// Points that this node fenced as the leader.
    pub given_up: Counter,
    /// Writes that waited for points, by whether all points enforce the write.
    pub awaited: Family<EnforcementLabels, Counter>,
    /// The time that writes waited.
    pub wait: Histogram,
}

impl Default for PointMetrics {
    fn default() -> Self {
        Self {
            connected: Gauge::default(),
            given_up: Counter::default(),
            awaited: Family::default(),
            // From 1 ms to some 16 s.
            wait: Histogram::new(exponential_buckets(0.001, 2.0, 15)),
        }
    }
}

impl PointMetrics {
    pub(super) fn register(&self, r: &mut Registry) {
        r.register("points", "Enforcement points connected to the node", self.connected.clone());
        let given_up = "Enforcement points that the node fenced as the leader, because they did not renew their lease";
        r.register("points_given_up", given_up, self.given_up.clone());
        let awaited = "Writes that waited for enforcement points, by whether all points used them before the deadline";
        r.register("awaited_writes", awaited, self.awaited.clone());
        let wait = "Time for which writes waited for enforcement points";
        r.register_with_unit("enforcement_wait", wait, Unit::Seconds, self.wait.clone());
    }
}

// Checks that a shadow schema would answer differently. The number of types and permissions is unbounded, and every
// label is kept as long as the process runs. So the first ones have a label each, and all others share one.

/// The maximum number of differences with labels of their own.
const MAX_DIFFERENCE_LABELS: usize = 500;

/// What a difference is about, and its kind.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct DifferenceLabels {
    /// The store's id, or `other`.
    store: String,
    /// The type of the resource, or `other`.
    r#type: String,
    /// Its permission or relation, or `other`.
    permission: String,
    /// allow, deny, conditional or error.
    would: &'static str,
}

/// Counts of differences.
#[derive(Debug, Default)]
pub struct ShadowDifferences {
    pub(super) checks: Family<DifferenceLabels, Counter>,
    /// The number of differences with labels of their own.
    labelled: AtomicUsize,
}

impl ShadowDifferences {
    /// Counts one more difference for a store, a type and a permission.
    pub fn count(&self, names: [&str; 3], would: &'static str) {
        let labels = |names: [&str; 3]| {
            let [store, r#type, permission] = names.map(str::to_owned);
            DifferenceLabels { store, r#type, permission, would }
        };
        let own = labels(names);
        if let Some(known) = self.checks.get(&own) {
            known.inc();
            return;
        }
        let one_more = |labelled| (labelled < MAX_DIFFERENCE_LABELS).then_some(labelled + 1);
        let has_room = self.labelled.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok();
        let labels = if has_room { own } else { labels(["other"; 3]) };
        self.checks.get_or_create(&labels).inc();
    }
}

// Metrics of the rows that connectors sent to this node.

/// The result of a connector's call.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct IngestLabels {
    /// stored, repeated, elsewhere, lost, full or unreconciled.
    pub outcome: &'static str,
}

/// The state of a source.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct SourceStateLabels {
    /// held, released, silent or troubled.
    pub state: &'static str,
}

/// The metrics of rows, and of the calls that sent them.
#[derive(Debug, Default)]
pub struct SourceMetrics {
    /// Calls, by result.
    pub ingests: Family<IngestLabels, Counter>,
    /// Changes of rows that were stored.
    pub rows: Counter,
    /// Changes of rows that were older than the known state.
    pub outdated: Counter,
    /// Sources, by state.
    pub states: Family<SourceStateLabels, Gauge>,
    /// What the sources do not have any more, and somebody must confirm.
    pub unconfirmed: Gauge,
    /// Rows that the last comparisons with the sources repaired.
    pub differences: Gauge,
    /// The time since the last comparison, of the source where it is longest.
    pub comparison_age: Seconds,
}

impl SourceMetrics {
    /// Counts one call.
    pub fn count(&self, outcome: &'static str) {
        self.ingests.get_or_create(&IngestLabels { outcome }).inc();
    }

    /// Sets the number of sources in a state.
    pub fn set(&self, state: &'static str, count: i64) {
        self.states.get_or_create(&SourceStateLabels { state }).set(count);
    }

    pub(super) fn register(&self, r: &mut Registry) {
        let states = "Sources of relationships, by whether a connector follows them";
        r.register("sources", states, self.states.clone());
        let unconfirmed = "Rows that their source has no longer, and whose removal waits for a confirmation";
        r.register("source_unconfirmed_rows", unconfirmed, self.unconfirmed.clone());
        let differences = "Rows that the last comparison of each source found different, and repaired";
        r.register("source_differences", differences, self.differences.clone());
        let age = "Time since the last comparison of all rows ended, of the source where it is longest; NaN if there was none";
        r.register_with_unit("source_comparison_age", age, Unit::Seconds, self.comparison_age.clone());
        let ingests = "Calls of connectors with rows of their sources, by outcome";
        r.register("ingests", ingests, self.ingests.clone());
        r.register("ingested_rows", "Changes of rows of sources that were stored", self.rows.clone());
        let outdated = "Changes of rows of sources that were older than what was stored already";
        r.register("outdated_rows", outdated, self.outdated.clone());
    }
}

// Calls by store. There may be as many stores as tenants, and every label is kept as long as the process runs. So the
// first stores have a label each, and all others share one.

/// The maximum number of stores with a label of their own.
const MAX_STORE_LABELS: usize = 100;

/// A store that calls named.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct StoreLabels {
    /// Its id, or `other`.
    store: String,
}

/// Calls that named a store, or whose key is bound to one.
#[derive(Debug, Default)]
pub struct StoreCalls {
    pub(super) calls: Family<StoreLabels, Counter>,
    /// The number of stores with a label of their own.
    labelled: AtomicUsize,
}

impl StoreCalls {
    /// Counts one more call.
    pub fn count(&self, store: StoreUlid) {
        let own = StoreLabels { store: store.to_string() };
        if let Some(known) = self.calls.get(&own) {
            known.inc();
            return;
        }
        // Two concurrent first calls of a store may count its label twice, which does no harm.
        let one_more = |labelled| (labelled < MAX_STORE_LABELS).then_some(labelled + 1);
        let has_room = self.labelled.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok();
        let labels = if has_room { own } else { StoreLabels { store: "other".to_owned() } };
        self.calls.get_or_create(&labels).inc();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_core::model::TimestampMs;

    use super::*;
    use crate::telemetry::EnforcementLabels;

    /// The names of all metrics, from lines such as `# TYPE quorate_calls counter`.
    fn names() -> BTreeSet<String> {
        // A family without a member is not rendered.
        drop(METRICS.calls.get_or_create(&CallLabels { method: "other", code: "OK" }));
        drop(METRICS.call_duration.get_or_create(&LatencyLabels { method: "other", consistency: "none" }));
        METRICS.store_calls.count(quorate_core::model::StoreUlid::DEFAULT);
        drop(METRICS.shadow_checks.get_or_create(&ShadowLabels { outcome: "same" }));
        METRICS.shadow_differences.count(["store", "document", "view"], "deny");
        drop(METRICS.points.awaited.get_or_create(&EnforcementLabels { outcome: "missing" }));
        METRICS.sources.count("stored");
        METRICS.sources.set("held", 0);
        drop(METRICS.role.get_or_create(&RoleLabels { role: "leader" }));
        let problem = ProblemLabels { code: "NO_LEADER".to_owned(), warning: String::new(), runbook: String::new() };
        drop(METRICS.problems.get_or_create(&problem));
        let region = "north".to_owned();
        let zone = String::new();
        drop(METRICS.locality.get_or_create(&LocalityLabels { region, zone }));
        drop(METRICS.position.get_or_create(&PositionLabels { position: "log" }));
        drop(METRICS.member_lag.get_or_create(&MemberLabels { member: 1 }));
        drop(METRICS.local_reads.holder_lag.get_or_create(&MemberLabels { member: 1 }));
        METRICS.data.set_stores(vec![(quorate_core::model::StoreUlid::DEFAULT, 1, Some(2))]);
        METRICS.data.set_backups([("s3://bucket", std::time::Duration::ZERO, Some(Default::default()))].into_iter());
        drop(METRICS.member_lateness.get_or_create(&MemberLabels { member: 1 }));
        drop(METRICS.certificate_not_after.get_or_create(&CertificateLabels { listener: "peer", kind: "own" }));
        drop(METRICS.issuer_contact.get_or_create(&IssuerLabels { issuer: "idp".to_owned() }));
        drop(METRICS.store_bytes.get_or_create(&PartLabels { part: "files" }));
        drop(METRICS.disk_bytes.get_or_create(&PartLabels { part: "free" }));
        drop(METRICS.disk_inodes.get_or_create(&PartLabels { part: "free" }));
        drop(METRICS.connections.get_or_create(&ConnectionLabels { listener: "client" }));
        drop(METRICS.connections_ended.get_or_create(&ConnectionEndLabels { listener: "client", reason: "full" }));
        drop(METRICS.requests_refused.get_or_create(&RefusalLabels { limit: "watches" }));
        let text = METRICS.render();
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        types.map(|line| line.split(' ').next().expect("a name").to_owned()).collect()
    }

    #[test]
    fn the_documentation_names_all_metrics_and_no_other() {
        let page = include_str!("../../../docs/reference/metrics.md");
        let documented: BTreeSet<String> = page
            .lines()
            .filter_map(|line| line.strip_prefix("| `quorate_"))
            .map(|rest| format!("quorate_{}", &rest[..rest.find(['`', '{']).expect("a name ends")]))
            .map(|name| name.strip_suffix("_total").map_or(name.clone(), str::to_owned))
            .collect();
        assert_eq!(documented, names());
    }

    #[test]
    fn alerts_and_dashboards_speak_of_metrics_that_exist() {
        let known = names();
        for file in [
            include_str!("../../../deploy/prometheus/alerts.yml"),
            include_str!("../../../deploy/grafana/quorate.json"),
        ] {
            let mut found = 0;
            for (at, _) in file.match_indices("quorate_") {
                let name: String = file[at..].chars().take_while(|c| c.is_ascii_lowercase() || *c == '_').collect();
                let base = ["_total", "_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
                // These have their own tests, beside their metrics.
                let is_of_others =
                    ["edge", "out", "connect"].iter().any(|of| name.starts_with(&format!("quorate_{of}_")));
                assert!(is_of_others || known.contains(base.unwrap_or(&name)), "{name} is no metric");
                found += 1;
            }
            assert!(found >= 8, "a file without metrics");
        }
    }

    #[test]
    fn what_is_counted_is_shown() {
        METRICS.calls.get_or_create(&CallLabels { method: "CheckPermission", code: "OK" }).inc();
        let text = METRICS.render();
        assert!(text.contains("quorate_calls_total{method=\"CheckPermission\",code=\"OK\"} "), "{text}");
        assert!(text.contains("quorate_process_resident_memory_bytes ") && text.ends_with("# EOF\n"), "{text}");
    }

    #[test]
    fn what_is_too_much_is_counted_together() {
        let counts = ShadowDifferences::default();
        for number in (0..MAX_DIFFERENCE_LABELS + 7).chain(0..MAX_DIFFERENCE_LABELS + 7) {
            counts.count(["store", "document", &number.to_string()], "deny");
        }
        let counted = |names: [&str; 3]| {
            let [store, r#type, permission] = names.map(str::to_owned);
            counts.checks.get(&DifferenceLabels { store, r#type, permission, would: "deny" }).map(|count| count.get())
        };
        assert_eq!(counted(["store", "document", "7"]), Some(2));
        assert_eq!(counted(["store", "document", &MAX_DIFFERENCE_LABELS.to_string()]), None);
        assert_eq!(counted(["other"; 3]), Some(14));
    }

    #[test]
    fn the_first_have_a_label_each_and_the_others_one() {
        let calls = StoreCalls::default();
        let store = |number: u128| StoreUlid::new(TimestampMs(1), number);
        for number in (0..300).chain(0..300) {
            calls.count(store(number));
        }
        let counted = |label: String| calls.calls.get(&StoreLabels { store: label }).map(|counter| counter.get());
        assert_eq!([7, 99, 100].map(|number| counted(store(number).to_string())), [Some(2), Some(2), None]);
        assert_eq!(counted("other".to_owned()), Some(400));
    }
}

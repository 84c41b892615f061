//! The metrics of a node. `docs/reference/metrics.md` lists them, and a test keeps both consistent.
//!
//! Events are counted where they happen. Current values (indexes, lag, sizes) are set when the metrics are read. Each
//! process has one set of metrics, since it has one node.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use quorate_audit::{AuditMetrics, TrailMetrics};
use quorate_core::model::StoreUlid;
use quorate_io::{SecondsGauge, gauge_value, labels, metrics, metrics_text, zeroed_family};

use super::process;
use crate::sharing::ClientUse;

/// The maximum number of stores with a label of their own. There may be as many stores as tenants.
const MAX_STORE_LABELS: usize = 100;
/// The maximum number of a shadow schema's differences with labels of their own.
const MAX_DIFFERENCE_LABELS: usize = 500;
const DATABASES: [&str; 2] = ["log", "state"];

/// The metrics of this process.
pub static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::default);

labels! {
    /// `method` is without its service; `code` is as gRPC writes it.
    pub struct CallLabels { method: &'static str, code: &'static str }
    /// `consistency` is the one that was in effect; `none` for a call that reads no state.
    pub struct LatencyLabels { method: &'static str, consistency: &'static str }
    /// waiting, learner, follower, candidate, leader, faulted, removed or fenced.
    pub struct RoleLabels { role: &'static str }
    /// home_region, slow_leader, unreachable_voter, disk_stalled or unresponsive.
    pub struct HandoverLabels { reason: &'static str }
    /// A problem of the cluster's status. `warning` is what a node warns of, or empty; `runbook` is a page and section.
    pub struct ProblemLabels { code: String, warning: String, runbook: String }
    /// log, committed, applied, snapshot, purged or oldest.
    pub struct PositionLabels { position: &'static str }
    /// Each is empty if the node has none.
    pub struct LocalityLabels { region: String, zone: String }
    /// memtables, block_cache, files, pending_compaction, graph or log; free or total of a disk.
    pub struct PartLabels { part: &'static str }
    /// client, gateway, metrics or peer.
    pub struct ConnectionLabels { listener: &'static str }
    /// `reason` is full, address_full, gave_way, silent, stalled or greedy.
    pub struct ConnectionEndLabels { listener: &'static str, reason: &'static str }
    /// key_rate, store_rate, node_rate, key_concurrency, node_concurrency, watches, memory, unread_answers, waiting_calls or
    /// waiting_writes.
    pub struct RefusalLabels { limit: &'static str }
    /// request_bodies, requests, unread_answers or lookups.
    pub struct BudgetLabels { budget: &'static str }
    /// same, different or dropped.
    pub struct ShadowLabels { outcome: &'static str }
    /// `listener` is client (the gateway too) or peer; `kind` is own or CA.
    pub struct CertificateLabels { listener: &'static str, kind: &'static str }
    /// The issuer's name in the key file.
    pub struct IssuerLabels { issuer: String }
    /// file or cluster.
    pub struct KeyKindLabels { kind: &'static str }
    /// The id of a read-only store.
    pub struct CopyLabels { store: String }
    /// The id of another member.
    pub struct MemberLabels { member: u64 }
    /// enforced or missing.
    pub struct EnforcementLabels { outcome: &'static str }
    /// stored, repeated, elsewhere, lost, full or unreconciled.
    pub struct IngestLabels { outcome: &'static str }
    /// held, released, silent or troubled.
    pub struct SourceStateLabels { state: &'static str }
    /// `would` is allow, deny, conditional or error.
    struct DifferenceLabels { store: String, r#type: String, permission: String, would: &'static str }
    /// The store's id, or `other`.
    struct StoreLabels { store: String }
    /// The id of a store, and the label of a key; `token` for all tokens together.
    struct ClientLabels { store: String, key: String }
    /// The label of an API key; empty for the whole cluster.
    struct SlotLabels { key: String }
    struct BackupLabels { place: String }
    struct ReadPathLabels { by: &'static str }
    struct DatabaseLabels { database: &'static str }
    struct StallLabels { database: &'static str, writes: &'static str }
    struct BuildLabels { version: &'static str }
}

metrics! {
    pub struct Metrics {
        /// Calls that ended, by method and code.
        pub calls: Family<CallLabels, Counter>, "calls";
        /// Time until the answer or the first message of a stream, by method and consistency.
        pub call_duration: Family<LatencyLabels, Histogram> = Family::new_with_constructor(latency),
            "call_duration" in Seconds;
        /// Time for which reads waited until the node's state was fresh enough.
        pub freshness_wait: Histogram = latency(), "freshness_wait" in Seconds;
        /// Checks answered; each check in a bulk request counts.
        pub checks: Counter, "checks";
        /// Committed changes by clients of this node.
        pub writes: Counter, "writes";
        /// Reads with a zookie of another cluster, whether they were answered with full consistency or refused.
        pub foreign_zookies: Counter, "foreign_zookies";
        /// Checks sampled for a schema shadow, by whether its answer is the same; dropped if the node was busy.
        pub shadow_checks: Family<ShadowLabels, Counter>, "shadow_checks";
        /// Evaluations refused with RESOURCE_EXHAUSTED, because too many waited.
        pub evaluations_refused: Counter, "evaluations_refused";
        /// Calls that were refused or that expired, because they waited too long or would have.
        pub evaluations_shed: Counter, "evaluations_shed";
        /// Evaluations that run or wait.
        pub evaluations: Gauge, "evaluations";
        /// Short calls that wait for their turn, because the network threads are overloaded.
        pub calls_waiting: Gauge, "calls_waiting";
        /// Memory that calls hold, by budget.
        pub memory_held: Family<BudgetLabels, Gauge>, "memory_held" in Bytes;
        /// Calls that wait for memory, by budget.
        pub memory_waiters: Family<BudgetLabels, Gauge>, "memory_waiters";
        /// Answers that were ended because their clients did not read them while memory was short.
        pub answers_evicted: Counter, "answers_evicted";
        /// Times that a waiting lookup gave up its memory, and later repeated its walk.
        pub lookups_restarted: Counter, "lookups_restarted";
        /// Connections that are open, by listener.
        pub connections: Family<ConnectionLabels, Gauge>, "connections";
        /// Connections that the node refused or closed, by listener and reason.
        pub connections_ended: Family<ConnectionEndLabels, Counter>, "connections_ended";
        /// Requests refused with RESOURCE_EXHAUSTED before they were read, by the limit that they exceeded.
        pub requests_refused: Family<RefusalLabels, Counter>, "requests_refused";
        /// CPU time of the evaluations of the heaviest clients in the last minute.
        client_cpu: Family<ClientLabels, SecondsGauge>, "client_recent_cpu" in Seconds;
        /// Requests of the heaviest clients that were refused for load in the last minute.
        client_refusals: Family<ClientLabels, Gauge>, "client_recent_refusals";
        /// Watches that are open.
        pub watches: Gauge, "watches";
        /// Time of an fsync of the log.
        pub log_sync: Histogram = latency(), "log_sync" in Seconds;
        /// Size of the jump of the wall clock that the node doubts; negative for a jump back.
        pub clock_jump: SecondsGauge, "clock_jump" in Seconds;
        /// 1 while the log's time is ahead of the clocks.
        pub log_time_ahead: Gauge, "log_time_ahead";
        /// Time in which a batch of log entries was applied.
        pub apply: Histogram = latency(), "apply" in Seconds;
        /// Log entries applied since the start.
        pub entries_applied: Counter, "entries_applied";
        /// Log entries whose history may be released, and that this node has not garbage-collected yet.
        pub history_backlog: Gauge, "history_backlog_entries";
        /// Expired relationships that the node removed as the leader.
        pub expired_removed: Counter, "expired_removed";
        /// Expired relationships that are due to be removed, counted up to 100000; only reported by the leader.
        pub expired_waiting: Gauge, "expired_waiting";
        /// Time since the oldest of the expired relationships expired; only reported by the leader.
        pub expired_oldest: SecondsGauge, "expired_oldest" in Seconds;
        /// Times that the leader, as this node sees it, changed or was lost.
        pub leader_changes: Counter, "leader_changes";
        /// Changes of the leader that this node started by itself, by reason.
        pub leader_handovers: Family<HandoverLabels, Counter>, "leader_handovers";
        /// Hashes of other members that this node compared with its own.
        pub hash_comparisons: Counter, "hash_comparisons";
        /// Members whose hash differed from this node's when last compared.
        pub members_differing: Gauge, "members_differing";
        /// Problems of the cluster, as this node last saw them.
        pub problems: Family<ProblemLabels, Gauge>, "problems";
        /// The index of the primary's state that a read-only store has.
        pub copy_position: Family<CopyLabels, Gauge>, "copy_position";
        /// How long ago a read-only store was last known to be current.
        pub copy_age: Family<CopyLabels, Gauge>, "copy_age" in Seconds;
        /// Voters in the membership that this node knows.
        pub voters: Gauge, "voters";
        /// Voters that were down at the last poll of the members.
        pub voters_down: Gauge, "voters_down";
        /// 1 for the current role of the node.
        pub role: Family<RoleLabels, Gauge>, "role";
        /// 1 while the node accepts requests, as /readyz reports.
        pub ready: Gauge, "ready";
        /// The Raft term.
        pub term: Gauge, "term";
        /// 1 while a leader is known.
        pub leader_known: Gauge, "leader_known";
        /// The cluster's feature level.
        pub feature_level: Gauge, "feature_level";
        /// 1, with the region and the zone of the node.
        pub locality: Family<LocalityLabels, Gauge>, "locality";
        /// Positions in the log, as indexes.
        pub position: Family<PositionLabels, Gauge>, "log_position";
        /// Log entries by which a member is behind, as far as the leader knows; only reported by the leader.
        pub member_lag: Family<MemberLabels, Gauge>, "member_lag_entries";
        /// Time for which a member has been behind; only reported by the leader.
        pub member_lateness: Family<MemberLabels, SecondsGauge>, "member_lag" in Seconds;
        /// Maximum age of the node's state, by its own clock.
        pub state_age: SecondsGauge, "state_age" in Seconds;
        /// 1 while a member has not caught up since its start.
        pub not_caught_up: Gauge, "not_caught_up";
        /// The part of an arriving snapshot that the node has not received yet.
        pub snapshot_missing: Gauge, "snapshot_missing" in Bytes;
        /// Sizes of the store's parts.
        pub store_bytes: Family<PartLabels, Gauge>, "store" in Bytes;
        /// Space on the disk with the data directory.
        pub disk_bytes: Family<PartLabels, Gauge>, "disk" in Bytes;
        /// Inodes of the disk with the data directory.
        pub disk_inodes: Family<PartLabels, Gauge>, "disk_inodes";
        /// Relationships that the graph in memory holds.
        pub graph_relationships: Gauge, "graph_relationships";
        /// 1 while no snapshot can be created, so that the log grows.
        pub snapshot_failing: Gauge, "snapshot_failing";
        /// 1 while the free space is below the reserve.
        pub disk_below_reserve: Gauge, "disk_below_reserve";
        /// 1 while a file of this node is known to be damaged.
        pub file_damaged: Gauge, "file_damaged";
        /// Passes over all files that found them whole.
        pub scrubs: Counter, "scrubs";
        /// 1 while the last full compaction has failed, so that deleted data stays on the disk.
        pub compaction_failing: Gauge, "compaction_failing";
        /// Time at which the first certificate of a listener expires, in seconds since 1970, by owner.
        pub certificate_not_after: Family<CertificateLabels, SecondsGauge>, "certificate_not_after_timestamp" in Seconds;
        /// Time from which the certificate that expires first is valid, in seconds since 1970, by owner.
        pub certificate_not_before: Family<CertificateLabels, SecondsGauge>, "certificate_not_before_timestamp" in Seconds;
        /// Time at which the keys of an issuer of tokens were last fetched, in seconds since 1970; 0 for never.
        pub issuer_contact: Family<IssuerLabels, SecondsGauge>, "issuer_contact_timestamp" in Seconds;
        /// Time at which the next API key expires, in seconds since 1970, by kind.
        pub key_expiry: Family<KeyKindLabels, SecondsGauge>, "key_expiry_timestamp" in Seconds;
        /// Lines of the log on standard error that were dropped, because they were not read in time.
        pub stderr_lines_lost: Counter, "stderr_lines_lost";
        /// Memory that the process uses.
        process_memory: Gauge, "process_resident_memory" in Bytes;
        /// File descriptors that are open.
        process_files: Gauge, "process_open_files";
        /// Processor time of the process, user and system.
        process_time: SecondsGauge, "process_cpu" in Seconds;
        /// 1, with the version of the binary.
        build: Family<BuildLabels, Gauge> = build_info(), "build_info";
    }
    groups {
        pub store_calls: StoreCalls;
        pub shadow_differences: ShadowDifferences;
        pub points: PointMetrics;
        pub local_reads: LocalReadMetrics;
        pub data: DataMetrics;
        pub sources: SourceMetrics;
        pub stalls: StallMetrics;
        pub audit: AuditMetrics;
        pub trail: TrailMetrics;
    }
}

impl Metrics {
    /// Renders all metrics as text (OpenMetrics 1.0). The caller must set the current values first.
    pub fn render(&self) -> String {
        let process = process::observe();
        self.process_memory.set(process.resident_bytes);
        self.process_files.set(process.open_files);
        self.process_time.set(process.time.as_secs_f64());
        metrics_text(Registry::with_prefix("quorate"), |registry| self.register(registry))
    }

    /// Shows these clients, each with the labels of its store and its key.
    pub fn set_clients(&self, clients: Vec<(String, String, ClientUse)>) {
        self.client_cpu.clear();
        self.client_refusals.clear();
        for (store, key, used) in clients {
            let labels = ClientLabels { store, key };
            self.client_cpu.get_or_create(&labels).inc_by(used.cpu.as_secs_f64());
            self.client_refusals.get_or_create(&labels).inc_by(gauge_value(used.refusals));
        }
    }
}

/// Converts a duration to seconds, as histograms need them.
pub fn seconds(duration: Duration) -> f64 {
    duration.as_secs_f64()
}

/// From 100 µs to about 13 s.
fn latency() -> Histogram {
    Histogram::new(exponential_buckets(0.0001, 2.0, 18))
}

fn build_info() -> Family<BuildLabels, Gauge> {
    let build = Family::<BuildLabels, Gauge>::default();
    build.get_or_create(&BuildLabels { version: env!("CARGO_PKG_VERSION") }).set(1);
    build
}

metrics! {
    /// Enforcement points, and the writes that wait for them.
    pub struct PointMetrics {
        /// Enforcement points connected to the node.
        pub connected: Gauge, "points";
        /// Enforcement points that the node fenced as the leader, because they did not renew their lease.
        pub fenced: Counter, "points_given_up";
        /// Writes that waited for enforcement points, by whether all points used them before the deadline.
        pub awaited: Family<EnforcementLabels, Counter>, "awaited_writes";
        /// Time for which writes waited for enforcement points.
        pub wait: Histogram = Histogram::new(exponential_buckets(0.001, 2.0, 15)), "enforcement_wait" in Seconds;
        /// Registered enforcement points, running or not: of the cluster, and of each key with a limit.
        slots_used: Family<SlotLabels, Gauge>, "point_slots_used";
        /// The most enforcement points that can be registered: in the cluster, and with each of those keys.
        slots_limit: Family<SlotLabels, Gauge>, "point_slots_limit";
    }
    state {
        /// The keys whose slots are shown.
        slot_keys: Mutex<BTreeSet<String>> = Mutex::default();
    }
}

impl PointMetrics {
    /// Shows these slots: the label of a key or `None` for the cluster, how many are used, and the limit.
    pub fn set_slots<'a>(&self, slots: impl Iterator<Item = (Option<&'a str>, usize, usize)>) {
        // Every request for the status calls this, so clearing the families would hide them from a concurrent scrape.
        let mut shown = self.slot_keys.lock();
        let mut gone = std::mem::take(&mut *shown);
        for (key, used, limit) in slots {
            let labels = SlotLabels { key: key.unwrap_or_default().to_owned() };
            self.slots_used.get_or_create(&labels).set(gauge_value(used));
            self.slots_limit.get_or_create(&labels).set(gauge_value(limit));
            gone.remove(&labels.key);
            shown.insert(labels.key);
        }
        for key in gone {
            let labels = SlotLabels { key };
            self.slots_used.remove(&labels);
            self.slots_limit.remove(&labels);
        }
    }
}

metrics! {
    /// Read leases, and the waits for the stable index.
    pub struct LocalReadMetrics {
        /// Time for which committed writes waited for the holders of read leases.
        pub write_wait: Histogram = latency(), "stable_write_wait" in Seconds;
        /// Time for which fully consistent reads waited for the holders of read leases.
        pub read_wait: Histogram = latency(), "stable_read_wait" in Seconds;
        /// Holders of read leases that the node stopped waiting for as the leader, as they were silent or behind.
        pub fenced: Counter, "read_leases_given_up";
        /// 1 while the node is in a region with local reads, and does not lead.
        pub lease_expected: Gauge, "read_lease_expected";
        /// 1 while the node has a read lease that it can use.
        pub lease_held: Gauge, "read_lease_held";
        /// Committed entries that a holder which writes wait for has not confirmed; only on the leader.
        pub holder_lag: Family<MemberLabels, Gauge>, "read_lease_lag_entries";
        /// Fully consistent reads, by whether the node used its read lease or asked the leader.
        reads: Family<ReadPathLabels, Counter>, "linearizable_reads";
    }
    // A clone counts for its original, so no read takes the lock of the family.
    state {
        pub by_lease: Counter = reads.get_or_create_owned(&ReadPathLabels { by: "lease" });
        pub by_read_index: Counter = reads.get_or_create_owned(&ReadPathLabels { by: "read_index" });
    }
}

metrics! {
    /// The rows that connectors sent to this node.
    pub struct SourceMetrics {
        /// Calls of connectors with rows of their sources, by outcome.
        pub ingests: Family<IngestLabels, Counter>, "ingests";
        /// Changes of rows of sources that were stored.
        pub rows: Counter, "ingested_rows";
        /// Changes of rows of sources that were older than what was stored already.
        pub outdated: Counter, "outdated_rows";
        /// Sources of relationships, by whether a connector follows them.
        pub states: Family<SourceStateLabels, Gauge>, "sources";
        /// Sources that have exceeded their maximum silence, so that queries fail.
        pub unavailable: Gauge, "sources_unavailable";
        /// Sources that have not been current for over a third of their maximum silence.
        pub overdue: Gauge, "sources_overdue";
        /// Rows that their source has no longer, and whose removal waits for a confirmation.
        pub unconfirmed: Gauge, "source_unconfirmed_rows";
        /// Rows that the last comparison of each source found different, and repaired.
        pub differences: Gauge, "source_differences";
        /// Time since the last comparison of all rows ended, of the source where it is longest; NaN if there was none.
        pub comparison_age: SecondsGauge, "source_comparison_age" in Seconds;
    }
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
}

metrics! {
    /// The sizes of the stores and the continuous backups: current values, which are replaced at each scrape.
    pub struct DataMetrics {
        /// The relationships of a store.
        relationships: Family<StoreLabels, Gauge>, "store_relationships";
        /// The limit of a store, if it has one.
        limits: Family<StoreLabels, Gauge>, "store_relationship_limit";
        /// The time for which a continuous backup may lack writes.
        backup_lag: Family<BackupLabels, Gauge>, "backup_lag" in Seconds;
        /// The age of the last full backup.
        full_backup_age: Family<BackupLabels, Gauge>, "backup_full_age" in Seconds;
        /// The time between two full backups, by the schedule.
        full_backup_interval: Family<BackupLabels, Gauge>, "backup_full_interval" in Seconds;
    }
}

impl DataMetrics {
    /// Shows these stores, each with its relationships and its limit.
    pub fn set_stores(&self, mut stores: Vec<(StoreUlid, u64, Option<u64>)>) {
        self.relationships.clear();
        self.limits.clear();
        stores.sort_by_key(|(_, relationships, _)| std::cmp::Reverse(*relationships));
        for (rank, (ulid, relationships, limit)) in stores.into_iter().enumerate() {
            let has_label = rank < MAX_STORE_LABELS;
            let labels = StoreLabels { store: if has_label { ulid.to_string() } else { "other".to_owned() } };
            self.relationships.get_or_create(&labels).inc_by(gauge_value(relationships));
            if let Some(limit) = limit.filter(|_| has_label) {
                self.limits.get_or_create(&labels).set(gauge_value(limit));
            }
        }
    }

    /// Shows these backup locations, each with its lag, and with the age and the interval of its full backups.
    pub fn set_backups<'a>(&self, places: impl Iterator<Item = (&'a str, Duration, Option<(Duration, Duration)>)>) {
        [&self.backup_lag, &self.full_backup_age, &self.full_backup_interval].into_iter().for_each(Family::clear);
        for (place, lag, full) in places {
            // The library does not escape the values of labels.
            let place = place.replace(|c: char| c.is_control() || c == '"' || c == '\\', "_");
            let labels = BackupLabels { place };
            self.backup_lag.get_or_create(&labels).set(gauge_value(lag.as_secs()));
            if let Some((age, interval)) = full {
                self.full_backup_age.get_or_create(&labels).set(gauge_value(age.as_secs()));
                self.full_backup_interval.get_or_create(&labels).set(gauge_value(interval.as_secs()));
            }
        }
    }
}

metrics! {
    /// Stalls of the disk and of the databases.
    pub struct StallMetrics {
        /// Time for which the disk has left a write or an fsync unfinished.
        pub disk_wait: SecondsGauge, "disk_wait" in Seconds;
        /// Time in which RocksDB stopped or delayed writes, by samples.
        write_stall: Family<StallLabels, Counter<f64, AtomicU64>> = zeroed_family(stall_labels()),
            "write_stall" in Seconds;
        /// Flushes and compactions of RocksDB that failed since the database was opened.
        background_errors: Family<DatabaseLabels, Gauge> =
            zeroed_family(DATABASES.map(|database| DatabaseLabels { database })), "background_errors";
    }
}

fn stall_labels() -> impl Iterator<Item = StallLabels> {
    DATABASES.into_iter().flat_map(|database| ["stopped", "delayed"].map(|writes| StallLabels { database, writes }))
}

impl StallMetrics {
    /// Counts a time in which the `writes` of a database were `stopped` or `delayed`.
    pub fn count_stall(&self, database: &'static str, writes: &'static str, time: Duration) {
        self.write_stall.get_or_create(&StallLabels { database, writes }).inc_by(time.as_secs_f64());
    }

    /// Sets the number of failed flushes and compactions of a database.
    pub fn set_background_errors(&self, database: &'static str, count: u64) {
        self.background_errors.get_or_create(&DatabaseLabels { database }).set(gauge_value(count));
    }
}

metrics! {
    pub struct StoreCalls {
        /// Calls that named a store, or whose key is bound to one, by its id.
        calls: Family<StoreLabels, Counter>, "store_calls";
    }
    state { labelled: AtomicUsize = AtomicUsize::new(0); }
}

impl StoreCalls {
    pub fn count(&self, store: StoreUlid) {
        let other = || StoreLabels { store: "other".to_owned() };
        count_bounded(&self.calls, &self.labelled, MAX_STORE_LABELS, StoreLabels { store: store.to_string() }, other);
    }
}

metrics! {
    pub struct ShadowDifferences {
        /// Checks that a schema shadow would answer differently, by the id of the store and what it would do.
        checks: Family<DifferenceLabels, Counter>, "shadow_differences";
    }
    state { labelled: AtomicUsize = AtomicUsize::new(0); }
}

impl ShadowDifferences {
    /// Counts one more difference for a store, a type and a permission.
    pub fn count(&self, names: [&str; 3], would: &'static str) {
        let labels = |names: [&str; 3]| {
            let [store, r#type, permission] = names.map(str::to_owned);
            DifferenceLabels { store, r#type, permission, would }
        };
        count_bounded(&self.checks, &self.labelled, MAX_DIFFERENCE_LABELS, labels(names), || labels(["other"; 3]));
    }
}

/// Counts one event. Every label set is kept as long as the process runs, so only the first `max` sets get a counter of
/// their own, and all later ones share that of `other`.
fn count_bounded<L: Clone + Hash + Eq>(
    family: &Family<L, Counter>,
    labelled: &AtomicUsize,
    max: usize,
    own: L,
    other: impl FnOnce() -> L,
) {
    if let Some(known) = family.get(&own) {
        known.inc();
        return;
    }
    // Two concurrent first events may count their label set twice, which does no harm.
    let one_more = |count| (count < max).then_some(count + 1);
    let has_room = labelled.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok();
    family.get_or_create(&if has_room { own } else { other() }).inc();
}

#[cfg(test)]
mod tests {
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
        METRICS.points.set_slots([(None, 0, 1)].into_iter());
        METRICS.sources.count("stored");
        METRICS.sources.set("held", 0);
        drop(METRICS.leader_handovers.get_or_create(&HandoverLabels { reason: "slow_leader" }));
        drop(METRICS.role.get_or_create(&RoleLabels { role: "leader" }));
        let problem = ProblemLabels { code: "NO_LEADER".to_owned(), warning: String::new(), runbook: String::new() };
        drop(METRICS.problems.get_or_create(&problem));
        drop(METRICS.copy_position.get_or_create(&CopyLabels { store: String::new() }));
        drop(METRICS.copy_age.get_or_create(&CopyLabels { store: String::new() }));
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
        drop(METRICS.certificate_not_before.get_or_create(&CertificateLabels { listener: "peer", kind: "own" }));
        drop(METRICS.key_expiry.get_or_create(&KeyKindLabels { kind: "file" }));
        drop(METRICS.issuer_contact.get_or_create(&IssuerLabels { issuer: "idp".to_owned() }));
        drop(METRICS.store_bytes.get_or_create(&PartLabels { part: "files" }));
        drop(METRICS.disk_bytes.get_or_create(&PartLabels { part: "free" }));
        drop(METRICS.disk_inodes.get_or_create(&PartLabels { part: "free" }));
        drop(METRICS.connections.get_or_create(&ConnectionLabels { listener: "client" }));
        drop(METRICS.connections_ended.get_or_create(&ConnectionEndLabels { listener: "client", reason: "full" }));
        drop(METRICS.requests_refused.get_or_create(&RefusalLabels { limit: "watches" }));
        drop(METRICS.memory_held.get_or_create(&BudgetLabels { budget: "lookups" }));
        drop(METRICS.memory_waiters.get_or_create(&BudgetLabels { budget: "lookups" }));
        METRICS.set_clients(vec![("other".to_owned(), "app".to_owned(), ClientUse::default())]);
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
    fn recorded_metrics_are_exported() {
        METRICS.calls.get_or_create(&CallLabels { method: "CheckPermission", code: "OK" }).inc();
        let text = METRICS.render();
        assert!(text.contains("quorate_calls_total{method=\"CheckPermission\",code=\"OK\"} "), "{text}");
        assert!(text.contains("quorate_process_resident_memory_bytes ") && text.ends_with("# EOF\n"), "{text}");
    }

    #[test]
    fn labels_beyond_the_limit_share_one_series() {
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
    fn stores_beyond_the_label_limit_share_one_label() {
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

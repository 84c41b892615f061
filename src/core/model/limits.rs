//! The size, count and time limits of requests and of stored data. The values are SpiceDB's defaults where it has one. The budgets
//! of evaluations and the bounds of queues stand beside their code.
//!
//! A *floor* is the minimum consistency level of an object type; a *source* is a database or topic that a connector
//! reads; a *point* is an enforcement point, such as an edge.

use std::time::Duration;

/// Longest object type, prefixes included, in bytes.
pub const TYPE_NAME_BYTES: usize = 128;
/// Longest relation or permission name, in bytes.
pub const RELATION_NAME_BYTES: usize = 64;
/// Longest name of a relationship counter, in bytes.
pub const COUNTER_NAME_BYTES: usize = 64;
/// Relationship counters of one store. They are kept as one record, which each registration writes anew.
pub const COUNTERS_PER_STORE: usize = 1000;
/// Object types of one store that have a floor. They are kept as one record, which each change writes anew.
pub const FLOORS_PER_STORE: usize = 1000;
/// Longest time that a floor may allow, in milliseconds: a day.
pub const FLOOR_STALENESS_MS: u64 = 86_400_000;
/// Longest name of a caveat, in bytes.
pub const CAVEAT_NAME_BYTES: usize = 128;
/// Longest object id, in bytes.
pub const OBJECT_ID_BYTES: usize = 1024;
/// Values that one object has in an attribute that is a set.
pub const VALUES_PER_SET: usize = 100;
pub const UPDATES_PER_WRITE: usize = 1000;
/// Contextual relationships in the metadata of one query.
pub const CONTEXTUAL_RELATIONSHIPS: usize = 200;
/// All headers of one request to a node. Far more than [`CONTEXTUAL_RELATIONSHIPS`] need, because the HTTP libraries refuse
/// larger requests with a bare 431.
pub const REQUEST_HEADER_BYTES: usize = 128 << 10;
/// Preconditions in one write or delete.
pub const PRECONDITIONS_PER_WRITE: usize = 1000;
pub const CHECKS_PER_BULK: usize = 10_000;
/// Largest context that a check may bring for its caveats, in bytes of its message. AuthZEN gives a value two names, so this
/// is more than twice the size of a whole request to OpenFGA.
pub const REQUEST_CONTEXT_BYTES: usize = 2 << 20;
/// The contexts of all checks that one AuthZEN request stands for. A shared context is in memory once, but counts for each check,
/// since each may read all of it.
pub const AUTHZEN_CONTEXTS_BYTES: usize = 128 << 20;
/// Largest `optional_limit` of a read or delete.
pub const READ_LIMIT: usize = 1000;
/// Most tuples in one log entry of an import. [`IMPORT_ENTRY_BYTES`] is about the most bytes. An import up to this size
/// is all or nothing. A watch sends an entry in one message, and clients accept 4 MiB by default.
pub const IMPORT_ENTRY_TUPLES: usize = 20_000;
/// See [`IMPORT_ENTRY_TUPLES`].
pub const IMPORT_ENTRY_BYTES: usize = 3 << 20;
/// Unfinished jobs of one store, beside those of its sources.
pub const JOBS_PER_STORE: usize = 128;
/// A job that no source owns is discarded after this long without a call.
pub const JOB_IDLE_MS: u64 = 5 * 60_000;
/// How long the outcome of such a job is known.
pub const JOB_OUTCOME_MS: u64 = 10 * 60_000;

/// Most changes in one log entry of a job: [`IMPORT_ENTRY_TUPLES`]. Builds with debug assertions take a lower number from
/// `QUORATE_JOB_ENTRY_CHANGES`, so that a test's small jobs take many entries; release builds ignore the variable.
pub fn job_entry_changes() -> usize {
    static OF_TEST: std::sync::LazyLock<Option<usize>> =
        std::sync::LazyLock::new(|| std::env::var("QUORATE_JOB_ENTRY_CHANGES").ok()?.parse().ok());
    let lower = if cfg!(debug_assertions) { *OF_TEST } else { None };
    lower.map_or(IMPORT_ENTRY_TUPLES, |changes| changes.clamp(1, IMPORT_ENTRY_TUPLES))
}

/// Imports that one node works on at the same time; each holds one entry in memory.
pub const CONCURRENT_IMPORTS: usize = 16;
/// Largest `optional_limit` of an export, and tuples in one of its pages where it gives none.
pub const EXPORT_PAGE: usize = 10_000;
/// Largest `optional_limit` of a lookup of resources.
pub const LOOKUP_LIMIT: usize = 1000;
/// Ids and other values in one filter for the application's database.
pub const FILTER_VALUES: usize = 50_000;
/// Tuples that one delete without a limit may remove; more need a limit and several requests, so that one log entry
/// never holds up the others for long.
pub const DELETES_PER_ENTRY: usize = 100_000;
/// Possible targets of the arrows of one schema, summed over its arrows: the kinds of subject on the left side of each.
/// Bounds what a small text can make the evaluator prepare.
pub const ARROW_TARGETS: usize = 100_000;
/// Members, allowed subjects and operands that the partials of one schema may add to its definitions, counted each time
/// they are added.
pub const SPLICED_PARTS: usize = 1_000_000;
/// Relations and permissions that may be visited to find the types that the annotations of one schema omit.
pub const TYPE_CHECK_STEPS: usize = 5_000_000;
/// Members, subject types and parameters that the answer to a comparison of schemas may show, counted each time they
/// are shown.
pub const DIFF_PARTS: usize = 200_000;
/// Tuples that are read to find in advance what prevents a schema change.
pub const PLAN_ROWS: usize = 1_000_000;
/// Bytes of all files in one request to validate them, names included.
pub const VALIDATION_BYTES: usize = 1 << 20;
pub const VALIDATION_FILES: usize = 100;
/// Longest name of one of them, in bytes.
pub const VALIDATION_NAME_BYTES: usize = 255;
/// Time that one such request may take, in milliseconds.
pub const VALIDATION_MS: u64 = 1_000;
pub const VALIDATION_PROBLEMS: usize = 100;
/// Versions of the schema in one list.
pub const SCHEMA_VERSIONS: usize = 100;
/// Versions that one store keeps beside its active schema.
pub const KEPT_SCHEMAS: usize = 50;
/// Retired versions that are still known by name.
pub const RETIRED_SCHEMAS: usize = 50;
/// Files that one schema may be imported from.
pub const IMPORTED_FILES: usize = 1_000;
/// Largest schema text, in bytes.
pub const SCHEMA_BYTES: usize = 4 << 20;
/// Deepest nesting of operators or parentheses in a permission. Code that walks a rewrite by recursion relies on it.
pub const REWRITE_DEPTH: usize = 128;
/// Object types, or filters, in one watch.
pub const WATCH_FILTERS: usize = 1000;
/// Largest caveat of a relationship, its context included, in bytes on the wire.
pub const RELATIONSHIP_CONTEXT_BYTES: usize = 25_000;
/// Longest cursor that a client may send, in bytes.
pub const CURSOR_BYTES: usize = 102_400;
/// Longest zookie that a client may send, in bytes. The ones made here are far shorter.
pub const ZOOKIE_BYTES: usize = 1024;
/// The most zookies in one value with commas.
pub const ZOOKIES_PER_REQUEST: usize = 1000;
/// The places that a cluster is continuously backed up to.
pub const BACKUP_LOCATIONS: usize = 8;
/// The address of such a place, in bytes.
pub const BACKUP_LOCATION_BYTES: usize = 1_024;
/// Largest message of the public API, in bytes.
pub const MESSAGE_BYTES: usize = 16 << 20;
/// The memory that one request may take when it is decoded, by the count of its elements.
pub const REQUEST_MEMORY_BYTES: usize = 256 << 20;
/// How long a request may wait for that memory.
pub const REQUEST_MEMORY_WAIT: Duration = Duration::from_secs(60);
/// Largest file of settings: a configuration, keys, rules or certificates.
pub const SETTINGS_FILE_BYTES: usize = 8 << 20;
/// Time limit for one message of a request, from its first byte to its last.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// A list or another stream of answers ends if its client reads nothing for this long.
pub const READER_TIMEOUT: Duration = Duration::from_secs(60);
/// All assertions of one model of OpenFGA together, in bytes.
pub const ASSERTIONS_BYTES: usize = 64_000;
/// Longest name of a region or of a zone, in bytes.
pub const LOCALITY_NAME_BYTES: usize = 63;
/// Longest name of a store, in bytes.
pub const STORE_NAME_BYTES: usize = 63;
/// Stores that there may be at the same time, beside the default one.
pub const STORES: u64 = 100_000;
pub const STORES_PER_LIST: usize = 1000;
/// Types with a floor in all stores together, beside the default one: one record has them all.
pub const FLOORS_OF_OTHER_STORES: usize = 50_000;
/// Longest idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES: usize = 128;
/// Shortest time for which the key of a write is remembered, by the cluster's time.
pub const IDEMPOTENCY_WINDOW_MS: u64 = 60 * 60 * 1000;
/// Fewest log entries for which the key of a write is remembered, so that a clock that jumps ahead does not remove
/// recent keys.
pub const IDEMPOTENCY_WINDOW_ENTRIES: u64 = 100_000;
/// Expired keys that one log entry may remove. More than the one key that an entry may add, so that they do not pile
/// up.
pub const IDEMPOTENCY_KEYS_FORGOTTEN_PER_ENTRY: usize = 4;
/// Levels of nodes in an expanded tree. Each level is two nested messages, and clients decode a hundred.
pub const EXPAND_LEVELS: usize = 44;
/// Levels of relations and permissions in an explanation, limited for the same reason.
pub const EXPLAIN_LEVELS: usize = 40;
/// Bytes of relationships in the explanation of one check, and of all checks of a bulk check together.
pub const EXPLAIN_BYTES: usize = 256 << 10;
/// See [`EXPLAIN_BYTES`].
pub const EXPLAIN_BULK_BYTES: usize = 4 << 20;
/// Bytes of schema text in the answer to one bulk check, which repeats the schema for each check that it explains.
pub const EXPLAIN_SCHEMA_BYTES: usize = 8 << 20;
/// Memory for the messages of all gRPC requests that are open at the same time, beyond the first [`GRPC_FREE_BYTES`] of
/// each.
pub const GRPC_BODIES_BYTES: usize = 256 << 20;
/// See [`GRPC_BODIES_BYTES`].
pub const GRPC_FREE_BYTES: usize = 16 << 10;
/// Largest transaction metadata, in bytes of JSON.
pub const TRANSACTION_METADATA_BYTES: usize = 65_000;
/// Longest reason of a write, in bytes.
pub const WRITE_REASON_BYTES: usize = 500;
/// Shadow schemas, with which checks are also tried, in all stores together. All are held in memory, and written as a
/// whole when one of them changes.
pub const SHADOWS: usize = 10;
/// Suspensions in force, in all stores together. Nodes hold all of them in memory.
pub const SUSPENSIONS: usize = 100_000;
/// Suspensions that have ended, and are still known for queries about earlier states.
pub const ENDED_SUSPENSIONS: usize = 100_000;
/// Subjects that one call suspends or resumes, and subjects in one page of the list.
pub const SUSPENDED_PER_CALL: usize = 1000;
/// Longest reason of a suspension, in bytes.
pub const SUSPENSION_REASON_BYTES: usize = 500;
/// Longest name of a source of relationships, in bytes.
pub const SOURCE_NAME_BYTES: usize = 63;
/// Sources in all stores together. One record lists what all of them own.
pub const SOURCES: usize = 1000;
pub const RELATIONS_PER_SOURCE: usize = 100;
/// The maximum silence of a source, in milliseconds. A connector learns of a new limit with a heartbeat, within three seconds.
pub const MAX_SILENCE_MS: std::ops::RangeInclusive<u64> = 5_000..=86_400_000;
/// Rows of a source in one call, which is one log entry. With them come at most [`IMPORT_ENTRY_BYTES`] of
/// relationships.
pub const ROWS_PER_INGEST: usize = 20_000;
/// Relationships that one row of a source gives.
pub const RELATIONSHIPS_PER_ROW: usize = 1000;
/// Longest name of a source's table, in bytes.
pub const ROW_TABLE_BYTES: usize = 200;
/// Longest key of a source's row, in bytes.
pub const ROW_KEY_BYTES: usize = 1000;
/// Largest content that a connector may keep with a row, in bytes.
pub const ROW_CONTENT_BYTES: usize = 16 << 10;
/// Longest position of a source, in bytes.
pub const SOURCE_POSITION_BYTES: usize = 16 << 10;
/// Longest name of a connector, and longest position as readable text, in bytes.
pub const SOURCE_HOLDER_BYTES: usize = 200;
/// Longest lineage of a source, in bytes.
pub const SOURCE_LINEAGE_BYTES: usize = 1000;
/// Longest digest of a mapping, in bytes.
pub const SOURCE_MAPPING_BYTES: usize = 64;
/// Longest reason that is kept with a row, in bytes.
pub const SOURCE_REASON_BYTES: usize = 500;
/// Rows of one source that wait for a schema, or for another row.
pub const PARKED_ROWS: u64 = 10_000;
/// Rows of one source that could not be applied.
pub const DEAD_ROWS: u64 = 10_000;
/// Deleted rows of one source whose versions are known.
pub const DELETED_ROWS: u64 = 10_000_000;
/// Below feature level 7, the shortest time for which the version of a deleted row is known: 7 days.
pub const DELETED_ROW_MS: u64 = 7 * 24 * 60 * 60 * 1000;

const _: () = assert!(SCHEMA_BYTES < MESSAGE_BYTES);
const _: () = assert!(MESSAGE_BYTES < REQUEST_MEMORY_BYTES);
const _: () = assert!(READ_LIMIT <= DELETES_PER_ENTRY);
const _: () = assert!(IDEMPOTENCY_KEYS_FORGOTTEN_PER_ENTRY > 1);
/// Longest name of an enforcement point, in bytes.
pub const POINT_NAME_BYTES: usize = 63;
/// Enforcement points of all stores together. Writes may have to wait for each.
pub const POINTS: usize = 2_000;
/// Largest size of all texts together that an enforcement point is registered with, in bytes.
pub const POINT_BYTES: usize = 16 << 10;
/// Longest version of an enforcement point's binary, in bytes.
pub const POINT_VERSION_BYTES: usize = 64;
/// Types with a mode of their own, in all stores together.
pub const POINT_MODES: usize = 10_000;
/// Questions that an enforcement point answers.
pub const POINT_QUESTIONS: usize = 100;
pub const LOCAL_READ_REGIONS: usize = 32;
/// Holders of read leases. Every write waits for each; further nodes read by read index.
pub const READ_LEASE_HOLDERS: usize = 64;

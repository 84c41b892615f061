//! The names of Quorate's own gRPC metadata, which are also its HTTP headers. `docs/reference/metadata.md` describes them for users.
//!
//! Nodes and edges refuse an unknown name that begins with [`PREFIX`], and ignore one that begins with `x-`. So a name that earlier
//! versions must ignore begins with `x-quorate-`. Tests spell the names out, so that a changed name fails.

/// The prefix of the names that change the meaning of a call.
pub const PREFIX: &str = "quorate-";

// Who calls, and about which store.

/// The id or the name of the store that a call is about.
pub const STORE: &str = "quorate-store";
/// The person or program on whose behalf the caller calls. Nobody verifies the value.
pub const ACTOR: &str = "quorate-actor";
/// The key for an edge. Gateways need it, since their requests contain the credentials of somebody else.
pub const KEY: &str = "quorate-key";

// The state that a read uses.

/// `full`, or `fast`, which is the default.
pub const CONSISTENCY: &str = "quorate-consistency";
/// In a request: the earliest state for the answer. In a response: the state that answered, or the first state with the change.
pub const ZOOKIE: &str = "quorate-zookie";
/// The maximum age of the state, such as `250ms` or `5s`.
pub const MAX_STALENESS: &str = "quorate-max-staleness";
/// The maximum lag of the state, as a number of log entries.
pub const MAX_LAG: &str = "quorate-max-lag";
/// If `true`, a request that would need the leader fails instead.
pub const LOCAL_ONLY: &str = "quorate-local-only";
/// A time in the format of RFC 3339, which stands for an exact zookie.
pub const AT: &str = "quorate-at";
/// `true` if the call is about the past. The call then needs the scope `audit` instead of `read`.
pub const PAST: &str = "quorate-past";

// Queries.

/// A version of the schema, as `quorate schema versions` lists it.
pub const SCHEMA_VERSION: &str = "quorate-schema-version";
/// One contextual relationship, as a message of `authzed.api.v1`; repeated for each relationship.
pub const RELATIONSHIP: &str = "quorate-relationship-bin";
/// The number of contextual relationships that the client has sent, so that the loss of one is noticed.
pub const RELATIONSHIP_COUNT: &str = "x-quorate-relationship-count";
/// The form of an explanation.
pub const PROOF: &str = "x-quorate-proof";
/// `true` if a person has typed the query. A closed cluster answers such a query, if its key has the scope `admin`.
pub const INTERACTIVE: &str = "x-quorate-interactive";
/// In a lookup without a limit: the size of the AuthZEN page that it is for. In the response to a lookup of subjects: all nodes can
/// continue that search at a cursor.
pub const SEARCH_PAGE: &str = "x-quorate-search-page";

// Writes.

/// Asks that a write waits for the enforcement points.
pub const AWAIT: &str = "quorate-await";
/// With the value [`REVOKING`], a write that only grants does not wait in spite of [`AWAIT`].
pub const AWAIT_IF: &str = "x-quorate-await-if";
/// The value of [`AWAIT_IF`].
pub const REVOKING: &str = "revoking";
/// The client's name for its write.
pub const IDEMPOTENCY_KEY: &str = "quorate-idempotency-key";
/// `true` lets a `Suspend` with an idempotency key shorten suspensions.
pub const MAY_SHORTEN: &str = "quorate-may-shorten";
/// The reason of a write, in UTF-8, which may be percent-encoded.
pub const REASON: &str = "quorate-reason";
/// Up to 16 hexadecimal digits that all writes of one import or deletion share.
pub const OPERATION: &str = "quorate-operation";
/// The id of the store or model to be created, so that a copy keeps the id that clients know.
pub const NEW_ID: &str = "quorate-new-id";
/// For tuples that come from another system: when each tuple in `writes` was written there, in milliseconds since 1970,
/// separated by commas; empty where that time is unknown.
pub const WRITE_TIMES: &str = "quorate-write-times";

// Watches, and the feed of an edge.

/// Asks for all current relationships first.
pub const WATCH_SNAPSHOT: &str = "quorate-watch-snapshot";
/// Asks for the time, the key and the reason of each write.
pub const WATCH_RECORDS: &str = "x-quorate-watch-records";
/// Asks for the hash of the history with each token. The value is the hash that came with the start token, or empty. With a hash,
/// a node refuses to resume if the cluster was rolled back meanwhile.
pub const WATCH_HISTORY_HASH: &str = "x-quorate-watch-history-hash";
/// The edge promises to answer only from the relationships that it receives, and to send other queries to a node that answers from
/// the latest state. Then writes that do not change these relationships need not wait for the edge.
pub const KEEPS_TO_SCOPE: &str = "quorate-keeps-to-scope";

// Responses.

/// The id of the node that answers.
pub const NODE: &str = "quorate-node";
/// The last index that the node had applied when the request arrived.
pub const APPLIED: &str = "quorate-applied";
/// The floor that made a read stricter: `fully_consistent (payment)`, `max_staleness=5s (catalog)`.
pub const CONSISTENCY_RAISED: &str = "quorate-consistency-raised";
/// A lookup went through the objects that are the resource of a relationship, and others may have the permission too.
pub const KNOWN_OBJECTS: &str = "quorate-known-objects";
/// The zookie of the exported state.
pub const EXPORTED_AT: &str = "quorate-exported-at";
/// `true` if the write repeats an earlier one with the same idempotency key.
pub const REPLAYED: &str = "quorate-replayed";
/// After an awaited write: `true`, or `false` if the deadline passed first.
pub const ENFORCED: &str = "quorate-enforced";
/// The number of missing enforcement points, and the names of some, separated by commas.
pub const MISSING_POINTS: &str = "quorate-missing-points";
/// The same for points that no write waits for, because they continue without the cluster.
pub const UNAWAITED_POINTS: &str = "quorate-unawaited-points";
/// The ids of the missing nodes, separated by commas.
pub const MISSING_NODES: &str = "quorate-missing-nodes";

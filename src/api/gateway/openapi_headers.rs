//! Describes Quorate's gRPC metadata as request and response headers in the OpenAPI document of the HTTP API.
//!
//! Which call takes which name follows from `headers/names.rs`, so a generated client offers only what a call obeys.

use quorate_wire::metadata;
use serde_json::{Map, Value, json};

use crate::headers::{NAMES, Treatment};
use crate::methods::{Method, Property};

/// A header, the values that it can have (any text if there are none), and its meaning.
type Header = (&'static str, &'static [&'static str], &'static str);

const TRUTH: &[&str] = &["true", "false"];

/// Those of [`NAMES`] that some call of the JSON gateway obeys.
const OWN: [Header; 18] = [
    (metadata::STORE, &[], "The name or the id of the store. Without it: the store of the key, or else `default`."),
    (metadata::CONSISTENCY, &["full", "fast"], "`full` includes every write that was acknowledged before the request."),
    (metadata::ZOOKIE, &[], "A zookie, or several with commas: the answer is at least as fresh as each."),
    (metadata::MAX_STALENESS, &[], "The greatest age of the state that answers, such as `250ms`."),
    (metadata::MAX_LAG, &[], "The number of log entries that the state may be behind."),
    (metadata::LOCAL_ONLY, TRUTH, "With `quorate-max-staleness`: fail instead of asking the leader."),
    (metadata::AT, &[], "A time in RFC 3339: answer from the state at that time."),
    (metadata::PAST, TRUTH, "The call is an audit of an exact state, so floors do not apply."),
    (metadata::SCHEMA_VERSION, &[], "The released version of the schema to use, such as `41-9f2c0a1b`."),
    (
        metadata::RELATIONSHIP,
        &[],
        "Contextual relationships, with commas: each an `authzed.api.v1.Relationship` as protobuf, in Base64.",
    ),
    (
        metadata::AWAIT,
        &["required", "enforced"],
        "Wait until all nodes and edges enforce the change. At the deadline, the call fails, though the write is stored.",
    ),
    (metadata::IDEMPOTENCY_KEY, &[], "A new value for each write, and the same for its retries, which it makes safe."),
    (metadata::MAY_SHORTEN, &["true"], "With an idempotency key: also replace a suspension that lasts longer."),
    (metadata::REASON, &[], "Why you write, for the history."),
    (metadata::OPERATION, &[], "Up to 16 hexadecimal digits, which group writes for one undo."),
    (metadata::NEW_ID, &[], "The id that the new store has in another cluster."),
    (metadata::WATCH_SNAPSHOT, TRUTH, "Begin with all relationships."),
    (metadata::ACTOR, &[], "On whose behalf you call, for the audit log and the history."),
];

type Applies = fn(&Method) -> bool;

const OTHERS: [(Header, Applies); 7] = [
    (("grpc-timeout", &[], "The deadline of the call, such as `500m` for milliseconds or `5S` for seconds."), |_| true),
    (("x-request-id", &[], "An id for the logs. The answer repeats it."), |_| true),
    (
        (
            "grpc-metadata-x-quorate-proof",
            &["typed", "json"],
            "With `withTracing`: the reasons as a `quorate.v1.Explanation`.",
        ),
        |call| call.checks.is_some() && call.has(Property::Contextual),
    ),
    (
        (metadata::RELATIONSHIP_COUNT, &[], "The number of contextual relationships. If fewer arrive, the call fails."),
        |call| call.has(Property::Contextual),
    ),
    (
        (metadata::AWAIT_IF, &[metadata::REVOKING], "With `quorate-await`: do not wait if the write only grants."),
        |call| call.has(Property::Await),
    ),
    (("grpc-metadata-x-quorate-watch-records", TRUTH, "Say who made each write, when and why."), is_watch),
    (
        ("grpc-metadata-x-quorate-watch-history-hash", &[], "Empty, or the hash that came with the start token."),
        is_watch,
    ),
];

const ANSWERS: [(Header, Applies); 12] = [
    (("x-request-id", &[], "The id of the request in the logs."), |_| true),
    ((metadata::AT, &[], "Confirms that the answer is about that time."), Method::takes_past),
    ((metadata::PAST, &[], "Confirms that the answer is an audit."), Method::takes_past),
    ((metadata::CONSISTENCY_RAISED, &[], "The floor that made the answer stricter than requested."), |call| {
        call.takes_past() && !call.name.contains("Schema")
    }),
    ((metadata::REPLAYED, &[], "`true` if an earlier request with this idempotency key made the write."), |call| {
        call.has(Property::Idempotency)
    }),
    ((metadata::ENFORCED, TRUTH, "With `quorate-await`: whether the change has arrived."), |call| obeys(call, "await")),
    ((metadata::MISSING_NODES, &[], "The nodes that may lack the awaited change."), is_awaited),
    ((metadata::MISSING_POINTS, &[], "The enforcement points that may lack the awaited change."), is_awaited),
    ((metadata::UNAWAITED_POINTS, &[], "The enforcement points for which writes do not wait."), is_awaited),
    ((metadata::KNOWN_OBJECTS, &[], "Objects without any relationship may have the permission too."), |call| {
        call.name.ends_with("LookupResources")
    }),
    ((metadata::ZOOKIE, &[], "The zookie of the state that has the import."), |call| call.name.contains("Import")),
    ((metadata::EXPORTED_AT, &[], "The zookie of the exported state."), |call| call.name.contains("Export")),
];

fn is_watch(call: &Method) -> bool {
    obeys(call, "watch-snapshot")
}

fn is_awaited(call: &Method) -> bool {
    call.has(Property::Await)
}

/// Whether `call` obeys the name, which is given without its prefix.
fn obeys(call: &Method, short: &str) -> bool {
    NAMES.iter().any(|(name, treatment)| *name == short && treatment(call) == Treatment::Obeyed)
}

fn describe((_, values, meaning): Header) -> Value {
    let schema =
        if values.is_empty() { json!({ "type": "string" }) } else { json!({ "type": "string", "enum": values }) };
    json!({ "description": meaning, "schema": schema })
}

/// All headers of requests, for `components.parameters`.
pub(super) fn parameters() -> Map<String, Value> {
    let parameter = |header: Header| {
        let mut parameter = describe(header);
        parameter["name"] = header.0.into();
        parameter["in"] = "header".into();
        (header.0.to_owned(), parameter)
    };
    OWN.into_iter().chain(OTHERS.map(|(header, _)| header)).map(parameter).collect()
}

/// References to those that `call` obeys.
pub(super) fn of_request(call: &Method) -> Vec<Value> {
    let own = OWN
        .into_iter()
        .filter(|(name, ..)| name.strip_prefix(metadata::PREFIX).is_some_and(|short| obeys(call, short)));
    let others = OTHERS.into_iter().filter(|(_, applies)| applies(call)).map(|(header, _)| header);
    own.chain(others).map(|(name, ..)| json!({ "$ref": format!("#/components/parameters/{name}") })).collect()
}

/// The headers that an answer of `call` can have.
pub(super) fn of_answer(call: &Method) -> Map<String, Value> {
    let headers = ANSWERS.into_iter().filter(|(_, applies)| applies(call));
    headers.map(|(header, _)| (header.0.to_owned(), describe(header))).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::gateway::routes;

    #[test]
    fn the_names_that_calls_obey_are_those_that_are_described() {
        let calls: Vec<&Method> = routes::methods().into_iter().filter_map(|it| it.called).collect();
        let obeyed = NAMES.iter().filter(|(short, _)| calls.iter().any(|call| obeys(call, short)));
        let obeyed: BTreeSet<String> = obeyed.map(|(short, _)| format!("quorate-{short}")).collect();
        assert_eq!(obeyed, OWN.iter().map(|(name, ..)| (*name).to_owned()).collect());
    }
}

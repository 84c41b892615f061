//! The limit on the age of the state for an answer, from the metadata of a request. The protocol has no field for it.

use std::time::Duration;

use http::{HeaderMap, HeaderName};
use prost::Message as _;
use quorate_consistency::Zookie;
use quorate_convert::to_tuple;
use quorate_core::model::{Error, ErrorCode, IdempotencyKey, Language, PointName, Tuple};
use quorate_service::{Call, RaisedFloor, Services, StalenessBound};
use quorate_wire::authzed::v1::Relationship;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Response, Status};

use crate::methods::Method;
use crate::to_status;

/// The maximum age, such as `250ms` or `5s`.
const MAX_STALENESS: &str = "quorate-max-staleness";
/// The maximum lag, as a number of log entries.
const MAX_LAG: &str = "quorate-max-lag";
/// If `true`, a request that would need the leader fails instead.
const LOCAL_ONLY: &str = "quorate-local-only";

/// The names of all limits.
static STALENESS_HEADERS: [HeaderName; 3] =
    [HeaderName::from_static(MAX_STALENESS), HeaderName::from_static(MAX_LAG), HeaderName::from_static(LOCAL_ONLY)];

/// Reads the limits in `metadata`.
pub(crate) fn staleness(metadata: &MetadataMap) -> StalenessBound {
    // Most requests have none.
    let headers: &HeaderMap = metadata.as_ref();
    if !STALENESS_HEADERS.iter().any(|name| headers.contains_key(name)) {
        return StalenessBound::None;
    }
    let text = |name| {
        let mut values = metadata.get_all(name).iter().map(|value| value.to_str().unwrap_or("not text"));
        let first = values.next()?;
        Some(if values.next().is_some() { "given twice" } else { first })
    };
    let local_only = match text(LOCAL_ONLY) {
        None | Some("false") => Some(false),
        Some("true") => Some(true),
        Some(_) => None,
    };
    let bound = match (text(MAX_STALENESS), text(MAX_LAG), local_only) {
        (None, None, Some(false)) => Some(StalenessBound::None),
        (Some(age), None, Some(local_only)) => duration(age).map(|bound| StalenessBound::Within { bound, local_only }),
        (None, Some(entries), Some(false)) => entries.parse().ok().map(StalenessBound::Lag),
        (_, _, _) => None,
    };
    bound.unwrap_or(StalenessBound::Malformed)
}

fn duration(text: &str) -> Option<Duration> {
    let number = |digits: &str| digits.bytes().all(|b| b.is_ascii_digit()).then(|| digits.parse().ok()).flatten();
    match text.strip_suffix("ms") {
        Some(digits) => number(digits).map(Duration::from_millis),
        None => number(text.strip_suffix('s')?).map(Duration::from_secs),
    }
}

// Contextual relationships of a question, in metadata. `authzed.api.v1` has no field for them.

/// One relationship as a message of `authzed.api.v1`; repeated for each relationship.
const CONTEXTUAL_TUPLE: &str = "quorate-relationship-bin";
static CONTEXTUAL_TUPLE_HEADER: HeaderName = HeaderName::from_static(CONTEXTUAL_TUPLE);

/// The contextual relationships of a request, for a store of this language.
pub(crate) fn contextual_tuples(language: Language, metadata: &MetadataMap) -> Result<Vec<Tuple>, Error> {
    // Most requests have none.
    let headers: &HeaderMap = metadata.as_ref();
    if !headers.contains_key(&CONTEXTUAL_TUPLE_HEADER) {
        return Ok(Vec::new());
    }
    let invalid = |what: &str| Error::new(ErrorCode::InvalidArgument, format!("{CONTEXTUAL_TUPLE}: {what}"));
    let read = |value: &tonic::metadata::BinaryMetadataValue| {
        let bytes = value.to_bytes().map_err(|_| invalid("it is not base64"))?;
        let message = Relationship::decode(bytes).map_err(|_| invalid("it is not an authzed.api.v1.Relationship"))?;
        to_tuple(language, Some(message)).map_err(|error| invalid(&error.message))
    };
    metadata.get_all_bin(CONTEXTUAL_TUPLE).iter().map(read).collect()
}

/// Refuses contextual relationships in a call that is no question about permissions: they would have no effect.
pub(crate) fn refuse_contextual_tuples(metadata: &MetadataMap, method: &Method) -> Result<(), Error> {
    if method.takes_relationships() || metadata.get_bin(CONTEXTUAL_TUPLE).is_none() {
        return Ok(());
    }
    let message = format!("{CONTEXTUAL_TUPLE} is not supported by {}; omit it", method.name);
    Err(Error::new(ErrorCode::InvalidArgument, message))
}

// `quorate-await: enforced` on a write: the answer waits until every enforcement point enforces the write, and reports
// that. The protocol has no field for this.

/// The condition that an answer waits for. The only one is `enforced`.
const AWAIT: &str = "quorate-await";
const ENFORCED: &str = "enforced";
/// In the answer: `true`, or `false` if the deadline passed first.
const IS_ENFORCED: &str = "quorate-enforced";
/// In the answer: the number of missing points, and the names of some, separated by commas.
const MISSING: &str = "quorate-missing-points";
/// The same for points that no write waits for, because they continue without the cluster.
const UNAWAITED: &str = "quorate-unawaited-points";
/// For a change of suspensions: the ids of the missing nodes, separated by commas.
const MISSING_NODES: &str = "quorate-missing-nodes";
/// The maximum number of names in the answer.
const MAX_POINT_NAMES: usize = 100;

/// Whether an answer is to wait for the enforcement points.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AwaitEnforcement(bool);

/// Reads whether `metadata` asks to wait.
pub(crate) fn awaits(metadata: &MetadataMap) -> Result<AwaitEnforcement, Status> {
    match metadata.get(AWAIT) {
        None => Ok(AwaitEnforcement(false)),
        Some(value) if value.as_bytes() == ENFORCED.as_bytes() => Ok(AwaitEnforcement(true)),
        Some(_) => {
            const MESSAGE: &str = "quorate-await has one value: enforced";
            Err(to_status(Error::new(ErrorCode::InvalidArgument, MESSAGE)))
        }
    }
}

/// Refuses to wait for a call that may write several transactions, none of which the answer names.
pub(crate) fn refuse_await(metadata: &MetadataMap) -> Result<(), Status> {
    const MESSAGE: &str = "an import does not support quorate-await, because it can take several transactions: send \
                           it with a write after the import, which then also waits for the import";
    match metadata.get(AWAIT) {
        Some(_) => Err(to_status(Error::new(ErrorCode::InvalidArgument, MESSAGE))),
        None => Ok(()),
    }
}

impl AwaitEnforcement {
    /// Answers a write that took effect at `zookie`, once all points enforce it, or else with the points that do not.
    pub(crate) async fn answer<T>(
        self,
        services: &Services,
        call: Call,
        zookie: Zookie,
        mut response: Response<T>,
    ) -> Response<T> {
        if !self.0 {
            return response;
        }
        // Even if the wait fails, the write took effect.
        let enforcement = services.enforcement.enforced(call, zookie).await.unwrap_or_default();
        let metadata = response.metadata_mut();
        let word = if enforcement.enforced { "true" } else { "false" };
        metadata.insert(IS_ENFORCED, MetadataValue::from_static(word));
        for (name, points) in [(MISSING, &enforcement.missing), (UNAWAITED, &enforcement.unawaited)] {
            if let Some(named) = named(points) {
                metadata.insert(name, named);
            }
        }
        let nodes: Vec<String> = enforcement.missing_nodes.iter().map(u64::to_string).collect();
        if let Some(nodes) = nodes.join(",").parse().ok().filter(|_| !nodes.is_empty()) {
            metadata.insert(MISSING_NODES, nodes);
        }
        response
    }
}

/// The number of points, and the names of some; `None` if there are none.
fn named(points: &[PointName]) -> Option<MetadataValue<tonic::metadata::Ascii>> {
    if points.is_empty() {
        return None;
    }
    let names: Vec<&str> = points.iter().take(MAX_POINT_NAMES).map(|name| name.as_str()).collect();
    format!("{}: {}", points.len(), names.join(",")).parse().ok()
}

// Idempotency keys in the metadata of writes, and the mark of repetitions in the answer. The protocol has no field for
// either.

/// The client's name for its write.
const IDEMPOTENCY_KEY: &str = "quorate-idempotency-key";
/// `true` in the answer to a repetition.
const REPLAYED: &str = "quorate-replayed";

/// Whether a request names an idempotency key.
pub(crate) fn has_idempotency_key(headers: &HeaderMap) -> bool {
    headers.contains_key(IDEMPOTENCY_KEY)
}

/// The key in `metadata`. Calls that write nothing ignore it.
pub(crate) fn idempotency_key(metadata: &MetadataMap) -> Result<Option<IdempotencyKey>, Status> {
    const TWICE: &str = "quorate-idempotency-key is given twice; give one key";
    let invalid = |message: String| to_status(Error::new(ErrorCode::InvalidArgument, message));
    let mut values = metadata.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(invalid(TWICE.to_owned()));
    }
    let key = IdempotencyKey::new(&String::from_utf8_lossy(value.as_bytes()));
    key.map(Some).map_err(|error| invalid(format!("quorate-idempotency-key: {error}")))
}

/// Refuses a key for calls that cannot support one: an import may become several transactions.
pub(crate) fn refuse_key(metadata: &MetadataMap) -> Result<(), Status> {
    const MESSAGE: &str = "an import does not support quorate-idempotency-key, because it can take several transactions: \
                           write portions with WriteRelationships, each with its own key, or continue after the \
                           relationships that the import's error reports as loaded";
    match metadata.get(IDEMPOTENCY_KEY) {
        Some(_) => Err(to_status(Error::new(ErrorCode::InvalidArgument, MESSAGE))),
        None => Ok(()),
    }
}

/// The answer to a write, marked if the write is a repetition.
pub(crate) fn answer<T>(message: T, replayed: bool) -> Response<T> {
    let mut response = Response::new(message);
    if replayed {
        response.metadata_mut().insert(REPLAYED, MetadataValue::from_static("true"));
    }
    response
}

// `quorate-consistency-raised`: the answer reports when a floor raised the consistency of the request, to what level,
// and the object type of the floor.

/// Metadata of a response: `fully_consistent (payment)`, `max_staleness=5s (catalog)`.
const CONSISTENCY_RAISED: &str = "quorate-consistency-raised";

/// Makes a response with this message, and the header if a floor applied.
pub(crate) fn respond<T>(message: T, raised: Option<&RaisedFloor>) -> Response<T> {
    let mut response = Response::new(message);
    let value: Option<MetadataValue<Ascii>> = raised.and_then(|raised| raised.to_string().parse().ok());
    if let Some(value) = value {
        response.metadata_mut().insert(CONSISTENCY_RAISED, value);
    }
    response
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Floor, TypeName};
    use quorate_service::testing::{SCHEMA, TestNode, call};
    use quorate_wire::authzed::v1::{ObjectReference, SubjectReference};
    use tonic::Code;
    use tonic::metadata::MetadataValue;

    use super::*;

    #[test]
    fn metadata_says_how_old_an_answer_may_be() {
        let within = |ms, local_only| StalenessBound::Within { bound: Duration::from_millis(ms), local_only };
        let cases: &[(&[(&'static str, &str)], StalenessBound)] = &[
            (&[], StalenessBound::None),
            (&[(LOCAL_ONLY, "false")], StalenessBound::None),
            (&[(MAX_STALENESS, "250ms")], within(250, false)),
            (&[(MAX_STALENESS, "5s")], within(5000, false)),
            (&[(MAX_STALENESS, "5s"), (LOCAL_ONLY, "true")], within(5000, true)),
            (&[(MAX_STALENESS, "5s"), (MAX_STALENESS, "1s")], StalenessBound::Malformed),
            (&[(MAX_STALENESS, "5s"), (LOCAL_ONLY, "true"), (LOCAL_ONLY, "false")], StalenessBound::Malformed),
            (&[(MAX_LAG, "100")], StalenessBound::Lag(100)),
            (&[(MAX_STALENESS, "250")], StalenessBound::Malformed),
            (&[(MAX_STALENESS, "-1s")], StalenessBound::Malformed),
            (&[(MAX_STALENESS, "+1s")], StalenessBound::Malformed),
            (&[(MAX_STALENESS, "")], StalenessBound::Malformed),
            (&[(MAX_STALENESS, "99999999999999999999s")], StalenessBound::Malformed),
            (&[(MAX_STALENESS, "1s"), (MAX_LAG, "1")], StalenessBound::Malformed),
            (&[(LOCAL_ONLY, "true")], StalenessBound::Malformed),
            (&[(LOCAL_ONLY, "yes"), (MAX_STALENESS, "1s")], StalenessBound::Malformed),
            (&[(MAX_LAG, "many")], StalenessBound::Malformed),
        ];
        for (given, expected) in cases {
            let mut metadata = MetadataMap::new();
            for (name, value) in *given {
                metadata.append(*name, value.parse().expect("plain text"));
            }
            assert_eq!(staleness(&metadata), *expected, "{given:?}");
        }
    }

    #[test]
    fn relationships_come_as_messages_and_with_questions_alone() {
        let object = |object_type: &str, object_id: &str| {
            Some(ObjectReference { object_type: object_type.into(), object_id: object_id.into() })
        };
        let subject = |id| Some(SubjectReference { object: object("user", id), ..Default::default() });
        let message = |id| Relationship {
            resource: object("document", "plan"),
            relation: "viewer".into(),
            subject: subject(id),
            ..Default::default()
        };
        let mut metadata = MetadataMap::new();
        for id in ["ada", "bob"] {
            metadata.append_bin(CONTEXTUAL_TUPLE, MetadataValue::from_bytes(&message(id).encode_to_vec()));
        }
        let found = contextual_tuples(Language::Spicedb, &metadata).expect("two");
        let found: Vec<String> = found.iter().map(|tuple| tuple.key.to_string()).collect();
        assert_eq!(found, ["document:plan#viewer@user:ada", "document:plan#viewer@user:bob"]);
        let of = |path| refuse_contextual_tuples(&metadata, Method::at(path).expect("served"));
        assert_eq!(of("/authzed.api.v1.PermissionsService/CheckPermission"), Ok(()));
        let refused = of("/authzed.api.v1.PermissionsService/WriteRelationships").expect_err("no question");
        assert_eq!(refused.code, ErrorCode::InvalidArgument);
        for wrong in [&b"\xff"[..], b""] {
            let mut metadata = MetadataMap::new();
            metadata.append_bin(CONTEXTUAL_TUPLE, MetadataValue::from_bytes(wrong));
            assert_eq!(
                contextual_tuples(Language::Spicedb, &metadata).expect_err("no relationship").code,
                ErrorCode::InvalidArgument
            );
        }
    }

    #[tokio::test]
    async fn an_answer_says_whether_it_is_enforced_only_where_that_was_asked() {
        let (_, services) = TestNode::start();
        let written = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        for (value, expected) in [(None, Ok(None)), (Some("enforced"), Ok(Some("true"))), (Some("true"), Err(()))] {
            let mut metadata = MetadataMap::new();
            if let Some(value) = value {
                metadata.insert(AWAIT, value.parse().expect("plain text"));
            }
            assert_eq!(refuse_await(&metadata).is_ok(), value.is_none());
            let found = match awaits(&metadata) {
                Ok(awaits) => {
                    let answer = awaits.answer(&services, call(), written.zookie, Response::new(())).await;
                    Ok(answer.metadata().get(IS_ENFORCED).map(|value| value.to_str().expect("text").to_owned()))
                }
                Err(_) => Err(()),
            };
            assert_eq!(found, expected.map(|value| value.map(str::to_owned)), "{value:?}");
        }
    }

    #[test]
    fn some_of_the_points_are_named() {
        let of = |count: usize| {
            let name = |at| PointName::new(&format!("gate-{at}")).expect("valid");
            named(&(0..count).map(name).collect::<Vec<_>>())
        };
        assert_eq!(of(0), None);
        assert_eq!(of(2).expect("two"), "2: gate-0,gate-1");
        let many = of(2000).expect("many");
        let many = many.to_str().expect("text");
        assert!(many.starts_with("2000: gate-0,") && many.ends_with("gate-99"), "{many}");
    }

    #[test]
    fn one_printable_key_is_taken_and_nothing_else() {
        let longest = "k".repeat(128);
        type Case<'a> = (&'a [&'a str], Result<Option<&'a str>, Code>);
        let cases: &[Case<'_>] = &[
            (&[], Ok(None)),
            (&["order-17"], Ok(Some("order-17"))),
            (&[&longest], Ok(Some(&longest))),
            (&[""], Err(Code::InvalidArgument)),
            (&["a\tb"], Err(Code::InvalidArgument)),
            (&["é"], Err(Code::InvalidArgument)),
            (&[&format!("{longest}k")], Err(Code::InvalidArgument)),
            (&["a", "a"], Err(Code::InvalidArgument)),
        ];
        for (given, expected) in cases {
            let mut headers = http::HeaderMap::new();
            for value in *given {
                headers.append(
                    IDEMPOTENCY_KEY,
                    http::HeaderValue::from_bytes(value.as_bytes()).expect("a header can hold it"),
                );
            }
            let metadata = MetadataMap::from_headers(headers);
            let found = idempotency_key(&metadata).map_err(|status| status.code());
            assert_eq!(found, expected.map(|key| key.map(|key| IdempotencyKey::new(key).expect("valid"))), "{given:?}");
            assert_eq!(refuse_key(&metadata).is_ok(), given.is_empty(), "{given:?}");
        }
    }

    #[test]
    fn only_what_was_raised_says_so() {
        let by = TypeName::new("tenant/payment").expect("valid");
        let raised = RaisedFloor { to: Floor::FullyConsistent, by };
        let found = respond((), Some(&raised));
        assert_eq!(
            found.metadata().get(CONSISTENCY_RAISED).expect("it was raised"),
            "fully_consistent (tenant/payment)"
        );
        assert!(respond((), None).metadata().is_empty());
    }
}

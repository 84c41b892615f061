//! Generates the random requests of the simulated clients: schemas that replace each other, changes with and without an
//! idempotency key, and queries.

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{
    CaveatUse, IdempotencyKey, Language, ObjectId, ObjectRef, Precondition, PreconditionKind, Qualifiers, RelationName,
    SchemaVersionId, SubjectFilter, SubjectRef, SubjectRelationFilter, TimestampMs, Tuple, TupleFilter, TupleKey,
    TupleUpdate, TypeName, UpdateKind,
};
use quorate_service::{CheckItem, DeleteTuples, WriteSchema, WriteTuples};
use rand::RngExt;
use rand::rngs::StdRng;

/// How many users there are, and how many documents.
const EACH: u32 = 3;
/// The expression of `permission view` in schemas that exclude banned users.
pub const WITHOUT_BANNED: &str = "viewer - banned";

/// The schemas that replace each other: the subjects of `viewer`, whether `banned` exists, and what `view` is.
const SCHEMAS: [(&str, bool, &str); 4] = [
    ("user | user with on_day | user with expiration", true, "viewer"),
    ("user | user with on_day | user with expiration", true, WITHOUT_BANNED),
    ("user | user with on_day | user with expiration", false, "viewer"),
    ("user | user with on_day", true, WITHOUT_BANNED),
];

/// One complete change: sent again, it is the same request.
#[derive(Debug, Clone)]
pub enum Ask {
    Write(WriteTuples),
    Delete(Box<DeleteTuples>),
    Schema(WriteSchema),
    /// A schema or model in place of this version, or as the first.
    Replacement(WriteSchema, Option<SchemaVersionId>),
}

impl Ask {
    pub fn key(&self) -> Option<&IdempotencyKey> {
        match self {
            Self::Write(write) => write.key.as_ref(),
            Self::Delete(delete) => delete.key.as_ref(),
            Self::Schema(schema) | Self::Replacement(schema, _) => schema.key.as_ref(),
        }
    }

    pub fn with_key(mut self, key: Option<IdempotencyKey>) -> Self {
        match &mut self {
            Self::Write(write) => write.key = key,
            Self::Delete(delete) => delete.key = key,
            Self::Schema(schema) | Self::Replacement(schema, _) => schema.key = key,
        }
        self
    }
}

/// A check: of `view` on a document for a user, on a day or without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Query {
    pub document: u32,
    pub user: u32,
    pub today: Option<i64>,
}

impl Query {
    pub fn any(rng: &mut StdRng) -> Self {
        let today = rng.random_bool(0.8).then(|| rng.random_range(0..2));
        Self { document: rng.random_range(0..EACH), user: rng.random_range(0..EACH), today }
    }

    pub fn tuple(&self, relation: &str) -> TupleKey {
        key(self.document, relation, self.user)
    }

    pub fn item(&self) -> CheckItem {
        let TupleKey { resource, relation: _, subject } = self.tuple("viewer");
        let context = self.today.map(|day| format!("{{\"today\":{day}}}"));
        let context =
            context.map_or_else(CaveatContext::default, |text| CaveatContext::from_json_text(&text).expect("valid"));
        CheckItem { resource, permission: RelationName::new("view").expect("valid"), subject, context }
    }
}

fn key(document: u32, relation: &str, user: u32) -> TupleKey {
    TupleKey {
        resource: ObjectRef::new("document", &format!("d{document}")).expect("valid"),
        relation: RelationName::new(relation).expect("valid"),
        subject: SubjectRef::new("user", &format!("u{user}"), "").expect("valid"),
    }
}

/// The number of a change, from its metadata, the last line of its schema, or the type of its stored model.
pub fn op_of(text: &str) -> Option<u64> {
    let number = text.strip_prefix("{\"op\":").and_then(|rest| rest.strip_suffix('}'));
    let of_schema = || Some(text.rsplit_once("// op ")?.1);
    let of_model = || Some(text.split_once("\"op_")?.1.split_once('"')?.0);
    number.or_else(of_schema).or_else(of_model)?.parse().ok()
}

fn mark(op: u64) -> String {
    format!("{{\"op\":{op}}}")
}

/// One of the schemas.
pub fn schema(number: usize, op: u64) -> Ask {
    let (viewers, banned, view) = SCHEMAS[number];
    let banned = if banned { "relation banned: user\n" } else { "" };
    let text = format!(
        "use expiration\ndefinition user {{}}\ncaveat on_day(day int, today int) {{ day == today }}\ndefinition document {{\n\
         relation viewer: {viewers}\n{banned}permission view = {view}\n}}\n// op {op}"
    );
    Ask::Schema(WriteSchema { text, key: None })
}

/// Any of the schemas.
pub fn any_schema(rng: &mut StdRng, op: u64) -> Ask {
    schema(rng.random_range(0..SCHEMAS.len()), op)
}

/// A text in `language` that differs from all others by its number.
pub fn numbered_schema(rng: &mut StdRng, op: u64, language: Language) -> WriteSchema {
    let text = match language {
        Language::Spicedb => format!("definition user {{}}\n// op {op}"),
        Language::Openfga => format!("model\n  schema 1.1\ntype op_{op}\n"),
    };
    WriteSchema { text, key: any_name(rng, op) }
}

/// Any change with the number `op`, at about the cluster's `time`.
pub fn any_change(rng: &mut StdRng, op: u64, time: u64) -> Ask {
    let ask = match rng.random_range(0..100) {
        0..4 => any_schema(rng, op),
        4..16 => Ask::Delete(Box::new(any_delete(rng, op))),
        _ => Ask::Write(any_write(rng, op, time)),
    };
    ask.with_key(any_name(rng, op))
}

fn any_name(rng: &mut StdRng, op: u64) -> Option<IdempotencyKey> {
    rng.random_bool(0.5).then(|| IdempotencyKey::new(&format!("key-{op}")).expect("valid"))
}

fn any_relation(rng: &mut StdRng) -> &'static str {
    if rng.random_bool(0.75) { "viewer" } else { "banned" }
}

fn any_key(rng: &mut StdRng) -> TupleKey {
    key(rng.random_range(0..EACH), any_relation(rng), rng.random_range(0..EACH))
}

fn any_qualifiers(rng: &mut StdRng, time: u64) -> Qualifiers {
    let mut qualifiers = Qualifiers::default();
    match rng.random_range(0..10) {
        0..2 => {
            let day = rng.random_bool(0.8).then(|| rng.random_range(0..2));
            let context_json = day.map_or_else(String::new, |day| format!("{{\"day\":{day}}}"));
            qualifiers.caveat = Some(CaveatUse { name: "on_day".into(), context_json });
        }
        2..5 => qualifiers.expires_at = Some(TimestampMs((time + rng.random_range(0..4000)).saturating_sub(300))),
        _ => {}
    }
    qualifiers
}

fn any_write(rng: &mut StdRng, op: u64, time: u64) -> WriteTuples {
    const KINDS: [UpdateKind; 5] =
        [UpdateKind::Create, UpdateKind::Touch, UpdateKind::Touch, UpdateKind::Delete, UpdateKind::Delete];
    let mut updates: Vec<TupleUpdate> = Vec::new();
    for _ in 0..rng.random_range(1..=3) {
        let key = any_key(rng);
        let kind = KINDS[rng.random_range(0..KINDS.len())];
        let qualified = kind != UpdateKind::Delete && key.relation.as_str() == "viewer";
        let qualifiers = if qualified { any_qualifiers(rng, time) } else { Qualifiers::default() };
        if updates.iter().all(|update| update.tuple.key != key) {
            updates.push(TupleUpdate { kind, tuple: Tuple { key, qualifiers } });
        }
    }
    let preconditions = any_preconditions(rng);
    WriteTuples { updates, preconditions, metadata_json: mark(op), key: None }
}

fn any_delete(rng: &mut StdRng, op: u64) -> DeleteTuples {
    let key = any_key(rng);
    let mut filter = filter_of(&key);
    // With a limit the order matters, and only the order by resource is simple.
    let limit = if rng.random_bool(0.4) { rng.random_range(1..3) } else { 0 };
    if limit > 0 || rng.random_bool(0.7) {
        filter.subject = None;
    }
    if rng.random_bool(0.3) {
        filter.relation = None;
    }
    if (limit == 0 || filter.subject.is_none()) && rng.random_bool(0.2) {
        filter.resource_id = None;
    }
    let preconditions = any_preconditions(rng);
    let allow_partial = rng.random_bool(0.5);
    DeleteTuples { filter, preconditions, limit, allow_partial, cursor: None, metadata_json: mark(op), key: None }
}

/// Change `op`: makes the user of `query` a viewer of its document.
pub fn grant(op: u64, query: Query) -> Ask {
    let tuple = Tuple { key: query.tuple("viewer"), qualifiers: Qualifiers::default() };
    let updates = vec![TupleUpdate { kind: UpdateKind::Touch, tuple }];
    Ask::Write(WriteTuples { updates, preconditions: Vec::new(), metadata_json: mark(op), key: None })
}

/// Change `op`: makes a user a viewer of a document until `ends`, in place of any earlier relationship.
pub fn renewal(op: u64, user: u32, ends: u64) -> Ask {
    let qualifiers = Qualifiers { caveat: None, expires_at: Some(TimestampMs(ends)) };
    let tuple = Tuple { key: key(0, "viewer", user), qualifiers };
    let updates = vec![TupleUpdate { kind: UpdateKind::Touch, tuple }];
    Ask::Write(WriteTuples { updates, preconditions: Vec::new(), metadata_json: mark(op), key: None })
}

/// The next step of a deletion that stopped at its limit, numbered `op`.
pub fn next_step(rng: &mut StdRng, op: u64, (delete, cursor): (DeleteTuples, String)) -> Ask {
    let cursor = Some(cursor);
    let metadata_json = mark(op);
    Ask::Delete(Box::new(DeleteTuples { cursor, metadata_json, ..delete })).with_key(any_name(rng, op))
}

fn any_preconditions(rng: &mut StdRng) -> Vec<Precondition> {
    if rng.random_bool(0.75) {
        return Vec::new();
    }
    let kind = if rng.random_bool(0.5) { PreconditionKind::MustMatch } else { PreconditionKind::MustNotMatch };
    let mut filter = filter_of(&any_key(rng));
    if rng.random_bool(0.5) {
        filter.subject = None;
    }
    if filter.subject.is_none() && rng.random_bool(0.4) {
        filter.resource_id = None;
    }
    vec![Precondition { kind, filter }]
}

/// A filter for exactly the tuple of `key`.
pub fn filter_of(key: &TupleKey) -> TupleFilter {
    TupleFilter {
        resource_type: Some(key.resource.object_type.clone()),
        resource_id: Some(ObjectId::new(key.resource.object_id.as_str()).expect("valid")),
        relation: Some(key.relation.clone()),
        subject: Some(SubjectFilter {
            subject_type: TypeName::new("user").expect("valid"),
            subject_id: Some(ObjectId::new(key.subject.object.object_id.as_str()).expect("valid")),
            relation: SubjectRelationFilter::Any,
        }),
        ..TupleFilter::default()
    }
}

/// A filter for all tuples of a relation on documents.
pub fn filter_of_relation(relation: &str) -> TupleFilter {
    TupleFilter {
        resource_type: Some(TypeName::new("document").expect("valid")),
        relation: Some(RelationName::new(relation).expect("valid")),
        ..TupleFilter::default()
    }
}

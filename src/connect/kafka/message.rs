//! Decodes Kafka messages into row events for the connector. Debezium's envelope is recognized with and without its
//! schema; any other object is the row itself, as Debezium's `ExtractNewRecordState` and many applications write it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde_json::value::RawValue;
use serde_json::{Map, Value as Json};

use super::column_types::{ConnectSchema, ValueFormat};
use crate::row::RowKey;

/// The content of a row in a message.
#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) fields: Arc<[Field]>,
    /// The values, in the order of the fields.
    pub(super) cells: Vec<Json>,
    /// Whether fields without a value may be missing.
    pub(super) is_loose: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) form: ValueFormat,
}

#[derive(Debug)]
pub(super) struct DecodedMessage {
    pub(super) row_event: RowEvent,
    /// The position in the database, if it is known.
    pub(super) origin: Option<Origin>,
}

/// What a message reports about a row.
#[derive(Debug)]
pub(super) enum RowEvent {
    Row(Row),
    /// It was deleted.
    Gone,
    /// The table was truncated.
    Emptied,
    Nothing,
}

/// What Debezium's envelope says about an event, apart from its row.
#[derive(Debug, Clone, Copy)]
pub(super) struct Envelope {
    pub(super) operation: Operation,
    pub(super) origin: Origin,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    /// An insertion, an update, or a row of a snapshot.
    Write,
    Delete,
    Truncate,
    Other,
}

/// The origin of a change in a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    /// The position in its log, if Debezium reports it in a comparable form.
    pub(super) position: Option<u64>,
    /// The order in which the change was committed, where positions do not have it.
    pub(super) commits: CommitOrder,
    pub(super) snapshot: SnapshotMarker,
    /// Whether Debezium started without a position, and so read all tables: those without a row in its snapshot are
    /// empty. It can also be told to read some tables again.
    pub(super) is_anew: bool,
    /// When it was committed, in milliseconds since 1970.
    pub(super) time: Option<i64>,
    /// When Debezium processed it, by its own clock.
    pub(super) processed: Option<i64>,
}

/// What Debezium reports about the order of commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitOrder {
    /// PostgreSQL: changes of transactions that were open at the same time are mixed in its log. Names the end of the last
    /// commit before this one, if there was one since Debezium's start.
    After(Option<u64>),
    /// MySQL and MariaDB: the log has one transaction after another.
    Binlog {
        /// A digest of the server where the transaction began, and its number there; `None` without GTIDs.
        gtid: Option<(u64, u64)>,
        /// The number of the change within the transaction, with `provide.transaction.metadata`.
        change: Option<u64>,
    },
}

/// Whether a snapshot read the row, or a change caused the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SnapshotMarker {
    /// The row was changed.
    No,
    /// A row of a snapshot that reads the whole table.
    Whole,
    /// The last row of a table in such a snapshot.
    Last,
    /// The last row of all tables.
    End,
    /// A row that was read between changes, in an incremental snapshot.
    Part,
}

/// Decodes messages, and caches the schemas that come with each of them.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    known: HashMap<String, CachedSchema>,
}

/// A schema and its fields; they rarely change.
#[derive(Debug)]
struct CachedSchema {
    schema: String,
    fields: Arc<[Field]>,
}

type Raw<'m> = BTreeMap<String, &'m RawValue>;

const NOT_JSON: &str = "is not JSON; have Debezium write it with org.apache.kafka.connect.json.JsonConverter";

/// The object in `bytes`, and its schema if it comes with one; `None` for a null.
fn open(bytes: &[u8]) -> Result<Option<(Option<&str>, &str)>, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| NOT_JSON.to_owned())?;
    let Ok(raw) = serde_json::from_str::<Raw<'_>>(text) else {
        return Ok((text.trim() != "null").then_some((None, text)));
    };
    match (raw.len(), raw.get("schema"), raw.get("payload")) {
        (2, Some(schema), Some(payload)) => {
            let schema = Some(schema.get()).filter(|schema| *schema != "null");
            Ok(Some((schema, payload.get())).filter(|(_, payload)| *payload != "null"))
        }
        _ => Ok(Some((None, text))),
    }
}

fn object(text: &str) -> Result<Map<String, Json>, String> {
    serde_json::from_str(text).map_err(|_| NOT_JSON.to_owned())
}

impl Envelope {
    /// Decodes only the envelope of a message's value; `None` if there is no readable one.
    pub(super) fn read(value: &[u8]) -> Option<Self> {
        if !std::str::from_utf8(value).ok()?.contains("\"source\"") {
            return None;
        }
        let (_, text) = open(value).ok()??;
        Self::of(&serde_json::from_str(text).ok()?).ok()?
    }

    /// `None` if `raw` is a row without an envelope.
    fn of(raw: &Raw<'_>) -> Result<Option<Self>, String> {
        let (Some(op), Some(source)) =
            (raw.get("op"), raw.get("source").filter(|source| source.get().starts_with('{')))
        else {
            return Ok(None);
        };
        let transaction = raw.get("transaction").and_then(|it| object(it.get()).ok());
        let change = transaction.and_then(|it| it.get("total_order")?.as_u64());
        let processed = raw.get("ts_ms").and_then(|time| time.get().parse().ok());
        let mut origin = origin(&object(source.get())?, change, processed);
        // Restarted from a position within a blocking snapshot, Debezium marks all later changes as rows of a snapshot.
        // The rows of a MySQL snapshot can be sent as insertions, but belong to no transaction.
        let is_binlog = matches!(origin.commits, CommitOrder::Binlog { .. });
        if !(op.get() == "\"r\"" || (op.get() == "\"c\"" && is_binlog && change.is_none())) {
            origin.snapshot = SnapshotMarker::No;
        }
        let operation = match op.get() {
            "\"c\"" | "\"u\"" | "\"r\"" => Operation::Write,
            "\"d\"" => Operation::Delete,
            "\"t\"" => Operation::Truncate,
            _ => Operation::Other,
        };
        Ok(Some(Self { operation, origin }))
    }

    /// Whether the event is a row of a snapshot that reads whole tables.
    pub(super) fn is_in_snapshot(&self) -> bool {
        !matches!(self.origin.snapshot, SnapshotMarker::No | SnapshotMarker::Part)
    }
}

impl Decoder {
    /// The key of a row, and the names of its columns.
    pub(super) fn key(&mut self, topic: &str, key: &[u8]) -> Result<(RowKey, Vec<String>), String> {
        let Some((schema, text)) = open(key).map_err(|message| format!("the key {message}"))? else {
            return Err("the key is null".to_owned());
        };
        let Ok(values) = object(text) else {
            // A single value, as the converters for strings and numbers write it.
            let plain = serde_json::from_str::<String>(text).unwrap_or_else(|_| text.to_owned());
            return Ok((RowKey::new([plain.as_str()]), Vec::new()));
        };
        let Row { fields, cells, .. } = self.row(&format!("{topic} key"), schema, None, values)?;
        let mut parts: Vec<(&str, String)> = Vec::new();
        for (field, cell) in fields.iter().zip(&cells) {
            let value = field.form.read_key(cell);
            let text = value.text().ok_or_else(|| format!("the key has no value in {:?}", field.name))?;
            parts.push((&field.name, text.to_owned()));
        }
        parts.sort();
        let names = parts.iter().map(|(name, _)| (*name).to_owned()).collect();
        Ok((RowKey::new(parts.iter().map(|(_, text)| text.as_str())), names))
    }

    /// Decodes the value of a message; `None` if it is null.
    pub(super) fn value(&mut self, topic: &str, value: &[u8]) -> Result<Option<DecodedMessage>, String> {
        let Some((schema, text)) = open(value).map_err(|message| format!("the value {message}"))? else {
            return Ok(None);
        };
        let raw: Raw<'_> = serde_json::from_str(text).map_err(|_| format!("the value {NOT_JSON}"))?;
        let Some(Envelope { operation, origin }) = Envelope::of(&raw)? else {
            return self.plain(topic, schema, object(text)?).map(Some);
        };
        let row_event = match operation {
            Operation::Write => {
                let after = raw.get("after").map_or("null", |after| after.get());
                let after = object(after).map_err(|_| "the event has no row".to_owned())?;
                RowEvent::Row(self.row(topic, schema, Some("after"), after)?)
            }
            Operation::Delete => RowEvent::Gone,
            Operation::Truncate => RowEvent::Emptied,
            Operation::Other => RowEvent::Nothing,
        };
        Ok(Some(DecodedMessage { row_event, origin: Some(origin) }))
    }

    /// Decodes a row without an envelope. If Debezium is configured to rewrite deletions, a field marks them.
    fn plain(
        &mut self,
        topic: &str,
        schema: Option<&str>,
        values: Map<String, Json>,
    ) -> Result<DecodedMessage, String> {
        let is_gone = match values.get("__deleted") {
            Some(Json::String(text)) => text == "true",
            Some(Json::Bool(is_gone)) => *is_gone,
            _ => false,
        };
        let row = self.row(topic, schema, None, values)?;
        let row_event = if is_gone { RowEvent::Gone } else { RowEvent::Row(Row { is_loose: schema.is_none(), ..row }) };
        Ok(DecodedMessage { row_event, origin: None })
    }

    /// The row of `values`. Its schema is the field `inner` of the message's schema, or that schema itself.
    fn row(
        &mut self,
        path: &str,
        schema: Option<&str>,
        inner: Option<&str>,
        mut values: Map<String, Json>,
    ) -> Result<Row, String> {
        let known = self.known.get(path);
        let fields = match (schema, known) {
            (Some(schema), Some(known)) if known.schema == schema => known.fields.clone(),
            (None, Some(known)) if known.schema.is_empty() && is_of(&values, &known.fields) => known.fields.clone(),
            (schema, _) => {
                let fields = match schema {
                    Some(schema) => fields(schema, inner)?,
                    None => {
                        values.keys().map(|name| Field { name: name.clone(), form: ValueFormat::Unknown }).collect()
                    }
                };
                let known = CachedSchema { schema: schema.unwrap_or_default().to_owned(), fields };
                let fields = known.fields.clone();
                self.known.insert(path.to_owned(), known);
                fields
            }
        };
        let cells = fields.iter().map(|field| values.remove(&field.name).unwrap_or_default()).collect();
        Ok(Row { fields, cells, is_loose: false })
    }
}

/// Whether `values` has these fields and no others.
fn is_of(values: &Map<String, Json>, fields: &[Field]) -> bool {
    values.len() == fields.len() && fields.iter().all(|field| values.contains_key(&field.name))
}

/// The fields of `schema`, or of its field `inner`.
fn fields(schema: &str, inner: Option<&str>) -> Result<Arc<[Field]>, String> {
    let mut schema: ConnectSchema =
        serde_json::from_str(schema).map_err(|error| format!("the schema is unknown: {error}"))?;
    if let Some(inner) = inner {
        let found = schema.fields.into_iter().find(|field| field.field.as_deref() == Some(inner));
        schema = found.ok_or_else(|| format!("the schema has no field {inner:?}"))?;
    }
    let field = |schema: ConnectSchema| {
        let form = schema.form();
        schema.field.map(|name| Field { name, form })
    };
    Ok(schema.fields.into_iter().filter_map(field).collect())
}

/// Splits the id of a transaction as MySQL (`UUID:17`, `UUID:TAG:17`) and MariaDB (`0-1-17`) write it.
fn gtid(id: &str) -> Option<(u64, u64)> {
    let (server, number) = id.rsplit_once([':', '-'])?;
    let digest = blake3::hash(server.as_bytes());
    let digest = digest.as_bytes().first_chunk().expect("it has 32 bytes");
    Some((u64::from_be_bytes(*digest), number.parse().ok()?))
}

/// The origin of the `change`th change of a transaction, if it is counted.
fn origin(source: &Map<String, Json>, change: Option<u64>, processed: Option<i64>) -> Origin {
    let number = |name: &str| source.get(name).and_then(Json::as_u64);
    let text = |name: &str| source.get(name).and_then(Json::as_str);
    // MySQL and MariaDB: combines the number of the file and the position in it. The result has 56 bits, like PostgreSQL's
    // positions. All rows of an event have the same position, and so have all changes of a compressed transaction.
    let binlog = || {
        let file: u64 = text("file")?.rsplit('.').next()?.parse().ok()?;
        Some(((file & 0xF_FFFF) << 36) | (number("pos")? & 0xF_FFFF_FFFF))
    };
    let commits = match text("file") {
        Some(_) => CommitOrder::Binlog { gtid: text("gtid").and_then(gtid), change },
        None => CommitOrder::After(text("sequence").and_then(last_commit)),
    };
    let snapshot = match source.get("snapshot") {
        Some(Json::String(marker)) => match marker.as_str() {
            "false" => SnapshotMarker::No,
            "incremental" => SnapshotMarker::Part,
            "last_in_data_collection" => SnapshotMarker::Last,
            "last" => SnapshotMarker::End,
            _ => SnapshotMarker::Whole,
        },
        Some(Json::Bool(true)) => SnapshotMarker::Whole,
        _ => SnapshotMarker::No,
    };
    // PostgreSQL's events name the last commit before them, if there was one since the start. Those of MySQL and MariaDB
    // name the server.
    let is_anew = match text("sequence") {
        Some(sequence) => sequence.starts_with("[null"),
        None => number("server_id") == Some(0),
    };
    Origin {
        position: number("lsn").or_else(binlog).filter(|position| *position > 0),
        commits,
        snapshot,
        is_anew,
        time: source.get("ts_ms").and_then(Json::as_i64),
        processed,
    }
}

/// The first of the positions in `["22244696","22244704"]`: the end of the last commit.
fn last_commit(sequence: &str) -> Option<u64> {
    let positions: Vec<Option<String>> = serde_json::from_str(sequence).ok()?;
    positions.into_iter().next()??.parse().ok()
}

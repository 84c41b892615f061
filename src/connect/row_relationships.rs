//! Converts a row that a connector has read to the message that the cluster stores: the row's relationships, or the
//! reason why it has none. Also divides these messages into calls within the cluster's size limits.

use std::collections::HashMap;
use std::sync::Arc;

use prost::Message as _;
use quorate_convert::to_stored_tuple;
use quorate_core::model::limits;
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::row_change;
use serde_json::{Map, Value as Json};

use crate::change::{Change, RowUpdate, RowVersion, State};
use crate::mapping::{BoundTable, TableName};
use crate::row::{Column, ColumnValue, RowKey};
use crate::row_lookups::RowLookups;

/// The most rows in one call.
pub const MAX_CALL_ROWS: usize = limits::ROWS_PER_INGEST;
/// The most rows in a call if more of them need not become visible together. While a node applies a call, other writers
/// wait.
pub const PREFERRED_CALL_ROWS: usize = 4_000;
/// The most bytes of relationships in a call, as the cluster counts them.
pub const MAX_CALL_BYTES: usize = limits::IMPORT_ENTRY_BYTES;
/// What the cluster counts for each relationship in addition to the length of its message.
const RELATIONSHIP_OVERHEAD_BYTES: usize = 48;
/// The most bytes of a whole call.
const MAX_MESSAGE_BYTES: usize = 8 << 20;
/// PostgreSQL may omit an unchanged value only if it takes more than 24 bytes there. Such values are stored with the
/// row, so that they are known later; their text may be shorter.
const MIN_OMITTABLE_BYTES: usize = 16;
/// The most bytes of content stored with a row.
const MAX_CONTENT_BYTES: usize = 16 << 10;
/// What stands in the content for a value that does not fit.
const TOO_LONG: Json = Json::Bool(false);

/// [`MAX_CALL_ROWS`], unless a test has made log entries smaller.
pub(crate) fn max_call_rows() -> usize {
    MAX_CALL_ROWS.min(limits::job_entry_changes())
}

/// The change that the cluster stores for a row.
pub(crate) fn row_change(table: &TableName, key: &RowKey, change: &Change, lookups: &RowLookups) -> wire::RowChange {
    let (outcome, content) = match &change.state {
        State::Gone => (row_change::Change::Gone(wire::RowGone {}), Vec::new()),
        State::Present { table, values } => outcome(table, values, lookups),
    };
    let RowVersion { commit, part } = change.version;
    wire::RowChange {
        table: table.to_string(),
        key: key.as_str().to_owned(),
        version: commit,
        part,
        change: Some(outcome),
        content,
    }
}

fn outcome(table: &BoundTable, values: &[ColumnValue], lookups: &RowLookups) -> (row_change::Change, Vec<u8>) {
    let (all, missing) = lookups.resolve(table, values, &ColumnValue::Null);
    // The next connector must know the rows that use lookups, and the rows that are looked up.
    let is_needed = table.is_looked_up() || !table.lookups().is_empty();
    let mut row = table.derive(&all);
    let has_failed = row.has_failed();
    if let Some(reason) = missing {
        let (complete, _) = lookups.resolve(table, values, &ColumnValue::Text("any".to_owned()));
        row.awaited = table.awaited_values(&all, |at| all.get(at) != complete.get(at));
        let would_give = || table.relationships(&complete).map_or(true, |given| !given.is_empty());
        // What does not depend on the missing row holds in any case.
        if !has_failed && row.made.is_empty() && would_give() {
            let waits = wire::RowWaits { reason, unknown: row.unknown_values() };
            return (row_change::Change::Waits(waits), content(table, values, true));
        }
    }
    (row.into_change(), content(table, values, is_needed || has_failed))
}

/// The relationships in the change of a row, certain or not.
pub fn relationships_of(change: &wire::RowChange) -> impl Iterator<Item = &Relationship> {
    let [certain, uncertain]: [&[Relationship]; 2] = match &change.change {
        Some(row_change::Change::Gives(gives)) => [gives.relationships.as_slice(), &[]],
        Some(row_change::Change::Fails(fails)) => [fails.relationships.as_slice(), fails.uncertain.as_slice()],
        Some(row_change::Change::Gone(_) | row_change::Change::Waits(_)) | None => [&[], &[]],
    };
    certain.iter().chain(uncertain)
}

fn marks_of(change: &wire::RowChange) -> &[Relationship] {
    let unknown = match &change.change {
        Some(row_change::Change::Gives(gives)) => gives.unknown.as_ref(),
        Some(row_change::Change::Fails(fails)) => fails.unknown.as_ref(),
        Some(row_change::Change::Waits(waits)) => waits.unknown.as_ref(),
        Some(row_change::Change::Gone(_)) | None => None,
    };
    unknown.map_or(&[], |unknown| &unknown.marks)
}

/// Whether a row has more relationships than the cluster takes. None can be left out: any of them may be a ban.
pub(crate) fn is_too_large(change: &wire::RowChange) -> bool {
    relationships_of(change).count() + marks_of(change).len() > limits::RELATIONSHIPS_PER_ROW
}

/// Lets only `max_rows` rows wait for others. The rest give nothing, and follow the rows that they look up all the same.
/// Returns how many more may wait.
pub(crate) fn limit_waiting(changes: &mut [wire::RowChange], max_rows: usize) -> usize {
    let mut waiting = changes.iter_mut().filter(|change| matches!(change.change, Some(row_change::Change::Waits(_))));
    let room = max_rows - waiting.by_ref().take(max_rows).count();
    for change in waiting {
        let Some(row_change::Change::Waits(wire::RowWaits { unknown, .. })) = change.change.take() else { continue };
        change.change = Some(row_change::Change::Gives(wire::RowGives { unknown, ..wire::RowGives::default() }));
    }
    room
}

/// The values to store with a row: those that may be omitted later, or `all`, to derive the row again.
fn content(table: &BoundTable, values: &[ColumnValue], all: bool) -> Vec<u8> {
    let mut kept = Map::new();
    for (column, value) in table.used(values) {
        match value {
            ColumnValue::Text(text) if all || text.len() >= MIN_OMITTABLE_BYTES => {
                _ = kept.insert(column.to_owned(), Json::from(text.as_str()))
            }
            ColumnValue::Null if all => _ = kept.insert(column.to_owned(), Json::Null),
            ColumnValue::Text(_) | ColumnValue::Null | ColumnValue::Unchanged => {}
        }
    }
    if kept.is_empty() {
        return Vec::new();
    }
    // The longest values give way, so that the others are known when the row is derived again.
    loop {
        let text = serde_json::to_vec(&kept).expect("it is JSON already");
        if text.len() <= MAX_CONTENT_BYTES {
            return text;
        }
        let longest =
            kept.values_mut().filter(|value| value.is_string()).max_by_key(|value| value.as_str().map(str::len));
        let Some(longest) = longest else { return Vec::new() };
        *longest = TOO_LONG;
    }
}

/// Decodes the values that were stored with a row.
pub fn kept(content: &[u8]) -> HashMap<String, ColumnValue> {
    let values: Map<String, Json> = serde_json::from_slice(content).unwrap_or_default();
    let value = |json: Json| match json {
        Json::String(text) => ColumnValue::Text(text),
        Json::Bool(_) => ColumnValue::Unchanged,
        Json::Null | Json::Number(_) | Json::Array(_) | Json::Object(_) => ColumnValue::Null,
    };
    values.into_iter().map(|(column, json)| (column, value(json))).collect()
}

/// Restores the row that was stored as `row`, as far as its values were stored.
pub(crate) fn stored(table: &Arc<BoundTable>, row: &wire::SourceRow) -> RowUpdate {
    let kept = kept(&row.content);
    let unknown = if kept.is_empty() { ColumnValue::Unchanged } else { ColumnValue::Null };
    let value = |column: &Column| kept.get(&column.name).unwrap_or(&unknown).clone();
    let values = table.columns().iter().map(value).collect();
    let state = State::Present { table: table.clone(), values };
    let change = Change { version: RowVersion { commit: row.version, part: row.part }, state };
    RowUpdate { table: table.name().clone(), key: RowKey::stored(&row.key), change }
}

/// Divides changes into calls, in order.
pub fn calls(changes: Vec<wire::RowChange>) -> Vec<Vec<wire::RowChange>> {
    let mut calls = vec![Vec::new()];
    let mut texts = 0;
    let mut bytes = 0;
    let max_rows = max_call_rows();
    for change in changes {
        let more = (text_bytes(&change), change.encoded_len());
        let last = calls.last_mut().expect("there is one from the start");
        texts += more.0;
        bytes += more.1;
        if last.len() >= max_rows || (!last.is_empty() && (texts > MAX_CALL_BYTES || bytes > MAX_MESSAGE_BYTES)) {
            calls.push(vec![change]);
            (texts, bytes) = more;
        } else {
            last.push(change);
        }
    }
    calls
}

/// The size that the cluster counts for the relationships of a row, or slightly more.
fn text_bytes(change: &wire::RowChange) -> usize {
    let plain = |given: &Relationship| RELATIONSHIP_OVERHEAD_BYTES + given.encoded_len();
    // A context may be longer as text than in the message.
    let limited = |given: &Relationship| Some(to_stored_tuple(given.clone()).ok()?.text_bytes());
    let bytes = |given: &Relationship| match &given.optional_caveat {
        None => plain(given),
        Some(_) => limited(given).unwrap_or_else(|| plain(given)),
    };
    relationships_of(change).chain(marks_of(change)).map(bytes).sum()
}

#[cfg(test)]
mod tests {
    use quorate_convert::from_tuple;
    use quorate_core::model::{CaveatUse, Language, ObjectRef, RelationName, SubjectRef, Tuple, TupleKey};

    use super::*;
    use crate::mapping::Mapping;
    use crate::row::ColumnKind;

    #[test]
    fn only_relationships_that_look_up_a_missing_row_wait() {
        const TEXT: &str = r#"source = "a"
[tables.documents]
relationships = [
    "document:{id}#owner@user:{owner}",
    { relationship = "document:{id}#viewer@user:{boss -> people.login}", when = "shared" },
]"#;
        let mapping = Mapping::parse(TEXT).expect("valid");
        let mapped = mapping.tables().iter().find(|table| table.looks_up()).expect("one does");
        let columns = [
            ("id", ColumnKind::Int),
            ("owner", ColumnKind::Text),
            ("boss", ColumnKind::Int),
            ("shared", ColumnKind::Bool),
        ];
        let columns = columns.map(|(name, kind)| Column { name: name.to_owned(), kind });
        let table = mapping.bind(mapped, &columns).expect("it fits");
        let derived = |owner: Option<&str>, shared: &str| {
            let text = |text: &str| ColumnValue::Text(text.to_owned());
            let values = [text("1"), owner.map_or(ColumnValue::Null, text), text("7"), text(shared)];
            match outcome(&table, &values, &RowLookups::default()).0 {
                row_change::Change::Gives(gives) => Ok(gives.relationships.len()),
                row_change::Change::Waits(waits) => Err(waits.reason),
                other => panic!("{other:?}"),
            }
        };
        let waits = Err("public.people has no row 7 yet".to_owned());
        assert_eq!([derived(Some("ada"), "t"), derived(None, "f"), derived(None, "t")], [Ok(1), Ok(0), waits]);

        let waits = || Some(row_change::Change::Waits(wire::RowWaits::default()));
        let mut changes = vec![wire::RowChange { change: waits(), ..wire::RowChange::default() }; 3];
        limit_waiting(&mut changes, 1);
        let waiting = changes.iter().filter(|change| change.change == waits()).count();
        assert_eq!(waiting, 1);
    }

    #[test]
    fn a_row_names_the_values_that_it_lacks() {
        const TEXT: &str = r#"source = "a"
[tables.photos]
relationships = ["photo:{id}#level@int:{level}", "photo:{id}#label@string:{label -> labels.name}"]"#;
        const SCHEMA: &str = "use attributes\ndefinition photo { attribute level: int; attribute label: string }";
        let schema = quorate_core::schema::read(Language::Spicedb, SCHEMA).expect("valid");
        let mapping = Mapping::parse(TEXT).expect("valid").under_schema(&schema);
        let mapped = mapping.tables().iter().find(|table| table.looks_up()).expect("one does");
        let columns = ["id", "level", "label"].map(|name| Column { name: name.to_owned(), kind: ColumnKind::Text });
        let table = mapping.bind(mapped, &columns).expect("it fits");
        for (level, label, expected) in [
            (Some("1"), None, ""),
            (Some("high"), None, "photo:a#level@int:=unknown"),
            (Some("1"), Some("7"), "photo:a#label@string:=unknown"),
            (None, Some("7"), "photo:a#label@string:=unknown"),
        ] {
            let values =
                [Some("a"), level, label].map(|it| it.map_or(ColumnValue::Null, |it| ColumnValue::Text(it.into())));
            let change = Some(outcome(&table, &values, &RowLookups::default()).0);
            let mut changes = [wire::RowChange { change, ..wire::RowChange::default() }];
            limit_waiting(&mut changes, 0);
            let marks =
                marks_of(&changes[0]).iter().map(|mark| to_stored_tuple(mark.clone()).expect("valid").key.to_string());
            assert_eq!(marks.collect::<String>(), expected);
        }
    }

    #[test]
    fn calls_stay_within_the_row_and_byte_limits_of_the_cluster() {
        let row = |id: &str, context: &str| {
            let mut tuple = Tuple::unqualified(TupleKey {
                resource: ObjectRef::kept("document", id).expect("valid"),
                relation: RelationName::new("viewer").expect("valid"),
                subject: SubjectRef::kept("user", id, "").expect("valid"),
            });
            let caveat = CaveatUse { name: "limit".to_owned(), context_json: context.to_owned() };
            tuple.qualifiers.caveat = (!context.is_empty()).then_some(caveat);
            let gives = wire::RowGives { relationships: vec![from_tuple(&tuple)], ..Default::default() };
            let change = Some(row_change::Change::Gives(gives));
            (tuple.text_bytes(), wire::RowChange { change, ..wire::RowChange::default() })
        };
        let context = format!(r#"{{"a":"{}"}}"#, r"\u0001".repeat(200));
        for (id, context) in [("a", ""), (&*"e".repeat(60), ""), ("b", &*context)] {
            let (counted, change) = row(id, context);
            assert!((counted..counted + 8).contains(&text_bytes(&change)), "{counted} {}", text_bytes(&change));
            let max_rows = MAX_CALL_ROWS.min(MAX_CALL_BYTES / counted);
            let calls = calls(vec![change; max_rows + 1]);
            assert!(calls.iter().all(|call| call.len() <= max_rows), "{counted}");
            assert_eq!(calls.iter().map(Vec::len).sum::<usize>(), max_rows + 1);
        }
    }
}

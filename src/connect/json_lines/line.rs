//! Converts a line of the JSON Lines connector to the change of its row.

use std::collections::BTreeSet;

use quorate_core::caveat::ValueType;
use quorate_core::model::{IdEscaping, ObjectId, RelationName, Tuple, TypeName, limits, needs_escape};
use quorate_wire::quorate::v1::{self as wire, row_change};
use serde::Deserialize;

use super::reader::LineText;
use super::{JsonLinesConnector, TABLE};
use crate::derived_row::{DerivedRow, UnusableAttribute};
use crate::mapping::RowError;
use crate::row_relationships::is_too_large;

pub(super) const MAX_LINE_BYTES: usize = 1 << 20;
/// How many brackets are tried as the beginning, and as the end, of the relationships in a line without its middle.
const MAX_BRACKETS: usize = 16;

/// The relations that lines may give.
pub(super) type Relations = BTreeSet<(TypeName, RelationName)>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: String,
    version: u64,
    relationships: Vec<String>,
}

impl Line {
    /// The key and the version of a line of which only the ends are known. They stand before or after the relationships.
    fn of_ends(head: &str, tail: &str) -> Option<Self> {
        head.match_indices('[').take(MAX_BRACKETS).find_map(|(open, _)| {
            let parse =
                |(close, _): (usize, &str)| serde_json::from_str(&format!("{}{}", &head[..=open], &tail[close..])).ok();
            tail.rmatch_indices(']').take(MAX_BRACKETS).find_map(parse)
        })
    }
}

/// The change of a row, as its line describes it.
pub(super) struct LineChange {
    pub(super) change: wire::RowChange,
    /// Whether the row has failed for its size. The change then has all of the line's relationships, and must be shortened.
    pub(super) is_too_large: bool,
    /// Whether only the ends of the line were read, so that its relationships are unknown.
    pub(super) is_unread: bool,
}

impl JsonLinesConnector {
    /// The change of a row that a line describes. It may only give relationships of `relations`.
    pub(super) fn change(&self, text: &LineText, relations: &Relations) -> Result<LineChange, String> {
        const FORM: &str = r#"write {"key":"…","version":1,"relationships":["document:a#viewer@user:b"]}"#;
        let (Line { key, version, relationships }, is_too_long) = match text {
            LineText::Whole(text) => {
                (serde_json::from_str(text).map_err(|error| format!("{error}; {FORM}"))?, text.len() > MAX_LINE_BYTES)
            }
            LineText::Ends(head, tail) => (
                Line::of_ends(head, tail)
                    .ok_or_else(|| format!("it is too long, and has no key or version; {FORM}"))?,
                true,
            ),
        };
        if key.is_empty() || key.len() > 1_000 || key.contains('\0') || version == 0 {
            return Err("a key has 1 to 1000 bytes, none of them zero, and a version is greater than 0".to_owned());
        }
        let is_mapped = |Tuple { key, .. }: &Tuple| {
            relations.iter().any(|known| (&known.0, &known.1) == (&key.resource.object_type, &key.relation))
        };
        let mut row = DerivedRow::default();
        for text in &relationships {
            match (self.parse)(text) {
                Ok(tuple) => row.made.push(tuple),
                Err(reason) => self.add_unreadable(text, RowError(reason), &mut row),
            }
        }
        if let Some(Tuple { key, .. }) = row.made.iter().find(|tuple| !row.has_failed() && !is_mapped(tuple)) {
            let of = &key.resource.object_type;
            return Err(format!("{of}#{} is not in the `relations` of the mapping; add it there", key.relation));
        }
        row.made.retain(is_mapped);
        row.uncertain.retain(is_mapped);
        let change =
            if relationships.is_empty() { row_change::Change::Gone(wire::RowGone {}) } else { row.into_change() };
        let table = TABLE.to_owned();
        let mut change = wire::RowChange { table, key, version, part: 0, change: Some(change), content: Vec::new() };
        let is_too_large = is_too_long || is_too_large(&change);
        if is_too_large {
            change.change = Some(row_change::Change::Fails(fail_for_size(change.change.take())));
        }
        Ok(LineChange { change, is_too_large, is_unread: matches!(text, LineText::Ends(..)) })
    }

    /// Adds what can be told of a relationship that cannot be read: the same with escaped ids, its attribute, or its names without
    /// the brackets.
    fn add_unreadable(&self, text: &str, error: RowError, row: &mut DerivedRow) {
        let text = with_escaped_ids(text).unwrap_or_else(|| text.to_owned());
        if let Ok(tuple) = (self.parse)(&text) {
            row.made.push(tuple);
            return row.fail_relationship(error);
        }
        let (head, subject) = text.split_once('@').unwrap_or((&text, ""));
        if let Ok(Tuple { key, .. }) = (self.parse)(&format!("{head}@bool:true"))
            && let Some(of) = self.mapping.attribute(&key.resource.object_type, &key.relation)
        {
            return row.fail_attribute(UnusableAttribute { holder: key.resource, name: key.relation, of }, error);
        }
        let bare = subject.split_once('[').and_then(|(subject, _)| (self.parse)(&format!("{head}@{subject}")).ok());
        row.uncertain.extend(bare);
        row.fail_relationship(error);
    }
}

/// The state of a row that is too large. It counts as unread, so the nodes keep its earlier restrictions.
fn fail_for_size(change: Option<row_change::Change>) -> wire::RowFails {
    let max_relationships = limits::RELATIONSHIPS_PER_ROW;
    let reason =
        format!("its line has more than {max_relationships} relationships or 1 MiB; divide it into several rows");
    let failed = wire::RowFails { reason, was_read: false, ..wire::RowFails::default() };
    match change {
        Some(row_change::Change::Gives(wire::RowGives { relationships, .. })) => {
            wire::RowFails { relationships, ..failed }
        }
        Some(row_change::Change::Fails(wire::RowFails { relationships, uncertain, .. })) => {
            wire::RowFails { relationships, uncertain, ..failed }
        }
        Some(row_change::Change::Gone(_) | row_change::Change::Waits(_)) | None => failed,
    }
}

/// A relationship with its ids as gateways and AuthZEN spell them; `None` if the text has no relationship's form.
fn with_escaped_ids(text: &str) -> Option<String> {
    let escaped = |object: &str| {
        let (object_type, id) = object.split_once(':')?;
        let is_kept = !needs_escape(id) || id == ObjectId::WILDCARD || ValueType::of_name(object_type).is_some();
        Some(if is_kept { object.to_owned() } else { format!("{object_type}:{}", IdEscaping::Full.escape(id)) })
    };
    let (resource, rest) = text.split_once('#')?;
    let (relation, subject) = rest.split_once('@')?;
    let (subject, rest) = subject.split_at(subject.find(['#', '[']).unwrap_or(subject.len()));
    Some(format!("{}#{relation}@{}{rest}", escaped(resource)?, escaped(subject)?))
}

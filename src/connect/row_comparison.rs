//! Compares a row of a connector's source (the external system that it reads) with the cluster's stored copy of that
//! row. A row *gives* the relationships that are derived from it, and these are compared too.

use std::collections::BTreeSet;

use quorate_convert::{from_timestamp, from_tuple, to_stored_tuple};
use quorate_core::caveat::ValueType;
use quorate_core::model::{CaveatUse, Tuple};
use quorate_wire::authzed::v1 as authzed;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::row_change;

use crate::row_relationships::relationships_of;

/// What the text of a row begins with that has no relationships because of an error.
pub(crate) const FAILED: &str = "error: ";

/// The relationships of a row as one text, which is equal for equal relationships.
pub(crate) type RelationshipsText = String;

/// How a row of the cluster relates to that of its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowMatch {
    /// It is as it should be.
    Same,
    /// It gives what it should, but what is stored beside it is outdated, or it failed and may succeed now.
    Stale,
    /// It gives something else, or should not be there, or is missing.
    Different,
}

impl RowMatch {
    /// Compares what a row should be with what is stored.
    pub(crate) fn compare(wanted: &wire::RowChange, stored: Option<&wire::SourceRow>) -> Self {
        use row_change::Change;
        let Some(stored) = stored else {
            return if matches!(wanted.change, Some(Change::Gone(_))) { Self::Same } else { Self::Different };
        };
        let relationships: &[authzed::Relationship] = match &wanted.change {
            Some(Change::Gone(_)) | None => return Self::Different,
            Some(Change::Gives(gives)) => &gives.relationships,
            Some(Change::Waits(_) | Change::Fails(_)) => &[],
        };
        let has_failed = match &wanted.change {
            Some(Change::Gives(gives)) => !gives.failure.is_empty(),
            other => matches!(other, Some(Change::Fails(_))),
        };
        // The nodes decide what a failed row still gives, by their schema: so they get it again.
        if has_failed && (relationships_of(wanted).next().is_some() || !stored.relationships.is_empty()) {
            let gives_all = text_of(relationships_of(wanted)) == text_of(stored.relationships.iter());
            return match stored.state() {
                _ if wanted.content != stored.content => Self::Different,
                wire::RowState::Dead if gives_all => Self::Same,
                _ => Self::Stale,
            };
        }
        let is_same = match stored.state() {
            wire::RowState::Applied | wire::RowState::ParkedForSchema | wire::RowState::Parked => {
                !has_failed && gives_same(relationships, &stored.relationships)
            }
            // The cluster may refuse a row that the mapping derives: that is listed, and not a difference.
            wire::RowState::Dead | wire::RowState::Retry | wire::RowState::Unspecified => {
                return if has_failed { Self::Same } else { Self::Stale };
            }
        };
        match is_same {
            false => Self::Different,
            true if wanted.content != stored.content => Self::Stale,
            true => Self::Same,
        }
    }
}

fn gives_same(wanted: &[authzed::Relationship], stored: &[authzed::Relationship]) -> bool {
    // The cluster sorts relationships, and writes contexts in its own way.
    wanted == stored || text_of(wanted.iter()) == text_of(stored.iter())
}

/// The relationships of a stored row.
pub(crate) fn text_of_row(row: &wire::SourceRow) -> RelationshipsText {
    match row.state() {
        // A row that waits for another row has no relationships, neither here nor in the database.
        wire::RowState::Applied | wire::RowState::Parked => text_of(row.relationships.iter()),
        wire::RowState::Unspecified
        | wire::RowState::ParkedForSchema
        | wire::RowState::Dead
        | wire::RowState::Retry => {
            format!("{FAILED}{}", row.reason)
        }
    }
}

/// The relationships that a mapping derives.
pub(crate) fn text_of_tuples(tuples: &[Tuple]) -> RelationshipsText {
    let wired: Vec<authzed::Relationship> = tuples.iter().map(from_tuple).collect();
    text_of(wired.iter())
}

pub(crate) fn text_of<'r>(relationships: impl Iterator<Item = &'r authzed::Relationship>) -> RelationshipsText {
    let text = |given: &authzed::Relationship| {
        let Ok(Tuple { key, qualifiers }) = to_stored_tuple(given.clone()) else { return format!("{given:?}") };
        let mut text = key.to_string();
        if let Some(CaveatUse { name, context_json }) = &qualifiers.caveat {
            let divider = if context_json.is_empty() { "" } else { ":" };
            text.push_str(&format!("[{name}{divider}{context_json}]"));
        }
        if let Some(time) = qualifiers.expires_at {
            text.push_str(&format!("[expiration:{}]", from_timestamp(time)));
        }
        text
    };
    // The nodes decide which marks a row needs.
    let is_mark = |given: &authzed::Relationship| {
        let value = given.subject.as_ref().and_then(|subject| subject.object.as_ref());
        value.is_some_and(|it| it.object_id == ValueType::UNKNOWN_ID && ValueType::of_name(&it.object_type).is_some())
    };
    // Sorted, and each only once.
    relationships
        .filter(|given| !is_mark(given))
        .map(text)
        .collect::<BTreeSet<String>>()
        .into_iter()
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use quorate_convert::from_subject;
    use quorate_core::model::{ObjectRef, Qualifiers, RelationName, SubjectRef, TimestampMs, TupleKey};

    use super::*;

    #[test]
    fn relationships_are_shown_as_commands_take_them() {
        let tuple = |id: &str, context: &str| {
            let caveat = CaveatUse { name: "office".to_owned(), context_json: context.to_owned() };
            let key = TupleKey {
                resource: ObjectRef::kept("document", id).expect("valid"),
                relation: RelationName::new("viewer").expect("valid"),
                subject: SubjectRef::kept("team", "red", "member").expect("valid"),
            };
            Tuple { key, qualifiers: Qualifiers { caveat: Some(caveat), expires_at: Some(TimestampMs(0)) } }
        };
        let expected = "document:a#viewer@team:red#member[office][expiration:1970-01-01T00:00:00Z] \
                        document:b#viewer@team:red#member[office:{\"floor\":2}][expiration:1970-01-01T00:00:00Z]";
        assert_eq!(text_of_tuples(&[tuple("b", "{\"floor\":2}"), tuple("a", ""), tuple("a", "")]), expected);
    }
    #[test]
    fn rows_are_compared_by_their_derived_relationships() {
        use row_change::Change;
        let tuple = |id: &str| {
            from_tuple(&Tuple::unqualified(TupleKey {
                resource: ObjectRef::kept("document", id).expect("valid"),
                relation: RelationName::new("viewer").expect("valid"),
                subject: SubjectRef::kept("user", "ada", "").expect("valid"),
            }))
        };
        let giving = |ids: &[&str], failure: &str| {
            let relationships = ids.iter().map(|id| tuple(id)).collect();
            Change::Gives(wire::RowGives { relationships, failure: failure.to_owned(), unknown: None })
        };
        let gives = |ids: &[&str]| giving(ids, "");
        let wanted = |change: Change| wire::RowChange { change: Some(change), ..wire::RowChange::default() };
        let stored = |state: wire::RowState, ids: &[&str], content: &[u8]| wire::SourceRow {
            state: state.into(),
            relationships: ids.iter().map(|id| tuple(id)).collect(),
            content: content.to_vec(),
            ..wire::SourceRow::default()
        };
        let gone = || Change::Gone(wire::RowGone {});
        let waits = || Change::Waits(wire::RowWaits::default());
        let fails = || Change::Fails(wire::RowFails::default());
        use wire::RowState::{Applied, Dead, Parked, ParkedForSchema};
        let mut marked = stored(Applied, &["a"], b"");
        marked.relationships[0].subject = Some(from_subject(&SubjectRef::new("int", "=unknown", "").expect("valid")));
        for (change, row, found) in [
            (gives(&["a", "b"]), Some(stored(Applied, &["b", "a"], b"")), RowMatch::Same),
            (gives(&["a"]), Some(stored(Applied, &["a", "b"], b"")), RowMatch::Different),
            (gives(&["a"]), Some(stored(ParkedForSchema, &["a"], b"")), RowMatch::Same),
            (gives(&["a"]), Some(stored(Applied, &["a"], b"old")), RowMatch::Stale),
            (gives(&["a"]), Some(stored(Dead, &[], b"")), RowMatch::Stale),
            (gives(&[]), None, RowMatch::Different),
            (waits(), Some(stored(Parked, &[], b"")), RowMatch::Same),
            (waits(), Some(stored(Applied, &["a"], b"")), RowMatch::Different),
            (waits(), Some(marked), RowMatch::Same),
            (fails(), Some(stored(Dead, &[], b"")), RowMatch::Same),
            (fails(), Some(stored(Applied, &[], b"")), RowMatch::Different),
            (gone(), Some(stored(Applied, &[], b"")), RowMatch::Different),
            (gone(), None, RowMatch::Same),
            (giving(&["a"], "why"), Some(stored(Dead, &["a"], b"")), RowMatch::Same),
            (giving(&["a"], "why"), Some(stored(Dead, &[], b"")), RowMatch::Stale),
            (giving(&["a"], "why"), Some(stored(Applied, &["a"], b"")), RowMatch::Stale),
            (fails(), Some(stored(Dead, &["a"], b"old")), RowMatch::Different),
        ] {
            assert_eq!(RowMatch::compare(&wanted(change.clone()), row.as_ref()), found, "{change:?} {row:?}");
        }
    }
}

//! Finds ids that the cluster and the application's table spell differently, such as `doc_7` and `7`, and the column
//! description that would make them match. Part of `quorate permission filter --verify`.
//!
//! Such a mismatch is easy to miss: grants through other columns still work, and only the bans stop working.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_core::engine::{ColumnStorage, ColumnType};
use quorate_core::model::unescape_id;

use super::filter_sample::{Row, TableColumn};
use super::filter_types;

/// The relationships of objects: by the object's id, each relation with the id of its subject.
pub(super) type Relationships = BTreeMap<String, BTreeSet<(String, String)>>;

/// An id of the cluster, and a cell that means it.
pub(super) struct Spelling<'a> {
    /// The position of the column.
    pub(super) column: usize,
    pub(super) id: &'a str,
    pub(super) cell: &'a str,
}

impl Spelling<'_> {
    pub(super) fn is_matched_in(&self, column: &TableColumn) -> bool {
        column.value(self.cell).is_some_and(|id| id == self.id)
    }
}

/// The ids that the cluster has for `rows`, and for the objects in their columns, whether the cells match them or not.
pub(super) fn find<'a>(columns: &[TableColumn], rows: &'a [Row], stored: &'a Relationships) -> Vec<Spelling<'a>> {
    let Some(id_column) = columns.first() else { return Vec::new() };
    let matched: BTreeSet<String> = rows.iter().filter_map(|row| id_column.value(row.cells[0].as_deref()?)).collect();
    let unmatched = stored.keys().filter(|id| !matched.contains(*id));
    let similar: HashMap<String, &String> =
        unmatched.flat_map(|id| loose_forms(id).into_iter().map(move |form| (form, id))).collect();
    let mut found = Vec::new();
    for row in rows {
        let Some(cell) = row.cells[0].as_deref() else { continue };
        let own = id_column.value(cell).and_then(|id| stored.get_key_value(&id)).map(|(id, _)| id);
        // Beside the id `7`, `d7` is most likely a row outside of the sample.
        let other = similar.get(&loose(cell)).copied().filter(|id| own.is_none() || loose(id) == loose(cell));
        found.extend(own.into_iter().chain(other).map(|id| Spelling { column: 0, id, cell }));
        let Some(relationships) = own.or(other).map(|id| &stored[id]) else { continue };
        for (at, column) in columns.iter().enumerate().skip(1).filter(|(_, column)| column.attribute.is_none()) {
            let Some(cell) = row.cells[at].as_deref() else { continue };
            let ids = relationships.iter().filter(|(relation, _)| Some(relation) == column.relation.as_ref());
            let spellings = ids.map(|(_, id)| Spelling { column: at, id, cell });
            found.extend(spellings.filter(|it| it.is_matched_in(column) || loose_forms(it.id).contains(&loose(cell))));
        }
    }
    found
}

/// What all spellings of an id have in common.
fn loose(text: &str) -> String {
    let text = text.trim().to_lowercase();
    let text = text.strip_prefix("\\x").or_else(|| text.strip_prefix("0x")).unwrap_or(&text);
    let text = if text.len() == 36 { text.replace('-', "") } else { text.to_owned() };
    text.trim_start_matches(['+', '0']).to_owned()
}

/// The loose forms of an id of the cluster: whole, and without what may be a prefix, as in `doc_7` or `d7`.
fn loose_forms(id: &str) -> Vec<String> {
    let text = unescape_id(id).unwrap_or_else(|| id.to_owned());
    let letters = text.find(|it: char| !it.is_ascii_alphabetic()).unwrap_or(text.len());
    let rest = text[letters..].strip_prefix(['_', '-', '|', '/', ':']).unwrap_or(&text[letters..]);
    let mut forms = vec![loose(id), loose(&text)];
    forms.extend((letters > 0 && !rest.is_empty()).then(|| loose(rest)));
    forms
}

/// `columns` with the descriptions under which all their `spellings` match. A column that has no such description stays as it is.
pub(super) fn correct(columns: &[TableColumn], spellings: &[Spelling<'_>]) -> Vec<TableColumn> {
    // Escapes are for all columns or none.
    let choices = [false, true].map(|escapes| -> Vec<TableColumn> {
        let corrected = |(at, column): (usize, &TableColumn)| {
            let column = TableColumn { escaped: column.escaped || escapes, ..column.clone() };
            let own: Vec<&Spelling<'_>> = spellings.iter().filter(|it| it.column == at).collect();
            let matches = |other: &TableColumn| own.iter().all(|it| it.is_matched_in(other));
            let unmatched = own.iter().find(|it| !it.is_matched_in(&column));
            unmatched.and_then(|it| descriptions(&column, it).into_iter().find(matches)).unwrap_or(column)
        };
        columns.iter().enumerate().map(corrected).collect()
    });
    let misspelled = |columns: &Vec<TableColumn>| {
        spellings
            .iter()
            .filter(|it| !it.is_matched_in(&columns[it.column]))
            .map(|it| it.column)
            .collect::<BTreeSet<_>>()
            .len()
    };
    choices.into_iter().min_by_key(misspelled).unwrap_or_default()
}

/// The descriptions that fit the type of `column`, and under which this cell matches its id; the nearest to its own first.
fn descriptions(column: &TableColumn, Spelling { id, cell, .. }: &Spelling<'_>) -> Vec<TableColumn> {
    let uuid = match cell.trim().len() {
        32 => ColumnType::UuidHex,
        34 => ColumnType::UuidBytes,
        _ => ColumnType::Uuid,
    };
    let given = &column.storage;
    let types = [given.column_type, Some(uuid), Some(ColumnType::Text)];
    let mut found = Vec::new();
    for column_type in types.into_iter().filter(|it| filter_types::has_type(column, *it)) {
        // The sample may lack the rows that need a given word, so words are dropped last.
        for choice in 0..8 {
            let [trim, lower, drops] = [1, 2, 4].map(|bit| choice & bit != 0);
            let (trim, lower) = (trim || given.trim && !drops, lower || given.lower && !drops);
            let storage = ColumnStorage { column_type, trim, lower, prefix: String::new(), ..given.clone() };
            let Some(prefix) = storage.to_id(cell, column.escaped).and_then(|it| id.strip_suffix(it.as_str())) else {
                continue;
            };
            let is_prefix = !prefix.starts_with(|it: char| !it.is_ascii_alphabetic()) && !prefix.contains([',', ':']);
            if (is_prefix || prefix == given.prefix)
                && (!(trim || lower) || matches!(column_type, None | Some(ColumnType::Text)))
            {
                found.push(TableColumn {
                    storage: ColumnStorage { prefix: prefix.to_owned(), ..storage },
                    ..column.clone()
                });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::permission::filter_description::flags;

    #[test]
    fn a_misspelled_id_is_found_with_its_remedy() {
        const UUID: &str = "0b4e28ba-2fa1-41d2-883f-0016d3cca427";
        for (cell, id, expected) in [
            ("a", "a", None),
            ("23", "123", None),
            ("plan", "floorplan", None),
            ("Ann", "ann", Some(Some("--id-type lower"))),
            (" Ann@x", "ann=40x", Some(Some("--id-type trim:lower --escaped-ids"))),
            ("7", "doc_7", Some(Some("--id-type prefix=doc_"))),
            ("0b4e28ba2fa141d2883f0016d3cca427", UUID, Some(Some("--id-type uuid-hex"))),
            ("\\x0b4e28ba2fa141d2883f0016d3cca427", UUID, Some(Some("--id-type uuid-bytes"))),
            ("7", "auth|7", Some(Some("--id-type 'prefix=auth|'"))),
            ("7", "007", Some(None)),
            ("ann", "Ann", Some(None)),
        ] {
            let storage = ColumnStorage::default();
            let columns = [TableColumn {
                relation: None,
                name: "id".to_owned(),
                attribute: None,
                storage,
                escaped: false,
                real: None,
            }];
            let rows = [Row { is_selected: true, cells: vec![Some(cell.to_owned())] }];
            let stored = Relationships::from([(id.to_owned(), BTreeSet::new())]);
            let spellings = find(&columns, &rows, &stored);
            let is_misspelled = spellings.iter().any(|it| !it.is_matched_in(&columns[0]));
            let remedy = is_misspelled.then(|| flags(&columns, &correct(&columns, &spellings)));
            assert_eq!(remedy.as_ref().map(Option::as_deref), expected, "{cell} {id}");
        }
    }
}

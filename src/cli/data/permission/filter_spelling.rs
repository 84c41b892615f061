//! Finds ids that the cluster and the table spell differently, and the column description that would make them equal.
//!
//! Such a fault hides: grants through other columns still work, and only the bans stop working.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_core::engine::{ColumnStorage, ColumnType};
use quorate_core::model::unescape_id;

use super::filter_sample::{Row, TableColumn};

/// The relationships of objects: by the object's id, each relation with the id of its subject.
pub(super) type Relationships = BTreeMap<String, BTreeSet<(String, String)>>;

/// An id of the cluster that a cell means, but does not match.
pub(super) struct Misspelling<'a> {
    pub(super) column: &'a TableColumn,
    pub(super) id: &'a str,
    pub(super) cell: &'a str,
    /// Whether the cluster also has the id that the cell matches, so that no column description can match both.
    has_twin: bool,
}

/// The misspelled ids of `rows`, and of the objects in their columns.
pub(super) fn find<'a>(columns: &'a [TableColumn], rows: &'a [Row], stored: &'a Relationships) -> Vec<Misspelling<'a>> {
    let Some((id_column, others)) = columns.split_first() else { return Vec::new() };
    let matched: BTreeSet<String> = rows.iter().filter_map(|row| id_column.value(row.cells[0].as_deref()?)).collect();
    let unmatched = stored.keys().filter(|id| !matched.contains(*id));
    let similar: HashMap<String, &String> =
        unmatched.flat_map(|id| loose_forms(id).into_iter().map(move |form| (form, id))).collect();
    let mut found = Vec::new();
    for row in rows {
        let Some(cell) = row.cells[0].as_deref() else { continue };
        let relationships = match (id_column.value(cell).and_then(|id| stored.get(&id)), similar.get(&loose(cell))) {
            (Some(relationships), twin) => {
                // Beside the id `7`, `d7` is most likely a row outside of the sample.
                let twin = twin.filter(|id| loose(id) == loose(cell));
                found.extend(twin.map(|&id| Misspelling { column: id_column, id, cell, has_twin: true }));
                relationships
            }
            (None, Some(&id)) => {
                found.push(Misspelling { column: id_column, id, cell, has_twin: false });
                &stored[id]
            }
            (None, None) => continue,
        };
        for (column, cell) in others.iter().zip(&row.cells[1..]).filter(|(column, _)| column.attribute.is_none()) {
            let Some(cell) = cell.as_deref() else { continue };
            let ids = relationships.iter().filter(|(relation, _)| Some(relation) == column.relation.as_ref());
            for (_, id) in ids {
                if column.value(cell).as_ref() != Some(id) && loose_forms(id).contains(&loose(cell)) {
                    found.push(Misspelling { column, id, cell, has_twin: false });
                }
            }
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

impl Misspelling<'_> {
    /// The flags under which the cell matches the id.
    pub(super) fn remedy(&self) -> Option<String> {
        if self.has_twin {
            return None;
        }
        let uuid = match self.cell.trim().len() {
            32 => (Some(ColumnType::UuidHex), Some("uuid-hex")),
            34 => (Some(ColumnType::UuidBytes), Some("uuid-bytes")),
            _ => (Some(ColumnType::Uuid), Some("uuid")),
        };
        for (column_type, type_name) in [(None, None), uuid, (Some(ColumnType::Integer), Some("integer"))] {
            for choice in 0..8 {
                let [trim, lower, escapes] = [1, 2, 4].map(|bit| choice & bit != 0);
                let storage = ColumnStorage { column_type, trim, lower, ..ColumnStorage::default() };
                let id = storage.to_id(self.cell, self.column.escaped || escapes);
                let Some(prefix) = id.and_then(|id| self.id.strip_suffix(id.as_str())) else { continue };
                if prefix.starts_with(|it: char| !it.is_ascii_alphabetic()) {
                    continue;
                }
                let prefix = (!prefix.is_empty()).then(|| format!("prefix={prefix}"));
                let words = [type_name, trim.then_some("trim"), lower.then_some("lower"), prefix.as_deref()];
                let description = words.into_iter().flatten().collect::<Vec<_>>().join(":");
                let description = if description.is_empty() { "text" } else { description.as_str() };
                let flag = match &self.column.relation {
                    None => format!("--id-type {description}"),
                    Some(relation) if *relation == self.column.name => format!("--columns {relation}:{description}"),
                    Some(relation) => format!("--columns {relation}={}:{description}", self.column.name),
                };
                return Some(if escapes { format!("{flag} --escaped-ids") } else { flag });
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("7", "007", Some(None)),
            ("ann", "Ann", Some(None)),
        ] {
            let storage = ColumnStorage::default();
            let columns =
                [TableColumn { relation: None, name: "id".to_owned(), attribute: None, storage, escaped: false }];
            let rows = [Row { is_selected: true, cells: vec![Some(cell.to_owned())] }];
            let stored = Relationships::from([(id.to_owned(), BTreeSet::new())]);
            let remedy = find(&columns, &rows, &stored).first().map(Misspelling::remedy);
            assert_eq!(remedy.as_ref().map(Option::as_deref), expected, "{cell} {id}");
        }
    }
}

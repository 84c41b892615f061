//! Classifies PostgreSQL's column types, as far as a connector's mapping (its rules that convert rows to relationships)
//! must distinguish them, and checks a table's mapping against such columns.

use crate::mapping::{BoundTable, Mapping, Problem, TableMapping};
use crate::row::{Column, ColumnKind, ElementKind};

/// The types that are not plain text: the type's OID, the OID of its array type, its name in `pg_type`, and its kind.
/// OIDs of built-in types are the same on all servers.
const KINDS: [(u32, u32, &str, ColumnKind); 14] = [
    (16, 1000, "bool", ColumnKind::Bool),
    (20, 1016, "int8", ColumnKind::Int),
    (21, 1005, "int2", ColumnKind::Int),
    (23, 1007, "int4", ColumnKind::Int),
    (26, 1028, "oid", ColumnKind::Int),
    (114, 199, "json", ColumnKind::Json),
    (700, 1021, "float4", ColumnKind::Double),
    (701, 1022, "float8", ColumnKind::Double),
    (1042, 1014, "bpchar", ColumnKind::Padded),
    (1082, 1182, "date", ColumnKind::Timestamp),
    (1114, 1115, "timestamp", ColumnKind::Timestamp),
    (1184, 1185, "timestamptz", ColumnKind::Timestamp),
    (1700, 1231, "numeric", ColumnKind::Double),
    (3802, 3807, "jsonb", ColumnKind::Json),
];
/// The OIDs of `text[]`, `varchar[]` and `uuid[]`.
const LISTS_OF_TEXT: [u32; 3] = [1009, 1015, 2951];
/// The greatest OID of a built-in type.
pub(super) const LAST_BUILT_IN: u32 = 9_999;

/// The kind of a column whose built-in type has this OID.
pub(super) fn kind_of(type_id: u32) -> ColumnKind {
    let one = KINDS.iter().find(|(id, ..)| *id == type_id).map(|(.., kind)| *kind);
    let list =
        || KINDS.iter().find(|(_, id, ..)| *id == type_id).map(|(.., kind)| ColumnKind::List(ElementKind::of(*kind)));
    let texts = || LISTS_OF_TEXT.contains(&type_id).then_some(ColumnKind::List(ElementKind::Text));
    one.or_else(list).or_else(texts).unwrap_or(ColumnKind::Text)
}

/// The kind of a column whose type has this name among the server's own types; `[]` stands before the name for arrays.
pub(super) fn kind_named(name: &str) -> ColumnKind {
    match name.strip_prefix("[]") {
        Some(name) => ColumnKind::List(ElementKind::of(kind_named(name))),
        None if name == "citext" => ColumnKind::Caseless,
        None => KINDS.iter().find(|(.., known, _)| *known == name).map_or(ColumnKind::Text, |(.., kind)| *kind),
    }
}

/// Checks the mapping of a table against its columns; `domains` says which of them have a domain as their type. Earlier
/// versions took the values of domains for text, and conditions that were written for them still do.
pub(super) fn bind(
    mapping: &Mapping,
    table: &TableMapping,
    columns: &[Column],
    domains: &[bool],
) -> Result<BoundTable, Vec<Problem>> {
    mapping.bind(table, columns).or_else(|problems| {
        let as_text = |(column, is_domain): (&Column, &bool)| Column {
            name: column.name.clone(),
            kind: if *is_domain { ColumnKind::Text } else { column.kind },
        };
        let texts: Vec<Column> = columns.iter().zip(domains).map(as_text).collect();
        mapping.bind(table, &texts).map_err(|_| problems)
    })
}

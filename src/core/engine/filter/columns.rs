//! Validates the columns of a database filter (a condition that selects the rows that a subject may see): which
//! relations and attributes can be columns of the application's table, and the names of those columns in the table.

use std::collections::{BTreeMap, BTreeSet};

use super::condition::Column;
use super::{FilterError, FilterQuery, TableStorage};
use crate::caveat::ValueType;
use crate::engine::check::member;
use crate::engine::plan::Plan;
use crate::model::{RelationName, TypeName};
use crate::schema::{AllowedSubject, AttributeHolder, Member, Rewrite, TypeRestriction};

/// The longest name in a query, with its qualifiers.
const MAX_NAME_BYTES: usize = 256;

/// The columns of a query, by their names in the schema.
pub(super) type Columns = BTreeMap<RelationName, Column>;

/// Checks the columns of a query, and returns those that the evaluation may compare.
pub(super) fn resolve(plan: &Plan, query: &FilterQuery) -> Result<Columns, FilterError> {
    let definition = &query.resources.resource_type;
    let mut columns = Columns::new();
    for name in &query.columns {
        member(plan, definition, name)?;
        let unfit = |reason| FilterError::UnfitColumn { definition: definition.clone(), name: name.clone(), reason };
        columns.insert(name.clone(), column(plan, definition, name).map_err(unfit)?);
    }
    let unfit = |column: String| move |reason| FilterError::UnfitStorage { column, reason };
    query.storage.of(&Column::Id).check(ValueType::String).map_err(unfit("the id".to_owned()))?;
    for name in query.storage.columns.keys().chain(query.fixed.keys()) {
        let checked = match columns.get(name) {
            Some(column) => query.storage.of(column).check(column.value_type()),
            None => Err("it is not among the columns of the request"),
        };
        checked.map_err(unfit(format!("`{name}`")))?;
    }
    // Compared with an attribute of the subject, a column would show that attribute's value. Ids show no more than checks do.
    for leaf in leaves(plan, query).into_iter().filter(|_| query.hides_subject) {
        if let Rewrite::Call(call) = leaf
            && call.attributes().any(|read| read.holder == AttributeHolder::Subject)
        {
            for read in call.attributes().filter(|read| read.holder == AttributeHolder::Object) {
                columns.remove(&read.name);
            }
        }
    }
    Ok(columns)
}

/// The column that a member of `definition` would be, or why it cannot be one.
pub(super) fn column(plan: &Plan, definition: &TypeName, name: &RelationName) -> Result<Column, &'static str> {
    let relation = plan.schema().member(definition.as_str(), name.as_str()).and_then(Member::written);
    let relation = relation.ok_or("it is computed, and has no relationships")?;
    match (relation.attribute, &relation.allowed[..]) {
        (Some(of), _) if of.is_set => Err("it is a set, and a column has one value"),
        (Some(of), _) => Ok(Column::Attribute(name.clone(), of.value)),
        (None, all) if all.iter().any(|it| it.caveat.is_some()) => Err("its relationships can have a caveat"),
        (None, all) if all.iter().any(|it| it.expires) => Err("its relationships can expire"),
        (None, [TypeRestriction { subject: AllowedSubject::Direct(_), .. }]) => Ok(Column::Relation(name.clone())),
        (None, _) => Err("it must take exactly one type, and neither wildcards nor usersets"),
    }
}

/// The types whose objects the filter can list: that of the rows, and those to which the permission has an arrow over a
/// column. Any other column is only compared with the subject. Depends on the schema alone.
pub fn listed_types(plan: &Plan, query: &FilterQuery) -> BTreeSet<TypeName> {
    let definition = &query.resources.resource_type;
    let mut types = BTreeSet::from([definition.clone()]);
    for leaf in leaves(plan, query) {
        if let Rewrite::Arrow { tupleset, .. } = leaf
            && query.columns.contains(tupleset)
        {
            let relation = plan.schema().member(definition.as_str(), tupleset.as_str()).and_then(Member::written);
            types.extend(relation.into_iter().flat_map(|it| &it.allowed).map(|it| it.subject.subject_type().clone()));
        }
    }
    types
}

/// The leaves of the permission, and of the permissions of the same object that it needs.
fn leaves<'a>(plan: &'a Plan, query: &'a FilterQuery) -> Vec<&'a Rewrite> {
    let definition = query.resources.resource_type.as_str();
    let mut leaves = Vec::new();
    let mut seen = BTreeSet::from([&query.resources.permission]);
    let mut waiting = vec![&query.resources.permission];
    while let Some(name) = waiting.pop() {
        let Some(Member::Permission(permission)) = plan.schema().member(definition, name.as_str()) else { continue };
        for leaf in permission.rewrite.leaves() {
            if let Rewrite::Computed(other) = leaf
                && seen.insert(other)
            {
                waiting.push(other);
            }
            leaves.push(leaf);
        }
    }
    leaves
}

/// What a table or an index calls the columns, and how it stores them. Each name is safe to quote.
#[derive(Debug, Clone)]
pub struct ColumnNames {
    id: String,
    others: BTreeMap<RelationName, String>,
    storage: TableStorage,
}

impl ColumnNames {
    /// The names for the `columns` of a query. Those that `renamed` lacks are called as in the schema.
    pub fn new(
        id: &str,
        columns: &BTreeSet<RelationName>,
        renamed: &BTreeMap<String, String>,
    ) -> Result<Self, FilterError> {
        let unfit = |name: &str, reason| FilterError::UnfitName { name: name.chars().take(80).collect(), reason };
        if let Some(name) = renamed.keys().find(|name| !columns.iter().any(|column| column.as_str() == *name)) {
            return Err(unfit(name, "it is given another name, but is not among the columns"));
        }
        let checked = |name: &str| {
            let is_plain =
                |part: &str| !part.is_empty() && part.chars().all(|it| it.is_alphanumeric() || "_-@ ".contains(it));
            if name.len() <= MAX_NAME_BYTES && name.split('.').all(is_plain) {
                return Ok(name.to_owned());
            }
            Err(unfit(name, "use up to 256 bytes of letters, digits, blanks, `_`, `-` and `@`, and `.` after a table"))
        };
        let named = |column: &RelationName| match renamed.get(column.as_str()) {
            None if column.as_str() == id => Err(unfit(id, "it is also the column of the id; rename one of them")),
            name => Ok((column.clone(), checked(name.map_or(column.as_str(), String::as_str))?)),
        };
        let others = columns.iter().map(named).collect::<Result<_, _>>()?;
        Ok(Self { id: checked(id)?, others, storage: TableStorage::default() })
    }

    /// With the `storage` of the same query.
    pub fn stored_as(self, storage: TableStorage) -> Self {
        Self { storage, ..self }
    }

    pub fn storage(&self) -> &TableStorage {
        &self.storage
    }

    /// The name of a column of the same query.
    pub(super) fn of(&self, column: &Column) -> &str {
        match column {
            Column::Id => &self.id,
            Column::Relation(name) | Column::Attribute(name, _) => {
                self.others.get(name).expect("a condition has only the columns of its query")
            }
        }
    }
}

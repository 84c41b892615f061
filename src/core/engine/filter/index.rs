//! Narrows a database filter by the relationships that its columns mirror: finds the objects with a given value in a
//! column, such as the documents whose `parent` is one folder. Also validates the *fixed values* of a request: columns
//! that have one value in all wanted rows, such as the tenant.

use std::collections::{BTreeMap, BTreeSet};

use super::condition::{Column, ColumnTest, Comparison, RowCondition};
use super::{FilterError, FilterQuery, columns};
use crate::caveat::ValueType;
use crate::engine::lookup::ExceptionSearch;
use crate::engine::plan::{MemberId, Plan};
use crate::model::{ObjectId, ObjectRef, RelationName, TypeName};
use crate::mutant::Mutant;

/// Columns with the one value that every selected row has, as conditions spell it.
pub(super) type FixedValues = Vec<(Column, String)>;

/// Checks the fixed values of a query.
pub(super) fn fixed_values(plan: &Plan, query: &FilterQuery) -> Result<FixedValues, FilterError> {
    let resolve = |(name, value): (&RelationName, &String)| {
        let unfit = |reason: &str| FilterError::UnfitValue { name: name.clone(), reason: reason.to_owned() };
        let column = columns::column(plan, &query.resources.resource_type, name).map_err(unfit)?;
        let value = match &column {
            Column::Attribute(_, of @ (ValueType::Bool | ValueType::Int | ValueType::Uint | ValueType::String)) => {
                let id = of.spell(value).map_err(|error| unfit(&error.to_string()))?;
                of.plain(&id).ok_or_else(|| unfit("it is not a value of the attribute"))?
            }
            Column::Attribute(..) => {
                return Err(unfit("only relations, strings, integers and booleans can be fixed"));
            }
            Column::Id | Column::Relation(_) if value == "*" || ObjectId::of_any(value).is_err() => {
                return Err(unfit("give the id of one object, without its type"));
            }
            Column::Id | Column::Relation(_) => value.clone(),
        };
        Ok((column, value))
    };
    query.fixed.iter().map(resolve).collect()
}

/// Finds rows by the relationships that their columns stand for.
pub(super) struct ColumnIndex {
    /// The columns that mean exactly their relationships, each with its relation and the type of its subjects.
    pub(super) relations: BTreeMap<RelationName, (MemberId, TypeName)>,
    /// How often a search was given up because it found too much.
    pub(super) abandoned: usize,
}

impl ColumnIndex {
    /// At most `most` objects, outside of which `condition` holds for none; `None` if no index finds so few.
    pub(super) fn candidates(
        &mut self,
        search: &mut ExceptionSearch<'_>,
        condition: &RowCondition,
        mut most: usize,
    ) -> Result<Option<BTreeSet<String>>, FilterError> {
        let mut found = BTreeSet::new();
        match condition {
            RowCondition::Constant(false) => {}
            RowCondition::All(parts) => {
                let mut fewest = None;
                for part in parts {
                    if let Some(ids) = self.candidates(search, part, most)? {
                        most = ids.len();
                        fewest = Some(ids);
                    }
                }
                return Ok(fewest);
            }
            RowCondition::Any(parts) => {
                for part in parts {
                    let Some(ids) = self.candidates(search, part, most)? else { return Ok(None) };
                    found.extend(ids);
                }
            }
            RowCondition::Test(ColumnTest { column: Column::Id, comparison: Comparison::In(ids), .. }) => {
                found.clone_from(ids);
            }
            RowCondition::Test(ColumnTest { column, comparison: Comparison::In(values), or_null }) => {
                let or_null = if Mutant::FilterNullIsNoCandidate.is_on() { false } else { *or_null };
                if or_null {
                    return Ok(None);
                }
                let Some((relation, subjects)) = self.subjects(column, values) else { return Ok(None) };
                for subject in subjects {
                    if !search.add_holders(relation, subject, &mut found, most)? {
                        break;
                    }
                }
            }
            RowCondition::Constant(true) | RowCondition::Test(_) => return Ok(None),
        }
        self.abandoned += usize::from(found.len() > most);
        Ok((found.len() <= most).then_some(found))
    }

    /// Whether the row of an object can have the `fixed` values.
    pub(super) fn can_have(
        &self,
        search: &mut ExceptionSearch<'_>,
        id: &ObjectId,
        fixed: &[(Column, String)],
    ) -> Result<bool, FilterError> {
        for (column, value) in fixed {
            if let Some((relation, subjects)) = self.subjects(column, [value])
                && !search.held(relation, id)?.iter().any(|held| subjects.contains(held))
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The relation of a column, and the subjects that it can name where the column has one of `values`.
    fn subjects<'v>(
        &self,
        column: &Column,
        values: impl IntoIterator<Item = &'v String>,
    ) -> Option<(MemberId, Vec<ObjectRef>)> {
        let (name, ids): (_, Vec<String>) = match column {
            Column::Id => return None,
            Column::Relation(name) => (name, values.into_iter().cloned().collect()),
            // Where the cluster could not read a value, the table can have any.
            Column::Attribute(name, of) => {
                let ids = values.into_iter().map(|value| of.spell(value).ok());
                (name, ids.chain([Some(ValueType::UNKNOWN_ID.to_owned())]).collect::<Option<_>>()?)
            }
        };
        let (relation, object_type) = self.relations.get(name)?;
        let subject =
            |id: &String| Some(ObjectRef { object_type: object_type.clone(), object_id: ObjectId::kept(id).ok()? });
        Some((*relation, ids.iter().map(subject).collect::<Option<_>>()?))
    }
}

impl RowCondition {
    /// The test that `column` has one of `values`.
    pub(super) fn among(column: Column, values: BTreeSet<String>) -> Self {
        Self::test(column, Comparison::In(values), false)
    }

    /// The same condition for rows that have the `fixed` values.
    pub(super) fn assuming(self, fixed: &[(Column, String)]) -> Self {
        if fixed.is_empty() {
            return self;
        }
        self.with_tests(&|test: ColumnTest| match (
            fixed.iter().find(|(column, _)| *column == test.column),
            &test.comparison,
        ) {
            (Some((_, value)), Comparison::In(values)) => Self::Constant(values.contains(value)),
            (Some((_, value)), Comparison::NotIn(values)) => Self::Constant(!values.contains(value)),
            (None, _) | (_, Comparison::Order(..)) => Self::Test(test),
        })
    }
}

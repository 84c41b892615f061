//! Builds database filters: a permission of one subject as a condition over the columns of the application's own table,
//! such as `owner = 'ann' OR parent IN ('a', 'b')`.
//!
//! Invariant: if the columns agree with the relationships, the condition is true for exactly the objects that a check
//! allows, including those that no relationship names. [`evaluation`] evaluates the permission for an unspecified
//! object, and [`comparisons`] its calls (operands that attributes decide); [`storage`] converts values to the table's
//! formats; [`sql`] and [`elasticsearch`] write the [`condition`] down.

mod columns;
mod comparisons;
mod condition;
mod elasticsearch;
mod error;
mod evaluation;
mod index;
mod sql;
mod sql_guards;
mod storage;

use std::collections::{BTreeMap, BTreeSet};

pub use columns::{ColumnNames, listed_types};
pub use condition::{Column, ColumnTest, Comparison, Order, RowCondition};
pub use elasticsearch::elasticsearch_query;
pub use error::FilterError;
pub use sql::{Placeholder, Sql, SqlDialect, SqlOptions};
pub use storage::{ColumnStorage, ColumnType, TableStorage};

use self::evaluation::OpenEvaluation;
pub(super) use self::evaluation::Thresholds;
use super::check::{member, refuse_attribute_of};
use super::lookup::ExceptionSearch;
use super::{CancelToken, CheckContext, CheckError, LookupError, Plan, ResourceQuery, suspension};
use crate::model::{RelationName, Tuple, limits};
use crate::mutant::Mutant;
use crate::store::TupleReader;

/// Which rows of a table may a subject see?
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilterQuery {
    /// The type of the rows, the permission and the subject.
    pub resources: ResourceQuery,
    /// The relations and attributes that the table has as columns, each with one value or none.
    pub columns: BTreeSet<RelationName>,
    /// Whether the ids of relationships are the escaped forms of those in the table.
    pub escaped_ids: bool,
    /// How the table stores the id and the columns.
    pub storage: TableStorage,
    /// The columns that have one value in all wanted rows, with the value as the cluster has it.
    pub fixed: BTreeMap<RelationName, String>,
    /// Whether the caller must not learn the values of the subject's attributes.
    pub hides_subject: bool,
}

impl FilterQuery {
    pub fn new(resources: ResourceQuery, columns: BTreeSet<RelationName>) -> Self {
        let (storage, fixed) = Default::default();
        Self { resources, columns, escaped_ids: false, storage, fixed, hides_subject: false }
    }

    /// Refuses contextual relationships of a column. The table does not have them, so a row would escape such a ban.
    pub fn refuse_contextual_columns(&self, contextual: &[Tuple]) -> Result<(), FilterError> {
        let definition = &self.resources.resource_type;
        let mut keys = contextual.iter().map(|tuple| &tuple.key);
        match keys.find(|key| key.resource.object_type == *definition && self.columns.contains(&key.relation)) {
            Some(key) => Err(FilterError::UnfitColumn {
                definition: definition.clone(),
                name: key.relation.clone(),
                reason: "the request has a contextual relationship of it",
            }),
            None => Ok(()),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowFilter {
    /// True for the rows that a check allows.
    pub condition: RowCondition,
    /// If rows were left out whose check is neither an allow nor a denial: the parameters that the context lacks. A caveat
    /// that fails has none.
    pub left_out: Option<BTreeSet<String>>,
}

/// The filter for `query`, as `view` shows the tuples.
pub fn filter(
    plan: &Plan,
    view: &dyn TupleReader,
    query: &FilterQuery,
    check_context: &CheckContext,
    cancel_token: &CancelToken,
) -> Result<RowFilter, FilterError> {
    filter_with(Thresholds::DEFAULT, plan, view, query, check_context, cancel_token)
}

pub(super) fn filter_with(
    thresholds: Thresholds,
    plan: &Plan,
    view: &dyn TupleReader,
    query: &FilterQuery,
    check_context: &CheckContext,
    cancel_token: &CancelToken,
) -> Result<RowFilter, FilterError> {
    let ResourceQuery { resource_type, permission, subject } = &query.resources;
    let wanted = member(plan, resource_type, permission)?;
    refuse_attribute_of(plan, resource_type, permission, subject)?;
    let columns = (columns::resolve(plan, query)?, index::fixed_values(plan, query)?);
    let search = ExceptionSearch::new(plan, view, subject, check_context, cancel_token)?;
    let suspended = suspension::since(&check_context.suspended, subject)?;
    let suspended = if Mutant::FilterIgnoresSuspensions.is_on() { None } else { suspended };
    if suspended.is_some() {
        return Ok(RowFilter { condition: RowCondition::Constant(false), left_out: None });
    }
    let mut evaluation = OpenEvaluation::new(plan, subject, columns, search, thresholds);
    let condition = evaluation.certain(wanted)?;
    // What is open may not matter, as for an administrator.
    let is_whole = evaluation.undecided().is_none()
        || match evaluation.possible(wanted) {
            Ok(possible) => possible.as_ref() == Some(&condition),
            Err(error @ FilterError::Lookup(LookupError::Check(CheckError::Abandoned))) => return Err(error),
            Err(_) => false,
        };
    let left_out = evaluation.undecided().filter(|_| !is_whole).cloned();
    Ok(RowFilter { condition: query.storage.convert(condition, query.escaped_ids), left_out })
}

impl RowFilter {
    /// The rows that pass both filters. If these differ, rows count as left out.
    pub fn and(self, other: Self) -> Result<Self, FilterError> {
        let is_whole = self.condition == other.condition && self.left_out.is_none() && other.left_out.is_none();
        let left_out = (!is_whole).then(|| self.left_out.into_iter().chain(other.left_out).flatten().collect());
        let differs = self.condition != other.condition;
        let condition =
            RowCondition::join(true, [self.condition].into_iter().chain(differs.then_some(other.condition)));
        if condition.values() > limits::FILTER_VALUES {
            return Err(FilterError::TooManyValues { column: None });
        }
        Ok(Self { condition, left_out })
    }
}

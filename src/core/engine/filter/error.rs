//! The errors of building a database filter: a condition that selects the rows that a subject may see.

use crate::engine::{CheckError, LookupError};
use crate::model::{Error, ErrorCode, RelationName, TypeName, limits};

/// Why there is no filter. None of these may be read as a filter that lets all rows pass.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    /// The evaluation failed, or a name is not in the schema.
    #[error(transparent)]
    Lookup(#[from] LookupError),
    /// A column cannot say all that the relation can.
    #[error("`{definition}#{name}` cannot be a column: {reason}; leave it out, and the filter names ids instead")]
    UnfitColumn { definition: TypeName, name: RelationName, reason: &'static str },
    /// A name of the table cannot be used.
    #[error("{name:?} cannot be the name of a column in a query: {reason}")]
    UnfitName {
        /// The name, shortened.
        name: String,
        reason: &'static str,
    },
    /// What the request says about a column's type cannot be right.
    #[error("the description of {column} cannot be used: {reason}")]
    UnfitStorage { column: String, reason: &'static str },
    /// A column cannot be fixed to that value.
    #[error("cannot fix the value of `{name}`: {reason}")]
    UnfitValue { name: RelationName, reason: String },
    /// The condition would be too long.
    #[error("the filter would have more than {} values; {}", limits::FILTER_VALUES, advice(.column.as_ref()))]
    TooManyValues {
        /// The column that would shorten it most.
        column: Option<RelationName>,
    },
}

fn advice(column: Option<&RelationName>) -> String {
    match column {
        Some(column) => {
            format!("a column `{column}` would shorten it: add it to the table, and name it in the request")
        }
        None => "no further column would shorten it: query first, and check the results in bulk".to_owned(),
    }
}

impl From<CheckError> for FilterError {
    fn from(error: CheckError) -> Self {
        Self::Lookup(error.into())
    }
}

impl From<FilterError> for Error {
    fn from(error: FilterError) -> Self {
        let message = error.to_string();
        match error {
            FilterError::Lookup(error) => error.into(),
            FilterError::UnfitColumn { definition, name, .. } => {
                Self::new(ErrorCode::InvalidArgument, message).with("definition_name", definition).with("column", name)
            }
            FilterError::UnfitName { .. } | FilterError::UnfitStorage { .. } => {
                Self::new(ErrorCode::InvalidArgument, message)
            }
            FilterError::UnfitValue { name, .. } => Self::new(ErrorCode::InvalidArgument, message).with("column", name),
            FilterError::TooManyValues { column } => {
                let error =
                    Self::new(ErrorCode::DepthExceeded, message).with("maximum_values_allowed", limits::FILTER_VALUES);
                column.into_iter().fold(error, |error, column| error.with("column", column))
            }
        }
    }
}

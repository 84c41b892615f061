//! List filters: the description of the application's table, and the condition that selects the rows that a subject
//! may see. `docs/develop/filters.md` has the rules.

use quorate_wire::quorate::v1::filter_column::Type;
use quorate_wire::quorate::v1::filter_plan::Kind;
use quorate_wire::quorate::v1::{FilterColumn, FilterFormat, FilterResourcesRequest, FilterResourcesResponse};

use crate::error::{Error, ErrorKind};
use crate::query::query_options;
use crate::relationships::Relationship;
use crate::requests::Subject;
use crate::validity::Validity;

/// The language of a [`Condition`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Dialect {
    /// With the placeholders `$1`, `$2` and so on.
    Postgresql,
    /// Also for MariaDB. With the placeholder `?`.
    Mysql,
    /// With the placeholder `?`.
    Sqlite,
    /// Also for OpenSearch. A query as JSON, without parameters.
    Elasticsearch,
}

/// How the table stores a [`Column`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ColumnType {
    /// A string.
    Text,
    /// An integer of any width.
    Integer,
    /// A number with double precision, or a decimal.
    Double,
    /// The database's type for flags; in MySQL and SQLite, 1 or 0.
    Boolean,
    /// The database's UUID type; in MySQL and SQLite, a string with hyphens.
    Uuid,
    /// A UUID as 32 hexadecimal digits.
    UuidHex,
    /// A UUID as 16 bytes.
    UuidBytes,
    /// A timestamp without a time zone, in UTC.
    Timestamp,
    /// A timestamp with a time zone.
    Timestamptz,
}

/// The column of an id, a relation or an attribute. If its description is wrong, a ban may match no row.
#[derive(Debug, Clone, PartialEq)]
pub struct Column {
    name: String,
    storage: FilterColumn,
}

impl Column {
    /// `name` may begin with the table's alias, as `d.folder_id` does.
    #[must_use]
    pub fn new(name: impl Into<String>, column_type: ColumnType) -> Self {
        let column_type = match column_type {
            ColumnType::Text => Type::Text,
            ColumnType::Integer => Type::Integer,
            ColumnType::Double => Type::Double,
            ColumnType::Boolean => Type::Boolean,
            ColumnType::Uuid => Type::Uuid,
            ColumnType::UuidHex => Type::UuidHex,
            ColumnType::UuidBytes => Type::UuidBytes,
            ColumnType::Timestamp => Type::Timestamp,
            ColumnType::Timestamptz => Type::Timestamptz,
        };
        Self { name: name.into(), storage: FilterColumn { r#type: column_type.into(), ..Default::default() } }
    }

    /// The column is never NULL.
    #[must_use]
    pub fn not_null(mut self) -> Self {
        self.storage.not_null = true;
        self
    }

    /// The cluster has the value in lower case.
    #[must_use]
    pub fn lower(mut self) -> Self {
        self.storage.lower = true;
        self
    }

    /// The cluster has the value without surrounding spaces.
    #[must_use]
    pub fn trim(mut self) -> Self {
        self.storage.trim = true;
        self
    }

    /// The cluster has `prefix` before the value.
    #[must_use]
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.storage.prefix = prefix.into();
        self
    }

    /// What a text or integer column has for a `bool` attribute, such as `Y` and `N`.
    #[must_use]
    pub fn flag_values(mut self, true_value: impl Into<String>, false_value: impl Into<String>) -> Self {
        self.storage.true_value = true_value.into();
        self.storage.false_value = false_value.into();
        self
    }
}

/// The query for a [`Condition`]. Its default consistency is that of a [`Check`](crate::Check).
#[derive(Debug, Clone)]
pub struct Filter {
    pub(crate) request: FilterResourcesRequest,
    pub(crate) contextual: Vec<Relationship>,
    pub(crate) validity: Validity,
}

impl Filter {
    /// Asks for the rows of `resource_type` on which `subject` has `permission`, in a table whose ids are in `id`.
    #[must_use]
    pub fn new(
        resource_type: impl Into<String>,
        permission: impl Into<String>,
        subject: impl Into<Subject>,
        dialect: Dialect,
        id: Column,
    ) -> Self {
        let format = match dialect {
            Dialect::Postgresql => FilterFormat::Postgresql,
            Dialect::Mysql => FilterFormat::Mysql,
            Dialect::Sqlite => FilterFormat::Sqlite,
            Dialect::Elasticsearch => FilterFormat::Elasticsearch,
        };
        let Subject(subject, validity) = subject.into();
        let request = FilterResourcesRequest {
            resource_object_type: resource_type.into(),
            permission: permission.into(),
            subject: Some(subject),
            format: format.into(),
            id_column: id.name,
            id_type: Some(id.storage),
            ..Default::default()
        };
        Self { request, contextual: Vec::new(), validity }
    }

    query_options!();

    /// The table has the relation or attribute `name` as a column. The condition then need not list the ids of the rows.
    #[must_use]
    pub fn column(mut self, name: impl Into<String>, column: Column) -> Self {
        let name: String = name.into();
        self.request.column_names.insert(name.clone(), column.name);
        self.request.column_types.insert(name.clone(), column.storage);
        self.request.columns.push(name);
        self
    }

    /// Selects only the rows in which the [column](Self::column) of `name` has `value`, spelled as the cluster has it.
    #[must_use]
    pub fn fixed(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.request.fixed_values.insert(name.into(), value.into());
        self
    }

    /// Relationships have the table's ids in escaped form: `a=40b` for `a@b`. Spell the ids of the subject and of
    /// contextual relationships with [`escape_id`](crate::ids::escape_id).
    #[must_use]
    pub fn escaped_ids(mut self) -> Self {
        self.request.escaped_ids = true;
        self
    }

    /// For PostgreSQL: the query has `count` parameters before this filter, including those of other filters.
    #[must_use]
    pub fn placeholder_offset(mut self, count: u32) -> Self {
        self.request.placeholder_offset = count;
        self
    }
}

/// A condition that is true for the rows that the subject may see. Combine it with others only by `AND`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// SQL for `WHERE`, or a query for Elasticsearch. Never empty.
    pub text: String,
    /// Bind each as a string, in this order.
    pub parameters: Vec<String>,
    /// The state that the condition is about.
    pub zookie: String,
    /// Whether rows may be left out because no check could decide them.
    pub is_incomplete: bool,
    /// The caveat parameters that the context lacks.
    pub missing_context: Vec<String>,
}

impl Condition {
    pub(crate) fn new(response: FilterResourcesResponse) -> Result<Self, Error> {
        let (text, parameters) = match response.sql {
            Some(sql) => (sql.condition, sql.parameters),
            None => (response.elasticsearch_query, Vec::new()),
        };
        if text.is_empty() {
            return Err(Error::new(ErrorKind::Internal, "the answer has no condition"));
        }
        let missing_context = response.missing_required_context;
        if !missing_context.is_empty() && response.filter.is_some_and(|plan| plan.kind() == Kind::AlwaysDenied) {
            let message =
                format!("this filter would select no row, because the context lacks {}", missing_context.join(", "));
            return Err(Error::new(ErrorKind::InvalidInput, message));
        }
        Ok(Self {
            text,
            parameters,
            zookie: response.filtered_at.unwrap_or_default().token,
            is_incomplete: response.incomplete,
            missing_context,
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::quorate::v1::{FilterPlan, SqlFilter};

    use super::*;

    #[test]
    fn an_answer_that_could_select_forbidden_rows_is_an_error() {
        for (condition, is_accepted) in [("1 = 0", true), ("", false)] {
            let sql = Some(SqlFilter { condition: condition.to_owned(), ..Default::default() });
            let response = FilterResourcesResponse { sql, ..Default::default() };
            assert_eq!(Condition::new(response).is_ok(), is_accepted, "{condition:?}");
        }
    }

    #[test]
    fn a_filter_that_is_empty_for_lack_of_a_value_is_an_error() {
        let condition = |kind: Kind, missing: &[&str]| {
            Condition::new(FilterResourcesResponse {
                sql: Some(SqlFilter { condition: "1 = 0".to_owned(), ..Default::default() }),
                filter: Some(FilterPlan { kind: kind.into(), ..Default::default() }),
                missing_required_context: missing.iter().map(ToString::to_string).collect(),
                ..Default::default()
            })
        };
        assert!(condition(Kind::AlwaysDenied, &["ip", "hour"]).unwrap_err().to_string().ends_with("lacks ip, hour"));
        assert!(condition(Kind::AlwaysDenied, &[]).is_ok() && condition(Kind::Conditional, &["ip"]).is_ok());
    }
}

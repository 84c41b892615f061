//! Samples rows of the application's table for `quorate permission filter --verify`, and records whether the filter (a
//! condition for that table) selects each row. PostgreSQL runs the filter itself; for a CSV file, this module evaluates
//! it.

use std::cmp::Ordering;
use std::path::Path;
use std::time::Duration;

use prost_types::value::Kind as ValueKind;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::input_file;
use quorate_connect::postgres::{ApplicationUrl, CatalogColumn, SampleQuery};
use quorate_core::caveat::ValueType;
use quorate_core::engine::ColumnStorage;
use quorate_core::model::UtcTime;
use quorate_core::schema::Schema;
use quorate_validation::text_format::{plain_values, table};
use quorate_wire::quorate::v1::filter_operand::Node;
use quorate_wire::quorate::v1::filter_plan::Kind;
use quorate_wire::quorate::v1::{FilterColumn, FilterOperand, FilterPlan, FilterResourcesRequest, SqlFilter};

use super::filter_types;

/// How exports write NULL.
const NULLS: [&str; 3] = ["", "NULL", "\\N"];

/// A column of the table, as the request describes it.
#[derive(Clone)]
pub(super) struct TableColumn {
    /// The relation or attribute; `None` for the id.
    pub(super) relation: Option<String>,
    pub(super) name: String,
    pub(super) attribute: Option<ValueType>,
    pub(super) storage: ColumnStorage,
    pub(super) escaped: bool,
    /// `None` without a catalog.
    pub(super) real: Option<CatalogColumn>,
}

pub(super) struct Row {
    pub(super) is_selected: bool,
    /// One for each column, the id first.
    pub(super) cells: Vec<Option<String>>,
}

impl TableColumn {
    /// The id, and then the columns of `request`.
    pub(super) fn all(request: &FilterResourcesRequest, schema: &Schema) -> Result<Vec<Self>, Failure> {
        let column =
            |relation: Option<&String>, name: &str, described: Option<&FilterColumn>| -> Result<Self, Failure> {
                let attribute = relation.and_then(|relation| schema.attribute(&request.resource_object_type, relation));
                let storage = described.map(quorate_convert::to_column_storage).transpose();
                Ok(Self {
                    relation: relation.cloned(),
                    name: name.to_owned(),
                    attribute: attribute.map(|it| it.value),
                    storage: storage.map_err(|error| Failure::usage(error.to_string()))?.unwrap_or_default(),
                    escaped: request.escaped_ids,
                    real: None,
                })
            };
        let id = if request.id_column.is_empty() { "id" } else { request.id_column.as_str() };
        let others = request.columns.iter().map(|relation| {
            let name = request.column_names.get(relation).unwrap_or(relation);
            column(Some(relation), name, request.column_types.get(relation))
        });
        [column(None, id, request.id_type.as_ref())].into_iter().chain(others).collect()
    }

    /// A cell as the cluster has it: an id, or the plain value of an attribute. `None` if the cell is not of the column's type.
    pub(super) fn value(&self, cell: &str) -> Option<String> {
        match (self.attribute, self.storage.flag()) {
            (None, _) => self.storage.to_id(cell, self.escaped),
            (Some(ValueType::String), _) => self.storage.to_id(cell, false),
            (Some(ValueType::Bool), Some((_, spellings))) => {
                let cell = self.storage.to_id(cell, false)?;
                spellings.iter().find(|(_, it)| *it == cell).map(|(flag, _)| flag.to_string())
            }
            (Some(of), _) => plain(of, cell.trim()),
        }
    }
}

/// The one spelling of a value that a database has written.
pub(super) fn plain(of: ValueType, text: &str) -> Option<String> {
    let in_utc = || of.spell(&format!("{}Z", text.replacen(' ', "T", 1))).ok();
    of.plain(&of.spell(text).ok().or_else(in_utc).or_else(|| plain_values::spell(of, text, None).ok())?)
}

/// At most `rows` rows that the filter selects, and as many others. Gives `columns` their real types. If one of these is not the
/// described type, the filter may not even run, and the sample has any rows.
pub(super) async fn from_postgres(
    (url, table): (&ApplicationUrl, &str),
    columns: &mut [TableColumn],
    sql: &SqlFilter,
    rows: usize,
    timeout: Duration,
) -> Result<Vec<Row>, Failure> {
    let unreadable = |error| Failure::new(format!("cannot read {table}: {error}"));
    let names: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let query = SampleQuery { table, search_path: url.search_path.as_deref(), columns: &names, rows, timeout };
    for (column, real) in columns.iter_mut().zip(query.catalog(&url.address).await.map_err(unreadable)?) {
        column.real = real;
    }
    let sample = if columns.iter().all(|column| filter_types::has_type(column, column.storage.column_type)) {
        query.run(&url.address, &sql.condition, &sql.parameters).await
    } else {
        query.run(&url.address, "TRUE", &[]).await
    };
    let sample = sample.map_err(unreadable)?;
    if sample.iter().any(|(_, cells)| cells.len() != columns.len()) {
        return Err(Failure::new(format!(
            "cannot read {table}: the server returned other columns than it was asked for"
        )));
    }
    Ok(sample.into_iter().map(|(is_selected, cells)| Row { is_selected, cells }).collect())
}

/// The first `rows` rows of a file. The `plan` must have the ids of the cluster.
pub(super) fn from_csv(
    file: &Path,
    columns: &[TableColumn],
    plan: &FilterPlan,
    rows: usize,
) -> Result<Vec<Row>, Failure> {
    let unusable = |problem: String| Failure::usage(problem).at(file.display());
    let names: Vec<&str> = columns.iter().map(|column| column.name.rsplit('.').next().unwrap_or_default()).collect();
    let lines = table::read_cells(input_file::open(file)?.0, &names, rows).map_err(|it| unusable(it.to_string()))?;
    let cell = |text: &String| (!NULLS.contains(&text.as_str())).then(|| text.clone());
    let row = |(_, texts): &(u64, Vec<String>)| Row { is_selected: false, cells: texts.iter().map(cell).collect() };
    let mut sample: Vec<Row> = lines.iter().map(row).collect();
    // A flag that only lacks its description is no fault of the file.
    let mut columns = columns.to_vec();
    filter_types::correct(&mut columns, &sample);
    for ((line, _), row) in lines.iter().zip(&mut sample) {
        let mut values = Vec::new();
        for (column, cell) in columns.iter().zip(&row.cells) {
            let value = cell.as_deref().map(|cell| column.value(cell).ok_or(cell)).transpose();
            let misfit = |cell| unusable(format!("line {line}: {cell:?} is not of the type of `{}`", column.name));
            values.push((column, value.map_err(misfit)?));
        }
        row.is_selected = match (plan.kind(), &plan.condition) {
            (Kind::AlwaysAllowed, _) => true,
            (Kind::Conditional, Some(condition)) => holds(condition, &values) == Some(true),
            _ => false,
        };
    }
    Ok(sample)
}

/// Evaluates a plan as SQL would: `None` is NULL.
fn holds(operand: &FilterOperand, row: &[(&TableColumn, Option<String>)]) -> Option<bool> {
    let Some(Node::Expression(expression)) = &operand.node else { return None };
    let (operator, operands) = (expression.operator.as_str(), &expression.operands[..]);
    match (operator, operands) {
        ("not", [inner]) => holds(inner, row).map(|value| !value),
        ("and" | "or", _) => {
            let deciding = Some(operator == "or");
            let values: Vec<Option<bool>> = operands.iter().map(|it| holds(it, row)).collect();
            if values.contains(&deciding) { deciding } else { (!values.contains(&None)).then_some(operator == "and") }
        }
        (_, [left, right]) => {
            let (Node::Variable(variable), Node::Value(value)) = (leaf(left)?, leaf(right)?) else { return None };
            let relation = variable.strip_prefix("request.resource.attr.");
            let (column, cell) = row.iter().find(|(column, _)| column.relation.as_deref() == relation)?;
            let order = |value: &prost_types::Value| compare(column.attribute, cell.as_deref()?, value.kind.as_ref()?);
            match (operator, value.kind.as_ref()?) {
                ("eq" | "ne", ValueKind::NullValue(_)) => Some(cell.is_none() == (operator == "eq")),
                ("in", ValueKind::ListValue(list)) => {
                    cell.is_some().then(|| list.values.iter().any(|it| order(it) == Some(Ordering::Equal)))
                }
                ("eq", _) => order(value).map(Ordering::is_eq),
                ("lt", _) => order(value).map(Ordering::is_lt),
                ("le", _) => order(value).map(Ordering::is_le),
                ("gt", _) => order(value).map(Ordering::is_gt),
                ("ge", _) => order(value).map(Ordering::is_ge),
                _ => None,
            }
        }
        _ => None,
    }
}

/// A side of a comparison, without the `timestamp` around it.
fn leaf(operand: &FilterOperand) -> Option<&Node> {
    match operand.node.as_ref()? {
        Node::Expression(conversion) => conversion.operands.first()?.node.as_ref(),
        node => Some(node),
    }
}

fn compare(of: Option<ValueType>, cell: &str, value: &ValueKind) -> Option<Ordering> {
    match (value, of) {
        (ValueKind::BoolValue(value), _) => Some(cell.parse::<bool>().ok()?.cmp(value)),
        (ValueKind::NumberValue(value), _) => cell.parse::<f64>().ok()?.partial_cmp(value),
        (ValueKind::StringValue(value), Some(ValueType::Int | ValueType::Uint)) => {
            Some(cell.parse::<i128>().ok()?.cmp(&value.parse().ok()?))
        }
        (ValueKind::StringValue(value), Some(ValueType::Timestamp)) => {
            Some(UtcTime::parse(cell)?.cmp(&UtcTime::parse(value)?))
        }
        (ValueKind::StringValue(value), _) => Some(cell.cmp(value.as_str())),
        _ => None,
    }
}

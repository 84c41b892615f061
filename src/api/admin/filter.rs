//! The gRPC handler of `quorate.v1.FilterService`: returns a permission as a condition with which an application
//! selects the permitted objects in its own database.

use std::collections::BTreeSet;

use prost_types::value::Kind as ValueKind;
use prost_types::{ListValue, Value};
use quorate_convert::{to_column_storage, to_permission, to_resource_query};
use quorate_core::caveat::{CaveatContext, ValueType};
use quorate_core::engine::{
    Column, ColumnNames, ColumnStorage, ColumnTest, ColumnType, Comparison, FilterQuery, Order, Placeholder,
    RowCondition, RowFilter, Sql, SqlDialect, SqlOptions, TableStorage, elasticsearch_query,
};
use quorate_core::model::{Error, ErrorCode, Language};
use quorate_runtime::request_attributes::note_request;
use quorate_service::QueryState;
use quorate_wire::authzed::v1::LookupResourcesRequest;
use quorate_wire::quorate::v1::filter_operand::Node;
use quorate_wire::quorate::v1::filter_plan::Kind;
use quorate_wire::quorate::v1::filter_service_server::FilterService;
use quorate_wire::quorate::v1::{
    FilterExpression, FilterFormat, FilterOperand, FilterPlan, FilterResourcesRequest, FilterResourcesResponse,
    SqlFilter,
};
use tonic::{Request, Response, Status};

use super::Handlers;
use crate::audit::summary;
use crate::authzed::{read_call, to_consistency, to_zed_token};
use crate::headers::{contextual_tuples, respond};
use crate::key_binding::{binding, redact_error};
use crate::to_status;

impl FilterService for Handlers {
    async fn filter_resources(
        &self,
        request: Request<FilterResourcesRequest>,
    ) -> Result<Response<FilterResourcesResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let contextual = contextual_tuples(call.language, request.metadata()).map_err(to_status)?;
        let request = request.into_inner();
        let (query, context) = to_query(call.language, &request).map_err(to_status)?;
        note_request(|| summary::with_contextual(summary::resources(&query.resources), &contextual));
        let format = to_format(&request, &query).map_err(to_status)?;
        let needs_id = needs_id(&request, &format);
        let consistency = to_consistency(request.consistency).map_err(to_status)?;
        let state = QueryState { consistency: &consistency, contextual: &contextual };
        let write = move |filter| from_filter(filter, &format, needs_id);
        let answer = self.services.lookups.filter(call, state, (query, context), &binding, write).await;
        let answer = answer.map_err(|error| to_status(redact_error(&binding, error)))?;
        let message = FilterResourcesResponse { filtered_at: Some(to_zed_token(answer.zookie)), ..answer.filter };
        Ok(respond(message, answer.raised.as_ref()))
    }
}

/// How the condition is to be written.
enum Format {
    Plan(TableStorage),
    Sql(ColumnNames, SqlOptions),
    Elasticsearch(ColumnNames),
}

fn to_query(language: Language, request: &FilterResourcesRequest) -> Result<(FilterQuery, CaveatContext), Error> {
    let lookup = LookupResourcesRequest {
        resource_object_type: request.resource_object_type.clone(),
        permission: request.permission.clone(),
        subject: request.subject.clone(),
        context: request.context.clone(),
        ..LookupResourcesRequest::default()
    };
    let (resources, context) = to_resource_query(language, &lookup)?;
    let columns = request.columns.iter().map(|name| to_permission(language, name)).collect::<Result<_, _>>()?;
    let mut query = FilterQuery { escaped_ids: request.escaped_ids, ..FilterQuery::new(resources, columns) };
    query.storage.id = request.id_type.as_ref().map(to_column_storage).transpose()?;
    for (name, column) in &request.column_types {
        query.storage.columns.insert(to_permission(language, name)?, to_column_storage(column)?);
    }
    for (name, value) in &request.fixed_values {
        query.fixed.insert(to_permission(language, name)?, value.clone());
    }
    Ok((query, context))
}

fn to_format(request: &FilterResourcesRequest, query: &FilterQuery) -> Result<Format, Error> {
    let invalid = |message: &'static str| Error::new(ErrorCode::InvalidArgument, message);
    let names = |default_id| {
        let id = if request.id_column.is_empty() { default_id } else { request.id_column.as_str() };
        ColumnNames::new(id, &query.columns, &request.column_names.clone().into_iter().collect())
            .map(|names| names.stored_as(query.storage.clone()))
    };
    let needs_sql = |it: &ColumnStorage| it.lower || it.trim || it.column_type == Some(ColumnType::UuidBytes);
    let only_sql = query.storage.id.iter().chain(query.storage.columns.values()).any(needs_sql);
    let dialect = match FilterFormat::try_from(request.format) {
        Ok(FilterFormat::Unspecified | FilterFormat::Plan | FilterFormat::Elasticsearch) if only_sql => {
            return Err(invalid(
                "only SQL can apply `lower` and `trim`, or compare UUIDs as bytes; ask for SQL, or use a field that has the \
                 value as the cluster has it",
            ));
        }
        Ok(FilterFormat::Unspecified | FilterFormat::Plan) => return Ok(Format::Plan(query.storage.clone())),
        Ok(FilterFormat::Elasticsearch) => return Ok(Format::Elasticsearch(names("_id")?)),
        Ok(FilterFormat::Postgresql) => SqlDialect::Postgresql,
        Ok(FilterFormat::Mysql) => SqlDialect::Mysql,
        Ok(FilterFormat::Sqlite) => SqlDialect::Sqlite,
        Err(_) => return Err(invalid("this version does not know the format; ask for a plan, SQL or Elasticsearch")),
    };
    let placeholder = match request.placeholder.as_str() {
        "" => None,
        "$1" => Some(Placeholder::Numbered),
        "?" => Some(Placeholder::QuestionMark),
        "%s" => Some(Placeholder::PercentS),
        ":p1" => Some(Placeholder::Colon),
        "@p1" => Some(Placeholder::At),
        "%(p1)s" => Some(Placeholder::PercentName),
        _ => return Err(invalid("placeholder must be `$1`, `?`, `%s`, `:p1`, `@p1` or `%(p1)s`, or be left out")),
    };
    let FilterResourcesRequest { placeholder_offset, native_ids, .. } = *request;
    Ok(Format::Sql(names("id")?, SqlOptions { dialect, placeholder, placeholder_offset, native_ids }))
}

/// Whether the condition must also test that the row's id is not NULL.
///
/// The test is added only if the request mentions the id column (`id_column`, `id_type`), and does not declare it `not_null`.
/// Otherwise the table may have no such column. Without the test, a row whose id is NULL can still match a condition that
/// ignores the id, such as `owner = 'tom'`.
fn needs_id(request: &FilterResourcesRequest, format: &Format) -> bool {
    let (is_named, is_described) = (!request.id_column.is_empty(), request.id_type.is_some());
    let can_lack = match format {
        Format::Plan(_) => is_described,
        Format::Sql(..) => is_named || is_described,
        Format::Elasticsearch(_) => is_named && request.id_column != "_id",
    };
    can_lack && !request.id_type.as_ref().is_some_and(|id| id.not_null)
}

fn from_filter(
    RowFilter { condition, left_out }: RowFilter,
    format: &Format,
    needs_id: bool,
) -> FilterResourcesResponse {
    let condition = match format {
        Format::Plan(table) => table.within_types(condition, false),
        Format::Elasticsearch(names) => names.storage().within_types(condition, true),
        Format::Sql(..) => condition,
    };
    let condition = if needs_id { condition.with_id() } else { condition };
    let kind = match condition {
        RowCondition::Constant(true) => Kind::AlwaysAllowed,
        RowCondition::Constant(false) => Kind::AlwaysDenied,
        RowCondition::All(_) | RowCondition::Any(_) | RowCondition::Test(_) => Kind::Conditional,
    };
    let mut plan = FilterPlan { kind: kind.into(), condition: None };
    let mut message = FilterResourcesResponse {
        column_types_applied: true,
        incomplete: left_out.is_some(),
        missing_required_context: left_out.into_iter().flatten().collect(),
        ..FilterResourcesResponse::default()
    };
    match format {
        Format::Plan(table) => plan.condition = (kind == Kind::Conditional).then(|| from_condition(&condition, table)),
        Format::Sql(names, options) => {
            let Sql { condition, parameters } = Sql::new(condition, names, *options);
            let parameter_names = options.parameter_names(parameters.len());
            message.sql = Some(SqlFilter { condition, parameters, parameter_names });
        }
        Format::Elasticsearch(names) => {
            message.elasticsearch_query = elasticsearch_query(&condition, names).to_string()
        }
    }
    FilterResourcesResponse { filter: Some(plan), ..message }
}

// A condition as a plan of Cerbos. Its adapters translate a plan word for word, and engines differ in what `not` makes of
// NULL, so each test says what it means for NULL.

fn from_condition(condition: &RowCondition, table: &TableStorage) -> FilterOperand {
    match condition {
        RowCondition::Constant(value) => constant(ValueKind::BoolValue(*value)),
        RowCondition::All(parts) => expression("and", parts.iter().map(|part| from_condition(part, table))),
        RowCondition::Any(parts) => expression("or", parts.iter().map(|part| from_condition(part, table))),
        RowCondition::Test(test) => from_test(test, table.of(&test.column)),
    }
}

fn from_test(ColumnTest { column, comparison, or_null }: &ColumnTest, storage: &ColumnStorage) -> FilterOperand {
    let beside_null = |operator| expression(operator, [variable(column), constant(ValueKind::NullValue(0))]);
    let test = match comparison {
        Comparison::In(values) if values.is_empty() => return beside_null("eq"),
        Comparison::NotIn(values) if values.is_empty() => return beside_null("ne"),
        Comparison::In(values) => among(column, storage, values),
        Comparison::NotIn(values) if *or_null || *column == Column::Id || storage.not_null => {
            expression("not", [among(column, storage, values)])
        }
        Comparison::NotIn(values) => {
            expression("and", [beside_null("ne"), expression("not", [among(column, storage, values)])])
        }
        Comparison::Order(Order::Less, value) => compare("lt", column, storage, value),
        Comparison::Order(Order::AtMost, value) => compare("le", column, storage, value),
        Comparison::Order(Order::Greater, value) => compare("gt", column, storage, value),
        Comparison::Order(Order::AtLeast, value) => compare("ge", column, storage, value),
    };
    if *or_null { expression("or", [test, beside_null("eq")]) } else { test }
}

fn among(column: &Column, storage: &ColumnStorage, values: &BTreeSet<String>) -> FilterOperand {
    match values.first() {
        Some(only) if values.len() == 1 => compare("eq", column, storage, only),
        // Adapters take a time only in a comparison.
        Some(_) if column.value_type() == ValueType::Timestamp => {
            expression("or", values.iter().map(|value| compare("eq", column, storage, value)))
        }
        Some(_) | None => {
            let values = values.iter().map(|value| Value { kind: Some(typed(column, storage, value)) }).collect();
            expression("in", [variable(column), constant(ValueKind::ListValue(ListValue { values }))])
        }
    }
}

fn compare(operator: &str, column: &Column, storage: &ColumnStorage, value: &str) -> FilterOperand {
    let is_time = column.value_type() == ValueType::Timestamp;
    let sides = [variable(column), constant(typed(column, storage, value))];
    expression(operator, sides.map(|side| if is_time { expression("timestamp", [side]) } else { side }))
}

fn typed(column: &Column, storage: &ColumnStorage, value: &str) -> ValueKind {
    let json = storage.json(column, value);
    let typed = json.as_bool().map(ValueKind::BoolValue).or_else(|| json.as_f64().map(ValueKind::NumberValue));
    typed.unwrap_or_else(|| ValueKind::StringValue(value.to_owned()))
}

fn variable(column: &Column) -> FilterOperand {
    let name = match column {
        Column::Id => "request.resource.id".to_owned(),
        Column::Relation(name) | Column::Attribute(name, _) => format!("request.resource.attr.{name}"),
    };
    FilterOperand { node: Some(Node::Variable(name)) }
}

fn constant(kind: ValueKind) -> FilterOperand {
    FilterOperand { node: Some(Node::Value(Value { kind: Some(kind) })) }
}

fn expression(operator: &str, operands: impl IntoIterator<Item = FilterOperand>) -> FilterOperand {
    let expression = FilterExpression { operator: operator.to_owned(), operands: operands.into_iter().collect() };
    FilterOperand { node: Some(Node::Expression(expression)) }
}

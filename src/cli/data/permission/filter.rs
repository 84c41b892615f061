//! `quorate permission filter`: what a subject may see, as a condition for the application's own database.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prost_types::value::Kind as ValueKind;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::consistency::ConsistencyArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note};
use quorate_core::model::{RelationName, SubjectRef, TypeName};
use quorate_core::text_encoding::is_unprintable;
use quorate_validation::text_format::relationship_syntax::{
    parse_relation, parse_subject, parse_type, subject_to_wire,
};
use quorate_wire::quorate::v1::filter_operand::Node;
use quorate_wire::quorate::v1::filter_plan::Kind;
use quorate_wire::quorate::v1::{
    FilterColumn, FilterFormat, FilterOperand, FilterResourcesRequest, FilterResourcesResponse,
};
use serde_json::{Value, json};

use super::filter_description::{ColumnList, parse_columns, parse_description};
use super::filter_verify::{self, VerifyArgs};
use crate::permission::ContextArgs;

const EXAMPLES: &str = "\
Examples:
  quorate permission filter document view user:ann --columns parent,level
  quorate permission filter document view user:ann --columns parent --json
  quorate permission filter document view user:ann --format postgresql
  quorate permission filter document view user:ann --format mysql --id-type uuid-hex --columns parent=folder_id:integer
  quorate permission filter document view user:ann --columns parent --verify postgresql://app@localhost/app --table documents

Prints a condition over the id and the columns that is true for exactly the objects that a check allows. SQL is followed by \
its parameters, one on each line. With --json, a plan has the shape of a Cerbos query plan.

A column's description is a list of words, separated by colons: one of the types text, integer, double, boolean, uuid, \
uuid-hex, \
uuid-bytes, timestamp (without a zone, in UTC) and timestamptz, or a usual name such as varchar or bigint; not-null; if the \
cluster spells the value unlike the table, trim, lower and prefix=TEXT; and for a flag such as Y and N, true=Y:false=N.";

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct FilterArgs {
    /// The type of the table's rows
    #[arg(value_parser = parse_type)]
    resource_type: TypeName,
    /// The permission or relation
    #[arg(value_parser = parse_relation)]
    permission: RelationName,
    /// The subject: type:id or type:id#relation
    #[arg(value_parser = parse_subject)]
    subject: SubjectRef,
    /// Relations and attributes that the table has as columns; parent=folder_id if a column has a different name;
    /// parent=folder_id:integer:not-null to describe the column
    #[arg(long, value_name = "NAME,…", value_parser = parse_columns)]
    columns: Vec<ColumnList>,
    /// Only the rows in which a column has this value, such as tenant=acme; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_fixed)]
    fixed: Vec<(RelationName, String)>,
    /// Format of the condition
    #[arg(long, value_enum, default_value_t = Format::Plan)]
    format: Format,
    /// The column of the id [default: id, and _id for Elasticsearch]
    #[arg(long, value_name = "NAME")]
    id_column: Option<String>,
    /// The description of the id's column, such as uuid:not-null
    #[arg(long, value_name = "DESCRIPTION", value_parser = parse_description, overrides_with = "id_type")]
    id_type: Option<FilterColumn>,
    /// Ids of relationships are the escaped forms of those in the table: a=40b for a@b
    #[arg(long)]
    escaped_ids: bool,
    /// In SQL, use the indexes of ids whose type is not described; prefer --id-type and descriptions in --columns
    #[arg(long)]
    native_ids: bool,
    /// How the driver marks a parameter [default: $1 for PostgreSQL, else ?]
    #[arg(long, value_name = "MARK", value_parser = ["$1", "?", "%s", ":p1", "@p1", "%(p1)s"])]
    placeholder: Option<String>,
    /// How many numbers the placeholders skip: with 2, the first is $3
    #[arg(long, value_name = "N", default_value_t = 0)]
    placeholder_offset: u32,
    #[command(flatten)]
    context: ContextArgs,
    #[command(flatten)]
    consistency: ConsistencyArgs,
    #[command(flatten)]
    verification: VerifyArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Format {
    Plan,
    Postgresql,
    Mysql,
    Sqlite,
    #[value(alias = "opensearch")]
    Elasticsearch,
}

fn parse_fixed(text: &str) -> Result<(RelationName, String), String> {
    let (relation, value) = text.split_once('=').ok_or("write NAME=VALUE, such as tenant=acme")?;
    Ok((parse_relation(relation).map_err(|error| error.to_string())?, value.to_owned()))
}

fn to_request(args: &FilterArgs) -> Result<FilterResourcesRequest, Failure> {
    let format = match args.format {
        Format::Plan => FilterFormat::Plan,
        Format::Postgresql => FilterFormat::Postgresql,
        Format::Mysql => FilterFormat::Mysql,
        Format::Sqlite => FilterFormat::Sqlite,
        Format::Elasticsearch => FilterFormat::Elasticsearch,
    };
    // A later flag replaces what an earlier one says about a column.
    let columns: BTreeMap<_, _> = args.columns.iter().flat_map(|list| &list.0).map(|it| (&it.relation, it)).collect();
    let named: BTreeSet<_> = columns.keys().copied().collect();
    let mut fixed = BTreeSet::new();
    if let Some((column, _)) = args.fixed.iter().find(|(column, _)| !fixed.insert(column)) {
        return Err(Failure::usage(format!("--fixed names `{column}` twice")));
    }
    let renamed = columns.values().filter_map(|it| Some((it.relation.to_string(), it.name.clone()?)));
    let described = columns.values().filter_map(|it| Some((it.relation.to_string(), it.description.clone()?)));
    Ok(FilterResourcesRequest {
        consistency: args.consistency.to_wire()?,
        resource_object_type: args.resource_type.to_string(),
        permission: args.permission.to_string(),
        subject: Some(subject_to_wire(&args.subject)),
        context: args.context.to_wire(),
        columns: named.union(&fixed).map(ToString::to_string).collect(),
        escaped_ids: args.escaped_ids,
        format: format.into(),
        id_column: args.id_column.clone().unwrap_or_default(),
        column_names: renamed.collect(),
        placeholder: args.placeholder.clone().unwrap_or_default(),
        native_ids: args.native_ids,
        column_types: described.collect(),
        id_type: args.id_type.clone(),
        fixed_values: args.fixed.iter().map(|(column, value)| (column.to_string(), value.clone())).collect(),
        placeholder_offset: args.placeholder_offset,
    })
}

/// Asks for a filter.
pub(super) async fn ask(
    cluster: &Connection,
    request: &FilterResourcesRequest,
) -> Result<FilterResourcesResponse, Failure> {
    Ok(cluster.read(async |node| node.filters().filter_resources(request.clone()).await).await?)
}

pub(super) async fn run(connection: &ConnectionArgs, args: FilterArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    let request = to_request(&args)?;
    if args.verification.verify.is_some() {
        return filter_verify::run(connection, &args.verification, request).await;
    }
    let answer = ask(&connection.open(TIMEOUT)?, &request).await?;
    let mut output = Output::new();
    if connection.json {
        output.json(&to_json(&answer))?;
    } else {
        let lines = to_lines(&answer);
        // A line shows such a character as JSON escapes it, which is another string unless the parameter is JSON.
        if matches!(args.format, Format::Postgresql | Format::Mysql)
            && lines.iter().any(|line| line.contains(is_unprintable))
        {
            return Err(Failure::new("a parameter has a character that cannot be printed as it is; use --json"));
        }
        lines.into_iter().try_for_each(|line| output.line(line))?;
    }
    output.flush()?;
    match &answer.missing_required_context[..] {
        _ if connection.json || !answer.incomplete => {}
        [] => note(
            "rows may be left out: a caveat fails, the node distrusts its clock, or a rollout divides the resources",
        ),
        names => {
            note(format_args!("rows that depend on {} are left out; give values with --context", names.join(", ")))
        }
    }
    Ok(Exit::Done)
}

fn to_json(answer: &FilterResourcesResponse) -> Value {
    let plan = answer.filter.as_ref();
    let mut json = json!({
        "zookie": answer.filtered_at.as_ref().map(|zookie| &zookie.token),
        "filter": { "kind": plan.map_or(Kind::Unspecified, |plan| plan.kind()).as_str_name() },
        "incomplete": answer.incomplete,
        "missing_context": answer.missing_required_context,
    });
    if let Some(condition) = plan.and_then(|plan| plan.condition.as_ref()) {
        json["filter"]["condition"] = operand_to_json(condition);
    }
    if let Some(sql) = &answer.sql {
        json["sql"] = json!({ "condition": sql.condition, "parameters": sql.parameters });
        if !sql.parameter_names.is_empty() {
            json["sql"]["parameter_names"] = json!(sql.parameter_names);
        }
    }
    if let Ok(query) = serde_json::from_str::<Value>(&answer.elasticsearch_query) {
        json["elasticsearch_query"] = query;
    }
    json
}

fn operand_to_json(operand: &FilterOperand) -> Value {
    match &operand.node {
        Some(Node::Value(value)) => json!({ "value": value_to_json(value) }),
        Some(Node::Variable(name)) => json!({ "variable": name }),
        Some(Node::Expression(it)) => {
            let operands: Vec<Value> = it.operands.iter().map(operand_to_json).collect();
            json!({ "expression": { "operator": it.operator, "operands": operands } })
        }
        None => json!({}),
    }
}

fn value_to_json(value: &prost_types::Value) -> Value {
    match &value.kind {
        Some(ValueKind::BoolValue(flag)) => json!(flag),
        Some(ValueKind::NumberValue(number)) if number.fract() == 0.0 && number.abs() < 1e18 => json!(*number as i64),
        Some(ValueKind::NumberValue(number)) => json!(number),
        Some(ValueKind::StringValue(text)) => json!(text),
        Some(ValueKind::ListValue(list)) => list.values.iter().map(value_to_json).collect(),
        Some(ValueKind::NullValue(_) | ValueKind::StructValue(_)) | None => Value::Null,
    }
}

fn to_lines(answer: &FilterResourcesResponse) -> Vec<String> {
    if let Some(sql) = &answer.sql {
        return [&sql.condition].into_iter().chain(&sql.parameters).cloned().collect();
    }
    vec![match answer.filter.as_ref().map(|plan| (plan.kind(), &plan.condition)) {
        _ if !answer.elasticsearch_query.is_empty() => answer.elasticsearch_query.clone(),
        Some((Kind::AlwaysAllowed, _)) => "always".to_owned(),
        Some((Kind::Conditional, Some(condition))) => to_text(condition, false),
        Some(_) | None => "never".to_owned(),
    }]
}

/// A plan as people read it.
fn to_text(operand: &FilterOperand, is_nested: bool) -> String {
    let expression = match &operand.node {
        Some(Node::Expression(expression)) => expression,
        Some(Node::Variable(name)) => {
            let name = name.strip_prefix("request.resource.").unwrap_or(name);
            return name.strip_prefix("attr.").unwrap_or(name).to_owned();
        }
        Some(Node::Value(value)) => {
            return match value_to_json(value) {
                Value::Array(all) => format!("({})", all.iter().map(Value::to_string).collect::<Vec<_>>().join(", ")),
                one => one.to_string(),
            };
        }
        None => return String::new(),
    };
    let parts: Vec<String> = expression.operands.iter().map(|it| to_text(it, true)).collect();
    let is_null = parts.get(1).is_some_and(|value| value == "null");
    let between = match expression.operator.as_str() {
        "not" => return format!("not {}", parts.concat()),
        junction @ ("and" | "or") if is_nested => return format!("({})", parts.join(&format!(" {junction} "))),
        "eq" if is_null => "is",
        "ne" if is_null => "is not",
        "eq" => "=",
        "lt" => "<",
        "le" => "<=",
        "gt" => ">",
        "ge" => ">=",
        word => word,
    };
    parts.join(&format!(" {between} "))
}

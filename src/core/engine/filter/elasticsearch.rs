//! Writes a database filter (a condition that selects the objects that a subject may see) as a query for Elasticsearch
//! and OpenSearch. A field without a value counts as NULL.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::columns::ColumnNames;
use super::condition::{Column, ColumnTest, Comparison, Order, RowCondition};
use crate::caveat::ValueType;

/// The query for an index whose fields have these `names`. The search fails if one of them is unmapped, is of the type `text`, or rounds doubles.
pub fn elasticsearch_query(condition: &RowCondition, names: &ColumnNames) -> Value {
    let query = of_condition(condition, names);
    let columns = || condition.tests().into_iter().map(|test| &test.column);
    let fields: BTreeSet<&str> = columns().map(|column| names.of(column)).filter(|field| *field != "_id").collect();
    let doubles = columns().filter(|column| column.value_type() == ValueType::Double);
    let doubles: BTreeSet<&str> = doubles.map(|column| names.of(column)).collect();
    if fields.is_empty() {
        return query;
    }
    let mut clauses = vec![query, mapping_assertion(&fields)];
    clauses.extend(fields.into_iter().filter_map(is_indexed));
    clauses.extend(doubles.into_iter().map(double_assertion));
    json!({ "bool": { "filter": clauses } })
}

/// Fails the search unless the field is a `double`, since no other numeric type can hold this bound. The default mapping is `float`,
/// or `long` if the first value was whole, and then `100.99` is at most 100.
fn double_assertion(field: &str) -> Value {
    not(json!({ "range": { field: { "gt": 1.79e308 } } }))
}

/// The default mapping's subfield `team.keyword` omits a value of over 256 characters, which would then pass a ban as NULL.
fn is_indexed(subfield: &str) -> Option<Value> {
    let field = subfield.strip_suffix(".keyword")?;
    Some(any(vec![exists(subfield), not(exists(field))]))
}

/// Matches every document, or fails the search. `terms` accepts an unmapped field, which loses a ban, and a `text` field, in which
/// `acme` matches `acme-rival`. `random_score` refuses both while the query is built. In a filter, no score is computed, so unlike
/// a script this costs nothing for each document, and it works where scripts are forbidden.
fn mapping_assertion(fields: &BTreeSet<&str>) -> Value {
    let functions = fields.iter().map(|field| json!({ "random_score": { "seed": 0, "field": field } }));
    json!({ "function_score": { "functions": Vec::from_iter(functions) } })
}

fn of_condition(condition: &RowCondition, names: &ColumnNames) -> Value {
    let each = |parts: &[RowCondition]| parts.iter().map(|part| of_condition(part, names)).collect::<Vec<_>>();
    match condition {
        RowCondition::Constant(true) => json!({ "match_all": {} }),
        RowCondition::Constant(false) => json!({ "match_none": {} }),
        RowCondition::All(parts) => json!({ "bool": { "filter": each(parts) } }),
        RowCondition::Any(parts) => any(each(parts)),
        RowCondition::Test(test) => of_test(test, names.of(&test.column)),
    }
}

fn of_test(ColumnTest { column, comparison, or_null }: &ColumnTest, field: &str) -> Value {
    let exists = exists(field);
    let test = match comparison {
        Comparison::In(values) if values.is_empty() => return not(exists),
        Comparison::NotIn(values) if values.is_empty() => return exists,
        Comparison::In(values) | Comparison::NotIn(values) => {
            json!({ "terms": { field: values.iter().map(|value| to_json(column, value)).collect::<Vec<_>>() } })
        }
        Comparison::Order(order, value) => {
            let operator = match order {
                Order::Less => "lt",
                Order::AtMost => "lte",
                Order::Greater => "gt",
                Order::AtLeast => "gte",
            };
            json!({ "range": { field: { operator: to_json(column, value) } } })
        }
    };
    match (matches!(comparison, Comparison::NotIn(_)), or_null) {
        (true, false) if *column == Column::Id && field == "_id" => not(test),
        (true, true) => not(test),
        (true, false) => json!({ "bool": { "filter": [exists], "must_not": [test] } }),
        (false, true) => any(vec![test, not(exists)]),
        (false, false) => test,
    }
}

fn exists(field: &str) -> Value {
    json!({ "exists": { "field": field } })
}

fn not(query: Value) -> Value {
    json!({ "bool": { "must_not": [query] } })
}

fn any(queries: Vec<Value>) -> Value {
    json!({ "bool": { "should": queries, "minimum_should_match": 1 } })
}

/// A time gets all its digits: for `lte`, `gt` and terms, the engines fill a missing fraction with nines.
fn to_json(column: &Column, value: &str) -> Value {
    match value.strip_suffix('Z').filter(|_| column.value_type() == ValueType::Timestamp) {
        Some(time) => {
            let (seconds, fraction) = time.split_once('.').unwrap_or((time, ""));
            format!("{seconds}.{fraction:0<9}Z").into()
        }
        None => column.json(value),
    }
}

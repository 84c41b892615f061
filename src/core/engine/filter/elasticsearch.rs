//! Writes a database filter (a condition that selects the objects that a subject may see) as a query for Elasticsearch
//! and OpenSearch. A field without a value counts as NULL.

use serde_json::{Value, json};

use super::columns::ColumnNames;
use super::condition::{Column, ColumnTest, Comparison, Order, RowCondition};
use crate::caveat::ValueType;

/// The query for an index whose fields have these `names`. Ids and texts must be of the type `keyword`.
pub fn elasticsearch_query(condition: &RowCondition, names: &ColumnNames) -> Value {
    let each = |parts: &[RowCondition]| parts.iter().map(|part| elasticsearch_query(part, names)).collect::<Vec<_>>();
    match condition {
        RowCondition::Constant(true) => json!({ "match_all": {} }),
        RowCondition::Constant(false) => json!({ "match_none": {} }),
        RowCondition::All(parts) => json!({ "bool": { "filter": each(parts) } }),
        RowCondition::Any(parts) => any(each(parts)),
        RowCondition::Test(test) => of_test(test, names.of(&test.column)),
    }
}

fn of_test(ColumnTest { column, comparison, or_null }: &ColumnTest, field: &str) -> Value {
    let exists = json!({ "exists": { "field": field } });
    let not = |query: Value| json!({ "bool": { "must_not": [query] } });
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

//! Example tests of database filters (conditions that select the rows that a subject may see): which parts of a
//! permission become tests of columns, which requests are refused, and the generated SQL and Elasticsearch queries.

use std::collections::BTreeMap;
use std::sync::Arc;

use rusqlite::Connection;
use serde_json::json;

use super::filter_property::selected;
use crate::engine::testbed::{context, in_graph, qualified, relation_name, stored, subject, type_name};
use crate::engine::{
    CancelToken, CheckContext, ColumnNames, ColumnStorage, ColumnType, FilterError, FilterQuery, Plan, ResourceQuery,
    RowFilter, Sql, SqlDialect, SqlOptions, elasticsearch_query, filter, listed_types,
};
use crate::model::{TimestampMs, limits};
use crate::schema::spicedb;
use crate::store::TupleReader;

const SCHEMA: &str = r#"
    use attributes
    use expiration
    caveat cleared(have int, need int) { have >= need }
    caveat before(left string, right string) { left < right }
    caveat over(now timestamp, end timestamp) { now >= end }
    caveat fits(label string, weight double, strict bool) { strict ? label == "a'b" : !(label in ["x", "y"]) && weight < 1.5 }
    caveat under(weight double, limit double) { weight < limit }
    caveat exactly(weight double, limit double) { weight == limit }
    caveat at_work(office bool) { office }
    definition user { attribute clearance: int; attribute admin: bool }
    definition folder {
        relation parent: folder
        relation viewer: user
        attribute closed: bool
        permission view = viewer + parent->view
        permission open = subject.admin - closed
    }
    definition document {
        relation parent: folder
        relation owner: user
        relation viewer: user | user with at_work
        relation guest: user with expiration
        relation anyone: user:*
        relation banned: user
        attribute level: int
        attribute label: string
        attribute weight: double
        attribute end: timestamp
        attribute tags: set<string>
        attribute hidden: bool
        permission shown = subject.admin - hidden
        permission cheap = under(weight, context.limit)
        permission priced = exactly(weight, context.limit)
        permission view = (viewer + owner + parent->view) - banned
        permission manage = view + subject.admin
        permission read = parent->view & cleared(subject.clearance, level)
        permission own = owner & parent->view
        permission filed = parent->open
        permission early = before(label, "m")
        permission current = subject.admin - over(context.now, end)
        permission light = fits(label, weight, context.strict)
    }"#;

const TUPLES: [&str; 12] = [
    "folder:top#viewer@user:ann",
    "folder:sub#parent@folder:top",
    "document:a#parent@folder:sub",
    "document:b#viewer@user:ann",
    "document:c#banned@user:ann",
    "document:d#viewer@user:bob with at_work",
    "document:e#viewer@user:root with at_work",
    "document:a#label@string:k",
    "document:b#label@string:z",
    "document:x=40y=3Dz#viewer@user:eve",
    "user:ann#clearance@int:3",
    "user:root#admin@bool:true",
];

fn plan() -> Plan {
    Plan::new(Arc::new(spicedb::parse(SCHEMA).unwrap()))
}

/// `PERMISSION USER COLUMN…`
fn request(text: &str) -> FilterQuery {
    let mut words = text.split(' ');
    let resources = ResourceQuery {
        resource_type: type_name("document"),
        permission: relation_name(words.next().unwrap()),
        subject: subject(&format!("user:{}", words.next().unwrap())),
    };
    FilterQuery::new(resources, words.map(relation_name).collect())
}

fn ask_in(view: &dyn TupleReader, request: &FilterQuery, json: &str) -> Result<RowFilter, FilterError> {
    let check_context = CheckContext::without_suspensions(TimestampMs(1), context(json));
    filter(&plan(), view, request, &check_context, &CancelToken::default())
}

fn ask(request: &FilterQuery, json: &str) -> Result<RowFilter, FilterError> {
    ask_in(&*stored(TUPLES.map(qualified)), request, json)
}

fn names(request: &FilterQuery) -> ColumnNames {
    ColumnNames::new("id", &request.columns, &BTreeMap::new()).unwrap()
}

fn sql(request: &FilterQuery, json: &str, dialect: SqlDialect) -> Sql {
    let options = SqlOptions::new(dialect);
    Sql::new(ask(request, json).unwrap().condition, &names(request), options)
}

/// The SQL for PostgreSQL with its parameters in place, without quotes and casts.
fn shown(request: &FilterQuery, json: &str) -> String {
    let Sql { mut condition, parameters } = sql(request, json, SqlDialect::Postgresql);
    for (index, parameter) in parameters.iter().enumerate() {
        let text = format!("CAST(${} AS text)", index + 1);
        let list = format!("CAST(string_to_array({text}, ',') AS text[])");
        condition = condition.replace(&list, &format!("{{{parameter}}}")).replace(&text, parameter);
    }
    let as_text = regex::Regex::new(r#"CAST\(("\w+") AS text\) COLLATE "default""#).unwrap();
    as_text.replace_all(&condition, "$1").replace('"', "")
}

#[test]
fn columns_become_conditions_and_other_operands_become_ids() {
    for (asked, json, expected) in [
        ("view ann", "{}", "id = ANY({a,b})"),
        (
            "view ann parent owner",
            "{}",
            "((id = ANY({b}) OR owner = ANY({ann}) OR parent = ANY({sub,top})) AND id <> ALL({c}))",
        ),
        ("view nobody parent", "{}", "1 = 0"),
        ("manage root parent", "{}", "1 = 1"),
        ("read ann parent level", "{}", "(parent = ANY({sub,top}) AND level <= CAST(3 AS bigint))"),
        ("filed root parent", "{}", "parent IS NOT NULL"),
        ("filed root", "{}", "id = ANY({a})"),
        ("early ann label", "{}", "id = ANY({a})"),
        (
            "light ann label weight",
            r#"{"strict":true}"#,
            "((weight IS NOT NULL AND weight <> CAST('NaN' AS numeric)) AND label = ANY({a'b}))",
        ),
        ("light ann label weight", r#"{"strict":false}"#, "(label <> ALL({x,y}) AND weight < CAST(1.5 AS float8))"),
        (
            "current root end",
            r#"{"now":"2030-01-01T01:00:00.123456789+01:00"}"#,
            "(end > CAST(2030-01-01T00:00:00.123456Z AS timestamptz) - interval '2 days' AND \
             COALESCE(extract(epoch FROM end) > CAST(1893456000123456e-6 AS numeric), FALSE))",
        ),
    ] {
        assert_eq!(shown(&request(asked), json), expected, "{asked}");
    }
}

#[test]
fn a_filter_names_the_missing_parameters_of_omitted_rows() {
    let left_out = |asked, json| ask(&request(asked), json).unwrap().left_out.map(Vec::from_iter);
    assert_eq!(left_out("view bob parent", "{}"), Some(vec!["office".to_owned()]));
    assert_eq!(left_out("current root end", "{}"), Some(vec!["now".to_owned()]));
    assert_eq!((left_out("view bob", r#"{"office":true}"#), left_out("manage root", "{}")), (None, None));
    ask(&request("view bob"), r#"{"office":3}"#).unwrap_err();
}

#[test]
fn unsuitable_columns_and_column_names_are_refused() {
    for (column, reason) in [
        ("viewer", "caveat"),
        ("guest", "expire"),
        ("anyone", "exactly one type"),
        ("tags", "a set"),
        ("view", "computed"),
        ("absent", "`absent` not found under definition `document`"),
    ] {
        let error = ask(&request(&format!("view ann {column}")), "{}").unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let columns = request("view ann parent").columns;
    for (column, name) in [("parent", "a\"b"), ("parent", "a`b"), ("parent", "a?"), ("parent", "a."), ("owner", "fine")]
    {
        ColumnNames::new("id", &columns, &BTreeMap::from([(column.to_owned(), name.to_owned())])).unwrap_err();
    }
}

#[test]
fn only_arrows_list_objects_of_other_types() {
    let types = |asked| listed_types(&plan(), &request(asked)).iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(types("manage ann parent owner"), ["document", "folder"]);
    assert_eq!(types("manage ann owner"), ["document"]);
}

#[test]
fn escaped_ids_become_those_of_the_table() {
    assert_eq!(shown(&request("view eve"), "{}"), "id = ANY({x=40y=3Dz})");
    assert_eq!(shown(&FilterQuery { escaped_ids: true, ..request("view eve") }, "{}"), "id = ANY({x@y=z})");
}

#[test]
fn a_long_filter_is_refused_with_the_column_that_would_shorten_it() {
    let filed = (0..=limits::FILTER_VALUES).map(|n| qualified(&format!("document:n{n}#parent@folder:top")));
    let view = in_graph(filed.chain([TUPLES[0], "document:n7#owner@user:ann"].map(qualified)));
    let error = ask_in(&*view, &request("view ann"), "{}").unwrap_err();
    assert!(
        matches!(&error, FilterError::TooManyValues { column: Some(name) } if name.as_str() == "parent"),
        "{error}"
    );
    for asked in ["view ann parent", "own ann"] {
        assert!(ask_in(&*view, &request(asked), "{}").unwrap().condition.values() <= 2, "{asked}");
    }
}

#[test]
fn sqlite_compares_times_to_the_microsecond_in_any_zone() {
    let database = Connection::open_in_memory().unwrap();
    let rows = "('a', '2030-01-01T00:00:00Z'), ('b', '2030-01-01 00:00:00.999999'), ('c', '2030-01-01T02:00:00.5+02:00'), \
                ('d', '2029-12-31T23:00:01-01:00'), ('e', NULL)";
    database.execute_batch(&format!("CREATE TABLE document (id, `end`); INSERT INTO document VALUES {rows}")).unwrap();
    for (now, expected) in [("00", "bcd"), ("00.5", "bd"), ("00.9999989", "bd"), ("00.999999", "d")] {
        let sql =
            sql(&request("current root end"), &format!(r#"{{"now":"2030-01-01T00:00:{now}Z"}}"#), SqlDialect::Sqlite);
        assert_eq!(selected(&database, "document", &sql).into_iter().collect::<String>(), expected, "{now}");
    }
}

#[test]
fn sqlite_takes_no_other_spelling_of_a_number_for_an_id() {
    let database = Connection::open_in_memory().unwrap();
    let table = "CREATE TABLE document (id, number INTEGER); INSERT INTO document VALUES ('a', 7), ('b', 8), ('c', 10)";
    database.execute_batch(table).unwrap();
    let names = ColumnNames::new("number", &request("view ann").columns, &BTreeMap::new()).unwrap();
    let options = SqlOptions::new(SqlDialect::Sqlite);
    for ids in [&["8"][..], &["07", "8", "1e1"]] {
        let view = stored(ids.iter().map(|id| qualified(&format!("document:{id}#owner@user:ann"))));
        let sql = Sql::new(ask_in(&*view, &request("view ann"), "{}").unwrap().condition, &names, options);
        assert_eq!(Vec::from_iter(selected(&database, "document", &sql)), ["b"], "{ids:?}");
    }
}

#[test]
fn sqlite_passes_no_banned_number_in_a_column_without_a_type() {
    let database = Connection::open_in_memory().unwrap();
    let table =
        "CREATE TABLE document (id, number, owner); INSERT INTO document VALUES ('a', 7, 'ann'), ('b', 8, 'ann')";
    database.execute_batch(table).unwrap();
    let request = request("view ann owner");
    let names = ColumnNames::new("number", &request.columns, &BTreeMap::new()).unwrap();
    let view = stored([qualified("document:7#banned@user:ann")]);
    for native_ids in [false, true] {
        let options = SqlOptions { native_ids, ..SqlOptions::new(SqlDialect::Sqlite) };
        let sql = Sql::new(ask_in(&*view, &request, "{}").unwrap().condition, &names, options);
        assert_eq!(Vec::from_iter(selected(&database, "document", &sql)), ["b"], "{sql:?}");
    }
}

#[test]
fn an_attribute_is_no_permission() {
    let error = ask(&request("level ann"), "{}").unwrap_err().to_string();
    assert!(error.contains("`level` is an attribute"), "{error}");
}

#[test]
fn sqlite_passes_no_banned_id_with_a_nul() {
    let database = Connection::open_in_memory().unwrap();
    let table =
        "CREATE TABLE document (id, owner); INSERT INTO document VALUES ('a' || char(0) || 'b', 'ann'), ('c', 'ann')";
    database.execute_batch(table).unwrap();
    let request = FilterQuery { escaped_ids: true, ..request("view ann owner") };
    let view = stored([qualified("document:a=00b#banned@user:ann")]);
    let options = SqlOptions::new(SqlDialect::Sqlite);
    let mut sql = Sql::new(ask_in(&*view, &request, "{}").unwrap().condition, &names(&request), options);
    // As SQLite 3.40 reads it.
    sql.parameters.iter_mut().for_each(|list| *list = list.replace("\\u0000b", ""));
    assert_eq!(Vec::from_iter(selected(&database, "document", &sql)), ["c"], "{sql:?}");
}

#[test]
fn a_value_that_could_not_be_read_overrules_its_column() {
    let view = stored(TUPLES.into_iter().chain(["document:m#level@int:=unknown"]).map(qualified));
    let request = request("read ann parent level");
    let query = elasticsearch_query(&ask_in(&*view, &request, "{}").unwrap().condition, &names(&request));
    assert_eq!(
        query["bool"]["filter"][0]["bool"]["filter"][2],
        json!({ "bool": { "filter": [{ "exists": { "field": "id" } }], "must_not": [{ "terms": { "id": ["m"] } }] } }),
        "{query}"
    );
}

#[test]
fn a_search_engine_gets_the_same_condition() {
    let request = request("light ann label weight");
    let query = elasticsearch_query(&ask(&request, r#"{"strict":false}"#).unwrap().condition, &names(&request));
    let label =
        json!({ "filter": [{ "exists": { "field": "label" } }], "must_not": [{ "terms": { "label": ["x", "y"] } }] });
    let condition = json!({ "bool": { "filter": [{ "bool": label }, { "range": { "weight": { "lt": 1.5 } } }] } });
    let functions = ["label", "weight"].map(|field| json!({ "random_score": { "seed": 0, "field": field } }));
    let is_double = json!({ "bool": { "must_not": [{ "range": { "weight": { "gt": 1.79e308 } } }] } });
    assert_eq!(
        query,
        json!({ "bool": { "filter": [condition, { "function_score": { "functions": functions } }, is_double] } })
    );
}

/// The positions of those `cells` of an id column that pass if Ann has `relation` on the documents `ids`, and owns all rows if
/// `relation` is `banned`.
fn passing(storage: &ColumnStorage, cells: &str, relation: &str, ids: &str) -> String {
    let database = Connection::open_in_memory().unwrap();
    let rows =
        format!("SELECT (row_number() OVER () - 1) || '' AS id, column1 AS cell, 'ann' AS owner FROM (VALUES {cells})");
    database.execute_batch(&format!("CREATE TABLE document AS {rows}")).unwrap();
    let mut request = request(if relation == "banned" { "view ann owner" } else { "view ann" });
    (request.escaped_ids, request.storage.id) = (true, Some(storage.clone()));
    let view = stored(ids.split(' ').map(|id| qualified(&format!("document:{id}#{relation}@user:ann"))));
    let names =
        ColumnNames::new("cell", &request.columns, &BTreeMap::new()).unwrap().stored_as(request.storage.clone());
    let sql = Sql::new(ask_in(&*view, &request, "{}").unwrap().condition, &names, SqlOptions::new(SqlDialect::Sqlite));
    selected(&database, "document", &sql).into_iter().collect()
}

#[test]
fn an_id_matches_the_row_that_has_it_in_the_spelling_of_its_type() {
    let of = |column_type| ColumnStorage { column_type: Some(column_type), ..ColumnStorage::default() };
    let prefixed = ColumnStorage { prefix: "n_".to_owned(), ..of(ColumnType::Integer) };
    let normalised = ColumnStorage { lower: true, trim: true, ..ColumnStorage::default() };
    let (uuid, capitals) = ("1b4e28ba-2fa1-41d2-883f-0016d3cca427", "1B4E28BA-2FA1-41D2-883F-0016D3CCA427");
    let digits = uuid.replace('-', "");
    let (hex, bytes) =
        (format!("('{digits}'), ('{}'), ('0')", digits.to_uppercase()), format!("(x'{digits}'), (x'00')"));
    let numbers = "(0), (7), (-7), (9223372036854775807), (NULL)";
    let names = "(' Ann '), ('ann'), ('Émile'), ('bob')";
    for (storage, cells, ids, granted, not_banned) in [
        (of(ColumnType::Integer), numbers, "-7 x", "2", "013"),
        (prefixed, numbers, "n_7 0 n_-07", "1", "023"),
        (of(ColumnType::Integer), "(0), (7)", "007 +7 -0 7x", "", "01"),
        (of(ColumnType::Integer), "(9223372036854775807)", "99999999999999999999", "", "0"),
        (of(ColumnType::UuidHex), hex.as_str(), uuid, "01", ""),
        (of(ColumnType::UuidHex), hex.as_str(), capitals, "", ""),
        (of(ColumnType::UuidBytes), bytes.as_str(), uuid, "0", ""),
        (ColumnStorage::default(), hex.as_str(), uuid, "", "2"),
        (ColumnStorage::default(), bytes.as_str(), uuid, "", "1"),
        (of(ColumnType::Text), hex.as_str(), uuid, "", "2"),
        // A cell that is not of the described type matches no grant and every ban.
        (of(ColumnType::Integer), "('7'), ('007'), ('x'), (''), ('8')", "7 0", "0", "4"),
        (of(ColumnType::Integer), "('x'), (8)", "x", "", "1"),
        (of(ColumnType::Integer), "(7.5), (8)", "7=2E5", "", "1"),
        (of(ColumnType::UuidHex), hex.as_str(), "0", "", "01"),
        (of(ColumnType::UuidBytes), hex.as_str(), uuid, "", ""),
        (normalised.clone(), names, "ann Bob", "01", "23"),
        (normalised, names, "=C3=A9mile", "", "013"),
    ] {
        assert_eq!(passing(&storage, cells, "viewer", ids), granted, "{storage:?} {ids:?}");
        assert_eq!(passing(&storage, cells, "banned", ids), not_banned, "{storage:?} {ids:?}");
    }
}

fn flag(column_type: ColumnType, yes: &str, no: &str) -> ColumnStorage {
    let (true_value, false_value) = (yes.to_owned(), no.to_owned());
    ColumnStorage { column_type: Some(column_type), true_value, false_value, ..ColumnStorage::default() }
}

#[test]
fn a_flag_with_a_third_value_matches_every_ban() {
    let database = Connection::open_in_memory().unwrap();
    let rows = "('a', 'Y'), ('b', 'N'), ('c', 'n'), ('d', NULL), ('e', 0), ('f', -1), ('g', '')";
    database.execute_batch(&format!("CREATE TABLE document (id, hidden); INSERT INTO document VALUES {rows}")).unwrap();
    for (storage, expected) in [
        (ColumnStorage::default(), "de"),
        (flag(ColumnType::Boolean, "", ""), "de"),
        (flag(ColumnType::Integer, "", ""), "de"),
        (flag(ColumnType::Integer, "0", "-1"), "df"),
        (flag(ColumnType::Text, "Y", "N"), "bd"),
    ] {
        let mut request = request("shown root hidden");
        request.storage.columns.insert(relation_name("hidden"), storage);
        let names = names(&request).stored_as(request.storage.clone());
        let sql = Sql::new(ask(&request, "{}").unwrap().condition, &names, SqlOptions::new(SqlDialect::Sqlite));
        assert_eq!(selected(&database, "document", &sql).into_iter().collect::<String>(), expected, "{sql:?}");
    }
}

#[test]
fn sqlite_compares_a_double_to_its_last_bit() {
    let database = Connection::open_in_memory().unwrap();
    database.execute_batch("CREATE TABLE document (id, weight REAL)").unwrap();
    for limit in ["0.1", "-77.000123", "1.5", "0.0", "3.0", "1e23", "1e-300", "5e-324", "1e308"] {
        let (json, limit) = (format!(r#"{{"limit":{limit}}}"#), serde_json::from_str::<f64>(limit).unwrap());
        let rows =
            "REPLACE INTO document (rowid, id, weight) VALUES (1, 'a', ?), (2, 'b', ?), (3, 'c', ?), (4, 'd', '')";
        database.execute(rows, [limit.next_down(), limit, limit.next_up()]).unwrap();
        for (asked, expected) in [("cheap ann weight", "a"), ("priced ann weight", "b")] {
            let sql = sql(&request(asked), &json, SqlDialect::Sqlite);
            assert!(sql.parameters.iter().all(|it| it.parse::<i64>().is_ok()), "{sql:?}");
            assert_eq!(selected(&database, "document", &sql).into_iter().collect::<String>(), expected, "{sql:?}");
        }
    }
}

#[test]
fn a_description_must_fit_its_column() {
    let of = |column_type| ColumnStorage { column_type: Some(column_type), ..ColumnStorage::default() };
    for (column, storage, reason) in [
        ("level", of(ColumnType::Uuid), "cannot hold"),
        ("parent", of(ColumnType::Timestamp), "cannot hold"),
        ("parent", ColumnStorage { lower: true, ..of(ColumnType::Integer) }, "only for text"),
        ("level", ColumnStorage { prefix: "n".to_owned(), ..ColumnStorage::default() }, "only for ids"),
        ("level", ColumnStorage { true_value: "1".to_owned(), ..of(ColumnType::Integer) }, "only for a `bool`"),
        ("hidden", ColumnStorage { true_value: "Y".to_owned(), ..ColumnStorage::default() }, "need the type"),
        ("hidden", of(ColumnType::Text), "two different values"),
        ("hidden", flag(ColumnType::Text, "Y", "Y"), "two different values"),
        ("hidden", flag(ColumnType::Integer, "Y", "0"), "two different values"),
        ("owner", of(ColumnType::Text), "not among the columns"),
    ] {
        let mut request = request("read ann parent level hidden");
        request.storage.columns.insert(relation_name(column), storage);
        let error = ask(&request, "{}").unwrap_err().to_string();
        assert!(error.contains(column) && error.contains(reason), "{error}");
    }
}

//! Compares database filters with the reference evaluator, on the random schemas and tuples of
//! [`property`](super::property), with and without attributes, and a random choice of columns. A real SQLite runs the
//! filter of every query over a table of the objects, and must select exactly those that the reference allows. Each
//! query is asked once more as if the data were large: in turn with a fixed value, and compared with the length of the
//! filter without columns.
//!
//! Where an exclusion is in a cycle with its right side, a filter may be refused or select fewer, as a check may.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use rusqlite::types::Value;
use rusqlite::{Connection, params_from_iter};

use super::attribute_property::{choices, config, world};
use super::property::{
    NOW, OBJECTS, QueriedSchema, RawCase, RawQualifiers, RawTraits, context_json, failed, holds, queries, raw_case,
    raw_traits, schema, tuples, views,
};
use crate::caveat::ValueType;
use crate::engine::filter::{Thresholds, filter_with};
use crate::engine::reference_evaluator::{FAILED, Truth};
use crate::engine::testbed::{context, object};
use crate::engine::{
    CancelToken, CheckContext, CheckError, ColumnNames, FilterError, FilterQuery, LookupError, ResourceQuery, Sql,
    SqlDialect, SqlOptions,
};
use crate::model::{ObjectRef, RelationName, TupleKey, TypeName};
use crate::mutant::Mutant;
use crate::schema::{AllowedSubject, ExclusionCycle, InvalidTuples, Member, Relation, Schema, WildcardSubjects};
use crate::store::StoreError;

type Tuples = BTreeMap<TupleKey, RawQualifiers>;
type Columns = BTreeMap<TypeName, BTreeSet<RelationName>>;

const SQLITE: SqlOptions = SqlOptions::new(SqlDialect::Sqlite);
/// Treats every list as long, and every search as costly.
const EAGER: Thresholds = Thresholds { short: 0, first_round: 1 };
/// Rows that no relationship names. Their ids equal those of others, but for their case.
const STRANGERS: [&str; 2] = ["folder:ONE", "group:AAA"];

fn written<'s>(schema: &'s mut Schema, of: &TypeName, name: &RelationName) -> &'s mut Relation {
    match schema.definitions.get_mut(of).unwrap().members.get_mut(name).unwrap() {
        Member::Relation(relation) => relation,
        Member::Permission(permission) => permission.written.as_mut().unwrap(),
    }
}

/// Chooses columns, and makes schema and tuples fit them: one plain type, and one value or none. With `strays`, some tuples
/// keep their qualifiers, which the schema that is asked will not accept.
fn choose_columns(schema: &mut Schema, tuples: &mut Tuples, choices: &[usize], strays: bool) -> Columns {
    let mut choices = choices.iter().rev().cycle();
    let mut columns = Columns::new();
    for (of, definition) in
        schema.definitions.clone().into_iter().filter(|(of, _)| ["folder", "group"].contains(&of.as_str()))
    {
        let chosen = columns.entry(of.clone()).or_default();
        for (name, member) in definition.members {
            let is_chosen = choices.next().unwrap() % 5 < if name.as_str() == "viewer" { 1 } else { 3 };
            if !is_chosen || member.written().is_none() || member.attribute().is_some_and(|it| it.is_set) {
                continue;
            }
            let allowed = &mut written(schema, &of, &name).allowed;
            allowed.retain(|it| matches!(it.subject, AllowedSubject::Direct(_)));
            *allowed = vec![allowed[choices.next().unwrap() % allowed.len()].clone()];
            let keeps_qualifiers = strays && choices.next().unwrap().is_multiple_of(3);
            let mut holders = BTreeSet::new();
            tuples.retain(|key, qualifiers| {
                if key.resource.object_type != of || key.relation != name {
                    return true;
                }
                *qualifiers = if keeps_qualifiers { *qualifiers } else { (None, None) };
                AllowedSubject::of(&key.subject).as_ref() == Some(&allowed[0].subject)
                    && holders.insert(key.resource.clone())
            });
            chosen.insert(name);
        }
    }
    columns
}

/// A table for each type, whose texts are compared without case.
fn database(columns: &Columns, tuples: &Tuples, universe: &BTreeSet<ObjectRef>) -> Connection {
    let database = Connection::open_in_memory().unwrap();
    for (of, names) in columns {
        let declared: String = names.iter().map(|name| format!(", `{name}` COLLATE NOCASE")).collect();
        database.execute(&format!("CREATE TABLE `{of}` (id TEXT COLLATE NOCASE{declared})"), []).unwrap();
        for row in universe.iter().filter(|it| it.object_type == *of) {
            let value = |name: &RelationName| {
                let key = tuples.keys().find(|key| key.resource == *row && key.relation == *name);
                key.map_or(Value::Null, |key| match key.subject.object.object_id.as_str() {
                    flag @ ("true" | "false") => Value::from(flag == "true"),
                    // The table has whatever the cluster could not read.
                    ValueType::UNKNOWN_ID if row.object_id.as_str().starts_with('t') => Value::Null,
                    ValueType::UNKNOWN_ID => Value::Integer(1),
                    id => id.parse().map_or_else(|_| Value::Text(id.to_owned()), Value::Integer),
                })
            };
            let values = [Value::Text(row.object_id.to_string())].into_iter().chain(names.iter().map(value));
            let insert = format!("INSERT INTO `{of}` VALUES (?{})", ", ?".repeat(names.len()));
            database.execute(&insert, params_from_iter(values)).unwrap();
        }
    }
    database
}

/// The ids in `table` that pass.
pub(super) fn selected(database: &Connection, table: &str, sql: &Sql) -> BTreeSet<String> {
    let mut statement = database.prepare(&format!("SELECT id FROM `{table}` WHERE {}", sql.condition)).unwrap();
    statement.query_map(params_from_iter(&sql.parameters), |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

/// One of the values that the table has in its columns, and the ids of the rows that have it.
fn choose_fixed(
    database: &Connection,
    tuples: &Tuples,
    query: &FilterQuery,
    choice: usize,
) -> Option<((RelationName, String), BTreeSet<String>)> {
    let of = &query.resources.resource_type;
    let is_cell = |key: &&TupleKey| {
        key.resource.object_type == *of
            && query.columns.contains(&key.relation)
            && key.subject.object.object_id.as_str() != ValueType::UNKNOWN_ID
    };
    let cells: Vec<&TupleKey> = tuples.keys().filter(is_cell).collect();
    let key = cells.get(choice.checked_rem(cells.len())?)?;
    let value = key.subject.object.object_id.to_string();
    let condition = format!("CAST(`{}` AS TEXT) = ? COLLATE BINARY", key.relation);
    let parameters = vec![value.replace("true", "1").replace("false", "0")];
    Some(((key.relation.clone(), value), selected(database, of.as_str(), &Sql { condition, parameters })))
}

fn compare(
    asked: &QueriedSchema,
    tuples: &Tuples,
    columns: &Columns,
    case: &RawCase,
    index: usize,
) -> Result<(), String> {
    let universe: BTreeSet<ObjectRef> = OBJECTS.iter().chain(&STRANGERS).map(|text| object(text)).collect();
    let held: Vec<_> = tuples.iter().filter_map(|(key, raw)| Some((key.clone(), holds(raw, &case.context)?))).collect();
    let reference = asked.reference(&held, &universe, &case.context);
    let database = database(columns, tuples, &universe);
    let (plan, views) = (asked.plan(), views(tuples));
    let check_context = CheckContext::without_suspensions(NOW, context(&context_json(&case.context)));
    let items = queries(&asked.schema, &universe, &check_context.context).into_iter();
    // All subjects that are objects, and the usersets of two.
    let items = items
        .filter(|it| it.subject.relation.is_none() || ["one", "aaa"].contains(&it.subject.object.object_id.as_str()));
    let all: BTreeSet<_> = items.map(|it| (it.resource.object_type, it.permission, it.subject)).collect();
    for (number, (resource_type, permission, subject)) in all.into_iter().flat_map(|it| [it.clone(), it]).enumerate() {
        let rows = universe.iter().filter(|it| it.object_type == resource_type);
        let spots = rows.map(|row| (row.clone(), permission.clone()));
        let truths: Vec<_> = spots.map(|spot| (reference.truth(&spot, &subject), spot)).collect();
        let resources = ResourceQuery { resource_type: resource_type.clone(), permission, subject };
        let mut query = FilterQuery::new(resources, columns[&resource_type].clone());
        let (is_eager, choice) = (number % 2 == 1, number / 2 + index);
        let fixed = choose_fixed(&database, tuples, &query, choice / 2).filter(|_| is_eager && choice % 2 == 1);
        query.fixed.extend(fixed.as_ref().map(|(value, _)| value.clone()));
        let thresholds = if is_eager { EAGER } else { Thresholds::DEFAULT };
        let ask = |query: &FilterQuery| {
            let ask_in = |index: usize| {
                filter_with(thresholds, &plan, &*views[index].1, query, &check_context, &CancelToken::default())
            };
            // No graph has all tuples of a relation in one place; a node reads those from its store.
            match ask_in(index % 2) {
                Err(FilterError::Lookup(LookupError::Store(StoreError::NotInMemory))) => ask_in(0),
                answer => answer,
            }
        };
        let answer = ask(&query);
        let answer = match answer {
            Ok(answer) => answer,
            Err(FilterError::Lookup(LookupError::Check(CheckError::CycleThroughExclusion {
                resource,
                permission,
            }))) if !reference.stratified(&(resource.clone(), permission.clone())) || is_circular(&plan, &query) => {
                continue;
            }
            Err(error) => return Err(format!("{query:?}: {error}")),
        };
        if is_eager
            && fixed.is_none()
            && let Ok(ids) = ask(&FilterQuery::new(query.resources.clone(), BTreeSet::new()))
            && ids.condition.values() < answer.condition.values()
        {
            return Err(format!("{query:?}: {answer:?} is longer than {ids:?}"));
        }
        let names = ColumnNames::new("id", &query.columns, &BTreeMap::new()).unwrap();
        let sql = Sql::new(answer.condition.clone(), &names, SQLITE);
        let selected = selected(&database, resource_type.as_str(), &sql);
        for (truth, spot) in truths {
            let is_selected = selected.contains(spot.0.object_id.as_str());
            let fits = match (&truth, &answer.left_out) {
                _ if fixed.as_ref().is_some_and(|(_, rows)| !rows.contains(spot.0.object_id.as_str())) => !is_selected,
                _ if !reference.stratified(&spot) => !is_selected || truth == Truth::True,
                (Truth::True, _) => is_selected,
                (Truth::False | Truth::Undefined, _) => !is_selected,
                (Truth::Open(_), None) => false,
                (Truth::Open(names), Some(message)) => {
                    !is_selected && (names.contains(FAILED) || !message.is_empty() || has_failure(asked, tuples))
                }
            };
            if !fits {
                return Err(format!(
                    "{query:?}: {answer:?} as {sql:?} selects {selected:?}, but {} is {truth:?}",
                    spot.0
                ));
            }
        }
    }
    Ok(())
}

fn is_circular(plan: &crate::engine::Plan, query: &FilterQuery) -> bool {
    let ResourceQuery { resource_type, permission, .. } = &query.resources;
    plan.member(crate::engine::check::member(plan, resource_type, permission).unwrap()).circular
}

/// Whether a caveat can fail, which hides the parameters that others lack in the same part.
fn has_failure(asked: &QueriedSchema, tuples: &Tuples) -> bool {
    let fails = |raw: &RawQualifiers| super::property::qualifiers(raw).caveat.is_some_and(|it| it.name == "fails");
    asked.schema.outline.uses_attributes || tuples.values().any(fails)
}

/// Which schema is asked.
#[derive(Debug, Clone, Copy)]
enum Version {
    Active,
    Inactive,
    Model,
}

fn run(version: Version, case: &RawCase, choices: &[usize], traits: &[RawTraits]) -> Result<(), TestCaseError> {
    let (mut schema, mut tuples) = match version {
        Version::Active | Version::Inactive if !choices[1].is_multiple_of(4) => world(case, choices),
        Version::Active | Version::Inactive | Version::Model => (schema(case), tuples(case, &schema(case))),
    };
    let columns = choose_columns(&mut schema, &mut tuples, choices, matches!(version, Version::Inactive));
    let asked = match version {
        Version::Active => QueriedSchema::in_force(schema),
        Version::Inactive => QueriedSchema::beside(schema, &tuples, &[(None, false)]),
        Version::Model => {
            (schema.invalid_tuples, schema.paradox) = (InvalidTuples::Ignored, ExclusionCycle::Denied);
            schema.everyone = WildcardSubjects::Objects;
            let mut asked = QueriedSchema::model(schema, &tuples, traits);
            for (of, name) in columns.iter().flat_map(|(of, names)| names.iter().map(move |name| (of, name))) {
                let allowed = &mut written(&mut asked.schema, of, name).allowed[0];
                (allowed.caveat, allowed.expires) = (None, false);
                asked.strange.retain(|key| key.resource.object_type != *of || key.relation != *name);
            }
            asked
        }
    };
    compare(&asked, &tuples, &columns, case, choices[0]).map_err(|error| failed("filter", &error, &asked, &tuples))
}

proptest! {
    #![proptest_config(config(32))]

    #[test]
    fn sqlite_selects_what_the_reference_allows(case in raw_case(), choices in choices()) {
        run(Version::Active, &case, &choices, &[])?;
    }

    #[test]
    fn sqlite_agrees_with_the_reference_under_an_inactive_version(case in raw_case(), choices in choices()) {
        run(Version::Inactive, &case, &choices, &[])?;
    }

    #[test]
    fn sqlite_agrees_for_an_openfga_model(case in raw_case(), choices in choices(), traits in raw_traits()) {
        run(Version::Model, &case, &choices, &traits)?;
    }
}

#[test]
fn the_comparison_catches_each_deliberate_bug() {
    for bug in [
        Mutant::FilterNullAsInSql,
        Mutant::FilterOnlyWhatIsFound,
        Mutant::FilterOpenDoesNotExclude,
        Mutant::FilterUnknownDoesNotExclude,
        Mutant::FilterForgetsDefaults,
        Mutant::FilterIgnoresMarks,
        Mutant::FilterAlwaysTakesColumns,
        Mutant::FilterNullIsNoCandidate,
        Mutant::FilterOnlyAssumesFixedValues,
    ] {
        let mut runner = TestRunner::deterministic();
        let is_caught = (0..200).any(|_| {
            let (case, choices) = (raw_case(), choices()).new_tree(&mut runner).unwrap().current();
            bug.during(|| run(Version::Active, &case, &choices, &[]).is_err())
        });
        assert!(is_caught, "{bug:?}");
    }
}

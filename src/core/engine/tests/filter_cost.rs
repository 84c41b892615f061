//! Tests that the length of a database filter, and the work to build it, depend on the rows that the subject may see,
//! and not on the size of the store. Work is counted in tuples that are looked up or read.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::engine::testbed::{context, in_graph, qualified, relation_name, stored, subject, type_name};
use crate::engine::{
    CancelToken, CheckContext, Column, Comparison, FilterError, FilterQuery, Plan, ResourceQuery, RowCondition, filter,
};
use crate::model::{ObjectRef, Qualifiers, RelationName, TimestampMs, Tuple, TupleFilter, TupleKey, limits};
use crate::schema::spicedb;
use crate::store::{StoreError, SubjectRow, TupleReader, TupleRow};

const SCHEMA: &str = r#"
    use attributes
    caveat among(one string, all list<string>) { one in all }
    definition user {}
    definition tenant { relation member: user }
    definition folder {
        relation viewer: user | user:*
        relation banned: user
    }
    definition page {
        relation tenant: tenant
        relation folder: folder
        relation parent: page
        relation viewer: user | user:*
        relation banned: user
        attribute labels: set<string> = []
        attribute level: int
        attribute weight: double
        permission unlabelled = folder->viewer - among("secret", labels)
        permission shared = viewer & tenant->member
        permission either = shared + folder->viewer
        permission view = (viewer + folder->viewer) - banned
        permission unbanned = tenant->member - folder->banned
        permission unless_both = tenant->member - (folder->banned & folder->viewer)
        permission nested = viewer + parent->nested
    }"#;

struct Counted(Arc<dyn TupleReader>, AtomicUsize);

impl Counted {
    fn count(&self) {
        self.1.fetch_add(1, Ordering::Relaxed);
    }
}

impl TupleReader for Counted {
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        self.count();
        self.0.lookup(key)
    }

    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.count();
        self.0.subjects(resource, relation, visit)
    }

    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        self.count();
        self.0.scan_some(filter, after, rows, &mut |row| {
            self.count();
            visit(row)
        })
    }
}

/// One tuple for each line, or so many as the number before it says, in which `%` counts.
fn tuples(lines: &[(usize, &str)]) -> Vec<Tuple> {
    let numbered = |(count, line): &(usize, &str)| -> Vec<Tuple> {
        (0..*count).map(|number| qualified(&line.replace('%', &number.to_string()))).collect()
    };
    lines.iter().flat_map(numbered).collect()
}

/// Ann's condition for `PERMISSION COLUMN[=VALUE]…`, and the work for it.
fn ask(view: &Arc<dyn TupleReader>, text: &str) -> Result<(RowCondition, usize), FilterError> {
    let mut words = text.split(' ');
    let permission = relation_name(words.next().unwrap());
    let resources = ResourceQuery { resource_type: type_name("page"), permission, subject: subject("user:ann") };
    let columns = words.clone().map(|word| relation_name(word.split('=').next().unwrap())).collect();
    let fixed = words.filter_map(|word| word.split_once('='));
    let fixed: BTreeMap<_, _> = fixed.map(|(name, value)| (relation_name(name), value.to_owned())).collect();
    let query = FilterQuery { fixed, ..FilterQuery::new(resources, columns) };
    let plan = Plan::new(Arc::new(spicedb::parse(SCHEMA).unwrap()));
    let check_context = CheckContext::without_suspensions(TimestampMs(1), context("{}"));
    let view = Counted(Arc::clone(view), AtomicUsize::new(0));
    let answer = filter(&plan, &view, &query, &check_context, &CancelToken::default())?;
    Ok((answer.condition, view.1.into_inner()))
}

/// The tests of a condition, sorted.
fn shown(condition: &RowCondition) -> String {
    let mut tests = Vec::new();
    for test in condition.tests() {
        let column = match &test.column {
            Column::Id => "id",
            Column::Relation(name) | Column::Attribute(name, _) => name.as_str(),
        };
        tests.push(match &test.comparison {
            Comparison::In(values) => format!("{column} in {values:?}"),
            Comparison::NotIn(values) => format!("{column} not in {values:?}"),
            Comparison::Order(..) => panic!("{test:?}"),
        });
    }
    tests.sort();
    tests.join("; ").replace('"', "")
}

/// The condition, which must take the same work beside 2,000 and 6,000 objects that do not matter.
fn at_constant_cost(view: impl Fn(usize) -> Arc<dyn TupleReader>, text: &str) -> String {
    let (few, many) = (ask(&view(2_000), text).unwrap(), ask(&view(6_000), text).unwrap());
    assert_eq!(few, many, "{text}");
    shown(&many.0)
}

#[test]
fn an_exclusion_is_evaluated_for_the_candidates_only() {
    let view = |pages| {
        move |others| {
            stored(tuples(&[
                (1, "folder:f#viewer@user:ann"),
                (pages, "page:p%#folder@folder:f"),
                (1, "page:p0#labels@string:secret"),
                (others, "page:other%#labels@string:secret"),
            ]))
        }
    };
    assert_eq!(at_constant_cost(view(2), "unlabelled folder"), "folder in {f}; id in {p1}");
    assert_eq!(at_constant_cost(view(200), "unlabelled folder"), "folder in {f}; id not in {p0}");
}

#[test]
fn a_column_turns_no_short_filter_into_a_refusal() {
    let mine =
        [(1, "tenant:small#member@user:ann"), (1, "page:mine#tenant@tenant:small"), (1, "page:mine#viewer@user:*")];
    let view = |others| in_graph(tuples(&mine).into_iter().chain(tuples(&[(others, "page:other%#viewer@user:*")])));
    assert_eq!(at_constant_cost(view, "shared tenant"), "id in {mine}; tenant in {small}");
    assert_eq!(ask(&view(limits::FILTER_VALUES + 1), "shared tenant").unwrap().0.values(), 2);
}

#[test]
fn a_long_part_becomes_ids_if_those_are_fewer() {
    let view = in_graph(tuples(&[
        (1, "tenant:large#member@user:ann"),
        (300, "page:p%#tenant@tenant:large"),
        (150, "page:other%#viewer@user:*"),
        (1, "page:p7#viewer@user:ann"),
        (1, "folder:f#viewer@user:ann"),
        (2_000, "page:filed%#folder@folder:f"),
    ]));
    assert_eq!(shown(&ask(&view, "either tenant folder").unwrap().0), "folder in {f}; id in {p7}");
}

#[test]
fn only_parents_are_listed() {
    let view = in_graph(tuples(&[
        (1, "page:top#viewer@user:ann"),
        (1, "page:sub#parent@page:top"),
        (1_000, "page:leaf%#parent@page:sub"),
    ]));
    assert_eq!(shown(&ask(&view, "nested parent").unwrap().0), "id in {top}; parent in {sub, top}");
}

#[test]
fn a_row_without_relationships_escapes_no_ban_of_its_column() {
    let view = |pages, folders| {
        in_graph(tuples(&[
            (1, "tenant:acme#member@user:ann"),
            (pages, "page:p%#tenant@tenant:acme"),
            (1, "page:p0#folder@folder:g0"),
            (folders, "folder:g%#banned@user:ann"),
            (folders, "folder:g%#viewer@user:ann"),
        ]))
    };
    for text in ["unbanned tenant folder", "unless_both tenant folder"] {
        let (condition, _) = ask(&view(3_000, 150), text).unwrap();
        assert!(shown(&condition).starts_with("folder not in {g0, g1, "), "{text}: {condition:?}");
        assert_eq!(condition.values(), 151, "{text}");
        let (condition, _) = ask(&view(200, 2_000), text).unwrap();
        assert!(shown(&condition).starts_with("id in {p1, "), "{text}: {condition:?}");
        assert_eq!(condition.values(), 199, "{text}");
    }
}

#[test]
fn with_a_fixed_tenant_other_tenants_add_no_cost() {
    let view = |pages| {
        move |others| {
            in_graph(tuples(&[
                (1, "folder:f#viewer@user:ann"),
                (pages, "page:p%#tenant@tenant:acme"),
                (pages, "page:p%#folder@folder:f"),
                (1, "page:p0#banned@user:ann"),
                (1, "page:unfiled#banned@user:ann"),
                (others, "page:other%#viewer@user:*"),
                (others, "page:other%#folder@folder:g%"),
                (others, "folder:g%#viewer@user:*"),
            ]))
        }
    };
    assert_eq!(
        at_constant_cost(view(300), "view folder tenant=acme"),
        "folder in {f}; id not in {p0, unfiled}; tenant in {acme}"
    );
    assert_eq!(at_constant_cost(view(2), "view tenant=acme"), "id in {p1}; tenant in {acme}");
    // The table may well have rows with this value, whose bans were not read.
    assert_eq!(ask(&view(2)(2_000), "view folder tenant=ACME").unwrap().0, RowCondition::Constant(false));
}

#[test]
fn a_large_tenant_gets_no_ids_of_others() {
    let view = in_graph(tuples(&[
        (3_000, "page:p%#tenant@tenant:acme"),
        (1, "page:p0#viewer@user:ann"),
        (200, "page:other%#viewer@user:*"),
    ]));
    assert_eq!(shown(&ask(&view, "view tenant=acme").unwrap().0), "id in {p0}; tenant in {acme}");
}

#[test]
fn a_fixed_value_must_fit_its_column() {
    let view = in_graph(tuples(&[(1, "page:a#viewer@user:ann")]));
    assert_eq!(shown(&ask(&view, "view level=3").unwrap().0), "id in {a}; level in {3}");
    for fixed in ["level=x", "weight=1.5", "tenant=*", "tenant=", "tenant=tenant:acme"] {
        let error = ask(&view, &format!("view {fixed}")).unwrap_err();
        assert!(matches!(error, FilterError::UnfitValue { .. }), "{fixed}: {error}");
    }
}

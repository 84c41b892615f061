//! Compares the schema's dependency graph with the reference evaluator. Each relationship of a random data set is left
//! out in turn: if adding it back turns an allow into anything else, or the reverse, the graph must predict that.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::attribute_property::{choices, config, world};
use super::property::{OBJECTS, QueriedSchema, RawCase, holds, queries, raw_case};
use crate::caveat::CaveatContext;
use crate::engine::reference_evaluator::{Truth, TupleVerdict};
use crate::engine::testbed::{object, tuple};
use crate::model::{ObjectRef, TupleKey};
use crate::schema::{AccessEffect, DependencyGraph, Member, Schema, spicedb};

/// Whether the sign of the relation applies to `key`: it is no attribute, or one more element of a known set.
fn only_grows(schema: &Schema, key: &TupleKey, others: &[(TupleKey, TupleVerdict)]) -> bool {
    let Some(attribute) = schema.attribute(key.resource.object_type.as_str(), key.relation.as_str()) else {
        return true;
    };
    let has_values = others.iter().any(|(other, _)| other.resource == key.resource && other.relation == key.relation);
    attribute.is_set && has_values && !schema.is_mark(key)
}

fn compare(case: &RawCase, choices: &[usize]) -> Result<(), String> {
    let (schema, tuples) = world(case, choices);
    let graph = DependencyGraph::of(&schema);
    let universe: BTreeSet<ObjectRef> = OBJECTS.iter().map(|text| object(text)).collect();
    let mut items = queries(&schema, &universe, &CaveatContext::new());
    items.retain(|item| {
        matches!(
            schema.member(item.resource.object_type.as_str(), item.permission.as_str()),
            Some(Member::Permission(_))
        )
    });
    let asked = QueriedSchema::in_force(schema);
    let allows = |tuples: &[(TupleKey, TupleVerdict)]| -> Vec<bool> {
        let reference = asked.reference(tuples, &universe, &case.context);
        let truths = items.iter().map(|it| reference.truth(&(it.resource.clone(), it.permission.clone()), &it.subject));
        truths.map(|truth| truth == Truth::True).collect()
    };
    let accepted = |key: &TupleKey| {
        let member = asked.schema.member(key.resource.object_type.as_str(), key.relation.as_str());
        let kind = crate::schema::AllowedSubject::of(&key.subject);
        member.and_then(Member::written).zip(kind).is_some_and(|(relation, kind)| relation.allows(&kind))
    };
    let stored = tuples.iter().filter(|(key, _)| accepted(key));
    let stored: Vec<_> = stored.filter_map(|(key, raw)| Some((key.clone(), holds(raw, &case.context)?))).collect();
    let with = allows(&stored);
    // The reference is slow, and most relationships of a world are attributes: a sample of the single values will do.
    for (at, (key, _)) in stored.iter().enumerate() {
        let others = [&stored[..at], &stored[at + 1..]].concat();
        let is_signed = only_grows(&asked.schema, key, &others);
        if !is_signed && !choices[at % choices.len()].is_multiple_of(16) {
            continue;
        }
        let effect = graph.effect(key);
        for ((item, before), after) in items.iter().zip(allows(&others)).zip(&with) {
            let is_ban_step = || graph.is_ban_step(&(item.resource.object_type.clone(), item.permission.clone()));
            let is_foreseen = match (before, *after) {
                (true, false) => graph.may_restrict(key) && (effect.restricts || !is_signed),
                (false, true) => effect.grants || !is_signed || is_ban_step(),
                (true, true) | (false, false) => true,
            };
            if !is_foreseen {
                return Err(format!("{key} makes {item:?} {after}, but has {effect:?} in {:?}", asked.schema));
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(config(24))]

    #[test]
    fn the_graph_foresees_every_change_of_access(case in raw_case(), choices in choices()) {
        compare(&case, &choices).map_err(TestCaseError::fail)?;
    }
}

#[test]
fn the_graph_is_no_more_cautious_than_it_must_be() {
    const SCHEMA: &str = "use attributes
        caveat among(one string, all list<string>) { one in all }
        caveat outside(one string, all list<string>) { !(one in all) }
        caveat few(all list<string>) { size(all) < 3 }
        definition user { attribute country: string }
        definition team { relation member: user
            relation banned: user }
        definition doc {
            relation viewer: user
            relation pardoned: user
            relation banned: user
            relation team: team#member
            relation signer: team
            relation unused: user
            relation barred: user
            attribute markets: set<string>
            attribute embargoes: set<string>
            attribute sanctions: set<string>
            attribute tags: set<string>
            permission view = (viewer & among(subject.country, markets)) - (banned - pardoned) - team->banned
            permission read = (viewer & outside(subject.country, embargoes) & few(tags)) - among(subject.country, sanctions)
            permission blocked = barred
            permission sign = signer.all(banned) - blocked
        }";
    let graph = DependencyGraph::of(&spicedb::parse(SCHEMA).expect("valid"));
    for (relations, grants, restricts) in [
        (&["doc:a#viewer", "doc:a#pardoned", "doc:a#markets"][..], true, false),
        (&["doc:a#banned", "doc:a#barred", "doc:a#team", "doc:a#embargoes", "doc:a#sanctions"], false, true),
        (&["doc:a#signer", "doc:a#tags", "team:a#banned"], true, true),
        (&["doc:a#unused", "team:a#member"], false, false),
    ] {
        for relation in relations {
            let found = graph.effect(&tuple(&format!("{relation}@user:b")));
            assert_eq!(found, AccessEffect { grants, restricts }, "{relation}");
        }
    }
}

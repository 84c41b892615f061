//! Tests the *trail* (the cluster's change log): which commands get lines, from which feature level on, and where a
//! reader resumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_audit::{TrailEvent, TrailLine};
use quorate_consistency::{ChangeSource as _, ViewSource as _};
use quorate_core::model::{
    Author, CaveatUse, IdempotencyKey, LocalityName, ObjectRef, Revision, StoreId, SuspensionScope, SuspensionTerms,
    TimestampMs, TupleUpdate, UpdateKind,
};
use quorate_state_machine::{
    AuthoredChange, ChangeReadLeases, ChangeSuspensions, CommandBody, FeatureLevel, KeyedRequest, Outcome, Refusal,
    SuspensionChange, WriteTuples,
};

use super::TrailReader;
use crate::testing::{TestNode, schema_change, update};

/// A node at `level` with a schema, which is the second entry.
fn node_at(level: FeatureLevel) -> Arc<TestNode> {
    let (node, _) = TestNode::start_at_first_level();
    node.raise(level);
    node.apply(schema_change(&node, "definition user {}"));
    node
}

fn write(updates: Vec<TupleUpdate>) -> WriteTuples {
    WriteTuples {
        store: StoreId::DEFAULT,
        schema_revision: Revision::new(2),
        preconditions: Vec::new(),
        updates,
        metadata_json: r#"{"ticket":"SECRET"}"#.to_owned(),
        request: None,
    }
}

fn touches(name: &str, count: usize) -> Vec<TupleUpdate> {
    (0..count).map(|number| update(UpdateKind::Touch, &format!("document:{name}{number}#viewer@user:tom"))).collect()
}

fn reader(node: &TestNode) -> TrailReader {
    TrailReader::new(node.state(), node.lineage()).expect("readable")
}

fn rest(mut reader: TrailReader) -> Vec<TrailLine> {
    std::iter::from_fn(|| Some(reader.read(3).expect("readable")).filter(|lines| !lines.is_empty())).flatten().collect()
}

fn positions(lines: &[TrailLine]) -> Vec<(TrailEvent, u64, u64)> {
    lines.iter().map(|line| (line.event, line.previous, line.index)).collect()
}

#[test]
fn only_effective_commands_get_a_line_and_no_line_has_caveat_values() {
    let node = node_at(FeatureLevel::TRAIL);
    let mut updates = touches("a", 1);
    let caveat = CaveatUse { name: "on_call".into(), context_json: r#"{"pin":"SECRET"}"#.into() };
    updates[0].tuple.qualifiers.caveat = Some(caveat);
    let request = Some(KeyedRequest { key: IdempotencyKey::new("once").expect("valid"), digest: [1; 32] });
    let keyed = WriteTuples { request, ..write(updates.clone()) };
    let author = Author::new("hr".into(), "joined".into(), 9);
    node.apply(CommandBody::Authored(AuthoredChange { author, change: Box::new(keyed.clone().into()) }));
    assert!(node.apply(keyed.into()).repeated);
    node.apply(write(updates).into());
    let outdated = WriteTuples { schema_revision: Revision::new(1), ..write(touches("b", 1)) };
    assert!(node.apply(outdated.into()).outcome.refusal().is_some());
    node.apply(write(touches("c", 1)).into());

    let lines = rest(reader(&node));
    use TrailEvent::{Cluster, Schema, Write};
    assert_eq!(positions(&lines), [(Cluster, 0, 1), (Schema, 1, 2), (Write, 2, 3), (Write, 3, 7)]);
    let line = &lines[2];
    assert_eq!(line.relationships, ["touch document:a0#viewer@user:tom[on_call]"]);
    let named = [&line.key, &line.reason, &line.operation, &line.store_name].map(|text| text.as_deref());
    assert_eq!(named, ["hr", "joined", "0000000000000009", "default"].map(Some));
    let text = String::from_utf8(line.to_bytes()).expect("text");
    assert!(!text.contains("SECRET"), "{text}");
    assert_eq!(TrailLine::parse(&text).as_ref(), Some(line));
}

#[test]
fn a_reader_goes_on_after_any_line() {
    let node = node_at(FeatureLevel::TRAIL);
    for (name, count) in [("a", 250), ("b", 1), ("c", 100), ("d", 101)] {
        node.apply(write(touches(name, count)).into());
    }
    let all = rest(reader(&node));
    let sizes: Vec<_> = all[2..].iter().map(|line| (line.part, line.parts, line.relationships.len())).collect();
    assert_eq!(sizes, [(1, 3, 100), (2, 3, 100), (3, 3, 50), (1, 1, 1), (1, 1, 100), (1, 2, 100), (2, 2, 1)]);
    for (at, line) in all.iter().enumerate() {
        let mut reader = reader(&node);
        reader.resume_after(&TrailLine { lineage: "of another cluster".to_owned(), ..line.clone() });
        assert!(!reader.is_resumed());
        reader.resume_after(line);
        assert_eq!(rest(reader), all[at + 1..]);
    }
}

#[test]
fn changes_older_than_the_feature_level_or_than_history_are_a_gap() {
    use TrailEvent::{Cluster, Gap, Write};
    let node = node_at(FeatureLevel::PROVENANCE);
    node.apply(write(touches("a", 1)).into());
    let below = Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::PROVENANCE });
    assert_eq!(node.apply(CommandBody::AnnounceMemberChange).outcome, below);
    assert!(rest(reader(&node)).is_empty());
    node.raise(FeatureLevel::TRAIL);
    node.apply(write(touches("b", 1)).into());
    node.apply(write(touches("b", 1)).into());
    let whole = rest(reader(&node));
    assert_eq!(positions(&whole), [(Gap, 0, 4), (Cluster, 4, 5), (Write, 5, 6)]);
    assert_eq!(whole[0].details["cause"], "older_than_feature_level");

    node.apply(CommandBody::AdvanceWatermark { oldest: Revision::new(7) });
    assert_eq!(positions(&rest(reader(&node))), [(Gap, 0, 4), (Gap, 4, 6)]);
    node.apply(write(touches("c", 1)).into());
    let after = |line: &TrailLine| {
        let mut reader = reader(&node);
        reader.resume_after(line);
        positions(&rest(reader))
    };
    assert_eq!(after(&whole[1]), [(Gap, 5, 6), (Write, 6, 9)]);
    assert_eq!(after(&whole[2]), [(Write, 6, 9)], "history that had no change leaves no gap");
}

#[test]
fn the_regions_with_local_reads_have_a_line_and_their_holders_none() {
    let node = node_at(FeatureLevel::LOCAL_READS);
    let regions = ["south", "east"].map(|name| LocalityName::new(name).expect("valid")).into();
    node.apply(ChangeReadLeases::SetRegions { regions }.into());
    assert_eq!(node.apply(ChangeReadLeases::Release { instance: 7 }.into()).outcome, Outcome::Done);
    let lines = rest(reader(&node));
    assert_eq!(positions(&lines[2..]), [(TrailEvent::Cluster, 2, 3)]);
    let details = serde_json::json!(lines[2].details);
    assert_eq!(details, serde_json::json!({ "action": "local_reads", "regions": ["east", "south"] }));
}

#[test]
fn suspensions_name_only_the_subjects_that_they_changed() {
    let node = node_at(FeatureLevel::TRAIL);
    let change = |ids: &[&str], change| {
        let subjects: BTreeSet<_> = ids.iter().map(|id| ObjectRef::new("user", id).expect("valid")).collect();
        node.apply(ChangeSuspensions { scope: SuspensionScope::AllStores, subjects, change }.into());
    };
    let terms = |until| Arc::new(SuspensionTerms { origin: None, key: "soc".into(), reason: "phished".into(), until });
    change(&["ann"], SuspensionChange::Suspend(terms(None)));
    change(&["ann", "tom"], SuspensionChange::Extend(terms(Some(TimestampMs(5)))));
    change(&["eve"], SuspensionChange::Resume { origin: None });
    change(&["ann", "tom"], SuspensionChange::Expire { until: TimestampMs(6) });
    change(&["ann", "tom"], SuspensionChange::Resume { origin: None });

    let lines = rest(reader(&node));
    let found: Vec<_> = lines[2..].iter().map(|line| (line.event, line.subjects.join(" "))).collect();
    use TrailEvent::{Resume, Suspend, SuspensionEnd};
    let expected = [(Suspend, "user:ann"), (Suspend, "user:tom"), (SuspensionEnd, "user:tom"), (Resume, "user:ann")];
    assert_eq!(found, expected.map(|(event, subjects)| (event, subjects.to_owned())));
    assert_eq!(lines[2].reason.as_deref(), Some("phished"));
}

//! Tests the snapshots (states) that an edge builds from a node's replication messages.

use quorate_core::engine::{Budget, CheckError};
use quorate_core::model::Decision;
use quorate_core::store::StoreError;
use quorate_wire::quorate::v1::follow_response::Message;

use super::*;
use crate::testing::{
    LINEAGE, RELATIONS, SCHEMA, addition, changes, check_item, following, loaded, page, progress, schema as sent, take,
};

fn is_allowed(state: &State, text: &str) -> bool {
    state.check(&check_item(text), &Budget::default()).expect("an answer") == Decision::Allowed
}

fn is_not_held(answer: &Result<Decision, CheckError>) -> bool {
    matches!(answer, Err(CheckError::Store(StoreError::NotInMemory)))
}

fn fed(tuples: &[&str]) -> StateBuilder {
    let mut builder = StateBuilder::default();
    let messages = [following(false), sent(5, SCHEMA, &RELATIONS, true), page(3, tuples), loaded(5)];
    take(&mut builder, messages).expect("in order");
    builder
}

#[test]
fn a_state_appears_once_fully_loaded_and_then_follows_the_log() {
    let mut builder = StateBuilder::default();
    take(&mut builder, [following(false), sent(5, SCHEMA, &RELATIONS, true), page(3, &["document:a#viewer@user:tom"])])
        .expect("in order");
    assert!(builder.state().is_none() && builder.held().is_none(), "half of a scope is none");
    take(&mut builder, [page(4, &["document:a#viewer@team:x#member"]), loaded(5)]).expect("in order");
    let first = builder.state().expect("it is whole");
    assert_eq!((first.revision().index(), first.zookie.lineage.0, first.size.relationships), (5, LINEAGE, 2));
    assert!(is_allowed(&first, "document:a#view@user:tom") && !is_allowed(&first, "document:a#view@user:amy"));
    assert!(builder.state().is_none(), "it is given once");

    take(&mut builder, [changes(7, &["-document:a#viewer@user:tom", "+team:x#member@user:amy"])]).expect("in order");
    let second = builder.state().expect("something changed");
    assert_eq!(second.revision().index(), 7);
    assert!(!is_allowed(&second, "document:a#view@user:tom") && is_allowed(&second, "document:a#view@user:amy"));
    assert!(is_allowed(&first, "document:a#view@user:tom"), "a state stays as it is");

    take(&mut builder, [progress(9)]).expect("in order");
    let third = builder.state().expect("an index is news");
    assert_eq!((third.revision().index(), third.time.0), (9, 2000));
    assert_eq!(builder.held().map(|(lineage, at)| (lineage, at.index())), Some((LINEAGE, 9)));
}

#[test]
fn only_relationships_and_schemas_count_as_a_change() {
    let mut builder = fed(&["document:a#viewer@user:tom"]);
    let mut changed = |messages: Vec<Message>| {
        take(&mut builder, messages).expect("in order");
        builder.state().expect("news").changed.index()
    };
    assert_eq!(changed(vec![progress(7)]), 5);
    assert_eq!(changed(vec![following(true), sent(7, SCHEMA, &RELATIONS, false), loaded(8)]), 5, "the next stream");
    assert_eq!(changed(vec![changes(9, &["+document:b#viewer@user:tom"]), progress(10)]), 9);
    let without_bans = SCHEMA.replace("viewer - banned", "viewer");
    assert_eq!(changed(vec![sent(11, &without_bans, &RELATIONS, false), progress(12)]), 11);
    assert_eq!(changed(vec![sent(13, SCHEMA, &RELATIONS, true), loaded(14)]), 14, "all of it is new");
}

#[test]
fn an_unsent_relation_is_reported_as_not_held_rather_than_empty() {
    let mut builder = StateBuilder::default();
    let messages = [
        following(false),
        sent(5, SCHEMA, &["document#viewer"], true),
        page(3, &["document:a#viewer@user:tom"]),
        loaded(5),
    ];
    take(&mut builder, messages).expect("in order");
    let state = builder.state().expect("it is whole");
    let answer = state.check(&check_item("document:a#view@user:tom"), &Budget::default());
    assert!(is_not_held(&answer), "who knows whether tom is banned: {answer:?}");
}

#[test]
fn a_relation_that_is_no_longer_sent_is_no_longer_held() {
    let mut builder = fed(&["document:a#viewer@user:tom"]);
    take(&mut builder, [sent(6, SCHEMA, &["document#viewer"], false)]).expect("it may send less");
    let state = builder.state().expect("news");
    assert!(is_not_held(&state.check(&check_item("document:a#view@user:tom"), &Budget::default())));
    assert!(is_allowed(&state, "document:a#viewer@user:tom"));
}

#[test]
fn a_schema_is_in_force_from_its_index_on_and_may_bring_everything_anew() {
    let mut builder = fed(&["document:a#viewer@user:tom", "document:a#banned@user:tom"]);
    let first = builder.state().expect("whole");
    assert!(!is_allowed(&first, "document:a#view@user:tom"));
    let without_bans = SCHEMA.replace("viewer - banned", "viewer");
    take(&mut builder, [sent(8, &without_bans, &RELATIONS, false)]).expect("in order");
    let second = builder.state().expect("a schema is news");
    assert_eq!(second.revision().index(), 8);
    assert!(is_allowed(&second, "document:a#view@user:tom"));

    take(&mut builder, [sent(9, SCHEMA, &RELATIONS, true), progress(10)]).expect("in order");
    assert!(builder.state().is_none(), "the state stays where it is until the next one is whole");
    take(&mut builder, [page(9, &["document:a#viewer@user:amy"]), loaded(11)]).expect("in order");
    let third = builder.state().expect("whole");
    assert_eq!(third.revision().index(), 11);
    assert!(is_allowed(&third, "document:a#view@user:amy") && !is_allowed(&third, "document:a#view@user:tom"));
}

#[test]
fn a_stream_can_resume_only_from_the_state_that_the_builder_holds() {
    let mut builder = fed(&["document:a#viewer@user:tom"]);
    take(&mut builder, [following(true), sent(5, SCHEMA, &RELATIONS, false), loaded(5)]).expect("it is held");
    take(&mut builder, [changes(6, &["+document:b#viewer@user:tom"])]).expect("in order");
    assert!(is_allowed(&builder.state().expect("news"), "document:a#view@user:tom"));
    let refused =
        |builder: &mut StateBuilder, message| matches!(take(builder, [message]), Err(StateBuilderError::OutOfOrder(_)));
    assert!(refused(&mut StateBuilder::default(), following(true)), "nothing is held");
    let elsewhere = Message::Following(Following { lineage: LINEAGE + 1, store: 1, continues: true });
    assert!(refused(&mut builder, elsewhere), "it is of another cluster");
    take(&mut builder, [Message::Following(Following { lineage: LINEAGE + 1, store: 1, continues: false })])
        .expect("anew");
    assert!(builder.held().is_none());
}

#[test]
fn out_of_order_or_unsupported_messages_are_refused() {
    /// What the error names, and the messages.
    type Case = (&'static str, Vec<Message>);
    let cases: [Case; 12] = [
        ("an earlier index out of order", vec![changes(4, &[])]),
        ("an earlier index out of order", vec![progress(4)]),
        ("relationships out of order", vec![page(6, &["document:a#viewer@user:amy"])]),
        ("changes out of order", vec![sent(6, SCHEMA, &RELATIONS, true), changes(7, &[])]),
        ("relationships that it did not send", vec![sent(6, SCHEMA, &["document#viewer", "document#owner"], false)]),
        ("changes out of order", vec![addition(6, SCHEMA, &RELATIONS), changes(7, &[])]),
        ("progress out of order", vec![addition(6, SCHEMA, &RELATIONS), progress(7)]),
        ("another index than their schema", vec![addition(6, SCHEMA, &RELATIONS), loaded(7)]),
        ("added relations out of order", vec![sent(6, SCHEMA, &RELATIONS, true), addition(6, SCHEMA, &RELATIONS)]),
        ("does not understand: the schema", vec![sent(6, "definition", &RELATIONS, false)]),
        (
            "does not understand: the operation 9",
            vec![match changes(6, &["+document:b#viewer@user:tom"]) {
                Message::Changes(mut changes) => {
                    changes.updates[0].operation = 9;
                    Message::Changes(changes)
                }
                other => other,
            }],
        ),
        (
            "cedar",
            vec![match sent(6, SCHEMA, &RELATIONS, false) {
                Message::Schema(schema) => Message::Schema(FollowedSchema { language: "cedar".to_owned(), ..schema }),
                other => other,
            }],
        ),
    ];
    for (expected, messages) in cases {
        let error = take(&mut fed(&["document:a#viewer@user:tom"]), messages).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// Expirations use the clock that is ahead, and so the earlier of the two times.
#[test]
fn relationships_expire_by_the_later_of_cluster_time_and_local_time() {
    let in_an_hour = crate::clock::wall_time().0 + 3_600_000;
    let mut builder = fed(&[&format!("document:a#viewer@user:tom until {in_an_hour}")]);
    assert!(is_allowed(&builder.state().expect("whole"), "document:a#view@user:tom"));
    take(&mut builder, [Message::Progress(Progress { index: 6, time_ms: in_an_hour, history_hash: 0 })])
        .expect("in order");
    assert!(!is_allowed(&builder.state().expect("news"), "document:a#view@user:tom"));
    let mut builder = fed(&["document:a#viewer@user:tom until 1001"]);
    assert!(!is_allowed(&builder.state().expect("whole"), "document:a#view@user:tom"), "this clock is ahead");
}

#[test]
fn modes_are_part_of_a_state() {
    let mut builder = fed(&[]);
    let document = TypeName::new("document").expect("valid");
    assert_eq!(builder.state().expect("whole").modes.of_unknown(&document), EnforcementMode::Enforce);
    let modes = |mode| {
        let setting = TypeMode { resource_type: "document".to_owned(), mode, share: 10_000 };
        Message::Modes(PointModes { index: 6, modes: vec![setting] })
    };
    take(&mut builder, [modes(PointMode::Shadow.into())]).expect("in order");
    assert_eq!(builder.state().expect("news").modes.of_unknown(&document), EnforcementMode::Shadow);
    let later = take(&mut builder, [modes(9)]).expect_err("a mode of later versions");
    assert!(matches!(later, StateBuilderError::NotUnderstood(_)), "{later}");
}

/// During a rollout, the edge uses the same schema for each subject as a node.
#[test]
fn a_rollout_decides_for_its_share() {
    let version = quorate_core::model::SchemaVersionId::new(Revision::new(6), SCHEMA);
    let without_bans = SCHEMA.replace("viewer - banned", "viewer");
    let with_rollout = |share| match sent(7, SCHEMA, &RELATIONS, false) {
        Message::Schema(schema) => Message::Schema(FollowedSchema {
            rollout: Some(FollowedRollout {
                version: version.to_string(),
                by_resource: false,
                share,
                started_at: 7,
                schema: without_bans.clone(),
            }),
            ..schema
        }),
        other => other,
    };
    for (share, expected) in [(0, false), (10_000, true)] {
        let mut builder = fed(&["document:a#viewer@user:tom", "document:a#banned@user:tom"]);
        take(&mut builder, [with_rollout(share)]).expect("in order");
        assert_eq!(is_allowed(&builder.state().expect("news"), "document:a#view@user:tom"), expected, "{share}");
    }
    assert!(take(&mut fed(&[]), [with_rollout(10_001)]).is_err());
}

//! Compares lookups during random rollouts with the checks of the same state.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{self, Budget, FoundSubject, ResourceQuery, SubjectQuery};
use quorate_core::model::{Decision, ObjectId, RolloutBy, RolloutShare, TupleKey, UpdateKind};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::backend::{ReadContext, SchemaChoice};
use crate::lookup::{LookupResources, LookupSubjects};
use crate::testing::{TestNode, call, key, update};
use crate::{Consistency, Services, WriteTuples};

const VIEWS: [&str; 6] = [
    "viewer",
    "viewer - banned",
    "viewer & needed",
    "viewer + needed",
    "(viewer + parent->view) - banned",
    "needed - (banned - viewer)",
];
const DOCUMENTS: usize = 6;
/// No relationship names the last user.
const USERS: usize = 8;

fn schema(view: &str) -> String {
    format!(
        "definition user {{}}
        definition group {{ relation member: user }}
        definition document {{
            relation parent: document
            relation viewer: user | user:* | group#member
            relation needed: user | user:* | group#member
            relation banned: user | group#member
            permission view = {view}
        }}"
    )
}

fn relationship(random: &mut StdRng) -> String {
    let user = format!("user:{}", random.random_range(0..USERS - 1));
    let group = format!("group:{}#member", random.random_range(0..2));
    let document = random.random_range(0..DOCUMENTS);
    let relation = ["viewer", "viewer", "needed", "banned"][random.random_range(0..4)];
    match random.random_range(0..12) {
        0 if document > 0 => format!("document:{document}#parent@document:{}", document - 1),
        1 if relation != "banned" => format!("document:{document}#{relation}@user:*"),
        2 => format!("{group}@{user}"),
        3 => format!("document:{document}#{relation}@{group}"),
        _ => format!("document:{document}#{relation}@{user}"),
    }
}

fn view(document: usize, user: usize) -> TupleKey {
    key(&format!("document:{document}#view@user:{user}"))
}

/// The ids of all pages.
async fn documents(services: &Services, user: usize, limit: usize) -> Vec<ObjectId> {
    let TupleKey { resource, relation, subject } = view(0, user);
    let mut request = LookupResources {
        consistency: Consistency::FullyConsistent,
        query: ResourceQuery { resource_type: resource.object_type, permission: relation, subject },
        context: CaveatContext::new(),
        limit,
        cursor: None,
        contextual: Vec::new(),
    };
    let mut all = Vec::new();
    loop {
        let before = all.len();
        let mut stream = services.lookups.lookup_resources(call(), request.clone()).await.expect("valid");
        while let Some(batch) = stream.batches.recv().await {
            for found in batch.expect("answers") {
                request.cursor = Some(found.cursor);
                all.push(found.id);
            }
        }
        if limit == 0 || all.len() - before < limit {
            return all;
        }
    }
}

/// The results of all pages.
async fn users(services: &Services, document: usize, limit: usize) -> Vec<FoundSubject> {
    let TupleKey { resource, relation, subject } = view(document, 0);
    let subject_type = subject.object.object_type;
    let request = LookupSubjects {
        consistency: Consistency::FullyConsistent,
        query: SubjectQuery { resource, permission: relation, subject_type, subject_relation: None },
        context: CaveatContext::new(),
        wildcards: true,
        contextual: Vec::new(),
    };
    let (mut all, mut cursor) = (Vec::new(), None);
    loop {
        let before = all.len();
        let page = services.lookups.page_of_subjects(call(), request.clone(), limit, cursor);
        let mut stream = page.await.expect("valid");
        while let Some(batch) = stream.batches.recv().await {
            all.extend(batch.expect("answers"));
        }
        if limit == 0 || all.len() - before < limit {
            return all;
        }
        cursor = all.last().map(|last| stream.cursors.after(last));
    }
}

fn allows(read_context: &ReadContext, version: SchemaChoice, asked: &TupleKey) -> bool {
    let plan = &read_context.ready(version).expect("kept").plan;
    let (tuples, context) = (read_context.view.tuples(), read_context.check_context(CaveatContext::new()));
    let TupleKey { resource, relation, subject } = asked;
    let outcome = engine::check(plan, &*tuples, resource, relation, subject, &context, &Budget::default());
    outcome.expect("answers").decision == Decision::Allowed
}

/// Returns the number of pairs that a check denies, although the other version allows them.
async fn compare(seed: u64) -> usize {
    let mut random = StdRng::seed_from_u64(seed);
    let (_, services) = TestNode::start();
    let views: Vec<&str> = VIEWS.sample(&mut random, 2).copied().collect();
    services.schemas.write_schema(call(), schema(views[0])).await.expect("valid");
    let texts: BTreeSet<String> = (0..50).map(|_| relationship(&mut random)).collect();
    let updates = texts.iter().map(|text| update(UpdateKind::Touch, text)).collect();
    services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
    let candidate = services.releases.keep_schema(call(), schema(views[1])).await.expect("valid").version;
    let by = if random.random() { RolloutBy::Subject } else { RolloutBy::Resource };
    let share = RolloutShare::new([0, 3_000, 5_000, 5_000, 7_000, 10_000][random.random_range(0..6)]).expect("a share");
    services.releases.start_rollout(call(), candidate, by, share).await.expect("nothing is in its way");

    let mut listed = BTreeMap::new();
    for user in 0..USERS {
        let whole = documents(&services, user, 0).await;
        assert_eq!(documents(&services, user, 1).await, whole, "seed {seed}: pages of user {user}");
        for document in 0..DOCUMENTS {
            listed.insert((document, user), vec![whole.contains(&view(document, user).resource.object_id)]);
        }
    }
    for document in 0..DOCUMENTS {
        let whole = users(&services, document, 0).await;
        assert_eq!(users(&services, document, 1).await, whole, "seed {seed}: pages of document {document}");
        for user in 0..USERS {
            let id = view(document, user).subject.object.object_id;
            let stands_for = |found: &FoundSubject| {
                found.id == id || found.id.is_wildcard() && found.excluded.iter().all(|excluded| excluded.id != id)
            };
            listed.entry((document, user)).or_default().push(whole.iter().any(stands_for));
        }
    }

    let requirement = quorate_consistency::Requirement::FullyConsistent;
    let read_context = services.lookups.backend.read_context(call(), requirement).await.expect("a state");
    let (rollout, new) = read_context.rollout().expect("under way");
    let mut contested = 0;
    for ((document, user), in_lists) in listed {
        let asked = view(document, user);
        let version = read_context.version_of_check(&asked.resource, &asked.subject.object);
        let is_allowed = allows(&read_context, version, &asked);
        let by_version = [SchemaChoice::Active, new].map(|version| allows(&read_context, version, &asked));
        contested += usize::from(!is_allowed && by_version.contains(&true));
        for (is_listed, of) in in_lists.into_iter().zip([RolloutBy::Resource, RolloutBy::Subject]) {
            let may_lack = rollout.divides_list_of(of) && by_version.contains(&false);
            assert!(
                is_listed == is_allowed || is_allowed && may_lack,
                "seed {seed}: {views:?} at {share} by {by:?}: {asked} is listed by {of:?}: {is_listed}"
            );
        }
    }
    contested
}

#[tokio::test]
async fn a_list_has_nothing_that_a_check_denies_and_all_that_both_versions_allow() {
    // To run a single seed that failed: QUORATE_SEED=7 cargo test -p quorate-service both_versions
    if let Some(seed) = std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok()) {
        compare(seed).await;
        return;
    }
    let mut contested = 0;
    for seed in (0..30).chain([rand::random::<u64>()]) {
        contested += compare(seed).await;
    }
    assert!(contested > 50, "{contested}");
}

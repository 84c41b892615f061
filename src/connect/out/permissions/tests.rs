//! Tests an output's permission tables: makes random changes, and compares the resulting tables with checks, now and at
//! later times, also during rollouts. The tables here are maps, to which each batch of rows is applied as the SQL statements would apply it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_convert::{from_suspension_update, from_tuple};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{Budget, CheckContext, check};
use quorate_core::model::{
    CaveatUse, Decision, ObjectRef, Qualifiers, RelationName, Revision, SubjectMap, SubjectRef, SuspendedSubjects,
    SuspensionStart, SuspensionUpdate, TimeBounds, TimestampMs, Tuple, TupleKey,
};
use quorate_edge::{PartialReplica, PartialReplicaState};
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{
    FollowedChanges, FollowedRelation, FollowedRelationships, FollowedRollout, FollowedSchema, Following, Loaded,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::refresh::{RefreshScope, work};
use super::rows::{GrantKind, NEW_VERSION, RowBatch};
use super::table_plan::{TableKind, TablePlans};

const SCHEMA: &str = "use expiration
use attributes
caveat low(level int) { level < 2 }
caveat at_work(here bool, floor int) { here && floor > 1 }
definition user {}
definition bot {}
definition group {
    relation member: user | group#member | user with at_work
}
definition folder {
    relation parent: folder | folder with expiration
    relation viewer: user | user:* | group#member
    permission view = viewer + parent->view
}
definition document {
    relation folder: folder
    relation viewer: user | bot | group#member | group#member with at_work | user with expiration
    relation banned: user | group#member
    relation blocked: user | user:* | group#member | group#member with at_work | user with expiration | folder#view
    relation needed: user | user:*
    permission view = viewer + folder->view
    permission read = view - banned
    permission layered = needed + (read + viewer - folder->view) + (view - blocked)
    permission doubled = (read + needed) - banned - blocked
    permission pardoned = view - (banned - needed)
    permission both = viewer & needed
    permission excused = needed - (banned - viewer)
    permission either = (viewer + (needed - blocked)) & (viewer + needed)
    attribute public: bool
    attribute level: int
    permission open = (view + public) & low(level) - banned
}";
const RELATIONS: [&str; 10] = [
    "document#blocked",
    "document#public",
    "document#level",
    "group#member",
    "folder#parent",
    "folder#viewer",
    "document#folder",
    "document#viewer",
    "document#banned",
    "document#needed",
];
const QUESTIONS: [&str; 10] = [
    "document#layered",
    "document#doubled",
    "document#pardoned",
    "document#open",
    "document#view",
    "document#read",
    "document#both",
    "folder#view",
    "document#excused",
    "document#either",
];
/// What the version of a rollout has instead. Some permissions get another kind of rows.
const NEW_PERMISSIONS: [(&str, &str); 4] = [
    ("permission view = viewer + folder->view", "permission view = viewer + needed"),
    ("permission view = viewer + parent->view", "permission view = viewer - parent->viewer"),
    ("permission both = viewer & needed", "permission both = viewer - blocked"),
    ("permission read = view - banned", "permission read = view & needed"),
];
const HOUR: u64 = 3_600_000;

fn tuple(random: &mut StdRng, now: TimestampMs) -> Tuple {
    let id = |random: &mut StdRng| random.random_range(0..4);
    let a = id(random);
    let b = id(random);
    let group = format!("group:{b}#member");
    let everyone = "user:*".to_owned();
    let user = format!("user:{b}");
    let relation = RELATIONS[random.random_range(0..RELATIONS.len())];
    let choices: Vec<(String, &str)> = match relation {
        "group#member" => vec![(user.clone(), ""), (user.clone(), "at_work"), (user, ""), (group, "")],
        "folder#parent" => vec![(format!("folder:{b}"), ""), (format!("folder:{b}"), "ends")],
        "folder#viewer" => vec![(user, ""), (group, ""), (everyone, "")],
        "document#folder" => vec![(format!("folder:{b}"), "")],
        "document#viewer" => {
            vec![(user.clone(), ""), (user, "ends"), (format!("bot:{b}"), ""), (group.clone(), ""), (group, "at_work")]
        }
        "document#public" => vec![(format!("bool:{}", b > 0), "")],
        "document#level" => vec![(format!("int:{}", b.min(1) * 2), ""), ("int:0".to_owned(), "")],
        "document#blocked" if a == 0 => vec![(everyone, ""), (format!("folder:{b}#view"), ""), (user, "ends")],
        "document#banned" => vec![(user, ""), (group, "")],
        "document#blocked" => vec![(user.clone(), ""), (user, "ends"), (group.clone(), ""), (group, "at_work")],
        _ => vec![(user, ""), (everyone, "")],
    };
    let (subject, limit) = &choices[random.random_range(0..choices.len())];
    let (resource_type, relation) = relation.split_once('#').expect("a relation");
    let (object, subject_relation) = subject.split_once('#').unwrap_or((subject, ""));
    let (subject_type, subject_id) = object.split_once(':').expect("an object");
    let key = TupleKey {
        resource: ObjectRef::new(resource_type, &a.to_string()).expect("valid"),
        relation: RelationName::new(relation).expect("valid"),
        subject: SubjectRef::new(subject_type, subject_id, subject_relation).expect("valid"),
    };
    // Caveats that stored values decide, or only a request.
    let contexts = ["", r#"{"floor":3}"#, r#"{"here":true,"floor":2}"#, r#"{"here":false}"#];
    let caveat = (*limit == "at_work").then(|| CaveatUse {
        name: "at_work".to_owned(),
        context_json: contexts[random.random_range(0..contexts.len())].to_owned(),
    });
    let expires_at = (*limit == "ends").then(|| TimestampMs(now.0 + HOUR * random.random_range(1..4)));
    Tuple { key, qualifiers: Qualifiers { caveat, expires_at } }
}

#[derive(Default)]
struct Tables {
    members: BTreeMap<(String, String), (bool, Option<TimestampMs>)>,
    rows: Vec<BTreeMap<(String, String, GrantKind), Option<TimestampMs>>>,
}

/// The keys that were written: of members, and of objects with the index of their permission.
type Seen = (BTreeSet<(String, String)>, BTreeSet<(usize, String)>);

impl Tables {
    fn write(&mut self, part: RowBatch, seen: &mut Seen) {
        match part {
            RowBatch::Members { there, gone } => {
                for row in there {
                    seen.0.insert((row.set.clone(), row.subject.clone()));
                    self.members.insert((row.set, row.subject), (row.is_conditional, row.until));
                }
                gone.iter().for_each(|key| _ = self.members.remove(key));
            }
            RowBatch::Objects { of, objects, grants } => {
                self.rows[of].retain(|(object, ..), _| !objects.contains(object));
                seen.1.extend(objects.into_iter().map(|object| (of, object)));
                self.rows[of].extend(grants.into_iter().map(|it| ((it.object, it.who, it.grant_kind), it.until)));
            }
            RowBatch::Pairs { of, pairs, grants } => {
                self.rows[of].retain(|(object, who, _), _| !pairs.contains(&(object.clone(), who.clone())));
                self.rows[of].extend(grants.into_iter().map(|it| ((it.object, it.who, it.grant_kind), it.until)));
            }
            RowBatch::Done => {}
        }
    }

    /// The result of the database's SQL function for one schema version. The tables are not updated, so bans do not end.
    fn has(
        &self,
        of: usize,
        kind: &TableKind,
        object: &str,
        subject: &str,
        conditional: bool,
        now: TimestampMs,
    ) -> bool {
        let everyone = format!("{}:*", subject.split(':').next().unwrap_or_default());
        let lasts = |until: &Option<TimestampMs>| until.is_none_or(|until| until > now);
        let mut rows = self.rows[of].iter().filter(|((id, ..), until)| id == object && lasts(until));
        let excluded = (object.to_owned(), subject.to_owned(), GrantKind::Excluded);
        let is_on_side = |wanted: (usize, bool), takes_conditional: bool| {
            self.rows[of].iter().any(|((id, who, grant_kind), until)| {
                let GrantKind::InTerm { term, is_ban, is_conditional } = *grant_kind else { return false };
                let lasts = |until: &Option<TimestampMs>| is_ban || lasts(until);
                let is_member = |subject: &str| {
                    let member = self.members.get(&(who.clone(), subject.to_owned()));
                    member.is_some_and(|(open, until)| lasts(until) && (takes_conditional || !is_conditional && !open))
                };
                id == object && (term, is_ban) == wanted && lasts(until) && (is_member(subject) || is_member(&everyone))
            })
        };
        if let TableKind::Exclusions(terms) = kind {
            return (0..terms.len())
                .any(|term| is_on_side((term, false), conditional) && !is_on_side((term, true), !conditional));
        }
        rows.any(|((_, who, grant_kind), _)| match kind {
            TableKind::Exclusions(_) => false,
            TableKind::Sets => [subject, &everyone].into_iter().any(|subject| {
                let member = self.members.get(&(who.clone(), subject.to_owned()));
                member.is_some_and(|(open, until)| {
                    lasts(until) && (conditional || *grant_kind == GrantKind::Allowed && !open)
                })
            }),
            TableKind::Each { .. } => {
                let counts = *grant_kind == GrantKind::Allowed || conditional && *grant_kind == GrantKind::Conditional;
                counts && (who == subject || *who == everyone && !self.rows[of].contains_key(&excluded))
            }
        })
    }
}

fn compare(state: &PartialReplicaState, versions: &[TablePlans], tables: &Tables, seed: u64) {
    for (of, table_plan) in versions[0].all.iter().enumerate() {
        for (object, subject) in (0..4).flat_map(|object| (0..10).map(move |subject| (object, subject))) {
            let subject = if subject < 5 { format!("user:{subject}") } else { format!("bot:{}", subject - 5) };
            let (subject_type, id) = subject.split_once(':').expect("an object");
            let of_subject = SubjectRef::new(subject_type, id, "").expect("valid");
            let resource = ObjectRef::new(table_plan.definition.as_str(), &object.to_string()).expect("valid");
            for later in [0, HOUR + HOUR / 2, 2 * HOUR + HOUR / 2] {
                let now = TimestampMs(state.now().0 + later);
                let bounds = TimeBounds::between(state.now(), now);
                let check_context =
                    CheckContext { now: bounds, ..CheckContext::without_suspensions(now, CaveatContext::new()) };
                let decide = |plan| {
                    let (view, member) = (state.view(), &table_plan.member);
                    let checked = check(plan, view, &resource, member, &of_subject, &check_context, &Budget::default());
                    checked.expect("it can be decided").decision
                };
                let decisions: Vec<Decision> = state.plans().into_iter().map(decide).collect();
                let actual = [false, true].map(|conditional| {
                    versions.iter().zip(["", NEW_VERSION]).all(|(version, mark)| {
                        let (object, subject) = (format!("{mark}{object}"), format!("{mark}{subject}"));
                        tables.has(of, &version.all[of].kind, &object, &subject, conditional, now)
                    })
                });
                let expected =
                    [decisions.iter().all(|it| *it == Decision::Allowed), !decisions.contains(&Decision::Denied)];
                // For subjects that have the permission only through everyone, conditions are part of the answer for
                // everyone. Later, a check is also conditional on what may have been renewed.
                let is_exact = later == 0 && versions.iter().all(|version| version.all[of].kind.has_sets());
                let fits = actual == expected || !is_exact && actual[0] == expected[0];
                assert!(
                    fits,
                    "seed {seed}: {resource}#{} {subject} in {later} ms: {actual:?}, not {expected:?}",
                    table_plan.member
                );
            }
        }
    }
}

fn follow(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut held = PartialReplica::default();
    let relation = |text: &&str| {
        let (resource_type, relation) = text.split_once('#').expect("a relation");
        FollowedRelation { resource_type: resource_type.to_owned(), relation: relation.to_owned() }
    };
    let schema = FollowedSchema {
        index: 1,
        written_at: 1,
        schema: SCHEMA.to_owned(),
        language: "spicedb".to_owned(),
        reloads: true,
        relations: RELATIONS.iter().map(relation).collect(),
        ..FollowedSchema::default()
    };
    for message in [
        Message::Following(Following { lineage: 7, store: 1, continues: false }),
        Message::Schema(schema.clone()),
        Message::Relationships(FollowedRelationships::default()),
        Message::Loaded(Loaded { index: 1, time_ms: 0, history_hash: 0 }),
    ] {
        held.take(message).expect("in order");
    }
    let first = held.state().expect("it is loaded");
    let now = first.now();
    let questions: Vec<_> = QUESTIONS.iter().map(|text| text.parse().expect("valid")).collect();
    let plan = |state: &PartialReplicaState| -> Arc<[TablePlans]> {
        let versions = state.plans().into_iter().map(|plan| TablePlans::new(plan.schema(), &questions));
        versions.collect::<Result<_, _>>().expect("each can be a table")
    };
    let mut versions = plan(&first);
    let table_plans = &versions[0];
    assert_eq!(table_plans.all.iter().filter(|table_plan| table_plan.kind == TableKind::Sets).count(), 2);
    let terms = table_plans.all.iter().map(|table_plan| match &table_plan.kind {
        TableKind::Exclusions(terms) => terms.len(),
        TableKind::Sets | TableKind::Each { .. } => 0,
    });
    assert_eq!(terms.collect::<Vec<_>>(), [4, 1, 0, 0, 0, 1, 0, 0, 0, 0]);
    let mut tables = Tables { rows: vec![BTreeMap::new(); questions.len()], ..Tables::default() };
    for index in 2..60 {
        let mut touched = BTreeSet::new();
        let mut updates = Vec::new();
        for _ in 0..random.random_range(1..6) {
            let tuple = tuple(&mut random, now);
            if !touched.insert(tuple.key.clone()) {
                continue;
            }
            let operation = if random.random_range(0..3) == 0 { Operation::Delete } else { Operation::Touch };
            let relationship = Some(from_tuple(&tuple));
            updates.push(RelationshipUpdate { operation: operation.into(), relationship });
        }
        held.take(Message::Changes(FollowedChanges { index, updates, history_hash: 0 })).expect("in order");
        // A rollout begins, reaches everybody, and is taken back.
        let share = match index {
            20 => Some(5_000),
            40 => Some(10_000),
            50 => Some(0),
            _ => None,
        };
        if let Some(share) = share {
            let text = NEW_PERMISSIONS.iter().fold(SCHEMA.to_owned(), |text, (old, new)| text.replace(old, new));
            let version = "1-00000000".to_owned();
            let rollout = Some(FollowedRollout { version, by_resource: false, share, started_at: 20, schema: text });
            held.take(Message::Schema(FollowedSchema { index, reloads: false, rollout, ..schema.clone() }))
                .expect("in order");
        }
        let state = Arc::new(held.state().expect("it changed"));
        let is_whole = share.is_some();
        if is_whole {
            versions = plan(&state);
            assert_eq!(versions.len(), if index == 20 { 2 } else { 1 });
        }
        let wanted = if is_whole { RefreshScope::All } else { RefreshScope::Touched(touched, BTreeSet::new()) };
        let mut parts = work(Arc::clone(&state), Arc::clone(&versions), now, wanted).expect("there are threads");
        let mut seen = Default::default();
        let mut is_done = false;
        while let Some(part) = parts.blocking_recv() {
            let part = part.expect("it can be worked out");
            is_done = matches!(part, RowBatch::Done);
            tables.write(part, &mut seen);
        }
        assert!(is_done);
        if is_whole {
            tables.members.retain(|key, _| seen.0.contains(key));
            for (of, rows) in tables.rows.iter_mut().enumerate() {
                rows.retain(|(object, ..), _| seen.1.contains(&(of, object.clone())));
            }
        }
        compare(&state, &versions, &tables, seed);
    }
}

#[test]
fn tables_say_what_checks_say_whatever_changes() {
    // To run a single seed that failed: QUORATE_SEED=7 cargo test -p quorate-connect tables_say
    let given = std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok());
    match given {
        Some(seed) => follow(seed),
        None => (0..6).chain([rand::random::<u64>()]).for_each(follow),
    }
}

#[test]
fn only_exclusions_between_unions_keep_sets() {
    let schema = quorate_core::schema::openfga::parse(
        "model
  schema 1.1
type user
type team
  relations
    define left: [user]
    define member: [user]
    define active: member but not left
type doc
  relations
    define parent: [doc]
    define blocked: [user, team#member]
    define viewer: [user, team#member] but not blocked
    define by_active: [team#active] but not blocked
    define inherited: ([user] or inherited from parent) but not blocked
",
    )
    .expect("valid");
    for (question, has_sets) in [("doc#viewer", true), ("doc#by_active", false), ("doc#inherited", false)] {
        let plans = super::plan_tables(&schema, &[question.parse().expect("valid")]).expect("it can");
        assert_eq!(plans[0].kind.has_sets(), has_sets, "{question}");
    }
}

#[test]
fn a_permission_that_cannot_be_a_table_is_refused_with_the_reason() {
    let schema = quorate_core::schema::spicedb::parse(
        "use self
        use attributes
        definition user { relation boss: user; attribute staff: bool; permission salary = self + boss }
        definition doc { relation owner: user; permission view = owner; permission edit = owner & subject.staff }",
    )
    .expect("valid");
    for (question, message) in
        [("user#salary", "self"), ("doc#edit", "subject.staff"), ("doc#fly", "no such"), ("doc", "name a permission")]
    {
        let why = super::plan_tables(&schema, &[question.parse().expect("valid")]).expect_err(question).to_string();
        assert!(why.contains(question) && why.contains(message), "{why}");
    }
    assert_eq!(super::plan_tables(&schema, &["doc#view".parse().expect("valid")]).expect("it can").len(), 1);
}

#[test]
fn repeated_pages_of_suspensions_change_only_the_rows_that_differ() {
    let user = |id: &str| ObjectRef::new("user", id).expect("valid");
    let start = SuspensionStart { index: Revision::new(1), time: TimestampMs(1) };
    let mut heard = super::UnappliedChanges::default();
    let mut repeat = |ids: [&str; 2]| {
        let subjects: SubjectMap<SuspensionStart> = ids.into_iter().map(|id| (user(id), start)).collect();
        let suspended = SuspendedSubjects::new(subjects);
        for page in SuspensionUpdate::pages(start.index, &suspended) {
            heard.note(&Message::Suspensions(from_suspension_update(&page))).expect("valid");
        }
        heard.take_subjects(&suspended)
    };
    repeat(["ann", "bob"]);
    assert_eq!(repeat(["ann", "eve"]), BTreeSet::from([user("bob"), user("eve")]));
    assert!(repeat(["ann", "eve"]).is_empty());
}

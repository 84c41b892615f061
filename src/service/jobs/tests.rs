//! Tests jobs against their rule, in every state, with steps of three changes.

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{Decision, ObjectRef, RowName, RowVersion, Tuple, TupleFilter};
use quorate_core::mutant::Mutant;
use quorate_state_machine::{ChangeSource, DeleteObject, Ingest, JobRecords, OpenSource, SourceChange};
use quorate_storage::store::StoreError;

use super::plan::Planner;
use super::*;
use crate::testing::{TestNode, call, key, update};
use crate::{
    CheckItem, Consistency, DeleteTuples, Explain, IngestResult, JobMark, RowChange, RowUpdate, Services,
    SourceLeaseToken, SweepAnswer, SweepRequest, WaitForSource,
};

const SCHEMA: &str = "use attributes
    definition user {}
    definition team { relation member: user }
    definition crew { relation member: user }
    definition doc {
        attribute level: int
        relation owner: user
        relation viewer: user | team#member | crew#member
        relation banned: user | team#member
        relation blocked: user
        permission view = viewer - (banned + blocked)
        permission edit = owner
    }";
const STORE: StoreId = StoreId::DEFAULT;

/// A node whose jobs are published by the test, step by step.
struct Site {
    node: Arc<TestNode>,
    services: Arc<Services>,
}

/// `+` touches, `-` deletes.
fn updates(texts: &[&str]) -> Vec<TupleUpdate> {
    let kind = |text: &str| if text.starts_with('+') { UpdateKind::Touch } else { UpdateKind::Delete };
    texts.iter().map(|text| update(kind(text), &text[1..])).collect()
}

/// A call that does not wait long for a publication.
fn hasty() -> Call {
    Call { deadline: monotonic() + Duration::from_secs(2), ..call() }
}

impl Site {
    async fn with(stored: &[&str]) -> Self {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let site = Self { node, services };
        site.write(stored).await;
        site
    }

    async fn write(&self, texts: &[&str]) {
        let write = WriteTuples { updates: updates(texts), ..WriteTuples::default() };
        self.services.tuples.write_tuples(call(), write).await.expect("valid");
    }

    async fn staged(&self, texts: &[&str]) -> u64 {
        let job = self.services.jobs.begin(call(), String::new(), Vec::new()).await.expect("there is room").id;
        let stage = StageChanges { job, updates: updates(texts), ..StageChanges::default() };
        self.services.jobs.stage(call(), stage).await.expect("valid");
        job
    }

    /// Ends a job after its first call, and publishes nothing.
    fn end(&self, job: u64) {
        let part = JobPart::default();
        let (updates, times) = Default::default();
        let end = StageUpdates { job, sequence: 1, schema_revision: None, updates, times, part, write_now: false };
        let ended = self.node.apply(ChangeJob { store: STORE, change: JobChange::Stage(end) }.into());
        assert_eq!(ended.outcome.refusal(), None);
    }

    /// Publishes one step of a job; `false` if none is left.
    fn step(&self, id: u64) -> Result<bool, StoreError> {
        let jobs = self.services.jobs.jobs(STORE).expect("readable");
        let Some(job @ Job { state: JobState::Publishing(cursor), .. }) = jobs.find(id) else { return Ok(false) };
        let schema = quorate_core::schema::read(Language::Spicedb, SCHEMA).expect("valid");
        let views = self.services.backend.views().expect("attached");
        let records = JobRecords { key_values: views.key_values(), store: STORE, job: id };
        let step = Planner { records, order: &JobOrder::of([&schema]), entry_changes: 3 }.step(job, cursor.clone())?;
        let applied = self.node.apply(ChangeJob { store: STORE, change: JobChange::Publish(step) }.into());
        assert_eq!(applied.outcome.refusal(), None);
        Ok(true)
    }

    fn publish(&self, job: u64) {
        self.end(job);
        while self.step(job).expect("readable") {}
    }

    /// Whether a query is allowed at `at`; `None` if a gate refuses it.
    async fn allows_at(&self, query: &str, at: Revision) -> Option<bool> {
        let asked = key(query);
        let item = CheckItem {
            resource: asked.resource,
            permission: asked.relation,
            subject: asked.subject,
            context: CaveatContext::new(),
        };
        let exact = Consistency::AtExactSnapshot(self.services.backend.zookie(STORE, at).expect("attached").encode());
        match self.services.checks.check(call(), (&exact).into(), item, Explain::No).await {
            Ok(answer) => Some(answer.answer.decision == Decision::Allowed),
            Err(error) => {
                assert!(error.code == ErrorCode::Unavailable && error.message.contains("large job"), "{error:?}");
                None
            }
        }
    }

    /// The answers in all states from `from` on.
    async fn history(&self, query: &str, from: Revision) -> Vec<Option<bool>> {
        let mut answers = Vec::new();
        for index in from.index()..=self.node.applied().index() {
            answers.push(self.allows_at(query, Revision::new(index)).await);
        }
        answers
    }

    async fn stored(&self) -> Vec<String> {
        let view = self.services.backend.read_context(call(), Requirement::FullyConsistent).await.expect("there").view;
        let mut found = Vec::new();
        let mut note = |row: quorate_storage::store::TupleRow| {
            found.push(row.tuple.key.to_string());
            std::ops::ControlFlow::Continue(())
        };
        view.tuples().scan(&TupleFilter::default(), None, &mut note).expect("readable");
        found
    }
}

/// Jobs before and after which Zoe may not view `doc:a`: the stored tuples, the changes, whether a gate is needed, and the mutant
/// that lets her in.
const JOBS: [(&[&str], &[&str], bool, Mutant); 4] = [
    (
        &["+doc:a#viewer@user:zoe", "+doc:a#banned@user:zoe", "+doc:b#viewer@user:x", "+doc:b#viewer@user:y"],
        &["-doc:a#viewer@user:zoe", "-doc:a#banned@user:zoe", "-doc:b#viewer@user:x", "-doc:b#viewer@user:y"],
        false,
        Mutant::JobDeletesLast,
    ),
    (
        &[],
        &["+doc:a#viewer@user:zoe", "+doc:a#banned@user:zoe", "+doc:b#viewer@user:x", "+doc:b#viewer@user:y"],
        false,
        Mutant::JobGrantsFirst,
    ),
    (
        &["+doc:a#viewer@user:zoe", "+doc:a#banned@user:zoe"],
        &["+doc:b#banned@user:x", "+doc:b#banned@user:y", "-doc:a#banned@user:zoe", "+doc:a#blocked@user:zoe"],
        false,
        Mutant::JobSplitsSubjects,
    ),
    (
        &["+doc:a#viewer@user:zoe", "+doc:a#banned@team:t#member", "+team:t#member@user:zoe"],
        &["-doc:a#banned@team:t#member", "+doc:b#banned@user:x", "+doc:b#banned@user:y", "+doc:a#banned@user:zoe"],
        true,
        Mutant::JobWithoutGate,
    ),
];

#[tokio::test]
async fn no_state_of_a_job_allows_what_neither_end_allows_and_each_mutant_does() {
    for (stored, changes, is_gated, mutant) in JOBS {
        for is_broken in [false, true] {
            let site = Site::with(&[stored, &["+doc:a#owner@user:zoe"]].concat()).await;
            let before = site.node.applied();
            let job = site.staged(changes).await;
            if is_broken {
                mutant.during(|| site.publish(job))
            } else {
                site.publish(job)
            }
            let answers = site.history("doc:a#view@user:zoe", before).await;
            assert_eq!(answers.contains(&Some(true)), is_broken, "{mutant:?}: {answers:?}");
            assert_eq!(answers.contains(&None), is_gated && !is_broken, "{mutant:?}: {answers:?}");
            assert_eq!(answers.last(), Some(&Some(false)));
            let others = site.history("doc:a#edit@user:zoe", before).await;
            assert!(others.iter().all(|answer| *answer == Some(true)), "the job does not concern it: {others:?}");
        }
    }
}

#[tokio::test]
async fn writes_and_deletions_are_not_undone_by_a_job() {
    let site = Site::with(&["+doc:a#level@int:1"]).await;
    let grants = ["+doc:a#viewer@user:a", "+doc:a#viewer@user:b", "+doc:c#viewer@user:c", "+doc:d#viewer@user:d"];
    let job = site.staged(&[&grants[..], &["+doc:a#level@int:2"]].concat()).await;
    site.write(&["-doc:a#viewer@user:a", "+doc:a#level@int:3"]).await;
    let object = ObjectRef::new("user", "b").expect("valid");
    site.node.apply(DeleteObject { store: STORE, object, limit: 9, request: None }.into());
    let [filter, _] = TupleFilter::of_object(&key("doc:c#viewer@user:c").resource);
    let delete = DeleteTuples {
        filter,
        preconditions: Vec::new(),
        limit: 0,
        allow_partial: false,
        cursor: None,
        metadata_json: String::new(),
        key: None,
    };
    site.services.tuples.delete_tuples(call(), delete).await.expect("valid");
    let repeated = StageChanges { job, updates: updates(&grants), ..StageChanges::default() };
    site.services.jobs.stage(call(), repeated).await.expect("a repetition");
    site.publish(job);
    assert_eq!(site.stored().await, ["doc:a#level@int:3", "doc:d#viewer@user:d"]);
}

#[tokio::test]
async fn a_job_leaves_out_what_others_named_before_it_was_sent() {
    let lines = [
        "+doc:a#viewer@user:a",
        "+doc:a#viewer@user:b",
        "-doc:a#banned@user:c",
        "+doc:a#level@int:2",
        "+doc:d#viewer@user:d",
    ];
    for write_now in [false, true] {
        let site = Site::with(&[]).await;
        let jobs = &site.services.jobs;
        let job = site.staged(&["+doc:a#banned@user:b"]).await;
        site.write(&["-doc:a#viewer@user:a", "+doc:a#banned@user:c", "+doc:a#level@int:3"]).await;
        let object = ObjectRef::new("user", "b").expect("valid");
        site.node.apply(DeleteObject { store: STORE, object, limit: 9, request: None }.into());
        let late = StageChanges { job, sequence: 1, updates: updates(&lines), write_now, ..Default::default() };
        let zookie = jobs.stage(call(), late).await.expect("valid").zookie;
        assert_eq!(zookie.map(|it| it.revision), write_now.then(|| site.node.applied()));
        assert_eq!(site.stored().await.contains(&"doc:d#viewer@user:d".to_owned()), write_now);

        let end = StageChanges { job, sequence: if write_now { 1 } else { 2 }, ends: true, ..Default::default() };
        assert_eq!(jobs.stage(call(), end).await.expect("in order").phase, JobPhase::Published);
        assert_eq!(site.stored().await, ["doc:a#banned@user:c", "doc:a#level@int:3", "doc:d#viewer@user:d"]);
    }
}

#[tokio::test]
async fn of_two_jobs_the_one_that_began_later_decides() {
    for is_later_first in [false, true] {
        let site = Site::with(&["+doc:a#level@int:1"]).await;
        let earlier = site.staged(&["-doc:a#level@int:1", "+doc:a#viewer@user:a"]).await;
        let later = site.staged(&["+doc:a#level@int:2", "+doc:a#viewer@user:a"]).await;
        for job in if is_later_first { [later, earlier] } else { [earlier, later] } {
            site.publish(job);
            if !is_later_first && job == earlier {
                assert_eq!(site.services.jobs.status(STORE, later).expect("known").staged, 3);
            }
        }
        assert_eq!(site.stored().await, ["doc:a#level@int:2", "doc:a#viewer@user:a"]);
    }
}

/// Runs two jobs of one change each. `order` names a job for each step: its first step stages, and its second one publishes.
/// Returns the stored tuples, and the changes of the jobs that were published.
async fn run_two_jobs<'a>(stored: &[&str], changes: [&'a str; 2], order: [usize; 4]) -> (Vec<String>, Vec<&'a str>) {
    let site = Site::with(stored).await;
    let jobs = &site.services.jobs;
    let (ids, mut calls) = ([site.staged(&[]).await, site.staged(&[]).await], [1, 1]);
    for at in order {
        let ends = calls[at] == 2;
        let updates = if ends { Vec::new() } else { updates(&[changes[at]]) };
        let stage = StageChanges { job: ids[at], sequence: calls[at], updates, ends, ..Default::default() };
        if let Err(error) = jobs.stage(call(), stage).await {
            assert_eq!(error.code, ErrorCode::UnknownJob);
        }
        calls[at] += 1;
    }
    let is_published = |at: &usize| jobs.status(STORE, ids[*at]).expect("known").phase == JobPhase::Published;
    (site.stored().await, (0..2).filter(is_published).map(|at| changes[at]).collect())
}

#[tokio::test]
async fn two_jobs_give_the_state_of_their_order_or_the_earlier_one_fails() {
    const BANS: &[&str] = &["+doc:a#banned@user:zoe", "-doc:a#banned@user:zoe"];
    const LEVELS: &[&str] = &["+doc:a#level@int:1", "+doc:a#level@int:2", "+doc:a#level@int:3", "-doc:a#level@int:1"];
    const ORDERS: [[usize; 4]; 6] =
        [[0, 0, 1, 1], [0, 1, 0, 1], [0, 1, 1, 0], [1, 0, 0, 1], [1, 0, 1, 0], [1, 1, 0, 0]];
    for (all, stored) in [(BANS, &BANS[..1]), (BANS, &[]), (LEVELS, &LEVELS[..1]), (LEVELS, &[])] {
        for changes in all.iter().flat_map(|earlier| all.iter().map(|later| [*earlier, *later])) {
            for order in ORDERS {
                let (found, published) = run_two_jobs(stored, changes, order).await;
                let case = format!("{stored:?}, then {changes:?} in the order {order:?}");
                assert_eq!(published.last(), Some(&changes[1]), "{case}");
                assert!(published.len() == 2 || changes[0] != changes[1], "jobs that agree do not fail: {case}");
                let site = Site::with(stored).await;
                for change in published {
                    site.write(&[change]).await;
                }
                assert_eq!(found, site.stored().await, "{case}");
            }
        }
    }
}

#[tokio::test]
async fn a_job_that_contradicts_a_publication_fails() {
    for is_broken in [false, true] {
        let site = Site::with(&["+doc:a#viewer@user:zoe", "+doc:a#banned@user:zoe"]).await;
        let earlier = site.staged(&["-doc:a#banned@user:zoe"]).await;
        site.end(earlier);
        let job = site.staged(&[]).await;
        let (updates, times, part) = (updates(&["+doc:a#banned@user:zoe"]), Vec::new(), JobPart::default());
        let stage = StageUpdates { job, sequence: 1, schema_revision: None, updates, times, part, write_now: false };
        let apply = || site.node.apply(ChangeJob { store: STORE, change: JobChange::Stage(stage) }.into());
        let applied = if is_broken { Mutant::JobUndoesRevocations.during(apply) } else { apply() };
        assert_eq!(applied.outcome.refusal(), None);
        while site.step(earlier).expect("readable") {}
        assert_eq!(site.stored().await, ["doc:a#viewer@user:zoe"]);
        let phase = site.services.jobs.status(STORE, job).expect("known").phase;
        assert_eq!(phase, if is_broken { JobPhase::Published } else { JobPhase::Discarded });
    }
}

#[tokio::test]
async fn a_value_that_was_deleted_before_it_was_sent_still_replaces_the_stored_one() {
    let site = Site::with(&["+doc:a#level@int:1"]).await;
    let job = site.staged(&[]).await;
    site.write(&["-doc:a#level@int:2"]).await;
    let last =
        StageChanges { job, sequence: 1, updates: updates(&["+doc:a#level@int:2"]), ends: true, ..Default::default() };
    site.services.jobs.stage(call(), last).await.expect("in order");
    assert!(site.stored().await.is_empty());
}

#[tokio::test]
async fn a_job_replaces_values_and_an_abandoned_one_leaves_nothing() {
    let site = Site::with(&["+doc:a#level@int:1"]).await;
    let jobs = &site.services.jobs;
    let job = site.staged(&["+doc:a#level@int:2"]).await;
    let last =
        StageChanges { job, sequence: 1, updates: updates(&["+doc:a#level@int:3"]), ends: true, ..Default::default() };
    assert_eq!(jobs.stage(call(), last).await.expect("in order").phase, JobPhase::Published);

    let job = site.staged(&["+doc:a#viewer@user:a"]).await;
    assert_eq!(jobs.abandon(call(), job).await.expect("it is known").phase, JobPhase::Discarded);
    let late = jobs.stage(call(), StageChanges { job, sequence: 1, ends: true, ..Default::default() }).await;
    assert_eq!(late.expect_err("it is discarded").code, ErrorCode::UnknownJob);

    let idle = site.staged(&["+doc:a#viewer@user:b"]).await;
    let advance = async || {
        for job in jobs.jobs(STORE).expect("readable").jobs.clone() {
            jobs.advance(STORE, job).await.expect("a step");
        }
    };
    advance().await;
    assert_eq!(jobs.status(STORE, idle).expect("known").phase, JobPhase::Staging, "its client may still come");
    for _ in 0..3 {
        let now = site.services.backend.views().expect("attached").now();
        *site.node.cluster_time.lock() = TimestampMs(now.0 + limits::JOB_OUTCOME_MS);
        advance().await;
    }
    assert_eq!(*jobs.jobs(STORE).expect("readable"), StoreJobs::default());
    let key_values = site.services.backend.views().expect("attached").key_values();
    for job in [job, idle] {
        assert_eq!(JobRecords { key_values, store: STORE, job }.leftovers(9, 999).expect("readable"), (vec![], true));
    }
    assert_eq!(site.stored().await, ["doc:a#level@int:3"]);
}

#[tokio::test]
async fn a_schema_cannot_orphan_staged_tuples_and_gates_the_rest_of_a_publication() {
    let site = Site::with(&[]).await;
    let grants =
        ["+doc:a#viewer@user:a", "+doc:a#viewer@user:b", "+doc:a#viewer@user:c", "+doc:a#viewer@crew:d#member"];
    let job = site.staged(&grants).await;
    let narrower = site.services.schemas.write_schema(call(), SCHEMA.replace(" | crew#member", "")).await;
    assert!(narrower.expect_err("it is staged").message.contains("staged_by_a_job"));
    site.end(job);
    let before = site.node.applied();
    assert!(site.step(job).expect("readable"));
    site.services.schemas.write_schema(call(), format!("{SCHEMA} definition more {{}}")).await.expect("valid");
    while site.step(job).expect("readable") {}
    assert_eq!(site.history("doc:a#view@user:c", before).await, [Some(false), Some(false), None, Some(true)]);
}

#[tokio::test]
async fn retiring_a_version_gates_the_rest_of_a_publication() {
    let site = Site::with(&[]).await;
    let releases = &site.services.releases;
    let version =
        releases.keep_schema(call(), SCHEMA.replace("= owner", "= viewer - owner")).await.expect("valid").version;
    releases.release_schema(call(), version).await.expect("it is kept");
    let grants = ["+doc:a#viewer@user:a", "+doc:a#viewer@user:b", "+doc:a#viewer@user:c", "+doc:a#viewer@user:d"];
    let job = site.staged(&grants).await;
    site.end(job);
    assert!(site.step(job).expect("readable"));
    releases.retire_schema(call(), version).await.expect("it is released");
    assert_eq!(site.allows_at("doc:a#view@user:a", site.node.applied()).await, None);
    while site.step(job).expect("readable") {}
    assert_eq!(site.allows_at("doc:a#view@user:d", site.node.applied()).await, Some(true));
}

#[tokio::test]
async fn staged_tuples_count_towards_the_limit_of_a_store() {
    use quorate_state_machine::{AlterStore, StoreAlteration};
    let site = Site::with(&[]).await;
    for change in [StoreAlteration::Count { earlier: 0 }, StoreAlteration::SetLimit { relationships: Some(2) }] {
        site.node.apply(AlterStore { store: STORE, change }.into());
    }
    let grants = ["+doc:a#viewer@user:a", "+doc:a#viewer@user:b"];
    let job = site.staged(&grants).await;
    let repeated = StageChanges { job, updates: updates(&grants), ..StageChanges::default() };
    site.services.jobs.stage(call(), repeated).await.expect("a repetition needs no room");
    let next = |text| StageChanges { job, sequence: 1, updates: updates(&[text]), ..StageChanges::default() };
    let refused = site.services.jobs.stage(call(), next("+doc:a#viewer@user:c")).await.expect_err("it is full");
    assert_eq!(refused.code, ErrorCode::ResourceExhausted);
    site.services.jobs.stage(call(), next("+doc:a#banned@user:c")).await.expect("a ban always fits");
}

/// The connector of a source that owns viewers and bans.
struct Connector<'a> {
    site: &'a Site,
    calls: u64,
}

fn source() -> SourceName {
    SourceName::new("crm").expect("valid")
}

fn session() -> SourceLeaseToken {
    SourceLeaseToken { epoch: 1, holder: "one".to_owned() }
}

impl<'a> Connector<'a> {
    fn open(site: &'a Site) -> Self {
        let relation =
            |text| TypeRelation { object_type: key(text).resource.object_type, relation: key(text).relation };
        let relations = BTreeSet::from(["doc:a#viewer@user:a", "doc:a#banned@user:a"].map(relation));
        let open = OpenSource {
            replaces: 0,
            holder: session().holder,
            hold_ms: 1_000,
            mapping: Vec::new(),
            lineage: String::new(),
            cluster: site.services.backend.lineage().expect("attached"),
            relations: relations.clone(),
        };
        let begin = SourceChange::BeginReconcile { session: session(), position: 0u64.to_be_bytes().to_vec() };
        for change in [SourceChange::Register { relations }, SourceChange::Open(open), begin] {
            let applied = site.node.apply(ChangeSource { store: STORE, source: source(), change }.into());
            assert_eq!(applied.outcome.refusal(), None);
        }
        Self { site, calls: 0 }
    }

    /// Sends rows, each with its relationship, or empty if it is deleted. Returns the number of staged changes of an open job.
    async fn send(&mut self, mark: JobMark, rows: &[(&str, &str)]) -> Option<u64> {
        self.calls += 1;
        let change = |(name, text): &(&str, &str)| RowChange {
            row: RowName::new("t", name).expect("valid"),
            version: RowVersion { number: self.calls, part: 0 },
            state: if text.is_empty() {
                RowUpdate::Gone
            } else {
                RowUpdate::Gives(vec![Tuple::unqualified(key(text))])
            },
            content: Vec::new(),
        };
        let ingest = Ingest {
            store: STORE,
            source: source(),
            session: session(),
            schema_revision: None,
            from: (self.calls - 1).to_be_bytes().to_vec(),
            to: self.calls.to_be_bytes().to_vec(),
            changes: rows.iter().map(change).collect(),
            progress: None,
            complete_to: self.calls,
            settled_below: 0,
        };
        match self.site.services.sources.ingest_with_remainders(call(), ingest, Default::default(), mark).await {
            Ok(IngestResult::Stored { job, .. }) => job.map(|job| job.staged),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_transaction_that_deletes_and_inserts_the_same_rows_changes_nothing() {
    let site = Site::with(&[]).await;
    let mut connector = Connector::open(&site);
    let rows = [("1", "doc:a#viewer@user:zoe"), ("2", "doc:a#banned@user:zoe"), ("3", "doc:a#viewer@user:ann")];
    assert_eq!(connector.send(JobMark::None, &rows).await, None);
    let before = site.node.applied();
    assert_eq!(connector.send(JobMark::Continues, &[("1", ""), ("2", ""), ("3", "")]).await, Some(3));
    assert_eq!(connector.send(JobMark::None, &[]).await, Some(3), "a heartbeat ends no job");
    let wait = WaitForSource { source: source(), version: 2, position_only: false };
    let late = site.services.sources.wait_for_source(hasty(), wait).await.expect_err("it is only staged");
    assert!(late.message.contains("3 changes are staged"), "{late:?}");
    let renamed = [("4", rows[0].1), ("5", rows[1].1), ("6", rows[2].1)];
    assert_eq!(connector.send(JobMark::Continues, &renamed).await, Some(0));
    assert_eq!(connector.send(JobMark::Ends, &[("7", "doc:a#viewer@user:new")]).await, None);
    for (user, answer) in [("zoe", false), ("ann", true)] {
        let answers = site.history(&format!("doc:a#view@user:{user}"), before).await;
        assert!(answers.iter().all(|it| *it == Some(answer)), "{user}: {answers:?}");
    }
    assert_eq!(site.stored().await.len(), 4);
}

#[tokio::test]
async fn a_wait_for_an_earlier_version_includes_the_staged_removals_of_a_reconcile() {
    let site = Site::with(&[]).await;
    let mut connector = Connector::open(&site);
    let wait = WaitForSource { source: source(), version: 1, position_only: false };
    connector.send(JobMark::None, &[("1", "doc:a#viewer@user:zoe")]).await;
    assert_eq!(connector.send(JobMark::Continues, &[("1", "")]).await, Some(1));
    let late = site.services.sources.wait_for_source(hasty(), wait.clone()).await.expect_err("zoe is still a viewer");
    assert!(late.message.contains("1 changes are staged"), "{late:?}");
    connector.send(JobMark::Ends, &[]).await;

    // Outside a reconcile, a later transaction delays no wait.
    let mut sweep = SweepRequest {
        source: source(),
        session: session(),
        version: connector.calls,
        share: 0,
        confirmed: true,
        cursor: Vec::new(),
        incomplete: Vec::new(),
        job_continues: false,
    };
    loop {
        match site.services.sources.sweep(call(), sweep.clone()).await.expect("a reconcile is open") {
            SweepAnswer::Swept(swept) if swept.done => break,
            SweepAnswer::Swept(swept) => sweep.cursor = swept.cursor,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(connector.send(JobMark::Continues, &[("2", "doc:a#viewer@user:ann")]).await, Some(1));
    site.services.sources.wait_for_source(call(), wait).await.expect("the job has only later changes");
    assert!(site.stored().await.is_empty());
}

#[tokio::test]
async fn an_import_is_a_job_only_if_it_exceeds_one_entry() {
    let site = Site::with(&[]).await;
    for (document, count, is_job) in
        [("a", limits::IMPORT_ENTRY_TUPLES, false), ("b", limits::IMPORT_ENTRY_TUPLES + 1, true)]
    {
        let tuples = (0..count).map(|user| Tuple::unqualified(key(&format!("doc:{document}#viewer@user:{user}"))));
        let (before, stream) = (site.node.applied(), futures::stream::iter([Ok(tuples.collect())]));
        let patient = Call { deadline: monotonic() + Duration::from_secs(600), ..call() };
        let imported = site.services.tuples.import_tuples(patient, stream).await.expect("valid");
        assert_eq!((imported.count, site.node.applied().index() > before.index() + 1), (count as u64, is_job));
    }
}

#[tokio::test]
async fn a_reload_revokes_early_and_a_removal_lifts_no_ban_first() {
    let site = Site::with(&["+doc:a#viewer@user:stray"]).await;
    let mut connector = Connector::open(&site);
    let rows = [("1", "doc:a#viewer@user:a"), ("2", "doc:a#viewer@user:b"), ("3", "doc:a#viewer@user:c")];
    connector.send(JobMark::None, &rows).await;
    let reloaded =
        [("1", ""), ("2", "doc:a#viewer@user:d"), ("4", "doc:a#banned@user:e"), ("5", "doc:a#viewer@user:stray")];
    assert_eq!(connector.send(JobMark::Reloads, &reloaded).await, Some(2));
    let users =
        async || site.stored().await.iter().map(|it| it.replace("doc:a#", "").replace("@user", "")).collect::<Vec<_>>();
    assert_eq!(users().await, ["banned:e", "viewer:b", "viewer:c", "viewer:stray"]);
    assert_eq!(connector.send(JobMark::Beside, &[("3", "doc:a#viewer@user:e")]).await, Some(3));
    assert_eq!(users().await, ["banned:e", "viewer:b", "viewer:stray"]);
    assert_eq!(connector.send(JobMark::Ends, &[]).await, None);
    assert_eq!(users().await, ["banned:e", "viewer:d", "viewer:e", "viewer:stray"]);

    let before = site.node.applied();
    while !site.services.sources.remove_source(call(), source(), false).await.expect("it exists").done {}
    assert!(users().await.is_empty());
    assert!(!site.history("doc:a#view@user:e", before).await.contains(&Some(true)));
    assert_eq!(*site.services.jobs.jobs(STORE).expect("readable"), StoreJobs::default());
}

#[tokio::test]
async fn a_source_that_is_removed_with_its_relationships_kept_leaves_nothing_of_half_a_job() {
    let site = Site::with(&[]).await;
    let mut connector = Connector::open(&site);
    connector.send(JobMark::None, &[("1", "doc:a#banned@user:zoe")]).await;
    connector.send(JobMark::Continues, &[("1", ""), ("2", "doc:a#viewer@user:zoe")]).await;
    while !site.services.sources.remove_source(call(), source(), true).await.expect("it exists").done {}
    assert_eq!(site.stored().await, ["doc:a#banned@user:zoe"]);
}

#[tokio::test]
async fn a_job_that_ignores_deletions_brings_a_revoked_grant_back() {
    let site = Site::with(&[]).await;
    let job = site.staged(&["+doc:a#viewer@user:a"]).await;
    let object = ObjectRef::new("user", "a").expect("valid");
    Mutant::JobUndoesRevocations
        .during(|| site.node.apply(DeleteObject { store: STORE, object, limit: 9, request: None }.into()));
    site.publish(job);
    assert_eq!(site.stored().await, ["doc:a#viewer@user:a"]);
}

#[tokio::test]
async fn a_new_source_need_not_wait_for_the_job_of_a_dead_client() {
    let site = Site::with(&[]).await;
    let (displaced, other) =
        (site.staged(&["+doc:a#viewer@user:a"]).await, site.staged(&["+doc:a#owner@user:a"]).await);
    Connector::open(&site);
    let phase = |job| site.services.jobs.status(STORE, job).expect("known").phase;
    assert_eq!([displaced, other].map(phase), [JobPhase::Discarded, JobPhase::Staging]);
}

#[tokio::test]
async fn jobs_of_one_operation_lose_no_ban() {
    let site = Site::with(&["+doc:a#banned@user:zoe"]).await;
    let author = quorate_core::model::Author { operation: 7, ..Default::default() };
    let earlier = crate::with_author(author.clone(), site.staged(&["-doc:a#banned@user:zoe"])).await;
    crate::with_author(author, site.staged(&["+doc:a#banned@user:zoe", "+doc:a#viewer@user:zoe"])).await;
    assert_eq!(site.services.jobs.status(STORE, earlier).expect("known").phase, JobPhase::Discarded);
}

#[tokio::test]
async fn an_earlier_job_writes_no_match_of_a_deletion() {
    let site = Site::with(&["+doc:a#banned@user:zoe"]).await;
    let jobs = &site.services.jobs;
    let [_, of_zoe] = TupleFilter::of_object(&key("doc:a#banned@user:zoe").subject.object);
    let begin_deletion = || jobs.begin(call(), String::new(), vec![of_zoe.clone()]);
    let send = async |job, text, write_now| {
        let stage = StageChanges { job, sequence: 1, updates: updates(&[text]), write_now, ..StageChanges::default() };
        jobs.stage(call(), stage).await.map(drop).map_err(|error| error.code)
    };
    let published = site.staged(&["+doc:b#viewer@user:zoe"]).await;
    site.end(published);
    assert_eq!(begin_deletion().await.expect_err("a match is being published").code, ErrorCode::Unavailable);
    while site.step(published).expect("readable") {}

    let staged = site.staged(&["+doc:a#viewer@user:zoe"]).await;
    let unrelated = site.staged(&["+doc:a#viewer@team:red#member", "-doc:b#viewer@user:zoe"]).await;
    let [grants, late] = [site.staged(&[]).await, site.staged(&[]).await];
    begin_deletion().await.expect("nothing is being published");
    assert_eq!(jobs.status(STORE, staged).expect("known").phase, JobPhase::Discarded);
    assert_eq!(send(unrelated, "+doc:a#viewer@user:bob", false).await, Ok(()));
    assert_eq!(send(grants, "+doc:a#viewer@user:ann", true).await, Ok(()));
    assert_eq!(send(grants, "+doc:a#viewer@user:zoe", true).await, Err(ErrorCode::UnknownJob));
    assert_eq!(send(late, "+doc:a#viewer@user:zoe", false).await, Err(ErrorCode::UnknownJob));
    assert!(!site.stored().await.contains(&"doc:a#viewer@user:zoe".to_owned()));
}

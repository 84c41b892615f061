//! Spares a check most of a wide relation, such as that of a document which is shared with 5,000 groups. It walks up from the
//! subject to all *nodes* (relations and permissions of objects) that the subject may have, and looks up only those in the relation.
//!
//! Only reading shows how wide a relation is, and how many groups the subject has. So a walk is tried after [`FIRST_PAUSE`] tuples of
//! the relation, and may read half as many. If that does not suffice, the relation is read on, and the next attempt comes after
//! eight times as many.
//!
//! Invariant: a finished walk has met every node of its members that the subject certainly or possibly has. It ignores caveats,
//! exclusions and all but one operand of an intersection, so it may have met more: it rules nodes out, and never grants one.

use std::ops::ControlFlow;

use foldhash::{HashMap, HashSet};

use super::memo::{Subject, SubjectMemo};
use super::node::{Node, ObjectIx, TruthBound};
use super::reader::{Reader, TupleEdge, names_of};
use crate::engine::CheckError;
use crate::engine::plan::{Arrow, Body, MemberId, ReachSet, RelationPlan, ReverseEdgeKind, ReversePlan, SubjectKind};
use crate::model::{ObjectRef, Qualifiers, RelationName, SubjectRef};
use crate::mutant::Mutant;
use crate::store::{Probe, ProbeHint};

/// The tuples of a relation after which the first walk is tried.
const FIRST_PAUSE: usize = 128;
/// After a failed attempt, the next one comes after this many times as many tuples.
const RETRY_FACTOR: usize = 8;
/// No attempt comes later, so that wasted reads take little of a check's budget.
const LAST_PAUSE: usize = 8_192;
/// Every attempt may read this much.
const MIN_READS: usize = FIRST_PAUSE / 2;
/// Reversing the schema for this many members counts as one read.
const MEMBERS_PER_READ: usize = 8;

/// A step from a node, along tuples, to nodes of which one suffices.
#[derive(Debug, Clone, Copy)]
pub(super) enum TupleStep<'a> {
    Usersets(&'a RelationPlan),
    Arrow(&'a Arrow),
}

/// What the walks have found. Of one subject and one view only.
#[derive(Debug, Default)]
pub(super) struct UpwardWalks {
    /// For each member that a finished walk has covered: the objects on which the subject may have it.
    objects: HashMap<MemberId, Vec<ObjectIx>>,
    /// The same, as a set.
    nodes: HashSet<(MemberId, ObjectIx)>,
    /// For the relations in which an attempt has failed: when the next one comes.
    pauses: HashMap<MemberId, usize>,
}

/// The nodes that one walk has met, in that order.
#[derive(Default)]
struct Met {
    nodes: Vec<(MemberId, ObjectIx)>,
    seen: HashSet<(MemberId, ObjectIx)>,
}

impl Met {
    fn add(&mut self, member: MemberId, object: ObjectIx) {
        if self.seen.insert((member, object)) {
            self.nodes.push((member, object));
        }
    }
}

impl<'a> Reader<'a> {
    /// Whether a walk has shown that the subject lacks `node`.
    pub(super) fn rules_out(&self, node: Node) -> bool {
        self.upward.as_ref().is_some_and(|walks| {
            walks.objects.contains_key(&node.member) && !walks.nodes.contains(&(node.member, node.object))
        })
    }

    /// Visits the ways of `step` from `node`, some of them twice. Unless `visits_all` is set, it may leave out ways to nodes that
    /// the subject lacks.
    #[inline(never)]
    pub(super) fn follow<'k>(
        &mut self,
        (node, step): (Node, TupleStep<'a>),
        knowledge: &mut SubjectMemo<'k>,
        visits_all: bool,
        mut visit: impl FnMut(&mut SubjectMemo<'k>, TupleEdge<'_>) -> ControlFlow<()>,
    ) -> Result<(), CheckError> {
        let relation = match step {
            TupleStep::Usersets(_) => node.member,
            TupleStep::Arrow(arrow) => arrow.tupleset,
        };
        let reach = knowledge.reach;
        let known_pause = self.upward.as_ref().and_then(|walks| walks.pauses.get(&relation).copied());
        let mut pause = if visits_all { usize::MAX } else { known_pause.unwrap_or_else(first_pause) };
        let mut visited = 0;
        loop {
            let mut count = 0;
            let mut until_pause = |tuple_edge: TupleEdge<'_>| {
                count += 1;
                if count > pause {
                    ControlFlow::Break(())
                } else if count > visited {
                    visit(knowledge, tuple_edge)
                } else {
                    ControlFlow::Continue(())
                }
            };
            match step {
                TupleStep::Usersets(stored) => self.usersets(node, stored, reach, &mut until_pause)?,
                TupleStep::Arrow(arrow) => self.visit_arrow(arrow, node, &mut until_pause)?,
            }
            if count <= pause {
                return Ok(());
            }
            let max_reads = (pause / 2).max(MIN_READS);
            if let Some(subjects) = self.possible_subjects(step, &knowledge.subject, reach, max_reads)? {
                return self.look_up_each((node.beside(relation), step), subjects, &mut |tuple_edge| {
                    visit(knowledge, tuple_edge)
                });
            }
            visited = pause;
            pause = if pause < LAST_PAUSE { (pause * RETRY_FACTOR).max(FIRST_PAUSE) } else { usize::MAX };
            self.upward.get_or_insert_default().pauses.insert(relation, pause);
        }
    }

    /// The subjects that a tuple of `step` must name to lead to a node that the subject may have, each with that node. `None` if
    /// finding them and looking them up would take more than about `max_reads`.
    #[inline(never)]
    fn possible_subjects(
        &mut self,
        step: TupleStep<'a>,
        subject: &Subject,
        reach: &ReachSet,
        max_reads: usize,
    ) -> Result<Option<Vec<PossibleSubject>>, CheckError> {
        let plan = self.plan;
        let targets: Vec<(MemberId, Option<&RelationName>)> = match step {
            TupleStep::Usersets(relation) => {
                relation.usersets.iter().map(|it| (it.member, Some(&plan.member(it.member).name))).collect()
            }
            TupleStep::Arrow(arrow) => {
                arrow.hops.iter().filter_map(|hop| Some((hop.target?, hop.relation.as_ref()))).collect()
            }
        };
        let mut reads_left = max_reads;
        let mut subjects = Vec::new();
        for (target, relation) in targets.into_iter().filter(|(target, _)| reach.contains(*target)) {
            let is_covered = self.upward.as_ref().is_some_and(|walks| walks.objects.contains_key(&target));
            if !is_covered && !self.walk_up(target, subject, &mut reads_left)? {
                return Ok(None);
            }
            let objects = self.upward.as_ref().and_then(|walks| walks.objects.get(&target));
            let objects = objects.expect("a finished walk covers its target");
            if subjects.len() + objects.len() > max_reads {
                return Ok(None);
            }
            for &object in objects {
                let resource = self.resource(Node { member: target, object, mode: TruthBound::Certain });
                subjects.push((SubjectRef { object: resource, relation: relation.cloned() }, target, object));
            }
        }
        Ok(Some(subjects))
    }

    /// Visits the ways of `step` whose tuples name one of `subjects`. `node` is the relation of these tuples.
    fn look_up_each(
        &mut self,
        (node, step): (Node, TupleStep<'a>),
        subjects: Vec<PossibleSubject>,
        visit: &mut dyn FnMut(TupleEdge<'_>) -> ControlFlow<()>,
    ) -> Result<(), CheckError> {
        let plan = self.plan;
        let stored = plan.member(node.member);
        let Body::Relation(relation) = &stored.body else { return Ok(()) };
        for (subject, member, object) in subjects {
            self.meter.read()?;
            let probe = Probe {
                resource_type: &stored.object_type,
                resource_id: self.objects.id(node.object),
                relation: &stored.name,
                subject: &subject,
            };
            let mut hint = ProbeHint::Unknown;
            let Some(qualifiers) = self.view.probe(probe, &mut hint)? else { continue };
            let names = names_of(&subject);
            let leads_there = match step {
                TupleStep::Usersets(_) => {
                    plan.userset(relation, names.0, names.2) == Some(member) && relation.accepts(names, &qualifiers)
                }
                TupleStep::Arrow(arrow) => arrow.target(plan, relation, names, &qualifiers) == Some(Some(member)),
            };
            if leads_there && let Some(verdict) = self.conditions.evaluate(&qualifiers, &mut self.meter)? {
                let to = Some(Node { member, object, mode: node.mode });
                if visit(TupleEdge { to, verdict, qualifiers: &qualifiers }).is_break() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Covers `target` and all members that lead to it. False if that takes too many reads, or if tuples alone do not show who may
    /// have `target`.
    fn walk_up(&mut self, target: MemberId, subject: &Subject, reads_left: &mut usize) -> Result<bool, CheckError> {
        let plan = self.plan;
        if plan.member(target).circular {
            return Ok(false);
        }
        let backward = ReversePlan::towards(plan, target);
        let members: Vec<MemberId> = backward.leading_members().chain([target]).collect();
        let Some(left) = reads_left.checked_sub(1 + members.len() / MEMBERS_PER_READ) else { return Ok(false) };
        *reads_left = left;
        if !backward.needs_tuples() {
            return Ok(false);
        }
        let mut met = Met::default();
        let itself: Vec<MemberId> = match subject.kind {
            SubjectKind::Object(object_type) => backward.own(plan, object_type).iter().map(|own| own.0).collect(),
            SubjectKind::Userset(member) => [member].into_iter().chain(plan.twin(member)).collect(),
        };
        itself.into_iter().for_each(|member| met.add(member, subject.object));
        for (to, names_it, names_all) in backward.begins(plan, subject.kind) {
            let names_all = names_all && !Mutant::UpwardWalkIgnoresWildcards.is_on();
            let own = [names_it.then_some(&subject.reference), names_all.then(|| subject.wildcard())];
            for own in own.into_iter().flatten() {
                if !self.meet_resources((to, own), to, &mut met, reads_left)? {
                    return Ok(false);
                }
            }
        }
        let mut next = 0;
        while let Some((member, object)) = met.nodes.get(next).copied() {
            next += 1;
            for lead in backward.leads(member) {
                let (scanned, relation) = match &lead.step {
                    ReverseEdgeKind::SameObject => {
                        met.add(lead.to, object);
                        continue;
                    }
                    ReverseEdgeKind::Userset => (lead.to, Some(plan.member(member).name.clone())),
                    ReverseEdgeKind::Arrow { tupleset, relation } => (*tupleset, relation.clone()),
                };
                let object: ObjectRef = self.resource(Node { member, object, mode: TruthBound::Certain });
                if !self.meet_resources((scanned, &SubjectRef { object, relation }), lead.to, &mut met, reads_left)? {
                    return Ok(false);
                }
            }
        }
        self.upward.get_or_insert_default().keep(members, met);
        Ok(true)
    }

    /// Meets the member `to` of each object on which the relation `scanned` names `subject`. False if that takes too many reads.
    fn meet_resources(
        &mut self,
        (scanned, subject): (MemberId, &SubjectRef),
        to: MemberId,
        met: &mut Met,
        reads_left: &mut usize,
    ) -> Result<bool, CheckError> {
        let plan = self.plan;
        let Body::Relation(relation) = &plan.member(scanned).body else { return Ok(true) };
        if *reads_left == 0 {
            return Ok(false);
        }
        let (reads_before, earliest) = (self.meter.reads, self.conditions.now().earliest);
        self.meter.read()?;
        let mut meet = |object: ObjectIx, qualifiers: Qualifiers| {
            if !qualifiers.expired(earliest) {
                met.add(to, object);
            }
        };
        let is_complete = self.reverse_scan(scanned, relation, subject, *reads_left, &mut meet)?;
        *reads_left = reads_left.saturating_sub((self.meter.reads - reads_before) as usize);
        Ok(is_complete)
    }
}

/// The subject of a tuple, and the member and object that it leads to.
type PossibleSubject = (SubjectRef, MemberId, ObjectIx);

impl UpwardWalks {
    /// Keeps what a finished walk over `members` has met, except for the members that an earlier walk has covered.
    fn keep(&mut self, members: Vec<MemberId>, met: Met) {
        let is_new = |member: &MemberId| !self.objects.contains_key(member);
        let mut new: HashMap<MemberId, Vec<ObjectIx>> =
            members.into_iter().filter(is_new).map(|member| (member, Vec::new())).collect();
        for (member, object) in met.nodes {
            if let Some(objects) = new.get_mut(&member) {
                objects.push(object);
                self.nodes.insert((member, object));
            }
        }
        self.objects.extend(new);
    }
}

#[cfg(not(test))]
fn first_pause() -> usize {
    FIRST_PAUSE
}

#[cfg(test)]
use tests::first_pause;
#[cfg(test)]
pub(in crate::engine) use tests::{WalkTiming, only_the_ways_to_the_subject_count};

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::FIRST_PAUSE;
    use crate::engine::testbed::{Fixture, SchemaText, any, computed, in_graph, minus, or, qualified};

    thread_local! {
        static PAUSE: Cell<usize> = const { Cell::new(FIRST_PAUSE) };
    }

    pub(super) fn first_pause() -> usize {
        PAUSE.get()
    }

    /// Changes when the checks of this thread walk up, until it is dropped.
    pub(in crate::engine) struct WalkTiming(usize);

    impl WalkTiming {
        /// For tests with little data.
        pub(in crate::engine) fn at_once() -> Self {
            Self(PAUSE.replace(0))
        }

        /// For tests of the cost of reading downwards.
        pub(in crate::engine) fn never() -> Self {
            Self(PAUSE.replace(usize::MAX))
        }
    }

    impl Drop for WalkTiming {
        fn drop(&mut self) {
            PAUSE.set(self.0);
        }
    }

    /// A document that `width` groups may view, through usersets, an arrow and an exclusion, and another that bans these groups.
    fn shared(width: usize, more: impl IntoIterator<Item = String>) -> Fixture {
        let schema = SchemaText::with_users()
            .caveat("if_a", "a", "a")
            .definition("group")
            .relation("member", "user user:* group#member")
            .relation("left", "user")
            .permission("active", minus(computed("member"), computed("left")))
            .definition("doc")
            .relation("viewer", "user user:* group#member")
            .relation("guest", "group#active")
            .relation("team", "group")
            .relation("banned", "group#member")
            .permission("view", minus(computed("viewer"), computed("banned")))
            .permission("work", or([any("team", "member"), computed("banned")]));
        let of_group = |n: usize| {
            [
                format!("doc:wide#viewer@group:g{n:04}#member"),
                format!("doc:wide#guest@group:g{n:04}#active"),
                format!("doc:wide#team@group:g{n:04}"),
                format!("doc:closed#banned@group:g{n:04}#member"),
                format!("group:g{n:04}#member@group:inner{n:04}#member"),
            ]
        };
        let tuples = (0..width).flat_map(of_group).chain(["doc:closed#viewer@user:*".to_owned()]).chain(more);
        let mut fixture = Fixture::new(schema, &[]).under(100, "{}");
        fixture.view = in_graph(tuples.map(|text| qualified(&text)));
        fixture
    }

    #[test]
    fn the_cost_of_a_check_does_not_depend_on_the_groups_of_the_document() {
        let costs = |width: usize| {
            let elsewhere = (0..3).flat_map(|n| ["amy", "tom"].map(|who| format!("group:other{n}#member@user:{who}")));
            let fixture = shared(width, elsewhere.chain([format!("group:inner{:04}#member@user:tom", width - 1)]));
            let of = |who: &str| {
                ["view", "guest", "work"].map(|name| fixture.cost(&format!("doc:wide#{name}@user:{who}")).unwrap())
            };
            [of("amy"), of("tom")]
        };
        let [amy, tom] = costs(500);
        assert!(amy.iter().all(|(is_allowed, reads)| !is_allowed && *reads < 200), "{amy:?}");
        assert!(tom.iter().all(|(is_allowed, reads)| *is_allowed && *reads < 200), "{tom:?}");
        assert_eq!(costs(5_000), [amy, tom]);
    }

    #[test]
    fn failed_walks_add_little_to_a_check() {
        let fixture = shared(5_000, (0..5_000).map(|n| format!("group:other{n}#member@user:amy")));
        let (is_allowed, reads) = fixture.cost("doc:wide#view@user:amy").unwrap();
        let _timing = WalkTiming::never();
        let (_, downwards) = fixture.cost("doc:wide#view@user:amy").unwrap();
        assert!(!is_allowed && reads < downwards + downwards / 10, "{reads} reads instead of {downwards}");
    }

    #[test]
    pub(in crate::engine) fn only_the_ways_to_the_subject_count() {
        let members = [
            "group:inner0290#member@user:tom",
            "group:g0291#member@user:kim with if_a",
            "group:g0292#member@user:old until 100",
            "group:g0293#member@user:eve",
            "group:g0293#left@user:eve",
            "group:late#member@user:sam",
            "doc:wide#viewer@group:late#member with if_a",
        ];
        // Too many groups for the first walk, and the last of them counts.
        let busy = (0..100).map(|n| format!("group:busy{n}#member@user:bob"));
        let busy = busy.chain(["group:g0299#member@user:bob".to_owned()]);
        let (yes, no) = ("allowed", "denied");
        let expect = |fixture: &Fixture, who: &str, expected: [&str; 4]| {
            let asked = ["wide#view", "wide#guest", "wide#work", "closed#view"];
            assert_eq!(asked.map(|asked| fixture.decide(&format!("doc:{asked}@{who}")).unwrap()), expected, "{who}");
        };
        let fixture = shared(300, members.map(String::from).into_iter().chain(busy));
        for (who, expected) in [
            ("user:tom", [yes, yes, yes, no]),
            ("user:bob", [yes, yes, yes, no]),
            ("user:kim", ["a"; 4]),
            ("user:old", [no, no, no, yes]),
            ("user:eve", [yes, no, yes, no]),
            ("user:sam", ["a", no, no, yes]),
            ("user:new", [no, no, no, yes]),
            ("group:inner0280#member", [yes, yes, yes, no]),
        ] {
            expect(&fixture, who, expected);
        }
        expect(&shared(300, ["group:inner0299#member@user:*".to_owned()]), "user:new", [yes, yes, yes, no]);
    }
}

//! Compares two schemas for all possible relationships. For each *member* (relation or permission), tries to prove that
//! the new schema allows nothing more (no *gains*) and nothing less (no *losses*), or finds a counterexample.
//!
//! Example: `view = viewer` becomes `view = viewer - banned`. "No gains" is proved for `view`. "No losses" has a
//! counterexample: a user who is both `viewer` and `banned`.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::{InvalidTuples, Member, Schema};

use crate::budget::{Budget, Meter};
use crate::proof_result::{Example, ProofResult, Reason};
use crate::prover::Prover;
use crate::query::Query;
use crate::schedule::decide_all;
use crate::vocabulary::Side;

/// What a change of a schema allows and denies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    /// Each relation and permission of either schema, by type and name. Attributes are left out.
    pub members: Vec<MemberComparison>,
    pub steps: u64,
}

/// What a change does to one relation or permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberComparison {
    pub object_type: TypeName,
    pub name: RelationName,
    /// Whether it is a relation in each schema that has it.
    pub is_relation: bool,
    /// Whether both schemas have it, and define it differently.
    pub is_edited: bool,
    /// Which schemas have it. A schema that lacks it denies it to everybody.
    pub presence: Presence,
    /// Proved: the new schema allows nothing more. An example is allowed by the new schema and not by the old.
    pub gains: ProofResult,
    /// Proved: the new schema denies nothing that the old allows. An example is allowed by the old schema and not by the new.
    pub losses: ProofResult,
}

/// Which of two schemas have a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// Both.
    Kept,
    /// Only the new one.
    Added,
    /// Only the old one.
    Removed,
}

/// Compares two valid schemas, for all relationships that either accepts. A relationship that only the other schema
/// accepts is read as under an inactive schema version: in SpiceDB's language it grants nothing but still excludes, and
/// in OpenFGA's it is ignored.
///
/// The subjects are the objects of every type, every userset that both schemas define, and every one that either accepts.
pub fn compare(old: &Arc<Schema>, new: &Arc<Schema>, budget: &Budget) -> Comparison {
    let mut meter = Meter::new(budget);
    let definitions = old.definitions.values().chain(new.definitions.values());
    let names: BTreeSet<_> = definitions.flat_map(|it| it.members.keys().map(move |name| (&it.name, name))).collect();
    let mut members = Vec::new();
    for (object_type, name) in names {
        let versions =
            [old, new].map(|it| it.member(object_type.as_str(), name.as_str()).filter(|it| it.attribute().is_none()));
        let presence = match versions {
            [Some(_), Some(_)] => Presence::Kept,
            [None, Some(_)] => Presence::Added,
            [Some(_), None] => Presence::Removed,
            [None, None] => continue,
        };
        members.push(MemberComparison {
            object_type: object_type.clone(),
            name: name.clone(),
            is_relation: versions.into_iter().flatten().all(|it| matches!(it, Member::Relation(_))),
            is_edited: presence == Presence::Kept && versions[0] != versions[1],
            presence,
            gains: ProofResult::Undecided(Reason::OutOfBudget),
            losses: ProofResult::Undecided(Reason::OutOfBudget),
        });
    }
    let asked: Vec<Asked> = (0..members.len()).flat_map(|index| [(index, 1), (index, 0)]).collect();
    for (asked, verdict) in decide(old, new, &members, asked, &mut meter) {
        *verdict_mut(&mut members, asked) = verdict;
    }
    Comparison { members, steps: meter.spent }
}

/// Like [`compare`], but each proof also holds after the relationships that only `old` accepts have been deleted. In
/// SpiceDB's language, they must be deleted before `new` can be written, and deleting a ban grants access.
pub fn compare_for_write(old: &Arc<Schema>, new: &Arc<Schema>, budget: &Budget) -> Comparison {
    let Comparison { mut members, steps } = compare(old, new, budget);
    let Some(cleared) = after_deletions(old, new) else { return Comparison { members, steps } };
    let mut meter = Meter::new(budget);
    let mut asked: Vec<Asked> = (0..members.len()).flat_map(|index| [(index, 1), (index, 0)]).collect();
    asked.retain(|asked| proved_tiers(verdict_mut(&mut members, *asked)) > 0);
    for (asked, mut verdict) in decide(old, &cleared, &members, asked, &mut meter) {
        if let ProofResult::Example(example) = &mut verdict {
            example.is_after_deletions = true;
        }
        let first = verdict_mut(&mut members, asked);
        if proved_tiers(&verdict) < proved_tiers(first) {
            *first = verdict;
        }
    }
    Comparison { members, steps: steps + meter.spent }
}

/// `new` as it answers without the relationships that it does not accept; `None` if none need be deleted.
pub(crate) fn after_deletions(old: &Schema, new: &Schema) -> Option<Schema> {
    let mut members =
        old.definitions.values().flat_map(|of| of.members.iter().map(move |(name, it)| (&of.name, name, it)));
    let is_narrower = members.any(|(object_type, name, member)| {
        let kept = new.member(object_type.as_str(), name.as_str()).and_then(Member::written);
        let mut allowed = member.written().into_iter().flat_map(|it| &it.allowed);
        allowed.any(|kind| kept.is_none_or(|it| !it.allowed.contains(kind)))
    });
    (is_narrower && new.invalid_tuples == InvalidTuples::Never)
        .then(|| Schema { invalid_tuples: InvalidTuples::Ignored, ..new.clone() })
}

/// The number of tiers (objects, accepted usersets, other usersets, in this order) for which the verdict is a proof.
fn proved_tiers(verdict: &ProofResult) -> usize {
    match verdict {
        ProofResult::Proved => 3,
        ProofResult::Example(example) => match **example {
            Example { is_only_for_unaccepted_usersets: true, .. } => 2,
            Example { is_open_for_objects, ref subject, .. } => {
                usize::from(subject.relation.is_some() && !is_open_for_objects)
            }
        },
        ProofResult::NoExample { .. } | ProofResult::Undecided(_) => 0,
    }
}

/// A query: the index of a member, and the schema whose version of the member is the premise.
type Asked = (usize, Side);

fn verdict_mut(members: &mut [MemberComparison], (index, side): Asked) -> &mut ProofResult {
    if side == 1 { &mut members[index].gains } else { &mut members[index].losses }
}

fn decide(
    old: &Schema,
    new: &Schema,
    members: &[MemberComparison],
    mut asked: Vec<Asked>,
    meter: &mut Meter<'_>,
) -> Vec<(Asked, ProofResult)> {
    let Ok(mut prover) = Prover::of_change(old, new, meter) else {
        return asked.into_iter().map(|it| (it, ProofResult::Undecided(Reason::OutOfBudget))).collect();
    };
    // Edited members come first, and added or removed ones last: they matter least if the steps run out.
    asked.sort_by_key(|(index, _)| (!members[*index].is_edited, members[*index].presence != Presence::Kept));
    let query = |(index, side): &Asked| {
        let MemberComparison { object_type, name, .. } = &members[*index];
        let [premise, conclusion] = [*side, 1 - side].map(|side| prover.term(side, object_type, name));
        Query { object_type: object_type.clone(), premise, conclusion }
    };
    let queries: Vec<Query> = asked.iter().map(query).collect();
    let edited = asked.partition_point(|(index, _)| members[*index].is_edited);
    asked.into_iter().zip(decide_all(&mut prover, &queries, edited, meter)).collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use nix::time::{ClockId, clock_gettime};
    use quorate_core::engine::CancelToken;
    use quorate_core::schema::spicedb;

    use super::*;

    /// In `text`, `PART` stands for one part and then for the other.
    fn compared(text: &str, parts: [&str; 2], budget: &Budget) -> Comparison {
        let [old, new] = parts.map(|part| Arc::new(spicedb::parse(&text.replace("PART", part)).expect("valid")));
        compare(&old, &new, budget)
    }

    fn shown(verdict: &ProofResult) -> String {
        let ProofResult::Example(example) = verdict else { return format!("{verdict:?}") };
        let mut text = format!("{} on {}:", example.subject, example.resource);
        for tuple in &example.relationships {
            text += &format!(" {}", tuple.key);
            text.extend(tuple.qualifiers.caveat.as_ref().map(|it| format!("[{}:{}]", it.name, it.context_json)));
        }
        text.extend((!example.context.is_empty()).then(|| format!(" with {}", example.context)));
        text
    }

    fn of_view(text: &str, parts: [&str; 2]) -> [String; 2] {
        let members = compared(text, parts, &Budget::default()).members;
        let view = members.iter().find(|it| it.name.as_str() == "view" && it.object_type.as_str() == "document");
        let view = view.expect("documents have it");
        [shown(&view.gains), shown(&view.losses)]
    }

    const FOLDERS: &str = "definition user {}
        definition folder { relation parent: folder; relation viewer: user; permission view = viewer + parent->view }
        definition document {
            relation parent: folder; relation viewer: user; relation owner: user
            permission edit = owner; permission view = PART
        }";

    #[test]
    fn an_example_reads_from_the_resource_outwards() {
        let gain = "user:ann on document:d: document:d#parent@folder:f folder:f#viewer@user:ann";
        assert_eq!(of_view(FOLDERS, ["viewer + edit", "viewer + edit + parent->view"]), [gain, "Proved"]);
        let chain =
            "user:ann on document:d: document:d#parent@folder:f folder:f#parent@folder:f2 folder:f2#viewer@user:ann";
        assert_eq!(of_view(FOLDERS, ["parent->view", "parent->viewer"]), ["Proved", chain]);
    }

    #[test]
    fn a_userset_that_no_relation_accepts_is_told_apart() {
        let members = compared(FOLDERS, ["viewer + owner", "viewer + edit"], &Budget::default()).members;
        let [unproved] = &members.iter().filter(|it| !it.gains.is_proved()).collect::<Vec<_>>()[..] else { panic!() };
        assert_eq!(shown(&unproved.gains), "document:d#edit on document:d:");
        assert!(matches!(&unproved.gains, ProofResult::Example(it) if it.is_only_for_unaccepted_usersets));
    }

    #[test]
    fn an_example_has_values_for_attributes_caveats_and_the_context() {
        let text = "use attributes
            caveat above(have int, need int) { have > need }
            definition user { attribute rank: int }
            definition document { relation guest: user with above; attribute level: int; permission view = PART }";
        assert_eq!(
            of_view(text, ["nil", "guest"])[0],
            r#"user:ann on document:d: document:d#guest@user:ann[above:{"have":1,"need":0}]"#
        );
        assert_eq!(
            of_view(text, ["nil", "above(level, 7) & above(subject.rank, level) & above(context.hour, 20)"])[0],
            r#"user:ann on document:d: document:d#level@int:8 user:ann#rank@int:1000 with {"hour":21}"#
        );
        assert_eq!(
            of_view(text, ["above(level, 3)", "above(level, 4)"])[0],
            "NoExample { objects_per_type: 4, lacks_values: true }"
        );
    }

    #[test]
    fn an_example_for_a_userset_is_shown_where_objects_have_neither_example_nor_proof() {
        let text = "use attributes\ncaveat above(have int, need int) { have > need }\ndefinition user {}
            definition document { relation owner: user; attribute level: int
                permission edit = owner; permission view = PART }";
        let found = compared(text, ["owner + above(level, 3)", "edit + above(level, 4)"], &Budget::default());
        let view = found.members.iter().find(|it| it.name.as_str() == "view").expect("it is compared");
        let ProofResult::Example(example) = &view.gains else { panic!("{view:?}") };
        assert!(
            example.subject.to_string() == "document:d#edit"
                && !example.is_only_for_unaccepted_usersets
                && example.is_open_for_objects,
            "{view:?}"
        );
    }

    #[test]
    fn a_changed_caveat_is_undecided_where_it_matters() {
        let text = "definition user {}\ncaveat late(hour int) { PART }
            definition document { relation viewer: user with late; permission view = viewer }";
        assert_eq!(of_view(text, ["hour > 17", "hour > 18"]), ["Undecided(ChangedCaveat(late))"; 2]);
        assert_eq!(of_view(text, ["hour > 17", "hour\n// In the evening.\n>17"]), ["Proved"; 2]);
    }

    #[test]
    fn constants_that_are_equal_as_numbers_may_differ_to_a_caveat() {
        let text = "use attributes\ncaveat positive(x double) { 1.0 / x > 0.0 }
            definition document { permission view = positive(PART) }";
        assert_ne!(of_view(text, ["0.0", "-0.0"])[1], "Proved");
    }

    #[test]
    fn a_member_that_excludes_itself_is_the_same_only_if_it_is_untouched() {
        let text = "definition user {}
            definition document { relation parent: document; relation viewer: user; permission view = PART }";
        let odd = "viewer - parent->view";
        assert_eq!(of_view(text, [odd, &format!("{odd}; permission other = viewer")]), ["Proved"; 2]);
        let [gains, losses] = of_view(text, [odd, "viewer"]);
        assert!(gains.starts_with("user:ann on"), "{gains}");
        assert_eq!(losses, "Undecided(ExcludesItself { object_type: document, name: view })");
    }

    #[test]
    fn added_and_removed_members_are_compared_with_the_empty_set() {
        let parts = ["viewer; permission gone = owner", "viewer; relation fresh: user"];
        let mut members = compared(FOLDERS, parts, &Budget::default()).members;
        members.retain(|it| it.presence != Presence::Kept);
        let found: Vec<_> = members
            .iter()
            .map(|it| (it.presence, it.is_relation, it.gains.is_proved(), it.losses.is_proved()))
            .collect();
        assert_eq!(found, [(Presence::Added, true, false, true), (Presence::Removed, false, true, false)]);
    }

    #[test]
    fn deletions_that_a_schema_write_needs_can_grant_access() {
        let text = "definition user {}\ndefinition team { relation member: user; permission view = member }
            definition document { relation viewer: user; relation team: team TEAMS; BANS
                permission view = viewer - banned; permission edit = viewer; permission share = team.all(view) }";
        let read =
            |teams, bans| Arc::new(spicedb::parse(&text.replace("TEAMS", teams).replace("BANS", bans)).expect("valid"));
        let bans = "relation banned: user | team#member";
        for (new, opened) in [
            (read("| user", "permission banned = nil"), &["view"][..]),
            (read("| user", "relation banned: user"), &["view"]),
            (read("", bans), &["share"]),
            (read("| user", bans), &[]),
        ] {
            let old = read("| user", bans);
            assert!(compare(&old, &new, &Budget::default()).members.iter().all(|it| it.gains.is_proved()));
            let mut members = compare_for_write(&old, &new, &Budget::default()).members;
            members.retain(|it| !it.gains.is_proved());
            assert_eq!(members.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), opened);
            assert!(members.iter().all(|it| matches!(&it.gains, ProofResult::Example(it) if it.is_after_deletions)));
        }
    }

    #[test]
    fn nothing_is_decided_for_a_caller_that_has_left() {
        let budget = Budget::default().on_behalf_of(CancelToken::until(Instant::now()));
        let members = compared(FOLDERS, ["viewer", "owner"], &budget).members;
        assert!(members.len() == 8 && members.iter().all(|it| it.gains == ProofResult::Undecided(Reason::OutOfBudget)));
    }

    #[test]
    fn the_caveats_that_the_engine_evaluates_are_paid_for() {
        let text = "use attributes
            caveat slow(list list<int>) { list.all(a, list.all(b, a + b >= 0)) }
            definition user {}\ndefinition robot { attribute root: bool }
            definition document { relation owner: user; permission view = (slow(LIST) & subject.root) + PART }";
        let steps = |length: usize| {
            let text = text.replace("LIST", &format!("{:?}", vec![1; length]));
            compared(&text, ["nil", "owner"], &Budget::default()).steps
        };
        assert!(steps(100) > 5 * steps(1), "{} beside {}", steps(100), steps(1));
    }

    #[test]
    fn a_type_with_very_many_permissions_takes_no_time_beside_its_steps() {
        let now = || Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("the clock exists"));
        let members: String = (0..20_000).map(|number| format!("permission step{number} = nil\n")).collect();
        let schema = Arc::new(spicedb::parse(&format!("definition document {{\n{members}}}")).expect("valid"));
        let start = now();
        let comparison = compare(&schema, &schema, &Budget { steps: 0, ..Budget::default() });
        assert!(comparison.members.len() == 20_000 && now() - start < Duration::from_secs(5), "{:?}", now() - start);
    }

    #[test]
    fn long_chains_need_little_stack_and_end_with_the_budget() {
        let budget = Budget { steps: 1_000_000, ..Budget::default() };
        for (length, link) in [(5000, "owner & step"), (200, "parent->step"), (2000, "step0 + step")] {
            let chain: String = (0..length).map(|at| format!("permission step{at} = {link}{}\n", at + 1)).collect();
            let text = format!(
                "definition user {{}}\ndefinition document {{ relation parent: document; relation owner: user\n\
                 relation viewer: user\n{chain}permission step{length} = PART }}"
            );
            let run = || compared(&text, ["owner & viewer", "owner"], &budget);
            let thread = std::thread::Builder::new().stack_size(1 << 20);
            let comparison = std::thread::scope(|scope| {
                thread.spawn_scoped(scope, run).expect("a thread").join().expect("no panic")
            });
            assert!(comparison.steps < 2 * budget.steps, "{link}: {}", comparison.steps);
            assert!(comparison.members.iter().all(|it| !it.name.as_str().starts_with("step") || !it.gains.is_proved()));
        }
    }
}

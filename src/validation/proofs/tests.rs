//! Tests the prover through whole validation files: invariants, comparisons of schemas, and warnings.

use std::path::Path;
use std::time::Instant;

use quorate_core::engine::CancelToken;
use quorate_core::model::Decision;

use crate::*;

const SCHEMA: &str = "definition user {}
definition org { relation member: user }
definition doc {
  relation org: org
  relation owner: user
  relation banned: user
  permission edit = owner
  permission view = edit - banned
}";
const MODEL: &str = "model
  schema 1.1
type user
type doc
  relations
    define owner: [user with late]
    define banned: [user]
    define view: owner but not banned
    define parent: [doc]
condition late(hour: int) { hour > 20 }";

fn answer(name: &str, text: &str, queries: &Queries) -> Report {
    let files = SentFiles::from_files(&[("s.zed", SCHEMA), ("m.fga", MODEL)]);
    validate_and_answer(&Environment::from_files(&files), Path::new(name), text, queries)
}

fn report(name: &str, text: &str) -> Report {
    answer(name, text, &Queries::default())
}

#[test]
fn an_example_against_an_invariant_is_a_test_that_runs() {
    for (name, head, invariant, checks) in [
        ("a.yaml", "schemaFile: s.zed", "doc: edit => view", Counts::Validation { assertions: 2, expectations: 0 }),
        ("a.fga.yaml", "model_file: m.fga", "doc: owner => view", Counts::Tests { tests: 1, checks: 2, lists: 0 }),
    ] {
        let found = report(name, &format!("{head}\ninvariants:\n  - 'doc: view => owner'\n  - {invariant}"));
        let [holds, fails] = &found.invariants[..] else { panic!("{found:?}") };
        let ClaimVerdict::Example(example) = &fails.verdict else { panic!("{found:?}") };
        assert!(holds.verdict.is_proved() && example.relationships().len() == 2, "{found:?}");
        assert_eq!((example.checks(true).len(), example.checks(false).len()), (1, 1));
        let [problem] = &found.problems[..] else { panic!("{found:?}") };
        assert_eq!(problem.line, Some(4));
        let pasted = report(name, &format!("{head}\n{}", problem.evidence_lines().join("\n")));
        assert_eq!((pasted.problems, pasted.counts), (Vec::new(), Some(checks)));
    }
}

#[test]
fn a_counterexample_test_checks_arrow_targets_and_is_never_empty() {
    for (name, head, invariant, checks) in [
        (
            "a.yaml",
            "schemaFile: s.zed",
            "doc: org->member => nil",
            Counts::Validation { assertions: 1, expectations: 0 },
        ),
        (
            "a.fga.yaml",
            "model_file: m.fga",
            "doc: owner from parent => view from parent or banned",
            Counts::Tests { tests: 1, checks: 3, lists: 0 },
        ),
    ] {
        let found = report(name, &format!("{head}\ninvariants: ['{invariant}']"));
        let [problem] = &found.problems[..] else { panic!("{found:?}") };
        let pasted = report(name, &format!("{head}\n{}", problem.evidence_lines().join("\n")));
        assert_eq!((pasted.problems, pasted.counts), (Vec::new(), Some(checks)), "{problem:?}");
    }
    let schema = "use self\n  use attributes\n  definition user { attribute chief: bool }";
    for (invariant, expected) in [
        ("self => nil", &["without any relationship"][..]),
        ("chief => self", &["given", "  user:bob#chief@bool:true"]),
    ] {
        let found = report("a.yaml", &format!("schema: |-\n  {schema}\ninvariants: ['user: {invariant}']"));
        assert_eq!(found.problems[0].evidence_lines(), expected, "{found:?}");
    }
}

#[test]
fn claims_that_say_nothing_get_warnings_and_fail_nothing() {
    let text = "schemaFile: s.zed\ninvariants: ['doc: edit => view']\nassumptions:\n  - 'doc: owner & banned => nil'";
    assert_eq!(report("a.yaml", text).warnings, []);
    let found = report("a.yaml", &format!("{text}\n  - 'doc: owner => banned'"));
    let [assumption, invariant] = &found.warnings[..] else { panic!("{found:?}") };
    assert!(found.problems.is_empty() && found.invariants[0].verdict.is_proved(), "{found:?}");
    for (warning, expected) in [
        (assumption, "line 5: assumption `doc: owner => banned`: nobody can have `owner` while all assumptions hold"),
        (invariant, "line 2: invariant `doc: edit => view` is proved only because nobody can have `edit` while the"),
    ] {
        assert!(warning.in_words().starts_with(expected), "{warning:?}");
    }
}

#[test]
fn no_example_says_whether_other_values_might_give_one() {
    let schema = "use attributes\n  caveat above(have int, need int) { have > need }\n  definition user {}\n  \
                  definition doc { attribute level: int; relation owner: user; relation parent: doc }";
    for (claims, untried_values) in [
        ("['doc: above(level, 5) => above(level, 3)']", true),
        ("['doc: parent->owner & above(level, 5) => nil']\nassumptions: ['doc: parent => nil']", false),
    ] {
        let found = report("a.yaml", &format!("schema: |-\n  {schema}\ninvariants: {claims}"));
        let answer = found.invariants.first().map(InvariantVerdict::json).unwrap_or_default();
        assert!(answer["answer"] == "bounded" && answer["untried_values"] == untried_values, "{found:?}");
        assert_eq!(found.problems[0].message.contains("not all values"), untried_values, "{found:?}");
    }
}

#[test]
fn an_assumption_limits_the_data() {
    let text = "schemaFile: s.zed\ninvariants: ['doc: view => org->member']\n";
    assert_eq!(report("a.yaml", text).invariants[0].json()["answer"], "example");
    let found = report("a.yaml", &format!("{text}assumptions: ['doc: owner => org->member']"));
    assert!(
        found.problems.is_empty() && found.invariants[0].verdict.is_proved() && found.assumptions == 1,
        "{found:?}"
    );
}

#[test]
fn a_claim_that_cannot_be_read_is_a_problem_of_its_line() {
    for (tail, expected) in [
        ("invariants:\n  - doc: veiw => nil", "invariant `doc: veiw => nil`, character 6: "),
        ("invariants:\n  - 7", "write each item of invariants as"),
        ("invariants:\n  - {}", "write each item of invariants as"),
        (
            "assumptions:\n  - owner => nil\ninvariants: ['doc: view => nil']",
            "assumption `owner => nil`, character 7: ",
        ),
    ] {
        let found = report("a.yaml", &format!("schemaFile: s.zed\n{tail}"));
        let [problem] = &found.problems[..] else { panic!("{found:?}") };
        assert!(
            problem.line == Some(3) && problem.message.starts_with(expected) && found.invariants.is_empty(),
            "{found:?}"
        );
    }
}

#[test]
fn an_invariant_without_time_for_its_proof_fails() {
    let files = SentFiles::from_files(&[("s.zed", SCHEMA)]);
    let environment =
        Environment { cancel_token: Some(CancelToken::until(Instant::now())), ..Environment::from_files(&files) };
    let found = validate(&environment, Path::new("a.yaml"), "schemaFile: s.zed\ninvariants: ['doc: view => edit']");
    assert_eq!(found.invariants[0].json()["reason"], "OUT_OF_BUDGET");
    assert!(
        found.problems.iter().any(|problem| problem.line == Some(2) && problem.message.contains("not judged")),
        "{found:?}"
    );
}

#[test]
fn queries_are_answered_and_fail_no_file() {
    let text = "schemaFile: s.zed\nrelationships: doc:1#owner@user:ann";
    let ask = |check: &str, old: &str| {
        let found =
            answer("a.yaml", text, &Queries { check: Some(check.to_owned()), compare_with: Some(old.to_owned()) });
        assert_eq!(found.problems, []);
        (found.check.expect("it was asked"), found.comparison.expect("it was asked"))
    };
    let (check, comparison) = ask("doc:1#view@user:ann", &SCHEMA.replace("edit - banned", "edit"));
    assert_eq!(check.expect("valid").decision, Decision::Allowed);
    let members = comparison.expect("valid").members;
    let [view] = &members.iter().filter(|member| !member.is_same()).collect::<Vec<_>>()[..] else {
        panic!("{members:?}")
    };
    let ClaimVerdict::Example(loss) = &view.losses else { panic!("{view:?}") };
    assert!(view.full_name() == "doc#view" && view.gains.is_proved() && loss.checks(false).len() == 1, "{view:?}");
    let (check, comparison) = ask("doc:1#veiw@user:ann", "definition {");
    assert!(check.is_err() && comparison.is_err());
}

#[test]
fn prover_findings_become_warnings_with_positions() {
    let schema = |view: &str| SCHEMA.replace("edit - banned", view);
    let model = MODEL.replace("owner but not banned", "(owner but not banned) and banned");
    for (name, text, expected) in [
        ("s.zed", schema("owner - edit"), "s.zed:8: schema, column 3: nobody can have `doc#view`"),
        (
            "s.zed",
            schema("edit + (owner & banned)"),
            "s.zed:8: schema, column 29: `owner & banned` in `doc#view` never matters",
        ),
        (
            "s.zed",
            schema("owner->admin").replace("user {}", "user { relation admin: user:* }"),
            "s.zed:8: schema, column 21: `owner->admin` in `doc#view` does not depend on who asks: once a `user` in `owner` \
             has `admin`, it holds for everybody, strangers too; to test whoever asks, give each such `user` the",
        ),
        ("m.fga", model, "m.fga:8: model, column 12: nobody can have `doc#view`"),
    ] {
        let found = report(name, &text);
        let [warning] = &found.warnings[..] else { panic!("{found:?}") };
        assert!(found.problems.is_empty() && warning.at(Path::new(name)).starts_with(expected), "{found:?}");
    }
    assert_eq!(report("s.zed", SCHEMA).warnings, []);
}

#[test]
fn a_comment_silences_the_warning_of_one_line_in_any_file() {
    let idle = "permission view = owner - edit";
    let schema = |view: &str| SCHEMA.replace("permission view = edit - banned", view);
    let model =
        |comment: &str| MODEL.replace("owner but not banned", &format!("(owner but not banned) and banned{comment}"));
    for (name, text, count) in [
        ("s.zed", schema(idle), 1),
        ("s.zed", schema(&format!("{idle} // quorate-ignore-warning: for later")), 0),
        ("s.zed", schema(&format!("// quorate-ignore-warning\n{idle}\npermission other = owner - edit")), 1),
        ("s.zed", schema(&format!("permission other = owner // quorate-ignore-warning\n{idle}")), 1),
        ("m.fga", model(""), 1),
        ("m.fga", model(" # quorate-ignore-warning"), 0),
    ] {
        assert_eq!(report(name, &text).warnings.len(), count, "{text}");
        let (outer, naming) = if name == "s.zed" {
            ("a.yaml", "schemaFile: s.zed")
        } else {
            ("a.fga.yaml", "model_file: m.fga\ntests: []")
        };
        let files = SentFiles::from_files(&[(name, &text)]);
        assert_eq!(
            validate(&Environment::from_files(&files), Path::new(outer), naming).warnings.len(),
            count,
            "{text}"
        );
    }
}

#[test]
fn a_list_of_warnings_says_that_it_is_cut() {
    let idle: String = (0..120).map(|number| format!("permission idle{number} = owner - edit\n")).collect();
    let found = report("s.zed", &SCHEMA.replace("permission view = edit - banned", &idle)).warnings;
    assert!(found.len() == 101 && found[100].message.starts_with("there are more warnings"), "{:?}", found.last());
}

#[test]
fn a_wildcard_breaks_an_assumption_for_subjects_that_nothing_else_names() {
    let schema = SCHEMA.replace("owner: user", "owner: user | user:*").replace("member: user", "member: user | user:*");
    let head = format!("schema: {schema:?}\nassumptions: ['doc: owner => org->member']\nrelationships: |-");
    for (member, is_broken) in [("user:ann", true), ("user:stranger1", true), ("user:*", false)] {
        let text = format!("{head}\n  doc:1#owner@user:*\n  doc:1#org@org:a\n  org:a#member@{member}");
        let found = report("a.yaml", &text);
        let is_warned =
            found.warnings.iter().any(|it| it.message.contains("a subject that only user:* names on doc:1"));
        assert!(found.problems.is_empty() && is_warned == is_broken, "{member}: {found:?}");
    }
}

#[test]
fn claims_that_cover_less_than_they_seem_to_get_a_warning() {
    let assumed =
        "assumptions: ['doc: owner => org->member']\nrelationships: |-\n  doc:1#owner@user:ann\n  doc:1#org@org:a";
    for (claims, expected) in [
        ("invariants: ['doc: org & view => nil']".to_owned(), Some("its operands share no type of subject")),
        ("invariants: ['doc: org & view => nil'] # quorate-ignore-warning".to_owned(), None),
        (assumed.to_owned(), Some("does not hold for user:ann on doc:1 in this file")),
        (format!("{assumed}\n  org:a#member@user:ann"), None),
    ] {
        let found = report("a.yaml", &format!("schemaFile: s.zed\n{claims}"));
        assert!(found.problems.is_empty() && found.warnings.len() == expected.iter().len(), "{found:?}");
        assert!(expected.is_none_or(|words| found.warnings[0].message.contains(words)), "{found:?}");
    }
}

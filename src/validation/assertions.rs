//! Runs the assertions of a SpiceDB validation file (YAML with a schema, relationships and expected results), and
//! reports those that fail.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use quorate_core::model::{Decision, SubjectRef};
use quorate_core::schema::Schema;

use crate::checks::{add_failure, explain};
use crate::sandbox::{Membership, RefusedTuple, Sandbox};
use crate::text_format::relationship_syntax::NamingRules;
use crate::validation_file::{
    Assertion, Expectation, ExpectedAnswer, ExpectedSubject, ValidationFile, expiration_warning, show,
};
use crate::{Counts, Environment, Report, ValidationProblem};

/// Evaluates `document` and `check` under `schema`, and adds to `report`. Fails if the relationships are invalid.
pub(crate) fn run(
    environment: &Environment<'_>,
    schema: &Arc<Schema>,
    document: &ValidationFile,
    check: Option<&str>,
    report: &mut Report,
) -> Result<Counts, ValidationProblem> {
    let ValidationFile { tuples, assertions, expectations, .. } = document;
    environment.in_time()?;
    let mut sandbox = Sandbox::new(environment, Arc::clone(schema));
    sandbox.add(tuples.iter().map(|(_, tuple)| tuple)).map_err(|RefusedTuple { position, error }| {
        let (line, tuple) = &tuples[position];
        ValidationProblem::at_line(*line, format!("relationship {}: {}", tuple.key, error.message))
    })?;
    report.warnings.extend(expiration_warning(tuples, environment.now));
    report.check = check.map(|text| explain(&sandbox, NamingRules::Spicedb, text, SubjectRef::clone));
    for assertion in assertions {
        environment.in_time()?;
        if let Some(problem) = assert(&sandbox, assertion) {
            add_failure(
                &sandbox,
                &assertion.item,
                Some(assertion.text.trim().to_owned()),
                problem,
                &mut report.problems,
            );
        }
    }
    if !expectations.is_empty() {
        sandbox.leave_caveats_open().map_err(|error| ValidationProblem::whole(error.message))?;
    }
    for expectation in expectations {
        environment.in_time()?;
        report.problems.extend(expect(&sandbox, expectation));
    }
    Ok(Counts::Validation { assertions: assertions.len(), expectations: expectations.len() })
}

fn assert(sandbox: &Sandbox<'_>, assertion: &Assertion) -> Option<ValidationProblem> {
    let Assertion { line, text, item, verdict } = assertion;
    let found = match sandbox.check(item) {
        Ok(decision) => decision,
        Err(error) => return Some(ValidationProblem::at_line(*line, format!("{text}: {}", error.message))),
    };
    let expected = match (verdict, &found) {
        (ExpectedAnswer::Allowed, Decision::Allowed)
        | (ExpectedAnswer::Denied, Decision::Denied)
        | (ExpectedAnswer::Conditional, Decision::Conditional { .. }) => return None,
        (ExpectedAnswer::Allowed, _) => "allowed",
        (ExpectedAnswer::Denied, _) => "denied",
        (ExpectedAnswer::Conditional, _) => "conditional",
    };
    let found = match found {
        Decision::Allowed => "allowed".to_owned(),
        Decision::Denied => "denied".to_owned(),
        Decision::Conditional { missing } => format!("conditional on {}", missing.join(", ")),
    };
    Some(ValidationProblem::at_line(*line, format!("{text}: expected {expected}, found {found}")))
}

fn expect(sandbox: &Sandbox<'_>, expectation: &Expectation) -> Vec<ValidationProblem> {
    let Expectation { line, userset, subjects } = expectation;
    let members = match sandbox.members(userset) {
        Ok(members) => members,
        Err(error) => return vec![ValidationProblem::at_line(*line, format!("{userset}: {}", error.message))],
    };
    let by_subject: HashMap<_, _> = members.iter().map(|member| (&member.subject, member)).collect();
    let listed: HashSet<_> = subjects.iter().map(|(_, expected)| &expected.subject).collect();
    let mut problems = Vec::new();
    for (line, expected) in subjects {
        let differences = match by_subject.get(&expected.subject) {
            None => vec![format!("expected {}, which does not have it", expected.subject)],
            Some(found) => differences(expected, found),
        };
        problems.extend(
            differences.into_iter().map(|text| ValidationProblem::at_line(*line, format!("{userset}: {text}"))),
        );
    }
    for member in &members {
        if !listed.contains(&member.subject) {
            let message = format!("{userset}: {} has it but is not listed", line_of(member));
            problems.push(ValidationProblem::at_line(*line, message));
        }
    }
    problems
}

fn differences(expected: &ExpectedSubject, found: &Membership) -> Vec<String> {
    let subject = &expected.subject;
    let mut differences = Vec::new();
    if expected.conditional != found.conditional {
        let so = |conditional: bool| if conditional { "only under conditions" } else { "without conditions" };
        let wanted = so(expected.conditional);
        let is = so(found.conditional);
        differences.push(format!("expected {subject} {wanted}, found it {is}"));
    }
    let mut excluded = expected.excluded.clone();
    excluded.sort();
    if excluded != found.excluded {
        differences.push(format!("expected other exclusions from {subject}; found {}", line_of(found)));
    }
    if expected.usersets != found.usersets {
        differences.push(format!("expected {subject} through other relations; found {}", line_of(found)));
    }
    differences
}

/// The correct line for a member.
pub(crate) fn line_of(member: &Membership) -> String {
    let subject = show(&member.subject, member.conditional);
    let excluded: Vec<String> = member.excluded.iter().map(|one| show(&one.subject, one.conditional)).collect();
    let except = if excluded.is_empty() { String::new() } else { format!(" - {{{}}}", excluded.join(", ")) };
    let usersets: Vec<String> = member.usersets.iter().map(|userset| format!("<{userset}>")).collect();
    format!("[{subject}{except}] is {}", usersets.join("/"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{SentFiles, validate};

    const HEAD: &str = r#"schema: |-
  definition user {}
  definition group { relation member: user | group#member }
  definition document {
    relation viewer: user | user:* | group#member
    relation banned: user
    permission view = viewer - banned
  }
relationships: |-
  // Emil is in a group.
  document:1#viewer@group:eng#member

  group:eng#member@user:emil
  document:2#viewer@user:*
  document:2#banned@user:ivo
"#;

    fn report(text: &str) -> Report {
        validate(&Environment::from_files(&SentFiles::default()), Path::new("a.yaml"), text)
    }

    /// Returns the lines and messages of the problems.
    fn problems(tail: &str) -> Vec<(Option<usize>, String)> {
        report(&format!("{HEAD}{tail}")).problems.into_iter().map(|problem| (problem.line, problem.message)).collect()
    }

    #[test]
    fn passing_assertions_report_nothing() {
        let tail = r#"assertions:
  assertTrue:
    - document:1#view@user:emil
    - 'document:2#view@user:eva with {"hour": 9}'
  assertFalse: ["document:2#view@user:ivo", "document:1#view@user:eva"]
  assertCaveated:
validation:
  document:1#view:
    - "[group:eng#member] is <document:1#viewer>"
    - "[user:emil] is <group:eng#member>"
  document:2#view: ["[user:* - {user:ivo}] is <document:2#viewer>"]
  document:3#view: []
"#;
        assert_eq!(problems(tail), []);
    }

    /// Which subjects are listed, and under which relations, when a permission combines several branches.
    #[test]
    fn members_come_from_the_branches_that_count() {
        let text = r#"schema: |-
  definition user {}
  caveat late(hour int) { hour > 20 }
  definition group { relation member: user with late }
  definition document {
    relation aaa: user | user:*
    relation bbb: user | user with late | user:*
    relation ccc: user | user:*
    relation ggg: group#member
    permission either = aaa + bbb
    permission both = aaa & bbb
    permission but = aaa - bbb
    permission nested = aaa - (bbb - ccc)
  }
relationships: |-
  document:1#aaa@user:x
  document:1#bbb@user:x
  document:1#ggg@group:1#member
  group:1#member@user:x[late:{"hour":1}]
  document:2#aaa@user:*
  document:2#bbb@user:x
  document:3#aaa@user:x
  document:3#bbb@user:x[late]
  document:4#aaa@user:*
  document:4#bbb@user:*
  document:4#ccc@user:x
validation:
  document:1#either: ["[user:x] is <document:1#aaa>/<document:1#bbb>"]
  document:1#both: ["[user:x] is <document:1#aaa>/<document:1#bbb>"]
  document:1#but: []
  document:1#ggg: ["[group:1#member] is <document:1#ggg>", "[user:x[...]] is <group:1#member>"]
  document:2#either: ["[user:*] is <document:2#aaa>", "[user:x] is <document:2#bbb>"]
  document:2#both: ["[user:x] is <document:2#bbb>"]
  document:2#but: ["[user:* - {user:x}] is <document:2#aaa>"]
  document:2#nested: ["[user:* - {user:x}] is <document:2#aaa>"]
  document:3#both: ["[user:x[...]] is <document:3#aaa>/<document:3#bbb>"]
  document:3#but: ["[user:x[...]] is <document:3#aaa>/<document:3#bbb>"]
  document:4#both: ["[user:*] is <document:4#aaa>/<document:4#bbb>"]
  document:4#but: []
  document:4#nested: ["[user:x] is <document:4#ccc>"]
"#;
        let Report { problems, counts, .. } = report(text);
        assert_eq!((counts, problems), (Some(Counts::Validation { assertions: 0, expectations: 13 }), Vec::new()));
    }

    #[test]
    fn a_failing_assertion_is_reported_with_its_line() {
        let tail = r#"assertions:
  assertTrue:
    - "document:1#view@user:eva"
  assertFalse:
    - "document:1#view@user:emil"
  assertCaveated:
    - "document:1#view@user:emil"
    - "document:1#absent@user:emil"
validation:
  document:1#view:
    - "[user:emil] is <document:1#viewer>"
    - "[user:eva] is <document:1#viewer>"
  document:2#view:
    - "[user:*] is <document:2#viewer>"
  document:2#nobody: []
"#;
        let expected = [
            (18, "document:1#view@user:eva: expected allowed, found denied"),
            (20, "document:1#view@user:emil: expected denied, found allowed"),
            (22, "document:1#view@user:emil: expected conditional, found allowed"),
            (23, "document:1#absent@user:emil: "),
            (25, "document:1#view: [group:eng#member] is <document:1#viewer> has it but is not listed"),
            (
                26,
                "document:1#view: expected user:emil through other relations; found [user:emil] is <group:eng#member>",
            ),
            (27, "document:1#view: expected user:eva, which does not have it"),
            (
                29,
                "document:2#view: expected other exclusions from user:*; found [user:* - {user:ivo}] is \
                 <document:2#viewer>",
            ),
            (30, "document:2#nobody: "),
        ];
        let found = problems(tail);
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        for ((line, message), (expected_line, begins)) in found.iter().zip(expected) {
            assert!(*line == Some(expected_line) && message.starts_with(begins), "{line:?} {message}: {begins}");
        }
    }

    #[test]
    fn a_failed_assertion_has_the_relationships_that_decided_it() {
        let tail = "assertions:\n  assertTrue: [document:2#view@user:ivo]\n  assertFalse: [document:1#view@user:emil]";
        let found = report(&format!("{HEAD}{tail}")).problems;
        let [denied, allowed] = [0, 1].map(|userset| found[userset].evidence.as_deref().expect("it was explained"));
        assert!(denied.relationships.contains(&"document:2#banned@user:ivo".to_owned()), "{denied:?}");
        assert_eq!(denied.check.as_deref(), Some("document:2#view@user:ivo"));
        assert_eq!(allowed.relationships, ["document:1#viewer@group:eng#member", "group:eng#member@user:emil"]);

        let groups: String = (0..30).map(|id| format!("  document:3#viewer@group:{id}#member\n")).collect();
        let found = report(&format!("{HEAD}{groups}assertions:\n  assertTrue: [document:3#view@user:eva]")).problems;
        let lines = found[0].evidence_lines();
        assert_eq!((lines.len(), lines[21].as_str()), (22, "  and more"), "{lines:?}");
    }

    #[test]
    fn an_assertion_that_cannot_be_evaluated_reports_the_reason() {
        let cases = [
            ("assertions: [1]", 16, "assertions must be a mapping"),
            ("assertions: { assertYes: [] }", 16, "unknown name \"assertYes\""),
            ("assertions:\n  assertTrue: document:1#view@user:a", 17, "assertTrue must be a list"),
            ("assertions:\n  assertTrue:\n    - 7", 18, "an assertion must be a string"),
            ("assertions:\n  assertTrue:\n    - 'document:1#view'", 18, "write it as resource#relation@subject"),
            ("assertions:\n  assertTrue:\n    - 'document:1#view@user:a with {'", 18, "after `with`"),
            (
                "assertions:\n  assertTrue:\n    - 'document:1#view@user:a[tall]'",
                18,
                "an assertion can only have values",
            ),
            ("validation:\n  document:1:\n    - '[user:a]'", 17, "is not a relation of an object"),
            ("validation:\n  document:1#view:\n    - 'user:a'", 18, "is not an expected subject"),
            ("more: 1", 16, "unknown name \"more\""),
            ("more: [", 17, "not YAML"),
        ];
        for (tail, line, message) in cases {
            let found = problems(tail);
            assert!(found.len() == 1 && found[0].0 == Some(line) && found[0].1.contains(message), "{tail}: {found:?}");
        }
    }

    #[test]
    fn schema_and_relationships_are_validated_where_they_stand() {
        let cases = [
            ("schema: definition user", 1, "schema, column 16"),
            ("schema: |\n\n\n  definition user {}\n  definition group {", 6, "schema, column"),
            ("schema: definition user {}\nrelationships: |\n  user:a#bad@user:c", 3, "`bad` not found"),
            ("schema: definition user {}\nrelationships: >-\n  user:a\n\n  user:b", 3, "is not a relationship"),
            ("schema: definition user {}\nrelationships: |\n  user:a#rel@user:b // why", 3, "a comment behind"),
            ("schema: definition user {}\nrelationships:\n  - user:a#bad@user:c", 3, "`bad` not found"),
            (
                "schema: |-\n  definition user {\n    relation rel: user\n  }\nrelationships: >-\n  user:a#rel@user:b\n\n  \
                 user:a#rel@user:b",
                8,
                "is listed twice",
            ),
        ];
        for (text, line, message) in cases {
            let found = report(text).problems.pop().expect(text);
            assert!(found.line == Some(line) && found.message.contains(message), "{text}: {found:?}");
        }
        for text in ["", "relationships: ''", "schema: ''", "schema: a\nschemaFile: b"] {
            assert!(report(text).counts.is_none(), "{text}");
        }
    }
}

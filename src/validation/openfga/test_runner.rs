//! Runs the checks and lookups of an OpenFGA test file, and reports the results that differ from the expected ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{CheckItem, ResourceQuery, SubjectQuery};
use quorate_core::model::{Decision, Error, ObjectId, ObjectRef, SubjectRef};

use super::test_file::{Checks, LookupQuery, LookupTest, Test, TestFile};
use super::tuples::LocatedTuple;
use crate::checks::{add_failure, check_text, explain};
use crate::sandbox::{RefusedTuple, Sandbox};
use crate::text_format::relationship_syntax::NamingRules;
use crate::{Counts, Environment, Report, ValidationProblem};

/// Runs `check` with the shared tuples and each test with its own too, and adds to `report`. Fails if tuples are invalid.
pub(super) fn run(
    environment: &Environment<'_>,
    document: &TestFile,
    check: Option<&str>,
    report: &mut Report,
) -> Result<Counts, ValidationProblem> {
    let TestFile { model, tuples, tests, .. } = document;
    let mut sandbox = Sandbox::new(environment, Arc::clone(&model.schema));
    add(&mut sandbox, tuples)?;
    report.check = check.map(|text| explain(&sandbox, NamingRules::Any, text, someone));
    let problems = &mut report.problems;
    for test in tests {
        environment.in_time()?;
        add(&mut sandbox, &test.tuples)?;
        for checks in &test.checks {
            assert_all(environment, &sandbox, test, checks, problems)?;
        }
        for list in &test.lists {
            environment.in_time()?;
            problems.extend(compare(&sandbox, test, list));
        }
        sandbox.remove(test.tuples.iter().map(|located| &located.tuple));
    }
    let checks = tests.iter().flat_map(|test| &test.checks).map(Checks::count).sum();
    let lists = tests.iter().map(|test| test.lists.len()).sum();
    Ok(Counts::Tests { tests: tests.len(), checks, lists })
}

fn add(sandbox: &mut Sandbox<'_>, tuples: &[LocatedTuple]) -> Result<(), ValidationProblem> {
    let added = sandbox.add(tuples.iter().map(|located| &located.tuple));
    added.map_err(|RefusedTuple { position, error }| refusal(&tuples[position], &error))
}

/// The problem with a tuple that the model does not allow.
pub(super) fn refusal(LocatedTuple { tuple, line, file }: &LocatedTuple, error: &Error) -> ValidationProblem {
    let problem =
        ValidationProblem::at_line(*line, format!("tuple {}: {}", tuple.key, with_condition_wording(&error.message)));
    ValidationProblem { file: file.as_deref().map(Into::into), ..problem }
}

/// Returns the user to check. `type:*` means every user of the type: then this is a user that no tuple can name, which
/// has only what all users have.
fn someone(user: &SubjectRef) -> SubjectRef {
    if !user.is_wildcard() {
        return user.clone();
    }
    let object_id = ObjectId::kept("\u{1}").expect("a character is an id, though none that a file can have");
    SubjectRef::direct(ObjectRef { object_type: user.object.object_type.clone(), object_id })
}

fn assert_all(
    environment: &Environment<'_>,
    sandbox: &Sandbox<'_>,
    test: &Test,
    Checks { users, objects, context, assertions, warnings: _ }: &Checks,
    problems: &mut Vec<ValidationProblem>,
) -> Result<(), ValidationProblem> {
    for (user, object) in users.iter().flat_map(|user| objects.iter().map(move |object| (user, object))) {
        environment.in_time()?;
        for (line, relation, allowed) in assertions {
            environment.in_time()?;
            let resource = object.clone();
            let permission = relation.clone();
            let item = CheckItem { resource, permission, subject: someone(user), context: context.clone() };
            let found = match sandbox.check(&item) {
                Ok(Decision::Allowed) if *allowed => continue,
                Ok(Decision::Denied) if !*allowed => continue,
                Ok(Decision::Allowed) => "found true".to_owned(),
                Ok(Decision::Denied) => "found false".to_owned(),
                Ok(Decision::Conditional { missing }) => wanting(&missing),
                Err(error) => with_condition_wording(&error.message),
            };
            let with = if context.is_empty() { String::new() } else { format!(" with {context}") };
            let message = format!("{}{object}#{relation}@{user}{with}: expected {allowed}, {found}", heading(test));
            let check = test.tuples.is_empty().then(|| check_text(object, relation, user, context));
            add_failure(sandbox, &item, check, ValidationProblem::at_line(*line, message), problems);
        }
    }
    Ok(())
}

/// Replaces the other language's word for a condition. It stands before any name in these messages.
fn with_condition_wording(message: &str) -> String {
    message.replacen("caveat ", "condition ", 1)
}

fn heading(test: &Test) -> String {
    if test.name.is_empty() { String::new() } else { format!("{:.200}: ", test.name) }
}

fn wanting(missing: &[String]) -> String {
    format!("found no answer, because {} is missing in `context`", missing.join(", "))
}

fn compare(sandbox: &Sandbox<'_>, test: &Test, list: &LookupTest) -> Option<ValidationProblem> {
    let LookupTest { line, asked, relation, context, expected } = list;
    let (query, found) = match asked {
        LookupQuery::Objects { user, object_type } => {
            let query = ResourceQuery {
                resource_type: object_type.clone(),
                permission: relation.clone(),
                subject: someone(user),
            };
            let found = sandbox.resources(query, CaveatContext::clone(context));
            let found = found.map(|found| named(found, |id| format!("{object_type}:{id}")));
            (format!("objects of type {object_type} on which {user} has {relation}"), found)
        }
        LookupQuery::Users { object, user_type, user_relation } => {
            let query = SubjectQuery {
                resource: object.clone(),
                permission: relation.clone(),
                subject_type: user_type.clone(),
                subject_relation: user_relation.clone(),
            };
            let found = sandbox.subjects(query, CaveatContext::clone(context));
            let kind = user_relation.as_ref().map(|relation| format!("#{relation}")).unwrap_or_default();
            let found = found.map(|found| named(found, |id| format!("{user_type}:{id}{kind}")));
            (format!("users of type {user_type}{kind} who have {relation} on {object}"), found)
        }
    };
    let complain = |what: String| Some(ValidationProblem::at_line(*line, format!("{}{query}: {what}", heading(test))));
    match found {
        Err(error) => complain(with_condition_wording(&error.message)),
        Ok(Err(missing)) => complain(wanting(&missing)),
        Ok(Ok(found)) => {
            let expected: BTreeSet<&str> = expected.iter().map(String::as_str).collect();
            let found: BTreeSet<&str> = found.iter().map(String::as_str).collect();
            let listed = |names: BTreeSet<&str>| match names.len() {
                0 => "nothing".to_owned(),
                _ => names.into_iter().collect::<Vec<_>>().join(", "),
            };
            if expected == found {
                return None;
            }
            complain(format!("expected {}, found {}", listed(expected), listed(found)))
        }
    }
}

/// The names of the results. If a result is conditional, returns the missing values instead.
fn named(found: Vec<(ObjectId, Decision)>, name: impl Fn(&ObjectId) -> String) -> Result<Vec<String>, Vec<String>> {
    let each = |(id, decision): (ObjectId, Decision)| match decision {
        Decision::Allowed | Decision::Denied => Ok(name(&id)),
        Decision::Conditional { missing } => Err(missing),
    };
    found.into_iter().map(each).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{SentFiles, validate};

    const HEAD: &str = "name: docs
model: |
  model
    schema 1.1
  type user
  type group
    relations
      define member: [user]
  type doc
    relations
      define blocked: [user]
      define viewer: [user, user:*, group#member, user with odd]
      define can_view: viewer but not blocked
  condition odd(n: int) {
    n % 2 == 1
  }
tuples:
  - {user: 'user:anne', relation: viewer, object: 'doc:1'}
  - {user: 'group:a#member', relation: viewer, object: 'doc:1'}
  - {user: 'user:*', relation: viewer, object: 'doc:all'}
  - {user: 'user:anne', relation: viewer, object: 'doc:all'}
  - {user: 'user:eve', relation: blocked, object: 'doc:all'}
  - {user: 'user:bob', relation: viewer, object: 'doc:odd', condition: {name: odd}}
tests:
";

    fn all_problems(text: &str) -> Vec<ValidationProblem> {
        validate(&Environment::from_files(&SentFiles::default()), Path::new("store.fga.yaml"), text).problems
    }

    /// Returns the lines and messages of the problems; empty if all tests pass.
    fn problems(tests: &str) -> Vec<(Option<usize>, String)> {
        all_problems(&format!("{HEAD}{tests}")).into_iter().map(|problem| (problem.line, problem.message)).collect()
    }

    #[test]
    fn passing_assertions_report_nothing() {
        let tests = "  - name: own
    tuples:
      - {user: 'user:kim@x.org', relation: member, object: 'group:a'}
    check:
      - {user: 'user:kim@x.org', object: 'doc:1', assertions: {viewer: true, blocked: false, can_view: true}}
      - {users: ['user:eve', 'user:bob'], objects: ['doc:1'], assertions: {viewer: false}}
      - {user: 'group:a#member', object: 'doc:1', assertions: {viewer: true}}
      - {user: 'user:*', object: 'doc:all', assertions: {can_view: true}}
      - {user: 'user:*', object: 'doc:1', assertions: {can_view: false}}
      - {user: 'user:bob', object: 'doc:odd', context: {n: 3}, assertions: {viewer: true}}
      - {user: 'user:bob', object: 'doc:odd', context: {n: 4}, assertions: {viewer: false}}
    list_objects:
      - {user: 'user:eve', type: doc, assertions: {viewer: ['doc:all'], can_view: []}}
      - {user: 'user:bob', type: doc, context: {n: 3}, assertions: {viewer: ['doc:odd', 'doc:all']}}
    list_users:
      - object: doc:all
        user_filter: [{type: user}]
        assertions: {can_view: {users: ['user:*', 'user:anne']}}
      - object: doc:1
        user_filter: [{type: group, relation: member}]
        assertions: {viewer: {users: ['group:a#member']}}
      - object: doc:1
        user_filter: [{type: user}]
        assertions: {viewer: {users: ['user:anne', 'user:kim@x.org']}}
  - name: without them
    check:
      - {user: 'user:kim@x.org', object: 'doc:1', assertions: {viewer: false}}
";
        assert_eq!(problems(tests), []);
    }

    #[test]
    fn a_failing_assertion_is_reported_with_its_line() {
        let tests = "  - name: all
    check:
      - user: user:anne
        object: doc:1
        assertions:
          viewer: false
          nothing: true
      - {user: 'user:bob', object: 'doc:odd', assertions: {viewer: true}}
    list_objects:
      - {user: 'user:anne', type: doc, assertions: {viewer: ['doc:1', 'doc:2']}}
";
        let expected = [
            (30, "all: doc:1#viewer@user:anne: expected false, found true"),
            (31, "all: doc:1#nothing@user:anne: expected true, "),
            (32, "all: doc:odd#viewer@user:bob: expected true, found no answer, because n is missing in `context`"),
            (34, "all: objects of type doc on which user:anne has viewer: expected doc:1, doc:2, found doc:1, doc:all"),
        ];
        let found = problems(tests);
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        for ((line, message), (expected_line, begins)) in found.iter().zip(expected) {
            assert!(*line == Some(expected_line) && message.starts_with(begins), "{line:?} {message}: {begins}");
        }
    }

    #[test]
    fn an_assertion_that_cannot_be_evaluated_reports_the_reason() {
        for (tests, line, message) in [
            ("  - tuples: [{user: 'group:a', relation: viewer, object: 'doc:1'}]", 25, "tuple doc:1#viewer@group:a: "),
            (
                "  - tuples: [{user: 'user:a', relation: viewer, object: 'doc:1', condition: {name: odd, context: {n: x}}}]",
                25,
                "for condition `odd`",
            ),
            ("  - checks: []", 25, "unknown name \"checks\""),
            ("  - check: [{user: 'user:a', assertions: {viewer: true}}]", 25, "a check has a `user` and an `object`"),
            ("  - check: [{user: 'user:a', object: 'doc:1', assertions: {viewer: 1}}]", 25, "must be true or false"),
            ("  - tuple_file: /secret.yaml", 25, "use a path relative to the directory"),
            ("  - tuples: [{user: 'user:anne', relation: viewer, object: 'doc:1'}]", 25, "is listed twice"),
        ] {
            let found = problems(tests);
            assert!(found.len() == 1 && found[0].0 == Some(line) && found[0].1.contains(message), "{tests}: {found:?}");
        }
        let model = HEAD.replace("define viewer: [user,", "define viewer: [users,");
        let problem = all_problems(&model).pop().expect("no such type");
        assert!(problem.line == Some(12) && problem.message.contains("type `users` is not defined"), "{problem:?}");
    }
}

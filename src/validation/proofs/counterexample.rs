//! Formats a counterexample of the schema prover as relationships, checks and a test that `quorate validate` can read.

use std::collections::BTreeMap;

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{Language, ObjectRef, RelationName, SubjectRef, Tuple};
use quorate_core::schema::Schema;
use quorate_prover::Example;
use serde_json::{Map, Value, json};

use crate::checks::{check_text, relationship_text};

/// A subject, a resource, and all relationships that it takes to refute a claim about them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// The object that is asked about.
    pub resource: ObjectRef,
    pub subject: SubjectRef,
    /// The relationships that the schema, or the newer of two, does not accept.
    pub unaccepted: Vec<String>,
    /// Whether the subject is a userset that no relation accepts, and the claim is proved for all other subjects.
    pub only_unaccepted_usersets: bool,
    /// Whether the subject is a userset, and for objects the claim has neither a proof nor an example.
    pub open_for_objects: bool,
    /// Whether the newer schema answers so only after the relationships that it does not accept were deleted.
    pub after_deletions: bool,
    tuples: Vec<Tuple>,
    context: CaveatContext,
    /// What that schema answers, about the resource and about the objects that its arrows lead to.
    answers: Vec<Answer>,
}

/// Whether the subject of an example has a relation or permission on an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) object: ObjectRef,
    pub(super) name: RelationName,
    pub(super) is_allowed: bool,
}

impl Counterexample {
    pub(super) fn new(example: Example, schema: &Schema, answers: Vec<Answer>) -> Self {
        let Example { resource, subject, relationships: tuples, context, .. } = example;
        let unaccepted =
            tuples.iter().filter(|tuple| schema.check_tuple(tuple).is_err()).map(relationship_text).collect();
        Self {
            resource,
            subject,
            unaccepted,
            only_unaccepted_usersets: example.is_only_for_unaccepted_usersets,
            open_for_objects: example.is_open_for_objects,
            after_deletions: example.is_after_deletions,
            tuples,
            context,
            answers,
        }
    }

    /// `user:ann on document:d`, with the context if there is one.
    pub fn query(&self) -> String {
        let with = self.context().map(|context| format!(" with {context}")).unwrap_or_default();
        format!("{} on {}{with}", self.subject, self.resource)
    }

    /// The relationships, in the text form.
    pub fn relationships(&self) -> Vec<String> {
        self.tuples.iter().map(relationship_text).collect()
    }

    /// The context of the checks as JSON, if they need one.
    pub fn context(&self) -> Option<String> {
        (!self.context.is_empty()).then(|| self.context.to_json_text())
    }

    /// The checks of the resource that are allowed, or those that are denied, as assertions are written.
    pub fn checks(&self, allowed: bool) -> Vec<String> {
        self.checks_where(|answer| answer.is_allowed == allowed && answer.object == self.resource)
    }

    fn checks_where(&self, is_wanted: impl Fn(&Answer) -> bool) -> Vec<String> {
        let answers = self.answers.iter().filter(|answer| is_wanted(answer));
        answers.map(|answer| check_text(&answer.object, &answer.name, &self.subject, &self.context)).collect()
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "resource": self.resource.to_string(),
            "subject": self.subject.to_string(),
            "context": object(&self.context.to_json_text()),
            "relationships": self.relationships(),
            "allowed": self.checks(true),
            "denied": self.checks(false),
            "unaccepted": self.unaccepted,
            "only_unaccepted_usersets": self.only_unaccepted_usersets,
            "open_for_objects": self.open_for_objects,
            "after_deletions": self.after_deletions,
        })
    }

    /// The lines of YAML that make a test of it, in a file of this language. Without a check, there is no test.
    pub(super) fn test(&self, language: Language) -> Vec<String> {
        if self.answers.is_empty() {
            let given = if self.tuples.is_empty() { "without any relationship" } else { "given" };
            let relationships = self.relationships().into_iter().map(|text| format!("  {text}"));
            return [given.to_owned()].into_iter().chain(relationships).collect();
        }
        let mut lines =
            vec!["# This test passes today. Flip the wrong assertion to keep it as a regression test.".to_owned()];
        match language {
            Language::Spicedb => self.add_assertions(&mut lines),
            Language::Openfga => self.add_openfga_test(&mut lines),
        }
        lines
    }

    fn add_assertions(&self, lines: &mut Vec<String>) {
        lines.push("relationships: |-".to_owned());
        lines.extend(self.relationships().iter().map(|text| format!("  {text}")));
        lines.push("assertions:".to_owned());
        for (list, allowed) in [("assertTrue", true), ("assertFalse", false)] {
            let checks = self.checks_where(|answer| answer.is_allowed == allowed);
            lines.extend((!checks.is_empty()).then(|| format!("  {list}:")));
            lines.extend(checks.iter().map(|check| format!("    - '{}'", check.replace('\'', "''"))));
        }
    }

    /// JSON is valid YAML, and quotes whatever a name contains.
    fn add_openfga_test(&self, lines: &mut Vec<String>) {
        lines.extend(["tests:", "  - tuples:"].map(str::to_owned));
        for Tuple { key, qualifiers } in &self.tuples {
            let mut tuple = json!({ "user": key.subject.to_string(), "relation": key.relation.as_str(), "object": key.resource.to_string() });
            if let Some(caveat) = &qualifiers.caveat {
                tuple["condition"] = json!({ "name": caveat.name, "context": object(&caveat.context_json) });
            }
            lines.push(format!("      - {tuple}"));
        }
        let mut by_object = BTreeMap::<_, Map<_, _>>::new();
        for Answer { object, name, is_allowed } in &self.answers {
            by_object.entry(object.to_string()).or_default().insert(name.to_string(), json!(is_allowed));
        }
        lines.push("    check:".to_owned());
        for (resource, assertions) in by_object {
            let mut check = json!({ "user": self.subject.to_string(), "object": resource, "assertions": assertions });
            if let Some(context) = self.context() {
                check["context"] = object(&context);
            }
            lines.push(format!("      - {check}"));
        }
    }
}

/// The object in a context's JSON, which is an empty text if there are no values.
fn object(json: &str) -> Value {
    Value::Object(serde_json::from_str(json).unwrap_or_default())
}

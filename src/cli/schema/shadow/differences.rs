//! `quorate schema shadow differences`: lists the checks that a shadow test (evaluating live checks under a second
//! schema too) answered differently. Also formats one difference: the check, and both answers with their explanations.

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note};
use quorate_cli_data::permission::{
    ExplanationTree, decision, decision_to_json, decision_to_text, explanation_in, explanation_to_json,
    explanation_to_text,
};
use quorate_convert::ExplanationForm;
use quorate_core::model::Decision;
use quorate_validation::text_format::relationship_syntax::{wire_object_to_text, wire_subject_to_text};
use quorate_wire::authzed::v1::CheckBulkPermissionsPair;
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as Answer;
use quorate_wire::quorate::v1::{ListShadowDifferencesRequest, SchemaDifference, Would};
use serde_json::{Value, json};

use crate::shadow::{NONE, ShadowNodes};

pub(super) const EXAMPLES: &str = "\
Examples:
  quorate schema shadow differences
  quorate schema shadow differences --json                one document per line

`now` is the answer of the schema in use, `then` that of the shadow. Each node keeps up to 5 differences for each \
permission and kind, and 100 in total.";

pub(super) async fn run(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    let nodes = ShadowNodes::find(connection).await?;
    if nodes.response.shadow.is_none() {
        note(NONE);
        return Ok(Exit::Done);
    }
    let list = |node: quorate_cli_common::connection::NodeClient| async move {
        let request = ExplanationForm::Typed.request(ListShadowDifferencesRequest {});
        node.schema_shadows().list_shadow_differences(request).await
    };
    let mut found: Vec<SchemaDifference> = nodes
        .ask(list)
        .await
        .into_iter()
        .filter_map(|(_, response)| response)
        .flat_map(|response| response.differences)
        .collect();
    // Several nodes may report the same check.
    found.sort_by_cached_key(|one| (query(one), one.would));
    found.dedup_by_key(|one| (query(one), one.would));
    let mut output = Output::new();
    for difference in &found {
        print(&mut output, difference, None, connection.json)?;
    }
    if found.is_empty() && !connection.json {
        output.line("no differences")?;
    }
    output.flush()?;
    Ok(Exit::Done)
}

/// The result under the other schema, in one word.
pub(super) fn would_text(would: Would) -> &'static str {
    match would {
        Would::Allow => "allow",
        Would::Deny => "deny",
        Would::BeConditional => "conditional",
        Would::Fail => "error",
        Would::Unspecified => "unknown",
    }
}

/// Formats the check: `document:plan#view@user:tom`.
fn query(difference: &SchemaDifference) -> String {
    let asked = difference.answered.as_ref().and_then(|pair| pair.request.clone()).unwrap_or_default();
    let subject = asked.subject.map(wire_subject_to_text).unwrap_or_default();
    format!("{}#{}@{subject}", wire_object_to_text(asked.resource), asked.permission)
}

/// The answer under one of the two schemas.
struct ShadowAnswer {
    answer: Result<Decision, String>,
    trace: Option<ExplanationTree>,
}

impl ShadowAnswer {
    fn from_pair(pair: Option<&CheckBulkPermissionsPair>) -> Self {
        match pair.and_then(|pair| pair.response.as_ref()) {
            Some(Answer::Item(item)) => {
                let answer = decision(item.permissionship(), item.partial_caveat_info.as_ref());
                let trace = item.debug_trace.as_ref().and_then(explanation_in);
                Self { answer: answer.map_err(|failure| failure.message().to_owned()), trace }
            }
            Some(Answer::Error(status)) => Self { answer: Err(status.message.clone()), trace: None },
            None => Self { answer: Err("the server gave no answer".to_owned()), trace: None },
        }
    }

    fn text(&self) -> String {
        let answer = match &self.answer {
            Ok(decision) => decision_to_text(decision),
            Err(error) => format!("no answer: {error}"),
        };
        let trace = self.trace.as_ref().map(explanation_to_text).unwrap_or_default();
        let trace: String = trace.lines().map(|line| format!("\n    {line}")).collect();
        answer + &trace
    }

    fn json(&self) -> Value {
        let mut object = match &self.answer {
            Ok(decision) => decision_to_json(decision),
            Err(error) => serde_json::Map::from_iter([("error".to_owned(), json!(error))]),
        };
        if let Some(trace) = &self.trace {
            object.insert("explanation".to_owned(), explanation_to_json(trace));
        }
        Value::Object(object)
    }
}

/// Prints a difference, with the line of its check in the file.
pub(super) fn print(
    output: &mut Output,
    difference: &SchemaDifference,
    line: Option<u64>,
    as_json: bool,
) -> Result<(), Failure> {
    let now = ShadowAnswer::from_pair(difference.answered.as_ref());
    let then = ShadowAnswer::from_pair(difference.tried.as_ref());
    let would = would_text(difference.would());
    let check = query(difference);
    if as_json {
        let mut document = json!({
            "check": check,
            "would": would,
            "now": now.json(),
            "then": then.json(),
            "zookie": difference.zookie,
        });
        if let Some(line) = line {
            document["line"] = json!(line);
        }
        return output.json(&document);
    }
    let line_note = line.map(|line| format!("  (line {line})")).unwrap_or_default();
    output.line(format_args!("would {would}  {check}{line_note}"))?;
    output.text(format_args!("  now:  {}", now.text()))?;
    output.text(format_args!("  then: {}", then.text()))
}

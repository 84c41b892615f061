//! Prints the explanation of a check as indented text or as JSON. The server sends the explanation with its answer, as
//! an explanation: the tree of relationships and steps that decided the check.

use std::fmt::Write as _;

use quorate_convert::{ExplanationOutline, typed_explanation};
use quorate_core::text_encoding::printable;
use quorate_wire::authzed::v1::DebugInformation;
use quorate_wire::quorate::v1::Verdict;
use serde_json::{Value, json};

use super::explanation_tree::{ExplanationTree, ReasonKind};
use super::legacy_trace;

/// The explanation in an answer, in whichever form the server has sent it.
pub fn explanation_in(debug: &DebugInformation) -> Option<ExplanationTree> {
    match typed_explanation(debug) {
        Some(explanation) => {
            ExplanationOutline::from_explanation(&explanation).as_ref().map(ExplanationTree::from_outline)
        }
        None => debug.check.as_ref().map(legacy_trace::to_explanation_tree),
    }
}

fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::True => "yes",
        Verdict::False => "no",
        Verdict::Open | Verdict::Unspecified => "?",
    }
}

/// Formats the explanation with a line for each step and each relationship, indented by depth.
pub fn to_text(tree: &ExplanationTree) -> String {
    let mut text = String::new();
    draw(tree, 0, &mut text);
    text.truncate(text.trim_end().len());
    text
}

fn draw(tree: &ExplanationTree, depth: usize, text: &mut String) {
    let indent = "  ".repeat(depth);
    let excludes = match tree.verdict {
        _ if !tree.excludes() => "",
        Verdict::True => " (denies)",
        Verdict::False => " (would deny)",
        Verdict::Open | Verdict::Unspecified => " (may deny)",
    };
    // Writing to a string cannot fail.
    let _ = writeln!(text, "{indent}{:<3} {}{excludes}", word(tree.verdict), tree.query);
    let reasons = tree.reasons.iter().filter(|reason| reason.kind != ReasonKind::Excludes);
    for line in reasons.map(|reason| &reason.plain_text).chain(&tree.condition) {
        let _ = writeln!(text, "{indent}      {}", printable(line));
    }
    tree.steps.iter().for_each(|step| draw(step, depth + 1, text));
}

pub fn to_json(tree: &ExplanationTree) -> Value {
    json!({
        "question": tree.query,
        "answer": word(tree.verdict),
        "because": tree.reasons.iter().map(|reason| &reason.text).collect::<Vec<_>>(),
        "condition": tree.condition,
        "steps": tree.steps.iter().map(to_json).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use quorate_convert::{ExplanationForm, ExplanationRecipient};
    use quorate_core::model::KeyBinding;
    use quorate_validation::text_format::relationship_syntax::{
        object_to_wire, parse_object, parse_relationship, subject_to_wire,
    };
    use quorate_wire::authzed::v1::Relationship;
    use quorate_wire::quorate::v1::{Explanation, Proof, ProofCondition, ProofStep, RelationshipProof};

    use super::*;

    fn proof(resource: &str, verdict: Verdict, steps: Vec<ProofStep>) -> Proof {
        let resource = Some(object_to_wire(&parse_object(resource).expect("valid")));
        Proof { resource, permission: "view".into(), verdict: verdict.into(), steps, ..Proof::default() }
    }

    fn leaf(text: &str, expired: bool) -> ProofStep {
        let key = parse_relationship(text).expect("valid");
        let relationship = Some(Relationship {
            resource: Some(object_to_wire(&key.resource)),
            relation: key.relation.to_string(),
            subject: Some(subject_to_wire(&key.subject)),
            ..Relationship::default()
        });
        let examined = RelationshipProof { relationship, written_at: 7, expired, ..RelationshipProof::default() };
        ProofStep { relationship: Some(examined), ..ProofStep::default() }
    }

    /// The explanation as the command line reads it, which must be the same from both forms.
    fn received(root: Proof) -> ExplanationTree {
        let explanation = Explanation { root: Some(root), ..Explanation::default() };
        let [typed, legacy] = [ExplanationForm::Typed, ExplanationForm::Trace].map(|form| {
            let recipient = ExplanationRecipient { binding: &KeyBinding::unlimited(), form };
            explanation_in(&recipient.debug_information(explanation.clone(), String::new())).expect("given")
        });
        assert_eq!(typed, legacy);
        typed
    }

    fn excluded(proof: Proof, step: ProofStep) -> ProofStep {
        ProofStep { exclusions: 1, proof: Some(proof), ..step }
    }

    #[test]
    fn an_explanation_is_drawn_as_a_tree() {
        let last = excluded(proof("doc:b", Verdict::False, Vec::new()), ProofStep::default());
        let middle = excluded(proof("doc:c", Verdict::True, vec![last]), leaf("doc:c#viewer@user:u", false));
        let missing = vec!["a".into(), "b".into()];
        let condition = Some(ProofCondition { expression: "a && b".into(), missing, ..ProofCondition::default() });
        let root = received(Proof { condition, ..proof("doc:a", Verdict::Open, vec![middle]) });
        let expected = [
            "?   doc:a#view",
            "      if a && b: needs a, b",
            "  yes doc:c#view (denies)",
            "        doc:c#viewer@user:u at 7",
            "    no  doc:b#view (would deny)",
        ];
        assert_eq!(to_text(&root), expected.join("\n"));
        let json = to_json(&root);
        assert_eq!(json["steps"][0]["because"], json!(["doc:c#viewer@user:u at 7", "excludes"]));
        assert_eq!(json["steps"][0]["steps"][0]["answer"], "no");
    }

    #[test]
    fn only_relationships_that_count_grant_and_values_are_plain_in_text() {
        let banned = proof("doc:b", Verdict::Open, vec![leaf("doc:b#banned@user:u", false)]);
        let attribute = "doc:a#unit@string:R=26D";
        let steps =
            vec![leaf("doc:a#viewer@user:u", true), leaf(attribute, false), excluded(banned, ProofStep::default())];
        let root = received(proof("doc:a", Verdict::Open, steps));
        assert!(to_text(&root).contains(r#"doc:a#unit@string:"R&D" at 7"#), "{root:?}");
        let kinds: Vec<ReasonKind> = root.granting_reasons().into_iter().map(|reason| reason.kind).collect();
        let granting = ReasonKind::Relationship(parse_relationship(attribute).expect("valid"));
        assert_eq!(kinds, [ReasonKind::Irrelevant, granting]);
    }
}

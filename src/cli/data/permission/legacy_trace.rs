//! Builds the explanation of a check from a debug trace, for servers that send no
//! `quorate.v1.Explanation`: an earlier node or edge, or SpiceDB.
//!
//! This is the only code that reads the words in the `source` of a trace, and it only decides what is printed. The words
//! are those of released servers, so they cannot change.

use quorate_validation::text_format::plain_values;
use quorate_validation::text_format::relationship_syntax::parse_relationship;
use quorate_wire::authzed::v1::caveat_eval_info::Result as CaveatResult;
use quorate_wire::authzed::v1::check_debug_trace::{Permissionship, Resolution};
use quorate_wire::authzed::v1::{CaveatEvalInfo, CheckDebugTrace};
use quorate_wire::quorate::v1::Verdict;

use super::explanation_tree::{ExplanationTree, Reason, ReasonKind, condition_line, query};

pub(super) fn to_explanation_tree(trace: &CheckDebugTrace) -> ExplanationTree {
    let info = trace.caveat_evaluation_info.as_ref();
    let caveat_verdict = match info.map(CaveatEvalInfo::result) {
        Some(CaveatResult::True) => Verdict::True,
        Some(CaveatResult::False) => Verdict::False,
        Some(CaveatResult::MissingSomeContext) => Verdict::Open,
        Some(CaveatResult::Unevaluated | CaveatResult::Unspecified) | None => Verdict::Unspecified,
    };
    let missing = info.and_then(|info| info.partial_caveat_info.clone()).unwrap_or_default().missing_required_context;
    // The notes follow the name of the product.
    let notes = trace.source.split_once(':').map_or("", |(_, notes)| notes);
    ExplanationTree {
        query: query(trace.resource.as_ref(), &trace.permission),
        verdict: match trace.result() {
            Permissionship::HasPermission => Verdict::True,
            Permissionship::NoPermission => Verdict::False,
            Permissionship::ConditionalPermission => caveat_verdict,
            Permissionship::Unspecified => Verdict::Open,
        },
        reasons: notes.split("; ").filter(|note| !note.is_empty()).map(to_reason).collect(),
        condition: info.map(|info| condition_line(&info.expression, caveat_verdict, &missing)),
        steps: match &trace.resolution {
            Some(Resolution::SubProblems(problems)) => problems.traces.iter().map(to_explanation_tree).collect(),
            Some(Resolution::WasCachedResult(_)) | None => Vec::new(),
        },
    }
}

fn to_reason(note: &str) -> Reason {
    let kind = if note == "excludes" {
        ReasonKind::Excludes
    } else if ["(expired)", ": false)", "shown before"].iter().any(|end| note.ends_with(end)) {
        ReasonKind::Irrelevant
    } else {
        let key = note.split_once(" at ").and_then(|(relationship, _)| parse_relationship(relationship).ok());
        key.map_or(ReasonKind::Remark, ReasonKind::Relationship)
    };
    Reason { kind, text: note.to_owned(), plain_text: plain_values::shown_in_line(note) }
}

//! Converts a server's explanation of a check into the tree that the command line prints. An explanation
//! consists of the relationships and steps that decided the check.

use quorate_convert::{ExplanationOutline, Note, to_stored_tuple};
use quorate_core::model::TupleKey;
use quorate_validation::text_format::plain_values;
use quorate_wire::authzed::v1::ObjectReference;
use quorate_wire::quorate::v1::{CaveatResult, Verdict};

/// A relation or permission on one object, with its reasons. The decoder of messages bounds the depth.
#[derive(Debug, PartialEq, Eq)]
pub struct ExplanationTree {
    /// `document:plan#view`.
    pub(super) query: String,
    pub(super) verdict: Verdict,
    pub(super) reasons: Vec<Reason>,
    /// The caveats that influenced the verdict, as a line.
    pub(super) condition: Option<String>,
    pub(super) steps: Vec<ExplanationTree>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reason {
    pub(super) kind: ReasonKind,
    /// With the values of attributes as ids, for programs.
    pub(super) text: String,
    /// With the values of attributes as people write them.
    pub(super) plain_text: String,
}

/// What a reason means for its derivation.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReasonKind {
    /// A relationship that counts, or may count.
    Relationship(TupleKey),
    /// The derivation is on the right side of an exclusion.
    Excludes,
    /// A call, or the notice that reasons are missing.
    Remark,
    /// A relationship that does not count, or the notice that the reasons were shown before.
    Irrelevant,
}

impl ExplanationTree {
    pub(super) fn from_outline(outline: &ExplanationOutline<'_>) -> Self {
        let proof = outline.proof;
        let verdict = proof.verdict();
        Self {
            query: query(proof.resource.as_ref(), &proof.permission),
            verdict,
            reasons: outline.notes.iter().copied().map(from_note).collect(),
            condition: proof.condition.as_ref().map(|it| condition_line(&it.expression, verdict, &it.missing)),
            steps: outline.below.iter().map(Self::from_outline).collect(),
        }
    }

    /// Whether the derivation is on the right side of an exclusion.
    pub(super) fn excludes(&self) -> bool {
        self.reasons.iter().any(|reason| reason.kind == ReasonKind::Excludes)
    }

    /// The reasons in all derivations that lead to a yes, or to a maybe, from the resource to the subject.
    pub(super) fn granting_reasons(self) -> Vec<Reason> {
        if self.verdict == Verdict::False || self.excludes() {
            return Vec::new();
        }
        self.reasons.into_iter().chain(self.steps.into_iter().flat_map(Self::granting_reasons)).collect()
    }
}

fn from_note(note: Note<'_>) -> Reason {
    let kind = match note {
        Note::Relationship(examined) if examined.expired || examined.result() == CaveatResult::False => {
            ReasonKind::Irrelevant
        }
        Note::Relationship(examined) => to_stored_tuple(examined.relationship.clone().unwrap_or_default())
            .map_or(ReasonKind::Remark, |tuple| ReasonKind::Relationship(tuple.key)),
        Note::Excludes => ReasonKind::Excludes,
        Note::ShownBefore => ReasonKind::Irrelevant,
        Note::Suspended(..) | Note::Call(_) | Note::ExcludingCall(_) | Note::Redacted | Note::Truncated => {
            ReasonKind::Remark
        }
    };
    Reason { kind, text: note.to_string(), plain_text: note.text_with(plain_values::shown) }
}

/// `document:plan#view`.
pub(super) fn query(resource: Option<&ObjectReference>, permission: &str) -> String {
    let resource = resource.cloned().unwrap_or_default();
    format!("{}:{}#{permission}", resource.object_type, resource.object_id)
}

/// `if hour > 8: needs hour`.
pub(super) fn condition_line(expression: &str, verdict: Verdict, missing: &[String]) -> String {
    match verdict {
        Verdict::True => format!("if {expression}: true"),
        Verdict::False => format!("if {expression}: false"),
        // No parameter would help: the caveat has failed, or a relationship expires between the two times of a clock's jump.
        Verdict::Open if missing.is_empty() => format!("if {expression}: unknown"),
        Verdict::Open => format!("if {expression}: needs {}", missing.join(", ")),
        Verdict::Unspecified => format!("if {expression}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undecided_condition_names_its_missing_parameters() {
        assert_eq!(condition_line("hour > 8", Verdict::Open, &["hour".to_owned()]), "if hour > 8: needs hour");
        assert_eq!(condition_line("…", Verdict::Open, &[]), "if …: unknown");
    }
}

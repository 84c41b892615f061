//! Outlines the explanation of a check for people: a tree of derivations (partial results), each with a list of notes as
//! text.
//! Traces and the command line both draw from this outline.

use std::fmt;

use quorate_core::engine::{CaveatResult, ExplainedCall, Verdict};
use quorate_core::model::{Revision, SuspensionStart};
use quorate_wire::authzed::v1::{ObjectReference, SubjectReference};
use quorate_wire::quorate::v1 as wire;

use crate::relationships::to_timestamp;

/// What stands between the notes in the `source` of a trace. No note contains it.
pub(super) const NOTE_DIVIDER: &str = "; ";

/// A derivation with its notes and the derivations below it.
#[derive(Debug)]
pub struct ExplanationOutline<'a> {
    /// The query, its verdict and its condition.
    pub proof: &'a wire::Proof,
    /// First what led to the derivation, then its own reasons.
    pub notes: Vec<Note<'a>>,
    /// The further derivations that it rests on.
    pub below: Vec<ExplanationOutline<'a>>,
}

#[derive(Debug, Clone, Copy)]
pub enum Note<'a> {
    Suspended(&'a SubjectReference, SuspensionStart),
    /// A relationship that leads to the derivation, or that the derivation rests on.
    Relationship(&'a wire::RelationshipProof),
    /// The derivation is on the right side of an exclusion.
    Excludes,
    Call(&'a wire::CallProof),
    /// A call on the right side of an exclusion.
    ExcludingCall(&'a wire::CallProof),
    /// Something was removed for the key.
    Redacted,
    /// The reasons are elsewhere in the explanation.
    ShownBefore,
    /// Parts of the explanation were left out.
    Truncated,
}

impl<'a> ExplanationOutline<'a> {
    /// The outline of an explanation; `None` if the message has no derivation.
    pub fn from_explanation(explanation: &'a wire::Explanation) -> Option<Self> {
        let time = explanation.suspended_at.and_then(|time| to_timestamp(time).ok());
        let start = time.map(|time| SuspensionStart { index: Revision::new(explanation.suspended_index), time });
        let suspended = explanation.subject.as_ref().zip(start).map(|(subject, start)| Note::Suspended(subject, start));
        let mut outline = Self::from_proof(explanation.root.as_ref()?, suspended.into_iter().collect());
        outline.notes.extend(explanation.truncated.then_some(Note::Truncated));
        Some(outline)
    }

    /// `notes` says what led to the derivation.
    fn from_proof(proof: &'a wire::Proof, mut notes: Vec<Note<'a>>) -> Self {
        let mut below = Vec::new();
        for step in &proof.steps {
            let is_excluded = step.exclusions % 2 == 1;
            let relationship = step.relationship.as_ref().map(Note::Relationship);
            let own = relationship.into_iter().chain(step.redacted.then_some(Note::Redacted));
            if let Some(further) = &step.proof {
                below.push(Self::from_proof(further, own.chain(is_excluded.then_some(Note::Excludes)).collect()));
            } else {
                let call = |call| if is_excluded { Note::ExcludingCall(call) } else { Note::Call(call) };
                notes.extend(own.chain(step.call.as_ref().map(call)));
            }
        }
        notes.extend(proof.shown_before.then_some(Note::ShownBefore));
        notes.extend(proof.redacted.then_some(Note::Redacted));
        Self { proof, notes, below }
    }
}

impl Note<'_> {
    /// The text of the note, in which `spell_subject` spells the subject of a relationship.
    pub fn text_with(self, spell_subject: fn(&str) -> String) -> String {
        match self {
            Self::Suspended(subject, start) => format!("{} is suspended since {start}", subject_text(subject)),
            Self::Relationship(examined) => relationship_text(examined, spell_subject),
            Self::Excludes => "excludes".to_owned(),
            Self::Call(call) => call_text(call),
            Self::ExcludingCall(call) => format!("unless {}", call_text(call)),
            Self::Redacted => "not shown to this key".to_owned(),
            Self::ShownBefore => "shown before".to_owned(),
            Self::Truncated => "omitted, since the whole trace is too large".to_owned(),
        }
    }
}

/// The text of the note in a trace.
impl fmt::Display for Note<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text_with(str::to_owned))
    }
}

fn object_text(object: Option<&ObjectReference>) -> String {
    object.map(|object| format!("{}:{}", object.object_type, object.object_id)).unwrap_or_default()
}

fn subject_text(subject: &SubjectReference) -> String {
    let object = object_text(subject.object.as_ref());
    if subject.optional_relation.is_empty() { object } else { format!("{object}#{}", subject.optional_relation) }
}

/// `document:a#viewer@user:b at 17 (expired) (in_hours: true)`.
fn relationship_text(examined: &wire::RelationshipProof, spell_subject: fn(&str) -> String) -> String {
    let Some(relationship) = &examined.relationship else { return String::new() };
    let resource = object_text(relationship.resource.as_ref());
    let subject = spell_subject(&relationship.subject.as_ref().map(subject_text).unwrap_or_default());
    let expired = if examined.expired { " (expired)" } else { "" };
    let text = format!("{resource}#{}@{subject} at {}{expired}", relationship.relation, examined.written_at);
    let Some(caveat) = &relationship.optional_caveat else { return text };
    let name = &caveat.caveat_name;
    match examined.result() {
        wire::CaveatResult::Unspecified => text,
        wire::CaveatResult::True => format!("{text} ({name}: true)"),
        wire::CaveatResult::False => format!("{text} ({name}: false)"),
        wire::CaveatResult::Missing => format!("{text} ({name}: needs {})", examined.missing.join(", ")),
        wire::CaveatResult::Failed => format!("{text} ({name}: failed)"),
    }
}

/// A call as the engine words it.
fn call_text(call: &wire::CallProof) -> String {
    let result = match call.result() {
        wire::CaveatResult::Unspecified => None,
        wire::CaveatResult::True => Some(CaveatResult::True),
        wire::CaveatResult::False => Some(CaveatResult::False),
        wire::CaveatResult::Missing => Some(CaveatResult::Missing(call.missing.clone())),
        wire::CaveatResult::Failed => Some(CaveatResult::Failed(String::new())),
    };
    let verdict = match call.verdict() {
        wire::Verdict::True => Verdict::True,
        wire::Verdict::False => Verdict::False,
        wire::Verdict::Open | wire::Verdict::Unspecified => Verdict::Open,
    };
    let text = ExplainedCall { call: call.call.clone(), values: call.values.clone(), result, verdict }.to_string();
    // A value may contain the divider, at which earlier edges and command lines split a trace's notes.
    text.replace(NOTE_DIVIDER, ";\\u0020")
}

//! The result of [`Client::explain`]: a decision with its tree of reasons. The packages for Python and Node.js print the same text.

use std::fmt;
use std::time::SystemTime;

use quorate_convert::{ExplanationForm, to_context, typed_explanation};
use quorate_core::model::Decision;
use quorate_core::text_encoding::printable;
use quorate_wire::authzed::v1::CheckPermissionRequest;
use quorate_wire::quorate::v1 as wire;

use crate::client::{Client, decision, permissions};
use crate::error::{Error, ErrorKind};
use crate::internal::NodeChannel;
use crate::query::Context;
use crate::relationships::Relationship;
use crate::requests::{Check, Object};

/// A decision with its reasons. It prints as an indented tree, whose wording may change.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
#[must_use = "an explanation may be that of a denial: compare its decision with `Decision::Allowed`"]
pub struct Explanation {
    /// The same as that of [`Client::check`].
    pub decision: Decision,
    /// The state that was checked.
    pub zookie: String,
    /// The proof of the checked permission.
    pub root: Proof,
    /// Whether reasons are left out, because the tree is too large or too deep.
    pub is_truncated: bool,
    /// Whether reasons are left out, because the key is limited to other types.
    pub is_redacted: bool,
    /// Since when the subject is suspended, if it is. The suspension is then the only reason.
    pub suspended_at: Option<SystemTime>,
}

/// The result of a part of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// The part holds.
    Yes,
    /// The part does not hold.
    No,
    /// A caveat lacks parameters, or has failed.
    Unknown,
}

/// Why the subject has a relation or permission on one object, or does not have it.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Proof {
    /// The object.
    pub resource: Object,
    /// The relation or permission.
    pub permission: String,
    /// Whether the subject has it.
    pub verdict: Verdict,
    /// The expression of the caveats that influenced the verdict, if any did.
    pub condition: Option<String>,
    /// The known values of the condition's parameters.
    pub context: Context,
    /// The parameters that the condition lacks.
    pub missing_context: Vec<String>,
    /// Whether the steps are elsewhere in the explanation.
    pub is_shown_before: bool,
    /// Whether the steps are left out, because the key is limited to other types.
    pub is_redacted: bool,
    /// The reasons.
    pub steps: Vec<Step>,
}

/// A reason: a relationship, a further proof, a relationship with the proof that it leads to, or a call.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Step {
    /// Whether the step counts against the permission, as `banned` does in `viewer - banned`.
    pub excludes: bool,
    /// A stored or contextual relationship. Its caveat has no values here: they are in [`Proof::context`].
    pub relationship: Option<Relationship>,
    /// Whether the relationship has expired.
    pub is_expired: bool,
    /// A caveat or a comparison that the permission calls, as the schema has it.
    pub call: Option<String>,
    /// The arguments of the call, in words.
    pub values: Vec<String>,
    /// The result of the call, or of the relationship's caveat.
    pub verdict: Option<Verdict>,
    /// The parameters that the call or the caveat lacks.
    pub missing_context: Vec<String>,
    /// Whether the relationship is left out, because the key is limited to other types.
    pub is_redacted: bool,
    /// The further proof.
    pub proof: Option<Proof>,
}

impl Client {
    /// Like [`Self::check`], with the reasons. It costs more, and its result may name other people's relationships.
    ///
    /// ```no_run
    /// use quorate_client::{Check, Object};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let (plan, emil) = (Object::new("document", "plan"), Object::new("user", "emil"));
    /// println!("{}", client.explain(&Check::new(&plan, "view", &emil)).await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If a node refuses the check, or none answers it in time.
    pub async fn explain(&self, check: &Check) -> Result<Explanation, Error> {
        check.validity.require()?;
        let send = |channel: NodeChannel| {
            let request = CheckPermissionRequest { with_tracing: true, ..check.request.clone() };
            async move { permissions(channel).check_permission(ExplanationForm::Typed.request(request)).await }
        };
        let answer = self.read(&check.contextual, send).await?;
        let Some(wire::Explanation { root: Some(root), truncated, suspended_at, .. }) =
            answer.debug_trace.as_ref().and_then(typed_explanation)
        else {
            let message = "the answer has no explanation: a proxy may have removed the metadata x-quorate-proof";
            return Err(Error::new(ErrorKind::Internal, message));
        };
        let root = Proof::from_wire(root);
        Ok(Explanation {
            decision: decision(answer.permissionship(), answer.partial_caveat_info.as_ref())?,
            zookie: answer.checked_at.unwrap_or_default().token,
            is_truncated: truncated,
            is_redacted: root.has_redaction(),
            suspended_at: suspended_at.and_then(|time| time.try_into().ok()),
            root,
        })
    }
}

impl Verdict {
    fn from_wire(verdict: wire::Verdict) -> Self {
        match verdict {
            wire::Verdict::True => Self::Yes,
            wire::Verdict::False => Self::No,
            wire::Verdict::Open | wire::Verdict::Unspecified => Self::Unknown,
        }
    }

    fn of_caveat(result: wire::CaveatResult) -> Option<Self> {
        match result {
            wire::CaveatResult::Unspecified => None,
            wire::CaveatResult::True => Some(Self::Yes),
            wire::CaveatResult::False => Some(Self::No),
            wire::CaveatResult::Missing | wire::CaveatResult::Failed => Some(Self::Unknown),
        }
    }
}

// The decoder of messages bounds the depth of these recursions.
impl Proof {
    fn from_wire(proof: wire::Proof) -> Self {
        let verdict = Verdict::from_wire(proof.verdict());
        let condition = proof.condition.unwrap_or_default();
        Self {
            resource: Object(proof.resource.unwrap_or_default()),
            permission: proof.permission,
            verdict,
            condition: Some(condition.expression).filter(|expression| !expression.is_empty()),
            context: to_context(condition.context.as_ref()).map(Context).unwrap_or_default(),
            missing_context: condition.missing,
            is_shown_before: proof.shown_before,
            is_redacted: proof.redacted,
            steps: proof.steps.into_iter().map(Step::from_wire).collect(),
        }
    }

    fn has_redaction(&self) -> bool {
        let in_step = |step: &Step| step.is_redacted || step.proof.as_ref().is_some_and(Self::has_redaction);
        self.is_redacted || self.steps.iter().any(in_step)
    }

    fn draw(&self, depth: usize, prefix: &str, lines: &mut Vec<String>) {
        let notes = [
            self.condition.as_ref().map(|condition| format!("if {condition}")),
            needs(&self.missing_context),
            self.is_shown_before.then(|| "shown before".to_owned()),
            self.is_redacted.then(|| "redacted".to_owned()),
        ];
        let title = format!("{prefix}{}#{}", self.resource, self.permission);
        lines.push(line(depth, &title, Some(self.verdict), notes));
        self.steps.iter().for_each(|step| step.draw(depth + 1, lines));
    }
}

impl Step {
    fn from_wire(step: wire::ProofStep) -> Self {
        let examined = step.relationship.unwrap_or_default();
        let (call, values, verdict, missing_context) = match step.call {
            Some(call) => {
                let verdict = Verdict::from_wire(call.verdict());
                (Some(call.call), call.values, Some(verdict), call.missing)
            }
            None => (None, Vec::new(), Verdict::of_caveat(examined.result()), examined.missing),
        };
        Self {
            excludes: step.exclusions % 2 == 1,
            relationship: examined.relationship.map(Relationship::stored),
            is_expired: examined.expired,
            call,
            values,
            verdict,
            missing_context,
            is_redacted: step.redacted,
            proof: step.proof.map(Proof::from_wire),
        }
    }

    fn draw(&self, depth: usize, lines: &mut Vec<String>) {
        let prefix = if self.excludes { "unless " } else { "" };
        let title = self.relationship.as_ref().map(ToString::to_string).or_else(|| self.call.clone());
        let Some(title) = title.or_else(|| self.is_redacted.then(|| "(redacted)".to_owned())) else {
            return self.proof.iter().for_each(|proof| proof.draw(depth, prefix, lines));
        };
        let notes = [
            self.relationship.as_ref().and_then(Relationship::caveat_name).map(|name| format!("with {name}")),
            self.is_expired.then(|| "expired".to_owned()),
            (!self.values.is_empty()).then(|| self.values.join(", ")),
            needs(&self.missing_context),
        ];
        lines.push(line(depth, &format!("{prefix}{title}"), self.verdict, notes));
        self.proof.iter().for_each(|proof| proof.draw(depth + 1, "", lines));
    }
}

fn needs(missing: &[String]) -> Option<String> {
    (!missing.is_empty()).then(|| format!("needs {}", missing.join(", ")))
}

/// `title: verdict (note; note)`, on one line whatever the values contain.
fn line(depth: usize, title: &str, verdict: Option<Verdict>, notes: [Option<String>; 4]) -> String {
    let verdict = verdict.map(|verdict| format!(": {verdict}")).unwrap_or_default();
    let notes: Vec<String> = notes.into_iter().flatten().collect();
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) };
    printable(&format!("{}{title}{verdict}{notes}", "  ".repeat(depth))).into_owned()
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Yes => "yes",
            Self::No => "no",
            Self::Unknown => "unknown",
        })
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = Vec::new();
        self.root.draw(0, "", &mut lines);
        lines.extend(self.suspended_at.map(|_| "  the subject is suspended".to_owned()));
        lines.extend(self.is_truncated.then(|| "(truncated)".to_owned()));
        f.write_str(&lines.join("\n"))
    }
}

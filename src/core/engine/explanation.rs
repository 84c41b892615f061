//! The types of a check's explanation, a tree of relations, permissions and relationships. The tree shows one
//! sufficient path for an allow, the paths that were tried for a denial, and the undecided caveats for a conditional
//! answer. A [`Derivation`] explains one relation or permission of one object; the public API calls it `Proof`.

use std::fmt;

use crate::caveat::CaveatContext;
use crate::model::{ObjectRef, RelationName, Revision, SuspensionStart, TimestampMs, TupleKey};

/// Whether something is the case: a tuple counts, a subject has a permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    True,
    False,
    /// The verdict depends on caveats that cannot be evaluated: parameters are missing, or they failed.
    Open,
}

impl Verdict {
    /// The value of both together.
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::False, _) | (_, Self::False) => Self::False,
            (Self::Open, _) | (_, Self::Open) => Self::Open,
            (Self::True, Self::True) => Self::True,
        }
    }
}

/// The size limits of an explanation; the rest is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExplanationLimits {
    /// Relations, permissions and relationships, approximately.
    pub nodes: usize,
    /// Names and contexts of relationships, in bytes.
    pub bytes: usize,
}

impl ExplanationLimits {
    /// For the explanation of one check, which must fit into a message.
    pub const OF_ONE_CHECK: Self = Self { nodes: 1000, bytes: crate::model::limits::EXPLAIN_BYTES };
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    pub root: Derivation,
    /// Whether parts were left out for their number or depth.
    pub truncated: bool,
    /// Since when the subject is suspended, if it is. The suspension is then the only reason.
    pub suspended: Option<SuspensionStart>,
}

/// Why a subject has a relation or permission, or does not have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Derivation {
    pub resource: ObjectRef,
    pub permission: RelationName,
    pub is_relation: bool,
    pub verdict: Verdict,
    /// The caveats that influenced the verdict; `None` if none did. An open verdict always has one.
    pub condition: Option<Condition>,
    /// Whether the same was explained before, or is being explained further up: relationships form a cycle.
    pub shown_before: bool,
    pub steps: Vec<Step>,
}

/// A reason in a derivation: a relationship, a further relation or permission, a relationship that leads to one, or a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The number of exclusions in the permission that have the step on their right side. In the derivation of an allowed
    /// permission, every step with none holds.
    pub exclusions: u32,
    pub tuple: Option<ExplainedTuple>,
    /// The relation or permission: of the same object, or of the one that the relationship leads to.
    pub derivation: Option<Derivation>,
    /// The call. The relationships of its attributes are the steps before it.
    pub call: Option<ExplainedCall>,
}

impl Step {
    /// Whether the step counts against the permission if it holds: what is excluded from an exclusion grants again.
    pub fn is_excluded(&self) -> bool {
        self.exclusions % 2 == 1
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainedCall {
    /// As the schema has it.
    pub call: String,
    /// What its arguments were, in words: `level is 3`, `subject.clearance is not stored`.
    pub values: Vec<String>,
    /// The result; `None` if an attribute has no usable value.
    pub result: Option<CaveatResult>,
    /// How the call counts. Without a result, the call is true for excluding and false for granting.
    pub verdict: Verdict,
}

/// `cleared(subject.clearance, level): false (subject.clearance is 2, level is 3)`.
impl fmt::Display for ExplainedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.call)?;
        match &self.result {
            None if self.verdict == Verdict::True => f.write_str("unknown, so it counts as true")?,
            None => f.write_str("unknown, so it counts as false")?,
            Some(CaveatResult::True) => f.write_str("true")?,
            Some(CaveatResult::False) => f.write_str("false")?,
            Some(CaveatResult::Missing(names)) => write!(f, "needs {}", names.join(", "))?,
            Some(CaveatResult::Failed(_)) => f.write_str("failed")?,
        }
        if self.values.is_empty() { Ok(()) } else { write!(f, " ({})", self.values.join(", ")) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainedTuple {
    pub key: TupleKey,
    /// The revision that last wrote it.
    pub written_at: Revision,
    pub expires_at: Option<TimestampMs>,
    /// Whether it has expired, and so does not count.
    pub expired: bool,
    pub caveat: Option<ExplainedCaveat>,
    pub verdict: Verdict,
}

/// The result of a relationship's caveat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainedCaveat {
    pub name: String,
    /// Its expression; empty where the schema does not define it.
    pub expression: String,
    /// The values of its parameters, as far as known.
    pub context: CaveatContext,
    pub result: CaveatResult,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CaveatResult {
    True,
    False,
    /// These parameters are missing.
    Missing(Vec<String>),
    Failed(String),
}

/// The caveats that influenced a result, joined by the operators on the way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// The name of the caveat; empty where there are several.
    pub name: String,
    /// The expression, in the syntax of caveats.
    pub expression: String,
    /// The values of all parameters, as far as known.
    pub context: CaveatContext,
    /// The parameters that are missing, sorted.
    pub missing: Vec<String>,
}

impl Condition {
    /// Longer expressions are cut: they are for people to read.
    const MAX_EXPRESSION_BYTES: usize = 8 << 10;

    pub(super) fn of(caveat: &ExplainedCaveat) -> Self {
        let missing = match &caveat.result {
            CaveatResult::Missing(names) => names.clone(),
            CaveatResult::True | CaveatResult::False | CaveatResult::Failed(_) => Vec::new(),
        };
        let ExplainedCaveat { name, expression, context, .. } = caveat.clone();
        Self { name, expression, context, missing }
    }

    /// A placeholder for a condition that there is no room for.
    pub(super) fn cut(name: String) -> Self {
        Self { name, expression: "…".to_owned(), context: CaveatContext::new(), missing: Vec::new() }
    }

    /// The bytes of all its texts.
    pub(super) fn text_bytes(&self) -> usize {
        let missing: usize = self.missing.iter().map(String::len).sum();
        self.name.len() + self.expression.len() + self.context.to_json_text().len() + missing
    }

    /// Joins conditions with `operator`, "and" or "or"; `None` if there are none. Drops a condition that repeats the
    /// one before.
    pub(super) fn join(conditions: impl IntoIterator<Item = Self>, operator: &str) -> Option<Self> {
        let mut conditions: Vec<Self> = conditions.into_iter().collect();
        conditions.dedup();
        if conditions.len() < 2 {
            return conditions.pop();
        }
        let mut joined =
            Self { name: String::new(), expression: String::new(), context: CaveatContext::new(), missing: Vec::new() };
        for condition in conditions {
            if joined.expression.len() < Self::MAX_EXPRESSION_BYTES {
                let operator = if joined.expression.is_empty() { "" } else { operator };
                joined.expression = format!("{}{operator}({})", joined.expression, condition.expression);
            }
            joined.context = joined.context.merge(&condition.context);
            joined.missing.extend(condition.missing);
        }
        joined.missing.sort();
        joined.missing.dedup();
        Some(joined.bounded())
    }

    pub(super) fn negated(self) -> Self {
        let expression = format!("!({})", self.expression);
        Self { name: String::new(), expression, ..self }.bounded()
    }

    fn bounded(mut self) -> Self {
        if self.expression.len() > Self::MAX_EXPRESSION_BYTES {
            self.expression.truncate(self.expression.floor_char_boundary(Self::MAX_EXPRESSION_BYTES));
            self.expression.push('…');
        }
        self
    }
}

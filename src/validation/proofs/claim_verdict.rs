//! Formats the schema prover's verdict on a claim, such as an invariant, as text and as JSON. There are four verdicts:
//! proved, refuted by a counterexample, no counterexample in small data sets (`Bounded`), and undecided.

use quorate_prover::{Example, ProofResult, Reason};
use serde_json::{Value, json};

use super::Counterexample;

/// What is known about a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClaimVerdict {
    /// It holds for all data.
    Proved,
    /// It does not hold.
    Example(Box<Counterexample>),
    /// There is no proof, and no example among small worlds.
    Bounded {
        /// How many objects of each type these worlds have.
        objects_per_type: usize,
        /// Whether an example may exist among them too, with values for caveats and attributes that were not tried.
        untried_values: bool,
    },
    /// Nothing is known.
    Undecided {
        /// Why, as a code for programs.
        reason: &'static str,
        message: String,
    },
}

impl ClaimVerdict {
    /// The prover's verdict; `describe` completes its example, if it has one.
    pub(super) fn from_verdict(verdict: ProofResult, describe: impl FnOnce(Example) -> Counterexample) -> Self {
        let (reason, message) = match verdict {
            ProofResult::Proved => return Self::Proved,
            ProofResult::Example(example) => return Self::Example(Box::new(describe(*example))),
            ProofResult::NoExample { objects_per_type, lacks_values } => {
                return Self::Bounded { objects_per_type, untried_values: lacks_values };
            }
            ProofResult::Undecided(Reason::ExcludesItself { object_type, name }) => {
                ("EXCLUDES_ITSELF", format!("it depends on `{object_type}#{name}`, which can exclude itself"))
            }
            ProofResult::Undecided(Reason::ChangedCaveat(name)) => {
                ("CHANGED_CAVEAT", format!("it depends on the caveat `{name}`, which has changed"))
            }
            ProofResult::Undecided(Reason::OutOfBudget) => {
                ("OUT_OF_BUDGET", "the steps or the time for a proof ran out".to_owned())
            }
        };
        Self::Undecided { reason, message }
    }

    /// Whether the claim holds for all data.
    pub fn is_proved(&self) -> bool {
        *self == Self::Proved
    }

    /// The answer in words that can follow the claim.
    pub fn in_words(&self) -> String {
        match self {
            Self::Proved => "proved".to_owned(),
            Self::Example(example) => format!("does not hold, for example for {}", example.query()),
            Self::Bounded { objects_per_type, untried_values } => {
                let values =
                    if *untried_values { ", but not all values for caveats and attributes were tried" } else { "" };
                format!("not proved; no example with up to {objects_per_type} objects of each type{values}")
            }
            Self::Undecided { reason: _, message } => format!("not judged: {message}"),
        }
    }

    pub fn json(&self) -> Value {
        match self {
            Self::Proved => json!({ "answer": "proved" }),
            Self::Example(example) => json!({ "answer": "example", "example": example.json() }),
            Self::Bounded { objects_per_type, untried_values } => {
                json!({ "answer": "bounded", "objects_per_type": objects_per_type, "untried_values": untried_values })
            }
            Self::Undecided { reason, message } => {
                json!({ "answer": "not_judged", "reason": reason, "message": message })
            }
        }
    }
}

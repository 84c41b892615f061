//! Runs the schema prover for validation, to show what holds for all possible data: invariants, the comparison of two
//! schemas, and the warnings that need a proof. This module is the only user of `quorate-prover`, and formats its
//! verdicts as text and JSON.

mod assumptions;
mod claim_verdict;
mod comparison;
mod counterexample;
mod invariants;
#[cfg(test)]
mod tests;
mod warnings;

pub use claim_verdict::ClaimVerdict;
pub(crate) use comparison::compare_with_text;
pub use comparison::{ComparedMember, SchemaComparison, compare};
pub use counterexample::Counterexample;
pub use invariants::InvariantVerdict;
pub(crate) use invariants::{Claims, decide_invariants};
pub use quorate_prover::Presence;
pub(crate) use warnings::{drop_silenced, warnings};

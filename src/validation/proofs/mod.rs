//! What holds for all data: invariants, the comparison of two schemas, and the warnings that need a proof. The only user of
//! `quorate-prover`, whose verdicts get their words and their JSON here.

mod comparison;
mod counterexample;
mod invariants;
mod judgement;
#[cfg(test)]
mod tests;
mod warnings;

pub(crate) use comparison::compare_with_text;
pub use comparison::{ComparedMember, SchemaComparison, compare};
pub use counterexample::Counterexample;
pub use invariants::JudgedInvariant;
pub(crate) use invariants::{Claims, judge};
pub use judgement::Judgement;
pub use quorate_prover::Presence;
pub(crate) use warnings::warnings;

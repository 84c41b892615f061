//! The schema prover. Proves, for all possible relationships, which access a schema change adds or removes, whether
//! invariants hold, and which parts of a schema have no effect. A *member* is a relation or permission, a *world* is a
//! data set, and an *example* is a counterexample.
//!
//! Example: a change turns `view = viewer` into `view = viewer + editor`. The prover asks two *queries*. "Does the old
//! `view` imply the new `view`?" is proved, so nobody loses access. The opposite query has no proof, so the prover
//! searches for a counterexample, and finds the world with the one relationship `document:d#editor@user:ann`.
//!
//! With the subject fixed, a schema speaks only of an object and its neighbours (the objects that its relationships
//! lead to): the schema is a system of equations in modal logic, and a check asks for the least solution. Every query
//! is whether one formula implies another.
//!
//! | step | in |
//! |---|---|
//! | schemas become equations over shared facts | `translation.rs`, `vocabulary.rs`, `subjects.rs` |
//! | members that are built alike become one, which settles most queries | `system.rs` |
//! | the others are proved by their shape, or by induction, one object at a time | `prover.rs`, `inclusion.rs`, `induction.rs` |
//! | after all proofs, small worlds are searched for examples | `schedule.rs`, `search.rs`, `world.rs`, `values.rs` |
//! | an example is passed on to other queries | `reuse.rs` |
//! | the engine confirms it | `replay.rs` |
//!
//! A false proof is the one fault that matters. The first three steps say why each of their rules is sound, and
//! `Mutant::PROVER` lets tests break each. The prover reads no stored data and formats no messages, and permission
//! checks never run it.

mod budget;
mod circuit;
mod comparison;
mod components;
mod findings;
mod formula;
mod inclusion;
mod induction;
mod interner;
mod invariants;
mod proof_result;
mod prover;
mod query;
mod replay;
mod reuse;
mod schedule;
mod search;
mod subjects;
mod system;
#[cfg(test)]
mod tests;
mod translation;
mod values;
mod vocabulary;
mod world;

pub use budget::Budget;
pub use comparison::{Comparison, MemberComparison, Presence, compare, compare_for_write};
pub use findings::{Finding, FindingKind, Findings, findings};
pub use invariants::{InvariantVerdicts, Vacuity, VacuityKind, decide_invariants, side_names, vacuities, with_sides};
pub use proof_result::{Example, ProofResult, Reason};

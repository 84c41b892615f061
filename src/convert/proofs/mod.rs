//! Proofs on their way to a client: from the engine's types to a `quorate.v1.Explanation`, through redaction, and then
//! either as they are or as a trace of SpiceDB's protocol.
//!
//! Invariant: texts are made last, from what redaction has left, and nothing here reads them.

mod explanation;
mod notes;
mod recipient;
mod redaction;
#[cfg(test)]
mod tests;
mod trace;

pub use explanation::from_explanation;
pub use notes::{Note, ProofOutline};
pub use recipient::{ProofForm, ProofRecipient, typed_explanation};

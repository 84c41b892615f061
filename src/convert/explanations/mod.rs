//! Converts explanations of checks for a client. The engine's types become a `quorate.v1.Explanation`,
//! redaction removes the parts that the API key may not read, and the rest is sent as it is or as a debug trace of
//! SpiceDB.
//!
//! Invariant: human-readable texts are generated last, from the redacted explanation, and no code here parses them.

mod from_engine;
mod notes;
mod recipient;
mod redaction;
#[cfg(test)]
mod tests;
mod trace;

pub use from_engine::from_explanation;
pub use notes::{ExplanationOutline, Note};
pub use recipient::{ExplanationForm, ExplanationRecipient, typed_explanation};

//! The oracle: a reference evaluator that computes the right answers for the chaos tests. It has the test schema, the
//! state after each log entry, and the evaluation of permissions.
//!
//! The oracle is naive on purpose: sets and recursion, no query plan and no cache. It depends neither on the recorded
//! outcomes nor on the product's code.

mod evaluate;
mod lookup;
mod rollout;
mod schema;
mod state;

pub use evaluate::Decision;
pub use evaluate::{decide, is_allowed};
pub use lookup::{members, resources, users, wrong_leaves};
pub use rollout::{ActiveSchemas, Rollout};
pub use schema::{DIVIDED, Definition, Rule, Rules, VERSIONS};
pub use state::State;

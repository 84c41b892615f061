//! Decides which calls wait, in which order, and which are refused, when a node gets more work than its CPUs can do.
//!
//! Example: the way of one list through a busy node. A *client* is one API key in one store.
//!
//! 1. The request arrives. `runtime_lag.rs` notices that the network threads are behind, so the call waits for its *turn* to be
//!    decoded. Stores, keys and connections take turns: `turns.rs` has the order, and `src/api/http2/backlog.rs` holds the calls.
//! 2. Before the request is decoded, `admission_control.rs` refuses the list if its client's calls already wait too long for threads.
//! 3. Each batch of the list runs on a thread of `evaluation_pool.rs`. `fair_queue.rs` shares these threads among clients by CPU time.
//! 4. The first batch has not completed the list, so the list takes a permit for its other batches: `list_permits.rs`. The list
//!    waits for that permit only if its client's lists have lately timed out: `concurrency_limit.rs`.
//!
//! In steps 1 and 3, a client's calls wait in a `wait_queue.rs`, which bounds the wait and decides between the oldest and the newest.
//! A check skips steps 2 and 4, and mostly step 3. Writes have a further limit, in `src/raft/overload.rs`.
//!
//! The queues and the limit read no clock and start no thread, so `tests.rs` runs them together in virtual time.

mod admission_control;
mod concurrency_limit;
mod evaluation_pool;
mod fair_queue;
mod list_permits;
mod runtime_lag;
#[cfg(test)]
mod tests;
mod turns;
mod wait_queue;

pub use admission_control::AdmissionControl;
pub(crate) use concurrency_limit::List;
pub(crate) use evaluation_pool::EvaluationPool;
pub(crate) use fair_queue::Work;
pub use turns::{TURN_CALLS, Turns};
pub use wait_queue::{Dequeued, Wait};

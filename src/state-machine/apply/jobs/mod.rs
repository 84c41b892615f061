//! Applies *jobs*: changes to tuples that take several log entries. A job's net changes are *staged* in the key-value table, where
//! no query sees them. At its end, the leader *publishes* them in ordinary entries, in a safe order.
//!
//! Invariants: a staged change differs from the stored tuple. A write of a tuple drops the changes that other jobs have staged for
//! it, as if those jobs had come first. The staged changes of a source are discarded only with its rows, which count them.
//!
//! Modules, from caller to callee: `other_commands` (how all other commands meet jobs), `clients` (the jobs of clients) →
//! `conflicts` (two of those), `publication` → `stager` (the staged changes of one command) → `records` (a job's keys) → `table`
//! (the jobs of each store).

mod clients;
mod conflicts;
mod other_commands;
mod publication;
mod records;
mod stager;
mod table;

pub(super) use clients::{abandon, begin, stage};
pub(super) use other_commands::{follow, refuse};
pub(super) use publication::{author_of, clear, publish};
pub use records::{JobRecords, StagedChange};
pub(super) use stager::Stager;
pub(super) use table::discard_before_fill;
pub use table::{Job, JobState, JobTable, StoreJobs};
pub(super) use table::{forget, mirror_gate, read, save};

use crate::{JobRefusal, Outcome, Refusal};

fn refused(refusal: JobRefusal) -> Outcome {
    Outcome::Refused(Refusal::Job(refusal))
}

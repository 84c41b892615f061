//! Sources: relationships that follow the rows of a user's own databases.
//!
//! The relationships of a row change with it, in the same entry as the read position of its source. Older states of a
//! row never replace newer ones, and a deleted row keeps its version, so that no revoked relationship comes back.
//! Nobody else writes to the relations that a source owns.
//!
//! Reads downward: `ingest` (incoming rows), `lifecycle` (all other commands about a source), `reconcile` (a part of
//! that) → `change_set` (a command's effect on rows) → `reference_counts` (on relationships). `ownership` says which
//! source owns which relation, and `silence` how long a source may be silent.

mod change_set;
mod ingest;
mod lifecycle;
mod ownership;
mod reconcile;
mod reference_counts;
mod silence;

pub(super) use ingest::ingest;
pub(super) use lifecycle::{change, repair_time};
pub use ownership::SourceTable;
pub(super) use ownership::forget;
pub use silence::SilenceTable;

use crate::sources::SourceRefusal;
use crate::{Outcome, Refusal};

fn refused(refusal: SourceRefusal) -> Outcome {
    Outcome::Refused(Refusal::Source(refusal))
}

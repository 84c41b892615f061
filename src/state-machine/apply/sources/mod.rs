//! Applies the commands of connectors. A *source* is a user's own database or topic, from whose rows a connector
//! derives relationships; a row *gives* the relationships that are derived from it.
//!
//! The relationships of a row change with it, in the same entry as the read position of its source. Older states of a
//! row never replace newer ones, and a deleted row keeps its version, so that no revoked relationship comes back.
//! Nobody else writes to the relations that a source owns.
//!
//! Modules, from caller to callee: `jobs` (whether changes are staged) →
//! `ingest` (incoming rows), `lifecycle` (all other commands about a source),
//! `reconcile` (a full resynchronization) → `change_set` (a command's effect on rows) → `reference_counts` (on
//! relationships). `ownership` says which source owns which relation, and `silence` how long a source may be silent.
//! `moved` installs the sources of a store that moves here.

mod change_set;
mod ingest;
mod jobs;
mod lifecycle;
mod moved;
mod ownership;
mod reconcile;
mod reference_counts;
mod silence;

pub(super) use jobs::{SourceCommand, apply};
pub(super) use lifecycle::repair_time;
pub use moved::is_row_data;
pub(super) use moved::receive;
pub use ownership::SourceTable;
pub(super) use ownership::forget;
pub use silence::SilenceTable;
pub(super) use silence::update as update_silences;

use crate::sources::SourceRefusal;
use crate::{Outcome, Refusal};

fn refused(refusal: SourceRefusal) -> Outcome {
    Outcome::Refused(Refusal::Source(refusal))
}

//! Defines the commands and the stored state of sources. A *source* is a user's own database or topic, from whose rows
//! a connector derives relationships.
//!
//! All data of a source lies in the [key-value table](quorate_storage::store::KeyValues) of its store: see [`keys`].
//!
//! Modules, from top to bottom: `command` (the requests) → `state` (the record of a source) → `row` (the record of a
//! row) → `keys`.

mod command;
mod keys;
mod row;
mod silence_choice;
mod state;

pub use command::{
    ChangeRefusal, ChangeSource, Ingest, OpenSource, RowChange, RowUpdate, SourceBound, SourceChange, SourceRefusal,
    SourceReport, SweepStep,
};
pub(super) use keys::{RowDataKind, SourceKey, is_leftover};
pub use keys::{SourceRows, leftovers, visit_row_data};
pub use row::{Row, RowState, find_row, rows, unapplied_rows, unsent_rows};
pub(super) use row::{put_qualifiers, take_qualifiers};
pub use silence_choice::SilenceChoice;
pub use state::{
    OwnedRelation, Phase, ReconcileReason, SourceCounts, SourceHealth, SourceLeaseToken, SourceProgress, SourceState,
    SourceSummary, find_source, sources, tombstones,
};

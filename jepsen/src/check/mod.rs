//! The checkers of the chaos tests, which compare a recorded run with the consistency contract.
//!
//! Each checker checks one property, and counts the "opportunities" (the times that the property could have been
//! broken): a property that was never at risk was not tested. Checkers read only the record and do not depend on how a
//! run was made, so a recorded run can be checked again.

mod allowed_errors;
mod answers;
mod atomicity;
mod availability;
mod backups;
mod clocks;
mod containment;
mod coverage;
mod crashes;
mod edge_freshness;
mod enforcement;
mod exact_reads;
mod exactly_once;
mod expiration;
mod floor_changes;
mod floors;
mod hash_chains;
mod history_mutants;
mod idempotency;
mod local_reads;
mod new_enemy;
mod past;
mod pinned_schemas;
mod qualifiers;
mod read_bounds;
mod real_time_order;
mod register;
mod replay;
mod resource_leaks;
mod run_record;
mod run_result;
mod schema_versions;
mod sources;
mod store_isolation;
mod suspensions;
#[cfg(test)]
mod tests;
mod timeline;
mod trail;
mod unindexed_outcomes;
mod verdict;
mod watch;
mod wgl;
mod write_order;

pub use coverage::{OperationCounts, Shortfall, Thresholds};
pub use history_mutants::{HistoryMutant, mutants_of};
pub use local_reads::LocalReads;
pub use run_record::{Record, RecordError, ReleasePeriod, Settings};
pub use run_result::{RunResult, Validity, verify};
pub use verdict::{Anomaly, Property, Verdict};

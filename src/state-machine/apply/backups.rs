//! Stores the progress that continuous backups report, for each *place* (backup location). The reports are one record
//! in the key-value table of the default store, under the key `B`. The last full backups are under `F`, since that
//! record exists only from a later feature level on.

use std::collections::BTreeMap;

use quorate_core::model::{Revision, StoreId, TimestampMs, limits};
use quorate_storage::store::{KeyValues, StateBatch, StoreError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::command_context::CommandContext;
use crate::{BackupProgress, ChangeBackups, FullBackup, Outcome, Refusal, codec};

const KEY: &[u8] = b"B";
const FULL_KEY: &[u8] = b"F";

/// The last report about a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    /// The active process, unless it has ended in order.
    pub process: Option<u64>,
    pub reported_at: Revision,
    /// The time of the first report.
    pub since: TimestampMs,
    /// `None` until the first full backup is complete.
    pub progress: Option<BackupProgress>,
}

/// The records, by the addresses of their places.
pub type BackupTable = BTreeMap<String, BackupRecord>;

fn decode<T: DeserializeOwned>(record: Option<Vec<u8>>) -> Result<BTreeMap<String, T>, StoreError> {
    let table = record.as_deref().map(codec::decode).transpose();
    Ok(table.map_err(|error| StoreError::Corrupt { location: "backups", what: error.to_string() })?.unwrap_or_default())
}

pub fn read_backups(state: &dyn KeyValues) -> Result<BackupTable, StoreError> {
    decode(state.stored_value(StoreId::DEFAULT, KEY)?)
}

/// Reads the last full backups from a state, by the names of their locations.
pub fn read_full_backups(state: &dyn KeyValues) -> Result<BTreeMap<String, FullBackup>, StoreError> {
    decode(state.stored_value(StoreId::DEFAULT, FULL_KEY)?)
}

fn set_full<B: StateBatch>(batch: &mut B, place: &str, full: Option<FullBackup>) -> Result<(), StoreError> {
    let mut all: BTreeMap<String, FullBackup> = decode(batch.value(StoreId::DEFAULT, FULL_KEY)?)?;
    let before = match full {
        Some(full) => all.insert(place.to_owned(), full),
        None => all.remove(place),
    };
    if before == full { Ok(()) } else { batch.put_value(StoreId::DEFAULT, FULL_KEY, Some(&codec::encode(&all))) }
}

/// Takes a report, or forgets a place.
pub(super) fn change<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    change: &ChangeBackups,
) -> Result<Outcome, StoreError> {
    let mut table: BackupTable = decode(batch.value(StoreId::DEFAULT, KEY)?)?;
    match change {
        ChangeBackups::Report { place, process, replaces, progress, is_last } => {
            let last = table.get(place);
            if last.is_some_and(|last| {
                last.process.is_some_and(|active| active != *process) && last.reported_at != *replaces
            }) {
                return Ok(Outcome::Refused(Refusal::PointTaken));
            }
            if last.is_none() && table.len() >= limits::BACKUP_LOCATIONS {
                return Ok(Outcome::Refused(Refusal::TooManyPoints { limit: limits::BACKUP_LOCATIONS as u64 }));
            }
            let record = BackupRecord {
                process: (!is_last).then_some(*process),
                reported_at: context.at,
                // The log's time may have been repaired since.
                since: last.map_or(context.now, |last| last.since.min(context.now)),
                progress: progress.or(last.and_then(|last| last.progress)),
            };
            table.insert(place.clone(), record);
        }
        ChangeBackups::Forget { place } => {
            table.remove(place);
            set_full(batch, place, None)?;
        }
        ChangeBackups::RecordFull { place, full } => {
            set_full(batch, place, table.contains_key(place).then_some(*full))?
        }
    }
    batch.put_value(StoreId::DEFAULT, KEY, Some(&codec::encode(&table)))?;
    Ok(Outcome::Done)
}

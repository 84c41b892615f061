//! How far each store has been copied to a cluster, in one small file for each store and cluster. With that file, a later run
//! applies only what the source has changed since, and so keeps what others have changed in the copy.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use quorate_cli_common::failure::Failure;
use quorate_cli_common::file_permissions;
use quorate_core::model::Lineage;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;
/// Also read changes from this long before the copy began: clocks differ, and a source may report a write late.
/// Repeating changes has no effect as long as they are in order.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoreProgress {
    pub(super) format: u32,
    /// The changes of the source from this time on are applied.
    pub(super) start: SystemTime,
    /// The token of the next page of tuples to copy; `None` once all are copied.
    pub(super) next_page: Option<String>,
    /// Whether the pages from `next_page` on are copied, apart from their new grants.
    #[serde(default)]
    pub(super) has_only_grants_left: bool,
    /// The token after the last change that was applied; empty before the first.
    pub(super) changes_token: String,
    /// A hash of the assertions that were copied, by the id of their model.
    pub(super) assertions: BTreeMap<String, String>,
}

impl StoreProgress {
    /// The progress of a copy that begins now.
    pub(super) fn begin() -> Self {
        Self {
            format: FORMAT,
            start: SystemTime::now() - CLOCK_SKEW_MARGIN,
            next_page: Some(String::new()),
            has_only_grants_left: false,
            changes_token: String::new(),
            assertions: BTreeMap::new(),
        }
    }
}

pub(super) struct ProgressFile {
    pub(super) path: PathBuf,
}

impl ProgressFile {
    /// The file in `directory` for the store with the id `store` in `cluster`.
    pub(super) fn new(directory: &Path, cluster: Lineage, store: &str) -> Result<Self, Failure> {
        fs::create_dir_all(directory).map_err(|error| {
            Failure::usage(format!("cannot create {}: {error}", directory.display()))
                .hint("name a directory for the progress with --state")
        })?;
        Ok(Self { path: directory.join(format!("{store}-{cluster}.json")) })
    }

    /// What an earlier run has saved.
    pub(super) fn read(&self) -> Result<Option<StoreProgress>, Failure> {
        let path = self.path.display();
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| Failure::usage(format!("cannot read {path}: {error}")))?,
        };
        let saved: StoreProgress = serde_json::from_slice(&bytes)
            .map_err(|error| Failure::usage(format!("{path} does not hold the progress of a migration: {error}")))?;
        if saved.format != FORMAT {
            return Err(Failure::usage(format!("{path} was written by another version of Quorate")));
        }
        Ok(Some(saved))
    }

    pub(super) fn save(&self, progress: &StoreProgress) -> Result<(), Failure> {
        let text = serde_json::to_vec_pretty(progress).expect("texts and a time after 1970 can be written as JSON");
        file_permissions::replace(&self.path, &text).map_err(|error| {
            Failure::new(format!("cannot write {}: {error}", self.path.display()))
                .hint("free disk space or make the directory writable, then repeat the command to continue")
        })
    }

    /// Says how to discard the copy, for one that cannot be continued or has drifted apart.
    pub(super) fn how_to_begin_again(&self) -> String {
        format!(
            "to discard what only the copy has, and copy everything again, delete {} and add --replace",
            self.path.display()
        )
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct ProgressArgs {
    /// Directory that records the progress of each store
    #[arg(long, value_name = "DIR", default_value = "quorate-openfga-migration")]
    pub(super) state: PathBuf,
    /// Make stores without recorded progress equal to the source, even if that deletes or restores tuples
    #[arg(long)]
    pub(super) replace: bool,
}

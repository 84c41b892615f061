//! Replaces the node's whole database by a checkpoint that was received from another node.
//!
//! The files become a new *generation* (a database directory) beside the live one; one rename of the pointer file
//! `CURRENT` makes it live. A crash before that leaves the old state, a crash after it the new one, never a mix: see
//! [`InstallStep`] for the steps.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use quorate_core::mutant::Mutant;
use quorate_runtime::log_info;

use super::super::StoreError;
use super::data_directory::GenerationId;
use super::database::engine;
use super::instance::DatabaseInstance;
use super::options::Family;
use super::{RocksStore, durable_files};

/// The steps of an install, in order. Tests stop at each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InstallStep {
    /// The new generation's directory exists.
    DirectoryMade,
    /// The directory holds every file, durably.
    FilesCopied,
    /// The directory was opened, and is a database of this format.
    Opened,
    /// The pointer's next content is written beside it.
    PointerWritten,
    /// The pointer names the new generation: from here on a restart sees the new state.
    PointerSwapped,
    /// This process reads and writes the new generation.
    HandleSwapped,
}

impl RocksStore {
    /// Replaces the state by a checkpoint. After an error the node must stop: the pointer may have moved already.
    pub(super) fn replace_by(&self, checkpoint: &Path) -> Result<(), StoreError> {
        let permit = self.writer.take();
        let next = self.next_generation()?;
        let installed = self.install_steps(checkpoint, next, &mut |_| Ok(()));
        if installed.is_err() && self.directory.current()? != Some(next) {
            durable_files::remove_directory(&self.directory.generation(next))?;
        }
        installed?;
        permit.replaced(self.generation().applied());
        Ok(())
    }

    fn next_generation(&self) -> Result<GenerationId, StoreError> {
        // Above all generations that have a directory, not only above the live one: views may still read others.
        let newest = self.directory.generations()?.last().copied();
        Ok(newest.max(Some(self.generation().id())).map_or(GenerationId::FIRST, GenerationId::next))
    }

    /// Runs the install. Calls `reached` at each step; its error ends the install there, as a crash would.
    pub(super) fn install_steps(
        &self,
        checkpoint: &Path,
        next: GenerationId,
        reached: &mut dyn FnMut(InstallStep) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let target = self.directory.generation(next);
        fs::create_dir(&target).map_err(durable_files::failed("create", &target))?;
        reached(InstallStep::DirectoryMade)?;

        for name in durable_files::names(checkpoint)? {
            take_file(&checkpoint.join(&name), &target.join(&name))?;
        }
        durable_files::sync_directory(&target)?;
        self.directory.sync()?;
        reached(InstallStep::FilesCopied)?;

        let old = self.generation();
        let new = DatabaseInstance::open(&self.directory, next, &self.options, &self.cache)?;
        if new.applied() < old.applied() {
            let what = format!("it is at revision {}, below the applied {}", new.applied(), old.applied());
            return Err(StoreError::Corrupt { location: "checkpoint", what });
        }
        if Mutant::SnapshotWithoutKeys.is_on() {
            for family in [Family::Requests, Family::RequestOrder] {
                new.db().delete_range_cf(new.handle(family), [0; 16], [u8::MAX; 16]).map_err(engine)?;
            }
        }
        reached(InstallStep::Opened)?;

        self.directory.write_pointer(next)?;
        reached(InstallStep::PointerWritten)?;
        self.directory.swap_pointer()?;
        reached(InstallStep::PointerSwapped)?;

        log_info!(revision = %new.applied(), "installed a snapshot");
        *self.live.write() = Arc::new(new);
        old.retire();
        reached(InstallStep::HandleSwapped)
    }
}

/// Links or copies a file. Table files never change once written, so a hard link is enough; a database appends to its
/// other files.
fn take_file(from: &Path, to: &Path) -> Result<(), StoreError> {
    let immutable = from.extension().is_some_and(|extension| extension == "sst");
    if immutable && fs::hard_link(from, to).is_ok() {
        return durable_files::sync_file(to);
    }
    // Linking fails across file systems, and on those without links.
    fs::copy(from, to).map_err(durable_files::failed("copy to", to))?;
    durable_files::sync_file(to)
}

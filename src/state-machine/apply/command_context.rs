//! The context in which the state machine applies one command: the command's log index, time, author and feature level.

use std::cell::Cell;

use quorate_core::model::{Author, Revision, TimestampMs};

use super::SourceTable;
use crate::FeatureLevel;

#[derive(Debug, Clone, Copy)]
pub(super) struct CommandContext<'a> {
    pub(super) at: Revision,
    /// The cluster's time, which decides what has expired.
    pub(super) now: TimestampMs,
    /// The cluster's time, if the command's store keeps the times of writes.
    pub(super) write_time: Option<TimestampMs>,
    /// Who asked for the command, from the feature level that keeps authors.
    pub(super) author: Option<&'a Author>,
    pub(super) op_id: u128,
    /// The feature level before the command.
    pub(super) level: FeatureLevel,
    /// The term of the leader that appended the command.
    pub(super) term: u64,
    /// Whether no command came before this one, so that all stores are empty.
    pub(super) is_first_command: bool,
    /// The relations that sources owned before the command.
    pub(super) sources: &'a SourceTable,
    /// Whether the command has made a record for the changelog.
    pub(super) is_in_changelog: &'a Cell<bool>,
    /// By how many relationships the command has made its store larger.
    pub(super) growth: &'a Cell<i64>,
}

impl CommandContext<'_> {
    /// Counts relationships that the command adds; with a negative number, those that it removes.
    pub(super) fn grow(&self, by: i64) {
        self.growth.set(self.growth.get().saturating_add(by));
    }
}

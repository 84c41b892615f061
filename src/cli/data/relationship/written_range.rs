//! Tracks the first and the last write of a deletion, an import or an undo, and prints the `quorate relationship undo`
//! command that reverts those writes.

use parking_lot::Mutex;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::idempotency_key::{NOTHING_WRITTEN, NOTHING_WRITTEN_NOW, WriteKey};
use quorate_cli_common::output::note;
use quorate_convert::Zookie;
use quorate_core::model::Revision;
use quorate_core::text_encoding::ShellCommand;
use quorate_wire::metadata;
use serde_json::{Value, json};

/// The writes of one command. Other servers' tokens name no state before a write, so nothing is printed for them.
pub(super) struct WrittenRange {
    operation: String,
    /// The first and the last write.
    ends: Mutex<Option<(Zookie, Zookie)>>,
}

impl WrittenRange {
    /// For the command that writes under `key`. If it is repeated with that key, it is the same operation.
    pub(super) fn new(key: &WriteKey) -> Self {
        let operation = blake3::hash(key.to_metadata().as_bytes()).to_hex()[..16].to_owned();
        Self { operation, ends: Mutex::default() }
    }

    /// Prepares the connection, so that the cluster knows that the writes belong together.
    pub(super) fn tag(&self, connection: &ConnectionArgs) -> ConnectionArgs {
        connection.with_metadata(metadata::OPERATION, &self.operation)
    }

    /// Adds a write, in any order.
    pub(super) fn add(&self, token: &str) {
        let Ok(zookie) = Zookie::decode(token) else { return };
        let mut ends = self.ends.lock();
        let (first, last) = ends.get_or_insert((zookie, zookie));
        first.revision = first.revision.min(zookie.revision);
        last.revision = last.revision.max(zookie.revision);
    }

    /// Adds the start of a job, whose writes come after the state `zookie_before`.
    pub(super) fn add_after(&self, zookie_before: &str) {
        let Ok(before) = Zookie::decode(zookie_before) else { return };
        self.add(&Zookie { revision: Revision::new(before.revision.index() + 1), ..before }.encode());
    }

    /// The zookie of before, and the command that takes all back. After a failure, writes that were not answered may
    /// have followed the last one.
    fn undo_command(&self, connection: &ConnectionArgs, is_complete: bool) -> Option<(String, String)> {
        let (first, last) = (*self.ends.lock())?;
        let before = Zookie { revision: Revision::new(first.revision.index().checked_sub(1)?), ..first }.encode();
        let mut command = ShellCommand::new("relationship undo").store(connection.store());
        if is_complete {
            command = command.arg(last.encode());
        }
        if !is_complete || first != last {
            command = command.arg("--operation").arg(&self.operation).arg("--since").arg(&before);
        }
        Some((before, command.to_string()))
    }

    /// Adds the undo command to the JSON of a command that is done.
    pub(super) fn add_undo_command(&self, connection: &ConnectionArgs, document: &mut Value) {
        if let Some((before, command)) = self.undo_command(connection, true) {
            document["zookie_before"] = json!(before);
            document["undo"] = json!(command);
        }
    }

    /// Prints the undo command of a command that is done.
    pub(super) fn print_undo_command(&self, connection: &ConnectionArgs) {
        if let Some((before, command)) = self.undo_command(connection, true) {
            print_for_person(connection, &before, &command);
        }
    }

    /// Completes the failure of a command that may have written something: then it says how to undo that, and no longer claims
    /// that nothing was written.
    pub(super) fn explain(&self, connection: &ConnectionArgs, failure: Failure) -> Failure {
        let Some((before, command)) = self.undo_command(connection, false) else { return failure };
        print_for_person(connection, &before, &command);
        failure
            .without(NOTHING_WRITTEN)
            .without(NOTHING_WRITTEN_NOW)
            .with("zookie_before", before)
            .with("undo", command)
    }

    /// The zookie of the last write in the log, which includes all others.
    pub(super) fn last_zookie(&self) -> Option<String> {
        self.ends.lock().map(|(_, last)| last.encode())
    }
}

/// Prints on standard error: scripts read the zookie of the write from standard output.
fn print_for_person(connection: &ConnectionArgs, before: &str, command: &str) {
    if !connection.json {
        note(format_args!("previous zookie: {before}\nto undo: {command}"));
    }
}

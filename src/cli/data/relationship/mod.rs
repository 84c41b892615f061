//! `quorate relationship`: writes, deletes and lists relationships.

mod delete;
mod delete_object;
mod deletion;
mod disambiguation;
mod expired;
mod export_warnings;
mod filter;
mod format;
mod import;
mod import_batches;
mod import_check;
mod import_conflicts;
mod import_split;
mod import_staging;
mod import_stats;
mod log;
mod move_relation;
mod narrow;
mod owned;
mod read;
mod set;
mod undo;
mod write;
mod written_range;

use clap::Subcommand;
pub(super) use disambiguation::only;
pub(super) use filter::FilterArgs;
pub(super) use log::{logged_to_json, note_missing_records, read_log};
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::past::BackupOpener;
use quorate_cli_common::store_schema::with_suggestion;
use quorate_wire::authzed::v1::relationship_update::Operation;
pub use write::write_request;

/// The arguments of `quorate relationship`.
#[derive(Debug, clap::Args)]
pub struct RelationshipArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: RelationshipCommand,
}

impl RelationshipArgs {
    /// The same command, whose `--backup` is served by `open`.
    pub fn with_backups(mut self, open: BackupOpener) -> Self {
        self.connection.backup_opener = Some(open);
        self
    }
}

#[derive(Debug, Subcommand)]
enum RelationshipCommand {
    /// Write new relationships; if one of them exists, write none
    #[command(after_help = write::CREATE_EXAMPLES)]
    Create(write::WriteArgs),
    /// Write relationships, whether or not they exist
    #[command(after_help = write::TOUCH_EXAMPLES, aliases = ["add", "write"])]
    Touch(write::WriteArgs),
    /// Make these subjects the only ones in a relation of a resource
    Set(set::SetArgs),
    /// Delete the given relationships, or all that match a filter
    Delete(delete::DeleteArgs),
    /// Delete an object wherever it is the resource or the subject
    DeleteObject(delete_object::DeleteObjectArgs),
    /// List relationships
    #[command(aliases = ["export", "list"])]
    Read(read::ReadArgs),
    /// Write all relationships in a file, whether or not they exist
    Import(import::ImportArgs),
    /// Move all relationships of a relation to other relations
    Move(move_relation::MoveArgs),
    /// Show who wrote each relationship, when, with which key and why
    Log(log::LogArgs),
    /// Revert a write, a deletion or an import
    Undo(undo::UndoArgs),
}

pub(super) async fn run(args: RelationshipArgs) -> Result<Exit, Failure> {
    let connection = &args.connection.interactive();
    let outcome = match args.command {
        RelationshipCommand::Create(write) => write::run(connection, write, Operation::Create).await,
        RelationshipCommand::Touch(write) => write::run(connection, write, Operation::Touch).await,
        RelationshipCommand::Set(set) => set::run(connection, set).await,
        RelationshipCommand::Move(moved) => move_relation::run(connection, moved).await,
        RelationshipCommand::Delete(delete) => delete::run(connection, delete).await,
        RelationshipCommand::DeleteObject(delete) => delete_object::run(connection, delete).await,
        RelationshipCommand::Read(read) => read::run(connection, read).await,
        RelationshipCommand::Import(import) => import::run(connection, import).await,
        RelationshipCommand::Log(log) => log::run(connection, log).await,
        RelationshipCommand::Undo(undo) => undo::run(connection, undo).await,
    };
    match outcome {
        Ok(exit) => Ok(exit),
        Err(failure) => Err(with_suggestion(connection, failure).await),
    }
}

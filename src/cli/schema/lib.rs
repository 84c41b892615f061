//! `quorate schema`: reads and writes schemas, and manages their versions.

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod change_line;
mod comparison;
mod diff;
mod generate;
mod large_stack;
mod requirement;
mod rollout;
mod schema_file;
mod shadow;
mod validate;
mod version_state;
mod version_text;
mod versions;
mod write;
mod write_plan;

use clap::Subcommand;
use quorate_cli_common::command::{CommandFuture, Run};
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::past::BackupOpener;
pub use validate::ValidateArgs;

/// The arguments of `quorate schema`.
#[derive(Debug, clap::Args)]
pub struct SchemaArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: SchemaCommand,
}

impl SchemaArgs {
    /// The same command, whose `--backup` is served by `open`.
    pub fn with_backups(mut self, open: BackupOpener) -> Self {
        self.connection.backup_opener = Some(open);
        self
    }
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    /// Replace the schema
    Write(write::WriteArgs),
    /// Show what a schema would change, allow and deny, and conflicts with relationships; or compare two files or versions
    Diff(diff::DiffArgs),
    /// Print the schema
    #[command(after_help = write::READ_EXAMPLES)]
    Read(quorate_cli_common::past::PastArgs),
    /// Generate constants for the schema's names, in Python, TypeScript, Rust or Go
    Generate(generate::GenerateArgs),
    /// List the versions that can still be read
    Versions(versions::VersionsArgs),
    /// Print a version
    Show(versions::ShowArgs),
    /// Compare another schema with the active one, on live checks or on checks from a file
    Shadow(shadow::ShadowArgs),
    /// Let requests choose a version other than the active one
    Release(versions::ReleaseArgs),
    /// Refuse requests that name a version
    Retire(versions::RetireArgs),
    /// Roll out a version gradually (a canary)
    Rollout(rollout::RolloutArgs),
}

async fn run(mut args: SchemaArgs) -> Result<Exit, Failure> {
    args.connection = args.connection.interactive();
    match args.command {
        SchemaCommand::Write(write) => write::run(&args.connection, write).await,
        SchemaCommand::Diff(diff) => diff::run(&args.connection, diff).await,
        SchemaCommand::Read(past) => write::read(&args.connection, past).await,
        SchemaCommand::Generate(generate) => generate::run(&args.connection, generate).await,
        SchemaCommand::Versions(versions) => versions::run(&args.connection, versions).await,
        SchemaCommand::Show(show) => versions::show(&args.connection, show).await,
        SchemaCommand::Shadow(shadow) => shadow::run(&args.connection, shadow).await,
        SchemaCommand::Release(released) => versions::release(&args.connection, released).await,
        SchemaCommand::Retire(retired) => versions::retire(&args.connection, retired).await,
        SchemaCommand::Rollout(rollout) => rollout::run(&args.connection, rollout).await,
    }
}

impl Run for SchemaArgs {
    fn run(self) -> CommandFuture {
        Box::pin(run(self))
    }
}

impl Run for ValidateArgs {
    fn run(self) -> CommandFuture {
        Box::pin(validate::run(self))
    }
}

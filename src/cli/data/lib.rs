//! The commands that read and write relationships, ask for permissions, and restrict them.

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod batch_reader;
pub mod floor;
pub mod permission;
pub mod relationship;
mod subject;
mod subject_file;
mod value_speller;
mod watch;
mod zookie;

pub use floor::FloorArgs;
pub use permission::PermissionArgs;
use quorate_cli_common::command::{CommandFuture, Run};
pub use relationship::RelationshipArgs;
pub use subject::SubjectArgs;
pub use watch::WatchArgs;
pub use zookie::ZookieArgs;

impl Run for RelationshipArgs {
    fn run(self) -> CommandFuture {
        Box::pin(relationship::run(self))
    }
}

impl Run for WatchArgs {
    fn run(self) -> CommandFuture {
        Box::pin(watch::run(self))
    }
}

impl Run for PermissionArgs {
    fn run(self) -> CommandFuture {
        Box::pin(permission::run(self))
    }
}

impl Run for SubjectArgs {
    fn run(self) -> CommandFuture {
        Box::pin(subject::run(self))
    }
}

impl Run for FloorArgs {
    fn run(self) -> CommandFuture {
        Box::pin(floor::run(self))
    }
}

impl Run for ZookieArgs {
    fn run(self) -> CommandFuture {
        Box::pin(zookie::run(self))
    }
}

//! How the program starts a command that another crate defines.

use std::pin::Pin;

use crate::failure::{Exit, Failure};

/// A running command. Boxed, because a crate that awaits an `async fn` of another compiles all of it again.
pub type CommandFuture = Pin<Box<dyn Future<Output = Result<Exit, Failure>>>>;

/// The parsed arguments of a command.
pub trait Run {
    fn run(self) -> CommandFuture;
}

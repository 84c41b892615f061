//! The commands that run nodes and edges, and manage edges.

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod dev;
mod edge;
mod serve;
mod serve_testing;

pub use dev::DevArgs;
pub use edge::EdgeArgs;
use quorate_cli_common::command::{CommandFuture, Run};
pub use serve::ServeArgs;
pub use serve_testing::ServeTestingArgs;

impl Run for ServeArgs {
    fn run(self) -> CommandFuture {
        Box::pin(serve::run(self))
    }
}

impl Run for DevArgs {
    fn run(self) -> CommandFuture {
        Box::pin(dev::run(self))
    }
}

impl Run for ServeTestingArgs {
    fn run(self) -> CommandFuture {
        Box::pin(serve_testing::run(self))
    }
}

impl Run for EdgeArgs {
    fn run(self) -> CommandFuture {
        Box::pin(edge::run(self))
    }
}

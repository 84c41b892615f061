//! The `quorate` program: parses the command line, and starts a command. The commands are in the crates beside this file.
//!
//! Only these may use the node's code: `serve` and `serve-testing`; `recover` and `restore`, which create data for a
//! stopped node; and `--backup`, which serves a backup to its own command. Every other command uses the public
//! protocols. Output for machines is on standard output; progress, hints and errors are on standard error.

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod args;
mod command_groups;
mod completions;
mod foreign_flags;
mod help_text;
mod invocation;
mod man;
#[cfg(test)]
mod tests;
mod typos;

pub use invocation::Invocation;

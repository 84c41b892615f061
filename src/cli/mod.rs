//! The commands of the `quorate` program: running nodes, and talking to them as any other client would.
//!
//! Only `serve` and `serve-testing` may use the node's code, `recover` and `restore`, which create data for a
//! stopped node, and `--backup`, which serves a backup to its own command; every other command uses the public protocols. Output for machines is on standard output; progress,
//! hints and errors are on standard error.

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod args;
mod audit;
mod backup;
mod batch_reader;
mod bench;
mod call_error;
mod cluster;
mod completions;
mod connect;
mod connection;
mod consistency;
mod dev;
mod duration;
mod edge;
mod failure;
mod file_permissions;
mod floor;
mod health;
mod help_text;
mod idempotency_key;
mod input_file;
mod interrupt;
mod invocation;
mod key;
mod man;
mod migrate;
mod output;
mod past;
mod permission;
mod recover;
mod relationship;
mod restore;
mod schema;
mod schema_file;
mod serve;
mod serve_testing;
mod store;
mod store_schema;
mod subject;
mod text_file;
mod tls;
mod typos;
mod validate;
mod value_speller;
mod watch;
mod write_record;
mod zookie;

pub use invocation::Invocation;

use crate::text_format::{file_kind, line_reader, relationship_syntax};

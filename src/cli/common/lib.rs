//! What the commands of the command line share: the connection, output, failures and input files.

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod await_enforced;
pub mod call_error;
pub mod command;
pub mod complete_store;
pub mod connection;
pub mod consistency;
pub mod duration;
pub mod failure;
pub mod file_permissions;
pub mod id_spelling;
pub mod idempotency_key;
pub mod input_file;
pub mod interrupt;
pub mod job;
pub mod max_silence;
pub mod output;
pub mod past;
pub mod shutdown;
pub mod spool;
pub mod store_schema;
pub mod text_file;
pub mod tls;
pub mod wait_notes;
pub mod write_record;
pub mod zed_backup;

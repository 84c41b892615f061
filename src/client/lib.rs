//! A client of Quorate for Rust applications: it checks permissions, lists and filters what a subject may see, writes
//! and watches relationships, and suspends subjects, on whichever node of a cluster answers.
//!
//! - **Failover.** A call goes to the node that answered last, then to the others. Nothing is sent to a frozen node.
//! - **Deadlines.** A call ends within [`ClientBuilder::timeout`], with all of its attempts.
//! - **Safe retries.** A [`Write`] has an idempotency key, so it takes effect once however often it is sent. If it fails,
//!   [`Error::effect`] says whether it may have taken effect.
//!
//! ```no_run
#![doc = include_str!("examples/first_check.rs")]
//! ```

#![deny(clippy::print_stdout, clippy::print_stderr)]
#![warn(missing_docs)] // Users import this crate.

mod abandoned_calls;
mod client;
pub mod deletions;
mod error;
pub mod explanations;
mod filters;
pub mod grpc;
pub mod ids;
#[doc(hidden)]
pub mod internal;
mod lookups;
mod nodes;
mod query;
mod relations;
mod relationships;
mod requests;
mod settings;
pub mod suspensions;
#[cfg(test)]
mod tests;
mod validity;
mod watch_streams;
pub mod watches;

// Further names belong into the public modules: here, they could collide with other names of a program that imports `*`.
pub use client::Client;
pub use error::{Error, ErrorKind};
pub use filters::{Column, ColumnType, Condition, Dialect, Filter};
pub use lookups::{ResourceLookup, Resources, SubjectLookup, Subjects};
pub use query::Context;
pub use quorate_core::model::{Decision, Effect};
pub use quorate_io::{ClientTls, ClientTlsError};
pub use relationships::{Pattern, Relationship};
pub use requests::{Check, Object, Subject, Write};
pub use settings::ClientBuilder;

//! Fair sharing of a node among its clients: the identity of a client (`client`), limits that no client can monopolize
//! (`fair_limit`), the memory for unread answers (`unread`), and the heaviest clients of the last minute (`recent_use`).
//!
//! This module does not depend on the individual calls.

mod client;
mod fair_limit;
mod recent_use;
mod unread;

pub use client::Client;
pub use fair_limit::{Claim, FairLimit};
pub use recent_use::{ClientUse, count_cpu, count_refusal, heaviest_clients};
pub use unread::{UnreadAnswer, UnreadBytes, UnreadMemory};

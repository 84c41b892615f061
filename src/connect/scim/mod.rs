//! The SCIM connector, whose source of rows is an identity provider. The provider sends its users and groups by
//! SCIM 2.0 (RFC 7643 and 7644), and each user, group and membership becomes a row.
//!
//! ```text
//! server ─► connector ─► operations ─► directory ─► tables ─► the cluster
//!    │          └─► leavers ─► the cluster's suspensions
//!    └─► forward ─► the connector that holds the source
//! ```
//!
//! The *directory* is the users and groups in memory. *Leavers* are deactivated or deleted users, whose subjects are
//! suspended. The cluster stores each row with all its attributes, so a connector has no storage of its own. Unlike a
//! database, a provider cannot be read again: `connector` describes the resync that takes the place of that.

mod adoption;
mod attributes;
mod batch;
mod connector;
mod directory;
mod discovery;
mod edits;
mod filter;
mod forward;
mod leavers;
mod lists;
mod message;
mod operations;
mod patch;
mod position;
mod preview;
mod search;
mod server;
mod tables;
#[cfg(test)]
mod tests;

pub use adoption::AdoptionApi;
pub use connector::ScimConnector;
pub use leavers::RevocationApi;
pub use position::describe;
pub(crate) use position::incomplete;
pub use preview::preview;
pub use server::{BearerTokens, ScimEndpoint, TokenFileError};
pub use tables::ScimTables;

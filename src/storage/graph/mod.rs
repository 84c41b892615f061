//! Graphs in memory in front of a store: readers get what a graph holds from there, all else from the store.
//!
//! The graph of a store (a tenant) is filled on request, from the database and its changelog, while both change. From
//! then on, it follows the commits of the database. It is never written to disk.
//!
//! Apply itself only reads the store ([`StateStore::view`](crate::store::StateStore)): all nodes must decide alike,
//! whatever they hold in memory.

mod backfill;
mod graphs;
#[cfg(test)]
mod tests;
mod view;

pub use graphs::Graphs;

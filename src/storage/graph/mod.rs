//! Keeps each store's relationships in an in-memory index (a *graph*) in front of the database. Readers get the data
//! that a graph holds from the graph, and all other data from the database.
//!
//! The graph of a store (a tenant) is filled on request, from the database and its changelog, while both change. From
//! then on, it follows the commits of the database. It is never written to disk.
//!
//! The state machine itself only reads the database ([`StateStore::view`](crate::store::StateStore)): all nodes must
//! decide alike, whatever they hold in memory.

mod backfill;
mod graphs;
#[cfg(test)]
mod tests;
mod view;

pub use graphs::Graphs;

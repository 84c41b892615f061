//! Keeps the relationships of a store in memory, indexed by resource and by subject and updated in log order, so that
//! checks need no disk, key codec or lock.
//!
//! # What absence means
//! A look-up in a view (a read-only snapshot) of the graph has one of three results: the relationship exists; it does
//! not exist; or [`StoreError::NotInMemory`](crate::store::StoreError), *not held*, which says nothing about the
//! relationship. Then the caller asks the store itself, or has no answer. *Not held* is never treated as absence: an
//! unloaded `banned` does not mean "not banned".
//!
//! [`RelationSet`] lists the relations that are held, each with all of its relationships. So each of these is answered
//! completely, or refused before the visitor is called:
//! - one relationship, and the subjects of a resource, where the resource's relation is held;
//! - scans that fix the relation and also the resource or the subject. All other scans are not held;
//! - the revisions that [`Graph::view`] can show: the latest, and some before it. A view never changes, whatever is
//!   written or removed later.
//!
//! # Why readers never wait
//! A state of the graph never changes. The writer changes a copy, which shares all untouched pages with the states
//! before it, and publishes it by swapping one pointer. A page is freed with the last state that uses it.
//!
//! Inside the graph, object ids are numbers, assigned in order of arrival; they never reach a disk or the network. A
//! number belongs to its id for the life of the graph. So the text of an id stays in memory after its last relationship
//! was deleted, until the graph is filled again from a store, or rebuilt from a view ([`UsedIds`]).

mod btree;
mod entry;
mod id_interner;
mod rebuild;
mod recent_states;
mod relationship_kinds;
mod state;
#[cfg(test)]
mod tests;
mod view;
mod writer;

pub use entry::GraphFull;
pub use rebuild::UsedIds;
pub use recent_states::{Graph, GraphRevision, GraphSize};
pub use state::RelationSet;
pub use view::GraphView;
pub use writer::GraphWriter;

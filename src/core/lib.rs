//! Decides who may do what: names and tuples, conditions, the schema language, and the evaluation of plans over a view
//! of the relationships. No disk, no network, no async: it works over any store of relationships.
//!
//! Layers, from the top: `engine → schema → caveat → model`. The engine reads relationships from `store`, which has the
//! traits and a store in memory. `enforcement` is separate: the rules for when an enforcement point may answer.

pub mod caveat;
pub mod enforcement;
pub mod engine;
pub mod graph;
pub mod model;
pub mod mutant;
pub mod schema;
pub mod store;
pub mod text_encoding;

//! The core of authorization: names and tuples, caveats, the schema languages, and the engine that evaluates a compiled
//! schema over a snapshot of the relationships. It uses no disk, network or async, and works over any store of
//! relationships.
//!
//! Layers, from the top: `engine → schema → caveat → model`. The engine reads relationships from `store`, which has the
//! traits and a store in memory. `enforcement` is separate: the rules for when an enforcement point (a process, such as
//! an edge, with its own copy of the data) may answer.

pub mod caveat;
pub mod enforcement;
pub mod engine;
pub mod graph;
pub mod model;
pub mod mutant;
pub mod schema;
pub mod store;
pub mod text_encoding;

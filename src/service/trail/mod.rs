//! Produces the lines of the *trail* (the change log that nodes write to files for auditing) from the records that the
//! state machine keeps. `reader` finds the changes after a position, and the gaps; `lines` formats them. This module
//! only reads the node's state, and does not write the lines anywhere.

mod lines;
mod reader;
#[cfg(test)]
mod tests;

pub use reader::TrailReader;

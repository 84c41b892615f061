//! The fast path between JSON and the generated types, for the messages with many items: bulk checks, lists, reads and writes.
//! A `DynamicMessage` has a map for each nested message, which costs more than to evaluate the call.
//!
//! Invariant: this module refuses nothing. It gives the same result as the conversion by descriptors, or none, and that
//! conversion then decides and words the error. Rare or intricate fields, such as contexts, go through it too.

mod answers;
mod requests;
#[cfg(test)]
mod tests;

use prost_reflect::MessageDescriptor;

pub(super) use answers::write;
pub(super) use requests::parse;

fn descriptor(name: &str) -> MessageDescriptor {
    quorate_convert::descriptors().get_message_by_name(name).expect("the protocol has it, as the tests show")
}

//! Fuzzing of the parser for request bodies.

use super::{json, routes};
use crate::quotas::MemoryBudget;

/// A parsed message stays the same after encoding for the wire and as JSON.
#[test]
fn a_body_is_a_message_or_refused() {
    let inputs: Vec<_> = routes::methods().iter().map(|method| method.descriptor.input()).collect();
    bolero::check!().for_each(|bytes: &[u8]| {
        let Some((choice, text)) = bytes.split_first() else { return };
        let input = inputs[usize::from(*choice) % inputs.len()].clone();
        let Ok(message) = json::parse(input.clone(), text, &mut MemoryBudget::default().share()) else { return };
        let text = json::write(&message.received()).expect("a message that came as JSON");
        let again = json::parse(input, &text, &mut MemoryBudget::default().share()).expect("it is our own");
        assert_eq!(json::write(&again.received()).expect("it was written before"), text);
    });
}

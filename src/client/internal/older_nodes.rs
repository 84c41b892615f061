//! Derives the structured details of an error from its message, for older nodes that give them only as text. No other
//! code parses the message of a node's error.

use std::collections::HashMap;

use quorate_core::model::Effect;
use tonic::Status;
use tonic_types::StatusExt as _;

/// The details of the error, completed with those that an older node gives only in words.
pub(super) fn details(status: &Status) -> HashMap<String, String> {
    let Some(mut details) = status.get_details_error_info().map(|info| info.metadata) else { return HashMap::new() };
    let message = status.message();
    let effect = if message.starts_with("the outcome of the write is unknown") {
        Some(Effect::Unknown)
    } else if message.starts_with("nothing was ") {
        Some(Effect::None)
    } else {
        None
    };
    if let Some(effect) = effect {
        details.entry(Effect::DETAIL.to_owned()).or_insert_with(|| effect.as_str().to_owned());
    }
    if message.contains("suspensions in all stores together") {
        details.entry("limit".to_owned()).or_insert_with(|| "suspensions".to_owned());
    }
    details
}

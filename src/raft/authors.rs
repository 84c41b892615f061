//! Tracks the author of a change (who asked for the change, and why) while a node serves a client's call.
//!
//! The author is stored with the async task that serves the call, so every command proposed for that call names the
//! author, and no use case can forget to add it. Requests to change the membership carry their author to the leader.

use quorate_core::model::Author;
use quorate_state_machine::{AuthoredChange, CommandBody, FeatureLevel, codec};
use tokio::task::JoinHandle;

tokio::task_local! {
    static AUTHOR: Option<Author>;
}

/// Runs `call`, whose changes are those of `author`.
pub fn with_author<F: Future>(author: impl Into<Option<Author>>, call: F) -> impl Future<Output = F::Output> {
    AUTHOR.scope(author.into(), call)
}

/// Runs `task` beside the call that this task serves, with its author. Code that proposes spawns in no other way, as
/// `tests/tidy.rs` checks.
pub fn spawn_for_call<F: Future<Output: Send> + Send + 'static>(task: F) -> JoinHandle<F::Output> {
    tokio::spawn(with_author(current_author(), task))
}

/// The author of the call that this task serves.
pub fn current_author() -> Option<Author> {
    AUTHOR.try_with(Option::clone).ok().flatten()
}

/// The author of the call that this task serves, in a form that every node of a cluster at `level` can read.
pub fn current_author_at(level: FeatureLevel) -> Option<Author> {
    current_author().map(|author| if level >= FeatureLevel::EXTENDED_AUTHORS { author } else { author.for_any_level() })
}

/// The author of this task as an envelope has it; empty for none.
pub(crate) fn encode_current() -> Vec<u8> {
    current_author().map(|author| codec::encode(&author.for_any_level())).unwrap_or_default()
}

/// The author that an envelope names. A change is not refused because its author cannot be read.
pub(crate) fn decode(bytes: &[u8]) -> Option<Author> {
    codec::decode(bytes).ok()
}

/// Adds the author of this task to a change of the cluster, if its `level` has authors. That is the level before the trail, so
/// that the raise which begins the trail has its author.
pub(crate) fn authored(level: FeatureLevel, body: CommandBody) -> CommandBody {
    match current_author_at(level).filter(|_| level >= FeatureLevel::PROVENANCE) {
        Some(author) => CommandBody::Authored(AuthoredChange { author, change: Box::new(body) }),
        None => body,
    }
}

//! The errors for requests that exceed a limit of this node. Each is counted by limit.

use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::security::LimitExceeded;
use quorate_runtime::sharing::{Client, count_refusal};
use quorate_runtime::telemetry::{METRICS, RefusalLabels};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QuotaOwner<'a> {
    Key(&'a str),
    /// All tokens of one subject, by the name of their holder.
    Token(&'a str),
    Store(&'a str),
    Node,
}

/// The error for a request that exceeds a limit of `whose`.
pub(super) fn refused(exceeded: LimitExceeded, whose: QuotaOwner<'_>, client: &Client) -> Error {
    let (who, of, [rate, concurrency]) = match whose {
        QuotaOwner::Key(name) => (format!("the key {name}"), "key", ["key_rate", "key_concurrency"]),
        QuotaOwner::Token(name) => (format!("the {name}"), "token", ["token_rate", "token_concurrency"]),
        QuotaOwner::Store(name) => {
            (format!("all clients of the store {name} together"), "store", ["store_rate", "store_concurrency"])
        }
        QuotaOwner::Node => ("all clients of this node together".to_owned(), "node", ["node_rate", "node_concurrency"]),
    };
    let share = if whose == QuotaOwner::Node { format!(", and {}", client.over_share()) } else { String::new() };
    count(if exceeded == LimitExceeded::Concurrency { concurrency } else { rate }, client);
    exceeded.to_error(&who, of, &share)
}

/// The error for a watch that would exceed the limit of `max_watches` open ones.
pub(super) fn too_many_watches(max_watches: usize, client: &Client) -> Error {
    count("watches", client);
    let message = format!(
        "this node has reached its limit of {max_watches} open watches, and {}; use another node",
        client.over_share()
    );
    Error::new(ErrorCode::ResourceExhausted, message).with("limit", "watches")
}

/// The error for a request whose answer would join too many that `client` has not read.
pub(super) fn too_much_unread(client: &Client) -> Error {
    count("unread_answers", client);
    let who = client.over_share();
    let message =
        format!("this node's memory for unread answers is full, and {who}; read or cancel the open calls first");
    Error::new(ErrorCode::ResourceExhausted, message).with("limit", "unread_answers")
}

/// Counts a request of `client` that was refused because of `limit`.
pub(super) fn count(limit: &'static str, client: &Client) {
    count_refusal(client);
    METRICS.requests_refused.get_or_create(&RefusalLabels { limit }).inc();
}

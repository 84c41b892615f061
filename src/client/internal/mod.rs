//! The failover under [`Client`](crate::Client), for calls of any service. It is exported for the `quorate` command and
//! `quorate-edge` only: nothing here is a part of the crate's interface, and any version may change it.

mod call_error;
mod connection;
mod endpoint;
mod failover;
mod proxy_errors;
mod request_headers;
mod watch_loop;

pub use call_error::{CallError, CallKind, Fault};
pub(crate) use connection::MAX_SILENCE;
pub(crate) use endpoint::refuse_exposed_key;
pub use endpoint::{HTTP, HTTPS, SetupError, TlsSource, authorization, endpoint};
pub use failover::{DEFAULT_TIMEOUT, Failover, Health, MAX_TIMEOUT, Probing, ServingNode, Timeout};
pub use request_headers::{
    Attempt, NodeChannel, RequestHeaders, ask_to_await_revocations, random_idempotency_key, to_metadata,
};
pub use watch_loop::{OpenWatch, WatchAttempt, WatchError, WatchEvent, WatchEvents, WatchOptions, resuming_watch};

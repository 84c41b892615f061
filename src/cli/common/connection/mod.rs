//! Connects to a cluster as a client. Failover, deadlines and retries are those of `quorate-client`; this adds the flags,
//! the metadata that they name, and the clients of all services.

mod args;
mod awaited_writes;
mod calls;
mod node_client;
mod openfga_errors;
mod past_query;
mod streams;
#[cfg(test)]
mod tests;
mod watches;

pub use args::{AWAIT_TIMEOUT, ConnectionArgs, parse_endpoint};
pub(crate) use awaited_writes::WaitFor;
pub use calls::Connection;
pub use node_client::{NodeClient, OpenfgaClient};
pub use openfga_errors::with_grpc_code;
pub use past_query::PastQuery;
pub use quorate_client::internal::{
    DEFAULT_TIMEOUT, ServingNode, WatchEvent, WatchEvents, WatchOptions, resuming_watch,
};
pub use streams::{NO_TIME_LIMIT, arriving, begun};

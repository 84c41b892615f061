//! Communication between nodes: `envelope` (sender and receiver, the sender's feature levels and locality) →
//! `transport` (the interface) → `connections` (gRPC), with a `message_stream` for frequent messages → `peers` (calls) →
//! `outbound` (openraft's network) and `inbound` (the service that answers). `announcement` is what a node says about
//! itself, `acknowledgements` detects lost logs, `foreign_calls` other clusters, `routes` reach members that have moved, and
//! `snapshot_sender` and `snapshot_delegation` send snapshots, at the pace of `snapshot_pacer`. `append_pipeline` sends the log
//! within `append_limits`, and `append_order` keeps it in order at the receiver. `foreign_servers` finds other binaries at
//! members' addresses, and `introduction` empty nodes. `commit_demand` knows which nodes wait for commit indexes.
//! `bulk_traffic` pauses snapshots and large appends.

mod acknowledgements;
mod announcement;
mod append_limits;
mod append_order;
mod append_pipeline;
mod bulk_traffic;
mod commit_demand;
mod connections;
mod envelope;
mod foreign_calls;
mod foreign_servers;
mod inbound;
mod introduction;
mod message_stream;
mod outbound;
mod peers;
mod routes;
pub(crate) mod snapshot_delegation;
mod snapshot_pacer;
mod snapshot_sender;
mod transport;

pub(super) use acknowledgements::Acknowledgement;
pub use announcement::Announcement;
pub(super) use commit_demand::announce_demand;
pub use commit_demand::{CommitDemand, CommitWaiter};
pub use connections::Connections;
pub use envelope::NodeRemoval;
pub(super) use envelope::{AdmitReply, AdmitRequest, ERROR_DOMAIN, MessageKind, PromoteRequest, Rejection};
pub use inbound::PeerServer;
pub use introduction::EmptyNode;
pub(super) use introduction::{Introduction, ask_introduction};
pub use message_stream::{MessageStream, RequestQueue};
pub(super) use outbound::Network;
pub(super) use peers::{Peers, RoundTrips, forwarding};
pub(super) use routes::Route;
pub(super) use snapshot_delegation::ActiveDelegations;
pub(super) use snapshot_sender::send_snapshot;
pub use transport::{CallError, OrderedStream, Rpc, Transport};

//! The common parts of all integration tests: node processes, clusters of them, clients, and waiting for conditions.

mod certificates;
mod client;
mod cluster;
mod command;
mod debezium;
mod directories;
mod faults;
mod http;
mod load;
mod messages;
mod node;
mod ports;
mod postgres;
mod provider;
mod proxy;
mod seed;
mod skip;
mod turn;
mod wait;

pub(crate) use certificates::Authority;
pub(crate) use client::{Client, KEY, Outcome, check_item, is_allowed, outcome_of, reason_of};
pub(crate) use cluster::{Cluster, SETTLE_LIMIT};
pub(crate) use command::{Ran, run, run_at, run_command, run_unread};
pub(crate) use debezium::{Debezium, MariaDb};
pub(crate) use directories::{copy_directory, put_back};
pub(crate) use faults::Fault;
pub(crate) use http::{exchange, exchange_over_tls, http, metric, send_over_tls};
pub(crate) use load::{Load, longest_gap};
pub(crate) use messages::{
    at_least, context, create, delete, exactly, filter, fully, minimize, relationship, relationship_text, touch,
};
pub(crate) use node::{Node, Settings, binary, program};
pub(crate) use ports::PortBlock;
pub(crate) use postgres::Postgres;
pub(crate) use provider::Provider;
pub(crate) use proxy::Proxy;
pub(crate) use seed::seed;
pub(crate) use skip::skip;
pub(crate) use turn::turn;
pub(crate) use wait::{eventually, logged, say, within};

/// The generated messages and clients, by the names of their protocols.
pub(crate) mod wire {
    pub(crate) use quorate_wire::authzed::v1 as authzed;
    pub(crate) use quorate_wire::openfga::v1 as openfga;
    pub(crate) use quorate_wire::quorate::v1 as cluster;
}

/// The schema that most tests use.
pub(crate) const SCHEMA: &str = "
definition user {}

definition group {
    relation member: user | group#member
}

definition document {
    relation owner: user
    relation viewer: user | user:* | group#member
    relation banned: user
    permission edit = owner
    permission view = viewer + owner - banned
}
";

//! The gRPC handlers of Quorate's own protocol, `quorate.v1`: administration, and the features that other protocols
//! lack.

mod backup;
mod cluster;
mod connector;
mod consistency;
mod edge;
mod filter;
mod history;
mod keys;
mod objects;
mod playground;
mod releases;
mod schema;
mod shadow;
mod stores;
mod suspensions;

pub(super) use backup::Backup;
pub(super) use cluster::{Cluster, overview};
pub(super) use connector::Connectors;
pub(super) use consistency::Consistency;
pub(super) use edge::Edge;
pub(super) use filter::Filters;
pub(super) use history::History;
pub(super) use keys::Keys;
pub(super) use objects::Objects;
pub(super) use schema::{SchemaHistory, SchemaPlanning};
pub(super) use shadow::Shadows;
pub(super) use stores::Stores;
pub(super) use suspensions::Suspensions;

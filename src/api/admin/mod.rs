//! The gRPC handlers of Quorate's own protocol, `quorate.v1`: administration, and the features that other protocols
//! lack.

mod backup;
mod cluster;
mod cluster_keys;
mod connector;
mod consistency;
mod copies;
mod edge;
mod filter;
mod history;
mod jobs;
mod keys;
mod objects;
mod playground;
mod relations;
mod schema;
mod shadow;
mod stores;
mod suspensions;

use std::sync::Arc;

pub(super) use backup::Backup;
pub(super) use cluster::{Cluster, overview};
pub(super) use cluster_keys::ClusterKeys;
pub(super) use connector::Connectors;
pub(super) use keys::Keys;
use quorate_service::Services;
pub(super) use shadow::Shadows;
pub(super) use suspensions::Suspensions;

/// Implements the gRPC services that need nothing but [`Services`], each in its own module.
#[derive(Clone)]
pub(crate) struct Handlers {
    pub(crate) services: Arc<Services>,
}

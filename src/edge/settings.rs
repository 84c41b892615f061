//! The settings of an edge, and their defaults. An edge's *questions* are the permissions that it answers from memory,
//! such as `document#view`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_audit::AuditLog;
use quorate_core::schema::Question;
use quorate_io::ClientTls;

use crate::cluster_client::ClusterEndpoints;

/// Further settings, for [`Edge::connect_with`](crate::Edge::connect_with).
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ConnectOptions {
    /// Certificates that can be rotated while the edge runs. They replace the TLS settings of endpoints with `https`.
    pub tls: Option<ClientTls>,
    /// See [`Edge::connect_in_shadow`](crate::Edge::connect_in_shadow).
    pub is_in_shadow_mode: bool,
    /// Whether a stopping edge that no other edge follows deletes its copy on disk, and then leaves the cluster for good.
    /// Otherwise an edge with [`Settings::max_staleness`] and a directory stays registered for that time.
    pub leaves_on_stop: bool,
}

/// The settings of an edge.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Its name, for people.
    pub name: String,
    /// The permissions that it answers by itself.
    pub questions: Vec<Question>,
    /// The endpoints that the edge follows: nodes of the cluster, or edges that serve others.
    pub ways: ClusterEndpoints,
    /// The directory for a copy of its state; `None` for no copy. Each edge needs its own directory.
    pub folder: Option<PathBuf>,
    /// Whether a node answers what the edge cannot: queries out of its scope, and those that need a fresher state.
    pub forwards: bool,
    /// How long a query waits for a state that is fresh enough, before it is forwarded.
    pub patience: Duration,
    /// Compares one in this many answers with the cluster's; 0 for none.
    pub compare_one_in: u64,
    /// How often its whole state is compared; zero for never.
    pub compare_all_every: Duration,
    /// The greatest age of the state by which it decides without a lease, if it may. Then no write waits for it.
    pub max_staleness: Option<Duration>,
    /// Whether other edges may follow this one.
    pub serves_edges: bool,
    /// The log of the decisions that [`serve`](crate::serve) gives.
    pub audit: Option<Arc<AuditLog>>,
}

impl Settings {
    /// Settings for an edge that has no copy on the disk, and forwards the queries that it cannot answer.
    #[must_use]
    pub fn new(name: impl Into<String>, questions: Vec<Question>, endpoints: ClusterEndpoints) -> Self {
        Self {
            name: name.into(),
            questions,
            ways: endpoints,
            folder: None,
            forwards: true,
            patience: Duration::from_millis(50),
            compare_one_in: 1_000,
            compare_all_every: Duration::from_secs(600),
            max_staleness: None,
            serves_edges: false,
            audit: None,
        }
    }
}

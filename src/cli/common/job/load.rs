//! The two jobs of a load, such as an import. The first stages what can take access away. Once that is published, the second writes
//! the grants at once, which costs half as much.
//!
//! The grants need a job although their order does not matter: a deletion of a user may have dropped her ban from the first job, and
//! must then drop her grants too.

use std::time::Duration;

use quorate_wire::authzed::v1::RelationshipUpdate;
use tokio::sync::OnceCell;

use super::client::Job;
use crate::call_error::CallError;
use crate::connection::Connection;

pub struct LoadJobs {
    restrictions: Job,
    grants: Job,
    begun: OnceCell<()>,
}

impl LoadJobs {
    /// Each call is retried for up to `patience`.
    pub fn new(cluster: &Connection, patience: Duration) -> Self {
        Self { restrictions: Job::new(cluster, patience), grants: Job::new(cluster, patience), begun: OnceCell::new() }
    }

    /// Begins both jobs, unless they have begun. From then on, the load undoes no write or deletion.
    pub async fn begin(&self) -> Result<(), CallError> {
        let begin = async || {
            // In this order, the job of the grants knows every deletion that the other knows.
            self.grants.begin().await?;
            self.restrictions.begin().await.map(drop)
        };
        self.begun.get_or_try_init(begin).await.copied()
    }

    pub fn has_begun(&self) -> bool {
        self.begun.initialized()
    }

    /// The first job. Stage nothing in it before [`Self::begin`].
    pub fn restrictions(&self) -> &Job {
        &self.restrictions
    }

    /// Keeps the job of the grants from being discarded until `work` is done.
    pub async fn while_loading<T>(&self, work: impl Future<Output = T>) -> Result<T, CallError> {
        self.grants.while_waiting(work).await
    }

    /// Writes as many grants as fit into one write, and returns the zookie. Calls may overlap.
    pub async fn write_grants(&self, updates: Vec<RelationshipUpdate>) -> Result<String, CallError> {
        self.grants.write_now(updates).await
    }

    /// Ends both jobs. What is written stays, and what is only staged is discarded.
    pub async fn close(&self) {
        tokio::join!(self.restrictions.abandon(), self.grants.abandon());
    }
}

//! Keeps the suspensions of a source as its users say: the inactive ones are suspended, the active ones are not.
//!
//! Rows and suspensions change by separate calls, the row first. So the two are compared when a connector takes the source,
//! after a call has failed, and now and then: nothing keeps a connector that was frozen from sending one more.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use quorate_core::model::ObjectRef;

use super::attributes::ResourceKind;
use super::directory::{Directory, Resource};
use super::tables::ScimTables;
use crate::cluster_api::ClusterResult;

/// The time between two comparisons, and that after a failure.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// What shuts a leaver out beyond the relationships of a source. Suspensions are those of this source alone.
pub trait RevocationApi: Send + Sync + 'static {
    /// The subjects that `source` has suspended.
    fn suspended(&self, source: &str) -> impl Future<Output = ClusterResult<Vec<ObjectRef>>> + Send;
    /// Suspends a subject, and returns a zookie with that.
    fn suspend(&self, source: &str, subject: &ObjectRef) -> impl Future<Output = ClusterResult<String>> + Send;
    /// Ends its suspension of a subject.
    fn resume(&self, source: &str, subject: &ObjectRef) -> impl Future<Output = ClusterResult<()>> + Send;
    /// Waits until every enforcement point decides by this zookie, or allows nothing.
    fn await_enforced(&self, zookie: &str) -> impl Future<Output = ClusterResult<()>> + Send;
}

/// The suspensions of one source.
pub(super) struct Leavers<'l, R> {
    cluster: &'l R,
    source: &'l str,
    tables: &'l ScimTables,
    /// The subjects that may be suspended.
    suspended: HashSet<ObjectRef>,
    next_comparison: Instant,
}

impl<'l, R: RevocationApi> Leavers<'l, R> {
    pub(super) fn new(cluster: &'l R, source: &'l str, tables: &'l ScimTables) -> Self {
        Self { cluster, source, tables, suspended: HashSet::new(), next_comparison: Instant::now() }
    }

    /// If a comparison is due: the ids of the users whose suspension is not as it should be.
    pub(super) async fn compare(&mut self, directory: &Directory) -> ClusterResult<Vec<String>> {
        if !self.tables.suspends() || Instant::now() < self.next_comparison {
            return Ok(Vec::new());
        }
        self.suspended = self.cluster.suspended(self.source).await?.into_iter().collect();
        self.next_comparison = Instant::now() + COMPARISON_INTERVAL;
        let differs = |user: &Resource| {
            self.subject(directory, user).is_some_and(|subject| self.suspended.contains(&subject) == user.is_active)
        };
        Ok(directory.all(ResourceKind::User).filter(|(_, user)| differs(user)).map(|(id, _)| id.to_owned()).collect())
    }

    /// The subject whose suspension `user` decides. There is none without a valid id, since nobody can ask about such a
    /// subject; nor for a row from before a restore, which may say that a leaver is active.
    fn subject(&self, directory: &Directory, user: &Resource) -> Option<ObjectRef> {
        let counts = !user.is_active || user.round == directory.round;
        self.tables.suspended(directory, user).ok()?.filter(|_| counts)
    }

    /// Suspends or resumes the user `id`, whose row is stored. Returns the zookie of a suspension.
    pub(super) async fn follow(&mut self, directory: &Directory, id: &str) -> ClusterResult<Option<String>> {
        let Some(user) = directory.get(id) else { return Ok(None) };
        let Some(subject) = self.subject(directory, user) else { return Ok(None) };
        let done = match user.is_active {
            true if !self.suspended.contains(&subject) => Ok(None),
            true => self.cluster.resume(self.source, &subject).await.map(|()| {
                self.suspended.remove(&subject);
                None
            }),
            // Suspends again even if the subject is known as suspended: somebody may have resumed it by hand.
            false => {
                self.suspended.insert(subject.clone());
                self.cluster.suspend(self.source, &subject).await.map(Some)
            }
        };
        done.inspect_err(|_| self.next_comparison = self.next_comparison.min(Instant::now() + RETRY_PAUSE))
    }
}

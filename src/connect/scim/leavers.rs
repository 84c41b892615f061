//! Suspends *leavers*, the users that an identity provider has deactivated or deleted by SCIM, and resumes users who
//! return. A suspension denies a subject everything. The [directory](Directory::subject_state) decides which subjects
//! should be suspended.
//!
//! Rows and suspensions change by separate calls, the row first. So the two are compared when a connector becomes the
//! active one, after a call has failed, and periodically: a former connector that was frozen may still send one more
//! call.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_core::model::{ObjectRef, limits};

use super::directory::{Directory, SubjectState, other_spelling, spellings};
use crate::cluster_api::{ClusterError, ClusterResult};

/// Up to this many suspensions, reading them all costs less than an entry that repeats one.
const MAX_REREAD_SUSPENSIONS: usize = 200;
/// The time between two comparisons, and that after a failure.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The cluster's calls that block a leaver, beyond deleting relationships. They concern only this source's suspensions.
pub trait RevocationApi: Send + Sync + 'static {
    /// The subjects that `source` has suspended.
    fn suspended(&self, source: &str) -> impl Future<Output = ClusterResult<Vec<ObjectRef>>> + Send;
    /// Suspends subjects, and returns a zookie with that.
    fn suspend(&self, source: &str, subjects: &[ObjectRef]) -> impl Future<Output = ClusterResult<String>> + Send;
    /// Ends its suspensions of subjects, and returns a zookie with that.
    fn resume(&self, source: &str, subjects: &[ObjectRef]) -> impl Future<Output = ClusterResult<String>> + Send;
    /// Waits until every enforcement point decides by this zookie, or allows nothing.
    fn await_enforced(&self, zookie: &str) -> impl Future<Output = ClusterResult<()>> + Send;
}

/// Keeps the cluster's suspensions in line with the deactivated and deleted users of one source.
pub(super) struct Leavers<'l, R> {
    cluster: &'l R,
    source: &'l str,
    /// The subjects that may be suspended.
    suspended: BTreeSet<String>,
    /// The subjects whose last call failed, or has an unknown outcome.
    pending: BTreeSet<String>,
    next_comparison: Instant,
}

/// The result of [`Leavers::follow`].
#[derive(Debug, Default)]
pub(super) struct SuspensionChanges {
    /// A state with all that was changed.
    pub(super) zookie: Option<String>,
    /// Why some subjects are [pending](Leavers::is_pending).
    pub(super) error: Option<ClusterError>,
}

impl<'l, R: RevocationApi> Leavers<'l, R> {
    pub(super) fn new(cluster: &'l R, source: &'l str) -> Self {
        Self { cluster, source, suspended: BTreeSet::new(), pending: BTreeSet::new(), next_comparison: Instant::now() }
    }

    pub(super) fn is_pending(&self, subject: &str) -> bool {
        self.pending.contains(subject)
    }

    async fn read(&self) -> ClusterResult<BTreeSet<String>> {
        Ok(self.cluster.suspended(self.source).await?.iter().map(ObjectRef::to_string).collect())
    }

    fn may_be_denied(&self, subject: &str) -> bool {
        spellings(subject).any(|spelling| self.suspended.contains(&spelling))
    }

    /// The state of `subject`, given that of its [other spelling](other_spelling). An active user who has one spelling overrules
    /// the deleted users of the other spelling, but no inactive user.
    fn wanted_state(&self, directory: &Directory, subject: &str) -> SubjectState {
        use SubjectState::{Resumed, Suspended, Undecided};
        let state = directory.subject_state(subject);
        let Some(other) = other_spelling(subject) else { return state };
        let overrules = |held: &str, left: &str| {
            directory.users_of(held).iter().any(|user| user.is_active && user.has(held))
                && directory.users_of(left).iter().all(|user| user.is_active && user.round == directory.round)
        };
        match (state, directory.subject_state(&other)) {
            (Suspended, Resumed) if overrules(&other, subject) => Resumed,
            (Resumed, Suspended) if !overrules(subject, &other) => Undecided,
            (Resumed, Undecided) if self.suspended.contains(&other) && !overrules(subject, &other) => Undecided,
            _ => state,
        }
    }

    /// Notes that users with `subjects` are about to be deleted. An active user with the other spelling then overrules their
    /// suspension, so a comparison becomes due.
    pub(super) fn note_deletion(&mut self, directory: &Directory, subjects: &BTreeSet<String>) {
        let mut others = subjects.iter().filter_map(|subject| other_spelling(subject));
        if others.any(|other| !directory.users_of(&other).is_empty()) {
            self.next_comparison = Instant::now();
        }
    }

    /// If a comparison is due: the subjects whose suspension is not as it should be.
    pub(super) async fn compare(&mut self, directory: &mut Directory) -> ClusterResult<Vec<String>> {
        if Instant::now() < self.next_comparison {
            return Ok(Vec::new());
        }
        self.suspended = self.read().await?;
        self.next_comparison = Instant::now() + COMPARISON_INTERVAL;
        let deleted = self.suspended.iter().filter(|subject| directory.users_of(subject).is_empty()).cloned().collect();
        directory.deleted_subjects = deleted;
        let differs = |subject: &&String| match self.wanted_state(directory, subject) {
            SubjectState::Suspended => !self.suspended.contains(*subject),
            SubjectState::Resumed => self.may_be_denied(subject),
            SubjectState::Undecided => false,
        };
        Ok(directory.subjects().filter(differs).cloned().collect())
    }

    /// Suspends and resumes `subjects` as `directory` says, whose rows are stored.
    pub(super) async fn follow(&mut self, directory: &Directory, subjects: BTreeSet<String>) -> SuspensionChanges {
        let mut to_suspend = Vec::new();
        let mut to_resume = Vec::new();
        for subject in subjects {
            match self.wanted_state(directory, &subject) {
                SubjectState::Suspended => to_suspend.push(subject),
                SubjectState::Resumed if self.may_be_denied(&subject) => to_resume.push(subject),
                SubjectState::Resumed | SubjectState::Undecided => _ = self.pending.remove(&subject),
            }
        }
        // That a subject was suspended proves nothing: somebody may have resumed it by hand.
        let was_suspended = |subject: &String| self.suspended.contains(subject) && !self.pending.contains(subject);
        if self.suspended.len() <= MAX_REREAD_SUSPENSIONS
            && to_suspend.iter().all(was_suspended)
            && !to_suspend.is_empty()
            && let Ok(in_force) = self.read().await
        {
            to_suspend.retain(|subject| !in_force.contains(subject));
        }
        let mut changes = SuspensionChanges::default();
        for subjects in to_suspend.chunks(limits::SUSPENDED_PER_CALL) {
            self.suspended.extend(subjects.iter().cloned());
            let result = self.cluster.suspend(self.source, &objects(subjects)).await;
            self.note(subjects, result, &mut changes);
        }
        for subjects in to_resume.chunks(limits::SUSPENDED_PER_CALL) {
            let result = self.cluster.resume(self.source, &objects(subjects)).await;
            for subject in subjects.iter().filter(|_| result.is_ok()).flat_map(|subject| spellings(subject)) {
                self.suspended.remove(&subject);
            }
            self.note(subjects, result, &mut changes);
        }
        changes
    }

    fn note(&mut self, subjects: &[String], result: ClusterResult<String>, changes: &mut SuspensionChanges) {
        match result {
            Ok(zookie) => {
                self.pending.retain(|subject| !subjects.contains(subject));
                changes.zookie = Some(zookie);
            }
            Err(error) => {
                self.pending.extend(subjects.iter().cloned());
                self.next_comparison = self.next_comparison.min(Instant::now() + RETRY_PAUSE);
                changes.error = Some(error);
            }
        }
    }
}

fn objects(subjects: &[String]) -> Vec<ObjectRef> {
    let parts = subjects.iter().filter_map(|subject| subject.split_once(':'));
    parts.filter_map(|(object_type, id)| ObjectRef::kept(object_type, id).ok()).collect()
}

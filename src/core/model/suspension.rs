//! Types for suspensions. A *suspension* blocks one subject: every query about it is denied, whatever its relationships
//! say.
//!
//! Only the subject of a query is compared with the suspensions. Relationships are never filtered: without the one that bans
//! it, a suspended subject would get what `viewer - banned` gives to `user:*`.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ObjectRef, Revision, TimestampMs, limits};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SuspensionStart {
    pub index: Revision,
    /// The cluster's time then.
    pub time: TimestampMs,
}

impl fmt::Display for SuspensionStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time =
            i64::try_from(self.time.0 / 1000).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
        match time {
            Some(time) => write!(f, "{time} (index {})", self.index),
            None => write!(f, "index {}", self.index),
        }
    }
}

/// How a suspension concerns the state that a query is asked in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SuspensionStatus {
    /// The subject is suspended in that state: the answer is a denial.
    InState(SuspensionStart),
    /// The subject is suspended now, but was not in the state that is read: there is no answer. An allow would let a suspended
    /// subject in, and a denial would differ from what others answered at the same index.
    AfterState(SuspensionStart),
}

/// Where suspended subjects are looked up.
pub trait SuspensionLookup: fmt::Debug + Send + Sync {
    /// The status of `subject`; `None` if it is not suspended.
    fn status(&self, subject: &ObjectRef) -> Option<SuspensionStatus>;

    /// All subjects that have a status, in no particular order. One may come twice.
    fn subjects(&self) -> Box<dyn Iterator<Item = &ObjectRef> + '_>;
}

/// The suspended subjects of one state of a store. Cheap to copy. It has no default, so that whoever asks the engine must
/// say who is suspended.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(Default))]
pub struct SuspendedSubjects(Option<Arc<dyn SuspensionLookup>>);

impl SuspendedSubjects {
    pub const NONE: Self = Self(None);

    pub fn new(lookup: impl SuspensionLookup + 'static) -> Self {
        Self(Some(Arc::new(lookup)))
    }

    /// Whether this is [`SuspendedSubjects::NONE`].
    pub fn is_none(&self) -> bool {
        self.0.is_none()
    }

    /// The status of `subject`; `None` if it is not suspended.
    pub fn status(&self, subject: &ObjectRef) -> Option<SuspensionStatus> {
        self.0.as_ref()?.status(subject)
    }

    /// All subjects that have a status, in no particular order. One may come twice.
    pub fn subjects(&self) -> impl Iterator<Item = &ObjectRef> {
        self.0.iter().flat_map(|lookup| lookup.subjects())
    }
}

/// A hash map by subject whose copies share what they have in common, so that changing one copy does not copy the whole map.
pub type SubjectMap<V> = rpds::HashTrieMapSync<ObjectRef, V>;

impl SuspensionLookup for SubjectMap<SuspensionStart> {
    fn status(&self, subject: &ObjectRef) -> Option<SuspensionStatus> {
        self.get(subject).copied().map(SuspensionStatus::InState)
    }

    fn subjects(&self) -> Box<dyn Iterator<Item = &ObjectRef> + '_> {
        Box::new(self.keys())
    }
}

/// What the holder of a copy of the suspended subjects is told about them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SuspensionUpdate {
    /// The state that it is about.
    pub index: Revision,
    pub kind: SuspensionUpdateKind,
    /// Subjects, each with the start of its suspension; `None` for those that are not suspended any more.
    pub subjects: Vec<(ObjectRef, Option<SuspensionStart>)>,
}

/// What a [`SuspensionUpdate`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SuspensionUpdateKind {
    /// All that the entry at its index changed.
    Change,
    /// A part of all suspended subjects. More follow.
    Page,
    /// The last such part. Together they replace the copy.
    LastPage,
}

impl SuspensionUpdate {
    /// All who are `suspended` at `index`, in at least one page.
    pub fn pages(index: Revision, suspended: &SuspendedSubjects) -> Vec<Self> {
        let page = |kind, subjects| Self { index, kind, subjects };
        let mut pages = Vec::new();
        let mut subjects = Vec::new();
        for subject in suspended.subjects() {
            if let Some(SuspensionStatus::InState(start)) = suspended.status(subject) {
                subjects.push((subject.clone(), Some(start)));
            }
            if subjects.len() == limits::SUSPENDED_PER_CALL {
                pages.push(page(SuspensionUpdateKind::Page, std::mem::take(&mut subjects)));
            }
        }
        pages.push(page(SuspensionUpdateKind::LastPage, subjects));
        pages
    }

    /// Adds the update's subjects to `copy`, or removes them from it.
    pub fn apply_to(&self, copy: &mut SubjectMap<SuspensionStart>) {
        for (subject, start) in &self.subjects {
            match start {
                Some(start) => copy.insert_mut(subject.clone(), *start),
                None => _ = copy.remove_mut(subject),
            }
        }
    }
}

//! The replicated data behind the *trail*: the cluster's change log, for audits, from
//! [`FeatureLevel::TRAIL`](crate::FeatureLevel::TRAIL) on.
//!
//! Each change that took effect has a `record`, which is written in the same batch as the change and kept as long as
//! its revision is. The `head` describes the whole trail, and stays. This module does not depend on the trail's files
//! or their line format.

mod head;
mod record;

pub use head::{Founding, FoundingKind, MemberAnnouncement, TrailHead};
pub use record::{SchemaDigest, TrailAction, TrailMembers, TrailRecord, TrailStore};

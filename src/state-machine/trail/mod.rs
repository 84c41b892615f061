//! What the state knows of each change that took effect, from [`FeatureLevel::TRAIL`](crate::FeatureLevel::TRAIL) on, for as
//! long as history lasts. Apply writes the `record` in the batch of its change; the `head` stays. Must not know files or lines.

mod head;
mod record;

pub use head::{Founding, FoundingKind, MemberAnnouncement, TrailHead};
pub use record::{SchemaDigest, TrailAction, TrailMembers, TrailRecord, TrailStore};

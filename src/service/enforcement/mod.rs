//! Enforcement points as use cases: a point follows a part of the relationships (`feed`) and is registered (`session`);
//! clients wait until all points decide by a write, and an operator lists and removes points (`administration`).

mod administration;
mod feed;
mod messages;
mod relation_scope;
mod session;
#[cfg(test)]
mod tests;

pub use administration::{PointList, PointStatus};
pub use feed::PointStream;
pub use messages::{Follow, FollowedSchema, NewPoint, PointEvent, PointMessage, PointPosition};
pub use quorate_core::schema::PointLimits;

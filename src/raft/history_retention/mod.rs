//! Limits how long old revisions stay readable.
//!
//! 1. Each node records how far it had applied at which time, and so knows which history may be released: `retention.rs`.
//! 2. The leader proposes a *watermark*. Applying that entry makes the watermark the oldest readable revision, so a node's answer
//!    to an old zookie depends only on what the node has applied: `watermark.rs`.
//! 3. Each node removes the data below the watermark on its own: `collection.rs`.

mod collection;
mod retention;
mod watermark;

pub(crate) use collection::collect;
pub use retention::{HistoryAges, HistoryOptions};
pub(crate) use retention::{Retention, Sample};
pub(crate) use watermark::WatermarkTask;

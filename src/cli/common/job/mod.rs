//! Writes changes that are too many for one write as a *job*: the cluster stages them, and publishes them at their end. No
//! query allows what neither the state before the job nor the state after it allows.

mod client;
mod deletion;
mod gates;
mod load;
mod store_order;

pub use client::{Job, Published, has_jobs, is_lack_of_space};
pub use deletion::{OrderedDeletion, delete_in_order};
pub use gates::{GATE_POLL_INTERVAL, Gates};
pub use load::LoadJobs;
pub use store_order::{MODELS_IN_USE, StoreOrder};

//! Records calls for the audit log: `recorder` decides which ones, and makes their lines; `summary` has the content of
//! the requests.

mod recorder;
pub(super) mod summary;

pub(super) use recorder::{PeerAddress, Recorder, caller, with_token};

//! Runs one node: its data directory, its lifecycle (it waits for a cluster, then is a member), its listeners, and an
//! orderly shutdown.

mod admin;
mod backup;
mod backup_server;
mod data_dir_swap;
mod formation;
mod identity;
mod key_watch;
mod lifecycle;
mod listeners;
mod metric_labels;
mod observer;
mod open_files;
mod peer_listener;
mod point_slots;
mod raft_runtime;
mod recovery;
mod restoration;
mod secrets;
mod serve;
mod serve_error;
mod socket_owner;
mod status;
mod suspension_ends;
mod test_server;
mod trail;

pub use backup_server::BackupServer;
pub use identity::IdentityError;
pub use recovery::{RecoverError, Recovery};
pub use restoration::{Restoration, RestorationError};
pub use secrets::SecretsError;
pub use serve::{Shutdown, serve};
pub use serve_error::ServeError;
pub use test_server::{TestServer, serve_tests};

//! Runs and controls the real processes of a chaos test: their network, disks, clocks and signals. Also has the
//! harness's client for the public API.
//!
//! With root, each node has its own network namespace and file system. Without root, nodes are processes on the
//! loopback interface, and reports name the faults that are impossible. This module does not judge whether answers are
//! right.

mod admin_client;
mod backup;
mod capabilities;
mod cleanup;
mod client;
mod clock;
mod command;
mod convert;
mod disk;
mod edges_and_connectors;
mod file_corruption;
mod formation;
mod key_client;
mod network;
mod node;
mod packet_delay;
mod packet_queue;
mod plan;
mod postgres;
mod reads;
mod regions;
mod resource_usage;
mod scim_client;
mod slow_disk;
mod spare;
mod trail_files;
mod wire;
mod zookie;

pub use admin_client::{LeaseStatus, NodeStatus};
pub use capabilities::Capabilities;
pub use cleanup::sweep;
pub use client::{Client, WatchMessage, WatchStream, failure_of};
pub use clock::Clock;
pub use command::{SystemError, system};
pub use disk::Disk;
pub use edges_and_connectors::Stored;
pub use file_corruption::{Corruption, damage_tables};
pub use formation::{Cluster, ClusterError};
pub use network::{Network, enter_own_network};
pub use node::Node;
pub use packet_delay::{Delay, PacketCounts};
pub use plan::{Plan, SourceLocation};
pub use postgres::Postgres;
pub use regions::Regions;
pub use slow_disk::SlowDisk;
pub use spare::Spare;
pub use zookie::Zookie;

//! The Kafka connector: derives relationships from topics with Debezium's change events or with plain rows. The cluster
//! stores the offsets together with the relationships.

mod address;
mod broker;
mod broker_state;
mod change_batches;
mod column_types;
mod comparison;
mod connector;
mod exported_rows;
mod held_rows;
mod horizons;
mod ingest;
mod initial_load;
mod late_rows;
mod mapping_change;
mod message;
mod newest_messages;
mod offset_range;
mod omitted_values;
mod partition_merge;
mod position;
mod preview;
mod read_only_passes;
mod reload;
mod skipped_deletions;
mod snapshots;
mod tables;
mod tls_tunnel;
mod transactions;
mod verdicts;
mod verify;
mod version_order;

pub use address::Address;
pub use connector::KafkaConnector;
pub use exported_rows::ExportedTable;
pub use mapping_change::{Tested, test_change};
pub use position::Verification;
pub use preview::preview;
pub(crate) use tables::message_keys;
pub use verify::{DatabaseRows, is_kafka, last_verification, record_verification, verify};

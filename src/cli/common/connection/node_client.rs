//! The clients of the services of one node, each with the size of the messages that it accepts.

use quorate_client::internal::NodeChannel;
use quorate_core::model::limits;
use quorate_wire::authzed::v1::experimental_service_client::ExperimentalServiceClient;
use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use quorate_wire::authzed::v1::schema_service_client::SchemaServiceClient;
use quorate_wire::authzed::v1::watch_service_client::WatchServiceClient;
use quorate_wire::openfga::v1::open_fga_service_client::OpenFgaServiceClient;
use quorate_wire::quorate::v1::backup_service_client::BackupServiceClient;
use quorate_wire::quorate::v1::cluster_key_service_client::ClusterKeyServiceClient;
use quorate_wire::quorate::v1::cluster_service_client::ClusterServiceClient;
use quorate_wire::quorate::v1::connector_service_client::ConnectorServiceClient;
use quorate_wire::quorate::v1::consistency_service_client::ConsistencyServiceClient;
use quorate_wire::quorate::v1::edge_service_client::EdgeServiceClient;
use quorate_wire::quorate::v1::filter_service_client::FilterServiceClient;
use quorate_wire::quorate::v1::history_service_client::HistoryServiceClient;
use quorate_wire::quorate::v1::job_service_client::JobServiceClient;
use quorate_wire::quorate::v1::key_service_client::KeyServiceClient;
use quorate_wire::quorate::v1::object_service_client::ObjectServiceClient;
use quorate_wire::quorate::v1::relation_service_client::RelationServiceClient;
use quorate_wire::quorate::v1::schema_plan_service_client::SchemaPlanServiceClient;
use quorate_wire::quorate::v1::schema_shadow_service_client::SchemaShadowServiceClient;
use quorate_wire::quorate::v1::schema_version_service_client::SchemaVersionServiceClient;
use quorate_wire::quorate::v1::store_service_client::StoreServiceClient;
use quorate_wire::quorate::v1::suspension_service_client::SuspensionServiceClient;
use tonic_health::pb::health_client::HealthClient;

use super::openfga_errors::{OpenfgaChannel, keeping_numbers};

/// Largest message of a backup: the list of its files.
const BACKUP_BYTES: usize = 256 << 20;
/// A filter may have as many ids as it can, each as long as it can be, and quoted twice.
const FILTER_BYTES: usize = 4 * limits::FILTER_VALUES * limits::OBJECT_ID_BYTES;
/// A watch sends a whole transaction in one message, and only SpiceDB's own settings limit its size.
const WATCH_MESSAGE_BYTES: usize = 256 << 20;

/// One node: clients for its services, with the key and the deadline in every request.
#[derive(Clone)]
pub struct NodeClient(pub(super) NodeChannel);

pub type OpenfgaClient = OpenFgaServiceClient<OpenfgaChannel>;

impl NodeClient {
    /// A client for checks, lookups and relationships.
    pub fn permissions(self) -> PermissionsServiceClient<NodeChannel> {
        PermissionsServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    /// A client for reading and writing the schema.
    pub fn schema(self) -> SchemaServiceClient<NodeChannel> {
        SchemaServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    /// A client for earlier names of calls, for servers that know only those.
    pub fn experimental(self) -> ExperimentalServiceClient<NodeChannel> {
        ExperimentalServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    /// A client for streams of changes.
    pub fn watches(self) -> WatchServiceClient<NodeChannel> {
        WatchServiceClient::new(self.0).max_decoding_message_size(WATCH_MESSAGE_BYTES)
    }

    pub fn openfga(self) -> OpenfgaClient {
        OpenFgaServiceClient::new(keeping_numbers(self.0)).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    /// A client for plans of schema changes.
    pub fn schema_plans(self) -> SchemaPlanServiceClient<NodeChannel> {
        SchemaPlanServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub fn jobs(self) -> JobServiceClient<NodeChannel> {
        JobServiceClient::new(self.0)
    }

    pub fn cluster_keys(self) -> ClusterKeyServiceClient<NodeChannel> {
        ClusterKeyServiceClient::new(self.0)
    }

    pub fn keys(self) -> KeyServiceClient<NodeChannel> {
        KeyServiceClient::new(self.0)
    }

    pub fn stores(self) -> StoreServiceClient<NodeChannel> {
        StoreServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub fn schema_versions(self) -> SchemaVersionServiceClient<NodeChannel> {
        SchemaVersionServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub fn schema_shadows(self) -> SchemaShadowServiceClient<NodeChannel> {
        SchemaShadowServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    /// A client for floors of consistency.
    pub fn consistency(self) -> ConsistencyServiceClient<NodeChannel> {
        ConsistencyServiceClient::new(self.0)
    }

    pub fn filters(self) -> FilterServiceClient<NodeChannel> {
        FilterServiceClient::new(self.0).max_decoding_message_size(FILTER_BYTES)
    }

    /// A client for the history of writes.
    pub fn history(self) -> HistoryServiceClient<NodeChannel> {
        HistoryServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub fn objects(self) -> ObjectServiceClient<NodeChannel> {
        ObjectServiceClient::new(self.0)
    }

    pub fn relations(self) -> RelationServiceClient<NodeChannel> {
        RelationServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub fn suspensions(self) -> SuspensionServiceClient<NodeChannel> {
        SuspensionServiceClient::new(self.0)
    }

    pub fn edges(self) -> EdgeServiceClient<NodeChannel> {
        EdgeServiceClient::new(self.0)
    }

    /// A client for the sources of connectors.
    pub fn connectors(self) -> ConnectorServiceClient<NodeChannel> {
        ConnectorServiceClient::new(self.0).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub fn backups(self) -> BackupServiceClient<NodeChannel> {
        BackupServiceClient::new(self.0).max_decoding_message_size(BACKUP_BYTES)
    }

    /// A client for gRPC's health checks.
    pub fn health(self) -> HealthClient<NodeChannel> {
        HealthClient::new(self.0)
    }

    /// A client for the members of the cluster.
    pub fn cluster(self) -> ClusterServiceClient<NodeChannel> {
        ClusterServiceClient::new(self.0)
    }
}

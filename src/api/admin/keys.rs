//! The gRPC handler of `quorate.v1.KeyService`: reports the use of API keys on this node, and the other nodes'
//! addresses.

use std::sync::Arc;

use quorate_runtime::security::Keyring;
use quorate_service::ClusterAdmin;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::key_service_server::KeyService;
use tonic::{Request, Response, Status};

use crate::to_status;

/// Serves the use of this node's keys.
pub(crate) struct Keys {
    keyring: Arc<Keyring>,
    cluster: Arc<dyn ClusterAdmin>,
}

impl Keys {
    pub(crate) fn new(keyring: Arc<Keyring>, cluster: Arc<dyn ClusterAdmin>) -> Self {
        Self { keyring, cluster }
    }
}

impl KeyService for Keys {
    async fn list_key_use(
        &self,
        _: Request<wire::ListKeyUseRequest>,
    ) -> Result<Response<wire::ListKeyUseResponse>, Status> {
        let status = self.cluster.status().await.map_err(to_status)?;
        let others = status.members.into_iter().filter(|member| member.node_id != status.node_id);
        let other_nodes = others.map(|member| member.client_address).collect();
        Ok(Response::new(wire::ListKeyUseResponse { other_nodes, ..self.keyring.uses().into_message() }))
    }
}

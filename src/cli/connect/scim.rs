//! The command line's part of a SCIM connector, to which an identity provider pushes users and groups. Has the flags,
//! reads the files that the mapping names, and makes the calls that suspend and resume users.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::consistency::fully_consistent;
use quorate_cli_common::failure::Failure;
use quorate_connect::cluster_api::{ClusterError, ClusterResult};
use quorate_connect::mapping::ScimSettings;
use quorate_connect::scim::{AdoptionApi, BearerTokens, RevocationApi, ScimEndpoint};
use quorate_core::model::ObjectRef;
use quorate_io::{Certificate, TlsFiles};
use quorate_validation::text_format::relationship_syntax::object_to_wire;
use quorate_wire::authzed::v1::{ReadRelationshipsRequest, RelationshipFilter};
use quorate_wire::quorate::v1::{ListSuspensionsRequest, ResumeRequest, SuspendRequest, WaitEnforcedRequest};

use super::source_args::host_name;
use super::{CALL_TIMEOUT, ConnectorClient, explain};

/// What differs between the connectors of one identity provider.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct ScimArgs {
    /// Address to listen on [default: `listen` in the mapping]
    #[arg(long, value_name = "ADDRESS", help_heading = "SCIM")]
    listen: Option<SocketAddr>,
    /// Where other connectors reach this one [default: the address that it listens on, or the name of this machine]
    #[arg(long, value_name = "HOST[:PORT]", help_heading = "SCIM")]
    advertise: Option<String>,
}

impl ScimArgs {
    /// Reads the files that the mapping in `file` names.
    pub(super) fn endpoint(&self, file: &Path, settings: &ScimSettings) -> Result<ScimEndpoint, Failure> {
        let beside = |path: &Path| file.parent().unwrap_or(Path::new("")).join(path);
        let listen = self.listen.unwrap_or(settings.listen);
        if settings.tls.is_none() && !settings.plaintext && !listen.ip().is_loopback() {
            return Err(Failure::usage(format!(
                "without TLS, others on the network could read the token that is sent to {listen}"
            ))
            .hint("add `certificate` and `key` to [scim]; or plaintext = true, if a proxy in front has TLS"));
        }
        let files = settings.tls.as_ref().map(|(chain, key)| TlsFiles {
            certificate: beside(chain),
            key: beside(key),
            ca: None,
        });
        let certificate =
            files.map(Certificate::load).transpose().map_err(|error| Failure::usage(error.to_string()))?;
        let tokens =
            BearerTokens::load(&beside(&settings.token_file)).map_err(|error| Failure::usage(error.to_string()))?;
        let advertise = self.advertise.clone().unwrap_or_else(|| match listen {
            all if all.ip().is_unspecified() => host_name(),
            SocketAddr::V4(one) => one.ip().to_string(),
            SocketAddr::V6(one) => format!("[{}]", one.ip()),
        });
        Ok(ScimEndpoint { listen, advertise, certificate: certificate.map(Arc::new), tokens })
    }
}

impl AdoptionApi for ConnectorClient {
    async fn has_relationships(&self, object_type: &str, relation: &str) -> ClusterResult<bool> {
        let filter = RelationshipFilter {
            resource_type: object_type.to_owned(),
            optional_relation: relation.to_owned(),
            ..RelationshipFilter::default()
        };
        let request = ReadRelationshipsRequest {
            consistency: Some(fully_consistent()),
            relationship_filter: Some(filter),
            optional_limit: 1,
            ..ReadRelationshipsRequest::default()
        };
        let stream = self.0.read(async |node| node.permissions().read_relationships(request.clone()).await).await;
        let first = match stream {
            Ok(mut stream) => stream.message().await.map_err(CallError::in_stream),
            Err(error) => Err(error),
        };
        first.map(|first| first.is_some()).or_else(|error| match error.reason().as_deref() {
            // A mapping may be ahead of the schema.
            Some("UNKNOWN_DEFINITION" | "UNKNOWN_RELATION_OR_PERMISSION") => Ok(false),
            _ => Err(explain(error)),
        })
    }
}

// Each of these calls can be repeated, whatever its outcome was: the connector compares the suspensions with its users.
impl RevocationApi for ConnectorClient {
    async fn suspended(&self, source: &str) -> ClusterResult<Vec<ObjectRef>> {
        let mut request = ListSuspensionsRequest::default();
        let mut subjects = Vec::new();
        loop {
            let page = self.0.read(async |node| node.suspensions().list_suspensions(request.clone()).await).await;
            let page = page.map_err(explain)?;
            let own = page.suspensions.into_iter().filter(|one| one.origin == source && !one.store.is_empty());
            let objects = own.filter_map(|one| one.subject);
            subjects.extend(objects.filter_map(|one| ObjectRef::kept(&one.object_type, &one.object_id).ok()));
            if page.next_page_token.is_empty() {
                return Ok(subjects);
            }
            request.page_token = page.next_page_token;
        }
    }

    async fn suspend(&self, source: &str, subjects: &[ObjectRef]) -> ClusterResult<String> {
        let request = SuspendRequest {
            subjects: subjects.iter().map(object_to_wire).collect(),
            reason: "inactive or deleted at the identity provider".to_owned(),
            origin: source.to_owned(),
            ..SuspendRequest::default()
        };
        let answer = self.0.write_repeatable(async |node| node.suspensions().suspend(request.clone()).await).await;
        Ok(answer.map_err(explain)?.zookie)
    }

    async fn resume(&self, source: &str, subjects: &[ObjectRef]) -> ClusterResult<String> {
        let subjects = subjects.iter().map(object_to_wire).collect();
        let request = ResumeRequest { subjects, all_stores: false, origin: source.to_owned() };
        let answer = self.0.write_repeatable(async |node| node.suspensions().resume(request.clone()).await).await;
        Ok(answer.map_err(explain)?.zookie)
    }

    async fn await_enforced(&self, zookie: &str) -> ClusterResult<()> {
        let request = WaitEnforcedRequest { zookie: zookie.to_owned() };
        let mut found =
            self.0.read(async |node| node.edges().wait_enforced(request.clone()).await).await.map_err(explain)?;
        // A silent node is waited out, which takes longer than a connector's calls may.
        if !found.missing_nodes.is_empty() {
            let timeout = CALL_TIMEOUT + Duration::from_millis(found.max_node_wait_ms);
            let unusable =
                |failure: Failure| ClusterError { message: failure.whole(), is_transient: false, is_denied: false };
            let cluster = self.1.open_for(timeout).map_err(unusable)?;
            let waited = cluster.read(async |node| node.edges().wait_enforced(request.clone()).await).await;
            found = waited.map_err(explain)?;
        }
        if found.enforced {
            return Ok(());
        }
        let nodes = found.missing_nodes.iter().map(|id| format!("node {id}"));
        let missing: Vec<String> = found.missing.iter().cloned().chain(nodes).collect();
        let message = format!("these edges and nodes have not answered: {}", missing.join(", "));
        Err(ClusterError { message, is_transient: true, is_denied: false })
    }
}

//! Registers a connector's source (the external system that it reads) with the cluster: the source's name, and the
//! relations that the source owns because its mapping file writes them.

use std::collections::BTreeSet;

use quorate_core::model::{RelationName, TypeName};
use quorate_wire::quorate::v1 as wire;

use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::mapping::Mapping;

/// Why all rows must be read, for people.
pub(crate) fn reason_text(reason: wire::ReconcileReason) -> &'static str {
    match reason {
        wire::ReconcileReason::Unspecified => "the cluster requires it",
        wire::ReconcileReason::New => "the cluster has no rows yet",
        wire::ReconcileReason::MappingChanged => "the mapping or the keys of its tables were changed",
        wire::ReconcileReason::SourceChanged => "another database or topic is used than before",
        wire::ReconcileReason::ClusterRestored => "the cluster was restored",
    }
}

/// The relations of a mapping, for the cluster.
pub(crate) fn relations(mapping: &Mapping) -> Vec<wire::SourceRelation> {
    let relation = |(object_type, relation): (TypeName, RelationName)| wire::SourceRelation {
        object_type: String::from(object_type),
        relation: String::from(relation),
    };
    mapping.relations().into_iter().map(relation).collect()
}

/// Makes the source the owner of all relations of the mapping.
pub async fn register<C: ConnectorApi>(cluster: &C, mapping: &Mapping) -> Result<(), ConnectorError> {
    register_again(cluster, mapping, &mut false).await.map(drop)
}

/// The same for a connector that tries repeatedly. Once `is_registered`, a source that was removed does not come back by
/// itself. Returns all sources, as they were before; none if the key may not list them.
pub(crate) async fn register_again<C: ConnectorApi>(
    cluster: &C,
    mapping: &Mapping,
    is_registered: &mut bool,
) -> Result<Vec<wire::Source>, ConnectorError> {
    let source = mapping.source().to_owned();
    // Lists all sources, since asking for an unknown name is an error.
    let all = match cluster.list(wire::ListSourcesRequest::default()).await {
        Ok(listed) => listed.sources,
        // The key has only the scope `connect`: whoever created it has registered the source.
        Err(error) if error.is_denied => return Ok(Vec::new()),
        Err(error) => return Err(error.into()),
    };
    let known = all.iter().find(|known| known.name == source);
    if known.is_none() && *is_registered {
        return Err(ConnectorError::Later(format!(
            "the source {source} was removed from the cluster; to have it again, restart this connector"
        )));
    }
    let name = |relation: &wire::SourceRelation| format!("{}#{}", relation.object_type, relation.relation);
    let relations = relations(mapping);
    let wanted: BTreeSet<String> = relations.iter().map(name).collect();
    let owned = known.map(|known| known.relations.iter().map(name).collect::<BTreeSet<String>>());
    if owned.as_ref() != Some(&wanted) {
        cluster.register(wire::RegisterSourceRequest { source, relations }).await.map_err(|error| {
            if error.is_transient {
                ConnectorError::from(error)
            } else {
                ConnectorError::Setup(format!(
                    "the source cannot be given {}: {error}",
                    wanted.into_iter().collect::<Vec<_>>().join(", ")
                ))
            }
        })?;
    }
    *is_registered = true;
    Ok(all)
}

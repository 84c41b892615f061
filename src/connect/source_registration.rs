//! Registers a connector's source (the external system that it reads) with the cluster: the source's name, and the
//! relations that the source owns because its mapping file writes them.
//!
//! A change of these relations interrupts the active connector. So a connector changes them only while it holds the source, and a
//! standby with an edited mapping leaves the active connector alone.

use std::collections::BTreeSet;

use quorate_core::model::{RelationName, TypeName, limits};
use quorate_wire::quorate::v1 as wire;

use crate::cluster_api::{ClusterError, ConnectorApi};
use crate::error::ConnectorError;
use crate::mapping::Mapping;
use crate::mapping_change::{test_against_schema, with_other_mapping};
use crate::source_lease::{SourceClaim, SourceLease};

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

/// Makes the source the owner of all relations of the mapping, whoever holds the source.
pub async fn register<C: ConnectorApi>(cluster: &C, mapping: &Mapping) -> Result<(), ConnectorError> {
    let Some(registration) = Registration::read(cluster, mapping).await? else { return Ok(()) };
    // A source that was only registered has no lineage, and no rows that a mistake could remove.
    if registration.outdated().is_some_and(|known| !known.lineage.is_empty()) {
        test_against_schema(cluster, mapping).await?;
    }
    if registration.known().is_none() || registration.outdated().is_some() {
        registration.register(cluster).await?;
    }
    Ok(())
}

/// The relations that a mapping needs, and those that the cluster has registered.
pub(crate) struct Registration {
    mapping: Mapping,
    source: String,
    relations: Vec<wire::SourceRelation>,
    /// All sources of the store; none if the key may not list them.
    pub(crate) sources: Vec<wire::Source>,
}

impl Registration {
    /// Begins an attempt of a connector. Registers a new source; but once `is_registered`, a source that was removed does not come
    /// back by itself. At the start of a standby, fails if the standby could not register its relations when it takes over.
    pub(crate) async fn prepare<C: ConnectorApi>(
        cluster: &C,
        mapping: &Mapping,
        is_registered: &mut bool,
    ) -> Result<Self, ConnectorError> {
        let Some(registration) = Self::read(cluster, mapping).await? else { return Ok(Self::new(mapping, Vec::new())) };
        if registration.known().is_none() {
            if *is_registered {
                return Err(ConnectorError::Later(format!(
                    "the source {} was removed from the cluster; to have it again, restart this connector",
                    registration.source
                )));
            }
            registration.register(cluster).await?;
        } else if !*is_registered && registration.outdated().is_some_and(|known| known.held) {
            registration.check(cluster).await?;
        }
        *is_registered = true;
        Ok(registration)
    }

    /// Opens the source with the digest of the mapping. If the mapping has other relations than the source, first takes the
    /// lease, and then registers these relations. Until the process `has_opened` the source, a changed mapping must fit the schema.
    pub(crate) async fn open<'c, C: ConnectorApi>(
        &self,
        cluster: &'c C,
        claim: &SourceClaim,
        digest: Vec<u8>,
        lineage: String,
        has_opened: &mut bool,
    ) -> Result<(SourceLease<'c, C>, wire::SourceOpened), ConnectorError> {
        if !*has_opened && with_other_mapping(&self.sources, &self.source, &digest).is_some() {
            test_against_schema(cluster, &self.mapping).await?;
        }
        if let Some(known) = self.outdated() {
            // The stored digest and lineage, so that a refused registration causes no reconcile. A source that was only registered
            // has none, and an empty lineage would make the real one count as another source.
            let (first_digest, first_lineage) =
                if known.lineage.is_empty() { (&digest, &lineage) } else { (&known.mapping, &known.lineage) };
            let (lease, _) =
                SourceLease::open(cluster, claim, first_digest.clone(), first_lineage.clone(), Vec::new()).await?;
            if let Err(refusal) = self.register(cluster).await {
                lease.release().await;
                return Err(refusal);
            }
        }
        let (mut lease, opened) = SourceLease::open(cluster, claim, digest, lineage, self.relations.clone()).await?;
        // A key that may not list the source learns of a change only now. The reload that is due has not removed anything yet.
        let is_changed = opened.reasons().any(|reason| reason == wire::ReconcileReason::MappingChanged);
        if is_changed
            && !*has_opened
            && self.known().is_none()
            && let Err(refusal) = test_against_schema(cluster, &self.mapping).await
        {
            lease.release().await;
            return Err(refusal);
        }
        *has_opened = true;
        if claim.max_silence_ms.is_some() {
            // Sets the limit now, since the first rows may be long in coming.
            lease.wait_for(String::new()).await?;
        }
        Ok((lease, opened))
    }

    /// The source, unless it was new.
    pub(crate) fn known(&self) -> Option<&wire::Source> {
        self.sources.iter().find(|known| known.name == self.source)
    }

    fn new(mapping: &Mapping, sources: Vec<wire::Source>) -> Self {
        let relation = |(object_type, relation): (TypeName, RelationName)| wire::SourceRelation {
            object_type: String::from(object_type),
            relation: String::from(relation),
        };
        let relations = mapping.relations().into_iter().map(relation).collect();
        Self { mapping: mapping.clone(), source: mapping.source().to_owned(), relations, sources }
    }

    /// `None` if the key has only the scope `connect`: whoever created that key has registered the source.
    async fn read<C: ConnectorApi>(cluster: &C, mapping: &Mapping) -> Result<Option<Self>, ConnectorError> {
        // Lists all sources, since asking for an unknown name is an error.
        match cluster.list(wire::ListSourcesRequest::default()).await {
            Ok(listed) => Ok(Some(Self::new(mapping, listed.sources))),
            Err(error) if error.is_denied => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The source, if it owns other relations than those of the mapping.
    fn outdated(&self) -> Option<&wire::Source> {
        self.known().filter(|known| names(&known.relations) != names(&self.relations))
    }

    async fn register<C: ConnectorApi>(&self, cluster: &C) -> Result<(), ConnectorError> {
        let request = wire::RegisterSourceRequest { source: self.source.clone(), relations: self.relations.clone() };
        cluster.register(request).await.map(drop).map_err(|error| self.failure(error))
    }

    /// Fails if the cluster would refuse the registration. Changes nothing.
    async fn check<C: ConnectorApi>(&self, cluster: &C) -> Result<(), ConnectorError> {
        let wanted = names(&self.relations);
        let max_allowed = limits::RELATIONS_PER_SOURCE;
        if !(1..=max_allowed).contains(&wanted.len()) {
            return Err(self.refusal(&format!("a source owns 1 to {max_allowed} relations, not {}", wanted.len())));
        }
        for other in self.sources.iter().filter(|other| other.name != self.source) {
            if let Some(relation) = names(&other.relations).intersection(&wanted).next() {
                let owner = &other.name;
                return Err(self.refusal(&format!(
                    "{relation} belongs to the source {owner}; only one source can own a relation"
                )));
            }
        }
        // A dry run: every node refuses too many relations, but only after it has checked the key's scopes and types.
        let object_type = &self.relations[0].object_type;
        let filler =
            |number| wire::SourceRelation { object_type: object_type.clone(), relation: format!("dry_run_{number}") };
        let relations = self.relations.iter().cloned().chain((0..=max_allowed).map(filler)).collect();
        match cluster.register(wire::RegisterSourceRequest { source: self.source.clone(), relations }).await {
            Err(error) if error.is_denied || error.is_transient => Err(self.failure(error)),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn failure(&self, error: ClusterError) -> ConnectorError {
        if error.is_transient { error.into() } else { self.refusal(&error.message) }
    }

    fn refusal(&self, reason: &str) -> ConnectorError {
        let relations = Vec::from_iter(names(&self.relations)).join(", ");
        ConnectorError::Setup(format!("the source cannot be given {relations}: {reason}"))
    }
}

fn names(relations: &[wire::SourceRelation]) -> BTreeSet<String> {
    relations.iter().map(|relation| format!("{}#{}", relation.object_type, relation.relation)).collect()
}

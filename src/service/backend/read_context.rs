//! The read context of a request: the store, a view (a read-only snapshot at one revision), the time, and the schema.
//! `contexts.rs` determines each of them once; the services then work with the [`ReadContext`].

use std::sync::Arc;

use quorate_consistency::{RaisedFloor, Zookie};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckContext;
use quorate_core::model::{
    Error, ErrorCode, ObjectRef, Revision, Rollout, RolloutBy, SchemaReleases, SchemaVersionId, StoreId,
    SuspendedSubjects, TimeBounds, TimestampMs,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::SilentSources;
use quorate_storage::store::ReadView;

use crate::schema_cache::{ReadySchema, SchemaCache};

/// Clients can name any model of OpenFGA in a check. So many of the newest are taken to be in use.
const MODELS_IN_USE: usize = 8;

/// The data that an answer is computed from.
#[derive(Clone)]
pub(crate) struct ReadContext {
    pub(crate) store: StoreId,
    pub(crate) view: Arc<dyn ReadView>,
    pub(crate) zookie: Zookie,
    /// The time by which relationships have certainly expired.
    pub(crate) now: TimestampMs,
    /// The time of whatever can allow. It begins at `now`.
    pub(crate) time_bounds: TimeBounds,
    /// The floor that made the request stricter.
    pub(crate) raised: Option<RaisedFloor>,
    /// The subjects that are suspended in this state.
    pub(crate) suspended: SuspendedSubjects,
    /// The sources that no answer about permissions may depend on.
    pub(crate) silent: SilentSources,
    /// Whether the request names this very state.
    pub(super) is_exact: bool,
    pub(super) schemas: Arc<SchemaCache>,
    /// The other schema versions of the store, at this state.
    pub(super) releases: Option<Arc<SchemaReleases>>,
    /// The version that the request names.
    pub(super) pinned: Option<SchemaChoice>,
}

/// A version of the schema that evaluates a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SchemaChoice {
    Active,
    /// The version kept by the entry at this revision.
    Kept(Revision),
    /// The model written by the entry at this revision, in a store whose language has models.
    Model(Revision),
}

impl ReadContext {
    /// What `expand` gives for the present time. A tree cannot show that a relationship may have expired, and its reader may
    /// take it for a grant or for a ban; so while a jump of the clock is distrusted, both times must give the same.
    pub(crate) fn certain_tree<T: PartialEq>(
        &self,
        expand: impl Fn(TimestampMs) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let tree = expand(self.time_bounds.earliest)?;
        if self.time_bounds.is_exact() || tree == expand(self.time_bounds.latest)? {
            return Ok(tree);
        }
        let message = "the clock of this node has jumped, and the tree has a relationship that expires between the two \
                       times: ask another node, or see `quorate cluster status`";
        Err(Error::new(ErrorCode::Unavailable, message))
    }

    /// What the engine needs besides a query with this context.
    pub(crate) fn check_context(&self, context: CaveatContext) -> CheckContext {
        CheckContext { now: self.time_bounds, context, suspended: self.suspended.clone() }
    }

    /// The active schema, or the version that the request names, ready for use. Reads storage and may compile: not
    /// for network threads.
    pub(crate) fn schema(&self) -> Result<Arc<ReadySchema>, Error> {
        self.ready(self.pinned.unwrap_or(SchemaChoice::Active))
    }

    /// The schema that is in force, whatever the request names.
    pub(crate) fn active_schema(&self) -> Result<Arc<ReadySchema>, Error> {
        self.ready(SchemaChoice::Active)
    }

    /// The active schema, if it is ready already and no other version applies. Neither compiles nor waits for a
    /// compilation.
    pub(crate) fn sole_cached_schema(&self) -> Option<Arc<ReadySchema>> {
        let others = self.pinned.is_some() || self.rollout().is_some();
        if others { None } else { self.cached_schema(SchemaChoice::Active) }
    }

    /// A version, ready for use: see [`ReadContext::schema`].
    pub(crate) fn ready(&self, version: SchemaChoice) -> Result<Arc<ReadySchema>, Error> {
        let ready = match version {
            SchemaChoice::Active => self.schemas.active(self.store, self.view.as_ref()),
            SchemaChoice::Kept(kept_at) => self.schemas.kept(self.store, self.view.as_ref(), kept_at),
            SchemaChoice::Model(at) => self.schemas.model(self.store, self.view.as_ref(), at),
        }?;
        if Mutant::StaleSchema.is_on() {
            crate::mutants::note_schema(&ready);
        }
        Ok(ready)
    }

    /// A version, if it is ready already. Neither compiles nor waits for a compilation.
    pub(crate) fn cached_schema(&self, version: SchemaChoice) -> Option<Arc<ReadySchema>> {
        match version {
            SchemaChoice::Active => self.schemas.cached_active(self.store, self.view.as_ref()),
            SchemaChoice::Kept(kept_at) => self.schemas.cached_kept(self.store, self.view.as_ref(), kept_at),
            SchemaChoice::Model(at) => self.schemas.cached_model(self.store, at),
        }
    }

    /// The version with this id, if it is kept at this state, released or not.
    pub(crate) fn kept(&self, id: SchemaVersionId) -> Option<SchemaChoice> {
        self.releases.as_ref()?.kept(id).map(|kept| SchemaChoice::Kept(kept.kept_at))
    }

    /// The version that evaluates a check.
    pub(crate) fn version_of_check(&self, resource: &ObjectRef, subject: &ObjectRef) -> SchemaChoice {
        self.chosen(|rollout| rollout.covers_check(resource, subject))
    }

    /// The version that evaluates a list for one object: what a subject may do, or who may do something with a
    /// resource. If the list has a [`Self::division`], this version alone does not suffice.
    pub(crate) fn version_of_list(&self, asked_for: &ObjectRef) -> SchemaChoice {
        self.chosen(|rollout| rollout.has(asked_for))
    }

    /// The rollout that divides a list of subjects or of resources, with the active and the new version.
    pub(crate) fn division(&self, listed: RolloutBy) -> Option<(Rollout, [SchemaChoice; 2])> {
        let (rollout, new) = self.rollout().filter(|_| self.pinned.is_none())?;
        rollout.divides_list_of(listed).then_some((rollout, [SchemaChoice::Active, new]))
    }

    fn chosen(&self, is_in: impl Fn(&Rollout) -> bool) -> SchemaChoice {
        if let Some(pinned) = self.pinned {
            return pinned;
        }
        let rolled_out = self.rollout().filter(|(rollout, _)| is_in(rollout));
        let rolled_out = if Mutant::WrongVersion.is_on() { self.rollout().xor(rolled_out) } else { rolled_out };
        rolled_out.map_or(SchemaChoice::Active, |(_, version)| version)
    }

    /// The same read context, but `version` evaluates everything, and `view` shows the state.
    pub(crate) fn pinned_to(self, version: SchemaChoice, view: Arc<dyn ReadView>) -> Self {
        Self { view, pinned: Some(version), ..self }
    }

    /// The version that the request names.
    pub(crate) fn pinned(&self) -> Option<SchemaChoice> {
        self.pinned
    }

    /// The version that is being rolled out.
    pub(crate) fn rollout(&self) -> Option<(Rollout, SchemaChoice)> {
        let rollout = self.releases.as_ref()?.rollout?;
        Some((rollout, self.kept(rollout.version)?))
    }

    /// The schemas that may evaluate a check: the active one, the released ones, one that is being rolled out, and the newest
    /// models. Reads storage and may compile.
    pub(crate) fn versions_in_use(&self) -> Result<Vec<Arc<ReadySchema>>, Error> {
        let kept = self.releases().into_iter().flat_map(|releases| &releases.kept);
        let mut versions = vec![SchemaChoice::Active];
        versions.extend(kept.filter(|kept| kept.released).map(|kept| SchemaChoice::Kept(kept.kept_at)));
        versions.extend(self.rollout().map(|(_, version)| version));
        let models = self.view.metadata().models().list(Revision::new(u64::MAX), MODELS_IN_USE)?;
        versions.extend(models.iter().map(|model| SchemaChoice::Model(model.schema.revision)));
        versions.into_iter().map(|version| self.ready(version)).collect()
    }

    /// The schema versions of the store beside the active one.
    pub(crate) fn releases(&self) -> Option<&SchemaReleases> {
        self.releases.as_deref()
    }

    /// The revision by which apply knows the versions that validated a relationship: that of the active schema,
    /// `schema`, or, if later, the one since when another version applies too.
    pub(crate) fn validation_revision(&self, schema: Option<Revision>) -> Option<Revision> {
        let stricter_since = self.releases.as_ref().map(|releases| releases.stricter_since);
        schema.map(|schema| schema.max(stricter_since.unwrap_or_default()))
    }
}

//! Builds the read context of a request: the store, a view (a read-only snapshot at one revision), the time, and the
//! schema. Each is determined once, and only here; the services then work with the [`ReadContext`].
//!
//! A floor is the minimum consistency level of an object type, and can *raise* the level of a request. A view is
//! checked against the floors that this node had applied when the view was ready, not when the request began to wait.
//! So an answer at an index meets every floor that was set up to this index.

use std::sync::Arc;

use quorate_consistency::{AnswerTypes, RaisedFloor, Requirement, ViewRequirements, Zookie, require_complete};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckContext;
use quorate_core::model::{
    Error, ErrorCode, ObjectRef, Revision, Rollout, SchemaReleases, SchemaVersionId, StoreId, SuspendedSubjects,
    TimeBounds, TimestampMs,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::SilentSources;
use quorate_runtime::request_attributes::{note_consistency, note_view};
use quorate_storage::store::ReadView;

use super::freshness::staleness_requirement;
use super::{Backend, ReadPath};
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::schema_cache::{ReadySchema, SchemaCache};
use crate::{Call, Consistency};

/// Attempts to take a view that meets the floors and the zookies.
const ATTEMPTS: usize = 5;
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
    schemas: Arc<SchemaCache>,
    /// The other schema versions of the store, at this state.
    releases: Option<Arc<SchemaReleases>>,
    /// The version that the request names.
    pinned: Option<SchemaChoice>,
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
    /// resource.
    pub(crate) fn version_of_list(&self, asked_for: &ObjectRef) -> SchemaChoice {
        self.chosen(|rollout| rollout.has(asked_for))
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

impl Backend {
    /// A read context that meets `requirement`, and the staleness bound of the request. It trusts no read lease.
    pub(crate) async fn read_context(&self, call: Call, requirement: Requirement) -> Result<ReadContext, Error> {
        self.unraised_read_context(call, requirement, ReadPath::Leader).await
    }

    /// A read context whose consistency no floor makes stricter.
    async fn unraised_read_context(
        &self,
        call: Call,
        requirement: Requirement,
        path: ReadPath<'_>,
    ) -> Result<ReadContext, Error> {
        let views = self.views()?;
        let beside = staleness_requirement(call.staleness);
        // A read whose message has no mode may take any state, unless its headers ask for more.
        let is_raised = call.is_full && requirement == Requirement::MinimizeLatency;
        let requirement = if is_raised { Requirement::FullyConsistent } else { requirement };
        let requirements = ViewRequirements::unraised(requirement, beside, views.ceiling());
        let view = self.view(call, &requirements, path).await?;
        self.with_version(call, requirement, view, None).await
    }

    /// A read context as fresh as the client asks for. No floor applies: the answer is about no objects.
    pub(crate) async fn read_context_as_asked(
        &self,
        call: Call,
        consistency: &Consistency,
    ) -> Result<ReadContext, Error> {
        self.unraised_read_context(call, self.requirement(call, consistency).await?, ReadPath::Local).await
    }

    /// A read context as fresh as the client asks for, and as the floors of the objects that the answer is about
    /// demand, unless the call is declared to be about the past.
    pub(crate) async fn read_context_about(
        &self,
        call: Call,
        consistency: &Consistency,
        scope: AnswerTypes<'_>,
        path: ReadPath<'_>,
    ) -> Result<ReadContext, Error> {
        if call.past.is_declared {
            return Box::pin(self.read_context_as_asked(call, consistency)).await;
        }
        let views = self.views()?;
        let requirement = self.requirement(call, consistency).await?;
        let beside = staleness_requirement(call.staleness);
        let mut floors = views.floors(call.store);
        for _ in 0..ATTEMPTS {
            let requirements = ViewRequirements::raised(&floors, &scope, requirement, beside, views.ceiling())?;
            let view = self.view(call, &requirements, path).await;
            let view = view.map_err(|error| explain(error, requirements.raised.as_ref()))?;
            let now = views.floors(call.store);
            let is_met = now.version == floors.version
                || ViewRequirements::raised(&now, &scope, requirement, beside, views.ceiling())?.steps
                    == requirements.steps;
            if is_met {
                return self.with_version(call, requirement, view, requirements.raised).await;
            }
            floors = now;
        }
        const MESSAGE: &str = "the floors kept changing while this request waited; try again";
        Err(Error::new(ErrorCode::Unavailable, MESSAGE))
    }

    /// The read context of a stream, and the position after which it continues. A cursor names an exact state, whatever
    /// consistency the request has. The first page met the floors of its time, and the later pages keep its state.
    pub(crate) async fn resume_stream(
        &self,
        call: Call,
        consistency: &Consistency,
        cursor: Option<&str>,
        digest: Digest,
        scope: AnswerTypes<'_>,
    ) -> Result<(ReadContext, Option<StreamPosition>), Error> {
        let Some(token) = cursor else {
            return Ok((self.read_context_about(call, consistency, scope, ReadPath::Local).await?, None));
        };
        let cursor = Cursor::decode(token)?;
        cursor.belongs(self.lineage()?, digest)?;
        let read_context = self.read_context(call, Requirement::AtExactSnapshot(cursor.revision)).await?;
        Ok((read_context, Some(cursor.after)))
    }

    /// The read context at an earlier revision; `None` if history does not go back that far.
    pub(crate) async fn earlier_read_context(
        &self,
        call: Call,
        read_context: &ReadContext,
        at: Revision,
    ) -> Result<Option<ReadContext>, Error> {
        match self.views()?.view(read_context.store, Requirement::AtExactSnapshot(at), call.deadline).await {
            Ok(view) => self.read_context_from_view(call, view, None).map(Some),
            Err(error) if error.code == ErrorCode::RevisionExpired => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The read context of a request that may name a version. This node may lack the entry that released it: unless the
    /// request names an exact state, the latest one is tried before the request is refused.
    async fn with_version(
        &self,
        call: Call,
        requirement: Requirement,
        view: Arc<dyn ReadView>,
        raised: Option<RaisedFloor>,
    ) -> Result<ReadContext, Error> {
        if let Requirement::AtExactSnapshot(at) = requirement {
            require_complete(self.views()?.key_values(), call.store, at)?;
        }
        let read_context = match self.read_context_from_view(call, view, raised.clone()) {
            Err(error)
                if error.code == ErrorCode::UnknownSchemaVersion
                    && !matches!(requirement, Requirement::AtExactSnapshot(_) | Requirement::FullyConsistent) =>
            {
                let views = self.views()?;
                let latest = views.view(call.store, Requirement::FullyConsistent, call.deadline).await?;
                note_view(latest.revision().index());
                self.read_context_from_view(call, latest, raised)
            }
            read_context => read_context.map(|read_context| ReadContext {
                is_exact: matches!(requirement, Requirement::AtExactSnapshot(_)),
                ..read_context
            }),
        };
        // The deletion may be newer than the view.
        if read_context.as_ref().is_err_and(|error| error.code == ErrorCode::StoreGone) {
            self.await_stable_state(call.deadline).await?;
        }
        read_context
    }

    fn read_context_from_view(
        &self,
        call: Call,
        view: Arc<dyn ReadView>,
        raised: Option<RaisedFloor>,
    ) -> Result<ReadContext, Error> {
        // A node that returns a view knows every deletion and every seal of a store up to it.
        self.require_store(call)?;
        let zookie = self.zookie(call.store, view.revision())?;
        let time_bounds = call.past.at.map_or(self.views()?.time_bounds(), TimeBounds::from);
        let releases = view.metadata().releases()?;
        let pinned = call.version.map(|id| released(id, releases.as_deref(), view.revision())).transpose()?;
        let suspended = self.views()?.suspensions().subjects(call.store, view.revision(), false);
        let silent = self.silent_sources(call, view.revision())?;
        Ok(ReadContext {
            store: call.store,
            view,
            zookie,
            now: time_bounds.earliest,
            time_bounds,
            raised,
            suspended,
            silent,
            is_exact: false,
            schemas: Arc::clone(&self.schemas),
            releases,
            pinned,
        })
    }

    /// A view that satisfies all of `requirements`, and includes the zookies of the call unless it is of one exact state.
    async fn view(
        &self,
        call: Call,
        requirements: &ViewRequirements,
        path: ReadPath<'_>,
    ) -> Result<Arc<dyn ReadView>, Error> {
        note_consistency(strictest(&requirements.steps));
        let is_exact = matches!(requirements.steps.last(), Some(Requirement::AtExactSnapshot(_)));
        let at_least = if is_exact { Revision::ZERO } else { call.at_least };
        let ignores_zookies = Mutant::LeaseIgnoresZookie.is_on() || Mutant::SkipWait.is_on();
        let at_least = if ignores_zookies { Revision::ZERO } else { at_least };
        for _ in 0..ATTEMPTS {
            let mut view = None;
            for step in &requirements.steps {
                view = Some(self.view_by(call, *step, path).await?);
            }
            let view = view.expect("there is at least one step");
            if view.revision() >= at_least {
                note_view(view.revision().index());
                return Ok(view);
            }
            // The applied state only grows, so the next view has the zookies.
            Box::pin(self.await_zookies(call)).await?;
        }
        Err(Error::new(
            ErrorCode::Unavailable,
            format!("this node has not applied revision {at_least}; ask another node"),
        ))
    }
}

/// The version that a client names. It must be released.
fn released(id: SchemaVersionId, releases: Option<&SchemaReleases>, at: Revision) -> Result<SchemaChoice, Error> {
    let message = match releases.and_then(|releases| releases.kept(id)) {
        Some(kept) if kept.released => return Ok(SchemaChoice::Kept(kept.kept_at)),
        Some(_) => format!(
            "version {id} of the schema is not released, so no request can name it; release it with `quorate schema release \
             {id}`"
        ),
        None => match releases.and_then(|releases| releases.retired(id)) {
            Some(retired) => format!(
                "version {id} of the schema was retired at index {}: name another version, or none to use the active \
                 one",
                retired.retired_at
            ),
            None => format!(
                "no version {id} of the schema is released at index {at}; `quorate schema versions` lists those that are"
            ),
        },
    };
    Err(Error::new(ErrorCode::UnknownSchemaVersion, message).with("schema_version", id))
}

/// The name of the demanded consistency: with several steps, that of the most expensive one.
fn strictest(steps: &[Requirement]) -> &'static str {
    let name = |step: &Requirement| match step {
        Requirement::FullyConsistent => (5, "full"),
        Requirement::MaxLag(_) => (4, "max_lag"),
        Requirement::AtExactSnapshot(_) => (3, "exact"),
        Requirement::AtLeastAsFresh(_) => (2, "fresh"),
        Requirement::MaxStaleness { .. } => (1, "max_staleness"),
        Requirement::MinimizeLatency => (0, "minimize"),
    };
    steps.iter().map(name).max().map_or("none", |(_, name)| name)
}

/// Adds the floor to an error, so that a client that asked for little sees why more was needed.
fn explain(mut error: Error, raised: Option<&RaisedFloor>) -> Error {
    if let Some(RaisedFloor { to, by }) = raised {
        error.message = format!("{} (the floor of `{by}` raised the request to {to})", error.message);
    }
    error
}

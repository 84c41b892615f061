//! Builds the [`ReadContext`] of a request. Each way has its own name, so that no caller can forget a rule:
//!
//! | method | for | trusts a read lease | floors | later suspensions |
//! |---|---|---|---|---|
//! | `read_context` | writes and administration | no | no | no |
//! | `context_without_floors` | the schema | yes | no | no |
//! | `context_with_floors` | relationships | by [`ReadPath`] | yes | no |
//! | `context_for_permissions` | checks, lookups, expansions and filters | by [`ReadPath`] | yes | yes |
//!
//! A floor is the minimum consistency level of an object type, and can *raise* the level of a request. A view is
//! checked against the floors that this node had applied when the view was ready, not when the request began to wait.
//! So an answer at an index meets every floor that was set up to this index.

use std::sync::Arc;

use quorate_consistency::{AnswerTypes, RaisedFloor, Requirement, ViewRequirements, require_complete};
use quorate_core::model::{Error, ErrorCode, Revision, SchemaReleases, SchemaVersionId, StoreName, TimeBounds};
use quorate_core::mutant::Mutant;
use quorate_core::text_encoding::ShellCommand;
use quorate_runtime::request_attributes::{note_consistency, note_view};
use quorate_storage::store::ReadView;

use super::freshness::staleness_requirement;
use super::{Backend, QueryState, ReadContext, ReadPath, SchemaChoice};
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::{Call, Consistency};

/// Attempts to take a view that meets the floors and the zookies.
const ATTEMPTS: usize = 5;

impl Backend {
    /// A read context that meets `requirement`, and the staleness bound of the request. It trusts no read lease.
    pub(crate) async fn read_context(&self, call: Call, requirement: Requirement) -> Result<ReadContext, Error> {
        self.context_at(call, requirement, ReadPath::Leader).await
    }

    /// A read context whose consistency no floor makes stricter.
    async fn context_at(&self, call: Call, requirement: Requirement, path: ReadPath<'_>) -> Result<ReadContext, Error> {
        let views = self.views()?;
        let beside = staleness_requirement(call.staleness);
        let requirement = call.strengthen(requirement);
        let requirements = ViewRequirements::unraised(requirement, beside, views.ceiling());
        let view = self.view(call, &requirements, path).await?;
        self.with_version(call, requirement, view, None).await
    }

    /// A read context as fresh as the client asks for. No floor applies: the answer is about no objects.
    pub(crate) async fn context_without_floors(
        &self,
        call: Call,
        consistency: &Consistency,
    ) -> Result<ReadContext, Error> {
        self.context_at(call, self.requirement(call, consistency).await?, ReadPath::Local).await
    }

    /// A read context as fresh as the client asks for, and as the floors of the objects that the answer is about
    /// demand, unless the call is declared to be about the past.
    pub(crate) async fn context_with_floors(
        &self,
        call: Call,
        consistency: &Consistency,
        scope: AnswerTypes<'_>,
        path: ReadPath<'_>,
    ) -> Result<ReadContext, Error> {
        if call.past.is_declared {
            return Box::pin(self.context_without_floors(call, consistency)).await;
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

    /// The read context of a check, lookup, expansion or filter about objects of these types.
    pub(crate) async fn context_for_permissions(
        &self,
        call: Call,
        QueryState { consistency, contextual }: QueryState<'_>,
        types: AnswerTypes<'_>,
        path: ReadPath<'_>,
    ) -> Result<ReadContext, Error> {
        let read_context = self.context_with_floors(call, consistency, types, path).await?;
        let read_context = self.with_later_suspensions(call, read_context).await?;
        self.with_contextual(call, read_context, contextual).await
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
            return Ok((self.context_with_floors(call, consistency, scope, ReadPath::Local).await?, None));
        };
        let cursor = Cursor::decode(token)?;
        cursor.belongs(self.lineage()?, digest)?;
        let read_context = self.read_context(call, Requirement::AtExactSnapshot(cursor.revision)).await?;
        Ok((read_context, Some(cursor.after)))
    }

    /// The read context at an earlier revision; `None` if history does not go back that far.
    pub(crate) async fn earlier_read_context(&self, call: Call, at: Revision) -> Result<Option<ReadContext>, Error> {
        match self.views()?.view(call.store, Requirement::AtExactSnapshot(at), call.deadline).await {
            Ok(view) => self.assemble(call, view, None).map(Some),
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
        let read_context = match self.assemble(call, view, raised.clone()) {
            Err(error)
                if error.code == ErrorCode::UnknownSchemaVersion
                    && !matches!(requirement, Requirement::AtExactSnapshot(_) | Requirement::FullyConsistent) =>
            {
                let views = self.views()?;
                let latest = views.view(call.store, Requirement::FullyConsistent, call.deadline).await?;
                note_view(latest.revision().index());
                self.assemble(call, latest, raised)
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

    fn assemble(&self, call: Call, view: Arc<dyn ReadView>, raised: Option<RaisedFloor>) -> Result<ReadContext, Error> {
        // A node that returns a view knows every deletion and every seal of a store up to it.
        self.require_store(call)?;
        let zookie = self.zookie(call.store, view.revision())?;
        let time_bounds = call.past.at.map_or(self.views()?.time_bounds(), TimeBounds::from);
        let releases = view.metadata().releases()?;
        let pinned = call
            .version
            .map(|id| released(id, releases.as_deref(), view.revision(), || self.suggested_name(call.store)))
            .transpose()?;
        let suspended = self.views()?.suspensions().subjects(call.store, view.revision(), false);
        let silent = self.with_gates(self.silent_sources(call, view.revision())?, call.store, view.revision())?;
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
fn released(
    id: SchemaVersionId,
    releases: Option<&SchemaReleases>,
    at: Revision,
    store: impl FnOnce() -> Option<StoreName>,
) -> Result<SchemaChoice, Error> {
    let message = match releases.and_then(|releases| releases.kept(id)) {
        Some(kept) if kept.released => return Ok(SchemaChoice::Kept(kept.kept_at)),
        Some(_) => format!(
            "version {id} of the schema is not released, so no request can name it; release it with `{}`",
            ShellCommand::new("schema release").arg(id).store(store())
        ),
        None => match releases.and_then(|releases| releases.retired(id)) {
            Some(retired) => format!(
                "version {id} of the schema was retired at index {}: name another version, or none to use the active \
                 one",
                retired.retired_at
            ),
            None => format!(
                "no version {id} of the schema is released at index {at}; `{}` lists those that are",
                ShellCommand::new("schema versions").store(store())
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

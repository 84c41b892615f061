//! Manages schema versions other than the active one. A version can be *kept* (stored as a candidate, for
//! trials), *released* (clients may name it in requests), and *rolled out* (it decides a share of the requests, as a
//! canary).
//!
//! Each change is one entry of the log, so that all nodes decide alike from that index on.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{
    Error, ErrorCode, Language, Revision, Rollout, RolloutBy, RolloutShare, SchemaVersionId, StoreName, limits,
};
use quorate_core::text_encoding::ShellCommand;
use quorate_state_machine::{ChangeReleases, ProposalResult, ReleaseChange, ReleaseRefusal, StartRollout};

use crate::backend::{Backend, Precheck, ReadContext, keyed, proposal_result};
use crate::request_digest::RepeatableWrite;
use crate::schema::{ExpirationClock, Predecessor, ValidSchemaChange, under_way, would_orphan};
use crate::schema_text::{read_written, to_stored};
use crate::sources::unmarked_value;
use crate::{Call, SchemaService, VersionService, WriteReceipt, WriteSchema};

/// How often a rollout is validated at most, if other changes keep coming first.
const ATTEMPTS: usize = 5;

/// The result of a change to a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReleasedSchema {
    pub version: SchemaVersionId,
    /// The first state that includes the change.
    pub zookie: Zookie,
    /// Whether it took effect when it was sent before, and this is the answer from then.
    pub replayed: bool,
}

/// Keeps, releases and rolls out versions beside the active schema.
pub struct ReleaseService {
    backend: Arc<Backend>,
    schemas: SchemaService,
    versions: VersionService,
}

impl ReleaseService {
    pub(crate) fn new(backend: &Arc<Backend>, schemas: &SchemaService, versions: &VersionService) -> Self {
        Self { backend: Arc::clone(backend), schemas: schemas.clone(), versions: versions.clone() }
    }

    /// Keeps a schema without activating it. If it is kept already, its id is the same.
    pub fn keep_schema(&self, call: Call, new: impl Into<WriteSchema>) -> BoxFuture<'_, Result<ReleasedSchema, Error>> {
        self.keep_schema_boxed(call, new.into())
    }

    fn keep_schema_boxed(&self, call: Call, new: WriteSchema) -> BoxFuture<'_, Result<ReleasedSchema, Error>> {
        Box::pin(async move {
            let WriteSchema { text, key } = new;
            if text.len() > limits::SCHEMA_BYTES {
                let message = format!("the schema has {} bytes; the limit is {}", text.len(), limits::SCHEMA_BYTES);
                return Err(Error::new(ErrorCode::InvalidArgument, message));
            }
            let request = keyed(key, RepeatableWrite::Candidate { text: &text });
            let validate = move || {
                read_written(call.language, &text)?;
                match call.language {
                    Language::Spicedb => Ok(text),
                    Language::Openfga => Ok(to_stored(text)?),
                }
            };
            let text = self.backend.pool.run(call.deadline, validate).await?;
            let change = match request {
                Some(request) => ReleaseChange::KeepOnce { text, request },
                None => ReleaseChange::Keep { text },
            };
            let kept = self.change_releases(call, change).await?;
            let version =
                kept.outcome.map_err(|refusal| refused(&refusal, None, self.backend.suggested_name(call.store)))?;
            let version = version.ok_or_else(|| Error::new(ErrorCode::Internal, "a schema was kept without a name"))?;
            self.released(call, version, kept.revision, kept.repeated)
        })
    }

    /// Allows clients to name a version, from one index on.
    pub fn release_schema(&self, call: Call, id: SchemaVersionId) -> BoxFuture<'_, Result<ReleasedSchema, Error>> {
        Box::pin(async move {
            refuse_models(call)?;
            // A version that is or was in force expires from history some day, so its text is kept.
            let latest = self.latest(call).await?;
            let text = self.versions.read_schema_version(call, id).await?;
            let to_keep = latest.kept(id).is_none().then(|| text.as_ref().to_owned());
            let views = Arc::clone(self.backend.views()?);
            let store = self.backend.suggested_name(call.store);
            let find = move || {
                let new = quorate_core::schema::read(call.language, &text)?;
                unmarked_value(views.key_values(), call.store, store.as_ref(), latest.active_schema()?.schema(), &new)
            };
            if let Some(reason) = self.backend.pool.run(call.deadline, find).await? {
                return Err(Error::new(ErrorCode::SchemaInUse, format!("the version was not released: {reason}")));
            }
            self.change_version(call, id, ReleaseChange::Release { version: id, text: to_keep }).await
        })
    }

    /// Forbids clients to name a version, from one index on.
    pub fn retire_schema(&self, call: Call, id: SchemaVersionId) -> BoxFuture<'_, Result<ReleasedSchema, Error>> {
        Box::pin(async move { self.change_version(call, id, ReleaseChange::Retire { version: id }).await })
    }

    /// The version that is being rolled out, if there is one.
    pub fn rollout(&self, call: Call) -> BoxFuture<'_, Result<(Option<Rollout>, Zookie), Error>> {
        Box::pin(async move {
            let latest = self.latest(call).await?;
            Ok((latest.rollout().map(|(rollout, _)| rollout), latest.zookie))
        })
    }

    /// Lets a kept version decide a part of the requests.
    pub fn start_rollout(
        &self,
        call: Call,
        id: SchemaVersionId,
        by: RolloutBy,
        share: RolloutShare,
    ) -> BoxFuture<'_, Result<ReleasedSchema, Error>> {
        Box::pin(async move {
            const NOTHING: &str = "there is no schema to replace yet: write the first one with `quorate schema write`";
            for attempt in 0..ATTEMPTS {
                let latest = self.latest(call).await?;
                if let Some((rollout, _)) = latest.rollout() {
                    return Err(under_way(rollout.version, self.backend.suggested_name(call.store)));
                }
                let Some(version) = latest.kept(id) else {
                    return Err(not_kept(id, self.backend.suggested_name(call.store)));
                };
                if latest.view.metadata().schema_revision()?.is_none() {
                    return Err(Error::new(ErrorCode::SchemaNotFound, NOTHING));
                }
                let new = self
                    .backend
                    .pool
                    .run(call.deadline, move || Ok(Arc::clone(latest.ready(version)?.plan.schema())))
                    .await?;
                // As in `write_schema_or_model`.
                let clock = if attempt == 0 { ExpirationClock::OwnClock } else { ExpirationClock::LogTime };
                let ValidSchemaChange { replaces, guards, at, expired_by } =
                    match self.schemas.validate_change(call, &new, clock, Predecessor::Any).await? {
                        Precheck::Valid(validated) => validated,
                        Precheck::Refused(error) => return Err(error),
                    };
                if replaces.is_none() {
                    return Err(Error::new(ErrorCode::SchemaNotFound, NOTHING));
                }
                let orphan_guards = guards.iter().map(|guard| guard.filter.clone()).collect();
                let start =
                    StartRollout { version: id, by, share, replaces, orphan_guards, validated_at: at, expired_by };
                let started = self.change_releases(call, ReleaseChange::StartRollout(start)).await?;
                match started.outcome {
                    Ok(_) => return self.released(call, id, started.revision, started.repeated),
                    Err(ReleaseRefusal::Outdated) => {}
                    Err(ReleaseRefusal::WouldOrphan { position, example }) => {
                        let guard = usize::try_from(position).ok().and_then(|position| guards.get(position));
                        let missing =
                            || Error::new(ErrorCode::Internal, format!("there is no guard at position {position}"));
                        return Err(guard.map_or_else(missing, |guard| would_orphan(guard, &example)));
                    }
                    Err(refusal) => return Err(refused(&refusal, Some(id), self.backend.suggested_name(call.store))),
                }
            }
            const MESSAGE: &str = "the rollout was not started: the schema, or relationships that conflict with it, kept changing; try again";
            Err(Error::new(ErrorCode::Conflict, MESSAGE))
        })
    }

    /// Changes the part of the requests that the version being rolled out decides.
    pub fn step_rollout(&self, call: Call, share: RolloutShare) -> BoxFuture<'_, Result<ReleasedSchema, Error>> {
        Box::pin(async move {
            let version = self.rollout_version(call).await?;
            self.change_version(call, version, ReleaseChange::StepRollout { version, share }).await
        })
    }

    /// Puts the version that is being rolled out in force.
    pub fn finish_rollout(&self, call: Call) -> BoxFuture<'_, Result<ReleasedSchema, Error>> {
        Box::pin(async move {
            let version = self.rollout_version(call).await?;
            self.change_version(call, version, ReleaseChange::FinishRollout { version }).await
        })
    }

    /// Cancels the rollout: the active schema decides everything again. No write since then can prevent that.
    pub fn stop_rollout(&self, call: Call) -> BoxFuture<'_, Result<ReleasedSchema, Error>> {
        Box::pin(async move {
            let version = self.rollout_version(call).await?;
            self.change_version(call, version, ReleaseChange::StopRollout { version }).await
        })
    }

    async fn rollout_version(&self, call: Call) -> Result<SchemaVersionId, Error> {
        let (rollout, _) = self.rollout(call).await?;
        rollout.map(|rollout| rollout.version).ok_or_else(no_rollout)
    }

    async fn latest(&self, call: Call) -> Result<ReadContext, Error> {
        self.backend.read_context(call, Requirement::FullyConsistent).await
    }

    async fn change_version(
        &self,
        call: Call,
        id: SchemaVersionId,
        change: ReleaseChange,
    ) -> Result<ReleasedSchema, Error> {
        let ProposalResult { revision, repeated, outcome } = self.change_releases(call, change).await?;
        outcome.map_err(|refusal| refused(&refusal, Some(id), self.backend.suggested_name(call.store)))?;
        self.released(call, id, revision, repeated)
    }

    fn released(
        &self,
        call: Call,
        version: SchemaVersionId,
        revision: Revision,
        repeated: bool,
    ) -> Result<ReleasedSchema, Error> {
        let WriteReceipt { zookie, replayed } = self.backend.receipt(call.store, revision, repeated)?;
        Ok(ReleasedSchema { version, zookie, replayed })
    }

    async fn change_releases(
        &self,
        call: Call,
        change: ReleaseChange,
    ) -> Result<ProposalResult<ChangeReleases>, Error> {
        proposal_result(self.backend.propose(call, ChangeReleases { store: call.store, change }.into()).await?)
    }
}

/// Refuses releases of models, which do not need them: models are never removed, and any request can name one.
fn refuse_models(call: Call) -> Result<(), Error> {
    const MESSAGE: &str = "a store with OpenFGA models has no releases: write the model, and let requests name its id";
    match call.language {
        Language::Spicedb => Ok(()),
        Language::Openfga => Err(Error::new(ErrorCode::WrongState, MESSAGE)),
    }
}

fn no_rollout() -> Error {
    const MESSAGE: &str = "no version is being rolled out; start with `quorate schema rollout start`";
    Error::new(ErrorCode::WrongState, MESSAGE)
}

fn not_kept(id: SchemaVersionId, store: Option<StoreName>) -> Error {
    let versions = ShellCommand::new("schema versions").store(store);
    let message = format!(
        "version {id} of the schema is neither a candidate nor released: `{versions}` lists the versions, and \
         `schema write --candidate` adds one"
    );
    Error::new(ErrorCode::UnknownSchemaVersion, message).with("schema_version", id)
}

/// Why a change of a version was refused.
fn refused(refusal: &ReleaseRefusal, id: Option<SchemaVersionId>, store: Option<StoreName>) -> Error {
    match (refusal, id) {
        (ReleaseRefusal::UnknownVersion, Some(id)) => not_kept(id, store),
        (ReleaseRefusal::TooMany { limit }, _) => {
            let message = format!(
                "the limit of {limit} candidates and released versions is reached; retire one with `quorate schema \
                 retire`"
            );
            Error::new(ErrorCode::ResourceExhausted, message)
        }
        (ReleaseRefusal::RolloutUnderWay { version }, _) => under_way(*version, store),
        (ReleaseRefusal::NoRollout, _) => no_rollout(),
        (ReleaseRefusal::UnknownVersion | ReleaseRefusal::Outdated | ReleaseRefusal::WouldOrphan { .. }, _) => {
            Error::new(ErrorCode::Internal, format!("a change of a version came to {refusal:?}"))
        }
    }
}

#[cfg(test)]
mod tests;

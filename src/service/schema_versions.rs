//! Lists, reads and compares the versions of a store's schema: those that were active, as far as history is kept, and
//! those that are *kept* (stored beside the active one, as candidates or for clients to name).
//!
//! A version exists as long as a snapshot can be read in which it was active or kept. Each version is looked up in such
//! a snapshot, so it makes no difference if one node has removed it and another has not.
//!
//! The number in a version's id is only a name. A moved or restored store has versions whose numbers are indexes of another
//! log, so the entry with that index here may be any write, or may not exist yet.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie, is_incomplete_copy};
use quorate_core::model::{
    Error, ErrorCode, KeptSchema, Language, ModelUlid, Revision, Rollout, SchemaVersionId, WriteRecord, limits,
};
use quorate_core::schema::{self, Schema, SchemaChange, diff};
use quorate_state_machine::RestoredStore;
use quorate_storage::store::StoredSchema;

use crate::Call;
use crate::backend::{Backend, ReadContext, SchemaChoice};
use crate::schema_text::shown;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaVersion {
    pub id: SchemaVersionId,
    /// The entry that wrote it, perhaps in the log of another cluster.
    pub written_at: Revision,
    pub bytes: u64,
    /// Whether clients may name it.
    pub released: bool,
    /// Whether it is kept, but clients may not name it.
    pub candidate: bool,
    /// Its model id, if it is a model and not kept.
    pub model: Option<ModelUlid>,
    /// When it was written, by whom and why, if that is known.
    pub record: Option<WriteRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaVersions {
    /// Those that were in force, the newest first.
    pub versions: Vec<SchemaVersion>,
    /// All that are kept beside it, the newest first. Some may have been in force.
    pub kept: Vec<SchemaVersion>,
    /// The version that is being rolled out.
    pub rollout: Option<Rollout>,
    pub zookie: Zookie,
}

/// A version, and the state in which it was found.
struct ResolvedVersion {
    read_context: ReadContext,
    version: SchemaChoice,
    stored: StoredSchema,
}

impl ResolvedVersion {
    fn schema(&self) -> Result<Arc<Schema>, Error> {
        match (self.version, self.stored.language) {
            // A kept model never decides anything, so it is not prepared for evaluation.
            (SchemaChoice::Kept(_), Language::Openfga) => {
                Ok(Arc::new(schema::read(Language::Openfga, &self.stored.text)?))
            }
            _ => Ok(Arc::clone(self.read_context.ready(self.version)?.plan.schema())),
        }
    }
}

fn kept_version(kept: &KeptSchema) -> SchemaVersion {
    let KeptSchema { id, bytes, released, .. } = *kept;
    SchemaVersion { id, written_at: id.written_at(), bytes, released, candidate: !released, model: None, record: None }
}

/// Lists, reads and compares the versions of a schema.
#[derive(Clone)]
pub struct VersionService {
    backend: Arc<Backend>,
}

impl VersionService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend) }
    }

    /// The latest versions, or those before `before`: at most `limit`, or [`limits::SCHEMA_VERSIONS`] if that is 0.
    pub fn schema_versions(
        &self,
        call: Call,
        before: Option<SchemaVersionId>,
        limit: usize,
    ) -> BoxFuture<'_, Result<SchemaVersions, Error>> {
        Box::pin(async move {
            let max_versions = if limit == 0 { limits::SCHEMA_VERSIONS } else { limit.min(limits::SCHEMA_VERSIONS) };
            let latest = self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let zookie = latest.zookie;
            let rollout = latest.rollout().map(|(rollout, _)| rollout);
            let mut kept: Vec<_> = latest.releases().iter().flat_map(|it| &it.kept).map(kept_version).collect();
            let is_copy = self.is_copy(call).await?;
            let mut own = BTreeSet::new();
            let entries: Vec<_> =
                latest.releases().iter().flat_map(|it| &it.kept).map(|it| (it.id, it.kept_at)).collect();
            for (id, kept_at) in entries {
                if !is_copy || kept_at == id.written_at() || self.is_own(call, &latest, id, kept_at).await? {
                    own.insert(id);
                }
            }
            let view = Arc::clone(&latest.view);
            let mut next = match before {
                None => Some(latest.clone()),
                Some(id) => match self.first_activation(call, &latest, id).await? {
                    Some(index) => self.before(call, index).await?,
                    // The original's versions precede all versions of its copy.
                    None if is_copy && !own.contains(&id) => None,
                    None if id.written_at() <= zookie.revision => self.before(call, id.written_at()).await?,
                    None => Some(latest.clone()),
                },
            };
            let mut versions = Vec::<SchemaVersion>::new();
            while versions.len() < max_versions
                && let Some(read_context) = next
                && let Some(stored) = self.stored_schema(call, &read_context).await?
            {
                let id = stored.id();
                next = self.before(call, stored.revision).await?;
                // A move or a restore that repeats a call activates its version again.
                if is_copy && versions.last().is_some_and(|last| last.id == id) {
                    continue;
                }
                if !is_copy
                    || stored.revision == stored.written_at
                    || self.is_own(call, &latest, id, stored.revision).await?
                {
                    own.insert(id);
                }
                let known = kept.iter().find(|kept| kept.id == id).cloned();
                let model = self.model_of(call, &read_context, &stored).await?;
                versions.push(known.unwrap_or(SchemaVersion {
                    id,
                    written_at: stored.written_at,
                    bytes: stored.text.len() as u64,
                    released: false,
                    candidate: false,
                    model,
                    record: None,
                }));
            }
            kept.sort_by_key(|version| Reverse((own.contains(&version.id), version.id)));
            let date = move || {
                for version in versions.iter_mut().chain(&mut kept).filter(|version| own.contains(&version.id)) {
                    version.record = view.metadata().write_record(version.written_at)?;
                }
                Ok(SchemaVersions { versions, kept, rollout, zookie })
            };
            self.backend.pool.run(call.deadline, date).await
        })
    }

    /// The text of a version; a model in its text form, whatever it was written in.
    pub fn read_schema_version(&self, call: Call, id: SchemaVersionId) -> BoxFuture<'_, Result<Arc<str>, Error>> {
        Box::pin(async move {
            let StoredSchema { language, text, .. } = self.version(call, id).await?.stored;
            self.backend.pool.run(call.deadline, move || Ok(shown(language, text))).await
        })
    }

    /// The changes from one version to another.
    pub fn diff_schema_versions(
        &self,
        call: Call,
        from: SchemaVersionId,
        to: SchemaVersionId,
    ) -> BoxFuture<'_, Result<Vec<SchemaChange>, Error>> {
        Box::pin(async move {
            let from = self.version(call, from).await?;
            let to = self.version(call, to).await?;
            let diff = move || {
                let from = from.schema()?;
                let to = to.schema()?;
                diff(&from, &to)
            };
            self.backend.pool.run(call.deadline, diff).await
        })
    }

    /// Whether the store may have versions of another store, from a move or a restore.
    async fn is_copy(&self, call: Call) -> Result<bool, Error> {
        let views = Arc::clone(self.backend.views()?);
        let read = move || {
            Ok(is_incomplete_copy(views.directory(), views.key_values(), call.store)?
                || RestoredStore::read(views.key_values(), call.store)?.is_some())
        };
        self.backend.pool.run(call.deadline, read).await
    }

    /// Whether a copy's version was written in the copy, so that its number is an index of this cluster's log. The entry
    /// `stored_at` has kept or activated the version. In doubt, the version counts as the copy's own, and so keeps its author.
    async fn is_own(
        &self,
        call: Call,
        latest: &ReadContext,
        id: SchemaVersionId,
        stored_at: Revision,
    ) -> Result<bool, Error> {
        let (views, at) = (Arc::clone(self.backend.views()?), id.written_at());
        let read = move || {
            let state = views.key_values();
            Ok((RestoredStore::has_copied_version(state, call.store, id)?, RestoredStore::read(state, call.store)?))
        };
        let (is_copied, restored) = self.backend.pool.run(call.deadline, read).await?;
        if is_copied || at > stored_at {
            return Ok(false);
        }
        // A copy from an earlier feature level has no records. History can tell, or else the first known entry with the version.
        let Some(then) = self.backend.earlier_read_context(call, at).await? else {
            let active = self.stored_schema(call, latest).await?.filter(|it| it.id() == id).map(|it| it.revision);
            let kept = latest.releases().and_then(|it| it.kept(id)).map(|it| it.kept_at);
            let first = [active, kept].into_iter().flatten().fold(stored_at, Revision::min);
            return Ok(first == at || restored.is_some_and(|it| first > at.max(it.completed_at)));
        };
        let active = self.stored_schema(call, &then).await?;
        Ok(active.is_some_and(|stored| stored.revision == at && stored.id() == id)
            || matches!(then.kept(id), Some(SchemaChoice::Kept(kept_at)) if kept_at == at))
    }

    /// The first entry that activated a version, as far as history shows. A page that began at a later one would repeat.
    async fn first_activation(
        &self,
        call: Call,
        latest: &ReadContext,
        id: SchemaVersionId,
    ) -> Result<Option<Revision>, Error> {
        let (mut first, mut next) = (None, Some(latest.clone()));
        while let Some(read_context) = next
            && let Some(found) = self.active(call, &read_context, id).await?
        {
            let at = found.stored.revision;
            first = Some(at);
            next = if at == id.written_at() { None } else { self.before(call, at).await? };
        }
        Ok(first)
    }

    /// Finds a version that is kept, or that is in force now or in a state that can be read.
    async fn version(&self, call: Call, id: SchemaVersionId) -> Result<ResolvedVersion, Error> {
        let latest = self.backend.read_context(call, Requirement::FullyConsistent).await?;
        if let Some(found) = self.kept(call, &latest, id).await? {
            return Ok(found);
        }
        if let Some(found) = self.active(call, &latest, id).await? {
            return Ok(found);
        }
        let message = format!("there is no version {id} of the schema, or history no longer contains it");
        Err(Error::new(ErrorCode::UnknownSchemaVersion, message))
    }

    /// Finds a version that is kept at the state of `latest`, or was before it was retired.
    async fn kept(
        &self,
        call: Call,
        latest: &ReadContext,
        id: SchemaVersionId,
    ) -> Result<Option<ResolvedVersion>, Error> {
        let read_context = match (latest.kept(id), latest.releases().and_then(|releases| releases.retired(id))) {
            (Some(_), _) => Some(latest.clone()),
            (None, Some(retired)) => self.before(call, retired.retired_at).await?,
            (None, None) => None,
        };
        let Some(read_context) = read_context else { return Ok(None) };
        let Some(version @ SchemaChoice::Kept(kept_at)) = read_context.kept(id) else { return Ok(None) };
        let view = Arc::clone(&read_context.view);
        let stored = self.backend.pool.run(call.deadline, move || Ok(view.metadata().kept_schema(kept_at)?)).await?;
        // A kept schema does not record its language, which is that of its store.
        let stored = stored.map(|stored| StoredSchema { language: call.language, ..stored });
        Ok(stored.map(|stored| ResolvedVersion { read_context, version, stored }))
    }

    /// Finds a version that is in force at the state of `latest`, or was at an earlier one.
    async fn active(
        &self,
        call: Call,
        latest: &ReadContext,
        id: SchemaVersionId,
    ) -> Result<Option<ResolvedVersion>, Error> {
        let version = SchemaChoice::Active;
        let brought = id.written_at();
        // Most came into force when they were written.
        if brought < latest.zookie.revision
            && let Some(read_context) = self.backend.earlier_read_context(call, brought).await?
            && let Some(stored) = self.stored_schema(call, &read_context).await?
            && stored.id() == id
        {
            return Ok(Some(ResolvedVersion { read_context, version, stored }));
        }
        // It may be older than history, have come into force later, or have its number from another log.
        let mut next = Some(latest.clone());
        while let Some(read_context) = next
            && let Some(stored) = self.stored_schema(call, &read_context).await?
        {
            if stored.id() == id {
                return Ok(Some(ResolvedVersion { read_context, version, stored }));
            }
            next = self.before(call, stored.revision).await?;
        }
        Ok(None)
    }

    /// The state before the entry at `revision`, if it can be read.
    async fn before(&self, call: Call, revision: Revision) -> Result<Option<ReadContext>, Error> {
        match revision.index().checked_sub(1) {
            Some(index) => self.backend.earlier_read_context(call, Revision::new(index)).await,
            None => Ok(None),
        }
    }

    async fn stored_schema(&self, call: Call, read_context: &ReadContext) -> Result<Option<StoredSchema>, Error> {
        let view = Arc::clone(&read_context.view);
        self.backend.pool.run(call.deadline, move || Ok(view.metadata().schema()?)).await
    }

    /// The model id of the active schema at `read_context`.
    async fn model_of(
        &self,
        call: Call,
        read_context: &ReadContext,
        stored: &StoredSchema,
    ) -> Result<Option<ModelUlid>, Error> {
        if stored.language == Language::Spicedb {
            return Ok(None);
        }
        let view = Arc::clone(&read_context.view);
        let after = Revision::new(stored.revision.index().saturating_add(1));
        let newest =
            self.backend.pool.run(call.deadline, move || Ok(view.metadata().models().list(after, 1)?.pop())).await?;
        Ok(newest.map(|model| model.id))
    }
}

#[cfg(test)]
mod tests {
    use quorate_state_machine::CommandBody;

    use super::*;
    use crate::Services;
    use crate::testing::{SCHEMA, TestNode, call};

    fn texts() -> [String; 3] {
        let with = |more: &str| format!("{SCHEMA} {more}");
        [with(""), with("definition folder {}"), with("definition folder { relation parent: folder }")]
    }

    async fn ids(services: &Services, before: Option<SchemaVersionId>, limit: usize) -> Vec<SchemaVersionId> {
        let answer = services.versions.schema_versions(call(), before, limit).await.expect("there");
        answer.versions.iter().map(|version| version.id).collect()
    }

    #[tokio::test]
    async fn versions_are_listed_newest_first_and_read_as_they_were_written() {
        let (_, services) = TestNode::start();
        assert_eq!(ids(&services, None, 0).await, []);
        let mut written = Vec::new();
        for text in texts() {
            written.push(services.schemas.write_schema(call(), text).await.expect("valid").zookie.revision);
        }
        written.reverse();
        let all = ids(&services, None, 0).await;
        assert_eq!(all.iter().map(|id| id.written_at()).collect::<Vec<_>>(), written);
        assert_eq!(
            (ids(&services, None, 2).await, ids(&services, Some(all[1]), 0).await),
            (all[..2].to_vec(), all[2..].to_vec())
        );
        for (id, text) in all.iter().zip(texts().iter().rev()) {
            assert_eq!(id.to_string().parse(), Ok(*id));
            assert_eq!(services.versions.read_schema_version(call(), *id).await.expect("there").as_ref(), text);
        }
        let changes = services.versions.diff_schema_versions(call(), all[2], all[0]).await.expect("there");
        assert_eq!(changes.len(), 1, "{changes:?}");
        let back = services.versions.diff_schema_versions(call(), all[0], all[1]).await.expect("there");
        assert!(matches!(back.as_slice(), [SchemaChange::RelationRemoved(_)]), "{back:?}");
    }

    /// The version that was in force when history begins belongs to it, however old it is.
    #[tokio::test]
    async fn a_version_is_there_for_as_long_as_history_shows_it() {
        let (node, services) = TestNode::start();
        for text in texts() {
            services.schemas.write_schema(call(), text).await.expect("valid");
        }
        let all = ids(&services, None, 0).await;
        for (oldest, left) in [(all[2].written_at(), 3), (all[1].written_at(), 2), (node.applied(), 1)] {
            node.apply(CommandBody::AdvanceWatermark { oldest });
            assert_eq!(ids(&services, None, 0).await, all[..left], "from {oldest}");
            for (position, id) in all.iter().enumerate() {
                let read = services.versions.read_schema_version(call(), *id).await;
                let expected = if position < left { None } else { Some(ErrorCode::UnknownSchemaVersion) };
                assert_eq!(read.err().map(|error| error.code), expected, "{id} from {oldest}");
            }
        }
    }

    #[tokio::test]
    async fn another_text_at_the_same_place_is_another_version() {
        let (_, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let [id] = ids(&services, None, 0).await[..] else { panic!("there is one") };
        let other = SchemaVersionId::new(id.written_at(), "definition user {}");
        let error = services.versions.read_schema_version(call(), other).await.expect_err("it was never written here");
        assert_eq!(error.code, ErrorCode::UnknownSchemaVersion);
    }
}

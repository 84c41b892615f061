//! Lists every kind of state that a store has, and says what each command that copies a store does with that kind.
//!
//! Invariant: no match in this file has a `_`, so a new kind does not compile until every command has a verdict on it.

use std::time::Duration;

use clap::ValueEnum;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::note;
use quorate_wire::quorate::v1::{
    GetShadowRequest, GetStoreRequest, ListPointsRequest, ListSchemaVersionsRequest, ListSourcesRequest, Source, Store,
};

/// The time limit for naming one part, after a copy has ended.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// A kind of state of a store. `ValueEnum` only serves to list the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum StorePart {
    /// The active schema, or OpenFGA's models with their assertions.
    Schema,
    /// With attributes, caveats and expirations.
    Relationships,
    Suspensions,
    Floors,
    /// Earlier states, the records of writes, and what an undo needs.
    History,
    /// Released versions and candidates.
    SchemaVersions,
    Rollout,
    Shadow,
    /// The sources of connectors that can read their rows again, with rows, positions and maximum silences.
    Sources,
    /// The sources whose rows are the only record of the ids of users and groups.
    ScimSources,
    IdempotencyKeys,
    Counters,
    Limit,
    EnforcementModes,
    /// The registrations of edges, which register again by themselves.
    EnforcementPoints,
    /// The mark of a migration's target, or of a move's.
    ReadOnlyMark,
    /// Whether the store is open, paused or sealed.
    State,
}

/// A command that copies a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyKind {
    Move,
    Restore,
    Migration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Copied,
    /// The part stays behind, and the copy does not miss it.
    Harmless,
    /// The part stays behind, and the command says so.
    Named,
    /// The command stops before it copies anything.
    Refused,
}

impl StorePart {
    fn verdict(self, kind: CopyKind) -> Verdict {
        use Verdict::{Copied, Harmless, Named, Refused};
        let (of_move, restore, migration) = match self {
            Self::Schema | Self::Relationships | Self::Suspensions | Self::Floors => (Copied, Copied, Copied),
            Self::History | Self::Shadow => (Named, Named, Named),
            Self::SchemaVersions | Self::Counters | Self::Limit => (Copied, Copied, Named),
            Self::Rollout => (Refused, Copied, Refused),
            Self::Sources | Self::ScimSources | Self::IdempotencyKeys | Self::EnforcementModes => {
                (Copied, Named, Named)
            }
            Self::EnforcementPoints => (Harmless, Harmless, Harmless),
            Self::State => (Harmless, Copied, Harmless),
            Self::ReadOnlyMark => (Refused, Harmless, Harmless),
        };
        match kind {
            CopyKind::Move => of_move,
            CopyKind::Restore => restore,
            CopyKind::Migration => migration,
        }
    }

    fn with_verdict(kind: CopyKind, verdict: Verdict) -> impl Iterator<Item = Self> {
        Self::value_variants().iter().copied().filter(move |part| part.verdict(kind) == verdict)
    }

    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().replace('-', " ")).unwrap_or_default()
    }

    /// What a store has of this kind, for people: a line for each thing. Parts that no call lists are assumed to exist.
    async fn describe(self, store: &Connection) -> Result<Vec<String>, CallError> {
        let versions = async || {
            let request = ListSchemaVersionsRequest { limit: 1, ..Default::default() };
            store.read(async |node| node.schema_versions().list_schema_versions(request.clone()).await).await
        };
        let sources = async |of_scim: bool| {
            let listed = store.read(async |node| node.connectors().list_sources(ListSourcesRequest::default()).await);
            let is_wanted = move |source: &Source| (source.lineage == "scim") == of_scim;
            Ok::<_, CallError>(listed.await?.sources.into_iter().filter(is_wanted).map(|source| source.name))
        };
        Ok(match self {
            Self::Schema
            | Self::Relationships
            | Self::Suspensions
            | Self::Floors
            | Self::History
            | Self::EnforcementPoints
            | Self::State => vec![format!("the {}", self.name())],
            Self::Counters => vec!["relationship counters, if the store has any".to_owned()],
            Self::IdempotencyKeys => vec!["idempotency keys: a write that is retried at the copy runs again".to_owned()],
            Self::SchemaVersions => Vec::from_iter(versions().await?.kept.iter().map(|it| {
                if it.released {
                    format!("the released schema version {}: clients that pin this version fail at the copy", it.id)
                } else {
                    format!("the candidate schema version {}", it.id)
                }
            })),
            Self::Rollout => Vec::from_iter(versions().await?.rollout.map(|it| {
                format!("a rollout of the schema version {}: end it in that store with `schema rollout finish` or `back`", it.version)
            })),
            Self::Shadow => {
                let found = store.read(async |node| node.schema_shadows().get_shadow(GetShadowRequest::default()).await);
                Vec::from_iter(found.await?.shadow.map(|_| "the running schema shadow".to_owned()))
            }
            Self::Sources => {
                sources(false).await?.map(|name| format!("the source {name}: register it, or its revocations stop")).collect()
            }
            Self::ScimSources => Vec::from_iter(sources(true).await?.map(|name| {
                format!(
                    "the SCIM source {name}: a new source gives users and groups new ids, so grants and bans that name the old \
                     ids lose their effect"
                )
            })),
            Self::Limit => Vec::from_iter(
                properties(store).await?.relationship_limit.map(|limit| format!("the limit of {limit} relationships")),
            ),
            Self::EnforcementModes => {
                let modes = store.read(async |node| node.edges().list_points(ListPointsRequest {}).await).await?.modes;
                modes.iter().map(|it| format!("the enforcement mode of {} ({:?})", it.resource_type, it.mode())).collect()
            }
            Self::ReadOnlyMark => Vec::from_iter(properties(store).await?.only_writer.map(|_| {
                "the mark of a read-only copy: name the source with --endpoint, or run `quorate store promote`".to_owned()
            })),
        })
    }

    /// Like [`Self::describe`], for a note that must not fail its command.
    async fn describe_or_assume(self, store: &Connection) -> Vec<String> {
        match tokio::time::timeout(REPORT_TIMEOUT, self.describe(store)).await {
            Ok(Ok(lines)) => lines,
            Ok(Err(_)) | Err(_) => vec![format!("{}, if the store has any", self.name())],
        }
    }
}

async fn properties(store: &Connection) -> Result<Store, CallError> {
    Ok(store.read(async |node| node.stores().get_store(GetStoreRequest {}).await).await?.store.unwrap_or_default())
}

/// Fails if the store has a part that stops a move.
pub(super) async fn require_movable(store: &Connection) -> Result<(), Failure> {
    for part in StorePart::with_verdict(CopyKind::Move, Verdict::Refused) {
        if let Some(line) = part.describe(store).await?.into_iter().next() {
            return Err(Failure::new(format!("the store cannot move, since it has {line}")));
        }
    }
    Ok(())
}

/// Notes what a move leaves behind.
pub(super) async fn report_move(store: &Connection) -> Result<(), Failure> {
    for part in StorePart::with_verdict(CopyKind::Move, Verdict::Named) {
        part.describe(store).await?.iter().for_each(|line| note(format_args!("stays behind: {line}")));
    }
    Ok(())
}

/// Notes what a restore leaves behind.
pub async fn report_restore(original: &Connection) {
    for part in StorePart::with_verdict(CopyKind::Restore, Verdict::Named) {
        part.describe_or_assume(original).await.iter().for_each(|line| note(format_args!("not restored: {line}")));
    }
}

/// Notes what a migration leaves behind, unless the source is another product.
pub(super) async fn report_migration(source: &Connection, target: &Connection) {
    let asked = tokio::time::timeout(REPORT_TIMEOUT, properties(source)).await;
    if matches!(asked, Ok(Err(error)) if error.code() == tonic::Code::Unimplemented) {
        return;
    }
    let lacking = |part: StorePart| async move {
        let mut lines = part.describe_or_assume(source).await;
        // An operator may have given the target the same settings.
        if [StorePart::Limit, StorePart::EnforcementModes].contains(&part)
            && let Ok(Ok(held)) = tokio::time::timeout(REPORT_TIMEOUT, part.describe(target)).await
        {
            lines.retain(|line| !held.contains(line));
        }
        lines
    };
    let lines =
        futures::future::join_all(StorePart::with_verdict(CopyKind::Migration, Verdict::Named).map(lacking)).await;
    lines.concat().iter().for_each(|line| note(format_args!("not copied: {line}")));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_leaves_nothing_behind_that_decides_access_and_no_other_copy_refuses_more_than_a_rollout() {
        let parts = |kind, verdict| Vec::from_iter(StorePart::with_verdict(kind, verdict));
        assert_eq!(parts(CopyKind::Move, Verdict::Named), [StorePart::History, StorePart::Shadow]);
        assert_eq!(parts(CopyKind::Restore, Verdict::Refused), []);
        assert_eq!(parts(CopyKind::Migration, Verdict::Refused), [StorePart::Rollout]);
    }
}

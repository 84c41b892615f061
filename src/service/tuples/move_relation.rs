//! Moves the tuples of a relation to other relations, one page in each call, while clients keep writing.
//!
//! A page is read in one state. Its tuples are grouped by the write that made them, since a write record belongs to a log
//! entry, and each group is one atomic step. Apply refuses a step if one of its tuples has changed since that state, so a move
//! never restores a revoked tuple. The caller then finds the step's tuples again in its next pass.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{
    Author, Error, ErrorCode, OriginalWrite, Revision, Tuple, TupleFilter, TupleKey, TupleUpdate, TypeRelation,
    UpdateKind, WriteRecord, limits,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::RelationMove;
use quorate_raft::{current_author, with_author};
use quorate_state_machine::{FeatureLevel, MoveTuples, ProposalResult, WriteRefusal, WriteTuples};
use quorate_storage::store::{KeyValues, TupleRow};

use super::{TupleService, validation};
use crate::Call;
use crate::backend::{Precheck, ReadContext};
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::request_digest::PagedRead;
use crate::schema_cache::ReadySchema;

const MAX_TARGETS: usize = 10;
/// The most tuples that one call moves.
const PAGE_TUPLES: usize = if cfg!(test) { 3 } else { 1_000 };
/// The most stored rows that one call reads, including those of the type's other relations.
const PAGE_ROWS: usize = 100_000;
/// Steps that are proposed at the same time, and so share the log's writes to disk.
const CONCURRENT_STEPS: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveRelation {
    pub relations: RelationMove,
    /// Continues after the page with this cursor, in the latest state.
    pub cursor: Option<String>,
    pub dry_run: bool,
}

/// What became of the tuples of one page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedPage {
    pub moved: u64,
    /// The number of tuples whose step met a concurrent write.
    pub deferred: u64,
    /// The tuples that cannot move, each with the reason.
    pub unmoved: Vec<(Tuple, String)>,
    /// `None` at the end of the relation.
    pub cursor: Option<String>,
    pub zookie: Zookie,
}

/// The tuples of one earlier write.
struct Step {
    original: OriginalWrite,
    tuples: u64,
    command: MoveTuples,
}

struct Plan {
    steps: Vec<Step>,
    unmoved: Vec<(Tuple, String)>,
    /// Where the next page begins.
    last: Option<TupleKey>,
}

impl TupleService {
    pub fn move_relation(&self, call: Call, request: MoveRelation) -> BoxFuture<'_, Result<MovedPage, Error>> {
        Box::pin(async move {
            let MoveRelation { relations, cursor, dry_run } = request;
            check_shape(&relations)?;
            let level = FeatureLevel::RELATION_COMMANDS;
            self.backend.require_level(call.deadline, level, "moving a relation needs").await?;
            let digest = Digest::new(call.store, PagedRead::Deletion { filter: &source_filter(&relations), limit: 0 });
            let after = match cursor {
                None => None,
                Some(token) => {
                    let cursor = Cursor::decode(&token)?;
                    cursor.belongs(self.backend.lineage()?, digest)?;
                    cursor.after.deletion()?
                }
            };
            let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let zookie = read_context.zookie;
            check_owners(self.backend.views()?.key_values(), call, &relations)?;
            let planning = move || plan(&read_context, &relations, after.as_ref());
            let Plan { steps, unmoved, last } = self.backend.pool.run(call.deadline, planning).await?;
            let cursor = last.map(|last| Cursor::after(zookie, digest, StreamPosition::Tuple(last)).encode());
            let mut page = MovedPage { moved: 0, deferred: 0, unmoved, cursor, zookie };
            if dry_run {
                page.moved = steps.iter().map(|step| step.tuples).sum();
                return Ok(page);
            }
            let mut results =
                stream::iter(steps).map(|step| self.propose_step(call, step)).buffer_unordered(CONCURRENT_STEPS);
            while let Some((tuples, applied_at)) = results.try_next().await? {
                match applied_at {
                    Some(revision) => {
                        page.moved += tuples;
                        page.zookie.revision = page.zookie.revision.max(revision);
                    }
                    None => page.deferred += tuples,
                }
            }
            Ok(page)
        })
    }

    /// Returns the number of the step's tuples, and the step's revision unless a concurrent write prevented the step.
    async fn propose_step(&self, call: Call, step: Step) -> Result<(u64, Option<Revision>), Error> {
        let Step { original, tuples, command } = step;
        let author = Author { moved_from: Some(Box::new(original)), ..current_author().unwrap_or_default() };
        let proposal = self.backend.propose_or_replay(call, None, Precheck::Valid(command), |command| command);
        let ProposalResult { revision, outcome, .. } = with_author(author, proposal).await?;
        match outcome {
            Ok(()) => Ok((tuples, Some(revision))),
            Err(WriteRefusal::Outdated | WriteRefusal::SchemaChanged { .. }) => Ok((tuples, None)),
            Err(WriteRefusal::Owned { relation, source }) => Err(validation::owned(&relation, &source)),
            Err(other) => Err(Error::new(ErrorCode::Internal, format!("a step of the move was refused: {other:?}"))),
        }
    }
}

fn source_filter(relations: &RelationMove) -> TupleFilter {
    let (resource_type, relation) = (Some(relations.object_type.clone()), Some(relations.source.clone()));
    TupleFilter { resource_type, relation, ..TupleFilter::default() }
}

fn check_shape(RelationMove { source, targets, .. }: &RelationMove) -> Result<(), Error> {
    if (1..=MAX_TARGETS).contains(&targets.len()) && !targets.contains(source) {
        return Ok(());
    }
    let message = format!("nothing was moved: name 1 to {MAX_TARGETS} target relations other than `{source}`");
    Err(Error::new(ErrorCode::InvalidArgument, message))
}

/// Refuses early what apply would refuse in each step.
fn check_owners(key_values: &dyn KeyValues, call: Call, relations: &RelationMove) -> Result<(), Error> {
    let object_type = &relations.object_type;
    for (source, state) in quorate_state_machine::sources(key_values, call.store)? {
        if let Some(name) =
            relations.relations().find(|name| state.owned(object_type.as_str(), name.as_str()).is_some())
        {
            let relation = TypeRelation { object_type: object_type.clone(), relation: name.clone() };
            return Err(validation::owned(&relation, &source));
        }
    }
    Ok(())
}

/// The schema versions in use, if the move changes no permission under any of them.
fn checked_versions(read_context: &ReadContext, relations: &RelationMove) -> Result<Vec<Arc<ReadySchema>>, Error> {
    let active = read_context.active_schema()?;
    active.schema().check_filter(&source_filter(relations))?;
    let mut versions = read_context.versions_in_use()?;
    for version in versions.iter().filter(|_| !Mutant::MoveIgnoresSchema.is_on()) {
        relations.check(version.schema()).map_err(|problem| {
            let place =
                if version.revision == active.revision { "the schema" } else { "another schema version in use" };
            let message = format!("nothing was moved, since that could change permissions: in {place}, {problem}");
            Error::new(ErrorCode::SchemaInUse, message)
        })?;
    }
    versions
        .retain(|version| version.schema().member(relations.object_type.as_str(), relations.source.as_str()).is_some());
    Ok(versions)
}

fn plan(read_context: &ReadContext, relations: &RelationMove, after: Option<&TupleKey>) -> Result<Plan, Error> {
    let versions = checked_versions(read_context, relations)?;
    let (rows, last) = read_page(read_context, relations, after)?;
    let mut unmoved = Vec::new();
    let mut by_write: BTreeMap<Revision, Vec<Tuple>> = BTreeMap::new();
    for TupleRow { tuple, written_at } in rows {
        match obstacle(read_context, &versions, relations, &tuple)? {
            Some(reason) => unmoved.push((tuple, reason)),
            None => by_write.entry(written_at).or_default().push(tuple),
        }
    }
    let schema_revision = read_context.validation_revision(read_context.active_schema()?.revision).unwrap_or_default();
    let mut steps = Vec::with_capacity(by_write.len());
    for (written_at, tuples) in by_write {
        let mut updates = Vec::new();
        for tuple in &tuples {
            updates.push(TupleUpdate { kind: UpdateKind::Delete, tuple: Tuple::unqualified(tuple.key.clone()) });
            updates.extend(copies(relations, tuple).map(|tuple| TupleUpdate { kind: UpdateKind::Touch, tuple }));
        }
        let (preconditions, metadata_json) = (Vec::new(), String::new());
        let write = WriteTuples {
            store: read_context.store,
            schema_revision,
            preconditions,
            updates,
            metadata_json,
            request: None,
        };
        steps.push(Step {
            original: original_write(read_context.view.metadata().write_record(written_at)?),
            tuples: tuples.len() as u64,
            command: MoveTuples { planned_at: read_context.zookie.revision, write },
        });
    }
    Ok(Plan { steps, unmoved, last })
}

/// The next unexpired tuples of the source, and the position to continue after.
fn read_page(
    read_context: &ReadContext,
    relations: &RelationMove,
    after: Option<&TupleKey>,
) -> Result<(Vec<TupleRow>, Option<TupleKey>), Error> {
    let (mut rows, mut bytes, mut full_at) = (Vec::new(), 0, None);
    let position = read_context.view.tuples().scan_some(&source_filter(relations), after, PAGE_ROWS, &mut |row| {
        if row.tuple.qualifiers.expired(read_context.now) {
            return ControlFlow::Continue(());
        }
        bytes += row.tuple.text_bytes() * (1 + relations.targets.len());
        let is_full = rows.len() + 1 == PAGE_TUPLES || bytes >= limits::IMPORT_ENTRY_BYTES / 2;
        full_at = is_full.then(|| row.tuple.key.clone());
        rows.push(row);
        if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok((rows, full_at.or(position)))
}

/// The tuple in each target.
fn copies<'a>(relations: &'a RelationMove, tuple: &'a Tuple) -> impl Iterator<Item = Tuple> + 'a {
    relations.targets.iter().map(|target| {
        let mut copy = tuple.clone();
        copy.key.relation = target.clone();
        copy
    })
}

/// Why `tuple` cannot move.
fn obstacle(
    read_context: &ReadContext,
    versions: &[Arc<ReadySchema>],
    relations: &RelationMove,
    tuple: &Tuple,
) -> Result<Option<String>, Error> {
    let stored = read_context.view.tuples();
    for copy in copies(relations, tuple) {
        let target = &copy.key.relation;
        // An OpenFGA model ignores a tuple that it does not accept, so such a tuple must not count in the target either.
        for version in versions {
            let refusal = match (version.schema().check_tuple(tuple), version.schema().check_tuple(&copy)) {
                (Ok(()), Ok(())) => continue,
                (Err(refusal), _) | (_, Err(refusal)) => refusal,
            };
            return Ok(Some(refusal.message));
        }
        let present = stored.lookup(&copy.key)?.filter(|present| !present.expired(read_context.now));
        if present.is_some_and(|present| present != copy.qualifiers) {
            return Ok(Some(format!("`{target}` has this subject with another caveat or expiration")));
        }
    }
    Ok(None)
}

/// The write that first made a tuple whose last write has this record.
fn original_write(record: Option<WriteRecord>) -> OriginalWrite {
    match record {
        Some(WriteRecord { author: Author { moved_from: Some(original), .. }, .. }) => *original,
        Some(WriteRecord { time, author: Author { key, reason, actor, .. } }) => {
            OriginalWrite { time: Some(time), key, reason, actor }
        }
        None => OriginalWrite { time: None, key: String::new(), reason: String::new(), actor: None },
    }
}

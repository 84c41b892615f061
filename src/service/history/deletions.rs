//! Lists the deleted or replaced relationships of a resource, each with the write that did it, as far as history is
//! kept.

use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::sync::Arc;

use foldhash::HashSet;
use futures::future::BoxFuture;
use quorate_consistency::{AnswerTypes, Zookie};
use quorate_core::engine::{Budget, CancelToken, CheckItem};
use quorate_core::model::{Decision, Error, ErrorCode, ObjectRef, TimestampMs, Tuple, TupleFilter, TupleKey, limits};
use quorate_core::store::{DeletedTuples, FormerTuple};
use quorate_storage::store::{Overlay, StorageTier};

use super::{HistoryService, LoggedTuple};
use crate::backend::{ReadContext, ReadPath};
use crate::evaluation::EvaluationContext;
use crate::{Call, Consistency};

/// Stored versions that one call looks through.
const MAX_VERSIONS: usize = 200_000;
/// Relationships in one answer. With the largest contexts and reasons, they still fit into a message.
const MAX_DELETIONS: usize = 250;

/// A request for what a resource has lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListDeleted {
    pub consistency: Consistency,
    /// The filter, which names one resource.
    pub filter: TupleFilter,
    /// Whether the versions before the last one of a relationship count, too.
    pub all_versions: bool,
    /// Only values of attributes with which this check would get a worse answer.
    pub denying: Option<CheckItem>,
}

/// A relationship as it was, with the write that ended that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    pub logged: LoggedTuple,
    /// Whether the write gave it another caveat or expiration, instead of deleting it.
    pub is_replaced: bool,
}

/// The deleted relationships of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletionLog {
    /// The latest first.
    pub deletions: Vec<Deletion>,
    pub is_truncated: bool,
}

impl HistoryService {
    /// Lists the deleted relationships that match a filter.
    pub fn list_deleted(&self, call: Call, request: ListDeleted) -> BoxFuture<'_, Result<DeletionLog, Error>> {
        Box::pin(async move {
            let ListDeleted { consistency, filter, all_versions, denying } = request;
            let resource = named_resource(&filter)?;
            let objects = denying.iter().map(|check| &check.resource).chain([&resource]);
            let types = AnswerTypes::Types(objects.map(|object| &object.object_type).collect());
            let read_context = self.backend.context_with_floors(call, &consistency, types, ReadPath::Local).await?;
            let read = move |cancel_token: &CancelToken| -> Result<DeletionLog, Error> {
                let metadata = read_context.view.metadata();
                let DeletedTuples { mut rows, is_truncated } = metadata.deleted_tuples(&resource, MAX_VERSIONS)?;
                let mut seen = HashSet::default();
                rows.retain(|row| {
                    let is_asked =
                        if all_versions { !is_lengthened(row) } else { row.is_last && row.successor.is_none() };
                    is_asked
                        && filter.matches_qualified(&row.tuple.key, &row.tuple.qualifiers)
                        && seen.insert((row.tuple.key.clone(), row.tuple.qualifiers.clone()))
                });
                rows.sort_by_key(|row| Reverse(row.ended_at));
                let is_truncated = is_truncated || rows.len() > MAX_DELETIONS;
                rows.truncate(MAX_DELETIONS);
                if let Some(check) = &denying {
                    rows = denying_values(&read_context, check, rows, cancel_token)?;
                }
                let mut deletions = Vec::new();
                for FormerTuple { tuple, ended_at, successor, .. } in rows {
                    let record = metadata.write_record(ended_at)?;
                    let written = Zookie { revision: ended_at, ..read_context.zookie };
                    let time = record.as_ref().map(|record| record.time);
                    let logged = LoggedTuple { tuple, written, time, record };
                    deletions.push(Deletion { logged, is_replaced: successor.is_some() });
                }
                Ok(DeletionLog { deletions, is_truncated })
            };
            self.backend.pool.evaluate(call.deadline, read).await
        })
    }
}

/// The one resource that `filter` must name.
pub(super) fn named_resource(filter: &TupleFilter) -> Result<ObjectRef, Error> {
    const MESSAGE: &str = "deletions are listed for one resource; name its type and its id";
    let named = filter.resource_type.clone().zip(filter.resource_id.clone());
    let (object_type, object_id) = named.ok_or_else(|| Error::new(ErrorCode::InvalidFilter, MESSAGE))?;
    Ok(ObjectRef { object_type, object_id })
}

/// Whether the next version counts wherever this one did.
fn is_lengthened(FormerTuple { tuple: Tuple { qualifiers: own, .. }, successor, .. }: &FormerTuple) -> bool {
    successor.as_ref().is_some_and(|next| {
        next.caveat == own.caveat && next.expires_at.is_none_or(|end| own.expires_at.is_some_and(|own| own <= end))
    })
}

/// The values of attributes among `rows` with which `check` would get a worse answer; of a single attribute, the first.
fn denying_values(
    read_context: &ReadContext,
    check: &CheckItem,
    rows: Vec<FormerTuple>,
    cancel_token: &CancelToken,
) -> Result<Vec<FormerTuple>, Error> {
    let version = read_context.version_of_check(&check.resource, &check.subject.object);
    let ready = read_context.ready(version)?;
    let rank_with = |tuples: Vec<Tuple>| -> Result<u8, Error> {
        let view = Arc::new(Overlay::new(Arc::clone(&read_context.view), tuples));
        let evaluation = EvaluationContext(read_context.clone().pinned_to(version, view));
        let budget = Budget::on_behalf_of(cancel_token.clone());
        Ok(match evaluation.decided(&ready, check, StorageTier::Disk, &budget)? {
            Decision::Denied => 0,
            Decision::Conditional { .. } => 1,
            Decision::Allowed => 2,
        })
    };
    let present = rank_with(Vec::new())?;
    let mut found: Vec<FormerTuple> = Vec::new();
    for row in rows {
        let key = &row.tuple.key;
        let Some(of) = ready.schema().attribute(key.resource.object_type.as_str(), key.relation.as_str()) else {
            continue;
        };
        if !of.is_set && found.iter().any(|other| other.tuple.key.relation == key.relation) {
            continue;
        }
        let mut tuples = if of.is_set { Vec::new() } else { hidden_values(read_context, key)? };
        tuples.push(row.tuple.clone());
        if rank_with(tuples)? < present {
            found.push(row);
        }
    }
    Ok(found)
}

/// The stored values of the attribute of `key`, as expired ones: in an overlay, these hide them.
fn hidden_values(read_context: &ReadContext, key: &TupleKey) -> Result<Vec<Tuple>, Error> {
    let filter = TupleFilter {
        resource_type: Some(key.resource.object_type.clone()),
        resource_id: Some(key.resource.object_id.clone()),
        relation: Some(key.relation.clone()),
        ..TupleFilter::default()
    };
    let mut hidden = Vec::new();
    read_context.view.tuples().scan(&filter, None, &mut |mut row| {
        row.tuple.qualifiers.expires_at = Some(TimestampMs(0));
        hidden.push(row.tuple);
        if hidden.len() < limits::VALUES_PER_SET { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(hidden)
}

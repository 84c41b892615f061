//! The relationships that a resource has lost, each with the write that deleted it, as far as history has them.

use std::cmp::Reverse;

use futures::future::BoxFuture;
use quorate_consistency::Zookie;
use quorate_core::model::{Error, ErrorCode, ObjectRef, TupleFilter};
use quorate_core::store::DeletedTuples;

use super::{HistoryService, LoggedTuple};
use crate::backend::ReadPath;
use crate::tuples::scope;
use crate::{Call, Consistency};

/// Stored versions that one call looks through.
const MAX_VERSIONS: usize = 200_000;
/// Relationships in one answer. With the largest contexts and reasons, they still fit into a message.
const MAX_DELETIONS: usize = 250;

/// The deleted relationships of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletionLog {
    /// Each as it was before, with the write that deleted it; the latest deletion first.
    pub tuples: Vec<LoggedTuple>,
    /// Whether there may be more.
    pub is_truncated: bool,
}

impl HistoryService {
    /// Lists the deleted relationships that match `filter`, which names one resource.
    pub fn list_deleted(
        &self,
        call: Call,
        consistency: Consistency,
        filter: TupleFilter,
    ) -> BoxFuture<'_, Result<DeletionLog, Error>> {
        Box::pin(async move {
            let (Some(object_type), Some(object_id)) = (filter.resource_type.clone(), filter.resource_id.clone())
            else {
                const MESSAGE: &str = "deletions are listed for one resource; name its type and its id";
                return Err(Error::new(ErrorCode::InvalidFilter, MESSAGE));
            };
            let resource = ObjectRef { object_type, object_id };
            let read_context =
                self.backend.read_context_about(call, &consistency, scope(&filter), ReadPath::Local).await?;
            let read = move || -> Result<DeletionLog, Error> {
                let metadata = read_context.view.metadata();
                let DeletedTuples { mut rows, is_truncated } = metadata.deleted_tuples(&resource, MAX_VERSIONS)?;
                rows.retain(|row| filter.matches_qualified(&row.tuple.key, &row.tuple.qualifiers));
                rows.sort_by_key(|row| Reverse(row.written_at));
                let is_truncated = is_truncated || rows.len() > MAX_DELETIONS;
                let mut tuples = Vec::new();
                for row in rows.into_iter().take(MAX_DELETIONS) {
                    let record = metadata.write_record(row.written_at)?;
                    let written = Zookie { revision: row.written_at, ..read_context.zookie };
                    let time = record.as_ref().map(|record| record.time);
                    tuples.push(LoggedTuple { tuple: row.tuple, written, time, record });
                }
                Ok(DeletionLog { tuples, is_truncated })
            };
            self.backend.pool.run(call.deadline, read).await
        })
    }
}

//! Deletes the matches of filters that would take several writes, so that no ban ends before the grants that it restricts.

use std::time::Duration;

use indicatif::ProgressBar;
use quorate_core::model::limits;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{
    Cursor, ReadRelationshipsRequest, Relationship, RelationshipFilter, RelationshipUpdate, WriteRelationshipsRequest,
};
use tonic::{Code, Response};

use super::client::repeat;
use super::{Job, StoreOrder, has_jobs};
use crate::call_error::CallError;
use crate::connection::Connection;
use crate::consistency::fully_consistent;
use crate::failure::Failure;
use crate::idempotency_key::WriteKey;

/// A deletion that is complete.
#[derive(Debug)]
pub struct OrderedDeletion {
    pub count: u64,
    /// A state without the relationships.
    pub zookie: String,
}

/// Deletes what `filters` match now, in one write or as `job`, which must be new. Returns `None`, and deletes nothing, if the order does not matter
/// or the server has no jobs. Either way the caller sends its filters afterwards, for later matches and for later undos.
pub async fn delete_in_order(
    cluster: &Connection,
    job: &Job,
    filters: &[RelationshipFilter],
    patience: Duration,
    bar: &ProgressBar,
) -> Result<Option<OrderedDeletion>, Failure> {
    let order = StoreOrder::read(cluster, patience).await?;
    if !filters.iter().any(|filter| order.may_match_restriction(filter)) || !has_jobs(cluster, patience).await? {
        return Ok(None);
    }
    let has_models = order.has_models;
    let stage = |updates: Vec<RelationshipUpdate>| async move {
        if has_models {
            job.stage_copies(updates.into_iter().map(|update| (update, None)).collect()).await
        } else {
            job.stage(updates).await
        }
    };
    let (mut count, mut restricts) = (0, false);
    // The matches are held for as long as one write could delete them.
    let mut held: Vec<RelationshipUpdate> = Vec::new();
    for (number, filter) in filters.iter().enumerate() {
        // A write must not name a relationship twice.
        if filters[..number].contains(filter) {
            continue;
        }
        let mut cursor = None;
        loop {
            let (page, next) =
                job.while_waiting(read_page(cluster, filter, cursor, patience)).await?.map_err(explain)?;
            count += page.len() as u64;
            restricts |= page.iter().any(|it| order.may_restrict_as(it));
            held.extend(page.into_iter().map(deletion));
            if job.has_begun() || held.len() > limits::UPDATES_PER_WRITE.min(limits::job_entry_changes()) {
                stage(std::mem::take(&mut held)).await?;
                bar.set_message(format!("{count} relationships deleted or staged"));
            }
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
    }
    if !job.has_begun() {
        // The first step of a single filter deletes all its matches.
        if !restricts || filters.len() == 1 {
            return Ok(None);
        }
        let request = WriteRelationshipsRequest { updates: held.clone(), ..WriteRelationshipsRequest::default() };
        let key = WriteKey::random();
        match cluster.write_once(&key, async |node| node.permissions().write_relationships(request.clone()).await).await
        {
            Ok(written) => {
                return Ok(Some(OrderedDeletion { count, zookie: written.written_at.unwrap_or_default().token }));
            }
            Err(error) if error.is_refusal() && has_models => stage(held).await?,
            Err(error) => return Err(key.explain(error)),
        }
    }
    Ok(job.publish(bar).await?.map(|published| OrderedDeletion { count, zookie: published.zookie }))
}

fn explain(error: CallError) -> Failure {
    const HINT: &str =
        "a deletion in several writes must read its matches, to delete the bans last: use a key that may read them";
    if error.code() == Code::PermissionDenied { Failure::from(error).hint(HINT) } else { error.into() }
}

fn deletion(relationship: Relationship) -> RelationshipUpdate {
    // The caveat may be one that the schema no longer accepts.
    let relationship = Relationship { optional_caveat: None, optional_expires_at: None, ..relationship };
    RelationshipUpdate { operation: Operation::Delete.into(), relationship: Some(relationship) }
}

/// The matches after `cursor`, and the cursor of the next page if there may be one.
async fn read_page(
    cluster: &Connection,
    filter: &RelationshipFilter,
    cursor: Option<Cursor>,
    patience: Duration,
) -> Result<(Vec<Relationship>, Option<Cursor>), CallError> {
    let request = &ReadRelationshipsRequest {
        consistency: Some(fully_consistent()),
        relationship_filter: Some(filter.clone()),
        optional_limit: u32::try_from(limits::READ_LIMIT).expect("a thousand"),
        optional_cursor: cursor,
    };
    repeat(cluster, patience, |node| async move {
        let mut stream = node.permissions().read_relationships(request.clone()).await?.into_inner();
        let (mut page, mut next) = (Vec::new(), None);
        while let Some(item) = stream.message().await? {
            page.extend(item.relationship);
            next = item.after_result_cursor;
        }
        let is_full = page.len() == limits::READ_LIMIT;
        Ok(Response::new((page, next.filter(|_| is_full))))
    })
    .await
}

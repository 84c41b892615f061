//! Deletes the matches of filters that would take several writes, so that no ban ends before the grants that it restricts.

use std::time::Duration;

use indicatif::ProgressBar;
use quorate_core::model::limits;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{
    Cursor, ReadRelationshipsRequest, Relationship, RelationshipFilter, RelationshipUpdate,
};
use tonic::{Code, Response};

use super::client::repeat;
use super::{Job, StoreOrder, has_jobs};
use crate::call_error::CallError;
use crate::connection::Connection;
use crate::consistency::fully_consistent;
use crate::failure::Failure;

/// A deletion that is complete.
#[derive(Debug)]
pub struct OrderedDeletion {
    pub count: u64,
    /// A state without the relationships.
    pub zookie: String,
}

/// Deletes what `filters` match now as `job`, which must be new. Returns `None`, and deletes nothing, if the order does not matter or
/// the server has no jobs. Either way the caller sends its filters afterwards, for later matches and for later undos.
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
    // A repeated filter would count its staged matches twice.
    let distinct = filters.iter().enumerate().filter(|(number, filter)| !filters[..*number].contains(filter));
    let filters = &distinct.map(|(_, filter)| filter.clone()).collect::<Vec<_>>();
    let deletion = Deletion { cluster, job, filters, has_models: order.has_models, patience, bar };
    let mut deleted = if filters.len() > 1 { deletion.run().await? } else { None };
    // One call deletes few matches of a single filter at once. After a job, a later job may have written more than a few.
    while !deletion.has_few_matches().await? {
        let before = deleted.map_or(0, |it| it.count);
        deleted = deletion.run().await?.map(|part| OrderedDeletion { count: before + part.count, ..part });
    }
    Ok(deleted)
}

struct Deletion<'a> {
    cluster: &'a Connection,
    job: &'a Job,
    filters: &'a [RelationshipFilter],
    has_models: bool,
    patience: Duration,
    bar: &'a ProgressBar,
}

impl Deletion<'_> {
    fn pages(&self) -> Pages<'_> {
        Pages { cluster: self.cluster, patience: self.patience, filters: self.filters, cursor: None }
    }

    async fn has_few_matches(&self) -> Result<bool, Failure> {
        let (mut count, mut pages) = (0, self.pages());
        while let Some(page) = pages.next().await? {
            count += page.len();
            if count > limits::UPDATES_PER_WRITE.min(limits::job_entry_changes()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn run(&self) -> Result<Option<OrderedDeletion>, Failure> {
        let Self { job, bar, .. } = *self;
        // From here on, no earlier job writes a match that the reads could miss.
        job.begin_anew(self.filters).await?;
        let (mut count, mut pages) = (0, self.pages());
        while let Some(page) = job.while_waiting(pages.next()).await?? {
            count += page.len() as u64;
            let updates = page.into_iter().map(deletion);
            if self.has_models {
                job.stage_copies(updates.map(|update| (update, None)).collect()).await?;
            } else {
                job.stage(updates.collect()).await?;
            }
            bar.set_message(format!("{count} relationships deleted or staged"));
        }
        Ok(job.publish(bar).await?.map(|published| OrderedDeletion { count, zookie: published.zookie }))
    }
}

/// The matches of one filter after the other.
struct Pages<'a> {
    cluster: &'a Connection,
    patience: Duration,
    /// The filters that have pages left.
    filters: &'a [RelationshipFilter],
    cursor: Option<Cursor>,
}

impl Pages<'_> {
    async fn next(&mut self) -> Result<Option<Vec<Relationship>>, Failure> {
        let Some((filter, rest)) = self.filters.split_first() else { return Ok(None) };
        let (page, next) = read_page(self.cluster, filter, self.cursor.take(), self.patience).await.map_err(explain)?;
        if next.is_none() {
            self.filters = rest;
        }
        self.cursor = next;
        Ok(Some(page))
    }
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

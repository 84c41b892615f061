//! The first part of an import whose lines can take access away: reads the whole file, stages those lines, and has the cluster
//! publish them. Until then nothing is written, so a wrong line or an interruption leaves the store as it was.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use parking_lot::Mutex;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::id_spelling;
use quorate_cli_common::job::{LoadJobs, Published, StoreOrder, is_lack_of_space};
use quorate_cli_common::output::progress;
use quorate_core::model::{Tuple, limits};
use quorate_validation::text_format::line_reader::{LineError, Records};
use quorate_wire::authzed::v1::WriteRelationshipsRequest;
use quorate_wire::authzed::v1::relationship_update::Operation;
use tokio::runtime::Handle;

use super::import_batches::{self, WrittenBatch};
use super::import_conflicts::{Conflict, WrittenRelations};
use super::import_split::{LaterGrants, StagedLines};
use super::import_stats::ImportStats;
use super::narrow::{self, RefusedBatch};
use super::write::write_request;
use crate::batch_reader::{Batch, Batches, Duplicates};
use crate::value_speller::ValueSpeller;

/// Long enough for an election and a restart.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);
/// The number of batches that are read ahead.
const AHEAD: usize = 4;
/// The time between two updates of the progress while no line is staged.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The request that writes `items`.
pub(super) async fn touches(
    connection: &ConnectionArgs,
    values: &ValueSpeller,
    items: Vec<Tuple>,
) -> WriteRelationshipsRequest {
    let request = write_request(&values.last_values(items).await, Operation::Touch);
    let warning = id_spelling::first_warning(request.updates.iter().filter_map(|it| it.relationship.as_ref()));
    id_spelling::warn(connection, warning).await;
    request
}

/// Why the staged lines were not written.
pub(super) enum StagingStop {
    /// At a line that is not a relationship.
    Line(LineError),
    Refused(RefusedBatch),
    /// The lines do not fit the stored relationships.
    Conflict(Conflict),
    /// The job failed as a whole.
    Failed(Failure),
}

/// What the first part has written.
pub(super) enum StagedWrite {
    Nothing,
    /// The lines fit into one write, and needed no job.
    Batch(WrittenBatch),
    Job(Published),
}

/// The first part of one import.
pub(super) struct Staging<'a> {
    connection: &'a ConnectionArgs,
    cluster: &'a Connection,
    values: &'a ValueSpeller,
    order: Arc<StoreOrder>,
    later: Arc<Mutex<LaterGrants>>,
    jobs: &'a Arc<LoadJobs>,
    relations: WrittenRelations,
    /// The lines that are staged.
    pub(super) summary: ImportStats,
    /// The number of their relationships, without values that a later one has replaced.
    pub(super) count: u64,
    /// The first batch that was refused for lack of space.
    pub(super) skipped: Option<RefusedBatch>,
    /// Whether the file has had a relationship.
    pub(super) has_records: bool,
    /// Whether the cluster may have been asked to write the lines.
    pub(super) has_ended: bool,
}

impl<'a> Staging<'a> {
    pub(super) fn new(
        connection: &'a ConnectionArgs,
        cluster: &'a Connection,
        values: &'a ValueSpeller,
        jobs: &'a Arc<LoadJobs>,
        order: StoreOrder,
        skip: u64,
    ) -> Self {
        Self {
            connection,
            cluster,
            values,
            order: Arc::new(order),
            later: Arc::default(),
            jobs,
            relations: WrittenRelations::default(),
            summary: ImportStats::new(skip),
            count: 0,
            skipped: None,
            has_records: false,
            has_ended: false,
        }
    }

    /// Writes the lines of `records` that can take access away, all or none, apart from batches that lack space.
    pub(super) async fn write(
        &mut self,
        records: impl Records<Item = Tuple> + Send + 'static,
        file_bytes: Option<u64>,
        batch: usize,
    ) -> Result<StagedWrite, StagingStop> {
        let (order, later, cluster) = (Arc::clone(&self.order), Arc::clone(&self.later), self.cluster.clone());
        let batch = batch.min(limits::job_entry_changes());
        if file_bytes.is_none() {
            // A pipe may be slow. A failure matters only once a line is staged, which tries again.
            let _ = self.jobs.begin().await;
        }
        let (jobs, in_use, runtime) = (Arc::clone(self.jobs), HashMap::new(), Handle::current());
        let lines = StagedLines { records, order, later, leading: batch, in_use, jobs, cluster, runtime };
        let job = self.jobs.restrictions();
        let mut batches = Batches::from_records(lines, batch, Duplicates::Drop, self.summary.last_line()).ahead(AHEAD);
        let bar = progress(file_bytes);
        // A batch is held until the next one shows that a job is needed.
        let (mut held, mut is_one_batch) = (None, true);
        loop {
            let next = job.while_waiting(tokio::time::timeout(PROGRESS_INTERVAL, batches.next())).await;
            match next.map_err(|error| StagingStop::Failed(error.into()))? {
                Ok(None) => break,
                Ok(Some(Ok(batch))) => {
                    self.has_records = true;
                    if let Some(earlier) = held.replace(batch) {
                        is_one_batch = false;
                        self.stage(&earlier).await?;
                    }
                }
                Ok(Some(Err(error))) => {
                    // An earlier line may be wrong too.
                    if let Some(earlier) = held {
                        self.stage(&earlier).await?;
                    }
                    return Err(StagingStop::Line(error));
                }
                Err(_) => {}
            }
            let later = self.later.lock();
            bar.set_position(later.bytes);
            bar.set_message(format!("{} relationships staged, {} to follow", self.count, later.count));
        }
        let Some(last) = held else { return Ok(StagedWrite::Nothing) };
        let is_one_write = is_one_batch && self.later.lock().count == 0;
        if is_one_write && let Some(written) = self.write_at_once(&last).await? {
            return Ok(written);
        }
        self.stage(&last).await?;
        self.check_sets().await?;
        self.has_ended = true;
        let published = job.publish(&bar).await.map_err(|error| StagingStop::Failed(error.into()))?;
        bar.finish_and_clear();
        Ok(published.map_or(StagedWrite::Nothing, StagedWrite::Job))
    }

    /// `None` if the cluster refuses the batch. Staging its parts then finds the line, and writes none before it.
    async fn write_at_once(&mut self, batch: &Batch<Tuple>) -> Result<Option<StagedWrite>, StagingStop> {
        let request = touches(self.connection, self.values, batch.items.clone()).await;
        let count = request.updates.len() as u64;
        self.has_ended = true;
        let sent = import_batches::send(self.cluster, request).await;
        self.has_ended = !sent.as_ref().is_err_and(|error| !error.outcome_unknown());
        let refused = |line, error| RefusedBatch { line, done: 0, has_begun: false, error };
        match sent {
            Ok(sent) => {
                self.count += count;
                self.summary.add(batch, WrittenBatch { zookie: None, ..sent });
                Ok(Some(StagedWrite::Batch(sent)))
            }
            Err(error) if is_lack_of_space(&error) => {
                self.skipped = Some(refused(None, error));
                Ok(Some(StagedWrite::Nothing))
            }
            Err(error) if error.is_refusal() && batch.items.len() > 1 => Ok(None),
            Err(error) => Err(StagingStop::Refused(refused(error.is_refusal().then(|| batch.lines[0]), error))),
        }
    }

    /// Refuses a set that gets too large. The cluster compares each staged batch only with the stored values.
    async fn check_sets(&mut self) -> Result<(), StagingStop> {
        if !self.relations.has_sets() {
            return Ok(());
        }
        let conflicts = std::mem::take(&mut self.relations).conflicts(self.connection);
        let conflicts = self.jobs.restrictions().while_waiting(conflicts).await;
        let conflicts =
            conflicts.map_err(Failure::from).and_then(|conflicts| conflicts).map_err(StagingStop::Failed)?;
        conflicts.into_iter().next().map_or(Ok(()), |conflict| Err(StagingStop::Conflict(conflict)))
    }

    async fn stage(&mut self, batch: &Batch<Tuple>) -> Result<(), StagingStop> {
        if let Some(schema) = self.order.schema() {
            for (line, tuple) in batch.lines.iter().zip(&batch.items) {
                self.relations.add(schema, *line, &tuple.key);
            }
        }
        self.jobs.begin().await.map_err(|error| StagingStop::Failed(error.into()))?;
        let (connection, values, job, count) = (self.connection, self.values, self.jobs.restrictions(), &Mutex::new(0));
        let stage = |items: Vec<Tuple>| async move {
            let (began, updates) = (Instant::now(), touches(connection, values, items).await.updates);
            let staged = updates.len() as u64;
            job.stage(updates).await?;
            *count.lock() += staged;
            Ok(WrittenBatch { zookie: None, needs_wait: false, took: began.elapsed(), retries: 0 })
        };
        let staged = narrow::send(batch, stage).await;
        self.count += *count.lock();
        match staged.map_err(|refused| RefusedBatch { done: 0, has_begun: false, ..refused }) {
            Ok(staged) => self.summary.add(batch, staged),
            Err(refused) if is_lack_of_space(&refused.error) => _ = self.skipped.get_or_insert(refused),
            Err(refused) => return Err(StagingStop::Refused(refused)),
        }
        Ok(())
    }

    /// The grants that remain to be written.
    pub(super) fn later_grants(&self) -> LaterGrants {
        std::mem::take(&mut *self.later.lock())
    }
}

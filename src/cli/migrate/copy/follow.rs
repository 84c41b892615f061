//! Writes the changes of the primary's stream to the copy, in their order. Transactions that have arrived meanwhile become one
//! step, so the copy skips states of the primary, but has none that the primary never had.

use std::time::{Duration, Instant};

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{note, progress};
use quorate_core::model::limits;
use quorate_core::mutant::Mutant;
use quorate_core::schema::spicedb;
use quorate_wire::quorate::v1::copy_step::Content;
use quorate_wire::quorate::v1::{
    CopiedRelationships, CopiedSchema, CopiedSuspensions, CopyStep, GetFloorsRequest, WatchStoreRequest,
};
use tokio::sync::mpsc;

use super::currency::{REPORT_INTERVAL, SourceStates};
use super::parts::{Part, StepSize, in_any_order, in_safe_order};
use super::steps::CopySteps;
use super::stream::{StoreChange, StoreStream, index_of};
use super::{CopyOptions, copy_problem, primary_problem};
use crate::replication::ReplicationResult;
use crate::restrictions::RestrictionCopy;
use crate::retry_budget::retry;
use crate::source::Source;
use crate::state_file::{MigrationProgress, StateFile};
use crate::suspensions::{copied_reason, mark};
use crate::updates::changes;

pub(super) struct Follower<'a> {
    pub(super) source: &'a Source,
    pub(super) options: &'a CopyOptions,
    pub(super) steps: &'a mut CopySteps,
    pub(super) saved: &'a mut MigrationProgress,
    pub(super) file: &'a mut StateFile,
    pub(super) result: &'a mut ReplicationResult,
    /// `None` for a move, which copies restrictions and settings itself, and whose target answers nothing meanwhile.
    pub(super) floors: Option<RestrictionCopy>,
    pub(super) is_complete: bool,
    /// The schema and the rollout that the copy has; `None` before the first change.
    pub(super) schema: Option<CopiedSchema>,
}

/// The index of the primary's latest state, and when it was asked for.
async fn latest(primary: &Connection, patience: Duration) -> Result<(Instant, u64), CallError> {
    let asked = Instant::now();
    let answer =
        retry(primary, patience, async |node| node.consistency().get_floors(GetFloorsRequest {}).await).await?;
    Ok((asked, index_of(&answer.read_at.unwrap_or_default().token)))
}

/// Regularly sends the primary's latest state. The stream reports the primary's errors.
fn poll_latest(primary: Connection) -> mpsc::UnboundedReceiver<(Instant, u64)> {
    let (sender, receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while !sender.is_closed() {
            tokio::time::sleep(REPORT_INTERVAL / 2).await;
            if let Ok(state) = latest(&primary, Duration::ZERO).await {
                // The loop notices a closed channel.
                let _ = sender.send(state);
            }
        }
    });
    receiver
}

impl Follower<'_> {
    fn is_move(&self) -> bool {
        self.options.goal.is_some()
    }

    /// Returns once the copy has caught up, unless it is to keep following. May be cancelled at any time.
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let CopyOptions { from, goal, follows, patience, restrictions, .. } = self.options;
        let after = Some(self.steps.position.clone());
        let request = WatchStoreRequest { after, with_state: true, skip_suspensions: restrictions.skip_restrictions };
        let mut stream = StoreStream::open(self.source, request, *patience);
        let mut states = SourceStates::new();
        let goal = match goal {
            Some(goal) => index_of(goal),
            None => {
                let latest = latest(&self.source.connection(), *patience).await;
                let (asked, index) = latest.map_err(|error| primary_problem(from, error))?;
                states.push(asked, index);
                index
            }
        };
        let mut polled = poll_latest(self.source.connection());
        let (mut is_silent, mut current_at, mut reported_at) = (false, None, Instant::now());
        let bar = progress(None);
        loop {
            let first = stream.next().await.map_err(|error| primary_problem(from, error))?;
            let (change, transactions) = batch(first, &mut stream);
            while let Ok((asked, index)) = polled.try_recv() {
                states.push(asked, index);
            }
            is_silent = change.is_silent.unwrap_or(is_silent);
            current_at = states.reached(|index| *index <= change.index).or(current_at).filter(|_| !is_silent);
            // Where the primary fails queries during a job, a new copy waits for the end of that.
            let has_caught_up = change.index >= goal && (change.gate.is_empty() || self.is_move());
            let is_news = change.index > self.steps.index() || change.schema.is_some() || change.has_new_floors;
            if is_news || reported_at.elapsed() >= REPORT_INTERVAL {
                reported_at = Instant::now();
                self.write(change, transactions, current_at).await?;
            }
            bar.set_message(format!(
                "{} transactions followed, {} changes",
                self.saved.transactions, self.saved.changes
            ));
            if has_caught_up && !self.result.caught_up {
                self.complete(current_at).await?;
                self.result.caught_up = true;
                if !*follows {
                    bar.finish_and_clear();
                    return Ok(());
                }
                note(format_args!("caught up with the source, after {} transactions", self.saved.transactions));
            }
        }
    }

    /// Lets a new copy answer, and tells any copy that it is current.
    async fn complete(&mut self, current_at: Option<Instant>) -> Result<(), Failure> {
        if self.is_move() {
            return Ok(());
        }
        // Without the primary's suspensions, nobody knows which of the earlier copies have ended.
        let mark =
            if self.options.restrictions.skip_restrictions { String::new() } else { mark(&self.steps.position.zookie) };
        let step = self.steps.step((!self.is_complete).then_some(Content::Complete(mark)));
        self.is_complete = true;
        self.steps.take(step, current_at).await.map_err(copy_problem)
    }

    async fn write(
        &mut self,
        change: StoreChange,
        transactions: u64,
        current_at: Option<Instant>,
    ) -> Result<(), Failure> {
        if let Some(floors) = self.floors.as_mut().filter(|_| change.has_new_floors) {
            floors.copy_floors().await?;
        }
        let count = change.updates.len() as u64;
        let (position, gate) = (change.position.clone(), if self.is_move() { Vec::new() } else { change.gate.clone() });
        let mut steps = self.steps_of(change).await?;
        let last = steps.pop().unwrap_or_else(|| self.steps.step(None));
        for mut step in steps {
            step.gate.extend(gate.iter().cloned());
            self.steps.take(step, None).await.map_err(copy_problem)?;
        }
        self.steps
            .take(CopyStep { to: Some(position.clone()), gate, ..last }, current_at)
            .await
            .map_err(copy_problem)?;
        let (saved, result) = (&mut *self.saved, &mut *self.result);
        (saved.transactions, result.transactions) =
            (saved.transactions + transactions, result.transactions + transactions);
        (saved.changes, result.changes) = (saved.changes + count, result.changes + count);
        saved.through = Some(position.zookie);
        self.file.note(saved)
    }

    /// The steps of a change, none of which moves the position yet.
    async fn steps_of(&mut self, mut change: StoreChange) -> Result<Vec<CopyStep>, Failure> {
        if Mutant::CopyTakesSchemaEarly.is_on()
            && let Ok(Some(head)) = self.source.head().await
        {
            let rollout = change.schema.take().or_else(|| self.schema.clone()).and_then(|schema| schema.rollout);
            change.schema = Some(CopiedSchema { text: head.schema.to_string(), rollout });
        }
        let mut contents = Vec::new();
        if !self.is_move() && !Mutant::CopyWithoutSuspensions.is_on() && !Mutant::MoveWithoutSuspensions.is_on() {
            let mark = mark(&change.position.zookie);
            contents.extend(change.suspensions.into_iter().map(|page| Content::Suspensions(with_reasons(page, &mark))));
        }
        if let Some(schema) = change.schema {
            let held = self.schema.replace(schema.clone());
            // At the end of a rollout, its version becomes the active one first: no check returns to the former schema.
            if held.as_ref().is_none_or(|held| held.text != schema.text) {
                self.saved.schema.clone_from(&schema.text);
                contents.push(Content::Schema(schema.text));
            }
            if !self.is_move() && held.is_none_or(|held| held.rollout != schema.rollout) {
                contents.push(schema.rollout.map_or(Content::EndRollout(true), Content::Rollout));
            }
        }
        let mut steps: Vec<CopyStep> = contents.into_iter().map(|content| self.steps.step(Some(content))).collect();
        // A batch may name a relationship twice.
        let updates: Vec<_> = changes(change.updates).into_iter().flat_map(|write| write.updates).collect();
        let max_count = limits::job_entry_changes();
        let parts = if self.is_move() || StepSize::default().with(&updates).fits(max_count) {
            in_any_order(updates, max_count)
        } else {
            let schema = self.schema.iter();
            let texts = schema.flat_map(|it| std::iter::once(&it.text).chain(it.rollout.as_ref().map(|it| &it.text)));
            let schemas: Result<Vec<_>, _> = texts.map(|text| spicedb::parse(text)).collect();
            let schemas =
                schemas.map_err(|error| Failure::new(format!("the primary's schema cannot be read: {error}")))?;
            in_safe_order(updates, &schemas, max_count)?
        };
        for Part { updates, gate } in parts {
            let relationships = CopiedRelationships { updates, metadata_json: change.metadata_json.clone() };
            steps.push(CopyStep { gate, ..self.steps.step(Some(Content::Relationships(relationships))) });
        }
        Ok(steps)
    }
}

/// Appends the transactions that have arrived, as long as all fit into one step. Also returns their number.
fn batch(mut batch: StoreChange, stream: &mut StoreStream) -> (StoreChange, u64) {
    let is_plain = |it: &StoreChange| it.schema.is_none() && it.suspensions.is_empty() && !it.has_new_floors;
    let mut transactions = u64::from(!batch.updates.is_empty());
    let mut size = StepSize::default().with(&batch.updates);
    while is_plain(&batch)
        && let Some(next) =
            stream.next_if(|next| is_plain(next) && size.with(&next.updates).fits(limits::job_entry_changes()))
    {
        size = size.with(&next.updates);
        if !next.updates.is_empty() {
            // Merged transactions have no metadata.
            batch.metadata_json = if transactions == 0 { next.metadata_json } else { String::new() };
            transactions += 1;
        }
        batch.updates.extend(next.updates);
        (batch.position, batch.index, batch.gate) = (next.position, next.index, next.gate);
        batch.is_silent = next.is_silent.or(batch.is_silent);
    }
    (batch, transactions)
}

/// Gives the suspensions the reasons by which `quorate migrate verify` knows them as copies.
fn with_reasons(mut page: CopiedSuspensions, mark: &str) -> CopiedSuspensions {
    for suspension in page.subjects.iter_mut().flat_map(|subject| &mut subject.suspensions) {
        suspension.reason = copied_reason(&suspension.reason, suspension.all_stores, mark);
    }
    page
}

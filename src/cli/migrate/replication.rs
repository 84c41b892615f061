//! The second part of a migration, after the bulk copy: watches the source (the system that is migrated from), and
//! writes its later transactions to the destination (this cluster), one after another, in the order of the source.
//!
//! A transaction that is too large for one write is a job. Any other is one write, with an idempotency key derived from its token (the source's
//! revision) and content. So a write that a crash kept from being recorded is repeated without an effect, and readers
//! of the destination see the states of the source in their order.
//!
//! If the source is a Quorate cluster, its *restrictions* are copied too: suspensions (blocked subjects) and floors
//! (minimum consistency levels). No watch reports them, so they are polled. `tighten` adds new restrictions, before any
//! later change is written. `relax` ends suspensions that the source has ended, but only once the destination has the
//! relationships of that moment. A rollout (a canary release of a schema) on either side stops the migration.

use std::time::{Duration, Instant};

use futures::StreamExt as _;
use indicatif::ProgressBar;
use prost::Message as _;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::WatchEvent;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::idempotency_key::WriteKey;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::job::Gates;
use quorate_cli_common::output::{note, progress};
use quorate_wire::authzed::v1::{WatchResponse, WriteRelationshipsRequest};
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;

use super::copy::{CurrentReports, SourceStates};
use super::destination::{Destination, types_of};
use super::order::{covers, lag};
use super::restrictions::{RestrictionCopy, Restrictions, tighten_at_stop};
use super::retry_budget::RetryBudget;
use super::single_attributes::SingleAttributes;
use super::source::{Head, Source, problem};
use super::state_file::{MigrationProgress, StateFile};
use super::updates::changes;

/// A watch that is silent for this long counts as caught up, even if the tokens do not show it: not all of them can be
/// compared.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// In the metadata of a transaction: Quorate has written it as a part of a job's restrictions, which count only together.
const GATED: &str = "quorate_gated";
/// The time between two checks of the lag.
const LAG_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What to do if the schema of the source changes during the migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum SchemaChanges {
    /// Stop with an error
    Stop,
    /// Write the new schema to this cluster too
    Apply,
}

/// When to stop following.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopCondition {
    /// After all changes are written that the source had at the last check.
    CaughtUp,
    /// Only after a request to stop.
    Interrupted,
}

/// The result of following.
#[derive(Debug, Default)]
pub(super) struct ReplicationResult {
    pub(super) transactions: u64,
    pub(super) changes: u64,
    pub(super) retries: u64,
    pub(super) caught_up: bool,
    pub(super) lag: Option<Duration>,
    /// The zookie of the last write.
    pub(super) zookie: String,
}

/// Why a message could not be applied.
enum ReplicationStop {
    Interrupted,
    Failed(Failure),
    /// The destination refused a write.
    Refused(CallError),
}

impl From<Failure> for ReplicationStop {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

pub(super) struct SourceReplication<'a> {
    pub(super) source: &'a Source,
    pub(super) destination: &'a Destination,
    pub(super) saved: &'a mut MigrationProgress,
    pub(super) file: &'a mut StateFile,
    pub(super) interrupt: &'a mut Interrupt,
    /// Copies suspensions and floors; `None` if the source is not a Quorate cluster.
    pub(super) restrictions: Option<RestrictionCopy>,
    /// Tells a read-only destination when it is current.
    pub(super) reports: Option<&'a CurrentReports>,
    pub(super) attributes: SingleAttributes,
    pub(super) schema_changes: SchemaChanges,
    pub(super) retry_timeout: Duration,
    pub(super) until: StopCondition,
    /// For a move: the token to stop at. Nobody queries the target of a move, so transactions are written in batches.
    pub(super) goal: Option<String>,
}

impl SourceReplication<'_> {
    /// Follows the source from the position in `saved`.
    pub(super) async fn run(mut self, schema: &str) -> Result<ReplicationResult, Failure> {
        let bar = progress(None);
        let mut followed = ReplicationResult::default();
        let ended = self.follow(schema, &mut followed, &bar).await;
        bar.finish_and_clear();
        self.file.save(self.saved)?;
        ended?;
        if self.until == StopCondition::Interrupted {
            tighten_at_stop(self.restrictions.iter_mut().collect()).await?;
        } else if let Some(restrictions) = self.restrictions.as_mut().filter(|_| followed.caught_up) {
            // Fail if a rollout has begun on either side: the two would then answer checks by different schemas.
            self.interrupt.unless_interrupted(restrictions.refuse_rollouts()).await.transpose()?;
        }
        Ok(followed)
    }

    /// The main loop. `tail` is the stream of the source's changes, and `head` the source's newest revision and schema.
    async fn follow(
        &mut self,
        schema: &str,
        followed: &mut ReplicationResult,
        bar: &ProgressBar,
    ) -> Result<(), Failure> {
        let probed = types_of(schema)?.into_iter().next().unwrap_or_default();
        let mut tail = ChangeStream::start(self.source, self.through(), &probed);
        let mut budget = RetryBudget::new(self.retry_timeout);
        let mut heads = ChangeStream::heads(self.source, self.retry_timeout);
        let mut head: Option<Head> = None;
        let mut states = SourceStates::new();
        let mut heard = Instant::now();
        let mut look = tokio::time::interval(LAG_CHECK_INTERVAL);
        let mut announced = false;
        let mut gated = None;
        // The source's restrictions as `tighten` last read them, until they have been passed to `relax`.
        let mut unrelaxed = None;
        if let Some(restrictions) = &mut self.restrictions {
            unrelaxed = self.interrupt.unless_interrupted(restrictions.tighten()).await.transpose()?.flatten();
        }
        while self.goal.as_ref().is_none_or(|goal| covers(self.through(), goal) != Some(true)) {
            tokio::select! {
                biased;
                () = self.interrupt.asked() => return Ok(()),
                event = tail.next() => match event {
                    WatchEvent::Opened => {}
                    WatchEvent::Message(message) => {
                        budget.reset();
                        heard = Instant::now();
                        let message = if self.goal.is_some() { tail.batch(message).await } else { message };
                        let Some(message) = self.unless_gated(message, &mut gated).await? else { continue };
                        match self.take_over(message, followed).await {
                            Ok(()) => {}
                            Err(ReplicationStop::Interrupted) => return Ok(()),
                            Err(ReplicationStop::Failed(failure)) => return Err(failure),
                            Err(ReplicationStop::Refused(error)) => return Err(self.explain_refusal(error).await),
                        }
                    }
                    WatchEvent::Interrupted(error) => {
                        budget.count(error).map_err(|error| problem(&self.saved.source, error))?;
                        followed.retries += 1;
                        heard = Instant::now();
                    }
                    WatchEvent::Failed(error) => return Err(problem(&self.saved.source, error.into())),
                },
                fresh = heads.recv() => {
                    // The polling task ends only after it has sent an error, and that error ends this loop.
                    let fresh = fresh.expect("the task goes on until it told an error");
                    let fresh = fresh.map_err(|error| problem(&self.saved.source, error))?;
                    self.compare_schema(&fresh).await?;
                    states.push(fresh.asked, fresh.token.clone());
                    head = Some(fresh);
                }
                _ = look.tick() => {}
            }
            self.follow_restrictions(&mut unrelaxed).await?;
            let Some(head) = head.as_ref().filter(|_| self.goal.is_none()) else { continue };
            if let Some(reports) = self.reports
                && let Some(asked) = states.reached(|token| covers(self.through(), token) == Some(true))
            {
                reports.note(asked);
            }
            followed.lag = lag(self.through(), &head.token);
            // Compare with this head: a newer one arrives only with the next check.
            let caught_up = covers(self.through(), &head.token) == Some(true)
                || heard.elapsed() > IDLE_TIMEOUT && head.asked.elapsed() < IDLE_TIMEOUT;
            followed.caught_up = caught_up;
            bar.set_message(describe(self.saved, followed.lag, heard));
            if caught_up && unrelaxed.is_none() && self.until == StopCondition::CaughtUp {
                return Ok(());
            }
            if caught_up && !std::mem::replace(&mut announced, true) {
                note(format_args!("caught up with the source, after {} transactions", self.saved.transactions));
            }
        }
        Ok(())
    }

    /// Ends the suspensions that the source had ended in `unrelaxed`, once the destination has reached the revision at
    /// which `unrelaxed` was read. Otherwise, if a poll is due, copies new restrictions and replaces `unrelaxed`.
    async fn follow_restrictions(&mut self, unrelaxed: &mut Option<Restrictions>) -> Result<(), Failure> {
        let reached = unrelaxed.take_if(|wanted| covers(self.through(), &wanted.zookie) != Some(false));
        let Some(restrictions) = &mut self.restrictions else { return Ok(()) };
        if let Some(wanted) = reached {
            self.interrupt.unless_interrupted(restrictions.relax(&wanted)).await.transpose()?;
        } else if restrictions.is_due() {
            *unrelaxed = self.interrupt.unless_interrupted(restrictions.tighten()).await.transpose()?.flatten();
        }
        Ok(())
    }

    /// The source's token up to which all changes are written to the destination.
    fn through(&self) -> &str {
        self.saved.through.as_deref().unwrap_or(&self.saved.start)
    }

    /// Returns the changes that lead to the state after `message`, unless a job of the source had written only some of its
    /// restrictions in that state. Then they are kept in `gated`, and become one transaction with those up to the end of the gate.
    async fn unless_gated(
        &self,
        message: WatchResponse,
        gated: &mut Option<WatchResponse>,
    ) -> Result<Option<WatchResponse>, Failure> {
        let is_marked = message.optional_transaction_metadata.as_ref().is_some_and(|it| it.fields.contains_key(GATED));
        if self.goal.is_some() || !is_marked && gated.is_none() {
            return Ok(Some(message));
        }
        let token = message.changes_through.clone().unwrap_or_default().token;
        append(gated.get_or_insert_default(), message);
        let lasts = Gates::contain(&self.source.connection(), self.retry_timeout, &token).await;
        let lasts = lasts.map_err(|error| problem(&self.saved.source, error))?;
        Ok(gated.take_if(|_| !lasts))
    }

    /// Writes one transaction of the source to the destination, after any restrictions that preceded the transaction,
    /// and records the progress.
    async fn take_over(
        &mut self,
        message: WatchResponse,
        followed: &mut ReplicationResult,
    ) -> Result<(), ReplicationStop> {
        let token = message.changes_through.unwrap_or_default().token;
        if message.schema_updated {
            let call = self.source.head().await;
            let head = call.map_err(|error| problem(&self.saved.source, error))?;
            let head = head.ok_or_else(|| Failure::new("the source no longer has a schema"))?;
            self.compare_schema(&head).await?;
        }
        let writes = changes(self.attributes.resolve_changes(message.updates).await?);
        if let Some(restrictions) = self.restrictions.as_mut().filter(|_| !writes.is_empty()) {
            let tightened = self.interrupt.unless_interrupted(restrictions.tighten_before(Some(&token))).await;
            tightened.ok_or(ReplicationStop::Interrupted)??;
        }
        let count: u64 = writes.iter().map(|request| request.updates.len() as u64).sum();
        let keyed = |mut request: WriteRelationshipsRequest| {
            // Pass on the metadata of the transaction to those who watch the destination.
            request.optional_transaction_metadata.clone_from(&message.optional_transaction_metadata);
            let key = WriteKey::from_parts(&[b"follow", token.as_bytes(), &request.encode_to_vec()]);
            // After a restart, batches end elsewhere, so none may be skipped as a repetition.
            (if self.goal.is_some() { WriteKey::random() } else { key }, request)
        };
        let parts: Vec<_> = writes.into_iter().map(keyed).collect();
        if !parts.is_empty() {
            let write = self.destination.write_transaction(&parts, &mut followed.retries);
            followed.zookie = tokio::select! {
                biased;
                // The write may be abandoned in any state: the next run sends its changes again.
                () = self.interrupt.asked() => return Err(ReplicationStop::Interrupted),
                written = write => written.map_err(ReplicationStop::Refused)?,
            };
            (self.saved.transactions, followed.transactions) = (self.saved.transactions + 1, followed.transactions + 1);
            (self.saved.changes, followed.changes) = (self.saved.changes + count, followed.changes + count);
        }
        if !token.is_empty() {
            self.saved.through = Some(token);
        }
        self.file.note(self.saved)?;
        Ok(())
    }

    /// Ensures that the destination has the schema of the source; otherwise stops.
    async fn compare_schema(&mut self, head: &Head) -> Result<(), Failure> {
        if *head.schema == *self.saved.schema {
            return Ok(());
        }
        if self.schema_changes == SchemaChanges::Stop {
            self.file.save(self.saved)?;
            return Err(schema_changed());
        }
        let plan = self.destination.plan(&head.schema).await?;
        if !plan.changes.is_empty() {
            self.destination.write_schema(&head.schema).await?;
            note(format_args!("the schema of the source changed, and was written to this cluster too"));
        }
        self.attributes = SingleAttributes::new(&head.schema, self.source, self.retry_timeout)?;
        self.saved.schema = head.schema.to_string();
        self.file.save(self.saved)
    }

    /// Explains why a write was refused. Often, the schema of the source has changed. A move needs the refusal itself.
    async fn explain_refusal(&self, error: CallError) -> Failure {
        if self.goal.is_none()
            && let Ok(Some(head)) = self.source.head().await
            && *head.schema != *self.saved.schema
        {
            return schema_changed();
        }
        Failure::from(error).at(format_args!("a change after {}", self.through()))
    }
}

fn append(batch: &mut WatchResponse, next: WatchResponse) {
    batch.updates.extend(next.updates);
    batch.schema_updated |= next.schema_updated;
    batch.changes_through = next.changes_through;
}

/// The failure if the schema of the source differs from the one that was written here.
pub(super) fn schema_changed() -> Failure {
    Failure::new("the schema of the source changed, so the migration stopped").hint(
        "repeat the command with --schema-changes apply to write the new schema to this cluster and continue; without it, \
         the migration continues only after the old schema is back",
    )
}

fn describe(saved: &MigrationProgress, lag: Option<Duration>, heard: Instant) -> String {
    let lag = match lag {
        Some(lag) => format!("{:.1} s behind", lag.as_secs_f64()),
        None => format!("last heard {} s ago", heard.elapsed().as_secs()),
    };
    format!("{} transactions followed, {} changes; {lag}", saved.transactions, saved.changes)
}

// Reads from the source while it is followed: its changes, and regularly its newest state.
//
// Each is read in a separate task, so that a silent or slow stream does not block the migration.

/// The number of messages read ahead, each a whole transaction. If the source is faster, its stream waits.
const MESSAGES_AHEAD: usize = 8;
/// The time between two requests for the newest state.
const HEAD_EVERY: Duration = Duration::from_secs(1);

/// The changes after a token. Dropping it ends the watch.
pub(super) struct ChangeStream {
    events: mpsc::Receiver<WatchEvent>,
    /// The event that has ended a batch.
    pending: Option<WatchEvent>,
    _ends: DropGuard,
}

impl ChangeStream {
    /// Starts watching after `token`. `object_type` is a type that the schema of that state has.
    pub(super) fn start(source: &Source, token: &str, object_type: &str) -> Self {
        let (sender, events) = mpsc::channel(MESSAGES_AHEAD);
        let ended = CancellationToken::new();
        let guard = ended.clone().drop_guard();
        let mut watch = source.watch(token, object_type);
        tokio::spawn(ended.run_until_cancelled_owned(async move {
            while let Some(event) = watch.next().await
                && sender.send(event).await.is_ok()
            {}
        }));
        Self { events, pending: None, _ends: guard }
    }

    pub(super) async fn next(&mut self) -> WatchEvent {
        match self.pending.take() {
            Some(event) => event,
            None => self.events.recv().await.expect("the events of a watch have no end"),
        }
    }

    /// Appends the messages that have arrived to `batch`.
    async fn batch(&mut self, mut batch: WatchResponse) -> WatchResponse {
        while batch.updates.len() < quorate_core::model::limits::UPDATES_PER_WRITE
            && let Ok(event) = tokio::time::timeout(Duration::from_millis(1), self.next()).await
        {
            let WatchEvent::Message(next) = event else {
                self.pending = Some(event);
                break;
            };
            append(&mut batch, next);
        }
        batch
    }

    /// Regularly sends the newest state of the source. Ends with an error if the source fails for longer than
    /// `retry_timeout`.
    pub(super) fn heads(source: &Source, retry_timeout: Duration) -> mpsc::Receiver<Result<Head, CallError>> {
        let (sender, receiver) = mpsc::channel(1);
        let source = source.clone();
        tokio::spawn(async move {
            let mut budget = RetryBudget::new(retry_timeout);
            loop {
                let head = match source.head().await {
                    Ok(Some(head)) => {
                        budget.reset();
                        Ok(head)
                    }
                    Ok(None) => Err(CallError::in_stream(Status::not_found("the source no longer has a schema"))),
                    Err(error) => match budget.wait(error).await {
                        Ok(()) => continue,
                        Err(error) => Err(error),
                    },
                };
                let failed = head.is_err();
                if sender.send(head).await.is_err() || failed {
                    return;
                }
                tokio::time::sleep(HEAD_EVERY).await;
            }
        });
        receiver
    }
}

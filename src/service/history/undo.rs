//! Undoes a write in parts. Each part is planned from history, and applied only if its relationships are still unchanged.
//!
//! 1. An undo admits nobody who was denied both before the write and before the undo, and overrides no later revocation.
//! 2. Every grant of the write is revoked, or reported as remaining.
//!
//! Both hold after every part, so an undo may be interrupted anywhere.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Error, ErrorCode, Revision};
use quorate_core::mutant::Mutant;
use quorate_state_machine::{Applied, CommandBody, Outcome, ProposalResult, UndoTuples};

use super::HistoryService;
use super::later_writes::{UndoRange, previous};
use super::operation_start::OperationSearch;
use super::undo_changes::UndoChanges;
use super::undo_cursor::UndoCursor;
use super::undo_plan::{Purpose, plan};
use super::undo_request::{Undo, UndoAnswer};
use crate::backend::{ReadContext, keyed, proposal_result};
use crate::request_digest::RepeatableWrite;
use crate::{Call, Consistency};

/// How often a part is planned at most, if its relationships keep changing meanwhile.
const ATTEMPTS: usize = 5;
/// In the cursor of an undo that has found the beginning of its operation, follows the index of the state before.
const AFTER_SINCE: char = '-';

impl HistoryService {
    /// Takes back the next part of a write.
    pub fn undo(&self, call: Call, request: Undo) -> BoxFuture<'_, Result<UndoAnswer, Error>> {
        Box::pin(async move {
            let (range, cursor) = self.undo_range(call, &request).await?;
            let from = UndoCursor::decode(range, cursor)?;
            let mut answer = self.undo_part(call, &request, range, from).await?;
            // The later parts must agree with this one about the beginning, and need not search for it.
            if request.operation.as_ref().is_some_and(|(_, since)| since.is_empty()) {
                answer.cursor = answer.cursor.map(|cursor| format!("{}{AFTER_SINCE}{cursor}", range.since));
            }
            Ok(answer)
        })
    }

    fn undo_part<'a>(
        &'a self,
        call: Call,
        request: &'a Undo,
        range: UndoRange,
        from: UndoCursor,
    ) -> BoxFuture<'a, Result<UndoAnswer, Error>> {
        Box::pin(async move {
            let key = request.key.clone().filter(|_| !request.dry_run && !Mutant::UndoKeysForgotten.is_on());
            let keyed = keyed(key, RepeatableWrite::Undo(request));
            if let Some(applied) = self.backend.recall(call, keyed.as_ref()).await? {
                return self.replay(call, request, range, from, applied).await;
            }
            for _ in 0..ATTEMPTS {
                let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
                if range.through > read_context.zookie.revision {
                    let message = format!("nothing was written: the cluster has not reached index {}", range.through);
                    return Err(Error::new(ErrorCode::ZookieFromFuture, message));
                }
                quorate_consistency::require_complete(self.backend.views()?.key_values(), call.store, range.since)?;
                // As long as this view exists, history keeps what the relationships were before.
                let Some(before) = self.backend.earlier_read_context(call, range.since).await? else {
                    const MESSAGE: &str = "nothing was written: history no longer has the state before this write; read \
                                           the relationships from a backup, and write them again";
                    return Err(Error::new(ErrorCode::RevisionExpired, MESSAGE));
                };
                let purpose = Purpose::Proposal(keyed.clone());
                let planned = self.plan_part(call, request, range, from, purpose, [before, read_context]).await;
                // The plan also rests on the latest intents and sources, and no proposal follows that would wait for them.
                if request.dry_run || !matches!(planned, Ok((_, Some(_)))) {
                    self.backend.await_stable_state(call.deadline).await?;
                }
                let (answer, undo) = planned?;
                let Some(undo) = undo.filter(|_| !request.dry_run) else { return Ok(answer) };
                let applied = self.backend.propose(call, undo).await?;
                if applied.repeated {
                    return self.replay(call, request, range, from, applied).await;
                }
                let ProposalResult { revision, outcome, .. } = proposal_result::<UndoTuples>(applied)?;
                // Every refusal says that a relationship, its intents, the schema or a source has changed since the plan.
                if outcome.is_ok() {
                    return Ok(UndoAnswer {
                        zookie: self.backend.receipt(call.store, revision, false)?.zookie,
                        ..answer
                    });
                }
            }
            const MESSAGE: &str = "nothing was written: the relationships kept changing during the undo; try again";
            Err(Error::new(ErrorCode::Conflict, MESSAGE))
        })
    }

    /// Answers the repetition of a part, by planning the part again in the state of its first plan. A plan in the latest
    /// state would report other changes than were made, and its cursor could omit a pass.
    async fn replay(
        &self,
        call: Call,
        request: &Undo,
        range: UndoRange,
        from: UndoCursor,
        applied: Applied,
    ) -> Result<UndoAnswer, Error> {
        const EXPIRED: &str = "an earlier request with this idempotency key has reverted this batch, but history no longer \
                               has the state before the write";
        let at = proposal_result::<UndoTuples>(applied.clone())?.revision;
        let Outcome::Undone { planned_at, time } = applied.outcome else {
            return Err(Error::new(ErrorCode::Internal, "the remembered outcome is not that of an undo"));
        };
        let zookie = self.backend.receipt(call.store, at, true)?.zookie;
        self.backend.read_context(call, Requirement::AtLeastAsFresh(at)).await?;
        let before = self.backend.earlier_read_context(call, range.since).await?;
        let then = self.backend.earlier_read_context(call, planned_at).await?;
        let (before, mut then) = before.zip(then).ok_or_else(|| Error::new(ErrorCode::RevisionExpired, EXPIRED))?;
        then.now = then.now.min(time);
        let (answer, _) = self.plan_part(call, request, range, from, Purpose::Replay(at), [before, then]).await?;
        Ok(UndoAnswer { zookie, ..answer })
    }

    /// Runs [`plan`] on a thread for evaluations.
    async fn plan_part(
        &self,
        call: Call,
        request: &Undo,
        range: UndoRange,
        from: UndoCursor,
        purpose: Purpose,
        states: [ReadContext; 2],
    ) -> Result<(UndoAnswer, Option<CommandBody>), Error> {
        let changes = UndoChanges { source: self.backend.changes()?, unfinished: Arc::clone(&self.unfinished) };
        let views = Arc::clone(self.backend.views()?);
        let request = request.clone();
        let plan = move || plan(&request, range, from, purpose, states.each_ref(), views.key_values(), &changes);
        self.backend.pool.run(call.deadline, plan).await
    }

    /// The writes that `request` names, and its cursor among them.
    async fn undo_range<'r>(&self, call: Call, request: &'r Undo) -> Result<(UndoRange, Option<&'r str>), Error> {
        const OF_ANOTHER: &str = "nothing was written: this zookie is from another store; name that store";
        const REVERSED: &str = "nothing was written: `since` must be a zookie from before the writes";
        let views = self.backend.views()?;
        let revision = |token: &str| {
            let zookie = Zookie::decode(token)?;
            crate::consistency::requirement(&Consistency::AtExactSnapshot(token.to_owned()), |zookie| {
                views.zookie_origin(zookie)
            })?;
            let is_own = zookie.store == call.store;
            if is_own { Ok(zookie.revision) } else { Err(Error::new(ErrorCode::InvalidZookie, OF_ANOTHER)) }
        };
        let through = revision(&request.zookie)?;
        let cursor = request.cursor.as_deref();
        let (named_since, operation) = match &request.operation {
            Some((operation, since)) if since.is_empty() => (None, Some(*operation)),
            Some((operation, since)) => (Some(revision(since)?), Some(*operation)),
            None => (Some(previous(through)), None),
        };
        if named_since.is_some_and(|since| since >= through) {
            return Err(Error::new(ErrorCode::InvalidArgument, REVERSED));
        }
        let (since, cursor) = match (operation, named_since, cursor) {
            (Some(operation), _, None) => (self.operation_since(call, operation, named_since, through).await?, None),
            (_, Some(since), _) => (since, cursor),
            (_, None, _) => {
                let split = cursor.and_then(|cursor| cursor.split_once(AFTER_SINCE));
                let parsed = split.and_then(|(since, rest)| Some((Revision::new(since.parse().ok()?), Some(rest))));
                parsed.ok_or_else(UndoCursor::invalid)?
            }
        };
        Ok((UndoRange { since, through, operation }, cursor))
    }

    /// Runs an [`OperationSearch`] on a thread for evaluations.
    async fn operation_since(
        &self,
        call: Call,
        operation: u64,
        named_since: Option<Revision>,
        through: Revision,
    ) -> Result<Revision, Error> {
        let latest = self.backend.read_context(call, Requirement::FullyConsistent).await?;
        // The undo itself explains a zookie from the future, and a state that history no longer has.
        let through = through.min(latest.zookie.revision);
        let changes = self.backend.changes()?;
        if let Some(since) = named_since.filter(|since| *since < changes.state().oldest()) {
            return Ok(since);
        }
        let views = Arc::clone(self.backend.views()?);
        let search = move || {
            let (latest, changes, key_values, deadline) = (&latest, &*changes, views.key_values(), call.deadline);
            OperationSearch { operation, named_since, through, latest, changes, key_values, deadline }.since()
        };
        self.backend.pool.run(call.deadline, search).await
    }
}

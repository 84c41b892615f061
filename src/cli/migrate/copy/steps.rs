//! Sends a copy its steps. Each continues from the position that the step before has left.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::idempotency_key::random_idempotency_key;
use quorate_wire::quorate::v1::copy_step::Content;
use quorate_wire::quorate::v1::write_copy_request::Action;
use quorate_wire::quorate::v1::{CopyPosition, CopyStep, ReportCopyRequest, WriteCopyRequest, WriteCopyResponse};

use super::currency::CopyClock;
use super::stream::index_of;
use crate::retry_budget::RetryBudget;

/// A number that stands for `text`.
pub(super) fn number_of(text: &str) -> u64 {
    u64::from_be_bytes(*blake3::hash(text.as_bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

pub(super) struct CopySteps {
    copy: Connection,
    patience: Duration,
    pub(super) copy_id: u64,
    run: u64,
    pub(super) position: CopyPosition,
    clock: Option<CopyClock>,
    /// The zookie of the last step.
    pub(super) zookie: String,
    retries: AtomicU64,
}

impl CopySteps {
    pub(super) fn new(copy: Connection, patience: Duration, copy_id: u64, position: CopyPosition) -> Self {
        let run = number_of(random_idempotency_key().as_str());
        Self { copy, patience, copy_id, run, position, clock: None, zookie: String::new(), retries: AtomicU64::new(0) }
    }

    pub(super) fn index(&self) -> u64 {
        index_of(&self.position.zookie)
    }

    pub(super) fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// A step that leaves the position as it is.
    pub(super) fn step(&self, content: Option<Content>) -> CopyStep {
        CopyStep {
            copy_id: self.copy_id,
            run: self.run,
            from_index: self.index(),
            to: Some(self.position.clone()),
            gate: Vec::new(),
            current_at_ms: None,
            content,
        }
    }

    /// Takes a step that leaves the position as it is. Several may be under way.
    pub(super) async fn write(&self, content: Content) -> Result<WriteCopyResponse, CallError> {
        self.call(Action::Step(self.step(Some(content)))).await
    }

    /// Takes a step. At `current_at`, the primary had nothing beyond the step's position.
    pub(super) async fn take(&mut self, mut step: CopyStep, current_at: Option<Instant>) -> Result<(), CallError> {
        step.current_at_ms = self.clock.zip(current_at).map(|(clock, at)| clock.time_at(at));
        let to = step.to.clone().unwrap_or_default();
        let answer = self.call(Action::Step(step)).await?;
        (self.position, self.clock, self.zookie) = (to, Some(CopyClock::read(answer.time_ms)), answer.zookie);
        Ok(())
    }

    /// Every action can be repeated, whatever became of it.
    pub(super) async fn call(&self, action: Action) -> Result<WriteCopyResponse, CallError> {
        let mut budget = RetryBudget::new(self.patience);
        loop {
            let answer = match &action {
                Action::Step(step) if step.content.is_none() => {
                    let request = ReportCopyRequest { step: Some(step.clone()), current_at_ms: 0 };
                    let answer = self.copy.read(async |node| node.stores().report_copy(request.clone()).await).await;
                    answer.map(|it| WriteCopyResponse { zookie: it.zookie, time_ms: it.time_ms, ..Default::default() })
                }
                _ => {
                    let request = || WriteCopyRequest { action: Some(action.clone()) };
                    self.copy.read(async |node| node.stores().write_copy(request()).await).await
                }
            };
            match answer {
                Ok(answer) => return Ok(answer),
                Err(error) => budget.wait(error).await?,
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
        }
    }
}

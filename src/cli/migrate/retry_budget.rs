//! Retries after transient errors, with growing pauses, up to a time limit.

use std::time::{Duration, Instant};

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, NodeClient};
use quorate_cli_common::idempotency_key::{KeyUse, WriteKey};
use quorate_cli_common::wait_notes::WaitNotes;
use quorate_core::model::Backoff;
use tonic::{Response, Status};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// The state of one repeated operation. The time limit begins at the first failure after a success.
#[derive(Debug)]
pub(super) struct RetryBudget {
    limit: Duration,
    failing_since: Option<Instant>,
    backoff: Backoff,
    notes: WaitNotes,
    /// The number of failed attempts.
    pub(super) retries: u64,
}

impl RetryBudget {
    pub(super) fn new(limit: Duration) -> Self {
        Self { limit, failing_since: None, backoff: BACKOFF, notes: WaitNotes::default(), retries: 0 }
    }

    /// Resets the time limit after a success.
    pub(super) fn reset(&mut self) {
        self.failing_since = None;
        self.notes = WaitNotes::default();
        self.backoff.reset();
    }

    /// Waits before the next attempt, or returns the error if it is permanent or the time limit would pass.
    pub(super) async fn wait(&mut self, error: CallError) -> Result<(), CallError> {
        self.count(error)?;
        tokio::time::sleep(self.backoff.next_pause()).await;
        Ok(())
    }

    /// The same without the wait, for a caller that pauses by itself.
    pub(super) fn count(&mut self, error: CallError) -> Result<(), CallError> {
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        if !error.is_transient() || since.elapsed() + self.backoff.peek() > self.limit {
            return Err(error);
        }
        self.notes.note(error.to_string());
        self.retries += 1;
        Ok(())
    }
}

/// Makes a call that can be repeated, whatever its outcome was, and retries it for up to `limit`.
pub(super) async fn retry<T, F, Answer>(side: &Connection, limit: Duration, call: F) -> Result<T, CallError>
where
    F: Fn(NodeClient) -> Answer,
    Answer: Future<Output = Result<Response<T>, Status>>,
{
    let mut budget = RetryBudget::new(limit);
    loop {
        match side.read(&call).await {
            Ok(answer) => return Ok(answer),
            Err(error) => budget.wait(error).await?,
        }
    }
}

/// Like [`retry`], for a change of suspensions: all attempts have one idempotency key.
pub(super) async fn retry_with_key<T, F, Answer>(
    side: &Connection,
    limit: Duration,
    key_use: KeyUse,
    call: F,
) -> Result<T, CallError>
where
    F: Fn(NodeClient) -> Answer,
    Answer: Future<Output = Result<Response<T>, Status>>,
{
    let (key, mut budget) = (WriteKey::random(), RetryBudget::new(limit));
    loop {
        match side.write_suspensions(&key, key_use, &call).await {
            Ok(answer) => return Ok(answer),
            Err(error) => budget.wait(error).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    fn error(status: Status) -> CallError {
        CallError::in_stream(status)
    }

    #[tokio::test(start_paused = true)]
    async fn only_transient_errors_are_retried_within_the_budget() {
        let mut budget = RetryBudget::new(Duration::from_secs(60));
        budget.wait(error(Status::unavailable("away"))).await.expect("it may come back");
        budget.wait(error(Status::resource_exhausted("busy"))).await.expect("it may be free again");
        budget.wait(error(Status::out_of_range("gone"))).await.expect_err("gone for good");
        assert_eq!(budget.retries, 2);
        let mut expired = RetryBudget::new(Duration::ZERO);
        expired.wait(error(Status::unavailable("away"))).await.expect_err("no time is left");
    }
}

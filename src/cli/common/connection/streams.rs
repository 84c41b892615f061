//! Idle timeouts for the response streams of the command line. A stream may last as long as messages keep arriving.

use std::time::Duration;

use quorate_client::internal::{DEFAULT_TIMEOUT, MAX_TIMEOUT};
use tonic::{Response, Status};

use crate::call_error::CallError;

/// The time limit sent to a server for a stream when the user set none. The server ends no stream before it.
pub const NO_TIME_LIMIT: Duration = MAX_TIMEOUT;
/// A server that sends nothing for this long is gone or unreachable.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits for a node to begin a stream. A node that does not answer in time counts as unavailable, so that another one
/// is asked.
pub async fn begun<T>(answer: impl Future<Output = Result<Response<T>, Status>>) -> Result<Response<T>, Status> {
    let answered = tokio::time::timeout(DEFAULT_TIMEOUT, answer).await;
    answered.unwrap_or_else(|_| Err(Status::unavailable("the node did not begin the stream in time")))
}

/// Waits for `step`, which begins a stream or takes its next message. If nothing arrives in time, the error is
/// transient.
pub async fn arriving<T>(step: impl Future<Output = Result<T, CallError>>) -> Result<T, CallError> {
    let silent =
        |_| Err(CallError::in_stream(Status::unavailable(format!("no data arrived for {STREAM_IDLE_TIMEOUT:?}"))));
    tokio::time::timeout(STREAM_IDLE_TIMEOUT, step).await.unwrap_or_else(silent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_when_nothing_comes_and_not_before() {
        let message = async |after: Duration| {
            tokio::time::sleep(after).await;
            Ok(())
        };
        for _ in 0..100 {
            arriving(message(STREAM_IDLE_TIMEOUT - Duration::from_secs(1))).await.expect("it came");
        }
        let error = arriving(message(STREAM_IDLE_TIMEOUT + Duration::from_secs(1))).await.expect_err("nothing came");
        assert!(error.is_transient());
    }
}

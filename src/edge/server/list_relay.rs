//! Relays a node's list at the pace of the edge's client, and ends the list if that client stops reading.
//!
//! The server does not poll a stream whose client has no room. So a task reads the list, and keeps the time.

use std::future::ready;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use prost::bytes::Bytes;
use quorate_convert::to_status;
use quorate_core::model::limits::READER_TIMEOUT;
use quorate_core::model::{Error, ErrorCode};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

/// The results that the task hands over at once.
const BATCH: usize = 32;

type List = BoxStream<'static, Result<Bytes, Status>>;

/// The results of `list`, followed by an error if they are incomplete. Dropping the stream cancels `list`.
pub(super) fn relay(list: List) -> List {
    let (sender, batches) = mpsc::channel(1);
    let task = AbortOnDropHandle::new(tokio::spawn(async move {
        let mut list = list.ready_chunks(BATCH);
        while let Some(batch) = list.next().await {
            if let Err(SendTimeoutError::Timeout(_)) = sender.send_timeout(batch, READER_TIMEOUT).await {
                let message = format!(
                    "the stream is incomplete, because nothing was read from it for {READER_TIMEOUT:?}; ask for the list in \
                     pages, or read faster"
                );
                return Some(Error::new(ErrorCode::ResourceExhausted, message));
            }
        }
        None
    }));
    let failure = stream::once(task).filter_map(|ended| {
        let stopped = || Error::new(ErrorCode::Unavailable, "the stream is incomplete, because the edge is stopping");
        ready(ended.unwrap_or_else(|_| Some(stopped())).map(|error| Err(to_status(error))))
    });
    ReceiverStream::new(batches).flat_map(stream::iter).chain(failure).boxed()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::time::sleep;
    use tonic::Code;

    use super::*;

    /// A list that holds a clone of `open` until it is dropped.
    fn endless(open: &Arc<()>) -> List {
        stream::repeat(Arc::clone(open)).map(|_| Ok(Bytes::new())).boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn an_unread_list_is_cancelled_at_the_node_and_ends_with_an_error() {
        let open = Arc::new(());
        let relayed = relay(endless(&open));
        sleep(READER_TIMEOUT + Duration::from_secs(1)).await;
        assert_eq!(Arc::strong_count(&open), 1);
        let mut results: Vec<_> = relayed.collect().await;
        assert_eq!(results.pop().unwrap().unwrap_err().code(), Code::ResourceExhausted);
        assert!(results.iter().all(Result::is_ok));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_gets_the_whole_list_of_a_slow_node() {
        let expected: Vec<Bytes> = (0..1_000).map(|number| Bytes::from(number.to_string())).collect();
        let silence = stream::once(sleep(10 * READER_TIMEOUT)).filter_map(|()| ready(None));
        let mut relayed = relay(silence.chain(stream::iter(expected.clone()).map(Ok)).boxed());
        let mut results = Vec::new();
        while let Some(result) = relayed.next().await {
            results.push(result.unwrap());
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(results, expected);
    }

    #[tokio::test]
    async fn the_error_of_a_node_follows_its_results() {
        let list = stream::iter([Ok(Bytes::new()), Err(Status::aborted("by the node"))]);
        let results: Vec<_> = relay(list.boxed()).map(|result| result.map_err(|status| status.code())).collect().await;
        assert_eq!(results, [Ok(Bytes::new()), Err(Code::Aborted)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_cancels_cancels_the_list_of_the_node() {
        let open = Arc::new(());
        drop(relay(endless(&open)));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(Arc::strong_count(&open), 1);
    }
}

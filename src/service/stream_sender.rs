//! The writing end of a stream of answers: a bounded queue, with a slot that is reserved for the final error.
//!
//! Invariant: a stream ends without an error only if its writer said that it is complete. If it ends by an error, by
//! its deadline, by a reader that reads nothing or by a panic, the reader gets an error.

use std::time::{Duration, Instant};

use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::clock::monotonic;
use tokio::sync::mpsc;
use tokio::time::timeout_at;

/// The writing end of a stream, whose reader reads the items or disconnects.
#[derive(Debug)]
pub(crate) struct StreamSender<T> {
    items: mpsc::Sender<Result<T, Error>>,
    final_error: Option<mpsc::OwnedPermit<Result<T, Error>>>,
    limits: StreamLimits,
}

/// The time limits of a stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StreamLimits {
    /// When it must have ended; `None` if it may continue as long as it is read.
    pub(crate) deadline: Option<Instant>,
    /// A stream whose reader reads nothing for this long ends, since it retains old data.
    pub(crate) reader_timeout: Duration,
    /// What the reader can do after that.
    pub(crate) advice: &'static str,
}

/// Why a stream ends before it is complete; `None` when the reader has gone.
pub(crate) type StreamError = Option<Error>;

impl<T> StreamSender<T> {
    /// Creates both ends of a stream in which at most `ahead` items wait for the reader.
    pub(crate) fn new(ahead: usize, limits: StreamLimits) -> (Self, mpsc::Receiver<Result<T, Error>>) {
        let (items, reader) = mpsc::channel(ahead + 1);
        let final_error = Some(items.clone().try_reserve_owned().expect("a new channel has room"));
        (Self { items, final_error, limits }, reader)
    }

    /// Waits until there is room for one more item. What is computed after that is as fresh as it can be.
    pub(crate) async fn reserve(&self) -> Result<SendPermit<'_, T>, StreamError> {
        let stalled_at = monotonic() + self.limits.reader_timeout;
        let until = self.limits.deadline.map_or(stalled_at, |deadline| deadline.min(stalled_at));
        match timeout_at(until.into(), self.items.reserve()).await {
            Ok(Ok(permit)) => Ok(SendPermit(permit)),
            Ok(Err(_)) => Err(None),
            Err(_) => Err(Some(self.timeout_error(until < stalled_at))),
        }
    }

    /// Waits for `work`, but only as long as there is a reader.
    pub(crate) async fn while_read<R>(&self, work: impl Future<Output = Result<R, Error>>) -> Result<R, StreamError> {
        tokio::select! {
            done = work => done.map_err(Some),
            () = self.items.closed() => Err(None),
        }
    }

    /// Returns when the reader has gone or the deadline has passed.
    pub(crate) async fn over(&self) -> StreamError {
        let deadline = async {
            match self.limits.deadline {
                Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = deadline => Some(self.timeout_error(true)),
            () = self.items.closed() => None,
        }
    }

    /// The deadline of a step that may take `timeout`.
    pub(crate) fn step(&self, timeout: Duration) -> Instant {
        let end = monotonic() + timeout;
        self.limits.deadline.map_or(end, |deadline| deadline.min(end))
    }

    /// Ends the stream: complete, or with the reason why it is not.
    pub(crate) fn end(mut self, ended: Result<(), StreamError>) {
        if let (Some(final_error), Err(Some(error))) = (self.final_error.take(), ended) {
            final_error.send(Err(error));
        }
    }

    fn timeout_error(&self, late: bool) -> Error {
        let StreamLimits { reader_timeout, advice, .. } = self.limits;
        if late {
            let message = format!("the stream is incomplete, because its deadline passed; {advice}");
            return Error::new(ErrorCode::DeadlineExceeded, message);
        }
        let message = format!(
            "the stream is incomplete, because nothing was read from it for {reader_timeout:?}; {advice}, and read faster"
        );
        Error::new(ErrorCode::ResourceExhausted, message)
    }
}

impl<T> Drop for StreamSender<T> {
    /// Sends an error if nobody ended the stream: the writer broke off.
    fn drop(&mut self) {
        if let Some(final_error) = self.final_error.take() {
            final_error.send(Err(Error::new(ErrorCode::Internal, "a stream ended before it was complete")));
        }
    }
}

pub(crate) struct SendPermit<'a, T>(mpsc::Permit<'a, Result<T, Error>>);

impl<T> SendPermit<'_, T> {
    pub(crate) fn send(self, item: T) {
        self.0.send(Ok(item));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(20);

    /// Writes `items`; the reader only reads when the stream has ended.
    async fn read_late(items: usize, limits: StreamLimits) -> Vec<Result<usize, ErrorCode>> {
        let (sender, mut reader) = StreamSender::new(2, limits);
        let write = async {
            for item in 0..items {
                sender.reserve().await?.send(item);
            }
            Ok(())
        };
        let ended = write.await;
        sender.end(ended);
        let mut read = Vec::new();
        while let Some(item) = reader.recv().await {
            read.push(item.map_err(|error| error.code));
        }
        read
    }

    #[tokio::test]
    async fn only_a_complete_stream_ends_without_an_error() {
        let now = Instant::now();
        let limits = |deadline: Option<Duration>, reader_timeout| StreamLimits {
            deadline: deadline.map(|after| now + after),
            reader_timeout,
            advice: "ask again",
        };
        for (items, limits, last) in [
            (0, limits(None, SHORT), None),
            (2, limits(None, SHORT), None),
            (3, limits(None, SHORT), Some(ErrorCode::ResourceExhausted)),
            (3, limits(Some(LONG), SHORT), Some(ErrorCode::ResourceExhausted)),
            (3, limits(Some(SHORT), LONG), Some(ErrorCode::DeadlineExceeded)),
        ] {
            let mut expected: Vec<_> = (0..items.min(2)).map(Ok).collect();
            expected.extend(last.map(Err));
            assert_eq!(read_late(items, limits).await, expected);
        }
    }

    #[tokio::test]
    async fn a_writer_that_breaks_off_is_an_error() {
        let (sender, mut reader) =
            StreamSender::new(1, StreamLimits { deadline: None, reader_timeout: LONG, advice: "" });
        sender.reserve().await.expect("there is room").send(1);
        drop(sender);
        assert_eq!(reader.recv().await, Some(Ok(1)));
        assert_eq!(reader.recv().await.expect("a last word").expect_err("broke off").code, ErrorCode::Internal);
        assert_eq!(reader.recv().await, None);
    }

    #[tokio::test]
    async fn a_reader_that_goes_ends_what_is_under_way() {
        let (sender, reader) =
            StreamSender::<()>::new(1, StreamLimits { deadline: None, reader_timeout: LONG, advice: "" });
        drop(reader);
        assert_eq!(sender.reserve().await.err(), Some(None));
        assert_eq!(sender.while_read(std::future::pending::<Result<(), Error>>()).await, Err(None));
        assert_eq!(sender.over().await, None);
    }
}

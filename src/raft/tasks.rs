//! Starts the background tasks of a replica.
//!
//! Tokio compiles its machinery for tasks once for each type of future, so all of them are boxed into one type.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// Runs `task` to its end.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(Box::pin(task) as BoxFuture<'static, ()>);
}

/// Runs `task` to its end, or until `stopping` is cancelled.
pub(crate) fn spawn_until(stopping: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(stopping.clone().run_until_cancelled_owned(Box::pin(task) as BoxFuture<'static, ()>));
}

/// Runs `W` where it is awaited, without the cost of a task of its own. If the waiting side goes away, a task takes
/// over.
pub(crate) struct Unattended<W>(Option<Pin<Box<W>>>)
where
    W: Future<Output: Send> + Send + 'static;

impl<W: Future<Output: Send> + Send + 'static> Unattended<W> {
    pub(crate) fn new(work: W) -> Self {
        Self(Some(Box::pin(work)))
    }
}

impl<W: Future<Output: Send> + Send + 'static> Future for Unattended<W> {
    type Output = W::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<W::Output> {
        let work = self.0.as_mut().expect("nobody awaits what has ended");
        let outcome = ready!(work.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(outcome)
    }
}

impl<W: Future<Output: Send> + Send + 'static> Drop for Unattended<W> {
    fn drop(&mut self) {
        // Without a runtime, the node is being torn down.
        if let Some(work) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(work);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn unattended_work_finishes_with_or_without_a_waiter() {
        assert_eq!(Unattended::new(async { 7 }).await, 7);
        let (begin, begun) = oneshot::channel::<()>();
        let (end, ended) = oneshot::channel();
        let work = Unattended::new(async move {
            begun.await.expect("it begins");
            end.send(()).expect("somebody listens");
        });
        assert!(tokio::time::timeout(Duration::from_millis(1), work).await.is_err(), "it has not begun");
        begin.send(()).expect("it goes on");
        ended.await.expect("it comes to its end");
    }
}

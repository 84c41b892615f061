//! Makes the appends (AppendEntries requests) of one stream enter the receiver's Raft core in the order of their
//! arrival.
//!
//! An append names the entry before its own. If it entered before the append that has this entry, it would be refused.
//! Beginning the work for them in order is not enough: any `await` may let a later one pass, if only because the runtime
//! takes turns.

use futures::future::poll_immediate;
use quorate_core::mutant::Mutant;
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

/// Gives out the turns of one stream.
#[derive(Default)]
pub(super) struct AppendOrder {
    /// Ends with the last turn.
    last: Option<oneshot::Receiver<()>>,
}

/// The turn of one append. It ends when this is dropped. The default is for an append that is a call of its own.
#[derive(Default)]
pub(super) struct Turn {
    previous: Option<oneshot::Receiver<()>>,
    _end: Option<oneshot::Sender<()>>,
}

impl AppendOrder {
    pub(super) fn next_turn(&mut self) -> Turn {
        let (end, ended) = oneshot::channel();
        Turn { previous: self.last.replace(ended), _end: Some(end) }
    }
}

impl Turn {
    /// Returns once the append before this one has entered Raft, or never will.
    pub(super) async fn begin(&mut self) {
        if Mutant::AppendsOutOfTurn.is_on() {
            self.previous = None;
        }
        if let Some(previous) = self.previous.take() {
            // Nothing is ever sent: the error is the end of that turn.
            let _ = previous.await;
        }
    }

    /// Ends the turn with the first step of `append`, which must put it into the queue of Raft's core, and waits for the rest.
    /// That queue has room for the requests of many streams.
    pub(super) async fn end_with<F: Future + Unpin>(self, mut append: F) -> F::Output {
        // Else the runtime may refuse the step, because this task has run for long enough.
        let answer = poll_immediate(unconstrained(&mut append)).await;
        drop(self);
        match answer {
            Some(answer) => answer,
            None => append.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::sync::{Barrier, mpsc};

    use super::*;

    /// More than a task may do before it must let others run.
    const APPENDS: u64 = 300;

    /// The order in which appends reach the core, if earlier ones need longer on their way. One in ten is refused before,
    /// and no other is answered before all are in.
    fn entered() -> Vec<u64> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let (core, mut queue) = mpsc::channel(APPENDS as usize);
        let all_in = Barrier::new(accepted().len());
        let mut order = AppendOrder::default();
        let appends = (0..APPENDS).map(|number| {
            let (mut turn, core, all_in) = (order.next_turn(), &core, &all_in);
            async move {
                turn.begin().await;
                if number < 50 {
                    tokio::time::sleep(Duration::from_millis(50 - number)).await;
                }
                if number % 10 != 0 {
                    let append = pin!(async {
                        core.send(number).await.unwrap();
                        all_in.wait().await;
                    });
                    turn.end_with(append).await;
                }
            }
        });
        let answered =
            runtime.block_on(async { tokio::time::timeout(Duration::from_secs(60), join_all(appends)).await });
        answered.expect("a turn ends before its answer");
        std::iter::from_fn(|| queue.try_recv().ok()).collect()
    }

    fn accepted() -> Vec<u64> {
        (0..APPENDS).filter(|number| number % 10 != 0).collect()
    }

    #[test]
    fn appends_enter_in_their_order_and_wait_for_no_earlier_answer() {
        assert_eq!(entered(), accepted());
        assert_ne!(Mutant::AppendsOutOfTurn.during(entered), accepted());
    }
}

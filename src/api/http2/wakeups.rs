//! A waker that only sets a flag while its task runs.
//!
//! A connection often wakes itself, for example with each frame that it queues. The runtime would then schedule the task again,
//! and wake another thread to take it. With the flag, the task simply runs another round.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Wake, Waker};

use futures::task::AtomicWaker;

const IDLE: u8 = 0;
const RUNNING: u8 = 1;
const WOKEN: u8 = 2;

#[derive(Default)]
pub(super) struct Wakeups {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wakeups {
    /// Forgets earlier wake-ups: the round must poll everything that has this waker.
    pub(super) fn begin_round(&self) {
        self.state.swap(RUNNING, Ordering::AcqRel);
    }

    pub(super) fn is_woken(&self) -> bool {
        self.state.load(Ordering::Acquire) == WOKEN
    }

    /// Passes the next wake-up on to `task`. Returns false if one came during the round, which must then be repeated.
    pub(super) fn rest(&self, task: &Waker) -> bool {
        self.task.register(task);
        self.state.compare_exchange(RUNNING, IDLE, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

impl Wake for Wakeups {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == IDLE {
            self.task.wake();
        }
    }
}

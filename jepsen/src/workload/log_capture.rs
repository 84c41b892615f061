//! Captures the log through watches during a run whose cluster keeps only seconds of history, since such a log cannot
//! be read at the end.
//!
//! Every node is watched, so that the leader always is. A watch begins where the capture ends and has no gaps, so whichever
//! node reports an entry first adds it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::RunContext;
use crate::cluster::WatchMessage;
use crate::history::{LogEntry, Store};

/// Time without a message after which a watch begins again.
const SILENCE: Duration = Duration::from_secs(2);
const AGAIN: Duration = Duration::from_millis(100);

/// The logs of all stores so far.
#[derive(Debug)]
pub struct LogCapture {
    /// How long the cluster keeps history.
    pub history: Duration,
    logs: Mutex<BTreeMap<Store, CapturedLog>>,
}

#[derive(Debug, Default)]
struct CapturedLog {
    through: u64,
    entries: Vec<LogEntry>,
}

impl LogCapture {
    /// An empty capture, of a cluster that keeps history for so long.
    pub fn new(history: Duration) -> Self {
        Self { history, logs: Mutex::default() }
    }

    fn logs(&self) -> MutexGuard<'_, BTreeMap<Store, CapturedLog>> {
        self.logs.lock().expect("nothing panics while it holds the logs")
    }

    /// The index up to which the log of a store is complete.
    pub(super) fn through(&self, store: Store) -> u64 {
        self.logs().entry(store).or_default().through
    }

    /// The log of a store, as soon as it is complete up to `through`.
    pub(super) async fn log(&self, store: Store, through: u64) -> Vec<LogEntry> {
        while self.through(store) < through {
            tokio::time::sleep(AGAIN).await;
        }
        self.logs().entry(store).or_default().entries.clone()
    }

    /// Watches a store at one node, until the caller drops the future.
    pub async fn follow(self: Arc<Self>, stage: RunContext, store: Store, node: usize) {
        loop {
            let client = stage.cluster.client_in(store, node);
            let after = self.through(store);
            if let Ok(Ok(mut stream)) = tokio::time::timeout(SILENCE, client.watch(after)).await {
                while let Ok(Ok(Some(message))) = tokio::time::timeout(SILENCE, stream.next()).await {
                    self.add(store, message);
                }
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    fn add(&self, store: Store, message: WatchMessage) {
        let mut logs = self.logs();
        let log = logs.entry(store).or_default();
        match message {
            WatchMessage::Through(index) => log.through = log.through.max(index),
            WatchMessage::Entry(entry) if entry.index > log.through => {
                log.through = entry.index;
                log.entries.push(entry);
            }
            // The checkers miss an entry that nobody could read.
            WatchMessage::Entry(_) | WatchMessage::Nonsense(_) => {}
        }
    }
}

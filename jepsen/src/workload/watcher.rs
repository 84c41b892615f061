//! The watch workload: streams the changes, resumes at another node when a stream breaks, and records the entries
//! received. Also reads a node's whole log at the end of a run.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::RunContext;
use crate::cluster::{WatchMessage, WatchStream, failure_of};
use crate::history::{Failure, LogEntry, Store, WatchSession};

/// Time without a message after which a stream is left: checkpoints come every second while anything is written.
const SILENCE: Duration = Duration::from_secs(4);
const BACK_OFF: Duration = Duration::from_millis(100);
/// Time limit for reading the whole log.
const WHOLE_LOG: Duration = Duration::from_secs(90);

/// Watches until the load stops, and keeps what it received. Between two streams it stays away for up to `max_absence`.
pub async fn watch(stage: RunContext, store: Store, number: u64, max_absence: Duration) {
    let begin = |after: u64| WatchSession::begin(format!("watcher {number}"), store, after, false);
    let session = begin(0);
    let mut watcher = Watcher { session, random: StdRng::seed_from_u64(stage.seed ^ number) };
    let stop = stage.stop.clone();
    while !stop.is_cancelled() {
        let node = watcher.random.random_range(1..=stage.cluster.size());
        // Now and then a watcher leaves a stream without a reason. It must miss nothing by that.
        let timeout = Duration::from_millis(watcher.random.random_range(2_000..20_000));
        tokio::select! {
            () = watcher.follow(&stage, node) => {}
            () = tokio::time::sleep(timeout) => {}
            () = stop.cancelled() => break,
        }
        watcher.session.resumed += 1;
        let has_expired = watcher.session.failures.iter().any(|failure| failure.reason == Failure::EXPIRED);
        if let Some(capture) = stage.capture.as_ref().filter(|_| has_expired) {
            let ended = std::mem::replace(&mut watcher.session, begin(capture.through(store)));
            stage.watches.lock().expect("nothing panics while it holds the watches").push(ended);
        }
        let absence = max_absence * watcher.random.random_range(50..100_u32) / 100;
        stage.wait(absence).await;
    }
    stage.watches.lock().expect("nothing panics while it holds the watches").push(watcher.session);
}

struct Watcher {
    session: WatchSession,
    random: StdRng,
}

impl Watcher {
    async fn follow(&mut self, stage: &RunContext, node: usize) {
        let begun = tokio::time::timeout(
            SILENCE,
            stage.cluster.client_in(self.session.store, node).watch(self.session.through),
        )
        .await;
        let mut stream = match begun {
            Ok(Ok(stream)) => stream,
            Ok(Err(status)) => {
                self.session.fail(failure_of(&status));
                return tokio::time::sleep(BACK_OFF).await;
            }
            Err(_) => return tokio::time::sleep(BACK_OFF).await,
        };
        while let Ok(next) = tokio::time::timeout(SILENCE, stream.next()).await {
            match next {
                Ok(Some(told)) => note(stage, &mut self.session, told),
                Ok(None) => return,
                Err(status) => return self.session.fail(failure_of(&status)),
            }
        }
    }
}

fn note(stage: &RunContext, session: &mut WatchSession, told: WatchMessage) {
    match told {
        WatchMessage::Through(index) => session.through = index,
        WatchMessage::Entry(entry) => {
            session.through = entry.index;
            stage.watched.fetch_add(u64::from(session.store.is_default() && !session.whole), Ordering::Relaxed);
            session.entries.push(stage.entries.lock().expect("nothing panics while it holds the entries").share(entry));
        }
        WatchMessage::Nonsense(message) => session.fail(Failure { reason: Failure::NONSENSE.to_owned(), message }),
    }
}

/// All changes of a store up to `through`, as one node reports them; with short history, as they were captured.
pub async fn tell_whole_log(
    stage: &RunContext,
    store: Store,
    node: usize,
    through: u64,
) -> Result<Vec<LogEntry>, String> {
    if let Some(capture) = &stage.capture {
        let captured = tokio::time::timeout(WHOLE_LOG, capture.log(store, through)).await;
        return captured.map_err(|_| format!("the log was captured up to {} of {through}", capture.through(store)));
    }
    let watcher = format!("the log of the {store:?} store as node {node} tells it, up to {through}");
    let mut session = WatchSession::begin(watcher, store, 0, true);
    let told = async {
        let mut stream: WatchStream = stage.cluster.client_in(store, node).watch(0).await.map_err(|e| e.to_string())?;
        while session.through < through {
            match stream.next().await.map_err(|error| error.to_string())? {
                Some(told) => note(stage, &mut session, told),
                None => return Err("the watch ended".to_owned()),
            }
        }
        Ok(())
    };
    match tokio::time::timeout(WHOLE_LOG, told).await {
        Ok(result) => result.map_err(|why| format!("the log as node {node} tells it: {why}"))?,
        Err(_) => {
            let at = session.through;
            return Err(format!("the log as node {node} tells it: {at} of {through} after {WHOLE_LOG:?}"));
        }
    }
    let entries = session.entries.iter().map(|entry| LogEntry::clone(entry)).collect();
    stage.watches.lock().expect("nothing panics while it holds the watches").push(session);
    Ok(entries)
}

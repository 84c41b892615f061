//! Tells a read-only store when it was *current*: when its source had nothing that the store lacks now. The store's maximum
//! silence counts from that time.
//!
//! Invariant: a reported time is never later than the true one. It is the moment at which the source was asked for a state that
//! the store has reached since; a silent stream proves nothing.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::max_silence::MaxSilence;
use quorate_cli_common::output::note;
use quorate_wire::quorate::v1::write_copy_request::Action;
use quorate_wire::quorate::v1::{
    GetFloorsRequest, GetStoreRequest, ReportCopyRequest, Store, StoreState, WriteCopyRequest,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::retry_budget::retry;

/// The time between two reports.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The most states of the source that are remembered while the store lags.
const REMEMBERED_STATES: usize = 4096;
/// How long the last report may take.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The clock of the copy's cluster, as an answer has shown it.
#[derive(Debug, Clone, Copy)]
pub(super) struct CopyClock {
    time_ms: u64,
    received_at: Instant,
}

impl CopyClock {
    pub(super) fn read(time_ms: u64) -> Self {
        Self { time_ms, received_at: Instant::now() }
    }

    /// The earliest time that the clock can have shown at `moment`.
    pub(super) fn time_at(self, moment: Instant) -> u64 {
        let millis =
            |from: Instant, to: Instant| u64::try_from(to.duration_since(from).as_millis()).unwrap_or(u64::MAX);
        let later = self.time_ms.saturating_add(millis(self.received_at, moment));
        later.saturating_sub(millis(moment, self.received_at))
    }
}

/// The newest states of a source that the store has not reached yet, each with the moment at which it was asked for.
#[derive(Debug)]
pub(crate) struct SourceStates<T>(VecDeque<(Instant, T)>);

impl<T> SourceStates<T> {
    pub(crate) fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(crate) fn push(&mut self, asked: Instant, state: T) {
        if self.0.len() == REMEMBERED_STATES {
            self.0.pop_front();
        }
        self.0.push_back((asked, state));
    }

    /// The moment of the newest state that the store has, unless it was returned before.
    pub(crate) fn reached(&mut self, is_reached: impl Fn(&T) -> bool) -> Option<Instant> {
        let newest = self.0.iter().rposition(|(_, state)| is_reached(state))?;
        self.0.drain(..=newest).next_back().map(|(asked, _)| asked)
    }
}

/// The store of `target` in its latest state; `None` if the server does not tell.
pub(crate) async fn latest_store(target: &Connection, patience: Duration) -> Result<Option<Store>, CallError> {
    // The floors are read at full consistency, so the same node knows the latest state of the store afterwards.
    let read = retry(target, patience, async |node| {
        node.clone().consistency().get_floors(GetFloorsRequest {}).await?;
        node.stores().get_store(GetStoreRequest {}).await
    });
    match read.await {
        Ok(found) => Ok(found.store),
        Err(error) if error.is_transient() => Err(error),
        Err(_) => Ok(None),
    }
}

/// Whether a move fills the store, which then needs no maximum silence.
pub(super) fn is_moving(store: &Store) -> bool {
    store.state() != StoreState::Open && !store.move_peer.is_empty()
}

/// The maximum silence that a migration into the read-only `store` is to set. One that `follows` needs a choice.
pub(crate) fn limit_to_set(
    store: &Store,
    chosen: Option<MaxSilence>,
    follows: bool,
) -> Result<Option<MaxSilence>, Failure> {
    match (store.copy.as_ref().and_then(|copy| copy.max_silence_ms), chosen) {
        _ if !follows => Ok(None),
        (None, None) => Err(MaxSilence::missing(&format!("the read-only store {}", store.name))),
        (None, chosen) => Ok(chosen),
        (Some(0), chosen) => Ok(chosen.filter(|chosen| chosen.limit().is_some())),
        (Some(limit), chosen) => {
            if chosen.is_some_and(|chosen| chosen.millis() != limit) {
                let limit = Duration::from_millis(limit);
                note(format_args!(
                    "note: the store keeps its maximum silence of {limit:?}; `store read-only` changes that"
                ));
            }
            Ok(None)
        }
    }
}

pub(super) async fn set_limit(target: &Connection, limit: MaxSilence, patience: Duration) -> Result<(), CallError> {
    let request = WriteCopyRequest { action: Some(Action::MaxSilenceMs(limit.millis())) };
    retry(target, patience, async |node| node.stores().write_copy(request.clone()).await).await.map(drop)
}

/// Reports for a migration that has no positions, from a task of its own. A cluster below feature level 17 refuses, so the
/// task keeps trying: it sets the limit once the level is raised.
pub(crate) struct CurrentReports {
    current_at: watch::Sender<Option<Instant>>,
    task: JoinHandle<()>,
}

impl CurrentReports {
    /// `target` must mark its calls as those of a migration.
    pub(crate) fn start(target: Connection, mut limit: Option<MaxSilence>) -> Self {
        let (current_at, mut latest) = watch::channel(None);
        let task = tokio::spawn(async move {
            let (mut clock, mut has_warned, mut is_last) = (None, false, false);
            while !is_last {
                is_last = latest.has_changed().is_err();
                let moment = *latest.borrow();
                if let Err(error) = report(&target, &mut limit, &mut clock, moment).await
                    && !error.is_transient()
                    && !std::mem::replace(&mut has_warned, true)
                {
                    note(format_args!(
                        "warning: the store cannot be told that it is current, and has no maximum silence below feature \
                         level 17: {}",
                        error.message()
                    ));
                }
                let closed = async { while latest.changed().await.is_ok() {} };
                // Either way, the next report is due.
                let _ = tokio::time::timeout(REPORT_INTERVAL, closed).await;
            }
        });
        Self { current_at, task }
    }

    /// Notes that the store has everything that its source had at `moment`.
    pub(crate) fn note(&self, moment: Instant) {
        self.current_at.send_replace(Some(moment));
    }

    /// Sends the last report.
    pub(crate) async fn finish(self) {
        drop(self.current_at);
        // Without that report, the store only counts as older than it is.
        let _ = tokio::time::timeout(LAST_REPORT_TIMEOUT, self.task).await;
    }
}

async fn report(
    target: &Connection,
    limit: &mut Option<MaxSilence>,
    clock: &mut Option<CopyClock>,
    moment: Option<Instant>,
) -> Result<(), CallError> {
    if let Some(chosen) = *limit {
        set_limit(target, chosen, Duration::ZERO).await?;
        *limit = None;
    }
    let Some(moment) = moment else { return Ok(()) };
    // The first call only reads the clock.
    for _ in 0..if clock.is_none() { 2 } else { 1 } {
        let request = ReportCopyRequest { step: None, current_at_ms: clock.map_or(0, |clock| clock.time_at(moment)) };
        let answer = target.read(async |node| node.stores().report_copy(request.clone()).await).await?;
        *clock = Some(CopyClock::read(answer.time_ms));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_always_lags_was_current_when_the_state_that_it_has_reached_was_asked_for() {
        let clock = CopyClock::read(50_000);
        let at = |seconds| clock.received_at + Duration::from_secs(seconds);
        let mut states = SourceStates::new();
        for (second, index) in [(1, 10), (2, 20), (3, 30)] {
            states.push(at(second), index);
        }
        assert_eq!(
            [9, 25, 25, 30].map(|index| states.reached(|it| *it <= index)),
            [None, Some(at(2)), None, Some(at(3))]
        );
        assert_eq!(clock.time_at(at(2)), 52_000);
        assert_eq!(CopyClock { received_at: at(3), ..clock }.time_at(at(1)), 48_000);
    }
}

//! Tracks the large transfers from this node to other nodes, and pauses them.
//!
//! Snapshots and large appends can fill a node's uplink. A leader pauses them to measure its links without that queue
//! (`election::own_queue`), as TCP BBR does to measure a round trip. Small appends and heartbeats never pause.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// The kinds of transfers, in the order in which they are paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BulkKind {
    /// A snapshot, or an append that no commit needs yet: the node is far behind, or has earlier appends to answer.
    CatchUp,
    /// Entries that clients wait for.
    Uncommitted,
}

/// Time limits for the transfers of each kind to arrive. Over a faulty link, they may never do so. The first ends before
/// a paused snapshot counts as stalled; the second delays writes.
const DRAIN_TIMEOUTS: [(BulkKind, Duration); 2] =
    [(BulkKind::CatchUp, Duration::from_secs(50)), (BulkKind::Uncommitted, Duration::from_secs(3))];

#[derive(Default)]
struct Lane {
    in_flight: usize,
    is_paused: bool,
}

#[derive(Default)]
pub(crate) struct BulkTraffic([watch::Sender<Lane>; 2]);

/// A transfer counts as in flight until this is dropped.
pub(super) struct InFlight<'a>(&'a watch::Sender<Lane>);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|lane| lane.in_flight -= 1);
    }
}

/// The transfers resume when this is dropped.
pub(crate) struct BulkPause<'a>(&'a BulkTraffic);

impl Drop for BulkPause<'_> {
    fn drop(&mut self) {
        self.0.0.iter().for_each(|lane| lane.send_modify(|lane| lane.is_paused = false));
    }
}

impl BulkTraffic {
    pub(crate) fn is_in_flight(&self) -> bool {
        self.0.iter().any(|lane| lane.borrow().in_flight > 0)
    }

    /// Pauses all transfers, and waits until what they have sent has arrived. Only one task may pause.
    pub(crate) async fn pause(&self) -> BulkPause<'_> {
        let pause = BulkPause(self);
        for (kind, limit) in DRAIN_TIMEOUTS {
            self.0[kind as usize].send_modify(|lane| lane.is_paused = true);
            let _ = timeout(limit, self.wait_for(kind, |lane| lane.in_flight == 0)).await;
        }
        pause
    }

    /// `None` during a pause.
    pub(super) fn begin(&self, kind: BulkKind) -> Option<InFlight<'_>> {
        let lane = &self.0[kind as usize];
        let has_begun = lane.send_if_modified(|lane| {
            lane.in_flight += usize::from(!lane.is_paused);
            !lane.is_paused
        });
        has_begun.then(|| InFlight(lane))
    }

    pub(super) async fn paused(&self, kind: BulkKind) {
        self.wait_for(kind, |lane| lane.is_paused).await;
    }

    pub(super) async fn resumed(&self, kind: BulkKind) {
        self.wait_for(kind, |lane| !lane.is_paused).await;
    }

    async fn wait_for(&self, kind: BulkKind, condition: fn(&Lane) -> bool) {
        self.0[kind as usize].subscribe().wait_for(condition).await.expect("the sender is here");
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn writes_are_paused_only_after_the_other_transfers_have_arrived() {
        let traffic = BulkTraffic::default();
        let snapshot = traffic.begin(BulkKind::CatchUp).unwrap();
        let mut pausing = pin!(traffic.pause());
        assert!(pausing.as_mut().now_or_never().is_none() && traffic.begin(BulkKind::CatchUp).is_none());
        let append = traffic.begin(BulkKind::Uncommitted).unwrap();
        drop(snapshot);
        assert!(pausing.as_mut().now_or_never().is_none() && traffic.begin(BulkKind::Uncommitted).is_none());
        drop(append);
        let pause = pausing.now_or_never().unwrap();
        assert!(!traffic.is_in_flight());
        drop(pause);
        assert!(traffic.begin(BulkKind::CatchUp).is_some() && traffic.begin(BulkKind::Uncommitted).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_that_never_arrives_does_not_block_a_pause() {
        let traffic = BulkTraffic::default();
        let _stuck = DRAIN_TIMEOUTS.map(|(kind, _)| traffic.begin(kind));
        assert!(timeout(Duration::from_secs(54), traffic.pause()).await.is_ok());
    }
}

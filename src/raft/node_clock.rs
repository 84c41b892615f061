//! Provides the time of one node, guarded against jumps of its wall clock ([`ClockGuard`]). After a jump the node
//! *distrusts* the clock: it keeps two times, with and without the jump, since either may be right. Permission checks
//! get both times, and everything else gets the earlier one. So neither the timestamps in the log nor the end of a
//! suspension (a block on a subject) follow a wrong clock, even if all clocks make the jump.
//!
//! A jump is accepted once it has lasted an hour, an operator confirms it, or it turns out to be a correction: it ends
//! at the time that most other voters trust. The distrust about a jump ahead is kept in a file, or a restart would take
//! it for downtime. A node that was down during the jump takes the distrust over from a member that saw it, unless that
//! was a *startup step*: NTP sets most clocks in the first minutes after a boot, and the nodes that start later have
//! the right time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::model::{ClockGuard, ClockJump, ClockReading, NodeId, TimeBounds, TimestampMs};
use quorate_core::mutant::Mutant;
use quorate_io::atomic_file::{self, Access, Durability};
use quorate_runtime::clock::{BootInstant, WallClock};
use quorate_runtime::telemetry::{METRICS, Warning, WarningKind};
use quorate_runtime::{log_info, log_warn};
use quorate_state_machine::codec;
use serde::{Deserialize, Serialize};

use crate::blocking;
use crate::leader::LeaderWatch;
use crate::network::Peers;
use crate::state_machine::AppliedTables;

/// The file in the data directory that exists while a jump ahead is distrusted.
const JUMP_FILE: &str = "clock-jump";
/// An empty file beside it, if that jump was a startup step.
const STARTUP_STEP_FILE: &str = "clock-jump.startup";
/// A startup step comes within this time after the start of the process.
pub(crate) const STARTUP_PERIOD: Duration = Duration::from_secs(600);
/// And is no larger than this. A clock that is further behind the log's time is followed at once, so a larger correction needs
/// a longer downtime; a wrong time server is more likely.
const MAX_STARTUP_STEP_MS: i64 = 31 * 86_400_000;
/// The time between two looks at the clocks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A node may notice a jump so much later than it happened.
const DETECTION_DELAY: Duration = Duration::from_secs(1);

/// The content of [`JUMP_FILE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedJump {
    /// What the wall clock showed right after the jump.
    pub(crate) to: TimestampMs,
    pub(crate) ahead_ms: i64,
}

impl SavedJump {
    /// The jump, unless the wall clock has been set back since.
    fn at(self, wall: TimestampMs) -> Option<ClockJump> {
        let lasted = Duration::from_millis(wall.0.checked_sub(self.to.0)?);
        Some(ClockJump { ahead_ms: self.ahead_ms, lasted })
    }
}

/// The time that a node trusts, and the jump that it distrusts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ClockReport {
    pub(crate) time: TimestampMs,
    pub(crate) jump: Option<ClockJump>,
}

impl ClockReport {
    /// The time that has passed by both the trusted time and the wall clock.
    pub(crate) fn earliest(self) -> TimestampMs {
        if Mutant::DoubtEndsSuspensions.is_on() {
            return self.time;
        }
        TimestampMs(self.time.0.saturating_add_signed(self.jump.map_or(0, |jump| jump.ahead_ms.min(0))))
    }
}

/// The clock of a node. As a [`WallClock`], it shows the earlier of the two times while it distrusts a jump.
pub(crate) struct NodeClock {
    wall: Arc<dyn WallClock>,
    begun: BootInstant,
    guard: Mutex<ClockGuard>,
    file: PathBuf,
    /// Whether the process still believes its first reading only because it knew no other.
    is_unverified: AtomicBool,
    /// Whether it has taken over distrust, from the last process or a member, that was about no startup step.
    has_inherited_distrust: AtomicBool,
}

impl NodeClock {
    /// Trusts `wall` as it is, unless the last process on `dir` distrusted it.
    pub(crate) fn open(wall: Arc<dyn WallClock>, dir: &Path) -> Self {
        let file = dir.join(JUMP_FILE);
        let saved: Option<SavedJump> = std::fs::read(&file).ok().and_then(|bytes| codec::decode(&bytes).ok());
        let begun = BootInstant::now();
        let reading = ClockReading { elapsed: Duration::ZERO, wall: wall.now() };
        let jump = saved.and_then(|saved| saved.at(reading.wall));
        let guard = jump.map_or(ClockGuard::new(reading), |jump| ClockGuard::distrusting(reading, jump));
        let is_unverified = AtomicBool::new(jump.is_none());
        let has_inherited_distrust = AtomicBool::new(jump.is_some() && !dir.join(STARTUP_STEP_FILE).exists());
        Self { wall, begun, guard: Mutex::new(guard), file, is_unverified, has_inherited_distrust }
    }

    /// What the machine's clock shows, trusted or not.
    pub(crate) fn wall(&self) -> TimestampMs {
        self.wall.now()
    }

    /// The jump that is distrusted now.
    pub(crate) fn jump(&self) -> Option<ClockJump> {
        self.observe().jump
    }

    fn observe(&self) -> ClockReport {
        self.with_guard(|guard, reading| ClockReport { time: guard.observe(reading), jump: guard.jump(reading) })
    }

    /// What this node tells the others. It leaves a startup step out, so that no version adopts that distrust.
    pub(crate) fn report(&self) -> ClockReport {
        let ClockReport { time, jump } = self.observe();
        ClockReport { time, jump: jump.filter(|jump| !self.is_startup_step(*jump)) }
    }

    fn is_startup_step(&self, jump: ClockJump) -> bool {
        (1..=MAX_STARTUP_STEP_MS).contains(&jump.ahead_ms)
            && self.begun.age().saturating_sub(jump.lasted) < STARTUP_PERIOD
            && !self.has_inherited_distrust.load(Ordering::Relaxed)
    }

    /// Takes over another member's distrust, if that is about a jump ahead to the time of this wall clock, and from
    /// before this process began. Only once, or two nodes could keep each other distrusting.
    pub(crate) fn adopt_distrust(&self, ClockReport { time, jump }: ClockReport) {
        let Some(jump) = jump.filter(|jump| jump.ahead_ms > 0) else { return };
        self.with_guard(|guard, reading| {
            guard.observe(reading);
            if guard.jump(reading).is_none()
                && reading.elapsed <= jump.lasted.saturating_add(DETECTION_DELAY)
                && ClockGuard::agree(reading.wall, TimestampMs(time.0.saturating_add_signed(jump.ahead_ms)))
                && self.is_unverified.swap(false, Ordering::Relaxed)
            {
                self.has_inherited_distrust.store(true, Ordering::Relaxed);
                *guard = ClockGuard::distrusting(reading, jump);
            }
        });
    }

    /// Trusts the wall clock if it shows about `time`. Returns whether that ended distrust.
    pub(crate) fn follow_to(&self, time: TimestampMs) -> bool {
        self.with_guard(|guard, reading| {
            guard.observe(reading);
            let agrees = ClockGuard::agree(reading.wall, time);
            self.is_unverified.fetch_and(!agrees, Ordering::Relaxed);
            let follows = agrees && guard.jump(reading).is_some();
            if follows {
                *guard = ClockGuard::new(reading);
            }
            follows
        })
    }

    fn with_guard<T>(&self, with: impl FnOnce(&mut ClockGuard, ClockReading) -> T) -> T {
        let reading = ClockReading { elapsed: self.begun.age(), wall: self.wall.now() };
        let mut guard = self.guard.lock();
        if Mutant::FollowClockJump.is_on() {
            *guard = ClockGuard::new(reading);
        }
        with(&mut guard, reading)
    }

    /// Keeps a jump ahead for the next process, or removes what was kept.
    fn save(&self, jump: Option<ClockJump>) -> io::Result<()> {
        let remove = |file: &Path| if file.exists() { std::fs::remove_file(file) } else { Ok(()) };
        let mark = self.file.with_file_name(STARTUP_STEP_FILE);
        if jump.is_some_and(|jump| self.is_startup_step(jump)) {
            std::fs::write(&mark, [])?;
        } else {
            remove(&mark)?;
        }
        let Some(ClockJump { ahead_ms, lasted }) = jump.filter(|jump| jump.ahead_ms > 0) else {
            return remove(&self.file);
        };
        let to = TimestampMs(self.wall().0.saturating_sub(u64::try_from(lasted.as_millis()).unwrap_or(u64::MAX)));
        let bytes = codec::encode(&SavedJump { to, ahead_ms });
        atomic_file::replace(
            &self.file,
            &self.file.with_extension("new"),
            &bytes,
            Access::Umask,
            Durability::ContentAndName,
        )
    }
}

impl WallClock for NodeClock {
    fn now(&self) -> TimestampMs {
        self.observe().earliest()
    }

    fn bounds(&self) -> TimeBounds {
        self.with_guard(|guard, reading| {
            let trusted = guard.observe(reading);
            if Mutant::DoubtKeepsGrants.is_on() {
                return TimeBounds::between(trusted, trusted);
            }
            TimeBounds::between(trusted, reading.wall)
        })
    }
}

fn jump_warning(jump: ClockJump, wall: TimestampMs) -> Warning {
    let direction = if jump.ahead_ms > 0 { "ahead" } else { "back" };
    WarningKind::ClockJumped.says(format_args!(
        "the clock of this machine jumped {direction} by {} s, and shows {}; for another {} min, the node takes both times \
         for possible: what expires between the two grants nothing, and still restricts. Correct the clock, or if it is right: \
         quorate cluster confirm-time",
        jump.ahead_ms.unsigned_abs() / 1000,
        wall.to_rfc3339(),
        ClockGuard::DISTRUST_PERIOD.saturating_sub(jump.lasted).as_secs().div_ceil(60)
    ))
}

/// Watches the clock of a node, beside those of the others and the time of the log.
#[derive(Clone)]
pub(crate) struct ClockMonitor {
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) tables: AppliedTables,
}

impl ClockMonitor {
    /// The warning that this node distrusts a jump of its clock, or else that the log's time is ahead of that clock.
    pub(crate) fn time_warning(&self) -> Option<Warning> {
        let clock = &self.clock;
        if let Some(jump) = clock.jump() {
            return Some(jump_warning(jump, clock.wall()));
        }
        let log_time = self.tables.applied.borrow().cluster_time;
        // A leader may be ahead of the majority by one tolerance.
        let is_ahead = log_time.0 > clock.now().0.saturating_add(2 * ClockGuard::TOLERANCE_MS);
        (is_ahead && self.peers.wrong_clock().is_none()).then(|| {
            WarningKind::LogTimeAhead.says(format_args!(
                "the time of the log is {}, ahead of the clocks: what expires before then counts as expired. If the clocks \
                 are right, see: quorate cluster repair-time --dry-run",
                log_time.to_rfc3339()
            ))
        })
    }

    /// Follows jumps that are corrections, and reports the others, for as long as the replica lives.
    pub(crate) async fn run(self) {
        // The jump in the file, in steps of the tolerance; unknown at first.
        let mut saved = None;
        let mut logged = None;
        loop {
            self.follow_correction();
            let clock = Arc::clone(&self.clock);
            let warning = self.time_warning();
            let kind = warning.as_ref().map(|warning| warning.kind);
            if std::mem::replace(&mut logged, kind) != kind {
                match warning {
                    Some(warning) => log_warn!("{}", warning.text),
                    None => log_info!("this node trusts its clock, and the time of the log fits it"),
                }
            }
            let jump = clock.jump();
            let ahead_ms = jump.map_or(0, |jump| jump.ahead_ms);
            METRICS.clock_jump.set(ahead_ms as f64 / 1000.0);
            METRICS.log_time_ahead.set(i64::from(kind == Some(WarningKind::LogTimeAhead)));
            if saved.is_none_or(|saved: i64| saved.abs_diff(ahead_ms) > ClockGuard::TOLERANCE_MS / 2) {
                saved = Some(ahead_ms);
                if let Err(error) = blocking::run_blocking(move || clock.save(jump)).await {
                    log_warn!(%error, file = JUMP_FILE, "cannot record whether the clock is distrusted; a restart may forget \
                        it");
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Follows a jump to the time of the log, or to the time that more than half of the other voters trust.
    fn follow_correction(&self) {
        let clock = &self.clock;
        let log_time = self.tables.applied.borrow().cluster_time;
        let trusted = clock.with_guard(|guard, reading| guard.observe_with_cluster_time(reading, log_time));
        let Some(jump) = clock.jump() else { return };
        let mut others: Vec<NodeId> =
            self.leader.voters().into_iter().flatten().filter(|id| *id != self.peers.node_id()).collect();
        others.sort_unstable();
        others.dedup();
        let ahead = others.iter().filter_map(|id| self.peers.clock_ahead_of(*id));
        let agreeing = ahead.filter(|ahead| ahead.abs_diff(jump.ahead_ms) <= ClockGuard::TOLERANCE_MS / 2).count();
        if 2 * agreeing > others.len() {
            clock.follow_to(TimestampMs(trusted.0.saturating_add_signed(jump.ahead_ms)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    const NOW: u64 = 1_000_000_000;
    const LATER: u64 = 9 * NOW;

    struct Dial(AtomicU64);

    impl WallClock for Dial {
        fn now(&self) -> TimestampMs {
            TimestampMs(self.0.load(Ordering::Relaxed))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn distrust_of_a_jump_survives_a_restart_and_downtime_is_no_jump() {
        let dir = tempfile::tempdir().unwrap();
        let dial = Arc::new(Dial(AtomicU64::new(NOW)));
        let start_at = |wall| {
            dial.0.store(wall, Ordering::Relaxed);
            NodeClock::open(Arc::clone(&dial) as _, dir.path())
        };
        let shows = |clock: &NodeClock, time| ClockGuard::agree(clock.now(), TimestampMs(time));
        assert!(shows(&start_at(LATER), LATER), "nothing was distrusted");
        let clock = start_at(NOW);
        dial.0.store(LATER, Ordering::Relaxed);
        assert!(shows(&clock, NOW));
        clock.save(clock.jump()).unwrap();
        assert!(shows(&start_at(LATER + 600_000), NOW + 600_000));
        assert!(shows(&start_at(LATER + 4_000_000), LATER + 4_000_000), "it has lasted an hour");
        assert!(shows(&start_at(NOW + 600_000), NOW + 600_000), "the clock was corrected meanwhile");

        let clock = start_at(LATER);
        assert!(!clock.follow_to(TimestampMs(2 * LATER)), "another time was confirmed");
        assert!(clock.follow_to(TimestampMs(LATER)) && shows(&clock, LATER));
        clock.save(clock.jump()).unwrap();
        assert!(shows(&start_at(LATER), LATER));
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_jump_the_clock_shows_the_earlier_time() {
        let dir = tempfile::tempdir().unwrap();
        for (from, to) in [(NOW, LATER), (LATER, NOW)] {
            let dial = Arc::new(Dial(AtomicU64::new(from)));
            let clock = NodeClock::open(Arc::clone(&dial) as _, dir.path());
            dial.0.store(to, Ordering::Relaxed);
            assert_eq!([clock.now().0, clock.report().earliest().0], [NOW; 2]);
            assert_eq!(Mutant::DoubtEndsSuspensions.during(|| clock.now().0), from);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_startup_step_is_distrusted_and_not_passed_on() {
        const HOUR: u64 = 3_600_000;
        for (after, step, is_passed_on) in
            [(Duration::ZERO, HOUR, false), (STARTUP_PERIOD, HOUR, true), (Duration::ZERO, LATER, true)]
        {
            let dir = tempfile::tempdir().unwrap();
            let dial = Arc::new(Dial(AtomicU64::new(NOW)));
            let open = || NodeClock::open(Arc::clone(&dial) as _, dir.path());
            let mut clock = open();
            tokio::time::advance(after).await;
            dial.0.store(NOW + step, Ordering::Relaxed);
            for process in 0..3 {
                assert!(clock.jump().is_some());
                assert_eq!(clock.report().jump.is_some(), is_passed_on, "{step} after {after:?}, process {process}");
                clock.save(clock.jump()).unwrap();
                clock = open();
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_node_that_was_down_during_a_jump_adopts_the_distrust() {
        let dir = tempfile::tempdir().unwrap();
        let start_at = |wall| NodeClock::open(Arc::new(Dial(AtomicU64::new(wall))), dir.path());
        let jump = ClockJump { ahead_ms: i64::try_from(LATER - NOW).unwrap(), lasted: Duration::from_secs(5) };
        let time_after_report = |clock: &NodeClock| {
            clock.adopt_distrust(ClockReport { time: TimestampMs(NOW), jump: Some(jump) });
            clock.now().0
        };
        let clock = start_at(LATER);
        assert_eq!(time_after_report(&clock), NOW);
        assert_eq!(clock.bounds(), TimeBounds::between(TimestampMs(NOW), TimestampMs(LATER)));
        assert!(Mutant::DoubtKeepsGrants.during(|| clock.bounds().is_exact()));
        assert!(clock.follow_to(TimestampMs(LATER)));
        assert_eq!(time_after_report(&clock), LATER, "an operator has confirmed it");
        assert_eq!(time_after_report(&start_at(2 * LATER)), 2 * LATER, "its clock shows another time");
        let older = start_at(LATER);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(time_after_report(&older), LATER, "it had this time before: the other's clock was corrected");
    }
}

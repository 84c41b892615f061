//! Restores a backup by executing a plan: loads a full backup, and replays the log segments after it. An object that
//! turns out to be damaged is marked in the listing, and the planner is asked for another plan.
//!
//! Invariant: only damage leads to another plan. A failed request or a missing key ends the restore with that error.

use futures::{StreamExt as _, stream};
use quorate_core::model::TimestampMs;

use crate::listing::Miss;
use crate::{BackupError, ErrorKind, Listing, Location, Plan, Planner, Position, PrivateKeys, Segment, Target};

/// Segments that are read ahead. One has some megabytes at most, and most have a few kilobytes.
const CONCURRENT_SEGMENTS: usize = 16;
/// The clocks of the nodes differ by less. A step back beyond it makes a time ambiguous.
pub(crate) const MAX_SKEW_MS: u64 = 60_000;
/// Nodes of version 1.0 dated a segment by their own clock. That is believed for so long after the time of its last entry,
/// which is more than the time between two reports of a backup.
const MAX_IDLE_MS: u64 = 5_000;

/// The state of a full backup, which log entries advance.
pub trait RestoredState {
    fn position(&self) -> Position;

    /// The log's time there, in milliseconds since 1970.
    fn time_ms(&self) -> u64;

    /// Applies the entries in `records` that it lacks, up to `target`, and compares the hash chain: also at its own last entry, if
    /// `records` repeat that. Returns `false` if it has stopped before their end.
    fn apply(&mut self, records: &[u8], target: Target<'_>) -> Result<bool, BackupError>;
}

/// Why a plan did not lead to the target.
enum Setback {
    Missed(Miss),
    DamagedFull(BackupError),
    DamagedSegment(Box<Segment>, BackupError),
    Failed(BackupError),
}

/// Restores `target`. `load` makes a state from the full backup of a plan, and is called again for each further plan.
pub async fn restore<S: RestoredState>(
    location: &Location,
    mut listing: Listing,
    target: Target<'_>,
    keys: &PrivateKeys,
    load: impl AsyncFn(&Plan) -> Result<S, BackupError>,
    note: &dyn Fn(&str),
) -> Result<(Plan, S), BackupError> {
    let mut damage: Option<BackupError> = None;
    // Each round rules out a backup or a segment.
    loop {
        let plan = Planner::new(&listing).plan(target).map_err(|refusal| match &damage {
            Some(cause) if cause.message != refusal.message => {
                BackupError { message: format!("{cause}; {refusal}"), kind: ErrorKind::Damaged, ..refusal }
            }
            Some(_) | None => refusal,
        })?;
        if let Some(cause) = &damage {
            note(&format!("warning: {cause}; trying {} and the logs after it", plan.full.name));
        }
        let attempt = async {
            plan.full.require_key(keys).map_err(Setback::Failed)?;
            let mut state = load(&plan).await.map_err(|error| match error.kind {
                ErrorKind::Damaged => Setback::DamagedFull(error),
                _ => Setback::Failed(error),
            })?;
            replay(location, &listing, &plan, target, keys, &mut state).await.map(|()| state)
        };
        match attempt.await {
            Ok(state) => {
                let planner = Planner::new(&listing);
                let successor = planner.current_cluster().ok().filter(|it| *it != plan.cluster());
                // Backups of version 1.0 do not say when a cluster was replaced.
                if let (Target::Time(_), Some(successor), None) =
                    (target, successor, planner.replaced_ms(plan.cluster()))
                {
                    note(&format!(
                        "warning: this is the state of cluster {}, which cluster {successor} has replaced. If {successor} \
                         was already serving at that time, its changes are missing: restore its first full backup instead",
                        plan.cluster()
                    ));
                }
                return Ok((plan, state));
            }
            Err(Setback::Missed(miss)) => listing.entry_mut(&plan.full.name).miss = Some(miss),
            Err(Setback::DamagedFull(error)) => {
                listing.entry_mut(&plan.full.name).damage = Some(error.clone());
                damage = Some(error);
            }
            Err(Setback::DamagedSegment(segment, error)) => {
                listing.mark_damaged(&segment);
                damage = Some(error);
            }
            Err(Setback::Failed(error)) => return Err(error),
        }
    }
}

async fn replay(
    location: &Location,
    listing: &Listing,
    plan: &Plan,
    target: Target<'_>,
    keys: &PrivateKeys,
    state: &mut impl RestoredState,
) -> Result<(), Setback> {
    let Location::Archive(archive) = location else { return Ok(()) };
    let time = if let Target::Time(time) = target { Some(time) } else { None };
    if time.is_some_and(|time| time < state.time_ms()) {
        return Err(Setback::Missed(Miss::TooLate));
    }
    let covers = |until_ms: u64, log_time: u64| {
        time.is_some_and(|time| time <= until_ms.min(log_time.saturating_add(MAX_IDLE_MS)))
    };
    let read = |segment| {
        let segment: &Segment = segment;
        let manifest = listing.entry(&segment.backup).and_then(|entry| entry.intact_manifest());
        archive.read_segment(segment, keys, manifest.map_or(&[][..], |manifest| &manifest.encrypted_to))
    };
    let mut reads = stream::iter(&plan.segments).map(read).buffered(CONCURRENT_SEGMENTS);
    let mut until_ms = 0;
    for (at, segment) in plan.segments.iter().enumerate() {
        let records = match reads.next().await.expect("there is one for each segment") {
            Ok(records) => records,
            Err(error) if error.kind == ErrorKind::MissingKey && covers(until_ms, state.time_ms()) => return Ok(()),
            Err(error) if error.kind == ErrorKind::Damaged => {
                return Err(Setback::DamagedSegment(Box::new(segment.clone()), error));
            }
            Err(error) => return Err(Setback::Failed(error)),
        };
        let failed = |what: &str| {
            let error = BackupError::new(format!("{}: {what}", segment.backup));
            Setback::Failed(error.hint("an earlier state may be intact: name it with --at"))
        };
        if !state.apply(&records, target).map_err(|error| failed(&error.message))? {
            return time.map_or(Ok(()), |time| refuse_repeated(time, &plan.segments[at..]).map_err(Setback::Failed));
        }
        if state.position() != segment.end {
            return Err(failed(&format!("the log is damaged: entry {} is missing", segment.end.index)));
        }
        until_ms = segment.until_ms;
    }
    if time.is_none() || covers(plan.until_ms, state.time_ms()) { Ok(()) } else { Err(Setback::Missed(Miss::TooEarly)) }
}

/// Fails if the time of the first of `segments`, in which the log has passed `time`, was taken back later.
fn refuse_repeated(time: u64, segments: &[Segment]) -> Result<(), BackupError> {
    if segments.iter().all(|later| later.until_ms.saturating_add(MAX_SKEW_MS) >= segments[0].until_ms) {
        return Ok(());
    }
    let message = format!("the cluster's clocks went back, and showed {} twice", TimestampMs(time).to_rfc3339());
    Err(BackupError::new(message).hint("name a zookie instead; the change log has them"))
}

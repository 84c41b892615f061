//! Assigns a version to each row change that the Kafka connector reads, so that an older state of a row never replaces
//! a newer one. A version consists of a *generation* (an epoch counter) and an order within the generation.
//!
//! Example, with PostgreSQL. The cluster skips a change whose version is lower than that of its row:
//!
//! | event | log position | generation | order |
//! |---|---|---|---|
//! | the first snapshot reads Bob's grant | 100 | 1 | before all changes |
//! | an update changes that grant | 110 | 1 | by position 110 |
//! | a deletion revokes the grant | 120 | 1 | by position 120 |
//! | an incremental snapshot reads Ann's row | 150 | 2 | before all changes |
//! | Debezium has crashed, and repeats the update | 110 | 1 | by position 110, so Bob's grant stays deleted |
//! | Ann's row changes, in a transaction that was open during the snapshot | 140 | 2 | by position 140, so the change counts |
//!
//! The events of a row are in one partition, in the order in which they happened. But after a crash, Debezium repeats
//! the last events. So if an event has a position in the database's log, that position decides.
//!
//! In PostgreSQL, the log position cannot order rows that a snapshot read: a transaction that was open at that time may
//! have changed the row at an earlier position. So each snapshot begins a new generation, and the log orders the
//! changes within a generation. Events that are repeated from before a snapshot stay in the generation that they had:
//! see [`Horizons`].
//!
//! In MySQL and MariaDB, all changes of a compressed transaction have one position, so they are also ordered by their
//! place in the partition. Several servers can write into one log. Another log takes over, and begins a generation, when
//! a transaction that is new has an earlier position than those before it.
//!
//! The same happens in any database after a move to a new server, where positions and GTIDs begin again. There, the time of
//! the commit proves that a change is new: a repeated change has the time that it had before.

use std::collections::BTreeMap;

use quorate_core::mutant::Mutant;
use serde::{Deserialize, Serialize};

use super::horizons::{Horizons, is_zero, milliseconds};
use super::message::{CommitOrder, Origin, SnapshotMarker};
use crate::change::RowVersion;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct VersionOrder {
    generation: u64,
    /// The log position of the last snapshot. Its last rows may arrive after later changes from other partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    read_at: Option<u64>,
    /// Unused. Earlier builds need the field in a stored position: they identify a log by the id of its server.
    server: u64,
    /// The greatest log position of a change in this generation.
    newest: u64,
    /// Counts the stored entries that are not rows.
    beside: u64,
    #[serde(flatten)]
    horizons: Horizons,
    /// The number of the last transaction of each server, by a digest of its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    gtids: BTreeMap<u64, u64>,
    /// The time of the last change, where there are no such numbers, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "is_zero")]
    time: u64,
    /// The greatest version of a change at the position `newest`.
    #[serde(default, skip_serializing_if = "is_zero")]
    part: u64,
    /// The last change of each partition since the start.
    #[serde(skip)]
    partitions: BTreeMap<String, BTreeMap<usize, LastChange>>,
}

/// A state that gets a version at the end of the previous generation. So it replaces the states of earlier generations, and any
/// message of the current generation replaces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Backdated {
    /// A row that an unfinished snapshot has not reached. The end of that snapshot can still remove the row.
    UnreachedRow,
    /// A deletion. The row may have come back since, with another encoding of its key.
    Deletion,
}

impl Backdated {
    pub(super) fn before(self, generation: u64) -> RowVersion {
        /// An unreached row gets a later version whenever a row that it looks up changes.
        const ROOM_FOR_LOOKUPS: u64 = 1 << 32;
        let part = match self {
            Self::UnreachedRow => u64::MAX - ROOM_FOR_LOOKUPS,
            Self::Deletion => u64::MAX,
        };
        RowVersion { commit: generation.saturating_sub(1), part }
    }
}

/// The last change of a partition in the log of MySQL or MariaDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LastChange {
    generation: u64,
    position: u64,
    /// Its number in its transaction, if it is counted.
    change: Option<u64>,
    part: u64,
    /// The latest time of a change in the partition, in milliseconds since 1970.
    time: u64,
}

/// The distance between the versions of two changes, leaving room for changes of looked up rows in between.
const STEP: u64 = 256;
/// The distance between the versions of changes at the same position. Even compressed, 8 changes take more than a byte
/// of the log.
const INNER_STEP: u64 = 32;
/// The most servers whose transactions are remembered.
const MAX_SERVERS: usize = 16;

impl VersionOrder {
    /// The version of the next change, wherever it comes from: newer than all before.
    pub(super) fn next(&mut self) -> RowVersion {
        self.begin();
        self.horizons.clear();
        self.end_snapshot();
        RowVersion { commit: self.generation, part: 0 }
    }

    fn begin(&mut self) {
        self.generation += 1;
        self.newest = 0;
        self.part = 0;
    }

    /// The next row of a snapshot begins a generation, whatever its position.
    pub(super) fn end_snapshot(&mut self) {
        self.read_at = None;
    }

    /// The version of a snapshot's rows: newer than the deletion of the rows that it does not have, and older than all
    /// changes of its generation.
    pub(super) fn snapshot_version(&self) -> RowVersion {
        RowVersion { commit: self.generation, part: 1 }
    }

    /// A version for a change without a position among changes that have one: newer than those before it, and older
    /// than those after it.
    pub(super) fn latest(&mut self) -> RowVersion {
        let part = match (self.newest, self.part) {
            (0, _) => return self.next(),
            // Two changes of one row are always at least four positions apart in PostgreSQL.
            (newest, 0) => (newest + 3).saturating_mul(STEP),
            (_, part) => part.saturating_add(INNER_STEP / 2),
        };
        RowVersion { commit: self.generation, part }
    }

    /// Notes that the database committed a change at `time`, which gets no version.
    pub(super) fn note_time(&mut self, time: Option<i64>) {
        self.horizons.note_time(time);
    }

    /// For a change that is certainly new: the position that all earlier transactions of its log precede.
    pub(super) fn log_reached_by(&self, origin: &Origin) -> Option<u64> {
        if Mutant::PositionsOutlastAMove.is_on() {
            return None;
        }
        let is_new = origin.snapshot == SnapshotMarker::No && self.horizons.is_later(origin);
        match origin.commits {
            CommitOrder::After(commit) => commit.or(origin.position),
            CommitOrder::Binlog { .. } => origin.position,
        }
        .filter(|_| is_new)
    }

    /// The version of an entry that is not a row.
    pub(super) fn beside(&mut self) -> RowVersion {
        self.beside += 1;
        RowVersion { commit: self.generation, part: self.beside }
    }

    /// The version of a change from `origin`, which a partition of `topic` has: newer than all before, unless its position
    /// in the database says otherwise.
    pub(super) fn version(&mut self, topic: &str, partition: usize, origin: Option<&Origin>) -> RowVersion {
        let Some((origin, position)) = origin.and_then(|origin| Some((origin, origin.position?))) else {
            return self.next();
        };
        let first = position.saturating_mul(STEP);
        match (origin.snapshot, origin.commits) {
            // The log has a place for the rows of an incremental snapshot, too.
            (SnapshotMarker::No | SnapshotMarker::Part, CommitOrder::Binlog { gtid, change }) => {
                let known = self.partitions.get(topic).and_then(|partitions| partitions.get(&partition));
                let latest = known.map_or(self.horizons.committed_at(), |last| last.time);
                let time = latest.max(milliseconds(origin.time));
                let is_later = latest > 0 && time > latest;
                let is_later = if Mutant::PositionsOutlastAMove.is_on() { false } else { is_later };
                let is_new = self.is_new(gtid, origin.time) || is_later;
                if origin.snapshot == SnapshotMarker::No {
                    self.horizons.note(Some(position), origin);
                    if let Some(generation) = self.horizons.earlier_generation(Some(position), origin) {
                        return self.before_snapshot(
                            topic,
                            partition,
                            LastChange { generation, position, change, part: first, time },
                        );
                    }
                }
                self.in_binlog(topic, partition, position, change, time, is_new)
            }
            (SnapshotMarker::No, CommitOrder::After(commit)) => {
                if self.log_reached_by(origin).is_some_and(|reached| reached < self.newest) {
                    self.begin();
                    self.horizons.begin_log(self.generation);
                }
                self.newest = self.newest.max(position);
                self.horizons.note(commit, origin);
                RowVersion {
                    commit: self.horizons.earlier_generation(commit, origin).unwrap_or(self.generation),
                    part: first,
                }
            }
            _ => {
                if !self.reads(origin) {
                    self.begin_snapshot(origin, position);
                }
                self.snapshot_version()
            }
        }
    }

    fn begin_snapshot(&mut self, origin: &Origin, position: u64) {
        self.begin();
        self.read_at = Some(position);
        match (origin.snapshot, origin.commits) {
            (SnapshotMarker::Part, CommitOrder::After(commit)) => {
                self.horizons.begin_incremental(self.generation, commit)
            }
            // Debezium goes on from there.
            _ if origin.is_anew => self.horizons.clear(),
            (_, CommitOrder::After(commit)) => self.horizons.begin_blocking(self.generation, commit, origin),
            (_, CommitOrder::Binlog { .. }) => self.horizons.begin_blocking(self.generation, Some(position), origin),
        }
    }

    /// Whether a transaction comes after all that are known from its server, and is not repeated. Notes it.
    fn is_new(&mut self, gtid: Option<(u64, u64)>, time: Option<i64>) -> bool {
        let Some((server, number)) = gtid else {
            let time = milliseconds(time);
            let before = self.time;
            self.time = before.max(time);
            return before > 0 && time > before;
        };
        // Earlier builds noted none.
        let has_none = self.gtids.is_empty();
        if self.gtids.len() >= MAX_SERVERS && !self.gtids.contains_key(&server) {
            self.gtids.pop_first();
        }
        let last = self.gtids.entry(server).or_default();
        let is_new = number > *last && !has_none;
        *last = number.max(*last);
        is_new
    }

    /// The version of a change in a binlog from before the last snapshot. It is repeated, or its partition is late.
    fn before_snapshot(&mut self, topic: &str, partition: usize, mut this: LastChange) -> RowVersion {
        let order = |change: &LastChange| (change.generation, change.position);
        let partitions = self.partitions.entry(topic.to_owned()).or_default();
        match partitions.get(&partition) {
            Some(last) if order(&this) < order(last) => {}
            Some(last) if order(&this) == order(last) => {
                if this.change.zip(last.change).is_none_or(|(this, last)| this > last) {
                    this.part = last.part.saturating_add(INNER_STEP);
                    partitions.insert(partition, this);
                }
            }
            Some(_) | None => _ = partitions.insert(partition, this),
        }
        RowVersion { commit: this.generation, part: this.part }
    }

    /// The version of a change at `position` in a binlog, which has the number `change` in its transaction.
    fn in_binlog(
        &mut self,
        topic: &str,
        partition: usize,
        position: u64,
        change: Option<u64>,
        time: u64,
        is_new: bool,
    ) -> RowVersion {
        if !self.partitions.contains_key(topic) {
            self.partitions.insert(topic.to_owned(), BTreeMap::new());
        }
        let known = self.partitions[topic].get(&partition).copied();
        let begun = known.filter(|last| last.generation == self.generation);
        let before = match known {
            Some(_) => begun.map(|last| last.position),
            // The first change since the start.
            None => Some(self.newest),
        };
        let is_behind = before.is_some_and(|before| position < before);
        if is_behind && is_new {
            self.begin();
            self.horizons.clear();
        }
        let first = position.saturating_mul(STEP);
        let part = match begun.filter(|_| !(is_behind && is_new)) {
            // Repeated: no newer than what is known.
            Some(_) if is_behind => return RowVersion { commit: self.generation, part: first },
            Some(last) if last.position == position => {
                if change.zip(last.change).is_some_and(|(change, last)| change <= last) {
                    return RowVersion { commit: self.generation, part: first };
                }
                last.part.saturating_add(INNER_STEP)
            }
            // A change from before the start may have the same position.
            None if known.is_none() && position == self.newest => self.part.max(first).saturating_add(INNER_STEP),
            Some(_) | None => first,
        };
        if position >= self.newest {
            self.part = if position == self.newest { part.max(self.part) } else { part };
            self.newest = position;
        }
        let last = LastChange { generation: self.generation, position, change, part, time };
        self.partitions.entry(topic.to_owned()).or_default().insert(partition, last);
        RowVersion { commit: self.generation, part }
    }

    /// Whether a known change has a greater version.
    pub(super) fn is_behind(&self, version: RowVersion) -> bool {
        version < RowVersion { commit: self.generation, part: self.newest.saturating_mul(STEP) }
    }

    /// Whether the last snapshot was taken at the position of `origin`.
    pub(super) fn reads(&self, origin: &Origin) -> bool {
        self.read_at.is_some() && self.read_at == origin.position
    }

    /// No lower version arrives any more. Events that Debezium repeats are of this generation, or of one before a
    /// snapshot, so their deletions must be remembered, or the deleted rows would reappear.
    pub(super) fn settled_below(&self) -> u64 {
        self.horizons.oldest().unwrap_or(self.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: &str = "crm.public.folders";

    fn origin(position: u64, snapshot: SnapshotMarker, commits: CommitOrder) -> Origin {
        Origin { position: Some(position), commits, snapshot, is_anew: false, time: None, processed: None }
    }

    fn postgres_version(order: &mut VersionOrder, position: u64, snapshot: SnapshotMarker) -> RowVersion {
        order.version(TOPIC, 0, Some(&origin(position, snapshot, CommitOrder::After(None))))
    }

    /// The version of a change in the transaction `number` of `server`.
    fn in_binlog(
        order: &mut VersionOrder,
        partition: usize,
        position: u64,
        server: u64,
        number: u64,
        change: Option<u64>,
    ) -> RowVersion {
        let commits = CommitOrder::Binlog { gtid: Some((server, number)), change };
        order.version(TOPIC, partition, Some(&origin(position, SnapshotMarker::No, commits)))
    }

    /// As after a restart of the connector.
    fn restarted(order: &VersionOrder) -> VersionOrder {
        serde_json::from_slice(&serde_json::to_vec(order).expect("plain data")).expect("it was written")
    }

    #[test]
    fn repeated_changes_are_no_newer_and_snapshot_rows_hide_no_concurrent_change() {
        let mut order = VersionOrder::default();
        let mut version = |position, snapshot| postgres_version(&mut order, position, snapshot);
        let first = version(100, SnapshotMarker::Whole);
        assert_eq!(version(100, SnapshotMarker::Last), first, "all rows of a snapshot are equally old");
        let open = version(90, SnapshotMarker::No);
        assert!(open > first, "a transaction was open while the row was read");
        let later = version(120, SnapshotMarker::No);
        assert!(later > open);
        assert_eq!(version(90, SnapshotMarker::No), open, "sent again");
        assert_eq!(version(120, SnapshotMarker::No), later);
        let deleted = order.latest();
        assert!(order.settled_below() <= deleted.commit, "it is remembered while older states may be sent again");
        let mut version = |position, snapshot| postgres_version(&mut order, position, snapshot);
        assert!(deleted > later && deleted < version(144, SnapshotMarker::No));
        assert_eq!(version(90, SnapshotMarker::No), open, "still the same");
        let read_again = version(130, SnapshotMarker::Part);
        assert!(read_again > later);
        assert!(version(50, SnapshotMarker::Whole) > read_again, "the database was put back");
        assert!(version(60, SnapshotMarker::No) > read_again);
        let before = order.version(TOPIC, 0, None);
        assert!(
            order.version(TOPIC, 0, None) > before && order.settled_below() > before.commit,
            "without a place, what comes later is newer"
        );
    }

    #[test]
    fn snapshot_rows_are_newer_than_the_deletion_of_rows_missing_from_the_snapshot() {
        let mut order = VersionOrder::default();
        let mut version = |position, snapshot| postgres_version(&mut order, position, snapshot);
        let first = version(100, SnapshotMarker::Whole);
        let deletion = RowVersion { part: 0, ..first };
        let changed = version(120, SnapshotMarker::No);
        // From a partition that is behind.
        let late = version(100, SnapshotMarker::Whole);
        assert!(deletion < late && late < changed && late == first, "{late:?}");
    }

    /// With `binlog_transaction_compression`, all changes of a transaction have the position of their container.
    #[test]
    fn changes_of_a_compressed_transaction_have_the_order_of_their_partition() {
        for counted in [true, false] {
            let mut order = VersionOrder::default();
            let change = |number| counted.then_some(number);
            let before = in_binlog(&mut order, 0, 100, 1, 1, change(1));
            let inserted = in_binlog(&mut order, 0, 500, 1, 2, change(1));
            let deleted = in_binlog(&mut order, 0, 500, 1, 2, change(3));
            assert!(before < inserted && inserted < deleted, "{counted}: {inserted:?}, then {deleted:?}");
            let tombstone = order.latest();
            let mut order = restarted(&order);
            let inserted_again = in_binlog(&mut order, 0, 500, 1, 2, change(4));
            assert!(deleted < tombstone && tombstone < inserted_again, "{counted}: {tombstone:?}, {inserted_again:?}");
            let next = in_binlog(&mut order, 0, 540, 1, 3, change(1));
            assert!(inserted_again < next, "{counted}: the next transaction");
            // Debezium was killed, and sends both transactions again.
            assert!(in_binlog(&mut order, 0, 500, 1, 2, change(1)) <= inserted, "{counted}");
            assert!(in_binlog(&mut order, 0, 500, 1, 2, change(3)) <= deleted, "{counted}");
            assert!(in_binlog(&mut order, 0, 540, 1, 3, change(1)) <= next || !counted, "{counted}");
        }
        // Killed within the transaction, it sends the first changes again before the rest.
        let mut order = VersionOrder::default();
        let [first, second] = [1, 2].map(|change| in_binlog(&mut order, 0, 500, 1, 2, Some(change)));
        assert!(in_binlog(&mut order, 0, 500, 1, 2, Some(1)) <= first);
        assert!(in_binlog(&mut order, 0, 500, 1, 2, Some(2)) <= second);
        assert!(in_binlog(&mut order, 0, 500, 1, 2, Some(3)) > second);
    }

    #[test]
    fn several_servers_write_into_one_log_until_another_log_takes_over() {
        let mut order = VersionOrder::default();
        let granted = in_binlog(&mut order, 0, 100, 1, 7, Some(1));
        let revoked = in_binlog(&mut order, 0, 200, 2, 3, Some(1));
        let other = in_binlog(&mut order, 1, 300, 1, 8, Some(1));
        assert!(granted < revoked && revoked.commit == other.commit, "one log has one generation");
        for mut order in [order.clone(), restarted(&order)] {
            assert!(in_binlog(&mut order, 0, 100, 1, 7, Some(1)) < revoked, "sent again, it is no newer than before");
            assert!(in_binlog(&mut order, 0, 200, 2, 3, Some(1)) <= revoked);
            // The positions of another server's log are others.
            let taken_over = in_binlog(&mut order, 0, 40, 3, 1, Some(1));
            assert!(taken_over > revoked && taken_over > other);
            assert!(in_binlog(&mut order, 1, 50, 1, 9, Some(1)) > other);
            assert!(in_binlog(&mut order, 0, 60, 2, 4, Some(1)) > taken_over);
        }
        // Without GTIDs, the time tells.
        let mut order = VersionOrder::default();
        let mut at = |position, time| {
            let commits = CommitOrder::Binlog { gtid: None, change: None };
            order.version(TOPIC, 0, Some(&Origin { time: Some(time), ..origin(position, SnapshotMarker::No, commits) }))
        };
        let last = at(200, 5_000);
        assert!(at(100, 4_000) < last && at(100, 9_000) > last);
    }

    #[test]
    fn changes_repeated_after_an_incremental_snapshot_are_no_newer_than_its_rows() {
        let mut order = VersionOrder::default();
        let mut version = |position, snapshot, commit| {
            order.version(TOPIC, 0, Some(&origin(position, snapshot, CommitOrder::After(Some(commit)))))
        };
        let granted = version(110, SnapshotMarker::No, 100);
        let revoked = version(130, SnapshotMarker::No, 120);
        let read = version(150, SnapshotMarker::Part, 140);
        assert!(granted < revoked && revoked < read);
        assert_eq!(version(110, SnapshotMarker::No, 100), granted, "sent again");
        assert_eq!(version(130, SnapshotMarker::No, 120), revoked, "sent again");
        let open = version(125, SnapshotMarker::No, 160);
        assert!(open > read, "its transaction was open while the row was read");
        let read_later = version(190, SnapshotMarker::Part, 180);
        assert_eq!(version(125, SnapshotMarker::No, 160), open, "sent again");
        assert!(read_later > open && version(200, SnapshotMarker::No, 195) > read_later);
        assert!(order.settled_below() <= revoked.commit, "what was deleted before is remembered");
        assert_eq!(restarted(&order), order);
    }

    /// The version of an event that was committed and processed at these times. `commit` is as in `Horizons`.
    fn timed(
        order: &mut VersionOrder,
        is_binlog: bool,
        snapshot: SnapshotMarker,
        commit: u64,
        times: (i64, i64),
    ) -> RowVersion {
        let (position, commits) = if is_binlog {
            (commit, CommitOrder::Binlog { gtid: None, change: Some(1) })
        } else {
            (commit + 8, CommitOrder::After(Some(commit).filter(|commit| *commit > 100)))
        };
        let origin = Origin { time: Some(times.0), processed: Some(times.1), ..origin(position, snapshot, commits) };
        // Whatever is not stored with the position must not matter.
        *order = restarted(order);
        order.version(TOPIC, 0, Some(&origin))
    }

    #[test]
    fn changes_repeated_after_a_blocking_snapshot_keep_their_versions() {
        use SnapshotMarker::{End, No};
        for is_binlog in [false, true] {
            let mut order = VersionOrder::default();
            let mut version = |snapshot, commit, times| timed(&mut order, is_binlog, snapshot, commit, times);
            // PostgreSQL's first one names no commit.
            let before = [(100, 1), (200, 2), (300, 3)].map(|(commit, time)| version(No, commit, (time, time)));
            let read = version(End, 400, (4, 4));
            let after = [(400, 5), (500, 6), (600, 7)].map(|(commit, time)| version(No, commit, (time, time)));
            assert!(before[2] < read && read < after[0], "{is_binlog}");
            // Debezium was killed. It meets the signal again, and pauses a little earlier.
            assert_eq!([(100, 1), (200, 2), (300, 3)].map(|(commit, time)| version(No, commit, (time, 10))), before);
            let read_again = version(End, 350, (11, 11));
            assert_eq!([(400, 5), (500, 6)].map(|(commit, time)| version(No, commit, (time, 12))), after[..2]);
            assert!(after[2] < read_again && read_again < version(No, 700, (8, 13)), "{is_binlog}");
            assert!(order.settled_below() <= before[0].commit, "what was deleted before is remembered");
        }
    }

    #[test]
    fn a_compressed_transaction_that_arrives_after_a_later_snapshot_keeps_its_order() {
        let mut order = VersionOrder::default();
        timed(&mut order, true, SnapshotMarker::No, 500, (1, 1));
        let read = timed(&mut order, true, SnapshotMarker::End, 600, (2, 2));
        let mut late = |change| {
            let commits = CommitOrder::Binlog { gtid: None, change: Some(change) };
            order.version(TOPIC, 1, Some(&Origin { time: Some(1), ..origin(500, SnapshotMarker::No, commits) }))
        };
        let inserted = late(2);
        let deleted = late(3);
        assert!(inserted < deleted && deleted < read, "{inserted:?}, {deleted:?}");
        assert!(late(2) <= inserted && late(3) <= deleted, "sent again");
    }

    #[test]
    fn no_new_change_is_taken_for_a_repeated_one() {
        use SnapshotMarker::{End, No};
        for is_binlog in [false, true] {
            let mut order = VersionOrder::default();
            let mut version = |snapshot, commit, times| timed(&mut order, is_binlog, snapshot, commit, times);
            version(No, 200, (2, 2));
            // It follows the snapshot, in another topic, and arrives first.
            version(No, 600, (5, 6));
            let read = version(End, 400, (4, 4));
            assert!(version(No, 400, (5, 5)) > read, "{is_binlog}: overtaken");
            let read = version(End, 150, (20, 20));
            let granted = version(No, 160, (21, 21));
            assert!(granted > read && version(No, 170, (21, 21)) > granted, "{is_binlog}: the database was put back");
        }
    }

    #[test]
    fn changes_on_a_new_server_are_newer_whatever_their_positions() {
        // The new server has the id of the old one, so its GTIDs begin again.
        let binlog = |position| CommitOrder::Binlog { gtid: Some((1, position)), change: Some(1) };
        let postgres = |position| CommitOrder::After(Some(position - 8).filter(|commit| *commit > 100));
        for commits in [binlog, postgres] {
            for restarts in [false, true] {
                let mut order = VersionOrder::default();
                let mut version = |partition, position, time| {
                    if restarts {
                        order = restarted(&order);
                    }
                    let origin = Origin { time: Some(time), ..origin(position, SnapshotMarker::No, commits(position)) };
                    order.version(TOPIC, partition, Some(&origin))
                };
                let old = [version(0, 9_000, 1), version(1, 9_100, 2)];
                let moved = [version(0, 100, 7), version(1, 200, 7), version(1, 300, 8)];
                assert!(old[1] < moved[0] && moved.is_sorted(), "{old:?}, {moved:?}");
                assert!(version(1, 200, 7) < moved[2], "sent again");
                assert!(version(1, 400, 9) > moved[2]);
            }
        }
    }

    #[test]
    fn horizons_stored_by_earlier_builds_still_assign_generations() {
        let stored =
            r#"{"generation":3,"server":0,"newest":0,"beside":0,"horizons":[[2,140],[3,180]],"committed":180}"#;
        let mut order: VersionOrder = serde_json::from_str(stored).expect("as they wrote it");
        assert_eq!(serde_json::to_string(&order).expect("plain data"), stored);
        let generations =
            [120, 160, 190].map(|commit| timed(&mut order, false, SnapshotMarker::No, commit, (9, 9)).commit);
        assert_eq!(generations, [1, 2, 3]);
    }
}

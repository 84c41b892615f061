//! Serves a store's changelog to watchers: from any retained revision on, and then as the changelog grows.
//!
//! Watchers at the end of the changelog want the same few records at the same moment. The first one reads and decodes
//! them; the others get them from memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_core::model::{Error, ErrorCode, Revision, StoreId, TimestampMs, millis};
use quorate_raft::{AppliedMark, CommitDemand, Fence, HistoryAges, Replica};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::apply::ClusterSettings;
use quorate_storage::recent_changes::ChangelogHeads;
use quorate_storage::store::{ChangeRecord, ExpiredChanges, StateStore, StoreError};
use tokio::sync::watch;

/// Limit of records kept in memory, for all stores together.
const KEPT_RECORDS: usize = 1024;
/// Limit of their memory.
const KEPT_BYTES: usize = 16 << 20;
/// A read ends once its decoded records take this much memory, but never within a transaction.
const READ_BYTES: usize = 128 << 10;
/// Limit of stores whose latest changes are kept in memory. Stores without changes count, too.
const KEPT_STORES: usize = 256;

/// One transaction and the revision that it made.
pub type Change = (Revision, Arc<ChangeRecord>);

/// A part of the changelog without gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The transactions, in order.
    pub records: Vec<Change>,
    /// All transactions up to here are reported, by this part or earlier ones.
    pub through: Revision,
}

/// The source of changes for watchers.
pub trait ChangeSource: Send + Sync {
    /// Waits until a revision after `revision` is applied. An error means that the node is stopping or was removed.
    fn applied_after(&self, revision: Revision) -> BoxFuture<'_, Result<(), Error>>;

    /// Like [`ChangeSource::applied_after`], but may sleep through entries that do not change `store`. Returns the revision to
    /// continue after: the store has no transaction between `after` and that revision.
    fn store_changed_after(&self, _store: StoreId, after: Revision) -> BoxFuture<'_, Result<Revision, Error>> {
        self.applied_after(after).map(move |applied| applied.map(|()| after)).boxed()
    }

    /// The newest revision up to which `store` is known to have no transaction after `after`. Reads no disk.
    fn unchanged_through(&self, _store: StoreId, after: Revision) -> Revision {
        after
    }

    /// Like [`ChangeSource::changes`], but from memory alone; `None` if a disk must be read. Takes microseconds, so
    /// that thousands of watchers at the end need no thread of their own for changes that do not concern them.
    fn remembered(&self, store: StoreId, after: Revision, max_records: usize) -> Result<Option<Changes>, Error>;

    /// Returns the transactions of `store` after `after`: at most `max_records`, and fewer if they are large. Reads a
    /// disk: not for network threads.
    ///
    /// `RevisionExpired` where the changelog does not go back that far.
    fn changes(&self, store: StoreId, after: Revision, max_records: usize) -> Result<Changes, Error>;

    /// Whether the state `revision` is so old that it may soon expire from history. Reads no disk.
    fn expires_soon(&self, _revision: Revision) -> bool {
        false
    }

    /// A time after which no change of `store` was made that has expired from history. Reads a disk.
    fn expired_until(&self, store: StoreId) -> Result<TimestampMs, Error>;

    /// The revision of the state that `store` had at `time`, as far as this node has applied it. Reads a disk.
    fn revision_at(&self, store: StoreId, time: TimestampMs) -> Result<Revision, Error>;

    /// The state itself, for what is kept of changes beside the changelog. Nothing is known of its age.
    fn state(&self) -> Arc<dyn StateStore>;
}

/// The changelog of one node's replica.
pub struct ReplicaChanges {
    store: Arc<dyn StateStore>,
    applied: watch::Receiver<AppliedMark>,
    removed: watch::Receiver<bool>,
    fence: watch::Receiver<Option<Fence>>,
    commit_demand: Arc<CommitDemand>,
    /// How long a state stays readable after it was the newest.
    retain: Duration,
    ages: Option<HistoryAges>,
    recent: Mutex<ChangelogCache>,
    heads: Option<Arc<ChangelogHeads>>,
    /// Closes with `applied` when the state machine stops, but does not change with each entry.
    settings: Option<watch::Receiver<Arc<ClusterSettings>>>,
}

impl ReplicaChanges {
    /// The changelog of `replica`.
    pub fn new(replica: &Replica) -> Self {
        let changes = Self::from_store(Arc::clone(replica.store()), replica.applied(), replica.removed());
        let commit_demand = Arc::clone(replica.commit_demand());
        let heads = Some(Arc::clone(replica.recent_changes().changelog_heads()));
        Self {
            retain: replica.history().retain,
            ages: Some(replica.history_ages()),
            fence: replica.fencing().fence(),
            commit_demand,
            heads,
            settings: Some(replica.tables().settings.clone()),
            ..changes
        }
    }

    /// The changelog of `store`. `applied` reports how far it has come, `removed` that the node has left the cluster.
    pub fn from_store(
        store: Arc<dyn StateStore>,
        applied: watch::Receiver<AppliedMark>,
        removed: watch::Receiver<bool>,
    ) -> Self {
        Self {
            store,
            applied,
            removed,
            fence: watch::channel(None).1,
            commit_demand: Arc::default(),
            retain: Duration::ZERO,
            ages: None,
            recent: Mutex::default(),
            heads: None,
            settings: None,
        }
    }

    fn read(&self, id: StoreId, after: Revision, through: Revision, max_records: usize) -> Result<Changes, Error> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut cut = false;
        self.store.changes(id, after, through, &mut |at, record| {
            cut = records.len() == max_records;
            if cut {
                return ControlFlow::Break(());
            }
            bytes += record.memory_bytes();
            records.push((at, Arc::new(record)));
            cut = bytes >= READ_BYTES;
            if cut { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let through = match records.last() {
            Some((last, _)) if cut => *last,
            Some(_) | None => through,
        };
        Ok(Changes { records, through })
    }

    /// Waits for `revision`, and then until a later revision is applied.
    async fn await_next(&self, revision: impl Future<Output = Revision>) -> Result<Revision, Error> {
        const REMOVED: &str = "this node was removed from the cluster; continue at another one";
        let (mut applied, mut removed, mut fence) = (self.applied.clone(), self.removed.clone(), self.fence.clone());
        let _waiter = self.commit_demand.waiter();
        let next = async {
            let revision = revision.await;
            let stopping = |_| Error::new(ErrorCode::Unavailable, "this node is stopping; continue at another one");
            applied.wait_for(|mark| mark.revision > revision).await.map(|_| revision).map_err(stopping)
        };
        tokio::select! {
            // First, so that a removed node reports no more changes.
            biased;
            Ok(_) = removed.wait_for(|removed| *removed) => Err(Error::new(ErrorCode::Unavailable, REMOVED)),
            Ok(_) = fence.wait_for(Option::is_some) => Err(Fence::refusal()),
            next = next => next,
        }
    }
}

impl ChangeSource for ReplicaChanges {
    fn applied_after(&self, revision: Revision) -> BoxFuture<'_, Result<(), Error>> {
        self.await_next(std::future::ready(revision)).map(|next| next.map(drop)).boxed()
    }

    fn store_changed_after(&self, store: StoreId, after: Revision) -> BoxFuture<'_, Result<Revision, Error>> {
        let Some((heads, mut settings)) = self.heads.as_ref().zip(self.settings.clone()) else {
            return self.await_next(std::future::ready(after)).boxed();
        };
        let change = async move {
            let stopped = async { while settings.changed().await.is_ok() {} };
            tokio::select! {
                biased;
                unchanged = heads.await_change(store, after) => unchanged,
                () = stopped => after,
            }
        };
        self.await_next(change).boxed()
    }

    fn expires_soon(&self, revision: Revision) -> bool {
        self.ages.as_ref().is_some_and(|ages| ages.expires_soon(monotonic(), revision))
    }

    fn unchanged_through(&self, store: StoreId, after: Revision) -> Revision {
        let applied = self.applied.borrow().revision;
        let is_unchanged = self.heads.as_ref().is_some_and(|heads| heads.is_unchanged(store, after, applied));
        if is_unchanged { applied.max(after) } else { after }
    }

    fn remembered(&self, store: StoreId, after: Revision, max_records: usize) -> Result<Option<Changes>, Error> {
        let applied = self.applied.borrow().revision;
        if after >= applied {
            return Ok(Some(Changes { records: Vec::new(), through: after }));
        }
        // A node must not answer from memory where another one refuses.
        let oldest = self.store.oldest();
        if after < oldest {
            return Err(StoreError::Expired { asked: after, oldest }.into());
        }
        let through = self.unchanged_through(store, after);
        if through > after {
            return Ok(Some(Changes { records: Vec::new(), through }));
        }
        let mut recent = self.recent.lock();
        if let Some(tail) = recent.by_store.get_mut(&store) {
            tail.through = self.unchanged_through(store, tail.through);
        }
        Ok(recent.get(store, after, applied, max_records))
    }

    fn changes(&self, store: StoreId, after: Revision, max_records: usize) -> Result<Changes, Error> {
        if let Some(known) = self.remembered(store, after, max_records)? {
            return Ok(known);
        }
        let applied = self.applied.borrow().revision;
        // Two threads may read the same records; `extend` ignores the second copy.
        let read = self.read(store, after, applied, max_records)?;
        self.recent.lock().extend(store, after, &read);
        Ok(read)
    }

    fn state(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.store)
    }

    fn revision_at(&self, store: StoreId, time: TimestampMs) -> Result<Revision, Error> {
        super::revision_at(&*self.store, store, time)
    }

    fn expired_until(&self, store: StoreId) -> Result<TimestampMs, Error> {
        Ok(match self.store.expired_changes(store)? {
            ExpiredChanges::Until(last) => last,
            // Whatever the newest entry lets expire was followed by another state that long before it.
            ExpiredChanges::Unknown => {
                let TimestampMs(now) = self.applied.borrow().cluster_time;
                TimestampMs(now.saturating_sub(millis(self.retain)))
            }
        })
    }
}

/// The ends of the changelogs of the stores that are watched.
#[derive(Default)]
struct ChangelogCache {
    by_store: BTreeMap<StoreId, ChangelogTail>,
}

impl ChangelogCache {
    /// The records of `store` in `(after, through]`, if all of them are in memory.
    fn get(&self, store: StoreId, after: Revision, through: Revision, max_records: usize) -> Option<Changes> {
        self.by_store.get(&store)?.get(after, through, max_records)
    }

    /// Adds `read`, which covers `(after, read.through]` in `store`, as far as it is newer than the records in memory.
    fn extend(&mut self, store: StoreId, after: Revision, read: &Changes) {
        self.by_store.entry(store).or_insert_with(|| ChangelogTail::at(after)).extend(after, read);
        self.evict();
    }

    /// Removes the oldest records first, whatever their store, and the stores that were not watched for longest.
    fn evict(&mut self) {
        while self.by_store.len() > KEPT_STORES {
            let idle = self.by_store.iter().min_by_key(|(_, end)| end.through).map(|(store, _)| *store);
            let Some(idle) = idle else { break };
            self.by_store.remove(&idle);
        }
        let count = |(records, bytes), end: &ChangelogTail| (records + end.records.len(), bytes + end.bytes);
        let (mut records, mut bytes) = self.by_store.values().fold((0, 0), count);
        while records > KEPT_RECORDS || bytes > KEPT_BYTES {
            let with_records = self.by_store.values_mut().filter(|end| !end.records.is_empty());
            let oldest = with_records.min_by_key(|end| end.records.front().map(|(at, _)| *at));
            let Some(forgotten) = oldest.and_then(ChangelogTail::forget_first) else { break };
            (records, bytes) = (records - 1, bytes - forgotten);
        }
    }
}

/// The end of the changelog of one store: every record in `(from, through]`.
struct ChangelogTail {
    from: Revision,
    through: Revision,
    records: VecDeque<Change>,
    bytes: usize,
}

impl ChangelogTail {
    fn at(revision: Revision) -> Self {
        Self { from: revision, through: revision, records: VecDeque::new(), bytes: 0 }
    }

    fn get(&self, after: Revision, through: Revision, max_records: usize) -> Option<Changes> {
        if after < self.from || through > self.through {
            return None;
        }
        let begin = self.records.partition_point(|(at, _)| *at <= after);
        let end = self.records.partition_point(|(at, _)| *at <= through);
        let records: Vec<Change> = self.records.range(begin..end).take(max_records).cloned().collect();
        let through = match records.last() {
            Some((last, _)) if records.len() < end - begin => *last,
            Some(_) | None => through,
        };
        Some(Changes { records, through })
    }

    /// Adds the newer records of `read`. Removes the older ones if there is a gap between: nobody read them in time.
    fn extend(&mut self, after: Revision, read: &Changes) {
        if read.through <= self.through {
            return;
        }
        if after > self.through {
            *self = Self::at(after);
        }
        for (at, record) in read.records.iter().filter(|(at, _)| *at > self.through) {
            self.bytes += record.memory_bytes();
            self.records.push_back((*at, Arc::clone(record)));
        }
        self.through = read.through;
    }

    /// Removes the first record and returns its memory.
    fn forget_first(&mut self) -> Option<usize> {
        let (at, record) = self.records.pop_front()?;
        let bytes = record.memory_bytes();
        self.bytes -= bytes;
        self.from = at;
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{
        ObjectRef, RelationName, SubjectRef, TimestampMs, Tuple, TupleKey, TupleUpdate, UpdateKind,
    };
    use quorate_storage::store::{MemoryStore, StateBatch as _};

    use super::*;

    const STORE: StoreId = StoreId::new(3);

    fn change(at: u64) -> Change {
        let record = ChangeRecord { schema_changed: true, ..ChangeRecord::default() };
        (Revision::new(at), Arc::new(record))
    }

    fn part(records: impl IntoIterator<Item = u64>, through: u64) -> Changes {
        Changes { records: records.into_iter().map(change).collect(), through: Revision::new(through) }
    }

    /// A watcher that resumes after a long import has thousands of large transactions to read.
    #[test]
    fn the_changelog_reads_only_a_few_large_transactions_at_once() {
        let key = TupleKey {
            resource: ObjectRef::new("document", "plan").unwrap(),
            relation: RelationName::new("viewer").unwrap(),
            subject: SubjectRef::new("user", "tom", "").unwrap(),
        };
        let update = TupleUpdate { kind: UpdateKind::Touch, tuple: Tuple::unqualified(key) };
        let store = MemoryStore::new();
        for at in 1..=3 {
            let updates =
                vec![update.clone(); READ_BYTES / (size_of::<TupleUpdate>() + update.tuple.text_bytes()) * 3 / 4];
            let metadata_json = String::new();
            let record = ChangeRecord { updates, metadata_json, ..ChangeRecord::default() };
            let mut batch = store.batch();
            batch.put_change(STORE, Revision::new(at), &record).unwrap();
            batch.commit(Revision::new(at)).unwrap();
        }
        let mark = AppliedMark { revision: Revision::new(3), chain: [0; 32], cluster_time: TimestampMs(0) };
        let applied = watch::Sender::new(mark);
        let removed = watch::Sender::new(false);
        let changes = ReplicaChanges::from_store(Arc::new(store), applied.subscribe(), removed.subscribe());
        let read = |after| {
            let read = changes.changes(STORE, Revision::new(after), 128).unwrap();
            (read.records.len(), read.through.index())
        };
        assert_eq!((read(0), read(2)), ((2, 2), (1, 3)));
    }

    #[test]
    fn the_retained_changes_have_no_gaps() {
        let at = Revision::new;
        let mut recent = ChangelogCache::default();
        recent.extend(STORE, at(10), &part([11], 12));
        recent.extend(STORE, at(10), &part([11, 13], 14));
        recent.extend(STORE, at(11), &part([13], 14));
        recent.extend(STORE, at(12), &part([13, 15], 16));
        assert_eq!(recent.get(STORE, at(10), at(16), 9), Some(part([11, 13, 15], 16)));
        assert_eq!(recent.get(STORE, at(11), at(14), 9), Some(part([13], 14)));
        assert_eq!(recent.get(STORE, at(10), at(16), 2), Some(part([11, 13], 13)), "cut after what was told");
        assert_eq!(recent.get(STORE, at(9), at(16), 9), None, "older than what is kept");
        assert_eq!(recent.get(STORE, at(10), at(17), 9), None, "newer than what is kept");
        assert_eq!(recent.get(StoreId::new(7), at(10), at(16), 9), None, "another store");
        recent.extend(STORE, at(18), &part([19], 20));
        assert_eq!(recent.get(STORE, at(18), at(20), 9), Some(part([19], 20)));
        assert_eq!(recent.get(STORE, at(10), at(20), 9), None, "17 and 18 were never told");
    }

    #[test]
    fn the_changelog_cache_keeps_stores_apart() {
        let at = Revision::new;
        let other = StoreId::new(7);
        let mut recent = ChangelogCache::default();
        recent.extend(STORE, at(10), &part([11, 13], 14));
        recent.extend(other, at(10), &part([12], 14));
        assert_eq!(recent.get(STORE, at(10), at(14), 9), Some(part([11, 13], 14)));
        assert_eq!(recent.get(other, at(10), at(14), 9), Some(part([12], 14)));
    }

    #[test]
    fn memory_is_bounded_over_all_stores() {
        let at = Revision::new;
        let mut recent = ChangelogCache::default();
        let many = KEPT_RECORDS as u64 + 5;
        recent.extend(STORE, Revision::ZERO, &part(1..=many, 5000));
        let from =
            |recent: &ChangelogCache, store| recent.by_store.get(&store).map(|end| (end.records.len(), end.from));
        assert_eq!(from(&recent, STORE), Some((KEPT_RECORDS, at(5))));
        assert!(recent.get(STORE, at(5), at(5000), 9).is_some());
        recent.extend(StoreId::new(7), at(5000), &part([5001, 5002], 5003));
        assert_eq!(from(&recent, STORE), Some((KEPT_RECORDS - 2, at(7))), "the oldest go first");
        for store in 0..KEPT_STORES {
            let store = StoreId::new(100 + u32::try_from(store).unwrap());
            recent.extend(store, at(6000), &part([], 6001));
        }
        assert_eq!((recent.by_store.len(), from(&recent, STORE)), (KEPT_STORES, None), "it was idle for longest");
    }
}

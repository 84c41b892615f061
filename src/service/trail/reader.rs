//! Reads the *trail* (the cluster's change log, for auditing) from a position on: each change once and in order, and a
//! gap where the node's database (the *state*) no longer has a change.
//!
//! Each restore or recovery is a *founding*: it starts a cluster with a new *lineage* (identity) from an earlier
//! cluster's state. Entries up to a founding belong to the lineage before it, so every node names a change alike,
//! whenever it reads it:
//!
//! ```text
//! state      A: 1 … 100 | restore | B: 101 …
//! old trail  A: 1 … 120   restore   B: 101 …      it keeps what the restore lost
//! new trail  A: 1 … 100   restore   B: 101 …
//! ```

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_audit::{HISTORY_REPLACED, TrailEvent, TrailLine};
use quorate_core::model::{Lineage, Revision, StoreId, TupleUpdate};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::wall_clock;
use quorate_state_machine::{Founding, TrailHead, TrailRecord};
use quorate_storage::store::{StateStore, StoreError};
use serde_json::json;

use super::lines;

/// A read ends with the change that takes it to so many relationships.
const READ_UPDATES: usize = if cfg!(test) { 150 } else { 5_000 };

/// How far a trail has come. Later places are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Position {
    /// The number of foundings that have their line.
    foundings: usize,
    /// The changes up to this entry have all their lines, or a gap.
    after: Revision,
    /// The number of lines that the next change has already.
    parts: u32,
}

/// The reader of the trail of one state.
pub struct TrailReader {
    state: Arc<dyn StateStore>,
    lineage: Lineage,
    foundings: Vec<Founding>,
    position: Position,
    /// Whether `position` is that of a line which was written.
    is_resumed: bool,
}

impl TrailReader {
    /// Reads the trail of `state`, of the cluster `lineage`, from its beginning.
    pub fn new(state: Arc<dyn StateStore>, lineage: Lineage) -> Result<Self, StoreError> {
        let foundings = Founding::read_all(&*state)?;
        Ok(Self { state, lineage, foundings, position: Position::default(), is_resumed: false })
    }

    /// Goes on after the entry `after`, under the lineage that made it.
    pub(crate) fn seek(&mut self, after: Revision) {
        let foundings = self.foundings.partition_point(|founding| founding.through <= after);
        self.position = Position { foundings, after, parts: 0 };
    }

    /// Goes on after `line`, which was written, unless the reader is further. A line of a cluster that the state does not come
    /// from changes nothing.
    pub fn resume_after(&mut self, line: &TrailLine) {
        let mut lineages = self.foundings.iter().map(|founding| founding.from).chain([self.lineage]);
        let Some(foundings) = lineages.position(|lineage| lineage.to_string() == line.lineage) else { return };
        let position = match line.part < line.parts {
            true => Position { foundings, after: Revision::new(line.previous), parts: line.part },
            false => Position { foundings, after: Revision::new(line.index), parts: 0 },
        };
        self.position = self.position.max(position);
        self.is_resumed = true;
    }

    /// Whether `line`, which was written, is of the state's history. It is not if the volumes were set back since. `None` while
    /// the state is too far behind to tell; a line about which it knows nothing any more counts as its own.
    pub fn has_history_of(&self, line: &TrailLine) -> Result<Option<bool>, StoreError> {
        let (at, applied) = (Revision::new(line.index), self.state.applied());
        let is_change = line.lineage == self.lineage.to_string()
            && line.event != TrailEvent::Gap
            && self.foundings.last().is_none_or(|founding| founding.through < at);
        if !is_change || at == Revision::ZERO {
            return Ok(Some(true));
        }
        if at > applied {
            let head = TrailHead::read(&*self.state)?.filter(|head| head.newest < at);
            // Times have a fixed number of digits, and an earlier entry has no later time.
            let is_overtaken = head.is_some_and(|head| lines::time_text(head.newest_time) > line.time);
            return Ok(is_overtaken.then_some(false));
        }
        let found = match TrailRecord::read(&*self.state, Revision::new(line.index - 1), at, 1) {
            Err(StoreError::Expired { .. }) => Vec::new(),
            found => found?,
        };
        let is_same = |record: &TrailRecord| {
            record.previous.index() == line.previous && lines::time_text(record.time) == line.time
        };
        Ok(Some(found.first().map_or(at <= self.state.oldest(), |(_, record)| is_same(record))))
    }

    /// Goes back to the entry `after`, the last that the trail shares with the state, and returns the line that says so. The
    /// trail's changes from there to `lost_through` are of a history that the cluster has lost. `None` if the state has no
    /// other changes there, and so is only behind.
    pub fn rewind(&mut self, after: Revision, lost_through: u64) -> Result<Option<TrailLine>, StoreError> {
        let after = after.max(self.foundings.last().map_or(Revision::ZERO, |founding| founding.through));
        let newest = TrailHead::read(&*self.state)?.unwrap_or_default().newest;
        if newest <= after && self.state.applied().index() < lost_through {
            return Ok(None);
        }
        self.seek(after);
        let details = lines::fields(json!({ "cause": HISTORY_REPLACED, "lost_through": lost_through }));
        Ok(Some(TrailLine { details, ..lines::bare(TrailEvent::Gap, wall_clock(), self.lineage, after, after) }))
    }

    /// Whether the reader goes on after a line of this cluster, or of the one that it was founded from. Otherwise earlier lines
    /// of the trail may take it further.
    pub fn is_resumed(&self) -> bool {
        self.is_resumed && self.position.foundings + 1 >= self.foundings.len()
    }

    /// The entry up to which this cluster's changes were read.
    pub fn index(&self) -> Revision {
        self.foundings
            .get(self.position.foundings)
            .map_or(self.position.after, |next| self.position.after.min(next.through))
    }

    /// The next lines: those of at most `limit` changes, each with all its parts. Empty if the state has no more. Reads a disk.
    pub fn read(&mut self, limit: usize) -> Result<Vec<TrailLine>, StoreError> {
        loop {
            match self.read_once(limit.max(1)) {
                // History was released meanwhile, so the next attempt begins later.
                Err(StoreError::Expired { .. }) => {}
                read => return read,
            }
        }
    }

    fn read_once(&mut self, limit: usize) -> Result<Vec<TrailLine>, StoreError> {
        // A batch is in the database a moment before `applied` says so; its changelog cannot be read until then.
        let applied = self.state.applied();
        let Some(head) = TrailHead::read(&*self.state)? else { return Ok(Vec::new()) };
        let founding = self.foundings.get(self.position.foundings).copied();
        let lineage = founding.map_or(self.lineage, |founding| founding.from);
        let newest = founding.map_or(head.newest, |founding| founding.newest);
        let after = self.position.after;
        if after >= newest {
            let Some(founding) = founding else { return Ok(Vec::new()) };
            self.position = Position { foundings: self.position.foundings + 1, after: founding.through, parts: 0 };
            return Ok(vec![lines::of_founding(&founding)]);
        }
        let oldest = self.state.oldest();
        let records = TrailRecord::read(&*self.state, after.max(oldest), newest.min(applied), limit)?;
        let missing_through = match records.first() {
            Some((_, first)) => first.previous,
            None if newest <= oldest => newest,
            None => return Ok(Vec::new()),
        };
        if missing_through > after {
            let (through, cause) = match after < head.since {
                true => (head.since, "older_than_feature_level"),
                false => (missing_through, "history_ended"),
            };
            self.position = Position { after: through, parts: 0, ..self.position };
            let gap = lines::bare(TrailEvent::Gap, wall_clock(), lineage, after, through);
            return Ok(vec![TrailLine { details: lines::fields(json!({ "cause": cause })), ..gap }]);
        }
        let (mut updates, through) = self.updates(&records)?;
        let mut read = Vec::with_capacity(records.len());
        for (at, record) in records.into_iter().take_while(|(at, _)| *at <= through) {
            let updates = updates.remove(&at);
            if record.is_in_changelog && updates.is_none() {
                return Err(StoreError::Corrupt { location: "trail", what: format!("the changelog lacks entry {at}") });
            }
            if Mutant::TrailSkipsEntry.is_on() && at.index().is_multiple_of(50) {
                continue;
            }
            lines::push_change(&mut read, lineage, at, record, &updates.unwrap_or_default());
        }
        read.drain(..read.len().min(self.position.parts as usize));
        self.position = Position { after: through, parts: 0, ..self.position };
        Ok(read)
    }

    /// What the changelogs have of `records`, and the entry up to which that is all.
    fn updates(
        &self,
        records: &[(Revision, TrailRecord)],
    ) -> Result<(BTreeMap<Revision, Vec<TupleUpdate>>, Revision), StoreError> {
        let mut through = records.last().map_or(Revision::ZERO, |(at, _)| *at);
        // In the order of their first changes, so that a read always gets its first change.
        let mut stores: Vec<(StoreId, Revision)> = Vec::new();
        for (at, record) in records.iter().filter(|(_, record)| record.is_in_changelog) {
            if let Some(store) = record.store.as_ref().filter(|store| stores.iter().all(|(id, _)| *id != store.id)) {
                stores.push((store.id, *at));
            }
        }
        let mut updates = BTreeMap::new();
        let mut count = 0;
        for (store, first) in stores {
            let before = Revision::new(first.index().saturating_sub(1));
            if count >= READ_UPDATES || first > through {
                through = through.min(before);
                break;
            }
            let mut end = through;
            self.state.changes(store, before, through, &mut |at, change| {
                count += change.updates.len();
                updates.insert(at, change.updates);
                if count < READ_UPDATES {
                    return ControlFlow::Continue(());
                }
                end = at;
                ControlFlow::Break(())
            })?;
            through = end;
        }
        Ok((updates, through))
    }
}

//! Counts the references to relationships that a connector derives from the rows of a source (an external database or
//! topic). A row *gives* the relationships derived from it. Two rows may give the same relationship, which is then
//! removed with the last of those rows.
//!
//! A relationship that only one row gives needs no record of that: it exists, and was written since the source has
//! owned its relation. If several rows give it, a record in the key-value table counts those rows, by the qualifiers
//! (caveat and expiry) that they give it.
//!
//! All rows of an entry are counted before anything is written. So a relationship that moves from one row to another
//! does not change, and none is written twice.
//!
//! While the source has a job, a staged change stands for the stored relationship.
//!
//! Expired relationships may have been removed, with or without a record. So if a relationship to be removed is
//! missing, or is stored as another row gives it, then it had expired, and it is safe to leave it.

use std::cmp::{Ordering, Reverse};
use std::collections::HashMap;

use quorate_core::model::{Qualifiers, StoreId, TimestampMs, Tuple, TupleKey, TupleUpdate, UpdateKind};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::super::jobs::Stager;
use super::super::tuples::DeleteEvents;
use crate::sources::{SourceKey, SourceState, put_qualifiers, take_qualifiers};

const FORMAT: u8 = 1;

/// The effect of an entry's rows on the relationships of their source.
#[derive(Debug, Default)]
pub(super) struct ReferenceCounts {
    /// Sorted before it is written: the map's order must not leak into the state.
    touched: HashMap<TupleKey, CountedTuple>,
}

/// The source whose rows are counted.
#[derive(Clone, Copy)]
pub(super) struct CountedSource<'a> {
    pub(super) store: StoreId,
    pub(super) state: &'a SourceState,
    pub(super) stager: Option<&'a Stager>,
}

#[derive(Debug)]
struct CountedTuple {
    /// The staged or else the stored qualifiers, if the relationship belongs to the source.
    current: Option<Qualifiers>,
    /// Whether the key-value table has a record of its rows.
    was_counted: bool,
    /// How many rows give it, with which qualifiers.
    given: Vec<(Qualifiers, u64)>,
    /// Whether a row of a job gives another relationship in its place.
    is_exchanged: bool,
}

impl CountedTuple {
    /// Reads a relationship; `None` if the source may not change it.
    fn read<B: StateBatch>(
        batch: &mut B,
        CountedSource { store, state, stager }: CountedSource<'_>,
        key: &TupleKey,
    ) -> Result<Option<Self>, StoreError> {
        let owned = state.owned(key.resource.object_type.as_str(), key.relation.as_str());
        let Some(since) = owned.map(|owned| owned.since) else { return Ok(None) };
        let found = batch.lookup_written(store, key)?.filter(|(at, _)| *at >= since);
        let current = match stager.map(|stager| stager.staged(batch, key)).transpose()?.flatten() {
            Some(staged) => staged.wanted().cloned(),
            None => found.map(|(_, qualifiers)| qualifiers),
        };
        let record = match state.counts.shared {
            0 => None,
            _ => batch.value(store, &SourceKey::Owners(state.number, key).key())?,
        };
        let given = match &record {
            Some(record) => decode(record)?,
            None => current.iter().map(|qualifiers| (qualifiers.clone(), 1)).collect(),
        };
        Ok(Some(Self { current, was_counted: record.is_some(), given, is_exchanged: false }))
    }

    fn add(&mut self, qualifiers: &Qualifiers) {
        match self.given.iter_mut().find(|(known, _)| known == qualifiers) {
            Some((_, rows)) => *rows = rows.saturating_add(1),
            None => self.given.push((qualifiers.clone(), 1)),
        }
    }

    fn take(&mut self, qualifiers: &Qualifiers) {
        if Mutant::RowsShareNothing.is_on() {
            self.given.clear();
        }
        let Some(at) = self.given.iter().position(|(known, _)| known == qualifiers) else { return };
        self.given[at].1 = self.given[at].1.saturating_sub(1);
        if self.given[at].1 == 0 {
            self.given.remove(at);
        }
    }

    /// Hands the relationship to the job, if it changes.
    fn stage<B: StateBatch>(
        &self,
        batch: &mut B,
        (store, state): (StoreId, &SourceState),
        context: CommandContext<'_>,
        key: TupleKey,
        stager: &mut Stager,
    ) -> Result<(), StoreError> {
        let wanted = self.wanted(context.now);
        if wanted == self.current.as_ref() {
            return Ok(());
        }
        match stray(batch, (store, state), &key)? {
            Some(qualifiers) if wanted == Some(&qualifiers) => stager.adopt(batch, context, Tuple { key, qualifiers }),
            Some(_) | None => stager.set(batch, context, (&key, wanted), self.is_exchanged, None).map(drop),
        }
    }

    /// The qualifiers that the relationship should have.
    fn wanted(&self, now: TimestampMs) -> Option<&Qualifiers> {
        let all = self.given.iter().map(|(qualifiers, _)| qualifiers);
        all.filter(|qualifiers| !qualifiers.expired(now)).min_by(|a, b| by_strength(a, b))
    }
}

/// Orders qualifiers. A relationship has one set of them: of those that its rows give, the one that holds longest, and
/// among equals one without a caveat.
fn by_strength(a: &Qualifiers, b: &Qualifiers) -> Ordering {
    let rank = |qualifiers: &Qualifiers| {
        let end = qualifiers.expires_at.map_or(u64::MAX, |TimestampMs(at)| at);
        (Reverse(end), qualifiers.caveat.is_some())
    };
    let caveat = |qualifiers: &Qualifiers| -> Option<(String, String)> {
        qualifiers.caveat.as_ref().map(|caveat| (caveat.name.clone(), caveat.context_json.clone()))
    };
    rank(a).cmp(&rank(b)).then_with(|| caveat(a).cmp(&caveat(b)))
}

impl ReferenceCounts {
    /// Prefetches, in one read, everything that the changes will need.
    pub(super) fn fetch<'a, B: StateBatch>(
        batch: &mut B,
        store: StoreId,
        state: &SourceState,
        tuples: impl Iterator<Item = &'a Tuple> + Clone,
    ) -> Result<(), StoreError> {
        batch.fetch(&mut tuples.clone().map(|tuple| (store, &tuple.key)))?;
        if state.counts.shared > 0 {
            batch.prefetch_values(
                store,
                tuples.map(|tuple| SourceKey::Owners(state.number, &tuple.key).key()).collect(),
            )?;
        }
        Ok(())
    }

    /// Records that a row no longer gives some relationships, and now gives others.
    pub(super) fn change<B: StateBatch>(
        &mut self,
        batch: &mut B,
        source: CountedSource<'_>,
        before: &[Tuple],
        after: &[Tuple],
    ) -> Result<(), StoreError> {
        if before == after {
            return Ok(());
        }
        let adds = source.stager.is_some() && after.iter().any(|tuple| !before.contains(tuple));
        for tuple in before {
            self.touch(batch, source, tuple, |counted, qualifiers| {
                counted.take(qualifiers);
                counted.is_exchanged |= adds;
            })?;
        }
        for tuple in after {
            self.touch(batch, source, tuple, CountedTuple::add)?;
        }
        Ok(())
    }

    fn touch<B: StateBatch>(
        &mut self,
        batch: &mut B,
        source: CountedSource<'_>,
        Tuple { key, qualifiers }: &Tuple,
        then: impl Fn(&mut CountedTuple, &Qualifiers),
    ) -> Result<(), StoreError> {
        if let Some(known) = self.touched.get_mut(key) {
            then(known, qualifiers);
        } else if let Some(mut found) = CountedTuple::read(batch, source, key)? {
            then(&mut found, qualifiers);
            self.touched.insert(key.clone(), found);
        }
        Ok(())
    }

    /// Writes the changes, and returns the updates to report; or hands them to the job.
    pub(super) fn write<B: StateBatch>(
        self,
        batch: &mut B,
        store: StoreId,
        state: &mut SourceState,
        context: CommandContext<'_>,
        mut stager: Option<&mut Stager>,
    ) -> Result<Vec<TupleUpdate>, StoreError> {
        let mut updates = Vec::with_capacity(self.touched.len());
        let mut events = DeleteEvents::at(context.level);
        let mut sorted: Vec<_> = self.touched.into_iter().collect();
        sorted.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        for (key, touched) in sorted {
            let rows: u64 = touched.given.iter().map(|(_, rows)| *rows).fold(0, u64::saturating_add);
            if rows > 1 || touched.was_counted {
                let record = (rows > 1).then(|| encode(&touched.given));
                batch.put_value(store, &SourceKey::Owners(state.number, &key).key(), record.as_deref())?;
                let change = i64::from(rows > 1) - i64::from(touched.was_counted);
                state.counts.shared = state.counts.shared.saturating_add_signed(change);
            }
            if let Some(stager) = stager.as_deref_mut() {
                touched.stage(batch, (store, state), context, key, stager)?;
                continue;
            }
            match (touched.wanted(context.now).cloned(), touched.current) {
                (Some(wanted), current) if current.as_ref() != Some(&wanted) => {
                    let tuple = Tuple { key, qualifiers: wanted };
                    batch.put_at_time(store, context.at, &tuple, context.tuple_time())?;
                    context.grow(current.is_none().into());
                    updates.push(TupleUpdate { kind: UpdateKind::Touch, tuple });
                }
                (None, Some(current)) => {
                    batch.delete(store, context.at, &key)?;
                    context.grow(-1);
                    updates.push(events.deletion(key, current, &Qualifiers::default()));
                }
                // The relationship is unchanged, or it is not the source's own and is left for a reconcile to remove.
                (Some(_), _) | (None, None) => {}
            }
        }
        Ok(updates)
    }
}

/// The qualifiers of a relationship that was written before the source owned its relation.
fn stray<B: StateBatch>(
    batch: &mut B,
    (store, state): (StoreId, &SourceState),
    key: &TupleKey,
) -> Result<Option<Qualifiers>, StoreError> {
    let since = state.owned(key.resource.object_type.as_str(), key.relation.as_str()).map(|owned| owned.since);
    let found = batch.lookup_written(store, key)?;
    Ok(found.filter(|(at, _)| since.is_some_and(|since| *at < since)).map(|(_, qualifiers)| qualifiers))
}

/// Removes stray relationships: those that were written before the source owned their relation, and that no row gives. Returns
/// their number, and the updates to report.
pub(super) fn remove_strays<B: StateBatch>(
    batch: &mut B,
    source @ (store, _): (StoreId, &SourceState),
    context: CommandContext<'_>,
    keys: &[TupleKey],
    mut stager: Option<&mut Stager>,
) -> Result<(u64, Vec<TupleUpdate>), StoreError> {
    let (mut count, mut updates) = (0, Vec::new());
    let mut events = DeleteEvents::at(context.level);
    for key in keys {
        let Some(qualifiers) = stray(batch, source, key)? else { continue };
        if let Some(stager) = stager.as_deref_mut() {
            if stager.staged(batch, key)?.is_some() {
                continue;
            }
            stager.set(batch, context, (key, None), false, None)?;
        } else {
            batch.delete(store, context.at, key)?;
            context.grow(-1);
            updates.push(events.deletion(key.clone(), qualifiers, &Qualifiers::default()));
        }
        count += 1;
    }
    Ok((count, updates))
}

fn encode(given: &[(Qualifiers, u64)]) -> Vec<u8> {
    let mut record = vec![FORMAT];
    for (qualifiers, rows) in given {
        put_qualifiers(&mut record, qualifiers);
        record.extend_from_slice(&rows.to_be_bytes());
    }
    record
}

pub(super) fn decode(record: &[u8]) -> Result<Vec<(Qualifiers, u64)>, StoreError> {
    let read = || {
        let (format, mut rest) = record.split_first()?;
        let mut given = Vec::new();
        while !rest.is_empty() {
            let qualifiers = take_qualifiers(&mut rest)?;
            let (rows, behind) = rest.split_first_chunk::<8>()?;
            rest = behind;
            given.push((qualifiers, u64::from_be_bytes(*rows)));
        }
        (*format == FORMAT).then_some(given)
    };
    read()
        .ok_or_else(|| StoreError::Corrupt { location: "owners", what: format!("a record of {} bytes", record.len()) })
}

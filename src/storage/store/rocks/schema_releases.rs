//! Stores each store's *schema releases*: which schema versions are kept beside the active one, which of them clients
//! may name, and which clients get which version. The releases are metadata records, and exist only
//! in a cluster at the feature level that introduces them.
//!
//! ```text
//! 44 | store | !index      the whole set of releases, from that index on
//! 45 | store | index       the text that was kept at that index, as among the schemas
//! ```
//!
//! A text stays as long as a readable state names it. No index is used twice, so an unnamed text is never named again.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::model::{Revision, SchemaReleases, StoreId};
use rocksdb::{ReadOptions, WriteBatch};

use super::super::{StoreError, StoredSchema, codec};
use super::database::{Database, engine, handle};
use super::options::Family;
use super::values::{self, SchemaValue};

const RECORDS: u8 = 0x44;
const TEXTS: u8 = 0x45;
const LOCATION: &str = "schema releases";

/// The schema releases of a store, and the revision that wrote them.
pub(super) type DatedReleases = (Revision, Arc<SchemaReleases>);

fn key(kind: u8, store: StoreId, number: u64) -> Vec<u8> {
    [&[kind], store.get().to_be_bytes().as_slice(), &number.to_be_bytes()].concat()
}

fn record_key(store: StoreId, at: Revision) -> Vec<u8> {
    key(RECORDS, store, !at.index())
}

fn text_key(store: StoreId, at: Revision) -> Vec<u8> {
    key(TEXTS, store, at.index())
}

/// Splits a key into its kind (true for a record, false for a text), store and index.
fn split(key: &[u8]) -> Result<(bool, StoreId, Revision), StoreError> {
    let parse = || {
        let (kind, rest) = key.split_first()?;
        let (store, number) = rest.split_first_chunk::<4>()?;
        let store = StoreId::new(u32::from_be_bytes(*store));
        let number = u64::from_be_bytes(number.try_into().ok()?);
        match *kind {
            RECORDS => Some((true, store, Revision::new(!number))),
            TEXTS => Some((false, store, Revision::new(number))),
            _ => None,
        }
    };
    parse().ok_or_else(|| StoreError::Corrupt { location: LOCATION, what: format!("a key of {} bytes", key.len()) })
}

/// Validates a single record, if it belongs to schema releases.
pub(super) fn check(key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    match key.first() {
        Some(&RECORDS) => split(key).and(codec::decode_releases(value)).map(drop),
        Some(&TEXTS) => split(key).and(values::decode_schema(value)).map(drop),
        Some(_) | None => Ok(()),
    }
}

/// Whether any store has schema releases.
pub(super) fn any(db: &Database) -> Result<bool, StoreError> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound([RECORDS + 1]);
    let mut iterator = db.raw_iterator_cf_opt(handle(db, Family::Meta), options);
    iterator.seek([RECORDS]);
    iterator.status().map_err(engine).map(|()| iterator.valid())
}

/// The schema releases of a store at `revision`.
pub(super) fn newest(db: &Database, store: StoreId, revision: Revision) -> Result<Option<DatedReleases>, StoreError> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound([record_key(store, Revision::ZERO), vec![0]].concat());
    let mut iterator = db.raw_iterator_cf_opt(handle(db, Family::Meta), options);
    iterator.seek(record_key(store, revision));
    match iterator.item() {
        Some((key, value)) => Ok(Some((split(key)?.2, Arc::new(codec::decode_releases(value)?)))),
        None => iterator.status().map_err(engine).map(|()| None),
    }
}

/// The text that was kept at `at`.
pub(super) fn text(db: &Database, store: StoreId, at: Revision) -> Result<Option<StoredSchema>, StoreError> {
    let value = db.get_pinned_cf(handle(db, Family::Meta), text_key(store, at)).map_err(engine)?;
    value.map(|value| values::decode_schema(&value).map(|schema| schema.stored(at))).transpose()
}

/// Replaces the schema releases of a store.
pub(super) fn put(
    db: &Database,
    batch: &mut WriteBatch,
    store: StoreId,
    at: Revision,
    releases: &SchemaReleases,
) -> Result<(), StoreError> {
    batch.put_cf(handle(db, Family::Meta), record_key(store, at), codec::encode_releases(releases)?);
    Ok(())
}

/// Keeps a text that the entry at `written_at` wrote.
pub(super) fn put_text(
    db: &Database,
    batch: &mut WriteBatch,
    store: StoreId,
    at: Revision,
    written_at: Revision,
    text: &str,
) {
    let value = values::encode_schema(&SchemaValue::new(at, written_at, text));
    batch.put_cf(handle(db, Family::Meta), text_key(store, at), value);
}

/// Removes all schema releases of a deleted store.
pub(super) fn remove_data(db: &Database, batch: &mut WriteBatch, store: StoreId) {
    for kind in [RECORDS, TEXTS] {
        let end = [key(kind, store, u64::MAX), vec![0]].concat();
        batch.delete_range_cf(handle(db, Family::Meta), key(kind, store, 0), end);
    }
}

/// Removes the records of each store that no state at or above `limit` shows, and the texts that no such state names.
/// Returns the number removed.
pub(super) fn collect(db: &Database, limit: Revision) -> Result<u64, StoreError> {
    let meta = handle(db, Family::Meta);
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound([TEXTS + 1]);
    // An iterator shows one snapshot, in which every existing text is named. Records come first.
    let mut iterator = db.raw_iterator_cf_opt(meta, options);
    iterator.seek([RECORDS]);
    let mut batch = WriteBatch::default();
    let mut removed = 0;
    let mut named = BTreeSet::new();
    let mut shown = None;
    while let Some((key, value)) = iterator.item() {
        let (is_record, store, at) = split(key)?;
        let goes = if is_record { shown == Some(store) } else { !named.contains(&(store, at)) };
        if goes {
            batch.delete_cf(meta, key);
            removed += 1;
        } else if is_record {
            named.extend(codec::decode_releases(value)?.kept.iter().map(|kept| (store, kept.kept_at)));
            shown = (at <= limit).then_some(store);
        }
        iterator.next();
    }
    iterator.status().map_err(engine)?;
    db.write(batch).map_err(engine).map(|()| removed)
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{KeptSchema, RetiredSchema, Rollout, RolloutBy, RolloutShare, SchemaVersionId};

    use super::*;
    use crate::store::conformance::rev;
    use crate::store::{RocksStore, StateBatch, StateStore, StoreOptions};

    fn releases(kept_at: &[u64]) -> SchemaReleases {
        let kept = |at: &u64| KeptSchema {
            id: SchemaVersionId::new(rev(*at), "x"),
            kept_at: rev(*at),
            hash: [7; 32],
            bytes: 1,
            released: at % 2 == 1,
        };
        SchemaReleases { kept: kept_at.iter().map(kept).collect(), ..SchemaReleases::default() }
    }

    #[test]
    fn the_bytes_are_as_documented() {
        let store = StoreId::new(7);
        assert_eq!(record_key(store, rev(5)), b"\x44\0\0\0\x07\xff\xff\xff\xff\xff\xff\xff\xfa");
        assert_eq!(text_key(store, rev(5)), b"\x45\0\0\0\x07\0\0\0\0\0\0\0\x05");
        let id = SchemaVersionId::new(rev(5), "definition user {}");
        let all = SchemaReleases {
            retired: vec![RetiredSchema { id, retired_at: rev(9), kept_at: rev(6) }],
            rollout: Some(Rollout {
                version: id,
                by: RolloutBy::Resource,
                share: "10%".parse::<RolloutShare>().unwrap(),
                started_at: rev(8),
            }),
            stricter_since: rev(8),
            ..releases(&[3])
        };
        let value = codec::encode_releases(&all).unwrap();
        let kept = [b"\x01\x03".as_slice(), &value[3..7], b"\x03", &[7; 32], b"\x01\x01"].concat();
        let id = b"\x05\x6b\x04\xda\x1d".as_slice();
        let expected =
            [b"\x01".as_slice(), &kept, b"\x01", id, b"\x09\x06", b"\x01", id, b"\x01\xfb\xe8\x03\x08", b"\x08"];
        assert_eq!(value, expected.concat());
        assert_eq!(codec::decode_releases(&value).unwrap(), all);
        for cut in 0..value.len() {
            assert!(codec::decode_releases(&value[..cut]).is_err(), "cut at {cut}");
        }
        assert!(check(&record_key(store, rev(5)), &value).is_ok() && check(&[RECORDS, 1], &value).is_err());
        assert!(check(&text_key(store, rev(5)), b"\x01x").is_ok() && check(&text_key(store, rev(5)), b"").is_err());
    }

    #[test]
    fn schemas_that_no_readable_state_uses_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = RocksStore::open(dir.path(), StoreOptions::default()).unwrap();
        let [one, other] = [StoreId::DEFAULT, StoreId::new(2)];
        assert_eq!(collect(store.generation().db(), rev(0)).unwrap(), 0);
        // Each record names the texts kept before, until 6 drops those of 2 and 4.
        for (at, named) in [(2, vec![2]), (4, vec![2, 4]), (6, vec![6]), (8, vec![6, 8])] {
            let mut batch = store.batch();
            for tenant in [one, other] {
                batch.keep_schema(tenant, rev(at), rev(at), "x").unwrap();
                batch.put_releases(tenant, rev(at), &releases(&named)).unwrap();
            }
            batch.commit(rev(at)).unwrap();
        }
        let generation = store.generation();
        let left = |store| [2, 4, 6, 8].map(|at| text(generation.db(), store, rev(at)).unwrap().is_some());
        let shown = |at| newest(generation.db(), one, rev(at)).unwrap().map(|(at, _)| at.index());
        assert_eq!((shown(1), shown(5), shown(9)), (None, Some(4), Some(8)));
        assert_eq!(collect(generation.db(), rev(5)).unwrap(), 2, "what 2 said, in both stores");
        assert_eq!(left(one), [true; 4], "4 names both");
        assert_eq!(collect(generation.db(), rev(6)).unwrap(), 6);
        assert_eq!((left(one), left(other)), ([false, false, true, true], [false, false, true, true]));
        assert_eq!((shown(5), shown(7)), (None, Some(6)));
        let mut batch = WriteBatch::default();
        remove_data(generation.db(), &mut batch, other);
        generation.db().write(batch).unwrap();
        assert_eq!((left(one), left(other)), ([false, false, true, true], [false; 4]));
        assert!(newest(generation.db(), other, rev(9)).unwrap().is_none() && any(generation.db()).unwrap());
    }
}

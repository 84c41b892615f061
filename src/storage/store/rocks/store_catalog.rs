//! The catalog ("directory") of stores, which finds a store by number, id or name. Each store has a few keys among the
//! metadata records. The keys are read on request; a cache has those that are requested repeatedly.
//!
//! ```text
//! 40 | store       format = 1 | format of its schemas | id, 16 bytes | index of its creation u64 | name
//!                  format = 2 | the same up to the index | length of the name u8 | name | label     if it has a label
//! 41 | id          store
//! 42 | name        store
//! 43 | store       of a store that is deleted and has data left: the index of the deletion
//! ```
//!
//! Only a cluster at the feature level that introduces stores has such keys. The default store has none.
//!
//! # When the data of a deleted store is removed
//!
//! Like all history: when no revision below the deletion is readable any more, and nobody reads one. From then on
//! nothing can read the store, not even the state machine, so each node may remove the data at its own time. The data
//! is one range in each column family, and one batch removes it, whatever its size; compaction reclaims the space.
//! Entries of the expiration index lose their meaning by this, and keys of requests are forgotten like all others.

use quorate_core::model::{Language, Revision, StoreId, StoreName, StoreRecord, StoreRef, StoreUlid};
use rocksdb::{ReadOptions, WriteBatch};

use super::super::StoreError;
use super::database::engine;
use super::instance::DatabaseInstance;
use super::keys::Prefix;
use super::options::Family;
use super::{key_values, openfga_models, schema_releases, values};

const BY_NUMBER: u8 = 0x40;
const BY_ID: u8 = 0x41;
const BY_NAME: u8 = 0x42;
const DELETED: u8 = 0x43;
const FORMAT: u8 = 1;
const LABELLED: u8 = 2;
/// The column families with a store's data. Its remembered requests are forgotten like all others.
const DATA: [Family; 5] =
    [Family::TuplesByResource, Family::TuplesBySubject, Family::Schemas, Family::Counters, Family::Changelog];

fn corrupt(what: impl Into<String>) -> StoreError {
    StoreError::Corrupt { location: "stores", what: what.into() }
}

fn key(kind: u8, rest: &[u8]) -> Vec<u8> {
    [&[kind], rest].concat()
}

fn numbered(kind: u8, store: StoreId) -> Vec<u8> {
    key(kind, &store.get().to_be_bytes())
}

fn encode(store: &StoreRecord) -> Vec<u8> {
    let StoreRecord { id: _, ulid, name, label, language, created_at } = store;
    let format = if label.is_empty() { FORMAT } else { LABELLED };
    let name = name.as_str().as_bytes();
    let head = [format, values::schema_format(*language)];
    let mut bytes = [&head[..], &ulid.to_bytes(), &created_at.index().to_be_bytes()].concat();
    if !label.is_empty() {
        bytes.push(u8::try_from(name.len()).expect("names of stores are short"));
    }
    bytes.extend_from_slice(name);
    bytes.extend_from_slice(label.as_bytes());
    bytes
}

fn decode(id: StoreId, value: &[u8]) -> Result<StoreRecord, StoreError> {
    let parse = || {
        let ([format, language], rest) = value.split_first_chunk::<2>()?;
        let (ulid, rest) = rest.split_first_chunk::<16>()?;
        let (index, rest) = rest.split_first_chunk::<8>()?;
        let language = Language::ALL.into_iter().find(|it| values::schema_format(*it) == *language)?;
        let (name, label) = match *format {
            FORMAT => (rest, &[][..]),
            LABELLED => {
                let (length, rest) = rest.split_first()?;
                rest.split_at_checked(usize::from(*length)).filter(|(_, label)| !label.is_empty())?
            }
            _ => return None,
        };
        let name = StoreName::kept(std::str::from_utf8(name).ok()?).ok()?;
        let label = std::str::from_utf8(label).ok()?.to_owned();
        let ulid = StoreUlid::from_bytes(*ulid);
        let created_at = Revision::new(u64::from_be_bytes(*index));
        Some(StoreRecord { id, ulid, name, label, language, created_at })
    };
    parse().ok_or_else(|| corrupt(format!("a record of {} bytes that is none of a store", value.len())))
}

fn decode_number(bytes: &[u8]) -> Result<StoreId, StoreError> {
    let number = bytes.try_into().map_err(|_| corrupt(format!("a number of {} bytes", bytes.len())))?;
    Ok(StoreId::new(u32::from_be_bytes(number)))
}

/// Validates a single record, if it is a record of the directory.
pub(super) fn check(key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    match key.split_first() {
        Some((&BY_NUMBER, number)) if !number.is_empty() => decode(decode_number(number)?, value).map(drop),
        Some((&(BY_ID | BY_NAME), _)) => decode_number(value).map(drop),
        Some((&DELETED, number)) => decode_number(number).and(values::decode_revision(value)).map(drop),
        Some(_) | None => Ok(()),
    }
}

fn get(generation: &DatabaseInstance, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    generation.db().get_cf(generation.handle(Family::Meta), key).map_err(engine)
}

/// Whether a store with this number exists. The default store always exists.
pub(super) fn has(generation: &DatabaseInstance, store: StoreId) -> Result<bool, StoreError> {
    let is_known = store == StoreId::DEFAULT || generation.stores().has(store);
    Ok(is_known || get(generation, &numbered(BY_NUMBER, store))?.is_some())
}

pub(super) fn numbered_store(generation: &DatabaseInstance, store: StoreId) -> Result<Option<StoreRecord>, StoreError> {
    get(generation, &numbered(BY_NUMBER, store))?.map(|value| decode(store, &value)).transpose()
}

/// The store with this name or id.
pub(super) fn find(generation: &DatabaseInstance, called: &StoreRef) -> Result<Option<StoreRecord>, StoreError> {
    generation.stores().find(called, || read(generation, called))
}

fn read(generation: &DatabaseInstance, called: &StoreRef) -> Result<Option<StoreRecord>, StoreError> {
    let disk_key = match called {
        StoreRef::Ulid(ulid) => key(BY_ID, &ulid.to_bytes()),
        StoreRef::Name(name) => key(BY_NAME, name.as_str().as_bytes()),
    };
    // The record and its name may be deleted between the two reads.
    let Some(number) = get(generation, &disk_key)? else { return Ok(None) };
    numbered_store(generation, decode_number(&number)?)
}

/// Lists stores, sorted by name.
pub(super) fn list(
    generation: &DatabaseInstance,
    after: Option<&StoreName>,
    max_count: usize,
) -> Result<Vec<StoreRecord>, StoreError> {
    list_by(generation, BY_NAME, after.map(|name| name.as_str().as_bytes()), max_count)
}

/// Lists stores, sorted by id.
pub(super) fn list_by_id(
    generation: &DatabaseInstance,
    after: Option<StoreUlid>,
    max_count: usize,
) -> Result<Vec<StoreRecord>, StoreError> {
    let after = after.map(StoreUlid::to_bytes);
    list_by(generation, BY_ID, after.as_ref().map(<[u8; 16]>::as_slice), max_count)
}

fn list_by(
    generation: &DatabaseInstance,
    kind: u8,
    after: Option<&[u8]>,
    max_count: usize,
) -> Result<Vec<StoreRecord>, StoreError> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound([kind + 1]);
    // One iterator for names and records, which sort before them, so that both are of one state. A snapshot of the engine would
    // do that too, but its release makes the engine rewrite files of all families that nothing else would touch.
    let mut iterator = generation.db().raw_iterator_cf_opt(generation.handle(Family::Meta), options);
    // No name has a NUL byte, and all ids have the same length, so this is the next possible key after `after`.
    iterator.seek(after.map_or_else(|| vec![kind], |after| key(kind, &[after, &[0]].concat())));
    let mut stores = Vec::new();
    while stores.len() < max_count
        && let Some(number) = iterator.value()
    {
        stores.push(decode_number(number)?);
        iterator.next();
    }
    iterator.status().map_err(engine)?;
    let record = |store| {
        let disk_key = numbered(BY_NUMBER, store);
        iterator.seek(&disk_key);
        iterator.status().map_err(engine)?;
        match iterator.item() {
            Some((found, value)) if found == disk_key => decode(store, value),
            Some(_) | None => Err(corrupt(format!("store {store} has a name and no record"))),
        }
    };
    stores.into_iter().map(record).collect()
}

pub(super) fn put(generation: &DatabaseInstance, batch: &mut WriteBatch, store: &StoreRecord) {
    let meta = generation.handle(Family::Meta);
    let number = store.id.get().to_be_bytes();
    batch.put_cf(meta, numbered(BY_NUMBER, store.id), encode(store));
    batch.put_cf(meta, key(BY_ID, &store.ulid.to_bytes()), number);
    batch.put_cf(meta, key(BY_NAME, store.name.as_str().as_bytes()), number);
}

pub(super) fn rename(generation: &DatabaseInstance, batch: &mut WriteBatch, store: &StoreRecord, name: &StoreName) {
    batch.delete_cf(generation.handle(Family::Meta), key(BY_NAME, store.name.as_str().as_bytes()));
    put(generation, batch, &StoreRecord { name: name.clone(), ..store.clone() });
}

/// Deletes a store at `at`, and records that its data is still there.
pub(super) fn delete(generation: &DatabaseInstance, batch: &mut WriteBatch, at: Revision, store: &StoreRecord) {
    let meta = generation.handle(Family::Meta);
    batch.delete_cf(meta, numbered(BY_NUMBER, store.id));
    batch.delete_cf(meta, key(BY_ID, &store.ulid.to_bytes()));
    batch.delete_cf(meta, key(BY_NAME, store.name.as_str().as_bytes()));
    batch.put_cf(meta, numbered(DELETED, store.id), values::encode_revision(at));
}

/// Whether a store is deleted, but its data is not yet removed.
pub(super) fn is_deleted(generation: &DatabaseInstance, store: StoreId) -> Result<bool, StoreError> {
    Ok(store != StoreId::DEFAULT && get(generation, &numbered(DELETED, store))?.is_some())
}

/// At most `max_count` stores that were deleted at or below `limit`, and whose data is not yet removed.
pub(super) fn deleted(
    generation: &DatabaseInstance,
    limit: Revision,
    max_count: usize,
) -> Result<Vec<StoreId>, StoreError> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound([DELETED + 1]);
    let mut iterator = generation.db().raw_iterator_cf_opt(generation.handle(Family::Meta), options);
    iterator.seek([DELETED]);
    let mut found = Vec::new();
    while found.len() < max_count
        && let Some((key, value)) = iterator.item()
    {
        if values::decode_revision(value)? <= limit {
            found.push(decode_number(&key[1..])?);
        }
        iterator.next();
    }
    iterator.status().map_err(engine).map(|()| found)
}

/// Removes the data of a deleted store.
pub(super) fn remove_data(generation: &DatabaseInstance, store: StoreId) -> Result<(), StoreError> {
    let from = Prefix::new(store);
    let end = from.end().ok_or_else(|| corrupt(format!("store {store} has the last of all numbers")))?;
    let mut batch = WriteBatch::default();
    for family in DATA {
        batch.delete_range_cf(generation.handle(family), from.bytes(), end.as_slice());
    }
    // Below the feature level that introduces releases, nothing is written about them.
    if generation.has_releases() {
        schema_releases::remove_data(generation.db(), &mut batch, store);
    }
    key_values::remove_data(generation, &mut batch, store)?;
    openfga_models::remove_data(generation, &mut batch, store);
    batch.delete_cf(generation.handle(Family::Meta), numbered(DELETED, store));
    generation.db().write(batch).map_err(engine)?;
    generation.values().clear();
    generation.forget_schemas(store);
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{StoreUlid, TimestampMs};

    use super::*;

    #[test]
    fn the_bytes_are_as_documented() {
        let store = StoreRecord {
            id: StoreId::new(7),
            ulid: StoreUlid::new(TimestampMs(1), 2),
            name: StoreName::new("acme").unwrap(),
            label: String::new(),
            language: Language::Spicedb,
            created_at: Revision::new(5),
        };
        let bytes = encode(&store);
        let expected = b"\x01\x01\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x05acme";
        assert_eq!(bytes, expected);
        assert_eq!(decode(store.id, &bytes).unwrap(), store);
        assert_eq!(numbered(BY_NUMBER, store.id), [0x40, 0, 0, 0, 7]);
        for cut in 0..27 {
            assert!(decode(store.id, &bytes[..cut]).is_err(), "cut at {cut}");
        }
        let labelled = StoreRecord { label: "Ac me".into(), language: Language::Openfga, ..store.clone() };
        let whole = [b"\x02\x02", &expected[2..26], b"\x04acmeAc me"].concat();
        assert_eq!((encode(&labelled), decode(store.id, &whole).unwrap()), (whole, labelled));
        for (at, byte) in [(0, 3), (1, 9)] {
            let mut other = bytes.clone();
            other[at] = byte;
            assert!(decode(store.id, &other).is_err(), "of another format");
        }
        assert!(check(&numbered(BY_NUMBER, store.id), &bytes).is_ok() && check(&[BY_NAME, b'a'], b"abc").is_err());
    }
}

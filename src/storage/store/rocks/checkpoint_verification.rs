//! Verifies a checkpoint without installing it: every record must be valid, and both indexes of the tuples (by resource
//! and by subject) must hold the same tuples.

use std::cell::Cell;
use std::path::Path;

use quorate_core::model::Revision;
use rocksdb::{Cache, ReadOptions, properties};

use super::super::{MetaKey, ScanOrder, StoreError, codec};
use super::batch::meta_record;
use super::database::{Database, engine, handle, read_meta};
use super::instance::{open_read_only, read_retained};
use super::keys::{self, TupleNames};
use super::options::{Family, StoreOptions};
use super::{expiration_index, key_values, openfga_models, schema_releases, store_catalog, values};

/// Memory for the block cache; small, because each block is read only once.
const CACHE_BYTES: usize = 8 << 20;
/// Progress is reported whenever this much was read.
const REPORT_BYTES: usize = 256 << 10;

/// The content of a verified checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    pub revision: Revision,
    pub oldest: Revision,
    /// The [`MetaKey::Applied`] record.
    pub applied: Option<Vec<u8>>,
    /// The [`MetaKey::Identity`] record.
    pub identity: Option<Vec<u8>>,
    /// Relationships at that revision, in all stores, including expired ones that are not removed yet.
    pub relationships: u64,
    /// Versions of relationships, including history.
    pub versions: u64,
    pub schemas: u64,
}

/// Totals of the tuple versions in one order. The sum does not depend on the order, and different sets of versions have
/// the same sum only with a probability of 2^-128.
#[derive(Debug, Default, PartialEq, Eq)]
struct Totals {
    sum: u128,
    versions: u64,
    relationships: u64,
}

/// Reads and verifies the whole checkpoint in `dir`, whose files must be unchanged. Leaves the engine's log for humans
/// in the directory. `progress` gets the number of records that were read, and the estimated number of all.
pub fn inspect_checkpoint(dir: &Path, progress: &dyn Fn(u64, u64)) -> Result<Inspection, StoreError> {
    let db = open_read_only(dir, &StoreOptions::default(), &Cache::new_lru_cache(CACHE_BYTES))?;
    let retained = read_retained(&db)?;
    let scan = Scan::new(&db, progress)?;
    let totals = tuples(&scan, ScanOrder::ByResource)?;
    if totals != tuples(&scan, ScanOrder::BySubject)? {
        let what = "the relationships by resource and by subject are not the same".to_owned();
        return Err(StoreError::Corrupt { location: "tuples", what });
    }
    let mut schemas = 0;
    scan.walk(Family::Schemas, &mut |key, value| {
        schemas += 1;
        keys::decode_version_key("schemas", key)?;
        values::decode_schema(value).map(drop)
    })?;
    scan.walk(Family::Counters, &mut |key, value| {
        keys::decode_version_key("counters", key)?;
        codec::decode_counters(value).map(drop)
    })?;
    scan.walk(Family::Changelog, &mut |key, value| {
        keys::decode_change_key(key)?;
        codec::decode_change(value).map(drop)
    })?;
    scan.walk(Family::Meta, &mut |key, value| {
        if expiration_index::is_entry(key) {
            expiration_index::decode_entry(key).map(drop)
        } else {
            store_catalog::check(key, value)
                .and(schema_releases::check(key, value))
                .and(openfga_models::check(key, value))
        }
    })?;
    let mut requests = 0_u64;
    let mut tuple_keys = 0_u64;
    scan.walk(Family::Requests, &mut |key, value| {
        if key_values::is_entry(key) {
            return Ok(()); // Its owner validates it.
        }
        requests += 1;
        values::decode_request(value).map(drop)
    })?;
    scan.walk(Family::RequestOrder, &mut |key, _| {
        tuple_keys += 1;
        keys::decode_request_order_key(key).map(drop)
    })?;
    if requests != tuple_keys {
        let what = format!("{requests} are remembered, and {tuple_keys} have a place in their order");
        return Err(StoreError::Corrupt { location: "requests", what });
    }
    Ok(Inspection {
        revision: retained.applied,
        oldest: retained.oldest,
        applied: read_meta(&db, meta_record(MetaKey::Applied))?,
        identity: read_meta(&db, meta_record(MetaKey::Identity))?,
        relationships: totals.relationships,
        versions: totals.versions,
        schemas,
    })
}

fn tuples(scan: &Scan<'_>, order: ScanOrder) -> Result<Totals, StoreError> {
    let mut totals = Totals::default();
    let mut newest = Vec::new();
    scan.walk(Family::of_tuples(order), &mut |key, value| {
        let (tuple, at) = keys::split_version(order, key)?;
        let names = keys::decode_names(order, tuple)?;
        names.to_key(order)?;
        let is_live = values::decode_tuple(keys::keyspace(order), value)?.is_some();
        let is_newest = newest != tuple;
        if is_newest {
            newest.clear();
            newest.extend_from_slice(tuple);
        }
        totals.relationships += u64::from(is_newest && is_live);
        totals.versions += 1;
        totals.sum = totals.sum.wrapping_add(digest(tuple, names, at, value));
        Ok(())
    })?;
    Ok(totals)
}

/// The hash of one version, the same in both orders.
fn digest(tuple: &[u8], names: TupleNames<'_>, at: Revision, value: &[u8]) -> u128 {
    let TupleNames { resource_type, resource_id, relation, subject_type, subject_id, subject_relation } = names;
    let mut hash = blake3::Hasher::new();
    // The store's number, which precedes the names.
    hash.update(tuple.get(..4).unwrap_or_default());
    for name in [resource_type, resource_id, relation, subject_type, subject_id, subject_relation] {
        hash.update(name.as_bytes()).update(&[0]);
    }
    hash.update(&at.index().to_be_bytes()).update(value);
    let whole = hash.finalize();
    let half = whole.as_bytes().first_chunk::<16>().expect("the hash has 32 bytes");
    u128::from_be_bytes(*half)
}

/// A callback for each key and its value.
type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), StoreError>;

/// Reads whole families, and reports how far it is.
struct Scan<'a> {
    db: &'a Database,
    /// The records that were read, and the estimated number of all.
    read: Cell<u64>,
    records: u64,
    progress: &'a dyn Fn(u64, u64),
}

impl<'a> Scan<'a> {
    fn new(db: &'a Database, progress: &'a dyn Fn(u64, u64)) -> Result<Self, StoreError> {
        let mut records = 0;
        for family in Family::ALL {
            let estimate = db.property_int_value_cf(handle(db, family), properties::ESTIMATE_NUM_KEYS);
            records += estimate.map_err(engine)?.unwrap_or(0);
        }
        Ok(Self { db, read: Cell::new(0), records, progress })
    }

    fn walk(&self, family: Family, visit: Visit<'_>) -> Result<(), StoreError> {
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        options.fill_cache(false);
        options.set_verify_checksums(true);
        let mut iterator = self.db.raw_iterator_cf_opt(handle(self.db, family), options);
        iterator.seek_to_first();
        let mut bytes = 0;
        while let Some((key, value)) = iterator.item() {
            visit(key, value)?;
            self.read.set(self.read.get() + 1);
            bytes += key.len() + value.len();
            if bytes >= REPORT_BYTES {
                bytes = 0;
                self.report();
            }
            iterator.next();
        }
        self.report();
        iterator.status().map_err(engine)
    }

    fn report(&self) {
        (self.progress)(self.read.get(), self.records.max(self.read.get()));
    }
}

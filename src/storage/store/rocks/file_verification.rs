//! Verifies single RocksDB files against the checksums in them, whichever database they belong to.
//!
//! A hash of a whole file only proves that a copy equals its source. RocksDB's checksums are as old as the data.
//!
//! The Rust binding cannot verify one table file, and a scan of its key range would read all files that overlap it. So
//! the file is opened as a database of its own: a scratch directory has a link to it, and a manifest that names nothing
//! else.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use quorate_core::mutant::Mutant;
use rocksdb::{ErrorKind, LogLevel, Options, ReadOptions};

use super::super::{FileEntry, StoreError};
use super::database::Database;
use super::durable_files::{self, failed};
use super::wal_repair::{BLOCK, HEADER};

/// The number and the name of the table file in the scratch directory.
const TABLE_NUMBER: u64 = 2;
const TABLE: &str = "000002.sst";
const MANIFEST: &str = "MANIFEST-000001";
/// The type of a record that is not split.
const WHOLE_RECORD: u8 = 1;
/// The tags of the fields in a manifest's record, as RocksDB's `VersionEdit` numbers them.
const TAG_LOG_NUMBER: u64 = 2;
const TAG_NEXT_FILE_NUMBER: u64 = 3;
const TAG_LAST_SEQUENCE: u64 = 4;
const TAG_NEW_FILE: u64 = 7;
/// The level of the table file in the scratch database.
const LEVEL: u64 = 0;
/// A sequence number above that of any real key, so that a scan sees all keys. Sequence numbers have 56 bits.
const SEQUENCE_AFTER_ALL_KEYS: u64 = 1 << 55;
/// An internal key ends with one byte for its type and seven for its sequence number.
const KEY_TRAILER_BYTES: u64 = 8;
const KEY_TYPE_VALUE: u64 = 1;
/// RocksDB rotates each CRC and adds this constant before storing it.
const CHECKSUM_MASK: u32 = 0xa282_ead8;
/// Bytes of a table file that are read at a time.
const READAHEAD_BYTES: usize = 1 << 20;
/// The error number with which a disk reports a sector that it cannot read.
const EIO: i32 = 5;

fn damaged(name: &str, what: impl std::fmt::Display) -> StoreError {
    StoreError::Corrupt { location: "a file", what: format!("{name}: {what}") }
}

/// Converts an error of reading the file at `path`. One that is missing or unreadable is damaged.
pub(super) fn unread(path: &Path) -> impl FnOnce(io::Error) -> StoreError + '_ {
    move |error| {
        let is_damage = error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(EIO);
        if is_damage { damaged(&path.display().to_string(), error) } else { failed("read", path)(error) }
    }
}

/// Verifies the table files of the checkpoint in `dir`.
pub fn verify_tables(dir: &Path) -> Result<(), StoreError> {
    let names = durable_files::names(dir)?;
    let mut tables = names.iter().filter(|name| name.ends_with(".sst"));
    tables.try_for_each(|name| verify_table(&dir.join(name), name, &scratch_beside(dir)))
}

/// A scratch directory for the verification of the files in `dir`.
pub(super) fn scratch_beside(dir: &Path) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(".verify");
    name.into()
}

/// Reads all blocks of the table file at `path`, which errors call `name`. Damage is [`StoreError::Corrupt`]. The directory
/// `scratch` is created and removed.
pub fn verify_table(path: &Path, name: &str, scratch: &Path) -> Result<(), StoreError> {
    if Mutant::UnverifiedTables.is_on() {
        return Ok(());
    }
    let path = path.canonicalize().map_err(unread(path))?;
    let bytes = fs::metadata(&path).map_err(unread(&path))?.len();
    durable_files::remove_directory(scratch)?;
    let scanned = lone_database(&path, bytes, scratch).map(|()| scan(scratch));
    durable_files::remove_directory(scratch)?;
    let Err(error) = scanned.map_err(failed("write to", scratch))? else { return Ok(()) };
    let text = error.to_string().replace(&*scratch.join(TABLE).to_string_lossy(), name);
    if error.kind() == ErrorKind::Corruption {
        // The engine also suspects the manifest, which is not the operator's.
        return Err(damaged(name, text.split(" The file ").next().unwrap_or_default().trim_end()));
    }
    // The engine does not tell a bad sector from a lack of file handles.
    File::open(&path).and_then(|mut file| io::copy(&mut file, &mut io::sink())).map_err(unread(&path))?;
    Err(StoreError::Engine(format!("cannot verify {name}: {text}")))
}

/// Creates a database in `directory` that consists of the table file at `path`.
fn lone_database(path: &Path, bytes: u64, directory: &Path) -> io::Result<()> {
    fs::create_dir(directory)?;
    let table = directory.join(TABLE);
    fs::hard_link(path, &table)
        .or_else(|_| std::os::unix::fs::symlink(path, &table))
        .or_else(|_| fs::copy(path, &table).map(drop))?;
    fs::write(directory.join(MANIFEST), manifest(bytes))?;
    fs::write(directory.join("CURRENT"), format!("{MANIFEST}\n"))
}

/// A RocksDB manifest that lists one table file of this size. It has a single record, a `VersionEdit`: a sequence of
/// fields, each a tag followed by its values, all as varints. Only tags that RocksDB inherited from LevelDB are used.
fn manifest(bytes: u64) -> Vec<u8> {
    let log_number = [TAG_LOG_NUMBER, 0];
    let next_file_number = [TAG_NEXT_FILE_NUMBER, TABLE_NUMBER + 1];
    let last_sequence = [TAG_LAST_SEQUENCE, SEQUENCE_AFTER_ALL_KEYS];
    let new_file = [TAG_NEW_FILE, LEVEL, TABLE_NUMBER, bytes];
    // The file's smallest and largest key: an empty user key, followed by the trailer of a value with sequence number
    // 0. A scan of level 0 ignores these bounds, but they confine the file's range deletions, which so hide no block.
    let key = [KEY_TRAILER_BYTES, KEY_TYPE_VALUE, 0, 0, 0, 0, 0, 0, 0];
    let mut record = vec![WHOLE_RECORD];
    for mut number in [&log_number[..], &next_file_number, &last_sequence, &new_file, &key, &key].concat() {
        while number >= 0x80 {
            record.push(number as u8 | 0x80);
            number >>= 7;
        }
        record.push(number as u8);
    }
    let length = u16::try_from(record.len() - 1).expect("it has a few numbers");
    [&checksum(&record).to_le_bytes()[..], &length.to_le_bytes(), &record].concat()
}

/// The checksum of the type and the content of a record.
fn checksum(record: &[u8]) -> u32 {
    crc32c::crc32c(record).rotate_right(15).wrapping_add(CHECKSUM_MASK)
}

fn scan(directory: &Path) -> Result<(), rocksdb::Error> {
    let mut options = Options::default();
    options.set_log_level(LogLevel::Fatal);
    options.set_max_file_opening_threads(1);
    // Otherwise the iterator jumps over many versions of one key, and over their blocks.
    options.set_max_sequential_skip_in_iterations(u64::MAX);
    let db = Database::open_for_read_only(&options, directory, false)?;
    let mut reading = ReadOptions::default();
    reading.fill_cache(false);
    reading.set_verify_checksums(true);
    reading.set_readahead_size(READAHEAD_BYTES);
    let mut iterator = db.raw_iterator_opt(reading);
    iterator.seek_to_first();
    while iterator.valid() {
        iterator.next();
    }
    iterator.status()
}

/// Reads all records of the write-ahead log or manifest at `path`. It may end within a record: the engine appends to it.
pub fn verify_records(path: &Path) -> Result<(), StoreError> {
    let mut file = File::open(path).map_err(unread(path))?;
    let mut block = Vec::with_capacity(BLOCK);
    let mut begins = 0;
    loop {
        block.clear();
        (&mut file).take(BLOCK as u64).read_to_end(&mut block).map_err(unread(path))?;
        if let Some(at) = damaged_record(&block) {
            let what = format!("the record at offset {} does not match its checksum", begins + at);
            return Err(damaged(&path.display().to_string(), what));
        }
        if block.len() < BLOCK {
            return Ok(());
        }
        begins += BLOCK;
    }
}

/// The offset of the first damaged record in a block.
fn damaged_record(block: &[u8]) -> Option<usize> {
    let mut at = 0;
    while let Some(&[a, b, c, d, low, high, _]) = block.get(at..at + HEADER) {
        let end = at + HEADER + usize::from(u16::from_le_bytes([low, high]));
        if end > BLOCK || checksum(block.get(at + HEADER - 1..end)?) != u32::from_le_bytes([a, b, c, d]) {
            return Some(at);
        }
        at = end;
    }
    None
}

/// Verifies that the file at `path` still has the length and the hash of its entry.
pub fn verify_hash(path: &Path, entry: &FileEntry) -> Result<(), StoreError> {
    if describe(path, entry.name.clone())? == *entry {
        return Ok(());
    }
    Err(damaged(&path.display().to_string(), "it has changed since it was written"))
}

/// The list entry of a file.
pub(in crate::store) fn describe(path: &Path, name: String) -> Result<FileEntry, StoreError> {
    let file = File::open(path).map_err(unread(path))?;
    let bytes = file.metadata().map_err(failed("read", path))?.len();
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(file).map_err(unread(path))?;
    Ok(FileEntry { name, bytes, blake3: *hasher.finalize().as_bytes() })
}

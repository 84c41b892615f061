//! Repairs the write-ahead logs of RocksDB ("the engine") in which a power cut left a hole.
//!
//! Unsynced pages reach the disk in any order, and a missing page reads as zeros. The engine ends its replay at the
//! first damage, but does not take zeros at the start of a record for damage: it goes on with the next block of the
//! file. If a whole record begins there, the batches between are missing, though the state claims to have them. So this
//! module truncates the file before the engine reads it. The next file names the expected end of this one, and so ends
//! the replay as well.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::path::Path;

use quorate_runtime::log_warn;

use super::super::StoreError;
use super::durable_files;
use super::durable_files::failed;

/// The unit in which the engine reads the file. A record that does not fit into the rest of a block is split.
pub(super) const BLOCK: usize = 32 << 10;
/// 4 bytes checksum, 2 bytes length, 1 byte type. If less than that is left of a block, the rest stays empty.
pub(super) const HEADER: usize = 7;

/// Truncates each write-ahead log in the directory of a database at its first hole. The database must not be open.
pub(super) fn end_at_holes(database: &Path) -> Result<(), StoreError> {
    if !database.exists() {
        return Ok(());
    }
    for name in durable_files::names(database)?.iter().filter(|name| name.ends_with(".log")) {
        let path = database.join(name);
        let Some(at) = File::open(&path).and_then(hole).map_err(failed("read", &path))? else { continue };
        log_warn!(file = %path.display(), at, "a write-ahead log ends where a power cut interrupted it");
        let cut = OpenOptions::new().write(true).open(&path).and_then(|file| {
            file.set_len(at)?;
            file.sync_all()
        });
        cut.map_err(failed("cut off", &path))?;
    }
    Ok(())
}

/// The offset of the first record that is replaced by zeros. The engine finds all other damage.
fn hole(mut file: impl Read) -> io::Result<Option<u64>> {
    let mut block = Vec::with_capacity(BLOCK);
    let mut begins = 0;
    loop {
        block.clear();
        file.by_ref().take(BLOCK as u64).read_to_end(&mut block)?;
        let mut at = 0;
        while let Some([_, _, _, _, low, high, kind]) = block.get(at..at + HEADER) {
            let length = usize::from(u16::from_le_bytes([*low, *high]));
            if *kind == 0 && length == 0 {
                return Ok(Some(begins + at as u64));
            }
            at += HEADER + length;
        }
        // A part that exceeds its block is damage, which the engine reports.
        if block.len() < BLOCK || at > BLOCK {
            return Ok(None);
        }
        begins += BLOCK as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(length: usize) -> Vec<u8> {
        let [low, high] = u16::try_from(length).unwrap().to_le_bytes();
        [vec![9, 9, 9, 9, low, high, 1], vec![0; length]].concat()
    }

    #[test]
    fn only_zeros_in_place_of_a_record_are_a_hole() {
        let hole = |file: &[&[u8]]| hole(file.concat().as_slice()).unwrap();
        let small = record(20);
        let whole = record(BLOCK - HEADER);
        let short = record(BLOCK - HEADER - 6);
        assert_eq!(hole(&[]), None);
        assert_eq!(hole(&[&small, &small]), None, "its content is all zeros, which is no hole");
        assert_eq!(hole(&[&small, &small[..9]]), None, "torn");
        assert_eq!(hole(&[&whole, &short, &[0; 6], &small]), None, "no record begins in what is left of a block");
        assert_eq!(hole(&[&small, &[0; 7]]), Some(27));
        assert_eq!(hole(&[&whole, &small, &[0; BLOCK - 27], &small]), Some(BLOCK as u64 + 27));
        assert_eq!(hole(&[&whole, &[0; BLOCK], &small]), Some(BLOCK as u64));
        let too_long = [&record(BLOCK)[..], &[0; BLOCK]].concat();
        assert_eq!(hole(&[&too_long]), None, "damage of another kind");
    }
}

//! Merges small RocksDB table files in append-only column families.
//!
//! In such a family, the keys that a snapshot flushes sort after all older ones. So a compaction that moves them down a
//! level finds nothing there to merge them with, and the number of files, each held open, would grow with the number of
//! snapshots.
//!
//! Of a *row* (a run of adjacent small files), the newest are merged, as long as each is at most twice as large as all
//! newer ones together. The remaining files grow towards the older end, so a row of `n` bytes has O(log n) files, and
//! each byte is written O(log n) times, up to the size from which files are not merged.

use std::ops::Range;

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use super::super::StoreError;
use super::database::engine;
use super::instance::DatabaseInstance;
use super::options::Family;

/// The families in which new keys sort last, or whose keys are versions of one value.
const APPENDING_FAMILIES: [Family; 4] = [Family::Schemas, Family::Counters, Family::Changelog, Family::RequestOrder];
/// Files of at least this size, in bytes, are not merged.
const MAX_MERGED_FILE_BYTES: usize = 32 << 20;
/// The minimum number of files worth merging.
const MIN_MERGED_FILES: usize = 4;

/// Merges small files. The time is proportional to their size: at most a few times [`MAX_MERGED_FILE_BYTES`] bytes for
/// each row.
pub(super) fn merge_small_files(generation: &DatabaseInstance) -> Result<(), StoreError> {
    let mut of_families = APPENDING_FAMILIES.map(|family| (family, Vec::new()));
    for file in generation.db().live_files().map_err(engine)? {
        // The engine already compacts the first level by its number of files.
        let family =
            of_families.iter_mut().find(|(family, _)| file.level > 0 && family.name() == file.column_family_name);
        if let Some((_, files)) = family {
            files.push(file);
        }
    }
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    // Without this, files on the bottom level are not merged.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    for (family, mut files) in of_families {
        files.sort_by(|a, b| a.start_key.cmp(&b.start_key));
        let sizes: Vec<usize> = files.iter().map(|file| file.size).collect();
        for row in worth_merging(&sizes) {
            let first: &LiveFile = &files[row.start];
            let last: &LiveFile = &files[row.end - 1];
            let from = first.start_key.as_deref();
            let to = last.end_key.as_deref();
            generation.db().compact_range_cf_opt(generation.handle(family), from, to, &options);
        }
    }
    Ok(())
}

/// The ranges of files to merge, given the sizes of all files in key order.
fn worth_merging(sizes: &[usize]) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut end = 0;
    for row in sizes.split_inclusive(|size| *size >= MAX_MERGED_FILE_BYTES) {
        let begin = end;
        end += row.len();
        let small = row.iter().take_while(|size| **size < MAX_MERGED_FILE_BYTES).count();
        let mut together = 0;
        let newest = row[..small].iter().rev().take_while(|size| {
            let is_next = together == 0 || **size <= 2 * together;
            together += **size;
            is_next
        });
        let newest = newest.count();
        if newest >= MIN_MERGED_FILES {
            found.push(begin + small - newest..begin + small);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_of_a_row_are_merged_while_the_older_are_not_much_larger() {
        let of = |sizes: &[usize]| -> Vec<(usize, usize)> {
            worth_merging(sizes).into_iter().map(|row| (row.start, row.end)).collect()
        };
        assert_eq!(of(&[]), []);
        assert_eq!(of(&[1, 1, 1]), []);
        assert_eq!(of(&[1, 1, 1, 1]), [(0, 4)]);
        assert_eq!(of(&[9, 8, 1, 1, 1, 1]), [(0, 6)]);
        assert_eq!(of(&[90, 9, 1, 1, 1, 1]), [(2, 6)]);
        assert_eq!(
            of(&[MAX_MERGED_FILE_BYTES, 1, 1, 1, 1, MAX_MERGED_FILE_BYTES, 1, 1, MAX_MERGED_FILE_BYTES]),
            [(1, 5)]
        );
        assert_eq!(of(&[MAX_MERGED_FILE_BYTES - 1; 4]), [(0, 4)]);
        assert_eq!(of(&[MAX_MERGED_FILE_BYTES; 4]), []);
    }

    #[test]
    fn files_stay_few_and_are_not_written_often() {
        let mut files = Vec::new();
        let mut written = 0;
        for _ in 0..10_000 {
            files.extend([1_usize]);
            for row in worth_merging(&files).into_iter().rev() {
                let merged = files[row.clone()].iter().sum();
                written += merged;
                files.splice(row, [merged]);
            }
        }
        assert_eq!(files.iter().sum::<usize>(), 10_000);
        assert!(files.len() < 12, "{files:?}");
        assert!(written < 15 * 10_000, "{written}");
    }
}

//! Corrupts a node's files as a bad disk would: flips some bytes, or truncates a file.
//!
//! [`Corruption`] damages only data that a node reads at startup and can distinguish from the effects of a crash. The
//! damage can be undone. Three things are left alone:
//! - The end of the newest write-ahead log: damage there looks like a write that a crash cut short, and no checksum
//!   tells the two apart.
//! - The write-ahead log of the state database: its replay ends at the first damage, as after a power cut, and the Raft
//!   log brings the rest back.
//! - The files inside a snapshot: they are not read until the snapshot is sent or installed.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::command::run;

/// RocksDB reads a log of writes in blocks of this size: in the last one a wrong length looks like the end.
const BLOCK: u64 = 32 << 10;
/// The end of a table, with its index and its footer, which are read when the table is opened.
const FOOT: u64 = 2 << 10;
const FLIPS: usize = 16;

/// Damage to one file.
#[derive(Debug)]
pub struct Corruption {
    data: PathBuf,
    /// A copy of `data` from before the damage.
    whole: PathBuf,
    path: PathBuf,
    /// Kept open: tables are shared with snapshots by hard links, and outlive the name that they were found by.
    file: File,
    harm: Damage,
}

#[derive(Debug)]
enum Damage {
    /// Positions, and the bytes that were there.
    Flipped(Vec<(u64, u8)>),
    /// Position of the new end, and the bytes that followed it.
    Truncated(u64, Vec<u8>),
}

/// What a file is for, as far as its name says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Table,
    WriteAhead,
    Manifest,
    Other,
}

impl Corruption {
    /// Damages one file below `data`, whose process must not run. Each kind of file is equally likely. `None` if there
    /// is no file to damage, or no room for a copy of `data`.
    pub fn strike(data: &Path, random: &mut StdRng) -> io::Result<Option<Self>> {
        let mut files = Vec::new();
        collect(data, &mut files)?;
        let mut kinds: Vec<Purpose> = files.iter().map(|(purpose, ..)| *purpose).collect();
        kinds.sort_unstable();
        kinds.dedup();
        if kinds.is_empty() {
            return Ok(None);
        }
        let kind = kinds[random.random_range(0..kinds.len())];
        files.retain(|(purpose, ..)| *purpose == kind);
        files.sort();
        let (_, path, length) = files.swap_remove(random.random_range(0..files.len()));
        let whole = data.with_extension("whole");
        // An earlier damage that failed halfway has left its copy. Usually there is none.
        let _ = fs::remove_dir_all(&whole);
        if run(&format!("cp -a {} {}", data.display(), whole.display())).is_err() {
            // There is no room for the copy.
            fs::remove_dir_all(&whole)?;
            return Ok(None);
        }
        let mut file = OpenOptions::new().read(true).write(true).open(&path)?;
        let harm = if kind != Purpose::WriteAhead && random.random_range(0..3) == 0 {
            truncate(&mut file, random.random_range(0..length))?
        } else {
            let end = if kind == Purpose::WriteAhead { length - BLOCK } else { length };
            // Half of the time flips bytes only where opening a table must notice it, else anywhere.
            let begin = if random.random_range(0..2) == 0 { end.saturating_sub(FOOT) } else { 0 };
            let places = (0..FLIPS).map(|_| random.random_range(begin..end)).collect();
            flip(&mut file, places, random)?
        };
        Ok(Some(Self { data: data.to_owned(), whole, path, file, harm }))
    }

    /// Undoes the damage, for a node that ran with it (`took_part`) or never got so far. Returns whether that was
    /// possible.
    ///
    /// A database that is opened with a truncated list of files deletes the files that are no longer listed; then all
    /// files are restored. Not for a node that took part: it would forget what it promised meanwhile. There only the
    /// damaged file is repaired, unless it was written to after it was truncated.
    pub fn undo(mut self, took_part: bool) -> io::Result<bool> {
        let mended = if took_part { self.mend()? } else { self.put_back()? };
        fs::remove_dir_all(&self.whole)?;
        Ok(mended)
    }

    /// Swaps the damaged files with the copy.
    fn put_back(&self) -> io::Result<bool> {
        let harmed = self.data.with_extension("harmed");
        fs::rename(&self.data, &harmed)?;
        fs::rename(&self.whole, &self.data)?;
        fs::rename(&harmed, &self.whole)?;
        // The copy is not flushed yet, and a power cut would lose it.
        run(&format!("sync --file-system {}", self.data.display())).map_err(io::Error::other)?;
        Ok(true)
    }

    fn mend(&mut self) -> io::Result<bool> {
        match &self.harm {
            Damage::Flipped(places) => {
                for (place, byte) in places {
                    self.file.seek(SeekFrom::Start(*place))?;
                    self.file.write_all(&[*byte])?;
                }
            }
            Damage::Truncated(from, tail) => {
                if self.file.metadata()?.len() != *from {
                    return Ok(false);
                }
                self.file.seek(SeekFrom::Start(*from))?;
                self.file.write_all(tail)?;
            }
        }
        self.file.sync_all()?;
        Ok(true)
    }

    /// Describes the damage, with the file's path relative to `data`.
    pub fn describe(&self, data: &Path) -> String {
        let file = self.path.strip_prefix(data).unwrap_or(&self.path).display();
        match &self.harm {
            Damage::Flipped(places) => format!("{file}: {} bytes flipped", places.len()),
            Damage::Truncated(from, tail) => format!("{file}: {} bytes missing after byte {from}", tail.len()),
        }
    }
}

/// Flips bits for good among the first blocks of each larger table of the state below `data`, whose process may run. Returns how many
/// tables there were.
pub fn damage_tables(data: &Path, random: &mut StdRng) -> io::Result<usize> {
    let mut tables = Vec::new();
    collect_below(&data.join("state"), &|purpose, _| purpose == Purpose::Table, &mut tables)?;
    // Whoever opens a table reads its end, and so notices damage there. That end is most of a small table.
    tables.retain(|(_, _, length)| *length > 2 * FOOT);
    for (_, path, length) in &tables {
        let places = (0..FLIPS).map(|_| random.random_range(0..length / 4)).collect();
        flip(&mut OpenOptions::new().read(true).write(true).open(path)?, places, random)?;
    }
    Ok(tables.len())
}

/// Collects all files of a node that can be damaged, with their lengths.
fn collect(data: &Path, files: &mut Vec<(Purpose, PathBuf, u64)>) -> io::Result<()> {
    let state = data.join("state");
    let snapshots = data.join("snapshots");
    collect_below(
        data,
        &|purpose, file| {
            let is_replayed = purpose == Purpose::WriteAhead && file.starts_with(&state);
            let is_inside_a_snapshot =
                file.parent().is_some_and(|folder| folder != snapshots && folder.starts_with(&snapshots));
            !is_replayed && !is_inside_a_snapshot
        },
        files,
    )
}

/// Collects the `wanted` files in a folder and its subfolders.
fn collect_below(
    folder: &Path,
    wanted: &impl Fn(Purpose, &Path) -> bool,
    files: &mut Vec<(Purpose, PathBuf, u64)>,
) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            collect_below(&entry.path(), wanted, files)?;
            continue;
        }
        let name = entry.file_name().to_string_lossy().into_owned();
        let length = entry.metadata()?.len();
        // Locks, and files written for people, are not read back.
        let told = name == "LOCK" || name == "IDENTITY" || name.starts_with("LOG") || name.starts_with("OPTIONS");
        let purpose = match Path::new(&name).extension().and_then(|extension| extension.to_str()) {
            Some("sst") => Purpose::Table,
            Some("log") => Purpose::WriteAhead,
            _ if name.starts_with("MANIFEST") => Purpose::Manifest,
            _ => Purpose::Other,
        };
        let is_long_enough = length > 0 && (purpose != Purpose::WriteAhead || length > 2 * BLOCK);
        if !told && is_long_enough && wanted(purpose, &entry.path()) {
            files.push((purpose, entry.path(), length));
        }
    }
    Ok(())
}

fn flip(file: &mut File, mut places: Vec<u64>, random: &mut StdRng) -> io::Result<Damage> {
    places.sort_unstable();
    places.dedup();
    let mut flipped = Vec::new();
    for place in places {
        let mut byte = [0_u8];
        file.seek(SeekFrom::Start(place))?;
        file.read_exact(&mut byte)?;
        flipped.push((place, byte[0]));
        file.seek(SeekFrom::Start(place))?;
        file.write_all(&[byte[0] ^ (1 << random.random_range(0..8))])?;
    }
    file.sync_all()?;
    Ok(Damage::Flipped(flipped))
}

fn truncate(file: &mut File, from: u64) -> io::Result<Damage> {
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(from))?;
    file.read_to_end(&mut tail)?;
    file.set_len(from)?;
    file.sync_all()?;
    Ok(Damage::Truncated(from, tail))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    fn contents(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let mut files = Vec::new();
        collect(folder, &mut files).expect("it can be read");
        files.into_iter().map(|(_, path, _)| (path.clone(), fs::read(path).expect("it can be read"))).collect()
    }

    #[test]
    fn corruption_changes_files_and_undo_restores_them() {
        let folder = std::env::temp_dir().join(format!("quorate-jepsen-rot-{}", std::process::id()));
        fs::create_dir_all(folder.join("log")).expect("a folder");
        for (name, length) in [("log/000004.sst", 9_000), ("log/000005.log", 100_000), ("log/MANIFEST-1", 300)] {
            fs::write(folder.join(name), vec![7_u8; length]).expect("a file");
        }
        fs::write(folder.join("log/LOCK"), "x").expect("a file");
        let whole = contents(&folder);
        for seed in 0..50 {
            let mut random = StdRng::seed_from_u64(seed);
            let rot = Corruption::strike(&folder, &mut random).expect("it works").expect("there are files");
            let harmed = contents(&folder);
            assert_ne!(harmed, whole, "{}", rot.describe(&folder));
            let log = fs::read(folder.join("log/000005.log")).expect("it is there");
            assert!(log[100_000 - 32_768..].iter().all(|byte| *byte == 7), "{}", rot.describe(&folder));
            let took_part = seed % 2 == 0;
            if !took_part {
                fs::remove_file(folder.join("log/000004.sst")).expect("it is there");
            }
            assert!(rot.undo(took_part).expect("it works"));
            assert_eq!(contents(&folder), whole);
            assert!(!folder.with_extension("whole").exists());
        }
        fs::remove_dir_all(&folder).expect("it was made above");
    }

    #[test]
    fn corruption_skips_snapshot_contents_and_the_write_ahead_log_of_the_state() {
        let folder = std::env::temp_dir().join(format!("quorate-jepsen-unread-{}", std::process::id()));
        let read = [
            "identity",
            "log/000004.log",
            "log/000005.sst",
            "snapshots/snapshot-1.meta",
            "state/CURRENT",
            "state/gen-1/000006.sst",
            "state/gen-1/MANIFEST-1",
        ];
        let unread = ["snapshots/snapshot-1/CURRENT", "snapshots/snapshot-1/000006.sst", "state/gen-1/000007.log"];
        for name in read.into_iter().chain(unread) {
            let file = folder.join(name);
            fs::create_dir_all(file.parent().expect("it is in a folder")).expect("a folder");
            fs::write(file, vec![7_u8; 100_000]).expect("a file");
        }
        let mut found: Vec<PathBuf> = contents(&folder).into_iter().map(|(file, _)| file).collect();
        found.sort();
        assert_eq!(found, read.map(|name| folder.join(name)));
        fs::remove_dir_all(&folder).expect("it was made above");
    }
}

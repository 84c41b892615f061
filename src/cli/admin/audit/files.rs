//! The files that a command is given, read once for both their lines and their hash chains.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_audit::{ChainReport, ChainVerifier, FindingKind, LinePlace};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::input_file::open_bytes;
use quorate_cli_common::output::note;

use super::log_file;

/// How often files are read at most, if they are rotated each time.
const MAX_READINGS: usize = 3;

/// The files, and those directly in the folders, each once and in the order of their names.
pub(super) fn list(given: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut found = Vec::new();
    for path in given {
        if !path.is_dir() {
            found.push(path.clone());
            continue;
        }
        let entries = path.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let entries: BTreeSet<PathBuf> =
            entries.map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))?;
        let before = found.len();
        found.extend(entries.into_iter().filter(|entry| !entry.is_dir()));
        if found.len() == before {
            return Err(Failure::usage(format!("{} has no files; name the folders that do", path.display())));
        }
    }
    found.sort();
    let mut seen = BTreeSet::new();
    found.retain(|path| seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())));
    Ok(found)
}

/// Whether a node has named it so: `changes-000000000001.log`.
pub(super) fn is_of_trail(path: &Path) -> bool {
    let number = path.file_name().and_then(|name| name.to_str()?.strip_prefix("changes-")?.strip_suffix(".log"));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

/// Names the trails in folders below the given ones. Whoever names the folder of all logs takes them for read.
pub(super) fn note_unread_trails(given: &[PathBuf]) {
    let entries = |folder: &Path| folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let named: BTreeSet<PathBuf> = given.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let is_named = |path: &Path| path.canonicalize().is_ok_and(|path| named.contains(&path));
    for folder in given.iter().flat_map(|path| entries(path)).filter(|folder| !is_named(folder)) {
        let files: Vec<PathBuf> = entries(&folder).filter(|path| is_of_trail(path)).collect();
        if !files.is_empty() && !files.iter().any(|path| is_named(path)) {
            note(format_args!("the trail in {} was not read; name that folder, too", folder.display()));
        }
    }
}

/// Gives `read` the [`list`] of files; again if a running process has rotated them meanwhile, since lines then seem to be missing
/// or repeated.
pub(super) fn between_rotations<T>(given: &[PathBuf], mut read: impl FnMut(&[PathBuf]) -> T) -> Result<T, Failure> {
    let inodes = |files: &[PathBuf]| Vec::from_iter(files.iter().map(|path| path.metadata().ok().map(|it| it.ino())));
    let can_repeat = given.iter().all(|path| is_on_disk(path));
    for _ in 0..MAX_READINGS {
        let files = list(given)?;
        let before = inodes(&files);
        let contents = read(&files);
        if !can_repeat || inodes(&list(given)?) == before {
            return Ok(contents);
        }
    }
    Err(Failure::new("the files were rotated each time while they were read").hint("verify a copy of them"))
}

/// What is known of files after they were read.
pub(super) struct FileReport {
    pub(super) chains: ChainReport,
    /// For each file that could not be read to its end, why.
    pub(super) unread: Vec<String>,
}

/// Calls `visit` with each line that is not empty.
pub(super) fn read(files: &[PathBuf], visit: impl FnMut(&LinePlace, &str)) -> FileReport {
    let mut report = read_with(ChainVerifier::default(), files, visit);
    let has_repetition = report.chains.faults().any(|fault| fault.kind == FindingKind::Repeated);
    if has_repetition && files.iter().all(|path| is_on_disk(path)) {
        let again = read_with(ChainVerifier::for_copies(&report.chains), files, |_, _| {});
        if again.chains.is_intact() && again.unread.is_empty() {
            let repeated = report.chains.findings.iter_mut().filter(|finding| finding.kind == FindingKind::Repeated);
            repeated.for_each(|finding| finding.kind = FindingKind::ShorterCopy);
        }
    }
    report
}

/// Whether it can be read twice, unlike a pipe.
pub(super) fn is_on_disk(path: &Path) -> bool {
    path != Path::new("-") && (path.is_file() || path.is_dir())
}

fn read_with(mut verifier: ChainVerifier, files: &[PathBuf], mut visit: impl FnMut(&LinePlace, &str)) -> FileReport {
    let mut unread = Vec::new();
    for path in files {
        verifier.begin_file(&path.display().to_string());
        let add_line = |text: &str| {
            verifier.add_line(text);
            if !text.is_empty() {
                visit(verifier.place(), text);
            }
        };
        let read = open_bytes(path).and_then(|(input, _)| {
            let failed = |error| Failure::new(format!("cannot read all of {}: {error}", path.display()));
            log_file::read(input, add_line).map_err(failed)
        });
        unread.extend(read.err().map(|failure| failure.message().to_owned()));
    }
    let mut chains = verifier.finish();
    for finding in chains.findings.iter_mut().filter(|finding| finding.kind == FindingKind::MissingFiles) {
        if !has_whole_folder(files, folder(&finding.place)) {
            finding.kind = FindingKind::NotGiven;
        }
    }
    FileReport { chains, unread }
}

/// Whether `files` has all files of a folder. If not, older lines may well be in the others.
fn has_whole_folder(files: &[PathBuf], folder: &str) -> bool {
    let given: BTreeSet<PathBuf> = files.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let is_given = |path: PathBuf| path.is_dir() || path.canonicalize().is_ok_and(|path| given.contains(&path));
    Path::new(folder).read_dir().is_ok_and(|entries| entries.flatten().map(|entry| entry.path()).all(is_given))
}

/// The folder of the file of a line; `-` for standard input.
pub(super) fn folder(place: &LinePlace) -> &str {
    match Path::new(&*place.file).parent().and_then(Path::to_str) {
        Some("") if &*place.file != "-" => ".",
        Some("") | None => &place.file,
        Some(folder) => folder,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn files_that_were_rotated_meanwhile_are_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let given = [folder.path().to_owned()];
        let current = folder.path().join("audit.log");
        fs::write(&current, "").unwrap();
        let rotate = |files: &[PathBuf]| {
            fs::rename(&current, folder.path().join(format!("audit.log.{}", files.len()))).unwrap();
            fs::write(&current, "").unwrap();
        };
        let read = |files: &[PathBuf]| {
            if files.len() == 1 {
                rotate(files);
            }
            files.len()
        };
        assert_eq!(between_rotations(&given, read).ok(), Some(2));
        assert!(between_rotations(&given, rotate).is_err());
    }
}

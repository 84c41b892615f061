//! Lists and reads the files given to `quorate audit`. One pass yields their lines and checks their hash chains.
//!
//! Also finds trails in subdirectories. A trail is a change log: the files in which a node records the cluster's
//! changes.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_audit::{ChainReport, ChainVerifier, FindingKind, LineLocation};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::input_file::open_bytes;
use quorate_cli_common::output::note;

use super::log_file;

/// How often files are read at most, if they are rotated each time.
const MAX_READINGS: usize = 3;
/// The directories that are looked through for trails.
const MAX_DIRECTORIES: usize = 10_000;

fn entries(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    directory.read_dir()?.map(|entry| Ok(entry?.path())).collect()
}

/// The files, and those directly in the directories, each once and in the order of their names.
pub(super) fn list(given: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut found = Vec::new();
    for path in given {
        if !path.is_dir() {
            found.push(path.clone());
            continue;
        }
        let entries =
            entries(path).map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))?;
        let before = found.len();
        found.extend(entries.into_iter().filter(|entry| !entry.is_dir()));
        if found.len() == before {
            return Err(Failure::usage(format!("{} has no files; name the directories that do", path.display())));
        }
    }
    found.sort();
    let mut seen = BTreeSet::new();
    found.retain(|path| seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())));
    Ok(found)
}

/// Whether the file has a name that nodes give to the files of a trail: `changes-000000000001.log`.
pub(super) fn is_of_trail(path: &Path) -> bool {
    let number = path.file_name().and_then(|name| name.to_str()?.strip_prefix("changes-")?.strip_suffix(".log"));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

/// Whether it is a file of a trail, or was one before somebody compressed it.
fn may_be_of_trail(path: &Path) -> bool {
    is_of_trail(path) || is_of_trail(&path.with_extension(""))
}

/// The subdirectories of the given directories that were not named. A user who names the parent assumes they are read.
#[derive(Debug, Default)]
pub(super) struct DirectoriesBelow {
    pub(super) trails: Vec<PathBuf>,
    /// Those with other files.
    pub(super) others: Vec<PathBuf>,
    /// For each that may have a trail and could not be looked through, why.
    pub(super) unread: Vec<String>,
}

impl DirectoriesBelow {
    pub(super) fn find(given: &[PathBuf]) -> Self {
        let named: BTreeSet<PathBuf> = given.iter().filter_map(|path| path.canonicalize().ok()).collect();
        let is_named = |path: &PathBuf| path.canonicalize().is_ok_and(|path| named.contains(&path));
        // Links may lead to a directory twice, or in a circle.
        let mut seen = BTreeSet::new();
        let mut below = Self::default();
        let mut directories: VecDeque<PathBuf> = given.iter().filter(|path| path.is_dir()).cloned().collect();
        while let Some(directory) = directories.pop_front() {
            if !seen.insert(directory.canonicalize().unwrap_or_else(|_| directory.clone())) {
                continue;
            }
            if seen.len() > MAX_DIRECTORIES {
                below
                    .unread
                    .push(format!("there are more than {MAX_DIRECTORIES} directories below; name those with trails"));
                break;
            }
            let (further, files): (Vec<PathBuf>, Vec<PathBuf>) = match entries(&directory) {
                Ok(entries) => entries.into_iter().partition(|entry| entry.is_dir()),
                Err(error) => {
                    below.unread.push(format!("cannot read {}, which may have a trail: {error}", directory.display()));
                    continue;
                }
            };
            // The root of a file system has this one, and only root can read it.
            directories.extend(further.into_iter().filter(|directory| !directory.ends_with("lost+found")));
            if !files.is_empty() && !is_named(&directory) && !files.iter().any(is_named) {
                let has_trail = files.iter().any(|path| may_be_of_trail(path));
                if has_trail { below.trails.push(directory) } else { below.others.push(directory) }
            }
        }
        below
    }

    /// What was given, and the trails below it. A directory without files of its own only leads to those.
    pub(super) fn with_trails(&self, given: &[PathBuf]) -> Vec<PathBuf> {
        let has_only_directories =
            |path: &&PathBuf| entries(path).is_ok_and(|all| all.iter().all(|entry| entry.is_dir()));
        let leads_to_trail = |path: &&PathBuf| self.trails.iter().any(|trail| trail.starts_with(path));
        given
            .iter()
            .filter(|path| !(leads_to_trail(path) && has_only_directories(path)))
            .chain(&self.trails)
            .cloned()
            .collect()
    }
}

/// Names the trails in directories below the given ones.
pub(super) fn note_unread_trails(given: &[PathBuf]) {
    for directory in DirectoriesBelow::find(given).trails {
        note(format_args!("the trail in {} was not read; name that directory, too", directory.display()));
    }
}

/// Whether a directory has a file of a trail that is older than those of it in `files`.
pub(super) fn has_older_trail_file(files: &[PathBuf], directory: &str) -> bool {
    let given: BTreeSet<PathBuf> = files.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let oldest = entries(Path::new(directory)).unwrap_or_default().into_iter().find(|path| may_be_of_trail(path));
    oldest.is_some_and(|oldest| oldest.canonicalize().is_ok_and(|oldest| !given.contains(&oldest)))
}

/// Gives `read` the [`list`] of files; again if a running process has rotated them meanwhile, since lines then seem to be
/// missing or repeated.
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
pub(super) fn read(files: &[PathBuf], visit: impl FnMut(&LineLocation, &str)) -> FileReport {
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

fn read_with(mut verifier: ChainVerifier, files: &[PathBuf], mut visit: impl FnMut(&LineLocation, &str)) -> FileReport {
    let mut unread = Vec::new();
    for path in files {
        verifier.begin_file(&path.display().to_string());
        let add_line = |text: &str| {
            verifier.add_line(text);
            if !text.is_empty() {
                visit(verifier.location(), text);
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
        if !has_whole_directory(files, directory(&finding.location)) {
            finding.kind = FindingKind::NotGiven;
        }
    }
    FileReport { chains, unread }
}

/// Whether `files` has all files of a directory. If not, older lines may well be in the others.
fn has_whole_directory(files: &[PathBuf], directory: &str) -> bool {
    let given: BTreeSet<PathBuf> = files.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let is_given = |path: PathBuf| path.is_dir() || path.canonicalize().is_ok_and(|path| given.contains(&path));
    Path::new(directory).read_dir().is_ok_and(|entries| entries.flatten().map(|entry| entry.path()).all(is_given))
}

/// The directory of the file of a line; `-` for standard input.
pub(super) fn directory(location: &LineLocation) -> &str {
    match Path::new(&*location.file).parent().and_then(Path::to_str) {
        Some("") if &*location.file != "-" => ".",
        Some("") | None => &location.file,
        Some(directory) => directory,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn trails_are_found_at_any_depth_and_once() {
        let home = tempfile::tempdir().unwrap();
        let at = |name: &str| home.path().join(name);
        for file in ["a/changes/changes-1.log", "a/changes/changes-9.log", "b/changes-1.log.gz", "c/audit.log"] {
            fs::create_dir_all(at(file).parent().unwrap()).unwrap();
            fs::write(at(file), "").unwrap();
        }
        std::os::unix::fs::symlink(home.path(), at("a/circle")).unwrap();
        let given = [home.path().to_owned()];
        let below = DirectoriesBelow::find(&given);
        assert_eq!((below.with_trails(&given), below.others), (vec![at("b"), at("a/changes")], vec![at("c")]));

        let (oldest, newest) = (at("a/changes/changes-1.log"), at("a/changes/changes-9.log"));
        assert!(
            DirectoriesBelow::find(&[at("a/changes/.."), at("b"), newest.clone()]).trails.is_empty(),
            "they were named"
        );
        let has_older = |file| has_older_trail_file(&[file], at("a/changes").to_str().unwrap());
        assert_eq!([has_older(oldest), has_older(newest)], [false, true]);
    }

    #[test]
    fn files_that_were_rotated_meanwhile_are_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let given = [directory.path().to_owned()];
        let current = directory.path().join("audit.log");
        fs::write(&current, "").unwrap();
        let rotate = |files: &[PathBuf]| {
            fs::rename(&current, directory.path().join(format!("audit.log.{}", files.len()))).unwrap();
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

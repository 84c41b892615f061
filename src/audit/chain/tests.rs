//! Tests the audit hash chain with random histories of writers, and single acts of tampering with their files. A
//! failure names its seed.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::link::Link;
use super::{ChainReport, ChainVerifier, FindingKind, SegmentDirectory, SegmentOptions};
use crate::file::LineFile;

const SEEDS: u64 = 60;
const FILE_BYTES: u64 = 1500;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A file as the verifier gets it.
#[derive(Debug, Clone)]
struct Text {
    name: String,
    lines: Vec<String>,
}

fn paths(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    paths
}

fn read(directory: &Path) -> Vec<Text> {
    let text = |path: PathBuf| Text {
        lines: fs::read_to_string(&path).expect("readable").lines().map(str::to_owned).collect(),
        name: path.display().to_string(),
    };
    paths(directory).into_iter().map(text).collect()
}

fn verify(files: &[Text]) -> ChainReport {
    let mut verifier = ChainVerifier::default();
    for file in files {
        verifier.begin_file(&file.name);
        file.lines.iter().for_each(|line| verifier.add_line(line));
    }
    verifier.finish()
}

fn kinds(report: &ChainReport) -> Vec<FindingKind> {
    report.findings.iter().map(|finding| finding.kind).collect()
}

fn line(second: i64) -> String {
    format!(
        "{{\"time\":\"{}\",\"kind\":\"change\",\"key\":\"ann\"}}\n",
        Timestamp::from_second(second).expect("in range")
    )
}

fn append_raw(path: &Path, text: &str) {
    OpenOptions::new()
        .append(true)
        .create(true)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .expect("room");
}

/// The two writers of chained files.
enum Writer {
    Rotating(LineFile),
    Segments(SegmentDirectory),
}

/// A writer that is restarted and killed at random.
struct History {
    directory: PathBuf,
    /// The number of old files; `None` for a directory of segments.
    keep: Option<u32>,
    random: StdRng,
    second: i64,
}

impl History {
    fn open(&self) -> Writer {
        match self.keep {
            Some(keep) => Writer::Rotating(LineFile::open(self.live_file(), FILE_BYTES, keep).expect("writable")),
            None => Writer::Segments(segments(&self.directory)),
        }
    }

    fn live_file(&self) -> PathBuf {
        if self.keep.is_some() {
            self.directory.join("audit.log")
        } else {
            paths(&self.directory).pop().expect("a file")
        }
    }

    fn append(&mut self, writer: &mut Writer) {
        let count: i64 = self.random.random_range(1..4);
        let lines: String = (self.second..self.second + count).map(line).collect();
        self.second += count;
        match writer {
            Writer::Rotating(file) => file.append(lines.as_bytes()).expect("room"),
            Writer::Segments(directory) => directory.append(lines.as_bytes()).expect("room"),
        }
    }

    /// What may happen between two processes.
    fn interrupt(&mut self) {
        let live = self.live_file();
        let text = fs::read_to_string(&live).unwrap_or_default();
        // A line that states a removal is on the disk before that happens, so a power cut leaves it.
        let synced =
            text.rfind("kept_from").map_or(0, |at| text[at..].find('\n').map_or(text.len(), |end| at + end + 1));
        let full = self.directory.join("audit.log.0");
        match self.random.random_range(0..5) {
            0 => append_raw(&live, &line(self.second)[..self.random.random_range(1..40_usize)]),
            1 if synced < text.len() => {
                let zeros = "\0".repeat(self.random.random_range(0..3));
                fs::write(&live, format!("{}{zeros}", &text[..self.random.random_range(synced..text.len())]))
                    .expect("writable");
            }
            // Killed within a rotation.
            2 if self.keep.is_some() && text.contains("\"}}\n") && !full.exists() => {
                fs::rename(&live, full).expect("writable")
            }
            3 if self.keep.is_none() => {
                let files = paths(&self.directory);
                files.iter().take(files.len() / 2).for_each(|path| make_old(path));
            }
            _ => {}
        }
    }

    /// The files after a history that ends with a line.
    fn run(seed: u64) -> Vec<Text> {
        let directory = tempfile::tempdir().expect("a directory");
        let mut random = StdRng::seed_from_u64(seed);
        let keep = random.random_bool(0.6).then(|| random.random_range(0..4));
        let mut history = Self { directory: directory.path().to_owned(), keep, random, second: 0 };
        for _ in 0..history.random.random_range(0..8) {
            let mut writer = history.open();
            for _ in 0..history.random.random_range(0..5) {
                history.append(&mut writer);
            }
            drop(writer);
            history.interrupt();
            let files = read(directory.path());
            let report = verify(&files);
            assert!(report.is_intact() && report.chains.len() <= 1, "seed {seed}: {report:#?} of {files:#?}");
        }
        let mut writer = history.open();
        history.append(&mut writer);
        read(directory.path())
    }
}

fn segments(directory: &Path) -> SegmentDirectory {
    let options =
        SegmentOptions { directory: directory.to_owned(), name: "changes", max_bytes: FILE_BYTES, keep: Some(DAY) };
    SegmentDirectory::open(options).expect("writable")
}

fn make_old(path: &Path) {
    File::open(path).and_then(|file| file.set_modified(SystemTime::now() - 2 * DAY)).expect("it is ours");
}

/// A chained line: its number, and where it stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    number: u64,
    file: usize,
    line: usize,
}

fn positions(files: &[Text]) -> Vec<Position> {
    let mut positions = Vec::new();
    for (file, text) in files.iter().enumerate() {
        let links = text
            .lines
            .iter()
            .enumerate()
            .filter_map(|(line, text)| Some((line, Link::parse(super::tail::trimmed(text)).ok()?)));
        positions.extend(links.map(|(line, link)| Position { number: link.line, file, line }));
    }
    positions.sort_unstable();
    positions
}

#[test]
fn no_honest_history_has_a_fault_and_any_removal_change_or_swap_is_named() {
    let mut seen = Vec::new();
    for seed in 0..SEEDS {
        let files = History::run(seed);
        let report = verify(&files);
        assert!(report.is_intact() && report.chains.len() == 1, "seed {seed}: {report:#?} of {files:#?}");
        seen.extend(kinds(&report));
        let all = positions(&files);
        let first_fault = |what: &str, tamper: &dyn Fn(&mut [Text])| {
            let mut files = files.clone();
            tamper(&mut files);
            let report = verify(&files);
            let fault = report.faults().next().cloned();
            fault.unwrap_or_else(|| panic!("seed {seed}: {what} passes: {report:#?} of {files:#?}"))
        };
        let is_alone = |at: &Position| all.iter().filter(|other| other.file == at.file).count() == 1;
        let mut random = StdRng::seed_from_u64(seed);
        for (index, at) in all.iter().enumerate() {
            // The end of a chain can be cut off: only a copy elsewhere shows that.
            if index + 1 < all.len() {
                let fault = first_fault("a removal", &|files| drop(files[at.file].lines.remove(at.line)));
                // If the line had declared torn ones before it, these now stand in its place.
                let is_within = fault.number.is_some_and(|first| (first..first + fault.lines).contains(&at.number));
                let is_named = is_within || fault.kind == FindingKind::Changed;
                assert!(is_named, "seed {seed}: {fault} for the removal of {at:?} from {files:#?}");
            }
            let fault = first_fault("a change", &|files| {
                let line = &mut files[at.file].lines[at.line];
                *line = line.replace("ann", "eve");
            });
            let found = (fault.kind, &*fault.location.file, fault.location.line);
            let expected = (FindingKind::Changed, files[at.file].name.as_str(), at.line as u64 + 1);
            assert!(found == expected || is_alone(at), "seed {seed}: {fault} for a change of {at:?} in {files:#?}");

            let other = &all[random.random_range(0..all.len())];
            // To swap the only lines of two files is to rename these.
            if other != at && !(is_alone(at) && is_alone(other)) {
                first_fault("a swap", &|files| {
                    let one = files[at.file].lines[at.line].clone();
                    files[at.file].lines[at.line] = std::mem::replace(&mut files[other.file].lines[other.line], one);
                });
            }
            first_fault("a repetition", &|files| {
                let lines = &mut files[at.file].lines;
                lines.insert(at.line, lines[at.line].clone());
            });
            if index > 0 {
                first_fault("an insertion", &|files| files[at.file].lines.insert(at.line, line(0)));
            }
        }
    }
    assert!(seen.contains(&FindingKind::Torn) && seen.contains(&FindingKind::Retention), "{seen:?}");
}

/// Writes one line for each of these seconds, as one process.
fn write(path: &Path, max_bytes: u64, seconds: std::ops::Range<i64>) {
    let mut file = LineFile::open(path.to_owned(), max_bytes, 2).expect("writable");
    seconds.for_each(|second| file.append(line(second).as_bytes()).expect("room"));
}

#[test]
fn lines_of_an_earlier_build_are_called_that_before_and_within_a_chain() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    append_raw(&path, &(line(0) + &line(1)));
    write(&path, 0, 2..4);
    append_raw(&path, &line(4));
    write(&path, 0, 5..7);
    let mut files = read(directory.path());
    let report = verify(&files);
    assert_eq!((kinds(&report), report.chains[0].last_number), (vec![FindingKind::EarlierBuild; 2], 4));
    files[0].lines.remove(4);
    assert_eq!(kinds(&verify(&files)), [FindingKind::EarlierBuild, FindingKind::Missing]);
}

#[test]
fn a_missing_line_is_named_before_the_changed_one_that_follows_it() {
    let directory = tempfile::tempdir().expect("a directory");
    write(&directory.path().join("audit.log"), 0, 0..4);
    let mut files = read(directory.path());
    files[0].lines.remove(1);
    files[0].lines[1] = files[0].lines[1].replace("ann", "eve");
    let found: Vec<_> = verify(&files).faults().map(|fault| (fault.kind, fault.number, fault.location.line)).collect();
    assert_eq!(found, [(FindingKind::Missing, Some(2), 2), (FindingKind::Changed, Some(3), 2)]);
}

#[test]
fn an_oldest_file_that_retention_has_not_removed_is_missing() {
    let directory = tempfile::tempdir().expect("a directory");
    write(&directory.path().join("audit.log"), 1, 0..6);
    let mut files = read(directory.path());
    assert_eq!(
        verify(&files).findings[0].to_string(),
        format!("{}:1: retention has removed lines 1 to 3 of the chain", files[2].name)
    );
    files.pop();
    let report = verify(&files);
    assert_eq!((kinds(&report), report.findings[0].number), (vec![FindingKind::MissingFiles], Some(4)));
}

#[test]
fn a_chain_goes_on_after_another_program_has_rotated_its_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    write(&path, 0, 0..2);
    fs::rename(&path, directory.path().join("audit.log.1")).expect("writable");
    write(&path, 0, 2..4);
    let files = read(directory.path());
    assert!(verify(&files).findings.is_empty());
    assert_eq!(kinds(&verify(&files[..1])), [FindingKind::NotGiven]);
    let joined = Text { name: "-".to_owned(), lines: files.iter().flat_map(|file| file.lines.clone()).collect() };
    assert!(verify(&[joined]).findings.is_empty(), "`cat` gives the newest file first");
}

#[test]
fn segments_that_were_emptied_give_up_their_names() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut writer = segments(directory.path());
    (0..40).for_each(|second| writer.append(line(second).as_bytes()).expect("room"));
    assert!(paths(directory.path()).len() > 2);
    paths(directory.path()).iter().for_each(|path| fs::write(path, "").expect("writable"));
    writer.append(&[]).expect_err("its last lines are gone");
    segments(directory.path()).append(line(0).as_bytes()).expect("room");
    assert_eq!(paths(directory.path()), [directory.path().join("changes-000000000001.log")]);
}

#[test]
fn a_live_file_that_is_deleted_between_two_processes_leaves_a_new_chain() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    write(&path, 1, 0..2);
    fs::remove_file(&path).expect("writable");
    write(&path, 1, 2..3);
    assert_eq!(kinds(&verify(&read(directory.path()))), [FindingKind::NewChain]);
}

#[test]
fn a_directory_knows_its_last_line_and_keeps_its_newest_file() {
    let directory = tempfile::tempdir().expect("a directory");
    assert_eq!(segments(directory.path()).last_line(), None);
    segments(directory.path()).append(line(0).as_bytes()).expect("room");
    let first = directory.path().join("changes-000000000001.log");
    append_raw(&first, "{\"ti");
    make_old(&first);
    let mut reopened = segments(directory.path());
    assert!(reopened.last_line().is_some_and(|text| text.contains("\"line\":1,")));
    reopened.append(line(1).as_bytes()).expect("room");
    assert_eq!(paths(directory.path()), [directory.path().join("changes-000000000002.log")]);
    assert_eq!(kinds(&verify(&read(directory.path()))), [FindingKind::Retention]);
}

#[test]
fn a_file_is_removed_only_when_it_has_expired_by_both_clocks() {
    let directory = tempfile::tempdir().expect("a directory");
    let first = directory.path().join("changes-000000000001.log");
    let append_at = |time: SystemTime| {
        let mut writer = segments(directory.path());
        writer.set_second_clock(time);
        writer.append(b"{\"time\":\"2026-01-01T00:00:00.000000Z\",\"kind\":\"trail\"}\n").expect("writable");
    };
    append_at(SystemTime::now());
    make_old(&first);
    append_at(SystemTime::now() - 2 * DAY);
    assert!(first.exists());
    append_at(SystemTime::now());
    assert!(!first.exists());
}

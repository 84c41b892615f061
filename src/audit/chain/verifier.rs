//! Verifies the hash chains of audit files, which may come in any order and from several writers.
//!
//! While it reads, the verifier only joins lines into runs, in which each follows the one before it. Untouched files
//! have one run each, so memory does not grow with their size. At the end it sorts the runs of each chain by number, and
//! explains each place where one run ends and the next begins.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;

use super::link::{ChainId, Link, Unchained};
use super::report::{ChainReport, ChainSummary, Finding, FindingKind, LineLocation};
use super::tail::trimmed;
use crate::stored_line::LineHead;

/// The maximum number of runs, which bounds memory.
const MAX_RUNS: usize = 200_000;

/// Lines that stand together and have no valid link.
#[derive(Debug, Default)]
struct UnchainedLines {
    changed: Option<Finding>,
    earlier_build: Option<Finding>,
    torn: Option<Finding>,
    /// The time of the first line of an earlier build.
    first_time: Option<Timestamp>,
}

impl UnchainedLines {
    fn add(&mut self, why: Unchained, location: &LineLocation, text: &str) {
        let (finding, kind) = match why {
            Unchained::Changed => (&mut self.changed, FindingKind::Changed),
            Unchained::EarlierBuild => {
                self.first_time = self.first_time.or_else(|| time_of(text));
                (&mut self.earlier_build, FindingKind::EarlierBuild)
            }
            Unchained::Torn => (&mut self.torn, FindingKind::Torn),
        };
        finding.get_or_insert_with(|| Finding { kind, location: location.clone(), number: None, lines: 0 }).lines += 1;
    }

    fn findings(&self) -> impl Iterator<Item = &Finding> {
        [&self.changed, &self.earlier_build, &self.torn].into_iter().flatten()
    }

    fn count(&self) -> u64 {
        self.findings().map(|finding| finding.lines).sum()
    }
}

/// Lines of one file, each of which follows the one before it in their chain.
#[derive(Debug)]
struct Run {
    first: Link,
    last: Link,
    first_location: LineLocation,
    last_line: u64,
    first_time: Option<Timestamp>,
    last_text: String,
    /// The number of the line of its chain that stands before it in its file.
    stands_after: Option<u64>,
    /// Whether it is the first of its chain in a file that another chain has begun.
    joins_file: bool,
    before: UnchainedLines,
    /// The lines from here to the end of the file, if none of them is chained.
    after: UnchainedLines,
    /// The highest that its lines state.
    kept_from: Option<u64>,
}

impl Run {
    fn last_location(&self) -> LineLocation {
        LineLocation { file: Arc::clone(&self.first_location.file), line: self.last_line }
    }

    /// A finding at its first line.
    fn finding(&self, kind: FindingKind, number: Option<u64>, lines: u64) -> Finding {
        Finding { kind, location: self.first_location.clone(), number, lines }
    }
}

/// Verifies lines as they are read: call [`begin_file`](Self::begin_file), then [`add_line`](Self::add_line) with each
/// line of that file, and after the last file [`finish`](Self::finish).
#[derive(Debug)]
pub struct ChainVerifier {
    location: LineLocation,
    lines: u64,
    runs: Vec<Run>,
    /// The last run of each chain in this file.
    open_runs: BTreeMap<ChainId, usize>,
    unchained: UnchainedLines,
    /// The files without any chained line.
    unchained_files: Vec<UnchainedLines>,
    is_cut_short: bool,
    /// The numbers of the lines with which a run ends in any case.
    run_ends: BTreeSet<u64>,
}

impl Default for ChainVerifier {
    fn default() -> Self {
        Self {
            location: LineLocation { file: "".into(), line: 0 },
            lines: 0,
            runs: Vec::new(),
            open_runs: BTreeMap::new(),
            unchained: UnchainedLines::default(),
            unchained_files: Vec::new(),
            is_cut_short: false,
            run_ends: BTreeSet::new(),
        }
    }
}

impl ChainVerifier {
    /// A verifier for a second reading of files in which `report` has found lines twice. It compares them where the shorter
    /// of the two ends, so a copy of a file that has grown since is no fault to it.
    pub fn for_copies(report: &ChainReport) -> Self {
        let repeated = report.findings.iter().filter(|finding| finding.kind == FindingKind::Repeated);
        let run_ends = repeated.filter_map(|finding| Some(finding.number? + (finding.lines - 1))).collect();
        Self { run_ends, ..Self::default() }
    }

    /// Begins the next file. `name` is its path: a chain that begins in the directory of an older one succeeds that one.
    pub fn begin_file(&mut self, name: &str) {
        let unchained = std::mem::take(&mut self.unchained);
        match std::mem::take(&mut self.open_runs).into_values().max() {
            Some(last) => self.runs[last].after = unchained,
            None => self.unchained_files.push(unchained),
        }
        self.location = LineLocation { file: name.into(), line: 0 };
    }

    /// Takes the next line of the file. An empty one is only counted, so that places agree with those of an editor.
    pub fn add_line(&mut self, text: &str) {
        self.location.line += 1;
        let text = trimmed(text);
        if text.is_empty() || self.is_cut_short {
            return;
        }
        self.lines += 1;
        match Link::parse(text) {
            Ok(link) => self.add_link(link, text),
            Err(why) => self.unchained.add(why, &self.location, text),
        }
    }

    /// Where the line stands that was added last.
    pub fn location(&self) -> &LineLocation {
        &self.location
    }

    fn add_link(&mut self, link: Link, text: &str) {
        let open_run = self.open_runs.get(&link.id).map(|index| &mut self.runs[*index]);
        let stands_after = open_run.as_ref().map(|run| run.last.line);
        if let Some(run) = open_run
            && (link.line, link.previous) == (run.last.line + 1, run.last.hash)
            && !link.opens_file
            && link.skips == 0
            && self.unchained.count() == 0
            && !self.run_ends.contains(&run.last.line)
        {
            run.last = link;
            run.last_line = self.location.line;
            run.kept_from = run.kept_from.max(link.kept_from);
            text.clone_into(&mut run.last_text);
            return;
        }
        self.is_cut_short = self.runs.len() >= MAX_RUNS;
        let joins_file = stands_after.is_none() && !self.open_runs.is_empty();
        self.open_runs.insert(link.id, self.runs.len());
        self.runs.push(Run {
            first: link,
            last: link,
            first_location: self.location.clone(),
            last_line: self.location.line,
            first_time: time_of(text),
            last_text: text.to_owned(),
            stands_after,
            joins_file,
            before: std::mem::take(&mut self.unchained),
            after: UnchainedLines::default(),
            kept_from: link.kept_from,
        });
    }

    /// Compares the files with each other.
    pub fn finish(mut self) -> ChainReport {
        self.begin_file("");
        self.runs.sort_by_key(|run| (run.first.id, run.first.line, std::cmp::Reverse(run.last.line)));
        let mut chains: Vec<&[Run]> = self.runs.chunk_by(|one, other| one.first.id == other.first.id).collect();
        chains.sort_by_key(|runs| runs[0].first_time);

        // For each directory, when a writer last began there that knew nothing of the chains before it.
        let earlier_builds =
            self.unchained_files.iter().chain(self.runs.iter().flat_map(|run| [&run.before, &run.after]));
        let earlier_builds =
            earlier_builds.filter_map(|lines| Some((&lines.earlier_build.as_ref()?.location, lines.first_time)));
        let mut last_begin: BTreeMap<Option<&Path>, Option<Timestamp>> = BTreeMap::new();
        for (location, time) in
            chains.iter().map(|runs| (&runs[0].first_location, runs[0].first_time)).chain(earlier_builds)
        {
            let last = last_begin.entry(directory(location)).or_default();
            *last = time.max(*last);
        }

        let mut report = ChainReport { lines: self.lines, is_cut_short: self.is_cut_short, ..ChainReport::default() };
        report.findings.extend(self.unchained_files.iter().flat_map(UnchainedLines::findings).cloned());
        let mut last_end: BTreeMap<Option<&Path>, Option<Timestamp>> = BTreeMap::new();
        for runs in chains {
            let head = &runs[0];
            let directory = directory(&head.first_location);
            let succeeds = last_end.get(&directory).is_some_and(|end| *end <= head.first_time);
            // A second writer of a file leaves this, and so does whoever inserts lines with a chain of their own.
            if let Some(run) = runs.iter().find(|run| run.joins_file).or(succeeds.then_some(head)) {
                report.findings.push(run.finding(FindingKind::NewChain, Some(run.first.line), 1));
            }
            let end = runs.last().and_then(|run| time_of(&run.last_text));
            let has_successor = last_begin.get(&directory).is_some_and(|begin| *begin > end);
            let summary = verify_chain(runs, has_successor, &mut report.findings);
            last_end.insert(directory, summary.last_time);
            report.chains.push(summary);
        }
        report
    }
}

fn directory(location: &LineLocation) -> Option<&Path> {
    Path::new(&*location.file).parent()
}

fn time_of(text: &str) -> Option<Timestamp> {
    LineHead::parse(text)?.time()
}

/// What explains that whole files of a chain are absent.
struct Retention {
    kept_from: u64,
    /// Whether files are removed by somebody who does not say so in the chain.
    is_external: bool,
}

/// Explains the places between the sorted runs of one chain.
fn verify_chain(runs: &[Run], has_successor: bool, findings: &mut Vec<Finding>) -> ChainSummary {
    let retention = Retention {
        kept_from: runs.iter().filter_map(|run| run.kept_from).max().unwrap_or(1),
        is_external: has_successor || runs.iter().any(|run| run.first.opens_file && run.first.kept_from.is_none()),
    };
    let head = &runs[0];
    let start = findings.len();
    verify_junction(None, head, &retention, findings);
    let mut earlier = head;
    let mut previous = head;
    for run in &runs[1..] {
        let is_copy = (run.first, run.last) == (previous.first, previous.last)
            && (run.stands_after, run.before.count()) == (previous.stands_after, previous.before.count())
            && run.first_location.file != previous.first_location.file;
        if run.first.line > earlier.last.line {
            verify_junction(Some(earlier), run, &retention, findings);
        } else {
            findings.extend(run.before.changed.iter().chain(run.after.findings()).cloned());
            // An archive may have a copy of a file that is still there.
            if !(is_copy && (run.first.opens_file || run.stands_after.is_some())) {
                let lines = run.last.line.min(earlier.last.line) - run.first.line + 1;
                findings.push(run.finding(FindingKind::Repeated, Some(run.first.line), lines));
            }
        }
        previous = run;
        if run.last.line > earlier.last.line {
            earlier = run;
        }
    }
    findings.extend(earlier.after.findings().cloned());
    // A line that is missing or changed may be the one that stated the removal of the oldest files.
    if findings[start..].iter().any(|finding| matches!(finding.kind, FindingKind::Missing | FindingKind::Changed)) {
        let missing_files = findings[start..].iter_mut().filter(|finding| finding.kind == FindingKind::MissingFiles);
        missing_files.for_each(|finding| finding.kind = FindingKind::NotGiven);
    }
    ChainSummary {
        id: head.first.id,
        first_number: head.first.line,
        last_number: earlier.last.line,
        first_time: head.first_time,
        last_time: time_of(&earlier.last_text),
        last_location: earlier.last_location(),
        last_hash: earlier.last.hash,
    }
}

/// Explains what is between two runs, or before the first one.
fn verify_junction(earlier: Option<&Run>, run: &Run, retention: &Retention, findings: &mut Vec<Finding>) {
    let expected = earlier.map_or(1, |earlier| earlier.last.line + 1);
    let absent = run.first.line - expected;
    let between: Vec<&Finding> =
        earlier.into_iter().flat_map(|earlier| earlier.after.findings()).chain(run.before.findings()).collect();
    let unchained: u64 = between.iter().map(|finding| finding.lines).sum();
    let unexplained = unchained.saturating_sub(run.first.skips);
    let changed = between.iter().find(|finding| finding.kind == FindingKind::Changed);
    // A process whose lines go to its standard output prints other things there, too.
    let is_foreign =
        retention.is_external && absent == 0 && between.iter().all(|finding| finding.kind == FindingKind::Torn);
    let is_removed = absent > 0 && run.first.opens_file && run.first.line <= retention.kept_from;
    // The line that declared them may have gone with its file.
    let is_before_removed = is_removed && earlier.is_some();

    let missing = absent.saturating_sub(unexplained);
    if earlier.is_some() && missing > 0 && !is_removed {
        // Lines that were changed count as the last of those that are absent.
        let location =
            changed.filter(|_| unexplained > 0).map_or(&run.first_location, |changed| &changed.location).clone();
        findings.push(Finding { kind: FindingKind::Missing, location, number: Some(expected), lines: missing });
    }
    if unexplained > 0 && !is_foreign && !is_before_removed {
        // Lines that stand where chained ones are absent are those lines.
        let location = changed.unwrap_or(&between[0]).location.clone();
        let kind = if absent > 0 || changed.is_some() { FindingKind::Changed } else { FindingKind::Inserted };
        let number = (unexplained <= absent && !run.first.opens_file).then(|| run.first.line - unexplained);
        findings.push(Finding { kind, location, number, lines: unexplained });
    } else {
        findings.extend(between.into_iter().cloned());
    }

    match earlier {
        _ if is_removed => findings.push(run.finding(FindingKind::Retention, Some(expected), absent)),
        None if missing > 0 && unexplained == 0 => {
            let first = if retention.kept_from <= missing { retention.kept_from } else { 1 };
            let kind = match (run.first.opens_file, retention.is_external) {
                (true, true) => FindingKind::NotGiven,
                (true, false) => FindingKind::MissingFiles,
                (false, _) => FindingKind::Missing,
            };
            findings.push(run.finding(kind, Some(first), missing - first + 1));
        }
        Some(earlier) if absent == 0 => {
            if run.first.previous != earlier.last.hash {
                let number = Some(earlier.last.line);
                findings.push(Finding {
                    kind: FindingKind::Changed,
                    location: earlier.last_location(),
                    number,
                    lines: 1,
                });
            } else if !run.first.opens_file && run.stands_after != Some(earlier.last.line) {
                findings.push(run.finding(FindingKind::OutOfOrder, Some(run.first.line), 1));
            } else if unchained < run.first.skips {
                findings.push(run.finding(FindingKind::Missing, None, run.first.skips - unchained));
            }
        }
        Some(_) | None => {}
    }
}

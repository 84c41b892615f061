//! `quorate audit verify`: checks the hash chains of audit files. Also compares the nodes' trails (change logs) with
//! each other and, on request, with the running cluster.
//!
//! Invariant: the exit code is 0 only if every file was read to its end, and no fault was found.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::RandomState;
use std::path::PathBuf;
use std::time::Duration;

use quorate_audit::{ChainReport, ChainSummary, FindingKind, LineLocation, TRAIL_KIND, TrailLine};
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, counted};
use quorate_wire::quorate::v1::{ReadTrailRequest, ReadTrailResponse};
use serde_json::{Value, json};

use super::files::{self, DirectoriesBelow, FileReport};
use super::finding::{Finding, Severity};
use super::trails::{ClusterEnd, Trail};

const EXAMPLES: &str = "\
Examples:
  quorate audit verify /var/log/quorate
  quorate audit verify node-1/changes node-2/changes node-3/changes
  quorate audit verify /var/log/quorate/changes --cluster --json

Reports the lines that are missing, changed or out of order, the earliest first. Change logs (trails) in subdirectories are \
verified too, and compared with each other. Exit codes: 0 no fault, 3 a fault, 1 a file or the cluster cannot be read.";

/// How long a node may take to copy the cluster's newest change into its trail.
const TRAIL_LAG: Duration = Duration::from_secs(3);
/// The changes that one call asks the cluster for.
const PAGE_CHANGES: u32 = 1000;
/// The faults, and the notes, that are printed for people.
const MAX_SHOWN: usize = 20;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct VerifyArgs {
    /// Audit files, directories that contain them, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Also compare the change logs with the running cluster; needs a key of the scope admin
    #[arg(long)]
    cluster: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// All that was read from the files.
struct Contents {
    report: FileReport,
    trails: Vec<Trail>,
    /// The trails that begin late for a reason: retention has removed older files, or these were not named.
    shortened: BTreeSet<String>,
}

async fn read_files(given: &[PathBuf], hasher: &RandomState) -> Result<Contents, Failure> {
    let given = given.to_vec();
    let hasher = hasher.clone();
    let read = move |files: &[PathBuf]| {
        let mut trails: BTreeMap<String, Trail> = BTreeMap::new();
        // A trail whose files were emptied is still one.
        for path in files.iter().filter(|path| files::is_of_trail(path)) {
            let location = LineLocation { file: path.display().to_string().into(), line: 0 };
            let directory = files::directory(&location);
            trails.insert(directory.to_owned(), Trail::new(directory, &hasher));
        }
        let report = files::read(files, |location, text| {
            if let Some(line) = text.contains(TRAIL_KIND).then(|| TrailLine::parse(text)).flatten() {
                let directory = files::directory(location);
                trails
                    .entry(directory.to_owned())
                    .or_insert_with(|| Trail::new(directory, &hasher))
                    .add_line(location, line);
            }
        });
        let removals = report.chains.notes().filter(|note| note.kind == FindingKind::Retention);
        let mut shortened: BTreeSet<String> =
            removals.map(|note| files::directory(&note.location).to_owned()).collect();
        shortened.extend(trails.keys().filter(|directory| files::has_older_trail_file(files, directory)).cloned());
        Contents { report, trails: trails.into_values().collect(), shortened }
    };
    super::off_thread(move || files::between_rotations(&given, read)).await
}

pub(super) async fn run(args: VerifyArgs, as_json: bool) -> Result<Exit, Failure> {
    let hasher = RandomState::new();
    let cluster = args.cluster.then(|| args.connection.without_store().open(DEFAULT_TIMEOUT)).transpose()?;
    // Before the files are read, so that a trail can have all of it.
    let end = match &cluster {
        Some(cluster) => {
            let newest = read_trail(cluster, 0, 0).await?;
            Some(ClusterEnd { lineage: newest.lineage, index: newest.newest_index })
        }
        None => None,
    };
    let named = args.files.clone();
    let below = super::off_thread(move || Ok(DirectoriesBelow::find(&named))).await?;
    let given = below.with_trails(&args.files);
    let mut contents = read_files(&given, &hasher).await?;
    let is_behind = |end: &ClusterEnd| contents.trails.iter().any(|trail| trail.early_end(end).is_some());
    if end.as_ref().is_some_and(is_behind) && given.iter().all(|path| files::is_on_disk(path)) {
        tokio::time::sleep(TRAIL_LAG).await;
        contents = read_files(&given, &hasher).await?;
    }
    let Contents { report: FileReport { chains, mut unread }, trails, shortened } = contents;
    unread.extend(below.unread);
    let mut findings = compare_files(&chains, &trails);
    findings.extend(below.others.iter().map(|directory| {
        let text = format!("{} was not read; name that directory, too, if it has audit files", directory.display());
        Finding::new(Severity::Note, "not_read", text)
    }));
    if let Some((cluster, end)) = cluster.zip(end) {
        findings.extend(compare_with_cluster(&cluster, &end, &trails, &hasher).await?);
        if let Some(oldest) = read_trail(&cluster, 0, 1).await?.lines.first().and_then(|text| TrailLine::parse(text)) {
            let whole = trails.iter().filter(|trail| !shortened.contains(&trail.name));
            findings.extend(whole.filter_map(|trail| trail.cut_beginning(&oldest)));
        }
    }
    let (faults, notes) = findings.into_iter().partition(|finding| finding.severity == Severity::Fault);
    let verdict = Verification { chains, trails, faults, notes, is_complete: unread.is_empty() };
    let has_lines = !verdict.chains.chains.is_empty() || verdict.notes.iter().any(|it| it.kind == "earlier_build");
    if verdict.faults.is_empty() && !has_lines && unread.is_empty() {
        return Err(Failure::new("nothing was verified: these files have no line of an audit log"));
    }
    let mut output = Output::new();
    if as_json {
        output.json(&verdict.to_json())?
    } else {
        verdict.print(&mut output)?
    }
    output.flush()?;
    match (verdict.is_complete, verdict.faults.is_empty()) {
        (true, true) => Ok(Exit::Done),
        (true, false) => Ok(Exit::Denied),
        (false, true) => Err(Failure::new(unread.join("\n"))),
        (false, false) => Err(Failure::new(unread.join("\n")).exiting(Exit::Denied)),
    }
}

fn compare_files(chains: &ChainReport, trails: &[Trail]) -> Vec<Finding> {
    let mut findings: Vec<Finding> = chains.findings.iter().map(Finding::from).collect();
    if chains.is_cut_short {
        let text = "the chains are broken in so many places that later lines were not verified".to_owned();
        findings.push(Finding::new(Severity::Fault, "cut_short", text));
    }
    for (at, trail) in trails.iter().enumerate() {
        findings.extend(trail.findings.iter().cloned());
        for other in &trails[at + 1..] {
            findings.extend(trail.differences(other).into_iter().chain(trail.lack_of_overlap(other)));
            findings.extend(trail.absent_from(other, None).into_iter().chain(other.absent_from(trail, None)));
        }
    }
    findings
}

async fn read_trail(cluster: &Connection, after_index: u64, limit: u32) -> Result<ReadTrailResponse, Failure> {
    Ok(cluster.read(async |node| node.history().read_trail(ReadTrailRequest { after_index, limit }).await).await?)
}

/// Compares the ends of the trails with the cluster's, and their lines with all that its history still has.
async fn compare_with_cluster(
    cluster: &Connection,
    end: &ClusterEnd,
    trails: &[Trail],
    hasher: &RandomState,
) -> Result<Vec<Finding>, Failure> {
    if trails.is_empty() {
        return Err(Failure::new("nothing was compared with the cluster: these files have no trail of changes")
            .hint("name the directory that a node has as audit.changes"));
    }
    let indexes = || trails.iter().flat_map(Trail::ranges_and_gaps);
    let mut after = indexes().map(|indexes| indexes.start().saturating_sub(1)).min().unwrap_or(end.index);
    let last = indexes().map(|indexes| *indexes.end()).max().unwrap_or_default();
    let mut history = Trail::new("the cluster", hasher);
    let nowhere = LineLocation { file: "".into(), line: 0 };
    // Asked after the files were read, so that it covers each gap that a node has stated in them.
    let mut known_after = read_trail(cluster, 0, 0).await?.known_after_index;
    while after < last {
        let page = read_trail(cluster, after, PAGE_CHANGES).await?;
        known_after = known_after.max(page.known_after_index);
        let before = after;
        for line in page.lines.iter().filter_map(|text| TrailLine::parse(text)) {
            after = after.max(line.index);
            history.add_line(&nowhere, line);
        }
        if after == before {
            break;
        }
    }
    history.forget_through(known_after);
    history.add_lineage(&end.lineage);
    let mut findings = Vec::new();
    for trail in trails {
        findings.extend(trail.differences(&history).into_iter().chain(trail.absent_from(&history, Some(&end.lineage))));
        findings.extend(trail.false_gaps(&history, &end.lineage, known_after));
        findings.extend(history.absent_from(trail, None).into_iter().filter(|it| it.kind != "later_change"));
        findings.extend(trail.early_end(end).into_iter().chain(trail.lack_of_overlap(&history)));
    }
    Ok(findings)
}

struct Verification {
    chains: ChainReport,
    trails: Vec<Trail>,
    faults: Vec<Finding>,
    notes: Vec<Finding>,
    /// Whether all files were read to their ends.
    is_complete: bool,
}

impl Verification {
    fn print(&self, output: &mut Output) -> Result<(), Failure> {
        for (word, findings) in [("fault", &self.faults), ("note", &self.notes)] {
            for finding in findings.iter().take(MAX_SHOWN) {
                output.line(format_args!("{word}: {}", finding.text))?;
            }
            if findings.len() > MAX_SHOWN {
                output.line(format_args!("{word}: and {} more; --json lists all", findings.len() - MAX_SHOWN))?;
            }
        }
        for ChainSummary { id, first_number, last_number, last_time, last_location, last_hash, .. } in
            &self.chains.chains
        {
            let time = last_time.map(|time| format!(" of {time}")).unwrap_or_default();
            output.line(format_args!(
                "chain {id}: lines {first_number} to {last_number}; the last is {last_location}{time}, with the hash \
                 {last_hash}"
            ))?;
        }
        for trail in &self.trails {
            for (lineage, indexes) in trail.ranges() {
                let (first, last) = indexes.into_inner();
                output.line(format_args!("trail {}: changes of {lineage} from index {first} to {last}", trail.name))?;
            }
        }
        let lines = counted(self.chains.lines, "line", "lines");
        match self.faults.len() as u64 {
            0 if !self.is_complete => output.line(format_args!("not verified: only {lines} could be read")),
            0 if self.chains.chains.is_empty() => {
                output.line(format_args!("nothing is proved: {lines} without a chain"))
            }
            0 => output.line(format_args!("no fault in {lines}")),
            faults => output.line(format_args!("{} in {lines}", counted(faults, "fault", "faults"))),
        }
    }

    fn to_json(&self) -> Value {
        let chains = self.chains.chains.iter().map(|chain| {
            json!({
                "id": chain.id.to_string(), "first_number": chain.first_number, "last_number": chain.last_number,
                "first_time": chain.first_time.map(|time| time.to_string()),
                "last_time": chain.last_time.map(|time| time.to_string()),
                "last_file": &*chain.last_location.file, "last_hash": chain.last_hash.to_string(),
            })
        });
        let trails = self.trails.iter().flat_map(|trail| {
            trail.ranges().map(move |(lineage, indexes)| {
                json!({ "folder": trail.name, "lineage": lineage, "first_index": indexes.start(), "last_index": indexes.end() })
            })
        });
        let list = |findings: &[Finding]| findings.iter().map(Finding::to_json).collect::<Vec<_>>();
        let is_covered = self.chains.notes().all(|note| note.kind != FindingKind::EarlierBuild);
        let is_intact = self.is_complete && self.faults.is_empty() && is_covered;
        json!({
            "intact": is_intact, "lines": self.chains.lines,
            "chains": chains.collect::<Vec<_>>(), "trails": trails.collect::<Vec<_>>(),
            "faults": list(&self.faults), "notes": list(&self.notes),
        })
    }
}

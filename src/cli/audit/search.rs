//! `quorate audit search`: the lines of many files that match a query, in the order of their times.
//!
//! Invariant: whatever may hide a match is said: a file that cannot be read, lines that are damaged, lost or cut.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::log_file;
use super::query::Query;
use crate::cli::failure::{Exit, Failure};
use crate::cli::input_file::open_bytes;
use crate::cli::output::{Output, counted, note, table};
use crate::cli::relationship_syntax::parse_tuple;
use crate::model::TupleKey;

const EXAMPLES: &str = "\
Examples:
  quorate audit search /var/log/quorate --resource payment:5 --subject user:tom
  quorate audit search node-1/audit.log* edge/audit.log* --decision denied --since 2h
  quorate audit search logs --kind change --index 4711 --json

Files may be compressed with gzip or zstd. Notes on standard error say where lines are missing. The exit code is 1 if \
a file cannot be read to its end.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SearchArgs {
    /// Audit files, folders that contain them, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    query: Query,
    /// Print only the newest lines, up to this many
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// What every line has.
#[derive(Deserialize)]
struct Head<'a> {
    time: &'a str,
    kind: &'a str,
}

/// The lines that match so far, and what may hide others.
#[derive(Default)]
struct Findings {
    /// The newest ones, each with its time and its number among all matches.
    lines: BinaryHeap<Reverse<(Timestamp, u64, String)>>,
    matches: u64,
    lost: u64,
    suppressed: u64,
    /// Lines that list only some of their checks or relationships, none of which is wanted.
    cut: u64,
}

impl Findings {
    /// Looks at a line; `None` if it is not one of an audit log.
    fn look(&mut self, args: &SearchArgs, text: &str) -> Option<()> {
        let head = serde_json::from_str::<Head<'_>>(text).ok()?;
        let query = &args.query;
        let time: Timestamp = head.time.parse().ok()?;
        if !query.covers(time) || (head.kind != "gap" && !query.may_match(text)) {
            return Some(());
        }
        let line: Value = serde_json::from_str(text).ok()?;
        if head.kind == "gap" {
            self.lost = self.lost.saturating_add(line["lost"].as_u64().unwrap_or(0));
            self.suppressed = self.suppressed.saturating_add(line["suppressed"].as_u64().unwrap_or(0));
        } else if query.matches_call(&line) {
            if query.selects_facts() && query.facts(&line).is_empty() {
                self.cut += u64::from(is_cut(&line));
                return Some(());
            }
            self.matches += 1;
            self.lines.push(Reverse((time, self.matches, text.to_owned())));
            if self.matches > u64::from(args.limit) {
                self.lines.pop();
            }
        }
        Some(())
    }

    fn note_omissions(&self, limit: u32) {
        let lines = |count| counted(count, "line", "lines");
        if self.matches > u64::from(limit) {
            note(format_args!("these are the newest {limit} of {} that match; see --limit", lines(self.matches)));
        }
        if self.lost > 0 {
            note(format_args!("the log has gaps in this time: it lost {}", lines(self.lost)));
        }
        if self.suppressed > 0 {
            let calls = counted(self.suppressed, "denied call", "denied calls");
            note(format_args!("the log has gaps in this time: {calls} got no line, because there were too many"));
        }
        if self.cut > 0 {
            note(format_args!("more may match in what was too long for {}: see left_out there", lines(self.cut)));
        }
    }
}

/// Whether a line omits something that it should list. That of denials omits the allowed checks on purpose.
fn is_cut(line: &Value) -> bool {
    let what = &line["what"];
    let answer = &line["answer"];
    match (answer["denied"].as_u64(), answer["decisions"].as_array()) {
        (Some(denied), Some(listed)) => denied > listed.len() as u64,
        (None, _) | (_, None) => what.is_string() || !what["left_out"].is_null(),
    }
}

/// The files, and those directly in the folders, each once.
fn files(given: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut found = Vec::new();
    for path in given {
        // Without its filter, the search would print every line, which looks like a result.
        if let Some(tuple) = path.to_str().and_then(|text| parse_tuple(text).ok()).filter(|_| !path.exists()) {
            let TupleKey { resource, relation, subject } = tuple.key;
            return Err(Failure::usage(format!("there is no file {}", path.display())).hint(format!(
                "to find this relationship: --resource {resource} --permission {relation} --subject {subject}"
            )));
        }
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
    let mut seen = BTreeSet::new();
    found.retain(|path| seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())));
    Ok(found)
}

fn search_file(args: &SearchArgs, path: &Path, findings: &mut Findings) -> Result<(), String> {
    let (input, _) = open_bytes(path).map_err(|failure| failure.message().to_owned())?;
    let mut foreign = 0;
    let read = log_file::read(input, |text| foreign += u64::from(findings.look(args, text).is_none()));
    if foreign > 0 {
        let lines = counted(foreign, "line that is", "lines that are");
        note(format_args!("{}: skipped {lines} damaged, or not of an audit log", path.display()));
    }
    read.map_err(|error| format!("cannot read all of {}: {error}", path.display()))
}

pub(super) fn run(args: &SearchArgs, as_json: bool) -> Result<Exit, Failure> {
    if args.query.since.zip(args.query.until).is_some_and(|(since, until)| since >= until) {
        return Err(Failure::usage("--since is not before --until, so nothing can match"));
    }
    let mut findings = Findings::default();
    let files = files(&args.files)?;
    let unread: Vec<String> = files.iter().filter_map(|path| search_file(args, path, &mut findings).err()).collect();
    let lines =
        std::mem::take(&mut findings.lines).into_sorted_vec().into_iter().rev().map(|Reverse((_, _, text))| text);
    let mut output = Output::new();
    if as_json {
        for line in lines {
            output.line(line)?;
        }
    } else if findings.matches > 0 {
        let mut shown = table(&["TIME", "WHERE", "WHO", "RESULT", "INDEX", "WHAT"]);
        for line in lines.filter_map(|text| serde_json::from_str::<Value>(&text).ok()) {
            shown.add_rows(rows(&args.query, &line));
        }
        output.table(&shown)?;
    } else if unread.len() < files.len() {
        note("no line matches");
    }
    output.flush()?;
    findings.note_omissions(args.limit);
    if unread.is_empty() { Ok(Exit::Done) } else { Err(Failure::new(unread.join("\n"))) }
}

/// A row for each wanted fact of a line, and one for each step of its path.
fn rows(query: &Query, line: &Value) -> Vec<[String; 6]> {
    let text = |value: &Value| match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let place =
        line["edge"].as_str().map_or_else(|| format!("node {}", text(&line["node"])), |it| format!("edge {it}"));
    let holder = line["token"]["subject"].as_str().map_or_else(|| text(&line["key"]), |it| format!("token {it}"));
    let who = holder + &line["actor"].as_str().map(|actor| format!(" for {actor}")).unwrap_or_default();
    let marks = [(line["what"]["mode"] == "shadow", " (shadow)"), (line["past"] == true, " (in the past)")];
    let marks: String = marks.into_iter().filter(|(applies, _)| *applies).map(|(_, mark)| mark).collect();
    let facts = query.facts(line).into_iter().map(|fact| {
        let result = fact.answer.unwrap_or_else(|| text(&line["outcome"])) + &marks;
        [text(&line["time"]), place.clone(), who.clone(), result, text(&line["index"]), fact.text]
    });
    let path = line["path"].as_array().into_iter().flatten().map(|step| {
        let since =
            step["written_at"].as_u64().map_or("sent with the question".to_owned(), |at| format!("written at {at}"));
        let mut row = <[String; 6]>::default();
        row[5] = format!("by {} ({since})", text(&step["relationship"]));
        row
    });
    // Callers choose some of these texts, and must not write to the terminal of whoever investigates them.
    let harmless = |cell: String| cell.replace(char::is_control, "\u{fffd}");
    facts.chain(path).map(|row| row.map(harmless)).collect()
}

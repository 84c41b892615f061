//! `quorate audit search`: prints the lines of audit logs and trails (change logs) that match a query, ordered by time.
//!
//! Invariant: everything that may hide a match is reported: a file that cannot be read, files that begin too late, a
//! broken hash chain, gaps, and lines that are damaged, truncated, or of a later version.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet};
use std::hash::BuildHasher as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use quorate_audit::{
    ChainReport, CheckAnswer, GatewayRequest, LineHead, LineLocation, RequestSummary, StoredCall, StoredLine,
    TRAIL_KIND, TrailEvent, TrailLine,
};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, counted, note, table};
use quorate_core::model::TupleKey;
use quorate_core::text_encoding::shell_word;
use quorate_validation::text_format::relationship_syntax::parse_tuple;
use serde_json::Value;

use super::files::{self, FileReport};
use super::line_store::LineStore;
use super::query::{Query, changes_schema, trail_line};
use super::trails::{LostTime, is_founding};

const EXAMPLES: &str = "\
Examples:
  quorate audit search /var/log/quorate --resource payment:5 --subject user:tom
  quorate audit search node-1/audit.log* edge/audit.log* --decision denied --since 2h
  quorate audit search /var/log/quorate/changes --store acme --subject user:tom
  quorate audit search logs --kind change --index 4711 --json

Files may be compressed with gzip or zstd. `relationship undo` takes the zookie of a change. Notes on standard error say \
where lines are missing. The exit code is 1 if a file cannot be read to its end.";

/// The gaps of trails that are named.
const MAX_GAPS: usize = 5;
/// The newest restores and recoveries that are considered.
const MAX_FOUNDINGS: usize = 100;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SearchArgs {
    /// Audit files, directories that contain them, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    query: Query,
    /// Print only the newest lines, up to this many
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// A restore or a recovery.
struct Founding {
    /// The last index that it has kept.
    index: u64,
    /// The lost time according to the trail that lacks the least, and the line that states it.
    lost: LostTime,
    location: LineLocation,
}

/// The lines that match so far, and what may hide others.
#[derive(Default)]
struct Matches {
    /// The newest ones, each with its time and its number among all matches.
    lines: BinaryHeap<Reverse<(Timestamp, u64, String)>>,
    count: u64,
    /// The digests of the lines of trails that match. Every node's trail has the same ones.
    changes: HashSet<u64>,
    lost: u64,
    suppressed: u64,
    /// Whether a process ended without stopping, and may have lost more than it counted.
    was_killed: bool,
    /// The first gaps of trails that may reach into the time, and the number of all.
    trail_gaps: Vec<String>,
    trail_gap_count: u64,
    /// The newest restores and recoveries by their times.
    foundings: BTreeMap<Timestamp, Founding>,
    /// The last line of a trail that was read, with its time, unless it was a gap.
    last_change: Option<(LineLocation, Timestamp)>,
    /// For each store, when a wanted relationship was first written, also before `--since`.
    first_grants: HashMap<String, Timestamp>,
    /// The newest changes of schemas, each with its time and its store. They match only after such a write.
    schema_changes: BinaryHeap<Reverse<(Timestamp, String, String)>>,
    /// The time of the oldest change that matches.
    oldest_change: Option<Timestamp>,
    /// Lines that list only some of their checks or relationships.
    cut: u64,
    /// Lines that do not match, as far as this version can read them.
    unknown: u64,
    /// Lines that would match if they were about the store, and have only its id or only its name.
    of_unknown_store: u64,
    /// For each file, the lines that are not of an audit log.
    foreign: BTreeMap<Arc<str>, u64>,
    /// For each directory, the time of its oldest line.
    oldest: BTreeMap<String, Timestamp>,
}

impl Matches {
    /// Compares a line with the query; `None` if it is not one of an audit log.
    fn add_line(&mut self, args: &SearchArgs, location: &LineLocation, text: &str) -> Option<()> {
        let head = LineHead::parse(text)?;
        let query = &args.query;
        let time = head.time()?;
        if query.since.is_some() {
            let oldest = self.oldest.entry(files::directory(location).to_owned()).or_insert(time);
            *oldest = time.min(*oldest);
        }
        let is_break = text.contains("\"gap\"") || text.contains("\"from_lineage\"");
        let trail_line = is_break.then(|| TrailLine::parse(text)).flatten();
        if let Some(founding) = trail_line.as_ref().filter(|line| is_founding(line)) {
            self.add_founding(location, founding);
        }
        if text.contains(r#""kind":"trail""#) {
            let is_gap = trail_line.as_ref().is_some_and(|line| line.event == TrailEvent::Gap);
            self.last_change = (!is_gap).then(|| (location.clone(), time));
        }
        if let Some(gap) = trail_line.filter(|line| line.event == TrailEvent::Gap) {
            // A gap has the time at which it was noticed. Its changes may be of any earlier one.
            if query.since.is_none_or(|since| time >= since) {
                self.trail_gap_count += 1;
                let lacking =
                    || format!("the trail has a gap from index {} to {}", gap.previous.saturating_add(1), gap.index);
                let text = format!("{location}: {}", gap.replaced_history().unwrap_or_else(lacking));
                self.trail_gaps.extend((self.trail_gaps.len() < MAX_GAPS).then_some(text));
            }
            return Some(());
        }
        let may_grant = query.selects_facts() && (text.contains("\"touch ") || text.contains("\"create "));
        if !(query.covers(time) || may_grant) || (!head.is_gap() && !query.may_match(text)) {
            return Some(());
        }
        match StoredLine::parse(text)? {
            StoredLine::Gap(gap) => {
                self.lost = self.lost.saturating_add(gap.lost);
                self.suppressed = self.suppressed.saturating_add(gap.suppressed);
                self.was_killed |= gap.killed;
            }
            StoredLine::Call(call) => {
                if may_grant && query.finds_grant(&call) {
                    let first = self.first_grants.entry(LineStore::of(&call).into_cell()).or_insert(time);
                    *first = time.min(*first);
                }
                if !query.covers(time) || !self.add_call(query, &call) {
                    return Some(());
                }
                if query.selects_facts() && changes_schema(&call) {
                    self.schema_changes.push(Reverse((time, LineStore::of(&call).into_cell(), text.to_owned())));
                    if self.schema_changes.len() > args.limit as usize {
                        self.schema_changes.pop();
                    }
                    return Some(());
                }
                if matches!(call.kind.as_deref(), Some("change" | TRAIL_KIND)) {
                    self.oldest_change = Some(self.oldest_change.map_or(time, |oldest| oldest.min(time)));
                }
                self.keep(args.limit, time, text.to_owned());
            }
        }
        Some(())
    }

    fn keep(&mut self, limit: u32, time: Timestamp, text: String) {
        self.count += 1;
        self.lines.push(Reverse((time, self.count, text)));
        if self.count > u64::from(limit) {
            self.lines.pop();
        }
    }

    /// Keeps the changes of schemas that may have ended a wanted grant. Files can come in any order, so that is known last.
    fn keep_schema_changes(&mut self, limit: u32) {
        for Reverse((time, store, text)) in std::mem::take(&mut self.schema_changes) {
            if self.first_grants.get(&store).is_some_and(|first| *first < time) {
                self.keep(limit, time, text);
            }
        }
    }

    fn add_founding(&mut self, location: &LineLocation, line: &TrailLine) {
        let last = self.last_change.as_ref().filter(|(last, _)| files::directory(last) == files::directory(location));
        let Some(lost) = LostTime::before(line, last.map(|(_, time)| *time)) else { return };
        if self.foundings.get(&lost.before).is_none_or(|known| known.lost.after < lost.after) {
            self.foundings.insert(lost.before, Founding { index: line.index, lost, location: location.clone() });
        }
        if self.foundings.len() > MAX_FOUNDINGS {
            self.foundings.pop_first();
        }
    }

    /// Counts what a line may hide, and returns whether it is a further match.
    fn add_call(&mut self, query: &Query, call: &StoredCall) -> bool {
        let is_of_store = query.store.as_ref().map_or(Some(true), |wanted| LineStore::of(call).is_called(wanted));
        if !query.matches_call(call) || is_of_store == Some(false) {
            return false;
        }
        self.cut += u64::from(call.is_cut());
        let change = trail_line(call);
        if query.selects_facts() && query.facts(call).is_empty() {
            let is_unknown = change.map_or_else(|| call.has_unknown_parts(), |it| it.event == TrailEvent::Unknown);
            self.unknown += u64::from(is_unknown);
            return false;
        }
        if is_of_store.is_none() {
            self.of_unknown_store += 1;
            return false;
        }
        let digest = change.map(|change| self.changes.hasher().hash_one(change.to_bytes()));
        digest.is_none_or(|digest| self.changes.insert(digest))
    }

    fn note_omissions(&self, SearchArgs { query, limit, .. }: &SearchArgs) {
        let lines = |count| counted(count, "line", "lines");
        for (file, count) in &self.foreign {
            let lines = counted(*count, "line that is", "lines that are");
            note(format_args!("{file}: skipped {lines} damaged, or not of an audit log"));
        }
        if self.count > u64::from(*limit) {
            note(format_args!("these are the newest {limit} of {} that match; see --limit", lines(self.count)));
        }
        if self.lost > 0 {
            note(format_args!("the log has gaps in this time: it lost {}", lines(self.lost)));
        }
        if self.was_killed {
            note("a process was killed in this time, and its last lines may be missing");
        }
        if self.suppressed > 0 {
            let calls = counted(self.suppressed, "denied call", "denied calls");
            note(format_args!("the log has gaps in this time: {calls} got no line, because there were too many"));
        }
        self.trail_gaps.iter().for_each(note);
        if self.trail_gap_count > MAX_GAPS as u64 {
            note(format_args!(
                "the trails have {} gaps in all; `quorate audit verify` lists them",
                self.trail_gap_count
            ));
        }
        for (time, Founding { index, lost, location }) in &self.foundings {
            let ends_earlier = query.until.zip(lost.after).is_some_and(|(until, after)| until <= after);
            if !ends_earlier && query.since.is_none_or(|since| since < *time) {
                note(format_args!("{location}: {lost}"));
            }
            if self.oldest_change.is_some_and(|oldest| oldest < *time) {
                note(format_args!(
                    "the cluster was restored or recovered at {time}: earlier changes above index {index} were lost then"
                ));
            }
        }
        if self.cut > 0 {
            note(format_args!("more may match in what was too long for {}: see left_out there", lines(self.cut)));
        }
        if self.unknown > 0 {
            let lines = lines(self.unknown);
            note(format_args!("more may match in {lines} that this version cannot read in full; use a newer quorate"));
        }
        if self.of_unknown_store > 0 {
            let lines = lines(self.of_unknown_store);
            note(format_args!(
                "more may match in {lines} with only the id or only the name of a store; search for both"
            ));
        }
    }

    /// Says which files begin after `since`. Several processes may share a directory, each with a chain of its own.
    fn note_late_beginnings(&self, since: Timestamp, chains: &ChainReport) {
        let directories = self.oldest.iter().map(|(directory, time)| (directory.as_str(), *time));
        let shortened = chains.chains.iter().filter(|chain| chain.first_number > 1);
        let shortened = shortened.filter_map(|chain| Some((files::directory(&chain.last_location), chain.first_time?)));
        for (directory, time) in directories.chain(shortened).filter(|(_, time)| *time > since).collect::<BTreeSet<_>>()
        {
            note(format_args!("files in {directory} begin at {time}, after --since: what came before is not in them"));
        }
    }
}

fn note_broken_chain(chains: &ChainReport) {
    if let Some(first) = chains.faults().next() {
        let faults = counted(chains.faults().count() as u64, "place", "places");
        note(format_args!(
            "warning: the hash chain is broken in {faults} (see `quorate audit verify`); first at {first}"
        ));
    }
}

/// Refuses a relationship in the place of a file. Without its filter, the search would print every line, which looks like
/// a result.
fn refuse_relationship(path: &Path) -> Result<(), Failure> {
    let Some(tuple) = path.to_str().and_then(|text| parse_tuple(text).ok()).filter(|_| !path.exists()) else {
        return Ok(());
    };
    let TupleKey { resource, relation, subject } = tuple.key;
    Err(Failure::usage(format!("there is no file {}", path.display())).hint(format!(
        "to find this relationship: --resource {} --permission {} --subject {}",
        shell_word(&resource.to_string()),
        shell_word(&relation.to_string()),
        shell_word(&subject.to_string())
    )))
}

pub(super) fn run(args: &SearchArgs, as_json: bool) -> Result<Exit, Failure> {
    if args.query.since.zip(args.query.until).is_some_and(|(since, until)| since >= until) {
        return Err(Failure::usage("--since is not before --until, so nothing can match"));
    }
    args.files.iter().try_for_each(|path| refuse_relationship(path))?;
    let mut matches = Matches::default();
    let files = files::list(&args.files)?;
    let FileReport { chains, unread } = files::read(&files, |location, text| {
        if matches.add_line(args, location, text).is_none() {
            *matches.foreign.entry(Arc::clone(&location.file)).or_default() += 1;
        }
    });
    matches.keep_schema_changes(args.limit);
    let lines =
        std::mem::take(&mut matches.lines).into_sorted_vec().into_iter().rev().map(|Reverse((_, _, text))| text);
    let mut output = Output::new();
    if as_json {
        for line in lines {
            output.line(line)?;
        }
    } else if matches.count > 0 {
        let mut shown = table(&["TIME", "WHERE", "STORE", "WHO", "RESULT", "INDEX", "ZOOKIE", "WHAT"]);
        for line in lines.filter_map(|text| serde_json::from_str::<Value>(&text).ok()) {
            shown.add_rows(rows(&args.query, &line.into()));
        }
        output.table(&shown)?;
    } else if unread.len() < files.len() {
        note(if chains.lines == 0 { "no line matches: the files are empty" } else { "no line matches" });
    }
    output.flush()?;
    matches.note_omissions(args);
    if let Some(since) = args.query.since {
        matches.note_late_beginnings(since, &chains);
    }
    note_broken_chain(&chains);
    files::note_unread_trails(&args.files);
    if unread.is_empty() { Ok(Exit::Done) } else { Err(Failure::new(unread.join("\n"))) }
}

/// A row for each wanted fact of a line, and one for each step of its path.
fn rows(query: &Query, call: &StoredCall) -> Vec<[String; 8]> {
    fn or_dash(value: Option<impl ToString>) -> String {
        value.map_or_else(|| "-".to_owned(), |value| value.to_string())
    }
    let location = match &call.edge {
        _ if call.kind.as_deref() == Some(TRAIL_KIND) => TRAIL_KIND.to_owned(),
        Some(edge) => format!("edge {edge}"),
        None => call.json["instance"].as_str().map_or_else(|| format!("node {}", or_dash(call.node)), str::to_owned),
    };
    let store = LineStore::of(call).into_cell();
    let holder =
        call.token.as_ref().map_or_else(|| or_dash(call.key.as_ref()), |token| format!("token {}", token.subject));
    let who = holder + &call.actor.as_ref().map(|actor| format!(" for {actor}")).unwrap_or_default();
    let mode = call.what.as_ref().and_then(RequestSummary::gateway).and_then(|gateway| gateway.mode.as_deref());
    let marks = [
        (mode == Some(GatewayRequest::SHADOW), " (shadow)"),
        (call.past, " (in the past)"),
        (call.json["what"]["brought"].is_object(), " (contextual)"),
    ];
    let marks: String = marks.into_iter().filter(|(applies, _)| *applies).map(|(_, mark)| mark).collect();
    let outcome = call.outcome.as_deref().or(call.event.as_deref());
    // The zookie of a call with several entries would take back only the last.
    let zookie = or_dash(call.zookie.as_ref().filter(|_| call.first_index.is_none()));
    let facts = query.facts(call).into_iter().map(|fact| {
        let result = or_dash(fact.answer.as_ref().map(CheckAnswer::name).or(outcome)) + &marks;
        [
            call.time.clone(),
            location.clone(),
            store.clone(),
            who.clone(),
            result,
            or_dash(call.index),
            zookie.clone(),
            fact.text,
        ]
    });
    let path = call.path.iter().map(|step| {
        let since = step.written_at.map_or("sent with the query".to_owned(), |at| format!("written at {at}"));
        format!("by {} ({since})", step.relationship)
    });
    let omissions =
        [(call.json["path_incomplete"] == true, "(the path is incomplete)"), (call.is_cut(), "(the line was cut)")];
    let omissions = omissions.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned());
    let below = path.chain(omissions).map(|text| {
        let mut row = <[String; 8]>::default();
        row[7] = text;
        row
    });
    facts.chain(below).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: SearchArgs,
    }

    /// The numbers of lines that match, are cut, and are of an unknown shape, in a search for `document:199`.
    fn search(what: &Value, answer: &Value) -> [u64; 3] {
        let args = Command::parse_from(["search", "-", "--resource", "document:199"]).args;
        let line = json!({ "time": "2026-12-01T10:00:00Z", "kind": "change", "what": what, "answer": answer });
        let mut matches = Matches::default();
        let location = LineLocation { file: "-".into(), line: 1 };
        matches.add_line(&args, &location, &line.to_string()).expect("a line of an audit log");
        [matches.count, matches.cut, matches.unknown]
    }

    #[test]
    fn a_cut_line_is_reported_wherever_its_list_stands() {
        let first = ["touch document:0#viewer@user:tom"];
        let undone = json!({ "count": 200, "updates": first, "left_out": 199 });
        assert_eq!(search(&json!({ "undo": "zookie", "dry_run": false }), &undone), [0, 1, 0]);
        assert_eq!(search(&json!({ "undo": "zookie", "dry_run": true }), &undone), [0, 0, 0], "nothing was changed");
        for what in [
            json!({ "count": 200, "relationships": first, "left_out": 199 }),
            json!({ "source": "crm", "rows": 1, "left_out": "too late" }),
            json!({ "left_out": "the call changed more than its lines can hold" }),
            json!("left out: the line had 70000 bytes"),
        ] {
            assert_eq!(search(&what, &Value::Null), [0, 1, 0], "{what}");
        }
        let listed = json!({ "count": 200, "relationships": ["touch document:199#viewer@user:tom"], "left_out": 199 });
        assert_eq!(search(&listed, &Value::Null), [1, 1, 0], "more may match than was listed");
        let checks = json!({ "count": 200, "checks": ["document:0#view@user:tom"], "left_out": 199 });
        let denials = |denied: u64| json!({ "count": 200, "decisions": ["denied"], "left_out": 199, "denied": denied });
        assert_eq!([search(&checks, &denials(1)), search(&checks, &denials(2))], [[0, 0, 0], [0, 1, 0]]);
    }

    #[test]
    fn a_line_of_a_later_version_is_printed_or_reported() {
        assert_eq!(search(&json!({ "merge": ["document:199", "document:1"] }), &Value::Null), [1, 0, 0]);
        let check = |asked: &str| json!({ "check": asked, "on_behalf_of": "document:199" });
        assert_eq!(search(&check("document:199#view@user:tom"), &json!("allowed")), [1, 0, 0]);
        assert_eq!(search(&check("document:1#view@user:tom"), &json!("allowed")), [0, 0, 1]);
    }
}

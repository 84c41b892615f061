//! `quorate subject`: suspends subjects, resumes them, and lists who is suspended.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use jiff::Timestamp;
use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::duration::parse_duration;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, counted, note, table};
use quorate_cli_common::text_file;
use quorate_core::model::{ObjectRef, SourceName, escape_id, escaped_object, limits, unescaped_object};
use quorate_validation::FILE_BYTES;
use quorate_validation::text_format::fields::FieldRules;
use quorate_validation::text_format::relationship_syntax::{object_to_wire, parse_subject, wire_object_to_text};
use quorate_validation::text_format::subject_list;
use quorate_wire::authzed::v1::ObjectReference;
use quorate_wire::quorate::v1::{
    ListSuspensionsRequest, ResumeRequest, ResumeResponse, SuspendRequest, SuspendResponse, Suspension,
};
use serde_json::{Value, json};

const SUSPEND_EXAMPLES: &str = "\
Examples:
  quorate subject suspend user:tom --reason 'token stolen' --await-enforced
  quorate subject suspend user:tom user:eve --reason phished --all-stores
  quorate subject suspend user:tom --reason 'on leave' --until 30d
  quorate subject suspend --file leavers.csv --reason left

Every question about a suspended subject is denied, whatever relationships say; they stay as they are. To change the \
reason or the end, repeat the command. The key needs the scope `suspend`.

A file has one subject a line, or is a table with the column `subject`, or with `subject_type` and `subject_id`. If a \
line cannot be read, nobody is suspended. More than 1,000 subjects are sent in parts; if the store refuses an id, \
the parts before it stay suspended.";
const RESUME_EXAMPLES: &str = "\
Examples:
  quorate subject resume user:tom
  quorate subject resume user:tom --all-stores

Give --all-stores and --origin as for the suspension. Other suspensions of the subject stay, and are shown.";
const LIST_EXAMPLES: &str = "\
Examples:
  quorate subject list
  quorate subject list --all-stores --json";

/// A node that does not respond is waited out, which takes ten seconds by default.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The arguments of `quorate subject`.
#[derive(Debug, clap::Args)]
pub struct SubjectArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: SubjectCommand,
}

#[derive(Debug, Subcommand)]
enum SubjectCommand {
    /// Deny subjects everything, on every node and edge
    #[command(after_help = SUSPEND_EXAMPLES)]
    Suspend {
        #[command(flatten)]
        target: TargetArgs,
        /// Why, for the list and the audit log
        #[arg(long, value_name = "TEXT")]
        reason: String,
        /// When it ends by itself: 2026-12-01T10:00:00Z, or from now: 30m, 12h, 7d [default: never]
        #[arg(long, value_name = "TIME", value_parser = parse_until)]
        until: Option<Timestamp>,
    },
    /// End the suspension of subjects
    #[command(after_help = RESUME_EXAMPLES)]
    Resume(TargetArgs),
    /// Show who is suspended, by whom, why, and since when
    #[command(after_help = LIST_EXAMPLES)]
    List {
        /// Show the suspensions of every store
        #[arg(long)]
        all_stores: bool,
    },
}

/// Which suspensions a command is about.
#[derive(Debug, clap::Args)]
struct TargetArgs {
    /// type:id, for example user:tom
    #[arg(required_unless_present = "file", value_name = "SUBJECT", value_parser = parse_suspendable)]
    subjects: Vec<ObjectRef>,
    /// File with more subjects: lines, or a table; - is standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Escape the ids in the file, as `relationship import --escape` does
    #[arg(long, requires = "file")]
    escape: bool,
    /// In every store, also in later ones
    #[arg(long)]
    all_stores: bool,
    /// System on whose behalf you act; each origin has suspensions of its own [default: an operator]
    #[arg(long, value_name = "NAME", value_parser = SourceName::new)]
    origin: Option<SourceName>,
    #[command(flatten)]
    awaits: AwaitArgs,
}

impl TargetArgs {
    /// Adds the subjects of the file, each once.
    fn with_file(mut self) -> Result<Self, Failure> {
        if let Some(path) = &self.file {
            self.subjects.extend(read_subjects(path, self.escape)?);
            let mut seen = HashSet::new();
            self.subjects.retain(|subject| seen.insert(subject.clone()));
        }
        Ok(self)
    }

    /// The subjects of each call.
    fn parts(&self) -> impl Iterator<Item = &[ObjectRef]> {
        let needs_room = self.all_stores && self.subjects.len() > limits::SUSPENDED_PER_CALL;
        self.subjects.chunks(limits::SUSPENDED_PER_CALL / if needs_room { 2 } else { 1 })
    }

    /// Adds to the failure of a call how far the calls before it got.
    fn after(&self, done: usize, failure: Failure) -> Failure {
        match done {
            0 => failure,
            _ => failure.at(format_args!("after the first {done} of {} subjects", self.subjects.len())),
        }
    }

    fn to_wire(&self, part: &[ObjectRef]) -> Vec<ObjectReference> {
        // Nodes add the names in the other language too, but those of earlier builds do not.
        let other_form = |subject: &ObjectRef| escaped_object(subject).or_else(|| unescaped_object(subject));
        let mut others: Vec<ObjectRef> = part.iter().filter(|_| self.all_stores).filter_map(other_form).collect();
        if !others.is_empty() && part.len() + others.len() > limits::SUSPENDED_PER_CALL {
            note(
                "warning: with so many subjects in one command, nodes of earlier builds cover only the names as given",
            );
            others.clear();
        }
        part.iter().cloned().chain(others).map(|subject| object_to_wire(&subject)).collect()
    }

    /// The flags for earlier parts, and those for the last one, whose wait covers them all. The zookie of a change in all stores
    /// is one of the default store.
    fn connections(&self, flags: &ConnectionArgs) -> [ConnectionArgs; 2] {
        let flags = if self.all_stores { flags.without_store() } else { flags.clone() };
        [flags.clone(), self.awaits.ask(&flags)]
    }

    fn origin(&self) -> String {
        self.origin.as_ref().map(ToString::to_string).unwrap_or_default()
    }
}

fn read_subjects(path: &Path, escapes_ids: bool) -> Result<Vec<ObjectRef>, Failure> {
    let refuse = |problem: String| Failure::usage(format!("{}: {problem}; nothing was changed", path.display()));
    let text = text_file::read(path, FILE_BYTES).map_err(|error| refuse(error.to_string()))?;
    let found = subject_list::read(&text, FieldRules { dates: None, escapes_ids });
    let found = found.map_err(|error| refuse(error.to_string()))?;
    if found.is_empty() {
        return Err(refuse("there are no subjects in it".to_owned()));
    }
    let escape = |(line, subject): (u64, ObjectRef)| {
        if !escapes_ids {
            return Ok(subject);
        }
        let mut id = String::new();
        escape_id(subject.object_id.as_str(), &mut id);
        ObjectRef::new(subject.object_type.as_str(), &id).map_err(|error| refuse(format!("line {line}: {error}")))
    };
    found.into_iter().map(escape).collect()
}

fn parse_suspendable(text: &str) -> Result<ObjectRef, String> {
    let subject = parse_subject(text).map_err(|error| error.to_string())?;
    if subject.is_wildcard() || subject.relation.is_some() {
        return Err(
            "only single objects can be suspended, such as user:tom; `quorate permission lookup-subjects` lists \
                    the members of a group"
                .to_owned(),
        );
    }
    Ok(subject.object)
}

fn parse_until(text: &str) -> Result<Timestamp, &'static str> {
    const FORM: &str =
        "write a time with its zone, such as 2026-12-01T10:00:00Z, or one from now, such as 30m, 12h or 7d";
    let from_now = || Timestamp::now().checked_add(parse_duration(text).filter(|it| !it.is_zero())?).ok();
    text.parse().ok().or_else(from_now).ok_or(FORM)
}

pub(super) async fn run(args: SubjectArgs) -> Result<Exit, Failure> {
    let connection = &args.connection;
    match args.command {
        SubjectCommand::Suspend { target, reason, until } => {
            suspend(connection, target.with_file()?, reason, until).await
        }
        SubjectCommand::Resume(target) => resume(connection, target.with_file()?).await,
        SubjectCommand::List { all_stores } => list(connection, all_stores).await,
    }
}

async fn suspend(
    connection: &ConnectionArgs,
    target: TargetArgs,
    reason: String,
    until: Option<Timestamp>,
) -> Result<Exit, Failure> {
    let terms = SuspendRequest {
        subjects: Vec::new(),
        reason,
        until: until
            .map(|until| prost_types::Timestamp { seconds: until.as_second(), nanos: until.subsec_nanosecond() }),
        all_stores: target.all_stores,
        origin: target.origin(),
    };
    let [unawaited, connection] = &target.connections(connection);
    let clusters = [unawaited.open(TIMEOUT)?, connection.open(TIMEOUT)?];
    let explain = |error: CallError| {
        if error.outcome_unknown() {
            Failure::from(error).hint("repeat the command: suspending twice does no harm")
        } else if error.detail("limit").as_deref() == Some("suspensions") {
            Failure::from(error).hint("`quorate subject list --all-stores` shows them")
        } else {
            Failure::from(error)
        }
    };
    let mut answer = SuspendResponse::default();
    let mut done = 0;
    for part in target.parts() {
        let cluster = &clusters[usize::from(done + part.len() == target.subjects.len())];
        let request = SuspendRequest { subjects: target.to_wire(part), ..terms.clone() };
        let sent = cluster.write(async |node| node.suspensions().suspend(request.clone()).await).await;
        let sent = sent.map_err(|error| target.after(done, explain(error)))?;
        answer.zookie = sent.zookie;
        answer.unknown_subjects.extend(sent.unknown_subjects);
        answer.longer_suspended.extend(sent.longer_suspended);
        done += part.len();
    }
    let unknown: Vec<String> = answer.unknown_subjects.into_iter().map(|it| wire_object_to_text(Some(it))).collect();
    if !unknown.is_empty() && !connection.json {
        note(format_args!(
            "warning: no relationship of this store names {}; check the spelling and --store",
            unknown.join(", ")
        ));
    }
    for subject in target.subjects.iter().filter(|_| target.all_stores) {
        let refusal = ObjectRef::new(subject.object_type.as_str(), subject.object_id.as_str()).err();
        match (escaped_object(subject), refusal) {
            (Some(escaped), _) => {
                note(format_args!("note: stores in SpiceDB's language know {subject} as {escaped}; this covers both"))
            }
            (None, Some(error)) => {
                note(format_args!("warning: this covers only stores with OpenFGA models; in the others, {error}"))
            }
            (None, None) => {
                if let Some(plain) = unescaped_object(subject) {
                    note(format_args!("note: stores with OpenFGA models know {subject} as {plain}; this covers both"));
                }
            }
        }
    }
    let longer: Vec<String> = answer.longer_suspended.into_iter().map(|it| wire_object_to_text(Some(it))).collect();
    let subjects: Vec<String> = target.subjects.iter().map(ToString::to_string).collect();
    let who = match subjects.as_slice() {
        [one] => format!("{one} is"),
        several => format!("{} subjects are", several.len()),
    };
    let place = if target.all_stores { " in all stores" } else { "" };
    let mut end = until.map(|until| format!(" until {until:.0}")).unwrap_or_default();
    if !longer.is_empty() {
        end = format!(
            " at least{end}\nthis key may not resume, so the longer suspension stays for {}",
            longer.join(", ")
        );
    }
    let text = format!("{who} suspended{place}{end}\nzookie: {}", answer.zookie);
    let document =
        json!({ "zookie": answer.zookie, "suspended": subjects, "unknown": unknown, "longer_suspended": longer });
    target.awaits.done(connection, &answer.zookie, document, text).await
}

async fn resume(connection: &ConnectionArgs, target: TargetArgs) -> Result<Exit, Failure> {
    let [unawaited, connection] = &target.connections(connection);
    let clusters = [unawaited.open(TIMEOUT)?, connection.open(TIMEOUT)?];
    let mut answer = ResumeResponse::default();
    let mut done = 0;
    for part in target.parts() {
        let cluster = &clusters[usize::from(done + part.len() == target.subjects.len())];
        let subjects = target.to_wire(part);
        let request = ResumeRequest { subjects, all_stores: target.all_stores, origin: target.origin() };
        let sent = cluster.write(async |node| node.suspensions().resume(request.clone()).await).await;
        let sent = sent.map_err(|error| target.after(done, error.into()))?;
        answer.zookie = sent.zookie;
        answer.ended += sent.ended;
        answer.remaining.extend(sent.remaining);
        done += part.len();
    }
    let mut text = format!("{} ended", counted(answer.ended.into(), "suspension", "suspensions"));
    for Suspension { subject, store, origin, .. } in &answer.remaining {
        let place = if store.is_empty() { "--all-stores".to_owned() } else { format!("--store {store}") };
        let origin = if origin.is_empty() { String::new() } else { format!(" --origin {origin}") };
        // Writing to a string cannot fail.
        let _ = write!(text, "\n{} is still suspended with {place}{origin}", wire_object_to_text(subject.clone()));
    }
    let remaining: Vec<Value> = answer.remaining.iter().map(to_json).collect();
    let document = json!({ "zookie": answer.zookie, "ended": answer.ended, "remaining": remaining });
    target.awaits.done(connection, &answer.zookie, document, format!("{text}\nzookie: {}", answer.zookie)).await
}

async fn list(connection: &ConnectionArgs, all_stores: bool) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let mut output = Output::new();
    let mut request = ListSuspensionsRequest { all_stores, page_token: String::new() };
    let mut rows = table(&["SUBJECT", "STORE", "SINCE", "UNTIL", "KEY", "ORIGIN", "REASON"]);
    loop {
        let page = cluster.read(async |node| node.suspensions().list_suspensions(request.clone()).await).await?;
        for suspension in page.suspensions {
            if connection.json {
                output.json(&to_json(&suspension))?;
                continue;
            }
            let Suspension { subject, store, origin, key, reason, since, until, index: _ } = suspension;
            let or = |text: String, empty: &str| if text.is_empty() { empty.to_owned() } else { text };
            let since = time(since).unwrap_or_default();
            let until = time(until).unwrap_or_else(|| "-".to_owned());
            rows.add_row([
                wire_object_to_text(subject),
                or(store, "(all)"),
                since,
                until,
                key,
                or(origin, "-"),
                reason,
            ]);
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    match (connection.json, rows.is_empty()) {
        (true, _) => {}
        (false, true) => output.line("nobody is suspended")?,
        (false, false) => output.table(&rows)?,
    }
    output.flush().map(|()| Exit::Done)
}

/// A time in whole seconds.
fn time(time: Option<prost_types::Timestamp>) -> Option<String> {
    time.map(|time| prost_types::Timestamp { nanos: 0, ..time }.to_string())
}

fn to_json(suspension: &Suspension) -> Value {
    let Suspension { subject, store, origin, key, reason, since, index, until } = suspension;
    let named = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    json!({
        "subject": wire_object_to_text(subject.clone()),
        "store": named(store),
        "origin": named(origin),
        "key": key,
        "reason": reason,
        "since": since.map(|since| since.to_string()),
        "index": index,
        "until": until.map(|until| until.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_a_time_with_a_zone_or_a_time_from_now() {
        assert_eq!(parse_until("2026-12-01T11:00:00+01:00").unwrap().to_string(), "2026-12-01T10:00:00Z");
        for (text, seconds) in [("90s", 90), ("30m", 1800), ("12h", 43_200), ("7d", 604_800)] {
            let before = Timestamp::now();
            let until = parse_until(text).unwrap();
            let after = Timestamp::now();
            assert!((before.as_second()..=after.as_second()).contains(&(until.as_second() - seconds)), "{text}");
        }
        for wrong in ["", "7", "0s", "-1h", "tomorrow", "2026-12-01", "2026-12-01T10:00:00"] {
            parse_until(wrong).unwrap_err();
        }
    }

    #[test]
    fn only_single_objects_can_be_suspended() {
        assert_eq!(parse_suspendable("user:tom@example.org").unwrap().to_string(), "user:tom@example.org");
        for wrong in ["tom", "user:*", "group:eng#member"] {
            parse_suspendable(wrong).unwrap_err();
        }
    }
}

//! `quorate subject`: suspends subjects, resumes them, and lists the suspensions. A suspension denies one subject
//! everything, whatever its relationships say. Its origin is an operator, or a named system such as an identity
//! provider.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use jiff::Timestamp;
use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::duration::parse_duration;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::{KeyUse, WriteKey, explain_new_write};
use quorate_cli_common::output::{Output, counted, note, table};
use quorate_cli_common::write_record::key_and_actor;
use quorate_core::model::{ObjectRef, SourceName, UtcTime, escaped_object, limits, unescaped_object};
use quorate_validation::text_format::relationship_syntax::{object_to_wire, parse_subject, wire_object_to_text};
use quorate_validation::text_format::subject_list::{ALL_STORES, ListedSubject, NO_ORIGIN};
use quorate_wire::authzed::v1::ObjectReference;
use quorate_wire::quorate::v1::{
    GetStoreRequest, ListSuspensionsRequest, ResumeRequest, ResumeResponse, Store, SuspendRequest, SuspendResponse,
    Suspension,
};
use serde_json::{Value, json};

use crate::subject_file::{self, Group, Stores, Target};

const SUSPEND_EXAMPLES: &str = "\
Examples:
  quorate subject suspend user:tom --reason 'token stolen' --await-enforced
  quorate subject suspend user:tom user:eve --reason phished --all-stores
  quorate subject suspend user:tom --reason 'on leave' --until 30d
  quorate subject suspend --file leavers.csv --reason left

Every query about a suspended subject is denied, whatever relationships say; they stay as they are. To change the \
reason or the end, repeat the command; a suspension that lasts longer stays, unless you add --shorten. The key needs the scope `suspend`.

A file has one subject a line, or is a table with the column `subject`, or with `subject_type` and `subject_id`. If a \
line cannot be read, nobody is suspended. More than 1,000 subjects are sent in parts; if the store refuses an id, \
the parts before it stay suspended.";
const RESUME_EXAMPLES: &str = "\
Examples:
  quorate subject resume user:tom
  quorate subject resume user:tom --all-stores
  quorate subject resume --file ended.json

Give --all-stores and --origin as for the suspension. Other suspensions of the subject stay, and are shown. If a line of the \
file has a `store` or an `origin`, as those of `subject list --json` do, they count instead of the flags.";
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
        until: Option<UtcTime>,
        /// Also replace suspensions that last longer
        #[arg(long, requires = "until")]
        shorten: bool,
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
    /// The target that the flags name.
    fn target(&self, connection: &ConnectionArgs) -> Target {
        let stores = if self.all_stores { Stores::All } else { Stores::One(connection.store().cloned()) };
        Target { stores, origin: self.origin.clone() }
    }

    /// The subjects of the arguments, with the target of the `flags`, and those of the file, with that of their lines.
    fn groups(
        &self,
        flags: &Target,
        target_of: impl FnMut(&ListedSubject) -> Result<Target, String>,
    ) -> Result<Vec<Group>, Failure> {
        let listed = self.file.as_ref().map(|path| subject_file::read(path, self.escape, target_of)).transpose()?;
        let named = self.subjects.iter().map(|subject| (flags.clone(), subject.clone()));
        Ok(subject_file::group(named.chain(listed.unwrap_or_default())))
    }
}

/// Makes a call for each part of each group; `send` returns its zookie. Returns the flags and the last zookie of each group,
/// whose wait covers the group's earlier parts.
async fn send_parts(
    flags: &ConnectionArgs,
    awaits: AwaitArgs,
    groups: &[Group],
    mut send: impl AsyncFnMut(&Connection, &Target, Vec<ObjectReference>) -> Result<String, Failure>,
) -> Result<Vec<(ConnectionArgs, String)>, Failure> {
    let total: usize = groups.iter().map(|group| group.subjects.len()).sum();
    let mut done = 0;
    let mut writes = Vec::new();
    for Group { target, subjects } in groups {
        let unawaited = target.connection(flags);
        let awaited = awaits.ask(&unawaited);
        let clusters = [unawaited.open(TIMEOUT)?, awaited.open(TIMEOUT)?];
        let mut zookie = String::new();
        for part in subjects.chunks(limits::SUSPENDED_PER_CALL) {
            // A failed wait ends the command, so only the last call waits by itself.
            let sent = send(
                &clusters[usize::from(done + part.len() == total)],
                target,
                part.iter().map(object_to_wire).collect(),
            )
            .await;
            zookie = sent.map_err(|failure| match done {
                0 => failure,
                _ if failure.reason() == Some("NOT_ENFORCED") => {
                    failure.hint("repeat the command to wait for all stores")
                }
                _ => failure.at(format_args!("after the first {done} of {total} subjects")),
            })?;
            done += part.len();
        }
        writes.push((awaited, zookie));
    }
    Ok(writes)
}

/// Prints the result of the `writes` of [`send_parts`], and waits for those that have not waited by themselves.
async fn finish(
    awaits: AwaitArgs,
    writes: &[(ConnectionArgs, String)],
    mut document: Value,
    text: &str,
) -> Result<Exit, Failure> {
    let ((connection, zookie), earlier) = writes.split_last().expect("a command has at least one subject");
    document["zookie"] = json!(zookie);
    awaits.all_done(earlier, connection, zookie, document, format!("{text}\nzookie: {zookie}")).await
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

fn parse_until(text: &str) -> Result<UtcTime, &'static str> {
    const FORM: &str =
        "write a time with its zone, such as 2026-12-01T10:00:00Z, or one from now, such as 30m, 12h or 7d";
    let from_now = || Timestamp::now().checked_add(parse_duration(text).filter(|it| !it.is_zero())?).ok();
    UtcTime::parse(text).or_else(|| from_now().map(UtcTime::from)).ok_or(FORM)
}

pub(super) async fn run(args: SubjectArgs) -> Result<Exit, Failure> {
    let connection = &args.connection;
    match args.command {
        SubjectCommand::Suspend { target, reason, until, shorten } => {
            let key_use = if shorten { KeyUse::RetriesThatMayShorten } else { KeyUse::Retries };
            suspend(connection, &target, reason, until, key_use).await
        }
        SubjectCommand::Resume(target) => resume(connection, &target).await,
        SubjectCommand::List { all_stores } => list(connection, all_stores).await,
    }
}

/// The subjects to suspend. A flag counts before the file, since a list may be copied to another store. Only lines like those of
/// `subject list --json` choose their own target. In an export of staff, `store` may mean something else, so a row that names another
/// store needs a flag.
async fn groups_to_suspend(connection: &ConnectionArgs, args: &TargetArgs) -> Result<Vec<Group>, Failure> {
    const OTHER_STORE: &str = "the row names another store than the command; name the store with --store or --all-stores, and \
                               keep only its rows, or rename the column `store`";
    let flags = args.target(connection);
    let (mut overruled, mut elsewhere) = (None, None);
    // The stores that rows name in other words than the command, each with its first line.
    let mut others = HashMap::new();
    let groups = args.groups(&flags, |listed| {
        let is_of_list = !listed.is_row && listed.store.is_some() && listed.origin.is_some();
        let obeyed = ListedSubject {
            store: listed.store.clone().filter(|_| is_of_list && flags.stores == Stores::One(None)),
            origin: listed.origin.clone().filter(|_| is_of_list && flags.origin.is_none()),
            ..listed.clone()
        };
        let target = flags.as_listed(&obeyed)?;
        let named = flags.as_listed(&ListedSubject { origin: None, ..listed.clone() });
        let other = named.ok().map(|named| named.stores).filter(|named| *named != target.stores);
        let mut listed = listed.clone();
        if let Some(other) = other.filter(|_| !is_of_list && !target.is_in_all_stores()) {
            others.entry(other).or_insert(listed.line);
            listed.store = None;
        }
        if !flags.as_listed(&listed).is_ok_and(|named| named == target) {
            overruled.get_or_insert(listed.line);
        }
        if target != flags {
            elsewhere.get_or_insert(listed.line);
        }
        Ok(target)
    })?;
    if let Some(path) = args.file.as_ref().filter(|_| !others.is_empty()) {
        let own = own_store(connection).await;
        let is_own = |stores: &Stores| match (stores, &own) {
            (Stores::One(Some(named)), Some(own)) => [&own.id, &own.name].contains(&&named.to_string()),
            (Stores::One(Some(named)), None) => connection.store().is_none() && named.is_default(),
            (Stores::One(None) | Stores::All, _) => false,
        };
        if let Some(line) = others.iter().filter(|(stores, _)| !is_own(stores)).map(|(_, line)| line).min() {
            return Err(subject_file::refusal(path, format!("line {line}: {OTHER_STORE}")));
        }
    }
    if let Some(line) = elsewhere {
        note(format_args!(
            "note: line {line} names its own store or origin, and is suspended there; --store overrules it"
        ));
    }
    if let Some(line) = overruled {
        note(format_args!("warning: line {line} names another store or origin; those of the command are used instead"));
    }
    Ok(groups)
}

/// The store that the calls go to; `None` if the key may not ask.
async fn own_store(connection: &ConnectionArgs) -> Option<Store> {
    let cluster = connection.open(DEFAULT_TIMEOUT).ok()?;
    cluster.read(async |node| node.stores().get_store(GetStoreRequest {}).await).await.ok()?.store
}

async fn suspend(
    connection: &ConnectionArgs,
    args: &TargetArgs,
    reason: String,
    until: Option<UtcTime>,
    key_use: KeyUse,
) -> Result<Exit, Failure> {
    let groups = groups_to_suspend(connection, args).await?;
    let end = until.map(|until| quorate_convert::from_timestamp(until.millis().unwrap_or_default()));
    let explain = |error: CallError| {
        if error.outcome_unknown() {
            Failure::from(error).hint("repeat the command: suspending twice does no harm")
        } else if error.detail("limit").as_deref() == Some("suspensions") {
            Failure::from(error).hint("`quorate subject list --all-stores` shows them")
        } else {
            explain_new_write(error)
        }
    };
    let mut answer = SuspendResponse::default();
    let mut warned_of = BTreeSet::new();
    let writes = send_parts(connection, args.awaits, &groups, async |cluster, target, subjects| {
        let (all_stores, origin) = (target.is_in_all_stores(), target.origin_name());
        let request = SuspendRequest { subjects, reason: reason.clone(), until: end, all_stores, origin };
        let sent = cluster
            .write_suspensions(&WriteKey::random(), key_use, async |node| {
                node.suspensions().suspend(request.clone()).await
            })
            .await
            .map_err(explain)?;
        for name in sent.unknown_types.into_iter().filter(|name| warned_of.insert(name.clone())) {
            let lack = if all_stores { "no store has the" } else { "this store has no" };
            note(format_args!("warning: {lack} type `{name}`; check the spelling"));
        }
        // At once: a later part may fail.
        sent.shortened.iter().for_each(warn_of_shortened);
        answer.shortened.extend(sent.shortened);
        answer.unknown_subjects.extend(sent.unknown_subjects);
        answer.longer_suspended.extend(sent.longer_suspended);
        Ok(sent.zookie)
    })
    .await?;
    let unknown: Vec<String> = answer.unknown_subjects.into_iter().map(|it| wire_object_to_text(Some(it))).collect();
    if !unknown.is_empty() && !connection.json {
        note(format_args!(
            "warning: no relationship of this store names {}; check the spelling and --store",
            unknown.join(", ")
        ));
    }
    for subject in groups.iter().filter(|it| it.target.is_in_all_stores()).flat_map(|it| &it.subjects) {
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
    let subjects: Vec<String> = groups.iter().flat_map(|it| &it.subjects).map(ToString::to_string).collect();
    let who = match subjects.as_slice() {
        [one] => format!("{one} is"),
        several => format!("{} subjects are", several.len()),
    };
    let scope = if groups.iter().all(|it| it.target.is_in_all_stores()) { " in all stores" } else { "" };
    let mut end = until.map(|until| format!(" until {until:.0}")).unwrap_or_default();
    if !longer.is_empty() {
        let why = if matches!(key_use, KeyUse::Retries) { "without --shorten," } else { "this key may not resume, so" };
        end = format!(" at least{end}\n{why} the longer suspension stays for {}", longer.join(", "));
    }
    let shortened: Vec<Value> = answer.shortened.iter().map(to_json).collect();
    let document = json!({
        "suspended": subjects,
        "unknown": unknown,
        "unknown_types": warned_of,
        "longer_suspended": longer,
        "shortened": shortened,
    });
    finish(args.awaits, &writes, document, &format!("{who} suspended{scope}{end}")).await
}

/// Names a suspension that was replaced by a shorter one, with all that is needed to restore it.
fn warn_of_shortened(Suspension { subject, reason, until, .. }: &Suspension) {
    let subject = wire_object_to_text(subject.clone());
    let end = time(*until).map_or_else(|| "without an end".to_owned(), |until| format!("until {until}"));
    note(format_args!(
        "warning: this shortens the suspension of {subject}, which was {end} (reason: {reason}); to restore it, suspend {subject} again"
    ));
}

async fn resume(connection: &ConnectionArgs, args: &TargetArgs) -> Result<Exit, Failure> {
    let flags = args.target(connection);
    let groups = args.groups(&flags, |listed| {
        const AMBIGUOUS: &str = "a column `store` or `origin` alone may mean something else; give both, or rename it";
        let target = flags.as_listed(listed)?;
        let is_ambiguous = listed.is_row && listed.store.is_some() != listed.origin.is_some();
        if is_ambiguous && target != flags { Err(AMBIGUOUS.to_owned()) } else { Ok(target) }
    })?;
    let mut answer = ResumeResponse::default();
    let writes = send_parts(connection, args.awaits, &groups, async |cluster, target, subjects| {
        let request = ResumeRequest { subjects, all_stores: target.is_in_all_stores(), origin: target.origin_name() };
        let sent = cluster
            .write_once(&WriteKey::random(), async |node| node.suspensions().resume(request.clone()).await)
            .await
            .map_err(explain_new_write)?;
        answer.ended += sent.ended;
        // An earlier call has reported as remaining what this one has ended.
        let is_ended = |it: &Suspension| {
            let is_covered = match &target.stores {
                Stores::All => it.store.is_empty(),
                Stores::One(Some(store)) => it.store == store.to_string(),
                Stores::One(None) => false,
            };
            is_covered
                && it.origin == request.origin
                && request.subjects.iter().any(|one| it.subject.as_ref() == Some(one))
        };
        answer.remaining.retain(|it| !is_ended(it) && !sent.remaining.contains(it));
        answer.remaining.extend(sent.remaining);
        Ok(sent.zookie)
    })
    .await?;
    let mut text = format!("{} ended", counted(answer.ended.into(), "suspension", "suspensions"));
    for Suspension { subject, store, origin, .. } in &answer.remaining {
        let scope = if store.is_empty() { "--all-stores".to_owned() } else { format!("--store {store}") };
        let origin = if origin.is_empty() { String::new() } else { format!(" --origin {origin}") };
        // Writing to a string cannot fail.
        let _ = write!(text, "\n{} is still suspended with {scope}{origin}", wire_object_to_text(subject.clone()));
    }
    let remaining: Vec<Value> = answer.remaining.iter().map(to_json).collect();
    finish(args.awaits, &writes, json!({ "ended": answer.ended, "remaining": remaining }), &text).await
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
            let Suspension { subject, store, origin, key, reason, since, until, actor, index: _ } = suspension;
            let or = |text: String, empty: &str| if text.is_empty() { empty.to_owned() } else { text };
            let since = time(since).unwrap_or_default();
            let until = time(until).unwrap_or_else(|| "-".to_owned());
            rows.add_row([
                wire_object_to_text(subject),
                or(store, ALL_STORES),
                since,
                until,
                key_and_actor(&key, &actor),
                or(origin, NO_ORIGIN),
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
    let Suspension { subject, store, origin, key, reason, since, index, until, actor } = suspension;
    let named = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    json!({
        "subject": wire_object_to_text(subject.clone()),
        "store": named(store),
        "origin": named(origin),
        "key": key,
        "actor": named(actor),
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
        assert_eq!(parse_until("9999-12-31T23:59:59Z").unwrap().to_string(), "9999-12-31T23:59:59Z");
        for (text, seconds) in [("90s", 90), ("30m", 1800), ("12h", 43_200), ("7d", 604_800)] {
            let before = Timestamp::now();
            let until = parse_until(text).unwrap().nearest_reading();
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

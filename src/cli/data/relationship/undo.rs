//! `quorate relationship undo`: takes back a write, or all writes of an operation.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, NodeClient};
use quorate_cli_common::consistency::{fully_consistent, parse_zookie};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::{NOTHING_WRITTEN, WriteKey, explain_new_write};
use quorate_cli_common::output::{Output, confirm, counted, note, print_answer, print_line};
use quorate_cli_common::write_record::{ReasonArgs, to_cells, to_json};
use quorate_core::model::Author;
use quorate_core::text_encoding::ShellCommand;
use quorate_validation::text_format::relationship_syntax::RelationshipText;
use quorate_wire::authzed::v1::ReflectSchemaRequest;
use quorate_wire::quorate::v1::{UndoRelationshipsRequest, UndoResult, UndoneRelationship, WriteRecord};
use serde_json::{Value, json};

use super::written_range::WrittenRange;

const EXAMPLES: &str = "\
Examples:
  quorate relationship undo $ZOOKIE --dry-run
  quorate relationship undo $ZOOKIE --reason mistake --yes
  quorate relationship undo --operation 5f0c2a9e41d7b386    all writes of an import

Pass the zookie that the write returned, not the previous zookie. An undo never gives access to someone who has none now and \
had none before the write. It also never restores a relationship that was revoked again after the write. An undo removes the \
access that the write granted; if it cannot, the last line lists the relationships that still grant that access, and the exit code is 9. So it is if the undo holds back a change that would grant new access. Undo several \
writes newest first. The command shows what it would do and asks; --yes does not ask. History must still have the write: by \
default for a day. If the command is interrupted, repeat it.";

const UNTRACED: &str = "warning: writes that changed nothing are known only from feature level 10 on, in stores of OpenFGA from \
                        11 on, and this write is older: check that nobody has revoked again what the undo gives back";
const COPIED: &str = "warning: a move has copied this write, and no traces of the writes that changed nothing at its source: \
                      check that nobody has revoked again what the undo gives back";

const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of relationships that are shown before the confirmation, and in the last line.
const SHOWN: usize = 10;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct UndoArgs {
    /// Zookie of the write, or of the last write of the operation
    #[arg(value_parser = parse_zookie, required_unless_present = "operation")]
    zookie: Option<String>,
    /// Revert all writes of this import or deletion
    #[arg(long, value_name = "ID")]
    operation: Option<String>,
    /// Zookie from before the operation, which spares the search for its first write
    #[arg(long, value_name = "ZOOKIE", value_parser = parse_zookie, requires = "operation")]
    since: Option<String>,
    /// Only show what would be done
    #[arg(long, conflicts_with_all = ["yes", "await_enforced"])]
    dry_run: bool,
    /// Revert without asking
    #[arg(long)]
    yes: bool,
    /// Also restore relationships that grant new access in combination with later writes or schemas
    #[arg(long)]
    allow_new_access: bool,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    awaits: AwaitArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: UndoArgs) -> Result<Exit, Failure> {
    let written = WrittenRange::new(&WriteKey::random());
    let cluster = written.tag(&args.reason.add_to(connection)).open(TIMEOUT)?;
    let request = UndoRelationshipsRequest {
        zookie: match args.zookie {
            Some(zookie) => zookie,
            None => latest_zookie(&cluster).await?,
        },
        operation: args.operation.unwrap_or_default(),
        since: args.since.unwrap_or_default(),
        dry_run: args.dry_run,
        cursor: String::new(),
        allow_new_access: args.allow_new_access,
    };
    if !args.dry_run && !args.yes {
        let plan = preview(&cluster, &request).await?;
        if plan.restored + plan.deleted == 0 {
            let document = plan.to_json(connection, false);
            let done = args.awaits.done(connection, &plan.zookie, document, "nothing was changed").await;
            let exit = plan.conclude(connection, true)?;
            return done.map(|_| exit);
        }
        if !may_undo()? {
            let exit = args.awaits.declined("nothing was changed")?;
            plan.conclude(connection, false)?;
            return Ok(exit);
        }
    }
    let mut output = Output::new();
    let print = |undone: UndoneRelationship| {
        if connection.json { output.json(&undone_to_json(undone)) } else { output.line(to_line(undone)) }
    };
    let tally = undo(&cluster, request, Some(&written), print).await;
    output.flush()?;
    let tally = tally.map_err(|failure| written.explain(connection, failure))?;
    tally.warn();
    let mut document = tally.to_json(connection, args.dry_run);
    let text = tally.to_text(args.dry_run);
    if args.dry_run {
        print_answer(connection.json, document, text)?;
        return tally.conclude(connection, false);
    }
    written.add_undo_command(connection, &mut document);
    let done = args.awaits.done(connection, &tally.zookie, document, format!("{text}\nzookie: {}", tally.zookie)).await;
    written.print_undo_command(connection);
    let exit = tally.conclude(connection, true)?;
    done.map(|done| if done == Exit::Done { exit } else { done })
}

/// The zookie of the latest state.
pub(super) async fn latest_zookie(cluster: &Connection) -> Result<String, Failure> {
    let request = ReflectSchemaRequest { consistency: Some(fully_consistent()), ..ReflectSchemaRequest::default() };
    let answer = cluster.read(async |node| node.schema().reflect_schema(request.clone()).await).await?;
    Ok(answer.read_at.unwrap_or_default().token)
}

/// Shows what would be done.
async fn preview(cluster: &Connection, request: &UndoRelationshipsRequest) -> Result<Tally, Failure> {
    let mut seen = 0;
    let show = |undone| {
        seen += 1;
        if seen <= SHOWN {
            note(to_line(undone));
        }
        Ok(())
    };
    let tally = undo(cluster, UndoRelationshipsRequest { dry_run: true, ..request.clone() }, None, show).await?;
    if seen > SHOWN {
        note("…  (--dry-run lists all)");
    }
    note(tally.to_text(true));
    tally.warn();
    if tally.restored + tally.deleted == 0 && tally.as_before + tally.left > 0 && tally.warning.is_none() {
        note("note: with --yes, the undo is recorded, so that no other undo brings this write back");
    }
    Ok(tally)
}

fn may_undo() -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage("nothing was changed: confirmation needs a terminal")
            .hint("add --yes to revert without confirmation"));
    }
    confirm("Revert?")
}

/// Goes through all parts, passes each relationship to `show`, and adds the parts that change something to `written`.
async fn undo(
    cluster: &Connection,
    mut request: UndoRelationshipsRequest,
    written: Option<&WrittenRange>,
    mut show: impl FnMut(UndoneRelationship) -> Result<(), Failure>,
) -> Result<Tally, Failure> {
    let mut tally = Tally::default();
    loop {
        let call = async |node: NodeClient| node.history().undo_relationships(request.clone()).await;
        let part = if request.dry_run {
            cluster.read(call).await
        } else {
            cluster.write_once(&WriteKey::random(), call).await
        };
        let changed = tally.restored + tally.deleted;
        let part = part.map_err(|error| explain(error, if request.dry_run { 0 } else { changed }))?;
        if !part.traced && !part.relationships.is_empty() {
            let is_copy = part.write.as_ref().is_some_and(|write| write.operation == format!("{:016x}", Author::MOVE));
            tally.warning = Some(if is_copy { COPIED } else { UNTRACED });
        }
        if let Some(write) = part.write.as_ref().filter(|_| !part.operation_since.is_empty()) {
            tally.rest = Some(ShellCommand::new("relationship undo --operation").arg(&write.operation));
        }
        if part.index > tally.last.0 {
            tally.writes += 1;
            tally.last = (part.index, part.write);
        }
        let passed_over = tally.as_before + tally.left;
        for undone in part.relationships {
            tally.add(&undone);
            show(undone)?;
        }
        // The traces that a later part leaves must count as those of this operation, or they would speak against its undo.
        let is_own =
            tally.restored + tally.deleted > changed || (changed > 0 && tally.as_before + tally.left > passed_over);
        if let Some(written) = written.filter(|_| !request.dry_run && is_own) {
            written.add(&part.zookie);
        }
        if part.cursor.is_empty() {
            return Ok(Tally { zookie: part.zookie, ..tally });
        }
        request.cursor = part.cursor;
    }
}

/// The failure of a part, after `done` relationships were taken back.
fn explain(error: CallError, done: u64) -> Failure {
    let is_expired = error.reason().as_deref() == Some("REVISION_EXPIRED");
    let mut failure = explain_new_write(error);
    if done > 0 {
        failure = failure.not_at(NOTHING_WRITTEN).at(format_args!("after {done} relationships were reverted"));
        failure = failure.hint("repeat the command to revert the rest");
    }
    if is_expired {
        let read = ShellCommand::new("relationship read --backup LOCATION --zookie BEFORE");
        failure.suggest(read, |read| format!("`{read}` lists them"))
    } else {
        failure
    }
}

/// What an undo has done.
#[derive(Default)]
struct Tally {
    writes: u64,
    /// The index and the record of the last of the writes.
    last: (u64, Option<WriteRecord>),
    restored: u64,
    deleted: u64,
    as_before: u64,
    left: u64,
    /// Of those left alone: the ones that would let in somebody new, and those for which that cannot be decided.
    new_access: u64,
    undecided: u64,
    /// The number of relationships that still give access which the write gave, and the first of them.
    remaining: u64,
    first_remaining: Vec<String>,
    /// The command that takes back the write's whole operation, if that has other writes.
    rest: Option<ShellCommand>,
    /// Why later writes that changed nothing may be unknown.
    warning: Option<&'static str>,
    zookie: String,
}

impl Tally {
    fn is_complete(&self) -> bool {
        self.remaining == 0 && self.rest.is_none()
    }

    fn command_for_rest(&self, connection: &ConnectionArgs) -> Option<String> {
        self.rest.clone().map(|rest| rest.store(connection.store()).to_string())
    }

    fn warn(&self) {
        if let Some(warning) = self.warning.filter(|_| self.restored + self.deleted > 0) {
            note(warning);
        }
        if self.new_access > 0 {
            note(format_args!(
                "note: {} would grant new access; undo later writes first, or add --allow-new-access if that is intended",
                counted(self.new_access, "change", "changes")
            ));
        }
    }

    fn add(&mut self, undone: &UndoneRelationship) {
        let result = undone.result();
        *match result {
            UndoResult::Restored => &mut self.restored,
            UndoResult::Deleted => &mut self.deleted,
            UndoResult::AsBefore => &mut self.as_before,
            UndoResult::ChangedSince
            | UndoResult::OwnedBySource
            | UndoResult::RefusedBySchema
            | UndoResult::NewAccess
            | UndoResult::Undecided
            | UndoResult::Unspecified => &mut self.left,
        } += 1;
        self.new_access += u64::from(result == UndoResult::NewAccess);
        self.undecided += u64::from(result == UndoResult::Undecided);
        self.remaining += u64::from(undone.remains);
        if undone.remains && self.first_remaining.len() < SHOWN {
            let relationship = RelationshipText::from_wire(undone.relationship.clone().unwrap_or_default());
            self.first_remaining.push(relationship.to_string());
        }
    }

    /// Names what remains, in the last line, and returns the exit code. `is_final` unless this was only a plan.
    fn conclude(&self, connection: &ConnectionArgs, is_final: bool) -> Result<Exit, Failure> {
        let has_failed = self.undecided > 0 && is_final;
        if has_failed {
            note(format_args!(
                "error: {} could not be decided; write each as it should be",
                counted(self.undecided, "relationship", "relationships")
            ));
        }
        if let Some(command) = self.command_for_rest(connection).filter(|_| !connection.json) {
            print_line(format_args!(
                "incomplete: this is one of several writes of an operation; to undo all: {command}"
            ))?;
        }
        if self.remaining > 0 && !connection.json {
            let more = if self.remaining > SHOWN as u64 { ", …" } else { "" };
            print_line(format_args!(
                "incomplete: access may remain, by {}: {}{more}",
                counted(self.remaining, "relationship", "relationships"),
                self.first_remaining.join(", ")
            ))?;
        }
        Ok(if has_failed {
            Exit::Failed
        } else if !self.is_complete() || self.new_access > 0 {
            Exit::Incomplete
        } else {
            Exit::Done
        })
    }

    fn to_text(&self, is_dry_run: bool) -> String {
        let Self { writes, last: (index, record), restored, deleted, as_before, left, .. } = self;
        let [time, key, reason] = to_cells(None, record.as_ref());
        let reason = if reason.is_empty() { reason } else { format!(", reason: {reason}") };
        let what = match writes {
            0 => return "no write of this operation changed a relationship".to_owned(),
            1 => "the write".to_owned(),
            _ => format!("{writes} writes, the last"),
        };
        let verb = if is_dry_run { "would be " } else { "" };
        format!(
            "{what} at index {index} (time: {time}, key: {key}{reason})\n{} {verb}restored, {deleted} deleted; \
             {as_before} unchanged, {left} skipped",
            counted(*restored, "relationship", "relationships")
        )
    }

    fn to_json(&self, connection: &ConnectionArgs, is_dry_run: bool) -> Value {
        json!({
            "dry_run": is_dry_run,
            "writes": self.writes,
            "index": self.last.0,
            "write": to_json(self.last.1.as_ref()),
            "restored": self.restored,
            "deleted": self.deleted,
            "as_before": self.as_before,
            "left": self.left,
            "new_access": self.new_access,
            "undecided": self.undecided,
            "remaining": self.remaining,
            "complete": self.is_complete(),
            "undo_operation": self.command_for_rest(connection),
            "traced": self.warning.is_none(),
            "zookie": self.zookie,
        })
    }
}

fn to_line(undone: UndoneRelationship) -> String {
    let result = undone.result();
    let detail = undone.detail;
    let remains = if undone.remains { "; access may remain" } else { "" };
    let relationship = RelationshipText::from_wire(undone.relationship.unwrap_or_default());
    match result {
        UndoResult::Restored if undone.remains => format!(
            "restore  {relationship}: it counts as a ban, but a later write revoked it; if it is a right, delete it again"
        ),
        UndoResult::Restored => format!("restore  {relationship}"),
        UndoResult::Deleted => format!("delete   {relationship}"),
        UndoResult::AsBefore => format!("leave    {relationship}: it is unchanged"),
        UndoResult::ChangedSince if detail.is_empty() => {
            format!("leave    {relationship}: it was changed since{remains}")
        }
        UndoResult::OwnedBySource => format!("leave    {relationship}: the source {detail} owns it{remains}"),
        UndoResult::ChangedSince
        | UndoResult::RefusedBySchema
        | UndoResult::NewAccess
        | UndoResult::Undecided
        | UndoResult::Unspecified => format!("leave    {relationship}: {detail}{remains}"),
    }
}

fn undone_to_json(undone: UndoneRelationship) -> Value {
    let result = undone.result().as_str_name().trim_start_matches("UNDO_RESULT_").to_ascii_lowercase();
    let mut object = RelationshipText::from_wire(undone.relationship.unwrap_or_default()).into_json();
    object["result"] = json!(result);
    object["remains"] = json!(undone.remains);
    if !undone.detail.is_empty() {
        object["detail"] = json!(undone.detail);
    }
    object
}

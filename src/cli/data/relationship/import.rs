//! `quorate relationship import`: writes a file of any size, in batches, several of them at the same time.
//!
//! Memory is limited: a thread reads and parses into a short queue, and batches are taken from it only as earlier ones
//! are answered. Answers are processed in the order of the file, so "everything up to line N is written" is always
//! true, and an interrupted import can continue with `--skip N`. If several lines describe the same relationship, the
//! last one counts.
//!
//! If a line can take access away, `import_staging` first writes all such lines as one job. Only grants are then left for the
//! batches. If the schema has restrictions, no `--skip` is suggested: a user may have been deleted since the import began, and the
//! next run would skip her ban, but write her grants.
//!
//! A batch that is refused for lack of space only grants access. Later batches may have bans, so they are still sent.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_cli_common::await_enforced::{NoWaitArgs, require_enforced};
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::{NOTHING_WRITTEN, WriteKey};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::job::{LoadJobs, StoreOrder, is_lack_of_space};
use quorate_cli_common::output::{counted, note, print_line, progress};
use quorate_cli_common::write_record::ReasonArgs;
use quorate_core::model::Tuple;
use quorate_validation::text_format::dates::DateOrder;
use quorate_validation::text_format::fields::FieldRules;
use quorate_validation::text_format::line_reader::LineError;
use quorate_wire::authzed::v1::ZedToken;
use tokio::runtime::Handle;

use super::deletion::interrupted_wait;
use super::format::{self, AddressCase, Capitals, EscapedIds, Format, RelationshipFile};
use super::import_batches;
use super::import_batches::{InFlightBatches, WrittenBatch};
use super::import_staging::{PATIENCE, StagedWrite, Staging, StagingStop, touches};
use super::import_stats::ImportStats;
use super::narrow::{self, RefusedBatch};
use super::written_range::WrittenRange;
use crate::batch_reader::{Batches, Duplicates};
use crate::value_speller::{SpelledValues, ValueSpeller};

const EXAMPLES: &str = "\
Examples:
  quorate relationship import relationships.txt
  quorate relationship import relationships.txt --skip 120000   continue, if the error suggests it
  quorate relationship read --subject-type user | quorate relationship import -
  quorate relationship import readers.csv --dry-run             list what is wrong, and write nothing

One relationship per line, optionally followed by a caveat and an expiration:
  document:readme#viewer@user:emil
  document:readme#viewer@user:emil[weekday:{\"zone\":\"UTC\"}]
  document:readme#viewer@user:emil[expiration:2030-01-01T00:00:00Z]

An expiration without a time zone is in UTC. Blank lines and lines that begin with // or # are skipped. Other formats \
are detected: the output of `relationship read --json`, the `relationships` of a validation file (up to 16 MiB), a \
backup of zed, and tables (CSV) with the columns resource_type, resource_id, relation, subject_type, subject_id and, \
if needed, subject_relation, caveat_name, caveat_context, expires_at (also as 2030-12-31 18:00 or 31.12.2030). The \
tuple files of OpenFGA's tools can be imported as well.
No check allows what neither the store before the import nor the store after it allows: the lines that can take access \
away are staged until the whole file is read, and the grants follow them. Meanwhile, TMPDIR needs room for the grants. If the import \
stops, the error says what is written, and how to continue. If several lines describe the same \
relationship, or give an attribute its one value, the last one counts. Importing a file again is safe, but it restores \
relationships that were deleted since. \
A batch with an unknown outcome is sent again with the same idempotency key, and takes effect once.";

const REPEAT: &str = "repeat the command to continue; importing the same relationships again is safe";
const MAY_BE_PUBLISHED: &str = "the lines that can take access away may still be written, all of them or none";

const TIMEOUT: Duration = Duration::from_secs(30);
/// The time to wait for open batches after a request to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ImportArgs {
    /// File with relationships; - is standard input
    file: PathBuf,
    /// Format of the file [default: detected from its content]
    #[arg(long, value_enum, value_name = "FORM")]
    format: Option<Format>,
    /// Order of day and month in dates [default: refuse a date that can mean two days]
    #[arg(long, value_enum, value_name = "ORDER")]
    dates: Option<DateOrder>,
    /// Escape what ids cannot contain: ann@example.com becomes ann=40example=2Ecom
    #[arg(long)]
    escape: bool,
    /// Put e-mail addresses, which are ids with an @, into lower case
    #[arg(long)]
    lower: bool,
    /// Skip this many lines, because an earlier import already wrote them
    #[arg(long, value_name = "LINES", default_value_t = 0)]
    skip: u64,
    /// Relationships per write
    #[arg(long, value_name = "COUNT", default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..=1000))]
    batch: u16,
    /// Writes in flight at the same time
    #[arg(long, value_name = "COUNT", default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=64))]
    in_flight: u8,
    /// Only list the lines that cannot be read, or that the schema refuses; write nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    waits: NoWaitArgs,
}

impl ImportArgs {
    fn open(&self, speller: &Arc<ValueSpeller>) -> Result<RelationshipFile, Failure> {
        let rules = FieldRules { dates: self.dates, escapes_ids: self.escape };
        let mut file = format::open(&self.file, self.format, rules, self.skip)?;
        let (speller, runtime) = (Arc::clone(speller), Handle::current());
        file.records = Box::new(SpelledValues { records: file.records, speller, dates: self.dates, runtime });
        if self.lower || self.escape {
            let capitals = if self.lower { Capitals::Lower } else { Capitals::Warn };
            file.records = Box::new(AddressCase { records: file.records, capitals });
        }
        Ok(if self.escape { RelationshipFile { records: Box::new(EscapedIds(file.records)), ..file } } else { file })
    }
}

pub(super) async fn run(connection: &ConnectionArgs, args: ImportArgs) -> Result<Exit, Failure> {
    let values = &Arc::new(ValueSpeller::new(connection));
    if args.dry_run {
        return super::import_check::run(connection, args.open(values)?).await;
    }
    let written = &WrittenRange::new(&WriteKey::random());
    let cluster = args.waits.ask(&written.tag(&args.reason.add_to(connection))).open(TIMEOUT)?;
    let RelationshipFile { mut records, mut size, unit } = args.open(values)?;
    // Listen only from here on: while the file is being opened, which may wait for a terminal or a pipe, nothing would
    // react to the request.
    let mut interrupt = Interrupt::listen()?;
    let cluster = &cluster;
    let started = Instant::now();
    let mut summary = ImportStats::new(args.skip);
    // The first batch that was refused for lack of space. Progress is counted up to it.
    let mut skipped = None;
    // Unlike the summary, this includes batches after a refused one, and the parts of a batch.
    let stored = &AtomicU64::new(0);
    let needs_wait = &AtomicBool::new(false);
    let order = interrupt.unless_interrupted(StoreOrder::if_needed(cluster, PATIENCE)).await;
    let mut last_line = args.skip;
    let mut may_skip = true;
    let jobs = &Arc::new(LoadJobs::new(cluster, PATIENCE));
    if let Some(order) = order.ok_or_else(|| stopped_in_staging(&interrupt, false))?? {
        may_skip = !order.has_restrictions();
        let mut staging = Staging::new(connection, cluster, values, jobs, order, args.skip);
        let staged = jobs.while_loading(Box::pin(staging.write(records, size, usize::from(args.batch))));
        let staged = interrupt.unless_interrupted(staged).await;
        match staged.map(|staged| staged.unwrap_or_else(|error| Err(StagingStop::Failed(error.into())))) {
            Some(Ok(StagedWrite::Nothing)) => {}
            Some(Ok(StagedWrite::Batch(sent))) => {
                needs_wait.store(sent.needs_wait, Ordering::Relaxed);
                sent.zookie.iter().for_each(|zookie| written.add(&zookie.token));
            }
            Some(Ok(StagedWrite::Job(published))) => {
                needs_wait.store(args.waits.waits(), Ordering::Relaxed);
                written.add_after(&published.zookie_before);
                written.add(&published.zookie);
            }
            Some(Err(stop)) => {
                jobs.close().await;
                return Err(with_nothing_stored(explain_staging(stop, &args, unit, &staging)));
            }
            None => {
                jobs.close().await;
                return Err(with_nothing_stored(stopped_in_staging(&interrupt, staging.has_ended)));
            }
        }
        stored.store(staging.count, Ordering::Relaxed);
        let later = staging.later_grants();
        last_line = later.last_line;
        records = Box::new(later.into_records().map_err(|error| {
            let failure = Failure::new(error.to_string());
            let failure =
                failure.and("the lines that can take access away are written, but not all grants").hint(REPEAT);
            written
                .explain(connection, failure)
                .with("relationships", staging.count)
                .with("zookie", written.last_zookie())
        })?);
        size = Some(last_line);
        (summary, skipped) = (staging.summary, staging.skipped);
        summary.set_last_line(args.skip);
    }
    let batches = Batches::from_records(records, usize::from(args.batch), Duplicates::Drop, args.skip);
    let in_flight = usize::from(args.in_flight);
    let mut window = InFlightBatches::new(batches.ahead(in_flight), in_flight, |batch| async move {
        let touch = |items: Vec<Tuple>| async move {
            let request = touches(connection, values, items).await;
            let count = request.updates.len() as u64;
            let began = Instant::now();
            let sent = if jobs.has_begun() {
                let written = |token| WrittenBatch {
                    zookie: Some(ZedToken { token }),
                    needs_wait: false,
                    took: began.elapsed(),
                    retries: 0,
                };
                jobs.write_grants(request.updates).await.map(written)
            } else {
                import_batches::send(cluster, request).await
            };
            sent.inspect(|sent| {
                stored.fetch_add(count, Ordering::Relaxed);
                needs_wait.fetch_or(sent.needs_wait, Ordering::Relaxed);
                sent.zookie.iter().for_each(|zookie| written.add(&zookie.token));
            })
        };
        let sent = narrow::send(&batch, touch).await;
        (batch, sent)
    });

    let bar = progress(size);
    let stop = loop {
        let answer = tokio::select! {
            biased;
            () = interrupt.asked() => break Some(ImportStop::Asked),
            answer = window.next() => answer,
        };
        match answer {
            None => break None,
            Some(Err(error)) => break Some(ImportStop::Line(error)),
            Some(Ok((batch, Err(refused)))) if is_lack_of_space(&refused.error) => {
                bar.set_position(batch.bytes);
                skipped.get_or_insert(refused);
            }
            Some(Ok((_, Err(refused)))) => break Some(ImportStop::Refused(refused)),
            Some(Ok((_, Ok(_)))) if skipped.is_some() => {}
            Some(Ok((batch, Ok(sent)))) => {
                bar.set_position(batch.bytes);
                summary.add(&batch, sent);
                let rate = summary.relationships() as f64 / started.elapsed().as_secs_f64().max(0.001);
                bar.set_message(format!("{} relationships, {rate:.0}/s", summary.relationships()));
            }
        }
    };
    // Open batches may be written at any moment, so wait for their results.
    window.stop();
    let mut has_no_gap = skipped.is_none() && matches!(stop, Some(ImportStop::Asked));
    let rest = async {
        while let Some(answer) = window.next().await {
            match answer {
                Ok((batch, Ok(sent))) if has_no_gap => summary.add(&batch, sent),
                _ => has_no_gap = false,
            }
        }
    };
    let is_settled = tokio::select! {
        biased;
        () = rest => true,
        () = interrupt.asked_again() => false,
        () = tokio::time::sleep(STOP_TIMEOUT) => false,
    };
    jobs.close().await;
    bar.finish_and_clear();
    let stop = match (stop, skipped) {
        (None, Some(refused)) => {
            note("all batches that can take access away are written; those that only grant were refused");
            Some(ImportStop::Refused(refused))
        }
        // A stop after a skipped batch must not let `--skip` pass that batch.
        (Some(ImportStop::Refused(later)), Some(first)) => {
            Some(ImportStop::Refused(RefusedBatch { done: first.done, has_begun: first.has_begun, ..later }))
        }
        (stop, _) => stop,
    };
    if let Some(stop) = stop {
        let count = stored.load(Ordering::Relaxed);
        let says_count = matches!(stop, ImportStop::Asked) && count == summary.relationships();
        let failure = stop.explain(&args, unit, &summary, summary.relationships() > 0, may_skip);
        let mut failure = written.explain(connection, failure);
        if count > 0 && !says_count {
            let count = counted(count, "relationship was", "relationships were");
            failure = failure.and(format_args!("in all, {count} written"));
        }
        if !is_settled {
            failure = failure.without(NOTHING_WRITTEN).and("batches that got no answer may be written too");
        }
        let failure = failure.with("relationships", count).with("zookie", written.last_zookie());
        return Err(if matches!(failure.exit(), Exit::Interrupted) {
            failure.exiting(interrupt.exit())
        } else {
            failure
        });
    }
    // The cluster may have applied the last batch of the file before an earlier one.
    if let Some(last) = written.last_zookie() {
        summary.zookie = last;
    }
    summary.set_last_line(summary.last_line().max(last_line));
    summary.expired.warn();
    let took = started.elapsed();
    if connection.json {
        let mut document = summary.json(took);
        written.add_undo_command(connection, &mut document);
        print_line(document)?;
    } else {
        print_line(summary.text(took))?;
        written.print_undo_command(connection);
    }
    if summary.relationships() == 0 && summary.last_line() == args.skip {
        let file = args.file.display();
        if args.skip > 0 {
            note(format_args!("nothing is left to import from {file}"));
        } else {
            note(format_args!("there are no relationships in {file}"));
        }
    }
    if needs_wait.load(Ordering::Relaxed) {
        tokio::select! {
            waited = require_enforced(connection, &summary.zookie) => drop(waited?),
            () = interrupt.asked() => return Err(interrupted_wait(interrupt.exit(), connection, &summary.zookie)),
        }
    }
    Ok(Exit::Done)
}

/// Adds the fields of every stopped import to a failure before the first write.
fn with_nothing_stored(failure: Failure) -> Failure {
    failure.with("relationships", 0).with("zookie", serde_json::Value::Null)
}

/// The failure after a request to stop, before any grant has followed the staged lines.
fn stopped_in_staging(interrupt: &Interrupt, has_ended: bool) -> Failure {
    let left = if has_ended { MAY_BE_PUBLISHED } else { "nothing was written" };
    Failure::with_exit(interrupt.exit(), "stopped").and(left).hint(REPEAT)
}

fn explain_staging(stop: StagingStop, args: &ImportArgs, unit: &str, staging: &Staging<'_>) -> Failure {
    let explain = |stop: ImportStop| stop.explain(args, unit, &ImportStats::new(args.skip), staging.has_records, false);
    let failure = match stop {
        StagingStop::Line(error) => explain(ImportStop::Line(error)),
        StagingStop::Refused(refused) => explain(ImportStop::Refused(refused)),
        StagingStop::Conflict(conflict) => Failure::new(format!("{unit} {}: {}", conflict.line, conflict.problem)),
        StagingStop::Failed(failure) => failure,
    };
    let failure = failure.without(NOTHING_WRITTEN);
    if staging.has_ended { failure.and(MAY_BE_PUBLISHED).hint(REPEAT) } else { failure.and("nothing was written") }
}

/// Why an import stopped.
enum ImportStop {
    /// After a request to stop.
    Asked,
    /// At a line that is not a relationship.
    Line(LineError),
    /// The cluster refused a relationship, or did not answer.
    Refused(RefusedBatch),
}

impl ImportStop {
    /// Explains the stop, with the progress in `summary`, and whether the file had a relationship before. Suggests
    /// `--skip` only if `may_skip`.
    fn explain(
        self,
        args: &ImportArgs,
        unit: &str,
        summary: &ImportStats,
        has_records: bool,
        may_skip: bool,
    ) -> Failure {
        let mut done = summary.last_line();
        let failure = match self {
            Self::Asked => {
                let count = summary.relationships();
                Failure::with_exit(Exit::Interrupted, format!("stopped after {count} relationships were written"))
            }
            Self::Line(error) => {
                let is_first = !has_records && args.format.is_none();
                let failure = Failure::usage(error.to_string());
                match error {
                    LineError::Reference { .. } if is_first => failure
                        .hint("if the file does not have one relationship per line, choose its format with --format"),
                    LineError::Encoding(_) => failure.at(format_args!("cannot read {}", args.file.display())),
                    _ => failure,
                }
            }
            Self::Refused(RefusedBatch { line, done: before, has_begun, error }) => {
                if has_begun || summary.relationships() > 0 {
                    done = done.max(before);
                }
                let failure = Failure::from(error);
                match line {
                    // It was sent by itself.
                    Some(line) => failure.not_at("updates[0]: ").at(format_args!("{unit} {line}")),
                    None if done > args.skip => failure.at(format_args!("after {unit} {done}")),
                    None => failure,
                }
            }
        };
        if done <= args.skip {
            let some = summary.relationships() > 0;
            // The written relationships are in a line that is not complete, so `--skip` cannot continue after them.
            return if some { failure.hint(REPEAT) } else { failure };
        }
        if !may_skip {
            return failure.hint(REPEAT);
        }
        failure.hint(format!(
            "everything up to {unit} {done} is written; to continue from there, repeat the command with --skip {done}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use quorate_cli_common::call_error::{CallError, CallKind};
    use tonic::{Code, Status};

    use super::*;

    #[test]
    fn a_header_does_not_count_as_written() {
        let args = ImportArgs {
            file: PathBuf::new(),
            format: None,
            dates: None,
            escape: false,
            lower: false,
            skip: 0,
            batch: 1000,
            in_flight: 8,
            dry_run: false,
            reason: ReasonArgs::default(),
            waits: NoWaitArgs::default(),
        };
        for (has_begun, is_written) in [(false, false), (true, true)] {
            let error = CallError::new(CallKind::KeyedWrite, "a:1", Status::new(Code::InvalidArgument, "said"));
            let stop = ImportStop::Refused(RefusedBatch { line: Some(2), done: 1, has_begun, error });
            let message = stop.explain(&args, "line", &ImportStats::new(0), false, true).whole();
            assert!(message.starts_with("line 2: said"), "{message}");
            assert_eq!(message.contains("everything up to line 1 is written"), is_written, "{message}");
        }
    }
}

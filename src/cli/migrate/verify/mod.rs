//! `quorate migrate verify`: checks that both sides have the same relationships and give the same answers.
//!
//! Every relationship of both sides is read, but none is kept: sums of hashes are compared. Only where sums differ, a
//! limited number of relationships is compared individually. Then both sides answer a sample of checks.
//!
//! Both sides may be in use meanwhile. Apparent differences are therefore checked again, until they disappear or the
//! time limit passes.

use std::time::{Duration, Instant};

use answers::{Answers, Sample};
use differences::Differences;
use fingerprint::Fingerprint;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, progress, table};
use quorate_convert::Zookie;
use quorate_core::model::Language;
use serde_json::json;

use super::destination::{Destination, types_of};
use super::initial_copy::prefetch;
use super::restrictions::{RestrictionArgs, RestrictionCopy};
use super::source::{Head, SourceArgs, SourceStoreArgs, problem};
use crate::source::Source;

mod answers;
mod differences;
mod fingerprint;

const EXAMPLES: &str = "\
Examples:
  quorate migrate verify --from https://spicedb.internal:50051
  quorate migrate verify --from 127.0.0.1:50051 --checks 20000 --json

Run this while `from-spicedb --follow` is running, or after it has caught up. The exit code is 0 if both sides have the \
same relationships and suspensions and give the same answers; otherwise, and during a rollout of a schema, it is 1. Differences are checked again for the time of \
--settle, since changes may still be arriving.";

/// The maximum number of differences that are printed.
const SHOWN: usize = 10;
/// The time between two comparisons of suspensions and floors that differ.
const RECHECK_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    store: SourceStoreArgs,
    /// Number of checks to compare
    #[arg(long, value_name = "COUNT", default_value_t = 2000, value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    checks: u32,
    /// How long to wait for changes that are still arriving, before they count as differences
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "10s")]
    settle: Duration,
    /// How long to retry while a server does not respond
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "1m")]
    patience: Duration,
    #[command(flatten)]
    restrictions: RestrictionArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: VerifyArgs) -> Result<Exit, Failure> {
    let source = args.source.open(&args.store)?;
    let destination = Destination::open(connection, args.patience)?;
    let sides = Sides { source: &source, endpoint: &args.source.from, here: destination.reader(), settle: args.settle };
    let head = source.head().await.map_err(|error| problem(sides.endpoint, error))?;
    let head = head.ok_or_else(|| Failure::new(format!("the source at {} has no schema", sides.endpoint)))?;
    let here = sides
        .here
        .head()
        .await?
        .ok_or_else(|| Failure::new("the cluster has no schema: nothing was migrated to it"))?;
    let same_schema = head.schema == here.schema || same_meaning(&head.schema, &here.schema);
    let has_quorate = [&head, &here].iter().any(|side| Zookie::decode(&side.token).is_ok());
    let target = Some(sides.here.connection());
    let mut copy =
        RestrictionCopy::new(source.connection(), target, Language::Spicedb, args.patience, args.restrictions);
    let restrictions = if has_quorate { restriction_differences(&mut copy, args.settle).await? } else { Vec::new() };
    let mut sample = Sample::new(args.checks as usize);
    let there = read(&sides, true, &head, args.patience, Some(&mut sample)).await?;
    // Read this side second, so that fewer changes are still on their way to it.
    let here = read(&sides, false, &here, args.patience, None).await?;
    let differences = Differences::find(&sides, &there, &here, args.patience).await?;
    let answers = Answers::compare(&sides, &head.schema, sample).await?;
    if has_quorate {
        // One may have begun meanwhile.
        copy.refuse_rollouts().await?;
        crate::store_parts::report_migration(&source.connection(), &sides.here.connection()).await;
    }
    report(connection.json, same_schema, &there, &here, &differences, &answers, &restrictions)?;
    if same_schema && differences.is_empty() && answers.differ.is_empty() && restrictions.is_empty() {
        return Ok(Exit::Done);
    }
    Err(Failure::new("the two sides differ").hint(
        "if the migration is still following the source, let it catch up and verify again; relationships that are only \
         here did not come from the source: start again with --replace",
    ))
}

/// How the suspensions and floors of the sides differ, once changes had time to arrive.
async fn restriction_differences(copy: &mut RestrictionCopy, settle: Duration) -> Result<Vec<String>, Failure> {
    copy.refuse_rollouts().await?;
    let began = Instant::now();
    loop {
        let differences = copy.differences().await?;
        if differences.is_empty() || began.elapsed() >= settle {
            return Ok(differences);
        }
        tokio::time::sleep(RECHECK_PAUSE).await;
    }
}

/// Reads all relationships of one side.
async fn read(
    sides: &Sides<'_>,
    is_source: bool,
    head: &Head,
    retry_timeout: Duration,
    mut sample: Option<&mut Sample>,
) -> Result<Fingerprint, Failure> {
    let side = if is_source { sides.source } else { sides.here };
    let mut pages = prefetch(side.export(&head.token, &types_of(&head.schema)?, None).or_later(), retry_timeout);
    let mut fingerprint = Fingerprint::new();
    let bar = progress(None);
    let name = if is_source { "there" } else { "here" };
    while let Some(page) = pages.recv().await {
        let page = page.map_err(|error| sides.explain(is_source, error))?;
        for relationship in &page.relationships {
            let hash = fingerprint.add(relationship);
            if let Some(sample) = &mut sample {
                sample.offer(hash, relationship);
            }
        }
        bar.set_message(format!("{} relationships {name}", fingerprint.count()));
    }
    bar.finish_and_clear();
    Ok(fingerprint)
}

/// Whether two stores of Quorate have the same relationships, each at exactly its token, unless a floor demands a later state.
pub(super) async fn are_equal(
    sides: [(&Source, &str); 2],
    schema: &str,
    retry_timeout: Duration,
) -> Result<bool, Failure> {
    // Not compared: single attributes, whose copies may be newer, and what may expire between the two reads.
    let attributes = &crate::single_attributes::SingleAttributes::new(schema, sides[0].0, retry_timeout)?;
    let soon = jiff::Timestamp::now().as_second() + 3600;
    let bar = &progress(sides[0].0.size.map(|size| 2 * size)).with_message("comparing");
    let [there, here] = sides.map(|(side, token)| async move {
        let (mut pages, mut fingerprint) =
            (prefetch(side.export(token, &[], None).or_later(), retry_timeout), Fingerprint::new());
        while let Some(page) = pages.recv().await.transpose()? {
            let lasting =
                page.relationships.iter().filter(|it| it.optional_expires_at.is_none_or(|at| at.seconds > soon));
            lasting.filter(|it| attributes.attribute_of(it).is_none()).for_each(|it| _ = fingerprint.add(it));
            bar.inc(page.relationships.len() as u64);
        }
        Ok::<_, Failure>(fingerprint)
    });
    let (there, here) = tokio::try_join!(there, here)?;
    Ok(there.differing(&here).is_empty())
}

/// Whether two schemas differ only in their layout.
fn same_meaning(one: &str, other: &str) -> bool {
    use quorate_core::schema::{diff, spicedb::parse};
    match (parse(one), parse(other)) {
        (Ok(one), Ok(other)) => diff(&one, &other).is_ok_and(|changes| changes.is_empty()),
        _ => false,
    }
}

fn report(
    as_json: bool,
    same_schema: bool,
    there: &Fingerprint,
    here: &Fingerprint,
    differences: &Differences,
    answers: &Answers,
    restrictions: &[String],
) -> Result<(), Failure> {
    let mut output = Output::new();
    let types: std::collections::BTreeSet<&String> = there.types().chain(here.types()).collect();
    if as_json {
        let types: Vec<_> = types
            .iter()
            .map(|name| json!({ "type": name, "source": there.count_of(name), "here": here.count_of(name) }))
            .collect();
        output.json(&json!({
            "same_schema": same_schema,
            "relationships": { "source": there.count(), "here": here.count(), "types": types },
            "differences": {
                "only_source": differences.only_source, "only_here": differences.only_here, "more": differences.more,
            },
            "restrictions": restrictions,
            "checks": { "compared": answers.compared, "without_answer": answers.without_answer, "differ": answers.differ },
        }))?;
        return output.flush();
    }
    output.line(if same_schema { "schema: the same" } else { "schema: NOT the same" })?;
    let mut counts = table(&["TYPE", "SOURCE", "HERE"]);
    counts.add_rows(
        types.iter().map(|name| [(*name).clone(), there.count_of(name).to_string(), here.count_of(name).to_string()]),
    );
    counts.add_row(["all".to_owned(), there.count().to_string(), here.count().to_string()]);
    output.table(&counts)?;
    match (differences.is_empty(), differences.settled) {
        (true, 0) => output.line("relationships: the same")?,
        (true, settled) => output.line(format_args!("relationships: the same, once {settled} had arrived"))?,
        (false, _) => output.line("relationships: NOT the same")?,
    }
    for (side, texts) in [("only there", &differences.only_source), ("only here", &differences.only_here)] {
        for text in texts.iter().take(SHOWN) {
            output.line(format_args!("  {side}: {text}"))?;
        }
        if texts.len() > SHOWN {
            output.line(format_args!("  {side}: {} more", texts.len() - SHOWN))?;
        }
    }
    if differences.more {
        output.line("  and more, which were not compared one by one")?;
    }
    if !restrictions.is_empty() {
        output.line(format_args!("suspensions and floors: NOT the same, in {} cases", restrictions.len()))?;
    }
    for text in restrictions.iter().take(SHOWN) {
        output.line(format_args!("  {text}"))?;
    }
    let Answers { compared, without_answer, differ } = answers;
    let standing = if differ.is_empty() { "the same" } else { "NOT the same" };
    output.line(format_args!(
        "answers to {compared} checks: {standing} ({without_answer} without an answer on a side)"
    ))?;
    for text in differ.iter().take(SHOWN) {
        output.line(format_args!("  {text}"))?;
    }
    output.flush()
}

// The two sides that are compared.

/// The two sides of the comparison.
pub(super) struct Sides<'a> {
    pub(super) source: &'a Source,
    /// The address of the source, as the user named it.
    pub(super) endpoint: &'a str,
    pub(super) here: &'a Source,
    pub(super) settle: Duration,
}

impl Sides<'_> {
    /// Explains an error of one side.
    pub(super) fn explain(&self, is_source: bool, error: CallError) -> Failure {
        if is_source { problem(self.endpoint, error) } else { error.into() }
    }
}

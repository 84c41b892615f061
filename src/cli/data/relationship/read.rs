//! `quorate relationship read`: relationships that match a filter, or all.
//!
//! On a terminal, it prints a table; otherwise one relationship per line, which `quorate relationship import` can read.

mod unknown_values;

use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::complete_store::require_complete;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT, NO_TIME_LIMIT, arriving};
use quorate_cli_common::consistency::{ConsistencyArgs, exported_at};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::job::Gates;
use quorate_cli_common::output::{Output, is_terminal, note, table};
use quorate_core::model::limits;
use quorate_validation::text_format::plain_values;
use quorate_validation::text_format::relationship_syntax::RelationshipText;
use quorate_wire::authzed::v1::{
    Cursor, ExportBulkRelationshipsRequest, ReadRelationshipsRequest, ReadRelationshipsResponse, Relationship,
};
use tonic::Status;

use self::unknown_values::UnknownValues;
use super::export_warnings::warn_of_suspensions;
use super::filter::FilterArgs;

const EXAMPLES: &str = "\
Examples:
  quorate relationship read --resource-type document
  quorate relationship read --resource-type document --resource-id readme --relation viewer --json
  quorate relationship read --subject-type user --subject-id emil --consistency full
  quorate relationship read --resource-type document > documents.txt
  quorate relationship read --resource-type folder --consistency exact --zookie $ZOOKIE > folders.txt
  quorate relationship read --all > relationships.txt

On a terminal, a short list is a table. Otherwise, each relationship is on its own line, as `import` reads it. All \
relationships in a list come from the same state. Its zookie is printed on standard error; use it with `exact` to read \
another list from the same state.";

/// The maximum number of rows in a table, which must all be known before the first one is printed.
const LONGEST_TABLE: usize = 1000;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReadArgs {
    #[command(flatten)]
    filter: FilterArgs,
    /// All relationships of the store, instead of those that match a filter
    #[arg(long, conflicts_with = "FilterArgs")]
    all: bool,
    /// Maximum number of results
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    #[command(flatten)]
    consistency: ConsistencyArgs,
}

impl ReadArgs {
    /// With `--all`, the request has no filter.
    fn request(&self) -> Result<ReadRelationshipsRequest, Failure> {
        let relationship_filter = self.filter.to_wire().filter(|_| !self.all);
        if relationship_filter.is_none() && !self.all {
            return Err(Failure::usage("add a filter, for example --resource-type document, or --all"));
        }
        // Servers accept limits only up to a maximum. For a higher one, request everything and stop here.
        let limit =
            self.limit.and_then(|limit| u32::try_from(limit).ok()).filter(|l| *l as usize <= limits::READ_LIMIT);
        Ok(ReadRelationshipsRequest {
            consistency: self.consistency.to_wire()?,
            relationship_filter,
            optional_limit: limit.unwrap_or(0),
            optional_cursor: None,
        })
    }
}

/// Relationships as they arrive, with the zookie of their state if it is known, and the cursor after them.
type Pages = BoxStream<'static, Result<(Option<String>, Vec<Relationship>, Option<Cursor>), Status>>;

/// Begins the stream, or continues it after a cursor, which also fixes the state that is read.
async fn open(
    cluster: &Connection,
    request: ReadRelationshipsRequest,
    optional_cursor: Option<Cursor>,
) -> Result<Pages, CallError> {
    if request.relationship_filter.is_some() {
        return matching(cluster, ReadRelationshipsRequest { optional_cursor, ..request }).await;
    }
    let consistency = request.consistency;
    all(cluster, ExportBulkRelationshipsRequest { consistency, optional_cursor, ..Default::default() }).await
}

async fn matching(cluster: &Connection, request: ReadRelationshipsRequest) -> Result<Pages, CallError> {
    let stream = cluster.read(async |node| node.permissions().read_relationships(request.clone()).await);
    let page = |one: ReadRelationshipsResponse| {
        (one.read_at.map(|zookie| zookie.token), Vec::from_iter(one.relationship), one.after_result_cursor)
    };
    Ok(stream.await?.map_ok(page).boxed())
}

async fn all(cluster: &Connection, request: ExportBulkRelationshipsRequest) -> Result<Pages, CallError> {
    let begun = cluster.read(async |node| {
        let response = node.permissions().export_bulk_relationships(request.clone()).await?;
        let zookie = exported_at(response.metadata());
        Ok(response.map(|stream| (zookie, stream)))
    });
    let (zookie, stream) = begun.await?;
    Ok(stream.map_ok(move |page| (zookie.clone(), page.relationships, page.after_result_cursor)).boxed())
}

pub(super) async fn run(connection: &ConnectionArgs, mut args: ReadArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    args.filter.spell(connection).await?;
    let cluster = connection.open(NO_TIME_LIMIT)?;
    let request = args.request()?;
    if args.all {
        require_complete(&connection.open(DEFAULT_TIMEOUT)?).await?;
    }
    let mut pages = arriving(open(&cluster, request.clone(), None)).await?;
    let mut cursor: Option<Cursor> = None;
    let mut interrupt = Interrupt::listen()?;
    let mut listing = Listing::new(connection.json);
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut zookie = None;
    let mut count = 0u64;
    let mut unknown = (args.all && args.limit.is_none()).then(UnknownValues::default);
    while left > 0 && !listing.output.is_abandoned() {
        let page = arriving(async {
            loop {
                match pages.try_next().await.map_err(CallError::in_stream) {
                    // A restart or a rotation of CAs closes connections. Each cursor is tried once, so the attempts end.
                    Err(error) if error.another_may_answer() && cursor.is_some() => {
                        pages = open(&cluster, request.clone(), cursor.take()).await?;
                        note("the read was interrupted and continues");
                    }
                    page => break page,
                }
            }
        });
        let Some(page) = interrupt.unless_interrupted(page).await else {
            listing.finish()?;
            let stopped = format!("stopped after {count} relationships; there are more");
            return Err(Failure::with_exit(interrupt.exit(), stopped));
        };
        let Some((at, relationships, after)) = page? else { break };
        (zookie, cursor) = (zookie.or(at), after);
        for relationship in relationships.into_iter().take(usize::try_from(left).unwrap_or(usize::MAX)) {
            if let Some(unknown) = &mut unknown
                && let Some(marker) = unknown.marker_before(Some(&relationship), &cluster).await
            {
                listing.add(RelationshipText::from_wire(marker))?;
            }
            listing.add(RelationshipText::from_wire(relationship))?;
            (count, left) = (count + 1, left - 1);
        }
    }
    if let Some(unknown) = &mut unknown
        && let Some(marker) = unknown.marker_before(None, &cluster).await
    {
        listing.add(RelationshipText::from_wire(marker))?;
    }
    listing.finish()?;
    if args.all {
        let store = connection.open(DEFAULT_TIMEOUT)?;
        if Gates::contain(&store, DEFAULT_TIMEOUT, zookie.as_deref().unwrap_or_default()).await? {
            return Err(Failure::new(
                "the list is of a state in which a job had written only some of its restrictions",
            )
            .hint("discard the output, and read a later state"));
        }
        warn_of_suspensions(connection, &cluster).await;
    }
    if let Some(zookie) = zookie {
        note(format_args!("zookie: {zookie}"));
    }
    Ok(Exit::Done)
}

/// Prints relationships as a table, or as lines if there are too many.
struct Listing {
    output: Output,
    as_json: bool,
    rows: Option<Vec<RelationshipText>>,
}

impl Listing {
    fn new(as_json: bool) -> Self {
        Self { output: Output::new(), as_json, rows: (is_terminal() && !as_json).then(Vec::new) }
    }

    fn add(&mut self, row: RelationshipText) -> Result<(), Failure> {
        let Some(rows) = &mut self.rows else {
            return self.line(row);
        };
        rows.push(row);
        if rows.len() > LONGEST_TABLE {
            for row in std::mem::take(&mut self.rows).unwrap_or_default() {
                self.line(row)?;
            }
        }
        Ok(())
    }

    fn line(&mut self, row: RelationshipText) -> Result<(), Failure> {
        if self.as_json {
            return self.output.json(&row.into_json());
        }
        self.output.line(row)
    }

    fn finish(mut self) -> Result<(), Failure> {
        match self.rows.take() {
            Some(rows) if rows.is_empty() => self.output.line("no relationships match")?,
            Some(rows) => {
                let mut listed = table(&["RESOURCE", "RELATION", "SUBJECT"]);
                listed.add_rows(rows.into_iter().map(|row| {
                    let limits = row.limits();
                    [row.resource, row.relation, plain_values::shown(&row.subject) + &limits]
                }));
                self.output.table(&listed)?;
            }
            None => {}
        }
        self.output.flush()
    }
}

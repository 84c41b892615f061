//! `quorate relationship move`: moves all relationships of a relation to other relations, while applications keep writing.

use std::time::Duration;

use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{counted, note, print_answer, progress};
use quorate_cli_common::write_record::ReasonArgs;
use quorate_core::model::{RelationName, TypeName};
use quorate_validation::text_format::relationship_syntax::{RelationshipText, parse_relation, parse_type};
use quorate_wire::quorate::v1::{MoveRelationRequest, UnmovedRelationship};
use serde_json::json;

const EXAMPLES: &str = "\
Examples:
  quorate relationship move org member --to staff --dry-run
  quorate relationship move org member --to staff
  quorate relationship move document editor --to writer --to publisher

Each relationship moves atomically to all targets, with its caveat, expiration, author and reason. The command is refused \
unless the schema has `member + staff` wherever it has one of them, so that no permission changes. Before the move, make \
applications write the target, and delete from both relations in one write.

The command can be interrupted and repeated. It exits with 1 if relationships are left, for example because a target has the \
same subject with another caveat.";

const TIMEOUT: Duration = Duration::from_secs(60);
/// How often the relation is read at most, if applications keep writing to it.
const MAX_PASSES: usize = 10;
/// The most unmoved relationships that are named.
const SHOWN: usize = 20;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct MoveArgs {
    /// The resource type
    #[arg(value_name = "TYPE", value_parser = parse_type)]
    resource_type: TypeName,
    /// The relation that loses its relationships
    #[arg(value_parser = parse_relation)]
    relation: RelationName,
    /// A relation that gets them; repeat the flag to split a role
    #[arg(long = "to", value_name = "RELATION", value_parser = parse_relation, required = true)]
    targets: Vec<RelationName>,
    /// Only show what would be moved
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    reason: ReasonArgs,
}

/// The result of reading the whole relation once.
#[derive(Default)]
struct Pass {
    moved: u64,
    deferred: u64,
    unmoved: u64,
    examples: Vec<UnmovedRelationship>,
    zookie: String,
}

pub(super) async fn run(connection: &ConnectionArgs, args: MoveArgs) -> Result<Exit, Failure> {
    let cluster = args.reason.add_to(connection).open(TIMEOUT)?;
    let request = MoveRelationRequest {
        resource_type: args.resource_type.to_string(),
        relation: args.relation.to_string(),
        targets: args.targets.iter().map(ToString::to_string).collect(),
        cursor: String::new(),
        dry_run: args.dry_run,
    };
    let bar = progress(None);
    let report = |count| {
        bar.inc(count);
        bar.set_message(counted(bar.position(), "relationship", "relationships"));
    };
    let (mut moved, mut passes) = (0, 0);
    // Only a pass that finds nothing to move shows that no relationship was written behind its cursor.
    let (last, is_settled) = loop {
        let pass = move_all(&cluster, request.clone(), &report).await?;
        moved += pass.moved;
        passes += 1;
        let is_settled = args.dry_run || pass.moved + pass.deferred == 0;
        if is_settled || passes == MAX_PASSES {
            break (pass, is_settled);
        }
    };
    bar.finish_and_clear();

    for UnmovedRelationship { relationship, reason } in last.examples {
        note(format_args!("not moved: {}: {reason}", RelationshipText::from_wire(relationship.unwrap_or_default())));
    }
    let verb = if args.dry_run { "would be moved" } else { "moved" };
    let text = format!("{} {verb}\nzookie: {}", counted(moved, "relationship", "relationships"), last.zookie);
    let document = json!({ "moved": moved, "unmoved": last.unmoved, "zookie": last.zookie });
    let done = print_answer(connection.json, document, text)?;
    let source = format!("{}#{}", args.resource_type, args.relation);
    if !is_settled {
        return Err(Failure::new(format!("an application or an unfinished job keeps writing to {source}")).hint(
            "make all applications write the target instead, let imports and deletions end, and repeat the command",
        ));
    }
    if last.unmoved > 0 {
        return Err(Failure::new(format!(
            "{} cannot leave {source}",
            counted(last.unmoved, "relationship", "relationships")
        ))
        .hint("correct each cause, or delete the relationship that you do not want, and repeat the command"));
    }
    Ok(done)
}

/// Moves page after page, and tells `report` how many relationships each page has moved.
async fn move_all(
    cluster: &Connection,
    mut request: MoveRelationRequest,
    report: impl Fn(u64),
) -> Result<Pass, Failure> {
    let mut pass = Pass::default();
    loop {
        // Retried like a read: a repetition moves only what is still in the source.
        let page = cluster.read(async |node| node.relations().move_relation(request.clone()).await).await?;
        report(page.moved);
        pass.moved += page.moved;
        pass.deferred += page.deferred;
        pass.unmoved += page.unmoved.len() as u64;
        let room = SHOWN - pass.examples.len();
        pass.examples.extend(page.unmoved.into_iter().take(room));
        pass.zookie = page.zookie;
        if page.cursor.is_empty() {
            return Ok(pass);
        }
        request.cursor = page.cursor;
    }
}

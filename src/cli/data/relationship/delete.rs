//! `quorate relationship delete`: deletes the named relationships together, or, after confirmation, all that match a
//! filter.
//!
//! For a write, the protocol does not report what changed; for a deletion by filter, it reports the number of
//! relationships. So a single relationship is deleted by a filter that matches only this one: a user must notice a
//! mistyped revocation.

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::IdempotencyKeyArgs;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::note;
use quorate_cli_common::write_record::ReasonArgs;
use quorate_core::model::Tuple;
use quorate_core::text_encoding::shell_word;
use quorate_validation::text_format::relationship_syntax::{RelationshipText, parse_tuple};
use quorate_wire::authzed::v1::RelationshipFilter;
use quorate_wire::authzed::v1::relationship_update::Operation;
use serde_json::json;

use self::impossible::refuse_impossible;
use super::deletion::{
    DeleteResult, TIMEOUT, at_once, conclude, confirm_deletion, delete, delete_absent, interrupted_wait, matching,
    step_of,
};
use super::disambiguation::{disambiguate, first, only};
use super::filter::FilterArgs;
use super::written_range::WrittenRange;
use super::{owned, write};
use crate::value_speller::ValueSpeller;

mod impossible;

const EXAMPLES: &str = "\
Examples:
  quorate relationship delete document:readme#viewer@user:emil
  quorate relationship delete document:readme#viewer@user:emil --await-enforced
  quorate relationship delete --resource-type document --resource-id readme
  quorate relationship delete --subject-type user --subject-id emil --yes
  quorate relationship delete --subject-type user --subject-id emil --skip-owned

For a single relationship, the output says whether it existed. Several relationships are deleted together, and missing \
ones are ignored. A relationship that a schema in SpiceDB's language cannot hold is an error.

With a filter, the command shows how many relationships match and asks before it deletes them; --yes deletes without \
asking. Up to 100,000 are deleted in one write, which can hold up other requests for seconds. More, or any number \
with --in-steps, are deleted in steps, as a job if bans can match. If that is interrupted, repeat the command to delete the rest. \
The command prints the previous zookie, and how to undo the deletion.

If a source owns one of the relationships, none is deleted. With --skip-owned the others are, grants before bans, \
and the output names those that stay. A filter is sent even if nothing matches, so that no later undo restores a matching \
relationship.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DeleteArgs {
    /// resource#relation@subject, for example document:readme#viewer@user:emil
    #[arg(
        value_name = "RELATIONSHIP",
        value_parser = parse_tuple,
        required_unless_present = "FilterArgs",
        conflicts_with_all = ["FilterArgs", "yes"]
    )]
    relationships: Vec<Tuple>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Delete all matching relationships without asking
    #[arg(long)]
    yes: bool,
    /// Skip the relationships that a source owns, and list them
    #[arg(long, conflicts_with = "idempotency_key")]
    skip_owned: bool,
    /// Delete in many small writes, between which other requests are served, instead of in one transaction
    #[arg(long, conflicts_with_all = ["relationships", "skip_owned"])]
    in_steps: bool,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    key: IdempotencyKeyArgs,
    #[command(flatten)]
    awaits: AwaitArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, mut args: DeleteArgs) -> Result<Exit, Failure> {
    args.filter.spell(connection).await?;
    let filter = args.filter.to_wire();
    let exit = delete_matches(connection, args).await?;
    if let Some(own) = filter.and_then(of_subject_itself) {
        note_own_relationships(connection, own).await;
    }
    Ok(exit)
}

/// If `filter` is for all that one subject has: the filter for the relationships whose resource that subject is.
fn of_subject_itself(mut filter: RelationshipFilter) -> Option<RelationshipFilter> {
    let subject = filter.optional_subject_filter.take()?;
    (filter == RelationshipFilter::default() && !subject.optional_subject_id.is_empty()).then(|| RelationshipFilter {
        resource_type: subject.subject_type,
        optional_resource_id: subject.optional_subject_id,
        ..RelationshipFilter::default()
    })
}

/// Says that a subject keeps its attributes, which can give access by themselves. The deletion has succeeded, so this says
/// nothing if the key may not read them.
async fn note_own_relationships(connection: &ConnectionArgs, own: RelationshipFilter) {
    let Ok(cluster) = connection.open(DEFAULT_TIMEOUT) else { return };
    let Ok(Some(example)) = first(&cluster, own.clone()).await else { return };
    let RelationshipFilter { resource_type, optional_resource_id: id, .. } = own;
    note(format_args!(
        "note: the attributes and other relationships of {resource_type}:{id} itself stay, and may give access, such as {}; \
         --resource-type {} --resource-id {} deletes them",
        RelationshipText::from_wire(example),
        shell_word(&resource_type),
        shell_word(&id)
    ));
}

async fn delete_matches(flags: &ConnectionArgs, args: DeleteArgs) -> Result<Exit, Failure> {
    let key = args.key.key();
    let written = WrittenRange::new(&key);
    let connection = &written.tag(&args.reason.add_to(flags));
    let named = disambiguate(connection, ValueSpeller::new(connection).spell(args.relationships).await?).await?;
    if args.skip_owned {
        refuse_impossible(flags, &named).await?;
        let filters = named.iter().map(|tuple| only(&tuple.key)).chain(args.filter.to_wire_of_full_parts()?).collect();
        return owned::delete_others(connection, filters, args.yes || !named.is_empty(), &written, args.awaits).await;
    }
    let filter = match named.as_slice() {
        [] => args
            .filter
            .to_wire_of_full_parts()?
            .ok_or_else(|| Failure::usage("add at least one filter, for example --resource-type document"))?,
        [tuple] => only(&tuple.key),
        several => return write::write(connection, several, &key, args.awaits, Operation::Delete).await,
    };
    let is_named = !named.is_empty();
    let timeout = if is_named { DEFAULT_TIMEOUT } else { TIMEOUT };
    // With many steps, the individual ones do not wait for the enforcement points; the command waits once at the end.
    let steps = connection.open(timeout)?;
    let connection = &args.awaits.ask(connection);
    let cluster = connection.open(timeout)?;
    if !is_named && !args.yes {
        let (count, examples) = matching(&steps, &filter).await?;
        if count == 0 {
            let zookie = delete_absent(&cluster, &filter).await?;
            note("no relationships match");
            let document = json!({ "zookie": zookie, "deleted": 0, "complete": true });
            return args.awaits.done(connection, &zookie, document, "nothing was deleted").await;
        }
        if !confirm_deletion(count, &examples)? {
            return args.awaits.declined("nothing was deleted");
        }
    }
    let mut interrupt = Interrupt::listen()?;
    let asked_to_stop = async {
        interrupt.asked().await;
        interrupt.exit()
    };
    let (receiver, request) =
        if args.in_steps { (&steps, step_of(at_once(filter))) } else { (&cluster, at_once(filter)) };
    let deleted = delete(receiver, &steps, request, &key, &written, asked_to_stop).await;
    let deleted = deleted.map_err(|failure| match failure.reason() {
        Some("RELATION_OWNED") if !is_named => failure.hint("add --skip-owned to delete the others"),
        Some(_) | None => failure,
    });
    let DeleteResult { count, zookie, cut_short } = deleted.map_err(|failure| written.explain(connection, failure))?;
    // Only now, so that a revocation needs no further call.
    if count == 0 {
        refuse_impossible(flags, &named).await?;
    }
    let mut document = json!({ "zookie": zookie, "deleted": count, "complete": cut_short.is_none() });
    written.add_undo_command(connection, &mut document);
    let why = if is_named && count == 0 { ": it did not exist" } else { "" };
    let noun = if count == 1 { "relationship" } else { "relationships" };
    let text = format!("{count} {noun} deleted{why}\nzookie: {zookie}");
    let waited = tokio::select! {
        // First, since it prints the result before it waits.
        biased;
        done = args.awaits.done(connection, &zookie, document, text) => done,
        // Once this process listens for signals, none of them ends it by itself.
        () = interrupt.asked_again() => Err(interrupted_wait(interrupt.exit(), connection, &zookie)),
    };
    written.print_undo_command(connection);
    conclude(waited, cut_short)
}

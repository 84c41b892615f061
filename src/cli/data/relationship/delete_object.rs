//! `quorate relationship delete-object`: deletes all relationships of an object in one write, and warns about lifted bans.

use std::io::{self, IsTerminal as _};

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::IdempotencyKeyArgs;
use quorate_cli_common::output::{confirm, counted, note, print_answer};
use quorate_cli_common::write_record::ReasonArgs;
use quorate_core::model::ObjectRef;
use quorate_validation::text_format::relationship_syntax::{object_to_wire, parse_object};
use quorate_wire::quorate::v1::{DeleteObjectRequest, DeleteObjectResponse, LiftedRestriction};
use serde_json::{Value, json};

use super::deletion::TIMEOUT;
use super::written_range::WrittenRange;

const EXAMPLES: &str = "\
Examples:
  quorate relationship delete-object user:emil
  quorate relationship delete-object group:eng --dry-run
  quorate relationship delete-object user:emil --yes --await-enforced

One atomic write deletes the relationships and attributes of the object, and the relationships whose subject is the object or \
one of its usersets. Bans are deleted too, which may give access: the command warns about them. Suspensions stay.

If there are more than 100,000 relationships, or if a source owns one of them, none is deleted. The id stays in the history \
for its retention period; `quorate cluster compact` then removes it from the disks.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DeleteObjectArgs {
    /// type:id, for example user:emil
    #[arg(value_name = "OBJECT", value_parser = parse_object)]
    object: ObjectRef,
    /// Delete without asking
    #[arg(long)]
    yes: bool,
    /// Only show what would be deleted
    #[arg(long, conflicts_with_all = ["yes", "await_enforced"])]
    dry_run: bool,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    key: IdempotencyKeyArgs,
    #[command(flatten)]
    awaits: AwaitArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: DeleteObjectArgs) -> Result<Exit, Failure> {
    let request = |dry_run| DeleteObjectRequest { object: Some(object_to_wire(&args.object)), dry_run };
    let mut confirmed = Vec::new();
    if !args.yes {
        let cluster = connection.open(TIMEOUT)?;
        let plan = cluster.read(async |node| node.objects().delete_object(request(true)).await).await?;
        let text = format!("{} would be deleted", counted(plan.deleted, "relationship", "relationships"));
        warn(&plan);
        if args.dry_run {
            return print_answer(connection.json, to_json(&plan), text);
        }
        note(text);
        if !io::stdin().is_terminal() {
            return Err(Failure::usage("nothing was deleted: confirmation needs a terminal")
                .hint("add --yes to delete them without confirmation"));
        }
        if !confirm("Delete?")? {
            return args.awaits.declined("nothing was deleted");
        }
        confirmed = plan.lifted_restrictions;
    }
    let key = args.key.key();
    let written = WrittenRange::new(&key);
    let connection = &args.awaits.ask(&written.tag(&args.reason.add_to(connection)));
    let cluster = connection.open(TIMEOUT)?;
    let answer = cluster.write_once(&key, async |node| node.objects().delete_object(request(false)).await).await;
    let answer = answer.map_err(|error| key.explain(error))?;
    if answer.restrictions_unknown || answer.lifted_restrictions != confirmed {
        warn(&answer);
    }
    if answer.deleted > 0 {
        written.add(&answer.zookie);
    }
    let mut document = to_json(&answer);
    written.add_undo_command(connection, &mut document);
    let text =
        format!("{} deleted\nzookie: {}", counted(answer.deleted, "relationship", "relationships"), answer.zookie);
    let done = args.awaits.done(connection, &answer.zookie, document, text).await;
    written.print_undo_command(connection);
    done
}

fn warn(answer: &DeleteObjectResponse) {
    if answer.restrictions_unknown {
        note("warning: it is unknown whether the deletion lifted bans");
    }
    for LiftedRestriction { relation, count } in &answer.lifted_restrictions {
        let relationships = counted(*count, "relationship", "relationships");
        note(format_args!("warning: {relation} can deny access, so deleting {relationships} there may give access"));
    }
}

fn to_json(answer: &DeleteObjectResponse) -> Value {
    let lifted = answer.lifted_restrictions.iter().map(|it| json!({ "relation": it.relation, "count": it.count }));
    json!({
        "zookie": answer.zookie,
        "deleted": answer.deleted,
        "lifted_restrictions": lifted.collect::<Vec<_>>(),
        "restrictions_unknown": answer.restrictions_unknown,
    })
}

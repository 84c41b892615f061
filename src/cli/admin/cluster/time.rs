//! `quorate cluster confirm-time` and `repair-time`: the operator's commands after a jump of the system clocks.
//!
//! After a jump, a node distrusts its clock: it allows only what is allowed at both the old and the new time.
//! `confirm-time` declares the new time right. `repair-time` rolls the log's time back after wrong clocks moved it
//! ahead.

use std::time::Duration;

use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{counted, print_answer};
use quorate_wire::quorate::v1::{ConfirmTimeRequest, RepairTimeRequest, RevivedRelationship};
use serde_json::{Value, json};

pub(super) const CONFIRM_EXAMPLES: &str = "\
Examples:
  quorate cluster confirm-time --endpoint node-1:50051

After its system clock jumps, a node does not know whether the old or the new time is right. For an hour, the node allows only \
what is allowed at both times, and `quorate cluster status` shows a warning. If the new time is right, this command ends the \
wait on every member whose clock agrees with that of the node that you ask. Relationships and suspensions then expire by the \
new time.";

const REPAIR_EXAMPLES: &str = "\
Examples:
  quorate cluster repair-time --dry-run    list what would be valid again
  quorate cluster repair-time

Use this when wrong clocks have moved the log's time ahead, after you have corrected the clocks of all voters. Any node \
accepts this command. Relationships that had expired only by the wrong time become valid again; suspensions that have ended \
stay ended. Afterwards, queries for a time before the repair are refused.";

/// Long enough to read millions of expirations.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, clap::Args)]
#[command(after_help = REPAIR_EXAMPLES)]
pub(super) struct RepairArgs {
    /// Change nothing, and list the relationships that would be valid again
    #[arg(long)]
    pub(super) dry_run: bool,
}

fn text_of(time: Option<impl ToString>) -> String {
    time.map(|time| time.to_string()).unwrap_or_default()
}

pub(super) async fn confirm(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster.write(async |node| node.cluster().confirm_time(ConfirmTimeRequest {}).await).await?;
    let time = text_of(answer.time);
    let mut lines = vec![format!("it is {time}")];
    if answer.confirmed.is_empty() {
        lines.push("no node distrusted that".to_owned());
    }
    for (nodes, what) in [
        (&answer.confirmed, "follows its clock now"),
        (&answer.differing, "has another time: correct its clock, or ask that node"),
        (&answer.unanswered, "did not answer"),
    ] {
        lines.extend(nodes.iter().map(|id| format!("node {id} {what}")));
    }
    let document = json!({
        "time": time,
        "confirmed": answer.confirmed,
        "differing": answer.differing,
        "unanswered": answer.unanswered,
    });
    print_answer(connection.json, document, lines.join("\n"))
}

pub(super) async fn repair(connection: &ConnectionArgs, RepairArgs { dry_run }: RepairArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(REPAIR_TIMEOUT)?;
    let request = RepairTimeRequest { dry_run };
    let answer = if dry_run {
        cluster.read(async |node| node.cluster().repair_time(request).await).await?
    } else {
        cluster.write(async |node| node.cluster().repair_time(request).await).await?
    };
    let from = text_of(answer.log_time);
    let to = text_of(answer.clock_time);
    let line =
        |it: &RevivedRelationship| format!("{}  {}[expiration:{}]", it.store, it.relationship, text_of(it.expires_at));
    let mut lines: Vec<String> = answer.revived.iter().map(line).collect();
    let unnamed = answer.revived_count.saturating_sub(lines.len() as u64);
    if unnamed > 0 {
        lines.push(format!("and {unnamed} more, which expire later"));
    }
    let revived = counted(answer.revived_count, "relationship", "relationships");
    lines.push(match (answer.needed, dry_run) {
        (false, _) => format!("the time of the log is not ahead of {to}: there is nothing to repair"),
        (true, true) => {
            format!("the time of the log would go back from {from} to {to}, and {revived} would count again")
        }
        (true, false) => format!("the time of the log went back from {from} to {to}; counting again: {revived}"),
    });
    let item = |it: &RevivedRelationship| {
        let expires_at = text_of(it.expires_at);
        json!({ "store": it.store, "relationship": it.relationship, "expires_at": expires_at })
    };
    let document = json!({
        "log_time": from,
        "clock_time": to,
        "needed": answer.needed,
        "changed": answer.needed && !dry_run,
        "revived_count": answer.revived_count,
        "revived": answer.revived.iter().map(item).collect::<Vec<Value>>(),
    });
    print_answer(connection.json, document, lines.join("\n"))
}

//! `quorate permission check`: asks whether a subject has a permission on a resource, and prints the decision.

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::consistency::ConsistencyArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::print_line;
use quorate_convert::{ExplanationForm, to_decision};
use quorate_core::model::{Decision, ObjectRef, RelationName, SubjectRef};
use quorate_core::text_encoding::ShellCommand;
use quorate_validation::text_format::relationship_syntax::{
    object_to_wire, parse_object, parse_relation, parse_relationship, parse_subject, subject_to_wire,
};
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::{CheckPermissionRequest, ComputablePermissionsRequest, PartialCaveatInfo};
use quorate_wire::quorate::v1::ContentChangeCheckRequest;
use serde_json::json;

use super::explanation_tree::ExplanationTree;
use super::{explain, explained_writes};
use crate::permission::ContextArgs;
use crate::value_speller::ValueSpeller;

const EXAMPLES: &str = "\
Examples:
  quorate permission check document:readme view user:emil
  quorate permission check document:readme view user:emil --consistency full
  quorate permission check document:readme view user:emil --zookie $ZOOKIE    includes that write
  quorate permission check document:readme edit user:emil && echo yes
  quorate permission check document:readme view user:emil --context '{\"ip\":\"10.0.0.1\"}'
  quorate permission check document:readme view user:emil --explain    shows why
  quorate permission check document:readme view user:emil --at 2026-12-01T10:00:00Z
  quorate permission check document:readme edit user:emil --content-change    before saving a change

The exit code is 0 for allowed, and 3 for denied or conditional on values that are missing in --context. Any other code \
means that there is no answer.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CheckArgs {
    /// The resource, type:id
    #[arg(value_parser = parse_resource)]
    resource: ObjectRef,
    /// The permission or relation
    #[arg(value_parser = parse_relation)]
    permission: RelationName,
    /// The subject: type:id, type:* or type:id#relation
    #[arg(value_parser = parse_subject)]
    subject: SubjectRef,
    #[command(flatten)]
    context: ContextArgs,
    /// Explain the answer: show the relationships that led to it, and when, by whom and why each was written
    #[arg(long)]
    explain: bool,
    /// Check the latest state before you save changed content; store the printed zookie with the content
    #[arg(long, conflicts_with_all = ["consistency", "zookie", "explain", "at", "backup"])]
    content_change: bool,
    #[command(flatten)]
    consistency: ConsistencyArgs,
}

/// Parses `type:id`. Commands for relationships take a whole check in one word, so people write it here, too.
fn parse_resource(text: &str) -> Result<ObjectRef, String> {
    parse_object(text).map_err(|problem| match parse_relationship(text) {
        Ok(whole) => {
            format!("write its parts as three words: {} {} {}", whole.resource, whole.relation.as_str(), whole.subject)
        }
        Err(_) => problem.to_string(),
    })
}

pub(super) async fn run(connection: &ConnectionArgs, mut args: CheckArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    args.subject = ValueSpeller::new(connection).subject(args.subject).await?;
    if args.content_change {
        return content_change(connection, args).await;
    }
    let request = CheckPermissionRequest {
        consistency: args.consistency.to_wire()?,
        resource: Some(object_to_wire(&args.resource)),
        permission: args.permission.as_str().to_owned(),
        subject: Some(subject_to_wire(&args.subject)),
        context: args.context.to_wire(),
        with_tracing: args.explain,
    };
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let request = || ExplanationForm::Typed.request(request.clone());
    let answer = match cluster.read(async |node| node.permissions().check_permission(request()).await).await {
        Ok(answer) => answer,
        Err(error) => return Err(with_order_hint(&cluster, &args, error).await),
    };
    let decided = decision(answer.permissionship(), answer.partial_caveat_info.as_ref())?;
    let zookie = answer.checked_at.unwrap_or_default().token;
    let tree = answer.debug_trace.as_ref().and_then(explain::explanation_in);
    let exit = print(connection, &decided, &zookie, tree.as_ref())?;
    if let Some(debug) = answer.debug_trace.as_ref().filter(|_| !connection.json) {
        let consistency = args.consistency.to_wire_or_full()?;
        explained_writes::lines(&cluster, &consistency, debug).await.into_iter().try_for_each(print_line)?;
    }
    Ok(exit)
}

/// Uses a separate call: neither the node's settings nor the request can make it less than fully consistent.
async fn content_change(connection: &ConnectionArgs, args: CheckArgs) -> Result<Exit, Failure> {
    let request = ContentChangeCheckRequest {
        resource: Some(object_to_wire(&args.resource)),
        permission: args.permission.as_str().to_owned(),
        subject: Some(subject_to_wire(&args.subject)),
        context: args.context.to_wire(),
    };
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = match cluster.read(async |node| node.consistency().content_change_check(request.clone()).await).await {
        Ok(answer) => answer,
        Err(error) => return Err(with_order_hint(&cluster, &args, error).await),
    };
    let decided = decision(answer.permissionship(), answer.partial_caveat_info.as_ref())?;
    print(connection, &decided, &answer.zookie.unwrap_or_default().token, None)
}

/// Names the right command if the permission is one of the subject's type: OpenFGA's tools have the subject first.
/// The swapped query is not asked, so that no decision is made or logged that nobody wanted.
async fn with_order_hint(cluster: &Connection, args: &CheckArgs, error: CallError) -> Failure {
    let CheckArgs { resource, permission, subject, .. } = args;
    if error.reason().as_deref() != Some("UNKNOWN_RELATION_OR_PERMISSION") || subject.relation.is_some() {
        return error.into();
    }
    let request = ComputablePermissionsRequest {
        definition_name: subject.object.object_type.to_string(),
        relation_name: permission.to_string(),
        ..ComputablePermissionsRequest::default()
    };
    match cluster.read(async |node| node.schema().computable_permissions(request.clone()).await).await {
        Ok(_) => {
            let swapped = ShellCommand::new("permission check").arg(subject).arg(permission).arg(resource);
            Failure::from(error).suggest(swapped, |swapped| format!("the resource comes first: {swapped}"))
        }
        Err(_) => error.into(),
    }
}

fn print(
    connection: &ConnectionArgs,
    decided: &Decision,
    zookie: &str,
    tree: Option<&ExplanationTree>,
) -> Result<Exit, Failure> {
    if connection.json {
        let mut object = to_json(decided);
        object.insert("zookie".to_owned(), json!(zookie));
        if let Some(tree) = tree {
            object.insert("explanation".to_owned(), explain::to_json(tree));
        }
        let mut object = serde_json::Value::Object(object);
        if let Some(past) = connection.past() {
            past.put(&mut object);
        }
        print_line(object)?;
    } else {
        let explained = tree.map(|tree| format!("\n{}", explain::to_text(tree))).unwrap_or_default();
        print_line(format_args!("{}\nzookie: {zookie}{explained}", to_text(decided)))?;
    }
    Ok(if *decided == Decision::Allowed { Exit::Done } else { Exit::Denied })
}

/// Converts the server's answer. Only an explicit yes means allowed.
pub fn decision(answer: Permissionship, info: Option<&PartialCaveatInfo>) -> Result<Decision, Failure> {
    const UNKNOWN: &str = "the server gave an answer that this version does not know; treat it as denied";
    to_decision(answer, info).ok_or_else(|| Failure::new(UNKNOWN))
}

/// Formats a decision for people.
pub fn to_text(decision: &Decision) -> String {
    match decision {
        Decision::Allowed => "allowed".to_owned(),
        Decision::Denied => "denied".to_owned(),
        Decision::Conditional { missing } => format!("conditional on {}", missing.join(", ")),
    }
}

/// Converts a decision to JSON.
pub fn to_json(decision: &Decision) -> serde_json::Map<String, serde_json::Value> {
    let mut object = serde_json::Map::new();
    object.insert("allowed".to_owned(), json!(*decision == Decision::Allowed));
    if let Decision::Conditional { missing } = decision {
        object.insert("missing".to_owned(), json!(missing));
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_given_as_one_argument_gets_a_hint_to_use_three() {
        for (text, expected) in [
            ("document:readme#view@user:emil", "three words: document:readme view user:emil"),
            ("document:readme#view@group:eng#member", "three words: document:readme view group:eng#member"),
            ("readme", "for example document:readme"),
        ] {
            let problem = parse_resource(text).expect_err(text);
            assert!(problem.ends_with(expected), "{problem}");
        }
        assert!(parse_resource("document:readme").is_ok());
    }
}

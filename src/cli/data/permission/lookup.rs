//! `quorate permission lookup-resources` and `lookup-subjects`, and the format of their results.

use std::time::Duration;

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::consistency::ConsistencyArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{Output, note};
use quorate_convert::is_of_known_objects;
use quorate_core::model::{ObjectRef, RelationName, SubjectRef, TypeName, limits};
use quorate_validation::text_format::plain_values;
use quorate_validation::text_format::relationship_syntax::{
    object_to_wire, parse_object, parse_relation, parse_subject, parse_subject_kind, parse_type, subject_to_wire,
};
use quorate_wire::authzed::v1::{
    Cursor, LookupPermissionship, LookupResourcesRequest, LookupResourcesResponse, LookupSubjectsRequest,
    LookupSubjectsResponse, PartialCaveatInfo, ResolvedSubject,
};
use serde_json::{Value, json};
use tonic::{Code, Streaming};

use crate::permission::ContextArgs;

const LOOKUP_RESOURCES_EXAMPLES: &str = "\
Examples:
  quorate permission lookup-resources document view user:emil
  quorate permission lookup-resources document view user:emil --limit 10 --json
  quorate permission lookup-resources document view group:eng#member --consistency full

Prints each resource on its own line, as soon as it is found. A list that stops at --limit prints a cursor on standard \
error, and with --json in each line: repeat the command with --cursor for the next page.";

const AT_LIMIT: &str = "stopped at --limit; there may be more";

/// The time limit for the whole listing, which can be long.
const RESOURCES_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
#[command(after_help = LOOKUP_RESOURCES_EXAMPLES)]
pub(super) struct LookupResourcesArgs {
    /// The type of the resources
    #[arg(value_parser = parse_type)]
    resource_type: TypeName,
    /// The permission or relation
    #[arg(value_parser = parse_relation)]
    permission: RelationName,
    /// The subject: type:id or type:id#relation
    #[arg(value_parser = parse_subject)]
    subject: SubjectRef,
    /// Maximum number of results
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// For pagination: continue after the result that has this cursor; all other options must stay the same
    #[arg(long, requires = "limit")]
    cursor: Option<String>,
    #[command(flatten)]
    context: ContextArgs,
    #[command(flatten)]
    consistency: ConsistencyArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: LookupResourcesArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    let request = LookupResourcesRequest {
        consistency: args.consistency.to_wire()?,
        resource_object_type: args.resource_type.to_string(),
        permission: args.permission.to_string(),
        subject: Some(subject_to_wire(&args.subject)),
        context: args.context.to_wire(),
        optional_limit: server_limit(args.limit),
        optional_cursor: args.cursor.clone().map(|token| Cursor { token }),
        with_debug: false,
    };
    let cluster = connection.open(RESOURCES_TIMEOUT)?;
    let stream = resources(&cluster, &request).await?;
    let mut cursor = None;
    let show = |output: &mut Output, found: LookupResourcesResponse| {
        let holds = MissingContext::new(found.permissionship(), found.partial_caveat_info);
        cursor = found.after_result_cursor.filter(|_| args.limit.is_some()).map(|cursor| cursor.token);
        let resource = format!("{}:{}", args.resource_type, found.resource_object_id);
        if !connection.json {
            return output.line(format_args!("{resource}{}", holds.suffix()));
        }
        let mut object = json!({ "resource": resource });
        holds.put(&mut object);
        if let Some(cursor) = &cursor {
            object["cursor"] = json!(cursor);
        }
        output.json(&object)
    };
    if print_stream(stream, args.limit, "resources", show).await? && !connection.json {
        note_next_page(cursor);
    }
    Ok(Exit::Done)
}

/// Begins a list, and says on standard error if it cannot name all objects.
pub(super) async fn resources(
    cluster: &Connection,
    request: &LookupResourcesRequest,
) -> Result<Streaming<LookupResourcesResponse>, Failure> {
    let answer = cluster.read_response(async |node| node.permissions().lookup_resources(request.clone()).await).await?;
    if is_of_known_objects(answer.metadata()) {
        let LookupResourcesRequest { resource_object_type, permission, .. } = request;
        note(format_args!(
            "note: a `{resource_object_type}` without any relationship may have `{permission}` too, and cannot be named"
        ));
    }
    Ok(answer.into_inner())
}

/// Servers accept limits only up to a maximum. For a higher one, everything is requested, and the command stops by itself.
fn server_limit(limit: Option<u64>) -> u32 {
    limit.and_then(|limit| u32::try_from(limit).ok()).filter(|l| *l as usize <= limits::LOOKUP_LIMIT).unwrap_or(0)
}

fn note_next_page(cursor: Option<String>) {
    let next = cursor.map(|cursor| format!(": add --cursor {cursor}")).unwrap_or_default();
    note(format_args!("{AT_LIMIT}{next}"));
}

/// Prints at most `limit` results as they arrive. Returns whether there were as many.
async fn print_stream<T>(
    mut stream: Streaming<T>,
    limit: Option<u64>,
    what: &str,
    mut show: impl FnMut(&mut Output, T) -> Result<(), Failure>,
) -> Result<bool, Failure> {
    let mut output = Output::new();
    let mut interrupt = Interrupt::listen()?;
    let mut left = limit.unwrap_or(u64::MAX);
    let mut count = 0u64;
    while left > 0 && !output.is_abandoned() {
        let Some(found) = interrupt.unless_interrupted(stream.message()).await else {
            output.flush()?;
            let stopped = format!("stopped after {count} {what}; there may be more");
            return Err(Failure::with_exit(interrupt.exit(), stopped));
        };
        let Some(found) = found.map_err(CallError::in_stream)? else { break };
        (left, count) = (left - 1, count + 1);
        show(&mut output, found)?;
    }
    output.flush()?;
    Ok(left == 0)
}

// Formats the results of lookups: a line for each result as it arrives, or JSON.

/// Whether a permission is certain, or depends on missing values, which are listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MissingContext(Option<Vec<String>>);

impl MissingContext {
    /// Converts the wire format. An unknown value counts as conditional, so that the result never grants more than the
    /// server said.
    pub(super) fn new(permissionship: LookupPermissionship, info: Option<PartialCaveatInfo>) -> Self {
        match permissionship {
            LookupPermissionship::HasPermission => Self(None),
            LookupPermissionship::ConditionalPermission | LookupPermissionship::Unspecified => {
                Self(Some(info.unwrap_or_default().missing_required_context))
            }
        }
    }

    /// The text after an id; empty if no values are missing.
    pub(super) fn suffix(&self) -> String {
        match &self.0 {
            None => String::new(),
            Some(missing) => format!("  if {} allow it", missing.join(", ")),
        }
    }

    /// Adds the same information to the JSON `object`.
    pub(super) fn put(&self, object: &mut Value) {
        object["permissionship"] = json!(if self.0.is_none() { "has_permission" } else { "conditional" });
        if let Some(missing) = &self.0 {
            object["missing_context"] = json!(missing);
        }
    }
}

// `quorate permission lookup-subjects`.

const LOOKUP_SUBJECTS_EXAMPLES: &str = "\
Examples:
  quorate permission lookup-subjects document:readme view user
  quorate permission lookup-subjects document:readme view group#member --json
  quorate permission lookup-subjects document:readme view user --limit 10 --consistency full

Prints each subject on its own line, as soon as it is found. A wildcard means all subjects of the type, except those \
listed after it. A list that stops at --limit prints a cursor on standard error, and with --json in each line: repeat the \
command with --cursor for the next page.";

/// The time limit for the whole listing, which can be long.
const SUBJECTS_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
#[command(after_help = LOOKUP_SUBJECTS_EXAMPLES)]
pub(super) struct LookupSubjectsArgs {
    /// The resource, type:id
    #[arg(value_parser = parse_object)]
    resource: ObjectRef,
    /// The permission or relation
    #[arg(value_parser = parse_relation)]
    permission: RelationName,
    /// Kind of the subjects: type or type#relation
    #[arg(value_name = "TYPE[#RELATION]", value_parser = parse_subject_kind)]
    subjects: (TypeName, Option<RelationName>),
    /// Maximum number of results
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// For pagination: continue after the result that has this cursor; all other options must stay the same
    #[arg(long, requires = "limit")]
    cursor: Option<String>,
    #[command(flatten)]
    context: ContextArgs,
    #[command(flatten)]
    consistency: ConsistencyArgs,
}

pub(super) async fn lookup_subjects(connection: &ConnectionArgs, args: LookupSubjectsArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    let (subject_type, relation) = &args.subjects;
    let request = LookupSubjectsRequest {
        consistency: args.consistency.to_wire()?,
        resource: Some(object_to_wire(&args.resource)),
        permission: args.permission.to_string(),
        subject_object_type: subject_type.to_string(),
        optional_subject_relation: relation.as_ref().map(ToString::to_string).unwrap_or_default(),
        context: args.context.to_wire(),
        optional_concrete_limit: server_limit(args.limit),
        optional_cursor: args.cursor.clone().map(|token| Cursor { token }),
        ..LookupSubjectsRequest::default()
    };
    let is_first_page = request.optional_concrete_limit != 0 && request.optional_cursor.is_none();
    let cluster = connection.open(SUBJECTS_TIMEOUT)?;
    let stream = cluster
        .read(async |node| match node.clone().permissions().lookup_subjects(request.clone()).await {
            // SpiceDB has no pages, and neither has an edge that asks no node.
            Err(status) if is_first_page && matches!(status.code(), Code::Unimplemented | Code::Unavailable) => {
                node.permissions()
                    .lookup_subjects(LookupSubjectsRequest { optional_concrete_limit: 0, ..request.clone() })
                    .await
            }
            answer => answer,
        })
        .await?;
    let mut cursor = None;
    let name = |id: &str| match relation {
        None => format!("{subject_type}:{id}"),
        Some(relation) => format!("{subject_type}:{id}#{relation}"),
    };
    let show = |output: &mut Output, found: LookupSubjectsResponse| {
        let subject = found.subject.unwrap_or_default();
        let excluded = found.excluded_subjects;
        cursor = found.after_result_cursor.filter(|_| args.limit.is_some()).map(|cursor| cursor.token);
        if connection.json {
            let mut object = to_json(name, subject);
            object["excluded"] = excluded.into_iter().map(|subject| to_json(name, subject)).collect();
            if let Some(cursor) = &cursor {
                object["cursor"] = json!(cursor);
            }
            return output.json(&object);
        }
        let excluded: Vec<String> = excluded.into_iter().map(|subject| to_line(name, subject)).collect();
        let except = if excluded.is_empty() { String::new() } else { format!("  except {}", excluded.join("; ")) };
        output.line(format_args!("{}{except}", to_line(name, subject)))
    };
    if print_stream(stream, args.limit, "subjects", show).await? && !connection.json {
        note_next_page(cursor);
    }
    Ok(Exit::Done)
}

fn to_line(name: impl Fn(&str) -> String, subject: ResolvedSubject) -> String {
    let holds = MissingContext::new(subject.permissionship(), subject.partial_caveat_info);
    format!("{}{}", plain_values::shown(&name(&subject.subject_object_id)), holds.suffix())
}

fn to_json(name: impl Fn(&str) -> String, subject: ResolvedSubject) -> Value {
    let mut object = json!({ "subject": name(&subject.subject_object_id) });
    MissingContext::new(subject.permissionship(), subject.partial_caveat_info).put(&mut object);
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_yes_is_shown_without_a_condition() {
        let info = || Some(PartialCaveatInfo { missing_required_context: vec!["ip".to_owned(), "day".to_owned()] });
        assert_eq!(MissingContext::new(LookupPermissionship::HasPermission, None).suffix(), "");
        let conditional = MissingContext::new(LookupPermissionship::ConditionalPermission, info());
        assert_eq!(conditional.suffix(), "  if ip, day allow it");
        assert_eq!(MissingContext::new(LookupPermissionship::Unspecified, info()), conditional);
        let mut object = json!({});
        conditional.put(&mut object);
        assert_eq!(object, json!({ "permissionship": "conditional", "missing_context": ["ip", "day"] }));
    }
}

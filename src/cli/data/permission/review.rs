//! `quorate permission review`: every permission on a resource, on a type or of a subject, with the relationships that grant
//! it and the records of their writes. This file chooses the state; `review_grants` and `review_paths` make the calls.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_cli_common::connection::{ConnectionArgs, PastQuery};
use quorate_cli_common::consistency::{ConsistencyArgs, exactly};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_core::model::{ObjectRef, RelationName, SubjectRef, TypeName};
use quorate_validation::text_format::relationship_syntax::{
    object_to_wire, parse_object, parse_relation, parse_subject, parse_type, subject_to_wire,
};
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::{Consistency, ReflectSchemaRequest, ReflectionDefinition};

use super::ContextArgs;
use super::review_grants::Review;
use super::review_paths::Paths;
use super::review_report::{Grant, Report, ReportFormat};

const EXAMPLES: &str = "\
Examples:
  quorate permission review payment:5
  quorate permission review payment:5 --at 2026-12-01T10:00:00Z --permission approve
  quorate permission review payment:5 --at 2026-12-01T10:00:00Z --backup /backup/quorate --format csv
  quorate permission review payment --permission approve --format csv
  quorate permission review --subject user:tom --at 2026-12-01T10:00:00Z

For each permission, the report shows one path that grants it: the relationships, when each was written, with which key and \
why. The report also shows who deleted or weakened a ban, a flag or a suspension that would deny the permission, as far back \
as history is retained. There may be further paths; `permission expand` shows all. Without --at, the command reads the latest \
state. The whole report comes from one state; for types with a floor, that needs a key of the scope `audit`.

A review of a type covers the resources that have a relationship or an attribute. It is printed in parts, and is complete only \
if the command exits with 0.";

const TIMEOUT: Duration = Duration::from_secs(600);
/// How often a review begins at most, if subjects are suspended meanwhile.
const ATTEMPTS: u32 = 3;
/// Resources of a type whose permissions are looked up at the same time.
const MAX_CONCURRENT_RESOURCES: usize = 8;
/// A review of a type is printed in parts of about this many permissions.
const PART_GRANTS: usize = 5_000;

#[derive(Debug, Clone)]
enum Reviewed {
    Resource(ObjectRef),
    Type(TypeName),
}

fn parse_reviewed(text: &str) -> Result<Reviewed, String> {
    let parsed = if text.contains(':') {
        parse_object(text).map(Reviewed::Resource)
    } else {
        parse_type(text).map(Reviewed::Type)
    };
    parsed.map_err(|error| error.to_string())
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReviewArgs {
    /// The resource, type:id; or a type, for all its resources
    #[arg(value_parser = parse_reviewed, required_unless_present = "subject", conflicts_with = "subject")]
    resource: Option<Reviewed>,
    /// Review what this subject can do instead: type:id or type:id#relation
    #[arg(long, value_parser = parse_subject)]
    subject: Option<SubjectRef>,
    /// Only this permission or relation [default: all permissions; all relations of a type without any]
    #[arg(long, value_parser = parse_relation)]
    permission: Option<RelationName>,
    /// Format of the report
    #[arg(long, value_enum, value_name = "FORM", default_value = "table")]
    format: ReportFormat,
    #[command(flatten)]
    context: ContextArgs,
    #[command(flatten)]
    consistency: ConsistencyArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: ReviewArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    let asked = args.consistency.to_wire_or_full()?;
    let is_named = connection.past().is_some() || matches!(asked.requirement, Some(Requirement::AtExactSnapshot(_)));
    let query = ReviewQuery { connection, args: &args, asked, is_named };
    let report = &mut Report::new(connection, args.format);
    let mut outcome = query.attempt(report).await;
    // An earlier state has no answer about a subject that was suspended since. The next attempt reads a newer state.
    for _ in 1..ATTEMPTS {
        if !query.may_retry(&outcome, report, "SUBJECT_SUSPENDED") {
            break;
        }
        outcome = query.attempt(report).await;
    }
    outcome?;
    report.finish()?;
    Ok(Exit::Done)
}

/// What the user has asked for.
struct ReviewQuery<'a> {
    connection: &'a ConnectionArgs,
    args: &'a ReviewArgs,
    asked: Consistency,
    /// Whether the user has named a time or an exact state. Then no other state may answer.
    is_named: bool,
}

impl ReviewQuery<'_> {
    /// Reviews the state whose schema the cluster shows now, in the first of three ways that the cluster allows.
    async fn attempt(&self, report: &mut Report<'_>) -> Result<(), Failure> {
        let cluster = self.connection.open(TIMEOUT)?;
        let request = ReflectSchemaRequest { consistency: Some(self.asked.clone()), ..ReflectSchemaRequest::default() };
        let schema = cluster.read(async |node| node.schema().reflect_schema(request.clone()).await).await?;
        let state = exactly(&schema.read_at.unwrap_or_default().token);
        report.is_one_state = true;
        let outcome = self.review(self.connection, &state, &schema.definitions, report).await;
        if !self.may_retry(&outcome, report, "BELOW_FLOOR") {
            return outcome;
        }
        // Under a floor, only queries about the past can stay at one state. These need the scope `audit`.
        let as_audit = self.connection.clone().about_past(Arc::new(PastQuery::new(None, ())));
        let outcome = self.review(&as_audit, &state, &schema.definitions, report).await;
        if !self.may_retry(&outcome, report, "SCOPE_MISSING") {
            return outcome;
        }
        // Without that scope, each query reads the state of its own moment.
        report.is_one_state = false;
        self.review(self.connection, &self.asked, &schema.definitions, report).await
    }

    /// Whether the review was refused for `reason`, and may be tried in another way.
    fn may_retry(&self, outcome: &Result<(), Failure>, report: &Report<'_>, reason: &str) -> bool {
        !self.is_named && !report.has_begun() && outcome.as_ref().is_err_and(|failure| failure.reason() == Some(reason))
    }

    async fn review(
        &self,
        connection: &ConnectionArgs,
        consistency: &Consistency,
        definitions: &[ReflectionDefinition],
        report: &mut Report<'_>,
    ) -> Result<(), Failure> {
        let review = &Review {
            cluster: connection.open(TIMEOUT)?,
            consistency: consistency.clone(),
            context: self.args.context.to_wire(),
            definitions: definitions.to_vec(),
            permission: self.args.permission.clone(),
        };
        let grants = match (&self.args.resource, &self.args.subject) {
            (Some(Reviewed::Type(resource_type)), _) => return review_type(review, resource_type, report).await,
            (Some(Reviewed::Resource(resource)), _) => review.grants_on_object(object_to_wire(resource)).await?,
            (None, Some(subject)) => review.grants_to_subject(&subject_to_wire(subject)).await?,
            (None, None) => return Err(Failure::usage("name a resource or a type, or a subject with --subject")),
        };
        print_part(review, grants, report).await
    }
}

/// Reviews resource after resource, so that memory does not grow with the type.
async fn review_type(review: &Review, resource_type: &TypeName, report: &mut Report<'_>) -> Result<(), Failure> {
    let mut resources = review.resources(resource_type)?;
    let mut part = Vec::new();
    while let Some(page) = resources.next_page(&review.cluster).await? {
        for some in page.chunks(MAX_CONCURRENT_RESOURCES) {
            let found = stream::iter(some.iter().cloned()).map(|resource| review.grants_on_object(resource));
            part.extend(found.buffered(MAX_CONCURRENT_RESOURCES).try_concat().await?);
            if part.len() >= PART_GRANTS {
                print_part(review, std::mem::take(&mut part), report).await?;
            }
        }
    }
    print_part(review, part, report).await
}

async fn print_part(review: &Review, grants: Vec<Grant>, report: &mut Report<'_>) -> Result<(), Failure> {
    let paths = Paths::new(review);
    let grants = paths.explain(grants).await?;
    report.lacks_deletions |= paths.is_incomplete();
    report.print(grants)
}

//! `quorate relationship log`: the relationships of a resource or a subject, each with the write that gave it.

use std::time::Duration;

use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::consistency::ConsistencyArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note, table};
use quorate_cli_common::write_record::{to_cells, to_json};
use quorate_core::model::{ObjectRef, RelationName, SubjectRef};
use quorate_validation::text_format::relationship_syntax::{
    RelationshipText, parse_object, parse_relation, parse_subject,
};
use quorate_wire::authzed::v1::subject_filter::RelationFilter;
use quorate_wire::authzed::v1::{Consistency, RelationshipFilter, SubjectFilter};
use quorate_wire::quorate::v1::{LoggedRelationship, ReadRelationshipLogRequest};
use serde_json::{Value, json};

use crate::value_speller::ValueSpeller;

const EXAMPLES: &str = "\
Examples:
  quorate relationship log document:plan
  quorate relationship log --subject user:tom --json
  quorate relationship log payment:5 --at 2026-12-01T10:00:00Z --backup /backup/quorate

Lists the relationships that exist, or existed at that time, the oldest write first. The zookie is that of the write, as \
`relationship undo` takes it. Deletions are not listed; `quorate watch --at TIME` shows those that history still has.";

const TIMEOUT: Duration = Duration::from_secs(60);
/// The most relationships in one log, which are all held in memory.
const MAX_RELATIONSHIPS: usize = 1_000_000;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct LogArgs {
    /// The resource, type:id
    #[arg(value_parser = parse_object, required_unless_present = "subject")]
    resource: Option<ObjectRef>,
    /// Only relationships of this subject: type:id, type:id#relation, or the value of an attribute
    #[arg(long, value_parser = parse_subject)]
    subject: Option<SubjectRef>,
    /// Only this relation
    #[arg(long, value_parser = parse_relation)]
    relation: Option<RelationName>,
    #[command(flatten)]
    consistency: ConsistencyArgs,
}

impl LogArgs {
    fn filter(&self) -> RelationshipFilter {
        let names = |object: &ObjectRef| (object.object_type.to_string(), object.object_id.to_string());
        let (resource_type, optional_resource_id) = self.resource.as_ref().map(names).unwrap_or_default();
        let of_subject = |subject: &SubjectRef| {
            let (subject_type, optional_subject_id) = names(&subject.object);
            let optional_relation = subject.relation.as_ref().map(|it| RelationFilter { relation: it.to_string() });
            SubjectFilter { subject_type, optional_subject_id, optional_relation }
        };
        RelationshipFilter {
            resource_type,
            optional_resource_id,
            optional_relation: self.relation.as_ref().map(ToString::to_string).unwrap_or_default(),
            optional_subject_filter: self.subject.as_ref().map(of_subject),
            ..RelationshipFilter::default()
        }
    }
}

pub(super) async fn run(connection: &ConnectionArgs, mut args: LogArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    if let Some(subject) = args.subject {
        args.subject = Some(ValueSpeller::new(connection).subject(subject).await?);
    }
    let mut all = read_log(&connection.open(TIMEOUT)?, &args.consistency.to_wire_or_full()?, args.filter()).await?;
    all.sort_by_key(|logged| logged.index);
    let has_all_records = all.iter().all(|logged| logged.write.is_some());
    let mut output = Output::new();
    if connection.json {
        all.into_iter().try_for_each(|logged| output.json(&logged_to_json(logged)))?;
    } else if all.is_empty() {
        let other = if args.subject.is_none() { "; for those of a subject, use --subject" } else { "" };
        output.line(format_args!("no relationships match{other}"))?;
    } else {
        let mut rows = table(&["WRITTEN", "KEY", "RELATIONSHIP", "REASON", "ZOOKIE"]);
        for LoggedRelationship { relationship, zookie, time, write, .. } in all {
            let [time, key, reason] = to_cells(time, write.as_ref());
            rows.add_row([
                time,
                key,
                RelationshipText::from_wire(relationship.unwrap_or_default()).to_string(),
                reason,
                zookie,
            ]);
        }
        output.table(&rows)?;
    }
    output.flush()?;
    if !has_all_records {
        note_missing_records();
    }
    Ok(Exit::Done)
}

/// All relationships that match `filter`, with their writes, from one state.
pub(crate) async fn read_log(
    cluster: &Connection,
    consistency: &Consistency,
    filter: RelationshipFilter,
) -> Result<Vec<LoggedRelationship>, Failure> {
    let consistency = Some(consistency.clone());
    let filter = Some(filter);
    let mut request = ReadRelationshipLogRequest { consistency, filter, ..ReadRelationshipLogRequest::default() };
    let mut all = Vec::new();
    while all.len() < MAX_RELATIONSHIPS {
        let page = cluster.read(async |node| node.history().read_relationship_log(request.clone()).await).await?;
        all.extend(page.relationships);
        if page.cursor.is_empty() {
            return Ok(all);
        }
        request.cursor = page.cursor;
    }
    Err(Failure::new(format!("more than {MAX_RELATIONSHIPS} relationships match")).hint("add --relation or --subject"))
}

/// Converts a relationship and its write to JSON.
pub(crate) fn logged_to_json(logged: LoggedRelationship) -> Value {
    let mut object = RelationshipText::from_wire(logged.relationship.unwrap_or_default()).into_json();
    object["index"] = json!(logged.index);
    object["zookie"] = json!(logged.zookie);
    object["time"] = json!(logged.time.map(|time| time.to_string()));
    object["write"] = to_json(logged.write.as_ref());
    if logged.moved.is_some() {
        object["moved"] = to_json(logged.moved.as_ref());
    }
    object
}

/// Says why some writes have no record.
pub(crate) fn note_missing_records() {
    note("note: writes from before the cluster had feature level 9 have no record of their key and reason");
}

//! Prints a review of permissions as a table, as CSV or as JSON.

use clap::ValueEnum;
use prost_types::Timestamp;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{Output, note, print_line, table};
use quorate_cli_common::write_record::{to_cells, to_fields, to_json};
use quorate_validation::text_format::relationship_syntax::{
    RelationshipText, wire_object_to_text, wire_subject_to_text,
};
use quorate_wire::authzed::v1::{ObjectReference, SubjectReference};
use quorate_wire::quorate::v1::{LiftedSuspension, LoggedRelationship, WriteRecord};
use serde_json::{Value, json};

use super::lookup::MissingContext;
use crate::relationship::{logged_to_json, note_missing_records};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum ReportFormat {
    /// A human-readable table
    Table,
    /// A row for each relationship of each permission
    Csv,
    /// A document for each permission, one per line
    Json,
}

/// A permission that a subject has.
pub(super) struct Grant {
    pub(super) resource: ObjectReference,
    pub(super) permission: String,
    pub(super) subject: SubjectReference,
    /// The values that it depends on.
    pub(super) missing: MissingContext,
    /// The subjects that a wildcard leaves out.
    pub(super) excluded: Vec<String>,
    /// The relationships of one way that suffices, from the resource to the subject.
    pub(super) through: Vec<LoggedRelationship>,
    /// The relationships that would deny it, each with the write that deleted or replaced it.
    pub(super) deleted_exclusions: Vec<LoggedRelationship>,
    /// The suspensions of the subject that would deny it, each with the change that ended it.
    pub(super) lifted_suspensions: Vec<LiftedSuspension>,
    /// What else that way has, such as comparisons of attributes.
    pub(super) notes: Vec<String>,
}

/// A row of the report.
#[derive(Default)]
struct Step<'a> {
    text: String,
    /// The time and the record of the write, as far as they are known; `None` for a remark.
    write: Option<(Option<Timestamp>, Option<&'a WriteRecord>)>,
}

impl<'a> Step<'a> {
    fn of(logged: &'a LoggedRelationship) -> Self {
        let text = RelationshipText::from_wire(logged.relationship.clone().unwrap_or_default()).to_string();
        Self { text, write: Some((logged.time, logged.write.as_ref())) }
    }

    /// Text, time, key with actor, and reason.
    fn table_cells(self) -> impl Iterator<Item = String> {
        [self.text].into_iter().chain(self.write.map(|(time, record)| to_cells(time, record)).unwrap_or_default())
    }

    /// Text, time, key, reason and actor.
    fn csv_cells(self) -> impl Iterator<Item = String> {
        [self.text].into_iter().chain(self.write.map(|(time, record)| to_fields(time, record)).unwrap_or_default())
    }
}

impl Grant {
    /// Resource, permission, subject, and what limits it.
    fn cells(&self) -> [String; 4] {
        let except =
            if self.excluded.is_empty() { String::new() } else { format!("  except {}", self.excluded.join("; ")) };
        let limits = (self.missing.suffix() + &except).trim().to_owned();
        let resource = wire_object_to_text(Some(self.resource.clone()));
        let subject = wire_subject_to_text(self.subject.clone());
        [resource, self.permission.clone(), subject, limits]
    }

    /// The relationships and remarks, each with its write; one empty step if none is known.
    fn steps(&self) -> Vec<Step<'_>> {
        let notes = self.notes.iter().map(|note| Step { text: note.clone(), write: None });
        let deleted = self.deleted_exclusions.iter().map(|logged| {
            let step = Step::of(logged);
            Step { text: format!("{} {}", if logged.replaced { "replaced" } else { "deleted" }, step.text), ..step }
        });
        let lifted = self.lifted_suspensions.iter().map(|lifted| {
            let verb = if lifted.shortened { "shortened" } else { "lifted" };
            let text = format!("{verb} suspension of {}", wire_subject_to_text(self.subject.clone()));
            Step { text, write: Some((None, lifted.write.as_ref())) }
        });
        let steps: Vec<Step<'_>> =
            self.through.iter().map(Step::of).chain(notes).chain(deleted).chain(lifted).collect();
        if steps.is_empty() { vec![Step::default()] } else { steps }
    }

    fn into_json(self) -> Value {
        let [resource, permission, subject, _] = self.cells();
        let through: Vec<Value> = self.through.into_iter().map(logged_to_json).collect();
        let deletion = |logged: LoggedRelationship| {
            let replaced = logged.replaced;
            let mut object = logged_to_json(logged);
            object["replaced"] = json!(replaced);
            object
        };
        let deleted: Vec<Value> = self.deleted_exclusions.into_iter().map(deletion).collect();
        let lifting = |it: &LiftedSuspension| json!({ "index": it.index, "shortened": it.shortened, "write": to_json(it.write.as_ref()) });
        let lifted: Vec<Value> = self.lifted_suspensions.iter().map(lifting).collect();
        let mut object = json!({
            "resource": resource, "permission": permission, "subject": subject, "excluded": self.excluded, "through": through,
            "notes": self.notes, "deleted_exclusions": deleted, "lifted_suspensions": lifted,
        });
        self.missing.put(&mut object);
        object
    }
}

/// A report that is printed in parts.
pub(super) struct Report<'a> {
    connection: &'a ConnectionArgs,
    format: ReportFormat,
    pub(super) is_one_state: bool,
    /// Whether the deletion of an exclusion may be missing.
    pub(super) lacks_deletions: bool,
    lacks_records: bool,
    has_begun: bool,
}

impl<'a> Report<'a> {
    pub(super) fn new(connection: &'a ConnectionArgs, format: ReportFormat) -> Self {
        let format = if connection.json { ReportFormat::Json } else { format };
        Self { connection, format, is_one_state: true, lacks_deletions: false, lacks_records: false, has_begun: false }
    }

    /// Whether a part has been printed.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Prints the next part.
    pub(super) fn print(&mut self, mut grants: Vec<Grant>) -> Result<(), Failure> {
        grants.sort_by_cached_key(Grant::cells);
        self.lacks_records |= grants.iter().flat_map(|grant| &grant.through).any(|logged| logged.write.is_none());
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        let mut output = Output::new();
        match self.format {
            ReportFormat::Table if grants.is_empty() && is_first => output.line("no permissions")?,
            ReportFormat::Table if grants.is_empty() => {}
            ReportFormat::Table => {
                let mut rows = table(&["RESOURCE", "PERMISSION", "SUBJECT", "THROUGH", "WRITTEN", "KEY", "REASON"]);
                for grant in &grants {
                    let [resource, permission, subject, limits] = grant.cells();
                    let mut first = [resource, permission, format!("{subject} {limits}").trim_end().to_owned()];
                    for step in grant.steps() {
                        rows.add_row(std::mem::take(&mut first).into_iter().chain(step.table_cells()));
                    }
                }
                output.table(&rows)?;
            }
            ReportFormat::Csv => {
                if is_first {
                    output.line("resource,permission,subject,condition,relationship,written,key,reason,actor")?;
                }
                for grant in &grants {
                    for step in grant.steps() {
                        let cells = grant.cells().into_iter().chain(step.csv_cells());
                        output.line(cells.map(|cell| csv_field(&cell)).collect::<Vec<_>>().join(","))?;
                    }
                }
            }
            ReportFormat::Json => {
                for mut object in grants.into_iter().map(Grant::into_json) {
                    if let Some(past) = self.connection.past() {
                        past.put(&mut object);
                    }
                    object["one_state"] = json!(self.is_one_state);
                    output.json(&object)?;
                }
            }
        }
        output.flush()
    }

    /// Says what the report may lack.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        const SEVERAL_STATES: &str = "this review spans several states, and may mix them if somebody wrote meanwhile: a floor \
                                      lets only a key of the scope audit stay at one";
        match self.format {
            _ if self.is_one_state => {}
            ReportFormat::Table => print_line(SEVERAL_STATES)?,
            ReportFormat::Csv | ReportFormat::Json => note(format_args!("warning: {SEVERAL_STATES}")),
        }
        if self.lacks_deletions {
            note("note: not all deleted relationships could be tried, so the deletion of an exclusion may be missing");
        }
        if self.lacks_records {
            note_missing_records();
        }
        Ok(())
    }
}

/// Quotes a field where needed. Whoever writes chooses the reason, so no spreadsheet must take one for a formula.
fn csv_field(text: &str) -> String {
    let text = if text.trim_start().starts_with(['=', '+', '-', '@']) { format!("'{text}") } else { text.to_owned() };
    if text.contains([',', ';', '"', '\n', '\r']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_stays_one_field_and_is_no_formula() {
        for (text, field) in [("user:tom", "user:tom"), ("a, \"b\"", "\"a, \"\"b\"\"\""), ("=1+1", "'=1+1"), ("", "")] {
            assert_eq!(csv_field(text), field);
        }
    }
}

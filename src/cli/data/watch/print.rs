//! Prints the messages of a watch, as lines for people or as JSON.

use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::Output;
use quorate_cli_common::write_record::{key_and_actor, to_json};
use quorate_convert::{record_field, to_json_text};
use quorate_validation::text_format::relationship_syntax::RelationshipText;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{RelationshipUpdate, WatchResponse};
use quorate_wire::quorate::v1::WriteRecord;
use serde_json::{Value, json};

pub(super) struct Printer {
    output: Output,
    json: bool,
    checkpoints: bool,
    records: bool,
}

impl Printer {
    pub(super) fn new(json: bool, checkpoints: bool, records: bool) -> Self {
        Self { output: Output::new(), json, checkpoints, records }
    }

    /// Prints one message immediately, and returns the output. The checkpoint that ends a snapshot is always printed.
    pub(super) fn show(&mut self, message: WatchResponse, is_in_snapshot: bool) -> Result<&Output, Failure> {
        if !message.is_checkpoint || self.checkpoints || is_in_snapshot {
            if self.json {
                self.output.json(&document(message))?;
            } else {
                for line in lines(message, self.records) {
                    self.output.line(line)?;
                }
            }
            self.output.flush()?;
        }
        Ok(&self.output)
    }
}

fn operation(update: &RelationshipUpdate) -> &'static str {
    match update.operation() {
        Operation::Create => "create",
        Operation::Touch => "touch",
        Operation::Delete => "delete",
        Operation::Unspecified => "unknown",
    }
}

/// The record of the write. Old writes have none.
fn record(message: &WatchResponse) -> Option<WriteRecord> {
    let text = |name: &str| record_field(message, name).map(str::to_owned);
    let time = Some(text("time")?.parse().ok()?);
    Some(WriteRecord {
        time,
        key: text("key")?,
        reason: text("reason")?,
        operation: text("operation")?,
        actor: text("actor").unwrap_or_default(),
    })
}

/// What follows a change: `  2026-12-01T10:00:00Z by hr: joined finance`.
fn record_text(record: Option<WriteRecord>) -> String {
    let Some(WriteRecord { time, key, reason, actor, .. }) = record else { return "  (no record)".to_owned() };
    let who = key_and_actor(if key.is_empty() { "the cluster" } else { &key }, &actor);
    format!("  {} by {who}{}{reason}", time.unwrap_or_default(), if reason.is_empty() { "" } else { ": " })
}

fn lines(message: WatchResponse, with_record: bool) -> Vec<String> {
    let written = if with_record { record_text(record(&message)) } else { String::new() };
    let mut lines = Vec::new();
    if message.schema_updated {
        lines.push(format!("schema changed{written}"));
    }
    for update in message.updates {
        let operation = operation(&update);
        let relationship = RelationshipText::from_wire(update.relationship.unwrap_or_default());
        lines.push(format!("{operation:<6} {relationship}{written}"));
    }
    if message.is_checkpoint {
        lines.push(format!("zookie {}", message.changes_through.unwrap_or_default().token));
    }
    lines
}

fn document(message: WatchResponse) -> Value {
    let write = to_json(record(&message).as_ref());
    let updates = message.updates.into_iter().map(|update| {
        let operation = operation(&update);
        let relationship = RelationshipText::from_wire(update.relationship.unwrap_or_default()).into_json();
        json!({ "operation": operation, "relationship": relationship })
    });
    let updates: Vec<Value> = updates.collect();
    let metadata = message.optional_transaction_metadata.filter(|metadata| !metadata.fields.is_empty());
    let metadata = metadata.and_then(|metadata| to_json_text(Some(&metadata)).ok());
    let metadata: Option<Value> = metadata.and_then(|text| serde_json::from_str(&text).ok());
    json!({
        "updates": updates,
        "schema_updated": message.schema_updated,
        "checkpoint": message.is_checkpoint,
        "metadata": metadata,
        "write": write,
        "zookie": message.changes_through.unwrap_or_default().token,
    })
}

#[cfg(test)]
mod tests {
    use quorate_validation::text_format::relationship_syntax::{parse_tuple, relationship_to_wire};
    use quorate_wire::authzed::v1::ZedToken;

    use super::*;

    fn message() -> WatchResponse {
        let update = |operation: Operation, text: &str| RelationshipUpdate {
            operation: operation.into(),
            relationship: Some(relationship_to_wire(&parse_tuple(text).expect("a relationship"))),
        };
        WatchResponse {
            updates: vec![
                update(Operation::Touch, "document:a#viewer@user:b[weekday]"),
                update(Operation::Delete, "document:a#viewer@user:c"),
            ],
            changes_through: Some(ZedToken { token: "z".to_owned() }),
            ..WatchResponse::default()
        }
    }

    #[test]
    fn text_has_a_line_per_change_and_json_a_document_per_transaction() {
        let expected = ["touch  document:a#viewer@user:b[weekday]", "delete document:a#viewer@user:c"];
        assert_eq!(lines(message(), false), expected);
        let document = document(message());
        assert_eq!(document["zookie"], "z");
        assert_eq!(document["updates"][0]["relationship"]["caveat"]["name"], "weekday");
        assert_eq!(document["updates"][1]["operation"], "delete");
    }

    #[test]
    fn the_metadata_of_a_caller_does_not_pass_for_a_record() {
        let record = r#"{"time":"2026-12-01T10:00:00Z","key":"hr","reason":"left","operation":""}"#;
        let record = quorate_convert::from_json_text(record).expect("an object");
        for (entries, end) in [(1, "c  (no record)"), (2, "c  2026-12-01T10:00:00Z by hr: left")] {
            let message = WatchResponse { full_revision_metadata: vec![record.clone(); entries], ..message() };
            let lines = lines(message, true);
            assert!(lines[1].ends_with(end), "{lines:?}");
        }
    }

    #[test]
    fn a_checkpoint_prints_its_zookie() {
        let checkpoint = WatchResponse { is_checkpoint: true, updates: Vec::new(), ..message() };
        assert_eq!(lines(checkpoint, true), ["zookie z"]);
    }
}

//! Write records (the time, API key and reason kept with each write) on the command line: the flag that gives a write
//! its reason, and the formatting of a record as table cells or JSON.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use prost_types::Timestamp;
use quorate_core::model::limits;
use quorate_wire::metadata;
use quorate_wire::quorate::v1::WriteRecord;
use serde_json::{Value, json};

use crate::connection::ConnectionArgs;

/// What stands for the key of a write from before the cluster kept records.
const NO_RECORD: &str = "(no record)";

/// What is percent-coded in a reason, besides all that is not ASCII: metadata holds only printable ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// The flag of commands that write.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ReasonArgs {
    /// Reason for the write, up to 500 bytes; stored with the time and the name of the API key
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    reason: Option<String>,
}

fn parse_reason(text: &str) -> Result<String, String> {
    match text.len() {
        bytes if bytes > limits::WRITE_REASON_BYTES => {
            Err(format!("it has {bytes} bytes, but the limit is {}", limits::WRITE_REASON_BYTES))
        }
        _ if text.contains(char::is_control) => Err("it must be one line".to_owned()),
        _ => Ok(text.to_owned()),
    }
}

impl ReasonArgs {
    /// Prepares the connection of a command that writes.
    pub fn add_to(&self, connection: &ConnectionArgs) -> ConnectionArgs {
        match &self.reason {
            Some(reason) => {
                connection.with_metadata(metadata::REASON, &utf8_percent_encode(reason, ESCAPED).to_string())
            }
            None => connection.clone(),
        }
    }
}

/// A key, and the actor that the key has named: `billing for ann`.
pub fn key_and_actor(key: &str, actor: &str) -> String {
    if actor.is_empty() { key.to_owned() } else { format!("{key} for {actor}") }
}

/// The time, the key, the reason and the actor of a write. `time` may be known without a record.
pub fn to_fields(time: Option<Timestamp>, record: Option<&WriteRecord>) -> [String; 4] {
    let time = record.map_or(time, |record| record.time).map_or_else(|| "unknown".to_owned(), |time| time.to_string());
    let Some(WriteRecord { key, reason, actor, .. }) = record else {
        return [time, NO_RECORD.to_owned(), String::new(), String::new()];
    };
    [time, if key.is_empty() { "(unknown)".to_owned() } else { key.clone() }, reason.clone(), actor.clone()]
}

/// The time, the key with its actor, and the reason of a write, as cells of a table.
pub fn to_cells(time: Option<Timestamp>, record: Option<&WriteRecord>) -> [String; 3] {
    let [time, key, reason, actor] = to_fields(time, record);
    [time, key_and_actor(&key, &actor), reason]
}

/// Converts a record to JSON; `null` for none.
pub fn to_json(record: Option<&WriteRecord>) -> Value {
    let Some(WriteRecord { time, key, reason, operation, actor }) = record else { return Value::Null };
    let mut object = json!({ "time": time.map(|time| time.to_string()), "key": key, "reason": reason });
    if !actor.is_empty() {
        object["actor"] = json!(actor);
    }
    if !operation.is_empty() {
        object["operation"] = json!(operation);
    }
    object
}

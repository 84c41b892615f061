//! Fetches the write records (time, API key and reason) of the relationships in the explanation of a check, and formats
//! one line for each write. The explanation itself names a write only by its log index.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_cli_common::connection::Connection;
use quorate_cli_common::write_record::to_cells;
use quorate_convert::{to_stored_tuple, typed_explanation};
use quorate_core::model::TupleKey;
use quorate_core::text_encoding::printable;
use quorate_wire::authzed::v1::{Consistency, DebugInformation};
use quorate_wire::quorate::v1::Proof;

use crate::relationship::{only, read_log};

/// The writes of one explanation whose records are read, each with a call.
const MAX_WRITES: usize = 60;
/// How long the answer waits for all of them.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A line for each write whose record can be read. The explanation holds without them: an edge has none.
pub(super) async fn lines(cluster: &Connection, consistency: &Consistency, debug: &DebugInformation) -> Vec<String> {
    let mut writes = BTreeMap::new();
    if let Some(root) = typed_explanation(debug).and_then(|explanation| explanation.root) {
        add_writes(&root, &mut writes);
    }
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut lines = Vec::new();
    for (index, key) in writes {
        let read = tokio::time::timeout_at(deadline, read_log(cluster, consistency, only(&key)));
        let Ok(Ok(found)) = read.await else { break };
        // A relationship that was written again meanwhile has another record.
        if let Some(record) = found.into_iter().find(|logged| logged.index == index).and_then(|logged| logged.write) {
            let [time, key, reason] = to_cells(None, Some(&record));
            let divider = if reason.is_empty() { "" } else { ": " };
            lines.push(printable(&format!("at {index}: {time} by {key}{divider}{reason}")).into_owned());
        }
    }
    lines
}

/// Adds one relationship of each write, by the index of the write.
fn add_writes(proof: &Proof, writes: &mut BTreeMap<u64, TupleKey>) {
    for step in &proof.steps {
        if let Some(examined) = step.relationship.as_ref().filter(|it| !it.expired && writes.len() < MAX_WRITES)
            && let Ok(tuple) = to_stored_tuple(examined.relationship.clone().unwrap_or_default())
        {
            writes.insert(examined.written_at, tuple.key);
        }
        if let Some(below) = &step.proof {
            add_writes(below, writes);
        }
    }
}

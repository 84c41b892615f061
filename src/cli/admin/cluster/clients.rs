//! `quorate cluster clients`: lists each member's heaviest clients of the last minute, with CPU time and refusals.

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note, table};
use quorate_wire::quorate::v1::ClientLoad;
use serde_json::{Value, json};

use super::status::survey;

pub(super) const EXAMPLES: &str = "\
Examples:
  quorate cluster clients

A client is one API key, or one subject of tokens, in one store. Each member lists the clients whose evaluations took the most \
CPU time in the last minute, and those that it refused most often for load. The CPU time of quick calls is estimated from a sample.";

pub(super) async fn run(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    let view = survey(connection).await?;
    let mut clients: Vec<(u64, &ClientLoad)> = Vec::new();
    for (member, status) in view.rows() {
        match status {
            Some(status) => clients.extend(status.heaviest_clients.iter().map(|client| (member.node_id, client))),
            None => note(format_args!("node {} does not answer, so its clients are missing", member.node_id)),
        }
    }
    let mut output = Output::new();
    if connection.json {
        let client_json = |(node_id, ClientLoad { store, key, cpu_us, refusals }): (u64, &ClientLoad)| json!({ "node_id": node_id, "store": store, "key": key, "cpu_us": cpu_us, "refusals": refusals });
        output.json(&json!({ "clients": clients.into_iter().map(client_json).collect::<Value>() }))?;
    } else {
        let mut rows = table(&["NODE", "STORE", "KEY", "CPU", "REFUSED"]);
        for (node_id, ClientLoad { store, key, cpu_us, refusals }) in clients {
            rows.add_row([
                node_id.to_string(),
                store.clone(),
                key.clone(),
                format!("{}ms", cpu_us / 1_000),
                refusals.to_string(),
            ]);
        }
        output.table(&rows)?;
    }
    output.flush()?;
    Ok(Exit::Done)
}

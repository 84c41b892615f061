//! `quorate edge wait`, and how commands that write wait until every node and every enforcement point (a "point": a
//! process, such as an edge, that answers checks next to an application) applies a write. By default, a command waits for a
//! write that can take access away, and says so only if the wait fails.

use std::fmt::Display;
use std::time::{Duration, Instant};

use quorate_core::text_encoding::ShellCommand;
use quorate_wire::metadata;
use quorate_wire::quorate::v1::{WaitEnforcedRequest, WaitEnforcedResponse};
use serde_json::{Value, json};
use tonic::metadata::MetadataMap;

use crate::connection::{AWAIT_TIMEOUT, ConnectionArgs, WaitFor};
use crate::consistency::parse_zookie;
use crate::failure::{Exit, Failure};
use crate::output::{note, print_line};

const EXAMPLES: &str = "\
Examples:
  quorate edge wait AYyBQDDCBQdxAAAAAAAAAAAADGGNquI
  quorate edge wait AYyBQDDCBQdxAAAAAAAAAAAADGGNquI --timeout 1m

The zookie is that of a write. When this returns, every edge and node uses the write, or can allow nothing. Edges \
that do not respond are skipped after three seconds, nodes after reads.max_staleness_ms. If some are missing at the end, \
their names are shown and the exit code is 1.";

/// After this time, the command says for whom it waits.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// The arguments of `quorate edge wait`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct WaitArgs {
    /// Zookie of the write
    #[arg(value_name = "ZOOKIE", value_parser = parse_zookie)]
    zookie: String,
}

/// Runs `quorate edge wait`.
pub async fn run(connection: &ConnectionArgs, args: WaitArgs) -> Result<Exit, Failure> {
    let found = wait(connection, &args.zookie).await?;
    if connection.json {
        print_line(to_json(&found))?;
    } else if found.enforced {
        print_line(enforced(&found))?;
    }
    exit_status(&found, connection, &args.zookie)
}

/// Waits for a write, and fails unless it is enforced. Returns the names of the edges that no write waits for.
pub async fn require_enforced(connection: &ConnectionArgs, zookie: &str) -> Result<Vec<String>, Failure> {
    let found = wait(connection, zookie).await?;
    exit_status(&found, connection, zookie).map(|_| found.unawaited)
}

/// The message after every point has applied the write.
fn enforced(found: &WaitEnforcedResponse) -> String {
    const ENFORCED: &str = "this change is enforced on all nodes and edges";
    let count = found.unawaited_count;
    let names = found.unawaited.join(", ");
    match count {
        0 => ENFORCED.to_owned(),
        count => format!("{ENFORCED}, except for {count} that no write waits for: {names}"),
    }
}

/// The flag of commands whose writes wait if they can take access away.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct NoWaitArgs {
    /// Do not wait until every edge and node uses a change that can take access away
    #[arg(long)]
    no_wait: bool,
}

impl NoWaitArgs {
    /// Prepares the connection of a command that writes.
    pub fn ask(self, connection: &ConnectionArgs) -> ConnectionArgs {
        if self.no_wait { connection.clone() } else { connection.awaiting(WaitFor::Revocations) }
    }

    /// Whether a change that can take access away is to be awaited.
    pub fn waits(self) -> bool {
        !self.no_wait
    }

    /// Waits for the state `unchanged`, in which a command found nothing to do: an earlier run's wait may have failed.
    pub async fn await_unchanged(
        self,
        connection: &ConnectionArgs,
        unchanged: Option<String>,
    ) -> Result<Exit, Failure> {
        if let Some(zookie) = unchanged.filter(|_| !self.no_wait) {
            require_enforced(connection, &zookie).await?;
        }
        Ok(Exit::Done)
    }
}

/// The flags of commands that can also wait for a grant.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct AwaitArgs {
    /// Wait until every edge and node uses the change, even if it only grants, and say so
    #[arg(long, conflicts_with = "no_wait")]
    await_enforced: bool,
    #[command(flatten)]
    revocations: NoWaitArgs,
}

impl From<NoWaitArgs> for AwaitArgs {
    fn from(revocations: NoWaitArgs) -> Self {
        Self { await_enforced: false, revocations }
    }
}

impl AwaitArgs {
    /// For a write that takes no access away.
    pub const NO_WAIT: Self = Self { await_enforced: false, revocations: NoWaitArgs { no_wait: true } };

    /// Prepares the connection of a command that writes.
    pub fn ask(self, connection: &ConnectionArgs) -> ConnectionArgs {
        if self.await_enforced { connection.awaiting(WaitFor::AllWrites) } else { self.revocations.ask(connection) }
    }

    /// Prints the result of a write, as `text` or as `document`, and the result of waiting for the enforcement
    /// points. If no write has waited, asks the server to wait now.
    ///
    /// A command that found nothing to change ends here too, with the zookie of the state that it found: an earlier run may have
    /// made the change without seeing it arrive.
    pub async fn done(
        self,
        connection: &ConnectionArgs,
        zookie: &str,
        document: Value,
        text: impl Display,
    ) -> Result<Exit, Failure> {
        self.all_done(&[], connection, zookie, document, text).await
    }

    /// Like [`Self::done`], after `earlier` writes to other stores, each with its connection and zookie.
    pub async fn all_done(
        self,
        earlier: &[(ConnectionArgs, String)],
        connection: &ConnectionArgs,
        zookie: &str,
        mut document: Value,
        text: impl Display,
    ) -> Result<Exit, Failure> {
        if !connection.json {
            // Print this first: a user who interrupts the remaining wait needs the zookie.
            print_line(text)?;
        }
        let mut result = None::<WaitEnforcedResponse>;
        let mut exit = Ok(Exit::Done);
        let earlier = earlier.iter().map(|(connection, zookie)| (connection, zookie.as_str()));
        for (connection, zookie) in earlier.chain([(connection, zookie)]) {
            let Some(mut found) = self.result_of_wait(connection, zookie).await else { continue };
            if let Some(before) = result {
                found.unawaited_count += before.unawaited_count;
                found.unawaited.extend(before.unawaited);
            }
            exit = exit_status(&found, connection, zookie);
            result = Some(found);
            if exit.is_err() {
                break;
            }
        }
        if !self.await_enforced
            && let Some(found) = result.take_if(|found| found.enforced)
            && found.unawaited_count > 0
        {
            note(format_args!("note: {}", enforced(&found)));
        }
        if connection.json {
            if let (Some(found), Value::Object(fields)) = (&result, &mut document)
                && let Value::Object(more) = to_json(found)
            {
                fields.extend(more);
            }
            print_line(document)?;
        } else if let Some(found) = result.as_ref().filter(|found| found.enforced) {
            print_line(enforced(found))?;
        }
        exit
    }

    /// Ends a command whose user has answered no. With `--await-enforced`, success would claim that the change is enforced.
    pub fn declined(self, text: &str) -> Result<Exit, Failure> {
        print_line(text)?;
        Ok(if self.await_enforced { Exit::Failed } else { Exit::Done })
    }

    /// `None` if nothing needs a wait.
    async fn result_of_wait(self, connection: &ConnectionArgs, zookie: &str) -> Option<WaitEnforcedResponse> {
        if self.revocations.no_wait {
            return None;
        }
        match connection.write_answer_metadata().as_ref().map(found) {
            Some(Some(found)) => return Some(found),
            // The write only grants, or the server is a SpiceDB.
            Some(None) if !self.await_enforced => return None,
            Some(None) | None => {}
        }
        match wait(connection, zookie).await {
            Ok(found) => Some(found),
            Err(failure) if failure.reason() == Some("UNIMPLEMENTED") && !self.await_enforced => None,
            Err(failure) => {
                // The write took effect, so this is no failure of the whole command.
                note(format_args!("the wait failed: {}", failure.message()));
                Some(WaitEnforcedResponse::default())
            }
        }
    }
}

/// The hint of a command that ends before its write is enforced.
pub fn keep_waiting(connection: &ConnectionArgs, zookie: &str) -> String {
    format!("continue to wait: {}", ShellCommand::new("edge wait").arg(zookie).store(connection.store()))
}

/// Reads the result of waiting from the answer to a write; `None` if the server did not wait.
fn found(answer: &MetadataMap) -> Option<WaitEnforcedResponse> {
    let enforced = answer.get(metadata::ENFORCED)? == "true";
    // The number of points, and the names of some: `2: gateway-1,gateway-7`.
    let points = |name| -> (u32, Vec<String>) {
        let text = answer.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let (count, names) = text.split_once(": ").unwrap_or_default();
        (count.parse().unwrap_or_default(), names.split(',').filter(|it| !it.is_empty()).map(str::to_owned).collect())
    };
    let (missing_count, missing) = points(metadata::MISSING_POINTS);
    let (unawaited_count, unawaited) = points(metadata::UNAWAITED_POINTS);
    let nodes = answer.get(metadata::MISSING_NODES).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let missing_nodes = nodes.split(',').filter_map(|id| id.parse().ok()).collect();
    Some(WaitEnforcedResponse {
        enforced,
        missing,
        missing_count,
        unawaited,
        unawaited_count,
        missing_nodes,
        max_node_wait_ms: 0,
    })
}

/// Waits for a write, and says for whom if that takes more than a moment.
async fn wait(connection: &ConnectionArgs, zookie: &str) -> Result<WaitEnforcedResponse, Failure> {
    let begun = Instant::now();
    let first_wait = connection.timeout_or(FIRST_WAIT).min(FIRST_WAIT);
    let mut max_node_wait = Duration::ZERO;
    match wait_for(connection, zookie, first_wait).await {
        Ok(found) if found.enforced => return Ok(found),
        Ok(found) => {
            note(format_args!("the change is written, at {zookie}; waiting for {}", awaited(&found)));
            max_node_wait = Duration::from_millis(found.max_node_wait_ms);
        }
        // The writes before the wait may have used up the key's rate.
        Err(failure) if failure.reason() == Some("RATE_LIMITED") => tokio::time::sleep(first_wait).await,
        // The time may have been too short; any other error comes again.
        Err(_) => {}
    }
    let timeout = connection.timeout_or(AWAIT_TIMEOUT.saturating_add(max_node_wait));
    wait_for(connection, zookie, timeout.saturating_sub(begun.elapsed()).max(first_wait)).await
}

async fn wait_for(
    connection: &ConnectionArgs,
    zookie: &str,
    timeout: Duration,
) -> Result<WaitEnforcedResponse, Failure> {
    let cluster = connection.open_for(timeout)?;
    let waited =
        cluster.read(async |node| node.edges().wait_enforced(WaitEnforcedRequest { zookie: zookie.to_owned() }).await);
    Ok(waited.await?)
}

/// The edges and nodes that are missing, for people.
fn awaited(found: &WaitEnforcedResponse) -> String {
    let edges = found.missing.iter().map(|name| format!("edge {name}"));
    let names: Vec<String> = edges.chain(found.missing_nodes.iter().map(|id| format!("node {id}"))).collect();
    if names.is_empty() { "the edges and nodes".to_owned() } else { names.join(", ") }
}

fn exit_status(found: &WaitEnforcedResponse, connection: &ConnectionArgs, zookie: &str) -> Result<Exit, Failure> {
    if found.enforced {
        return Ok(Exit::Done);
    }
    let message = match found.missing.as_slice() {
        [] if !found.missing_nodes.is_empty() => {
            let ids: Vec<String> = found.missing_nodes.iter().map(u64::to_string).collect();
            format!("the change was written, but these nodes may not use it yet: {}", ids.join(", "))
        }
        [] => "the change was written, but it is unknown whether it is enforced on all nodes and edges".to_owned(),
        names => format!(
            "the change was written, but {} of the enforcement points may not use it yet: {}",
            found.missing_count,
            names.join(", ")
        ),
    };
    Err(Failure::new(message).because("NOT_ENFORCED").hint(keep_waiting(connection, zookie)))
}

fn to_json(found: &WaitEnforcedResponse) -> Value {
    let mut document = json!({ "enforced": found.enforced, "missing": found.missing, "unawaited": found.unawaited });
    if !found.missing_nodes.is_empty() {
        document["missing_nodes"] = json!(found.missing_nodes);
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_of_waiting_is_read_from_the_response_metadata() {
        let mut answer = MetadataMap::new();
        assert_eq!(found(&answer), None, "a server that knows nothing of points");
        answer.insert("quorate-enforced", "true".parse().expect("plain text"));
        let enforced = WaitEnforcedResponse { enforced: true, ..WaitEnforcedResponse::default() };
        assert_eq!(found(&answer), Some(enforced));
        answer.insert("quorate-enforced", "false".parse().expect("plain text"));
        answer.insert("quorate-missing-points", "120: gate-1,gate-7".parse().expect("plain text"));
        let late = found(&answer).expect("it waited");
        assert_eq!(
            (late.enforced, late.missing_count, late.missing),
            (false, 120, ["gate-1", "gate-7"].map(str::to_owned).into())
        );
    }
}

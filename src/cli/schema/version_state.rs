//! Prints the state of a schema version after a command has changed it.

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use serde_json::json;

/// The state of the active version in JSON, which keeps its earlier word.
pub(super) const IN_FORCE: &str = "in force";

/// Prints the new state of a version.
pub(super) async fn print_version_state(
    connection: &ConnectionArgs,
    awaits: AwaitArgs,
    id: impl std::fmt::Display,
    what: &str,
    zookie: &str,
) -> Result<Exit, Failure> {
    let document = json!({ "version": id.to_string(), "state": what, "zookie": zookie });
    // JSON keeps the earlier words.
    let shown = match what {
        IN_FORCE => "is active",
        "taken back" => "rolled back",
        what => what,
    };
    awaits.done(connection, zookie, document, format!("version {id} {shown}\nzookie: {zookie}")).await
}

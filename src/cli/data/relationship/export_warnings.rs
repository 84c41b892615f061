//! Warns that an export of all relationships lacks the suspensions (blocked subjects), so that importing it would allow more.

use std::time::Duration;

use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::output::note;
use quorate_core::text_encoding::ShellCommand;
use quorate_wire::quorate::v1::GetFloorsRequest;

/// How long the query may take: a list of an older state needs no leader, and must not wait for one.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Never fails: the list is complete, and other products do not know this query.
pub(super) async fn warn_of_suspensions(connection: &ConnectionArgs, cluster: &Connection) {
    let floors = cluster.read(async |node| node.consistency().get_floors(GetFloorsRequest {}).await);
    if let Ok(Ok(floors)) = tokio::time::timeout(TIMEOUT, floors).await
        && floors.has_suspensions == Some(true)
    {
        let list = ShellCommand::new("subject list").store(connection.store());
        note(format_args!(
            "warning: subjects are suspended, which this list does not say; `{list}` shows them, and `quorate migrate \
             from-spicedb` takes them along"
        ));
    }
}

//! The test of a changed mapping, which `quorate connect check` and the start of a connector share. It only reads.
//!
//! Example: a new mapping has one more table, which PostgreSQL's publication lacks. Once a connector has opened the source with
//! that mapping, the cluster requires a reload, which cannot succeed, so no revocation arrives. The test finds the missing table
//! earlier, while the connector with the former mapping still runs.
//!
//! The test runs only for a source that was opened with another mapping. It compares the mapping with the schema, and finds what would
//! certainly stop that source. For that, each kind of source has its own part: `postgres/publication.rs` and `kafka/mapping_change.rs`.

use quorate_wire::quorate::v1 as wire;

use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::mapping::Mapping;

/// What the test tells `quorate connect check` on the way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TestEvent {
    /// A connector would exit at its start, unless it has another database user or other flags than the check.
    Warning(String),
    /// A part of the test was left out.
    Untested(String),
    /// The test has read `read` of `total` offsets of Kafka's partitions.
    Progress { read: u64, total: u64 },
}

pub type TestListener<'t> = &'t (dyn Fn(TestEvent) + Sync);

/// The sources of the store, among which the test looks for `source`. If the key may not see that source, says so.
pub async fn stored_sources<C: ConnectorApi>(
    cluster: &C,
    source: &str,
    listener: TestListener<'_>,
) -> Vec<wire::Source> {
    let error = match cluster.list(wire::ListSourcesRequest::default()).await {
        Ok(listed) if listed.sources.iter().any(|known| known.name == source) => return listed.sources,
        // The list omits a source with types that the key may not read. Only a call with the source's name is denied.
        Ok(_) => match cluster.list(wire::ListSourcesRequest { source: source.to_owned() }).await {
            Err(error) if error.is_denied || error.is_transient => error,
            Ok(_) | Err(_) => return Vec::new(),
        },
        Err(error) => error,
    };
    listener(TestEvent::Untested(format!("whether the mapping can replace a former one: {error}")));
    Vec::new()
}

/// The source `name`, if a connector has opened it with a mapping of another digest.
pub(crate) fn with_other_mapping<'s>(
    sources: &'s [wire::Source],
    name: &str,
    digest: &[u8],
) -> Option<&'s wire::Source> {
    // A source that was only registered has no lineage.
    sources.iter().find(|known| known.name == name && !known.lineage.is_empty() && known.mapping != digest)
}

/// Fails unless the store's schema accepts `mapping`. The reload after a change removes what only the former mapping gave, so a
/// misspelled name would lift all bans of that name.
pub(crate) async fn test_against_schema<C: ConnectorApi>(cluster: &C, mapping: &Mapping) -> Result<(), ConnectorError> {
    let schema = match cluster.schema().await {
        Err(error) if error.is_denied => {
            const NEEDS: &str =
                "a changed mapping must be compared with the schema: give the connector's key the scope read";
            return Err(ConnectorError::Setup(format!("{NEEDS} ({error})")));
        }
        schema => schema?,
    };
    let problems: Vec<String> = mapping.validate(&schema).iter().map(|problem| format!("line {problem}")).collect();
    if problems.is_empty() {
        return Ok(());
    }
    Err(ConnectorError::Setup(format!(
        "the schema does not accept the changed mapping; correct the mapping, or write the schema first: {}",
        problems.join("; ")
    )))
}

/// The error for a mapping that has failed the test.
pub(crate) fn refusal(finding: impl std::fmt::Display) -> ConnectorError {
    ConnectorError::Setup(format!("the changed mapping would stop the source: {finding}"))
}

//! Finds out whether a node understands integers beyond 2⁵³ in contexts. A node before 1.3 does not let such an integer equal its
//! rounded double, and would ignore a ban; so it gets the rounded double, as from the command line of its own version.

use prost_types::Struct;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::output::note;
use quorate_convert::LongIntegers;
use quorate_wire::authzed::v1::ReadSchemaRequest;
use tonic::Response;
use tonic::metadata::MetadataMap;

/// Whether `context` has such an integer. Only then is the node asked.
pub(crate) fn has_any(context: &Struct) -> bool {
    let mut rounded = context.clone();
    LongIntegers::Rounded.adapt_context(&mut rounded);
    rounded != *context
}

/// The form for the node that answers.
pub(crate) async fn form_for(connection: &ConnectionArgs) -> LongIntegers {
    let Some(version) = version(connection).await.filter(|version| is_before_1_3(version)) else {
        return LongIntegers::Exact;
    };
    note(format_args!("warning: the node runs {version}, so integers beyond 2^53 are rounded"));
    LongIntegers::Rounded
}

fn is_before_1_3(version: &str) -> bool {
    ["1.0.", "1.1.", "1.2."].iter().any(|release| version.starts_with(release))
}

/// A node names its version even if it refuses the call. Edges name none.
async fn version(connection: &ConnectionArgs) -> Option<String> {
    fn named(metadata: &MetadataMap) -> Option<String> {
        Some(metadata.get("io.spicedb.debug.version")?.to_str().ok()?.split_once("+quorate.")?.1.to_owned())
    }
    let cluster = connection.with_metadata("io.spicedb.requestversion", "1").open(DEFAULT_TIMEOUT).ok()?;
    let answer = cluster.read(async |node| match node.schema().read_schema(ReadSchemaRequest {}).await {
        Ok(response) => Ok(Response::new(named(response.metadata()))),
        Err(status) => named(status.metadata()).map(|version| Response::new(Some(version))).ok_or(status),
    });
    answer.await.ok().flatten()
}

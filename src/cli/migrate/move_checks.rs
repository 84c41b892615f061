//! Checks before a move that the store and both keys allow it, so that no copy is wasted and no write is paused in vain.

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::Failure;
use quorate_core::model::{Language, StoreName};
use quorate_wire::metadata;
use quorate_wire::quorate::v1::{FillStoreRequest, ListSuspensionsRequest, ReadRelationshipLogRequest};
use tonic::Code;

use crate::destination::Destination;
use crate::moved_state;
use crate::store_parts;
use crate::store_restore::{PATIENCE, language_of};
use crate::store_state::StoreHandle;

/// Fails if a key lacks a scope. Each scope is tried by a call that changes nothing, and whose other errors do not matter.
pub(super) async fn require_scopes(source: &StoreHandle, target: &ConnectionArgs) -> Result<(), Failure> {
    let allowed = |side: &str, answer: Result<(), CallError>| match answer {
        Err(error) if error.code() == Code::PermissionDenied => Err(Failure::from(error)
            .at(format_args!("the {side}"))
            .hint("nothing was changed; the keys need the scopes read, write, schema, suspend, audit and admin")),
        Ok(()) | Err(_) => Ok(()),
    };
    let open = |cluster: &ConnectionArgs| cluster.open(DEFAULT_TIMEOUT).map(|calls| calls.in_store(StoreName::DEFAULT));
    for (side, cluster) in [("source", &source.flags), ("target", target)] {
        let calls = open(cluster)?;
        let listed =
            calls.read(async |node| node.suspensions().list_suspensions(ListSuspensionsRequest::default()).await);
        allowed(side, listed.await.map(drop))?;
        if language_of(&source.store) == Language::Spicedb {
            let (calls, request) =
                (open(&cluster.with_metadata(metadata::PAST, "true"))?, ReadRelationshipLogRequest::default());
            allowed(
                side,
                calls.read(async |node| node.history().read_relationship_log(request.clone()).await).await.map(drop),
            )?;
        }
    }
    // This call needs `admin`, `write` and `schema`, and no store has such a name. The source's first step shows `admin` there.
    let request = FillStoreRequest { store: "?".to_owned(), records: Vec::new() };
    allowed("target", open(target)?.read(async |node| node.stores().fill_store(request.clone()).await).await.map(drop))
}

/// Fails if the store cannot move.
pub(super) async fn require_movable(source: &StoreHandle) -> Result<(), Failure> {
    store_parts::require_movable(&source.calls).await?;
    moved_state::require_exportable(source).await?;
    if language_of(&source.store) == Language::Spicedb
        && Destination::open(&source.flags, PATIENCE)?.reader().head().await?.is_none()
    {
        return Err(Failure::new("the store cannot move, since it has no schema"));
    }
    Ok(())
}

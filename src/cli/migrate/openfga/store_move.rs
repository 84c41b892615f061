//! Copies a store with OpenFGA's models for `quorate store move`. The store and its models keep their ids.

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::Failure;
use quorate_wire::quorate::v1 as wire;

use super::{CopyArgs, IdMap, OpenfgaEndpoint, Store, StoreCopy};
use crate::store_restore::PATIENCE;

/// Copies and compares the store. The returned future copies the rest, and must be run once the source is paused.
pub(crate) async fn copy(
    source: &ConnectionArgs,
    target: &ConnectionArgs,
    store: &wire::Store,
) -> Result<impl Future<Output = Result<(), Failure>> + use<>, Failure> {
    let (source, target) = (OpenfgaEndpoint::cluster(source, PATIENCE)?, OpenfgaEndpoint::cluster(target, PATIENCE)?);
    let args = CopyArgs {
        only: Vec::new(),
        follow: true,
        max_silence: None,
        patience: PATIENCE,
        restrictions: Default::default(),
        is_move: true,
    };
    let store = Store { id: store.id.clone(), name: store.name.clone(), ..Store::default() };
    let mut copy = StoreCopy::begin(&source, &target, &mut IdMap::Same, store, &args, None).await?;
    copy.settle(&source, &target, &mut IdMap::Same, true, PATIENCE).await?;
    Ok(async move {
        while copy.catch_up(&source, &target, &mut IdMap::Same).await? > 0 {}
        // Assertions are not among the changes.
        copy.write_models(&source, &target, &mut IdMap::Same, copy.source_models.all.len()).await
    })
}

//! The copy of a store whose state does not change, into an empty one: what `quorate store restore` has in common with a move.

use std::time::Duration;

use futures::{TryStreamExt as _, stream};
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::progress;
use quorate_core::model::Language;
use quorate_wire::quorate::v1::{GetRolloutRequest, Store};

use crate::destination::{Destination, types_of};
use crate::initial_copy::{IN_FLIGHT, write};
use crate::openfga;
use crate::restrictions::{RestrictionArgs, RestrictionCopy};
use crate::single_attributes::{SEVERAL_VALUES, SingleAttributes};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a call is repeated while the cluster does not answer.
const PATIENCE: Duration = Duration::from_secs(300);

fn language(store: &Store) -> Language {
    if store.language == Language::Openfga.name() { Language::Openfga } else { Language::Spicedb }
}

/// Copies the schema or the models of `original`, and its relationships, whose number it returns.
pub async fn copy_content(
    from: &ConnectionArgs,
    original: &Store,
    to: &ConnectionArgs,
    copy: &Store,
) -> Result<u64, Failure> {
    let calls = from.open(CALL_TIMEOUT)?;
    if calls.read(async |node| node.schema_versions().get_rollout(GetRolloutRequest {}).await).await?.rollout.is_some()
    {
        return Err(Failure::new("at that time the store had a rollout, so two schemas decided")
            .hint("name a time before or after it"));
    }
    if language(original) == Language::Openfga {
        return openfga::copy_content(from, &original.id, to, &copy.id, PATIENCE).await;
    }
    let source = Destination::open(from, PATIENCE)?.reader().clone();
    let head = source
        .head()
        .await?
        .ok_or_else(|| Failure::new("at that time the store had no schema, and so no relationships"))?;
    let destination = Destination::open(to, PATIENCE)?;
    destination.write_schema(&head.schema).await?;
    let attributes = SingleAttributes::new(&head.schema, &source, PATIENCE)?;
    let pages = source.export(&head.token, &types_of(&head.schema)?, None).or_later();
    let pages =
        stream::try_unfold(pages, async |mut pages| Ok::<_, Failure>(pages.next().await?.map(|page| (page, pages))));
    let writes = pages.map_ok(|page| write(&destination, &attributes, head.token.clone(), page));
    let mut written = std::pin::pin!(writes.try_buffered(IN_FLIGHT));
    let (bar, mut count) = (progress(None), 0);
    while let Some((page, _)) = written.try_next().await.map_err(advise)? {
        count += page.relationships.len() as u64;
        bar.set_message(format!("{count} relationships copied"));
    }
    bar.finish_and_clear();
    Ok(count)
}

/// Unlike the source of a move, a backup cannot be mended.
fn advise(failure: Failure) -> Failure {
    if failure.reason() != Some(SEVERAL_VALUES) {
        return failure;
    }
    failure
        .hint("name another time; or `quorate restore` the backup elsewhere, mend it, and `quorate migrate` the store")
}

/// Gives `copy` the suspensions and floors of another store that it lacks.
pub async fn copy_restrictions(from: &ConnectionArgs, to: &ConnectionArgs, copy: &Store) -> Result<(), Failure> {
    let (source, target) = (from.open(CALL_TIMEOUT)?, to.open(CALL_TIMEOUT)?);
    RestrictionCopy::new(source, Some(target), language(copy), PATIENCE, RestrictionArgs::default())
        .copy()
        .await
        .map(drop)
}

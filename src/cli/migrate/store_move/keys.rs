//! Copies the cluster keys of a store that moves, by the hashes of their secrets, so that its clients keep their keys.
//!
//! Only a key that reaches this store alone can move. The target removes the copy of a key that the source no longer has.

use std::collections::BTreeSet;

use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::note;
use quorate_core::model::Author;
use quorate_wire::quorate::v1::{ClusterKey, CreateKeyRequest, ListKeysRequest, RemoveKeyRequest, StoredKey};
use tonic::Code;

use crate::retry_budget::retry;
use crate::store_restore::PATIENCE;
use crate::store_state::StoreHandle;

/// The most keys that a note names.
const NAMED: usize = 20;

/// What to do about a key whose name or secret the target has in another use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnConflict {
    Fail,
    /// Once writes are paused, the move goes on without the key.
    Warn,
}

/// The stores that a key reaches in each of its scopes; `None` for all.
fn reach(key: &ClusterKey) -> impl Iterator<Item = Option<&Vec<String>>> {
    key.scopes.iter().map(|scope| {
        let own = key.only.iter().find(|limits| limits.scope == *scope && !limits.stores.is_empty());
        own.map(|limits| &limits.stores).or((!key.all_stores).then_some(&key.stores))
    })
}

fn can_move(stored: &StoredKey, store: &str) -> bool {
    let has_no_other = stored.stores.iter().all(|named| named.id == store);
    has_no_other && stored.key.as_ref().is_some_and(|key| reach(key).all(|stores| stores.is_some()))
}

fn name(stored: &StoredKey) -> &str {
    stored.key.as_ref().map_or("", |key| &key.name)
}

/// The keys of a cluster that `request` selects. An earlier version has none.
async fn list(side: &StoreHandle, mut request: ListKeysRequest) -> Result<Vec<StoredKey>, Failure> {
    let mut keys = Vec::new();
    loop {
        let page = match retry(&side.calls, PATIENCE, async |node| node.cluster_keys().list_keys(request.clone()).await)
            .await
        {
            Err(error) if error.code() == Code::Unimplemented && keys.is_empty() => return Ok(keys),
            page => page?,
        };
        keys.extend(page.keys);
        if page.next.is_empty() {
            return Ok(keys);
        }
        request.after = page.next;
    }
}

/// Names the keys that reach the store now, and will not reach it at the target.
pub(super) async fn report_unmovable(source: &StoreHandle) -> Result<(), Failure> {
    let store = &source.store.id;
    let reaches = |key: &ClusterKey| reach(key).any(|stores| stores.is_none_or(|stores| stores.contains(store)));
    let all = list(source, ListKeysRequest::default()).await?;
    let staying: Vec<&str> =
        all.iter().filter(|it| it.key.as_ref().is_some_and(reaches) && !can_move(it, store)).map(name).collect();
    if !staying.is_empty() {
        let more = if staying.len() > NAMED { " and more" } else { "" };
        note(format_args!(
            "warning: these cluster keys also reach other stores, so they do not move; give their clients keys of the target: {}{more}",
            staying[..staying.len().min(NAMED)].join(", ")
        ));
    }
    Ok(())
}

/// Gives the target the keys that the store has at the source now.
pub(super) async fn copy(source: &StoreHandle, target: &StoreHandle, on_conflict: OnConflict) -> Result<(), Failure> {
    let store = &source.store.id;
    let request = ListKeysRequest { store: store.clone(), with_hashes: true, ..ListKeysRequest::default() };
    let mut wanted = list(source, request.clone()).await?;
    wanted.retain(|stored| can_move(stored, store));
    let held = list(target, request).await.map_err(|failure| failure.at("the target"))?;
    let [wanted_hashes, held_hashes] =
        [&wanted, &held].map(|keys| keys.iter().map(|stored| stored.secret_hash.as_str()).collect::<BTreeSet<_>>());

    // Keys that an operator has created at the target stay.
    let is_copy =
        |it: &&StoredKey| it.created.as_ref().is_some_and(|it| it.reason.starts_with(Author::MOVE_RUN_PREFIX));
    for removed in held.iter().filter(is_copy).filter(|it| !wanted_hashes.contains(it.secret_hash.as_str())) {
        let request = RemoveKeyRequest { name: name(removed).to_owned() };
        match retry(&target.calls, PATIENCE, async |node| node.cluster_keys().remove_key(request.clone()).await).await {
            Err(error) if error.reason().as_deref() != Some("UNKNOWN_KEY") => {
                return Err(Failure::from(error).at(format_args!("the key {} at the target", request.name)));
            }
            Ok(_) | Err(_) => {}
        }
    }
    let now = jiff::Timestamp::now().as_second();
    let has_expired =
        |it: &StoredKey| it.key.as_ref().and_then(|key| key.expires_at).is_some_and(|end| end.seconds <= now);
    for new in wanted.iter().filter(|it| !held_hashes.contains(it.secret_hash.as_str()) && !has_expired(it)) {
        let request =
            CreateKeyRequest { key: new.key.clone(), secret: String::new(), secret_hash: new.secret_hash.clone() };
        match retry(&target.calls, PATIENCE, async |node| node.cluster_keys().create_key(request.clone()).await).await {
            Ok(_) => {}
            Err(error) if on_conflict == OnConflict::Warn && error.reason().as_deref() == Some("KEY_EXISTS") => {
                note(format_args!("warning: the key {} has not moved: {}", name(new), error.message()));
            }
            Err(error) => {
                let failure = Failure::from(error).at(format_args!("the key {} at the target", name(new)));
                return Err(failure.hint("correct that, or replace the key at the source; then repeat the command"));
            }
        }
    }
    Ok(())
}

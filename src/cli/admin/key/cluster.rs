//! `quorate key … --cluster`: the calls that create, list and remove the keys that the cluster stores.

use quorate_cli_common::connection::{AWAIT_TIMEOUT, Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::WriteKey;
use quorate_cli_common::output::{note, print_answer};
use quorate_core::model::StoreRef;
use quorate_runtime::security::{KeyEntry, check_cluster_key_name};
use quorate_wire::quorate::v1::{CreateKeyRequest, ListKeysRequest, RemoveKeyRequest, StoredKey};
use serde_json::{Value, json};

use super::ShownKey;

/// The most keys that `quorate cluster open` names.
const NAMED_AT_OPENING: u32 = 100;

/// Stores `entry`. Its secret does not leave this process.
pub(super) async fn create(connection: &ConnectionArgs, entry: &KeyEntry) -> Result<(), Failure> {
    let request =
        CreateKeyRequest { key: Some(entry.to_message()), secret: String::new(), secret_hash: entry.hash.clone() };
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    cluster.write_once(&WriteKey::random(), async |node| node.cluster_keys().create_key(request.clone()).await).await?;
    Ok(())
}

/// All keys, or those of the store of the flags, or those that a key of some name created.
pub(super) async fn list(connection: &ConnectionArgs, created_by: Option<&str>) -> Result<Vec<ShownKey>, Failure> {
    let cluster = connection.without_store().open(DEFAULT_TIMEOUT)?;
    let mut request = ListKeysRequest {
        store: connection.store().filter(|_| created_by.is_none()).map(StoreRef::to_string).unwrap_or_default(),
        created_by: created_by.unwrap_or_default().to_owned(),
        ..ListKeysRequest::default()
    };
    let mut keys = Vec::new();
    loop {
        let page = cluster.read(async |node| node.cluster_keys().list_keys(request.clone()).await).await?;
        for stored in page.keys {
            keys.push(shown(stored)?);
        }
        if page.next.is_empty() {
            break;
        }
        request.after = page.next;
    }
    if !request.store.is_empty() {
        note(format_args!("note: these are only the keys that name the store {}", request.store));
    }
    Ok(keys)
}

/// A key with the names of its stores, in place of their ids.
fn shown(StoredKey { key, created, stores, metrics_id, .. }: StoredKey) -> Result<ShownKey, Failure> {
    let mut key = key.unwrap_or_default();
    for id in key.only.iter_mut().flat_map(|limits| &mut limits.stores).chain(&mut key.stores) {
        if let Some(store) = stores.iter().find(|store| store.id == *id) {
            id.clone_from(&store.name);
        }
    }
    let entry = KeyEntry::from_message(&key, String::new()).map_err(|error| {
        Failure::new(format!("the key {} cannot be shown: {}", key.name, error.message))
            .hint("use the same version of `quorate` as the node")
    })?;
    Ok(ShownKey { entry, metrics_id: Some(metrics_id).filter(|id| !id.is_empty()), created })
}

pub(super) async fn remove(connection: &ConnectionArgs, name: &str, json: bool) -> Result<Exit, Failure> {
    check_cluster_key_name(name).map_err(|error| Failure::usage(error.message))?;
    let cluster = connection.without_store().open(AWAIT_TIMEOUT)?;
    let request = RemoveKeyRequest { name: name.to_owned() };
    let answer = cluster.write(async |node| node.cluster_keys().remove_key(request.clone()).await).await?;
    if !answer.created_keys.is_empty() {
        note(format_args!(
            "warning: {name} has created keys that still work: {}. `quorate key list --cluster --created-by {name}` shows all",
            answer.created_keys.join(", ")
        ));
    }
    if let Some(store) = answer.key.iter().flat_map(|key| &key.stores).find(|store| !store.moved_to.is_empty()) {
        let message = format!(
            "{name} is removed from this cluster, but the store {} has moved to {} with a copy of the key",
            store.name, store.moved_to
        );
        return Err(Failure::new(message).hint("repeat the command at that cluster"));
    }
    let removed = answer.key.map(shown).transpose()?.map(|key| key.to_json());
    let document = json!({ "removed": removed, "created_keys": answer.created_keys });
    print_answer(json, document, format_args!("{name} is removed, and no node accepts it"))
}

/// The names of the keys that work once a closed cluster is opened, and a sentence about them if there are any.
pub(crate) async fn at_opening(cluster: &Connection) -> (Value, Option<String>) {
    let request = ListKeysRequest { limit: NAMED_AT_OPENING, ..ListKeysRequest::default() };
    match cluster.read(async |node| node.cluster_keys().list_keys(request.clone()).await).await {
        Ok(page) => {
            let names: Vec<String> = page.keys.into_iter().filter_map(|stored| Some(stored.key?.name)).collect();
            let more = if page.next.is_empty() { "" } else { ", and more: see `quorate key list --cluster`" };
            let text = format!("these cluster keys work, also any whose removal was lost: {}{more}", names.join(", "));
            (json!(names), (!names.is_empty()).then_some(text))
        }
        Err(error) => {
            (Value::Null, Some(format!("the cluster keys are not known: {}", Failure::from(error).message())))
        }
    }
}

//! Labels the heaviest clients for the metrics. The metrics port needs no key, so no label names a tenant or a person: a store,
//! and a key that is limited to stores, appear by their ids.

use quorate_core::model::{StoreRef, StoreUlid};
use quorate_runtime::security::Keyring;
use quorate_runtime::sharing::{ClientUse, heaviest_clients};
use quorate_storage::store::StateStore;

/// The label of a store or a key that does not exist, or no longer.
const OTHER: &str = "other";

/// The heaviest clients of the last minute, each with the labels of its store and its key.
pub(super) fn labelled_clients(state: &dyn StateStore, keyring: &Keyring) -> Vec<(String, String, ClientUse)> {
    let labelled = heaviest_clients().into_iter().map(|(client, used)| {
        let key = if client.is_token { "token".to_owned() } else { key_label(keyring, &client.key) };
        (store_label(state, &client.store), key, used)
    });
    labelled.collect()
}

/// The label of the key with this name. The node's own work has an empty name.
pub(super) fn key_label(keyring: &Keyring, name: &str) -> String {
    if name.is_empty() { String::new() } else { keyring.metrics_label(name).unwrap_or_else(|| OTHER.to_owned()) }
}

fn store_label(state: &dyn StateStore, name: &str) -> String {
    if name.is_empty() {
        return String::new();
    }
    let ulid = match name.parse::<StoreRef>() {
        Ok(store) if store.is_default() => Some(StoreUlid::DEFAULT),
        Ok(store) => state.find_store(&store).ok().flatten().map(|record| record.ulid),
        Err(_) => None,
    };
    ulid.map_or_else(|| OTHER.to_owned(), |ulid| ulid.to_string())
}

//! Identifies the client that a request is charged to when a node divides its limits fairly: one API key, or one
//! subject of tokens, in one store.

use ecow::EcoString;
use futures::FutureExt as _;

use crate::request_attributes::{note_client, noted, with_notes};

/// Whom a request counts for. The default stands for the node's own work.
///
/// A request clones its client several times. Names of up to 15 bytes are inline, so a clone writes to no memory that threads share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Client {
    /// The name of the store. Until the store is found, it is what the request calls the store.
    pub store: EcoString,
    /// The name of the key's holder.
    pub key: EcoString,
    pub is_token: bool,
    /// Whether the request changes something. Any change may be a revocation, so reads must never keep one out.
    pub is_change: bool,
}

impl Client {
    /// A client that reads with an API key.
    pub fn new(store: &str, key: &str) -> Self {
        Self { store: store.into(), key: key.into(), is_token: false, is_change: false }
    }

    /// The client of the call that this task serves.
    pub fn current() -> Self {
        let client = noted(|notes| {
            let client = notes.client.clone()?;
            let found = notes.store_name.as_ref().filter(|name| name.as_str() != &*client.store);
            Some(Self { store: found.map_or(client.store, |name| name.as_str().into()), ..client })
        });
        client.flatten().unwrap_or_default()
    }

    /// Makes `work`, which is to get a task of its own, count for this client.
    pub fn serve<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        let work = async move {
            note_client(self);
            work.await
        };
        with_notes(None, work).map(|(output, _)| output)
    }

    /// The part of a refusal that says whose share is used up.
    pub fn over_share(&self) -> String {
        let Self { store, key, is_token, is_change: _ } = self;
        format!("the {}{key} is over its share in the store {store}", if *is_token { "" } else { "key " })
    }
}

//! A watcher for the connector tests that detects a revoked relationship coming back, even for a moment. It watches
//! passes: relationships on the object type `pass`, each of which the tests grant once and revoke once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::harness::wire::authzed::{WatchRequest, ZedToken, relationship_update::Operation};
use crate::harness::{Client, SETTLE_LIMIT, eventually, relationship_text};

#[derive(Debug, Default)]
struct Seen {
    given: BTreeSet<String>,
    revoked: BTreeSet<String>,
    /// Passes that came back after they were revoked.
    back: Vec<String>,
}

/// Watches the passes at one node after the other.
pub(super) struct Passes {
    seen: Arc<Mutex<Seen>>,
    task: JoinHandle<()>,
}

impl Passes {
    pub(super) fn watch(clients: Vec<Client>, since: ZedToken) -> Self {
        let seen = Arc::<Mutex<Seen>>::default();
        let task = tokio::spawn(watch(clients, since, Arc::clone(&seen)));
        Self { seen, task }
    }

    /// Waits until the watcher has seen this pass. Returns how many passes were revoked until then.
    pub(super) async fn verify(&self, last: &str) -> usize {
        eventually("the watcher sees the last pass", SETTLE_LIMIT, async || {
            let seen = self.seen.lock();
            assert_eq!(seen.back, Vec::<String>::new(), "what was revoked came back");
            if seen.given.contains(last) { Ok(seen.revoked.len()) } else { Err(seen.given.len()) }
        })
        .await
    }
}

impl Drop for Passes {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn watch(clients: Vec<Client>, mut token: ZedToken, seen: Arc<Mutex<Seen>>) {
    for client in clients.iter().cycle() {
        let request = WatchRequest {
            optional_object_types: vec!["pass".to_owned()],
            optional_start_cursor: Some(token.clone()),
            ..Default::default()
        };
        let Ok(answer) = client.clone().watches.watch(request).await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let mut stream = answer.into_inner();
        // It ends with its node.
        while let Ok(Some(message)) = stream.message().await {
            let mut seen = seen.lock();
            for update in &message.updates {
                let pass = relationship_text(update.relationship.as_ref().expect("an update has a relationship"));
                if update.operation() == Operation::Delete {
                    seen.revoked.insert(pass);
                } else if seen.revoked.contains(&pass) {
                    seen.back.push(pass);
                } else {
                    seen.given.insert(pass);
                }
            }
            token = message.changes_through.unwrap_or(token);
        }
    }
}

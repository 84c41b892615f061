//! Logs warnings about an edge's gateway rules, which map HTTP requests to checks: the types or permissions that the
//! active schema lacks. A rule that checks a missing permission refuses everybody, which looks like an ordinary denial, so
//! operators must be warned.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_gate::{ReloadableRules, RuleWarning};

use crate::shared::Shared;

/// The rules in force, and the edge that answers by them.
#[derive(Clone)]
pub(super) struct WatchedRules {
    pub(super) shared: Arc<Shared>,
    pub(super) rules: Option<Arc<ReloadableRules>>,
}

impl WatchedRules {
    /// The current warnings, in the order of the lines. While the edge loads, there are none.
    pub(super) fn warnings(&self) -> Vec<RuleWarning> {
        let Some(rules) = self.rules.as_ref().map(|rules| rules.rules()) else { return Vec::new() };
        self.shared.state.load().as_ref().map_or_else(Vec::new, |state| rules.missing(&state.schemas()))
    }
}

/// Logs each warning when it appears. Never returns.
pub(super) async fn log(shared: &Arc<Shared>, rules: Option<Arc<ReloadableRules>>) -> Infallible {
    let watched = WatchedRules { shared: Arc::clone(shared), rules };
    // Notified at least once a lease, so new rules are seen soon, too.
    let mut changed = shared.changed.subscribe();
    let mut seen = None;
    let mut known = Vec::new();
    loop {
        let rules = watched.rules.as_ref().map(|rules| rules.rules());
        let schemas = shared.state.load().as_ref().map(|state| Arc::clone(&state.schemas));
        let is_seen = seen
            .as_ref()
            .is_some_and(|(rules_seen, schemas_seen)| is_same(rules_seen, &rules) && is_same(schemas_seen, &schemas));
        if !is_seen {
            seen = Some((rules, schemas));
            let found = watched.warnings();
            for warning in found.iter().filter(|warning| !known.contains(*warning)) {
                tracing::warn!("{warning}");
            }
            known = found;
        }
        // The sender lives as long as the edge.
        if changed.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn is_same<T>(one: &Option<Arc<T>>, other: &Option<Arc<T>>) -> bool {
    one.as_ref().map(Arc::as_ptr) == other.as_ref().map(Arc::as_ptr)
}

//! Writes a line into the audit log for each suspension (a block that denies a subject everything) that expires. No
//! call causes an expiry, so each node writes the line when it applies the log entry.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_audit::{AuditLog, Caller, Kind, Line, RequestSummary, TruncatedList};
use quorate_core::model::{Revision, Suspension, SuspensionHistory, SuspensionScope, TimestampMs};
use quorate_raft::Replica;

use super::lifecycle::Node;

/// The method name in these lines, which no real call causes.
const METHOD: &str = "quorate.v1.SuspensionService/Expire";

/// Never ends.
pub(super) async fn record(node: &Node, audit: Option<&AuditLog>) -> Infallible {
    if let Some(audit) = audit {
        let replica = &node.membership().await.replica;
        let mut changes = replica.tables().suspensions.clone();
        let mut recorded = last_end(&changes.borrow_and_update());
        while changes.changed().await.is_ok() {
            let history = Arc::clone(&changes.borrow_and_update());
            // The time that a majority has confirmed may be ahead of either.
            let now = replica.clock().now().max(replica.applied().borrow().cluster_time);
            let ended = history.ended_after(recorded);
            let lines: Vec<Line> =
                ended.iter().filter(|it| has_expired(&history, it, now)).map(|it| line(replica, it)).collect();
            audit.write_later(None, &lines);
            recorded = recorded.max(last_end(&history));
        }
    }
    std::future::pending().await
}

fn last_end(history: &SuspensionHistory) -> Revision {
    history.last_ended().and_then(|suspension| suspension.to).unwrap_or(Revision::ZERO)
}

/// Whether its time is over, and no other suspension has replaced it.
fn has_expired(history: &SuspensionHistory, ended: &Suspension, now: TimestampMs) -> bool {
    ended.terms.until.is_some_and(|until| until <= now) && !history.was_replaced(ended)
}

fn line(replica: &Replica, ended: &Suspension) -> Line {
    let subjects = TruncatedList::from_items([&ended.subject], ToString::to_string);
    let store = match ended.scope {
        SuspensionScope::AllStores => None,
        SuspensionScope::Store(store) => replica.store().store(store).ok().flatten(),
    };
    let what = RequestSummary::Suspension {
        subjects: subjects.shown().to_vec(),
        size: subjects.size(),
        all_stores: ended.scope == SuspensionScope::AllStores,
        origin: ended.terms.origin.as_ref().map(ToString::to_string),
        terms: None,
    };
    Line {
        node: Some(replica.node_id().0),
        store: store.as_ref().map(|store| store.ulid.to_string()),
        store_name: store.as_ref().map(|store| store.name.to_string()),
        what: Some(what),
        index: ended.to.map(Revision::index),
        ..Line::new(Kind::Change, Caller { via: "cluster", method: METHOD.to_owned(), ..Caller::default() })
    }
}

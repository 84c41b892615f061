//! Polls the Raft replica, and records events for the console and the status: changes of members and of the feature
//! level, and whether this node is *fenced* (neither votes nor answers). Also notes the versions of registered edges
//! (sidecars).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use quorate_raft::Role;
use quorate_runtime::telemetry::{EventKind, note_process};

use super::lifecycle::Node;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs for ever.
pub(super) async fn observe(node: &Node) -> Infallible {
    let member = node.membership().await;
    let own = member.replica.node_id().0;
    EventKind::Member.note(format!("node {own} started with version {}", env!("CARGO_PKG_VERSION")));
    let (mut known, mut was_fenced) = (None, false);
    loop {
        let status = member.replica.status();
        let is_fenced = status.role == Role::Fenced;
        if std::mem::replace(&mut was_fenced, is_fenced) != is_fenced {
            EventKind::Fence.note(format!("node {own} is {}", if is_fenced { "fenced" } else { "no longer fenced" }));
        }
        // What a node applies before it has first caught up happened long ago.
        if member.state_age().is_some() {
            let members = BTreeMap::from_iter(status.members.iter().map(|it| (it.node_id.0, it.voter)));
            let level = status.settings.level;
            if let Some((earlier_members, earlier_level)) = known.replace((members.clone(), level)) {
                member_changes(&earlier_members, &members).for_each(|change| EventKind::Member.note(change));
                if earlier_level != level {
                    EventKind::Upgrade.note(format!("the feature level was raised to {level}"));
                }
            }
        }
        for (_, point) in member.replica.points().table().registered() {
            note_process("edge", Some(&point.version), || point.name.to_string());
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Both maps say whether each member votes.
fn member_changes(before: &BTreeMap<u64, bool>, now: &BTreeMap<u64, bool>) -> impl Iterator<Item = String> {
    let removed = before.keys().filter(|id| !now.contains_key(id)).map(|id| format!("node {id} was removed"));
    let changed = now.iter().filter(|(id, votes)| before.get(id) != Some(votes));
    removed.chain(changed.map(|(id, votes)| format!("node {id} became a {}", if *votes { "voter" } else { "learner" })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_changed_member_is_one_event() {
        let before = BTreeMap::from([(1, true), (2, true), (3, false)]);
        let now = BTreeMap::from([(1, true), (3, true), (4, false)]);
        let expected = ["node 2 was removed", "node 3 became a voter", "node 4 became a learner"];
        assert_eq!(Vec::from_iter(member_changes(&before, &now)), expected);
    }
}

//! Edges: a user is let in, in one of several ways, and shut out for good by a write that waits until every edge
//! decides by it. Meanwhile others ask every edge about such users, also edges that were paused, cut off or restarted.

use std::time::Duration;

use rand::RngExt as _;

use super::ClientProcess;
use super::initial_data::MEMOS;
use crate::history::{Mode, Relationship, Request, Update};

/// Questions in one check: an edge that comes back gets many in its first moment.
const QUESTIONS: usize = 8;
/// How long a user stays let in at most, in milliseconds.
const STAYS_MS: u64 = 400;
/// Pause of a client between two questions to an edge.
const PAUSE: Duration = Duration::from_millis(20);

/// The updates that let in the user with the document's name, and the one that shuts the user out.
fn way(name: &str, which: usize) -> (Vec<Update>, Update) {
    let of = |text: &str| Relationship::of(&text.replace('*', name));
    let viewer = of("document:*#viewer@user:*");
    let banned = of("document:*#banned@user:*");
    let through = |first: &str, last: &str| {
        let last = of(last);
        (vec![Update::Touch(of(first)), Update::Touch(last.clone())], Update::Delete(last))
    };
    match which {
        0 => (vec![Update::Touch(viewer.clone())], Update::Delete(viewer)),
        1 => (vec![Update::Touch(viewer)], Update::Touch(banned)),
        2 => through("document:*#viewer@group:*#member", "group:*#member@user:*"),
        _ => through("document:*#parent@folder:*", "folder:*#viewer@user:*"),
    }
}

/// Lets users in, and shuts them out by the second client, whose writes wait for the edges.
pub(super) async fn run_writer([mut hand, mut enforcing]: [ClientProcess; 2]) {
    while !hand.is_over() {
        let name = hand.name();
        let (grants, revokes) = way(&name, hand.random.random_range(0..4));
        let node = hand.any_node();
        if hand.write(node, grants).await.is_none() {
            continue;
        }
        hand.suspect(Relationship::of(&format!("document:{name}#view@user:{name}")));
        let stays = hand.random.random_range(0..STAYS_MS);
        tokio::time::sleep(Duration::from_millis(stays)).await;
        let node = hand.any_node();
        enforcing.write(node, vec![revokes]).await;
    }
}

/// Asks one edge.
pub(super) async fn run_reader(mut hand: ClientProcess, edge: usize) {
    while !hand.is_over() {
        let questions = hand.suspects(QUESTIONS);
        let Some(newest) = questions.last().cloned() else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let mode = match (hand.random.random_range(0..16), hand.any_token()) {
            (0 | 1, Some(token)) => Mode::Fresh(token),
            (2, _) => Mode::Full,
            (_, _) => Mode::Minimal,
        };
        let request = match hand.random.random_range(0..16) {
            0 => {
                let kind = newest.kind;
                let permission = newest.relation;
                Request::Resources { mode, kind, permission, user: newest.subject.id, page: None }
            }
            1 => Request::Subjects { mode, kind: newest.kind, id: newest.id, permission: newest.relation },
            2 => {
                // Answered by whichever version of the schema answers there.
                let memo = hand.random.random_range(0..MEMOS);
                let users = ["r", "w", "both"].map(|user| Relationship::of(&format!("memo:m{memo}#see@user:{user}")));
                Request::Check { mode, questions: users.to_vec() }
            }
            // A single check and a bulk check are different requests.
            3 => Request::Check { mode, questions: vec![newest] },
            _ => Request::Check { mode, questions },
        };
        hand.ask(edge, request).await;
        tokio::time::sleep(PAUSE).await;
    }
}

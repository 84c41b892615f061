//! The workload for suspensions (blocks that deny one user everything). A user who keeps a relationship is suspended by
//! a call that waits for all nodes and edges (sidecars). Right afterwards, and again later, any node or edge may get
//! any kind of query about the user, also at the snapshot from before the suspension.

use std::collections::VecDeque;

use rand::RngExt as _;

use super::ClientProcess;
use crate::history::{Mode, Outcome, Relationship, Request, Token, Update};

/// Queries after each change.
const QUERIES: usize = 12;
/// Suspended users that are asked about again: a node or an edge may have started anew since.
const KEPT: usize = 20;

/// A user, whose document has the same name, and a state that lets the user in.
type Suspect = (String, Token);

/// Lets users in, suspends them by the second client, whose changes wait, and resumes every other one.
pub(super) async fn run([mut hand, mut enforcing]: [ClientProcess; 2]) {
    let nodes = hand.stage.cluster.size();
    let mut suspended = VecDeque::<Suspect>::new();
    while !hand.is_over() {
        let user = hand.name();
        // The other user stays, so that a list of the document's users names its state.
        let grants = ["document:*#viewer@user:*-other", "document:*#viewer@group:*#member", "group:*#member@user:*"];
        let grants = grants.into_iter().chain(hand.random.random_bool(0.5).then_some("document:*#editor@user:*"));
        let grants = grants.map(|text| Update::Touch(Relationship::of(&text.replace('*', &user)))).collect();
        let Some(before) = hand.write(enforcing.any_node(), grants).await else { continue };
        let suspect = (user.clone(), before);
        ask(&mut hand, nodes, &suspect).await;
        let node = enforcing.any_node();
        let (_, outcome) = enforcing.ask(node, Request::Suspension { user: user.clone(), suspends: true }).await;
        if !matches!(outcome, Outcome::Ok(_)) {
            continue;
        }
        for _ in 0..QUERIES {
            ask(&mut hand, nodes, &suspect).await;
        }
        if hand.random.random_bool(0.5) {
            enforcing.ask(node, Request::Suspension { user, suspends: false }).await;
        }
        suspended.push_back(suspect);
        if suspended.len() > KEPT {
            suspended.pop_front();
        }
        for _ in 0..QUERIES {
            let earlier = &suspended[hand.random.random_range(0..suspended.len())];
            ask(&mut hand, nodes, earlier).await;
        }
    }
}

/// Asks any node or edge about a user, in any way that it serves.
async fn ask(hand: &mut ClientProcess, nodes: usize, (user, before): &Suspect) {
    if hand.is_over() {
        return;
    }
    let asked = hand.any_node();
    let is_node = asked <= nodes;
    let mode = match hand.random.random_range(0..8) {
        0 => Mode::Fresh(*before),
        1 => Mode::Exact(*before),
        2 if is_node => hand.any_mode(),
        _ => Mode::Minimal,
    };
    let query = |user: &str, of: &str| Relationship::of(&format!("document:{of}#view@user:{user}"));
    let kind = "document".to_owned();
    let id = user.clone();
    let permission = "view".to_owned();
    let request = match hand.random.random_range(0..6) {
        0 => Request::Check { mode, queries: vec![query(user, user), query(&format!("{user}-other"), user)] },
        1 => Request::Resources { mode, kind, permission, user: id, page: None },
        2 => Request::Subjects { mode, kind, id, permission },
        3 if is_node => Request::Expand { mode, kind, id, permission: "edit".to_owned() },
        4 if is_node => Request::ContentCheck { query: query(user, user) },
        _ => Request::Check { mode, queries: vec![query(user, user)] },
    };
    hand.ask(asked, request).await;
}

//! The workloads for exact snapshots and bounded staleness: they read the same snapshots repeatedly on all nodes, reuse
//! cursors and zookies around the time that these expire, and read with limits on age or lag.

use std::time::Duration;

use rand::RngExt as _;

use super::ClientProcess;
use crate::history::{Mode, Relationship, Request, Update};

pub(super) async fn run_exact(mut hand: ClientProcess) {
    while !hand.is_over() {
        let Some(token) = hand.any_token() else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let queries = [
            "seat:a#holds@item:w",
            "seat:b#holds@item:w",
            "memo:m0#see@user:r",
            "memo:m0#see@user:w",
            "memo:m0#see@user:both",
        ]
        .map(Relationship::of);
        for _ in 0..2 {
            let node = hand.any_node();
            hand.check(node, Mode::Exact(token), &queries).await;
        }
        if hand.random.random_bool(0.2) {
            let node = hand.any_node();
            let request = Request::list(Mode::Exact(token), "seat", None);
            hand.ask(node, request).await;
        }
    }
}

/// Comes back to a cursor and to a zookie at about the time when `history` has passed them.
pub(super) async fn run_late(mut hand: ClientProcess, history: Duration) {
    while !hand.is_over() {
        let pause = history * hand.random.random_range(75..150_u32) / 100;
        hand.pause_between_pages(pause);
        let token = hand.any_token();
        let node = hand.any_node();
        hand.ask(node, Request::List { mode: Mode::Full, kind: "seat".to_owned(), id: None, page: Some(2) }).await;
        if let Some(token) = token {
            hand.ask(node, Request::list(Mode::Exact(token), "seat", None)).await;
        }
    }
}

/// Lets a user in, shuts the user out, and then asks with bounds of many sizes, in time and in entries.
pub(super) async fn run_stale(mut hand: ClientProcess) {
    while !hand.is_over() {
        let name = hand.name();
        let granted = Relationship::of(&format!("document:{name}#viewer@user:{name}"));
        let query = Relationship::of(&format!("document:{name}#view@user:{name}"));
        let node = hand.any_node();
        if hand.write(node, vec![Update::Touch(granted.clone())]).await.is_none()
            || hand.write(node, vec![Update::Delete(granted)]).await.is_none()
        {
            continue;
        }
        let in_time = [0, 20, 100, 300, 1000].map(Mode::Stale);
        for mode in in_time.into_iter().chain([0, 3, 30].map(Mode::Lag)) {
            let node = hand.other_node(node);
            hand.check(node, mode, std::slice::from_ref(&query)).await;
        }
    }
}

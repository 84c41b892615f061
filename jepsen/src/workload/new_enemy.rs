//! The workloads for Zanzibar's new-enemy problem, in its two classic forms. Every "chain" (one pass through a
//! scenario) has its own users and objects, so that a revoked user is never granted access again.

use rand::RngExt as _;

use super::ClientProcess;
use crate::history::{Mode, Relationship, Update};

/// Readers of one chain.
const READERS: usize = 3;

/// A: a user loses access to a folder, then a document is put into it. No state lets the user see the document.
pub(super) async fn run_a(mut hand: ClientProcess) {
    while !hand.is_over() {
        let name = hand.name();
        let folder = format!("folder:{name}");
        let document = format!("document:{name}");
        let user = format!("user:{name}");
        let member = Relationship::of(&format!("{folder}#viewer@{user}"));
        let parent = Relationship::of(&format!("{document}#parent@{folder}"));
        let query = Relationship::of(&format!("{document}#view@{user}"));
        let node = hand.any_node();
        if hand.write(node, vec![Update::Touch(member.clone())]).await.is_none() {
            continue;
        }
        let node = hand.any_node();
        if hand.write(node, vec![Update::Delete(member)]).await.is_none() {
            continue;
        }
        let other = hand.other_node(node);
        let stored = hand.write(other, vec![Update::Touch(parent)]).await;
        for _ in 0..READERS {
            let node = hand.any_node();
            let mode = match (hand.random.random_range(0..4), stored) {
                (0 | 1, Some(token)) => Mode::Fresh(token),
                (2, _) => Mode::Full,
                (_, _) => Mode::Minimal,
            };
            hand.check(node, mode, std::slice::from_ref(&query)).await;
        }
    }
}

/// B: a user loses access to a document. Then a content check on another node says in which state new content is
/// written, and the content is stored with its zookie. Readers on yet other nodes check with that zookie.
pub(super) async fn run_b(mut hand: ClientProcess) {
    while !hand.is_over() {
        let name = hand.name();
        let document = format!("document:{name}");
        let user = format!("user:{name}");
        let granted = Relationship::of(&format!("{document}#viewer@{user}"));
        let query = Relationship::of(&format!("{document}#view@{user}"));
        let node = hand.any_node();
        if hand.write(node, vec![Update::Touch(granted.clone())]).await.is_none() {
            continue;
        }
        // The answer, which nodes may keep, is soon wrong.
        let reader = hand.any_node();
        hand.check(reader, Mode::Minimal, std::slice::from_ref(&query)).await;
        if hand.write(node, vec![Update::Delete(granted)]).await.is_none() {
            continue;
        }
        let checker = hand.other_node(node);
        let Some(content) = hand.content_check(checker, &query).await else { continue };
        let mut reader = checker;
        for _ in 0..READERS {
            reader = hand.other_node(reader);
            hand.check(reader, Mode::Fresh(content), std::slice::from_ref(&query)).await;
        }
    }
}

//! Tests undos with idempotency keys.

use quorate_core::model::IdempotencyKey;

use super::*;

fn with_key(undo: Undo) -> Undo {
    Undo { key: IdempotencyKey::new("one key").ok(), ..undo }
}

impl World {
    async fn part(&self, undo: &Undo) -> Result<UndoAnswer, ErrorCode> {
        with_author(Author::default(), self.services.history.undo(call(), undo.clone()))
            .await
            .map_err(|error| error.code)
    }
}

#[tokio::test]
async fn each_part_takes_effect_once_and_keeps_its_answer() {
    let world = World::new().await;
    let revoked = ["a", "b", "c", "d", "e"];
    world.write(revoked.map(touch)).await;
    let wrong = world.write(revoked.map(delete).into_iter().chain(["x", "y", "z"].map(touch))).await;
    world.write([delete("a")]).await;
    let mut undo = with_key(undo_of(wrong));
    let before = world.node.applied();
    world.undo(Undo { dry_run: true, ..undo.clone() }).await.expect("valid");
    assert_eq!(world.node.applied(), before, "a dry run is not remembered");
    let mut parts = Vec::new();
    loop {
        let first = world.part(&undo).await.expect("valid");
        assert!(!first.replayed);
        let again = UndoAnswer { replayed: true, ..first };
        assert_eq!(world.part(&undo).await.as_ref(), Ok(&again));
        parts.push((undo.clone(), again.clone()));
        undo.cursor = again.cursor;
        if undo.cursor.is_none() {
            break;
        }
    }
    assert!(parts.iter().any(|(_, answer)| answer.tuples.is_empty()), "some part has no effect");
    assert_eq!(world.approvers(call()).await, ["b", "c", "d", "e"]);

    // The second write leaves intents.
    for _ in 0..2 {
        world.write([delete("b"), touch("x")]).await;
    }
    for (undo, answer) in &parts {
        assert_eq!(world.part(undo).await.as_ref(), Ok(answer));
    }
    assert_eq!(world.approvers(call()).await, ["c", "d", "e", "x"]);
    let other =
        world.part(&with_key(undo_of(world.write([touch("f")]).await))).await.expect("the key may be used again");
    assert_eq!((other.replayed, &other.tuples[0].result), (false, &UndoResult::Deleted));
}

//! The workload for floors (minimum consistency levels of object types): grants and revokes a user's access, then
//! checks the user with consistency modes weaker than the floor. Meanwhile the floor of one type changes.

use std::time::Duration;

use rand::RngExt as _;

use super::ClientProcess;
use crate::history::{Floor, Floors, Mode, Relationship, Request, Update};

/// Pause between queries: some come before the bound of a floor, and some after.
const BETWEEN: Duration = Duration::from_millis(60);

/// Types with a lasting floor.
const FLOORS: [(&str, Floor); 2] = [("vault", Floor::Full), ("ledger", Floor::Stale(200))];

/// The type whose floor changes, and its floors in turn.
const CHANGING: &str = "till";
const TURNS: [Option<Floor>; 4] = [Some(Floor::Full), None, Some(Floor::Stale(300)), Some(Floor::Stale(1_000))];
/// Time between two changes of the floor.
const CHANGES_AFTER: Duration = Duration::from_millis(1_700);

/// The floors that never change.
pub(super) fn lasting() -> Floors {
    FLOORS.iter().map(|(kind, floor)| ((*kind).to_owned(), *floor)).collect()
}

pub(super) async fn run(mut hand: ClientProcess) {
    while !hand.is_over() {
        let name = hand.name();
        let kind = FLOORS.get(hand.random.random_range(0..=FLOORS.len())).map_or(CHANGING, |(kind, _)| *kind);
        let granted = Relationship::of(&format!("{kind}:{name}#viewer@user:{name}"));
        let query = Relationship::of(&format!("{kind}:{name}#view@user:{name}"));
        let node = hand.any_node();
        let Some(before) = hand.write(node, vec![Update::Touch(granted.clone())]).await else { continue };
        if hand.write(node, vec![Update::Delete(granted)]).await.is_none() {
            continue;
        }
        // This zookie is of a state that lets the user in: without the floor, a node that lags may answer from it.
        let modes = [Mode::Minimal, Mode::Fresh(before), Mode::Stale(1_000), Mode::Lag(1_000), Mode::Minimal];
        for mode in modes {
            let node = hand.any_node();
            hand.check(node, mode, std::slice::from_ref(&query)).await;
            tokio::time::sleep(BETWEEN).await;
        }
        if hand.random.random_bool(0.3) {
            let node = hand.any_node();
            hand.check(node, Mode::Exact(before), std::slice::from_ref(&query)).await;
        }
    }
}

/// Changes the floor of one type repeatedly. Only one client does, so that each change names the one before it.
pub(super) async fn run_changes(mut hand: ClientProcess) {
    for (turn, floor) in (1..).zip(TURNS.iter().cycle()) {
        tokio::select! {
            () = tokio::time::sleep(CHANGES_AFTER) => {}
            () = hand.stage.stop.cancelled() => return,
        }
        let node = hand.any_node();
        // Read each time, since a change of unknown outcome may have taken effect.
        let Some(known) = hand.floors(node).await else { continue };
        let mut floors = lasting();
        floors.extend(floor.map(|floor| (CHANGING.to_owned(), floor)));
        // The floor of an unused type identifies each change when it is read.
        floors.insert(format!("turn_{turn}"), Floor::Stale(60_000));
        hand.ask(node, Request::Floors { floors, replaces: Some(known) }).await;
    }
}

//! Writes the initial data of a chaos run, before the workloads start.

use super::client::{ClientProcess, RunContext, TENANT};
use super::floor::lasting;
use crate::history::{Answer, Outcome, Relationship, Request, Store, Update, Workload, Write};

const UPDATES_AT_ONCE: usize = 500;

/// Seats and their items at the beginning.
pub(super) const SEATS: [(&str, &str); 4] = [("a", "w"), ("b", "x"), ("c", "y"), ("d", "z")];

/// Desks and their teams at the beginning.
pub(super) const DESKS: [(&str, &str); 4] = [("a", "e"), ("b", "f"), ("c", "g"), ("d", "h")];

/// Users; all teams have the same number of them.
pub(super) const USERS: [&str; 8] = ["p1", "p2", "p3", "p4", "p5", "p6", "p7", "p8"];

/// How many memos there are, all with the same relationships.
pub(super) const MEMOS: usize = 6;

/// Writes the data that the workloads begin with. Fails if any of it is not acknowledged.
pub async fn set_up(stage: &RunContext) -> Result<(), String> {
    let mut hand = ClientProcess::new(stage, Workload::Setup, 0).patient();
    let mut facts: Vec<String> = SEATS.iter().map(|(seat, item)| format!("seat:{seat}#holds@item:{item}")).collect();
    facts.extend(DESKS.iter().map(|(desk, team)| format!("desk:{desk}#team@team:{team}")));
    let teams = DESKS.iter().cycle();
    facts.extend(USERS.iter().zip(teams).map(|(user, (_, team))| format!("team:{team}#member@user:{user}")));
    for memo in 0..MEMOS {
        let says = ["reader@user:r", "writer@user:w", "reader@user:both", "writer@user:both"];
        facts.extend(says.map(|says| format!("memo:m{memo}#{says}")));
    }
    facts.extend((0..stage.registers).map(|register| format!("register:r{register}#value@value:zero")));
    let floors = lasting();
    let mut requests =
        vec![Request::Floors { floors, replaces: None }, Request::Schema { op: hand.name(), version: 0 }];
    for part in facts.chunks(UPDATES_AT_ONCE) {
        let updates = part.iter().map(|text| Update::Touch(Relationship::of(text))).collect();
        requests.push(Request::Write(Write {
            op: hand.name(),
            only_if: vec![],
            updates,
            idempotency_key: None,
            undoes: None,
        }));
    }
    for request in requests {
        let (_, outcome) = hand.ask(1, request).await;
        if !matches!(outcome, Outcome::Ok(Answer::Written { .. })) {
            return Err(format!("the cluster cannot be set up: {outcome:?}"));
        }
    }
    let mut tenant = ClientProcess::new(stage, Workload::Setup, TENANT).in_store(Store::Tenant).patient();
    let schema = Request::Schema { op: tenant.name(), version: 0 };
    match tenant.ask(1, schema).await.1 {
        Outcome::Ok(_) => Ok(()),
        Outcome::Fail(failure) | Outcome::Info(failure) => Err(format!("the other store takes no schema: {failure:?}")),
    }
}

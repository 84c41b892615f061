//! The workload that plays a SCIM identity provider: creates a user, whom other clients then check at the edges
//! (sidecars), and deactivates the user for good. Each request is retried at any connector until one answers.

use std::fs::File;
use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use serde_json::{Value, json};

use super::source::append;
use super::{ClientProcess, RunContext};
use crate::history::{Relationship, Row, Workload};

/// The numbers of its clients, above those of the workloads.
const CLIENTS: Range<u64> = 4_000..4_004;
/// How long a user stays at most, in milliseconds.
const STAYS_MS: u64 = 400;
const BACK_OFF: Duration = Duration::from_millis(100);

/// Runs until the load stops, and its last users have left. Writes the states of all users to `record`.
pub async fn provide(stage: RunContext, record: File) {
    let clients = CLIENTS.map(|number| run(ClientProcess::new(&stage, Workload::Edge, number), &record));
    futures::future::join_all(clients).await;
}

async fn run(mut hand: ClientProcess, record: &File) {
    while !hand.is_over() {
        let name = hand.name();
        let id = create(&mut hand, &name).await;
        let badge = |relation: &str| Relationship::of(&format!("{}:{name}#{relation}@user:{name}", Row::KIND));
        let row =
            |version, relationships, enforced_at| [Row { key: name.clone(), version, relationships, enforced_at }];
        append(record, &row(1, vec![badge("holder")], None));
        hand.suspect(badge("open"));
        let stays = hand.random.random_range(0..STAYS_MS);
        tokio::time::sleep(Duration::from_millis(stays)).await;
        let leaves = json!({ "Operations": [{ "op": "replace", "value": { "active": false } }] });
        let (status, answer) = call(&mut hand, &format!("PATCH /Users/{id}"), &leaves).await;
        assert_eq!(status, 200, "{name} was created, and cannot be deactivated: {answer}");
        append(record, &row(2, Vec::new(), Some(hand.stage.recorder.now())));
    }
}

/// Returns the id of the new user.
async fn create(hand: &mut ClientProcess, name: &str) -> String {
    let user = match call(hand, "POST /Users", &json!({ "userName": name, "externalId": name })).await {
        // An attempt whose answer was lost has created it.
        (409, _) => {
            let line = format!("GET /Users?filter=userName+eq+%22{name}%22");
            call(hand, &line, &Value::Null).await.1["Resources"][0].take()
        }
        (_, user) => user,
    };
    user["id"].as_str().unwrap_or_else(|| panic!("{name} is not created: {user}")).to_owned()
}

async fn call(hand: &mut ClientProcess, line: &str, body: &Value) -> (u16, Value) {
    loop {
        let connector = hand.random.random_range(hand.stage.cluster.connectors());
        match hand.stage.cluster.provision(connector, line, body).await {
            Some((status, answer)) if status < 500 && status != 429 => return (status, answer),
            Some(_) | None => tokio::time::sleep(BACK_OFF).await,
        }
    }
}

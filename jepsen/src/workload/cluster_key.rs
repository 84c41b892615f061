//! The workload for cluster keys (API keys that the cluster stores): creates one, presents it to every node, removes it, and
//! presents it again. A node that rejects the key in between, or accepts it afterwards, has an incident.

use std::time::Duration;

use futures::future::join_all;

use super::RunContext;
use crate::cluster::Client;
use crate::history::{Incident, IncidentKind, Store};

const PAUSE: Duration = Duration::from_millis(200);

pub(super) async fn run(stage: RunContext, number: usize) {
    let nodes: Vec<Client> =
        (1..=stage.cluster.size()).map(|node| stage.cluster.client_in(Store::Default, node)).collect();
    let work = async {
        let mut turn = number;
        for count in 0..=u64::MAX {
            let (name, secret) =
                (format!("chaos-{number}-{count}"), format!("quorate-cluster-{number:016}{count:016}"));
            while next_node(&nodes, &mut turn).await.create_key(&name, &secret).await.is_err() {}
            present(&stage, &nodes, (&name, &secret), IncidentKind::RejectedKey).await;
            while next_node(&nodes, &mut turn).await.remove_key(&name).await.is_err() {}
            present(&stage, &nodes, (&name, &secret), IncidentKind::AcceptedRemovedKey).await;
        }
    };
    stage.stop.run_until_cancelled(work).await;
}

/// Pauses, and returns the node whose turn it is.
async fn next_node<'a>(nodes: &'a [Client], turn: &mut usize) -> &'a Client {
    tokio::time::sleep(PAUSE).await;
    *turn += 1;
    &nodes[*turn % nodes.len()]
}

/// Presents a key to all nodes, and records those whose answer is the `wrong` one.
async fn present(stage: &RunContext, nodes: &[Client], (name, secret): (&str, &str), wrong: IncidentKind) {
    let answers = join_all(nodes.iter().map(|node| node.accepts_key(secret))).await;
    let is_wrong = |(_, answer): &(usize, Option<bool>)| *answer == Some(wrong == IncidentKind::AcceptedRemovedKey);
    let incident = |(node, _)| Incident {
        time: stage.recorder.now(),
        unobserved: 0,
        node,
        how: wrong,
        words: format!("the key {name}"),
    };
    let mut incidents = stage.incidents.lock().expect("nothing panics while it holds the incidents");
    incidents.extend((1..).zip(answers).filter(is_wrong).map(incident));
}

//! Answers a check from memory, or else asks a node. Needs a node on this machine whose schema has the permission `document#view`.

use quorate_client::{Check, Client, Object};
use quorate_core::caveat::CaveatContext;
use quorate_core::model::{Decision, ObjectRef, RelationName, SubjectRef};
use quorate_edge::{CheckItem, ClusterEndpoints, Edge, NoAnswer, Settings};
use tonic::transport::Endpoint;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    const NODE: &str = "http://127.0.0.1:50051";
    let key = std::env::var("QUORATE_KEY").unwrap_or_else(|_| "quorate-dev".to_owned());
    let client = Client::builder([NODE]).key(&key).build()?;
    let cluster = ClusterEndpoints {
        nodes: vec![Endpoint::from_static(NODE)],
        authorization: Some(format!("Bearer {key}").parse()?),
        store: None,
    };
    let edge = Edge::connect(Settings::new("orders", vec!["document#view".parse()?], cluster))?;
    edge.ready().await;

    let item = CheckItem {
        resource: ObjectRef::new("document", "readme")?,
        permission: RelationName::new("view")?,
        subject: SubjectRef::new("user", "emil", "")?,
        context: CaveatContext::new(),
    };
    let decision = match edge.check(&item) {
        Ok(answer) => answer.decision,
        // A node would refuse this check too.
        Err(error @ NoAnswer::Wrong(_)) => return Err(error.into()),
        // For example, the edge has lost its lease, or the check passes through hundreds of groups.
        Err(_) => {
            let check = Check::new(&Object::new("document", "readme"), "view", &Object::new("user", "emil"));
            client.check(&check.fully_consistent()).await?
        }
    };
    println!("allowed: {}", decision == Decision::Allowed);

    // Tells the cluster, so that no write waits for this edge.
    edge.stop().await;
    Ok(())
}

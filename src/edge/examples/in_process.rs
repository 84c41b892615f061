//! Answers a check from memory. Needs a node on this machine whose schema has the permission `document#view`.

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{Decision, ObjectRef, RelationName, SubjectRef};
use quorate_edge::{CheckItem, ClusterEndpoints, Edge, Settings};
use tonic::transport::Endpoint;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = ClusterEndpoints {
        nodes: vec![Endpoint::from_static("http://127.0.0.1:50051")],
        authorization: std::env::var("QUORATE_KEY").ok().map(|key| format!("Bearer {key}").parse()).transpose()?,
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
    // An error, such as a lost lease, is no decision.
    let is_allowed = edge.check(&item)?.decision == Decision::Allowed;
    println!("allowed: {is_allowed}");

    // Tells the cluster, so that no write waits for this edge.
    edge.stop().await;
    Ok(())
}

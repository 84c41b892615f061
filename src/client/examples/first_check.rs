//! Shares a document and checks the permission, on the cluster that `quorate dev` starts.

use quorate_client::{Check, Client, Decision, Error, Object, Write};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client =
        Client::builder(["127.0.0.1:50051", "127.0.0.1:50052", "127.0.0.1:50053"]).key("quorate-dev").build()?;
    let plan = Object::new("document", "plan");
    let emil = Object::new("user", "emil");

    let zookie = client.write(&Write::new().touch(&plan, "viewer", &emil)).await?;
    let decision = client.check(&Check::new(&plan, "view", &emil).at_least_as_fresh(zookie)).await?;
    println!("allowed: {}", decision == Decision::Allowed);
    Ok(())
}

//! `quorate schema shadow status`: shows how many live checks a second schema (the shadow) would answer differently,
//! combined over all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, table};
use quorate_wire::quorate::v1::{GetShadowRequest, GetShadowResponse, Shadow, Would};
use serde_json::{Value, json};

use super::differences::would_text;
use crate::shadow::{NONE, ShadowNodes, to_json, to_text};

const EXAMPLES: &str = "\
Examples:
  quorate schema shadow status
  quorate schema shadow status --watch                    every two seconds, until Ctrl-C
  quorate schema shadow status --json | jq '.differences'

Each node counts since its start. DROPPED counts checks that the node was too busy to compare. Lists and failed checks are \
not compared.";

/// The time between two refreshes.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct StatusArgs {
    /// Repeat every two seconds
    #[arg(long)]
    watch: bool,
}

pub(super) async fn run(connection: &ConnectionArgs, args: StatusArgs) -> Result<Exit, Failure> {
    loop {
        let nodes = ShadowNodes::find(connection).await?;
        let answers = match &nodes.response.shadow {
            Some(_) => nodes.ask(async |node| node.schema_shadows().get_shadow(GetShadowRequest {}).await).await,
            None => Vec::new(),
        };
        let picture = ShadowStatus::new(nodes.response.shadow.clone(), answers);
        let mut output = Output::new();
        if connection.json {
            output.json(&picture.json())?
        } else {
            picture.print(&mut output)?
        }
        output.flush()?;
        if !args.watch || output.is_abandoned() {
            return Ok(Exit::Done);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// A kind of difference: the resource type with the permission, and the result under the other schema.
type ShadowDifferenceKind = (String, Would);

struct ShadowStatus {
    shadow: Option<Shadow>,
    nodes: Vec<(u64, Option<GetShadowResponse>)>,
    differences: BTreeMap<ShadowDifferenceKind, u64>,
}

fn different(response: &GetShadowResponse) -> u64 {
    response.differences.iter().map(|count| count.checks).sum()
}

impl ShadowStatus {
    /// Combines the answers. Ignores the counts of a node that does not know this shadow yet, or runs another one.
    fn new(shadow: Option<Shadow>, mut nodes: Vec<(u64, Option<GetShadowResponse>)>) -> Self {
        let mut differences = BTreeMap::new();
        for (_, response) in &mut nodes {
            if let Some(other) = response.take_if(|response| response.shadow != shadow) {
                *response = Some(GetShadowResponse { node_id: other.node_id, ..GetShadowResponse::default() });
            }
            for count in response.iter().flat_map(|response| &response.differences) {
                let what = format!("{}#{}", count.object_type, count.permission);
                *differences.entry((what, count.would())).or_default() += count.checks;
            }
        }
        Self { shadow, nodes, differences }
    }

    fn json(&self) -> Value {
        let node = |(node_id, response): &(u64, Option<GetShadowResponse>)| match response {
            Some(response) => json!({
                "node_id": node_id,
                "compared": response.compared,
                "different": different(response),
                "dropped": response.dropped,
            }),
            None => json!({ "node_id": node_id, "compared": null, "different": null, "dropped": null }),
        };
        let difference = |((what, would), checks): (&ShadowDifferenceKind, &u64)| {
            let (object_type, permission) = what.split_once('#').unwrap_or((what, ""));
            json!({ "type": object_type, "permission": permission, "would": would_text(*would), "checks": checks })
        };
        json!({
            "shadow": self.shadow.as_ref().map(to_json),
            "nodes": self.nodes.iter().map(node).collect::<Vec<_>>(),
            "differences": self.differences.iter().map(difference).collect::<Vec<_>>(),
        })
    }

    fn print(&self, output: &mut Output) -> Result<(), Failure> {
        let Some(shadow) = &self.shadow else { return output.line(NONE) };
        output.line(to_text(shadow))?;
        let mut rows = table(&["NODE", "COMPARED", "DIFFERENT", "DROPPED"]);
        for (node_id, response) in &self.nodes {
            let number = |of: fn(&GetShadowResponse) -> u64| {
                response.as_ref().map_or("-".to_owned(), |response| of(response).to_string())
            };
            let compared = number(|response| response.compared);
            let dropped = number(|response| response.dropped);
            rows.add_row([node_id.to_string(), compared, number(different), dropped]);
        }
        output.table(&rows)?;
        if self.differences.is_empty() {
            return output.line("no differences");
        }
        let mut rows = table(&["WOULD", "PERMISSION", "CHECKS"]);
        for ((what, would), checks) in &self.differences {
            rows.add_row([would_text(*would).to_owned(), what.clone(), checks.to_string()]);
        }
        output.table(&rows)
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::quorate::v1::ShadowCount;

    use super::*;

    fn response(node_id: u64, since: u64, would: Would, checks: u64) -> (u64, Option<GetShadowResponse>) {
        let count = ShadowCount { object_type: "doc".into(), permission: "view".into(), would: would.into(), checks };
        let shadow = Some(Shadow { name: "next.zed".into(), share: 500, since });
        (
            node_id,
            Some(GetShadowResponse {
                shadow,
                node_id,
                compared: 10,
                dropped: 1,
                differences: vec![count],
                nodes: vec![],
            }),
        )
    }

    #[test]
    fn status_sums_all_nodes_and_ignores_results_of_another_shadow() {
        let nodes = vec![
            response(1, 7, Would::Deny, 2),
            response(2, 7, Would::Deny, 3),
            response(3, 4, Would::Allow, 9),
            (4, None),
        ];
        let shadow = nodes[0].1.clone().and_then(|response| response.shadow);
        let json = ShadowStatus::new(shadow, nodes).json();
        assert_eq!(json["shadow"], json!({ "schema": "next.zed", "share": "5%", "since": 7 }));
        let expected = json!([{ "type": "doc", "permission": "view", "would": "deny", "checks": 5 }]);
        assert_eq!(json["differences"], expected);
        let compared: Vec<_> = (0..4).map(|at| json["nodes"][at]["compared"].as_u64()).collect();
        assert_eq!(compared, [Some(10), Some(10), Some(0), None]);
    }
}

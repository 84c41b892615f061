//! `quorate cluster local-reads`: shows or sets the regions whose nodes hold read leases. Such a node answers fully
//! consistent reads without asking the leader. Writes wait for these nodes, so the command also prints the added
//! latency.

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note, print_answer};
use quorate_core::model::LocalityName;
use quorate_wire::quorate::v1::SetLocalReadsRequest;
use quorate_wire::quorate::v1::status_response::State;
use serde_json::json;
use tonic::Code;

use super::lease_holders::{Holder, LeaseHolders, nodes_text};
use super::overview::ClusterOverview;
use super::status::survey;

const EXAMPLES: &str = "\
Examples:
  quorate cluster local-reads               show the regions and their nodes
  quorate cluster local-reads south west    these regions, and no others
  quorate cluster local-reads --none        end local reads

The nodes of these regions (`node.region`) hold read leases: they answer fully consistent reads from their own state, without \
asking the leader. In return, every write of the cluster waits for the farthest of these nodes, and a node that fails delays \
writes once, for up to 4.2 seconds. The clocks of all nodes must run at the same speed, within 3%. Any node accepts this \
command.

LEASE is how long a node's lease lasts without a renewal, and ROUND TRIP is the node's round-trip time to the leader. LOCAL \
READS is the share of fully consistent reads that the node has served without asking the leader, since its start.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct LocalReadsArgs {
    /// Names of the regions; they replace the current ones
    #[arg(value_name = "REGION", conflicts_with = "none", value_parser = parse_region)]
    regions: Vec<String>,
    /// End local reads in all regions
    #[arg(long)]
    none: bool,
}

impl LocalReadsArgs {
    /// Whether the command only shows the setting.
    pub(super) fn only_shows(&self) -> bool {
        self.regions.is_empty() && !self.none
    }
}

fn parse_region(text: &str) -> Result<String, String> {
    if text.contains(',') {
        return Err("separate regions by spaces".to_owned());
    }
    LocalityName::new(text).map(String::from).map_err(|error| error.to_string())
}

pub(super) async fn run(connection: &ConnectionArgs, args: LocalReadsArgs) -> Result<Exit, Failure> {
    if args.only_shows() { show(connection).await } else { set(connection, args.regions).await }
}

async fn show(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    let view = survey(connection).await?;
    if matches!(view.asked().state(), State::Waiting | State::Removed | State::Fenced) {
        let failure = Failure::new("this node does not take part in a cluster, so it does not know the setting");
        return Err(failure.hint("ask a member with --endpoint; `quorate cluster status` says more"));
    }
    let holders = LeaseHolders::of(&view);
    if connection.json || holders.summary().is_none() {
        return print_answer(connection.json, holders.to_json(), "local reads are off");
    }
    let mut output = Output::new();
    holders.print(&mut output)?;
    output.flush()?;
    Ok(Exit::Done)
}

async fn set(connection: &ConnectionArgs, mut regions: Vec<String>) -> Result<Exit, Failure> {
    regions.sort();
    regions.dedup();
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let request = SetLocalReadsRequest { regions: regions.clone() };
    // The state only explains the change, so a key that may not read it still makes the change.
    let before = if connection.json || regions.is_empty() { None } else { survey(connection).await.ok() };
    let answer = cluster.write(async |node| node.cluster().set_local_reads(request.clone()).await).await;
    let changed = answer.map_err(|error| explain(error, before.as_ref(), &regions))?.changed;
    let mut lines = vec![match (&regions[..], changed) {
        ([], true) => "local reads are off".to_owned(),
        ([], false) => "local reads are off already".to_owned(),
        (_, true) => format!("local reads are on in {}", regions.join(", ")),
        (_, false) => format!("local reads are on in {} already", regions.join(", ")),
    }];
    if let Some(before) = &before {
        lines.extend(cost(&LeaseHolders::of(before).in_regions(&regions).rows(), &regions));
    }
    let exit = print_answer(connection.json, json!({ "regions": regions, "changed": changed }), lines.join("\n"))?;
    for warning in before.iter().flat_map(|before| warnings(before, &regions)) {
        note(format_args!("warning: {warning}"));
    }
    Ok(exit)
}

/// The failure of the call, with what the state of the cluster says about it.
fn explain(error: CallError, view: Option<&ClusterOverview>, regions: &[String]) -> Failure {
    let is_refused = error.code() == Code::FailedPrecondition;
    match view.filter(|_| is_refused).and_then(|view| region_hint(view, regions)) {
        Some(hint) => Failure::from(error).hint(hint),
        None => error.into(),
    }
}

/// The regions that there are, if one of `regions` is not among them.
fn region_hint(view: &ClusterOverview, regions: &[String]) -> Option<String> {
    let mut known: Vec<&str> = view.rows().map(|(member, _)| member.region.as_str()).collect();
    known.retain(|region| !region.is_empty());
    known.sort_unstable();
    known.dedup();
    let unknown = regions.iter().find(|region| !known.contains(&region.as_str()))?;
    Some(match known.join(", ") {
        all if all.is_empty() => "no member has a region: set `node.region` on the nodes, and restart them".to_owned(),
        all if unknown == "none" => format!("the members are in {all}; to end local reads, use --none"),
        all => format!("the members are in {all}"),
    })
}

/// What writes cost with these holders.
fn cost(holders: &[Holder<'_>], regions: &[String]) -> Option<String> {
    let awaited: Vec<_> = holders.iter().filter(|it| !it.leads && regions.contains(&it.member.region)).collect();
    let farthest = awaited.iter().max_by_key(|holder| holder.round_trip_ms)?;
    let nodes = nodes_text(awaited.iter().map(|holder| holder.member.node_id));
    let id = farthest.member.node_id;
    let time = match farthest.round_trip_ms {
        Some(ms) => format!("about {} ms longer, the round trip between the leader and node {id}", ms.max(1)),
        None => "longer by a round trip from the leader, which is not measured yet".to_owned(),
    };
    Some(format!(
        "every write waits for {nodes}, and takes {time}\na holder that fails delays writes once, for up to 4.2 s"
    ))
}

/// What an operator may not expect when `regions` replace the setting of `before`.
fn warnings(before: &ClusterOverview, regions: &[String]) -> Vec<String> {
    let holders = LeaseHolders::of(before);
    let dropped = holders.regions.iter().filter(|region| !regions.is_empty() && !regions.contains(region));
    let mut found: Vec<String> =
        dropped.map(|region| format!("{region} no longer has local reads; to keep them, name it too")).collect();
    for holder in holders.in_regions(regions).rows().iter().filter(|it| regions.contains(&it.member.region)) {
        let id = holder.member.node_id;
        if holder.leads {
            found.push(format!(
                "node {id} leads, so it holds no lease, and asks a majority for each fully consistent read"
            ));
        } else if holder.status.is_none() {
            let address = &holder.member.client_address;
            found.push(format!(
                "node {id} does not answer at {address}; it gets a lease only while it keeps up with the log"
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::lease_holders::tests::cluster;
    use super::*;

    fn named(regions: &[&str]) -> Vec<String> {
        regions.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_write_cost_is_the_round_trip_to_the_farthest_lease_holder() {
        let view = cluster(&["south"], &[2]);
        let first_line = |regions: &[&str]| {
            let regions = named(regions);
            let text = cost(&LeaseHolders::of(&view).in_regions(&regions).rows(), &regions)?;
            text.lines().next().map(str::to_owned)
        };
        let expected = "every write waits for nodes 2, 3, 4, and takes about 150 ms longer, the round trip between the leader \
                        and node 2";
        assert_eq!(first_line(&["south", "west"]).as_deref(), Some(expected));
        assert!(first_line(&["west"]).is_some_and(|text| text.contains("for node 4, and takes about 60 ms")));
        assert_eq!((first_line(&["north"]), first_line(&[])), (None, None));
    }

    #[test]
    fn surprising_settings_of_local_reads_get_a_warning() {
        let view = cluster(&["west"], &[4]);
        let found = warnings(&view, &named(&["north", "south"]));
        let beginnings = ["west no longer has", "node 1 leads", "node 3 does not answer"];
        assert!(found.len() == 3 && found.iter().zip(beginnings).all(|(text, it)| text.starts_with(it)), "{found:?}");
        assert!(warnings(&view, &named(&["west"])).is_empty() && warnings(&view, &[]).is_empty());
    }

    #[test]
    fn an_unknown_region_gets_the_list_of_those_that_exist() {
        let hint = |regions: &[&str]| region_hint(&cluster(&[], &[]), &named(regions));
        assert_eq!(hint(&["south"]), None);
        assert_eq!(hint(&["south", "wets"]).as_deref(), Some("the members are in north, south, west"));
        assert!(hint(&["none"]).is_some_and(|hint| hint.ends_with("use --none")));
    }
}

//! `quorate cluster`: forms, changes and shows a cluster.

mod clients;
mod compact;
mod dashboard;
mod join;
mod json;
mod lease_holders;
mod local_reads;
mod member;
mod overview;
mod pods;
mod problems;
mod report;
mod second_opinion;
mod status;
mod time;
mod unfence;

use std::time::Duration;

use clap::Subcommand;
use member::parse_node_id;
pub use overview::state_name;
use quorate_cli_common::call_error::UNKNOWN_HINT;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::print_answer;
use quorate_wire::quorate::v1::{
    InitRequest, OpenRequest, SetHomeRegionRequest, SnapshotRequest, TransferLeaderRequest, UpgradeRequest,
};
use serde_json::json;

/// The arguments of `quorate cluster`.
#[derive(Debug, clap::Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Make a new node the first member of a new cluster
    #[command(after_help = INIT_EXAMPLES)]
    Init,
    /// Add a new node to an existing cluster
    Join(join::JoinArgs),
    /// Show the members, the leader, and how far each member is behind
    Status(status::StatusArgs),
    /// Let a restored or recovered cluster answer queries
    #[command(after_help = OPEN_EXAMPLES)]
    Open,
    /// Turn a learner into a voter
    #[command(after_help = member::PROMOTE_EXAMPLES)]
    Promote(member::MemberArgs),
    /// Turn a voter into a learner (no vote); it keeps its data
    #[command(after_help = member::DEMOTE_EXAMPLES)]
    Demote(member::MemberArgs),
    /// Remove a member permanently
    #[command(after_help = member::REMOVE_EXAMPLES)]
    Remove(member::MemberArgs),
    /// Show why a node is fenced, and lift its fence at a risk
    Unfence(unfence::UnfenceArgs),
    /// Move leadership to another voter
    #[command(after_help = TRANSFER_LEADER_EXAMPLES)]
    TransferLeader(TransferLeaderArgs),
    /// Set the region that the leader should be in
    HomeRegion(HomeRegionArgs),
    /// Let the nodes of some regions answer fully consistent reads by themselves; writes wait for them
    LocalReads(local_reads::LocalReadsArgs),
    /// Raise the feature level once every node runs the new version; this cannot be undone
    Upgrade(UpgradeArgs),
    /// Replace the pods of a StatefulSet one at a time, each only while all others are healthy
    ReplacePods(pods::ReplacePodsArgs),
    /// Tell the nodes that their clocks are right after a clock step
    #[command(after_help = time::CONFIRM_EXAMPLES)]
    ConfirmTime,
    /// Roll the log's time back, after wrong clocks have moved it ahead
    RepairTime(time::RepairArgs),
    /// Write a snapshot on one node now, and purge the log that it covers
    #[command(after_help = SNAPSHOT_EXAMPLES)]
    Snapshot,
    /// Remove what history has dropped from the disks of all members
    Compact(compact::CompactArgs),
    /// Show which stores and keys use the most CPU time, and which are refused
    #[command(after_help = clients::EXAMPLES)]
    Clients,
    /// Write a support bundle: status, settings, metrics
    Report(report::ReportArgs),
}

impl ClusterArgs {
    /// What an interrupted command leaves behind, and how to continue; `None` if it changes nothing.
    pub fn interruption_hint(&self) -> Option<&'static str> {
        match &self.command {
            ClusterCommand::LocalReads(regions) if regions.only_shows() => None,
            ClusterCommand::Status(_)
            | ClusterCommand::Clients
            | ClusterCommand::Report(_)
            | ClusterCommand::RepairTime(time::RepairArgs { dry_run: true }) => None,
            ClusterCommand::ReplacePods(_) => Some("some pods may have the older template; repeat the command"),
            ClusterCommand::Compact(_) => {
                Some("a node may still be compacting; repeat the command to verify all nodes")
            }
            ClusterCommand::Join(_) => Some("the node may continue to join; repeat the command to follow its progress"),
            ClusterCommand::Init
            | ClusterCommand::Open
            | ClusterCommand::Promote(_)
            | ClusterCommand::Demote(_)
            | ClusterCommand::Remove(_)
            | ClusterCommand::Unfence(_)
            | ClusterCommand::TransferLeader(_)
            | ClusterCommand::HomeRegion(_)
            | ClusterCommand::LocalReads(_)
            | ClusterCommand::Upgrade(_)
            | ClusterCommand::ConfirmTime
            | ClusterCommand::RepairTime(_)
            | ClusterCommand::Snapshot => Some(
                "the change may still take effect: `quorate cluster status` shows whether it did; repeating the command \
                 is safe",
            ),
        }
    }
}

pub(super) async fn run(args: ClusterArgs) -> Result<Exit, Failure> {
    args.connection.note_all_stores("`quorate cluster`");
    let hint = args.interruption_hint();
    let result = match args.command {
        ClusterCommand::Init => init(&args.connection).await,
        ClusterCommand::Join(join) => join::run(&args.connection, join).await,
        ClusterCommand::Status(status) => match status.refreshed_every() {
            Some(interval) => dashboard::run(&args.connection, interval).await,
            None => status::run(&args.connection, status).await,
        },
        ClusterCommand::Open => open(&args.connection).await,
        ClusterCommand::Promote(member) => member::promote(&args.connection, member).await,
        ClusterCommand::Demote(member) => member::demote(&args.connection, member).await,
        ClusterCommand::Remove(member) => member::remove(&args.connection, member).await,
        ClusterCommand::Unfence(fence) => unfence::run(&args.connection, fence).await,
        ClusterCommand::TransferLeader(transfer) => transfer_leader(&args.connection, transfer).await,
        ClusterCommand::HomeRegion(home) => set_home_region(&args.connection, home).await,
        ClusterCommand::LocalReads(regions) => local_reads::run(&args.connection, regions).await,
        ClusterCommand::Upgrade(level) => upgrade(&args.connection, level).await,
        ClusterCommand::ReplacePods(set) => pods::run(&args.connection, set).await,
        ClusterCommand::ConfirmTime => time::confirm(&args.connection).await,
        ClusterCommand::RepairTime(repair) => time::repair(&args.connection, repair).await,
        ClusterCommand::Snapshot => snapshot(&args.connection).await,
        ClusterCommand::Compact(compact) => compact::run(&args.connection, compact).await,
        ClusterCommand::Clients => clients::run(&args.connection).await,
        ClusterCommand::Report(report) => report::run(&args.connection, report).await,
    };
    // The usual advice after an unknown outcome is about relationships.
    result.map_err(|failure| match hint {
        Some(hint) => failure.replace_hint(UNKNOWN_HINT, hint),
        None => failure,
    })
}

const INIT_EXAMPLES: &str = "\
Examples:
  quorate cluster init --endpoint node-1:50051 --key secret

Do this once, on one node. Then add the other nodes with `quorate cluster join`.";

async fn init(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    connection.require_one_endpoint()?;
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster.write(async |node| node.cluster().init(InitRequest {}).await).await?;
    let lineage = answer.lineage;
    let node_id = answer.node_id;
    let text = format!("cluster {lineage} formed; this is node {node_id}");
    print_answer(connection.json, json!({ "lineage": lineage, "node_id": node_id }), text)
}

const OPEN_EXAMPLES: &str = "\
Examples:
  quorate cluster open

A restored or recovered cluster starts closed, since it may lack revocations. It takes writes and suspensions, but refuses \
watches, edges, and the queries of applications. Repeat the lost revocations and removals of cluster keys, let the connectors catch up, and check the \
result with `quorate permission check` and a key that also has the scope `admin`. Then run this command, at any node.

Repeating the command is safe. No command closes a cluster again.";

async fn open(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster.write(async |node| node.cluster().open(OpenRequest {}).await).await?;
    let already = if answer.changed { "" } else { " already" };
    let (keys, remark) = crate::key::at_opening(&cluster).await;
    let remark = remark.map(|remark| format!("\n{remark}")).unwrap_or_default();
    let document = json!({ "changed": answer.changed, "cluster_keys": keys });
    print_answer(connection.json, document, format_args!("the cluster is open{already}{remark}"))
}

const TRANSFER_LEADER_EXAMPLES: &str = "\
Examples:
  quorate cluster transfer-leader             to the most up-to-date voter
  quorate cluster transfer-leader --to 3

Any node accepts this command. Writes wait during the transfer, and none fails because of it. The next leader must be a \
reachable voter that is not far behind. Repeating the command is safe: it does nothing if the node is already the leader.";

/// Long enough to repeat a failed election a few times.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
struct TransferLeaderArgs {
    /// Id of the next leader
    #[arg(long, value_name = "NODE", value_parser = parse_node_id)]
    to: Option<u64>,
}

async fn transfer_leader(connection: &ConnectionArgs, args: TransferLeaderArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(TRANSFER_TIMEOUT)?;
    let request = TransferLeaderRequest { to: args.to.unwrap_or_default() };
    let answer = cluster.write(async |node| node.cluster().transfer_leader(request).await).await?;
    let leader = answer.leader_id;
    let term = answer.term;
    let document = json!({ "leader_id": leader, "term": term, "changed": answer.changed });
    let already = if answer.changed { "" } else { "already " };
    print_answer(connection.json, document, format_args!("node {leader} {already}leads, in term {term}"))
}

const HOME_REGION_EXAMPLES: &str = "\
Examples:
  quorate cluster home-region north     prefer a leader in the north
  quorate cluster home-region --none    the leader may be anywhere

Any node accepts this command. Regions are named in the configuration of the nodes (`node.region`), and `quorate cluster \
status` shows them. A leader elsewhere transfers leadership to a voter in the home region, once that voter has been healthy \
and up to date for some seconds.";

#[derive(Debug, clap::Args)]
#[command(after_help = HOME_REGION_EXAMPLES)]
struct HomeRegionArgs {
    /// Name of the region
    #[arg(value_name = "REGION", required_unless_present = "none", conflicts_with = "none")]
    region: Option<String>,
    /// Let the leader be in any region
    #[arg(long)]
    none: bool,
}

async fn set_home_region(connection: &ConnectionArgs, args: HomeRegionArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let region = args.region.unwrap_or_default();
    let request = SetHomeRegionRequest { region: region.clone() };
    let answer = cluster.write(async |node| node.cluster().set_home_region(request.clone()).await).await?;
    let document = json!({ "home_region": region, "changed": answer.changed });
    let text = if region.is_empty() { "no home region is set" } else { &format!("the home region is {region}") };
    print_answer(connection.json, document, text)
}

const UPGRADE_EXAMPLES: &str = "\
Examples:
  quorate cluster upgrade            to the highest level that this node supports
  quorate cluster upgrade --to 2

Run this once every node runs the new version, to let the cluster use the new features. Any node accepts this command. \
Every member, including learners, must answer and support the level; otherwise nothing changes.

This cannot be undone: afterwards, the old version refuses the data. Until then, each node can be rolled back to the old \
version.";

/// Long enough for every member to answer.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
#[command(after_help = UPGRADE_EXAMPLES)]
struct UpgradeArgs {
    /// The feature level, as `quorate cluster status` shows it
    #[arg(long, value_name = "LEVEL", value_parser = clap::value_parser!(u32).range(1..))]
    to: Option<u32>,
}

async fn upgrade(connection: &ConnectionArgs, args: UpgradeArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(UPGRADE_TIMEOUT)?;
    let request = UpgradeRequest { to: args.to.unwrap_or_default() };
    let answer = cluster.write(async |node| node.cluster().upgrade(request).await).await?;
    let level = answer.feature_level;
    let already = if answer.changed { "" } else { " already" };
    print_answer(
        connection.json,
        json!({ "feature_level": level, "changed": answer.changed }),
        format_args!("the cluster is at feature level {level}{already}"),
    )
}

const SNAPSHOT_EXAMPLES: &str = "\
Examples:
  quorate cluster snapshot --endpoint node-1:50051";

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);

async fn snapshot(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    connection.require_one_endpoint()?;
    let cluster = connection.open(SNAPSHOT_TIMEOUT)?;
    // Repeating the call is safe: another snapshot does no harm.
    let answer = cluster.read(async |node| node.cluster().snapshot(SnapshotRequest {}).await).await?;
    let snapshot = answer.snapshot_index;
    let purged = answer.purged_index;
    let document = json!({ "snapshot_index": snapshot, "purged_index": purged });
    print_answer(connection.json, document, format_args!("snapshot at index {snapshot}; log purged up to {purged}"))
}

//! `quorate recover`: creates a new cluster from a remaining node of an old one. By default, it only shows the node's
//! data and what it would do; it acts only if the old cluster is named.

use std::path::{Path, PathBuf};

use quorate::node::Recovery;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::file_permissions;
use quorate_cli_common::output::{note, print_line};
use quorate_core::model::Lineage;
use quorate_raft::{OldCluster, SurvivalReport};
use quorate_state_machine::InitialAccess;
use serde_json::{Value, json};

const EXAMPLES: &str = "\
Examples:
  quorate recover --data-dir /var/lib/quorate            only shows the data; changes nothing
  quorate recover --data-dir /var/lib/quorate --abandon-cluster 8c814030c2050771
  quorate recover --data-dir /var/lib/copy --clone

Use --abandon-cluster only if a majority of the voters is permanently lost: with a quorum, a cluster continues by itself. \
First make sure that no lost voter can come back. Those that do answer until one of them reaches the new cluster.

Stop all remaining nodes. Run the command on each, as the user that the node runs as, to see where its data ends. Choose \
the node with the highest term and, among those, the highest index. Create the new cluster there. On every other machine, \
move the data directory away, and join the node with an empty one. Delete nothing until the new cluster works.

The new cluster starts closed, and answers no queries of applications: repeat the revocations that the node lacked, and then \
run `quorate cluster open`.

--clone makes a separate cluster from a copy of a node's data directory; the original is not affected.

Without either flag, the exit code is 2.

The new cluster has all stores of the old one. Its other members must join again. Old zookies stay valid up to the last \
index that the node knew to be committed, and later ones are refused. The old data is kept in the directory \
before-ID beside the new data.";

/// The arguments of `quorate recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct RecoverArgs {
    /// Data directory of the node
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    /// Create the new cluster, and abandon the cluster with this id: its nodes are fenced when they reach the new one
    #[arg(long, value_name = "ID")]
    abandon_cluster: Option<String>,
    /// Create the new cluster beside the old one, which goes on
    #[arg(long, conflicts_with = "abandon_cluster")]
    clone: bool,
    #[command(flatten)]
    access: AccessArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The flag that `restore` and `recover` share.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct AccessArgs {
    /// Let the new cluster answer queries at once, although it may lack revocations, and keep its feature level: for practice,
    /// or to go back to an earlier version
    #[arg(long)]
    open: bool,
}

impl AccessArgs {
    pub(super) fn initial_access(self) -> InitialAccess {
        if self.open { InitialAccess::Open } else { InitialAccess::Closed }
    }
}

pub(super) async fn run(args: RecoverArgs) -> Result<Exit, Failure> {
    let old_cluster = if args.clone { OldCluster::Kept } else { OldCluster::Abandoned };
    let recovery =
        Recovery::prepare(&args.data_dir, old_cluster).await.map_err(|error| Failure::new(error.to_string()))?;
    let report = recovery.report().clone();
    let old = format!("{:016x}", report.membership.lineage);
    let print_result = |founded: Option<Lineage>| {
        if args.json { print_line(document(&report, founded)) } else { print_line(summary(&report)) }
    };
    match args.abandon_cluster.as_deref() {
        None if args.clone => {}
        Some(named) if named == old => {}
        Some(named) => {
            let message = format!("nothing was changed: this node belongs to cluster {old}, not to {named}");
            return Err(Failure::usage(message));
        }
        None => {
            print_result(None)?;
            if !args.json
                && let Some(advice) = file_permissions::advice(&args.data_dir)
            {
                note(advice);
            }
            // An error, so that a script without the flag does not continue as if the recovery had happened.
            let hint = format!(
                "run this on every remaining node, and choose the one with the highest term and, among those, the highest \
                 index. If a majority of the voters is permanently lost, repeat the command there with --abandon-cluster \
                 {old}. For a separate cluster from a copy of a directory, add --clone"
            );
            return Err(Failure::usage("nothing was changed: this needs --abandon-cluster").hint(hint));
        }
    }
    let founded = recovery.perform(args.access.initial_access()).await.map_err(|error| {
        Failure::new(error.to_string())
            .hint("start the node, or repeat the command, to see which cluster it belongs to")
    })?;
    print_result(Some(founded.lineage))?;
    if !args.json {
        print_line(format_args!(
            "node {} is now the only member of cluster {:016x}",
            founded.node_id, founded.lineage
        ))?;
        note_next_steps(&args.data_dir, args.access);
    }
    Ok(Exit::Done)
}

/// Says what is left to do once the node in `data_dir` is the only member of a new cluster.
pub(super) fn note_next_steps(data_dir: &Path, access: AccessArgs) {
    if let Some(advice) = file_permissions::advice(data_dir) {
        note(advice);
    }
    note("start it. Each further member of the new cluster joins with an empty data directory: `quorate cluster join`");
    if !access.open {
        note(
            "the cluster starts closed to applications: repeat the lost revocations, and then run `quorate cluster open`",
        );
    }
}

fn summary(report: &SurvivalReport) -> String {
    let SurvivalReport { membership, last, last_term, committed, applied, contradicted, lost, fence, end_unverified } =
        report;
    let mut lines = vec![
        format!("node {} of cluster {:016x}", membership.node_id, membership.lineage),
        format!("data ends at       index {last}, of term {last_term}"),
        format!("committed          up to index {committed}; applied up to {applied}"),
        format!("outcome unknown    {} entries, which are kept", last.index().saturating_sub(committed.index())),
        format!("zookies            stay valid up to index {}", report.zookies_kept_through()),
    ];
    if *contradicted > 0 {
        lines.push(format!("never committed    {contradicted} entries, which are dropped"));
    }
    if *end_unverified {
        lines
            .push("damaged            log/SYNCED is lost, so acknowledged writes may be missing at the end".to_owned());
    }
    if let Some(fence) = fence {
        lines.push(format!("fenced             {fence}"));
    }
    for member in lost {
        let vote = if member.voter { "voter" } else { "learner" };
        lines.push(format!("left out           node {} ({vote}) at {}", member.node_id, member.address.peer));
    }
    lines.join("\n")
}

fn document(report: &SurvivalReport, founded: Option<Lineage>) -> Value {
    let lost = report
        .lost
        .iter()
        .map(|member| json!({ "node_id": member.node_id, "voter": member.voter, "peer_address": member.address.peer }));
    json!({
        "node_id": report.membership.node_id,
        "lineage": format!("{:016x}", report.membership.lineage),
        "last_index": report.last.index(),
        "last_term": report.last_term,
        "committed_index": report.committed.index(),
        "zookies_kept_through": report.zookies_kept_through().index(),
        "applied_index": report.applied.index(),
        "contradicted_entries": report.contradicted,
        "lost": lost.collect::<Vec<_>>(),
        "fence": report.fence.as_ref().map(ToString::to_string),
        "end_unverified": report.end_unverified,
        "founded": founded.map(|lineage| format!("{lineage:016x}")),
    })
}

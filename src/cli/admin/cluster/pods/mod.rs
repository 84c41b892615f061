//! `quorate cluster replace-pods`: brings the pods of a StatefulSet with the strategy `OnDelete` to its current template.
//!
//! Invariant: a pod is stopped only while all others are well. The command keeps no state: each round looks at everything
//! again, so it can be stopped and repeated at any time.

mod kubernetes;
mod order;

use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{counted, note, print_answer};
use serde_json::json;

use self::kubernetes::{ApiError, Kubernetes};
use self::order::{Step, next_step};

const EXAMPLES: &str = "\
Examples:
  quorate cluster replace-pods quorate
  quorate cluster replace-pods quorate --voters 5 --timeout 1h

Runs in a pod of the same namespace, as the jobs of deploy/helm and deploy/kubernetes do. It needs no key; its service \
account must be allowed to get the StatefulSet, and to get and evict its pods.

It evicts the pods that have an older template, one at a time and the leader last, and only while every other pod is well: \
ready, and up to date by its metrics. So a mistake in the template costs one pod. It ends when all pods are new and well, \
and fails if it has waited for --timeout [default: 10m] without replacing one.";

const PATIENCE: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReplacePodsArgs {
    /// Name of the StatefulSet
    #[arg(value_name = "STATEFULSET")]
    set: String,
    /// How many of its pods are voters; the others are learners [default: all]
    #[arg(long, value_name = "COUNT")]
    voters: Option<usize>,
}

pub(super) async fn run(connection: &ConnectionArgs, args: ReplacePodsArgs) -> Result<Exit, Failure> {
    let kubernetes = Kubernetes::of_this_pod()?;
    let patience = connection.timeout_or(PATIENCE);
    let mut replaced = Vec::new();
    let mut since = Instant::now();
    let mut told = String::new();
    loop {
        let why = match advance(&kubernetes, &args).await {
            Ok(Step::Done) => {
                let count = counted(replaced.len() as u64, "pod", "pods");
                let text = format!("all pods of {} are up to date and well; replaced {count}", args.set);
                return print_answer(connection.json, json!({ "replaced": replaced }), text);
            }
            Ok(Step::Replace { name, .. }) => {
                note(format_args!("replacing {name}"));
                replaced.push(name);
                since = Instant::now();
                told.clear();
                continue;
            }
            Ok(Step::Wait(why)) | Err(ApiError::Transient(why)) => why,
            Err(ApiError::Refused(why)) => return Err(Failure::new(why)),
        };
        if since.elapsed() > patience {
            let hint =
                "see the log of that pod. Correct the template or go back to the earlier one, then run this again";
            return Err(Failure::new(format!("no further pod is replaced: {why}")).hint(hint));
        }
        if why != told {
            note(format_args!("waiting: {why}"));
            told = why;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Looks at all pods, and evicts one if that is the next step.
async fn advance(kubernetes: &Kubernetes, args: &ReplacePodsArgs) -> Result<Step, ApiError> {
    let set = kubernetes.stateful_set(&args.set).await?;
    let pods = join_all(set.pod_names().map(|name| kubernetes.pod(name, &set))).await;
    let pods = pods.into_iter().collect::<Result<Vec<_>, _>>()?;
    let step = next_step(&pods, args.voters.unwrap_or(pods.len()));
    if let Step::Replace { name, uid } = &step {
        kubernetes.evict(name, uid).await?;
    }
    Ok(step)
}

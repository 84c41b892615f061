//! `quorate cluster replace-pods`: brings the pods of a StatefulSet with the strategy `OnDelete` to its current template.
//!
//! Invariant: a node that may vote is stopped only while all other voters of the cluster are up, with or without a pod. Each
//! round looks at everything again, so the command can be stopped and repeated at any time.

mod kubernetes;
mod order;

use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{counted, note, print_answer};
use serde_json::json;

use self::kubernetes::{ApiError, Kubernetes};
use self::order::{Decision, Step, decide};

const EXAMPLES: &str = "\
Examples:
  quorate cluster replace-pods quorate
  quorate cluster replace-pods quorate --voters 5 --timeout 1h

Runs in a pod of the same namespace, as the jobs of deploy/helm and deploy/kubernetes do. It needs no key; its service \
account must be allowed to get the StatefulSet, and to get, evict and delete its pods.

It evicts the pods that have an older template, one at a time and the leader last, and only while every other pod is healthy \
and no voter of the cluster is down. So a mistake in the template costs one pod. Pods whose node does not run, or is not a \
member, are replaced at once. The command ends when all pods are new and healthy, and fails if it has waited for --timeout \
[default: 10m] without replacing one.";

const PATIENCE: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// While its metrics are read, a node polls the members every five seconds, and waits briefly for their answers.
const MEMBER_POLL: Duration = Duration::from_secs(9);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReplacePodsArgs {
    /// Name of the StatefulSet
    #[arg(value_name = "STATEFULSET")]
    set: String,
    /// How many of its pods are voters; the others are learners [default: all]
    #[arg(long, value_name = "COUNT")]
    voters: Option<usize>,
    /// Set `form: "false"` in this ConfigMap as soon as the cluster exists
    #[arg(long, env = "QUORATE_FORMED_CONFIGMAP", value_name = "NAME")]
    formed_configmap: Option<String>,
}

pub(super) async fn run(connection: &ConnectionArgs, mut args: ReplacePodsArgs) -> Result<Exit, Failure> {
    let kubernetes = Kubernetes::of_this_pod()?;
    let patience = connection.timeout_or(PATIENCE);
    let mut replaced = Vec::new();
    let mut since = Instant::now();
    let mut reported = String::new();
    let mut pending = None;
    loop {
        let why = match advance(&kubernetes, &mut args, &mut pending).await {
            Ok(Step::Done) => {
                let count = counted(replaced.len() as u64, "pod", "pods");
                let text = format!("all pods of {} are up to date and healthy; replaced {count}", args.set);
                return print_answer(connection.json, json!({ "replaced": replaced }), text);
            }
            Ok(Step::Replace { name, .. }) => {
                note(format_args!("replacing {name}"));
                replaced.push(name);
                since = Instant::now();
                reported.clear();
                continue;
            }
            Ok(Step::Wait(why)) | Err(ApiError::Transient(why)) => why,
            Err(ApiError::Refused(why)) => return Err(Failure::new(why)),
        };
        if since.elapsed() > patience {
            let hint = "see the logs of the pods. Correct the template or roll it back, then run this command again";
            return Err(Failure::new(format!("no further pod is replaced: {why}")).hint(hint));
        }
        if why != reported {
            note(format_args!("waiting: {why}"));
            reported = why;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Looks at all pods, and stops one if that is the next step. `pending` is the step of the previous round that waits for the
/// nodes to poll the members, with the time since which it waits.
async fn advance(
    kubernetes: &Kubernetes,
    args: &mut ReplacePodsArgs,
    pending: &mut Option<(Step, Instant)>,
) -> Result<Step, ApiError> {
    let previous = pending.take();
    let set = kubernetes.stateful_set(&args.set).await?;
    let pods = join_all(set.pod_names().map(|name| kubernetes.pod(name, &set))).await;
    let pods = pods.into_iter().collect::<Result<Vec<_>, _>>()?;
    if let Some(config_map) = &args.formed_configmap
        && pods.iter().any(|pod| pod.health.problem().is_none())
    {
        kubernetes.record_formed(config_map).await?;
        args.formed_configmap = None;
    }
    let step = match decide(&pods, args.voters.unwrap_or(pods.len())) {
        Decision::Now(step) => step,
        Decision::AfterPoll(step) => {
            let since = previous.filter(|(earlier, _)| *earlier == step).map_or_else(Instant::now, |(_, since)| since);
            let is_confirmed = since.elapsed() >= MEMBER_POLL;
            *pending = Some((step.clone(), since));
            if is_confirmed { step } else { Step::Wait("the nodes check whether all voters are up".to_owned()) }
        }
    };
    if let Step::Replace { name, uid, is_inactive } = &step {
        kubernetes.stop(name, uid, *is_inactive).await?;
    }
    Ok(step)
}

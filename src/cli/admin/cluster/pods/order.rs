//! Decides which pod `quorate cluster replace-pods` may replace next, from the state of all pods and the Raft
//! membership that their nodes report. This module does not depend on the Kubernetes API.

/// A node that has not confirmed its state for this many seconds is unhealthy. It asks several times a second.
const MAX_STATE_AGE: f64 = 3.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Leader,
    /// Also a ready pod of a template without metrics: its role is unknown.
    Follower,
    Learner,
    /// The node may still count towards the quorum. With the reason.
    Unhealthy(&'static str),
    /// The node is known not to vote, so stopping its pod costs nothing. With the reason.
    Inactive(&'static str),
}

impl Health {
    fn votes(self) -> bool {
        matches!(self, Self::Leader | Self::Follower)
    }

    pub(super) fn problem(self) -> Option<&'static str> {
        match self {
            Self::Leader | Self::Follower | Self::Learner => None,
            Self::Unhealthy(why) | Self::Inactive(why) => Some(why),
        }
    }
}

/// The voters of the whole cluster, with or without a pod, as one node reports them.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Membership {
    /// Their current number; `None` without the metrics of the node.
    voters: Option<f64>,
    /// Whether a voter was down when the node last polled the members, which is some seconds ago.
    has_voter_down: bool,
}

/// Reads the metrics of a node, which show a change sooner than the probes of Kubernetes.
pub(super) fn read_metrics(text: &str) -> (Health, Membership) {
    let value =
        |series: &str| text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse::<f64>().ok());
    let is_set = |series: &str| value(series).is_some_and(|value| value > 0.0);
    let is_current =
        is_set("quorate_ready") && value("quorate_state_age_seconds").is_some_and(|age| age < MAX_STATE_AGE);
    let roles = [
        ("leader", Health::Leader),
        ("follower", Health::Follower),
        ("learner", Health::Learner),
        ("waiting", Health::Inactive("is not a member yet")),
        ("removed", Health::Inactive("was removed from the cluster: delete its volume claim and the pod")),
        ("fenced", Health::Inactive("is fenced")),
    ];
    let health = match roles.into_iter().find(|(role, _)| is_set(&format!("quorate_role{{role=\"{role}\"}}"))) {
        Some((_, health)) if is_current || health.problem().is_some() => health,
        _ => Health::Unhealthy("has not caught up with a leader"),
    };
    (health, Membership { voters: value("quorate_voters"), has_voter_down: is_set("quorate_voters_down") })
}

/// One pod of the set, whether or not it exists.
#[derive(Debug)]
pub(super) struct PodState {
    pub(super) name: String,
    /// Its id, if it has an older template and is not being deleted.
    pub(super) outdated: Option<String>,
    pub(super) health: Health,
    pub(super) membership: Membership,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Done,
    Replace { name: String, uid: String, is_inactive: bool },
    Wait(String),
}

/// How soon a step may be taken.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Now(Step),
    /// The step relies on `has_voter_down`, so it must stay the same until the nodes have polled the members again.
    AfterPoll(Step),
}

/// The next step for `pods`, of which `voters` should vote.
pub(super) fn decide(pods: &[PodState], voters: usize) -> Decision {
    let replace = |pod: &PodState| {
        let is_inactive = matches!(pod.health, Health::Inactive(_));
        pod.outdated.clone().map(|uid| Step::Replace { name: pod.name.clone(), uid, is_inactive })
    };
    let wait = |why: String| Decision::Now(Step::Wait(why));
    if let Some(step) = pods.iter().rev().filter(|pod| matches!(pod.health, Health::Inactive(_))).find_map(replace) {
        return Decision::Now(step);
    }
    let (healthy, unhealthy): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| pod.health.problem().is_none());
    let next = match unhealthy[..] {
        [] => {
            let outdated = pods.iter().rev().filter(|pod| pod.outdated.is_some());
            outdated.min_by_key(|pod| pod.health == Health::Leader).map_or(Some(Step::Done), replace)
        }
        // A mistake in the old template may have stopped this pod, and the new template may correct the mistake.
        [pod] => replace(pod),
        _ => None,
    };
    let Some(step) = next else {
        let problems = unhealthy.iter().filter_map(|pod| Some(format!("{} {}", pod.name, pod.health.problem()?)));
        return wait(Vec::from_iter(problems).join("; "));
    };
    if pods.iter().filter(|pod| pod.health == Health::Leader).count() > 1 {
        return wait("several pods are leaders, so they may belong to different clusters".to_owned());
    }
    // A node that replaces a lost one is ready as a learner, while the others are a quorum that survives no failure.
    let voting = pods.iter().filter(|pod| pod.health.votes()).count();
    let accounted = voting + unhealthy.len();
    if accounted < voters {
        return wait(format!("only {voting} of {voters} voters have their vote"));
    }
    // An unhealthy node may know an outdated membership.
    let witnesses = if healthy.is_empty() { &unhealthy } else { &healthy };
    let members = witnesses.iter().filter_map(|pod| pod.membership.voters).reduce(f64::max);
    if members.is_some_and(|members| members <= f64::from(u32::try_from(accounted).unwrap_or(u32::MAX))) {
        return Decision::Now(step);
    }
    if witnesses.iter().any(|pod| pod.membership.has_voter_down) {
        return wait(
            "a voter is down that may have no pod in this StatefulSet: raise the number of replicas again, or remove the voter \
             with `quorate cluster remove`"
                .to_owned(),
        );
    }
    Decision::AfterPoll(step)
}

#[cfg(test)]
mod tests {
    use super::Decision::{AfterPoll, Now};
    use super::Health::{Follower, Leader, Learner};
    use super::*;

    const DOWN: Health = Health::Unhealthy("is not ready");
    const PENDING: Health = Health::Inactive("is not running");
    const THREE: Membership = Membership { voters: Some(3.0), has_voter_down: false };

    /// Each pod has a health, and is outdated or not.
    fn decided(pods: &[(Health, bool)], voters: usize, membership: Membership) -> Decision {
        let state = |(at, (health, is_old)): (usize, &(Health, bool))| PodState {
            name: at.to_string(),
            outdated: is_old.then(|| "uid".to_owned()),
            health: *health,
            membership,
        };
        decide(&Vec::from_iter(pods.iter().enumerate().map(state)), voters)
    }

    fn replace(at: usize) -> Step {
        Step::Replace { name: at.to_string(), uid: "uid".to_owned(), is_inactive: false }
    }

    #[test]
    fn no_voter_is_stopped_unless_both_others_vote() {
        let kinds: Vec<_> = [Leader, Follower, Learner, DOWN, PENDING]
            .into_iter()
            .flat_map(|health| [(health, false), (health, true)])
            .collect();
        for code in 0..kinds.len().pow(3) {
            let pods = [0, 1, 2].map(|digit| kinds[code / kinds.len().pow(digit) % kinds.len()]);
            let Now(step) = decided(&pods, 3, THREE) else { panic!("all voters have pods: {pods:?}") };
            assert_eq!(
                matches!(step, Step::Replace { is_inactive: true, .. }),
                pods.contains(&(PENDING, true)),
                "{pods:?}"
            );
            match step {
                Step::Replace { name, .. } => {
                    let at: usize = name.parse().unwrap();
                    let others_vote = (0..3).all(|other| other == at || pods[other].0.votes());
                    assert!(pods[at].1 && (others_vote || pods[at].0 == PENDING), "{pods:?}");
                }
                Step::Done => assert!(pods.iter().all(|(health, is_old)| health.votes() && !is_old), "{pods:?}"),
                Step::Wait(_) => {
                    let leaders = pods.iter().filter(|(health, _)| *health == Leader).count();
                    assert!(leaders > 1 || pods.iter().any(|(health, _)| !health.votes()), "{pods:?}");
                }
            }
        }
    }

    #[test]
    fn the_leader_is_last_and_a_mistake_can_be_corrected() {
        let step = |pods: &[(Health, bool)]| decided(pods, 3, THREE);
        assert_eq!(step(&[(Follower, true), (Follower, true), (Leader, true)]), Now(replace(1)));
        assert_eq!(step(&[(Follower, false), (Follower, false), (Leader, true)]), Now(replace(2)));
        let stopped = Step::Wait("1 is not ready".to_owned());
        assert_eq!(step(&[(Follower, true), (DOWN, false), (Leader, true)]), Now(stopped));
        assert_eq!(step(&[(Follower, true), (DOWN, true), (Leader, true)]), Now(replace(1)));
        assert_eq!(step(&[(Follower, true), (Follower, true), (Leader, true), (Learner, true)]), Now(replace(3)));
    }

    #[test]
    fn voters_without_a_pod_count() {
        let two = [(Leader, true), (Follower, true)];
        for voters in [Some(3.0), Some(5.0), None] {
            for pods in
                [&two[..], &[(Leader, false), (Follower, false)], &[(Leader, true), (DOWN, true)], &[(DOWN, true)]]
            {
                let decision = decided(pods, pods.len(), Membership { voters, has_voter_down: true });
                assert!(matches!(&decision, Now(Step::Wait(why)) if why.contains("no pod")), "{pods:?}: {decision:?}");
            }
            assert_eq!(decided(&two, 2, Membership { voters, has_voter_down: false }), AfterPoll(replace(1)));
        }
        // A single voter can be upgraded in no other way.
        assert_eq!(decided(&[(Leader, true)], 1, Membership { voters: Some(1.0), ..THREE }), Now(replace(0)));
    }

    #[test]
    fn a_node_is_healthy_if_it_is_ready_and_its_state_is_fresh() {
        let health = |ready: u8, age: &str, role: &str| {
            let text = format!(
                "# HELP quorate_ready 1 while\nquorate_role{{role=\"leader\"}} 0\nquorate_role{{role=\"{role}\"}} 1\n\
                 quorate_ready {ready}\nquorate_state_age_seconds {age}\n"
            );
            read_metrics(&text).0
        };
        assert_eq!((health(1, "0.2", "follower"), health(1, "0.2", "learner")), (Follower, Learner));
        for node in [(0, "0.2", "follower"), (1, "NaN", "follower"), (1, "7.0", "follower"), (1, "0.2", "candidate")] {
            assert!(matches!(health(node.0, node.1, node.2), Health::Unhealthy(_)), "{node:?}");
        }
        for role in ["waiting", "removed", "fenced"] {
            assert!(matches!(health(0, "NaN", role), Health::Inactive(_)), "{role}");
        }
    }

    #[test]
    fn a_node_reports_a_voter_that_is_down() {
        assert_eq!(
            read_metrics("quorate_voters 3\nquorate_voters_down 1\n").1,
            Membership { has_voter_down: true, ..THREE }
        );
    }
}

//! Which pod may be replaced now, from what is known of all of them. Must not know Kubernetes.

/// A node that has not confirmed its state for this many seconds is not well. It asks several times a second.
const MAX_STATE_AGE: f64 = 3.0;

/// How a pod is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Leader,
    /// Also a ready pod of a template without metrics: its role is unknown.
    Follower,
    Learner,
    /// Why it is not well.
    Unwell(&'static str),
}

impl Health {
    /// By the metrics of its node, which know sooner than the probes of Kubernetes.
    pub(super) fn of_metrics(text: &str) -> Self {
        let value = |series: &str| {
            text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse::<f64>().ok())
        };
        let is_set = |series: &str| value(series).is_some_and(|value| value > 0.0);
        if !is_set("quorate_ready") || !value("quorate_state_age_seconds").is_some_and(|age| age < MAX_STATE_AGE) {
            return Self::Unwell("has not caught up with a leader");
        }
        [("leader", Self::Leader), ("follower", Self::Follower), ("learner", Self::Learner)]
            .into_iter()
            .find(|(role, _)| is_set(&format!("quorate_role{{role=\"{role}\"}}")))
            .map_or(Self::Unwell("neither leads nor follows"), |(_, health)| health)
    }

    fn votes(self) -> bool {
        matches!(self, Self::Leader | Self::Follower)
    }
}

/// One pod of the set, whether or not it exists.
#[derive(Debug)]
pub(super) struct PodState {
    pub(super) name: String,
    /// Its id, if it has an older template and is not being deleted.
    pub(super) outdated: Option<String>,
    pub(super) health: Health,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Done,
    Replace { name: String, uid: String },
    Wait(String),
}

/// The next step for `pods`, of which `voters` should vote.
pub(super) fn next_step(pods: &[PodState], voters: usize) -> Step {
    let unwell: Vec<(&PodState, &str)> = pods
        .iter()
        .filter_map(|pod| if let Health::Unwell(why) = pod.health { Some((pod, why)) } else { None })
        .collect();
    // A node that replaces a lost one is ready as a learner, while the others are a majority without a reserve.
    let voting = pods.iter().filter(|pod| pod.health.votes()).count();
    let has_voters = voting + unwell.len() >= voters;
    let next = match unwell[..] {
        [] => pods.iter().rev().filter(|pod| pod.outdated.is_some()).min_by_key(|pod| pod.health == Health::Leader),
        // It may be the one that a mistake has stopped, and the new template its correction.
        [(pod, _)] => Some(pod),
        _ => None,
    };
    match next {
        Some(PodState { name, outdated: Some(uid), .. }) if has_voters => {
            Step::Replace { name: name.clone(), uid: uid.clone() }
        }
        _ if !unwell.is_empty() => {
            Step::Wait(Vec::from_iter(unwell.iter().map(|(pod, why)| format!("{} {why}", pod.name))).join("; "))
        }
        _ if !has_voters => Step::Wait(format!("only {voting} of {voters} voters have their vote")),
        _ => Step::Done,
    }
}

#[cfg(test)]
mod tests {
    use super::Health::{Follower, Leader, Learner};
    use super::*;

    const DOWN: Health = Health::Unwell("is not ready");

    fn step(pods: &[(Health, bool)], voters: usize) -> Step {
        let state = |(at, (health, is_old)): (usize, &(Health, bool))| PodState {
            name: at.to_string(),
            outdated: is_old.then(|| "uid".to_owned()),
            health: *health,
        };
        next_step(&Vec::from_iter(pods.iter().enumerate().map(state)), voters)
    }

    fn replace(at: usize) -> Step {
        Step::Replace { name: at.to_string(), uid: "uid".to_owned() }
    }

    #[test]
    fn no_voter_is_stopped_unless_both_others_vote() {
        let kinds: Vec<_> = [Leader, Follower, Learner, DOWN]
            .into_iter()
            .flat_map(|health| [(health, false), (health, true)])
            .collect();
        for code in 0..kinds.len().pow(3) {
            let pods = [0, 1, 2].map(|place| kinds[code / kinds.len().pow(place) % kinds.len()]);
            match step(&pods, 3) {
                Step::Replace { name, .. } => {
                    let at: usize = name.parse().unwrap();
                    assert!(pods[at].1 && (0..3).all(|other| other == at || pods[other].0.votes()), "{pods:?}");
                }
                Step::Done => assert!(pods.iter().all(|(health, is_old)| health.votes() && !is_old), "{pods:?}"),
                Step::Wait(_) => assert!(pods.iter().any(|(health, _)| !health.votes()), "{pods:?}"),
            }
        }
    }

    #[test]
    fn the_leader_is_last_and_a_mistake_can_be_corrected() {
        assert_eq!(step(&[(Follower, true), (Follower, true), (Leader, true)], 3), replace(1));
        assert_eq!(step(&[(Follower, false), (Follower, false), (Leader, true)], 3), replace(2));
        let stopped = Step::Wait("1 is not ready".to_owned());
        assert_eq!(step(&[(Follower, true), (DOWN, false), (Leader, true)], 3), stopped);
        assert_eq!(step(&[(Follower, true), (DOWN, true), (Leader, true)], 3), replace(1));
        assert_eq!(step(&[(Follower, true), (Follower, true), (Leader, true), (Learner, true)], 3), replace(3));
    }

    #[test]
    fn a_node_is_well_if_it_is_ready_and_its_state_is_fresh() {
        let health = |ready: u8, age: &str, role: &str| {
            Health::of_metrics(&format!(
                "# HELP quorate_ready 1 while\nquorate_role{{role=\"leader\"}} 0\nquorate_role{{role=\"{role}\"}} 1\n\
                 quorate_ready {ready}\nquorate_state_age_seconds {age}\n"
            ))
        };
        assert_eq!((health(1, "0.2", "follower"), health(1, "0.2", "learner")), (Follower, Learner));
        for unwell in [(0, "0.2", "follower"), (1, "NaN", "follower"), (1, "7.0", "follower"), (1, "0.2", "fenced")] {
            assert!(matches!(health(unwell.0, unwell.1, unwell.2), Health::Unwell(_)), "{unwell:?}");
        }
    }
}

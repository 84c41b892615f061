//! Lists the problems of a cluster, for `quorate cluster status` and its flag `--check`.
//!
//! The queried node computes a list. The command applies the same rules to the responses that it got from the members,
//! directly or through that node, and adds the result: a node of an earlier version has no list, and no node knows whether
//! clients reach the others.

use quorate_api::{Observer, ProblemKind, find_problems, is_outage};
use quorate_wire::quorate::v1::Problem;

use super::overview::ClusterOverview;

/// All problems, those of the whole cluster first.
pub(super) fn problems(view: &ClusterOverview) -> Vec<Problem> {
    let own = find_problems(view.asked(), &view.reports(), Observer::Client, view.confirmed_leader());
    let is_known = |reported: &Problem| {
        // To the other nodes, one that has lost its data is one that does not answer.
        let is_cause =
            |own: &Problem| own.code == ProblemKind::NodeEmpty.code() && reported.code == ProblemKind::NoAnswer.code();
        let is_same = |own: &Problem| own.code == reported.code && own.warning == reported.warning;
        own.iter().any(|own| own.node_id == reported.node_id && (is_same(own) || is_cause(own)))
    };
    let is_refuted = |reported: &Problem| view.confirmed_leader().is_some() && is_outage(reported);
    let more = view.reported_problems().iter().filter(|reported| !is_known(reported) && !is_refuted(reported));
    let not_reached = view.relayed().map(|(member, why)| {
        let (address, why) = (&member.client_address, why.map(|why| format!(": {why}")).unwrap_or_default());
        ProblemKind::NotReached
            .about_node(member.node_id, format!("runs, but this machine cannot reach it at {address}{why}"))
    });
    let mut all: Vec<Problem> = own.iter().chain(more).cloned().chain(not_reached).collect();
    all.sort_by_key(|problem| problem.node_id);
    all
}

#[cfg(test)]
mod tests {
    use quorate_wire::quorate::v1::status_response::State;
    use quorate_wire::quorate::v1::{Member, StatusResponse};

    use super::*;

    #[test]
    fn problems_from_the_node_and_from_the_command_are_merged() {
        let status = |node_id, state: State| StatusResponse {
            node_id,
            state: state.into(),
            leader_id: 1,
            state_age_ms: Some(80),
            ..StatusResponse::default()
        };
        let members = (1..=7).map(|node_id| Member { node_id, voter: true, ..Member::default() });
        let asked = StatusResponse { members: members.collect(), ..status(1, State::Leader) };
        let mut each = vec![Some(asked.clone()), None, Some(status(0, State::Waiting))];
        each.extend((4..=7).map(|id| Some(status(id, State::Follower))));
        let view = ClusterOverview::new(asked, each).with_unreached([(2, "certificate expired".to_owned())].into());
        let codes = |view: &ClusterOverview| -> Vec<String> {
            problems(view).iter().map(|it| format!("{} {}", it.code, it.node_id.unwrap_or(0))).collect()
        };
        assert_eq!(codes(&view), ["NO_ANSWER 2", "NODE_EMPTY 3"], "a node of an earlier version tells nothing");

        let reported =
            [("NO_ANSWER", Some(2)), ("NO_ANSWER", Some(3)), ("NO_ANSWER", Some(4)), ("SOURCE_STALLED", None)];
        let reported = reported.map(|(code, node_id)| Problem { code: code.to_owned(), node_id, ..Problem::default() });
        let view = view.with_reported_problems(reported.into());
        assert_eq!(codes(&view), ["SOURCE_STALLED 0", "NO_ANSWER 2", "NODE_EMPTY 3", "NO_ANSWER 4"]);
        assert!(problems(&view)[1].message.ends_with(": certificate expired"));
    }

    #[test]
    fn a_member_that_answers_only_the_nodes_is_not_down() {
        let status = |node_id| {
            let state = if node_id == 1 { State::Leader } else { State::Follower };
            StatusResponse {
                node_id,
                state: state.into(),
                leader_id: 1,
                state_age_ms: Some(80),
                ..StatusResponse::default()
            }
        };
        let members = (1..=3).map(|node_id| Member { node_id, voter: true, ..Member::default() });
        let asked = StatusResponse { members: members.collect(), ..status(3) };
        let view = |relayed: &[StatusResponse]| {
            ClusterOverview::new(asked.clone(), vec![None, None, Some(asked.clone())]).with_relayed(relayed)
        };
        let codes = |view: ClusterOverview| Vec::from_iter(problems(&view).into_iter().map(|problem| problem.code));
        assert_eq!(codes(view(&[status(1), status(2)])), ["NOT_REACHED", "NOT_REACHED"]);
        assert_eq!(codes(view(&[status(1)])), ["NO_RESERVE", "NOT_REACHED", "NO_ANSWER"]);
        let stranger = StatusResponse { lineage: "other".to_owned(), ..status(1) };
        assert_eq!(codes(view(&[stranger])), ["NO_MAJORITY", "NO_LEADER", "NO_ANSWER", "NO_ANSWER"]);

        // A node of an earlier version reports an outage whenever it reaches too few voters.
        let view = view(&[]);
        let reported = problems(&view);
        let view = view.with_reported_problems(reported).with_confirmed_leader(Some(1));
        assert_eq!(view.leader(), "node 1 leads");
        assert_eq!(codes(view), ["NO_ANSWER", "NO_ANSWER"]);
    }
}

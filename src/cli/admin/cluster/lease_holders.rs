//! Shows which nodes hold read leases, and which nodes writes wait for, based on the status that each node reports.
//!
//! A read lease lets a node (the holder) answer fully consistent reads without asking the leader: a local read.

use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{Output, table};
use quorate_wire::quorate::v1::status_response::State;
use quorate_wire::quorate::v1::{LeaseHolder, LocalReads, Member, StatusResponse};
use serde_json::{Value, json};

use super::overview::ClusterOverview;

/// The members of some regions, and those that writes still wait for.
pub(super) struct LeaseHolders<'a> {
    view: &'a ClusterOverview,
    pub(super) regions: &'a [String],
    /// The answer of the leader, which alone knows whom writes wait for.
    leader: Option<&'a StatusResponse>,
}

/// A member that should hold a lease, or may still hold one.
pub(super) struct Holder<'a> {
    pub(super) member: &'a Member,
    pub(super) status: Option<&'a StatusResponse>,
    pub(super) leads: bool,
    /// The round trip between the leader and it.
    pub(super) round_trip_ms: Option<u64>,
    /// Whether writes wait for it; `None` without an answer of the leader.
    is_awaited: Option<bool>,
}

impl Holder<'_> {
    fn local_reads(&self) -> Option<&LocalReads> {
        self.status?.local_reads.as_ref()
    }

    fn lease_text(&self) -> String {
        match self.local_reads().and_then(|own| own.lease_ms) {
            Some(ms) => format!("{}.{}s", ms / 1_000, ms % 1_000 / 100),
            None if self.leads => "none: it leads".to_owned(),
            None if self.status.is_some() => "none".to_owned(),
            None => "no answer".to_owned(),
        }
    }

    /// The share of its fully consistent reads that needed no leader. It rounds down: 100% means all.
    fn share_text(&self) -> Option<String> {
        let own = self.local_reads()?;
        let all = u128::from(own.reads_by_lease) + u128::from(own.reads_by_read_index);
        Some(format!("{}% of {all}", (100 * u128::from(own.reads_by_lease)).checked_div(all)?))
    }
}

impl<'a> LeaseHolders<'a> {
    /// The holders by the setting that the leader reports, or else the asked node.
    pub(super) fn of(view: &'a ClusterOverview) -> Self {
        let answers = view.rows().filter_map(|(_, status)| status);
        let leader = answers.filter(|status| status.state() == State::Leader).max_by_key(|status| status.term);
        // A deposed leader may not know it.
        let leader = leader.filter(|leader| leader.term >= view.asked().term);
        let setting = leader.unwrap_or(view.asked()).local_reads.as_ref();
        Self { view, regions: setting.map_or(&[][..], |setting| &setting.regions), leader }
    }

    /// The holders by a setting that the nodes may not have applied yet.
    pub(super) fn in_regions(self, regions: &'a [String]) -> Self {
        Self { regions, ..self }
    }

    /// The nodes that writes wait for; `None` without an answer of the leader.
    fn awaited(&self) -> Option<&'a [LeaseHolder]> {
        Some(self.leader?.local_reads.as_ref().map_or(&[][..], |setting| &setting.awaited))
    }

    /// The holders, in the order of the members.
    pub(super) fn rows(&self) -> Vec<Holder<'a>> {
        let holder = |(member, status): (&'a Member, Option<&'a StatusResponse>)| {
            let id = member.node_id;
            let from_leader = self.leader.and_then(|leader| leader.members.iter().find(|other| other.node_id == id));
            Holder {
                member,
                status,
                leads: self.leader.is_some_and(|leader| leader.node_id == id),
                round_trip_ms: from_leader.and_then(|member| member.round_trip_ms),
                is_awaited: self.awaited().map(|awaited| awaited.iter().any(|holder| holder.node_id == id)),
            }
        };
        let is_holder = |it: &Holder<'_>| self.regions.contains(&it.member.region) || it.is_awaited == Some(true);
        self.view.rows().map(holder).filter(is_holder).collect()
    }

    /// The setting, and whom writes wait for; `None` if local reads are off and writes wait for nobody.
    pub(super) fn summary(&self) -> Option<String> {
        let region_text = |region: &String| {
            let has_member = self.view.rows().any(|(member, _)| member.region == *region);
            if has_member { region.clone() } else { format!("{region} (no member is there)") }
        };
        let setting = match self.regions {
            [] if self.awaited().is_none_or(<[_]>::is_empty) => return None,
            [] => "local reads are off".to_owned(),
            regions => format!("local reads in {}", regions.iter().map(region_text).collect::<Vec<_>>().join(", ")),
        };
        Some(match self.awaited() {
            None => format!("{setting}; no leader says whom writes wait for"),
            Some([]) => format!("{setting}; writes wait for no holder"),
            Some(awaited) => format!("{setting}; writes wait for {}", nodes_text(awaited.iter().map(|it| it.node_id))),
        })
    }

    /// Prints the summary and the holders for people; nothing if there is no summary.
    pub(super) fn print(&self, output: &mut Output) -> Result<(), Failure> {
        let Some(summary) = self.summary() else { return Ok(()) };
        output.line(summary)?;
        let holders = self.rows();
        if holders.is_empty() {
            return Ok(());
        }
        let mut rows = table(&["NODE", "REGION", "LEASE", "WRITES WAIT", "ROUND TRIP", "LOCAL READS"]);
        for holder in &holders {
            let cells = [
                Some(holder.member.node_id.to_string()),
                Some(holder.member.region.clone()).filter(|region| !region.is_empty()),
                Some(holder.lease_text()),
                holder.is_awaited.map(|is_awaited| if is_awaited { "yes" } else { "no" }.to_owned()),
                holder.round_trip_ms.map(|ms| format!("{ms}ms")),
                holder.share_text(),
            ];
            rows.add_row(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
        }
        output.table(&rows)
    }

    /// The setting and the holders for programs.
    pub(super) fn to_json(&self) -> Value {
        let holder_json = |holder: &Holder<'_>| {
            let own = holder.local_reads();
            json!({
                "node_id": holder.member.node_id,
                "region": holder.member.region,
                "answers": holder.status.is_some(),
                "leads": holder.leads,
                "lease_ms": own.and_then(|own| own.lease_ms),
                "awaited": holder.is_awaited,
                "round_trip_ms": holder.round_trip_ms,
                "reads_by_lease": own.map(|own| own.reads_by_lease),
                "reads_by_read_index": own.map(|own| own.reads_by_read_index),
            })
        };
        json!({ "regions": self.regions, "holders": self.rows().iter().map(holder_json).collect::<Vec<_>>() })
    }
}

/// `node 4`, or `nodes 4, 5`.
pub(super) fn nodes_text(ids: impl Iterator<Item = u64>) -> String {
    let ids: Vec<String> = ids.map(|id| id.to_string()).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Node 1 leads in the north. Node 2 in the south has a lease, 3 there does not answer, and 4 in the west has none.
    pub(in crate::cluster) fn cluster(regions: &[&str], awaited: &[u64]) -> ClusterOverview {
        let places = [(1, "north", None), (2, "south", Some(150)), (3, "south", None), (4, "west", Some(60))];
        let members = places.map(|(node_id, region, round_trip_ms)| Member {
            node_id,
            region: region.to_owned(),
            round_trip_ms,
            ..Member::default()
        });
        let setting =
            LocalReads { regions: regions.iter().map(ToString::to_string).collect(), ..LocalReads::default() };
        let status = |node_id, state: State, own: LocalReads| StatusResponse {
            node_id,
            state: state.into(),
            members: members.to_vec(),
            local_reads: Some(own),
            ..StatusResponse::default()
        };
        let awaited = awaited.iter().map(|id| LeaseHolder { node_id: *id, applied_index: 7 }).collect();
        let leader = status(1, State::Leader, LocalReads { awaited, ..setting.clone() });
        let held = LocalReads { lease_ms: Some(2_460), reads_by_lease: 999, reads_by_read_index: 1, ..setting.clone() };
        let each = vec![
            Some(leader.clone()),
            Some(status(2, State::Learner, held)),
            None,
            Some(status(4, State::Learner, setting)),
        ];
        ClusterOverview::new(leader, each)
    }

    #[test]
    fn the_summary_says_whom_writes_wait_for() {
        for (regions, awaited, expected) in [
            (&[][..], &[][..], None),
            (&[], &[9], Some("local reads are off; writes wait for node 9")),
            (&["south"], &[2, 3], Some("local reads in south; writes wait for nodes 2, 3")),
            (&["east", "west"], &[], Some("local reads in east (no member is there), west; writes wait for no holder")),
        ] {
            assert_eq!(LeaseHolders::of(&cluster(regions, awaited)).summary().as_deref(), expected);
        }
    }

    #[test]
    fn a_deposed_leader_does_not_say_whom_writes_wait_for() {
        let old = cluster(&["south"], &[2]);
        let each = old.rows().map(|(_, status)| status.cloned()).collect();
        let view = ClusterOverview::new(StatusResponse { term: 1, ..old.asked().clone() }, each);
        let holders = LeaseHolders::of(&view);
        assert_eq!(holders.summary().as_deref(), Some("local reads in south; no leader says whom writes wait for"));
        assert_eq!(holders.to_json()["holders"][0]["awaited"], Value::Null);
    }

    #[test]
    fn holders_are_the_members_of_the_regions_and_those_that_are_still_awaited() {
        let view = cluster(&["north", "south"], &[2, 4]);
        let rows = LeaseHolders::of(&view).rows();
        let shown: Vec<_> = rows.iter().map(|it| (it.lease_text(), it.is_awaited, it.share_text())).collect();
        let expected = [
            ("none: it leads", false, None),
            ("2.4s", true, Some("99% of 1000")),
            ("no answer", false, None),
            ("none", true, None),
        ];
        assert_eq!(
            shown,
            expected.map(|(lease, waits, share)| (lease.to_owned(), Some(waits), share.map(str::to_owned)))
        );
        assert_eq!(LeaseHolders::of(&cluster(&["west"], &[])).rows().len(), 1);
    }
}

//! Sets the regions with local reads, whose nodes answer linearizable reads under a lease, without asking the leader.
//! Those nodes take and release their leases by themselves, when they apply the log entry.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use quorate_core::model::{Effect, Error, ErrorCode, LocalityName, limits};
use quorate_state_machine::ChangeReadLeases;

use super::ReadLeases;
use crate::Propose as _;
use crate::authors::authored;

impl ReadLeases {
    /// Replaces the regions whose nodes hold read leases; none ends local reads. Returns whether that changed anything.
    pub async fn set_local_reads(&self, regions: BTreeSet<LocalityName>, deadline: Instant) -> Result<bool, Error> {
        let unchanged = |error: Error| {
            Error { message: format!("nothing was changed: {}", error.message), ..error }.with_effect(Effect::None)
        };
        let refused = |code, why: String| Err(unchanged(Error::new(code, why)));
        if regions.len() > limits::LOCAL_READ_REGIONS {
            let (count, limit) = (regions.len(), limits::LOCAL_READ_REGIONS);
            return refused(ErrorCode::InvalidArgument, format!("{count} regions are named, but the limit is {limit}"));
        }
        self.node.read_index.catch_up(&self.node.applied, deadline).await.map_err(unchanged)?;
        let settings = Arc::clone(&self.node.settings.borrow());
        let table = self.table();
        // A region that has lost its last member does not stand in the way of a change to the others.
        let members = self.node.leader.members();
        let is_empty = |region: &&LocalityName| !members.iter().any(|id| settings.region_of(*id) == Some(*region));
        if let Some(region) = regions.difference(&table.regions).find(is_empty) {
            return refused(ErrorCode::WrongState, format!("no member is in region {region}; see `node.region`"));
        }
        let changed = table.regions != regions;
        let body = authored(settings.level, ChangeReadLeases::SetRegions { regions }.into());
        match self.node.proposer.propose(body, deadline).await?.outcome.refusal() {
            Some(refusal) => refused(ErrorCode::WrongState, format!("the cluster refused it: {refusal:?}")),
            None => Ok(changed),
        }
    }
}

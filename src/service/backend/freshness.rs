//! Copies the freshness that a request requires (zookies, a staleness bound, or full consistency) into its `Call`.
//!
//! Invariant: a call whose zookie names a state that a restore or a failback has lost is refused, whatever else the request
//! asks for. Every other zookie of this cluster, or of a copy's primary, becomes [`Call::at_least`], the oldest revision that the call may read.
//!
//! Zookies of other clusters are counted and, if the node is set to, refused here. That covers edges (Quorate's
//! sidecars): they forward every query with such a zookie to a node. A read-only copy refuses them in `store_state`.

use quorate_consistency::{Requirement, Zookie};
use quorate_convert::{RequiredFreshness, StalenessBound};
use quorate_core::model::{Error, ErrorCode, Revision};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::config::{DefaultConsistency, ForeignZookies};
use quorate_runtime::telemetry::METRICS;
use quorate_state_machine::Inclusion;

use super::Backend;
use super::zookie_origins::{PRIMARY_WAIT, ZookiePlace, behind_primary, refuse_discarded};
use crate::{Call, Services};

const FOREIGN: &str = "the request has a zookie of another cluster, and this cluster may lack the write that the zookie \
                       names (reads.foreign_zookies is refuse); send the request to the cluster that issued the zookie";

impl Services {
    /// Returns `call` with the required freshness, as far as that needs no store: [`Self::with_zookies`] must follow.
    pub fn with_freshness(&self, call: Call, required: &RequiredFreshness) -> Result<Call, Error> {
        let is_full_by_default = required.is_unspecified && self.default_consistency == DefaultConsistency::Full;
        let is_full_by_default = if Mutant::DefaultReadIsLocal.is_on() { false } else { is_full_by_default };
        let call = Call { staleness: required.staleness, is_full: required.is_full || is_full_by_default, ..call };
        let Some(zookies) = &required.zookies else { return Ok(call) };
        let lineage = self.backend.lineage()?;
        let own = zookies.newest().iter().find(|zookie| zookie.lineage == lineage);
        Ok(Call { at_least: own.map_or(Revision::ZERO, |zookie| zookie.revision), ..call })
    }

    /// Returns `call`, which has its store by now, with what its zookies demand of that store. A copy waits briefly for a
    /// zookie of its primary. A zookie of any other cluster asks for full consistency.
    pub async fn with_zookies(&self, call: Call, required: &RequiredFreshness) -> Result<Call, Error> {
        let Some(zookies) = &required.zookies else { return Ok(call) };
        let backend = &self.backend;
        let mut history = backend.zookie_history(call.store)?;
        let is_ahead =
            |zookie: &&Zookie| matches!(history.inclusion(zookie.lineage, zookie.revision), Inclusion::NotYet(_));
        if let Some(&zookie) = zookies.newest().iter().find(is_ahead) {
            let until = call.deadline.min(monotonic() + PRIMARY_WAIT);
            // Boxed, or this rare future would enlarge the future of every check.
            history = Box::pin(backend.await_primary(call.store, zookie, until)).await?;
        }
        zookies.all().try_for_each(|zookie| refuse_discarded(&history, zookie))?;
        let (mut at_least, mut has_other_cluster) = (Revision::ZERO, false);
        for &zookie in zookies.newest() {
            match backend.place_zookie(&history, zookie)? {
                ZookiePlace::Own => at_least = at_least.max(zookie.revision),
                ZookiePlace::Copied(revision) => at_least = at_least.max(revision),
                ZookiePlace::Ahead(position) => return Err(behind_primary(&history, zookie, position)),
                ZookiePlace::Foreign => has_other_cluster = true,
            }
        }
        let has_foreign = has_other_cluster || zookies.has_token_of_spicedb();
        if has_foreign {
            METRICS.foreign_zookies.inc();
            if self.foreign_zookies == ForeignZookies::Refuse {
                return Err(Error::new(ErrorCode::ForeignZookie, FOREIGN));
            }
        }
        let zookie_version = Some((call.store, history.version()));
        Ok(Call { at_least, is_full: call.is_full || has_foreign, has_other_cluster, zookie_version, ..call })
    }

    /// Waits until this node has applied the zookies of the call. Refuses a zookie that the cluster has not reached.
    pub async fn await_zookies(&self, call: Call) -> Result<(), Error> {
        self.backend.await_zookies(call).await
    }
}

impl Backend {
    pub(super) async fn await_zookies(&self, call: Call) -> Result<(), Error> {
        if call.at_least > Revision::ZERO {
            self.views()?.view(call.store, Requirement::AtLeastAsFresh(call.at_least), call.deadline).await?;
        }
        Ok(())
    }
}

/// Converts a staleness bound to a requirement on the view; `None` if there is no bound.
pub(super) fn staleness_requirement(bound: StalenessBound) -> Option<Requirement> {
    match bound {
        StalenessBound::None => None,
        StalenessBound::Within { bound, local_only } => Some(Requirement::MaxStaleness { bound, local_only }),
        StalenessBound::Lag(entries) => Some(Requirement::MaxLag(entries)),
    }
}

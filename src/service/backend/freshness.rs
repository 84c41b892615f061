//! Copies the freshness that a request requires (zookies, a staleness bound, or full consistency) into its `Call`.
//!
//! Invariant: a call whose zookie names a state that a restore has lost is refused, whatever else the request asks for.
//! Every other zookie of this cluster becomes [`Call::at_least`], the oldest revision that the call may read.
//!
//! Zookies of other clusters are counted and, if the node is set to, refused here. That covers edges (Quorate's
//! sidecars): they forward every query with such a zookie to a node. A read-only copy refuses them in `store_state`.

use quorate_consistency::Requirement;
use quorate_convert::{RequiredFreshness, StalenessBound};
use quorate_core::model::{Error, ErrorCode, Revision};
use quorate_core::mutant::Mutant;
use quorate_runtime::config::{DefaultConsistency, ForeignZookies};
use quorate_runtime::telemetry::METRICS;

use super::Backend;
use crate::consistency::LowerBound;
use crate::{Call, Services};

const FOREIGN: &str = "the request has a zookie of another cluster, and this cluster may lack the write that the zookie \
                       names (reads.foreign_zookies is refuse); send the request to the cluster that issued the zookie";

impl Services {
    /// Returns `call` with the required freshness. A zookie of another cluster asks for full consistency.
    pub fn with_freshness(&self, call: Call, required: &RequiredFreshness) -> Result<Call, Error> {
        let is_full_by_default = required.is_unspecified && self.default_consistency == DefaultConsistency::Full;
        let is_full_by_default = if Mutant::DefaultReadIsLocal.is_on() { false } else { is_full_by_default };
        let call = Call { staleness: required.staleness, is_full: required.is_full || is_full_by_default, ..call };
        let Some(zookies) = &required.zookies else { return Ok(call) };
        let views = self.backend.views()?;
        let LowerBound { revision, has_foreign, has_other_cluster } =
            LowerBound::of(zookies, |zookie| views.zookie_origin(zookie))?;
        if has_foreign {
            METRICS.foreign_zookies.inc();
            if self.foreign_zookies == ForeignZookies::Refuse {
                return Err(Error::new(ErrorCode::ForeignZookie, FOREIGN));
            }
        }
        Ok(Call {
            at_least: revision.unwrap_or_default(),
            is_full: call.is_full || has_foreign,
            has_other_cluster,
            ..call
        })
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

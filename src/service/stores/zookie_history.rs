//! Carries what a store knows about other clusters' zookies to a store that is filled from it.

use quorate_core::model::{Error, ErrorCode, Lineage, Revision, StoreId};
use quorate_state_machine::{CopyOrigin, IncludedHistory, LostZookies, ZookieHistory};
use quorate_wire::quorate::v1 as wire;

use super::StoreService;

/// The most items of each list in an origin. A cluster remembers as many of those that it replaces.
const MAX_ITEMS: usize = 2_000;
const MAX_ADDRESS_BYTES: usize = 1_024;

impl StoreService {
    /// `None` at a node that is no member yet.
    pub fn zookie_history(&self, store: StoreId) -> Result<Option<wire::ZookieHistory>, Error> {
        let Ok(views) = self.backend.views() else { return Ok(None) };
        let history = self.backend.zookie_history(store)?;
        let replaced = views.previous_clusters()?.into_iter().map(|previous| wire::IncludedHistory {
            lineage: previous.lineage.0,
            through: previous.through.index(),
            history_hash: 0,
        });
        let copied = history.included().into_iter().map(|(it, _)| wire::IncludedHistory {
            lineage: it.lineage.0,
            through: it.through.index(),
            history_hash: it.history_hash,
        });
        Ok(Some(wire::ZookieHistory {
            lineage: views.lineage().0,
            replaced: replaced.collect(),
            copied: copied.collect(),
            lost: lost_zookies(&history),
            promoted_at: history.promoted_at().map_or(0, Revision::index),
            is_following: history.is_following(),
        }))
    }
}

pub(crate) fn lost_zookies(history: &ZookieHistory) -> Vec<wire::LostZookies> {
    let range = |it: &LostZookies| wire::LostZookies {
        lineage: it.lineage.0,
        after: it.after.index(),
        through: it.through.index(),
    };
    history.lost().iter().map(range).collect()
}

/// The origin of a copy whose primary is in the cluster `primary`.
pub(super) fn to_origin(primary: Lineage, origin: wire::CopyOrigin) -> Result<CopyOrigin, Error> {
    let wire::CopyOrigin { addresses, included, lost } = origin;
    let is_text = addresses.len() <= MAX_ADDRESS_BYTES && !addresses.contains(char::is_control);
    if !is_text || included.len().max(lost.len()) > MAX_ITEMS {
        let message = format!(
            "an origin has one line of addresses of at most {MAX_ADDRESS_BYTES} bytes, and lists of at most {MAX_ITEMS} items"
        );
        return Err(Error::new(ErrorCode::InvalidArgument, message));
    }
    let included = included.into_iter().map(|it| IncludedHistory {
        lineage: Lineage(it.lineage),
        through: Revision::new(it.through),
        history_hash: it.history_hash,
    });
    let lost = lost.into_iter().map(|it| LostZookies {
        lineage: Lineage(it.lineage),
        after: Revision::new(it.after),
        through: Revision::new(it.through),
    });
    Ok(CopyOrigin { primary: Some((primary, addresses)), included: included.collect(), lost: lost.collect() })
}

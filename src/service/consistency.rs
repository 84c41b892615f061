//! Converts the consistency mode and the zookies of a request into a `Requirement`: how fresh the snapshot that answers
//! must be. Also handles zookies of other clusters, and zookies of writes that were lost in a restore.

use quorate_consistency::{Requirement, Zookie, ZookieOrigin};
use quorate_convert::{Consistency, ZookieList};
use quorate_core::model::{Error, ErrorCode, Revision};

/// The requirement on a view in a cluster whose relation to a zookie is `zookie_origin`.
///
/// A token of another cluster, or of a SpiceDB, says nothing about this one. If it is a lower bound, full
/// consistency satisfies whatever the client may have meant; an exact state is impossible. A token of the cluster
/// that this one was restored from, for a state that was lost then, is known to ask for more than there is.
pub(crate) fn requirement(
    consistency: &Consistency,
    zookie_origin: impl Fn(Zookie) -> Result<ZookieOrigin, Error>,
) -> Result<Requirement, Error> {
    match consistency {
        Consistency::MinimizeLatency => Ok(Requirement::MinimizeLatency),
        Consistency::FullyConsistent => Ok(Requirement::FullyConsistent),
        Consistency::AtLeastAsFresh(tokens) => {
            let LowerBound { revision, has_foreign } = LowerBound::of(&ZookieList::decode(tokens)?, zookie_origin)?;
            Ok(revision.filter(|_| !has_foreign).map_or(Requirement::FullyConsistent, Requirement::AtLeastAsFresh))
        }
        Consistency::AtExactSnapshot(token) => {
            ZookieList::refuse_several(token)?;
            let zookie = Zookie::decode(token)?;
            match zookie_origin(zookie)? {
                ZookieOrigin::Shared => Ok(Requirement::AtExactSnapshot(zookie.revision)),
                ZookieOrigin::Lost { through } => Err(lost(zookie, through)),
                ZookieOrigin::Foreign => {
                    const MESSAGE: &str = "this zookie is from another cluster, so it does not name a state of \
                                           this one; use at_least_as_fresh, or a zookie of this cluster";
                    Err(Error::new(ErrorCode::ForeignZookie, MESSAGE))
                }
            }
        }
    }
}

/// What the zookies of a request demand of this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LowerBound {
    /// The highest revision that they name in its history.
    pub(crate) revision: Option<Revision>,
    /// Whether one of them is from elsewhere.
    pub(crate) has_foreign: bool,
}

impl LowerBound {
    pub(crate) fn of(
        list: &ZookieList,
        zookie_origin: impl Fn(Zookie) -> Result<ZookieOrigin, Error>,
    ) -> Result<Self, Error> {
        let mut bound = Self { revision: None, has_foreign: list.has_token_of_spicedb() };
        for &zookie in list.newest() {
            match zookie_origin(zookie)? {
                ZookieOrigin::Shared => bound.revision = bound.revision.max(Some(zookie.revision)),
                ZookieOrigin::Foreign => bound.has_foreign = true,
                ZookieOrigin::Lost { through } => return Err(lost(zookie, through)),
            }
        }
        Ok(bound)
    }
}

/// The error for a zookie of a cluster that this one replaces, if the restore or recovery has not kept its state.
pub(crate) fn lost(zookie: Zookie, through: Revision) -> Error {
    let message = format!(
        "the zookie names revision {} of an earlier cluster, but this one was restored or recovered with that \
         cluster's history only up to {through}, so that state is lost. Read again without it, and use the new zookie",
        zookie.revision
    );
    Error::new(ErrorCode::ZookieFromFuture, message)
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Lineage, StoreId};

    use super::*;

    #[test]
    fn a_requirement_follows_the_mode_and_the_lineage() {
        let token = |lineage| {
            Zookie { lineage: Lineage(lineage), shard: 0, revision: Revision::new(5), store: StoreId::DEFAULT }.encode()
        };
        let own = token(1);
        let foreign = token(2);
        let lost = token(3);
        let spicedb = "GhUKEzE2OTM1NDA5NDAzNzMwNDU3Mjc=".to_owned();
        let zookie_origin = |zookie: Zookie| match zookie.lineage.0 {
            1 | 4 => Ok(ZookieOrigin::Shared),
            2 => Ok(ZookieOrigin::Foreign),
            _ => Ok(ZookieOrigin::Lost { through: Revision::new(4) }),
        };
        let restored =
            Zookie { lineage: Lineage(4), shard: 0, revision: Revision::new(9), store: StoreId::DEFAULT }.encode();
        let beside_own = |other: &str| Consistency::AtLeastAsFresh(format!("{other},{own}"));
        let cases = [
            (beside_own(&restored), Ok(Requirement::AtLeastAsFresh(Revision::new(9)))),
            (beside_own(&foreign), Ok(Requirement::FullyConsistent)),
            (beside_own(&spicedb), Ok(Requirement::FullyConsistent)),
            (beside_own(&format!("{foreign},{lost}")), Err(ErrorCode::ZookieFromFuture)),
            (Consistency::AtExactSnapshot(format!("{own},{own}")), Err(ErrorCode::InvalidZookie)),
            (Consistency::default(), Ok(Requirement::MinimizeLatency)),
            (Consistency::FullyConsistent, Ok(Requirement::FullyConsistent)),
            (Consistency::AtLeastAsFresh(own.clone()), Ok(Requirement::AtLeastAsFresh(Revision::new(5)))),
            (Consistency::AtLeastAsFresh(foreign.clone()), Ok(Requirement::FullyConsistent)),
            (Consistency::AtExactSnapshot(own), Ok(Requirement::AtExactSnapshot(Revision::new(5)))),
            (Consistency::AtExactSnapshot(foreign), Err(ErrorCode::ForeignZookie)),
            (Consistency::AtLeastAsFresh(lost.clone()), Err(ErrorCode::ZookieFromFuture)),
            (Consistency::AtExactSnapshot(lost), Err(ErrorCode::ZookieFromFuture)),
            (Consistency::AtLeastAsFresh(spicedb.clone()), Ok(Requirement::FullyConsistent)),
            (Consistency::AtExactSnapshot(spicedb), Err(ErrorCode::InvalidZookie)),
            (Consistency::AtLeastAsFresh("GhUKEzE2".to_owned()), Err(ErrorCode::InvalidZookie)),
            (Consistency::AtExactSnapshot(String::new()), Err(ErrorCode::InvalidZookie)),
        ];
        for (consistency, expected) in cases {
            let found = requirement(&consistency, zookie_origin).map_err(|error| error.code);
            assert_eq!(found, expected, "{consistency:?}");
        }
    }
}

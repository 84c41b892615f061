//! `quorate-consistency` and `quorate-zookie` in SpiceDB's protocol, whose messages have a consistency of their own.
//!
//! Invariant: the metadata only ever strengthens a request.

use quorate_core::model::{Error, ErrorCode};
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::{Consistency, ZedToken};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use crate::{Zookie, ZookieList, to_status};

const CONSISTENCY: &str = "quorate-consistency";
const ZOOKIE: &str = "quorate-zookie";

/// Whether the metadata asks for full consistency.
pub fn asks_for_full_consistency(metadata: &MetadataMap) -> Result<bool, Error> {
    match single(metadata, CONSISTENCY)? {
        None | Some("fast") => Ok(false),
        Some("full") => Ok(true),
        Some(_) => Err(Error::new(ErrorCode::InvalidArgument, format!("{CONSISTENCY} must be full or fast"))),
    }
}

/// What metadata demand that the consistency of a message cannot say beside its own demand. It matters only with local reads:
/// a holder of a read lease may lack a write that is not acknowledged yet, and a weaker read can return the zookie of that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExtraFreshness {
    /// A fully consistent answer must also be at least as fresh as this.
    pub zookie: Option<Zookie>,
    /// An exact state must be one that every later fully consistent read includes.
    pub is_full: bool,
}

impl ExtraFreshness {
    /// Reads the metadata of a request. What is malformed is refused elsewhere.
    #[must_use]
    pub fn from_metadata(metadata: &MetadataMap) -> Self {
        let is_full = asks_for_full_consistency(metadata).unwrap_or(false);
        let tokens = metadata.get_all(ZOOKIE).iter().filter_map(|value| value.to_str().ok());
        tokens.fold(Self { zookie: None, is_full }, Self::with_token)
    }

    /// The same, and at least as fresh as each zookie in `token`. The highest index stays, of whichever cluster: a node
    /// that lacks that index asks the leader, which satisfies any zookie.
    #[must_use]
    pub fn with_token(self, token: &str) -> Self {
        let list = ZookieList::decode(token).ok();
        let zookies = self.zookie.into_iter().chain(list.iter().flat_map(ZookieList::newest).copied());
        Self { zookie: zookies.max_by_key(|zookie| zookie.revision), ..self }
    }

    /// The same, and at least as fresh as `consistency` asks for, before that is replaced by full consistency.
    #[must_use]
    pub fn with_consistency(self, consistency: Option<&Consistency>) -> Self {
        match consistency.and_then(|consistency| consistency.requirement.as_ref()) {
            Some(Requirement::AtLeastAsFresh(token)) => self.with_token(&token.token),
            Some(
                Requirement::MinimizeLatency(_) | Requirement::FullyConsistent(_) | Requirement::AtExactSnapshot(_),
            )
            | None => self,
        }
    }

    /// Writes it into the metadata of a request. Nodes that ignore these names have no local reads.
    pub fn add_to(self, metadata: &mut MetadataMap) {
        if let Some(zookie) = self.zookie {
            metadata.insert(ZOOKIE, zookie.encode().parse().expect("a zookie is plain text"));
        }
        if self.is_full {
            metadata.insert(CONSISTENCY, MetadataValue::from_static("full"));
        }
    }
}

/// The request with what its metadata asks for in the consistency of its message, which is its `field`.
pub fn with_metadata_consistency<T>(
    mut request: Request<T>,
    field: fn(&mut T) -> &mut Option<Consistency>,
) -> Result<Request<T>, Status> {
    if let Some(asked) = from_metadata(request.metadata()).map_err(to_status)? {
        let own = field(request.get_mut()).as_ref().and_then(|own| own.requirement.as_ref());
        if matches!(own, Some(Requirement::AtExactSnapshot(_))) {
            let zookies = single(request.metadata(), ZOOKIE).map_err(to_status)?;
            ZookieList::refuse_several(zookies.unwrap_or_default()).map_err(to_status)?;
        }
        let extra =
            ExtraFreshness::from_metadata(request.metadata()).with_consistency(field(request.get_mut()).as_ref());
        strengthen(field(request.get_mut()), asked).map_err(to_status)?;
        extra.add_to(request.metadata_mut());
    }
    Ok(request)
}

/// Refuses malformed values of the two names, also for a call whose answer is the latest anyway.
pub fn check_consistency_metadata(metadata: &MetadataMap) -> Result<(), Error> {
    from_metadata(metadata).map(drop)
}

/// What the metadata asks for.
#[derive(Debug, Clone)]
enum MinimumState {
    Latest,
    AtLeast(ZookieList),
}

/// An empty value counts as none: clients send one before their first write.
fn single<'m>(metadata: &'m MetadataMap, name: &'static str) -> Result<Option<&'m str>, Error> {
    let mut values = metadata.get_all(name).iter().filter(|value| !value.is_empty());
    let Some(first) = values.next() else { return Ok(None) };
    let text = first.to_str().ok().filter(|_| values.next().is_none());
    text.map(Some)
        .ok_or_else(|| Error::new(ErrorCode::InvalidArgument, format!("{name} must be given once, as plain text")))
}

fn from_metadata(metadata: &MetadataMap) -> Result<Option<MinimumState>, Error> {
    let is_full = asks_for_full_consistency(metadata)?;
    match single(metadata, ZOOKIE)?.map(ZookieList::decode) {
        Some(Ok(list)) if !is_full && !list.newest().is_empty() => Ok(Some(MinimumState::AtLeast(list))),
        Some(Ok(_)) => Ok(Some(MinimumState::Latest)),
        Some(Err(error)) => Err(Error::new(ErrorCode::InvalidZookie, format!("{ZOOKIE}: {}", error.message))),
        None => Ok(is_full.then_some(MinimumState::Latest)),
    }
}

fn strengthen(consistency: &mut Option<Consistency>, asked: MinimumState) -> Result<(), Error> {
    const OLDER: &str = "at_exact_snapshot names an older state than quorate-zookie asks for; omit one of them";
    let at_least = |list: ZookieList| Requirement::AtLeastAsFresh(ZedToken { token: list.to_string() });
    let own = consistency.as_ref().map_or(Some(Requirement::MinimizeLatency(true)), |own| own.requirement.clone());
    let stronger = match (own, asked) {
        (Some(Requirement::MinimizeLatency(true)), MinimumState::Latest) => Requirement::FullyConsistent(true),
        (Some(Requirement::MinimizeLatency(true)), MinimumState::AtLeast(list)) => at_least(list),
        (Some(Requirement::AtLeastAsFresh(token)), asked) => {
            // Such a token is refused later, or means full consistency.
            let Some(own) = ZookieList::decode(&token.token).ok().filter(|own| !own.newest().is_empty()) else {
                return Ok(());
            };
            let both = match asked {
                MinimumState::AtLeast(list) => Some(own.join(list)),
                MinimumState::Latest => None,
            };
            // Two single zookies of different clusters mean full consistency, which nodes of any build understand.
            let both = both.filter(|both| both.sole().is_some() || both.is_several());
            both.map_or(Requirement::FullyConsistent(true), at_least)
        }
        (Some(Requirement::AtExactSnapshot(token)), MinimumState::AtLeast(list)) => {
            let is_older =
                |own: Zookie| list.sole().is_some_and(|it| own.lineage == it.lineage && own.revision < it.revision);
            let is_refused = Zookie::decode(&token.token).is_ok_and(is_older);
            return if is_refused { Err(Error::new(ErrorCode::InvalidArgument, OLDER)) } else { Ok(()) };
        }
        // It names one state, is as strong as can be, or is refused later.
        (
            Some(
                Requirement::AtExactSnapshot(_) | Requirement::FullyConsistent(_) | Requirement::MinimizeLatency(false),
            )
            | None,
            _,
        ) => return Ok(()),
    };
    *consistency = Some(Consistency { requirement: Some(stronger) });
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Revision, StoreId};

    use super::*;

    #[test]
    fn metadata_strengthens_and_never_weakens() {
        let token = |lineage, index| {
            Zookie { lineage, shard: 0, revision: Revision::new(index), store: StoreId::DEFAULT }.encode()
        };
        let fresh = |lineage, index| Some(Requirement::AtLeastAsFresh(ZedToken { token: token(lineage, index) }));
        let exact = |index| Some(Requirement::AtExactSnapshot(ZedToken { token: token(1, index) }));
        let full = || Some(Requirement::FullyConsistent(true));
        let seventh = token(1, 7);
        let [ours, mixed] = [1, 2].map(|lineage| format!("{}, {seventh}", token(lineage, 3)));
        let listed = |token: String| Some(Requirement::AtLeastAsFresh(ZedToken { token }));
        for (own, name, value, expected) in [
            (None, CONSISTENCY, "full", full()),
            (fresh(1, 5), CONSISTENCY, "full", full()),
            (full(), CONSISTENCY, "fast", full()),
            (exact(5), CONSISTENCY, "full", exact(5)),
            (None, CONSISTENCY, "nonsense", None),
            (None, ZOOKIE, seventh.as_str(), fresh(1, 7)),
            (fresh(1, 5), ZOOKIE, seventh.as_str(), fresh(1, 7)),
            (fresh(1, 9), ZOOKIE, seventh.as_str(), fresh(1, 9)),
            (fresh(2, 9), ZOOKIE, seventh.as_str(), full()),
            (full(), ZOOKIE, seventh.as_str(), full()),
            (exact(9), ZOOKIE, seventh.as_str(), exact(9)),
            (exact(5), ZOOKIE, seventh.as_str(), None),
            (full(), ZOOKIE, "nonsense", None),
            (None, ZOOKIE, ours.as_str(), fresh(1, 7)),
            (fresh(1, 9), ZOOKIE, ours.as_str(), fresh(1, 9)),
            (listed(ours.clone()), ZOOKIE, token(1, 5).as_str(), fresh(1, 7)),
            (fresh(1, 5), ZOOKIE, mixed.as_str(), listed(format!("{seventh},{}", token(2, 3)))),
            (exact(9), ZOOKIE, ours.as_str(), None),
            (fresh(1, 5), ZOOKIE, "", fresh(1, 5)),
            (fresh(1, 5), CONSISTENCY, "", fresh(1, 5)),
        ] {
            let mut request = Request::new(own.clone().map(|own| Consistency { requirement: Some(own) }));
            request.metadata_mut().insert(name, value.parse().expect("plain text"));
            let found = with_metadata_consistency(request, |consistency| consistency).ok();
            let found = found.map(|request| request.into_inner().and_then(|it| it.requirement).expect("it has one"));
            assert_eq!(found, expected, "{own:?} with {name}: {value}");
        }
    }

    #[test]
    fn full_consistency_keeps_the_highest_index_of_a_list() {
        let zookie =
            |lineage, index| Zookie { lineage, shard: 0, revision: Revision::new(index), store: StoreId::DEFAULT };
        let list = [zookie(1, 3), zookie(1, 9), zookie(2, 4)].map(|zookie| zookie.encode()).join(",");
        let mut metadata = MetadataMap::new();
        metadata.insert(ZOOKIE, list.parse().expect("plain text"));
        assert_eq!(ExtraFreshness::from_metadata(&metadata).zookie, Some(zookie(1, 9)));
    }
}

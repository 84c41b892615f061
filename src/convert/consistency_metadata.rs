//! `quorate-consistency` and `quorate-zookie` in SpiceDB's protocol, whose messages have a consistency of their own.
//!
//! Invariant: the metadata only ever strengthens a request.

use quorate_core::model::{Error, ErrorCode};
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::{Consistency, ZedToken};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use crate::{Zookie, ZookieError, to_status};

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
    /// Reads the metadata of a request. What is malformed is refused elsewhere, or means full consistency.
    #[must_use]
    pub fn from_metadata(metadata: &MetadataMap) -> Self {
        let is_full = asks_for_full_consistency(metadata).unwrap_or(false);
        let tokens = metadata.get_all(ZOOKIE).iter().filter_map(|value| value.to_str().ok());
        tokens.fold(Self { zookie: None, is_full }, Self::with_token)
    }

    /// The same, and at least as fresh as `token`. Of two zookies the higher index stays, of whichever cluster: a node that
    /// lacks that index asks the leader, which satisfies any zookie.
    #[must_use]
    pub fn with_token(self, token: &str) -> Self {
        let zookies = self.zookie.into_iter().chain(Zookie::decode(token).ok());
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
        let extra =
            ExtraFreshness::from_metadata(request.metadata()).with_consistency(field(request.get_mut()).as_ref());
        strengthen(field(request.get_mut()), asked).map_err(to_status)?;
        extra.add_to(request.metadata_mut());
    }
    Ok(request)
}

/// What the metadata asks for.
#[derive(Debug, Clone, Copy)]
enum MinimumState {
    Latest,
    AtLeast(Zookie),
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
    match single(metadata, ZOOKIE)?.map(Zookie::decode) {
        Some(Ok(zookie)) if !is_full => Ok(Some(MinimumState::AtLeast(zookie))),
        Some(Ok(_) | Err(ZookieError::OfSpicedb)) => Ok(Some(MinimumState::Latest)),
        Some(Err(error)) => Err(Error::new(ErrorCode::InvalidZookie, format!("{ZOOKIE}: {error}"))),
        None => Ok(is_full.then_some(MinimumState::Latest)),
    }
}

fn strengthen(consistency: &mut Option<Consistency>, asked: MinimumState) -> Result<(), Error> {
    const OLDER: &str = "at_exact_snapshot names an older state than quorate-zookie asks for; omit one of them";
    let at_least = |zookie: Zookie| Requirement::AtLeastAsFresh(ZedToken { token: zookie.encode() });
    let own = consistency.as_ref().map_or(Some(Requirement::MinimizeLatency(true)), |own| own.requirement.clone());
    let stronger = match (own, asked) {
        (Some(Requirement::MinimizeLatency(true)), MinimumState::Latest) => Requirement::FullyConsistent(true),
        (Some(Requirement::MinimizeLatency(true)), MinimumState::AtLeast(zookie)) => at_least(zookie),
        (Some(Requirement::AtLeastAsFresh(token)), _) => match (Zookie::decode(&token.token), asked) {
            (Ok(own), MinimumState::AtLeast(zookie)) if own.lineage == zookie.lineage => {
                at_least(if own.revision < zookie.revision { zookie } else { own })
            }
            (Ok(_), _) => Requirement::FullyConsistent(true),
            // Such a token is refused later, or means full consistency.
            (Err(_), _) => return Ok(()),
        },
        (Some(Requirement::AtExactSnapshot(token)), MinimumState::AtLeast(zookie)) => {
            let is_older = |own: Zookie| own.lineage == zookie.lineage && own.revision < zookie.revision;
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
}

//! Determines how fresh the answer to a request must be, by combining the consistency field of the message, the
//! `quorate-…` headers and all zookies. Nodes and edges use this for every protocol.
//!
//! Invariant: no part of a request is dropped because another part is stricter. `fully_consistent` with a zookie still has
//! that zookie: after a restore, the latest state can lack the revocation that the zookie names.

use quorate_core::model::{Error, ErrorCode};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::metadata;
use tonic::Request;
use tonic::codegen::http::{HeaderMap, HeaderName};
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::{StalenessBound, ZookieList};

static CONSISTENCY_HEADER: HeaderName = HeaderName::from_static(metadata::CONSISTENCY);
static ZOOKIE_HEADER: HeaderName = HeaderName::from_static(metadata::ZOOKIE);

/// The consistency mode of a read. The default is the weakest mode, which other parts of a request can strengthen.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Consistency {
    /// The state that this node has.
    #[default]
    MinimizeLatency,
    /// Everything acknowledged before the request began.
    FullyConsistent,
    /// Everything up to this token, or up to each of several with commas between them.
    AtLeastAsFresh(String),
    AtExactSnapshot(String),
}

/// Converts the consistency of a message; if absent, it is the weakest mode. A requirement set to false is meaningless and
/// refused, as in SpiceDB.
pub fn to_consistency(consistency: Option<wire::Consistency>) -> Result<Consistency, Error> {
    const EMPTY: &str = "the token is empty; where there is none yet, ask for fully_consistent";
    let invalid = |message: &str| Err(Error::new(ErrorCode::InvalidArgument, message));
    let Some(consistency) = consistency else { return Ok(Consistency::default()) };
    match consistency.requirement {
        Some(Requirement::MinimizeLatency(true)) => Ok(Consistency::MinimizeLatency),
        Some(Requirement::FullyConsistent(true)) => Ok(Consistency::FullyConsistent),
        // An empty token comes from content that was stored before it had any.
        Some(Requirement::AtLeastAsFresh(given) | Requirement::AtExactSnapshot(given)) if given.token.is_empty() => {
            Err(Error::new(ErrorCode::InvalidZookie, EMPTY))
        }
        Some(Requirement::AtLeastAsFresh(given)) => Ok(Consistency::AtLeastAsFresh(given.token)),
        Some(Requirement::AtExactSnapshot(given)) => Ok(Consistency::AtExactSnapshot(given.token)),
        Some(Requirement::MinimizeLatency(false) | Requirement::FullyConsistent(false)) => {
            invalid("a consistency requirement cannot be false; set the one that you need to true")
        }
        None => invalid("consistency has no requirement; set one, or leave consistency out"),
    }
}

/// The consistency as a field of a message.
pub fn from_consistency(consistency: Consistency) -> wire::Consistency {
    let requirement = match consistency {
        Consistency::MinimizeLatency => Requirement::MinimizeLatency(true),
        Consistency::FullyConsistent => Requirement::FullyConsistent(true),
        Consistency::AtLeastAsFresh(token) => Requirement::AtLeastAsFresh(wire::ZedToken { token }),
        Consistency::AtExactSnapshot(token) => Requirement::AtExactSnapshot(wire::ZedToken { token }),
    };
    wire::Consistency { requirement: Some(requirement) }
}

/// Everything that one request demands of the freshness of its answer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RequiredFreshness {
    /// The strictest mode that any part of the request asks for. A cursor is valid only with the mode of its first page.
    pub consistency: Consistency,
    /// Every zookie that the answer must include, whatever the mode.
    pub zookies: Option<ZookieList>,
    /// Whether the headers ask for full consistency. An exact state must then be one that every later fully consistent
    /// read includes, which matters only with local reads.
    pub is_full: bool,
    /// The greatest age or lag of the state.
    pub staleness: StalenessBound,
    /// Whether no part of the request names a consistency. A node then reads linearizably, and an edge from its replica.
    pub is_unspecified: bool,
}

impl RequiredFreshness {
    /// Combines the mode in the message of a request, if it has one, with its headers.
    pub fn resolve(own: Option<Consistency>, metadata: &MetadataMap) -> Result<Self, Error> {
        let no_headers = MetadataMap::new();
        let metadata = if has_own_names(metadata.as_ref()) { metadata } else { &no_headers };
        let mode = single(metadata.as_ref(), &CONSISTENCY_HEADER)?;
        let is_full = match mode {
            None | Some("fast") => false,
            Some("full") => true,
            Some(_) => {
                return Err(Error::new(
                    ErrorCode::InvalidArgument,
                    format!("{} must be full or fast", metadata::CONSISTENCY),
                ));
            }
        };
        let header = single(metadata.as_ref(), &ZOOKIE_HEADER)?;
        let named = header.map(ZookieList::decode).transpose();
        let named =
            named.map_err(|error| Error::new(error.code, format!("{}: {}", metadata::ZOOKIE, error.message)))?;
        let staleness = StalenessBound::from_metadata(metadata)?;
        let is_unspecified = own.is_none() && mode.is_none() && header.is_none() && staleness == StalenessBound::None;
        let own = own.unwrap_or_default();
        let zookies = match &own {
            Consistency::AtLeastAsFresh(tokens) => {
                Some(named.into_iter().fold(ZookieList::decode(tokens)?, ZookieList::join))
            }
            Consistency::AtExactSnapshot(_) => {
                ZookieList::refuse_several(header.unwrap_or_default()).map(|()| named)?
            }
            Consistency::MinimizeLatency | Consistency::FullyConsistent => named,
        };
        let consistency = match (own, &zookies) {
            (own @ (Consistency::AtExactSnapshot(_) | Consistency::FullyConsistent), _) => own,
            (_, _) if is_full => Consistency::FullyConsistent,
            (_, Some(all)) if header.is_some() => Consistency::AtLeastAsFresh(all.to_string()),
            (own, _) => own,
        };
        Ok(Self { consistency, zookies, is_full, staleness, is_unspecified })
    }

    /// The same for a request whose message has no mode.
    pub fn of_metadata(metadata: &MetadataMap) -> Result<Self, Error> {
        Self::resolve(None, metadata)
    }

    /// The same for a message of SpiceDB's protocol, whose `field` then has the resolved mode.
    pub fn of_request<T>(
        request: &mut Request<T>,
        field: fn(&mut T) -> &mut Option<wire::Consistency>,
    ) -> Result<Self, Error> {
        let own = field(request.get_mut()).take().map(|own| to_consistency(Some(own))).transpose()?;
        let resolved = Self::resolve(own, request.metadata())?;
        *field(request.get_mut()) = Some(from_consistency(resolved.consistency.clone()));
        Ok(resolved)
    }

    /// Adds the zookies and full consistency to the headers of another request, so that they hold whatever mode its message has.
    pub fn add_to(&self, metadata: &mut MetadataMap) {
        if let Some(zookies) = &self.zookies {
            metadata.insert(metadata::ZOOKIE, zookies.to_header().parse().expect("a decoded token is plain text"));
        }
        if self.is_full {
            metadata.insert(metadata::CONSISTENCY, MetadataValue::from_static("full"));
        }
    }
}

/// Whether any name has Quorate's prefix. Most requests have none, and then need no search for each name.
pub fn has_own_names(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| name.as_str().starts_with(metadata::PREFIX))
}

/// An empty value counts as none: clients send one before their first write.
fn single<'m>(headers: &'m HeaderMap, name: &HeaderName) -> Result<Option<&'m str>, Error> {
    let mut values = headers.get_all(name).iter().filter(|value| !value.is_empty());
    let Some(first) = values.next() else { return Ok(None) };
    let text = first.to_str().ok().filter(|_| values.next().is_none());
    text.map(Some)
        .ok_or_else(|| Error::new(ErrorCode::InvalidArgument, format!("{name} must be given once, as plain text")))
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Lineage, Revision, StoreId};

    use super::*;
    use crate::Zookie;

    fn token(lineage: u64, index: u64) -> String {
        Zookie { lineage: Lineage(lineage), shard: 0, revision: Revision::new(index), store: StoreId::DEFAULT }.encode()
    }

    #[test]
    fn consistency_has_one_requirement_that_is_true() {
        let token = || wire::ZedToken { token: "t".to_owned() };
        let cases = [
            (Some(Requirement::MinimizeLatency(true)), Ok(Consistency::MinimizeLatency)),
            (Some(Requirement::FullyConsistent(true)), Ok(Consistency::FullyConsistent)),
            (Some(Requirement::AtLeastAsFresh(token())), Ok(Consistency::AtLeastAsFresh("t".to_owned()))),
            (Some(Requirement::AtExactSnapshot(token())), Ok(Consistency::AtExactSnapshot("t".to_owned()))),
            (Some(Requirement::AtLeastAsFresh(wire::ZedToken::default())), Err(ErrorCode::InvalidZookie)),
            (Some(Requirement::AtExactSnapshot(wire::ZedToken::default())), Err(ErrorCode::InvalidZookie)),
            (Some(Requirement::MinimizeLatency(false)), Err(ErrorCode::InvalidArgument)),
            (Some(Requirement::FullyConsistent(false)), Err(ErrorCode::InvalidArgument)),
            (None, Err(ErrorCode::InvalidArgument)),
        ];
        for (requirement, expected) in cases {
            let found = to_consistency(Some(wire::Consistency { requirement })).map_err(|error| error.code);
            assert_eq!(found, expected);
        }
        assert_eq!(to_consistency(None), Ok(Consistency::MinimizeLatency));
    }

    #[test]
    fn a_mode_a_zookie_or_a_bound_names_a_consistency() {
        let zookie = token(1, 5);
        for (name, value, is_unspecified) in [
            ("quorate-store", "notes", true),
            ("quorate-consistency", "", true),
            ("quorate-zookie", "", true),
            ("quorate-local-only", "false", true),
            ("quorate-consistency", "fast", false),
            ("quorate-zookie", zookie.as_str(), false),
            ("quorate-max-staleness", "1s", false),
            ("quorate-max-lag", "5", false),
        ] {
            let mut metadata = MetadataMap::new();
            metadata.insert(name, value.parse().expect("plain text"));
            let with = |own| RequiredFreshness::resolve(own, &metadata).expect("valid").is_unspecified;
            assert_eq!(
                (with(None), with(Some(Consistency::MinimizeLatency))),
                (is_unspecified, false),
                "{name}: {value}"
            );
        }
    }

    #[test]
    fn headers_only_strengthen_the_mode_and_no_zookie_is_dropped() {
        use Consistency::{AtExactSnapshot, AtLeastAsFresh, FullyConsistent as Full, MinimizeLatency as Fast};
        let [five, seven, nine, other] = [token(1, 5), token(1, 7), token(1, 9), token(2, 3)];
        let [ours, mixed] = [format!("{}, {seven}", token(1, 3)), format!("{other}, {seven}")];
        let (seven_and_other, other_and_seven) = (format!("{seven},{other}"), format!("{other},{seven}"));
        let fresh = |tokens: &str| AtLeastAsFresh(tokens.to_owned());
        let exact = || AtExactSnapshot(nine.clone());
        type Resolved<'a> = Option<(Consistency, &'a str)>;
        let cases: Vec<(Consistency, &'static str, &str, Resolved<'_>)> = vec![
            (Fast, "quorate-consistency", "full", Some((Full, ""))),
            (fresh(&five), "quorate-consistency", "full", Some((Full, &five))),
            (fresh(&mixed), "quorate-consistency", "full", Some((Full, &other_and_seven))),
            (fresh("nonsense"), "quorate-consistency", "full", None),
            (Full, "quorate-consistency", "fast", Some((Full, ""))),
            (exact(), "quorate-consistency", "full", Some((exact(), ""))),
            (Fast, "quorate-consistency", "nonsense", None),
            (Fast, "quorate-zookie", &seven, Some((fresh(&seven), &seven))),
            (fresh(&five), "quorate-zookie", &seven, Some((fresh(&seven), &seven))),
            (fresh(&nine), "quorate-zookie", &seven, Some((fresh(&nine), &nine))),
            (fresh(&other), "quorate-zookie", &seven, Some((fresh(&other_and_seven), &other_and_seven))),
            (Full, "quorate-zookie", &seven, Some((Full, &seven))),
            (Full, "quorate-zookie", &mixed, Some((Full, &other_and_seven))),
            (exact(), "quorate-zookie", &seven, Some((exact(), &seven))),
            (Full, "quorate-zookie", "nonsense", None),
            (Fast, "quorate-zookie", &ours, Some((fresh(&seven), &seven))),
            (fresh(&nine), "quorate-zookie", &ours, Some((fresh(&nine), &nine))),
            (fresh(&ours), "quorate-zookie", &five, Some((fresh(&seven), &seven))),
            (fresh(&five), "quorate-zookie", &mixed, Some((fresh(&seven_and_other), &seven_and_other))),
            (exact(), "quorate-zookie", &ours, None),
            (fresh(&ours), "quorate-zookie", "", Some((fresh(&ours), &seven))),
            (fresh(&five), "quorate-consistency", "", Some((fresh(&five), &five))),
        ];
        for (own, name, value, expected) in cases {
            let mut metadata = MetadataMap::new();
            metadata.insert(name, value.parse().expect("plain text"));
            let found = RequiredFreshness::resolve(Some(own.clone()), &metadata).ok();
            let shown =
                found.clone().map(|it| (it.consistency, it.zookies.map(|it| it.to_string()).unwrap_or_default()));
            assert_eq!(
                shown,
                expected.map(|(mode, zookies)| (mode, zookies.to_owned())),
                "{own:?} with {name}: {value}"
            );
            // As an edge forwards it.
            let Some(found) = found else { continue };
            let mut forwarded = MetadataMap::new();
            found.add_to(&mut forwarded);
            let arrived = RequiredFreshness::resolve(Some(Full), &forwarded).expect("valid");
            assert_eq!((arrived.zookies, arrived.is_full), (found.zookies, found.is_full));
        }
    }
}

//! The flags that choose the consistency of a read (how fresh the answer must be), and their conversion for requests.

use clap::ValueEnum;
use quorate_convert::RequiredFreshness;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::{Consistency, ZedToken};
use quorate_wire::metadata;
use tonic::Request;
use tonic::metadata::MetadataMap;

use crate::connection::ConnectionArgs;
use crate::failure::Failure;
use crate::output::note;
use crate::past::PastArgs;

/// The consistency of a read.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ConsistencyArgs {
    /// How fresh the answer must be [default: full, or fresh when a zookie is given; at an edge, its own copy]
    #[arg(long, value_enum, value_name = "MODE", help_heading = "Consistency")]
    #[arg(requires_if("fresh", "zookie"), requires_if("exact", "zookie"), conflicts_with = "at")]
    consistency: Option<ConsistencyMode>,
    /// Zookie of the write to include (fresh), or of the state to read (exact)
    #[arg(long, value_name = "ZOOKIE", value_parser = parse_zookie, conflicts_with = "at", help_heading = "Consistency")]
    zookie: Option<String>,
    #[command(flatten)]
    time: PastArgs,
    /// Query exactly the state of --zookie, ignoring minimum consistency levels (floors); needs a key of the scope audit
    #[arg(long, requires = "zookie", help_heading = "Point-in-time queries")]
    past: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ConsistencyMode {
    /// Includes every write acknowledged before now
    Full,
    /// The node's own state, if it is recent enough (by default, at most 10 s old)
    Minimize,
    /// At the zookie or later
    Fresh,
    /// At exactly the zookie
    Exact,
}

/// Parses a zookie from a response. Refuses an empty one, which an unset variable leaves behind: without a zookie, the
/// read would have another consistency.
pub fn parse_zookie(text: &str) -> Result<String, String> {
    match bare_zookie(text) {
        "" => Err("it is empty; writes, checks and lists print zookies".to_owned()),
        token => Ok(token.to_owned()),
    }
}

/// The zookie in `text`, which may be the whole line that a command printed: `zookie: AYyB…`.
pub fn bare_zookie(text: &str) -> &str {
    let text = text.trim();
    text.strip_prefix("zookie:").map_or(text, str::trim_start)
}

impl ConsistencyArgs {
    /// Prepares `connection` for the query, if that is about the past.
    pub async fn ask(&self, connection: &ConnectionArgs) -> Result<ConnectionArgs, Failure> {
        self.time.ask(connection, self.zookie.as_deref().filter(|_| self.is_of_past_zookie())).await
    }

    fn is_of_past_zookie(&self) -> bool {
        self.zookie.is_some() && (self.past || self.time.has_backup())
    }

    /// The flags in the wire format; without any, full consistency.
    pub fn to_wire_or_full(&self) -> Result<Consistency, Failure> {
        Ok(self.to_wire()?.unwrap_or_else(fully_consistent))
    }

    /// Converts the flags to the wire format; without any, the server's default applies.
    pub fn to_wire(&self) -> Result<Option<Consistency>, Failure> {
        let token = || self.zookie.clone().map(|token| ZedToken { token });
        let missing = || Failure::usage("--consistency fresh and exact need --zookie");
        let requirement = match self.consistency {
            None | Some(ConsistencyMode::Exact) if self.is_of_past_zookie() => {
                Requirement::AtExactSnapshot(token().ok_or_else(missing)?)
            }
            Some(_) if self.is_of_past_zookie() => {
                return Err(Failure::usage("--past and --backup ask about exactly the zookie; omit --consistency"));
            }
            Some(ConsistencyMode::Full | ConsistencyMode::Minimize) if self.zookie.is_some() => {
                return Err(Failure::usage("--zookie needs --consistency fresh or exact"));
            }
            Some(ConsistencyMode::Full) => Requirement::FullyConsistent(true),
            Some(ConsistencyMode::Minimize) => Requirement::MinimizeLatency(true),
            Some(ConsistencyMode::Fresh) => Requirement::AtLeastAsFresh(token().ok_or_else(missing)?),
            Some(ConsistencyMode::Exact) => Requirement::AtExactSnapshot(token().ok_or_else(missing)?),
            None => return Ok(self.zookie.as_deref().map(at_least)),
        };
        Ok(Some(Consistency { requirement: Some(requirement) }))
    }
}

/// The consistency that sees every write.
pub fn fully_consistent() -> Consistency {
    Consistency { requirement: Some(Requirement::FullyConsistent(true)) }
}

/// The zookie of the state that an export has, from the metadata of its answer. Only Quorate reports it.
pub fn exported_at(metadata: &MetadataMap) -> Option<String> {
    Some(metadata.get(metadata::EXPORTED_AT)?.to_str().ok()?.to_owned())
}

/// The consistency of a command that asks in several requests: all have the state of the first, unless a floor forbids that.
#[derive(Debug)]
pub struct BatchConsistency {
    asked: Option<Consistency>,
    current: Option<Consistency>,
    is_under_floor: bool,
}

impl BatchConsistency {
    /// Begins with the consistency that the user asked for.
    pub fn new(asked: Option<Consistency>) -> Self {
        Self { current: asked.clone(), asked, is_under_floor: false }
    }

    /// That of the next request.
    pub fn to_wire(&self) -> Option<Consistency> {
        self.current.clone()
    }

    /// The next request. With local reads, a fully consistent check is answered before its state is stable, if it has read
    /// nothing that is new. So further checks of that state ask for full consistency too, and wait until it is.
    pub fn request<T>(&self, mut request: Request<T>) -> Request<T> {
        let is_full =
            self.asked.as_ref().is_none_or(|asked| *asked == fully_consistent()) && self.current != self.asked;
        RequiredFreshness { is_full, ..RequiredFreshness::default() }.add_to(request.metadata_mut());
        request
    }

    /// Keeps further requests at the state of this answer.
    pub fn pin(&mut self, token: &str) {
        if !self.is_under_floor {
            self.current = Some(exactly(token));
        }
    }

    /// Gives up the pinned state if a floor has refused it, and tells the user. Returns whether to repeat the request.
    pub fn unpin(&mut self, failure: &Failure) -> bool {
        if failure.reason() != Some("BELOW_FLOOR") || self.current == self.asked {
            return false;
        }
        note("note: a floor forbids staying at one revision, so further answers may be of later ones");
        self.current = self.asked.clone();
        self.is_under_floor = true;
        true
    }
}

/// Requires exactly the state of `token`.
pub fn exactly(token: &str) -> Consistency {
    Consistency { requirement: Some(Requirement::AtExactSnapshot(ZedToken { token: token.to_owned() })) }
}

/// Requires the state of `token`, or a later one.
pub fn at_least(token: &str) -> Consistency {
    Consistency { requirement: Some(Requirement::AtLeastAsFresh(ZedToken { token: token.to_owned() })) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Exit;

    fn requirement(consistency: Option<ConsistencyMode>, zookie: Option<&str>) -> Result<Option<Requirement>, Exit> {
        let args = ConsistencyArgs { consistency, zookie: zookie.map(str::to_owned), ..ConsistencyArgs::default() };
        args.to_wire().map(|named| named?.requirement).map_err(|failure| failure.exit())
    }

    #[test]
    fn flags_become_the_requirement() {
        let token = || ZedToken { token: "z".to_owned() };
        for (mode, zookie, expected) in [
            (None, Some("z"), Requirement::AtLeastAsFresh(token())),
            (Some(ConsistencyMode::Full), None, Requirement::FullyConsistent(true)),
            (Some(ConsistencyMode::Minimize), None, Requirement::MinimizeLatency(true)),
            (Some(ConsistencyMode::Fresh), Some("z"), Requirement::AtLeastAsFresh(token())),
            (Some(ConsistencyMode::Exact), Some("z"), Requirement::AtExactSnapshot(token())),
        ] {
            assert_eq!(requirement(mode, zookie), Ok(Some(expected)));
        }
        assert_eq!(requirement(None, None), Ok(None), "the server's default");
    }

    #[test]
    fn a_zookie_may_be_given_as_it_was_printed() {
        for same in ["AYyB", " AYyB\n", "zookie: AYyB"] {
            assert_eq!(parse_zookie(same).as_deref(), Ok("AYyB"));
        }
        for empty in ["", " ", "zookie: "] {
            parse_zookie(empty).expect_err("an unset variable");
        }
    }

    #[test]
    fn flags_that_contradict_each_other_are_refused() {
        for (mode, zookie) in [
            (ConsistencyMode::Fresh, None),
            (ConsistencyMode::Exact, None),
            (ConsistencyMode::Full, Some("z")),
            (ConsistencyMode::Minimize, Some("z")),
        ] {
            assert_eq!(requirement(Some(mode), zookie), Err(Exit::Usage), "{mode:?}");
        }
    }
}

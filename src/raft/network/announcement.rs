//! The announcement that a node sends with every message and every reply: the feature levels that its binary supports,
//! and its locality (region and zone).

use quorate_core::model::{Locality, LocalityName};
use quorate_state_machine::{FeatureLevel, SupportedLevels};
use quorate_wire::quorate::peer::Announcement as Message;

/// Why a peer is refused that does not support [`FeatureLevel::OLDEST_SERVED`], and the remedy.
pub(super) const TOO_OLD: &str =
    "runs version 1.4 or earlier: stop all nodes and start the new version on each, or upgrade to 1.7.0 first";

/// What a node announces about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcement {
    /// The feature levels that its binary supports.
    pub levels: SupportedLevels,
    /// Its locality, as its operator set it.
    pub locality: Locality,
}

impl Announcement {
    /// The announcement of a node that sends none, because its version does not know levels.
    pub fn none() -> Self {
        Self { levels: SupportedLevels::UNANNOUNCED, locality: Locality::default() }
    }

    /// Whether this node refuses the messages and replies of a peer. Replies matter too: an old node votes for any candidate,
    /// which would then raise the level, and so stop all old nodes. A node that a test makes old itself refuses no peer.
    pub(super) fn refuses(&self, peer: Option<&Message>) -> bool {
        let oldest = FeatureLevel::OLDEST_SERVED;
        self.levels.highest >= oldest && peer.is_some_and(|peer| peer.highest_level < oldest.number())
    }

    pub(super) fn to_message(&self) -> Message {
        let text = |name: &Option<LocalityName>| name.as_ref().map_or_else(String::new, ToString::to_string);
        Message {
            lowest_level: self.levels.lowest.number(),
            highest_level: self.levels.highest.number(),
            region: text(&self.locality.region),
            zone: text(&self.locality.zone),
            clock_ms: 0,
            clock_jump_ms: 0,
            clock_jump_age_ms: 0,
            below_reserve: false,
            commit_may_wait: false,
            process: 0,
        }
    }

    /// Reads another node's announcement. An invalid name counts as absent.
    pub(super) fn from_message(message: Option<&Message>) -> Self {
        let Some(message) = message else { return Self::none() };
        let lowest = FeatureLevel::new(message.lowest_level);
        let highest = FeatureLevel::new(message.highest_level);
        let name = |text: &str| LocalityName::new(text).ok();
        Self {
            levels: SupportedLevels { lowest, highest },
            locality: Locality { region: name(&message.region), zone: name(&message.zone) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announcement_arrives_as_it_was_made() {
        let locality_name = |name| Some(LocalityName::new(name).unwrap());
        for (region, zone) in
            [(None, None), (locality_name("north"), locality_name("n-1")), (None, locality_name("n-1"))]
        {
            let levels = SupportedLevels { lowest: FeatureLevel::new(2), highest: FeatureLevel::new(7) };
            let made = Announcement { levels, locality: Locality { region, zone } };
            assert_eq!(Announcement::from_message(Some(&made.to_message())), made);
        }
    }

    #[test]
    fn only_peers_below_the_oldest_served_level_are_refused() {
        let ours = Announcement { levels: SupportedLevels::OURS, ..Announcement::none() };
        let is_refused = |highest_level| ours.refuses(Some(&Message { highest_level, ..ours.to_message() }));
        assert_eq!([2, 15, 16, 17].map(is_refused), [true, true, false, false]);
    }

    #[test]
    fn an_empty_or_malformed_announcement_promises_the_lowest_level() {
        assert_eq!(Announcement::from_message(None), Announcement::none());
        assert!(SupportedLevels::UNANNOUNCED.include(FeatureLevel::FIRST));
        assert!(!SupportedLevels::UNANNOUNCED.include(FeatureLevel::LOCALITIES));
        let odd = Message { region: "no such place".into(), zone: "x".repeat(5000), ..Message::default() };
        let taken = Announcement::from_message(Some(&odd));
        assert!(taken.locality.is_empty());
        assert!(!taken.levels.include(FeatureLevel::FIRST), "it supports no level at all");
    }
}

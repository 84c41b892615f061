//! The announcement that a node sends with every message and every reply: the feature levels that its binary supports,
//! and its locality (region and zone).

use quorate_core::model::{Locality, LocalityName};
use quorate_state_machine::{FeatureLevel, SupportedLevels};
use quorate_wire::quorate::peer::Announcement as Message;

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

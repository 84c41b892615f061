//! The modes (off, shadow, enforce) for moving an application from another authorization system to Quorate. The mode
//! says whose decision counts at an enforcement point, such as an edge. It is set for each resource type, and for a
//! share of the subjects at a time. The choice is a pure function, so every enforcement point makes the same one.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::schema_version::rollout_bucket;
use super::{Error, ErrorCode, ObjectRef, Revision, RolloutShare, TypeName};

/// How the decision of an enforcement point is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EnforcementMode {
    /// Not at all: another system decides.
    Off,
    /// Another system decides, and its decision is compared with the one of this system.
    Shadow,
    Enforce,
}

impl EnforcementMode {
    pub const ALL: [(Self, &str); 3] = [(Self::Off, "off"), (Self::Shadow, "shadow"), (Self::Enforce, "enforce")];

    /// The previous mode in a migration from another system.
    fn before(self) -> Self {
        match self {
            Self::Off | Self::Shadow => Self::Off,
            Self::Enforce => Self::Shadow,
        }
    }
}

impl fmt::Display for EnforcementMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::ALL.iter().find(|(mode, _)| mode == self).map_or("", |(_, name)| name);
        f.write_str(name)
    }
}

impl FromStr for EnforcementMode {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let found = Self::ALL.iter().find(|(_, name)| *name == text).map(|(mode, _)| *mode);
        found.ok_or_else(|| Error::new(ErrorCode::InvalidArgument, "the mode must be off, shadow or enforce"))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TypeEnforcementMode {
    pub mode: EnforcementMode,
    /// The share of the subjects in this mode. The others are in the mode before it: shadow for enforce, off for
    /// shadow.
    pub share: RolloutShare,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EnforcementModes {
    /// The entry that changed the modes last; zero where none did.
    pub since: Revision,
    /// The modes by resource type. Types that are not listed are enforced.
    pub by_type: BTreeMap<TypeName, TypeEnforcementMode>,
}

impl EnforcementModes {
    /// The mode for a resource type and a subject.
    pub fn of(&self, resource_type: &TypeName, subject: &ObjectRef) -> EnforcementMode {
        match self.by_type.get(resource_type) {
            None => EnforcementMode::Enforce,
            Some(setting) if rollout_bucket(resource_type.as_str(), subject) < setting.share.hundredths() => {
                setting.mode
            }
            Some(setting) => setting.mode.before(),
        }
    }

    /// The mode for an unknown subject. During a rollout it is the earlier mode, since the subject may be among the last to
    /// change.
    pub fn of_unknown(&self, resource_type: &TypeName) -> EnforcementMode {
        match self.by_type.get(resource_type) {
            None => EnforcementMode::Enforce,
            Some(setting) if setting.share == RolloutShare::WHOLE => setting.mode,
            Some(setting) => setting.mode.before(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_outside_the_share_stay_in_the_previous_mode() {
        let document = TypeName::new("document").expect("valid");
        let subjects: Vec<ObjectRef> =
            (0..1000).map(|n| ObjectRef::new("user", &n.to_string()).expect("valid")).collect();
        let count = |mode: EnforcementMode, share: &str, wanted: EnforcementMode| {
            let setting = TypeEnforcementMode { mode, share: share.parse().expect("a share") };
            let modes = EnforcementModes { since: Revision::new(1), by_type: [(document.clone(), setting)].into() };
            subjects.iter().filter(|subject| modes.of(&document, subject) == wanted).count()
        };
        assert_eq!(count(EnforcementMode::Enforce, "100%", EnforcementMode::Enforce), 1000);
        assert_eq!(count(EnforcementMode::Enforce, "0%", EnforcementMode::Shadow), 1000);
        assert_eq!(count(EnforcementMode::Shadow, "0%", EnforcementMode::Off), 1000);
        assert!((200..300).contains(&count(EnforcementMode::Enforce, "25%", EnforcementMode::Enforce)));
        assert_eq!(
            EnforcementModes::default().of(&document, &subjects[0]),
            EnforcementMode::Enforce,
            "where nothing is said, this one decides"
        );
        for (share, mode) in [("99%", EnforcementMode::Shadow), ("100%", EnforcementMode::Enforce)] {
            let setting =
                TypeEnforcementMode { mode: EnforcementMode::Enforce, share: share.parse().expect("a share") };
            let modes = EnforcementModes { since: Revision::new(1), by_type: [(document.clone(), setting)].into() };
            assert_eq!(modes.of_unknown(&document), mode, "{share}");
        }
        for (mode, name) in EnforcementMode::ALL {
            assert_eq!((name.parse(), mode.to_string().as_str()), (Ok(mode), name));
        }
        assert!("on".parse::<EnforcementMode>().is_err());
    }
}

//! Versions of a store's schema: their names, the versions that are kept beside the active one, and which version
//! decides a check during a *rollout* (a canary release to a share of the subjects or resources). That choice is a pure
//! function, so every process with the same record makes the same one.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Error, ErrorCode, ObjectRef, Revision};

/// The permanent name of a version.
///
/// The index in the log is not enough: a cluster that continues from an older backup writes something else at the same
/// index. So the name also contains a hash of the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SchemaVersionId {
    written_at: Revision,
    digest: [u8; 4],
}

impl SchemaVersionId {
    /// The version with this text, which the entry at `written_at` added.
    pub fn new(written_at: Revision, text: &str) -> Self {
        let [a, b, c, d, ..] = text_hash(text);
        Self { written_at, digest: [a, b, c, d] }
    }

    pub fn written_at(self) -> Revision {
        self.written_at
    }
}

/// The hash that identifies a text.
pub fn text_hash(text: &str) -> [u8; 32] {
    *blake3::hash(text.as_bytes()).as_bytes()
}

impl fmt::Display for SchemaVersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.written_at, u32::from_be_bytes(self.digest))
    }
}

impl FromStr for SchemaVersionId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let (written_at, digest) = text.split_once('-')?;
            let digest = u32::from_str_radix(digest, 16).ok()?.to_be_bytes();
            Some(Self { written_at: Revision::new(written_at.parse().ok()?), digest })
        };
        // A version has only one spelling.
        parse().filter(|id| id.to_string() == text).ok_or_else(|| {
            let text: String = text.chars().take(80).collect();
            let message = format!("{text:?} is not a version of a schema; they look like 41-9f2c0a1b");
            Error::new(ErrorCode::InvalidArgument, message)
        })
    }
}

/// The versions of a store beside its active schema. They are the same for all who read them at the same revision.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SchemaReleases {
    /// The versions whose texts are kept, the latest at the end.
    pub kept: Vec<KeptSchema>,
    /// The versions that were retired most recently, the latest at the end.
    pub retired: Vec<RetiredSchema>,
    /// The version that is being rolled out.
    pub rollout: Option<Rollout>,
    /// The entry that began the latest rollout. During a rollout, the new version must allow a relationship as well.
    pub stricter_since: Revision,
}

/// A version whose text is kept as long as this record exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptSchema {
    pub id: SchemaVersionId,
    /// The entry that kept it. Its text is found by this index.
    pub kept_at: Revision,
    /// The hash of its text: see [`text_hash`].
    pub hash: [u8; 32],
    pub bytes: u64,
    /// Whether clients may name it.
    pub released: bool,
}

/// A version that clients may not name any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredSchema {
    pub id: SchemaVersionId,
    pub retired_at: Revision,
    /// The entry that had kept its text.
    pub kept_at: Revision,
}

impl SchemaReleases {
    /// The version of that name, if it is kept.
    pub fn kept(&self, id: SchemaVersionId) -> Option<&KeptSchema> {
        self.kept.iter().find(|kept| kept.id == id)
    }

    /// The version of that name, if it was retired and has not been released again.
    pub fn retired(&self, id: SchemaVersionId) -> Option<&RetiredSchema> {
        self.retired.iter().rev().find(|retired| retired.id == id)
    }
}

/// The rollout of a version: until it is in force, it decides only a share of the checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    pub version: SchemaVersionId,
    /// What decides whether a check belongs to the share.
    pub by: RolloutBy,
    /// The share of the new version.
    pub share: RolloutShare,
    pub started_at: Revision,
}

/// How checks are divided between two versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RolloutBy {
    /// By subject: a subject sees the same version everywhere.
    Subject,
    /// By resource: all subjects see the same version for a resource.
    Resource,
}

impl Rollout {
    /// Whether the new version decides a check. For a subject `type:id#relation`, the object counts.
    pub fn covers_check(&self, resource: &ObjectRef, subject: &ObjectRef) -> bool {
        self.has(match self.by {
            RolloutBy::Subject => subject,
            RolloutBy::Resource => resource,
        })
    }

    /// Whether each of the two versions decides some checks.
    pub fn divides_checks(&self) -> bool {
        self.share != RolloutShare::NONE && self.share != RolloutShare::WHOLE
    }

    /// Whether each version decides a part of a list of subjects, or of resources.
    pub fn divides_list_of(&self, listed: RolloutBy) -> bool {
        self.by == listed && self.divides_checks()
    }

    /// Whether a subject or a resource belongs to the share of the new version.
    pub fn has(&self, object: &ObjectRef) -> bool {
        rollout_bucket(&self.version.to_string(), object) < self.share.0
    }
}

/// The position of an object among [`RolloutShare::WHOLE`] parts of equal size. The position also depends on `divided`, the
/// name of what is divided, so that not always the same objects come first. Enforcement points compute the same hash, so its
/// input must never change.
pub(super) fn rollout_bucket(divided: &str, object: &ObjectRef) -> u16 {
    let mut hash = blake3::Hasher::new();
    for part in [divided, object.object_type.as_str(), object.object_id.as_str()] {
        hash.update(part.as_bytes()).update(&[0]);
    }
    let whole = hash.finalize();
    let number = u64::from_be_bytes(*whole.as_bytes().first_chunk().expect("a hash has 32 bytes"));
    u16::try_from(number % u64::from(RolloutShare::WHOLE.0)).expect("the whole fits")
}

/// A share in hundredths of a percent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RolloutShare(u16);

impl RolloutShare {
    pub const NONE: Self = Self(0);
    /// All.
    pub const WHOLE: Self = Self(10_000);

    /// A share of so many hundredths of a percent; `None` above 100%.
    pub fn new(hundredths: u32) -> Option<Self> {
        u16::try_from(hundredths).ok().map(Self).filter(|share| *share <= Self::WHOLE)
    }

    /// In hundredths of a percent.
    pub fn hundredths(self) -> u16 {
        self.0
    }
}

impl fmt::Display for RolloutShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:02}", self.0 / 100, self.0 % 100);
        write!(f, "{}%", text.trim_end_matches('0').trim_end_matches('.'))
    }
}

impl FromStr for RolloutShare {
    type Err = Error;

    /// `10%`, `0.5%`, or the same without the sign.
    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let number = text.strip_suffix('%').unwrap_or(text);
            let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
            let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            let fits = digits(whole) && digits(part) && whole.len() <= 3 && part.len() <= 2;
            let hundredths =
                fits.then(|| Some(whole.parse::<u32>().ok()? * 100 + format!("{part:0<2}").parse::<u32>().ok()?));
            Self::new(hundredths??)
        };
        const RULE: &str = "write a share as a percentage from 0% to 100%, such as 5% or 0.5%";
        parse().ok_or_else(|| Error::new(ErrorCode::InvalidArgument, RULE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(text: &str) -> ObjectRef {
        let (object_type, id) = text.split_once(':').unwrap();
        ObjectRef::new(object_type, id).unwrap()
    }

    fn rollout(by: RolloutBy, share: &str) -> Rollout {
        let version = SchemaVersionId::new(Revision::new(41), "definition user {}");
        Rollout { version, by, share: share.parse().unwrap(), started_at: Revision::new(50) }
    }

    #[test]
    fn a_version_has_one_name() {
        assert_eq!("41-9f2c0a1b".parse::<SchemaVersionId>().expect("one").to_string(), "41-9f2c0a1b");
        for other in
            ["", "41", "41-", "41-9f", "41-9F2C0A1B", "041-9f2c0a1b", "-9f2c0a1b", "41-9f2c0a1b0", "+1-9f2c0a1b"]
        {
            assert_eq!(other.parse::<SchemaVersionId>().expect_err(other).code, ErrorCode::InvalidArgument);
        }
    }

    #[test]
    fn a_share_is_read_as_it_is_shown() {
        for (text, hundredths) in
            [("0%", 0), ("10%", 1000), ("0.5%", 50), ("0.05%", 5), ("12.34%", 1234), ("100%", 10_000)]
        {
            let share: RolloutShare = text.parse().unwrap();
            assert_eq!((share.hundredths(), share.to_string().as_str()), (hundredths, text));
        }
        assert_eq!("7".parse::<RolloutShare>().unwrap(), "7%".parse().unwrap());
        for other in ["", "%", "-1%", "+1%", "100.01%", "101%", "1.005%", "1.%", ".5%", "1e1%", "10%%", "99999999999%"]
        {
            assert!(other.parse::<RolloutShare>().is_err(), "{other}");
        }
    }

    /// Nodes of all versions, and enforcement points, must agree on these positions.
    #[test]
    fn the_rollout_bucket_of_a_client_never_changes() {
        let version = rollout(RolloutBy::Subject, "0%").version;
        assert_eq!(version.to_string(), "41-6b04da1d");
        let rollout_buckets = ["user:tom", "user:amy", "document:plan", "user:*"]
            .map(|text| rollout_bucket(&version.to_string(), &object(text)));
        assert_eq!(rollout_buckets, [2331, 179, 6872, 6270]);
    }

    #[test]
    fn a_rollout_share_grows_monotonically_and_matches_its_percentage() {
        let objects: Vec<ObjectRef> = (0..10_000).map(|n| object(&format!("user:{n}"))).collect();
        let [some, more] = ["10%", "25%"].map(|share| rollout(RolloutBy::Subject, share));
        assert!(objects.iter().all(|object| !some.has(object) || more.has(object)), "whoever was in stays in");
        let count = |rollout: &Rollout| objects.iter().filter(|object| rollout.has(object)).count();
        assert!((900..1100).contains(&count(&some)) && (2300..2700).contains(&count(&more)));
        assert_eq!(
            [count(&rollout(RolloutBy::Subject, "0%")), count(&rollout(RolloutBy::Subject, "100%"))],
            [0, 10_000]
        );
    }

    #[test]
    fn a_rollout_divides_checks_by_subject_or_by_resource() {
        let [by_subject, by_resource] = [RolloutBy::Subject, RolloutBy::Resource].map(|by| rollout(by, "50%"));
        let one = |wanted| (0..).map(|n| object(&format!("user:{n}"))).find(|it| by_subject.has(it) == wanted).unwrap();
        let inside = one(true);
        let outside = one(false);
        assert!(by_subject.covers_check(&outside, &inside) && !by_subject.covers_check(&inside, &outside));
        assert!(by_resource.covers_check(&inside, &outside) && !by_resource.covers_check(&outside, &inside));
    }
}

//! Computes, independently of the product, which schema version answers a query during a rollout (a canary release to a
//! share of the subjects or resources). A hash of the version's name and the object decides.

use crate::history::{Relationship, RolloutBy};

/// The whole, in hundredths of a percent.
const WHOLE: u64 = 10_000;

/// The active version, and the one that is rolled out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActiveSchemas {
    /// The active version.
    pub in_force: usize,
    pub rollout: Option<Rollout>,
}

/// The rollout of a version, which answers for a share of all.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rollout {
    /// The cluster's name for the version.
    pub name: String,
    pub version: usize,
    /// What decides who belongs to its share.
    pub by: RolloutBy,
    /// Its share, in hundredths of a percent.
    pub share: u32,
}

impl ActiveSchemas {
    /// One version, for everybody.
    pub fn alone(in_force: usize) -> Self {
        Self { in_force, rollout: None }
    }

    /// The version that answers a check.
    pub fn of_check(&self, query: &Relationship) -> usize {
        self.chosen(|rollout| match rollout.by {
            RolloutBy::Subject => rollout.has(&query.subject.kind, &query.subject.id),
            RolloutBy::Resource => rollout.has(&query.kind, &query.id),
        })
    }

    /// The version that finds the candidates of a list, by the object in the request: a user whose objects are wanted, or an object
    /// whose users are.
    pub fn of_list(&self, (kind, id): (&str, &str)) -> usize {
        self.chosen(|rollout| rollout.has(kind, id))
    }

    fn chosen(&self, has: impl Fn(&Rollout) -> bool) -> usize {
        self.rollout.as_ref().filter(|rollout| has(rollout)).map_or(self.in_force, |rollout| rollout.version)
    }
}

impl Rollout {
    /// Whether an object belongs to the share: the first eight bytes of a BLAKE3 hash of the version's name, the type and the
    /// id, each with a zero byte behind it, say in which of 10,000 parts it is.
    pub fn has(&self, kind: &str, id: &str) -> bool {
        self.part(kind, id) < u64::from(self.share)
    }

    fn part(&self, kind: &str, id: &str) -> u64 {
        let text = format!("{}\0{kind}\0{id}\0", self.name);
        let hash = blake3::hash(text.as_bytes());
        hash.as_bytes()[..8].iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte)) % WHOLE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn active_schemas(by: RolloutBy, share: u32) -> ActiveSchemas {
        let rollout = Rollout { name: "41-6b04da1d".to_owned(), version: 1, by, share };
        ActiveSchemas { in_force: 0, rollout: Some(rollout) }
    }

    /// Edges and nodes of every release must compute these same buckets.
    #[test]
    fn rollout_buckets_of_objects_are_stable() {
        let rollout = active_schemas(RolloutBy::Subject, 0).rollout.unwrap();
        let places = [("user", "tom"), ("user", "amy"), ("document", "plan")].map(|(kind, id)| rollout.part(kind, id));
        assert_eq!(places, [2331, 179, 6872]);
    }

    #[test]
    fn rollout_routes_checks_by_subject_or_resource_and_lists_by_the_requested_object() {
        let [of_tom, of_amy] = ["tom", "amy"].map(|user| Relationship::of(&format!("document:plan#view@user:{user}")));
        for (by, share, expected) in [
            (RolloutBy::Subject, 179, [0, 0]),
            (RolloutBy::Subject, 180, [0, 1]),
            (RolloutBy::Subject, 2332, [1, 1]),
            (RolloutBy::Resource, 6872, [0, 0]),
            (RolloutBy::Resource, 6873, [1, 1]),
        ] {
            let active_schemas = active_schemas(by, share);
            assert_eq!([&of_tom, &of_amy].map(|query| active_schemas.of_check(query)), expected, "{by:?} {share}");
            let lists = [("user", "amy"), ("document", "plan")].map(|object| active_schemas.of_list(object));
            assert_eq!(lists, [usize::from(share > 179), usize::from(share > 6872)], "{by:?} {share}");
        }
        assert_eq!(ActiveSchemas::alone(3).of_check(&of_tom), 3);
    }
}

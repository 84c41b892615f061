//! Computes the floors (the minimum consistency levels of object types) that this edge sends to a downstream edge. An
//! edge of an older version ignores suspensions, and would allow suspended subjects. So while any subject is suspended,
//! such an edge gets the floor `fully_consistent` for every type, as it would from a node.

use std::collections::BTreeSet;

use quorate_wire::quorate::v1::floor::Least;
use quorate_wire::quorate::v1::{Floor, PointFloors};

use crate::state::Schemas;

/// What the floors of one follower depend on.
#[derive(Debug, Default)]
pub(super) struct FollowerFloors {
    /// The floors that this edge has.
    pub(super) own: PointFloors,
    /// Whether the follower gets the substitute.
    pub(super) is_substituted: bool,
    /// The types of all schemas that it was sent.
    types: BTreeSet<String>,
}

impl FollowerFloors {
    /// Notes the types of schemas that the follower is about to be sent.
    pub(super) fn learn(&mut self, schemas: &Schemas) {
        let plans = [Some(&schemas.in_force), schemas.rolled_out.as_ref().map(|(_, plan)| plan)];
        self.types.extend(
            plans.into_iter().flatten().flat_map(|plan| plan.schema().definitions.keys().map(ToString::to_string)),
        );
    }

    /// The floors that the follower must have now.
    pub(super) fn current(&self) -> PointFloors {
        if !self.is_substituted {
            return self.own.clone();
        }
        let floor = |name: &String| Floor { object_type: name.clone(), least: Some(Least::FullyConsistent(true)) };
        PointFloors { index: 0, floors: self.types.iter().map(floor).collect(), ..PointFloors::default() }
    }
}

//! Adds lookups, expansions and bulk checks to a synthetic record (a simulated valid run that tests the checkers).

use std::collections::BTreeSet;

use rand::RngExt as _;

use super::{Simulation, Slot};
use crate::history::{Answer, Outcome, ReadMetadata, Relationship, Request, Subject, Tree, Workload};
use crate::oracle::{Rules, is_allowed};

impl Simulation {
    pub(super) fn lookup(&mut self, slot: Slot) {
        let mode = self.any_mode(slot);
        let (index, state, active_schemas) = self.state(slot, mode);
        let beside = ReadMetadata::default();
        let names = |text: &str| text.to_owned();
        let found = |ids: BTreeSet<String>| {
            let index = (!ids.is_empty()).then_some(index);
            Answer::Found { index, beside: ReadMetadata::default(), ids: ids.into_iter().collect() }
        };
        let desk = names("desk");
        let see = names("see");
        let (request, answer) = match self.random.random_range(0..5) {
            0 => {
                let user = names("eve");
                let answer = found(active_schemas.resources(&state, "desk", "use", &user));
                (Request::Resources { mode, kind: desk, permission: names("use"), user, page: Some(1) }, answer)
            }
            1 => {
                let answer = found(active_schemas.resources(&state, "memo", "see", "ann"));
                (
                    Request::Resources { mode, kind: names("memo"), permission: see, user: names("ann"), page: None },
                    answer,
                )
            }
            2 => {
                let answer = found(active_schemas.users(&state, "desk", "b", "use"));
                (Request::Subjects { mode, kind: desk, id: names("b"), permission: names("use") }, answer)
            }
            3 => {
                let leaf = |team: &Subject| Tree::Leaf {
                    kind: team.kind.clone(),
                    id: team.id.clone(),
                    relation: names("member"),
                    subjects: state.subjects("team", &team.id, "member").cloned().collect(),
                };
                let tree = Tree::Union(state.subjects("desk", "a", "team").map(leaf).collect());
                let answer = Answer::Expanded { index, beside, tree };
                (Request::Expand { mode, kind: desk, id: names("a"), permission: names("use") }, answer)
            }
            _ => {
                let queries = ["desk:a#use@user:fay", "desk:b#use@user:fay"].map(Relationship::of).to_vec();
                let rules = |query| Rules::version(active_schemas.of_check(query));
                let allowed = queries.iter().map(|asked| is_allowed(&state, rules(asked), asked)).collect();
                (Request::Check { mode, queries }, Answer::Decided { index, beside, allowed })
            }
        };
        self.push(slot, Workload::Lookup, request, Outcome::Ok(answer));
    }
}

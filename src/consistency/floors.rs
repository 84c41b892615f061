//! Combines the consistency that a request asks for with the *floors* (minimum consistency levels) of the object types
//! that it concerns. The result says what the request's view (the snapshot that it reads) must satisfy. For example, a
//! floor of `fully_consistent` *raises* a `minimize_latency` check to a linearizable read. This module does no I/O.
//!
//! Invariants: the result guarantees all that was asked for and all that the floor demands; a request that cannot have
//! both is refused. The *ceiling* (the node's maximum staleness) holds for every request, so that an isolated node
//! stops answering by itself. Only an exact snapshot is exempt: it is the same on any node. Once floors are in use, the
//! ceiling holds for it too: a node only knows the floors that it has applied, and the ceiling bounds how long it may
//! use outdated ones.

use std::fmt;
use std::time::Duration;

use quorate_core::model::{Error, ErrorCode, Floor, Floors, Revision, TypeName};

use crate::Requirement;

/// The object types that a query is about, whose floors apply to the query.
#[derive(Debug, Clone)]
pub enum AnswerTypes<'a> {
    Type(&'a TypeName),
    /// Objects of several types: one answer, so the strictest of their floors counts.
    Types(Vec<&'a TypeName>),
    Everything,
}

impl AnswerTypes<'_> {
    fn floor(&self, floors: &Floors) -> Option<(Floor, TypeName)> {
        match self {
            Self::Type(name) => floors.strictest([*name]),
            Self::Types(names) => floors.strictest(names.iter().copied()),
            Self::Everything => floors.strictest_of_all(),
        }
    }
}

/// A floor that made a request stricter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaisedFloor {
    /// The floor that the request was raised to.
    pub to: Floor,
    pub by: TypeName,
}

impl fmt::Display for RaisedFloor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.to, self.by)
    }
}

/// Why a request cannot be raised to a floor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BelowFloor {
    /// The request names one exact state, which does not get younger.
    #[error(
        "objects of type `{by}` have the floor {floor}, which at_exact_snapshot cannot guarantee; use at_least_as_fresh \
         with the same token, or, for an audit, quorate-past with a key of the scope audit"
    )]
    ExactSnapshot { floor: Floor, by: TypeName },
    /// The leader must be asked, and the request forbids that.
    #[error(
        "objects of type `{by}` have the floor fully_consistent, which needs the leader; leave quorate-local-only out"
    )]
    LocalOnly { by: TypeName },
}

impl From<BelowFloor> for Error {
    fn from(error: BelowFloor) -> Self {
        let (floor, by) = match &error {
            BelowFloor::ExactSnapshot { floor, by } => (*floor, by.clone()),
            BelowFloor::LocalOnly { by } => (Floor::FullyConsistent, by.clone()),
        };
        Self::new(ErrorCode::BelowFloor, error.to_string()).with("floor", floor).with("object_type", by)
    }
}

/// All that a view must satisfy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Constraints {
    /// Exactly this revision. `age` limits the age of the node's own state when it decides whether it may answer.
    Exact { revision: Revision, age: StateAge },
    /// This revision or later, and at most `lag` entries behind.
    Bounds { at_least: Option<Revision>, lag: Option<u64>, age: StateAge },
}

/// The allowed age of the node's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StateAge {
    Any,
    Ceiling,
    Within { bound: Duration, local_only: bool },
    Confirmed,
}

impl StateAge {
    /// The limit as a duration; `None` if there is no limit.
    fn bound(self, ceiling: Duration) -> Option<Duration> {
        match self {
            Self::Any => None,
            Self::Ceiling => Some(ceiling),
            Self::Within { bound, .. } => Some(bound),
            Self::Confirmed => Some(Duration::ZERO),
        }
    }

    fn local_only(self) -> bool {
        match self {
            Self::Any | Self::Ceiling | Self::Confirmed => false,
            Self::Within { local_only, .. } => local_only,
        }
    }

    /// The stricter of this age and `bound`.
    fn at_most(self, bound: Duration, ceiling: Duration) -> Self {
        match self.bound(ceiling) {
            Some(own) if own <= bound => self,
            Some(_) | None => Self::Within { bound, local_only: self.local_only() },
        }
    }
}

impl Constraints {
    /// Combines a request's consistency with the bound beside it, on a node with this `ceiling`. A bound only makes an
    /// answer fresher: full consistency is fresher than any bound, and a request for an exact state gets that state.
    fn new(requirement: Requirement, beside: Option<Requirement>, ceiling: Duration) -> Self {
        let bounds = |at_least, lag, age| Self::Bounds { at_least, lag, age };
        match (requirement, beside) {
            (Requirement::FullyConsistent, _) => bounds(None, None, StateAge::Confirmed),
            (Requirement::AtExactSnapshot(revision), _) => Self::Exact { revision, age: StateAge::Any },
            (Requirement::MinimizeLatency, Some(bound)) => Self::new(bound, None, ceiling),
            (Requirement::MinimizeLatency, None) => bounds(None, None, StateAge::Ceiling),
            (Requirement::MaxStaleness { bound, local_only }, _) => {
                bounds(None, None, StateAge::Within { bound, local_only }.at_most(ceiling, ceiling))
            }
            (Requirement::MaxLag(entries), _) => bounds(None, Some(entries), StateAge::Ceiling),
            (Requirement::AtLeastAsFresh(revision), beside) => {
                match beside.map(|bound| Self::new(bound, None, ceiling)) {
                    Some(Self::Bounds { at_least: _, lag, age }) => bounds(Some(revision), lag, age),
                    Some(Self::Exact { .. }) | None => bounds(Some(revision), None, StateAge::Ceiling),
                }
            }
        }
    }

    fn age(&mut self) -> &mut StateAge {
        match self {
            Self::Exact { age, .. } | Self::Bounds { age, .. } => age,
        }
    }

    /// The requirements, to be met in this order. The view of the last one satisfies all of them, since the applied
    /// state only grows. The age comes last, so that a fresh state does not grow old while waiting for the rest.
    fn steps(self) -> Vec<Requirement> {
        let of_age = |age| match age {
            StateAge::Any => None,
            StateAge::Ceiling => Some(Requirement::MinimizeLatency),
            StateAge::Within { bound, local_only } => Some(Requirement::MaxStaleness { bound, local_only }),
            StateAge::Confirmed => Some(Requirement::FullyConsistent),
        };
        match self {
            Self::Exact { revision, age } => {
                let exact = Requirement::AtExactSnapshot(revision);
                of_age(age).map_or(vec![exact], |age| vec![Requirement::AtLeastAsFresh(revision), age, exact])
            }
            Self::Bounds { at_least, lag, age } => {
                let at_least = at_least.map(Requirement::AtLeastAsFresh);
                at_least.into_iter().chain(lag.map(Requirement::MaxLag)).chain(of_age(age)).collect()
            }
        }
    }
}

/// What a view must satisfy, in steps, and whether a floor made it stricter than the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ViewRequirements {
    /// Never empty. To be met in this order; the view of the last one is used.
    pub steps: Vec<Requirement>,
    /// The floor that made it stricter.
    pub raised: Option<RaisedFloor>,
}

impl ViewRequirements {
    /// The requirements of a request that no floor concerns.
    pub fn unraised(requirement: Requirement, beside: Option<Requirement>, ceiling: Duration) -> Self {
        Self { steps: Constraints::new(requirement, beside, ceiling).steps(), raised: None }
    }

    /// The requirements of a request about `scope` under `floors`, on a node with this `ceiling`.
    pub fn raised(
        floors: &Floors,
        scope: &AnswerTypes<'_>,
        requirement: Requirement,
        beside: Option<Requirement>,
        ceiling: Duration,
    ) -> Result<Self, BelowFloor> {
        if floors.version == Revision::ZERO {
            return Ok(Self::unraised(requirement, beside, ceiling));
        }
        let mut constraints = Constraints::new(requirement, beside, ceiling);
        let found = scope.floor(floors);
        if let (Constraints::Exact { .. }, Some((floor, by))) = (constraints, &found) {
            return Err(BelowFloor::ExactSnapshot { floor: *floor, by: by.clone() });
        }
        let age = constraints.age();
        *age = age.at_most(ceiling, ceiling);
        let asked = *age;
        if let Some((floor, by)) = &found {
            *age = match floor {
                Floor::FullyConsistent if asked.local_only() => return Err(BelowFloor::LocalOnly { by: by.clone() }),
                Floor::FullyConsistent => StateAge::Confirmed,
                Floor::MaxStaleness(bound) => asked.at_most(*bound, ceiling),
            };
        }
        let is_raised = *age != asked;
        let raised = found.filter(|_| is_raised).map(|(to, by)| RaisedFloor { to, by });
        Ok(Self { steps: constraints.steps(), raised })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CEILING: Duration = Duration::from_secs(10);
    const Z: Revision = Revision::new(7);

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn within(count: u64) -> Requirement {
        Requirement::MaxStaleness { bound: seconds(count), local_only: false }
    }

    fn locally(count: u64) -> Requirement {
        Requirement::MaxStaleness { bound: seconds(count), local_only: true }
    }

    /// The steps for a request about a type with this floor, or with none, and whether the floor raised them.
    fn requirements(
        floor: Option<Floor>,
        requirement: Requirement,
        beside: Option<Requirement>,
    ) -> Result<(Vec<Requirement>, bool), BelowFloor> {
        let name = |text| TypeName::new(text).unwrap();
        // Another type's floor must never count.
        let mut floors =
            Floors { version: Revision::new(1), by_type: [(name("other"), Floor::FullyConsistent)].into() };
        floors.by_type.extend(floor.map(|floor| (name("payment"), floor)));
        let found =
            ViewRequirements::raised(&floors, &AnswerTypes::Type(&name("payment")), requirement, beside, CEILING)?;
        if let Some(raised) = &found.raised {
            assert_eq!((Some(raised.to), raised.by.as_str()), (floor, "payment"));
        }
        Ok((found.steps, found.raised.is_some()))
    }

    #[test]
    fn every_mode_meets_every_floor() {
        use Requirement::{AtExactSnapshot, AtLeastAsFresh, FullyConsistent, MaxLag, MinimizeLatency};
        type Case<'a> = (Requirement, Option<Requirement>, [(&'a [Requirement], bool); 4]);
        let full = FullyConsistent;
        // Columns: no floor, fully consistent, 5 s (below the ceiling), 60 s (above it).
        let cases: &[Case<'_>] = &[
            (full, None, [(&[full], false), (&[full], false), (&[full], false), (&[full], false)]),
            (full, Some(within(1)), [(&[full], false), (&[full], false), (&[full], false), (&[full], false)]),
            (full, Some(locally(1)), [(&[full], false), (&[full], false), (&[full], false), (&[full], false)]),
            (
                MinimizeLatency,
                None,
                [(&[MinimizeLatency], false), (&[full], true), (&[within(5)], true), (&[MinimizeLatency], false)],
            ),
            (
                MinimizeLatency,
                Some(within(1)),
                [(&[within(1)], false), (&[full], true), (&[within(1)], false), (&[within(1)], false)],
            ),
            (
                MinimizeLatency,
                Some(within(8)),
                [(&[within(8)], false), (&[full], true), (&[within(5)], true), (&[within(8)], false)],
            ),
            (
                MinimizeLatency,
                Some(within(99)),
                [(&[within(10)], false), (&[full], true), (&[within(5)], true), (&[within(10)], false)],
            ),
            (
                MinimizeLatency,
                Some(MaxLag(3)),
                [
                    (&[MaxLag(3), MinimizeLatency], false),
                    (&[MaxLag(3), full], true),
                    (&[MaxLag(3), within(5)], true),
                    (&[MaxLag(3), MinimizeLatency], false),
                ],
            ),
            (
                AtLeastAsFresh(Z),
                None,
                [
                    (&[AtLeastAsFresh(Z), MinimizeLatency], false),
                    (&[AtLeastAsFresh(Z), full], true),
                    (&[AtLeastAsFresh(Z), within(5)], true),
                    (&[AtLeastAsFresh(Z), MinimizeLatency], false),
                ],
            ),
            (
                AtLeastAsFresh(Z),
                Some(within(1)),
                [
                    (&[AtLeastAsFresh(Z), within(1)], false),
                    (&[AtLeastAsFresh(Z), full], true),
                    (&[AtLeastAsFresh(Z), within(1)], false),
                    (&[AtLeastAsFresh(Z), within(1)], false),
                ],
            ),
            (
                AtLeastAsFresh(Z),
                Some(MaxLag(3)),
                [
                    (&[AtLeastAsFresh(Z), MaxLag(3), MinimizeLatency], false),
                    (&[AtLeastAsFresh(Z), MaxLag(3), full], true),
                    (&[AtLeastAsFresh(Z), MaxLag(3), within(5)], true),
                    (&[AtLeastAsFresh(Z), MaxLag(3), MinimizeLatency], false),
                ],
            ),
        ];
        let columns = [
            None,
            Some(Floor::FullyConsistent),
            Some(Floor::MaxStaleness(seconds(5))),
            Some(Floor::MaxStaleness(seconds(60))),
        ];
        for (requirement, beside, expected) in cases {
            for (floor, (steps, raised)) in columns.into_iter().zip(expected) {
                let found = requirements(floor, *requirement, *beside);
                assert_eq!(found, Ok((steps.to_vec(), *raised)), "{requirement:?} {beside:?} {floor:?}");
            }
        }
        // An exact state cannot be raised; without a floor, only a node that knows the recent floors may return it.
        let exact = AtExactSnapshot(Z);
        for beside in [None, Some(within(1)), Some(MaxLag(3))] {
            assert_eq!(requirements(None, exact, beside), Ok((vec![AtLeastAsFresh(Z), within(10), exact], false)));
            for floor in columns.into_iter().flatten() {
                let refused = requirements(floor.into(), exact, beside).unwrap_err();
                assert!(matches!(&refused, BelowFloor::ExactSnapshot { floor: f, .. } if *f == floor), "{refused}");
            }
        }
    }

    #[test]
    fn a_local_only_request_is_raised_to_the_floor_or_refused() {
        for requirement in [Requirement::MinimizeLatency, Requirement::AtLeastAsFresh(Z)] {
            let last = |floor, bound| {
                requirements(floor, requirement, Some(locally(bound)))
                    .map(|(steps, raised)| (*steps.last().unwrap(), raised))
            };
            assert_eq!(last(None, 99), Ok((locally(10), false)));
            assert_eq!(last(Some(Floor::MaxStaleness(seconds(5))), 8), Ok((locally(5), true)));
            assert_eq!(last(Some(Floor::MaxStaleness(seconds(5))), 2), Ok((locally(2), false)));
            let refused = last(Some(Floor::FullyConsistent), 2).unwrap_err();
            assert!(matches!(refused, BelowFloor::LocalOnly { .. }), "{refused}");
        }
    }

    #[test]
    fn without_floors_maximum_staleness_applies_to_all_but_exact_snapshots() {
        use Requirement::{AtExactSnapshot, AtLeastAsFresh, FullyConsistent, MaxLag, MinimizeLatency};
        let cases: [(Requirement, Option<Requirement>, &[Requirement]); 9] = [
            (MinimizeLatency, None, &[MinimizeLatency]),
            (MinimizeLatency, Some(within(99)), &[within(10)]),
            (MinimizeLatency, Some(locally(99)), &[locally(10)]),
            (MinimizeLatency, Some(locally(1)), &[locally(1)]),
            (MinimizeLatency, Some(MaxLag(3)), &[MaxLag(3), MinimizeLatency]),
            (AtLeastAsFresh(Z), None, &[AtLeastAsFresh(Z), MinimizeLatency]),
            (AtLeastAsFresh(Z), Some(MaxLag(3)), &[AtLeastAsFresh(Z), MaxLag(3), MinimizeLatency]),
            (AtExactSnapshot(Z), Some(within(1)), &[AtExactSnapshot(Z)]),
            (FullyConsistent, Some(MaxLag(3)), &[FullyConsistent]),
        ];
        for (requirement, beside, steps) in cases {
            let expected = Ok(ViewRequirements { steps: steps.to_vec(), raised: None });
            let found =
                ViewRequirements::raised(&Floors::default(), &AnswerTypes::Everything, requirement, beside, CEILING);
            assert_eq!(found, expected, "{requirement:?} {beside:?}");
        }
    }

    #[test]
    fn an_answer_about_several_types_meets_the_strictest_floor() {
        let [a, b, c] = ["aaa", "bbb", "ccc"].map(|text| TypeName::new(text).unwrap());
        let by_type = [(a.clone(), Floor::MaxStaleness(seconds(5))), (b.clone(), Floor::FullyConsistent)];
        let floors = Floors { version: Revision::new(1), by_type: by_type.into() };
        let raised = |scope: AnswerTypes<'_>| {
            let found = ViewRequirements::raised(&floors, &scope, Requirement::MinimizeLatency, None, CEILING).unwrap();
            found.raised.map(|raised| raised.to_string())
        };
        assert_eq!(raised(AnswerTypes::Types(vec![&c, &a])).as_deref(), Some("max_staleness=5s (aaa)"));
        assert_eq!(raised(AnswerTypes::Types(vec![&a, &b])).as_deref(), Some("fully_consistent (bbb)"));
        assert_eq!(raised(AnswerTypes::Everything).as_deref(), Some("fully_consistent (bbb)"));
        assert_eq!(raised(AnswerTypes::Types(vec![])), None);
        assert_eq!(raised(AnswerTypes::Type(&c)), None);
    }
}

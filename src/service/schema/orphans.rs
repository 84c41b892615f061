//! Finds the relationships that a schema change would orphan (leave stored, but no longer allowed). A *guard* describes
//! relationships that must not exist for the change. The search scans each affected type once, however many guards
//! there are.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Instant;

use quorate_core::model::{
    Error, FilterIndex, SubjectFilter, SubjectRelationFilter, TimestampMs, Tuple, TupleFilter, TupleKey, TypeName,
};
use quorate_core::schema::compatibility::OrphanFilter;
use quorate_runtime::clock::monotonic;
use quorate_storage::store::ReadView;

/// Examples that are kept for each guard.
const EXAMPLES: usize = 3;
/// Relationships between two checks of the time.
const ROWS_PER_TIME_CHECK: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub(crate) struct SearchBounds {
    /// Relationships that may be read.
    pub(crate) rows: usize,
    /// When the answer becomes useless.
    pub(crate) until: Instant,
}

/// The relationships that violate one guard.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct GuardMatches {
    pub(crate) count: u64,
    pub(crate) examples: Vec<TupleKey>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Orphans {
    /// The result for each guard, in order.
    pub(crate) by_guard: Vec<GuardMatches>,
    /// The latest expiration of a relationship that was ignored because it has expired; 0 if there is none.
    pub(crate) expired_by: TimestampMs,
    /// Whether the limits ended the search: there may be more.
    pub(crate) incomplete: bool,
}

impl Orphans {
    /// The first guard that is violated, and one example.
    pub(crate) fn first(&self) -> Option<(usize, &TupleKey)> {
        let mut found = self.by_guard.iter().enumerate().filter_map(|(at, found)| Some((at, found.examples.first()?)));
        found.next()
    }
}

/// Checks every relationship that a guard could match. Ignores those that have expired at `now`.
pub(crate) fn search(
    view: &dyn ReadView,
    guards: &[OrphanFilter],
    now: TimestampMs,
    bounds: SearchBounds,
) -> Result<Orphans, Error> {
    let by_guard = vec![GuardMatches::default(); guards.len()];
    let found = Orphans { by_guard, expired_by: TimestampMs(0), incomplete: false };
    let mut search = Search { view, now, found, rows: bounds.rows, until: bounds.until };
    let filters = || guards.iter().map(|guard| &guard.filter).enumerate();
    let resource_types: BTreeSet<&TypeName> =
        filters().filter_map(|(_, filter)| filter.resource_type.as_ref()).collect();
    let of_resources = FilterIndex::new(filters().filter(|(_, filter)| filter.resource_type.is_some()));
    for resource_type in resources(resource_types) {
        search.walk(&resource_type, &of_resources)?;
    }
    let of_subjects = FilterIndex::new(filters().filter(|(_, filter)| filter.resource_type.is_none()));
    let open = filters().filter(|(_, filter)| filter.resource_type.is_none());
    let subject_types: BTreeSet<Option<&TypeName>> =
        open.map(|(_, filter)| filter.subject.as_ref().map(|subject| &subject.subject_type)).collect();
    for subject_type in subject_types {
        search.walk(&subjects(subject_type), &of_subjects)?;
    }
    Ok(search.found)
}

fn resources(types: BTreeSet<&TypeName>) -> impl Iterator<Item = TupleFilter> {
    types.into_iter().map(|name| TupleFilter { resource_type: Some(name.clone()), ..TupleFilter::default() })
}

/// All relationships with subjects of a type, or all relationships.
fn subjects(of: Option<&TypeName>) -> TupleFilter {
    let subject = of.map(|name| SubjectFilter {
        subject_type: name.clone(),
        subject_id: None,
        relation: SubjectRelationFilter::Any,
    });
    TupleFilter { subject, ..TupleFilter::default() }
}

struct Search<'a> {
    view: &'a dyn ReadView,
    now: TimestampMs,
    found: Orphans,
    /// How many more relationships may be read.
    rows: usize,
    until: Instant,
}

impl Search<'_> {
    fn walk(&mut self, all: &TupleFilter, guards: &FilterIndex<'_>) -> Result<(), Error> {
        let view = self.view;
        view.tuples().scan(all, None, &mut |row| {
            let late = self.rows.is_multiple_of(ROWS_PER_TIME_CHECK) && monotonic() >= self.until;
            if self.found.incomplete || self.rows == 0 || late {
                self.found.incomplete = true;
                return ControlFlow::Break(());
            }
            self.rows -= 1;
            self.look(row.tuple, guards);
            ControlFlow::Continue(())
        })?;
        Ok(())
    }

    /// Counts a tuple for each guard that matches it, unless the tuple has expired.
    fn look(&mut self, Tuple { key, qualifiers }: Tuple, guards: &FilterIndex<'_>) {
        let Orphans { by_guard, expired_by, incomplete: _ } = &mut self.found;
        let expired = qualifiers.expired(self.now).then_some(qualifiers.expires_at).flatten();
        guards.matches(&key, &qualifiers, |position| match expired {
            Some(at) => *expired_by = at.max(*expired_by),
            None => {
                let found = &mut by_guard[position];
                found.count += 1;
                if found.examples.len() < EXAMPLES {
                    found.examples.push(key.clone());
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use quorate_consistency::Requirement;
    use quorate_core::model::UpdateKind;
    use quorate_core::schema::compatibility::orphaning;
    use quorate_core::schema::{Schema, spicedb};

    use super::*;
    use crate::WriteTuples;
    use crate::testing::{SCHEMA, TestNode, call, update};

    #[tokio::test]
    async fn a_search_ends_within_its_bounds_and_says_so() {
        let (_, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let updates = (0..10).map(|n| update(UpdateKind::Touch, &format!("document:d{n}#viewer@user:b"))).collect();
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
        let view = services.backend.read_context(call(), Requirement::FullyConsistent).await.expect("there").view;
        let guards = orphaning(&spicedb::parse(SCHEMA).expect("valid"), &Schema::default());
        let document = guards.iter().position(|guard| guard.what.contains("`document`")).expect("one of them");
        let user = guards.iter().position(|guard| guard.what.contains("`user`, as a relationship has"));
        let user = user.expect("one of them");
        let late = Instant::now();
        for (rows, until, counted, incomplete) in [
            (20, call().deadline, (10, 10), false),
            (19, call().deadline, (10, 9), true),
            (4, call().deadline, (4, 0), true),
            (1024, late, (0, 0), true),
        ] {
            let found = search(view.as_ref(), &guards, TimestampMs(0), SearchBounds { rows, until }).expect("readable");
            let counts = (found.by_guard[document].count, found.by_guard[user].count);
            assert_eq!((counts, found.incomplete), (counted, incomplete), "{rows}");
            assert!(found.by_guard[document].examples.len() <= EXAMPLES);
        }
    }
}

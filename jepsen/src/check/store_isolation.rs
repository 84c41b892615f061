//! Checks the isolation of two stores (tenants): data written in one store appears in no answer of the other, although
//! objects have the same names. The stores share one log, so no two writes may have the same index, and a fully
//! consistent read must be as new as any earlier answer in either store.

use std::collections::{BTreeSet, HashSet};

use super::new_enemy::queries_of;
use super::real_time_order::at_least;
use super::timeline::Timeline;
use super::{Property, Record, Verdict};
use crate::history::{Answer, Mode, Request, Update, Workload};

/// An object, by its type and its id.
type Object<'a> = (&'a str, &'a str);

pub(super) fn check(record: &Record, elsewhere: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Stores);
    let timeline = Timeline::of_all(record);
    for store in [record, elsewhere] {
        let written = written(store);
        for operation in store.operations.iter().filter(|operation| operation.workload == Workload::Store) {
            let here = &[operation.index];
            if operation.request.mode() == Some(Mode::Full) || operation.request.write().is_some() {
                let least = timeline.owed_by(operation, operation.start);
                at_least(
                    &mut verdict,
                    operation,
                    least,
                    "and before it began there was an answer, in one of the stores, of",
                );
            }
            match (&operation.request, operation.answer()) {
                (request, Some(Answer::Decided { allowed, .. })) => {
                    for (query, allowed) in queries_of(request).iter().zip(allowed) {
                        if !written.contains(&(query.kind.as_str(), query.id.as_str())) {
                            verdict.expect(!allowed, here, || {
                                format!("{query} was allowed in a store in which nothing was written about it")
                            });
                        }
                    }
                }
                (Request::List { kind, id: Some(id), .. }, Some(Answer::Listed { relationships, .. }))
                    if !written.contains(&(kind.as_str(), id.as_str())) =>
                {
                    verdict.expect(relationships.is_empty(), here, || {
                        format!("{relationships:?} were listed in a store in which they were never written")
                    });
                }
                (_, _) => {}
            }
        }
    }
    let indexes: BTreeSet<u64> = record.log.iter().map(|entry| entry.index).collect();
    for entry in &elsewhere.log {
        verdict.expect(!indexes.contains(&entry.index), &[], || format!("both stores changed at {}", entry.index));
    }
    verdict
}

/// The objects of all writes, whatever their outcome.
fn written(store: &Record) -> HashSet<Object<'_>> {
    let writes = store.operations.iter().filter_map(|operation| operation.request.write());
    let objects = writes.flat_map(|write| &write.updates).map(|update| {
        let (Update::Touch(relationship) | Update::Delete(relationship)) = update;
        (relationship.kind.as_str(), relationship.id.as_str())
    });
    objects.collect()
}

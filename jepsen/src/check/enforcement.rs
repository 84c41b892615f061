//! Checks revocations without relying on log indexes: once a revoking write is acknowledged as enforced everywhere, no
//! node and no edge (sidecar) may allow the revoked user.
//!
//! The workload grants each user access once, by ordinary writes. Then a write that waits for all edges revokes the
//! access for good, or an identity provider deactivates the user.

use std::collections::BTreeMap;

use super::answers::who;
use super::new_enemy::queries_of;
use super::{Property, Record, Verdict};
use crate::history::{Answer, Operation, Outcome, Request, Update, Workload};

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Enforced);
    let written = revocations(record).into_iter().map(|(user, write)| (user, (write.end, Some(write.index))));
    let left = record.rows.iter().filter_map(|row| Some((row.key.as_str(), (row.enforced_at?, None))));
    // For each user: when its revocation was answered, and the operation, if it is one.
    let revocations: BTreeMap<&str, (u64, Option<u64>)> = written.chain(left).collect();
    let is_promised = |operation: &&Operation| operation.workload == Workload::Edge;
    for operation in record.edges.iter().chain(record.operations.iter().filter(is_promised)) {
        for (user, is_in) in said(operation) {
            // A query sent before that answer may be answered from an older state.
            let Some((end, index)) = revocations.get(user).filter(|(end, _)| operation.start > *end) else {
                continue;
            };
            let operations: Vec<u64> = index.iter().copied().chain([operation.index]).collect();
            verdict.expect(!is_in, &operations, || {
                let late = (operation.start - end) / 1_000_000;
                format!("{} lets {user} in, asked {late} ms after all were to decide otherwise", who(operation))
            });
        }
    }
    verdict
}

/// For each user, the write after whose answer the user is shut out everywhere.
fn revocations(record: &Record) -> BTreeMap<&str, &Operation> {
    let mut writes: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in record.operations.iter().filter(|operation| operation.workload == Workload::Edge) {
        for update in operation.request.write().into_iter().flat_map(|write| &write.updates) {
            let (Update::Touch(relationship) | Update::Delete(relationship)) = update;
            if relationship.subject.kind == "user" {
                writes.entry(&relationship.subject.id).or_default().push(operation);
            }
        }
    }
    writes.into_iter().filter_map(|(user, writes)| Some((user, last(&writes)?))).collect()
}

/// Of the writes about a user, the one that was answered as enforced, if all others had ended before it.
fn last<'a>(writes: &[&'a Operation]) -> Option<&'a Operation> {
    let is_enforced = |o: &&Operation| matches!(o.answer(), Some(Answer::Written { enforced: Some(true), .. }));
    let revocation = writes.iter().copied().find(is_enforced)?;
    // A write of unknown outcome may let the user in again.
    let is_over = |o: &&Operation| !matches!(o.outcome, Outcome::Info(_)) && o.end < revocation.start;
    writes.iter().filter(|other| other.index != revocation.index).all(is_over).then_some(revocation)
}

/// The users that an answer is about, and whether it lets them in.
fn said(operation: &Operation) -> Vec<(&str, bool)> {
    match (&operation.request, operation.answer()) {
        (request, Some(Answer::Decided { allowed, .. })) => {
            let users = queries_of(request).iter().map(|query| query.subject.id.as_str());
            users.zip(allowed.iter().copied()).collect()
        }
        (Request::Resources { user, .. }, Some(Answer::Found { ids, .. })) => vec![(user.as_str(), !ids.is_empty())],
        // Each document is named after the user who is let in.
        (Request::Subjects { id, .. }, Some(Answer::Found { ids, .. })) => vec![(id.as_str(), ids.contains(id))],
        (_, _) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Row;
    use crate::synthetic_record;

    #[test]
    fn only_access_after_an_enforced_revocation_is_a_violation() {
        let mut record = synthetic_record::clean(1, 1);
        let found = |record: &Record| (check(record).violations, check(record).opportunities);
        assert_eq!(found(&record), (0, 3));
        let decide = |record: &mut Record, at: usize| {
            if let Outcome::Ok(Answer::Decided { allowed, .. }) = &mut record.edges[at].outcome {
                allowed[0] = true;
            }
        };
        // Asked before the revocation, and after it.
        decide(&mut record, 0);
        assert_eq!(found(&record), (0, 3));
        decide(&mut record, 1);
        assert_eq!(found(&record), (1, 3));
        let mut at_a_node = record.clone();
        at_a_node.operations.push(Operation { node: 1, ..record.edges[1].clone() });
        assert_eq!(found(&at_a_node), (2, 4));
        for operation in &mut record.operations {
            if let Outcome::Ok(Answer::Written { enforced, .. }) = &mut operation.outcome {
                *enforced = enforced.map(|_| false);
            }
        }
        assert_eq!(found(&record), (0, 0), "a write that did not wait to the end promises nothing");

        let key = said(&record.edges[1])[0].0.to_owned();
        let start = record.edges[1].start;
        record.rows.push(Row { key, version: 2, relationships: Vec::new(), enforced_at: Some(start - 1) });
        assert_eq!(found(&record).0, 1, "the answer to an identity provider does");
    }
}

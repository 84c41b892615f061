//! Chooses the next operation for one client of `quorate bench`: a prepared request, a write of new relationships, or a
//! step of the read-your-writes workload.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use prost::bytes::Bytes;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::relationship_update::Operation as Change;
use quorate_wire::authzed::v1::{
    Consistency, ImportBulkRelationshipsRequest, Relationship, RelationshipUpdate, WriteRelationshipsRequest, ZedToken,
};
use rand::RngExt;
use rand::rngs::StdRng;

use super::connection::OperationResult;
use super::dataset::{Flat, Query, edge};
use super::messages::PutRequest;
use super::operation::{Call, Expected, Operation};

/// Documents of a client that reads its own writes.
const OWN_DOCUMENTS: usize = 64;
/// The one who views what is written.
const READER: &str = "w";

/// The operations of one client, one after the other.
#[derive(Debug)]
pub(super) enum OperationSequence {
    /// Those prepared, in turn, beginning at one's own place.
    Prepared(OperationCycle),
    Writes(NewRelationships),
    /// Those prepared, and now and then a write.
    Mixed {
        reads: OperationCycle,
        writes: NewRelationships,
        write_share: f64,
        random: Box<StdRng>,
    },
    /// Own writes, and checks of them.
    ReadYourWrites(Box<ReadYourWrites>),
}

impl OperationSequence {
    /// The next operation. Pass its result to `learn` before asking for another one.
    pub(super) fn next(&mut self) -> Operation {
        match self {
            Self::Prepared(cycle) => cycle.next(),
            Self::Writes(writes) => writes.next(),
            Self::Mixed { reads, writes, write_share, random } => {
                if random.random_bool(*write_share) {
                    writes.next()
                } else {
                    reads.next()
                }
            }
            Self::ReadYourWrites(session) => session.next(),
        }
    }

    /// Records the result of the last operation; `None` if it failed.
    pub(super) fn learn(&mut self, answer: Option<&OperationResult>) {
        match self {
            Self::Prepared(_) => {}
            Self::Writes(writes) | Self::Mixed { writes, .. } => writes.learn(answer),
            Self::ReadYourWrites(session) => session.learn(answer),
        }
    }

    /// Something that was written and acknowledged, if anything was: it must be there.
    pub(super) fn last_written(&self) -> Option<Query> {
        match self {
            Self::Writes(writes) | Self::Mixed { writes, .. } => writes.last_written.clone(),
            Self::Prepared(_) | Self::ReadYourWrites(_) => None,
        }
    }
}

/// Goes round over prepared operations; clients with the same step and other beginnings share them.
#[derive(Debug)]
pub(super) struct OperationCycle {
    operations: Arc<[Operation]>,
    at: usize,
    step: usize,
}

impl OperationCycle {
    /// There must be operations.
    pub(super) fn new(operations: Arc<[Operation]>, at: usize, step: usize) -> Self {
        let at = at % operations.len();
        Self { operations, at, step }
    }

    fn next(&mut self) -> Operation {
        let operation = self.operations[self.at].clone();
        self.at = (self.at + self.step) % self.operations.len();
        operation
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteMethod {
    Write,
    Import,
    EtcdPut,
}

/// Writes relationships that nobody wrote before.
#[derive(Debug)]
pub(super) struct NewRelationships {
    method: WriteMethod,
    name: String,
    items: u64,
    /// The number of documents of the flat part, if those get new viewers. Otherwise new documents get one viewer.
    flat_documents: Option<u64>,
    written: u64,
    pending: bool,
    last_written: Option<Query>,
}

impl NewRelationships {
    /// `name` must be of this client, and of this run, alone.
    pub(super) fn new(method: WriteMethod, name: String, items: u64, flat_documents: Option<u64>) -> Self {
        Self { method, name, items, flat_documents, written: 0, pending: false, last_written: None }
    }

    /// The document and the user of a relationship.
    fn pair(&self, number: u64) -> (String, String) {
        let new = format!("w{}-{number}", self.name);
        match self.flat_documents {
            Some(count) => (Flat::name(BuildHasherDefault::<DefaultHasher>::new().hash_one(&new) % count), new),
            None => (new, READER.to_owned()),
        }
    }

    fn next(&mut self) -> Operation {
        self.pending = true;
        let pairs = (0..self.items).map(|at| self.pair(self.written + at));
        let relationships = pairs.map(|(document, user)| viewer(document, user));
        match self.method {
            WriteMethod::Import => {
                let request = ImportBulkRelationshipsRequest { relationships: relationships.collect() };
                Operation::new(Call::Import, &request, Expected::Loaded(self.items), self.items)
            }
            WriteMethod::Write => {
                let updates = relationships.map(|one| update(one, Change::Touch)).collect();
                let request = WriteRelationshipsRequest { updates, ..Default::default() };
                Operation::new(Call::Write, &request, Expected::Done, self.items)
            }
            WriteMethod::EtcdPut => {
                let (document, user) = self.pair(self.written);
                let request = PutRequest { key: etcd_key(&document, &user), value: Bytes::from_static(ETCD_VALUE) };
                Operation::new(Call::EtcdPut, &request, Expected::Done, 1)
            }
        }
    }

    fn learn(&mut self, answer: Option<&OperationResult>) {
        if !std::mem::take(&mut self.pending) {
            return;
        }
        if matches!(answer, Some(OperationResult::Right(_))) {
            let (document, user) = self.pair(self.written);
            self.last_written = Some(Query::new(document, "view", user, true));
        }
        // One that failed may be there or not: its names are not used again.
        self.written += self.items;
    }
}

/// What stands in etcd for a relationship.
pub(super) const ETCD_VALUE: &[u8] = b"1";

/// The key that stands in etcd for a relationship.
pub(super) fn etcd_key(document: &str, user: &str) -> Bytes {
    format!("doc:{document}#viewer@user:{user}").into()
}

fn viewer(document: String, user: String) -> Relationship {
    edge("doc", document, "viewer", "user", user, "")
}

fn update(relationship: Relationship, change: Change) -> RelationshipUpdate {
    RelationshipUpdate { operation: change.into(), relationship: Some(relationship) }
}

/// A client with documents of its own, of which it gives and takes the permission: it alone knows whether it stands, and the
/// zookie of its last write must show it.
#[derive(Debug)]
pub(super) struct ReadYourWrites {
    name: String,
    write_share: f64,
    random: StdRng,
    /// Whether the reader may view each document, and how often its name was given up: a write that failed may still take
    /// effect much later.
    documents: Vec<(bool, u32)>,
    consistency: Requirement,
    pending: Option<(usize, bool)>,
}

impl ReadYourWrites {
    /// `consistency` has a zookie of any earlier time; with [`Requirement::FullyConsistent`], no zookie is used.
    pub(super) fn new(name: String, write_share: f64, consistency: Requirement, random: StdRng) -> Self {
        Self { name, write_share, random, documents: vec![(false, 0); OWN_DOCUMENTS], consistency, pending: None }
    }

    fn next(&mut self) -> Operation {
        let at = self.random.random_range(0..OWN_DOCUMENTS);
        let (allowed, generation) = self.documents[at];
        let document = format!("o{}-{at}-{generation}", self.name);
        if !self.random.random_bool(self.write_share) {
            let query = Query::new(document, "view", READER, allowed);
            let consistency = Consistency { requirement: Some(self.consistency.clone()) };
            return Operation::new(Call::Check, &query.to_check(consistency), Expected::Decision(allowed), 1);
        }
        self.pending = Some((at, !allowed));
        let change = if allowed { Change::Delete } else { Change::Touch };
        let request = WriteRelationshipsRequest {
            updates: vec![update(viewer(document, READER.to_owned()), change)],
            ..Default::default()
        };
        Operation::new(Call::Write, &request, Expected::Done, 1)
    }

    fn learn(&mut self, answer: Option<&OperationResult>) {
        let Some((at, gives)) = self.pending.take() else { return };
        let (allowed, generation) = &mut self.documents[at];
        match answer {
            Some(OperationResult::Right(zookie)) => {
                *allowed = gives;
                if let (Some(token), Requirement::AtLeastAsFresh(_)) = (zookie, &self.consistency) {
                    self.consistency = Requirement::AtLeastAsFresh(ZedToken { token: token.clone() });
                }
            }
            Some(OperationResult::Wrong(_)) | None => (*allowed, *generation) = (false, *generation + 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message;
    use quorate_wire::authzed::v1::CheckPermissionRequest;
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn clients_share_the_prepared_operations() {
        let operations: Arc<[Operation]> = (0..10)
            .map(|at| {
                Operation::new(Call::Import, &ImportBulkRelationshipsRequest::default(), Expected::Loaded(at), at)
            })
            .collect();
        let mut turns: Vec<OperationCycle> =
            (0..3).map(|client| OperationCycle::new(Arc::clone(&operations), client, 3)).collect();
        let seen: Vec<u64> = (0..9).map(|n: usize| turns[n % 3].next().items).collect();
        assert_eq!(seen, [0, 1, 2, 3, 4, 5, 6, 7, 8]);
    }

    #[test]
    fn writes_use_new_names_and_only_acknowledged_ones_are_remembered() {
        let mut writes = NewRelationships::new(WriteMethod::Write, "r-0".to_owned(), 2, None);
        let names = |operation: &Operation| -> Vec<String> {
            let request = WriteRelationshipsRequest::decode(operation.body.clone()).unwrap();
            request.updates.into_iter().map(|u| u.relationship.unwrap().resource.unwrap().object_id).collect()
        };
        assert_eq!(names(&writes.next()), ["wr-0-0", "wr-0-1"]);
        writes.learn(None);
        assert!(writes.last_written.is_none());
        assert_eq!(names(&writes.next()), ["wr-0-2", "wr-0-3"]);
        writes.learn(Some(&OperationResult::Right(None)));
        assert_eq!(writes.last_written.as_ref().unwrap().document, "wr-0-2");
    }

    #[test]
    fn new_viewers_are_spread_over_the_checked_documents() {
        let writes = NewRelationships::new(WriteMethod::Write, "r-0".to_owned(), 1, Some(3));
        let (documents, users): (BTreeSet<_>, BTreeSet<_>) = (0..100).map(|number| writes.pair(number)).unzip();
        assert_eq!((documents, users.len()), ((0..3).map(Flat::name).collect(), 100));
    }

    #[test]
    fn own_writes_are_expected_with_their_zookie_and_not_after_a_failure() {
        let start = Requirement::AtLeastAsFresh(ZedToken { token: "start".to_owned() });
        let mut session = ReadYourWrites::new("r-0".to_owned(), 0.5, start, StdRng::seed_from_u64(1));
        let mut checks = 0;
        let mut writes = 0;
        for turn in 0..1000 {
            let operation = session.next();
            if operation.call == Call::Check {
                let request = CheckPermissionRequest::decode(operation.body.clone()).unwrap();
                let requirement = request.consistency.unwrap().requirement;
                assert_eq!(requirement.as_ref(), Some(&session.consistency));
                checks += 1;
                session.learn(Some(&OperationResult::Right(None)));
            } else if turn % 7 == 0 {
                let (at, _) = session.pending.unwrap();
                let before = session.documents[at].1;
                session.learn(None);
                assert_eq!(session.documents[at], (false, before + 1));
            } else {
                let (at, gives) = session.pending.unwrap();
                session.learn(Some(&OperationResult::Right(Some(format!("z{turn}")))));
                assert_eq!(session.documents[at].0, gives);
                assert_eq!(session.consistency, Requirement::AtLeastAsFresh(ZedToken { token: format!("z{turn}") }));
                writes += 1;
            }
        }
        assert!(checks > 300 && writes > 300, "{checks} {writes}");
    }
}

//! Shared helpers for the tests of the in-memory graph. The tests compare the graph with `MemoryStore`, on little data
//! in B-trees of many levels.

mod histories;
mod kinds;
mod readers;
mod rebuilds;
mod scopes;
mod trees;

use super::{GraphRevision, GraphView, GraphWriter, RelationSet};
use crate::model::{
    CaveatUse, ObjectRef, Qualifiers, RelationName, Revision, SubjectRef, TimestampMs, Tuple, TupleKey,
};

fn rev(index: u64) -> Revision {
    Revision::new(index)
}

/// `type:id#relation@type:id` or `…#relation`.
fn key(text: &str) -> TupleKey {
    let object = |text: &str| {
        let (object_type, id) = text.split_once(':').unwrap();
        ObjectRef::new(object_type, id).unwrap()
    };
    let (left, right) = text.split_once('@').unwrap();
    let (resource, relation) = left.split_once('#').unwrap();
    let (subject, of_subject) = right.split_once('#').unwrap_or((right, ""));
    let subject = SubjectRef { object: object(subject), relation: RelationName::new(of_subject).ok() };
    TupleKey { resource: object(resource), relation: RelationName::new(relation).unwrap(), subject }
}

fn plain(text: &str) -> Tuple {
    Tuple::unqualified(key(text))
}

/// One of four qualifiers, the first of which is empty.
fn qualifiers(way: u8) -> Qualifiers {
    let caveat = |json: &str| Some(CaveatUse { name: "if_it".to_owned(), context_json: json.to_owned() });
    match way {
        0 => Qualifiers::default(),
        1 => Qualifiers { caveat: caveat(""), expires_at: None },
        2 => Qualifiers { caveat: None, expires_at: Some(TimestampMs(7)) },
        _ => Qualifiers { caveat: caveat("{\"a\": 1}"), expires_at: Some(TimestampMs(9)) },
    }
}

/// A graph of one store that shows all that it is fed.
struct Fed {
    writer: GraphWriter,
    reached: GraphRevision,
}

impl Fed {
    fn new(scope: RelationSet) -> Self {
        let reached = GraphRevision::default();
        Self { writer: GraphWriter::new(scope, reached.clone()), reached }
    }

    fn publish(&mut self, applied: Revision) {
        self.writer.publish(applied);
        self.reached.advance(applied);
    }

    fn view(&self, revision: Revision) -> GraphView {
        self.writer.graph().view(revision).unwrap()
    }
}

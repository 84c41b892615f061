//! Compares the canonical texts of requests with `golden.txt`. If a text changed between versions, a repeated request
//! would count as a different one.

use std::collections::BTreeMap;

use quorate_core::model::{
    CaveatUse, ObjectId, ObjectRef, Precondition, Qualifiers, SubjectRef, TimestampMs, TraitFilter, Tuple, TupleKey,
    TupleUpdate, TypeName,
};

use super::*;

const GOLDEN: &str = include_str!("golden.txt");

/// Compares texts with the file, line by line.
struct Golden(BTreeMap<&'static str, &'static str>);

impl Golden {
    fn write(&mut self, name: &str, asked: RepeatableWrite<'_>) {
        self.compare(name, asked.to_json());
    }

    fn pages(&mut self, name: &str, asked: PagedRead<'_>) {
        self.compare(name, asked.to_json(StoreId::new(1)));
    }

    fn compare(&mut self, name: &str, json: Vec<u8>) {
        assert_eq!(self.0.remove(name), Some(String::from_utf8(json).expect("text").as_str()), "{name}");
    }
}

fn update(kind: UpdateKind, subject_relation: &str, qualifiers: Qualifiers) -> TupleUpdate {
    let key = TupleKey {
        resource: ObjectRef::new("document", "a").expect("valid"),
        relation: RelationName::new("viewer").expect("valid"),
        subject: SubjectRef::new("group", "b", subject_relation).expect("valid"),
    };
    TupleUpdate { kind, tuple: Tuple { key, qualifiers } }
}

fn of_documents() -> TupleFilter {
    TupleFilter { resource_type: TypeName::new("document").ok(), ..TupleFilter::default() }
}

/// A filter with a subject of this relation, and everything else that can be set beside a prefix.
fn whole(relation: SubjectRelationFilter) -> TupleFilter {
    TupleFilter {
        resource_id_prefix: Some("a/".to_owned()),
        relation: RelationName::new("viewer").ok(),
        subject: Some(model::SubjectFilter {
            subject_type: TypeName::new("group").expect("valid"),
            subject_id: ObjectId::new("b").ok(),
            relation,
        }),
        traits: Some(TraitFilter { caveat: Some("odd".to_owned()), expires: true }),
        ..of_documents()
    }
}

fn writes(golden: &mut Golden) {
    let caveat = CaveatUse { name: "odd".to_owned(), context_json: r#"{"n":1}"#.to_owned() };
    let updates = [
        update(UpdateKind::Create, "", Qualifiers::default()),
        update(UpdateKind::Touch, "member", Qualifiers { caveat: Some(caveat), expires_at: Some(TimestampMs(7)) }),
        update(UpdateKind::Delete, "", Qualifiers::default()),
    ];
    let filter = of_documents();
    let preconditions = [
        Precondition { kind: PreconditionKind::MustMatch, filter: filter.clone() },
        Precondition { kind: PreconditionKind::MustNotMatch, filter: whole(SubjectRelationFilter::Any) },
    ];
    let tuples = RepeatableWrite::Tuples { updates: &updates, preconditions: &preconditions, metadata_json: "{}" };
    golden.write("write", tuples);
    for (name, cursor) in [("delete", None), ("delete_on", Some("c"))] {
        let deletion = RepeatableWrite::Deletion {
            filter: &filter,
            preconditions: &[],
            limit: 10,
            allow_partial: true,
            metadata_json: "",
            cursor,
        };
        golden.write(name, deletion);
    }
    golden.write("schema", RepeatableWrite::Schema { text: "definition user {} // \"é\"" });
    golden.write("candidate", RepeatableWrite::Candidate { text: "definition user {}" });
    let counted = whole(SubjectRelationFilter::Concrete);
    golden.write("counter", RepeatableWrite::Counter { name: "all", filter: Some(&counted) });
    golden.write("no_counter", RepeatableWrite::Counter { name: "all", filter: None });
}

fn pages(golden: &mut Golden) {
    let member = RelationName::new("member").expect("valid");
    let reads = [
        ("read_any", SubjectRelationFilter::Any, Consistency::MinimizeLatency),
        ("read_direct", SubjectRelationFilter::Direct, Consistency::FullyConsistent),
        ("read_relation", SubjectRelationFilter::Relation(member), Consistency::AtLeastAsFresh("z".to_owned())),
        ("read_concrete", SubjectRelationFilter::Concrete, Consistency::AtExactSnapshot("z".to_owned())),
    ];
    for (name, relation, consistency) in reads {
        golden.pages(name, PagedRead::Read { consistency: &consistency, filter: &whole(relation), limit: 5 });
    }
    let names = ["document", "view", "user", "b", ""];
    let consistency = &Consistency::MinimizeLatency;
    golden.pages("resources", PagedRead::Resources { names, consistency, context: r#"{"n":1}"#, limit: 0 });
    golden.pages("export", PagedRead::Export { filter: Some(&of_documents()) });
    golden.pages("export_all", PagedRead::Export { filter: None });
    golden.pages("deletion", PagedRead::Deletion { filter: &of_documents(), limit: 5 });
}

#[test]
fn request_texts_match_the_golden_file() {
    let lines = GOLDEN.lines().filter(|line| !line.starts_with('#'));
    let mut golden = Golden(lines.filter_map(|line| line.split_once(' ')).collect());
    writes(&mut golden);
    pages(&mut golden);
    assert!(golden.0.is_empty(), "nothing is compared with {:?}", golden.0.keys());
}

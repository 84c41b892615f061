//! Tests the JSON Lines connector with files that grow, are replaced, or are read twice, and with valid and invalid
//! lines.

use std::io::Write as _;

use quorate_core::model::{ObjectRef, RelationName, SubjectRef, TupleKey};
use quorate_wire::authzed::v1::{ObjectReference, Relationship, SubjectReference};
use quorate_wire::quorate::v1::row_change;

use super::reader::MAX_WHOLE_LINE_BYTES;
use super::*;
use crate::relation_effects::RelationEffects;

fn texts(lines: Vec<Line>) -> Vec<String> {
    let text = |line: Line| match line.text {
        LineText::Whole(text) => text,
        LineText::Ends(..) => panic!("line {} is too long", line.number),
    };
    lines.into_iter().map(text).collect()
}

fn append(path: &Path, text: &str) {
    let mut file = std::fs::OpenOptions::new().append(true).open(path).expect("writable");
    file.write_all(text.as_bytes()).expect("written");
}

#[tokio::test]
async fn a_file_is_read_in_parts_up_to_its_unfinished_last_line() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("changes.jsonl");
    std::fs::write(&path, "\u{FEFF}a\nb\r\n\nc").expect("written");
    let mut reader = LineReader::open(&path, false).await.expect("readable");
    for expected in [&["a", "b"][..], &[""], &["c"], &[]] {
        assert_eq!(texts(reader.next(2).await.expect("text")), expected);
    }
}

#[tokio::test]
async fn a_file_that_gets_another_name_for_a_moment_is_read_to_its_end() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("changes.jsonl");
    let away = directory.path().join("away");
    std::fs::write(&path, "a\n").expect("written");
    let mut reader = LineReader::open(&path, true).await.expect("readable");
    assert_eq!(texts(reader.next(9).await.expect("text")), ["a"]);
    std::fs::rename(&path, &away).expect("renamed");
    append(&away, "b\n");
    assert_eq!(texts(reader.next(9).await.expect("text")), ["b"], "it is the same file");
    // A copy takes its place, and goes on.
    std::fs::copy(&away, &path).expect("copied");
    append(&path, "c\n");
    assert_eq!(texts(reader.next(9).await.expect("text")), [""; 0]);
    let mut reader = LineReader::open(&path, true).await.expect("readable");
    assert_eq!(texts(reader.next(9).await.expect("text")), ["a", "b", "c"]);
}

#[tokio::test]
async fn an_overwritten_file_ends_but_one_that_grows_does_not() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("changes.jsonl");
    for (content, further) in [("a\nx\nc\n", &[][..]), ("a\n", &[]), ("a\nx\nc\nd\n", &["d"])] {
        std::fs::write(&path, "a\nb\n").expect("written");
        let mut reader = LineReader::open(&path, true).await.expect("readable");
        assert_eq!(texts(reader.next(9).await.expect("text")), ["a", "b"]);
        append(&path, "c\n");
        assert_eq!(texts(reader.next(9).await.expect("text")), ["c"]);
        assert!(!reader.is_overwritten().await);
        std::fs::write(&path, content).expect("written");
        assert!(reader.is_overwritten().await, "{content:?}");
        let mut read = Vec::new();
        while let lines @ [_, ..] = texts(reader.next(9).await.expect("text")).as_slice() {
            read.extend_from_slice(lines);
        }
        assert_eq!(read, further, "{content:?}");
    }
}

#[tokio::test]
async fn a_line_of_any_length_fails_under_its_key_and_the_next_one_is_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("changes.jsonl");
    let list = format!("\"relationships\":[\"viewer\",\"{}\"]", "x".repeat(MAX_WHOLE_LINE_BYTES));
    let lines =
        format!("\u{FEFF}{{\"key\":\"[a]\",{list},\"version\":7}}\n{{{list},\"version\":7,\"key\":\"[a]\"}}\nnext\n");
    std::fs::write(&path, lines).expect("written");
    let mut reader = LineReader::open(&path, false).await.expect("readable");
    let job = connector();
    for _ in 0..2 {
        let line = reader.next(1).await.expect("text").remove(0);
        let LineChange { change, is_too_large, .. } = job.change(&line.text, &job.mapping.relations()).expect("valid");
        assert_eq!((change.key.as_str(), change.version, is_too_large), ("[a]", 7, true));
        assert!(matches!(change.change, Some(row_change::Change::Fails(wire::RowFails { was_read: false, .. }))));
    }
    assert_eq!(texts(reader.next(1).await.expect("text")), ["next"]);
}

/// A relationship of `relation`.
fn parse(relation: &str) -> Result<Tuple, String> {
    Ok(Tuple::unqualified(TupleKey {
        resource: ObjectRef::kept("document", "a").expect("valid"),
        relation: RelationName::new(relation).map_err(|error| error.to_string())?,
        subject: SubjectRef::kept("user", "ada", "").expect("valid"),
    }))
}

fn connector() -> JsonLinesConnector {
    let mapping = Mapping::parse("source = \"hr\"\nrelations = [\"document#viewer\"]").expect("valid");
    let source = "hr".to_owned();
    let holder = "first".to_owned();
    let lapses_after = Duration::from_secs(10);
    let claim = SourceClaim { source, holder, lapses_after, take_over: false, max_silence_ms: None };
    JsonLinesConnector {
        file: PathBuf::new(),
        mapping: Arc::new(mapping),
        claim,
        parse,
        is_full: false,
        follows: false,
    }
}

#[test]
fn a_line_gives_only_the_relations_of_its_mapping() {
    let job = connector();
    let relations = job.mapping.relations();
    let change = |given: &str| {
        let line = format!("{{\"key\":\"1\",\"version\":1,\"relationships\":[{given}]}}");
        job.change(&LineText::Whole(line), &relations).map(|row| row.change.change)
    };
    assert!(matches!(change("\"viewer\""), Ok(Some(row_change::Change::Gives(_)))));
    assert!(matches!(change(""), Ok(Some(row_change::Change::Gone(_)))));
    assert!(matches!(change("\"?\""), Ok(Some(row_change::Change::Fails(_)))), "others are not held up by it");
    let error = change("\"viewer\", \"editor\"").expect_err("it belongs to somebody else");
    assert!(error.contains("document#editor"), "{error}");
}

#[test]
fn a_changed_mapping_or_an_unfinished_reload_means_that_rows_are_missing() {
    use wire::{ReconcilePhase as Phase, ReconcileReason as Reason};
    let lacks = |phase: Phase, reason: Option<Reason>, applied: u64| {
        let counts = wire::SourceCounts { applied, ..wire::SourceCounts::default() };
        lacks_rows(&wire::SourceOpened {
            phase: phase.into(),
            reasons: reason.into_iter().map(i32::from).collect(),
            counts: Some(counts),
            ..wire::SourceOpened::default()
        })
    };
    assert!(!lacks(Phase::Due, Some(Reason::New), 0), "the first run");
    assert!(!lacks(Phase::None, None, 5) && !lacks(Phase::Sweeping, None, 5));
    assert!(lacks(Phase::Due, Some(Reason::MappingChanged), 5));
    assert!(lacks(Phase::Sending, None, 5), "a run with all rows ended early");
    assert!(lacks(Phase::Sending, Some(Reason::New), 5), "even if it was the first");
}

#[test]
fn a_renewed_ban_goes_before_the_grants_of_a_large_line() {
    let relationship = |relation: &str, user: usize, expires_s: i64| Relationship {
        resource: Some(ObjectReference { object_type: "doc".to_owned(), object_id: "a".to_owned() }),
        relation: relation.to_owned(),
        subject: Some(SubjectReference {
            object: Some(ObjectReference { object_type: "user".to_owned(), object_id: user.to_string() }),
            ..SubjectReference::default()
        }),
        optional_expires_at: Some(prost_types::Timestamp { seconds: expires_s, nanos: 0 }),
        ..Relationship::default()
    };
    let effect = |relation: &str, restricts: bool| wire::RelationEffect {
        relation: Some(wire::SourceRelation { object_type: "doc".to_owned(), relation: relation.to_owned() }),
        grants: !restricts,
        restricts,
    };
    let effects = [effect("viewer", false), effect("banned", true)];
    let mut reported = RelationEffects::default();
    reported.update(&effects);
    let stored: Vec<_> = (0..1_001).map(|user| relationship("banned", user, 1_000)).collect();
    // Of the 1,001 stored bans, none, one or all are renewed.
    for (renewed, lacks_bans) in [(0, false), (1, false), (1_001, true)] {
        let grants = (0..1_000).map(|user| relationship("viewer", user, 1_000));
        let bans =
            (0..1_001).map(|user| relationship("banned", user, if user + renewed > 1_000 { 2_000 } else { 1_000 }));
        let mut row = wire::RowFails { relationships: grants.chain(bans).collect(), ..wire::RowFails::default() };
        let missing = large_line::shorten(&mut row, &stored, &reported);
        assert_eq!(missing.may_restrict(&effects), lacks_bans, "{renewed}");
        assert_eq!(missing.may_restrict(&effects[1..]), lacks_bans, "a schema without viewers");
        assert!(missing.may_restrict(&[]), "unknown effects");
        assert_eq!(row.relationships.contains(&relationship("banned", 1_000, 2_000)), renewed == 1, "{renewed}");
    }
}

//! Tests the JSON Lines connector with files that grow, are replaced, or are read twice, and with valid and invalid
//! lines.

use std::io::Write as _;

use quorate_core::model::{ObjectRef, SubjectRef, TupleKey};

use super::reader::LineEnd;
use super::*;

async fn read(file: &std::path::Path, position: &mut FilePosition) -> Vec<String> {
    let mut reader = LineReader::open(file, position, false).await.expect("readable");
    let mut texts = Vec::new();
    loop {
        let lines = reader.next(2).await.expect("text");
        let Some(last) = lines.last() else { return texts };
        assert!(lines.len() <= 2);
        *position = position.at(last.end);
        texts.extend(lines.into_iter().map(|line| line.text));
    }
}

#[tokio::test]
async fn a_file_that_grows_is_read_on_and_another_one_from_its_beginning() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("changes.jsonl");
    std::fs::write(&path, "\u{FEFF}a\nb\r\n\nc").expect("written");
    let mut position = FilePosition::default();
    assert_eq!(read(&path, &mut position).await, ["a", "b", "", "c"]);
    assert_eq!(read(&path, &mut position).await, [""; 0]);
    let mut file = std::fs::OpenOptions::new().append(true).open(&path).expect("writable");
    writeln!(file, "\nd").expect("written");
    let again = FilePosition::read(&position.to_bytes());
    assert_eq!(again, position);
    assert_eq!(read(&path, &mut position).await, ["", "d"], "the line break after c is an empty line now");
    std::fs::write(&path, "x\ny\nz and more than there was\n").expect("written");
    assert_eq!(read(&path, &mut position).await.len(), 3);
    std::fs::write(&path, "x\n").expect("written");
    assert_eq!(read(&path, &mut position).await, ["x"], "it is shorter than what was read");
}

#[tokio::test]
async fn a_file_that_gets_another_name_for_a_moment_is_read_to_its_end() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("changes.jsonl");
    let away = directory.path().join("away");
    std::fs::write(&path, "a\n").expect("written");
    let mut position = FilePosition::default();
    let mut reader = LineReader::open(&path, &mut position, true).await.expect("readable");
    let texts = |lines: Vec<reader::Line>| lines.into_iter().map(|line| line.text).collect::<Vec<_>>();
    assert_eq!(texts(reader.next(9).await.expect("text")), ["a"]);
    let append = |path: &std::path::Path, text: &str| {
        let mut file = std::fs::OpenOptions::new().append(true).open(path).expect("writable");
        file.write_all(text.as_bytes()).expect("written");
    };
    std::fs::rename(&path, &away).expect("renamed");
    append(&away, "b\n");
    assert_eq!(texts(reader.next(9).await.expect("text")), ["b"], "it is the same file");
    // A copy takes its place, and goes on.
    std::fs::copy(&away, &path).expect("copied");
    append(&path, "c\n");
    assert_eq!(texts(reader.next(9).await.expect("text")), [""; 0]);
    position = position.at(LineEnd { bytes: 4, lines: 2 });
    let mut reader = LineReader::open(&path, &mut position, true).await.expect("readable");
    assert_eq!(texts(reader.next(9).await.expect("text")), ["c"]);
}

#[tokio::test]
async fn a_line_has_a_limit() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("changes.jsonl");
    std::fs::write(&path, "x".repeat((1 << 20) + 2)).expect("written");
    let mut reader = LineReader::open(&path, &mut FilePosition::default(), false).await.expect("readable");
    assert!(reader.next(9).await.expect_err("too long").contains("line 1 is longer"));
}

/// A relationship of `relation`.
fn parse(relation: &str) -> Result<Tuple, String> {
    Ok(Tuple::unqualified(TupleKey {
        resource: ObjectRef::kept("document", "a").expect("valid"),
        relation: RelationName::new(relation).map_err(|error| error.to_string())?,
        subject: SubjectRef::kept("user", "ada", "").expect("valid"),
    }))
}

#[test]
fn a_line_gives_only_the_relations_of_its_mapping() {
    let mapping = Mapping::parse("source = \"hr\"\nrelations = [\"document#viewer\"]").expect("valid");
    let source = "hr".to_owned();
    let holder = "first".to_owned();
    let lapses_after = Duration::from_secs(10);
    let claim = SourceClaim { source, holder, lapses_after, take_over: false };
    let relations = mapping.relations();
    let job = JsonLinesConnector {
        file: PathBuf::new(),
        mapping: Arc::new(mapping),
        claim,
        parse,
        is_full: false,
        follows: false,
    };
    let change = |given: &str| {
        let line = format!("{{\"key\":\"1\",\"version\":1,\"relationships\":[{given}]}}");
        job.change(&line, &relations).map(|change| change.change)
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

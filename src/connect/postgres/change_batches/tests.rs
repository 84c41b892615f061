//! Tests the conversion to row changes with replication messages recorded from PostgreSQL 15. `recorded.txt` has the
//! messages, each after the SQL that caused them.

use std::collections::BTreeMap;

use super::*;
use crate::change::RowUpdate;

const MAPPING: &str = r#"
source = "a"
[tables.folders]
relationships = ["folder:{id}#parent@folder:{parent}"]
[tables.wide]
relationships = ["document:{id}#owner@user:{owner}"]
[tables.whole]
relationships = ["document:{id}#editor@user:{owner}"]
[tables.typed]
relationships = [{ relationship = "document:{id}#viewer@user:{code}-{name}", when = "level > 2 && code == 'ab'" }]
"#;

/// The messages by the name of their part.
fn recorded() -> BTreeMap<&'static str, Vec<Vec<u8>>> {
    let mut parts = BTreeMap::new();
    let mut part = "";
    for line in include_str!("../recorded.txt").lines() {
        match line.strip_prefix("# ") {
            Some(title) => part = title.split(':').next().expect("there is a first"),
            None => {
                let byte = |at| u8::from_str_radix(&line[at..at + 2], 16).expect("hexadecimal digits");
                let message = (0..line.len()).step_by(2).map(byte).collect();
                parts.entry(part).or_insert_with(Vec::new).push(message);
            }
        }
    }
    parts
}

/// The mapped tables by the numbers that the recorded messages have for them.
fn builder() -> BatchBuilder {
    let mapping = Arc::new(Mapping::parse(MAPPING).expect("valid"));
    let mut followed = FollowedTables::default();
    for message in recorded().values().flatten() {
        let Ok(Message::Relation(Relation { id, schema, name, .. })) = decode(message) else { continue };
        let name = TableName { schema, name };
        if mapping.tables().iter().any(|table| table.name == name) {
            followed.tables.insert(id, FollowedTable { name, key: vec!["id".to_owned()] });
        }
    }
    BatchBuilder::new(mapping, followed)
}

/// The changes of rows in each batch, in order; followed by the truncated tables, and by `…` in the middle of a
/// transaction.
fn outcome(builder: &mut BatchBuilder) -> Vec<String> {
    let mut batches = Vec::new();
    while let Some(Batch { changes, emptied, end, .. }) = builder.take() {
        let text = |RowUpdate { table, key, change }| match change.state {
            State::Gone => format!("{} {key} gone", table.name),
            State::Present { table: bound, values } if bound.lacks_a_value(&values) => {
                format!("{} {key} lacks", table.name)
            }
            State::Present { table: bound, values } => {
                let given = bound.relationships(&values).expect("valid");
                let given: Vec<String> = given.iter().map(|tuple| tuple.key.to_string()).collect();
                format!("{} {key} {}", table.name, given.join(" "))
            }
        };
        let mut texts: Vec<String> = changes.into_ordered().into_iter().map(text).collect();
        texts.extend(emptied.iter().flat_map(|(tables, _)| tables).map(|table| format!("{} emptied", table.name)));
        texts.extend(end.is_none().then(|| "…".to_owned()));
        batches.push(texts.join(", "));
    }
    batches
}

#[test]
fn recorded_replication_messages_become_row_changes() {
    let recorded = recorded();
    let long = "o".repeat(1_000);
    for (part, expected) in [
        ("insert", vec!["folders 1 , folders 2 folder:2#parent@folder:1".to_owned()]),
        ("update", vec!["folders 2 folder:2#parent@folder:3".to_owned()]),
        ("key", vec!["folders 2 gone, folders 4 folder:4#parent@folder:3".to_owned()]),
        ("delete", vec!["folders 1 gone".to_owned()]),
        ("large", vec![format!("wide 1 document:1#owner@user:{long}")]),
        ("unchanged", vec!["wide 1 lacks".to_owned()]),
        ("whole", vec!["whole 1 gone".to_owned()]),
        (
            "truncate",
            vec![
                "folders 5 folder:5#parent@folder:1, folders emptied, …".to_owned(),
                "folders 6 folder:6#parent@folder:1".to_owned(),
            ],
        ),
        ("altered", vec!["folders 6 folder:6#parent@folder:8".to_owned()]),
        ("ours", vec![String::new()]),
        // `level` has a domain of int, `code` is a char(5), and `name` has a domain of such a domain.
        ("typed", vec!["typed 1 document:1#viewer@user:ab-c, typed 2 ".to_owned()]),
    ] {
        let mut builder = builder();
        recorded[part].iter().for_each(|message| builder.read(message).expect(part));
        assert!(builder.open.is_none());
        assert_eq!(outcome(&mut builder), expected, "{part}");
    }
    assert!(!recorded.contains_key("rolled back"), "nothing arrives of it");
}

#[test]
fn transactions_accumulate_in_one_batch_until_it_is_taken() {
    let recorded = recorded();
    let mut builder = builder();
    for message in ["large", "unchanged", "update"].iter().flat_map(|part| &recorded[part]) {
        builder.read(message).expect("valid");
    }
    let long = "o".repeat(1_000);
    let expected = format!("folders 2 folder:2#parent@folder:3, wide 1 document:1#owner@user:{long}");
    assert_eq!(outcome(&mut builder), [expected], "what is left out of a change is known from the one before");
}

#[test]
fn a_mapped_column_that_is_gone_stops_the_feed() {
    let mut builder = builder();
    let ends = recorded()["column gone"].iter().find_map(|message| builder.read(message).err());
    let text = ends.expect("it does not fit").to_string();
    assert!(text.contains("has no column \"parent\""), "{text}");
}

#[test]
fn a_table_keeps_its_number_under_any_name() {
    // As after ALTER TABLE folders RENAME TO archive.
    let renamed = |message: &Vec<u8>| {
        let mut message = message.clone();
        let at = message.windows(8).position(|bytes| bytes == b"folders\0");
        if let Some(at) = at.filter(|_| message[0] == b'R') {
            message[at..at + 7].copy_from_slice(b"archive");
        }
        message
    };
    let recorded = recorded();
    let mut builder = builder();
    for message in &recorded["insert"] {
        builder.read(message).expect("valid");
    }
    assert!(!builder.take_redefined());
    for message in recorded["delete"].iter().map(renamed) {
        builder.read(&message).expect("valid");
    }
    assert!(builder.take_redefined(), "the catalog has news");
    assert_eq!(outcome(&mut builder), ["folders 2 folder:2#parent@folder:1, folders 1 gone"]);
    // Another table that has the name is not this one.
    for message in &recorded["insert"] {
        let mut message = message.clone();
        if matches!(message[0], b'R' | b'I') {
            message[4] ^= 0x55;
        }
        builder.read(&message).expect("valid");
    }
    assert!(builder.take_redefined(), "something has its name");
    assert_eq!(outcome(&mut builder), [""]);
}

#[test]
fn a_change_without_a_row_key_forces_a_reload() {
    let mut builder = builder();
    let ends = recorded()["delete"].iter().find_map(|message| {
        let mut message = message.clone();
        if message[0] == b'D' {
            // As from a partition with another identity: all columns are null.
            let columns = usize::from(message[7]);
            message.truncate(8);
            message.extend(std::iter::repeat_n(b'n', columns));
        }
        builder.read(&message).err()
    });
    let ends = ends.expect("the row is unknown");
    assert!(matches!(&ends, PostgresError::Altered(text) if text.contains("public.folders")), "{ends}");
}

#[test]
fn rows_that_take_over_keys_make_all_be_read_again() {
    let mut builder = builder();
    let ends = recorded()["shifted"].iter().find_map(|message| builder.read(message).err());
    assert!(matches!(&ends, Some(PostgresError::Altered(text)) if text.contains("public.whole")), "{ends:?}");
}

#[test]
fn a_large_transaction_comes_in_parts() {
    let recorded = recorded();
    let messages = &recorded["insert"];
    let (begin, rest) = messages.split_first().expect("there are some");
    let (commit, changes) = rest.split_last().expect("there are some");
    let mut builder = builder();
    builder.read(begin).expect("valid");
    changes.iter().for_each(|message| builder.read(message).expect("valid"));
    let insert = changes.iter().find(|message| message[0] == b'I').expect("there is one");
    // The id is the last digit of a text with a header of one byte.
    let row = |id: u32| {
        let text = id.to_string();
        let mut message = insert[..8].to_vec();
        message.push(b't');
        message.extend_from_slice(&u32::try_from(text.len()).expect("short").to_be_bytes());
        message.extend_from_slice(text.as_bytes());
        message.extend_from_slice(b"nn");
        message
    };
    let mut parts = 0;
    for id in 10..50_000 {
        builder.read(&row(id)).expect("valid");
        while let Some(batch) = builder.take() {
            assert!(batch.end.is_none() && batch.changes.len() <= max_call_rows() + 1);
            parts += 1;
        }
    }
    builder.read(commit).expect("valid");
    assert_eq!(parts, 2);
    let last = builder.take().expect("the rest");
    assert!(last.end.is_some() && last.changes.len() < max_call_rows() && builder.is_empty());
}

#[test]
fn truncated_or_damaged_replication_messages_cause_no_panic() {
    for message in recorded().values().flatten() {
        assert!(decode(message).is_ok());
        for end in 0..message.len().min(200) {
            // Some messages are valid without their last byte, but none may cause a panic.
            let _ = builder().read(&message[..end]);
        }
        for at in 0..message.len().min(100) {
            let mut damaged = message.clone();
            damaged[at] ^= 0xFF;
            let _ = builder().read(&damaged);
        }
    }
}

//! The formats of files with relationships. The format is detected from the content, then from the name of the file,
//! unless the user names one.
//! Also reads the relationships of backups and of validation files.

use std::io::{BufRead, Cursor, Read};
use std::path::Path;

pub(super) use address_case::{AddressCase, Capitals};
use clap::ValueEnum;
pub(super) use escaped_ids::EscapedIds;
use json::JsonRecords;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::input_file;
use quorate_cli_common::text_file;
use quorate_cli_common::zed_backup::{BACKUP, BackupReader, check_complete};
use quorate_core::model::Tuple;
use quorate_core::text_encoding::TextReader;
use quorate_validation::text_format::fields::{self, FieldRules};
use quorate_validation::text_format::file_kind::{FileKind, Finder};
use quorate_validation::text_format::line_reader::{LineError, Lines, Records, read_line};
use quorate_validation::text_format::relationship_syntax::{RelationshipText, parse_tuple};
use quorate_validation::text_format::table::Table;
use quorate_validation::{FILE_BYTES, relationships_of, tuples_of};

mod address_case;
mod escaped_ids;
mod json;

/// How a file holds relationships.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// One relationship per line, as `relationship read` prints them
    Lines,
    /// JSON objects, one per line or in an array, as `relationship read --json` prints them
    Json,
    /// A table with a header (CSV), as spreadsheets save it
    #[value(alias = "tsv")]
    Csv,
    /// The `relationships` of a validation file, or a list of OpenFGA tuples
    Yaml,
    /// The relationships of a backup that `zed backup create` wrote
    Backup,
}

/// The relationships of a file.
pub(super) type RelationshipRecords = Box<dyn Records<Item = Tuple> + Send>;

/// An open file with relationships.
pub(super) struct RelationshipFile {
    pub(super) records: RelationshipRecords,
    /// The size in bytes, if it is known.
    pub(super) size: Option<u64>,
    /// The unit that `--skip` counts.
    pub(super) unit: &'static str,
}

/// The maximum number of bytes that are searched for the first significant line.
const HEAD_BYTES: usize = 1 << 20;

/// Opens `path`, or standard input for `-`, and skips the first `skip` lines. `rules` are for tables and JSON.
pub(super) fn open(
    path: &Path,
    format: Option<Format>,
    rules: FieldRules,
    skip: u64,
) -> Result<RelationshipFile, Failure> {
    let (mut input, size) = input_file::open_bytes(path)?;
    let unreadable = |error: &dyn std::fmt::Display| Failure::usage(format!("cannot read {}: {error}", path.display()));
    let mut sign = Vec::new();
    (&mut input).take(BACKUP.len() as u64).read_to_end(&mut sign).map_err(|error| unreadable(&error))?;
    let is_backup = sign == BACKUP;
    let input = Cursor::new(sign).chain(input);
    if format == Some(Format::Backup) || format.is_none() && is_backup {
        let records = BackupRecords::open(path, input, size, skip)?;
        return Ok(RelationshipFile { records: Box::new(records), size, unit: "relationship" });
    }
    let mut text = TextReader::new(input);
    let mut head = Vec::new();
    let format = match format {
        Some(format) => format,
        None => find(path, &mut text, &mut head)?,
    };
    let text = Cursor::new(head).chain(text);
    let records: RelationshipRecords = match format {
        Format::Lines | Format::Backup => Box::new(Lines::<_, Tuple>::new(text, skip)),
        Format::Json => Box::new(JsonRecords::new(text, skip, rules)),
        Format::Csv => Box::new(Table::new(text, skip).with_rules(rules)),
        Format::Yaml => {
            let records = ValidationRecords::read(text, skip).map_err(|error| match size {
                Some(size) if size > FILE_BYTES as u64 => unreadable(&error)
                    .hint("put the relationships into a separate file, one per line, which can have any length"),
                _ => unreadable(&error),
            });
            Box::new(records?)
        }
    };
    Ok(RelationshipFile { records, size, unit: "line" })
}

/// Detects the format of a text. Moves its lines up to the first significant one to `head`.
fn find(path: &Path, text: &mut impl BufRead, head: &mut Vec<u8>) -> Result<Format, Failure> {
    let mut finder = Finder::default();
    let mut line = 1;
    let mut kind = None;
    while head.len() < HEAD_BYTES {
        let from = head.len();
        // Ignore errors: the reader of the detected format reports them.
        let Ok(1..) = read_line(text, head, line) else { break };
        let head_text = String::from_utf8_lossy(&head[from..]);
        if let Some(found) = finder.significant(&head_text) {
            kind = FileKind::from_line(found);
            break;
        }
        line += 1;
    }
    let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or_default().to_ascii_lowercase();
    match (kind, ending.as_str()) {
        (Some(FileKind::Schema), _) => Err(input_file::misplaced(FileKind::Schema, path, "a list of relationships")),
        (Some(FileKind::Validation), _) => Ok(Format::Yaml),
        (Some(FileKind::Json), _) => Ok(Format::Json),
        // A list with a single column is a valid table too.
        (_, "csv" | "tsv" | "tab") => Ok(Format::Csv),
        (None, "yaml" | "yml") => Ok(Format::Yaml),
        (None, "json" | "jsonl" | "ndjson") => Ok(Format::Json),
        (None, _) if is_header(head) => Ok(Format::Csv),
        (Some(FileKind::Relationships) | None, _) => Ok(Format::Lines),
    }
}

/// Whether the last line of `head` is the header of a table, for input without a file name.
fn is_header(head: &[u8]) -> bool {
    let head_text = String::from_utf8_lossy(head);
    let plain = fields::plain(head_text.trim_end().rsplit('\n').next().unwrap_or_default());
    let has = |words: &[&str]| words.iter().any(|word| plain.contains(word));
    has(&["relation"]) && has(&["resource", "object"]) && has(&["subject", "user"])
}

// Reads the relationships from a file that `zed backup create` or `quorate migrate to-backup` wrote. Ignores its
// schema, which `quorate migrate from-backup` writes too.

/// The relationships of a backup. Their numbers are used instead of line numbers, since the file has no lines.
pub(super) struct BackupRecords<R: Read> {
    reader: BackupReader<R>,
    size: Option<u64>,
    skip: u64,
    read: u64,
}

impl<R: Read> BackupRecords<R> {
    /// Opens the backup `input`, whose file is `path`, and reads its header.
    pub(super) fn open(path: &Path, input: R, size: Option<u64>, skip: u64) -> Result<Self, Failure> {
        check_complete(path)?;
        let reader = BackupReader::new(input)
            .map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))?;
        Ok(Self { reader, size, skip, read: 0 })
    }
}

impl<R: Read> Records for BackupRecords<R> {
    type Item = Tuple;

    fn next(&mut self) -> Result<Option<(u64, Tuple)>, LineError> {
        loop {
            let number = self.read + 1;
            let wrong = |problem: String| LineError::Numbered { number, problem };
            let Some(relationship) = self.reader.next(self.size).map_err(|error| wrong(error.to_string()))? else {
                return Ok(None);
            };
            self.read = number;
            if number > self.skip {
                let text = RelationshipText::from_wire(relationship).to_string();
                return parse_tuple(&text).map(|tuple| Some((number, tuple))).map_err(|error| wrong(error.to_string()));
            }
        }
    }

    fn last_line(&self) -> u64 {
        self.read
    }

    fn bytes(&self) -> u64 {
        self.reader.bytes()
    }
}

// Reads the `relationships` of a validation file, or the `tuples` of OpenFGA's tools. YAML is read as a whole, so its
// size is limited.

/// The relationships of a file.
pub(super) struct ValidationRecords {
    found: Vec<(u64, Tuple)>,
    /// The number of relationships that were returned.
    given: usize,
    /// The number of lines in the file.
    lines: u64,
    bytes: u64,
}

impl ValidationRecords {
    /// Reads all of `text`, and drops relationships in its first `skip` lines.
    pub(super) fn read(text: impl Read, skip: u64) -> Result<Self, String> {
        let text = text_file::read_from(text, FILE_BYTES)?;
        let found =
            tuples_of(&text).unwrap_or_else(|| relationships_of(&text)).map_err(|problem| problem.in_words())?;
        let found = found.into_iter().map(|(line, tuple)| (line as u64, tuple)).filter(|(line, _)| *line > skip);
        let found: Vec<(u64, Tuple)> = found.collect();
        Ok(Self { found, given: 0, lines: text.lines().count() as u64, bytes: text.len() as u64 })
    }
}

impl Records for ValidationRecords {
    type Item = Tuple;

    fn next(&mut self) -> Result<Option<(u64, Tuple)>, LineError> {
        let next = self.found.get(self.given).cloned();
        self.given += usize::from(next.is_some());
        Ok(next)
    }

    fn last_line(&self) -> u64 {
        self.found.get(self.given).map_or(self.lines, |(line, _)| line - 1)
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch_reader::{Batches, Duplicates};

    /// Reads `bytes` as a file of this name.
    fn read(name: &str, bytes: &[u8], skip: u64) -> Result<Vec<String>, String> {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(name);
        std::fs::write(&path, bytes).expect("writable");
        let mut opened =
            open(&path, None, FieldRules::default(), skip).map_err(|failure| failure.message().to_owned())?;
        let mut all = Vec::new();
        while let Some((_, tuple)) = opened.records.next().map_err(|error| error.to_string())? {
            all.push(tuple.key.to_string());
        }
        Ok(all)
    }

    #[test]
    fn the_form_is_found_by_the_content_and_then_by_the_name() {
        let expected = ["doc:1#viewer@user:a", "doc:2#viewer@user:a"].map(str::to_owned).to_vec();
        let lines = "doc:1#viewer@user:a\ndoc:2#viewer@user:a\n";
        let json = "{\"resource\":\"doc:1\",\"relation\":\"viewer\",\"subject\":\"user:a\"}\n\
                    {\"resource\":\"doc:2\",\"relation\":\"viewer\",\"subject\":\"user:a\"}\n";
        let table = "resource;relation;subject\ndoc:1;viewer;user:a\ndoc:2;viewer;user:a\n";
        let yaml = format!("# tests\nschema: ''\nrelationships: |-\n  # all\n  {}", lines.replace('\n', "\n  "));
        for (name, text) in [
            ("list", lines),
            ("list.txt", &format!("// readers\n\n{lines}")),
            ("list.csv", lines),
            ("list.yaml", lines),
            ("list.json", json),
            ("list", json),
            ("list", &format!("[{}]", json.trim().replace('\n', ","))),
            ("list.csv", table),
            ("list.csv", &format!("Readers;;\n{table}")),
            ("list", table),
            ("list.yaml", &format!("relationships:\n- {}", lines.trim_end().replace('\n', "\n- "))),
            ("list", &yaml),
            ("list.txt", &yaml),
        ] {
            assert_eq!(read(name, text.as_bytes(), 0).as_ref(), Ok(&expected), "{name}: {text}");
            assert_eq!(read(name, text.replace('\n', "\r").as_bytes(), 0).as_ref(), Ok(&expected), "{name}: {text}");
            let wide: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(read(name, &wide, 0).as_ref(), Ok(&expected), "{name}: {text}");
        }
        let tuples =
            "- user: user:a\n  relation: viewer\n  object: doc:1\n- {user: user:a, relation: viewer, object: doc:2}\n";
        let store = format!("name: wiki\ntuples:\n  {}", tuples.trim_end().replace('\n', "\n  "));
        for (name, text) in [
            ("tuples.yaml", tuples),
            ("store.fga.yaml", &store),
            (
                "tuples.csv",
                "user_type,user_id,relation,object_type,object_id\nuser,a,viewer,doc,1\nuser,a,viewer,doc,2\n",
            ),
        ] {
            assert_eq!(read(name, text.as_bytes(), 0).as_ref(), Ok(&expected), "{name}: {text}");
        }
        // The format of `zed relationship read`.
        assert_eq!(read("list", lines.replace(['#', '@'], " ").as_bytes(), 0).as_ref(), Ok(&expected));
        assert_eq!(read("list", yaml.as_bytes(), 5).as_ref().map(Vec::as_slice), Ok(&expected[1..]));
        assert_eq!(read("list", b"", 0), Ok(vec![]));
        let backup = include_bytes!("../../../../../tests/migrate/go.zedbackup");
        let all = read("list", backup, 0).expect("a backup");
        assert_eq!((all.len(), all[0].as_str()), (308, "doc:readme#viewer@user:emil"));
        assert_eq!(read("list", backup, 306).expect("a backup"), all[306..]);
    }

    /// Whoever continues behind the last complete line must not lose the record in which reading stopped.
    #[test]
    fn a_record_that_was_not_read_to_its_end_counts_as_not_begun() {
        let json = b"{\"resource\":\"doc:1\",\n\"relation\":\"viewer\",\"subject\":\"user:a\"}\n\
                     {\"resource\":\"doc:2\",\n\"note\":\"\xfc\"}\n";
        let table = b"resource,relation,subject,note\ndoc:1,viewer,user:a,\ndoc:2,viewer,user:a,\"\n\xfc\"\n";
        let directory = tempfile::tempdir().expect("a directory");
        for (name, text) in [("a.json", &json[..]), ("a.csv", &table[..])] {
            let path = directory.path().join(name);
            std::fs::write(&path, text).expect("writable");
            let records = open(&path, None, FieldRules::default(), 0).expect("readable").records;
            let mut batches = Batches::from_records(records, 10, Duplicates::Drop, 0);
            let batch = batches.next().expect("one is valid").expect("one is valid");
            assert_eq!((batch.items.len(), batch.last_line), (1, 2), "{name}");
            let error = batches.next().expect("the fault").expect_err("the fault");
            assert!(error.to_string().starts_with("line 4, column "), "{name}: {error}");
        }
    }

    #[test]
    fn a_file_of_something_else_is_named() {
        for (text, expected) in [
            (&b"definition user {}"[..], "is a schema, not a list of relationships"),
            (b"PK\x03\x04\x14\0 and so on", "save the file as plain text in UTF-8"),
            (b"schema: x\nrelationships: [1]", "line 2: a relationship must be a string"),
            (b"nonsense", "line 1: \"nonsense\" is not a relationship"),
        ] {
            let error = read("list", text, 0).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }
}

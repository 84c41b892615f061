//! Reads the records of a file in batches, with bounded memory. The records before an invalid one are returned before
//! its error.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::marker::PhantomData;

use quorate_core::caveat::ValueType;
use quorate_core::model::TupleKey;
use quorate_validation::text_format::line_reader::{Line, LineError, Lines, Records};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Consecutive records of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Batch<T> {
    /// The records, in order.
    pub(super) items: Vec<T>,
    pub(super) lines: Vec<u64>,
    /// The number of records that replaced an earlier one of the same relationship in this batch.
    pub(super) repeated: u64,
    /// The first line, counted from 1.
    pub(super) first_line: u64,
    /// The last line that was read, blank ones and comments included.
    pub(super) last_line: u64,
    /// Bytes of the file up to the end of the last line.
    pub(super) bytes: u64,
}

/// Whether one batch may contain a relationship twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duplicates {
    Keep,
    /// Keeps only the last one: a write must not name a relationship twice, and in separate writes the last one would
    /// win.
    Drop,
}

pub(super) struct Batches<S, T> {
    item: PhantomData<fn() -> T>,
    records: S,
    size: usize,
    repeats: Duplicates,
    skip: u64,
    failed: Option<LineError>,
    ended: bool,
}

impl<R: std::io::BufRead, T: Line> Batches<Lines<R, T>, T> {
    /// Creates batches of at most `size` relationships, one a line, after skipping the first `skip` lines.
    pub(super) fn new(input: R, size: usize, repeats: Duplicates, skip: u64) -> Self {
        Self::from_records(Lines::new(input, skip), size, repeats, skip)
    }
}

impl<S: Records<Item = T>, T: Line> Batches<S, T> {
    /// Creates batches of at most `size` records. `records` must already omit the first `skip` lines.
    pub(super) fn from_records(records: S, size: usize, repeats: Duplicates, skip: u64) -> Self {
        assert!(size > 0, "an empty batch would never end");
        Self { item: PhantomData, records, size, repeats, skip, failed: None, ended: false }
    }

    /// Reads and parses on a separate thread, at most `max_batches` batches ahead.
    pub(super) fn ahead(self, max_batches: usize) -> ReceiverStream<Result<Batch<T>, LineError>>
    where
        S: Send + 'static,
        T: Send + 'static,
    {
        let (sender, receiver) = mpsc::channel(max_batches);
        // A plain thread: a task that waits for standard input would delay the shutdown of the runtime.
        std::thread::spawn(move || {
            for batch in self {
                if sender.blocking_send(batch).is_err() {
                    return; // Nobody wants more.
                }
            }
        });
        ReceiverStream::new(receiver)
    }

    /// Notes the end of the file. The next call fails if the file has fewer lines than were to be skipped: then it is
    /// probably the wrong one.
    fn end(&mut self) {
        self.ended = true;
        let lines = self.records.last_line();
        if lines < self.skip {
            self.failed = Some(LineError::Shorter { lines, skip: self.skip });
        }
    }
}

impl<S: Records<Item = T>, T: Line> Iterator for Batches<S, T> {
    type Item = Result<Batch<T>, LineError>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(error) = self.failed.take() {
            return Some(Err(error));
        }
        if self.ended {
            return None;
        }
        let mut indexes: HashMap<TupleKey, usize> = HashMap::new();
        let mut items: Vec<T> = Vec::new();
        let mut lines: Vec<u64> = Vec::new();
        let mut repeated = 0;
        let mut first_line = 0;
        while items.len() < self.size {
            match self.records.next() {
                Ok(Some((line, item))) => {
                    if items.is_empty() {
                        first_line = line;
                    }
                    if self.repeats == Duplicates::Drop {
                        match indexes.entry(item.key().clone()) {
                            Entry::Occupied(index) => {
                                let index: usize = *index.get();
                                let is_value =
                                    ValueType::of_name(item.key().subject.object.object_type.as_str()).is_some();
                                repeated += 1;
                                (items[index], lines[index]) = (item, line);
                                // A value of an attribute replaces those before it, so it must come after them.
                                if is_value {
                                    items[index..].rotate_left(1);
                                    lines[index..].rotate_left(1);
                                    for at in indexes.values_mut().filter(|at| **at >= index) {
                                        *at = if *at == index { items.len() - 1 } else { *at - 1 };
                                    }
                                }
                                continue;
                            }
                            Entry::Vacant(index) => _ = index.insert(items.len()),
                        }
                    }
                    items.push(item);
                    lines.push(line);
                }
                Ok(None) => {
                    self.end();
                    break;
                }
                Err(error) => {
                    self.ended = true;
                    self.failed = Some(error);
                    break;
                }
            }
        }
        if items.is_empty() {
            return self.failed.take().map(Err);
        }
        // An invalid line was not consumed, and a record that was not read to its end may have begun before it.
        let complete = self.records.last_line();
        let last_line = self.failed.as_ref().map_or(complete, |error| complete.min(error.line() - 1));
        Some(Ok(Batch { items, lines, repeated, first_line, last_line, bytes: self.records.bytes() }))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufReader};

    use quorate_core::model::{Tuple, TupleKey};
    use quorate_core::text_encoding::TextReader;

    use super::*;

    /// The keys of a batch, its first line and its last.
    type Read = (Vec<String>, u64, u64);

    fn batches(text: &[u8], size: usize, repeats: Duplicates, skip: u64) -> (Vec<Read>, Option<String>) {
        let mut good = Vec::new();
        let mut bad = None;
        for batch in Batches::<_, TupleKey>::new(text, size, repeats, skip) {
            match batch {
                Ok(batch) => {
                    assert!(bad.is_none(), "nothing may follow an error");
                    good.push((
                        batch.items.iter().map(ToString::to_string).collect(),
                        batch.first_line,
                        batch.last_line,
                    ));
                }
                Err(error) => bad = Some(error.to_string()),
            }
        }
        (good, bad)
    }

    fn doc(number: u32) -> String {
        format!("document:{number}#viewer@user:emil")
    }

    #[test]
    fn blank_lines_and_comments_are_skipped_and_counted() {
        let text = format!("// list\n\n  {}  \n# more\n{}\n{}", doc(1), doc(2), doc(3));
        let (good, bad) = batches(text.as_bytes(), 2, Duplicates::Keep, 0);
        assert_eq!(good, [(vec![doc(1), doc(2)], 3, 5), (vec![doc(3)], 6, 6)]);
        assert_eq!(bad, None);
    }

    #[test]
    fn empty_files_give_nothing() {
        for text in ["", "\n\n", "// only\n# comments", "```text\n```"] {
            assert_eq!(batches(text.as_bytes(), 10, Duplicates::Drop, 0), (vec![], None), "{text:?}");
        }
    }

    #[test]
    fn lines_are_read_as_spreadsheets_and_lists_have_them() {
        let text = "\"document:1#viewer@user:emil[odd:{\"\"num\"\":1}]\"\n- document:2#viewer@user:emil\n";
        let batch = Batches::<_, Tuple>::new(text.as_bytes(), 2, Duplicates::Drop, 0).next().unwrap().unwrap();
        assert_eq!(batch.items.iter().map(|it| it.key.to_string()).collect::<Vec<_>>(), [doc(1), doc(2)]);
        assert_eq!(batch.items[0].qualifiers.caveat.as_ref().unwrap().context_json, "{\"num\":1}");
        for comment in ["# one of us", "// one of us", "#member"] {
            let (_, bad) = batches(format!("{} {comment}\n", doc(1)).as_bytes(), 1, Duplicates::Drop, 0);
            assert!(bad.unwrap().starts_with("line 1: there is a comment behind"), "{comment}");
        }
    }

    #[test]
    fn the_reader_returns_only_the_records_before_an_invalid_line() {
        let text = format!("{}\n{}\nnonsense\n{}\n", doc(1), doc(2), doc(3));
        let (good, bad) = batches(text.as_bytes(), 10, Duplicates::Drop, 0);
        assert_eq!(good, [(vec![doc(1), doc(2)], 1, 2)]);
        assert!(bad.unwrap().starts_with("line 3: \"nonsense\" is not a relationship"));
    }

    #[test]
    fn skipped_lines_are_not_validated() {
        let text = format!("\nnonsense\n{}\n", doc(1));
        assert_eq!(batches(text.as_bytes(), 10, Duplicates::Keep, 2), (vec![(vec![doc(1)], 3, 3)], None));
        assert!(batches(text.as_bytes(), 10, Duplicates::Keep, 1).1.is_some(), "one line too few is skipped");
        assert_eq!(
            batches(text.as_bytes(), 10, Duplicates::Keep, 3),
            (vec![], None),
            "all of it was dealt with before"
        );
        let (_, shorter) = batches(text.as_bytes(), 10, Duplicates::Keep, 4);
        assert!(shorter.expect("it has three lines").contains("--skip 4 is too large: the file has only 3"));
    }

    #[test]
    fn repeats_are_dropped_within_a_batch_only_where_asked() {
        let text = format!("{0}\n{0}\n{1}\n{0}\n", doc(1), doc(2));
        let (dropped, _) = batches(text.as_bytes(), 2, Duplicates::Drop, 0);
        assert_eq!(dropped, [(vec![doc(1), doc(2)], 1, 3), (vec![doc(1)], 4, 4)]);
        let twice = format!("{0}[one]\n{0}[two]\n", doc(1));
        let batch = Batches::<_, Tuple>::new(twice.as_bytes(), 2, Duplicates::Drop, 0).next().unwrap().unwrap();
        let names: Vec<_> = batch.items.into_iter().map(|it| it.qualifiers.caveat.unwrap().name).collect();
        assert_eq!(names, ["two"], "the last one counts");
        let (kept, _) = batches(text.as_bytes(), 2, Duplicates::Keep, 0);
        assert_eq!(kept, [(vec![doc(1), doc(1)], 1, 2), (vec![doc(2), doc(1)], 3, 4)]);
    }

    #[test]
    fn files_that_are_no_list_are_refused_without_reading_them_whole() {
        let mut endless = BufReader::new(io::repeat(b'x'));
        let error = Batches::<_, TupleKey>::new(&mut endless, 1, Duplicates::Keep, 0).next().unwrap().unwrap_err();
        assert!(error.to_string().starts_with("line 1: it is longer than any relationship"), "{error}");
        let (_, bad) = batches(b"\xff\xfe\n", 1, Duplicates::Keep, 0);
        assert!(bad.unwrap().starts_with("line 1: it is not UTF-8"));
        let text = [doc(1).as_bytes(), b"\rdocument:2#viewer@user:j\xf6rg"].concat();
        let mut read = Batches::<_, TupleKey>::new(TextReader::new(text.as_slice()), 10, Duplicates::Keep, 0);
        assert_eq!(read.next().unwrap().unwrap().last_line, 1);
        let error = read.next().unwrap().unwrap_err();
        assert!(error.to_string().starts_with("line 2, column 25: not UTF-8"), "{error}");
    }

    #[test]
    fn the_longest_relationship_fits() {
        let id = "x".repeat(1024);
        let types = format!("{0}/{1}", "a".repeat(64), "b".repeat(63));
        let relation = "r".repeat(64);
        let text = format!("{types}:{id}#{relation}@{types}:{id}#{relation}\n");
        assert_eq!(batches(text.as_bytes(), 1, Duplicates::Keep, 0).0.len(), 1);
    }
}

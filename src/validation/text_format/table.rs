//! Reads relationships from tables, as spreadsheets and databases export them, with commas, semicolons, tabs or bars as
//! separators.
//!
//! The header names the columns; lines above it are titles. A table without a header has one column, with whole
//! relationships. A quoted cell may continue over several lines, up to a limit.

use std::io::BufRead;

use csv_core::{ReadRecordResult, Reader, ReaderBuilder};
use quorate_core::model::Tuple;

use super::dates::is_date;
use super::fields::{FIELD_NAMES, FieldRules, FieldValues, RelationshipField, is_for_people, plain};
use super::line_reader::{LONGEST_LINE, LineError, Records, is_comment, read_line};
use super::relationship_syntax::NamingRules;

pub(super) const DIVIDERS: [u8; 4] = *b",;\t|";
/// The maximum number of lines above the header.
const MAX_TITLES: u64 = 50;

pub struct Table<R> {
    rows: Rows<R>,
    skip: u64,
    rules: FieldRules,
    columns: Option<Columns>,
}

/// The meaning of the cells in a row.
struct Columns {
    cells: Cells,
    /// The part in each column, with the column's name as written.
    parts: Vec<(String, Option<RelationshipField>)>,
}

impl<R: BufRead> Table<R> {
    /// Reads the rows after the first `skip` lines and the header.
    pub fn new(input: R, skip: u64) -> Self {
        Self { rows: Rows::new(input), skip, rules: FieldRules::default(), columns: None }
    }

    /// Reads the cells by these rules.
    pub fn with_rules(self, rules: FieldRules) -> Self {
        Self { rules, ..self }
    }

    /// Reads up to the header, and returns the columns. The flag is true if there is no header: then the current row
    /// already has a relationship.
    fn find_columns(&mut self) -> Result<Option<(Columns, bool)>, LineError> {
        let columns = |names: Vec<String>, divider| {
            let cells = Cells::new(divider);
            let parts: Vec<Option<RelationshipField>> =
                names.iter().map(|name| RelationshipField::named(&plain(name))).collect();
            if parts.contains(&Some(RelationshipField::Relationship))
                || parts.contains(&Some(RelationshipField::Relation)) && parts.iter().flatten().count() >= 3
            {
                return Some((Columns { cells, parts: names.into_iter().zip(parts).collect() }, false));
            }
            let filled = names.iter().filter(|name| !name.trim().is_empty());
            let part =
                |name: &String| (String::new(), (!name.trim().is_empty()).then_some(RelationshipField::Relationship));
            (filled.clone().count() == 1 && filled.clone().all(|name| whole(name).is_some()))
                .then(|| (Columns { cells, parts: names.iter().map(part).collect() }, true))
        };
        self.rows.find_header(FIELD_NAMES, columns)
    }
}

impl<R: BufRead> Records for Table<R> {
    type Item = Tuple;

    fn next(&mut self) -> Result<Option<(u64, Tuple)>, LineError> {
        let mut pending = false;
        if self.columns.is_none() {
            let Some((columns, is_row)) = self.find_columns()? else { return Ok(None) };
            (self.columns, pending) = (Some(columns), is_row);
        }
        let Some(columns) = &mut self.columns else { return Ok(None) };
        loop {
            let line = if pending {
                self.rows.first
            } else {
                match self.rows.next()? {
                    Some(line) => line,
                    None => return Ok(None),
                }
            };
            pending = false;
            let text = self.rows.text(line)?;
            if line <= self.skip || is_no_row(text, columns.parts.first().is_none_or(|(_, part)| part.is_some())) {
                continue;
            }
            // The line may be in the format of `relationship read`, although the file is named as a table. Its
            // condition may then contain separators, and the supposed header may be a comment.
            if let Some(tuple) = whole(text) {
                return Ok(Some((line, tuple)));
            }
            let parts = columns.read(text).map_err(|problem| LineError::Record { line, problem })?;
            if !parts.is_empty() {
                return parts
                    .into_tuple(self.rules)
                    .map(|tuple| Some((line, tuple)))
                    .map_err(|error| LineError::Record { line, problem: error.to_string() });
            }
        }
    }

    fn last_line(&self) -> u64 {
        self.rows.line
    }

    fn bytes(&self) -> u64 {
        self.rows.bytes
    }
}

/// Whether a line is a rule or a comment. A first column that is not read may contain any text, even if it looks like a comment.
fn is_no_row(text: &str, reads_first_column: bool) -> bool {
    reads_first_column && is_comment(text.trim()) || is_rule(text)
}

fn is_number(cell: &str) -> bool {
    cell.trim().bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a cell is a long number as spreadsheets save it, such as `1.23457E+11`. Its last digits are gone.
pub(super) fn is_shortened(cell: &str) -> bool {
    let Some((digits, exponent)) = cell.trim().split_once("E+") else { return false };
    let (first, more) = digits.split_once(['.', ',']).unwrap_or((digits, ""));
    first.len() == 1 && exponent.len() == 2 && [first, more, exponent].into_iter().all(is_number)
}

/// Whether a line only separates others, as below the header of a table in Markdown or in a terminal, or counts them, as
/// psql does at the end: `(2 rows)`.
pub(super) fn is_rule(text: &str) -> bool {
    let text = text.trim();
    let count = text.strip_prefix('(').and_then(|text| text.strip_suffix(')')).and_then(|text| text.split_once(' '));
    let is_count = |(number, rows): (&str, &str)| is_number(number) && rows.chars().all(char::is_alphabetic);
    count.is_some_and(is_count) || text.contains("--") && text.bytes().all(|byte| b"-+|: ".contains(&byte))
}

/// Parses a relationship that fills a cell or a line. In a text with separators, only names of SpiceDB are allowed:
/// OpenFGA's ids may contain any separator, so the rest of a row would be taken for a part of the id.
fn whole(text: &str) -> Option<Tuple> {
    let text = text.trim();
    let is_divided = text.bytes().any(|byte| DIVIDERS.contains(&byte));
    let names = if is_divided { NamingRules::Spicedb } else { NamingRules::Any };
    names.tuple(text).ok()
}

impl Columns {
    fn read(&mut self, text: &str) -> Result<FieldValues, String> {
        let mut parts = FieldValues::default();
        for (position, cell) in self.cells.cut(text.as_bytes()).enumerate() {
            match self.parts.get(position) {
                _ if cell.trim().is_empty() => {}
                Some((_, Some(_))) if is_shortened(cell) => {
                    return Err(format!(
                        "{cell:?} is a long number that a spreadsheet has shortened: format its column as text, enter it \
                         again, and save the table"
                    ));
                }
                Some((_, Some(part))) => parts.add(*part, cell).map_err(|error| error.to_string())?,
                Some((name, None)) if is_for_people(name) => {}
                // Data frames are saved with the numbers of their rows.
                Some((name, None)) if position == 0 && name.trim().is_empty() && is_number(cell) => {}
                // The column might contain a condition, which must not be ignored.
                Some((name, None)) if !name.trim().is_empty() => {
                    let remedy = if is_date(cell.trim()) {
                        "if the right ends when that day begins, in UTC, name it expires_at".to_owned()
                    } else {
                        format!("use one of these: {FIELD_NAMES}")
                    };
                    return Err(format!(
                        "unknown column {name:?}: {remedy}; only if it limits nothing, delete it or begin its name with #"
                    ));
                }
                Some(_) | None => return Err(format!("the cell {cell:?} is in a column without a name")),
            }
        }
        Ok(parts)
    }
}

/// The `wanted` columns of the first `most` rows of any table, each row with its line. If no column is named, all are read,
/// and the header is the first row.
///
/// Spaces around a cell are dropped if they are the file's layout: if the header has some, or if one follows each separator.
/// Otherwise they are a part of the value.
pub fn read_cells(input: impl BufRead, wanted: &[&str], most: usize) -> Result<Vec<(u64, Vec<String>)>, LineError> {
    let mut rows = Rows::new(input);
    let header = rows.find_header(&wanted.join(", "), |names, divider| {
        let position = |wanted: &&str| names.iter().position(|name| name.trim().eq_ignore_ascii_case(wanted));
        let positions: Vec<usize> = match wanted {
            [] if names.len() > 1 || DIVIDERS.last() == Some(&divider) => (0..names.len()).collect(),
            [] => return None,
            _ => wanted.iter().map(position).collect::<Option<_>>()?,
        };
        Some((names, positions, Cells::new(divider)))
    })?;
    let Some((names, positions, mut cutter)) = header else { return Ok(Vec::new()) };
    let (mut read, mut has_spaces) = (Vec::new(), names.len() > 1);
    if wanted.is_empty() {
        read.push((rows.first, names.clone()));
    }
    while read.len() < most
        && let Some(line) = rows.next()?
    {
        let text = rows.text(line)?;
        let cells: Vec<&str> = cutter.cut(text.as_bytes()).collect();
        if is_no_row(text, positions.contains(&0)) || cells.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        if let Some(cell) = cells.iter().skip(names.len()).find(|cell| !cell.trim().is_empty()) {
            return Err(LineError::Record {
                line,
                problem: format!("the cell {cell:?} is in a column without a name"),
            });
        }
        has_spaces &= cells.iter().skip(1).all(|cell| cell.is_empty() || cell.starts_with(' '));
        // Spreadsheets omit empty cells at the end.
        let cell = |at: &usize| cells.get(*at).copied().unwrap_or_default().to_owned();
        read.push((line, positions.iter().map(cell).collect::<Vec<_>>()));
    }
    if has_spaces || names.iter().any(|name| name.trim() != name) {
        read.iter_mut().flat_map(|(_, cells)| cells).for_each(|cell| *cell = cell.trim().to_owned());
    }
    Ok(read)
}

/// The rows of an input, as texts.
struct Rows<R> {
    input: R,
    /// What separates the cells; `None` until the header is found.
    divider: Option<u8>,
    /// The line on which the row begins, and the last line that was read.
    first: u64,
    line: u64,
    bytes: u64,
    text: Vec<u8>,
}

impl<R: BufRead> Rows<R> {
    fn new(input: R) -> Self {
        Self { input, divider: None, first: 0, line: 0, bytes: 0, text: Vec::new() }
    }

    /// Reads up to the first row of which `header` makes something, given its cells and their separator. `None` for an empty
    /// input; the error names the `expected` columns.
    fn find_header<T>(
        &mut self,
        expected: &str,
        mut header: impl FnMut(Vec<String>, u8) -> Option<T>,
    ) -> Result<Option<T>, LineError> {
        let mut first = None;
        let mut titles = 0;
        while let Some(line) = self.next()? {
            let text = self.text(line)?;
            // Spreadsheets name their separator in this way.
            if let Some(named) = text.trim().strip_prefix("sep=").filter(|named| named.len() == 1) {
                self.divider = Some(named.as_bytes()[0]);
                continue;
            }
            if !is_comment(text.trim()) {
                first.get_or_insert(line);
                titles += 1;
            }
            // Check lines that look like comments too: the name of the first column may begin with `#`.
            for divider in self.divider.map_or(DIVIDERS.to_vec(), |divider| vec![divider]) {
                let names = Cells::new(divider).cut(text.as_bytes()).map(str::to_owned).collect();
                if let Some(found) = header(names, divider) {
                    self.divider = Some(divider);
                    return Ok(Some(found));
                }
            }
            if titles > MAX_TITLES {
                break;
            }
        }
        let Some(line) = first else { return Ok(None) };
        Err(LineError::Record { line, problem: format!("the first line must name the columns: {expected}") })
    }

    /// Reads a row, which continues while a quoted cell is open. Returns the line on which it begins; `None` at the end.
    fn next(&mut self) -> Result<Option<u64>, LineError> {
        self.text.clear();
        let first = self.line + 1;
        self.first = first;
        let mut position = CellState::CellStart;
        let mut is_open = false;
        let dividers = self.divider.map_or(DIVIDERS.to_vec(), |divider| vec![divider]);
        loop {
            let from = self.text.len();
            let read = read_line(&mut self.input, &mut self.text, self.line + 1).inspect_err(|_| {
                // All of the row must be read again.
                self.line = first - 1;
            })?;
            let not_closed = || Err(LineError::Record { line: first, problem: NOT_CLOSED.to_owned() });
            match read {
                0 if is_open => return not_closed(),
                0 => return Ok(None),
                _ => {}
            }
            (self.line, self.bytes) = (self.line + 1, self.bytes + read);
            for byte in &self.text[from..] {
                position = position.after(*byte, *byte == b'\n' || dividers.contains(byte));
            }
            // The condition of a relationship may have quotes behind separators. It never continues on the next line.
            is_open = position == CellState::Quoted
                && !(from == 0 && self.text(first).is_ok_and(|line| whole(line).is_some()));
            if !is_open {
                return Ok(Some(first));
            }
            if self.text.len() > LONGEST_LINE {
                return not_closed();
            }
        }
    }

    fn text(&self, line: u64) -> Result<&str, LineError> {
        std::str::from_utf8(&self.text).map_err(|_| LineError::Text { line, problem: "is not UTF-8 text" })
    }
}

const NOT_CLOSED: &str = "the quote that begins here is never closed";

/// The row that begins with the line `first`, and takes further `lines` while a quoted cell is open.
pub(super) fn whole_row<'a>(
    first: &str,
    mut lines: impl Iterator<Item = &'a str>,
    divider: u8,
) -> Result<String, String> {
    let after = |position: CellState, line: &str| {
        line.bytes().fold(position, |position, byte| position.after(byte, byte == divider))
    };
    let mut row = first.to_owned();
    let mut position = after(CellState::CellStart, first);
    while position == CellState::Quoted {
        let line = lines.next().ok_or(NOT_CLOSED)?;
        row.extend(["\n", line]);
        position = after(position, line);
    }
    Ok(row)
}

/// The position in a row, by the rules of `csv_core`: only a quote at the beginning of a cell opens one, and two of them
/// do not close it. Any other quote is text, such as the one in `5" screen`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CellState {
    CellStart,
    Plain,
    Quoted,
    /// Behind a quote that closes the cell, unless another one follows.
    QuoteEnd,
}

impl CellState {
    /// The position behind `byte`, which may end the cell.
    fn after(self, byte: u8, ends_cell: bool) -> Self {
        match self {
            Self::CellStart | Self::QuoteEnd if byte == b'"' => Self::Quoted,
            Self::Quoted if byte == b'"' => Self::QuoteEnd,
            Self::Quoted => Self::Quoted,
            Self::CellStart | Self::Plain | Self::QuoteEnd if ends_cell => Self::CellStart,
            Self::CellStart | Self::Plain | Self::QuoteEnd => Self::Plain,
        }
    }
}

pub(super) struct Cells {
    reader: Reader,
    text: Vec<u8>,
    ends: Vec<usize>,
}

impl Cells {
    pub(super) fn new(divider: u8) -> Self {
        Self { reader: ReaderBuilder::new().delimiter(divider).build(), text: Vec::new(), ends: Vec::new() }
    }

    pub(super) fn cut(&mut self, row: &[u8]) -> impl Iterator<Item = &str> {
        // No cell is longer than the row, and a row has at most one more cell than bytes.
        self.text.resize(row.len() + 1, 0);
        self.ends.resize(row.len() + 2, 0);
        self.reader.reset();
        let mut read = 0;
        let mut written = 0;
        let mut ended = 0;
        loop {
            // An empty input marks the end of the row.
            let (result, taken, text, ends) =
                self.reader.read_record(&row[read..], &mut self.text[written..], &mut self.ends[ended..]);
            (read, written, ended) = (read + taken, written + text, ended + ends);
            if !matches!(result, ReadRecordResult::InputEmpty) {
                break;
            }
        }
        let starts = std::iter::once(0).chain(self.ends[..ended].iter().copied());
        let text = &self.text;
        starts.zip(&self.ends[..ended]).map(|(start, end)| std::str::from_utf8(&text[start..*end]).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text_format::relationship_syntax::{RelationshipText, relationship_to_wire};

    fn rows(text: &str, skip: u64) -> (Vec<(u64, String)>, Option<String>) {
        let mut table = Table::new(text.as_bytes(), skip);
        let mut found = Vec::new();
        loop {
            match table.next() {
                Ok(Some((line, tuple))) => {
                    found.push((line, RelationshipText::from_wire(relationship_to_wire(&tuple)).to_string()))
                }
                Ok(None) => return (found, None),
                Err(error) => return (found, Some(error.to_string())),
            }
        }
    }

    const HEADER: &str = "resource_type,resource_id,relation,subject_type,subject_id,subject_relation";

    #[test]
    fn tables_are_read_as_spreadsheets_save_them() {
        let expected = [(2, "doc:1#viewer@user:a".to_owned()), (3, "doc:2#viewer@group:g#member".to_owned())];
        let plain = format!("{HEADER}\ndoc,1,viewer,user,a,\ndoc,2,viewer,group,g,member\n");
        assert_eq!(rows(&plain, 0), (expected.to_vec(), None));
        for divider in [";", "\t", "|"] {
            assert_eq!(rows(&plain.replace(',', divider), 0), (expected.to_vec(), None), "{divider:?}");
        }
        let quoted = plain.replace(',', "\",\"").replace('\n', "\"\n\"");
        assert_eq!(rows(&format!("\"{}", quoted.trim_end_matches('"')), 0), (expected.to_vec(), None));
        let later = |lines: u64| expected.clone().map(|(line, text)| (line + lines, text)).to_vec();
        assert_eq!(rows(&format!("Readers of 2030,,,,,\n,,,,,\n\n{plain}"), 0), (later(3), None), "titles");
        assert_eq!(rows(&format!("sep=;\n{}", plain.replace(',', ";")), 0), (later(1), None));
        assert_eq!(rows(&plain.replace("\ndoc,2", "\n,,,,,\n\n// more\ndoc,2"), 0).0[1].0, 6, "empty rows");
        // Spreadsheets omit empty cells at the end, or add some.
        assert_eq!(rows(&plain.replace("a,\n", "a\n").replace("member\n", "member,,\n"), 0), (expected.to_vec(), None));
        let numbered = plain.replace("\ndoc", "\n7,doc");
        assert_eq!(rows(&format!(",{numbered}"), 0), (expected.to_vec(), None), "as a data frame is saved");
        let ruled = plain.replace(',', " | ").replacen('\n', "\n----+:---:|--\n", 1) + "(2 rows)\n\n";
        assert_eq!(rows(&ruled, 0), (later(1), None), "as terminals and Markdown show it");
        assert_eq!(rows(&plain, 2), (expected[1..].to_vec(), None));
        assert_eq!(rows(plain.trim_end(), 0), (expected.to_vec(), None));
    }

    #[test]
    fn whole_relationships_need_no_header() {
        let expected =
            vec![(1, "doc:1#viewer@user:a[odd:{\"num\":1}]".to_owned()), (2, "doc:2#viewer@user:a".to_owned())];
        let text = "\"doc:1#viewer@user:a[odd:{\"\"num\"\":1}]\"\ndoc:2#viewer@user:a\n";
        assert_eq!(rows(text, 0), (expected.clone(), None));
        assert_eq!(rows(&text.replace('\n', ";;\n"), 0), (expected.clone(), None));
        assert_eq!(rows(text, 1), (expected[1..].to_vec(), None));
        assert_eq!(rows(&format!("Relationship\n{text}"), 0).0.len(), 2);
        let printed = "doc:2#viewer@user:a\ndoc:1#viewer@user:a[both:{\"a\":1,\"b\":2}]\n";
        let expected: Vec<(u64, String)> = (1..).zip(printed.lines().map(str::to_owned)).collect();
        assert_eq!(rows(printed, 0), (expected, None), "as `relationship read` prints them");
        for comment in ["# resource, relation, subject\n".to_owned(), "// readers\n".repeat(60)] {
            let line = comment.lines().count() as u64 + 1;
            let found = rows(&format!("{comment}doc:2#viewer@user:a\n"), 0);
            assert_eq!(found, (vec![(line, "doc:2#viewer@user:a".to_owned())], None), "below comments");
        }
    }

    #[test]
    fn conditions_are_read_also_over_several_lines() {
        let text = "resource;relation;subject;caveat_name;caveat_context;expires_at\n\
                    doc:1;viewer;user:a;odd;\"{\n\"\"num\"\": 1\n}\";2030-01-01T00:00:00Z\ndoc:2;viewer;user:a;;{};\n";
        let expected = [
            (2, "doc:1#viewer@user:a[odd:{\"num\":1}][expiration:2030-01-01T00:00:00Z]".to_owned()),
            (5, "doc:2#viewer@user:a".to_owned()),
        ];
        assert_eq!(rows(text, 0), (expected.to_vec(), None));
    }

    #[test]
    fn a_quote_inside_a_cell_joins_no_lines() {
        let relationships = |lines: [u64; 3]| -> Vec<(u64, String)> {
            lines.into_iter().zip(1..).map(|(line, id)| (line, format!("doc:{id}#viewer@user:a"))).collect()
        };
        let text = "resource,relation,subject,remarks\ndoc:1,viewer,user:a,5\" wide\ndoc:2,viewer,user:a,\n\
                    doc:3,viewer,user:a,\"6\"\"\nwide\"\n";
        assert_eq!(rows(text, 0), (relationships([2, 3, 4]), None));
        assert_eq!(rows(&text.replace(',', "\t"), 0), (relationships([2, 3, 4]), None));
        let printed = "resource,relation,subject\ndoc:1#viewer@user:a[odd:{\"a\":\"x,\"}]\ndoc:2,viewer,user:a\n";
        let expected = [(2, "doc:1#viewer@user:a[odd:{\"a\":\"x,\"}]"), (3, "doc:2#viewer@user:a")];
        assert_eq!(rows(printed, 0), (expected.map(|(line, text)| (line, text.to_owned())).to_vec(), None));
    }

    #[test]
    fn table_errors_are_reported_with_their_line() {
        for (text, expected) in [
            ("a,b,c\n1,2,3\n".to_owned(), "line 1: the first line must name the columns"),
            (format!("{HEADER}\ndoc,,viewer,user,a,\n"), "line 2: missing id of the resource"),
            (format!("{HEADER},until\ndoc,1,viewer,user,a,,soon\n"), "line 2: unknown column \"until\""),
            (
                format!("{HEADER},until\ndoc,1,viewer,user,a,,3.4.27\n"),
                "ends when that day begins, in UTC, name it expires_at; only if",
            ),
            (format!("{HEADER}\ndoc,1,viewer,user,a,,x\n"), "line 2: the cell \"x\" is in a column without a name"),
            (format!(",{HEADER}\nodd,doc,1,viewer,user,a,\n"), "line 2: the cell \"odd\" is in a column without"),
            (format!("{HEADER}\ndoc,1,viewer,user,a,\ndoc,\"2,viewer,user,a,\n"), "line 3: the quote that begins here"),
            (format!("{HEADER}\ndoc,1,view er,user,a,\n"), "line 2: relation \"view er\""),
            (format!("{HEADER}\ndoc,1.23457E+11,viewer,user,a,\n"), "line 2: \"1.23457E+11\" is a long number"),
            (format!("{HEADER}\ndoc,1,viewer,user,1E+17,\n"), "line 2: \"1E+17\" is a long number"),
        ] {
            let (_, error) = rows(&text, 0);
            assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "{text}: {error:?}");
        }
        for (header, row) in [("{},until,# note", "{},,soon"), ("#,{}", "#12,{}"), ("{},Remarks", "{},one of us")] {
            let text =
                [header.replace("{}", HEADER), row.replace("{}", "doc,1,viewer,user,a,"), String::new()].join("\n");
            assert_eq!(rows(&text, 0), (vec![(2, "doc:1#viewer@user:a".to_owned())], None), "{text}");
        }
        assert_eq!(rows("", 0), (vec![], None));
    }
}

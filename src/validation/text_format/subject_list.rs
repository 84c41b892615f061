//! Lists of single subjects: one a line, a column of a table, or JSON objects with a `subject`, one a line.
//!
//! The other columns and fields are ignored: a list says only who is meant.

use quorate_core::model::ObjectRef;
use serde_json::Value;

use super::fields::{FieldRules, RelationshipField, plain};
use super::line_reader::{LineError, is_comment};
use super::table::{Cells, DIVIDERS, is_rule, is_shortened, whole_row};

/// Where the rows of a table have their subject.
struct Columns {
    cells: Cells,
    divider: u8,
    /// The column with the type, unless the other one has `type:id`.
    of: Option<usize>,
    id: usize,
    /// The column that would make the subject a set.
    relation: Option<usize>,
    width: usize,
    /// Whether other columns could mean the subject as well.
    is_ambiguous: bool,
}

impl Columns {
    fn from_header(line: &str, divider: u8) -> Option<Self> {
        // `subject:ann` and `user:id` are subjects, though their letters are those of a column.
        let part = |name: &str| RelationshipField::named(&plain(name)).filter(|_| !name.contains(':'));
        let mut cells = Cells::new(divider);
        let parts: Vec<Option<RelationshipField>> = cells.cut(line.as_bytes()).map(part).collect();
        let place = |wanted| parts.iter().position(|part| *part == Some(wanted));
        let (of, id) = match place(RelationshipField::Subject) {
            Some(whole) => (None, whole),
            None => (Some(place(RelationshipField::SubjectType)?), place(RelationshipField::SubjectId)?),
        };
        let is_repeated = |place: usize| parts[place + 1..].contains(&parts[place]);
        let is_ambiguous = is_repeated(id) || of.is_some_and(is_repeated);
        let relation = place(RelationshipField::SubjectRelation);
        Some(Self { cells, divider, of, id, relation, width: parts.len(), is_ambiguous })
    }

    /// Reads the row that begins with `line`, and may take some of the `later` ones. `None` for an empty row, and for a comment.
    fn read<'a>(
        &mut self,
        line: &str,
        later: impl Iterator<Item = &'a str>,
        rules: FieldRules,
    ) -> Option<Result<ObjectRef, String>> {
        let may_be_comment = is_comment(line.trim());
        if may_be_comment && (self.id == 0 || self.of == Some(0)) {
            // The lines after an open quote could be the rest of a note, or rows.
            let open = |_| Err("a comment must close its quotes; remove the row instead".to_owned());
            return whole_row(line, std::iter::empty(), self.divider).err().map(open);
        }
        let row = match whole_row(line, later, self.divider) {
            Ok(row) => row,
            Err(problem) => return Some(Err(problem)),
        };
        let cells: Vec<&str> = self.cells.cut(row.as_bytes()).map(str::trim).collect();
        let cell = |place: usize| cells.get(place).copied().unwrap_or_default();
        // A first column with notes may look like a comment, as the ticket `#123` does.
        if may_be_comment && row == line && cell(self.id).is_empty() {
            return None;
        }
        let last = cells.iter().rposition(|cell| !cell.is_empty())?;
        Some(match (self.of, cell(self.id)) {
            _ if self.is_ambiguous => Err("several columns could mean the subject; rename all but one".to_owned()),
            _ if last >= self.width => {
                Err("it has more cells than the header; quote those with a separator".to_owned())
            }
            _ if self.relation.is_some_and(|place| !matches!(cell(place), "" | "...")) => Err(NOT_SINGLE.to_owned()),
            (_, "") => Err("the subject is missing".to_owned()),
            (_, id) if is_shortened(id) => Err(format!("{id:?} is a long number that a spreadsheet has shortened")),
            (None, whole) => single(whole, rules),
            (Some(of), id) => rules.object_of(cell(of), id),
        })
    }
}

const NOT_SINGLE: &str = "it must be a single object, such as user:tom";

fn single(text: &str, rules: FieldRules) -> Result<ObjectRef, String> {
    if text.contains('#') || text.ends_with(":*") { Err(format!("{text:?}: {NOT_SINGLE}")) } else { rules.object(text) }
}

/// Reads a line of a list without a header.
fn line_of_list(text: &str, rules: FieldRules) -> Result<ObjectRef, String> {
    if text.starts_with('{') {
        let object: Value = serde_json::from_str(text).map_err(|_| "this is not a JSON object on one line")?;
        return single(object["subject"].as_str().ok_or("the object has no `subject`")?, rules);
    }
    let text = text.strip_prefix("- ").unwrap_or(text);
    let text = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text);
    // Whatever followed the id would become a part of it, and the subject would be somebody else.
    if text.contains([',', ';', '\t']) {
        return Err(format!("{text:?} has several cells; name the column `subject` in a first line"));
    }
    if text.contains(' ') {
        return Err(format!(
            "{text:?} has a space; if that is a part of the id, begin the file with the line `subject`"
        ));
    }
    single(text, rules)
}

/// All subjects in `text`, each with its line.
pub fn read(text: &str, rules: FieldRules) -> Result<Vec<(u64, ObjectRef)>, LineError> {
    let lines = (1..).zip(text.lines()).filter(|(_, text)| !is_rule(text));
    let mut lines = lines.skip_while(|(_, text)| is_comment(text.trim())).peekable();
    let mut columns = None;
    if let Some(&(line, first)) = lines.peek()
        && let Some(divider) = DIVIDERS.into_iter().find(|divider| Columns::from_header(first, *divider).is_some())
    {
        lines.next();
        let header = whole_row(first, lines.by_ref().map(|(_, text)| text), divider);
        columns = Columns::from_header(&header.map_err(|problem| LineError::Record { line, problem })?, divider);
    }
    let mut subjects = Vec::new();
    while let Some((line, text)) = lines.next() {
        let subject = match &mut columns {
            Some(columns) => columns.read(text, lines.by_ref().map(|(_, text)| text), rules),
            None if is_comment(text.trim()) => None,
            None => Some(line_of_list(text.trim(), rules)),
        };
        let refusal = |problem| LineError::Record { line, problem };
        match subject.transpose().map_err(refusal)? {
            Some(subject) if subject.object_id.is_wildcard() => return Err(refusal(NOT_SINGLE.to_owned())),
            subject => subjects.extend(subject.map(|subject| (line, subject))),
        }
    }
    Ok(subjects)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subjects(text: &str) -> Result<Vec<String>, String> {
        let found = read(text, FieldRules::default()).map_err(|error| error.to_string())?;
        Ok(found.into_iter().map(|(_, subject)| subject.to_string()).collect())
    }

    #[test]
    fn lines_tables_and_json_say_the_same() {
        for text in [
            "user:id\nuser:bo@example.org",
            "# leavers\n\n\"user:id\"\r\n- user:bo@example.org\r\n",
            "Subject\nuser:id\nuser:bo@example.org\n",
            "name;user;left\n\"Day; Ida\";user:id;May\n;;\nBo;user:bo@example.org\n",
            "ticket,subject\n#123,user:id\n# in May\n\n124,user:bo@example.org,\n",
            "subject,ticket\nuser:id,1\n#user:stays,2\nuser:bo@example.org,3\n",
            "subject,\"a\nnote\"\nuser:id,\"not\r\nuser:boss, who stays\"\n# a,\"b\"\nuser:bo@example.org,5\" disk\n",
            "subject_type,subject_id,subject_relation\nuser,id,\nuser,bo@example.org,...\n",
            "subject_id\tsubject_type\nid\tuser\nbo@example.org\tuser\n",
            "{\"subject\":\"user:id\",\"reason\":\"left\"}\n{\"subject\":\"user:bo@example.org\"}\n",
        ] {
            assert_eq!(subjects(text).expect(text), ["user:id", "user:bo@example.org"], "{text}");
        }
    }

    #[test]
    fn what_could_name_somebody_else_is_refused_with_its_line() {
        for (text, expected) in [
            ("user:a\nuser:b,left", "line 2: \"user:b,left\" has several cells"),
            ("user:a // left", "line 1: \"user:a // left\" has a space"),
            ("user:a\n\ntom", "line 3: \"tom\" is not an object"),
            ("group:eng#member", "a single object"),
            ("user:*", "a single object"),
            ("user_type,user_id\nuser,*", "line 2: it must be a single object"),
            ("user_type,user_id\nuser,1.23457E+11", "has shortened"),
            ("user,subject\nuser:boss,user:leaver", "several columns"),
            ("subject\nuser:a,user:b", "line 2: it has more cells"),
            ("subject,note\nuser:a,\"left\nuser:b,", "line 2: the quote that begins here is never closed"),
            ("subject_type,subject_id,subject_relation\ngroup,eng,member", "line 2: it must be a single object"),
            ("subject,note\n#user:stays,\"ask\nuser:boss,first\"", "line 2: a comment must close its quotes"),
            ("name,subject\nBo,", "line 2: the subject is missing"),
            ("{\"user\":1}", "no `subject`"),
        ] {
            let error = subjects(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
